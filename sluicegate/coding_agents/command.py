"""`sluicegate hooks`: send the tool calls of a coding agent through the gate, or stop doing so.

This command uses argparse, so that it works in an installation without extras.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from sluicegate.adapters.client import WAIT_SEC, Client
from sluicegate.coding_agents.claude_code import install as claude_code
from sluicegate.coding_agents.claude_code.confine import install_confined
from sluicegate.coding_agents.common import own_gate
from sluicegate.coding_agents.common.command_hooks import CommandHookAgent
from sluicegate.coding_agents.common.hook_script import Connection
from sluicegate.coding_agents.registry import AGENTS, COMMAND_HOOK_AGENTS
from sluicegate.policies.calls.coding_tools import SERVER
from sluicegate.schemas.errors import BadInput, SluicegateError

CLAUDE_CODE: Final = "claude"
WAIT_SEC_MAX: Final = 45
"""The agent API ends a request after 59 s, and needs part of that time after the wait."""


def _find_agent(args: argparse.Namespace) -> CommandHookAgent | None:
    """Return the agent that the command line names; None for Claude Code."""
    if args.agent != CLAUDE_CODE and args.settings is not None:
        raise BadInput(f"--settings is only for Claude Code; the hooks of `{args.agent}` apply to all your projects")
    return COMMAND_HOOK_AGENTS.get(args.agent)


def _install_agent(agent: CommandHookAgent, url: str, token: str, args: argparse.Namespace) -> list[str]:
    ca_file = os.environ.get("SLUICEGATE_CA_FILE", "")
    enforces = " ".join(args.enforces)
    agent.connect(Connection(url, token, ca_file and str(Path(ca_file).absolute()), args.wait, enforces))
    lines = [f"wrote the hooks to {' and '.join(map(str, agent.list_files()))}; they gate all your sessions"]
    lines.append(f"stored the token in {agent.headers_file}")
    problem = agent.find_problem()
    return lines if problem is None else [*lines, f"warning: {problem}"]


def _install(args: argparse.Namespace) -> str:
    agent = _find_agent(args)
    if args.confine and agent is not None:
        raise BadInput("--confine is only for Claude Code; leave it out")
    if not 0 <= args.wait <= WAIT_SEC_MAX:
        raise BadInput(f"--wait `{args.wait:g}` is not possible; give 0 to {WAIT_SEC_MAX} seconds")
    url, token = (os.environ.get(f"SLUICEGATE_{name}", "").strip() for name in ("URL", "TOKEN"))
    if is_own_gate := not url and not token and own_gate.is_set_up():
        url, token = own_gate.read_access()
    with Client(url, token, retry_sec=2) as api:
        catalog = api.tools()  # hooks with a wrong URL or token would block all work
    actions = [one for one in (*catalog["tools"], *catalog["patterns"]) if one["topic"].startswith(f"job.{SERVER}.")]
    if agent is not None:
        lines = _install_agent(agent, api.url, token, args)
    else:
        lines = install_confined(api.url, args, token) if args.confine else claude_code.install(api.url, args)
    lines.append(f"{AGENTS[args.agent].title} is agent `{catalog['agent_id']}`")
    if not any(action["run_by"] == "agent" for action in actions):
        lines.append("warning: the policy does not name its tools; `sluicegate policy draft --claude-code` adds them")
    if any(action["observed"] for action in actions):
        lines.append("warning: observe mode only records and protects nothing yet; `sluicegate policy enforce` ends it")
    if agent is not None:
        return "\n".join([*lines, f"next: start `{agent.name}`; a session that is open already must be restarted"])
    lines.append("check `claude --version`: before 2.1.295 it may run calls while the agent API is unavailable")
    needs_token = not is_own_gate or args.settings is not None
    return "\n".join([*lines, "next: start `claude`" + " with SLUICEGATE_TOKEN exported" * needs_token])


def _remove(args: argparse.Namespace) -> str:
    if (agent := _find_agent(args)) is None:
        return claude_code.remove(args)
    lines = [f"removed the hooks from {file}" for file in agent.remove()]
    return "\n".join([*lines, f"{agent.title} has no hooks of Sluicegate now"])


def build_parser() -> argparse.ArgumentParser:
    """Build the parser of the command line. The reference of commands is generated from it."""
    parser = argparse.ArgumentParser(
        prog="sluicegate hooks",
        description="Send each tool call of a coding agent through the gate.",
        epilog="`sluicegate policy draft --coding-agents` writes a first policy.",
    )
    subcommands = parser.add_subparsers(required=True)
    install = subcommands.add_parser(
        "install",
        help="Install the hooks of a coding agent.",
        description="Install the hooks of a coding agent. Those of Claude Code gate the project in the current "
        "folder, and those of the other agents gate all your projects. First set SLUICEGATE_URL to the address of the "
        "agent API, and SLUICEGATE_TOKEN to the agent's token. Without them, the gate of `sluicegate setup` is used.",
    )
    remove_help = "Remove the hooks of a coding agent. For Claude Code, remove those of the current project."
    remove = subcommands.add_parser("remove", help=remove_help, description=remove_help)
    for subcommand, run in ((install, _install), (remove, _remove)):
        subcommand.set_defaults(run=run)
        names = tuple(AGENTS)
        agent_help = f"The coding agent: {', '.join(names)}. Default: {CLAUDE_CODE}."
        subcommand.add_argument(
            "agent", nargs="?", default=CLAUDE_CODE, choices=names, metavar="AGENT", help=agent_help
        )
        settings_help = (
            "Change this settings file of Claude Code instead of the current project. Give "
            "~/.claude/settings.json to cover all your projects."
        )
        subcommand.add_argument("--settings", type=Path, metavar="FILE", help=settings_help)
    add = install.add_argument
    add(
        "--wait",
        type=float,
        default=WAIT_SEC,
        metavar="SEC",
        help="Seconds to wait for a reviewer before telling the model to retry later. Default: 30.",
    )
    add(
        "--enforces",
        action="append",
        default=[],
        metavar="CONSTRAINT",
        help="Declare that you have configured the coding agent to enforce this constraint itself.",
    )
    add("--confine", action="store_true", help="Run tests, builds and scripts in Claude Code's own sandbox.")
    return parser


def main(argv: Sequence[str] | None = None) -> int:
    """Run with the arguments after `hooks`. Return 2 for bad input, 3 if the API or the file cannot be reached."""
    args = build_parser().parse_args(argv)
    try:
        sys.stdout.write(f"{args.run(args)}\n")
    except (SluicegateError, OSError) as error:
        sys.stderr.write(f"error: {error}\n")
        return 2 if isinstance(error, BadInput) else 3
    return 0
