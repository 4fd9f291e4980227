"""`sluicegate demo --play`: a running system to try out, with agents at work and requests that wait for you.

Nothing is faked. Before it prints two links to the web UI, it plays a short history through the real gate, under the
built-in demo policy: people approve and deny jobs, an agent is promoted, samples are audited, a permit is used, and a
workflow runs. All data is removed when it exits: press Ctrl-C, or give `--for SEC`.
"""

from __future__ import annotations

import itertools
import math
import signal
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, NamedTuple

from sluicegate import Agent, Call, Reviewer, Settings, Worker
from sluicegate.clients.desk.request import Request, VerdictAnswer
from sluicegate.clients.desk.view import DeskView
from sluicegate.clients.pending import Pending
from sluicegate.clients.runs import Runs
from sluicegate.demo.tenant import start_sluicegate
from sluicegate.infra.supervisor import PROCESSORS, WEB
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import Permit
from sluicegate.streams.process.listening import read_web_address
from sluicegate.web.login_link import create_login_link

WAIT_SEC_MAX: Final = 60.0
INTERVAL_SEC: Final = 8.0
REVIEWER, OWNER = "mei", "rosa"
REFUND, PUBLISH = "job.support.refund", "job.kb.publish"
ARTICLES_FOR_PROMOTION: Final = 5
"""The demo policy's `min_successful_actions`."""
OPEN_SAMPLES: Final = 2
PERMIT_USES: Final = 2
SSN: Final = "536-90-4399"
TOKEN: Final = "ghp_" + "R7tKq2LmZx0Pw9VbN4cYd8HsJf3GaUe1Xo5T"
"""Made-up secrets for output review to find."""


class JobSpec(NamedTuple):
    """A job that an agent submits, with the agent's own reasons as ``context``."""

    agent: str
    topic: str
    payload: dict[str, Any]
    context: dict[str, Any] | None = None
    confidence: float | None = None


def _build_refund(order: str, total_usd: float, reason: str, confidence: float = 0.9) -> JobSpec:
    payload = {"order": {"id": order, "total_usd": total_usd, "age_days": 9}, "customer": {"id": "c-1042"}}
    return JobSpec("supporter", REFUND, payload, {"why": reason}, confidence)


APPROVED_JOBS: Final = (
    (
        "ken",
        JobSpec(
            "deployer", "job.deploy.web", {"service": "web", "version": "1.4.1", "replicas": 4, "region": "eu-north"}
        ),
    ),
    ("rosa", _build_refund("o-5400", 240, "the parcel never came")),
)
"""What people approved earlier; the web UI compares new requests with it."""
WAITING_JOBS: Final = (
    JobSpec(
        "deployer",
        "job.deploy.web",
        {"service": "web", "version": "1.4.2", "replicas": 6, "region": "eu-north"},
        {"ticket": "OPS-2214", "why": "customers cannot pay since 09:40; 1.4.2 fixes it", "tests": "412 passed"},
    ),
    JobSpec("deployer", "job.migrate.orders", {"table": "orders", "add_column": "paid_at", "rows": 1_204_331}),
    JobSpec("deployer", "job.deploy.api", {"service": "api", "version": "9.0.0"}, {"why": "a new major version"}),
    JobSpec(
        "cleaner", "job.storage.delete", {"bucket": "invoices-2019", "objects": 48_112}, {"why": "not read for a year"}
    ),
    JobSpec("cleaner", "job.crm.purge", {"customers": "inactive", "older_than_days": 1_095}),
    _build_refund("o-5521", 480, "the second parcel was empty, too"),
    _build_refund("o-5533", 1_450, "a whole order was lost"),
    _build_refund("o-5540", 30, "they write that it \u202eneve\u202c came; I cannot tell", confidence=0.4),
    JobSpec("apprentice", PUBLISH, {"article": "how-to-reset-a-password", "words": 312}),
    JobSpec("apprentice", PUBLISH, {"article": "what-a-refund-takes", "words": 540}),
    JobSpec("researcher", "job.partner.invite", {"partner": "north-freight", "seats": 3}),
    JobSpec("researcher", "job.crm.list", {"customer": "all"}),
)
"""Twelve jobs that wait for a person: eleven before they run, one because of its output."""
ROUTINE_JOBS: Final = (
    JobSpec("researcher", "job.crm.read", {"customer": "c-1042"}),
    JobSpec("supporter", "job.ledger.transfer", {"amount_usd": 80}, confidence=0.9),
    JobSpec("researcher", "job.crm.read", {"customer": "c-2044"}),
)
"""Jobs that need no person."""
DENIED_JOB: Final = JobSpec("cleaner", "job.storage.delete", {"bucket": "backups", "objects": 912})
ARTICLES: Final = (
    "track-a-parcel", "change-your-address", "cancel-an-order", "return-a-gift", "pay-by-invoice", "delivery-times",
    "prices-for-teams", "close-an-account", "export-your-data", "add-a-user", "lost-parcels", "gift-cards",
)  # fmt: skip
OPEN_REQUESTS: Final = len(WAITING_JOBS) + OPEN_SAMPLES + 2
"""The waiting jobs, the audit samples, one promotion and one step of a workflow. Chance may add more samples."""


