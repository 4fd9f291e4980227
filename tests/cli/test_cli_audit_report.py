"""`audit report` and `confidence report` through the command line: text, the page, JSON, periods, exit codes."""

from __future__ import annotations

import base64
import json
import math
from fractions import Fraction
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import msgspec
import pytest

from sluicegate.cli.log.since import parse_period
from sluicegate.cli.main import run
from sluicegate.processors.reports.audit import AuditReport
from sluicegate.processors.reports.samples import REQUIRED_TOPICS
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import AuditDrawn, Finding
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.log.copy import write_copy
from sluicegate.text.formatting import format_lower_bound, format_upper_bound
from tests.support.policies.audits import find
from tests.support.policies.audits import run as finish
from tests.support.worlds.audit_world import (
    HOSTILE,
    append_approved_resolution,
    audit_world,
    build_audited_world,
    build_report_from_log,
    find_event_index,
    replace_event_fields,
)
from tests.support.worlds.world import CODEC, OPERATOR, TENANT

DAY_MS = 86_400_000
START_MS = 1_767_225_600_000  # 2026-01-01 00:00 UTC, when worlds begin
VOID = {"meta", "br", "hr", "img", "input", "link"}


class HtmlPage(HTMLParser):
    """Reads a page: tags that do not balance, elements and attributes, and the text between them."""

    def __init__(self, text: str) -> None:
        super().__init__(convert_charrefs=True)
        self.open: list[str] = []
        self.faults: list[str] = []
        self.tags: set[str] = set()
        self.attributes: list[tuple[str, str]] = []
        self.words = ""
        self.feed(text)
        self.close()

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.add(tag)
        self.attributes += [(name, value or "") for name, value in attrs]
        if tag not in VOID:
            self.open.append(tag)

    def handle_endtag(self, tag: str) -> None:
        if not self.open or self.open.pop() != tag:
            self.faults.append(tag)

    def handle_data(self, data: str) -> None:
        self.words += data


