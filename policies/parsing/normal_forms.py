"""Convert texts, paths, URLs and mail addresses to the normal form in which rules compare them. Pure.

Without a normal form, an agent could get past a rule by spelling a value differently:

    >>> normalize_path("../../etc/passwd", cwd="/srv/shop")
    '/etc/passwd'
    >>> parse_url("HTTPS://ann@Example.com:443/docs/../admin").text
    'https://example.com/admin'

The parsers return None for a value that different programs read in different ways. Such a value counts as missing, and
a missing value never makes a decision less strict:

    >>> parse_url("https://example.com/docs/..%2Fadmin") is None
    True

The `fold_` functions go further and also remove differences that only some systems ignore, such as case.

We use our own strict parsers, because `urllib` and `email` accept ambiguous input and change between versions of
Python. With those parsers, a replay of the log could reach a different decision.
"""

from __future__ import annotations

import ipaddress
import posixpath
import re
import unicodedata
from typing import Final, NamedTuple

from sluicegate.policies.parsing.work import spend
from sluicegate.schemas.payload import SUMMARY

VALUE_CHARS_MAX: Final = 8_192
"""The longest path, URL or list of addresses, in characters."""
HOME: Final = "~"

_HOME_FOLDER: Final = re.compile(r"(?:/home/[^/]+|/Users/[^/]+|/root)(?=/|\Z)")
_ANY_HOME_FOLDER: Final = re.compile(r"\A(?:/home/[^/]+|/users/[^/]+|/root|~)(?=/|\Z)")
_MACOS_ALIAS: Final = re.compile(r"(?i)\A/private(?=/(?:tmp|var|etc)(?:/|\Z))")
_AMBIGUOUS_PATH: Final = re.compile(r"[\x00-\x1f\x7f\\]|\A(?:[\s$%\"']|[A-Za-z]:/|[a-z]+:/|~[^/])|\s\Z")
"""Matches control characters, Windows paths, variables, URLs, and the home folders of other users (`~ann`)."""
_LINK_TO_FOLDER: Final = re.compile(r"/(?:root|cwd|fd)/.")
"""Matches a path that continues after a link such as `/proc/self/cwd`. Such a link can lead anywhere."""
_URL: Final = re.compile(
    r"(?:(?P<scheme>[A-Za-z][A-Za-z0-9+.-]*)://(?:[\w.~%:!$&'()*+,;=-]*@)?)?"
    r"(?P<host>\[[0-9A-Fa-f:.]+\]|[^/?#:@\[\]%]+)(?::(?P<port>[0-9]{1,5}))?(?P<path>/[^?#]*)?(?P<rest>[?#].*)?"
)
_DEFAULT_PORTS: Final = {"http": 80, "https": 443, "ws": 80, "wss": 443, "ftp": 21, "ssh": 22}
_SCHEMES_WITHOUT_HOST: Final = frozenset({"javascript", "vbscript", "data", "file", "blob", "about"})
_HOST: Final = re.compile(r"(?:[a-z0-9_](?:[a-z0-9_-]{0,62})\.)*[a-z0-9_][a-z0-9_-]{0,62}")
_NUMERIC_LABEL: Final = re.compile(r"[0-9]+|0x[0-9a-f]*")
_IDNA_DEVIATIONS: Final = frozenset("ßẞς\u200c\u200d")
"""Characters that the two versions of IDNA convert to different host names (Unicode TR 46)."""
_ESCAPE: Final = re.compile(r"%([0-9A-Fa-f]{2})")
_HIDDEN_TRAVERSAL: Final = re.compile(r"\.\.(?:;|%2F|%5C|%00)|(?:%2F|%5C)\.\.|%252[EeFf]")
"""Matches a disguised `..` in the path of a URL, such as `..;` or `..%2F`, and doubly encoded dots and slashes."""
_ADDRESS: Final = r"[A-Za-z0-9_][A-Za-z0-9_.+'=-]{0,63}@[^\s@<>,;:\"()\[\]\\/]{1,253}"
_MAILBOX: Final = re.compile(
    rf" *+(?:(?P<bare>{_ADDRESS})|(?:\"[^\"\\@]*\" *|[^\"@<>,;:()\\=]*)<(?P<named>{_ADDRESS})>) *(?:[,;] *|\Z)"
)
"""Matches one entry of an address list: `bo@example.com`, or `Ann <ann@example.com>`.

A display name must not contain `@`, because a program that searches for addresses would find a second one there.
"""


class Url(NamedTuple):
    """A URL without its user part. ``port`` is None for the scheme's default; ``rest`` is the query and fragment."""

    scheme: str
    host: str
    port: int | None
    path: str
    rest: str

    @property
    def location(self) -> str:
        """The URL without its scheme."""
        return f"{self.host}{'' if self.port is None else f':{self.port}'}{self.path}{self.rest}"

    @property
    def text(self) -> str:
        """The normal form."""
        return f"{self.scheme}://{self.location}"

    @property
    def is_loopback(self) -> bool:
        """Whether the host is this machine."""
        return self.host in ("localhost", "127.0.0.1", "[::1]", "0.0.0.0")  # noqa: S104  # a client's address


def normalize_text(text: str) -> str | None:
    """Return a text in Unicode NFC; None if it is invalid Unicode, or the log's summary of a large or binary value."""
    if text.isascii():
        return None if SUMMARY.match(text) else text
    is_valid = not any("\ud800" <= char <= "\udfff" for char in text)
    return unicodedata.normalize("NFC", text) if is_valid and not SUMMARY.match(text) else None


