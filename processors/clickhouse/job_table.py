"""Define the table `job_states`, which stores what is known about each job, and the SQL that adds events to it.

Each batch of events adds a *partial* row for every job that it mentions. ClickHouse merges the rows of one job, and the
view `jobs` reads the table with FINAL, which merges whatever is left:

    a Decision and a Granted     decision ALLOW, granted at 10:00
    a Closed with seq 7          outcome `unknown`
    a Closed with seq 9          outcome `succeeded`, because the agent reported late
    merged                       decision ALLOW, granted at 10:00, outcome `succeeded`

Every column merges by minimum, maximum or union. So neither the order of the events nor their repetition
changes the result, and projectors need not coordinate. `job_updates.py` runs the statements.

Two kinds of events do not say which submission of a job they belong to:

- A `Resolution` names only its request. It gets a row of its own beside the job's rows, with a negative
  `submission_seq`. `build_approvers_insert` then copies its approvers to the submission that made the request.
- An `Intent` is needed only for the topic of a job that was not judged yet. The gate's first event gives its position.

A `Decision` does not have the looked-up facts, because agents can read it. They come from the `PrivateFacts` with the
decision's `seq`, which is on another Kafka topic and may be copied a moment earlier or later.

To change a column's meaning or to add a column, give both `JOB_STATES` and `JOB_STATES_ENDS` new names. The projector
then fills the new table from the tables of events.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Final, Literal

from sluicegate.processors.clickhouse.tables import JOB_STATES, quote_string
from sluicegate.schemas.lookup_events import LOOKUP_SOURCES
from sluicegate.streams.contract.topics import DECISIONS, FACTS, INTENTS, RESOLUTIONS, RESULTS
from sluicegate.text.spreadsheets import build_escape_sql

OffsetRanges = Mapping[tuple[str, int], tuple[int, int]]
"""The first and the last offset of some records, by logical topic and partition."""

JOB_KEY: Final = "escaped_job_id, agent_id, submission_seq"
"""The sorting key. An agent may reuse an id after the idempotency window, so `submission_seq` is a part of it.

