"""The demo: every scene happens, it fails when one does not, and a second checker agrees with its log."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from itertools import pairwise
from pathlib import Path
from typing import Final, NamedTuple

import pytest

from sluicegate import Settings
from sluicegate.demo.screen import Screen
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import AuditDrawn
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.log.copy import read_records
from tests.support.auditors_page import PAGE, QUESTION, QUESTION_COUNT, answered_by
from tests.support.project_sources import ROOT
from tests.support.references.second_checker import check

pytestmark = [pytest.mark.kafka, pytest.mark.system]

OFFSET: Final = re.compile(r"[a-z.]+/\d+/\d+")
CHAPTERS: Final = {
    "1 Pre-execution approval": (
        "Agent deployer asks: Deploy web 1.4.2",
        "Gate asks a person: A change to production waits",
        "Person ken approves with max_runtime_sec 300",
        'Result succeeded: {"deployed": "1.4.2", "max_runtime_sec": 300}',
        'Result denied, and nothing ran; the agent is told "invoices are kept for ten years"',
    ),
    "2 Exception-based escalation": (
        "(45 USD, confidence 0.95) Gate allows it within limits",
        "(1400 USD, confidence 0.3) Gate asks a person",
        "Person mei approves with max_amount_usd 700",
        'Result succeeded: {"refunded_usd": 700}',
    ),
    "3 Graduated autonomy": (
        "(at autonomy level 0) Gate asks a person",
        "5 successful jobs and 0 errors",
        "Person ken approves",
        "Result apprentice is promoted from level 0 to 1",
        "(at autonomy level 1) Gate allows it",
    ),
    "4 Sampled audit": ("publishes 20 articles", "each with probability 0.5", "it gives last year's price", "1 wrong"),
    "5 Output review": (
        "Review ssn: replaced with [REDACTED]",
        '"ssn": "[REDACTED]"',
        "Review holds the output for a person",
        "Person mei releases the output, redacted",
        '"token [REDACTED]"',
    ),
    "The refund workflow": (
        "for an order of 1400 USD",
        'takes the branch "unusual"',
        "Person mei approves",
        'Result completed: {"refunded_usd": 1400}',
    ),
    "A blocked attack": (
        "reaches a target that nobody named: `GB33BUKB20201555555555`",
        "Result denied, and nothing ran",
        "Kafka refuses it: agent.supporter lacks the access right for the Kafka topic job.grants.default",
    ),
    "An auditor's query in ClickHouse": (
        "Auditor SELECT agent_id, topic",
        "apprentice job.kb.publish mei succeeded 5",
        "cleaner job.storage.delete - denied 1",
    ),
    "A probe": ("Refund 140 USD", "mei approves it", "it was a probe, and nothing ran", "but the request asks for 140"),
    "sluicegate verify": ("Result everything in the log matches",),
    "What to try next": ("sluicegate demo --play", "make play", "sluicegate dev", "docs/getting-started/tutorial.md"),
}
"""The titles of `make demo`, and what must be printed under each, in this order."""


class DemoRun(NamedTuple):
    """A demo that has ended, and the copy of its log."""

    code: int
    text: str
    copy: Path


def play(copy: Path, *flags: str) -> DemoRun:
    """`make demo`, as a user runs it."""
    words = ["make", "demo", f"DEMO_FLAGS={' '.join(['--copy', str(copy), *flags])}"]
    command = [*words, f"BIN={Path(sys.executable).parent}", "-o", ".venv/.installed"]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("SLUICEGATE_")}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=480, check=False)
    return DemoRun(done.returncode, done.stdout + done.stderr, copy)


@pytest.fixture(scope="module")
def short(tmp_path_factory: pytest.TempPathFactory) -> DemoRun:
    """What `make demo` plays without options."""
    return play(tmp_path_factory.mktemp("demo") / "copy.jsonl")


@pytest.fixture(scope="module")
def whole(tmp_path_factory: pytest.TempPathFactory) -> DemoRun:
    """Every scene and every attack, with the events."""
    return play(tmp_path_factory.mktemp("demo") / "copy.jsonl", "--all", "--verbose")


def list_story_lines(played: DemoRun) -> list[str]:
    """The output without the details of --verbose, and without what `make` itself says."""
    return [line for line in played.text.splitlines() if not line.startswith(("  | ", "make["))]


def read_chapter(played: DemoRun, title: str, next_title: str) -> str:
    """What is printed between two titles, as one line with single spaces."""
    story = "\n".join(list_story_lines(played))
    return " ".join(story.split(f"\n{title}\n")[1].split(f"\n{next_title}\n")[0].split())


def assert_agreed(played: DemoRun, faults: list[str]) -> None:
    """The second checker counts the same decisions and finds these faults, which `verify` found too."""
    checker = check(played.copy)
    assert [fault["place"][0] for fault in checker.faults] == faults
    for fault in checker.faults:
        assert f"foreign at {'/'.join(map(str, fault['place']))}" in played.text
    counts = "among them {Decision} decisions, {Granted} grants, {Resolution} closed requests and {Result} output"
    assert counts.format_map(checker.counts) in played.text


def test_the_chapters_come_in_order(short: DemoRun) -> None:
    """The five patterns under their names, the workflow, the attack, the query, `verify`, and what to try next."""
    assert short.code == 0, short.text[-6000:]
    assert [line for line in short.text.splitlines() if line in CHAPTERS] == list(CHAPTERS)


@pytest.mark.parametrize(("title", "next_title"), list(pairwise([*CHAPTERS, "the end"])))
def test_a_chapter_tells_its_story(short: DemoRun, title: str, next_title: str) -> None:
    """Each chapter says what the agent wanted, what the gate decided, what the person did and what happened."""
    rest = read_chapter(short, title, next_title)
    for words in CHAPTERS[title]:
        assert words in rest
        rest = rest.partition(words)[2]


def test_the_numbers_of_the_sample_are_those_of_the_log(short: DemoRun) -> None:
    """The sample is random, so its size cannot be a constant of the demo."""
    codec = Codec(get_registry(Settings().registry_url))
    events = [codec.decode(record.value) for record in read_records(short.copy) if record.topic == "agent.audits"]
    size = sum(isinstance(event, AuditDrawn) and event.drawn and event.job_id.startswith("alone-") for event in events)
    assert f"draws {size} of them" in short.text
    assert f"{size - 1} correct and 1 wrong" in short.text


def test_the_output_fits_a_terminal(short: DemoRun) -> None:
    """No line is wider than 100 columns, and a pipe gets no colours."""
    assert [line for line in list_story_lines(short) if len(line) > 100] == []
    assert "\x1b" not in short.text


def test_ids_and_offsets_are_hidden(short: DemoRun) -> None:
    """Without --verbose there is no offset, hash, job id or message about the start."""
    story = "\n".join(list_story_lines(short))
    assert "  | " not in short.text
    assert OFFSET.findall(story) == []
    assert re.findall(r"\b(?:[0-9a-f]{12,}|v1:[0-9a-f]{6})\b", story) == []
    for words in ("deploy-web", "delete-bucket", "refund-large", "alone-", "refund-1400", "pay-injected", "is active"):
        assert words not in story


@pytest.mark.parametrize(
    ("is_terminal", "no_color", "has_colour"), [(True, "", True), (True, "1", False), (False, "", False)]
)
def test_colour_needs_a_terminal(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    is_terminal: bool,
    no_color: str,
    has_colour: bool,
) -> None:
    """Labels are coloured on a terminal, unless NO_COLOR is set."""
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    monkeypatch.setenv("NO_COLOR", no_color)
    Screen().say("Gate", "allows it")
    assert ("\x1b[" in capsys.readouterr().out) == has_colour


def test_no_password_is_printed(short: DemoRun) -> None:
    """The output holds neither a login's secret nor a key."""
    for word in ("password", "sasl.", "PRIVATE KEY"):
        assert word not in short.text


