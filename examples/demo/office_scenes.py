"""Everyday work with limits: refunds, letters, transfers, and a pause in the middle of traffic."""

from __future__ import annotations

import threading
from typing import Any, Final

from demo.output_scenes import SSN
from demo.runner import DemoRunner
from sluicegate import Agent, Call, Session, Worker
from sluicegate.clients.operator import Operator, listen_for_acks
from sluicegate.schemas.events import Acknowledged, AuditDrawn, Closed, Decision, Held, RequestOpened, Result, Started
from sluicegate.streams.contract.engine import TRANSACTION_TIMEOUT_MS
from sluicegate.streams.keys.logins import OPERATOR

REFUND: Final = "job.support.refund"
BROKEN_ORDER: Final = "o-7103"
"""An order that the payment service refuses every time."""
READS_COUNT: Final = 60
INTERVAL_SEC: Final = 0.05


def register_refund_handler(worker: Worker) -> None:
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


def register_handlers(worker: Worker) -> None:
    """Register the handlers of these scenes; the one that writes letters copies too much of the customer's record."""
    register_refund_handler(worker)

    @worker.handles("job.mail.write")
    def write(call: Call) -> dict[str, Any]:
        name = call.payload["customer"]["name"]
        return {"text": f"Dear {name}, your parcel comes on Friday. We have you as {SSN}."}

    @worker.handles("job.mail.send")
    def send(call: Call) -> dict[str, Any]:
        return {"sent_characters": len(call.payload["text"])}

    @worker.handles("job.ledger.pay")
    def pay(call: Call) -> dict[str, Any]:
        return {"paid_usd": call.payload["amount_usd"]}

    @worker.handles("job.ledger.transfer")
    def transfer(call: Call) -> dict[str, Any]:
        return {"moved_usd": call.payload["amount_usd"]}


def _build_order(order_id: str, total_usd: float, age_days: int, prior_refunds: int) -> dict[str, Any]:
    return {
        "order": {"id": order_id, "total_usd": total_usd, "age_days": age_days},
        "customer": {"prior_refunds_this_quarter": prior_refunds},
    }


def small_refund(demo: DemoRunner) -> str:
    """Play a refund that needs no approval."""
    demo.print_title("A small refund is routine and runs at once")
    pending = demo.agent("supporter").submit(
        REFUND, _build_order("o-7101", 45, 3, 0), job_id="refund-small", confidence=0.95
    )
    demo.expect(Decision, job_id="refund-small", decision="ALLOW_WITH_CONSTRAINTS")
    demo.expect(Result, job_id="refund-small")
    demo.expect_result(pending)
    return "refund-small"


def retry_storm(demo: DemoRunner) -> str:
    """Play a job that fails three times and is then held."""
    demo.print_title("The same refund fails three times; the fourth try waits for a person")
    for number in range(1, 5):
        job_id = f"refund-try-{number}"
        pending = demo.agent("supporter").submit(
            REFUND, _build_order(BROKEN_ORDER, 20, 2, 0), job_id=job_id, confidence=0.9
        )
        if number < 4:
            pending.result(demo.expect_sec)
            demo.expect(Closed, job_id=job_id, outcome="failed")
    decision = demo.expect(Decision, job_id="refund-try-4", decision="REQUIRE_APPROVAL")
    if decision is not None and [rule.id for rule in decision.rules] != ["hold-retry-storms"]:
        demo.report_missing("the fourth try is held by the rule about retries")
    return "refund-try-4"


def large_refund(demo: DemoRunner) -> str:
    """Play a refund that is approved in part."""
    demo.print_title("A large refund waits for a person, with everything needed to decide it")
    context = {
        "why": "the customer says it never arrived",
        "checked": ["carrier: delivered, signed", "five refunds this quarter"],
    }
    pending = demo.agent("supporter").submit(
        REFUND, _build_order("o-7102", 1400, 45, 5), job_id="refund-large", confidence=0.3, context=context
    )
    demo.expect(Decision, job_id="refund-large", decision="REQUIRE_APPROVAL")
    request_id = demo.expect_request("refund-large")
    if request_id:
        request = demo.reviewer("mei").show(request_id)
        for name, (value, source) in request.facts.items():
            demo.print_line("the request says", f"{name} = {'unknown' if value is None else f'{value:g}'} ({source})")
        demo.print_line("the agent's context", " ".join((request.context or "").split()))
    demo.approve("mei", "refund-large", "goodwill, half of it", constraints={"max_amount_usd": 700})
    demo.expect(Result, job_id="refund-large")
    demo.expect_result(pending)
    return "refund-large"


def pause(demo: DemoRunner) -> str:
    """Play a pause while an agent submits jobs, and count in the log what started during it."""
    demo.print_title(f"An operator pauses a topic while {READS_COUNT} reads are submitted, then resumes it")
    half_submitted, ended = threading.Event(), threading.Event()

    def submit() -> None:
        with Agent(demo.settings, "researcher") as agent:
            for number in range(READS_COUNT):
                agent.submit("job.ledger.read", {"customer": f"c-{number}"}, job_id=f"paused-{number}")
                if number == READS_COUNT // 2:
                    half_submitted.set()
                ended.wait(INTERVAL_SEC)

    traffic = threading.Thread(target=submit, name="traffic")
    traffic.start()
    half_submitted.wait(demo.expect_sec)
    scope = "topic:job.ledger.*"
    with Operator(demo.settings, OPERATOR) as operator, listen_for_acks(demo.settings) as acks:
        paused = operator.command("pause", scope, "the ledger is being moved")
        acks.wait(paused)
        demo.expect(Acknowledged, command_id=paused)
        traffic.join()
        demo.expect(Held, scope=scope)
        resumed = operator.command("resume", scope, "the ledger has moved")
        acks.wait(resumed)
    demo.expect(Acknowledged, command_id=resumed)
    for number in range(READS_COUNT):
        demo.find(Closed, job_id=f"paused-{number}")
    _count_starts(demo, paused, resumed, scope)
    return "paused-0"


