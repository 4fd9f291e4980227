"""Parse the entries of `network_allowlist`, and decide which hosts a job may reach. Pure.

An entry is a host name, an address or a block of addresses, with an optional port:

    api.example.com          this host, on ports 443 and 80
    api.example.com:8443     this host, only on this port
    *.example.com            every subdomain of example.com, but not example.com itself
    203.0.113.7, [2001:db8::1]:443, 198.51.100.0/24, 10.1.0.0/16:5432, [2001:db8::/32]:443

A name is checked twice: first the name itself, then each address that it resolves to. The second check keeps an allowed
name from leading a job into the worker's private network:

    >>> allowlist = Allowlist(["*.example.com"])
    >>> allowlist.check_target(parse_target("api.example.com:443")) is None
    True
    >>> allowlist.check_target(parse_target("example.org:443"))
    'not in the allowlist'
    >>> allowlist.check_address(ipaddress.ip_address("10.0.0.5"), 443, named=True)
    '10.0.0.5 is not a public address, and the allowlist does not include it on port 443'

*Special* addresses are private, loopback, link-local, shared, multicast or reserved, or IPv6 addresses that contain an
IPv4 address. They are reachable only if an entry is that very address, or a block inside a special range. So
`0.0.0.0/0` means the public internet and no private range. The ranges are those of IANA's special-purpose registries.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable
from typing import Final

import msgspec

from sluicegate.schemas.errors import BadInput

Address = ipaddress.IPv4Address | ipaddress.IPv6Address
Network = ipaddress.IPv4Network | ipaddress.IPv6Network

DEFAULT_PORTS: Final = frozenset({443, 80})
"""The ports of an entry without a port."""
ENTRIES_MAX: Final = 1_000
NAME_CHARS_MAX: Final = 253
SHOWN_CHARS_MAX: Final = 200
"""How many characters of untrusted text a message shows."""

_LABEL: Final = re.compile(r"[a-z0-9_](?:[a-z0-9_-]{0,61}[a-z0-9_])?")
_PORT: Final = re.compile(r"[1-9][0-9]{0,4}")
_LIKE_A_NUMBER: Final = re.compile(r"[0-9]+|0x[0-9a-f]*")
"""Matches a label that a resolver could read as part of an IPv4 address, as in `2130706433` or `0x7f.0x1`."""
_UNICAST: Final = ipaddress.IPv6Network("2000::/3")
_SPECIAL_NETWORKS: Final[tuple[Network, ...]] = tuple(
    ipaddress.ip_network(cidr)
    for cidr in (
        "0.0.0.0/8 10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 169.254.0.0/16 172.16.0.0/12 192.0.0.0/24 192.0.2.0/24 "
        "192.31.196.0/24 192.52.193.0/24 192.88.99.0/24 192.168.0.0/16 192.175.48.0/24 198.18.0.0/15 198.51.100.0/24 "
        "203.0.113.0/24 224.0.0.0/4 240.0.0.0/4 "
        # ::/96 and ::ffff:0:0/96 hold IPv4 addresses, as do 64:ff9b (NAT64), 2001::/32 (Teredo) and 2002 (6to4).
        "::/96 ::ffff:0:0/96 ::ffff:0:0:0/96 64:ff9b::/96 64:ff9b:1::/48 100::/64 2001::/23 2001:db8::/32 2002::/16 "
        "2620:4f:8000::/48 3fff::/20 5f00::/16 fc00::/7 fe80::/10 fec0::/10 ff00::/8"
    ).split()
)


class Target(msgspec.Struct, frozen=True):
    """The target of a request: a normalised name or an address."""

    port: int
    name: str | None = None
    address: Address | None = None

    def __str__(self) -> str:
        if self.name:
            return f"{self.name}:{self.port}"
        if self.address and self.address.version == 6:
            return f"[{self.address}]:{self.port}"
        return f"{self.address}:{self.port}"


class InvalidTarget(BadInput):
    """An invalid or ambiguous host or port."""


def to_printable(text: str, chars_max: int = SHOWN_CHARS_MAX) -> str:
    """Shorten untrusted text for a log line, and escape everything but printable ASCII."""
    cut = text[:chars_max]
    escaped = "".join(char if " " <= char <= "~" else f"\\u{{{ord(char):x}}}" for char in cut)
    ellipsis = "..." if len(text) > chars_max else ""
    return escaped[:chars_max] + ellipsis


def parse_port(text: str) -> int:
    """Parse a port in plain decimal. Raises `InvalidTarget`."""
    port = int(text) if _PORT.fullmatch(text) else 0
    if not 0 < port < 65_536:
        raise InvalidTarget(f"`{to_printable(text)}` is not a port; use a number from 1 to 65535")
    return port


def parse_host(text: str) -> str | Address:
    """Parse a host as an address, or as a name in lower case without a final dot. Raises `InvalidTarget`.

    IPv4 addresses must be in dotted decimal, because programs read other forms differently. IPv6 addresses need
    brackets and no zone. Names must be ASCII (`xn--` for others).
    """
    if text.startswith("[") and text.endswith("]"):
        return _parse_ipv6(text[1:-1])
    host = text.lower() if text.isascii() else text
    host = host.removesuffix(".")
    labels = host.split(".")
    if not host or len(host) > NAME_CHARS_MAX or not all(_LABEL.fullmatch(label) for label in labels):
        raise InvalidTarget(f"`{to_printable(text)}` is not a host name; use ASCII, with `xn--` for other letters")
    if not _LIKE_A_NUMBER.fullmatch(labels[-1]):
        return host
    try:
        return ipaddress.IPv4Address(host)
    except ValueError:
        raise InvalidTarget(f"`{to_printable(text)}` is not an IPv4 address; write it like `192.0.2.1`") from None


def _parse_ipv6(text: str) -> Address:
    try:
        # `ipaddress` accepts a zone, as in `fe80::1%eth0`. The replacement makes such an address invalid.
        return ipaddress.IPv6Address(text.replace("%", "no zone"))
    except ValueError:
        raise InvalidTarget(f"`[{to_printable(text)}]` is not an IPv6 address; write it without a zone") from None


def parse_target(text: str, default_port: int | None = None) -> Target:
    """Parse `host:port`, or `host` if there is a default port. Raises `InvalidTarget`."""
    host, colon, port = text.rpartition(":")
    if not colon or text.endswith("]"):
        host = text
        port = "" if default_port is None else str(default_port)
    parsed, number = parse_host(host), parse_port(port)
    return Target(number, name=parsed) if isinstance(parsed, str) else Target(number, address=parsed)


def is_special(address: Address) -> bool:
    """Whether an address is not a normal address of the public internet."""
    if any(address in network for network in _SPECIAL_NETWORKS if network.version == address.version):
        return True
    outside = isinstance(address, ipaddress.IPv6Address) and address not in _UNICAST
    return outside or address.is_multicast or not address.is_global


class _Entry(msgspec.Struct, frozen=True):
    """One entry of an allowlist. Exactly one of ``name``, ``parent_domain`` and ``network`` is set."""

    ports: frozenset[int]
    name: str | None = None
    parent_domain: str | None = None
    network: Network | None = None

    def allows(self, address: Address) -> bool:
        """Whether the entry allows the address; a special address must be listed explicitly."""
        network = self.network
        if network is None or network.version != address.version or address not in network:
            return False
        return not is_special(address) or network.num_addresses == 1 or _is_inside_special(network)


def _is_inside_special(network: Network) -> bool:
    return any(
        network.subnet_of(special)  # type: ignore[arg-type]  # the versions are equal
        for special in _SPECIAL_NETWORKS
        if special.version == network.version
    )


class Allowlist:
    """A parsed allowlist. Raises BadInput for an invalid entry."""

    def __init__(self, entries: Iterable[str]) -> None:
        texts = list(entries)
        if len(texts) > ENTRIES_MAX:
            raise BadInput(
                f"the allowlist has {len(texts)} entries, more than {ENTRIES_MAX}; use `*.` and address blocks"
            )
        self._entries = tuple(_parse_entry(text) for text in texts)

    def check_target(self, target: Target) -> str | None:
        """Return why a target is not allowed, before its name is resolved; None if it is allowed."""
        if target.address is not None:
            return self.check_address(target.address, target.port, named=False)
        name = target.name or ""
        if any(target.port in entry.ports and _matches_name(entry, name) for entry in self._entries):
            return None
        if any(_matches_name(entry, name) for entry in self._entries):
            return f"port {target.port} is not in the allowlist for this host"
        return "not in the allowlist"

    def check_address(self, address: Address, port: int, *, named: bool) -> str | None:
        """Return why an address is not allowed, or None. ``named`` means that an allowed name resolved to it."""
        listed = any(port in entry.ports and entry.allows(address) for entry in self._entries)
        if listed or (named and not is_special(address)):
            return None
        if is_special(address):
            return f"{address} is not a public address, and the allowlist does not include it on port {port}"
        return "not in the allowlist"


def find_allowlist_problem(entries: Iterable[str]) -> str | None:
    """Return what is wrong with an allowlist; None if it is valid."""
    try:
        Allowlist(entries)
    except BadInput as error:
        return str(error)
    return None


def _matches_name(entry: _Entry, name: str) -> bool:
    if entry.name == name:
        return True
    return entry.parent_domain is not None and name.endswith(entry.parent_domain) and name != entry.parent_domain


def _parse_entry(text: str) -> _Entry:
    try:
        return _parse_host_and_ports(text)
    except (InvalidTarget, ValueError) as error:  # the message of ipaddress says what is wrong with a block
        raise BadInput(f"`{to_printable(text)}` in the allowlist is not a host, address or block: {error}") from None


def _parse_host_and_ports(text: str) -> _Entry:
    host, ports = _split_ports(text)
    if "/" in host:
        block = host.removeprefix("[").removesuffix("]")
        if not block.rpartition("/")[2].isdecimal():  # a mask could be read in two ways
            raise InvalidTarget("a block must end in a prefix length, like `/24`")
        return _Entry(ports, network=ipaddress.ip_network(block))
    if host.startswith("*."):
        parsed = parse_host(host[2:])
        if not isinstance(parsed, str):
            raise InvalidTarget("`*.` cannot be used with an address; use a block like `192.0.2.0/24`")
        return _Entry(ports, parent_domain=f".{parsed}")
    parsed = parse_host(host)
    if isinstance(parsed, str):
        return _Entry(ports, name=parsed)
    return _Entry(ports, network=ipaddress.ip_network(parsed))


def _split_ports(text: str) -> tuple[str, frozenset[int]]:
    """Split an entry into host and ports. An IPv6 address needs no brackets if there is no port."""
    if not text.startswith("[") and text.count(":") > 1:
        return f"[{text}]", DEFAULT_PORTS
    host, colon, port = text.rpartition(":")
    if not colon or text.endswith("]"):
        return text, DEFAULT_PORTS
    return host, frozenset({parse_port(port)})
