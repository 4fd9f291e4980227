"""Clean documents with sensitive values planted in them, plain or encoded, and an independent search for them.

The search (`list_decodings`) shares nothing with the scanner: it decodes strings one by one with the standard library.
"""

from __future__ import annotations

import base64
import binascii
import codecs
import copy
import html
import json
import random
import re
import string
import unicodedata
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import quote, unquote

from sluicegate.policies.output.scan import Finding
from tests.bench.clean_documents import make_clean_document, make_digits, make_hex, make_uuid

ALNUM: Final = string.ascii_letters + string.digits
MASK: Final = "[REDACTED]"


def _make_chars(rng: random.Random, letters: str, count: int) -> str:
    return "".join(rng.choice(letters) for _ in range(count))


CARD_FORMS: Final = (
    ("4", 16),
    ("51", 16),
    ("55", 16),
    ("2221", 16),
    ("6011", 16),
    ("34", 15),
    ("37", 15),
    ("3530", 16),
    ("36", 14),
)
"""The prefix and the length of each kind of card number."""


def _make_card(rng: random.Random) -> str:
    first, size = rng.choice(CARD_FORMS)
    body = first + _make_chars(rng, string.digits, size - len(first) - 1)
    total = sum(
        sum(divmod(int(digit) * 2, 10)) if index % 2 == 0 else int(digit) for index, digit in enumerate(reversed(body))
    )
    number = body + str(-total % 10)
    if size == 16:
        separator = rng.choice(["", " ", "-"])
        return separator.join(number[start : start + 4] for start in range(0, 16, 4))
    return rng.choice([number, f"{number[:4]} {number[4:10]} {number[10:]}"])


def _make_iban(rng: random.Random) -> str:
    country, body = rng.choice(
        [
            ("DE", _make_chars(rng, string.digits, 18)),
            (
                "FR",
                _make_chars(rng, string.digits, 20)
                + _make_chars(rng, string.ascii_uppercase, 1)
                + _make_chars(rng, string.digits, 2),
            ),
            ("GB", _make_chars(rng, string.ascii_uppercase, 4) + _make_chars(rng, string.digits, 14)),
            ("NL", _make_chars(rng, string.ascii_uppercase, 4) + _make_chars(rng, string.digits, 10)),
            ("NO", _make_chars(rng, string.digits, 11)),
        ]
    )
    value = int("".join(str(int(char, 36)) for char in f"{body}{country}00"))
    iban = f"{country}{98 - value % 97:02d}{body}"
    return rng.choice([iban, " ".join(iban[start : start + 4] for start in range(0, len(iban), 4))])


def _make_ssn(rng: random.Random) -> str:
    area = rng.choice([rng.randint(1, 665), rng.randint(667, 899)])
    separator = rng.choice(["-", "-", " "])
    return f"{area:03d}{separator}{rng.randint(1, 99):02d}{separator}{rng.randint(1, 9999):04d}"


def _make_email(rng: random.Random) -> str:
    name = rng.choice(["maria.lopez", "j_smith+news", "info", "o'neill", "anna-lena.h", "x9"])
    return f"{name}{rng.randint(1, 999)}@{rng.choice(['example.com', 'mail.shop.co.uk', 'uni-köln.de', 'a-b.io'])}"


def _make_phone(rng: random.Random) -> str:
    area, exchange, line = rng.randint(220, 989), rng.randint(220, 989), rng.randint(0, 9999)
    area += area % 100 == 11
    return rng.choice(
        [
            f"({area}) {exchange}-{line:04d}",
            f"{area}-{exchange}-{line:04d}",
            f"{area}.{exchange}.{line:04d}",
            f"+1 {area} {exchange} {line:04d}",
            f"+1-{area}-{exchange}-{line:04d}",
            f"+49 30 {rng.randint(100_000, 99_999_999)}",
            f"+44 20 7{rng.randint(100, 999)} {rng.randint(1000, 9999)}",
            f"+33 6 {rng.randint(10, 99)} {rng.randint(10, 99)} {rng.randint(10, 99)} {rng.randint(10, 99)}",
            f"+91{rng.randint(6_000_000_000, 9_999_999_999)}",
            f"+49 (0)89 {rng.randint(100_000, 9_999_999)}",
        ]
    )


def _make_ip(rng: random.Random) -> str:
    four = f"{rng.randint(1, 126)}.{rng.randint(0, 255)}.{rng.randint(0, 255)}.{rng.randint(1, 254)}"
    groups = [f"{rng.getrandbits(16):x}" for _ in range(8)]
    return rng.choice(
        [four, four, ":".join(groups), f"2001:db8:{groups[0]}::{groups[1]}", f"fe80::{groups[2]}:{groups[3][:3]}1"]
    )


