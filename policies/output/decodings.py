r"""Decode a text, and keep the way back to where each part was in the original.

A `Layer` is a text as bytes. For each of its stretches it knows the stretch of the layer before it. Decoding gives
three kinds of layers:

- *visible*: compatibility forms as in NFKC (full-width digits, ligatures), digits of other scripts as ASCII, all dashes
  as `-`, all spaces as one kind; without format, control and combining characters and blank fillers.
- *escapes*: percent-encoding (where a plus is a space), JSON and C escapes (`\u0040`, `\x40`, `\"`), and HTML
  character references.
- *runs*: base64 (both alphabets, with or without padding, MIME lines, starting anywhere in a run), hex, UTF-16 inside
  them, and tag characters.

The first two map every character, so a finding covers exactly what was found. For a run, the whole run is covered. A
layer has only the lines around what changes.

Not decoded: base32, base85, quoted-printable, octal escapes, compressed or encrypted content, look-alike letters of
other scripts, letters separated by blanks, and runs of base64 under `RUN_CHARS_MIN` characters. Sources: RFC 3986 2.1,
RFC 4648 4 and 5, RFC 2045 6.8, RFC 8259 7, UAX #15, UAX #44.
"""

from __future__ import annotations

import html
import re
import string
import unicodedata
from array import array
from bisect import bisect_right
from collections.abc import Callable, Iterator
from functools import cache
from itertools import accumulate, chain, product
from typing import Any, Final

import re2

from sluicegate.policies.output.secrecy import unpadded

ENTRY: Final = b"\x00"
"""Separates the entries of a document; the built-in patterns never match across it."""
AFTER_KEY: Final = b"\x01"
"""Separates a key from its value."""
RUN_CHARS_MIN: Final = 12
CHARACTERS_KEPT_MAX: Final = 20_000
STRETCH_CHARS_MIN: Final = 6
"""Shorter readable stretches inside decoded bytes are treated as chance."""

LONG_RUN_BYTES: Final = 1024
LONG_RUN_STRETCH_CHARS_MIN: Final = 11
"""The same in a long run, where chance makes longer ones."""
CONTEXT_BYTES: Final = 512
"""How much of the text before and after a change is at least decoded with it."""
NEAR_BYTES: Final = 128
"""A value further from every change means what it meant before decoding."""
LINE_BYTES_MAX: Final = 4096


