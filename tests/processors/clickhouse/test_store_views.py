"""The views that join several tables to answer an auditor's questions."""

from __future__ import annotations

import hashlib
import json
from typing import Final

from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.streams.contract.engine import Record
from tests.support.fixtures.clickhouse import project, record, rows, sample

JOB: Final[dict[str, object]] = {"agent_id": "a", "job_id": "j"}
GRANT: Final[dict[str, object]] = {**JOB, "attempt": 1, "grant_id": "g"}
PROOF: Final = "SELECT job_id, denied_by, starts, grants, results FROM denied_never_run"


def verdict_fields(approver: str, word: str = "approve") -> dict[str, object]:
    found = {"verdict_id": approver, "approver_id": approver, "verdict": word, "decision_ts_ms": 1, "job_hash": "h"}
    return {**found, "policy_snapshot": "v1:abcdef"}


def approved(offset: int, **given: object) -> Record:
    event = sample(
        "Resolution", **{**JOB, "kind": "intent", "outcome": "approved", "verdicts": [verdict_fields("mei")], **given}
    )
    return record("approval.resolutions", offset, event)


def test_each_denied_job_is_listed_with_zero_starts_grants_and_results(audit_store: AuditStore) -> None:
    """The view lists jobs denied by policy or by a person, and no others."""
    project(
        audit_store,
        [
            record("job.decisions", 0, sample("Decision", **JOB, decision="DENY", seq=1)),
            record("job.decisions", 1, sample("Decision", agent_id="a", job_id="k", decision="REQUIRE_APPROVAL")),
            record("job.decisions", 2, sample("Closed", agent_id="a", job_id="k", outcome="denied", by="person/mei")),
            record("job.decisions", 3, sample("Decision", agent_id="a", job_id="l", decision="ALLOW")),
            record("job.decisions", 4, sample("Closed", agent_id="a", job_id="m", outcome="expired")),
        ],
    )
    assert rows(audit_store, PROOF) == [["j", "policy", 0, 0, 0], ["k", "person/mei", 0, 0, 0]]


def test_a_denied_job_that_was_started_is_found(audit_store: AuditStore) -> None:
    """A start, a grant or a result of a denied job is counted beside it, and another agent's job of that id is not."""
    project(
        audit_store,
        [
            record("job.decisions", 0, sample("Decision", **JOB, decision="DENY", seq=1)),
            record("job.decisions", 1, sample("Granted", **GRANT, seq=2)),
            record("job.starts", 0, sample("Started", **GRANT)),
            record("job.starts", 1, sample("Started", **GRANT)),
            record("job.starts", 2, sample("Started", **{**GRANT, "agent_id": "b"})),
            record("job.results", 0, sample("Result", **GRANT)),
        ],
    )
    assert rows(audit_store, PROOF) == [["j", "policy", 2, 1, 1]]


def test_a_further_attempt_that_was_denied_is_no_denied_job(audit_store: AuditStore) -> None:
    """A job that ran under a grant, was lost, and was denied a retry did not run against a denial."""
    project(
        audit_store,
        [
            record("job.decisions", 0, sample("Granted", **GRANT, seq=1)),
            record("job.starts", 0, sample("Started", **GRANT)),
            record("job.decisions", 1, sample("Decision", **JOB, decision="DENY", seq=2)),
        ],
    )
    assert rows(audit_store, PROOF) == []


def test_a_job_that_was_granted_after_its_denial_is_found(audit_store: AuditStore) -> None:
    """An earlier valid grant does not hide it."""
    again = {**GRANT, "attempt": 2, "grant_id": "h"}
    project(
        audit_store,
        [
            record("job.decisions", 0, sample("Granted", **GRANT, seq=1)),
            record("job.decisions", 1, sample("Closed", **JOB, outcome="denied", by="person/mei", seq=2)),
            record("job.decisions", 2, sample("Granted", **again, seq=3)),
            record("job.starts", 0, sample("Started", **again)),
        ],
    )
    assert rows(audit_store, PROOF) == [["j", "person/mei", 1, 2, 0]]


