"""Test your own policies and handlers with pytest, without Kafka.

`.venv/bin/python -m pytest examples/test_your_policy.py`; in your project, replace `POLICIES` with your folder.
"""

import pytest

from sluicegate import Call
from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.testing import Gate

POLICIES = get_built_in_folder()


def refund(call: Call) -> float:
    """The handler under test: it pays what its grant allows, and no more."""
    budget = call.budget("max_amount_usd")
    paid_usd: float = min(call.payload["order"]["total_usd"], budget.left)
    budget.spend(paid_usd)
    return paid_usd


@pytest.mark.parametrize(("total_usd", "decision"), [(40, "ALLOW_WITH_CONSTRAINTS"), (400, "REQUIRE_APPROVAL")])
def test_large_refunds_wait_for_a_person(total_usd: float, decision: str) -> None:
    """A rule: what the gate decides for an amount."""
    with Gate(POLICIES) as gate:
        payload = {"order": {"id": "o-1", "total_usd": total_usd}}
        job = gate.submit("job.support.refund", payload, agent="supporter", confidence=0.9)
        assert job.decision == decision, job.reasons


def test_the_handler_keeps_to_what_was_approved() -> None:
    """A handler: it runs after the approval, under the limit that the reviewer set."""
    with Gate(POLICIES) as gate:
        gate.handles("job.support.refund", spends=["max_amount_usd"])(refund)
        job = gate.submit("job.support.refund", {"order": {"id": "o-1", "total_usd": 400}}, agent="supporter")
        gate.approve(job, by="mei", constraints={"max_amount_usd": 200})
        assert job.result == 200
