"""Jobs as one person may see them. Every page that lists jobs gets them here."""

from __future__ import annotations

from sluicegate.web.index.search import Found, Wanted, search
from sluicegate.web.site.visits import Visit


def hidden_jobs(visit: Visit) -> set[tuple[str, str]]:
    """The (agent, job id) that wait for a second review by somebody who, like this person, has not decided them.

    Auditors decide nothing, so nothing is hidden from them. The desk is asked, because the index may be behind.
    """
    if not visit.me.may("decide"):
        return set()
    me = visit.me.id
    return {
        (request.agent_id, request.job_id)
        for request in visit.world.desk.second_reviews(me)
        if request.blind or (request.kind == "second_review" and me not in request.excluded)
    }


def listed(visit: Visit, wanted: Wanted, count: int = 10, hidden: set[tuple[str, str]] | None = None) -> Found:
    """The first jobs that fit, without the `hidden_jobs`; pass those if you have them. Raises Unavailable."""
    hidden = hidden_jobs(visit) if hidden is None else hidden
    titles = visit.world.titles
    found = search(visit.world.index, wanted, count, now_ms=visit.now_ms, hidden=hidden, titled=titles.having)
    titles.name(found.jobs)
    return found