class Workspace:
    """A run folder that trusts the world's operator, and copies of logs beside it."""

    def __init__(self, folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.folder = folder
        self.capsys = capsys

    def copy(self, records: list[Record]) -> str:
        file = self.folder / "log.jsonl"
        starts = {(record.topic, record.partition): 0 for record in records}
        write_copy(file, TENANT, 3, starts, records)
        return str(file)

    def report(self, records: list[Record], *args: str, code: int = 0) -> tuple[str, str]:
        assert run(["audit", "report", "--log", self.copy(records), *args]) == code
        return self.capsys.readouterr()

    def json(self, records: list[Record], *args: str, code: int = 0) -> dict[str, Any]:
        out, _ = self.report(records, *args, "--json", code=code)
        assert out.count("\n") == 1
        document = json.loads(out)
        assert isinstance(document, dict)
        return document

    def render_html(self, records: list[Record], *args: str) -> str:
        self.report(records, "--since", "30d", "--html", "page.html", *args)
        return (self.folder / "page.html").read_text(encoding="utf-8")


@pytest.fixture
def workspace(tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Workspace:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SLUICEGATE_RUN_DIR", str(tmp_path / "run"))
    keys = tmp_path / "run" / "keys"
    keys.mkdir(parents=True, mode=0o700)
    file = keys / "operators.json"
    file.write_text(json.dumps({OPERATOR.key_id: base64.b64encode(OPERATOR.public()).decode()}))
    file.chmod(0o600)
    return Workspace(tmp_path, capsys)


@pytest.fixture(scope="module")
def records() -> list[Record]:
    return append_approved_resolution(build_audited_world().records(), ("policy:after-an-hour",))


def hostile(records: list[Record]) -> list[Record]:
    """The records with names and notes that would inject HTML or terminal escapes."""
    changed = replace_event_fields(
        records, find_event_index(records, AuditDrawn), agent_id=HOSTILE, topic=HOSTILE, job_id=HOSTILE
    )
    changed = replace_event_fields(
        changed, find_event_index(changed, AuditDrawn), stratum=HOSTILE, confidence=0.9, outcome="failed"
    )
    wrong = next(
        at
        for at, record in enumerate(changed)
        if isinstance(event := _event(record), Finding) and event.finding != "correct"
    )
    return replace_event_fields(changed, wrong, note=HOSTILE, error_class=HOSTILE, by=HOSTILE)


def _event(record: Record) -> object:
    return CODEC.decode_or_none(record.value)


def rounded_up(share: float) -> str:
    """An upper bound in percent with two digits."""
    return f"{math.ceil(Fraction(str(share)) * 10_000) / 100:.2f}"


# --- the terminal


def test_timeouts_and_break_glass_come_first(workspace: Workspace, records: list[Record]) -> None:
    """Approvals by timeout and break-glass access are listed before any rate."""
    out, _ = workspace.report(records, "--since", "30d")
    assert out.startswith("approved by time-out, without a person: 1\ntime\tjob\tagent\ttopic\tapproved by\n2026-01-01")
    assert "\tpolicy:after-an-hour\n" in out
    places = [
        out.index(word) for word in ("time-out", "EMERGENCY ACCESS", "review OPEN", "92 finished jobs", "\nstrata")
    ]
    assert places == sorted(places)
    assert "EMERGENCY ACCESS to topic:job.ask.* by person/rosa" in out
    assert "\tg1\tdeployer\tjob.ask.now\tWRONG to run\n" in out


def test_zero_errors_are_reported_with_an_upper_bound(workspace: Workspace) -> None:
    """No errors found does not mean no errors. Without any finding, the interval is 0 to 100 %."""
    world = audit_world()
    for number in range(12):
        if finish(world, f"j{number}", "job.x").drawn:
            find(world, f"j{number}", "correct")
    finish(world, "d", "job.deploy", agent="reader")
    out, _ = workspace.report(world.records(), "--since", "1d")
    high = next(agent.high for agent in build_report_from_log(world.records()).agents if agent.name == "deployer")
    assert f"\tnone found\t0.00 % to {rounded_up(high)} %\n" in out
    assert "\nreader\t1\t1\t0\t1\t0\t0\t-\t0.00 % to 100.00 %\n" in out


def test_json_has_all_that_the_report_has(workspace: Workspace, records: list[Record]) -> None:
    """The JSON has every field of the report. Timeouts and break-glass come first there, too."""
    actual = workspace.json(records, "--since", "30d")
    read = [record for record in records if record.topic in REQUIRED_TOPICS]
    assert list(actual)[:6] == ["ok", "page", "timed_out_count", "timed_out", "break_glass_count", "break_glass"]
    assert (actual.pop("ok"), actual.pop("page")) == (True, None)
    assert msgspec.convert(actual, AuditReport) == build_report_from_log(read, actual["evidence"]["from_ms"])


def test_the_report_can_be_filtered_by_agent(workspace: Workspace, records: list[Record]) -> None:
    """The report has only that agent's jobs, and says so."""
    actual = workspace.json(records, "--since", "30d", "--agent", "reader")
    assert [agent["name"] for agent in actual["agents"]] == ["reader"]
    out, _ = workspace.report(records, "--since", "30d", "--agent", "reader")
    assert "finished jobs of agent reader" in out


def test_text_in_the_log_cannot_control_the_terminal(workspace: Workspace, records: list[Record]) -> None:
    """Escape sequences and bidirectional overrides are escaped."""
    spoilt = hostile(records)
    out, _ = workspace.report(spoilt, "--since", "30d")
    assert "\\x1b[2J\\u202e" in out
    assert "\x1b" not in out
    assert "\u202e" not in out
    assert run(["audit", "report", "--confidence", "--log", workspace.copy(spoilt)]) == 0
    out, _ = workspace.capsys.readouterr()
    assert "<script>alert(1)</script>\\x1b[2J\\u202e" in out
    assert "\x1b" not in out


# --- the page


def test_the_page_is_well_formed_and_self_contained(workspace: Workspace, records: list[Record]) -> None:
    """It has balanced tags and inline plots, and no script, URL or external file."""
    text = workspace.render_html(records)
    page = HtmlPage(text)
    assert (page.open, page.faults) == ([], [])
    assert {"svg", "table", "circle", "rect"} <= page.tags
    assert page.tags.isdisjoint({"script", "link", "img", "iframe", "object", "embed", "base", "a", "form"})
    assert {name for name, _ in page.attributes}.isdisjoint({"src", "href", "srcset", "action", "style", "onload"})
    assert "//" not in text
    assert "url(" not in text
    assert "@import" not in text


def test_the_page_has_the_six_parts_in_their_order_and_a_place_to_sign(
    workspace: Workspace, records: list[Record]
) -> None:
    """What an auditor must see first comes first."""
    page = HtmlPage(workspace.render_html(records))
    parts = (
        "1. What needs attention",
        "approved by time-out",
        "Emergency access by person/rosa",
        "2. How often",
        "3. How long a defect",
        "4. Errors found",
        "5. Sources",
        "sluicegate verify",
        "Signature",
    )
    places = [page.words.index(part) for part in parts]
    assert places == sorted(places)


def test_the_page_shows_the_numbers_of_the_report(workspace: Workspace, records: list[Record]) -> None:
    """Rates with both bounds, errors one by one, epochs by commitment, the digest."""
    page = HtmlPage(workspace.render_html(records))
    report = build_report_from_log(records)
    for rate in (*report.agents, *report.topics, *report.strata):
        assert rate.name in page.words
        assert f"{rounded_up(rate.high)}\N{NO-BREAK SPACE}%" in page.words
    assert all(error.job_id in page.words for error in report.errors)
    assert report.evidence.policy_digest is not None
    assert report.evidence.policy_digest in page.words
    assert report.evidence.epochs[0].epoch.commitment in page.words


def test_no_text_in_the_log_changes_the_page(workspace: Workspace, records: list[Record]) -> None:
    """Names and notes are shown as text; the page has the same elements as without them."""
    text = workspace.render_html(hostile(records))
    page = HtmlPage(text)
    assert page.words.count("<script>alert(1)</script>\\x1b[2J\\u202e & <b>bold</b>") > 3
    assert (page.open, page.faults) == ([], [])
    assert page.tags == HtmlPage(workspace.render_html(records)).tags
    assert "\x1b" not in text
    assert "\u202e" not in text


def test_plots_stay_inside_their_drawing(workspace: Workspace, records: list[Record]) -> None:
    """No mark lies left of the scale or right of the page."""
    page = HtmlPage(workspace.render_html(records))
    across = [float(value) for name, value in page.attributes if name in ("x1", "x2", "cx")]
    assert across
    assert min(across) >= 170
    assert max(across) <= 490


# --- periods, and what goes wrong


@pytest.mark.parametrize(
    ("text", "period"),
    [
        ("", (0, START_MS + 1)),
        ("1d", (START_MS - DAY_MS, START_MS + 1)),
        ("2025-11-01..2025-12-01", (1_761_955_200_000, 1_764_547_200_000)),
        ("2025-11-01T06:00..2025-11-01T07:00+01:00", None),
        ("2025-12-01..2025-11-01", None),
        ("2025-11-01..2025-11-01", None),
        ("2025-11-01", (1_761_955_200_000, START_MS + 1)),
        ("..2025-11-01", None),
        ("soon", None),
        ("0d", None),
    ],
)
def test_a_period_is_a_span_or_two_times(text: str, period: tuple[int, int] | None) -> None:
    """The newest record is in a span; the end of a range is not in it; anything else is refused with what to do."""
    if period is not None:
        assert parse_period(text, START_MS) == period
        return
    with pytest.raises(BadInput, match="--since"):
        parse_period(text, START_MS)


def test_no_finished_job_is_a_negative_outcome(workspace: Workspace, records: list[Record]) -> None:
    """The command exits with 1 and gives advice. It writes no page, but still lists approvals by timeout."""
    span = ("--since", "2020-01-01..2020-02-01")
    out, err = workspace.report(records, *span, "--html", "page.html", code=1)
    assert "no audited job finished in this period" in err
    assert "longer --since" in err
    assert not (workspace.folder / "page.html").exists()
    assert out.startswith("approved by time-out")
    assert workspace.json(records, *span, code=1)["ok"] is False
    assert run(["audit", "report", "--confidence", "--log", workspace.copy(records), *span]) == 1
    out, err = workspace.capsys.readouterr()
    assert (out, "`audit`" in err) == ("no audited job finished in this period\n", True)


def test_the_report_is_refused_without_trusted_operators(workspace: Workspace, records: list[Record]) -> None:
    """Without their keys, break-glass commands would be silently missing from the report."""
    (workspace.folder / "run" / "keys" / "operators.json").unlink()
    _, err = workspace.report(records, "--since", "30d", code=2)
    assert "lists no trusted operator" in err


def test_a_page_that_cannot_be_written_is_an_error(workspace: Workspace, records: list[Record]) -> None:
    """The command exits with 2 and names the file."""
    _, err = workspace.report(records, "--since", "30d", "--html", "nowhere/page.html", code=2)
    assert "`nowhere/page.html` cannot be written" in err


# --- confidence


def test_confidence_in_words_and_in_json(workspace: Workspace, records: list[Record]) -> None:
    """Where there are too few labels it says so, and how errors are weighed."""
    copy = workspace.copy(records)
    assert run(["audit", "report", "--confidence", "--log", copy]) == 0
    out, _ = workspace.capsys.readouterr()
    assert "deployer on job.deploy: " in out
    assert "too few labels: " in out
    assert "errors found by sampling are weighted by 1 / sampling rate" in out
    assert run(["audit", "report", "--confidence", "--log", copy, "--agent", "reader", "--json"]) == 0
    document = json.loads(workspace.capsys.readouterr().out)
    assert {group["agent_id"] for group in document["groups"]} == {"reader"}
    assert document["whole"]["jobs"] == sum(group["jobs"] for group in document["groups"])


def test_bounds_are_rounded_away_from_the_estimate() -> None:
    """The printed interval must not be narrower than the computed one."""
    assert (format_lower_bound(0.123499), format_upper_bound(0.123401)) == ("12.34 %", "12.35 %")
    assert (format_lower_bound(0.05), format_upper_bound(0.05), format_upper_bound(0.290001, 1)) == (
        "5.00 %",
        "5.00 %",
        "29.1 %",
    )
