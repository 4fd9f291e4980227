"""The command `sluicegate status`, which reports the running gate, and whether the user's coding agents are protected.

`gate_status.py` finds and describes the gate of the current folder. This module adds the gate of `setup` and the hooks,
but only for a user who has installed any. It asks the gate with the URL and the token that each agent's hooks use, so
it also checks hooks for a company's gate. The command changes nothing, and does not start a gate.
"""

from __future__ import annotations

import os
import socket
import time
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

import typer

from sluicegate.cli.configuration import select_own_gate
from sluicegate.cli.operate import background, gate_status, setup_older
from sluicegate.cli.operate.gate_status import ANSWER_SEC_MAX, GateStatus
from sluicegate.cli.operate.setup import find_own_url
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import NEGATIVE, Output
from sluicegate.coding_agents.common import own_gate
from sluicegate.policies.calls.coding_tools import SERVER
from sluicegate.schemas.errors import SluicegateError, Unavailable
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.coding_agents.claude_code.hook_script import Project
    from sluicegate.coding_agents.common.agent import CodingAgent
    from sluicegate.coding_agents.common.hook_script import Connection

_RUN_SETUP: Final = "run `sluicegate setup`"
_NO_GATE: Final = (
    "no gate runs for this folder; start one with `sluicegate dev` for your own agent, `sluicegate setup` for coding "
    "agents, or `sluicegate up` for a team"
)


@dataclass
class AgentStatus:
    """One row of the table. ``mode`` is None unless the agent's gate has answered."""

    name: str
    title: str
    hooks: str = "missing"
    url: str | None = None
    mode: str | None = None
    heard_at_ms: int | None = None
    problem: str | None = None
    confined: bool | None = None
    """None if that was not checked, as for hooks that were installed with `--settings`."""


def status(as_json: JsonOption = False) -> None:
    """Show which gate is running, and say how to fix what is wrong.

    The command finds the gate that runs in this folder, that your settings name, or that `sluicegate setup` has
    started. It shows the gate's addresses, its active policy, its pauses and the number of waiting requests.

    If you have installed hooks for coding agents, the command also shows for each agent whether the hooks can run,
    which mode applies, and when a hook last got an answer.

    The exit code is 1 if something is wrong, or if no gate runs. A pause and observe mode do not count as wrong. If you
    have hooks, only the hooks and their gate determine the exit code.
    """
    out = Output(as_json)
    try:
        problems = _report_hooks(out) if _has_hooks() else _report_folder_gate(out)
    except OSError as error:
        raise Unavailable(f"a file cannot be read ({error}); correct that, and run this again") from None
    for problem in problems:
        out.say(f"problem: {escape_line(problem, 1000)}")
    if problems:
        raise typer.Exit(NEGATIVE)


def _has_hooks() -> bool:
    """Return whether the user wants coding agents to be gated, in this folder or in any other."""
    from sluicegate.coding_agents.claude_code.install import read_projects
    from sluicegate.coding_agents.registry import AGENTS

    return bool(own_gate.is_set_up() or read_projects() or any(agent.read_connection() for agent in AGENTS.values()))


def _report_folder_gate(out: Output) -> list[str]:
    """Print the status for a user without hooks, and return the problems."""
    gate = gate_status.check_folder_gate(out) or GateStatus("not set up", _NO_GATE)
    problems = [gate.problem] if gate.problem else []
    out.print_json({"protected": None, "gate": asdict(gate), "other_gate": None, "agents": [], "problems": problems})
    gate_status.print_gate(out, gate, "gate")
    return problems


