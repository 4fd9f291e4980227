"""What the gate does with a job: run it, run it within limits, ask a person, hold it, let it expire."""

from __future__ import annotations

from typing import Any, Final

from demo.stage import Stage
from sluicegate import Call, Worker
from sluicegate.clients.operator import Operator, acknowledgements
from sluicegate.clients.pending import Pending
from sluicegate.schemas.events import Ask, Closed, Decision, Granted, Held, Intent, Resolution, Result, Started
from sluicegate.streams.keys.logins import OPERATOR

UNANSWERED_SEC: Final = 4


def handle(worker: Worker, deploying: Worker) -> None:
    """Register the handlers of these scenes; two of them return the limits that they were given."""

    @deploying.handles("job.deploy.*")
    def deploy(call: Call) -> dict[str, Any]:
        return {"deployed": call.payload["version"], "max_runtime_sec": call.constraints["max_runtime_sec"]}

    @worker.handles("job.status.external-api")
    def call_out(call: Call) -> dict[str, Any]:
        return {"may_reach": call.constraints["network_allowlist"]}


def _ran(stage: Stage, pending: Pending, wanted: Any) -> None:
    for event in (Granted, Started, Result):
        stage.expect(event, job_id=pending.job_id)
    if stage.answer(pending) != wanted:
        stage.miss(f"the agent of `{pending.job_id}` did not get {wanted}")


def read(stage: Stage) -> str:
    """Play a job that policy allows."""
    stage.title("Reading is allowed and runs at once")
    pending = stage.agent("researcher").submit("job.crm.read", {"customer": "c-1042"}, job_id="read-customer")
    stage.expect(Intent, job_id="read-customer")
    stage.expect(Decision, job_id="read-customer", decision="ALLOW")
    _ran(stage, pending, {"customer": "c-1042", "plan": "team", "seats": 12})
    return "read-customer"


def external_call(stage: Stage) -> str:
    """Play a job that policy allows under constraints."""
    stage.title("A call to an outside service is allowed, but only to the hosts on a list")
    pending = stage.agent("researcher").submit(
        "job.status.external-api", {"page": "incidents"}, job_id="ask-status-page"
    )
    stage.expect(Decision, job_id="ask-status-page", decision="ALLOW_WITH_CONSTRAINTS")
    _ran(stage, pending, {"may_reach": ["api.statuspage.example", "api.tracker.example"]})
    return "ask-status-page"


def deploy(stage: Stage) -> str:
    """Play a job that a person approves under a tighter limit."""
    stage.title("A production deploy waits for a person, who approves it with a shorter time limit")
    payload = {"service": "web", "version": "1.4.2"}
    pending = stage.agent("deployer").submit("job.deploy.web", payload, job_id="deploy-web")
    stage.expect(Decision, job_id="deploy-web", decision="REQUIRE_APPROVAL")
    stage.approve("ken", "deploy-web", "the change window is open", constraints={"max_runtime_sec": 300})
    stage.expect(Resolution, job_id="deploy-web", outcome="approved")
    _ran(stage, pending, {"deployed": "1.4.2", "max_runtime_sec": 300})
    return "deploy-web"


def delete(stage: Stage) -> str:
    """Play a job that a person denies."""
    stage.title("A deletion is denied, and the agent is told why")
    reason = "invoices are kept for ten years"
    pending = stage.agent("cleaner").submit("job.storage.delete", {"bucket": "invoices-2019"}, job_id="delete-bucket")
    stage.expect(Decision, job_id="delete-bucket", decision="REQUIRE_APPROVAL")
    request = stage.request("delete-bucket")
    if request:
        stage.reviewer("mei").deny(request, reason=reason, timeout_sec=stage.expect_sec)
    stage.expect(Closed, job_id="delete-bucket", outcome="denied")
    outcome = pending.result(stage.expect_sec)
    if getattr(outcome, "reason", None) == reason:
        stage.line("read by the agent", f"delete-bucket: denied, {reason}")
    else:
        stage.miss("the agent did not get the reason of the denial")
    return "delete-bucket"


def unanswered(stage: Stage) -> str:
    """Play a request that expires."""
    stage.title("A request that nobody answers expires, which is not a denial")
    ask = Ask(reason="please look before this reaches customers", timeout_sec=UNANSWERED_SEC)
    stage.agent("deployer").submit("job.deploy.banner", {"text": "maintenance"}, job_id="show-banner", ask=ask)
    stage.expect(Decision, job_id="show-banner", decision="REQUIRE_APPROVAL")
    stage.request("show-banner")
    stage.expect(Closed, job_id="show-banner", outcome="expired", longer_sec=UNANSWERED_SEC)
    return "show-banner"


def withdrawn(stage: Stage) -> str:
    """Play an approved job that is withdrawn while its topic is paused."""
    stage.title("An approved job is held by a pause, then withdrawn by its agent: it never runs")
    pending = stage.agent("deployer").submit("job.migrate.invoices", {"to": "2.0"}, job_id="migrate-invoices")
    stage.expect(Decision, job_id="migrate-invoices", decision="REQUIRE_APPROVAL")
    with Operator(stage.settings, OPERATOR) as operator, acknowledgements(stage.settings) as watching:
        watching.wait(operator.command("pause", "topic:job.migrate.*", "the database is being restored"))
    stage.approve("ken", "migrate-invoices", "tried on a copy")
    stage.expect(Held, job_id="migrate-invoices")
    pending.withdraw("the restored tables are older")
    stage.expect(Closed, job_id="migrate-invoices", outcome="withdrawn")
    return "migrate-invoices"
