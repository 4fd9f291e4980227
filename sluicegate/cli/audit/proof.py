"""Write and check the proof of one job, so that an outsider can audit the job without access to the log.

A *proof* is a file with the job's records and the hashes that connect them to a signed checkpoint of the log:

    sluicegate audit job refund-17 --proof refund-17.json      # the operator: `write_proof`
    sluicegate keys public > log.key                           # the operator sends this key separately
    sluicegate verify --proof refund-17.json --key log.key     # the outsider: `verify_proof`

This module reads the files and prints the result. The checks are in `processors/verify/proof.py`, and
docs/guides/proofs.md describes the format. Slow imports are inside the functions, so that other commands start quickly.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Final

import typer

from sluicegate.cli import output
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput, NoSuchJob
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.processors.verify.proven_job import ProofReport
    from sluicegate.schemas.events import Event
    from sluicegate.streams.log.notes import NoteKey

FILE_BYTES_MAX: Final = 256 * 1024 * 1024
_OMITTED_EVENTS: Final = (
    "ApprovalRequest",
    "Verdict",
    "ModelVerdict",
    "Viewed",
    "Handling",
    "Resolution",
    "Question",
    "RequestAnswered",
    "RequestWithdrawn",
    "Started",
    "Confirmation",
    "Delivery",
    "LoginChecked",
    "TimerFired",
    "Compared",
    "LookupAwaited",
    "PrivateFacts",
    "ComparisonAnswered",
    "Relay",
    "Relayed",
    "RequestTitled",
    "PermitCommandForwarded",
    "PermitsRecalled",
    "Correction",
    "CorrectionForwarded",
    "Progressed",
)
"""The event types that the printed history of a job leaves out. --json includes them.

