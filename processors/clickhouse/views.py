"""The ClickHouse views, which answer common questions that need more than one table.

For example, an auditor can find out who approved a job without knowing any event class:

    SELECT outcome, approvers FROM jobs WHERE job_id = 'refund-17'

Start reading at the end of this file, where `AUDITOR_VIEWS` and `DETAIL_VIEWS` describe each view. Auditors' views are
in the tenant's main database, and the detail views are in the database of events. In each query, `ddl.py` replaces
`{db}` with the name of the database of events.

A table has each record only once, so plain joins and counts are exact.
"""

from __future__ import annotations

from typing import Final

from sluicegate.files.names import PERSON
from sluicegate.policies.people.terms import AUDITOR
from sluicegate.processors.clickhouse.job_views import JOBS, RECONCILIATION, VERDICTS
from sluicegate.processors.clickhouse.permission_views import (
    APPROVED_NEVER_RUN,
    DENIED_NEVER_RUN,
    EXECUTIONS_WITHOUT_GRANT,
    STARTS_THAT_RAN,
)
from sluicegate.schemas.ids import AGENT_POOL

_TIMELINE_COLUMNS: Final = """
    e.timestamp AS timestamp, e.topic AS topic, e.partition AS partition, e.offset AS offset,
    e.type AS type, {agent} AS agent_id, e.request_id AS request_id,
    multiIf(
        e.type = 'Decision', JSONExtractString(e.body, 'decision'),
        e.type IN ('Refused', 'GrantRefused'), JSONExtractString(e.body, 'code'),
        e.type IN ('Verdict', 'VerdictAccepted'), JSONExtractString(e.body, 'verdict'),
        e.type IN ('ModelVerdict', 'ModelAnswered'), JSONExtractString(e.body, 'answer'),
        e.type = 'Result', JSONExtractString(e.body, 'output_safety_decision'),
        e.type = 'AuditDrawn', if(JSONExtractBool(e.body, 'drawn'), 'drawn', 'not drawn'),
        e.type IN ('Finding', 'Correction', 'CorrectionAccepted'), JSONExtractString(e.body, 'finding'),
        e.type = 'LevelChanged', JSONExtractString(e.body, 'change'),
        e.type IN ('Handling', 'Handled'), JSONExtractString(e.body, 'action'),
        e.type = 'StepChanged', concat(JSONExtractString(e.body, 'step'), ' ', JSONExtractString(e.body, 'change')),
        JSONExtractString(e.body, 'outcome')
    ) AS outcome,
    multiIf(
        e.type IN ('Verdict', 'VerdictAccepted'), JSONExtractString(e.body, 'approver_id'),
        e.type IN ('Resolved', 'Closed', 'Finding', 'CorrectionAccepted', 'LevelChanged', 'Handled'),
            JSONExtractString(e.body, 'by'),
        e.type IN ('ModelAnswered', 'RequestPassedOn'), concat('model:', JSONExtractString(e.body, 'model_id')),
        JSONExtractString(e.body, 'worker_id')
    ) AS by,
    coalesce(
        nullIf(JSONExtractString(e.body, 'reason'), ''), nullIf(JSONExtractString(e.body, 'message'), ''),
        nullIf(JSONExtractString(e.body, 'note'), ''), JSONExtractString(e.body, 'detail')
    ) AS reason,
    e.body AS body, e.hash AS hash"""

# A verdict names a request but no job, so its job must be looked up among the requests. The timeline is therefore a
# UNION: the first half finds events by job id through the skip index, and the second half reads only three topics.
_IS_ABOUT_REQUEST: Final = """e.request_id != '' AND (
        (e.topic IN ('approval.requests', 'approval.verdicts') AND e.job_id = '')
        OR e.type IN ('VerdictAccepted', 'ModelAnswered', 'RequestPassedOn')
    )"""
_PROBE_IDS: Final = "SELECT assumeNotNull(request_id) FROM {db}.probe_planted AS e WHERE e.request_id IS NOT NULL"
_PROBE_JOBS: Final = f"SELECT agent_id, job_id FROM {{db}}.approval_requests WHERE request_id IN ({_PROBE_IDS})"


