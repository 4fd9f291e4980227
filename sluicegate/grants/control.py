"""Load the keys of the gates that a worker trusts, and start reading the operators' commands.

The *control state* is the result of all commands so far: pauses, stops, revocations and enrolled members. A worker that
could not be paused or stopped must not run jobs. It therefore refuses to start if it trusts no operator, and it does
not go on after its reader of commands has failed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from sluicegate.grants.decision import WorkerControl
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.engine import ControlSource
from sluicegate.streams.control.checkpoint import CheckpointedFold
from sluicegate.streams.control.members import with_revocation_check
from sluicegate.streams.control.reader import ControlConfig, ControlReader
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys.folder import GATES, OPERATORS, get_keys_dir, load_trusted_gates, load_trusted_operators
from sluicegate.streams.keys.identity import Ed25519Verifier
from sluicegate.streams.keys.logins import build_kafka_config

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


def require_trusted_gates(settings: Settings) -> dict[str, Ed25519Verifier]:
    """Return the public keys of the gates that this worker trusts. Raises BadInput if there is none."""
    gates = load_trusted_gates(settings)
    if not gates:
        path = get_keys_dir(settings) / GATES
        raise BadInput(
            f"`{path}` lists no gate, so this worker could not run anything; use a file of `sluicegate enrol`"
        )
    return gates


def start_control_reader(settings: Settings, user: str, instance: str, codec: Codec) -> ControlReader[ControlState]:
    """Start a reader of control commands. Raises BadInput if no operator could pause this worker."""
    if not load_trusted_operators(settings):
        path = get_keys_dir(settings) / OPERATORS
        text = f"`{path}` lists no operator, so nobody could pause this worker"
        raise BadInput(f"{text}; use a file of `sluicegate enrol`")
    config = ControlConfig(
        connection=build_kafka_config(settings, user),
        user=user,
        instance=instance,
        tenant=settings.tenant,
        age_ms_max=settings.control_age_ms_max,
    )
    folding = CheckpointedFold(settings, user, codec)
    fold = with_revocation_check(folding.fold, settings.enrolment)
    reader = ControlReader(config, fold, ControlState(), complete=ControlState.check_understood, checkpoints=folding)
    reader.start()
    return reader


def get_latest_control(source: ControlSource[WorkerControl]) -> WorkerControl:
    """Return the last confirmed control state. It may be too old to start a job, but its stop commands apply.

    If the reader of commands has failed, this raises the reader's error, because a worker that receives no commands
    could not be paused or stopped.
    """
    return source.latest if isinstance(source, ControlReader) else source.current()
