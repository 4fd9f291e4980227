r"""Decode the encoded parts of a text, and map each decoded part back to its position in the original.

A secret in base64 or with percent escapes matches no detector, but its reader can easily decode it. The scan therefore
searches the decoded text too. Redaction happens in the original, so each decoded byte must be traceable to its source.

    >>> original = Layer(b"to=ann%40shop.test")
    >>> [decoded] = decode_layer(original)
    >>> decoded.data
    b'to=ann@shop.test\x00'
    >>> decoded.to_original_span(3, 16)  # `ann@shop.test` came from `ann%40shop.test`
    (3, 18)

A `Layer` is a text as bytes. It consists of segments, each of which maps to a span of the parent layer. There are three
ways to decode a layer, and the scan applies them again to the layers that they produce:

- *visible* gives the text as a reader sees it. It normalises compatibility forms as NFKC does (full-width digits,
  ligatures), and turns all digits, dashes and spaces into ASCII. It drops format, control and combining characters,
  blank fillers and colour codes.
- *escapes* decodes percent-encoding (where a plus is a space), JSON and C escapes (`\u0040`, `\x40`, `\"`), and HTML
  character references. A layer in which only escapes such as `\"` and `\n` changed has the kind *backslashes*.
  A text that mentions a password also gets such a layer beside the full one, since a password may contain `%40`.
- *runs* decodes base64 (both alphabets, with or without padding, in MIME lines, starting anywhere in a run), hex and
  hex dumps, UTF-16 inside those, and Unicode tag characters.

The first two ways map every character, so a finding covers exactly what was found. A finding in a run covers the whole
run. To save work, a layer contains only the lines around the changes.

These encodings are not decoded: base32, base85, quoted-printable, octal escapes, compressed or encrypted content,
look-alike letters of other scripts, letters separated by blanks, and runs of base64 under `RUN_CHARS_MIN` characters.

Sources: RFC 3986 2.1, RFC 4648 4 and 5, RFC 2045 6.8, RFC 8259 7, ECMA-48, UAX #15, UAX #44.
"""

from __future__ import annotations

import base64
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

from sluicegate.policies.output.hex_dumps import find_hex_dumps
from sluicegate.policies.output.margins import blank_margins
from sluicegate.policies.output.secret_validators import decode_base64

ENTRY_SEPARATOR: Final = b"\x00"
"""Separates the entries of a document; the built-in patterns never match across it."""
KEY_SEPARATOR: Final = b"\x01"
"""Separates a key from its value."""
REARRANGING_KINDS: Final = ("backslashes", "cells", "messages")
"""The kinds of layers that only rearrange a text. Unlike an encoding, they are common in harmless output."""
RUN_CHARS_MIN: Final = 12
MEMO_SIZE_MAX: Final = 20_000
SEGMENT_CHARS_MIN: Final = 6
"""Shorter printable segments inside decoded bytes are treated as coincidence."""

LONG_RUN_BYTES: Final = 1024
LONG_RUN_SEGMENT_CHARS_MIN: Final = 11
"""The same minimum for a long run, in which longer segments occur by coincidence."""
CONTEXT_BYTES: Final = 512
"""The minimum number of bytes before and after a change that are copied into the decoded layer with it."""
NEAR_BYTES: Final = 128
"""A match further than this from every change was already scanned in the parent layer."""
LINE_BYTES_MAX: Final = 4096
KEY_BYTES: Final = 32
_MARKED_KEY: Final = re.compile(rb"sgkey_.{26}", re.DOTALL)
"""Matches a binary key of Sluicegate: the prefix `sgkey_` and 26 random bytes."""
KEY_DISTINCT_BYTES_MIN: Final = 23
"""A random key has about 30 different bytes. The header of a file has far fewer."""


