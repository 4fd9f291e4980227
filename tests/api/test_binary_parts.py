"""What counts as a binary part is decided by its content, and policy can hold one by its type."""

from __future__ import annotations

import base64
import json
import random
from typing import Any

import pytest

from sluicegate.policies.output.loggable import make_output_loggable, restore
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle
from tests.support.adapters.conformance import make_pdf, make_png
from tests.support.worlds.world import policy_files

KEY = b"AKIA" + b"Q3EGUNXKZ7T5WB2M"
LINE = b"\nthe key is " + KEY + b"\n"
PNG = make_png(30_000)
OUTPUT_POLICY = "default: {detect: {credential: redact}, quarantine_types: [application/pdf, 'audio/*']}"
POLICY = compile_bundle(parse_bundle(policy_files(**{"output-policy.yaml": OUTPUT_POLICY})))


def encode(content: bytes) -> str:
    return base64.b64encode(content).decode()


def pass_api(output: Any) -> tuple[int, str, Any]:
    """Return an output's size in the log, its review decision, and what the agent gets if it is delivered."""
    loggable = make_output_loggable(output, POLICY.output_policy.detectors)
    review = POLICY.review_output(loggable.content, "job.a", "default")
    return len(loggable.content), review.decision, restore(json.loads(review.redacted or b"null"), loggable)


@pytest.mark.parametrize("content", [PNG, random.Random(1).randbytes(30_000)], ids=["png", "unknown"])
def test_the_log_has_only_a_summary_and_the_agent_gets_the_part(content: bytes) -> None:
    """As base64 and as a data URL, beside a text that is redacted."""
    parts = [encode(content), f"data:image/png;base64,{encode(content)}"]
    size, decision, delivered = pass_api([*parts, LINE.decode()])
    assert (size < 500, decision, delivered) == (True, "REDACT", [*parts, "\nthe key is [REDACTED]\n"])


@pytest.mark.parametrize(
    "content",
    [
        LINE,
        LINE * 1_000,
        b"\x89PNG\r\n\x1a\n" + LINE,
        b"GIF89a card 4111 1111 1111 1111",
        PNG + LINE,
        b"<svg><text>" + LINE + b"</text></svg>",
        b"\xff\xd8\xff" + LINE.decode().encode("utf-16"),
        (LINE * 1_000).decode().encode("utf-16"),
        random.Random(1).randbytes(30_000) + LINE,
    ],
    ids=["text", "long", "header", "card", "appended", "svg", "utf-16", "long utf-16", "unknown"],
)
def test_text_that_poses_as_a_picture_is_reviewed(content: bytes) -> None:
    """Neither the declared media type nor a leading file header exempts it."""
    _, decision, delivered = pass_api({"type": "image", "mimeType": "image/png", "data": encode(content)})
    assert (decision, delivered["data"]) == ("REDACT", "[REDACTED]")


def test_a_random_key_is_no_binary_part() -> None:
    """Like a binary part, a key is base64 that does not decode to text."""
    assert pass_api({"secret_key": encode(random.Random(1).randbytes(32))})[2] == {"secret_key": "[REDACTED]"}


def test_policy_holds_a_part_by_its_real_type() -> None:
    """Also in a worker's output, which no agent API has summarized. A person can release the rest."""
    output = {"text": "see", "mimeType": "image/png", "data": encode(make_pdf(1_000))}
    assert pass_api(output)[1:] == ("QUARANTINE", output | {"data": "[REDACTED]"})
    assert (
        POLICY.review_output(json.dumps(output).encode(), "job.a", "default").reason == "A part of type application/pdf"
    )
    assert pass_api({"data": encode(PNG)})[1] == "ALLOW"
