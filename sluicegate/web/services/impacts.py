"""Impact reports for the page: one at a time, each in a process of its own, so that pages stay fast and small."""

from __future__ import annotations

import logging
import os
import subprocess
import sys
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.infra.supervisor import settings_environment
from sluicegate.policies.rules.actions import remember
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import SluicegateError, Unavailable
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.web.site.language import N_
from sluicegate.web.site.publishing import Impact, Report

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)
REPORTS_MAX: Final = 8
KEPT_MS: Final = 3_600_000
WORK_SEC_MAX: Final = 180
BROKEN: Final = N_("the report could not be made; the log of the page says why")


class Impacts:
    """The newest reports by the digest of their policy. ``work`` makes one, or raises SluicegateError."""

    def __init__(self, work: Callable[[Bundle], Report]) -> None:
        self._work, self._lock = work, threading.Lock()
        self._known: dict[str, Impact] = {}

    def of(self, bundle: Bundle, *, again: bool = False) -> Impact:
        """How far the report is. There is no queue: whoever is told to wait asks again."""
        digest = bundle.snapshot_digest
        with self._lock:
            known = self._known.get(digest)
            if known is not None and (known.state == "running" or not (again or now_ms() - known.as_of_ms > KEPT_MS)):
                return known
            self._known.pop(digest, None)
            if any(each.state == "running" for each in self._known.values()):
                return Impact("waiting")
            begun = Impact("running", now_ms())
            threading.Thread(target=self._run, args=(bundle, begun.as_of_ms), name="impact", daemon=True).start()
            return remember(self._known, digest, begun, REPORTS_MAX)

    def _run(self, bundle: Bundle, as_of_ms: int) -> None:
        found = Impact("failed", as_of_ms, error=BROKEN)
        try:
            found = Impact("done", as_of_ms, self._work(bundle))
        except SluicegateError as error:
            found = Impact("failed", as_of_ms, error=str(error))
        finally:
            with self._lock:
                self._known[bundle.snapshot_digest] = found


def report_apart(settings: Settings, bundle: Bundle) -> Report:
    """The report from `sluicegate.web.services.replay`. Raises Unavailable, at the latest after `WORK_SEC_MAX`."""
    try:
        done = subprocess.run(
            [sys.executable, "-P", "-m", "sluicegate.web.services.replay", str(os.getpid())],
            input=msgspec.json.encode(dict(bundle.documents)),
            env={**os.environ, **settings_environment(settings)},
            capture_output=True,
            timeout=WORK_SEC_MAX,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise Unavailable(N_("the report took too long; make it on the command line")) from None
    if done.returncode:
        log.warning("an impact report failed: %s", done.stderr[-2_000:].decode(errors="replace"))
        raise Unavailable(done.stdout[:400].decode(errors="replace") or BROKEN)
    return from_json(done.stdout, Report)
