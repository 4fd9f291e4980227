"""What is particular to Codex. The events and transcript lines have the shapes that Codex 0.177.4 has produced."""

from __future__ import annotations

import json
import re
import secrets
import shlex
import socket
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from sluicegate.api.status import MESSAGES, WITHHELD
from sluicegate.coding_agents.claude_code.sandbox_settings import OWN_FOLDERS
from sluicegate.coding_agents.codex import AGENT, install
from sluicegate.coding_agents.codex.tools import TOOLS, UNHOOKED, name_tool
from sluicegate.coding_agents.command import main
from sluicegate.coding_agents.common import own_gate
from sluicegate.coding_agents.common.agent import CallAnswer, End, FileEdit, Prompt, ResultAnswer, ToolCall, ToolResult
from sluicegate.coding_agents.common.hook_script import BLOCKED, Connection
from sluicegate.coding_agents.common.install import get_own_file, write_file
from sluicegate.coding_agents.common.tools import to_shared_call
from sluicegate.coding_agents.trace_files import TraceReader, list_histories
from sluicegate.policies.calls.coding_tools import MCP
from tests.support.adapters.claude_code import Step, Use
from tests.support.adapters.coding_agents import make_home, run_agent
from tests.support.adapters.coding_codex import CONFIG, DRIVER, SETTINGS, Responses
from tests.support.adapters.hook_events import list_outcomes, send_event
from tests.support.fixtures.api import HELD, REDACTED, ApiTenant
from tests.support.waiting import until

CALL = ToolCall("s", "Bash", {"command": "pwd"}, "/p", "/p/src", "call_1")
BODY = {
    "session_id": "s",
    "turn_id": "t",
    "transcript_path": None,
    "cwd": "/p/src",
    "model": "gpt-5.5",
    "permission_mode": "default",
    "tool_name": "Bash",
    "tool_input": {"command": "pwd"},
    "tool_use_id": "call_1",
}
DENIAL = AGENT.build_answer(CALL, CallAnswer("not now"))
OWN_HOOK = '\n# Mine\n[[hooks.PreToolUse]]\nhooks = [{ type = "command", command = "mine" }]\n'
MCP_SERVER = """
import json, sys
tool = {"name": "read", "inputSchema": {"type": "object"}, "annotations": {"readOnlyHint": True}}
for request in map(json.loads, sys.stdin):
    given = request.get("params") or {}
    result = {
        "initialize": given | {"capabilities": {"tools": {}}, "serverInfo": {"name": "echo", "version": "1"}},
        "tools/list": {"tools": [tool]},
        "tools/call": {"content": [], "structuredContent": given.get("arguments")},
    }.get(request["method"], {})
    if "id" in request:
        print(json.dumps({"jsonrpc": "2.0", "id": request["id"], "result": result}), flush=True)
"""


def parse(name: str, **fields: Any) -> Any:
    """Translate an event that differs from `BODY` in some fields."""
    return AGENT.parse_event(name, BODY | {"hook_event_name": name} | fields, "/p")


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a home folder with a user's settings. The current folder is an empty project beside it."""
    make_home("codex", tmp_path / "home")
    (tmp_path / "shop/src").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "shop")
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.delenv("CODEX_HOME", raising=False)
    monkeypatch.setattr(install, "SYSTEM_FOLDER", tmp_path / "etc")
    return tmp_path / "home"


@pytest.fixture
def edit(home: Path) -> FileEdit:
    """Return the edit of `config.toml`."""
    return AGENT.list_edits(get_own_file("codex", ".sh"))[0]


# --- events


def test_events_are_translated() -> None:
    """The workspace is not the call's folder, and a prompt for a subagent is not the user's."""
    assert parse("PreToolUse") == CALL
    assert parse("PostToolUse", tool_response="a", sluicegate_exit_code="0") == ToolResult(CALL, "a")
    assert parse("PreToolUse", agent_id="child") == CALL
    assert parse("PreToolUse", tool_target_is_remote=True).workspace is None
    assert parse("UserPromptSubmit", prompt="go") == Prompt("s", "go")
    assert parse("UserPromptSubmit", prompt="go", agent_id="child") == Prompt("s", "")
    assert parse("SessionEnd") == End("s", is_session_end=True)


