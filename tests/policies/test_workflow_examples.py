"""Each example workflow, simulated with an answers file, ends as that file's first line says."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest

from sluicegate.cli.main import run
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from tests.support.project_sources import ROOT

FOLDER = ROOT / "policies" / "bundles" / "workflows"
EXAMPLES = ("answer-customer", "delete-records", "deploy", "refund", "report", "transfer")
SCRIPTS = sorted((FOLDER / "answers").iterdir())


def simulated(script: Path, capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    workflow = next(name for name in EXAMPLES if script.stem.startswith(f"{name}-"))
    options = [
        "--script",
        str(script),
        "--json",
        *re.findall(r"(--payload=.*)'", script.read_text().replace("='", "=")),
    ]
    assert run(["workflow", "simulate", str(FOLDER / f"{workflow}.yaml"), *options]) == 0
    document = json.loads(capsys.readouterr().out)
    assert isinstance(document, dict)
    return document


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.stem)
def test_an_example_ends_as_its_answers_say(script: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The first line names the outcome; and no answer is given that the run never needs."""
    actual = simulated(script, capsys)
    text = script.read_text()
    assert text.startswith(f"# {actual['outcome']}: ")
    named = {line.split(":")[0] for line in text.splitlines() if not line.startswith("#")}
    assert named <= {step["step"] for step in actual["steps"]}


def test_every_example_has_at_least_two_answers_files() -> None:
    """There are six top-level workflows, and each answers file belongs to one of them."""
    ways = {name: [script for script in SCRIPTS if script.stem.startswith(f"{name}-")] for name in EXAMPLES}
    assert all(len(scripts) >= 2 for scripts in ways.values())
    assert sum(map(len, ways.values())) == len(SCRIPTS)
    assert sorted(parse_bundle(read_folder(FOLDER)).workflows) == sorted([*EXAMPLES, "fact-check"])


def test_a_release_that_makes_errors_is_undone_last(capsys: pytest.CaptureFixture[str]) -> None:
    """The release is signed off, deployed, checked ten minutes later, rejected and rolled back."""
    actual = simulated(FOLDER / "answers" / "deploy-rolled-back.yaml", capsys)
    assert [(step["step"], step["event"], step["at_sec"]) for step in actual["steps"]][-3:] == [
        ("accept", "denied", 4260),
        ("roll-back", "started", 4260),
        ("roll-back", "completed", 4290),
    ]


def test_every_transfer_is_audited() -> None:
    """It is mandatory whatever the amount."""
    audit = parse_bundle(read_folder(FOLDER)).audit
    assert audit is not None
    assert [mandatory.match.topics for mandatory in audit.document.audit.mandatory] == [["job.transfer.send"]]
