"""Read the active policy from the log, and compare it with a policy that is about to be activated."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from sluicegate.clients.operator import read_control_state
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.control.checkpoint import CheckpointedFold
from sluicegate.streams.control.state import ControlState, Snapshot, SnapshotEntry
from sluicegate.streams.keys.logins import AUDITOR_LOGIN

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.streams.control.state import ControlState
    from sluicegate.streams.settings import Settings


def load_control_state(settings: Settings, user: str = AUDITOR_LOGIN, *, logins: bool = False) -> ControlState:
    """Read the active policy and the pauses from the log. Raises Unavailable if it cannot be read to its end."""
    from sluicegate.processors.base.control import load_snapshot_terms

    return read_control_state(settings, user, load_snapshot_terms, logins=logins)


def load_snapshot(settings: Settings, state: ControlState, entry: SnapshotEntry) -> Snapshot:
    """A published snapshot with its documents. Raises Unavailable, or InvariantBroken if the log has lost it."""
    from sluicegate.processors.base.control import load_snapshot_terms

    codec = Codec(get_registry(settings.registry_url))
    return CheckpointedFold(settings, AUDITOR_LOGIN, codec, load_snapshot_terms).load_snapshot(state, entry)


def to_snapshot(bundle: Bundle) -> Snapshot:
    """The snapshot that a bundle would be published as; `appended_at_ms` is 0."""
    return Snapshot(bundle.snapshot_name, bundle.snapshot_digest, bundle.published, 0, bundle.parts)


def check_size(state: ControlState, bundle: Bundle) -> None:
    """Raise BadInput if a bundle is too large to be published."""
    from sluicegate.policies.snapshot.size import find_size_faults

    faults = find_size_faults(bundle, adds_keys=False)
    if not faults or state.find_snapshot(bundle.snapshot_digest, bundle.snapshot_name) is not None:
        return
    raise BadInput("\n".join(str(fault) for fault in faults))


def compare_with_active(state: ControlState, bundle: Bundle, step_settings: StepSettings) -> dict[str, Any]:
    """Return the name of the active snapshot (`previous`) and how ``bundle`` differs from it (`difference`)."""
    from sluicegate.processors.verify.activation import list_changes

    previous = None if state.active is None else state.active.name
    return {"previous": previous, "difference": list_changes(state, bundle, step_settings)}


def to_bundle(snapshot: Snapshot) -> Bundle:
    """The documents of a published snapshot, parsed again. Raises PolicyFaults if this version cannot read them."""
    from sluicegate.policies.snapshot.load import parse_published

    return parse_published(snapshot.documents, snapshot.parts)


def to_documents(snapshot: Snapshot) -> dict[str, Any]:
    """The documents of a published snapshot by file name, with all its agents. They are not checked."""
    from sluicegate.policies.snapshot.load import read_published

    return read_published(snapshot.documents, snapshot.parts)
