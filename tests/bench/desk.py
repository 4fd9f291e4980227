"""How a desk bears people: verdicts and deadlines while few and while many requests are open, and what that costs.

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

from bench.figures import Findings, figure
from bench.latency import percentile_of
from bench.material import NO_LIMIT
from bench.stage import Held, Stage, now_ms, running
from sluicegate.infra.supervisor import Supervisor
from sluicegate.schemas.errors import InvariantBroken, Unavailable
from sluicegate.schemas.events import ApprovalRequest, Ask, Granted, Refused, RequestOpened, Resolved, Verdict
from sluicegate.streams.kafka.client import Publisher, Tail
from sluicegate.streams.keys.folder import person_signer
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.settings import Settings
from sluicegate.web.access.logins import new_link
from sluicegate.web.server import address

INTERVAL_MS: Final = 50
"""As `up` runs."""
VERDICTS_PER_SEC: Final = 50
PERCENTILES: Final = (50, 99)
OVERDUE: Final = 100
"""Requests whose deadlines come at once."""
DUE_SEC: Final = 3
SPECIAL: Final = "special setup, unencrypted: "
FEW: Final = "the same with hardly anything open"
OPENED_SEC_MAX: Final = 120.0
_LOOK_SEC: Final = 0.05


class Load(msgspec.Struct, frozen=True):
    """How much is open, how many people decide, and for how many seconds."""

    requests: int
    reviewers: int
    seconds: float
    pages: int


WHOLE: Final = Load(requests=10_000, reviewers=200, seconds=10.0, pages=100)
QUICK: Final = Load(requests=60, reviewers=3, seconds=0.4, pages=5)


def reviewers(count: int) -> list[str]:
    """Their names."""
    return [f"reviewer-{number:03d}" for number in range(count)]


def with_people(folder: Path, count: int) -> None:
    """Let the policy of a folder hold everything it judges, for so many people, without limits that end the flow."""
    people = [{"id": name, "name": name} for name in reviewers(count)]
    found = yaml.safe_load((folder / "reviewers.yaml").read_text("utf-8"))
    found["people"] = [*found["people"], *people]
    (folder / "reviewers.yaml").write_text(yaml.safe_dump(found), encoding="utf-8")
    held = {"rules": [{"id": "held", "match": {"topics": ["job.bench.*"]}, "decision": "require_approval"}]}
    (folder / "held.yaml").write_text(yaml.safe_dump(held), encoding="utf-8")


def measure(stage: Stage, findings: Findings, *, rounds: int, load: Load) -> None:
    """So many rounds of the flow with few open, then as many with many open."""
    tenant = stage.tenant(
        "desk-load",
        INTERVAL_MS,
        change=lambda folder: with_people(folder, load.reviewers),
        open_requests_max=NO_LIMIT,
        request_timeout_sec=24 * 3600,
    )
    signers = [person_signer(tenant, name) for name in reviewers(load.reviewers)]
    count = int(VERDICTS_PER_SEC * load.seconds)
    with running(tenant, "gate"), running(tenant, "watch"), running(tenant, "desk") as desk:
        flow = _Flow(stage, tenant, signers)
        try:
            few = [flow.run(f"few-{number}", count) for number in range(rounds)]
            few_late = [flow.overdue(f"few-late-{number}", OVERDUE) for number in range(rounds)]
            lean, few_pages = _memory_mb(desk), [_pages(tenant, load.pages) for _ in range(rounds)]
            flow.open("many", load.requests)
            many = [flow.run(f"many-{number}", count) for number in range(rounds)]
            many_late = [flow.overdue(f"many-late-{number}", OVERDUE) for number in range(rounds)]
            memory, many_pages = _memory_mb(desk), [_pages(tenant, load.pages) for _ in range(rounds)]
        finally:
            flow.close()
    name = f"{SPECIAL}verdict to grant at {VERDICTS_PER_SEC}/s, {load.requests} open, {load.reviewers} reviewers"
    for percentile in PERCENTILES:
        values, base = ([percentile_of(each, percentile) for each in flows] for flows in (many, few))
        findings.figures.append(figure(f"{name}, p{percentile}", "ms", values, FEW, base))
    name = f"{SPECIAL}a deadline's end is late, {OVERDUE} at once, {load.requests} open"
    late = [max(1.0, *each) for each in many_late]
    findings.figures.append(figure(name, "ms at most", late, FEW, [max(1.0, *each) for each in few_late]))
    name = f"{SPECIAL}the queue's page for one who may decide all, {load.requests} open, p99"
    pages = [percentile_of(each, 99) for each in many_pages]
    findings.figures.append(figure(name, "ms", pages, FEW, [percentile_of(each, 99) for each in few_pages]))
    findings.figures.append(figure(f"memory of the desk's process, {load.requests} open", "MB", [memory], FEW, [lean]))


def _pages(settings: Settings, count: int) -> list[float]:
    """How long a logged-in reviewer waits for each of so many queue pages, in ms."""
    with running(settings, "web"):
        page = address(settings.run_dir) or ""
        browser = build_opener(ProxyHandler({}), HTTPCookieProcessor())
        code = new_link(settings.run_dir, reviewers(1)[0], now_ms())
        browser.open(f"{page}/login", urlencode({"code": code}).encode()).read()
        found = []
        for _ in range(count):
            began = time.perf_counter()
            answer = browser.open(page)
            answer.read()
            if answer.url.rstrip("/") != page:
                raise InvariantBroken(f"`{answer.url}` answered instead of the queue; nothing is measured of that")
            found.append((time.perf_counter() - began) * 1000)
    return found


def _memory_mb(supervisor: Supervisor) -> float:
    return sum(psutil.Process(pid).memory_info().rss for pid in supervisor.pids().values()) / 1e6


class _Flow:
    """Opens requests and decides them, and notes when each grant became visible."""

    def __init__(self, stage: Stage, settings: Settings, signers: Sequence[Signer]) -> None:
        self._stage, self._settings, self._signers = stage, settings, signers
        topics = ("approval.requests", "approval.events", "job.decisions")
        self._tail = Tail(settings, "auditor", topics, start="end")
        self._publisher = Publisher(settings, "reviewer")
        self._asked: dict[str, ApprovalRequest] = {}
        self._opened: set[str] = set()
        self._granted: dict[str, float] = {}
        self._late_ms: dict[str, int] = {}
        self._due_ms: dict[str, int] = {}

    def close(self) -> None:
        self._tail.close()
        self._publisher.close()

    def open(self, series: str, count: int, ask: Ask | None = None) -> list[ApprovalRequest]:
        """Submit jobs that are all held, and wait until the desk has their requests."""
        before = set(self._asked)
        Held(self._settings, self._stage.scribe(self._settings).messages(series, count, now_ms(), ask)).release()
        deadline = time.monotonic() + OPENED_SEC_MAX
        while len(new := self._opened - before) < count:
            if time.monotonic() > deadline:
                raise Unavailable(f"{len(new)} of {count} requests were opened in {OPENED_SEC_MAX:g} s; measure fewer")
            self._read()
        return [self._asked[request_id] for request_id in sorted(new)]

    def run(self, series: str, count: int) -> list[float]:
        """Latencies in ms of as many verdicts, at an even pace."""
        requests = self.open(series, count)
        written: dict[str, float] = {}
        began = time.perf_counter()
        for number, request in enumerate(requests):
            while (wait := began + number / VERDICTS_PER_SEC - time.perf_counter()) > 0:
                self._read(min(wait, _LOOK_SEC))
            written[request.job_id] = time.perf_counter()
            self._approve(self._signers[number % len(self._signers)], request)
        deadline = time.monotonic() + OPENED_SEC_MAX
        while not written.keys() <= self._granted.keys():
            if time.monotonic() > deadline:
                raise Unavailable(f"grants are missing {OPENED_SEC_MAX:g} s after the last verdict")
            self._read()
        return [(self._granted[job] - at) * 1000 for job, at in written.items()]

    def overdue(self, series: str, count: int) -> list[float]:
        """By how many ms each of as many requests ended after its deadline, by the desk's own time."""
        requests = self.open(series, count, Ask(reason="is due soon", timeout_sec=DUE_SEC))
        wanted = {request.request_id for request in requests}
        deadline = time.monotonic() + OPENED_SEC_MAX
        while not wanted <= self._late_ms.keys():
            if time.monotonic() > deadline:
                raise Unavailable(f"deadlines are not kept after {OPENED_SEC_MAX:g} s; does the watch run?")
            self._read()
        return [float(self._late_ms[request_id]) for request_id in wanted]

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
            signer, self._stage.codec, "approval.verdicts", desk, verdict, verdict.verdict_id, at_ms
        )

    def _read(self, sec: float = _LOOK_SEC) -> None:
        for event in self._events(sec):
            if isinstance(event, ApprovalRequest):
                self._asked[event.request_id] = event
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
            yield self._stage.codec.decode_or_none(record.value)
