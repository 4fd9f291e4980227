"""`policy impact` and `policy baseline` through the command line: files of intents, copies of the log, exit codes."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from sluicegate.cli.main import run
from sluicegate.streams.log.copy import write_copy
from tests.support.policy_workspace import BROKEN, RULES, PolicyWorkspace, make_workspace
from tests.support.worlds.world import World

AT_MS = 1_767_225_600_000  # 2026-01-01 00:00 UTC

SPLIT = """rules:
  - { match: { amount_usd_1h_above: 109, amount_usd_above: 55 }, decision: deny }
  - { match: { topics: ["pay.*"] }, decision: require_approval }
"""


def intent(job: str, total: Any, at_ms: int | None = AT_MS, agent: str = "payer") -> dict[str, Any]:
    found = {"job_id": job, "agent_id": agent, "topic": "pay.bill", "payload": {"order": {"total": total}}}
    return {**found, "confidence": 0.9} | ({} if at_ms is None else {"at_ms": at_ms})


def lines(*intents: dict[str, Any]) -> str:
    return "".join(json.dumps(intent) + "\n" for intent in intents)


@pytest.fixture
def workspace(tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> PolicyWorkspace:
    """The old policies are in `p`. Those in `q` require approval above 10 dollars."""
    policy_workspace = make_workspace(tmp_path, capsys, monkeypatch)
    for name in ("actions.yaml", "agents.yaml"):
        policy_workspace.write(f"q/{name}", (tmp_path / "p" / name).read_text())
    policy_workspace.write("q/money.yaml", RULES.replace("above: 100", "above: 10"))
    return policy_workspace


# --- recorded intents


def test_recorded_intents_are_compared_with_the_policies_before(workspace: PolicyWorkspace) -> None:
    """With JSON lines as input, stricter decisions are counted by rule. Both sides have shares and hourly rates."""
    file = workspace.write("i.jsonl", lines(intent("a", 5), intent("b", 50), intent("c", 500)))
    answer, _ = workspace.json("impact", "--policies", "q", "--against", "p", "--intents", file)
    assert answer["ok"] is True
    assert (answer["before"]["held"], answer["after"]["held"]) == (1, 2)
    assert (answer["tightened"], answer["widened"]) == ({"money/large": 1}, [])
    assert answer["after"]["requests_busiest_hour"] == 2
    back, _ = workspace.json("impact", "--policies", "p", "--against", "q", "--intents", file)
    assert [(item["job_id"], item["before"], item["after"]) for item in back["widened"]] == [
        ("b", "REQUIRE_APPROVAL", "ALLOW")
    ]
    assert next(iter(answer)) == "ok"
    assert list(answer)[1] == "break_glass_count"


def test_without_policies_before_everything_is_new(workspace: PolicyWorkspace) -> None:
    """Nothing is compared; a list in YAML or JSON will do."""
    as_yaml = workspace.write(
        "i.yaml", "- {job_id: a, agent_id: payer, topic: pay.bill, payload: {order: {total: 500}}}\n"
    )
    as_json = workspace.write("i.json", json.dumps([intent("a", 500, None)]))
    for file in (as_yaml, as_json):
        answer, _ = workspace.json("impact", "--policies", "p", "--intents", file)
        assert (answer["new"], answer["before"], answer["after"]["held"]) == (1, None, 1)
        assert (answer["without_time"], answer["after"]["requests_per_hour_mean"]) == (1, None)


def test_intents_before_since_are_not_counted(workspace: PolicyWorkspace) -> None:
    """A span reaches back from the newest intent; one without a time cannot be placed, and is skipped."""
    days = [intent("a", 5), intent("b", 5, AT_MS + 86_400_000), intent("c", 5, None)]
    file = workspace.write("i.jsonl", lines(*days))
    answer, _ = workspace.json("impact", "--policies", "p", "--intents", file, "--since", "12h")
    assert (answer["intents"], answer["skipped"]) == (1, {"the time is unknown": 1})
    dated, _ = workspace.json("impact", "--policies", "p", "--intents", file, "--since", "2026-01-01T00:00")
    assert dated["intents"] == 2


def test_intents_are_judged_in_the_order_of_their_times(workspace: PolicyWorkspace) -> None:
    """Whatever the order of the lines; an intent without a time shares no window with others."""
    workspace.write("w/actions.yaml", (workspace.root / "p" / "actions.yaml").read_text())
    workspace.write("w/money.yaml", SPLIT)
    timed = [intent("late", 60, AT_MS + 1), intent("early", 50)]
    answer, _ = workspace.json("impact", "--policies", "w", "--intents", workspace.write("a.jsonl", lines(*timed)))
    assert answer["after"]["decisions"] == {"REQUIRE_APPROVAL": 1, "DENY": 1}
    untimed = [intent("a", 60, None), intent("b", 60, None), intent("c", 50, None)]
    alone, _ = workspace.json("impact", "--policies", "w", "--intents", workspace.write("b.jsonl", lines(*untimed)))
    assert alone["after"]["decisions"] == {"REQUIRE_APPROVAL": 3}


def test_a_bundle_that_enrols_nobody_is_judged_all_the_same(workspace: PolicyWorkspace) -> None:
    """A single file of rules can be tried before there is a whole bundle, and the report says so."""
    file = workspace.write("i.jsonl", lines(intent("a", 5)))
    answer, _ = workspace.json(
        "impact", "--policies", "p/money.yaml", "--policies", "p/actions.yaml", "--intents", file
    )
    assert (answer["enrols_nobody"], answer["after"]["decisions"]) == (True, {"ALLOW": 1})


def test_a_bundle_that_only_observes_shows_what_it_would_hold(workspace: PolicyWorkspace) -> None:
    """With no earlier policy to compare, the report shows what enforcing would do."""
    workspace.write("p/bundle.yaml", "mode: observe\n")
    file = workspace.write("i.jsonl", lines(intent("a", 500)))
    answer, _ = workspace.json("impact", "--policies", "p", "--intents", file)
    assert (answer["only_observed"], answer["after"]["held"]) == (1, 1)


def test_held_requests_are_counted_by_topic_and_in_minutes_of_people(workspace: PolicyWorkspace) -> None:
    """Four minutes each, unless another time is given."""
    file = workspace.write("i.jsonl", lines(intent("a", 500), intent("b", 600), intent("c", 5)))
    answer, _ = workspace.json("impact", "--policies", "p", "--intents", file)
    assert (answer["held_topics"], answer["people_minutes"]) == ({"pay.bill": 2}, 8)
    assert (
        workspace.json("impact", "--policies", "p", "--intents", file, "--handling-sec", "45")[0]["people_minutes"]
        == 1.5
    )


def test_both_tables_show_before_and_then_after(workspace: PolicyWorkspace) -> None:
    """The summary and the table of rules have their columns in the same order."""
    file = workspace.write("i.jsonl", lines(intent("a", 50)))
    assert run(["policy", "impact", "--policies", "q", "--against", "p", "--intents", file]) == 0
    out = workspace.capsys.readouterr().out
    assert "\tbefore\tafter\nheld\t0.0%" in out
    assert "rule\tbefore\tafter\nmoney/large\t0.0%\t100.0%" in out


def test_people_read_a_short_report(workspace: PolicyWorkspace) -> None:
    """The report has a heading, both sides, the rules, and then each intent that is now allowed more."""
    file = workspace.write("i.jsonl", lines(intent("a\x1b[2J", 50)))
    assert run(["policy", "impact", "--policies", "p", "--against", "q", "--intents", file]) == 0
    out = workspace.capsys.readouterr().out
    assert "on 1 intent of 1 agent, 2026-01-01 00:00:00Z to 2026-01-01 00:00:00Z" in out
    assert "held\t100.0% (above 5 to 10 %)\t0.0% (below 5 to 10 %)" in out
    assert "allowed more: 1\n" in out
    assert "\ta\\x1b[2J\tpayer\tpay.bill\tREQUIRE_APPROVAL -> ALLOW\t" in out
    assert "\tmoney/large -> money/small\tnobody asked\n" in out
    assert "\x1b" not in out


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("i.jsonl", lines(intent("a", 5)) + '{"job_id": "b"\n', "i.jsonl:2:15: error: invalid JSON"),
        (
            "i.jsonl",
            lines(intent("a", 5), intent("a", 6)),
            "i.jsonl:2:12: error: job `a` of agent `payer` is listed twice",
        ),
        ("i.jsonl", '{"job_id": "a", "agent_id": "x", "topc": "t"}\n', "i.jsonl:1:34: error: unknown key `topc`"),
        ("i.jsonl", "\n\n", "i.jsonl:1:1: error: the file has no intents"),
        (
            "i.yaml",
            "- {job_id: a, agent_id: x, topic: t, at_ms: soon}\n",
            "i.yaml:1:45: error: expected a whole number",
        ),
        ("i.yaml", "- x\n", "i.yaml:1:3: error: an intent must be a mapping"),
        ("i.yaml", "a: 1\n", "i.yaml:1:1: error: the document must be a list"),
    ],
)
def test_a_file_that_cannot_be_used_is_refused_with_the_line(
    workspace: PolicyWorkspace, name: str, text: str, expected: str
) -> None:
    """Exit 2, and with --json one object."""
    file = workspace.write(name, text)
    answer, err = workspace.json("impact", "--policies", "p", "--intents", file, code=2)
    assert answer["ok"] is False
    assert expected in err


@pytest.mark.parametrize(
    ("words", "code"),
    [
        (("--policies", "bad", "--intents", "i.jsonl"), 1),
        (("--policies", "p", "--intents", "i.jsonl", "--against", "bad"), 1),
        (("--policies", "p", "--intents", "none.jsonl"), 2),
        (("--policies", "p", "--against", "q"), 2),
        (("--policies", "p", "--intents", "i.jsonl", "--since", "soon"), 2),
        (("--policies", "p", "--intents", "i.jsonl", "--log", "log"), 2),
        (("--policies", "p", "--log", "none"), 2),
        (("--policies", "p"), 3),
    ],
)
def test_exit_codes(workspace: PolicyWorkspace, words: tuple[str, ...], code: int) -> None:
    """1 for faults of the policies, 2 for unusable input, 3 where no broker answers."""
    workspace.write("i.jsonl", lines(intent("a", 5)))
    workspace.write("bad/x.yaml", BROKEN)
    assert workspace.json("impact", *words, code=code)[0]["ok"] is False


# --- the log, in a copy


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
    file = workspace.write("i.jsonl", lines(intent("a", 500), intent("b", 5)))
    assert run(["policy", "impact", "--policies", "p", "--against", "p", "--intents", file]) == 0
    out = workspace.capsys.readouterr().out
    assert "\tif enforced\nheld\t50.0%" in out
    assert "before" not in out
    assert "now wait" not in out
