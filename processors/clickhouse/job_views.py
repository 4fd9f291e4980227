"""The SQL of three views for auditors. `views.py` registers them.

- `JOBS` has one row for each job: what was decided, who approved it, and how it ended. It reads `job_states`.
- `VERDICTS` has one row for each verdict that the desk accepted.
- `RECONCILIATION` counts, for each day and agent, how many intents became jobs, were repeats, were refused, or got no
  answer.

Outcomes come from the journals of the gate, the outputs processor and the desk. Nobody else can write those journals,
so an agent or a worker cannot fake an outcome.
"""

from __future__ import annotations

from typing import Final

from sluicegate.processors.clickhouse.job_table import WAITING_TABLES, unpack
from sluicegate.processors.clickhouse.tables import JOB_STATES
from sluicegate.schemas.ids import AGENT_POOL, NOT_A_PERSON
from sluicegate.text.fact_sources import ORIGINS

_ANSWERS: Final = " UNION ALL ".join(
    f"SELECT cause_partition, cause_offset, {answer} AS kind FROM {{db}}.{table} WHERE cause_topic = 'job.intents'"
    for table, answer in (dict.fromkeys(("decisions", *WAITING_TABLES), 1) | {"repeated": 2, "refused": 3}).items()
)


def _build_origin(source: str) -> str:
    """Return the SQL that says whose word a fact is, given the SQL of its source; empty if there is no such fact."""
    return f"transform({source}, {['', *ORIGINS]}, {['', *ORIGINS.values()]}, 'gate')"


def _unpack_lookup(field: str) -> str:
    return unpack(field).replace("last_lookup", "current_lookup")


def _choose_field(field: str) -> str:
    """Return the SQL of a field of the last decision, which its private facts replace if it has a lookup."""
    return f"if(lookup_source = '', {unpack(field)}, {_unpack_lookup(f'private_{field}')})"


# A row without `submitted_ms` is no job: it is a resolution, or a result that was copied before the gate's events.
# Packed columns begin with the event's `seq`, so `current_lookup` is empty unless it belongs to the last decision.
JOBS: Final = f"""
WITH {unpack("deciding_basis")} AS deciding, JSONExtractString({unpack("pool")}) AS pool,
    {unpack("outcome")} AS closed_as,
    if(left(last_lookup, 19) = left(last_decision, 19), CAST(last_lookup, 'String'), '') AS current_lookup,
    {_unpack_lookup("lookup_source")} AS lookup_source
SELECT
    escaped_job_id AS job_id, agent_id, CAST(job_topic, 'String') AS topic, {unpack("decision")} AS decision,
    toDecimal128OrNull({_choose_field("amount_usd")}, 6) AS amount_usd,
    arraySort(CAST(reference_ids, 'Array(String)')) AS `references`,
    arraySort(arrayFilter(
        who -> NOT arrayExists(prefix -> startsWith(who, prefix), {list(NOT_A_PERSON)}),
        CAST(approved_by, 'Array(String)')
    )) AS approvers,
    transform(deciding, ['reviewers', 'user_permit'], ['people', 'user'], deciding) AS allowed_by,
    multiIf(closed_as != '', closed_as, decision = 'DENY', 'denied', 'open') AS outcome,
    fromUnixTimestamp64Milli(assumeNotNull(submitted_ms), 'UTC') AS submitted_at,
    fromUnixTimestamp64Milli(granted_ms, 'UTC') AS granted_at,
    fromUnixTimestamp64Milli(started_ms, 'UTC') AS started_at,
    fromUnixTimestamp64Milli(if(closed_as = '' AND decision = 'DENY', judged_ms, closed_ms), 'UTC') AS ended_at,
    JSONExtractString({unpack("reason")}) AS reason, JSONExtract({unpack("rules")}, 'Array(String)') AS rules,
    JSONExtractString({unpack("policy_snapshot")}) AS policy_snapshot,
    {unpack("output_review")} AS output_review,
    multiIf(pool = '', '', pool = '{AGENT_POOL}', 'agent', 'worker') AS run_by,
    {unpack("was_edited")} = '1' AS was_edited, {unpack("observed_decision")} AS observed_decision,
    JSONExtractString({unpack("job_hash")}) AS job_hash,
    JSONExtract({unpack("risk_tags")}, 'Array(String)') AS risk_tags,
    JSONExtractString({unpack("on_behalf_of")}) AS on_behalf_of, JSONExtractString({unpack("run_id")}) AS run_id,
    submission_seq, {unpack("asks")} AS asks, arraySort(CAST(basis_kinds, 'Array(String)')) AS basis,
    {_build_origin(_choose_field("amount_source"))} AS amount_from,
    mapFromArrays(
        JSONExtract({_unpack_lookup("looked_up_names")}, 'Array(String)'),
        JSONExtract({_unpack_lookup("looked_up_values")}, 'Array(Nullable(Float64))')
    ) AS looked_up,
    {_build_origin("lookup_source")} AS looked_up_from
FROM {{db}}.{JOB_STATES} FINAL
WHERE submitted_ms IS NOT NULL"""

# Both joins also compare the job id, so that a filter on it reaches the indices of all three tables.
VERDICTS: Final = """
SELECT
    v.log_timestamp AS decided_at, v.approver_id AS approver_id, toString(v.verdict) AS verdict, v.reason AS reason,
    v.job_id AS job_id, q.agent_id AS agent_id, q.agent_owner AS agent_owner, toString(q.kind) AS kind,
    if(s.outcome = '', 'open', s.outcome) AS request_outcome, v.choice AS choice, v.edited AS edited,
    v.acting_for AS acting_for, v.ticket_system AS ticket_system, v.ticket AS ticket, v.shown_whole AS shown_whole,
    q.job_hash AS job_hash, q.policy_snapshot AS policy_snapshot, v.request_id AS request_id,
    v.is_own_work AS is_own_work
FROM {db}.verdict_accepted AS v
LEFT ANY JOIN (
    SELECT request_id, job_id, agent_id, agent_owner, kind, job_hash, policy_snapshot FROM {db}.approval_requests
    UNION ALL
    SELECT request_id, '', concat('model:', model_id), NULL, 'level', '', policy_snapshot FROM {db}.sign_off_requested
) AS q ON q.request_id = v.request_id AND q.job_id = v.job_id
LEFT ANY JOIN (SELECT request_id, job_id, toString(outcome) AS outcome FROM {db}.resolved) AS s
    ON s.request_id = v.request_id AND s.job_id = v.job_id
ORDER BY decided_at"""

# Each of the gate's events names the record that caused it. `job.intents` also carries events that are not intents,
# such as withdrawals and answers to questions, and the view leaves those out.
RECONCILIATION: Final = f"""
SELECT
    toDate(e.timestamp) AS day, e.key AS agent_id, count() AS intents, countIf(a.answer = 1) AS jobs,
    countIf(a.answer = 2) AS repeated, countIf(a.answer = 3) AS refused, countIf(a.answer = 0) AS unanswered
FROM {{db}}.events AS e
LEFT JOIN (
    SELECT cause_partition, cause_offset, min(kind) AS answer FROM ({_ANSWERS}) GROUP BY cause_partition, cause_offset
) AS a ON a.cause_partition = e.partition AND a.cause_offset = e.offset
WHERE e.topic = 'job.intents' AND e.type IN ('Intent', 'undecodable', 'misplaced')
GROUP BY day, agent_id ORDER BY day, agent_id"""
