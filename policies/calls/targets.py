"""Decide whether the targets of a call (its recipients, accounts and URLs) are known. Pure.

A prompt injection typically makes an agent send data or money to the attacker. A target is *known* only if a list in
the policy has it, or if the user named it in the request:

    >>> known = KnownTargets(TargetList(["@shop.example"]), "Send the report to ann@example.com, please.")
    >>> known.is_known("email", "ann@example.com"), known.is_known("email", "bob@shop.example")
    (True, True)
    >>> known.is_known("email", "ann@example.com.evil.net")
    False

We do not trace where the agent got a target from, because any encoding defeats such tracing. A target that is spelled
differently, cut off or erased is unknown.
"""

from __future__ import annotations

import html
import re
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import Final

from sluicegate.policies.documents.calls import TargetKind
from sluicegate.policies.parsing import normal_forms as forms
from sluicegate.policies.rules.conditions import list_domains
from sluicegate.schemas.signed_requests import verify_claims

REQUEST_CHARS_MAX: Final = 32_768
"""How many characters of the user's request are searched. Of a longer request, only the end is used."""
OCCURRENCES_MAX: Final = 100
"""How many occurrences of a name in a request are examined to find one that consists of whole words."""
MAILTO: Final = "mailto:"

_EDGES: Final = "\"'`()[]<>{}.,;:!?*\u201c\u201d\u2018\u2019\u201e\u00ab\u00bb"
"""Quotes, brackets and punctuation that surround a target in a sentence without being part of it."""
_LINKED_ENDINGS: Final = (
    "com net org info biz io xyz top site online shop store click link live tech club cloud support ai co me tv "
    "cc tk eu us uk de fr nl ch ru cn jp br"
)
"""Top-level domains that make a bare host a link. Those that are also endings of files, such as `py`, are left out."""
_LINK: Final = re.compile(
    # A link starts with a scheme or `www.`, with `//` as in `src="//example.com"`, or as in `\\host\share`.
    r"(?i)(?:(?<![a-z0-9])(?:[a-z][a-z0-9+]{1,15}://|https?:|mailto:|www\.)|(?<=[(\"'=])//|(?<!\S)\\\\(?=\w[\w.-]{0,99}\\)|"
    # It can also start with an IP address before a port or path (`10.0.0.1/x`), or with a bare host.
    r"(?<![^\W_])(?<![@./-])(?:(?:\d{1,3}\.){3}\d{1,3}(?=[:/]\w)|(?<![^\W_]_)(?:[^\W_][\w-]{0,62}[.\u3002]){1,8}"
    # A bare host needs a well-known ending (`example.com`), or a path or query (`example.zip/x`).
    rf"(?:(?:{'|'.join(_LINKED_ENDINGS.split())})(?![^\W_]|[._@-][^\W_]|@|\(\S)|[a-z]{{2,24}}(?=[/?]\w))))"
    # The link ends at a space, quote or bracket, unless `@` follows: `https://example.com'@evil.net` leads to
    # `evil.net`.
    r"(?:(?![,;|]\w{1,16}://)[^\s\"'<>()`])*(?:[\"'()`][^\s/@<>]{0,200}@[^\s\"'<>()`]*)?"
    # It also continues if a path or query follows, as in `https://example.com/a'?data=1`.
    r"(?:[')]{1,9}[?/&=]{1,9}[\w.%][^\s\"<>`]*)?"
)
"""Matches what chat programs turn into a link. It is only a pattern, so it can miss an obfuscated link."""
_ESCAPED_SIGN: Final = re.compile(r"\\([!-/:-@])")
r"""Matches a Markdown escape, such as the `\.` in `evil\.net`."""
_ADDRESS: Final = re.compile(r"(?<![^\s\"'<>()\[\],;:])[^\s\"'<>()\[\],;:@]{1,300}@[^\s\"'<>()\[\],;:]+")
"""Matches any word with an `@` inside it, such as `ann@example.com`."""
_WORD_BREAKS: Final = r"\s+|\|(?=[^\s|]{1,2000}>)|(?<=\])\(|,(?=[\w.+-]{1,64}@)"
"""Matches white space, and the breaks in `<url|label>`, `[label](url)` and `ann@example.com,bob@example.com`."""
_UNSPACED_BREAKS: Final = r"[\u2013\u2014\u0e00-\u0e7f\u3000-\u9fff\uac00-\ud7af\uff00-\uffef]+|['\u2019]s\b|mailto:"
"""Matches what can touch a target without a space: a dash, Thai, Chinese, Japanese or Korean text, `'s`, `mailto:`."""
_GROUPED_IBAN: Final = re.compile(r"\b[A-Z]{2}\d\d(?: [A-Z0-9]{4}){2,7}(?: [A-Z0-9]{1,3})?\b")
"""Matches an IBAN in groups of four, such as `DE89 3704 0044 0532 0130 00`."""


