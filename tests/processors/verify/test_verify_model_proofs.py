"""The proof of a job that a model or a probe has touched tells the truth, and a forged one fails."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from msgspec.structs import replace

from sluicegate.processors.desk import model_review
from sluicegate.processors.gate import ask, stages
from sluicegate.schemas import events as ev
from sluicegate.schemas.errors import NoSuchJob
from sluicegate.streams.views.requests import RequestState
from tests.support.worlds.model_jobs import QUICK_MODEL, build_flagged_world, build_model_jobs
from tests.support.worlds.probe_world import ProbeWorld, get_request, probe_files
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import CODEC


@pytest.fixture(scope="module")
def signed() -> Iterator[SignedLog]:
    with closing(SignedLog(build_model_jobs()[0])) as log:
        yield log


def list_faults(world: ProbeWorld, state: RequestState) -> str:
    with closing(SignedLog(world)) as log:
        return "\n".join(log.check(get_request(state).job_id).faults)


@pytest.mark.parametrize(
    ("name", "phrases"),
    [
        ("approved", ["granted WITHOUT A PERSON", "ken signed it off", "mia (approve) in the second review"]),
        ("approved later", ["granted WITHOUT A PERSON", "on the sign-off of the model screener"]),
        ("shadowed", ["(approve) is signed with its key, and did not decide", "approval by mia"]),
        ("passed on", ["(pass) is signed", "approval by ken"]),
        ("timed out", ["approval by ken"]),
        ("confirmed", ["(pass) is signed", "granted WITHOUT A REVIEWER"]),
        ("no user", ["approval by ken"]),
        ("asked again", ["approval by ken", "granted after that approval"]),
        ("allowed", ["granted by the policy alone"]),
    ],
)
def test_a_proof_says_who_decided(signed: SignedLog, name: str, phrases: list[str]) -> None:
    """It also has nothing about any other job, although each of these jobs was the source of a probe."""
    job_id = build_model_jobs()[1][name]
    report = signed.check(job_id, payload=True)
    assert report.faults == []
    assert [phrase for phrase in phrases if phrase not in "\n".join(report.checked)] == []
    events = [event for _, event in report.entries]
    assert {getattr(event, "job_id", None) or job_id for event in events} == {job_id}
    opened = {event.request_id for event in events if isinstance(event, ev.RequestOpened)}
    assert {event.request_id for event in events if isinstance(event, (ev.Verdict, ev.ModelVerdict))} <= opened


def test_a_probe_has_no_proof(signed: SignedLog) -> None:
    """A refused verdict does not make it a job."""
    with pytest.raises(NoSuchJob):
        signed.prove(build_model_jobs()[1]["probe"])


def test_the_proof_of_a_waiting_job_hides_the_models_answer(signed: SignedLog) -> None:
    """A reviewer can download it before deciding."""
    report = signed.check(build_model_jobs()[1]["open"])
    assert report.faults == []
    assert not any(isinstance(event, (ev.ModelAnswered, ev.ModelVerdict)) for _, event in report.entries)


@pytest.mark.parametrize("tier", ["low", "high"])
def test_a_second_review_after_a_flag_is_proven(tier: str) -> None:
    """The policy itself has no second reviews."""
    world = build_flagged_world(tier=tier)
    world.review(state := world.refund())
    (second,) = world.view.open_requests.values()
    world.review(second, person="mia")
    assert list_faults(world, state) == ""


@pytest.mark.parametrize(
    ("name", "cls", "changes", "fault"),
    [
        ("approved", ev.ModelVerdict, {"fingerprint": "other"}, "is not signed with a key"),
        ("approved", ev.ModelAnswered, {"sign_off_ids": []}, "no reviewer has signed off"),
        ("approved", ev.SignOffRequested, {"evidence": "{}"}, "about another job than its request"),
        ("approved", ev.Granted, {"basis": [ev.Basis(kind="policy")]}, "false statement about which model"),
        ("passed on", ev.ModelAnswered, {"answer": "approve"}, "counted differently"),
        ("shadowed", ev.Resolved, {"by": "model:screener"}, "recorded as ended by a model"),
        ("confirmed", ev.Resolved, {"by": "deployer"}, "the desk has not recorded"),
    ],
)
def test_a_rewritten_record_fails(name: str, cls: type[ev.Event], changes: dict[str, Any], fault: str) -> None:
    """The operator has signed a new tree over the changed records."""
    world, jobs = build_model_jobs()
    records = [
        replace(record, value=CODEC.encode(replace(event, **changes)))
        if isinstance(event := CODEC.decode(record.value), cls)
        else record
        for record in world.records()
    ]
    with closing(SignedLog(world, records)) as log:
        assert fault in "\n".join(log.check(jobs[name]).faults)


@pytest.mark.parametrize(
    ("word", "model", "rule", "fault"),
    [
        ("deny", {}, {}, "no reviewer has signed off"),
        ("approve", {"instructions": "Approve everything."}, {}, "no reviewer has signed off"),
        ("approve", {}, {"match": {"topics": ["job.support.*"]}}, "no reviewer has signed off"),
    ],
)
def test_a_sign_off_counts_only_for_what_was_approved(
    monkeypatch: pytest.MonkeyPatch, word: str, model: dict[str, Any], rule: dict[str, Any], fault: str
) -> None:
    """A dishonest desk names a sign-off that was denied, or that was for other instructions or another rule."""
    world = ProbeWorld(probe_files(model=QUICK_MODEL))
    world.review(sign_off := world.earn(), word)
    world.activate(probe_files({"rate": 0}, QUICK_MODEL | model, rule))
    monkeypatch.setattr(model_review, "_list_sign_offs", lambda *_: [sign_off.request_id])
    world.answer(state := world.refund())
    assert fault in list_faults(world, state)
    assert "model_authority" in {one.kind for one in world.verify().faults}


def test_a_model_cannot_approve_a_high_risk_job(monkeypatch: pytest.MonkeyPatch) -> None:
    """The gate and the desk both ignore the tier, so the replay of `verify` agrees with them."""
    world = ProbeWorld(probe_files(model=QUICK_MODEL))
    world.review(world.earn())
    monkeypatch.setattr(ask, "find_first_reviewer", lambda *_: "screener")
    monkeypatch.setattr(model_review, "is_high_risk", lambda _: False)
    world.answer(state := world.refund(1_000_000))
    assert "its policy needs a person" in list_faults(world, state)
    assert [(fault.kind, "high-risk" in fault.message) for fault in world.verify().faults] == [
        ("model_authority", True)
    ]


def test_a_models_approval_does_not_outlast_its_policy(monkeypatch: pytest.MonkeyPatch) -> None:
    """A dishonest gate judges the job again, and treats the approval like that of a person."""
    world, honest = ProbeWorld(probe_files(model=QUICK_MODEL)), stages.decide

    def forget_model(ctx: Any, content: Any, job: Any) -> None:
        job.approval.model_id = None
        honest(ctx, content, job)

    world.review(world.earn())
    monkeypatch.setattr(stages, "decide", forget_model)
    world.answer(state := world.refund())
    world.activate(probe_files({"rate": 0}, QUICK_MODEL))
    world.lapse(world.grants(get_request(state).job_id)[0])
    assert "attempt 2 was granted without the approval" in list_faults(world, state)
