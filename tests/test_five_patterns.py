"""The five patterns of human oversight, end to end: one `sluicegate up` on a real Kafka, with the public clients.

This is the only tenant that `make test` starts, and a good place to see how the parts fit together. The details of
each pattern are tested in memory, under `tests/processors`.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, NamedTuple

import pytest

from sluicegate import Agent, Monitor, Reviewer, Settings, Worker
from sluicegate.clients.desk.request import Request
from sluicegate.schemas.key_ids import job_key, to_lookup_key_id
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys.folder import load_agent_signer
from sluicegate.streams.keys.keyrings import create_keyring
from sluicegate.streams.keys.request import KeyRefused
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.up import WAIT_SEC, running_up
from tests.support.waiting import until

pytestmark = [pytest.mark.kafka, pytest.mark.quick]

POLICY: Final = {
    "agents.yaml": """
agents:
  - { id: supporter, owner: rosa, version: "1", key: { kind: hmac } }
  - { id: apprentice, owner: rosa, version: "1", key: { kind: hmac } }
""",
    "reviewers.yaml": "people: [{ id: ken, name: Ken }, { id: rosa, name: Rosa }]",
    "actions.yaml": """
actions:
  - { topics: ["job.refund"], facts: { amount_usd: amount } }
  - { topics: ["job.mail"], lookup: { tier: text }, lookup_timeout_sec: 60, outbound: [body], scanners: [rivals] }
""",
    "rules.yaml": """
rules:
  - { id: deploys, match: { topics: ["job.deploy"] }, decision: require_approval }
  - { id: large-refunds, match: { topics: ["job.refund"], amount_usd_above: 100 }, decision: require_approval }
  - { id: vip, match: { topics: ["job.mail"], tier: { one_of: [vip] } }, decision: require_approval }
  - { id: routine, match: { topics: ["*"] }, decision: allow }
""",
    "autonomy.yaml": """
autonomy_levels:
  level_0:
    name: supervised
    rules:
      - { match: { topics: ["job.publish"] }, decision: require_approval }
      - { match: { topics: ["*"] }, decision: allow }
  level_1: { name: trusted, rules: [{ match: { topics: ["*"] }, decision: allow }] }
promotion_criteria:
  { min_successful_actions: 2, max_error_rate: 0.25, review_period_days: 1, requires_human_sign_off: true }
demotion_triggers: [safety_incident]
""",
    "audit-policy.yaml": """
audit:
  sampling: { rate: 0.01, strategy: stratified }
  mandatory: [{ match: { topics: ["job.translate"] } }]
""",
    "output-policy.yaml": """
rules: [{ id: private, match: { topics: ["*"] }, detect: { card: redact, ssn: quarantine } }]
""",
}


class Company(NamedTuple):
    """Two agents and Ken, who reviews their work. The worker returns each job's payload as its output."""

    settings: Settings
    supporter: Agent
    apprentice: Agent
    ken: Reviewer

    def await_request(self, agent: Agent, kind: str, job_id: str = "") -> Request:
        """Return the open approval request of this kind, as soon as Ken can see it."""

        def find_request() -> Request | None:
            wanted = (agent.agent_id, kind, job_id)
            return next((one for one in self.ken.requests() if (one.agent_id, one.kind, one.job_id) == wanted), None)

        request = until(find_request, self.ken.requests)
        assert request is not None
        return request

    def approve(self, agent: Agent, kind: str, job_id: str = "") -> None:
        """Let Ken approve a request."""
        request = self.await_request(agent, kind, job_id)
        assert self.ken.approve(request.request_id, "looks right", timeout_sec=WAIT_SEC).status == "accepted"


def write_policy(folder: Path) -> None:
    shutil.rmtree(folder)
    folder.mkdir()
    for name, text in POLICY.items():
        (folder / name).write_text(text)


@pytest.fixture(scope="module")
def company(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Company]:
    with ExitStack() as stack:
        folder = tmp_path_factory.mktemp("patterns")
        settings = stack.enter_context(running_up(broker, kafka_dir, folder, "patterns", write_policy)).settings()
        worker = Worker(settings, handlers={"job.mail": lambda call: call.facts, "*": lambda call: call.payload})
        worker.lookup("job.mail")(lambda call: {"tier": {"ann": "basic", "vera": "vip"}[call.payload["to"]]})
        worker.scanner("rivals")(lambda call: [{"class": "rival"}] if "Globex" in call.texts["body"] else [])
        worker.start()
        stack.callback(worker.stop)
        supporter, apprentice = (stack.enter_context(Agent(settings, name)) for name in ("supporter", "apprentice"))
        yield Company(settings, supporter, apprentice, stack.enter_context(Reviewer(settings, "ken")))


