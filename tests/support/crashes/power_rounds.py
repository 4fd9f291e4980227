"""Cut the power of `sluicegate up` at random moments under load: ``python power_rounds.py [--rounds N] [--seed N]``.

A round kills every process, drops what was not synced in the run folder, and starts again. The exit code is 1 if a job
ran twice, if anything acknowledged is gone, if the tenant does not work again by itself, or if `verify` finds a
mismatch. To test another commit, copy `power_*.py` and `record_syncs.c` into its checkout.
"""

from __future__ import annotations

import argparse
import os
import random
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import psutil

from sluicegate.clients.agent import Agent
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.events import Closed, Command, Intent, Started, VerdictAccepted
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.keys.logins import load_logins
from sluicegate.streams.log.reading import read_log
from sluicegate.streams.settings import Settings
from tests.support.crashes.power_disk import PowerDisk, Survivors
from tests.support.waiting import until

POLICY: Final = {
    "agents.yaml": "agents: [{id: bot, owner: rosa, version: '1', key: {kind: hmac}}]",
    "reviewers.yaml": "people: [{id: ken, name: Ken}, {id: rosa, name: Rosa}]",
    "actions.yaml": "actions: [{topics: [job.bank.*], run_by: worker}, {topics: [job.own.*], run_by: agent}]",
    "rules.yaml": """rules:
      - {id: pay, match: {topics: [job.*.pay]}, decision: require_approval}
      - {id: read, match: {topics: [job.*.read]}, decision: allow}""",
}
SURVIVORS: Final[tuple[Survivors, ...]] = ("synced", "names", "synced", "torn")
ROUNDS_PER_TENANT: Final = 10
"""Each sync copies its whole file, so a long log would make the rounds slow."""
CLICKHOUSE_EVERY: Final = 3
TRIES_MAX: Final = 5
LOAD_SEC_MAX: Final = 5.0
START_SEC_MAX: Final = 300.0
SLUICEGATE: Final = ("-m", "sluicegate")


