"""One `up --detach` on a small disk of its own. Its derived state is damaged, its disk fills, its port is taken."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from itertools import count, cycle
from pathlib import Path
from typing import Any, Final

import httpx2
import pytest

from sluicegate.streams.process.ports import is_port_free
from tests.support.crashes.damage import FILE_DAMAGES
from tests.support.fixtures.api import POLICIES
from tests.support.waiting import until

pytestmark = [pytest.mark.kafka, pytest.mark.system, pytest.mark.timeout(900)]

WAIT_SEC: Final = 300
SECRET: Final = "words-that-erase-must-reach"
_NUMBERS: Final = count()


class SmallDisk:
    """A tenant on a `tmpfs` that only a private mount namespace has. ``path`` reaches it from outside."""

    def __init__(self, holder_pid: int, folder: Path) -> None:
        self._enter = ["nsenter", f"--target={holder_pid}", "--mount", "--wd"]
        self._enter += ["--user", "--preserve-credentials"] * (os.geteuid() != 0)
        self.path = Path(f"/proc/{holder_pid}/root{folder}")
        self.run_dir = self.path / ".sluicegate"
        shutil.copytree(POLICIES, self.path / "policies")
        self.ready: dict[str, Any] = {}
        self.token = ""

    def run(self, *args: str) -> subprocess.CompletedProcess[str]:
        command = [*self._enter, sys.executable, "-m", "sluicegate.cli.main", *args]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def start(self) -> None:
        done = self.run("up", "--detach", "--json", "--policies", "policies")
        assert done.returncode == 0, done.stderr
        self.ready = json.loads(done.stdout)

    def submit(self, job_id: str = "", claim: str = "") -> str:
        """Return the state of a job that the agent runs itself; empty if the agent API cannot say."""
        body = {"job_id": job_id or f"j{next(_NUMBERS)}", "topic": "job.order.read", "payload": {"id": SECRET}}
        with suppress(httpx2.HTTPError):
            headers = {"Authorization": f"Bearer {self.token}"}
            options = {"claim": claim or body["job_id"], "wait_sec": 0 if claim else 10}
            answer = httpx2.post(f"{self.ready['api']}/v1/jobs", json=body | options, headers=headers, timeout=60)
            assert answer.status_code in (200, 202, 503), answer.text
            return str(answer.json().get("state", ""))
        return ""

    def read_log(self) -> str:
        return (self.run_dir / "logs" / "up.log").read_text()

    def check_works_and_knows(self, job_id: str) -> None:
        """New jobs run, the given one is not permitted again, and the log verifies."""
        assert until(lambda: self.submit(job_id, "another"), self.read_log, WAIT_SEC) == "running"
        until(lambda: self.submit() == "permitted", self.read_log, WAIT_SEC)
        query = ("audit", "query", f"SELECT DISTINCT job_id FROM jobs WHERE job_id = '{job_id}'", "--json")
        answer = until(lambda: self.run(*query).stdout, self.read_log, WAIT_SEC)
        assert json.loads(answer)["rows"] == [{"job_id": job_id}]
        verified = self.run("verify")
        assert verified.returncode == 0, verified.stdout + verified.stderr


@pytest.fixture(scope="module")
def disk(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SmallDisk]:
    folder = tmp_path_factory.mktemp("disk")
    script = f"mount -t tmpfs -o size=160m none {folder} && cd {folder} && echo && read line"
    command = ["unshare", "--mount", *["-r"] * (os.geteuid() != 0), "sh", "-c", script]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline()
        disk = SmallDisk(holder.pid, folder)
        try:
            disk.start()
            disk.token = disk.run("agents", "token", "bot").stdout.partition("SLUICEGATE_TOKEN=")[2].split()[0]
            yield disk
        finally:
            disk.run("down")


def test_no_port_is_free_while_its_service_is_restarted(disk: SmallDisk) -> None:
    """A program that took one would get the tokens of hooks, browsers and auditors, and the requests for keys."""
    keys_file = disk.run_dir / "keys-endpoint"
    addresses = [*(disk.ready[name] for name in ("api", "page", "clickhouse")), keys_file.read_text().strip()]
    ports, free = [int(address.rpartition(":")[2]) for address in addresses], set[int]()
    old_pids = {name: disk.ready["processes"][f"{name}.0"]["pid"] for name in ("api", "web", "projector", "keys")}
    for pid in set(old_pids.values()):
        os.kill(pid, signal.SIGKILL)

    def has_restarted(name: str) -> bool:
        free.update(filter(is_port_free, ports))
        with suppress(OSError, ValueError):
            report = json.loads((disk.run_dir / "run" / f"{name}.0.json").read_text())
            return bool(report["ready"] and report["pid"] != old_pids[name])
        return False

    until(lambda: all(map(has_restarted, old_pids)), disk.read_log, WAIT_SEC)
    assert (free, keys_file.read_text().strip()) == (set(), addresses[-1])
    until(lambda: disk.submit() == "permitted", disk.read_log, WAIT_SEC)
    assert httpx2.get(f"{disk.ready['page']}/login").status_code < 500
    assert httpx2.get(disk.ready["clickhouse"]).status_code == 401


@pytest.mark.campaign
def test_it_waits_out_a_full_disk_and_loses_nothing(disk: SmallDisk) -> None:
    """Kafka crashes, and the log of `up` cannot grow. `up` says what is wrong, and resumes by itself."""
    until(lambda: disk.submit("before") == "permitted")
    with (disk.run_dir / "logs" / "up.log").open("ab") as log:
        log.write(b" " * (-log.tell() % 4_096))  # the next line needs a new block
    filler = disk.path / "filler"
    try:
        with suppress(OSError), filler.open("wb", buffering=0) as file:
            while True:
                file.write(bytes(2**20))
        until(lambda: "is full" in disk.read_log())
        with suppress(OSError), filler.open("ab", buffering=0) as file:
            while True:
                file.write(bytes(4_096))  # also what `up` has just freed
        until(lambda: disk.submit() != "permitted", wait_sec=WAIT_SEC)
        again = disk.run("up", "--detach")
        assert (again.returncode, "is full" in again.stderr) == (3, True), again.stderr
    finally:
        filler.unlink()
    disk.check_works_and_knows("before")
    assert f"already running as process {disk.ready['pid']}" in disk.run("up", "--detach").stdout
    assert not list(disk.run_dir.rglob("*.damaged"))


@pytest.mark.campaign
def test_it_starts_with_every_derived_file_damaged_but_not_on_a_taken_port(disk: SmallDisk) -> None:
    """All addresses stay. The key store is not touched, and no copy has readable content."""
    until(lambda: disk.submit("earlier") == "permitted")
    until(lambda: disk.run("audit", "query", "SELECT 1").returncode == 0, wait_sec=WAIT_SEC)
    disk.run("down")
    before, damages = disk.ready, cycle(FILE_DAMAGES[:3])
    for name in ("state", "index", "control", "clickhouse"):
        for path in sorted((disk.run_dir / name).rglob("*")):
            if path.is_file():
                next(damages)(path)
    for name, remedy in (("bootstrap", "ports.json"), ("api", "api_port")):
        port = before[name].rpartition(":")[2]
        with socket.create_server(("127.0.0.1", int(port))):
            refused = disk.run("up", "--detach")
        assert (refused.returncode, port in refused.stderr, remedy in refused.stderr) == (3, True, True), refused.stderr
    disk.start()
    addresses = ("bootstrap", "api", "page", "clickhouse")
    assert [disk.ready[name] for name in addresses] == [before[name] for name in addresses]
    disk.check_works_and_knows("earlier")
    copies = list(disk.run_dir.rglob("*.damaged"))
    assert {copy.relative_to(disk.run_dir).parts[0] for copy in copies} >= {"state", "clickhouse.damaged"}
    files = [path for copy in copies for path in (copy, *copy.rglob("*")) if path.is_file()]
    assert not [path for path in files if SECRET.encode() in path.read_bytes()]