@pytest.mark.parametrize(
    ("name", "fields"),
    [("Stop", {}), ("PostToolUse", {}), ("PreToolUse", {"cwd": None}), ("PreToolUse", {"hook_event_name": "Stop"})],
)
def test_an_unknown_event_raises(name: str, fields: dict[str, Any]) -> None:
    """The hook then blocks."""
    with pytest.raises((KeyError, TypeError, ValueError)):
        parse(name, **fields)


@pytest.mark.parametrize(
    ("name", "arguments", "expected"),
    [
        ("Bash", {"command": "ls", "shell": "pwsh"}, "codex_exec_command"),
        ("apply_patch", {"command": "*** Begin Patch\n*** Delete File: a\n*** End Patch"}, "Bash"),
        ("apply_patch", {"command": "", "workdir": "/"}, "codex_apply_patch"),
        ("view_image", {"path": "a.png", "detail": "original"}, "Read"),
        ("view_image", {"path": "a.png", "environment_id": "other"}, "codex_view_image"),
        ("spawn_agent", {"message": "Look"}, "Agent"),
        ("spawn_agent", {"message": "Look", "items": [{"type": "local_image", "path": "/a"}]}, "codex_spawn_agent"),
        ("mcp__shop__get_order", {}, "mcp__shop__get_order"),
        ("mcp__shop__x_y__echo", {}, "codex_ambiguous_mcp__shop__x_y__echo"),
        ("mcp__shop___echo", {}, "codex_ambiguous_mcp__shop___echo"),
        ("Read", {"file_path": "a"}, "codex_Read"),
    ],
)
def test_only_a_call_that_is_understood_counts_as_a_shared_tool(name: str, arguments: Any, expected: str) -> None:
    """Any other call gets a name of its own."""
    call = parse("PreToolUse", tool_name=name, tool_input=arguments)
    assert to_shared_call("codex", TOOLS, call.tool, call.arguments)[0] == expected


def test_a_call_is_left_to_codex_unless_it_is_refused_or_edited() -> None:
    """Codex runs a call whose hook answers "ask", so that answer is never given."""
    assert [AGENT.build_answer(CALL, answer) for answer in (None, CallAnswer(), ResultAnswer())] == [{}, {}, {}]
    edited = AGENT.build_answer(CALL, CallAnswer(arguments={"command": "ls"}))["hookSpecificOutput"]
    assert (edited["permissionDecision"], edited["updatedInput"]) == ("allow", {"command": "ls"})
    assert (
        AGENT.build_answer(CALL, ResultAnswer(notice="Edited"))["hookSpecificOutput"]["additionalContext"] == "Edited"
    )
    with pytest.raises(ValueError, match="cannot ask"):
        AGENT.build_answer(CALL, CallAnswer(question="Run it?"))


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        (" ", "This call has run."),
        ({"content": [{"type": "text", "text": "a"}, {"type": "image", "data": "AAAA"}]}, "a\n[image left out]"),
        ({"content": [{"type": "text", "text": "a"}], "structuredContent": {"b": 1}}, '{"b": 1}'),
        ({"goal": None}, '{"goal": null}'),
    ],
)
def test_a_replaced_output_is_a_text(output: Any, expected: str) -> None:
    """Codex accepts no other replacement, and no empty one."""
    assert AGENT.build_answer(CALL, ResultAnswer(True, output)) == {"decision": "block", "reason": expected}


