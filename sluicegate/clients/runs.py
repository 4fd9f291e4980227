"""Start workflow runs, wait for their results, and control them.

    with Runs(settings, "support-bot") as runs:
        run = runs.begin("support.refund.requested", {"order": "A-17"})
        print(runs.result(run))

A run continues whether or not anybody waits for it.
"""

from __future__ import annotations

import math
import time
import uuid
from collections import OrderedDict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.clients.agent_login import ensure_agent_login
from sluicegate.clients.jobs.intents import AgentSigner, seal_cancel_reason
from sluicegate.clients.signing import SigningClient
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, SealingError, Unavailable
from sluicegate.schemas.events import (
    Noted,
    Refused,
    RunAction,
    RunChanged,
    RunCommand,
    RunEnded,
    RunOutcome,
    RunStarted,
    StepChanged,
    Trigger,
)
from sluicegate.schemas.key_ids import job_key
from sluicegate.schemas.payload import parse_strict
from sluicegate.schemas.sealing import Keyring
from sluicegate.schemas.strict_json import to_json_bytes
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import RUNS, TRIGGERS
from sluicegate.streams.kafka.client import POLL_SEC, Publisher, Tail
from sluicegate.streams.keys.folder import load_agent_signer, load_operator_signer
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.keys.keyrings import KEY_RETRY_SEC_MAX, create_keyring
from sluicegate.streams.keys.logins import AUDITOR_LOGIN, OPERATOR
from sluicegate.streams.log.job_index import LogSearch
from sluicegate.streams.process.deadline import Deadline

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

RESULT_SEC: Final = 55.0
"""How long `result` waits by default: less than the 60 s after which many callers give up."""
COMMAND_TIMEOUT_SEC: Final = 20.0
USERS_KEPT_MAX: Final = 100_000
"""For how many of its latest runs a client remembers the user."""
RunEvent = RunStarted | StepChanged | RunChanged | RunEnded | Refused | Noted


class RunResult(msgspec.Struct, frozen=True):
    """How a workflow run ended.

    Attributes:
        run_id: The id of the run.
        outcome: Such as `completed` or `failed`; None while it runs, or if it could not start.
        reason: Why it ended as it did.
        value: Its output; None if it has none, or its key was erased.
        refused: The error code if it could not start.

    Example:
        ```python
        result = runs.result(run_id)
        if result.outcome == "completed":
            print(result.value)
        ```
    """

    run_id: str
    outcome: RunOutcome | None
    reason: str | None = None
    value: Any = None
    refused: str | None = None


