"""Search the jobs in the index.

For example, this finds the first 50 jobs above 5,000 USD that were allowed to run without a person's approval:

    search_jobs(index, JobQuery(approved="nobody", amount_above=5000), 50, now_ms=now_ms)

The result has a cursor for the next page, so jobs that arrive meanwhile do not shift the pages.

The SQLite file has titles only in encrypted form. `titles.py` searches them in memory, and passes the matching rows to
the query as a `RowMask`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Sequence
from typing import Any, Final

import msgspec

from sluicegate.schemas.codec import from_builtins, get_decoder
from sluicegate.schemas.records import UserSource
from sluicegate.schemas.titles import Title
from sluicegate.streams.views.jobs import JobView
from sluicegate.web.index.jobs import REQUEST_OF_JOB_SQL, UNREADABLE
from sluicegate.web.index.store import Index

COUNTED_MAX: Final = 1_000
Cursor = tuple[float, int, int, int]
"""A pagination cursor: a job's sort key, time and row, and the time of the first page."""
RowMask = tuple[int, bytes]
"""A set of rows of `jobs`: the id of a first row, and from there one byte per row, 1 if the row is in the set."""


class JobQuery(msgspec.Struct, frozen=True, kw_only=True):
    """The filters and order of a job search. All given filters must hold; ``to_ms`` is exclusive."""

    words: str = ""
    agent: str = ""
    topic: str = ""
    conversation: str = ""
    user: str = ""
    """An authenticated end user. The jobs of other authenticated users are left out."""
    outcome: str = ""
    decision: str = ""
    rule: str = ""
    reviewer: str = ""
    approved: str = ""
    quarantined: bool = False
    amount_above: float | None = None
    from_ms: int | None = None
    to_ms: int | None = None
    sort: str = "newest"
    after: Cursor | None = None


class JobRow(msgspec.Struct, kw_only=True):
    """One job. Times are in ms since the epoch. ``id`` is its row, which only this web UI knows.

    ``basis`` is what let it run: `person`, `policy`, `observe`, `permit`, `emergency` or `timeout`; `confirmed` by its
    user, or `prompted` while nothing shows that they said yes; `user_permit` if their earlier confirmation covered it;
    empty if it was never permitted. ``request_id`` is the request or permit behind that, and ``basis_ms`` the time of
    the grant. The basis is `model` if a model approved the job, which never counts as a person, and `developer`
    if the agent's own developer confirmed it.

    ``asks``, ``bases`` and ``approved_by`` equal `asks`, `basis` and `approvers` of the auditors' view `jobs`.
    """

    id: int
    agent: str
    job_id: str
    submission_seq: int | None = None
    topic: str
    title: Title | None = None
    at_ms: int
    decision: str
    reason: str
    outcome: str
    basis: str
    basis_ms: int | None = None
    request_id: str | None
    asks: str = "nobody"
    bases: tuple[str, ...] = ()
    approved_by: list[str]
    amount_usd: float | None
    amount_unreadable: bool
    affected_users: float | None
    quarantined: bool
    pool: str
    run_id: str | None
    conversation: str | None = None
    on_behalf_of: str | None = None
    user_source: UserSource = "agent"
    attempts: int
    held_ms: int | None
    held_by: str | None
    granted_ms: int | None
    ended_ms: int | None
    ended_by: str | None
    ended_reason: str | None


class SearchResult(msgspec.Struct):
    """One page of jobs. ``count`` includes later pages, up to `COUNTED_MAX` + 1. ``after`` is the next cursor."""

    jobs: list[JobRow]
    count: int
    after: Cursor | None


_CONDITIONS: Final = {
    "agent": "agent = :agent",
    # The conversation `abc` includes those of its subagents, such as `abc/1`. All of them sort before `abc0`, because
    # `0` is the character after `/`.
    "conversation": "conversation >= :conversation AND conversation < :conversation || '0' "
    "AND substr(conversation, length(:conversation) + 1, 1) IN ('', '/')",
    # The opposite of `EndUser.is_certainly_not`. An agent must not be able to hide a call by claiming another user.
    "user": "(user_source = 'agent' OR on_behalf_of = :user)",
    "outcome": "outcome = :outcome",
    "decision": "decision = :decision",
    "amount_above": "amount_rank > :amount_above",
    "from_ms": "at_ms >= :from_ms",
    "to_ms": "at_ms < :to_ms",
    "topic": "topic GLOB :topic",
    "reviewer": "instr(reviewers, ' ' || :reviewer || ' ')",
    "rule": "+id IN (SELECT job FROM job_rules WHERE rule = :rule)",
}
_APPROVED: Final = {
    "": "1",
    "person": "basis = 'person'",
    "nobody": "basis != '' AND basis != 'person'",
}
_SORT_KEYS: Final = {"amount": "-amount_rank", "waited": "at_ms - coalesce(granted_ms, ended_ms, :now_ms)"}


