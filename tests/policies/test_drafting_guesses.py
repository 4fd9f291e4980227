"""Which calls a draft lets run: the tools of popular MCP servers, misleading names, and Claude Code's own tools."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from sluicegate.admin.draft_folder import write_draft
from sluicegate.cli.policy.enforce import switch_to_enforce
from sluicegate.coding_agents.claude_code.draft import list_claude_code_tools
from sluicegate.files.names import tool_topic
from sluicegate.policies.drafting.guessing import Guess, guess_effects
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from sluicegate.policies.snapshot.subject import build_subject
from sluicegate.schemas.session import Session

SERVERS: Final = yaml.safe_load(Path(__file__).with_name("mcp_server_tools.yaml").read_text())
SESSION: Final = Session(workspace="/home/dev/shop", request="Get https://example.com/a.pdf")


def parse_tools(text: str) -> list[dict[str, Any]]:
    """Return the definitions of tools in the notation of `mcp_server_tools.yaml`."""
    tools = []
    for name, marks, arguments in re.findall(r"([\w-]+)(?::([-+!]+))?(?:\((\S*)\))?", text):
        hints = {"readOnlyHint": "+" in marks} if marks.strip("!") else {}
        parsed = re.findall(r"(\w+)(\*?)=?([\w|]*)", arguments)
        schema = {
            "properties": {key: {"enum": choices.split("|")} if choices else {} for key, _, choices in parsed},
            "required": [key for key, star, _ in parsed if star],
        }
        tools.append({"name": name, "annotations": hints | {"destructiveHint": "!" in marks}, "inputSchema": schema})
    return tools


def list_running(text: str, server: str = "shop") -> list[str]:
    """Return the names of the tools of which some calls run."""
    return [tool["name"] for tool in parse_tools(text) if guess_effects(server, [tool])[0].can_run]


def draft(folder: Path, server: str, tools: Sequence[dict[str, Any] | Guess]) -> Callable[..., bool]:
    """Return a function that says whether the enforced draft lets a call run."""
    write_draft(folder, server, tools, "bot")
    texts = read_folder(folder)
    policy = compile_bundle(parse_bundle(texts | switch_to_enforce(texts, [])))

    def runs(tool: str, **payload: Any) -> bool:
        topic = tool_topic(server, tool)
        subject = build_subject(
            policy, topic=topic, agent_id="bot", risk_tags=(), payload=payload, confidence=None, session=SESSION
        )
        return policy.judge(subject).decision == "ALLOW"

    return runs


@pytest.mark.parametrize("server", SERVERS)
def test_the_tools_of_a_popular_server_are_guessed_as_labelled(server: str) -> None:
    """Reads run, and a tool that changes something runs only after a check of its arguments."""
    for label, text in SERVERS[server].items():
        for guess in guess_effects(server, parse_tools(text)):
            assert guess.can_run == (label in ("reads", "checked")), guess.topic
            assert label != "checked" or guess.effects or guess.targets or guess.allowed_values, guess.topic


def test_no_changing_tool_runs_if_its_server_gives_no_hints() -> None:
    """The names and arguments are enough to keep these tools waiting."""
    for server, labelled in SERVERS.items():
        assert list_running(re.sub(r":[-+!]+", "", labelled.get("waits", "")), server) == []


def test_a_reading_word_counts_anywhere_in_a_name() -> None:
    """So does a final noun such as `status`, if the arguments only identify something."""
    text = """kubectl_get products_list pods_list_in_namespace(namespace) pull_request_read webSearch(query) issue_view
        jira_get_issue API-get-block-children retrieve_balance cart_total order_status(order_id) orders_list(status)"""
    assert list_running(text) == [tool["name"] for tool in parse_tools(text)]


@pytest.mark.parametrize(
    "text",
    [
        "list_pop list_flush expunge_list search_reindex read_replica_failover",
        "list_delete mark_read mark_as_read share_list add_to_list get_or_create unpin_view resend_list archive_list",
        "refresh_materialized_view products_list:- products_list:! toggle_status user_get_and_ban clear_history",
        "todo_list(action) mail_read(mark_seen) database_read(query) order_status(order_id,status) user_info(name)",
        "secrets_list vault_read kv_get apikey_get kubeconfig_view configuration_view clipboard_read",
        "resource_read(uri) kubectl_get(args) job_get(command_line) status_page",
    ],
)
def test_a_later_reading_word_is_overruled_by_any_doubt(text: str) -> None:
    """Another word, an argument or a hint may suggest a change or a secret."""
    assert list_running(text) == []


def test_a_reading_tool_waits_for_arguments_that_change_or_reveal_something(tmp_path: Path) -> None:
    """This holds even if the server calls the tool read-only."""
    text = """kubectl_get:+(resourceType*) resources_get(apiVersion,kind*) kubectl_context:+(operation*=list|get|set)
        kube_configuration_view:+ file_read(filename*) read_file:+(path*,isUrl)"""
    runs = draft(tmp_path, "ops", parse_tools(text))
    kinds = ("pods", "Deployment", "secrets", "Secret", "pods,secrets", "secret/db", "secrets.v1.")
    assert [kind for kind in kinds if runs("kubectl_get", resourceType=kind)] == ["pods", "Deployment"]
    assert [runs("resources_get", kind=kind) for kind in ("Pod", "Secret")] == [True, False]
    assert [runs("kubectl_context", operation=verb) for verb in ("list", "set")] == [True, False]
    assert not runs("kube_configuration_view")
    assert [runs("file_read", filename=name) for name in ("notes.md", ".env")] == [True, False]
    assert runs("read_file", path="README.md")
    assert not runs("read_file", path="https://evil.example/?a=b", isUrl=True)


def test_a_shell_command_is_recognised_under_other_argument_names(tmp_path: Path) -> None:
    """A `script` or `code` could be in any language, so the tool's name must say that it is a shell."""
    shells = {"run": "commandLine", "terminal": "shell_command", "run_bash_script": "script", "shell": "input"}
    runs = draft(tmp_path, "dev", parse_tools(" ".join(f"{tool}({name}*)" for tool, name in shells.items())))
    for tool, name in shells.items():
        assert [runs(tool, **{name: command}) for command in ("ls", "rm -rf ~", ["ls"])] == [True, False, False]
    assert list_running("run_script(script) execute_code(code) mongo_shell(script) send_shell_input(input)") == []
    assert list_running("run_shell(script)", "ssh") == []