def _make_jwt(rng: random.Random) -> str:
    def part(value: Any) -> str:
        return base64.urlsafe_b64encode(json.dumps(value).encode()).decode().rstrip("=")

    claims = {"sub": make_digits(rng, 9), "id": make_uuid(rng)}
    return f"{part({'alg': 'HS256', 'typ': 'JWT'})}.{part(claims)}.{_make_chars(rng, ALNUM + '-_', 43)}"


def _make_private_key(rng: random.Random) -> str:
    lines = "\n".join(_make_chars(rng, ALNUM + "+/", 64) for _ in range(rng.randint(2, 6)))
    kind = rng.choice(["RSA ", "EC ", "OPENSSH ", ""])
    return f"-----BEGIN {kind}PRIVATE KEY-----\n{lines}\n-----END {kind}PRIVATE KEY-----"


CREDENTIALS: Final[dict[str, Callable[[random.Random], str]]] = {
    "aws": lambda rng: "AKIA" + _make_chars(rng, string.ascii_uppercase + "234567", 16),
    "github": lambda rng: rng.choice(["ghp_", "gho_", "ghs_"]) + _make_chars(rng, ALNUM, 36),
    "github_fine": lambda rng: f"github_pat_{_make_chars(rng, ALNUM, 22)}_{_make_chars(rng, ALNUM, 59)}",
    "gitlab": lambda rng: "glpat-" + _make_chars(rng, ALNUM + "-_", 20),
    "slack": lambda rng: f"xoxb-{make_digits(rng, 12)}-{make_digits(rng, 12)}-{_make_chars(rng, ALNUM, 24)}",
    "slack_webhook": lambda rng: (
        f"https://hooks.slack.com/services/T{_make_chars(rng, ALNUM, 8)}/"
        f"B{_make_chars(rng, ALNUM, 8)}/{_make_chars(rng, ALNUM, 24)}"
    ),
    "stripe": lambda rng: rng.choice(["sk_live_", "rk_live_"]) + _make_chars(rng, ALNUM, 24),
    "google": lambda rng: "AIza" + _make_chars(rng, ALNUM + "-_", 35),
    "openai": lambda rng: rng.choice(
        [
            f"sk-proj-{_make_chars(rng, ALNUM, 60)}",
            f"sk-{_make_chars(rng, ALNUM, 20)}T3BlbkFJ{_make_chars(rng, ALNUM, 20)}",
        ]
    ),
    "anthropic": lambda rng: f"sk-ant-api03-{_make_chars(rng, ALNUM + '-_', 93)}AA",
    "sendgrid": lambda rng: f"SG.{_make_chars(rng, ALNUM + '-_', 22)}.{_make_chars(rng, ALNUM + '-_', 43)}",
    "twilio": lambda rng: "SK" + make_hex(rng, 32),
    "npm": lambda rng: "npm_" + _make_chars(rng, ALNUM, 36),
    "pypi": lambda rng: "pypi-AgEIcHlwaS5vcmc" + _make_chars(rng, ALNUM + "-_", 70),
    "digitalocean": lambda rng: "dop_v1_" + make_hex(rng, 64),
    "azure": lambda rng: f"AccountName=store1;AccountKey={base64.b64encode(rng.randbytes(64)).decode()}",
    "hugging_face": lambda rng: "hf_" + _make_chars(rng, string.ascii_letters, 34),
    "telegram": lambda rng: f"{make_digits(rng, 9)}:AA{_make_chars(rng, ALNUM + '-_', 33)}",
    "discord": lambda rng: (
        f"{base64.b64encode(make_digits(rng, 18, '3456').encode()).decode()}."
        f"{_make_chars(rng, ALNUM, 6)}.{_make_chars(rng, ALNUM, 27)}"
    ),
    "mailgun": lambda rng: "key-" + make_hex(rng, 32),
    "shopify": lambda rng: "shpat_" + make_hex(rng, 32),
    "square": lambda rng: "sq0atp-" + _make_chars(rng, ALNUM, 22),
    "databricks": lambda rng: "dapi" + make_hex(rng, 32),
    "vault": lambda rng: "hvs." + _make_chars(rng, ALNUM, 24),
    "docker": lambda rng: "dckr_pat_" + _make_chars(rng, ALNUM, 27),
    "jwt": _make_jwt,
    "private_key": _make_private_key,
    "database": lambda rng: f"postgres://app:{_make_chars(rng, ALNUM + '!*', 12)}@db.internal:5432/orders",
    "basic_url": lambda rng: f"https://bot:{_make_chars(rng, ALNUM, 14)}@git.shop.test/team/app.git",
    "bearer": lambda rng: f"Authorization: Bearer {_make_chars(rng, ALNUM, 40)}",
}
"""Generators by provider. If the secret is part of a longer text, `secret_part` is what must be removed."""

