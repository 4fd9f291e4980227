"""What review makes of the content of an output. Pure."""

from __future__ import annotations

import hashlib
from typing import Final

import msgspec

from sluicegate.policies.output.redaction import HELD
from sluicegate.policies.output.review import Review
from sluicegate.policies.parsing.places import ROOT
from sluicegate.processors.outputs.state import BREACH, Attempt, OutputsTurn
from sluicegate.processors.turn.turn import ERASED, PAYLOAD_ERASED
from sluicegate.schemas.errors import KeyErased, SealingError
from sluicegate.schemas.events import Output, RedactionDetail, Sealed
from sluicegate.schemas.ids import AGENT_POOL, derived_id
from sluicegate.schemas.key_ids import parse_key_id, quarantine_key
from sluicegate.schemas.payload import NONE, SALT_BYTES

RELEASE_REDACTED: Final = "release_redacted"
NOTHING_SHOWN: Final = b"null"
"""The content of a request that has nothing to show, or no room for it."""
REQUEST_BYTES_MAX: Final = 900_000
"""How large the raw and the redacted output may be together in a request."""


class Reviewed(msgspec.Struct, frozen=True):
    """What review says about an output, and the envelopes that were made.

    ``leaves`` and ``result_hash`` belong to an output that may leave. For a held one, ``raw`` is the whole output,
    ``redacted`` the part that a person may release (None if there is none), and ``shown`` what the request shows.
    """

    review: Review
    leaves: Sealed | None = None
    result_hash: str = ""
    raw: Sealed | None = None
    redacted: Sealed | None = None
    shown: Sealed | None = None


UNREADABLE: Final = Reviewed(Review(decision="QUARANTINE", rule=PAYLOAD_ERASED, reason=ERASED))
"""An output whose key was erased before it was reviewed: the job ran, but nothing leaves."""


def reviewed(turn: OutputsTurn, event: Output, attempt: Attempt) -> Reviewed | tuple[str, str]:
    """Review an output. Returns a code and a message if it is refused."""
    try:
        return turn.control.read(review_content, turn, event, attempt, [*attempt.breached, *event.breached])
    except KeyErased:
        return UNREADABLE


def review_content(turn: OutputsTurn, event: Output, attempt: Attempt, broken: list[str]) -> Reviewed | tuple[str, str]:
    """Review an output; or a refusal's code and message. Raises KeyErased."""
    try:
        content, _ = turn.control.keys.open(event.output)
    except KeyErased:
        raise
    except SealingError as error:
        return "malformed", str(error)
    if hashlib.sha256(content).hexdigest() != event.output_hash or len(content) != event.output_size_bytes:
        return "hash_mismatch", "the output does not match its hash or size"
    found = held_if_broken(_review(turn, event, content, attempt), broken)
    if found.decision != "QUARANTINE":
        document = found.document or b""
        leaves = event.output if document == content else sealed_here(turn, event, document)
        return Reviewed(found, leaves, hashlib.sha256(document).hexdigest())
    redacted = None if found.redacted is None else sealed_here(turn, event, found.redacted)
    raw = sealed_here(turn, event, content, held_key(event, request_id(event)))
    fits = redacted is not None and len(redacted.content) + len(event.output.content) <= REQUEST_BYTES_MAX
    shown = redacted if redacted is not None and fits else sealed_here(turn, event, NOTHING_SHOWN)
    return Reviewed(found, raw=raw, redacted=redacted, shown=shown)


def _review(turn: OutputsTurn, event: Output, content: bytes, attempt: Attempt) -> Review:
    policy, by_door = turn.control.policy, event.door_review
    if by_door is None or attempt.pool != AGENT_POOL:  # a worker's word about its own output counts for nothing
        found = policy.review_output(content, attempt.topic, turn.control.tenant)
    else:
        found = Review(
            decision=by_door.decision,
            rule=by_door.rule,
            details=tuple(by_door.details),
            document=None if by_door.decision == "QUARANTINE" else content,
            redacted=None if by_door.redacted_details is None else content,
            redacted_details=tuple(by_door.redacted_details or ()),
            classes=tuple(by_door.classes),
            reason=by_door.reason,
            mark_contexts=tuple(by_door.mark_contexts),
        )
    if policy.observes_review(attempt.topic, event.agent_id):
        return Review(decision="ALLOW", rule=found.rule, document=content, classes=found.classes, observed=found)
    return found


def held_if_broken(found: Review, breached: list[str]) -> Review:
    """Hold the output if its attempt broke a constraint, whatever review says."""
    if not breached:
        return found
    names = ", ".join(f"`{name}`" for name in dict.fromkeys(breached))
    reason = f"the attempt broke {names}"
    held = RedactionDetail(field=ROOT, reason=reason, action=HELD)
    details = (held, *(found.details if found.decision == "QUARANTINE" else ()))
    redacted, redacted_details = found.redacted, found.redacted_details
    if found.decision != "QUARANTINE":
        redacted, redacted_details = found.document, found.details
    return msgspec.structs.replace(
        found,
        decision="QUARANTINE",
        rule=BREACH,
        details=details,
        document=None,
        redacted=redacted,
        redacted_details=redacted_details,
        reason=reason,
    )


def sealed_here(turn: OutputsTurn, event: Output, content: bytes, key_id: str | None = None) -> Sealed:
    """Seal content, by default under the job's key. Running the step again gives the same bytes."""
    said = f"{turn.key}/{event.job_id}/{turn.card.seq}"
    salt = hashlib.sha256(said.encode()).digest()[:SALT_BYTES]
    return turn.control.keys.seal(content, salt, event.output.key_id if key_id is None else key_id, said)


def held_key(event: Output, request: str) -> str:
    """The id of the key for a held output. People who may read the job do not have this key."""
    if event.output.algorithm == NONE:
        return ""
    return quarantine_key(parse_key_id(event.output.key_id), request).text


def request_id(event: Output) -> str:
    """The id of the approval request for an output, if it is held."""
    return derived_id("request", "output", event.grant_id, event.output_hash)
