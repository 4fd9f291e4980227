"""Fetch the proof of a job or a signed checkpoint of the log, for `sluicegate audit`.

A *proof* holds a job's records and the hashes that connect them to a signed checkpoint (docs/guides/proofs.md). It
comes from the projector, or is built from a copy of the log. Encrypted payloads become readable only through
`add_payloads`.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sluicegate.clients.auditor import Auditor
from sluicegate.processors.tree.access import CopyAccess
from sluicegate.processors.tree.proof import OpenPayload, Proof, build_proof
from sluicegate.processors.tree.store import TREE_PARTITION, TreeStore
from sluicegate.processors.tree.writer import TreeWriter
from sluicegate.processors.verify.proof import check_proof, decode_records, parse_proof
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, BadPayload, SealingError, Unavailable
from sluicegate.schemas.events import CheckpointSigned, Decision, Intent, Resolution
from sluicegate.schemas.payload import edit_payload, job_hash, parse_strict
from sluicegate.schemas.sealing import Keyring
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.kafka.connection import await_broker
from sluicegate.streams.keys.folder import load_log_signer, load_public_keys
from sluicegate.streams.keys.logins import AUDITOR_LOGIN, build_kafka_config
from sluicegate.streams.log.copy import load_records, read_header, read_registry
from sluicegate.streams.log.notes import list_log_keys, open_checkpoint
from sluicegate.streams.log.reading import fetch_offset_ranges, read_from
from sluicegate.streams.log.scratch import TempFolder

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

LAST_RECORDS: Final = 100
"""How many records at the end of `log.tree` are searched for a checkpoint."""


def fetch_proof(settings: Settings, job_id: str, agent_id: str, copy: Path | None, *, with_content: bool) -> Proof:
    """Return the proof of a job, without payloads. With ``copy``, the run folder must have the log's key.

    Raises NoSuchJob, BadInput or Unavailable, also if `verify --proof` would find a fault in it.
    """
    if copy is None:
        return parse_proof(
            Auditor(settings).proof(job_id, agent_id, with_content=with_content), "the projector's answer"
        )
    tenant, codec, folder = read_header(copy)[0], Codec(read_registry(copy)), TempFolder()
    if tenant != settings.tenant:
        raise BadInput(
            f"`{copy}` is not a log of tenant `{settings.tenant}`; only its own operator can make its proofs"
        )
    keys = (load_public_keys(settings), load_log_signer(settings))
    with closing(TreeStore(folder.path)) as store:
        writer = TreeWriter(CopyAccess(load_records(copy)), store, codec, tenant, *keys)
        writer.update(read_only=True)
        proof = build_proof(writer, job_id, agent_id, with_content=with_content)
    if faults := check_proof(proof, writer.keys).faults:
        raise BadInput(
            f"the signed records of this job in `{copy}` do not fit together ({faults[0]}); its last checkpoint may "
            "cover only a part of them, so use a newer copy; if the error persists, run `sluicegate verify`"
        )
    return proof


def fetch_checkpoint(settings: Settings) -> str:
    """Return the log's latest signed checkpoint. An enrolled auditor reads it from Kafka. Raises Unavailable."""
    if not settings.is_auditor:
        return Auditor(settings).checkpoint()
    await_broker(build_kafka_config(settings, AUDITOR_LOGIN))  # distinguishes a revoked login from an outage
    codec = Codec(get_registry(settings.registry_url))
    keys = list_log_keys(settings.tenant, load_public_keys(settings))
    starts, ends = fetch_offset_ranges(settings, [TREE_PARTITION])
    starts = {TREE_PARTITION: max(starts[TREE_PARTITION], ends[TREE_PARTITION] - LAST_RECORDS)}
    for record in reversed(list(read_from(settings, starts, ends))):
        event = codec.decode_or_none(record.value)
        if isinstance(event, CheckpointSigned) and open_checkpoint(event.note, keys) is not None:
            return event.note
    raise Unavailable("the log does not end with a signed checkpoint; ask its operator whether the projector runs")


def add_payloads(proof: Proof, keys: Keyring) -> None:
    """Add the job's payload as it was submitted, and as each reviewer edited it.

    Raises BadInput if it is erased, and KeysUnavailable.
    """
    events = [
        event
        for _, event in decode_records(proof)
        if (getattr(event, "job_id", None), getattr(event, "agent_id", None)) == (proof.job_id, proof.agent_id)
    ]
    intents = [event for event in events if isinstance(event, Intent)]
    judged_hashes = {event.job_hash for event in events if isinstance(event, Decision)}
    try:
        payloads = {intent.job_hash: (intent, *keys.open(intent.payload)) for intent in intents}
        for edit in (one for one in events if isinstance(one, Resolution)):
            if edit.edits is not None and edit.job_hash in payloads:
                intent, content, salt = payloads[edit.job_hash]
                edited = edit_payload(content, salt, parse_strict(keys.open(edit.edits)[0]), edit.request_id)
                if not isinstance(edited, str):
                    digest = job_hash(edited[0], intent.topic, intent.agent_id, intent.risk_tags, edited[1])
                    if digest in judged_hashes:
                        payloads[digest] = (intent, *edited)
    except (SealingError, BadPayload) as error:
        raise BadInput(f"the payload cannot be read ({error}); leave out --payload") from None
    proof.payloads = {digest: OpenPayload(content.decode(), salt) for digest, (_, content, salt) in payloads.items()}
