from __future__ import annotations

import contextlib
import os
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import psutil
import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource

from sluicegate.clients.operator import list_group_members
from sluicegate.infra.admin import connect_admin
from sluicegate.infra.broker import EmbeddedBroker
from sluicegate.infra.embedded import ensure_embedded
from sluicegate.schemas.errors import BadInput, LoginRefused, Unavailable
from sluicegate.streams.kafka.connection import await_broker
from sluicegate.streams.keys.logins import ADMIN, BROKER, build_kafka_config, generate_password, load_logins
from sluicegate.streams.settings import Settings

pytestmark = pytest.mark.kafka

WAIT_SEC = 30
COMMITS = 100
"""The number of transactions that all writers together commit before the broker is killed."""


@pytest.fixture(scope="module")
def settings(tmp_path_factory: pytest.TempPathFactory) -> Settings:
    """A run folder of its own, for a broker that may be killed. Java's properties would misread its name."""
    return Settings(run_dir=tmp_path_factory.mktemp("own") / "Büro, a:b\\u")


@pytest.fixture(scope="module")
def own_broker(settings: Settings) -> Iterator[EmbeddedBroker]:
    """A broker that may be killed."""
    broker = ensure_embedded(settings, ["deployer"])
    yield broker
    broker.stop()


def test_the_archive_has_time_before_kafka_deletes(own_broker: EmbeddedBroker, settings: Settings) -> None:
    """After 40 days off, a start that took over 30 s lost the last day's outputs. Kafka hides unknown settings."""
    admin = connect_admin(settings)
    asked = ConfigResource(ConfigResource.Type.BROKER, str(min(admin.list_topics(timeout=WAIT_SEC).brokers)))
    config = admin.describe_configs([asked])[asked].result(WAIT_SEC)
    assert int(config["log.initial.task.delay.ms"].value) >= 600_000


def _write(settings: Settings, value: bytes) -> None:
    producer = Producer(build_kafka_config(settings, "agent.deployer"))
    failed: list[object] = []
    producer.produce("job.intents", value, b"deployer", on_delivery=lambda error, _: failed.append(error))
    assert producer.flush(WAIT_SEC) == 0
    assert failed == [None]


def _values(settings: Settings, count: int) -> list[bytes]:
    """The first records of job.intents, read by the gate's login in a group that commits nothing."""
    options = {"auto_offset_reset": "earliest", "enable_auto_commit": "false"}
    consumer = Consumer(build_kafka_config(settings, "gate", group_id="gate.test", **options))
    consumer.subscribe(["job.intents"])
    values: list[bytes] = []
    deadline = time.monotonic() + WAIT_SEC
    while len(values) < count and time.monotonic() < deadline:
        message = consumer.poll(0.2)
        if message is not None and message.error() is None:
            values.append(message.value() or b"")
    consumer.close()
    return values


def test_listing_group_members_works_on_a_new_broker(own_broker: EmbeddedBroker, settings: Settings) -> None:
    """A new Kafka has no coordinator of groups yet; `policy publish` asks it for one before anything else runs.

    This test stays the first: any other use of a group would make the coordinator.
    """
    assert list_group_members(settings) == []


def test_not_even_the_admin_deletes_a_topic(own_broker: EmbeddedBroker, settings: Settings) -> None:
    """The broker refuses topic deletion for every login."""
    client = connect_admin(settings)
    (deleted,) = client.delete_topics(["job.decisions"]).values()
    with pytest.raises(KafkaException) as refused:
        deleted.result(WAIT_SEC)
    assert refused.value.args[0].code() in {KafkaError.INVALID_REQUEST, KafkaError.TOPIC_DELETION_DISABLED}


@pytest.mark.campaign
def test_a_killed_broker_comes_back_at_its_address_with_its_data(
    own_broker: EmbeddedBroker, settings: Settings
) -> None:
    """What was acknowledged survives ``kill -9`` and a clean restart; clients find the broker where it was."""
    _write(settings, b"before")
    address, killed = own_broker.bootstrap, own_broker.pid
    own_broker.kill()
    assert own_broker.pid == 0
    assert not psutil.pid_exists(killed)
    own_broker.start()
    _write(settings, b"between")
    own_broker.restart()
    assert own_broker.bootstrap == address == settings.servers
    assert _values(settings, 2) == [b"before", b"between"]


@pytest.mark.campaign
def test_a_killed_broker_is_fenced_before_it_restarts(own_broker: EmbeddedBroker) -> None:
    """The fencing is committed first: a broker that finds itself still registered does not end open transactions."""
    own_broker.kill()
    begin = own_broker.log_path.stat().st_size
    own_broker.start()
    log = own_broker.log_path.read_bytes()[begin:]
    dead, committed = log.index(b"Fencing broker 1"), log.rindex(b"Processed maybeFenceStaleBroker")
    assert dead < committed < log.rindex(b"Performing controller activation")