def _build_timeline(request_condition: str) -> str:
    # The desk's refusals and notes name only a probe's job id. No other event is left out by that id, because an agent
    # could then hide a job by giving it the id of a probe.
    probe_ids = f"{_PROBE_IDS} AND {request_condition}"
    is_about_probe = f"""e.request_id IN ({probe_ids}) OR (
        e.topic = 'approval.events' AND e.request_id = ''
        AND (e.agent_id, e.job_id) IN ({_PROBE_JOBS.replace(_PROBE_IDS, probe_ids)})
    )"""
    # The web UI shows the timeline to reviewers, who must decide without the answer of a model in shadow mode.
    answered_and_ended = f"""SELECT request_id FROM {{db}}.resolved
        WHERE request_id IN (SELECT request_id FROM {{db}}.model_answered AS e WHERE {request_condition})"""
    return f"""
SELECT * FROM (
    SELECT e.job_id AS job_id, {_TIMELINE_COLUMNS.format(agent="e.agent_id")}
    FROM {{db}}.events AS e WHERE e.job_id != '' AND e.topic != 'workflow.replies' AND NOT ({_IS_ABOUT_REQUEST})
        AND NOT ({is_about_probe})
    UNION ALL
    SELECT r.job_id AS job_id, {_TIMELINE_COLUMNS.format(agent="r.agent_id")}
    FROM {{db}}.events AS e
    INNER JOIN (
        SELECT DISTINCT request_id, job_id, agent_id FROM {{db}}.approval_requests
    ) AS r ON e.request_id = r.request_id
    WHERE e.topic IN ('approval.requests', 'approval.verdicts', 'approval.events') AND {_IS_ABOUT_REQUEST}
        AND {request_condition} AND e.request_id NOT IN ({probe_ids})
        AND (e.type NOT IN ('ModelVerdict', 'ModelAnswered') OR e.request_id IN ({answered_and_ended}))
)
ORDER BY job_id, timestamp, topic, partition, offset"""


_JOB_TIMELINE: Final = _build_timeline("true")
_IS_REQUEST_OF_JOB: Final = (
    "e.request_id IN (SELECT request_id FROM {db}.approval_requests WHERE job_id = {job:String})"
)
TIMELINE_OF_JOB: Final = f"SELECT * FROM ({_build_timeline(_IS_REQUEST_OF_JOB)}) WHERE job_id = {{job:String}}"
"""The rows of `job_timeline` for the exact id in the parameter `job`, without escaping of spreadsheet formulas.

It looks up the job's requests first, so that even an older ClickHouse finds their events through the index.
"""

_DECISIONS_BY_RULE: Final = """
SELECT
    r.1 AS layer, r.2 AS rule, r.3 AS content_hash, d.decision AS decision, d.policy_snapshot AS policy_snapshot,
    d.topic AS job_topic, count() AS decisions, uniqExact(d.agent_id) AS agents,
    min(d.log_timestamp) AS first_at, max(d.log_timestamp) AS last_at
FROM {db}.decisions AS d
ARRAY JOIN if(
    empty(d.`rules.id`), [('', 'default', '')], arrayZip(d.`rules.layer`, d.`rules.id`, d.`rules.content_hash`)
) AS r
GROUP BY layer, rule, content_hash, decision, policy_snapshot, job_topic
ORDER BY decisions DESC, layer, rule"""

# One row per resolution and counted verdict; `evidence_missing` names what the contract asks for and is not there.
_APPROVALS_WITH_EVIDENCE: Final = """
SELECT
    s.request_id AS request_id, s.job_id AS job_id, s.agent_id AS agent_id, s.kind AS kind, s.outcome AS outcome,
    v.1 AS verdict_id, v.2 AS approver_id, v.3 AS verdict,
    if(v.1 = '', NULL, fromUnixTimestamp64Milli(v.4, 'UTC')) AS decision_ts,
    v.5 AS policy_snapshot, v.6 AS job_hash, v.7 AS reason, s.constraints AS constraints,
    s.`rules.id` AS rules, s.log_timestamp AS resolved_at, q.created_at AS requested_at,
    if(q.request_id = '' OR v.1 = '', NULL, v.6 = q.job_hash) AS job_hash_matches,
    if(v.1 = '', [], arrayFilter(
        name -> name != '',
        [if(v.5 = '', 'policy_snapshot', ''), if(v.6 = '', 'job_hash', ''),
         if(v.2 = '', 'approver_id', ''), if(v.4 = 0, 'decision_ts', '')]
    )) AS evidence_missing
FROM {db}.resolutions AS s
LEFT ARRAY JOIN arrayZip(
    s.`verdicts.verdict_id`, s.`verdicts.approver_id`, s.`verdicts.verdict`, s.`verdicts.decision_ts_ms`,
    s.`verdicts.policy_snapshot`, s.`verdicts.job_hash`, arrayMap(text -> ifNull(text, ''), s.`verdicts.reason`)
) AS v
LEFT ANY JOIN (
    SELECT request_id, any(job_hash) AS job_hash, min(log_timestamp) AS created_at
    FROM {db}.approval_requests GROUP BY request_id
) AS q ON s.request_id = q.request_id
ORDER BY resolved_at, request_id, decision_ts"""

# Anybody who can write to `control.commands` can reuse the id of another command. An id therefore refers to the first
# command with that id that the gates did not refuse. Acknowledgements name a command's offset, which cannot be reused.
_COMMANDS_BY_ID: Final = """(
    SELECT * FROM {db}.commands WHERE log_offset NOT IN (
        SELECT control_offset FROM {db}.acknowledged WHERE topic = 'control.commands'
        GROUP BY control_offset HAVING NOT max(accepted)
    )
    ORDER BY log_offset LIMIT 1 BY command_id
)"""

