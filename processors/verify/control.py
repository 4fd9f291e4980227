"""Work out which policy and which pauses applied at each control offset, and check what the steps say about that.

Every journal event names its *control offset*, which is how far its step had read `control.commands`. The replay uses
the policy and pauses at that offset, so a dishonest gate could ignore a command by naming an older offset. For example:

    09:00  the command at offset 12 pauses an agent
    12:00  the gate allows a job of that agent, and records control offset 11

The decision is correct for offset 11, so the replay alone would accept it. `ControlHistory.check_control_offset`
reports it, because the pause was hours old by then. This module is pure.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from functools import reduce
from typing import Any, Final

from sluicegate.processors.base.control import Control, load_snapshot_terms
from sluicegate.processors.verify.activation import check_difference
from sluicegate.processors.verify.draws import EpochKeys
from sluicegate.processors.verify.overruled import OverruledControl, build_overruled_keys
from sluicegate.processors.verify.payloads import Erasures
from sluicegate.processors.verify.recorded_secrets import MASTER_HOLDERS
from sluicegate.processors.verify.report import VerifyReport, iter_events
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Acknowledged, Command, KeysErased, KeysRenewed
from sluicegate.schemas.sealing import Keyring
from sluicegate.schemas.versions import DETECTOR_VERSION
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import COMMANDS, SNAPSHOTS
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.control.members import ROOT_OPERATOR
from sluicegate.streams.control.state import ControlState, FoldResult
from sluicegate.streams.keys.identity import KEY_ID, Ed25519Verifier, derive_names_key

CONTROL_AGE_MS_MAX: Final = 20_000
"""How old a gate's control may be when another gate takes over its keys: the freshness limit plus a transaction."""
CLOCK_SKEW_MS_MAX: Final = 2 * 3_600_000
"""How far brokers' clocks may be apart, or be set back, before that is a fault."""
COMMAND_DELAY_MS_MAX: Final = 60_000
"""How long after a command an event may still lack it, if the brokers' clocks agree."""