class Layer:
    """A decoded text made of segments, each of which maps to the span of the parent layer that it came from."""

    __slots__ = (
        "_is_exact",
        "_parent_ends",
        "_parent_starts",
        "_pieces",
        "_starts",
        "_without_margins",
        "data",
        "depth",
        "kind",
        "parent",
        "steps",
    )

    def __init__(self, data: bytes, parent: Layer | None = None, kind: str = "") -> None:
        self.data = data
        self.parent = parent
        self.kind = kind
        self.steps: int = 0
        """How many layers lie above this layer."""
        self.depth: int = 0
        """How many of those steps decoded an encoding. Backslashes, as in a Windows path, do not count."""
        if parent is not None:
            self.steps = parent.steps + 1
            self.depth = parent.depth
            if kind not in (*REARRANGING_KINDS, "visible"):
                self.depth += 1
        # Segment i starts at `_starts[i]` in this layer. It came from `_parent_starts[i]:_parent_ends[i]`.
        # `_starts` has one more item, the end of the last segment. Arrays keep millions of segments small.
        self._pieces: list[bytes] = []
        self._starts, self._parent_starts, self._parent_ends = array("i", [0]), array("i"), array("i")
        self._is_exact = bytearray()
        self._without_margins: bytes | None = None

    @property
    def without_margins(self) -> bytes:
        """The text with spaces in place of line numbers and the prefixes of logs. Several readers share it."""
        if self._without_margins is None:
            self._without_margins = blank_margins(self.data)
        return self._without_margins

    def add(self, piece: bytes, start: int, end: int, *, exact: bool) -> None:
        """Append a segment that came from this span of the parent; ``exact`` if it is an unchanged copy."""
        self._pieces.append(piece)
        self._starts.append(self._starts[-1] + len(piece))
        self._parent_starts.append(start)
        self._parent_ends.append(end)
        self._is_exact.append(exact)

    def add_edited(self, start: int, parts: list[bytes], decode: Callable[[bytes], bytes]) -> None:
        """Append a stretch of the parent's text as one entry, unless decoding changes nothing in it.

        ``parts`` is the parent's text from ``start`` on, as `re.split` returns it for a pattern with one group. The
        parts at even indices are copied, and those at odd indices are decoded. The method avoids a Python loop over
        the parts, because a text may have millions of them.
        """
        edited = parts.copy()
        edited[1::2] = map(decode, parts[1::2])
        if edited == parts:
            return
        bounds = array("i", accumulate(map(len, parts), initial=start))
        self._pieces.append(b"".join(edited))
        self._starts.extend(accumulate(map(len, edited), initial=self._starts.pop()))
        self._parent_starts += bounds[:-1]
        self._parent_ends += bounds[1:]
        self._is_exact += b"\1\0" * (len(parts) // 2) + b"\1"  # copied and decoded parts alternate
        self.add(ENTRY_SEPARATOR, bounds[-1] - 1, bounds[-1], exact=True)

    def finish(self) -> Iterator[Layer]:
        """Join the segments into ``data`` and yield this layer, unless nothing was added."""
        self.data, self._pieces = b"".join(self._pieces), []
        if self.data:
            yield self

    def to_original_span(self, start: int, end: int) -> tuple[int, int]:
        """Map a span of this layer to the span of the original text from which it was decoded."""
        if self.parent is None:
            return start, end
        first_segment = bisect_right(self._starts, start) - 1
        last_segment = bisect_right(self._starts, end - 1) - 1
        # Offsets inside a copied segment carry over to the parent. A decoded segment can only be mapped as a whole.
        parent_start = self._parent_starts[first_segment]
        if self._is_exact[first_segment]:
            parent_start += start - self._starts[first_segment]
        parent_end = self._parent_ends[last_segment]
        if self._is_exact[last_segment]:
            offset_in_segment = end - self._starts[last_segment]
            parent_end = min(self._parent_starts[last_segment] + offset_in_segment, parent_end)
        if self.kind == "messages" and parent_end <= parent_start:  # The lines of this log were joined in reverse.
            parent_start = min(self._parent_starts[first_segment : last_segment + 1])
            parent_end = max(self._parent_ends[first_segment : last_segment + 1])
        return self.parent.to_original_span(parent_start, max(parent_end, parent_start + 1))

    def is_unchanged(self, start: int, end: int) -> bool:
        """Check whether the span was the same in the parent layer, where it was already scanned."""
        if self.parent is None:
            return False
        first_segment = bisect_right(self._starts, max(start, 0)) - 1
        after_last_segment = bisect_right(self._starts, end - 1)
        has_decoded_segment = self._is_exact.find(0, first_segment, after_last_segment) >= 0
        return not has_decoded_segment


class _Memo(dict[bytes, bytes]):
    """A bounded cache of the results of decoding short texts, filled on first use."""

    def __init__(self, decode: Callable[[bytes], bytes]) -> None:
        self._decode = decode

    def __missing__(self, encoded: bytes) -> bytes:
        decoded = self._decode(encoded)
        if len(self) < MEMO_SIZE_MAX:
            self[encoded] = decoded
        return decoded


def _compile_bytewise(pattern: bytes) -> Any:
    """Compile an RE2 pattern that reads single bytes instead of UTF-8 characters, and captures no groups."""
    options = re2.Options()
    options.encoding = re2.Options.Encoding.LATIN1
    options.never_capture = True
    return re2.compile(pattern, options)


TERMINAL_STYLE: Final = r"\x1b(?:\[[0-9;:]{0,40}[mK]|\(B)"
r"""Matches the colour codes of ECMA-48 (`\x1b[31m`, `\x1b[K`) and the code that `tput sgr0` adds (`\x1b(B`)."""
_LOOKALIKE_CANDIDATE: Final = re.compile(
    rb"(%b|[\x02-\x08\x0b\x0c\x0e-\x1f\x7f\xc2-\xcf\xd2-\xe3\xea\xef-\xf4][\x80-\xbf]{0,3})" % TERMINAL_STYLE.encode()
)
r"""Matches a colour code or a UTF-8 character that may be invisible or look like another, such as `\u200b`.

Cyrillic letters, ideographs and hangul are left out, because they never change.
"""
_ESCAPE_PREFILTER: Final = _compile_bytewise(rb"%u?[0-9A-Fa-f]{2}|\\[\"\\/uxnrtbf]|&#[0-9xX]|&[A-Za-z]{2,8};")
r"""Quickly finds text that may contain an escape: `%40`, `\u`, `&#6`, `&amp;`."""
_ESCAPES: Final = (
    rb"%[0-9A-Fa-f]{2}|%u[0-9A-Fa-f]{4}|\\(?:[\"\\/nrtbf]|u[0-9A-Fa-f]{4}|u\{[0-9A-Fa-f]{1,6}\}|x[0-9A-Fa-f]{2})"
    rb"|&(?:#[0-9]{1,7}|#[xX][0-9A-Fa-f]{1,6}|[A-Za-z]{2,8});"
)
r"""Matches one complete escape: `%40`, `\u0040`, `\x40`, `&#64;`, `&commat;`."""
_ESCAPE: Final = re.compile(b"(%b)" % _ESCAPES)
_FORM_ESCAPE: Final = re.compile(rb"(%b|\+(?<=[A-Za-z0-9]\+)(?=[A-Za-z0-9]))" % _ESCAPES)
"""Also matches the plus in `Ann+Lee`, which is a space in a URL-encoded form."""
_PERCENT: Final = re.compile(rb"%[0-9A-Fa-f]{2}")
JSON_ESCAPE: Final = re.compile(rb'(\\(?:["\\/nrt]|u[0-9A-Fa-f]{4}))')
_ESCAPE_WITHOUT_BACKSLASH: Final = re.compile(rb"%u?[0-9A-Fa-f]{2}|&#?\w{2,8};")
_PASSWORD: Final = _compile_bytewise(rb"(?i)passw|passphrase")
_LETTER_ESCAPES: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"", b"f": b""}


