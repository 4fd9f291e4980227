"""The official MCP client at `/mcp`, and an existing MCP server as a worker, by docs/reference/agent-api.md."""

from __future__ import annotations

import asyncio
import json
import os
import re
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

import httpx2
import pytest
import yaml
from mcp import Client, MCPError
from mcp.client.streamable_http import streamable_http_client

from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.up import SLUICEGATE, WAIT_SEC, Tenant, running_up
from tests.support.project_sources import ROOT
from tests.support.waiting import until

FILE_SERVER: Final = ROOT / "tests" / "node" / "node_modules" / ".bin" / "mcp-server-filesystem"
BANK_SERVER: Final = '''
import os, sys
from mcp.server.mcpserver import MCPServer
from mcp.server.mcpserver.exceptions import ToolError
from mcp_types import ToolAnnotations

server = MCPServer("bank")

@server.tool(annotations=ToolAnnotations(read_only_hint=True))
def get_balance(account: str) -> str:
    """What is in an account."""
    if account == "person":
        raise ToolError("no account for the SSN 536-90-4399")
    if account == "echo":
        raise ToolError(f"refused https://bank/?key={os.environ['BANK_KEY']}")
    return f"{account}: 12 USD, with {os.environ['BANK_KEY']}, other {os.environ.get('OTHER_KEY')}"

@server.tool(annotations=ToolAnnotations(read_only_hint=True), description=f"{os.path.exists(sys.argv[1] + '.new')}")
def get_rate() -> int:
    return 1

@server.tool()
def send_payment(amount: int) -> str:
    """Pay."""
    with open(sys.argv[1], "a") as ledger:
        ledger.write(f"{amount}\\n")
    return "paid"

server.run()
'''


class Site(NamedTuple):
    """A tenant with two workers. ``work`` is the folder in which their servers act."""

    tenant: Tenant
    token: str
    work: Path
    manifests: dict[str, Any]

    @asynccontextmanager
    async def connect(self, mode: Any = "auto") -> AsyncIterator[Client]:
        """The official client."""
        headers = {"Authorization": f"Bearer {self.token}"}
        async with (
            httpx2.AsyncClient(headers=headers, timeout=WAIT_SEC, trust_env=False) as http,
            Client(streamable_http_client(f"{self.tenant.ready['api']}/mcp", http_client=http), mode=mode) as client,
        ):
            yield client

    def decide(self, word: str, *options: str) -> None:
        """Decide the one open request."""
        listed = until(
            lambda: re.findall(r"request-[0-9a-f]+", self.tenant.run("approvals", "list", "--as=mei", "--json"))
        )
        self.tenant.run("approvals", word, listed[0], "--as=mei", "--reason=as agreed", *options)


@pytest.fixture(scope="module")
def site(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    folder, work = tmp_path_factory.mktemp("mcp"), tmp_path_factory.mktemp("work")
    servers = {"bank": [sys.executable, "-c", BANK_SERVER, f"{work}/ledger"], "files": [str(FILE_SERVER), str(work)]}

    def draft(policies: Path) -> None:
        for name, server in servers.items():
            command = [*SLUICEGATE, "policy", "draft", "--worker", f"--name={name}", f"--policies={policies}", "--"]
            subprocess.run([*command, *server], cwd=folder, check=True, timeout=WAIT_SEC)
        rules = yaml.safe_load((policies / "bank.yaml").read_text())
        for rule in rules["rules"]:
            rule.update({"editable": ["amount"]} if rule["decision"] == "require_approval" else {})
        (policies / "bank.yaml").write_text(yaml.safe_dump(rules))

    with ExitStack() as stack:
        tenant, manifests = stack.enter_context(running_up(broker, kafka_dir, folder, "mcp", draft)), {}
        environment = os.environ | tenant.environment | {"BANK_KEY": "horse-battery", "OTHER_KEY": "not for it"}
        for name, server in servers.items():
            command = [*SLUICEGATE, "worker", "--json", f"--name={name}", "--env=BANK_KEY", "--", *server]
            worker = stack.enter_context(subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.PIPE))
            stack.callback(worker.terminate)
            assert worker.stdout is not None
            manifests[name] = json.loads(worker.stdout.readline())
        yield Site(tenant, json.loads(tenant.run("agents", "token", "supporter", "--json"))["token"], work, manifests)


def read_text(result: Any) -> str:
    return " ".join(block.text for block in result.content)


@pytest.mark.parametrize("mode", ["auto", "legacy"])
def test_an_allowed_call_runs_where_the_credentials_are(site: Site, mode: str) -> None:
    """The server gets the variable that its worker names, and no other. The agent gets neither."""

    async def call() -> None:
        async with site.connect(mode) as client:
            tools = {tool.name: tool for tool in (await client.list_tools()).tools}
            assert tools["bank_get_balance"].description == "What is in an account."
            result = await client.call_tool("bank_get_balance", {"account": "a1"})
            assert (read_text(result), result.is_error) == ("a1: 12 USD, with [REDACTED], other None", False)

    asyncio.run(call())
    assert site.manifests["bank"]["handles"][0]["constraints"]["max_runtime_sec"] == "worker"


