"""Limit what an enrolled ticket system may send to the desk. Pure.

A ticket system signs in the name of the people listed for it under `ticket_systems` in `reviewers.yaml`. It may report
that such a person has viewed a request, and the person's verdict, which must name its ticket. Anything else, such as a
claim or a delegation, is refused.
"""

from __future__ import annotations

import re

from sluicegate.files.names import ID
from sluicegate.processors.desk.eligibility import Fault
from sluicegate.processors.desk.state import DeskContext
from sluicegate.schemas.events import Event, Handling, Verdict, Viewed
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.keys.identity import KEY_ID, check_signature, parse_principal
from sluicegate.streams.keys.members import TICKETS, build_key_lookup, find_signing_member


def find_ticket_system(ctx: DeskContext) -> tuple[str, str] | None:
    """Return the name of the ticket system that signed the input and the person it signed for, or None.

    This does not check whether the system may speak for that person.
    """
    record, members = ctx.record, ctx.control.state.members
    key_id = dict(record.headers).get(KEY_ID, b"").decode(errors="replace")
    member = find_signing_member(members, key_id, record.timestamp_ms)
    if member is None or member.role != TICKETS:
        return None
    keys = build_key_lookup({}, members, record.timestamp_ms, TICKETS)
    topic = to_kafka_name(ctx.control.tenant, record.topic)
    is_signed = check_signature(record.headers, topic, record.key, record.value, keys).code is None
    return (member.name, parse_principal(key_id)[1]) if is_signed else None


def check_ticket_input(ctx: DeskContext, event: Event, code: str | None) -> Fault | None:
    """Return a fault if a ticket system may not send this input, or if a verdict has a malformed ticket id.

    ``code`` is the refusal code from the check of the input's signature, or None if that check passed.
    """
    if code is None and isinstance(event, Verdict) and event.ticket is not None and not re.fullmatch(ID, event.ticket):
        return "incomplete", "`ticket` must be an id of 1 to 200 characters without blanks"
    if (found := find_ticket_system(ctx)) is None:
        return None
    system, person = found
    if code == "unknown_key":
        advice = "list them under `ticket_systems` in reviewers.yaml"
        return "wrong_signer", f"the ticket system `{system}` may not speak for `{person[:100]}`; {advice}"
    if isinstance(event, Verdict):
        return None if event.ticket else ("incomplete", "a verdict from a ticket system needs `ticket`; send its id")
    if isinstance(event, Viewed) or (isinstance(event, Handling) and event.action == "look"):
        return None
    return "wrong_signer", f"the ticket system `{system}` may report only looks and verdicts; use the web UI for this"