def _build_utf8_group_pattern() -> bytes:
    """Build a pattern for four base64 characters whose three bytes may follow each other in UTF-8.

    The top two bits of a byte give its kind: 0 and 1 mean ASCII, 2 continues a character, and 3 starts a character.
    For each of the three bytes, these two bits lie within one base64 character, so a character class can test them.
    """
    digits = [*string.ascii_uppercase, *string.ascii_lowercase, *string.digits, r"+\-", "/_"]
    ascii_byte, continuation, leading = (0, 1), (2,), (3,)
    impossible_pairs = {(ascii_byte, continuation), (leading, ascii_byte), (leading, leading)}

    def build_character_class(kind: tuple[int, ...], shift: int) -> str:
        allowed = [digit for value, digit in enumerate(digits) if (value >> shift) & 0b11 in kind]
        return f"[{''.join(allowed)}]"

    alternatives = []
    for first, second, third in product((ascii_byte, continuation, leading), repeat=3):
        if (first, second) in impossible_pairs or (second, third) in impossible_pairs:
            continue
        alternatives.append(
            build_character_class(first, 4) + build_character_class(second, 2) + build_character_class(third, 0)
        )
    # The fourth character holds only low bits of the third byte, so it may be anything.
    return rb"(?:%b)[\w+/-]" % "|".join(alternatives).encode()