@pytest.mark.campaign
def test_no_transaction_stays_open_after_the_broker_is_killed(own_broker: EmbeddedBroker, settings: Settings) -> None:
    """A broker that finds itself still registered in the metadata would leave some open forever."""
    admin = build_kafka_config(settings, ADMIN)
    partitions = [TopicPartition("job.intents", number) for number in range(settings.partitions)]
    ids, killed = [f"writer-{number}" for number in range(24)], threading.Event()

    def write(name: str) -> int:
        producer, committed = Producer({**admin, "transactional.id": name}), 0
        with contextlib.suppress(KafkaException):
            producer.init_transactions(WAIT_SEC)
            while not killed.is_set():
                producer.begin_transaction()
                for partition in partitions:
                    producer.produce(partition.topic, b"value", partition=partition.partition)
                producer.commit_transaction(WAIT_SEC)
                committed += 1
                busy.release()
        return committed

    busy = threading.Semaphore(0)
    with ThreadPoolExecutor(len(ids)) as writers:
        written = [writers.submit(write, name) for name in ids]
        try:
            assert all(busy.acquire(timeout=WAIT_SEC) for _ in range(COMMITS))
            own_broker.kill()
        finally:
            killed.set()  # or the writers would go on forever
        own_broker.start()
        assert sum(future.result() for future in written) >= COMMITS
    for name in ids:  # what was open and not being committed is aborted
        Producer({**admin, "transactional.id": name}).init_transactions(WAIT_SEC)
    ends = {}
    for level in ("read_committed", "read_uncommitted"):
        with closing(Consumer({**admin, "group.id": "looks", "isolation.level": level})) as reader:
            ends[level] = [reader.get_watermark_offsets(partition, timeout=WAIT_SEC)[1] for partition in partitions]
    assert ends["read_committed"] == ends["read_uncommitted"]


def test_passwords_are_readable_only_by_their_owner(own_broker: EmbeddedBroker, settings: Settings) -> None:
    """Files with passwords or data are private. No password appears in the log or on a command line."""
    for name in ("server.properties", "kafka.log", "endpoint", "ports.json", "lock"):
        assert (own_broker.folder / name).stat().st_mode & 0o777 == 0o600, name
    assert settings.logins_path.stat().st_mode & 0o777 == 0o600
    assert own_broker.folder.stat().st_mode & 0o777 == 0o700
    assert not (own_broker.folder / "format.arguments").exists()
    words = own_broker.log_path.read_text() + " ".join(psutil.Process(own_broker.pid).cmdline())
    assert not [login for login, password in load_logins(settings.logins_path).items() if password in words]


@pytest.mark.campaign
def test_a_restart_in_the_same_folder_keeps_passwords(own_broker: EmbeddedBroker, settings: Settings) -> None:
    """No login changes, so running clients stay connected."""
    before = load_logins(settings.logins_path)
    own_broker.stop()
    with ensure_embedded(settings, ["deployer", "cleaner"]) as again:
        assert again.bootstrap == own_broker.bootstrap
        after = load_logins(settings.logins_path)
        assert {login: after[login] for login in before} == before
        assert after.keys() - before.keys() == {"agent.cleaner"}
    own_broker.start()


@pytest.mark.campaign
def test_two_brokers_in_one_folder_are_refused(own_broker: EmbeddedBroker, settings: Settings) -> None:
    """A second start in the same run folder says so and leaves the first one alone."""
    second = EmbeddedBroker(settings.run_dir, load_logins(settings.logins_path))
    with pytest.raises(BadInput, match="another Kafka is running in"):
        second.start()
    assert own_broker.running


@pytest.mark.campaign
def test_a_lost_logins_file_is_reported(own_broker: EmbeddedBroker, tmp_path: Path, settings: Settings) -> None:
    """If the passwords do not match the broker's data, the error says what to do and no broker keeps running."""
    own_broker.stop()
    strange = EmbeddedBroker(
        settings.run_dir, {ADMIN: generate_password(), BROKER: load_logins(settings.logins_path)[BROKER]}
    )
    with pytest.raises(LoginRefused, match="restore the logins file"):
        strange.start()
    assert not strange.running
    own_broker.start()


def _answer(address: str, *requests: tuple[int, int, bytes]) -> bytes:
    """Send requests (API, version, body) over one connection.

    Return the last response, or b"" if the broker disconnects.
    """
    host, port = address.split(":")
    body = b""
    with (
        socket.create_connection((host, int(port)), timeout=WAIT_SEC) as connection,
        connection.makefile("rb") as reader,
    ):
        for api, version, content in requests:
            request = struct.pack(">hhih", api, version, 1, 4) + b"test" + content
            connection.sendall(struct.pack(">i", len(request)) + request)
            size = reader.read(4)
            body = reader.read(struct.unpack(">i", size)[0])[4:] if size else b""
    return body


