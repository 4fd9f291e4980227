"""Recognise the names of call tokens: values that a tool issues for its next call and that log nobody in. Pure.

An agent cannot submit a form without its CSRF token, or read the next page without a cursor. Such a value is as random
as a credential, and its name ends in `token` too. `scan` therefore checks whether a value still counts as a secret
when that word is replaced by a harmless word of the same length:

    >>> mask_names(b'{"csrf_token": "q1Zr7LmVx9TbK2wY", "reset_token": "x7Kq2LmZ9vTw4Rb8"}')
    b'{"csrf_nonce": "q1Zr7LmVx9TbK2wY", "reset_token": "x7Kq2LmZ9vTw4Rb8"}'

Only the name loses its effect. A value is still found if it has the format of a credential, is marked as sensitive, or
stands below a name such as `secrets`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

from sluicegate.policies.output.naming import split_words
from sluicegate.policies.output.secret_validators import Span

NAME_BYTES: Final = 64
"""A longer name is not the name of a call token."""
CONTEXT_BYTES: Final = 256
"""How much text on each side of an ambiguous name is searched for signs of a credential."""

_MASKS: Final = {b"token": b"nonce", b"Token": b"Nonce", b"TOKEN": b"NONCE", b"key": b"tag", b"Key": b"Tag"}
_LAST_WORD: Final = re.compile(rb"(?:[tT]oken|TOKEN|(?<=dempotency )[kK]ey)(?![\w.-])")
_NAME_BACKWARDS: Final = re.compile(rb"(?: (?=[A-Za-z]))?(?:(?![nrt]\\)[\w.-])*")
r"""Matches the reversed start of a name, such as `csrf_` or `validation `, without the `n` of a `\n` before it."""

_FORGERY: Final = re.compile(r"(?:[cx]srf(?:middleware)?|antiforgery|authenticity|requestverification)\Z")
"""Matches the joined words before `token` if the token protects a form. Any other word may precede them."""
_PURPOSES: Final = frozenset(
    "form page paging pagination next prev previous cursor scroll skip delta continuation continue sync resume "
    "resumption idempotency idempotence lock change".split()
)
"""Words before `token` that name a call token."""
_PURPOSES_IN_PROSE: Final = frozenset("page pagination continuation cursor resume sync idempotency lock".split())
"""Those that also count before a space. In "change token" or "next token", the token may be of any kind."""
_LINK_PURPOSES: Final = frozenset("verification confirmation confirm".split())
"""Ambiguous words that, in a URL, usually name the token of a link that confirms an account."""
_AMBIGUOUS_PURPOSES: Final = _LINK_PURPOSES | {"validation", "upload", "request"}
"""Words before `token` that name a call token in a tool's answer, but a shared secret in a setting."""
_QUALIFIERS: Final = _PURPOSES | frozenset(
    "x data window odata file multipart resumable delete deletion action order booking checkout forward "
    "backward".split()
)
"""The other words that such a name may have. With an unknown word, as in `slack_verification_token`, it is a secret."""
_CREDENTIAL_CONTEXT: Final = re.compile(
    rb"(?i)webhook|slack|codecov|secret|magic|oauth|password.?(?:reset|hash|digest)|(?:reset|encrypted).{0,6}password|"
    rb"(?:e-?mail|log.?in|sign.?in|account|phone|sms|2fa|mfa|api|access|session|auth)[ /]"
    rb"(?:verif|confirm|valid|upload)|(?:verify|confirm).(?:your )?(?:e-?mail|account)"
)
"""Matches a sign that an ambiguous name belongs to a credential: `webhook`, `verify your email`."""
_EQUALS: Final = re.compile(rb"[ \t]*:?=")
_IN_QUERY: Final = re.compile(rb"(?:[?&]|&amp;)\Z")
_IN_SENTENCE: Final = re.compile(rb"\b(?:with|pass|using|and) `?\Z")
"""Matches the text before an argument in a tool's instruction: `call again with `."""
_FIELD_NAME: Final = re.compile(rb"<input [^<>]*name=\\*[\"']\Z")
"""Matches an HTML field up to its name: `<input type="hidden" name="`."""
_TAG: Final = re.compile(rb"<[a-z]+\s[^<>\x00]*+>")
_ATTRIBUTE: Final = re.compile(rb"\s([\w-]++)=\\*+[\"']((?>[\w+/.:%$-]|=(?=[=:]))++=?)\\*+[\"']")
"""Matches an attribute (group 1) whose value (group 2) may be a token or its name: ` value="q1Zr7LmV=="`."""
_BARE_NAMES: Final = (b"csrf", b"_csrf", b"xsrf", b"_xsrf")


