"""Intents a second through the gate, against its own engine without a step and against a relay without an engine."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Sequence
from contextlib import closing
from typing import Final, NamedTuple

from confluent_kafka import Producer
from quixstreams.state.metadata import CHANGELOG_CF_MESSAGE_HEADER

from sluicegate.infra.supervisor import Supervisor
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract.changelog import build_changelog_name
from sluicegate.streams.contract.engine import OutputRecord, measure_output
from sluicegate.streams.contract.topics import APPLICATIONS
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.kafka.connection import LOGGER
from sluicegate.streams.keys.logins import ADMIN, build_kafka_config
from sluicegate.streams.settings import Settings
from tests.bench.bench_cluster import (
    DECISIONS,
    ROUND_SEC_MAX,
    BenchCluster,
    TopicWatcher,
    UncommittedBatch,
    compute_rate,
    now_ms,
    read_cpu_sec,
    running,
)
from tests.bench.figures import BenchResults, build_figure
from tests.bench.offline import OfflineGate
from tests.bench.process import RELAY_GROUP
from tests.bench.workload import INTENTS

KINDS: Final = ("gate", "noop", "relay")
GROUPS: Final = {"gate": "gate", "noop": "gate", "relay": RELAY_GROUP}
AIMS: Final = {"noop": 0.5}
BASELINE_NAMES: Final = {
    "noop": "the same engine, inputs and outputs with a step that does nothing",
    "relay": "a plain confluent-kafka transactional relay of the same records",
}

GATES: Final = (1, 2, 4)
TICK_SEC: Final = 0.01
"""The resolution of the system's CPU time counter."""
TRIAL_INTENTS: Final = 1_000
"""Intents of the first round, which warms up the broker and determines the size of the other rounds."""
ROUND_SEC: Final = 3.0
WARM_UP_INTENTS: Final = 100
"""Intents that each process group handles before anything is measured."""

Sizes = list[tuple[str, int, int]]
VALUE_BYTES: Final = 300
READY_SEC_MAX: Final = 600.0


def measure_output_sizes(rules: int = 0) -> Sizes:
    """What the gate writes for an allowed intent: (topic, bytes of the value, bytes of the headers)."""
    offline = OfflineGate(rules)
    return [_measure_size(out) for out in offline.process(offline.make_records("size", 1)[0])]


def _measure_size(out: OutputRecord) -> tuple[str, int, int]:
    bare = OutputRecord(out.topic, b"", b"", tuple((name, b"") for name, _ in out.headers))
    headers = measure_output(out) - len(out.key) - len(out.value) - measure_output(bare)
    return out.topic, len(out.value), headers + sum(len(name) for name, _ in out.headers)


class Round(NamedTuple):
    """One round of one kind."""

    rate: float
    cpu_us: float
    busiest_rate: float
    """The intents of all processes, divided by the CPU seconds of the busiest process."""


def measure(
    cluster: BenchCluster,
    bench_results: BenchResults,
    *,
    rounds: int,
    count_max: int,
    settings: Sequence[tuple[int, int, int]],
) -> None:
    """For each setting (processes, commit interval in ms, extra rules), run rounds of each kind in fresh processes.

    A round has as many intents as the gate judges in a few seconds, at most ``count_max``.
    """
    step, avro = zip(*[_time_step_us(min(count_max, TRIAL_INTENTS * 3)) for _ in range(rounds)], strict=True)
    name = "special setup, unencrypted: the gate's step without Kafka"
    bench_results.figures.append(
        build_figure(name, "us/intent", step, "only reading and writing its events as Avro", avro)
    )
    count = count_max
    for processes, interval_ms, rules in settings:
        outs = measure_output_sizes(rules)
        series = f"{processes}-{interval_ms}ms-{rules}"
        tenants = {kind: cluster.create_tenant(f"{kind}{series}", interval_ms, rules) for kind in KINDS}
        if count == count_max > TRIAL_INTENTS:
            first = [run_round(cluster, tenants[kind], kind, processes, outs, "first", TRIAL_INTENTS) for kind in KINDS]
            count = min(max(int(first[0].rate * ROUND_SEC), TRIAL_INTENTS), count_max)
        results: dict[str, list[Round]] = {kind: [] for kind in KINDS}
        for number in range(rounds):
            for kind in KINDS:
                results[kind].append(run_round(cluster, tenants[kind], kind, processes, outs, f"r{number}", count))
        process_text = "1 process" if processes == 1 else f"{processes} processes"
        rules_text = f" with {rules:,} more rules and all facts" if rules else ""
        _add_figures(
            bench_results,
            f"special setup, unencrypted: gate alone{rules_text}, {process_text}, commits every {interval_ms} ms",
            results,
        )


def measure_scale(cluster: BenchCluster, bench_results: BenchResults, *, rounds: int, count: int) -> None:
    """Rounds of ``count`` intents for each number of gates in turn.

    Cores are simulated by measured CPU time. The gates really share one group and one backlog, on the cores that
    there are. With a core each, they would be done when the busiest is, so its CPU time gives the rate. That
    leaves out their waiting for Kafka, so the wall-clock rate is reported, too.
    """
    outs, tenants = measure_output_sizes(), {gates: cluster.create_tenant(f"scale{gates}", 50) for gates in GATES}
    results = [
        {gates: run_round(cluster, tenants[gates], "gate", gates, outs, f"r{number}", count) for gates in GATES}
        for number in range(rounds)
    ]
    for how, field in (("by processor time, a core each", "busiest_rate"), ("by the clock, on these cores", "rate")):
        rates = {gates: [getattr(result[gates], field) for result in results] for gates in GATES}
        for gates in GATES[1:]:
            name = f"special setup, unencrypted: {gates} gates alone, {how}"
            bench_results.figures.append(build_figure(name, "jobs granted/s", rates[gates], "one gate", rates[1]))


