"""Benchmark the desk: latency of verdicts and deadlines, and memory, with few and with many open requests.

Gate, desk and watch run as `up` runs them. Verdicts come at an even pace from many reviewers, each for a request that
nobody holds; deadlines come all at once. The baseline is the same in the same run while hardly anything is open.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

import msgspec
import psutil
import yaml

from sluicegate.infra.supervisor import Supervisor
from sluicegate.schemas.errors import InvariantBroken, Unavailable
from sluicegate.schemas.events import ApprovalRequest, Ask, Granted, Refused, RequestOpened, Resolved, Verdict
from sluicegate.streams.kafka.client import Publisher, Tail
from sluicegate.streams.keys.folder import load_person_signer
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.process.listening import read_web_address
from sluicegate.streams.settings import Settings
from sluicegate.web.access.logins import create_link_code
from tests.bench.bench_cluster import BenchCluster, UncommittedBatch, now_ms, running
from tests.bench.figures import BenchResults, build_figure
from tests.bench.latency import compute_percentile
from tests.bench.workload import NO_LIMIT

INTERVAL_MS: Final = 50
"""The commit interval that `up` uses."""
VERDICTS_PER_SEC: Final = 50
PERCENTILES: Final = (50, 99)
OVERDUE: Final = 100
"""Requests whose deadlines come at once."""
DUE_SEC: Final = 3
SETUP_PREFIX: Final = "special setup, unencrypted: "
BASELINE_NAME: Final = "the same with hardly anything open"
OPENED_SEC_MAX: Final = 120.0
_POLL_SEC: Final = 0.05


class Load(msgspec.Struct, frozen=True):
    """How much is open, how many people decide, and for how many seconds."""

    requests: int
    reviewers: int
    seconds: float
    pages: int


FULL: Final = Load(requests=10_000, reviewers=200, seconds=10.0, pages=100)
QUICK: Final = Load(requests=60, reviewers=3, seconds=0.4, pages=5)


def reviewers(count: int) -> list[str]:
    """Return the names of ``count`` reviewers."""
    return [f"reviewer-{number:03d}" for number in range(count)]


def add_reviewers(folder: Path, count: int) -> None:
    """Add ``count`` reviewers to the policy in a folder, and a rule that holds every benchmark job for approval."""
    people = [{"id": name, "name": name} for name in reviewers(count)]
    document = yaml.safe_load((folder / "reviewers.yaml").read_text("utf-8"))
    document["people"] = [*document["people"], *people]
    (folder / "reviewers.yaml").write_text(yaml.safe_dump(document), encoding="utf-8")
    held = {"rules": [{"id": "held", "match": {"topics": ["job.bench.*"]}, "decision": "require_approval"}]}
    (folder / "held.yaml").write_text(yaml.safe_dump(held), encoding="utf-8")


def measure(cluster: BenchCluster, bench_results: BenchResults, *, rounds: int, load: Load) -> None:
    """Measure ``rounds`` rounds with few open requests, then as many with many open."""
    tenant = cluster.create_tenant(
        "desk-load",
        INTERVAL_MS,
        change=lambda folder: add_reviewers(folder, load.reviewers),
        open_requests_max=NO_LIMIT,
        request_timeout_sec=24 * 3600,
    )
    signers = [load_person_signer(tenant, name) for name in reviewers(load.reviewers)]
    count = int(VERDICTS_PER_SEC * load.seconds)
    with running(tenant, "gate"), running(tenant, "timers"), running(tenant, "desk") as desk:
        driver = _DeskDriver(cluster, tenant, signers)
        try:
            few = [driver.time_verdicts(f"few-{number}", count) for number in range(rounds)]
            few_late = [driver.time_deadlines(f"few-late-{number}", OVERDUE) for number in range(rounds)]
            base_memory, few_pages = (
                _measure_memory_mb(desk),
                [_time_queue_pages(tenant, load.pages) for _ in range(rounds)],
            )
            driver.open("many", load.requests)
            many = [driver.time_verdicts(f"many-{number}", count) for number in range(rounds)]
            many_late = [driver.time_deadlines(f"many-late-{number}", OVERDUE) for number in range(rounds)]
            memory, many_pages = (
                _measure_memory_mb(desk),
                [_time_queue_pages(tenant, load.pages) for _ in range(rounds)],
            )
        finally:
            driver.close()
    name = f"{SETUP_PREFIX}verdict to grant at {VERDICTS_PER_SEC}/s, {load.requests} open, {load.reviewers} reviewers"
    for percentile in PERCENTILES:
        values, base = ([compute_percentile(samples, percentile) for samples in flows] for flows in (many, few))
        bench_results.figures.append(build_figure(f"{name}, p{percentile}", "ms", values, BASELINE_NAME, base))
    name = f"{SETUP_PREFIX}a deadline's end is late, {OVERDUE} at once, {load.requests} open"
    late = [max(1.0, *samples) for samples in many_late]
    bench_results.figures.append(
        build_figure(name, "ms at most", late, BASELINE_NAME, [max(1.0, *samples) for samples in few_late])
    )
    name = f"{SETUP_PREFIX}the queue's page for one who may decide all, {load.requests} open, p99"
    pages = [compute_percentile(samples, 99) for samples in many_pages]
    bench_results.figures.append(
        build_figure(name, "ms", pages, BASELINE_NAME, [compute_percentile(samples, 99) for samples in few_pages])
    )
    bench_results.figures.append(
        build_figure(
            f"memory of the desk's process, {load.requests} open", "MB", [memory], BASELINE_NAME, [base_memory]
        )
    )


def _time_queue_pages(settings: Settings, count: int) -> list[float]:
    """How long a logged-in reviewer waits for each of ``count`` queue pages, in ms."""
    with running(settings, "web"):
        url = read_web_address(settings.run_dir) or ""
        browser = build_opener(ProxyHandler({}), HTTPCookieProcessor())
        code = create_link_code(settings.run_dir, reviewers(1)[0], now_ms())
        with browser.open(f"{url}/login", urlencode({"code": code}).encode()) as first_page:
            browser.addheaders.append(("X-Form-Token", first_page.url.partition("token=")[2]))
        times_ms = []
        for _ in range(count):
            began = time.perf_counter()
            response = browser.open(url)
            response.read()
            if response.url.rstrip("/") != url:
                raise InvariantBroken(f"`{response.url}` answered instead of the queue; nothing is measured of that")
            times_ms.append((time.perf_counter() - began) * 1000)
    return times_ms


def _measure_memory_mb(supervisor: Supervisor) -> float:
    return sum(psutil.Process(pid).memory_info().rss for pid in supervisor.pids().values()) / 1e6


class _DeskDriver:
    """Opens requests and decides them, and notes when each grant became visible."""

    def __init__(self, cluster: BenchCluster, settings: Settings, signers: Sequence[Signer]) -> None:
        self._cluster, self._settings, self._signers = cluster, settings, signers
        topics = ("approval.requests", "approval.events", "job.decisions")
        self._tail = Tail(settings, "auditor", topics, start="end")
        self._publisher = Publisher(settings, "reviewer")
        self._requests: dict[str, ApprovalRequest] = {}
        self._opened: set[str] = set()
        self._granted: dict[str, float] = {}
        self._late_ms: dict[str, int] = {}
        self._due_ms: dict[str, int] = {}

    def close(self) -> None:
        self._tail.close()
        self._publisher.close()

    def open(self, series: str, count: int, ask: Ask | None = None) -> list[ApprovalRequest]:
        """Submit jobs that are all held, and wait until the desk has their requests."""
        before = set(self._requests)
        UncommittedBatch(
            self._settings, self._cluster.make_signer(self._settings).sign_intents(series, count, now_ms(), ask)
        ).commit()
        deadline = time.monotonic() + OPENED_SEC_MAX
        while len(new := self._opened - before) < count:
            if time.monotonic() > deadline:
                raise Unavailable(f"{len(new)} of {count} requests were opened in {OPENED_SEC_MAX:g} s; measure fewer")
            self._read()
        return [self._requests[request_id] for request_id in sorted(new)]

    def time_verdicts(self, series: str, count: int) -> list[float]:
        """Approve ``count`` requests at a constant rate; return each latency from verdict to grant in ms."""
        requests = self.open(series, count)
        written: dict[str, float] = {}
        began = time.perf_counter()
        for number, request in enumerate(requests):
            while (wait := began + number / VERDICTS_PER_SEC - time.perf_counter()) > 0:
                self._read(min(wait, _POLL_SEC))
            written[request.job_id] = time.perf_counter()
            self._approve(self._signers[number % len(self._signers)], request)
        deadline = time.monotonic() + OPENED_SEC_MAX
        while not written.keys() <= self._granted.keys():
            if time.monotonic() > deadline:
                raise Unavailable(f"grants are missing {OPENED_SEC_MAX:g} s after the last verdict")
            self._read()
        return [(self._granted[job] - at) * 1000 for job, at in written.items()]

    def time_deadlines(self, series: str, count: int) -> list[float]:
        """Let ``count`` requests expire; return how many ms after its deadline each did, by the desk's clock."""
        requests = self.open(series, count, Ask(reason="is due soon", timeout_sec=DUE_SEC))
        request_ids = {request.request_id for request in requests}
        deadline = time.monotonic() + OPENED_SEC_MAX
        while not request_ids <= self._late_ms.keys():
            if time.monotonic() > deadline:
                raise Unavailable(f"deadlines are not kept after {OPENED_SEC_MAX:g} s; does the timer service run?")
            self._read()
        return [float(self._late_ms[request_id]) for request_id in request_ids]

    def _approve(self, signer: Signer, request: ApprovalRequest) -> None:
        at_ms = now_ms()
        verdict = Verdict(
            verdict_id=f"verdict-{request.request_id}",
            request_id=request.request_id,
            desk=request.desk,
            verdict="approve",
            approver_id=signer.key_id.removeprefix("person/"),
            policy_snapshot=request.policy_snapshot,
            job_hash=request.job_hash,
            decision_ts_ms=at_ms,
        )
        desk = request.desk.encode()
        self._publisher.publish_signed(
            signer, self._cluster.codec, "approval.verdicts", desk, verdict, verdict.verdict_id, at_ms
        )

    def _read(self, sec: float = _POLL_SEC) -> None:
        for event in self._events(sec):
            if isinstance(event, ApprovalRequest):
                self._requests[event.request_id] = event
            elif isinstance(event, RequestOpened):
                self._opened.add(event.request_id)
                self._due_ms[event.request_id] = event.expires_at_ms
            elif isinstance(event, Resolved) and event.outcome == "expired":
                self._late_ms[event.request_id] = event.at_ms - self._due_ms[event.request_id]
            elif isinstance(event, Refused):
                raise InvariantBroken(f"the desk refused a verdict that is measured: {event.message}")
            elif isinstance(event, Granted):
                self._granted[event.job_id] = time.perf_counter()

    def _events(self, sec: float) -> Iterator[object]:
        for record in self._tail.poll(sec):
            yield self._cluster.codec.decode_or_none(record.value)