def test_what_was_approved_and_never_started_says_what_became_of_it(audit_store: AuditStore) -> None:
    """Each with the people who approved it; one that has started is not listed."""
    jobs = ["granted", "lapsed", "ran", "refused", "waits"]
    project(
        audit_store,
        [
            *(
                approved(at, job_id=job, verdicts=[verdict_fields("mei"), verdict_fields("ken")])
                for at, job in enumerate(jobs)
            ),
            record("job.decisions", 5, sample("Granted", **{**GRANT, "job_id": "granted"})),
            record("job.decisions", 6, sample("Granted", **{**GRANT, "job_id": "lapsed"})),
            record("job.decisions", 7, sample("Closed", agent_id="a", job_id="lapsed", outcome="lapsed")),
            record("job.decisions", 8, sample("Decision", agent_id="a", job_id="refused", decision="DENY")),
            record("job.decisions", 9, sample("Granted", **{**GRANT, "job_id": "ran"})),
            record("job.starts", 0, sample("Started", **{**GRANT, "job_id": "ran"})),
        ],
    )
    assert rows(audit_store, "SELECT job_id, approved_by, grants, became FROM approved_never_run") == [
        ["granted", ["ken", "mei"], 1, "granted"],
        ["lapsed", ["ken", "mei"], 1, "lapsed"],
        ["refused", ["ken", "mei"], 0, "denied"],
        ["waits", ["ken", "mei"], 0, "waiting"],
    ]


def test_an_attempt_is_listed_with_its_outcome_and_review(audit_store: AuditStore) -> None:
    """Each grant has one row: its start, its outcome, the review's decision and the number of breaches."""
    grants = {"g": "ran", "h": "lost", "i": "runs", "k": "waits"}
    project(
        audit_store,
        [
            *(
                record("job.decisions", at, sample("Granted", **{**GRANT, "grant_id": grant, "job_id": job}))
                for at, (grant, job) in enumerate(grants.items())
            ),
            *(
                record("job.starts", at, sample("Started", **{**GRANT, "grant_id": grant, "job_id": grants[grant]}))
                for at, grant in enumerate("ghi")
            ),
            record("job.starts", 3, sample("Breached", **{**GRANT, "job_id": "ran"})),
            record("job.results", 0, sample("AttemptEnded", **{**GRANT, "grant_id": "h", "job_id": "lost"})),
            record(
                "job.results",
                1,
                sample("Result", **{**GRANT, "job_id": "ran"}, succeeded=True, output_safety_decision="REDACT"),
            ),
        ],
    )
    actual = rows(audit_store, "SELECT job_id, became, review, breaches, started_at IS NULL FROM attempts")
    assert actual == [
        ["ran", "succeeded", "REDACT", 1, 0],
        ["lost", "lapsed", "", 0, 0],
        ["runs", "started", "", 0, 0],
        ["waits", "granted", "", 0, 1],
    ]


def test_a_level_is_held_from_one_change_to_the_next(audit_store: AuditStore) -> None:
    """Levels are listed by agent and domain. A request for a level changes nothing. The last level has no end."""
    changes = [("a", "promoted", 1, None), ("a", "requested", 2, None), ("a", "demoted", 0, None), ("a", "set", 3, "x")]
    project(
        audit_store,
        [
            record(
                "agent.autonomy",
                at,
                sample("LevelChanged", agent_id=agent, change=change, level=level, domain=domain, number=at),
            )
            for at, (agent, change, level, domain) in enumerate(changes)
        ],
    )
    actual = rows(audit_store, "SELECT domain, level, held_from, held_until FROM autonomy_history")
    assert actual == [
        ["", 1, "2026-01-01T00:00:00.000Z", "2026-01-01T00:00:02.000Z"],
        ["", 0, "2026-01-01T00:00:02.000Z", None],
        ["x", 3, "2026-01-01T00:00:03.000Z", None],
    ]


