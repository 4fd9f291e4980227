"""The OpenAI Agents SDK against a real agent API: its own types and errors, its nested agents and its streams."""

from __future__ import annotations

import asyncio
import json
import secrets
import traceback
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, Final

import pytest
from agents import (
    Agent,
    FunctionTool,
    RunHooks,
    Runner,
    RunState,
    SQLiteSession,
    UserError,
    WebSearchTool,
    function_tool,
    handoff,
    tool_namespace,
)
from agents.mcp import MCPServer
from agents.tool_context import ToolContext
from agents.tracing import get_trace_provider, set_trace_provider
from agents.tracing.provider import DefaultTraceProvider
from mcp import types as mcp
from pydantic import BaseModel, Field

from sluicegate.adapters.openai_agents import Sluicegate
from sluicegate.api.status import MESSAGES
from sluicegate.schemas.errors import BadInput
from tests.support.adapters.scripted_openai import Caller
from tests.support.fixtures.api import REDACTED, ApiTenant

pytestmark = pytest.mark.kafka

CARD: Final = f"card {REDACTED}"
DENIED: Final = MESSAGES["denied"]


@pytest.fixture
def gate(api_tenant: ApiTenant) -> Sluicegate:
    return Sluicegate("plain", url=api_tenant.url, token=api_tenant.token)


def make_agent(function: Any, name: str = "read", arguments: str = "{}", **options: Any) -> Any:
    """An agent that calls its one tool, and then repeats what it has read."""
    is_tool = isinstance(function, FunctionTool)
    tool = function if is_tool else function_tool(function, name_override=name, **options)
    return Agent(f"calls {tool.name}", model=Caller(tool.name, arguments), tools=[tool])


def run(agent: Any, given: Any = "go", **options: Any) -> Any:
    return asyncio.run(Runner.run(agent, given, **options))


def read_both(gate: Sluicegate, agent: Any) -> Any:
    """What the model reads without the gate, and with it."""
    assert (run(agent).interruptions, run(gate.gated(agent)).interruptions) == ([], [])
    return agent.model.read


def fail(text: str = CARD) -> Any:
    def tool() -> None:
        raise LookupError(text)

    return tool


class Note(BaseModel):
    """A plain model."""

    text: str


@dataclass
class Account:
    """An object whose `repr` shows more than its fields."""

    name: str

    def __repr__(self) -> str:
        return f"{self.name} {CARD}"


def test_the_model_reads_a_value_as_without_the_gate(gate: Sluicegate) -> None:
    """The SDK takes its `str`, unless it is one of its own types or their dicts."""
    parts = [{"type": "text", "text": "see"}, {"type": "image", "image_url": "https://example.com/a.png"}]
    value: Any
    for value in (None, (1, True), {"sum": Decimal("1.10")}, Note(text="a"), iter([]), parts):
        alone, gated = read_both(gate, make_agent(lambda: value))  # noqa: B023
        assert alone == gated


def test_review_sees_the_text_of_an_object(gate: Sluicegate) -> None:
    """The model would read that."""
    alone, gated = read_both(gate, make_agent(lambda: [Account("ann")]))
    assert (REDACTED in alone, REDACTED in gated, "ann" in gated) == (True, False, True)


@pytest.mark.parametrize("text", ["plain", CARD])
def test_a_final_output_keeps_its_type(gate: Sluicegate, text: str) -> None:
    """Also after a redaction."""
    agent = make_agent(lambda: Note(text=text)).clone(tool_use_behavior="stop_on_first_tool", output_type=Note)
    output = run(gate.gated(agent)).final_output
    assert (type(output), output.text[:5], REDACTED in output.text) == (Note, text[:5], False)


