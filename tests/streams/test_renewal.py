"""After a renewal the former keys verify what they signed before, and nothing else."""

from __future__ import annotations

from contextlib import closing

import pytest

from sluicegate.schemas.errors import BadInput, NoSuchKey, SluicegateError
from sluicegate.schemas.events import Closed, GrantRefused, KeysRenewed, Refused
from sluicegate.schemas.key_ids import job_digits
from sluicegate.streams.control.members import ROOT_OPERATOR
from sluicegate.streams.keys.identity import Ed25519Signer
from sluicegate.streams.keys.renewals import build_former_id
from tests.support.worlds.login_world import FIRST_OPERATOR
from tests.support.worlds.renewal_world import NEXT_OPERATOR, RenewalWorld
from tests.support.worlds.tree_world import SignedLog, verify_as_stranger
from tests.support.worlds.world import MASTER, agent_key, ids, policy_files

THIEF = Ed25519Signer(ROOT_OPERATOR, b"t" * 32)


def test_a_request_from_before_is_approved_afterwards_and_all_verifies() -> None:
    """With both master keys, and with none."""
    world = RenewalWorld()
    world.submit("before", "job.deploy.web")
    world.renew()
    world.submit("after", "job.crm.read")
    world.decide("before", "approve")
    assert len(world.grants("before")) == len(world.grants("after")) == 1
    assert (world.verify().faults, world.verify().assumed) == ([], {})
    with closing(SignedLog(world)) as log:
        assert (verify_as_stranger(log.records).faults, log.check("before").faults) == ([], [])


def test_stolen_keys_count_no_more() -> None:
    """Not under the id under which they are still listed either."""
    world = RenewalWorld()
    world.renew()
    world.signed(agent_key("deployer", MASTER), "job.intents", "deployer", world.intent("j1", "job.crm.read"))
    world.run()
    assert world.last("job.decisions", Refused).code == "bad_signature"
    for stolen in (FIRST_OPERATOR, Ed25519Signer(build_former_id(ROOT_OPERATOR, 1), b"1" * 32)):
        world.operator = stolen
        world.command("pause")
        assert (result := world.state().last_result) is not None
        assert not result.accepted
    assert world.write_renewal(FIRST_OPERATOR) == "bad_signature"
    assert world.write_renewal(NEXT_OPERATOR) == "repeated"


def test_a_renewal_by_an_unknown_signer_is_not_called_overruled() -> None:
    """That sentence explains faults away, so only a holder of the tenant's keys may cause it."""
    world = RenewalWorld()
    assert world.write_renewal(Ed25519Signer("operator/stranger", b"s" * 32)) == "unknown_key"
    assert world.verify().overruled_ms == []


def test_a_thief_who_renews_first_stops_the_tenant_but_does_not_get_it() -> None:
    """Processes wait for keys that they do not have. The owner's own renewal then counts, and the thief's does not."""
    world = RenewalWorld()
    assert world.write_renewal(FIRST_OPERATOR, THIEF) == "unknown_key"
    with pytest.raises(SluicegateError, match="renew"):
        world.state().check_understood()
    world.renew()
    world.submit("j1", "job.crm.read")
    assert world.grants("j1")
    assert len(world.state().renewals_ms) == len(world.verify().overruled_ms) == 1


def run_job(world: RenewalWorld, job_id: str) -> None:
    world.submit(job_id, "job.deploy.web")
    world.decide(job_id, "approve")
    world.start(world.grants(job_id)[0])
    world.finish(world.grants(job_id)[0])


def make_overruled_world() -> RenewalWorld:
    """A job before a theft, and some under the thief's keys and policy. Then the owner has renewed the keys."""
    world = RenewalWorld()
    run_job(world, "before")
    world.replace_key_files(THIEF, b"t" * 32)
    assert world.write_renewal(FIRST_OPERATOR, THIEF) is None
    run_job(world, "stolen")
    world.activate(
        policy_files(**{"thief.yaml": "rules: [{id: never, match: {topics: ['*']}, decision: deny}]"}),
        sealing="AES-256-GCM",
    )
    world.submit("denied", "job.crm.read")
    assert not world.grants("denied")
    world.renew()
    return world


def test_only_what_was_decided_under_overruled_keys_is_a_fault() -> None:
    """Every later job of the same agent was one, too, so nobody could tell the thief's jobs from the others."""
    world = make_overruled_world()
    faults = world.verify().faults
    assert {fault.kind for fault in faults} == {"overruled", "snapshot"}
    assert {fault.message.split("`")[1] for fault in faults if fault.kind == "overruled"} == {"stolen", "denied"}
    run_job(world, "after")
    assert world.verify().faults == faults
    with closing(SignedLog(world)) as log:
        assert verify_as_stranger(log.records).faults == faults


def test_a_job_under_overruled_keys_has_no_proof() -> None:
    """The owner's new key vouched for it. A renewal that came too late to count takes no proof away."""
    world = make_overruled_world()
    assert world.write_renewal(FIRST_OPERATOR, THIEF) == "bad_signature"
    run_job(world, "after")
    with closing(SignedLog(world)) as log:
        assert log.check("before").faults == log.check("after").faults == []
        with pytest.raises(BadInput, match="overruled"):
            log.prove("stolen")


def test_a_renewal_that_no_process_follows_takes_no_proof_away() -> None:
    """The index of proofs took it for a thief's, although its `by` is not its signer."""
    world = RenewalWorld()
    ignored = KeysRenewed(command_id="c1", number=1, operator_key="", by="operator/other")
    world.signed(FIRST_OPERATOR, "control.commands", "everything", ignored)
    run_job(world, "honest")
    world.renew()
    with closing(SignedLog(world)) as log:
        assert log.check("honest").faults == []


@pytest.mark.parametrize("is_made_anew", [False, True])
def test_a_key_that_only_the_thief_has_spoils_no_later_job(is_made_anew: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """They worked in a copy of the run folder. The owner's store lacks that month, or has made its own since."""
    world = make_overruled_world()
    faults, get_leaf = world.verify().faults, world.keys.leaf

    def get_own_leaf(key_id: str) -> bytes:
        if job_digits("stolen") not in key_id:
            return get_leaf(key_id)
        if is_made_anew:
            return bytes(32)
        raise NoSuchKey(key_id)

    monkeypatch.setattr(world.keys, "leaf", get_own_leaf)
    run_job(world, "after")
    assert world.verify().faults == faults


def test_a_revoked_job_ends_although_no_worker_trusts_its_grant() -> None:
    """As the grant of a thief's gate. Without the revocation a forged copy must not end the real one."""
    world = RenewalWorld()
    world.submit("j1", "job.crm.read")
    (grant,) = world.grants("j1")
    refusal = GrantRefused(
        **ids(grant), worker_id="w1", granted_seq=grant.granted_seq, code="grant_unsigned", message=""
    )
    for outcomes in ([], ["withdrawn"]):
        world.write_unsigned("job.starts", grant.agent_id, refusal)
        world.run()
        assert [closed.outcome for closed in world.events("job.decisions", Closed)] == outcomes
        world.command("revoke")
    with closing(SignedLog(world)) as log:
        assert (world.verify().faults, log.check("j1").faults) == ([], [])