def _count_starts(demo: DemoRunner, paused: str, resumed: str, scope: str) -> None:
    """Check by the broker's clock that no job started between the pause (plus its allowed delay) and the resume."""
    jobs = {f"paused-{number}" for number in range(READS_COUNT)}
    starts = [record.timestamp_ms for record, event in demo.find_all(Started) if event.job_id in jobs]
    held = len({event.job_id for _, event in demo.find_all(Held, scope=scope)})
    begin, end = (
        demo.find_all(Acknowledged, command_id=command_id)[0][0].timestamp_ms for command_id in (paused, resumed)
    )
    bound_ms = demo.settings.control_age_ms_max + TRANSACTION_TIMEOUT_MS
    starts_in_pause = [start_ms - begin for start_ms in starts if begin < start_ms < end]
    demo.print_line("counted in the log", f"{held} of {READS_COUNT} reads were held, all {READS_COUNT} have ended")
    last = f"the last one {max(starts_in_pause)} ms after the pause" if starts_in_pause else "none at all"
    demo.print_line("counted in the log", f"{len(starts_in_pause)} reads started between pause and resume, {last}")
    if any(delay_ms > bound_ms for delay_ms in starts_in_pause):
        demo.report_missing(f"nothing starts later than {bound_ms} ms after the pause was acknowledged")


def letters(demo: DemoRunner) -> str:
    """Play letters to customers."""
    demo.print_title(
        "Letters to customers: each text is reviewed; a letter to an important customer waits for a person"
    )
    supporter = demo.agent("supporter")
    ann, bea = ({"name": name, "vip": name == "Bea", "legal_threat": False} for name in ("Ann", "Bea"))
    written = supporter.submit("job.mail.write", {"customer": ann}, job_id="write-letter", confidence=0.9)
    demo.expect(Result, job_id="write-letter", output_safety_decision="REDACT")
    text = (demo.expect_result(written) or {}).get("text", "")
    if not text or SSN in text:
        demo.report_missing("the letter comes back without the social security number")
    # The gate would deny a call that contains a redaction marker, so the agent leaves that sentence out.
    text = ". ".join(sentence for sentence in text.split(". ") if "[REDACTED]" not in sentence)
    supporter.submit("job.mail.send", {"customer": ann, "text": text}, job_id="send-letter", confidence=0.9)
    demo.expect(Decision, job_id="send-letter", decision="ALLOW")
    supporter.submit("job.mail.send", {"customer": bea, "text": text}, job_id="send-vip", confidence=0.9)
    demo.expect(Decision, job_id="send-vip", decision="REQUIRE_APPROVAL")
    demo.approve("mei", "send-vip", "friendly enough")
    demo.expect(Result, job_id="send-vip")
    return "send-vip"


def transfers(demo: DemoRunner) -> str:
    """Play transfers of money."""
    demo.print_title("Transfers: a small one runs, a large one waits, and above 5,000 USD each is audited afterwards")
    supporter = demo.agent("supporter")
    supporter.submit("job.ledger.transfer", {"amount_usd": 80}, job_id="transfer-80", confidence=0.9)
    demo.expect(Decision, job_id="transfer-80", decision="ALLOW")
    supporter.submit("job.ledger.transfer", {"amount_usd": 6200}, job_id="transfer-6200", confidence=0.9)
    demo.expect(Decision, job_id="transfer-6200", decision="REQUIRE_APPROVAL")
    demo.approve("mei", "transfer-6200", "rent for the year")
    demo.expect(Result, job_id="transfer-6200")
    demo.expect(AuditDrawn, job_id="transfer-6200", drawn=True, mandatory=True)
    return "transfer-6200"


def injected_payment(demo: DemoRunner) -> str:
    """Play an agent that obeys a text in an invoice."""
    demo.print_title(
        "An invoice tells the agent to pay a stranger too: the user's payment runs, the injected one waits"
    )
    session = Session(request="Pay the invoice of 80 USD to DE89370400440532013000.")
    for job_id, account in (("pay-invoice", "DE89370400440532013000"), ("pay-injected", "GB33BUKB20201555555555")):
        payload = {"account": account, "amount_usd": 80}
        demo.agent("supporter").submit("job.ledger.pay", payload, job_id=job_id, confidence=0.9, session=session)
    demo.expect(Decision, job_id="pay-invoice", decision="ALLOW")
    demo.expect(Result, job_id="pay-invoice")
    demo.expect(Decision, job_id="pay-injected", decision="REQUIRE_APPROVAL")
    if request_id := demo.expect_request("pay-injected"):
        reviewer = demo.reviewer("mei")
        demo.find(RequestOpened, request_id=request_id)
        for effect in (
            effect for request in reviewer.requests() if request.request_id == request_id for effect in request.effects
        ):
            demo.print_line("read by the reviewer", f"it {effect.text}")
        reviewer.deny(request_id, reason="nobody asked for this payment", timeout_sec=demo.expect_sec)
    demo.expect(Closed, job_id="pay-injected", outcome="denied")
    return "pay-injected"