def find_links(text: str) -> Iterator[tuple[str, int, int]]:
    """Yield each link in a text, with its start and end. An escaped link gets the span of the whole text."""
    written = set()
    for link, start, end in _find_plain_links(text):
        written.add(html.unescape(link))
        yield link, start, end
    # The reader's program turns `evil&#46;net` and `evil\.net` into `evil.net`.
    rendered = html.unescape(_ESCAPED_SIGN.sub(r"\1", text))
    if rendered != text:
        for link, _, _ in _find_plain_links(rendered):
            if link not in written:
                yield link, 0, len(text)


def _find_plain_links(text: str) -> Iterator[tuple[str, int, int]]:
    for match in _LINK.finditer(text):
        start, link = match.start(), match[0].rstrip(_EDGES + "_")
        preceding = text[max(0, start - 2) : start]
        if preceding in ('="', "='"):
            # In an HTML attribute such as `href="https://example.com/a b"`, only the same quote ends the link.
            quote = preceding[-1]
            link = text[start : start + forms.VALUE_CHARS_MAX + 1].partition(quote)[0]
        yield link.removeprefix("//"), start, start + len(link)


def find_addresses(text: str) -> Iterator[tuple[str, int, int]]:
    """Yield each word of a text that looks like a mail address, with its start and end."""
    if "@" not in text:
        return
    for match in _ADDRESS.finditer(text):
        yield match[0].rstrip(_EDGES), match.start(), match.end()


def _decode_escapes(url: str) -> str:
    """Decode the percent-escapes of letters, so that `K%C3%B6ln` equals `Köln`. Other bytes stay distinct."""
    return re.sub(
        r"(?i)(?:%[89a-f][0-9a-f]|%2e)+",
        lambda run: bytes.fromhex(run[0].replace("%", "")).decode(errors="surrogateescape"),
        url,
    )


def drops_part(url: str) -> bool:
    """Return whether normalising a URL removes a part of it, in which data could leave unnoticed.

    Examples are the `SECRET` in `https://SECRET@example.com/` and in `https://example.com/SECRET/../docs`.
    """
    return re.search(r"//[^/]*@|/\.\.", _decode_escapes(url)) is not None


def _normalize_name(text: str) -> str:
    return " ".join(text.split()).casefold()


class TargetList:
    """The entries of a policy's lists of known targets.

    An entry is a whole value (a name, an address or a URL), `@example.com` for all addresses of a domain, or
    `example.com` or `*.example.com` for all URLs of these hosts.
    """

    def __init__(self, entries: Iterable[str]) -> None:
        self._names: set[str] = set()
        self._addresses: set[str] = set()
        self._hosts: set[str] = set()
        self._urls: list[forms.Url] = []
        for entry in entries:
            self._names.add(_normalize_name(entry))
            self._addresses.update(forms.parse_addresses(entry) or ())
            prefix = next((prefix for prefix in ("@", "*.") if entry.startswith(prefix)), "")
            host = forms.normalize_host(entry.removeprefix(prefix))
            if host is not None and "." in host:
                self._hosts.add(prefix + host)
            elif not prefix:
                url = forms.parse_url(entry)
                # A plain name such as `Bob` is not meant as a URL, but `localhost:3000` is.
                if url is not None and ("." in url.host or url.port):
                    self._urls.append(url)

    def has_name(self, name: str) -> bool:
        """Return whether a normalised name or account is listed."""
        return name in self._names

    def has_address(self, address: str) -> bool:
        """Return whether an address in normal form is listed, or its domain."""
        return address in self._addresses or f"@{address.partition('@')[2]}" in self._hosts

    def has_url(self, url: forms.Url) -> bool:
        """Return whether a URL's host is listed, or a URL that is its prefix. A host covers only the default port."""
        patterns = [url.host, *(f"*.{domain}" for domain in list_domains(url.host)[1:])]
        if url.port is None and not self._hosts.isdisjoint(patterns):
            return True
        return any(_covers_url(listed, url) for listed in self._urls)


