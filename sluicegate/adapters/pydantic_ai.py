"""The adapter for Pydantic AI: a capability that makes each tool call a job.

    agent = Agent(model, tools=[pay], capabilities=[Sluicegate("refund")], output_type=[str, DeferredToolRequests])

If a call of `pay` must wait for a person, the adapter raises `ApprovalRequired`. The run then ends with
`DeferredToolRequests`, which *parks* it until `Sluicegate.resume`.

`Sluicegate` and `GatedToolset` intercept the calls, and `_Call` takes one call through the gate. The tool's result or
exception is reviewed together with the events and messages that the tool has sent. Importing this module wraps
`Agent.iter`, so that an agent which runs inside a gated tool is gated too.
"""

from __future__ import annotations

import copy
import json
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, fields, is_dataclass, replace
from functools import partial, wraps
from typing import Any, Final, NamedTuple

from pydantic import ValidationError
from pydantic_ai import Agent, DeferredToolRequests, DeferredToolResults, ModelResponse, RunContext, ToolReturn
from pydantic_ai import exceptions as errors
from pydantic_ai._run_context import get_current_run_context
from pydantic_ai.capabilities import AbstractCapability, CapabilityOrdering
from pydantic_ai.messages import BinaryContent, TextContent, UserPromptPart, is_multi_modal_content, tool_return_ta
from pydantic_ai.toolsets import AbstractToolset, ToolsetTool, WrapperToolset

from sluicegate.adapters.background import Background, Turn, describe_call, enclose, extract_text, get_background
from sluicegate.adapters.client import new_id
from sluicegate.adapters.descriptions import describe_error, describe_items
from sluicegate.adapters.status import Failed, Status, message_of
from sluicegate.adapters.tables import is_table
from sluicegate.adapters.threads import make_inherited_variable
from sluicegate.adapters.tools import JOB_ID_KEY, ToolGate, job_id_of, name_conversation, was_interrupted_before
from sluicegate.adapters.values import Described, encode_arguments, rebuild_object, restore, to_json, to_text
from sluicegate.schemas.errors import BadInput, BadPayload

_ENCLOSING_GATE: Final[ContextVar[Sluicegate | None]] = make_inherited_variable("enclosing_gate")
_INTERRUPTIONS: Final = (errors.ApprovalRequired, errors.CallDeferred, errors.RunCancelled)
_CONTROL_EXCEPTION_FIELDS: Final = {
    errors.ModelRetry: "message",
    errors.ToolFailed: "message",
    errors.ApprovalRequired: "metadata",
    errors.CallDeferred: "metadata",
    errors.SkipToolExecution: "result",
    errors.ToolRetryError: "tool_retry",
    errors.ToolFailedError: "tool_failed",
}
_BOOKKEEPING_FIELDS: Final = ("tool_call_id", "enqueue_id", "timestamp", "_tool_call")


