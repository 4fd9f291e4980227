"""Check an intent before the policy sees it: its signature, its form and its agent's limits. Pure.

These checks keep an agent from acting under another agent's name, and from flooding the gate. An intent that
fails a check is refused with a code and a message, for example:

    agent_mismatch        the intent names one agent, but another signed it
    intents_per_min_max   the agent has sent too many intents in this minute
    in_flight_max         too many of the agent's jobs have not ended

`request_limit.py` checks the limit of open requests later, because only the policy knows whether a job needs one.
"""

from __future__ import annotations

import hashlib
import re
from typing import Final

from sluicegate.files.names import ID, check_ids, check_topic_and_tags
from sluicegate.policies.rules.intents import NAME_CHARS_MAX, TAG_CHARS_MAX, TAGS_MAX
from sluicegate.processors.base.control import Control
from sluicegate.processors.gate.state import NO_CONSTRAINTS, GateContext, GateState
from sluicegate.schemas.errors import BadPayload
from sluicegate.schemas.events import Intent, Sealed
from sluicegate.schemas.ids import RUNNER_ID, WORKFLOW
from sluicegate.schemas.key_ids import check_key_id
from sluicegate.schemas.payload import NONE, parse_strict
from sluicegate.streams.contract.topics import DAY_MS

CONSTRAINTS_CHARS_MAX: Final = 4_096
INTENT_OVERHEAD_BYTES_MAX: Final = 262_144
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


def refuse_if_bad_sender(
    ctx: GateContext,
    job_id: str,
    agent_id: str,
    subject: str,
    run_id: str | None = None,
    *,
    needs_countersignature: bool = False,
) -> bool:
    """Refuse an input unless the named agent signed it recently and wrote it under its own key. True if refused.

    The refusal names ``run_id`` only if the sender is authenticated. Otherwise anybody could make a step of a workflow
    run fail by sending a bad intent with the run's id.
    """
    checked = ctx.verify_input(needs_countersignature=needs_countersignature)
    principal = checked.principal
    code, message = checked.code, checked.message
    if code == "stale" and subject == "withdrawal" and agent_id.startswith(WORKFLOW):
        # After an outage a workflow signs with the time of its input, and it never repeats a withdrawal. A replay can
        # do no harm, because a workflow never uses a job id twice.
        code = None
    if code is None and (principal is None or principal.kind != "agent" or principal.id != agent_id):
        code, message = "agent_mismatch", f"not signed by agent `{agent_id}`; write under your own id"
    elif code is None and ctx.key != agent_id:
        code, message = "misrouted", f"written under key `{ctx.key}`; use the agent's id as key"
    if code is None:
        return False
    is_authenticated = principal is not None and principal.id == agent_id == ctx.key and principal.kind == "agent"
    ctx.refuse(
        job_id=job_id,
        agent_id=agent_id,
        subject=subject,
        code=code,
        message=message,
        incident=code in INCIDENT_CODES,
        authenticated=is_authenticated,
        principal=None if principal is None else principal.key_id,
        run_id=run_id if is_authenticated else None,
    )
    return True


def check_form(intent: Intent, control: Control) -> Fault | None:
    """Return the first fault in an intent's fields and envelopes, or None. Nothing is decrypted."""
    return _check_fields(intent, control.tenant) or _check_envelopes(intent, control)


def _check_envelopes(intent: Intent, control: Control) -> Fault | None:
    """Return the first fault in the envelopes of payload, context and session, or None."""
    if intent.session is not None and intent.session.key_id != intent.payload.key_id:
        return "malformed", "the session must be encrypted with the payload's key, so that both are erased together"
    envelopes = (intent.payload, intent.context, intent.session)
    faults = (
        check_envelope(sealed, intent.agent_id, intent.job_id, control) for sealed in envelopes if sealed is not None
    )
    return next((fault for fault in faults if fault is not None), None)


def check_envelope(sealed: Sealed, agent_id: str, job_id: str, control: Control) -> Fault | None:
    """Return a fault unless an envelope is sealed as the tenant requires and under the job's own key."""
    if sealed.algorithm == NONE:
        if control.settings.sealing != NONE:
            return "unsealed", "payloads must be encrypted here; use the same `sealing` setting as the gate"
        return None
    fault = check_key_id(sealed.key_id, control.tenant, agent_id, job_id)
    return None if fault is None else ("malformed", fault)