def test_a_typed_tool_keeps_its_schema(gate: Sluicegate) -> None:
    """A denial, or a redaction that breaks the type, is a text."""

    class Card(BaseModel):
        number: str = Field(pattern=r"^[\d ]+$")

    agent = make_agent(lambda: Card(number="1"), output_type=Card)
    assert gate.gated(agent).tools[0].output_json_schema == agent.tools[0].output_json_schema
    assert read_both(gate, agent) == ['{"number":"1"}'] * 2
    assert "[REDACTED" in read_both(gate, make_agent(lambda: Card(number=REDACTED), output_type=Card))[1]
    assert read_both(gate, make_agent(lambda: Card(number="1"), "delete", output_type=Card))[1] == DENIED


def test_a_tool_gets_the_exact_text_of_its_arguments(gate: Sluicegate) -> None:
    """Unless a person has edited them."""

    async def echo(_: Any, arguments: str) -> str:
        return arguments

    text = '{ "b":1.10,"a":"é" }'
    assert read_both(gate, make_agent(FunctionTool("read", "", {}, echo), arguments=text)) == [text] * 2


@pytest.mark.parametrize("arguments", ["", "{oops", "[]"])
def test_empty_or_invalid_arguments_do_not_park_the_run(gate: Sluicegate, arguments: str) -> None:
    """The model reads what it would without the gate."""
    agent = make_agent(lambda: "ran", arguments=arguments, failure_error_function=lambda _, error: str(error))
    alone, gated = read_both(gate, agent)
    assert (alone, read_both(gate, make_agent(lambda: "ran", "delete", ""))) == (gated, ["ran", DENIED])


def test_errors_and_timeouts_read_as_without_the_gate(gate: Sluicegate) -> None:
    """Time spent in the agent API does not count towards the tool's timeout."""

    async def hang() -> None:
        await asyncio.Event().wait()

    for agent in (make_agent(fail()), make_agent(hang, timeout=0.001)):
        alone, gated = read_both(gate, agent)
        assert alone == gated


def test_an_unhandled_error_ends_the_run_without_raw_text(gate: Sluicegate) -> None:
    """It keeps its class."""
    with pytest.raises(UserError, match="card ") as raised:
        run(gate.gated(make_agent(fail(), failure_error_function=None)))
    assert isinstance(raised.value.__cause__, LookupError)
    assert REDACTED not in "".join(traceback.format_exception(raised.value))


def test_a_tools_own_approval_is_not_fooled_by_a_quoted_number(gate: Sluicegate) -> None:
    """The SDK asks a person if validation changes an argument."""

    def read(amount: int) -> int:
        return amount

    agent = make_agent(read, arguments='{"amount": "9"}', needs_approval=lambda _, given, __: given["amount"] == 9)
    assert len(run(gate.gated(agent)).interruptions) == len(run(agent).interruptions) == 1


def as_tool(inner: Any, **options: Any) -> Any:
    return make_agent(inner.as_tool("list", "", **options), arguments='{"input": "go"}')


def run_in_tool(inner: Any) -> Any:
    async def delegate() -> Any:
        return (await Runner.run(inner, "go")).final_output

    return make_agent(delegate, "list")


def hand_off(inner: Any) -> Any:
    return Agent("first", model=Caller("list"), handoffs=[handoff(inner, tool_name_override="list")])


def run_in_thread(inner: Any) -> Any:
    return make_agent(lambda: run(inner).final_output, "list")


@pytest.mark.parametrize("ungated", [[], ["list"]])
@pytest.mark.parametrize("nest", [as_tool, run_in_tool, run_in_thread, hand_off])
def test_the_tools_of_an_inner_agent_are_gated(api_tenant: ApiTenant, nest: Any, ungated: list[str]) -> None:
    """Also if the tool or handoff that reaches it is in `ungated`. Only a handoff's target stays gated on its own."""
    gate = Sluicegate("plain", ungated=ungated, url=api_tenant.url, token=api_tenant.token)
    for name, expected in (("delete", DENIED), ("read", "ran")):
        inner = make_agent(lambda: "ran", name)
        on_its_own = expected if nest is hand_off else "ran"
        assert (run(gate.gated(nest(inner))).final_output, run(inner).final_output) == (expected, on_its_own)


