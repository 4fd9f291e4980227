"""`policy check --workers`: constraints that no worker can enforce are reported before anything is granted."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from sluicegate.cli.main import run
from sluicegate.worker.handler.capabilities import build_capability, build_manifest
from tests.support.policy_workspace import ACTIONS, AGENTS, RULES, PolicyWorkspace, make_workspace

WORKERS = """- pool: default
  credentials: ["", read_only]
  handles:
    - topics: "pay.*"
      constraints: { max_runtime_sec: worker, max_output_bytes: worker, network_allowlist: worker }
"""
SHORT = "{ max_runtime_sec: worker }"


@pytest.fixture
def workspace(tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> PolicyWorkspace:
    return make_workspace(tmp_path, capsys, monkeypatch)


def faults(workspace: PolicyWorkspace, workers: str, code: int) -> list[tuple[str, int, str, str]]:
    """(file, line, severity, message) of each fault."""
    workspace.write("workers.yaml", workers)
    answer, _ = workspace.json("check", "p", "--workers", "workers.yaml", code=code)
    assert answer["ok"] is (code == 0)
    return [(fault["file"], fault["line"], fault["severity"], fault["message"]) for fault in answer["faults"]]


def write_rule(workspace: PolicyWorkspace, constraints: str, topics: str = "pay.*", more: str = "") -> None:
    """One rule, with its constraints in line 5."""
    workspace.write(
        "p/money.yaml",
        f"rules:\n  - id: one\n    match: {{ topics: ['{topics}'] {more} }}\n    decision: allow_with_constraints\n"
        f"    constraints: {constraints}\n",
    )


def worker(topics: str, constraints: str = "{}", pool: str = "default", credentials: str = "['']") -> str:
    return (
        f"- pool: {pool}\n  credentials: {credentials}\n  handles:\n"
        f"    - {{ topics: '{topics}', constraints: {constraints} }}\n"
    )


def test_workers_that_enforce_all_are_fine(workspace: PolicyWorkspace) -> None:
    """Runtime by the worker, `read_only` by a credential set: no fault."""
    assert faults(workspace, WORKERS, 0) == []


def test_what_no_worker_enforces_is_an_error_at_the_constraint(workspace: PolicyWorkspace) -> None:
    """File and line of the constraint, its name, rule and handler, what to do; exit 1; printed like other faults."""
    workers = WORKERS.replace(", read_only", "")
    message = "no worker enforces `read_only` of `large` for `pay.*` in pool `default`"
    assert faults(workspace, workers, 1) == [("money.yaml", 6, "error", message)]
    assert run(["policy", "check", "p", "--workers", "workers.yaml"]) == 1
    out = workspace.capsys.readouterr().out
    assert (
        f"money.yaml:6:41: error: {message}\n    read_only\n    fix: give the worker the credential set `read_only`"
        in out
    )


@pytest.mark.parametrize("word", ["argument", "budget", "handler"])
def test_a_typed_limit_needs_a_declared_enforcer(workspace: PolicyWorkspace, word: str) -> None:
    """`max_amount_usd` is enforced where the handler's registration says how, and nowhere else."""
    write_rule(workspace, "{ max_amount_usd: 10 }")
    assert faults(workspace, worker("pay.*", f"{{ max_amount_usd: {word} }}"), 0) == []
    assert len(faults(workspace, worker("pay.*", SHORT), 1)) == 1


def test_another_worker_of_the_pool_is_enough(workspace: PolicyWorkspace) -> None:
    """One enforcing worker in the same pool and for the same topics is enough. One in another pool is not."""
    write_rule(workspace, "{ max_amount_usd: 10 }")
    lacking, able = worker("pay.*", SHORT), worker("pay.bill", "{ max_amount_usd: budget }")
    assert faults(workspace, lacking + able, 0) == []
    other = worker("pay.*", "{ max_amount_usd: budget }", pool="other")
    assert len(faults(workspace, lacking + other, 1)) == 1


def test_the_first_handler_that_takes_a_topic_is_asked(workspace: PolicyWorkspace) -> None:
    """A handler behind a wider one never gets a job: what it enforces has no effect, nor does what it lacks."""
    write_rule(workspace, "{ max_amount_usd: 10 }", topics="pay.bill")
    able, wide = "{ topics: pay.bill, constraints: { max_amount_usd: budget } }", '{ topics: "*" }'
    head = "- pool: default\n  handles:\n"
    assert faults(workspace, f"{head}    - {able}\n    - {wide}\n", 0) == []
    assert len(faults(workspace, f"{head}    - {wide}\n    - {able}\n", 1)) == 1


def test_default_constraints_and_levels_are_checked(workspace: PolicyWorkspace) -> None:
    """`default_constraints` where a rule names none, and the rules of autonomy levels: each at its own line."""
    workspace.write("p/bundle.yaml", "default_constraints:\n  max_affected_rows: 5\n")
    workspace.write("p/money.yaml", "rules:\n  - { match: { topics: ['pay.*'] }, decision: allow_with_constraints }\n")
    workspace.write(
        "p/levels.yaml",
        "autonomy_levels:\n  level_0:\n    name: new\n    rules:\n      - match: { topics: ['pay.*'] }\n"
        "        decision: require_approval\n        constraints: { max_affected_users: 3 }\n",
    )
    actual = faults(workspace, worker("pay.*", SHORT), 1)
    assert [(file, line) for file, line, _, _ in actual] == [("bundle.yaml", 2), ("levels.yaml", 7)]


def test_a_topic_that_no_handler_takes_is_a_warning(workspace: PolicyWorkspace) -> None:
    """At the action's topic; nothing is refused for it."""
    workspace.write("p/actions.yaml", ACTIONS + '  - { topics: ["drop.*"], pool: heavy }\n')
    assert faults(workspace, WORKERS, 0) == [
        ("actions.yaml", 3, "warning", "no handler in pool `heavy` handles `drop.*`")
    ]


