"""`sluicegate audit job --evidence`: everything about one job, in a folder that can be read without Sluicegate."""

from __future__ import annotations

import base64
import hashlib
import json
from pathlib import Path
from typing import TYPE_CHECKING, Final

import typer

from sluicegate.cli import output
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.safe_text import escape_line

if TYPE_CHECKING:
    from collections.abc import Mapping

    from sluicegate.processors.verify.evidence import EvidenceRecord, JobEvidence
    from sluicegate.schemas.events import SnapshotPublished
    from sluicegate.streams.contract.engine import Record
    from sluicegate.streams.log.reading import PartitionId
    from sluicegate.streams.settings import Settings

EXPLANATION_FILE: Final = "explanation.html"
CHECKSUMS_FILE: Final = "SHA256SUMS"
EVENTS_FILE: Final = "events.jsonl"
TITLE_FILE: Final = "title.json"
DIGEST_CHARS: Final = 12
"""The length of the digest prefix that names a snapshot's folder."""
PEM: Final = "-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----\n"
ED25519_DER: Final = bytes.fromhex("302a300506032b6570032100")
"""What precedes the 32 bytes of an Ed25519 public key in its SubjectPublicKeyInfo (RFC 8410)."""


def write_evidence(out: Output, job: str, folder: Path, agent: str, log: Path | None) -> None:
    """Write the evidence of a job into a new folder. Exits 1 when the log holds nothing about it."""
    if folder.exists():
        raise BadInput(f"`{folder}` exists; give a new folder")
    settings = load_settings()
    from sluicegate.cli.audit.evidence_page import render_explanation
    from sluicegate.processors.verify.evidence import collect_evidence
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.contract.registry import get_registry
    from sluicegate.streams.keys.folder import load_trusted_keys
    from sluicegate.streams.log.reading import get_time_order

    with out.show_status("reading the log"):
        tenant, start_offsets, records = _read_all_records(settings, log)
        records.sort(key=get_time_order)
        codec = Codec(get_registry(settings.registry_url))
        evidence = collect_evidence(records, codec, tenant, job, agent, load_trusted_keys(settings))
    if evidence is None:
        out.print_json({"job_id": job, "events": 0, "folder": None})
        out.say(f"the log holds nothing about job `{escape_line(job)}`")
        raise typer.Exit(output.NEGATIVE)
    evidence = _add_title(out, settings, evidence)
    files = build_files(evidence)
    missing = describe_missing_ranges(start_offsets)
    files[EXPLANATION_FILE] = render_explanation(evidence, tenant, missing).encode()
    sums = [f"{hashlib.sha256(content).hexdigest()}  {name}\n" for name, content in sorted(files.items())]
    files[CHECKSUMS_FILE] = "".join(sums).encode()
    _write_files(folder, files)
    out.print_json({"job_id": job, "events": len(evidence.records), "folder": str(folder), "title": evidence.title})
    if missing:
        out.note(
            f"warning: the beginning of the log is missing ({missing[0]}); if there is an archive, set `archive_dir`"
        )
    out.say(f"{len(evidence.records)} events of job {escape_line(job)} written to {escape_line(str(folder))}")
    out.suggest(f"open {folder / EXPLANATION_FILE}")


def _add_title(out: Output, settings: Settings, evidence: JobEvidence) -> JobEvidence:
    from sluicegate.processors.verify.evidence import add_title
    from sluicegate.streams.keys.folder import load_service_signer
    from sluicegate.streams.keys.titles import create_title_reader

    try:
        return add_title(evidence, create_title_reader(settings, lambda: load_service_signer(settings, "auditor")))
    except Unavailable as error:
        out.note(f"warning: {error}")
        return evidence


def describe_missing_ranges(start_offsets: Mapping[PartitionId, int]) -> list[str]:
    """The parts that are missing from topics that should be kept forever."""
    from sluicegate.streams.contract.topics import FOREVER, get_topic_spec

    truncated = [
        partition_id
        for partition_id, start in sorted(start_offsets.items())
        if start and get_topic_spec(partition_id[0]).retention_ms == FOREVER
    ]
    return [
        f"{topic}, partition {partition}, before offset {start_offsets[topic, partition]}"
        for topic, partition in truncated
    ]


