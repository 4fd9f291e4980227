from __future__ import annotations

from typing import Final

from sluicegate.processors.clickhouse.store import AuditStore
from tests.support.fixtures.clickhouse import project, record, rows, sample

GRANT: Final[dict[str, object]] = {"agent_id": "a", "job_id": "j", "attempt": 1, "grant_id": "g"}


def test_a_timeline_holds_all_of_one_job_in_order(audit_store: AuditStore) -> None:
    """Every event about a job is in its timeline by append time, verdicts too, which name only the request."""
    project(
        audit_store,
        [
            record("job.intents", 0, sample("Intent", job_id="j")),
            record("job.intents", 9, sample("Intent", job_id="other")),
            record("job.decisions", 1, sample("Decision", job_id="j", request_id="r", decision="REQUIRE_APPROVAL")),
            record("approval.requests", 2, sample("ApprovalRequest", job_id="j", request_id="r")),
            record("approval.verdicts", 3, sample("Verdict", request_id="r", verdict="deny", approver_id="ines")),
            record("approval.verdicts", 4, sample("Verdict", request_id="another")),
            record("approval.events", 5, sample("Resolved", job_id="j", request_id="r", outcome="denied", by="ines")),
            record("job.decisions", 6, sample("Closed", job_id="j", outcome="denied", reason="not on a Friday")),
        ],
    )
    actual = rows(audit_store, "SELECT type, outcome, by, reason FROM job_timeline WHERE job_id = 'j'")
    assert [row[0] for row in actual] == ["Intent", "Decision", "ApprovalRequest", "Verdict", "Resolved", "Closed"]
    assert actual[1][1] == "REQUIRE_APPROVAL"
    assert actual[3][1:3] == ["deny", "ines"]
    assert actual[5][1:] == ["denied", "some by", "not on a Friday"]


def test_a_timeline_is_looked_up_by_an_index(audit_store: AuditStore) -> None:
    """The view escapes formulas in the job id. With only an index of the exact id, a lookup would read all events."""
    project(audit_store, [record("job.intents", 0, sample("Intent", job_id="j"))])
    query = f"SELECT type FROM `{audit_store.database}`.job_timeline WHERE job_id = 'j'"
    assert b"job_id_shown_skip" in audit_store._writer.raw_query(f"EXPLAIN indexes = 1 {query}")


def test_a_timeline_tells_what_was_drawn_and_found(audit_store: AuditStore) -> None:
    """It shows a draw, the finding with its note and author, and the resulting demotion."""
    drawn, event = sample("AuditDrawn", job_id="j", drawn=True), sample("AuditDrawn", job_id="k", drawn=False)
    expected = {"finding": "wrong", "by": "person/ines", "note": "another customer"}
    project(
        audit_store,
        [
            record("agent.audits", 0, drawn),
            record("agent.audits", 1, event),
            record("agent.audits", 2, sample("Finding", job_id="j", **expected)),
            record("agent.autonomy", 3, sample("LevelChanged", job_id="j", change="demoted", by=None, reason="errors")),
            record("approval.events", 4, sample("Handled", job_id="j", action="look", by="ken", note=None)),
            record("workflow.runs", 5, sample("StepChanged", job_id="j", step="pay", change="started")),
        ],
    )
    lines = rows(audit_store, "SELECT type, outcome, by, reason FROM job_timeline WHERE job_id = 'j'")
    assert [line[:2] for line in lines] == [
        ["AuditDrawn", "drawn"],
        ["Finding", "wrong"],
        ["LevelChanged", "demoted"],
        ["Handled", "look"],
        ["StepChanged", "pay started"],
    ]
    assert lines[3][2] == "ken"
    assert lines[1][2:] == ["person/ines", "another customer"]
    assert lines[2][3] == "errors"
    assert rows(audit_store, "SELECT outcome FROM job_timeline WHERE job_id = 'k'") == [["not drawn"]]


def test_break_glass_runs_are_listed_with_signer_and_review(audit_store: AuditStore) -> None:
    """Each run has one row, with the command's signer and reason. The review is `open` until it is resolved."""
    glass = {"break_glass": "c-1", "decision": "REQUIRE_APPROVAL"}
    project(
        audit_store,
        [
            record("control.commands", 0, sample("Command", command_id="c-1", by="person/rosa", reason="fire")),
            record("job.decisions", 1, sample("Decision", job_id="j", agent_id="a", **glass)),
            record("job.decisions", 2, sample("Decision", job_id="k", agent_id="a", **glass)),
            record("job.decisions", 3, sample("Decision", job_id="l", agent_id="a", break_glass=None)),
            *[
                record(
                    "approval.requests",
                    at,
                    sample("ApprovalRequest", job_id=job, agent_id="a", request_id=f"r-{job}", kind="break_glass"),
                )
                for at, job in enumerate(("j", "k"), 4)
            ],
            record("approval.resolutions", 6, sample("Resolution", request_id="r-j", outcome="approved")),
        ],
    )
    actual = rows(audit_store, "SELECT job_id, broken_by, reason, review FROM break_glass_runs ORDER BY job_id")
    assert actual == [["j", "person/rosa", "fire", "approved"], ["k", "person/rosa", "fire", "open"]]


