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

from bench.figures import Findings, figure
from bench.material import INTENTS
from bench.offline import Offline
from bench.process import RELAY_GROUP
from bench.stage import DECISIONS, ROUND_SEC_MAX, Held, Stage, Watcher, cpu_sec, now_ms, per_second, running
from sluicegate.infra.supervisor import Supervisor
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract.changelog import changelog_name
from sluicegate.streams.contract.engine import Out, size_bytes
from sluicegate.streams.contract.topics import APPLICATIONS
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.kafka.connection import LOGGER
from sluicegate.streams.keys.logins import ADMIN, kafka_config
from sluicegate.streams.settings import Settings

KINDS: Final = ("gate", "noop", "relay")
GROUPS: Final = {"gate": "gate", "noop": "gate", "relay": RELAY_GROUP}
AIMS: Final = {"noop": 0.5, "relay": 0.2}
AGAINST: Final = {
    "noop": "the same engine, inputs and outputs with a step that does nothing",
    "relay": "a plain confluent-kafka transactional relay of the same records",
}

GATES: Final = (1, 2, 4)
TICK_SEC: Final = 0.01
"""How finely the system counts processor time."""
TRIED: Final = 1_000
"""Intents of the first round, which warms the broker and tells how many the others take."""
ROUND_SEC: Final = 3.0
WARMING: Final = 100
"""Intents that each process group meets before anything is measured."""

Sizes = list[tuple[str, int, int]]
VALUE_BYTES: Final = 300
READY_SEC_MAX: Final = 600.0


def outs_of_an_intent(rules: int = 0) -> Sizes:
    """What the gate writes for an allowed intent: (topic, bytes of the value, bytes of the headers)."""
    offline = Offline(rules)
    return [_size(out) for out in offline.meet(offline.records("size", 1)[0])]


def _size(out: Out) -> tuple[str, int, int]:
    bare = Out(out.topic, b"", b"", tuple((name, b"") for name, _ in out.headers))
    headers = size_bytes(out) - len(out.key) - len(out.value) - size_bytes(bare)
    return out.topic, len(out.value), headers + sum(len(name) for name, _ in out.headers)


class Round(NamedTuple):
    """One round of one kind."""

    rate: float
    cpu_us: float
    busiest_rate: float
    """Intents of all processes for each second of processor time of the busiest."""


def measure(
    stage: Stage, findings: Findings, *, rounds: int, count_max: int, settings: Sequence[tuple[int, int, int]]
) -> None:
    """For each setting (processes, commit interval in ms, more rules) rounds of all kinds in turn, in fresh processes.

    A round has as many intents as the gate judges in a few seconds, at most ``count_max``.
    """
    step, avro = zip(*[_step_us(min(count_max, TRIED * 3)) for _ in range(rounds)], strict=True)
    name = "special setup, unencrypted: the gate's step without Kafka (aim 60)"
    findings.figures.append(figure(name, "us/intent", step, "only reading and writing its events as Avro", avro))
    count = count_max
    for processes, interval_ms, rules in settings:
        outs = outs_of_an_intent(rules)
        series = f"{processes}-{interval_ms}ms-{rules}"
        tenants = {kind: stage.tenant(f"{kind}{series}", interval_ms, rules) for kind in KINDS}
        if count == count_max > TRIED:
            first = [one_round(stage, tenants[kind], kind, processes, outs, "first", TRIED) for kind in KINDS]
            count = min(max(int(first[0].rate * ROUND_SEC), TRIED), count_max)
        found: dict[str, list[Round]] = {kind: [] for kind in KINDS}
        for number in range(rounds):
            for kind in KINDS:
                found[kind].append(one_round(stage, tenants[kind], kind, processes, outs, f"r{number}", count))
        many = "1 process" if processes == 1 else f"{processes} processes"
        loaded = f" with {rules:,} more rules and all facts" if rules else ""
        _tell(
            findings, f"special setup, unencrypted: gate alone{loaded}, {many}, commits every {interval_ms} ms", found
        )


def measure_scale(stage: Stage, findings: Findings, *, rounds: int, count: int) -> None:
    """Rounds of ``count`` intents for each number of gates in turn.

    Cores are simulated by measured processor time. The gates really share one group and one backlog, on the cores that
    there are. With a core each, they would be done when the busiest is, so its processor time gives the rate. That
    leaves out their waiting for Kafka, so the rate by the clock stands beside it.
    """
    outs, tenants = outs_of_an_intent(), {gates: stage.tenant(f"scale{gates}", 50) for gates in GATES}
    found = [
        {gates: one_round(stage, tenants[gates], "gate", gates, outs, f"r{number}", count) for gates in GATES}
        for number in range(rounds)
    ]
    for how, field in (("by processor time, a core each", "busiest_rate"), ("by the clock, on these cores", "rate")):
        rates = {gates: [getattr(each[gates], field) for each in found] for gates in GATES}
        for gates in GATES[1:]:
            name = f"special setup, unencrypted: {gates} gates alone, {how}"
            findings.figures.append(figure(name, "jobs granted/s", rates[gates], "one gate", rates[1]))


