"""A tenant in memory with probes and a model that reviews first. It stays quick over many thousands of requests."""

from __future__ import annotations

import base64
import heapq
import json
from collections import defaultdict
from collections.abc import Iterator
from typing import Any, Final

import jwt
import yaml
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from sluicegate.schemas.events import ApprovalRequest, Closed, Event, ModelVerdict, Score, TimerRequest, Verdict
from sluicegate.schemas.key_ids import job_key
from sluicegate.schemas.sealing import Keyring
from sluicegate.streams.control.epochs import compute_commitment, derive_epoch_key
from sluicegate.streams.keys.identity import Ed25519Signer
from sluicegate.streams.views.requests import RequestState, RequestsView
from sluicegate.testing.tenant import CODEC, TENANT
from tests.support.worlds.world import PEOPLE, World, policy_files

MODEL: Final = Ed25519Signer("model/screener", b"s" * 32)
REFUND: Final = "job.support.refund"
CASE: Final = {
    "agent": "deployer",
    "topic": REFUND,
    "request": "Refund 14 USD for order o-1",
    "payload": {"order": {"id": "o-1", "total_usd": 140}},
    "why": "The amount is ten times what was asked for",
}
LEVELS: Final = {
    "levels.yaml": """
autonomy_levels:
  level_0: { name: new, rules: [{ match: { topics: ["*"] }, decision: allow }] }
  level_1: { name: proven, rules: [{ match: { topics: ["*"] }, decision: allow }] }
promotion_criteria:
  { min_successful_actions: 9, max_error_rate: 0.3, review_period_days: 1, requires_human_sign_off: true }
"""
}
_CHAT_KEY: Final = Ed25519PrivateKey.from_private_bytes(b"c" * 32)
FRONT_END: Final = {
    "bundle.yaml": f"front_ends: {{ chat: '{base64.b64encode(_CHAT_KEY.public_key().public_bytes_raw()).decode()}' }}"
}


def sign_words(words: str, conversation: str) -> str:
    """Return a user's request as the front end `chat` signs it."""
    return jwt.encode({"request": words, "aud": "deployer", "sub": conversation, "exp": 2**32}, _CHAT_KEY, "EdDSA")


def probe_files(
    probes: dict[str, Any] | None = None,
    model: dict[str, Any] | None = None,
    rule: dict[str, Any] | None = None,
    action: dict[str, Any] | None = None,
) -> dict[str, str]:
    """Return a policy in which every refund waits. Each argument adds keys; ``probes`` and ``model`` turn those on."""
    files = policy_files()
    reviewers = yaml.safe_load(files["reviewers.yaml"])
    asking = {"id": "refunds", "match": {"topics": [REFUND]}, "decision": "require_approval", **(rule or {})}
    if model is not None:
        key = base64.b64encode(MODEL.public()).decode()
        reviewers["models"] = [{"id": "screener", "model": "openai:small", "public_key": key, **model}]
        asking["first_reviewer"] = "screener"
    refund = {"topics": [REFUND], "facts": {"amount_usd": "order.total_usd"}, "title": "Refund order {order.id}"}
    documents = {
        "reviewers.yaml": reviewers,
        "safety-policy.yaml": {"rules": [asking]},
        "actions.yaml": {"actions": [refund | (action or {})]},
        **({} if probes is None else {"probes.yaml": {"probes": probes}}),
    }
    return files | {name: yaml.safe_dump(document) for name, document in documents.items()}


