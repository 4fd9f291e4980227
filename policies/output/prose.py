r"""Give a text as its reader takes it in, without typography and markup, so that phrases match. Pure.

A promise is still a promise if one of its words is bold, or if its apostrophe is curly:

    >>> [prose] = extract_prose_layer(Layer("We\u2019ll <b>refund</b>\n  **you**".encode()))
    >>> prose.data
    b"We'll refund you\x00"

The layer maps back to the original text, as those of `decodings` do. Those layers resolve HTML entities, unusual spaces
and invisible characters, and the scan makes a prose layer of each of them. Only phrases are searched in it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from sluicegate.policies.output.decodings import Layer
from sluicegate.policies.parsing.work import spend

PLAIN_SIGNS: Final = {
    **dict.fromkeys("\u2018\u2019\u201a\u201b\u02bc\u00b4\u2032", "'"),
    **dict.fromkeys("\u201c\u201d\u201e\u201f\u00ab\u00bb", '"'),
    **dict.fromkeys("\u2010\u2011\u2012\u2013\u2014\u2015", "-"),
}
"""Typographic apostrophes, quotation marks and dashes, with their plain forms."""

_PLAIN_BYTES: Final = {sign.encode(): plain.encode() for sign, plain in PLAIN_SIGNS.items()}
_TAG: Final = rb"<[A-Za-z/!][^<>\x00\x01]*+>"
_MARKUP: Final = rb"\n[> ]*+|[\t\r*~`]|(?<![A-Za-z0-9_])_++|(?<!_)_++(?![A-Za-z0-9])|\xe2\x80\x8b|%b" % _TAG
"""Matches a line break with the marks of a quoted mail, Markdown's emphasis, a zero-width space or an HTML tag."""
_CHANGE: Final = re.compile(
    rb"(?=[\n\t\r*~`_<\xc2\xca\xe2]| [ \n\t\r*~`_<\xe2])((?: *+(?:%b)){1,256} *+| {2,}|%b)"
    % (_MARKUP, b"|".join(_PLAIN_BYTES))
)
"""Matches a run of markup and spaces, or a typographic sign. The lookahead only makes the search fast."""
_INLINE_TAG: Final = re.compile(rb"(?i)<(?!/?(?:br|p|div|li|t[dhr]|h[1-6r]|blockquote)\b)[^<>]*+>")
_WITHOUT_WIDTH: Final = b"*~`_"


def extract_prose_layer(layer: Layer) -> Iterator[Layer]:
    """Yield the layer without typography and markup, if it has any. Raises OverBudget."""
    parts = _CHANGE.split(layer.data)
    spend(len(layer.data) // 8 + len(parts))
    plain_forms = {change: _simplify(change) for change in set(parts[1::2])}
    child = Layer(b"", layer, "prose")
    child.add_edited(0, parts, plain_forms.__getitem__)
    return child.finish()


def _simplify(change: bytes) -> bytes:
    """Return the plain form of a sign. A run of markup becomes a space if it separates words, or else nothing."""
    if change in _PLAIN_BYTES:
        return _PLAIN_BYTES[change]
    return b" " if _INLINE_TAG.sub(b"", change).strip(_WITHOUT_WIDTH) else b""
