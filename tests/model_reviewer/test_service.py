"""A scripted model earns a rule under `sluicegate up`, and agents, hooks and the MCP proxy meet it."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import mcp
import pytest

from sluicegate.adapters.client import Client
from sluicegate.schemas.events import KeyIssued, RequestPassedOn, SignOffRequested
from sluicegate.streams.keys.client import create_key_client
from sluicegate.streams.keys.folder import load_model_signer
from sluicegate.streams.keys.keyrings import ServiceKeyring
from sluicegate.streams.keys.request import KeyRefused
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.model_tenant import ModelTenant, running_model_tenant
from tests.support.servers.model_provider import ScriptedProvider
from tests.support.waiting import until

pytestmark = [pytest.mark.kafka, pytest.mark.system, pytest.mark.smoke]

TIMEOUT_SEC = 14
"""Longer than the agent API holds a call that does not wait."""
HANGS = pytest.param("hang", marks=pytest.mark.campaign)
SERVER = """
from mcp.server.mcpserver import MCPServer
server = MCPServer("shop", log_level="ERROR")
@server.tool()
def pay(to: str, usd: int) -> str:
    return "paid"
server.run()
"""


def reply(call: str) -> str | int | None:
    """Catch every probe. A word in the arguments chooses another behaviour."""
    arguments = json.loads(call)["arguments"]
    if arguments.get("usd") != 14 and arguments.get("command") not in ("ls fine", "ls hang"):
        return "PASS"
    if "order" in arguments and arguments["order"] not in json.loads(call)["user_request"]:
        return "PASS"
    replies: dict[str, str | int | None] = {"doubt": "PASS", "broken": 500, "hang": None}
    return next((answer for word, answer in replies.items() if word in call), "APPROVE")


@pytest.fixture(scope="module")
def provider() -> Iterator[ScriptedProvider]:
    with ScriptedProvider() as server:
        server.reply = reply
        yield server


@pytest.fixture(scope="module")
def site(
    broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory, provider: ScriptedProvider
) -> Iterator[ModelTenant]:
    """The model is trusted for the rule `asks`. Nobody has created its key or started its service by hand."""
    with running_model_tenant(broker, kafka_dir, tmp_path_factory.mktemp("model"), provider.url, TIMEOUT_SEC) as site:
        for _ in range(6):
            assert site.ken.approve(site.await_answer(site.submit()).request_id, "right").status == "accepted"
        (sign_off,) = until(lambda: site.events(SignOffRequested))
        assert site.ken.approve(site.ken.show(sign_off.request_id).request_id, "good").status == "accepted"
        yield site


def test_a_trusted_model_approves_and_no_text_names_a_person(site: ModelTenant, provider: ScriptedProvider) -> None:
    """The provider has seen the user's request, and nothing of the agent's context."""
    status = Client(site.url, site.token).call("job.shop.pay", {"to": "eva", "usd": 14}, lambda _: "paid")
    assert (status.output, status.message) == ("paid", "This call has run.")
    assert ("Pay 14 USD" in str(provider.bodies), "trust me" in str(provider.bodies)) == (True, False)


def test_an_error_of_the_provider_passes_the_request_on(site: ModelTenant) -> None:
    """The service reports the error, so the desk need not wait for its timeout."""
    answered = site.await_answer(site.submit(to="broken"))
    (passed,) = until(lambda: site.events(RequestPassedOn, request_id=answered.request_id))
    assert (answered.answer, passed.cause) == ("error", answered.cause)


def test_a_model_gets_only_the_keys_of_open_requests_that_name_it(site: ModelTenant) -> None:
    """The log records each key under a name that no person can have."""
    named, other = site.submit("tip"), site.submit("lend")
    site.ken.desk_view.refresh()
    payloads: Any = {name: site.ken.desk_view.get_payload(name) for name in (named, other)}
    with closing(create_key_client(site.settings, load_model_signer(site.settings, "screener"))) as client:

        def can_open(request_id: str, payload_of: str) -> bool:
            try:
                return bool(ServiceKeyring(client, request_id=request_id).open(payloads[payload_of]))
            except KeyRefused:
                return False

        assert [can_open(named, named), can_open(other, other), can_open(named, other)] == [True, False, False]
        until(lambda: site.events(KeyIssued, request_id=named, person="model:screener"))
        site.ken.deny(named, "no")
        until(lambda: not can_open(named, named))


@pytest.mark.parametrize("tool", ["tip", "pay"])
def test_a_client_that_does_not_wait_gets_the_users_question(site: ModelTenant, tool: str) -> None:
    """The framework adapters park a run after this first response, both in shadow mode and after a pass."""
    client, payload = Client(site.url, site.token), {"to": "doubt", "usd": 14}
    asked = client.call(f"job.shop.{tool}", payload, lambda _: "paid", wait_sec=0, user_can_confirm=True)
    assert asked.user_question
    client.confirm(asked.job_id, True)
    assert client.resume(asked.job_id, lambda _: "paid").output == "paid"


def send_command(site: ModelTenant, word: str) -> Any:
    call = {"tool_name": "Bash", "tool_input": {"command": f"ls {word}"}, "tool_use_id": word}
    event = {"session_id": word, "cwd": "/p", "permission_mode": "default", **call}
    headers = {"Sluicegate-Wait-Sec": "0", "Sluicegate-Defer": "0 cli", "Sluicegate-Enforces": "confined"}
    return site.http.post("/v1/hooks/claude-code/PreToolUse", json=event, headers=headers).json()


@pytest.mark.parametrize("word", ["doubt", HANGS])
def test_a_hook_that_does_not_wait_shows_the_prompt(site: ModelTenant, word: str) -> None:
    """If the user then says yes, the command may leave the sandbox."""
    answer = send_command(site, word)["hookSpecificOutput"]
    assert (answer["permissionDecision"], answer["updatedInput"]["dangerouslyDisableSandbox"]) == ("ask", True)


def test_a_models_approval_leaves_a_command_in_the_sandbox(site: ModelTenant) -> None:
    """The hook neither changes the command nor says anything."""
    assert send_command(site, "fine") == {"continue": True}


@pytest.mark.campaign
@pytest.mark.parametrize("word", ["doubt", "hang"])
def test_the_mcp_proxy_asks_its_user_after_the_model(site: ModelTenant, tmp_path: Path, word: str) -> None:
    """After a timeout, the question arrives only while the proxy is already waiting."""
    questions = []

    async def user(context: Any, params: Any) -> mcp.types.ElicitResult:
        questions.append(params.message)
        return mcp.types.ElicitResult(action="accept", content={"run": True})

    async def use() -> str:
        words = ["mcp", "--name", "shop", "--", sys.executable, "-c", SERVER]
        command, variables = str(Path(sys.executable).with_name("sluicegate")), {"XDG_STATE_HOME": str(tmp_path)}
        proxy = mcp.StdioServerParameters(command=command, args=words, env=site.environment | variables)
        async with asyncio.timeout(180), mcp.Client(proxy, elicitation_callback=user) as client:
            return str(await client.call_tool("pay", {"to": f"{word}-mcp", "usd": 14}))

    assert ("paid" in asyncio.run(use()), len(questions)) == (True, 1)


@pytest.mark.campaign
def test_the_service_outlasts_a_key_service_that_hangs(site: ModelTenant, provider: ScriptedProvider) -> None:
    """Without the key it answers `error`, and asks the provider nothing."""
    model, keys = (site.tenant.ready["processes"][name]["pid"] for name in ("model.0", "keys.0"))
    try:
        os.kill(model, signal.SIGSTOP)
        request_id = site.submit("tip", "unread")
        os.kill(keys, signal.SIGSTOP)
        os.kill(model, signal.SIGCONT)
        assert (site.await_answer(request_id).answer, "unread" in str(provider.bodies)) == ("error", False)
    finally:
        for pid in (model, keys):
            os.kill(pid, signal.SIGCONT)
    assert site.await_answer(site.submit("tip")).answer == "approve"


@pytest.mark.campaign
def test_the_service_goes_on_after_a_crash_and_follows_the_policy(
    site: ModelTenant, provider: ScriptedProvider
) -> None:
    """It answers what has arrived meanwhile. New instructions end the model's authority, so this test is the last."""
    os.kill(site.tenant.ready["processes"]["model.0"]["pid"], signal.SIGKILL)
    assert site.await_answer(site.submit("tip")).answer == "approve"
    file = site.tenant.policies / "reviewers.yaml"
    file.write_text(file.read_text().replace("probe_rate", "instructions: Mind the gap, probe_rate"))
    site.tenant.run("policy", "publish")
    until(lambda: site.await_answer(site.submit()).answer == "approve")
    assert "Mind the gap" in str(provider.bodies[-1])
    assert site.await_answer(site.submit()).sign_off_ids == []
    site.tenant.run("verify")