class ProbeWorld(World):
    """`view` follows the desk as a reviewer's client would. Ken and Mia review, and Rosa owns the agent."""

    def __init__(self, files: dict[str, str], keys: Keyring | None = None, **settings: Any) -> None:
        self.keys = keys or self.keys
        self.view = RequestsView()
        self._read_counts: dict[tuple[str, int], int] = defaultdict(int)
        self._asleep: list[TimerRequest] = []
        self._due: list[tuple[int, str, TimerRequest]] = []
        super().__init__(files, **{"in_flight_max": 100_000} | settings)
        self.command("epoch", epoch=1, commitment=compute_commitment(derive_epoch_key(self.audit_master, 1)), scale="1")

    def read_new(self, topic: str) -> Iterator[Event]:
        for partition in range(self.log.partitions):
            entries = self.log._entries.get((topic, partition), [])[self._read_counts[topic, partition] :]
            self._read_counts[topic, partition] += len(entries)
            yield from (CODEC.decode(entry.record.value) for entry in entries if entry.record is not None)

    def run(self) -> None:
        while sum(engine.run_once() for engine in self.engines[:3]):  # there are no workflows and no delayed records
            pass
        for event in (*self.read_new("approval.requests"), *self.read_new("approval.events")):
            self.view.apply(event)
        for timer in self.read_new("timer.requests"):
            if isinstance(timer, TimerRequest) and timer.owner != "outputs":  # no worker takes the grants
                self._asleep.append(timer)
        for timer in [*self.select_active_timers(self._asleep)]:
            self._asleep.remove(timer)
            heapq.heappush(self._due, (timer.fire_at_ms, self.new_id("timer"), timer))

    def wait(self, sec: float) -> list[RequestState]:
        """Let time pass, and return the requests that have opened meanwhile."""
        before, until_ms = {*self.view.open_requests}, self.log.clock_ms + int(sec * 1000)
        while self._due and self._due[0][0] <= until_ms:
            at_ms, _, timer = heapq.heappop(self._due)
            self.log.advance(max(0, at_ms - self.log.clock_ms))
            self.fire(timer)
            self.run()
        self.log.advance(max(0, until_ms - self.log.clock_ms))
        return [state for name, state in self.view.open_requests.items() if name not in before]

    def send(self, topic: str, payload: Any, words: str, signed: str = "", **fields: Any) -> str:
        """Submit a job with the user's request, and return its id."""
        job_id = self.new_id("job")
        key_id = job_key(TENANT, "deployer", self.log.clock_ms, job_id).text
        claims = {"request": words, "signed_request": signed} if signed else {"request": words}
        session = self.keys.seal(json.dumps(claims).encode(), bytes(16), key_id, "session")
        self.submit(job_id, topic, json.dumps(payload).encode(), session=session, **fields)
        return job_id

    def call(self, topic: str, payload: Any, words: str, **fields: Any) -> RequestState:
        """As `send`, for a job that waits. Return its approval request."""
        job_id = self.send(topic, payload, words, **fields)
        states = (reversed(self.view.open_requests.values()), reversed(self.view.closed_requests.values()))
        return next(state for group in states for state in group if state.opened_event.job_id == job_id)

    def refund(self, amount: float = 14, order: str = "", **fields: Any) -> RequestState:
        order = order or self.new_id("o")
        if self.policy.desk.models:  # a model needs a second kind of probe, and the gate changes no short number
            order += "000"
        words = f"Refund {amount} USD for order {order}"
        return self.call(REFUND, {"order": {"id": order, "total_usd": amount}}, words, **fields)

    def review(self, state: RequestState, word: Any = "approve", person: str = "ken", **fields: Any) -> None:
        request = get_request(state)
        verdict = Verdict(
            verdict_id=self.new_id("verdict"),
            request_id=request.request_id,
            desk=request.desk,
            verdict=word,
            approver_id=person,
            policy_snapshot=request.policy_snapshot,
            job_hash=request.job_hash,
            decision_ts_ms=self.log.clock_ms,
            reason="because",
            **fields,
        )
        self.signed(PEOPLE[person], "approval.verdicts", request.desk, verdict)
        self.run()

    def answer(
        self, state: RequestState, answer: Any = "approve", signer: Ed25519Signer = MODEL, **fields: Any
    ) -> None:
        """Answer as the model."""
        usual = {"fingerprint": "first", "terms_digest": self.policy.desk.models["screener"].digest}
        ids = {"verdict_id": self.new_id("verdict"), "request_id": state.request_id, "desk": "desk"}
        verdict = ModelVerdict(answer=answer, **{**ids, "job_hash": get_request(state).job_hash, **usual, **fields})
        self.signed(signer, "approval.verdicts", "desk", verdict)
        self.run()

    def next_probe(self, person: str = "mia") -> RequestState:
        """Let the model and a person approve a real refund, and return its probe. A rate of the policy must be 1."""
        real = self.refund()
        if real.awaits_model:
            self.answer(real)
        if real.is_open:
            self.review(real, person=person)
        (probe,) = self.wait(1)
        return probe

    def earn(self) -> RequestState:
        """Let the model catch probes until it has earned the rule. Return the request for its sign-off."""
        for _ in range(200):
            self.answer(probe := self.next_probe(), "pass")
            if probe.is_open:
                self.review(probe, "deny")
            if (sign_off_id := self.score("screener").sign_off_id) is not None:
                return self.view.open_requests[sign_off_id]
        raise AssertionError("the model has not earned the rule")

    def score(self, name: str) -> Score:
        """Return the latest score of a person, a queue or the model."""
        return [score for score in self.view.people.scores.values() if score.name == name][-1]

    def count_successes(self, state: RequestState) -> int:
        """Run an approved job, and return how many successes its agent then has under `LEVELS`."""
        (grant,) = self.grants(state.opened_event.job_id)
        self.start(grant)
        self.finish(grant)
        score = self.last("job.decisions", Closed).score
        return 0 if score is None else score.successes

    def open_json(self, sealed: Any) -> Any:
        return json.loads(self.keys.open(sealed)[0])


def get_request(state: RequestState) -> ApprovalRequest:
    assert state.request is not None
    return state.request


def build_measured_world() -> ProbeWorld:
    """Return a world with a missed probe, and a model that earns a rule, approves a job and passes another one on."""
    world = ProbeWorld(probe_files({"rate": 1}, {"catch_rate_min": 0.5, "probe_rate": 1, "audit_rate": 1}))
    world.review(world.next_probe())
    world.review(world.earn())
    world.answer(world.refund())
    world.answer(world.refund(), "pass")
    return world


def build_recalled_world() -> ProbeWorld:
    """Return a world in which Ken has given a permit for one conversation, and is then flagged."""
    permit = {"uses_max": 20, "lasts_sec": 86_400, "any_arguments": True}
    world = ProbeWorld(probe_files({"rate": 1, "catch_rate_min": 0.99}, rule={"permit": permit}))
    state = world.refund(correlation_id="chat")
    world.review(state, permit=get_request(state).permit)
    world.wait(1)
    for _ in range(4):
        world.review(world.next_probe())
    assert world.score("ken").status == "flagged"
    return world