# The review of a run is the request of kind `break_glass` about its job; without a resolution it is still open.
_BREAK_GLASS_RUNS: Final = f"""
SELECT
    d.log_timestamp AS decided_at, d.job_id AS job_id, d.agent_id AS agent_id, d.topic AS job_topic,
    d.break_glass AS command_id, c.by AS broken_by, c.reason AS reason, d.`rules.id` AS rules,
    if(s.outcome = '', 'open', s.outcome) AS review, q.expires_at_ms AS review_until_ms
FROM {{db}}.decisions AS d
LEFT ANY JOIN {_COMMANDS_BY_ID} AS c ON c.command_id = assumeNotNull(d.break_glass)
LEFT ANY JOIN (SELECT * FROM {{db}}.approval_requests WHERE kind = 'break_glass') AS q
    ON q.job_id = d.job_id AND q.agent_id = d.agent_id
LEFT ANY JOIN (SELECT request_id, toString(outcome) AS outcome FROM {{db}}.resolutions) AS s
    ON s.request_id = q.request_id
WHERE d.break_glass IS NOT NULL
ORDER BY decided_at"""

_COVERAGE: Final = """
SELECT
    l.topic AS topic, l.partition AS partition, ifNull(e.events, 0) AS events,
    greatest(l.projected_to, ifNull(e.next_offset, 0)) AS projected_to, l.log_end AS log_end,
    greatest(l.log_end - greatest(l.projected_to, ifNull(e.next_offset, 0)), 0) AS behind, l.measured_at AS measured_at
FROM (
    SELECT topic, partition, max(projected_to) AS projected_to, max(log_end) AS log_end, max(measured_at) AS measured_at
    FROM {db}.log_ends GROUP BY topic, partition
) AS l
LEFT JOIN (
    SELECT topic, partition, toInt64(count()) AS events, max(offset) + 1 AS next_offset
    FROM {db}.events GROUP BY topic, partition
) AS e ON l.topic = e.topic AND l.partition = e.partition
ORDER BY topic, partition"""

# Joins keep their right sides in memory, so those have only the columns that are shown, and one hash for most of the
# key. The job id stays a column of its own, so that a filter on it reaches the indices of every table.
_GRANT_KEY: Final = "sipHash128(agent_id, grant_id) AS grant_key"
_ATTEMPT_KEY: Final = "sipHash128(agent_id, grant_id, attempt) AS attempt_key"
_ATTEMPTS: Final = f"""
SELECT
    g.job_id AS job_id, g.agent_id AS agent_id, g.topic AS job_topic, g.attempt AS attempt, g.grant_id AS grant_id,
    g.log_timestamp AS granted_at, g.request_id AS request_id, g.constraints AS constraints,
    g.policy_snapshot AS policy_snapshot, s.worker_id AS worker_id, s.at AS started_at,
    multiIf(
        r.succeeded, 'succeeded', r.is_interrupted, 'interrupted', r.found, 'failed',
        h.found, 'held', e.outcome != '', toString(e.outcome),
        s.at IS NOT NULL, 'started', 'granted'
    ) AS became,
    toString(r.output_safety_decision) AS review, r.classes AS classes, r.choice AS choice,
    r.by AS decided_by, b.breaches AS breaches
FROM (SELECT *, {_GRANT_KEY}, {_ATTEMPT_KEY} FROM {{db}}.granted) AS g
LEFT ANY JOIN (SELECT job_id, {_ATTEMPT_KEY}, worker_id, toNullable(log_timestamp) AS at FROM {STARTS_THAT_RAN}) AS s
    ON s.job_id = g.job_id AND s.attempt_key = g.attempt_key
LEFT ANY JOIN (
    SELECT job_id, {_GRANT_KEY}, true AS found, succeeded, output_safety_decision, classes, choice, by,
        interrupted AND startsWith(worker_id, '{AGENT_POOL}.') AS is_interrupted
    FROM {{db}}.results
) AS r ON r.job_id = g.job_id AND r.grant_key = g.grant_key
LEFT ANY JOIN (SELECT job_id, {_GRANT_KEY}, true AS found FROM {{db}}.quarantined) AS h
    ON h.job_id = g.job_id AND h.grant_key = g.grant_key
LEFT ANY JOIN (SELECT job_id, {_GRANT_KEY}, outcome FROM {{db}}.attempt_ended) AS e
    ON e.job_id = g.job_id AND e.grant_key = g.grant_key
LEFT JOIN (SELECT job_id, {_GRANT_KEY}, count() AS breaches FROM {{db}}.breached GROUP BY job_id, grant_key) AS b
    ON b.job_id = g.job_id AND b.grant_key = g.grant_key
ORDER BY granted_at, job_id, attempt"""

# The gate takes an agent's initial level from the policy when it first judges the agent in a domain, and later policies
# do not change that level. The view therefore reads the initial level from the decisions. It takes the signer from the
# policy of that time, provided that this policy names the same level.
# A policy with many agents only lists the digests of its parts; see `schemas/snapshot_parts.py`.
_SNAPSHOTS: Final = """(
    SELECT digest, documents, JSONHas(documents, 'parts') AS has_parts,
        if(has_parts, JSONExtractString(documents, 'parts', 'rules'), digest) AS rules_digest
    FROM {db}.snapshot_published WHERE digest = lower(hex(SHA256(documents)))
)"""

