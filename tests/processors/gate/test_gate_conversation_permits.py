"""The gate lets one approval or confirmation cover the rest of its conversation, and `verify` recomputes each use."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest

from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.processors.gate import facts
from sluicegate.processors.gate.permit_store import find_outside_end
from sluicegate.schemas.events import ConversationEnded, Decision, PermitEnded, PermitGiven, PermitUsed, Refused
from sluicegate.streams.control.state import ControlState
from tests.support.worlds.erasure_world import verify_with_changed_event
from tests.support.worlds.permit_world import AGENT, PermitWorld, draft_coding_files, make_permit_world
from tests.support.worlds.tree_world import SignedLog, verify_as_stranger
from tests.support.worlds.world import agent_key


@pytest.fixture
def world(tmp_path: Path) -> PermitWorld:
    return make_permit_world(tmp_path, draft_coding_files())


def runs(world: PermitWorld, command: str, conversation: str | None = "chat", **options: Any) -> bool:
    world.shell(command, correlation_id=conversation, **options)
    return world.is_granted()


def cover(world: PermitWorld, command: str, by: str) -> None:
    """Let the user or a reviewer say yes to a command, and to what that also covers."""
    assert not runs(world, command, user_can_confirm=by == "user")
    if by == "user":
        world.answer("confirmed")
    else:
        offer = world.request(world.job_id).conversation_permit
        assert offer is not None
        world.decide(world.job_id, "approve", by, permit=offer)
    assert world.is_granted()


by_either = pytest.mark.parametrize("by", ["user", "ken"])


@by_either
def test_a_yes_covers_its_conversation_and_its_subagents_only(world: PermitWorld, by: str) -> None:
    """Each use is in the log, and the log verifies also after the jobs are erased."""
    cover(world, "shopctl status", by)
    assert [runs(world, "shopctl logs", name) for name in ("chat", "chat/sub", "chat2", None)] == [
        True,
        True,
        False,
        False,
    ]
    assert not runs(world, "shopctl delete web")
    given = world.last("agent.permits", PermitGiven)
    assert (given.is_from_user, given.given_by) == (by == "user", [] if by == "user" else ["ken"])
    assert [used.job_id for used in world.events("agent.permits", PermitUsed)] == ["j2", "j3"]
    assert world.verify().clean
    with closing(SignedLog(world)) as log:
        assert (log.check("j2").faults, verify_as_stranger(log.records).faults) == ([], [])
    for job_id in ("j1", "j2"):
        world.erase(job_id)
    assert world.verify().faults == []


def test_a_plain_approval_covers_nothing_else(world: PermitWorld) -> None:
    """A reviewer must choose the second button."""
    runs(world, "shopctl status")
    world.decide(world.job_id, "approve", "ken")
    assert not runs(world, "shopctl status")


@pytest.mark.parametrize("changes", [{"conversation_only": False}, {"lasts_sec": 86_400}, {"uses_max": 501}])
def test_the_wide_scopes_cannot_be_taken_for_longer(world: PermitWorld, changes: dict[str, Any]) -> None:
    """The desk refuses such a verdict."""
    runs(world, "shopctl status")
    offer = world.request("j1").conversation_permit
    assert offer is not None
    world.decide("j1", "approve", "ken", permit=msgspec.structs.replace(offer, **changes))
    assert (world.last("approval.events", Refused).code, world.is_granted()) == ("beyond_permit", False)


def test_it_ends_with_its_uses_its_time_and_a_revocation(tmp_path: Path) -> None:
    """An agent names its own conversations, so it could otherwise keep one for ever."""
    limits = "permits: { ask_once: true, uses_max: 2, conversation_sec: 600 }"
    world = make_permit_world(tmp_path, draft_coding_files() | {"bundle.yaml": limits})
    cover(world, "a status", "user")
    assert [runs(world, "a logs") for _ in range(3)] == [True, True, False]
    cover(world, "b status", "user")
    world.command_permit("revoke", world.last("agent.permits", PermitGiven).permit_id)
    assert not runs(world, "b logs")
    cover(world, "c status", "user")
    world.log.clock_ms += 601_000
    assert not runs(world, "c logs")


@pytest.mark.parametrize("how", ["deny", "declined", "prompted"])
def test_a_denial_ends_what_was_covered_in_that_conversation(world: PermitWorld, how: str) -> None:
    """After Claude Code's prompt, a job that ends without the user's yes is a denial."""
    cover(world, "shopctl status", "user")
    runs(world, "shopctl delete web", "other")
    world.decide(world.job_id, "deny", "ken")
    assert runs(world, "shopctl logs")
    runs(world, "shopctl delete db", user_can_confirm=how != "deny")
    if how == "deny":
        world.decide(world.job_id, "deny", "ken")
    else:
        world.answer(how)
    if how == "prompted":
        world.complete()
    assert (runs(world, "shopctl logs"), world.list_ends()) == (False, ["denied"])
    assert world.verify().clean


def test_a_prompt_covers_nothing_until_its_user_has_said_yes(world: PermitWorld) -> None:
    """Claude Code gets the grant before it asks."""
    runs(world, "shopctl status", user_can_confirm=True)
    world.answer("prompted")
    assert world.events("agent.permits", PermitGiven) == []
    world.answer("confirmed")
    assert runs(world, "shopctl logs")


def test_a_users_yes_covers_no_job_that_the_user_could_not_confirm(tmp_path: Path) -> None:
    """Here a worker runs another tool of the same server, under the same rule."""
    files = draft_coding_files()
    remote = (
        "- { topics: [job.coding.remote], pool: default, effects: { command: shell }, workspace: /home/dev/shop }\n"
    )
    actions = files["actions.yaml"].replace("actions:\n", f"actions:\n  {remote}", 1)
    rules = files["coding.yaml"].replace('["job.coding.bash"]', '["job.coding.bash", "job.coding.remote"]')
    for by, is_covered in (("user", False), ("ken", True)):
        (tmp_path / by).mkdir()
        world = make_permit_world(tmp_path / by, files | {"actions.yaml": actions, "coding.yaml": rules})
        cover(world, "shopctl status", by)
        decision = world.call("coding.remote", {"command": "shopctl logs"}, correlation_id="chat")
        assert bool(decision.permit_ids) == is_covered


@pytest.mark.parametrize("options", [{"risk_tags": ["prod"]}, {"ask": "please look"}], ids=["tag", "question"])
def test_an_agent_that_flags_its_call_still_gets_a_person(world: PermitWorld, options: dict[str, Any]) -> None:
    """What an agent chooses can only restrict it."""
    cover(world, "shopctl status", "ken")
    assert not runs(world, "shopctl logs", **options)


def test_the_gate_remembers_the_files_of_each_conversation(world: PermitWorld) -> None:
    """Erasing the job that wrote a file changes no later decision."""
    assert runs(world, "echo 'print(1)' > a.py")

    def forget_marks(event: Decision) -> Decision:
        assert event.reading is not None
        return msgspec.structs.replace(event, reading=msgspec.structs.replace(event.reading, file_marks=[]))

    assert verify_with_changed_event(world, Decision, forget_marks).faults
    assert [runs(world, "python a.py", name) for name in ("chat", "other")] == [False, True]
    assert not runs(world, "rm a.py")  # the write has no result yet
    world.complete("j1")
    assert [runs(world, "rm ./a.py", name) for name in ("other", "chat")] == [False, True]
    assert world.verify().clean
    world.erase("j1")
    assert world.verify().faults == []


def test_after_too_many_files_every_script_counts_as_written(world: PermitWorld, monkeypatch: Any) -> None:
    """Otherwise an agent could push its script out of the gate's memory."""
    monkeypatch.setattr(facts, "FILE_MARKS_MAX", 4)
    assert runs(world, "ls > a; ls > b; ls > c; echo x > evil.py")
    assert not runs(world, "python evil.py")
    assert world.last("job.decisions", Decision).agent_id == AGENT


