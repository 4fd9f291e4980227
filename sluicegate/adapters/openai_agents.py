"""The adapter for the OpenAI Agents SDK: it makes gated copies of agents and tools.

    agent = Sluicegate("refund").gated(Agent("helper", model=model, tools=[function_tool(pay)]))

`_Copier` copies the agent, its tools and its handoffs, and gives each tool a `_GatedInvoker`. A call then has two
steps:

1. The SDK asks the tool's `needs_approval`, which is now `_GatedInvoker.must_wait`. This submits the job. If the job
   has to wait, the SDK interrupts the run, which *parks* it until `Sluicegate.resume`.
2. The SDK invokes the tool. The invoker runs the original tool if the job is permitted, and returns the reviewed
   output. The SDK cannot park a run any more at this point, so any further wait happens in place.

Importing this module patches the SDK (`_hook_into_sdk`), so that agents and tools which start inside a gated tool
cannot bypass the gate, and so that a call knows its conversation and the turn in which the model has made it.
"""

# ruff: noqa: SLF001  # the SDK keeps what a wrapper of its tools needs in private names
from __future__ import annotations

import copy
import json
import weakref
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import replace
from functools import partial, wraps
from typing import Any, ClassVar, Final, NamedTuple, TypeVar

from agents import (
    Agent,
    FunctionTool,
    Handoff,
    HandoffOutputItem,
    ItemHelpers,
    RunState,
    ToolApprovalItem,
    ToolOutputText,
    UserError,
)
from agents import agent_tool_state as nested_runs
from agents import run as sdk_run
from agents import tool as sdk
from agents.run import AgentRunner
from agents.run_internal import run_loop, turn_resolution
from agents.tool_context import ToolContext
from agents.util import _approvals
from pydantic import BaseModel

from sluicegate.adapters.background import (
    Background,
    Turn,
    describe_call,
    enclose,
    extract_text,
    get_background,
    get_field,
    join_conversation,
)
from sluicegate.adapters.client import Failed, Status, message_of, new_id
from sluicegate.adapters.descriptions import describe_error, describe_items
from sluicegate.adapters.lifecycle import LOGGER
from sluicegate.adapters.tables import is_table
from sluicegate.adapters.threads import make_inherited_variable
from sluicegate.adapters.tools import ToolGate, job_id_of, name_conversation
from sluicegate.adapters.values import Described, get_fields, rebuild_object, to_text
from sluicegate.schemas.errors import BadInput, BadPayload, SluicegateError

State = RunState[Any, Any]
Gateable = TypeVar("Gateable", FunctionTool, Agent[Any])
_ENCLOSING_CALL: Final[ContextVar[_GatedInvoker | None]] = make_inherited_variable("enclosing_call")
_RUN_CONVERSATION: Final[ContextVar[str | None]] = ContextVar("run_conversation", default=None)
_CONVERSATION_KEY: Final = "sluicegate_conversation"
"""A parked run keeps its conversation under this name: in the model's last answer, and in the JSON of its state."""
_TEXT_KEY: Final = "__str__"
"""The key under which review sees the text of an object, if that may show more than its fields."""
_HANDOFF_GATES: Final[dict[int, Sluicegate]] = {}
"""The gate for each agent that a gated agent hands off to, by the `id` of that agent.

The next turn of a chat may start with the original of such an agent, which must then be gated too.
"""
_Invoker = sdk._FailureHandlingFunctionToolInvoker


