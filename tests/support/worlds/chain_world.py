"""A finance tenant whose agents hand work to each other and to workflows."""

from __future__ import annotations

import json
from typing import Any, Final

from sluicegate.schemas import events as ev
from sluicegate.schemas.payload import SALT_BYTES, wrap_unencrypted
from tests.support.worlds.finance_world import PAY, FinanceWorld, Json
from tests.support.worlds.world import TENANT, agent_key

FLOW: Final = "workflow/flow"
OWNERS: Final = {"planner": "mona", "broker": "tom", "payer": "bob", FLOW: "bob", "workflow/inner": "bob"}
APPROVAL: Final[Json] = {"type": "approval", "reason": "check"}
PAYMENT: Final[Json] = {"type": "action", "topic": PAY}
WAIT: Final[Json] = {"type": "wait", "wait_sec": 60}
NOTE: Final[Json] = {"type": "action", "topic": "job.note"}


def levels(decision: str = "require_approval", **keys: Any) -> Json:
    """An autonomy document whose level 1 allows everything, and whose level 0 has this rule for payments."""
    free = {"match": {"topics": ["*"]}, "decision": "allow"}
    strict = {"match": {"topics": [PAY]}, "decision": decision, **keys}
    return {
        "autonomy_levels": {
            "level_0": {"name": "low", "rules": [strict, free]},
            "level_1": {"name": "high", "rules": [free]},
        },
        "promotion_criteria": {
            "min_successful_actions": 50,
            "max_error_rate": 0.02,
            "review_period_days": 7,
            "requires_human_sign_off": True,
        },
        "demotion_triggers": ["policy_violation"],
    }


def agents(owners: dict[str, str] = OWNERS) -> Json:
    """An `agents.yaml` in which everybody starts at level 1."""
    shared = {
        "version": "1",
        "key": {"kind": "hmac"},
        "initial_level": {"level": 1, "reason": "known", "signer": "bea"},
    }
    return {"agents": [{"id": name, "owner": owner, **shared} for name, owner in owners.items()]}


def flow(*steps: Json, name: str = "flow") -> Json:
    """A workflow with the steps `s0`, `s1` and so on. Each follows the previous one, unless it has `depends_on`."""
    named = {f"s{index}": {"depends_on": [f"s{index - 1}"] * bool(index), **step} for index, step in enumerate(steps)}
    return {"name": name, "trigger": name, "steps": named}


class ChainWorld(FinanceWorld):
    """By default, the workflows `flow` and `inner` only pay."""

    def __init__(self, **documents: Any) -> None:
        defaults = {"agents": agents(), "levels": levels(), "flow": flow(PAYMENT), "inner": flow(PAYMENT, name="inner")}
        super().__init__(**defaults | documents)

    def plan(self, agent: str = "planner", **fields: Any) -> str:
        """Submit a job that hands work on, and return its name as a parent."""
        self.submit(job_id := self.new_id("plan"), "job.plan", agent=agent, **fields)
        return f"job:{agent}/{job_id}"

    def begin(self, amount: int = 50, agent: str = "planner", **fields: Any) -> str:
        """Start a run of `flow`, and return its id."""
        run_id = self.new_id("run")
        payload = wrap_unencrypted(json.dumps({"amount": amount, "currency": "USD"}).encode(), bytes(SALT_BYTES))
        trigger = ev.Trigger(run_id=run_id, trigger="flow", agent_id=agent, payload=payload, tenant=TENANT, **fields)
        self.signed(agent_key(agent, self.master), "workflow.triggers", run_id, trigger)
        self.run()
        return run_id

    def hand_on(self, way: str, amount: int = 50, **fields: Any) -> str:
        """Let the planner get a payment made in one of `WAYS`, and return the payment's job id."""
        if way == "run":
            return f"{self.begin(amount, **fields)}/s0/1"
        parent = self.plan(**fields)
        if way == "run-with-parent":
            return f"{self.begin(amount, 'broker', parents=[parent])}/s0/1"
        if way in ("broker", "payer"):
            parent = self.plan(way, parents=[parent])
        return self.pay(amount, agent="payer", parents=[parent.partition("/")[2] if way == "bare-id" else parent])

    def set_level(self, agent: str, level: int) -> None:
        self.command("set_level", f"agent:{agent}", level=level, reason="test")

    def list_open(self) -> list[str]:
        """Return the job ids of the open requests."""
        ended = {event.request_id for event in self.events("approval.events", ev.Resolved)}
        return [one.job_id for one in self.events("approval.events", ev.RequestOpened) if one.request_id not in ended]

    def try_approvers(self, job_id: str, *people: str) -> list[str]:
        """Let these people try to approve, and return all whose approval has counted."""
        self.approve(job_id, *people)
        return [one.approver_id for one in self.events("approval.events", ev.VerdictAccepted) if one.job_id == job_id]

    def list_proof_faults(self) -> list[str]:
        self.jobs = sorted({one.job_id for one in self.events("job.decisions", ev.Decision) if one.topic == PAY})
        return super().list_proof_faults()


WAYS: Final = ("parent", "bare-id", "broker", "payer", "run", "run-with-parent")
"""`broker` and `payer` put a further job of that agent between the planner's job and the payment."""
