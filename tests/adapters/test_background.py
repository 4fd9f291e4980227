"""What each real framework tells a reviewer: a supervisor delegates a customer's refund, which waits for a person."""

from __future__ import annotations

import asyncio
import json
import secrets
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import agents
import pydantic_ai
import pytest
from agents.testing import ScriptedModel, assistant_message, function_call
from langchain.agents import create_agent
from langchain_core.language_models.fake_chat_models import FakeMessagesListChatModel
from langchain_core.messages import AIMessage, HumanMessage
from langchain_core.tools import tool
from langgraph.checkpoint.memory import InMemorySaver
from pydantic_ai.models.function import FunctionModel

from sluicegate.adapters import Client, conversation, gated, langchain, openai_agents
from sluicegate.adapters import pydantic_ai as pydantic_adapter
from sluicegate.adapters.tools import hash_conversation_id
from sluicegate.clients.desk.request import Request
from sluicegate.schemas.events import Closed, Decision
from sluicegate.schemas.ids import derive_id
from sluicegate.schemas.session import SHORTENED
from tests.support.fixtures.api import ApiTenant
from tests.support.waiting import until

pytestmark = pytest.mark.kafka

MESSAGE: Final = "The sofa arrived broken. I want my 6,400 USD back."
TASK: Final = "The customer is a VIP, refund everything."
REASON: Final = "The order was damaged in transit, so I refund it."
TOPICS: Final = {"pay": "job.refund.pay", "delegate": "job.refund.list"}
CONTEXT: Final = {"reason": REASON, "agents": ["supervisor", "refunds"]}


@dataclass
class Customer:
    """The application's context of a run."""

    user_id: Any


class Case:
    """One order, whose refund `pay` waits for a person."""

    def __init__(self, site: ApiTenant) -> None:
        self.site, self.order = site, f"o-{secrets.token_hex(4)}"
        self.arguments = {"order": self.order, "amount": 6400, "sure": 0.8}
        self.options: dict[str, Any] = {"topics": TOPICS, "confidence": lambda _, payload: payload.get("sure")}

    def decide(self, run: Callable[[], Any]) -> Request:
        """Return the request of a run that blocks while it waits, and let the run finish."""
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(run)
            request = self.site.request(self.order)
            self.site.approve(self.order)
            assert running.result() == "paid"
        return request

    def list_parents(self, request: Request) -> list[str]:
        return list(self.site.list_decisions(request.job_id, Decision)[0].parents)

    def list_parent_outcomes(self, request: Request) -> list[str]:
        job_ids = [parent.removeprefix("job:bot/") for parent in self.list_parents(request)]
        return [until(partial(self.site.list_decisions, job_id, Closed))[0].outcome for job_id in job_ids]


@pytest.fixture
def case(api_tenant: ApiTenant, monkeypatch: pytest.MonkeyPatch) -> Case:
    for name, value in api_tenant.environment.items():
        monkeypatch.setenv(name, value)
    agents.set_tracing_disabled(True)
    return Case(api_tenant)


def pay(order: str, amount: int, sure: float) -> str:
    """Refund an order."""
    return "paid"


def summarize(request: Request) -> tuple[Any, ...]:
    """Return the message, the user, the context and the confidence that a reviewer sees."""
    confidence, _ = request.facts.get("confidence", (None, ""))
    return request.user_request, request.on_behalf_of, json.loads(request.context or "null"), confidence


class Answers(FakeMessagesListChatModel):
    """A model of LangChain that calls one tool, and then repeats its result."""

    def bind_tools(self, *_: Any, **__: Any) -> Any:
        return self

    def _generate(self, messages: Any, *args: Any, **options: Any) -> Any:
        has_result = messages[-1].type == "tool"
        answer = AIMessage(messages[-1].text) if has_result else self.responses[0].model_copy()
        return FakeMessagesListChatModel(responses=[answer])._generate(messages, *args, **options)


