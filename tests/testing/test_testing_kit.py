"""The public test kit: it behaves as the real gate does, and says where it cannot."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest

from sluicegate.processors.verify.verifier import Verifier
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import ApprovalRequest, Breached, Finding, GrantRefused, Progressed
from sluicegate.schemas.payload import unwrap_unencrypted
from sluicegate.schemas.sealing import NoKeyring
from sluicegate.streams.contract.topics import list_topic_names
from sluicegate.streams.keys.identity import Ed25519Verifier
from sluicegate.testing import Gate, VerdictRefused, tenant
from sluicegate.testing.network import HostNotListed, restrict_hosts
from sluicegate.worker.handler.call import Call
from tests.support.project_sources import CORPUS, ROOT

DEMO = ROOT / "policies" / "bundles" / "demo"
ORDER = {"order": {"id": "o-1", "total_usd": 40}}


def refund(call: Call) -> dict[str, Any]:
    """Pays what the budget of its grant leaves."""
    budget = call.budget("max_amount_usd")
    paid = min(budget.left, call.payload["order"]["total_usd"])
    budget.spend(paid)
    return {"refunded_usd": paid}


@pytest.fixture
def gate() -> Iterator[Gate]:
    """The demo's policies, with a handler of refunds."""
    with Gate(DEMO) as gate:
        gate.handles("job.support.refund", spends=("max_amount_usd",))(refund)
        yield gate


def submit(gate: Gate, topic: str = "job.support.refund", payload: Any = None, **overrides: Any) -> Any:
    """A job of the demo's supporter."""
    return gate.submit(topic, ORDER if payload is None else payload, agent="supporter", confidence=0.9, **overrides)


def large(gate: Gate) -> Any:
    """A refund that waits for a person."""
    return submit(gate, payload={"order": {"id": "o-2", "total_usd": 400}})


def test_an_allowed_job_runs_at_once(gate: Gate) -> None:
    """Decision, reasons, facts, limits and result are there as soon as `submit` returns."""
    job = submit(gate)
    assert job.decision == "ALLOW_WITH_CONSTRAINTS"
    assert job.reasons == ("A small refund is routine",)
    assert job.rules == ("support-routine/pass-routine-refunds",)
    assert job.constraints == {"max_amount_usd": 100, "max_runtime_sec": 60}
    assert job.facts["amount_usd"] == 40
    assert (job.outcome, job.result) == ("succeeded", {"refunded_usd": 40})


def test_a_person_approves_under_a_tighter_limit(gate: Gate) -> None:
    """The job waits until then, and the handler gets the limit of the approval."""
    job = large(gate)
    assert (job.decision, job.state, job.result) == ("REQUIRE_APPROVAL", "waiting", None)
    assert job.request.queue == "support-leads"
    gate.approve(job, by="mei", constraints={"max_amount_usd": 200})
    assert job.result == {"refunded_usd": 200}
    assert job.request is None


def test_a_denial_gives_its_reason(gate: Gate) -> None:
    """The handler never runs."""
    job = large(gate)
    gate.deny(job, by="mei", reason="it was delivered")
    assert (job.outcome, job.reason, job.result) == ("denied", "it was delivered", None)


def test_the_desk_refuses_who_may_not_decide(gate: Gate) -> None:
    """Ken owns the agent; the request stays open, and the error names the rule."""
    job = large(gate)
    with pytest.raises(VerdictRefused) as refused:
        gate.approve(job, by="ken")
    assert refused.value.code == "own_agent"
    assert job.state == "waiting"


def test_an_unanswered_request_expires(gate: Gate) -> None:
    """Time moves only when the test advances it."""
    job = submit(gate, "job.ledger.transfer", {"amount_usd": 5000})
    gate.advance(minutes=10)
    assert job.outcome is None
    gate.advance(hours=1)
    assert job.outcome in ("denied", "expired")


def test_a_late_handler_gets_what_was_granted() -> None:
    """As when a worker starts after the decision."""
    with Gate(DEMO) as gate:
        job = submit(gate, "job.crm.read", {})
        assert job.state == "queued"
        gate.handles("job.crm.read")(lambda call: call.attempt)
        assert job.result == 1


def test_a_pause_holds_a_job_and_a_resume_releases_it(gate: Gate) -> None:
    """As in production, a held job is judged at its next timer."""
    gate.pause("topic:job.support.*")
    job = submit(gate)
    assert (job.decision, job.reasons, job.state) == (None, (), "paused")
    gate.resume("topic:job.support.*")
    gate.advance(minutes=1)
    assert job.outcome == "succeeded"


def test_a_job_is_cancelled(gate: Gate) -> None:
    """By its agent, while it waits."""
    job = large(gate)
    gate.cancel(job, "the customer called")
    assert job.outcome == "withdrawn"


