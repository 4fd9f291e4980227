"""Find the gate that commands in this folder use, and describe it for `sluicegate status`.

The first of these that exists is reported:

1. An `up` that runs in the run folder.
2. The gates on a Kafka that the settings name, or on an embedded Kafka that something other than `up` has started.
3. The agent API that the setting `api_url` or the variable `SLUICEGATE_URL` names.
4. A run folder in which nothing runs.
"""

from __future__ import annotations

import json
import os
from contextlib import closing, suppress
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sluicegate.cli.configuration import load_settings
from sluicegate.cli.operate import background
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import SluicegateError
from sluicegate.text.safe_text import escape_line
from sluicegate.text.urls import mask_url

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

ANSWER_SEC_MAX: Final = 5.0
_NEEDED_SERVICES: Final = ("api", "gate", "outputs", "keys", "desk")


@dataclass
class GateStatus:
    """What is known about a gate. A field is None if it does not apply, or could not be read from this host."""

    state: str
    problem: str | None = None
    pid: int | None = None
    run_dir: str | None = None
    page: str | None = None
    api: str | None = None
    kafka: str | None = None
    policy: str | None = None
    paused: list[str] | None = None
    waiting_requests: int | None = None


def check_folder_gate(out: Output) -> GateStatus | None:
    """Check the gate of this folder's settings. Return None if there is none.

    Raises:
        BadInput: A setting is invalid, or the run folder has another format.
        Unavailable: The embedded Kafka neither answers nor refuses a connection.
    """
    from sluicegate.admin.tokens import is_kafka_down

    settings = load_settings()
    if (pid := background.find_running_pid(settings.run_dir)) is not None:
        return _check_up(out, settings.run_dir, pid)
    if not is_kafka_down(settings):
        return _check_through_kafka(out, settings)
    if url := _find_api_url(settings):
        return _check_api(url)
    if settings.run_dir.exists():
        problem = "the gate is not running; start it with `sluicegate dev` or `sluicegate up`"
        return GateStatus("not running", problem, run_dir=str(settings.run_dir))
    return None


def _find_api_url(settings: Settings) -> str:
    return settings.api_url or os.environ.get("SLUICEGATE_URL", "")


def _check_up(out: Output, run_dir: Path, pid: int) -> GateStatus:
    gate = read_up(run_dir, pid)
    if gate.problem is None:
        gate.problem = check_services(run_dir, "run `sluicegate down`, and start the gate again")
    if gate.problem is None:
        add_details(out, gate)
    return gate


def read_up(run_dir: Path, pid: int) -> GateStatus:
    """Describe the `up` with this process id, by what it has written at its start."""
    gate = GateStatus("running", pid=pid, run_dir=str(run_dir))
    if (document := background.read_ready_document(run_dir, pid)) is None:
        gate.state = "starting"
        gate.problem = f"the gate is still starting; wait a moment, or see {run_dir / 'logs'}"
    else:
        gate.page, gate.api, gate.kafka = document["page"], document["api"], document.get("bootstrap")
    return gate


def check_services(run_dir: Path, restart_advice: str) -> str | None:
    """Ask each service that a call needs whether it is ready. Return the problem, if there is one."""
    if silent := [name for name in _NEEDED_SERVICES if not _is_service_ready(run_dir, name)]:
        advice = f"see {run_dir / 'logs'}; if that lasts, {restart_advice}"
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


def _check_through_kafka(out: Output, settings: Settings) -> GateStatus:
    """Ask Kafka whether a gate runs, on any host."""
    from sluicegate.clients.operator import list_group_members
    from sluicegate.streams.process.listening import resolve_web_url

    gate = GateStatus("unknown", kafka=settings.servers, api=settings.api_url or None)
    if settings.enrolment is not None and settings.enrolment.role != "operator":
        gate.problem = "only an operator may ask Kafka which gates run; run this command on an operator's host"
        if url := _find_api_url(settings):
            gate = _check_api(url)
    else:
        try:
            is_running = bool(list_group_members(settings))
        except SluicegateError as error:
            gate.problem = str(error)
            return gate
        gate.state = "running" if is_running else "not running"
        if not is_running:
            gate.problem = "Kafka runs, but no gate does; start one with `sluicegate up` or `sluicegate run gate`"
    if gate.state == "running":
        gate.page = resolve_web_url(settings) or None
    add_details(out, gate)
    return gate


def _check_api(url: str) -> GateStatus:
    """Ask an agent API whether it is ready. That needs no token."""
    import ssl

    import httpx2

    from sluicegate.outbound.client import create_client

    gate, ca_file = GateStatus("running", api=mask_url(url)), os.environ.get("SLUICEGATE_CA_FILE")
    try:
        with create_client(ssl.create_default_context(cafile=ca_file) if ca_file else True) as client:
            response = client.get(f"{url.strip().rstrip('/')}/ready", timeout=ANSWER_SEC_MAX)
        reason = None if response.status_code == HTTPStatus.OK else f"HTTP status {response.status_code}"
    except (httpx2.HTTPError, httpx2.InvalidURL, OSError) as error:
        reason = str(error)
    if reason is not None:
        gate.state = "unknown"
        advice = "start its gate, or correct SLUICEGATE_URL or the setting `api_url`"
        gate.problem = f"the agent API at {gate.api} is not ready ({reason}); {advice}"
    return gate


def add_details(out: Output, gate: GateStatus) -> None:
    """Read the active policy, the pauses and the open requests from the log that the current settings name.

    A failure is only a warning: this host may lack the right to read them, while the gate works well.
    """
    from sluicegate.admin.active_policy import load_control_state
    from sluicegate.cli.log.dead_letters import list_paused_by_gate
    from sluicegate.clients.desk.view import DeskView

    try:
        settings = load_settings()
        state = load_control_state(settings)
        gate.policy = None if state.active is None else state.active.name
        gate.paused = list(dict.fromkeys([*state.pauses, *list_paused_by_gate(out, state)]))
        with DeskView(settings, history=False) as view:
            view.refresh()
            gate.waiting_requests = len(view.requests())
    except SluicegateError as error:
        out.note(f"warning: not all of the gate's state could be read: {escape_line(str(error), 300)}")


def print_gate(out: Output, gate: GateStatus, title: str) -> None:
    """Print a line with the gate's state, and below it everything else that is known."""
    process = f" as process {gate.pid}" if gate.pid else ""
    page = f", web UI at {gate.page}" if gate.page else ""
    out.say(escape_line(f"{title}: {gate.state}{process}{page}", 1000))
    details = {
        "agent API": gate.api,
        "Kafka": gate.kafka,
        "run folder": gate.run_dir,
        "policy": gate.policy,
        "paused": None if gate.paused is None else ", ".join(gate.paused) or "nothing",
        "waiting requests": gate.waiting_requests,
    }
    for label, value in details.items():
        if value is not None:
            out.say(f"  {label}: {escape_line(str(value), 1000)}")