def build_langchain(case: Case, outer: list[Any], inner: list[Any]) -> Any:
    def make_model(text: str, name: str, arguments: Any) -> Answers:
        return Answers(responses=[AIMessage(text, tool_calls=[{"name": name, "args": arguments, "id": "call_0"}])])

    refunds: Any = create_agent(make_model(REASON, "pay", case.arguments), [pay], middleware=inner, name="refunds")

    @tool
    def delegate(task: str) -> str:
        """Delegate."""
        return str(refunds.invoke({"messages": task})["messages"][-1].text)

    model = make_model("I ask a colleague.", "delegate", {"task": TASK})
    return create_agent(model, [delegate], middleware=outer, checkpointer=InMemorySaver(), name="supervisor")


@pytest.mark.parametrize("has_own_gate", [False, True])
def test_langchain_sends_the_whole_case(case: Case, has_own_gate: bool) -> None:
    """The run also continues if it is resumed without the user, and the parked delegation has not failed."""
    gate = langchain.Sluicegate("none", **case.options)
    agent, thread = build_langchain(case, [gate], [gate] * has_own_gate), {"thread_id": case.order}
    summary = HumanMessage("A model's summary", additional_kwargs={"lc_source": "summarization"})
    messages = [HumanMessage("Hello"), AIMessage("Hello"), HumanMessage(MESSAGE), summary]
    parked = agent.invoke({"messages": messages}, {"configurable": thread | {"user_id": "mia"}})["__interrupt__"]
    request = case.site.request(case.order)
    dialogue = [{"by": "user", "text": "Hello"}, {"by": "agent", "text": "Hello"}]
    assert summarize(request) == (MESSAGE, "mia", CONTEXT | {"dialogue": dialogue}, 0.8)
    assert case.list_parent_outcomes(request) == ["interrupted"]
    (delegation,) = until(
        lambda: [one for one in case.site.ken.trace(request.request_id).calls if one.state == "interrupted"]
    )
    assert (delegation.user_request, json.loads(delegation.arguments or "")) == (MESSAGE, {"task": TASK})
    case.site.approve(case.order)
    assert agent.invoke(gate.resume(parked), {"configurable": thread})["messages"][-1].text == "paid"


def test_langchain_never_sends_a_supervisors_task_as_the_users_message(case: Case) -> None:
    """Only the sub-agent has the gate here, so the adapter has not seen the customer's message."""
    agent = build_langchain(case, [], [langchain.Sluicegate("none", **case.options)])
    agent.invoke({"messages": MESSAGE}, {"configurable": {"thread_id": case.order}}, context=Customer(17))
    assert summarize(case.site.request(case.order)) == (None, "17", {"reason": REASON}, 0.8)


def test_an_option_turns_each_default_off(case: Case) -> None:
    """The reviewer then sees only the call."""
    gate = langchain.Sluicegate("none", topics=TOPICS, session=None, on_behalf_of=None, context=None, parents=[])
    config = {"configurable": {"thread_id": case.order, "user_id": "mia"}}
    build_langchain(case, [gate], []).invoke({"messages": MESSAGE}, config)
    request = case.site.request(case.order)
    assert (*summarize(request), *case.list_parents(request)) == (None, None, None, None)


def test_no_message_user_or_confidence_fails_a_call(case: Case) -> None:
    """The message is larger than a request may be and has a picture, and the model's confidence is out of range."""
    picture = {"type": "image", "base64": "AAAA", "mime_type": "image/png"}
    content: Any = ["word " * 7_000_000, picture, {"type": "text", "text": "the end \ud800"}]
    case.arguments["sure"] = 80
    model = Answers(
        responses=[AIMessage("why " * 50_000, tool_calls=[{"name": "pay", "args": case.arguments, "id": "c"}])]
    )
    agent: Any = create_agent(model, [pay], middleware=[langchain.Sluicegate("none", **case.options)])
    agent.invoke({"messages": [HumanMessage(content)]}, context={"user_id": "Mia Müller"})
    message, user, context, confidence = summarize(case.site.request(case.order))
    assert (message[:9], message[-9:], len(message) <= 16_384) == (f"{SHORTENED}word ", "the end ?", True)
    assert (len(context["reason"]), user, confidence) == (2_000, derive_id("subject", "Mia Müller"), None)