Auditors filter on the id with spreadsheet formulas escaped. That form comes first, so that the filter uses the key.
"""
WAITING_TABLES: Final = ("held", "compared", "lookup_awaited")
"""The tables of the events with which the gate says that a job waits to be judged."""
FIRST_EVENTS: Final = " UNION ALL ".join(
    "SELECT job_id, agent_id, submission_seq, seq, cause_partition, cause_offset, log_partition, log_offset "
    f"FROM {{db}}.{table} WHERE seq = submission_seq AND cause_topic = '{INTENTS}' AND ({{where}})"
    for table in WAITING_TABLES
)
"""The events with which the gate begins a job that it does not judge at once. Unlike a decision, they have no topic."""


@dataclass(frozen=True, slots=True)
class Source:
    """Events that add to the table. ``rows`` selects them with a condition ``{where}`` on their position in ``topic``.

    ``tables`` are the tables that the condition applies to.
    """

    topic: str
    tables: tuple[str, ...]
    rows: str


def _build_source(topic: str, table: str) -> Source:
    return Source(topic, (table,), f"{{db}}.{table} WHERE {{where}}")


_GATE_TABLES: Final = ("decisions", *WAITING_TABLES, "granted", "closed")
SOURCES: Final = {
    **{table: _build_source(DECISIONS, table) for table in _GATE_TABLES},
    **{table: _build_source(RESULTS, table) for table in ("attempt_started", "results", "quarantined")},
    "private_facts": Source(
        FACTS,
        ("private_facts",),
        f"""(
            SELECT *, event_seq AS seq FROM {{db}}.private_facts
            WHERE hasAny(`facts.source`, {[*LOOKUP_SOURCES]}) AND ({{where}})
        )""",
    ),
    "resolutions": Source(
        RESOLUTIONS,
        ("resolutions",),
        """(
            SELECT *, -1 - toInt64(bitShiftRight(sipHash64(request_id), 1)) AS submission_seq, toInt64(0) AS seq
            FROM {db}.resolutions WHERE outcome = 'approved' AND ({where})
        )""",
    ),
    "intents": Source(
        DECISIONS,
        WAITING_TABLES,
        f"""(
            SELECT
                f.job_id AS job_id, f.agent_id AS agent_id, f.submission_seq AS submission_seq, f.seq AS seq,
                i.topic AS topic, i.log_topic AS log_topic, i.log_partition AS log_partition,
                i.log_offset AS log_offset, i.log_timestamp AS log_timestamp
            FROM (
                SELECT * FROM {{db}}.intents WHERE log_topic = '{INTENTS}'
                    AND (log_partition, log_offset) IN (SELECT cause_partition, cause_offset FROM ({FIRST_EVENTS}))
            ) AS i
            INNER JOIN ({FIRST_EVENTS}) AS f ON f.cause_partition = i.log_partition AND f.cause_offset = i.log_offset
        )""",
    ),
}
"""Only the gate, the outputs processor and the desk can write these topics, so nobody else can fake an outcome."""


@dataclass(frozen=True, slots=True)
class JobColumn:
    """A column that ClickHouse merges with ``function``. ``values`` has the SQL of its value for each source."""

    name: str
    function: Literal["min", "max", "groupUniqArrayArray"]
    type: str
    values: Mapping[str, str]
    doc: str

    @property
    def empty(self) -> str:
        """The SQL of the value that changes nothing when it is merged."""
        return {"String": "''", "Bool": "false", _TIME: "NULL", _TEXTS: "[]"}[self.type]


_TIME: Final = "Nullable(Int64)"
_TEXTS: Final = "Array(String)"

_AMOUNT: Final = "ifNull(toString(`facts.value`[indexOf(`facts.name`, 'amount_usd')]), '')"
_AMOUNT_SOURCE: Final = "`facts.source`[indexOf(`facts.name`, 'amount_usd')]"


def _select_looked_up(column: str) -> str:
    return f"arrayFilter((_, origin) -> origin IN {LOOKUP_SOURCES}, `facts.{column}`, `facts.source`)"


# The fields of one event that belong together are packed into one text, separated by tabs, after the event's rank. The
# maximum of such texts is the event with the highest rank. FINAL costs time for each column, so this is much faster
# than one `argMax` column for each field. The short fields that most queries need are packed apart from the long ones.
# A field that could contain a tab is stored as JSON.
PACKED_FIELDS: Final = {
    "shown_decision": {"decision": "toString(decision)"},
    "last_question": {"asks": "toString(asks)"},
    "shown_grant": {"deciding_basis": "`basis.kind`[1]"},
    "shown_reason": {
        "reason": "toJSONString(reason)",
        "rules": "toJSONString(`rules.id`)",
        "policy_snapshot": "toJSONString(policy_snapshot)",
    },
    "last_decision": {
        "amount_usd": _AMOUNT,
        "amount_source": _AMOUNT_SOURCE,
        "was_edited": "toString(submitted_hash IS NOT NULL)",
        "observed_decision": "ifNull(toString(observed_decision), '')",
    },
    "last_lookup": {
        "private_amount_usd": _AMOUNT,
        "private_amount_source": _AMOUNT_SOURCE,
        "lookup_source": f"{_select_looked_up('source')}[1]",
        "looked_up_names": f"toJSONString({_select_looked_up('name')})",
        "looked_up_values": f"toJSONString({_select_looked_up('value')})",
    },
    "last_content": {
        "pool": "toJSONString(pool)",
        "job_hash": "toJSONString(job_hash)",
        "risk_tags": "toJSONString(risk_tags)",
        "on_behalf_of": "toJSONString(ifNull(on_behalf_of, ''))",
        "run_id": "toJSONString(ifNull(run_id, ''))",
        "correlation_id": "toJSONString(ifNull(correlation_id, ''))",
    },
    "last_end": {
        "outcome": "toString(outcome)",
        "attempts": "toString(attempt)",
        "ended_by": "toJSONString(ifNull(by, ''))",
        "ended_reason": "toJSONString(ifNull(reason, ''))",
    },
    "last_review": {"output_review": "toString(output_safety_decision)"},
}


def _pack(column: str, rank: str = "seq", **other_values: str) -> str:
    """Return the SQL that packs an event's fields for a column. The rank gets leading zeros, to sort as a number."""
    fields = ", ".join((PACKED_FIELDS[column] | other_values).values())
    return rf"concatWithSeparator('\t', leftPad(toString({rank}), 19, '0'), {fields})"