_UTF8_RUN: Final = _compile_bytewise(
    rb"(?:^|[^\w+/-])(?:(?:%b){3}|[/_][/_v][4-9][\w+/-]{9})[\w+/-]{3,}" % _build_utf8_group_pattern()
)
"""Matches base64 that starts like UTF-8 text or with a byte order mark, and the character before it.

An example is ` cGFzc3dvcmQ9aHVudGVyMg`. Few names and paths happen to start that way.
"""
_HASH: Final = re.compile(rb"[0-9A-Fa-f-]{16}")
"""Matches the start of a hash or a UUID, which is also valid base64: `550e8400-e29b-41`."""
_MIME_LINES: Final = _compile_bytewise(rb"(?:[A-Za-z0-9+/]{60,80}\r?\n[ \t]*)+[A-Za-z0-9+/]{2,80}={0,2}")
"""Matches base64 that is wrapped into lines of 60 to 80 characters, as in mail and PEM files."""
_ASCII_RUN: Final = _compile_bytewise(
    # Four characters of base64 for three ASCII bytes: the first bit of each byte is 0, and the first byte is printable.
    rb"(?:[C-Za-f][A-HQ-Xg-nw-z0-3][ABEFIJMNQRUVYZcdghklopstwx014589][A-Za-z0-9+/_-]){3,}"
)
"""Matches the base64 of at least nine ASCII characters, anywhere inside a longer run: `cGFzc3dvcmQ9`."""
_TEXT_HEX: Final = _compile_bytewise(
    # Hex of UTF-8: ASCII without control characters, and characters of two and three bytes.
    rb"(?i)(?:[2-7][0-9a-f]|[cd][0-9a-f][89ab][0-9a-f]|e[0-9a-f][89ab][0-9a-f][89ab][0-9a-f]){9,}"
)
"""Matches at least nine characters of text in hex: `70617373776f72643d`."""
_TAG_PREFIX: Final = b"\xf3\xa0"
_TAGS: Final = re.compile(rb"(?:\xf3\xa0(?:\x80[\xa0-\xbf]|\x81[\x80-\xbe])){6,}")
"""Matches at least six Unicode tag characters, which are invisible copies of ASCII from U+E0020 on."""
_BASE64_WITH_PADDING: Final = re.compile(rb"[A-Za-z0-9+/_-]*={0,2}")
_BASE64_CHARS: Final = re.compile(rb"[A-Za-z0-9+/_-]*")
_HEX_DIGITS: Final = re.compile(rb"[0-9A-Fa-f]*")
_READABLE: Final = bytes(byte in b"\t\n\r" or 0x20 <= byte < 0x7F for byte in range(256))
"""A table for `bytes.translate` that turns each readable byte into 1 and every other byte into 0."""
_FILLERS: Final = frozenset("\u115f\u1160\u2065\u2800\u3164\uffa0")
"""Characters that are displayed as blanks, although Unicode does not classify them as invisible."""
_DASHES: Final = frozenset("\u02d7\u2043\u207b\u208b\u2212")
"""Characters that look like dashes, but are not dashes in Unicode."""
_PROSE_DASHES: Final = "\u2013\u2014"
"""The en dash and the em dash. Prose often has them between spaces, where they are no reason to decode."""
_DOTS: Final = frozenset("\u00b7\u2027\u22c5")
_INVISIBLE_CATEGORIES: Final = frozenset({"Cf", "Cc", "Mn", "Me"})
_BLOCKS: Final = (
    range(0x7F, 0x3400),
    range(0xA4D0, 0xAC00),
    range(0xFB00, 0x12000),
    range(0x13430, 0x13460),
    range(0x16A00, 0x17000),
    range(0x1BC00, 0x20000),
    range(0xE0000, 0xE1000),
)
"""The ranges with look-alike or invisible characters. The other ranges are ideographs, syllables and symbols."""


