"""Report the open approval requests to Prometheus, by queue and age.

sluicegate_open_requests{queue="finance", kind="intent", age="5m-30m"} 3
sluicegate_oldest_request_age_seconds{queue="finance"} 912
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from sluicegate.processors.oversight.service_levels import BLOCKING_KINDS, ServiceLevels

AGES_SEC: Final = {"0-5m": 300, "5m-30m": 1_800, "30m-4h": 14_400, "4h+": math.inf}
"""The values of the label `age`, each with its upper limit."""


class QueueMetrics:
    """Reads ``levels`` at each scrape, from any thread. It reports nothing until ``complete`` is set."""

    def __init__(self, levels: ServiceLevels, now_ms: Callable[[], int]) -> None:
        self._levels, self._now_ms = levels, now_ms
        self.complete = False

    def collect(self) -> Iterator[Metric]:
        """Yield the gauges. A queue without requests has none."""
        counts: Counter[tuple[str, str, str]] = Counter()
        ages_sec: dict[str, float] = {}
        now_ms = self._now_ms()
        # The requests are copied, because the main loop changes them in another thread.
        requests = list(self._levels.open.values()) if self.complete else []
        for request in requests:
            queue = request.queue
            age_sec = (now_ms - request.opened_event.at_ms) / 1000
            age_label = next(name for name, limit_sec in AGES_SEC.items() if age_sec < limit_sec)
            counts[queue, request.opened_event.kind, age_label] += 1
            if request.opened_event.kind in BLOCKING_KINDS:
                ages_sec[queue] = max(ages_sec.get(queue, 0), age_sec)
        help_text = "Approval requests that wait for a person."
        waiting = GaugeMetricFamily("sluicegate_open_requests", help_text, labels=["queue", "kind", "age"])
        for labels, count in counts.items():
            waiting.add_metric(labels, count)
        help_text = "The age of the oldest open request that holds up a job."
        oldest = GaugeMetricFamily("sluicegate_oldest_request_age_seconds", help_text, labels=["queue"])
        for queue, age_sec in ages_sec.items():
            oldest.add_metric([queue], age_sec)
        yield from (waiting, oldest)