def _report_hooks(out: Output) -> list[str]:
    """Print the status for a user with hooks, and return the problems of the hooks and of the gate of `setup`."""
    from sluicegate.coding_agents.registry import find_agents

    gate, other_gate = _check_own_gate(out), _find_other_gate(out)
    down_url = find_own_url() if gate.problem else None
    agents = [_check_agent(program, down_url) for program in find_agents()]
    problems = [gate.problem] if gate.problem else []
    problems += [f"{agent.title}: {agent.problem}" for agent in agents if agent.problem]
    if not agents:
        problems.append(f"no coding agent was found; install one, and {_RUN_SETUP}")
    is_protected = not problems and all(agent.mode == "enforce" for agent in agents)
    gates = {"gate": asdict(gate), "other_gate": None if other_gate is None else asdict(other_gate)}
    out.print_json({"protected": is_protected, **gates, "agents": [*map(asdict, agents)], "problems": problems})
    if other_gate is not None:
        gate_status.print_gate(out, other_gate, "gate of this folder")
        if other_gate.problem:
            out.say(f"  note: {escape_line(other_gate.problem, 1000)}")
    if other_gate is None:
        gate_status.print_gate(out, gate, "gate")
    elif own_gate.is_set_up():
        gate_status.print_gate(out, gate, "gate of `setup`")
    rows = [[agent.title, agent.hooks, agent.mode, _format_age(agent.heard_at_ms)] for agent in agents]
    out.print_table(("agent", "hooks", "mode", "last heard"), rows, "no coding agents")
    for agent in agents:
        if agent.confined:
            out.say(f"sandbox: {agent.title} confines tests and scripts in this folder")
        elif agent.confined is False and agent.mode == "enforce" and agent.problem is None:
            out.say("sandbox: this project is not confined; `sluicegate hooks install --confine` confines it")
    if not problems:
        observed = "not protected yet: observe mode only records; `sluicegate policy enforce` ends it"
        out.say("protected: risky calls wait for a person" if is_protected else observed)
    return problems


def _find_other_gate(out: Output) -> GateStatus | None:
    """Check the gate of this folder, unless it is that of `setup`. Its errors must not stop the check of the hooks."""
    from sluicegate.streams.settings import find_run_dir

    try:
        if own_gate.is_set_up() and find_run_dir().resolve() == own_gate.get_path(own_gate.RUN_DIR).resolve():
            return None
        gate = gate_status.check_folder_gate(out)
    except (SluicegateError, OSError) as error:
        return GateStatus("unknown", str(error))
    is_own = gate is not None and own_gate.is_set_up() and gate.api is not None and gate.api == find_own_url()
    return None if is_own else gate


def _check_own_gate(out: Output) -> GateStatus:
    """Return the state of the gate of `setup`, and what is wrong with it."""
    if not own_gate.is_set_up():
        return GateStatus("not set up")
    run_dir = own_gate.get_path(own_gate.RUN_DIR)
    pid = background.find_running_pid(run_dir)
    if setup_older.has_old_run_folder():
        advice = f"{_RUN_SETUP}, which sets its log aside and keeps your policy"
        return GateStatus("outdated", f"an older version has set up the gate; {advice}", pid)
    if pid is None and (run_dir / background.STOPPED_FILE).exists():
        return GateStatus("stopped", f"`sluicegate down` has stopped the gate; {_RUN_SETUP} to start it")
    if pid is None:
        return GateStatus("not running", _explain_not_running(run_dir))
    gate = gate_status.read_up(run_dir, pid)
    if gate.problem is None and gate.api != find_own_url():
        gate.problem = f"the gate has moved to {gate.api}, where the hooks do not look for it; {_RUN_SETUP}"
    if gate.problem is None:
        gate.problem = gate_status.check_services(run_dir, "run `sluicegate down`, and then `sluicegate setup`")
    if gate.problem is None:
        with select_own_gate():
            gate_status.add_details(out, gate)
    return gate


def _explain_not_running(run_dir: Path) -> str:
    """Say why the gate of `setup` does not run, although nobody has stopped it, and what to do."""
    from sluicegate.infra.supervisor import read_last_lines

    url, token = own_gate.read_access()
    if not token:
        return f"the setup was interrupted; {_RUN_SETUP} again"
    if errors := [line for line in read_last_lines(run_dir / background.LOG_FILE, 3) if line.startswith("error: ")]:
        return f"the gate has ended with this {errors[-1]}; then {_RUN_SETUP}"
    if _is_port_taken(url):
        advice = f"stop that program, or set another `api_port` in {own_gate.get_path(own_gate.SETTINGS_FILE)}"
        return f"another program listens at {url}; {advice}; then {_RUN_SETUP}"
    advice = f"the next prompt starts it; if that fails, {_RUN_SETUP}, which starts it and shows any error"
    return f"the gate is not running, but {advice}"