def build_workers(settings: Settings) -> list[Worker]:
    """A worker for each pool; together they take every job."""
    default_worker, deploy_worker = Worker(settings, "default"), Worker(settings, "deploy")

    @default_worker.handles("job.crm.read")
    def read_customer(call: Call) -> dict[str, Any]:
        customer = {"customer": call.payload["customer"], "plan": "team", "seats": 12}
        return customer | {"ssn": SSN} if customer["customer"] == "c-2044" else customer

    @default_worker.handles("job.crm.list")
    def list_customers(call: Call) -> dict[str, Any]:
        people = [{"name": "Ann", "ssn": SSN}, {"name": "Bo", "email": "bo@corp.example"}]
        return {"customers": people, "connection": f"token {TOKEN}"}

    @default_worker.handles(PUBLISH)
    def publish(call: Call) -> dict[str, Any]:
        return {"article": call.payload["article"], "published": True}

    @default_worker.handles("job.support.assess")
    def assess(call: Call) -> dict[str, Any]:
        order, customer = call.payload["order"], call.payload["customer"]
        return {"total_usd": order["total_usd"], "prior_refunds": customer["prior_refunds"]}

    @default_worker.handles(REFUND, spends=("max_amount_usd",))
    def refund(call: Call) -> dict[str, Any]:
        budget = call.budget("max_amount_usd")
        refund_usd = min(call.payload["order"]["total_usd"], budget.left)
        budget.spend(refund_usd)
        return {"refunded_usd": refund_usd}

    def done(call: Call) -> dict[str, Any]:
        return {"done": True, "had_to_end_within_sec": call.constraints.get("max_runtime_sec")}

    for worker in (default_worker, deploy_worker):
        worker.handles("job.*")(done)
    return [default_worker, deploy_worker]


class JobSubmitter:
    """The agents that submit jobs. ``stack`` closes their clients."""

    def __init__(self, settings: Settings, stack: ExitStack) -> None:
        self._settings, self._stack = settings, stack
        self._agents: dict[str, Agent] = {}
        self._numbers, self._rounds = itertools.count(1), itertools.count()

    def submit(self, job: JobSpec) -> Pending:
        """Submit a job."""
        if job.agent not in self._agents:
            self._agents[job.agent] = self._stack.enter_context(Agent(self._settings, job.agent))
        job_id = f"{job.topic.split('.')[1]}-{next(self._numbers):03}"
        return self._agents[job.agent].submit(
            job.topic, job.payload, context=job.context, confidence=job.confidence, job_id=job_id
        )

    def submit_next(self, requests: list[Request]) -> None:
        """Submit one routine job, and one more that waits if people have decided some of the open ``requests``."""
        number = next(self._rounds)
        self.submit(ROUTINE_JOBS[number % len(ROUTINE_JOBS)])
        if sum(request.kind != "audit" for request in requests) < OPEN_REQUESTS - OPEN_SAMPLES:
            self.submit(WAITING_JOBS[number % len(WAITING_JOBS)])


