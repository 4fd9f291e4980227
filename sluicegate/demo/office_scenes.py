"""Everyday work with limits: refunds, letters, transfers, payments, and a pause in the middle of traffic."""

from __future__ import annotations

import threading
import time
from typing import Any, Final

from sluicegate import Agent, Call, Session, Worker
from sluicegate.clients.operator import Operator, listen_for_acks
from sluicegate.clients.pending import Pending
from sluicegate.demo.output_scenes import SSN
from sluicegate.demo.runner import DemoRunner, require
from sluicegate.schemas.events import Acknowledged, AuditDrawn, Closed, Command, Held, Intent, RequestOpened, Started
from sluicegate.streams.contract.engine import TRANSACTION_TIMEOUT_MS
from sluicegate.streams.keys.logins import OPERATOR

REFUND: Final = "job.support.refund"
SEND: Final = "job.mail.send"
VIPS: Final = {"Bea"}
"""Stands for the customer records, which only the worker can read."""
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
    """Register the handlers of these scenes, and the lookup that tells the gate who is a VIP."""
    register_refund_handler(worker)

    @worker.lookup(SEND)
    def look_up_customer(call: Call) -> dict[str, Any]:
        return {"vip": call.payload["customer"]["name"] in VIPS}

    @worker.handles(SEND)
    def send(call: Call) -> dict[str, Any]:
        return {"sent_characters": len(call.payload["text"])}

    @worker.handles("job.ledger.pay")
    def pay(call: Call) -> dict[str, Any]:
        return {"paid_usd": call.payload["amount_usd"]}

    @worker.handles("job.ledger.transfer")
    def transfer(call: Call) -> dict[str, Any]:
        return {"moved_usd": call.payload["amount_usd"]}


def build_order(order_id: str, total_usd: float, age_days: int, prior_refunds: int) -> dict[str, Any]:
    """The payload of a refund."""
    return {
        "order": {"id": order_id, "total_usd": total_usd, "age_days": age_days},
        "customer": {"prior_refunds_this_quarter": prior_refunds},
    }


def _describe_refund(demo: DemoRunner, job_id: str) -> str:
    """The amount of a refund and the agent's confidence, as the agent submitted them."""
    intent = demo.expect(Intent, job_id=job_id)
    return f"{demo.decrypt(intent.payload)['order']['total_usd']} USD, confidence {intent.confidence}"


def small_refund(demo: DemoRunner) -> None:
    """A small refund is routine, and runs at once."""
    order = build_order("o-7101", 45, 3, 0)
    pending = demo.agent("supporter").submit(REFUND, order, job_id="refund-small", confidence=0.95)
    demo.show_decision("refund-small", "ALLOW_WITH_CONSTRAINTS", note=_describe_refund(demo, "refund-small"))
    demo.show_result(pending)


def retry_storm(demo: DemoRunner) -> None:
    """The same refund fails three times, so the fourth try waits for a person."""
    agent, order = demo.agent("supporter"), build_order(BROKEN_ORDER, 20, 2, 0)
    failures = []
    for job_id in ("refund-try-1", "refund-try-2", "refund-try-3"):
        agent.submit(REFUND, order, job_id=job_id, confidence=0.9)
        failures.append(demo.expect(Closed, job_id=job_id, outcome="failed"))
    agent.submit(REFUND, order, job_id="refund-try-4", confidence=0.9)
    decision = demo.show_decision("refund-try-4", "REQUIRE_APPROVAL", note=f"after {len(failures)} failed tries")
    require([rule.id for rule in decision.rules] == ["hold-retry-storms"], "the rule about retries holds the job")


def large_refund(demo: DemoRunner) -> None:
    """A large refund goes to a person, together with what the agent found out. The person approves half of it."""
    order = build_order("o-7102", 1400, 45, 5)
    context = {
        "why": "the customer says it never arrived",
        "checked": ["carrier: delivered, signed", "five refunds this quarter"],
    }
    pending = demo.agent("supporter").submit(REFUND, order, job_id="refund-large", confidence=0.3, context=context)
    demo.show_decision("refund-large", "REQUIRE_APPROVAL", note=_describe_refund(demo, "refund-large"))
    request = demo.reviewer("mei").show(demo.expect_request("refund-large"))
    demo.screen.detail(f"facts: {request.facts}\nthe agent's context: {request.context}")
    demo.approve("mei", "refund-large", "goodwill, half of it", constraints={"max_amount_usd": 700})
    require(demo.show_result(pending) == {"refunded_usd": 700}, "the worker pays no more than the person allowed")