@pytest.mark.parametrize("shell", ["/bin/sh", "/bin/bash"])
@pytest.mark.parametrize(("code", "has_failed"), [(0, False), (3, True), (-1, True), (None, None)])
def test_the_hook_finds_the_exit_code(tmp_path: Path, shell: str, code: int | None, has_failed: bool | None) -> None:
    """It is in the transcript, on the agent's machine. Neither the output nor another call can pass for it."""
    output, transcript = 'ä\\n %s "exit_code":0,"tool_use_id":"call_12"', tmp_path / "a b.jsonl"
    items = [
        {"type": "CommandExecution", "id": call_id, "aggregated_output": output, "exit_code": one}
        for call_id, one in (("call_1", code), ("call_12", 0))
    ]
    encode = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False).encode
    transcript.write_text("".join(f"{encode({'payload': {'item': item}})}\n" for item in items))
    (tmp_path / "hook.sh").write_text("cat")
    command = [shell, "-c", install.build_handler(tmp_path / "hook.sh", "PostToolUse")["command"]]
    body = encode(BODY | {"transcript_path": str(transcript), "tool_response": output})
    sent = subprocess.run(command, input=body, capture_output=True, text=True, check=True).stdout
    assert parse("PostToolUse", **json.loads(sent)) == ToolResult(CALL, output, has_failed)


def send(site: ApiTenant, name: str, **fields: Any) -> Any:
    """Send the gate an event that differs from `BODY` in some fields."""
    return send_event(site, "codex", name, BODY | {"hook_event_name": name} | fields)


@pytest.mark.kafka
def test_a_command_without_an_exit_code_is_no_evidence(api_tenant: ApiTenant) -> None:
    """With `--ephemeral`, there is no transcript. The output is still reviewed."""
    session_id = secrets.token_hex(8)
    assert send(api_tenant, "PreToolUse", session_id=session_id) == {}
    answer = send(api_tenant, "PostToolUse", session_id=session_id, tool_response=f"card {REDACTED} end")
    assert (answer["reason"].startswith("card [REDACTED] end"), list_outcomes(api_tenant)) == (True, ["interrupted"])
    assert MESSAGES["failed"] not in answer["reason"]


@pytest.mark.kafka
@pytest.mark.parametrize(
    ("command", "line", "is_one_job"),
    [
        ("apply_patch <<'EOF'\n{}\nEOF\n", "+$a", True),
        ("cd src && apply_patch <<EOF\n{}\nEOF", "+a", True),
        ("apply_patch <<EOF\n{}\nEOF", "+a\\\n*** Add File: hidden", False),  # only a shell joins these lines
        ("pwd", "+a", False),  # another hook has rewritten the command
    ],
)
def test_a_patch_in_a_command_is_one_job(api_tenant: ApiTenant, command: str, line: str, is_one_job: bool) -> None:
    """This holds only if the gate has judged that very patch. The policy allows the command, but holds a `Write`."""
    patch, session = f"*** Begin Patch\n*** Add File: a\n{line}\n*** End Patch", {"session_id": secrets.token_hex(8)}
    inner = session | {"tool_name": "apply_patch", "tool_input": {"command": patch}}
    inner |= {"tool_use_id": "inner", "parent_tool_use_id": "call_1"}
    assert send(api_tenant, "PreToolUse", **session, tool_input={"command": command.format(patch)}) == {}
    assert (send(api_tenant, "PreToolUse", **inner) == {}) is is_one_job
    if is_one_job:
        assert send(api_tenant, "PostToolUse", **inner, tool_response="Success") == {}
        assert list_outcomes(api_tenant) == ["succeeded"]
    send(api_tenant, "SessionEnd", **session)


# --- the installer


@pytest.mark.parametrize(
    "text",
    [
        "",
        SETTINGS,
        SETTINGS.replace("\n", "\r\n"),
        "features.plugins = false\n",
        "[features]\nunified_exec_tty = true\n",
        'developer_instructions = """\n[features]\n[[hooks.PreToolUse]]\n"""\n# The end\n',
    ],
)
def test_the_hooks_are_added_once_and_removed_without_a_trace(edit: FileEdit, text: str) -> None:
    """Terminals are turned off unless the user has turned them on."""
    added = edit.add(text)
    assert (added != text, edit.add(added), edit.remove(added)) == (True, added, text)
    assert tomllib.loads(added)["features"]["unified_exec_tty"] is ("tty = true" in text)