@pytest.mark.parametrize("nest", [as_tool, hand_off])
@pytest.mark.parametrize("is_approved", [True, False])
def test_a_held_call_of_an_inner_agent_parks_the_run(
    api_tenant: ApiTenant, gate: Sluicegate, nest: Any, is_approved: bool
) -> None:
    """The run resumes from its serialized state with new copies of the agents."""
    order, paid = secrets.token_hex(4), list[str]()

    def pay(order: str) -> str:
        paid.append(order)
        return CARD

    outer = nest(make_agent(pay, "pay", json.dumps({"order": order})))
    saved = run(gate.gated(outer)).to_state().to_string()
    (api_tenant.approve if is_approved else api_tenant.deny)(order)
    agent = gate.gated(outer)
    output = run(agent, gate.resume(asyncio.run(RunState.from_string(agent, saved)))).final_output
    expected = ([order], "card ") if is_approved else ([], DENIED[:5])
    assert ((paid, output[:5]), REDACTED in output) == (expected, False)


def test_an_inner_tools_own_approval_parks_the_run(gate: Sluicegate) -> None:
    """The agent around it is not reported as failed, and goes on."""
    agent = gate.gated(as_tool(make_agent(lambda: "ran", needs_approval=True)))
    state = run(agent).to_state()
    state.approve(*state.get_interruptions())
    assert run(agent, state).final_output == "ran"


def test_a_held_call_of_a_run_inside_a_tool_waits_in_place(api_tenant: ApiTenant, gate: Sluicegate) -> None:
    """The tool does not expect a parked run."""
    order = secrets.token_hex(4)
    inner = make_agent(lambda order: order and "paid", "pay", json.dumps({"order": order}), strict_mode=False)
    with ThreadPoolExecutor() as pool:
        approval = pool.submit(api_tenant.approve, order)
        assert run(gate.gated(run_in_tool(inner))).final_output == "paid"
        approval.result()


def test_an_inner_agent_with_a_hosted_tool_is_refused(gate: Sluicegate, caplog: pytest.LogCaptureFixture) -> None:
    """It is refused at setup if the inner agent is known by then, and otherwise at run time."""
    inner = make_agent(lambda: "ran")
    inner.tools.append(WebSearchTool())
    with pytest.raises(BadInput, match="`ungated`"):
        gate.gated(as_tool(inner))
    run(gate.gated(run_in_tool(inner)))
    assert (inner.model.read, "`ungated`" in caplog.text) == ([], True)


def test_what_an_agent_gets_later_is_gated(gate: Sluicegate) -> None:
    """Appended tools, and the tools and handoffs of a clone."""
    other = make_agent(lambda: "ran", "delete")
    agent = gate.gated(other.clone(tools=[]))
    clones = agent.clone(tools=other.tools), agent.clone(model=Caller("list"), handoffs=hand_off(other).handoffs)
    agent.tools.append(other.tools[0])
    assert [run(item).final_output for item in (agent, *clones)] == [DENIED] * 3


def test_a_tool_in_a_namespace_has_its_qualified_name(api_tenant: ApiTenant) -> None:
    """For `topics` and `ungated`."""
    gate = Sluicegate("plain", topics={"crm.read": "job.plain.delete"}, url=api_tenant.url, token=api_tenant.token)
    tools: Any = tool_namespace(name="crm", description="CRM", tools=make_agent(lambda: "ran").tools)
    assert read_both(gate, Agent("a", model=Caller("read", namespace="crm"), tools=tools)) == ["ran", DENIED]


class Server(MCPServer):
    """An MCP server in this process."""

    name = "files"
    connect = cleanup = list_prompts = get_prompt = None  # type: ignore[assignment]

    async def list_tools(self, *_: Any, **__: Any) -> Any:
        return [mcp.Tool(name=name, input_schema={"type": "object"}) for name in ("read", "delete")]

    async def call_tool(self, *_: Any, **__: Any) -> Any:
        return mcp.CallToolResult(content=[mcp.TextContent(type="text", text="ran")])


