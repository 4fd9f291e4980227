"""The command `sluicegate policy draft`, which writes a first policy for the tools of an MCP server or Claude Code.

    sluicegate policy draft --name files -- SERVER_COMMAND
    sluicegate policy draft --claude-code

This module gets the tools and prints the result; `sluicegate/admin/draft_folder.py` writes the files. Drafting is a
separate command and not a part of the MCP proxy, because an agent's token must never be able to change policy.
"""

from __future__ import annotations

import json
import shutil
import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

from typer import Argument, Option

from sluicegate.admin.policy_folder import format_folder_argument, resolve_editable_folder
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.operate.agents import FolderOption
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import Output
from sluicegate.cli.policy.loading import read_text_file
from sluicegate.files.names import to_topic_segment
from sluicegate.policies.calls.coding_tools import SERVER
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.keys.logins import OPERATOR
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.admin.draft_folder import DraftResult
    from sluicegate.policies.drafting.guessing import Guess
    from sluicegate.streams.settings import Settings
ByWorkerOption = Annotated[
    bool,
    Option(
        "--worker",
        help="Draft for a server that `sluicegate worker` runs, so that only the worker has the credentials. These "
        "rules are enforced from the start.",
    ),
]
ProfileOption = Annotated[
    Literal["everyday", "strict"] | None,
    Option(
        help="With --claude-code: `everyday` (the default) lets tests and builds run, and `strict` requires "
        "approval for them."
    ),
]
ServerArgument = Annotated[
    list[str] | None,
    Argument(help="The command that starts the MCP server, or the server's URL. Write it after `--`."),
]
ToolsOption = Annotated[
    Path | None,
    Option(metavar="FILE", help="Read the tools from a saved `tools/list` result instead of starting the server."),
]
CodingAgentsOption = Annotated[
    bool,
    Option(
        "--coding-agents",
        "--claude-code",
        help="Draft one policy for the built-in tools of Claude Code, Codex and the other coding agents.",
    ),
]
TrustHostOption = Annotated[
    list[str] | None,
    Option(metavar="HOST", help="A host that the agent may reach without approval. Repeat the option for several."),
]


def draft(
    server: ServerArgument = None,
    *,
    name: Annotated[
        str, Option(help="The server's name in job topics (job.NAME.TOOL). Default: derived from its package or host.")
    ] = "",
    header: Annotated[
        list[str] | None, Option(help="An HTTP header to send to a server's URL, such as 'Authorization: Bearer $KEY'.")
    ] = None,
    tools: ToolsOption = None,
    by_worker: ByWorkerOption = False,
    claude_code: CodingAgentsOption = False,
    profile: ProfileOption = None,
    trust_host: TrustHostOption = None,
    agent: Annotated[str, Option(help="The id of the agent to create, if the folder is new.")] = "assistant",
    policies: FolderOption = "",
    as_json: JsonOption = False,
) -> None:
    """Draft a policy from the tools of an MCP server or of the coding agents.

    The drafted rules start in observe mode, and nothing is published. A new folder also gets an agent with a token, and
    you as its reviewer. An existing folder keeps its entries, so you can run the command again when the server has new
    tools.

    Example:
        sluicegate policy draft --policies my-policies -- uvx mcp-server-git
        sluicegate policy draft --policies my-policies --claude-code
    """
    from sluicegate.adapters.mcp.command import guess_server_name
    from sluicegate.admin.draft_folder import write_draft
    from sluicegate.coding_agents.draft import list_coding_tools

    out, settings = Output(as_json), load_settings()
    if claude_code:
        if server or tools or name or by_worker:
            raise BadInput("--claude-code takes no server, --tools, --name or --worker; draft each server by itself")
        name = SERVER
    elif profile is not None:
        raise BadInput("--profile needs --claude-code; for a server, edit the drafted rules")
    elif not server and not (tools and name):
        raise BadInput("give the server's command or URL after `--`, or --tools and --name, or --claude-code")
    folder = resolve_editable_folder(settings, policies)
    name = to_topic_segment(name or guess_server_name(server or ()))
    is_strict = profile == "strict"
    with out.show_status("asking the server for its tools"):
        definitions = (
            list_coding_tools(is_strict=is_strict)
            if claude_code
            else _load_tools(server or [], header or [], tools, by_worker=by_worker)
        )
    write = partial(write_draft, run_folders=settings.list_run_dir_spellings(), asks_once=not is_strict)
    drafted = write(folder, name, definitions, agent, trust_host or (), by_worker=by_worker)
    _print_draft(out, folder, name, drafted, is_enforced=by_worker)
    if profile is not None and not drafted.new_rules:
        out.note(f"warning: --profile has no effect, because {name}.yaml exists; edit `risk_tags_only` there")
    access = _issue_first_token(out, settings, agent) if drafted.reviewer else {}
    client = _build_client_config(name, server, header or [], access) if server else None
    if by_worker:
        client = _build_url_config(access)
    added = {guess.topic: guess.effect for guess in drafted.added}
    out.print_json({"folder": str(folder), "name": name, **vars(drafted), "added": added, **access, "client": client})
    _print_access(out, client if drafted.new_rules else None, access)
    if claude_code:
        out.say("once this policy is active, export URL and token and run `sluicegate hooks install` in your project")
    if drafted.files:
        _suggest_next_steps(out, settings, folder, name, drafted, by_worker=by_worker)