_AUTONOMY_HISTORY: Final = rf"""
WITH snapshots AS {_SNAPSHOTS}, changes AS (
    SELECT agent_id, ifNull(domain, '') AS domain, level, level_before, toString(change) AS change, by, reason, job_id,
        policy_snapshot, log_timestamp AS held_from, number
    FROM {{db}}.level_changed WHERE change != 'requested'
), judged AS (
    SELECT agent_id, topic AS job_topic, policy_digest,
        min((seq, assumeNotNull(level), log_timestamp, policy_snapshot)) AS first
    FROM {{db}}.decisions WHERE level IS NOT NULL GROUP BY agent_id, job_topic, policy_digest
), policies AS (
    SELECT s.digest AS digest, r.domains AS domains FROM (SELECT digest, rules_digest FROM snapshots) AS s
    LEFT ANY JOIN (
        SELECT digest, JSONExtractKeysAndValues(arrayFirst(
            file -> JSONHas(file.2, 'autonomy_levels'), JSONExtractKeysAndValuesRaw(documents)
        ).2, 'domains', 'Array(String)') AS domains FROM snapshots
    ) AS r ON r.digest = s.rules_digest
), signed AS (
    SELECT JSONExtractString(agent, 'id') AS signed_id,
        groupArray((digest, JSONExtractRaw(agent, 'initial_level'))) AS entries
    FROM snapshots ARRAY JOIN JSONExtractArrayRaw(if(
        JSONHas(documents, 'agents'), documents,
        arrayFirst(file -> startsWith(file.1, 'agents.'), JSONExtractKeysAndValuesRaw(documents)).2
    ), 'agents') AS agent
    WHERE JSONHas(agent, 'initial_level') GROUP BY signed_id
), given AS (
    SELECT agent_id, arrayFirst(each -> arrayExists(
        glob -> match(job_topic, concat('^', replaceAll(regexpQuoteMeta(glob), '\\*', '.*'), '$')), each.2
    ), domains).1 AS domain, min(first) AS began, argMin(policy_digest, first) AS given_by
    FROM judged LEFT ANY JOIN policies ON digest = policy_digest GROUP BY agent_id, domain
), started AS (
    SELECT agent_id, domain, began, arrayFirst(entry -> entry.1 = given_by OR (given_by, entry.1) IN (
        SELECT digest, arrayJoin(JSONExtract(documents, 'parts', 'agents', 'Array(String)')) FROM snapshots
        WHERE has_parts
    ), entries).2 AS said
    FROM given LEFT ANY JOIN signed ON signed_id = agent_id
)
SELECT
    agent_id, domain, level, level_before, change, by, reason, job_id, policy_snapshot, held_from,
    leadInFrame(toNullable(held_from)) OVER (
        PARTITION BY agent_id, domain ORDER BY held_from, number ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING
    ) AS held_until
FROM (
    SELECT * FROM changes
    UNION ALL
    SELECT
        g.agent_id, g.domain, g.began.2 AS held, 0, 'given',
        nullIf(concat('person/', JSONExtractString(if(held = if(
            JSONHas(g.said, 'domains', g.domain), JSONExtractInt(g.said, 'domains', g.domain),
            JSONExtractInt(g.said, 'level')
        ), g.said, '') AS fits, 'signer')), 'person/'),
        JSONExtractString(fits, 'reason'), NULL, g.began.4, least(g.began.3, ifNull(f.first_at, g.began.3)), 0
    FROM started AS g
    LEFT JOIN (
        SELECT agent_id, domain, toNullable(min(held_from)) AS first_at,
            toNullable(argMin(level_before, number)) AS before
        FROM changes GROUP BY agent_id, domain
    ) AS f ON f.agent_id = g.agent_id AND f.domain = g.domain
    WHERE ifNull(f.before = held, true)
)
ORDER BY agent_id, domain, held_from, number"""

# A finding can be corrected, so this view and the next one use each job's latest finding.
_SAMPLES: Final = """
SELECT
    d.job_id AS job_id, d.agent_id AS agent_id, d.topic AS job_topic, d.log_timestamp AS drawn_at,
    d.stratum AS stratum, d.probability AS probability, d.mandatory AS mandatory, d.request_id AS request_id,
    if(f.job_id = '', 'open', toString(f.finding)) AS finding, f.by AS found_by, f.error_class AS error_class,
    toString(f.severity) AS severity, f.note AS note
FROM {db}.audit_drawn AS d
LEFT ANY JOIN (SELECT * FROM {db}.findings ORDER BY number DESC LIMIT 1 BY agent_id, job_id) AS f
    ON f.agent_id = d.agent_id AND f.job_id = d.job_id
WHERE d.drawn
ORDER BY drawn_at, job_id"""