def test_the_first_level_is_the_one_that_was_judged_by(audit_store: AuditStore) -> None:
    """The row names the signer from the policy, except for the lowest level or a level older than the policy."""
    first = {"level": 1, "domains": {"mail": 2}, "reason": "a year in use", "signer": "ada"}
    agents = [{"id": "signed", "initial_level": first}, {"id": "older", "initial_level": first}, {"id": "lowest"}]
    documents = json.dumps({"agents.yaml": {"agents": agents}})
    digest = hashlib.sha256(documents.encode()).hexdigest()
    judged = {"signed": 1, "older": 2, "lowest": 0, "set": 3}
    change = sample("LevelChanged", agent_id="set", change="set", level=3, level_before=0, domain=None, by="operator/o")
    project(
        audit_store,
        [
            record("policy.snapshots", 0, sample("SnapshotPublished", digest=digest, documents=documents)),
            *(
                record("job.decisions", at, sample("Decision", agent_id=agent, level=level, policy_digest=digest))
                for at, (agent, level) in enumerate(judged.items())
            ),
            record("agent.autonomy", 3, change),
        ],
    )
    assert rows(audit_store, "SELECT agent_id, domain, level, change, by FROM autonomy_history") == [
        ["lowest", "", 0, "given", None],
        ["older", "", 2, "given", None],
        ["set", "", 3, "set", "operator/o"],
        ["signed", "", 1, "given", "person/ada"],
    ]


def test_samples_and_how_many_of_them_were_wrong(audit_store: AuditStore) -> None:
    """The error rate counts each judged sample by its latest finding. An unjudged sample is `open`, not an error."""
    jobs = {"j1": True, "j2": True, "j3": True, "j4": False}
    project(
        audit_store,
        [
            *(
                record("agent.audits", at, sample("AuditDrawn", agent_id="a", job_id=job, drawn=drawn))
                for at, (job, drawn) in enumerate(jobs.items())
            ),
            record("agent.audits", 4, sample("Finding", agent_id="a", job_id="j1", finding="harmful")),
            record("agent.audits", 5, sample("Finding", agent_id="a", job_id="j2", finding="wrong", number=5)),
            record("agent.audits", 6, sample("Finding", agent_id="a", job_id="j2", finding="correct", number=6)),
        ],
    )
    assert rows(audit_store, "SELECT job_id, finding FROM samples") == [
        ["j1", "harmful"],
        ["j2", "correct"],
        ["j3", "open"],
    ]
    actual = rows(audit_store, "SELECT day, agent_id, jobs, drawn, judged, wrong, harmful, error_rate FROM error_rates")
    assert actual == [["2026-01-01", "a", 4, 3, 2, 1, 1, 0.5]]


def test_a_policy_change_names_who_published_it_and_who_agreed(audit_store: AuditStore) -> None:
    """The command, the snapshot it activates and its sign-offs are one row, with what changed in words."""
    taken = {"topic": "control.commands", "accepted": True}
    activate = {"kind": "activate", "policy_digest": "d", "previous": "v1:aaaaaa", "difference": ["a rule is new"]}
    project(
        audit_store,
        [
            record("policy.snapshots", 0, sample("SnapshotPublished", digest="d", publisher="person/ada")),
            record("control.commands", 1, sample("Command", command_id="c", by="person/ken", **activate)),
            record("control.commands", 2, sample("Command", command_id="s", kind="sign_off", ref="c", by="person/mei")),
            record("control.commands", 3, sample("Command", command_id="p", kind="pause")),
            record("job.decisions", 0, sample("Acknowledged", **taken, control_offset=1, code="awaiting_sign_off")),
            record("job.decisions", 1, sample("Acknowledged", **taken, control_offset=2, code=None)),
        ],
    )
    actual = rows(
        audit_store, "SELECT previous, difference, publisher, activated_by, signed_off_by FROM policy_changes"
    )
    assert actual == [["v1:aaaaaa", ["a rule is new"], "person/ada", "person/ken", ["person/mei"]]]


