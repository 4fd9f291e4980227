"""The registry of a worker's handlers: find the handler for a job topic, and create the process that runs it.

The first handler whose pattern matches the topic gets the job:

    >>> handlers = Handlers()
    >>> handlers.add("job.deploy.web", lambda call: "web")
    >>> handlers.add("job.deploy.*", lambda call: "any other service")
    >>> handlers.find("job.deploy.web"), handlers.find("job.deploy.db"), handlers.find("job.refund.pay")
    (0, 1, None)
"""

from __future__ import annotations

import math
import os
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Literal, NamedTuple, TypeVar

import msgspec

from sluicegate.grants.decision import Refuse, Start, WorkerControl
from sluicegate.schemas.end_users import EndUser, get_user
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.events import Grant, Lookup
from sluicegate.worker.handler.answers import AnswerFunction
from sluicegate.worker.handler.call import CallMessage, Handler
from sluicegate.worker.handler.capabilities import (
    Capability,
    build_capability,
    check_credential_sets,
    plan_enforcement,
)
from sluicegate.worker.handler.log import HandlerLog
from sluicegate.worker.handler.process import HandlerProcess
from sluicegate.worker.handler.sandbox import HiddenPath, Isolation, record_hidden_path
from sluicegate.worker.handler.zygote_process import Zygote, build_environment, detect_isolation
from sluicegate.worker.kept_processes import KeptProcesses, ProcessKey, StartedJob, Turn

Credentials = Mapping[str, Mapping[str, str]]
"""Credentials by the constraints that select them, such as `read_only`; the default set has an empty name."""
FunctionKind = Literal["handler", "lookup", "scanner"]
H = TypeVar("H", bound=Handler)


class RegisteredHandler(NamedTuple):
    """One registered function. For a scanner, ``pattern`` matches its name instead of a job topic."""

    pattern: re.Pattern[str]
    handler: Handler
    capability: Capability
    keep_state_sec: float | None = None
    has_large_outputs: bool = False
    kind: FunctionKind = "handler"


def _compile_glob(glob: str) -> re.Pattern[str]:
    if not glob or any(char in glob for char in "?["):
        raise BadInput(f"invalid topic pattern `{glob}`; use `*` for any characters, not `?` or `[`")
    return re.compile(".*".join(re.escape(part) for part in glob.split("*")), re.DOTALL)


def name_conversation(grant: Grant) -> str | None:
    """Return the name of a job's conversation. Agents that start the same workflow never share one."""
    if grant.correlation_id is None or grant.starter_id is None:
        return grant.correlation_id
    return f"{grant.correlation_id} {grant.starter_id}"


