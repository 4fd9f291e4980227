"""The steady load of the failure campaign, with latencies as agents see them, and a plain producer as a baseline."""

from __future__ import annotations

import hashlib
import itertools
import secrets
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import NewTopic

from sluicegate.adapters.client import Client
from sluicegate.admin.tokens import TokenChange, change_tokens
from sluicegate.cli.audit.verify import verify_live
from sluicegate.cli.output import Output
from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Outcome
from sluicegate.clients.reviewer import Reviewer
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import SluicegateError
from sluicegate.schemas.events import Closed, Decision, Intent
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.kafka.connection import LOGGER
from sluicegate.streams.keys.logins import OPERATOR
from sluicegate.streams.log.reading import read_log
from sluicegate.streams.settings import Settings
from tests.support.servers.cluster import Cluster
from tests.support.waiting import until

AGENTS: Final = ("researcher", "deployer", "cleaner", "apprentice", "supporter")
JOB_SEC_MAX: Final = 60.0
API_EVERY: Final = 4
APPROVAL_EVERY: Final = 10
HELD_TOPIC: Final = "job.vault.read"
PLAIN: Final = "plain"
REVIEWING: Final = threading.Lock()
"""Held while the reviewer decides. A failure that makes requests unreadable holds it too: a person would wait."""
JOB_TOPICS: Final = ("job.decisions", "job.starts", "job.outputs", "job.results")


@dataclass
class LoadJob:
    """When it was submitted; after how many seconds its agent had the decision and the result; what went wrong."""

    job_id: str
    began: float
    decision_sec: float = 0.0
    result_sec: float = 0.0
    fault: str = ""
    is_by_api: bool = False


class Load:
    """Submits jobs to every partition at a fixed rate, whether or not earlier ones have ended. Only the API retries.

    Unless ``few`` processes run, some jobs go through the agent API, and some wait for a reviewer.
    """

    def __init__(self, cluster: Cluster, settings: Settings, jobs_per_sec: int, *, few: bool) -> None:
        self._jobs_per_sec = jobs_per_sec
        self._settings, self._connection = settings, cluster.connection
        names = {choose_partition(name.encode(), settings.partitions): name for name in AGENTS}
        assert len(names) == settings.partitions, names
        self._agents = [Agent(settings, name) for name in names.values()]
        self._clients = [] if few else [_connect(settings, name) for name in names.values()]
        self._reviewer = None if few else Reviewer(settings, "mei")
        admin = cluster.admin()
        admin.create_topics([NewTopic(PLAIN, len(names))])[PLAIN].result(JOB_SEC_MAX)
        self._plain = Producer({**cluster.connection, "enable.idempotence": True}, logger=LOGGER)
        self.ended_until = 0.0
        """All jobs that began by then have ended."""
        self.jobs: list[LoadJob] = []
        self._held_jobs: list[LoadJob] = []
        """The jobs of `waiting_calls`. They wait on purpose, so their times do not count."""
        self._delivered: list[tuple[float, float]] = []
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        for partition, agent in itertools.cycle(enumerate(self._agents)):
            if self._stop.wait(1 / self._jobs_per_sec):
                return
            job = LoadJob(f"job-{len(self.jobs)}", time.monotonic())
            self.jobs.append(job)
            caller = self._clients[partition] if self._clients and not len(self.jobs) % API_EVERY else agent
            job.is_by_api = caller is not agent
            reviewer = None if len(self.jobs) % APPROVAL_EVERY else self._reviewer
            threading.Thread(target=_follow, args=(caller, reviewer, job), daemon=True).start()
            self._plain.produce(PLAIN, b"", partition=partition, on_delivery=partial(self._note, job.began))
            self._plain.poll(0)

    @contextmanager
    def waiting_calls(self) -> Iterator[None]:
        """Keep a call waiting at the agent API for each partition during the block. Then approve their jobs."""
        jobs = [LoadJob(f"held-{secrets.token_hex(4)}", time.monotonic(), is_by_api=True) for _ in self._clients]
        with ThreadPoolExecutor(len(jobs)) as threads:
            calls = []
            for client, job in zip(self._clients, jobs, strict=True):
                client.submit(HELD_TOPIC, _build_payload(job), job_id=job.job_id, wait_sec=0, confidence=0.9)
                calls.append(threads.submit(client.wait, job.job_id, wait_sec=5 * JOB_SEC_MAX))
            yield
            for job, call in zip(jobs, calls, strict=True):
                _approve(self._reviewer, job)
                job.fault = "" if call.result().state == "succeeded" else str(call.result())
        self._held_jobs += jobs

    def _note(self, began: float, error: KafkaError | None, message: Message) -> None:
        self._delivered.append((began, message.latency() or 0.0))

    def await_flow(self) -> None:
        """Wait until the jobs so far, and those of the next two seconds, have ended."""
        count = len(self.jobs) + 2 * self._jobs_per_sec
        until(lambda: sum(job.result_sec > 0 for job in self.jobs[:count]) == count, wait_sec=2 * JOB_SEC_MAX)
        faulty = [job for job in self.jobs if job.fault]
        assert not faulty, "\n".join([*map(str, faulty[:3]), *self._describe_stall(faulty[0].job_id)])
        self.ended_until = self.jobs[count - 1].began

    def _describe_stall(self, job_id: str) -> Iterator[str]:
        """Say who did not go on: the job's records, committed or not, and where a transaction holds readers back."""
        yield f"at {time.strftime('%T')}; without an end: {[job.job_id for job in self.jobs if not job.result_sec]}"
        for isolation in ("read_committed", "read_uncommitted"):
            options = {"group.id": "diagnosis", "isolation.level": isolation, "enable.partition.eof": True}
            with closing(Consumer({**self._connection, **options}, logger=LOGGER)) as consumer:
                since_ms = int(1000 * (time.time() - 3 * JOB_SEC_MAX))
                wanted = [TopicPartition(topic, n, since_ms) for topic in JOB_TOPICS for n in range(len(self._agents))]
                consumer.assign(unread := consumer.offsets_for_times(wanted, JOB_SEC_MAX))
                remaining = {(part.topic, part.partition) for part in unread}
                while remaining and (message := consumer.poll(JOB_SEC_MAX)) is not None:
                    place = f"{isolation} {message.topic()}/{message.partition()}@{message.offset()}"
                    if message.error() is not None and (message.topic(), message.partition()) in remaining:
                        remaining.remove((message.topic(), message.partition()))
                        yield f"{place}: {message.error()}"
                    elif job_id.encode() in (message.value() or b""):
                        at = time.strftime("%T", time.localtime(message.timestamp()[1] / 1000))
                        yield f"{place}: {at} {dict(message.headers() or ()).get('ce_type')!r}"

    def silence(self, began: float, ended: float) -> tuple[float, float, float]:
        """The longest waits that began in this time: for a decision, for a result, and of the plain producer."""
        jobs = [job for job in self.jobs if began < job.began <= ended]
        plain = max((sec for at, sec in self._delivered if began < at <= ended), default=0.0)
        return max(job.decision_sec for job in jobs), max(job.result_sec for job in jobs), plain

    def close(self) -> None:
        """Submit no more, and wait for the rest."""
        self._stop.set()
        self._thread.join()
        until(lambda: all(job.result_sec for job in self.jobs), wait_sec=3 * JOB_SEC_MAX)
        self._plain.flush(JOB_SEC_MAX)
        for agent in self._agents:
            agent.close()
        for client in self._clients:
            client.close()
        if self._reviewer is not None:
            self._reviewer.close()

    def faults(self, effects: Path) -> list[str]:
        """Return what was lost or done twice, according to the agents, the handlers' files, the log and `verify`."""
        codec = Codec(get_registry(""))
        events = [codec.decode_or_none(record.value) for record in read_log(self._settings).records]
        counts = Counter((type(e).__name__, e.job_id) for e in events if isinstance(e, Intent | Decision | Closed))
        counts.update(("run", line.split()[0]) for file in effects.iterdir() for line in file.read_text().splitlines())
        jobs = [*self.jobs, *self._held_jobs]
        found = [f"{job.job_id}: {job.fault}" for job in jobs if job.fault]
        for what, job in itertools.product(("Intent", "Decision", "run", "Closed"), jobs):
            # The API's client repeats a request that got no answer. The gate must judge only the first intent.
            is_repeated = what == "Intent" and job.is_by_api and counts[what, job.job_id] > 1
            if counts[what, job.job_id] != 1 and not is_repeated:
                found.append(f"{job.job_id}: {what} {counts[what, job.job_id]} times")
        report = verify_live(self._settings)
        if report.recomputed["Decision"] < len(self.jobs):
            found.append(f"`verify` recomputed only {report.recomputed['Decision']} decisions")
        if self._reviewer is not None and not (report.tree and report.tree.size):
            found.append("the log has no signed tree")
        return [*found, *map(str, report.faults)]


