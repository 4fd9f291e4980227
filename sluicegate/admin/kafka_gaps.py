"""Report how an externally administered Kafka differs from the plan, for `up`, `policy publish` and `verify`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from sluicegate.admin.reporter import LINES_MAX, Reporter
from sluicegate.infra.admin import TopicDrift
from sluicegate.infra.plan.check import REMEDY, find_gaps
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.infra.plan.desired import Plan
    from sluicegate.streams.settings import Settings


def require_plan(out: Reporter, settings: Settings, plan: Plan) -> None:
    """Raise TopicDrift if the tenant cannot run safely in this Kafka, and warn of lesser gaps. Raises Unavailable."""
    differences = find_gaps(settings, plan)
    if fatal := [gap.text for gap in differences if gap.fatal]:
        raise TopicDrift("\n".join(_format_lines(fatal)))
    _warn(out, [gap.text for gap in differences])


def warn_of_gaps(out: Reporter, settings: Settings, plan: Plan | None = None) -> list[str]:
    """Warn of each difference between Kafka and the plan, and return the messages. Raises Unavailable."""
    messages = [gap.text for gap in find_gaps(settings, plan)]
    _warn(out, messages)
    return messages


def _warn(out: Reporter, messages: list[str]) -> None:
    for line in _format_lines(messages) if messages else ():
        out.note(f"warning: {escape_line(line, 600)}")


def _format_lines(messages: list[str]) -> list[str]:
    omitted = f"and {len(messages) - LINES_MAX} more; " if len(messages) > LINES_MAX else ""
    return [*messages[:LINES_MAX], omitted + REMEDY]