Each is either internal, or an input whose content is repeated by the event that answers it.
"""


def write_proof(out: Output, job: str, file: Path, agent: str, log: Path | None, *, with_payload: bool) -> None:
    """Write the proof of a job into a new file. Exits 1 when the log holds nothing about it."""
    from sluicegate.admin.proofs import add_payloads, fetch_proof
    from sluicegate.files.atomic import write_atomically
    from sluicegate.processors.tree.proof import has_plain_content
    from sluicegate.processors.verify.proof import decode_records
    from sluicegate.streams.keys.seeds import create_auditor_keyring

    if file.exists():
        raise BadInput(f"`{file}` exists; give a new name")
    settings = load_settings()
    try:
        with out.track("making the proof"):
            proof = fetch_proof(settings, job, agent, log, with_content=with_payload)
    except NoSuchJob as error:
        out.print_json({"job_id": job, "records": 0, "file": None})
        out.say(str(error))
        raise typer.Exit(output.NEGATIVE) from None
    if with_payload:
        add_payloads(proof, create_auditor_keyring(settings))
    try:
        write_atomically(file, proof.encode())
    except OSError as error:
        raise BadInput(f"`{file}` cannot be written ({error.strerror}); give another file") from None
    out.print_json({"job_id": job, "agent_id": proof.agent_id, "records": len(proof.records), "file": str(file)})
    if not with_payload:
        content = "but no readable payload"
    elif any(has_plain_content(event) for _, event in decode_records(proof)):
        content = "and, since it is not encrypted, the PAYLOAD and any OUTPUT in clear, also one that is held"
    else:
        content = "and the PAYLOAD in clear"
    out.say(
        f"{escape_line(str(file))} has {len(proof.records)} records of job {escape_line(job)}, the policy, {content}"
    )
    out.suggest(
        "send the file, and send the output of `sluicegate keys public` through another channel; the recipient runs: "
        "sluicegate verify --proof FILE --key KEY_FILE"
    )


def read_file(path: Path) -> bytes:
    """Return the content of an untrusted file. Raises BadInput if the file is unreadable or too large."""
    try:
        with path.open("rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise BadInput(f"`{path}` cannot be read ({error.strerror}); give another file") from None
    if len(content) > FILE_BYTES_MAX:
        raise BadInput(f"`{path}` has more than {FILE_BYTES_MAX} bytes; give another file")
    return content


def read_keys(path: Path) -> list[NoteKey]:
    """Return the public keys in a file that holds the output of `sluicegate keys public`. Raises BadInput."""
    from sluicegate.streams.log.notes import parse_keys

    content = read_file(path)
    encoding = "utf-16" if content.startswith((b"\xff\xfe", b"\xfe\xff")) else "utf-8-sig"  # as Windows may save it
    return parse_keys(content.decode(encoding, "replace"), str(path))


def verify_proof(out: Output, file: Path, key_file: Path | None) -> None:
    """Check a proof and print the history of its job. Exits 1 if a check fails."""
    from sluicegate.processors.clickhouse.tables import to_stored_body
    from sluicegate.processors.verify.proof import check_proof, parse_proof
    from sluicegate.streams.contract.engine import get_position

    if key_file is None:
        raise BadInput("--proof needs --key; ask the log's operator for the output of `sluicegate keys public`")
    keys, proof = read_keys(key_file), parse_proof(read_file(file), str(file))
    report = check_proof(proof, keys)
    if report.faults:
        out.print_json({"proven": False, "faults": report.faults})
        for fault in report.faults:
            out.say(f"mismatch: {fault}")
        out.say("NOT PROVEN: do not trust anything in this file")
        raise typer.Exit(output.NEGATIVE)
    events = [
        {
            "at_ms": record.timestamp_ms,
            "type": type(event).__name__,
            "is_checked": get_position(record) not in report.unchecked,
            "event": to_stored_body(event),
        }
        for record, event in report.entries
    ]
    fields = {
        name: getattr(report, name)
        for name in ("log", "log_size", "key_id", "state", "faults", "checked", "not_proven", "payloads")
    }
    out.print_json({"proven": True, "job_id": proof.job_id, "agent_id": proof.agent_id, **fields, "events": events})
    out.say(f"job {escape_line(proof.job_id)} of {escape_line(proof.agent_id)}, in the log {escape_line(report.log)}\n")
    _print_story(out, report)


def _print_story(out: Output, report: ProofReport) -> None:
    from sluicegate.processors.reports.sentences import describe_event
    from sluicegate.streams.contract.engine import get_position
    from sluicegate.text.formatting import format_time

    for record, event in report.entries:
        is_view = getattr(event, "action", None) == "look"  # a reviewer only viewed the request
        if is_view or type(event).__name__ in _OMITTED_EVENTS:
            continue
        time = format_time(record.timestamp_ms)
        unchecked_mark = "*" if get_position(record) in report.unchecked else " "
        out.say(f"{time} {unchecked_mark} {describe_event(_shorten(event))}{_format_facts(event)}")
    for payload in report.payloads:
        whose = "after a reviewer's edit" if payload.is_edited else "as the agent sent it"
        out.say(f"\nthe payload, {whose}: {escape_line(json.dumps(payload.value, ensure_ascii=False))}")
    included = (
        f"these {len(report.entries)} records are among the first {report.log_size} of the log, "
        f"which your key {report.key_id} has signed"
    )
    out.say("\n".join(["\nchecked:", *(f"- {line}" for line in (included, *report.checked))]))
    out.say("\n".join(["\nthis file does not prove:", *(f"- {line}" for line in report.not_proven)]))
    out.say(
        "\nproven: no record was changed, and the records are consistent; the job's last state in this file is "
        f"`{report.state}`"
    )


def _shorten(event: Event) -> Event:
    """Leave out how the policy differed from the one before: that is long, and not about this job."""
    from msgspec.structs import replace

    from sluicegate.schemas.events import Command

    return replace(event, difference=[]) if isinstance(event, Command) else event


def _format_facts(event: Event) -> str:
    from sluicegate.processors.reports.sentences import format_field
    from sluicegate.schemas.events import Decision

    if not isinstance(event, Decision):
        return ""
    lists = {"facts": event.facts, "findings": [] if event.reading is None else event.reading.findings}
    return "".join(f"; {name}: {format_field(name, entries)}" for name, entries in lists.items() if entries)
