"""People can correct the finding of an audit, and it takes two of them to do so in the agent's favour."""

from __future__ import annotations

from contextlib import closing
from typing import Any

import pytest
from msgspec.structs import replace

from sluicegate.processors.desk import corrections
from sluicegate.processors.reports.samples import read_audits
from sluicegate.schemas import events as ev
from sluicegate.testing import Gate, VerdictRefused
from tests.support.policies.audits import LEVELS, build_corrected_world, correct, files, find, refusal, run
from tests.support.worlds.forged_proofs import forge
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import CODEC, World


def list_findings(world: World) -> list[str]:
    return [event.finding for event in world.events("agent.audits", ev.Finding)]


def get_counts(world: World) -> tuple[int, int]:
    score = world.last("job.decisions", ev.ScoreChanged).score
    return score.successes, score.errors


def test_a_reviewer_who_marked_the_wrong_sample_needs_a_colleague() -> None:
    """Sending the correction twice does not replace the second person."""
    rules = "rules: [{ match: { topics: ['*'] }, decision: allow }]"
    audit = "audit: { sampling: { rate: 1.0, strategy: uniform } }"
    gate = Gate({"rules.yaml": rules, "audit.yaml": audit}, agents=["bot"], reviewers=["ken", "mei"])
    gate.handles("job.*")(lambda _: "done")
    gate.submit("job.ticket.close", {})
    (sample,) = gate.requests()
    gate.deny(sample, "ken", "a slip", choice="harmful")
    gate.approve(sample, "ken", choice="correct")
    with pytest.raises(VerdictRefused, match="already_voted"):
        gate.approve(sample, "ken", choice="correct")
    assert len(gate.events(ev.Finding)) == 1
    gate.approve(sample, "mei", choice="correct")
    assert [(one.finding, one.replaces) for one in gate.events(ev.Finding)] == [
        ("harmful", None),
        ("correct", "harmful"),
    ]


def test_the_score_and_the_report_follow_each_correction() -> None:
    """One person can make a finding worse, and the job counts once throughout."""
    world = build_corrected_world()
    assert get_counts(world) == (1, 0)
    for finding in ("wrong", "harmful"):
        correct(world, "j1", finding, "mia")
        assert (list_findings(world)[-1], get_counts(world)) == (finding, (0, 1))
    for person in ("mia", "ken"):
        correct(world, "j1", "correct", person)
    (job,) = read_audits(reversed(world.records()), CODEC, (0, 2**60)).drawn
    assert (job.wrong, get_counts(world), world.verify().faults) == (False, (1, 0), [])


def test_a_correction_does_not_undo_a_failure() -> None:
    """The job was an error before anybody checked it."""
    world = World(files(**{"levels.yaml": LEVELS}))
    run(world, "j1", "job.deploy", succeeded=False)
    find(world, "j1", "wrong")
    for person in ("ken", "mia"):
        correct(world, "j1", "correct", person)
    assert (list_findings(world), world.events("job.decisions", ev.ScoreChanged)) == (["wrong", "correct"], [])


@pytest.mark.parametrize(
    ("person", "fields", "days", "code"),
    [
        ("rosa", {}, 0, "own_agent"),
        ("ken", {}, 0, "own_approval"),
        ("mia", {"revision_number": 0}, 0, "bad_finding"),
        ("mia", {"reason": " "}, 0, "incomplete"),
        ("mia", {"severity": None}, 0, "incomplete"),
        ("mia", {}, 30, "no_finding"),
    ],
)
def test_a_correction_is_checked_like_a_finding(person: str, fields: dict[str, Any], days: int, code: str) -> None:
    """Rosa owns the agent, and Ken has approved the job."""
    world = World(files())
    run(world, "j1", "job.ask.first")
    find(world, "j1", "correct", "mia")
    world.log.advance(days * 86_400_000)
    correct(world, "j1", "wrong", person, **fields)
    assert (refusal(world), list_findings(world)) == (code, ["correct"])


def test_a_proof_shows_both_signatures_of_a_correction(monkeypatch: pytest.MonkeyPatch) -> None:
    """A desk that lets one person clear the agent fails both the proof and the replay."""
    world = build_corrected_world()
    with closing(SignedLog(world)) as log:
        assert log.check("j1").faults == []
    with closing(forge(world, ev.Finding, lambda finding: replace(finding, note="invented"), 1)) as log:
        assert "is not signed by the people whom it needs" in str(log.check("j1").faults)
    with monkeypatch.context() as patch:
        patch.setattr(corrections, "FINDINGS", ev.FINDINGS[::-1])
        dishonest = build_corrected_world()
    with closing(SignedLog(dishonest)) as log:
        assert "is not signed by the people whom it needs" in str(log.check("j1").faults)
    assert dishonest.verify().faults
