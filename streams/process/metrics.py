"""The metrics of a process for Prometheus: figures of its health report, and whatever is registered in `METRICS`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final, Generic, NamedTuple, TypeVar

from prometheus_client import CollectorRegistry, Counter, Histogram, Metric, ProcessCollector
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Sample

METRICS: Final = CollectorRegistry()
"""Not the library's default registry: a worker is somebody else's program, which may have metrics of its own."""
ProcessCollector(registry=METRICS)
SERIES_MAX: Final = 500
LABEL_CHARS_MAX: Final = 120
OTHER: Final = "other"
M = TypeVar("M", Counter, Histogram)


class Figure(NamedTuple):
    """A figure of a health report as a metric. The keys of a mapping are the ``labels``, joined by `/`."""

    name: str
    text: str
    labels: tuple[str, ...] = ()
    scale: float = 1.0


_LAG: Final = Figure("lag_records", "Records that this process has still to read.")
FIGURES: Final = {
    "ready": Figure("ready", "1 while the process does its work."),
    "lag_records": Figure(_LAG.name, _LAG.text, ("topic", "partition")),
    "behind": _LAG,
    "waiting_requests": _LAG,
    "commit_count": Figure("commits_total", "Kafka transactions that a step has committed."),
    "committed_at_ms": Figure("last_commit_timestamp_seconds", "When a step last committed, or 0.", scale=0.001),
    "open_timers": Figure("open_timers", "Timers that have not fired yet."),
    "fired_total": Figure("timers_fired_total", "Timers that have fired."),
    "late_ms_last": Figure("timer_delay_seconds", "How late the last timer fired.", scale=0.001),
    "events": Figure("copied_records_total", "Records that were copied to ClickHouse."),
    "expired": Figure("expired_records_total", "Records that Kafka deleted before they were copied."),
    "channels": Figure("channel_up", "1 while a channel of notifications works.", ("channel",)),
    "waiting": Figure("waiting_notifications", "Notifications that are still to be sent.", ("channel",)),
    "sent_total": Figure("notifications_total", "Notifications that were sent."),
    "waiting_calls": Figure("waiting_calls", "Calls that wait at the door."),
    "running_jobs": Figure("running_jobs", "Jobs that this worker runs now."),
    "jobs_max": Figure("job_slots", "Jobs that this worker can run at once."),
}
"""By their names in a report. A metric whose name ends in `_total` is a counter."""


class Scrape:
    """All metrics of this process, with ``labels`` on each, for `prometheus_client.generate_latest`."""

    def __init__(self, figures: Mapping[str, Any], labels: Mapping[str, str]) -> None:
        self._figures, self._labels = figures, labels

    def collect(self) -> Iterator[Metric]:
        """The metrics that have a value."""
        reported = [_metric(FIGURES[name], value) for name, value in self._figures.items() if name in FIGURES]
        for metric in (*reported, *METRICS.collect()):
            kept = [each for each in metric.samples if not each.name.endswith("_created")]
            metric.samples = [Sample(each.name, {**self._labels, **each.labels}, each.value) for each in kept]
            if kept:
                yield metric


def _metric(figure: Figure, value: Any) -> Metric:
    kind = CounterMetricFamily if figure.name.endswith("_total") else GaugeMetricFamily
    metric = kind(f"sluicegate_{figure.name}", figure.text, labels=figure.labels)
    for key, number in (value if figure.labels else {"": value}).items():
        metric.add_metric(key.rsplit("/", len(figure.labels) - 1), number * figure.scale)
    return metric


class Bounded(Generic[M]):
    """A metric with at most `SERIES_MAX` series; further labels count as `other`. For one thread.

    ``known`` are labels whose series start at 0. Without that, Prometheus does not see the first event as an increase.
    """

    def __init__(self, metric: M, *known: str) -> None:
        self._metric: M = metric
        self._series: dict[tuple[str, ...], M] = {(label,): metric.labels(label) for label in known}

    def __call__(self, *labels: str) -> M:
        """The series with these labels."""
        labels = tuple(label[:LABEL_CHARS_MAX] for label in labels)
        if labels not in self._series and len(self._series) >= SERIES_MAX:
            labels = (OTHER,) * len(labels)
        if labels not in self._series:
            self._series[labels] = self._metric.labels(*labels)
        return self._series[labels]
