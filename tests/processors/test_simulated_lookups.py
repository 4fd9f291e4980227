"""No refund is granted on facts that are missing, old, or worse than a person has approved, in any order of events.

Each seed mixes changes of the database with late, repeated and failed answers, verdicts, edits, pauses, new policies
and waits. The check knows only the shop's written rules, what the database said, and what the reviewer was shown.
"""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any, Final

import pytest

from sluicegate.grants.lookups import fail
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.processors.gate import lookups
from sluicegate.schemas import events as ev
from sluicegate.testing.tenant import WORKERS
from tests.support.worlds.lookup_world import GOOD, RULES, LookupWorld, rule
from tests.support.worlds.world import CODEC

STEPS: Final = 60
SEEDS_PER_TEST: Final = 50
VALUES: Final[dict[str, list[Any]]] = {
    "amount_usd": [45.125, 80.125, 500.125, 900.125],
    "age_days": [3.125, 45.125, 90.125],
    "is_refunded": [False, False, False, True],
    "tier": ["basic", "basic", "vip"],
}
"""Any two numbers differ by more than the tenth that an approval tolerates, and occur nowhere else in the log."""
Facts = dict[str, Any] | None
"""What a lookup has answered; None if it has failed."""


def list_concerns(facts: Facts) -> dict[str, float]:
    """Return why the written rules ask a person, each with how bad it is."""
    if facts is None:
        return {"failed": 0}
    tests = {
        "amount_usd": facts["amount_usd"] > 100,
        "age_days": facts["age_days"] > 30,
        "tier": facts["tier"] == "vip",
    }
    return {name: 0 if name == "tier" else facts[name] for name, is_met in tests.items() if is_met}


class Simulation:
    """One seed. ``delivered`` has the answer to each question, and ``approved`` what each job's reviewer last saw."""

    def __init__(self, seed: int, folder: Path) -> None:
        self.random, self.world = random.Random(seed), LookupWorld(folder)
        self.database: dict[str, dict[str, Any]] = {}
        self.on_the_way: list[tuple[ev.LookupAnswer, Facts]] = []
        self.delivered: dict[str, Facts] = {}
        self.shown: dict[str, Facts] = {}
        self.approved: dict[str, Facts] = {}
        self.outdated: set[str] = set()
        self.checked_grants: set[str] = set()
        self.is_paused = False

    def run(self) -> None:
        moves = [self.submit, self.change_order, *[self.read, self.deliver] * 3, self.review, self.review]
        moves += [self.wait, self.pause_or_resume, self.publish]
        for _ in range(STEPS):
            self.random.choice(moves)(self.random.choice(self.world.jobs) if self.world.jobs else self.submit(""))
            self.check_new_events()

    def submit(self, _: str) -> str:
        if len(self.world.jobs) >= 4:
            return ""
        job = self.world.refund(None)
        self.database[job] = {name: self.random.choice(values) for name, values in VALUES.items()}
        return job

    def change_order(self, job: str) -> None:
        name = self.random.choice([*VALUES])
        self.database[job] = self.database[job] | {name: self.random.choice(VALUES[name])}

    def read(self, job: str) -> None:
        """A worker reads the database for the job's latest question. Its answer may arrive much later."""
        if self.world.questions(job):
            facts = self.database[job] if self.random.random() < 0.85 else None
            self.on_the_way.append((self.world.build_answer(job, facts or fail("no connection")), facts))

    def deliver(self, _: str) -> None:
        if not self.on_the_way:
            return
        answer, facts = self.on_the_way.pop(self.random.randrange(len(self.on_the_way)))
        record = self.world.signed(WORKERS, "job.intents", answer.agent_id, answer)
        self.world.run()
        notes = self.world.events("job.decisions", ev.Noted)
        if not any((note.cause.topic, note.cause.offset) == (record.topic, record.offset) for note in notes):
            assert answer.lookup_id not in self.delivered, "a second answer to one question has counted"
            self.delivered[answer.lookup_id] = facts

    def review(self, job: str) -> None:
        resolved = {one.request_id for one in self.world.events("approval.events", ev.Resolved)}
        if not (requests := self.world.requests(job)) or requests[-1].request_id in resolved:
            return
        self.outdate(job)
        self.approved[job] = self.shown[requests[-1].request_id]
        if requests[-1].editable and self.random.random() < 0.3:
            self.world.edit(job, order=f"o-{self.random.randrange(99)}")
        else:
            self.world.decide(job, "approve")

    def wait(self, _: str) -> None:
        self.world.advance(self.random.choice([2, 2, 15, 400]))

    def pause_or_resume(self, _: str) -> None:
        self.world.command("resume" if self.is_paused else "pause", "agent:deployer")
        self.is_paused = not self.is_paused

    def publish(self, _: str) -> None:
        self.outdate(*self.world.jobs)
        # The name is new each time, because `verify` reports a snapshot that was published twice.
        self.world.change(rules=[rule(self.world.new_id("other"), "deny", topic="job.other"), *RULES])

    def outdate(self, *jobs: str) -> None:
        """No answer to a question that was asked before now may lead to a grant."""
        self.outdated |= {question.lookup_id for job in jobs for question in self.world.questions(job)}

    def check_new_events(self) -> None:
        for job in self.world.jobs:
            question_id = next((one.lookup_id for one in self.world.questions(job)[::-1]), "")
            facts = self.delivered.get(question_id)
            for request in self.world.requests(job):
                self.shown.setdefault(request.request_id, facts)
            for grant in self.world.grants(job):
                if grant.grant_id not in self.checked_grants:
                    self.checked_grants.add(grant.grant_id)
                    assert question_id not in self.outdated, "old facts"
                    self.check_grant(grant, facts)

    def check_grant(self, grant: ev.Grant, facts: Facts) -> None:
        assert not self.is_paused, "paused"
        assert {fact.name: fact.value for fact in grant.facts}["amount_usd"] == (facts and facts["amount_usd"])
        assert not (facts and facts["is_refunded"]), "denied"
        if concerns := list_concerns(facts):
            assert grant.job_id in self.approved, "nobody has approved"
            seen = list_concerns(self.approved[grant.job_id])
            assert all(name in seen and value <= seen[name] for name, value in concerns.items()), "worse facts"

    def check_privacy(self) -> None:
        for topic in ("job.decisions", "job.results"):
            for record in self.world.log.records(topic):
                assert ".125" not in repr(CODEC.decode(record.value)), "an agent can read a looked-up number"