class Layer:
    """A decoded text, made of stretches. Each knows where it begins and which span of the parent it came from."""

    __slots__ = ("_exact", "_from", "_pieces", "_starts", "_to", "data", "depth", "kind", "parent", "steps")

    def __init__(self, data: bytes, parent: Layer | None = None, kind: str = "") -> None:
        self.data = data
        self.parent = parent
        self.kind = kind
        self.steps: int = 0 if parent is None else parent.steps + 1
        self.depth: int = 0 if parent is None else parent.depth + (kind not in ("backslashes", "cells", "visible"))
        """How many of the steps undid an encoding. Backslashes, as in a Windows path, are none."""
        self._pieces: list[bytes] = []
        self._starts, self._from, self._to = array("i", [0]), array("i"), array("i")
        self._exact = bytearray()

    def add(self, piece: bytes, start: int, end: int, *, exact: bool) -> None:
        """Append a stretch that came from this span of the parent; ``exact`` if it is a copy."""
        self._pieces.append(piece)
        self._starts.append(self._starts[-1] + len(piece))
        self._from.append(start)
        self._to.append(end)
        self._exact.append(exact)

    def add_edited(self, start: int, parts: list[bytes], decode: Callable[[bytes], bytes]) -> None:
        """Append an entry: the parent's text from ``start``, split so that every second part is to be decoded.

        There is no loop over the parts, because a text may have millions.
        """
        edited = parts.copy()
        edited[1::2] = map(decode, parts[1::2])
        if edited == parts:
            return
        bounds = array("i", accumulate(map(len, parts), initial=start))
        self._pieces.append(b"".join(edited))
        self._starts.extend(accumulate(map(len, edited), initial=self._starts.pop()))
        self._from += bounds[:-1]
        self._to += bounds[1:]
        self._exact += b"\1\0" * (len(parts) // 2) + b"\1"
        self.add(ENTRY, bounds[-1] - 1, bounds[-1], exact=True)

    def finish(self) -> Iterator[Layer]:
        """This layer with its text, unless nothing was added."""
        self.data, self._pieces = b"".join(self._pieces), []
        if self.data:
            yield self

    def origin(self, start: int, end: int) -> tuple[int, int]:
        """The span of the first layer from which this span was decoded."""
        if self.parent is None:
            return start, end
        first, last = bisect_right(self._starts, start) - 1, bisect_right(self._starts, end - 1) - 1
        start = self._from[first] + (start - self._starts[first] if self._exact[first] else 0)
        end = min(self._from[last] + end - self._starts[last], self._to[last]) if self._exact[last] else self._to[last]
        return self.parent.origin(start, max(end, start + 1))

    def unchanged(self, start: int, end: int) -> bool:
        """Whether the span was the same in the layer before, where it was already scanned."""
        if self.parent is None:
            return False
        first = bisect_right(self._starts, max(start, 0)) - 1
        return self._exact.find(0, first, bisect_right(self._starts, end - 1)) < 0


class _Memo(dict[bytes, bytes]):
    """The results of a decoding of short texts, each computed when it is first needed."""

    def __init__(self, decode: Callable[[bytes], bytes]) -> None:
        self._decode = decode

    def __missing__(self, encoded: bytes) -> bytes:
        decoded = self._decode(encoded)
        if len(self) < CHARACTERS_KEPT_MAX:
            self[encoded] = decoded
        return decoded


def _bytewise(pattern: bytes) -> Any:
    options = re2.Options()
    options.encoding = re2.Options.Encoding.LATIN1
    options.never_capture = True
    return re2.compile(pattern, options)


_ODD_CHARACTER: Final = re.compile(
    rb"([\x02-\x08\x0b\x0c\x0e-\x1f\x7f\xc2-\xcf\xd2-\xe3\xea\xef-\xf4][\x80-\xbf]{0,3})"
)
"""Characters that may look like others. Cyrillic letters, ideographs and hangul do not."""
_ESCAPED: Final = _bytewise(rb"%u?[0-9A-Fa-f]{2}|\\[\"\\/uxnrtbf]|&#[0-9xX]|&[A-Za-z]{2,8};")
_ESCAPES: Final = (
    rb"%[0-9A-Fa-f]{2}|%u[0-9A-Fa-f]{4}|\\(?:[\"\\/nrtbf]|u[0-9A-Fa-f]{4}|u\{[0-9A-Fa-f]{1,6}\}|x[0-9A-Fa-f]{2})"
    rb"|&(?:#[0-9]{1,7}|#[xX][0-9A-Fa-f]{1,6}|[A-Za-z]{2,8});"
)
_ESCAPE: Final = re.compile(b"(%b)" % _ESCAPES)
_FORM_ESCAPE: Final = re.compile(rb"(%b|\+(?<=[A-Za-z0-9]\+)(?=[A-Za-z0-9]))" % _ESCAPES)
"""In a form (`application/x-www-form-urlencoded`) a plus is a space."""
_PERCENT: Final = re.compile(rb"%[0-9A-Fa-f]{2}")
_LETTERS: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"", b"f": b""}


def _utf8_group() -> bytes:
    """A pattern for four characters of base64 whose three bytes may follow each other in UTF-8.

    The first two bits of a byte tell: 0 and 1 are ASCII, 2 continues a character, 3 starts one.
    """
    digits = [*string.ascii_uppercase, *string.ascii_lowercase, *string.digits, r"+\-", "/_"]
    plain, going_on, starting = (0, 1), (2,), (3,)
    impossible = {(plain, going_on), (starting, plain), (starting, starting)}

    def characters(kind: tuple[int, ...], shift: int) -> str:
        return f"[{''.join(digit for value, digit in enumerate(digits) if value >> shift & 3 in kind)}]"

    triples = [
        kinds for kinds in product((plain, going_on, starting), repeat=3) if not {kinds[:2], kinds[1:]} & impossible
    ]
    return rb"(?:%b)[\w+/-]" % "|".join("".join(map(characters, kinds, (4, 2, 0))) for kinds in triples).encode()