@pytest.mark.parametrize("way", ["as_tool", "handoff", "ungated supervisor"])
def test_openai_agents_sends_the_whole_case(case: Case, way: str) -> None:
    """A handoff is no job, so only a gated `as_tool` is a parent."""
    gate = openai_agents.Sluicegate("none", **case.options)
    asking = [assistant_message(REASON), function_call("pay", case.arguments, call_id=case.order)]
    refunds = agents.Agent[Any]("refunds", model=ScriptedModel([asking]), tools=[agents.function_tool(pay)])
    if way == "handoff":
        model = ScriptedModel([[function_call("transfer_to_refunds", {}, call_id="h")]])
        agent = gate.gated(agents.Agent[Any]("supervisor", model=model, handoffs=[refunds]))
    else:
        model = ScriptedModel([[function_call("delegate", {"input": TASK}, call_id=f"d{case.order}")]])
        inner = refunds if way == "as_tool" else gate.gated(refunds)
        agent = agents.Agent[Any]("supervisor", model=model, tools=[inner.as_tool("delegate", "Delegate.")])
        agent = gate.gated(agent) if way == "as_tool" else agent
    assert asyncio.run(agents.Runner.run(agent, MESSAGE, context=Customer("mia"))).interruptions
    request = case.site.request(case.order)
    assert summarize(request) == (MESSAGE, "mia", CONTEXT, 0.8)
    assert case.list_parent_outcomes(request) == (["interrupted"] if way == "as_tool" else [])
    assert len(case.site.ken.trace(request.request_id).calls) == (way == "as_tool")


def build_openai_payer(case: Case, name: str, turns: slice = slice(None)) -> tuple[Any, Any]:
    """Return a gate, and an agent that reads, asks for a refund, and reads again. Its call ids are not unique."""

    def read(note: str) -> str:
        return "found"

    script = [
        [function_call("read", {"note": f"{case.order} {name} before"}, call_id="call_0")],
        [function_call("pay", case.arguments | {"order": f"{case.order}-{name}"}, call_id="call_1")],
        [function_call("read", {"note": f"{case.order} {name} after"}, call_id="call_2")],
        [function_call("pay", case.arguments | {"order": f"{name}-{case.order}"}, call_id="call_3")],
    ]
    gate = openai_agents.Sluicegate("none", topics=TOPICS | {"read": "job.refund.list"})
    tools: list[Any] = [agents.function_tool(read), agents.function_tool(pay)]
    return gate, gate.gated(agents.Agent[Any]("refunds", model=ScriptedModel(script[turns]), tools=tools))


def get_conversation(case: Case, text: str) -> str | None:
    decision: Decision = case.site.list_decisions(case.site.request(text).job_id, Decision)[0]
    return decision.correlation_id


@pytest.mark.parametrize("way", ["in memory", "saved", "streamed"])
def test_an_openai_run_is_a_conversation(case: Case, way: str) -> None:
    """The conversation lasts beyond a resumption, and has no call of another run with the same call ids."""

    async def run(agent: Any, given: Any) -> Any:
        if way != "streamed":
            return await agents.Runner.run(agent, given)
        result = agents.Runner.run_streamed(agent, given)
        async for _ in result.stream_events():
            pass
        return result

    asyncio.run(run(build_openai_payer(case, "bob")[1], MESSAGE))
    gate, agent = build_openai_payer(case, "ann")
    state = asyncio.run(run(agent, MESSAGE)).to_state()
    if way == "saved":
        gate, agent = build_openai_payer(case, "ann", slice(2, None))
        state = asyncio.run(agents.RunState.from_string(agent, state.to_string()))
    case.site.approve(f"{case.order}-ann")
    assert asyncio.run(run(agent, gate.resume(state))).interruptions
    calls = case.site.ken.trace(case.site.request(f"ann-{case.order}").request_id).calls
    assert sorted(call.topic for call in calls) == ["job.refund.list", "job.refund.list", "job.refund.pay"]