def _normalize_character(code: int) -> str:
    """Return the character as a reader sees it; empty for an invisible one."""
    char = chr(code)
    category = unicodedata.category(char)
    if (category in _INVISIBLE_CATEGORIES and char not in "\t\n\r\x00\x01") or char in _FILLERS:
        return ""
    if category == "Nd":
        return str(unicodedata.digit(char))
    if category == "Pd" or char in _DASHES:
        return "-"
    if char in _DOTS:
        return "."
    if category in {"Zs", "Zl", "Zp"}:
        return " "
    normalized = unicodedata.normalize("NFKC", char)
    return normalized if normalized.isascii() else char


def _decode_character(encoded: bytes) -> bytes:
    """Return what a reader sees of a match of `_LOOKALIKE_CANDIDATE`. A colour code becomes empty."""
    if encoded.startswith((b"\x1b[", b"\x1b(")):
        return b""
    chars = encoded.decode("utf-8", "surrogateescape")
    return "".join(_normalize_character(ord(char)) for char in chars).encode("utf-8", "surrogateescape")


def decode_escape(escape: bytes) -> bytes:
    """Return the bytes that an escape stands for, without our separators; the escape itself if it is invalid."""
    if escape == b"+":
        return b" "
    if escape[:1] == b"&":
        decoded = html.unescape(escape.decode()).encode("utf-8", "surrogatepass")
    elif len(escape) == 2:
        decoded = _LETTER_ESCAPES.get(escape[1:], escape[1:])
    elif escape[1:2] == b"u":
        code = int(escape[2:].strip(b"{}"), 16)
        decoded = chr(code).encode("utf-8", "surrogatepass") if code <= 0x10FFFF else escape
    else:
        decoded = bytes((int(escape[-2:], 16),))
    return decoded.translate(None, ENTRY_SEPARATOR + KEY_SEPARATOR)


_DECODED_CHARACTERS: Final = _Memo(_decode_character)
_DECODED_ESCAPES: Final = _Memo(decode_escape)


@cache
def compile_lookalike_pattern() -> Any:
    """Compile a pattern that matches every look-alike or invisible character.

    It takes about 20 ms to build, once per process, so it is built together with the detectors and not during a scan.
    """
    ranges: list[list[int]] = []
    for code in chain.from_iterable(_BLOCKS):
        if _normalize_character(code) != chr(code) and chr(code) not in _PROSE_DASHES:
            if ranges and ranges[-1][1] == code - 1:
                ranges[-1][1] = code
            else:
                ranges.append([code, code])
    char_ranges = "".join(f"\\x{{{first:x}}}-\\x{{{last:x}}}" for first, last in ranges)
    return re2.compile(
        f"[\\x02-\\x08\\x0b\\x0c\\x0e-\\x1f{char_ranges}]|"
        f"[^ ][{_PROSE_DASHES}]|[{_PROSE_DASHES}](?:[^ \n]| [0-9])".encode()
    )


