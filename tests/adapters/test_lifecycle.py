"""The rules for a tool call, one test for each, at every entry point with its real client.

The rules are the table in `docs/reference/tool-calls.md`, which also says which client cannot express which rule.
A rule that the agent API implements for all clients is tested there and at a few other entry points. The campaign tests
it at all of them.
"""

from __future__ import annotations

import asyncio
import base64
import json
import os
import secrets
import shutil
import sys
import uuid
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch

import agents
import httpx2
import pytest
from agents.mcp import MCPServerStdio, MCPServerStreamableHttp

from sluicegate.adapters import Client
from sluicegate.adapters.mcp.callers import Patience
from sluicegate.adapters.tools import name_conversation
from sluicegate.admin.policy_folder import write_texts
from sluicegate.api import status
from sluicegate.clients.desk.request import Request
from sluicegate.clients.operator import Operator
from sluicegate.clients.reviewer import Reviewer
from sluicegate.schemas.tool_definitions import definition_text
from sluicegate.worker import consumer
from sluicegate.worker.mcp_handler import McpHandler
from sluicegate.worker.partition_state import WAITING_MAX
from sluicegate.worker.runtime import Worker
from tests.support.adapters.conformance import make_png
from tests.support.adapters.entry_points import ENTRY_POINTS, SERVER, McpEndpoint, StartedCall, Use, open_entry_points
from tests.support.adapters.lifecycle_tool import NAMES, SECRET, pay
from tests.support.adapters.mcp_proxy import SLUICEGATE
from tests.support.adapters.scripted_openai import Caller
from tests.support.cli_runner import Cli
from tests.support.effort import pick_cases
from tests.support.fixtures.api import POLICIES, REDACTED, ApiTenant
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.up import running_up
from tests.support.waiting import until

pytestmark = pytest.mark.kafka

WITHOUT_IDS: Final = ("http", "gated", "proxy", "mcp")
"""Where a call need not have an id of the caller's own. Everywhere else, the framework gives each call one."""
everywhere = pytest.mark.parametrize("entry", ENTRY_POINTS)
IBAN: Final = "DE89370400440532013000"
FILES: Final = {
    "actions.yaml": f"""
actions:
  - {{ topics: [job.shop.remote], run_by: worker }}
  - {{ topics: ["job.shop.*"], run_by: agent, audience: customer }}
  - {{ topics: {[f"job.box.{name}" for name in NAMES]}, audience: customer }}
  - {{ topics: [job.late.read], pool: late }}
  - {{ topics: [job.refund.find, job.refund.send] }}
  - {{ topics: [job.kept.read], pool: late, tool_definition: {json.dumps(definition_text({"name": "read"}))} }}
  - {{ topics: [job.shop.visit], targets: {{ how: text }}, request_from: [adapter] }}
""",
    "rules.yaml": """
rules:
  - { id: pay, match: { topics: ["job.*.pay"] }, decision: require_approval, reason: It pays, editable: [amount] }
  - { id: unnamed, match: { topics: ["job.*.visit"], risk_tags: [unknown_target] }, decision: deny }
  - { id: few, match: { topics: ["job.*.export"] }, decision: allow_with_constraints,
      constraints: { max_affected_rows: 10 } }
  - { id: rest, match: { topics: ["job.*.read", "job.*.visit", "job.*.remote"] }, decision: allow }
  - { id: refund, match: { topics: [job.workflow.refund, "job.refund.*"] }, decision: allow }
""",
    "refund.yaml": """
name: refund
trigger: refund.wanted
steps:
  find: { type: action, topic: job.refund.find }
  sign: { type: approval, reason: It pays, depends_on: [find] }
  send: { type: action, topic: job.refund.send, depends_on: [sign] }
""",
}