class Handlers:
    """The registered handlers. Between `start` and `stop`, it also owns the zygote that they are forked from."""

    def __init__(
        self,
        *,
        environment: Mapping[str, str] | None = None,
        credentials: Credentials | None = None,
        hidden: Sequence[Path] = (),
        log_path: Path | None = None,
    ) -> None:
        self._environment = dict(environment or {})
        self._credentials = {name: dict(values) for name, values in (credentials or {}).items()}
        self._credential_set_names = check_credential_sets(self._credentials)
        self._hidden, self._log_path = tuple(hidden), log_path
        self._hidden_paths: list[HiddenPath] = []
        self._log: HandlerLog | None = None
        self._registered: list[RegisteredHandler] = []
        self._zygote: Zygote | None = None
        self._kept = KeptProcesses()

    def __bool__(self) -> bool:
        return bool(self._registered)

    def add(
        self,
        glob: str,
        handler: Handler,
        *,
        limits: Mapping[str, str] | None = None,
        spends: Collection[str] = (),
        enforces: Collection[str] = (),
        keep_state_sec: float | None = None,
        large_outputs: bool = False,
    ) -> None:
        """Register a handler. Raises BadInput for an invalid pattern or registration."""
        if keep_state_sec is not None and not 0 < keep_state_sec < math.inf:
            raise BadInput(f"`keep_state_sec` must be a number of seconds above 0, not `{keep_state_sec}`")
        capability = build_capability(
            glob, limits=limits, spends=spends, enforces=enforces, keeps_state=keep_state_sec is not None
        )
        self._registered.append(
            RegisteredHandler(_compile_glob(glob), handler, capability, keep_state_sec, large_outputs)
        )

    def build_decorator(self, kind: FunctionKind, glob: str) -> Callable[[H], H]:
        """Return a decorator that registers a lookup for some topics, or a scanner under a name. Raises BadInput."""
        pattern = _compile_glob(glob)

        def register(function: H) -> H:
            entry = RegisteredHandler(pattern, AnswerFunction(function), build_capability(glob), kind=kind)
            self._registered.append(entry)
            return function

        return register

    def get_function(self, index: int) -> Handler:
        """Return the function with this index."""
        return self._registered[index].handler

    @property
    def capabilities(self) -> list[Capability]:
        """The constraints that each handler supports, in the order of registration."""
        return [entry.capability for entry in self._registered if entry.kind == "handler"]

    @property
    def credential_set_names(self) -> frozenset[str]:
        """The names of the credential sets."""
        return self._credential_set_names

    def find(self, topic: str, kind: FunctionKind = "handler") -> int | None:
        """Return the index of the first function of this kind whose pattern matches, or None."""
        of_kind = ((index, entry) for index, entry in enumerate(self._registered) if entry.kind == kind)
        return next((index for index, entry in of_kind if entry.pattern.fullmatch(topic)), None)

    def find_function(self, lookup: Lookup) -> int | None:
        """Return the index of the lookup or the scanner that answers a question, or None."""
        return self.find(lookup.scanner, "scanner") if lookup.scanner else self.find(lookup.topic, "lookup")

    def get_conversation(self, grant: Grant | None) -> tuple[int, str, EndUser, str] | None:
        """Return what the jobs that must run one after another have in common, or None if this job need not."""
        if grant is None or (name := name_conversation(grant)) is None:
            return None
        if (index := self.find(grant.topic)) is None or self._registered[index].keep_state_sec is None:
            return None
        return index, grant.agent_id, get_user(grant), name

    def has_large_outputs(self, index: int) -> bool:
        """Return whether a handler may return more than a Kafka record holds."""
        return self._registered[index].has_large_outputs

    def apply_constraints(self, index: int, start: Start, amount_usd: float | None = None) -> Start | Refuse:
        """Add the limits to enforce to ``start``, or return why the job must not start."""
        capability, set_names = self._registered[index].capability, self._credential_set_names
        terms = plan_enforcement(start.constraints, start.payload, capability, set_names, amount_usd, start.facts)
        return terms if isinstance(terms, Refuse) else msgspec.structs.replace(start, limits=terms)

    def start(self) -> None:
        """Start the zygote, without waiting until it has loaded the handlers. Raises BadInput."""
        if self._log_path is not None:
            try:
                self._log = HandlerLog(self._log_path)
            except OSError as error:
                raise BadInput(f"cannot write the handler log `{self._log_path}`: {error.strerror}") from None
        self._hidden_paths = [record_hidden_path(path) for path in self._hidden]
        handlers = [(entry.capability.topics, entry.handler) for entry in self._registered]
        self._zygote = Zygote(handlers, build_environment(os.environ, self._environment))

    def wait_until_ready(self) -> Isolation:
        """Wait until the handlers are loaded. Raises BadInput if one cannot be loaded, Unavailable."""
        if self._zygote is None:
            raise Unavailable("the handlers are not started; call `start` first")
        return self._zygote.wait_until_ready().isolation

    @property
    def isolation_support(self) -> Isolation:
        """How handlers are isolated on this machine."""
        return detect_isolation() if self._zygote is None else self.wait_until_ready()

    def create_process(
        self,
        index: int,
        call_message: CallMessage,
        start: Start,
        on_note: Callable[[str], None],
        conversation_id: str | None = None,
        tags: Collection[str] = (),
        control_offset: int = -1,
        earlier_agent_ids: Collection[str] = (),
    ) -> HandlerProcess | Turn:
        """Create the process for one attempt without starting it, or the attempt's turn in a kept process.

        The job's risk ``tags``, its earlier agents and the ``control_offset`` at its start decide which stop commands
        end a kept process.
        """
        if self._zygote is None:
            raise Unavailable("the handlers are not started; call `start` first")
        log = None if self._log is None else self._log.write
        create = partial(
            HandlerProcess,
            self._zygote,
            index,
            limits=start.limits,
            hidden=self._hidden_paths,
            on_note=on_note,
            log=log,
        )
        idle_sec_max = self._registered[index].keep_state_sec
        if idle_sec_max is None or conversation_id is None:
            return create(call_message)
        # A process may remember credentials, so a job never gets one that has seen other credentials than its own.
        conversation = index, call_message.agent_id, get_user(call_message), conversation_id
        key = ProcessKey(conversation, start.limits.credential_set)
        job = StartedJob(
            control_offset,
            call_message.agent_id,
            call_message.topic,
            tuple(tags),
            call_message.job_id,
            tuple(earlier_agent_ids),
        )
        return Turn(self._kept, key, idle_sec_max, create, (call_message, start.limits, on_note), job)

    def forget_state(self, grant: Grant) -> None:
        """Note that a grant's conversation has had a job in another worker, or in this one before a restart.

        A process that this worker still has for the conversation lacks that job's state, so it ends too.
        """
        if (conversation := self.get_conversation(grant)) is not None:
            self._kept.forget(conversation)

    def end_idle_processes(self, now: float) -> None:
        """End the kept processes that have been idle for too long, at this time of `time.monotonic`."""
        self._kept.end_idle(now)

    def end_stopped_processes(self, control: WorkerControl) -> None:
        """End the kept processes that have run a job in a scope which an operator has stopped since."""
        self._kept.end_stopped(control)

    def get_credentials(self, start: Start) -> dict[str, str]:
        """Return the credentials that this job's constraints select."""
        return self._credentials.get(start.limits.credential_set, {})

    def stop(self) -> None:
        """Stop the zygote and every handler that still runs."""
        self._kept.end_idle(math.inf)
        zygote, self._zygote = self._zygote, None
        if zygote is not None:
            zygote.close()
