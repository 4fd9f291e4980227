"""How an agent earns autonomy and loses it: it is promoted, some of its work is checked, an incident demotes it."""

from __future__ import annotations

import json
import time
from typing import Any, Final

from demo.runner import DemoRunner
from sluicegate import Call, Monitor, Worker
from sluicegate.schemas.events import (
    ApprovalRequest,
    AuditDrawn,
    Decision,
    Finding,
    Incident,
    IncidentRecorded,
    LevelChanged,
    Result,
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


def _submit(demo: DemoRunner, job_id: str, **fields: Any) -> None:
    demo.agent(AGENT).submit(TOPIC, {"article": job_id, **fields}, job_id=job_id)


def promotion(demo: DemoRunner) -> None:
    """Play the promotion to level 1."""
    demo.print_title(f"An agent is promoted after {REVIEWED_ARTICLES} approved articles; a person signs the promotion")
    for number in range(REVIEWED_ARTICLES):
        job_id = f"article-{number}"
        _submit(demo, job_id)
        demo.approve("mei", job_id, "it reads well")
        demo.expect(Result, job_id=job_id)
    requested = demo.expect(LevelChanged, change="requested", agent_id=AGENT)
    if requested is not None and requested.request_id is not None:
        demo.find(ApprovalRequest, request_id=requested.request_id)
        ken = demo.reviewer("ken")
        for name, value in json.loads(ken.show(requested.request_id).payload).items():
            demo.print_line("the request says", f"{name.replace('_', ' ')}: {value}")
        ken.approve(requested.request_id, reason="five of five", timeout_sec=demo.expect_sec)
    demo.expect(LevelChanged, change="promoted", level=1)


def sampled_audit(demo: DemoRunner) -> str:
    """Play the check of a random sample; the first article of it is found wrong."""
    demo.print_title(
        f"It publishes {UNREVIEWED_ARTICLES} articles alone; a person checks a random sample and finds one wrong"
    )
    jobs = [f"alone-{number}" for number in range(UNREVIEWED_ARTICLES)]
    for job_id in jobs:
        _submit(demo, job_id)
    matches = [demo.find(AuditDrawn, job_id=job_id) for job_id in jobs]
    draws = [match[1] for match in matches if match is not None]
    drawn = [draw for draw in draws if draw.drawn]
    probabilities = ", ".join(sorted({draw.probability for draw in draws}))
    demo.print_line(
        "counted in the log", f"{len(drawn)} of {len(draws)} were drawn, each with probability {probabilities}"
    )
    if not drawn:
        demo.report_missing("at least one article is drawn")
        return jobs[0]
    first = drawn[0].job_id
    demo.expect(AuditDrawn, job_id=first)
    for draw in drawn:
        request_id = draw.request_id or ""
        demo.find(ApprovalRequest, request_id=request_id)
        wrong = {"note": "it gives last year's price", "error_class": "outdated", "severity": "medium"}
        details: dict[str, Any] = wrong if draw.job_id == first else {}
        finding: Any = "wrong" if details else "correct"
        demo.reviewer("ken").submit_finding(request_id, finding, **details, timeout_sec=demo.expect_sec)
    demo.expect(Finding, job_id=first, finding="wrong")
    demo.find(Finding, job_id=drawn[-1].job_id)
    return first


def demotion(demo: DemoRunner) -> str:
    """Play an incident that comes while one job runs and the next one is submitted."""
    demo.print_title("An incident demotes the agent at once, while one of its jobs runs and the next one is submitted")
    _submit(demo, "article-slow", takes_sec=SLOW_SEC)
    demo.expect(Started, job_id="article-slow")
    with Monitor(demo.settings) as monitor:
        incident_id = monitor.report(AGENT, "safety", "it told a customer another customer's name")
        _submit(demo, "article-next")
    demo.expect(Incident, incident_id=incident_id)
    demo.expect(LevelChanged, change="demoted", agent_id=AGENT)
    noted = demo.find(IncidentRecorded, agent_id=AGENT)
    job_id = "article-next"
    for number in range(2):  # written to two topics at once: only the gate's journal says which came first
        decision = demo.expect(Decision, job_id=job_id)
        if decision is None or noted is None:
            return job_id
        order = "before" if decision.seq < noted[1].seq else "after"
        demo.print_line(
            "the gate's log says", f"{job_id} is number {decision.seq}, {order} the incident ({noted[1].seq})"
        )
        if order == "after":
            if (decision.level, decision.decision) != (0, "REQUIRE_APPROVAL"):
                demo.report_missing(f"`{job_id}` is judged at level 0 after the incident")
            break
        job_id = f"article-after-{number}"
        _submit(demo, job_id)
    demo.expect(Result, job_id="article-slow")
    return job_id
