"""Output review reads a structured log as the text that the program has printed."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from sluicegate.policies.output.decodings import Layer
from sluicegate.policies.output.detectors import Detectors
from sluicegate.policies.output.log_messages import extract_message_layers
from sluicegate.policies.output.scan import scan
from tests.bench.honest.alterations import review_document
from tests.support.growth import scales_linearly

PASSWORDS = ("1O0CFaaJy%BDISS", 'q7"<Vb$x(2\\k9', "TpS1ji2Cy4naQoJe", "Zr4&kT9wXe")
TIME = "2026-12-30T10:11:12.123456789Z"


def write_docker_log(lines: list[str]) -> str:
    """Write the lines as Docker's driver `json-file` does. Go escapes the characters that are special in HTML."""
    records = (json.dumps({"log": line + "\n", "stream": "stdout", "time": TIME}) for line in lines)
    return "\n".join(records).replace("<", "\\u003c").replace("&", "\\u0026")


def write_logfmt(lines: list[str]) -> str:
    """Write the lines as logfmt, which has quotes only where a value needs them."""
    values = (line if line.isalnum() else json.dumps(line) for line in lines)
    return "\n".join(f"time={TIME} level=info msg={value} service=seed" for value in values)


def build_events(lines: list[str]) -> dict[str, Any]:
    """Return the lines as CloudWatch's API does."""
    return {"events": [{"timestamp": 17, "message": line, "logStreamName": "app/web/seed"} for line in lines]}


def build_loki_response(lines: list[str]) -> dict[str, Any]:
    """Return the lines as Loki's HTTP API does."""
    return {"values": [[str(1798550765179000000 + 9913 * number), line] for number, line in enumerate(lines)]}


def write_insights_response(lines: list[str]) -> str:
    """Write the lines as `aws logs get-query-results` prints them."""
    rows = [[{"field": "@timestamp", "value": TIME}, {"field": "@message", "value": line}] for line in lines]
    return json.dumps({"results": rows}, indent=4)


LOGS: dict[str, Callable[[list[str]], Any]] = {
    "Docker": write_docker_log,
    "Docker, in a text": lambda lines: json.dumps({"content": write_docker_log(lines)}),
    "logfmt": write_logfmt,
    "objects": build_events,
    "indented JSON": lambda lines: json.dumps(build_events(lines), indent=2),
    "Docker, as objects": lambda lines: [{"log": line + "\n", "stream": "stdout", "time": TIME} for line in lines],
    "logrus on a terminal": lambda lines: "\n".join(f"INFO[0001] {line:44} job=seed" for line in lines),
    "logrus with full times": lambda lines: "\n".join(f"INFO[{TIME}] {line:44} job=seed" for line in lines),
    "Loki, newest first": lambda lines: {"values": build_loki_response(lines)["values"][::-1]},
    "Google Cloud, newest first": lambda lines: json.dumps(
        [{"textPayload": line, "timestamp": f"2026-12-30T10:11:{second:02}Z"} for second, line in enumerate(lines)][
            ::-1
        ]
    ),
    "two times in each record": lambda lines: [
        {"receiveTimestamp": "2026-12-30T10:12:00Z", "textPayload": line, "timestamp": f"2026-12-30T10:11:{second:02}Z"}
        for second, line in enumerate(lines)
    ],
    "one time, newest first": lambda lines: write_insights_response(lines[::-1]),
    "Loki": build_loki_response,
    "Loki, as text": lambda lines: json.dumps(build_loki_response(lines), separators=(",", ":")),
    "CloudWatch Logs Insights": write_insights_response,
}


@pytest.mark.parametrize("log", LOGS)
@pytest.mark.parametrize(
    ("header", "row"),
    [("Generated passwords:", "- %s"), ("password", "%s"), ("id\tpassword", "7\t%s"), ("ID  PASSWORD", "7   %s")],
)
def test_a_list_or_table_is_found_across_records(log: str, header: str, row: str) -> None:
    """Nothing of a password stays, however it is escaped and however far it is from the header."""
    document = LOGS[log]([header, *[row % password for password in PASSWORDS] * 5])
    released = review_document(document).document or b""
    assert released.count(b"[REDACTED]") == 20
    assert [part for part in (b"CFaa", b"Vb$x", b"ji2C", b"kT9w") if part in released] == []


@pytest.mark.parametrize("log", LOGS)
def test_an_ordinary_log_stays_as_it_is(log: str) -> None:
    """Its messages mention passwords and tokens, and have none."""
    lines = ["password", "reset requested", "token:", "refreshing", "login ok", "GET /orders/7f3aK9xQ2mZp 200"]
    assert review_document(LOGS[log](lines * 3)).decision == "ALLOW"


@pytest.mark.parametrize(
    "document",
    [
        '{"values":[["1798550765179000000","Running password tests"],["1798550765179009913","ok"]]}',
        '{"a":[["x","checking password policy"]],"b":1}',
        build_loki_response(["Login failed, missing password", "Retrying, attempt 2"]),
        "[pod/seed-7d9f8b6c5-x2k4q/app] invalid password\n[pod/seed-7d9f8b6c5-x2k4q/app] retrying\n",
        [{"event": name} for name in ("password", "login", "2fa_sent", "s3_upload")],
    ],
)
def test_what_follows_a_message_about_a_password_stays(document: Any) -> None:
    """The next record, or its prefix, is not that password."""
    assert review_document(document).decision == "ALLOW"


def test_a_finding_in_several_records_is_covered_if_the_newest_come_first() -> None:
    """Its first line then stands after its last one."""
    log = b'"1798550765179000002","second" "1798550765179000001","password first"'
    [_, messages] = extract_message_layers(Layer(log))
    assert messages.data == b"password first\nsecond\n"
    start, end = messages.to_original_span(9, 21)
    assert (log[start : start + 6], log[end - 5 : end]) == (b"second", b"first")


def test_the_other_fields_of_a_record_stay() -> None:
    """This is the example in docs/reference/detectors.md."""
    log = '{"log":"id,password\\n","stream":"stdout"}\n{"log":"7,Sunshine4711\\n","stream":"stdout"}\n'
    assert json.loads(review_document(log).document or b"") == log.replace("Sunshine4711", "[REDACTED]")


def test_a_nested_log_stays_within_the_limits_of_a_scan() -> None:
    """Each level is decoded in several ways, and its messages are read in both orders."""
    lines = [json.dumps({"msg": f"GET /reset?q=a%20b{n} password\tcheck " + "ok " * 60}) for n in range(150)]
    document = json.dumps({"content": write_docker_log(lines)})
    assert scan(document, Detectors.build()).exceeded is None


@pytest.mark.slow
@pytest.mark.parametrize("unit", ['"msg":"password', 'msg="a\\"', "msg=password ", '"log":"\\n\\n",', "INFO[0001]  a"])
def test_joining_messages_takes_linear_time(unit: str) -> None:
    """A quote that is never closed must not make the search read the rest of the text again and again."""
    detectors = Detectors.build()
    assert scales_linearly(lambda size: scan("msg=password " + unit * size, detectors), 200)
