"""Lookups, outbound review and scanners for tools that the agent runs itself, against a whole running tenant."""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import secrets
import subprocess
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import httpx2
import pytest

from sluicegate.adapters import AsyncClient, Client, LookupCall, facts
from sluicegate.adapters.client import new_id
from sluicegate.api.status import MESSAGES
from tests.support.adapters.conformance_typescript import make_shared_project
from tests.support.adapters.hook_events import send_event
from tests.support.adapters.shop import KINDS, Shop, shop
from tests.support.fixtures.api import REDACTED, WORKERS_TIER, ApiTenant
from tests.support.waiting import until

__all__ = ["shop"]
pytestmark = pytest.mark.kafka

OWN, CHECKED = "job.own.refund", "job.checked.refund"


@pytest.fixture
def api(api_tenant: ApiTenant) -> Iterator[Client]:
    with Client(api_tenant.url, api_tenant.token) as client:
        yield client


@pytest.fixture
def order() -> str:
    return f"o-{secrets.token_hex(4)}"


def look_up(call: LookupCall) -> dict[str, Any]:
    return {"amount_usd": Decimal(call.payload["amount"]), "tier": "gold"}


def submit(http: httpx2.Client, order: str, amount: int = 20, **fields: Any) -> Any:
    body = {"job_id": order, "topic": OWN, "payload": {"order": order, "amount": amount}, "wait_sec": 0}
    return http.post("/v1/jobs", json=body | {"claim": order, "can_look_up": True} | fields).json()


def start(http: httpx2.Client, order: str, wait_sec: float = 0) -> Any:
    return http.post(f"/v1/jobs/{order}/start", json={"claim": order, "wait_sec": wait_sec}).json()


def supply(http: httpx2.Client, status: Any, **answer: Any) -> Any:
    body = {"lookup_id": status["lookup"]["lookup_id"], **answer}
    return http.post(f"/v1/jobs/{status['job_id']}/facts", json=body).json()


# --- the application answers


@pytest.mark.parametrize("kind", KINDS)
def test_a_resumed_run_looks_up_the_edited_call(api_tenant: ApiTenant, shop: Shop, kind: str) -> None:
    """Each `go` makes a new adapter, as another process would. The tool reads the facts of the second answer."""
    asked: list[int] = []

    def lookup(call: LookupCall) -> dict[str, Any]:
        asked.append(call.payload["amount"])
        assert call.timeout_sec <= 600, "after an approval, the function must not get the hour of its application"
        return look_up(call)

    run = shop.run(kind, OWN, lambda: json.dumps(facts()))
    run.lookup = lookup
    assert (run.go(), asked, shop.paid) == (None, [900], [])
    api_tenant.approve(shop.order, edits={"amount": 600})
    assert '{"amount_usd": 600, "tier": "gold"}' in run.go()
    assert (asked, shop.paid) == ([900, 600], [600])


@pytest.mark.parametrize("kind", KINDS[1:])
def test_a_run_stays_parked_if_its_facts_have_become_worse(api_tenant: ApiTenant, shop: Shop, kind: str) -> None:
    """The OpenAI Agents SDK cannot park a call that it has resumed, so `resume` must find that out."""
    amounts = iter([900, 950, 950])
    run = shop.run(kind, OWN)
    run.lookup = lambda _: {"amount_usd": next(amounts), "tier": "gold"}
    assert run.go() is None
    job_id = api_tenant.request(shop.order).job_id
    api_tenant.approve(shop.order)
    until(lambda: api_tenant.http.get(f"/v1/jobs/{job_id}?wait_sec=0").json()["lookup"])
    assert (run.go(wait_sec=0), shop.paid) == (None, [])
    api_tenant.approve(shop.order)
    assert (run.go(), shop.paid) == ("paid", [900])


def test_both_clients_take_plain_and_async_lookups(api_tenant: ApiTenant, api: Client) -> None:
    """The model's text has no facts, and the caller's user is only a claim."""
    users: list[Any] = []

    async def look_up_async(call: LookupCall) -> dict[str, Any]:
        users.append((call.on_behalf_of, call.is_user_authenticated))
        return look_up(call)

    async def read_tier(_: Any) -> Any:
        return facts()["tier"]

    async def call_async(function: Any) -> Any:
        async with AsyncClient(api_tenant.url, api_tenant.token) as client:
            client.lookup("job.own.*")(function)
            return await client.call(OWN, {"amount": 20}, read_tier, wait_sec=0)

    api.lookup(OWN)(look_up_async)
    status = api.call(OWN, {"amount": 20}, lambda _: "paid", wait_sec=0, on_behalf_of="ann")
    assert (status.text, status.facts, users) == ("paid", None, [("ann", False)])
    assert [asyncio.run(call_async(function)).text for function in (look_up, look_up_async)] == ["gold", "gold"]


