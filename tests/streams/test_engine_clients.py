"""The control reader and the transactor, on a real broker."""

from __future__ import annotations

import gc
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from sluicegate.schemas.errors import (
    InvariantBroken,
    LoginRefused,
    RecordTooLarge,
    StaleControl,
    Unavailable,
)
from sluicegate.streams.contract.engine import RECORD_BYTES_MAX, OutputRecord, Record
from sluicegate.streams.contract.topics import COMMANDS, SNAPSHOTS, to_kafka_name
from sluicegate.streams.control.reader import ControlConfig, ControlReader
from sluicegate.streams.kafka.client import NotPermitted
from sluicegate.streams.kafka.connection import await_broker, is_login_refused
from sluicegate.streams.kafka.transact import NothingWritten, ProducerFenced, Transactor
from tests.support.engines.engine_processes import END_TXN, Proxy
from tests.support.engines.engine_worlds import KafkaTenant
from tests.support.waiting import WAIT_SEC, until

pytestmark = [pytest.mark.kafka, pytest.mark.system]

State = tuple[str, ...]
STARTS = "job.starts"


def _fold(state: State, record: Record) -> State:
    return (*state, record.value.decode())


def _complete(state: State) -> bool:
    """Whatever is activated was published."""
    return all(output.removeprefix("activate ") in state for output in state if output.startswith("activate "))


Make = Callable[..., ControlReader[State]]


@pytest.fixture
def reader(kafka_tenant: KafkaTenant) -> Iterator[Make]:
    """Makes readers for the gate, and ends them with the test."""
    control_readers: list[ControlReader[State]] = []

    def make(acknowledge: Any = None, is_refusal: Any = None, **changes: Any) -> ControlReader[State]:
        reply: dict[str, Any] = {
            "connection": kafka_tenant.connection("gate"),
            "wait_sec_max": 20.0,
            "age_ms_max": 2_000,
        }
        config = ControlConfig(user="gate", instance="0", tenant=kafka_tenant.tenant, **{**reply, **changes})
        begun: State = ()
        control_reader = ControlReader(
            config, _fold, begun, complete=_complete, acknowledge=acknowledge, is_refusal=is_refusal
        )
        control_readers.append(control_reader)
        control_reader.start()
        return control_reader

    yield make
    for control_reader in control_readers:
        control_reader.stop()


@pytest.fixture
def proxy(kafka_tenant: KafkaTenant) -> Iterator[Proxy]:
    proxy = Proxy(kafka_tenant.connection("gate")["bootstrap.servers"])
    yield proxy
    proxy.close()


def _command(tenant: KafkaTenant, text: str, topic: str = COMMANDS) -> None:
    tenant.produce_all([(topic, b"scope", text.encode())])


def test_nothing_is_judged_before_the_first_full_read(kafka_tenant: KafkaTenant, reader: Make) -> None:
    """The first answer already holds every command that was in the log."""
    for number in range(5):
        _command(kafka_tenant, f"pause {number}")
    assert reader().current() == tuple(f"pause {number}" for number in range(5))


