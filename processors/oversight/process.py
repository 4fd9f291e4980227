"""`sluicegate run oversight`: work that depends on time. This module starts and reveals the epochs of sampled audit.

It has no state of its own: what is due follows from the control commands, so it continues after a crash, and if two run
at once, one is refused. An epoch starts with a commitment to its secret key and a scale for the sampling rates; the key
is revealed when no gate can use it any more. For the work on the desk see `processors/oversight/desk.py`.
"""

from __future__ import annotations

import logging
import threading
import uuid
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import closing
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.policies.trust.sampling import AuditTerms
from sluicegate.processors.oversight.desk import DeskJournal, DeskOversight
from sluicegate.processors.oversight.queue_metrics import QueueMetrics
from sluicegate.processors.turn.turn import DEFAULT_DESK
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Alarm, AuditDrawn, Command, Event, Handling
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.topics import AUDITS, COMMANDS, VERDICTS
from sluicegate.streams.control.epochs import REVEAL_AFTER_MS, Epoch, commitment_of, epoch_key
from sluicegate.streams.control.scopes import EVERYTHING
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.kafka.client import Publisher, Tail
from sluicegate.streams.keys.identity import without_member
from sluicegate.streams.process.metrics import METRICS

if TYPE_CHECKING:
    from sluicegate.processors.turn.control import Control
    from sluicegate.streams.contract.engine import ControlSource
    from sluicegate.streams.keys.identity import Signer
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

USER: Final = "oversight"
TICK_SEC: Final = 1.0
MARGIN_MS: Final = 5_000
"""A safety margin before an epoch's key is revealed, because clocks differ."""
AGAIN_MS: Final = 60_000
"""The pause after a refused command."""
ONE: Final = "1"


class Due(msgspec.Struct, frozen=True):
    """The command that is due: start an epoch, or reveal the key of one."""

    begins: int | None = None
    tells: int | None = None


def due(state: ControlState, now_ms: int, epoch_sec: int, master: bytes) -> Due | None:
    """The command that is due. Keys are revealed first; an epoch of another master key is ended at once."""
    for each in state.epochs[:-1]:
        over = now_ms >= each.ended_at_ms + REVEAL_AFTER_MS + MARGIN_MS
        if over and is_ours(each, master):
            return Due(tells=each.number)
    current = state.epoch
    if current is None:
        return Due(begins=1)
    if not is_ours(current, master) or now_ms >= current.began_at_ms + epoch_sec * 1_000:
        return Due(begins=current.number + 1)
    return None


def is_ours(epoch: Epoch, master: bytes) -> bool:
    """Whether an epoch's key derives from this master key."""
    return commitment_of(epoch_key(master, epoch.number)) == epoch.commitment


def mix_of(events: Iterable[Event], number: int) -> Counter[str]:
    """The number of jobs per stratum in an epoch, without mandatory ones, whose rate is not scaled."""
    return Counter(
        event.stratum
        for event in events
        if isinstance(event, AuditDrawn) and event.epoch == number and not event.mandatory
    )


class Oversight:
    """Writes the commands that are due, one at a time, and waits until each was processed."""

    def __init__(
        self,
        control: Callable[[], Control],
        master: bytes,
        epoch_sec: int,
        write: Callable[[Command], int],
        mix: Callable[[Epoch], Counter[str]],
        signed_by: str,
    ) -> None:
        """``write`` sends a command and returns its offset; ``mix`` counts the jobs of an epoch by stratum."""
        self._control = control
        self._master = master
        self._epoch_sec = epoch_sec
        self._write = write
        self._mix = mix
        self._by = signed_by
        self._written = -1
        self._quiet_until_ms = 0
        self.ready = False
        """Whether the current epoch uses a key that is known here."""

    def tick(self, now_ms: int) -> Command | None:
        """Write the command that is due, if any."""
        control = self._control()
        state = control.state
        self.ready = state.epoch is not None and is_ours(state.epoch, self._master)
        if state.offset < self._written or now_ms < self._quiet_until_ms:
            return None
        found = due(state, now_ms, self._epoch_sec, self._master)
        if found is None:
            return None
        command = self._command(control, found)
        self._written = self._write(command)
        return command

    def heed(self, state: ControlState, now_ms: int) -> None:
        """Pause if the last command was refused."""
        last = state.last
        if state.offset == self._written and last is not None and not last.accepted:
            log.warning("command %s was refused (%s)", last.command_id, last.code)
            self._quiet_until_ms = now_ms + AGAIN_MS
            self._written = -1

    def _command(self, control: Control, found: Due) -> Command:
        fields: dict[str, Any] = {}
        if found.tells is not None:
            fields = {"kind": "reveal", "epoch": found.tells, "revealed": epoch_key(self._master, found.tells).hex()}
        elif found.begins is not None:
            commitment = commitment_of(epoch_key(self._master, found.begins))
            fields = {"kind": "epoch", "epoch": found.begins, "commitment": commitment, "scale": self._scale(control)}
        return Command(command_id=f"command-{uuid.uuid4().hex}", scope=EVERYTHING, by=self._by, **fields)

    def _scale(self, control: Control) -> str:
        """The scale of the next epoch's sampling rates, from the jobs of the current one."""
        terms: AuditTerms | None = control.policy.audit
        ending = control.state.epoch
        return ONE if terms is None or not terms.normalised or ending is None else str(terms.scale(self._mix(ending)))


def serve(
    settings: Settings,
    codec: Codec,
    control: ControlSource[Control],
    signer: Signer,
    master: bytes,
    stop: threading.Event,
    on_start: Callable[[Oversight], None],
) -> None:
    """Run until told to stop. Raises NotPermitted, LoginRefused, StaleControl or Unavailable."""
    publisher = Publisher(settings, USER)

    def write(command: Command) -> int:
        key = command.scope.encode()
        return publisher.publish_signed(signer, codec, COMMANDS, key, command, command.command_id).offset

    def say(event: Alarm | Handling, record_id: str) -> int:
        return publisher.publish_signed(signer, codec, VERDICTS, DEFAULT_DESK.encode(), event, record_id).offset

    oversight = Oversight(
        control.current,
        master,
        settings.audit_epoch_sec,
        write,
        lambda epoch: mix_of(_drawn_since(settings, codec, epoch.began_at_ms), epoch.number),
        without_member(signer.key_id),
    )
    with closing(publisher), closing(DeskJournal(settings, codec, USER, wall_clock.now_ms())) as journal:
        desk = DeskOversight(say, write, without_member(signer.key_id), journal.inputs_end - 1)
        METRICS.register(queues := QueueMetrics(desk.levels, wall_clock.now_ms))
        on_start(oversight)
        while not stop.is_set():
            now_ms = wall_clock.now_ms()
            oversight.heed(control.current().state, now_ms)
            oversight.tick(now_ms)
            if journal.caught_up:
                queues.complete = True
                desk.tick(control.current(), now_ms)
            for event in journal.read(TICK_SEC):
                desk.see(event)


def _drawn_since(settings: Settings, codec: Codec, since_ms: int) -> Iterable[Event]:
    """The events in `agent.audits` since a time. Raises Unavailable."""
    with closing(Tail(settings, USER, (AUDITS,), start="end")) as tail:
        tail.rewind_to(since_ms)
        for records in tail.read_to():
            yield from filter(None, (codec.decode_or_none(record.value) for record in records))