def test_decisions_are_counted_by_rule(audit_store: AuditStore) -> None:
    """A decision counts under each determining rule, and under `default` when there is none."""
    rule = {"layer": "safety-policy", "content_hash": "c", "decision": "DENY", "reason": None}
    project(
        audit_store,
        [
            record(
                "job.decisions",
                0,
                sample("Decision", decision="DENY", rules=[{**rule, "id": "x"}, {**rule, "id": "y"}]),
            ),
            record("job.decisions", 1, sample("Decision", decision="DENY", rules=[{**rule, "id": "x"}])),
            record("job.decisions", 2, sample("Decision", decision="REQUIRE_APPROVAL", rules=[])),
        ],
    )
    actual = rows(audit_store, "SELECT layer, rule, decision, decisions FROM decisions_by_rule")
    assert actual == [
        ["safety-policy", "x", "DENY", 2],
        ["", "default", "REQUIRE_APPROVAL", 1],
        ["safety-policy", "y", "DENY", 1],
    ]


def verdict(**given: object) -> dict[str, object]:
    found = {"verdict_id": "v", "approver_id": "ines", "verdict": "approve", "decision_ts_ms": 1_767_225_600_000}
    return {**found, "policy_snapshot": "v1:abcdef", "job_hash": "h", "reason": None, "constraints": "{}", **given}


def test_an_approval_is_listed_with_its_evidence(audit_store: AuditStore) -> None:
    """A resolution's row has the approver, time, policy snapshot and job hash, and no missing evidence."""
    project(
        audit_store,
        [
            record("approval.requests", 0, sample("ApprovalRequest", request_id="r", job_id="j", job_hash="h")),
            record("approval.resolutions", 1, sample("Resolution", request_id="r", job_id="j", verdicts=[verdict()])),
        ],
    )
    actual = rows(
        audit_store,
        "SELECT approver_id, decision_ts, policy_snapshot, job_hash, job_hash_matches, evidence_missing "
        "FROM approvals_with_evidence WHERE job_id = 'j'",
    )
    assert actual == [["ines", "2026-01-01T00:00:00.000Z", "v1:abcdef", "h", 1, []]]


def test_missing_evidence_is_named(audit_store: AuditStore) -> None:
    """What the contract asks for and a verdict lacks is named; another job's hash does not match."""
    bare = verdict(approver_id="", decision_ts_ms=0, policy_snapshot="", job_hash="other")
    project(
        audit_store,
        [
            record("approval.requests", 0, sample("ApprovalRequest", request_id="r", job_hash="h")),
            record("approval.resolutions", 1, sample("Resolution", request_id="r", verdicts=[bare])),
        ],
    )
    actual = rows(audit_store, "SELECT job_hash_matches, evidence_missing FROM approvals_with_evidence")
    assert actual == [[0, ["policy_snapshot", "approver_id", "decision_ts"]]]


def test_an_expired_request_is_listed_without_a_person(audit_store: AuditStore) -> None:
    """A resolution that nobody decided has a row, and no approver."""
    project(audit_store, [record("approval.resolutions", 0, sample("Resolution", outcome="expired", verdicts=[]))])
    actual = rows(audit_store, "SELECT outcome, approver_id, evidence_missing FROM approvals_with_evidence")
    assert actual == [["expired", "", []]]


def test_a_granted_start_is_no_finding(audit_store: AuditStore) -> None:
    """A start under a grant in the gate's journal is not listed, whatever their order in the log."""
    project(
        audit_store,
        [record("job.starts", 0, sample("Started", **GRANT)), record("job.decisions", 9, sample("Granted", **GRANT))],
    )
    assert rows(audit_store, "SELECT count() FROM executions_without_grant") == [[0]]


def test_a_start_without_its_grant_is_found(audit_store: AuditStore) -> None:
    """A start is listed if any one of agent, job, attempt or grant id differs from the grant."""
    project(audit_store, [record("job.decisions", 0, sample("Granted", **GRANT))])
    others: list[dict[str, object]] = [{"agent_id": "b"}, {"job_id": "k"}, {"attempt": 2}, {"grant_id": "h"}]
    project(
        audit_store, [record("job.starts", at, sample("Started", **GRANT | other)) for at, other in enumerate(others)]
    )
    assert rows(audit_store, "SELECT log_offset FROM executions_without_grant ORDER BY log_offset") == [
        [0],
        [1],
        [2],
        [3],
    ]


def test_a_start_that_was_refused_is_found(audit_store: AuditStore) -> None:
    """The gate issued the grant, but it was no longer valid. Only that worker's start is listed, with the reason."""
    fields = {
        "subject": "start",
        "incident": True,
        "ref": GRANT["grant_id"],
        "principal": "worker/late",
        "message": "revoked",
    }
    others = {"agent_id": GRANT["agent_id"], "job_id": GRANT["job_id"]}
    project(
        audit_store,
        [
            record("job.decisions", 0, sample("Granted", **GRANT)),
            record("job.starts", 0, sample("Started", **GRANT | {"worker_id": "late"})),
            record("job.starts", 1, sample("Started", **GRANT | {"worker_id": "other"})),
            record("job.results", 0, sample("Refused", **fields | others)),
        ],
    )
    assert rows(audit_store, "SELECT worker_id, why FROM executions_without_grant") == [["late", "revoked"]]


def test_coverage_tells_how_far_each_partition_is(audit_store: AuditStore) -> None:
    """Coverage shows each partition's number of events and its lag, from the latest measurement."""
    project(audit_store, [record("job.intents", at, sample("Intent")) for at in range(3)])
    names = ["topic", "partition", "projected_to", "log_end", "measured_at"]
    for projected_to, log_end in ((2, 3), (4, 9)):
        audit_store.insert("log_ends", names, [["job.intents"], [0], [projected_to], [log_end], [1_767_225_600_000]])
    actual = rows(audit_store, "SELECT topic, partition, events, projected_to, log_end, behind FROM coverage")
    assert actual == [["job.intents", 0, 3, 4, 9, 5]]
