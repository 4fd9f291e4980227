"""The checks of the commands that leave the tenant unchanged. They expect exactly the generated jobs."""

from __future__ import annotations

import json
from collections import Counter
from typing import Final

from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.streams.contract.wall_clock import now_ms
from tests.bench.age import policy
from tests.bench.age.checking import Subject, expect
from tests.bench.age.commands import CommandChecks
from tests.bench.age.known import Job
from tests.bench.age.scenes import build_output, build_payload

READING: Final = CommandChecks()
UNKNOWN_ID: Final = "job-unknown"
LOOKUP: Final = "looking up"
"""The labels of the costs that have a target begin with this."""


def _look_up(subject: Subject, job: Job, label: str) -> None:
    code = 0 if job.outcome == "succeeded" else 1
    status = subject.ask("job status", job.job_id, "--as", job.agent_id, code=code, label=label)
    expect(f"the outcome of {job.job_id}", status["outcome"]["outcome"], job.outcome)
    if job.scene == "read":
        expect(f"the output of {job.job_id}", status["outcome"]["value"], None if job.is_erased else build_output(job))


@READING.add("reading", "job status")
def check_old_job(subject: Subject) -> None:
    _look_up(subject, subject.known.find_job("read"), f"{LOOKUP} the oldest job with `job status`")


@READING.add("reading", "job status")
def check_recent_job(subject: Subject) -> None:
    _look_up(subject, subject.known.find_job("read", newest=True), f"{LOOKUP} a recent job with `job status`")


@READING.add("reading", "job status")
def check_unknown_job(subject: Subject) -> None:
    label = f"{LOOKUP} an unknown id with `job status`"
    status = subject.ask("job status", UNKNOWN_ID, "--as", policy.AGENTS[0], code=4, label=label)
    expect("the state", status["state"], "unknown")


@READING.add("reading", "job status")
def check_other_jobs(subject: Subject) -> None:
    """A job from three weeks ago, an erased one, and the last one, whose timer the generator has handed over."""
    sql = "SELECT job_id FROM jobs WHERE scene != 'step' AND at_ms >= ? ORDER BY at_ms LIMIT 1"
    ((middle_aged,),) = subject.known.rows(sql, subject.end_ms - 21 * DAY_MS)
    ((erased,),) = subject.known.rows("SELECT max(job_id) FROM jobs WHERE is_erased")
    for job in (
        subject.known.job(middle_aged),
        subject.known.job(erased),
        subject.known.find_job("expired", newest=True),
    ):
        _look_up(subject, job, "")


@READING.add("reading", "job status")
def check_runs(subject: Subject) -> None:
    runs = subject.known.list_others("run")
    for age, (run_id, agent_id) in (("the oldest", runs[0]), ("a recent", runs[-1])):
        events = subject.ask("job status", run_id, "--as", agent_id, label=f"{LOOKUP} {age} workflow run")["events"]
        outcomes = [event["outcome"] for event in events if "took_ms" in event]
        expect("the first event and the run's end", [events[0]["seq"], outcomes], [1, ["completed"]])


@READING.add("reading", "audit job")
def check_histories(subject: Subject) -> None:
    for age, newest in (("the oldest", False), ("a recent", True)):
        job = subject.known.find_job("approved", newest=newest)
        rows = subject.ask("audit job", job.job_id, label=f"{LOOKUP} {age} job with `audit job`")["rows"]
        counts = Counter(row["type"] for row in rows)
        expect("the events", [counts[name] for name in ("Intent", "Grant", "Started", "Output", "Closed")], [1] * 5)
    expect(
        "the rows",
        subject.ask("audit job", UNKNOWN_ID, code=1, label=f"{LOOKUP} an unknown id with `audit job`")["rows"],
        [],
    )


@READING.add("reading", "audit job", "keys public", "verify")
def check_proof(subject: Subject) -> None:
    job, folder = subject.known.find_job("approved"), subject.tenant.folder
    (folder / "log.key").write_text(subject.ask("keys public")["key"])
    subject.ask("audit job", job.job_id, "--proof", "proof.json", "--payload", label="audit job --proof")
    proven = subject.ask("verify", "--proof", "proof.json", "--key", "log.key", label="verify --proof")
    expect("the proof", [proven["proven"], proven["job_id"]], [True, job.job_id])