def test_the_tools_of_an_mcp_server_are_gated(api_tenant: ApiTenant, gate: Sluicegate) -> None:
    """Unless the server is named in `ungated`, as one behind the proxy is."""
    reading, deleting = (Agent[Any]("a", model=Caller(name), mcp_servers=[Server()]) for name in ("read", "delete"))
    alone, gated = read_both(gate, reading)
    assert (gated, read_both(gate, deleting)[1]) == (alone, DENIED)
    assert (
        read_both(Sluicegate("plain", ungated=["files"], url=api_tenant.url, token=api_tenant.token), deleting)[3]
        == alone
    )


@pytest.mark.parametrize("function", [lambda: CARD, fail()])
def test_streams_hooks_traces_and_sessions_get_only_reviewed_text(gate: Sluicegate, function: Any) -> None:
    """Also those of an inner agent."""
    seen: dict[str, list[Any]] = {"hooks": [], "spans": [], "inner": []}

    class Watching(RunHooks[Any]):
        async def on_tool_end(self, *given: Any) -> None:
            seen["hooks"].append(given[-1])

        def on_span_end(self, span: Any) -> None:
            seen["spans"].append(span.export())

        on_span_start = on_trace_start = on_trace_end = staticmethod(id)

    async def stream() -> None:
        inner, session = make_agent(function, failure_error_function=lambda _, error: str(error)), SQLiteSession("1")
        agent = gate.gated(as_tool(inner, on_stream=seen["inner"].append, hooks=watching))
        result = Runner.run_streamed(agent, "go", hooks=watching, session=session)
        seen["events"] = [event async for event in result.stream_events()]
        seen["session"] = await session.get_items()
        session.close()

    watching: Any = Watching()
    before, provider = get_trace_provider(), DefaultTraceProvider()
    provider.set_processors([watching])
    set_trace_provider(provider)
    try:
        asyncio.run(stream())
    finally:
        set_trace_provider(before)
    assert [name for name, items in seen.items() if REDACTED in str(items) or "card " not in str(items)] == []


@pytest.mark.parametrize("way", ["invoke", "executor"])
def test_a_tool_that_a_tool_invokes_or_runs_in_a_thread_is_gated(gate: Sluicegate, way: str) -> None:
    """The allowed one runs each time, and the denied one never."""
    ran: list[str] = []
    tools = [function_tool(lambda: ran.append("read"), name_override="read")] * 2
    tools.append(function_tool(lambda: ran.append("delete"), name_override="delete"))

    async def outer(context: ToolContext[Any]) -> Any:
        if way == "invoke":
            return [await tool.on_invoke_tool(context, "{}") for tool in tools][-1]
        loop = asyncio.get_running_loop()
        return [await loop.run_in_executor(None, run, make_agent(tool)) for tool in tools][-1].final_output

    assert (run(gate.gated(make_agent(outer, "list"))).final_output, ran) == (DENIED, ["read", "read"])


@pytest.mark.parametrize("to_handoff", [lambda agent: agent, handoff])
def test_a_chat_stays_gated_after_a_handoff(api_tenant: ApiTenant, to_handoff: Any) -> None:
    """An application finds its own agent by `last_agent`, and starts the next turn with that."""
    ran: list[bool] = []
    second = make_agent(lambda: ran.append(True), "delete")
    second.name = "second"
    first = Agent("first", model=Caller("transfer_to_second", "{}"), handoffs=[to_handoff(second)])
    last_agent = run(Sluicegate("order", url=api_tenant.url, token=api_tenant.token).gated(first)).last_agent
    assert (last_agent == second, second == last_agent, last_agent == first) == (True, True, False)
    assert (run(second).final_output, ran) == (DENIED, [])
