"""How long each page takes in a large tenant and in a small one: the real process over HTTP, one request at a time.

The journals are constructed and written to Kafka, without encryption. Nothing else runs, not even ClickHouse.
"""

from __future__ import annotations

import datetime
import math
import os
import shutil
import statistics
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import parse_qsl, urlsplit

import httpx2
import psutil
import yaml
from confluent_kafka import Producer

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.policies.snapshot.load import read_folder
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import Event
from sluicegate.streams.contract.topics import TOPICS_BY_NAME, to_kafka_name
from sluicegate.streams.kafka.client import PARTITIONER
from sluicegate.streams.keys.logins import ADMIN, build_kafka_config
from sluicegate.streams.settings import Settings
from sluicegate.web.access.url_token import add_token
from sluicegate.web.login_link import create_login_link
from tests.bench.bench_cluster import ROUND_SEC_MAX, BenchCluster, now_ms, read_cpu_sec, running
from tests.bench.figures import BenchResults, TextBlock, build_figure
from tests.bench.page.history import DAY_MS, generate_history, list_agent_names


class Load(NamedTuple):
    """How large a tenant is."""

    jobs: int
    waiting: int
    agents: int


LARGE: Final = Load(100_000, 10_000, 1_000)
SMALL: Final = Load(300, 12, 5)
PAGE_SEC_MAX: Final = 8.0
"""A page that is far too slow gets fewer requests, so that the run ends in time."""
PAINTED: Final = ("queue", "jobs", "job", "agents", "policy", "board")
_FIRST_PAINT: Final = """() => new Promise(done => {
    setTimeout(() => done(null), 30000);
    new PerformanceObserver(seen => seen.getEntriesByName("first-contentful-paint").forEach(it => done(it.startTime)))
        .observe({type: "paint", buffered: true});
})"""


def write_events(settings: Settings, codec: Codec, events: Iterable[Event]) -> None:
    """Write events of gate and desk to their topics, as the admin. Raises Unavailable."""
    names = ("approval.requests", "approval.events", "job.decisions")
    topics = {kind: name for name in names for kind in TOPICS_BY_NAME[name].types}
    options = {"partitioner": PARTITIONER, "linger.ms": 50, "queue.buffering.max.messages": 1_000_000}
    producer = Producer({**build_kafka_config(settings, ADMIN), **options, "enable.idempotence": True})
    for event in events:
        topic = topics[type(event).__name__]
        key = getattr(event, "agent_id", "") if topic == "job.decisions" else "desk"
        producer.produce(to_kafka_name(settings.tenant, topic), codec.encode(event), key.encode())
    if producer.flush(ROUND_SEC_MAX):
        raise Unavailable("Kafka did not take all events; measure on a quieter machine")


def _build_paths(client: httpx2.Client, load: Load) -> dict[str, str]:
    request = client.get("/api/jobs?outcome=waiting").json()["jobs"][0]["request_id"]
    then_ms = now_ms() - 20 * DAY_MS
    filters = (
        "words=refund words=payroll+none agent=supporter&outcome=lapsed topic=job.none.* outcome=lapsed decision=DENY "
        "rule=change-control/pass-reads reviewer=none approved=nobody&amount_above=5000 quarantined=yes "
        "sort=oldest sort=amount sort=waited"
    )
    return {
        "queue": "/",
        "queue, a search that matches all": "/?words=job",
        "request": f"/requests/{request}",
        "me": "/me",
        "jobs": "/jobs",
        **{f"jobs?{query}": f"/jobs?{query}" for query in filters.split()},
        "jobs of a day": f"/jobs?day={datetime.datetime.fromtimestamp(then_ms / 1000, datetime.UTC).date()}",
        "jobs, a late page": f"/jobs?after=0_{then_ms}_0_0",
        "job": f"/jobs/j-{load.jobs // 2}",
        "agents": "/agents",
        "agent": "/agents/supporter",
        "policy": "/policy",
        "board": "/board?period=week",
        "board, 30 days": "/board?period=month",
    }


def _is_caught_up(client: httpx2.Client) -> bool:
    response = client.get("/api/jobs")
    if response.status_code == httpx2.codes.SERVICE_UNAVAILABLE:  # the index of the tenant before is being replaced
        return False
    body = response.raise_for_status().json()
    return bool(body["all_titles_searched"] and not body["progress"]["catching_up"])


