"""The timer service as a process on the real broker, under its own login: killed, denied, and fed by transactions."""

from __future__ import annotations

import contextlib
import json
import random
import statistics
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    ConsumerGroupTopicPartitions,
    Message,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AclBindingFilter, AclOperation, AclPermissionType, ResourcePatternType, ResourceType

from sluicegate.infra.admin import connect_admin
from sluicegate.processors.timers.schedule import Timer, TimerSchedule
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Command, TimerFired, TimerRequest
from sluicegate.streams.contract.changelog import TIMERS_CHANGELOG
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.keys.logins import build_kafka_config, resolve_login
from sluicegate.streams.settings import Settings
from tests.support.effort import pick_cases
from tests.support.engines.offsets import delete_group, set_offsets
from tests.support.fixtures.kafka import TenantFactory
from tests.support.waiting import until

pytestmark = [pytest.mark.kafka, pytest.mark.system]

CODEC = Codec(get_registry(""))
HOUR_MS = 60 * 60 * 1000
WAIT_SEC_MAX = 60.0
CHILD = """
import signal
import sys, msgspec
from sluicegate.processors.timers.process import main
from sluicegate.schemas.errors import SluicegateError
from sluicegate.streams.process.health import Health, HealthServer
from sluicegate.streams.settings import Settings

def on_start(watch):
    status = lambda: msgspec.to_builtins(watch.status())
    server = HealthServer(lambda: Health(watch.status().ready, status()), {"application": "timers"})
    print(server.endpoint, flush=True)

try:
    settings = Settings.model_validate_json(sys.argv[1])
    main(settings, "1", lambda stop: signal.signal(signal.SIGTERM, lambda *_: stop()), on_start)
except SluicegateError as error:
    sys.exit(f"{type(error).__name__}: {error}")
"""


class TimerProcess:
    """One timer service in a process of its own, as `sluicegate run timers` starts it."""

    def __init__(self, settings: Settings, errors: Path) -> None:
        self.errors = errors
        with errors.open("ab") as stderr:
            self._child = subprocess.Popen(
                [sys.executable, "-c", CHILD, settings.model_dump_json()], stdout=subprocess.PIPE, stderr=stderr
            )
        self.url = ""

    def health(self) -> dict[str, Any]:
        """Return its health report. The first call waits until the process has started."""
        assert self._child.stdout is not None
        self.url = self.url or self._child.stdout.readline().decode().strip()
        try:
            with urllib.request.urlopen(f"{self.url}/health", timeout=5) as answer:  # noqa: S310  # its own loopback page
                return dict(json.load(answer))
        except urllib.error.HTTPError as error:
            return dict(json.load(error))

    def kill(self) -> None:
        """As `kill -9` does."""
        self._child.kill()
        self._child.wait(WAIT_SEC_MAX)

    def terminate(self) -> int:
        """Send SIGTERM and return the exit code."""
        self._child.terminate()
        return self._child.wait(WAIT_SEC_MAX)

    def wait(self) -> int:
        """Wait until the process exits and return the exit code."""
        return self._child.wait(WAIT_SEC_MAX)

    def close(self) -> None:
        """Kill the process if it is still running, and close its pipe."""
        if self._child.poll() is None:
            self.kill()
        if self._child.stdout is not None:
            self._child.stdout.close()


