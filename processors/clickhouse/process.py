"""Run the projector and the audit service together in one process, and recover when ClickHouse fails.

`serve` opens ClickHouse, creates the tables, and then copies the log and answers requests. Failures are handled like
this:

    the embedded ClickHouse is damaged     `serve` sets its folder aside, and rebuilds it from the log
    the embedded ClickHouse was stuck      it is killed, and `serve_through_outages` starts a new one
    a ClickHouse server is unavailable     `serve_through_outages` hands over its share of the copy, and tries again
"""

from __future__ import annotations

import contextlib
import logging
import threading
from collections.abc import Callable, Iterator
from functools import cache, partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.processors.clickhouse.answers import AuditQueries
from sluicegate.processors.clickhouse.ddl import build_ddl
from sluicegate.processors.clickhouse.embedded import find_damage, run_embedded
from sluicegate.processors.clickhouse.projector import Projector
from sluicegate.processors.clickhouse.service import (
    AuditService,
    QueryRequest,
    Reply,
    TreeBackend,
    build_failure_reply,
)
from sluicegate.processors.clickhouse.share import Share
from sluicegate.processors.clickhouse.store import AuditStore, get_database_name
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import DamagedState, Unavailable
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import RESULTS
from sluicegate.streams.control.scopes import Loss
from sluicegate.streams.keys.logins import build_kafka_config
from sluicegate.streams.losses.check import find_loss_in, report_jobs
from sluicegate.streams.losses.copies import Copy, to_kafka_ends
from sluicegate.streams.losses.lost_grants import LostJob, fetch_last_survivors_ms
from sluicegate.streams.losses.offset_file import OffsetFile
from sluicegate.streams.process.deadline import Deadline
from sluicegate.streams.process.derived_state import set_aside

if TYPE_CHECKING:
    from pathlib import Path

    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

RETRY_SEC: Final = 10.0
REPLACE_SEC_MAX: Final = 20.0
"""How long a request waits for the ClickHouse that replaces a damaged one to start."""
FOLDER: Final = "clickhouse"
REBUILDING_FILE: Final = "rebuilding"
"""This file exists in a new embedded ClickHouse's folder until the copy has caught up with the log."""


class ClickHouseKilled(Unavailable):
    """The embedded ClickHouse was stuck and had to be killed. A new one can be started at once."""


class _LastingService:
    """The audit service of `serve`. It keeps listening while a store is replaced, and its queries wait."""

    def __init__(self, settings: Settings, tree: TreeBackend | None) -> None:
        self._settings, self._tree = settings, tree
        self._service: AuditService | None = None
        self._replaced = threading.Condition()
        self._current: tuple[AuditStore, AuditQueries] | None = None
        self._outage: Unavailable | None = None

    def listen(self) -> None:
        """Start to listen, unless the service does already. Raises as `AuditService`."""
        if self._service is None:
            self._service = AuditService(self, self._settings, self._tree)
            self._service.start()

    def answer_from(self, store: AuditStore, queries: AuditQueries) -> None:
        """Use this store from now on, and `listen`."""
        with self._replaced:
            self._current, self._outage = (store, queries), None
            self._replaced.notify_all()
        self.listen()

    def report_outage(self, error: Unavailable) -> None:
        """Answer every query with this error until the next `answer_from`."""
        with self._replaced:
            self._current, self._outage = None, error
            self._replaced.notify_all()

    def _can_answer(self) -> bool:
        return self._outage is not None or (self._current is not None and not self._current[0].is_damaged)

    def answer(self, request: QueryRequest) -> Reply:
        """Answer an authorised request. If it runs into damage, repeat it on the new store; requests only read."""
        request = msgspec.structs.replace(request, body=cache(request.body))  # the socket yields the body only once
        deadline = Deadline(REPLACE_SEC_MAX)
        while True:
            with self._replaced:
                can_answer = self._replaced.wait_for(self._can_answer, deadline.remaining_sec)
                if self._current is None:
                    starting = Unavailable("the projector is still connecting to ClickHouse; try again later")
                    return build_failure_reply(request, self._outage or starting)
                if not can_answer:
                    error = DamagedState("ClickHouse was damaged, and is being rebuilt from the log; try again later")
                    return build_failure_reply(request, error)
                store, queries = self._current
            reply = queries.answer(request)
            if reply.status == HTTPStatus.OK or not store.is_damaged:
                return reply

    def close(self) -> None:
        """Stop listening."""
        if self._service is not None:
            self._service.stop()


def serve(
    settings: Settings,
    stop: threading.Event,
    on_start: Callable[[Projector], object] = lambda _projector: None,
    service_settings: Settings | None = None,
) -> None:
    """Copy the whole log and answer queries until ``stop`` is set, as the only projector of a database.

    ``on_start`` is called with the projector before it starts to read. ``service_settings`` override where the audit
    service listens.

    A damaged embedded ClickHouse is set aside and rebuilt with a new projector. Raises ClickHouseKilled if ClickHouse
    was stuck, and passes on the errors of the store, the broker and the projector. It is always safe to call this
    function again.
    """
    with contextlib.closing(_LastingService(service_settings or settings, None)) as service:
        _serve_through_damage(settings, stop, on_start, service, None)


def _serve_through_damage(
    settings: Settings,
    stop: threading.Event,
    on_start: Callable[[Projector], object],
    service: _LastingService,
    share: Share | None,
) -> None:
    was_damaged = False
    while not stop.is_set():
        try:
            _serve_store(settings, stop, on_start, service, share)
        except DamagedState as error:
            set_aside(settings.run_dir / FOLDER, error)
            if was_damaged:  # the disk may be failing, so the caller decides when to try again
                raise
            was_damaged = True
        else:
            return


