"""A drafted policy serves calls inside the sandbox, calls without one, and requests to leave it."""

from __future__ import annotations

from sluicegate.schemas.constraints import CONFINED, LEAVING_TAG
from tests.support.worlds.permit_world import PermitWorld, draft_coding_files, run_under_users_permit


def test_only_a_confined_call_gets_the_constraint() -> None:
    """Hooks without a sandbox would refuse a call with it. The tag allows nothing that would wait without it."""
    world = PermitWorld(draft_coding_files())
    plain, confined = world.shell("make test"), world.shell("make test", risk_tags=[CONFINED])
    assert (plain.decision, plain.constraints) == ("ALLOW", "{}")
    assert (confined.decision, confined.constraints) == ("ALLOW_WITH_CONSTRAINTS", '{"confined":true}')
    assert world.shell("make test && git push", risk_tags=[CONFINED]).decision == "REQUIRE_APPROVAL"


def test_one_approval_covers_confined_calls_of_its_conversation() -> None:
    """The later call has the constraint."""
    world = PermitWorld(draft_coding_files())
    assert (
        world.shell("shopctl orders", user_can_confirm=True, correlation_id="chat", risk_tags=[CONFINED]).asks == "user"
    )
    world.answer("confirmed")
    later = world.shell("shopctl stock", user_can_confirm=True, correlation_id="chat", risk_tags=[CONFINED])
    assert (bool(later.permit_ids), later.constraints) == (True, '{"confined":true}')


def test_each_request_to_leave_the_sandbox_asks() -> None:
    """Neither the conversation's permit for the program nor a yes to the same request covers it."""
    world = run_under_users_permit()
    for command in ("shopctl stock", "shopctl stock", "make test", "make test"):
        decision = world.shell(command, user_can_confirm=True, correlation_id="chat", risk_tags=[LEAVING_TAG])
        assert (decision.asks == "user", decision.permit_ids, decision.conversation_permit) == (True, [], None)
        world.answer("confirmed")
