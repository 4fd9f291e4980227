"""Runs the shell blocks of `docs/operations/hosts.md`. It is a separate program because it needs its own namespaces.

This process's network is the host of the broker, and of the administrator. Each other host has its own network, and
sees none of the others' files.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

import httpx2
import pytest

from sluicegate.clients import Agent
from sluicegate.clients.operator import read_control_state
from sluicegate.schemas.errors import SluicegateError
from sluicegate.schemas.key_ids import job_key
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.keys.folder import load_agent_signer
from sluicegate.streams.keys.keyrings import create_keyring
from sluicegate.streams.settings import Settings
from tests.support.project_sources import ROOT
from tests.support.servers.cluster import Cluster, Host
from tests.support.waiting import until

ADDRESSES: Final = {"kafka": "10.26.0.1", "core": "10.26.0.2", "work": "10.26.0.3", "edge": "10.26.0.4"}
BLOCKS: Final = re.findall(r"```sh\n# on (\w+)\n(.*?)```", (ROOT / "docs/operations/hosts.md").read_text(), re.DOTALL)
SCP: Final = 'scp() { local to="${@: -1}"; cp -p "${@:1:$#-1}" "../${to%:}"; }\n'
STEP_SEC_MAX: Final = 300


class Hosts:
    """The hosts, with their folders below ``folder``."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._enter: dict[str, list[str]] = {"admin": ["env", "-C", str(folder / "admin")]}
        (folder / "admin").mkdir()
        names = {**ADDRESSES, "localhost": "127.0.0.1", os.uname().nodename: "127.0.0.1"}
        (folder / "hosts").write_text("".join(f"{address} {name}\n" for name, address in names.items()))
        self.on("admin", "mount --bind ../hosts /etc/hosts; ip link add lan type bridge")
        self._connect("admin", "lan", ADDRESSES["kafka"])
        for name in ("core", "work", "edge"):
            (folder / name).mkdir()
            own = f"mount --bind {folder / name} {folder} && echo && exec sleep infinity"
            holder = subprocess.Popen(["unshare", "--net", "--mount", "sh", "-c", own], stdout=subprocess.PIPE)
            assert holder.stdout is not None
            assert holder.stdout.readline()
            self._enter[name] = ["nsenter", "--net", "--mount", f"--target={holder.pid}", "env", "-C", str(folder)]
            self.on("admin", f"ip link add {name} up master lan type veth peer name eth0 netns {holder.pid}")
            self._connect(name, "eth0", ADDRESSES[name])

    def _connect(self, host: str, device: str, address: str) -> None:
        self.on(host, f"ip link set lo up; ip address add {address}/24 dev {device}; ip link set {device} up")

    def on(self, host: str, script: str, code: int = 0) -> str:
        """Run a script on a host, check that it exits with ``code``, and return its output."""
        with tempfile.TemporaryFile("w+") as log_file:  # a pipe would stay open in what runs in the background
            words = [*self._enter[host], "bash", "-ec", SCP + script]
            done = subprocess.run(words, stdout=log_file, stderr=log_file, timeout=STEP_SEC_MAX, check=False)
            log_file.seek(0)
            text = log_file.read()
        sys.stdout.write(f"--- {time.strftime('%X')} {host}: {script}\n{text}")
        assert done.returncode == code
        return text

    def await_ready(self, host: str, count: int) -> None:
        """Wait until this many processes of a host are ready."""
        run = self.folder / host / ".sluicegate" / "run"
        until(lambda: sum(json.loads(path.read_text())["ready"] for path in run.glob("*.json")) == count, str, 180)

    def await_log(self, path: str, words: str) -> None:
        until(lambda: words in (self.folder / path).read_text(), lambda: f"no `{words}` in {path}")


def create_prerequisites(hosts: Hosts, kafka: Cluster) -> None:
    """Create the prerequisites that the guide assumes."""
    os.environ.update(KAFKA=kafka.bootstrap, ADMIN_PASSWORD=kafka.passwords["admin"], CLONE=str(ROOT))
    shutil.copy(kafka.ca, hosts.folder / "admin")
    programs = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    (hosts.folder / "work" / "worker.py").write_text(next(program for program in programs if "worker.run()" in program))
    make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=edge -keyout edge.key"
    hosts.on("admin", f"{make} -addext subjectAltName=DNS:edge -out edge.pem; scp edge.* edge:")