def test_a_command_is_listed_with_the_gates_that_obeyed(audit_store: AuditStore) -> None:
    """The row shows how many gates accepted or refused it, how quickly, and how many attempts it stopped."""
    taken = {"command_id": "c", "topic": "control.commands", "control_offset": 1}
    project(
        audit_store,
        [
            record("control.commands", 1, sample("Command", command_id="c", kind="stop", scope="everything")),
            record("job.decisions", 2, sample("Acknowledged", **taken, instance="0", accepted=True, code=None)),
            record("job.decisions", 3, sample("Acknowledged", **taken, instance="1", accepted=False, code="late")),
            record("job.starts", 4, sample("StopAnswered", **GRANT, command_id="c", answer="stopped")),
            record("control.commands", 5, sample("Command", command_id="unheard", kind="pause")),
        ],
    )
    actual = rows(
        audit_store,
        "SELECT kind, gates_obeyed, gates_refused, codes, answered_ms, attempts_stopped FROM commands_obeyed",
    )
    assert actual == [["stop", 1, 1, ["late"], 2000, 1], ["pause", 0, 0, [], None, 0]]


def test_a_refused_command_with_a_copied_id_does_not_share_the_effect_of_the_original(audit_store: AuditStore) -> None:
    """It makes no difference whether the copy was written before or after the original, or was never answered."""
    stop = {"command_id": "c", "kind": "stop", "scope": "everything"}
    answer = {"command_id": "c", "topic": "control.commands", "instance": "0"}
    project(
        audit_store,
        [
            record("control.commands", 1, sample("Command", **stop, by="person/early")),
            record("control.commands", 2, sample("Command", **stop, by="operator/olga")),
            record("control.commands", 3, sample("Command", **stop, by="person/late")),
            record("job.decisions", 4, sample("Acknowledged", **answer, control_offset=1, accepted=False)),
            record("job.decisions", 5, sample("Acknowledged", **answer, control_offset=2, accepted=True)),
            record("job.decisions", 6, sample("Decision", job_id="j", agent_id="a", break_glass="c")),
            record("job.starts", 7, sample("StopAnswered", **GRANT, command_id="c", answer="stopped")),
        ],
    )
    assert rows(audit_store, "SELECT by, gates_obeyed, gates_refused, attempts_stopped FROM commands_obeyed") == [
        ["person/early", 0, 1, 0],
        ["operator/olga", 1, 0, 1],
        ["person/late", 0, 0, 0],
    ]
    assert rows(audit_store, "SELECT broken_by FROM break_glass_runs") == [["operator/olga"]]


def test_changes_of_tokens_hosts_and_keys_are_listed_as_commands(audit_store: AuditStore) -> None:
    """Gates acknowledge these records like any other command."""
    answer = {"topic": "control.commands", "instance": "0", "accepted": True}
    project(
        audit_store,
        [
            record("control.commands", 1, sample("TokenChanged", scope="agent:a", token_sha256="0" * 64)),
            record("control.commands", 2, sample("TokenChanged", scope="agent:a", token_sha256=None)),
            record("control.commands", 3, sample("MemberEnrolled", member_id="web-1")),
            record("control.commands", 4, sample("MemberRevoked", member_id="web-1")),
            record("control.commands", 5, sample("KeysRenewed")),
            record("job.decisions", 6, sample("Acknowledged", **answer, control_offset=2)),
        ],
    )
    assert rows(audit_store, "SELECT kind, scope, gates_obeyed FROM commands_obeyed") == [
        ["set_token", "agent:a", 0],
        ["revoke_token", "agent:a", 1],
        ["enrol_member", "member:web-1", 0],
        ["revoke_member", "member:web-1", 0],
        ["renew_keys", "everything", 0],
    ]


