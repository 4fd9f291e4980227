"""Keep generated tenants between runs of the benchmark.

Each size has a folder with three tenants in it:

    365x2000/generated    the log and the keys, as the generator wrote them; no service has run here
    365x2000/started      a copy on which `sluicegate up` has run once, and from which Kafka has deleted what is too old
    365x2000/work         a copy of `started` for one run of the checks, which change it

`started` stays usable after the code has changed, because Sluicegate upgrades or rebuilds derived state by itself.
Delete `started` to have the current code build all derived state from the log. Delete the whole folder after a change
to the generator, or to what a step writes under an unreleased logic version.
"""

from __future__ import annotations

import json
import resource
import shutil
import time
from collections import Counter
from pathlib import Path
from typing import Final

from confluent_kafka import TopicPartition

from sluicegate.schemas.errors import InvariantBroken, Unavailable
from sluicegate.streams.contract.topics import FOREVER, get_topic_spec, to_kafka_name
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.log.reading import PartitionId, fetch_offset_ranges, list_log_topics
from sluicegate.streams.log.scheduled_archive import STAMP_FILE
from sluicegate.streams.settings import Settings
from tests.bench.age.generate import SAVED_FILE, generate, report
from tests.bench.age.log import KAFKA_SEC_MAX, KEEP_EVERYTHING, connect_admin, override_topic_settings
from tests.bench.age.running import Installation, await_result, get_settings

COSTS_FILE: Final = "costs.json"
"""The seconds of CPU time that a phase took. The file is written last, so it also shows that the phase is complete."""
UNFINISHED_FILE: Final = f"unfinished-{COSTS_FILE}"
"""The same for a phase that was interrupted. The next run continues that phase."""


def provide_tenant(cache: Path, days: int, jobs_per_day: int) -> tuple[Installation, dict[str, float]]:
    """Return a new copy of a tenant of this size, and the CPU time of each phase that made the tenant."""
    generated, started, work = (
        cache.resolve() / f"{days}x{jobs_per_day}" / name for name in ("generated", "started", "work")
    )
    if not (generated / COSTS_FILE).exists():
        shutil.rmtree(started, ignore_errors=True)
        _generate(generated, days, jobs_per_day)
    if not (started / COSTS_FILE).exists():
        if not (started / UNFINISHED_FILE).exists():
            _copy(generated, started)
        _start_first_time(Installation(started))
    _copy(started, work)
    costs = [json.loads((folder / COSTS_FILE).read_text()) for folder in (generated, started)]
    return Installation(work), {**costs[0], **costs[1]}


def _copy(source: Path, target: Path) -> None:
    report(f"copying {source} to {target.name}")
    shutil.rmtree(target, ignore_errors=True)
    # Without the recorded addresses, the copy gets ports of its own, and can run beside another copy.
    left_out = shutil.ignore_patterns(f"*{COSTS_FILE}", "answers", "ports.json", "*endpoint", "audit-port")
    shutil.copytree(source, target, symlinks=True, ignore=left_out)


def _generate(folder: Path, days: int, jobs_per_day: int) -> None:
    report(f"generating {days} days of {jobs_per_day:,} jobs in {folder}")
    if not (folder / SAVED_FILE).exists():
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
    unfinished = folder / UNFINISHED_FILE
    costs = json.loads(unfinished.read_text()) if unfinished.exists() else {}
    before = _read_own_costs()
    is_complete = generate(get_settings(folder), folder, days, jobs_per_day)
    costs = {name: costs.get(name, 0) + cpu_sec - before[name] for name, cpu_sec in _read_own_costs().items()}
    (folder / COSTS_FILE if is_complete else unfinished).write_text(json.dumps(costs))
    if not is_complete:
        raise SystemExit("the generation was interrupted; run the same command again to continue it")


def _read_own_costs() -> dict[str, float]:
    parts = {"generating, the generator": resource.RUSAGE_SELF, "generating, Kafka": resource.RUSAGE_CHILDREN}
    return {name: sum(resource.getrusage(who)[:2]) for name, who in parts.items()}


def _start_first_time(tenant: Installation) -> None:
    """Let the services read the log. Then delete the records that Kafka would have deleted during the year."""
    settings, began = tenant.settings, time.monotonic()
    unfinished = tenant.folder / UNFINISHED_FILE
    costs = Counter(json.loads(unfinished.read_text()) if unfinished.exists() else {})
    unfinished.write_text(json.dumps(costs))
    # The embedded Kafka deletes nothing in its first ten minutes, and even becoming ready may take longer.
    with tenant.up(on_prepared=lambda: override_topic_settings(settings, KEEP_EVERYTHING)):
        expiring = _list_expiring_partitions(settings)
        if any(fetch_offset_ranges(settings, expiring)[0].values()):
            raise InvariantBroken("Kafka deleted old records before the services had read them; try again")
        try:
            await_result("the archive", lambda: any(settings.archive_path.glob(f"{STAMP_FILE}*")))
            tenant.await_caught_up()
        finally:
            costs.update({f"the first start, {name}": sec for name, (sec, _) in tenant.measure_services().items()})
            unfinished.write_text(json.dumps(costs))
        _delete_expired_records(settings, expiring)
        override_topic_settings(settings, {})
    report(f"the first start took {time.monotonic() - began:.0f} s")
    (tenant.folder / COSTS_FILE).write_text(json.dumps(costs))


def _list_expiring_partitions(settings: Settings) -> list[PartitionId]:
    return [
        (topic, partition)
        for topic, count in list_log_topics(settings).items()
        if get_topic_spec(topic).retention_ms != FOREVER
        for partition in range(count)
    ]


def _delete_expired_records(settings: Settings, partitions: list[PartitionId]) -> None:
    first_kept = []
    for topic in {topic for topic, _ in partitions}:
        own = [partition for partition in partitions if partition[0] == topic]
        offsets = fetch_offset_ranges(settings, own, since_ms=now_ms() - get_topic_spec(topic).retention_ms)[0]
        name = to_kafka_name(settings.tenant, topic)
        first_kept += [TopicPartition(name, number, offset) for (_, number), offset in offsets.items()]
    admin = connect_admin(settings)
    for partition, future in admin.delete_records(first_kept, request_timeout=KAFKA_SEC_MAX).items():
        if (error := future.exception()) is not None:
            raise Unavailable(f"the old records of {partition.topic} were not deleted: {error}")
