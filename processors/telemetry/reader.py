"""Read the log for metrics and traces, in a background thread of the projector.

Each record takes this path:

    Kafka -> CausalOrder -> Jobs -> JobMetrics, and for a job that has ended, a trace and a log line

The thread runs in the projector because that may read every topic. A failure in this thread never stops the copy to
ClickHouse. Each projector reads only the partitions that it owns. All events of a job have the same partition number,
so one projector follows the whole job, and the counters of all projectors add up.

Only committed records are read, so work that a crash undid is not counted. At a start, the reader restores the open
jobs from the run folder and catches up on their events. It does not count those events, so that a restart counts
nothing twice. The same holds for a partition that it takes over from another projector.
"""

from __future__ import annotations

import logging
import os
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from typing import TYPE_CHECKING, Final

from prometheus_client import CollectorRegistry, Metric
from prometheus_client.core import GaugeMetricFamily

from sluicegate.processors.clickhouse.share import USER, Share, get_meters
from sluicegate.processors.telemetry.jobs import QUEUED, Jobs, TracedJob
from sluicegate.processors.telemetry.meters import JobMetrics
from sluicegate.processors.telemetry.order import INPUTS, JOURNALS, CausalOrder
from sluicegate.processors.telemetry.store import JobsStore
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.traceparent import log_fields
from sluicegate.streams.contract.engine import SESSION_TIMEOUT_MS, Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import DEAD_LETTERS, DECISIONS, RESULTS
from sluicegate.streams.kafka.client import Offsets, Tail
from sluicegate.streams.process.metrics import get_metrics
from sluicegate.streams.process.threads import start_thread, stop_on_exit

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger("sluicegate.jobs")

LOOK_BACK: Final = {DECISIONS: 100_000, RESULTS: 150_000}
"""How many past offsets a start reads if no jobs are stored, summed over all partitions of the topic."""
SAVE_SEC: Final = 5.0
POLL_SEC: Final = 0.2
RETRY_SEC: Final = 5.0
CLOSE_SEC_MAX: Final = 3.0
FROZEN_SEC: Final = SESSION_TIMEOUT_MS / 1000
"""After a pause of this length, another projector may have taken over and counted the events of that time."""


class Telemetry:
    """Turns records into metrics and log lines. ``trace`` sends the trace of a job and returns its id."""

    def __init__(
        self,
        order: CausalOrder,
        jobs: Jobs,
        registry: CollectorRegistry,
        trace: Callable[[TracedJob], str] | None = None,
    ) -> None:
        self._order, self._trace = order, trace
        self._jobs = jobs
        self._metrics = JobMetrics(registry)
        self.read_to_ms = time.time() * 1000
        """Up to what time the log was read."""
        registry.register(self)

    def restart(self, order: CausalOrder, jobs: Jobs) -> None:
        """Follow other partitions from now on. The counters keep their values."""
        self._order, self._jobs = order, jobs

    def feed(self, records: Iterable[Record]) -> None:
        """Process the next records of any partitions."""
        for entry in self._order.feed(records):
            job = self._jobs.apply(entry)
            if not entry.new:
                continue
            self._metrics.count(entry, job)
            if job is not None and job.outcome:
                fields = log_fields(job.agent_id, job.job_id, job.traceparent)
                if self._trace is not None:
                    fields["trace_id"] = self._trace(job)
                log.info(
                    "job ended", extra={**fields, "outcome": job.outcome, "took_ms": job.reached_ms - job.began_ms}
                )

    def collect(self) -> Iterator[Metric]:
        """Yield the gauges; safe from any thread."""
        ages_ms: dict[str, float] = {}
        for job in list(self._jobs.open.values()):
            stage = job.current_stage
            if stage is not None and stage.name == QUEUED:
                ages_ms[job.pool] = max(ages_ms.get(job.pool, 0), self.read_to_ms - stage.began_ms)
        help_text = "For how long a granted job has waited for a worker."
        oldest = GaugeMetricFamily("sluicegate_oldest_grant_age_seconds", help_text, labels=["pool"])
        for pool, age_ms in ages_ms.items():
            oldest.add_metric([pool], age_ms / 1000)
        yield oldest
        help_text = "How far the metrics about jobs are behind the log."
        yield GaugeMetricFamily(
            "sluicegate_metrics_delay_seconds", help_text, max(time.time() - self.read_to_ms / 1000, 0)
        )


def is_tracing_enabled(environment: Mapping[str, str]) -> bool:
    """Check whether OpenTelemetry's standard variables ask for traces over OTLP/HTTP, the only protocol we send."""

    def otlp(name: str) -> str | None:
        return environment.get(f"OTEL_EXPORTER_OTLP_TRACES_{name}") or environment.get(f"OTEL_EXPORTER_OTLP_{name}")

    disabled = environment.get("OTEL_SDK_DISABLED", "").lower() == "true"
    exporters = environment.get("OTEL_TRACES_EXPORTER") or "otlp"
    if disabled or not otlp("ENDPOINT") or "otlp" not in exporters:
        return False
    protocol = otlp("PROTOCOL")
    if protocol and protocol != "http/protobuf":
        log.error("no traces are sent with `%s`; set OTEL_EXPORTER_OTLP_TRACES_PROTOCOL to `http/protobuf`", protocol)
        return False
    return True


