"""What `up`, `policy publish` and `verify` say about a Kafka that others administer."""

from __future__ import annotations

from typing import TYPE_CHECKING

from sluicegate.admin.reporter import LINES_MAX, Reporter
from sluicegate.infra.admin import Drift
from sluicegate.infra.plan.check import REMEDY, gaps
from sluicegate.schemas.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.infra.plan.wanted import Plan
    from sluicegate.streams.settings import Settings


def require_plan(out: Reporter, settings: Settings, plan: Plan) -> None:
    """Raises Drift unless the tenant can run safely; warns of the rest. Raises Unavailable."""
    found = gaps(settings, plan)
    if fatal := [gap.text for gap in found if gap.fatal]:
        raise Drift("\n".join(_lines(fatal)))
    _warn(out, [gap.text for gap in found])


def warn_of_gaps(out: Reporter, settings: Settings, plan: Plan | None = None) -> list[str]:
    """Warn of all that differs, and return it. Raises Unavailable."""
    found = [gap.text for gap in gaps(settings, plan)]
    _warn(out, found)
    return found


def _warn(out: Reporter, found: list[str]) -> None:
    for line in _lines(found) if found else ():
        out.note(f"warning: {escape_line(line, 600)}")


def _lines(found: list[str]) -> list[str]:
    more = f"and {len(found) - LINES_MAX} more; " if len(found) > LINES_MAX else ""
    return [*found[:LINES_MAX], more + REMEDY]
