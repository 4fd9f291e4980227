"""`policy impact` and `policy baseline` through the command line: copies of the log, exit codes."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from sluicegate.cli.main import run
from sluicegate.streams.log.copy import write_copy
from tests.support.policy_workspace import BROKEN, RULES, PolicyWorkspace, make_workspace
from tests.support.worlds.world import World


def record_log(workspace: PolicyWorkspace, folder: str, *totals: int, apart_ms: int = 0) -> str:
    """Pay bills with these totals under the policies in a folder, and return the path of a copy of the log."""
    files = {file.name: file.read_text() for file in (workspace.root / folder).iterdir()}
    world = World(files)
    for number, total in enumerate(totals):
        world.log.clock_ms += apart_ms
        payload = json.dumps({"order": {"total": total}}, separators=(",", ":")).encode()
        world.submit(f"j{number}", "pay.bill", payload, "payer", confidence=0.9)
    log = workspace.write("log", "")
    write_copy(Path(log), "default", 3, {}, world.records())
    return log


@pytest.fixture
def workspace(tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> PolicyWorkspace:
    """The old policies are in `p`. Those in `q` require approval above 10 dollars."""
    policy_workspace = make_workspace(tmp_path, capsys, monkeypatch)
    for name in ("actions.yaml", "agents.yaml"):
        policy_workspace.write(f"q/{name}", (tmp_path / "p" / name).read_text())
    policy_workspace.write("q/money.yaml", RULES.replace("above: 100", "above: 10"))
    return policy_workspace


def test_recorded_intents_are_compared_with_the_policies_before(workspace: PolicyWorkspace) -> None:
    """Stricter decisions are counted by rule. Both sides have shares and hourly rates."""
    file = record_log(workspace, "p", 5, 50, 500)
    answer, _ = workspace.json("impact", "--policies", "q", "--log", file)
    assert answer["ok"] is True
    assert (answer["before"]["held"], answer["after"]["held"]) == (1, 2)
    assert (answer["tightened"], answer["widened"]) == ({"money/large": 1}, [])
    assert answer["after"]["requests_busiest_hour"] == 2
    file = record_log(workspace, "q", 5, 50, 500)
    back, _ = workspace.json("impact", "--policies", "p", "--log", file)
    assert [(item["job_id"], item["before"], item["after"]) for item in back["widened"]] == [
        ("j1", "REQUIRE_APPROVAL", "ALLOW")
    ]
    assert next(iter(answer)) == "ok"
    assert list(answer)[1] == "break_glass_count"


def test_intents_before_since_are_not_counted(workspace: PolicyWorkspace) -> None:
    """A span reaches back from the newest record."""
    file = record_log(workspace, "p", 5, 5, apart_ms=86_400_000)
    for since, count in (("12h", 1), ("2020-01-01T00:00", 2)):
        assert workspace.json("impact", "--policies", "p", "--log", file, "--since", since)[0]["intents"] == count


def test_a_bundle_that_enrols_nobody_is_judged_all_the_same(workspace: PolicyWorkspace) -> None:
    """A single file of rules can be tried before there is a whole bundle, and the report says so."""
    file = record_log(workspace, "p", 5)
    answer, _ = workspace.json("impact", "--policies", "p/money.yaml", "--policies", "p/actions.yaml", "--log", file)
    assert (answer["enrols_nobody"], answer["after"]["decisions"]) == (True, {"ALLOW": 1})


def test_a_bundle_that_only_observes_shows_what_it_would_hold(workspace: PolicyWorkspace) -> None:
    """The report shows what enforcing would do."""
    workspace.write("p/bundle.yaml", "mode: observe\n")
    file = record_log(workspace, "p", 500)
    answer, _ = workspace.json("impact", "--policies", "p", "--log", file)
    assert (answer["only_observed"], answer["after"]["held"]) == (1, 1)


def test_held_requests_are_counted_by_topic_and_in_minutes_of_people(workspace: PolicyWorkspace) -> None:
    """Four minutes each, unless another time is given."""
    file = record_log(workspace, "p", 500, 600, 5)
    answer, _ = workspace.json("impact", "--policies", "p", "--log", file)
    assert (answer["held_topics"], answer["people_minutes"]) == ({"pay.bill": 2}, 8)
    assert (
        workspace.json("impact", "--policies", "p", "--log", file, "--handling-sec", "45")[0]["people_minutes"] == 1.5
    )


def test_both_tables_show_before_and_then_after(workspace: PolicyWorkspace) -> None:
    """The summary and the table of rules have their columns in the same order."""
    file = record_log(workspace, "p", 50)
    assert run(["policy", "impact", "--policies", "q", "--log", file]) == 0
    out = workspace.capsys.readouterr().out
    assert "\tbefore\tafter\nheld\t0.0%" in out
    assert "rule\tbefore\tafter\nmoney/large\t0.0%\t100.0%" in out


def test_people_read_a_short_report(workspace: PolicyWorkspace) -> None:
    """The report has a heading, both sides, the rules, and then each intent that is now allowed more."""
    file = record_log(workspace, "q", 50)
    assert run(["policy", "impact", "--policies", "p", "--log", file]) == 0
    out = workspace.capsys.readouterr().out
    assert "on 1 intent of 1 agent, 2026-01-01 00:00:00Z to 2026-01-01 00:00:00Z" in out
    assert "held\t100.0% (above 5 to 10 %)\t0.0% (below 5 to 10 %)" in out
    assert "allowed more: 1\n" in out
    assert "\tj0\tpayer\tpay.bill\tREQUIRE_APPROVAL -> ALLOW\t" in out
    assert "\tmoney/large -> money/small\topen\n" in out


@pytest.mark.parametrize(
    ("words", "code"),
    [
        (("--policies", "bad"), 1),
        (("--policies", "p", "--since", "soon"), 2),
        (("--policies", "p", "--log", "none"), 2),
        (("--policies", "p"), 3),
    ],
)
def test_exit_codes(workspace: PolicyWorkspace, words: tuple[str, ...], code: int) -> None:
    """1 for faults of the policies, 2 for unusable input, 3 where no broker answers."""
    workspace.write("bad/x.yaml", BROKEN)
    assert workspace.json("impact", *words, code=code)[0]["ok"] is False


def copied(workspace: PolicyWorkspace) -> str:
    world = World()
    world.submit("j1", "job.deploy.web")
    (workspace.root / "log").touch()
    write_copy(workspace.root / "log", "default", 3, {}, world.records())
    return str(workspace.root / "log")


def test_the_log_says_what_was_decided_before(workspace: PolicyWorkspace) -> None:
    """A copy of it is enough; agents that the new bundle does not enrol are refused, and listed."""
    answer, _ = workspace.json("impact", "--policies", "p", "--log", copied(workspace))
    assert answer["before"]["decisions"] == {"REQUIRE_APPROVAL": 1}
    assert answer["after"]["decisions"] == {"REFUSED": 1}
    assert [item["agent_id"] for item in answer["refused"]] == ["deployer"]


def test_a_log_without_enough_results_gives_no_baseline(workspace: PolicyWorkspace) -> None:
    """Exit 1, and no file."""
    answer, _ = workspace.json("impact", "--baseline", "--log", copied(workspace), code=1)
    assert (answer["ok"], answer["file"], answer["topics"]) == (False, None, {})
    assert not (workspace.root / "baseline.json").exists()


def test_unchanged_rules_in_observe_mode_are_not_compared_with_themselves(workspace: PolicyWorkspace) -> None:
    """Equal columns and "now wait for approval: 0" read as if enforcing the rules would hold nothing."""
    workspace.write("p/bundle.yaml", "mode: observe\n")
    file = record_log(workspace, "p", 500, 5)
    assert run(["policy", "impact", "--policies", "p", "--log", file]) == 0
    out = workspace.capsys.readouterr().out
    assert "\tif enforced\nheld\t50.0%" in out
    assert "before" not in out
    assert "now wait" not in out