def fold_text(text: str) -> str:
    """Remove differences that people overlook: case, character width, invisible characters and surrounding spaces."""
    if not text.isascii():
        text = "".join([char for char in unicodedata.normalize("NFKC", text) if unicodedata.category(char) != "Cf"])
    return text.casefold().strip()


def find_home(folder: str | None) -> str:
    """Return the home folder that contains a folder; `~` if there is none."""
    home = _HOME_FOLDER.match(folder or "")
    return HOME if home is None else home[0]


def normalize_path(text: str, cwd: str | None = None, home: str = HOME) -> str | None:
    """Return an absolute POSIX path without `.` and `..`. It begins with `~` if the home folder is unknown.

    A relative path needs ``cwd``, which must be in normal form. No file is opened, so symbolic links are not followed.
    """
    if not 0 < len(text) <= VALUE_CHARS_MAX or _AMBIGUOUS_PATH.search(text):
        return None
    path = normalize_text(text)
    if path is None:
        return None
    if path[0] == HOME:
        path = home + path[1:]
    elif path[0] != "/":
        if cwd is None:
            return None
        path = f"{cwd}/{path}"
    has_process_folder = "/proc/" in path or "/dev/fd/" in path
    if has_process_folder and _LINK_TO_FOLDER.search(path[1:]) and not re.fullmatch(r"/dev/fd/\d", path):
        return None
    if path[0] == HOME:
        below = posixpath.normpath(f"./{path[1:]}")
        if below.partition("/")[0] == "..":
            return None  # the home folder is unknown, so its parent is unknown too
        return HOME if below == "." else f"~/{below}"
    return _MACOS_ALIAS.sub("", posixpath.normpath("/" + path.lstrip("/")))


def fold_path(path: str) -> str:
    """Return a form that is equal for paths that may be the same file: on macOS, or in anybody's home folder."""
    return _ANY_HOME_FOLDER.sub("/home/~", fold_text(path))


def is_under(path: str, folder: str) -> bool:
    """Return whether a path is a folder or lies below it. Both must be in normal form."""
    return path == folder or path.startswith(folder if folder.endswith("/") else folder + "/")


def normalize_host(text: str) -> str | None:
    """Return a host in lower-case ASCII, or None if it is invalid or ambiguous.

    Other letters are converted to punycode, so a host with look-alike letters never equals the host that it imitates.
    """
    spend(20 if text.isascii() else 50 * len(text))  # IDNA is slow
    if text.startswith("["):
        try:
            address = ipaddress.IPv6Address(text[1:].removesuffix("]"))
        except ValueError:
            return None
        return None if address.ipv4_mapped else f"[{address.compressed}]"
    if not text.isascii():
        try:
            text = text.encode("idna").decode() if _IDNA_DEVIATIONS.isdisjoint(text) else ""
        except UnicodeError:
            return None
    host = text.lower().removesuffix(".")
    if len(host) > 253 or not _HOST.fullmatch(host):
        return None
    if _NUMERIC_LABEL.fullmatch(host.rpartition(".")[2]):  # `0x7f.1` and `2130706433` are addresses too
        try:
            return str(ipaddress.IPv4Address(host))
        except ValueError:
            return None
    return host


def is_in_domain(host: str, domain: str) -> bool:
    """Return whether a host is a domain or lies below it. Both must be in normal form."""
    return host == domain or host.endswith(f".{domain}")


def parse_url(text: str) -> Url | None:
    """Parse an absolute URL; None if it is ambiguous. A URL without a scheme is `https`, and must have no user part."""
    if len(text) > VALUE_CHARS_MAX or "\\" in text or not text.isprintable():
        return None
    url = _URL.fullmatch(text)
    if url is None:
        return None
    scheme = (url["scheme"] or "https").lower()
    host = normalize_host(url["host"])
    port = None if url["port"] is None else int(url["port"])
    path = _ESCAPE.sub(_normalize_escape, url["path"] or "/")
    if host is None or scheme in _SCHEMES_WITHOUT_HOST or (port or 0) > 65_535 or _HIDDEN_TRAVERSAL.search(path):
        return None
    path = posixpath.normpath("/" + path.lstrip("/"))
    return Url(scheme, host, None if port == _DEFAULT_PORTS.get(scheme) else port, path, url["rest"] or "")


def _normalize_escape(escape: re.Match[str]) -> str:
    """Decode an unreserved character, and write other escapes in capitals (RFC 3986, 6.2.2)."""
    char = chr(int(escape[1], 16))
    return char if char.isascii() and (char.isalnum() or char in "-._~") else escape[0].upper()


def parse_addresses(text: str) -> list[str] | None:
    """Return the mail addresses in a text such as `Ann <ann@example.com>, bo@example.com`, in lower case."""
    if len(text) > VALUE_CHARS_MAX or not text.isprintable():
        return None
    addresses, position = [], 0
    while position < len(text):
        if (mailbox := _MAILBOX.match(text, position)) is None:
            return None
        name, _, domain = (mailbox["bare"] or mailbox["named"]).partition("@")
        if (host := normalize_host(domain)) is None:
            return None
        addresses.append(f"{name.lower()}@{host}")
        position = mailbox.end()
    return addresses


def fold_address(address: str) -> str:
    """Return a form that is equal for addresses that may be one mailbox: without a `+` suffix and without dots."""
    name, _, host = address.partition("@")
    return f"{name.partition('+')[0].replace('.', '')}@{host}"
