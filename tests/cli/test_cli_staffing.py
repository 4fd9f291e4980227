"""`sluicegate reviewers list --check`: text, JSON, exit codes; with a copy of the log and without."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from sluicegate.cli.main import run
from sluicegate.streams.log.copy import write_copy
from tests.support.policy_workspace import BROKEN, PolicyWorkspace, make_workspace
from tests.support.worlds.desk_journal import ARTICLE, person
from tests.support.worlds.world import World


@pytest.fixture
def workspace(tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> PolicyWorkspace:
    """A bundle with the article's contract and four people, one of whom has no key yet."""
    policy_workspace = make_workspace(tmp_path, capsys, monkeypatch)
    contract = {**json.loads(ARTICLE.read_text()), "routing": {"default": "ops"}}
    people = [person(name) for name in ("ann", "ben", "cat")] + [{"id": "dan", "name": "Dan"}]
    policy_workspace.write("p/reviewer-ops-contract.json", contract)
    policy_workspace.write(
        "p/reviewers.json", {"people": people, "queues": {"ops": {"members": ["ann", "ben", "cat", "dan"]}}}
    )
    return policy_workspace


def check_staffing(workspace: PolicyWorkspace, *args: str, code: int = 0) -> tuple[str, str]:
    assert run(["reviewers", "list", "--check", "--policies", "p", *args]) == code
    out, err = workspace.capsys.readouterr()
    return out, err


def test_it_works_without_a_broker(workspace: PolicyWorkspace) -> None:
    """Without measurements it uses the given figures: four people keep up with forty requests an hour at 45 s each."""
    out, err = check_staffing(workspace, "--arrivals-per-hour", "40", "--handling-sec", "45")
    assert "no measurements" in err
    assert "targets: half of the requests within 15 min, 95 % within 30 min" in out
    assert "\nops\tyes\t4\t40 (given)\t45 s (given)\tnot at all\t" in out
    assert "too many" not in out


def test_an_unreachable_target_is_exit_1_with_advice(workspace: PolicyWorkspace) -> None:
    """The limit of the article's contract, and a queue with too much work."""
    out, _ = check_staffing(workspace, "--arrivals-per-hour", "80", "--handling-sec", "240", code=1)
    assert "a reviewer with 40 requests has 45 s for each" in out
    assert "set `max_open_requests_per_reviewer` to 7 at most" in out
    assert "\nops\tNO\t4\t80 (given)\t4 min (given)\tunbounded\tunbounded\t" in out
    assert "\t6\n" in out


def answer_of(workspace: PolicyWorkspace, *args: str, code: int) -> dict[str, Any]:
    out, _ = check_staffing(workspace, *args, "--json", code=code)
    assert out.count("\n") == 1
    document = json.loads(out)
    assert isinstance(document, dict)
    return document


def test_a_copy_of_the_log_says_what_came_and_what_is_held(workspace: PolicyWorkspace) -> None:
    """One job of one was held, for a person who then approved it."""
    world = World()
    world.submit("j1", "job.deploy.web")
    world.decide("j1", "approve")
    log = workspace.root / "log"
    log.touch()
    write_copy(log, "default", 3, {}, world.records())
    answer = answer_of(workspace, "--log", str(log), code=1)
    assert (answer["ok"], answer["work"]["held_share"], answer["work"]["held_place"]) == (False, 1.0, "above")
    (rule,) = answer["work"]["rules"]
    assert (rule["held"], rule["decided"], rule["approved"], rule["always_approved"]) == (1, 1, 1, False)
    assert sum(queue["requests"] for queue in answer["work"]["queues"].values()) == 1
    out, _ = check_staffing(workspace, "--log", str(log), code=1)
    assert "held 100.0 % of 1 job (above 5 to 10 %)" in out
    assert f"{rule['rule']}\t1\t100.0 %\t1 of 1\t" in out


@pytest.mark.parametrize(
    "words",
    [("--since", "yesterday"), ("--log", "p/money.yaml"), ("--handling-sec", "0"), ("--arrivals-per-hour", "nan")],
)
def test_what_cannot_be_used_is_exit_2(workspace: PolicyWorkspace, words: tuple[str, ...]) -> None:
    """The cases: an invalid time, a file that is not a log copy, a handling time of zero, and NaN."""
    check_staffing(workspace, *words, code=2)


def test_a_bundle_with_a_fault_is_exit_1(workspace: PolicyWorkspace) -> None:
    """`--json` still prints one object."""
    workspace.write("p/broken.yaml", BROKEN)
    assert answer_of(workspace, code=1)["ok"] is False


def test_a_capacity_of_zero_is_explained(workspace: PolicyWorkspace) -> None:
    """The reviewers are at work, but another queue takes all their time."""
    queues = {name: {"members": ["ann", "ben", "cat"]} for name in ("ops", "money")}
    workspace.write("p/reviewers.json", {"people": [person(name) for name in ("ann", "ben", "cat")], "queues": queues})
    out, _ = check_staffing(workspace, "--arrivals-per-hour", "80", "--handling-sec", "240", code=1)
    assert "\t0 (busy with other queues)\t" in out
