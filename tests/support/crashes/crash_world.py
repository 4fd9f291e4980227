"""A tenant under load whose processes, and the broker, are killed with ``kill -9``.

One thread runs the loop: it writes intents, follows the journals, restarts ended processes, and kills by plan once
there is work to lose. A gate is killed only after it has committed decisions since its last start. Outputs, desk and
reviewers are killed only while an output is held. Oversight is killed when an audit epoch begins or its key is
revealed.
"""

from __future__ import annotations

import json
import os
import random
import signal
import time
import urllib.request
from collections import Counter, deque
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Self

import msgspec

from sluicegate.admin.prepare import PreparedTenant
from sluicegate.infra.forks import ForkedProcess
from sluicegate.infra.supervisor import read_last_lines
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import (
    AuditDrawn,
    Closed,
    Command,
    Decision,
    Finding,
    LevelChanged,
    Noted,
    Quarantined,
    Result,
    RunEnded,
)
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.payload import NONE
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.services import get_ready_path
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.settings import Settings, settings_to_env
from tests.support.crashes.crash_epochs import Epochs
from tests.support.crashes.crash_load import PEOPLE, Load
from tests.support.crashes.crash_mixed import WorkflowLoad
from tests.support.crashes.crash_process import effects_dir, get_sleep_marker_path

AHEAD: Final = 150
"""Intents that are written beyond the next kill's place in the plan."""
AHEAD_PER_SEC: Final = 40
PRODUCTIVE_EVENTS: Final = 20
RUNNING_MIN: Final = 20
"""Jobs that are under way when a worker is killed, so that some of them are interrupted."""
HEALTH_POLL_SEC: Final = 0.5
END_SEC_MAX: Final = 20.0
BACKOFF_SEC: Final = 0.3
WHILE_HELD: Final = ("outputs", "desk", "reviewer")
"""What is killed only while an output is held."""
QUIET_SEC: Final = 1.0
"""The idle time before the run counts as done. A transaction's records in two topics can arrive at different times."""
FOLLOWED: Final = (
    "job.decisions",
    "job.results",
    "agent.audits",
    "agent.permits",
    "agent.autonomy",
    "control.commands",
    "workflow.runs",
)


class Process:
    """One process of ours, started again under its instance name whenever it ended."""

    def __init__(self, settings: Settings, name: str, instance: str, kind: str = "") -> None:
        self.name, self.instance, self.label = name, instance, f"{name}.{instance}"
        self._module = "tests.support.crashes.crash_process" if kind else "sluicegate.cli.main"
        self._arguments = (*([kind] if kind else ["run", name]), "--instance", instance)
        self._environment = {**os.environ, **settings_to_env(settings)}
        self._ready_file = get_ready_path(settings.run_dir, name, instance)
        self.log = settings.run_dir / "logs" / f"{self.label}.log"
        self.resting = get_sleep_marker_path(settings, instance)
        self.process: ForkedProcess | None = None
        self.start_at = 0.0
        self.wanted = True
        self.killed = False
        self.frozen = False
        self.health: dict[str, Any] = {}
        self.journal_before: Counter[int] | None = None
        """The number of journal records, by partition, when this process became ready."""

    def start(self) -> None:
        self._ready_file.unlink(missing_ok=True)
        self.resting.unlink(missing_ok=True)
        self.log.parent.mkdir(parents=True, exist_ok=True)
        self.health, self.journal_before, self.killed = {}, None, False
        self.process = ForkedProcess(self._module, self._arguments, self._environment, self.log)

    def poll_health(self) -> None:
        """Fetch the process's health, if it has published its port."""
        self.health = {}
        with suppress(OSError, ValueError):
            document = json.loads(self._ready_file.read_bytes())
            if self.process is not None and document["pid"] == self.process.pid and document["ready"]:
                url = f"http://127.0.0.1:{document['health_port']}/health"
                with urllib.request.urlopen(url, timeout=1) as answer:
                    self.health = json.load(answer)

    def partitions(self) -> set[int]:
        """Which partitions of the intents it holds."""
        lags = self.health.get("lag_records", {})
        return {int(place.rpartition("/")[2]) for place in lags if place.startswith("job.intents/")}

    def kill(self, down_sec: float) -> None:
        assert self.process is not None
        self.process.kill()
        self.process.wait(END_SEC_MAX)
        self.killed, self.start_at = True, time.monotonic() + down_sec

    def freeze(self, for_sec: float) -> None:
        """Suspend the process with SIGSTOP. It is not told about the pause."""
        assert self.process is not None
        os.kill(self.process.pid, signal.SIGSTOP)
        self.frozen, self.start_at = True, time.monotonic() + for_sec

    def wake(self) -> None:
        if self.frozen and self.process is not None:
            os.kill(self.process.pid, signal.SIGCONT)
        self.frozen = False

    def end(self) -> int | None:
        """SIGTERM; the exit code. None when it did not run."""
        self.wanted = False
        if self.process is None or self.process.exit_code is not None:
            return None
        self.process.terminate()
        if self.process.wait(END_SEC_MAX) is None:
            self.process.kill()
        return self.process.wait(END_SEC_MAX)