@READING.add("reading", "audit checkpoint")
def check_checkpoint(subject: Subject) -> None:
    size = int(subject.ask("audit checkpoint")["checkpoint"].splitlines()[1])
    expect("whether the tree has all jobs", size > 9 * subject.known.count("has_run"), True)


@READING.add("reading", "audit query", "audit report")
def check_coverage(subject: Subject) -> None:
    rows = subject.ask("audit report", "--coverage", "--wait", "60", label="audit report --coverage")["rows"]
    expect("whether ClickHouse knows the partitions", bool(rows), True)
    (row,) = subject.ask("audit query", "SELECT count() AS intents FROM intents", "--raw")["rows"]
    expect("the intents", int(row["intents"]), subject.known.count())


@READING.add("reading", "audit report")
def check_error_report(subject: Subject) -> None:
    whole = subject.ask("audit report", "--since", subject.since, "--html", "report.html")["whole"]
    conditions = {"jobs": "has_run", "drawn": "finding IS NOT NULL", "wrong": "finding = 'wrong'"}
    known = {
        name: subject.known.count(f"{where} AND at_ms >= ?", subject.since_ms) for name, where in conditions.items()
    }
    expect("the counts", {name: whole[name] for name in conditions}, known)


@READING.add("reading", "audit report")
def check_confidence_report(subject: Subject) -> None:
    report = subject.ask("audit report", "--confidence", "--since", subject.since, label="audit report --confidence")
    expect(
        "the jobs",
        report["whole"]["jobs"],
        subject.known.count("has_run AND scene != 'step' AND at_ms >= ?", subject.since_ms),
    )


@READING.add("reading", "policy impact")
def check_impact(subject: Subject) -> None:
    """A policy that asks about every refund holds the small refunds, too."""
    stricter = subject.tenant.folder / "stricter"
    policy.write_policy(stricter, 0)
    rules = stricter / "rules.yaml"
    rules.write_text(rules.read_text().replace(f"above: {policy.SMALL_REFUND_USD_MAX}", "above: 0"))
    report = subject.ask("policy impact", "--policies", stricter.name, "--since", subject.since)
    expect("the intents", report["intents"], subject.known.count("NOT is_erased AND at_ms >= ?", subject.since_ms))
    expect(
        "the skipped intents",
        sum(report["skipped"].values()),
        subject.known.count("is_erased AND at_ms >= ?", subject.since_ms),
    )
    expect(
        "the newly held",
        report["newly_asked"]["intents"],
        subject.known.count("scene = 'refund' AND at_ms >= ?", subject.since_ms),
    )


@READING.add("reading", "policy impact")
def check_baseline(subject: Subject) -> None:
    """No rule uses the anomaly score, so the command counts the jobs but writes no baseline."""
    report = subject.ask(
        "policy impact", "--baseline", "--since", subject.since, code=1, label="policy impact --baseline"
    )
    reviewed = subject.known.count("output_review IN ('ALLOW', 'REDACT') AND at_ms >= ?", subject.since_ms)
    expect("the jobs without features", report["featureless"], reviewed)


@READING.add("reading", "policy suggest")
def check_suggestions(subject: Subject) -> None:
    """The jobs of the period count, and all older ones that a person objected to."""
    report = subject.ask("policy suggest", "--policies", "policies", "--since", subject.since)
    counted = "NOT is_erased AND (at_ms >= ? OR scene = 'denied' OR finding = 'wrong')"
    expect("the jobs", report["jobs"], subject.known.count(counted, subject.since_ms))


@READING.add("reading", "agents level")
def check_levels(subject: Subject) -> None:
    rows = subject.ask("agents level", policy.APPRENTICE)["rows"]
    expect(
        "the levels", [str(row["level"]) for row in rows], [level for level, _ in subject.known.list_others("level")]
    )
    words = (policy.APPRENTICE, "1", "--preview", "--since", subject.since)
    report = subject.ask("agents level", *words, label="agents level --preview")
    own = subject.known.count("agent_id = ? AND NOT is_erased AND at_ms >= ?", policy.APPRENTICE, subject.since_ms)
    expect("the intents", report["intents"], own)


