"""The checks that `sluicegate up` runs once a second to recover from a stopped Kafka or a full disk.

If the embedded Kafka has stopped, it is started again. If the disk is full, no process is restarted until there is free
space again. Then the embedded Kafka is restarted too, and so is every service that has exited meanwhile.
"""

from __future__ import annotations

import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from sluicegate.admin.agent_logins import create_requested_logins
from sluicegate.admin.tokens import publish_pending_tokens
from sluicegate.schemas.errors import SluicegateError
from sluicegate.streams.process.derived_state import delete_old_copies
from sluicegate.streams.process.disk import ROOM_BYTES, describe_full_disk, is_disk_full, measure_free_bytes
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.admin.prepare import PreparedTenant
    from sluicegate.cli.output import Output
    from sluicegate.infra.supervisor import Supervisor

RETRY_SEC: Final = 5.0
CLEAN_EVERY_SEC: Final = 3_600.0
RESERVE_FILE: Final = "run/reserve"
RESERVE_BYTES: Final = 64 * 1024
"""This file is deleted when the disk is full, so that the log of `up` has room to say so."""


class Upkeep:
    """Keeps a tenant running. Only the main thread of `up` uses it."""

    def __init__(self, out: Output, prepared: PreparedTenant, supervisor: Supervisor, operator: str) -> None:
        self._out, self._supervisor, self._operator = out, supervisor, operator
        self._settings, self._broker, self._run_dir = prepared.settings, prepared.broker, prepared.settings.run_dir
        self._waits_for_disk_space = False
        self._clean_at = time.monotonic() + CLEAN_EVERY_SEC
        self._make_reserve()

    def run_once(self) -> None:
        """Do what is due. An error is printed, and the next call tries again."""
        try:
            self._watch_disk()
            if self._waits_for_disk_space:
                return
            if self._broker is not None and not self._broker.running:
                self._out.note("Kafka stopped; starting it again with its data")
                self._broker.start()
            self._supervisor.resume()
            publish_pending_tokens(self._settings, self._operator)  # a token may have been revoked while Kafka was down
            create_requested_logins(self._settings)
        except (SluicegateError, OSError) as error:
            self._out.note(f"error: {escape_line(str(error), 600)}; trying again in {RETRY_SEC:g} s")
            time.sleep(RETRY_SEC)
        if time.monotonic() >= self._clean_at:
            self._clean_at = time.monotonic() + CLEAN_EVERY_SEC
            delete_old_copies(self._run_dir)

    def _watch_disk(self) -> None:
        if not self._waits_for_disk_space and is_disk_full(self._run_dir):
            self._waits_for_disk_space = True
            self._supervisor.hold()
            (self._run_dir / RESERVE_FILE).unlink(missing_ok=True)
            self._out.note(f"error: {describe_full_disk(self._run_dir)}; until then jobs may wait, and none is lost")
            delete_old_copies(self._run_dir, 0)
        elif self._waits_for_disk_space and measure_free_bytes(self._run_dir) >= ROOM_BYTES:
            self._waits_for_disk_space = False
            self._out.note("the disk has room again; resuming")
            self._make_reserve()
            if self._broker is not None:
                # A failed write can leave Kafka running with a broken index. It checks its files only after a crash.
                self._broker.kill()

    def _make_reserve(self) -> None:
        with suppress(OSError):
            (self._run_dir / RESERVE_FILE).write_bytes(bytes(RESERVE_BYTES))
