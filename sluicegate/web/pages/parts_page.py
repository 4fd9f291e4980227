"""A gallery of all template components, for developers who change them."""

from __future__ import annotations

from typing import Final

from starlette.responses import Response

from sluicegate.schemas.titles import Title, TitlePart
from sluicegate.web.site.charts import Chart, Line, build_day_buckets
from sluicegate.web.site.request_context import RequestContext

EXAMPLE_TITLE: Final = Title(
    (TitlePart("Deploy "), TitlePart("checkout", True), TitlePart(" "), TitlePart("2.4", True)), ("production",)
)


def show_components(ctx: RequestContext) -> Response:
    """Show each component with example data."""
    lines = [
        Line("Allowed", [31, 44, 38, 52, 47, 12, 9], "/jobs?decision=ALLOW", "good"),
        Line("Denied", [2, 0, 5, 14, 3, 0, 1], "/jobs?decision=DENY", "bad"),
    ]
    return ctx.render(
        "parts_page.html", example=EXAMPLE_TITLE, chart_data=Chart("Jobs", "", build_day_buckets(ctx.now_ms, 7), lines)
    )
