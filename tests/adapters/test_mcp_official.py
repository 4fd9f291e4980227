"""`sluicegate mcp` with the official clients and servers, and the guide's section "From nothing to a policy"."""

from __future__ import annotations

import asyncio
import base64
import json
import os
import random
import re
import shlex
import shutil
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Annotated, Any

import pytest
import uvicorn
from mcp import Client, StdioServerParameters, types
from mcp.server.mcpserver import Context, MCPServer
from pydantic import BaseModel, Field

from sluicegate.adapters.client import Client as ApiClient
from sluicegate.adapters.mcp.command import build_server
from sluicegate.adapters.mcp.listing import fetch_tools
from sluicegate.clients.reviewer import Reviewer
from sluicegate.files.names import is_result_tool
from tests.support.fixtures.api import HELD, REDACTED, ApiTenant
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.up import running_up
from tests.support.project_sources import ROOT
from tests.support.waiting import until

pytestmark = pytest.mark.kafka

GUIDE = (ROOT / "docs/getting-started/existing-agent.md").read_text(encoding="utf-8")
MCP_PAGE = (ROOT / "docs/integrations/mcp.md").read_text(encoding="utf-8")
PATH = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
TIMEOUT_SEC = 180
"""Only ends a test that hangs; no test depends on the speed of the machine."""
NODE = ROOT / "tests" / "node"


def block(page: str, heading: str) -> str:
    return str(re.findall(rf"## {heading}\n.*?```\w+\n(.*?)```", page, re.DOTALL)[0])


class Sure(BaseModel):
    """What the server asks the user."""

    word: str


@pytest.fixture(scope="module")
def remote() -> Iterator[str]:
    """The URL of an official server."""
    server = MCPServer("orders", log_level="ERROR")

    @server.tool()
    def pay(to: Annotated[str, Field(json_schema_extra={"x-mcp-header": "To"})], ctx: Context[Any, Any]) -> str:
        return f"{to} {REDACTED} {(ctx.headers or {})['x-team']} {ctx.protocol_version}"

    @server.tool(name="list")
    async def asking(ctx: Context[Any, Any]) -> str | types.InputRequiredResult:
        if str(ctx.protocol_version) < "2026":
            return str(await ctx.elicit("sure?", Sure))
        if ctx.request_state == "asked":
            return str(ctx.input_responses)
        params = types.ElicitRequestFormParams(message="sure?", requested_schema=Sure.model_json_schema())
        return types.InputRequiredResult(
            input_requests={"a": types.ElicitRequest(params=params)}, request_state="asked"
        )

    server.resource("orders://help", name="help")(lambda: "call us")
    web = uvicorn.Server(uvicorn.Config(server.streamable_http_app(), log_config=None, timeout_graceful_shutdown=1))
    with socket.create_server(("127.0.0.1", 0)) as listening:
        thread = threading.Thread(target=web.run, args=([listening],))
        thread.start()
        yield f"http://127.0.0.1:{listening.getsockname()[1]}/mcp"
        web.should_exit = True
        thread.join(10)


@pytest.mark.parametrize(("mode", "revision"), [("legacy", "2025-11-25"), ("auto", "2026-07-28")])
def test_the_python_client_reaches_a_server_by_url(
    api_tenant: ApiTenant, remote: str, tmp_path: Path, mode: Any, revision: str
) -> None:
    """In both revisions: headers, progress, an approval, redaction, a question to the user, and a resource."""
    words, to = ["mcp", "--name", "order", "--header", "X-Team: $TEAM", "--", remote], f"Zoë-{mode}"
    variables = api_tenant.environment | {"PATH": PATH, "XDG_STATE_HOME": str(tmp_path), "TEAM": "blue"}

    async def user(context: Any, params: Any) -> types.ElicitResult:
        return types.ElicitResult(action="accept", content={"word": "certainly"})

    async def approve(progress: float, total: float | None, message: str | None) -> None:
        if progress == 1:
            api_tenant.approve(to)

    async def use() -> None:
        proxy = StdioServerParameters(command="sluicegate", args=words, env=variables)
        async with asyncio.timeout(TIMEOUT_SEC), Client(proxy, mode=mode, elicitation_callback=user) as client:
            *own, added = [tool.name for tool in (await client.list_tools()).tools]
            assert (own, is_result_tool(added)) == (["pay", "list"], True)
            paid = await client.call_tool("pay", {"to": to}, progress_callback=approve)
            assert paid.structured_content == {"result": f"{to} [REDACTED] blue {revision}"}
            assert "certainly" in str(await client.call_tool("list"))
            assert (await client.call_tool("delete")).is_error
            assert "call us" in str(await client.read_resource("orders://help"))

    asyncio.run(use())


