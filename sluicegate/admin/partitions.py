"""Choose the number of partitions for a new tenant on a company's Kafka.

Partitions cannot be added later, because an agent's state lives in the partition of its id. The number therefore limits
forever how many instances of a service can share the work. It is chosen once, generously, from the expected load:

    >>> compute_partitions(100), compute_partitions(1_000), compute_partitions(10_000)
    (12, 24, 204)

The choice is recorded in the run folder, from where `Settings` reads it. It is not read from Kafka: if an administrator
added partitions, Sluicegate must refuse to start, and not follow the change.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from sluicegate.files.atomic import write_atomically
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.settings import get_partitions_path

if TYPE_CHECKING:
    from sluicegate.admin.reporter import Reporter
    from sluicegate.streams.settings import Settings

DEFAULT_JOBS_PER_SEC: Final = 1_000
JOBS_PER_SEC_PER_PARTITION: Final = 50
"""Half of what the slowest services, a worker and the agent API, manage on one core. Agents never spread evenly."""
PARTITIONS_STEP: Final = 12
"""A multiple of 12 divides evenly among 2, 3, 4 or 6 instances."""


def compute_partitions(jobs_per_sec: int) -> int:
    """Return the number of partitions for a tenant's peak load."""
    return PARTITIONS_STEP * math.ceil(jobs_per_sec / JOBS_PER_SEC_PER_PARTITION / PARTITIONS_STEP)


def choose_partitions(settings: Settings, jobs_per_sec: int | None, out: Reporter) -> Settings:
    """Return the settings with the tenant's number of partitions. For a new tenant, choose, record and report it.

    Nothing is chosen for the embedded Kafka, if the number is already set, or if the tenant has started before.

    Raises:
        BadInput: ``jobs_per_sec`` is given, but the number is already fixed and differs from what that load needs.
    """
    path = get_partitions_path(settings.run_dir, settings.tenant)
    has_started = keys.has_secret(settings, keys.MASTER)
    is_fixed = settings.embedded or has_started or "partitions" in settings.model_fields_set
    load = jobs_per_sec or DEFAULT_JOBS_PER_SEC
    partitions = compute_partitions(load)
    if is_fixed and jobs_per_sec and partitions != settings.partitions:
        if settings.embedded:
            advice = "the embedded Kafka runs on one machine, so leave out --jobs-per-sec"
        elif path.exists():
            advice = f"if its topics do not exist yet, write {partitions} into `{path}`; otherwise create a new tenant"
        else:
            advice = f"if its topics do not exist yet, set `partitions: {partitions}`; otherwise create a new tenant"
        raise BadInput(
            f"{load:,} jobs per second need {partitions} partitions, but this tenant has {settings.partitions}; "
            + advice
        )
    if is_fixed:
        was_embedded = not settings.embedded and settings.endpoint_path.exists()
        if was_embedded and "partitions" not in settings.model_fields_set:
            out.note(
                f"warning: the Kafka topics get only {settings.partitions} partitions, because the embedded Kafka has "
                "run in this run folder; for a new tenant, set `partitions` or use a new run folder before they exist"
            )
        return settings
    try:
        keys.hide_run_folder(settings)
        write_atomically(path, f"{partitions}\n".encode())
    except OSError as error:
        raise BadInput(f"`{path}` cannot be written ({error.strerror}); set `partitions: {partitions}`") from None
    out.note(
        f"the Kafka topics get {partitions} partitions, for up to {load:,} jobs per second; this cannot be changed "
        f"once the topics exist, and is recorded in {path}"
    )
    return settings.model_copy(update={"partitions": partitions})
