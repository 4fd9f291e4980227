"""`sluicegate policy draft`: from the tools of an MCP server to a policy in observe mode, and a first agent."""

from __future__ import annotations

import json
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

from typer import Argument, Option

from sluicegate.admin.policy_folder import editable_folder, folder_argument
from sluicegate.cli.configuration import settings
from sluicegate.cli.operate.agents import FolderOption
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import Output
from sluicegate.cli.policy.loading import text_of
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.files.names import topic_word
from sluicegate.schemas.safe_text import escape_line
from sluicegate.streams.keys.logins import OPERATOR

if TYPE_CHECKING:
    from sluicegate.admin.draft_folder import Drafted
    from sluicegate.streams.settings import Settings


def draft(
    server: Annotated[list[str] | None, Argument(help="After `--`: the MCP server's command, or its URL.")] = None,
    name: Annotated[str, Option(help="Its name in topics, job.NAME.TOOL. Default: from its package or host.")] = "",
    header: Annotated[list[str] | None, Option(help="For a URL, such as 'Authorization: Bearer $KEY'.")] = None,
    tools: Annotated[Path | None, Option(metavar="FILE", help="Read a result of `tools/list`; start nothing.")] = None,
    claude_code: Annotated[bool, Option("--claude-code", help="Claude Code's own tools, for its hooks.")] = False,
    agent: Annotated[str, Option(help="The agent of a new folder.")] = "assistant",
    policies: FolderOption = "",
    as_json: JsonOption = False,
) -> None:
    """Draft actions and rules from the tools of an MCP server or Claude Code, in observe mode. Nothing is published.

    A new folder also gets an agent with a token, and you as its reviewer. In a folder that is in use, what is there
    stays as it is. Run it again when the server has new tools.
    """
    from sluicegate.adapters.claude_code import SERVER, TOOLS
    from sluicegate.adapters.mcp.command import name_of
    from sluicegate.admin.draft_folder import draft_into

    out, found = Output(as_json), settings()
    if claude_code:
        if server or tools or name:
            raise BadInput("--claude-code takes no server, --tools or --name; draft each server by itself")
        name = SERVER
    elif not server and not (tools and name):
        raise BadInput("give the server's command or URL after `--`, or --tools and --name, or --claude-code")
    folder, name = editable_folder(found, policies), topic_word(name or name_of(server or ()))
    with out.working("asking the server for its tools"):
        listed = TOOLS if claude_code else _tools(server or [], header or [], tools)
    drafted = draft_into(folder, name, listed, agent)
    _say(out, folder, name, drafted)
    access = _first_token(out, found, agent) if drafted.reviewer else {}
    client = _client_settings(name, server, header or [], access) if server else None
    added = {each.topic: each.effect for each in drafted.added}
    out.result({"folder": str(folder), "name": name, **vars(drafted), "added": added, **access, "client": client})
    if client and drafted.new_rules:
        how = "the token is not shown again" if access else "`sluicegate agents token NAME` prints URL and token"
        out.say(f"\nput this into the settings of your MCP client; {how}:\n{json.dumps(client)}\n")
    elif access:
        out.say(f"SLUICEGATE_URL={access['url']}\nSLUICEGATE_TOKEN={access['token']}")
    if claude_code:
        out.say("once this policy is active, export URL and token and run `sluicegate hooks install` in your project")
    if drafted.files:
        where = folder_argument(found, folder, "--policies")
        first = f"up{where}" if drafted.reviewer else f"policy publish{folder_argument(found, folder)}"
        out.next(f"sluicegate {first}; after a day: sluicegate policy impact{where}")


def _tools(words: list[str], headers: list[str], file: Path | None) -> list[dict[str, Any]]:
    import asyncio

    from sluicegate.adapters.mcp.command import server_of
    from sluicegate.adapters.mcp.jobs import RESULT_DEFINITION
    from sluicegate.adapters.mcp.listing import tools_of
    from sluicegate.adapters.mcp.messages import parsed, tools_in

    listed = tools_in({"result": parsed(text_of(file))}) if file else asyncio.run(tools_of(server_of(words, headers)))
    if not listed:
        raise BadInput(f'`{file or words[0]}` gives no tools; a list looks like {{"tools": [{{"name": ...}}]}}')
    return [*listed, RESULT_DEFINITION] if words else listed


def _first_token(out: Output, found: Settings, agent: str) -> dict[str, str]:
    """URL and token; nothing if the agent has a token, which must stay valid, or another Kafka may not be set up."""
    from sluicegate.admin import tokens
    from sluicegate.cli.operate.tokens import renew_token
    from sluicegate.streams.keys import folder as keys

    keys.make_master(found)
    keys.new_agent(found, agent)
    if not found.embedded or tokens.has_one(found, agent):
        return {}
    return renew_token(out, found, agent, OPERATOR)


def _client_settings(name: str, words: list[str], headers: list[str], access: dict[str, str]) -> dict[str, Any]:
    # The whole path, because a client does not start it from this shell.
    command = shutil.which("sluicegate", path=Path(sys.executable).parent) or "sluicegate"
    arguments = ["mcp", "--name", name, *[f"--header={each}" for each in headers], "--", *words]
    variables = {f"SLUICEGATE_{key.upper()}": access.get(key, "...") for key in ("url", "token")}
    return {"mcpServers": {name: {"command": command, "args": arguments, "env": variables}}}


def _say(out: Output, folder: Path, name: str, drafted: Drafted) -> None:
    if drafted.new_rules:
        rows = [[each.topic, "runs" if each.effect == "read" else "waits", each.why] for each in drafted.added]
        out.table(("topic", "once enforced", "why"), sorted(rows, key=lambda row: row[1]))
    else:
        out.entries(drafted.added, {"new topic": "topic", "seems to": "effect", "why": "why"}, "there is no new tool")
        out.say(f"the rules stay as they are; to allow a new tool, add a rule to {name}.yaml")
    for topic, places in drafted.differing.items():
        advice = f"to accept that, check its rule in {name}.yaml, remove its entry from the actions, and draft again"
        out.note(f"warning: the server has changed {escape_line(', '.join(places))} of `{topic}`; {advice}")
    for what in drafted.enforced:
        out.note(f"warning: the folder still enforces {what}")
    if drafted.files:
        out.say(f"wrote to {escape_line(str(folder))}: {', '.join(drafted.files)}")
    if drafted.new_rules:
        out.say(f"until `sluicegate policy enforce`, these rules only record and protect nothing: job.{name}.* runs")
    if drafted.reviewer:
        out.say(f"you are the reviewer: `sluicegate reviewers login {drafted.reviewer}` prints a link to your page")
