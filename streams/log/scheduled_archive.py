"""Regularly archive the topics that Kafka deletes by age, so that `sluicegate verify` still has every input.

The schedule runs as a thread of the projector. The projector may already read every topic, so no further process or
login is needed.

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
from typing import TYPE_CHECKING, Final

from prometheus_client import Gauge

from sluicegate.schemas.errors import SluicegateError
from sluicegate.streams.log.archiving import archive_log
from sluicegate.streams.log.segments import SegmentArchive
from sluicegate.streams.process.metrics import get_metrics

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

STAMP_FILE: Final = ".scheduled"
"""This file is touched after each complete run, so that the schedule survives a restart."""
CHECK_EVERY_SEC: Final = 2.0
"""How often to check whether a run is due. After a machine has slept for weeks, Kafka may delete at any moment."""
RETRY_SEC: Final = 60.0
STOP_SEC_MAX: Final = 2.0
"""How long a stopping process waits for a run. The next run resumes after the last complete segment."""


class ArchiveSchedule:
    """Adds to the archive of a tenant every `archive_every_sec`, as the Kafka login ``user``."""

    def __init__(self, settings: Settings, user: str) -> None:
        self._settings, self._user = settings, user
        self._stamp = settings.archive_path / STAMP_FILE

    def is_due(self) -> bool:
        """Whether no run has succeeded within the interval."""
        try:
            age_sec = time.time() - self._stamp.stat().st_mtime
        except OSError:
            return True
        return abs(age_sec) >= self._settings.archive_every_sec  # the clock may have been set back

    def run_if_due(self) -> None:
        """Archive, if it is time. A failure is logged, and the run stays due."""
        if not self.is_due():
            return
        folder = self._settings.archive_path
        try:
            with SegmentArchive.open_for_append(folder) as segments:
                run = archive_log(self._settings, segments, user=self._user, only_expiring=True)
            self._stamp.touch()
        except (SluicegateError, OSError) as error:
            log.error("cannot archive to `%s`: %s", folder, error)  # noqa: TRY400  # its text says what to do
            return
        log.info("archived %s records in `%s`", run.records, folder)
        for offsets in run.lost:
            log.error("Kafka deleted %s before it was archived; `verify` will report it", offsets)


@contextmanager
def archiving_on_schedule(settings: Settings, user: str) -> Iterator[None]:
    """Run the schedule in a thread during a ``with`` block, unless `archive_every_sec` is 0."""
    if not settings.archive_every_sec:
        yield
        return
    schedule, stop = ArchiveSchedule(settings, user), threading.Event()
    _due_gauge(user).set_function(schedule.is_due)  # so the alert also fires if the thread hangs or has ended

    def keep_schedule() -> None:
        while not stop.is_set():
            schedule.run_if_due()
            stop.wait(RETRY_SEC if schedule.is_due() else CHECK_EVERY_SEC)

    thread = threading.Thread(target=keep_schedule, name="archive", daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join(STOP_SEC_MAX)


@cache
def _due_gauge(service: str) -> Gauge:
    return Gauge(
        "sluicegate_archive_due",
        "1 while a scheduled run of the archive has not succeeded.",
        registry=get_metrics(service),
    )
