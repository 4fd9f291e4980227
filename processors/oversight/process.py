"""`sluicegate run oversight`: the service's main loop, and the epochs of sampling.

Audits and second reviews are drawn with a secret key, so that nobody can predict them. An *epoch* is the time during
which one key is used. Publishing the key afterwards lets everybody check the draws. `EpochScheduler` writes these
commands:

    epoch 1    a commitment to the first key, and a scale for the sampling rates
    epoch 2    after `audit_epoch_sec`; this ends epoch 1
    reveal 1   the first key itself, once no gate can still be using it

The next command follows from the control state alone, so the service continues correctly after a crash. If two
instances write the same command, the second is refused. `desk.py` has the service's other work.
"""

from __future__ import annotations

import logging
import threading
import uuid
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.policies.trust.sampling import AuditTerms
from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.processors.oversight.desk import DeskJournalReader, DeskOversight
from sluicegate.processors.oversight.queue_metrics import QueueMetrics
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Alarm, AuditDrawn, Command, Event, Handling
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.topics import AUDITS, COMMANDS, VERDICTS
from sluicegate.streams.control.epochs import REVEAL_AFTER_MS, Epoch, compute_commitment, derive_epoch_key
from sluicegate.streams.control.scopes import EVERYTHING
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.kafka.client import Publisher, Tail
from sluicegate.streams.keys.identity import strip_member
from sluicegate.streams.process.metrics import get_metrics

if TYPE_CHECKING:
    from sluicegate.processors.base.control import Control
    from sluicegate.streams.contract.engine import ControlSource
    from sluicegate.streams.keys.identity import Signer
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

USER: Final = "oversight"
TICK_SEC: Final = 1.0
STARTING_TICK_SEC: Final = 0.1
"""The shorter tick until the first epoch has begun, because `sluicegate up` waits for that."""
MARGIN_MS: Final = 5_000
"""A safety margin before an epoch's key is revealed, because clocks differ."""
RETRY_MS: Final = 60_000
"""The pause after a refused command."""
UNSCALED: Final = "1"


class DueCommand(msgspec.Struct, frozen=True):
    """The command that is due: start an epoch, or reveal the key of one."""

    start_epoch: int | None = None
    reveal_epoch: int | None = None


def find_due_command(
    state: ControlState, now_ms: int, epoch_sec: int, master: bytes, former_masters: Sequence[bytes] = ()
) -> DueCommand | None:
    """Return the command that is due, or None.

    Revealing a key comes before starting an epoch. If the current epoch's key does not derive from ``master``, a new
    epoch starts at once.
    """
    for epoch in state.epochs[:-1]:
        can_reveal = now_ms >= epoch.ended_at_ms + REVEAL_AFTER_MS + MARGIN_MS
        if can_reveal and any(is_derived_from(epoch, key) for key in (master, *former_masters)):
            return DueCommand(reveal_epoch=epoch.number)
    current = state.epoch
    if current is None:
        return DueCommand(start_epoch=1)
    if not is_derived_from(current, master) or now_ms >= current.began_at_ms + epoch_sec * 1_000:
        return DueCommand(start_epoch=current.number + 1)
    return None


def is_derived_from(epoch: Epoch, master: bytes) -> bool:
    """Check whether an epoch's key derives from this master key."""
    return compute_commitment(derive_epoch_key(master, epoch.number)) == epoch.commitment


def count_strata(events: Iterable[Event], number: int) -> Counter[str]:
    """Count an epoch's jobs by stratum. Jobs with a mandatory audit are left out, because their rate is not scaled."""
    return Counter(
        event.stratum
        for event in events
        if isinstance(event, AuditDrawn) and event.epoch == number and not event.mandatory
    )