# The drawn jobs of one probability are a simple random sample, so the rate in a row needs no weights.
_ERROR_RATES: Final = """
SELECT
    toDate(d.log_timestamp) AS day, d.agent_id AS agent_id, d.stratum AS stratum, d.probability AS probability,
    count() AS jobs, countIf(d.drawn) AS drawn, countIf(f.job_id != '') AS judged,
    countIf(f.finding IN ('wrong', 'harmful')) AS wrong, countIf(f.finding = 'harmful') AS harmful,
    if(judged = 0, NULL, wrong / judged) AS error_rate
FROM {db}.audit_drawn AS d
LEFT ANY JOIN (SELECT * FROM {db}.findings ORDER BY number DESC LIMIT 1 BY agent_id, job_id) AS f
    ON f.agent_id = d.agent_id AND f.job_id = d.job_id
GROUP BY day, agent_id, stratum, probability
ORDER BY day, agent_id, stratum, probability"""

# The gates' acknowledgements show whether an activation was refused or still waits for a sign-off; those are left out.
# A gate that starts acknowledges only the last command and those that it refuses, and `up` activates before any gate
# runs. So an activation without an acknowledgement counts if its policy is known to have been active.
_POLICY_CHANGES: Final = """
WITH heard AS (
    SELECT c.*, multiIf(a.answers = 0, 'unheard', NOT a.ok, 'refused', a.waits, 'waits', 'taken') AS answer
    FROM {db}.commands AS c
    LEFT JOIN (
        SELECT control_offset, count() AS answers, max(accepted) AS ok, max(code IS NOT NULL) AS waits
        FROM {db}.acknowledged WHERE topic = 'control.commands' GROUP BY control_offset
    ) AS a ON a.control_offset = c.log_offset
    WHERE c.kind IN ('activate', 'sign_off')
), held AS (
    SELECT assumeNotNull(policy_snapshot) AS name FROM {db}.acknowledged WHERE policy_snapshot IS NOT NULL
    UNION ALL
    SELECT assumeNotNull(previous) FROM heard WHERE kind = 'activate' AND answer != 'refused' AND previous IS NOT NULL
)
SELECT
    if(o.command_id = '', c.log_timestamp, o.signed_at) AS changed_at, c.policy_snapshot AS policy_snapshot,
    c.previous AS previous, c.difference AS difference, c.by AS activated_by, c.reason AS reason,
    o.people AS signed_off_by, p.publisher AS publisher, p.git_commit AS git_commit, p.git_dirty AS git_dirty,
    c.command_id AS command_id
FROM heard AS c
LEFT ANY JOIN {db}.snapshot_published AS p ON p.digest = assumeNotNull(c.policy_digest)
LEFT JOIN (
    SELECT
        assumeNotNull(ref) AS command_id, groupArray(by) AS people, max(log_timestamp) AS signed_at,
        countIf(answer = 'taken') AS taken, countIf(answer = 'unheard') AS unheard
    FROM heard WHERE kind = 'sign_off' AND answer != 'refused' GROUP BY command_id
) AS o ON o.command_id = c.command_id
WHERE c.kind = 'activate' AND c.answer != 'refused' AND (
    c.answer = 'taken' OR o.taken > 0
    OR ((c.answer = 'unheard' OR o.unheard > 0) AND assumeNotNull(c.policy_snapshot) IN (SELECT name FROM held))
)
ORDER BY changed_at"""

