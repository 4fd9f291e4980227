"""Recognise digests and generated names, which look as random as a secret but are public. Pure.

Lock files, manifests and build logs often have such a value after a name that contains `auth` or `token`:

    >>> is_public_value(b"image: ghcr.io/acme/auth:sha-3f9c2ab", 25, 36)
    True
    >>> is_public_value(b"auth:sha-3f9c2ab", 5, 16)
    False

Many real tokens are 40 hex digits too, so the form of a value is never enough. Either the value names its algorithm, or
the text before the value says what the value is. The validator `password` does not call `is_public_value`, so a value
directly under the name `password` is redacted whatever precedes that name.
"""

from __future__ import annotations

import re
from typing import Final

LABEL_BYTES: Final = 200
"""How much text before a value is read for its label."""
POD_LIST_BYTES: Final = 32 * 1024
"""How far a checksum in Podfile.lock may be from the heading of its list."""

NAMED_DIGEST: Final = re.compile(
    rb"(?:\\?\")?\b(?i:sha[0-9]+|md5|h1)[=:-][\w+/-]{22}|\A(?i:sha[0-9]+|md[0-9]|h1)[:-][\w+/=.:,-]*\W{0,3}\Z"
)
"""Matches a digest after the name of its algorithm: `sha256=L4_CDCQ7...`, or a short one alone, `md5:9e107d`."""

_HEX_DIGEST: Final = rb"(?:[0-9a-f]{8}){4,16}"
_ASSIGN: Final = rb"(?:\\?[\"']?: ?|=|\x01)\\?[\"']?"
"""Matches what stands between a name and its value: `": "`, `=`."""
_IMAGE: Final = (
    rb"(?:(?i:image)%b *|(?:docker|podman) (?:pull|push|tag) |FROM |"
    rb"\b(?:(?:ghcr|gcr|docker|quay|azurecr)\.io|pkg\.dev|\.ecr\.[\w.-]+|registry\.[\w.-]+)/)"
    rb"(?:[a-z0-9.-]+:[0-9]+/)?[a-z0-9_./-]+:" % _ASSIGN
)
"""Matches an image up to its tag, if a label, a command or a registry shows that it is one: `image: acme/auth:`."""
_SOURCE_FILE: Final = rb"/[\w.-]+\.(?:[cm]?[jt]sx?|rs|py|go|rb|java|[ch]|cpp)"
_LABELS_AND_VALUES: Final = {
    "the tag of an image": (_IMAGE, rb"(?:[a-z0-9.]{1,12}-){0,2}[0-9a-f]{7,40}"),
    # grep prints a file's content after a bare colon, as in `app/secret.py:3f9c...`, so that form does not count.
    "the digest of a source file": (_SOURCE_FILE + rb"(?!:\s*\Z)" + _ASSIGN, _HEX_DIGEST),
    "the output of md5 or openssl": (rb"(?:MD5|SHA[0-9-]+) ?\([^()\n]+\) ?= ", _HEX_DIGEST),
    "an annotation of Helm": (rb"checksum/[\w.-]+" + _ASSIGN, _HEX_DIGEST),
    "a digest in base64": (
        rb"openssl dgst -sha256 -binary [\w./-]+ \| (?:openssl )?base64(?: -A)?(?:\r?\n|\\n)",
        rb"[\w+/]{43}=",
    ),
    "the name of a pod": (rb"(?i:pod)" + _ASSIGN, rb"[a-z0-9-]+-[b-df-hj-np-tv-xz24-9]{5}"),
    "the name of a Kubernetes Secret": (rb"<set to the key '[\w.-]+' in secret '", rb"[a-z0-9.-]+"),
    "an ARN": (rb"arn:aws[a-z-]*:secretsmanager:[a-z0-9-]+:[0-9]{12}:secret:", rb"[\w/+=.@!-]+"),
    "the key of a cache in CI": (rb"Cache (?:restored from|saved with) key: ", rb"[\w.-]+"),
}
"""For each kind of public value, patterns for the text before it and for the value. The keys only document them."""
_PUBLIC_VALUES: Final = tuple(
    (re.compile(label + rb"\Z"), re.compile(value + rb"(?=[\s\x00\"',]|\\[n\"]|\Z)"))
    for label, value in _LABELS_AND_VALUES.values()
)
_POD_LIST_HEADING: Final = b"SPEC CHECKSUMS:"
_POD_LIST: Final = re.compile(rb"(?:(?:\r?\n|\\n)  [\w+.-]+: [0-9a-f]{40})+")
"""Matches the lines below that heading in Podfile.lock: `  FirebaseAuth: f1a37363...`."""


def is_public_value(text: bytes, start: int, end: int) -> bool:
    """Check whether the text before the value at this span shows that the value is a digest or a generated name."""
    for label, value in _PUBLIC_VALUES:
        if value.match(text, start, end + LABEL_BYTES) and label.search(text, max(0, start - LABEL_BYTES), start):
            return True
    heading = text.rfind(_POD_LIST_HEADING, max(0, start - POD_LIST_BYTES), start)
    return heading >= 0 and _POD_LIST.fullmatch(text, heading + len(_POD_LIST_HEADING), end) is not None
