"""Simulate one agent with several end users under a generated policy, and check that users and denials hold.

The checks keep their own record of who has asked for what, and use none of the gate's comparisons.
"""

from __future__ import annotations

import json
import random
from typing import Any, Final, NamedTuple

from sluicegate.schemas.end_users import EndUser
from sluicegate.schemas.events import Decision, PermitGiven
from tests.support.worlds.user_world import ANN, API, BOB, UserWorld
from tests.support.worlds.world import policy_files

CALLS: Final = 14
USERS: Final = (ANN, BOB, EndUser("ann", "front_end"), EndUser("ann"), EndUser("bob"), EndUser())
CONVERSATIONS: Final = ("room", "room", "room/helper", "hall")


class Call(NamedTuple):
    """An order of one item, for a user in a conversation."""

    user: EndUser
    conversation: str
    item: int

    def is_within(self, other: Call) -> bool:
        """Whether this call is in the other's conversation, and may be for the same person."""
        are_proven = "agent" not in (self.user.source, other.user.source)
        return self.conversation.startswith(other.conversation) and not (are_proven and self.user.id != other.user.id)


def generate_policy(dice: random.Random) -> dict[str, str]:
    action = {"topics": ["job.shop.order"], "run_by": dice.choice(["agent", "worker"]), "ask_once": dice.random() < 0.7}
    permit = {"uses_max": dice.choice([2, 20]), "lasts_sec": 3_600}
    rule = {"id": "order", "match": {"topics": ["job.shop.*"]}, "decision": "require_approval", "permit": permit}
    documents = {"actions.yaml": {"actions": [action]}, "safety-policy.yaml": {"rules": [rule]}}
    return policy_files(**{name: json.dumps(document) for name, document in documents.items()})


class UserSimulation:
    """One seed: two users submit calls, which a reviewer denies, or approves with a permit."""

    def __init__(self, seed: int) -> None:
        self._seed, self._dice = seed, random.Random(f"end users {seed}")
        self._world = UserWorld(generate_policy(self._dice))
        self._users = self._dice.sample(USERS, 2)
        self._calls: dict[str, Call] = {}
        self._waiting: list[str] = []
        self._denied: list[Call] = []
        self._ended_permits: set[str] = set()
        self._history: list[Any] = []

    def run(self) -> None:
        for number in range(CALLS):
            self._submit(f"j{number}")
            if self._waiting and self._dice.random() < 0.7:
                self._decide(self._waiting.pop(self._dice.randrange(len(self._waiting))))
        self._require(not self._world.verify().faults, "the log verifies")

    def _require(self, holds: bool, rule: str) -> None:
        assert holds, f"seed {self._seed} breaks the rule that {rule}:\n" + "\n".join(map(str, self._history))

    def _submit(self, job_id: str) -> None:
        dice, world = self._dice, self._world
        call = self._calls[job_id] = Call(dice.choice(self._users), dice.choice(CONVERSATIONS), dice.randrange(3))
        is_forged = call.user.source != "agent" and dice.random() < 0.1
        world.user, world.voucher = call.user, None if is_forged else API
        self._history.append(("forge" if is_forged else "submit", job_id, call))
        payload = json.dumps({"item": dice.choice([call.item, float(call.item)])}).encode()
        parent = dice.choice([None, "invented"])
        world.submit(job_id, "job.shop.order", payload, correlation_id=call.conversation, conversation_id=parent)
        decisions = [one for one in world.events("job.decisions", Decision) if one.job_id == job_id]
        self._require(bool(decisions) != is_forged, "an agent cannot authenticate a user")
        for decision in decisions:
            self._check(call, decision)
            if decision.asks == "reviewers":
                self._waiting.append(job_id)

    def _check(self, call: Call, decision: Decision) -> None:
        was_denied = any(call.item == denied.item and call.is_within(denied) for denied in self._denied)
        self._require((decision.decision == "DENY") == was_denied, "a denial stands in exactly its conversation")
        for given in self._world.events("agent.permits", PermitGiven):
            if given.permit_id in decision.permit_ids:
                owner = self._calls[given.job_id].user
                is_for_agent = owner.id is None and not given.permit.conversation_only
                self._require(is_for_agent or owner == call.user, "a permit covers only its own user")
                self._require(given.permit_id not in self._ended_permits, "a denial ends its conversation's permits")

    def _decide(self, job_id: str) -> None:
        world, call = self._world, self._calls[job_id]
        if self._dice.random() < 0.4:
            self._history.append(("deny", job_id))
            world.decide(job_id, "deny")
            self._denied.append(call)
            for given in world.events("agent.permits", PermitGiven):
                if given.permit.conversation_only and call.is_within(self._calls[given.job_id]):
                    self._ended_permits.add(given.permit_id)
            return
        request = world.request(job_id)
        permit = self._dice.choice([request.permit, request.conversation_permit])
        self._history.append(("approve", job_id, permit))
        world.decide(job_id, "approve", permit=permit)


def check_end_users(seed: int) -> None:
    """Run one seed. Raises AssertionError with the broken rule and the history."""
    UserSimulation(seed).run()
