"""The command `sluicegate up`, which runs the whole system on one machine until Ctrl-C.

- `prepare` (`sluicegate/admin/prepare.py`) creates the keys, starts Kafka and publishes the policy.
- A `Supervisor` (`infra/supervisor.py`) starts the services. `up` prints `ready` as soon as jobs can run.
- Once a second, `Upkeep` (`upkeep.py`) checks Kafka and the disk, and `up` reports the state of the processes.
- On Ctrl-C or SIGTERM, the services stop first, and Kafka stops last.

The option --detach is implemented in `background.py`.
"""

from __future__ import annotations

import os
import signal
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Final

from typer import Option

from sluicegate.admin.policy_folder import is_built_in, is_gone, resolve_policy_folder
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.operate.background import (
    get_installed_version,
    lock_run_folder,
    record_start,
    start_detached,
    write_ready_document,
)
from sluicegate.cli.operate.losses import warn_of_loss
from sluicegate.cli.options import AsOperator, JsonOption, PreferOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.services import MODEL, SHARED_PROCESSES, STARTED_LATER
from sluicegate.streams.keys.logins import API_LOGIN, OPERATOR

if TYPE_CHECKING:
    from rich.table import Table

    from sluicegate.admin.prepare import PolicySource, PreparedTenant
    from sluicegate.cli.operate.upkeep import Upkeep
    from sluicegate.infra.supervisor import ProcessState, Supervisor
    from sluicegate.streams.settings import Settings


POLL_SEC: Final = 1.0
HEALTH_SEC_MAX: Final = 1.0
LAG_NAMES: Final = ("lag_records", "behind", "waiting_requests")
"""The names under which processors report their consumer lag."""
_USERS_OF_API_ADDRESS: Final = "hooks, MCP settings and `SLUICEGATE_URL`"