def decode_layer(layer: Layer) -> Iterator[Layer]:
    """Yield all layers that one decoding step produces."""
    return chain(_decode_visible(layer), _decode_escapes(layer), _decode_runs(layer))


def find_entry_span(data: bytes, position: int) -> tuple[int, int]:
    """Return the span of the entry at this position."""
    end = data.find(ENTRY_SEPARATOR, position)
    return data.rfind(ENTRY_SEPARATOR, 0, position) + 1, len(data) if end < 0 else end


def _find_windows(data: bytes, prefilter: Any) -> Iterator[tuple[int, int]]:
    """Yield the spans to decode: the lines around the matches of the prefilter pattern.

    Matches that are close together share one window. Windows do not overlap, and each lies within one entry.
    """
    end = 0
    while (match := prefilter.search(data, end)) is not None:
        entry_start = data.rfind(ENTRY_SEPARATOR, end, match.start()) + 1
        earliest_start = max(end, entry_start)
        context_start = max(earliest_start, match.start() - CONTEXT_BYTES)
        # Go back to the start of the line, but not further than `LINE_BYTES_MAX`.
        earliest_start = max(earliest_start, context_start - LINE_BYTES_MAX)
        start = max(earliest_start, data.rfind(b"\n", earliest_start, context_start) + 1)
        end = _find_window_end(data, prefilter, match.end())
        yield start, end


def _find_window_end(data: bytes, prefilter: Any, match_end: int) -> int:
    """Return the end of a window: the end of the entry, or the end of a line that has no further match near it."""
    while True:
        end = data.find(b"\n", match_end + 2 * CONTEXT_BYTES, match_end + LINE_BYTES_MAX)
        if end < 0:
            end = min(len(data), match_end + LINE_BYTES_MAX)
        entry_end = data.find(ENTRY_SEPARATOR, match_end, end + CONTEXT_BYTES)
        if entry_end >= 0:
            return entry_end
        if end == len(data):
            return end
        nearby_match = prefilter.search(data, end - CONTEXT_BYTES, end + CONTEXT_BYTES)
        if nearby_match is None:
            return end
        match_end = nearby_match.end()


def _decode_visible(layer: Layer) -> Iterator[Layer]:
    """Yield the layer as a reader sees it, if that differs from the layer."""
    child = Layer(b"", layer, "visible")
    # These two kinds of layers contain no look-alike character that their parent did not already have.
    if layer.kind not in ("backslashes", "visible"):
        for start, end in _find_windows(layer.data, compile_lookalike_pattern()):
            parts = _LOOKALIKE_CANDIDATE.split(layer.data[start:end])
            child.add_edited(start, parts, _DECODED_CHARACTERS.__getitem__)
    return child.finish()


def _decode_escapes(layer: Layer) -> Iterator[Layer]:
    """Yield the layer with its escapes decoded, if it has any."""
    windows = list(_find_windows(layer.data, _ESCAPE_PREFILTER))
    if not windows:
        return
    child, has_encoding = Layer(b"", layer, "backslashes"), False
    for start, end in windows:
        text = layer.data[start:end]
        is_form = b"+" in text and _PERCENT.search(text) is not None
        pattern = _FORM_ESCAPE if is_form else _ESCAPE
        parts = pattern.split(text)
        if not has_encoding:
            # Escapes of two characters, such as `\n`, also occur in Windows paths and do not count as an encoding.
            escapes = set(parts[1::2])
            has_encoding = any(len(escape) > 2 and _DECODED_ESCAPES[escape] != escape for escape in escapes)
        child.add_edited(start, parts, _DECODED_ESCAPES.__getitem__)
    if has_encoding:
        child.kind, child.depth = "escapes", child.depth + 1
    yield from child.finish()
    if has_encoding and layer.depth == 0 and _PASSWORD.search(layer.data):
        yield from _decode_only_backslashes(layer, windows)


