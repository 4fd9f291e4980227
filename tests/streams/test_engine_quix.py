"""Failures of Quix and Kafka that the memory engine lacks: killed, suspended or starved processes, names, poison."""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from itertools import cycle
from pathlib import Path
from typing import Any

import msgspec
import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Message, TopicPartition
from confluent_kafka.admin import AdminClient
from quixstreams.state.metadata import CHANGELOG_CF_MESSAGE_HEADER
from quixstreams.state.recovery import RecoveryPartition
from rocksdict import Options, Rdict

from sluicegate.processors.isolation.backlog import Backlog
from sluicegate.schemas.errors import DamagedState, IndeterminateCommit, LoginRefused
from sluicegate.streams.contract.changelog import build_changelog_name
from sluicegate.streams.contract.engine import OutputRecord, Record, Store, Stores
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.topics import APPLICATIONS, to_kafka_name
from sluicegate.streams.engines import quix_application, row_queue
from sluicegate.streams.engines.positions import COMMITTED_BY_STEP, POSITIONS_KEY
from sluicegate.streams.engines.quix import QuixEngine
from sluicegate.streams.engines.standby import Standby
from sluicegate.streams.kafka.messages import UNREADABLE_HEADERS, Positions
from sluicegate.streams.kafka.transact import Transactor
from tests.support.crashes.damage import FILE_DAMAGES
from tests.support.effort import pick_cases
from tests.support.engines.engine_poison import produce_poison
from tests.support.engines.engine_processes import END_TXN, INIT_PRODUCER_ID, TXN_OFFSET_COMMIT, EngineProcess, Proxy
from tests.support.engines.engine_worlds import (
    DESK,
    EVENTS,
    FIRED,
    REQUESTS,
    VERDICTS,
    KafkaTenant,
    KafkaWorld,
    NoControl,
    assert_exactly_once,
    bodies,
    counting_step,
)
from tests.support.engines.offsets import delete_group, set_offsets
from tests.support.waiting import WAIT_SEC, until

pytestmark = [pytest.mark.kafka, pytest.mark.system]

Begin = Callable[..., EngineProcess]
SESSION_SEC = 200  # a test that waited for its end would fail first


@pytest.fixture
def begin(kafka_tenant: KafkaTenant) -> Iterator[Begin]:
    """Yield a function that starts engine processes, and kill them at the end of the test."""
    begun: list[EngineProcess] = []

    def make(instance: str = "0", **changes: Any) -> EngineProcess:
        process = EngineProcess(kafka_tenant.config(instance=instance, **changes))
        begun.append(process)
        return process

    yield make
    for process in begun:
        process.kill()


@pytest.fixture
def proxy(kafka_tenant: KafkaTenant) -> Iterator[Proxy]:
    proxy = Proxy(kafka_tenant.connection("desk")["bootstrap.servers"])
    yield proxy
    proxy.close()


def _inputs(begin: int, count: int) -> list[tuple[str, bytes, bytes]]:
    return [
        ((REQUESTS, VERDICTS, FIRED)[at % 3], b"key-%d" % (at % 7), b"%d" % at) for at in range(begin, begin + count)
    ]


def test_the_changelog_has_the_name_that_was_made_for_it(kafka_tenant: KafkaTenant) -> None:
    """The name is built from the sorted inputs. If it changed, the engine would start with empty state."""
    kafka_tenant.produce_all(_inputs(0, 3))
    world = KafkaWorld(kafka_tenant)
    world.start()
    world.outputs(EVENTS, 3)
    (application,) = (engine._app for engine in world._engines.values())
    assert application is not None
    names = [topic.name for topic in application._topic_manager.changelog_topics_list]
    world.stop()
    assert names == [build_changelog_name(kafka_tenant.tenant, DESK)]
    assert build_changelog_name("default", APPLICATIONS["gate"]) == (
        "changelog__gate--agent.incidents--approval.resolutions--job.intents--job.results--timer.fired.gate--default"
    )