def _covers_url(listed: forms.Url, url: forms.Url) -> bool:
    """Return whether a listed URL covers another. With a query or fragment, it covers only itself."""
    if (url.host, url.port) != (listed.host, listed.port):
        return False
    if listed.rest:
        return url.location == listed.location
    return forms.is_under(url.path, listed.path)


class KnownTargets:
    """The targets that are listed, or named in the user's request. ``request`` is empty if no request is trusted."""

    def __init__(self, listed: TargetList, request: str) -> None:
        self._listed = listed
        if len(request) > REQUEST_CHARS_MAX:
            # Drop the first word too. Cutting `joann@example.com` could leave `ann@example.com`, another target.
            request = request[-REQUEST_CHARS_MAX:].partition(" ")[2]
        self._request = request

    @cached_property
    def _words(self) -> list[str]:
        words = re.split(_WORD_BREAKS, self._request)
        words += [part for word in words if "." in word for part in re.split(_UNSPACED_BREAKS, word)]
        stripped = (word.strip(_EDGES) for word in words)
        # Put back a closing bracket that belongs to a URL, as in `https://example.com/wiki/Go_(game)`.
        return [f"{word})" if word.count("(") > word.count(")") else word for word in stripped]

    @cached_property
    def _folded_request(self) -> str:
        return _normalize_name(self._request)

    @cached_property
    def _named_addresses(self) -> set[str]:
        return {address for word in self._words if "@" in word for address in forms.parse_addresses(word) or ()}

    @cached_property
    def _named_urls(self) -> set[str]:
        # `setup.py` is a file, although `py` is a top-level domain.
        urls = (forms.parse_url(word) for word in self._words if _LINK.match(word))
        locations = {_decode_escapes(url.location) for url in urls if url is not None}
        return locations | {location.partition("#")[0] for location in locations}

    @cached_property
    def _named_ibans(self) -> set[str]:
        return {iban.replace(" ", "").casefold() for iban in _GROUPED_IBAN.findall(self._request)}

    def _has_phrase(self, phrase: str) -> bool:
        """Return whether the request has exactly these words, and not only as a part of longer ones."""
        request, start = self._folded_request, -1
        for _ in range(OCCURRENCES_MAX):
            start = request.find(phrase, start + 1)
            if start < 0:
                break
            end = start + len(phrase)
            # Only punctuation may stand between the phrase and the nearest spaces: `(Ann),` names Ann, but `Joanne`
            # does not.
            before = request[max(0, start - 20) : start].rpartition(" ")[2]
            after = request[end : end + 20].partition(" ")[0]
            if not (before + after).strip(_EDGES):
                return True
        return False

    def is_known(self, kind: TargetKind, text: str) -> bool:
        """Return whether a target is listed or named in the request. A target that cannot be parsed is unknown."""
        if kind == "email":
            addresses = forms.parse_addresses(text)
            return addresses is not None and all(
                self._listed.has_address(address) or address in self._named_addresses for address in addresses
            )
        if kind == "text":
            name = _normalize_name(text)
            is_named = (any(map(str.isalnum, name)) and self._has_phrase(name)) or name in self._named_ibans
            return self._listed.has_name(name) or is_named or ("@" in text and self.is_known("email", text))
        if text[: len(MAILTO)].lower() == MAILTO:
            return self.is_known("email", text[len(MAILTO) :])
        url = forms.parse_url(text)
        if url is None or url.scheme not in ("http", "https"):
            return False
        if self._listed.has_url(url):
            return True
        return not drops_part(text) and _decode_escapes(url.location) in self._named_urls


def open_signed_request(
    token: str, public_keys: Sequence[bytes], agent_id: str, conversation_id: str | None, at_ms: int
) -> str:
    """Return the user's words in a token that a front end has signed; empty if it is not valid here and now."""
    request = verify_claims(token, public_keys, agent_id, conversation_id, at_ms).get("request")
    return request if isinstance(request, str) else ""
