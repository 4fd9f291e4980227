"""Fill ClickHouse with many jobs quickly, by copying the rows of a short real log inside ClickHouse.

Each copy has its own ids, offsets and times. Copy 0 is the real log. Only the column `body` of `events` keeps the ids
of the original, so these rows are good for queries, but not for `verify`.
"""

from __future__ import annotations

import json
import time
from functools import cache
from typing import Final

from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.processors.clickhouse.tables import EVENTS, PERMANENT_TOPICS, get_tables, quote_string
from sluicegate.schemas.events import ApprovalRequest
from sluicegate.streams.contract.engine import Record
from tests.support.fixtures.clickhouse import CODEC, project, sample
from tests.support.policies.audits import AUDIT, begin_epoch, files, find, run
from tests.support.worlds.audit_world import AGENTS
from tests.support.worlds.world import World

JOBS_PER_COPY: Final = 40
"""Of these, a person approves three and denies one, the policy denies one, one fails, and one is audited."""
JOBS_PER_DAY: Final = 2_000
_SPAN: Final = 1_000
"""Offsets and sequence numbers of the real log are below this number. Each copy adds it once more."""
_COPIES_PER_INSERT: Final = 2_500
_COPY_MS: Final = 86_400_000 * JOBS_PER_COPY // JOBS_PER_DAY
_IDS: Final = ("job_id", "request_id", "grant_id", "job_hash", "hash")
_NUMBERS: Final = ("offset", "log_offset", "cause_offset", "seq", "submission_seq")
_RULES: Final = """
rules:
  - { match: { topics: ["job.never"] }, decision: deny, reason: Nobody may do this }
  - { match: { topics: ["job.pay.*"], amount_usd_above: 100 }, decision: require_approval, reason: A person decides }
  - { match: { topics: ["*"] }, decision: allow, reason: Routine work needs no approval }
"""
_ACTIONS: Final = """
actions:
  - { topics: ["job.pay.*"], risk_tags: [money], facts: { amount_usd: amount }, references: { order: order } }
  - { topics: ["job.*.read"], risk_tags: [read], references: { order: order } }
"""


@cache
def build_short_log() -> list[Record]:
    """Return the log that is copied. Its jobs have the ids `j0` to `j39`, and job N is about the order `o-N`."""
    audit = AUDIT.replace("rate: 0.5", "rate: 0.0001")
    world = World(files(**{"rules.yaml": _RULES, "actions.yaml": _ACTIONS, "audit-policy.yaml": audit}))
    begin_epoch(world)
    for number, amount in enumerate((6000, 500, 500, *[10] * (JOBS_PER_COPY - 5))):
        topic = "job.pay.bill" if number < 10 else "job.crm.read"
        payload = json.dumps({"amount": amount, "order": f"o-{number}"}).encode()
        run(world, f"j{number}", topic, payload=payload, agent=AGENTS[number % 3], succeeded=number != 20)
    find(world, "j0", "wrong", "mia")
    world.submit("j38", "job.pay.bill", b'{"amount":500,"order":"o-38"}')
    world.decide("j38", "deny")
    world.submit("j39", "job.never")
    for request in world.events("approval.requests", ApprovalRequest):
        look = sample("Handled", request_id=request.request_id, job_id=request.job_id, action="look", shown_ms=None)
        world.log.produce("approval.events", b"desk", CODEC.encode(look))
    return world.records()


def get_copied_id(store: AuditStore, original: str, copy: int) -> str:
    """Return the id that a job, request or grant has in a copy."""
    return str(store.read(f"SELECT {_build_id(quote_string(original))} FROM numbers({copy}, 1)").rows[0][0])


def multiply_log(store: AuditStore, jobs: int) -> None:
    """Fill empty tables with ``jobs`` jobs, `JOBS_PER_DAY` a day until now. The copies are not in `job_states`."""
    records = build_short_log()
    project(store, records)
    copies = jobs // JOBS_PER_COPY
    shift_ms = int(time.time() * 1000) - copies * _COPY_MS - records[0].timestamp_ms
    nonempty = store.list_nonempty_tables()
    for table in [*[each.name for each in get_tables().values() if each.name in nonempty], EVENTS]:
        name, prefix = f"`{store.raw_database}`.`{table}`", "" if table == EVENTS else "log_"
        columns = [row[0] for row in store._writer.query(f"DESCRIBE {name}").result_rows]
        values = ", ".join(_build_value(column, f"{shift_ms} + number * {_COPY_MS}") for column in columns)
        originals = f"SELECT * FROM {name} WHERE {prefix}offset < {_SPAN} AND {prefix}topic NOT IN {PERMANENT_TOPICS}"
        for first in range(1, copies, _COPIES_PER_INSERT):
            numbers = f"numbers({first}, {min(_COPIES_PER_INSERT, copies - first)})"
            store._writer.command(f"INSERT INTO {name} SELECT {values} FROM {numbers} AS n, ({originals}) AS original")


def _build_id(original: str) -> str:
    """Return SQL for a new id that looks random, as real ids do. An empty id or NULL stays as it is."""
    return f"if({original} = '', '', lower(hex(sipHash128({original}, number))))"


def _build_value(column: str, later_ms: str) -> str:
    if column in _IDS:
        return _build_id(column)
    if column in _NUMBERS:
        return f"{column} + number * {_SPAN}"
    if column in ("timestamp", "log_timestamp"):
        return f"{column} + toIntervalMillisecond({later_ms})"
    if column == "at_ms":
        return f"at_ms + {later_ms}"
    if column == "reading_references":
        return "arrayMap(name -> concat(name, '-', toString(number)), reading_references)"
    return f"`{column}`"
