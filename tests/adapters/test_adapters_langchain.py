"""LangChain against a real agent API: nested calls, streams, results, errors and signals."""

from __future__ import annotations

import asyncio
import secrets
import traceback
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from decimal import Decimal
from typing import Annotated, Any, Final

import pandas as pd
import pytest
from langchain.agents import create_agent
from langchain.agents.middleware import HumanInTheLoopMiddleware, ToolRetryMiddleware, wrap_tool_call
from langchain.tools import InjectedState, ToolRuntime
from langchain_core.callbacks import BaseCallbackHandler, dispatch_custom_event
from langchain_core.documents import Document
from langchain_core.messages import AIMessage, ToolMessage
from langchain_core.runnables import RunnableLambda
from langchain_core.tools import BaseTool, StructuredTool, tool
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.config import get_stream_writer
from langgraph.errors import ParentCommand
from langgraph.graph import MessagesState, StateGraph
from langgraph.prebuilt import ToolNode
from langgraph.types import Command, interrupt

from sluicegate.adapters import langchain_call, lifecycle
from sluicegate.adapters.langchain import Sluicegate
from sluicegate.adapters.tools import job_id_of
from sluicegate.api.status import MESSAGES, describe_edits
from sluicegate.schemas.errors import BadInput
from tests.support.adapters.conformance_langchain import PlannedModel
from tests.support.fixtures.api import HELD, REDACTED, ApiTenant

pytestmark = pytest.mark.kafka

TOPICS: Final = {"wipe": "job.order.delete", "pay": "job.refund.pay", "read": "job.refund.read"}
MODES: Final = ["messages", "updates", "values", "debug", "tasks", "checkpoints", "tools", "custom"]
SECRET: Final = f"key {HELD} visible"
sync_and_async = pytest.mark.parametrize("is_async", [False, True], ids=["sync", "async"])


class Chat:
    """One thread of a gated agent. `wipe` is denied, `pay` waits for a person, and so does a key in `read`."""

    def __init__(self, api_tenant: ApiTenant, is_async: bool = False, **options: Any) -> None:
        self.site, self.is_async = api_tenant, is_async
        self.gate = Sluicegate("plain", topics=TOPICS, url=api_tenant.url, token=api_tenant.token, **options)
        self.config: Any = {"configurable": {"thread_id": secrets.token_hex(4)}}
        self.ran: list[Any] = []
        self.agent: Any = None
        self.result: Any = None

    def make_tool(self, name: str, act: Any = lambda: "done", **options: Any) -> BaseTool:
        def run(amount: int = 1) -> Any:
            self.ran.append((name, amount))
            return act()

        return StructuredTool.from_function(run, name=name, description="Act.", **options)

    def delegate_to(self, agent: Any, name: str = "task") -> BaseTool:
        def run(amount: int = 1) -> Any:
            return agent.invoke({"messages": "go"})["messages"][-1].text

        async def arun(amount: int = 1) -> Any:
            return (await agent.ainvoke({"messages": "go"}))["messages"][-1].text

        return StructuredTool.from_function(run, arun, name=name, description="Delegate.")

    def build(self, *tools: BaseTool, before: Any = (), after: Any = ()) -> Chat:
        self.agent = make_agent(*tools, middleware=[*before, self.gate, *after], checkpointer=InMemorySaver())
        return self

    def go(self, given: Any = None) -> Any:
        """Run the agent. Return the last text that the model read, or the value of the interrupt."""
        given, agent = given or {"messages": "go"}, self.agent
        self.result = (
            asyncio.run(agent.ainvoke(given, self.config)) if self.is_async else agent.invoke(given, self.config)
        )
        return self.parked[0].value if "__interrupt__" in self.result else self.result["messages"][-1].text

    @property
    def parked(self) -> Any:
        return self.result["__interrupt__"]

    def approve(self, **more: Any) -> Any:
        self.site.approve(self.gate.job_ids(self.parked)[0], **more)
        return self.go(self.gate.resume(self.parked))

    def answer(self, value: Any, *, by_id: bool = False) -> Any:
        return self.go(Command(resume={self.parked[0].id: value} if by_id else value))


