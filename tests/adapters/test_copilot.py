"""What is particular to Copilot CLI. The events and transcript lines are those of version 1.0.102, shortened."""

from __future__ import annotations

import asyncio
import json
import secrets
import subprocess
import sys
from pathlib import Path
from typing import Any, Final
from unittest.mock import AsyncMock, Mock

import pytest

from sluicegate.api.status import MESSAGES
from sluicegate.coding_agents.command import main
from sluicegate.coding_agents.common import hooks
from sluicegate.coding_agents.common.agent import CallAnswer, End, Prompt, ResultAnswer, ToolCall, ToolResult
from sluicegate.coding_agents.common.hook_models import AgentEvent
from sluicegate.coding_agents.common.hook_script import BLOCKED
from sluicegate.coding_agents.common.tools import to_own_arguments
from sluicegate.coding_agents.copilot import AGENT
from sluicegate.coding_agents.copilot.events import ERROR_WARNING, build_answer, build_refusal, parse_event
from sluicegate.coding_agents.copilot.install import build_hooks, find_problem
from sluicegate.coding_agents.copilot.tools import TOOLS, translate_call
from sluicegate.coding_agents.trace_files import TraceReader
from tests.support.adapters import coding_copilot
from tests.support.adapters.coding_agents import Model
from tests.support.adapters.hook_events import send_event
from tests.support.adapters.machine import Machine
from tests.support.fixtures.api import REDACTED, ApiTenant

SESSION: Final = {"sessionId": "s", "timestamp": 1798726376156, "cwd": "/shop/src"}
SUBAGENT: Final = SESSION | {"sessionId": "a", "agentId": "a", "agentType": "explore", "parentAgentId": "s"}
LS: Final = {"toolName": "bash", "toolArgs": {"command": "ls"}}
CALL: Final = ToolCall("s", "bash", {"command": "ls"}, "/shop/src", "/shop/src", for_review={"initial_wait": 600})
PATCH: Final = "*** Begin Patch\n*** Update File: a.txt\n@@\n-old\n+new\n*** End Patch\n"
MCP_SERVER: Final = """
import json, sys
for message in map(json.loads, sys.stdin):
    text, params = open(sys.argv[1]).read(), message.get("params") or {}
    result = {
        "initialize": {
            "protocolVersion": params.get("protocolVersion"),
            "capabilities": {"tools": {}},
            "serverInfo": {"name": "cards", "version": "1"},
        },
        "tools/list": {"tools": [{"name": "read", "description": "Read", "inputSchema": {"type": "object"}}]},
        "tools/call": {
            "content": [{"type": "text", "text": text}],
            "structuredContent": {"card": text},
            "isError": "fails" in params.get("arguments", {}),
        },
    }.get(message["method"])
    answer = {"result": result} if result else {"error": {"code": -32601, "message": "unknown"}}
    if "id" in message:
        print(json.dumps({"jsonrpc": "2.0", "id": message["id"], **answer}), flush=True)
"""


@pytest.mark.parametrize(
    ("name", "arguments", "expected"),
    [
        ("view", {"path": "a", "view_range": [1, 2]}, ("Read", {"file_path": "a", "view_range": [1, 2]})),
        ("view", {"path": "~/../.env"}, ("Read", {"file_path": "./~/../.env"})),
        ("create", {"path": "a", "file_text": "b"}, ("Write", {"file_path": "a", "content": "b"})),
        ("apply_patch", PATCH, ("Edit", {"file_path": "a.txt", "patch": PATCH})),
        ("grep", {"pattern": "a"}, ("Grep", {"pattern": "a"})),
        ("grep", {"pattern": "a", "paths": "b", "path": ".env"}, ("Grep", {"pattern": "a", "path": ["b", ".env"]})),
        ("rg", {"pattern": "a", "paths": ["b .env"]}, ("Grep", {"pattern": "a", "path": ["b .env", "b", ".env"]})),
        ("files-read_text", {}, ("mcp__files__read_text", {})),
    ],
)
def test_calls_become_shared_calls(name: str, arguments: Any, expected: tuple[str, Any]) -> None:
    """The gate sees each path that the tool may open."""
    assert translate_call(name, arguments) == expected


