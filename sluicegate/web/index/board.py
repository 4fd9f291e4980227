"""The figures of the board over time. Every function raises Unavailable if the index cannot be read.

A point and the list behind it use the same condition. They count ranges of covering indexes instead of sums by hour,
so they are exact in every time zone, also in one that is half an hour off.
"""

from __future__ import annotations

import json
import sqlite3
import sys
from collections.abc import Collection, Sequence
from typing import Final

from sluicegate.web.index.jobs import ITS_REQUEST
from sluicegate.web.index.store import Area, Index

AREA: Final = Area(
    tables="""
CREATE INDEX board_decisions ON jobs (decision, at_ms);
CREATE INDEX board_opened ON requests (opened_ms, request_id);
CREATE INDEX board_outputs ON requests (opened_ms, request_id, kind) WHERE kind = 'output';
CREATE INDEX board_ended ON requests (outcome, ended_ms, opened_ms, request_id);
CREATE INDEX board_verdicts ON verdicts (person, at_ms, request_id);
""",
    folds={},
    version=1,
)
_PAIRS: Final = "(SELECT json_extract(value, '$[0]') AS {}, json_extract(value, '$[1]') AS {} FROM json_each(:{}))"
_SPANS: Final = _PAIRS.format("since", "until", "spans")
_HIDDEN_JOBS: Final = _PAIRS.format("agent", "job_id", "jobs")
_SHOWN: Final = "({} < :hidden_from OR request_id NOT IN (SELECT value FROM json_each(:hidden)))"
"""Hidden requests are recent, so comparing a time spares most rows the look-up."""
_OPENED: Final = "opened_ms >= since AND opened_ms < until"
_ENDED: Final = "ended_ms >= since AND ended_ms < until"
_OVER: Final = "outcome IN ('approved', 'denied', 'expired', 'withdrawn')"
_VERDICTS: Final = f"verdicts WHERE person = :of AND at_ms >= since AND at_ms < until AND {_SHOWN.format('at_ms')}"
_REQUESTS: Final = {
    "open": f"+opened_ms < until AND (outcome = '' OR {_OVER} AND ended_ms >= until)",
    "new": _OPENED,
    "decided": f"outcome IN ('approved', 'denied') AND {_ENDED}",
    "ended": f"outcome = :of AND {_ENDED}",
    "quarantined": f"kind = 'output' AND {_OPENED}",
    "reviewed": f"request_id IN (SELECT request_id FROM {_VERDICTS})",
}
_FROM: Final = f"FROM requests WHERE {_SHOWN.format('opened_ms')} AND"


def held_share(index: Index, from_ms: int) -> float | None:
    """The share of the jobs since then that needed approval; None without any."""
    sql = "SELECT avg(decision = 'REQUIRE_APPROVAL') FROM jobs WHERE at_ms >= ? AND decision != ''"
    share: float | None = index.rows(sql, (from_ms,))[0][0]
    return share


class Measures:
    """Figures for spans of time that follow each other, each (from, to) in ms, without its end.

    The ``hidden`` jobs, each (agent, job id), are left out, as in every list of jobs.
    """

    def __init__(self, index: Index, spans: Sequence[tuple[int, int]], hidden: Collection[tuple[str, str]]) -> None:
        self._index = index
        self._values = {"spans": json.dumps(spans), "from": spans[0][0], "to": spans[-1][1]}
        sql, jobs = f"SELECT {{}} FROM {_HIDDEN_JOBS} CROSS JOIN {{}} USING (agent, job_id)", json.dumps(list(hidden))
        requests = self._rows(sql.format("request_id, opened_ms", "requests"), jobs=jobs)
        self._values["hidden"] = json.dumps([row[0] for row in requests])
        self._values["hidden_from"] = min((row[1] for row in requests), default=sys.maxsize)
        self._spans, self._hidden_jobs = spans, self._rows(sql.format("decision, at_ms", "jobs"), jobs=jobs)

    def _rows(self, sql: str, **values: object) -> list[sqlite3.Row]:
        return self._index.rows(sql, {**self._values, **values})

    def _each(self, counted: str, of: str = "") -> list[int]:
        return [row[0] for row in self._rows(f"SELECT (SELECT {counted}) FROM {_SPANS}", of=of)]

    def decisions(self, decision: str) -> list[int]:
        """The jobs with this latest decision, by when they were asked for."""
        counts = self._each("count(*) FROM jobs WHERE decision = :of AND at_ms >= since AND at_ms < until", decision)
        hidden = [at_ms for word, at_ms in self._hidden_jobs if word == decision]
        spans = zip(counts, self._spans, strict=True)
        return [count - sum(since <= at_ms < until for at_ms in hidden) for count, (since, until) in spans]

    def count(self, which: str, of: str = "") -> list[int]:
        """Requests: `open` at the end, `new`, `quarantined`, `ended` with an outcome, or `reviewed` by a person."""
        if which == "open":
            return self._open()
        if which == "reviewed":
            return self._each(f"count(DISTINCT request_id) FROM {_VERDICTS}", of)
        return self._each(f"count(*) {_FROM} {_REQUESTS[which]}", of)

    def _open(self) -> list[int]:
        """Counted back from now, in one statement, so that no request is missed while the index grows."""
        count = f"SELECT count(*) {_FROM}"
        last = f"({count} outcome = '') + ({count} {_OVER} AND ended_ms >= :to) - ({count} opened_ms >= :to)"
        rows = self._rows(f"SELECT {last}, ({count} {_OPENED}) - ({count} {_OVER} AND {_ENDED}) FROM {_SPANS}")
        return [row[0] - sum(later[1] for later in rows[at + 1 :]) for at, row in enumerate(rows)]

    def waits_ms(self) -> list[list[int]]:
        """How long each request had waited that was approved or denied."""
        waits = f"SELECT json_group_array(ended_ms - opened_ms) {_FROM} {_REQUESTS['decided']}"
        return [json.loads(row[0]) for row in self._rows(f"SELECT ({waits}) FROM {_SPANS}")]

    def busiest(self, people: Collection[str], count: int) -> list[str]:
        """Those of these people who gave the most verdicts."""
        sql = f"""SELECT person FROM verdicts WHERE person IN (SELECT value FROM json_each(:people))
        AND at_ms >= :from AND {_SHOWN.format("at_ms")} GROUP BY person ORDER BY count(*) DESC, person LIMIT :count"""
        return [row[0] for row in self._rows(sql, people=json.dumps(list(people)), count=count)]

    def requests(self, which: str, of: str, skip: int, count: int) -> list[sqlite3.Row]:
        """The requests of all spans, those that waited longest first, each with the `id` of its job as `job`."""
        order = "opened_ms - ended_ms" if which == "decided" else "+opened_ms"
        condition = _REQUESTS[which].replace("since", ":from").replace("until", ":to")
        sql = f"""SELECT *, (SELECT max(id) FROM jobs WHERE {ITS_REQUEST}) AS job
        FROM (SELECT * {_FROM} {condition}
        ORDER BY {order}, request_id LIMIT :count OFFSET :skip) AS r"""
        return self._rows(sql, of=of, skip=skip, count=count)
