"""The views as plain queries over the tables of events. They are too slow for a long history, but easy to check.

The views that users get must return the same rows. `{db}` stands for the database of events.
"""

from __future__ import annotations

from typing import Final

from sluicegate.processors.clickhouse.permission_views import STARTS_THAT_RAN
from sluicegate.schemas.ids import AGENT_POOL

_JOB: Final = "agent_id, job_id, submission_seq"
"""The columns that identify a job. The id is not enough: an agent may reuse it after the idempotency window."""

_OTHER_GATE_EVENTS: Final = "".join(
    f"""UNION ALL
        SELECT
            {_JOB}, seq, fromUnixTimestamp64Milli(at_ms, 'UTC'), (cause_partition, cause_offset), '{table}', {word}, '',
            ('', '', [], ''), ('', [], '', '', '', false, ''), NULL, [], ''
        FROM {{db}}.{table}
        """
    for table, word in (
        ("held", "''"),
        ("compared", "''"),
        ("lookup_awaited", "''"),
        ("granted", "''"),
        ("closed", "toString(outcome)"),
    )
)

# A job can have several decisions, because it is judged again after an edit, a pause or a change of policy. The view
# shows the amount of the last decision. It shows the last decision that asked people or denied the job, or else simply
# the last decision. A job that was paused before any decision takes its topic from its intent.
JOBS: Final = f"""
SELECT
    j.job_id AS job_id, j.agent_id AS agent_id, if(j.judged_topic = '', i.topic, j.judged_topic) AS topic,
    j.judged.1 AS decision, toDecimal128OrNull(toString(if(p.origin = '', j.amount, p.amount)), 6) AS amount_usd,
    j.named AS `references`,
    arraySort(arrayDistinct(arrayFilter(who -> who NOT LIKE '%:%', a.people))) AS approvers,
    multiIf(g.deciding = 'reviewers', 'people', g.deciding = 'user_permit', 'user', g.deciding) AS allowed_by,
    multiIf(j.closed != '', j.closed, j.judged.1 = 'DENY', 'denied', 'open') AS outcome,
    j.submitted_at AS submitted_at, j.granted_at AS granted_at, s.started_at AS started_at,
    if(j.closed = '' AND j.judged.1 = 'DENY', j.judged_at, j.closed_at) AS ended_at,
    j.judged.2 AS reason, j.judged.3 AS rules, j.judged.4 AS policy_snapshot, r.review AS output_review,
    multiIf(j.last.5 = '', '', j.last.5 = '{AGENT_POOL}', 'agent', 'worker') AS run_by, j.last.6 AS was_edited,
    j.last.7 AS observed_decision,
    j.last.1 AS job_hash, j.last.2 AS risk_tags, j.last.3 AS on_behalf_of, j.last.4 AS run_id,
    j.submission_seq AS submission_seq, j.asked AS asks, g.kinds AS basis,
    multiIf(p.origin = '', d.amount_from, p.amount_source = 'payload', 'agent', p.amount_source) AS amount_from,
    p.answer AS looked_up, p.origin AS looked_up_from
FROM (
    SELECT
        {_JOB}, min(at) AS submitted_at, max(job_topic) AS judged_topic, argMin(cause, seq) AS first_cause,
        argMaxIf(judgement, (judgement.1 IN ('DENY', 'REQUIRE_APPROVAL'), seq), kind = 'decision') AS judged,
        argMaxIf(content, seq, kind = 'decision') AS last, argMaxIf((usd,), seq, kind = 'decision').1 AS amount,
        arraySort(groupUniqArrayArray(names)) AS named, maxIf(seq, kind = 'decision') AS judged_seq,
        argMaxIf(whom, (whom != 'nobody', seq), kind = 'decision') AS asked,
        maxIfOrNull(at, kind = 'decision') AS judged_at,
        minIfOrNull(at, kind = 'granted') AS granted_at,
        argMaxIf(word, seq, kind = 'closed') AS closed, maxIfOrNull(at, kind = 'closed') AS closed_at
    FROM (
        SELECT
            {_JOB}, seq, fromUnixTimestamp64Milli(at_ms, 'UTC') AS at, (cause_partition, cause_offset) AS cause,
            'decision' AS kind, '' AS word, topic AS job_topic,
            (toString(decision), reason, `rules.id`, policy_snapshot) AS judgement,
            (
                job_hash, risk_tags, ifNull(on_behalf_of, ''), ifNull(run_id, ''), pool, submitted_hash IS NOT NULL,
                ifNull(toString(observed_decision), '')
            ) AS content,
            `facts.value`[indexOf(`facts.name`, 'amount_usd')] AS usd, reading_references AS names,
            toString(asks) AS whom
        FROM {{db}}.decisions
        {_OTHER_GATE_EVENTS}
    ) GROUP BY {_JOB}
) AS j
LEFT JOIN (
    SELECT {_JOB}, seq AS judged_seq, if(has(`facts.name`, 'amount_usd'), 'agent', '') AS amount_from
    FROM {{db}}.decisions
) AS d USING ({_JOB}, judged_seq)
LEFT JOIN (
    SELECT
        {_JOB}, event_seq AS judged_seq, arrayFirst(one -> one IN ('worker', 'application'), `facts.source`) AS origin,
        `facts.value`[indexOf(`facts.name`, 'amount_usd')] AS amount,
        `facts.source`[indexOf(`facts.name`, 'amount_usd')] AS amount_source,
        CAST(
            arrayFilter((_, one) -> one = origin, arrayZip(`facts.name`, `facts.value`), `facts.source`),
            'Map(String, Nullable(Float64))'
        ) AS answer
    FROM {{db}}.private_facts
) AS p USING ({_JOB}, judged_seq)
LEFT JOIN (
    SELECT {_JOB}, groupArrayArray(arrayFilter(
        (who, said) -> said = 'approve', `verdicts.approver_id`, `verdicts.verdict`
    )) AS people
    FROM {{db}}.resolutions AS v
    INNER JOIN (
        SELECT DISTINCT assumeNotNull(request_id) AS asked, submission_seq FROM {{db}}.decisions
        WHERE request_id IS NOT NULL
    ) AS q ON q.asked = v.request_id
    WHERE outcome = 'approved' GROUP BY {_JOB}
) AS a USING ({_JOB})
LEFT JOIN (
    SELECT {_JOB}, argMax(`basis.kind`[1], (NOT after_lost_attempt, seq)) AS deciding,
        arraySort(groupUniqArrayArray(`basis.kind`)) AS kinds
    FROM {{db}}.granted GROUP BY {_JOB}
) AS g USING ({_JOB})
LEFT JOIN (
    SELECT {_JOB}, toNullable(fromUnixTimestamp64Milli(min(at_ms), 'UTC')) AS started_at
    FROM {{db}}.attempt_started GROUP BY {_JOB}
) AS s USING ({_JOB})
LEFT JOIN (
    SELECT {_JOB}, argMax(said, seq) AS review FROM (
        SELECT {_JOB}, seq, toString(output_safety_decision) AS said FROM {{db}}.results
        UNION ALL SELECT {_JOB}, seq, 'QUARANTINE' FROM {{db}}.quarantined
    ) GROUP BY {_JOB}
) AS r USING ({_JOB})
LEFT ANY JOIN (
    SELECT (toInt64(log_partition), log_offset) AS position, topic FROM {{db}}.intents
    WHERE position IN (
        SELECT cause_partition, cause_offset FROM {{db}}.held
        UNION ALL SELECT cause_partition, cause_offset FROM {{db}}.compared
        UNION ALL SELECT cause_partition, cause_offset FROM {{db}}.lookup_awaited
    )
) AS i ON i.position = j.first_cause"""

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
    SELECT request_id, agent_id, agent_owner, kind, job_hash, policy_snapshot FROM {db}.approval_requests
    UNION ALL SELECT request_id, 'model:' || model_id, NULL, 'level', '', policy_snapshot FROM {db}.sign_off_requested
) AS q ON q.request_id = v.request_id
LEFT ANY JOIN (SELECT request_id, toString(outcome) AS outcome FROM {db}.resolved) AS s ON s.request_id = v.request_id
ORDER BY decided_at"""

ATTEMPTS: Final = f"""
SELECT
    g.job_id AS job_id, g.agent_id AS agent_id, g.topic AS job_topic, g.attempt AS attempt, g.grant_id AS grant_id,
    g.log_timestamp AS granted_at, g.request_id AS request_id, g.constraints AS constraints,
    g.policy_snapshot AS policy_snapshot, s.worker_id AS worker_id,
    if(s.grant_id = '', NULL, s.log_timestamp) AS started_at,
    multiIf(
        r.grant_id != '', if(r.succeeded, 'succeeded', 'failed'), h.grant_id != '', 'held',
        e.grant_id != '', toString(e.outcome), s.grant_id != '', 'started', 'granted'
    ) AS became,
    toString(r.output_safety_decision) AS review, r.classes AS classes, r.choice AS choice,
    r.by AS decided_by, b.breaches AS breaches
FROM {{db}}.granted AS g
LEFT ANY JOIN {STARTS_THAT_RAN} AS s
    ON s.agent_id = g.agent_id AND s.job_id = g.job_id AND s.attempt = g.attempt AND s.grant_id = g.grant_id
LEFT ANY JOIN {{db}}.results AS r ON r.agent_id = g.agent_id AND r.job_id = g.job_id AND r.grant_id = g.grant_id
LEFT ANY JOIN {{db}}.quarantined AS h ON h.agent_id = g.agent_id AND h.job_id = g.job_id AND h.grant_id = g.grant_id
LEFT ANY JOIN {{db}}.attempt_ended AS e
    ON e.agent_id = g.agent_id AND e.job_id = g.job_id AND e.grant_id = g.grant_id
LEFT JOIN (
    SELECT agent_id, job_id, grant_id, count() AS breaches FROM {{db}}.breached GROUP BY agent_id, job_id, grant_id
) AS b ON b.agent_id = g.agent_id AND b.job_id = g.job_id AND b.grant_id = g.grant_id
ORDER BY granted_at, job_id, attempt"""