# The same rules as in `policies/people`. Somebody with an account at the provider has rights only while logged in.
_APPROVERS: Final = f"""
WITH toDateTime64('2100-01-01', 3, 'UTC') AS open_end, periods AS (
    SELECT
        c.policy_snapshot AS policy_snapshot, c.changed_at AS began, leadInFrame(c.changed_at, 1, open_end) OVER (
            ORDER BY c.changed_at ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING
        ) AS ended,
        JSONExtract(p.document, 'people', 'Array(Tuple(
            id String, public_key String, roles Array(String), skills Array(String), subject String,
            away Array(Tuple(`from` String, until String, deputy String))))') AS people,
        JSONExtractKeysAndValues(p.document, 'queues', 'Tuple(members Array(String), skills Array(String))') AS known,
        JSONExtractKeysAndValues(
            p.document, 'oidc', 'groups', 'Tuple(roles Array(String), queues Array(String), skills Array(String))'
        ) AS mapped,
        JSONExtractString(p.document, 'oidc', 'issuer') AS issuer,
        ifNull(JSONExtract(p.document, 'oidc', 'valid_sec', 'Nullable(Int64)'), 28800) AS valid_sec
    FROM ({_POLICY_CHANGES}) AS c
    LEFT ANY JOIN {_COMMANDS_BY_ID} AS m ON m.command_id = c.command_id
    LEFT ANY JOIN (SELECT digest, rules_digest FROM {_SNAPSHOTS}) AS s ON s.digest = assumeNotNull(m.policy_digest)
    LEFT ANY JOIN (
        SELECT digest, arrayFirst(
            file -> startsWith(file.1, 'reviewers.'), JSONExtractKeysAndValuesRaw(documents)
        ).2 AS document FROM {_SNAPSHOTS}
    ) AS p ON p.digest = s.rules_digest
), logins AS (
    SELECT subject, issuer, groups, fromUnixTimestamp64Milli(valid_from_ms, 'UTC') AS valid_from, log_timestamp AS at,
        leadInFrame(log_timestamp, 1, open_end) OVER (
            PARTITION BY subject ORDER BY seq ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING
        ) AS replaced_at
    FROM {{db}}.login_accepted
), rights AS (
    SELECT one.id AS person, 'policy' AS source, one.roles AS own_roles, one.skills AS skills, [] AS joined, known,
        began AS since, ended AS till, policy_snapshot
    FROM periods ARRAY JOIN people AS one WHERE one.public_key != '' AND (issuer = '' OR one.subject IN ('', 'none'))
    UNION ALL
    SELECT
        multiIf(
            (arrayFirst(one -> one.subject = l.subject, people) AS listed).id != '', listed.id,
            match(l.subject, '{PERSON}') AND NOT startsWith(l.subject, 'oidc-'), l.subject,
            concat('oidc-', left(lower(hex(SHA256(l.subject))), 32))
        ) AS person, 'login',
        arrayConcat(listed.roles, arrayFlatten((arrayFilter(g -> has(l.groups, g.1), mapped).2 AS mine).roles)),
        arrayConcat(listed.skills, arrayFlatten(mine.skills)), arrayFlatten(mine.queues), known, greatest(began, l.at),
        least(ended, l.replaced_at, l.valid_from + toIntervalSecond(valid_sec)), policy_snapshot
    FROM logins AS l INNER JOIN periods AS p ON p.issuer = l.issuer
    WHERE l.at < ended AND l.replaced_at > began
        AND (listed.id != '' OR (notEmpty(mine) AND NOT has(people.id, person)))
)
SELECT * FROM (
    SELECT
        person, arraySort(arrayDistinct(own_roles)) AS roles, arraySort(arrayFilter(
            queue -> (has(queue.2.members, person) OR has(joined, queue.1)) AND hasAll(skills, queue.2.skills), known
        ).1) AS queues, source, '' AS stands_in_for, since AS valid_from, till AS valid_until, policy_snapshot
    FROM rights WHERE NOT has(own_roles, '{AUDITOR}')
    UNION ALL
    SELECT
        absence.deputy, [], [], 'deputy', one.id,
        greatest(began, parseDateTime64BestEffortOrZero(absence.`from`, 3, 'UTC')),
        least(ended, parseDateTime64BestEffortOrZero(absence.until, 3, 'UTC')), policy_snapshot
    FROM periods ARRAY JOIN people AS one ARRAY JOIN one.away AS absence WHERE absence.deputy != ''
    UNION ALL
    SELECT deputy, [], queues, 'delegation', person, at, least(until, next_at), NULL FROM (
        SELECT ifNull(to, '') AS deputy, queues, person, action, log_timestamp AS at,
            fromUnixTimestamp64Milli(ifNull(until_ms, 0), 'UTC') AS until,
            leadInFrame(log_timestamp, 1, open_end) OVER (
                PARTITION BY person, to ORDER BY seq ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING
            ) AS next_at
        FROM {{db}}.duty_changed WHERE action IN ('delegate', 'undelegate')
    ) WHERE action = 'delegate'
)
WHERE valid_from < valid_until ORDER BY person, valid_from, source"""

_COMMANDS_OBEYED: Final = f"""
SELECT
    c.log_timestamp AS commanded_at, c.kind AS kind, c.scope AS scope, c.by AS by, c.reason AS reason,
    a.obeyed AS gates_obeyed, a.refused AS gates_refused, a.codes AS codes,
    if(a.obeyed + a.refused = 0, NULL, dateDiff('millisecond', c.log_timestamp, a.last_at)) AS answered_ms,
    s.stopped AS attempts_stopped, c.command_id AS command_id
FROM (
    SELECT log_timestamp, log_offset, command_id, toString(kind) AS kind, scope, by, reason FROM {{db}}.commands
    UNION ALL
    SELECT log_timestamp, log_offset, command_id, if(token_sha256 IS NULL, 'revoke_token', 'set_token'), scope, by, NULL
    FROM {{db}}.token_changed
    UNION ALL
    SELECT log_timestamp, log_offset, command_id, 'enrol_member', concat('member:', member_id), by, NULL
    FROM {{db}}.member_enrolled
    UNION ALL
    SELECT log_timestamp, log_offset, command_id, 'revoke_member', concat('member:', member_id), by, reason
    FROM {{db}}.member_revoked
    UNION ALL
    SELECT log_timestamp, log_offset, command_id, 'renew_keys', 'everything', by, reason FROM {{db}}.keys_renewed
) AS c
LEFT JOIN (
    SELECT
        control_offset, uniqExactIf(instance, accepted) AS obeyed, uniqExactIf(instance, NOT accepted) AS refused,
        groupUniqArray(code) AS codes, max(log_timestamp) AS last_at
    FROM {{db}}.acknowledged WHERE topic = 'control.commands' GROUP BY control_offset
) AS a ON a.control_offset = c.log_offset
LEFT JOIN (
    SELECT original.log_offset AS control_offset, countIf(answers.answer = 'stopped') AS stopped
    FROM {{db}}.stop_answered AS answers
    INNER JOIN {_COMMANDS_BY_ID} AS original ON original.command_id = answers.command_id
    GROUP BY control_offset
) AS s ON s.control_offset = c.log_offset
ORDER BY commanded_at, c.log_offset"""

