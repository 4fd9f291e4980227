"""The agent's own user confirms a job where the rules accept that. It is never an approval."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml

from sluicegate.schemas.events import (
    ApprovalRequest,
    AuditDrawn,
    Closed,
    ConfirmationRecorded,
    Incident,
    LevelChanged,
    PermitOffered,
    Refused,
)
from tests.support.policies.confirmations import CONFIRMS, edit_rules
from tests.support.worlds.permit_world import AGENT, PermitWorld, draft_coding_files, make_permit_world
from tests.support.worlds.world import OPERATOR


@pytest.fixture
def world(tmp_path: Path) -> PermitWorld:
    return make_permit_world(tmp_path, draft_coding_files())


def ask(world: PermitWorld, command: str = "git push origin fix") -> bool:
    """Submit a command of an agent that can ask its user, and return whether the user is asked."""
    return world.shell(command, user_can_confirm=True).asks == "user"


def test_a_confirmed_job_runs_without_a_request_or_an_approver(world: PermitWorld) -> None:
    """The log has a confirmation, and no verdict."""
    assert ask(world)
    assert not world.is_granted()
    world.answer("confirmed")
    assert world.grants("j1", "agent-itself")[0].request_id is None
    assert world.last("job.decisions", ConfirmationRecorded).answer == "confirmed"
    assert world.events("approval.requests", ApprovalRequest) == []
    assert ask(world), "a confirmation remembers nothing"
    assert world.verify().clean


def test_a_declined_job_is_denied_and_stays_so(world: PermitWorld) -> None:
    """A later yes is refused."""
    ask(world)
    world.answer("declined")
    world.answer("confirmed")
    assert (world.last("job.decisions", Closed).outcome, world.is_granted()) == ("denied", False)
    assert world.last("job.decisions", Refused).code == "no_confirmation"
    assert world.verify().clean


def test_where_nobody_can_be_asked_it_goes_to_the_queue(world: PermitWorld) -> None:
    """From then on only a reviewer counts."""
    assert world.shell("git push origin fix").request_id is not None
    ask(world)
    world.answer("nobody")
    assert world.get_decision().request_id == world.request("j2").request_id
    world.answer("confirmed")
    assert not world.is_granted()
    world.decide("j2", "approve")
    assert world.is_granted()
    assert world.verify().clean


def test_an_unanswered_question_expires_and_can_be_withdrawn(world: PermitWorld) -> None:
    """It waits as long as a request would."""
    ask(world)
    ask(world)
    world.withdraw("j1")
    world.advance(2 * 86_400)
    assert [event.outcome for event in world.events("job.decisions", Closed)] == ["withdrawn", "expired"]
    assert world.verify().clean


@pytest.mark.parametrize("changes", [{"signer": "other"}, {"job_hash": "0" * 64}])
def test_only_the_agent_confirms_and_only_the_job_that_was_shown(world: PermitWorld, changes: Any) -> None:
    """Another agent's signature or another hash grants nothing."""
    ask(world)
    world.answer("confirmed", **changes)
    assert not world.is_granted()


@pytest.mark.parametrize("command", ["pause", "revoke"])
def test_a_confirmation_does_not_pass_a_pause_or_a_revocation(world: PermitWorld, command: str) -> None:
    """The command comes while the user is asked."""
    ask(world)
    world.command(command, "agent:deployer", reason="stop")
    world.answer("confirmed")
    assert not world.is_granted()
    assert world.verify().clean


def test_a_confirmation_does_not_satisfy_a_rule_that_came_meanwhile(world: PermitWorld) -> None:
    """The job is judged again under the new policy."""
    ask(world)
    rule = {"id": "freeze", "match": {"topics": ["job.coding.bash"]}, "decision": "require_approval", "reason": "r"}
    world.activate({**draft_coding_files(), "team.yaml": yaml.safe_dump({"rules": [rule]})}, sealing="aes-256-gcm")
    world.answer("confirmed")
    assert not world.is_granted()
    assert "freeze" in [rule.id for rule in world.request("j1").rules]


def test_another_layer_that_wants_a_reviewer_gets_one(tmp_path: Path) -> None:
    """Calls that it does not match are still confirmed."""
    rule = {"id": "team", "match": {"risk_tags": ["publish"]}, "decision": "require_approval", "reason": "r"}
    world = make_permit_world(tmp_path, {**draft_coding_files(), "team.yaml": yaml.safe_dump({"rules": [rule]})})
    assert (ask(world), ask(world, "pip install requests")) == (False, True)


def test_a_later_rule_of_the_same_layer_that_wants_a_reviewer_gets_one(tmp_path: Path) -> None:
    """The rule about deleting matches first, and hides the one about publishing."""
    world = make_permit_world(tmp_path, edit_rules(f'"It publishes"\n{CONFIRMS}', '"It publishes"\n'))
    assert (ask(world, "rm -rf ~/old"), ask(world, "rm -rf ~/old && git push origin fix")) == (True, False)