def _controller_address(own_broker: EmbeddedBroker) -> str:
    lines = (own_broker.folder / "server.properties").read_text().splitlines()
    listeners = next(line for line in lines if line.startswith("listeners="))
    return listeners.rsplit("CONTROLLER://", 1)[1]


def test_the_controller_refuses_unauthenticated_clients(own_broker: EmbeddedBroker, settings: Settings) -> None:
    """A client without the controller's password is disconnected. Sluicegate's logins are not valid there."""
    address = _controller_address(own_broker)
    describe_acls = (29, 1, b"\x01" + b"\xff\xff" + b"\x01" + b"\xff\xff" * 2 + b"\x01\x01")
    assert _answer(address, describe_acls) == b""
    handshake = (17, 1, struct.pack(">h", 5) + b"PLAIN")
    right = _controller_line(own_broker).split('password="', 1)[1].split('"', 1)[0]
    admin = load_logins(settings.logins_path)["admin"]
    codes = []
    for user, password in (("controller", right), ("controller", "wrong"), ("admin", admin)):
        token = f"\0{user}\0{password}".encode()
        answer = _answer(address, handshake, (36, 0, struct.pack(">i", len(token)) + token))
        codes.append(struct.unpack(">h", answer[:2])[0])
    assert codes == [0, 58, 58]  # 58 is SASL_AUTHENTICATION_FAILED


def test_clients_without_the_right_password_are_turned_away(own_broker: EmbeddedBroker, settings: Settings) -> None:
    """Neither a client without a login nor one with a wrong password gets an answer."""
    assert _answer(own_broker.bootstrap, (3, 1, struct.pack(">i", -1))) == b""
    with pytest.raises(LoginRefused, match="`gate`"):
        await_broker({**build_kafka_config(settings, "gate"), "sasl.password": "wrong", "log_level": "0"})


@pytest.mark.campaign
def test_the_controllers_password_changes_at_every_start(own_broker: EmbeddedBroker) -> None:
    """A copied properties file opens the controller's port until the next start at most."""
    before = _controller_line(own_broker)
    own_broker.restart()
    assert _controller_line(own_broker) != before


def _controller_line(own_broker: EmbeddedBroker) -> str:
    lines = (own_broker.folder / "server.properties").read_text().splitlines()
    return next(line for line in lines if line.startswith("listener.name.controller.plain"))


STARTER = """
import sys, time
from pathlib import Path
from sluicegate.infra.broker import EmbeddedBroker
broker = EmbeddedBroker(Path(sys.argv[1]), {"admin": "a-password", "broker": "b-password"})
broker.start()
print(broker.pid, flush=True)
sys.stdin.read()
"""


@pytest.mark.campaign
@pytest.mark.parametrize("end", [signal.SIGKILL, signal.SIGTERM])
def test_no_broker_outlives_the_process_that_started_it(end: signal.Signals, tmp_path: Path) -> None:
    """However the starter ends, the broker ends, and the folder can be started again at once."""
    starter = subprocess.Popen(
        [sys.executable, "-c", STARTER, str(tmp_path)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    assert starter.stdout is not None
    java = psutil.Process(int(starter.stdout.readline()))
    starter.send_signal(end)
    starter.wait(WAIT_SEC)
    with EmbeddedBroker(tmp_path, {"admin": "a-password", "broker": "b-password"}) as again:
        assert not java.is_running()
        assert again.pid != java.pid


@pytest.mark.campaign
def test_a_killed_guard_takes_the_broker_with_it(own_broker: EmbeddedBroker) -> None:
    """The guard is the broker's parent process. Killing it leaves no broker behind."""
    java = psutil.Process(own_broker.pid)
    guard = java.ppid()
    assert guard != os.getpid()
    os.kill(guard, signal.SIGKILL)
    java.wait(WAIT_SEC)
    assert not own_broker.running
    own_broker.start()
    assert own_broker.running


@pytest.mark.campaign
def test_the_internal_topics_are_small(own_broker: EmbeddedBroker, settings: Settings) -> None:
    """One partition for offsets, where Kafka makes 50: a laptop's broker starts quickly."""
    _write(settings, b"one more")
    _values(settings, 1)
    topics = AdminClient(build_kafka_config(settings, "admin")).list_topics(timeout=WAIT_SEC).topics
    assert len(topics["__consumer_offsets"].partitions) == 1


def test_a_broker_without_its_own_passwords_is_refused(tmp_path: Path) -> None:
    """A missing password is an error; the broker does not generate one."""
    with pytest.raises(BadInput, match="`broker`"):
        EmbeddedBroker(tmp_path, {"admin": "x"})
    with pytest.raises(Unavailable, match="not started yet"):
        assert EmbeddedBroker(tmp_path, {"admin": "x", "broker": "y"}).bootstrap
