"""Apply the changes that a reviewer made to a payload when approving it. Pure.

For example, an agent asks to refund 400 USD, and the reviewer approves with `--edit refund.amount_usd=40`. The gate
builds a new intent with the changed payload and a new job hash. It then judges that intent again, so an edit cannot get
around the policy. Only the edited job is granted.
"""

from __future__ import annotations

import msgspec

from sluicegate.processors.gate.state import GateContext
from sluicegate.schemas.errors import BadPayload, KeyErased, SealingError
from sluicegate.schemas.events import Intent, Resolution, Sealed
from sluicegate.schemas.key_ids import parse_key_id
from sluicegate.schemas.payload import edit_payload, hash_payload, job_hash, parse_strict
from sluicegate.schemas.sealing import AES_256_GCM


def get_edited_intent(ctx: GateContext, intent: Intent, event: Resolution) -> Intent | str:
    """Return the intent with a resolution's edits and a new hash, or a message that says why the edits fail.

    The desk has checked that the rules allow edits of these paths, but it cannot read the encrypted values. Raises
    KeyErased.
    """
    return intent if event.edits is None else ctx.control.read_sealed(apply_edits, ctx, intent, event, event.edits)


def apply_edits(ctx: GateContext, intent: Intent, event: Resolution, edits: Sealed) -> Intent | str:
    """Apply encrypted edits to an intent's payload. Return the new intent, or a message that says why they fail."""
    try:
        if edits.algorithm == AES_256_GCM and parse_key_id(edits.key_id).request:  # the gate never gets this key
            return "the approved edits are encrypted with the key of a held output"
        values = parse_strict(ctx.control.keys.open(edits)[0])
    except KeyErased:
        raise
    except (SealingError, BadPayload) as error:
        return f"the approved edits cannot be read: {error}"
    if not isinstance(values, dict) or sorted(values) != event.edited:
        return "the approved edits are not the ones that the desk checked"
    edited = edit_payload(*ctx.control.keys.open(intent.payload), values, event.request_id)
    if isinstance(edited, str):
        return edited
    content, new_salt = edited
    if event.edited_sha256 not in (None, hash_payload(content, new_salt)):
        return "the approved edits do not give the payload that the reviewer signed"
    if len(content) > ctx.control.settings.payload_bytes_max:
        return f"the edited payload has {len(content)} bytes, limit {ctx.control.settings.payload_bytes_max}"
    digest = job_hash(content, intent.topic, intent.agent_id, intent.risk_tags, new_salt)
    sealed = ctx.control.keys.seal(content, new_salt, intent.payload.key_id, event.request_id)
    return msgspec.structs.replace(intent, payload=sealed, job_hash=digest)