def test_a_long_first_read_is_waited_for(
    kafka_tenant: KafkaTenant, reader: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Logins make the topic long. While the reader makes progress, it may take longer than one timeout."""
    read: list[Record] = []

    def slowly(state: State, record: Record) -> None:
        read.append(record)
        threading.Event().wait(0.05)  # whoever waits looks at the clock meanwhile

    monkeypatch.setattr("sluicegate.streams.control.reader._clock", lambda: time.monotonic() + 5 * len(read))
    kafka_tenant.produce_all([(COMMANDS, b"scope", b"pause")] * 6)
    assert len(reader(slowly).current()) == 6


def test_quiet_topics_stay_fresh(reader: Make) -> None:
    """Even without commands, the state is confirmed regularly."""
    control_reader = reader(age_ms_max=500)
    assert control_reader.current() == ()
    confirmed = control_reader._fresh_until
    until(lambda: control_reader._fresh_until > confirmed)
    assert control_reader.current() == ()
    assert control_reader.age_ms < 500


@pytest.mark.smoke
def test_a_reader_that_is_behind_does_not_replace_its_consumer_forever(
    kafka_tenant: KafkaTenant, reader: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The second command of a tenant arrived while the reader changed to long fetches, and was never read."""
    create, created = ControlReader._create_consumer, list[int]()

    def create_after_a_command(self: ControlReader[State], fetch_wait_ms: int) -> Consumer:
        if len(created) == 1:
            _command(kafka_tenant, "pause")
        created.append(fetch_wait_ms)
        return create(self, fetch_wait_ms)

    monkeypatch.setattr(ControlReader, "_create_consumer", create_after_a_command)
    _command(kafka_tenant, "v1", SNAPSHOTS)
    _command(kafka_tenant, "activate v1")
    control_reader = reader()
    until(lambda: len(created) > 1)
    assert control_reader.refresh() == ("v1", "activate v1", "pause")


def test_a_command_applies_within_the_control_age(kafka_tenant: KafkaTenant, reader: Make) -> None:
    """A call to `current` made more than the control age after a command includes that command."""
    control_reader = reader(age_ms_max=5_000)
    control_reader.current()
    _command(kafka_tenant, "pause")
    written = asked = time.monotonic()
    while control_reader.current() != ("pause",):
        assert asked - written < 5.0
        threading.Event().wait(0.05)
        asked = time.monotonic()


def test_a_renewed_state_has_what_was_written_before_it_was_asked_for(kafka_tenant: KafkaTenant, reader: Make) -> None:
    """`current` may be as old as the control age. `refresh` always includes the newest command."""
    control_reader = reader(age_ms_max=60_000)
    assert control_reader.current() == ()
    _command(kafka_tenant, "pause")
    assert control_reader.refresh() == ("pause",)


def test_commands_in_a_transaction_do_not_hold_the_reader_up(kafka_tenant: KafkaTenant, reader: Make) -> None:
    """A transaction marker takes an offset that has no record. The reader still reaches the end."""
    transactor = Transactor(kafka_tenant.connection("admin"), "test-control", tenant=kafka_tenant.tenant)
    transactor.commit([OutputRecord(SNAPSHOTS, b"s1", b"s1"), OutputRecord(COMMANDS, b"everything", b"activate s1")])
    assert reader().current() == ("s1", "activate s1")


def test_a_snapshot_that_has_not_arrived_is_waited_for(kafka_tenant: KafkaTenant, reader: Make) -> None:
    """A command may name a snapshot that is still on its way; until it is there nothing is judged."""
    _command(kafka_tenant, "activate s1")
    control_reader = reader(wait_sec_max=0.5)
    until(lambda: control_reader._caught_up)
    with pytest.raises(StaleControl, match="snapshot"):
        control_reader.current()
    _command(kafka_tenant, "s1", SNAPSHOTS)
    until(lambda: control_reader.age_ms < 2_000)
    assert set(control_reader.current()) == {"activate s1", "s1"}


def test_a_broker_that_does_not_answer_makes_control_stale(
    kafka_tenant: KafkaTenant, reader: Make, proxy: Proxy
) -> None:
    """A reader that cannot fetch the end offset first waits and then raises `StaleControl`."""
    through = {**kafka_tenant.connection("gate"), "bootstrap.servers": proxy.address}
    control_reader = reader(connection=through, age_ms_max=500, wait_sec_max=1.5)
    assert control_reader.current() == ()
    proxy.freeze()
    until(lambda: control_reader.age_ms > 500)
    with pytest.raises(StaleControl, match="does not answer"):
        control_reader.current()
    proxy.thaw()
    until(lambda: control_reader.age_ms < 500)
    assert control_reader.current() == ()


def test_each_command_is_acknowledged_once_it_applies(kafka_tenant: KafkaTenant, reader: Make) -> None:
    """Of the commands that exist at startup, only the last is acknowledged. Each later one is, in order."""

    def acknowledge(state: State, record: Record) -> OutputRecord:
        return OutputRecord("job.decisions", b"gate/0", b"%d %d" % (record.offset, len(state)))

    _command(kafka_tenant, "old")
    _command(kafka_tenant, "last")
    control_reader = reader(acknowledge)
    control_reader.current()
    _command(kafka_tenant, "new")
    _command(kafka_tenant, "newer")
    records = kafka_tenant.read("job.decisions", 3)
    assert [record.value for record in records] == [b"1 2", b"2 3", b"3 4"]
    assert {record.key for record in records} == {b"gate/0"}


def test_a_refusal_is_also_acknowledged_if_its_command_was_written_before_the_start(
    kafka_tenant: KafkaTenant, reader: Make
) -> None:
    """Otherwise auditors' views could not tell a forged command from one that took effect while no gate ran."""

    def acknowledge(state: State, record: Record) -> OutputRecord:
        return OutputRecord("job.decisions", b"gate/0", record.value)

    for command in ("old", "forged", "older than the last", "last"):
        _command(kafka_tenant, command)
    reader(acknowledge, lambda state: state[-1] == "forged").current()
    _command(kafka_tenant, "new")
    assert [record.value for record in kafka_tenant.read("job.decisions", 2)][:2] == [b"forged", b"last"]


def test_deleted_commands_end_the_reader(kafka_tenant: KafkaTenant, reader: Make) -> None:
    """A truncated log of commands may hide a pause, so the reader raises an error."""
    _command(kafka_tenant, "pause")
    earlier_reader = reader()
    earlier_reader.current()
    admin = AdminClient(dict(kafka_tenant.connection("admin")))
    name = to_kafka_name(kafka_tenant.tenant, COMMANDS)
    for answer in admin.delete_records([TopicPartition(name, 0, -1)]).values():
        answer.result()
    with pytest.raises(InvariantBroken, match="deleted"):
        reader().current()
    with pytest.raises(InvariantBroken, match="deleted"):
        until(lambda: earlier_reader.latest is None)


def test_stopping_a_reader_wakes_its_waiters(kafka_tenant: KafkaTenant, reader: Make) -> None:
    """A process that stops does not wait for a control state that will never come."""
    _command(kafka_tenant, "activate s1")
    control_reader = reader()
    raised: list[Exception] = []

    def ask() -> None:
        try:
            control_reader.current()
        except StaleControl as exc:
            raised.append(exc)

    thread = threading.Thread(target=ask)
    thread.start()
    control_reader.stop()
    thread.join(10)
    assert len(raised) == 1


def test_asking_for_fresh_control_costs_little(reader: Make) -> None:
    """`current` is called before each record, so it must only read the clock and not call the broker."""
    control_reader = reader(age_ms_max=5_000)
    control_reader.current()
    look = min(_timed(time.monotonic) for _ in range(20))
    assert min(_timed(control_reader.current) for _ in range(20)) < 100 * look


def _timed(call: Callable[[], object]) -> float:
    begun = time.perf_counter()
    for _ in range(1_000):
        call()
    return time.perf_counter() - begun


@pytest.fixture
def transactor(kafka_tenant: KafkaTenant) -> Transactor:
    return _transactor(kafka_tenant)


def _transactor(tenant: KafkaTenant, **changes: str) -> Transactor:
    connection = {**tenant.connection("worker.default"), **changes}
    return Transactor(connection, to_kafka_name(tenant.tenant, "worker.default.0"), tenant=tenant.tenant)


def test_records_and_offsets_are_written_together(kafka_tenant: KafkaTenant, transactor: Transactor) -> None:
    """One commit writes all records, moves the group's offset, and tells where and when each was appended."""
    consumer = Consumer(
        {**kafka_tenant.connection("worker.default"), "group.id": to_kafka_name(kafka_tenant.tenant, "worker.default")}
    )
    grant = TopicPartition(to_kafka_name(kafka_tenant.tenant, "job.grants.default"), 0, 5)
    written = transactor.commit(
        [OutputRecord(STARTS, b"a", b"1"), OutputRecord(STARTS, b"b", b"2")],
        [grant],
        consumer.consumer_group_metadata(),
    )
    records = {record.value: record for record in kafka_tenant.read(STARTS, 2)}
    for at, value in zip(written, (b"1", b"2"), strict=True):
        record = records[value]
        assert (at.topic, at.partition, at.offset) == (STARTS, record.partition, record.offset)
        assert at.timestamp_ms == record.timestamp_ms
    (committed,) = consumer.committed([grant], timeout=10)
    consumer.close()
    assert committed.offset == 5


def test_the_newer_transactor_fences_the_older(kafka_tenant: KafkaTenant, transactor: Transactor) -> None:
    """Of two workers with one name, the older can no longer write."""
    transactor.commit([OutputRecord(STARTS, b"a", b"1")])
    younger = _transactor(kafka_tenant)
    with pytest.raises(ProducerFenced, match="another process uses the name"):
        transactor.commit([OutputRecord(STARTS, b"a", b"zombie")])
    with pytest.raises(ProducerFenced):
        transactor.commit([OutputRecord(STARTS, b"a", b"zombie")])
    younger.commit([OutputRecord(STARTS, b"a", b"2")])
    assert [record.value for record in kafka_tenant.read(STARTS, 2)] == [b"1", b"2"]


def test_what_the_acls_forbid_is_not_written(transactor: Transactor, kafka_tenant: KafkaTenant) -> None:
    """A worker that writes a decision gets `NotPermitted`, and nothing of the transaction is in the log."""
    for _ in range(2):  # the second time the producer knows the topic, and refuses the call itself
        with pytest.raises(NotPermitted):
            transactor.commit([OutputRecord(STARTS, b"a", b"1"), OutputRecord("job.decisions", b"a", b"forged")])
    transactor.commit([OutputRecord(STARTS, b"a", b"2")])
    assert [record.value for record in kafka_tenant.read(STARTS, 1)] == [b"2"]
    assert kafka_tenant.read("job.decisions", 0) == []


def test_an_offset_commit_by_a_former_member_aborts_the_transaction(
    transactor: Transactor, kafka_tenant: KafkaTenant
) -> None:
    """A member that has lost its place in the group commits nothing: neither offsets nor records."""
    group = {
        **kafka_tenant.connection("worker.default"),
        "group.id": to_kafka_name(kafka_tenant.tenant, "worker.default"),
    }
    consumer = Consumer({**group, "group.instance.id": "lost"})
    stale = consumer.consumer_group_metadata()
    member = Consumer(group)
    member.subscribe([to_kafka_name(kafka_tenant.tenant, "job.grants.default")])
    until(lambda: member.poll(0.1) is not None or len(member.assignment()) > 0)
    grant = TopicPartition(to_kafka_name(kafka_tenant.tenant, "job.grants.default"), 0, 5)
    with pytest.raises(NothingWritten):
        transactor.commit([OutputRecord(STARTS, b"a", b"1")], [grant], stale)
    member.close()
    consumer.close()
    transactor.commit([OutputRecord(STARTS, b"a", b"2")])
    assert [record.value for record in kafka_tenant.read(STARTS, 1)] == [b"2"]


def test_a_record_above_the_limit_is_refused_before_anything_is_written(transactor: Transactor) -> None:
    """Size is checked before the transaction begins."""
    with pytest.raises(RecordTooLarge):
        transactor.commit([OutputRecord(STARTS, b"a", b"1"), OutputRecord(STARTS, b"a", b"x" * (RECORD_BYTES_MAX + 1))])
    assert len(transactor.commit([OutputRecord(STARTS, b"a", b"1")])) == 1


@pytest.mark.parametrize("cut", [True, False], ids=["connection lost", "timed out"])
def test_a_late_commit_does_not_commit_half_of_the_next(kafka_tenant: KafkaTenant, proxy: Proxy, cut: bool) -> None:
    """Librdkafka retries a commit silently. The first request then arrives during the next transaction."""
    through = {**kafka_tenant.connection("worker.default"), "bootstrap.servers": proxy.address}
    name = to_kafka_name(kafka_tenant.tenant, "worker.default.0")
    transactor = Transactor(through, name, tenant=kafka_tenant.tenant, options={"socket.timeout.ms": 1_000})

    def half(producer: Producer) -> None:
        producer.produce(to_kafka_name(kafka_tenant.tenant, STARTS), b"half", b"a")
        transactor.flush()
        proxy.release()
        raise KafkaException(KafkaError(KafkaError._FAIL, "the other half"))

    proxy.hold_next(END_TXN, cut=cut)
    transactor.commit([OutputRecord(STARTS, b"a", b"1")])
    assert transactor._try_init_transactions(WAIT_SEC)
    with pytest.raises(NothingWritten, match="the other half"):
        transactor.transact(half)
    assert transactor._try_init_transactions(WAIT_SEC)
    transactor.commit([OutputRecord(STARTS, b"a", b"2")])
    assert [record.value for record in kafka_tenant.read(STARTS, 2)] == [b"1", b"2"]


def test_a_replaced_producer_is_freed(kafka_tenant: KafkaTenant, proxy: Proxy) -> None:
    """Otherwise each failure of a broker leaves threads and connections behind, and they keep retrying."""

    def count_producers() -> int:
        return sum(issubclass(type(candidate), Producer) for candidate in gc.get_objects())

    def fail_while_frozen(producer: Producer) -> None:
        proxy.freeze()
        raise KafkaException(KafkaError(KafkaError._FAIL, "no answer"))

    through = {**kafka_tenant.connection("worker.default"), "bootstrap.servers": proxy.address}
    transactor = Transactor(through, to_kafka_name(kafka_tenant.tenant, "worker.default.0"), timeout_ms=1_000)
    before = count_producers()
    with pytest.MonkeyPatch.context() as patch, pytest.raises(NothingWritten):  # noqa: PT012
        patch.setattr(transactor, "_has_lost_connection", lambda: True)
        transactor.transact(fail_while_frozen)
    proxy.thaw()
    assert count_producers() <= before


def test_a_wrong_password_is_reported_at_once(kafka_tenant: KafkaTenant) -> None:
    """The error names the refused login."""
    with pytest.raises(LoginRefused, match=r"worker\.default"):
        _transactor(kafka_tenant, **{"sasl.password": "wrong"})


def test_an_unreachable_broker_is_reported_with_its_address() -> None:
    """Nothing listens on that port."""
    with pytest.raises(Unavailable, match=r"127\.0\.0\.1:1"):
        await_broker({"bootstrap.servers": "127.0.0.1:1"}, wait_sec=0.1)


@pytest.mark.parametrize(
    ("text", "refused"),
    [
        ("SASL authentication error: Authentication failed during authentication due to invalid credentials", True),
        ("Local: Authentication failure", True),
        ("SASL SCRAM-SHA-256 mechanism handshake failed: Local: Broker transport failure: broker's supported", False),
        ("SaslAuthenticateRequest failed: Local: Timed out", False),
    ],
)
def test_an_interrupted_handshake_is_not_a_refused_login(text: str, refused: bool) -> None:
    """Under load, a connection can close during its handshake. That is not a wrong password."""
    assert is_login_refused(KafkaError(KafkaError._AUTHENTICATION, text)) is refused
