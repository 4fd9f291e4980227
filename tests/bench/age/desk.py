"""`BENCH=age-desk`: restarts and `approvals list` on a log of many days of requests, compared with one day.

Each day has requests that a person approves, logins of all reviewers, and a new policy. The records are constructed and
written with their past times, without encryption. There are no jobs, so the web index holds only requests.
"""

from __future__ import annotations

import base64
import os
import shutil
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
import psutil
import yaml
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from sluicegate.admin.active_policy import to_snapshot
from sluicegate.clients.operator import read_control_state
from sluicegate.policies.snapshot.load import parse_documents
from sluicegate.processors.base.control import load_snapshot_terms
from sluicegate.schemas import events as e
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import InvariantBroken, Unavailable
from sluicegate.schemas.versions import LOGIC_VERSION
from sluicegate.streams.contract.topics import TOPICS_BY_NAME, to_kafka_name
from sluicegate.streams.control.logins import Names, seal_names
from sluicegate.streams.control.scopes import EVERYTHING
from sluicegate.streams.control.state import Snapshot
from sluicegate.streams.kafka.client import PARTITIONER, build_signed_headers
from sluicegate.streams.keys.folder import load_names_key, load_operator_signer, load_service_signer
from sluicegate.streams.keys.identity import Ed25519Signer, Signer
from sluicegate.streams.keys.logins import ADMIN, OPERATOR, build_kafka_config
from sluicegate.streams.settings import Settings
from tests.bench.bench_cluster import ROUND_SEC_MAX, BenchCluster, now_ms, read_cpu_sec, running
from tests.bench.figures import BenchResults, build_figure
from tests.bench.page.history import DAY_MS, History

AIM: Final = 1.5
OPEN: Final = 20
"""How many of the last requests are still open."""
TOPICS: Final = ("approval.requests", "approval.events", "approval.logins", "control.commands", "policy.snapshots")
ISSUER: Final = "https://login.example.com"
MEMBER: Final = "page-0a1b2c"
PAGE: Final = Ed25519Signer(f"web/web#{MEMBER}", b"p" * 32)
IDLE_SHARE: Final = 0.06
"""A process that uses less of a core than this has finished starting."""
START_SEC_MAX: Final = 900.0


class Load(NamedTuple):
    """How old the log is, what each day adds, and which processes are restarted. The gate reads only control."""

    days: int = 365
    requests: int = 1_000
    reviewers: int = 50
    processes: tuple[str, ...] = ("gate", "keys", "oversight", "web")


class Writer:
    """Appends records with timestamps that the caller chooses."""

    def __init__(self, settings: Settings, codec: Codec) -> None:
        self.settings, self._codec = settings, codec
        options = {"partitioner": PARTITIONER, "linger.ms": 50, "enable.idempotence": True}
        self._producer = Producer({**build_kafka_config(settings, ADMIN), **options})

    def write(self, topic: str, key: str, event: e.Event, at_ms: int, signer: Signer | None = None) -> None:
        """Append one record."""
        name, value = to_kafka_name(self.settings.tenant, topic), self._codec.encode(event)
        record_id = getattr(event, "command_id", getattr(event, "login_id", f"record-{at_ms}"))
        headers = build_signed_headers(signer, name, event, record_id, at_ms, key.encode(), value) if signer else ()
        self._producer.produce(name, value, key.encode(), timestamp=at_ms, headers=list(headers))

    def flush(self) -> None:
        """Wait until Kafka has acknowledged all records."""
        if self._producer.flush(ROUND_SEC_MAX):
            raise Unavailable("Kafka did not take all events; measure on a quieter machine")


@contextmanager
def _backdating(settings: Settings) -> Iterator[None]:
    """Make Kafka keep the producers' timestamps during the block."""
    admin = AdminClient(build_kafka_config(settings, ADMIN))

    def set_type(value: str) -> None:
        entry = ConfigEntry("message.timestamp.type", value, incremental_operation=AlterConfigOpType.SET)
        topics = [
            ConfigResource(ResourceType.TOPIC, to_kafka_name(settings.tenant, name), incremental_configs=[entry])
            for name in TOPICS
        ]
        for future in admin.incremental_alter_configs(topics).values():
            future.result(ROUND_SEC_MAX)
        time.sleep(1)  # the broker applies it after it has answered

    set_type("CreateTime")
    yield
    set_type("LogAppendTime")