class Sluicegate(ToolGate[DeferredToolRequests, DeferredToolResults], AbstractCapability[Any]):
    """A capability of Pydantic AI; see `ToolGate` for its arguments and methods.

    It gates an agent's tools and output functions, and the agents that these run. A parked run is its
    `DeferredToolRequests`, which must be among the agent's output types.

    Example:
        ```python
        gate = Sluicegate("refund")
        agent = Agent(model, tools=[pay], capabilities=[gate], output_type=[str, DeferredToolRequests])
        result = agent.run_sync("Refund order o-1")
        while isinstance(result.output, DeferredToolRequests):
            answers = gate.resume(result.output)
            result = agent.run_sync(message_history=result.all_messages(), deferred_tool_results=answers)
        ```
    """

    parks = True

    def get_ordering(self) -> CapabilityOrdering:
        # In this position, other capabilities see only reviewed outputs, and the calls that they make pass the gate.
        return CapabilityOrdering(position="innermost")

    def get_wrapper_toolset(self, toolset: AbstractToolset[Any]) -> GatedToolset:
        return GatedToolset(toolset, self)

    async def before_model_request(self, ctx: RunContext[Any], request_context: Any) -> Any:
        """Raises BadInput for a tool that the provider would run, unless its kind is named in ``ungated``."""
        supported = tuple(request_context.model.profile.get("supported_native_tools", (object,)))
        for tool in request_context.model_request_parameters.native_tools:
            if isinstance(tool, supported) and tool.kind not in (*self.ungated, "tool_search"):
                raise BadInput(f"the provider runs `{tool.kind}`, so it cannot be gated here; name it in `ungated`")
        return request_context

    async def wrap_tool_execute(
        self, ctx: RunContext[Any], *, call: Any, tool_def: Any, args: Any, handler: Any
    ) -> Any:
        """Gate the tools that another capability adds outside of our toolset."""
        is_in_gated_toolset = _make_marker_key(self) in (tool_def.metadata or {})
        if is_in_gated_toolset or tool_def.tool_kind in ("tool-search", "capability-load"):
            return await handler(args)
        gated_call = _Call(self, call.tool_name, ctx, args, lambda arguments, _: handler(arguments))
        return await gated_call.execute(parks=self.parks)

    async def wrap_output_process(self, ctx: RunContext[Any], *, output_context: Any, output: Any, handler: Any) -> Any:
        """Gate an output function.

        The framework cannot defer an output function or let it fail, so it waits in place, and a refusal is a
        `ModelRetry`.
        """
        if not output_context.has_function:
            return await handler(output)
        name = output_context.function_name or "output"
        call = _Call(self, name, ctx, {"output": output}, lambda arguments, _: handler(arguments["output"]))
        return await call.execute(parks=False, refusal=errors.ModelRetry)

    def job_ids(self, parked: DeferredToolRequests) -> list[str]:
        return [metadata[JOB_ID_KEY] for metadata in parked.metadata.values() if JOB_ID_KEY in metadata]

    def _build_resume(self, parked: DeferredToolRequests, pending: Collection[str]) -> DeferredToolResults:
        gated_calls = {call_id: metadata for call_id, metadata in parked.metadata.items() if JOB_ID_KEY in metadata}
        return parked.build_results(approvals=dict.fromkeys(gated_calls, True), metadata=gated_calls)


@dataclass
class GatedToolset(WrapperToolset[Any]):
    """The tools of one toolset, behind ``gate``."""

    gate: Sluicegate

    async def get_tools(self, ctx: RunContext[Any]) -> dict[str, ToolsetTool[Any]]:
        def mark(tool: ToolsetTool[Any]) -> ToolsetTool[Any]:
            metadata = {**(tool.tool_def.metadata or {}), _make_marker_key(self.gate): True}
            return replace(tool, tool_def=replace(tool.tool_def, metadata=metadata))

        return {name: mark(tool) for name, tool in (await super().get_tools(ctx)).items()}

    async def call_tool(
        self, name: str, tool_args: dict[str, Any], ctx: RunContext[Any], tool: ToolsetTool[Any]
    ) -> Any:
        invoke = partial(self.wrapped.call_tool, name, tool=tool)
        return await _Call(self.gate, name, ctx, tool_args, invoke, tool).execute(parks=self.gate.parks)


def _make_marker_key(gate: Sluicegate) -> str:
    """Return the metadata key that marks the tools of this gate's toolsets, even if they are renamed later.

    `wrap_tool_execute` skips a marked tool, so that its calls are not gated twice.
    """
    return f"sluicegate_{id(gate)}"


@contextmanager
def _set_enclosing_gate(gate: Sluicegate) -> Iterator[None]:
    token = _ENCLOSING_GATE.set(gate)
    try:
        yield
    finally:
        _ENCLOSING_GATE.reset(token)


