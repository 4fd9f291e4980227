"""What `up`, `policy publish` and `verify` say about a Kafka that others administer."""

from __future__ import annotations

from typing import TYPE_CHECKING

from sluicegate.cli.printing.output import LINES_MAX, Output
from sluicegate.cli.printing.visible import visible
from sluicegate.infra.admin import Drift
from sluicegate.infra.plan.check import REMEDY, gaps

if TYPE_CHECKING:
    from sluicegate.infra.plan.wanted import Plan
    from sluicegate.streams.settings import Settings


def require_plan(settings: Settings, plan: Plan) -> None:
    """Raises Drift unless the tenant can run safely; warns of the rest. Raises Unavailable."""
    found = gaps(settings, plan)
    if fatal := [gap.text for gap in found if gap.fatal]:
        raise Drift("\n".join(_lines(fatal)))
    _warn([gap.text for gap in found])


def warn_of_gaps(settings: Settings, plan: Plan | None = None) -> list[str]:
    """Warn of all that differs, and return it. Raises Unavailable."""
    found = [gap.text for gap in gaps(settings, plan)]
    _warn(found)
    return found


def _warn(found: list[str]) -> None:
    for line in _lines(found) if found else ():
        Output(as_json=False).note(f"warning: {visible(line, 600)}")


def _lines(found: list[str]) -> list[str]:
    more = f"and {len(found) - LINES_MAX} more; " if len(found) > LINES_MAX else ""
    return [*found[:LINES_MAX], more + REMEDY]
