"""Pydantic AI against a real agent API: its own types and signals, its nested calls and its streams."""

from __future__ import annotations

import asyncio
import secrets
import traceback
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

import httpx2
import pandas as pd
import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from pydantic import BaseModel, Field, computed_field
from pydantic_ai import (
    Agent,
    BinaryContent,
    BinaryImage,
    DeferredToolRequests,
    FunctionToolset,
    ImageUrl,
    ModelResponse,
    RunContext,
    TextPart,
    Tool,
    ToolCallPart,
    ToolReturn,
    WebSearchTool,
)
from pydantic_ai.capabilities import AbstractCapability, Instrumentation, NativeTool
from pydantic_ai.exceptions import ApprovalRequired, CallDeferred, ModelRetry, ToolFailed, UnexpectedModelBehavior
from pydantic_ai.messages import CustomEvent
from pydantic_ai.models.function import DeltaToolCall, FunctionModel
from pydantic_ai.models.instrumented import InstrumentationSettings
from pydantic_ai.toolsets import CombinedToolset, WrapperToolset

from sluicegate.adapters.pydantic_ai import Sluicegate
from sluicegate.api.status import MESSAGES
from sluicegate.schemas.errors import BadInput
from tests.support.adapters.conformance import make_png
from tests.support.fixtures.api import REDACTED, ApiTenant

pytestmark = pytest.mark.kafka

CARD: Final = f"card {REDACTED}"
PICTURE: Final = BinaryImage(make_png(3_000), media_type="image/png")


@pytest.fixture
def gate(api_tenant: ApiTenant) -> Sluicegate:
    return Sluicegate("plain", url=api_tenant.url, token=api_tenant.token)


def calling(name: str, **arguments: Any) -> FunctionModel:
    """A model that calls one tool, and then repeats what it has read."""

    def answer(messages: Any, _: Any) -> ModelResponse:
        if len(messages) == 1:
            return ModelResponse([ToolCallPart(name, arguments)])
        return ModelResponse([TextPart(str(messages[-1].parts[0].content))])

    async def stream(messages: Any, _: Any) -> Any:
        yield {0: DeltaToolCall(name, "{}")} if len(messages) == 1 else "done"

    return FunctionModel(answer, stream_function=stream)


def make_agent(tool: Any, *capabilities: Any, name: str = "read", **arguments: Any) -> Any:
    tools = [tool if isinstance(tool, Tool) else Tool(tool, name=name)]
    outputs = [str, DeferredToolRequests]
    return Agent(calling(name, **arguments), tools=tools, capabilities=capabilities, output_type=outputs)


def run(agent: Any, **options: Any) -> Any:
    return asyncio.run(agent.run("go", **options))


def should_continue(agent: Any, parked: Any, results: Any) -> Any:
    return asyncio.run(agent.run(message_history=parked.all_messages(), deferred_tool_results=results))


def read_parts(tool: Any, *capabilities: Any) -> Any:
    """What the model is sent after the call."""
    return run(make_agent(tool, *capabilities)).all_messages()[2].parts


def raising(error: Exception) -> Any:
    def tool() -> None:
        raise error

    return tool


class Account(BaseModel):
    """A Pydantic model with an alias and a computed field, both of which the language model reads."""

    notes: str = Field(serialization_alias="system_prompt")

    @computed_field  # type: ignore[prop-decorator]
    @property
    def card(self) -> str:
        return CARD


class Note(BaseModel):
    """A plain model."""

    text: str


def test_a_result_that_passes_is_the_tools_own_object(gate: Sluicegate) -> None:
    """Also each field of a `ToolReturn`."""
    for value in (PICTURE, ImageUrl("https://example.com/a"), [Note(text="a"), PICTURE], {"sum": Decimal("1.10")}):
        assert read_parts(lambda: value, gate)[0].content is value  # noqa: B023
    whole = ToolReturn("see", content=["this", PICTURE], metadata={"at": object()})
    result, extra = read_parts(lambda: whole, gate)
    assert (result.content, result.metadata is whole.metadata, PICTURE in extra.content) == ("see", True, True)


