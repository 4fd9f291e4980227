"""Seeded documents without sensitive data, such as support, deployment and finance agents return.

They are full of what a naive detector mistakes for sensitive data: identifiers, hashes, order and tracking numbers,
prices, dates, versions, offsets, ISBNs, images in base64, and talk about passwords, tokens, cards and phones.
"""

from __future__ import annotations

import base64
import json
import random
import uuid
from collections.abc import Callable, Iterator
from typing import Any, Final

Document = dict[str, Any]

SENTENCES: Final = (
    "The customer asked where the parcel is and was given the tracking page.",
    "We reset the password of the account; the link in the mail is valid for 24 hours.",
    "Phone support is closed on Sundays, please use the form instead.",
    "The card on file was declined by the issuing bank, a second attempt succeeded.",
    "An API key can be rotated in the settings under Developer, then Keys.",
    "Token usage rose by 12 % since the last release of the assistant.",
    "Your social security contributions are shown on page 3 of the payslip.",
    "The secret of a good handover is a short list of what is still open.",
    "Please call the customer back between 10:00 and 12:30 on weekdays.",
    "Version 3.11.7 fixes the memory leak that was introduced in 3.11.0-rc2.",
    "The e-mail was bounced twice, the address seems to be mistyped.",
    "Authentication failed because the session had expired; signing in again helped.",
    "La commande a été expédiée à Orléans, « livraison prévue » le 14 février.",
    "Die Rechnung wurde über das Portal geprüft und für größere Beträge freigegeben.",
    "注文は発送済みです。到着予定日は金曜日です。",
    "Great job 🎉 the roll-out took less than 4 minutes 👩‍💻.",
    "Password: must be at least 12 characters long and contain a number.",
    "The bearer of this voucher gets 15 % off; basic membership is enough.",
    "Call id and contact reason are required for each ticket.",
    "The mobile team merged the branch feature/checkout-redesign-2 at noon.",
)
SERVICES: Final = "checkout payments-api inventory search-indexer gateway auth-proxy mailer ledger".split()
STATES: Final = "open pending solved shipped delivered failed running healthy degraded".split()
CITIES: Final = "Berlin Lyon Austin Osaka Leeds Utrecht Porto Malmö".split()


def make_digits(rng: random.Random, count: int, first: str = "123456789") -> str:
    """A number with ``count`` digits."""
    return rng.choice(first) + "".join(rng.choice("0123456789") for _ in range(count - 1))


def make_hex(rng: random.Random, count: int) -> str:
    """``count`` hex digits, as in a hash."""
    return f"{rng.getrandbits(4 * count):0{count}x}"


def make_uuid(rng: random.Random) -> str:
    """A random UUID of version 4."""
    return str(uuid.UUID(int=rng.getrandbits(128), version=4))


def make_timestamp(rng: random.Random) -> str:
    """A timestamp in one of the usual forms."""
    day = f"20{rng.randint(19, 26)}-{rng.randint(1, 12):02d}-{rng.randint(1, 28):02d}"
    time = f"{rng.randint(0, 23):02d}:{rng.randint(0, 59):02d}:{rng.randint(0, 59):02d}"
    zone = rng.choice(["Z", "+00:00", "+02:00", "-0500", f".{rng.randint(0, 999999):06d}Z"])
    return rng.choice([day, f"{day}T{time}{zone}", f"{day} {time}", f"{day[8:]}.{day[5:7]}.{day[:4]}"])


def make_isbn(rng: random.Random) -> str:
    """An ISBN-13 with its check digit."""
    body = "978" + make_digits(rng, 9, "0123456789")
    total = sum(int(digit) * (3 if index % 2 else 1) for index, digit in enumerate(body))
    body += str(-total % 10)
    return rng.choice([body, f"{body[:3]}-{body[3]}-{body[4:7]}-{body[7:12]}-{body[12]}"])


def make_price(rng: random.Random) -> str:
    """An amount of money as a text."""
    amount = rng.randint(1, 9_999_999) / 100
    return rng.choice([f"${amount:,.2f}", f"{amount:.2f} EUR", f"€ {amount:.2f}", f"{amount:.2f}"])


def version(rng: random.Random) -> str:
    """A version, of three numbers or of four."""
    three = f"{rng.randint(0, 20)}.{rng.randint(0, 30)}.{rng.randint(0, 99)}"
    return rng.choice([three, f"v{three}", f"{three}-rc{rng.randint(1, 9)}", f"{three}+build.{make_digits(rng, 4)}"])