def _connect(settings: Settings, agent_id: str) -> Client:
    token = secrets.token_urlsafe(32)
    change_tokens(
        settings, agent_id, OPERATOR, TokenChange(hashlib.sha256(token.encode()).hexdigest()), Output(as_json=True)
    )
    return Client(f"http://127.0.0.1:{settings.api_port}", token, retry_sec=JOB_SEC_MAX)


def _build_payload(job: LoadJob) -> dict[str, str | int]:
    return {"report": job.job_id, "number": 0, "returns": "clean", "review_choice": ""}


def _follow(caller: Agent | Client, reviewer: Reviewer | None, job: LoadJob) -> None:
    """With a reviewer, the job has a topic that waits for approval."""
    topic = "job.report.read" if reviewer is None else HELD_TOPIC
    payload = _build_payload(job)
    try:
        if isinstance(caller, Client):
            caller.submit(topic, payload, job_id=job.job_id, wait_sec=0, confidence=0.9)
            _approve(reviewer, job)
            status = caller.wait(job.job_id, wait_sec=JOB_SEC_MAX)
            job.fault = "" if status.state == "succeeded" else str(status)
        else:
            pending = caller.submit(topic, payload, job_id=job.job_id, confidence=0.9)
            pending.decision(JOB_SEC_MAX)
            job.decision_sec = time.monotonic() - job.began
            _approve(reviewer, job)
            ended = pending.result(JOB_SEC_MAX - job.decision_sec)
            job.fault = "" if isinstance(ended, Outcome) and ended.succeeded else f"{pending.state}: {ended}"
    except (SluicegateError, AssertionError) as error:
        job.fault = f"{type(error).__name__}: {error}"
    job.result_sec = time.monotonic() - job.began


def _approve(reviewer: Reviewer | None, job: LoadJob) -> None:
    if reviewer is not None:
        (request,) = until(lambda: [one for one in reviewer.requests() if one.job_id == job.job_id], str, JOB_SEC_MAX)
        with REVIEWING:
            answer = reviewer.approve(request.request_id, "fine", timeout_sec=JOB_SEC_MAX)
        assert answer.status == "accepted", answer
