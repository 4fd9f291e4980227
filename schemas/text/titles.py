"""The title of a job: the policy's words, with values from the payload in between."""

from __future__ import annotations

import msgspec


class Piece(msgspec.Struct, frozen=True):
    """A part of a title. It is ``quoted`` if it comes from the payload, so that the agent wrote it."""

    text: str
    quoted: bool = False


class Title(msgspec.Struct, frozen=True):
    """What a job does, in one line. ``stakes`` are values of the payload that matter most, such as an environment."""

    pieces: tuple[Piece, ...]
    stakes: tuple[str, ...] = ()

    @property
    def text(self) -> str:
        """The title without any mark of what is quoted, for searching."""
        return "".join(piece.text for piece in self.pieces)
