"""The part of the audit report from the control topics: emergency access, sampling epochs, the active policy. Pure.

Commands are processed in the same way as by the gates, so that refused ones do not count.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from sluicegate.policies.trust.sampling import AuditTerms
from sluicegate.processors.turn.control import Control, snapshot_terms
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Command
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import COMMANDS, SNAPSHOTS
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys.identity import Ed25519Verifier


class Broken(msgspec.Struct, frozen=True, kw_only=True):
    """An emergency access command. ``counted``: the gates accepted it. The times are None if they are unknown."""

    command_id: str
    by: str
    scope: str
    reason: str
    at_ms: int | None = None
    until_ms: int | None = None
    counted: bool = False


class EpochSeen(msgspec.Struct, kw_only=True):
    """A sampling epoch; ``ended_at_ms`` is None while it lasts, ``revealed`` until its key is revealed."""

    number: int
    commitment: str
    scale: str
    began_at_ms: int
    ended_at_ms: int | None = None
    revealed_at_ms: int | None = None
    revealed: str | None = None


class ControlSeen(msgspec.Struct, frozen=True, kw_only=True):
    """The state of the control topics; ``terms`` and names are those at the end of the period."""

    offset: int
    """Of the last command; -1 if there is none."""
    commands: int
    refused: int
    broken: dict[str, Broken]
    epochs: dict[int, EpochSeen]
    snapshot: str | None
    digest: str | None
    scale: str
    terms: AuditTerms | None


def control_seen(
    records: Iterable[Record], codec: Codec, tenant: str, operators: Mapping[str, Ed25519Verifier], to_ms: int
) -> ControlSeen:
    """Read the control topics; the active policy is the one just before ``to_ms``.

    All snapshots are processed first; the fold itself checks whether one was published too late.
    """
    fold, state = ControlFold(codec, tenant, operators, snapshot_terms), ControlState()
    placed = sorted([each for each in records if each.topic in (SNAPSHOTS, COMMANDS)], key=lambda each: each.offset)
    for record in placed:
        if record.topic == SNAPSHOTS:
            state = fold(state, record)
    at_end = state
    broken: dict[str, Broken] = {}
    epochs: dict[int, EpochSeen] = {}
    commands = refused = 0
    for record in placed:
        if record.topic != COMMANDS:
            continue
        state = fold(state, record)
        at_end = state if record.timestamp_ms < to_ms else at_end
        accepted = state.last is not None and state.last.accepted
        commands, refused = commands + 1, refused + (not accepted)
        event = codec.decode_or_none(record.value)
        if not isinstance(event, Command):
            continue
        if event.kind == "break_glass" and (accepted or event.command_id not in broken):
            broken[event.command_id] = _broken(event, record, accepted)
        elif accepted and event.kind == "epoch":
            _began(epochs, event, record)
        elif accepted and event.kind == "reveal" and event.epoch in epochs:
            epochs[event.epoch].revealed_at_ms = record.timestamp_ms
            epochs[event.epoch].revealed = event.revealed
    return ControlSeen(
        offset=state.offset,
        commands=commands,
        refused=refused,
        broken=broken,
        epochs=epochs,
        snapshot=None if at_end.active is None else at_end.active.name,
        digest=None if at_end.active is None else at_end.active.digest,
        scale="1" if at_end.epoch is None else at_end.epoch.scale,
        terms=None if at_end.active is None else Control(at_end, tenant, None, dict(operators)).policy.audit,
    )


def _broken(event: Command, record: Record, accepted: bool) -> Broken:
    return Broken(
        command_id=event.command_id,
        by=event.by,
        scope=event.scope,
        reason=event.reason or "",
        at_ms=record.timestamp_ms,
        until_ms=event.until_ms or 0,
        counted=accepted,
    )


def _began(epochs: dict[int, EpochSeen], event: Command, record: Record) -> None:
    number = event.epoch or 0
    if number - 1 in epochs:
        epochs[number - 1].ended_at_ms = record.timestamp_ms
    epochs[number] = EpochSeen(
        number=number,
        commitment=event.commitment or "",
        scale=event.scale or "1",
        began_at_ms=record.timestamp_ms,
    )