def at_the_api_and(*entries: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("entry", pick_cases(ENTRY_POINTS, "http", *entries))


def find_account(call: Any) -> dict[str, str]:
    """The first step of the workflow `refund`. It writes 1 to the ledger."""
    pay(call.payload["ledger"], 1, call.payload["how"])
    return {"iban": IBAN}


def send_refund(call: Any) -> dict[str, str]:
    """The last step of the workflow `refund`. It pays only to the real account."""
    assert call.payload["iban"] == IBAN
    return {"status": pay(call.payload["ledger"], call.payload["amount"], ""), "to": IBAN}


def use_own_policy(folder: Path) -> None:
    shutil.rmtree(folder)
    write_texts(folder, FILES | {name: (POLICIES / name).read_text() for name in ("agents.yaml", "reviewers.yaml")})


@pytest.fixture(scope="module")
def site(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiTenant]:
    with running_up(broker, kafka_dir, tmp_path_factory.mktemp("lifecycle"), "lifecycle", use_own_policy) as tenant:
        worker = Worker(tenant.settings())
        worker.handles("job.box.*", limits={"max_affected_rows": "amount"}, large_outputs=True)(
            McpHandler("box", SERVER, (), ())
        )
        worker.handles("job.shop.remote")(McpHandler("shop", SERVER, (), ()))
        worker.handles("job.refund.find")(find_account)
        worker.handles("job.refund.send")(send_refund)
        worker.start()
        try:
            with Operator(tenant.settings()) as operator, Reviewer(tenant.settings(), "ken") as ken:
                yield ApiTenant(tenant, operator, ken)
        finally:
            worker.stop()


@pytest.fixture(scope="module")
def start(site: ApiTenant, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str, Use], StartedCall]]:
    with open_entry_points(site.url, site.token, tmp_path_factory.mktemp("clients")) as start_call:
        yield start_call


class Chat:
    """A conversation at one entry point. All its calls write to one ledger, which also marks their requests."""

    def __init__(self, site: ApiTenant, start: Callable[[str, Use], StartedCall], entry: str, ledger: Path) -> None:
        self.site, self._start, self.entry, self.ledger = site, start, entry, ledger
        self.conversation_id = str(uuid.uuid4())

    def arguments(self, how: str = "") -> dict[str, Any]:
        return {"ledger": str(self.ledger), "amount": 900, "how": how}

    def call(self, tool: str, how: str = "", **changes: Any) -> StartedCall:
        use = Use(tool, self.arguments(how), self.conversation_id, self.site.url)
        return self._start(self.entry, use._replace(**changes))

    @property
    def runs(self) -> list[int]:
        return [int(line) for line in self.ledger.read_text().split()] if self.ledger.exists() else []

    def list_requests(self) -> list[Request]:
        return [request for request in self.site.ken.requests() if self.ledger.name in request.payload]

    def await_requests(self, count: int) -> list[Request]:
        until(lambda: len(self.list_requests()) == count, lambda: str(self.list_requests()))
        return self.list_requests()

    def approve(self, request: Request, **more: Any) -> None:
        assert self.site.ken.approve(request.request_id, "looks right", **more).status == "accepted"

    def deny(self, request: Request) -> None:
        assert self.site.ken.deny(request.request_id, "not this order").status == "accepted"

    def let_finish(self) -> None:
        Path(f"{self.ledger}.go").touch()


@pytest.fixture
def chat(
    site: ApiTenant, start: Callable[[str, Use], StartedCall], entry: str, tmp_path: Path, monkeypatch: Any
) -> Chat:
    for name, value in site.environment.items():
        monkeypatch.setenv(name, value)
    return Chat(site, start, entry, tmp_path / secrets.token_hex(6))


@pytest.mark.parametrize("entry", WITHOUT_IDS)
def test_an_identical_call_joins_one_that_is_open(chat: Chat) -> None:
    """Both callers read the result, and the one that did not cause the run is told so."""
    first = chat.call("pay")
    (request,) = chat.await_requests(1)
    second = chat.call("pay")
    chat.call("read", arguments=chat.arguments() | {"amount": 1}).read()  # it takes longer than joining does
    chat.approve(request)
    assert ["paid" in read for read in (first.read(), second.read())] == [True, True]
    assert (chat.runs, chat.list_requests()) == ([1, 900], [])