def test_outputs_are_reviewed(gate: Gate) -> None:
    """A secret is redacted; what is suspicious waits for a person, who releases it redacted or destroys it."""
    token = "ghp_" + "R7tKq2LmZx0Pw9VbN4cYd8HsJf3GaUe1Xo5T"
    gate.handles("job.crm.*")(lambda call: {"name": "Ann", "ssn": "536-90-4399"} | call.payload)
    assert submit(gate, "job.crm.read", {}).result == {"name": "Ann", "ssn": "[REDACTED]"}
    released, destroyed = (submit(gate, "job.crm.list", {"login": f"token {token}"}) for _ in range(2))
    assert released.state == "output_held"
    gate.approve(released, by="mei", choice="release_redacted")
    assert "Ann" in str(released.result)
    assert token not in str(released.result)
    gate.deny(destroyed, by="mei", reason="nobody needs it")
    assert destroyed.result is None


def test_a_failing_handler_shows_its_exception(gate: Gate) -> None:
    """The agent gets the kind and the message; the test gets the exception itself."""

    def fail(call: Call) -> None:
        raise ConnectionError("the CRM does not answer")

    gate.handles("job.crm.read")(fail)
    job = submit(gate, "job.crm.read", {})
    assert (job.outcome, job.reason) == ("failed", "ConnectionError: the CRM does not answer")
    with pytest.raises(ConnectionError):
        raise job.error


def test_a_failed_assertion_about_the_test_itself_is_not_swallowed(gate: Gate) -> None:
    """`pytest.fail` in a handler ends the test, and not only the job."""
    gate.handles("job.crm.read")(lambda call: pytest.fail(f"{call.topic} must not run"))
    with pytest.raises(pytest.fail.Exception):
        submit(gate, "job.crm.read", {})


def test_a_coroutine_is_awaited(gate: Gate) -> None:
    """As by a real worker; its progress notes are in the log."""

    async def read(call: Call) -> int:
        call.progress("half of it")
        return len(call.topic)

    gate.handles("job.crm.read")(read)
    assert submit(gate, "job.crm.read", {}).result == len("job.crm.read")
    assert [event.note and unwrap_unencrypted(event.note)[0] for event in gate.events(Progressed)] == [b"half of it"]


def test_a_constraint_that_nobody_enforces_is_refused() -> None:
    """The handler is registered without `spends`: the worker refuses the grant, and nothing runs."""
    with Gate(DEMO) as careless:
        careless.handles("job.support.refund")(refund)
        job = submit(careless)
        codes = {event.code for event in careless.events(GrantRefused)}
    assert codes == {"constraint_unenforceable"}
    assert job.outcome == "lapsed"
    assert "register it with" in job.reason


def test_more_than_the_budget_cannot_be_spent() -> None:
    """The handler gets BudgetExceeded, the log says that it tried, and a person looks at what came out."""
    with Gate(DEMO) as greedy:
        greedy.handles("job.support.refund", spends=("max_amount_usd",))(
            lambda call: call.budget("max_amount_usd").spend(101)
        )
        job = submit(greedy)
        (breach,) = greedy.events(Breached)
    assert (job.state, type(job.error).__name__) == ("output_held", "BudgetExceeded")
    assert (breach.constraint, breach.prevented) == ("max_amount_usd", True)


def test_a_handler_that_takes_too_long_fails(gate: Gate) -> None:
    """The limit is two seconds. The handler advances the gate's clock, so the test need not wait."""

    def analyse(call: Call) -> str:
        gate.advance(seconds=90)
        return "asked to stop" if call.stopping.is_set() else "not asked"

    gate.handles("job.analysis.*")(analyse)
    job = submit(gate, "job.analysis.churn", {})
    assert job.outcome == "failed"
    assert [breach.constraint for breach in gate.events(Breached)] == ["max_runtime_sec"]


def test_a_host_that_is_not_listed_is_not_reached(gate: Gate) -> None:
    """The handler gets an error before any name is looked up; after the job the process may connect as before."""

    def upload(call: Call) -> str:
        try:
            socket.create_connection(("paste.example", 443), timeout=1)
        except PermissionError as error:
            return type(error).__name__
        return "connected"

    gate.handles("job.*.external-api")(upload)
    job = submit(gate, "job.partner.external-api", {})
    (breach,) = gate.events(Breached)
    assert (breach.constraint, breach.prevented) == ("network_allowlist", True)
    assert job.state == "output_held"
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        assert client.getpeername() == server.getsockname()


