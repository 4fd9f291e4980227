"""Check that a trusted gate has signed a grant, and that no operator has revoked the grant. Pure.

Without the signature check, anybody who can write to a topic of grants could make a worker run a job that policy never
judged. A revocation is an operator's command for a scope, such as `agent:deployer`. It invalidates the grants in that
scope that the gate issued before it had read the command.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from sluicegate.grants.decision import WorkerControl
from sluicegate.schemas.events import Grant, Lookup
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.keys.identity import Verifier, check_signature
from sluicegate.streams.keys.members import Member, build_key_lookup


def find_signature_fault(
    record: Record,
    tenant: str,
    gates: Mapping[str, Verifier],
    members: Mapping[str, Member],
    renewals_ms: Sequence[int] = (),
) -> tuple[str, str] | None:
    """Return an error code and a message if a grant is not signed by a trusted gate. Otherwise return None.

    ``renewals_ms`` are the times at which the tenant's keys were renewed, in milliseconds.
    """
    topic = to_kafka_name(tenant, record.topic)
    keys = build_key_lookup(gates, members, record.timestamp_ms, "gate", renewals_ms=renewals_ms)
    checked = check_signature(record.headers, topic, record.key, record.value, keys)
    if checked.code is None and checked.principal is not None and checked.principal.kind == "gate":
        return None
    return "grant_unsigned", f"it is not signed by a gate that this worker trusts ({checked.code or 'wrong_signer'})"


def get_grant_scope(grant: Grant | Lookup) -> tuple[str, str, list[str], str, list[str]]:
    """Return what the scopes of commands are matched against: agent, topic, risk tags, job and earlier agents."""
    return grant.agent_id, grant.topic, grant.judged_tags, grant.job_id, grant.earlier_agent_ids


def describe_revocation(grant: Grant | Lookup, control: WorkerControl) -> str | None:
    """Return a message that says who revoked a grant, or None if it is not revoked."""
    revocation = control.find_revocation(grant.control_offset, *get_grant_scope(grant))
    if revocation is None:
        return None
    return f"`{revocation.by}` revoked `{revocation.scope}` (command `{revocation.command_id}`)"
