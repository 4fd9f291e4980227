"""The `Control` of a step that is run again. Where the step needs a secret that is missing, the journal answers.

An auditor must be able to verify a log without secrets that would also let them forge it. For example, an agent with an
HMAC key signs with a secret that it shares with the gate. The auditor cannot check that signature, so `ReplayControl`
treats it as valid unless the journal has refused it with `bad_signature`. The rest of the step runs as usual.

Such answers are added to `ReplayControl.assumed`, here as `agent_signature`, so that the report does not present them
as checked. This module is pure.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import tzinfo
from decimal import Decimal
from typing import Any, Final, TypeVar, TypeVarTuple

import msgspec

from sluicegate.policies.output.review import UNREAD_CLASS
from sluicegate.policies.parsing.hours import Hours
from sluicegate.policies.snapshot.tasks import PolicyTask
from sluicegate.processors.base.context import STEP_KILLED, STEP_KILLED_AGAIN
from sluicegate.processors.base.control import Control
from sluicegate.processors.base.lookups import UNWRITABLE_POOL
from sluicegate.processors.desk import eligibility, logins
from sluicegate.processors.desk.state import DeskContext
from sluicegate.processors.gate import probe_draws, read
from sluicegate.processors.gate.state import CANCELLATION_SCOPE, GateContext
from sluicegate.processors.verify.local_time import RecordedHours
from sluicegate.processors.verify.overruled import OverruledControl
from sluicegate.processors.verify.recorded_reading import ERASED_PAYLOAD, RecordedReading
from sluicegate.processors.verify.report import Assumption
from sluicegate.schemas.errors import KeyWithheld, Unread
from sluicegate.schemas.events import (
    AliasMatched,
    Closed,
    Held,
    Journal,
    LoginAccepted,
    LoginChecked,
    LookupAwaited,
    Noted,
    Quarantined,
    ReadingEvent,
    Refused,
    Result,
)
from sluicegate.schemas.ids import BY_KAFKA
from sluicegate.streams.contract.topics import GRANTS_PREFIX
from sluicegate.streams.keys.identity import MEMBER_SEPARATOR, Signer, Verifier, parse_principal

T = TypeVar("T")
Ts = TypeVarTuple("Ts")
MASTER_HOLDERS: Final = ("gate", "workflows")
"""The steps that have the agents' master key."""


class RecordedDraw(msgspec.Struct, array_like=True):
    """A recorded draw: the number of its epoch, and whether it was taken."""

    epoch: int
    drawn: bool


class _FixedVerifier(msgspec.Struct, frozen=True):
    """Gives one answer, whatever the signature."""

    is_valid: bool

    def verify(self, message: bytes, signature: bytes) -> bool:
        return self.is_valid


def _is_unread(event: Journal) -> bool:
    if isinstance(event, (ReadingEvent, Refused)):
        return event.reading is not None and event.reading.is_unread
    return isinstance(event, (Result, Quarantined)) and UNREAD_CLASS in event.classes