@pytest.mark.parametrize("entry", WITHOUT_IDS[1:])
def test_a_retry_after_a_timeout_does_not_run_the_tool_again(chat: Chat) -> None:
    """A worker finishes the call, and the retry gets the result. A local tool is stopped, so its outcome is unknown."""
    first = chat.call("read", "wait")
    until(lambda: chat.runs)
    first.stop()
    retry = chat.call("read", "wait")
    if chat.entry != "mcp":
        assert status.MESSAGES["unknown"] in retry.read()
    chat.let_finish()
    assert (status.JOINED in retry.read(), chat.runs) == (True, [900])
    assert (chat.call("read", "wait").read(), chat.runs) == ("paid", [900, 900])


@everywhere
def test_identical_calls_with_ids_of_their_own_are_separate_jobs(chat: Chat) -> None:
    """Two intended payments are never merged."""
    chat.call("read", arguments=chat.arguments() | {"amount": 1}).read()  # so that there is a session to resume
    first = chat.call("pay", own_id=secrets.token_hex(8))
    chat.await_requests(1)
    second = chat.call("pay", own_id=secrets.token_hex(8))
    for request in chat.await_requests(2):
        chat.approve(request)
    assert ("paid" in first.read(), "paid" in second.read(), chat.runs) == (True, True, [1, 900, 900])


@at_the_api_and("gated", "mcp")
def test_an_identical_call_after_the_result_runs_again(chat: Chat) -> None:
    """A second `git status` must run, even if the agent sends no call id."""
    reads = [chat.call("read").read() for _ in range(2)]
    assert (reads[0] == reads[1], "paid" in reads[0], chat.runs) == (True, True, [900, 900])


@at_the_api_and("langchain")
def test_reviewers_see_a_duplicate_from_another_conversation(chat: Chat, capsys: pytest.CaptureFixture[str]) -> None:
    """Each of the two requests names the other."""
    first = chat.call("pay")
    chat.await_requests(1)
    second = chat.call("pay", conversation_id=str(uuid.uuid4()))
    requests = chat.await_requests(2)
    for request, other in (requests, requests[::-1]):
        with patch.dict(os.environ, chat.site.tenant.environment):  # a new process would take seconds
            assert other.request_id in Cli(capsys)("approvals", "show", request.request_id, "--as=ken").out
    chat.approve(requests[0])
    chat.deny(requests[1])
    assert ("paid" in first.read(), "denied" in second.read(), chat.runs) == (True, True, [900])


@everywhere
def test_a_cancelled_call_is_withdrawn(chat: Chat) -> None:
    """A job that has not started does not run after its user has cancelled the call."""
    call = chat.call("pay")
    (request,) = chat.await_requests(1)
    call.stop()
    chat.await_requests(0)
    assert chat.site.ken.approve(request.request_id, "too late").status == "refused"
    assert chat.runs == []


@at_the_api_and("proxy", "mcp", "typescript")
def test_the_model_is_told_what_a_reviewer_has_changed(chat: Chat) -> None:
    """The model must not believe that its own arguments ran."""
    call = chat.call("pay")
    chat.approve(chat.await_requests(1)[0], edits={"amount": 40})
    read = call.read()
    assert ("paid" in read, status.EDITED in read, '{"amount": 40}' in read, chat.runs) == (True, True, True, [40])


@pytest.mark.parametrize("entry", ["mcp"])
def test_an_edit_is_told_also_while_the_output_waits_for_review(chat: Chat) -> None:
    """The model read only that its call had run."""
    with Client() as client:
        job = client.submit("job.box.pay", chat.arguments("leak"), wait_sec=0)
        chat.approve(chat.await_requests(1)[0], edits={"amount": 40})
        until(lambda: client.wait(job.job_id, wait_sec=0).state == "output_held")
        notice = client.wait(job.job_id, wait_sec=0).notice
    (held,) = until(lambda: [request for request in chat.site.ken.requests() if request.kind == "output"])
    chat.site.ken.destroy(held.request_id, "a key")
    assert status.EDITED in (notice or "")