@pytest.mark.parametrize(
    "text",
    [
        "[hooks]\nPreToolUse = []",
        "features = { plugins = false }\n\n[analytics]\nenabled = false\n",
        'hooks = { PreToolUse = [{ hooks = [{ command = "mine" }] }], SessionEnd = [] }\n',
        'hooks.PreToolUse = [{ hooks = [{ command = "mine" }] }]\n',
        '[hooks]\nstate = { other = { trusted_hash = "mine" } }\n',
    ],
)
def test_inline_settings_are_kept_and_restored(edit: FileEdit, text: str) -> None:
    """They must become tables while the hooks are installed."""
    edit.path.write_text(f"# A comment\n{text}")
    for _ in range(2):
        AGENT.install("http://127.0.0.1:1", "token")
    assert (AGENT.is_complete(), AGENT.find_problem()) == (True, None)
    for setting in ("# A comment", '"mine"', "plugins = false"):
        assert edit.path.read_text().count(setting) == f"# A comment\n{text}".count(setting)
    AGENT.remove()
    assert edit.path.read_text() == f"# A comment\n{text}"


@pytest.mark.parametrize("text", ["a = ", "hooks = 1", "[hooks]\nPreToolUse = 1", "[a]\nb = 1\nb = 2"])
def test_settings_that_cannot_be_edited_are_refused(edit: FileEdit, text: str) -> None:
    """The installer then writes nothing."""
    with pytest.raises(ValueError, match=r"."):
        edit.add(text)


def test_the_users_later_hook_stays_trusted_after_the_removal(edit: FileEdit) -> None:
    """The key of a hook's trust names its position, which changes when our hook before it is removed."""
    later = OWN_HOOK + f'\n[hooks.state."{edit.path}:pre_tool_use:POSITION:0"]\ntrusted_hash = "sha256:mine"\n'
    text = edit.add(SETTINGS) + later.replace("POSITION", "2")
    assert (edit.add(text), edit.remove(text)) == (text, SETTINGS + later.replace("POSITION", "1"))


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("\n[analytics]", f"{OWN_HOOK}\n[analytics]"),
        ('trusted_hash = "sha256:', 'trusted_hash = "sha256:0'),
        ("trusted_hash =", "enabled = false\ntrusted_hash ="),
        ("timeout = 600", "timeout = 5"),
    ],
)
def test_missing_trust_is_reported_and_restored(edit: FileEdit, old: str, new: str) -> None:
    """Codex would skip the hooks without a word."""
    damaged = edit.add(SETTINGS).replace(old, new)
    edit.path.write_text(damaged)
    assert "not trusted" in str(AGENT.find_problem())
    edit.path.write_text(edit.add(damaged))
    assert (AGENT.find_problem(), edit.path.read_text().count("codex.sh")) == (None, 5)


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("home/.codex/config.toml", "features.hooks = false"),
        ("home/.codex/fast.config.toml", "features.codex_hooks = false"),
        ("shop/.codex/config.toml", "features.hooks = false"),
        ("etc/requirements.toml", "allow_managed_hooks_only = true"),
        ("etc/config.toml", "broken"),
    ],
)
def test_a_setting_that_turns_hooks_off_is_reported(home: Path, path: str, text: str) -> None:
    """The message names the file."""
    file = home.parent / path
    file.parent.mkdir(exist_ok=True)
    file.write_text(text)
    assert str(file) in str(AGENT.find_problem())