class History:
    """What agents and people do before you log in. Its methods raise Unavailable if a step fails or takes too long."""

    def __init__(self, settings: Settings, stack: ExitStack, view: DeskView, submitter: JobSubmitter) -> None:
        self._view, self._submit = view, submitter.submit
        self._people = {
            name: stack.enter_context(Reviewer(settings, name, view=view)) for name in ("ken", "mei", "rosa")
        }
        self._runs = stack.enter_context(Runs(settings, "supporter"))
        self._articles = itertools.cycle(ARTICLES)

    def play(self) -> None:
        """Play the whole history, and leave at least `OPEN_REQUESTS` requests open."""
        for person, job in APPROVED_JOBS:
            self._approve(person, self._submit(job), "looks right")
        _check(self._people["ken"].deny(self._await_request(self._submit(DENIED_JOB)), "we still need these backups"))
        self._start_workflow("refund-45", 45)
        self._use_permit()
        self._earn_promotion("apprentice", "ken")  # this promotion is left for you to sign off
        promotion = self._earn_promotion("supporter", "rosa")
        _check(self._people["rosa"].approve(promotion.request_id, "five good articles in a row"))
        self._audit_articles("supporter")
        self._start_workflow("refund-1400", 1_400)
        for job in WAITING_JOBS:
            self._submit(job)
        self._await(lambda request: request.kind != "audit", OPEN_REQUESTS - OPEN_SAMPLES)

    def _start_workflow(self, run_id: str, total_usd: float) -> None:
        """Start the refund workflow. It pays a small refund by itself, and asks a person about a large one."""
        order = {"id": f"o-{6000 + total_usd}", "total_usd": total_usd, "age_days": 4}
        self._runs.begin("support.refund.wanted", {"order": order, "customer": {"prior_refunds": 0}}, run_id=run_id)

    def _use_permit(self) -> None:
        """Rosa approves a payment to a new account with a permit, so the next payments to that account do not wait."""
        payment = JobSpec(
            "supporter", "job.ledger.pay", {"account": "DE02120300000000202051", "amount_usd": 35}, None, 0.9
        )
        permit = Permit(uses_max=20, lasts_sec=7 * 86_400, budget_usd=500, scopes=[1])
        first = self._submit(payment)
        self._approve("rosa", first, "this is our courier", permit)
        first.result(WAIT_SEC_MAX)
        for _ in range(PERMIT_USES):
            self._submit(payment)

    def _earn_promotion(self, agent: str, person: str) -> Request:
        """``person`` approves the agent's articles until the gate asks for a promotion. Return that request."""
        for pending in [self._submit_article(agent) for _ in range(ARTICLES_FOR_PROMOTION)]:
            self._approve(person, pending, "it reads well")
        return self._await(lambda request: (request.kind, request.agent_id) == ("level", agent))[0]

    def _audit_articles(self, agent: str) -> None:
        """The promoted agent publishes on its own, and Mei audits the samples. She finds one article wrong."""
        reviewed = {request.job_id for request in self._view.closed()}

        def is_new_sample(request: Request) -> bool:
            is_article = (request.kind, request.agent_id, request.topic) == ("audit", agent, PUBLISH)
            return is_article and request.job_id not in reviewed

        # The policy samples each article with probability 0.5, so the number of articles varies.
        samples: list[Request] = []
        deadline = time.monotonic() + WAIT_SEC_MAX
        while len(samples) < OPEN_SAMPLES + 2:
            if time.monotonic() > deadline:
                raise Unavailable(f"too few articles were sampled within {WAIT_SEC_MAX:g} s; try again")
            for pending in [self._submit_article(agent) for _ in range(6)]:
                pending.result(WAIT_SEC_MAX)
            self._view.refresh()
            samples = list(filter(is_new_sample, self._view.requests()))
        mei, note = self._people[REVIEWER], "it gives last year's prices"
        _check(mei.submit_finding(samples[0].request_id, "wrong", note, error_class="outdated", severity="medium"))
        not_correct = {sample.request_id for sample in (samples[0], *samples[-OPEN_SAMPLES:])}
        for request in self._view.requests():
            if request.kind == "audit" and request.request_id not in not_correct:
                _check(mei.submit_finding(request.request_id, "correct"))

    def _submit_article(self, agent: str) -> Pending:
        article = next(self._articles)
        return self._submit(JobSpec(agent, PUBLISH, {"article": article, "words": 25 * len(article)}))

    def _approve(self, person: str, pending: Pending, reason: str, permit: Permit | None = None) -> None:
        _check(self._people[person].approve(self._await_request(pending), reason, permit=permit))

    def _await_request(self, pending: Pending) -> str:
        """Return the id of the job's approval request, once that request is open."""
        return self._await(lambda request: request.job_id == pending.job_id)[0].request_id

    def _await(self, matches: Callable[[Request], bool], count: int = 1) -> list[Request]:
        """Wait until at least ``count`` open requests match, and return them."""
        deadline, version = time.monotonic() + WAIT_SEC_MAX, 0
        while len(found := list(filter(matches, self._view.requests()))) < count:
            if time.monotonic() > deadline:
                raise Unavailable(f"an expected request did not reach the desk within {WAIT_SEC_MAX:g} s; try again")
            version = self._view.await_change(version, 1.0)
        return found