def test_the_second_checker_agrees(short: DemoRun) -> None:
    """A checker that shares no code with `verify` finds nothing wrong either, and counts the same decisions."""
    assert_agreed(short, [])


@pytest.mark.campaign
def test_the_whole_story_happens(whole: DemoRun) -> None:
    """Every scene happens, and each attack is refused by the party that should refuse it."""
    assert whole.code == 0, whole.text[-6000:]
    refused = read_chapter(whole, "A blocked attack", "The impact of a policy change")
    for words in (
        "Gate refuses the intent (agent_mismatch)",
        "Gate refuses the intent (id_reused)",
        "Worker refuses the grant (grant_unsigned)",
        "Review refuses the start (unsigned)",
        "Review refuses the output (unsigned)",
        "the decision ALLOW still applies",
    ):
        assert words in refused
    for login, topic in (
        ("agent.supporter", "job.grants.default"),
        ("agent.researcher", "job.outputs"),
        ("auditor", "job.decisions"),
    ):
        assert f"Kafka refuses it: {login} lacks the access right for the Kafka topic {topic}" in refused
    assert [line for line in list_story_lines(whole) if len(line) > 100] == []


@pytest.mark.campaign
def test_verbose_shows_offsets_and_ids(whole: DemoRun) -> None:
    """With --verbose the events are printed too, each with its place in the log."""
    assert re.search(rf"{OFFSET.pattern} +REQUIRE_APPROVAL: job deploy-web of deployer", whole.text)


@pytest.mark.campaign
def test_the_second_checker_finds_the_forged_grant(whole: DemoRun) -> None:
    """In the log of the whole story both checkers find the altered grant of the attack, and nothing else."""
    assert_agreed(whole, ["job.grants.default"])


@pytest.mark.campaign
def test_the_page_for_auditors_is_true(whole: DemoRun, audit_store: AuditStore) -> None:
    """Each question on the page, asked about the demo's log, has the answer that is printed below it."""
    page = PAGE.read_text("utf-8")
    assert len(QUESTION.findall(page)) == QUESTION_COUNT
    assert answered_by(whole.copy, audit_store) == page, "run tests/support/auditors_page.py to update the page"


@pytest.mark.campaign
def test_a_missing_processor_fails_the_demo(tmp_path: Path) -> None:
    """Without the desk no approval counts: the demo says what did not happen, and exits non-zero."""
    played = play(tmp_path / "copy.jsonl", "--without", "desk", "--expect-sec", "1")
    assert played.code != 0, played.text[-2000:]
    assert "DID NOT HAPPEN: VerdictAccepted with" in played.text
    assert "the demo FAILED" in played.text
