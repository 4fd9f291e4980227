"""The demo: every scene happens, it fails when one does not, and a second checker agrees with its log."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from sluicegate.processors.clickhouse.store import AuditStore
from tests.support.auditors_page import PAGE, QUESTION, QUESTION_COUNT, answered_by
from tests.support.project_sources import ROOT
from tests.support.references.second_checker import check

pytestmark = [pytest.mark.kafka, pytest.mark.system]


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
    """The seven scenes that `make demo` plays."""
    return play(tmp_path_factory.mktemp("demo") / "copy.jsonl")


@pytest.fixture(scope="module")
def whole(tmp_path_factory: pytest.TempPathFactory) -> DemoRun:
    """Every scene and every attack."""
    return play(tmp_path_factory.mktemp("demo") / "copy.jsonl", "--all")


def said_by_verify(text: str) -> dict[str, int]:
    """How many events of each class `verify` says it recomputed."""
    lines = [line.split() for line in text.split("sluicegate verify: ")[1].splitlines()]
    return {words[1]: int(words[0]) for words in lines if len(words) == 2 and words[0].isdigit()}


def assert_agreed(played: DemoRun, faults: list[str]) -> None:
    """The second checker counts the same decisions and finds these faults, which `verify` found too."""
    checker = check(played.copy)
    assert [fault["place"][0] for fault in checker.faults] == faults
    for fault in checker.faults:
        assert f"foreign at {'/'.join(map(str, fault['place']))}" in played.text
    reply = said_by_verify(played.text)
    names = ("Decision", "Granted", "Resolution", "Result")
    assert {name: reply[name] for name in names} == {name: checker.counts[name] for name in names}


def test_the_seven_scenes_happen(short: DemoRun) -> None:
    """Approved with a tighter limit, denied with a reason, allowed within limits, redacted, refused, verified."""
    assert short.code == 0, short.text[-6000:]
    for words in (
        'deploy-web: {"deployed": "1.4.2", "max_runtime_sec": 300}',
        "delete-bucket: denied, invoices are kept for ten years",
        'ask-status-page: {"may_reach": ["api.statuspage.example"',
        '"ssn": "[REDACTED]"',
        "it reaches a target that nobody named: `GB33BUKB20201555555555`",
        "refused by the broker's ACL: the agent writes a grant itself",
        "refused [agent mismatch]",
        "everything in the log is as recomputed",
    ):
        assert words in short.text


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
    refused = whole.text.split("The attacks: ")[1].split("What a changed policy")[0]
    for word in (
        "[agent mismatch]",
        "[id reused]",
        "[grant unsigned]",
        "[unsigned]: start of job nobody-asked",
        "[unsigned]: output of job nobody-asked",
        "the decision ALLOW still applies",
    ):
        assert word in refused
    for what in ("the agent writes a grant itself", "the agent reads raw outputs", "someone deletes records"):
        assert f"refused by the broker's ACL: {what}" in refused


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