def _check(answer: VerdictAnswer) -> None:
    if answer.status != "accepted":
        raise Unavailable(f"the desk did not accept a verdict ({answer.message}); try again")


def run_playground(run_dir: Path | None, ready_sec: float, lasts_sec: float | None) -> None:
    """Run until Ctrl-C, or for ``lasts_sec``. Only the data in ``run_dir`` is kept. Raises SluicegateError."""
    stop = threading.Event()
    with ExitStack() as stack:
        for number in (signal.SIGINT, signal.SIGTERM):
            stack.callback(signal.signal, number, signal.signal(number, lambda *_: stop.set()))
        folder = run_dir or Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="sluicegate-play-")))
        prepared = stack.enter_context(start_sluicegate(folder, (*PROCESSORS, WEB), ready_sec))
        _play(stack, prepared.settings, stop, lasts_sec)
    print("\nended")


def _play(stack: ExitStack, settings: Settings, stop: threading.Event, lasts_sec: float | None) -> None:
    for worker in build_workers(settings):
        worker.start()
        stack.callback(worker.stop)
    view = stack.enter_context(DeskView(settings))
    submitter = JobSubmitter(settings, stack)
    print("playing a short history: approvals, a promotion, audits, a permit and a workflow", flush=True)
    History(settings, stack, view, submitter).play()
    _print_links(settings, len(view.requests()))
    until = math.inf if lasts_sec is None else time.monotonic() + lasts_sec
    while not stop.wait(max(0.0, min(INTERVAL_SEC, until - time.monotonic()))) and time.monotonic() < until:
        submitter.submit_next(view.requests())


def _print_links(settings: Settings, waiting: int) -> None:
    print(f"\n{waiting} requests wait for a person at {read_web_address(settings.run_dir)}\n")
    print(f"  Log in as Mei, a team lead who may decide all of them:\n  {create_login_link(settings, REVIEWER)}\n")
    print("  Log in as Rosa, an operator who may change the policy but not decide for her own agents:")
    print(f"  {create_login_link(settings, OWNER)}\n")
    print("Each link works once. Open the second one in a private window. Ctrl-C stops everything.", flush=True)