def test_the_pool_of_the_action_counts(workspace: PolicyWorkspace) -> None:
    """A worker of another pool enforces nothing for it."""
    workspace.write("p/actions.yaml", ACTIONS.replace("risk_tags: [money]", "risk_tags: [money], pool: heavy"))
    write_rule(workspace, "{ max_amount_usd: 10 }")
    able, lacking = worker("pay.*", "{ max_amount_usd: budget }"), worker("pay.*", SHORT, pool="heavy")
    assert len(faults(workspace, able + lacking, 1)) == 1


def test_an_allowlist_that_no_worker_can_read_is_an_error(workspace: PolicyWorkspace) -> None:
    """A `network_allowlist` entry that is no host, address or block would refuse every grant."""
    write_rule(workspace, '{ network_allowlist: ["https://api.example.com/"] }')
    ((file, line, severity, message),) = faults(workspace, WORKERS, 1)
    assert (file, line, severity) == ("money.yaml", 5, "error")
    assert message.startswith("`https://api.example.com/` in the allowlist is not a host, address or block")


@pytest.mark.parametrize(
    ("constraints", "by", "fine"),
    [
        ("{ floor: 5 }", "argument", False),  # merges to the larger value: a lower limit
        ("{ floor: 5 }", "handler", True),
        ("{ may_write: false }", "argument", False),
        ("{ may_write: false }", "handler", True),
        ("{ read_only: false }", "argument", True),
        ("{ path_allowlist: ['/a'] }", "argument", False),  # it would refuse each such grant
        ("{ path_allowlist: ['/a'] }", "handler", True),
    ],
)
def test_an_enforcer_counts_only_for_constraints_that_it_can_enforce(
    workspace: PolicyWorkspace, constraints: str, by: str, fine: bool
) -> None:
    """`argument` enforces only upper limits on numbers.

    A boolean that is `false` needs an enforcer, except for `read_only` and `dry_run`.
    """
    types = "{ floor: { type: number, merge: max }, may_write: { type: boolean, merge: and } }"
    workspace.write("p/bundle.yaml", f"constraint_types: {types}\n")
    write_rule(workspace, constraints)
    name = constraints.split()[1].rstrip(":")
    assert len(faults(workspace, worker("pay.*", f"{{ {name}: {by} }}"), 0 if fine else 1)) == (0 if fine else 1)


def test_several_true_constraints_need_one_set_together(workspace: PolicyWorkspace) -> None:
    """`dry_run+read_only` is a credential set of its own. Two separate sets do not replace it."""
    write_rule(workspace, "{ read_only: true, dry_run: true }")
    assert faults(workspace, worker("pay.*", credentials="[dry_run+read_only]"), 0) == []
    assert len(faults(workspace, worker("pay.*", credentials="[dry_run, read_only]"), 1)) == 2


@pytest.mark.parametrize(
    ("workers", "line", "message"),
    [
        ("pool: default\n", 1, "the document must be a list"),
        ("- pool: default\n", 1, "`handles` is missing"),
        ("- pool: Default\n  handles: [{ topics: a }]\n", 1, "`Default` is not valid here"),
        ("- pool: default\n  handles: [{ topic: a }]\n", 2, "unknown key `topic`"),
        ("- pool: default\n  handles: []\n", 2, "`handles` is empty"),
        ("- pool: default\n  handles: [{ topics: 'a?' }]\n", 2, "`?` is not allowed in a pattern"),
        ("- pool: default\n  handles: [{ topics: a, constraints: { x: us } }]\n", 2, "`us` is not a known value"),
        ("- pool: default\n  credentials: [b+a]\n  handles: [{ topics: a }]\n", 2, "`b+a` is not a valid name"),
        ("", 1, "the document is empty"),
    ],
)
def test_a_broken_manifest_is_a_fault_with_its_line(
    workspace: PolicyWorkspace, workers: str, line: int, message: str
) -> None:
    """Manifests are read as strictly as policies."""
    actual = faults(workspace, workers, 1)
    assert any(
        (file, at, severity) == ("workers.yaml", line, "error") and text.startswith(message)
        for file, at, severity, text in actual
    ), actual


def test_a_manifest_that_is_not_there_is_unusable(workspace: PolicyWorkspace) -> None:
    """Exit 2, and the one object says why."""
    answer, _ = workspace.json("check", "p", "--workers", "nowhere.yaml", code=2)
    assert "cannot read `nowhere.yaml`" in answer["error"]


def test_a_workers_own_manifest_is_read(workspace: PolicyWorkspace) -> None:
    """What `build_manifest` gives, in JSON, is what the check reads."""
    handlers = [build_capability("pay.*", limits={"max_amount_usd": "order.total"}, enforces=("path_allowlist",))]
    made_by: list[dict[str, Any]] = [build_manifest("default", handlers, {"", "read_only"})]
    workspace.write("p/money.yaml", RULES)
    workspace.write("p/agents.yaml", AGENTS)
    import json

    (workspace.root / "workers.json").write_text(json.dumps(made_by))
    answer, _ = workspace.json("check", "p", "--workers", "workers.json")
    assert (answer["ok"], answer["faults"]) == (True, [])


def test_an_action_that_the_agent_runs_needs_no_handler(workspace: PolicyWorkspace) -> None:
    """Its jobs never reach a worker, so the advice to register a handler was false."""
    workspace.write("p/actions.yaml", ACTIONS + '  - { topics: ["notes.read"], run_by: agent }\n')
    assert faults(workspace, WORKERS, 0) == []
