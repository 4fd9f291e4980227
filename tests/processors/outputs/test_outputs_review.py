"""Each output is reviewed once: it is allowed, redacted, or held until a person decides."""

from __future__ import annotations

import json
from typing import Any

import pytest

from sluicegate.schemas.events import (
    ApprovalRequest,
    AttemptEnded,
    Breached,
    Closed,
    Ended,
    GrantRefused,
    Quarantined,
    Refused,
    Result,
    ViewAccepted,
)
from sluicegate.schemas.payload import unwrap_unencrypted
from tests.support.policies.outputs import LEAKED, SSN, actions, grant_of, view, world
from tests.support.worlds.world import PEOPLE, World, ids, policy_files

__all__ = ["world"]

PAGED = {"customer": {"name": "Ann", "ssn": SSN}, "internal_notes": "called twice", "total": 12.5}


def finish(world: World, value: Any, **changes: Any) -> None:
    world.finish(grant_of(world), json.dumps(value).encode(), **changes)


def result(world: World) -> Result:
    (result,) = world.events("job.results", Result)
    return result


def opened(result: Result) -> Any:
    assert result.output is not None
    return json.loads(unwrap_unencrypted(result.output)[0])


def decide(world: World, choice: str | None, word: Any = "approve", **changes: Any) -> None:
    world.decide("j1", word, choice=choice, **changes)


def breach(world: World, constraint: str = "network_allowlist", **changes: Any) -> None:
    event = Breached(
        **ids(grant_of(world)), worker_id="w1", constraint=constraint, detail="CONNECT evil.example:443", prevented=True
    )
    for name, value in changes.items():
        setattr(event, name, value)
    world.write_unsigned("job.starts", "deployer", event)
    world.run()


def test_an_output_without_a_finding_is_delivered_unchanged(world: World) -> None:
    """ALLOW: the bytes are the same, and so are both hashes."""
    finish(world, {"orders": [1, 2]})
    actual = result(world)
    assert (actual.output_safety_decision, actual.redaction_details) == ("ALLOW", [])
    assert (opened(actual), actual.result_hash) == ({"orders": [1, 2]}, actual.output_hash)


def test_sensitive_fields_are_redacted(world: World) -> None:
    """REDACT: the result has the redacted document, one detail per field, both hashes and the rule."""
    finish(world, PAGED)
    actual = result(world)
    assert opened(actual) == {"customer": {"name": "Ann", "ssn": "[REDACTED]"}, "total": 12.5}
    assert actual.output_safety_decision == "REDACT"
    details = {(detail.field, detail.reason, detail.action) for detail in actual.redaction_details}
    assert details == {
        ("customer.ssn", "PII detected", "replaced with [REDACTED]"),
        ("internal_notes", "Internal-only data in customer-facing output", "field removed"),
    }
    assert (actual.original_fields_redacted, actual.rule) == (2, "customer")
    assert actual.result_hash != actual.output_hash
    assert actual.classes == ["ssn"]


def test_the_audience_of_the_topic_chooses_the_rule() -> None:
    """What colleagues may read is decided by `actions.yaml`, not by the worker."""
    world = World(policy_files(**{"actions.yaml": actions(audience="internal")}))
    world.submit("j1", "job.crm.list")
    world.start(grant_of(world))
    finish(world, {"mail": "ann@corp.io", "internal_notes": "x"})
    assert (result(world).output_safety_decision, result(world).rule) == ("ALLOW", "internal")


def test_a_suspicious_output_is_held_and_people_are_asked(world: World) -> None:
    """QUARANTINE: no result is written. A request carries the masked output, and the job stays open."""
    finish(world, LEAKED)
    assert world.events("job.results", Result) == []
    assert world.events("job.decisions", Closed) == []
    held, request = world.last("job.results", Quarantined), world.request("j1")
    assert (held.output_safety_decision, held.request_id) == ("QUARANTINE", request.request_id)
    assert (request.kind, request.origin, request.choices) == (
        "output",
        "outputs",
        ["release", "release_redacted", "destroy"],
    )
    shown = unwrap_unencrypted(request.payload)[0].decode()
    assert "ghp_" not in shown
    assert SSN not in shown
    assert {detail.action for detail in held.redaction_details} == {"held"}