# A forged verdict on a probe is a real attack, but it concerns no agent and no job.
_ALL_INCIDENTS: Final = f"""
SELECT * FROM (
    SELECT log_timestamp AS at, 'reported' AS found_by, agent_id, ifNull(job_id, '') AS job_id, kind, note,
        log_topic, log_partition, log_offset
    FROM {{db}}.incidents
    UNION ALL
    SELECT log_timestamp,
        transform(
            log_topic, ['job.decisions', 'job.results', 'workflow.runs'], ['gate', 'outputs', 'workflows'], 'desk'
        ),
        if(is_probe, '', agent_id), if(is_probe, '', job_id), code, message, log_topic, log_partition, log_offset
    FROM (
        SELECT *, log_topic = 'approval.events' AND (agent_id, job_id) IN ({_PROBE_JOBS}) AS is_probe
        FROM {{db}}.refused WHERE incident
    )
    UNION ALL
    SELECT log_timestamp, 'worker', agent_id, job_id, code, message, log_topic, log_partition, log_offset
    FROM {{db}}.grant_refused
    UNION ALL
    SELECT log_timestamp, 'worker', agent_id, job_id, constraint, detail, log_topic, log_partition, log_offset
    FROM {{db}}.breached
)
ORDER BY at, log_topic, log_partition, log_offset"""

# A view is recorded twice: when it begins and, with its duration, when it ends. A probe shows data of the job that
# it was made from, and has that job's key, so its views are listed under that job.
_WHO_LOOKED: Final = """
SELECT
    l.person AS person, if(q.request_id = '', l.job_id, q.job_id) AS job_id, q.agent_id AS agent_id,
    if(p.request_id = '', toString(q.kind), 'probe') AS kind, l.request_id AS request_id,
    countIf(l.how = 'look' AND l.shown_ms IS NULL) AS looks,
    max(l.whole) AS whole, countIf(l.how = 'unmasked') AS unmasked, countIf(l.how = 'key') AS keys_taken,
    ifNull(sum(l.shown_ms), 0) / 1000 AS shown_sec, min(l.at) AS first_at, max(l.at) AS last_at
FROM (
    SELECT log_timestamp AS at, replaceRegexpOne(by, '^person/', '') AS person, request_id, job_id, 'look' AS how,
        shown_ms, whole
    FROM {db}.handled WHERE action = 'look'
    UNION ALL
    SELECT log_timestamp, approver_id, request_id, job_id, 'unmasked', NULL, false FROM {db}.view_accepted
    UNION ALL
    SELECT log_timestamp, person, request_id, '', 'key', NULL, false FROM {db}.key_issued WHERE NOT records_looks
) AS l
LEFT ANY JOIN (
    SELECT assumeNotNull(e.request_id) AS request_id, e.source_id AS source_id
    FROM {db}.probe_planted AS e WHERE e.request_id IS NOT NULL
) AS p ON p.request_id = l.request_id
LEFT ANY JOIN {db}.approval_requests AS q ON q.request_id = if(p.request_id = '', l.request_id, p.source_id)
GROUP BY person, job_id, agent_id, kind, request_id
ORDER BY first_at, person"""

# `last_step` and `last_word` come from the run's last step event. For an open run, they show what happened last.
_WORKFLOW_RUNS: Final = """
SELECT
    s.run_id AS run_id, s.workflow AS workflow, s.agent_id AS begun_by, s.trigger AS trigger,
    s.log_timestamp AS began_at, if(e.run_id = '', 'running', toString(e.outcome)) AS outcome, e.reason AS reason,
    if(e.run_id = '', NULL, e.took_ms) AS took_ms, c.last_step AS last_step, c.last_word AS last_word,
    c.jobs AS jobs, arraySort(arrayDistinct(arrayConcat(c.own, q.others))) AS requests, m.steered AS steered,
    s.policy_snapshot AS policy_snapshot, s.definition_hash AS definition_hash
FROM {db}.run_started AS s
LEFT ANY JOIN {db}.run_ended AS e ON e.run_id = s.run_id
LEFT JOIN (
    SELECT
        run_id, argMax(step, seq) AS last_step, argMax(toString(change), seq) AS last_word,
        arraySort(groupUniqArray(job_id)) AS jobs,
        groupUniqArrayIf(assumeNotNull(request_id), request_id IS NOT NULL) AS own
    FROM {db}.step_changed GROUP BY run_id
) AS c ON c.run_id = s.run_id
LEFT JOIN (
    SELECT assumeNotNull(run_id) AS of_run, groupUniqArray(request_id) AS others
    FROM {db}.approval_requests WHERE run_id IS NOT NULL GROUP BY of_run
) AS q ON q.of_run = s.run_id
LEFT JOIN (
    SELECT run_id,
        arrayMap(told -> told.2, arraySort(groupArray((seq, concat(toString(action), ' by ', by))))) AS steered
    FROM {db}.run_changed GROUP BY run_id
) AS m ON m.run_id = s.run_id
ORDER BY began_at, run_id"""

