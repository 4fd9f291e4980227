"""Tracks the epochs of sampled audit under load, to kill oversight around the time when it writes."""

from __future__ import annotations

import random
import time
from typing import Final

from sluicegate.processors.oversight.process import MARGIN_MS
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import AuditDrawn, Command, Event
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.control.epochs import REVEAL_AFTER_MS, compute_commitment, derive_epoch_key
from sluicegate.streams.control.scopes import EVERYTHING
from sluicegate.streams.kafka.client import Publisher, build_signed_headers
from sluicegate.streams.keys.folder import load_audit_master, load_oversight_signer
from sluicegate.streams.settings import Settings

COMMANDS: Final = "control.commands"
MOMENT_MS: Final = (-300, 1_300)
"""The range of kill times, relative to when a write is due. Oversight polls once a second."""
LASTS_MS: Final = 500
DRAWN_MIN: Final = 10
"""Jobs that must have been drawn in an epoch that is ended by hand."""
SCALES: Final = ("0.75", "1.25")
"""Manually started epochs alternate between these, so a job that spans two epochs was judged under another scale."""


class Epochs:
    """Tracks epoch starts and key reveals. With `by_hand`, it starts the next epoch itself."""

    def __init__(self, settings: Settings, *, by_hand: bool) -> None:
        self._settings, self._by_hand = settings, by_hand
        self._publisher = Publisher(settings, "oversight") if by_hand else None
        self._random = random.Random(11)
        self._from_ms = 0.0
        self._number = 0
        self._drawn = 0
        self._due_ms: list[int] = []
        self._next_moment()

    def _next_moment(self) -> None:
        self._from_ms = self._random.uniform(*MOMENT_MS)

    def apply(self, record: Record, event: Event) -> None:
        """Process a command or a draw from the log."""
        if isinstance(event, AuditDrawn) and event.epoch == self._number:
            self._drawn += event.drawn
        if isinstance(event, Command) and event.kind == "epoch" and event.epoch is not None:
            self._due_ms.append(record.timestamp_ms + self._settings.audit_epoch_sec * 1_000)
            if self._number:
                self._due_ms.append(record.timestamp_ms + REVEAL_AFTER_MS + MARGIN_MS)
            self._number, self._drawn = event.epoch, 0

    def is_moment(self) -> bool:
        """Whether oversight is about to write, writes, or has just written; by hand, whether enough is drawn."""
        if self._by_hand:
            return self._number > 0 and self._drawn >= DRAWN_MIN
        now_ms = time.time_ns() // 1_000_000
        return any(0 <= now_ms - due_ms - self._from_ms <= LASTS_MS for due_ms in self._due_ms)

    def killed(self) -> None:
        """Handle a kill of oversight. With `by_hand`, start the next epoch with oversight's key."""
        self._next_moment()
        if self._publisher is None:
            return
        signer, number = load_oversight_signer(self._settings), self._number + 1
        command = Command(
            command_id=f"command-by-hand-{number}",
            kind="epoch",
            scope=EVERYTHING,
            by=signer.key_id,
            epoch=number,
            commitment=compute_commitment(derive_epoch_key(load_audit_master(self._settings), number)),
            scale=SCALES[number % len(SCALES)],
        )
        key, value = command.scope.encode(), Codec(get_registry(self._settings.registry_url)).encode(command)
        topic, now_ms = to_kafka_name(self._settings.tenant, COMMANDS), time.time_ns() // 1_000_000
        headers = build_signed_headers(signer, topic, command, command.command_id, now_ms, key, value)
        self._publisher.publish(COMMANDS, key, value, headers)

    def close(self) -> None:
        """Close the connection."""
        if self._publisher is not None:
            self._publisher.close()
