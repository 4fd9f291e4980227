"""Regularly archive the topics that Kafka deletes by age, so that `sluicegate verify` still has every input.

The schedule runs as a thread of the projector. The projector may already read every topic, so no further process or
login is needed. Several projectors share one archive, and each adds the partitions that it owns.

Only the command `sluicegate archive` copies the topics that Kafka keeps forever. The schedule also leaves out the
content of raw outputs, which must not be kept for longer than their topic keeps them.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Final, Protocol

from prometheus_client import Gauge

from sluicegate.schemas.errors import SluicegateError
from sluicegate.streams.log.archiving import archive_log
from sluicegate.streams.log.segments import ArchiveInUse, SegmentArchive
from sluicegate.streams.process.metrics import get_metrics
from sluicegate.streams.process.threads import start_thread, stop_on_exit

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

STAMP_FILE: Final = ".scheduled"
"""This file is touched after each complete run, so that the schedule survives a restart.

With several projectors, each partition number has such a file, which ends in that number.
"""
CHECK_EVERY_SEC: Final = 2.0
"""How often to check whether a run is due. After a machine has slept for weeks, Kafka may delete at any moment."""
RETRY_SEC: Final = 60.0
STOP_SEC_MAX: Final = 2.0
"""How long a stopping process waits for a run. The next run resumes after the last complete segment."""


class OwnedPartitions(Protocol):
    """The partitions that one of several projectors owns."""

    owned: frozenset[int]

    def get_number(self, partition: int) -> int:
        """Return the number under which a partition is owned."""


class ArchiveSchedule:
    """Adds to the archive of a tenant every `archive_every_sec`, as the Kafka login ``user``.

    With a ``share``, it archives only those partitions.
    """

    def __init__(self, settings: Settings, user: str, share: OwnedPartitions | None = None) -> None:
        self._settings, self._user, self._share = settings, user, share

    def _list_stamps(self) -> dict[int | None, Path]:
        """Return the stamp file of each owned partition number. The key None stands for all partitions."""
        folder = self._settings.archive_path
        if self._share is None:
            return {None: folder / STAMP_FILE}
        return {number: folder / f"{STAMP_FILE}.{number}" for number in self._share.owned}

    def is_due(self) -> bool:
        """Whether no run has succeeded within the interval."""
        try:
            ages_sec = [time.time() - stamp.stat().st_mtime for stamp in self._list_stamps().values()]
        except OSError:
            return True
        return any(abs(age_sec) >= self._settings.archive_every_sec for age_sec in ages_sec)  # clocks can be set back

    def run_if_due(self) -> None:
        """Archive, if it is time. A failure is logged, and the run stays due."""
        stamps = self._list_stamps()
        if not stamps or not self.is_due():
            return

        def is_wanted(partition: int) -> bool:
            return self._share is None or self._share.get_number(partition) in stamps

        folder = self._settings.archive_path
        try:
            with SegmentArchive.open_for_append(folder) as segments:
                run = archive_log(self._settings, segments, user=self._user, only_expiring=True, is_wanted=is_wanted)
            for stamp in stamps.values():
                stamp.touch()
        except ArchiveInUse:  # several projectors take turns
            log.info("waiting for another process that is archiving to `%s`", folder)
            return
        except (SluicegateError, OSError) as error:
            log.error("cannot archive to `%s`: %s", folder, error)  # noqa: TRY400  # its text says what to do
            return
        log.info("archived %s records in `%s`", run.records, folder)
        for offsets in run.lost:
            log.error("Kafka deleted %s before it was archived; `verify` will report it", offsets)


@contextmanager
def archiving_on_schedule(settings: Settings, user: str, share: OwnedPartitions | None = None) -> Iterator[None]:
    """Run the schedule in a thread during a ``with`` block, unless `archive_every_sec` is 0."""
    if not settings.archive_every_sec:
        yield
        return
    schedule, stop = ArchiveSchedule(settings, user, share), threading.Event()
    _due_gauge(user).set_function(schedule.is_due)  # so the alert also fires if the thread hangs or has ended

    def keep_schedule() -> None:
        while not stop.is_set():
            schedule.run_if_due()
            stop.wait(RETRY_SEC if schedule.is_due() else CHECK_EVERY_SEC)

    thread = start_thread("archive", keep_schedule)
    with stop_on_exit(thread, stop, STOP_SEC_MAX):
        yield


@cache
def _due_gauge(service: str) -> Gauge:
    return Gauge(
        "sluicegate_archive_due",
        "1 while a scheduled run of the archive has not succeeded.",
        registry=get_metrics(service),
    )
