"""Keep an agent from passing off a user that it only claims as an authenticated one. Pure.

An agent with a Kafka login can write any `user_source` into its intent. The gate therefore refuses the intent unless it
comes with a proof, and all later code can trust the field:

    token        the agent API has signed the record too
    front_end    the same, or the intent's session has a signed request that names the user

A workflow's intent needs no proof, because the workflow processor has checked the trigger of its run.
"""

from __future__ import annotations

from sluicegate.processors.gate.state import GateContext, load_job
from sluicegate.schemas.end_users import EndUser, get_user
from sluicegate.schemas.events import Intent
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.signed_requests import peek_user, verify_claims
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import INTENTS
from sluicegate.streams.keys.identity import get_countersignature


def needs_countersignature(intent: Intent, record: Record) -> bool:
    """Return whether the user of an intent, which ``record`` has brought, rests on the agent API's signature."""
    if intent.user_source == "agent" or intent.agent_id.startswith(WORKFLOW):
        return False
    return intent.user_source == "token" or bool(get_countersignature(record.headers))


def needs_signed_user_check(ctx: GateContext, intent: Intent) -> bool:
    """Return whether an intent's user must be compared with its signed request.

    That happens only when the job arrives, because the signed request may expire while the job waits.
    """
    may_be_signed = intent.user_source == "front_end" or bool(ctx.control.policy.front_end_keys)
    if not may_be_signed or ctx.record.topic != INTENTS or intent.agent_id.startswith(WORKFLOW):
        return False
    return not needs_countersignature(intent, ctx.record) and load_job(ctx, intent.job_id) is None


def matches_signed_user(ctx: GateContext, intent: Intent, signed_request: str) -> bool:
    """Return whether an intent has the user that a front end has signed, or neither of the two has a signed user."""
    if (user_id := peek_user(signed_request)) is None:
        return intent.user_source != "front_end"
    keys = ctx.control.policy.front_end_keys.values()
    claims = verify_claims(signed_request, keys, intent.agent_id, intent.correlation_id, ctx.record.timestamp_ms)
    return bool(claims) and get_user(intent) == EndUser(user_id, "front_end")