def simulate(seeds: range, folder: Path) -> int:
    """Run these seeds, and return how many grants they have checked."""
    count = 0
    for seed in seeds:
        print("seed", seed)  # noqa: T201  # pytest shows it after a failure
        (own_folder := folder / str(seed)).mkdir()
        simulation = Simulation(seed, own_folder)
        simulation.run()
        simulation.check_privacy()
        simulation.world.check_evidence()
        count += len(simulation.checked_grants)
    return count


def test_the_rules_hold(tmp_path: Path) -> None:
    """`verify` and the proof checker accept everything that has happened."""
    assert simulate(range(4), tmp_path) > 0


@pytest.mark.campaign
@pytest.mark.parametrize("first_seed", range(0, 2_000, SEEDS_PER_TEST))
def test_the_rules_hold_for_many_seeds(first_seed: int, tmp_path: Path) -> None:
    """The same, for 2,000 seeds."""
    assert simulate(range(first_seed, first_seed + SEEDS_PER_TEST), tmp_path) > 0


WRONG_BEHAVIOUR: Final[list[tuple[str, object, str, Any]]] = [
    ("worse facts", CompiledPolicy, "has_worse_facts", lambda *_: False),
    ("old facts", lookups, "_get_digest", lambda _: ""),
    ("==", lookups, "read_answer", lambda *_: lookups.LookedUp(GOOD)),  # type: ignore[attr-defined]
]


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("message", "owner", "name", "wrong"), WRONG_BEHAVIOUR, ids=[one[2] for one in WRONG_BEHAVIOUR]
)
def test_the_check_fails_on_a_wrong_gate(
    message: str, owner: object, name: str, wrong: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each of these gates grants something that it must not."""
    monkeypatch.setattr(owner, name, wrong)
    with pytest.raises(AssertionError, match=message):
        simulate(range(200), tmp_path)
