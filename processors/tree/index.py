"""Under which names the records of a proof are found again. Pure.

Only what steps and operators wrote is indexed, so no agent can put a record into the proof of another's job. An input,
such as an intent or a verdict, is found as the cause of its answer.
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

_FROM_STEPS: Final = (topics.DECISIONS, topics.RESULTS, topics.APPROVAL_EVENTS, topics.AUDITS, topics.PERMITS)
_FROM_OPERATORS: Final = (topics.COMMANDS, topics.SNAPSHOTS)
INDEXED_TOPICS: Final = (*_FROM_STEPS, *_FROM_OPERATORS)
"""A record of any other topic is in a proof only as the cause of one of these."""
_LEFT_OUT: Final = frozenset(
    kind.__name__ for kind in (ev.Acknowledged, ev.AttemptOpened, ev.AttemptRenewed, ev.Noted, ev.Parked, ev.Repeated)
)
"""They say nothing that another event does not."""
_MINOR: Final = (ev.Refused, ev.Handled, ev.NotWithdrawn, ev.Answered, ev.Alarmed)
"""Others, or the passing of time, can cause any number of these, so a proof has only the first ones."""
ACTIVATIONS: Final = "activations"


class IndexEntry(NamedTuple):
    """One name of a record."""

    name: str
    is_minor: bool = False


class Indexer:
    """Names the records of one tenant. ``trusted`` has its operators' keys."""

    def __init__(self, codec: Codec, tenant: str, trusted: Mapping[str, Ed25519Verifier]) -> None:
        self._codec, self._tenant = codec, tenant
        self._keys = list_keys_ever(trusted)

    def list_entries(self, record: Record) -> list[IndexEntry]:
        """Return the names of a record; none for most."""
        if record.topic not in INDEXED_TOPICS:
            return []
        try:
            name = self._codec.get_version(record.value).name
            if name in _LEFT_OUT or not topics.is_allowed_on_topic(name, record.topic):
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
        # People and enrolled hosts write here, too. Their keys are checked with the proof.
        return (
            [IndexEntry(name, is_minor=True) for name in _name_command(event)] if isinstance(event, ev.Command) else []
        )

    def _name_renewal(self, record: Record, event: ev.KeysRenewed) -> list[IndexEntry]:
        """Name a renewal that the key before it has signed, by whether it leads to our own next key."""
        if not 0 < event.number < len(self._keys):
            return []
        if check_renewal_signer(self._tenant, record, event, self._keys[event.number - 1].get) is not None:
            return []
        is_own = event.operator_key == base64.b64encode(self._keys[event.number][ROOT_OPERATOR].public).decode()
        return [IndexEntry(f"renewal/{event.number}/{'own' if is_own else 'other'}")]

    def _is_operator_signed(self, record: Record) -> bool:
        topic = topics.to_kafka_name(self._tenant, record.topic)
        return dict(record.headers).get(KEY_ID, b"").startswith(b"operator/") and any(
            check_signature(record.headers, topic, record.key, record.value, keys.get).code is None
            for keys in self._keys
        )


def _is_minor(event: ev.Event) -> bool:
    if isinstance(event, ev.RequestEscalated):  # an audit that nobody answers escalates at each deadline, for ever
        return event.kind == "audit"
    if isinstance(event, ev.Held):  # a job that waits for room in the queue is held again each minute
        return event.cause.topic.startswith("timer.fired")
    return isinstance(event, _MINOR)


def _name_step_event(record: Record, event: ev.Event) -> Iterator[str]:
    is_a_claim = isinstance(event, ev.Refused) and not event.authenticated and record.topic == topics.DECISIONS
    if (job_id := getattr(event, "job_id", None)) and not is_a_claim:
        yield f"job/{job_id}"
    if isinstance(event, (ev.RequestOpened, ev.RequestEscalated, ev.VerdictAccepted, ev.Resolved)):
        yield f"approval/{event.request_id}"
    elif isinstance(event, (ev.PermitOffered, ev.PermitGiven, ev.PermitEnded, ev.PermitCommandAccepted)):
        yield f"approval/{event.permit_id}"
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