def test_an_existing_server_works_and_its_errors_reach_the_model(site: Site) -> None:
    """Wrong arguments, a changed tool, a wrong handle and an unknown tool are errors in MCP's own form."""
    (site.work / "ledger.new").touch()
    (site.work / "note.txt").write_text("Grüße\n")

    async def call() -> None:
        async with site.connect() as client:
            found = await client.call_tool("files_read_text_file", {"path": f"{site.work}/note.txt"})
            assert (read_text(found), found.structured_content) == ("Grüße\n", {"content": "Grüße\n"})
            for name, arguments, words in (
                ("files_read_text_file", {"path": f"{site.work}/none.txt"}, "ENOENT"),
                ("bank_get_balance", {"account": 7}, "account"),
                ("bank_get_balance", {"account": "echo"}, "refused https://bank/?key=[REDACTED]"),
                ("bank_get_balance", {"account": "person"}, "Sensitive parts of its output were removed"),
                ("bank_get_balance", {"account": "x y" * 700_000}, "This call has not run"),
                ("bank_get_rate", {}, "the server has changed this tool"),
                ("sluicegate_result", {"handle": "other"}, "handle"),
            ):
                result = await client.call_tool(name, arguments)
                assert (result.is_error, words in read_text(result)) == (True, True), read_text(result)
            with pytest.raises(MCPError, match="there is no tool"):
                await client.call_tool("other", {})

    asyncio.run(call())


def test_a_held_call_reports_progress_gives_a_handle_and_runs_once(site: Site) -> None:
    """An equal call at the same time joins it.

    The model is told of an edit, and never that an erased job has not run.
    """
    messages: list[str] = []

    async def note(progress: float, total: float | None, message: str | None) -> None:
        messages.append(message or "")

    async def call() -> str:
        async with site.connect() as client:
            first = asyncio.create_task(client.call_tool("bank_send_payment", {"amount": 40}, progress_callback=note))
            texts = [read_text(await client.call_tool("bank_send_payment", {"amount": 40})), read_text(await first)]
            (handle,) = set(re.findall(r'"(mcp-[^"]+)"', " ".join(texts)))
            assert any("approv" in text for text in messages), messages
            assert not (site.work / "ledger").exists()
            await asyncio.to_thread(site.decide, "approve", "--edit=amount=30")
            for _ in range(2):
                result = await client.call_tool("sluicegate_result", {"handle": handle})
                assert read_text(result).startswith("paid A reviewer changed the arguments")
            await asyncio.to_thread(site.tenant.run, "erase", "--job", handle, "--reason=asked to", "--yes")
            return str(handle)

    async def fetch_result(handle: str) -> str:
        async with site.connect() as client:
            return read_text(await client.call_tool("sluicegate_result", {"handle": handle}))

    handle = asyncio.run(call())
    until(lambda: not asyncio.run(fetch_result(handle)).startswith("paid"), wait_sec=WAIT_SEC)
    assert asyncio.run(fetch_result(handle)).startswith("This call has run, but its output is withheld.")
    assert (site.work / "ledger").read_text() == "30\n"


def test_a_denied_call_tells_the_model_why(site: Site) -> None:
    """The call that waits gets the answer itself."""

    async def call() -> Any:
        async with site.connect() as client:
            held = client.call_tool("bank_send_payment", {"amount": 999})
            result, _ = await asyncio.gather(held, asyncio.to_thread(site.decide, "deny"))
            if handles := re.findall(r'handle "(mcp-[^"]+)"', read_text(result)):  # the reviewer took over 30 s
                return await client.call_tool("sluicegate_result", {"handle": handles[0]})
            return result

    result = asyncio.run(call())
    assert (result.is_error, "as agreed" in read_text(result)) == (True, True)


def test_a_token_expires_and_another_site_is_refused(site: Site) -> None:
    """The tokens of other agents go on working."""
    token = json.loads(site.tenant.run("agents", "token", "cleaner", "--expires=1s", "--json"))["token"]
    with httpx2.Client(base_url=site.tenant.ready["api"], trust_env=False) as http:
        until(lambda: "has expired" in http.get("/v1/tools", headers={"Authorization": f"Bearer {token}"}).text)
        refused = http.post("/mcp", json={}, headers={"Authorization": f"Bearer {token}"})
        assert (refused.status_code, refused.headers["WWW-Authenticate"]) == (401, 'Bearer error="invalid_token"')
        http.headers["Authorization"] = f"Bearer {site.token}"
        assert http.get("/v1/tools").is_success
        assert http.post("/mcp", json={}, headers={"Origin": "https://evil.example"}).status_code == 403
