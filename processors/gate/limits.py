"""Check an intent before any policy does: its signature, its content and its agent's limits. Pure."""

from __future__ import annotations

import hashlib
from typing import Any, Final

from sluicegate.policies.rules.intents import CHARS_MAX, TAG_CHARS_MAX, TAGS_MAX
from sluicegate.processors.gate.state import NO_CONSTRAINTS, GateCard, GateTurn
from sluicegate.processors.turn.control import Control
from sluicegate.processors.turn.turn import ERASED, PAYLOAD_ERASED
from sluicegate.schemas.errors import BadPayload, KeyErased, SealingError
from sluicegate.schemas.events import Intent, Sealed
from sluicegate.schemas.files.names import misspelt_ids, misspelt_names
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.key_ids import key_fault
from sluicegate.schemas.payload import NONE, job_hash, parse_strict
from sluicegate.streams.contract.topics import DAY_MS

CONSTRAINTS_CHARS_MAX: Final = 4_096
INTENT_REST_BYTES_MAX: Final = 262_144
"""How large an intent may be besides its payload: context, tags, parents, names. An approval request repeats it all."""


INCIDENT_CODES: Final = (
    "bad_signature",
    "unknown_key",
    "unsigned",
    "agent_mismatch",
    "misrouted",
    "stale",
    "id_reused",
)
"""Refusals with these codes are incidents: somebody should look into them."""
Fault = tuple[str, str]
"""A refusal's code and message."""


def sender_refused(turn: GateTurn, job_id: str, agent_id: str, subject: str, run_id: str | None = None) -> bool:
    """Refuse an input unless the named agent signed it recently and wrote it under its own key. True if refused.

    The run is told only if its own workflow signed the input, so nobody else can fail its steps.
    """
    checked = turn.checked()
    principal = checked.principal
    code, message = checked.code, checked.message
    if code is None and (principal is None or principal.kind != "agent" or principal.id != agent_id):
        code, message = "agent_mismatch", f"not signed by agent `{agent_id}`; write under your own id"
    elif code is None and turn.key != agent_id:
        code, message = "misrouted", f"written under key `{turn.key}`; use the agent's id as key"
    if code is None:
        return False
    own = principal is not None and principal.id == agent_id == turn.key and principal.kind == "agent"
    turn.refuse(
        job_id=job_id,
        agent_id=agent_id,
        subject=subject,
        code=code,
        message=message,
        incident=code in INCIDENT_CODES,
        authenticated=own,
        principal=None if principal is None else principal.key_id,
        run_id=run_id if own else None,
    )
    return True


def content_fault(intent: Intent, control: Control) -> tuple[Any, Fault | None]:
    """The payload of an intent, and what is wrong with its own content, or None."""
    fault = _form_fault(intent, control.tenant) or _seal_faults(intent, control)
    if fault is not None:
        return None, fault
    try:
        return control.read(checked_payload, intent, control)
    except KeyErased:
        return None, (PAYLOAD_ERASED, ERASED)


def checked_payload(intent: Intent, control: Control) -> tuple[Any, Fault | None]:
    """The payload of an intent, and what is wrong with it, or None. Raises KeyErased."""
    try:
        content, salt = control.keys.open(intent.payload)
        payload = parse_strict(content)
    except KeyErased:
        raise
    except (SealingError, BadPayload) as error:
        return None, ("malformed", str(error))
    if job_hash(content, intent.topic, intent.agent_id, intent.risk_tags, salt) != intent.job_hash:
        message = "the job hash does not match payload, topic, agent, tags and salt; compute it again"
        return None, ("hash_mismatch", message)
    return payload, None


def _seal_faults(intent: Intent, control: Control) -> Fault | None:
    """What is wrong with the envelopes of payload and context, or None."""
    held = (intent.payload, intent.context)
    found = (seal_fault(each, intent.agent_id, intent.job_id, control) for each in held if each is not None)
    return next((fault for fault in found if fault is not None), None)


def seal_fault(sealed: Sealed, agent_id: str, job_id: str, control: Control) -> Fault | None:
    """What is wrong with how an envelope is sealed, or None: the tenant's setting and the job's own key count."""
    if sealed.algorithm == NONE:
        wanted = control.settings.sealing != NONE
        return (
            ("unsealed", "payloads must be encrypted here; use the same `sealing` setting as the gate")
            if wanted
            else None
        )
    fault = key_fault(sealed.key_id, control.tenant, agent_id, job_id)
    return None if fault is None else ("malformed", fault)