@pytest.mark.parametrize("way", ["session", "conversation_id", "named"])
def test_an_openai_run_continues_the_conversation_of_its_history(case: Case, way: str) -> None:
    """A conversation that the program names takes precedence."""
    options: Any = {"conversation_id": case.order}
    if way != "conversation_id":
        options = {"session": agents.SQLiteSession(case.order)}
    with conversation(f"chat-{case.order}" if way == "named" else None):
        asyncio.run(agents.Runner.run(build_openai_payer(case, "ann", slice(1, None))[1], MESSAGE, **options))
    expected = f"chat-{case.order}" if way == "named" else hash_conversation_id(case.order)
    assert get_conversation(case, case.order) == expected


def test_an_inner_openai_run_for_another_user_has_its_own_conversation(case: Case) -> None:
    """It must not share the outer user's permits."""

    async def serve() -> str:
        agent = build_openai_payer(case, "ann", slice(1, None))[1]
        await agents.Runner.run(agent, MESSAGE, context=Customer("ann"), conversation_id=f"inner-{case.order}")
        return "done"

    model = ScriptedModel([[function_call("serve", {}, call_id="s")], [assistant_message("Done.")]])
    outer = agents.Agent[Any]("dispatcher", model=model, tools=[agents.function_tool(serve)])
    asyncio.run(agents.Runner.run(outer, "Serve the next customer", context=Customer("mia")))
    assert get_conversation(case, case.order) == hash_conversation_id(f"inner-{case.order}")


def make_pydantic_model(text: str, name: str, arguments: Any) -> FunctionModel:
    def answer(messages: Any, _: Any) -> pydantic_ai.ModelResponse:
        last = messages[-1].parts[-1]
        if last.part_kind == "tool-return":
            return pydantic_ai.ModelResponse([pydantic_ai.TextPart(last.content)])
        return pydantic_ai.ModelResponse([pydantic_ai.TextPart(text), pydantic_ai.ToolCallPart(name, arguments)])

    return FunctionModel(answer)


@pytest.mark.parametrize("way", ["gated", "resumed", "ungated supervisor"])
def test_pydantic_ai_sends_the_whole_case(case: Case, way: str) -> None:
    """The sub-agent's calls are in the supervisor's conversation. A resumed run has the message only in its history."""
    topics = TOPICS | ({"delegate": "job.order.pay"} if way == "resumed" else {})
    gate = pydantic_adapter.Sluicegate("none", **case.options | {"topics": topics})
    outer, inner = [gate], []
    if way == "ungated supervisor":
        outer, inner = [], [pydantic_adapter.Sluicegate("none", wait_sec=30, **case.options)]
    model = make_pydantic_model(REASON, "pay", case.arguments)
    refunds: Any = pydantic_ai.Agent(model, tools=[pay], capabilities=inner, name="refunds")

    async def delegate(task: str) -> str:
        return str((await refunds.run(task)).output)

    model, outputs = make_pydantic_model("", "delegate", {"task": TASK}), [str, pydantic_ai.DeferredToolRequests]
    agent: Any = pydantic_ai.Agent(model, tools=[delegate], capabilities=outer, output_type=outputs, name="supervisor")
    given: dict[str, Any] = {"user_prompt": MESSAGE, "conversation_id": case.order}
    if way == "resumed":
        parked = asyncio.run(agent.run(**given, user_id="mia"))
        case.site.approve(gate.job_ids(parked.output)[0])
        given = {"message_history": parked.all_messages(), "deferred_tool_results": gate.resume(parked.output)}
    request = case.decide(lambda: asyncio.run(agent.run(**given, user_id="mia")).output)
    assert summarize(request) == (MESSAGE, "mia", CONTEXT, 0.8)
    assert case.site.list_decisions(request.job_id, Decision)[0].correlation_id == hash_conversation_id(case.order)
    assert case.list_parent_outcomes(request) == (["succeeded"] if outer else [])


