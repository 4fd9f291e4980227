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

    description: str
    command: str
    expected_output: str


def render_explanation(evidence: JobEvidence, tenant: str, gone: Sequence[str] = ()) -> str:
    """Render the HTML. Untrusted text is escaped and made visible. ``gone`` names the missing parts of the log."""
    numbers = {id(item): number for number, item in enumerate(evidence.records, 1)}
    template = load_template(
        TEMPLATE,
        moment=format_time,
        counted=format_count,
        sentence=describe_event,
        number=lambda item: numbers[id(item)],
    )
    verdicts = {item.event.verdict_id: item for item in evidence.records if isinstance(item.event, Verdict)}
    return template.render(
        evidence=evidence,
        tenant=tenant,
        gone=gone,
        warning=NOT_ENFORCED
        if any(getattr(item.event, "pool", "") == AGENT_POOL for item in evidence.of("Decision"))
        else "",
        events_file=EVENTS_FILE,
        folders={name: format_policy_path(snapshot) for name, snapshot in evidence.snapshots.items()},
        rule_text=lambda name, rule: _format_rule(evidence.snapshots.get(name), rule),
        verdicts=verdicts,
        people=_find_named_people(evidence),
        signed=[(numbers[id(item)], item) for item in evidence.records if item.signature is not None],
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
            msgspec.to_builtins(item.event, builtin_types=(bytes,))
            for item in evidence.records
            if item.kind != "SnapshotPublished"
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
        description = f"The policy has the digest that the decision names, {snapshot.name}."
        checks.append(ShellCheck(description, f"sha256sum {path}", f"{snapshot.digest}  {path}"))
    for item in evidence.of("Decision", "Resolution", "Result"):
        number = numbers[id(item)]
        path = format_record_path(number, item)
        description = (
            f"Event {number} ({item.kind}) is the record in the log at {_format_position(item)}, byte for byte."
        )
        checks.append(ShellCheck(description, f"sha256sum {path}", f"{item.sha256}  {path}"))
    for number, item in enumerate(evidence.records, 1):
        if item.signature is None or item.signature.public_key is None:
            continue
        name, size = format_signed_path(number), len(item.record.value)
        files = f"-inkey {format_key_path(item)} -rawin -in {name}.message -sigfile {name}.signature"
        checks.append(
            ShellCheck(
                f"Event {number} ({item.kind}) was signed by {item.signature.key_id}.",
                f"openssl pkeyutl -verify -pubin {files}",
                VERIFIED,
            )
        )
        description = "The signed message ends with the record."
        checks.append(ShellCheck(description, f"tail -c {size} {name}.message | sha256sum", f"{item.sha256}  -"))
    return checks


def _format_position(item: EvidenceRecord) -> str:
    record = item.record
    return f"{record.topic}, partition {record.partition}, offset {record.offset}"