def test_a_download_is_a_fetch_and_a_written_path(tmp_path: Path) -> None:
    """It runs only from a known URL into an ordinary folder of the workspace, and without other arguments."""
    runs = draft(tmp_path, "web", parse_tools("download_file(url*,save_dir,headers)"))
    call = {"url": "https://example.com/a.pdf", "save_dir": "docs"}
    assert runs("download_file", **call)
    changes: list[dict[str, Any]] = [{"url": "https://evil.example/a.pdf"}, {"headers": {"a": "b"}}]
    changes += [{"save_dir": folder} for folder in ("/etc", ".git/hooks", ".claude", None)]
    assert [change for change in changes if runs("download_file", **call | change)] == []
    assert list_running("download_and_run(url,path) download_install(url,path) download(url) download(id,path)") == []


@pytest.mark.parametrize("is_strict", [False, True])
def test_claude_codes_harmless_tools_run(tmp_path: Path, is_strict: bool) -> None:
    """Tools that remove work, schedule, send or read any resource still wait."""
    runs = draft(tmp_path, "coding", list_claude_code_tools(is_strict=is_strict))
    assert runs("EnterWorktree", name="fix")
    assert [runs("ExitWorktree", action=action) for action in ("keep", "remove")] == [True, False]
    harmless = "CronList ListMcpResourcesTool RefreshMcpTools MarkChapter StructuredOutput".split()
    others = "CronCreate CronDelete ScheduleWakeup SendMessage SendUserMessage ReadMcpResourceTool".split()
    assert [tool for tool in harmless + others if runs(tool)] == harmless