@at_the_api_and("hooks", "openai")
def test_a_denial_stands_for_the_conversation_and_a_later_reviewer_sees_it(chat: Chat) -> None:
    """Repeating a denied call in the same conversation asks nobody again."""
    first = chat.call("pay")
    chat.deny(chat.await_requests(1)[0])
    assert "not this order" in first.read()
    again = chat.call("pay", own_id=secrets.token_hex(8)).read()
    assert "has not run" in again
    assert "denied" in again
    elsewhere = chat.call("pay", conversation_id=str(uuid.uuid4()))
    (request,) = chat.await_requests(1)
    assert [(call.outcome, call.reason) for call in request.identical_calls] == [("denied", "not this order")]
    chat.deny(request)
    assert ("denied" in elsewhere.read(), chat.runs) == (True, [])


@at_the_api_and("mcp", "pydantic")
def test_a_refusal_a_failure_and_a_withheld_output_read_differently(chat: Chat) -> None:
    """An error of the tool itself arrives as it does without the gate. An unknown outcome has the next test."""
    refused = chat.call("export").read()
    assert ("has not run" in refused, "some effect" in refused, chat.runs) == (True, False, [])
    failed = chat.call("read", "fail").read()
    is_reported = "no such order" in failed or (chat.entry == "openai" and "An error occurred" in failed)
    assert (is_reported, "has not run" in failed) == (True, False)
    leaking = chat.call("read", "leak")
    (held,) = until(lambda: [request for request in chat.site.ken.requests() if request.kind == "output"])
    chat.site.ken.destroy(held.request_id, "a key")
    assert (status.WITHHELD in leaking.read(), SECRET in leaking.read(), chat.runs) == (True, False, [900, 900])


@at_the_api_and("proxy", "hooks")
def test_the_outcome_is_unknown_if_a_server_ends_during_the_call(chat: Chat) -> None:
    """The tool may have done its work before the server ended. Claude Code runs its servers itself."""
    assert status.MESSAGES["unknown"] in chat.call("read" if chat.entry == "hooks" else "remote", "crash").read()


@pytest.mark.parametrize("entry", ["http"])
def test_another_spelling_of_a_number_does_not_get_around_a_denial(chat: Chat) -> None:
    """`900.0` is the same amount as `900`."""
    first = chat.call("pay")
    chat.deny(chat.await_requests(1)[0])
    first.read()
    assert "denied" in chat.call("pay", arguments=chat.arguments() | {"amount": 900.0}).read()


@pytest.fixture(scope="module")
def other_url(site: ApiTenant) -> Iterator[str]:
    """An instance that shares nothing with the first one but the log."""
    with site.other_api("apart") as (url, _):
        yield url


@pytest.mark.parametrize("entry", pick_cases(sorted(ENTRY_POINTS.keys() - {"proxy", "mcp"}), "http", "hooks"))
def test_the_users_request_is_known_after_a_resume_and_at_another_instance(chat: Chat, other_url: str) -> None:
    """The user's request is in the log, not in the memory of one process."""
    place = secrets.token_hex(6)
    assert "paid" in chat.call("read", request=f"Later, visit {place} please").read()
    assert "paid" in chat.call("visit", place, url=other_url).read()
    assert "denied" in chat.call("visit", place, url=other_url, conversation_id=str(uuid.uuid4())).read()


@at_the_api_and("proxy")
def test_the_end_of_a_conversation_withdraws_only_its_own_jobs(chat: Chat) -> None:
    """The waiting jobs of other conversations stay."""
    own = chat.call("pay")
    chat.await_requests(1)
    other = chat.call("pay", conversation_id=str(uuid.uuid4()))
    chat.await_requests(2)
    with Client() as client:
        assert len(client.end_conversation(chat.conversation_id)) == 1
    assert status.MESSAGES["withdrawn"] in own.read()
    chat.deny(chat.await_requests(1)[0])
    assert "denied" in other.read()


