"""Workflow documents: their faults and positions, and what a valid one compiles to."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from sluicegate.cli.main import run
from sluicegate.policies.documents.definition import Definition
from sluicegate.policies.documents.workflow import WorkflowDocument
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.policies.workflows.compile import NESTING_DEPTH_MAX, compile_workflow
from sluicegate.policies.workflows.mermaid import render_mermaid
from sluicegate.schemas.errors import BadInput
from tests.support.project_sources import CORPUS, ROOT

REFUND: Final = CORPUS / "article" / "refund-workflow.yaml"
OUTER: Final = """
name: outer
trigger: outer.begins
steps:
  score:
    type: subworkflow
    workflow: inner
    timeout_sec: 9
  pay: { type: action, topic: job.pay, depends_on: [score], input: { risk: steps.score.result.risk } }
"""
INNER: Final = """
name: inner
trigger: inner.begins
timeout_sec: 60
on_timeout: deny
steps:
  zeta: { type: action, topic: job.zeta, next: undo-not }
  undo-not: { type: wait, wait_sec: 1 }
  both: { type: parallel, steps: [alpha, beta], wait_for: any, depends_on: [zeta] }
  alpha: { type: action, topic: job.alpha }
  beta: { type: action, topic: job.beta, input: { who: trigger.who } }
  which:
    type: condition
    depends_on: [both]
    branches: { high: { when: steps.zeta.result.risk > 3, next: ask }, low: { next: note } }
  ask: { type: approval, reason: high risk, depends_on: [which] }
  note: { type: action, topic: job.note, depends_on: [which] }
  undo: { type: compensate, topic: job.undo, undoes: zeta }
"""


def document(text: str) -> WorkflowDocument:
    return WorkflowDocument.model_validate(yaml.safe_load(text))


def compiled(*texts: str) -> Definition:
    """Compile the first workflow. The others are available as its subworkflows."""
    documents = [document(text) for text in texts]
    return compile_workflow(
        documents[0], {workflow_document.name: workflow_document for workflow_document in documents}
    )


def test_the_articles_workflow_compiles_unchanged() -> None:
    """Its steps are in dependency order and keep all their keys."""
    bundle = parse_bundle({REFUND.name: REFUND.read_text()})
    definition = compile_workflow(bundle.workflows["customer-refund"], bundle.workflows)
    assert bundle.warnings == ()
    assert list(definition.steps) == ["analyze", "decide", "human-review", "process"]
    decide, review, process = (definition.steps[name] for name in ("decide", "human-review", "process"))
    assert [(branch.name, branch.next) for branch in decide.branches] == [
        ("auto_approve", "process"),
        ("needs_review", "human-review"),
    ]
    assert (review.is_successor, review.timeout_sec, review.on_timeout) == (True, 14_400, "escalate")
    assert (process.is_successor, process.depends_on, process.constraints) == (
        True,
        ("decide",),
        {"max_amount_usd": 10_000},
    )


def test_a_subworkflow_is_inlined_under_its_step() -> None:
    """Step names get a prefix, and expressions stay unchanged. A later step comes after all the inlined steps."""
    definition = compiled(OUTER, INNER)
    steps = definition.steps
    order = list(steps)
    assert order[0] == "score"
    assert order.index("score.zeta") < order.index("score.undo")
    assert all(order.index(name) < order.index("pay") for name in steps if name not in ("pay", "score.undo"))
    inner = [step for step in steps.values() if step.parent == "score"]
    assert len(inner) == 9
    assert {step.workflow for step in inner} == {"inner"}
    assert steps["score.both"].steps == ("score.alpha", "score.beta")
    assert steps["score.both"].wait_for == 1
    assert steps["score.both"].depends_on == ("score.zeta",)
    assert steps["score.zeta"].next == "score.undo-not"
    assert steps["score.undo"].undoes == "score.zeta"
    assert steps["score.which"].branches[0].next == "score.ask"
    assert steps["score.which"].branches[0].when is not None
    assert steps["score.which"].branches[0].when.text == "steps.zeta.result.risk > 3"


def test_a_subworkflows_timeout_applies_if_its_step_has_none() -> None:
    """The step's timeout overrides that of the subworkflow."""
    assert compiled(OUTER, INNER).steps["score"].timeout_sec == 9
    without = compiled(OUTER.replace("    timeout_sec: 9\n", ""), INNER).steps["score"]
    assert (without.timeout_sec, without.on_timeout) == (60, "deny")


