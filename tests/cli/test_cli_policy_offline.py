"""`policy check` through the command line: faults, cases, differences."""

from __future__ import annotations

from pathlib import Path

import pytest

from sluicegate.cli.main import run
from tests.support.policy_workspace import ACTIONS, AGENTS, BROKEN, FENCE, RULES, PolicyWorkspace, make_workspace
from tests.support.project_sources import CORPUS

ARTICLE = str(CORPUS / "article")


@pytest.fixture
def workspace(tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> PolicyWorkspace:
    return make_workspace(tmp_path, capsys, monkeypatch)


# --- check


def test_check_takes_several_files_and_folders_as_one_bundle(workspace: PolicyWorkspace) -> None:
    """`policy check PATH...`: what one file declares the others may use, and the snapshot is that of all together."""
    extra = workspace.write("extra/fence.yaml", FENCE)
    answer, _ = workspace.json("check", "p", extra)
    assert (answer["ok"], answer["faults"]) == (True, [])
    workspace.write("all/fence.yaml", FENCE)
    for name in ("money.yaml", "actions.yaml", "agents.yaml"):
        workspace.write(f"all/{name}", (workspace.root / "p" / name).read_text())
    assert workspace.json("check", "all")[0]["snapshot"] == answer["snapshot"]
    assert workspace.json("check", "p")[0]["snapshot"] != answer["snapshot"]


def test_check_takes_the_articles_seven_files(workspace: PolicyWorkspace) -> None:
    """They pass unmodified, as a folder and one by one."""
    files = sorted(str(path) for path in Path(ARTICLE).iterdir())
    assert len(files) == 7
    answer, _ = workspace.json("check", ARTICLE)
    assert answer["ok"] is True
    assert workspace.json("check", *files)[0] == answer


def test_check_lists_every_fault_with_all_its_fields(workspace: PolicyWorkspace) -> None:
    """`file`, `line`, `column`, `text`, `message`, `fix`, `severity`, `has_no_effect`; exit 1."""
    workspace.write("p/broken.yaml", BROKEN)
    answer, _ = workspace.json("check", "p", code=1)
    assert answer["ok"] is False
    assert answer["snapshot"] is None
    (fault,) = answer["faults"]
    assert fault == {
        "file": "broken.yaml",
        "line": 2,
        "column": 41,
        "text": "denied",
        "message": "`denied` is not a known value",
        "fix": "did you mean `deny`?",
        "severity": "error",
        "has_no_effect": False,
    }


def test_a_warning_leaves_exit_0(workspace: PolicyWorkspace) -> None:
    """Warnings are listed among the faults, and the bundle is valid."""
    workspace.write("p/warned.yaml", "rules: [{ match: { confidence_above: 0.9 }, decision: allow }]")
    answer, _ = workspace.json("check", "p")
    assert answer["ok"] is True
    assert [fault["severity"] for fault in answer["faults"]] == ["warning"]


def test_the_same_file_name_twice_is_a_fault(workspace: PolicyWorkspace) -> None:
    """File names in a bundle must be unique. The fault names both paths."""
    other = workspace.write("q/money.yaml", FENCE)
    answer, _ = workspace.json("check", "p", other, code=1)
    assert [fault["message"] for fault in answer["faults"]] == [f"`money.yaml` is given twice, by `p` and by `{other}`"]


@pytest.mark.parametrize("words", [("check", "nowhere"), ("check", "p", "nowhere"), ("check", "empty")])
def test_what_cannot_be_read_at_all_is_unusable(workspace: PolicyWorkspace, words: tuple[str, ...]) -> None:
    """Exit 2; with --json the one object says why, and so does stderr."""
    (workspace.root / "empty").mkdir()
    answer, err = workspace.json(*words, code=2)
    assert answer["ok"] is False
    assert words[-1] in answer["error"]
    assert err == f"error: {answer['error']}\n"


# --- test

CASES = """cases:
  - name: a small bill is paid
    intent: { topic: pay.bill, payload: { order: { total: 5 } }, confidence: 0.9 }
    expect: { decision: ALLOW, rules: [money/small] }
  - name: a large bill waits
    intent: { topic: pay.bill, payload: { order: { total: 500 } }, confidence: 0.9 }
    expect: { decision: REQUIRE_APPROVAL, constraints: { max_runtime_sec: 60, read_only: true } }
"""


def test_cases_beside_a_bundle_pass(workspace: PolicyWorkspace) -> None:
    """The JSON has each case and its time; exit 0."""
    workspace.write("p/cases/bills.yaml", CASES)
    answer, _ = workspace.json("check", "p")
    assert answer["ok"] is True
    assert [(case["file"], case["name"], case["ok"], case["reason"]) for case in answer["cases"]] == [
        ("bills.yaml", "a small bill is paid", True, None),
        ("bills.yaml", "a large bill waits", True, None),
    ]
    assert all(case["duration_ms"] > 0 for case in answer["cases"])


def test_a_failed_case_is_reported_with_its_reason(workspace: PolicyWorkspace) -> None:
    """The output has FAIL, the expected and the actual decision, and the reason. The exit code is 1."""
    workspace.write("p/cases/bills.yaml", CASES.replace("total: 500", "total: 50").replace("a large", "a \u202elarge"))
    answer, _ = workspace.json("check", "p", code=1)
    assert (answer["ok"], [case["ok"] for case in answer["cases"]]) == (False, [True, False])
    assert answer["cases"][1]["reason"].startswith("expected REQUIRE_APPROVAL, got ALLOW; ")
    assert run(["policy", "check", "p"]) == 1
    out = workspace.capsys.readouterr().out
    assert "FAIL bills.yaml: a \\u202elarge bill waits (" in out
    assert "     expected REQUIRE_APPROVAL, got ALLOW" in out
    assert "1 failed case" in out


def test_cases_are_no_part_of_the_bundle(workspace: PolicyWorkspace) -> None:
    """The snapshot is the same with and without them."""
    before = workspace.json("check", "p")[0]
    workspace.write("p/cases/bills.yaml", CASES)
    assert workspace.json("check", "p")[0]["snapshot"] == before["snapshot"]


def test_check_runs_the_cases(workspace: PolicyWorkspace) -> None:
    """Exit 1 when one fails, with its reason; a file of cases that cannot be used is a fault."""
    workspace.write("p/cases/bills.yaml", CASES)
    assert [case["ok"] for case in workspace.json("check", "p")[0]["cases"]] == [True, True]
    assert run(["policy", "check", "p"]) == 0
    assert workspace.capsys.readouterr().out.endswith(", layers money, 2 cases passed\n")
    workspace.write("p/cases/bills.yaml", CASES.replace("total: 500", "total: 50"))
    answer, _ = workspace.json("check", "p", code=1)
    assert (answer["ok"], [case["ok"] for case in answer["cases"]]) == (False, [True, False])
    assert run(["policy", "check", "p"]) == 1
    out = workspace.capsys.readouterr().out
    assert "FAIL bills.yaml: a large bill waits" in out
    assert out.endswith("1 failed case in p\n")
    workspace.write("p/cases/bills.yaml", CASES.replace("expect", "expects"))
    answer, _ = workspace.json("check", "p", code=1)
    assert (answer["ok"], answer["faults"][0]["file"]) == (False, "bills.yaml")


def test_a_file_without_usable_cases_fails_the_check(workspace: PolicyWorkspace) -> None:
    """The file has no case, or a misspelled key."""
    workspace.write("p/cases/bills.yaml", "cases: []\n")
    workspace.json("check", "p", code=1)
    workspace.write("p/cases/bills.yaml", CASES.replace("expect", "expects"))
    assert len(workspace.json("check", "p", code=1)[0]["faults"]) == 4
    assert run(["policy", "check", "p"]) == 1
    out = workspace.capsys.readouterr().out
    assert "bills.yaml:4:5: error: unknown key `expects`\n    expects\n    fix: did you mean `expect`?" in out


def test_a_broken_bundle_is_not_tested(workspace: PolicyWorkspace) -> None:
    """Faults, exit 1, no case runs."""
    workspace.write("p/cases/bills.yaml", CASES)
    workspace.write("p/broken.yaml", BROKEN)
    answer, _ = workspace.json("check", "p", code=1)
    assert answer["ok"] is False
    assert answer["cases"] == []
    assert run(["policy", "check", "p"]) == 1
    assert "broken.yaml:2:41" in workspace.capsys.readouterr().out


# --- differences


def test_check_says_in_words_what_changes(workspace: PolicyWorkspace) -> None:
    """`--against OLD`: exit 0 whatever changes; the same policies have no difference."""
    workspace.write("q/money.yaml", RULES.replace("amount_usd_above: 100", "amount_usd_above: 900"))
    workspace.write("q/actions.yaml", ACTIONS)
    workspace.write("q/agents.yaml", AGENTS)
    answer, err = workspace.json("check", "q", "--against", "p")
    assert err == ""
    assert answer["before"] == workspace.json("check", "p")[0]["snapshot"]
    assert answer["snapshot"] == workspace.json("check", "q")[0]["snapshot"]
    (sentence,) = answer["differences"]
    assert "large" in sentence
    assert "900" in sentence
    assert run(["policy", "check", "q", "--against", "p"]) == 0
    assert workspace.capsys.readouterr().out.startswith(sentence + "\n")
    assert workspace.json("check", "p", "--against", "p")[0]["differences"] == []
    assert run(["policy", "check", "p", "--against", "p"]) == 0
    assert workspace.capsys.readouterr().out.startswith("nothing changes\n")


def test_broken_policies_have_no_difference(workspace: PolicyWorkspace) -> None:
    """Faults, exit 1; what cannot be read is exit 2."""
    workspace.write("q/broken.yaml", BROKEN)
    for new, old in (("p", "q"), ("q", "p")):
        answer, _ = workspace.json("check", new, "--against", old, code=1)
        assert answer["faults"][0]["file"] == "broken.yaml"
        assert "differences" not in answer
    workspace.json("check", "p", "--against", "nowhere", code=2)
