"""Properties of output review: nothing detected leaves in any encoding, and a second review changes nothing.

The documents are generated from random seeds. Secrets appear in keys and values at any depth, as plain text and in the
encodings that the scanner knows. The tests use their own decoders.
"""

from __future__ import annotations

import base64
import binascii
import contextlib
import json
import random
import re
import unicodedata
from collections.abc import Callable, Iterator
from typing import Any, Final
from urllib.parse import quote, unquote

import pytest

from sluicegate.policies.documents.output import (
    AUDIENCES,
    DATA_CLASSES,
    AudienceKind,
    OutputBody,
    OutputPolicyDocument,
)
from sluicegate.policies.output.policy import OutputPolicy
from sluicegate.policies.output.redaction import REMOVED, REPLACED
from sluicegate.policies.output.review import Review, review
from sluicegate.policies.snapshot.load import load_shipped_output_policy
from sluicegate.schemas.payload import parse_strict

POLICY: Final = OutputPolicy(load_shipped_output_policy())
SECRETS: Final = (
    "536-22-8471",
    "219-09-4518",
    "4111111111111111",
    "5500005555555559",
    "DE89370400440532013000",
    "AKIAQ4J7XW2MN5RTB3KD",
    "ghp_x7Kq2LmN9vTzR4bYw8sDfG3hJ6pQcV1aE5uZ",
)
"""Values that no audience may receive, except the IBAN, which a model needs."""
WORDS: Final = (
    "parcel",
    "order 4711",
    "on Monday",
    "naïve café",
    "Größe 7",
    "7c9e6679-7425-40de-944b-e07fc1f90ae7",
    "",
)
NAMES: Final = ("id", "note", "total", "items", "a.b", "the key", "имя", "internal_notes", "debugTrace", "0")
SEEDS: Final = 60
SEEDS_LONG: Final = 3_000

ENCODERS: Final[tuple[Callable[[str], str], ...]] = (
    lambda text: text,
    lambda text: f"see {text}, please",
    lambda text: base64.b64encode(text.encode()).decode(),
    lambda text: base64.b64encode(f"it is {text} indeed".encode()).decode(),
    lambda text: "".join(f"%{byte:02X}" for byte in text.encode()),
    "\u200b".join,
    lambda text: "".join(chr(ord(sign) + 0xFEE0) if "!" <= sign <= "~" else sign for sign in text),
    lambda text: json.dumps({"inner": text}),
    lambda text: quote(base64.b64encode(text.encode()).decode(), safe=""),
)
"""How a secret may be written."""


def documents(seed: int) -> tuple[Any, list[str]]:
    """A document, and the secrets in it."""
    rng = random.Random(seed)
    planted: list[str] = []

    def text() -> str:
        if rng.random() < 0.3:
            secret = rng.choice(SECRETS)
            planted.append(secret)
            return rng.choice(ENCODERS)(secret)
        return " ".join(rng.choice(WORDS) for _ in range(rng.randint(1, 3)))

    def value(depth: int) -> Any:
        kind = rng.random()
        if depth < 5 and kind < 0.3:
            return {
                (text() if rng.random() < 0.1 else rng.choice(NAMES)): value(depth + 1)
                for _ in range(rng.randint(0, 4))
            }
        if depth < 5 and kind < 0.5:
            return [value(depth + 1) for _ in range(rng.randint(0, 4))]
        if kind < 0.6:
            return rng.choice([None, True, 3, 4.5, 1e21, -7])
        return text()

    return {"answer": value(0), "more": [value(0), value(0)]}, planted


def decodings(text: str, depth: int = 3) -> Iterator[str]:
    """Yield the text and everything that can be decoded from it."""
    yield text
    if depth == 0:
        return
    plain = unicodedata.normalize("NFKC", "".join(sign for sign in text if unicodedata.category(sign) != "Cf"))
    found = {plain, unquote(text)} - {text}
    for run in re.findall(r"[A-Za-z0-9+/_-]{8,}={0,2}", text):
        try:
            found.add(base64.b64decode(run + "=" * (-len(run) % 4), altchars=b"-_" if "_" in run else None).decode())
        except (binascii.Error, UnicodeDecodeError, ValueError):
            continue
    with contextlib.suppress(ValueError):
        found |= set(texts_of(json.loads(text)))
    for item in found - {text}:
        yield from decodings(item, depth - 1)


