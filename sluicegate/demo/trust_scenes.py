"""How an agent earns autonomy and loses it: it is promoted, some of its work is checked, an incident demotes it."""

from __future__ import annotations

import time
from collections import Counter
from typing import Any, Final

from sluicegate import Call, Monitor, Worker
from sluicegate.clients.pending import Pending
from sluicegate.demo.runner import DemoRunner, require
from sluicegate.schemas.events import (
    ApprovalRequest,
    AuditDrawn,
    Closed,
    Decision,
    Finding,
    Incident,
    IncidentRecorded,
    LevelChanged,
    Started,
)

TOPIC: Final = "job.kb.publish"
AGENT: Final = "apprentice"
REVIEWED_ARTICLES: Final = 5
"""Articles that a person reads before customers do: as many as the policy requires for a promotion."""
UNREVIEWED_ARTICLES: Final = 20
SLOW_SEC: Final = 3.0


def register_handlers(worker: Worker) -> None:
    """Register the handler that publishes articles."""

    @worker.handles("job.kb.*")
    def publish(call: Call) -> dict[str, Any]:
        time.sleep(call.payload.get("takes_sec", 0))
        return {"article": call.payload["article"], "published": True}


def _submit(demo: DemoRunner, job_id: str, article: str, **fields: Any) -> Pending:
    return demo.agent(AGENT).submit(TOPIC, {"article": article, **fields}, job_id=job_id)


def _show_decision_at_level(demo: DemoRunner, job_id: str, level: int, expected: str) -> None:
    decision = demo.expect(Decision, job_id=job_id, level=level)
    demo.show_decision(job_id, expected, note=f"at autonomy level {decision.level}")


def supervised(demo: DemoRunner) -> None:
    """At level 0, a person approves every article."""
    pending = _submit(demo, "article-0", "opening-hours")
    _show_decision_at_level(demo, "article-0", 0, "REQUIRE_APPROVAL")
    demo.approve("mei", "article-0", "it reads well")
    demo.show_result(pending)


def promotion(demo: DemoRunner) -> None:
    """After enough good articles the gate proposes level 1, and a person signs the promotion."""
    jobs = [f"article-{number}" for number in range(1, REVIEWED_ARTICLES)]
    for number, job_id in enumerate(jobs):
        _submit(demo, job_id, f"guide-{number + 1}")
    for job_id in jobs:
        demo.reviewer("mei").approve(demo.expect_request(job_id), "it reads well", timeout_sec=demo.expect_sec)
    proposal = demo.expect(LevelChanged, agent_id=AGENT, change="requested")
    record = f"{proposal.successes_count} successful jobs and {proposal.errors_count} errors"
    demo.screen.say("Agent", f"{proposal.agent_id} goes on under supervision, and reaches {record}")
    demo.screen.say("Gate", f"asks a person to promote the agent to level {proposal.level}")
    request_id = demo.expect(ApprovalRequest, request_id=proposal.request_id).request_id
    ken = demo.reviewer("ken")
    demo.screen.detail(ken.show(request_id).payload)  # Ken reads the agent's record before he signs
    ken.approve(request_id, "five of five", timeout_sec=demo.expect_sec)
    demo.show_verdict(request_id)
    change = demo.expect(LevelChanged, agent_id=AGENT, change="promoted", level=1)
    demo.screen.say(
        "Result", f"{change.agent_id} is {change.change} from level {change.level_before} to {change.level}"
    )


def unsupervised(demo: DemoRunner) -> None:
    """At level 1, the same kind of job needs no person."""
    pending = _submit(demo, "alone-0", "faq-1")
    _show_decision_at_level(demo, "alone-0", 1, "ALLOW")
    demo.show_result(pending)


def sampled_audit(demo: DemoRunner) -> None:
    """The agent publishes many articles alone. A person checks a random sample, and finds one article wrong."""
    jobs = [f"alone-{number}" for number in range(UNREVIEWED_ARTICLES)]
    for number in range(1, UNREVIEWED_ARTICLES):  # the scene before has published the first article
        _submit(demo, jobs[number], f"faq-{number + 1}")

    # The gate draws lots for every finished job, and records the draw whether or not the job is chosen.
    draws = [demo.expect(AuditDrawn, job_id=job_id, decision="ALLOW", outcome="succeeded") for job_id in jobs]
    sample = [draw for draw in draws if draw.drawn]
    require(sample, "at least one article is drawn")
    demo.screen.say("Agent", f"{draws[0].agent_id} publishes {len(draws)} articles, and no person is asked")
    demo.screen.say("Gate", f"draws {len(sample)} of them for a check, each with probability {draws[0].probability}")

    ken = demo.reviewer("ken")
    for draw in sample:
        request_id = demo.expect(ApprovalRequest, request_id=draw.request_id).request_id
        if draw is sample[0]:
            note = "it gives last year's price"
            ken.submit_finding(
                request_id, "wrong", note, error_class="outdated", severity="medium", timeout_sec=demo.expect_sec
            )
        else:
            ken.submit_finding(request_id, "correct", timeout_sec=demo.expect_sec)
    findings = [demo.expect(Finding, job_id=draw.job_id) for draw in sample]
    wrong = demo.expect(Finding, job_id=sample[0].job_id, finding="wrong")
    person, title = wrong.by.removeprefix("person/"), demo.read_title(wrong.job_id)
    demo.screen.say("Person", f'{person} checks {len(findings)} jobs, and finds "{title}" {wrong.finding}:')
    demo.screen.say("", f'"{wrong.note}"')
    counts = Counter(finding.finding for finding in findings)
    demo.screen.say("Result", f"{counts['correct']} correct and {counts['wrong']} wrong, added to the agent's record")


def demotion(demo: DemoRunner) -> None:
    """An incident is reported while one job of the agent runs and the next job is submitted."""
    _submit(demo, "article-slow", "price-list", takes_sec=SLOW_SEC)
    demo.expect(Started, job_id="article-slow")
    with Monitor(demo.settings) as monitor:
        incident_id = monitor.report(AGENT, "safety", "it told a customer another customer's name")
        _submit(demo, "article-next", "returns")
    incident = demo.expect(Incident, incident_id=incident_id)
    demo.screen.say("Monitor", f'reports a {incident.kind} incident of {incident.agent_id}: "{incident.note}"')
    change = demo.expect(LevelChanged, agent_id=AGENT, change="demoted")
    demo.screen.say("Gate", f"demotes the agent from level {change.level_before} to {change.level}: {change.reason}")

    # The incident and the job went to two Kafka topics at once. Only the gate's numbering says which came first.
    job_id = "article-next"
    if demo.expect(Decision, job_id=job_id).seq < demo.expect(IncidentRecorded, agent_id=AGENT).seq:
        job_id = "article-after-0"
        _submit(demo, job_id, "shipping")
    _show_decision_at_level(demo, job_id, 0, "REQUIRE_APPROVAL")
    closed = demo.expect(Closed, job_id="article-slow", outcome="succeeded")
    demo.screen.say("Result", f"the new job waits; the job that was already running {closed.outcome}")