class Machine:
    """One tenant on a `PowerDisk`. Its ledger, its policy and the output of its processes are in ``folder``."""

    def __init__(self, folder: Path) -> None:
        (folder / "policies").mkdir(parents=True)
        for name, text in POLICY.items():
            (folder / "policies" / name).write_text(text)
        (folder / "ledger").touch()
        self.folder, self.disk = folder, PowerDisk(folder)
        self.settings = Settings(run_dir=self.disk.root / "run")
        self._processes: list[subprocess.Popen[bytes]] = []
        self._environment = {
            **os.environ,
            **self.disk.environment,
            "SLUICEGATE_RUN_DIR": str(self.settings.run_dir),
            "SLUICEGATE_POLICIES": str(folder / "policies"),
        }

    def close(self) -> None:
        self.kill()
        self.disk.close()

    def run(self, *words: str) -> str:
        """Run a command, which must succeed, and return its output."""
        command = [sys.executable, *SLUICEGATE, *words]
        for _ in range(TRIES_MAX):
            done = subprocess.run(
                command,
                cwd=self.folder,
                env=self._environment,
                capture_output=True,
                text=True,
                timeout=600,
                check=False,
            )
            if "ClickHouse is being rebuilt" not in done.stderr:
                break
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def _spawn(self, log: Path, *words: str) -> subprocess.Popen[bytes]:
        with log.open("w") as file:
            command = [sys.executable, *words]
            process = subprocess.Popen(command, cwd=self.folder, env=self._environment, stdout=file, stderr=file)
        self._processes.append(process)
        return process

    def start(self) -> None:
        log = self.folder / "up.log"
        up = self._spawn(log, *SLUICEGATE, "up", "--json")
        until(lambda: up.poll() is not None or '"ready"' in log.read_text(), log.read_text, START_SEC_MAX)
        assert up.poll() is None, f"`up` does not start: {log.read_text()}"
        if "SLUICEGATE_TOKEN" not in self._environment:
            words = self.run("agents", "token", "bot").split()
            self._environment |= dict(word.split("=", 1) for word in words if word.startswith("SLUICEGATE_"))

    def start_load(self) -> None:
        """Return when every kind of work has succeeded again."""
        before, log = self.read_ledger(), self.folder / "load.log"
        self._spawn(log, str(Path(__file__).with_name("power_load.py")))

        def list_stuck() -> list[str]:
            now = self.read_ledger()
            return [kind for kind in ("ran", "ran-in-agent", "approved", "erased") if now[kind] == before[kind]]

        until(lambda: not list_stuck(), lambda: f"nothing {list_stuck()}: {log.read_text()}", 120)

    def stop_load(self) -> None:
        self._processes[-1].kill()

    def kill(self) -> None:
        """Freeze all processes before killing any, so that none can react to the end of another."""
        frozen: list[psutil.Process] = []
        while running := [child for child in psutil.Process().children(recursive=True) if child not in frozen]:
            for process in running:
                with suppress(psutil.NoSuchProcess):
                    process.suspend()
            frozen += running
        for process in reversed(frozen):  # the kernel would wake a frozen child whose parent has died
            with suppress(psutil.NoSuchProcess):
                process.kill()
        while self._processes:
            self._processes.pop().wait()
        psutil.wait_procs(frozen, 10)
        with suppress(FileNotFoundError):
            shutil.copytree(self.settings.run_dir / "logs", self.folder / f"logs-{time.strftime('%H%M%S')}")

    def read_ledger(self) -> dict[str, list[str]]:
        ledger = defaultdict(list)
        for line in (self.folder / "ledger").read_text().splitlines():
            kind, _, rest = line.partition(" ")
            ledger[kind].append(rest)
        return ledger

    def find_faults(self) -> Iterator[str]:
        """Compare the ledger with what the running tenant knows."""
        ledger, codec = self.read_ledger(), Codec(get_registry(""))
        runs = Counter(ledger["ran"] + ledger["ran-in-agent"])
        yield from (f"job {job} ran {count} times" for job, count in runs.items() if count > 1)
        events = [codec.decode(record.value) for record in read_log(self.settings).records]
        key_files = {path.name.split(".")[1] for path in self.settings.run_dir.glob("keys/person.*.key")}
        known = {
            "submitted": {event.job_id for event in events if isinstance(event, Intent)},
            "ran": {event.job_id for event in events if isinstance(event, Started)},
            "approved": {event.request_id for event in events if isinstance(event, VerdictAccepted)},
            "paused": {event.command_id for event in events if isinstance(event, Command)},
            "credentials": key_files & load_logins(self.settings.logins_path).keys(),
        }
        for kind, names in known.items():
            if lost := set(ledger[kind]) - names:
                yield f"Sluicegate has forgotten {len(lost)} of {len(ledger[kind])} lines `{kind}`, such as {min(lost)}"
        for event in events:
            if isinstance(event, Closed) and event.job_id in runs and event.outcome not in ("succeeded", "unknown"):
                yield f"job {event.job_id} ran, but is reported as {event.outcome}"
            if isinstance(event, Command) and event.kind == "records_lost":
                yield f"the tenant was paused: {event.reason}"
        with Agent(self.settings, "bot") as agent:
            for key_id, key in map(str.split, ledger["key"]):
                if agent.keys.leaf(key_id).hex() != key:
                    yield f"the key {key_id} has changed"
            for key_id in ledger["erased"]:
                with suppress(KeyErased):
                    agent.keys.leaf(key_id)
                    yield f"the erased key {key_id} is back"

    def check(self) -> None:
        faults = list(self.find_faults())
        assert not faults, "\n".join(faults)


def say(line: str) -> None:
    print(time.strftime("%T"), line, flush=True)  # noqa: T201  # this is its result


def run_rounds(machine: Machine, numbers: range, kinds: list[Survivors], chance: random.Random) -> None:
    machine.start()
    for number in numbers:
        if number % CLICKHOUSE_EVERY == 1:  # ClickHouse starts on demand, which takes a while
            machine.run("audit", "query", "SELECT count() FROM jobs")
        machine.start_load()
        threading.Event().wait(chance.uniform(0, LOAD_SEC_MAX))
        machine.kill()
        survivors = kinds[number % len(kinds)]
        machine.disk.cut_power(survivors, chance)
        machine.start()
        machine.check()
        counts = ", ".join(f"{len(lines)} {kind}" for kind, lines in sorted(machine.read_ledger().items()))
        say(f"power loss {number + 1} ({survivors}): nothing is lost of {counts}")
    machine.start_load()  # a job of the last round would run a second time now
    machine.stop_load()
    machine.check()
    machine.run("verify", "--clickhouse")
    say("`verify` finds no mismatch")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=100)
    parser.add_argument("--seed", type=int, default=random.randrange(10**6))
    parser.add_argument("--survivors", nargs="+", choices=sorted(set(SURVIVORS)), default=list(SURVIVORS))
    asked = parser.parse_args()
    folder, chance = Path(tempfile.mkdtemp(prefix="sluicegate-power-")), random.Random(asked.seed)
    say(f"seed {asked.seed}; ledgers and logs are in {folder}")
    for first in range(0, asked.rounds, ROUNDS_PER_TENANT):
        with closing(Machine(folder / str(first))) as machine:
            run_rounds(machine, range(first, min(first + ROUNDS_PER_TENANT, asked.rounds)), asked.survivors, chance)


if __name__ == "__main__":
    main()