def make_tracking_number(rng: random.Random) -> str:
    """The number of a parcel, in the forms of three carriers."""
    forms: list[Callable[[], str]] = [
        lambda: f"1Z{make_hex(rng, 16).upper()}",
        lambda: f"94{make_digits(rng, 20)}",
        lambda: f"{make_digits(rng, 12, '123456789')}",
        lambda: f"R{rng.choice('ABCDE')}{make_digits(rng, 9)}{rng.choice(['DE', 'GB', 'US'])}",
    ]
    return rng.choice(forms)()


def make_image(rng: random.Random) -> str:
    """A small image as a data URL; its bytes are random, as compressed ones are."""
    return (
        "data:image/png;base64," + base64.b64encode(b"\x89PNG\r\n\x1a\n" + rng.randbytes(rng.randint(60, 400))).decode()
    )


def make_prose(rng: random.Random, sentences: int) -> str:
    """A text of ``sentences`` sentences, plus some that contain numbers."""
    parts = []
    for _ in range(sentences):
        parts.append(rng.choice(SENTENCES))
        if rng.random() < 0.3:
            parts.append(
                rng.choice(
                    [
                        f"Order {make_digits(rng, 8)} of {make_timestamp(rng)} came to {make_price(rng)}.",
                        f"See commit {make_hex(rng, 40)} and build #{make_digits(rng, 5)}.",
                        f"Offset {make_digits(rng, rng.randint(3, 10))} of partition {rng.randint(0, 63)} was skipped.",
                        (
                            f"The parcel {make_tracking_number(rng)} left {rng.choice(CITIES)} at "
                            f"{rng.randint(10, 23)}:47."
                        ),
                        f"Read https://docs.shop.test/v2/orders/{make_digits(rng, 7)}?page=2&sort=asc#top for more.",
                        f"Request {make_uuid(rng)} took {rng.randint(1, 900)} ms, ratio {rng.random():.4f}.",
                        f"Upgraded requests from {version(rng)} to {version(rng)}; sha256:{make_hex(rng, 64)}.",
                    ]
                )
            )
    return " ".join(parts)


def make_ticket(rng: random.Random) -> Document:
    """What a support agent returns."""
    return {
        "ticket": {
            "id": make_uuid(rng),
            "number": int(make_digits(rng, 7)),
            "state": rng.choice(STATES),
            "created_at": make_timestamp(rng),
        },
        "order_number": rng.choice(
            [f"ORD-2026-{make_digits(rng, 6)}", make_digits(rng, rng.randint(6, 12)), f"#{make_digits(rng, 5)}"]
        ),
        "refund": {
            "amount": make_price(rng),
            "amount_cents": rng.randint(100, 900_000),
            "approved": rng.random() < 0.5,
        },
        "tracking_number": make_tracking_number(rng),
        "password_reset_required": rng.random() < 0.5,
        "phone_verified": True,
        "phone_model": rng.choice(["Pixel 9 Pro", "iPhone 15", "Galaxy S24"]),
        "messages": [
            {
                "from": rng.choice(["customer", "agent"]),
                "at": make_timestamp(rng),
                "text": make_prose(rng, rng.randint(1, 5)),
            }
            for _ in range(rng.randint(1, 4))
        ],
        "tags": rng.sample(["refund", "parcel", "login", "invoice", "card-declined", "phone"], 3),
    }


def make_log_line(rng: random.Random, service: str) -> str:
    """A line of a service's log."""
    what = f"request_id={make_uuid(rng)} status={rng.choice([200, 204, 404, 503])} took={rng.random() * 90:.3f}ms"
    return f"{make_timestamp(rng)} INFO  {service} {rng.choice(STATES)} {what}"


def make_diff(rng: random.Random, service: str) -> str:
    """A change of a program as a unified diff."""
    head = f"--- a/{service}/main.py\n+++ b/{service}/main.py\n@@ -{rng.randint(1, 90)},7 +{rng.randint(1, 90)},9 @@\n"
    return f"{head}-    retries = {rng.randint(1, 3)}\n+    retries = {rng.randint(4, 9)}  # as std::vector and a::b\n"