class ControlHistory:
    """The state of control at every offset of `control.commands`. Call `fold` before the other methods.

    Args:
        codec: Decodes the records.
        tenant: The tenant's name.
        masters: The agents' master keys, oldest first. Empty for an auditor without secrets.
        trusted: The keys that may sign commands, and the keys that may report incidents.
        keys: Decrypts payloads and outputs.
        epoch_keys: Receives the keys that `reveal` commands publish.
        erasures: Receives the erasures that the log explains.
    """

    def __init__(
        self,
        codec: Codec,
        tenant: str,
        masters: Sequence[bytes],
        trusted: tuple[dict[str, Ed25519Verifier], dict[str, Ed25519Verifier]],
        keys: Keyring,
        epoch_keys: EpochKeys,
        erasures: Erasures,
    ) -> None:
        self._codec = codec
        self._tenant = tenant
        self._masters = masters
        self._operators, self._reporters = trusted
        self._keys = keys
        self._epoch_keys = epoch_keys
        self._commands: dict[int, Record] = {}
        self._command_offsets: list[int] = []
        self._upgrades: list[Record] = []
        self._controls: dict[tuple[str, int], Control] = {}
        self._states: dict[int, ControlState] = {}
        self._overruled_states: dict[int, ControlState] = {}
        self._snapshots: dict[int, FoldResult | None] = {}
        self.erasures = erasures
        self.latest = ControlState()

    def fold(self, snapshots: list[Record], commands: list[Record], report: VerifyReport) -> None:
        """Apply all records of the two control topics in order, and remember the state after each command."""
        fold = ControlFold(self._codec, self._tenant, self._operators, load_snapshot_terms)
        state = ControlState()
        for record in snapshots:
            state = fold(state, record)
            self._snapshots[record.offset] = state.last_snapshot
        self._states[-1] = state  # A step that has not read any command records the control offset -1.
        self._commands = {record.offset: record for record in commands}
        self._command_offsets = list(self._commands)
        self._upgrades = []
        # The commands from a thief's renewal on, by the number of the owner's renewals before the theft.
        overruled: dict[int, list[Record]] = {}
        for record in commands:
            before = state
            state = fold(before, record)
            self._states[record.offset] = state
            self.latest = state
            event = self._codec.decode_or_none(record.value, before.logic_version)
            own_renewals = len(state.renewals_ms)
            if isinstance(event, KeysRenewed) and _is_foreign_renewal(record, event, state):
                report.overruled_ms.append(record.timestamp_ms)
                overruled.setdefault(own_renewals, [])
            if own_renewals in overruled:
                overruled[own_renewals].append(record)
            if not isinstance(event, Command):
                continue
            if state.last_result is not None and state.last_result.accepted:
                match event.kind:
                    case "upgrade":
                        self._upgrades.append(record)
                    case "erase":
                        self.erasures.add(event)
                    case "reveal":
                        self._epoch_keys.learn_key(event)
            check_difference(record, event, before, state, report)
        for own_renewals, records in overruled.items():
            theft_offset = records[0].offset
            earlier_commands = [record for record in commands if record.offset < theft_offset]
            self._fold_overruled(own_renewals, [*snapshots, *earlier_commands], records)

    def _fold_overruled(self, own_renewals: int, earlier: list[Record], commands: list[Record]) -> None:
        """Fold the commands from a thief's renewal to before the owner's, with the thief's keys."""
        keys = build_overruled_keys(self._operators, own_renewals, iter_events(self._codec, commands, KeysRenewed))
        fold = ControlFold(self._codec, self._tenant, keys, load_snapshot_terms)
        state = reduce(fold, earlier, ControlState())
        for record in commands:
            state = fold(state, record)
            self._overruled_states[record.offset] = state

    def learn_erasures(self, key_events: Iterable[Record]) -> None:
        """Add the erasures that have no command, because `content_retention_days` caused them or because it was lost.

        After a loss, the key service writes its earlier erasures again. They count only until an operator resumes the
        tenant, so that an old loss does not excuse later erasures.
        """
        for record in key_events:
            if not isinstance(event := self._codec.decode_or_none(record.value), KeysErased):
                continue
            self.erasures.add_expiry(event)
            count = bisect_right(self._command_offsets, record.timestamp_ms, key=self._get_command_ms)
            loss = self._states[self._command_offsets[count - 1]].loss if count else None
            if loss is not None and not loss.is_resumed and event.erased_at_ms < loss.appended_at_ms:
                self.erasures.add_lost(event)

    def _get_command_ms(self, offset: int) -> int:
        return self._commands[offset].timestamp_ms

    def get_state(self, offset: int) -> ControlState | None:
        """Return the state at an offset; None if there is no such offset."""
        return self._states.get(offset)

    def get_control(self, processor: str, offset: int) -> Control | None:
        """Return the control of a processor at an offset; None if there is no such offset."""
        if offset not in self._states:
            return None
        if (processor, offset) not in self._controls:
            self._controls[processor, offset] = self._build_control(processor, offset)
        return self._controls[processor, offset]

    def _build_control(self, processor: str, offset: int) -> Control:
        """Build a processor's control with only the secrets that the processor had at that offset."""
        state = self._states[offset]
        overruled_state = self._overruled_states.get(offset)
        # Each renewal adds one master key, so later ones did not exist yet.
        masters = self._masters[: len(state.renewals_ms) + 1]
        master = names_key = None
        if masters and processor in MASTER_HOLDERS:
            master = masters[-1]
        if masters and overruled_state is None:
            names_key = derive_names_key(masters[-1])
        control_class = Control if overruled_state is None else OverruledControl
        return control_class(
            overruled_state or state,
            self._tenant,
            master,
            self._reporters,
            keys=self._keys,
            epoch_keys=self._epoch_keys.get_key,
            names_key=names_key,
            former_masters=masters[:-1],
        )

    def check_acknowledged(
        self, record: Record, event: Acknowledged, report: VerifyReport, acknowledged: set[int]
    ) -> None:
        """Check that a gate's acknowledgement of a command or snapshot says what really happened at that offset.

        The offset of a correctly acknowledged snapshot is added to ``acknowledged``.
        """
        expected_result: FoldResult | None = None
        active_snapshot: str | None = None
        checksum = 0
        if event.topic == SNAPSHOTS:
            expected_result = self._snapshots.get(event.control_offset)
        elif event.topic == COMMANDS and event.control_offset in self._states:
            state = self._states[event.control_offset]
            expected_result, checksum = state.last_result, state.accepted_checksum
            if state.active is not None:
                active_snapshot = state.active.name
        reported_result = FoldResult(event.command_id, event.accepted, event.code)
        has_same_state = (event.policy_snapshot, event.accepted_checksum) == (active_snapshot, checksum)
        if reported_result != expected_result or not has_same_state:
            where = f"at offset {event.control_offset} of `{event.topic}`"
            report.add_fault("acknowledgement", record, f"does not match the record {where}")
        elif record.key != f"gate/{event.instance}".encode():
            report.add_fault("acknowledgement", record, f"gate `{event.instance}` writes under another key")
        elif event.topic == SNAPSHOTS:
            acknowledged.add(event.control_offset)

    def check_snapshots(self, acknowledged: list[int], report: VerifyReport) -> None:
        """Check that a gate has refused every invalid snapshot. ``acknowledged`` are the acknowledged offsets."""
        for offset, folded in self._snapshots.items():
            if folded is not None and not folded.accepted and offset not in acknowledged:
                message = f"invalid (`{folded.code}`), but no gate has refused it: none was running when it was written"
                report.add_fault("snapshot", (SNAPSHOTS, 0, offset), message)

    def check_control_offset(self, record: Record, event: Any, highest_offset: int, report: VerifyReport) -> None:
        """Check that an event's control offset fits the time at which the event was written.

        ``highest_offset`` is the highest control offset in the earlier events of the same key.
        """
        # The offset may go back only briefly, when another gate that has read a little less takes over the key.
        newer = self._commands.get(highest_offset)
        if (
            event.control_offset < highest_offset
            and newer is not None
            and newer.timestamp_ms + CONTROL_AGE_MS_MAX < record.timestamp_ms
        ):
            report.add_fault(
                "control_offset",
                record,
                f"control offset {event.control_offset} after {highest_offset} had been reached",
            )
        # The step must not ignore a command that was written long before the event.
        following = self._find_next_command(event.control_offset)
        if following is not None and following.timestamp_ms + CLOCK_SKEW_MS_MAX < record.timestamp_ms:
            report.add_fault(
                "control_offset",
                record,
                f"judged under {event.control_offset}, hours after the command at {following.offset} was written",
            )
        elif following is not None and following.timestamp_ms + COMMAND_DELAY_MS_MAX < record.timestamp_ms:
            # A broker's wrong clock looks the same, and a fault stays in the log forever, so this is usually only an
            # assumption. An ignored upgrade is a fault: upgrades are too rare to coincide with a wrong clock, and an
            # offset from before one would let forged findings pass as those of older detectors.
            upgrade = next((upgrade for upgrade in self._upgrades if upgrade.offset > event.control_offset), None)
            if upgrade is not None and upgrade.timestamp_ms + COMMAND_DELAY_MS_MAX < record.timestamp_ms:
                message = f"judged under {event.control_offset}, over a minute after the upgrade at {upgrade.offset}"
                report.add_fault("control_offset", record, message)
            else:
                report.assume("late_command")
        # The step cannot have read a command that was written after the event.
        command = self._commands.get(event.control_offset)
        if command is not None and command.timestamp_ms > record.timestamp_ms + CLOCK_SKEW_MS_MAX:
            report.add_fault(
                "control_offset", record, f"the command at {event.control_offset} was written after this event"
            )

    def check_versions(self, record: Record, event: Any, report: VerifyReport) -> None:
        """Check that an event's detector version was still allowed at its time, and that this release knows it.

        The logic version needs no check here, because the replay compares it like any other field.
        """
        state = self._states.get(event.control_offset) or ControlState()
        if event.detector_version < state.detector_version_min:
            message = (
                f"claims detectors {event.detector_version}, "
                f"but only {state.detector_version_min} and later counted then"
            )
            report.add_fault("detector_version", record, message)
        elif event.detector_version > DETECTOR_VERSION:
            message = (
                f"has detectors {event.detector_version}, and this version only {DETECTOR_VERSION}; "
                "verify with a newer one"
            )
            report.add_fault("detector_version", record, message)

    def _find_next_command(self, offset: int) -> Record | None:
        """Return the first command after an offset."""
        index = bisect_right(self._command_offsets, offset)
        if index == len(self._command_offsets):
            return None
        return self._commands[self._command_offsets[index]]


def _is_foreign_renewal(record: Record, event: KeysRenewed, state: ControlState) -> bool:
    """Return whether a renewal is validly signed but leads to keys that are not ours. ``state`` is the state after it.

    The first operator's key is always known. So if that key has signed, `unknown_key` can only refer to the new keys.
    """
    is_by_root_operator = dict(record.headers).get(KEY_ID) == ROOT_OPERATOR.encode()
    return is_by_root_operator and state.last_result == FoldResult(event.command_id, accepted=False, code="unknown_key")