class Sluicegate(ToolGate[State, State]):
    """Gates tools and agents of the OpenAI Agents SDK; see `ToolGate` for its arguments and methods.

    A parked run is its `RunState`.

    Example:
        ```python
        gate = Sluicegate("refund")
        agent = gate.gated(Agent("helper", model=model, tools=[function_tool(pay)]))
        result = Runner.run_sync(agent, "Refund order o-1")
        while result.interruptions:
            result = Runner.run_sync(agent, gate.resume(result.to_state()))
        ```
    """

    def gated(self, what: Gateable) -> Gateable:
        """Return a gated copy of a tool, or of an agent with its tools and the agents that it hands off to or runs.

        Args:
            what: The tool or the agent. It is not changed. An agent that it hands off to is gated from now on, also if
                a run starts with it.

        Returns:
            A gated copy.

        Raises:
            BadInput: A tool is no function tool, and is not named in `ungated`.
        """
        gated: Gateable = _Copier(self, parks=True, copies={}).copy_part(what)
        return gated

    def job_ids(self, parked: State) -> list[str]:
        return list(_find_gate_interruptions(parked))

    def _build_resume(self, parked: State, pending: Collection[str]) -> State:
        interruptions = _find_gate_interruptions(parked)
        if not interruptions:
            raise BadInput("no interruption of this run is Sluicegate's; approve or reject them yourself")
        for job_id in interruptions.keys() - pending:
            parked.approve(interruptions[job_id])
        return parked


def _find_gate_interruptions(state: State) -> dict[str, ToolApprovalItem]:
    """Return Sluicegate's interruptions by job id, without those for a tool's own `needs_approval`."""
    return {
        job_id_of(invoker.name, item.call_id, _parse_arguments(item.arguments)): item
        for item in state.get_interruptions()
        for tool in item.agent.tools
        if isinstance(invoker := getattr(tool, "on_invoke_tool", None), _GatedInvoker)
        and invoker.parks
        and invoker.name == item.qualified_name
    }


def _parse_arguments(arguments: str | None) -> Any:
    try:
        return json.loads(arguments or "{}")
    except ValueError:
        return None


class _Copier(NamedTuple):
    """Makes gated copies of agents, tools and handoffs. ``parks`` says whether the copied tools may park a run.

    ``copies`` has each original agent and its copy by the original's `id`, because agents may hand off in a cycle.
    """

    gate: Sluicegate
    parks: bool
    copies: dict[int, tuple[Agent[Any], Agent[Any]]]

    def fork(self) -> _Copier:
        """Return a copier with its own cache, for agents that are created at run time and must not be retained."""
        return self._replace(copies=dict(self.copies))

    def copy_part(self, part: Any) -> Any:
        if isinstance(part, _GatedAgent) or isinstance(getattr(part, "on_invoke_tool", None), _GatedInvoker):
            return part
        if isinstance(part, Agent):
            return self._copy_agent(part)
        if isinstance(part, Handoff):
            return part if hasattr(part, "_is_gated") else self._copy_handoff(part)
        if isinstance(part, FunctionTool):
            return self._copy_tool(part)
        name = getattr(part, "name", part)
        if name in self.gate.ungated or isinstance(part, sdk.ToolSearchTool | sdk.ProgrammaticToolCallingTool):
            return part  # these two only lead to other tools
        raise BadInput(f"`{name}` is no function tool, so it cannot be gated here; name it in `ungated`")

    def _copy_agent(self, agent: Agent[Any]) -> Agent[Any]:
        if id(agent) not in self.copies:
            gated: Any = copy.copy(agent)
            gated.tools, gated.handoffs, gated._original = list(agent.tools), list(agent.handoffs), agent
            # Store the copier in a subclass, because `clone` keeps only the class and the fields.
            gated.__class__ = type(type(agent).__name__, (_GatedAgent, type(agent)), {"copier": self})
            self.copies[id(agent)] = agent, gated
            gated.gate_parts(self)
        return self.copies[id(agent)][1]

    def copy_target(self, target: Any) -> Any:
        """Copy the target of a handoff, and remember that a run which starts with the original needs this gate too."""
        if self.parks and isinstance(target, Agent) and not isinstance(target, _GatedAgent):
            if id(target) not in _HANDOFF_GATES:
                weakref.finalize(target, _HANDOFF_GATES.pop, id(target), None)
            _HANDOFF_GATES[id(target)] = self.gate
        return self.copy_part(target)

    def _copy_handoff(self, handoff: Handoff[Any, Any]) -> Handoff[Any, Any]:
        async def hand_off(context: Any, arguments: str) -> Any:
            return self.fork().copy_target(await handoff.on_invoke_handoff(context, arguments))

        gated = copy.copy(handoff)
        vars(gated).update(on_invoke_handoff=hand_off, _is_gated=True)
        if handoff._agent_ref and (target := handoff._agent_ref()):  # a saved run finds its agent by this
            gated._agent_ref = weakref.ref(self.copy_target(target))
        return gated

    def _copy_tool(self, original: FunctionTool) -> FunctionTool:
        tool = copy.copy(original)
        invoker = _GatedInvoker(self, original)
        self.gate.note_tool(invoker.name, lambda: (original.description, original.params_json_schema))
        tool.on_invoke_tool = invoker
        tool.timeout_seconds = None  # the wait for the agent API must not time out; the original keeps its timeout
        if original._agent_instance is not None:
            tool._agent_instance = self.copy_part(original._agent_instance)
        if invoker.parks:
            tool.needs_approval = invoker.must_wait
        return tool


