"""Query the numbers behind the board's charts. Every function raises Unavailable if the index cannot be read.

For example, with one span of time for each of three days:

    queries = BoardQueries(index, [monday, tuesday, wednesday], hidden=())
    queries.count_requests("ended", "denied")    # one count for each day, such as [4, 0, 7]

A point of a chart links to the list of its requests. Both use the same SQL condition, so they agree. The queries count
rows in covering indexes instead of adding up hourly sums. They are therefore exact in every time zone, even one with a
half-hour offset.
"""

from __future__ import annotations

import json
import sqlite3
import sys
from collections.abc import Collection, Sequence
from typing import Final

from sluicegate.web.index.jobs import REQUEST_OF_JOB_SQL
from sluicegate.web.index.store import Index, Projection

PROJECTION: Final = Projection(
    tables="""
CREATE INDEX board_decisions ON jobs (decision, at_ms);
CREATE INDEX board_opened ON requests (opened_ms, request_id);
CREATE INDEX board_outputs ON requests (opened_ms, request_id, kind) WHERE kind = 'output';
CREATE INDEX board_ended ON requests (outcome, ended_ms, opened_ms, request_id, waited_ms);
CREATE INDEX board_verdicts ON verdicts (person, at_ms, request_id);
""",
    folds={},
    version=1,
)
_PAIRS: Final = "(SELECT json_extract(value, '$[0]') AS {}, json_extract(value, '$[1]') AS {} FROM json_each(:{}))"
_SPANS: Final = _PAIRS.format("since", "until", "spans")
_HIDDEN_JOBS: Final = _PAIRS.format("agent", "job_id", "jobs")
_NOT_HIDDEN: Final = "({} < :hidden_from OR request_id NOT IN (SELECT value FROM json_each(:hidden)))"
"""Hidden requests are recent, so a time comparison skips the look-up for most rows."""
_OPENED: Final = "opened_ms >= since AND opened_ms < until"
_ENDED: Final = "ended_ms >= since AND ended_ms < until"
_HAS_OUTCOME: Final = "outcome IN ('approved', 'denied', 'expired', 'withdrawn')"
_VERDICTS: Final = f"verdicts WHERE person = :of AND at_ms >= since AND at_ms < until AND {_NOT_HIDDEN.format('at_ms')}"
_METRIC_CONDITIONS: Final = {
    "open": f"+opened_ms < until AND (outcome = '' OR {_HAS_OUTCOME} AND ended_ms >= until)",
    "new": _OPENED,
    "decided": f"outcome IN ('approved', 'denied') AND {_ENDED}",
    "ended": f"outcome = :of AND {_ENDED}",
    "quarantined": f"kind = 'output' AND {_OPENED}",
    "reviewed": f"request_id IN (SELECT request_id FROM {_VERDICTS})",
}
"""The SQL condition for each metric. `since` and `until` are the ends of a span, and `:of` is the metric's subject."""
_FROM: Final = f"FROM requests WHERE {_NOT_HIDDEN.format('opened_ms')} AND"


def query_held_share(index: Index, from_ms: int) -> float | None:
    """Return the share of jobs since ``from_ms`` that needed a person's approval; None without any."""
    sql = "SELECT avg(was_asked AND basis != 'model') FROM jobs WHERE at_ms >= ? AND decision != ''"
    share: float | None = index.rows(sql, (from_ms,))[0][0]
    return share


def find_first_activity_ms(index: Index, from_ms: int) -> int | None:
    """Return the first time since ``from_ms`` at which a job arrived, or a request opened or ended; None if never."""
    sql = """SELECT min(first) FROM (
        SELECT min(at_ms) AS first FROM jobs WHERE at_ms >= :from
        UNION ALL SELECT min(opened_ms) FROM requests WHERE opened_ms >= :from
        UNION ALL SELECT (SELECT min(ended_ms) FROM requests WHERE outcome = value AND ended_ms >= :from)
        FROM json_each('["approved", "denied", "expired", "withdrawn"]'))"""
    first_ms: int | None = index.rows(sql, {"from": from_ms})[0][0]
    return first_ms