def test_an_approval_that_gives_control_back_does_not_wait_for_its_condition() -> None:
    """The condition ends only after the approval. Authors often add that dependency, and it would deadlock both."""
    steps = compiled(OUTER, INNER).steps
    assert steps["score.ask"].depends_on == ()
    assert steps["score.note"].depends_on == ("score.which",)


def test_recursive_unknown_or_too_large_subworkflows_are_refused() -> None:
    """Each fails quickly with a clear error, even one that doubles at every level."""
    circle = INNER.replace("type: wait, wait_sec: 1", "type: subworkflow, workflow: outer")
    with pytest.raises(BadInput, match="contains itself: `outer` -> `inner` -> `outer`"):
        compiled(OUTER, circle)
    with pytest.raises(BadInput, match="there is no workflow `inner`"):
        compiled(OUTER)
    twice = "{ name: n%d, trigger: t%d, steps: { a: %s, b: %s } }"
    held = [f"{{ type: subworkflow, workflow: n{level + 1} }}" for level in range(NESTING_DEPTH_MAX - 1)]
    levels = [twice % (level, level, inner, inner) for level, inner in enumerate(held)]
    last = twice % (NESTING_DEPTH_MAX - 1, NESTING_DEPTH_MAX - 1, *["{ type: wait, wait_sec: 1 }"] * 2)
    with pytest.raises(BadInput, match="more than 200 steps"):
        compiled(*levels, last)


HEAD: Final = "name: f\ntrigger: t\nsteps:\n"
"""The three lines above the steps of each case of the corpus."""
CASES: Final = yaml.safe_load((CORPUS / "workflow-faults.yaml").read_text())["cases"]


def faults(**texts: str) -> list[str]:
    """The faults as text, without columns. The file name is left out if there is only one file."""
    try:
        faults = parse_bundle({f"{name}.yaml": text for name, text in texts.items()}).warnings
    except PolicyFaults as refused:
        faults = refused.faults
    lines = [f"{fault.line}: {fault.severity}: {fault.message}; {fault.fix}" for fault in faults]
    return lines if len(texts) == 1 else [f"{fault.file}:{line}" for fault, line in zip(faults, lines, strict=True)]


@pytest.mark.parametrize("case", [pytest.param(case, id=case["name"]) for case in CASES])
def test_every_fault_has_its_line_its_reason_and_what_to_do(case: dict[str, Any]) -> None:
    """Loading a workflow reports all its faults and no others."""
    assert faults(f=HEAD + case["steps"]) == case["faults"]


def test_workflows_of_a_bundle_have_names_and_triggers_of_their_own() -> None:
    """A trigger starts only one workflow, and a name identifies only one."""
    text = HEAD + "  a: { type: wait, wait_sec: 1 }\n"
    assert faults(f=text, g=text) == [
        "g.yaml:1: error: `f.yaml` has the same name `f`; give each workflow its own name",
        "g.yaml:2: error: `f.yaml` has the same trigger `t`; give each workflow its own trigger",
    ]


def test_subworkflows_are_checked_against_the_bundle() -> None:
    """An unknown workflow, a recursive one, and an output that names a missing step are faults."""
    held = INNER.replace("type: wait, wait_sec: 1", "type: subworkflow, workflow: outer")
    wrong = OUTER.replace("timeout_sec: 9", "output: { x: steps.zet.result.risk }")
    assert faults(inner=INNER, outer=OUTER) == []
    assert faults(outer=OUTER) == ["7: error: there is no workflow `inner`; remove it"]
    assert faults(inner=INNER, outer=wrong) == ["outer.yaml:8: error: `inner` has no step `zet`; did you mean `zeta`?"]
    assert faults(inner=held, outer=OUTER) == [
        "inner.yaml:8: error: a workflow contains itself: `inner` -> `outer` -> `inner`; remove one of these steps",
        "outer.yaml:7: error: a workflow contains itself: `outer` -> `inner` -> `outer`; remove one of these steps",
    ]


