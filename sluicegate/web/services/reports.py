"""Run reports on the log in the background, and cache their results.

A report can take minutes and much memory, so it runs in a child process (`replay.py`), and no page waits for it. A page
asks for the status again until the report is there:

    runner.get_or_start(bundle).state    # "running"
    runner.get_or_start(other).state     # "waiting", because a runner makes one report at a time
    runner.get_or_start(bundle).state    # later: "done" or "failed"
"""

from __future__ import annotations

import logging
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Hashable
from operator import attrgetter
from typing import TYPE_CHECKING, Final, Generic, TypeVar

import msgspec

from sluicegate.policies.rules.actions import put_in_cache
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import SluicegateError, Unavailable
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.process.threads import start_thread
from sluicegate.streams.settings import settings_to_env
from sluicegate.web.site.language import N_
from sluicegate.web.site.publishing import AuditPeriod, R, ReportStatus

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)
Q = TypeVar("Q")
REPORTS_MAX: Final = 8
REPORT_TTL_MS: Final = 3_600_000
REPORT_TIMEOUT_SEC: Final = 180
REPORT_FAILED: Final = N_("the report could not be made; the log of the web UI says why")


class ReportRunner(Generic[Q, R]):
    """Runs reports and caches the newest by the key of their subject, which is by default a policy's digest.

    ``build_report`` may raise SluicegateError.
    """

    def __init__(
        self, build_report: Callable[[Q], R], get_key: Callable[[Q], Hashable] = attrgetter("snapshot_digest")
    ) -> None:
        self._build_report, self._get_key, self._lock = build_report, get_key, threading.Lock()
        self._statuses: dict[Hashable, ReportStatus[R]] = {}

    def get_or_start(self, subject: Q, *, refresh: bool = False) -> ReportStatus[R]:
        """Return the report's status, starting it if needed. There is no queue: after `waiting`, call again."""
        key = self._get_key(subject)
        with self._lock:
            cached = self._statuses.get(key)
            if cached is not None:
                if cached.state == "running":
                    return cached
                if not refresh and now_ms() - cached.as_of_ms <= REPORT_TTL_MS:
                    return cached
            self._statuses.pop(key, None)
            if any(status.state == "running" for status in self._statuses.values()):
                return ReportStatus("waiting")
            started: ReportStatus[R] = ReportStatus("running", now_ms())
            start_thread("impact", self._run, subject, started.as_of_ms)
            return put_in_cache(self._statuses, key, started, REPORTS_MAX)

    def _run(self, subject: Q, as_of_ms: int) -> None:
        status: ReportStatus[R] = ReportStatus("failed", as_of_ms, error=REPORT_FAILED)
        try:
            status = ReportStatus("done", as_of_ms, self._build_report(subject))
        except SluicegateError as error:
            status = ReportStatus("failed", as_of_ms, error=str(error))
        finally:
            with self._lock:
                self._statuses[self._get_key(subject)] = status


def run_report_process(settings: Settings, kind: type[R], subject: Bundle | AuditPeriod) -> R:
    """Run `sluicegate.web.services.replay`. Raises Unavailable, at the latest after `REPORT_TIMEOUT_SEC`."""
    try:
        process = subprocess.run(
            [sys.executable, "-P", "-m", "sluicegate.web.services.replay", str(os.getpid()), kind.__name__],
            input=msgspec.json.encode(subject if isinstance(subject, AuditPeriod) else dict(subject.documents)),
            env={**os.environ, **settings_to_env(settings)},
            capture_output=True,
            timeout=REPORT_TIMEOUT_SEC,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise Unavailable(N_("the report took too long; run it on the command line")) from None
    if process.returncode:
        log.warning("a report failed: %s", process.stderr[-2_000:].decode(errors="replace"))
        raise Unavailable(process.stdout[:400].decode(errors="replace") or REPORT_FAILED)
    return from_json(process.stdout, kind)