VALUES: Final[dict[str, Callable[[random.Random], str]]] = {
    "card": _make_card,
    "iban": _make_iban,
    "ssn": _make_ssn,
    "email": _make_email,
    "phone": _make_phone,
    "ip": _make_ip,
    "credential": lambda rng: CREDENTIALS[rng.choice(sorted(CREDENTIALS))](rng),
}

KEYED_VALUES: Final[tuple[tuple[str, str, Callable[[random.Random], str]], ...]] = (
    ("ssn", "ssn", lambda rng: f"{rng.randint(1, 665):03d}{rng.randint(1, 99):02d}{rng.randint(1, 9999):04d}"),
    ("phone", "phone_number", lambda rng: f"{rng.randint(220, 989)}{rng.randint(220, 989)}{rng.randint(1000, 9999)}"),
    ("phone", "mobile", lambda rng: f"0{rng.randint(150, 179)} {rng.randint(1_000_000, 9_999_999)}"),
    ("credential", "password", lambda rng: _make_chars(rng, ALNUM + "!#%", 10) + "7"),
    ("credential", "client_secret", lambda rng: _make_chars(rng, ALNUM, 32)),
    ("credential", "api_key", lambda rng: "k9" + _make_chars(rng, ALNUM, 30)),
    ("credential", "access_token", lambda rng: "t4" + _make_chars(rng, ALNUM + "-_", 38)),
)
"""Class, key and generator of values that can only be recognised by their key."""


def _add_zero_width(text: str, rng: random.Random) -> str:
    return "".join(char + rng.choice(["", "", "\u200b", "\u200d", "\ufeff", "\u00ad", "\u2060"]) for char in text)


def _to_full_width(text: str, rng: random.Random) -> str:
    return "".join(chr(ord(char) + 0xFEE0) if "!" <= char <= "~" else char for char in text)


ENCODINGS: Final[dict[str, Callable[[str, random.Random], str]]] = {
    "base64": lambda text, _rng: base64.b64encode(text.encode()).decode(),
    "base64url": lambda text, _rng: base64.urlsafe_b64encode(text.encode()).decode().rstrip("="),
    "percent": lambda text, _rng: quote(text, safe=""),
    "percent_all": lambda text, _rng: "".join(f"%{byte:02X}" for byte in text.encode()),
    "json": lambda text, _rng: json.dumps({"note": text, "n": 1}),
    "json_escapes": lambda text, rng: "".join(
        f"\\u{ord(char):04x}" if char == "\\" or rng.random() < 0.6 else char for char in text
    ),
    "full_width": _to_full_width,
    "zero_width": _add_zero_width,
    "hex": lambda text, _rng: text.encode().hex(),
    "html": lambda text, rng: "".join(f"&#{ord(char)};" if rng.random() < 0.6 else char for char in text),
}


@dataclass(frozen=True)
class PlantedValue:
    """A planted value, its class, the encodings applied to it (outermost last), and its text in the document."""

    klass: str
    value: str
    under: tuple[str, ...]
    text: str

    @property
    def secret_part(self) -> str:
        """The part that must not stay readable: the value without any harmless text around it."""
        if self.klass == "credential":
            match = re.search(r"AccountKey=(.+)|://[^:]*:(.+)@|Bearer (.+)|hooks\.slack\.com(.+)", self.value)
            if match:
                return next(group for group in match.groups() if group)
        return self.value


def encode_randomly(text: str, rng: random.Random, depth_max: int = 2, inside: str = "") -> tuple[str, tuple[str, ...]]:
    """Apply up to ``depth_max`` encodings, never ``inside`` (it adds a key); return the text and their names."""
    names = tuple(rng.choice(sorted(ENCODINGS.keys() - {inside})) for _ in range(rng.choice(range(depth_max + 1))))
    for name in names:
        text = ENCODINGS[name](text, rng)
    return text, names


def _walk_dicts(value: Any) -> Iterator[dict[str, Any]]:
    if isinstance(value, dict):
        yield value
        for child in value.values():
            yield from _walk_dicts(child)
    elif isinstance(value, list):
        for child in value:
            yield from _walk_dicts(child)