def _is_port_taken(url: str) -> bool:
    parts = urlsplit(url)
    with suppress(OSError), socket.create_connection((parts.hostname, parts.port or 80), ANSWER_SEC_MAX):
        return True
    return False


def _check_agent(program: CodingAgent, down_url: str | None) -> AgentStatus:
    """Check one agent. The gate at ``down_url`` is not asked, because its problem is known."""
    from sluicegate.coding_agents.claude_code.confine import is_confined
    from sluicegate.coding_agents.claude_code.install import find_project
    from sluicegate.coding_agents.common.install import get_own_file

    agent = AgentStatus(program.name, program.title)
    with suppress(FileNotFoundError):
        agent.heard_at_ms = int(get_own_file(program.name, ".heard").stat().st_mtime * 1000)
    project = find_project(Path.cwd()) if program.name == "claude" else None
    if (connection := program.read_connection() if project is None else _build_connection(project)) is None:
        agent.problem = f"no hooks gate it in this folder; {_RUN_SETUP}"
        return agent
    agent.url, is_own = connection.url, connection.url == find_own_url()
    repair = _RUN_SETUP if is_own else f"run `sluicegate hooks install {program.name}` again"
    try:
        if not program.is_complete():
            agent.hooks, agent.problem = "changed", f"its hooks are incomplete, outdated or not trusted; {repair}"
        else:
            agent.problem = program.find_problem()
            agent.hooks = "ineffective" if agent.problem else "active"
        if connection.url != down_url:
            agent.mode = _fetch_mode(connection)
            if project is not None and is_confined(project):
                agent.problem = agent.problem or _check_sandbox(project, connection, agent.mode)
                agent.confined = agent.problem is None and agent.mode == "enforce"
            elif project is not None:
                agent.confined = False
    except SluicegateError as error:
        if program.name == "claude" and is_own and connection.token != own_gate.read_token(connection.url):
            repair = "unset SLUICEGATE_TOKEN, which takes precedence over the stored token"
        agent.problem = agent.problem or (f"{error}; if that does not help, {repair}" if is_own else str(error))
    return agent


def _check_sandbox(project: Project, connection: Connection, mode: str) -> str | None:
    """Return what is wrong with the sandbox in the current folder, with the remedy. Raises SluicegateError."""
    from sluicegate.coding_agents.claude_code.confine import fetch_terms, find_sandbox_problem

    terms = fetch_terms(connection.url, connection.token)
    return find_sandbox_problem(terms, project, Path.cwd(), is_enforced=mode != "observe")


def _build_connection(project: Project) -> Connection:
    """Return the connection that a session of Claude Code would use, if it were started from this shell."""
    from sluicegate.coding_agents.common.hook_script import Connection

    token = os.environ.get("SLUICEGATE_TOKEN") or own_gate.read_token(project.url)
    return Connection(project.url, token, project.ca_file)


def _fetch_mode(connection: Connection) -> str:
    """Ask the gate whether it enforces its rules for the coding agents' tools. Raises SluicegateError."""
    from sluicegate.adapters.client import Client

    if not connection.token:
        raise Unavailable(f"its hooks have no token for {connection.url}; export SLUICEGATE_TOKEN")
    with Client(connection.url, connection.token, ca_file=connection.ca_file or None, retry_sec=0) as api:
        catalog = api.tools()
    actions = [one for one in (*catalog["tools"], *catalog["patterns"]) if one["topic"].startswith(f"job.{SERVER}.")]
    if not actions:
        raise Unavailable("the policy does not name its tools; `sluicegate policy draft --coding-agents` adds them")
    return "observe" if any(action["observed"] for action in actions) else "enforce"


def _format_age(at_ms: int | None) -> str:
    if at_ms is None:
        return "never"
    seconds = max(0, int(time.time()) - at_ms // 1000)
    for unit, length in (("days", 86_400), ("h", 3_600), ("min", 60)):
        if seconds >= 2 * length:
            return f"{seconds // length} {unit} ago"
    return f"{seconds} s ago"
