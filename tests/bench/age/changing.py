"""The checks of the commands that change the tenant: it must go on working on top of its history."""

from __future__ import annotations

import json
import sys
from typing import Any, Final

import httpx2

from sluicegate.schemas.strict_json import to_json_bytes
from sluicegate.streams.contract.services import get_ready_path
from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.streams.contract.wall_clock import now_ms
from tests.bench.age import policy
from tests.bench.age.checking import Subject, expect
from tests.bench.age.commands import CommandChecks
from tests.bench.age.running import await_result
from tests.bench.age.scenes import build_payload
from tests.support.project_sources import ROOT

CHANGING: Final = CommandChecks()
AGENT: Final = policy.AGENTS[2]
ANSWER_SEC_MAX: Final = 120.0
AS_LEAD: Final = ("--as", policy.LEAD)
WAIT: Final = ("--wait", "60")


def _open_request(subject: Subject, job_id: str, topic: str, payload: dict[str, Any]) -> str:
    """Submit a job that needs approval, and return the id of its request."""
    subject.ask("job submit", topic, json.dumps(payload), "--id", job_id, "--as", AGENT, "--wait", "0", code=4)

    def find() -> list[str]:
        return [one["request_id"] for one in subject.ask("approvals list", *AS_LEAD) if one["job_id"] == job_id]

    return str(await_result(f"the request of {job_id}", find, limit_sec=ANSWER_SEC_MAX)[0])


@CHANGING.add("changing", "job submit")
def check_repeated_job(subject: Subject) -> None:
    """The gate knows a job of the generated log from its state, and does not judge it again."""
    job = subject.known.find_job("forbidden", newest=True)
    words = (
        job.topic,
        to_json_bytes(build_payload(job.job_id, None)).decode(),
        "--id",
        job.job_id,
        "--confidence",
        "0.9",
    )
    decision = subject.ask("job submit", *words, "--as", job.agent_id, *WAIT, code=1)["decision"]
    is_remembered = now_ms() - job.at_ms < 30 * DAY_MS
    expect("the decision", [decision["decision"], decision["again"]], ["DENY", is_remembered])


@CHANGING.add("changing", "worker", "job submit", "workflow start")
def check_new_jobs(subject: Subject) -> None:
    """A new job and a new workflow run go all the way, and the worker runs none of the old jobs again."""
    calls = subject.tenant.folder / "calls.jsonl"
    tools = [{"name": topic.rpartition(".")[2]} for topic in policy.WORKFLOW_STEPS.values()]
    calls.with_name("tools").write_text(json.dumps(tools))
    server = (sys.executable, str(ROOT / "tests/support/adapters/mcp_lenient_server.py"), str(calls))
    subject.commands_run.append("worker")
    with subject.tenant.background("worker", "--name", "stock", "--pool", "default", "--", *server):
        status = subject.ask("job submit", "job.stock.read", '{"item": 7}', "--as", AGENT, *WAIT)
        expect("the outcome", status["outcome"]["outcome"], "succeeded")
        run = subject.ask("workflow start", "order.placed", '{"order": "new"}', "--as", AGENT, *WAIT)
        expect("the run's outcome", run["outcome"], "completed")
    subject.ask("audit report", "--coverage", *WAIT, label="audit report --coverage")
    sql = "SELECT (SELECT count() FROM started) AS started, (SELECT count() FROM lapsed) AS lapsed"
    (row,) = subject.ask("audit query", sql, "--raw")["rows"]
    expect("the starts and lapses", [int(row["started"]), int(row["lapsed"])], [subject.known.count("has_run") + 3, 0])


@CHANGING.add("changing", "approvals deny", "job cancel")
def check_denial_and_cancellation(subject: Subject) -> None:
    request_id = _open_request(subject, "new-denied", "job.support.refund", build_payload("new", 500))
    expect("the denial", subject.ask("approvals deny", request_id, "--reason", "no", *AS_LEAD)["status"], "accepted")
    _open_request(subject, "new-cancelled", "job.support.refund", build_payload("new", 600))
    expect("the outcome", subject.ask("job cancel", "new-cancelled", "--as", AGENT)["answer"]["outcome"], "withdrawn")


