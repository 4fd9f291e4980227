"""Show reviewers what a lookup has returned, and mark the findings in a job's outbound text. Pure.

A finding names only a place, so the text is cut there:

    >>> finding = TextFinding(kind="promise", field="body", start=3, end=12)
    >>> (body,) = mark_findings([finding], {"body": "We guarantee it"}).outbound
    >>> [(piece.text, piece.labels) for piece in body.pieces]
    [('We ', ()), ('guarantee', ('promise',)), (' it', ())]

A lookup reads records that customers have written, and a scanner is any program. So everything here is safe text.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

import msgspec

from sluicegate.clients.desk.effects import shorten_piece
from sluicegate.policies.parsing.json_paths import parse_json_path
from sluicegate.schemas.errors import SealingError, Unavailable
from sluicegate.schemas.lookup_answers import FIELD_CHARS_MAX, MalformedTexts, open_texts
from sluicegate.schemas.paths import read_path
from sluicegate.schemas.records import Sealed, TextFinding
from sluicegate.schemas.sealing import Keyring
from sluicegate.schemas.text_fields import Field, collect_texts
from sluicegate.text.safe_text import escape_line, escape_text


class LookupTexts(msgspec.Struct, frozen=True, kw_only=True):
    """The part of a lookup's answer that is neither a number nor a boolean, as safe text.

    ``facts`` are the text facts by name. ``details`` and ``recipient`` are formatted JSON. ``error`` says why the
    lookup has failed. The three are empty if the answer does not have them. If the texts cannot be decrypted, for
    example after an erasure, ``details`` says so.
    """

    facts: dict[str, str] = {}
    details: str = ""
    recipient: str = ""
    error: str = ""

    def count_chars(self) -> int:
        """Count the characters of all its texts."""
        return sum(map(len, (*self.facts.values(), self.details, self.recipient, self.error)))


class ShownFinding(msgspec.Struct, frozen=True):
    """Findings of one class in one outbound text, as safe text. ``scanner`` is empty for the built-in detectors.

    ``is_marked`` is false if they have no place in a text, for example because a scanner has judged a whole letter.
    """

    kind: str
    field: str
    scanner: str
    is_marked: bool

    @property
    def text(self) -> str:
        """The finding as one line of English."""
        place = f" in {self.field}" if self.field else ""
        return f"{self.kind}{place}, from {f'the scanner {self.scanner}' if self.scanner else 'the gate'}"


class OutboundPiece(msgspec.Struct, frozen=True):
    """A part of a text, as safe text. ``labels`` has the class and the scanner of each finding that ends with it."""

    text: str
    is_marked: bool
    labels: tuple[str, ...]
    end: int
    """Where the part ends in the exact text, in characters. ``text`` is escaped, and may be shortened."""


class OutboundText(msgspec.Struct, frozen=True):
    """An outbound text that has findings, cut at their edges. ``field`` is its path in the payload."""

    field: str
    pieces: tuple[OutboundPiece, ...]


class ShownFindings(NamedTuple):
    """The two fields of a `Request` that come from the review of its outbound text."""

    findings: tuple[ShownFinding, ...] = ()
    outbound: tuple[OutboundText, ...] = ()


def decrypt_lookup_texts(sealed: Sealed | None, keys: Keyring) -> tuple[LookupTexts, bool]:
    """Return the texts of a lookup's answer, and whether a reviewer has now seen all that can be seen.

    That is false without the key. It is true for malformed texts, because the gate has counted those as a failed
    lookup, about which a person must be able to decide.
    """
    try:
        texts = open_texts(keys, sealed)
    except MalformedTexts as error:
        return LookupTexts(error=escape_text(str(error))), True
    except (SealingError, Unavailable) as error:
        return LookupTexts(details=f"(cannot be shown: {escape_text(str(error))})"), False
    facts = {escape_line(name): escape_text(text) for name, text in texts.get("facts", {}).items() if type(text) is str}
    problem = texts.get("error")
    shown = LookupTexts(
        facts=facts,
        details=_format_json(texts.get("details")),
        recipient=_format_json(texts.get("recipient")),
        error=escape_text(problem) if isinstance(problem, str) else _format_json(problem),
    )
    return shown, True


def _format_json(value: Any) -> str:
    return "" if value is None else escape_text(json.dumps(value, ensure_ascii=False, indent=2))


def mark_findings(findings: Sequence[TextFinding], payload: Any) -> ShownFindings:
    """Return a request's findings, and the texts of its parsed payload in which they have a place."""
    texts = collect_texts([Field((), payload)]) if findings else {}
    for field in {finding.field for finding in findings} - texts.keys():
        # A key that is written in `outbound` keeps its name, even if `collect_texts` would name it by its position.
        if isinstance(text := read_path(payload, parse_json_path(field) or ()), str):
            texts[field] = text
    placed: dict[str, list[TextFinding]] = {}
    shown = []
    for finding in findings:
        if is_marked := _has_place(finding, texts):
            placed.setdefault(finding.field, []).append(finding)
        field = escape_line(finding.field, FIELD_CHARS_MAX)
        shown.append(ShownFinding(escape_line(finding.kind), field, escape_line(finding.scanner), is_marked))
    outbound = (
        OutboundText(escape_line(field, FIELD_CHARS_MAX), tuple(_split(texts[field], own)))
        for field, own in placed.items()
    )
    return ShownFindings(tuple(dict.fromkeys(shown)), tuple(outbound))


def _has_place(finding: TextFinding, texts: Mapping[str, str]) -> bool:
    start, end = finding.start, finding.end
    return start is not None and end is not None and 0 <= start < min(end, len(texts.get(finding.field, "")))


def _split(text: str, findings: Sequence[TextFinding]) -> Iterator[OutboundPiece]:
    """Cut a text at both ends of each finding. Findings may overlap."""
    spans = [(one.start or 0, min(one.end or 0, len(text)), _format_label(one)) for one in findings]
    cuts = sorted({0, len(text), *(position for start, end, _ in spans for position in (start, end))})
    for left, right in pairwise(cuts):
        is_marked = any(start <= left < end for start, end, _ in spans)
        labels = dict.fromkeys(label for _, end, label in spans if end == right)
        yield OutboundPiece(escape_text(shorten_piece(text[left:right])), is_marked, tuple(labels), right)


def _format_label(finding: TextFinding) -> str:
    return escape_line(f"{finding.kind} ({finding.scanner})" if finding.scanner else finding.kind)