def _decode_only_backslashes(layer: Layer, windows: list[tuple[int, int]]) -> Iterator[Layer]:
    """Yield the layer with only the escapes of JSON decoded, because a password may look like `x7%BD&lt;q`."""
    child = Layer(b"", layer, "backslashes")
    for start, end in windows:
        text = layer.data[start:end]
        if _ESCAPE_WITHOUT_BACKSLASH.search(text):
            child.add_edited(start, JSON_ESCAPE.split(text), _DECODED_ESCAPES.__getitem__)
    return child.finish()


def _decode_runs(layer: Layer) -> Iterator[Layer]:
    """Yield a layer with one entry for each text that was found in base64, hex or tag characters."""
    data, child = layer.data, Layer(b"", layer, "runs")
    for start, end, decoded in _find_text_runs(layer):
        if data[start - 1 : start] == KEY_SEPARATOR:
            # A value that is one whole run is read together with its key, as it would be without encoding.
            first = max(0, start - NEAR_BYTES)
            key_start = max(first, data.rfind(ENTRY_SEPARATOR, first, start) + 1)
            child.add(data[key_start:start], key_start, start, exact=True)
        child.add(decoded + ENTRY_SEPARATOR, start, end, exact=False)
    return child.finish()


def _find_text_runs(layer: Layer) -> Iterator[tuple[int, int, bytes]]:
    """Yield the span and the decoded text of each encoded run that contains text."""
    data = layer.data
    yield from _find_base64_texts(layer)
    for start, end in _expand_matches(data, _TEXT_HEX, _HEX_DIGITS, _HEX_DIGITS).items():
        if not layer.is_unchanged(start, end):
            yield from ((start, end, text) for text in _find_texts_in_hex(data[start:end]))
    for start, end, decoded in find_hex_dumps(data):
        if not layer.is_unchanged(start, end):
            yield from ((start, end, text) for text in _find_texts_in_dump(decoded))
    if _TAG_PREFIX in data:
        for match in _TAGS.finditer(data):
            # People cannot see tag characters, but models read them. The low seven bits are the ASCII code.
            chars = (chr(ord(char) & 0x7F) for char in match[0].decode())
            yield (*match.span(), "".join(chars).encode())
    if b"\n" in data:
        for match in _MIME_LINES.finditer(data):
            start, end = match.span()
            if not layer.is_unchanged(start, end):
                joined_lines = data[start:end].translate(None, b" \t\r\n")
                yield from _decode_base64_run(start, end, joined_lines, alignments=1, is_wrapped=True)


def _find_base64_texts(layer: Layer) -> Iterator[tuple[int, int, bytes]]:
    """Yield the span and the decoded text of each run of base64 within a line."""
    data = layer.data
    # In these runs the encoded text may start at any character, so all four alignments are tried.
    ascii_runs = _expand_matches(data, _ASCII_RUN, _BASE64_CHARS, _BASE64_WITH_PADDING)
    for match in _UTF8_RUN.finditer(data):
        start, end = match.span()
        if _measure_match(_BASE64_CHARS, data[start : start + 1]) == 0:
            start += 1  # the match includes the character before the run
        end += _measure_match(_BASE64_WITH_PADDING, data[end : end + 2])
        if _HASH.match(data, start):
            continue
        is_ascii_run = ascii_runs.pop(start, None) is not None  # removed, so that the next loop does not repeat it
        if not layer.is_unchanged(start, end):
            yield from _decode_base64_run(start, end, data[start:end], alignments=4 if is_ascii_run else 1)
    for start, end in ascii_runs.items():
        if end - start >= RUN_CHARS_MIN and not layer.is_unchanged(start, end):
            yield from _decode_base64_run(start, end, data[start:end], alignments=4)


