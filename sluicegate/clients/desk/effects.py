"""Show reviewers what a call would do: describe its effects in words, and mark them in its arguments. Pure.

A dangerous step is easy to miss in a long command. The gate records which characters each effect comes from, and this
module splits the argument there so that they can be highlighted:

    >>> effect = {"kind": "delete", "subject": "src", "argument": "command", "start": 8, "end": 18}
    >>> build_effects([effect], {"command": "make && rm -rf src"}).marked[0].pieces
    (('make && ', False), ('rm -rf src', True))
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Any, Final, NamedTuple

import msgspec

from sluicegate.policies.calls.effects import describe_effect
from sluicegate.policies.parsing.json_paths import parse_json_path
from sluicegate.schemas.codec import from_builtins
from sluicegate.schemas.effects import Effect
from sluicegate.schemas.paths import read_path
from sluicegate.text.safe_text import escape_line, escape_text

PIECE_CHARS_MAX: Final = 400
"""The middle of a longer piece is left out. Reviewers still see it, because the whole payload is shown too."""


class ShownEffect(msgspec.Struct, frozen=True):
    """One effect. ``subject`` is the agent's text, escaped. ``text`` describes the kind and the subject in English."""

    kind: str
    subject: str
    text: str


class MarkedText(msgspec.Struct, frozen=True):
    """The text of an argument, split into escaped pieces. A piece's flag is true if an effect comes from it."""

    argument: str
    pieces: tuple[tuple[str, bool], ...]


class ShownEffects(NamedTuple):
    """The two fields of a `Request` that come from its effects."""

    effects: tuple[ShownEffect, ...] = ()
    marked: tuple[MarkedText, ...] = ()


def build_effects(document: Any, payload: Any) -> ShownEffects:
    """Build the view from a request's decrypted `effects` and payload. It is empty if there are none."""
    try:
        effects = [from_builtins(effect, Effect) for effect in document] if isinstance(document, list) else []
    except msgspec.ValidationError:
        return ShownEffects()
    safe = (Effect(effect.kind, escape_line(effect.subject, 2_000)) for effect in effects)
    shown = tuple(ShownEffect(effect.kind, effect.subject, describe_effect(effect)) for effect in dict.fromkeys(safe))
    marked = []
    for argument in dict.fromkeys(effect.argument for effect in effects):
        text = read_path(payload, parse_json_path(argument) or ())
        spans = sorted((effect.start, effect.end) for effect in effects if effect.argument == argument)
        pieces = tuple(_split(text, spans)) if isinstance(text, str) else ()
        if len(pieces) > 1:
            marked.append(MarkedText(escape_line(argument), pieces))
    return ShownEffects(shown, tuple(marked))


def shorten_piece(piece: str) -> str:
    """Return a piece of a marked text, without its middle if it has more than `PIECE_CHARS_MAX` characters."""
    half = PIECE_CHARS_MAX // 2
    return piece if len(piece) <= PIECE_CHARS_MAX else f"{piece[:half]} […] {piece[-half:]}"


def _split(text: str, spans: Sequence[tuple[int, int]]) -> Iterator[tuple[str, bool]]:
    """Cut the text at the edges of the sorted spans. Yield each piece, and whether it lies inside a span."""
    merged: list[list[int]] = []
    for start, end in (span for span in spans if 0 <= span[0] < span[1]):
        if merged and start <= merged[-1][1]:
            merged[-1][1] = max(merged[-1][1], end)
        else:
            merged.append([start, end])
    cuts = [0, *(position for span in merged for position in span), len(text)]
    for index, (start, end) in enumerate(pairwise(cuts)):
        piece = shorten_piece(text[start:end])
        is_marked = index % 2 == 1  # the pieces alternate between outside and inside a span
        if piece:
            yield escape_text(piece), is_marked
