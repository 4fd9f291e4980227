"""A tenant in memory in which people, workers, agents and operators do things in a random order."""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from typing import Any, Final

import yaml

from sluicegate.processors.desk.verdict_checks import CHOICES, ERROR_FINDINGS
from sluicegate.schemas import events as ev
from sluicegate.schemas.ids import AGENT_POOL
from tests.support.policies.control import send_command
from tests.support.policies.outputs import LEAKED
from tests.support.worlds.audit_world import audit_world, build_audited_files
from tests.support.worlds.world import PEOPLE, World, agent_key, ids

ASKS: Final[dict[str, dict[str, Any]]] = {
    "one": {"permit": {"uses_max": 2, "lasts_sec": 86_400}, "editable": ["n"]},
    "two": {"thresholds": [{"approve": 2, "deny": 2}]},
    "silent": {"tier": "low", "on_timeout": "approve", "timeout_sec": 100},
    "user": {"user_confirms": "also_high_risk"},
}
"""What the rule for the topics `job.NAME.*` asks of people. No rule asks about `job.free.*`."""
SECOND_REVIEWS: Final = "approval_queue_policy: {}\nfatigue_controls: { sampled_second_review_rate: 0.3 }\n"


def build_files(*, retry: str = "safe", free: str = "allow", second_reviews: bool = False) -> dict[str, str]:
    """A topic ends with `again` if a lost job may run again, and with `own` if its agent runs it."""
    rules = [
        {"id": name, "match": {"topics": [f"job.{name}.*"]}, "decision": "require_approval", **terms}
        for name, terms in ASKS.items()
    ]
    rules += [
        {"id": "twice", "match": {"topics": ["job.free.once"], "done_before": True}, "decision": "require_approval"}
    ]
    rules += [{"id": "free", "match": {"topics": ["*"]}, "decision": free}]
    actions = [
        {"topics": ["job.*.again"], **({"retry": retry} if retry else {})},
        {"topics": ["job.*.own"], "run_by": "agent"},
        {"topics": ["job.*.once"], "retry_identity": ["n"]},
    ]
    documents = {"rules.yaml": yaml.safe_dump({"rules": rules}), "actions.yaml": yaml.safe_dump({"actions": actions})}
    return documents | ({"contract.yaml": SECOND_REVIEWS} if second_reviews else {})


class RandomJobs:
    """Nobody here is dishonest, though much of what they send is late or refused."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        self.world: World = audit_world(**build_files(second_reviews=seed % 3 == 0))
        self.job_ids: list[str] = []

    def run(self, steps: int) -> None:
        moves: dict[Callable[[], None], int] = {self._submit: 3, self._decide: 7, self._work: 7, self._wait: 3}
        moves |= {self._answer: 2, self._command: 2}
        for move in self._random.choices([*moves], [*moves.values()], k=steps):
            move() if self.job_ids else self._submit()
            self.world.run()

    def _submit(self) -> None:
        choose = self._random.choice
        topic = f"job.{choose([*ASKS, 'one', 'free'])}.{choose(['again', 'own', 'once'])}"
        self.job_ids.append(choose([f"j{len(self.job_ids)}"] * 5 + self.job_ids[:1]))
        self.world.submit(self.job_ids[-1], topic, user_can_confirm=True)

    def _decide(self) -> None:
        world, choose = self.world, self._random.choice
        ended = {one.request_id for one in world.events("approval.events", ev.Resolved)}
        waiting = [one for one in world.events("approval.events", ev.RequestOpened) if one.request_id not in ended]
        if not waiting:
            return
        opened, person = choose(waiting), choose(["ken", "mia"])
        requests = [one for one in world.events("approval.requests", ev.ApprovalRequest) if one.job_id == opened.job_id]
        request = next((one for one in requests if one.request_id == opened.request_id), requests[0])
        choice = choose(request.choices) if request.choices else None
        kind = CHOICES[choice] if choice else choose(["approve", "approve", "deny"])
        fields: dict[str, Any] = {"error_class": "amount", "severity": "low"} if choice in ERROR_FINDINGS else {}
        if kind == "approve" and choice is None:
            edit = {"edited": ["n"], "edits": world.keys.seal(b'{"n":0}', bytes(16), "", "edit")}
            fields = choose([{}, {"constraints": '{"max_runtime_sec":30}'}, {"permit": request.permit}, edit])
        named = {name: getattr(request, name) for name in ("job_hash", "policy_snapshot")}
        verdict = world.verdict(
            opened.job_id, kind, person, request_id=opened.request_id, choice=choice, **named, **fields
        )
        world.signed(PEOPLE[person], "approval.verdicts", verdict.desk, verdict)

    def _work(self) -> None:
        world, choose = self.world, self._random.choice
        grants = [one for pool in ("default", AGENT_POOL) for one in world.events(f"job.grants.{pool}", ev.Grant)]
        finished = {one.grant_id for one in world.events("job.results", ev.Result)}
        if not (grants := [one for one in grants if one.grant_id not in finished]):
            return
        grant = choose(sorted(grants, key=lambda one: one.granted_seq)[-3:])
        worker: dict[str, Any] = {**ids(grant), "worker_id": "w1"}
        code = choose(["revoked", "constraint_exceeded", "no_handler"])
        reports = [
            ev.GrantRefused(**worker, granted_seq=grant.granted_seq, code=code, message="no"),
            ev.Ended(**worker, outcome=choose(["lapsed", "overran"])),
            ev.Breached(**worker, constraint="network_allowlist", detail="x", prevented=True),
        ]
        moves: list[Callable[[], object]] = [
            *[lambda: world.start(grant)] * 4,
            lambda: world.lapse(grant),
            lambda: world.finish(grant, succeeded=choose([True, False])),
            lambda: world.finish(grant, json.dumps(LEAKED).encode()),
            lambda: world.write_unsigned("job.starts", grant.agent_id, choose(reports)),
        ]
        choose(moves)()

    def _wait(self) -> None:
        self.world.advance_ms(1000 * self._random.choice([1, 70, 70, 130, 130, 400, 400, 4_000]))

    def _answer(self) -> None:
        world, job_id = self.world, self._random.choice(self.job_ids[-3:])
        answer = self._random.choice(["confirmed", "prompted", "declined", "nobody", None])
        intent = [one for one in world.events("job.intents", ev.Intent) if one.job_id == job_id][-1]
        event: ev.Event = ev.Withdrawal(job_id=job_id, agent_id="deployer")
        if answer is not None:
            event = ev.Confirmation(job_id=job_id, agent_id="deployer", job_hash=intent.job_hash, answer=answer)  # type: ignore[arg-type]  # one of the literals
        world.signed(agent_key("deployer"), "job.intents", "deployer", event)

    def _command(self) -> None:
        world, choose = self.world, self._random.choice
        files = build_files(retry=choose(["safe", ""]), free=choose(["allow", "deny", "require_approval"]))
        until_ms = world.log.clock_ms + 60_000
        moves: list[Callable[[], object]] = [
            lambda: world.command("pause", "agent:deployer"),
            *[lambda: world.command("resume", "agent:deployer")] * 3,
            lambda: world.command("revoke", choose(["agent:deployer", f"job:{self.job_ids[-1]}"])),
            lambda: send_command(world, "rosa", "break_glass", "agent:deployer", reason="fire", until_ms=until_ms),
            *[lambda: world.activate(build_audited_files(**files))] * 2,
        ]
        choose(moves)()