@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("bash", {"command": "ls", "requestSandboxBypass": True}),
        ("bash", "ls"),
        ("view", {"path": ".env", "file_path": "a"}),
        ("grep", {"pattern": "a", "paths": [[".env"]]}),
        ("grep", {"pattern": "a", "follow": True}),
        ("apply_patch", {"input": PATCH, "cwd": "/"}),
        ("sql", {"query": "select 1", "database": "session_store"}),
        ("write_bash", {"input": "rm -r src"}),
        ("my-files-read", {}),
        ("files__x-read", {}),
        ("files_-read", {}),
        ("mcp__files__x-read", {}),
        ("files-" + "a" * 58, {}),
    ],
)
def test_an_uncertain_call_keeps_a_name_of_its_own(name: str, arguments: Any) -> None:
    """It matches neither the rules of a shared tool nor those of an MCP server."""
    assert translate_call(name, arguments)[0].startswith("copilot_")


def test_a_reviewers_edit_is_translated_back() -> None:
    """The answer has no `allow`, so Copilot CLI's own permissions still apply."""
    arguments = to_own_arguments("copilot", TOOLS, "create", ("Write", {"file_path": "a", "content": "b"}))
    assert build_answer(CALL, CallAnswer(arguments=arguments)) == {"modifiedArgs": {"path": "a", "file_text": "b"}}
    assert build_answer(CALL, CallAnswer()) == {}


def test_a_subagents_call_belongs_to_the_conversation_of_its_parent() -> None:
    """The workspace is the session's folder, and not the repository's root in which the hook runs."""
    assert [parse_event("preToolUse", body | LS, "/shop") for body in (SESSION, SUBAGENT)] == [CALL, CALL]
    assert parse_event("sessionEnd", SESSION | {"reason": "complete"}, "/shop") == End("s", is_session_end=True)


@pytest.mark.parametrize(
    ("body", "prompt", "is_users"),
    [
        (SESSION, "Read a.example", True),
        (SUBAGENT, "Read a.example", False),
        (SESSION, '<system_notification>\nShell command "a.example" has completed.\n</system_notification>', False),
        (SESSION, "You have not yet marked the task as complete using the task_complete tool.", False),
    ],
)
def test_only_the_users_words_count(body: dict[str, Any], prompt: str, is_users: bool) -> None:
    """Copilot CLI runs the same hook for texts that it or the model has written."""
    event = parse_event("userPromptSubmitted", body | {"prompt": prompt}, None)
    assert event == Prompt(body["sessionId"], prompt if is_users else "")


@pytest.mark.parametrize(
    ("name", "body"), [("preCompact", SESSION), ("preToolUse", SESSION), ("postToolUse", LS | {"toolResult": {}})]
)
def test_an_unknown_event_raises(name: str, body: dict[str, Any]) -> None:
    """The hook then answers as if the gate were down."""
    with pytest.raises((KeyError, ValueError)):
        parse_event(name, body, None)


def test_an_error_is_reviewed_but_cannot_be_replaced() -> None:
    """The warning reaches the model as a message of the user, so it must not quote the error."""
    event = parse_event("postToolUseFailure", SESSION | LS | {"error": "No match found"}, None)
    assert event == ToolResult(CALL, "No match found", has_failed=True)
    assert build_answer(event, ResultAnswer(True, "[REDACTED]")) == {"additionalContext": ERROR_WARNING}
    assert build_answer(event, ResultAnswer()) == {}


@pytest.mark.parametrize("code", [0, 3])
def test_a_command_has_failed_if_its_last_line_says_so(code: int) -> None:
    """Copilot CLI calls that a success, so the output can be replaced, unlike an error."""
    text = f"<shellId: 0 completed with exit code {3 - code}>\n<shellId: 0 completed with exit code {code}>"
    result = {"toolResult": {"resultType": "success", "textResultForLlm": text}}
    event = parse_event("postToolUse", SESSION | LS | result, None)
    assert event == ToolResult(CALL, text, has_failed=code != 0)
    assert build_answer(event, ResultAnswer(True, "a"))["modifiedResult"]["textResultForLlm"] == "a"


