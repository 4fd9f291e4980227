"""Count the events of the journals in Prometheus counters and histograms.

For example, a decision to deny a job because of the rule `no-deletes` in the layer `safety` increments:

    sluicegate_decisions_total{decision="DENY"}
    sluicegate_rule_decisions_total{decision="DENY", rule="safety/no-deletes"}

No label has a value that an agent or a worker chooses, because each new value would create another time series.
"""

from __future__ import annotations

from typing import Any, Final, get_args

from prometheus_client import CollectorRegistry, Counter, Histogram

from sluicegate.processors.telemetry.jobs import TracedJob, list_rule_names
from sluicegate.processors.telemetry.order import JOURNALS, JournalEntry
from sluicegate.schemas.events import (
    Alarmed,
    AttemptEnded,
    AttemptStarted,
    DeadLetter,
    Decision,
    Quarantined,
    Refused,
    Resolved,
    Result,
)
from sluicegate.schemas.ids import BY_MODEL, BY_PROBE
from sluicegate.schemas.records import AttemptOutcome, DecisionKind, JobOutcome, ResolutionOutcome, SafetyDecision
from sluicegate.streams.process.metrics import OTHER, BoundedMetric
from sluicegate.streams.views.jobs import get_outcome

BUCKETS_SEC: Final = (0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 900, 1800, 3600, 14_400, 86_400)
ALARMS: Final = (
    "median_wait p95_wait queue_unserved disagreement nobody_there nobody_may_take top_of_ladder probes_missed".split()
)


def _get_literal_values(annotated: Any) -> tuple[str, ...]:
    return get_args(get_args(annotated)[0])


class JobMetrics:
    """Registers its metrics in ``registry``. Give each event to `count` once."""

    def __init__(self, registry: CollectorRegistry) -> None:
        def counter(name: str, help_text: str, labels: str, *initial_values: str) -> BoundedMetric[Counter]:
            return BoundedMetric(
                Counter(f"sluicegate_{name}_total", help_text, labels.split(), registry=registry), *initial_values
            )

        def histogram(name: str, help_text: str, labels: str, *initial_values: str) -> BoundedMetric[Histogram]:
            full_name = f"sluicegate_{name}_seconds"
            return BoundedMetric(
                Histogram(full_name, help_text, labels.split(), registry=registry, buckets=BUCKETS_SEC), *initial_values
            )

        steps = JOURNALS.values()
        self._decisions = counter("decisions", "Decisions of the gate.", "decision", *_get_literal_values(DecisionKind))
        self._rules = counter("rule_decisions", "Decisions that a rule determined.", "decision rule")
        self._jobs = counter("jobs", "Jobs that have ended.", "outcome", *_get_literal_values(JobOutcome))
        self._outputs = counter(
            "outputs", "Outputs that were reviewed.", "decision", *_get_literal_values(SafetyDecision)
        )
        self._attempts = counter(
            "failed_attempts", "Attempts without an output.", "outcome", *_get_literal_values(AttemptOutcome)
        )
        self._requests = counter(
            "requests", "Approval requests that ended.", "outcome", *_get_literal_values(ResolutionOutcome)
        )
        self._refusals = counter("refusals", "Inputs that a step refused.", "step code")
        self._incidents = counter("incidents", "Refusals that point to an attack or a fault.", "step", *steps)
        self._dead_letters = counter("dead_letters", "Inputs that a step could not process.", "step", *steps)
        self._alarms = counter("alarms", "Alarms for the leads of reviewers.", "code", *ALARMS)
        self._time_to_decision = histogram("intent_to_decision", "Time to the first decision.", "paused", "false")
        self._time_to_start = histogram("intent_to_start", "Time to the first start.", "pool person")
        self._time_to_result = histogram("intent_to_result", "Time to the reviewed result.", "pool person")
        self._request_wait = histogram("request_wait", "Time that an approval request was open.", "queue")

    def count(self, entry: JournalEntry, job: TracedJob | None) -> None:
        """Count an event; ``job`` is its job as it is after the event."""
        match event := entry.event:
            case Decision():
                self._decisions(event.decision).inc()
                for rule in list_rule_names(event):
                    self._rules(event.decision, rule).inc()
            case Quarantined() | Result(request_id=None):  # a result with a request was counted when it was held
                self._outputs(event.output_safety_decision).inc()
            case AttemptEnded():
                self._attempts(event.outcome).inc()
            case Resolved() if event.by != BY_PROBE:
                self._requests(event.outcome).inc()
                if not (event.by or "").startswith(BY_MODEL):  # its quick answers would hide how long people take
                    self._request_wait(event.queue or OTHER).observe(event.waited_ms / 1000)
            case Refused() if step := JOURNALS.get(entry.record.topic):
                self._refusals(step, OTHER if step == "outputs" else event.code).inc()  # a worker gives its own code
                self._incidents(step).inc(event.incident)
            case DeadLetter():
                self._dead_letters(event.application).inc()
            case Alarmed():
                self._alarms(event.code).inc()
            case _:
                pass
        if outcome := get_outcome(event):
            self._jobs(outcome).inc()
        if job is not None:
            self._observe_latency(entry, job)

    def _observe_latency(self, entry: JournalEntry, job: TracedJob) -> None:
        labels = job.pool, str(job.waited_for_person).lower()
        match entry.event:
            case Decision() if job.decisions == 1:
                paused = any(stage.name == "paused" for stage in job.stages)
                self._time_to_decision(str(paused).lower()).observe(
                    max(entry.record.timestamp_ms - job.began_ms, 0) / 1000
                )
            case AttemptStarted() if job.starts == 1:
                self._time_to_start(*labels).observe((job.reached_ms - job.began_ms) / 1000)
            case Result():
                self._time_to_result(*labels).observe((job.reached_ms - job.began_ms) / 1000)
            case _:
                pass