def post_tool_call(chat: Chat, url: str, tool: str, how: str = "") -> str:
    """Call a tool at `/mcp` without naming a conversation, and return the raw response."""
    params = {"name": tool, "arguments": chat.arguments(how)}
    headers = {"Accept": "application/json, text/event-stream", "MCP-Protocol-Version": "2025-11-25"}
    with chat.site.client(chat.site.token, url) as http:
        request = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
        return http.post("/mcp", json=request, headers=headers).text


@pytest.mark.parametrize("entry", ["mcp"])
def test_a_cancellation_that_overtakes_its_call_still_cancels_it(chat: Chat) -> None:
    """A client sends the two over separate connections."""
    headers = {"Accept": "application/json, text/event-stream", "MCP-Protocol-Version": "2025-11-25"}
    params = {"name": "box_pay", "arguments": chat.arguments()}
    for message in (
        {"method": "notifications/cancelled", "params": {"requestId": "overtaken"}},
        {"method": "tools/call", "params": params, "id": "overtaken"},
    ):
        response = chat.site.http.post("/mcp", json={"jsonrpc": "2.0", **message}, headers=headers)
    assert ("has cancelled this call" in response.text, chat.list_requests()) == (True, [])


def test_only_the_repetition_of_a_cancelled_call_gets_its_handle_early() -> None:
    """A user who has stopped one call must be able to stop the next one, and a handle would leave its job open."""
    patience = Patience()
    patience.note_cancelled("call-aa-bb-000001", 5)
    assert (patience.limit("call-aa-bb-000002", 30), patience.limit("call-cc-bb-000001", 30)) == (2.5, 30)


@pytest.mark.parametrize("entry", ["mcp"])
def test_another_instance_knows_whether_a_killed_one_has_delivered_a_result(chat: Chat, other_url: str) -> None:
    """The retry of a call that was cut off joins it. A call after that result runs again, at any instance."""
    with chat.site.other_api("doomed") as (url, process), asyncio.Runner() as runner:
        cut_off = runner.get_loop().run_in_executor(None, post_tool_call, chat, url, "box_read", "wait")
        until(lambda: chat.runs)
        process.kill()
        with pytest.raises(httpx2.TransportError):
            runner.get_loop().run_until_complete(cut_off)
    chat.let_finish()
    assert (status.JOINED in post_tool_call(chat, other_url, "box_read", "wait"), chat.runs) == (True, [900])
    chat.call("read", arguments=chat.arguments() | {"amount": 1}).read()  # the record of the delivery precedes this job
    assert status.JOINED not in post_tool_call(chat, chat.site.url, "box_read", "wait")
    assert chat.runs == [900, 1, 900]


@pytest.mark.parametrize("entry", ["mcp"])
def test_a_cancellation_counts_although_the_instance_with_its_request_was_killed(chat: Chat) -> None:
    """The next instance does not know the request's id, so the payment stayed in the reviewer's queue."""
    with chat.site.other_api("doomed") as (url, process), asyncio.Runner() as runner:
        cut_off = runner.get_loop().run_in_executor(None, post_tool_call, chat, url, "box_pay")
        chat.await_requests(1)
        process.kill()
        with pytest.raises(httpx2.TransportError):
            runner.get_loop().run_until_complete(cut_off)
    cancellation = {"jsonrpc": "2.0", "method": "notifications/cancelled", "params": {"requestId": 1}}
    with chat.site.other_api("heir") as (url, _), chat.site.client(chat.site.token, url) as http:
        http.post("/mcp", json=cancellation, headers={"Accept": "application/json, text/event-stream"})
        chat.await_requests(0)