def test_a_killed_process_loses_and_doubles_nothing(kafka_tenant: KafkaTenant, begin: Begin) -> None:
    """After `kill -9`, a new process with the same name continues at once, without waiting for the session timeout."""
    for round_ in range(3):
        kafka_tenant.produce_all(_inputs(round_ * 300, 300))
        process = begin(session_timeout_ms=SESSION_SEC * 1000)
        kafka_tenant.read(EVENTS, round_ * 300 + 100)
        process.kill()
    begin(session_timeout_ms=SESSION_SEC * 1000)
    assert_exactly_once(kafka_tenant.read(EVENTS, 900), 900)


def test_a_suspended_process_that_wakes_spoils_nothing(kafka_tenant: KafkaTenant, begin: Begin) -> None:
    """One process hangs, another takes its partitions over; the first wakes, drops what it had begun, and goes on."""
    first, second = (begin(instance, session_timeout_ms=3_000) for instance in "01")
    assert (first.read_message(), second.read_message()) == ("ready", "ready")
    kafka_tenant.produce_all(_inputs(0, 200))
    kafka_tenant.read(EVENTS, 100)
    first.signal(signal.SIGSTOP)
    kafka_tenant.produce_all(_inputs(200, 200))
    kafka_tenant.read(EVENTS, 400)
    first.signal(signal.SIGCONT)
    second.kill()
    kafka_tenant.produce_all(_inputs(400, 200))
    assert_exactly_once(kafka_tenant.read(EVENTS, 600), 600)


def _through(tenant: KafkaTenant, proxy: Proxy) -> dict[str, str]:
    return {**tenant.connection("desk"), "bootstrap.servers": proxy.address}


def test_a_commit_without_an_answer_ends_the_process(kafka_tenant: KafkaTenant, begin: Begin, proxy: Proxy) -> None:
    """The commit's outcome is unknown. The next process resolves it, and the late request affects nothing else."""
    first = begin(connection=_through(kafka_tenant, proxy), transaction_timeout_ms=2_000)
    assert first.read_message() == "ready"
    kafka_tenant.produce_all(_inputs(0, 50))
    kafka_tenant.read(EVENTS, 50)
    proxy.hold_all(END_TXN)
    kafka_tenant.produce_all(_inputs(50, 50))
    assert (first.read_message() or "").startswith(IndeterminateCommit.__name__)
    assert first.ended() == 1
    second = begin()
    kafka_tenant.read(EVENTS, 100)
    kafka_tenant.produce_all(_inputs(100, 400))
    proxy.release()
    assert_exactly_once(kafka_tenant.read(EVENTS, 500), 500)
    second.signal(signal.SIGTERM)
    assert second.ended() == 0


def test_a_transaction_that_fails_is_done_again(kafka_tenant: KafkaTenant, begin: Begin, proxy: Proxy) -> None:
    """All connections are cut, and then an offset commit times out. The same process retries."""
    process = begin(connection=_through(kafka_tenant, proxy), transaction_timeout_ms=2_000)
    assert process.read_message() == "ready"
    proxy.cut()
    proxy.hold_all(TXN_OFFSET_COMMIT)
    producers = proxy.counts[INIT_PRODUCER_ID]
    kafka_tenant.produce_all(_inputs(0, 100))
    until(lambda: proxy.counts[INIT_PRODUCER_ID] > producers)
    proxy.release()
    assert_exactly_once(kafka_tenant.read(EVENTS, 100), 100)
    process.signal(signal.SIGTERM)
    assert process.ended() == 0