def _allow_logins(folder: Path) -> None:
    path = folder / "reviewers.yaml"
    oidc = {"issuer": ISSUER, "client_id": "sluicegate", "groups": {"ops": {"queues": ["ops-approvers"]}}}
    reviewers = {**yaml.safe_load(path.read_text("utf-8")), "pages": {"page": {"oidc": True}}, "oidc": oidc}
    for person in reviewers["people"]:
        person["subject"] = "none"
    path.write_text(yaml.safe_dump(reviewers), "utf-8")


def _write_logins(writer: Writer, at_ms: int, reviewers: int) -> None:
    """Write one `LoginAccepted` per reviewer, as the desk would."""
    desk, names_key = load_service_signer(writer.settings, "desk"), load_names_key(writer.settings)
    for number in range(reviewers):
        subject, login_id = f"u-{number}", f"login-{at_ms}-{number}"
        login = e.LoginAccepted(
            cause=e.Cause(topic="approval.verdicts", partition=0, offset=0),
            seq=at_ms + number,
            at_ms=at_ms,
            control_offset=0,
            logic_version=LOGIC_VERSION,
            login_id=login_id,
            issuer=ISSUER,
            subject=subject,
            names=seal_names(names_key, Names(subject), login_id),
            groups=["ops"],
            checked_at_ms=at_ms,
            member_id=MEMBER,
            valid_from_ms=at_ms,
        )
        writer.write("approval.logins", "desk", login, at_ms, desk)


def _write_policy(writer: Writer, at_ms: int, active: Snapshot, operator: Signer) -> Snapshot:
    """Publish and activate a policy with another daily rule, and return it."""
    rule = {"id": f"day-{at_ms}", "match": {"topics": ["job.none"]}, "decision": "deny"}
    snapshot = to_snapshot(parse_documents({**msgspec.json.decode(active.documents), "daily.yaml": {"rules": [rule]}}))
    published = e.SnapshotPublished(
        name=snapshot.name,
        digest=snapshot.digest,
        documents=snapshot.documents,
        publisher=operator.key_id,
        git_dirty=False,
    )
    activation = e.Command(
        command_id=f"activate-{at_ms}",
        kind="activate",
        scope=EVERYTHING,
        by=operator.key_id,
        policy_snapshot=snapshot.name,
        policy_digest=snapshot.digest,
        previous=active.name,
        settings=msgspec.json.encode(writer.settings.step_settings(), order="sorted").decode(),
    )
    writer.write("policy.snapshots", snapshot.digest, published, at_ms, operator)
    writer.write("control.commands", EVERYTHING, activation, at_ms, operator)
    return snapshot


def _write_requests(writer: Writer, from_ms: int, count: int, open_count: int) -> None:
    """The requests of one day. The same few events are changed and written again, which is cheaper than new ones."""
    topics = {kind: topic for topic in TOPICS[:2] for kind in TOPICS_BY_NAME[topic].types}
    events: list[Any] = [event for event in History().job("j", scenario="approved") if type(event).__name__ in topics]
    for number in range(count):
        at_ms = from_ms + number * DAY_MS // count
        values = {
            **dict.fromkeys(("at_ms", "created_at_ms"), at_ms),
            **dict.fromkeys(("request_id", "job_id"), f"r-{at_ms}"),
            "expires_at_ms": at_ms + DAY_MS,
            "open_since_ms": at_ms - at_ms % DAY_MS,
        }
        for event in events:
            if number >= count - open_count and isinstance(event, e.VerdictAccepted):
                break
            for name, value in values.items():
                if hasattr(event, name):
                    setattr(event, name, value)
            writer.write(topics[type(event).__name__], "desk", event, at_ms)


