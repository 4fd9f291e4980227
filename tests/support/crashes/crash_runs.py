"""Workflow runs under load while engine, gate and broker are killed; and what the log must say of them afterwards."""

from __future__ import annotations

import json
import time
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final, Self

import msgspec

from sluicegate.admin.prepare import PreparedTenant, prepare
from sluicegate.clients.runs import Runs
from sluicegate.infra.supervisor import read_last_lines
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Intent, Resolved, RunEnded, RunStarted, StepChanged
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import RUNS
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.settings import Settings
from tests.support.crashes.crash_load import PEOPLE, TRIGGER, agent_names, documents
from tests.support.crashes.crash_process import effects_dir
from tests.support.crashes.crash_world import BACKOFF_SEC, Fault, Process

OPEN_MAX: Final = 400
"""The maximum number of open runs. It keeps the processes busy, so that each kill interrupts some runs."""
ASKED_EVERY: Final = 5
"""Every nth run has a step that people approve or deny."""


def prepare_workflow_tenant(settings: Settings, folder: Path) -> PreparedTenant:
    """The tenant of the crash tests with a workflow; without samples and levels, which another test is about."""
    folder.mkdir(parents=True)
    found = {name: item for name, item in documents().items() if name not in ("audit-policy.yaml", "autonomy.yaml")}
    for name, document in found.items():
        (folder / name).write_text(json.dumps(document))
    return prepare(settings, folder)


class RunsWorld:
    """A tenant whose runs go on while its processes are killed. Use it in ``with``."""

    def __init__(self, found: PreparedTenant, runs: int, faults: Sequence[Fault]) -> None:
        self.settings, self.broker = found.settings, found.broker
        self.runs, self.begun, self.ended = runs, 0, 0
        self.kills: Counter[str] = Counter()
        self._faults = deque(faults)
        names = ("gate", "outputs", "desk", "workflows", "timers")
        self.processes = [Process(self.settings, name, "0") for name in names]
        self.processes += [Process(self.settings, "worker", instance, "worker") for instance in ("1", "2")]
        self.processes += [Process(self.settings, "reviewer", person, "reviewer") for person in PEOPLE]
        self._codec = Codec(get_registry(self.settings.registry_url))
        self._tail = Tail(self.settings, "auditor", (RUNS,), start="beginning")
        self._client = Runs(self.settings, agent_names()[0])

    def __enter__(self) -> Self:
        self._client.__enter__()
        for process in self.processes:
            process.start()
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes:
            process.wanted = False
            if process.process is not None and process.process.exit_code is None:
                process.process.terminate()
        for process in self.processes:
            process.end()
        self._client.__exit__()
        self._tail.close()
        if self.broker is not None:
            self.broker.stop()

    def run(self, timeout_sec: float) -> float:
        """Run until every workflow run has ended. Return the duration in seconds."""
        began = time.monotonic()
        while self.ended < self.runs or self._faults:
            self._begin()
            for record in self._tail.poll(0.05):
                self.ended += isinstance(self._codec.decode(record.value), RunEnded)
            self._restart_due_processes(time.monotonic())
            if self._faults and self.ended >= self._faults[0].decided:
                self._kill(self._faults.popleft())
            assert time.monotonic() - began < timeout_sec, self._stuck()
        return time.monotonic() - began

    def _begin(self) -> None:
        for _ in range(min(OPEN_MAX - (self.begun - self.ended), self.runs - self.begun, 20)):
            asked = self.begun % ASKED_EVERY == 0
            payload = {"number": self.begun, "amount": 1, "returns": "clean", "review_choice": None, "asked": asked}
            self._client.begin(TRIGGER, payload, run_id=f"run-{self.begun}")
            self.begun += 1

    def _kill(self, fault: Fault) -> None:
        if fault.name == "broker":
            assert self.broker is not None
            self.broker.kill()
            self.broker.start()
        else:
            next(process for process in self.processes if process.name == fault.name).kill(fault.down_sec)
        self.kills[fault.name] += 1

    def _restart_due_processes(self, now: float) -> None:
        for process in self.processes:
            running = process.process
            if running is None or running.exit_code is None:
                continue
            if not process.killed:
                process.killed, process.start_at = True, now + BACKOFF_SEC
            if now >= process.start_at:
                process.start()

    def _stuck(self) -> str:
        lines = [f"begun {self.begun}, ended {self.ended} of {self.runs}, kills {dict(self.kills)}"]
        for process in self.processes:
            lines += [f"{process.label}:", *read_last_lines(process.log, 4)]
        return "\n".join(lines)

    def effects(self) -> Counter[str]:
        """How often each attempt of each job had its effect in the world."""
        files = effects_dir(self.settings).glob("*")
        return Counter(line for file in files for line in file.read_text().splitlines())


class RunInvariantReport(msgspec.Struct):
    """What the log says of the runs. ``broken`` maps each violated invariant to an example."""

    outcomes: dict[str, int]
    broken: dict[str, str]
    took_ms: list[int]


def check_run_invariants(records: Iterable[Record], runs: int, effects: Counter[str]) -> RunInvariantReport:
    """Check the log against the invariants of workflow runs, without the steps' code."""
    codec, started = Codec(get_registry("")), Counter[str]()
    broken: dict[str, str] = {}
    ended: dict[str, list[RunEnded]] = defaultdict(list)
    steps, intents, resolved = Counter[tuple[str, str, int, str]](), Counter[str](), Counter[str]()
    words: dict[str, list[tuple[str, str]]] = defaultdict(list)
    for record in records:
        event: Any = codec.decode_or_none(record.value)
        if isinstance(event, RunStarted):
            started[event.run_id] += 1
        elif isinstance(event, RunEnded):
            ended[event.run_id].append(event)
        elif isinstance(event, StepChanged):
            steps[event.run_id, event.step, event.attempt, event.change] += 1
            words[event.run_id].append((event.step, event.change))
        elif isinstance(event, Intent) and record.key.startswith(b"workflow/"):
            intents[event.job_id] += 1
        elif isinstance(event, Resolved):
            resolved[event.request_id] += 1

    def broke(what: str, examples: Iterable[object]) -> None:
        for example in list(examples)[:1]:
            broken[what] = str(example)

    broke("a run began other than once", [run for run in map("run-{}".format, range(runs)) if started[run] != 1])
    broke("a run ended other than once", [run for run in started if len(ended[run]) != 1])
    broke("something happened twice in one attempt", [item for item, count in steps.items() if count > 1])
    broke("an intent was written twice", [job for job, count in intents.items() if count > 1])
    broke("a request was resolved twice", [request for request, count in resolved.items() if count > 1])
    broke("an attempt took effect twice", [item for item, count in effects.items() if count > 1])
    for run, ends in ended.items():
        denied = ("look", "denied") in words[run]
        if ends[0].outcome != ("denied" if denied else "completed"):
            broken["a run ended otherwise than its steps say"] = f"{run}: {ends[0].outcome}"
        if denied and any(step in ("second", "third") for step, _ in words[run]):
            broken["a denied step's successor began"] = run
    outcomes = Counter[str](str(end.outcome) for ends in ended.values() for end in ends)
    return RunInvariantReport(dict(outcomes), broken, sorted(end.took_ms for ends in ended.values() for end in ends))
