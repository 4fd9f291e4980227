"""`sluicegate up`: everything on this machine, until Ctrl-C."""

from __future__ import annotations

import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Annotated, Any, Final

from typer import Option

from sluicegate.admin.policy_folder import is_built_in, is_gone, policies_folder
from sluicegate.cli.configuration import settings
from sluicegate.cli.options import AsOperator, JsonOption, PreferOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.schemas.safe_text import escape_line
from sluicegate.streams.keys.logins import DOOR, OPERATOR

if TYPE_CHECKING:
    from rich.table import Table

    from sluicegate.admin.prepare import Prepared, Side
    from sluicegate.infra.supervisor import ProcessState, Supervisor
    from sluicegate.streams.settings import Settings


LOOK_SEC: Final = 0.5
BROKER_AGAIN_SEC: Final = 5.0
HEALTH_SEC_MAX: Final = 1.0
LAG_NAMES: Final = ("lag_records", "behind", "waiting_requests")
"""The names under which processors report the records that they have still to read."""


def up(
    policies: Annotated[str, Option(metavar="FOLDER", help="The policy folder. It is remembered.")] = "",
    prefer: PreferOption = None,
    instances: Annotated[list[str] | None, Option(metavar="NAME=COUNT", help="Run several: `gate=2`.")] = None,
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Start Sluicegate on this machine, until Ctrl-C.

    It starts Kafka and ClickHouse, unless the settings `bootstrap` and `clickhouse_dsn` name yours, publishes the
    policy folder if it has changed, and runs every processor, the reviewers' page and the door for agents. The first
    start downloads Kafka. The data stays in the run folder. With --json it prints one document once all is ready.
    """
    out = Output(as_json)
    counts = dict([_count(each) for each in instances or ()])
    found = settings()
    from sluicegate.admin.tokens import publish_waiting
    from sluicegate.infra.forks import warm
    from sluicegate.infra.supervisor import NOTIFY, PROCESSORS, WEB, Supervisor
    from sluicegate.streams.process.notify_file import wants_notify

    with _ended_by_signals():
        warm()
        prepared = prepare_for_command(out, found, policies, operator, prefer)
        try:
            publish_waiting(prepared.settings, operator)
            names = (*PROCESSORS, WEB, DOOR, *([NOTIFY] if wants_notify(prepared.settings) else []))
            supervisor = Supervisor(prepared.settings, names, instances=counts)
            try:
                supervisor.start()
                with out.reporting(supervisor.describe_start):
                    supervisor.wait_ready()
                _say_ready(out, prepared, supervisor)
                _watch(out, prepared, supervisor, operator)
            except KeyboardInterrupt:
                out.say("stopping")
            finally:
                _let_nothing_interrupt()
                supervisor.stop()
        finally:
            if prepared.broker is not None:
                prepared.broker.stop()
    out.say("stopped; the data is kept")


def _count(text: str) -> tuple[str, int]:
    from sluicegate.infra.supervisor import PROCESSORS

    name, _, number = text.partition("=")
    if name not in PROCESSORS or not number.isdigit() or not 1 <= int(number) <= 16:
        raise BadInput(
            f"`{text}` is not NAME=COUNT; write for example `gate=2`, with 1 to 16 of {', '.join(PROCESSORS)}"
        )
    if name == "projector" and int(number) > 1:
        raise BadInput("only one `projector` can run, because only one process can open the embedded store")
    return name, int(number)


@contextmanager
def _ended_by_signals() -> Iterator[None]:
    """SIGTERM and a closed terminal act like Ctrl-C."""

    def end(number: int, frame: Any) -> None:
        raise KeyboardInterrupt

    before = {number: signal.signal(number, end) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def _let_nothing_interrupt() -> None:
    """Stopping takes seconds; a second Ctrl-C would leave processes behind."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)


def _say_ready(out: Output, prepared: Prepared, supervisor: Supervisor) -> None:
    from sluicegate.admin.tokens import door_url
    from sluicegate.cli.policy.proposal import say_difference
    from sluicegate.web.server import address

    found, activated = prepared.settings, prepared.activated
    page, door = address(found.run_dir), door_url(found)
    processes = {f"{each.name}.{each.instance}": each for each in supervisor.status()}
    out.result(
        {
            "ready": True,
            "tenant": found.tenant,
            "bootstrap": found.servers,
            "run_dir": str(found.run_dir),
            "policy_snapshot": activated.snapshot,
            "page": page,
            "door": door,
            "processes": {
                label: {"pid": each.pid, "health_port": each.health_port, "log": each.log}
                for label, each in processes.items()
            },
        }
    )
    if activated.difference:
        out.say(f"policy {activated.awaiting or activated.snapshot} instead of {activated.previous}:")
        say_difference(out, activated.difference)
    out.say(f"ready: Kafka at {found.servers}, policy {activated.snapshot}, logs in {found.run_dir}/logs")
    out.say(f"reviewers' page: {page}; `sluicegate reviewers login NAME` prints a link to log in")
    out.say(f"door for agents: {door}; `sluicegate agents token NAME` prints what an agent needs")
    if activated.awaiting:
        name = activated.awaiting
        out.note(f"{name} is proposed, not active: people must sign it off with `sluicegate policy sign-off {name}`")
    example = "; sluicegate job submit job.report.read --as researcher --wait 5"
    out.next(f"in another terminal: sluicegate tail{example if 'researcher' in prepared.policy.agents else ''}")


def _watch(out: Output, prepared: Prepared, supervisor: Supervisor, operator: str) -> None:
    """Show state and lag until interrupted, and restart the broker when it ends."""
    shown: dict[str, str] = {}
    if out.on_terminal and not out.as_json:
        from rich.live import Live

        host = prepared.settings.metrics_host
        with Live(_table(supervisor.status(), host), refresh_per_second=2, transient=True) as live:
            while True:
                time.sleep(LOOK_SEC)
                _keep_broker(out, prepared, operator)
                live.update(_table(supervisor.status(), host))
    while True:
        time.sleep(LOOK_SEC)
        _keep_broker(out, prepared, operator)
        for each in supervisor.status():
            label, word = f"{each.name}.{each.instance}", f"{each.state}, restarted {each.restarts} times"
            if shown.setdefault(label, word) != word:
                shown[label] = word
                out.note(f"{label}: {word}, last exit {each.exit_code}")


def _keep_broker(out: Output, prepared: Prepared, operator: str) -> None:
    from sluicegate.admin.tokens import publish_waiting

    try:
        if prepared.broker is not None and not prepared.broker.running:
            out.note("Kafka stopped; starting it again with its data")
            prepared.broker.start()
        publish_waiting(prepared.settings, operator)  # a token may have been revoked while Kafka was away
    except SluicegateError as error:
        out.note(f"error: {escape_line(str(error), 600)}; trying again in {BROKER_AGAIN_SEC:g} s")
        time.sleep(BROKER_AGAIN_SEC)


def _table(states: list[ProcessState], host: str) -> Table:
    from rich.table import Table

    table = Table("process", "state", "lag", "restarts", "up", "pid", "health", box=None, header_style="bold")
    for each in states:
        lag = _lag(each, host)
        table.add_row(
            f"{each.name}.{each.instance}",
            each.state,
            "-" if lag is None else str(lag),
            str(each.restarts),
            f"{each.up_sec:.0f} s",
            str(each.pid or "-"),
            "-" if each.health_port is None else f"{host}:{each.health_port}",
        )
    return table


def _lag(state: ProcessState, host: str) -> int | None:
    """Records that a process has still to read, as it reports; None when it reports nothing."""
    import httpx2

    from sluicegate.infra.supervisor import health_url

    if state.health_port is None:
        return None
    try:  # loopback never goes through a proxy
        answer = httpx2.get(health_url(state.health_port, host), timeout=HEALTH_SEC_MAX, trust_env=False)
        found = answer.raise_for_status().json()
    except (httpx2.HTTPError, ValueError):
        return None
    lag = next((found[name] for name in LAG_NAMES if name in found), None)
    if isinstance(lag, dict):
        return sum([int(number) for number in lag.values()])
    return lag if isinstance(lag, int) else None


def prepare_for_command(out: Output, settings: Settings, named: str, operator: str, prefer: Side | None) -> Prepared:
    """`prepare` with the options of `up` and `init`. A folder that nobody named is no reason to lose a policy."""
    from sluicegate.admin.prepare import prepare

    folder = policies_folder(settings, named)
    if not named and is_built_in(folder) and folder != settings.policies:
        prefer = "active"
    elif not named and prefer is None and is_gone(settings, folder):
        out.note(f"warning: the policy folder `{folder}` is gone or empty; name its new place with --policies")
        prefer = "active"
    unless = " unless others are active" if prefer == "active" else ""
    out.say(f"starting in {settings.run_dir}, policies from {folder}{unless}")
    return prepare(settings, folder, operator, prefer=prefer, out=out)
