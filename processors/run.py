"""Runs one processor as a process.

It writes ``run/<name>.<instance>.json`` (pid, health port, ready) into the run folder and serves health and metrics.
The exit code is 0 after SIGTERM or SIGINT, 1 if the process should be restarted, and 2 if its configuration is invalid.
"""

from __future__ import annotations

import json
import logging
import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.processors.base.control import Control, load_snapshot_terms
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, LoginRefused, NewerVersion, SluicegateError
from sluicegate.schemas.events import Acknowledged
from sluicegate.schemas.files.atomic import write_atomically
from sluicegate.schemas.payload import NONE
from sluicegate.streams.contract.engine import EngineStatus, OutputRecord, Record
from sluicegate.streams.contract.native_paths import make_plain_path
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.services import SERVICES, list_holders
from sluicegate.streams.contract.topics import APPLICATIONS, COMMANDS
from sluicegate.streams.control.checkpoint import CheckpointedFold
from sluicegate.streams.control.epochs import derive_epoch_key
from sluicegate.streams.control.listener import CommandHistory
from sluicegate.streams.control.members import with_revocation_check
from sluicegate.streams.control.reader import ControlConfig, ControlReader
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.kafka.connection import choose_session_timeout_ms, make_ping
from sluicegate.streams.keys.client import create_key_client
from sluicegate.streams.keys.folder import (
    check_trust,
    load_audit_master,
    load_master,
    load_names_key,
    load_oversight_signer,
    load_service_signer,
    load_trusted_monitors,
    load_trusted_operators,
    load_trusted_services,
)
from sluicegate.streams.keys.identity import Verifier
from sluicegate.streams.keys.logins import build_kafka_config, read_password
from sluicegate.streams.keys.seeds import STEP_TIMEOUT_SEC, SeedKeyring, make_seed_source
from sluicegate.streams.process.probe import Probe
from sluicegate.streams.process.watchdog import Watchdog

if TYPE_CHECKING:
    from sluicegate.processors.base.context import Processor
    from sluicegate.streams.process.health import Health
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

EXIT_RESTART: Final = 1
EXIT_BAD_CONFIGURATION: Final = 2
ANNOUNCE_SEC: Final = 0.1


WATCHDOG: Final = Watchdog()
"""Ends this process if it hangs."""
_REPORTS: Final[list[Callable[[], Health]]] = []
CONTROL_AGE_MS_MAX: Final = 5_000
"""A step without an update from `control.commands` for this long is not ready: Kafka does not answer."""


class ReadyFile:
    """Writes the ready file whenever readiness changes."""

    def __init__(self, path: Path, health: Callable[[], Health], port: int) -> None:
        self._path, self._health, self._port = path, health, port
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="announcer", daemon=True)
        path.parent.mkdir(parents=True, exist_ok=True)
        self._write(ready=False)
        self._thread.start()

    def _write(self, *, ready: bool) -> None:
        report = {"pid": os.getpid(), "health_port": self._port, "ready": ready}
        write_atomically(self._path, json.dumps(report).encode(), mode=None)

    def _run(self) -> None:
        known = False
        while not self._stop.wait(ANNOUNCE_SEC):
            ready = self._health().is_running
            if ready != known:
                known = ready
                self._write(ready=ready)

    def close(self) -> None:
        """Stop, and delete the file."""
        self._stop.set()
        self._thread.join()
        self._path.unlink(missing_ok=True)


def run_processor(name: str, settings: Settings, instance: str) -> int:
    """Run one of `SERVICES` until it is asked to stop; the exit code. Raises BadInput for an unknown name."""
    if name not in SERVICES:
        raise BadInput(f"unknown service `{name}`; use one of {', '.join(SERVICES)}")
    start = resolve_name(f"sluicegate.{SERVICES[name].start}")

    def work() -> None:
        with ExitStack() as stack:
            start(name, settings, instance, stack)

    return run_to_exit_code(name, settings, instance, work)


def _announce(stack: ExitStack, status: Callable[[], Any], has_kafka: Callable[[], bool] = lambda: True) -> None:
    stack.callback(set_health_check(_make_health_check(status, has_kafka)))