def _read_all_records(settings: Settings, log: Path | None) -> tuple[str, Mapping[PartitionId, int], list[Record]]:
    if log is None:
        from sluicegate.streams.log.reading import read_log

        whole_log = read_log(settings)
        return settings.tenant, whole_log.starts, whole_log.records
    from sluicegate.streams.log.copy import read_header, read_records

    tenant, _, start_offsets = read_header(log)
    return tenant, start_offsets, list(read_records(log))


def build_files(evidence: JobEvidence) -> dict[str, bytes]:
    """The files of a job's evidence by name, without the explanation and the checksums."""
    files = {
        EVENTS_FILE: b"".join([_format_event_line(number, item) for number, item in enumerate(evidence.records, 1)])
    }
    for number, item in enumerate(evidence.records, 1):
        files[format_record_path(number, item)] = item.record.value
        if item.signature is not None and item.signature.public_key is not None:
            files[f"{format_signed_path(number)}.message"] = item.signature.message
            files[f"{format_signed_path(number)}.signature"] = item.signature.signature
            key = base64.b64encode(ED25519_DER + base64.b64decode(item.signature.public_key)).decode()
            files[format_key_path(item)] = PEM.format(key).encode()
    for snapshot in evidence.snapshots.values():
        files |= _build_policy_files(snapshot)
    if evidence.title is not None:
        files[TITLE_FILE] = output.to_json(evidence.title).encode() + b"\n"
    return files


def _build_policy_files(snapshot: SnapshotPublished) -> dict[str, bytes]:
    import yaml

    from sluicegate.processors.verify.evidence import parse_snapshot_documents

    folder = format_policy_path(snapshot)
    files = {f"{folder}/snapshot.json": snapshot.documents.encode()}
    for name, document in parse_snapshot_documents(snapshot).items():
        files[f"{folder}/{sanitize_file_name(name)}"] = yaml.safe_dump(
            document, allow_unicode=True, sort_keys=False
        ).encode()
    return files


def _format_event_line(number: int, item: EvidenceRecord) -> bytes:
    from sluicegate.streams.log.tables import to_stored_body, to_text

    record = item.record
    line = {
        "number": number,
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "appended_at_ms": record.timestamp_ms,
        "key": to_text(record.key),
        "type": item.kind,
        "sha256": item.sha256,
        "file": format_record_path(number, item),
        "signed_by": None if item.signature is None else item.signature.key_id,
        "event": to_stored_body(item.event),
    }
    return json.dumps(line, ensure_ascii=True).encode() + b"\n"


def _write_files(folder: Path, files: dict[str, bytes]) -> None:
    try:
        folder.mkdir(mode=0o700, parents=True)
        for name, content in files.items():
            path = folder / name
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            path.write_bytes(content)
    except OSError as error:
        raise BadInput(f"`{folder}` cannot be written ({error.strerror}); give another folder") from None


def format_record_path(number: int, item: EvidenceRecord) -> str:
    """The file with the exact value of a record."""
    record = item.record
    return f"records/{number:04}-{record.topic}-{record.partition}-{record.offset}.avro"


def format_signed_path(number: int) -> str:
    """Return the path, without suffix, of the files with the signed message and the signature."""
    return f"signed/{number:04}"


def format_key_path(item: EvidenceRecord) -> str:
    """The file with the public key of a signature. A signer with two keys has two files."""
    assert item.signature is not None
    assert item.signature.public_key is not None
    fingerprint = hashlib.sha256(item.signature.public_key.encode()).hexdigest()[:6]
    return f"keys/{sanitize_file_name(item.signature.key_id)}-{fingerprint}.pem"


def format_policy_path(snapshot: SnapshotPublished) -> str:
    """The folder with the documents of a snapshot."""
    return f"policy/{snapshot.digest[:DIGEST_CHARS]}"


def sanitize_file_name(name: str) -> str:
    """A name that is safe as a file name in a shell."""
    return "".join([char if char.isascii() and (char.isalnum() or char in "._") else "-" for char in name])
