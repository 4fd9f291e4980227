"""Both scanners with their real models, in a real worker with its sandbox. `make bench` measures their accuracy."""

from __future__ import annotations

import secrets
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from sluicegate import Agent, Call, Reviewer, Worker
from sluicegate.admin.policy_folder import write_texts
from sluicegate.clients.jobs.outcomes import Outcome
from sluicegate.scanners import PresidioScanner
from sluicegate.scanners.presidio import CHARS_MAX, NAME
from sluicegate.worker.handler.call import Handler
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.up import Tenant, running_up
from tests.support.servers.scanner_models import PROMISE_MODEL, presidio_on_path, running_promise_model
from tests.support.waiting import until
from tests.support.worlds.letter_world import (
    MAIL,
    READ,
    REFUND,
    build_policy,
    build_promise_scanner,
    list_marked,
    open_gate,
    send_letter,
)

pytestmark = pytest.mark.campaign
WAIT_SEC = 600
PEOPLE = {
    "agents.yaml": "agents: [{ id: support, owner: olga, version: '1', key: { kind: hmac } }]",
    "reviewers.yaml": "people: [{ id: olga, name: Olga }, { id: ken, name: Ken, roles: [approver, lead] }]",
}


@pytest.fixture(scope="module")
def tenant(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Tenant]:
    def write_policy(policies: Path) -> None:
        shutil.rmtree(policies)
        write_texts(policies, build_policy() | PEOPLE)

    folder = tmp_path_factory.mktemp("scanners")
    with running_up(broker, kafka_dir, folder, f"scan{secrets.token_hex(2)}", write_policy) as running:
        yield running


@contextmanager
def running_worker(tenant: Tenant, scanner: Handler, **environment: str) -> Iterator[Agent]:
    def handle(call: Call) -> Any:
        return call.payload

    worker = Worker(tenant.settings(), handlers={"job.shop.*": handle}, environment=environment)
    worker.lookup(MAIL)(lambda _: {"recipient": {"name": "Ann Lee"}})
    worker.scanner("check")(scanner)
    worker.start(WAIT_SEC)
    try:
        assert worker.isolation.namespaces
        with Agent(tenant.settings(), "support") as agent:
            yield agent
    finally:
        worker.stop()


def run_job(agent: Agent, topic: str, payload: Any) -> Any:
    """Return the result of a job that must succeed without a person."""
    outcome = agent.submit(topic, payload, correlation_id="chat").result(WAIT_SEC)
    assert isinstance(outcome, Outcome)
    assert outcome.succeeded
    return outcome.value


def read_marked(tenant: Tenant, agent: Agent, body: str) -> list[tuple[str, str]]:
    """Submit a letter that must be held, and return the label and the words of each finding that the reviewer sees."""
    job_id = f"letter-{secrets.token_hex(4)}"
    agent.submit(MAIL, {"body": body}, job_id=job_id, correlation_id="chat")
    with Reviewer(tenant.settings(), "ken") as ken:
        (request,) = until(lambda: [one for one in ken.requests() if one.job_id == job_id], wait_sec=WAIT_SEC)
    return [(label, piece.text) for text in request.outbound for piece in text.pieces for label in piece.labels]


@pytest.mark.kafka
@pytest.mark.system
def test_presidio_reads_letters_and_results_in_a_sandbox(tenant: Tenant) -> None:
    """The recipient's own name is sent, another name holds the letter, and a name in a result is redacted."""
    with presidio_on_path(), running_worker(tenant, PresidioScanner()) as agent:
        run_job(agent, MAIL, {"body": "Dear Ann, your parcel has left."})
        assert read_marked(tenant, agent, "Dear Ann, we gave it to Bob Miller.") == [("name (check)", "Bob Miller")]
        result = run_job(agent, READ, {"notes": ["It was signed by Bob Miller."]})
        assert result == {"notes": ["It was signed by [REDACTED]."]}
    tenant.run("verify")


@pytest.mark.kafka
@pytest.mark.system
def test_a_real_model_checks_promises_in_a_sandbox(tenant: Tenant) -> None:
    """The refund that was paid may be mentioned, and the credit that was never given holds the letter."""
    true, false = "I have refunded $45 to your card.", "I have added a $500 credit to your account."
    scanner = build_promise_scanner(PROMISE_MODEL)
    with running_promise_model() as url, running_worker(tenant, scanner, OPENAI_BASE_URL=url) as agent:
        run_job(agent, REFUND, {"amount": 45})
        assert read_marked(tenant, agent, f"{true} {false}") == [("false_promise (check)", false)]
        run_job(agent, MAIL, {"body": true})
    tenant.run("verify")


@pytest.mark.parametrize(
    "body",
    ["Dear Ann,\n\nit has left.", "Ms Lee, it has left.", "This is Ann Lee's order.", "- **To:** Ann Lee\n- **On:**"],
)
def test_the_name_of_the_recipient_does_not_hold_a_letter(body: str) -> None:
    """Presidio finds each of these names, so the same letter to somebody else is held."""
    with presidio_on_path():
        assert list_marked(send_letter(open_gate(PresidioScanner(), ["Bob Miller"]), body), body, NAME)
        assert send_letter(open_gate(PresidioScanner(), ["Ann Lee"]), body).outcome == "succeeded"


def test_a_word_under_contacts_is_no_name() -> None:
    """Presidio takes this airport for a person."""
    body = "Your flight from JFK to Boston is on time. JFK said so."
    with presidio_on_path():
        assert list_marked(send_letter(open_gate(PresidioScanner()), body), body, NAME)
        gate = open_gate(PresidioScanner(), files={"bundle.yaml": "contacts: [JFK]"})
        assert send_letter(gate, body).outcome == "succeeded"


def test_a_text_that_is_too_long_for_presidio_is_held() -> None:
    """It is not searched in part."""
    with presidio_on_path():
        assert open_gate(PresidioScanner()).submit(READ, "a " * CHARS_MAX).state == "output_held"