def submit(agent: Agent, topic: str, **payload: Any) -> Any:
    """Submit a job. The result is untyped, because its `decision` and `result` could also time out."""
    return agent.submit(topic, payload)


def test_approval_gate(company: Company) -> None:
    """A deployment runs only after a person has approved it, and a denied one never runs."""
    approved, denied = (submit(company.supporter, "job.deploy", service=name) for name in ("web", "billing"))
    assert [job.decision(WAIT_SEC).decision for job in (approved, denied)] == ["REQUIRE_APPROVAL"] * 2
    company.approve(company.supporter, "intent", approved.job_id)
    request = company.await_request(company.supporter, "intent", denied.job_id)
    company.ken.deny(request.request_id, "not on a Friday", timeout_sec=WAIT_SEC)
    assert approved.result(WAIT_SEC).value == {"service": "web"}
    assert (denied.result(WAIT_SEC).outcome, denied.result(WAIT_SEC).value) == ("denied", None)


def test_exception_based_escalation(company: Company) -> None:
    """A small refund runs without a person. A large one, or one whose amount is missing, waits."""
    jobs = [submit(company.supporter, "job.refund", **payload) for payload in ({"amount": 40}, {"amount": 400}, {})]
    assert [job.decision(WAIT_SEC).decision for job in jobs] == ["ALLOW", "REQUIRE_APPROVAL", "REQUIRE_APPROVAL"]
    assert jobs[0].result(WAIT_SEC).value == {"amount": 40}


def test_graduated_autonomy(company: Company) -> None:
    """An agent earns the right to publish alone with two good results and a sign-off, and loses it by an incident."""

    def judge_next_article() -> str:
        return str(submit(company.apprentice, "job.publish").decision(WAIT_SEC).decision)

    for number in range(2):
        job = submit(company.apprentice, "job.publish", article=number)
        company.approve(company.apprentice, "intent", job.job_id)
        assert job.result(WAIT_SEC).succeeded
    company.approve(company.apprentice, "level")
    # The gate reads intents, resolutions and incidents from different topics, so an intent can overtake the others.
    until(lambda: judge_next_article() == "ALLOW")
    with Monitor(company.settings) as monitor:
        monitor.report("apprentice", "safety", "it published a customer's address")
    until(lambda: judge_next_article() == "REQUIRE_APPROVAL")


def test_sampled_audit(company: Company) -> None:
    """A job that ran without a person is reviewed afterwards. The policy draws every translation."""
    job = submit(company.supporter, "job.translate", text="Guten Tag")
    assert (job.decision(WAIT_SEC).decision, job.result(WAIT_SEC).succeeded) == ("ALLOW", True)
    sample = company.await_request(company.supporter, "audit", job.job_id)
    assert company.ken.submit_finding(sample.request_id, "correct", timeout_sec=WAIT_SEC).status == "accepted"


def test_output_review(company: Company) -> None:
    """A card number is removed before the agent reads the output. An output with an SSN waits for a person."""
    redacted = submit(company.supporter, "job.look-up", note="paid with 4111 1111 1111 1111")
    held = submit(company.supporter, "job.look-up", ssn="536-22-8143")
    assert redacted.result(WAIT_SEC).value == {"note": "paid with [REDACTED]"}
    request = company.await_request(company.supporter, "output", held.job_id)
    assert company.ken.destroy(request.request_id, "not for this agent", timeout_sec=WAIT_SEC).status == "accepted"
    assert held.result(WAIT_SEC).value is None


def test_a_letter_is_judged_on_looked_up_facts_and_read_before_it_is_sent(company: Company) -> None:
    """A real worker answers in its sandbox, and the handler gets the facts. The agent cannot get their key."""
    letters = [("ann", "Hello"), ("vera", "Hello"), ("ann", "Try Globex"), ("nobody", "Hello")]
    routine, vip, rival, unknown = (submit(company.supporter, "job.mail", to=to, body=body) for to, body in letters)
    assert routine.result(WAIT_SEC).value == {"tier": "basic"}
    requests = [company.await_request(company.supporter, "intent", job.job_id) for job in (vip, rival, unknown)]
    assert [request.rules[0] for request in requests] == ["rules/vip", "gate/outbound-rival", "gate/lookup-failed"]
    company.approve(company.supporter, "intent", vip.job_id)
    assert vip.result(WAIT_SEC).value == {"tier": "vip"}
    key_id = to_lookup_key_id(job_key(company.settings.tenant, "supporter", now_ms(), vip.job_id).text)
    assert company.ken.keys(requests[0].request_id).leaf(key_id)
    with pytest.raises(KeyRefused):
        create_keyring(company.settings, load_agent_signer(company.settings, "supporter")).leaf(key_id)
