"""Take one call of a LangChain tool through the gate, and give the framework only the reviewed result.

`Call.execute` submits the job. If the job may run, it runs the tool and holds back the tool's callbacks and stream
writes, because they could show unreviewed output. It reports them together with the result. `_conclude` then chooses
what LangChain receives:

    review changed nothing         the tool's own result or exception, and the held events
    review redacted something      a result and events that are rebuilt from the reviewed JSON
    the job waits for a person     a `GraphInterrupt`, which parks the run
    the job was denied             a `ToolMessage` with the status "error"

LangGraph runs a node from its start again when it resumes. The job's id is therefore derived from the call's place in
the run, so that the repeated call finds the same job.
"""

from __future__ import annotations

import dataclasses
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from itertools import count
from typing import Any, Final

from langchain_core.messages import ToolMessage
from langchain_core.tools import BaseTool, ToolException
from langgraph.errors import GraphBubbleUp, GraphInterrupt, ParentCommand, is_invalid_resume
from langgraph.prebuilt import ToolRuntime
from langgraph.prebuilt.tool_node import msg_content_output
from langgraph.types import Interrupt

from sluicegate.adapters.background import Background, enclose
from sluicegate.adapters.langchain_background import find_background
from sluicegate.adapters.langchain_hooks import SCOPE, Scope
from sluicegate.adapters.langchain_results import KIND, add_notice, describe, format_content, get_kind, rebuild
from sluicegate.adapters.status import Failed, Status
from sluicegate.adapters.tools import JOB_ID_KEY, ToolGate, job_id_of, name_conversation

ANSWERS: Final = "answers"
"""The key under which a parked call stores the user's answers to the tool's own interrupts."""
_COUNTERS_KEY: Final = "__pregel_sluicegate_counters"
_RESUME_MAP_KEY: Final = "__pregel_resume_map"
_SCRATCHPAD_KEY: Final = "__pregel_scratchpad"


class NoResult(ToolException):
    """Raised in a tool if another tool that it invokes is denied or has no output. If uncaught, the model reads it."""


def is_parked(interrupt: Interrupt) -> bool:
    """Whether an interrupt is the gate's."""
    return isinstance(interrupt.value, dict) and JOB_ID_KEY in interrupt.value


def _make_interrupt_id(job_id: str) -> str:
    """Derive an id that differs from those of LangGraph's `interrupt`.

    Otherwise a tool could mistake the value with which the gate resumes for an answer of the user.
    """
    return job_id_of(job_id).removeprefix("call-")


def _is_signal(outcome: Any) -> bool:
    """Whether the outcome is an exception by which LangGraph pauses the tool, which will then run again."""
    if isinstance(outcome, GraphBubbleUp) and not isinstance(outcome, ParentCommand):
        return True
    return isinstance(outcome, Exception) and is_invalid_resume(outcome)


def _get_arguments(tool: BaseTool, tool_input: Any) -> dict[str, Any]:
    """Return a tool's arguments without those that the framework has injected."""
    if not isinstance(tool_input, dict):
        return {next(iter(tool.args), "input"): tool_input}
    arguments = tool._filter_injected_args(tool_input)  # noqa: SLF001
    return {name: value for name, value in arguments.items() if not isinstance(value, ToolRuntime)}


