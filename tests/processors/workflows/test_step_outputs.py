"""What one step of a workflow passes to the next, and how long a step may take if a person holds its output."""

from __future__ import annotations

import json
from typing import Any

import pytest

from sluicegate.schemas import events as ev
from sluicegate.testing import Gate, VerdictRefused
from tests.support.worlds.workflow_world import WorkflowWorld
from tests.support.worlds.world import ARTICLE

ALLOW = "rules: [{ id: all, match: { topics: ['job.*'] }, decision: allow }]"
FLOW = """
name: flow
trigger: work.wanted
steps:
  find: { type: action, topic: job.order.find, timeout_sec: 30 }
  pay: { type: action, topic: job.refund.pay, depends_on: [find] }
"""
IBAN = "DE89370400440532013000"
SECRET = {"password": "x9$Lq2!vTz81#mK"}


def make_gate(found: Any, output_policy: str = "") -> tuple[Gate, list[Any]]:
    """Return a gate whose first step returns ``found``, and the payloads with which the second step has run."""
    files = {"flow.yaml": FLOW, "rules.yaml": ALLOW} | ({"output-policy.yaml": output_policy} if output_policy else {})
    gate, paid = Gate(files, agents=["bot"], reviewers=["ken"]), []
    gate.handles("job.order.find")(lambda _: found)

    @gate.handles("job.refund.pay")
    def pay(call: Any) -> dict[str, Any]:
        paid.append(call.payload)
        return {}

    return gate, paid


def test_the_next_step_gets_the_real_values() -> None:
    """Nothing is redacted, removed or held merely because a customer must not read it."""
    found = {"iban": IBAN, "card": "4111 1111 1111 1111", "email": "a@shop.com", "internal_notes": "a VIP"}
    gate, paid = make_gate(found)
    assert (gate.start("work.wanted").outcome, paid) == ("completed", [found])


def test_a_credential_waits_for_a_person_who_cannot_release_it_redacted() -> None:
    """The next step runs only after a release, and then with the real value."""
    gate, paid = make_gate(SECRET)
    run = gate.start("work.wanted")
    assert run.request is not None
    assert (run.request.kind, run.request.choices, paid) == ("output", ["release", "destroy"], [])
    with pytest.raises(VerdictRefused):
        gate.approve(run, by="ken", choice="release_redacted")
    gate.approve(run, by="ken", choice="release")
    assert (run.outcome, paid) == ("completed", [SECRET])


def test_a_step_fails_if_nobody_releases_its_input() -> None:
    """A run whose held output expires ends, and says why."""
    gate, paid = make_gate(SECRET)
    run = gate.start("work.wanted")
    gate.advance(days=2)
    (ended,) = gate.events(ev.RunEnded)
    assert (run.outcome, paid) == ("failed", [])
    assert ended.reason == "its input cannot be made: the result of `find` was not released"


@pytest.mark.parametrize(
    ("policy", "found", "is_held"),
    [
        ("default: { detect: { vip: quarantine } }", {"tier": "VIP"}, True),
        ("default: { quarantine: always }", {}, True),
        ("default: { detect: { credential: remove } }", SECRET, True),
        ("default: { detect: { credential: allow } }", SECRET, False),
        ("default: { remove: [cost], detect: { iban: remove } }", {"cost": 3, "iban": IBAN}, False),
        ("rules: [{ match: { audience: [customer] }, quarantine: always }]", {"iban": IBAN}, False),
        ("rules: [{ match: { audience: [customer] } }]", SECRET, True),
    ],
)
def test_a_policy_can_hold_data_between_steps_but_never_changes_it(policy: str, found: Any, is_held: bool) -> None:
    """What the rule for the audience `internal` holds is held between steps too."""
    gate, paid = make_gate(found, policy)
    gate.start("work.wanted")
    assert paid == ([] if is_held else [found])


@pytest.mark.parametrize("account", ["[REDACTED]", "IBAN [REDACTED]"])
def test_a_step_does_not_act_on_a_mark_in_the_trigger(account: str) -> None:
    """The starter cannot pass on the mark that it got in place of an account."""
    gate, paid = make_gate({})
    run = gate.start("work.wanted", {"accounts": [account]})
    assert (run.outcome, paid) == ("failed", [])
    assert "`[REDACTED]` in place of a value" in (gate.events(ev.RunEnded)[0].reason or "")


def test_an_agent_does_not_get_the_review_of_a_step_by_naming_a_run() -> None:
    """Only a workflow's jobs are steps, whatever `run_id` an agent writes."""
    world = WorkflowWorld()
    world.submit("j", "job.support.find", run_id="r1")
    world.start(grant := world.grants("j")[0])
    world.finish(grant, json.dumps({"iban": IBAN}).encode())
    assert world.last("job.results", ev.Result).output_safety_decision == "REDACT"


def test_the_time_limit_stops_while_a_person_holds_the_output() -> None:
    """A release after five minutes continues a step that has a limit of 30 seconds."""
    gate, paid = make_gate(SECRET)
    run = gate.start("work.wanted")
    gate.advance(minutes=5)
    assert not gate.events(ev.RunEnded)
    gate.approve(run, by="ken", choice="release")
    assert (run.outcome, paid) == ("completed", [SECRET])


def test_the_articles_workflow_refunds_a_vip() -> None:
    """The word in the analysis neither holds nor fails the refund."""
    files = {"flow.yaml": (ARTICLE / "refund-workflow.yaml").read_text(), "rules.yaml": ALLOW}
    gate = Gate(files, agents=["bot"], reviewers=["ken"])
    gate.handles("job.support.analyze-refund")(lambda _: {"amount": 45, "prior_refunds": 0, "tier": "VIP"})
    gate.handles("job.support.process-refund", limits={"max_amount_usd": "amount"})(lambda _: {})
    assert gate.start("support.refund.requested", {"order": "o-1"}).outcome == "completed"