_RUN: Final = _bytewise(rb"(?:^|[^\w+/-])(?:(?:%b){3}|[/_][/_v][4-9][\w+/-]{9})[\w+/-]{3,}" % _utf8_group())
"""A run that starts like UTF-8 or with a byte order mark, and the sign before it. Few names and paths do."""
_HASH: Final = re.compile(rb"[0-9A-Fa-f-]{16}")
_LINES: Final = _bytewise(rb"(?:[A-Za-z0-9+/]{60,80}\r?\n[ \t]*)+[A-Za-z0-9+/]{2,80}={0,2}")
_ASCII_RUN: Final = _bytewise(
    # Four characters of base64 for three ASCII bytes: the first bit of each byte is 0, and the first byte is printable.
    rb"(?:[C-Za-f][A-HQ-Xg-nw-z0-3][ABEFIJMNQRUVYZcdghklopstwx014589][A-Za-z0-9+/_-]){3,}"
)
_TEXT_HEX: Final = _bytewise(
    # Hex of UTF-8: ASCII without control characters, and characters of two and three bytes.
    rb"(?i)(?:[2-7][0-9a-f]|[cd][0-9a-f][89ab][0-9a-f]|e[0-9a-f][89ab][0-9a-f][89ab][0-9a-f]){9,}"
)
_TAG: Final = b"\xf3\xa0"
_TAGS: Final = re.compile(rb"(?:\xf3\xa0(?:\x80[\xa0-\xbf]|\x81[\x80-\xbe])){6,}")
_RUN_AT: Final = re.compile(rb"[A-Za-z0-9+/_-]*={0,2}")
_RUN_BEFORE: Final = re.compile(rb"[A-Za-z0-9+/_-]*")
_HEX_AT: Final = re.compile(rb"[0-9A-Fa-f]*")
_READABLE: Final = bytes(byte in b"\t\n\r" or 0x20 <= byte < 0x7F for byte in range(256))
_FILLERS: Final = frozenset("\u115f\u1160\u2065\u2800\u3164\uffa0")
_DASHES: Final = frozenset("\u02d7\u2043\u207b\u208b\u2212")
"""Characters that look like dashes, but are not dashes in Unicode."""
_PROSE_DASHES: Final = "\u2013\u2014"
"""Between spaces, as much prose has them, they are no part of a value and no reason to decode."""
_DOTS: Final = frozenset("\u00b7\u2027\u22c5")
_LEFT_OUT: Final = frozenset({"Cf", "Cc", "Mn", "Me"})
_BLOCKS: Final = (
    range(0x7F, 0x3400),
    range(0xA4D0, 0xAC00),
    range(0xFB00, 0x12000),
    range(0x13430, 0x13460),
    range(0x16A00, 0x17000),
    range(0x1BC00, 0x20000),
    range(0xE0000, 0xE1000),
)
"""Where characters are that do not look like what they are. The other ranges are ideographs, syllables and symbols."""


def _seen(code: int) -> str:
    """The character as a reader sees it."""
    letter = chr(code)
    kind = unicodedata.category(letter)
    if (kind in _LEFT_OUT and letter not in "\t\n\r\x00\x01") or letter in _FILLERS:
        return ""
    if kind == "Nd":
        return str(unicodedata.digit(letter))
    if kind == "Pd" or letter in _DASHES:
        return "-"
    if letter in _DOTS:
        return "."
    if kind in {"Zs", "Zl", "Zp"}:
        return " "
    plain = unicodedata.normalize("NFKC", letter)
    return plain if plain.isascii() else letter


def _decode_character(encoded: bytes) -> bytes:
    letters = encoded.decode("utf-8", "surrogateescape")
    return "".join(_seen(ord(letter)) for letter in letters).encode("utf-8", "surrogateescape")


def _decode_escape(escape: bytes) -> bytes:
    """The bytes that an escape stands for, without our separators; the escape itself when it is not valid."""
    if escape == b"+":
        return b" "
    if escape[:1] == b"&":
        meant = html.unescape(escape.decode()).encode("utf-8", "surrogatepass")
    elif len(escape) == 2:
        meant = _LETTERS.get(escape[1:], escape[1:])
    elif escape[1:2] == b"u":
        code = int(escape[2:].strip(b"{}"), 16)
        meant = chr(code).encode("utf-8", "surrogatepass") if code <= 0x10FFFF else escape
    else:
        meant = bytes((int(escape[-2:], 16),))
    return meant.translate(None, ENTRY + AFTER_KEY)