@pytest.mark.parametrize("answer", [KeyError("ann's record"), {"amount_usd": "20", "tier": "gold"}, {"tier": object()}])
def test_a_person_decides_after_a_failed_lookup(api_tenant: ApiTenant, api: Client, order: str, answer: Any) -> None:
    """The model reads nothing about the error."""

    @api.lookup(OWN)
    def lookup(_: LookupCall) -> Any:
        if isinstance(answer, Exception):
            raise answer
        return answer

    status = api.call(OWN, {"order": order}, lambda _: facts()["amount_usd"] is None, wait_sec=0)
    assert status.text == MESSAGES["waiting"]
    api_tenant.approve(order)
    assert api.resume(status.job_id, lambda _: facts()["amount_usd"] is None).output is True


def test_typescript_looks_up_and_resumes_in_another_process(api_tenant: ApiTenant, order: str) -> None:
    """The wrapper for the AI SDK begins each call, and the plain client resumes one."""

    def run(**script: Any) -> str:
        folder, environment = Path(make_shared_project().name), os.environ | api_tenant.environment
        command = ["node", "lookups.js", json.dumps(script)]
        return subprocess.check_output(command, cwd=folder, env=environment, text=True, timeout=60)

    assert run(input={"order": order, "amount": 20}) == "paid 20 on 20 gold\n"
    waiting = run(input={"order": order, "amount": 900}, fails=True)
    assert (waiting.startswith(MESSAGES["waiting"]), "database" in waiting) == (True, False)
    api_tenant.approve(order)
    job_id = waiting.split()[-1]
    assert run(jobId=job_id, fails=True) == "paid 900 on null null\n"


def test_an_instance_that_starts_later_asks_and_accepts_the_answer(api_tenant: ApiTenant, order: str) -> None:
    """It learns of the question from the log. Only the first answer to each question counts."""
    http = api_tenant.http
    first = submit(http, order, 900)
    assert (first["state"], first["lookup"]["facts"]) == ("checking", {"amount_usd": "number", "tier": "text"})
    assert supply(http, first, facts={"amount_usd": 900, "tier": "gold"})["state"] == "waiting"
    api_tenant.approve(order)
    with api_tenant.other_api("facts") as (url, _), api_tenant.client(api_tenant.token, url) as other:
        second = start(other, order, 10)
        assert supply(other, first, facts={"amount_usd": 1, "tier": "old"})["state"] == "checking"
        supply(other, second, facts={"amount_usd": 800, "tier": "new"})
    supply(http, second, facts={"amount_usd": 2, "tier": "late"})
    assert start(http, order)["facts"] == {"amount_usd": 800, "tier": "new"}


def test_only_the_jobs_own_caller_can_answer(api_tenant: ApiTenant, order: str) -> None:
    """Neither another agent nor the agent's token without this user reaches the job."""
    other = api_tenant.client(api_tenant.new_token("other"))
    token = secrets.token_hex(16)
    api_tenant.operator.set_token("bot", hashlib.sha256(token.encode()).hexdigest(), user="ann")
    with other, api_tenant.client(token) as ann:
        until(lambda: ann.get("/v1/tools").is_success)
        status, answer = submit(ann, order), {"amount_usd": 20, "tier": "gold"}
        assert (status["lookup"]["on_behalf_of"], status["lookup"]["is_user_authenticated"]) == ("ann", True)
        assert [supply(http, status, facts=answer)["code"] for http in (other, api_tenant.http)] == ["unknown_job"] * 2
        assert ann.delete(f"/v1/jobs/{order}").json()["state"] == "withdrawn"


def test_a_paused_job_gets_no_lookup_and_a_revoked_one_ends(api_tenant: ApiTenant, order: str) -> None:
    """The gate has asked before the commands. After an approval, it would wait an hour for the answer."""
    http = api_tenant.http
    supply(http, submit(http, order, 900), facts={"amount_usd": 900, "tier": "gold"})
    api_tenant.approve(order)
    assert start(http, order, 10)["lookup"]
    api_tenant.operator.command("pause", f"job:bot/{order}", None)
    assert until(lambda: (status := start(http, order))["state"] == "paused" and status)["lookup"] is None
    api_tenant.operator.command("revoke", f"job:bot/{order}", None)
    until(lambda: start(http, order)["state"] == "withdrawn")


# --- callers that cannot answer


def test_without_a_function_a_person_decides_and_the_job_runs(api_tenant: ApiTenant, api: Client, order: str) -> None:
    """The MCP proxy is such a client. Facts in the arguments do not count."""
    status = api.call(OWN, {"order": order, "amount_usd": 1, "tier": "gold"}, lambda _: facts(), wait_sec=0)
    assert status.state == "waiting"
    api_tenant.approve(order)
    assert api.resume(status.job_id, lambda _: facts(), wait_sec=8).output == {"amount_usd": None, "tier": None}