@pytest.mark.parametrize(
    ("choice", "word", "decision"),
    [("release", "approve", "ALLOW"), ("release_redacted", "approve", "REDACT"), ("destroy", "deny", "QUARANTINE")],
)
def test_a_person_decides_what_becomes_of_it(world: World, choice: str, word: Any, decision: str) -> None:
    """Released whole, released redacted, or destroyed: one result, with who chose and why."""
    finish(world, LEAKED)
    decide(world, choice, word)
    actual = result(world)
    assert (actual.output_safety_decision, actual.choice, actual.by, actual.reason) == (
        decision,
        choice,
        "person/ken",
        "because",
    )
    if choice == "destroy":
        assert (actual.output, actual.result_hash) == (None, "")
    else:
        assert ("ghp_" in json.dumps(opened(actual))) == (choice == "release")
    assert world.last("job.decisions", Closed).outcome == "succeeded"
    assert world.verify().clean


def test_an_expired_held_output_is_never_delivered(world: World) -> None:
    """Unlike a destroyed output, the result names no choice and no person."""
    finish(world, LEAKED)
    world.advance(3600)
    actual = result(world)
    assert (actual.output_safety_decision, actual.output, actual.choice, actual.by) == ("QUARANTINE", None, None, None)
    assert world.verify().clean


@pytest.mark.parametrize(
    ("choice", "word"),
    [(None, "approve"), ("destroy", "approve"), ("release", "deny"), ("correct", "approve"), ("", "deny")],
)
def test_a_verdict_on_an_output_says_what_it_chooses(world: World, choice: str | None, word: Any) -> None:
    """A plain approval, or a choice that contradicts its verdict, is refused, and the output stays held."""
    finish(world, LEAKED)
    decide(world, choice, word)
    assert world.last("approval.events", Refused).code == "bad_choice"
    assert world.events("job.results", Result) == []


def test_a_verdict_on_an_intent_cannot_have_a_choice() -> None:
    """It is refused as `bad_choice`."""
    world = World()
    world.submit("j1", "job.deploy.web")
    decide(world, "release")
    assert world.last("approval.events", Refused).code == "bad_choice"


def test_a_held_output_is_the_first_and_others_are_late(world: World) -> None:
    """Further outputs that arrive during the review change nothing."""
    finish(world, LEAKED)
    finish(world, {"other": 1})
    assert world.last("job.results", Refused).code == "late"
    world.advance(60)
    assert world.events("job.results", AttemptEnded) == []
    decide(world, "release_redacted")
    finish(world, {"other": 2})
    assert result(world).output_safety_decision == "REDACT"


def test_a_second_resolution_changes_nothing(world: World) -> None:
    """Two verdicts, one result."""
    finish(world, LEAKED)
    decide(world, "destroy", "deny")
    request = world.request("j1")
    verdict = world.verdict("j1", "approve", "mia", choice="release")
    world.signed(PEOPLE["mia"], "approval.verdicts", request.desk, verdict)
    world.run()
    assert world.last("approval.events", Refused).code == "already_resolved"
    assert result(world).output is None


def test_an_owner_does_not_release_an_output_of_their_agent(world: World) -> None:
    """The rule for all approval requests also applies to outputs."""
    finish(world, LEAKED)
    decide(world, "release", person="rosa")
    assert world.last("approval.events", Refused).code == "own_agent"


def test_a_failed_attempts_error_is_reviewed_as_well(world: World) -> None:
    """An exception's text can leak what its arguments held."""
    finish(world, {"error": {"type": "KeyError", "message": f"no customer with {SSN}"}}, succeeded=False)
    actual = result(world)
    assert (actual.succeeded, actual.output_safety_decision) == (False, "REDACT")
    assert SSN not in json.dumps(opened(actual))


def test_invalid_json_is_held_and_can_only_be_released_whole_or_destroyed(world: World) -> None:
    """An output that cannot be parsed never passes automatically."""
    world.finish(grant_of(world), b'{"a":NaN')
    assert world.request("j1").choices == ["release", "destroy"]
    decide(world, "release_redacted")
    assert world.last("approval.events", Refused).code == "bad_choice"


# --- breaches


def test_the_output_of_an_attempt_that_broke_a_constraint_is_held(world: World) -> None:
    """A breach is an incident. The attempt's output waits for a person even when it is clean."""
    breach(world)
    refused = world.last("job.results", Refused)
    assert (refused.code, refused.incident, refused.subject) == ("constraint_broken", True, "constraint")
    finish(world, {"ok": True})
    held = world.last("job.results", Quarantined)
    assert (held.rule, held.reason) == ("breach", "the attempt broke `network_allowlist`")
    decide(world, "release_redacted")
    assert (result(world).output_safety_decision, opened(result(world))) == ("REDACT", {"ok": True})