def test_a_redacted_result_keeps_its_types_and_pictures(gate: Sluicegate) -> None:
    """Metadata, extra content and text files are reviewed too."""
    file = BinaryContent(CARD.encode(), media_type="text/plain")
    whole = ToolReturn(Note(text=CARD), content=[CARD, PICTURE, file], metadata={"raw": CARD})
    result, extra = parts = read_parts(lambda: whole, gate)
    files = [type(item) for item in extra.content if not isinstance(item, str)]
    assert (type(result.content), list(result.metadata), files) == (Note, ["raw"], [BinaryImage, BinaryContent])
    assert REDACTED not in repr(parts)


def test_review_sees_all_of_a_table_or_a_response_in_metadata(gate: Sluicegate) -> None:
    """Their printed forms do not show the card."""
    metadata = {"rows": pd.Series(["x"] * 50 + [CARD] + ["x"] * 50), "response": httpx2.Response(200, text=CARD)}
    reviewed = read_parts(lambda: ToolReturn("done", metadata=metadata), gate)[0].metadata
    assert (reviewed["rows"] is metadata["rows"], reviewed["response"] is metadata["response"]) == (False, False)
    assert REDACTED not in repr(reviewed)


def test_a_utf16_file_with_a_secret_is_redacted_whole(gate: Sluicegate) -> None:
    """Review cannot redact a part of UTF-16."""
    file = BinaryContent(f"a,b\n1,{'AKIA' + 'Q3EGUNXKZ7T5WB2M'}\n".encode("utf-16"), media_type="text/csv")
    assert read_parts(lambda: file, gate)[0].content.data == b"[REDACTED]"


def test_review_sees_a_pydantic_model_as_the_language_model_reads_it(gate: Sluicegate) -> None:
    """With aliases and computed fields."""
    read = read_parts(lambda: [Account(notes="hidden words")], gate)[0].model_response_str()
    assert ("card" in read, REDACTED in read, "hidden words" in read) == (True, False, False)


@pytest.mark.parametrize("kind", [ModelRetry, ToolFailed])
def test_an_error_for_the_model_keeps_its_meaning(gate: Sluicegate, kind: Any) -> None:
    """The model reads the reviewed text with nothing added."""
    (alone,), (gated,) = read_parts(raising(kind("no"))), read_parts(raising(kind("no")), gate)
    (redacted,) = read_parts(raising(kind(CARD)), gate)
    assert (gated.content, gated.outcome, redacted.outcome) == (alone.content, alone.outcome, alone.outcome)
    assert (redacted.content[:5], REDACTED in redacted.content) == ("card ", False)


def test_retries_count_as_without_the_gate(gate: Sluicegate) -> None:
    """A tool with no retries left ends the run."""
    with pytest.raises(UnexpectedModelBehavior, match="retries"):
        run(make_agent(Tool(raising(ModelRetry("no")), name="read", max_retries=0), gate))


def test_another_error_ends_the_run_without_raw_text(gate: Sluicegate) -> None:
    """Also if that is only in its cause."""
    error = LookupError("no such order")
    with pytest.raises(LookupError) as passed:
        run(make_agent(raising(error), gate))
    assert passed.value is error
    error.__cause__ = ValueError(CARD)
    with pytest.raises(LookupError, match="no such order") as redacted:
        run(make_agent(raising(error), gate))
    assert REDACTED not in "".join(traceback.format_exception(redacted.value))


def test_a_timeout_is_a_retry(gate: Sluicegate) -> None:
    """As without the gate."""

    async def read() -> None:
        await asyncio.Event().wait()

    (part,) = read_parts(Tool(read, timeout=0.01), gate)
    assert (part.outcome, part.content) == ("retried", "Timed out after 0.01 seconds.")


