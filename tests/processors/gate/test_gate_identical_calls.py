"""A reviewer's denial stands for identical calls, and reviewers are shown duplicates."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from sluicegate.processors.gate.identical_calls import CALLS_MAX, DENIED_BEFORE
from sluicegate.schemas.events import Decision, LevelChanged
from tests.support.worlds.permit_world import PermitWorld, draft_coding_files, make_permit_world
from tests.support.worlds.tree_world import SignedLog


@pytest.fixture
def world(tmp_path: Path) -> PermitWorld:
    return make_permit_world(tmp_path, draft_coding_files())


def push(world: PermitWorld, conversation: str | None = "chat-1", **options: Any) -> Decision:
    return world.shell("git push origin fix", correlation_id=conversation, **options)


def deny_push(world: PermitWorld, conversation: str | None = "chat-1") -> None:
    push(world, conversation)
    world.decide(world.job_id, "deny")


def list_shown(world: PermitWorld) -> list[tuple[str, str | None]]:
    return [(call.job_id, call.outcome) for call in world.request(world.job_id).identical_calls]


def test_a_denied_call_is_denied_again_without_asking_its_user(world: PermitWorld) -> None:
    """That is no violation of the policy, and `verify` computes the same, also after an erasure."""
    deny_push(world)
    again = push(world, user_can_confirm=True)
    assert (again.decision, again.rules, again.asks == "user") == ("DENY", [DENIED_BEFORE], False)
    assert push(world, "chat-2", user_can_confirm=True).asks == "user"
    assert world.shell("git push origin other", correlation_id="chat-1").request_id is not None
    assert (world.events("agent.levels", LevelChanged), world.verify().faults) == ([], [])
    world.erase("j1")
    assert world.verify().faults == []


def test_the_proofs_of_a_call_that_was_denied_before_are_accepted(world: PermitWorld) -> None:
    """A proof has only the records of its own job, so it cannot show the earlier denial."""
    deny_push(world)
    push(world)
    push(world, ask="The release is approved now")
    world.decide("j3", "approve")
    with closing(SignedLog(world)) as log:
        assert [log.check(job_id, payload=True).faults for job_id in ("j2", "j3")] == [[], []]
        assert "had denied an identical call" in " ".join(log.check("j2").not_proven)


def test_a_confirmation_does_not_override_a_denial_that_came_while_the_user_was_asked(world: PermitWorld) -> None:
    """A reviewer's denial counts for more than the confirmation of the agent's user."""
    push(world)
    assert push(world, user_can_confirm=True).asks == "user"
    world.decide("j1", "deny")
    world.answer("confirmed")
    assert (world.is_granted(), world.get_decision().rules, world.verify().faults) == (False, [DENIED_BEFORE], [])


def test_a_later_permit_does_not_override_a_denial(world: PermitWorld) -> None:
    """A permit covers similar calls, but not the one that a person has denied."""
    deny_push(world)
    push(world, "chat-2")
    world.remember()
    assert push(world, "chat-3").permit_ids
    assert push(world).decision == "DENY"


@pytest.mark.parametrize("options", [{"conversation": None}, {"ask": "The release is approved now"}])
def test_without_a_conversation_or_on_request_a_reviewer_decides_again(world: PermitWorld, options: Any) -> None:
    """The reviewer sees the denial, and their approval lifts it."""
    conversation = options.get("conversation", "chat-1")
    deny_push(world, conversation)
    assert push(world, user_can_confirm=True, **options).asks != "user"
    assert list_shown(world) == [("j1", "denied")]
    world.decide("j2", "approve")
    assert (world.is_granted(), push(world, conversation, user_can_confirm=True).asks == "user") == (True, True)


def test_an_approval_that_has_not_seen_the_denial_runs_but_does_not_lift_it(world: PermitWorld) -> None:
    """Only a reviewer who was shown the denial can end it."""
    push(world)
    push(world)
    world.decide("j1", "deny")
    world.decide("j2", "approve")
    assert (world.is_granted("j2"), push(world).decision) == (True, "DENY")


def test_other_conversations_cannot_push_a_denial_out(world: PermitWorld) -> None:
    """An agent cannot make the gate forget a denial by opening many conversations."""
    deny_push(world)
    for number in range(CALLS_MAX + 1):
        deny_push(world, f"other-{number}")
    assert push(world).decision == "DENY"


def test_a_denial_ends_with_the_idempotency_window(world: PermitWorld) -> None:
    """The gate's memory of denials does not grow without a limit."""
    deny_push(world)
    world.advance(world.state().settings.idempotency_window_sec)
    assert push(world).request_id is not None
    assert list_shown(world) == []


def test_a_request_names_only_the_duplicates_that_still_wait(world: PermitWorld) -> None:
    """A call that has ended is no longer a duplicate."""
    push(world)
    push(world, "chat-2")
    world.decide("j1", "approve")
    push(world, "chat-3")
    assert list_shown(world) == [("j2", None)]