def _serve_store(
    settings: Settings,
    stop: threading.Event,
    on_start: Callable[[Projector], object],
    service: _LastingService,
    share: Share | None,
) -> None:
    """Open ClickHouse, prepare its tables, and run one projector until it stops. No DSN means the embedded one."""
    folder = settings.run_dir / FOLDER
    rebuilding = None
    if not settings.clickhouse_dsn and not (folder / "metadata").exists():
        settings.run_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        folder.mkdir(mode=0o700, exist_ok=True)
        (folder / REBUILDING_FILE).touch()
    database = get_database_name(settings.tenant)
    ddl = build_ddl(
        database, replicated=bool(settings.clickhouse_cluster), retention_days=settings.clickhouse_retention_days
    )
    with contextlib.ExitStack() as stack:
        stuck = threading.Event()
        dsn = settings.clickhouse_dsn or stack.enter_context(run_embedded(folder, database, stuck))
        store = stack.enter_context(contextlib.closing(AuditStore(dsn, database, on_overrun=stuck.set)))
        if not settings.clickhouse_dsn:
            if damage := find_damage(folder, dsn, database, reads_all=False):
                raise DamagedState(damage)
            store.find_damage = partial(find_damage, folder, dsn, database)
            rebuilding = folder / REBUILDING_FILE
        stack.enter_context(store.explain_failures())
        store.check_rights()
        store.prepare(ddl)
        connection = build_kafka_config(settings, "projector")
        store.set_retention(settings.clickhouse_retention_days)
        codec = Codec(get_registry(settings.registry_url))
        if settings.clickhouse_dsn:
            check_server(settings, store)
        offset_file = None if settings.clickhouse_dsn else OffsetFile(folder, settings.tenant)
        projector = Projector(connection, settings.tenant, store, codec, share, settings.archive_path, offset_file)
        service.answer_from(store, AuditQueries(store, projector, rebuilding))
        on_start(projector)
        if share is not None:
            stack.enter_context(share.copying())

        def was_killed() -> bool:
            return stuck.is_set() and not settings.clickhouse_dsn

        try:
            projector.run(stop, was_killed)
        finally:
            if was_killed():
                raise ClickHouseKilled("ClickHouse was killed, because a query hung or took too much memory")


def check_server(settings: Settings, store: AuditStore) -> None:
    """Pause the tenant if a ClickHouse server is ahead of the log. Raises Unavailable if its rows predate a loss."""
    ends = to_kafka_ends(settings.tenant, store.read_progress())
    if ends and (loss := find_loss_in(settings, "projector", Copy("ClickHouse", store.read_last_measured_ms(), ends))):
        known_until_ms = fetch_last_survivors_ms(settings, "projector", RESULTS, loss)
        report_jobs(settings, "projector", loss, "clickhouse", _find_lost_grants(store, known_until_ms))
        raise Unavailable(
            f"ClickHouse has rows from before the log lost records; rename the databases `{store.database}` and "
            f"`{store.raw_database}` to keep them as evidence, and create them again with `sluicegate clickhouse plan`"
        )


def find_grants_in_evidence(settings: Settings, loss: Loss, folder: Path) -> Iterator[LostJob]:
    """Yield the jobs with a lost grant in the data folder of an embedded ClickHouse that was kept as evidence.

    Raises OSError if ClickHouse cannot read the folder, and Unavailable if Kafka does not answer.
    """
    database = get_database_name(settings.tenant)
    known_until_ms = fetch_last_survivors_ms(settings, "projector", RESULTS, loss)
    try:
        with run_embedded(folder, database) as dsn, contextlib.closing(AuditStore(dsn, database)) as store:
            yield from _find_lost_grants(store, known_until_ms)
    except Unavailable as error:  # trying again would not help, and the projector must still start
        raise OSError(str(error)) from error


def _find_lost_grants(store: AuditStore, known_until_ms: dict[int, int]) -> Iterator[LostJob]:
    with store.explain_failures():
        for partition, at_ms in known_until_ms.items():
            yield from (LostJob(*names) for names in store.list_granted_after(partition, at_ms))


def serve_through_outages(
    settings: Settings,
    stop: threading.Event,
    on_start: Callable[[Projector], object],
    on_outage: Callable[[], object],
    tree: TreeBackend | None,
    share: Share | None = None,
) -> None:
    """Like `serve`, but if a server is unavailable or ClickHouse was killed, call ``on_outage``, wait and start again.

    This is what `sluicegate run projector` does. It copies the partitions of ``share``, and ``tree`` answers requests
    for proofs. This process also signs the Merkle tree. If it exited or stopped listening to other projectors, anybody
    who can stop ClickHouse could stop the checkpoints.
    """
    with contextlib.closing(_LastingService(settings, tree)) as service:
        while not stop.is_set():
            try:
                if settings.clickhouse_dsn:
                    service.listen()
                _serve_through_damage(settings, stop, on_start, service, share)
            except Unavailable as error:
                if not settings.clickhouse_dsn and not isinstance(error, ClickHouseKilled):
                    raise
                log.error("the log is not copied to ClickHouse for now: %s", error)  # noqa: TRY400  # it says what to do
                service.report_outage(error)
                on_outage()
                stop.wait(RETRY_SEC)