class Desk:
    """Asks for timers as the desk does, in transactions, and reads every firing as the auditor may."""

    def __init__(self, settings: Settings) -> None:
        self.settings, self._admin = settings, connect_admin(settings)
        self.requests = to_kafka_name(settings.tenant, "timer.requests")
        fired = to_kafka_name(settings.tenant, "timer.fired.desk")
        login = resolve_login(settings, "desk")
        self._producer = Producer(
            build_kafka_config(settings, "desk")
            | {"transactional.id": f"{login}.test", "partitioner": "murmur2_random"}
        )
        self._producer.init_transactions()
        self._consumer = Consumer(
            build_kafka_config(settings, "auditor") | {"group.id": resolve_login(settings, "auditor")}
        )
        self._consumer.assign([TopicPartition(fired, p, OFFSET_BEGINNING) for p in range(settings.partitions)])

    def ask(self, timers: Iterable[tuple[bytes, str, int]], *, abort: bool = False, after: int | None = None) -> None:
        """Write requests (record key, timer id, fire at) in one transaction."""
        self._producer.begin_transaction()
        for key, timer_id, fire_at_ms in timers:
            text = key.decode("utf-8", "backslashreplace")
            request = TimerRequest(owner="desk", key=text, timer_id=timer_id, fire_at_ms=fire_at_ms)
            request.after_control_offset = after
            self._producer.produce(self.requests, CODEC.encode(request), key)
        self._producer.flush(WAIT_SEC_MAX)  # an aborted record must be in the log, not only in this client
        self._producer.abort_transaction() if abort else self._producer.commit_transaction()

    def read(self) -> list[Message]:
        """The firings that have come."""
        found: list[Message] = self._consumer.consume(500, 0.1)
        assert not [message.error() for message in found if message.error() is not None]
        return found

    def read_until(self, count: int) -> list[Message]:
        """Read at least ``count`` firings. Fail after a minute."""
        until: list[Message] = []
        deadline = time.monotonic() + WAIT_SEC_MAX
        while len(until) < count:
            assert time.monotonic() < deadline, f"{len(until)} of {count} firings came"
            until += self.read()
        return until

    def await_commits(self, lag_max: int, wait_sec: float = WAIT_SEC_MAX) -> None:
        """Wait until the service's lag on `timer.requests` is at most ``lag_max``. Fail after ``wait_sec``."""
        until(lambda: self.lag() <= lag_max, lambda: f"{self.lag()} records are behind the commits", wait_sec)

    def lag(self) -> int:
        """Records of `timer.requests` behind the timer service's commits; a transaction's last marker counts as one."""
        tps = [TopicPartition(self.requests, partition) for partition in range(self.settings.partitions)]
        group = resolve_login(self.settings, "timers")
        answers = self._admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group, tps)])
        lag = 0
        for at in answers[group].result().topic_partitions:
            _, end = self._consumer.get_watermark_offsets(TopicPartition(at.topic, at.partition), timeout=10)
            lag += end - max(at.offset, 0)
        return lag


@pytest.fixture
def settings(tenant: TenantFactory) -> Settings:
    """A tenant of its own."""
    return tenant(services=("timers", "desk", "auditor"))


@pytest.fixture
def desk(settings: Settings) -> Desk:
    """Whoever asks for timers and reads firings."""
    return Desk(settings)


@contextlib.contextmanager
def running_timers(settings: Settings, folder: Path) -> Iterator[TimerProcess]:
    process = TimerProcess(settings, folder / "errors")
    try:
        yield process
    finally:
        process.close()


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def event_of(message: Message) -> TimerFired:
    event = CODEC.decode(message.value() or b"")
    assert isinstance(event, TimerFired)
    return event


def late_ms(message: Message) -> int:
    """Return the time from the due time to the firing's append time."""
    return int(message.timestamp()[1]) - event_of(message).fire_at_ms


def content_of(message: Message) -> tuple[Any, ...]:
    return (message.partition(), message.key(), message.value(), tuple(message.headers() or ()))


def check_firings(messages: list[Message], wanted: dict[str, int]) -> int:
    """Check that exactly the wanted firings came, none early, and duplicates are identical. Return their number."""
    seen: dict[str, tuple[Any, ...]] = {}
    for message in messages:
        event = event_of(message)
        assert wanted.get(event.timer_id) == event.fire_at_ms, event
        assert late_ms(message) >= 0, event
        assert seen.setdefault(event.timer_id, content_of(message)) == content_of(message), event
    assert seen.keys() == wanted.keys()
    return len(messages) - len(seen)


def ask_for(desk: Desk, count: int, from_ms: int, span_ms: int) -> dict[str, int]:
    """Timers over a span, in transactions of ten: one in ten aborted, one in five asked for twice."""
    rng = random.Random(7)
    wanted: dict[str, int] = {}
    for first in range(0, count, 10):
        batch = [(f"timer-{n}", from_ms + rng.randrange(span_ms)) for n in range(first, first + 10)]
        replaced = [(b"key-%d" % (first % 37), timer_id, at_ms + HOUR_MS) for timer_id, at_ms in batch[::5]]
        final = [(b"key-%d" % (first % 37), timer_id, at_ms) for timer_id, at_ms in batch]
        abort = rng.random() < 0.1
        desk.ask([*replaced, *final], abort=abort)
        if not abort:
            wanted.update(batch)
    # The last record of each partition is a committed one: what was aborted behind it would count as lag forever.
    last = [(b"key-%d" % number, f"last-{number}", from_ms) for number in range(37)]
    desk.ask(last)
    return wanted | {timer_id: at_ms for _, timer_id, at_ms in last}