def unpack(field: str) -> str:
    """Return the SQL that reads a field of a packed column, as text. The text is empty if there is no event yet."""
    (column,) = [name for name, fields in PACKED_FIELDS.items() if field in fields]
    return rf"splitByChar('\t', {column})[{list(PACKED_FIELDS[column]).index(field) + 2}]"


# A job can have several decisions, because it is judged again after an edit, a pause or a change of policy. The one to
# show is the last that asked people or denied the job, or else simply the last.
_SHOWN_RANK: Final = "seq + if(decision IN ('DENY', 'REQUIRE_APPROVAL'), bitShiftLeft(toInt64(1), 62), 0)"
_ASKED_RANK: Final = "if(asks = 'nobody', 0, seq)"
# A grant replaces one that has lapsed, but not one whose attempt was lost, because that attempt may have run.
_GRANT_RANK: Final = "if(after_lost_attempt, 0, seq)"
_APPROVERS: Final = "arrayFilter((who, said) -> said = 'approve', `verdicts.approver_id`, `verdicts.verdict`)"
_REQUEST_IDS: Final = {
    "decisions": "if(request_id IS NULL, [], [assumeNotNull(request_id)])",
    "resolutions": "[request_id]",
}
_REVIEWS: Final = {
    "results": _pack("last_review"),
    "quarantined": _pack("last_review", output_review="'QUARANTINE'"),
}
JOB_COLUMNS: Final = (
    JobColumn("submitted_ms", "min", _TIME, dict.fromkeys(_GATE_TABLES, "at_ms"), "time of the gate's first event"),
    JobColumn("judged_ms", "max", _TIME, {"decisions": "at_ms"}, "time of the last decision"),
    JobColumn("granted_ms", "min", _TIME, {"granted": "at_ms"}, "time of the first grant"),
    JobColumn("started_ms", "min", _TIME, {"attempt_started": "at_ms"}, "time of the first start"),
    JobColumn("closed_ms", "max", _TIME, {"closed": "at_ms"}, "time of the last end"),
    JobColumn("job_topic", "max", "String", {"decisions": "topic", "intents": "topic"}, "the job topic"),
    JobColumn("last_question", "max", "String", {"decisions": _pack("last_question", _ASKED_RANK)}, "one event"),
    JobColumn("shown_grant", "max", "String", {"granted": _pack("shown_grant", _GRANT_RANK)}, "one event"),
    JobColumn("basis_kinds", "groupUniqArrayArray", _TEXTS, {"granted": "`basis.kind`"}, "the bases of all grants"),
    JobColumn("shown_decision", "max", "String", {"decisions": _pack("shown_decision", _SHOWN_RANK)}, "one event"),
    JobColumn("shown_reason", "max", "String", {"decisions": _pack("shown_reason", _SHOWN_RANK)}, "one event"),
    JobColumn("last_content", "max", "String", {"decisions": _pack("last_content")}, "one event"),
    JobColumn("last_decision", "max", "String", {"decisions": _pack("last_decision")}, "one event"),
    JobColumn("last_lookup", "max", "String", {"private_facts": _pack("last_lookup")}, "one event"),
    JobColumn("last_end", "max", "String", {"closed": _pack("last_end")}, "one event"),
    JobColumn("last_review", "max", "String", _REVIEWS, "one event"),
    JobColumn("reference_ids", "groupUniqArrayArray", _TEXTS, {"decisions": "reading_references"}, "the business ids"),
    JobColumn("request_ids", "groupUniqArrayArray", _TEXTS, _REQUEST_IDS, "the requests that its decisions made"),
    JobColumn("approved_by", "groupUniqArrayArray", _TEXTS, {"resolutions": _APPROVERS}, "people, rules and models"),
)
"""No column has the name of a field of its sources, so that an alias cannot hide a field."""