def search_jobs(
    index: Index,
    query: JobQuery,
    count: int,
    *,
    now_ms: int,
    hidden: Collection[tuple[str, str]] = (),
    match_titles: Callable[[str], RowMask] = lambda _: (0, b""),
) -> SearchResult:
    """Return the first ``count`` matching jobs, without their titles. Raises Unavailable.

    The ``hidden`` jobs, each (agent, job id), are left out. ``match_titles`` returns the jobs whose title contains a
    search term.
    """
    index.require_jobs()
    params = msgspec.structs.asdict(query)
    where = [condition for name, condition in _CONDITIONS.items() if params[name] not in ("", None)]
    where += [_APPROVED[query.approved], "quarantined" if query.quarantined else "1"]
    # Only `*` is a wildcard in a topic, so escape the other special characters of GLOB.
    params.update(topic=re.sub(r"[?\[]", r"[\g<0>]", query.topic), now_ms=now_ms)
    rarest_first = sorted(
        ((term, *match_titles(term)) for term in query.words.split()), key=lambda entry: entry[2].count(1)
    )
    for n, (term, first_row, mask) in enumerate(rarest_first):
        params.update({f"word{n}": term, f"before{n}": first_row - 1, f"marks{n}": mask})
        # `instr` is case-sensitive, like ids, and is much faster than LIKE.
        in_title = f"id > :before{n} AND substr(:marks{n}, id - :before{n}, 1) = x'01'" if 1 in mask else "0"
        where.append(f"({in_title} OR instr(job_id, :word{n}) OR instr(topic, :word{n}))")
    if hidden:
        params["hidden"] = msgspec.json.encode(list(hidden)).decode()
        where.append("""id NOT IN (SELECT j.id FROM json_each(:hidden) CROSS JOIN jobs j
            ON j.agent = json_extract(value, '$[0]') AND j.job_id = json_extract(value, '$[1]'))""")
    key = _SORT_KEYS.get(query.sort)
    if key:
        order, cursor_sql = f"{key}, at_ms, id", ":key, :at_ms, :id"
    else:
        order, cursor_sql = "at_ms, id", ":at_ms, :id"
    if query.after is not None:
        params.update(zip(("key", "at_ms", "id", "now_ms"), query.after, strict=True))
        where.append(f"({order}) {'<' if query.sort == 'newest' else '>'} ({cursor_sql})")
    if query.conversation:
        sql_index = "jobs_by_conversation"
    elif query.agent:
        sql_index = "jobs_by_agent"
    else:
        sql_index = "jobs_by_time"
    rows = index.rows(
        f"""SELECT {key or 0}, at_ms, id FROM jobs INDEXED BY {sql_index}
        WHERE {" AND ".join(where)} ORDER BY {"at_ms DESC, id DESC" if query.sort == "newest" else order}
        LIMIT {COUNTED_MAX + 1}""",
        params,
    )
    after: Any = (*rows[count - 1], params["now_ms"]) if len(rows) > count else None
    return SearchResult(load_jobs(index, [row["id"] for row in rows[:count]]), len(rows), after)


def find_reviewed_rows(index: Index, person: str, request_ids: Collection[str]) -> list[int]:
    """Return the rows of the jobs that a person has decided, or that these requests are about. Raises Unavailable."""
    rows = index.rows(
        f"""SELECT jobs.id FROM requests r CROSS JOIN jobs ON {REQUEST_OF_JOB_SQL} WHERE r.request_id IN (
            SELECT value FROM json_each(?) UNION SELECT request_id FROM verdicts WHERE person = ?)""",
        (msgspec.json.encode(list(request_ids)).decode(), person),
    )
    return [row[0] for row in rows]


def list_job_requests(index: Index, jobs: Sequence[JobRow], person: str) -> list[tuple[int, str, bool]]:
    """Return each request about these jobs: the job's row, the request's id, and whether the person has decided it."""
    rows = index.rows(
        f"""SELECT jobs.id, r.request_id,
            EXISTS (SELECT 1 FROM verdicts v WHERE v.request_id = r.request_id AND v.person = ?)
        FROM json_each(?) CROSS JOIN jobs ON jobs.id = value CROSS JOIN requests r ON {REQUEST_OF_JOB_SQL}""",
        (person, msgspec.json.encode([job.id for job in jobs]).decode()),
    )
    return [(row, request_id, bool(has_decided)) for row, request_id, has_decided in rows]


def load_jobs(index: Index, ids: Sequence[int]) -> list[JobRow]:
    """Load the jobs with these row ids, in this order, without titles. Raises Unavailable."""
    rows = index.rows(
        f"""SELECT jobs.*, (SELECT json_group_array(DISTINCT person)
            FROM requests r JOIN verdicts USING (request_id) WHERE {REQUEST_OF_JOB_SQL}
            AND +r.kind = 'intent' AND r.outcome = 'approved' AND verdict = 'approve') AS people
        FROM json_each(?) CROSS JOIN jobs ON jobs.id = value ORDER BY key""",
        (msgspec.json.encode(ids).decode(),),
    )
    with index.decoding():
        return [_row_to_job(dict(row)) for row in rows]


def _row_to_job(row: dict[str, Any]) -> JobRow:
    row.update(quarantined=bool(row["quarantined"]), amount_unreadable=row["amount_rank"] == UNREADABLE)
    view = JobView() if row["view"] is None else get_decoder(JobView).decode(row["view"])
    row.update(asks=view.asks, bases=view.basis)
    return from_builtins({**row, "approved_by": msgspec.json.decode(row["people"])}, JobRow)
