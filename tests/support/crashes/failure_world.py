"""The hosts of the campaign of failures: three brokers, one with all processors, one with a second gate and `outputs`.

The first host of processors also has PostgreSQL, and two replicas of the key service.

This changes networks and mounts, so it must run in namespaces of its own; `failure_rounds.py` sees to that.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, Final

from confluent_kafka import ElectionType, KafkaException

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.admin.prepare import prepare
from sluicegate.api.instances.placement import get_group_name
from sluicegate.infra.supervisor import PROCESSORS, WEB, Supervisor
from sluicegate.schemas.errors import NoSuchKey, SluicegateError, Unavailable
from sluicegate.schemas.key_ids import KeyId, job_key
from sluicegate.streams.contract.services import get_ready_path
from sluicegate.streams.control.reader import ControlConfig, ControlReader
from sluicegate.streams.kafka.group import Directory, describe_group
from sluicegate.streams.keys.client import create_key_client
from sluicegate.streams.keys.folder import load_service_signer
from sluicegate.streams.keys.logins import API_LOGIN
from sluicegate.streams.keys.request import derive_key
from sluicegate.streams.keys.seeds import make_seed_source
from sluicegate.streams.settings import settings_to_env
from tests.support.crashes.failure_load import HELD_TOPIC, Load
from tests.support.servers.cluster import Cluster, Host, Node
from tests.support.servers.postgres import Postgres
from tests.support.waiting import until

HERE: Final = "10.26.0.254"
SECOND: Final = 4
"""The number of the second host of processors; the brokers have 1 to 3."""
FEW: Final = ("gate", "outputs")
"""The processors without which no job ends, apart from the key service."""
KEY_PORTS: Final = {"keys.first": 8443, "keys.second": 8445}
"""The replicas of the key service, and their ports."""
START_SEC_MAX: Final = 180.0
COMMAND: Final = (sys.executable, "-m", "sluicegate.cli.main")


def run(*commands: str) -> None:
    for command in commands:
        subprocess.run(command.split(), check=True)


class RestartedProgram:
    """A program that is started again whenever it ends."""

    def __init__(self, command: Sequence[str], environment: Mapping[str, str], log: Path) -> None:
        self.restarts = 0
        self._closed = threading.Event()
        self._restarting = threading.Lock()
        self._given = command, {**os.environ, **environment}, log
        self.process = self._spawn()
        threading.Thread(target=self._keep, daemon=True).start()

    def _spawn(self) -> subprocess.Popen[bytes]:
        command, environment, log = self._given
        with log.open("ab") as file:
            return subprocess.Popen(command, env=environment, stdout=file, stderr=file)

    def _keep(self) -> None:
        while not self._closed.wait(0.5):
            with self._restarting:
                if self.process.poll() is not None and not self._closed.is_set():
                    self.restarts += 1
                    self.process = self._spawn()

    @contextmanager
    def killed(self) -> Iterator[None]:
        """Kill the program, and start it again only after the block."""
        with self._restarting:
            self.process.kill()
            self.process.wait()
            yield

    @contextmanager
    def frozen(self) -> Iterator[None]:
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def close(self) -> None:
        self._closed.set()
        self.process.kill()


class FailureWorld:
    """Everything under load, with default settings, until ``stack`` ends it."""

    def __init__(self, folder: Path, stack: ExitStack, jobs_per_sec: int, *, few: bool = False) -> None:
        self.folder = folder
        run("mount -t tmpfs none /run", "ip link set lo up", "ip link add name switch type bridge")
        run(f"ip address add {HERE}/24 dev switch", "ip link set switch up")
        # Kafka looks up the name of its address at every login, and no name server answers here.
        (folder / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"10.26.0.{n} host{n}\n" for n in range(255)))
        run(f"mount --bind {folder}/hosts /etc/hosts")
        self.set_clock(0)
        self.cluster = Cluster(folder / "kafka", [self._host(number) for number in (1, 2, 3)])
        for node in self.cluster.nodes:
            (node.folder / "data").mkdir(parents=True)
            run(f"mount -t tmpfs -o size=512m none {node.folder}/data")
        stack.enter_context(self.cluster)
        self.postgres = stack.enter_context(Postgres(folder / "postgres"))
        keys_url = ",".join(f"https://{HERE}:{port}" for port in KEY_PORTS.values())
        keys: dict[str, Any] = {"keys_dsn": self.postgres.dsn, "keys_url": keys_url}
        policies = Path(shutil.copytree(get_built_in_folder(), folder / "policies"))
        rule = f"{{id: held, match: {{topics: [{HELD_TOPIC}]}}, decision: require_approval}}"
        (policies / "held.yaml").write_text(f"rules: [{rule}]")
        contract = policies / "reviewer-operations.yaml"  # its reviewer is a program, which needs no break
        contract.write_text(contract.read_text().replace("after_approvals: 60", "after_approvals: 6000"))
        self.settings = prepare(self.cluster.settings(folder / "run", api_port=8444, **keys), policies).settings
        self.kept = {name: self._start_key_replica(name, stack) for name in KEY_PORTS}
        everything = [name for name in (*PROCESSORS, WEB, API_LOGIN) if name != "keys"]
        self.supervisor = stack.enter_context(Supervisor(self.settings, FEW if few else everything))
        self.supervisor.start()
        self.supervisor.wait_ready(START_SEC_MAX)
        logs, second = self.settings.run_dir / "logs", self._host(SECOND)
        special = (sys.executable, str(Path(__file__).with_name("crash_process.py")))
        worker = (*special, "worker", "--instance", "1")
        self.kept["worker"] = RestartedProgram(worker, settings_to_env(self.settings), logs / "worker.log")
        for name, program in (("gate", (*special, "deadly")), ("outputs", (*COMMAND, "run", "outputs"))):
            command = (*second.enter, *program, "--instance", "second")
            self.kept[f"{name}.second"] = RestartedProgram(command, self._enrolled(name), logs / f"{name}.second.log")
        for restarted_program in self.kept.values():
            stack.callback(restarted_program.close)
        self.await_members()
        self.await_key_replicas()
        self.load = Load(self.cluster, self.settings, jobs_per_sec, few=few)
        self.load.await_flow()

    def _start_key_replica(self, name: str, stack: ExitStack) -> RestartedProgram:
        instance = name.partition(".")[2]
        address = {"SLUICEGATE_KEYS_HOST": HERE, "SLUICEGATE_KEYS_PORT": str(KEY_PORTS[name])}
        environment = self._enrolled("keys", instance) | address | {"SLUICEGATE_RUN_DIR": str(self.folder / name)}
        (logs := self.settings.run_dir / "logs").mkdir(exist_ok=True)
        replica = RestartedProgram((*COMMAND, "run", "keys", "--instance", instance), environment, logs / f"{name}.log")
        stack.callback(replica.close)
        return replica

    def ask_for_key(self, replica: str, key_id: KeyId, *, create: bool = False) -> bytes | SluicegateError:
        """Return one replica's answer to the workflow processor, which is a key or an error."""
        settings = self.settings.model_copy(update={"keys_url": f"https://{HERE}:{KEY_PORTS[replica]}"})
        with closing(create_key_client(settings, load_service_signer(settings, "workflows"))) as client:
            try:
                return derive_key(key_id, make_seed_source(client), create)
            except SluicegateError as error:
                return error

    def await_key_replicas(self) -> None:
        """Wait until each replica can use the key store."""
        unknown = job_key(self.settings.tenant, "nobody", 0, "j")
        for name in KEY_PORTS:
            until(lambda: isinstance(self.ask_for_key(name, unknown), NoSuchKey), str, START_SEC_MAX)  # noqa: B023  # called at once

    def run_command(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Run a command of the tenant's operator."""
        environment = os.environ | settings_to_env(self.settings)
        return subprocess.run((*COMMAND, *words), env=environment, capture_output=True, text=True, check=False)

    def _enrolled(self, name: str, member: str = "second") -> dict[str, str]:
        """The environment of a process that has one file and an empty run folder."""
        file = self.folder / f"{name}.{member}.yaml"
        enrolled = self.run_command("enrol", name, member, "--out", str(file))
        assert not enrolled.returncode, enrolled.stderr
        return {"SLUICEGATE_CONFIG": str(file), "SLUICEGATE_RUN_DIR": str(self.folder / name)}

    def _host(self, number: int) -> Host:
        """A network namespace at the switch. `set_clock` moves the clock of the third."""
        name, address = f"host{number}", f"10.26.0.{number}"
        run(f"ip netns add {name}", f"ip link add name {name} type veth peer name wire netns {name}")
        run(f"ip link set {name} master switch up", f"ip -n {name} address add {address}/24 dev wire")
        run(f"ip -n {name} link set wire up", f"ip -n {name} link set lo up")
        library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
        assert library is not None, "the campaign needs libfaketime; run `make faketime`"
        clock = (
            *("env", f"LD_PRELOAD={library}", f"FAKETIME_TIMESTAMP_FILE={self.folder}/clock"),
            *("FAKETIME_CACHE_DURATION=1", "FAKETIME_DONT_FAKE_MONOTONIC=1", "FAKETIME_FORCE_MONOTONIC_FIX=0"),
        )
        return Host(address, ("nsenter", f"--net=/run/netns/{name}", *(clock if number == 3 else ())))

    def set_clock(self, ahead_sec: int) -> None:
        draft = self.folder / "clock.new"
        draft.write_text(f"{ahead_sec:+}\n")
        draft.replace(self.folder / "clock")

    def restarts(self) -> Counter[str]:
        """How often each process has ended so far."""
        found = {
            f"{process_state.name}.{process_state.instance}": process_state.restarts + (not process_state.pid)
            for process_state in self.supervisor.status()
        }
        return Counter(found | {name: restarted_program.restarts for name, restarted_program in self.kept.items()})

    def leader(self) -> Node:
        """The broker that leads most partitions."""
        topics = self.cluster.admin().list_topics(timeout=30).topics.values()
        counts = Counter(part.leader for topic in topics for part in topic.partitions.values())
        return max(self.cluster.nodes, key=lambda node: counts[node.number])

    def leader_of(self, topic: str) -> Node | None:
        """The broker that leads a topic of one partition, as any one broker believes."""
        leader = self.cluster.admin().list_topics(topic, timeout=30).topics[topic].partitions[0].leader
        return next((node for node in self.cluster.nodes if node.number == leader), None)

    @contextmanager
    def reading_commands(self) -> Iterator[ControlReader[bytes]]:
        """Read the control topics as every process does. The state is the bytes of all records."""
        config = ControlConfig(self.cluster.connection, "admin", "probe")
        reader = ControlReader(config, lambda state, record: state + record.value, b"")
        reader.start()
        try:
            reader.current()
            yield reader
        finally:
            reader.stop()

    def coordinator(self, topic: str, name: str) -> Node:
        """The broker that coordinates a group or a transactional id; Kafka chooses by Java's hash of the name."""
        parts = self.cluster.admin().list_topics(topic, timeout=30).topics[topic].partitions
        hashed = sum(ord(char) * 31**at for at, char in enumerate(reversed(name)))
        leader: int = parts[abs((hashed + 2**31) % 2**32 - 2**31) % len(parts)].leader
        return self.cluster.nodes[leader - 1]

    def await_members(self) -> None:
        """Wait until both gates and both `outputs` have partitions."""
        admin = self.cluster.admin()
        answer: object = None

        def count_working() -> int:
            nonlocal admin, answer
            try:
                members = [member for group in FEW for member in describe_group(admin, group, 5)]
            except (KafkaException, Unavailable) as error:
                admin, answer = self.cluster.admin(), error  # the old client may keep a coordinator that has moved
                return 0
            answer = working = [member.client_id for member in members if member.assignment.topic_partitions]
            return len(working)

        until(lambda: count_working() == 4, lambda: f"{answer}; see the logs in {self.settings.run_dir}", START_SEC_MAX)

    @contextmanager
    def second_api(self) -> Iterator[None]:
        """Run another agent API, which owns partitions when the block begins. It is killed at the end."""
        settings = self.settings.model_copy(update={"api_port": self.settings.api_port + 1})
        command, log = (*COMMAND, "run", "api", "--instance", "second"), settings.run_dir / "logs" / "api.second.log"
        ready = get_ready_path(settings.run_dir, API_LOGIN, "second")
        ready.unlink(missing_ok=True)
        directory = Directory(self.cluster.connection, get_group_name(settings), user="admin")

        def has_its_share() -> bool:
            is_ready = ready.exists() and '"ready": true' in ready.read_text()
            return is_ready and len(set(directory.fetch_addresses().values())) == 2

        with closing(RestartedProgram(command, settings_to_env(settings), log)):
            until(has_its_share, lambda: f"see {log}", START_SEC_MAX)
            yield

    def heal(self) -> None:
        """Start what is missing and give each broker its partitions back, as Kafka would within five minutes."""
        for node in self.cluster.nodes:
            node.start()
        self.cluster.await_in_sync()
        admin = self.cluster.admin()
        admin.elect_leaders(ElectionType.PREFERRED).result(START_SEC_MAX)
        self.await_members()
        self.await_key_replicas()
        self.load.await_flow()
