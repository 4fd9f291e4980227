"""Everyday work with limits: refunds, letters, transfers, and a pause in the middle of traffic."""

from __future__ import annotations

import threading
from typing import Any, Final

from demo.output_scenes import SSN
from demo.stage import Stage
from sluicegate import Agent, Call, Worker
from sluicegate.clients.operator import Operator, acknowledgements
from sluicegate.schemas.events import Acknowledged, AuditDrawn, Closed, Decision, Held, Result, Started
from sluicegate.streams.contract.engine import TRANSACTION_TIMEOUT_MS
from sluicegate.streams.keys.logins import OPERATOR

REFUND: Final = "job.support.refund"
BROKEN_ORDER: Final = "o-7103"
"""An order that the payment service refuses every time."""
TRAFFIC: Final = 60
EVERY_SEC: Final = 0.05


def handle_refunds(worker: Worker) -> None:
    """Register the handler of refunds, which spends from the grant's budget."""

    @worker.handles(REFUND, spends=("max_amount_usd",))
    def refund(call: Call) -> dict[str, Any]:
        order = call.payload["order"]
        if order["id"] == BROKEN_ORDER:
            raise ConnectionError("the payment service does not answer")
        budget = call.budget("max_amount_usd")
        refund_usd = min(order["total_usd"], budget.left)
        budget.spend(refund_usd)
        return {"refunded_usd": refund_usd}


def handle(worker: Worker) -> None:
    """Register the handlers of these scenes; the one that writes letters copies too much of the customer's record."""
    handle_refunds(worker)

    @worker.handles("job.mail.write")
    def write(call: Call) -> dict[str, Any]:
        name = call.payload["customer"]["name"]
        return {"text": f"Dear {name}, your parcel comes on Friday. We have you as {SSN}."}

    @worker.handles("job.mail.send")
    def send(call: Call) -> dict[str, Any]:
        return {"sent_characters": len(call.payload["text"])}

    @worker.handles("job.ledger.transfer")
    def transfer(call: Call) -> dict[str, Any]:
        return {"moved_usd": call.payload["amount_usd"]}


def _order(order_id: str, total_usd: float, age_days: int, prior_refunds: int) -> dict[str, Any]:
    return {
        "order": {"id": order_id, "total_usd": total_usd, "age_days": age_days},
        "customer": {"prior_refunds_this_quarter": prior_refunds},
    }


def small_refund(stage: Stage) -> str:
    """Play a refund that needs nobody."""
    stage.title("A small refund is routine and runs at once")
    pending = stage.agent("supporter").submit(
        REFUND, _order("o-7101", 45, 3, 0), job_id="refund-small", confidence=0.95
    )
    stage.expect(Decision, job_id="refund-small", decision="ALLOW_WITH_CONSTRAINTS")
    stage.expect(Result, job_id="refund-small")
    stage.answer(pending)
    return "refund-small"


def retry_storm(stage: Stage) -> str:
    """Play a job that fails three times and is then held."""
    stage.title("The same refund fails three times; the fourth try waits for a person")
    for number in range(1, 5):
        job_id = f"refund-try-{number}"
        pending = stage.agent("supporter").submit(REFUND, _order(BROKEN_ORDER, 20, 2, 0), job_id=job_id, confidence=0.9)
        if number < 4:
            pending.result(stage.expect_sec)
            stage.expect(Closed, job_id=job_id, outcome="failed")
    decision = stage.expect(Decision, job_id="refund-try-4", decision="REQUIRE_APPROVAL")
    if decision is not None and [rule.id for rule in decision.rules] != ["hold-retry-storms"]:
        stage.miss("the fourth try is held by the rule about retries")
    return "refund-try-4"


def large_refund(stage: Stage) -> str:
    """Play a refund that is approved in part."""
    stage.title("A large refund waits for a person, with everything needed to decide it")
    context = {
        "why": "the customer says it never arrived",
        "checked": ["carrier: delivered, signed", "five refunds this quarter"],
    }
    pending = stage.agent("supporter").submit(
        REFUND, _order("o-7102", 1400, 45, 5), job_id="refund-large", confidence=0.3, context=context
    )
    stage.expect(Decision, job_id="refund-large", decision="REQUIRE_APPROVAL")
    request_id = stage.request("refund-large")
    if request_id:
        request = stage.reviewer("mei").show(request_id)
        for name, (value, source) in request.facts.items():
            stage.line("the request says", f"{name} = {'unknown' if value is None else f'{value:g}'} ({source})")
        stage.line("the agent's context", " ".join((request.context or "").split()))
    stage.approve("mei", "refund-large", "goodwill, half of it", constraints={"max_amount_usd": 700})
    stage.expect(Result, job_id="refund-large")
    stage.answer(pending)
    return "refund-large"