def _announce_faust(name: str, settings: Settings, stack: ExitStack, running: Any) -> None:
    kafka = stack.enter_context(closing(Probe(make_ping(build_kafka_config(settings, name)))))  # Faust has no check
    _announce(stack, running.status, lambda: kafka.is_healthy)


def start_step(name: str, settings: Settings, instance: str, stack: ExitStack) -> None:
    """Run the gate, outputs, the desk or workflows."""
    _run_step(name, settings, _start_control(name, settings, instance, stack), instance, partial(_announce, stack))


def start_timers(name: str, settings: Settings, instance: str, stack: ExitStack) -> None:
    """Run the timer service."""
    from sluicegate.processors.timers import process as timers

    timers.main(settings, instance, partial(_announce_faust, name, settings, stack))


def start_notify(name: str, settings: Settings, instance: str, stack: ExitStack) -> None:
    """Send notifications."""
    from sluicegate.processors.notify import process as notify

    notify.main(settings, instance, partial(_announce_faust, name, settings, stack))


def start_projector(name: str, settings: Settings, instance: str, stack: ExitStack) -> None:
    """Copy the log to ClickHouse, and serve it to auditors."""
    from sluicegate.processors.clickhouse import service
    from sluicegate.processors.clickhouse.ddl import build_ddl
    from sluicegate.processors.telemetry.reader import run_telemetry
    from sluicegate.streams.log.clickhouse import get_database_name
    from sluicegate.streams.log.reading import check_log_format
    from sluicegate.streams.log.scheduled_archive import archiving_on_schedule

    tables = build_ddl(
        get_database_name(settings.tenant),
        replicated=bool(settings.clickhouse_cluster),
        retention_days=settings.clickhouse_retention_days,
    )
    check_log_format(settings, name)  # the steps get the format from their control state
    stack.enter_context(archiving_on_schedule(settings, name))
    stack.enter_context(run_telemetry(settings))
    service.serve(settings, tables, make_stop_event(), lambda projector: _announce(stack, projector.status))


def start_oversight(name: str, settings: Settings, instance: str, stack: ExitStack) -> None:
    """Measure service levels, raise alarms, and begin the epochs of sampling."""
    from sluicegate.processors.oversight import process as oversight

    stop, master, signer = make_stop_event(), load_audit_master(settings), load_oversight_signer(settings)
    control = _start_control(name, settings, instance, stack)

    def on_start(running: oversight.EpochScheduler) -> None:
        _announce(stack, lambda: {"ready": running.ready}, control.is_fresh)

    oversight.serve(settings, control.codec, control, signer, master, stop, on_start)


def start_keys(name: str, settings: Settings, instance: str, stack: ExitStack) -> None:
    """Run the key service."""
    from sluicegate.processors.keys import process as key_process

    stop, control = make_stop_event(), _start_control(name, settings, instance, stack)
    announce = partial(_announce, stack, has_kafka=control.is_fresh)
    key_process.serve(settings, control.codec, control.key, stop, announce)


def run_to_exit_code(name: str, settings: Settings, instance: str, work: Callable[[], None]) -> int:
    """Run ``work`` with logging, and return the exit code that tells a supervisor whether to restart."""
    from sluicegate.streams.process.logs import set_up_logs

    set_up_logs(name, instance)
    WATCHDOG.start()
    try:
        read_password(settings, name)  # another role's enrolment file would fail later, with a less helpful message
        with serve_health(name, settings, instance):
            work()
    except (BadInput, NewerVersion, LoginRefused) as error:
        log.error("%s", error)  # noqa: TRY400  # its text says what to do; a traceback would bury it
        return EXIT_BAD_CONFIGURATION
    except SluicegateError as error:
        log.error("%s", error)  # noqa: TRY400  # as above
        return EXIT_RESTART
    except Exception:
        log.exception("`%s` failed", name)
        return EXIT_RESTART
    return 0


