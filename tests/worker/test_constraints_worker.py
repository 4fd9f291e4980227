"""What a worker does with a grant whose constraints it can or cannot enforce, up to the start of the handler."""

from __future__ import annotations

from typing import Any

import pytest

from sluicegate.grants.decision import Refuse, Start, judge_grant
from sluicegate.worker.handlers import Handlers
from tests.support.worlds.clients_events import grant


def handlers() -> Handlers:
    handlers = Handlers(credentials={"": {"key": "all"}, "read_only": {"key": "reader"}})
    handlers.add("job.read", lambda call: call.payload, limits={"max_affected_rows": "n"})
    return handlers


def held(constraints: str) -> Start | Refuse:
    """Judge a valid grant and apply its constraints; its payload is {"n": 1}."""
    judged = judge_grant(grant(constraints=constraints), 5_000, (), None, tenant="default", pool="default")
    assert isinstance(judged, Start)
    return handlers().apply_constraints(0, judged)


@pytest.mark.parametrize(
    ("constraints", "code"),
    [
        ('{"max_affected_rows":0}', "constraint_exceeded"),
        ('{"max_amount_usd":5}', "constraint_unenforceable"),
        ('{"dry_run":true}', "constraint_unenforceable"),
        ('{"network_allowlist":["*"]}', "constraint_unenforceable"),
    ],
)
def test_a_grant_with_an_exceeded_or_unenforceable_constraint_starts_nothing(constraints: str, code: str) -> None:
    """The code gives the cause: the argument was too large, or the worker cannot enforce the constraint."""
    actual = held(constraints)
    assert isinstance(actual, Refuse)
    assert actual.code == code


CHOSEN: list[tuple[str, dict[str, Any]]] = [("{}", {"key": "all"}), ('{"read_only":true}', {"key": "reader"})]


@pytest.mark.parametrize(("constraints", "credentials"), CHOSEN)
def test_the_handler_gets_the_chosen_credentials_and_no_other(constraints: str, credentials: dict[str, Any]) -> None:
    """One set, by the constraints that are true."""
    actual = held(constraints)
    assert isinstance(actual, Start)
    assert handlers().get_credentials(actual) == credentials


def test_a_grant_within_its_constraints_starts_with_its_terms() -> None:
    """Payload and constraints are those of the grant; the terms are what the worker holds the handler to."""
    actual = held('{"max_affected_rows":1,"max_runtime_sec":2}')
    assert isinstance(actual, Start)
    assert (actual.payload, actual.constraints) == ({"n": 1}, {"max_affected_rows": 1, "max_runtime_sec": 2})
    assert (actual.limits.runtime_sec_max, actual.limits.budget) == (2, {"max_affected_rows": 1})