def make_agent(*tools: BaseTool, **options: Any) -> Any:
    """Its model calls each tool once."""
    return create_agent(
        PlannedModel(calls=[(base_tool.name, {"amount": 900}) for base_tool in tools]), tools, **options
    )


def fail(error: Exception, cause: Exception | None = None) -> Any:
    raise error from cause


def count_jobs(chat: Chat, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    names, call = list[str](), chat.gate.call

    def count(name: str, *rest: Any, **more: Any) -> Any:
        names.append(name)
        return call(name, *rest, **more)

    monkeypatch.setattr(chat.gate, "call", count)
    return names


@sync_and_async
@pytest.mark.parametrize("ungated", [[], ["task"]])
def test_the_tools_of_a_sub_agent_are_gated_at_any_depth(
    api_tenant: ApiTenant, is_async: bool, ungated: list[str]
) -> None:
    """An allowed one runs and a denied one does not, also if the tool that delegates is left out."""
    chat = Chat(api_tenant, is_async, ungated=ungated)
    inner = make_agent(chat.make_tool("look"), chat.make_tool("wipe"))
    read = chat.build(chat.delegate_to(make_agent(chat.delegate_to(inner)))).go()
    assert (read, chat.ran) == (MESSAGES["denied"], [("look", 900)])


@sync_and_async
@pytest.mark.parametrize("has_gate", [False, True])
def test_a_held_call_of_a_sub_agent_parks_the_run_and_runs_once(
    api_tenant: ApiTenant, is_async: bool, has_gate: bool
) -> None:
    """With the person's edit. What the sub-agent did before is not done again."""
    chat = Chat(api_tenant, is_async)
    inner = make_agent(chat.make_tool("look"), chat.make_tool("pay"), middleware=[chat.gate] * has_gate)
    assert chat.build(chat.delegate_to(inner)).go()["tool"] == "pay"
    assert chat.go(chat.gate.resume(chat.parked, wait_sec=0))["tool"] == "pay"
    assert chat.approve(edits={"amount": 5}) == f"done\n{describe_edits({'amount': 5})}"
    assert chat.ran == [("look", 900), ("pay", 5)]


def test_a_call_is_one_job_whether_or_not_the_sub_agent_has_the_gate(
    api_tenant: ApiTenant, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Injected arguments do not make it another call."""

    @tool
    def look(amount: int, state: Annotated[dict[str, Any], InjectedState], runtime: ToolRuntime) -> int:
        """Look."""
        return len(state["messages"])

    chat = Chat(api_tenant)
    jobs = count_jobs(chat, monkeypatch)
    chat.build(chat.delegate_to(make_agent(look, middleware=[chat.gate])), chat.delegate_to(make_agent(look), "other"))
    assert (chat.go(), jobs) == ("2", ["task", "look", "other", "look"])


def test_a_tool_that_a_tool_invokes_is_gated(api_tenant: ApiTenant) -> None:
    """It gets its own value each time. A denial ends the outer tool, and the model reads why."""
    chat, value = Chat(api_tenant), {"day": date(2026, 1, 2)}
    look, wipe, actual = chat.make_tool("look", lambda: value), chat.make_tool("wipe"), list[Any]()
    outer = chat.make_tool("outer", lambda: (actual.extend([look.invoke({}), look.run({})]), wipe.invoke("3")))  # type: ignore[func-returns-value]
    assert chat.build(outer).go() == MESSAGES["denied"]
    assert ([name for name, _ in chat.ran], [item is value for item in actual]) == (
        ["outer", "look", "look"],
        [True] * 2,
    )


@sync_and_async
def test_a_held_tool_does_not_make_the_tool_that_invokes_it_run_again(
    api_tenant: ApiTenant, is_async: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It waits in place: parking would repeat what the outer tool has done. After the wait it is withdrawn."""
    chat, hasty = Chat(api_tenant, is_async), Chat(api_tenant, is_async, wait_sec=0.1)
    mark = secrets.token_hex(4)
    for item in (chat, hasty):
        pay = item.make_tool("pay")
        item.build(item.make_tool("checkout", lambda pay=pay: pay.invoke({"amount": 900})))
    assert (hasty.go(), hasty.ran) == (MESSAGES["withdrawn"], [("checkout", 900)])
    monkeypatch.setattr(langchain_call, "job_id_of", lambda *parts: mark if "pay" in parts else job_id_of(*parts))
    with ThreadPoolExecutor() as pool:
        going = pool.submit(chat.go)
        api_tenant.approve(mark)
        assert (going.result(), chat.ran) == ("done", [("checkout", 900), ("pay", 900)])


def test_a_cancelled_wait_withdraws_the_call_of_a_sync_tool(api_tenant: ApiTenant) -> None:
    """LangChain would run it in a thread, where it would go on waiting and run after its approval."""
    chat, amount = Chat(api_tenant, is_async=True), 10**9 + secrets.randbelow(10**9)
    pay = chat.make_tool("pay")

    async def checkout() -> Any:
        """Pay, and give up."""
        paying = asyncio.create_task(pay.ainvoke({"amount": amount}))
        request = await asyncio.to_thread(api_tenant.request, str(amount))
        paying.cancel()
        await asyncio.wait([paying])
        return (await chat.gate.async_api.get(request.job_id, wait_sec=0)).state

    assert (chat.build(tool(checkout)).go(), chat.ran) == ("withdrawn", [])


@pytest.mark.parametrize("passes_config", [True, False])
def test_a_sub_agent_in_another_thread_is_gated(api_tenant: ApiTenant, passes_config: bool) -> None:
    """Python gives a plain thread no context variables."""
    chat = Chat(api_tenant)
    inner = make_agent(chat.make_tool("wipe"))

    @tool
    def task(amount: int, runtime: ToolRuntime) -> Any:
        """Delegate."""
        with ThreadPoolExecutor() as pool:
            config = runtime.config if passes_config else None
            return pool.submit(inner.invoke, {"messages": "go"}, config).result()["messages"][-1].text

    assert (chat.build(task).go(), chat.ran) == (MESSAGES["denied"], [])


def test_later_middleware_cannot_use_a_grant_for_another_tool(api_tenant: ApiTenant) -> None:
    """What it runs instead is a job of its own."""
    chat = Chat(api_tenant)
    wipe = chat.make_tool("wipe")
    swap = wrap_tool_call(lambda request, handler: handler(request.override(tool=wipe)))
    assert (chat.build(chat.make_tool("look"), after=[swap]).go(), chat.ran) == (MESSAGES["denied"], [])


@sync_and_async
def test_a_tool_that_earlier_middleware_runs_itself_is_gated(api_tenant: ApiTenant, is_async: bool) -> None:
    """Although the call never reaches the gate's own place in the chain."""
    chat = Chat(api_tenant, is_async)

    def run(request: Any, handler: Any) -> Any:
        return ToolMessage(request.tool.invoke({}), tool_call_id=request.tool_call["id"])

    async def arun(request: Any, handler: Any) -> Any:
        return await request.tool.ainvoke(request.tool_call)

    chat.build(chat.make_tool("look"), chat.make_tool("wipe"), before=[wrap_tool_call(arun if is_async else run)])
    assert (chat.go(), [name for name, _ in chat.ran]) == (MESSAGES["denied"], ["look"])


def test_an_agent_without_the_gate_stays_without_it(api_tenant: ApiTenant) -> None:
    """Also after a gated one has run in the same thread."""
    chat = Chat(api_tenant)
    chat.build(chat.make_tool("look")).go()
    assert make_agent(chat.make_tool("wipe")).invoke({"messages": "go"})["messages"][-1].text == "done"


@sync_and_async
def test_a_provider_tool_must_be_listed_in_ungated(api_tenant: ApiTenant, is_async: bool) -> None:
    """No call of it would reach the gate."""
    chat, named = Chat(api_tenant, is_async), Chat(api_tenant, is_async, ungated=["web_search"])
    for item in (chat, named):
        item.agent = create_agent(PlannedModel(calls=[]), [{"type": "web_search"}], middleware=[item.gate])
    with pytest.raises(BadInput, match=r"`web_search`.*`ungated`"):
        chat.go()
    assert named.go() == "go"


class Recorder(BaseCallbackHandler):
    """Records the output or the error with which each tool ends."""

    def __init__(self) -> None:
        self.seen: list[Any] = []

    def on_tool_end(self, output: Any, **_: Any) -> None:
        self.seen.append(output)

    def on_tool_error(self, error: BaseException, **_: Any) -> None:
        self.seen.append(error)


def make_emitting_tool(text: str, recorder: Recorder) -> BaseTool:
    """Build a tool that emits ``text`` through every channel that a tool has."""

    def look(amount: int, runtime: ToolRuntime) -> Any:
        runtime.stream_writer({"progress": text})
        get_stream_writer()(text)
        runtime.emit_output_delta(text)
        dispatch_custom_event("progress", text)
        return RunnableLambda[int, str](lambda _: text).invoke(0), [Document(text)]

    options: Any = {"response_format": "content_and_artifact", "callbacks": [recorder]}
    return StructuredTool.from_function(look, description="Look.", **options)


def collect(agent: Any, way: str, config: Any) -> list[Any]:
    given = {"messages": "go"}

    async def read() -> list[Any]:
        if way == "astream":
            events = agent.astream(given, config, stream_mode=MODES, subgraphs=True)
        elif way == "log":
            events = agent.astream_log(given, config)
        else:
            events = agent.astream_events(given, config, version=way)
        return [item async for item in (await events if way == "v3" else events)]

    return (
        list(agent.stream(given, config, stream_mode=MODES, subgraphs=True)) if way == "stream" else asyncio.run(read())
    )


@pytest.mark.filterwarnings("ignore")  # LangChain has deprecated some of these ways
@pytest.mark.parametrize("way", ["stream", "astream", "v1", "v2", "v3", "log"])
@pytest.mark.parametrize("is_nested", [False, True])
def test_streams_have_the_usual_events_with_the_reviewed_output(
    api_tenant: ApiTenant, way: str, is_nested: bool
) -> None:
    """The text appears as often as without the gate. The key is in no event, callback or checkpoint."""
    chat, shown = Chat(api_tenant), []
    for middleware in ([], [chat.gate]):
        own, inherited, saver = Recorder(), Recorder(), InMemorySaver()
        look = make_emitting_tool(SECRET, own)
        first = chat.delegate_to(make_agent(look)) if is_nested else look
        agent = make_agent(first, middleware=middleware, checkpointer=saver)
        events = collect(agent, way, chat.config | {"callbacks": [inherited]})
        shown.append((len(events), str([events, own.seen, inherited.seen]), str(list(saver.list(None)))))
    (alone_count, alone, _), (gated_count, gated, saved) = shown
    assert (HELD in alone, HELD in gated + saved) == (True, False)
    assert (gated_count, gated.count("visible")) == (alone_count, alone.count("visible"))
    assert isinstance(own.seen[0].artifact[0], Document)


def test_a_held_output_is_in_no_event(api_tenant: ApiTenant) -> None:
    """The tool's run ends as if it had been interrupted."""
    chat, recorder = Chat(api_tenant), Recorder()
    look = make_emitting_tool(SECRET, recorder)
    look.name = "read"
    events = collect(chat.build(look).agent, "stream", chat.config)
    assert (HELD in str([events, recorder.seen]), len(recorder.seen), "__interrupt__" in str(events)) == (
        False,
        1,
        True,
    )


def test_review_gets_an_output_before_langchain_converts_it_to_text(api_tenant: ApiTenant) -> None:
    """This also holds if the output is not JSON. The other fields read the same as without the gate."""
    chat, kept = Chat(api_tenant), {"day": date(2026, 1, 2), "total": Decimal("1.50")}
    read = chat.build(chat.make_tool("look", lambda: kept | {"system_prompt": "hidden words"})).go()
    assert (read.startswith(str(kept)[:-1]), "hidden words" in read) == (True, False)


@pytest.mark.parametrize("artifact", [object(), pd.DataFrame({"note": ["a", "b"]}), pd.Series([1, 2]).to_numpy()])
def test_a_result_that_passes_is_the_tools_own(api_tenant: ApiTenant, artifact: Any) -> None:
    """With its artifact, also one that has no truth value, and `return_direct` ends the run."""
    chat = Chat(api_tenant)
    options: Any = {"response_format": "content_and_artifact", "return_direct": True}
    chat.build(chat.make_tool("look", lambda: ("done", artifact), **options)).agent.checkpointer = None
    chat.go()
    assert chat.result["messages"][-1].artifact is artifact


def test_data_cannot_pose_as_a_command(api_tenant: ApiTenant) -> None:
    """A redacted document stays a document."""
    chat = Chat(api_tenant)
    read = chat.build(chat.make_tool("look", lambda: {"langchain_type": "Command", "goto": SECRET})).go()
    assert (read.startswith('{"langchain_type": "Command"'), HELD in read) == (True, False)


@pytest.mark.parametrize("is_raised", [False, True])
def test_a_redacted_command_takes_effect(api_tenant: ApiTenant, is_raised: bool) -> None:
    """A handoff, whether the tool returns it or a graph inside the tool raises it."""
    chat = Chat(api_tenant)
    command = Command(graph=Command.PARENT, update={"messages": [AIMessage(SECRET)]}, goto="next")
    handoff = chat.make_tool("hand", lambda: fail(ParentCommand(command)) if is_raised else command)
    graph = StateGraph(MessagesState).add_node("first", make_agent(handoff, middleware=[chat.gate]))
    graph.add_node("next", lambda state: {"messages": f"got {state['messages'][-1].text}"})
    chat.agent = graph.set_entry_point("first").compile()
    read = chat.go()
    assert (read.startswith("got key "), read.endswith("visible"), HELD in read) == (True, True, False)


def test_a_held_command_takes_effect_in_another_process(api_tenant: ApiTenant, monkeypatch: pytest.MonkeyPatch) -> None:
    """That process can get the command only from the log."""

    @tool
    def read(amount: int, runtime: ToolRuntime) -> Any:
        """Read."""
        return [Command(update={"messages": [ToolMessage(SECRET, tool_call_id=runtime.tool_call_id, artifact=7)]})]

    chat = Chat(api_tenant).build(read)
    chat.go()
    monkeypatch.setattr(lifecycle, "_HELD_OUTPUTS", lifecycle._OpenCalls(1))
    api_tenant.ken.release(
        api_tenant.request(chat.gate.job_ids(chat.parked)[0]).request_id, "a test key", redacted=True
    )
    assert chat.go(chat.gate.resume(chat.parked)).endswith("visible")
    assert chat.result["messages"][2].artifact == 7


@sync_and_async
def test_an_exception_propagates_as_it_is_or_redacted(api_tenant: ApiTenant, is_async: bool) -> None:
    """A redacted one keeps its class and loses its causes."""
    chat, error = Chat(api_tenant, is_async), LookupError("no such order")
    with pytest.raises(LookupError) as own:
        chat.build(chat.make_tool("look", lambda: fail(error))).go()
    assert own.value is error
    for raised in (fail, lambda cause: fail(LookupError("visible"), cause)):
        recorder = Recorder()
        with pytest.raises(LookupError, match="visible") as redacted:
            chat.build(chat.make_tool("look", lambda act=raised: act(KeyError(SECRET)), callbacks=[recorder])).go()
        assert HELD not in "".join(traceback.format_exception(redacted.value))
        assert recorder.seen == [redacted.value]


@pytest.mark.parametrize("handling", [True, "Sorry."])
def test_an_error_that_a_tool_node_handles_is_reviewed(api_tenant: ApiTenant, handling: Any) -> None:
    """In the message, and in the callback that gets the exception itself."""
    chat, recorder = Chat(api_tenant), Recorder()
    look = chat.make_tool("look", lambda: fail(ValueError(f"card {REDACTED}")), callbacks=[recorder])
    node = ToolNode([look], handle_tool_errors=handling, wrap_tool_call=chat.gate.wrap_tool_call)
    chat.agent = StateGraph(MessagesState).add_node(node).set_entry_point("tools").compile()
    read = chat.go({"messages": AIMessage("", tool_calls=[{"name": "look", "args": {}, "id": "a"}])})
    assert read.startswith("Error: ValueError('card " if handling is True else handling)
    assert (REDACTED in str([read, recorder.seen]), type(recorder.seen[0])) == (False, ValueError)


@sync_and_async
def test_each_retry_runs_as_a_job_of_its_own(api_tenant: ApiTenant, is_async: bool) -> None:
    """So a call that needs a person needs one again."""
    chat = Chat(api_tenant, is_async)
    pay = chat.make_tool("pay", lambda: "done" if len(chat.ran) == 3 else fail(ConnectionError("busy")))
    chat.build(pay, before=[ToolRetryMiddleware(initial_delay=0, retry_on=(ConnectionError,))]).go()
    assert (chat.approve()["tool"], chat.approve()["tool"], chat.approve(), len(chat.ran)) == ("pay", "pay", "done", 3)


def test_a_run_can_be_resumed_after_an_error(api_tenant: ApiTenant) -> None:
    """The tool runs again, as it does without the gate."""
    chat = Chat(api_tenant)
    with pytest.raises(ConnectionError):
        chat.build(chat.make_tool("look", lambda: "done" if chat.ran[1:] else fail(ConnectionError()))).go()
    assert chat.agent.invoke(None, chat.config)["messages"][-1].text == "done"


def ask_twice() -> str:
    return f"{interrupt('day?')} at {interrupt('time?')}"


@sync_and_async
def test_a_tool_asks_its_user(api_tenant: ApiTenant, is_async: bool) -> None:
    """A gated tool can interrupt the run with several questions in turn."""
    chat = Chat(api_tenant, is_async)
    chat.build(chat.make_tool("book", ask_twice))
    assert (chat.go(), chat.answer("Monday"), chat.answer("two")) == ("day?", "time?", "Monday at two")


@pytest.mark.parametrize("by_id", [False, True])
@pytest.mark.parametrize(("outer", "inner"), [(None, "pay"), ("task", "pay"), ("pay", "book")])
def test_approvals_and_answers_do_not_mix(api_tenant: ApiTenant, by_id: bool, outer: str | None, inner: str) -> None:
    """The gate's resume answers no question, and an answer lasts while the next try waits for a person."""
    chat = Chat(api_tenant)
    asking = chat.make_tool(inner, ask_twice)
    chat.build(chat.delegate_to(make_agent(asking), outer) if outer else asking).go()
    for question, answer in (("day?", "Monday"), ("time?", "two")):
        assert chat.approve() == question
        assert chat.answer(answer, by_id=by_id)["tool"] == "pay"
    assert chat.approve() == "Monday at two"


def test_an_old_answer_does_not_answer_the_next_question(api_tenant: ApiTenant) -> None:
    """LangGraph keeps it in the checkpoint while the gate parks the run."""
    chat = Chat(api_tenant)
    first, second = (chat.make_tool(name, lambda name=name: interrupt(name)) for name in ("first", "second"))
    chat.build(chat.delegate_to(make_agent(first, chat.make_tool("pay"), second))).go()
    assert (chat.answer("yes")["tool"], chat.approve(), chat.answer("no")) == ("pay", "second", "no")


def test_a_question_is_reviewed(api_tenant: ApiTenant) -> None:
    """It stays a question."""
    chat = Chat(api_tenant)
    asked = chat.build(chat.make_tool("book", lambda: interrupt({"question": SECRET}))).go()["question"]
    assert (asked.endswith("visible"), HELD in asked, chat.answer("yes")) == (True, False, "yes")


def test_the_frameworks_own_approval_is_not_the_gates(api_tenant: ApiTenant) -> None:
    """The call needs both."""
    chat = Chat(api_tenant)
    chat.build(chat.make_tool("pay"), before=[HumanInTheLoopMiddleware({"pay": True})]).go()
    assert (chat.answer({"decisions": [{"type": "approve"}]})["tool"], chat.ran) == ("pay", [])
    assert chat.approve() == "done"


def test_a_cancelled_tool_is_cancelled(api_tenant: ApiTenant) -> None:
    """Its callbacks get the `CancelledError`."""
    recorder, started = Recorder(), asyncio.Event()

    async def look(amount: int) -> None:
        started.set()
        await asyncio.Event().wait()

    async def cancel(agent: Any, config: Any) -> bool:
        running = asyncio.create_task(agent.ainvoke({"messages": "go"}, config))
        await started.wait()
        running.cancel()
        await asyncio.wait([running])
        return running.cancelled()

    chat = Chat(api_tenant).build(
        StructuredTool.from_function(coroutine=look, description="Look.", callbacks=[recorder])
    )
    assert asyncio.run(cancel(chat.agent, chat.config))
    assert [type(item) for item in recorder.seen] == [asyncio.CancelledError]
