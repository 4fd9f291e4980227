"""The simulation's properties of evidence notice each behaviour of release 0.4.0. `test_simulation.py` runs them."""

from __future__ import annotations

from typing import Any

import pytest

from sluicegate.processors.desk import corrections, scores
from sluicegate.processors.gate import requests, stages, trust
from tests.support.simulation.evidence import check_evidence


def _ignore(*_: Any) -> int:
    return 0


def _blame_every_denial(ctx: Any, intent: Any, *_: Any) -> None:
    trust.record_violation(ctx, "policy_violation", intent.job_id)


def _believe_the_agent(ctx: Any, request: Any, *_: Any) -> None:
    request.is_session_trusted = True


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("module", "name", "replacement", "rule"),
    [
        (trust, "record_objection", _ignore, "a promotion rests on the jobs that it frees"),
        (stages, "_deny", _blame_every_denial, "a later rule demotes nobody"),
        (corrections, "_count", lambda *_: ("already_resolved", ""), "findings can be corrected"),
        (requests, "_add_reading", _believe_the_agent, "a model sees only a trusted request"),
        (scores, "count_varied_needed", _ignore, "only varied probes earn a rule"),
        (scores, "_recall_permits", _ignore, "nothing runs on a flagged reviewer's permit"),
    ],
)
def test_a_property_fails_on_the_old_behaviour(
    module: Any, name: str, replacement: Any, rule: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The failure names the seed and the rule."""
    monkeypatch.setattr(module, name, replacement)
    with pytest.raises(AssertionError, match=f"breaks the rule that {rule}"):
        list(map(check_evidence, range(100)))