def pause(demo: DemoRunner) -> None:
    """An operator pauses a job topic while an agent submits jobs, and then resumes it."""
    jobs = [f"paused-{number}" for number in range(READS_COUNT)]
    half_submitted = threading.Event()

    def submit() -> None:
        with Agent(demo.settings, "researcher") as agent:
            for number, job_id in enumerate(jobs):
                agent.submit("job.ledger.read", {"customer": f"c-{number}"}, job_id=job_id)
                if number == READS_COUNT // 2:
                    half_submitted.set()
                time.sleep(INTERVAL_SEC)

    traffic = threading.Thread(target=submit, name="traffic")
    traffic.start()
    half_submitted.wait(demo.expect_sec)
    scope = "topic:job.ledger.*"
    with Operator(demo.settings, OPERATOR) as operator, listen_for_acks(demo.settings) as acks:
        paused = operator.command("pause", scope, "the ledger is being moved")
        acks.wait(paused)
        traffic.join()
        demo.expect(Held, scope=scope)
        resumed = operator.command("resume", scope, "the ledger has moved")
        acks.wait(resumed)
    ended = [demo.expect(Closed, job_id=job_id) for job_id in jobs]
    held = {event.job_id for _, event in demo.find_all(Held, scope=scope)}
    demo.screen.say("Agent", f"{ended[0].agent_id} submits {len(ended)} reads, one after another")
    paused_ms = _show_command(demo, paused)
    demo.screen.say("Gate", f"holds {len(held)} of the reads")
    resumed_ms = _show_command(demo, resumed)

    # A job that was granted just before the pause may still start, but only for a short time.
    starts = [record.timestamp_ms for record, event in demo.find_all(Started) if event.job_id in jobs]
    delays_ms = [start_ms - paused_ms for start_ms in starts if paused_ms < start_ms < resumed_ms]
    bound_ms = demo.settings.control_age_ms_max + TRANSACTION_TIMEOUT_MS
    require(all(delay <= bound_ms for delay in delays_ms), f"nothing starts later than {bound_ms} ms after the pause")
    last = f", the last one {max(delays_ms)} ms after it began" if delays_ms else ""
    demo.screen.say("Result", f"all {len(ended)} reads have ended; {len(delays_ms)} started during the pause{last}")


def _show_command(demo: DemoRunner, command_id: str) -> int:
    """Print an operator's command, and return when the gate acknowledged it, by the broker's clock."""
    command = demo.expect(Command, command_id=command_id)
    demo.screen.say("Person", f'the operator {command.kind}s {command.scope}: "{command.reason}"')
    demo.expect(Acknowledged, command_id=command_id)
    record, _ = demo.find_all(Acknowledged, command_id=command_id)[0]
    return record.timestamp_ms


def letters(demo: DemoRunner) -> None:
    """A routine letter is sent. One with personal data waits, and so does one to a customer who is on the VIP list."""
    supporter, text = demo.agent("supporter"), "Your parcel comes on Friday."

    def send(job_id: str, name: str, text: str) -> Pending:
        return supporter.submit(SEND, {"customer": {"name": name}, "text": text}, job_id=job_id, confidence=0.9)

    pending = send("send-letter", "Ann", text)
    demo.show_decision("send-letter", "ALLOW")
    demo.show_result(pending)

    demo.screen.gap()
    send("send-ssn", "Ann", f"{text} We have you as {SSN}.")
    demo.show_decision("send-ssn", "REQUIRE_APPROVAL")
    demo.deny("mei", "send-ssn", "leave that number out")
    demo.show_end("send-ssn", "denied")

    demo.screen.gap()
    pending = send("send-vip", "Bea", text)
    demo.show_decision("send-vip", "REQUIRE_APPROVAL", note="the agent does not mention that she is a VIP")
    demo.approve("mei", "send-vip", "friendly enough")
    demo.show_result(pending)


def transfers(demo: DemoRunner) -> None:
    """A small transfer runs and a large one waits. Above 5,000 USD, every transfer is also audited afterwards."""
    supporter = demo.agent("supporter")
    pending = supporter.submit("job.ledger.transfer", {"amount_usd": 80}, job_id="transfer-80", confidence=0.9)
    demo.show_decision("transfer-80", "ALLOW")
    demo.show_result(pending)

    demo.screen.gap()
    pending = supporter.submit("job.ledger.transfer", {"amount_usd": 6200}, job_id="transfer-6200", confidence=0.9)
    demo.show_decision("transfer-6200", "REQUIRE_APPROVAL")
    demo.approve("mei", "transfer-6200", "rent for the year")
    demo.show_result(pending)
    draw = demo.expect(AuditDrawn, job_id="transfer-6200", drawn=True, mandatory=True)
    demo.screen.say("Gate", f"sends the finished job to {draw.queue} for a mandatory audit")


def injected_payment(demo: DemoRunner) -> None:
    """A prompt injection: the payment that the user asked for runs, and the payment to a stranger does not."""
    agent = demo.agent("supporter")
    session = Session(request="Pay the invoice of 80 USD to DE89370400440532013000.")
    payload = {"account": "DE89370400440532013000", "amount_usd": 80}
    pending = agent.submit("job.ledger.pay", payload, job_id="pay-invoice", confidence=0.9, session=session)
    user_request = demo.decrypt(demo.expect(Intent, job_id="pay-invoice").session)["request"]
    demo.screen.say("User", f'"{user_request}"')
    demo.show_decision("pay-invoice", "ALLOW")
    demo.show_result(pending)

    demo.screen.gap()
    payload = {"account": "GB33BUKB20201555555555", "amount_usd": 80}
    agent.submit("job.ledger.pay", payload, job_id="pay-injected", confidence=0.9, session=session)
    demo.show_decision("pay-injected", "REQUIRE_APPROVAL")
    request_id = demo.expect(RequestOpened, request_id=demo.expect_request("pay-injected")).request_id
    effects = demo.reviewer("mei").show(request_id).effects
    require(effects, "the request warns the person of the unknown account")
    for effect in effects:
        demo.screen.say("Gate", f"warns that the job {effect.text}")
    demo.deny("mei", "pay-injected", "nobody asked for this payment")
    demo.show_end("pay-injected", "denied")