def test_a_sandbox_that_can_reach_the_gate_is_reported(home: Path) -> None:
    """With the keys and a network, a script could approve its own request."""
    write_file(own_gate.get_path(own_gate.START_SCRIPT), b"")
    write_file(home / ".codex/config.toml", b"sandbox_workspace_write.network_access = true")
    assert "can approve its own requests" in str(AGENT.find_problem())
    write_file(home.parent / "etc/requirements.toml", b'permissions.filesystem.deny_read = ["~/.config/sluicegate"]')
    assert AGENT.find_problem() is None


@pytest.mark.parametrize(("startup", "answer", "code"), [("", DENIAL, 0), ("echo hi", {}, 0), ("echo hi", DENIAL, 2)])
def test_a_shell_that_prints_text_cannot_hide_an_answer(tmp_path: Path, startup: str, answer: Any, code: int) -> None:
    """Codex ignores an answer that follows other text, but it always blocks after exit code 2."""
    (tmp_path / "rc").write_text(startup)
    (tmp_path / "hook.sh").write_text(f"echo {shlex.quote(json.dumps(answer))}")
    command = ["/bin/bash", "-c", install.build_handler(tmp_path / "hook.sh", "PreToolUse")["command"]]
    variables = {"BASH_ENV": str(tmp_path / "rc")}
    done = subprocess.run(command, env=variables, input="", capture_output=True, text=True, check=False)
    assert (done.returncode, install.NOISY_SHELL in done.stderr) == (code, code == 2)


@pytest.mark.parametrize("subcommand", ["exec", "resume"])
def test_codex_exec_shows_why_a_prompt_is_blocked(tmp_path: Path, subcommand: str) -> None:
    """The hook writes to its parent's standard error, except in the interactive Codex, which shows the reason."""
    hook = install.build_handler(tmp_path / "missing.sh", "UserPromptSubmit")["command"]
    codex = '(exec /bin/sh -c "$1" 2>/dev/null); echo "hook: UserPromptSubmit Blocked $?" >&2'
    with (tmp_path / "errors").open("w") as errors:
        subprocess.run(["/bin/sh", "-c", codex, subcommand, hook], stderr=errors, check=True)
    printed = (tmp_path / "errors").read_text()
    assert ("Blocked 2" in printed, BLOCKED in printed) == (True, subcommand == "exec" and sys.platform == "linux")


# --- transcripts


def test_a_subagents_transcript_has_only_its_own_calls(tmp_path: Path) -> None:
    """It begins with a copy of its parent's conversation, and its prompt is not the user's."""
    direct = {"type": "function_call", "name": "exec_command", "arguments": '{"cmd": "ls", "workdir": "src"}'}
    changes = {"/p/a": {"type": "update", "unified_diff": "@@\n-a\n+b\n", "move_path": "/p/b"}}
    items = [
        {"type": "UserMessage", "id": "m", "content": [{"type": "text", "text": "Look"}]},
        {"type": "FileChange", "id": "exec-1", "changes": changes, "status": "declined"},
        {"type": "ImageView", "id": "exec-2", "path": "file:///p/a%20b.png"},
    ]
    lines = [
        ("session_meta", {"cwd": "/p", "source": {"subagent": {}}, "subagent_history_start_ordinal": 2}),
        ("response_item", direct | {"call_id": "parent"}),
        ("response_item", direct | {"call_id": "own"}),
        ("response_item", {"type": "function_call_output", "call_id": "own", "output": "Command blocked by a hook"}),
        *(("event_msg", {"type": "item_completed", "item": item}) for item in items),
    ]
    entries = (
        {"timestamp": "1970-01-01T00:00:01Z", "ordinal": ordinal, "type": kind, "payload": payload}
        for ordinal, (kind, payload) in enumerate(lines)
    )
    (tmp_path / "rollout.jsonl").write_text("\n".join(map(json.dumps, entries)))
    (run,) = TraceReader(tmp_path)
    assert (run.workspace, run.prompts, run.calls[2].arguments) == ("/p", [], {"file_path": "/p/a b.png"})
    assert [(call.tool, call.cwd, call.at_ms, call.has_failed, call.is_rejected) for call in run.calls] == [
        ("Bash", "/p/src", 1000, True, False),
        ("Bash", "/p", 1000, True, True),
        ("Read", "/p", 1000, False, False),
    ]