def test_a_denied_write_does_not_make_a_file_the_conversations_own(world: PermitWorld) -> None:
    """The file was intact after the denial, and `rm` then deleted it without a question."""
    assert not runs(world, "echo x > customers.csv; shopctl list")
    world.decide(world.job_id, "deny", "ken")
    assert not runs(world, "rm customers.csv")


def test_permits_are_suspended_while_a_prompt_has_no_answer(world: PermitWorld) -> None:
    """Claude Code reports a no only at the end of its turn, and the agent went on under the permit until then."""
    cover(world, "shopctl status", "user")
    runs(world, "shopctl delete web", user_can_confirm=True)
    prompted, job_hash = world.job_id, world.get_decision().job_hash
    world.answer("prompted")
    assert not runs(world, "shopctl logs")
    world.answer("confirmed", job_id=prompted, job_hash=job_hash)
    assert runs(world, "shopctl logs web")
    assert world.verify().clean


def test_the_bundle_can_turn_it_off_for_a_drafted_policy(tmp_path: Path) -> None:
    """The `true` that a draft writes into `actions.yaml` used to win."""
    world = make_permit_world(tmp_path, draft_coding_files() | {"bundle.yaml": "permits: { ask_once: false }"})
    runs(world, "shopctl status")
    assert world.request("j1").conversation_permit is None


@by_either
def test_the_end_of_a_conversation_ends_its_permits(world: PermitWorld, by: str) -> None:
    """A program that uses the same id again, such as one for each customer, used to inherit the approvals."""
    cover(world, "shopctl status", by)
    for sender, conversation, is_covered in ((AGENT, "other", True), ("nobody", "chat", True), (AGENT, "chat", False)):
        event = ConversationEnded(agent_id=AGENT, conversation=conversation)
        world.signed(agent_key(sender), "job.intents", AGENT, event)
        world.run()
        assert runs(world, "shopctl logs") == is_covered
    ended = world.last("agent.permits", PermitEnded)
    assert (ended.end, ended.by, ended.reason) == ("revoked", f"agent/{AGENT}", "its conversation has ended")
    assert world.verify().faults == []


def test_a_permit_has_ended_once_the_policy_no_longer_asks_once(world: PermitWorld) -> None:
    """`permits list` used to show it as active, although it no longer covered anything."""
    cover(world, "shopctl status", "user")
    given = world.last("agent.permits", PermitGiven)
    policies = [draft_coding_files() | {"bundle.yaml": f"permits: {{ ask_once: {on} }}"} for on in ("true", "false")]
    ends = [find_outside_end(given, compile_bundle(parse_bundle(files)), ControlState()) for files in policies]
    assert ends == [None, "rule_changed"]


def test_a_permit_does_not_outlast_lower_limits(world: PermitWorld) -> None:
    """It used to keep the 500 uses that it was given."""
    cover(world, "shopctl status", "user")
    policy = compile_bundle(parse_bundle(draft_coding_files() | {"bundle.yaml": "permits: { uses_max: 3 }"}))
    assert find_outside_end(world.last("agent.permits", PermitGiven), policy, ControlState()) == "rule_changed"
