"""Follows `control.commands` for the timers of paused jobs, which wait for a command and not for a time.

No signature is checked: a forged command only makes the gate look again, and the gate checks it.
"""

from __future__ import annotations

import logging
import threading
from contextlib import closing
from typing import TYPE_CHECKING, Final

from sluicegate.processors.timers.schedule import may_end_pause
from sluicegate.schemas.codec import Codec
from sluicegate.streams.contract.topics import COMMANDS
from sluicegate.streams.kafka.client import Tail

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

USER: Final = "timers"
LOOK_BACK: Final = 100
"""How many records of the past are read at the start."""
POLL_SEC: Final = 0.5
RETRY_SEC: Final = 2.0


class CommandReader:
    """Reads in a thread from its creation until `close`, and connects again after an error."""

    def __init__(self, settings: Settings, codec: Codec) -> None:
        self._settings, self._codec = settings, codec
        self.wake_offset = -1
        """The offset of the last command that may end a pause."""
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name="commands", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """End the thread."""
        self._closing.set()
        self._thread.join(2 * POLL_SEC)

    def _run(self) -> None:
        while not self._closing.is_set():
            try:
                self._read()
            except Exception:
                log.exception("cannot read `%s`, so paused jobs stay paused; trying again in %g s", COMMANDS, RETRY_SEC)
                self._closing.wait(RETRY_SEC)

    def _read(self) -> None:
        with closing(Tail(self._settings, USER, (), start={})) as tail:
            first, end = tail.fetch_offset_range(COMMANDS, 0)
        start = max(first, end - LOOK_BACK)
        has_skipped = start > 0  # then the first record stands for all before it
        with closing(Tail(self._settings, USER, (), start={(COMMANDS, 0): start})) as tail:
            while not self._closing.is_set():
                for record in tail.poll(POLL_SEC):
                    if has_skipped or may_end_pause(self._codec.decode_or_none(record.value)):
                        self.wake_offset, has_skipped = max(self.wake_offset, record.offset), False