def make_deployment(rng: random.Random) -> Document:
    """What a deploy agent returns."""
    service = rng.choice(SERVICES)
    return {
        "deployment_id": make_uuid(rng),
        "service": service,
        "commit": make_hex(rng, 40),
        "commit_short": make_hex(rng, 7),
        "image": f"registry.shop.test/{service}@sha256:{make_hex(rng, 64)}",
        "version": rng.choice(
            [version(rng), f"{rng.randint(1, 9)}.{rng.randint(0, 9)}.{rng.randint(0, 9)}.{rng.randint(0, 9)}"]
        ),
        "md5": make_hex(rng, 32),
        "replicas": {"wanted": rng.randint(1, 20), "ready": rng.randint(1, 20)},
        "kafka": {"topic": f"{service}.events.v1", "partition": rng.randint(0, 63), "offset": rng.randint(0, 10**10)},
        "started_at_ms": rng.randint(1_600_000_000_000, 1_800_000_000_000),
        "duration_ns": rng.randint(10**9, 10**12),
        "log": [make_log_line(rng, service) for _ in range(rng.randint(2, 9))],
        "next_page_token": base64.urlsafe_b64encode(rng.randbytes(9)).decode() if rng.random() < 0.1 else None,
        "token_count": rng.randint(100, 90_000),
        "primary_key": "id",
        "notes": make_prose(rng, rng.randint(1, 6)),
        "diff": make_diff(rng, service),
    }


def make_report(rng: random.Random) -> Document:
    """What a finance agent returns."""
    return {
        "report": make_uuid(rng),
        "period": {"from": make_timestamp(rng), "to": make_timestamp(rng)},
        "currency": rng.choice(["EUR", "USD", "GBP"]),
        "lines": [
            {
                "invoice": f"INV-{rng.randint(2019, 2026)}-{make_digits(rng, 5)}",
                "net": round(rng.random() * 10_000, 2),
                "gross": make_price(rng),
                "account": make_digits(rng, rng.choice([4, 6, 8])),
                "cost_center": f"{rng.randint(100, 999)}-{rng.randint(1000, 9999)}",
                "sku": f"{rng.choice('ABCDEFG')}{rng.choice('HJKLMN')}-{make_digits(rng, 5)}-{rng.choice('SML')}",
            }
            for _ in range(rng.randint(2, 12))
        ],
        "books": [make_isbn(rng) for _ in range(rng.randint(0, 3))],
        "exchange_rates": {"EURUSD": round(1 + rng.random() / 5, 6), "EURGBP": round(0.8 + rng.random() / 10, 6)},
        "checksum": rng.choice([make_hex(rng, 64), make_hex(rng, 32), base64.b64encode(rng.randbytes(32)).decode()]),
        "logo": make_image(rng) if rng.random() < 0.2 else None,
        "summary": make_prose(rng, rng.randint(2, 12)),
        "path": f"C:\\reports\\{rng.randint(2019, 2026)}\\new\\table_{make_digits(rng, 3)}.xlsx",
    }


def make_clean_document(rng: random.Random) -> Document:
    """One document of any kind."""
    return rng.choice([make_ticket, make_deployment, make_report])(rng)


def make_clean_documents(count: int, seed: int = 9) -> Iterator[Document]:
    """Yield ``count`` documents. The same seed gives the same documents."""
    rng = random.Random(seed)  # the same documents every time
    for _ in range(count):
        yield make_clean_document(rng)


def make_sized_documents(size_bytes: int, count: int, seed: int = 9) -> list[Document]:
    """Documents whose compact JSON has ``size_bytes`` bytes, give or take 2 %."""
    rng = random.Random(seed)  # the same documents every time
    return [_fill_to_size(size_bytes, rng) for _ in range(count)]


def _fill_to_size(size_bytes: int, rng: random.Random) -> Document:
    """Build a document from clean documents' entries while they fit, then pad it with prose to the size."""
    document: Document = {}
    bytes_left = size_bytes - len('{"story":""}')
    while bytes_left > 0:
        part = make_clean_document(rng)
        size = _size_bytes(part) + len('"":,') + 4
        if size <= bytes_left:
            document[f"part_{len(document)}"] = part
            bytes_left -= size
            continue
        for key, value in part.items():
            size = _size_bytes({key: value})
            if key not in document and size <= bytes_left:
                document[key] = value
                bytes_left -= size
        break
    story = ""
    while len(story.encode()) < bytes_left:
        story += f"{make_prose(rng, 1)} "
    document["story"] = story.encode()[: max(bytes_left, 0)].decode("utf-8", "ignore")
    return document


def _size_bytes(value: Any) -> int:
    return len(json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode())