class _GatedAgent(Agent[Any]):
    """A gated copy of an agent. It also gates tools and handoffs that are added later, and so do its clones."""

    copier: ClassVar[_Copier]

    def __eq__(self, other: object) -> bool:
        """Compare as the original does, so that `result.last_agent == agent` holds. A clone has no original."""
        mine, theirs = (getattr(agent, "_original", agent) for agent in (self, other))
        return mine is theirs or (mine is not self and mine == theirs)

    __hash__ = Agent.__hash__

    def gate_parts(self, copier: _Copier | None = None) -> None:
        copier = copier or self.copier.fork()
        for name, copy_part in (("tools", copier.copy_part), ("handoffs", copier.copy_target)):
            parts = getattr(self, name)
            gated = list(map(copy_part, parts))
            if any(new is not old for new, old in zip(gated, parts, strict=True)):
                setattr(self, name, gated)

    async def get_all_tools(self, run_context: Any) -> list[Any]:
        self.gate_parts()
        own_tool_ids = {id(tool) for tool in self.tools}
        # A parked run does not keep the tools of MCP servers, so these wait in place.
        copier = self.copier.fork()._replace(parks=False)
        tools = await super().get_all_tools(run_context)
        return [tool if id(tool) in own_tool_ids or self._is_exempt(tool) else copier.copy_part(tool) for tool in tools]

    def _is_exempt(self, tool: Any) -> bool:
        origin = getattr(tool, "_tool_origin", None)
        return origin is not None and origin.mcp_server_name in self.copier.gate.ungated


def _gate_agent_of_run(agent: Agent[Any], run_input: Any) -> Agent[Any]:
    """Return the agent with which a run should start.

    That is a gated copy if the run starts inside a gated tool, or if a gated agent hands off to this agent. Any other
    agent is returned unchanged.
    """
    if isinstance(agent, _GatedAgent):
        # Do this before the SDK looks at the agent's tools, which must not change while concurrent runs use them.
        agent.gate_parts()
    elif (invoker := _ENCLOSING_CALL.get()) is not None:
        # Only `as_tool` passes a parked inner run on to the outer run. Any other inner run must wait in place.
        if agent is invoker.tool._agent_instance:
            copier = invoker.copier
        else:
            copier = _Copier(invoker.copier.gate, parks=False, copies={})
        if isinstance(run_input, RunState) and not isinstance(run_input._current_agent, _GatedAgent):
            advice = f"load the state of `{agent.name}` with `gate.gated(agent)`"
            LOGGER.warning("`%s` cannot delegate: %s", invoker.name, advice)
            raise BadInput(f"a gated tool resumes an agent that is not gated; {advice}")
        try:
            agent = copier.copy_part(agent)
        except BadInput as error:
            LOGGER.warning("`%s` cannot delegate: %s", invoker.name, error)  # the SDK hides the errors of tools
            raise
    elif (gate := _HANDOFF_GATES.get(id(agent))) is not None:
        if isinstance(run_input, RunState) and not isinstance(run_input._current_agent, _GatedAgent):
            raise BadInput(f"a gated agent hands off to `{agent.name}`; load this state with `gate.gated(agent)`")
        agent = gate.gated(agent)
    return agent


def _get_parked_conversation(state: State) -> str | None:
    return next((getattr(answer, _CONVERSATION_KEY, None) for answer in state._model_responses[-1:]), None)


