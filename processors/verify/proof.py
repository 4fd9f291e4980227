"""Check the proof of one job with nothing but the log's public key.

The file may have passed through anybody's hands, so nothing in it is trusted until it has been checked in this order:

1. The checkpoint is signed with the reader's key (c2sp.org/signed-note).
2. Each record's audit path leads to the checkpoint's root hash (RFC 9162, section 2.1.3).
3. The same log has signed the file as a whole.
4. The records are decoded, but only with schemas that this release has itself.
5. `JobChecker` checks what the records say.

For example, changing one byte of a verdict fails steps 2 and 3, and removing a reviewer's denial fails step 3. A reader
does this with ``check_proof(parse_proof(content, "proof.json"), keys)``. This module is pure.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from decimal import Decimal
from functools import cache
from typing import Any, Final

import msgspec
import rfc8785

from sluicegate.processors.tree.proof import FORMAT, Proof
from sluicegate.processors.verify.proven_job import JobChecker, ProofReport
from sluicegate.schemas.catalogue import SchemaVersion, list_all_versions, load_schema
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, NewerVersion, Undecodable
from sluicegate.schemas.events import Event
from sluicegate.schemas.versions import LOGIC_VERSION
from sluicegate.streams.contract.engine import Record, get_position
from sluicegate.streams.contract.log_format import (
    build_format_error,
)
from sluicegate.streams.contract.registry import FileRegistry
from sluicegate.streams.keys.identity import parse_public_key
from sluicegate.streams.log.merkle import check_inclusion, hash_record
from sluicegate.streams.log.notes import NoteKey, open_checkpoint, open_note
from sluicegate.text.safe_text import escape_line

_PREVIOUS_FORMAT: Final = "sluicegate.proof.v1"
_REMEDY: Final = "ask for the file of `sluicegate audit job ID --proof FILE` again"


def parse_proof(content: bytes, source: str) -> Proof:
    """Return the proof in the file ``source``. Raises BadInput if it is none, or if it has an older format."""
    try:
        document = json.loads(content, object_pairs_hook=_refuse_repeated_names, parse_float=_parse_number)
        proof = msgspec.json.decode(msgspec.json.encode(document), type=Proof)
        # Base64 has several spellings of the same bytes. Only ours counts, so that no change goes unnoticed.
        is_exact = msgspec.json.decode(msgspec.json.encode(proof)) == document
        proof.build_statement()  # This raises for values that canonical JSON cannot represent.
    except (ValueError, ArithmeticError, RecursionError, msgspec.MsgspecError) as error:
        raise BadInput(
            f"`{source}` is not a proof, or was changed ({escape_line(str(error)[:200])}); {_REMEDY}"
        ) from None
    if proof.format == _PREVIOUS_FORMAT:
        raise build_format_error(f"the proof `{source}`")
    if not is_exact or proof.format != FORMAT:
        raise BadInput(f"`{source}` is not a proof of the format `{FORMAT}`, or was changed; {_REMEDY}")
    return proof


def _parse_number(text: str) -> int | float:
    """Read `7.0` and `7e0` as 7, because JSON tools choose the spelling. Refuse digits that a double would drop."""
    number = float(text)
    if Decimal(text) != Decimal(repr(number)):
        raise ValueError("a number has more digits than its signature covers")
    return int(number) if number.is_integer() else number


def _refuse_repeated_names(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a JSON object. With a repeated name, a person could read another value than the one that was checked."""
    fields = dict(pairs)
    if len(fields) < len(pairs):
        raise ValueError("a name occurs twice in one object")
    return fields


def check_proof(proof: Proof, keys: Sequence[NoteKey]) -> ProofReport:
    """Check a proof against the ``keys`` that its reader trusts. Raises NewerVersion if a later release wrote it.

    If the file itself is not intact, the report has only faults, because nothing in the file can be trusted.
    """
    head = open_checkpoint(proof.checkpoint, keys)
    if head is None:
        causes = (
            "the file was changed, or is from another log, or the log's key was renewed between making the file and "
            "exporting this key"
        )
        return ProofReport(faults=[f"the checkpoint is not signed with this key: {causes}"])
    records = [proven.to_record() for proven in proof.records]
    faults = [
        f"the record at {_format_position(record)} is not the one that the log has"
        for proven, record in zip(proof.records, records, strict=True)
        if not check_inclusion(hash_record(record), proven.leaf, proven.path, head.size, head.root)
    ]
    signing_key = _find_signing_key(proof, keys, head.origin)
    if signing_key is None:
        faults.append("the file was changed after it was signed")
    if signing_key is None or faults:
        return ProofReport(faults=faults)
    try:
        entries = decode_records(proof)
        trusted = {key_id: parse_public_key(key) for key_id, key in proof.keys.items()}
    except (Undecodable, BadInput) as error:
        return ProofReport(faults=[f"the file is signed, but cannot be read: {escape_line(str(error))}"])
    report = JobChecker(proof, signing_key.tenant, trusted, entries).run()
    report.log = head.origin
    report.log_size = head.size
    report.key_id = signing_key.id.hex()
    return report


def _find_signing_key(proof: Proof, keys: Sequence[NoteKey], origin: str) -> NoteKey | None:
    """Return the key of the log ``origin`` that has signed exactly this file, or None if there is no such key."""
    opened = open_note(proof.signature, keys)
    if opened is None:
        return None
    # A signed note may have further signatures, which nobody checks. They would pass as a part of the proven file.
    _, _, signature_lines = proof.signature.rpartition("\n\n")
    if len(signature_lines.splitlines()) > 1:
        return None
    signed_text, key = opened
    if signed_text != proof.build_statement() or key.name != origin:
        return None
    return key


@cache
def _index_own_schemas() -> dict[bytes, SchemaVersion]:
    # The canonical form is what the signature covers. It ignores the order of keys and the spelling of numbers.
    return {rfc8785.dumps(load_schema(version)): version for version in list_all_versions()}


def decode_records(proof: Proof) -> list[tuple[Record, Event]]:
    """Return a proof's records with their events. Raises Undecodable, or NewerVersion for a schema that is not ours."""
    ours = _index_own_schemas()
    versions = {
        number: ours.get(rfc8785.dumps(schema)) for number, schema in proof.schemas.items() if number.isdecimal()
    }
    if None in versions.values():
        raise NewerVersion("this proof has events that this version does not know; install the newest Sluicegate")
    codec = Codec(FileRegistry({int(number): version.id for number, version in versions.items() if version}))
    entries = [(proven.to_record(), codec.decode(proven.value)) for proven in proof.records]
    logic_versions = [getattr(event, "logic_version", None) or 0 for _, event in entries]
    if any(version > LOGIC_VERSION for version in logic_versions):
        raise NewerVersion("this proof was decided by newer logic than this version has; install the newest Sluicegate")
    return entries


def _format_position(record: Record) -> str:
    return escape_line("/".join(map(str, get_position(record)))[:200])