@contextmanager
def serve_health(name: str, settings: Settings, instance: str) -> Iterator[None]:
    """Serve health and metrics, and keep the ready file.

    The process is not ready before `set_health_check` is called, or after it is told to stop.
    """
    from sluicegate.streams.process.health import Health, HealthServer

    def health() -> Health:
        reports = [] if WATCHDOG.stopping else _REPORTS[-1:]
        return reports[0]() if reports else Health(False, {"state": "stopping" if WATCHDOG.stopping else "starting"})

    labels = {"application": name, "instance": instance, "tenant": settings.tenant}
    with (
        HealthServer(health, labels, settings.metrics_port, settings.metrics_host) as server,
        closing(ReadyFile(settings.run_dir / "run" / f"{name}.{instance}.json", health, server.port)),
    ):
        yield


def set_health_check(health: Callable[[], Health]) -> Callable[[], None]:
    """Register ``health`` as the readiness check of this process. Returns a function that unregisters it."""
    _REPORTS.append(health)
    return lambda: _REPORTS.remove(health)


SEALING: Final = list_holders("payload_keys")
"""The steps that encrypt and decrypt envelopes."""
DRAWS: Final = list_holders("epoch_keys")
"""The services that draw samples, and so need the epoch keys."""
AGENT_MASTER_HOLDERS: Final = list_holders("agent_master")
"""The services that verify agents' signatures, and so derive their keys from the master secret."""
LOGIN_READERS: Final = ("web", "keys", "oversight")
"""The services that read the logins that the desk has accepted."""
NAMES_KEY_HOLDERS: Final = list_holders("names_key")
"""The services that decrypt the names and addresses in logins."""
SIGNERS: Final = list_holders("signing_key")
"""The services with a signing key. Every record that lets a job run is signed by its writer."""
SUBMITTING_SERVICE: Final = "workflows"
"""The service that submits its own jobs, and so creates new encryption keys."""


def _epoch_keys(settings: Settings) -> Callable[[int], bytes | None]:
    """Return the lookup for the keys of sampling epochs.

    Raises BadInput if the master key is missing, because every job would then be sampled.
    """
    master = load_audit_master(settings)
    return lambda number: derive_epoch_key(master, number)


class StepControl:
    """The `ControlSource` of a step: compiles once per folded state, waits until a policy is active."""

    def __init__(
        self, settings: Settings, name: str, instance: str, codec: Codec, history: CommandHistory | None = None
    ) -> None:
        self.codec, self._instance, self._tenant = codec, instance, settings.tenant
        check_trust(settings)
        self._master = load_master(settings) if name in AGENT_MASTER_HOLDERS else None
        self._signer = load_service_signer(settings, name) if name in SIGNERS else None
        self._keys: SeedKeyring | None = None
        self.key_probe = Probe(None)
        if name in SEALING and settings.sealing != NONE:
            client = create_key_client(settings, load_service_signer(settings, name), STEP_TIMEOUT_SEC)
            self._keys = SeedKeyring(make_seed_source(client), settings.tenant, may_create=name == SUBMITTING_SERVICE)
            self.key_probe = Probe(client.status)
        self._epoch_keys = _epoch_keys(settings) if name in DRAWS else None
        self._names_key = load_names_key(settings) if name in NAMES_KEY_HOLDERS else None
        self._operators = load_trusted_operators(settings)
        self._monitor_and_service_keys = {**load_trusted_monitors(settings), **load_trusted_services(settings)}
        folding = CheckpointedFold(
            settings, name, codec, load_snapshot_terms, logins=name in LOGIN_READERS, history=history
        )
        config = ControlConfig(
            connection=build_kafka_config(settings, name),
            user=name,
            instance=instance,
            tenant=settings.tenant,
            age_ms_max=settings.control_age_ms_max,
            topics=folding.topics,
        )
        self.reader: ControlReader[ControlState] = ControlReader(
            config,
            with_revocation_check(folding.fold, settings.enrolment),
            ControlState(),
            complete=lambda state: state.check_understood() and state.active is not None,
            acknowledge=self._acknowledge if name == "gate" else None,
            checkpoints=folding,
        )
        self._cached: tuple[ControlState, Control] | None = None

    def start(self) -> None:
        self.reader.start()

    def stop(self) -> None:
        self.key_probe.close()
        self.reader.stop()

    def is_fresh(self) -> bool:
        """Whether Kafka has recently confirmed that there is no newer command."""
        return self.reader.age_ms <= CONTROL_AGE_MS_MAX

    def current(self) -> Control:
        return self._compiled(self.reader.current())

    def key(self, key_id: str) -> Verifier | None:
        """Return the key of a person, agent or service. For an unknown one, first read the latest control records."""
        return self.current().get_verifier(key_id) or self._compiled(self.reader.refresh()).get_verifier(key_id)

    def _compiled(self, state: ControlState) -> Control:
        if self._cached is None or self._cached[0] is not state:
            if self._keys is not None:
                self._keys.forget()  # the command may be an erasure
            keys = {**self._operators, **self._monitor_and_service_keys}
            control = Control(
                state,
                self._tenant,
                self._master,
                keys,
                self._signer,
                self._keys,
                self._epoch_keys,
                names_key=self._names_key,
            )
            self._cached = state, control
        return self._cached[1]

    def _acknowledge(self, state: ControlState, record: Record) -> OutputRecord | None:
        last = state.last_result if record.topic == COMMANDS else state.last_snapshot
        if last is None:
            return None
        # For a snapshot the active policy is left out, because it depends on the order in which two topics were read.
        active = state.active if record.topic == COMMANDS else None
        event = Acknowledged(
            instance=self._instance,
            control_offset=record.offset,
            command_id=last.command_id,
            accepted=last.accepted,
            code=last.code,
            policy_snapshot=None if active is None else active.name,
            topic=record.topic,
        )
        ack_id = f"ack/{self._instance}/{record.topic}/{record.offset}"
        headers = (("ce_specversion", b"1.0"), ("ce_id", ack_id.encode()))
        kind = ("ce_type", b"sluicegate.Acknowledged.v1")
        key = f"gate/{self._instance}".encode()
        return OutputRecord("job.decisions", key, self.codec.encode(event), (*headers, kind))