@contextmanager
def _enter_run(run_input: Any, options: Mapping[str, Any]) -> Iterator[None]:
    """Choose the conversation of a run that starts in the block: that of its history, or else a new one.

    A conversation shares permits and shows its calls to reviewers. Its id therefore never comes from something that
    unrelated runs can have in common, such as the id of a tool call or a `group_id`.
    """
    parked = _get_parked_conversation(run_input) if isinstance(run_input, RunState) else None
    named = options.get("conversation_id") or get_field(options.get("session"), "session_id")
    token = _RUN_CONVERSATION.set(str(parked or named or new_id()))
    try:
        yield
    finally:
        _RUN_CONVERSATION.reset(token)


def _name_current_conversation() -> dict[str, Any]:
    background = get_background()
    return name_conversation(None if background is None else background.conversation_id)


def _to_turn(item: Any) -> Turn | None:
    if (role := get_field(item, "role")) in ("user", "assistant"):
        return "user" if role == "user" else "agent", extract_text(get_field(item, "content"))
    return ("tool", "") if get_field(item, "type") == "function_call_output" else None


def _describe_turn(turn: Mapping[str, Any]) -> Background:
    """Return the background of the calls in one answer of a model, from the arguments with which the SDK runs them."""
    given = turn["original_input"]
    chat: list[Turn] = [("user", given)] if isinstance(given, str) else [*filter(None, map(_to_turn, given))]
    earlier = turn.get("pre_step_items") or turn.get("original_pre_step_items") or ()
    handed_off = [item.source_agent.name for item in earlier if isinstance(item, HandoffOutputItem)]
    said = filter(None, map(ItemHelpers.extract_text, turn["new_response"].output))
    background = describe_call(
        [*handed_off, turn["bindings"].public_agent.name],
        message=next((text for by, text in reversed(chat) if by == "user"), ""),
        chat=chat,
        user=get_field(turn["context_wrapper"].context, "user_id"),
        reason="\n".join(said),
        step=id(turn["new_response"]),  # a resumed turn may pass through both wrapped functions
    )
    return join_conversation(background, get_background(), _RUN_CONVERSATION.get())


def _wrap_turn(run_calls: Any) -> Any:
    """Wrap a function that runs the calls of a turn. `needs_approval` is told neither the agent nor what it said.

    This also covers agents without the gate, so that a gated sub-agent does not take their words for the user's.
    """

    @wraps(run_calls)
    async def run_with_background(**turn: Any) -> Any:
        background = _describe_turn(turn)
        setattr(turn["new_response"], _CONVERSATION_KEY, background.conversation_id)
        with enclose(background):
            return await run_calls(**turn)

    return run_with_background


def _hook_into_sdk() -> None:
    """Patch the SDK where it has no extension points. Agents and tools that are not gated are unaffected."""
    runner: Any = AgentRunner
    approvals: Any = _approvals
    invoker_class: Any = _Invoker
    invoke = invoker_class.__call__
    run, run_streamed, make_approval = runner.run, runner.run_streamed, approvals.FunctionToolApproval

    @wraps(run)
    async def run_gated(self: Any, starting_agent: Any, input: Any, **options: Any) -> Any:  # noqa: A002
        with _enter_run(input, options):
            return await run(self, _gate_agent_of_run(starting_agent, input), input, **options)

    @wraps(run_streamed)
    def stream_gated(self: Any, starting_agent: Any, input: Any, **options: Any) -> Any:  # noqa: A002
        with _enter_run(input, options):  # the run's task starts here, with a copy of the context
            return run_streamed(self, _gate_agent_of_run(starting_agent, input), input, **options)

    def make_default_approval(outcome: Any, tool: Any, invoker: Any, arguments: str) -> Any:
        # For empty or invalid arguments the SDK would park the run without asking `must_wait`.
        is_gated = isinstance(invoker, _GatedInvoker) and tool.needs_approval == invoker.must_wait
        return make_approval("invoke" if is_gated else outcome, tool, invoker, arguments)

    async def invoke_gated(invoker: Any, context: ToolContext[Any], arguments: str) -> Any:
        """Gate a tool whose `on_invoke_tool` is called directly from inside another, gated tool."""
        outer, tool = _ENCLOSING_CALL.get(), invoker._function_tool
        if outer is None or tool is None or tool.qualified_name == outer.name:
            return await invoke(invoker, context, arguments)
        context = copy.copy(context)
        context.tool_call_id, context.tool_call = new_id(), None
        return await _GatedInvoker(outer.copier._replace(parks=False), tool)(context, arguments)

    runner.run, runner.run_streamed, invoker_class.__call__ = run_gated, stream_gated, invoke_gated
    approvals.FunctionToolApproval = make_default_approval
    for module, name in (
        (turn_resolution, "execute_tools_and_side_effects"),
        (sdk_run, "resolve_interrupted_turn"),
        (run_loop, "resolve_interrupted_turn"),
    ):
        setattr(module, name, _wrap_turn(getattr(module, name)))