def _find_texts_in_hex(run: bytes) -> Iterator[bytes]:
    """Yield the texts in a run of hex digits. The first byte may start at the first or the second digit."""
    for digits in (run, run[1:]):
        even_length = len(digits) - len(digits) % 2
        decoded = bytes.fromhex(digits[:even_length].decode())
        text = _to_text(decoded)
        if text is not None:
            yield text
        else:
            yield from _find_printable_segments(decoded)


def _find_texts_in_dump(decoded: bytes) -> Iterator[bytes]:
    """Yield the texts in the bytes of a hex dump. The dump of a raw key is read as that key in base64."""
    if (text := _to_text(decoded)) is not None:
        yield text
    elif len(decoded) == KEY_BYTES and len(set(decoded)) >= KEY_DISTINCT_BYTES_MIN:
        yield base64.b64encode(decoded)
    else:
        yield from map(base64.b64encode, _MARKED_KEY.findall(decoded))
        yield from _find_printable_segments(decoded)


def _expand_matches(data: bytes, prefilter: Any, before: re.Pattern[bytes], after: re.Pattern[bytes]) -> dict[int, int]:
    """Expand each match of the prefilter pattern to the whole run around it; return {start: end}."""
    runs: dict[int, int] = {}
    position = 0
    while (match := prefilter.search(data, position)) is not None:
        start = match.start()
        # Look back in steps for the start of the run, so that a long run is not copied for each match.
        while (length := _measure_match(before, data[max(position, start - 256) : start][::-1])) > 0:
            start -= length
        position = max(match.end(), match.start() + _measure_match(after, data, match.start()))
        runs[start] = position
    return runs


def _measure_match(pattern: re.Pattern[bytes], data: bytes, position: int = 0) -> int:
    """Return the length of the pattern's match at this position, or 0 if it does not match."""
    match = pattern.match(data, position)
    return match.end() - position if match else 0


def _decode_base64_run(
    start: int, end: int, run: bytes, *, alignments: int, is_wrapped: bool = False
) -> Iterator[tuple[int, int, bytes]]:
    """Yield ``start``, ``end`` and each text in a run of base64.

    The run is decoded ``alignments`` times, each time starting one character later. If the result is not all text, its
    printable segments are used instead, but only for a run with several alignments or with several lines.
    """
    run = run.rstrip(b"=")
    for skipped in range(alignments):
        encoded = run[skipped:]
        if len(encoded) % 4 == 1:
            encoded = encoded[:-1]  # a single leftover character does not make a whole byte
        decoded = decode_base64(encoded)
        text = _to_text(decoded) if skipped == 0 else None
        if text is not None:
            yield start, end, text
        elif alignments > 1 or is_wrapped:
            yield from ((start, end, segment) for segment in _find_printable_segments(decoded))


def _to_text(decoded: bytes) -> bytes | None:
    """Return the text if all of it is readable UTF-8, or UTF-16 of Latin letters; else None."""
    if b"\x00" in decoded:
        decoded = decoded.replace(b"\x00", b"").removeprefix(b"\xff\xfe").removeprefix(b"\xfe\xff")
    try:
        text = decoded.decode()
    except UnicodeDecodeError:
        return None
    if len(text) < SEGMENT_CHARS_MIN:
        return None
    return decoded.replace(KEY_SEPARATOR, b"\x02")  # decoded content must not be able to fake a key


def _find_printable_segments(decoded: bytes) -> Iterator[bytes]:
    """Yield the stretches of readable ASCII in binary data, as the program `strings` does."""
    chars_min = SEGMENT_CHARS_MIN if len(decoded) < LONG_RUN_BYTES else LONG_RUN_SEGMENT_CHARS_MIN
    # The mask has a 1 for each readable byte, so `find` can do the search. The final 0 ends the last segment.
    mask = decoded.translate(_READABLE) + b"\0"
    shortest_segment = b"\1" * chars_min
    end = 0
    while (start := mask.find(shortest_segment, end)) >= 0:
        end = mask.find(0, start)
        yield decoded[start:end]
