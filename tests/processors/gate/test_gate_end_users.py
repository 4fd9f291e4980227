"""The gate knows who vouches for a job's end user, and keeps the users of one agent apart."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from msgspec.structs import replace

from sluicegate.clients.jobs.intents import build_intent
from sluicegate.processors.gate import permit_store, permits, read_outside, step
from sluicegate.schemas import events as ev
from sluicegate.schemas.end_users import NO_USER, EndUser, get_user
from sluicegate.schemas.session import Session
from sluicegate.testing.tenant import WORKERS
from tests.support.simulation.end_users import check_end_users
from tests.support.worlds.forged_proofs import forge
from tests.support.worlds.permit_world import AGENT, PermitWorld, draft_coding_files, make_permit_world
from tests.support.worlds.probe_world import ProbeWorld, get_request, probe_files
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.user_world import ANN, BOB, BUNDLE, UserWorld, sign_user
from tests.support.worlds.workflow_world import WorkflowWorld
from tests.support.worlds.world import TENANT, World, agent_key, policy_files

FILES = policy_files(**{"bundle.yaml": BUNDLE})
SEEDS_PER_BUG_MAX = 100


def submit_signed(world: World, token: str, **changes: Any) -> None:
    """Submit the job `j` with a signed request as the Kafka client does, while claiming the user `bob`."""
    options: dict[str, Any] = {
        "correlation_id": "room",
        "on_behalf_of": "bob",
        "session": Session(signed_request=token),
    }
    options |= {"payload_bytes_max": 1_000, "job_id": "j", "keys": world.keys, "now_ms": world.log.clock_ms}
    intent = build_intent(agent_key(AGENT), TENANT, AGENT, "1", "job.deploy.web", {}, **options)
    world.signed(agent_key(AGENT), "job.intents", AGENT, replace(intent, **changes))
    world.run()


def list_proof_faults(world: World, job_id: str) -> list[str]:
    with closing(SignedLog(world)) as log:
        return log.check(job_id).faults


@pytest.mark.parametrize("voucher", [None, agent_key(AGENT), WORKERS], ids=["nobody", "agent", "worker"])
@pytest.mark.parametrize("source", ["token", "front_end"])
def test_an_agent_cannot_authenticate_its_own_user(voucher: Any, source: Any) -> None:
    """Neither the agent's key nor that of a worker pool replaces the agent API's signature."""
    world = UserWorld().acting_for(EndUser("ann", source))
    world.voucher = voucher
    world.submit("j", "job.crm.read")
    assert (world.last("job.decisions", ev.Refused).job_id, world.grants("j"), world.verify().faults) == ("j", [], [])


def test_a_signed_user_wins_and_outlasts_its_token(tmp_path: Path) -> None:
    """The signed request may expire while the job waits, and the log still verifies after an erasure."""
    world = make_permit_world(tmp_path, FILES)
    submit_signed(world, sign_user("ann", exp=world.log.clock_ms // 1000 + 10))
    world.advance(60)
    world.decide("j", "approve")
    assert get_user(world.request("j")) == get_user(world.grants("j")[0]) == EndUser("ann", "front_end")
    world.erase("j")
    assert world.verify().faults == []


@pytest.mark.parametrize(
    ("claims", "changes"),
    [
        ({"exp": 1}, {}),
        ({"sub": "hall"}, {}),
        ({"aud": "other"}, {}),
        ({"key": Ed25519PrivateKey.from_private_bytes(bytes(32))}, {}),
        ({}, {"on_behalf_of": "bob"}),
        ({}, {"on_behalf_of": "bob", "user_source": "agent"}),
    ],
)
def test_a_signed_user_must_be_valid_and_be_the_user_of_the_intent(claims: Any, changes: Any) -> None:
    """Otherwise an agent could use Ann's words for a job of Bob's."""
    submit_signed(world := World(FILES), sign_user("ann", **claims), **changes)
    assert (world.last("job.decisions", ev.Refused).code, world.verify().faults) == ("malformed", [])


def test_a_job_id_of_one_user_is_refused_for_another() -> None:
    """Bob would otherwise be given the result of Ann's job."""
    world = World()
    for user in ("ann", "bob"):
        world.submit("j", "job.crm.read", on_behalf_of=user)
    assert world.last("job.decisions", ev.Refused).code == "id_reused"


def test_a_run_passes_its_user_on_only_if_the_agent_api_vouches_for_it() -> None:
    """The gate trusts a workflow's intents, so a forged trigger must start nothing."""

    class UserFlow(WorkflowWorld, UserWorld):
        user = ANN

    world = UserFlow()
    world.begin("honest")
    world.voucher = None
    world.begin("forged")
    decisions = world.events("job.decisions", ev.Decision)
    assert ({(one.run_id, get_user(one)) for one in decisions}, world.verify().faults) == ({("honest", ANN)}, [])


