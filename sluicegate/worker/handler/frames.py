"""Encode and decode the messages between a worker and a handler's process.

Each message travels as a *frame*: its length in four bytes (big endian), followed by one JSON value.

    >>> frame = encode_frame(Note("half done"))
    >>> frame[:4].hex(), frame[4:]
    ('00000022', b'{"type":"note","text":"half done"}')
    >>> [decode_message(content) for content in FrameSplitter().feed(frame)]
    [Note(text='half done')]

The worker does not trust the handler's process. An invalid frame, or one longer than `FRAME_BYTES_MAX`, raises
`BadFrame`, and the attempt fails. Frames travel over pipes because a socket could also carry file descriptors, and
closing a descriptor that a hostile handler has sent may hang the worker.
"""

from __future__ import annotations

import struct
from typing import Annotated, Final

import msgspec

from sluicegate.grants.outcomes import ERROR_CHARS_MAX, OUTPUT_BYTES_MAX
from sluicegate.streams.contract.topics import MESSAGE_BYTES_MAX

FRAME_BYTES_MAX: Final = MESSAGE_BYTES_MAX
CALL_BYTES_MAX: Final = 8 * MESSAGE_BYTES_MAX
"""The size limit of a call. It is above that of a payload, because Python may write numbers with more digits."""
NAME_CHARS_MAX: Final = 200
AMOUNT_CHARS_MAX: Final = 1_000
LENGTH_BYTES: Final = 4
ERROR_KIND_PATTERN: Final = "[A-Za-z_][A-Za-z0-9_]*"
"""The form of an error's kind. Everybody who reads the log sees it, so it cannot be free text."""
_LENGTH: Final = struct.Struct(">I")


class BadFrame(Exception):
    """An invalid frame: too long, not JSON, or of an unknown type."""


class Note(msgspec.Struct, frozen=True, tag="note", forbid_unknown_fields=True):
    """A progress note for people."""

    text: Annotated[str, msgspec.Meta(max_length=ERROR_CHARS_MAX)]


class Spend(msgspec.Struct, frozen=True, tag="spend", forbid_unknown_fields=True):
    """The handler deducts from a budget; the amount is a decimal string. An amount of 0 asks what is left."""

    budget: Annotated[str, msgspec.Meta(max_length=NAME_CHARS_MAX)]
    amount: Annotated[str, msgspec.Meta(max_length=AMOUNT_CHARS_MAX)]


class Returned(msgspec.Struct, frozen=True, tag="returned", forbid_unknown_fields=True):
    """The JSON that the handler returned, byte for byte. With ``has_failed``, it describes an error."""

    content: msgspec.Raw
    has_failed: bool = False


class Raised(msgspec.Struct, frozen=True, tag="raised", forbid_unknown_fields=True):
    """The handler raised an exception. ``stopped`` is true if the exception was `Stopped`."""

    kind: Annotated[str, msgspec.Meta(max_length=NAME_CHARS_MAX, pattern=rf"\A{ERROR_KIND_PATTERN}\Z")]
    message: Annotated[str, msgspec.Meta(max_length=ERROR_CHARS_MAX)]
    stopped: bool


HandlerMessage = Note | Spend | Returned | Raised
"""The messages of a handler's process."""


class SpendResponse(msgspec.Struct, frozen=True):
    """The worker's answer to `Spend`.

    Attributes:
        remaining: What is left of the budget. It is None if there is no limit, or if the request was refused.
        refused: Why the request was refused; None if the amount was deducted.
        exceeded: Whether it was refused because too little is left, rather than for an invalid budget or amount.
    """

    remaining: str | None = None
    refused: str | None = None
    exceeded: bool = False


_MESSAGE_DECODER: Final = msgspec.json.Decoder(HandlerMessage)
_RESPONSE_DECODER: Final = msgspec.json.Decoder(SpendResponse)


def get_frame_bytes_max(output_bytes_max: int) -> int:
    """Return the size limit of a handler's messages, given that of its output."""
    return FRAME_BYTES_MAX + output_bytes_max - OUTPUT_BYTES_MAX


def encode_frame(value: msgspec.Struct, bytes_max: int = FRAME_BYTES_MAX) -> bytes:
    """Encode a message as a frame. Raises BadFrame if it is longer than ``bytes_max``."""
    content = msgspec.json.encode(value)
    if len(content) > bytes_max:
        raise BadFrame(f"{len(content)} bytes, more than {bytes_max}")
    return _LENGTH.pack(len(content)) + content


class FrameSplitter:
    """Splits a stream of bytes into frames."""

    def __init__(self, bytes_max: int = FRAME_BYTES_MAX) -> None:
        self._buffer, self.bytes_max = bytearray(), bytes_max

    def feed(self, data: bytes) -> list[bytes]:
        """Add bytes and return the frames that are now complete. Raises BadFrame as soon as a length is too large."""
        self._buffer += data
        frames: list[bytes] = []
        start = 0
        while len(self._buffer) - start >= LENGTH_BYTES:
            (size,) = _LENGTH.unpack_from(self._buffer, start)
            if size > self.bytes_max:
                raise BadFrame(f"a frame of {size} bytes, more than {self.bytes_max}")
            end = start + LENGTH_BYTES + size
            if len(self._buffer) < end:
                break
            frames.append(bytes(self._buffer[start + LENGTH_BYTES : end]))
            start = end
        del self._buffer[:start]
        return frames


def decode_message(frame: bytes) -> HandlerMessage:
    """Decode a message from a handler's process. Raises BadFrame."""
    try:
        message: HandlerMessage = _MESSAGE_DECODER.decode(frame)
        return message
    except (msgspec.MsgspecError, RecursionError, UnicodeDecodeError) as error:
        raise BadFrame(f"not a valid message: {type(error).__name__}") from None


def decode_spend_response(frame: bytes) -> SpendResponse:
    """Decode the worker's response to `Spend`. Raises BadFrame."""
    try:
        return _RESPONSE_DECODER.decode(frame)
    except msgspec.MsgspecError:
        raise BadFrame("the worker's answer cannot be read") from None
