"""The keys with which `verify` checks the random draws for audits and second reviews.

A draw is an HMAC under the secret key of an *epoch*, which is a period of sampling. Without a check, a dishonest gate
could keep a bad job out of the audit by recording that the job was not drawn.

For example, an auditor can recompute yesterday's draws, because a `reveal` command has published yesterday's key.
Today's key is still secret, so today's draws are taken as recorded and counted under `epoch_key`. The operator can
check those too, by deriving the key from the secret in the run folder. This module is pure.
"""

from __future__ import annotations

from typing import Final

from sluicegate.processors.base.control import Control
from sluicegate.processors.verify.report import AS_RECORDED, VerifyReport
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import AuditDrawn, Command, ProbeDrawn, SecondReviewDrawn
from sluicegate.streams.contract.engine import OutputRecord
from sluicegate.streams.contract.topics import APPROVAL_EVENTS, AUDITS
from sluicegate.streams.control.epochs import derive_epoch_key, parse_revealed_key

DRAW_TOPICS: Final = (AUDITS, APPROVAL_EVENTS)
"""The topics with draws: audits of finished jobs, second reviews and probes."""


class EpochKeys:
    """The epoch keys that are known here. ``master`` is the secret from which they derive, or None for an auditor."""

    def __init__(self, codec: Codec, master: bytes | None) -> None:
        self._codec = codec
        self._master = master
        self._revealed: dict[int, bytes] = {}

    def learn_key(self, command: Command) -> None:
        """Take the key from an accepted `reveal` command."""
        key = parse_revealed_key(command)
        if command.epoch is not None and key is not None:
            self._revealed[command.epoch] = key

    def get_key(self, number: int) -> bytes | None:
        """Return the key of an epoch, from the log or derived; None if neither is possible."""
        if number in self._revealed:
            return self._revealed[number]
        return None if self._master is None else derive_epoch_key(self._master, number)

    def classify(self, output: OutputRecord, category: str, control: Control, report: VerifyReport) -> str:
        """Return the report category of a record. A draw whose key is not known here was taken as recorded."""
        epoch = control.state.epoch
        if output.topic not in DRAW_TOPICS or epoch is None or control.epoch_key(epoch) is not None:
            return category
        event = self._codec.decode(output.value)
        if not isinstance(event, (AuditDrawn, SecondReviewDrawn, ProbeDrawn)) or not event.epoch:
            return category
        report.assume("epoch_key")
        return AS_RECORDED