class BoardQueries:
    """Queries over consecutive spans of time, each (from, to) in ms, with the end exclusive.

    The ``hidden`` jobs, each (agent, job id), are left out, as in every list of jobs.
    """

    def __init__(self, index: Index, spans: Sequence[tuple[int, int]], hidden: Collection[tuple[str, str]]) -> None:
        self._index = index
        self._params = {"spans": json.dumps(spans), "from": spans[0][0], "to": spans[-1][1]}
        sql = f"SELECT {{}} FROM {_HIDDEN_JOBS} CROSS JOIN {{}} USING (agent, job_id)"
        jobs = json.dumps(list(hidden))
        requests = self._query(sql.format("request_id, opened_ms", "requests"), jobs=jobs)
        self._params["hidden"] = json.dumps([row[0] for row in requests])
        self._params["hidden_from"] = min((row[1] for row in requests), default=sys.maxsize)
        self._spans = spans
        self._hidden_jobs = self._query(sql.format("decision, at_ms", "jobs"), jobs=jobs)

    def _query(self, sql: str, **params: object) -> list[sqlite3.Row]:
        return self._index.rows(sql, {**self._params, **params})

    def _query_per_span(self, select: str, subject: str = "") -> list[int]:
        return [row[0] for row in self._query(f"SELECT (SELECT {select}) FROM {_SPANS}", of=subject)]

    def count_decisions(self, decision: str) -> list[int]:
        """Count per span the jobs with this latest decision, by when they were submitted."""
        counts = self._query_per_span(
            "count(*) FROM jobs WHERE decision = :of AND at_ms >= since AND at_ms < until", decision
        )
        hidden = [at_ms for hidden_decision, at_ms in self._hidden_jobs if hidden_decision == decision]
        spans = zip(counts, self._spans, strict=True)
        return [count - sum(since <= at_ms < until for at_ms in hidden) for count, (since, until) in spans]

    def count_requests(self, metric: str, subject: str = "") -> list[int]:
        """Count the requests in each span.

        ``metric`` is `open` (at the span's end), `new`, `decided`, `quarantined`, `ended` (with the outcome
        ``subject``) or `reviewed` (by the person ``subject``).
        """
        if metric == "open":
            return self._count_open()
        if metric == "reviewed":
            return self._query_per_span(f"count(DISTINCT request_id) FROM {_VERDICTS}", subject)
        return self._query_per_span(f"count(*) {_FROM} {_METRIC_CONDITIONS[metric]}", subject)

    def _count_open(self) -> list[int]:
        """Count the requests that were open at the end of each span.

        The count starts with the requests that are open now, and works backwards. It uses one statement, so that a
        concurrent write cannot make it miss a request.
        """
        count_sql = f"SELECT count(*) {_FROM}"
        open_at_end = (
            f"({count_sql} outcome = '') + ({count_sql} {_HAS_OUTCOME} AND ended_ms >= :to) - ({count_sql} "
            "opened_ms >= :to)"
        )
        rows = self._query(
            f"SELECT {open_at_end}, ({count_sql} {_OPENED}) - ({count_sql} {_HAS_OUTCOME} AND {_ENDED}) FROM {_SPANS}"
        )
        # Each row has the number of open requests at the end of the last span, and the net growth in its own span.
        return [row[0] - sum(later[1] for later in rows[index + 1 :]) for index, row in enumerate(rows)]

    def list_waits_ms(self) -> list[list[int]]:
        """Return per span how long each approved or denied request had waited."""
        waits = f"SELECT json_group_array(waited_ms) {_FROM} {_METRIC_CONDITIONS['decided']}"
        return [json.loads(row[0]) for row in self._query(f"SELECT ({waits}) FROM {_SPANS}")]

    def find_busiest(self, people: Collection[str], count: int) -> list[str]:
        """Return the ``count`` people among these who gave the most verdicts."""
        sql = f"""SELECT person FROM verdicts WHERE person IN (SELECT value FROM json_each(:people))
        AND at_ms >= :from AND {_NOT_HIDDEN.format("at_ms")}
        GROUP BY person ORDER BY count(*) DESC, person LIMIT :count"""
        return [row[0] for row in self._query(sql, people=json.dumps(list(people)), count=count)]

    def list_requests(self, metric: str, subject: str, offset: int, limit: int) -> list[sqlite3.Row]:
        """Return the requests of all spans, longest wait first, each with the `id` of its job as `job`."""
        order = "-waited_ms" if metric == "decided" else "+opened_ms"
        condition = _METRIC_CONDITIONS[metric].replace("since", ":from").replace("until", ":to")
        sql = f"""SELECT *, (SELECT max(id) FROM jobs WHERE {REQUEST_OF_JOB_SQL}) AS job
        FROM (SELECT * {_FROM} {condition}
        ORDER BY {order}, request_id LIMIT :count OFFSET :skip) AS r"""
        return self._query(sql, of=subject, skip=offset, count=limit)
