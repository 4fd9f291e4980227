"""The SQL of three views that compare what ran with what was allowed to run. `views.py` registers them.

- `EXECUTIONS_WITHOUT_GRANT` lists the jobs that ran without a valid grant. It must be empty.
- `APPROVED_NEVER_RUN` lists the approved jobs that never started, and how they ended.
- `DENIED_NEVER_RUN` lists the denied jobs with their numbers of starts, grants and results, which must all be 0.

Only the gate and the outputs processor can write their journals, so the grants, denials and refusals there are
reliable. The events of workers are unverified statements, because anybody with a worker's login can write them.
"""

from __future__ import annotations

from typing import Final

# The first half of the UNION finds starts that had no grant or were refused. A refusal normally names the offset of the
# start. If the start had to wait for its grant to arrive, the refusal names only the grant and the worker. The grants
# are compared with IN, which keeps only a hash of each in memory.
#
# The second half finds workers that reported an output or an end, but never a start. It searches only among refused
# events, which are few, so the query scales to millions of jobs. A slow worker's late output is not listed, because
# that worker's start was in time.
EXECUTIONS_WITHOUT_GRANT: Final = """
WITH refusals AS (
    SELECT
        cause_topic, cause_partition, cause_offset, agent_id AS of_agent, subject, message,
        ifNull(ref, '') AS claimed, ifNull(principal, '') AS worker
    FROM {db}.refused WHERE log_topic = 'job.results' AND (incident OR code = 'late')
), claims AS (
    SELECT * FROM (
        SELECT log_topic, log_partition, log_offset, log_timestamp, job_id, agent_id, attempt, grant_id, worker_id
        FROM {db}.outputs
        UNION ALL
        SELECT log_topic, log_partition, log_offset, log_timestamp, job_id, agent_id, attempt, grant_id, worker_id
        FROM {db}.ended WHERE outcome != 'lapsed'
    )
    WHERE grant_id IN (SELECT claimed FROM refusals) OR (log_topic, log_partition, log_offset) IN (
        SELECT cause_topic, cause_partition, cause_offset FROM refusals
    )
)
SELECT * FROM (
    SELECT
        s.log_topic AS log_topic, s.log_partition AS log_partition, s.log_offset AS log_offset,
        s.log_timestamp AS log_timestamp, s.job_id AS job_id, s.agent_id AS agent_id, s.attempt AS attempt,
        s.grant_id AS grant_id, s.worker_id AS worker_id,
        multiIf(s.lacks_grant, 'the gate never gave this grant', r.message != '', r.message, w.message) AS why
    FROM (
        SELECT *, (agent_id, job_id, attempt, grant_id) NOT IN (
            SELECT agent_id, job_id, attempt, grant_id FROM {db}.granted
        ) AS lacks_grant
        FROM {db}.started
    ) AS s
    LEFT ANY JOIN (SELECT * FROM refusals WHERE cause_topic = 'job.starts') AS r
        ON s.log_partition = r.cause_partition AND s.log_offset = r.cause_offset
    LEFT ANY JOIN (SELECT * FROM refusals WHERE cause_topic != 'job.starts' AND subject = 'start') AS w
        ON s.agent_id = w.of_agent AND s.grant_id = w.claimed AND concat('worker/', s.worker_id) = w.worker
    WHERE s.lacks_grant OR r.message != '' OR w.message != ''
    UNION ALL
    SELECT *, 'the worker never said that it had started' AS why FROM (
        SELECT * FROM claims ORDER BY log_timestamp, log_topic LIMIT 1 BY agent_id, job_id, attempt, grant_id, worker_id
    )
    WHERE (agent_id, job_id, attempt, grant_id, worker_id) NOT IN (
        SELECT agent_id, job_id, attempt, grant_id, worker_id
        FROM {db}.started WHERE grant_id IN (SELECT grant_id FROM claims)
        UNION ALL
        SELECT agent_id, job_id, attempt, grant_id, worker_id
        FROM {db}.attempt_started WHERE grant_id IN (SELECT grant_id FROM claims)
    )
)
ORDER BY log_timestamp, log_topic, log_partition, log_offset"""

# An attempt that starts with its grant has no `Started`.
_STARTS_AT_GRANT: Final = """SELECT log_timestamp, agent_id, job_id, attempt, grant_id, worker_id
    FROM {db}.attempt_started
    WHERE (grant_id, worker_id) IN (SELECT grant_id, runner_id FROM {db}.granted WHERE runner_id IS NOT NULL)"""
# If the outputs processor refuses a start as `taken`, the agent API does not let the agent run the job. Such a start is
# therefore left out.
STARTS_THAT_RAN: Final = f"""(
    {_STARTS_AT_GRANT}
    UNION ALL
    SELECT log_timestamp, agent_id, job_id, attempt, grant_id, worker_id FROM {{db}}.started
    WHERE (log_partition, log_offset) NOT IN (
        SELECT cause_partition, cause_offset FROM {{db}}.refused
        WHERE log_topic = 'job.results' AND cause_topic = 'job.starts' AND code = 'taken'
    )
)"""