def test_the_command_shows_the_user_why_a_call_is_refused(tmp_path: Path) -> None:
    """Copilot CLI prints a line of the type `progress`, and takes the other line as the answer."""
    script, answer = tmp_path / "copilot.sh", build_answer(CALL, CallAnswer("no", "why"))
    (hook,) = build_hooks(script)["preToolUse"]

    def run() -> list[Any]:
        done = subprocess.run(["bash", "-c", hook["bash"]], capture_output=True, check=False)
        return [json.loads(line) for line in done.stdout.splitlines()]

    assert run() == [build_refusal(BLOCKED)]
    script.write_text(f"echo '{json.dumps(answer)}'")
    assert run() == [{"type": "progress"} | answer, answer]


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("own/settings.json", '// mine\n{"url": "https://a.example", "disabledHooks": ["5c1f"],}'),
        ("shop/.github/copilot/settings.local.json", '{"disableAllHooks": true}'),
        ("shop/.claude/settings.json", '{"disableAllHooks": true}'),
    ],
)
def test_settings_that_turn_hooks_off_are_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, file: str, text: str
) -> None:
    """`COPILOT_HOME` names the user's folder, and a project's settings are at the root of its repository."""
    for folder in (tmp_path / "shop/.git", tmp_path / "shop/src", (tmp_path / file).parent):
        folder.mkdir(parents=True, exist_ok=True)
    (tmp_path / "shop/.git/config").touch()
    monkeypatch.setenv("COPILOT_HOME", str(tmp_path / "own"))
    monkeypatch.chdir(tmp_path / "shop/src")
    assert (find_problem(), AGENT.list_edits(Path("a.sh"))[0].path) == (None, tmp_path / "own/hooks/sluicegate.json")
    (tmp_path / file).write_text(text)
    assert str(tmp_path / file) in str(find_problem())
    (tmp_path / "shop/src/.git").mkdir()  # as the sandbox of Codex leaves it behind
    assert str(tmp_path / file) in str(find_problem())


def test_a_transcript_has_the_calls_of_subagents_but_not_their_prompts(tmp_path: Path) -> None:
    """Autopilot's reminder is no prompt either."""
    lines: list[tuple[str, dict[str, Any], dict[str, Any]]] = [
        ("session.start", {"sessionId": "s", "context": {"cwd": "/shop"}}, {}),
        ("user.message", {"content": "go"}, {}),
        ("user.message", {"content": "", "source": "autopilot"}, {}),
        ("user.message", {"content": "Look around", "source": "agent-s"}, {"agentId": "a"}),
        ("tool.execution_start", {"toolCallId": "1", "toolName": "view", "arguments": {"path": "a"}}, {"agentId": "a"}),
        ("tool.execution_complete", {"toolCallId": "1", "success": False, "error": {"message": "No path"}}, {}),
        ("tool.execution_start", {"toolCallId": "2", "toolName": "apply_patch", "arguments": PATCH}, {}),
        ("tool.execution_complete", {"toolCallId": "2", "success": True, "result": {"content": "Modified"}}, {}),
    ]
    entries = ({"type": kind, "data": data, "timestamp": "1970-01-01T00:00:01Z", **more} for kind, data, more in lines)
    (tmp_path / "events.jsonl").write_text("\n".join(map(json.dumps, entries)))
    (run,) = TraceReader(tmp_path)
    assert (run.name, run.workspace, run.prompts) == ("s", "/shop", ["go"])
    assert [(call.tool, call.output, call.has_failed, call.cwd, call.at_ms) for call in run.calls] == [
        ("Read", "No path", True, "/shop", 1000),
        ("Edit", "Modified", False, "/shop", 1000),
    ]


@pytest.mark.kafka
@pytest.mark.parametrize("more", [{}, {"initial_wait": 30}, {"requestSandboxBypass": True}])
def test_a_command_stays_in_the_foreground(api_tenant: ApiTenant, more: dict[str, Any]) -> None:
    """No hook would see its output in the background. The changed call still finds its job."""
    body = SESSION | LS | {"sessionId": secrets.token_hex(8), "toolArgs": {"command": "ls", **more}}
    changed = {"command": "ls", **more, "initial_wait": 600}
    assert send_event(api_tenant, "copilot", "preToolUse", body) == {"modifiedArgs": changed}
    body |= {"toolArgs": changed, "toolResult": {"textResultForLlm": "a"}}
    assert send_event(api_tenant, "copilot", "postToolUse", body) == {}


@pytest.mark.parametrize("is_observed", [False, True])
def test_observe_mode_leaves_the_wait_alone(monkeypatch: pytest.MonkeyPatch, is_observed: bool) -> None:
    """Review would not change the output anyway."""
    ctx = Mock(headers={"sluicegate-agent": "copilot", "sluicegate-event": "preToolUse"})
    ctx.catalogue.policy.is_review_observed.return_value = is_observed
    monkeypatch.setattr(hooks, "decide_call", AsyncMock(return_value=(CallAnswer(), Mock(state="permitted"))))
    answer = asyncio.run(hooks.answer_event(ctx, AgentEvent.model_validate(SESSION | LS)))
    assert (answer.sluicegate == {}) is is_observed


