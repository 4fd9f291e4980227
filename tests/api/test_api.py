"""The agent API over HTTP, against a running tenant: the lifecycle of jobs run by a worker or by the agent."""

from __future__ import annotations

import json
import secrets
import shutil
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import httpx2
import pytest

from sluicegate.admin.tokens import publish_pending_tokens
from sluicegate.cli.main import run
from sluicegate.clients.operator import listen_for_acks
from sluicegate.schemas.events import NotWithdrawn, Verdict
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.log.reading import read_log
from tests.support.crashes.damage import damage_sqlite, garbage
from tests.support.fixtures.api import HELD, POLICIES, REDACTED, ApiTenant
from tests.support.waiting import until
from tests.support.worlds.world import CODEC

pytestmark = [pytest.mark.kafka, pytest.mark.system, pytest.mark.smoke]


@pytest.fixture
def job() -> str:
    return f"j-{secrets.token_hex(6)}"


def submit(http: httpx2.Client, job: str, topic: str, **overrides: Any) -> Any:
    answer = http.post(
        "/v1/jobs", json={"job_id": job, "topic": topic, "payload": {"id": job, "amount": 9}, **overrides}
    )
    assert answer.is_success, answer.text
    return answer.json()


def post(http: httpx2.Client, job: str, what: str, **body: Any) -> Any:
    return http.post(f"/v1/jobs/{job}/{what}", json=body).json()


def state(http: httpx2.Client, job: str, wait_sec: float = 10) -> str:
    return str(http.get(f"/v1/jobs/{job}", params={"wait_sec": wait_sec}).json()["state"])


def ready(api_tenant: ApiTenant, job: str) -> None:
    """An approved job whose permission nobody has taken."""
    submit(api_tenant.http, job, "job.refund.pay", wait_sec=0)
    api_tenant.approve(job)
    assert state(api_tenant.http, job) == "ready"


def command(api_tenant: ApiTenant, kind: Any, job: str) -> None:
    with listen_for_acks(api_tenant.settings) as watching:
        assert watching.wait(api_tenant.operator.command(kind, f"job:bot/{job}", "a test")).acknowledged
    api_tenant.new_token("other")  # once the agent API knows this, it knows the command before it


def test_a_worker_runs_it_and_the_same_request_gets_the_same_answer(api_tenant: ApiTenant, job: str) -> None:
    """The agent gets the result, and never a permission."""
    first = submit(api_tenant.http, job, "job.worker.read")
    assert (first["state"], first["run_by"], first["payload"]) == ("succeeded", "worker", None)
    assert first["output"] == {"worker_got": {"id": job, "amount": 9}}
    assert submit(api_tenant.http, job, "job.worker.read") == first == api_tenant.http.get(f"/v1/jobs/{job}").json()
    assert post(api_tenant.http, job, "output", output="forged")["code"] == "not_permitted"


def test_the_request_of_an_erased_job_leaves_the_queue(api_tenant: ApiTenant, job: str) -> None:
    """The real key service notices the erasure and tells the desk, and the agent learns why its job has ended."""
    submit(api_tenant.http, job, "job.worker.pay", wait_sec=0)
    request_id = api_tenant.request(job).request_id
    api_tenant.tenant.run("erase", "--agent", "bot", "--job", job, "--reason", "asked to", "--yes")
    until(lambda: state(api_tenant.http, job) == "withdrawn")
    assert api_tenant.http.get(f"/v1/jobs/{job}").json()["reason"].startswith("payload_erased")
    until(lambda: request_id not in [request.request_id for request in api_tenant.ken.requests()])


def test_what_waits_is_answered_with_a_handle(api_tenant: ApiTenant) -> None:
    """The response is 202 with `Location` and `Retry-After`. The model learns nothing about the rule."""
    answer = api_tenant.http.post("/v1/jobs", json={"topic": "job.worker.pay", "wait_sec": 0})
    actual = answer.json()
    assert (answer.status_code, actual["state"], answer.headers["Retry-After"]) == (202, "waiting", "1")
    assert "100 USD" in actual["reason"]
    assert "100" not in actual["message"]
    api_tenant.approve(actual["job_id"])
    assert api_tenant.http.get(answer.headers["Location"]).json()["state"] == "succeeded"