_VISIBLE: Final = _Memo(_decode_character)
_MEANT: Final = _Memo(_decode_escape)


@cache
def odd_characters() -> Any:
    """A pattern for every character that does not look like what it is.

    It takes about 20 ms to build, once per process, so it is built together with the detectors and not during a scan.
    """
    ranges: list[list[int]] = []
    for code in chain.from_iterable(_BLOCKS):
        if _seen(code) != chr(code) and chr(code) not in _PROSE_DASHES:
            if ranges and ranges[-1][1] == code - 1:
                ranges[-1][1] = code
            else:
                ranges.append([code, code])
    odd = "".join(f"\\x{{{first:x}}}-\\x{{{last:x}}}" for first, last in ranges)
    return re2.compile(
        f"[\\x02-\\x08\\x0b\\x0c\\x0e-\\x1f{odd}]|[^ ][{_PROSE_DASHES}]|[{_PROSE_DASHES}](?:[^ \n]| [0-9])".encode()
    )


def layers_of(layer: Layer) -> Iterator[Layer]:
    """All layers that one decoding step gives."""
    return chain(_visible(layer), _unescaped(layer), _runs(layer))


def entry_around(data: bytes, at: int) -> tuple[int, int]:
    """The span of the entry at this position."""
    end = data.find(ENTRY, at)
    return data.rfind(ENTRY, 0, at) + 1, len(data) if end < 0 else end


def _windows(data: bytes, gate: Any) -> Iterator[tuple[int, int]]:
    """The lines around the matches of the gate pattern, each span within one entry."""
    end = 0
    while (match := gate.search(data, end)) is not None:
        first, at = max(end, data.rfind(ENTRY, end, match.start()) + 1), match.end()
        start = max(first, match.start() - CONTEXT_BYTES)
        first = max(first, start - LINE_BYTES_MAX)
        start = max(first, data.rfind(b"\n", first, start) + 1)
        while True:
            end = data.find(b"\n", at + 2 * CONTEXT_BYTES, at + LINE_BYTES_MAX)
            end = min(len(data), at + LINE_BYTES_MAX) if end < 0 else end
            if (entry_end := data.find(ENTRY, at, end + CONTEXT_BYTES)) >= 0:
                end = entry_end
                break
            if end == len(data) or (match := gate.search(data, end - CONTEXT_BYTES, end + CONTEXT_BYTES)) is None:
                break
            at = match.end()
        yield start, end


def _visible(layer: Layer) -> Iterator[Layer]:
    made = Layer(b"", layer, "visible")
    # These steps bring out no new character, and the visible form of their parent is decoded in the same way.
    for start, end in _windows(layer.data, odd_characters()) if layer.kind not in ("backslashes", "visible") else ():
        made.add_edited(start, _ODD_CHARACTER.split(layer.data[start:end]), _VISIBLE.__getitem__)
    return made.finish()


def _unescaped(layer: Layer) -> Iterator[Layer]:
    windows = list(_windows(layer.data, _ESCAPED))
    if not windows:
        return
    made, hides = Layer(b"", layer, "backslashes"), False
    for start, end in windows:
        text = layer.data[start:end]
        parts = (_FORM_ESCAPE if b"+" in text and _PERCENT.search(text) else _ESCAPE).split(text)
        hides = hides or any(len(escape) > 2 and _MEANT[escape] != escape for escape in set(parts[1::2]))
        made.add_edited(start, parts, _MEANT.__getitem__)
    if hides:
        made.kind, made.depth = "escapes", made.depth + 1
    yield from made.finish()


def _runs(layer: Layer) -> Iterator[Layer]:
    data, made = layer.data, Layer(b"", layer, "runs")
    for start, end, plain in _decoded_runs(layer):
        if data[start - 1 : start] == AFTER_KEY:
            # A value that is one whole run is read together with its key, as it would be without encoding.
            first = max(0, start - NEAR_BYTES)
            key_start = max(first, data.rfind(ENTRY, first, start) + 1)
            made.add(data[key_start:start], key_start, start, exact=True)
        made.add(plain + ENTRY, start, end, exact=False)
    return made.finish()


