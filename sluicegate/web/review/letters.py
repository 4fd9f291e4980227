"""Lay out a job's outbound fields as a letter, with its findings and a reviewer's changes marked. Pure.

    >>> pieces = mark_changes("We guarantee it", (), "We expect it")
    >>> [(piece.status, piece.text) for piece in pieces]
    [('same', 'We'), ('gone', ' guarantee'), ('new', ' expect'), ('same', ' it')]

A reviewer must see everything that they approve, so the payload's other values stand above the letter's texts.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from typing import Final

import msgspec

from sluicegate.clients.desk.lookups import OutboundPiece
from sluicegate.clients.desk.request import Request
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.schemas.text_fields import Field, list_fields, locate_texts
from sluicegate.web.review.diff import BoundedDiffer, LineStatus
from sluicegate.web.review.payloads import PayloadField, format_path, split_into_fields

KINDS: Final = ("intent", "second_review", "lost_attempt", "audit", "break_glass")
"""The kinds of request whose payload is a job's payload."""
SUBJECT_KEYS: Final = ("subject", "title")
TEXTS_MAX: Final = 50
"""A payload with more outbound texts is not a letter, and is shown like any other payload."""
_WORD: Final = re.compile(r"\r?\n| ?(?:\w+|\S)|\s")


class LetterText(msgspec.Struct, frozen=True):
    """One outbound text. ``field`` has its exact value, which is not safe text. ``marks`` are its findings."""

    name: str
    field: Field
    marks: tuple[OutboundPiece, ...]

    @property
    def is_subject(self) -> bool:
        """Whether the text is the letter's heading."""
        return self.field.label.lower() in SUBJECT_KEYS and "\n" not in self.field.value


class Letter(msgspec.Struct, frozen=True):
    """The outbound texts of a payload with the subject first, and all its other values, such as the recipient."""

    texts: list[LetterText]
    other_fields: list[PayloadField]

    def mark(self, edited: Mapping[str, str]) -> list[tuple[LetterText, list[Piece]]]:
        """Return each text with its pieces. ``edited`` has the new value of each changed text, by its name."""
        differ = BoundedDiffer()
        return [(one, mark_changes(one.field.value, one.marks, edited.get(one.name), differ)) for one in self.texts]


class Piece(msgspec.Struct, frozen=True):
    """A part of a text as the page shows it. ``labels`` name the findings that end with it."""

    status: LineStatus
    text: str
    is_marked: bool = False
    labels: tuple[str, ...] = ()


def find_letter(policy: CompiledPolicy, request: Request) -> Letter | None:
    """Return a request's payload as a letter; None if it has no outbound text, or cannot be laid out."""
    paths = policy.get_action(request.topic).outbound if request.kind in KINDS else ()
    fields = split_into_fields(request.payload) if paths else []
    if not fields:
        return None
    marks = {marked.field: marked.pieces for marked in request.outbound}
    images = {field.path for field in fields if field.image}
    texts = [
        LetterText(name, field, marks.get(name, ()))
        for name, field in locate_texts(list_fields(json.loads(request.payload), paths)).items()
        if format_path(field.steps) not in images
    ]
    if not 0 < len(texts) <= TEXTS_MAX:
        return None
    shown = {format_path(text.field.steps) for text in texts}
    subject_first = sorted(texts, key=lambda text: not text.is_subject)
    return Letter(subject_first, [field for field in fields if field.path not in shown])


def mark_changes(
    text: str, marks: Sequence[OutboundPiece], edited: str | None, differ: BoundedDiffer | None = None
) -> list[Piece]:
    """Cut a text at the edges of its findings, and of the words that differ in ``edited``."""
    pieces: list[Piece] = []
    start = 0
    for status, words in _diff_words(text, text if edited is None else edited, differ or BoundedDiffer()):
        if status == "new":
            pieces.append(Piece(status, _show_spacing(words, status)))
            continue
        end = start + len(words)
        for mark in marks or [OutboundPiece("", False, (), len(text))]:
            if start < min(end, mark.end):
                shown = _show_spacing(text[start : min(end, mark.end)], status)
                pieces.append(Piece(status, shown, mark.is_marked, mark.labels if mark.end <= end else ()))
                start = min(end, mark.end)
    return pieces


def _diff_words(old_text: str, new_text: str, differ: BoundedDiffer) -> Iterator[tuple[LineStatus, str]]:
    if old_text == new_text:
        yield "same", old_text
        return
    words = differ.diff_lines(_WORD.findall(new_text), _WORD.findall(old_text))
    for status, group in groupby(words, key=lambda word: word.status):
        yield status, "".join(word.text for word in group)


def _show_spacing(text: str, status: LineStatus) -> str:
    """Replace tabs and carriage returns, which the page would escape, and make a changed line end visible."""
    lines = text.replace("\r\n", "\n").replace("\t", "⇥   ")
    return lines if status == "same" else lines.replace("\n", "↵\n")
