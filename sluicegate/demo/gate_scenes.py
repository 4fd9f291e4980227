"""What the gate does with a job: ask a person, run it at once, run it within limits, or let it expire."""

from __future__ import annotations

from typing import Any, Final

from sluicegate import Call, Worker
from sluicegate.clients.operator import Operator, listen_for_acks
from sluicegate.demo.runner import DemoRunner, require
from sluicegate.schemas.events import Ask, Held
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


def deploy(demo: DemoRunner) -> None:
    """A person approves a deployment, and shortens its time limit."""
    payload = {"service": "web", "version": "1.4.2"}
    pending = demo.agent("deployer").submit("job.deploy.web", payload, job_id="deploy-web")
    demo.show_decision("deploy-web", "REQUIRE_APPROVAL")
    demo.approve("ken", "deploy-web", "the change window is open", constraints={"max_runtime_sec": 300})
    output = demo.show_result(pending)
    require(output == {"deployed": "1.4.2", "max_runtime_sec": 300}, "the worker gets the person's time limit")


def delete(demo: DemoRunner) -> None:
    """A person denies a deletion, and the agent is told why."""
    reason = "invoices are kept for ten years"
    pending = demo.agent("cleaner").submit("job.storage.delete", {"bucket": "invoices-2019"}, job_id="delete-bucket")
    demo.show_decision("delete-bucket", "REQUIRE_APPROVAL")
    demo.deny("mei", "delete-bucket", reason)
    demo.show_end("delete-bucket", "denied")
    require(getattr(pending.result(demo.expect_sec), "reason", None) == reason, "the agent gets the person's reason")


def unanswered(demo: DemoRunner) -> None:
    """Nobody answers a request, so it expires. That is not a denial."""
    ask = Ask(reason="please look before this reaches customers", timeout_sec=UNANSWERED_SEC)
    demo.agent("deployer").submit("job.deploy.banner", {"text": "maintenance"}, job_id="show-banner", ask=ask)
    demo.show_decision("show-banner", "REQUIRE_APPROVAL")
    demo.show_end("show-banner", "expired", longer_sec=UNANSWERED_SEC)


def withdrawn(demo: DemoRunner) -> None:
    """An approved job is held by a pause, and its agent then withdraws it: the job never runs."""
    pending = demo.agent("deployer").submit("job.migrate.invoices", {"to": "2.0"}, job_id="migrate-invoices")
    demo.show_decision("migrate-invoices", "REQUIRE_APPROVAL")
    with Operator(demo.settings, OPERATOR) as operator, listen_for_acks(demo.settings) as acks:
        acks.wait(operator.command("pause", "topic:job.migrate.*", "the database is being restored"))
    demo.approve("ken", "migrate-invoices", "tried on a copy")
    held = demo.expect(Held, job_id="migrate-invoices")
    demo.screen.say("Gate", f"holds the job, because {held.scope} is paused")
    pending.withdraw("the restored tables are older")
    demo.show_end("migrate-invoices", "withdrawn")


def read(demo: DemoRunner) -> None:
    """A read is allowed without limits, and runs at once."""
    pending = demo.agent("researcher").submit("job.crm.read", {"customer": "c-1042"}, job_id="read-customer")
    demo.show_decision("read-customer", "ALLOW")
    output = demo.show_result(pending)
    require(output == {"customer": "c-1042", "plan": "team", "seats": 12}, "the agent gets the whole record")


def external_call(demo: DemoRunner) -> None:
    """A call to an outside service is allowed, but only to the hosts on a list."""
    agent = demo.agent("researcher")
    pending = agent.submit("job.status.external-api", {"page": "incidents"}, job_id="ask-status-page")
    demo.show_decision("ask-status-page", "ALLOW_WITH_CONSTRAINTS")
    output = demo.show_result(pending)
    require(output == {"may_reach": ["api.statuspage.example", "api.tracker.example"]}, "the worker gets the list")
