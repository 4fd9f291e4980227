"""The compiled form of a workflow: its steps and their dependencies.

`workflows.compile` builds a `Definition` from a workflow document, and `workflows.run` and `workflows.steps` run it.

The steps of subworkflows are part of the same definition. If the step `fraud` runs a subworkflow that has a step
`score`, that step is named `fraud.score`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, Literal, Protocol

import msgspec

StepType = Literal["action", "condition", "approval", "parallel", "wait", "subworkflow", "compensate"]
StepTimeout = Literal["fail", "escalate", "deny", "continue"]
"""What happens after the timeout of a step or a run: it fails, people are asked, it is denied, or it continues."""
WHOLE_RUN: Final = ""
"""Used in place of a step name to mean the whole run."""


class ExpressionError(Exception):
    """An expression has no value here: a field is missing, or has the wrong type."""


class ValueAbsentError(ExpressionError):
    """There is no value at all: a step did not succeed, or never started."""


class ValueLostError(ExpressionError):
    """There was a value, but it cannot be read any more: a person destroyed it, or its key was erased."""


class Expression(Protocol):
    """A compiled expression over `result`, `steps` and `trigger`."""

    text: str

    def value(self, names: Mapping[str, Any]) -> Any:
        """Its value: text, true or false, None, a Decimal, a list or a mapping. Raises `ExpressionError`."""


class Branch(msgspec.Struct, frozen=True):
    """A branch of a condition. The branch without ``when`` is the default."""

    name: str
    next: str
    when: Expression | None = None


class Retry(msgspec.Struct, frozen=True):
    """The total number of attempts, and the seconds before the second one. Each wait is ``factor`` times the last."""

    attempts: int = 1
    backoff_sec: float = 0.0
    factor: float = 2.0


class Step(msgspec.Struct, frozen=True, kw_only=True):
    """One step. ``workflow`` is the workflow that signs for it, ``parent`` the subworkflow step that contains it.

    ``depends_on`` are steps of the same workflow. The fields depend on ``type``: ``branches`` of a condition, ``steps``
    and ``wait_for`` (how many must succeed) of a parallel step, ``undoes`` of a `compensate` step. ``is_successor``
    means that it starts only when a branch, a ``next`` or a parallel step leads to it.
    """

    name: str
    type: StepType
    workflow: str
    parent: str | None = None
    depends_on: tuple[str, ...] = ()
    is_successor: bool = False
    next: str | None = None
    timeout_sec: float | None = None
    on_timeout: StepTimeout | None = None
    topic: str = ""
    risk_tags: tuple[str, ...] = ()
    constraints: Mapping[str, Any] = {}
    input: Mapping[str, Expression] | None = None
    output: Mapping[str, Expression] | None = None
    confidence: Expression | None = None
    retry: Retry = Retry()
    reason: str = ""
    approvals: int = 1
    route: str | None = None
    allows_same_person: bool = False
    allows_direct: bool = False
    branches: tuple[Branch, ...] = ()
    steps: tuple[str, ...] = ()
    wait_for: int = 0
    wait_sec: float = 0.0
    undoes: str | None = None


class Definition(msgspec.Struct, frozen=True, kw_only=True):
    """A workflow with its subworkflows. In ``steps``, each step comes after those that it waits for."""

    name: str
    trigger: str
    steps: Mapping[str, Step]
    timeout_sec: float | None = None
    on_timeout: StepTimeout | None = None
