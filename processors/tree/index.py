"""Give records the names under which a proof finds them again.

For example, the gate's `Decision` about the job `refund-17` is named `job/refund-17`, and an operator's command that
activates a policy is named both `activations` and `activation/<digest>`.

Agents must not be able to put a record into the proof of another agent's job, so the topics that they write are not
indexed. An input, such as an intent or a verdict, gets into a proof only as the cause of the event that answers it.
This module is pure.
"""

from __future__ import annotations

import base64
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from sluicegate.policies.people.accounts import derive_person_id
from sluicegate.schemas import events as ev
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Undecodable
from sluicegate.streams.contract import topics
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.control.fold import check_renewal_signer
from sluicegate.streams.control.members import ROOT_OPERATOR
from sluicegate.streams.keys.identity import KEY_ID, Ed25519Verifier, check_signature
from sluicegate.streams.keys.renewals import list_keys_ever

_FROM_STEPS: Final = (
    topics.DECISIONS,
    topics.FACTS,
    topics.RESULTS,
    topics.APPROVAL_EVENTS,
    topics.AUDITS,
    topics.PERMITS,
)
_FROM_OPERATORS: Final = (topics.COMMANDS, topics.SNAPSHOTS)
INDEXED_TOPICS: Final = (*_FROM_STEPS, *_FROM_OPERATORS)
"""A record of any other topic is in a proof only as the cause of one of these."""
_LEFT_OUT: Final = frozenset(
    kind.__name__ for kind in (ev.Acknowledged, ev.AttemptOpened, ev.AttemptRenewed, ev.Noted, ev.Parked, ev.Repeated)
)
"""Event classes that are not indexed, because other events already have the same information."""
_MINOR: Final = (ev.Refused, ev.Handled, ev.NotWithdrawn, ev.Answered, ev.Alarmed)
"""Event classes that are always minor; see `IndexEntry`."""
ACTIVATIONS: Final = "activations"


class IndexEntry(NamedTuple):
    """One name of a record.

    A record is *minor* if other people, or the passing of time, can cause any number of its kind, such as refusals. A
    proof has only the first minor records, so that nobody can make a job too large to prove.
    """

    name: str
    is_minor: bool = False


class Indexer:
    """Names the records of one tenant. ``trusted`` has its operators' keys."""

    def __init__(self, codec: Codec, tenant: str, trusted: Mapping[str, Ed25519Verifier]) -> None:
        self._codec, self._tenant = codec, tenant
        self._key_sets = list_keys_ever(trusted)
        """The keys that were valid after 0, 1, 2 and more renewals."""

    def list_entries(self, record: Record) -> list[IndexEntry]:
        """Return the names of a record; none for most."""
        if record.topic not in INDEXED_TOPICS:
            return []
        try:
            class_name = self._codec.get_version(record.value).name
            if class_name in _LEFT_OUT or not topics.is_allowed_on_topic(class_name, record.topic):
                return []
            event = self._codec.decode(record.value)
        except Undecodable:
            return []
        if record.topic in _FROM_STEPS:
            return [IndexEntry(name, _is_minor(event)) for name in _name_step_event(record, event)]
        if isinstance(event, ev.KeysRenewed):
            return self._name_renewal(record, event)
        if self._is_operator_signed(record):
            return [IndexEntry(name) for name in _name_operator_event(event)]
        if isinstance(event, ev.Command):
            # People and enrolled hosts also write commands. Their signatures are checked when the proof is checked.
            return [IndexEntry(name, is_minor=True) for name in _name_command(event)]
        return []

    def _name_renewal(self, record: Record, event: ev.KeysRenewed) -> list[IndexEntry]:
        """Name a renewal of the tenant's keys, if the keys that it replaces have signed it.

        The name ends in `own` if the renewal leads to the keys that we trust. It ends in `other` if it leads to
        different keys, as a thief's renewal does.
        """
        if not 0 < event.number < len(self._key_sets):
            return []
        if check_renewal_signer(self._tenant, record, event, self._key_sets[event.number - 1].get) is not None:
            return []
        trusted_key = self._key_sets[event.number][ROOT_OPERATOR]
        is_own = event.operator_key == base64.b64encode(trusted_key.public).decode()
        whose = "own" if is_own else "other"
        return [IndexEntry(f"renewal/{event.number}/{whose}")]

    def _is_operator_signed(self, record: Record) -> bool:
        """Return whether an operator has signed a record, with a current or a former key."""
        topic = topics.to_kafka_name(self._tenant, record.topic)
        key_id = dict(record.headers).get(KEY_ID, b"")
        if not key_id.startswith(b"operator/"):
            return False
        return any(
            check_signature(record.headers, topic, record.key, record.value, keys.get).code is None
            for keys in self._key_sets
        )


def _is_minor(event: ev.Event) -> bool:
    if isinstance(event, ev.RequestEscalated):  # an audit that nobody answers escalates at each deadline, for ever
        return event.kind == "audit"
    if isinstance(event, ev.Held):  # a job that waits for room in the queue is held again each minute
        return event.cause.topic.startswith("timer.fired")
    return isinstance(event, _MINOR)


def _name_step_event(record: Record, event: ev.Event) -> Iterator[str]:
    # Anybody can put any job id into an unsigned intent, so its refusal must not count as a record of that job.
    is_unverified = isinstance(event, ev.Refused) and not event.authenticated and record.topic == topics.DECISIONS
    job_id = getattr(event, "job_id", None)
    if job_id and not is_unverified:
        yield f"job/{job_id}"
    if isinstance(event, (ev.RequestOpened, ev.RequestEscalated, ev.VerdictAccepted, ev.Resolved, ev.SignOffRequested)):
        yield f"approval/{event.request_id}"
    elif isinstance(event, (ev.PermitOffered, ev.PermitGiven, ev.PermitEnded, ev.PermitCommandAccepted)):
        yield f"approval/{event.permit_id}"
    elif isinstance(event, ev.ModelAnswered):
        yield f"model/{event.request_id}"
    elif isinstance(event, ev.DutyChanged) and event.action == "delegate":
        yield f"delegation/{event.person}/{event.to}"
    elif isinstance(event, ev.LoginAccepted):
        yield f"login/{derive_person_id(event.subject)}"


def _name_operator_event(event: ev.Event) -> Iterator[str]:
    if isinstance(event, ev.SnapshotPublished):
        yield f"snapshot/{event.digest}"
    elif isinstance(event, (ev.MemberEnrolled, ev.MemberRevoked)):
        yield f"member/{event.member_id}"
    elif isinstance(event, ev.Command) and event.kind == "activate":
        yield from (ACTIVATIONS, f"activation/{event.policy_digest}")
    elif isinstance(event, ev.Command):
        yield from _name_command(event)


def _name_command(event: ev.Command) -> Iterator[str]:
    if event.kind == "sign_off":
        yield f"command/{event.ref}"
    elif event.kind == "break_glass":
        yield f"command/{event.command_id}"
    elif event.scope.startswith("job:"):
        yield f"scope/{event.scope}"