class _ShareReader:
    """Feeds the records of a share to a `Telemetry`, and starts again when the share changes. For one thread."""

    def __init__(self, settings: Settings, share: Share, trace: Callable[[TracedJob], str] | None) -> None:
        self._settings, self._share = settings, share
        self._codec = Codec(get_registry(settings.registry_url))
        self._order = CausalOrder(self._codec, {}, {})
        self._telemetry = Telemetry(self._order, Jobs(), get_metrics(USER), trace)
        self._records_read = get_meters().records_read.labels("telemetry")
        self._resources = ExitStack()
        self._numbers: frozenset[int] | None = None
        self._tail: Tail | None = None
        self._counted_from: Offsets = {}
        """For each partition that is read, the offset from which its events are counted."""
        self._polled_at = time.monotonic()
        self.save: Callable[[], None] = lambda: None
        """Stores the open jobs."""

    def follow_share(self) -> None:
        """Read the partitions that the projector owns now. Raises LoginRefused, NotPermitted or Unavailable."""
        numbers = self._share.owned
        if numbers == self._numbers:
            return
        # In a partition that stays here, counting continues without a gap.
        counted_to = {
            place: max(offset, self._order.get_next_offset(place))
            for place, offset in self._counted_from.items()
            if self._share.get_number(place[1]) in numbers
        }
        self.close()
        if numbers:
            self._open(numbers, counted_to)
        self._numbers, self._polled_at = numbers, time.monotonic()

    def _open(self, numbers: frozenset[int], counted_to: Offsets) -> None:
        settings, share = self._settings, self._share
        with closing(Tail(settings, USER, (), start={}, once=True)) as tail:
            places = tail.list_partitions((*JOURNALS, DEAD_LETTERS, *INPUTS))
            spans = {
                place: tail.fetch_offset_range(*place) for place in places if share.get_number(place[1]) in numbers
            }
            source = f"{tail.cluster_id(DECISIONS)} {settings.tenant}"
        counted_from = {place: counted_to.get(place, end) for place, (_, end) in spans.items()}
        job_spans = {place: span for place, span in spans.items() if place[0] in (DECISIONS, RESULTS)}
        jobs = Jobs()
        folder = settings.run_dir / "state" / "telemetry" / settings.tenant
        store = self._resources.enter_context(closing(JobsStore(folder, jobs)))
        get_meters().stored_bytes.labels("telemetry").set_function(store.measure_bytes)
        start_offsets = {
            place: max(offset - LOOK_BACK.get(place[0], 0) // share.count, 0) for place, offset in counted_from.items()
        }
        start_offsets |= store.restore(source, job_spans, share.count if share.is_shared else 0)
        self._tail = self._resources.enter_context(closing(Tail(settings, USER, (), start=start_offsets)))
        self._order = order = CausalOrder(self._codec, start_offsets, counted_from)
        self._counted_from = counted_from
        self._telemetry.restart(order, jobs)
        self.save = lambda: store.save({place: order.get_next_offset(place) for place in job_spans})

    def read(self) -> bool:
        """Process the next records, and return whether there is nothing more to read for now."""
        self.follow_share()
        records = [] if self._tail is None else self._tail.poll(POLL_SEC)
        if self._share.is_shared and time.monotonic() > self._polled_at + FROZEN_SEC:
            self.close()  # the next call starts to count at the end of the log
            return True
        self._polled_at = time.monotonic()
        self._records_read.inc(len(records))
        self._telemetry.feed(records)
        if self._tail is None or self._tail.is_at_end():
            self._telemetry.read_to_ms = time.time() * 1000
            return True
        if records:
            self._telemetry.read_to_ms = records[-1].timestamp_ms
        return False

    def close(self) -> None:
        """Store the open jobs, and stop reading until the next `follow_share`."""
        with self._resources:
            save, self.save = self.save, lambda: None
            self._numbers, self._tail, self._counted_from = None, None, {}
            self._telemetry.restart(CausalOrder(self._codec, {}, {}), Jobs())
            save()


@contextmanager
def run_telemetry(settings: Settings, share: Share | None = None) -> Iterator[None]:
    """Read the partitions of ``share``, or all, during the block, if `metrics_port` is set or traces are wanted.

    Raises LoginRefused, NotPermitted or Unavailable at its start.
    """
    traced = is_tracing_enabled(os.environ)
    if not traced and not settings.metrics_port:
        yield
        return
    stop = threading.Event()
    trace = None
    with ExitStack() as stack:
        if traced:
            from sluicegate.processors.telemetry.traces import TraceExporter

            trace = stack.enter_context(closing(TraceExporter(settings.tenant))).send
        reader = stack.enter_context(closing(_ShareReader(settings, share or Share(settings), trace)))
        reader.follow_share()
        resources = stack.pop_all()  # from here on, the thread closes them
    thread = start_thread("telemetry", _read_until_stopped, reader, stop, resources)
    with stop_on_exit(thread, stop, CLOSE_SEC_MAX):  # a collector that does not answer must not block shutdown
        yield


def _read_until_stopped(reader: _ShareReader, stop: threading.Event, resources: ExitStack) -> None:
    save_at = time.monotonic() + SAVE_SEC
    with resources:
        while not stop.is_set():
            if time.monotonic() >= save_at:
                reader.save()
                save_at = time.monotonic() + SAVE_SEC
            try:
                if reader.read():
                    stop.wait(POLL_SEC)  # larger batches are cheaper
            except Exception:
                log.exception("cannot read the log for metrics and traces; trying again in %g s", RETRY_SEC)
                stop.wait(RETRY_SEC)