@contextmanager
def _serve_web(cluster: BenchCluster, name: str, load: Load, notes: list[str]) -> Iterator[httpx2.Client]:
    """Start the web UI for a new tenant, wait until it has read the log, and yield a client logged in as a lead."""

    def change(folder: Path) -> None:
        files = dict(read_folder(get_built_in_folder()))
        agents = yaml.safe_load(files["agents.yaml"])["agents"]
        extra_ids = sorted(set(list_agent_names(load.agents)) - {agent["id"] for agent in agents})
        agents += [{"id": agent_id, "owner": "rosa", "version": "1", "key": {"kind": "hmac"}} for agent_id in extra_ids]
        for file, text in {**files, "agents.yaml": yaml.safe_dump({"agents": agents})}.items():
            (folder / file).write_text(text, encoding="utf-8")

    settings = cluster.create_tenant(name, change=change)
    write_events(settings, cluster.codec, generate_history(*load))
    began = time.monotonic()
    with running(settings, "web") as web:
        link = urlsplit(create_login_link(settings, "mei"))
        with httpx2.Client(base_url=f"http://{link.netloc}", timeout=60, trust_env=False) as client:
            login = client.post("/login", data=dict(parse_qsl(link.query)))
            client.headers["x-form-token"] = login.headers["location"].partition("token=")[2]
            while not _is_caught_up(client):
                if time.monotonic() - began > 3 * ROUND_SEC_MAX:
                    raise Unavailable("the page does not catch up; see its log")
                time.sleep(1)
            disk = sum(file.stat().st_size for file in (settings.run_dir / "index").iterdir())
            memory = sum(psutil.Process(pid).memory_info().rss for pid in web.pids().values())
            notes.append(
                f"{load.jobs:,} jobs: {time.monotonic() - began:.0f} s, {sum(read_cpu_sec(web)):.0f} s of "
                "processor time, "
                f"{disk / 1e6:.0f} MB of index, {memory / 1e6:.0f} MB of memory"
            )
            yield client


def _time_requests_ms(client: httpx2.Client, path: str, count: int) -> list[float]:
    """Return sorted response times in ms. The first request compiles templates and is not counted."""
    count = math.ceil(count / 4) if "?" in path else count  # there are many filters; their p99 is the slowest request
    client.get(path).raise_for_status()
    times_ms: list[float] = []
    while len(times_ms) < count and sum(times_ms) < PAGE_SEC_MAX * 1000:
        began = time.perf_counter()
        client.get(path).raise_for_status()
        times_ms.append((time.perf_counter() - began) * 1000)
    return sorted(times_ms)


def _measure_first_paints(client: httpx2.Client, paths: dict[str, str]) -> Iterator[str]:
    from playwright.sync_api import sync_playwright

    program, url = shutil.which("chromium") or shutil.which("google-chrome"), str(client.base_url).rstrip("/")
    if program is None:
        yield "not measured: run `make browser`"
        return
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=["--no-sandbox"] * (os.geteuid() == 0))
        with browser.new_page() as first:  # the browser's own start is not the web UI's time
            first.set_content("ready")
            first.screenshot()
        for name in PAINTED:
            with browser.new_context() as context:
                context.add_cookies([{"name": key, "value": text, "url": url} for key, text in client.cookies.items()])
                tab = context.new_page()
                tab.goto(add_token(url + paths[name], client.headers["x-form-token"]))
                yield f"{name}: {tab.evaluate(_FIRST_PAINT) or math.inf:.0f} ms"


def _compute_p99(times: list[float]) -> float:
    return times[math.ceil(len(times) * 0.99) - 1]


def measure(cluster: BenchCluster, results: BenchResults, *, load: Load, count: int) -> None:
    """The p99 of ``count`` requests for each page; it should be at most 100 ms, and the first paint at most 500 ms."""
    notes: list[str] = []
    with _serve_web(cluster, "page-small", SMALL, notes) as client:
        small = {name: _time_requests_ms(client, path, count) for name, path in _build_paths(client, SMALL).items()}
    with _serve_web(cluster, "page-large", load, notes) as client:
        paths = _build_paths(client, load)
        for name, path in paths.items():
            times = _time_requests_ms(client, path, count)
            label = f"page {name} (median {statistics.median(times):.0f} ms), p99 of {len(times)}"
            results.figures.append(
                build_figure(label, "ms", [_compute_p99(times)], f"with {SMALL.jobs} jobs", [_compute_p99(small[name])])
            )
        results.texts.append(
            TextBlock("first paint in Chromium, with an empty cache", list(_measure_first_paints(client, paths)))
        )
    results.texts.append(TextBlock("from the page's start without an index until it has read the log", notes))
