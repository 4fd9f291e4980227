"""Draw a workflow as a Mermaid flowchart, for `sluicegate workflow simulate --draw`.

    >>> pay = Step(name="pay", type="action", workflow="refund", topic="job.support.pay")
    >>> print(render_mermaid(Definition(name="refund", trigger="refund.wanted", steps={"pay": pay})), end="")
    flowchart TD
      begin(["refund.wanted"])
      s1["pay<br/>job.support.pay"]
      begin --> s1

Conditions are diamonds and approvals are hexagons. Parallel steps and subworkflows are frames. Special characters in
labels are written as numeric entities, so that neither Mermaid nor a browser interprets them.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

from sluicegate.policies.documents.definition import Definition, Step
from sluicegate.policies.workflows.graph import find_approval_chain, find_return_targets

LABEL_CHARS_MAX: Final = 80
_SHAPES: Final[Mapping[str, tuple[str, str]]] = {
    "action": ("[", "]"),
    "condition": ("{", "}"),
    "approval": ("{{", "}}"),
    "wait": ("(", ")"),
    "compensate": ("[/", "/]"),
}
_FRAMES: Final = ("parallel", "subworkflow")
_BEGIN: Final = "begin"


def render_mermaid(definition: Definition) -> str:
    """Return the text of the flowchart, with a final line break."""
    steps = definition.steps
    node_ids = {name: f"s{number}" for number, name in enumerate(steps, 1)}
    lines = ["flowchart TD", f"  {_BEGIN}([{_quote_label(definition.trigger)}])"]
    lines += _render_nodes(steps, node_ids, _assign_frames(steps), None, "  ")
    lines += [f"  {line}" for line in dict.fromkeys(_render_arrows(steps, node_ids))]
    return "\n".join(lines) + "\n"


def _assign_frames(steps: Mapping[str, Step]) -> dict[str, str | None]:
    """Return the frame of each step: its parallel step, else its subworkflow."""
    frames = {name: step.parent for name, step in steps.items()}
    for name, step in steps.items():
        frames |= dict.fromkeys(step.steps, name)
    return frames


def _render_nodes(
    steps: Mapping[str, Step],
    node_ids: Mapping[str, str],
    frames: Mapping[str, str | None],
    frame: str | None,
    indent: str,
) -> Iterator[str]:
    for name, step in steps.items():
        if frames[name] != frame:
            continue
        if step.type not in _FRAMES:
            left, right = _SHAPES[step.type]
            yield f"{indent}{node_ids[name]}{left}{_quote_label(*_build_label(step))}{right}"
            continue
        yield f"{indent}subgraph {node_ids[name]}[{_quote_label(*_build_label(step))}]"
        yield from _render_nodes(steps, node_ids, frames, name, indent + "  ")
        yield f"{indent}end"


def _build_label(step: Step) -> tuple[str, str]:
    """Return the two lines of a step's label: its name and its most important settings."""
    name = step.name if step.parent is None else step.name.removeprefix(f"{step.parent}.")
    if step.type == "parallel":
        return name, "all of them" if step.wait_for == len(step.steps) else f"{step.wait_for} of {len(step.steps)}"
    if step.type == "approval":
        return name, step.reason if step.approvals == 1 else f"{step.approvals} people: {step.reason}"
    return name, f"{step.wait_sec:g} s" if step.type == "wait" else step.topic


def _render_arrows(steps: Mapping[str, Step], node_ids: Mapping[str, str]) -> Iterator[str]:
    for name, step in steps.items():
        node_id = node_ids[name]
        if not step.depends_on and not step.is_successor and step.parent is None and step.undoes is None:
            yield f"{_BEGIN} --> {node_id}"
        for before in step.depends_on:
            if all(branch.next != name for branch in steps[before].branches):
                yield f"{node_ids[before]} --> {node_id}"
        if step.next is not None:
            yield f"{node_id} --> {node_ids[step.next]}"
        if step.undoes is not None:
            yield f"{node_ids[step.undoes]} -.->|{_quote_label('undone by')}| {node_id}"
        for branch in step.branches:
            yield f"{node_id} -->|{_quote_label(branch.name)}| {node_ids[branch.next]}"
            for last in find_approval_chain(steps, branch.next)[-1:]:
                for target in find_return_targets(steps, name):
                    yield f"{node_ids[last]} -->|{_quote_label('approved')}| {node_ids[target]}"


def _quote_label(*parts: str) -> str:
    """Return a quoted label with one shortened and escaped line for each part that is not empty."""
    lines = []
    for part in filter(None, parts):
        truncated = part if len(part) <= LABEL_CHARS_MAX else part[: LABEL_CHARS_MAX - 3] + "..."
        lines.append(re.sub(r"[^\w .,:/-]", lambda match: f"#{ord(match.group())};", truncated))
    return '"' + "<br/>".join(lines) + '"'