def _wrap_agent_iter(start_run: Any) -> Any:
    """Wrap `Agent.iter`, as there is no hook for all runs, so that runs inside a gated tool inherit its gate."""

    @wraps(start_run)
    def start_gated_run(agent: Agent[Any, Any], *args: Any, **options: Any) -> Any:
        if (gate := _ENCLOSING_GATE.get()) is not None:
            capabilities = list(options.get("capabilities") or ())
            present = capabilities.copy()
            agent._effective_root_capability().apply(present.append)  # noqa: SLF001
            if not any(isinstance(capability, Sluicegate) for capability in present):
                inherited = copy.copy(gate)
                inherited.parks = False  # the tool that runs this agent cannot handle a parked run
                options["capabilities"] = [*capabilities, inherited]
        run, caller = start_run(agent, *args, **options), get_current_run_context()
        if caller is not None and caller.tool_call_id is not None and get_background() is None:
            # The tool of an agent without the gate starts this run. Its prompt must not pass for the user's message.
            return _enclose_run(run, _describe_call(caller))
        return run

    return start_gated_run


@asynccontextmanager
async def _enclose_run(run: Any, background: Background) -> AsyncIterator[Any]:
    with enclose(background):
        async with run as started:
            yield started


def _describe_call(ctx: RunContext[Any]) -> Background:
    """Return the background of a call. A sub-agent's calls belong to the conversation of the outermost agent."""
    response, chat = _find_response(ctx), list(_iter_turns(ctx.messages))
    prompts = [text for by, text in chat if by == "user"]  # a resumed run has no prompt of its own
    background = describe_call(
        [(ctx.agent and ctx.agent.name) or "agent"],
        message=_extract_prompt(ctx.prompt) if ctx.prompt is not None or not prompts else prompts[-1],
        chat=chat,
        user=ctx.user_id,
        reason=(response and response.text) or "",
        step=ctx.run_id,
    )
    return background._replace(conversation_id=background.conversation_id or ctx.conversation_id)


def _find_response(ctx: RunContext[Any]) -> ModelResponse | None:
    """Return the answer in which the model has made the current call."""
    for message in reversed(ctx.messages):
        if isinstance(message, ModelResponse) and any(
            call.tool_call_id == ctx.tool_call_id for call in message.tool_calls
        ):
            return message
    return None


def _iter_turns(messages: list[Any]) -> Iterator[Turn]:
    for earlier, message in zip([None, *messages], messages, strict=False):
        # What a tool returns or enqueues can be a `UserPromptPart` too, so only the start of a run counts.
        starts_run = earlier is None or message.run_id is None or message.run_id != earlier.run_id
        if isinstance(message, ModelResponse):
            yield "agent", message.text or ""
        elif any(hasattr(part, "tool_call_id") for part in message.parts):
            yield "tool", ""
        elif starts_run:
            yield from (
                ("user", _extract_prompt(one.content)) for one in message.parts if isinstance(one, UserPromptPart)
            )


def _extract_prompt(content: Any) -> str:
    if content is None or isinstance(content, str):
        return content or ""
    return extract_text([part.content if isinstance(part, TextContent) else part for part in content])


Agent.iter = _wrap_agent_iter(Agent.iter)  # type: ignore[method-assign]


class _Outcome(NamedTuple):
    """What a tool returned or raised, and the events and messages that it sent meanwhile."""

    result: Any
    is_raised: bool
    events: list[Any]
    messages: list[Any]


