"""A production-like Kafka: one or three brokers with TLS and logins. Two of three replicas must be in sync.

    with Cluster(tmp_path / "kafka", [Host()] * 3) as cluster:
        settings = cluster.settings(tmp_path / "run")    # for `prepare`; `cluster.environment` is for `up`
        cluster.nodes[0].kill()

Each broker is a controller, too. The test's own process must be able to reach every address.
"""

from __future__ import annotations

import subprocess
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple, Self

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from sluicegate.infra.broker import HOST, EmbeddedBroker
from sluicegate.infra.java import Java
from sluicegate.infra.properties import render_server_properties
from sluicegate.streams.kafka.connection import LOGGER
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.keys.logins import ADMIN, BROKER, CONTROLLER, generate_password, load_logins, save_logins
from sluicegate.streams.process.ports import find_free_port
from sluicegate.streams.settings import PREFIX, Settings
from tests.support.waiting import until

WHOLE_SEC_MAX: Final = 180.0
THREE: Final = {
    "default.replication.factor": 3,
    "min.insync.replicas": 2,
    "offsets.topic.num.partitions": 3,
    "offsets.topic.replication.factor": 3,
    "transaction.state.log.num.partitions": 3,
    "transaction.state.log.replication.factor": 3,
    "transaction.state.log.min.isr": 2,
    # Kafka's own defaults, which decide how long a failure lasts. The embedded broker has others.
    "broker.session.timeout.ms": 9_000,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 10_000,
}


class Host(NamedTuple):
    """Where a broker runs: its IP address, and a prefix for its command, such as `ip netns exec NAME`."""

    address: str = HOST
    enter: tuple[str, ...] = ()


class Node(EmbeddedBroker):
    """One broker. `start` does not wait for it, because it answers only once most of the others run."""

    def __init__(self, cluster: Cluster, number: int, host: Host, ports: tuple[int, int]) -> None:
        super().__init__(cluster.folder / str(number), cluster.passwords)
        self._cluster = cluster
        self.number = number
        self.host = host
        self.ports = ports

    @property
    def bootstrap(self) -> str:
        return f"{self.host.address}:{self.ports[0]}"

    def _choose_ports(self) -> tuple[int, int]:
        return self.ports

    def _generate_cluster_id(self) -> str:
        return "sluicegateTestClusterA"

    def _build_java_command(self, java: Java, jars: list[Path]) -> list[str]:
        return [*self.host.enter, *super()._build_java_command(java, jars)]

    def _was_killed(self) -> bool:
        return len(self._cluster.nodes) == 1 and super()._was_killed()

    def _await_ready(self) -> None:
        pass

    def _write_properties(self, client_port: int, controller_port: int) -> None:
        cluster = self._cluster
        alone = render_server_properties(
            host=self.host.address,
            client_port=client_port,
            controller_port=controller_port,
            data_dir=str(self.folder / "data"),
            passwords=cluster.passwords,
        )
        voters = [f"{node.number}@{node.host.address}:{node.ports[1]}" for node in cluster.nodes]
        found = {
            **dict(line.split("=", 1) for line in alone.splitlines()),
            "node.id": self.number,
            "controller.quorum.voters": ",".join(voters),
            "listener.security.protocol.map": "CLIENT:SASL_SSL,CONTROLLER:SASL_PLAINTEXT",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": cluster.folder / "broker.pem",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": cluster.ca,
            **(THREE if len(voters) > 1 else {}),
            **cluster.properties,
        }
        text = "".join(f"{name}={value}\n" for name, value in found.items())
        write_private(self.folder / "server.properties", text.encode())


class Cluster:
    """A broker on each of one or three ``hosts``, until the block ends. ``properties`` win over all others."""

    def __init__(
        self, folder: Path, hosts: Sequence[Host] = (Host(),), properties: Mapping[str, object] | None = None
    ) -> None:
        assert len(hosts) in (1, 3)
        self.folder = folder.resolve()
        self.ca = self.folder / "ca.pem"
        self.properties = dict(properties or {})
        self.passwords = {user: generate_password() for user in (ADMIN, BROKER, CONTROLLER)}
        self.nodes: list[Node] = []
        for number, host in enumerate(hosts, 1):
            taken = [port for node in self.nodes for port in node.ports]
            client = find_free_port(*taken)
            self.nodes.append(Node(self, number, host, (client, find_free_port(client, *taken))))
        self.bootstrap = ",".join(node.bootstrap for node in self.nodes)
        self.connection = {
            "bootstrap.servers": self.bootstrap,
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(self.ca),
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": ADMIN,
            "sasl.password": self.passwords[ADMIN],
            "reconnect.backoff.max.ms": "1000",
        }
        """The settings of librdkafka for the admin."""

    def __enter__(self) -> Self:
        self._make_certificate()
        try:
            with ThreadPoolExecutor() as threads:
                list(threads.map(Node.start, self.nodes))
            self.await_in_sync()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.nodes:
            node.kill()  # the last ones could not shut down cleanly: they have no controller

    def environment(self, run_dir: Path, *, admin: bool = True) -> dict[str, str]:
        """Return the variables that point a run folder at this Kafka. With ``admin``, also save the admin login."""
        if admin:
            logins = run_dir / "logins.json"
            save_logins(logins, {**load_logins(logins), ADMIN: self.passwords[ADMIN]})
        return {
            f"{PREFIX}RUN_DIR": str(run_dir),
            f"{PREFIX}BOOTSTRAP": self.bootstrap,
            f"{PREFIX}PARTITIONS": "3",
            f"{PREFIX}SECURITY_PROTOCOL": "SASL_SSL",
            f"{PREFIX}SSL_CA_LOCATION": str(self.ca),
        }

    def settings(self, run_dir: Path, *, admin: bool = True, **overrides: Any) -> Settings:
        """Like `environment`, but return `Settings`."""
        found = self.environment(run_dir, admin=admin)
        return Settings(**{name.removeprefix(PREFIX).lower(): value for name, value in found.items()}, **overrides)

    def admin(self) -> AdminClient:
        """A new client of the admin."""
        return AdminClient(self.connection, logger=LOGGER)

    def await_in_sync(self) -> None:
        """Wait until every broker serves and every replica is in sync."""
        client = self.admin()

        def whole() -> bool:
            for node in self.nodes:
                assert node.running, node._read_log_tail()
            with suppress(KafkaException):
                topics = client.list_topics(timeout=2)
                parts = [part for topic in topics.topics.values() for part in topic.partitions.values()]
                return len(topics.brokers) == len(self.nodes) and all(len(p.isrs) == len(p.replicas) for p in parts)
            return False

        until(whole, lambda: [node._read_log_tail() for node in self.nodes], WHOLE_SEC_MAX)

    def _make_certificate(self) -> None:
        """Create one self-signed certificate for all addresses."""
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        names = ",".join({f"IP:{node.host.address}" for node in self.nodes})
        make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=kafka -keyout - -addext"
        words = [*make.split(), f"subjectAltName={names}", "-out", str(self.ca)]
        key = subprocess.run(words, check=True, capture_output=True).stdout
        write_private(self.folder / "broker.pem", key + self.ca.read_bytes())
