"""How an agent earns autonomy and loses it: it is promoted, some of its work is checked, an incident demotes it."""

from __future__ import annotations

import json
import time
from typing import Any, Final

from demo.stage import Stage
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
WHO: Final = "apprentice"
WATCHED: Final = 5
"""Articles that a person reads before customers do: as many as the bundle asks for."""
ALONE: Final = 20
SLOW_SEC: Final = 3.0


def handle(worker: Worker) -> None:
    """Register the handler that publishes articles."""

    @worker.handles("job.kb.*")
    def publish(call: Call) -> dict[str, Any]:
        time.sleep(call.payload.get("takes_sec", 0))
        return {"article": call.payload["article"], "published": True}


def _submit(stage: Stage, job_id: str, **more: Any) -> None:
    stage.agent(WHO).submit(TOPIC, {"article": job_id, **more}, job_id=job_id)


def promotion(stage: Stage) -> None:
    """Play the way to the first level."""
    stage.title(f"An agent is promoted after {WATCHED} approved articles; a person signs the promotion")
    for number in range(WATCHED):
        job_id = f"article-{number}"
        _submit(stage, job_id)
        stage.approve("mei", job_id, "it reads well")
        stage.expect(Result, job_id=job_id)
    asked = stage.expect(LevelChanged, change="requested", agent_id=WHO)
    if asked is not None and asked.request_id is not None:
        stage.find(ApprovalRequest, request_id=asked.request_id)
        ken = stage.reviewer("ken")
        for name, value in json.loads(ken.show(asked.request_id).payload).items():
            stage.line("the request says", f"{name.replace('_', ' ')}: {value}")
        ken.approve(asked.request_id, reason="five of five", timeout_sec=stage.expect_sec)
    stage.expect(LevelChanged, change="promoted", level=1)


def sampled_audit(stage: Stage) -> str:
    """Play the check of a random sample; the first article of it is found wrong."""
    stage.title(f"It publishes {ALONE} articles alone; a person checks a random sample and finds one wrong")
    jobs = [f"alone-{number}" for number in range(ALONE)]
    for job_id in jobs:
        _submit(stage, job_id)
    found = [stage.find(AuditDrawn, job_id=job_id) for job_id in jobs]
    draws = [each[1] for each in found if each is not None]
    drawn = [each for each in draws if each.drawn]
    chances = ", ".join(sorted({each.probability for each in draws}))
    stage.line("counted in the log", f"{len(drawn)} of {len(draws)} were drawn, each with probability {chances}")
    if not drawn:
        stage.miss("at least one article is drawn")
        return jobs[0]
    first = drawn[0].job_id
    stage.expect(AuditDrawn, job_id=first)
    for each in drawn:
        request_id = each.request_id or ""
        stage.find(ApprovalRequest, request_id=request_id)
        wrong = {"note": "it gives last year's price", "error_class": "outdated", "severity": "medium"}
        more: dict[str, Any] = wrong if each.job_id == first else {}
        word: Any = "wrong" if more else "correct"
        stage.reviewer("ken").find(request_id, word, **more, timeout_sec=stage.expect_sec)
    stage.expect(Finding, job_id=first, finding="wrong")
    stage.find(Finding, job_id=drawn[-1].job_id)
    return first


def demotion(stage: Stage) -> str:
    """Play an incident that comes while one job runs and the next one is submitted."""
    stage.title("An incident demotes the agent at once, while one of its jobs runs and the next one is submitted")
    _submit(stage, "article-slow", takes_sec=SLOW_SEC)
    stage.expect(Started, job_id="article-slow")
    with Monitor(stage.settings) as monitor:
        incident_id = monitor.report(WHO, "safety", "it told a customer another customer's name")
        _submit(stage, "article-next")
    stage.expect(Incident, incident_id=incident_id)
    stage.expect(LevelChanged, change="demoted", agent_id=WHO)
    noted = stage.find(IncidentRecorded, agent_id=WHO)
    job_id = "article-next"
    for number in range(2):  # written to two topics at once: only the gate's own log says which came first
        decision = stage.expect(Decision, job_id=job_id)
        if decision is None or noted is None:
            return job_id
        order = "before" if decision.seq < noted[1].seq else "after"
        stage.line("the gate's log says", f"{job_id} is number {decision.seq}, {order} the incident ({noted[1].seq})")
        if order == "after":
            if (decision.level, decision.decision) != (0, "REQUIRE_APPROVAL"):
                stage.miss(f"`{job_id}` is judged at level 0 after the incident")
            break
        job_id = f"article-after-{number}"
        _submit(stage, job_id)
    stage.expect(Result, job_id="article-slow")
    return job_id
