"""`verify` after an erasure: events are recomputed from their recorded facts, and tampering is still found."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

import msgspec
import pytest

from sluicegate.processors.base.context import PAYLOAD_ERASED
from sluicegate.schemas.events import (
    ApprovalRequest,
    Closed,
    Command,
    Decision,
    Granted,
    Held,
    Quarantined,
    Refused,
    Result,
)
from sluicegate.schemas.sealing import AES_256_GCM
from sluicegate.streams.keys.store import KeyStore, StoreKeyring
from tests.support.worlds.erasure_world import (
    FILES,
    PHASES,
    ErasureWorld,
    breached,
    finish,
    make_erasure_world,
    make_finished_job,
    make_granted_job,
    make_held_job,
    make_quarantined_job,
    make_waiting_job,
    pay,
    verify_with_changed_event,
)
from tests.support.worlds.world import agent_key, policy_files


@pytest.fixture
def world(tmp_path: Path) -> ErasureWorld:
    return make_erasure_world(tmp_path)


@pytest.mark.parametrize("phase", PHASES)
@pytest.mark.parametrize("whose", ["job", "agent"])
def test_the_log_verifies_after_an_erasure(world: ErasureWorld, phase: Any, whose: str) -> None:
    """In every phase, decisions are recomputed from their facts and counted separately."""
    phase(world)
    assert world.verify().clean
    world.erase("j1") if whose == "job" else world.erase(agent="deployer")
    report = world.verify()
    assert report.faults == []
    if phase is not make_held_job:
        assert report.erased["Decision"] == 1
        assert "Decision" not in report.recomputed


@pytest.mark.parametrize(
    ("choice", "word"), [("release", "approve"), ("release_redacted", "approve"), ("destroy", "deny")]
)
def test_what_people_released_is_verified_after_an_erasure(world: ErasureWorld, choice: str, word: Any) -> None:
    """Released outputs are accepted as recorded. Destroying needs no key, before or after the erasure."""
    make_quarantined_job(world)
    world.decide("j1", word, choice=choice)
    world.erase("j1")
    assert world.verify().faults == []


@pytest.mark.parametrize(
    ("choice", "word"), [("release", "approve"), ("release_redacted", "approve"), ("destroy", "deny"), ("", "")]
)
def test_an_output_held_for_a_breach_is_verified_after_an_erasure(world: ErasureWorld, choice: str, word: Any) -> None:
    """A breach has its own events, so `verify` needs no content to recompute the quarantine."""
    breached(world)
    if word:
        world.decide("j1", word, choice=choice)
    world.erase("j1")
    assert world.verify().faults == []
    report = verify_with_changed_event(
        world, Quarantined, lambda event: msgspec.structs.replace(event, rule="other", reason="x")
    )
    assert any("`rule`, `reason`" in fault.message for fault in report.faults)


def test_a_quarantine_for_a_breach_without_a_breach_event_is_a_fault(world: ErasureWorld) -> None:
    """The log must contain the breach that the quarantine names."""
    make_quarantined_job(world)
    world.erase("j1")
    report = verify_with_changed_event(world, Quarantined, lambda event: msgspec.structs.replace(event, rule="breach"))
    assert any(fault.kind == "differs" and "`rule`" in fault.message for fault in report.faults)


@pytest.mark.parametrize("released", [False, True])
def test_a_result_must_be_encrypted_with_the_key_of_its_job(world: ErasureWorld, released: bool) -> None:
    """An output under another key would survive the erasure of the job."""
    if released:
        make_quarantined_job(world)
        world.decide("j1", "approve", choice="release")
    else:
        make_finished_job(world)
    world.erase("j1")

    def moved(event: Result) -> Result:
        assert event.output is not None
        key_id = event.output.key_id[:-10] + "0" * 10
        return msgspec.structs.replace(event, output=msgspec.structs.replace(event.output, key_id=key_id))

    assert any("`output`" in fault.message for fault in verify_with_changed_event(world, Result, moved).faults)


def test_a_hash_mismatch_is_accepted_as_recorded_after_an_erasure(world: ErasureWorld) -> None:
    """Hash and size cannot be checked without the output."""
    make_granted_job(world)
    grant = world.grants("j1")[-1]
    world.start(grant)
    world.finish(grant, b'{"ok":true}', output_hash="0" * 64)
    assert world.last("job.results", Refused).code == "hash_mismatch"
    world.erase("j1")
    report = world.verify()
    assert (report.faults, report.as_recorded) == ([], {"Refused": 1})


def test_a_repeated_answer_and_a_used_id_are_verified_after_an_erasure(world: ErasureWorld) -> None:
    """Events that depend only on hashes are recomputed without the content."""
    make_waiting_job(world)
    pay(world)
    pay(world, amount=7)
    assert world.last("job.decisions", Refused).code == "id_reused"
    world.erase("j1")
    report = world.verify()
    assert report.faults == []
    assert report.recomputed["Repeated"] == 1, "the answer to a retry does not depend on the payload"


@pytest.mark.parametrize("before", [True, False])
def test_an_edited_job_that_is_held_is_verified(world: ErasureWorld, before: bool) -> None:
    """Its hash is in the journal. An erasure before the grant ends the job; a later one leaves the grant valid."""
    make_waiting_job(world)
    sealed = world.keys.seal(b'{"amount":40}', bytes(16), world.request("j1").payload.key_id)
    world.command("pause", "agent:deployer")
    world.decide("j1", "approve", edits=sealed, edited=["amount"])
    assert world.last("job.decisions", Held).job_hash != world.request("j1").job_hash
    if before:
        world.erase("j1")
        assert world.verify().faults == []
    world.command("resume", "agent:deployer")
    world.advance(6)
    if before:
        assert (world.last("job.decisions", Closed).reason or "").startswith(PAYLOAD_ERASED)
    else:
        assert world.grants("j1")
        world.erase("j1")
    assert world.verify().faults == []


def test_failed_edits_are_accepted_as_recorded_after_an_erasure(world: ErasureWorld) -> None:
    """Why the edit failed cannot be checked without the payload. The outcome is still compared."""
    make_waiting_job(world)
    sealed = world.keys.seal(b'["amount"]', bytes(16), world.request("j1").payload.key_id)
    world.decide("j1", "approve", edits=sealed, edited=["amount"])
    assert world.last("job.decisions", Closed).outcome == "denied"
    world.erase("j1")
    report = world.verify()
    assert (report.faults, report.as_recorded) == ([], {"Closed": 1})


def test_a_denial_by_schema_is_accepted_as_recorded_after_an_erasure(world: ErasureWorld) -> None:
    """The facts do not show a schema mismatch. The decision is counted separately, and its effects are compared."""
    pay(world, amount="x", final=False)
    world.submit("j2", "job.pay.out", b'{"amount":"x"}')
    assert "payload does not match its schema" in world.last("job.decisions", Decision).reason
    world.erase("j2")
    report = world.verify()
    assert (report.faults, report.as_recorded) == ([], {"Decision": 1})


@pytest.mark.parametrize("payload", [b"{", b'{"amount":1,"amount":2}'])
def test_a_malformed_payload_refusal_is_accepted_as_recorded_after_an_erasure(
    world: ErasureWorld, payload: bytes
) -> None:
    """The reason for the refusal cannot be checked without the payload."""
    world.submit("j1", "job.pay.out", payload)
    assert world.last("job.decisions", Refused).code == "malformed"
    world.erase("j1")
    report = world.verify()
    assert (report.faults, report.as_recorded) == ([], {"Refused": 1})


def test_an_edited_job_is_verified_after_an_erasure(world: ErasureWorld) -> None:
    """The edited payload's hash is accepted as recorded. The approvers and constraints are recomputed."""
    make_waiting_job(world)
    key_id = world.request("j1").payload.key_id
    sealed = world.keys.seal(b'{"amount":40}', bytes(16), key_id)
    world.decide("j1", "approve", edits=sealed, edited=["amount"])
    assert world.last("job.decisions", Granted).submitted_hash
    world.erase("j1")
    report = world.verify()
    assert report.faults == []
    assert report.as_recorded["Granted"] == 1


