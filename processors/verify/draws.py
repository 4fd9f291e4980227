"""Keys for checking the draws of audits and second reviews: from the log, or derived in this run folder. Pure."""

from __future__ import annotations

from typing import Final

from sluicegate.processors.turn.control import Control
from sluicegate.processors.verify.report import AS_RECORDED
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import AuditDrawn, Command, SecondReviewDrawn
from sluicegate.streams.contract.engine import Out
from sluicegate.streams.contract.topics import AUDITS
from sluicegate.streams.control.epochs import epoch_key, told_key

DRAWN_ON: Final = (AUDITS, "approval.events")
"""The topics with draws: audits of finished jobs, and second reviews."""


class Draws:
    """The known keys of epochs."""

    def __init__(self, codec: Codec, master: bytes | None) -> None:
        self._codec = codec
        self._master = master
        self._told: dict[int, bytes] = {}

    def learn_key(self, command: Command) -> None:
        """Take the key from an accepted `reveal` command."""
        key = told_key(command)
        if command.epoch is not None and key is not None:
            self._told[command.epoch] = key

    def key(self, number: int) -> bytes | None:
        """The key of an epoch, from the log or derived; None if neither is possible."""
        if number in self._told:
            return self._told[number]
        return None if self._master is None else epoch_key(self._master, number)

    def how(self, out: Out, how: str, control: Control) -> str:
        """How a record was computed. A draw whose key is not known here was taken as recorded."""
        epoch = control.state.epoch
        if out.topic not in DRAWN_ON or epoch is None or control.epoch_key(epoch) is not None:
            return how
        event = self._codec.decode(out.value)
        return AS_RECORDED if isinstance(event, (AuditDrawn, SecondReviewDrawn)) and event.epoch else how