@CHANGING.add("changing", "approvals correct")
def check_correction(subject: Subject) -> None:
    """The desk still knows the latest finding of the generated log, unless that is more than 30 days old."""
    latest = "SELECT request_id, at_ms FROM findings ORDER BY at_ms DESC LIMIT 1"
    (row,) = subject.ask("audit query", latest, "--raw")["rows"]
    is_recent = now_ms() - int(row["at_ms"]) < 30 * DAY_MS
    details = ("--class", "other", "--severity", "low", "--reason", "a complaint", "--as", policy.SAMPLE_REVIEWER)
    answer = subject.ask("approvals correct", row["request_id"], "harmful", *details, code=0 if is_recent else 1)
    expect("the correction", answer["status"], "accepted" if is_recent else "refused")


@CHANGING.add("changing", "approvals approve", "permits revoke")
def check_approval_with_permit(subject: Subject) -> None:
    request_id = _open_request(subject, "new-mail", "job.mail.send", {"to": "somebody"})
    answer = subject.ask("approvals approve", request_id, "--remember", "1", "--permit", "2,1h", *AS_LEAD)
    expect("the approval", answer["status"], "accepted")
    permit_id = _find_permit(subject, "new-mail")
    expect("the revocation", subject.ask("permits revoke", permit_id, *AS_LEAD)["status"], "accepted")


def _find_permit(subject: Subject, job_id: str) -> str:
    def find() -> list[str]:
        return [one["permit_id"] for one in subject.ask("permits list", *AS_LEAD) if one["job_id"] == job_id]

    return str(await_result(f"the permit of {job_id}", find, limit_sec=ANSWER_SEC_MAX)[0])


@CHANGING.add("changing", "agents token", "permits give")
def check_agent_api(subject: Subject) -> None:
    """The agent API knows a generated job, and a user's confirmation there can become a permit."""
    job = subject.known.find_job("failed", newest=True)
    access = subject.ask("agents token", job.agent_id)
    headers = {"authorization": f"Bearer {access['token']}"}
    with httpx2.Client(base_url=access["url"], headers=headers, timeout=ANSWER_SEC_MAX, trust_env=False) as api:
        await_result("the new token", lambda: api.get("/v1/tools").is_success, limit_sec=ANSWER_SEC_MAX)
        expect("the state of an old job", api.get(f"/v1/jobs/{job.job_id}").json().get("state"), "failed")
        note = {"job_id": "new-note", "topic": "job.crm.note", "payload": {"text": "hello"}, "user_can_confirm": True}
        api.post("/v1/jobs", json=note).raise_for_status()
        api.post("/v1/jobs/new-note/confirm", json={"answer": "confirmed"}).raise_for_status()
    words = (_find_permit(subject, "new-note"), "--remember", "1", "--permit", "2,1h")
    expect("the permit", subject.ask("permits give", *words, *AS_LEAD)["status"], "accepted")


@CHANGING.add("changing", "erase")
def check_erasure(subject: Subject) -> None:
    """The oldest refund is erased by its id alone, and its payload can then no longer be read."""
    job = subject.known.find_job("refund")
    subject.ask("erase", "--job", job.job_id, "--reason", "the customer asked", "--yes")
    answer = subject.run(
        "audit job", job.job_id, "--proof", "erased.json", "--payload", code=2, label="audit job --proof"
    )
    expect("whether it is erased", "erased" in answer.file.with_suffix(".err").read_text(), True)


@CHANGING.add("changing", "agents incident", "agents level")
def check_level_and_incident(subject: Subject) -> None:
    subject.ask("agents level", policy.APPRENTICE, "1", "--reason", "a good year", label="agents level LEVEL")
    subject.ask("agents incident", policy.APPRENTICE, "--kind", "safety", "--note", "seen again")
    known = [level for level, _ in subject.known.list_others("level")]

    def read_new_levels() -> list[str] | None:
        levels = [str(row["level"]) for row in subject.ask("agents level", policy.APPRENTICE, *WAIT)["rows"]]
        return levels if len(levels) >= len(known) + 2 else None

    expect("the levels", await_result("the demotion", read_new_levels, limit_sec=ANSWER_SEC_MAX), [*known, "1", "0"])


