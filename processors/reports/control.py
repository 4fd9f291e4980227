"""Read the control topics for the audit report: emergency access, sampling epochs and the active policy. Pure.

A command in the log has not necessarily taken effect. For example, the gates refuse a `break_glass` command without a
valid signature. This module therefore applies the commands with the same `ControlFold` as the gates, and reports such a
command as not accepted.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from sluicegate.policies.trust.sampling import AuditTerms
from sluicegate.processors.base.control import Control, load_snapshot_terms
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Command
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import COMMANDS, SNAPSHOTS
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys.identity import Ed25519Verifier


class BreakGlassCommand(msgspec.Struct, frozen=True, kw_only=True):
    """An emergency access command. ``accepted`` is True if the gates accepted it. Unknown times are None."""

    command_id: str
    by: str
    scope: str
    reason: str
    at_ms: int | None = None
    until_ms: int | None = None
    accepted: bool = False


class EpochSummary(msgspec.Struct, kw_only=True):
    """A sampling epoch: the period in which one secret key decides the audit draws.

    ``ended_at_ms`` is None until the epoch ends. ``revealed_key`` is the key; it and ``revealed_at_ms`` are None until
    the key is published.
    """

    number: int
    commitment: str
    rate_scale: str
    began_at_ms: int
    ended_at_ms: int | None = None
    revealed_at_ms: int | None = None
    revealed_key: str | None = None


class ControlSummary(msgspec.Struct, frozen=True, kw_only=True):
    """A summary of the control topics.

    ``snapshot``, ``digest``, ``rate_scale`` and ``terms`` are the values at the end of the report's period.
    """

    offset: int
    """The offset of the last command; -1 if there is none."""
    commands: int
    refused: int
    break_glass_commands: dict[str, BreakGlassCommand]
    epochs: dict[int, EpochSummary]
    snapshot: str | None
    digest: str | None
    rate_scale: str
    terms: AuditTerms | None


def summarize_control(
    records: Iterable[Record], codec: Codec, tenant: str, operators: Mapping[str, Ed25519Verifier], to_ms: int
) -> ControlSummary:
    """Summarize the control topics. The active policy is the one that applied just before ``to_ms``.

    All snapshots are applied before the commands. The fold itself checks whether a snapshot was published too late.
    """
    fold = ControlFold(codec, tenant, operators, load_snapshot_terms)
    state = ControlState()
    ordered = sorted([item for item in records if item.topic in (SNAPSHOTS, COMMANDS)], key=lambda item: item.offset)
    for record in ordered:
        if record.topic == SNAPSHOTS:
            state = fold(state, record)
    period_end_state = state
    break_glass: dict[str, BreakGlassCommand] = {}
    epochs: dict[int, EpochSummary] = {}
    commands = refused = 0
    for record in ordered:
        if record.topic != COMMANDS:
            continue
        state = fold(state, record)
        if record.timestamp_ms < to_ms:
            period_end_state = state
        accepted = state.last_result is not None and state.last_result.accepted
        commands += 1
        if not accepted:
            refused += 1
        event = codec.decode_or_none(record.value)
        if not isinstance(event, Command):
            continue
        # A refused command must not replace an earlier command with the same id.
        if event.kind == "break_glass" and (accepted or event.command_id not in break_glass):
            break_glass[event.command_id] = _to_break_glass_command(event, record, accepted)
        elif accepted and event.kind == "epoch":
            _start_epoch(epochs, event, record)
        elif accepted and event.kind == "reveal" and event.epoch in epochs:
            epochs[event.epoch].revealed_at_ms = record.timestamp_ms
            epochs[event.epoch].revealed_key = event.revealed
    active = period_end_state.active
    return ControlSummary(
        offset=state.offset,
        commands=commands,
        refused=refused,
        break_glass_commands=break_glass,
        epochs=epochs,
        snapshot=None if active is None else active.name,
        digest=None if active is None else active.digest,
        rate_scale="1" if period_end_state.epoch is None else period_end_state.epoch.scale,
        terms=None if active is None else Control(period_end_state, tenant, None, dict(operators)).policy.audit,
    )


def _to_break_glass_command(event: Command, record: Record, accepted: bool) -> BreakGlassCommand:
    return BreakGlassCommand(
        command_id=event.command_id,
        by=event.by,
        scope=event.scope,
        reason=event.reason or "",
        at_ms=record.timestamp_ms,
        until_ms=event.until_ms or 0,
        accepted=accepted,
    )


def _start_epoch(epochs: dict[int, EpochSummary], event: Command, record: Record) -> None:
    number = event.epoch or 0
    if number - 1 in epochs:
        epochs[number - 1].ended_at_ms = record.timestamp_ms
    epochs[number] = EpochSummary(
        number=number,
        commitment=event.commitment or "",
        rate_scale=event.scale or "1",
        began_at_ms=record.timestamp_ms,
    )