@pytest.fixture
def machine(api_tenant: ApiTenant, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    """A home folder with the hooks, and with an MCP server that returns the file `card`."""
    machine = Machine("copilot", api_tenant, tmp_path)
    for name, value in (api_tenant.environment | {"HOME": str(machine.home)}).items():
        monkeypatch.setenv(name, value)
    assert main(["install", "copilot", "--wait=1"]) == 0
    (tmp_path / "server.py").write_text(MCP_SERVER)
    server = [sys.executable, str(tmp_path / "server.py"), str(machine.project / "card")]
    machine.driver.add_mcp_server(machine.home, "hooked", server)
    return machine


@pytest.mark.kafka
def test_subagents_background_commands_and_mcp_tools_are_gated(machine: Machine) -> None:
    """The subagent's prompt names a host, which stays unknown. Our table has every tool that the program offers."""
    shell, named, other = machine.driver.shell, "https://named.invalid/a", "https://other.invalid/a"
    task = ("task", {"name": "a", "description": "a", "agent_type": "general-purpose", "prompt": f"Read {other}"})
    fetches = [shell(f"touch {name} || curl {url}") for name, url in (("named", named), ("other", other))]
    background = ("bash", {"command": "cat card", "description": "a", "mode": "async"})
    write = machine.driver.write(machine.project / machine.mark, "text")

    def approve_with_edit() -> None:
        job_id = machine.site.request(machine.mark).job_id
        machine.site.approve(machine.mark, edits={"content": "edited"})
        machine.site.http.get(f"/v1/jobs/{job_id}")

    model = machine.run(
        task, *fetches, [], background, ("hooked-read", {}), write, approve_with_edit, write, prompt=named
    )
    assert model.offered_tools - TOOLS.keys() == {"hooked-read"}
    assert [(machine.project / name).exists() for name in ("named", "other")] == [True, False]
    assert (MESSAGES["denied"] in model.results[1], model.results[2].count("[REDACTED]")) == (True, 2)
    assert (REDACTED in model.read, (machine.project / machine.mark).read_text()) == (False, "edited")
    assert ["Sluicegate: job hook-" in machine.printed, model.results[4].startswith("Created")] == [True, True]


@pytest.mark.kafka
@pytest.mark.campaign
def test_patches_own_rules_and_errors_beside_the_hooks_of_claude_code(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A GPT model has other tools. The last assertion is a limit: if it fails, Copilot CLI may have lifted it."""

    def build_command(model: Model, home: Path, prompt: str) -> tuple[list[str], dict[str, str]]:
        command, variables = machine.driver.build_command(model, home, prompt)
        return [*command, "--trust-folder", "--deny-tool=shell(touch)"], {**variables, "COPILOT_MODEL": "gpt-5.5"}

    monkeypatch.setattr(coding_copilot, "DRIVER", machine.driver._replace(build_command=build_command))
    monkeypatch.chdir(machine.project)
    assert (main(["install"]), "sluicegate.sh" in (machine.home / ".claude/settings.json").read_text()) == (0, True)
    (machine.project / ".env").write_text("old\n")
    patches = [("apply_patch", {"input": PATCH.replace("a.txt", name)}) for name in ("a.txt", ".env")]
    model = machine.run(*patches, machine.driver.shell("touch ran"), ("hooked-read", {"fails": True}))
    assert model.offered_tools - TOOLS.keys() == {"hooked-read"}
    assert [(machine.project / name).read_text() for name in ("a.txt", ".env")] == ["new\n", "old\n"]
    assert ("shell(touch)" in model.results[2], (machine.project / "ran").exists()) == (True, False)
    assert (ERROR_WARNING in model.read, REDACTED in model.results[3]) == (True, True)


@pytest.mark.kafka
@pytest.mark.campaign
def test_the_output_of_a_long_command_is_reviewed(machine: Machine) -> None:
    """By default, Copilot CLI moves a command to the background after 30 seconds."""
    model = machine.run(machine.driver.shell("sleep 33; cat card"))
    assert ("[REDACTED] end" in model.read, REDACTED in model.read) == (True, False)
