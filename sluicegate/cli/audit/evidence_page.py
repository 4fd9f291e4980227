"""The explanation in a job's evidence: one page without scripts, with commands to check it.

It is HTML, not Markdown, because HTML can escape an agent's text safely and needs only a browser.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.cli.audit.evidence import (
    CHECKSUMS_FILE,
    EVENTS_FILE,
    format_key_path,
    format_policy_path,
    format_record_path,
    format_signed_path,
)
from sluicegate.cli.audit.report_html import load_template
from sluicegate.processors.reports.sentences import describe_event
from sluicegate.processors.verify.evidence import get_document
from sluicegate.schemas.events import Verdict
from sluicegate.schemas.formatting import format_count, format_time
from sluicegate.schemas.ids import AGENT_POOL, NOT_ENFORCED

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from sluicegate.processors.verify.evidence import EvidenceRecord, JobEvidence
    from sluicegate.schemas.events import RuleRef, SnapshotPublished

TEMPLATE: Final = "evidence.html"
VERIFIED: Final = "Signature Verified Successfully"
"""What openssl prints for a valid signature."""


class ShellCheck(msgspec.Struct, frozen=True):
    """A shell command for a reader, and what it prints if nothing was changed."""

    about: str
    command: str
    prints: str


def render_explanation(evidence: JobEvidence, tenant: str, gone: Sequence[str] = ()) -> str:
    """Render the HTML. Untrusted text is escaped and made visible. ``gone`` names the missing parts of the log."""
    numbers = {id(piece): number for number, piece in enumerate(evidence.pieces, 1)}
    template = load_template(
        TEMPLATE,
        moment=format_time,
        counted=format_count,
        sentence=describe_event,
        number=lambda piece: numbers[id(piece)],
    )
    verdicts = {piece.event.verdict_id: piece for piece in evidence.pieces if isinstance(piece.event, Verdict)}
    return template.render(
        case=evidence,
        tenant=tenant,
        gone=gone,
        warning=NOT_ENFORCED
        if any(getattr(piece.event, "pool", "") == AGENT_POOL for piece in evidence.of("Decision"))
        else "",
        events_file=EVENTS_FILE,
        folders={name: format_policy_path(snapshot) for name, snapshot in evidence.snapshots.items()},
        rule_text=lambda name, rule: _format_rule(evidence.snapshots.get(name), rule),
        verdicts=verdicts,
        people=_find_named_people(evidence),
        signed=[(numbers[id(piece)], piece) for piece in evidence.pieces if piece.signature is not None],
        checks=_build_checks(evidence, numbers),
    )


def _format_rule(snapshot: SnapshotPublished | None, rule: RuleRef) -> list[str]:
    """The lines of a rule in its snapshot; none if it is in no list of rules."""
    import yaml

    rules = get_document(snapshot, rule.layer).get("rules") if snapshot is not None else None
    matches = [entry for entry in rules or () if isinstance(entry, dict) and entry.get("id") == rule.id]
    return yaml.safe_dump(matches, allow_unicode=True, sort_keys=False).splitlines() if matches else []


def _find_named_people(evidence: JobEvidence) -> list[dict[str, Any]]:
    """Everybody who is named in an event, as the newest snapshot describes them."""
    events_json = json.dumps(
        [
            msgspec.to_builtins(piece.event, builtin_types=(bytes,))
            for piece in evidence.pieces
            if piece.kind != "SnapshotPublished"
        ],
        default=str,
    )
    people: dict[str, dict[str, Any]] = {}
    for snapshot in evidence.snapshots.values():
        people |= {person["id"]: person for person in get_document(snapshot, "reviewers").get("people") or ()}
    return [person for name, person in people.items() if f'"{name}"' in events_json or f'person/{name}"' in events_json]


def _build_checks(evidence: JobEvidence, numbers: Mapping[int, int]) -> list[ShellCheck]:
    """What a reader can check with sha256sum and openssl, first the whole folder."""
    checks = [
        ShellCheck(
            "No file in this folder was changed.",
            f"sha256sum --check --quiet {CHECKSUMS_FILE} && echo unchanged",
            "unchanged",
        )
    ]
    for snapshot in evidence.snapshots.values():
        path = f"{format_policy_path(snapshot)}/snapshot.json"
        about = f"The policy has the digest that the decision names, {snapshot.name}."
        checks.append(ShellCheck(about, f"sha256sum {path}", f"{snapshot.digest}  {path}"))
    for piece in evidence.of("Decision", "Resolution", "Result"):
        number = numbers[id(piece)]
        path = format_record_path(number, piece)
        about = f"Event {number} ({piece.kind}) is the record in the log at {_format_position(piece)}, byte for byte."
        checks.append(ShellCheck(about, f"sha256sum {path}", f"{piece.sha256}  {path}"))
    for number, piece in enumerate(evidence.pieces, 1):
        if piece.signature is None or piece.signature.public_key is None:
            continue
        name, size = format_signed_path(number), len(piece.record.value)
        files = f"-inkey {format_key_path(piece)} -rawin -in {name}.message -sigfile {name}.signature"
        checks.append(
            ShellCheck(
                f"Event {number} ({piece.kind}) was signed by {piece.signature.key_id}.",
                f"openssl pkeyutl -verify -pubin {files}",
                VERIFIED,
            )
        )
        about = "The signed message ends with the record."
        checks.append(ShellCheck(about, f"tail -c {size} {name}.message | sha256sum", f"{piece.sha256}  -"))
    return checks


def _format_position(piece: EvidenceRecord) -> str:
    record = piece.record
    return f"{record.topic}, partition {record.partition}, offset {record.offset}"