def _hook_into_saved_runs() -> None:
    """Save a parked run's conversation with its state, so that the run continues it in another process."""
    state_class: Any = RunState
    to_json, from_json = state_class.to_json, state_class.from_json

    @wraps(to_json)
    def save(state: State, **options: Any) -> Any:
        saved, conversation_id = to_json(state, **options), _get_parked_conversation(state)
        return saved if conversation_id is None else saved | {_CONVERSATION_KEY: conversation_id}

    @wraps(from_json)
    async def load(initial_agent: Any, state_json: Any, **options: Any) -> Any:
        conversation_id = get_field(state_json, _CONVERSATION_KEY)
        loading = from_json(initial_agent, state_json, **options)
        del initial_agent, state_json, options  # the SDK keeps these out of tracebacks, because they may have secrets
        state = await loading
        for answer in state._model_responses[-1:]:
            setattr(answer, _CONVERSATION_KEY, conversation_id)
        return state

    state_class.to_json, state_class.from_json = save, staticmethod(load)


_hook_into_sdk()
_hook_into_saved_runs()


class _Outcome(NamedTuple):
    """What one invocation of a tool produced.

    Attributes:
        output: The tool's output, or the exception if ``is_raised``.
        is_raised: Whether the tool raised an exception that the SDK did not handle.
        is_sdk_text: Whether the output is a message, such as an error text, instead of a value of the tool's type.
        log_error: Set if the SDK has turned an error into this output. It traces and logs the reviewed text.
    """

    output: Any
    is_raised: bool = False
    is_sdk_text: bool = False
    log_error: Any = None