@pytest.mark.parametrize("name", ["127.0.0.1", "localhost"])
def test_a_lookup_allows_only_its_own_addresses(name: str) -> None:
    """After a listed host was reached, another address or port is still refused."""
    refused: list[str] = []
    with socket.create_server(("127.0.0.1", 0)) as listed, socket.create_server(("127.0.0.1", 0)) as other:
        port = listed.getsockname()[1]
        with restrict_hosts([f"{name}:{port}"], refused.append):
            socket.create_connection((name, port)).close()
            for address in (other.getsockname(), ("127.0.0.2", port)):
                with socket.socket() as client, pytest.raises(HostNotListed):
                    client.connect(address)
    assert len(refused) == 2


def test_a_workflow_runs_through_the_gate(gate: Gate) -> None:
    """Each step is a job like any other; an approval step waits for a person."""
    gate.handles("job.support.assess")(
        lambda call: {"total_usd": call.payload["order"]["total_usd"]} | {"prior_refunds": 0}
    )
    routine = gate.start("support.refund.wanted", ORDER, agent="supporter")
    assert routine.outcome == "completed", routine.steps
    unusual = gate.start("support.refund.wanted", {"order": {"id": "o-3", "total_usd": 400}}, agent="supporter")
    assert unusual.outcome is None
    gate.approve(unusual, by="mei")
    assert unusual.outcome == "completed", unusual.steps
    assert unusual.result is not None


def test_a_run_says_why_the_worker_refused_a_step() -> None:
    """The handler does not declare the step's constraint, so the handler never runs and raises nothing."""
    with Gate(DEMO) as gate:
        gate.handles("job.support.assess")(lambda _: {"total_usd": 40, "prior_refunds": 0})
        gate.handles("job.support.refund")(refund)
        run = gate.start("support.refund.wanted", ORDER, agent="supporter")
        assert run.outcome == "failed"
        (error,) = run.errors
        assert "max_amount_usd" in str(error)


def test_policies_without_people_and_agents() -> None:
    """A folder of rules alone is enough: the test names who acts. The article's files work as they are."""
    rules = 'rules: [{id: reads, match: {topics: ["job.*.read"]}, decision: allow}]'
    with Gate({"rules.yaml": rules}, agents=["helper"]) as gate:
        assert gate.submit("job.crm.read").decision == "ALLOW"
        assert gate.submit("job.crm.write", agent="helper").decision == "REQUIRE_APPROVAL"
        with pytest.raises(BadInput, match="no agent `other`, only `helper`"):
            gate.submit("job.crm.read", agent="other")
    with Gate(CORPUS / "article" / "safety-policy.yaml", agents=["helper"], reviewers=["mei"]) as gate:
        job = gate.submit("job.prod.deploy", risk_tags=["prod", "write"])
        assert job.decision == "REQUIRE_APPROVAL"
        gate.approve(job, by="mei")
        assert job.state == "queued", "no handler takes it"


def test_the_test_sets_the_clock() -> None:
    """The clock begins where the test says, and only `advance` moves it by more than some milliseconds."""
    with Gate(DEMO, now=datetime(2027, 5, 1, tzinfo=UTC)) as later:
        request = large(later).request
    assert datetime.fromtimestamp(request.created_at_ms / 1000, UTC).date().isoformat() == "2027-05-01"


def test_verify_agrees_with_the_kit(gate: Gate) -> None:
    """The log of a test is one that the real `verify` recomputes without a fault: nothing in it is imitated."""
    submit(gate)
    gate.approve(large(gate), by="mei", constraints={"max_amount_usd": 200})
    gate.deny(large(gate), by="rosa", reason="no")
    gate.advance(hours=2)
    actual = gate._tenant
    verifier = Verifier(
        tenant.CODEC,
        tenant.TENANT,
        tenant.PARTITIONS,
        tenant.MASTER,
        {tenant.OPERATOR.key_id: Ed25519Verifier(tenant.OPERATOR.public())},
        services=tenant.SERVICES,
        keys=NoKeyring(),
        audit_master=tenant.AUDITS,
    )
    report = verifier.run(
        [record for name in list_topic_names(tuple(actual.policy.pools)) for record in actual.log.records(name)]
    )
    assert [str(fault) for fault in report.faults] == []
    assert report.recomputed["Decision"] == 3


@pytest.mark.parametrize("choice", ["wrong", "harmful"])
def test_a_reviewer_finds_a_sampled_job_wrong(choice: str) -> None:
    """The desk wants a class and a severity with such a finding."""
    files = {
        "rules.yaml": 'rules: [{ match: { topics: ["*"] }, decision: allow }]',
        "audit-policy.yaml": "audit: { sampling: { rate: 1.0, strategy: uniform } }",
    }
    with Gate(files, agents=["agent"], reviewers=["ken"]) as gate:
        gate.handles("job.*")(lambda _: "done")
        gate.submit("job.report.read", {})
        gate.deny(gate.events(ApprovalRequest)[-1], "ken", "it read another report", choice=choice)
        assert len(gate.events(Finding)) == 1