def _decoded_runs(layer: Layer) -> Iterator[tuple[int, int, bytes]]:
    """The span and the text of each run that contains text."""
    data = layer.data
    readable = _grown(data, _ASCII_RUN, _RUN_BEFORE, _RUN_AT)
    for found in _RUN.finditer(data):
        start, end = found.span()
        start += not _length(_RUN_BEFORE, data[start : start + 1])
        end += _length(_RUN_AT, data[end : end + 2])
        if _HASH.match(data, start):
            continue
        phases = 4 if readable.pop(start, None) is not None else 1
        if not layer.unchanged(start, end):
            yield from _text_of_run(start, end, data[start:end], phases)
    for start, end in readable.items():
        if end - start >= RUN_CHARS_MIN and not layer.unchanged(start, end):
            yield from _text_of_run(start, end, data[start:end], 4)
    for start, end in _grown(data, _TEXT_HEX, _HEX_AT, _HEX_AT).items():
        if not layer.unchanged(start, end):
            for phase in (0, 1):
                plain = bytes.fromhex(data[start + phase : end - (end - start - phase) % 2].decode())
                text = _as_text(plain)
                yield from ((start, end, each) for each in ([text] if text is not None else _stretches(plain)))
    if _TAG in data:
        for found in _TAGS.finditer(data):
            # ASCII in tag characters, which only machines read: above U+E0000.
            letters = (chr(ord(each) & 0x7F) for each in found[0].decode())
            yield (*found.span(), "".join(letters).encode())
    if b"\n" in data:
        for found in _LINES.finditer(data):
            start, end = found.span()
            if not layer.unchanged(start, end):
                yield from _text_of_run(start, end, data[start:end].translate(None, b" \t\r\n"), 1, lines=True)


def _grown(data: bytes, gate: Any, before: re.Pattern[bytes], after: re.Pattern[bytes]) -> dict[int, int]:
    """The whole run around each match of the gate pattern, from start to end."""
    grown: dict[int, int] = {}
    at = 0
    while (found := gate.search(data, at)) is not None:
        start = found.start()
        # Look back in steps for the start of the run, so that a long run is not copied for each match.
        while (length := _length(before, data[max(at, start - 256) : start][::-1])) > 0:
            start -= length
        at = max(found.end(), found.start() + _length(after, data, found.start()))
        grown[start] = at
    return grown


def _length(pattern: re.Pattern[bytes], data: bytes, at: int = 0) -> int:
    found = pattern.match(data, at)
    return found.end() - at if found else 0


def _text_of_run(
    start: int, end: int, run: bytes, phases: int, lines: bool = False
) -> Iterator[tuple[int, int, bytes]]:
    run = run.rstrip(b"=")
    for phase in range(phases):
        part = run[phase:]
        plain = unpadded(part[: len(part) - 1] if len(part) % 4 == 1 else part)
        text = _as_text(plain) if phase == 0 else None
        if text is not None:
            yield start, end, text
        elif phases > 1 or lines:
            yield from ((start, end, stretch) for stretch in _stretches(plain))


def _as_text(plain: bytes) -> bytes | None:
    """The text if everything is readable UTF-8, or UTF-16 of Latin letters; else None."""
    if b"\x00" in plain:
        plain = plain.replace(b"\x00", b"").removeprefix(b"\xff\xfe").removeprefix(b"\xfe\xff")
    try:
        text = plain.decode()
    except UnicodeDecodeError:
        return None
    return plain.replace(b"\x01", b"\x02") if len(text) >= STRETCH_CHARS_MIN else None


def _stretches(plain: bytes) -> Iterator[bytes]:
    readable, end = plain.translate(_READABLE) + b"\0", 0
    shortest = b"\1" * (STRETCH_CHARS_MIN if len(plain) < LONG_RUN_BYTES else LONG_RUN_STRETCH_CHARS_MIN)
    while (start := readable.find(shortest, end)) >= 0:
        end = readable.find(0, start)
        yield plain[start:end]