@pytest.mark.campaign
def test_no_timer_is_lost_over_kills(settings: Settings, desk: Desk, tmp_path: Path) -> None:
    """500 timers and two `kill -9` while firing: each fires at or after its time, and duplicates are identical."""
    wanted = ask_for(desk, 500, now_ms() + 3_000, 5_000)
    assert len(wanted) > 400
    actual: list[Message] = []
    for goal in (len(wanted) // 3, 2 * len(wanted) // 3):
        with running_timers(settings, tmp_path) as process:
            actual += desk.read_until(goal - len(actual))
            process.kill()
    with running_timers(settings, tmp_path) as process:
        actual += desk.read_until(len(wanted) - len(actual))
        while len({event_of(message).timer_id for message in actual}) < len(wanted):
            actual += desk.read_until(1)
        assert process.health()["refused_total"] == 0
        desk.await_commits(settings.partitions)  # offset gaps from transactions do not block commits
        assert process.health()["open_timers"] == 0
        assert process.terminate() == 0
    repeats = check_firings(actual + desk.read(), wanted)
    assert repeats <= 2 * len(wanted)


@pytest.mark.smoke
def test_a_firing_comes_once_and_not_early(settings: Settings, desk: Desk, tmp_path: Path) -> None:
    """Nothing is killed: no repeat at all."""
    with running_timers(settings, tmp_path) as process:
        desk.ask([(b"key", "first", now_ms())])
        desk.read_until(1)  # its partitions are assigned
        wanted = ask_for(desk, 200, now_ms() + 500, 2_000)
        until = desk.read_until(len(wanted))
        assert process.terminate() == 0
    assert check_firings(until + desk.read(), wanted) == 0


def test_what_was_aborted_never_fires(settings: Settings, desk: Desk, tmp_path: Path) -> None:
    """Only committed requests count, and an offset gap right after the first record does not block commits."""
    key, partition = b"key", choose_partition(b"key", settings.partitions)
    desk.ask([(key, "a", now_ms())])
    desk.ask([(key, "aborted", now_ms())] * 3, abort=True)
    desk.ask([(key, "b", now_ms())])
    with running_timers(settings, tmp_path):
        until = desk.read_until(2)
        desk.await_commits(1)
    assert sorted(event_of(message).timer_id for message in until) == ["a", "b"]
    assert {message.partition() for message in until} == {partition}


def test_requests_at_the_offsets_of_lost_ones_fire(settings: Settings, desk: Desk, tmp_path: Path) -> None:
    """The changelog knows a request at offset 2, which Kafka has lost. Five new requests come before the restart."""
    partition = choose_partition(b"key", settings.partitions)
    lost = Timer("desk", b"key", "key", "lost", now_ms(), partition, 2, appended_at_ms=now_ms() - HOUR_MS)
    producer = Producer(build_kafka_config(settings, "timers"))
    for key, value in TimerSchedule(partition).fold(lost):
        producer.produce(to_kafka_name(settings.tenant, TIMERS_CHANGELOG), value, key, partition=partition)
    assert producer.flush(WAIT_SEC_MAX) == 0
    new = {f"timer-{number}": now_ms() for number in range(5)}
    desk.ask((b"key", name, at_ms) for name, at_ms in new.items())
    with running_timers(settings, tmp_path):
        assert check_firings(desk.read_until(6), new | {"lost": lost.fire_at_ms}) == 0


@pytest.mark.parametrize("damage", pick_cases(["deleted", "latest"], "latest"))
def test_a_recovery_skips_no_request(settings: Settings, desk: Desk, tmp_path: Path, damage: str) -> None:
    """Whatever its group's offsets say, the service fires each new timer, and does not read the old ones again."""
    timers = [(b"key-%d" % number, f"timer-{number}", now_ms()) for number in range(180)]
    old, new = timers[:90], timers[90:]
    desk.ask(old)
    with running_timers(settings, tmp_path) as process:
        desk.read_until(len(old))
        assert process.terminate() == 0
    desk.ask(new)
    admin, group = build_kafka_config(settings, "admin"), resolve_login(settings, "timers")
    delete_group(admin, group)
    if damage == "latest":
        set_offsets(admin, group, desk.requests, "latest")
    with running_timers(settings, tmp_path) as process:
        assert check_firings(desk.read_until(len(new)), {name: at_ms for _, name, at_ms in new}) == 0
        desk.await_commits(settings.partitions)
        assert process.health()["requests_total"] < len(timers)
        assert desk.read() == []


def test_commits_keep_up_with_small_transactions(settings: Settings, desk: Desk, tmp_path: Path) -> None:
    """A hundred one-record transactions leave a hundred offset gaps. Plain Faust commits past one gap a second."""
    for number in range(100):
        desk.ask([(b"key", f"timer-{number}", now_ms())])
    with running_timers(settings, tmp_path):
        desk.read_until(100)
        desk.await_commits(1, wait_sec=30)


def test_a_firing_has_the_key_of_its_request(settings: Settings, desk: Desk, tmp_path: Path) -> None:
    """The key is the same bytes, even if it is not text, so the firing goes to its owner's partition."""
    keys = [b"agent-1", "Größe".encode(), b"\xff\x00raw", b"a" * 200]
    desk.ask([(key, f"timer-{number}", now_ms()) for number, key in enumerate(keys)])
    with running_timers(settings, tmp_path):
        until = desk.read_until(len(keys))
    assert {message.key() for message in until} == set(keys)
    for message in until:
        assert message.partition() == choose_partition(message.key() or b"", settings.partitions)
        headers = dict(message.headers() or ())
        assert headers["ce_type"] == b"sluicegate.TimerFired.v1"
        assert headers["ce_id"].startswith(b"timers/desk/")


def test_a_service_that_cannot_write_its_changelog_exits_with_an_error(
    settings: Settings, desk: Desk, tmp_path: Path
) -> None:
    """Faust alone would warn and go on, and forget every timer at the next restart."""
    changelog = to_kafka_name(settings.tenant, TIMERS_CHANGELOG)
    right = AclBindingFilter(
        ResourceType.TOPIC,
        changelog,
        ResourcePatternType.LITERAL,
        f"User:{resolve_login(settings, 'timers')}",
        None,
        AclOperation.WRITE,
        AclPermissionType.ALLOW,
    )
    admin = connect_admin(settings)
    (deleted,) = admin.delete_acls([right]).values()
    assert len(deleted.result()) == 1
    until(lambda: not admin.describe_acls(right).result())
    desk.ask([(b"key", "timer", now_ms())])
    with running_timers(settings, tmp_path) as process:
        assert process.wait() == 1
        assert "TopicAuthorizationFailedError" in process.errors.read_text()
    assert desk.lag() > 0
    assert desk.read() == []


def test_a_refused_login_ends_the_process(settings: Settings, tmp_path: Path) -> None:
    """A wrong password is reported at once, and the error does not contain it."""
    logins = tmp_path / "logins.json"
    logins.write_text(json.dumps({resolve_login(settings, "timers"): "not the password"}))
    logins.chmod(0o600)
    with running_timers(settings.model_copy(update={"logins_file": logins}), tmp_path) as process:
        assert process.wait() == 1
        stderr = process.errors.read_text()
    assert "LoginRefused" in stderr
    assert "not the password" not in stderr


@pytest.mark.campaign
def test_ten_thousand_open_timers_delay_none(settings: Settings, desk: Desk, tmp_path: Path) -> None:
    """With ten thousand open timers, the median delay is at most three times that with forty."""
    with running_timers(settings, tmp_path) as process:
        few = ask_for(desk, 10, now_ms() + 1_000, 1_000)
        alone = desk.read_until(len(few))
        wanted = ask_for(desk, 11_000, now_ms() + 35_000, 20_000)
        until(lambda: process.health()["open_timers"] == len(wanted), lambda: "they fire before all are asked for")
        actual = desk.read_until(len(wanted))
        assert process.terminate() == 0
    assert len(wanted) > 9_000
    assert check_firings(alone, few) == check_firings(actual, wanted) == 0
    assert statistics.median(map(late_ms, actual)) <= 3 * statistics.median(map(late_ms, alone))


def test_the_timer_of_a_paused_job_fires_after_a_resume(tenant: TenantFactory, tmp_path: Path) -> None:
    """Not before, although its time is long past."""
    settings = tenant(services=("timers", "desk", "auditor", "operator"))
    desk, operator = Desk(settings), Producer(build_kafka_config(settings, "operator"))

    def command(kind: Any) -> None:
        event = Command(command_id=kind, kind=kind, scope="everything", by="operator/olga")
        operator.produce(to_kafka_name(settings.tenant, "control.commands"), CODEC.encode(event), b"everything")
        operator.flush(WAIT_SEC_MAX)

    command("resume")
    command("pause")
    with running_timers(settings, tmp_path) as service:
        desk.ask([(b"k", "paused", now_ms() - HOUR_MS)], after=1)
        desk.ask([(b"k", "plain", now_ms())])
        assert [event_of(message).timer_id for message in desk.read_until(1)] == ["plain"]
        command("resume")
        assert [event_of(message).timer_id for message in desk.read_until(1)] == ["paused"]
        assert service.terminate() == 0
