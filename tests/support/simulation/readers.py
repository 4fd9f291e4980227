"""Properties of who reads a request, over generated finance policies.

The desk is the judge of who may decide: each person tries to snooze the request, which only such people can do.
"""

from __future__ import annotations

import copy
from typing import Final

from sluicegate.policies.people.offers import can_decide
from sluicegate.schemas import events as ev
from sluicegate.testing.tenant import person_key
from tests.support.simulation.approvers import Office
from tests.support.worlds.finance_world import FinanceWorld
from tests.support.worlds.key_access import KeyAccess

STEPS: Final = 8
HOUR_MS: Final = 3_600_000


def send(world: FinanceWorld, person: str, event: ev.Handling | ev.Duty) -> bool:
    """Send a person's action to the desk, and return whether it was accepted."""
    before = len(world.log.records("approval.events"))
    world.signed(person_key(person), "approval.verdicts", event.desk, event)
    world.run()
    answers = world.log.records("approval.events")[before:]
    return all(dict(record.headers)["ce_type"] != b"sluicegate.Refused.v1" for record in answers)


def _change_people(office: Office, request_id: str) -> None:
    dice, world = office.dice, office.world
    person, other = dice.sample(office.people, 2)
    reviewers = copy.deepcopy(world.documents["reviewers"])
    queue = dice.choice(sorted(reviewers["queues"]))
    kind = dice.choice(["delegate", "escalate", "replace", "nothing"])
    if kind == "delegate":
        duty = ev.Duty(duty_id=world.new_id("duty"), desk="desk", action="delegate", person=person, to=other)
        duty.queues, duty.until_ms = dice.choice([[], [queue]]), world.log.clock_ms + HOUR_MS
        send(world, person, duty)
    elif kind == "escalate":
        handling_id = world.new_id("handling")
        send(
            world,
            person,
            ev.Handling(handling_id=handling_id, request_id=request_id, desk="desk", action="escalate", note="unsure"),
        )
    elif kind == "replace":
        reviewers["queues"][queue]["members"] = [person, other]
        world.change(reviewers=reviewers)


def _check_request(office: Office, access: KeyAccess, request_id: str) -> None:
    world, readers = office.world, access.list_readers(request_id)
    request = access.fold.find(request_id)
    if request is None or request.outcome is not None:
        return
    for person in office.people:
        now_ms = world.log.clock_ms
        snooze = ev.Handling(
            handling_id=world.new_id("handling"),
            request_id=request_id,
            desk="desk",
            action="snooze",
            until_ms=now_ms + 1_000,
        )
        may_decide = send(world, person, snooze)
        acts_for = access.fold.record(person, now_ms).acts_for
        is_offered = can_decide(access.get_control().desk, request, person, acts_for, now_ms)
        assert is_offered == may_decide, "breaks the rule that lists offer what the desk accepts"
        if may_decide or any(vote.person == person for vote in request.votes):
            assert person in readers, "breaks the rule that people read what they decide"
        else:
            # A deputy and the absent person share one verdict, so both keep their access after either has given it.
            names = {person, *(delegation.absent for delegation in acts_for)}
            shares_verdict = any(
                (vote.acting_for or vote.person) in names or vote.person in names for vote in request.votes
            )
            assert shares_verdict or person not in readers, "breaks the rule that nobody else reads a request"


def simulate_readers(seed: int) -> None:
    """Run one seed. Raises AssertionError with the rule that was broken."""
    office = Office(seed)
    access = KeyAccess(office.world)
    for _ in range(STEPS):
        office.act()
        if open_ids := access.read(lambda view: [*view.open_requests], bool):
            request_id = office.dice.choice(open_ids)
            _change_people(office, request_id)
            _check_request(office, access, request_id)