_RUN_BY_AGENTS: Final = f"""
SELECT
    agent_id, count() AS ended, countIf(outcome IN ('succeeded', 'failed', 'interrupted')) AS reported,
    countIf(outcome = 'unknown') AS unreported, ended - reported - unreported AS never_started
FROM (SELECT agent_id, job_id, argMax(outcome, seq) AS outcome FROM {{db}}.closed GROUP BY agent_id, job_id)
WHERE (agent_id, job_id) IN (SELECT agent_id, job_id FROM {{db}}.granted WHERE pool = '{AGENT_POOL}')
GROUP BY agent_id ORDER BY unreported DESC, agent_id"""

# Only the probes that a person has decided are rows, so that `count()` and `avg(caught)` need no condition.
_PROBES: Final = """
SELECT
    p.log_timestamp AS decided_at, assumeNotNull(p.reviewer_id) AS reviewer_id, assumeNotNull(p.caught) AS caught,
    p.queue AS queue, toString(p.kind) AS kind, p.flaw AS flaw, p.agent_id AS agent_id, p.topic AS job_topic,
    assumeNotNull(p.request_id) AS request_id, p.source_id AS source_id
FROM (SELECT * FROM {db}.probe_revealed WHERE caught IS NOT NULL) AS p
ORDER BY decided_at, request_id"""

AUDITOR_VIEWS: Final[dict[str, tuple[str, str]]] = {
    "jobs": ("one row for each job: what was decided, who approved it, and how it ended", JOBS),
    "job_timeline": ("every event about a job, oldest first; filter by job_id", _JOB_TIMELINE),
    "verdicts": (
        "each verdict that counted; refused ones are in job_timeline, and forged ones in all_incidents",
        VERDICTS,
    ),
    "approvers": ("who could approve from when until when, with their roles and queues", _APPROVERS),
    "reconciliation": ("for each day and agent, what became of all intents", RECONCILIATION),
    "executions_without_grant": (
        "jobs that ran without a valid grant from the gate; must be empty",
        EXECUTIONS_WITHOUT_GRANT,
    ),
    "all_incidents": (
        "incidents: what people reported, attacks that were refused, and limits that jobs broke",
        _ALL_INCIDENTS,
    ),
    "who_looked": ("who viewed which request, for how long, and whether they saw masked content", _WHO_LOOKED),
    "autonomy_history": (
        "autonomy levels of each agent over time, why they changed, and who decided",
        _AUTONOMY_HISTORY,
    ),
    "samples": ("each finished job that was drawn for audit, and the finding", _SAMPLES),
    "probes": (
        "each probe that a person decided, and whether they caught it; the raw table probe_revealed has all probes",
        _PROBES,
    ),
    "policy_changes": ("each activated policy: what changed, who published it, who signed it off", _POLICY_CHANGES),
    "commands_obeyed": ("each control command, how many gates applied it, and how soon", _COMMANDS_OBEYED),
}
"""The description and the query of each view; ``{db}`` is replaced by the name of the database with the events."""
DETAIL_VIEWS: Final[dict[str, tuple[str, str]]] = {
    "break_glass_runs": (
        "jobs that ran under emergency access, without the approval they needed, and their later review",
        _BREAK_GLASS_RUNS,
    ),
    "denied_never_run": ("each denied job with its starts, grants and results; all must be 0", DENIED_NEVER_RUN),
    "approved_never_run": ("approved jobs that never started, and how they ended", APPROVED_NEVER_RUN),
    "run_by_agents": (
        "for each agent the jobs that it was permitted to run itself, and how many it never reported",
        _RUN_BY_AGENTS,
    ),
    "attempts": ("each grant with its start, its end and the review of its output; filter by job_id", _ATTEMPTS),
    "workflow_runs": ("each workflow run with its state, its jobs, and who steered it", _WORKFLOW_RUNS),
    "decisions_by_rule": (
        "how often each rule determined a decision, by policy snapshot and job topic",
        _DECISIONS_BY_RULE,
    ),
    "approvals_with_evidence": (
        "each resolution with its verdicts, and which evidence is missing",
        _APPROVALS_WITH_EVIDENCE,
    ),
    "error_rates": (
        "wrong samples by day, agent and sampling group; `sluicegate audit report` adds confidence limits",
        _ERROR_RATES,
    ),
    "coverage": ("how far each partition has been copied to ClickHouse, and where its log ends", _COVERAGE),
}