def run_openai_agent(chat: Chat, tool: str, how: str, retries: int) -> str:
    """Let an agent call a tool with the SDK's MCP client, which gives up after five seconds, and here retries."""
    options: dict[str, Any] = {"max_retry_attempts": retries, "retry_backoff_seconds_base": 0, "cache_tools_list": True}
    server: Any
    if chat.entry == "mcp":
        headers = {"Authorization": f"Bearer {chat.site.token}"}
        server = MCPServerStreamableHttp({"url": f"{chat.site.url}/mcp", "headers": headers}, **options)
    else:
        variables = chat.site.environment | {"XDG_STATE_HOME": str(chat.ledger.parent)}
        arguments = ["mcp", "--name=shop", "--", sys.executable, *SERVER[1:]]
        server = MCPServerStdio({"command": SLUICEGATE, "args": arguments, "env": variables}, **options)
    model = Caller(f"box_{tool}" if chat.entry == "mcp" else tool, json.dumps(chat.arguments(how)))

    async def run() -> None:
        # Only tool calls get the default timeout, because a slow machine may need longer to start a proxy.
        default_sec, server.client_session_timeout_seconds = server.client_session_timeout_seconds, 60
        async with server:
            await server.list_tools()
            server.session._session_read_timeout_seconds = default_sec
            await agents.Runner.run(agents.Agent("helper", model=model, mcp_servers=[server]), "go")

    asyncio.run(run())
    return str(model.read[-1])


@pytest.mark.parametrize("entry", ["mcp", "proxy"])
def test_the_retries_of_openai_agents_run_a_slow_tool_once(chat: Chat) -> None:
    """That client gives up after five seconds by default and repeats the call."""
    run_openai_agent(chat, "read", "wait", retries=2)
    chat.let_finish()
    assert until(lambda: chat.runs) == [900]


@pytest.mark.parametrize("entry", ["mcp", "proxy"])
def test_a_client_with_a_short_timeout_gets_a_handle_for_a_call_that_waits(chat: Chat) -> None:
    """Its first try is cancelled, and so withdrawn. The second one is answered in time."""
    assert "with the handle" in run_openai_agent(chat, "pay", "", retries=8)
    chat.deny(chat.await_requests(1)[0])