@dataclass
class _Call:
    """One call of a tool or an output function."""

    gate: Sluicegate
    name: str
    ctx: RunContext[Any]
    arguments: dict[str, Any]
    invoke: Callable[[Any, RunContext[Any]], Awaitable[Any]]
    tool: ToolsetTool[Any] | None = None

    async def execute(self, *, parks: bool, refusal: type[Exception] = errors.ToolFailed) -> Any:
        """Take the call through the gate, and return or raise the tool's reviewed outcome.

        With ``parks``, a job that must wait raises `ApprovalRequired`. A job without a result raises ``refusal``.
        """
        background = _describe_call(self.ctx)
        if self.tool is not None:
            definition = self.tool.tool_def
            self.gate.note_tool(self.name, lambda: (definition.description, definition.parameters_json_schema))
        with enclose(background):
            return await self._execute(background.conversation_id, parks=parks, refusal=refusal)

    async def _execute(self, conversation_id: str | None, *, parks: bool, refusal: type[Exception]) -> Any:
        if self.name in self.gate.ungated:
            with _set_enclosing_gate(self.gate):
                return await self.invoke(self.arguments, self.ctx)
        try:
            submitted = self._build_payload()
        except BadPayload as fault:
            raise refusal(message_of(fault)) from None
        ctx = self.ctx
        job_id = self._make_job_id()
        parked = ctx.tool_call_metadata if isinstance(ctx.tool_call_metadata, dict) else {}
        is_resumed = str(parked.get(JOB_ID_KEY)).startswith(job_id)
        if is_resumed:  # resuming sets `tool_call_approved`; that must not satisfy a tool's own approval
            ctx = replace(ctx, tool_call_approved="approved" in parked, tool_call_metadata=parked.get("approved"))
        if ctx.tool_call_approved:  # whoever approved it may have changed its arguments
            job_id += job_id_of(submitted)[4:13]
        call: Callable[..., Awaitable[Status]] = self.gate.acall if parks else self.gate.acall_without_parking
        acall = partial(call, **name_conversation(conversation_id))
        run = partial(self._run, ctx, submitted)
        if is_resumed:
            # Send no payload: a default such as `now()` has been evaluated again, but the job keeps its first payload.
            status = await acall(self.name, parked[JOB_ID_KEY], None, run)
        else:
            status = await acall(self.name, job_id, submitted, run)
        if is_resumed and was_interrupted_before(status) and status.review != "withheld" and status.error is None:
            # The tool paused in another process, so the exception that it raised is not available here. Try anew.
            status = await acall(self.name, job_id, submitted, run)
        if status.pending or (status.interrupted and isinstance(status.output, _Outcome)):
            self._get_call_counts().clear()  # the framework makes this call again from its start
        if status.pending and parks:
            approval = {"approved": ctx.tool_call_metadata} if ctx.tool_call_approved else {}
            approval |= {"user_question": status.user_question} if status.user_question else {}
            raise errors.ApprovalRequired({JOB_ID_KEY: status.job_id, "state": status.state, **approval})
        if status.notice is None:
            return self._deliver(status, refusal)
        try:
            result = self._deliver(replace(status, notice=None), refusal)
        except (errors.ModelRetry, errors.ToolFailed) as error:
            raise type(error)(f"{error.message}\n{status.notice}") from None
        return (
            result if refusal is errors.ModelRetry else _add_notice(result, status.notice)
        )  # no model reads an output

    def _get_call_counts(self) -> Counter[str]:
        """Return how often each tool was called for the model's current call. A wrapper may make many such calls.

        The counts are stored on the tool manager, which lasts for one step of the run.
        """
        by_call = vars(self.ctx.tool_manager or self.ctx).setdefault("_sluicegate_counts", {})
        counts: Counter[str] = by_call.setdefault(self.ctx.tool_call_id, Counter())
        return counts

    def _make_job_id(self) -> str:
        """Derive a job id that stays the same when the run is resumed.

        It uses the time of the model's response, because some models reuse call ids, and `run_id` changes on resume.
        """
        ctx, counts = self.ctx, self._get_call_counts()
        if ctx.tool_call_id is None or ctx.partial_output:
            return new_id()
        counts[self.name] += 1
        response = _find_response(ctx)
        response_key = (ctx.run_id, ctx.run_step) if response is None else response.timestamp.timestamp()
        return job_id_of(response_key, ctx.tool_call_id, self.name, counts[self.name])

    def _build_payload(self) -> Any:
        """Build the payload as the tool's schema has it: a single argument that is a model becomes its fields."""
        payload = encode_arguments(tool_return_ta.dump_python(self.arguments, by_alias=True))[0]
        names = self.tool and self.tool.tool_def.parameters_json_schema.get("properties")
        if len(payload) == 1 and names:
            ((name, value),) = payload.items()
            if name not in names and isinstance(value, dict) and not isinstance(self.arguments[name], dict):
                return value
        return payload

    def _apply_edits(self, payload: Any, submitted: Any) -> Any:
        """Convert an edited payload to the tool's arguments. Unchanged arguments keep their original objects."""
        if self.tool is None:
            return restore(payload, submitted, self.arguments, is_output=False)
        validate = partial(self.tool.args_validator.validate_json, context=self.ctx.validation_context)
        # Edits work only if the payload gives back the arguments. A secret, for example, is only asterisks there.
        if validate(json.dumps(submitted)) != self.arguments:
            error = {
                "type": "BadPayload",
                "message": "the call has not run: the arguments of this tool cannot be edited",
            }
            raise Failed({"error": error}, interrupted=True)
        original, edited = self.arguments, validate(json.dumps(payload))
        return {
            name: original[name] if name in original and original[name] == value else value
            for name, value in edited.items()
        }

    async def _run(self, ctx: RunContext[Any], submitted: Any, payload: Any) -> Described:
        is_edited = json.dumps(payload) != json.dumps(submitted)
        arguments = self._apply_edits(payload, submitted) if is_edited else self.arguments
        # What the tool emits or enqueues waits for review with its result.
        events, messages = list[Any](), list[Any]()
        inner = replace(ctx, _event_stream_buffer=events, pending_messages=messages)
        try:
            with _set_enclosing_gate(self.gate):
                result = await self.invoke(arguments, inner)
                result = list(result) if isinstance(result, Iterator) else result
        except Failed:
            raise
        except Exception as error:  # noqa: BLE001  # it is raised again after review
            outcome = _Outcome(error, True, events, messages)
        else:
            outcome = _Outcome(result, False, events, messages)
        finally:  # work that the tool has left running writes to the real buffers from now on
            inner._event_stream_buffer, inner.pending_messages = ctx._event_stream_buffer, ctx.pending_messages  # noqa: SLF001
        if outcome.is_raised:
            raise Failed(_describe_outcome(outcome), interrupted=isinstance(outcome.result, _INTERRUPTIONS))
        return _describe_outcome(outcome)

    def _deliver(self, status: Status, refusal: type[Exception]) -> Any:
        outcome = status.output
        if isinstance(outcome, _Outcome):
            for event in outcome.events:
                self.ctx._emit_event(event)  # noqa: SLF001
            if self.ctx.pending_messages is not None:
                for message in outcome.messages:
                    self.ctx.pending_messages.append(message)
            if outcome.is_raised:
                raise outcome.result
            return outcome.result
        # There is only the JSON of the log: the job has not run, or it has run elsewhere.
        if isinstance(outcome, dict) and outcome.keys() == {"output", "events", "messages"}:
            outcome = outcome["output"]
        document = outcome if isinstance(outcome, dict) else {}
        if status.ok and document.get("kind") == "tool-return":
            content = to_text(document["content"]) if document.get("content") else None
            return ToolReturn(document.get("return_value"), content=content, metadata=document.get("metadata"))
        if status.ok:
            return outcome
        if document.get("signal") in ("ModelRetry", "ToolFailed"):
            raise getattr(errors, document["signal"])(to_text(document.get("message")))
        raise refusal(status.text)