def test_a_draft_gets_the_tools_of_a_url(remote: str) -> None:
    """It needs no agent API."""
    assert [tool["name"] for tool in asyncio.run(fetch_tools(build_server([remote], [])))] == ["pay", "list"]


class Newcomer:
    """Somebody who follows the guide in an empty folder, and also has the server for git."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.work = folder, folder / "work"
        self.common = {"PATH": PATH, "XDG_STATE_HOME": str(folder), "npm_config_offline": "true", "LOGNAME": "nora"}
        self.variables = {"SLUICEGATE_RUN_DIR": str(folder / "run"), "SLUICEGATE_TENANT": "newcomer"}
        steps = ("Draft a policy", "Observe the agent", "Measure the impact", "Enforce the policy")
        lines = [line for step in steps for line in block(GUIDE, step).splitlines()]
        self.mkdir, self.draft, up, self.impact, self.enforce = lines
        assert [line for line in (self.mkdir, self.draft, self.enforce) if f"\n{line}\n" not in MCP_PAGE] == []
        assert shlex.split(up, comments=True) == ["sluicegate", "up"]
        (folder / "node_modules").symlink_to(NODE / "node_modules")
        self.reviewer: Reviewer

    def run(self, line: str, *more: str) -> str:
        words, variables = [*shlex.split(line, comments=True), *more], os.environ | self.common | self.variables
        return subprocess.check_output(words, cwd=self.folder, env=variables, text=True, timeout=TIMEOUT_SEC)

    def begin(self, policies: Path) -> None:
        shutil.rmtree(policies)
        self.run(self.mkdir)
        printed = json.loads(re.findall(r"\{.*\}", self.run(self.draft))[0])["mcpServers"]["files"]
        shown = json.loads(block(MCP_PAGE, "Configure the client"))
        self.files = shown["mcpServers"]["files"] | {"env": printed["env"] | self.common}
        assert printed["args"] == self.files["args"]
        drafted = json.loads(self.run("sluicegate policy draft --json -- mcp-server-git"))
        self.git = drafted["client"]["mcpServers"]["git"] | {"env": self.files["env"]}

    def node(self, **calls: Any) -> Any:
        given = json.dumps(self.files), json.dumps(list(calls.items()))
        return json.loads(self.run("node", str(NODE / "mcp_client.mjs"), *given))


@pytest.fixture(scope="module")
def nora(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Newcomer]:
    """A tenant of its own, because the point is that it begins with nothing."""
    nora = Newcomer(tmp_path_factory.mktemp("newcomer"))
    with running_up(broker, kafka_dir, nora.folder, "newcomer", nora.begin) as tenant:
        nora.variables = tenant.environment
        with Reviewer(tenant.settings(), "nora") as nora.reviewer:
            yield nora


def test_all_tools_of_the_git_server_work_under_the_draft(nora: Newcomer) -> None:
    """With the Python client. Review leaves hashes, authors and diffs unchanged."""
    repository = nora.folder / "repository"
    nora.run("git init -q -b main repository")
    nora.run("git -C repository -c user.name=Nora -c user.email=nora@acme.de commit -q --allow-empty -m first")
    shutil.copy(ROOT / "Makefile", repository)
    calls: dict[str, Any] = {
        **{name: {} for name in ("status", "reset", "diff_unstaged")},
        "add": {"files": ["Makefile"]},
        "diff_staged": {},
        "commit": {"message": "We guarantee a full refund"},
        "diff": {"target": "HEAD~1"},
        "log": {"start_timestamp": None},
        "show": {"revision": "HEAD~1"},
        "create_branch": {"branch_name": "next"},
        "checkout": {"branch_name": "next"},
        "branch": {"branch_type": "local"},
    }

    async def use() -> list[Any]:
        async with asyncio.timeout(TIMEOUT_SEC), Client(StdioServerParameters(**nora.git)) as client:
            names = {tool.name.removeprefix("git_") for tool in (await client.list_tools()).tools}
            assert {name for name in names if not is_result_tool(name)} == set(calls)
            return [
                await client.call_tool(f"git_{name}", calls[name] | {"repo_path": str(repository)}) for name in calls
            ]

    results = asyncio.run(use())
    assert [result for result in results if result.is_error or "REDACTED" in str(result)] == []
    assert "nora@acme.de" in str(results)


def test_all_tools_of_the_files_server_work_under_the_draft(nora: Newcomer) -> None:
    """With the Node client. Code and images come through whole, and in observe mode a key does too."""
    code, image = (ROOT / "sluicegate/cli" / "main.py").read_text(), random.Random(1).randbytes(100_000)
    (nora.work / "a.png").write_bytes(image)
    (nora.work / "keys").write_text(f"region = north\nid = {HELD}\n")
    calls: dict[str, Any] = {
        "write_file": {"path": "a.py", "content": code},
        **{name: {"path": "a.py"} for name in ("read_text_file", "get_file_info")},
        "read_file": {"path": "keys"},
        "read_media_file": {"path": "a.png"},
        "read_multiple_files": {"paths": ["a.py"]},
        "edit_file": {"path": "a.py", "edits": [{"oldText": "import sys", "newText": "import os"}]},
        "create_directory": {"path": "sub"},
        "move_file": {"source": "a.py", "destination": "sub/a.py"},
        **{name: {"path": "."} for name in ("list_directory", "list_directory_with_sizes", "directory_tree")},
        "search_files": {"path": ".", "pattern": "**/*.py"},
        "list_allowed_directories": {},
    }
    seen = nora.node(**calls)
    results = seen["results"]
    assert {name for name in seen["tools"] if not is_result_tool(name)} == set(calls)
    assert results.pop("read_file")["content"][0]["text"] == f"region = north\nid = {HELD}\n"
    assert [name for name, item in results.items() if item.get("isError") or "REDACTED" in str(item)] == []
    assert results["read_text_file"]["structuredContent"] == {"content": code}
    assert base64.b64decode(results["read_media_file"]["content"][0]["data"]) == image


def test_impact_counts_what_enforce_then_holds(nora: Newcomer) -> None:
    """A read still runs, with its key redacted. The newcomer can approve without a second person."""
    with ApiClient(nora.files["env"]["SLUICEGATE_URL"], nora.files["env"]["SLUICEGATE_TOKEN"]) as api:
        assert api.call("job.files.create_directory", {"path": "before"}, str).ok
    assert re.search(r"job.files.create_directory\t.*reviewer minutes: [1-9]", nora.run(nora.impact), re.DOTALL)
    nora.run(nora.enforce)
    (nora.work / "keys").write_text(f"region = north\nid = {HELD}\n")
    with ThreadPoolExecutor() as threads:
        seen = threads.submit(nora.node, read_file={"path": "keys"}, create_directory={"path": ".githooks"})
        (request,) = until(nora.reviewer.requests, str, TIMEOUT_SEC)
        assert not (nora.work / ".githooks").exists()
        assert nora.reviewer.approve(request.request_id, "fine").status == "accepted"
        assert "This call waits for a person's approval" in seen.result()["progress"]
    assert (nora.work / ".githooks").exists()
    assert seen.result()["results"]["read_file"]["content"][0]["text"] == "region = north\nid = [REDACTED]\n"
    nora.node(create_directory={"path": "ordinary"})
    assert (nora.work / "ordinary").exists()