def build_range_condition(ranges: OffsetRanges, topic: str, prefix: str = "log_") -> str:
    """Return the SQL condition that a row is in one of the ranges of a topic. Its columns begin with ``prefix``."""
    offsets = [
        f"{prefix}partition = {partition} AND {prefix}offset BETWEEN {first} AND {last}"
        for (name, partition), (first, last) in ranges.items()
        if name == topic
    ]
    return f"{prefix}topic = {quote_string(topic)} AND ({' OR '.join(offsets) or 'false'})"


def build_source_rows(database: str, source: str, ranges: OffsetRanges) -> str:
    """Return what follows FROM in a query of a source's events in these ranges.

    ``database`` holds the events. If it is empty, the query uses the current database.
    """
    rows = SOURCES[source].rows if database else SOURCES[source].rows.replace("{db}.", "")
    return rows.format(db=f"`{database}`", where=build_range_condition(ranges, SOURCES[source].topic))


def build_events_insert(database: str, sources: Collection[str], ranges: OffsetRanges) -> str:
    """Return the statement that adds the events of some sources, within these ranges, to the table."""
    columns = [column for column in JOB_COLUMNS if not column.values.keys().isdisjoint(sources)]
    selects = []
    for source in sources:
        values = ", ".join(f"{column.values.get(source, column.empty)} AS {column.name}" for column in columns)
        rows = build_source_rows(database, source, ranges)
        selects.append(f"SELECT job_id, agent_id, submission_seq, log_timestamp, {values} FROM {rows}")
    names = ", ".join(column.name for column in columns)
    return (
        f"INSERT INTO `{database}`.{JOB_STATES} ({JOB_KEY}, job_id, log_timestamp, {names}) "
        f"SELECT {build_escape_sql('job_id')}, agent_id, submission_seq, job_id, max(log_timestamp), "
        f"{', '.join(f'{column.function}({column.name})' for column in columns)} FROM ({' UNION ALL '.join(selects)}) "
        "GROUP BY job_id, agent_id, submission_seq"
    )


def build_approvers_insert(database: str, ranges: OffsetRanges) -> str:
    """Return the statement that gives submissions their approvers, for the requests and resolutions in these ranges.

    It must run after `build_events_insert`. If two projectors add a request and its resolution at the same time, at
    least one of them therefore finds both.
    """
    escaped_id = build_escape_sql("job_id")
    return f"""INSERT INTO `{database}`.{JOB_STATES} ({JOB_KEY}, job_id, log_timestamp, approved_by)
SELECT escaped_job_id, agent_id, submission, job_id, max(last_at), groupUniqArrayArray(people) FROM (
    SELECT
        escaped_job_id, job_id, agent_id, max(log_timestamp) AS last_at,
        groupUniqArrayIf(submission_seq, submission_seq >= 0) AS submissions,
        groupUniqArrayArrayIf(approved_by, submission_seq < 0) AS people
    FROM `{database}`.{JOB_STATES} ARRAY JOIN request_ids AS request
    WHERE escaped_job_id IN (
        SELECT {escaped_id} FROM {build_source_rows(database, "decisions", ranges)} AND request_id IS NOT NULL
        UNION ALL SELECT {escaped_id} FROM {build_source_rows(database, "resolutions", ranges)}
    )
    GROUP BY escaped_job_id, job_id, agent_id, request HAVING notEmpty(people)
) ARRAY JOIN submissions AS submission
GROUP BY escaped_job_id, job_id, agent_id, submission"""
