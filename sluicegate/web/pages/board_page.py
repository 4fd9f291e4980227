"""The board, on which leads and auditors see whether reviewers keep up.

`/board` shows the current waiting times, queues and reviewers (`metrics.py`), and charts over time (`index/board.py`).
Each point of a chart links to what it counts. For example, a point of the line "Denied" in the chart "How requests
ended" leads to:

    /board/jobs?which=ended&of=denied&from=...&to=...
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final
from urllib.parse import urlencode

from starlette.responses import Response

from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.web.index.board import BoardQueries, find_first_activity_ms, query_held_share
from sluicegate.web.index.permits import list_question_weeks
from sluicegate.web.index.search import load_jobs
from sluicegate.web.index.store import HOUR_MS
from sluicegate.web.pages.metrics import WaitMetric, compute_median_and_p95
from sluicegate.web.pages.paging import PAGE_ROWS, parse_int_param, parse_page_number
from sluicegate.web.pages.people_pages import collect_board_metrics
from sluicegate.web.site import ui_text
from sluicegate.web.site.charts import (
    LINES_MAX,
    Chart,
    Line,
    TimeBucket,
    build_day_buckets,
    build_hour_buckets,
    build_minute_buckets,
)
from sluicegate.web.site.jobs import attach_readable_titles, find_hidden_jobs
from sluicegate.web.site.language import N_, _
from sluicegate.web.site.request_context import RequestContext

PERIODS: Final[dict[str, tuple[str, Callable[[int, int], list[TimeBucket]], int]]] = {
    "hour": (N_("1 hour"), build_minute_buckets, 60),
    "day": (N_("24 hours"), build_hour_buckets, 24),
    "week": (N_("7 days"), build_day_buckets, 7),
    "month": (N_("30 days"), build_day_buckets, 30),
}
"""For each value of the parameter `period`: its label, the function that builds its time buckets, and their number."""
AUTOMATIC: Final = "auto"
"""The default value of `period`: the charts cover the time that has data."""
BUCKETS_MIN: Final = 3
DECISIONS: Final = {
    "ALLOW": (N_("Allowed"), "good"),
    "ALLOW_WITH_CONSTRAINTS": (N_("Allowed with limits"), "accent"),
    "REQUIRE_APPROVAL": (N_("Sent for approval"), "wait"),
    "DENY": (N_("Denied"), "bad"),
}
OUTCOMES: Final = {
    "approved": (N_("Approved"), "good"),
    "denied": (N_("Denied"), "bad"),
    "expired": (N_("Expired"), "wait"),
    "withdrawn": (N_("Withdrawn"), ""),
}
LIST_HEADINGS: Final = {
    "open": N_("Requests that were still waiting"),
    "new": N_("New requests"),
    "decided": N_("Decided requests, slowest first"),
    "ended": N_("Requests with the outcome {name}"),
    "quarantined": N_("Quarantined results"),
    "reviewed": N_("Requests that {name} decided"),
}
WEEKS_SHOWN: Final = 12
_TONES: Final = ("accent", "wait", "good", "", "bad")


def _build_charts(ctx: RequestContext, buckets: Sequence[TimeBucket], waits: Sequence[WaitMetric]) -> dict[str, Chart]:
    queries = BoardQueries(ctx.app_state.index, [bucket[:2] for bucket in buckets], find_hidden_jobs(ctx))

    def build_count_line(name: str, tone: str, metric: str, subject: str = "") -> Line:
        return Line(
            name,
            queries.count_requests(metric, subject),
            f"/board/jobs?{urlencode({'which': metric, 'of': subject})}",
            tone,
        )

    percentiles = [compute_median_and_p95([ms / 1000 for ms in waits_ms]) for waits_ms in queries.list_waits_ms()]
    wait_lines = [
        Line(
            _format_wait_label(wait),
            [pair[index] for pair in percentiles],
            "/board/jobs?which=decided",
            _TONES[index],
            wait.target_sec,
        )
        for index, wait in enumerate(waits)
    ]
    names = ctx.policy.names
    reviewer = ctx.query_param("reviewer")
    people = [reviewer] if reviewer in names else queries.find_busiest(names, LINES_MAX)
    load_lines = [
        build_count_line(names[person], _TONES[index], "reviewed", person) for index, person in enumerate(people)
    ]
    waiting_lines = [
        build_count_line(_("Still waiting"), "wait", "open"),
        build_count_line(_("New requests"), "accent", "new"),
    ]
    outcome_lines = [build_count_line(_(name), tone, "ended", outcome) for outcome, (name, tone) in OUTCOMES.items()]
    quarantine_lines = [build_count_line(_("Quarantined results"), "bad", "quarantined")]
    decision_lines = [
        Line(_(name), queries.count_decisions(decision), f"/jobs?decision={decision}", tone)
        for decision, (name, tone) in DECISIONS.items()
    ]
    charts = {
        "waiting": Chart(
            _("Waiting requests"),
            _("New requests, and requests still waiting at the end of each interval."),
            buckets,
            waiting_lines,
        ),
        "times": Chart(
            _("Service levels"),
            _("How long requests waited for a decision. Thin lines are the targets."),
            buckets,
            wait_lines,
            True,
        ),
        "decisions": Chart(
            _("Policy decisions"), _("Jobs, counted at the time they were submitted."), buckets, decision_lines
        ),
        "outcomes": Chart(
            _("How requests ended"), _("Requests, counted at the time they ended."), buckets, outcome_lines
        ),
        "load": Chart(
            _("Load by reviewer"),
            _("Requests decided by the busiest reviewers. To see somebody else, choose their name under Reviewers."),
            buckets,
            load_lines,
        ),
        "quarantines": Chart(_("Quarantines"), _("Results that were held for a person."), buckets, quarantine_lines),
    }
    if not ctx.app_state.index.has_jobs:
        del charts["decisions"]
    return charts


def _format_wait_label(wait: WaitMetric) -> str:
    if wait.target_sec is None:
        return _(wait.name)
    return _("{name} (target {time})", name=_(wait.name), time=ui_text.format_duration(wait.target_sec))


def _choose_buckets(ctx: RequestContext, period: str) -> list[TimeBucket]:
    """Return the time buckets of a period.

    `AUTOMATIC` takes the shortest period that holds all data of the longest one, and leaves out its empty beginning.
    """
    if period != AUTOMATIC:
        _name, build_buckets, count = PERIODS[period]
        return build_buckets(ctx.now_ms, count)
    candidates = [_choose_buckets(ctx, name) for name in PERIODS]
    first_ms = find_first_activity_ms(ctx.app_state.index, candidates[-1][0].from_ms)
    if first_ms is None:
        return candidates[-1]
    buckets = next(buckets for buckets in candidates if buckets[0].from_ms <= first_ms)
    return buckets[-max(BUCKETS_MIN, sum(bucket.to_ms > first_ms for bucket in buckets)) :]


def show_board(ctx: RequestContext) -> Response:
    """Show the board. Raises BadInput for an unknown period.

    A live update leaves the charts out. If the index is unavailable, the current metrics are still shown.
    """
    period = ctx.query_param("period") or AUTOMATIC
    labels = {AUTOMATIC: N_("Automatic")} | {name: label for name, (label, _build, _count) in PERIODS.items()}
    if period not in labels:
        raise BadInput(_("`{name}` in the address must be one of {words}", name="period", words=", ".join(labels)))
    context: dict[str, Any] = {**collect_board_metrics(ctx), "charts": {}, "held_share": None, "weeks": [], "fault": ""}
    try:
        context["held_share"] = query_held_share(ctx.app_state.index, ctx.now_ms - 24 * HOUR_MS)
        if not ctx.query_param("live"):
            with ctx.app_state.index.reading():
                context["charts"] = _build_charts(ctx, _choose_buckets(ctx, period), context["waits"])
                context["weeks"] = list_question_weeks(ctx.app_state.index, ctx.now_ms, WEEKS_SHOWN)
    except Unavailable as error:
        context["fault"] = ui_text.to_sentence(str(error))
    return ctx.render("board.html", period=period, periods=labels, progress=ctx.app_state.index.progress, **context)


def show_point_requests(ctx: RequestContext) -> Response:
    """Show the requests that one point of a chart counts, each with its job. Raises BadInput."""
    metric = ctx.query_param("which")
    subject = ctx.query_param("of")
    index = ctx.app_state.index
    if metric not in LIST_HEADINGS:
        raise BadInput(
            _("`{name}` in the address must be one of {words}", name="which", words=", ".join(LIST_HEADINGS))
        )
    span = parse_int_param(ctx, "from", ctx.now_ms - 30 * 24 * HOUR_MS), parse_int_param(ctx, "to", ctx.now_ms)
    page = parse_page_number(ctx)
    queries = BoardQueries(index, [span], find_hidden_jobs(ctx))
    rows = queries.list_requests(metric, subject, (page - 1) * PAGE_ROWS, PAGE_ROWS)
    (count,) = queries.count_requests(metric, subject)
    jobs = load_jobs(index, [row["job"] for row in rows if row["job"]])
    attach_readable_titles(ctx.app_state, ctx.me.id, jobs)
    if metric == "ended" and subject in OUTCOMES:
        name = _(OUTCOMES[subject][0])
    else:
        name = ctx.policy.get_display_name(subject)
    return ctx.render(
        "board_jobs.html",
        heading=_(LIST_HEADINGS[metric], name=name),
        span=span,
        count=count,
        rows=rows,
        jobs={job.id: job for job in jobs},
        outcomes=OUTCOMES,
        address=f"/board/jobs?{urlencode({'which': metric, 'of': subject, 'from': span[0], 'to': span[1]})}",
        page=page,
        more=count > page * PAGE_ROWS,
        progress=index.progress,
    )