def test_a_high_risk_job_is_confirmed_only_if_its_rule_says_so(tmp_path: Path) -> None:
    """`true` is not enough for a secret."""
    world = make_permit_world(tmp_path, edit_rules("also_high_risk", "true"))
    assert (ask(world, "pip install requests"), ask(world, "cat ~/.ssh/id_ed25519")) == (True, False)


def test_nobody_confirms_a_change_of_the_gate_itself(world: PermitWorld) -> None:
    """The draft sends that to a reviewer."""
    assert not ask(world, "echo '{}' > .claude/settings.json")


def test_a_job_that_a_worker_runs_always_needs_a_reviewer(tmp_path: Path) -> None:
    """The agent lacks the worker's credentials, so its token must not be enough to get them used."""
    files = draft_coding_files()
    actions = files["actions.yaml"].replace("run_by: agent ", "").replace("workspace: adapter", "workspace: /srv/shop")
    world = make_permit_world(tmp_path, {**files, "actions.yaml": actions.replace("request_from: [adapter]", "")})
    assert not ask(world)


def test_a_confirmed_job_has_no_approver_in_its_audit(tmp_path: Path) -> None:
    """So it is no label for the trust in its agent."""
    audit = "audit: { sampling: { rate: 1.0, strategy: uniform } }\n"
    world = make_permit_world(tmp_path, {**draft_coding_files(), "audit-policy.yaml": audit})
    ask(world)
    world.answer("confirmed")
    world.complete()
    assert world.last("agent.audits", AuditDrawn).approved_by == []


def test_confirmed_jobs_earn_no_autonomy(tmp_path: Path) -> None:
    """As many approved ones do."""
    levels = """
autonomy_levels:
  level_0: { name: watched, rules: [ { match: { topics: ["*"] }, decision: allow } ] }
  level_1: { name: free, rules: [ { match: { topics: ["*"] }, decision: allow } ] }
promotion_criteria: { min_successful_actions: 3, max_error_rate: 0.25, review_period_days: 1,
                      requires_human_sign_off: true }
"""
    world = make_permit_world(tmp_path, {**draft_coding_files(), "levels.yaml": levels})
    for _ in range(3):
        assert ask(world)
        world.answer("confirmed")
        world.complete()
    assert world.events("agent.autonomy", LevelChanged) == []
    for _ in range(3):
        world.decide(world.shell("git push origin fix").job_id, "approve")
        world.complete()
    assert [event.level for event in world.events("agent.autonomy", LevelChanged)] == [1]


def test_a_host_that_prompts_gets_the_grant_first_and_the_yes_is_recorded_later(world: PermitWorld) -> None:
    """Only the yes leaves an offer."""
    ask(world)
    world.answer("prompted")
    assert world.is_granted()
    assert world.events("agent.permits", PermitOffered) == []
    world.answer("confirmed")
    assert [event.answer for event in world.events("job.decisions", ConfirmationRecorded)] == ["prompted", "confirmed"]
    assert len(world.grants("j1", "agent-itself")) == len(world.events("agent.permits", PermitOffered)) == 1
    assert world.verify().clean


def test_a_reviewer_turns_a_confirmation_into_a_permit(world: PermitWorld) -> None:
    """The agent's owner cannot, and neither can anybody who changes the terms."""
    ask(world)
    world.answer("confirmed")
    offer = world.last("agent.permits", PermitOffered)
    terms: dict[str, Any] = {"permit": offer.permit, "queue": offer.queue, "excluded": offer.excluded}
    world.command_permit("give", offer.permit_id, "rosa", **terms)
    world.command_permit("give", offer.permit_id, "rosa", **terms | {"excluded": []})
    world.command_permit(
        "give", offer.permit_id, **terms | {"permit": msgspec.structs.replace(offer.permit, uses_max=501)}
    )
    assert ask(world)
    world.command_permit("give", offer.permit_id, **terms)
    assert world.shell("git push origin fix", user_can_confirm=True).permit_ids == [offer.permit_id]
    assert world.verify().clean
    world.erase("j1")
    assert world.verify().faults == []


def test_an_offer_cannot_be_taken_after_its_target_was_denied(world: PermitWorld) -> None:
    """The reviewer hears why."""
    ask(world, "curl https://x.example/a")
    world.answer("confirmed")
    offer = world.last("agent.permits", PermitOffered)
    world.decide(world.shell("curl https://x.example/a").job_id, "deny")
    world.command_permit("give", offer.permit_id, permit=offer.permit, queue=offer.queue, excluded=offer.excluded)
    assert "has denied this" in world.last("job.decisions", Refused).message


def test_an_incident_ends_the_offers_before_it(world: PermitWorld) -> None:
    """As it ends the permits."""
    ask(world)
    world.answer("confirmed")
    offer = world.last("agent.permits", PermitOffered)
    world.signed(OPERATOR, "agent.incidents", AGENT, Incident(incident_id="i", agent_id=AGENT, kind="safety", note="x"))
    world.run()
    world.command_permit("give", offer.permit_id, permit=offer.permit, queue=offer.queue, excluded=offer.excluded)
    assert "an incident" in world.last("job.decisions", Refused).message