def _add_notice(result: Any, notice: str) -> ToolReturn:
    """Return a tool's result with a notice for the model. The value keeps its type, for the program's own code."""
    if not isinstance(result, ToolReturn):
        result = ToolReturn(result)
    if isinstance(result.return_value, str):
        return replace(result, return_value=f"{result.return_value}\n{notice}")
    content = [result.content] if isinstance(result.content, str) else list(result.content or ())
    return replace(result, content=[*content, notice])


def _describe_outcome(outcome: _Outcome) -> Described:
    result = _describe_raised(outcome.result) if outcome.is_raised else _describe(outcome.result)

    def rebuild(output: Any, events: Any = (), messages: Any = ()) -> Any:
        if outcome.is_raised and not isinstance(output, BaseException):
            return output
        return _Outcome(output, outcome.is_raised, [*filter(is_dataclass, events)], [*filter(is_dataclass, messages)])

    if not outcome.events and not outcome.messages:
        return Described(outcome, result, rebuild)
    whole = {"output": result, "events": _describe(outcome.events), "messages": _describe(outcome.messages)}

    def rebuild_whole(reviewed: Any) -> Any:
        return rebuild(reviewed.get("output"), reviewed.get("events", ()), reviewed.get("messages", ()))

    return Described(outcome, whole, rebuild_whole)