def _start_control(name: str, settings: Settings, instance: str, stack: ExitStack) -> StepControl:
    """Start a `StepControl` that is kept up to date until ``stack`` closes."""
    control = StepControl(settings, name, instance, Codec(get_registry(settings.registry_url)))
    stack.callback(control.stop)
    control.start()
    return control


def _run_step(
    name: str, settings: Settings, control: StepControl, instance: str, announce: Callable[[Callable[[], Any]], None]
) -> None:
    from sluicegate.streams.engines.quix import EngineConfig, QuixEngine

    processor: Processor[Any] = import_module(f"sluicegate.processors.{name}.step").PROCESSOR
    config = EngineConfig(
        application=APPLICATIONS[name],
        instance=instance,
        connection=build_kafka_config(settings, name),
        state_dir=make_plain_path(settings.run_dir) / "state" / name / instance,
        tenant=settings.tenant,
        interval_ms=settings.commit_interval_ms,
        standby=settings.standby_state,
        session_timeout_ms=choose_session_timeout_ms(build_kafka_config(settings, name)),
    )
    step = processor.bind(control.codec, settings.tenant, settings.partitions)
    engine: QuixEngine[Control] = QuixEngine(config, step, control)

    def status() -> EngineStatus:
        status = engine.status
        reaches_all = control.is_fresh() and control.key_probe.is_healthy
        return status if reaches_all else msgspec.structs.replace(status, ready=False)

    control.current()  # read the whole control log before taking any partitions
    WATCHDOG.iteration_sec = lambda: engine.iteration_sec
    announce(status)
    engine.run()


def _make_health_check(status: Callable[[], Any], has_kafka: Callable[[], bool]) -> Callable[[], Health]:
    """The health endpoint of a processor, from its status."""
    from sluicegate.streams.process.health import Health

    def health() -> Health:
        if not has_kafka():
            return Health(False, {"state": "Kafka does not answer, or no policy is active"})
        details: dict[str, Any] = msgspec.to_builtins(status())
        return Health(details.pop("ready"), details)

    return health


def make_stop_event() -> threading.Event:
    """Return an event that is set when this process is told to stop."""
    stop = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stop.set())
    return stop