def test_the_agent_runs_what_the_person_edited_and_reads_what_review_left(api_tenant: ApiTenant, job: str) -> None:
    """Only the first report counts."""
    assert submit(api_tenant.http, job, "job.refund.pay", wait_sec=0)["state"] == "waiting"
    api_tenant.approve(job, edits={"amount": 5}, constraints={"max_runtime_sec": 70})
    actual = submit(api_tenant.http, job, "job.refund.pay")
    assert (actual["state"], actual["run_by"]) == ("permitted", "agent")
    assert (actual["payload"]["amount"], actual["constraints"]) == (5, {"max_runtime_sec": 70})
    verdict = CODEC.decode(read_log(api_tenant.settings, only=["approval.verdicts"]).records[-1].value)
    assert isinstance(verdict, Verdict)
    assert verdict.edited_sha256  # the gate has compared it with what it grants
    ended = post(api_tenant.http, job, "output", output={"card": REDACTED})
    assert (ended["state"], ended["review"]) == ("succeeded", "redacted")
    assert REDACTED not in json.dumps(ended)
    assert (
        post(api_tenant.http, job, "output", output="other") == ended == submit(api_tenant.http, job, "job.refund.pay")
    )


def test_a_held_output_does_not_come_back(api_tenant: ApiTenant, job: str) -> None:
    """Neither while a person looks at it, nor after they destroyed it."""
    submit(api_tenant.http, job, "job.order.read")
    held = post(api_tenant.http, job, "output", output={"key": HELD}, wait_sec=0)
    assert (held["state"], held["output"]) == ("output_held", None)
    api_tenant.ken.destroy(api_tenant.request(job).request_id, "a key")
    ended = api_tenant.http.get(f"/v1/jobs/{job}").json()
    assert (ended["done"], ended["review"], ended["output"]) == (True, "withheld", None)
    assert "withheld" in ended["message"]


def test_a_reported_failure_and_too_large_an_output_are_no_success(api_tenant: ApiTenant, job: str) -> None:
    """The size of the output is a constraint that the agent API can enforce. A short error is no breach of it."""
    submit(api_tenant.http, job, "job.order.export")
    assert (
        post(api_tenant.http, job, "output", output="it broke " * 20, succeeded=False, wait_sec=5)["state"] == "failed"
    )
    submit(api_tenant.http, f"{job}-2", "job.order.export")
    assert post(api_tenant.http, f"{job}-2", "output", output="x" * 200, wait_sec=0)["state"] == "output_held"


def test_the_model_reads_a_persons_reason_and_never_that_of_a_rule(api_tenant: ApiTenant, job: str) -> None:
    """`question` asks a person whatever the policy says."""
    denied = submit(api_tenant.http, f"rule-{job}", "job.order.delete")
    assert denied["state"] == "denied"
    assert "30 days" not in denied["message"]
    assert submit(api_tenant.http, job, "job.order.read", question="May I?", wait_sec=0)["state"] == "waiting"
    api_tenant.deny(job, "ask sales first")
    assert "ask sales first" in post(api_tenant.http, job, "start")["message"]


def test_a_reviewers_question_is_answered(api_tenant: ApiTenant, job: str) -> None:
    """A second answer is refused."""
    submit(api_tenant.http, job, "job.refund.pay", wait_sec=0)
    api_tenant.ken.ask(api_tenant.request(job).request_id, "Which order?")
    until(lambda: api_tenant.http.get(f"/v1/jobs/{job}?wait_sec=0").json()["reviewer_question"] == "Which order?")
    assert post(api_tenant.http, job, "answer", answer="o-7")["reviewer_question"] is None
    until(lambda: "o-7" in str(api_tenant.request(job)))
    assert post(api_tenant.http, job, "answer", answer="o-8")["code"] == "no_question"


def test_a_job_can_be_withdrawn_until_it_starts(api_tenant: ApiTenant, job: str) -> None:
    """While it waits, and after its approval."""
    submit(api_tenant.http, f"waits-{job}", "job.refund.pay", wait_sec=0)
    ready(api_tenant, f"ready-{job}")
    for item in (f"waits-{job}", f"ready-{job}"):
        assert api_tenant.http.delete(f"/v1/jobs/{item}").json()["state"] == "withdrawn"
        assert post(api_tenant.http, item, "start")["state"] == "withdrawn"
    submit(api_tenant.http, job, "job.order.read")
    assert api_tenant.http.delete(f"/v1/jobs/{job}").json()["code"] == "too_late"


@pytest.mark.parametrize(("then", "ends"), [("resume", "permitted"), ("revoke", "withdrawn")])
def test_an_operator_stops_a_job_between_approval_and_start(
    api_tenant: ApiTenant, job: str, then: str, ends: str
) -> None:
    """The agent API applies pauses and revocations as a worker does."""
    ready(api_tenant, job)
    command(api_tenant, "pause", job)
    assert post(api_tenant.http, job, "start", wait_sec=0)["state"] == "paused"
    command(api_tenant, then, job)
    assert post(api_tenant.http, job, "start")["state"] == ends