class Call(Scope):
    """One tool call.

    ``call`` has the keys `name`, `args` and `id`. If the id is None, the caller gets the tool's plain value instead of
    a `ToolMessage`. ``place`` is a tuple that says where in the run the call is made, and becomes part of the job's id.
    ``outer`` is the call inside which this one has started, if any. ``messages`` are those of the calling agent.
    """

    def __init__(
        self,
        gate: ToolGate[Any, Any],
        call: Any,
        config: Any,
        place: Any,
        outer: Call | None = None,
        messages: Any = None,
    ) -> None:
        super().__init__(config)
        self._gate, self._name, self._args, self._id = gate, call["name"], call["args"], call["id"]
        self._configurable = config.get("configurable", {})
        self.background: Background = find_background(config, self._id, messages, outer.background if outer else None)
        thread_id = self._configurable.get("thread_id")
        self._options = name_conversation(self.background.conversation_id if thread_id is None else thread_id)
        self._job_id = self._first_job_id = job_id_of(*place, self._id, self._name, self._args)
        # Retries and loops repeat a call. Each repetition is a separate job, and keeps its number after a resume.
        self.counters: Any = (
            outer.counters if outer else self._configurable.setdefault(_COUNTERS_KEY, defaultdict(count))
        )
        # LangGraph resumes a node from its start. A tool that another tool invokes has no node of its own, so parking
        # would run the outer tool twice, and it waits in place instead. A sub-agent's step is a node, so it can park.
        self._waits_in_place = outer is not None and outer.is_running_in(self._configurable.get("checkpoint_ns"))
        # Nothing can resume a run without a checkpointer, so a call that has waited in vain is withdrawn there too.
        self._waits_in_place |= bool(gate.wait_sec) and not self._configurable.get("__pregel_checkpointer")
        self._is_running: bool = False
        self._permitted: list[Any] = []  # the permitted arguments, until the tool has started with them
        self._outcome: Any = None  # what the tool has returned or raised; after review, what the framework gets
        self._document: Any = object()  # what was reported for review; until then, an object that matches nothing

    def is_in_tool(self) -> bool:
        return self._is_running and not self._permitted

    def is_running_in(self, namespace: str | None) -> bool:
        """Whether the tool runs now, in the node with this checkpoint namespace. None stands for any node."""
        return self._is_running and namespace in (None, self._configurable.get("checkpoint_ns"))

    def execute(self, run: Callable[[Any], Any]) -> Any:
        """Call ``run(args)`` if that is permitted. Returns or raises what it did, after review."""

        def run_and_report(args: Any) -> Any:
            with self._track_run(args):
                self._outcome = run(args)
            return self._build_report()

        try:
            with enclose(self.background):
                if self._name in self._gate.ungated:
                    run_and_report(self._args)
                else:
                    call = self._gate.call_without_parking if self._waits_in_place else self._gate.call
                    while not self._conclude(
                        call(self._name, self._next_job_id(), self._args, run_and_report, **self._options)
                    ):
                        pass
        except BaseException as error:  # noqa: BLE001  # it is raised below, after the held runs have ended
            self._replace_outcome(error)
        for event in self.events:
            event.send()
        return self._deliver()

    async def aexecute(self, run: Callable[[Any], Awaitable[Any]]) -> Any:
        """`execute` for asyncio."""

        async def run_and_report(args: Any) -> Any:
            with self._track_run(args):
                self._outcome = await run(args)
            return self._build_report()

        try:
            with enclose(self.background):
                if self._name in self._gate.ungated:
                    await run_and_report(self._args)
                else:
                    acall = self._gate.acall_without_parking if self._waits_in_place else self._gate.acall
                    while not self._conclude(
                        await acall(self._name, self._next_job_id(), self._args, run_and_report, **self._options)
                    ):
                        pass
        except BaseException as error:  # noqa: BLE001
            self._replace_outcome(error)
        for event in self.events:
            await event.asend()
        return self._deliver()

    def run_tool(self, tool: BaseTool, tool_input: Any, options: dict[str, Any], run: Any, *, is_async: bool) -> Any:
        """Run the permitted tool once, with the permitted arguments. Any other start becomes a new `Call`."""
        args, config = _get_arguments(tool, tool_input), options["config"]
        if self._permitted and tool.name == self._name and args == _get_arguments(tool, self._permitted[0]):
            self._permitted.clear()
            return run(self, tool_input)
        place = self._job_id, config.get("configurable", {}).get("checkpoint_ns")
        call = Call(
            self._gate, {"name": tool.name, "args": args, "id": options.get("tool_call_id")}, config, place, self
        )

        def run_inner(permitted: Any) -> Any:
            call._permitted.clear()
            if not isinstance(tool_input, dict):
                return run(call, tool_input if permitted is args else permitted)
            return run(call, permitted | {name: value for name, value in tool_input.items() if name not in args})

        return call.aexecute(run_inner) if is_async else call.execute(run_inner)

    def _next_job_id(self) -> str:
        number = next(self.counters[self._first_job_id])
        self._job_id = job_id_of(self._first_job_id, number) if number else self._first_job_id
        return self._job_id

    @contextmanager
    def gate_nested_calls(self) -> Iterator[list[Any]]:
        """Gate every tool that starts inside the block.

        If such a tool is refused and its caller does not catch `NoResult`, the block ends without an error, and the
        yielded list then contains the refusal.
        """
        token, refusals = SCOPE.set(self), list[Any]()
        try:
            yield refusals
        except NoResult as error:
            refusals.append(self._make_refusal(str(error)))
        finally:
            SCOPE.reset(token)

    @contextmanager
    def _track_run(self, args: Any) -> Iterator[None]:
        """Within the block, hold back the tool's events, and store an exception as the outcome."""
        self._permitted = [args]
        self.is_holding = self._name not in self._gate.ungated
        self._is_running = True
        self._restore_answers()
        try:
            with self.gate_nested_calls() as refusals:
                yield
            if refusals:
                self._outcome = refusals[0]
        except Exception as error:  # noqa: BLE001  # it is raised after review
            self._outcome = error
        finally:
            self._permitted, self.is_holding, self._is_running = [], False, False

    def _build_report(self) -> Any:
        """Return the document for review: just the tool's value, if the call exposes nothing else. Raises Failed."""
        if self._name in self._gate.ungated:
            return None
        outcome = self._outcome
        document = self._describe_outcome()
        event_documents = [
            describe(event.value) for event in self.events if event.needs_review and event.value is not outcome
        ]
        if event_documents:
            document = {KIND: "streamed", "result": document, "events": event_documents}
        self._document = document
        if isinstance(outcome, Exception) and not isinstance(outcome, ParentCommand):
            raise Failed(document, interrupted=_is_signal(outcome)) from outcome
        if isinstance(outcome, ToolMessage) and outcome.status == "error":
            raise Failed(document)
        return document

    def _describe_outcome(self) -> Any:
        outcome = self._outcome
        if isinstance(outcome, GraphInterrupt):
            return [None if is_parked(interrupt) else describe(interrupt.value) for interrupt in outcome.args[0]]
        if self._id is None or not isinstance(outcome, ToolMessage):
            if self._id and isinstance(outcome, list):
                return {KIND: "list", "items": describe(outcome)}
            return describe(outcome)
        content = outcome.content
        if self.returned and content in (self.returned[1], msg_content_output(self.returned[1])):
            # LangChain has turned the tool's value into text. Report the value, so that review can remove its fields.
            content = self.returned[0]
        document = describe(outcome)
        if document.keys() <= {KIND, "content", "name", "tool_call_id", "status"} and get_kind(content) is None:
            return content
        return document | {"content": describe(content)}

    def _conclude(self, status: Status) -> bool:
        """Set the outcome and the events that the framework receives, from the status of the job.

        Return False if the job ended with an error in an earlier try. This call is then a retry and needs a new job.
        """
        document, events = status.output, []
        is_reviewed = status.run_by == "agent" and status.review in ("passed", "redacted")
        if is_reviewed and document is self._document:  # review has changed nothing
            self.events = [
                event.replace_result(self._outcome) if event.name == "on_tool_end" else event for event in self.events
            ]
            self._outcome = add_notice(self._outcome, status.notice)
            return True
        if is_reviewed and get_kind(document) == "streamed":
            document, events = document["result"], document["events"]
        if is_reviewed and get_kind(document) == "error" and not (status.permitted_here or self._was_awaited(status)):
            return False
        if _is_signal(self._outcome) and status.state != "unknown":
            outcome = self._rebuild_signal(document if is_reviewed else None, status.message)
        elif status.pending and not self._waits_in_place:
            outcome = self._park(status)
        elif is_reviewed and not status.interrupted and isinstance(status.error, Failed | None):
            outcome = add_notice(self._rebuild_outcome(document, status), status.notice)
        elif status.ok and self._id is None:
            outcome = status.output
        else:
            outcome = self._make_message(status.text, is_ok=True) if status.ok else self._make_refusal(status.text)
        self._replace_outcome(outcome, events)
        return True

    def _rebuild_signal(self, values: Any, message: str) -> Any:
        """Return the exception by which the tool paused, with reviewed values in the tool's own interrupts.

        If there are no reviewed ``values``, each such interrupt gets ``message`` instead.
        """
        if not isinstance(self._outcome, GraphInterrupt):
            return self._outcome
        interrupts = self._outcome.args[0]
        if not isinstance(values, list):
            values = [message] * len(interrupts)
        reviewed = zip(interrupts, values, strict=True)
        return GraphInterrupt(
            [
                interrupt if is_parked(interrupt) else dataclasses.replace(interrupt, value=rebuild(value))
                for interrupt, value in reviewed
            ]
        )

    def _rebuild_outcome(self, document: Any, status: Status) -> Any:
        if get_kind(document) == "list":
            return rebuild(document["items"])
        if self._id is None or get_kind(document):
            return rebuild(document, status.error and status.error.__cause__)
        return self._make_message(format_content(document), is_ok=status.ok)

    def _make_message(self, content: Any, *, is_ok: bool) -> ToolMessage:
        return ToolMessage(content, tool_call_id=self._id, name=self._name, status="success" if is_ok else "error")

    def _make_refusal(self, text: str) -> ToolMessage | NoResult:
        return NoResult(text) if self._id is None else self._make_message(text, is_ok=False)

    def _replace_outcome(self, outcome: Any, reviewed_events: Any = ()) -> None:
        """Set a new outcome, and rewrite the held events so that none of them shows unreviewed output.

        An event that was reviewed gets its reviewed value. An event that ends a run gets the new outcome. All other
        events are dropped.
        """
        reviewed = list(reviewed_events)
        held, self.events = self.events, []
        for event in held:
            if reviewed and event.needs_review and event.value is not self._outcome:
                self.events.append(event._replace(value=rebuild(reviewed.pop(0), event.value)))
            elif event.name.endswith(("_end", "_error")):
                self.events.append(event.replace_result(outcome))
        self._outcome = outcome

    def _deliver(self) -> Any:
        if isinstance(self._outcome, BaseException):
            raise self._outcome
        return self._outcome

    def _was_awaited(self, status: Status) -> bool:
        """Whether the run is resumed for this job, and the node is not being retried."""
        execution = getattr(self._configurable.get("__pregel_runtime"), "execution_info", None)
        is_resumed = _make_interrupt_id(status.job_id) in self._configurable.get(_RESUME_MAP_KEY, {})
        return is_resumed and getattr(execution, "node_attempt", 1) == 1

    def _park(self, status: Status) -> GraphInterrupt:
        """Build the interrupt that parks the call, with the user's answers, which LangGraph would otherwise forget."""
        value: dict[str, Any] = {JOB_ID_KEY: status.job_id, "tool": self._name, "state": status.state}
        if status.user_question:
            value["user_question"] = status.user_question
        was_interrupted = status.job_id != self._job_id
        if was_interrupted and (scratchpad := self._configurable.get(_SCRATCHPAD_KEY)):
            self._restore_answers()
            by_id = {
                key: answer
                for key, answer in self._configurable.get(_RESUME_MAP_KEY, {}).items()
                if not _is_resume(answer)
            }
            if scratchpad.resume:  # the answers are the tool's own, not those of a sub-agent
                self._configurable["__pregel_send"]([("__resume__", scratchpad.resume)])
                by_id = {}
            has_bare = scratchpad.get_null_resume(True) is not None
            value[ANSWERS] = {"job_id": self._job_id, "by_id": by_id, "has_bare": has_bare}
        return GraphInterrupt([Interrupt(value, _make_interrupt_id(status.job_id))])

    def _restore_answers(self) -> None:
        """After the gate's resume, give the tool the answers that it has not read yet, and no others."""
        resume_map = self._configurable.get(_RESUME_MAP_KEY, {})
        saved_answers = [resume[ANSWERS] or {} for resume in list(resume_map.values()) if _is_resume(resume)]
        for answers in saved_answers:
            if answers.get("job_id") == self._job_id:
                resume_map.update(answers["by_id"])
        if saved_answers and not any(answers.get("has_bare") for answers in saved_answers):
            # An answer without an id stays in the checkpoint after it is read, and would answer the next question too.
            self._configurable[_SCRATCHPAD_KEY].get_null_resume(True)


def _is_resume(value: Any) -> bool:
    """Whether a resume value comes from `Sluicegate.resume`, as opposed to being an answer of the user."""
    return isinstance(value, dict) and value.keys() == {ANSWERS}
