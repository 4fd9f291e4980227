"""The control topics for `verify`: what was known at each offset, and whether the gates reported it correctly. Pure."""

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
    """Every state of control, by offset. Faults go into the ``report`` of each call."""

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
        """``trusted`` has the keys that may sign commands, and those that may report incidents.

        ``masters`` are the agents' master keys, oldest first; none for an auditor without secrets.
        """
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
        """Fold both topics, completely and in order."""
        fold = ControlFold(self._codec, self._tenant, self._operators, load_snapshot_terms)
        state = ControlState()
        for record in snapshots:
            state = fold(state, record)
            self._snapshots[record.offset] = state.last_snapshot
        self._states[-1] = state
        self._commands = {record.offset: record for record in commands}
        self._command_offsets = list(self._commands)
        self._upgrades = []
        overruled: dict[int, list[Record]] = {}  # by the number of renewals before
        for record in commands:
            before, state = state, fold(state, record)
            self._states[record.offset], self.latest = state, state
            event = self._codec.decode_or_none(record.value, before.logic_version)
            # The first operator's key is always known, so then this code means: well signed, but not our next keys.
            if (
                isinstance(event, KeysRenewed)
                and dict(record.headers).get(KEY_ID) == ROOT_OPERATOR.encode()
                and state.last_result == FoldResult(event.command_id, accepted=False, code="unknown_key")
            ):
                report.overruled_ms.append(record.timestamp_ms)
                overruled.setdefault(len(state.renewals_ms), [])
            if len(state.renewals_ms) in overruled:
                overruled[len(state.renewals_ms)].append(record)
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
            earlier = [*snapshots, *(record for record in commands if record.offset < records[0].offset)]
            self._fold_overruled(own_renewals, earlier, records)

    def _fold_overruled(self, own_renewals: int, earlier: list[Record], commands: list[Record]) -> None:
        """Fold the commands from a thief's renewal to before the owner's, with the thief's keys."""
        keys = build_overruled_keys(self._operators, own_renewals, iter_events(self._codec, commands, KeysRenewed))
        fold = ControlFold(self._codec, self._tenant, keys, load_snapshot_terms)
        state = reduce(fold, earlier, ControlState())
        for record in commands:
            self._overruled_states[record.offset] = state = fold(state, record)

    def learn_erasures(self, key_events: Iterable[Record]) -> None:
        """Take the erasures that follow from `content_retention_days`: no command stands behind them."""
        for event in iter_events(self._codec, key_events, KeysErased):
            self.erasures.add_expiry(event)

    def get_state(self, offset: int) -> ControlState | None:
        """Return the state at an offset; None if there is no such offset."""
        return self._states.get(offset)

    def get_control(self, processor: str, offset: int) -> Control | None:
        """Return the control of a processor at an offset; None if there is no such offset."""
        if (processor, offset) not in self._controls:
            if offset not in self._states:
                return None
            state = self._states[offset]
            masters = self._masters[: len(state.renewals_ms) + 1]
            overruled = self._overruled_states.get(offset)
            self._controls[processor, offset] = (Control if overruled is None else OverruledControl)(
                overruled or state,
                self._tenant,
                masters[-1] if masters and processor in MASTER_HOLDERS else None,
                self._reporters,
                keys=self._keys,
                epoch_keys=self._epoch_keys.get_key,
                names_key=derive_names_key(masters[-1]) if masters and overruled is None else None,
                former_masters=masters[:-1],
            )
        return self._controls[processor, offset]

    def check_acknowledged(
        self, record: Record, event: Acknowledged, report: VerifyReport, acknowledged: set[int]
    ) -> None:
        """Check that a gate acknowledged what is at that offset.

        The offset of a snapshot goes into ``acknowledged``.
        """
        state = self._states.get(event.control_offset) if event.topic == COMMANDS else None
        snapshot = self._snapshots.get(event.control_offset) if event.topic == SNAPSHOTS else None
        last = snapshot if state is None else state.last_result
        active = None if state is None or state.active is None else state.active.name
        if last != FoldResult(event.command_id, event.accepted, event.code) or event.policy_snapshot != active:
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
        """Check an event's control offset: never below the one before it, nor above what existed at its time."""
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
        command = self._commands.get(event.control_offset)
        following = self._find_next_command(event.control_offset)
        if following is not None and following.timestamp_ms + CLOCK_SKEW_MS_MAX < record.timestamp_ms:
            report.add_fault(
                "control_offset",
                record,
                f"judged under {event.control_offset}, hours after the command at {following.offset} was written",
            )
        elif following is not None and following.timestamp_ms + COMMAND_DELAY_MS_MAX < record.timestamp_ms:
            # A wrong clock looks the same, and a fault stays for good. But an upgrade is rare, so a wrong clock is
            # unlikely to meet one, and an offset from before it would have forged findings taken as recorded.
            upgrade = next((one for one in self._upgrades if one.offset > event.control_offset), None)
            if upgrade is not None and upgrade.timestamp_ms + COMMAND_DELAY_MS_MAX < record.timestamp_ms:
                message = f"judged under {event.control_offset}, over a minute after the upgrade at {upgrade.offset}"
                report.add_fault("control_offset", record, message)
            else:
                report.assume("late_command")
        if command is not None and command.timestamp_ms > record.timestamp_ms + CLOCK_SKEW_MS_MAX:
            report.add_fault(
                "control_offset", record, f"the command at {event.control_offset} was written after this event"
            )

    def check_versions(self, record: Record, event: Any, report: VerifyReport) -> None:
        """Check the version of an event's findings. Its logic version is compared like any other field."""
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
        return self._commands[self._command_offsets[index]] if index < len(self._command_offsets) else None