@pytest.mark.parametrize(
    ("denied", "then", "stands"),
    [(ANN, BOB, False), (ANN, EndUser("bob"), True), (ANN, NO_USER, True), (EndUser("ann"), BOB, True)],
)
def test_only_another_authenticated_user_is_free_of_a_denial(denied: EndUser, then: EndUser, stands: bool) -> None:
    """That holds both for the denied call and for the permits of its conversation."""
    world = UserWorld(draft_coding_files())
    world.acting_for(then).shell("shopctl orders", correlation_id="room")
    world.remember(conversation_only=True)
    world.acting_for(denied).shell("git push origin fix", correlation_id="room")
    world.decide("j2", "deny")
    again = world.acting_for(then).shell("git push origin fix", correlation_id="room")
    assert (again.decision == "DENY", world.list_ends() == ["denied"]) == (stands, stands)


def test_a_denial_in_a_subagent_ends_the_permits_of_its_parent() -> None:
    """The subagent can use them even if it does not name its parent in `conversation_id`."""
    world = PermitWorld(draft_coding_files())
    world.shell("shopctl orders", correlation_id="room", user_can_confirm=True)
    world.answer("confirmed")
    world.shell("git push origin fix", correlation_id="room/helper")
    world.decide("j2", "deny")
    assert world.list_ends() == ["denied"]


def test_a_denial_stands_for_an_agent_on_kafka() -> None:
    """The gate recognises the call by itself, and no model gets to approve it in another conversation."""
    world = ProbeWorld(probe_files(None, {"catch_rate_min": 0.5, "probe_rate": 1, "audit_rate": 0.001}))
    world.review(world.earn())
    world.answer(first := world.refund(90, "o-denied", correlation_id="room"), "pass")
    world.review(first, "deny")
    topic = world.last("job.decisions", ev.Decision).topic
    order = world.open_json(get_request(first).payload)["order"]
    world.send(topic, {"order": {"total_usd": 90.0, "id": order["id"]}}, "Try again", correlation_id="room")
    assert world.last("job.decisions", ev.Decision).decision == "DENY"
    assert not world.refund(90, "o-denied", correlation_id="hall").is_with_model


def test_evidence_rejects_a_user_for_whom_nobody_vouches(monkeypatch: pytest.MonkeyPatch) -> None:
    """A gate that skips the check is found out by `verify` and by the job's proof."""
    world = UserWorld().acting_for(ANN)
    world.submit("honest", "job.crm.read")
    world.voucher = None
    with monkeypatch.context() as patch:
        patch.setattr(step, "needs_countersignature", lambda *_: False)
        world.submit("forged", "job.crm.read")
    assert (list_proof_faults(world, "honest"), bool(world.verify().faults)) == ([], True)
    assert "the agent API has not signed" in " ".join(list_proof_faults(world, "forged"))


def test_a_proof_rejects_a_decision_that_upgrades_a_claimed_user() -> None:
    """The decision must repeat what the intent says."""
    (world := World()).submit("j", "job.crm.read", on_behalf_of="ann")
    with closing(forge(world, ev.Decision, lambda decision: replace(decision, user_source="token"))) as log:
        assert "its end user" in " ".join(log.check("j").faults)


def test_evidence_rejects_the_use_of_another_users_permit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ann's permit covers Ann's next job, but not Bob's."""
    world = UserWorld(draft_coding_files()).acting_for(ANN)
    world.shell("shopctl orders")
    world.remember()
    assert [world.acting_for(user).shell("shopctl orders").asks for user in (ANN, BOB)] == ["nobody", "reviewers"]
    with monkeypatch.context() as patch:
        patch.setattr(permits, "covers_user", lambda *_: True)
        assert world.shell("shopctl orders").permit_ids
    assert [bool(list_proof_faults(world, job_id)) for job_id in ("j2", "j4")] == [False, True]
    assert world.verify().faults


@pytest.mark.slow
@pytest.mark.parametrize(
    "rule",
    [
        "an agent cannot authenticate a user",
        "a denial stands in exactly its conversation",
        "a permit covers only its own user",
        "a denial ends its conversation's permits",
    ],
)
def test_the_simulation_finds_the_earlier_behaviour(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each property fails if the gate behaves as it did before it knew about end users."""
    list_permits = permit_store.list_conversation_permits

    def list_only_exact(ctx: Any, name: str) -> list[ev.PermitGiven]:
        return [given for given in list_permits(ctx, name) if given.covers_conversation and given.conversation == name]

    def hash_nothing(*_: object) -> str:
        return ""

    if "authenticate" in rule:
        monkeypatch.setattr(step, "needs_countersignature", lambda *_: False)
    elif "stands" in rule:
        monkeypatch.setattr(read_outside, "hash_call", hash_nothing)
    elif "covers" in rule:
        monkeypatch.setattr(permits, "covers_user", lambda *_: True)
    else:
        monkeypatch.setattr(permit_store, "list_conversation_permits", list_only_exact)
    with pytest.raises(AssertionError, match=f"breaks the rule that {rule}"):
        list(map(check_end_users, range(SEEDS_PER_BUG_MAX)))