class Runs(SigningClient):
    """The workflow runs of one agent. Use it in a `with` block.

    Args:
        settings: Where Kafka and the keys are.
        agent_id: The agent's id in the policy.
        signer: Signs for the agent; by default its key on this machine.

    Raises:
        BadInput: This machine has no key for the agent.
        LoginRefused: Kafka refuses the login.
        Unavailable: Kafka does not answer.

    Example:
        ```python
        with Runs(Settings(), "supporter") as runs:
            run_id = runs.begin("support.refund.requested", {"order": "A-17"})
            print(runs.result(run_id))
        ```
    """

    _signer: AgentSigner

    def __init__(self, settings: Settings, agent_id: str, *, signer: AgentSigner | None = None) -> None:
        self.agent_id = agent_id
        """The agent's id in the policy."""
        super().__init__(settings, f"agent.{agent_id}", signer or load_agent_signer(settings, agent_id))
        self._keys: Keyring = create_keyring(settings, self._signer, may_create=True, retry_sec=KEY_RETRY_SEC_MAX)
        self._users_by_run: OrderedDict[str, str | None] = OrderedDict()

    def begin(
        self,
        trigger: str,
        payload: Mapping[str, Any],
        *,
        run_id: str = "",
        on_behalf_of: str | None = None,
        correlation_id: str | None = None,
        parents: Sequence[str] = (),
    ) -> str:
        """Start a workflow, and return as soon as Kafka has stored the trigger.

        Args:
            trigger: The trigger that the workflow waits for.
            payload: The run's input, as JSON.
            run_id: Random by default. Give your own to repeat the call after a crash: the run starts only once.
            on_behalf_of: The user for whom the agent acts.
            correlation_id: The conversation or task that the run belongs to.
            parents: The jobs that led to the run, each as `job:AGENT/ID`. Their agents restrict the run too.

        Returns:
            The id of the run.

        Raises:
            BadInput: This client has begun a run with this id for another user.
            BadPayload: The payload is not strict JSON.
            NotPermitted: Kafka does not let this login write.
            Unavailable: Kafka does not answer.
        """
        if run_id and self._users_by_run.setdefault(run_id, on_behalf_of) != on_behalf_of:
            raise BadInput(f"run id `{run_id}` was already used for another user; use a new id")
        if len(self._users_by_run) > USERS_KEPT_MAX:
            self._users_by_run.popitem(last=False)
        run_id = run_id or f"run-{uuid.uuid4().hex}"
        now_ms = wall_clock.now_ms()
        tenant = self._settings.tenant
        key_id = job_key(tenant, self.agent_id, now_ms, run_id).text
        event = Trigger(
            run_id=run_id,
            trigger=trigger,
            agent_id=self.agent_id,
            payload=self._keys.seal(to_json_bytes(dict(payload)), self._signer.salt(run_id), key_id, run_id),
            tenant=tenant,
            on_behalf_of=on_behalf_of,
            correlation_id=correlation_id,
            parents=[*parents],
        )
        self._write(TRIGGERS, run_id, event, f"trigger-{run_id}")
        return run_id

    def cancel(self, run_id: str, reason: str | None = None) -> None:
        """Cancel a run that this agent started, without waiting for an answer.

        Args:
            run_id: The id of the run.
            reason: Why; it is encrypted in the log.

        Raises:
            NotPermitted: Kafka does not let this login write.
            Unavailable: Kafka does not answer.
        """
        command_id = f"command-{uuid.uuid4().hex}"
        now_ms = wall_clock.now_ms()
        sealed_reason = seal_cancel_reason(
            self._signer, self._settings.tenant, self.agent_id, run_id, reason, keys=self._keys, now_ms=now_ms
        )
        event = RunCommand(run_id=run_id, command_id=command_id, action="cancel", context=sealed_reason)
        self._write(TRIGGERS, run_id, event, command_id)

    def result(self, run_id: str, timeout_sec: float = RESULT_SEC) -> RunResult:
        """Wait for a run to end.

        Args:
            run_id: The id of the run.
            timeout_sec: How many seconds to wait. The run continues after a timeout.

        Returns:
            How it ended; on timeout a result without an `outcome`. If this client has begun the run for one user, but
            the id belongs to another user's run, the result is refused as `id_reused`.

        Raises:
            Unavailable: Kafka or the key service cannot be reached.
        """
        return self._build_result(run_id, follow_run(self._settings, run_id, timeout_sec, user=self._user))

    def _build_result(self, run_id: str, events: Iterable[RunEvent]) -> RunResult:
        """Build the result from a run's events. Other agents' refused triggers with the same id do not count."""
        has_started, result = False, RunResult(run_id, None)
        for event in events:
            if isinstance(event, RunStarted) and self._is_for_other_user(event):
                return RunResult(run_id, None, f"run id `{run_id}` was already used; use a new id", refused="id_reused")
            if isinstance(event, RunEnded):
                result = RunResult(run_id, event.outcome, event.reason, self._decrypt_output(event))
            elif isinstance(event, (RunStarted, RunChanged)):
                has_started, result = True, RunResult(run_id, None)
            elif (
                isinstance(event, Refused)
                and event.subject == "trigger"
                and event.code != "id_reused"
                and not has_started
            ):
                result = RunResult(run_id, None, event.message, refused=event.code)
                if event.principal == f"agent/{self.agent_id}":
                    return result
        return result

    def _is_for_other_user(self, started: RunStarted) -> bool:
        return self._users_by_run.get(started.run_id, started.on_behalf_of) != started.on_behalf_of

    def _decrypt_output(self, event: RunEnded) -> Any:
        if event.output is None:
            return None
        try:
            return parse_strict(self._keys.open(event.output)[0])
        except SealingError:
            return None  # the key was erased or is another agent's; the outcome is still known