# The job's outcome is in the gate's journal; a denial by policy alone closes it without an event of its own.
# Only a start under a real grant counts as a run; otherwise a start with a forged grant would hide the job here.
APPROVED_NEVER_RUN: Final = f"""
WITH approvals AS (
    SELECT agent_id, job_id, log_timestamp AS at, arrayFilter(
        (who, said) -> said = 'approve', `verdicts.approver_id`, `verdicts.verdict`
    ) AS people
    FROM {{db}}.resolutions WHERE kind = 'intent' AND outcome = 'approved'
)
SELECT
    a.job_id AS job_id, a.agent_id AS agent_id, q.topic AS job_topic, a.approved_at AS approved_at,
    a.approved_by AS approved_by, g.grants AS grants,
    multiIf(c.outcome != '', c.outcome, d.denials > 0, 'denied', g.grants > 0, 'granted', 'waiting') AS became,
    c.reason AS reason
FROM (
    SELECT agent_id, job_id, max(at) AS approved_at, arraySort(groupUniqArrayArray(people)) AS approved_by
    FROM approvals GROUP BY agent_id, job_id
) AS a
LEFT ANY JOIN {{db}}.approval_requests AS q ON q.agent_id = a.agent_id AND q.job_id = a.job_id
LEFT JOIN (
    SELECT agent_id, job_id, count() AS grants FROM {{db}}.granted
    WHERE (agent_id, job_id) IN (SELECT agent_id, job_id FROM approvals) GROUP BY agent_id, job_id
) AS g ON g.agent_id = a.agent_id AND g.job_id = a.job_id
LEFT JOIN (
    SELECT agent_id, job_id, count() AS denials FROM {{db}}.decisions WHERE decision = 'DENY' GROUP BY agent_id, job_id
) AS d ON d.agent_id = a.agent_id AND d.job_id = a.job_id
LEFT ANY JOIN (
    SELECT agent_id, job_id, toString(outcome) AS outcome, ifNull(reason, '') AS reason FROM {{db}}.closed
    WHERE (agent_id, job_id) IN (SELECT agent_id, job_id FROM approvals)
) AS c ON c.agent_id = a.agent_id AND c.job_id = a.job_id
WHERE (a.agent_id, a.job_id) NOT IN (
    SELECT agent_id, job_id FROM {STARTS_THAT_RAN}
    WHERE (agent_id, job_id) IN (SELECT agent_id, job_id FROM approvals) AND (agent_id, job_id, attempt, grant_id) IN (
        SELECT agent_id, job_id, attempt, grant_id FROM {{db}}.granted
        WHERE (agent_id, job_id) IN (SELECT agent_id, job_id FROM approvals)
    )
)
ORDER BY approved_at, job_id"""

# If only a further attempt was denied, the job ran legitimately before and is not listed. The order is known from
# `seq`: the gate's journal numbers an agent's grants and denials in one sequence, and nobody else can write there.
DENIED_NEVER_RUN: Final = f"""
WITH denials AS (
    SELECT agent_id, job_id, log_timestamp AS at, seq, 'policy' AS by, reason AS said
    FROM {{db}}.decisions WHERE decision = 'DENY'
    UNION ALL
    SELECT agent_id, job_id, log_timestamp AS at, seq, ifNull(by, '') AS by, ifNull(reason, '') AS said
    FROM {{db}}.closed WHERE outcome = 'denied'
)
SELECT
    d.job_id AS job_id, d.agent_id AS agent_id, d.denied_at AS denied_at, d.denied_by AS denied_by,
    d.reason AS reason, s.starts AS starts, g.grants AS grants, r.results AS results
FROM (
    SELECT
        agent_id, job_id, min(at) AS denied_at, argMin(by, seq) AS denied_by, argMin(said, seq) AS reason,
        min(seq) AS denied_seq
    FROM denials GROUP BY agent_id, job_id
) AS d
LEFT JOIN (
    SELECT agent_id, job_id, count() AS starts FROM (
        SELECT agent_id, job_id FROM {{db}}.started UNION ALL SELECT agent_id, job_id FROM ({_STARTS_AT_GRANT})
    )
    WHERE (agent_id, job_id) IN (SELECT agent_id, job_id FROM denials) GROUP BY agent_id, job_id
) AS s ON s.agent_id = d.agent_id AND s.job_id = d.job_id
LEFT JOIN (
    SELECT agent_id, job_id, count() AS grants, max(seq) AS last_seq FROM {{db}}.granted
    WHERE (agent_id, job_id) IN (SELECT agent_id, job_id FROM denials) GROUP BY agent_id, job_id
) AS g ON g.agent_id = d.agent_id AND g.job_id = d.job_id
LEFT JOIN (
    SELECT agent_id, job_id, count() AS results FROM {{db}}.results
    WHERE (agent_id, job_id) IN (SELECT agent_id, job_id FROM denials) GROUP BY agent_id, job_id
) AS r ON r.agent_id = d.agent_id AND r.job_id = d.job_id
WHERE g.grants = 0 OR g.last_seq > d.denied_seq
ORDER BY denied_at, job_id"""