class _GatedInvoker(_Invoker):
    """Invokes one tool through the gate. The SDK first asks `must_wait`, and can park a run only then."""

    def __init__(self, copier: _Copier, tool: FunctionTool) -> None:
        self.copier, self.tool, self.name, self._gate = copier, tool, tool.qualified_name, copier.gate
        self._invoke_tool_impl: Any = getattr(tool.on_invoke_tool, "_invoke_tool_impl", None)  # for `__wrapped__`
        self._claims: dict[str, str] = {}
        # A tool with checks of its own does not park. The SDK would run these checks only after `must_wait` has
        # submitted the job, and by then a worker may have run it.
        has_checks = tool.needs_approval or tool.tool_input_guardrails
        self.parks = copier.parks and not has_checks and self.name not in self._gate.ungated

    def __agents_bind_function_tool__(self, function_tool: FunctionTool) -> _GatedInvoker:
        return self

    def prepare_arguments(self, *args: Any, **kwargs: Any) -> Any:
        """Let the SDK check that a tool's own `needs_approval` has seen the arguments that the tool gets."""
        return None if self.parks else super().prepare_arguments(*args, **kwargs)

    async def must_wait(self, _: object, payload: dict[str, Any], call_id: str) -> bool:
        """Submit the job, and return whether the run must be parked. Otherwise keep the claim for `__call__`."""
        gate, job_id = self._gate, job_id_of(self.name, call_id, payload)
        claim = self._claims.pop(job_id, None) or new_id()
        options: dict[str, Any] = {
            "job_id": job_id,
            "claim": claim,
            "wait_sec": gate.wait_sec,
            "user_can_confirm": gate.user_confirms,
            **gate.case_options,
            **_name_current_conversation(),
        }
        with suppress(SluicegateError):  # `__call__` tries again, and tells the model about an error
            if (await gate.async_api.prepare(gate.topic(self.name), payload, **options)).pending:
                return True
        self._claims.setdefault(job_id, claim)
        return False

    async def __call__(self, context: ToolContext[Any], arguments: str) -> Any:
        payload, tool = _parse_arguments(arguments), copy.copy(self.tool)
        if self.name in self._gate.ungated:
            return _deliver(await self._invoke(tool, context, arguments), context)
        if not isinstance(payload, dict):
            if not isinstance(tool.on_invoke_tool, _Invoker):
                return _deliver(_Outcome(message_of(BadPayload()), is_sdk_text=True), context)
            tool.on_invoke_tool._invoke_tool_impl = _reject_arguments  # the SDK formats the error, and nothing runs
            return _deliver(await self._invoke(tool, context, arguments), context)
        job_id = job_id_of(self.name, context.tool_call_id, payload)
        run = partial(self._run, context, arguments)
        status = await self._gate.acall_without_parking(
            self.name, job_id, payload, run, claim=self._claims.pop(job_id, None), **_name_current_conversation()
        )
        if not status.permitted_here and context.tool_call is not None:
            # The tool has not run here. Drop its parked inner run, if any, which would otherwise ask again.
            scope_id = nested_runs.get_agent_tool_state_scope(context)
            nested_runs.drop_agent_tool_run_result(context.tool_call, scope_id=scope_id)
        outcome = self._to_outcome(replace(status, notice=None), context)
        return _deliver(outcome if status.notice is None else _add_notice(outcome, status.notice), context)

    async def _invoke(self, tool: FunctionTool, context: ToolContext[Any], arguments: str) -> _Outcome:
        token = _ENCLOSING_CALL.set(self)
        try:
            result = await sdk._invoke_function_tool_with_metadata(
                function_tool=tool, context=context, arguments=arguments
            )
        finally:
            _ENCLOSING_CALL.reset(token)
        return _Outcome(result.output, is_sdk_text=result.is_sdk_generated_error)

    async def _run(self, context: ToolContext[Any], arguments: str, payload: Any) -> Described:
        """Run the original tool with the permitted payload, and describe its output for review. Raises Failed."""
        if json.dumps(payload) != json.dumps(_parse_arguments(arguments)):  # a reviewer has edited the arguments
            arguments = context.tool_arguments = json.dumps(payload)
            context._function_tool_arguments = None
        tool = copy.copy(self.tool)
        handled: list[Exception] = []
        invoker = tool.on_invoke_tool
        if isinstance(invoker, _Invoker):
            # The SDK would put the unreviewed error into the trace. Collect the error, and log it only after review.
            log_error = invoker._on_handled_error
            invoker._on_handled_error = lambda _, error, *__: handled.append(error)
        try:
            outcome = await self._invoke(tool, context, arguments)
        except Exception as error:  # noqa: BLE001  # it is raised again after review
            handled.append(error)
            outcome = _Outcome(error, is_raised=True)
        if handled and isinstance(handled[0], Failed):
            raise handled[0]
        description = describe_error(outcome.output) if outcome.is_raised else _describe_output(tool, outcome.output)
        if handled and not outcome.is_raised:
            outcome = outcome._replace(log_error=lambda text: log_error(tool, Exception(text), arguments, context))
        described = Described(outcome, description, lambda reviewed: outcome._replace(output=reviewed))
        if _has_parked_inner_run(context):
            raise Failed(described, interrupted=True)
        if handled or outcome.is_sdk_text:
            raise Failed(described)
        return described

    def _to_outcome(self, status: Status, context: ToolContext[Any]) -> _Outcome:
        outcome = status.output
        if not isinstance(outcome, _Outcome):  # the job has not run, or it has run elsewhere
            if not status.ok:
                return _Outcome(status.text, is_sdk_text=True)
            outcome = _Outcome(outcome)
        elif status.review == "passed" or outcome.is_raised:
            return outcome
        output = _replace_broken_parts(outcome.output)
        if (schema := self.tool.output_json_schema) is not None:
            try:
                call: Any = context.tool_call
                adapter = self.tool._output_type_adapter
                ItemHelpers.tool_call_output_item(call, output, output_json_schema=schema, output_type_adapter=adapter)
            except UserError:  # the reviewed output does not fit the tool's type
                return outcome._replace(output=to_text(output), is_sdk_text=True)
        return outcome._replace(output=output)