@pytest.mark.parametrize("entry", ["http"])
@pytest.mark.parametrize("waiting_max", [WAITING_MAX, 1], ids=["read", "backlog"])
def test_a_cancelled_job_does_not_run_when_its_worker_comes_later(
    chat: Chat, waiting_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The job has its grant already. The one after it runs. With a backlog, the worker has not read the withdrawal."""
    monkeypatch.setattr(consumer, "WAITING_MAX", waiting_max)
    site, ids = chat.site, [secrets.token_hex(6), secrets.token_hex(6)]
    with Client() as client:
        assert {client.submit("job.late.read", {}, job_id=job_id, wait_sec=0).state for job_id in ids} == {"queued"}
        site.http.post(f"/v1/jobs/{ids[0]}/cancel", json={"claim": "mine"})
        worker = Worker(site.settings, "late", handlers={"*": lambda _: "ran"})
        worker.start()
        try:
            assert [client.wait(job_id, wait_sec=60).state for job_id in ids] == ["withdrawn", "succeeded"]
        finally:
            worker.stop()


@pytest.mark.parametrize("entry", ["http"])
def test_a_retry_of_a_cancelled_job_runs_once_when_its_worker_comes(chat: Chat) -> None:
    """The retry joined the cancelled job, which was still queued, and so it never ran."""
    call = {
        "topic": "job.late.read",
        "payload": chat.arguments(),
        "correlation_id": chat.conversation_id,
        "wait_sec": 0,
    }
    job_id = chat.site.http.post("/v1/jobs", json=call | {"claim": "first-caller"}).json()["job_id"]
    chat.site.http.post(f"/v1/jobs/{job_id}/cancel", json={"claim": "first-caller"})
    assert chat.site.http.post("/v1/jobs", json=call | {"claim": "second-caller"}).json()["job_id"] == job_id
    worker = Worker(chat.site.settings, "late", handlers={"*": lambda call: pay(**call.payload)})
    worker.start()
    try:
        with Client() as client:
            assert (client.wait(job_id, wait_sec=60).state, chat.runs) == ("succeeded", [900])
    finally:
        worker.stop()


@pytest.mark.parametrize("entry", ["http"])
def test_the_end_of_a_frameworks_conversation_finds_its_queued_jobs(chat: Chat) -> None:
    """The log has only a hash of the framework's id. The answer used to list no job that waited for a worker."""
    with Client() as client:
        job = client.submit("job.late.read", {}, wait_sec=0, **name_conversation(chat.conversation_id))
        assert client.end_conversation(chat.conversation_id) == [job.job_id]
        worker = Worker(chat.site.settings, "late", handlers={"*": lambda _: "ran"})
        worker.start()
        try:
            assert client.wait(job.job_id, wait_sec=60).state == "withdrawn"
        finally:
            worker.stop()


@pytest.mark.parametrize("entry", ["http"])
def test_a_job_that_waits_for_its_conversations_process_can_be_cancelled(chat: Chat) -> None:
    """The jobs of a conversation run one after another. Those of another conversation do not wait for them."""
    worker = Worker(chat.site.settings, "late")
    worker.handles("*", keep_state_sec=60)(lambda call: pay(**call.payload))
    worker.start()
    try:
        with Client() as client:

            def submit(amount: int, conversation_id: str = chat.conversation_id) -> str:
                payload = chat.arguments("wait" if amount == 1 else "") | {"amount": amount}
                return client.submit("job.late.read", payload, correlation_id=conversation_id, wait_sec=0).job_id

            ids = [submit(1)]
            until(lambda: chat.runs)  # the grants are in different partitions, so a later one could start first
            ids += [submit(2), submit(3)]
            chat.site.http.post(f"/v1/jobs/{ids[1]}/cancel", json={"claim": "mine"})
            assert client.wait(ids[1], wait_sec=60).state == "withdrawn"
            assert client.wait(submit(4, "another"), wait_sec=60).state == "succeeded"
            chat.let_finish()
            assert (client.wait(ids[2], wait_sec=60).state, chat.runs) == ("succeeded", [1, 4, 3])
    finally:
        chat.let_finish()
        worker.stop()


@pytest.mark.parametrize("entry", ["http"])
def test_a_restarted_worker_knows_that_a_conversation_has_lost_its_state(chat: Chat) -> None:
    """Only the first call after the restart is told so, and a new conversation is not."""

    def ask_new_worker(*conversation_ids: str) -> list[Any]:
        worker = Worker(chat.site.settings, "late")
        worker.handles("*", keep_state_sec=60)(lambda call: call.has_lost_state)
        worker.start()
        try:
            with Client() as client:
                submit = partial(client.submit, "job.kept.read", wait_sec=55)
                return [submit({"n": secrets.token_hex(4)}, correlation_id=name).output for name in conversation_ids]
        finally:
            worker.stop()

    own = chat.conversation_id
    assert ask_new_worker(own, own) == [False, False]
    assert ask_new_worker(own, own, str(uuid.uuid4())) == [True, False, False]


def make_large_result(size_bytes: int, text: str = "") -> dict[str, Any]:
    picture = {"type": "image", "mimeType": "image/png", "data": base64.b64encode(make_png(size_bytes)).decode()}
    return {"content": [picture, {"type": "text", "text": f"a page {text}"}]}


def fetch_result(site: ApiTenant, url: str, file: Path, result: Any) -> Any:
    """Let the worker's server return a result, and return what the official client gets."""
    file.write_text(json.dumps(result))

    async def call() -> Any:
        endpoint = McpEndpoint(url, site.token, file.parent)
        async with endpoint.connected():
            got = await endpoint.call_until_done("box_read", {"result_file": str(file)}, {})
        return got.model_dump(by_alias=True, exclude_none=True)["content"]

    return asyncio.run(call())


LONG_TEXT: Final = "".join(f"line {number} of the report\n" for number in range(50_000))


@pytest.mark.parametrize(("size_bytes", "text"), [(20_000_000, ""), (10_000, LONG_TEXT)], ids=["picture", "text"])
def test_a_large_result_of_a_worker_arrives_at_any_instance(
    site: ApiTenant, other_url: str, tmp_path: Path, size_bytes: int, text: str
) -> None:
    """A result that exceeds a Kafka record is stored in parts, which every instance can read."""
    result = make_large_result(size_bytes, text)
    assert fetch_result(site, other_url, tmp_path / "result", result) == result["content"], "it differs"


def test_a_workers_error_result_arrives_whole(site: ApiTenant, tmp_path: Path) -> None:
    """It keeps its picture and the end of a long text, as it does through the proxy."""
    result = make_large_result(2_000, LONG_TEXT[:5_000]) | {"isError": True}
    assert fetch_result(site, site.url, tmp_path / "result", result) == result["content"]


@pytest.mark.parametrize("entry", ["mcp"])
def test_the_gate_learns_of_a_cancellation_that_comes_while_a_worker_runs_the_job(chat: Chat) -> None:
    """Otherwise the job could be repeated if its worker is lost."""

    def count() -> int:
        return chat.site.tenant.run("tail", "--no-follow", "--from-beginning", "--all", "--json").count("NotWithdrawn")

    before, call = count(), chat.call("read", "wait")
    until(lambda: chat.runs)
    call.stop()
    until(lambda: count() > before)
    chat.let_finish()


@pytest.mark.parametrize("text", [pytest.param("", marks=pytest.mark.campaign), LONG_TEXT], ids=["short", "long"])
def test_a_large_result_is_reviewed_and_can_be_erased(site: ApiTenant, tmp_path: Path, text: str) -> None:
    """The picture beside a redacted text still arrives. The log has its hash, and `verify` accepts all of it."""
    result = make_large_result(1_000_000, f"{text} card {REDACTED} end")
    picture, read, _ = fetch_result(site, site.url, tmp_path / "result", result)
    assert (picture == result["content"][0], read["text"][-25:].split()[-2:]) == (True, ["[REDACTED]", "end"])

    (tmp_path / "held").write_text(json.dumps(result := make_large_result(1_000_000, f"{text} key {SECRET}")))
    with Client(site.url, site.token) as client:
        job_id = client.submit("job.box.read", {"result_file": str(tmp_path / "held")}, wait_sec=0).job_id
        assert site.ken.release(site.request(job_id).request_id, "a test key", redacted=False).status == "accepted"
        assert (client.wait(job_id, wait_sec=60).output == result) is True
        site.tenant.run("erase", "--job", job_id, "--reason=asked to", "--yes")
        until(lambda: client.get(job_id, wait_sec=0).output is None, wait_sec=120)


def test_the_log_of_all_these_calls_verifies(site: ApiTenant) -> None:
    """`verify` reproduces every decision about joined, cancelled and denied calls."""
    site.tenant.run("verify")


@pytest.mark.parametrize("entry", [name for name in ENTRY_POINTS if name not in ("proxy", "hooks")])
def test_a_workflow_is_called_like_any_tool(chat: Chat) -> None:
    """The model waits for the run's approval, the real account is paid once, and the model reads a reviewed result."""
    call = chat.call("refund", namespace="workflow")
    (request,) = chat.await_requests(1)
    assert chat.runs == [1]
    chat.approve(request)
    read = call.read()
    assert ("paid" in read, "[REDACTED]" in read, IBAN in read, chat.runs) == (True, True, False, [1, 900]), read


@pytest.mark.parametrize("entry", ["mcp"])
def test_a_retry_after_a_timeout_joins_the_workflows_run(chat: Chat) -> None:
    """The cancellation of a client that times out does not stop a run whose step is with a worker."""
    first = chat.call("refund", "wait", namespace="workflow")
    until(lambda: chat.runs)
    first.stop()
    retry = chat.call("refund", "wait", namespace="workflow")
    chat.call("read", arguments=chat.arguments() | {"amount": 2}).read()  # it takes longer than the cancellation does
    chat.let_finish()
    chat.approve(chat.await_requests(1)[0])
    assert ("paid" in retry.read(), chat.runs) == (True, [1, 2, 900])


@at_the_api_and("mcp")
def test_a_cancelled_call_stops_a_workflow_that_waits_for_a_person(chat: Chat) -> None:
    """The request leaves the queue, so nobody can approve the payment any more."""
    call = chat.call("refund", namespace="workflow")
    chat.await_requests(1)
    call.stop()
    chat.await_requests(0)
    assert chat.runs == [1]