def pause(stage: Stage) -> str:
    """Play a pause while an agent submits jobs, and count in the log what started during it."""
    stage.title(f"An operator pauses a topic while {TRAFFIC} reads are submitted, then resumes it")
    half, ended = threading.Event(), threading.Event()

    def submit() -> None:
        with Agent(stage.settings, "researcher") as agent:
            for number in range(TRAFFIC):
                agent.submit("job.ledger.read", {"customer": f"c-{number}"}, job_id=f"paused-{number}")
                if number == TRAFFIC // 2:
                    half.set()
                ended.wait(EVERY_SEC)

    traffic = threading.Thread(target=submit, name="traffic")
    traffic.start()
    half.wait(stage.expect_sec)
    scope = "topic:job.ledger.*"
    with Operator(stage.settings, OPERATOR) as operator, acknowledgements(stage.settings) as watching:
        paused = operator.command("pause", scope, "the ledger is being moved")
        watching.wait(paused)
        stage.expect(Acknowledged, command_id=paused)
        traffic.join()
        stage.expect(Held, scope=scope)
        resumed = operator.command("resume", scope, "the ledger has moved")
        watching.wait(resumed)
    stage.expect(Acknowledged, command_id=resumed)
    for number in range(TRAFFIC):
        stage.find(Closed, job_id=f"paused-{number}")
    _count_starts(stage, paused, resumed, scope)
    return "paused-0"


def _count_starts(stage: Stage, paused: str, resumed: str, scope: str) -> None:
    """By the broker's clock: nothing started between the bound after the pause was acknowledged, and the resume."""
    jobs = {f"paused-{number}" for number in range(TRAFFIC)}
    starts = [record.timestamp_ms for record, event in stage.all(Started) if event.job_id in jobs]
    held = len({event.job_id for _, event in stage.all(Held, scope=scope)})
    begin, end = (stage.all(Acknowledged, command_id=each)[0][0].timestamp_ms for each in (paused, resumed))
    bound_ms = stage.settings.control_age_ms_max + TRANSACTION_TIMEOUT_MS
    between = [at - begin for at in starts if begin < at < end]
    stage.line("counted in the log", f"{held} of {TRAFFIC} reads were held, all {TRAFFIC} have ended")
    last = f"the last one {max(between)} ms after the pause" if between else "none at all"
    stage.line("counted in the log", f"{len(between)} reads started between pause and resume, {last}")
    if any(after > bound_ms for after in between):
        stage.miss(f"nothing starts later than {bound_ms} ms after the pause was acknowledged")


def letters(stage: Stage) -> str:
    """Play letters to customers."""
    stage.title("Letters to customers: each text is reviewed; a letter to an important customer waits for a person")
    supporter = stage.agent("supporter")
    ann, bea = ({"name": name, "vip": name == "Bea", "legal_threat": False} for name in ("Ann", "Bea"))
    written = supporter.submit("job.mail.write", {"customer": ann}, job_id="write-letter", confidence=0.9)
    stage.expect(Result, job_id="write-letter", output_safety_decision="REDACT")
    text = (stage.answer(written) or {}).get("text", "")
    if not text or SSN in text:
        stage.miss("the letter comes back without the social security number")
    supporter.submit("job.mail.send", {"customer": ann, "text": text}, job_id="send-letter", confidence=0.9)
    stage.expect(Decision, job_id="send-letter", decision="ALLOW")
    supporter.submit("job.mail.send", {"customer": bea, "text": text}, job_id="send-vip", confidence=0.9)
    stage.expect(Decision, job_id="send-vip", decision="REQUIRE_APPROVAL")
    stage.approve("mei", "send-vip", "friendly enough")
    stage.expect(Result, job_id="send-vip")
    return "send-vip"


def transfers(stage: Stage) -> str:
    """Play transfers of money."""
    stage.title("Transfers: a small one runs, a large one waits, and above 5,000 USD each is audited afterwards")
    supporter = stage.agent("supporter")
    supporter.submit("job.ledger.transfer", {"amount_usd": 80}, job_id="transfer-80", confidence=0.9)
    stage.expect(Decision, job_id="transfer-80", decision="ALLOW")
    supporter.submit("job.ledger.transfer", {"amount_usd": 6200}, job_id="transfer-6200", confidence=0.9)
    stage.expect(Decision, job_id="transfer-6200", decision="REQUIRE_APPROVAL")
    stage.approve("mei", "transfer-6200", "rent for the year")
    stage.expect(Result, job_id="transfer-6200")
    stage.expect(AuditDrawn, job_id="transfer-6200", drawn=True, mandatory=True)
    return "transfer-6200"