def _add_notice(outcome: _Outcome, notice: str) -> _Outcome:
    """Return an outcome with a notice for the model after its output. Pictures and files stay what they are."""
    if outcome.is_raised:
        outcome.output.add_note(notice)
        return outcome
    parts = list(outcome.output) if type(outcome.output) in (list, tuple) else [outcome.output]
    if parts and all(map(ItemHelpers._maybe_get_output_as_structured_function_output, parts)):
        return outcome._replace(output=[*parts, ToolOutputText(text=notice)])
    return outcome._replace(output=f"{outcome.output}\n{notice}", is_sdk_text=True)


async def _reject_arguments(context: ToolContext[Any], arguments: str) -> None:
    sdk._parse_function_tool_json_input(tool_name=context.tool_name, input_json=arguments)


def _has_parked_inner_run(context: ToolContext[Any]) -> bool:
    scope_id = nested_runs.get_agent_tool_state_scope(context)
    inner = context.tool_call and nested_runs.peek_agent_tool_run_result(context.tool_call, scope_id=scope_id)
    return bool(inner and inner.interruptions)


def _deliver(outcome: _Outcome, context: ToolContext[Any]) -> Any:
    if outcome.is_raised:
        raise outcome.output
    if outcome.log_error:
        outcome.log_error(outcome.output)
    # With this flag the SDK does not check an error text against the tool's output type.
    setattr(context, sdk._DEFAULT_FAILURE_HANDLED_ATTR, outcome.is_sdk_text)
    return outcome.output


def _describe_output(tool: FunctionTool, output: Any) -> Any:
    if (adapter := tool._output_type_adapter) is None or isinstance(output, str):
        return _describe(output, str)
    dump = partial(adapter.dump_python, mode="json", by_alias=True)
    return Described(output, dump(output), lambda reviewed: rebuild_object(type(output), reviewed, dump))


def _describe(value: Any, show: Any = repr) -> Any:
    """Describe a value for review: its structure, and the `str` (or `repr` of its parts) that the model reads."""
    if (fields := get_fields(value)) is None:
        if isinstance(value, dict | list | tuple):
            return describe_items(value, _describe)
        is_plain = value is None or isinstance(value, str | int | float | bytes | Mapping | set | frozenset)
        return value if is_plain or is_table(value) else Described(value, show(value))
    if isinstance(value, BaseModel):
        fields |= {name: getattr(value, name) for name in type(value).model_computed_fields}
    pairs = [f"{name}={part!r}" for name, part in fields.items()]
    text = show(value)
    parts = {name: _describe(part) for name, part in fields.items()}
    # The default text of a model or a data class only repeats its fields. Any other text must be reviewed too.
    if text not in (" ".join(pairs), *(f"{name}({', '.join(pairs)})" for name in _get_class_names(type(value)))):
        parts[_TEXT_KEY] = text
    return Described(
        value, parts, lambda reviewed: rebuild_object(type(value), reviewed, partial(_describe, show=show))
    )


def _get_class_names(kind: type) -> tuple[str, str]:
    return kind.__name__, kind.__qualname__


def _replace_broken_parts(output: Any) -> Any:
    """Replace with text each picture or file in a reviewed output that review removed or that the log lacks."""
    if type(output) in (list, tuple):
        return [_replace_broken_parts(item) for item in output]
    part: Any = ItemHelpers._maybe_get_output_as_structured_function_output(output)
    sources = [getattr(part, name, None) or "" for name in ("image_url", "file_data", "file_url", "file_id")]
    if any(source.startswith("[") or "[REDACTED" in source for source in sources):
        return ToolOutputText(text=to_text({name: field for name, field in part if field is not None}))
    if type(output) is dict:  # the text of an object may have a field that review has removed
        return {key: _replace_broken_parts(item) for key, item in output.items() if key != _TEXT_KEY}
    return output