def test_a_deferred_call_is_deferred_with_reviewed_metadata(gate: Sluicegate) -> None:
    """It keeps its kind."""
    parked = run(make_agent(raising(CallDeferred({"ask": CARD}, kind="question")), gate)).output
    ((call_id, metadata),) = parked.metadata.items()
    assert (parked.kind(call_id), metadata["ask"][:5], REDACTED in metadata["ask"]) == ("question", "card ", False)


def test_a_tools_own_approval_works_before_and_after_ours(api_tenant: ApiTenant, gate: Sluicegate) -> None:
    """Each try is a job, and the tool gets what its approver gave."""

    def pay(ctx: RunContext[Any], order: str) -> Any:
        if not ctx.tool_call_approved:
            raise ApprovalRequired({"why": "much"})
        return f"{order[:3]} {ctx.tool_call_metadata}"

    def approve_ours(result: Any) -> Any:
        api_tenant.approve(*gate.job_ids(result.output))
        return should_continue(agent, result, gate.resume(result.output))

    agent = make_agent(pay, gate, name="pay", order="o-1")
    asking = approve_ours(run(agent))
    ((call_id, metadata),) = asking.output.metadata.items()
    results = asking.output.build_results(approve_all=True, metadata={call_id: {"by": "ann"}})
    assert (metadata, approve_ours(should_continue(agent, asking, results)).output) == (
        {"why": "much"},
        "o-1 {'by': 'ann'}",
    )


def test_arguments_keep_their_types_and_a_decimal_is_a_number(api_tenant: ApiTenant, gate: Sluicegate) -> None:
    """Rules compare only numbers."""

    def pay(amount: Decimal, day: date, key: UUID, data: bytes, note: Note, rate: float) -> str:
        return repr((amount, day, key, data, note, rate))

    key = str(UUID(secrets.token_hex(16)))
    given = {"amount": "19.90", "day": "2026-01-02", "key": key, "data": "é", "note": {"text": "a"}, "rate": "NaN"}
    agent = make_agent(pay, gate, name="pay", **given)
    parked = run(agent)
    assert '"amount":19.9,' in str(api_tenant.request(key).payload).replace("'", '"').replace(" ", "")
    api_tenant.approve(key)
    assert (
        should_continue(agent, parked, gate.resume(parked.output)).output
        == run(make_agent(pay, name="pay", **given)).output
    )


@pytest.mark.parametrize("ungated", [[], ["list"]])
def test_an_agent_that_a_tool_runs_is_gated(api_tenant: ApiTenant, ungated: list[str]) -> None:
    """Also below a tool that is not gated itself. The inner agent itself is not modified."""
    gate = Sluicegate("plain", ungated=ungated, url=api_tenant.url, token=api_tenant.token)
    for name, expected in (("delete", MESSAGES["denied"]), ("read", "ran")):
        inner = make_agent(lambda: "ran", name=name)

        async def delegate() -> Any:
            return (await inner.run("go")).output  # noqa: B023

        assert (run(make_agent(delegate, gate, name="list")).output, run(inner).output) == (expected, "ran")


def test_a_held_call_of_an_inner_agent_waits_in_place(api_tenant: ApiTenant, gate: Sluicegate) -> None:
    """The tool that runs the agent, here in a thread, does not expect a parked run."""
    order = secrets.token_hex(4)
    inner = make_agent(lambda order: order and "paid", name="pay", order=order)
    with ThreadPoolExecutor() as pool:
        approval = pool.submit(api_tenant.approve, order)
        assert run(make_agent(lambda: run(inner).output, gate)).output == "paid"
        approval.result()


def test_an_output_function_is_gated(gate: Sluicegate) -> None:
    """The model calls it like a tool."""

    def read(text: str) -> Note:
        return Note(text=text)

    def delete(text: str) -> Note:
        raise AssertionError

    model = calling("final_result", text="a")
    assert run(Agent(model, output_type=read, capabilities=[gate])).output == Note(text="a")
    assert run(Agent(model, output_type=[delete, str], capabilities=[gate])).output == MESSAGES["denied"]


