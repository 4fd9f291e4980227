"""What the gate does with a job: run it, run it within limits, ask a person, hold it, let it expire."""

from __future__ import annotations

from typing import Any, Final

from demo.runner import DemoRunner
from sluicegate import Call, Worker
from sluicegate.clients.operator import Operator, listen_for_acks
from sluicegate.clients.pending import Pending
from sluicegate.schemas.events import Ask, Closed, Decision, Granted, Held, Intent, Resolution, Result, Started
from sluicegate.streams.keys.logins import OPERATOR

UNANSWERED_SEC: Final = 4


def register_handlers(worker: Worker, deploy_worker: Worker) -> None:
    """Register the handlers of these scenes; two of them return the limits that they were given."""

    @deploy_worker.handles("job.deploy.*")
    def deploy(call: Call) -> dict[str, Any]:
        return {"deployed": call.payload["version"], "max_runtime_sec": call.constraints["max_runtime_sec"]}

    @worker.handles("job.status.external-api")
    def call_out(call: Call) -> dict[str, Any]:
        return {"may_reach": call.constraints["network_allowlist"]}


def _expect_run(demo: DemoRunner, pending: Pending, expected: Any) -> None:
    for event in (Granted, Started, Result):
        demo.expect(event, job_id=pending.job_id)
    if demo.expect_result(pending) != expected:
        demo.report_missing(f"the agent of `{pending.job_id}` did not get {expected}")


def read(demo: DemoRunner) -> str:
    """Play a job that policy allows."""
    demo.print_title("Reading is allowed and runs at once")
    pending = demo.agent("researcher").submit("job.crm.read", {"customer": "c-1042"}, job_id="read-customer")
    demo.expect(Intent, job_id="read-customer")
    demo.expect(Decision, job_id="read-customer", decision="ALLOW")
    _expect_run(demo, pending, {"customer": "c-1042", "plan": "team", "seats": 12})
    return "read-customer"


def external_call(demo: DemoRunner) -> str:
    """Play a job that policy allows under constraints."""
    demo.print_title("A call to an outside service is allowed, but only to the hosts on a list")
    pending = demo.agent("researcher").submit(
        "job.status.external-api", {"page": "incidents"}, job_id="ask-status-page"
    )
    demo.expect(Decision, job_id="ask-status-page", decision="ALLOW_WITH_CONSTRAINTS")
    _expect_run(demo, pending, {"may_reach": ["api.statuspage.example", "api.tracker.example"]})
    return "ask-status-page"


def deploy(demo: DemoRunner) -> str:
    """Play a job that a person approves under a tighter limit."""
    demo.print_title("A production deploy waits for a person, who approves it with a shorter time limit")
    payload = {"service": "web", "version": "1.4.2"}
    pending = demo.agent("deployer").submit("job.deploy.web", payload, job_id="deploy-web")
    demo.expect(Decision, job_id="deploy-web", decision="REQUIRE_APPROVAL")
    demo.approve("ken", "deploy-web", "the change window is open", constraints={"max_runtime_sec": 300})
    demo.expect(Resolution, job_id="deploy-web", outcome="approved")
    _expect_run(demo, pending, {"deployed": "1.4.2", "max_runtime_sec": 300})
    return "deploy-web"


def delete(demo: DemoRunner) -> str:
    """Play a job that a person denies."""
    demo.print_title("A deletion is denied, and the agent is told why")
    reason = "invoices are kept for ten years"
    pending = demo.agent("cleaner").submit("job.storage.delete", {"bucket": "invoices-2019"}, job_id="delete-bucket")
    demo.expect(Decision, job_id="delete-bucket", decision="REQUIRE_APPROVAL")
    request = demo.expect_request("delete-bucket")
    if request:
        demo.reviewer("mei").deny(request, reason=reason, timeout_sec=demo.expect_sec)
    demo.expect(Closed, job_id="delete-bucket", outcome="denied")
    outcome = pending.result(demo.expect_sec)
    if getattr(outcome, "reason", None) == reason:
        demo.print_line("read by the agent", f"delete-bucket: denied, {reason}")
    else:
        demo.report_missing("the agent did not get the reason of the denial")
    return "delete-bucket"


def unanswered(demo: DemoRunner) -> str:
    """Play a request that expires."""
    demo.print_title("A request that nobody answers expires, which is not a denial")
    ask = Ask(reason="please look before this reaches customers", timeout_sec=UNANSWERED_SEC)
    demo.agent("deployer").submit("job.deploy.banner", {"text": "maintenance"}, job_id="show-banner", ask=ask)
    demo.expect(Decision, job_id="show-banner", decision="REQUIRE_APPROVAL")
    demo.expect_request("show-banner")
    demo.expect(Closed, job_id="show-banner", outcome="expired", longer_sec=UNANSWERED_SEC)
    return "show-banner"


def withdrawn(demo: DemoRunner) -> str:
    """Play an approved job that is withdrawn while its topic is paused."""
    demo.print_title("An approved job is held by a pause, then withdrawn by its agent: it never runs")
    pending = demo.agent("deployer").submit("job.migrate.invoices", {"to": "2.0"}, job_id="migrate-invoices")
    demo.expect(Decision, job_id="migrate-invoices", decision="REQUIRE_APPROVAL")
    with Operator(demo.settings, OPERATOR) as operator, listen_for_acks(demo.settings) as acks:
        acks.wait(operator.command("pause", "topic:job.migrate.*", "the database is being restored"))
    demo.approve("ken", "migrate-invoices", "tried on a copy")
    demo.expect(Held, job_id="migrate-invoices")
    pending.withdraw("the restored tables are older")
    demo.expect(Closed, job_id="migrate-invoices", outcome="withdrawn")
    return "migrate-invoices"
