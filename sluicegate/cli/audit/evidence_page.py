"""The explanation in a job's evidence: one page without scripts, with commands to check it."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.cli.audit.evidence import EVENTS, SUMS, key_name, policy_folder, record_name, signed_name
from sluicegate.cli.audit.page import template_of
from sluicegate.processors.reports.sentences import sentence
from sluicegate.processors.verify.evidence import document_of
from sluicegate.schemas.events import Verdict
from sluicegate.schemas.ids import AGENT_POOL, NOT_ENFORCED
from sluicegate.schemas.wording import counted, when

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from sluicegate.processors.verify.evidence import JobEvidence, Piece
    from sluicegate.schemas.events import RuleRef, SnapshotPublished

TEMPLATE: Final = "evidence.html"
VERIFIED: Final = "Signature Verified Successfully"
"""What openssl prints for a valid signature."""


class Check(msgspec.Struct, frozen=True):
    """A shell command for a reader, and what it prints if nothing was changed."""

    about: str
    command: str
    prints: str


def page_of(case: JobEvidence, tenant: str, gone: Sequence[str] = ()) -> str:
    """The page. Foreign text is escaped and made visible. ``gone`` names the missing parts of the log."""
    numbers = {id(piece): number for number, piece in enumerate(case.pieces, 1)}
    template = template_of(
        TEMPLATE,
        moment=when,
        counted=counted,
        sentence=sentence,
        number=lambda piece: numbers[id(piece)],
    )
    verdicts = {piece.event.verdict_id: piece for piece in case.pieces if isinstance(piece.event, Verdict)}
    return template.render(
        case=case,
        tenant=tenant,
        gone=gone,
        warning=NOT_ENFORCED
        if any(getattr(each.event, "pool", "") == AGENT_POOL for each in case.of("Decision"))
        else "",
        events_file=EVENTS,
        folders={name: policy_folder(snapshot) for name, snapshot in case.snapshots.items()},
        rule_text=lambda name, rule: _rule_text(case.snapshots.get(name), rule),
        verdicts=verdicts,
        people=_people(case),
        signed=[(numbers[id(piece)], piece) for piece in case.pieces if piece.signature is not None],
        checks=_checks(case, numbers),
    )


def _rule_text(snapshot: SnapshotPublished | None, rule: RuleRef) -> list[str]:
    """The lines of a rule in its snapshot; none if it is in no list of rules."""
    import yaml

    rules = document_of(snapshot, rule.layer).get("rules") if snapshot is not None else None
    found = [each for each in rules or () if isinstance(each, dict) and each.get("id") == rule.id]
    return yaml.safe_dump(found, allow_unicode=True, sort_keys=False).splitlines() if found else []


def _people(case: JobEvidence) -> list[dict[str, Any]]:
    """Everybody who is named in an event, as the newest snapshot describes them."""
    named = json.dumps(
        [
            msgspec.to_builtins(piece.event, builtin_types=(bytes,))
            for piece in case.pieces
            if piece.kind != "SnapshotPublished"
        ],
        default=str,
    )
    known: dict[str, dict[str, Any]] = {}
    for snapshot in case.snapshots.values():
        known |= {each["id"]: each for each in document_of(snapshot, "reviewers").get("people") or ()}
    return [each for name, each in known.items() if f'"{name}"' in named or f'person/{name}"' in named]


def _checks(case: JobEvidence, numbers: Mapping[int, int]) -> list[Check]:
    """What a reader can check with sha256sum and openssl, first the whole folder."""
    found = [
        Check(
            "No file in this folder was changed.",
            f"sha256sum --check --quiet {SUMS} && echo unchanged",
            "unchanged",
        )
    ]
    for snapshot in case.snapshots.values():
        path = f"{policy_folder(snapshot)}/snapshot.json"
        about = f"The policy has the digest that the decision names, {snapshot.name}."
        found.append(Check(about, f"sha256sum {path}", f"{snapshot.digest}  {path}"))
    for piece in case.of("Decision", "Resolution", "Result"):
        number = numbers[id(piece)]
        path = record_name(number, piece)
        about = f"Event {number} ({piece.kind}) is the record in the log at {_place(piece)}, byte for byte."
        found.append(Check(about, f"sha256sum {path}", f"{piece.sha256}  {path}"))
    for number, piece in enumerate(case.pieces, 1):
        if piece.signature is None or piece.signature.public_key is None:
            continue
        name, size = signed_name(number), len(piece.record.value)
        files = f"-inkey {key_name(piece)} -rawin -in {name}.message -sigfile {name}.signature"
        found.append(
            Check(
                f"Event {number} ({piece.kind}) was signed by {piece.signature.key_id}.",
                f"openssl pkeyutl -verify -pubin {files}",
                VERIFIED,
            )
        )
        about = "The signed message ends with the record."
        found.append(Check(about, f"tail -c {size} {name}.message | sha256sum", f"{piece.sha256}  -"))
    return found


def _place(piece: Piece) -> str:
    record = piece.record
    return f"{record.topic}, partition {record.partition}, offset {record.offset}"