def test_an_output_reports_its_own_breach(world: World) -> None:
    """The output may be read before the breach event, and review must not depend on the order."""
    finish(world, {"ok": True}, breached=["max_amount_usd"])
    assert world.last("job.results", Quarantined).rule == "breach"
    breach(world, "max_amount_usd")
    assert world.last("job.results", Refused).incident


def test_an_oversized_breach_is_refused(world: World) -> None:
    """A worker's text is copied into a journal that is kept forever."""
    breach(world, detail="x" * 2_000)
    assert world.last("job.results", Refused).code == "malformed"


def test_the_breaches_stored_per_attempt_are_limited(world: World) -> None:
    """The state of an attempt does not grow with the number of breaches."""
    for number in range(40):
        breach(world, f"c{number}")
    finish(world, {"ok": True})
    assert len(world.last("job.results", Quarantined).reason) < 400


def test_an_attempt_that_overran_has_failed_and_is_not_run_again() -> None:
    """An attempt killed for its run time has no output. The job fails without a retry, even if retries are safe."""
    world = World(policy_files(**{"actions.yaml": actions(retry="safe")}))
    world.submit("j1", "job.crm.list")
    world.start(grant_of(world))
    ended = Ended(**ids(grant_of(world)), worker_id="w1", outcome="overran", detail="ran longer than 5 s")
    world.write_unsigned("job.starts", "deployer", ended)
    world.run()
    assert world.last("job.results", AttemptEnded).outcome == "overran"
    closed = world.last("job.decisions", Closed)
    assert (closed.outcome, closed.reason, len(world.grants("j1"))) == ("failed", "ran longer than 5 s", 1)
    assert world.verify().clean


@pytest.mark.parametrize(("code", "grants"), [("constraint_exceeded", 1), ("constraint_unenforceable", 2)])
def test_a_worker_that_cannot_keep_a_constraint_runs_nothing(code: str, grants: int) -> None:
    """Arguments beyond a limit end the job; a worker that cannot enforce leaves it to another one."""
    world = World(policy_files(**{"actions.yaml": actions()}))
    world.submit("j1", "job.crm.list")
    grant = grant_of(world)
    refusal = GrantRefused(**ids(grant), worker_id="w1", granted_seq=grant.granted_seq, code=code, message="said")
    world.write_unsigned("job.starts", "deployer", refusal)
    world.run()
    assert len(world.grants("j1")) == grants
    assert [event.outcome for event in world.events("job.decisions", Closed)] == ["failed"] * (grants == 1)


# --- views


def test_viewing_a_masked_output_is_logged(world: World) -> None:
    """A view is an event of the desk; it changes nothing else."""
    finish(world, LEAKED)
    view(world)
    view_accepted = world.last("approval.events", ViewAccepted)
    assert (view_accepted.approver_id, view_accepted.request_id) == ("ken", world.request("j1").request_id)
    decide(world, "destroy", "deny")
    assert world.verify().clean


@pytest.mark.parametrize(
    ("person", "changes", "code"),
    [
        ("rosa", {}, "own_agent"),
        ("ken", {"approver_id": "mia"}, "wrong_signer"),
        ("ken", {"request_id": "request-none"}, "unknown_request"),
        ("ken", {"desk": "other"}, "misrouted"),
    ],
)
def test_an_unauthorized_view_is_refused(world: World, person: str, changes: Any, code: str) -> None:
    """Owners, other people's names, unknown requests."""
    finish(world, LEAKED)
    view(world, person, **changes)
    assert world.last("approval.events", Refused).code == code
    assert world.events("approval.events", ViewAccepted) == []


def test_a_resolved_output_cannot_be_viewed(world: World) -> None:
    """A resolved request gives no key."""
    finish(world, LEAKED)
    decide(world, "destroy", "deny")
    view(world)
    assert world.last("approval.events", Refused).code == "unknown_request"


def test_the_state_forgets_a_decided_output(world: World) -> None:
    """The raw output is kept in the state only until people have decided."""
    finish(world, LEAKED)
    decide(world, "release_redacted")
    names = [name for store in world.engines[1]._group.state.values() for name in store]
    assert not [name for name in names if name.startswith(("raw/", "redacted/", "kept/"))]


def test_requests_of_outputs_are_withdrawn_by_nobody_else(world: World) -> None:
    """The agent's withdrawal of its job does not release or drop a held output."""
    finish(world, LEAKED)
    world.withdraw("j1")
    assert world.events("job.results", Result) == []
    assert len(world.events("approval.requests", ApprovalRequest)) == 1