def test_a_standby_has_the_state_before_it_takes_over(
    kafka_tenant: KafkaTenant, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A new instance copies all before it joins, then follows the others. Deleted entries stay deleted."""
    monkeypatch.setattr(RecoveryPartition, "recover_from_changelog_message", lambda *_, **__: None)
    copied, write = list[Message](), Standby._write

    def write_and_count(standby: Standby, files: Any, messages: list[Message]) -> set[int]:
        ended = write(standby, files, messages)
        if second._app and standby is second._app.standby:
            copied.extend(message for message in messages if not message.error() and message.key() != POSITIONS_KEY)
        return ended

    monkeypatch.setattr(Standby, "_write", write_and_count)

    def step(store: Store, record: Record, control: object) -> Sequence[OutputRecord]:
        odd = int(store.get("seq") or 0) % 2
        assert bool(store.get("odd")) == odd
        store.delete("odd") if odd else store.set("odd", b"yes")
        return counting_step(store, record, control)

    first, second = (
        QuixEngine(kafka_tenant.config(instance=name, session_timeout_ms=2_000), step, NoControl()) for name in "01"
    )
    with ExitStack() as stack:
        with _running(first):
            kafka_tenant.produce_all(_inputs(0, 7))
            kafka_tenant.read(EVENTS, 7)
            stack.enter_context(_running(second))
            until(lambda: second.status.ready)
            kafka_tenant.produce_all(_inputs(7, 7))
            kafka_tenant.read(EVENTS, 14)
            assert first._processed_count > 7
            until(lambda: len(copied) == 2 * first._processed_count)
        kafka_tenant.produce_all(_inputs(14, 7))
        assert_exactly_once(kafka_tenant.read(EVENTS, 21), 21)  # although the recovery of Quix stored nothing


def test_a_restart_with_current_state_needs_no_recovery(
    kafka_tenant: KafkaTenant, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Quix would take the last transaction marker for a missing change, and wait a second or two for it."""
    with _running(QuixEngine(kafka_tenant.config(), counting_step, NoControl())):
        kafka_tenant.produce_all(_inputs(0, 7))
        kafka_tenant.read(EVENTS, 7)
    recovered: list[object] = []
    monkeypatch.setattr(RecoveryPartition, "complete_recovery", lambda _: recovered.append(True))
    with _running(QuixEngine(kafka_tenant.config(), counting_step, NoControl())):
        kafka_tenant.produce_all(_inputs(7, 7))
        assert_exactly_once(kafka_tenant.read(EVENTS, 14), 14)
    assert recovered == []


@pytest.mark.parametrize("damage", pick_cases(["deleted", "reset"], "reset"))
def test_a_step_continues_where_it_was_whatever_its_groups_offsets_say(kafka_tenant: KafkaTenant, damage: str) -> None:
    """No input is repeated or skipped and no state is lost, also on a host without state files."""
    config = kafka_tenant.config(session_timeout_ms=2_000, standby=damage == "deleted")
    with _running(QuixEngine(config, counting_step, NoControl())):
        kafka_tenant.produce_all(_inputs(0, 42))
        kafka_tenant.read(EVENTS, 42)
    kafka_tenant.produce_all(_inputs(42, 21))
    admin = kafka_tenant.connection("admin")
    delete_group(admin, config.group)
    if damage == "reset":
        requests, verdicts, fired = (to_kafka_name(config.tenant, topic) for topic in DESK.inputs)
        set_offsets(admin, config.group, requests, "earliest")
        set_offsets(admin, config.group, verdicts, "latest")
        set_offsets(admin, config.group, fired, "earliest", COMMITTED_BY_STEP)  # as if later commits were lost
    new_host = msgspec.structs.replace(config, state_dir=kafka_tenant.run_dir / "state" / "new-host")
    with _running(QuixEngine(new_host, counting_step, NoControl())):
        kafka_tenant.produce_all(_inputs(63, 21))
        assert_exactly_once(kafka_tenant.read(EVENTS, 84), 84)


def test_a_backlog_delays_no_other_partition(kafka_tenant: KafkaTenant, monkeypatch: pytest.MonkeyPatch) -> None:
    """This holds even if the backlog does not fit into the engine's memory. All of it is processed, in order."""
    monkeypatch.setattr(row_queue, "INPUT_BYTES_MAX", 100_000)
    monkeypatch.setattr(row_queue, "QUEUE_BYTES_MAX", 120_000)
    quiet = next(key for _, key, _ in _inputs(0, 7) if choose_partition(key, 3) != choose_partition(b"noisy", 3))
    keys, has_served_quiet = list[bytes](), threading.Event()

    def step(store: Store, record: Record, control: object) -> Sequence[OutputRecord]:
        if not keys:
            kafka_tenant.produce_all([(REQUESTS, quiet, b"")])
        keys.append(record.key)
        if record.key == quiet:
            has_served_quiet.set()
        has_served_quiet.wait(0.05)  # until then, each record of the backlog is expensive
        return counting_step(store, record, control)

    kafka_tenant.produce_all([(REQUESTS, b"noisy", b"%d" % number) for number in range(600)])
    with _running(QuixEngine(kafka_tenant.config(), step, NoControl())):
        records = kafka_tenant.read(EVENTS, 601)
    assert keys.index(quiet) < 150
    assert [int(body["value"]) for body in bodies(records)[b"noisy"]] == list(range(600))


def test_state_that_is_damaged_between_runs_is_read_from_the_changelog(kafka_tenant: KafkaTenant) -> None:
    """Each partition is damaged in another way, as the standby copy or the active one."""
    config, damages = kafka_tenant.config(), cycle(FILE_DAMAGES)
    for number, pattern in enumerate(("MANIFEST-*", "MANIFEST-*", "*.sst", "*", None)):
        with _running(QuixEngine(msgspec.structs.replace(config, standby=number != 3), counting_step, NoControl())):
            kafka_tenant.produce_all(_inputs(number * 7, 7))
            assert_exactly_once(kafka_tenant.read(EVENTS, number * 7 + 7), number * 7 + 7)
        for folder in _list_partition_folders(config.state_dir) if pattern else ():
            damage = next(damages)
            for path in list(folder.glob(pattern or "")):
                damage(path)
    assert 0 < len(list(config.state_dir.rglob("*.damaged"))) <= config.partitions


@pytest.mark.parametrize("kind", pick_cases(["block", "entry"], "block"))
def test_damage_that_shows_at_a_read_changes_no_output(kafka_tenant: KafkaTenant, kind: str) -> None:
    """The engine sets its files aside and ends. The next one goes on with the right state."""

    def step(store: Store, record: Record, control: object) -> Sequence[OutputRecord]:
        store.get("filler")
        store.set("filler", os.urandom(20_000))
        return counting_step(store, record, control)

    config = kafka_tenant.config()
    with _running(QuixEngine(config, step, NoControl())):
        kafka_tenant.produce_all(_inputs(0, 7))
        kafka_tenant.read(EVENTS, 7)
    for folder in _list_partition_folders(config.state_dir) if kind == "entry" else ():
        with closing(Rdict(str(folder), Options(raw_mode=True))) as db:
            for key in list(db.keys()):
                db[key] = b"?"
    for path in config.state_dir.rglob("*.sst") if kind == "block" else ():
        if path.stat().st_size > 20_000:
            with path.open("r+b") as file:
                file.seek(4_096)
                file.write(b"\xaa" * 100)
    kafka_tenant.produce_all(_inputs(7, 7))
    with pytest.raises(DamagedState):
        QuixEngine(config, step, NoControl()).run()
    with _running(QuixEngine(config, step, NoControl())):
        assert_exactly_once(kafka_tenant.read(EVENTS, 14), 14)


def _list_partition_folders(state_dir: Path) -> list[Path]:
    return sorted(file.parent for file in state_dir.rglob("CURRENT") if file.parent.name.isdigit())


@pytest.mark.campaign
def test_the_memory_for_state_does_not_grow_with_it(kafka_tenant: KafkaTenant) -> None:
    """The defaults of Quix allow 1 GiB, and 64 MiB for each partition: more than the Helm chart does."""

    def step(store: Store, record: Record, control: object) -> Sequence[OutputRecord]:
        store.set(record.value.decode(), bytes(100_000))
        return counting_step(store, record, control)

    config = kafka_tenant.config(partitions=48)  # so each has 2 MiB
    engine = QuixEngine(config, step, NoControl())
    with _running(engine):
        kafka_tenant.produce_all([(REQUESTS, b"k", b"%d" % number) for number in range(100)])
        kafka_tenant.read(EVENTS, 100)
        kafka_tenant.produce_all([(REQUESTS, b"k", b"last")])  # RocksDB empties a full buffer only at the next write
        kafka_tenant.read(EVENTS, 101)
        assert engine._app is not None
        (store,) = (store for stores in engine._app._state_manager.stores.values() for store in stores.values())
        partition: Any = store.partitions[choose_partition(b"k", 3)]
        read = partition._db.property_int_value
        until(lambda: read("rocksdb.total-sst-files-size") and read("rocksdb.size-all-mem-tables") <= 4 * 2**20)
        assert read("rocksdb.block-cache-capacity") == 64 * 2**20


def test_a_recovery_waits_for_the_last_owners_commit(kafka_tenant: KafkaTenant) -> None:
    """On several brokers a commit reaches the changelog later than the offsets. What it wrote belongs to the state."""
    late = kafka_tenant.producer(**{"transactional.id": f"{kafka_tenant.tenant}.late"})
    late.init_transactions(WAIT_SEC)
    late.begin_transaction()
    headers = {CHANGELOG_CF_MESSAGE_HEADER: b"default"}
    late.produce(
        build_changelog_name(kafka_tenant.tenant, DESK),
        b"\xfe7",
        b"\0\0\0\1kseq",
        choose_partition(b"k", 3),
        headers=headers,
    )
    late.flush(WAIT_SEC)
    kafka_tenant.produce_all([(REQUESTS, b"k", b"")])
    engine = QuixEngine(kafka_tenant.config(), counting_step, NoControl())
    with _running(engine):
        until(lambda: engine._app and engine._app._assigned_once)
        late.commit_transaction(WAIT_SEC)
        assert [body["seq"] for body in bodies(kafka_tenant.read(EVENTS, 1))[b"k"]] == [8]


def test_the_newer_of_two_processes_with_one_name_continues(kafka_tenant: KafkaTenant, begin: Begin) -> None:
    """The older process is fenced and exits, and nothing is duplicated."""
    elder = begin()
    assert elder.read_message() == "ready"
    younger = begin(state_dir=kafka_tenant.run_dir / "state" / "elsewhere")
    assert younger.read_message() == "ready"
    kafka_tenant.produce_all(_inputs(0, 100))
    assert elder.ended() == 1
    assert_exactly_once(kafka_tenant.read(EVENTS, 100), 100)


def test_a_signal_ends_a_process_cleanly(kafka_tenant: KafkaTenant, begin: Begin) -> None:
    """SIGTERM: what was processed is committed, the exit code is 0, and a successor finds nothing to repeat."""
    process = begin(interval_ms=5_000)
    kafka_tenant.produce_all(_inputs(0, 30))
    assert process.read_message() == "ready"
    process.signal(signal.SIGTERM)
    assert process.ended() == 0
    begin()
    assert_exactly_once(kafka_tenant.read(EVENTS, 30), 30)


def test_an_engine_can_compress_its_records(kafka_tenant: KafkaTenant, kafka_dir: Path) -> None:
    """The topic takes a fraction of the records' size on the broker's disk, and a reader gets them unchanged."""
    padding = b"x" * 5_000
    kafka_tenant.produce_all([(topic, key, value + padding) for topic, key, value in _inputs(0, 21)])
    with _running(QuixEngine(kafka_tenant.config(compresses=True), counting_step, NoControl())):
        records = kafka_tenant.read(EVENTS, 21)
    assert all(padding in record.value for record in records)
    segments = (kafka_dir / "kafka").resolve().rglob(f"{to_kafka_name(kafka_tenant.tenant, EVENTS)}-*/*.log")
    assert 0 < sum(segment.stat().st_size for segment in segments) < 21 * len(padding) / 4


def test_a_refused_login_ends_the_engine_at_once(kafka_tenant: KafkaTenant) -> None:
    """A wrong password is an error with a name, not an endless wait."""
    wrong = {**kafka_tenant.connection("desk"), "sasl.password": "wrong"}
    with pytest.raises(LoginRefused, match="desk"):
        QuixEngine(kafka_tenant.config(connection=wrong), counting_step, NoControl()).run()


def test_the_status_says_what_is_processed_and_what_waits(kafka_tenant: KafkaTenant) -> None:
    """Health and metrics come from one snapshot: ready, counts, the last commit, the lag per partition."""
    kafka_tenant.produce_all(_inputs(0, 21))
    world = KafkaWorld(kafka_tenant)
    world.start()
    world.outputs(EVENTS, 21)
    (engine,) = world._engines.values()
    until(lambda: engine.status.processed_count == 21)
    status = engine.status
    assert status.ready
    assert status.commit_count >= 1
    assert abs(status.committed_at_ms - time.time() * 1000) < 60_000
    assert set(status.lag_records) == {f"{topic}/{at}" for topic in DESK.inputs for at in range(3)}
    assert sum(status.lag_records.values()) == 0
    world.stop()
    assert not engine.status.ready


def test_what_nobody_waits_for_joins_the_next_commit(
    kafka_tenant: KafkaTenant, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The next input sees its state at once. Without a next input it is committed when its time is up."""

    def step(store: Store, record: Record, control: object) -> Sequence[OutputRecord]:
        outputs = counting_step(store, record, control)
        return [msgspec.structs.replace(output, can_defer=record.value == b"later") for output in outputs]

    monkeypatch.setattr(quix_application, "DEFER_SEC_MAX", 3_600.0)
    monkeypatch.setattr(quix_application, "CHECKPOINT_SEC_MAX", 3_600.0)
    with closing(KafkaWorld(kafka_tenant)) as world:
        world.start(step)
        (engine,) = world._engines.values()
        world.produce(DESK.inputs[0], b"key", b"later")
        until(lambda: engine.status.processed_count == 1)
        assert engine.status.commit_count == 0
        world.produce(DESK.inputs[0], b"key", b"now")
        assert_exactly_once(world.outputs(EVENTS, 2), 2)
        monkeypatch.setattr(quix_application, "DEFER_SEC_MAX", 0.25)
        world.produce(DESK.inputs[0], b"key", b"later")
        assert_exactly_once(world.outputs(EVENTS, 3), 3)
        until(lambda: engine.status.commit_count == 2)


class Postponing:
    """Postpones every record, and answers none unless ``is_ready``."""

    def __init__(self, *, is_ready: bool) -> None:
        self._is_ready = is_ready

    def process(self, stores: Stores, record: Record, control: object) -> None:
        Backlog(stores(b"")).append(record)

    def has_waiting(self, stores: Stores) -> bool:
        return bool(Backlog(stores(b"")))

    def resume(self, stores: Stores, partition: int, source: object) -> tuple[Record, Sequence[OutputRecord]] | None:
        if not self._is_ready or not (backlog := Backlog(stores(b""))):
            return None
        backlog.pop(record := backlog.peek()[0], 0.0)
        return record, counting_step(stores(record.key), record, None)

    def keep_only(self, partitions: set[int]) -> None:
        pass


def test_a_postponed_record_is_answered_once(kafka_tenant: KafkaTenant, monkeypatch: pytest.MonkeyPatch) -> None:
    """The state files are lost, and the first answer's transaction fails.

    Each transaction has an offset, because only then does Kafka refuse it from a process that has lost the partition.
    """
    add_offsets, offsets = Transactor.add_offsets, []

    def fail_once(transactor: Transactor, positions: Any, group: Any) -> None:
        offsets.append([position.offset for position in positions])
        if len(offsets) == 1:
            raise KafkaException(KafkaError(KafkaError.ILLEGAL_GENERATION, txn_requires_abort=True))
        add_offsets(transactor, positions, group)

    with closing(KafkaWorld(kafka_tenant)) as world:
        world.produce(DESK.inputs[0], b"key", b"later")
        world.start(Postponing(is_ready=False))
        until(lambda: world._engines["0"].status.commit_count)
        world.stop()
        world.forget()
        monkeypatch.setattr(Transactor, "add_offsets", fail_once)
        world.start(Postponing(is_ready=True))
        assert_exactly_once(world.outputs(EVENTS, 1), 1)
    assert offsets[:2] == [[1], [1]]


def test_a_position_counts_markers_and_never_passes_the_end(kafka_tenant: KafkaTenant) -> None:
    """Librdkafka's own is one too high after the end of a partition. A reader that believed it would skip a record."""
    name = to_kafka_name(kafka_tenant.tenant, "control.commands")
    options = {"group.id": "test", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 50}
    producer = kafka_tenant.producer(**{"transactional.id": f"marker-{kafka_tenant.tenant}"})
    producer.init_transactions(WAIT_SEC)
    producer.begin_transaction()
    producer.produce(name, b"value", b"key")
    producer.commit_transaction()
    positions, known, errors = Positions(), set[int](), list[Any]()
    with closing(Consumer({**kafka_tenant.connection("admin"), **options})) as consumer:
        consumer.assign([TopicPartition(name, 0, 0)])

        def has_read_the_end() -> bool:
            messages = consumer.consume(1, 0.01)
            known.update(positions.read(consumer, messages).values())
            errors.extend(message for message in messages if message.error())
            return bool(errors)

        until(has_read_the_end)
    assert max(known) <= errors[0].offset() == 2


def test_headers_that_are_no_text_do_not_end_the_engine(kafka_tenant: KafkaTenant) -> None:
    """Any writer can send a header name that is not UTF-8. The record is processed without its headers."""
    produce_poison(kafka_tenant.connection("admin"), to_kafka_name(kafka_tenant.tenant, REQUESTS), "key", "poison")
    kafka_tenant.produce_all([(REQUESTS, b"key", b"after")])
    world = KafkaWorld(kafka_tenant)
    world.start()
    records = world.outputs(EVENTS, 2)
    world.stop()
    assert [body["value"] for body in bodies(records)[b"key"]] == ["poison", "after"]
    assert records[0].headers == (("seq", b"1"), *UNREADABLE_HEADERS)


def test_expired_inputs_move_the_offset_and_keep_the_state(kafka_tenant: KafkaTenant) -> None:
    """Raw outputs are kept for 30 days; when they go, the group's offset follows, and no state is lost."""
    outputs = APPLICATIONS["outputs"]

    def step(store: Store, record: Record, control: object) -> list[OutputRecord]:
        seq = int(store.get("seq") or 0) + 1
        store.set("seq", b"%d" % seq)
        return [OutputRecord(outputs.journal, record.key, b"%d" % seq)]

    def run(count: int) -> list[int]:
        engine = QuixEngine(kafka_tenant.config(outputs), step, NoControl())
        with _running(engine):
            return [int(record.value) for record in kafka_tenant.read(outputs.journal, count)]

    kafka_tenant.produce_all([("job.outputs", b"key", b"early")] * 3)
    assert run(3) == [1, 2, 3]
    kafka_tenant.produce_all([("job.outputs", b"key", b"never read")] * 3)
    _expire(kafka_tenant, "job.outputs")
    kafka_tenant.produce_all([("job.outputs", b"key", b"late")] * 2)
    assert run(5) == [1, 2, 3, 4, 5]


def _expire(tenant: KafkaTenant, topic: str) -> None:
    """Delete all records so far, as retention does."""
    admin = AdminClient(dict(tenant.connection("admin")))
    name = to_kafka_name(tenant.tenant, topic)
    for answer in admin.delete_records([TopicPartition(name, at, -1) for at in range(3)]).values():
        answer.result()


@contextmanager
def _running(engine: QuixEngine[None]) -> Iterator[None]:
    """Runs an engine in a thread for the length of a block."""
    thread = threading.Thread(target=engine.run)
    thread.start()
    try:
        yield
    finally:
        engine.stop()
        thread.join(20)
