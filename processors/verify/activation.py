"""List what the activation of a policy changes, and check the list that an `activate` command has recorded.

People read that list before they sign off on a policy, but the operator who publishes the policy also writes the list.
A dishonest operator could hide a change by leaving out a line such as this one:

    wider: setting `attempts_max` from `3` to `10`

So `verify` computes the list again from the two snapshots. The mark `wider` means that a change allows more than
before. This module is pure.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Final

import msgspec

from sluicegate.policies.changes.difference import diff_bundles
from sluicegate.policies.snapshot.load import Bundle, parse_published
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.schemas.events import Command
from sluicegate.schemas.snapshot_parts import Parts
from sluicegate.schemas.versions import DETECTOR_VERSION
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.control.state import ControlState

PARSED_SNAPSHOTS_MAX: Final = 16
_VALUES: Final = re.compile(r"^wider|`[^`]*`|[0-9]+")
"""The parts of a line that must match even if its wording differs: the mark `wider`, quoted names and numbers."""


@lru_cache(maxsize=PARSED_SNAPSHOTS_MAX)
def _parse_snapshot(documents: str, parts: Parts) -> Bundle:
    """Parse a snapshot. The cache helps because each is needed twice: when it is activated and when it is replaced."""
    return parse_published(documents, parts)


def list_changes(before: ControlState, bundle: Bundle, settings: StepSettings) -> list[str]:
    """List how a bundle with these settings differs from what is active. Changes that allow more come first."""
    if before.active is None:
        return []
    policy_changes = diff_bundles(_parse_snapshot(before.active.documents, before.active.parts), bundle)
    setting_changes = list(_describe_setting_changes(before.settings, settings))
    return [*sorted(setting_changes, key=lambda line: not line.startswith("wider")), *policy_changes]


def _describe_setting_changes(before: StepSettings, after: StepSettings) -> Iterator[str]:
    old_values = msgspec.structs.asdict(before)
    for name, new_value in msgspec.structs.asdict(after).items():
        old_value = old_values[name]
        if old_value == new_value:
            continue
        if name == "sealing":
            is_wider = new_value == "none"
        elif name == "idempotency_window_sec":
            is_wider = new_value < old_value  # With a shorter window, a job may run again sooner.
        else:
            is_upper_limit = name.endswith(("_max", "start_within_sec"))
            is_wider = is_upper_limit and new_value > old_value
        mark = "wider: " if is_wider else ""
        yield f"{mark}setting `{name}` from `{old_value}` to `{new_value}`"


def check_difference(
    record: Record, command: Command, before: ControlState, after: ControlState, report: VerifyReport
) -> None:
    """Check the ``difference`` of an accepted activation; ``before`` and ``after`` are the states around it.

    The wording may differ between versions. Names, numbers and the mark `wider` must match.
    """
    if command.kind != "activate" or after.last_result is None or not after.last_result.accepted:
        return
    snapshot, settings = after.active, after.settings
    if after.proposed is not None:  # The policy is not active yet, because it waits for a sign-off.
        snapshot, settings = after.proposed.snapshot, after.proposed.settings
    if snapshot is None:
        return
    expected = list_changes(before, _parse_snapshot(snapshot.documents, snapshot.parts), settings)
    if command.difference == expected:
        return
    recorded_values = [_VALUES.findall(line) for line in command.difference]
    expected_values = [_VALUES.findall(line) for line in expected]
    if recorded_values == expected_values:
        report.assume("wording")
    elif before.detector_version_min < DETECTOR_VERSION:
        report.assume("older_difference")
    else:
        message = (
            f"its `difference` has {len(command.difference)} lines that do not match the {len(expected)} of its "
            "snapshots"
        )
        report.add_fault("difference", record, message)
