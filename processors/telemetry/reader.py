"""Read the log for metrics and traces, in a background thread of the projector.

Each record takes this path:

    Kafka -> CausalOrder -> Jobs -> JobMetrics, and for a job that has ended, a trace and a log line

The thread runs in the projector because a tenant has only one, and it may read every topic. A failure in this thread
never stops the copy to ClickHouse.

Only committed records are read, so work that a crash undid is not counted. At a start, the reader restores the open
jobs from the run folder and catches up on their events. It does not count those events, so that a restart counts
nothing twice.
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

from sluicegate.processors.telemetry.jobs import QUEUED, Jobs, TracedJob
from sluicegate.processors.telemetry.meters import JobMetrics
from sluicegate.processors.telemetry.order import INPUTS, JOURNALS, CausalOrder
from sluicegate.processors.telemetry.store import JobsStore
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.traceparent import log_fields
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import DEAD_LETTERS, DECISIONS, RESULTS
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.process.metrics import get_metrics

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger("sluicegate.jobs")

USER: Final = "projector"
LOOK_BACK: Final = {DECISIONS: 100_000, RESULTS: 150_000}
"""How many past offsets a start reads if no jobs are stored, summed over all partitions of the topic."""
SAVE_SEC: Final = 5.0
POLL_SEC: Final = 0.2
RETRY_SEC: Final = 5.0
CLOSE_SEC_MAX: Final = 3.0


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


@contextmanager
def run_telemetry(settings: Settings) -> Iterator[None]:
    """Read the log during the block, if `metrics_port` is set or traces are wanted.

    Raises LoginRefused, NotPermitted or Unavailable at its start.
    """
    traced = is_tracing_enabled(os.environ)
    if not traced and not settings.metrics_port:
        yield
        return
    with closing(Tail(settings, USER, (*JOURNALS, DEAD_LETTERS, *INPUTS), start="end", once=True)) as tail:
        end_offsets = tail.positions()
        source = f"{tail.cluster_id(DECISIONS)} {settings.tenant}"
        spans = {place: tail.fetch_offset_range(*place) for place in end_offsets if place[0] in (DECISIONS, RESULTS)}
    jobs = Jobs()
    stop = threading.Event()
    trace = None
    with ExitStack() as stack:
        store = stack.enter_context(
            closing(JobsStore(settings.run_dir / "state" / "telemetry" / settings.tenant, jobs))
        )
        start_offsets = {
            place: max(end - LOOK_BACK.get(place[0], 0) // settings.partitions, 0) for place, end in end_offsets.items()
        }
        start_offsets |= store.restore(source, spans)
        tail = stack.enter_context(closing(Tail(settings, USER, (), start=start_offsets)))
        if traced:
            from sluicegate.processors.telemetry.traces import TraceExporter

            trace = stack.enter_context(closing(TraceExporter(settings.tenant))).send
        order = CausalOrder(Codec(get_registry(settings.registry_url)), start_offsets, end_offsets)

        def save() -> None:
            store.save({place: order.get_next_offset(place) for place in spans})

        reader = Telemetry(order, jobs, get_metrics(USER), trace)
        resources = stack.pop_all()  # from here on, the thread closes them
        thread = threading.Thread(
            target=_read_until_stopped, args=(tail, reader, save, stop, resources), name="telemetry", daemon=True
        )
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join(CLOSE_SEC_MAX)  # a collector that does not answer must not block shutdown


def _read_until_stopped(
    tail: Tail, reader: Telemetry, save: Callable[[], None], stop: threading.Event, resources: ExitStack
) -> None:
    save_at = time.monotonic() + SAVE_SEC
    with resources:
        resources.callback(save)
        while not stop.is_set():
            if time.monotonic() >= save_at:
                save()
                save_at = time.monotonic() + SAVE_SEC
            try:
                records = tail.poll(POLL_SEC)
                reader.feed(records)
                if tail.is_at_end():
                    reader.read_to_ms = time.time() * 1000
                    stop.wait(POLL_SEC)  # larger batches are cheaper
                elif records:
                    reader.read_to_ms = records[-1].timestamp_ms
            except Exception:
                log.exception("cannot read the log for metrics and traces; trying again in %g s", RETRY_SEC)
                stop.wait(RETRY_SEC)