def _time_step_us(count: int) -> tuple[float, float]:
    """CPU time for an allowed intent: of the step, and of the Avro in it."""
    offline = OfflineGate()
    codec, (first, *records) = offline.codec, offline.make_records("step", count + 1)
    events = [codec.decode(out.value) for out in offline.process(first)]
    began = time.process_time()
    for record in records:
        offline.process(record)
    stepped = time.process_time()
    for record in records:
        codec.decode(record.value)
        for event in events:
            codec.encode(event)
    return (stepped - began) / count * 1e6, (time.process_time() - stepped) / count * 1e6


def _add_figures(bench_results: BenchResults, name: str, results: dict[str, list[Round]]) -> None:
    for kind, against in BASELINE_NAMES.items():
        rates = {series: [result.rate for result in results[series]] for series in ("gate", kind)}
        bench_results.figures.append(
            build_figure(name, "intents/s", rates["gate"], against, rates[kind], AIMS.get(kind))
        )
    for kind, against in BASELINE_NAMES.items():
        used = {series: [result.cpu_us for result in results[series]] for series in ("gate", kind)}
        bench_results.figures.append(
            build_figure(f"{name}: processor time", "us/intent", used["gate"], against, used[kind])
        )


def run_round(
    cluster: BenchCluster, settings: Settings, kind: str, processes: int, outs: Sizes, series: str, count: int
) -> Round:
    """One round of one kind in fresh processes. Raises InvariantBroken when something is missing or duplicated."""
    journaled = sum(topic == DECISIONS for topic, _, _ in outs)
    watcher = TopicWatcher(settings, GROUPS[kind])
    try:
        messages = list(cluster.make_signer(settings).sign_intents(series, count, now_ms()))
        warm_up = list(cluster.make_signer(settings).sign_intents(f"{series}-warm", WARM_UP_INTENTS, now_ms()))
        with running(settings, kind, processes, outs) as supervisor:
            # The first record of a process pays one-time costs: the policy is compiled, modules are loaded.
            before = watcher.fetch_end_offsets(DECISIONS)
            batch = UncommittedBatch(settings, warm_up)
            batch.commit()
            watcher.wait(INTENTS, batch.ends)
            watcher.read_append_times(DECISIONS, before, journaled * WARM_UP_INTENTS)
            starts = watcher.fetch_end_offsets(DECISIONS)
            batch = UncommittedBatch(settings, messages)
            used = read_cpu_sec(supervisor)
            batch.commit()
            watcher.wait(INTENTS, batch.ends)
            used = [now - then for now, then in zip(read_cpu_sec(supervisor), used, strict=True)]
        appended = watcher.read_append_times(DECISIONS, starts, journaled * count)
        rate = compute_rate(appended, journaled * count) / journaled
        return Round(rate, max(sum(used), TICK_SEC) / count * 1_000_000, count / max(*used, TICK_SEC))
    finally:
        watcher.close()


def measure_recovery(cluster: BenchCluster, bench_results: BenchResults, *, rounds: int, count: int) -> None:
    """Start a gate whose changelog has ``count`` keys. The baseline is the recovery of Quix alone."""
    settings = cluster.create_tenant("recovery")
    plain = settings.model_copy(update={"standby_state": False})
    _time_startup(settings, keep=False)  # the first start pays for the imports of all
    _fill_changelog(settings, count)
    variants = ((plain, False), (settings, False), (settings, True))
    quix, cold, warm = zip(
        *[[_time_startup(variant, keep=keep) for variant, keep in variants] for _ in range(rounds)], strict=True
    )
    for how, values in (("an empty state folder", cold), ("its state folder, after `kill -9`", warm)):
        name = f"a gate with {count:,} keys of {VALUE_BYTES} bytes is ready, from {how}"
        bench_results.figures.append(build_figure(name, "s", values, "an empty folder without `standby_state`", quix))


def _fill_changelog(settings: Settings, count: int) -> None:
    topic = build_changelog_name(settings.tenant, APPLICATIONS["gate"])
    producer = Producer({**build_kafka_config(settings, ADMIN), "queue.buffering.max.messages": count}, logger=LOGGER)
    headers = {CHANGELOG_CF_MESSAGE_HEADER: b"default"}
    for _ in range(count):
        producer.produce(topic, b"\xfe" + os.urandom(VALUE_BYTES - 1), os.urandom(32), headers=headers)
    producer.flush(ROUND_SEC_MAX)
    with closing(Tail(settings.model_copy(update={"tenant": "default"}), ADMIN, (topic,), start="end")) as tail:
        if sum(tail.positions().values()) != count:
            raise Unavailable("Kafka did not take the whole changelog, so nothing is measured")


def _time_startup(settings: Settings, *, keep: bool) -> float:
    if not keep:
        shutil.rmtree(settings.run_dir / "state" / "gate", ignore_errors=True)
    with Supervisor(settings, ("gate",)) as supervisor:
        began = time.perf_counter()
        supervisor.start()
        supervisor.wait_ready(READY_SEC_MAX)
        supervisor.kill("gate")
        return time.perf_counter() - began
