"""The page that shows every part of which pages are made, for whoever changes them."""

from __future__ import annotations

from typing import Final

from starlette.responses import Response

from sluicegate.schemas.titles import Piece, Title
from sluicegate.web.site.charts import Chart, Line, last_days
from sluicegate.web.site.visits import Visit

TITLE: Final = Title((Piece("Deploy "), Piece("checkout", True), Piece(" "), Piece("2.4", True)), ("production",))


def show(visit: Visit) -> Response:
    """Each part with example data."""
    lines = [
        Line("Allowed", [31, 44, 38, 52, 47, 12, 9], "/jobs?decision=ALLOW", "good"),
        Line("Denied", [2, 0, 5, 14, 3, 0, 1], "/jobs?decision=DENY", "bad"),
    ]
    return visit.page("parts_page.html", example=TITLE, drawn=Chart("Jobs", "", last_days(visit.now_ms, 7), lines))