class Fault(msgspec.Struct):
    """A process to kill once `decided` intents are decided. It stays down for `down_sec`."""

    decided: int
    name: str
    down_sec: float = BACKOFF_SEC
    freeze: bool = False


def plan(intents: int, away_sec: float, **counts: int) -> list[Fault]:
    """Kills by kind of process, evenly over the first nine tenths. Every second gate is away for ``away_sec``.

    That is longer than the session lasts, so that the other gate takes its partitions over. `frozen` are processes of
    output review that are suspended for that time instead of killed.
    """
    faults = [
        Fault(int(0.9 * intents * (number + offset) / count), name)
        for offset, (name, count) in zip(
            (0.5, 0.3, 0.4, 0.6, 0.7, 0.2, 0.8, 0.45, 0.35, 0.55), counts.items(), strict=False
        )
        for number in range(count)
    ]
    gates = [fault for fault in faults if fault.name == "gate"]
    for fault in gates[1::2]:
        fault.down_sec = away_sec
    for fault in faults:
        if fault.name == "frozen":
            fault.name, fault.down_sec, fault.freeze = "outputs", away_sec, True
    return sorted(faults, key=lambda fault: fault.decided)


class CrashWorld:
    """The running tenant; use in ``with``.

    ``variant`` takes another gate, of `crash_process`, and nothing else; ``reviews`` processes review outputs. With
    ``epochs_by_hand`` an epoch of sampled audit begins at each kill of oversight, by a command that it did not write:
    for runs that are shorter than an epoch may be. ``runs`` of a workflow go on beside the load, their jobs among its
    own.
    """

    def __init__(
        self,
        found: PreparedTenant,
        intents: int,
        faults: Sequence[Fault],
        variant: str = "",
        reviews: int = 1,
        *,
        epochs_by_hand: bool = False,
        runs: int = 0,
    ) -> None:
        self.settings, self.broker = found.settings, found.broker
        self.load = Load(self.settings, intents)
        self.kills: Counter[str] = Counter()
        self.judged_before: list[int] = []
        """What each killed gate had judged since its own start, at the last health poll before the kill."""
        self.moves = 0
        self.ended: list[str] = []
        """What ended by itself, with its exit code."""
        self.decided, self.permitted, self.closed, self.held, self.sampled, self.asked = 0, 0, 0, 0, 0, 0
        self.epochs = Epochs(self.settings, by_hand=epochs_by_hand)
        self.alone = bool(variant)
        self._variant = variant
        self._faults = deque(faults)
        self._due_since = 0.0
        self._holders: dict[int, str] = {}
        self._journal: Counter[int] = Counter()
        self._codec = Codec(get_registry(self.settings.registry_url))
        self._random = random.Random(7)
        self._looked_at = 0.0
        gates = [Process(self.settings, "gate", instance, variant) for instance in ("0", "1")]
        sealing = () if self.settings.sealing == NONE else ("keys",)
        others = [Process(self.settings, name, "0") for name in ("desk", "timers", "oversight", *sealing)]
        others += [Process(self.settings, "outputs", str(number)) for number in range(reviews)]
        others += [Process(self.settings, "worker", instance, "worker") for instance in ("1", "2")]
        others += [Process(self.settings, "reviewer", person, "reviewer") for person in PEOPLE]
        if runs:
            others.append(Process(self.settings, "workflows", "0"))
        self.processes = gates[:1] if variant else [*gates, *others]
        self.runs = WorkflowLoad(self.settings, runs, self.load)
        self._came_at = 0.0
        self._tail = Tail(self.settings, "auditor", FOLLOWED, start="beginning")

    def __enter__(self) -> Self:
        for process in self.processes:
            process.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.end()
        self.runs.close()
        self.epochs.close()
        self._tail.close()
        if self.broker is not None:
            self.broker.stop()

    def end(self) -> None:
        """End every process as `sluicegate up` does."""
        for process in self.processes:
            process.wanted = False
            process.wake()
            if process.process is not None and process.process.exit_code is None:
                process.process.terminate()
        for process in self.processes:
            process.end()

    def run(self, timeout_sec: float) -> float:
        """Run until every intent is decided and every permitted job closed. Return the duration in seconds.

        Raises AssertionError, with the last lines of the logs, on a timeout.
        """
        began = time.monotonic()
        while not self._done():
            self._iterate()
            if time.monotonic() - began > timeout_sec:
                raise AssertionError(self._stuck())
        took_sec = time.monotonic() - began
        self.load.finish()
        assert not self.load.undelivered, self.load.undelivered[:3]
        return took_sec

    def run_alone(self, timeout_sec: float = 60.0, quiet_sec: float = 2.5) -> None:
        """Run until all intents and kills are done and the journal is idle, for a gate that may lose intents."""
        deadline, last, since = time.monotonic() + timeout_sec, -1, 0.0
        while self._faults or len(self.load.submitted) < self.load.intents or time.monotonic() - since < quiet_sec:
            self._iterate()
            assert time.monotonic() < deadline, self._stuck()
            ready = all(process.journal_before is not None for process in self.processes)
            if self._journal.total() != last or not ready:
                last, since = self._journal.total(), time.monotonic()
        self.load.finish()

    def _done(self) -> bool:
        if self._faults or len(self.load.submitted) < self.load.intents:
            return False
        permitted = sum(self.load.submitted.values())
        if self.alone or self.decided < self.load.intents:
            return self.alone and self.decided >= self.load.intents
        over = self.closed >= permitted and not self.sampled and not self.asked and self.runs.over
        return over and time.monotonic() - self._came_at > QUIET_SEC

    def _iterate(self) -> None:
        now = time.monotonic()
        self.load.write(self._may_write(now))
        self.runs.begin(self.decided / self.load.intents)
        self._follow()
        self._restart_due_processes(now)
        if now - self._looked_at > HEALTH_POLL_SEC:
            self._looked_at = now
            self._poll_health()
        if self._faults and self.decided >= self._faults[0].decided and now >= self._due_since:
            self._kill()

    def _may_write(self, now: float) -> int:
        if not self._faults:
            return self.load.intents
        waiting_sec = max(0.0, now - self._due_since) if self._due_since else 0.0
        return min(self.load.intents, self._faults[0].decided + AHEAD + int(waiting_sec * AHEAD_PER_SEC))

    def _follow(self) -> None:
        for record in self._tail.poll(0.02):
            self._journal[record.partition] += record.topic == "job.decisions"
            event = self._codec.decode(record.value)
            self._came_at = time.monotonic()
            if isinstance(event, RunEnded):
                self.runs.ended += 1
            elif isinstance(event, (Decision, Closed)) and event.agent_id.startswith(WORKFLOW):
                continue
            elif isinstance(event, Decision) and event.cause.topic != "job.results":  # not after a lost attempt
                self.decided += 1
                self.permitted += event.decision != "DENY"
                self.load.open[event.agent_id] -= 1
            elif isinstance(event, Closed):
                self.closed += 1
            elif isinstance(event, Quarantined):
                self.held += 1
            elif isinstance(event, Result):
                self.held -= event.request_id is not None
            elif isinstance(event, (AuditDrawn, Finding)):
                self.sampled += event.drawn if isinstance(event, AuditDrawn) else -1
                self.epochs.apply(record, event)
            elif isinstance(event, LevelChanged):
                self.asked += event.change == "requested"
            elif isinstance(event, Noted) and event.kind == "level":
                self.asked -= 1
            elif isinstance(event, Command):
                self.epochs.apply(record, event)

    def _restart_due_processes(self, now: float) -> None:
        for process in self.processes:
            running = process.process
            if process.frozen and now >= process.start_at:
                process.wake()
            if running is None or running.exit_code is None or not process.wanted:
                continue
            if not process.killed:
                self.ended.append(f"{process.label}: exit {running.exit_code}")
                process.killed, process.start_at = True, now + BACKOFF_SEC
            if now >= process.start_at:
                process.start()

    def _poll_health(self) -> None:
        for process in self.processes:
            if process.name != "gate":
                continue
            process.poll_health()
            if process.health.get("ready") and process.journal_before is None:
                process.journal_before = Counter(self._journal)
            for partition in process.partitions():
                self.moves += self._holders.get(partition, process.instance) != process.instance
                self._holders[partition] = process.instance

    def _productive(self, process: Process) -> bool:
        """Return whether the gate has committed decisions since its last start, by its health and by the log."""
        before, health = process.journal_before, process.health
        if before is None or health.get("processed_count", 0) < PRODUCTIVE_EVENTS:
            return False
        if not self.alone and not health.get("commit_count"):
            return False
        grown = sum(self._journal[at] - before[at] for at in process.partitions())
        return grown >= PRODUCTIVE_EVENTS and (not self.alone or process.resting.exists())

    def _kill(self) -> None:
        fault = self._faults[0]
        if not self._due_since:
            self._due_since = time.monotonic() + self._random.random() * 0.3  # anywhere within some commits
            return
        if fault.name == "broker":
            assert self.broker is not None
            self.broker.kill()
            self.broker.start()
        else:
            process = self._victim(fault.name)
            if process is None:
                return
            if fault.name == "gate":
                self.judged_before.append(process.health["processed_count"])
            if fault.freeze:
                process.freeze(fault.down_sec)
            else:
                process.kill(fault.down_sec)
            if fault.name == "oversight":
                self.epochs.killed()
            if self.alone:
                self.load.open.clear()  # what it lost will not be decided any more
        self.kills["frozen" if fault.freeze else fault.name] += 1
        self._faults.popleft()
        self._due_since = 0.0

    def _victim(self, name: str) -> Process | None:
        process = [
            process for process in self.processes if process.name == name and not (process.killed or process.frozen)
        ]
        process = [process for process in process if name != "gate" or self._productive(process)]
        if name == "worker" and self.permitted - self.closed < RUNNING_MIN:
            return None
        if name in WHILE_HELD and self.held < 1:
            return None
        if name == "oversight" and not self.epochs.is_moment():
            return None
        turn = self.kills[name] % 2
        return process[turn % len(process)] if process else None

    def _stuck(self) -> str:
        permitted = sum(self.load.submitted.values())
        lines = [f"decided {self.decided} of {len(self.load.submitted)}"]
        lines += [f"closed {self.closed} of {permitted}, held {self.held}"]
        lines += [f"samples without a finding {self.sampled}, promotions without a word {self.asked}"]
        lines += [f"runs begun {self.runs.begun}, ended {self.runs.ended} of {self.runs.count}"]
        lines += [f"kills {dict(self.kills)}, still to come {len(self._faults)}, ended {self.ended[-5:]}"]
        for process in self.processes:
            lines += [f"{process.label}:", *read_last_lines(process.log, 4)]
        return "\n".join(lines)

    def effects_dir(self) -> Path:
        """Return the folder of the workers' side effects."""
        return effects_dir(self.settings)