def approve_on_the_page(link: str) -> None:
    """Ken logs in and approves the one request. The web UI reads its payload, and its timeline from the projector."""
    trusted, origin = ssl.create_default_context(cafile="edge.pem"), "https://edge:8443"
    with httpx2.Client(base_url=origin, verify=trusted, follow_redirects=True, timeout=60) as browser:
        fields = r'name="(token|code)" value="([^"]*)"'
        browser.headers["Origin"] = origin
        page = browser.post("/login", data=dict(re.findall(fields, browser.get(link).text))).raise_for_status()
        browser.headers["X-Form-Token"] = dict(re.findall(fields, page.text))["token"]
        (request,) = until(lambda: browser.get("/api/requests").raise_for_status().json())
        where = f"/api/requests/{request['request_id']}"
        assert "1.4.2" in browser.get(where).text
        answer = browser.post(f"{where}/approve", json={"reason": "tests are green"})
        assert answer.is_success, answer.text
        until(
            lambda: "Result" in browser.get("/api/jobs/first/timeline").text,
            lambda: browser.get("/api/jobs/first/timeline").text,
        )


def use_kafka_directly(hosts: Hosts, own: Settings) -> None:
    """An agent, a reviewer and an operator, each with nothing but their file."""
    hosts.on("admin", "scp ken.yaml ida.yaml edge:")
    with Agent(own, "deployer") as agent:
        pending = agent.submit("job.deploy.web", {"version": "2"}, job_id="second")
        request_id = getattr(pending.decision(60), "request_id", "")
        hosts.on("edge", f"SLUICEGATE_CONFIG=ken.yaml sluicegate approvals approve {request_id} --reason 'looks fine'")
        assert "deployed" in repr(pending.result())
    pause = "sluicegate control pause agent:researcher --reason drill"
    assert "acknowledged by the gate" in hosts.on("edge", f"SLUICEGATE_CONFIG=ida.yaml {pause}")
    assert "enrols the reviewer `ken`" in hosts.on("edge", f"SLUICEGATE_CONFIG=ken.yaml {pause}", 2)
    assert "may not act as `gate`" in hosts.on("edge", "SLUICEGATE_CONFIG=api-1.yaml sluicegate run gate", 2)


def revoke_a_connected_agent(own: Settings) -> None:
    """Neither Kafka nor the key service serves it any longer, on connections that were open. Prints how soon."""
    publisher, ring = (
        Publisher(own, "agent.deployer"),
        create_keyring(own, load_agent_signer(own, "deployer"), may_create=True),
    )

    def ask() -> object:
        now = time.time_ns()
        return ring.seal(b"", bytes(16), job_key(own.tenant, "deployer", now // 10**6, str(now)).text, "")

    tries = {"Kafka": lambda: publisher.publish("job.intents", b"deployer", b"", ()), "the key service": ask}
    served: dict[str, float] = {}

    def refused(name: str) -> bool:
        began = time.time()
        with suppress(SluicegateError):
            tries[name]()
            served[name] = began
            return False
        return True

    assert not any(map(refused, tries))
    with subprocess.Popen(["sluicegate", "revoke", "agent", "deployer"]) as revoking:
        until(lambda: sum(map(refused, tries)) == len(tries))
    assert revoking.returncode == 0
    revoked_ms = max(member.revoked_at_ms or 0 for member in read_control_state(Settings()).members.values())
    for name, last in served.items():
        sys.stdout.write(f"figure: {name} last served it {last * 1000 - revoked_ms:.0f} ms after the revocation\n")


def main(folder: Path) -> None:
    hosts = Hosts(folder)
    os.chdir(folder / "admin")
    prepare, core, work, edge, first, login, direct, revoke = BLOCKS
    with Cluster(folder / "kafka", [Host(ADDRESSES["kafka"])]) as kafka:
        create_prerequisites(hosts, kafka)
        began = time.monotonic()
        for block in (prepare, core, work, edge):
            hosts.on(*block)
        hosts.await_ready("core", 8)
        hosts.await_ready("edge", 2)
        assert '"waiting"' in hosts.on(*first)
        sys.stdout.write(f"figure: first decision after {time.monotonic() - began:.0f} s\n")
        approve_on_the_page(re.findall(r"https://\S+", hosts.on(*login))[0])
        assert '"deployed":"1.4.2"' in hosts.on(*first)
        assert hosts.on(*direct).count("\tno\n") == 15
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("SLUICEGATE_CONFIG", "deployer.yaml")
            own = Settings(run_dir=folder / "empty")
        use_kafka_directly(hosts, own)
        revoke_a_connected_agent(own)
        hosts.on(*revoke)
        hosts.await_log("work/worker.log", "ask an operator")  # it hears of the revocation from the log or from Kafka
        hosts.on("admin", "sluicegate init; sluicegate kafka check; sluicegate verify")
        assert "deploy-1" not in Settings().logins_path.read_text()
    assert [path.parts[-3] for path in folder.glob("*/.sluicegate/keystore.db")] == ["core"]
    assert [path.parts[-3] for path in folder.glob("*/.sluicegate/keys")] == ["admin"]


if __name__ == "__main__":
    main(Path(sys.argv[1]))
