"""The board: how things stand now, charts over time, and the requests behind each point."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final
from urllib.parse import urlencode

from starlette.responses import Response

from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.web.index.board import Measures, held_share
from sluicegate.web.index.search import jobs_of
from sluicegate.web.index.store import HOUR_MS
from sluicegate.web.pages.figures import Wait, median_and_p95
from sluicegate.web.pages.paging import PAGE_ROWS, page_number, whole_number
from sluicegate.web.pages.people_pages import measured
from sluicegate.web.site import words
from sluicegate.web.site.charts import LINES_MAX, Chart, Line, Span, last_days, last_hours
from sluicegate.web.site.jobs import hidden_jobs
from sluicegate.web.site.language import N_, _
from sluicegate.web.site.visits import Visit

PERIODS: Final[dict[str, tuple[str, Callable[[int, int], list[Span]], int]]] = {
    "day": (N_("24 hours"), last_hours, 24),
    "week": (N_("7 days"), last_days, 7),
    "month": (N_("30 days"), last_days, 30),
}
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
LISTS: Final = {
    "open": N_("Requests that were still waiting"),
    "new": N_("New requests"),
    "decided": N_("Decided requests, slowest first"),
    "ended": N_("Requests with the outcome {name}"),
    "quarantined": N_("Quarantined results"),
    "reviewed": N_("Requests that {name} decided"),
}
_TONES: Final = ("accent", "wait", "good", "", "bad")


def _charts(visit: Visit, spans: Sequence[Span], waits: Sequence[Wait]) -> dict[str, Chart]:
    measures = Measures(visit.world.index, [span[:2] for span in spans], hidden_jobs(visit))

    def counted(name: str, tone: str, which: str, of: str = "") -> Line:
        return Line(name, measures.count(which, of), f"/board/jobs?{urlencode({'which': which, 'of': of})}", tone)

    taken = [median_and_p95([ms / 1000 for ms in each]) for each in measures.waits_ms()]
    times = [
        Line(_named(wait), [each[at] for each in taken], "/board/jobs?which=decided", _TONES[at], wait.target_sec)
        for at, wait in enumerate(waits)
    ]
    names, chosen = visit.policy.names, visit.asked("reviewer")
    people = [chosen] if chosen in names else measures.busiest(names, LINES_MAX)
    load = [counted(names[each], _TONES[at], "reviewed", each) for at, each in enumerate(people)]
    waiting = [counted(_("Still waiting"), "wait", "open"), counted(_("New requests"), "accent", "new")]
    ended = [counted(_(name), tone, "ended", word) for word, (name, tone) in OUTCOMES.items()]
    held = [counted(_("Quarantined results"), "bad", "quarantined")]
    decided = [
        Line(_(name), measures.decisions(word), f"/jobs?decision={word}", tone)
        for word, (name, tone) in DECISIONS.items()
    ]
    return {
        "waiting": Chart(_("Waiting requests"), _("What came in, and what was left at the end."), spans, waiting),
        "times": Chart(_("Service levels"), _("Time to decide. Thin lines are the targets."), spans, times, True),
        "decisions": Chart(_("Decisions of the policy"), _("Jobs, by when they were asked for."), spans, decided),
        "outcomes": Chart(_("How requests ended"), _("Requests, by when they ended."), spans, ended),
        "load": Chart(_("Load by reviewer"), _("Decided requests. For others, choose a name below."), spans, load),
        "quarantines": Chart(_("Quarantines"), _("Results that were held for a person."), spans, held),
    }


def _named(wait: Wait) -> str:
    if wait.target_sec is None:
        return _(wait.name)
    return _("{name} (target {time})", name=_(wait.name), time=words.lasting(wait.target_sec))


def show(visit: Visit) -> Response:
    """The board. Its live updates leave the charts out, and it works without the index. Raises BadInput."""
    period = visit.asked("period") or "week"
    if period not in PERIODS:
        raise BadInput(_("`{name}` in the address must be one of {words}", name="period", words=", ".join(PERIODS)))
    found: dict[str, Any] = {**measured(visit), "charts": {}, "held_share": None, "fault": ""}
    _name, spans, count = PERIODS[period]
    try:
        found["held_share"] = held_share(visit.world.index, visit.now_ms - 24 * HOUR_MS)
        if not visit.asked("live"):
            with visit.world.index.reading():
                found["charts"] = _charts(visit, spans(visit.now_ms, count), found["waits"])
    except Unavailable as error:
        found["fault"] = words.sentence(str(error))
    return visit.page("board.html", period=period, periods=PERIODS, progress=visit.world.index.progress, **found)


def behind(visit: Visit) -> Response:
    """The requests behind one point, each with its job. Raises BadInput."""
    which, of, index = visit.asked("which"), visit.asked("of"), visit.world.index
    if which not in LISTS:
        raise BadInput(_("`{name}` in the address must be one of {words}", name="which", words=", ".join(LISTS)))
    span = whole_number(visit, "from", visit.now_ms - 30 * 24 * HOUR_MS), whole_number(visit, "to", visit.now_ms)
    page = page_number(visit)
    measures = Measures(index, [span], hidden_jobs(visit))
    rows = measures.requests(which, of, (page - 1) * PAGE_ROWS, PAGE_ROWS)
    (count,) = measures.count(which, of)
    jobs = jobs_of(index, [row["job"] for row in rows if row["job"]])
    visit.world.titles.name(jobs)
    name = _(OUTCOMES[of][0]) if which == "ended" and of in OUTCOMES else visit.policy.name_of(of)
    return visit.page(
        "board_jobs.html",
        heading=_(LISTS[which], name=name),
        span=span,
        count=count,
        rows=rows,
        jobs={job.id: job for job in jobs},
        outcomes=OUTCOMES,
        address=f"/board/jobs?{urlencode({'which': which, 'of': of, 'from': span[0], 'to': span[1]})}",
        page=page,
        more=count > page * PAGE_ROWS,
        progress=index.progress,
    )