def _step_us(count: int) -> tuple[float, float]:
    """Processor time for an allowed intent: of the step, and of the Avro in it."""
    offline = Offline()
    codec, (first, *records) = offline.codec, offline.records("step", count + 1)
    events = [codec.decode(out.value) for out in offline.meet(first)]
    began = time.process_time()
    for record in records:
        offline.meet(record)
    stepped = time.process_time()
    for record in records:
        codec.decode(record.value)
        for event in events:
            codec.encode(event)
    return (stepped - began) / count * 1e6, (time.process_time() - stepped) / count * 1e6


def _tell(findings: Findings, name: str, found: dict[str, list[Round]]) -> None:
    for kind, aim in AIMS.items():
        rates = {each: [one.rate for one in found[each]] for each in ("gate", kind)}
        findings.figures.append(figure(name, "intents/s", rates["gate"], AGAINST[kind], rates[kind], aim))
    for kind in AIMS:
        used = {each: [one.cpu_us for one in found[each]] for each in ("gate", kind)}
        findings.figures.append(figure(f"{name}: processor time", "us/intent", used["gate"], AGAINST[kind], used[kind]))


def one_round(
    stage: Stage, settings: Settings, kind: str, processes: int, outs: Sizes, series: str, count: int
) -> Round:
    """One round of one kind in fresh processes. Raises InvariantBroken when something is missing or doubled."""
    journaled = sum(topic == DECISIONS for topic, _, _ in outs)
    watcher = Watcher(settings, GROUPS[kind])
    try:
        messages = list(stage.scribe(settings).messages(series, count, now_ms()))
        warming = list(stage.scribe(settings).messages(f"{series}-warm", WARMING, now_ms()))
        with running(settings, kind, processes, outs) as supervisor:
            # The first record of a process costs what comes once: the policy is compiled, modules are loaded.
            before = watcher.ends(DECISIONS)
            held = Held(settings, warming)
            held.release()
            watcher.wait(INTENTS, held.ends)
            watcher.appended(DECISIONS, before, journaled * WARMING)
            starts = watcher.ends(DECISIONS)
            held = Held(settings, messages)
            used = cpu_sec(supervisor)
            held.release()
            watcher.wait(INTENTS, held.ends)
            used = [now - then for now, then in zip(cpu_sec(supervisor), used, strict=True)]
        appended = watcher.appended(DECISIONS, starts, journaled * count)
        rate = per_second(appended, journaled * count) / journaled
        return Round(rate, max(sum(used), TICK_SEC) / count * 1_000_000, count / max(*used, TICK_SEC))
    finally:
        watcher.close()


def measure_recovery(stage: Stage, findings: Findings, *, rounds: int, count: int) -> None:
    """Start a gate whose changelog has ``count`` keys. The baseline is the recovery of Quix alone."""
    settings = stage.tenant("recovery")
    plain = settings.model_copy(update={"standby_state": False})
    _ready_sec(settings, keep=False)  # the first start pays for the imports of all
    _fill(settings, count)
    ways = ((plain, False), (settings, False), (settings, True))
    quix, cold, warm = zip(*[[_ready_sec(each, keep=keep) for each, keep in ways] for _ in range(rounds)], strict=True)
    for how, values in (("an empty state folder", cold), ("its state folder, after `kill -9`", warm)):
        name = f"a gate with {count:,} keys of {VALUE_BYTES} bytes is ready, from {how}"
        findings.figures.append(figure(name, "s", values, "an empty folder without `standby_state`", quix))


def _fill(settings: Settings, count: int) -> None:
    topic = changelog_name(settings.tenant, APPLICATIONS["gate"])
    producer = Producer({**kafka_config(settings, ADMIN), "queue.buffering.max.messages": count}, logger=LOGGER)
    headers = {CHANGELOG_CF_MESSAGE_HEADER: b"default"}
    for _ in range(count):
        producer.produce(topic, b"\xfe" + os.urandom(VALUE_BYTES - 1), os.urandom(32), headers=headers)
    producer.flush(ROUND_SEC_MAX)
    with closing(Tail(settings.model_copy(update={"tenant": "default"}), ADMIN, (topic,), start="end")) as tail:
        if sum(tail.positions().values()) != count:
            raise Unavailable("Kafka did not take the whole changelog, so nothing is measured")


def _ready_sec(settings: Settings, *, keep: bool) -> float:
    if not keep:
        shutil.rmtree(settings.run_dir / "state" / "gate", ignore_errors=True)
    with Supervisor(settings, ("gate",)) as supervisor:
        began = time.perf_counter()
        supervisor.start()
        supervisor.wait_ready(READY_SEC_MAX)
        supervisor.kill("gate")
        return time.perf_counter() - began
