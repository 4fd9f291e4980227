"""`sluicegate audit job --evidence`: everything about one job, in a folder that can be read without Sluicegate."""

from __future__ import annotations

import base64
import hashlib
import json
from pathlib import Path
from typing import TYPE_CHECKING, Final

import typer

from sluicegate.cli import output
from sluicegate.cli.configuration import settings
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.safe_text import escape_line

if TYPE_CHECKING:
    from collections.abc import Mapping

    from sluicegate.processors.verify.evidence import JobEvidence, Piece
    from sluicegate.schemas.events import SnapshotPublished
    from sluicegate.streams.contract.engine import Record
    from sluicegate.streams.log.reading import Place
    from sluicegate.streams.settings import Settings

PAGE: Final = "explanation.html"
SUMS: Final = "SHA256SUMS"
EVENTS: Final = "events.jsonl"
TITLE: Final = "title.json"
DIGEST_CHARS: Final = 12
"""How much of a snapshot's digest names its folder."""
PEM: Final = "-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----\n"
ED25519_DER: Final = bytes.fromhex("302a300506032b6570032100")
"""What stands before the 32 bytes of an Ed25519 public key in its SubjectPublicKeyInfo (RFC 8410)."""


def write_evidence(out: Output, job: str, to: Path, agent: str, log: Path | None) -> None:
    """Write the evidence of a job into a new folder. Exits 1 when the log holds nothing about it."""
    if to.exists():
        raise BadInput(f"`{to}` exists; give a new folder")
    found = settings()
    from sluicegate.cli.audit.evidence_page import page_of
    from sluicegate.processors.verify.evidence import evidence_of
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.contract.registry import registry_for
    from sluicegate.streams.keys.folder import trusted_keys
    from sluicegate.streams.log.reading import by_time

    with out.working("reading the log"):
        tenant, starts, records = _records(found, log)
        records.sort(key=by_time)
        codec = Codec(registry_for(found.registry_url))
        case = evidence_of(records, codec, tenant, job, agent, trusted_keys(found))
    if case is None:
        out.result({"job_id": job, "events": 0, "folder": None})
        out.say(f"the log holds nothing about job `{escape_line(job)}`")
        raise typer.Exit(output.NEGATIVE)
    case = _titled(out, found, case)
    files = files_of(case)
    gone = gone_of(starts)
    files[PAGE] = page_of(case, tenant, gone).encode()
    sums = [f"{hashlib.sha256(content).hexdigest()}  {name}\n" for name, content in sorted(files.items())]
    files[SUMS] = "".join(sums).encode()
    _write(to, files)
    out.result({"job_id": job, "events": len(case.pieces), "folder": str(to), "title": case.title})
    if gone:
        out.note(f"warning: the beginning of the log is missing ({gone[0]}); if there is an archive, set `archive_dir`")
    out.say(f"{len(case.pieces)} events of job {escape_line(job)} written to {escape_line(str(to))}")
    out.next(f"open {to / PAGE}")


def _titled(out: Output, found: Settings, case: JobEvidence) -> JobEvidence:
    from sluicegate.processors.verify.evidence import with_title
    from sluicegate.streams.keys.folder import service_signer
    from sluicegate.streams.keys.titles import title_reader

    try:
        return with_title(case, title_reader(found, lambda: service_signer(found, "auditor")))
    except Unavailable as error:
        out.note(f"warning: {error}")
        return case


def gone_of(starts: Mapping[Place, int]) -> list[str]:
    """The parts that are missing from topics that should be kept for ever."""
    from sluicegate.streams.contract.topics import FOR_EVER, spec_of

    gone = [place for place, start in sorted(starts.items()) if start and spec_of(place[0]).retention_ms == FOR_EVER]
    return [f"{topic}, partition {partition}, before offset {starts[topic, partition]}" for topic, partition in gone]


def _records(found: Settings, log: Path | None) -> tuple[str, Mapping[Place, int], list[Record]]:
    if log is None:
        from sluicegate.streams.log.reading import read_log

        read = read_log(found)
        return found.tenant, read.starts, read.records
    from sluicegate.streams.log.copy import read_head, read_records

    tenant, _, starts = read_head(log)
    return tenant, starts, list(read_records(log))


def files_of(case: JobEvidence) -> dict[str, bytes]:
    """The files of a job's evidence by name, without the explanation and the checksums."""
    files = {EVENTS: b"".join([_line(number, piece) for number, piece in enumerate(case.pieces, 1)])}
    for number, piece in enumerate(case.pieces, 1):
        files[record_name(number, piece)] = piece.record.value
        if piece.signature is not None and piece.signature.public_key is not None:
            files[f"{signed_name(number)}.message"] = piece.signature.message
            files[f"{signed_name(number)}.signature"] = piece.signature.signature
            key = base64.b64encode(ED25519_DER + base64.b64decode(piece.signature.public_key)).decode()
            files[key_name(piece)] = PEM.format(key).encode()
    for snapshot in case.snapshots.values():
        files |= _policy(snapshot)
    if case.title is not None:
        files[TITLE] = output.json_text(case.title).encode() + b"\n"
    return files


def _policy(snapshot: SnapshotPublished) -> dict[str, bytes]:
    import yaml

    from sluicegate.processors.verify.evidence import documents_of

    folder = policy_folder(snapshot)
    files = {f"{folder}/snapshot.json": snapshot.documents.encode()}
    for name, document in documents_of(snapshot).items():
        files[f"{folder}/{plain_name(name)}"] = yaml.safe_dump(document, allow_unicode=True, sort_keys=False).encode()
    return files


def _line(number: int, piece: Piece) -> bytes:
    from sluicegate.streams.log.tables import body_of, text_of

    record = piece.record
    line = {
        "number": number,
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "appended_at_ms": record.timestamp_ms,
        "key": text_of(record.key),
        "type": piece.kind,
        "sha256": piece.sha256,
        "file": record_name(number, piece),
        "signed_by": None if piece.signature is None else piece.signature.key_id,
        "event": body_of(piece.event),
    }
    return json.dumps(line, ensure_ascii=True).encode() + b"\n"


def _write(folder: Path, files: dict[str, bytes]) -> None:
    try:
        folder.mkdir(mode=0o700, parents=True)
        for name, content in files.items():
            path = folder / name
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            path.write_bytes(content)
    except OSError as error:
        raise BadInput(f"`{folder}` cannot be written ({error.strerror}); give another folder") from None


def record_name(number: int, piece: Piece) -> str:
    """The file with the exact value of a record."""
    record = piece.record
    return f"records/{number:04}-{record.topic}-{record.partition}-{record.offset}.avro"


def signed_name(number: int) -> str:
    """The files with the signed message and the signature, without their endings."""
    return f"signed/{number:04}"


def key_name(piece: Piece) -> str:
    """The file with the public key of a signature. Whoever had two keys has two files."""
    assert piece.signature is not None
    assert piece.signature.public_key is not None
    told = hashlib.sha256(piece.signature.public_key.encode()).hexdigest()[:6]
    return f"keys/{plain_name(piece.signature.key_id)}-{told}.pem"


def policy_folder(snapshot: SnapshotPublished) -> str:
    """The folder with the documents of a snapshot."""
    return f"policy/{snapshot.digest[:DIGEST_CHARS]}"


def plain_name(name: str) -> str:
    """A name that is safe as a file name in a shell."""
    return "".join([sign if sign.isascii() and (sign.isalnum() or sign in "._") else "-" for sign in name])