def follow_run(
    settings: Settings, run_id: str, timeout_sec: float | None, *, user: str = AUDITOR_LOGIN
) -> list[RunEvent]:
    """Return the events of the latest run with this id, waiting until the run ends or ``timeout_sec`` is over.

    With a timeout of None, it returns the events so far and does not wait for new ones. Raises LoginRefused,
    NotPermitted or Unavailable if Kafka cannot be read, and SearchAbandoned if the search takes too long.
    """
    codec, key = Codec(get_registry(settings.registry_url)), run_id.encode()
    deadline = math.inf if timeout_sec is None else time.monotonic() + timeout_sec

    def decode(records: Iterable[Record]) -> list[RunEvent]:
        decoded = (codec.decode_known_fields(record.value, record.headers) for record in records if record.key == key)
        return [event for event in decoded if isinstance(event, RunEvent)]

    events: list[RunEvent] = []
    with (
        closing(Tail(settings, user, (RUNS,), start="end", key=key)) as live,
        closing(LogSearch(settings, user, key)) as search,
    ):
        (((_, partition), end),) = live.positions().items()
        new_events: list[RunEvent] = []

        def has_just_started() -> bool:
            # A run that was triggered just now starts after `end`, and that ends the search too.
            new_events.extend(decode(live.poll(0)))
            return any(isinstance(event, RunStarted) for event in new_events)

        for record in search.read_backwards(RUNS, partition, 0, end, has_just_started):
            events = decode([record]) + events
            if events and isinstance(events[0], RunStarted):
                break
        events += new_events
        while timeout_sec is not None and not _has_ended(events) and time.monotonic() <= deadline:
            events += decode(live.poll(POLL_SEC))
    latest_start = max((index for index, event in enumerate(events) if isinstance(event, RunStarted)), default=0)
    return events[latest_start:]


def _has_ended(events: Sequence[RunEvent]) -> bool:
    changes = (event for event in reversed(events) if isinstance(event, (RunStarted, RunChanged, RunEnded)))
    return isinstance(next(changes, None), RunEnded)


def send_run_command(
    settings: Settings,
    run_id: str,
    action: RunAction,
    *,
    operator: str = OPERATOR,
    agent: str = "",
    step: str = "",
    reason: str = "",
) -> RunChanged | Refused:
    """Cancel, pause, resume or retry a run as an operator, or cancel it as the agent that began it; returns the answer.

    Raises BadInput if this machine has no key for them, NotPermitted, or Unavailable if there is no answer.
    """
    if (action == "retry") != bool(step):
        raise BadInput("a retry needs the step to retry from, and other actions take no step")
    signer: AgentSigner | Signer = (
        load_agent_signer(settings, agent) if agent else load_operator_signer(settings, operator)
    )
    if agent:
        ensure_agent_login(settings, agent)
    writer = f"agent.{agent}" if agent else OPERATOR
    reader = f"agent.{agent}" if agent else AUDITOR_LOGIN
    command_id = f"command-{uuid.uuid4().hex}"
    event = RunCommand(run_id=run_id, command_id=command_id, action=action, step=step or None, reason=reason or None)
    codec, publisher = Codec(get_registry(settings.registry_url)), Publisher(settings, writer)
    tail = Tail(settings, reader, (RUNS,), start="end", key=run_id.encode())
    try:
        published = publisher.publish_signed(signer, codec, TRIGGERS, run_id.encode(), event, command_id)
        deadline = Deadline(COMMAND_TIMEOUT_SEC)
        while not deadline.has_passed:
            for record in tail.poll(POLL_SEC):
                answer = codec.decode_known_fields(record.value, record.headers)
                if not isinstance(answer, (RunChanged, Refused)):
                    continue
                if (answer.cause.partition, answer.cause.offset) == (published.partition, published.offset):
                    return answer
    finally:
        tail.close()
        publisher.close()
    raise Unavailable(
        f"no answer to `{action}` within {COMMAND_TIMEOUT_SEC:g} s; check that `sluicegate up` is running"
    )