def test_a_provider_tool_must_be_listed_in_ungated(api_tenant: ApiTenant, gate: Sluicegate) -> None:
    """Its calls cannot pass the gate."""
    search = NativeTool(WebSearchTool())
    with pytest.raises(BadInput, match="`web_search`"):
        run(make_agent(lambda: "ran", gate, search))
    naming = Sluicegate("plain", ungated=["web_search"], url=api_tenant.url, token=api_tenant.token)
    assert run(make_agent(lambda: "ran", naming, search)).output == "ran"


def test_review_does_not_use_up_an_iterator(gate: Sluicegate) -> None:
    """The model reads its items."""
    assert read_parts(lambda: iter("ab"), gate)[0].model_response_str() == '["a","b"]'


def test_tools_that_are_added_to_a_run_are_gated(gate: Sluicegate) -> None:
    """By `toolsets` and by `override`."""
    agent = Agent(calling("delete"), capabilities=[gate])
    toolsets = [FunctionToolset([Tool(lambda: "ran", name="delete")])]
    with agent.override(toolsets=toolsets):
        overridden = run(agent).output
    assert (overridden, run(agent, toolsets=toolsets).output) == (MESSAGES["denied"],) * 2


class Twice(WrapperToolset[Any]):
    """Like a tool that runs code, it makes several calls for one call of the model."""

    async def call_tool(self, name: str, tool_args: Any, ctx: Any, tool: Any) -> Any:
        return [await self.wrapped.call_tool(name, {"number": number}, ctx, tool) for number in (1, 2)]


@dataclass
class Wrapping(AbstractCapability[Any]):
    """A capability with a toolset around all others."""

    wrap: Any

    def get_wrapper_toolset(self, toolset: Any) -> Any:
        return self.wrap(toolset)


@pytest.mark.parametrize("order", [1, -1])
def test_the_calls_and_the_tools_of_another_capability_are_gated(gate: Sluicegate, order: int) -> None:
    """Whichever comes first in the list."""
    agent = make_agent(lambda number: f"{number} {CARD}", *[gate, Wrapping(Twice)][::order], number=0)
    read = run(agent).all_messages()[2].parts[0].content
    assert ([item[:6] for item in read], REDACTED in str(read)) == (["1 card", "2 card"], False)
    added = FunctionToolset([Tool(lambda: "ran", name="delete")])
    adding = Wrapping(lambda toolset: CombinedToolset([toolset, added]))
    assert run(Agent(calling("delete"), capabilities=[gate, adding][::order])).output == MESSAGES["denied"]


@dataclass(kw_only=True)
class Progress(CustomEvent):
    """An event of the application."""

    text: str


@pytest.mark.parametrize("order", [1, -1])
def test_streams_hooks_and_traces_get_only_reviewed_text(gate: Sluicegate, order: int) -> None:
    """Also of the events that a tool emits and the messages that it enqueues."""
    seen, spans, provider = list[Any](), InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(spans))

    class Watching(AbstractCapability[Any]):
        async def after_tool_execute(self, ctx: Any, *, result: Any, **_: Any) -> Any:
            seen.append(result)
            return result

    async def read(ctx: RunContext[Any]) -> str:
        await ctx.emit(Progress(text=CARD))
        ctx.enqueue(f"queued {CARD}")
        return CARD

    async def watch(_: Any, events: Any) -> None:
        seen.extend([event async for event in events])

    others = [Watching(), Instrumentation(settings=InstrumentationSettings(tracer_provider=provider))]
    messages = run(make_agent(read, *[gate, *others][::order]), event_stream_handler=watch).all_messages()
    traced = str([span.to_json() for span in spans.get_finished_spans()])
    assert [item.text[:5] for item in seen if isinstance(item, Progress)] == ["card "]
    assert ("queued card" in str(messages), "card " in traced) == (True, True)
    assert REDACTED not in f"{seen} {messages} {traced}"
