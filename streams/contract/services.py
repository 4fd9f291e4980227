"""The table of services: what `sluicegate run NAME` starts, which secrets it holds, and its port.

`sluicegate up` starts these services, too, and runs some of them together in one process (`SHARED_PROCESSES`).
"""

from __future__ import annotations

from pathlib import Path
from typing import Final, Literal, NamedTuple

Secret = Literal["agent_master", "epoch_keys", "names_key", "payload_keys", "signing_key"]
"""A secret that a service may hold.

- `agent_master` verifies agents' signatures.
- `epoch_keys` draw the samples for audits.
- `names_key` decrypts the names in logins.
- `payload_keys` encrypt and decrypt payloads.
- `signing_key` signs the events that let a job run, and the reports of workflow runs.
"""


class Service(NamedTuple):
    """One kind of process.

    Attributes:
        name: Its name on the command line.
        start: `module:function` below `sluicegate`. The function takes a `RunningService`, and returns when the
            service stops. It is text, so that a process imports only its own code.
        port_offset: Under `sluicegate up`, its health port is `metrics_port` plus this. Never change one.
        secrets: The secrets that it may read, besides its login.
        is_required: Whether every tenant needs it.
    """

    name: str
    start: str
    port_offset: int
    secrets: tuple[Secret, ...] = ()
    is_required: bool = True

    @property
    def login(self) -> str:
        """Its Kafka login. A model's service reads and writes the same Kafka topics as any other reviewer."""
        return "reviewer" if self.name == MODEL else self.name


MODEL: Final = "model"
"""The service of the models that review first, which is also their role and their kind of principal."""
_STEP: Final = "processors.run:start_step"
SERVICES: Final = {
    service.name: service
    for service in (
        Service("gate", _STEP, 1, ("agent_master", "epoch_keys", "payload_keys", "signing_key")),
        Service("outputs", _STEP, 2, ("payload_keys",)),
        Service("desk", _STEP, 3, ("epoch_keys", "names_key", "signing_key")),
        Service("workflows", _STEP, 4, ("agent_master", "payload_keys", "signing_key")),
        Service("timers", "processors.run:start_timers", 5),
        Service("oversight", "processors.run:start_oversight", 6, ("names_key",)),
        Service("keys", "processors.run:start_keys", 7, ("agent_master", "names_key")),
        Service("projector", "processors.run:start_projector", 8),
        Service("web", "web.process:start_web", 9, ("names_key",), is_required=False),
        Service("api", "coding_agents.endpoints:start_api", 10, is_required=False),
        Service("notify", "processors.run:start_notify", 11, is_required=False),
        Service(MODEL, "model_reviewer.service:start_model", 12, is_required=False),
    )
}


SHARED_PROCESSES: Final = {"keys": ("oversight", "projector"), "desk": ("workflows", "timers", "web")}
"""Under `sluicegate up`, the services that run as threads in another service's process. All have little to do."""
STARTED_LATER: Final = ("desk", "workflows", "timers", "projector", "web", "notify", MODEL)
"""An allowed job can run without these. `sluicegate up` starts their processes when the others are ready."""
LOG_INTACT_VARIABLE: Final = "_SLUICEGATE_LOG_INTACT"
"""Tells a process that `sluicegate up` has just checked the log for lost records, so that it can start sooner."""


def list_holders(secret: Secret) -> tuple[str, ...]:
    """The names of the services that hold a secret."""
    return tuple(service.name for service in SERVICES.values() if secret in service.secrets)


def get_ready_path(run_dir: Path, name: str, instance: str) -> Path:
    """Return the path of the file in which a service reports readiness: ``{"pid", "health_port", "ready"}``."""
    return run_dir / "run" / f"{name}.{instance}.json"