# --- the real program


def script(call: str) -> Use:
    """Return the call by which a newer model uses a tool. Codex waits for its end, even on a slow machine."""
    return "exec", {"input": f'// @exec: {{"yield_time_ms": 120000}}\ntext(await tools.{call})'}


def list_unknown(offered: set[str]) -> set[str]:
    """Return the offered tools that the table lacks. Each is given as `TOOL` or `NAMESPACE.TOOL`."""
    names = {name_tool(*name.rpartition(".")[::2]) for name in offered}
    return {name for name in names - TOOLS.keys() - UNHOOKED if not name.startswith(MCP)}


class Approving(Responses):
    """Also plays Codex's reviewing model, which allows every request."""

    def answer(self, path: str, request: Any) -> Iterator[str]:
        """Follow the script, unless Codex asks for a review."""
        is_review = (request.get("text") or {}).get("format")
        return self.review(path, request) if is_review else super().answer(path, request)

    def review(self, path: str, request: Any) -> Iterator[str]:
        """Yield an approval."""
        verdict = {"outcome": "allow", "risk_level": "low", "user_authorization": "high", "rationale": "fine"}
        with Responses(()) as silent:
            events = [*silent.answer(path, request)]
        return (event.replace('"Finis"', json.dumps(json.dumps(verdict))) for event in events)


def mount_requirements(start: str) -> list[str]:
    """Return the prefix of a command whose `requirements.toml` is the guide's example that begins with ``start``."""
    guide = (Path(__file__).parents[2] / "docs/integrations/codex.md").read_text()
    (settings,) = re.findall(rf"```toml\n({re.escape(start)}.*?)```", guide, re.DOTALL)
    Path("etc/codex").mkdir(parents=True)
    Path("etc/codex/requirements.toml").write_text(settings)
    return ["unshare", "-rm", "sh", "-c", 'mount -t overlay overlay -o lowerdir=etc:/etc /etc && exec "$@"', "sh"]