def test_an_approved_call_at_mcp_runs_without_facts(api_tenant: ApiTenant, order: str) -> None:
    """Neither of its two lookups waits for an application."""
    params = {"name": "remote_refund", "arguments": {"order": order}}
    message = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
    accept = {"Accept": "application/json, text/event-stream"}
    with api_tenant.http.stream("POST", "/mcp", json=message, headers=accept):
        job_id = api_tenant.request(order).job_id
        api_tenant.approve(order)
        assert api_tenant.http.get(f"/v1/jobs/{job_id}?wait_sec=8").json()["state"] == "succeeded"


def test_a_hook_waits_for_a_worker_and_cannot_answer_itself(api_tenant: ApiTenant, order: str) -> None:
    """Its own `--wait` is a second, which a failing lookup outlasts."""

    def call(tool: str) -> str:
        event = {"session_id": order, "cwd": "/p", "tool_name": f"mcp__hooked__{tool}", "tool_use_id": new_id()}
        body = event | {"hook_event_name": "PreToolUse", "tool_input": {"order": order, "amount": 20}}
        return json.dumps(send_event(api_tenant, "codex", "PreToolUse", body))

    assert "deny" not in call("checked")
    assert "waits for a person" in call("refund")
    api_tenant.approve(order)
    until(lambda: "deny" not in call("refund"))


# --- a worker answers


@pytest.mark.parametrize("kind", KINDS)
def test_no_adapter_parks_a_run_for_a_workers_lookup(shop: Shop, kind: str) -> None:
    """Their `wait_sec` is 0. The tool gets none of the worker's facts."""
    run = shop.run(kind, CHECKED, lambda: f"paid on {facts()}")
    run.arguments["amount"] = 20
    assert run.go() == "paid on {}"


def test_the_limit_is_checked_against_the_looked_up_amount(api: Client) -> None:
    """The worker's amount is 0.4321 USD more than the payload's, and the limit is 100 USD."""
    ran: list[Any] = []
    assert api.call(CHECKED, {"amount": 99}, ran.append, wait_sec=0).ok
    assert api.call(CHECKED, {"amount": 100}, ran.append, wait_sec=0).has_run is False
    assert api.call(CHECKED, {"amount": 101}, ran.append, wait_sec=0, enforces=["max_amount_usd"]).ok
    assert ran == [{"amount": 99}, {"amount": 101}]


def test_no_response_has_a_value_that_a_worker_has_looked_up(api_tenant: ApiTenant, order: str) -> None:
    """The job is held, approved, run and read again."""
    http = api_tenant.http
    answers = [submit(http, order, 900, topic=CHECKED, user_can_confirm=True)]
    api_tenant.approve(order)
    answers += [start(http, order, 10), http.post(f"/v1/jobs/{order}/output", json={"output": "paid"}).json()]
    assert [answer["state"] for answer in answers] == ["waiting", "permitted", "succeeded"]
    text = json.dumps([*answers, http.get(f"/v1/jobs/{order}").json()]).replace(order, "")
    assert [value for value in ("900.4", "4321", WORKERS_TIER) if value in text] == []


@pytest.mark.parametrize(("body", "state"), [("Hi", "succeeded"), (REDACTED, "waiting"), ("Try Globex", "waiting")])
def test_a_letter_is_read_before_the_tool_sends_it(api: Client, body: str, state: str) -> None:
    """The built-in detectors find the card, and the worker's scanner finds the rival."""
    sent: list[Any] = []
    status = api.call("job.checked.mail", {"body": body}, sent.append, wait_sec=0)
    assert (status.state, len(sent)) == (state, state == "succeeded")
    api.withdraw(status.job_id)


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        ({"account": "acme"}, '{"account": "acme"}'),
        ("Try Globex", "Try [REDACTED]"),
        ({"account": "initech"}, MESSAGES["output_held"]),
        ("Try Globex. " * 80_000, MESSAGES["output_held"]),
    ],
    ids=["own", "finding", "other customer", "reviewed by the API"],
)
def test_the_model_reads_a_result_only_after_its_scan(api: Client, output: Any, expected: str) -> None:
    """No scanner can read an output that is too large for the log, so that one is held."""
    assert api.call("job.checked.search", {}, lambda _: output, wait_sec=0).text == expected


def test_a_call_waits_for_a_scanner_that_outlasts_its_report(api_tenant: ApiTenant) -> None:
    """The report is confirmed, although review has not ended. With `retry_sec=0` a 503 would be an error."""
    with Client(api_tenant.url, api_tenant.token, retry_sec=0) as api:
        assert api.call("job.checked.slow", {}, lambda _: "found", wait_sec=0).text == MESSAGES["output_held"]