def _suggest_next_steps(
    out: Output, settings: Settings, folder: Path, name: str, drafted: DraftResult, *, by_worker: bool
) -> None:
    folder_option = format_folder_argument(settings, folder, "--policies")
    folder_argument = format_folder_argument(settings, folder)
    first = f"up{folder_option}" if drafted.reviewer else f"policy publish{folder_argument}"
    if by_worker:
        out.suggest(f"sluicegate {first}; then: sluicegate worker --name {name} -- SERVER")
    else:
        out.suggest(f"sluicegate {first}; after a day: sluicegate policy impact{folder_option}")


def _print_access(out: Output, client: dict[str, Any] | None, access: dict[str, str]) -> None:
    if client:
        token_hint = "the token is not shown again" if access else "`sluicegate agents token NAME` prints URL and token"
        out.say(f"\nput this into the settings of your MCP client; {token_hint}:\n{json.dumps(client)}\n")
    elif access:
        out.say(f"SLUICEGATE_URL={access['url']}\nSLUICEGATE_TOKEN={access['token']}")


def _load_tools(
    server_args: list[str], headers: list[str], file: Path | None, *, by_worker: bool
) -> list[dict[str, Any]]:
    import asyncio

    from sluicegate.adapters.mcp.command import build_server
    from sluicegate.adapters.mcp.jobs import RESULT_DEFINITION
    from sluicegate.adapters.mcp.listing import fetch_tools
    from sluicegate.adapters.mcp.messages import extract_tools, parse_json

    if file:
        tools = extract_tools({"result": parse_json(read_text_file(file))})
    else:
        tools = asyncio.run(fetch_tools(build_server(server_args, headers)))
    if not tools:
        raise BadInput(
            f'`{file or server_args[0]}` lists no tools; a list of tools looks like {{"tools": [{{"name": ...}}]}}'
        )
    return [*tools, RESULT_DEFINITION] if server_args and not by_worker else tools


def _issue_first_token(out: Output, settings: Settings, agent: str) -> dict[str, str]:
    """Create the agent's key, issue its first token, and return `url` and `token`.

    The result is empty if the agent already has a token, or if Kafka is external and so may not be set up yet.
    """
    from sluicegate.admin import tokens
    from sluicegate.cli.operate.tokens import issue_token
    from sluicegate.streams.keys import folder as keys

    keys.make_master(settings)
    keys.create_agent_key(settings, agent)
    if not settings.embedded or tokens.has_token(settings, agent):
        return {}
    return issue_token(out, settings, agent, OPERATOR)


def _build_client_config(
    name: str, server_args: list[str], headers: list[str], access: dict[str, str]
) -> dict[str, Any]:
    # Use the absolute path, because the MCP client does not have this shell's PATH.
    command = shutil.which("sluicegate", path=Path(sys.executable).parent) or "sluicegate"
    arguments = ["mcp", "--name", name, *[f"--header={header}" for header in headers], "--", *server_args]
    variables = {f"SLUICEGATE_{key.upper()}": access.get(key, "...") for key in ("url", "token")}
    return {"mcpServers": {name: {"command": command, "args": arguments, "env": variables}}}


def _build_url_config(access: dict[str, str]) -> dict[str, Any]:
    headers = {"Authorization": f"Bearer {access.get('token', '...')}"}
    return {
        "mcpServers": {"sluicegate": {"type": "http", "url": f"{access.get('url', '...')}/mcp", "headers": headers}}
    }


def _describe_outcome(guess: Guess) -> str:
    if not guess.can_run:
        return "waits"
    if guess.allowed_tags is not None or guess.allowed_values:
        return "depends"
    return "runs"


def _print_draft(out: Output, folder: Path, name: str, drafted: DraftResult, *, is_enforced: bool) -> None:
    if drafted.new_rules:
        rows = [[guess.topic, _describe_outcome(guess), guess.reason] for guess in drafted.added]
        out.print_table(
            ("topic", "a call" if is_enforced else "once enforced", "why"), sorted(rows, key=lambda row: row[1])
        )
    else:
        out.print_entries(
            drafted.added, {"new topic": "topic", "seems to": "effect", "why": "reason"}, "there is no new tool"
        )
        out.say(f"the rules stay as they are; to allow a new tool, add a rule to {name}.yaml")
    for topic, changed_fields in drafted.differing.items():
        advice = f"to accept that, check its rule in {name}.yaml, remove its entry from the actions, and draft again"
        out.note(f"warning: the server has changed the {escape_line(', '.join(changed_fields))} of `{topic}`; {advice}")
    for enforced_part in drafted.enforced:
        out.note(f"warning: the folder still enforces {enforced_part}")
    if drafted.files:
        out.say(f"wrote to {escape_line(str(folder))}: {', '.join(drafted.files)}")
    if drafted.new_rules and not is_enforced:
        out.say(f"until `sluicegate policy enforce`, these rules only record and protect nothing: job.{name}.* runs")
    if any("shell" in guess.effects.values() for guess in drafted.added):
        out.say(
            "reading a command stops accidents and plain attacks; "
            "an agent that writes a script and runs it needs a sandbox or a worker"
        )
    if drafted.reviewer:
        out.say(f"you are the reviewer: `sluicegate reviewers login {drafted.reviewer}` prints a link to the web UI")