def mask_names(text: bytes) -> bytes:
    """Replace the last word in the name of each call token. The result has the same length as the text."""
    masked = bytearray(text)
    for word in _LAST_WORD.finditer(text):
        if _ends_call_token_name(text, *word.span()):
            masked[word.start() : word.end()] = _MASKS[word[0]]
    # In HTML the value is masked too. It would pass for a password, because login forms have that word nearby.
    for start, end in _find_values_in_html(text, bytes(masked)):
        masked[start:end] = b" " * (end - start)
    return bytes(masked)


def _find_values_in_html(text: bytes, masked: bytes) -> Iterator[Span]:
    """Yield the call tokens in hidden fields, meta tags and `data-` attributes. ``masked`` has their names masked."""
    for tag in _TAG.finditer(text):
        attributes = {match[1]: match for match in _ATTRIBUTE.finditer(text, *tag.span())}
        for key, attribute in attributes.items():
            if key.startswith(b"data-") and not masked.startswith(key, attribute.start(1)):
                yield attribute.span(2)
        name, field_type = attributes.get(b"name"), attributes.get(b"type")
        value = attributes.get(b"value") or attributes.get(b"content")
        is_hidden = tag[0].startswith(b"<meta") or (field_type is not None and field_type[2] == b"hidden")
        if name and value and is_hidden and (name[2] in _BARE_NAMES or not masked.startswith(name[2], name.start(2))):
            yield value.span(2)


def mask_names_in_strings(value: Any) -> Any:
    """Return a copy of a JSON value with `mask_names` applied to its strings. The keys, and so the paths, stay."""
    if isinstance(value, str):
        return mask_names(value.encode("utf-8", "surrogatepass")).decode("utf-8", "surrogatepass")
    if isinstance(value, list):
        return [mask_names_in_strings(item) for item in value]
    if isinstance(value, dict):
        return {key: mask_names_in_strings(item) for key, item in value.items()}
    return value


def _ends_call_token_name(text: bytes, word_start: int, end: int) -> bool:
    """Check whether the word at this span, such as `token`, is the end of a call token's name."""
    match = _NAME_BACKWARDS.match(text[max(0, word_start - NAME_BYTES) : word_start][::-1])
    if match is None or not 0 < match.end() < NAME_BYTES:
        return False
    start = word_start - match.end()
    name, before = text[start:end], text[max(0, start - CONTEXT_BYTES) : start]
    if name in (b"_token", b"CSRF_TOKEN"):  # in a form, as Laravel has it; elsewhere a variable
        return _FIELD_NAME.search(before) is not None
    if name.endswith(b"_TOKEN") or (name.isupper() and b"-" not in name):
        return False  # an environment variable, unlike the header `X-CSRF-TOKEN`
    if name.startswith(b"--"):
        return False  # an option on a command line, which is a setting too
    words = split_words(text[start:word_start].decode())
    if _FORGERY.search("".join(words)) or words[-2:] == ["client", "request"]:
        return True
    if not words or not _QUALIFIERS.issuperset(words[:-1]):
        return False
    purpose = words[-1]
    if purpose not in _AMBIGUOUS_PURPOSES:
        return purpose in _PURPOSES and (b" " not in name or purpose in _PURPOSES_IN_PROSE)
    return _is_issued(text, start, end, words)


def _is_issued(text: bytes, start: int, end: int, words: list[str]) -> bool:
    """Check that the text around an ambiguous name shows no credential. ``words`` are the name without `token`."""
    context_start = max(0, start - CONTEXT_BYTES)
    before = text[context_start:start]
    if _CREDENTIAL_CONTEXT.search(text, context_start, end + CONTEXT_BYTES):
        return False
    if not _EQUALS.match(text, end):
        return True
    if _IN_QUERY.search(before):
        return words[-1] not in _LINK_PURPOSES
    # Any other assignment is a setting, as in an `.env` file or a program, unless it is an attribute in HTML.
    return words[0] == "data" or _IN_SENTENCE.search(before) is not None