class EpochScheduler:
    """Writes the commands that are due, one at a time, and waits until each was processed."""

    def __init__(
        self,
        control: Callable[[], Control],
        master: bytes,
        epoch_sec: int,
        write: Callable[[Command], int],
        count_jobs: Callable[[Epoch], Counter[str]],
        signed_by: str,
        former_masters: Sequence[bytes] = (),
    ) -> None:
        """``write`` sends a command and returns its offset; ``count_jobs`` counts the jobs of an epoch by stratum.

        ``former_masters`` are the master keys from before a renewal. The keys of their epochs must still be revealed.
        """
        self._former_masters = former_masters
        self._control = control
        self._master = master
        self._epoch_sec = epoch_sec
        self._write = write
        self._count_strata = count_jobs
        self._signed_by = signed_by
        self._written_offset = -1
        self._paused_until_ms = 0
        self.ready = False
        """Whether the current epoch uses a key that is known here."""

    def tick(self, now_ms: int) -> Command | None:
        """Write the command that is due, if any."""
        control = self._control()
        state = control.state
        self.ready = state.epoch is not None and is_derived_from(state.epoch, self._master)
        if state.offset < self._written_offset or now_ms < self._paused_until_ms:
            return None
        due_command = find_due_command(state, now_ms, self._epoch_sec, self._master, self._former_masters)
        if due_command is None:
            return None
        command = self._build_command(control, due_command)
        self._written_offset = self._write(command)
        return command

    def back_off_if_refused(self, state: ControlState, now_ms: int) -> None:
        """Pause if the last command was refused."""
        last = state.last_result
        if state.offset == self._written_offset and last is not None and not last.accepted:
            log.warning("command %s was refused (%s)", last.command_id, last.code)
            self._paused_until_ms = now_ms + RETRY_MS
            self._written_offset = -1

    def _build_command(self, control: Control, due_command: DueCommand) -> Command:
        fields: dict[str, Any] = {}
        if due_command.reveal_epoch is not None:
            epoch = next(epoch for epoch in control.state.epochs if epoch.number == due_command.reveal_epoch)
            master = next(key for key in (self._master, *self._former_masters) if is_derived_from(epoch, key))
            fields = {"kind": "reveal", "epoch": epoch.number, "revealed": derive_epoch_key(master, epoch.number).hex()}
        elif due_command.start_epoch is not None:
            commitment = compute_commitment(derive_epoch_key(self._master, due_command.start_epoch))
            fields = {
                "kind": "epoch",
                "epoch": due_command.start_epoch,
                "commitment": commitment,
                "scale": self._compute_scale(control),
            }
        return Command(command_id=f"command-{uuid.uuid4().hex}", scope=EVERYTHING, by=self._signed_by, **fields)

    def _compute_scale(self, control: Control) -> str:
        """Return the scale of the next epoch's sampling rates, from the jobs of the current one."""
        terms: AuditTerms | None = control.policy.audit
        ending_epoch = control.state.epoch
        if terms is None or not terms.normalised or ending_epoch is None:
            return UNSCALED
        return str(terms.compute_scale(self._count_strata(ending_epoch)))


def serve(
    settings: Settings,
    codec: Codec,
    control: ControlSource[Control],
    signer: Signer,
    masters: Sequence[bytes],
    stop: threading.Event,
    on_start: Callable[[EpochScheduler], None],
) -> None:
    """Run until asked to stop. ``masters`` are the master keys from which epoch keys derive, the current one last.

    Raises NotPermitted, LoginRefused, StaleControl or Unavailable.
    """
    publisher = Publisher(settings, USER)

    def write(command: Command) -> int:
        key = command.scope.encode()
        return publisher.publish_signed(signer, codec, COMMANDS, key, command, command.command_id).offset

    def send_to_desk(event: Alarm | Handling, record_id: str) -> int:
        return publisher.publish_signed(signer, codec, VERDICTS, DEFAULT_DESK.encode(), event, record_id).offset

    scheduler = EpochScheduler(
        control.current,
        masters[-1],
        settings.audit_epoch_sec,
        write,
        lambda epoch: count_strata(_read_audit_events(settings, codec, epoch.began_at_ms), epoch.number),
        strip_member(signer.key_id),
        masters[:-1],
    )
    with closing(publisher), closing(DeskJournalReader(settings, codec, USER, wall_clock.now_ms())) as journal:
        desk = DeskOversight(send_to_desk, write, strip_member(signer.key_id), journal.inputs_end - 1)
        queues = QueueMetrics(desk.levels, wall_clock.now_ms)
        get_metrics(USER).register(queues)
        on_start(scheduler)
        while not stop.is_set():
            now_ms = wall_clock.now_ms()
            scheduler.back_off_if_refused(control.current().state, now_ms)
            scheduler.tick(now_ms)
            if journal.caught_up:
                queues.complete = True
                desk.tick(control.current(), now_ms)
            for event in journal.read(TICK_SEC if scheduler.ready else STARTING_TICK_SEC):
                desk.apply(event)


def _read_audit_events(settings: Settings, codec: Codec, since_ms: int) -> Iterable[Event]:
    """Yield the events in `agent.audits` since a time. Raises Unavailable."""
    with closing(Tail(settings, USER, (AUDITS,), start="end")) as tail:
        tail.rewind_to(since_ms)
        for records in tail.read_to():
            yield from filter(None, (codec.decode_or_none(record.value) for record in records))