@pytest.mark.parametrize("payload", [{"amount": 950}, {"final": True}, {"amount": True}, {"amount": "x"}, {"final": 1}])
def test_decisions_are_recomputed_from_every_kind_of_fact(world: ErasureWorld, payload: dict[str, Any]) -> None:
    """Covers numbers, booleans, missing values and wrong types. A recorded 1 is read as true where only that fits."""
    pay(world, **payload)
    world.erase("j1")
    report = world.verify()
    assert report.faults == []
    assert "Decision" not in report.recomputed


def test_what_comes_after_an_erased_job_is_still_recomputed(world: ErasureWorld) -> None:
    """Windows and scores continue. Only `retry_count` depends on the erased payload and is accepted as recorded."""
    counts = []
    for number in range(6):
        pay(world, f"j{number}", n=number // 5)
        facts = world.last("job.decisions", Decision).facts
        counts += [fact.value for fact in facts if fact.name == "retry_count"]
        if number in (1, 2):
            world.decide(f"j{number}", "approve")
            finish(world, {"ok": True}, f"j{number}")
    assert counts == [0, 1, 0, 0, 1, 0]
    world.erase("j1")
    assert world.verify().faults == []
    world.erase("j0")
    assert world.verify().faults == []
    world.erase(agent="deployer")
    assert world.verify().faults == []


def test_a_refusal_at_the_limit_of_requests_is_verified(world: ErasureWorld) -> None:
    """The refusal depends on the erased amount, so it records the reading, and `verify` judges that again."""
    world.activate(policy_files(**{**FILES, "bundle.yaml": "version: v9"}), sealing=AES_256_GCM, open_requests_max=1)
    for number in range(2):
        pay(world, f"j{number}", amount=100 + number)
    assert world.last("job.decisions", Refused).reading is not None
    world.erase("j1")
    assert world.verify().faults == []


def test_a_job_held_by_open_requests_max_is_verified(world: ErasureWorld) -> None:
    """Its decision is not written yet, or comes later in the log. Neither is a fault."""
    world.activate(
        policy_files(**{**FILES, "bundle.yaml": "version: v9"}),
        sealing=AES_256_GCM,
        open_requests_max=1,
    )
    world.command("pause", "agent:deployer")
    for number in range(3):
        pay(world, f"j{number}", amount=100 + number)
    world.command("resume", "agent:deployer")
    world.advance(6)
    assert world.last("job.decisions", Held).scope == "open_requests_max"
    world.erase("j1")
    assert world.verify().faults == []
    world.decide("j0", "deny")
    world.advance(61)
    assert world.last("approval.requests", ApprovalRequest).job_id == "j2"
    world.erase("j2")
    report = world.verify()
    assert report.faults == []
    assert report.as_recorded == {}, "a hold records its reading, so the rules are evaluated again"
    assert report.erased["Held"] == 4


# --- an erasure does not hide tampering


@pytest.mark.parametrize("payload", [{"amount": 950}, {"amount": 100}])
def test_a_decision_that_its_facts_do_not_give_is_found_after_an_erasure(
    world: ErasureWorld, payload: dict[str, Any]
) -> None:
    """An altered decision contradicts its recorded facts."""
    pay(world, **payload)
    world.erase("j1")
    assert world.verify().clean
    other = "ALLOW" if payload["amount"] == 950 else "DENY"
    report = verify_with_changed_event(world, Decision, lambda event: msgspec.structs.replace(event, decision=other))
    assert any(fault.kind == "differs" and "`decision`" in fault.message for fault in report.faults)


@pytest.mark.parametrize(
    ("cls", "field", "value"),
    [
        (Decision, "constraints", '{"max_runtime_sec":1}'),
        (Decision, "reason", "x"),
        (Decision, "job_hash", "0" * 64),
        (Granted, "constraints", '{"max_runtime_sec":1}'),
        (Granted, "start_by_ms", 1),
        (Quarantined, "output_hash", "0" * 64),
        (Quarantined, "expires_at_ms", 1),
        (Quarantined, "output_safety_decision", "ALLOW"),
    ],
)
def test_what_does_not_need_the_content_is_compared(
    world: ErasureWorld, cls: type[Any], field: str, value: Any
) -> None:
    """An altered field is a fault after an erasure as before it."""
    make_quarantined_job(world)
    world.erase("j1")
    report = verify_with_changed_event(world, cls, lambda event: msgspec.structs.replace(event, **{field: value}))
    assert not report.clean


@pytest.mark.parametrize("field", ["output_hash", "result_hash", "output"])
def test_an_output_that_was_let_through_whole_is_bound_by_its_hash(world: ErasureWorld, field: str) -> None:
    """If review changed nothing, the result must match the output, even when it cannot be decrypted."""
    make_granted_job(world)
    finish(world, {"ok": True})
    world.erase("j1")
    assert world.verify().clean
    value = None if field == "output" else "0" * 64
    report = verify_with_changed_event(world, Result, lambda event: msgspec.structs.replace(event, **{field: value}))
    assert not report.clean


@pytest.mark.parametrize("phase", PHASES)
def test_an_erasure_without_an_erase_command_is_a_fault(world: ErasureWorld, phase: Any) -> None:
    """Deleted keys count as erased only if the log has an `erase` command for that job."""
    phase(world)
    world.erase("j1", said=False)
    assert [fault.kind for fault in world.verify().faults if "no accepted `erase` command" in fault.message] == [
        "erased"
    ]
    world.command("erase", "job:another")
    assert not world.verify().clean
    world.command("erase", "job:j1")
    assert world.verify().faults == []


@pytest.mark.parametrize("topic", ["job.decisions", "job.results"])
def test_what_was_judged_after_its_key_was_gone_is_found(world: ErasureWorld, topic: str) -> None:
    """A gate that could not decrypt the payload must have invented its facts."""
    make_finished_job(world)
    world.erase("j1")
    later_ms = time.time_ns() // 1_000_000 + 3 * 3_600_000
    records = [
        msgspec.structs.replace(record, timestamp_ms=later_ms) if record.topic == topic else record
        for record in world.records()
    ]
    assert any("after it was erased" in fault.message for fault in world.verify(records).faults)


def test_an_unsigned_erase_command_does_not_count(world: ErasureWorld) -> None:
    """Deleting keys and writing an unsigned command is reported as a fault."""
    make_waiting_job(world)
    world.erase("j1", said=False)
    word = Command(command_id="c-x", kind="erase", scope="job:j1", by="operator/olga", reason="x")
    world.write_unsigned("control.commands", "job:j1", word)
    assert [fault.kind for fault in world.verify().faults] == ["erased"]


def test_an_erase_command_hides_nothing_while_the_key_exists(world: ErasureWorld) -> None:
    """A payload that can still be decrypted is recomputed in full."""
    pay(world, amount=950)
    world.command("erase", "job:j1", reason="x")
    report = verify_with_changed_event(world, Decision, lambda event: msgspec.structs.replace(event, facts=[]))
    assert not report.clean
    assert world.verify().recomputed["Decision"] == 1


def test_a_refusal_as_erased_is_a_fault_if_the_key_exists(world: ErasureWorld) -> None:
    """A gate cannot say that something is erased which is not."""
    intent = world.submit("j1", "job.pay.out", b'{"amount":100,"final":false}')
    world.erase("j1")
    world.signed(agent_key("deployer"), "job.intents", "deployer", intent)
    world.run()
    there = KeyStore(Path(world.store._database.name).parent / "other.db", make=True)
    type(world).keys = StoreKeyring(there, may_create=True)
    assert not world.verify().clean
