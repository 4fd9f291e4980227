"""`verify` checks probes and a model's authority without the steps, so it also finds what a faulty step has written."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from sluicegate.processors.desk import probes, scores
from sluicegate.processors.verify.checkpoint import Checkpoint, decode_checkpoint, encode_checkpoint
from sluicegate.processors.verify.verifier import READ_WHOLE, Verifier
from sluicegate.schemas import events as ev
from sluicegate.streams.log.copy import write_copy
from tests.support.fixtures.clickhouse import sample
from tests.support.references.second_checker import Checker, load_schemas
from tests.support.worlds.model_jobs import QUICK_MODEL, build_model_jobs
from tests.support.worlds.probe_world import ProbeWorld, build_measured_world, probe_files
from tests.support.worlds.tree_world import list_public_keys
from tests.support.worlds.world import CODEC, MASTER, OPERATORS, TENANT


class Auditor:
    """Verifies a growing log, each time from the last checkpoint."""

    def __init__(self, world: ProbeWorld) -> None:
        self.world, self.since = world, Checkpoint(TENANT, 3)

    def verify(self, unread: str = "") -> set[str]:
        """Return the kinds of fault. The new records of the Kafka topic ``unread`` are left to the next run."""
        new = [
            one
            for one in self.world.records()
            if one.topic != unread
            and (one.topic in READ_WHOLE or one.offset >= self.since.ends.get((one.topic, one.partition), 0))
        ]
        ends = self.since.ends | {(one.topic, one.partition): one.offset + 1 for one in new}
        keys, secret = list_public_keys(self.world), self.world.audit_master
        verifier = Verifier(CODEC, TENANT, 3, MASTER, dict(OPERATORS), services=keys, audit_master=secret)
        report = verifier.run(new, ends, self.since)
        self.since = decode_checkpoint(encode_checkpoint(verifier.checkpoint(), MASTER), MASTER)
        return {fault.kind for fault in report.faults}


def test_an_honest_log_is_clean() -> None:
    """It has every way in which a model can touch a job."""
    assert build_model_jobs()[0].verify().faults == []


@pytest.mark.slow
def test_the_second_checker_agrees(tmp_path: Path) -> None:
    """It shares no code with `verify`."""
    write_copy(tmp_path / "log", TENANT, 3, {}, build_measured_world().records())
    assert Checker(tmp_path / "log", load_schemas()).run().faults == []


def test_a_checkpoint_carries_what_is_open_and_forgets_the_rest() -> None:
    """A probe, a sign-off and a request each begin before a checkpoint and end after it."""
    world = ProbeWorld(probe_files({"rate": 1}, QUICK_MODEL))
    auditor, probe = Auditor(world), world.next_probe()
    assert auditor.verify() == set()
    world.review(probe)
    assert auditor.verify(unread="approval.verdicts") == set()
    sign_off = world.earn()
    assert auditor.verify() == set()
    world.review(sign_off)
    state = world.refund()
    assert auditor.verify() == set()
    world.answer(state)
    world.wait(40 * 86_400)
    world.answer(world.refund())
    assert auditor.verify() == set()
    assert (auditor.since.probes.planted, auditor.since.probes.requests) == ({}, {})


@pytest.mark.parametrize(
    ("topic", "name", "field"),
    [
        ("job.grants.default", "Grant", "request_id"),
        ("approval.resolutions", "Resolution", "request_id"),
        ("approval.resolutions", "Question", "request_id"),
        ("agent.permits", "PermitGiven", "permit_id"),
    ],
)
def test_nothing_may_follow_from_a_probe(topic: str, name: str, field: str) -> None:
    """The probe has ended before the checkpoint."""
    world = ProbeWorld(probe_files({"rate": 1}))
    world.review(probe := world.next_probe())
    auditor = Auditor(world)
    assert auditor.verify() == set()
    world.write_unsigned(topic, "deployer", sample(name, **{field: probe.request_id}))
    assert "probe_effect" in auditor.verify()


@pytest.mark.parametrize(
    ("reveals", "fault"),
    [([], "without being revealed"), ([{}, {}], "revealed twice"), ([{}, {"request_id": "other"}], "no such probe")],
)
def test_a_result_is_neither_dropped_nor_invented(
    monkeypatch: pytest.MonkeyPatch, reveals: list[dict[str, Any]], fault: str
) -> None:
    """The replay runs the same faulty desk, so it finds nothing."""
    journal_end = probes._journal_end

    def reveal(ctx: Any, probe: ev.ProbePlanted, **results: Any) -> None:
        for changes in reveals:
            journal_end(ctx, replace(probe, **changes), **results)

    monkeypatch.setattr(probes, "_journal_end", reveal)
    world = ProbeWorld(probe_files({"rate": 1}))
    world.review(world.next_probe())
    assert [(one.kind, fault in one.message) for one in world.verify().faults] == [("probe_result", True)]


def test_trust_needs_a_persons_approval(monkeypatch: pytest.MonkeyPatch) -> None:
    """A faulty desk trusts the model although the sign-off was denied."""
    apply = scores.apply_sign_off
    monkeypatch.setattr(scores, "apply_sign_off", lambda ctx, request, _: apply(ctx, request, "approved"))
    world = ProbeWorld(probe_files(model=QUICK_MODEL))
    world.review(world.earn(), "deny")
    world.answer(world.refund())
    assert [(one.kind, "no person" in one.message) for one in world.verify().faults] == [("model_authority", True)]