@READING.add("reading", "agents list", "control show", "members", "kafka plan", "kafka check")
def check_setup(subject: Subject) -> None:
    agents = sorted(row["agent"] for row in subject.ask("agents list"))
    expect("the agents", agents, sorted((*policy.AGENTS, policy.APPRENTICE, policy.WORKFLOW)))
    state = subject.ask("control show")
    expect("the state", [state["policy_snapshot"], state["paused"]], [subject.known.list_others("policy")[-1][0], []])
    expect("the enrolled hosts", subject.ask("members")["members"], {})
    expect("whether the plan has rights", bool(subject.ask("kafka plan")["rights"]), True)
    expect("the differences from the plan", subject.ask("kafka check"), [])


@READING.add("reading", "approvals list", "approvals show")
def check_requests(subject: Subject) -> None:
    expect("the open requests", subject.ask("approvals list", "--as", policy.LEAD), [])
    job = subject.known.find_job("approved", newest=True)
    request = subject.ask("approvals show", str(job.request_id), "--as", policy.LEAD)
    expect("the approvers", [vote["person"] for vote in request["votes"]], [job.reviewer])
    expect("the payload", json.loads(request["payload"]), build_payload(job.job_id, job.amount_usd))


@READING.add("reading", "permits list", "permits show")
def check_permits(subject: Subject) -> None:
    permits = subject.ask("permits list", "--all", "--as", policy.LEAD)
    sql = "SELECT job_id, 1 FROM jobs WHERE scene = 'remembered' AND at_ms >= ? ORDER BY job_id"
    recent = subject.known.rows(sql, now_ms() - 90 * DAY_MS)
    listed = sorted([permit["job_id"], permit["use_count"]] for permit in permits)
    expect("the permits of 90 days with their uses", listed[-len(recent) :], recent)
    uses = subject.ask("permits show", permits[-1]["permit_id"], "--as", policy.LEAD)["uses"]
    expect("the scenes of its uses", [subject.known.job(use["job_id"]).scene for use in uses], ["permitted"])


@READING.add("reading", "reviewers list", "reviewers login")
def check_reviewers(subject: Subject) -> None:
    people = subject.ask("reviewers list")
    expect("the people", sorted(person["record"]["person"] for person in people), sorted(policy.PEOPLE))
    with subject.tenant.log_in(subject.ask("reviewers login", policy.OWNER)["link"]) as web:
        expect("who is logged in", web.get("/api/me").json()["id"], policy.OWNER)


@READING.add("reading", "dead-letters")
def check_dead_letters(subject: Subject) -> None:
    """Kafka has deleted those older than 90 days, but the archive has them."""
    letters = subject.ask("dead-letters")
    expect("the keys", [letter["key"] for letter in letters], [key for key, _ in subject.known.list_others("garbage")])
    expect("the oldest", subject.ask("dead-letters", letters[0]["letter"])["hex"], b"\x00not an event".hex())


@READING.add("reading", "tail")
def check_tail(subject: Subject) -> None:
    with subject.run("tail", "--no-follow", "--agent", policy.APPRENTICE).file.open() as lines:
        job_ids = [[line["event"]["job_id"]] for line in map(json.loads, lines) if line["type"] == "Intent"]
    sql = "SELECT job_id FROM jobs WHERE agent_id = ? ORDER BY at_ms"
    expect("the intents", job_ids, subject.known.rows(sql, policy.APPRENTICE))


@READING.add("reading", "keys check")
def check_key_store(subject: Subject) -> None:
    sql = """SELECT count(*) FROM (
        SELECT agent_id, strftime('%Y-%m', at_ms / 1000, 'unixepoch') FROM jobs
        UNION SELECT detail, strftime('%Y-%m', at_ms / 1000, 'unixepoch') FROM others WHERE kind = 'run')"""
    status = subject.ask("keys check")
    expect("the agents' months", [status["units"], status["missing_units"]], [subject.known.rows(sql)[0][0], 0])


@READING.add("reading", "archive")
def check_archive(subject: Subject) -> None:
    """The first run copies the whole log, and the second compares it with Kafka."""
    first = subject.ask("archive")
    expect("whether all jobs were archived", first["records"] > 6 * subject.known.count("has_run"), True)
    second = subject.ask("archive", "--check", label="archive --check")
    expect(
        "the differences", [second["lost"], second["differing"], second["compared"] >= first["records"]], [[], [], True]
    )