def _check_fields(intent: Intent, tenant: str) -> Fault | None:
    if not 0 < len(intent.job_id) <= NAME_CHARS_MAX or not 0 < len(intent.topic) <= NAME_CHARS_MAX:
        return "malformed", f"job id and topic must have 1 to {NAME_CHARS_MAX} characters"
    if intent.tenant != tenant:
        return (
            "malformed",
            f"this is tenant `{tenant}`, not `{intent.tenant[:NAME_CHARS_MAX]}`; name the tenant you write to",
        )
    if len(intent.risk_tags) > TAGS_MAX or not all(0 < len(tag) <= TAG_CHARS_MAX for tag in intent.risk_tags):
        return "malformed", f"an intent has at most {TAGS_MAX} tags of 1 to {TAG_CHARS_MAX} characters each"
    misspelt = check_topic_and_tags(intent.topic, intent.risk_tags) or check_ids(intent)
    if misspelt is not None:
        return "malformed", misspelt
    if intent.constraints != NO_CONSTRAINTS and not intent.agent_id.startswith(WORKFLOW):
        # Constraints also choose a worker's credentials. Those of a workflow were checked when it was published.
        return "malformed", "only workflow steps may set constraints; leave them out"
    if intent.constraints != NO_CONSTRAINTS and not _is_json_object(intent.constraints):
        return "malformed", "the constraints must be a JSON object of at most 4,096 characters; leave them out"
    for name, pattern in (("runner_id", RUNNER_ID), ("terms_hash", "[0-9a-f]{32}"), ("conversation_id", ID)):
        if (value := getattr(intent, name)) is not None and not re.fullmatch(pattern, value):
            return "malformed", f"`{name}` must match `{pattern}`; leave it out"
    if intent.user_source != "agent" and not intent.on_behalf_of:
        return "malformed", "an authenticated user needs an id; name the user in `on_behalf_of`"
    if intent.confidence is not None and not 0.0 <= intent.confidence <= 1.0:
        return "malformed", f"confidence `{intent.confidence}` must be between 0 and 1"
    return None


def _is_json_object(constraints: str) -> bool:
    """Return whether a text is a JSON object. The policy checks what the constraints mean."""
    try:
        return len(constraints) <= CONSTRAINTS_CHARS_MAX and isinstance(parse_strict(constraints.encode()), dict)
    except (BadPayload, UnicodeEncodeError):
        return False


def _check_topic_limit(state: GateState, topic: str, at_ms: int, topics_max: int) -> Fault | None:
    """Count a topic against the day's limit, because the gate keeps state for each topic."""
    if state.day != at_ms // DAY_MS:
        state.day, state.topics_today = at_ms // DAY_MS, []
    # SHA-256, because an agent could make topics collide under a weaker hash.
    topic_hash = int.from_bytes(hashlib.sha256(topic.encode("utf-8", "surrogatepass")).digest()[:8])
    if topic_hash in state.topics_today:
        return None
    if len(state.topics_today) >= topics_max:
        message = f"more than {topics_max} different topics today; put what varies into the payload"
        return "topics_per_day_max", message
    state.topics_today = [*state.topics_today, topic_hash]
    return None


def check_rate_limit(ctx: GateContext) -> Fault | None:
    """Count an intent against the agent's limit per minute, and return a fault if it is over. Duplicates count too."""
    state, limit = ctx.state, ctx.control.settings.intents_per_min_max
    minute = ctx.at_ms // 60_000
    if state.minute != minute:
        state.minute, state.minute_intents = minute, 0
    state.minute_intents += 1
    if state.minute_intents <= limit:
        return None
    return "intents_per_min_max", f"more than {limit} intents in this minute; wait a minute"


def check_limits(ctx: GateContext, intent: Intent) -> Fault | None:
    """Return a fault if the agent has reached a limit, else None. Counts the topic against the daily limit."""
    limits, state = ctx.control.settings, ctx.state
    size, total = len(intent.payload.content), len(ctx.record.value)
    if total > limits.payload_bytes_max + INTENT_OVERHEAD_BYTES_MAX:
        return "intent_bytes_max", f"the intent has {total} bytes, too many besides its payload; shorten its context"
    if size > limits.payload_bytes_max:
        return (
            "payload_bytes_max",
            f"the payload has {size} bytes, limit {limits.payload_bytes_max}; send a reference to the data",
        )
    if state.in_flight >= limits.in_flight_max:
        return "in_flight_max", f"{state.in_flight} jobs in flight, limit {limits.in_flight_max}; wait for results"
    return _check_topic_limit(state, intent.topic, ctx.at_ms, limits.topics_per_day_max)