def _form_fault(intent: Intent, tenant: str) -> Fault | None:
    if not 0 < len(intent.job_id) <= CHARS_MAX or not 0 < len(intent.topic) <= CHARS_MAX:
        return "malformed", f"job id and topic must have 1 to {CHARS_MAX} characters"
    if intent.tenant != tenant:
        return (
            "malformed",
            f"this is tenant `{tenant}`, not `{intent.tenant[:CHARS_MAX]}`; name the tenant you write to",
        )
    if len(intent.risk_tags) > TAGS_MAX or not all(0 < len(tag) <= TAG_CHARS_MAX for tag in intent.risk_tags):
        return "malformed", f"an intent has at most {TAGS_MAX} tags of 1 to {TAG_CHARS_MAX} characters each"
    misspelt = misspelt_names(intent.topic, intent.risk_tags) or misspelt_ids(intent)
    if misspelt is not None:
        return "malformed", misspelt
    if intent.constraints != NO_CONSTRAINTS and not intent.agent_id.startswith(WORKFLOW):
        # Constraints also choose a worker's credentials. Those of a workflow were checked when it was published.
        return "malformed", "only workflow steps may set constraints; leave them out"
    if intent.constraints != NO_CONSTRAINTS and not _is_mapping(intent.constraints):
        return "malformed", "the constraints must be a JSON object of at most 4,096 characters; leave them out"
    if intent.confidence is not None and not 0.0 <= intent.confidence <= 1.0:
        return "malformed", f"confidence `{intent.confidence}` must be between 0 and 1"
    return None


def _is_mapping(constraints: str) -> bool:
    """Whether a text is a JSON object. The policy checks what the constraints mean."""
    try:
        return len(constraints) <= CONSTRAINTS_CHARS_MAX and isinstance(parse_strict(constraints.encode()), dict)
    except (BadPayload, UnicodeEncodeError):
        return False


def _topics_fault(card: GateCard, topic: str, at_ms: int, topics_max: int) -> Fault | None:
    """Count a topic against the day's limit, because the gate keeps state for each topic."""
    if card.day != at_ms // DAY_MS:
        card.day, card.topics_today = at_ms // DAY_MS, []
    known = int.from_bytes(hashlib.sha256(topic.encode("utf-8", "surrogatepass")).digest()[:8])
    if known in card.topics_today:
        return None
    if len(card.topics_today) >= topics_max:
        message = f"more than {topics_max} different topics today; put what varies into the payload"
        return "topics_per_day_max", message
    card.topics_today = [*card.topics_today, known]
    return None


def rate_fault(turn: GateTurn) -> Fault | None:
    """Count an intent against the minute's limit, repeated ones too."""
    card, most = turn.card, turn.control.settings.intents_per_min_max
    minute = turn.at_ms // 60_000
    if card.minute != minute:
        card.minute, card.minute_intents = minute, 0
    card.minute_intents += 1
    if card.minute_intents <= most:
        return None
    return "intents_per_min_max", f"more than {most} intents in this minute; wait a minute"


def limit_fault(turn: GateTurn, intent: Intent) -> Fault | None:
    """The limit that the agent has reached, or None. Counts the topic against the day's limit."""
    limits, card = turn.control.settings, turn.card
    size, whole = len(intent.payload.content), len(turn.record.value)
    if whole > limits.payload_bytes_max + INTENT_REST_BYTES_MAX:
        return "intent_bytes_max", f"the intent has {whole} bytes, too many besides its payload; shorten its context"
    if size > limits.payload_bytes_max:
        return (
            "payload_bytes_max",
            f"the payload has {size} bytes, limit {limits.payload_bytes_max}; send a reference to the data",
        )
    if card.in_flight >= limits.in_flight_max:
        return "in_flight_max", f"{card.in_flight} jobs in flight, limit {limits.in_flight_max}; wait for results"
    if card.open_requests >= limits.open_requests_max:
        return (
            "open_requests_max",
            f"{card.open_requests} open approval requests, limit {limits.open_requests_max}; wait for decisions",
        )
    return _topics_fault(card, intent.topic, turn.at_ms, limits.topics_per_day_max)
