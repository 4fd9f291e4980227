"""The command `sluicegate status`, which says whether the user's coding agents are protected.

It asks the gate with the URL and the token that each agent's hooks use, so it also checks hooks for a company's gate.
It changes nothing, and does not start the gate.
"""

from __future__ import annotations

import json
import os
import socket
import time
from contextlib import closing, suppress
from dataclasses import asdict, dataclass
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

import typer

from sluicegate.cli.operate import background, setup_older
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

ANSWER_SEC_MAX: Final = 5.0
_NEEDED_SERVICES: Final = ("api", "gate", "outputs", "keys", "desk")
_RUN_SETUP: Final = "run `sluicegate setup`"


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
    """Check whether your coding agents are protected, and say how to fix what is wrong.

    The command shows whether the gate of `sluicegate setup` runs. For each coding agent, it shows whether the hooks are
    installed and can run, which mode applies, and when a hook last got an answer. The exit code is 1 if something is
    wrong. Observe mode does not count as wrong.
    """
    from sluicegate.coding_agents.registry import find_agents

    out = Output(as_json)
    try:
        gate, gate_problem = _check_own_gate()
        down_url = find_own_url() if gate_problem else None
        agents = [_check_agent(program, down_url) for program in find_agents()]
    except OSError as error:
        raise Unavailable(f"a file cannot be read ({error}); correct that, and run this again") from None
    problems = [gate_problem] if gate_problem else []
    problems += [f"{agent.title}: {agent.problem}" for agent in agents if agent.problem]
    if not agents:
        problems.append(f"no coding agent was found; install one, and {_RUN_SETUP}")
    is_protected = not problems and all(agent.mode == "enforce" for agent in agents)
    out.print_json({"protected": is_protected, "gate": gate, "agents": [*map(asdict, agents)], "problems": problems})
    out.say(f"gate: {gate['state']}" + (f" as process {gate['pid']}, web UI at {gate['page']}" if gate["page"] else ""))
    rows = [[agent.title, agent.hooks, agent.mode, _format_age(agent.heard_at_ms)] for agent in agents]
    out.print_table(("agent", "hooks", "mode", "last heard"), rows, "no coding agents")
    for agent in agents:
        if agent.confined:
            out.say(f"sandbox: {agent.title} confines tests and scripts in this folder")
        elif agent.confined is False and agent.mode == "enforce" and agent.problem is None:
            out.say("sandbox: this project is not confined; `sluicegate hooks install --confine` confines it")
    for problem in problems:
        out.say(f"problem: {escape_line(problem, 1000)}")
    if problems:
        raise typer.Exit(NEGATIVE)
    observed = "not protected yet: observe mode only records; `sluicegate policy enforce` ends it"
    out.say("protected: risky calls wait for a person" if is_protected else observed)


def _check_own_gate() -> tuple[dict[str, Any], str | None]:
    """Return the state of the gate of `setup`, and what is wrong with it."""
    from sluicegate.infra.supervisor import read_last_lines

    gate: dict[str, Any] = {"state": "not set up", "pid": None, "page": None}
    if not own_gate.is_set_up():
        return gate, None
    run_dir = own_gate.get_path(own_gate.RUN_DIR)
    pid = background.find_running_pid(run_dir)
    if setup_older.has_old_run_folder():
        advice = f"{_RUN_SETUP}, which sets its log aside and keeps your policy"
        return gate | {"state": "outdated", "pid": pid}, f"an older version has set up the gate; {advice}"
    if pid is not None and (document := background.read_ready_document(run_dir, pid)) is not None:
        return {"state": "running", "pid": pid, "page": document["page"]}, _check_services(run_dir, document)
    if pid is not None:
        advice = f"wait a moment, or see {run_dir / background.LOG_FILE}"
        return gate | {"state": "starting", "pid": pid}, f"the gate is still starting; {advice}"
    if (run_dir / background.STOPPED_FILE).exists():
        return gate | {"state": "stopped"}, f"`sluicegate down` has stopped the gate; {_RUN_SETUP} to start it"
    url, token = own_gate.read_access()
    if not token:
        return gate | {"state": "not running"}, f"the setup was interrupted; {_RUN_SETUP} again"
    if errors := [line for line in read_last_lines(run_dir / background.LOG_FILE, 3) if line.startswith("error: ")]:
        return gate | {"state": "not running"}, f"the gate has ended with this {errors[-1]}; then {_RUN_SETUP}"
    if _is_port_taken(url):
        advice = f"stop that program, or set another `api_port` in {own_gate.get_path(own_gate.SETTINGS_FILE)}"
        return gate | {"state": "not running"}, f"another program listens at {url}; {advice}; then {_RUN_SETUP}"
    advice = f"the next prompt starts it; if that fails, {_RUN_SETUP}, which starts it and shows any error"
    return gate | {"state": "not running"}, f"the gate is not running, but {advice}"


def _is_port_taken(url: str) -> bool:
    parts = urlsplit(url)
    with suppress(OSError), socket.create_connection((parts.hostname, parts.port or 80), ANSWER_SEC_MAX):
        return True
    return False


def _check_services(run_dir: Path, document: dict[str, Any]) -> str | None:
    """Ask each service that a call needs whether it is ready. ``document`` is what `up` has written at its start."""
    if document["api"] != find_own_url():
        return f"the gate has moved to {document['api']}, where the hooks do not look for it; {_RUN_SETUP}"
    if silent := [name for name in _NEEDED_SERVICES if not _is_service_ready(run_dir, name)]:
        advice = f"see {run_dir / 'logs'}; if that lasts, run `sluicegate down`, and then `sluicegate setup`"
        return f"calls are blocked, because these services are not ready: {', '.join(silent)}; {advice}"
    return None


def _is_service_ready(run_dir: Path, name: str) -> bool:
    from http.client import HTTPConnection, HTTPException

    from sluicegate.streams.contract.services import get_ready_path

    with suppress(OSError, ValueError, KeyError, HTTPException):
        # The file also says whether the service is ready, but a process that hangs cannot correct it.
        port = json.loads(get_ready_path(run_dir, name, "0").read_bytes())["health_port"]
        with closing(HTTPConnection("127.0.0.1", port, timeout=ANSWER_SEC_MAX)) as connection:
            connection.request("GET", "/ready")
            return connection.getresponse().status == HTTPStatus.OK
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