def test_no_permission_is_taken_for_a_caller_who_hung_up(api_tenant: ApiTenant, job: str) -> None:
    """The job is not lost: the next call gets it."""
    body = json.dumps({"job_id": job, "topic": "job.refund.pay"})
    with socket.create_connection(("127.0.0.1", api_tenant.http.base_url.port or 0)) as caller:
        head = (
            f"POST /v1/jobs HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {api_tenant.token}\r\n"
            f"Content-Length: {len(body)}"
        )
        caller.sendall(f"{head}\r\n\r\n{body}".encode())
        api_tenant.request(job)
    api_tenant.approve(job)
    assert state(api_tenant.http, job) == "ready"
    assert post(api_tenant.http, job, "start", wait_sec=1)["state"] == "permitted"


def test_one_action_seen_twice_is_one_job(api_tenant: ApiTenant, job: str) -> None:
    """A hook and a proxy give the same claim. With other arguments it is another job."""
    submit(api_tenant.http, job, "job.order.read", claim=job)
    same = submit(api_tenant.http, f"{job}-2", "job.order.read", claim=job, payload={"id": job, "amount": 9})
    assert (same["job_id"], same["state"]) == (job, "permitted")
    assert submit(api_tenant.http, f"{job}-3", "job.order.read", claim=job)["job_id"] == f"{job}-3"


def test_two_apis_give_one_permission_and_a_killed_one_loses_nothing(api_tenant: ApiTenant, job: str) -> None:
    """Eight calls race at two API instances.

    One API is killed before the report, and starts again with a damaged index.
    """
    with (
        api_tenant.other_api("second") as (url, _),
        api_tenant.client(api_tenant.token, url) as second,
        ThreadPoolExecutor(8) as calls,
    ):
        ready(api_tenant, job)
        assert state(second, job) == "ready"
        instances = [api_tenant.http, second] * 4
        states = list(
            calls.map(lambda n: post(instances[n], job, "start", claim=f"{job}{n}", wait_sec=0)["state"], range(8))
        )
    assert sorted(states) == ["permitted", *["running"] * 7]
    for path in (api_tenant.settings.run_dir / "state" / "api" / "second").iterdir():
        path.write_bytes(b"damaged" * 1_000)
    with api_tenant.other_api("second") as (url, _), api_tenant.client(api_tenant.token, url) as second:
        assert post(second, job, "start", wait_sec=0)["state"] == "running"
        assert post(second, job, "start", claim=f"{job}{states.index('permitted')}")["state"] == "permitted"
        assert post(second, job, "output", output="paid")["output"] == "paid"
    assert state(api_tenant.http, job) == "succeeded"


def test_an_index_that_is_damaged_under_a_running_api_is_rebuilt(api_tenant: ApiTenant, job: str) -> None:
    """A call that finds the damage waits for the rebuild. The job is never unknown, and is not permitted again."""
    settings = api_tenant.settings
    name = f"{settings.tenant}.{choose_partition(b'bot', settings.partitions)}.sqlite"
    path = settings.run_dir / "state" / "api" / "third" / name
    ready(api_tenant, job)
    assert post(api_tenant.http, job, "start", claim=job)["state"] == "permitted"

    def ask_again(http: httpx2.Client) -> str:
        answer = post(http, job, "start", wait_sec=0)
        return "" if answer.get("code") == "unavailable" else str(answer.get("state", answer))

    with api_tenant.other_api("third") as (url, process), api_tenant.client(api_tenant.token, url) as third:
        damage_sqlite(path, "UPDATE entries SET record = x'c1'")
        assert (until(lambda: ask_again(third)), process.exit_code) == ("running", None)
    damage_sqlite(path, garbage)
    with api_tenant.other_api("third") as (url, _), api_tenant.client(api_tenant.token, url) as third:
        assert ask_again(third) == "running"
    assert [copy.name for copy in path.parent.glob("*.damaged")] == [f"{path.name}.damaged"]