def up(
    policies: Annotated[
        str, Option(metavar="FOLDER", help="The policy folder. Later commands use the same folder by default.")
    ] = "",
    prefer: PreferOption = None,
    instances: Annotated[
        list[str] | None, Option(metavar="NAME=COUNT", help="Run several instances of a service, as in `gate=2`.")
    ] = None,
    detach: Annotated[bool, Option("--detach", help="Run in the background, until `sluicegate down`.")] = False,
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Start Sluicegate on this machine, and run until Ctrl-C.

    The command starts Kafka and ClickHouse, unless the settings `bootstrap` and `clickhouse_dsn` name your own servers.
    It publishes the policy folder if the folder has changed, and runs all services, including the web UI and the agent
    API. The first start downloads Kafka. All data is kept in the run folder.

    The command prints `ready` as soon as jobs can run. Approvals and the web UI follow within seconds. With --json, it
    prints one document when everything is ready.

    Example:
        sluicegate up --policies my-policies --detach
    """
    out = Output(as_json)
    counts = dict([_parse_instances(text) for text in instances or ()])
    settings = load_settings()
    from sluicegate.admin.prepare import check_run_dir

    check_run_dir(settings)
    if detach:
        given = [("--policies", policies), ("--prefer", prefer), ("--as", operator if operator != OPERATOR else "")]
        given += [("--instances", text) for text in instances or ()]
        start_detached(out, settings.run_dir, [f"{name}={value}" for name, value in given if value])
        return
    with hold_tenant(out, settings):
        prepared = prepare_for_command(out, settings, policies, operator, prefer)
        attend = partial(_attend, out, prepared)
        run_services(out, prepared, counts, operator, attend, on_jobs_ready=partial(_print_first_ready, out, prepared))


@contextmanager
def hold_tenant(out: Output, settings: Settings) -> Iterator[None]:
    """While the block runs, keep other commands from starting this tenant, and treat signals like Ctrl-C."""
    with _interrupt_on_signals(), lock_run_folder(settings.run_dir):
        record_start(settings)
        yield
    with suppress(OSError):  # the disk of the log may be full
        out.say("stopped; the data is kept")


def run_services(
    out: Output,
    prepared: PreparedTenant,
    counts: dict[str, int],
    operator: str,
    attend: Callable[[Supervisor, Upkeep], None],
    on_jobs_ready: Callable[[], None] = lambda: None,
) -> None:
    """Start the services, call ``attend`` until it is interrupted, and then stop the services and Kafka."""
    try:
        _supervise(out, prepared, counts, operator, attend, on_jobs_ready)
    finally:
        if prepared.broker is not None:
            prepared.broker.stop()


def _supervise(
    out: Output,
    prepared: PreparedTenant,
    counts: dict[str, int],
    operator: str,
    attend: Callable[[Supervisor, Upkeep], None],
    on_jobs_ready: Callable[[], None],
) -> None:
    from sluicegate.admin.tokens import publish_pending_tokens
    from sluicegate.cli.operate.upkeep import Upkeep
    from sluicegate.infra.supervisor import NOTIFY, PROCESSORS, WEB, Supervisor
    from sluicegate.processors.notify.settings_file import is_notify_configured

    settings = prepared.settings
    publish_pending_tokens(settings, operator)
    listeners = _open_listeners(out, settings, counts.get("keys", 1))
    names = (*PROCESSORS, WEB, API_LOGIN, *([NOTIFY] if is_notify_configured(settings) else []))
    names += (MODEL,) if _can_run_model(out, prepared) else ()
    # The projector shares a process only if ClickHouse starts on demand. Constant copying would delay the key service.
    shared = {
        host: [name for name in others if name != "projector" or settings.starts_clickhouse_on_demand]
        for host, others in SHARED_PROCESSES.items()
    }
    supervisor = Supervisor(
        settings,
        names,
        instances=counts,
        shared=shared,
        later=STARTED_LATER,
        listeners=listeners,
        is_log_intact=prepared.loss is None,
    )
    try:
        supervisor.start()
        with out.show_progress(supervisor.describe_start):
            supervisor.wait_ready(later=False)
            on_jobs_ready()
            supervisor.wait_ready()
        attend(supervisor, Upkeep(out, prepared, supervisor, operator))
    except KeyboardInterrupt:
        with suppress(OSError):
            out.say("stopping")
    finally:
        _ignore_signals()
        supervisor.stop()
        for sockets in listeners.values():
            for listener in sockets.values():
                listener.close()


def _can_run_model(out: Output, prepared: PreparedTenant) -> bool:
    """Return whether a model of the active policy can review on this machine, and warn about each one that cannot."""
    if not prepared.policy.desk.models and not prepared.activated.awaiting:
        return False
    from sluicegate.admin.active_policy import load_control_state
    from sluicegate.model_reviewer.service import load_models
    from sluicegate.processors.base.control import Control

    settings = prepared.settings
    active = Control(load_control_state(settings), settings.tenant, None, {})  # the folder may wait for its sign-off
    models, problems = load_models(settings, active.policy) if active.is_ready else ({}, [])
    for problem in problems:
        out.note(f"warning: {problem}; people decide until you fix that and run `sluicegate run model`")
    return bool(models)


def _open_listeners(out: Output, settings: Settings, key_services: int) -> dict[str, dict[str, socket.socket]]:
    """Open the listening sockets of all servers, and warn if the address of the agent API or web UI has changed.

    Afterwards the addresses are known. Raises Unavailable if a port is taken.
    """
    from sluicegate.admin.tokens import get_api_endpoint_file, open_api_socket
    from sluicegate.streams.process.listening import WEB_ENDPOINT_FILE, open_web_socket
    from sluicegate.streams.process.loopback import LOOPBACK
    from sluicegate.streams.process.ports import open_listener, open_service_listeners, read_last_address

    run_dir, listeners = settings.run_dir, {}
    for service, file, open_socket, name, advice in (
        ("api", get_api_endpoint_file(settings), open_api_socket, "agent API", _USERS_OF_API_ADDRESS),
        ("web", run_dir / WEB_ENDPOINT_FILE, open_web_socket, "web UI", "bookmarks and links"),
    ):
        before = read_last_address(file)
        listeners[f"{service}.0"] = {service: open_socket(settings)}
        now = read_last_address(file)
        if before not in (None, now):
            out.note(f"warning: the {name} has moved from {before} to {now}; update {advice}")
    listeners["projector.0"] = open_service_listeners(run_dir, "audit", settings.audit_host, settings.audit_port)
    for number in range(key_services):
        if settings.keys_host and not number:
            listeners["keys.0"] = open_service_listeners(run_dir, "keys", settings.keys_host, settings.keys_port)
        else:  # programs on this host read the port from the run folder, so it may change between starts
            port = 0 if number else settings.keys_port
            listeners[f"keys.{number}"] = {"keys": open_listener(LOOPBACK, port, "keys_port")}
    return listeners


def _parse_instances(text: str) -> tuple[str, int]:
    from sluicegate.infra.supervisor import PROCESSORS

    name, _, number = text.partition("=")
    names = [each for each in PROCESSORS if each != "projector"]
    if name == "projector" and number != "1":
        raise BadInput("only one `projector` can run, because only one process can open the embedded store")
    if name == "api":
        raise BadInput("`up` runs one agent API; start another one beside it with `sluicegate run api --instance 1`")
    if name not in PROCESSORS or not number.isdecimal() or not 1 <= int(number) <= 16:
        raise BadInput(f"`{text}` is not a NAME=COUNT such as `gate=2`; there can be 1 to 16 of {', '.join(names)}")
    return name, int(number)


@contextmanager
def _interrupt_on_signals() -> Iterator[None]:
    """While the block runs, treat SIGTERM and a closed terminal (SIGHUP) like Ctrl-C."""

    def interrupt(number: int, frame: Any) -> None:
        raise KeyboardInterrupt

    old_handlers = {
        number: signal.signal(number, interrupt) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    }
    try:
        yield
    finally:
        for number, handler in old_handlers.items():
            signal.signal(number, handler)


def _ignore_signals() -> None:
    """Ignore signals while stopping: it takes seconds, and a second Ctrl-C would leave processes behind."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)


def _print_first_ready(out: Output, prepared: PreparedTenant) -> None:
    """Say that jobs can run."""
    from sluicegate.admin.tokens import resolve_api_url

    settings, activated = prepared.settings, prepared.activated
    if activated.difference:
        from sluicegate.cli.policy.proposal import print_difference

        name = activated.awaiting or activated.snapshot
        change = "with other settings" if name == activated.previous else f"instead of {activated.previous}"
        out.say(f"policy {name} {change}:")
        print_difference(out, activated.difference)
    out.say(f"ready: Kafka at {settings.servers}, policy {activated.snapshot}, logs in {settings.run_dir}/logs")
    out.say(f"agent API: {resolve_api_url(settings)}; `sluicegate agents token NAME` prints what an agent needs")


def describe_ready(out: Output, prepared: PreparedTenant, supervisor: Supervisor) -> dict[str, Any]:
    """Warn of what does not work, and return the document that tells other commands about this tenant."""
    from sluicegate.admin.tokens import resolve_api_url
    from sluicegate.processors.clickhouse.service import ENDPOINT_FILE
    from sluicegate.streams.process.listening import read_web_address

    settings, activated = prepared.settings, prepared.activated
    api_url, clickhouse_url = resolve_api_url(settings), None
    # A projector listens even while its ClickHouse server is unavailable, because other projectors need its hashes.
    projectors = [state for state in supervisor.status() if state.name == "projector" and settings.clickhouse_dsn]
    if all(_fetch_health(state, settings.metrics_host).get("has_clickhouse", True) for state in projectors):
        with suppress(FileNotFoundError):
            clickhouse_url = (settings.run_dir / ENDPOINT_FILE).read_text().strip()
    if clickhouse_url is None:
        log = settings.run_dir / "logs" / "projector.0.log"
        if not log.exists():  # By default, the projector shares the key service's process and its log.
            log = log.with_name("keys.0.log")
        out.note(f"warning: ClickHouse does not answer; Sluicegate keeps trying, and jobs are not affected; see {log}")
    if activated.awaiting:
        name = activated.awaiting
        out.note(f"{name} is proposed, not active: people must sign it off with `sluicegate policy sign-off {name}`")
    warn_of_loss(out, settings, prepared.loss)
    return {
        "ready": True,
        "pid": os.getpid(),
        "version": get_installed_version(),
        "tenant": settings.tenant,
        "bootstrap": settings.servers,
        "run_dir": str(settings.run_dir),
        "policy_snapshot": activated.snapshot,
        "page": read_web_address(settings.run_dir),
        "api": api_url,
        "schema_registry": f"{api_url}/registry",
        "clickhouse": clickhouse_url,
        "processes": {
            f"{state.name}.{state.instance}": {"pid": state.pid, "health_port": state.health_port, "log": state.log}
            for state in supervisor.status()
        },
    }


def _attend(out: Output, prepared: PreparedTenant, supervisor: Supervisor, upkeep: Upkeep) -> None:
    """Print the addresses, and keep the tenant running until interrupted."""
    from sluicegate.processors.clickhouse.service import TOKEN_FILE

    document, password_file = describe_ready(out, prepared, supervisor), prepared.settings.run_dir / TOKEN_FILE
    out.say(f"web UI: {document['page']}; `sluicegate reviewers login NAME` prints a link to log in")
    out.say(f"schema registry: {document['schema_registry']}")
    if document["clickhouse"] is not None:
        out.say(f"ClickHouse: {document['clickhouse']}; user auditor, with the password in {password_file}")
    example = "; sluicegate job submit job.report.read --as researcher --wait 5"
    out.suggest(f"in another terminal: sluicegate tail{example if 'researcher' in prepared.policy.agents else ''}")
    write_ready_document(prepared.settings.run_dir, document)
    out.print_json(document)
    _monitor(out, prepared, supervisor, upkeep)


def _monitor(out: Output, prepared: PreparedTenant, supervisor: Supervisor, upkeep: Upkeep) -> None:
    """Show state and lag, and keep the tenant running, until interrupted."""
    last_status: dict[str, str] = {}
    if out.on_terminal and not out.as_json:
        from rich.live import Live

        host = prepared.settings.metrics_host
        with Live(_build_status_table(supervisor.status(), host), auto_refresh=False, transient=True) as live:
            while True:
                time.sleep(POLL_SEC)
                upkeep.run_once()
                live.update(_build_status_table(supervisor.status(), host), refresh=True)
    while True:
        time.sleep(POLL_SEC)
        upkeep.run_once()
        report_changes(out, supervisor, last_status)


def report_changes(out: Output, supervisor: Supervisor, last_status: dict[str, str]) -> None:
    """Print a line for each process whose state differs from that in ``last_status``, and update it there."""
    for process in supervisor.status():
        label = f"{process.name}.{process.instance}"
        status_text = f"{process.state}, restarted {process.restarts} times"
        if last_status.setdefault(label, status_text) != status_text:
            last_status[label] = status_text
            out.note(f"{label}: {status_text}, last exit {process.exit_code}; its log is {process.log}")


def _build_status_table(states: list[ProcessState], host: str) -> Table:
    from rich.table import Table

    table = Table("process", "state", "lag", "restarts", "up", "pid", "health", box=None, header_style="bold")
    for process in states:
        lag = _fetch_lag(process, host)
        table.add_row(
            f"{process.name}.{process.instance}",
            process.state,
            "-" if lag is None else str(lag),
            str(process.restarts),
            f"{process.up_sec:.0f} s",
            str(process.pid or "-"),
            "-" if process.health_port is None else f"{host}:{process.health_port}",
        )
    return table


def _fetch_health(state: ProcessState, host: str) -> dict[str, Any]:
    """Fetch what a process reports about itself; empty if it does not answer."""
    import httpx2

    from sluicegate.infra.supervisor import build_health_url
    from sluicegate.outbound.client import create_client

    if state.health_port is None:
        return {}
    try:
        # `host` can be any address of this machine. The endpoint has no TLS, so no certificates are loaded.
        with create_client(verify=False, uses_proxy=False) as client:
            response = client.get(build_health_url(state.health_port, host), timeout=HEALTH_SEC_MAX)
        return dict(response.json())
    except (httpx2.HTTPError, ValueError):
        return {}


def _fetch_lag(state: ProcessState, host: str) -> int | None:
    """Fetch the consumer lag that a process reports; None if it reports none."""
    health = _fetch_health(state, host)
    lag = next((health[name] for name in LAG_NAMES if name in health), None)
    if isinstance(lag, dict):
        return sum([int(number) for number in lag.values()])
    return lag if isinstance(lag, int) else None


def prepare_for_command(
    out: Output,
    settings: Settings,
    folder_option: str,
    operator: str,
    prefer: PolicySource | None,
    jobs_per_sec: int | None = None,
) -> PreparedTenant:
    """Call `prepare` for `up` and `init`. A default folder that is built in or gone never replaces the policy."""
    from sluicegate.admin.development import end_development
    from sluicegate.admin.ownership import check_owns_tenant
    from sluicegate.admin.partitions import choose_partitions
    from sluicegate.admin.prepare import check_run_dir, prepare

    check_run_dir(settings)
    if "partitions" not in settings.model_fields_set:
        check_owns_tenant(settings)  # before a number of partitions is recorded for another folder's tenant
    settings = choose_partitions(settings, jobs_per_sec, out)
    folder = resolve_policy_folder(settings, folder_option)
    if not folder_option and is_built_in(folder) and folder != settings.policies:
        prefer = "active"
    elif not folder_option and prefer is None and is_gone(settings, folder):
        out.note(f"warning: the policy folder `{folder}` is gone or empty; name its new place with --policies")
        prefer = "active"
    end_development(settings, out)
    unless = " unless a policy is already active" if prefer == "active" else ""
    out.say(f"starting in {settings.run_dir}, policies from {folder}{unless}")
    return prepare(settings, folder, operator, prefer=prefer, out=out)
