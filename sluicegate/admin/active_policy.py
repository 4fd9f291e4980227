"""The active policy as the log has it, and what activating another one changes."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from sluicegate.clients.operator import folded_control
from sluicegate.schemas.codec import Codec
from sluicegate.streams.contract.registry import registry_for
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.control.checkpoint import CheckpointedFold
from sluicegate.streams.control.state import ControlState, Snapshot, SnapshotEntry
from sluicegate.streams.keys.logins import READER

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.streams.control.state import ControlState
    from sluicegate.streams.settings import Settings


def control_state(settings: Settings, user: str = READER, *, logins: bool = False) -> ControlState:
    """What is active and paused now, from the log. Raises Unavailable when it cannot be read to its end."""
    from sluicegate.processors.turn.control import snapshot_terms

    return folded_control(settings, user, snapshot_terms, logins=logins)


def load_snapshot(settings: Settings, entry: SnapshotEntry) -> Snapshot:
    """A published snapshot with its documents. Raises Unavailable, or InvariantBroken if the log has lost it."""
    return CheckpointedFold(settings, READER, Codec(registry_for(settings.registry_url))).load_snapshot(entry)


def snapshot_of(bundle: Bundle) -> Snapshot:
    """The snapshot that a bundle would be published as; `appended_at_ms` is 0."""
    import rfc8785

    documents = rfc8785.dumps(dict(bundle.documents)).decode()
    return Snapshot(bundle.snapshot_name, bundle.snapshot_digest, documents, 0)


def compared(state: ControlState, bundle: Bundle, settings: StepSettings) -> dict[str, Any]:
    """What an activation replaces: the name of the active snapshot, and the differences in words."""
    from sluicegate.processors.verify.activation import changes

    previous = None if state.active is None else state.active.name
    return {"previous": previous, "difference": changes(state, bundle, settings)}


def bundle_of(snapshot: Snapshot) -> Bundle:
    """The documents of a published snapshot, parsed again. Raises PolicyFaults if this version cannot read them."""
    from sluicegate.policies.snapshot.load import parse_documents

    return parse_documents(json.loads(snapshot.documents))