def generate(stage: BenchCluster, name: str, load: Load) -> Settings:
    """A tenant whose log began ``load.days`` ago."""
    settings = stage.create_tenant(name, change=_allow_logins)
    writer, operator = Writer(settings, stage.codec), load_operator_signer(settings, OPERATOR)
    active = read_control_state(settings, get_terms=load_snapshot_terms).active
    if active is None:
        raise InvariantBroken(f"tenant `{name}` has no active policy; nothing is measured")
    began_ms = now_ms() - load.days * DAY_MS
    page = {"member_id": MEMBER, "role": "web", "name": "page", "public_key": base64.b64encode(PAGE.public()).decode()}
    with _backdating(settings):
        enrolled = e.MemberEnrolled(command_id=MEMBER, **page, consent=b"", by=operator.key_id)
        writer.write("control.commands", f"member:{MEMBER}", enrolled, began_ms, operator)
        for day in range(load.days):
            at_ms = began_ms + day * DAY_MS + 1
            active = _write_policy(writer, at_ms, active, operator)
            _write_logins(writer, at_ms, load.reviewers)
            _write_requests(writer, at_ms, load.requests, OPEN if day == load.days - 1 else 0)
            writer.flush()
    state = read_control_state(settings, "reviewer", get_terms=load_snapshot_terms, logins=True)
    if state.active is None or state.active.digest != active.digest or len(state.logins) != load.reviewers:
        raise InvariantBroken(
            f"the generated policies or logins were refused ({state.last_result}); nothing is measured"
        )
    return settings


def _start(settings: Settings, name: str) -> tuple[float, float]:
    """Seconds of CPU time and MB of memory of a process, when it is ready and has nothing left to read."""
    with running(settings, name) as supervisor:
        deadline, before, used = time.monotonic() + START_SEC_MAX, -1.0, sum(read_cpu_sec(supervisor))
        while used - before > IDLE_SHARE:
            if time.monotonic() > deadline:
                raise Unavailable(f"`{name}` is still busy after {START_SEC_MAX:g} s; see its log")
            time.sleep(1)
            before, used = used, sum(read_cpu_sec(supervisor))
        return used, sum(psutil.Process(pid).memory_info().rss for pid in supervisor.pids().values()) / 1e6


def _list(settings: Settings, *, stored: bool) -> tuple[float, float]:
    """Seconds of CPU time and peak memory in MB of `approvals list`."""
    if not stored:
        shutil.rmtree(settings.run_dir / "state" / "requests" / f"{settings.tenant}.reviewer.open", ignore_errors=True)
    names = ("tenant", "run_dir", "bootstrap", "partitions", "sealing")
    environment = {**os.environ, **{f"SLUICEGATE_{name.upper()}": str(getattr(settings, name)) for name in names}}
    words = [sys.executable, "-m", "sluicegate", "approvals", "list", "--as", "mei"]
    output, memory, deadline = settings.run_dir / "list.txt", 0, time.monotonic() + START_SEC_MAX
    with (
        output.open("wb") as file,
        psutil.Popen(words, env=environment, stdout=file, stderr=subprocess.STDOUT) as child,
    ):
        while child.status() != psutil.STATUS_ZOMBIE:
            if time.monotonic() > deadline:
                child.kill()
            memory = max(memory, child.memory_info().rss)
            time.sleep(0.02)
        times = child.cpu_times()
    if (text := output.read_text("utf-8")).count("ops-approvers") != OPEN:
        raise InvariantBroken(f"`approvals list` does not show the {OPEN} open requests: {text[-1_000:]}")
    return times.user + times.system, memory / 1e6


def _measure_tenant(settings: Settings, load: Load, rounds: int) -> dict[str, list[tuple[float, float]]]:
    costs: dict[str, list[tuple[float, float]]] = defaultdict(list)
    for _ in range(rounds):
        costs["`approvals list` without a store"].append(_list(settings, stored=False))
        costs["`approvals list`"].append(_list(settings, stored=True))
    for name in load.processes:
        _start(settings, name)  # the first start fills its stores
        costs[f"a restart of `{name}`"] = [_start(settings, name) for _ in range(rounds)]
    return costs


def measure(stage: BenchCluster, findings: BenchResults, *, rounds: int, load: Load) -> None:
    """CPU time and memory. The tenants share a run folder, so one is measured after the other."""
    young = _measure_tenant(generate(stage, "young", load._replace(days=1)), load, rounds)
    old = _measure_tenant(generate(stage, "old", load), load, rounds)
    for name, costs in old.items():
        for column, unit in enumerate(("s of processor time", "MB of memory")):
            values, baseline = ([cost[column] for cost in side] for side in (costs, young[name]))
            findings.figures.append(
                build_figure(f"{name} after {load.days} days", unit, values, "after one", baseline, AIM)
            )