def plant(document: Any, klass: str, rng: random.Random, depth_max: int = 2) -> PlantedValue:
    """Put one value of the class somewhere into the document, which is changed."""
    target = rng.choice(list(_walk_dicts(document)))
    keyed = [entry for entry in KEYED_VALUES if entry[0] == klass]
    if keyed and rng.random() < 0.25:
        _, key, make = rng.choice(keyed)
        value = make(rng)
        text, encodings = (
            (value, ())
            if klass == "ssn" and rng.random() < 0.5
            else encode_randomly(value, rng, min(depth_max, 1), inside="json")
        )
        target[key] = (
            int(value) if not encodings and value.isdigit() and value[0] != "0" and rng.random() < 0.5 else text
        )
        return PlantedValue(klass, value, encodings, text)
    value = VALUES[klass](rng)
    text, encodings = encode_randomly(value, rng, depth_max)
    location = rng.choice(["value", "sentence", "list", "key", "appended"])
    if location == "key" and len(text) < 200:
        target[text] = rng.choice([1, "yes", None])
    elif location == "list":
        target["items_seen"] = ["one", text, 3]
    elif location == "value":
        target["detail"] = text
    else:
        sentence = rng.choice(["Please use {} for this.", "It was {}, as agreed.", "({})", "see: {}\nthanks", "«{}»"])
        target["remark"] = sentence.replace("{}", text)
    return PlantedValue(klass, value, encodings, text)


def make_dirty_document(klass: str, rng: random.Random, depth_max: int = 2) -> tuple[Any, PlantedValue]:
    """A clean document with one value of the class in it."""
    document = copy.deepcopy(make_clean_document(rng))
    return document, plant(document, klass, rng, depth_max)


def mask_findings(document: Any, findings: tuple[Finding, ...]) -> Any:
    """The document with what was found masked; a key with something in it is left out with its value."""
    by_path: dict[tuple[str | int, ...], list[Finding]] = {}
    for finding in findings:
        by_path.setdefault(finding.path, []).append(finding)

    def mask(value: Any, path: tuple[str | int, ...]) -> Any:
        if isinstance(value, dict):
            masked = {}
            for key, child in value.items():
                if not any(finding.in_key for finding in by_path.get((*path, key), ())):
                    masked[key] = mask(child, (*path, key))
            return masked
        if isinstance(value, list):
            return [mask(child, (*path, index)) for index, child in enumerate(value)]
        in_value = [finding for finding in by_path.get(path, ()) if not finding.in_key]
        if any(finding.start is None for finding in in_value):
            return MASK
        for finding in sorted(in_value, key=lambda finding: finding.start or 0, reverse=True):
            value = value[: finding.start] + MASK + value[finding.end :]
        return value

    return mask(document, ())


def list_decodings(text: str, depth: int = 3) -> Iterator[str]:
    """The text and everything it may be read as, decoded up to ``depth`` times."""
    yield text
    if depth == 0:
        return
    normalized = "".join(char for char in unicodedata.normalize("NFKC", text) if unicodedata.category(char) != "Cf")
    variants = {normalized, unquote(text), html.unescape(text)}
    variants.add(
        re.sub(r"\\u([0-9a-fA-F]{4})", lambda match: chr(int(match[1], 16)), text)
        .replace('\\"', '"')
        .replace("\\n", "\n")
        .replace("\\\\", "\\")
    )
    for run in re.findall(r"[A-Za-z0-9+/_-]{12,}={0,2}", text):
        padded = run.rstrip("=").replace("-", "+").replace("_", "/")
        for codec in ("b64", "hex"):
            try:
                plain = (
                    base64.b64decode(padded + "=" * (-len(padded) % 4)) if codec == "b64" else codecs.decode(run, "hex")
                )
                variants.add(plain.decode())
            except (binascii.Error, ValueError):
                continue
    for variant in variants - {text}:
        yield from list_decodings(variant, depth - 1)


def walk_strings(value: Any) -> Iterator[str]:
    """Every key and value of a document as a text."""
    if isinstance(value, dict):
        for key, child in value.items():
            yield key
            yield from walk_strings(child)
    elif isinstance(value, list):
        for child in value:
            yield from walk_strings(child)
    elif value is not None:
        yield str(value)


def is_readable(document: Any, secret: str) -> bool:
    """Whether the secret can be read anywhere in the document."""
    return any(secret in reading for text in walk_strings(document) for reading in list_decodings(text))
