"""Render the `server.properties` of the embedded Kafka: one KRaft node that requires logins and access rules.

`FIXED_PROPERTIES` has the settings that are the same everywhere. `render_server_properties` adds the addresses and
passwords. The Kafka of the Docker Compose deployment uses the same configuration.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from sluicegate.streams.contract.topics import DEAD_LETTER_BYTES_MAX
from sluicegate.streams.keys.logins import ADMIN, BROKER, CONTROLLER, SUPER_USERS

NEVER_MS: Final = 2_147_483_647
"""The largest value of Kafka's whole-number settings; used for minutes and for milliseconds."""
_SCRAM: Final = "org.apache.kafka.common.security.scram.ScramLoginModule"
_PLAIN: Final = "org.apache.kafka.common.security.plain.PlainLoginModule"


FIXED_PROPERTIES: Final[dict[str, object]] = {
    # Access rules.
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "false",
    "super.users": ";".join(f"User:{user}" for user in SUPER_USERS),
    "auto.create.topics.enable": "false",
    # The topics are the evidence, so not even the super user may delete one.
    "delete.topic.enable": "false",
    # On a busy machine the only broker must not be fenced: it then fails to complete committed transactions, and
    # their readers wait forever. After a kill, `render_controller_properties` ends the old session at once.
    "broker.session.timeout.ms": 30_000,
    # Kafka normally relies on replicas instead of syncing. The only node must sync each write before it confirms it,
    # including offsets and the state of transactions. Otherwise a job could run again after a power loss.
    "log.flush.interval.messages": 1,
    # One node, few partitions, little memory.
    "default.replication.factor": 1,
    "offsets.topic.num.partitions": 1,
    "offsets.topic.replication.factor": 1,
    "transaction.state.log.num.partitions": 1,
    "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "share.coordinator.state.topic.replication.factor": 1,
    "share.coordinator.state.topic.min.isr": 1,
    "num.network.threads": 2,
    "num.io.threads": 2,
    "log.cleaner.dedupe.buffer.size": 8_388_608,
    "metadata.max.idle.interval.ms": 0,  # otherwise the controller writes an empty record twice a second
    # Short-lived groups and transactions.
    "group.initial.rebalance.delay.ms": 0,
    "group.min.session.timeout.ms": 1_000,
    "transaction.max.timeout.ms": 60_000,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 1_000,
    # A gate that was stopped for weeks must continue where it was, because its offsets are part of the evidence.
    "offsets.retention.minutes": NEVER_MS,
    "transactional.id.expiration.ms": NEVER_MS,
    # After weeks in which a laptop was off or asleep, the projector must archive before Kafka deletes.
    "log.initial.task.delay.ms": 600_000,
    "log.retention.check.interval.ms": 3_600_000,
    # Quotas are averages over two seconds; with the default, an agent's first burst could be ten times its quota.
    "quota.window.num": 3,
    "unclean.leader.election.enable": "false",
    "message.max.bytes": DEAD_LETTER_BYTES_MAX,
    "replica.fetch.max.bytes": DEAD_LETTER_BYTES_MAX,
}
"""Settings that are the same on every machine."""


def render_server_properties(
    *,
    host: str,
    client_port: int,
    controller_port: int,
    data_dir: str,
    passwords: Mapping[str, str],
    partitions: int = 3,
    bind: str = "",
) -> str:
    """Render `server.properties`. It contains passwords, so write it with mode 0600.

    ``host`` is the address for clients; ``bind`` is the address to listen on, by default the same. ``passwords`` has
    those of `broker` (stored as SCRAM) and `controller` (random for each start).
    """
    bind = bind or host
    broker, controller = passwords[BROKER], passwords[CONTROLLER]
    settings: dict[str, object] = {
        "process.roles": "broker,controller",
        "node.id": 1,
        "controller.quorum.voters": f"1@{host}:{controller_port}",
        "listeners": f"CLIENT://{bind}:{client_port},CONTROLLER://{bind}:{controller_port}",
        "advertised.listeners": f"CLIENT://{host}:{client_port}",
        "inter.broker.listener.name": "CLIENT",
        "controller.listener.names": "CONTROLLER",
        "log.dirs": data_dir,
        # Logins. Without one for the controller, any local process could give itself rights.
        "listener.security.protocol.map": "CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        "listener.name.client.sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "listener.name.client.scram-sha-256.sasl.jaas.config": (
            f'{_SCRAM} required username="{BROKER}" password="{broker}";'
        ),
        "listener.name.controller.sasl.enabled.mechanisms": "PLAIN",
        "listener.name.controller.plain.sasl.jaas.config": (
            f'{_PLAIN} required username="{CONTROLLER}" password="{controller}" user_{CONTROLLER}="{controller}";'
        ),
        "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-256",
        "sasl.mechanism.controller.protocol": "PLAIN",
        "num.partitions": partitions,
    }
    return _format_properties({**settings, **FIXED_PROPERTIES})


def render_controller_properties(text: str) -> str:
    """Convert the server properties to a controller-only node that quickly fences a broker without heartbeats."""
    settings = dict(line.split("=", 1) for line in text.splitlines())
    (listener,) = (entry for entry in settings["listeners"].split(",") if entry.startswith("CONTROLLER:"))
    for name in ("advertised.listeners", "inter.broker.listener.name"):
        del settings[name]
    overrides = {
        "process.roles": "controller",
        "listeners": listener,
        "broker.session.timeout.ms": 200,
        "broker.heartbeat.interval.ms": 100,
    }
    return _format_properties({**settings, **overrides})


def _format_properties(settings: Mapping[str, object]) -> str:
    return "".join(f"{name}={value}\n" for name, value in settings.items())


def render_format_arguments(*, cluster_id: str, properties_path: str, passwords: Mapping[str, str]) -> str:
    """Render the arguments of Kafka's storage tool, which creates the first logins before the first start."""
    lines = ["format", "--cluster-id", cluster_id, "--config", properties_path]
    for user in (ADMIN, BROKER):
        lines += ["--add-scram", f"SCRAM-SHA-256=[name={user},password={passwords[user]}]"]
    return "\n".join(lines) + "\n"
