"""Build the Prometheus metrics of a service.

The metrics have two sources: the service's health report, and the counters and histograms that it has registered with
`get_metrics`. `HEALTH_METRICS` says how a value of the report is exported. For example, `{"lag_records":
{"job.intents/0": 7}}` in the gate's report becomes:

    sluicegate_lag_records{application="gate",partition="0",topic="job.intents"} 7.0
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any, Final, Generic, NamedTuple, TypeVar

from prometheus_client import CollectorRegistry, Counter, Histogram, Metric, ProcessCollector
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Sample

SERIES_MAX: Final = 500
LABEL_CHARS_MAX: Final = 120
OTHER: Final = "other"
M = TypeVar("M", Counter, Histogram)


@cache
def get_metrics(service: str) -> CollectorRegistry:
    """Return the registry of a service. It already includes the CPU time and memory of the process.

    The library's default registry is not used, because services may share a process, and a worker runs inside somebody
    else's program.
    """
    registry = CollectorRegistry()
    ProcessCollector(registry=registry)
    return registry


class MetricSpec(NamedTuple):
    """How a value of a health report becomes a metric. The keys of a mapping are the ``labels``, joined by `/`."""

    name: str
    text: str
    labels: tuple[str, ...] = ()
    scale: float = 1.0


_LAG: Final = MetricSpec("lag_records", "Records that this process has still to read.")
HEALTH_METRICS: Final = {
    "ready": MetricSpec("ready", "1 while the process does its work."),
    "lag_records": MetricSpec(_LAG.name, _LAG.text, ("topic", "partition")),
    "behind": _LAG,
    "waiting_requests": _LAG,
    "commit_count": MetricSpec("commits_total", "Kafka transactions that a step has committed."),
    "committed_at_ms": MetricSpec("last_commit_timestamp_seconds", "When a step last committed, or 0.", scale=0.001),
    "open_timers": MetricSpec("open_timers", "Timers that have not fired yet."),
    "fired_total": MetricSpec("timers_fired_total", "Timers that have fired."),
    "late_ms_last": MetricSpec("timer_delay_seconds", "How late the last timer fired.", scale=0.001),
    "events": MetricSpec("copied_records_total", "Records that were copied to ClickHouse."),
    "expired": MetricSpec("expired_records_total", "Records that Kafka deleted before they were copied."),
    "channels": MetricSpec("channel_up", "1 while a channel of notifications works.", ("channel",)),
    "waiting": MetricSpec("waiting_notifications", "Notifications that are still to be sent.", ("channel",)),
    "sent_total": MetricSpec("notifications_total", "Notifications that were sent."),
    "given_up_total": MetricSpec("notifications_given_up_total", "Notifications that are no longer tried."),
    "waiting_calls": MetricSpec("waiting_calls", "Calls that wait at the agent API."),
    "indexed_partitions": MetricSpec("indexed_partitions", "Partitions that this agent API indexes.", ("copy",)),
    "loading_partitions": MetricSpec("loading_partitions", "Partitions whose index has not caught up."),
    "index_records_read": MetricSpec("index_records_read_total", "Records read for the index of jobs.", ("copy",)),
    "index_bytes": MetricSpec("index_bytes", "The size of the index of jobs.", ("copy",)),
    "unreachable_peers": MetricSpec("unreachable_peers", "Instances to which this agent API cannot forward calls."),
    "running_jobs": MetricSpec("running_jobs", "Jobs that this worker runs now."),
    "jobs_max": MetricSpec("job_slots", "Jobs that this worker can run at once."),
}
"""The metric for each value of a health report, by the value's name. A metric that ends in `_total` is a counter."""


class ScrapeCollector:
    """All metrics of the service `application`, with ``labels`` on each, for `prometheus_client.generate_latest`."""

    def __init__(self, figures: Mapping[str, Any], labels: Mapping[str, str]) -> None:
        self._figures, self._labels = figures, labels

    def collect(self) -> Iterator[Metric]:
        """The metrics that have a value."""
        reported = [
            _build_metric(HEALTH_METRICS[name], value)
            for name, value in self._figures.items()
            if name in HEALTH_METRICS
        ]
        for metric in (*reported, *get_metrics(self._labels["application"]).collect()):
            samples = [sample for sample in metric.samples if not sample.name.endswith("_created")]
            metric.samples = [
                Sample(sample.name, {**self._labels, **sample.labels}, sample.value) for sample in samples
            ]
            if samples:
                yield metric


def _build_metric(spec: MetricSpec, value: Any) -> Metric:
    family = CounterMetricFamily if spec.name.endswith("_total") else GaugeMetricFamily
    metric = family(f"sluicegate_{spec.name}", spec.text, labels=spec.labels)
    numbers_by_key = value if spec.labels else {"": value}
    for key, number in numbers_by_key.items():
        metric.add_metric(key.rsplit("/", len(spec.labels) - 1), number * spec.scale)
    return metric


class BoundedMetric(Generic[M]):
    """A metric with at most `SERIES_MAX` series; further labels count as `other`. For one thread.

    ``initial_labels`` get series that start at 0. Otherwise Prometheus does not see the first event as an increase.
    """

    def __init__(self, metric: M, *initial_labels: str) -> None:
        self._metric: M = metric
        self._series: dict[tuple[str, ...], M] = {(label,): metric.labels(label) for label in initial_labels}

    def __call__(self, *labels: str) -> M:
        """The series with these labels."""
        labels = tuple(label[:LABEL_CHARS_MAX] for label in labels)
        if labels not in self._series and len(self._series) >= SERIES_MAX:
            labels = (OTHER,) * len(labels)
        if labels not in self._series:
            self._series[labels] = self._metric.labels(*labels)
        return self._series[labels]