def test_no_agent_reaches_the_job_of_another(api_tenant: ApiTenant, job: str) -> None:
    """It gets the answers for a job that does not exist, and may use the same id for its own."""
    ready(api_tenant, job)
    tries: list[Any] = [("GET", "", None), ("DELETE", "", None), ("POST", "/start", {})]
    tries += [("POST", "/output", {"output": 1}), ("POST", "/answer", {"answer": 1})]
    with api_tenant.client(api_tenant.new_token("other")) as other, ThreadPoolExecutor(10) as calls:
        asked = [
            (name, calls.submit(other.request, method, f"/v1/jobs/{name}{path}", json=body))
            for name in (job, "j-nobodys")
            for method, path, body in tries
        ]
        answers = {(future.result().status_code, future.result().text.replace(name, "")) for name, future in asked}
        assert [status for status, _ in answers] == [404]
        assert submit(other, job, "job.order.delete")["state"] == "denied"
    assert state(api_tenant.http, job) == "ready"


@pytest.fixture
def as_operator(api_tenant: ApiTenant, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in api_tenant.tenant.environment.items():
        monkeypatch.setenv(name, value)


@pytest.mark.usefixtures("as_operator")
def test_a_token_is_renewed_and_revoked(api_tenant: ApiTenant, job: str, capsys: pytest.CaptureFixture[str]) -> None:
    """Also for a call that waits already. No file holds the token."""
    old = api_tenant.client(api_tenant.new_token("other"))
    assert run(["agents", "token", "other", "--replace"]) == 0
    printed = dict(line.split("=") for line in capsys.readouterr().out.splitlines())
    new = api_tenant.client(printed["SLUICEGATE_TOKEN"], printed["SLUICEGATE_URL"])
    until(lambda: new.get("/v1/tools").is_success)
    assert old.get("/v1/tools").status_code == 401
    with ThreadPoolExecutor() as calls:
        waiting = calls.submit(new.post, "/v1/jobs", json={"job_id": job, "topic": "job.refund.pay"})
        api_tenant.request(job)
        assert run(["agents", "token", "other", "--revoke"]) == 0
        until(lambda: new.get("/v1/tools").status_code == 401)
        api_tenant.approve(job)
        assert waiting.result().status_code == 401
    assert state(api_tenant.client(api_tenant.new_token("other")), job) == "ready"
    files = [path for name in ("api", "keys", "logs") for path in (api_tenant.settings.run_dir / name).rglob("*")]
    assert not any(printed["SLUICEGATE_TOKEN"].encode() in path.read_bytes() for path in files if path.is_file())


@pytest.mark.usefixtures("as_operator")
def test_an_agent_has_several_tokens(api_tenant: ApiTenant, capsys: pytest.CaptureFixture[str]) -> None:
    """A second one leaves the first valid. Each is listed, and can be revoked alone."""
    first = api_tenant.client(api_tenant.new_token("other"))
    assert run(["agents", "token", "other", "--expires=1d", "--json"]) == 0
    assert run(["agents", "token", "other", "--list", "--json"]) == 0
    issued, listed = map(json.loads, capsys.readouterr().out.splitlines())
    second = api_tenant.client(issued["token"])
    until(lambda: second.get("/v1/tools").is_success)
    assert first.get("/v1/tools").is_success
    assert [token["expires_at_ms"] for token in listed["tokens"]] == [None, issued["expires_at_ms"]]
    assert run(["agents", "token", "other", "--revoke", "--id", "0" * 12]) == 2
    assert run(["agents", "token", "other", "--revoke", "--id", listed["tokens"][0]["id"]]) == 0
    until(lambda: first.get("/v1/tools").status_code == 401)
    assert second.get("/v1/tools").is_success


@pytest.mark.usefixtures("as_operator")
def test_a_token_for_a_user_has_its_own_jobs(api_tenant: ApiTenant, capsys: pytest.CaptureFixture[str]) -> None:
    """The real gate accepts the agent API's word for the user. Revoking that user's tokens leaves the others valid."""
    assert run(["agents", "token", "bot", "--user", "ann", "--json"]) == 0
    ann = api_tenant.client(json.loads(capsys.readouterr().out)["token"])
    until(lambda: ann.get("/v1/tools").is_success)
    assert submit(ann, "of-ann", "job.refund.pay", wait_sec=0, on_behalf_of="bob")["state"] == "waiting"
    assert api_tenant.request("of-ann").on_behalf_of == "ann"
    assert api_tenant.http.delete("/v1/jobs/of-ann").json()["code"] == "unknown_job"
    assert ann.delete("/v1/jobs/of-ann").json()["state"] == "withdrawn"
    assert run(["agents", "token", "bot", "--user", "ann", "--revoke"]) == 0
    until(lambda: ann.get("/v1/tools").status_code == 401)
    assert api_tenant.http.get("/v1/tools").is_success


def test_a_token_from_before_the_first_start_works_after_it(
    api_tenant: ApiTenant, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """`agents add` needs no running Kafka, and prints the token once."""
    monkeypatch.chdir(tmp_path)
    shutil.copytree(POLICIES, "policies")
    assert run(["agents", "add", "other", "--json"]) == run(["agents", "add", "other", "--json"]) == 0
    first, second = map(json.loads, capsys.readouterr().out.splitlines())
    assert "token" not in second
    shutil.copytree(".sluicegate/api", api_tenant.settings.run_dir / "api", dirs_exist_ok=True)
    publish_pending_tokens(api_tenant.settings, "operator")
    until(lambda: api_tenant.client(first["token"]).get("/v1/tools").is_success, wait_sec=10)


def test_a_token_revoked_while_up_restarts_kafka_ends_when_kafka_is_back(api_tenant: ApiTenant) -> None:
    """The command found no Kafka, and the next `up` may be months away."""
    http = api_tenant.client(api_tenant.new_token("other"))
    write_private(api_tenant.settings.run_dir / "api" / "waiting" / "other", b"")
    until(lambda: http.get("/v1/tools").status_code == 401, wait_sec=10)


@pytest.mark.usefixtures("as_operator")
def test_a_stop_does_not_claim_to_know_what_agents_run(capsys: pytest.CaptureFixture[str]) -> None:
    """They send no heartbeats."""
    assert run(["control", "pause", "job:bot/none", "--stop-running", "--json"]) == 0
    assert "runs itself" in json.loads(capsys.readouterr().out)["note"]


def test_actions_are_listed_as_tools(api_tenant: ApiTenant) -> None:
    """With their schemas, and who runs them."""
    actual = api_tenant.http.get("/v1/tools").json()
    tool = next(tool for tool in actual["tools"] if tool["topic"] == "job.order.read")
    assert (tool["name"], tool["description"], tool["run_by"]) == ("order_read", "Look up an order", "agent")
    assert tool["input_schema"]["required"] == ["id"]
    assert ("job.worker.*", "worker") in [(pattern["topic"], pattern["run_by"]) for pattern in actual["patterns"]]


def test_an_expensive_payload_and_output_are_read_outside_the_steps(api_tenant: ApiTenant, job: str) -> None:
    """The next test shows that `verify` recomputes both."""

    def send(path: str, **body: Any) -> Any:
        """Return None if a step needs more than ten seconds. The API then asks its caller to repeat the call."""
        answer = api_tenant.http.post(path, json={**body, "wait_sec": 50})
        return None if answer.status_code == 503 else answer.raise_for_status().json()

    status = until(lambda: send("/v1/jobs", job_id=job, topic="job.plain.read", payload=[0] * 60_000))
    assert status["state"] == "permitted"
    status = until(lambda: send(f"/v1/jobs/{job}/output", output=[REDACTED, *[0] * 60_000]))
    assert (status["state"], status["output"][0]) == ("succeeded", "[REDACTED]")
    for step in ("gate", "outputs"):
        assert "is read outside the step" in (api_tenant.settings.run_dir / "logs" / f"{step}.0.log").read_text()


def test_only_the_gate_can_say_that_there_is_no_job_to_withdraw(api_tenant: ApiTenant, job: str) -> None:
    """The agent API does not know a job whose intent waits behind an expensive payload."""
    assert api_tenant.http.delete(f"/v1/jobs/{job}").status_code == 404
    events = [CODEC.decode(record.value) for record in read_log(api_tenant.settings, only=["job.decisions"]).records]
    assert job in [event.job_id for event in events if isinstance(event, NotWithdrawn)]


def test_a_job_can_name_its_parents(api_tenant: ApiTenant, job: str) -> None:
    """The gate looks for a parent by way of the desk, and denies the job if there is none."""

    def submit(job_id: str, *parents: str) -> str:
        body = {"job_id": job_id, "topic": "job.plain.read", "payload": {}, "parents": parents, "wait_sec": 30}
        state = api_tenant.http.post("/v1/jobs", json=body).raise_for_status().json()["state"]
        if state == "permitted":
            api_tenant.http.post(f"/v1/jobs/{job_id}/output", json={"output": "done"}).raise_for_status()
        return str(state)

    assert [submit(job), submit(f"{job}-2", job), submit(f"{job}-3", "none")] == ["permitted", "permitted", "denied"]


@pytest.mark.usefixtures("as_operator")
def test_the_log_of_these_tests_verifies() -> None:
    """Jobs through the agent API are in the log like any other."""
    assert run(["verify"]) == 0