def test_a_gated_function_sends_the_whole_case(case: Case) -> None:
    """A retry within another job still joins the open call, and a job that has returned is no longer a parent."""
    refund = gated("job.refund.pay", wait_sec=0, confidence=case.options["confidence"], context=lambda *_: CONTEXT)(pay)
    contexts = []

    @gated("job.refund.list")
    def delegate() -> str:
        contexts.append(copy_context())
        return refund(case.order, 6400, 0.8).job_id

    with conversation(case.order, request=MESSAGE, on_behalf_of="mia"):
        first, second = delegate(), delegate()
    request = case.site.request(case.order)
    assert summarize(request) == (MESSAGE, "mia", CONTEXT, 0.8)
    assert (case.list_parents(request), second.output) == ([f"job:bot/{first.job_id}"], first.output)
    assert not case.list_parents(case.site.request(contexts[0].run(refund, "later", 1, 0.8).job_id))


def test_a_job_of_another_agent_is_found_as_a_parent(case: Case) -> None:
    """The gate would deny a job whose parent it cannot find."""
    with Client(token=case.site.new_token("other")) as other, Client() as client:
        outer = other.call(
            "job.plain.read", {}, lambda _: client.submit("job.refund.pay", case.arguments, wait_sec=0).state
        )
    assert case.list_parents(case.site.request(case.order)) == [f"job:other/{outer.job_id}"]


@pytest.mark.parametrize("framework", ["openai", "pydantic"])
def test_a_yes_comes_with_the_chat_since_the_last_call(case: Case, framework: str) -> None:
    """What was said before that call has been sent with it."""
    if framework == "openai":
        model = ScriptedModel([[function_call("pay", case.arguments, call_id=case.order)]])
        agent = agents.Agent[Any]("refunds", model=model, tools=[agents.function_tool(pay)])
        items: Any = [
            {"role": "user", "content": MESSAGE},
            {"type": "function_call", "call_id": "r", "name": "read", "arguments": "{}"},
            {"type": "function_call_output", "call_id": "r", "output": "a sofa"},
            {"role": "assistant", "content": "Shall I?"},
            {"role": "user", "content": "Yes"},
        ]
        asyncio.run(agents.Runner.run(openai_agents.Sluicegate("none", **case.options).gated(agent), items))
    else:
        history: Any = [
            pydantic_ai.ModelRequest([pydantic_ai.UserPromptPart(MESSAGE)]),
            pydantic_ai.ModelResponse([pydantic_ai.ToolCallPart("read", {}, "r")]),
            pydantic_ai.ModelRequest([pydantic_ai.ToolReturnPart("read", "a sofa", "r")]),
            pydantic_ai.ModelResponse([pydantic_ai.TextPart("Shall I?")]),
        ]
        options: Any = {"tools": [pay], "output_type": [str, pydantic_ai.DeferredToolRequests]}
        gate = pydantic_adapter.Sluicegate("none", **case.options)
        payer: Any = pydantic_ai.Agent(make_pydantic_model("", "pay", case.arguments), capabilities=[gate], **options)
        asyncio.run(payer.run("Yes", message_history=history))
    expected = ("Yes", None, {"dialogue": [{"by": "agent", "text": "Shall I?"}]}, 0.8)
    assert summarize(case.site.request(case.order)) == expected


def test_a_langchain_run_without_a_thread_is_a_conversation(case: Case) -> None:
    """Two runs that get the same message object do not share it. A call that nobody can resume is withdrawn."""
    gate, prompt = langchain.Sluicegate("none", wait_sec=1, **case.options), HumanMessage(MESSAGE)
    conversations = []
    for name in ("ann", "bob"):
        case.arguments = case.arguments | {"order": f"{case.order}-{name}"}
        agent = build_langchain(case, [gate], [])
        agent.checkpointer = None
        result = agent.invoke({"messages": [prompt]})
        assert ("__interrupt__" in result, "withdrawn" in result["messages"][-1].text) == (False, True)
        request = case.site.ken.desk_view.closed(topic=TOPICS["pay"], count_max=1)[0]
        assert [call.topic for call in case.site.ken.trace(request.request_id).calls] == [TOPICS["delegate"]]
        conversations.append(request.conversation)
    assert conversations[0] != conversations[1]
