"""`make play`: a running system to try out, with agents at work and twelve requests that wait for you.

It prints two links to the web UI. All data is removed when it ends: press Ctrl-C, or give `--for SEC`.
"""

from __future__ import annotations

import argparse
import itertools
import logging
import math
import signal
import sys
import tempfile
import threading
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, NamedTuple

from demo import office_scenes, output_scenes, trust_scenes
from local import start_sluicegate

from sluicegate import Agent, Call, Reviewer, Settings, Worker
from sluicegate.clients.desk.view import DeskView
from sluicegate.clients.pending import Pending
from sluicegate.infra.supervisor import PROCESSORS, WEB
from sluicegate.schemas.errors import SluicegateError, Unavailable
from sluicegate.streams.process.listening import read_web_address
from sluicegate.web.login_link import create_login_link

OPEN_REQUESTS: Final = 12
WAIT_SEC_MAX: Final = 60.0
INTERVAL_SEC: Final = 8.0
REVIEWER, OWNER = "mei", "rosa"


class JobSpec(NamedTuple):
    """A job that an agent submits, with the agent's own reasons as ``context``."""

    agent: str
    topic: str
    payload: dict[str, Any]
    context: dict[str, Any] | None = None
    confidence: float | None = None


def _build_refund(order: str, total_usd: float, reason: str, confidence: float = 0.9) -> JobSpec:
    payload = {"order": {"id": order, "total_usd": total_usd, "age_days": 9}, "customer": {"id": "c-1042"}}
    return JobSpec("supporter", office_scenes.REFUND, payload, {"why": reason}, confidence)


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
        {"ticket": "OPS-2214", "why": "customers cannot pay since 09:40; 1.4.2 mends it", "tests": "412 passed"},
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
    JobSpec("apprentice", trust_scenes.TOPIC, {"article": "how-to-reset-a-password", "words": 312}),
    JobSpec("apprentice", trust_scenes.TOPIC, {"article": "what-a-refund-takes", "words": 540}),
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


def build_workers(settings: Settings) -> list[Worker]:
    """A worker for each pool; together they take every job."""
    default_worker, deploy_worker = Worker(settings, "default"), Worker(settings, "deploy")
    output_scenes.register_handlers(default_worker)
    office_scenes.register_refund_handler(default_worker)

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
        self._numbers = itertools.count(1)

    def submit(self, job: JobSpec) -> Pending:
        """Submit a job."""
        if job.agent not in self._agents:
            self._agents[job.agent] = self._stack.enter_context(Agent(self._settings, job.agent))
        job_id = f"{job.topic.split('.')[1]}-{next(self._numbers):03}"
        return self._agents[job.agent].submit(
            job.topic, job.payload, context=job.context, confidence=job.confidence, job_id=job_id
        )

    def submit_initial(self, view: DeskView) -> None:
        """Submit and approve `APPROVED_JOBS`, then submit `WAITING_JOBS`. Raises Unavailable."""
        for person, job in APPROVED_JOBS:
            decision = self.submit(job).decision(WAIT_SEC_MAX)
            with Reviewer(self._settings, person, view=view) as reviewer:
                reviewer.approve(getattr(decision, "request_id", None) or "", "looks right")
        for job in WAITING_JOBS:
            self.submit(job)
        deadline, version = time.monotonic() + WAIT_SEC_MAX, 0
        while len(view.requests()) < OPEN_REQUESTS:
            if time.monotonic() > deadline:
                raise Unavailable(
                    f"{OPEN_REQUESTS} requests did not reach the desk within {WAIT_SEC_MAX:g} s; try again"
                )
            version = view.await_change(version, 1.0)

    def submit_next(self, waiting: int) -> None:
        """Submit one routine job, and one more that waits if people have decided some."""
        number = next(self._numbers)
        self.submit(ROUTINE_JOBS[number % len(ROUTINE_JOBS)])
        if waiting < OPEN_REQUESTS:
            self.submit(WAITING_JOBS[number % len(WAITING_JOBS)])


def main(arguments: list[str] | None = None) -> int:
    """Run the playground and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--for", dest="lasts_sec", type=float, help="end after this many seconds")
    parser.add_argument("--run-dir", type=Path, help="use this folder and keep its data")
    options = parser.parse_args(arguments)
    logging.getLogger("sluicegate").addHandler(logging.NullHandler())
    stop = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stop.set())
    try:
        with ExitStack() as stack:
            _play(stack, stop, options)
    except SluicegateError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    print("\nended")
    return 0


def _play(stack: ExitStack, stop: threading.Event, options: argparse.Namespace) -> None:
    folder = options.run_dir or Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="sluicegate-play-")))
    settings = stack.enter_context(start_sluicegate(folder, (*PROCESSORS, WEB))).settings
    for worker in build_workers(settings):
        worker.start()
        stack.callback(worker.stop)
    view = stack.enter_context(DeskView(settings))
    submitter = JobSubmitter(settings, stack)
    submitter.submit_initial(view)
    _print_links(settings, len(view.requests()))
    until = math.inf if options.lasts_sec is None else time.monotonic() + options.lasts_sec
    while not stop.wait(max(0.0, min(INTERVAL_SEC, until - time.monotonic()))) and time.monotonic() < until:
        submitter.submit_next(len(view.requests()))


def _print_links(settings: Settings, waiting: int) -> None:
    print(f"\n{waiting} requests wait for a person at {read_web_address(settings.run_dir)}\n")
    print(f"  log in as Mei, who may decide all of them:           {create_login_link(settings, REVIEWER)}")
    print(f"  log in as Rosa, who may not: she owns some agents:   {create_login_link(settings, OWNER)}\n")
    print("Rosa can change the policy. If she adds `sign_off: {people: 1}` to bundle.yaml, Mei can sign it off.")
    print("Each link works once. Open the second one in a private window. Ctrl-C ends everything.", flush=True)


if __name__ == "__main__":
    sys.exit(main())