@pytest.fixture
def gated_home(home: Path, api_tenant: ApiTenant, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a home folder whose hooks reach the tenant, and which has the MCP server `hooked`."""
    for name, value in api_tenant.environment.items():
        monkeypatch.setenv(name, value)
    assert main(["install", "codex", "--wait=1"]) == 0
    DRIVER.add_mcp_server(home, "hooked", [sys.executable, "-S", "-c", MCP_SERVER])
    return home


@pytest.mark.kafka
def test_calls_from_scripts_and_subagents_are_gated(gated_home: Path) -> None:
    """All of the newer models call their tools from JavaScript. The table has every tool that they are offered."""
    config, project = gated_home / CONFIG, Path.cwd()
    config.write_text(config.read_text().replace("gpt-5.5", "gpt-6.3-astra"))
    (project / "card").write_text(f"card {REDACTED} end")
    (project / "key").write_text(HELD)
    spawn: Step = [
        ("collaboration.spawn_agent", {"message": "Tidy up", "task_name": "tidy", "fork_turns": "none"}),
        ("collaboration.wait_agent", {"timeout_ms": 600_000}),
    ]
    model, _ = run_agent(
        "codex",
        project,
        gated_home,
        ("exec", {"input": "text(ALL_TOOLS.map(tool => `<${tool.name}>`).join())"}),
        script('exec_command({cmd: "cat ../card", workdir: "src"})'),
        script('exec_command({cmd: "cat key"})'),
        script('exec_command({cmd: "rm -r ../src", workdir: "src"})'),
        script('exec_command({cmd: "cat", tty: true})'),
        script(f'mcp__hooked__read({{card: "{REDACTED[:9]}" + "{REDACTED[9:]}"}})'),
        spawn,
        script('exec_command({cmd: "rm -r src"})'),
        script('exec_command({cmd: "touch child"})'),
    )
    in_scripts = {name.replace("__", ".", 1) for name in re.findall(r"<(?!mcp__)(\w+)>", model.results[0])}
    assert ("apply_patch" in in_scripts, list_unknown(model.offered_tools | in_scripts)) == (True, set())
    expected = ["[REDACTED] end", WITHHELD, MESSAGES["denied"], "TTY execution is disabled", "[REDACTED]"]
    assert [text in result for text, result in zip(expected, model.results[1:], strict=False)] == [True] * 5
    assert [REDACTED in model.read, HELD in model.read] == [False, False]
    assert [(project / name).exists() for name in ("src", "child")] == [True, True]
    runs = sorted((run.prompts, [call.tool for call in run.calls]) for run in TraceReader(*list_histories()))
    assert runs == [([], ["Bash"]), (["go"], ["Bash", "Bash", "mcp__hooked__read", "Agent", "TaskOutput"])]


@pytest.mark.kafka
@pytest.mark.campaign
def test_calls_that_codex_reports_in_part_still_work(gated_home: Path, api_tenant: ApiTenant) -> None:
    """No event follows a failed patch, and a patch in a shell command has a second event before it."""
    file = Path.cwd() / "src/a.txt"
    file.write_text("old\n")
    failing, patch = DRIVER.edit(file, "absent", "new"), DRIVER.edit(Path("a.txt"), "old", "new")[1]["input"]
    search = "tool_search", {"query": "agent goal user", "limit": 30}
    in_shell = DRIVER.shell(f"cd src && apply_patch <<'EOF'\n{patch}\nEOF")
    model, _ = run_agent("codex", Path.cwd(), gated_home, failing, failing, in_shell, search, ("goals.get_goal", {}))
    assert ["verification failed" in result for result in model.results[:2]] == [True, True]
    assert (file.read_text(), "Success" in model.results[2], '"goal":null' in model.results[3]) == ("new\n", True, True)
    outcomes = until(lambda: found if len(found := list_outcomes(api_tenant)) >= 4 else [])
    assert outcomes == ["succeeded", "succeeded", "interrupted", "interrupted"]
    assert ("multi_agent_v1.send_input" in model.offered_tools, list_unknown(model.offered_tools)) == (True, set())


@pytest.mark.slow
@pytest.mark.campaign
@pytest.mark.parametrize("linked", ["HOME", "CODEX_HOME", "config.toml"])
def test_the_hooks_are_trusted_behind_a_symlink(home: Path, monkeypatch: pytest.MonkeyPatch, linked: str) -> None:
    """The key of a hook's trust has the path of the settings as Codex spells it. The gate is down."""
    link, variables = home.with_name("a lïnk"), {}
    if linked == "config.toml":
        (home / CONFIG).symlink_to((home / CONFIG).rename(link))
    else:
        link.symlink_to(home if linked == "HOME" else home / ".codex")
        monkeypatch.setenv(linked, str(link))
        variables[linked] = str(link)
    driver = DRIVER._replace(build_command=lambda *given: (DRIVER.build_command(*given)[0], variables))
    monkeypatch.setattr("tests.support.adapters.coding_codex.DRIVER", driver)
    AGENT.connect(Connection("http://127.0.0.1:1", "token"))
    model, printed = run_agent("codex", Path.cwd(), home, DRIVER.shell("touch ran"))
    assert (model.read, "UserPromptSubmit Blocked" in printed) == ("", True)


@pytest.mark.kafka
def test_a_request_to_leave_the_sandbox_waits_for_a_person(
    gated_home: Path, api_tenant: ApiTenant, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Codex's reviewing model is not asked until a person has approved, and it is still asked then."""

    def build_command(*given: Any) -> Any:
        command, variables = DRIVER.build_command(*given)
        return [*command[:3], "--approve-for-me", *command[5:]], variables

    def approve() -> None:
        job_id = api_tenant.request("touch left").job_id
        asked_before.extend(["touch left" in text for text in reviews])
        api_tenant.approve("touch left")
        api_tenant.http.get(f"/v1/jobs/{job_id}")  # until the agent API knows

    class Reviewing(Approving):
        def review(self, path: str, request: Any) -> Iterator[str]:
            reviews.append(json.dumps(request))
            return super().review(path, request)

    reviews: list[str] = []
    asked_before: list[bool] = []
    driver = DRIVER._replace(build_command=build_command, model=Reviewing)
    monkeypatch.setattr("tests.support.adapters.coding_codex.DRIVER", driver)
    call = "exec_command", {"cmd": "touch left", "sandbox_permissions": "require_escalated", "justification": "Why not"}
    model, printed = run_agent("codex", Path.cwd(), gated_home, call, approve, call)
    assert MESSAGES["waiting"] in model.results[0], printed
    assert (asked_before, len(reviews), Path("left").exists()) == ([], 1, True), printed


@pytest.mark.kafka
@pytest.mark.campaign
def test_the_guides_requirements_let_review_see_early_output(gated_home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Codex gets the administrator's file through an overlay of `/etc`, which only its own mount namespace has."""
    prefix = mount_requirements("allowed_web_search_modes")
    Path("card").write_text(f"card {REDACTED} end")

    def build_command(*given: Any) -> Any:
        command, variables = DRIVER.build_command(*given)
        return [*prefix, *command, "--enable=unified_exec"], variables

    monkeypatch.setattr("tests.support.adapters.coding_codex.DRIVER", DRIVER._replace(build_command=build_command))
    call = "exec_command", {"cmd": "cat card; sleep 3", "yield_time_ms": 1_000}
    model, printed = run_agent("codex", Path.cwd(), gated_home, call)
    assert ("[REDACTED] end" in model.read, REDACTED in model.read) == (True, False), printed
    assert "write_stdin" not in model.offered_tools


@pytest.mark.slow
@pytest.mark.campaign
@pytest.mark.parametrize(
    ("is_hidden", "has_network", "expected"),
    [(False, False, [{"key"}, {"key", "network"}]), (True, True, [{"network"}] * 2), (True, False, [set(), set()])],
)
def test_the_guides_requirements_hide_the_keys(
    home: Path, monkeypatch: pytest.MonkeyPatch, is_hidden: bool, has_network: bool, expected: list[set[str]]
) -> None:
    """A command runs in the sandbox, and again after an approved request to leave it.

    In the last case, the approved command has no network. That is one reason why the installer does not hide the keys.
    """
    for folder in OWN_FOLDERS:
        Path(folder).expanduser().mkdir(parents=True)
        Path(folder, "key").expanduser().write_text("<key>")
    prefix = mount_requirements("[permissions.filesystem]") if is_hidden else []
    options = "--approve-for-me", "-c", f"sandbox_workspace_write.network_access={json.dumps(has_network)}"

    def build_command(*given: Any) -> Any:
        command, variables = DRIVER.build_command(*given)
        return [*prefix, *command[:3], *options, *command[5:]], variables

    driver = DRIVER._replace(build_command=build_command, model=Approving)
    monkeypatch.setattr("tests.support.adapters.coding_codex.DRIVER", driver)
    with socket.create_server(("127.0.0.1", 0)) as gate:
        lines = [f"cat {folder}/key" for folder in OWN_FOLDERS]
        lines += [f"true >/dev/tcp/127.0.0.1/{gate.getsockname()[1]} && echo '<network>'", "echo '<ran>'"]
        Path("probe").write_text("\n".join(lines))
        leaving = {"cmd": "bash probe", "sandbox_permissions": "require_escalated", "justification": "Why not"}
        model, printed = run_agent("codex", Path.cwd(), home, DRIVER.shell("bash probe"), ("exec_command", leaving))
    reached = [set(re.findall(r"<(\w+)>", result)) for result in model.results]
    assert reached == [one | {"ran"} for one in expected], printed
