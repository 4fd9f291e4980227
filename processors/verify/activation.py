"""What the activation of a policy changes, as people read it before they sign off, and whether it is correct. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Final

import msgspec

from sluicegate.policies.changes.difference import diff_bundles
from sluicegate.policies.snapshot.load import Bundle, parse_documents
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.schemas.events import Command
from sluicegate.schemas.versions import DETECTOR_VERSION
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.control.state import ControlState

PARSED_SNAPSHOTS_MAX: Final = 16
_VALUES: Final = re.compile(r"^wider|`[^`]*`|[0-9]+")


@lru_cache(maxsize=PARSED_SNAPSHOTS_MAX)
def _parse_snapshot(documents: str) -> Bundle:
    """Each snapshot is needed twice: when it is activated, and when it is replaced."""
    return parse_documents(json.loads(documents))


def list_changes(before: ControlState, bundle: Bundle, settings: StepSettings) -> list[str]:
    """List how a bundle with these settings differs from what is active. Changes that allow more come first."""
    if before.active is None:
        return []
    policy_changes = diff_bundles(_parse_snapshot(before.active.documents), bundle)
    setting_changes = list(_describe_setting_changes(before.settings, settings))
    return [*sorted(setting_changes, key=lambda line: not line.startswith("wider")), *policy_changes]


def _describe_setting_changes(before: StepSettings, after: StepSettings) -> Iterator[str]:
    old, new = msgspec.structs.asdict(before), msgspec.structs.asdict(after)
    for name, value in new.items():
        if old[name] == value:
            continue
        if name == "sealing":
            wider = value == "none"
        elif name == "idempotency_window_sec":
            wider = value < old[name]  # a job may run again sooner
        else:
            wider = name.endswith(("_max", "start_within_sec")) and value > old[name]  # agents may do more
        yield f"{'wider: ' if wider else ''}setting `{name}` from `{old[name]}` to `{value}`"


def check_difference(
    record: Record, command: Command, before: ControlState, after: ControlState, report: VerifyReport
) -> None:
    """Check the ``difference`` of an accepted activation; ``before`` and ``after`` are the states around it.

    The list is its writer's claim until it is recomputed here. Names, numbers and the mark `wider` must match.
    """
    if command.kind != "activate" or after.last_result is None or not after.last_result.accepted:
        return
    proposed = after.proposed
    snapshot, settings = (after.active, after.settings) if proposed is None else (proposed.snapshot, proposed.settings)
    if snapshot is None:
        return
    expected = list_changes(before, _parse_snapshot(snapshot.documents), settings)
    if command.difference == expected:
        return
    if [_VALUES.findall(line) for line in command.difference] == [_VALUES.findall(line) for line in expected]:
        report.assume("wording")
    elif before.detector_version_min < DETECTOR_VERSION:
        report.assume("older_difference")
    else:
        message = (
            f"its `difference` has {len(command.difference)} lines that do not match the {len(expected)} of its "
            "snapshots"
        )
        report.add_fault("difference", record, message)
