"""Work is bounded by counts: at each limit the scan stops and says which."""

from __future__ import annotations

import base64
import json
import random
from typing import Any

import pytest

from sluicegate.policies.output.detectors import Detectors
from sluicegate.policies.output.scan import ScanLimits, scan
from tests.bench.dirty_documents import ENCODINGS
from tests.bench.honest.large import LARGE
from tests.support.effort import sample_cases
from tests.support.growth import scales_linearly

pytestmark = pytest.mark.slow


DETECTORS = Detectors.build()
CARD = "4111111111111111"


def nested(depth: int) -> Any:
    """Lists in one another."""
    document: Any = CARD
    for _ in range(depth):
        document = [document]
    return document


def wrapped(times: int) -> str:
    """A card under so many layers of base64."""
    text = f"card {CARD} of the customer"
    for _ in range(times):
        text = base64.b64encode(text.encode()).decode()
    return text


@pytest.mark.parametrize(
    ("document", "limits", "reason"),
    [
        (nested(65), {}, "more than 64 levels"),
        ([1_000_000] * 11, {"entries_max": 10}, "more than 10 keys and values"),
        ({str(index): "x" for index in range(11)}, {"entries_max": 10}, "more than 10 keys and values"),
        (["x" * 101], {"bytes_max": 100}, "more than 100 bytes of text"),
        (wrapped(5), {}, "decodings more than 4 deep"),
        (
            [wrapped(1)] * 2 + [f"{wrapped(1)} {index}" for index in range(99)],
            {"decoded_times_max": 0, "decoded_bytes_floor": 99},
            "decodings of more than",
        ),
        (
            [f"x{index} @" for index in range(9)] + ["4111111111111112"] * 9,
            {"candidates_max": 5},
            "more than 5 candidates",
        ),
        (["4111111111111112"] * 99, {"candidate_times_max": 0}, "candidates that are too long"),
        ([f"{index}@example.com" for index in range(9)], {"findings_max": 5}, "more than 5 findings"),
        ([2**5000], {}, "more than 4096 bits"),
        ([(1, 2)], {}, "of the kind tuple"),
        ([b"x"], {}, "of the kind bytes"),
    ],
)
def test_a_limit_stops_the_scan(document: Any, limits: dict[str, int], reason: str) -> None:
    """Each limit has its reason; nothing raises."""
    assert reason in (scan(document, DETECTORS, ScanLimits(**limits)).exceeded or "")


def test_within_the_limits_nothing_is_said() -> None:
    """The deepest document and the deepest decodings that are allowed are looked through."""
    for document in (nested(64), wrapped(4)):
        result = scan(document, DETECTORS)
        assert (result.exceeded, [finding.klass for finding in result.findings]) == (None, ["card"])


def test_what_was_found_stands_at_a_limit() -> None:
    """The findings before a limit are kept."""
    result = scan([CARD, wrapped(5)], DETECTORS)
    assert result.exceeded
    assert [finding.path for finding in result.findings] == [(0,)]


@pytest.mark.parametrize(
    "text",
    [
        "\\" * 5_000,
        "C:\\new\\table\\reports\\x" * 50,
        "%25" * 4_000,
        "&amp;" * 4_000,
        json.dumps(json.dumps(json.dumps({"a": "b\\c"}))),
        "e\u0301" * 5_000,
        "👩\u200d💻" * 3_000,
        "注文は発送済みです。" * 500,
        "prompt_token_count,total_token_count,phone_model\n" + "12345,23456,Pixel 9\n" * 4_000,
    ],
)
def test_ordinary_escapes_meet_no_limit(text: str) -> None:
    """Windows paths, nested JSON, accents, emoji and other scripts are no reason to hold a document."""
    assert scan({"a": text}, DETECTORS) == scan({"a": ""}, DETECTORS)


@pytest.mark.parametrize(
    "text",
    sample_cases(
        [
            "4",
            "4111 ",
            "token=",
            'auth="x',
            '"a"!=',
            "pass>  ",
            "0664 12",
            "a,token\n",
            "token,",
            "eyJaaaaaa-",
            "eyJaaaaaa.",
            "-----BEGIN PRIVATE KEY-----",
            "a@",
            "::",
            "1.1.1.",
            "+1 (",
            "password: ",
            "de89",
            "QUFB",
            "NDExMTEx",
            "\\u0034",
            "%34",
            "\uff14",
            "34",
            "[",
            "curl --password a1b2c3d4 ",
            "name: password\n",
            "secret: true\n  a: b\n",
            "kind: Secret ",
            "password:\n ",
            "password: |\n",
            "a|password|\n",
            "ghp_a1\n",
            "https://a.b/hook/",
            "é a@example.com ",
            'value=[secret=true "',
            'a["password"]="',
            'set("token", "a',
            "a:b@tcp(",
            "dsn=a:",
            "\x1b[0;1mpass",
            "q7Lm2xVt9RkZ4bYw8sDf\n-----END PRIVATE KEY----- ",
            "'a|pwd|",
            'pw="",',
            "://a:aB3$@x",
            "mysql --pass ",
            "0000000 00 00 ",
            "password is aB3$x!9#kq ",
            "   a 001",
            "0x41, ",
            "sgkey_M-",
            "insert into t (pwd) values ('",
            "insert into t (pwd) values ((",
            "select a,pwd from t;\n1|2|3\n",
            "select a,pwd ",
            "a  password\n",
            "<th>password</th><td>",
            "--value a SecureString ",
            "NONCE_SALT', '",
        ]
    ),
)
def test_no_text_takes_long(text: str) -> None:
    """40 KB made to be slow take about four times as long as 10 KB, at a limit or not."""
    assert scales_linearly(lambda size: scan({"a": text * (size // len(text))}, DETECTORS), 10_000)


@pytest.mark.parametrize("size", [300_000, pytest.param(20_000_000, marks=pytest.mark.campaign)])
@pytest.mark.parametrize("kind", LARGE)
def test_size_alone_stops_no_scan(kind: str, size: int) -> None:
    """Large honest text is searched to its end, and only what is there is found."""
    allowed = frozenset({"ip", "email"})
    result = scan([LARGE[kind](size), CARD], DETECTORS, allowed=allowed)
    assert (result.exceeded, [finding.path for finding in result.findings if finding.klass not in allowed]) == (
        None,
        [(1,)],
    )


def test_the_limits_grow_with_the_text() -> None:
    """A long log may have an address in each line, and a named password after a megabyte is still found."""
    result = scan(LARGE["log"](1_100_000) + "DB_PASS=lighthouse", DETECTORS)
    assert (result.exceeded, result.findings[-1].klass) == (None, "credential")
    assert len(result.findings) > ScanLimits().findings_max


@pytest.mark.parametrize("filler", ["word ", "a line\n"])
def test_an_escaped_value_is_found_at_any_distance_from_other_escapes(filler: str) -> None:
    """Only the lines around escapes are decoded, and their edges cut no value."""
    for count in range(0, 1_100, 2):
        text = f"%20 {filler * count} 4111 1111 %31111 1111 {filler * 200}"
        assert [finding.klass for finding in scan(text, DETECTORS).findings] == ["card"], count


def test_every_encoding_of_the_generator_is_decoded() -> None:
    """The generator has no encoding that the scanner does not know."""
    for name, encode in ENCODINGS.items():
        findings = scan({"a": encode(f"a card {CARD} is", random.Random(1))}, DETECTORS).findings
        assert [finding.klass for finding in findings] == ["card"], name
