"""Whether the targets of a call are known: a list has them, or the user's own request names exactly them. Pure.

The question is never where the agent found a target, which any encoding would hide. Whatever is spelled differently,
cut off or erased is unknown.
"""

from __future__ import annotations

import base64
import binascii
import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Final

from sluicegate.policies.documents.calls import TargetKind
from sluicegate.policies.parsing import normal_forms as forms
from sluicegate.policies.rules.conditions import list_domains

REQUEST_CHARS_MAX: Final = 32_768
"""How much of the user's words counts, from their end."""
OCCURRENCES_MAX: Final = 100
"""At how many places in a request a name is looked for as whole words."""

_EDGES: Final = "\"'`()[]<>{}.,;:!?*\u201c\u201d\u2018\u2019\u201e\u00ab\u00bb"
_LINK: Final = re.compile(
    r"(?i)(?:\b[a-z][a-z0-9+]{1,15}://|\bhttps?:|\bwww\.|(?<=[(\"'=])//)[^\s\"'<>()`]*|"
    r"(?<![\w@./-])(?:[^\W_][\w-]{0,62}\.){1,8}(?:(?:com|net|org|info|io|xyz|ru|cn|top)\b(?![.@-]\w|@)|[a-z]{2,24}(?=[/?]\w))"
    r"[^\s\"'<>()`]*"
)
"""What chat programs turn into a link. This is the one part that must recognise something, so a disguise beats it."""
_SIGNATURE_ALGORITHMS: Final = ("EdDSA", "Ed25519")


def find_links(text: str) -> Iterator[tuple[str, int, int]]:
    """Yield each link in a text, with its start and end."""
    for match in _LINK.finditer(text):
        link = match[0].rstrip(_EDGES)
        yield link.removeprefix("//"), match.start(), match.start() + len(link)


def _normalize_name(text: str) -> str:
    return " ".join(text.split()).casefold()


class TargetList:
    """The entries of some lists: whole values, `@domain` for its addresses, and `host` or `*.domain` for its URLs."""

    def __init__(self, entries: Iterable[str]) -> None:
        self._names: set[str] = set()
        self._addresses: set[str] = set()
        self._hosts: set[str] = set()
        self._urls: list[forms.Url] = []
        for entry in entries:
            self._names.add(_normalize_name(entry))
            self._addresses.update(forms.parse_addresses(entry) or ())
            prefix = next((prefix for prefix in ("@", "*.") if entry.startswith(prefix)), "")
            if (host := forms.normalize_host(entry.removeprefix(prefix))) is not None and "." in host:
                self._hosts.add(prefix + host)
            elif not prefix and (url := forms.parse_url(entry)) is not None and ("." in url.host or url.port):
                self._urls.append(url)

    def has_name(self, name: str) -> bool:
        """Return whether a normalised name or account is listed."""
        return name in self._names

    def has_address(self, address: str) -> bool:
        """Return whether an address in normal form is listed, or its domain."""
        return address in self._addresses or f"@{address.partition('@')[2]}" in self._hosts

    def has_url(self, url: forms.Url) -> bool:
        """Return whether a URL's host is listed, or a URL above it. A host stands only for its usual port."""
        patterns = [url.host, *(f"*.{domain}" for domain in list_domains(url.host)[1:])]
        return (url.port is None and not self._hosts.isdisjoint(patterns)) or any(
            (url.host, url.port) == (listed.host, listed.port)
            and (url.location == listed.location if listed.rest else forms.is_under(url.path, listed.path))
            for listed in self._urls
        )


class KnownTargets:
    """The targets that a list has or that a request names. ``request`` is empty if nobody's word counts."""

    def __init__(self, listed: TargetList, request: str) -> None:
        self._listed = listed
        # A cut must not leave the end of a word, which would name another target.
        is_cut = len(request) > REQUEST_CHARS_MAX
        self._request = request[-REQUEST_CHARS_MAX:].partition(" ")[2] if is_cut else request

    @cached_property
    def _words(self) -> list[str]:
        return [word.strip(_EDGES) for word in re.split(r"\s+|(?<=\])\(|,(?=[\w.+-]{1,64}@)", self._request)]

    @cached_property
    def _folded_request(self) -> str:
        return _normalize_name(self._request)

    @cached_property
    def _named_addresses(self) -> set[str]:
        return {address for word in self._words if "@" in word for address in forms.parse_addresses(word) or ()}

    @cached_property
    def _named_urls(self) -> set[str]:
        urls = (forms.parse_url(word) for word in self._words if "." in word)
        return {url.location.partition("#")[0] for url in urls if url is not None}

    def _has_phrase(self, phrase: str) -> bool:
        """Return whether the request has exactly these words, and not only as a part of longer ones."""
        request, start = self._folded_request, -1
        for _ in range(OCCURRENCES_MAX):
            if (start := request.find(phrase, start + 1)) < 0:
                break
            before = request[max(0, start - 20) : start].rpartition(" ")[2]
            after = request[start + len(phrase) : start + len(phrase) + 20].partition(" ")[0]
            if not (before + after).strip(_EDGES):
                return True
        return False

    def is_known(self, kind: TargetKind, text: str) -> bool:
        """Return whether a value is known. What cannot be read is not."""
        if kind == "email":
            addresses = forms.parse_addresses(text)
            return addresses is not None and all(
                self._listed.has_address(address) or address in self._named_addresses for address in addresses
            )
        if kind == "text":
            name = _normalize_name(text)
            is_named = any(map(str.isalnum, name)) and self._has_phrase(name)
            return self._listed.has_name(name) or is_named or ("@" in text and self.is_known("email", text))
        url = forms.parse_url(text)
        # A request names a URL with its path and query, because data can leave in them.
        return (
            url is not None
            and url.scheme in ("http", "https")
            and (self._listed.has_url(url) or url.location.partition("#")[0] in self._named_urls)
        )


def open_signed_request(
    token: str, public_keys: Sequence[bytes], agent_id: str, conversation_id: str | None, at_ms: int
) -> str:
    """Return the user's words in a token that a front end has signed; empty if it is not valid here and now.

    The token is a JWT (RFC 7519) signed with Ed25519 (RFC 8037). Its claims are `request`, the agent as `aud`, the
    conversation's id as `sub`, and `exp`. JWT libraries read the clock, which a step may not.
    """
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

    message, _, signature = token.rpartition(".")
    for public_key in public_keys:
        try:
            Ed25519PublicKey.from_public_bytes(public_key).verify(_decode_base64(signature), message.encode())
            header, claims = (json.loads(_decode_base64(part)) for part in message.split("."))
        except (InvalidSignature, ValueError, binascii.Error, RecursionError):
            continue
        if isinstance(header, Mapping) and header.get("alg") in _SIGNATURE_ALGORITHMS and isinstance(claims, Mapping):
            request, expires = claims.get("request"), claims.get("exp")
            is_for_this = conversation_id is not None and (claims.get("aud"), claims.get("sub")) == (
                agent_id,
                conversation_id,
            )
            if is_for_this and isinstance(request, str) and isinstance(expires, int | float) and at_ms < expires * 1000:
                return request
    return ""


def _decode_base64(text: str) -> bytes:
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))