def _describe_raised(error: Exception) -> Described:
    """Describe an exception for review. One that steers the framework, such as `ModelRetry`, keeps that meaning."""
    described = describe_error(error)
    kind, field = next(
        ((kind, field) for kind, field in _CONTROL_EXCEPTION_FIELDS.items() if isinstance(error, kind)), (None, "")
    )
    if isinstance(error, ValidationError):  # the model reads its details, and tries again
        kind, field, content = errors.ModelRetry, "message", json.loads(error.json(include_url=False))
    elif kind is None:
        return described
    else:
        content = _describe(getattr(error, field))

    def rebuild(reviewed: Any) -> Exception:
        options = {"kind": error.kind} if isinstance(error, errors.CallDeferred) else {}
        rebuilt: Exception = kind(
            to_text(reviewed.get(field)) if field == "message" else reviewed.get(field), **options
        )
        return rebuilt

    causes = {"causes": described.description["causes"]} if "causes" in described.description else {}
    return Described(error, {"signal": kind.__name__, field: content, **causes}, rebuild)


def _describe(value: Any) -> Any:
    """Describe what the model would read of a value. Files keep their bytes, and framework objects their fields."""
    if value is None or type(value) in (str, int, float, bool):
        return value
    if isinstance(value, bytes | Iterator):  # a dump would hide the text in bytes, and use up an iterator
        return value
    if is_table(value):
        return value
    if isinstance(value, dict | list | tuple):
        return describe_items(value, _describe)
    is_framework_object = any(kind.__module__.startswith("pydantic_ai.") for kind in type(value).__mro__)
    if is_dataclass(value) and is_framework_object:
        parts = {
            field.name: getattr(value, field.name) for field in fields(value) if field.name not in _BOOKKEEPING_FIELDS
        }
        parts = {name: _describe(part) for name, part in parts.items() if part is not None}
        return Described(value, parts, partial(_rebuild, value, parts))
    try:
        description = tool_return_ta.dump_python(value, mode="json", by_alias=True, fallback=to_json)
    except ValueError:  # allowed in metadata; elsewhere the framework raises its own error
        description = str(value)
    return Described(value, description, lambda reviewed: rebuild_object(type(value), reviewed, _describe))


def _rebuild(original: Any, names: Collection[str], reviewed: dict[str, Any]) -> Any:
    """Copy a framework object with its reviewed fields. A file that review has broken becomes text."""
    if is_multi_modal_content(original):
        is_text = isinstance(original, BinaryContent) and original.media_type.startswith("text/")
        source = next(iter(names))  # its bytes, URL or id
        if reviewed.get(source) != getattr(original, source) and not (is_text and source in reviewed):
            return to_text(reviewed)
    rebuilt = copy.copy(original)
    for name in names:
        object.__setattr__(rebuilt, name, reviewed.get(name))
    return rebuilt