class ReplayControl(Control):
    """The control of one re-run step. ``events`` are its journal events.

    ``get_draw`` returns its recorded draw: with True that of a probe, and with False the other one.
    """

    def __init__(
        self,
        control: Control,
        processor: str,
        events: Sequence[Journal],
        get_draw: Callable[[bool], RecordedDraw | None],
    ) -> None:
        # Share the compiled policy and the keys of `control`. Building them again for every step would be slow.
        vars(self).update(vars(control))
        self._is_overruled = isinstance(control, OverruledControl)
        self._lacks_master = processor in MASTER_HOLDERS and (self._is_overruled or not self._masters)
        self._events = events
        self.get_draw = get_draw
        self.hours = RecordedHours(events)
        self.detector_version = events[0].detector_version
        self.assumed: set[Assumption] = set()
        self.substitutes: Mapping[Callable[..., Any], Callable[..., Any]] = {}
        """For a function that reads encrypted content, the function that is called in its place."""
        if self.names_key is None:
            self.substitutes = {
                eligibility.match_aliases: self._match_aliases,
                logins.can_open_names: self._can_open_names,
            }
        self.substitutes = {**self.substitutes, read.hash_call: self._hash_call, read.hash_call_as: self._hash_call_as}
        self.get_asked_hash: Callable[[tuple[str, int, str]], str] = lambda _: ""
        """Returns the `call_hash` in a recorded question, given the asking agent, its `seq` and the earlier agent."""
        self.accepts_signature = False
        """Whether the input's signature is assumed valid, because the bytes that it covers were removed."""

    def get_verifier(self, key_id: str, at_ms: int | None = None) -> Verifier | None:
        """As `Control.get_verifier`. Who may sign is checked in any case."""
        if self._lacks_master and self._has_derived_key(key_id):
            self.assumed.add("agent_signature")
            return self._build_recorded_verifier()
        verifier = super().get_verifier(key_id, at_ms)
        if verifier is None:
            return None
        if self._is_overruled:  # The thief's services had keys of their own, which are not known here.
            return self._build_recorded_verifier()
        if self.accepts_signature:
            return _FixedVerifier(is_valid=True)
        return verifier

    def _build_recorded_verifier(self) -> Verifier:
        """Return a verifier that accepts the signature unless the journal says that it was invalid."""
        was_refused = any(isinstance(event, Refused) and event.code == "bad_signature" for event in self._events)
        return _FixedVerifier(is_valid=not was_refused)

    def _has_derived_key(self, key_id: str) -> bool:
        """Return whether ``key_id`` is the HMAC key of an agent, which is derived from the master key."""
        kind, name = parse_principal(key_id)
        agent = self.policy.get_agent(name) if kind == "agent" and self.is_ready else None
        return agent is not None and agent.key.kind == "hmac" and MEMBER_SEPARATOR not in key_id

    def get_signer(self, topic: str, key: str) -> Signer | None:
        """Return None: headers are not computed again."""
        return None

    def _get_master(self, renewals: int) -> bytes:
        if self._lacks_master and renewals >= len(self._masters):
            self.assumed.add("master_key")
            raise KeyWithheld("this auditor does not have the agents' master key")
        return super()._get_master(renewals)

    def read_sealed(self, function: Callable[[*Ts], T], *args: *Ts) -> T:
        """As `Control.read_sealed`, but with the journal's answer, if there is one."""
        result: T = self.substitutes.get(function, function)(*args)
        return result

    def read_within_budget(self, inline: Callable[[], T], describe: Callable[[], PolicyTask[T]]) -> T:
        """Read without a budget, unless the journal says that reading has failed. That only makes a step stricter."""
        if any(map(_is_unread, self._events)):
            self.assumed.add("unread")
            raise Unread("the journal says so")
        return inline()

    def has_waiting_withdrawal(self, job_id: str) -> bool:
        """Answer as the journal does. A forged answer could only have delayed a job."""
        if not any(isinstance(event, Held) and event.scope == CANCELLATION_SCOPE for event in self._events):
            return False
        self.assumed.add("cancellation")
        return True

    def find_kill_code(self) -> str | None:
        """Return the code with which the step has given its input up, or None if the input has not killed it."""
        for event in self._events:
            if isinstance(event, Noted) and event.kind in (STEP_KILLED, STEP_KILLED_AGAIN):
                self.assumed.add("step_killed")
                return event.kind
        return None

    def is_within(self, name: str, hours: Hours, at_ms: int) -> bool | None:
        """As `Control.is_within`, but as recorded if the gate may have had other time zone data."""
        return self.hours.is_within(name, hours, at_ms)

    def find_zone(self, name: str) -> tzinfo | None:
        """As `Control.find_zone`, but with another offset if only that explains the journal."""
        return self.hours.find_zone(name)

    def can_write(self, topic: str, size_bytes: int) -> bool:
        """Return whether Kafka let the gate write to the topic, according to the journal.

        This is safe to take as recorded: a forged refusal could only have kept a job from running.
        """
        pool = topic.removeprefix(GRANTS_PREFIX)
        is_unasked = any(isinstance(event, LookupAwaited) and pool in event.unwritable_pools for event in self._events)
        notes = ((event.kind, event.detail) for event in self._events if isinstance(event, Noted))
        is_unasked |= (UNWRITABLE_POOL, pool) in notes
        if not is_unasked and not any(isinstance(event, Closed) and event.by == BY_KAFKA for event in self._events):
            return True
        self.assumed.add("topic_missing")
        return False

    def draw(self, kind: str, name: str, probability: Decimal) -> tuple[int, Decimal, bool]:
        """As `Control.draw`, but as recorded if the epoch's key is not known here."""
        epoch, recorded = self.state.epoch, self.get_draw(kind == probe_draws.DRAW_KIND)
        if recorded is None or epoch is None or (recorded.epoch and self.epoch_key(epoch) is not None):
            return super().draw(kind, name, probability)
        if recorded.epoch == epoch.number:
            return epoch.number, probability, recorded.drawn
        # A step that lacks the epoch's key records epoch 0 and always draws. No other record is accepted here.
        return 0, Decimal(1), True

    def _hash_call(self, ctx: GateContext, content: read.Content) -> str:
        """As `read.hash_call`. Every job has this hash, so a missing key must not excuse the rest of its step."""
        if content.payload is ERASED_PAYLOAD:
            return RecordedReading(self._events).call_hash
        if not self._masters:
            self.assumed.add("call_hash")
            return RecordedReading(self._events).call_hash
        return read.hash_call(ctx, content)

    def _hash_call_as(self, ctx: GateContext, content: read.Content, agent_id: str) -> str:
        """As `_hash_call`, for the question to an earlier agent."""
        if not self._masters:
            self.assumed.add("call_hash")
        elif content.payload is not ERASED_PAYLOAD:
            return read.hash_call_as(ctx, content, agent_id)
        return self.get_asked_hash((ctx.key, ctx.state.seq, agent_id))

    def _match_aliases(self, ctx: DeskContext, person: str, matches: Callable[[str], bool]) -> bool:
        if person not in ctx.control.desk.accounts:
            return False
        self.assumed.add("names_key")
        return any(isinstance(event, AliasMatched) and event.person == person for event in self._events)

    def _can_open_names(self, ctx: DeskContext, event: LoginChecked) -> bool:
        self.assumed.add("names_key")
        return any(
            isinstance(recorded_event, LoginAccepted)
            or (isinstance(recorded_event, Refused) and recorded_event.code != "malformed")
            for recorded_event in self._events
        )