@CHANGING.add("changing", *(f"control {word}" for word in ("pause", "resume", "revoke", "break-glass", "upgrade")))
def check_control(subject: Subject) -> None:
    scope, reason = f"agent:{policy.AGENTS[3]}", ("--reason", "a drill")
    stopped = subject.ask("control pause", scope, "--stop-running", *reason)
    expect("the gates that obeyed, and the silent workers", [stopped["acknowledged"], stopped["silent"]], [["0"], []])
    expect("the gates that obeyed", subject.ask("control resume", scope, *reason)["acknowledged"], ["0"])
    expect("the gates that obeyed", subject.ask("control break-glass", scope, *reason, *AS_LEAD)["acknowledged"], ["0"])
    expect("the gates that obeyed", subject.ask("control revoke", scope, *reason)["acknowledged"], ["0"])
    expect("the command of an upgrade that is not needed", subject.ask("control upgrade")["command_id"], None)


@CHANGING.add("changing", "enrol", "revoke", "run")
def check_hosts(subject: Subject) -> None:
    """Another host is enrolled and revoked, and a service starts without any local state."""
    member_id = subject.ask("enrol", "auditor", "visitor")["member_id"]
    expect("the revoked host", subject.ask("revoke", "auditor", "visitor")["member_id"], member_id)
    subject.commands_run.append("run")
    ready_file = get_ready_path(subject.tenant.settings.run_dir, "oversight", "1")
    with subject.tenant.background("run", "oversight", "--instance", "1"):
        await_result(
            "oversight",
            lambda: ready_file.exists() and json.loads(ready_file.read_text())["ready"],
            limit_sec=ANSWER_SEC_MAX,
        )


@CHANGING.add("changing", "agents add", "policy publish", "policy enforce", "policy sign-off")
def check_policy_changes(subject: Subject) -> None:
    folder = subject.tenant.settings.policies
    subject.ask("agents add", "newcomer", "--owner", policy.OWNER)
    (folder / "trial.yaml").write_text("mode: observe\nrules: [ { match: { topics: [job.trial] }, decision: deny } ]")
    subject.ask("policy publish")
    subject.ask("policy enforce")
    denied = subject.ask("job submit", "job.trial", "--as", "newcomer", *WAIT, code=1)
    expect("the new agent's job under the new rule", denied["outcome"]["outcome"], "denied")
    bundle = folder / "bundle.yaml"
    bundle.write_text(f"{bundle.read_text()}\nsign_off: {{ people: 1 }}")
    proposed = subject.ask("policy publish", "--reason", "four eyes")["snapshot"]
    subject.ask("policy sign-off", proposed, "--yes", *AS_LEAD)
    expect("the active policy", subject.ask("control show")["policy_snapshot"], proposed)


@CHANGING.add("changing", "verify")
def check_whole_log(subject: Subject) -> None:
    """`verify` covers the generated log and all that the checks have added. A second run reads only what is new."""
    report = subject.ask("verify", "--checkpoint", "verified", "--clickhouse", label="verify")
    decisions = sum(report[kind].get("Decision", 0) for kind in ("recomputed", "erased", "as_recorded"))
    expect("whether all decisions were verified", decisions >= subject.known.count(), True)
    again = subject.ask("verify", "--checkpoint", "verified", label="verify --checkpoint")
    expect("whether it read the whole log again", again["records"] >= report["records"], False)


@CHANGING.add("changing", "backup", "down")
def check_backup_and_stop(subject: Subject) -> None:
    expect("whether the backup has the key store", "keystore.db" in subject.ask("backup", "backup.tar")["files"], True)
    expect("whether it stopped", subject.ask("down")["stopped"], True)


@CHANGING.add("stopped", "restore", "init", "keys renew", "keys check")
def check_restore_and_renewal(subject: Subject) -> None:
    """After a restore of the key store and a renewal of the keys, the tenant starts and has all its keys."""
    (subject.tenant.settings.run_dir / "keystore.db").unlink()
    subject.ask("restore", "backup.tar", "--key-store-only")
    subject.ask("init")
    subject.ask("keys renew", "--yes", "--reason", "a drill")
    with subject.tenant.up():
        expect("the missing keys", subject.ask("keys check")["missing_units"], 0)