def test_incidents_are_one_list_whoever_found_them(audit_store: AuditStore) -> None:
    """It has reports, refusals marked as incidents, workers' refusals and breaches, but no plain refusals."""
    project(
        audit_store,
        [
            record("agent.incidents", 0, sample("Incident", **JOB, kind="safety")),
            record("job.decisions", 1, sample("Refused", **JOB, code="id_reused", incident=True)),
            record("job.decisions", 2, sample("Refused", **JOB, code="too_many", incident=False)),
            record("job.results", 3, sample("Refused", **JOB, code="no_grant", incident=True)),
            record("job.starts", 4, sample("GrantRefused", **GRANT, code="grant_unsigned")),
            record("job.starts", 5, sample("Breached", **GRANT, constraint="network_allowlist")),
        ],
    )
    assert rows(audit_store, "SELECT found_by, kind FROM all_incidents") == [
        ["reported", "safety"],
        ["gate", "id_reused"],
        ["outputs", "no_grant"],
        ["worker", "grant_unsigned"],
        ["worker", "network_allowlist"],
    ]


def test_who_looked_at_what(audit_store: AuditStore) -> None:
    """A look counts once although it has two events. Unmasking is counted separately. A claim is not a look."""
    asked = {"request_id": "r", "job_id": "j"}
    project(
        audit_store,
        [
            record("approval.requests", 0, sample("ApprovalRequest", **asked, agent_id="a", kind="output")),
            record("approval.events", 1, sample("Handled", **asked, action="look", by="person/mei", shown_ms=None)),
            record("approval.events", 2, sample("Handled", **asked, action="look", by="person/mei", shown_ms=2500)),
            record("approval.events", 3, sample("ViewAccepted", **asked, approver_id="ken")),
            record("approval.events", 4, sample("Handled", **asked, action="claim", by="person/ada")),
            record("approval.events", 5, sample("ViewAccepted", **asked, approver_id="mei")),
            record("key.issues", 6, sample("KeyIssued", request_id="r", person="ole", records_looks=False)),
            record("key.issues", 7, sample("KeyIssued", request_id="r", person="ada", records_looks=True)),
        ],
    )
    actual = rows(
        audit_store, "SELECT person, job_id, agent_id, kind, looks, unmasked, shown_sec, keys_taken FROM who_looked"
    )
    assert actual == [
        ["mei", "j", "a", "output", 1, 1, 2.5, 0],
        ["ken", "j", "a", "output", 0, 1, 0, 0],
        ["ole", "j", "a", "output", 0, 0, 0, 1],
    ]


def test_a_run_is_listed_with_its_outcome_or_current_step(audit_store: AuditStore) -> None:
    """Each run has one row: its outcome, last step, jobs and requests, and the commands sent to it."""
    steps: list[dict[str, object]] = [
        {"run_id": "r1", "step": "check", "change": "completed", "job_id": "r1/check/1", "request_id": None},
        {"run_id": "r1", "step": "pay", "change": "requested", "job_id": None, "request_id": "q"},
        {"run_id": "r2", "step": "check", "change": "started", "job_id": None, "request_id": None},
    ]
    project(
        audit_store,
        [
            *(record("workflow.runs", at, sample("RunStarted", run_id=run)) for at, run in enumerate(("r1", "r2"))),
            *(record("workflow.runs", at, sample("StepChanged", **step, seq=at)) for at, step in enumerate(steps, 2)),
            record("approval.requests", 0, sample("ApprovalRequest", run_id="r1", request_id="g")),
            record("workflow.runs", 5, sample("RunChanged", run_id="r2", action="cancel", by="operator/ada")),
            record("workflow.runs", 6, sample("RunEnded", run_id="r2", outcome="cancelled", took_ms=7)),
        ],
    )
    columns = "run_id, outcome, took_ms, last_step, last_word, jobs, requests, steered"
    assert rows(audit_store, f"SELECT {columns} FROM workflow_runs") == [
        ["r1", "running", None, "pay", "requested", ["r1/check/1"], ["g", "q"], []],
        ["r2", "cancelled", 7, "check", "started", [], [], ["cancel by operator/ada"]],
    ]
