"""Export each finished job as an OpenTelemetry trace. This module is imported only if tracing is enabled.

The trace has a span `job`, with one child span for each stage that `jobs.py` has recorded. If the agent sent a
`traceparent` with its intent, the job appears below the agent's own span. The spans are created after the job has
ended, with the times from the log.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from opentelemetry.context import Context
from opentelemetry.sdk.resources import OTELResourceDetector, Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.trace import SpanKind, StatusCode, format_trace_id, set_span_in_context
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from sluicegate.outbound.libraries import create_span_exporter
from sluicegate.processors.telemetry.jobs import TracedJob, Value

NS_PER_MS: Final = 1_000_000
ERRORS: Final = ("failed", "lapsed", "unknown")
"""The outcomes that mark a trace as an error. A denial is normal behaviour."""


class TraceExporter:
    """Sends spans over OTLP in a thread, as configured by `OTEL_*`. Spans that cannot be delivered are dropped."""

    def __init__(self, tenant: str) -> None:
        resource = Resource.create({"service.name": "sluicegate", "sluicegate.tenant": tenant})
        self._provider = TracerProvider(
            resource=resource.merge(OTELResourceDetector().detect()), shutdown_on_exit=False
        )
        self._provider.add_span_processor(BatchSpanProcessor(create_span_exporter()))
        self._tracer = self._provider.get_tracer("sluicegate")

    def send(self, job: TracedJob) -> str:
        """Queue a span for the job and one below it for each stage. Returns the id of the trace."""
        parent = TraceContextTextMapPropagator().extract({"traceparent": job.traceparent}, Context())
        job_attributes = _prefix_attributes(
            {"agent_id": job.agent_id, "job_id": job.job_id, "topic": job.topic, "outcome": job.outcome}
        )
        job_span = self._tracer.start_span(
            "job", parent, SpanKind.SERVER, job_attributes, start_time=job.began_ms * NS_PER_MS
        )
        job_context = set_span_in_context(job_span, parent)
        for stage in job.stages:
            began_ns = stage.began_ms * NS_PER_MS
            span = self._tracer.start_span(
                stage.name, job_context, attributes=_prefix_attributes(stage.attributes), start_time=began_ns
            )
            span.end(stage.ended_ms * NS_PER_MS)
        if job.outcome in ERRORS:
            job_span.set_status(StatusCode.ERROR, job.outcome)
        job_span.end(job.reached_ms * NS_PER_MS)
        return format_trace_id(job_span.get_span_context().trace_id)

    def close(self) -> None:
        """Send what is queued."""
        self._provider.shutdown()


def _prefix_attributes(attributes: Mapping[str, Value]) -> dict[str, Value]:
    return {f"sluicegate.{name}": value for name, value in attributes.items()}