def test_a_drawing_shows_what_follows_what() -> None:
    """The article's workflow as a Mermaid flowchart: conditions are diamonds, approvals hexagons, branches labelled."""
    assert render_mermaid(compiled(REFUND.read_text())) == (
        "flowchart TD\n"
        '  begin(["support.refund.requested"])\n'
        '  s1["analyze<br/>job.support.analyze-refund"]\n'
        '  s2{"decide"}\n'
        '  s3{{"human-review<br/>Refund exceeds auto-approval threshold"}}\n'
        '  s4["process<br/>job.support.process-refund"]\n'
        "  begin --> s1\n"
        "  s1 --> s2\n"
        '  s2 -->|"auto_approve"| s4\n'
        '  s2 -->|"needs_review"| s3\n'
        '  s3 -->|"approved"| s4\n'
    )


def test_a_drawing_frames_nested_steps_and_escapes_text() -> None:
    """Parallel steps and subworkflows are frames; nothing in a reason can end a label or become markup."""
    chart = render_mermaid(compiled(OUTER, INNER.replace("high risk", "'\"]; <b>&#35;`'")))
    assert '  subgraph s1["score"]\n' in chart
    assert '    subgraph s4["both<br/>1 of 2"]\n' in chart
    assert '"ask<br/>#34;#93;#59; #60;b#62;#38;#35;35#59;#96;"' in chart
    assert '  s2 -.->|"undone by"| s10\n' in chart


def test_check_and_draw_find_subworkflows_in_the_same_folder(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The commands take one file. Other files of the folder count only if they are its subworkflows."""
    for name, text in {"outer": OUTER, "inner": INNER, "broken": "name: [", "same": OUTER}.items():
        (tmp_path / f"{name}.yaml").write_text(text)
    outer = str(tmp_path / "outer.yaml")
    assert run(["policy", "check", outer]) == 0
    assert capsys.readouterr().out == "ok: outer, 11 steps, started by outer.begins\n"
    assert run(["workflow", "simulate", "--draw", outer]) == 0
    assert capsys.readouterr().out.startswith("flowchart TD\n")
    (tmp_path / "inner.yaml").unlink()
    assert run(["policy", "check", "--json", outer]) == 1
    answer = json.loads(capsys.readouterr().out)
    assert [(fault["line"], fault["message"]) for fault in answer["faults"]] == [(7, "there is no workflow `inner`")]


def test_what_is_no_workflow_is_unusable_input(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The command exits with 2 and a one-line error. With `--json` it also prints one JSON object."""
    (tmp_path / "rules.yaml").write_text("rules: []\n")
    assert run(["workflow", "simulate", "--draw", "--json", str(tmp_path / "rules.yaml")]) == 2
    captured = capsys.readouterr()
    assert json.loads(captured.out)["ok"] is False
    assert "this is not a workflow; give a file with `name`, `trigger` and `steps`" in captured.err
    assert run(["workflow", "simulate", "--draw", str(tmp_path)]) == 2
    assert run(["policy", "check", str(tmp_path / "none.yaml")]) == 2


def test_the_examples_of_the_guide_are_sound() -> None:
    """Every workflow that `docs/guides/workflows.md` shows loads without a fault."""
    guide = (ROOT / "docs/guides/workflows.md").read_text()
    shown = [block for block in re.findall(r"```yaml\n(.*?)```", guide, re.DOTALL) if "\ntrigger:" in block]
    assert len(shown) > 2
    assert faults(**{f"example{number}": block for number, block in enumerate(shown)}) == []