def texts_of(document: Any) -> Iterator[str]:
    """Every key and value of a document as text."""
    if isinstance(document, dict):
        for key, value in document.items():
            yield key
            yield from texts_of(value)
    elif isinstance(document, list):
        for value in document:
            yield from texts_of(value)
    elif document is not None:
        yield document if isinstance(document, str) else json.dumps(document)


def survivors(review: Review, planted: list[str]) -> set[str]:
    """The secrets that can be read in anything that review gives out, in any decoding."""
    given: list[str] = [review.reason, review.rule, *review.classes]
    for detail in (*review.details, *review.redacted_details):
        given += (detail.field, detail.reason, detail.action)
    for content in (review.document, review.redacted):
        if content is not None:
            given += (content.decode(), *texts_of(parse_strict(content)))
    read = "\n".join(decoding for text in given for decoding in decodings(text))
    return {secret for secret in planted if secret in read}


def field_exists(document: Any, field: str) -> bool:
    """Whether a detail's field path exists in a document. A redacted key matches any key."""
    steps = re.findall(r'(?:^|\.)([\w-]+)|\[(\d+)\]|\["((?:[^"\\]|\\.)*)"\]', field)
    heres = [document]
    for key, index, quoted in steps:
        name = key or json.loads(f'"{quoted}"')
        following: list[Any] = []
        for here in heres:
            if index and isinstance(here, list) and int(index) < len(here):
                following.append(here[int(index)])
            elif not index and isinstance(here, dict):
                numbered = enumerate(here.items(), 1)
                following += [item for number, (own, item) in numbered if name in (own, f"#{number}", "[REDACTED]")]
        heres = following
    return bool(heres)


def check(seed: int, audience: AudienceKind, policy: OutputPolicy = POLICY) -> Review:
    document, planted = documents(seed)
    content = json.dumps(document).encode()
    reply = review(content, topic="job.x", audience=audience, tenant=None, policy=policy)
    needed = {"DE89370400440532013000"} if audience == "agent" else set()
    assert survivors(reply, planted) <= needed, f"seed {seed}"
    assert reply.redacted is not None, f"seed {seed}: {reply.reason}"
    again = review(reply.redacted, topic="job.x", audience=audience, tenant=None, policy=policy)
    assert (again.decision, again.document, again.details) == ("ALLOW", reply.redacted, ()), f"seed {seed}"
    for detail in (*reply.details, *reply.redacted_details):
        assert field_exists(document, detail.field), f"seed {seed}: `{detail.field}`"
    fields = [detail.field for detail in reply.redacted_details if detail.action == REPLACED]
    assert len(set(fields)) == len(fields), f"seed {seed}"
    assert (reply.decision == "ALLOW") == (reply.document == content)
    return reply


@pytest.mark.parametrize("audience", AUDIENCES)
def test_nothing_detected_leaves_and_a_second_review_changes_nothing(audience: AudienceKind) -> None:
    """No encoding of a secret appears in the output, in the redacted copy or in the review's details."""
    decisions = {check(seed, audience).decision for seed in range(SEEDS)}
    assert {"REDACT", "QUARANTINE" if audience == "customer" else "REDACT"} <= decisions


REMOVING: Final = OutputPolicy(
    OutputPolicyDocument(
        default=OutputBody(remove=["id", "$.more.note"], detect=dict.fromkeys(DATA_CLASSES, "remove")),
    )
)


def test_removing_fields_and_list_entries_leaves_no_secret() -> None:
    """Later list entries move up, but every detail still points to a field of the original document."""
    for seed in range(SEEDS):
        result = check(seed, "internal", REMOVING)
        assert result.decision != "QUARANTINE"
        assert {detail.action for detail in result.details} <= {REMOVED}


@pytest.mark.campaign
@pytest.mark.parametrize("audience", AUDIENCES)
def test_nothing_detected_leaves_with_thousands_of_seeds(audience: AudienceKind) -> None:
    """The long form."""
    for seed in range(SEEDS, SEEDS_LONG):
        check(seed, audience)
        check(seed, audience, REMOVING)


def test_the_decoders_of_these_tests_undo_every_encoding() -> None:
    """Otherwise the other tests would pass only because they cannot see a secret."""
    for hide in ENCODERS:
        for secret in SECRETS:
            assert any(secret in read for read in decodings(hide(secret))), hide(secret)
