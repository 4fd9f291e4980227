"""Run a service as a process, or several services as threads of one process.

For example, `sluicegate run gate` calls `run_processor("gate", ...)`. This looks the name up in `SERVICES`
(`streams/contract/services.py`) and calls its start function, here `start_step`. Each start function imports its own
service, so a process loads only the code that it needs.

Each service serves health and metrics, and writes ``run/<name>.<instance>.json`` into the run folder, with its process
id, its health port and whether it is ready. Services that share a process keep their own Kafka logins and state, and
stop together.

The exit code tells a supervisor what to do: 0 after SIGTERM or SIGINT, 1 if the process should be restarted, and 2 if
its configuration is invalid.
"""

from __future__ import annotations

import json
import logging
import os
import queue
import signal
import threading
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.files.atomic import make_folder, write_atomically
from sluicegate.files.locks import try_lock
from sluicegate.processors.base.control import Control, load_snapshot_terms
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, LoginRefused, NewerVersion, SluicegateError, Unavailable
from sluicegate.schemas.events import Acknowledged
from sluicegate.schemas.payload import NONE
from sluicegate.streams.contract.engine import EngineStatus, OutputRecord, Record
from sluicegate.streams.contract.native_paths import make_plain_path
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.services import LOG_INTACT_VARIABLE, SERVICES, get_ready_path, list_holders
from sluicegate.streams.contract.topics import APPLICATIONS, COMMANDS, DECISIONS
from sluicegate.streams.control.checkpoint import CheckpointedFold
from sluicegate.streams.control.epochs import derive_epoch_key
from sluicegate.streams.control.listener import CommandHistory
from sluicegate.streams.control.members import with_revocation_check
from sluicegate.streams.control.reader import ControlConfig, ControlReader
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.kafka.connection import choose_session_timeout_ms, make_ping
from sluicegate.streams.kafka.writable import WritableTopics
from sluicegate.streams.keys.client import create_key_client
from sluicegate.streams.keys.folder import (
    AUDIT_MASTER,
    MASTER,
    check_trust,
    load_audit_master,
    load_former_masters,
    load_master,
    load_names_key,
    load_new_pool_keys,
    load_oversight_signer,
    load_service_signer,
    load_trusted_monitors,
    load_trusted_operators,
    load_trusted_services,
)
from sluicegate.streams.keys.identity import Verifier
from sluicegate.streams.keys.logins import build_kafka_config, read_password
from sluicegate.streams.keys.seeds import STEP_TIMEOUT_SEC, SeedKeyring, make_seed_source
from sluicegate.streams.losses.check import check_before_start
from sluicegate.streams.losses.step_states import STEPS, find_step_states
from sluicegate.streams.process.deadline import Deadline
from sluicegate.streams.process.derived_state import delete_old_copies
from sluicegate.streams.process.ports import keep_port
from sluicegate.streams.process.probe import Probe
from sluicegate.streams.process.watchdog import STOP_SEC_MAX, Watchdog

if TYPE_CHECKING:
    from sluicegate.processors.base.context import Processor
    from sluicegate.processors.tree.proof import Proof
    from sluicegate.streams.control.scopes import Loss
    from sluicegate.streams.log.notes import NoteKey
    from sluicegate.streams.process.health import Health
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

EXIT_RESTART: Final = 1
EXIT_BAD_CONFIGURATION: Final = 2
LOCK_SEC_MAX: Final = 2.0
ANNOUNCE_SEC: Final = 0.05
ANNOUNCE_READY_SEC: Final = 1.0
"""How often readiness is checked while a service is not ready, and while it is."""

WATCHDOG: Final = Watchdog()
"""Ends this process if it hangs."""
CONTROL_AGE_MS_MAX: Final = 5_000
"""A step without an update from `control.commands` for this long is not ready: Kafka does not answer."""


class ReadyFile:
    """Writes the ready file whenever readiness changes."""

    def __init__(self, path: Path, health: Callable[[], Health], port: int) -> None:
        self._path, self._health, self._port = path, health, port
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="announcer", daemon=True)
        self._write(ready=False)
        self._thread.start()

    def _write(self, *, ready: bool) -> None:
        report = {"pid": os.getpid(), "health_port": self._port, "ready": ready}
        write_atomically(self._path, json.dumps(report).encode(), mode=None)

    def _run(self) -> None:
        known = False
        while not self._stop.wait(ANNOUNCE_READY_SEC if known else ANNOUNCE_SEC):
            ready = self._health().is_running
            if ready != known:
                try:
                    self._write(ready=ready)
                except OSError:  # the disk may be full
                    self._stop.wait(ANNOUNCE_READY_SEC)
                else:
                    known = ready

    def close(self) -> None:
        """Stop, and delete the file."""
        self._stop.set()
        self._thread.join()
        self._path.unlink(missing_ok=True)


class RunningService:
    """One service in this process. It serves health and metrics, and keeps the ready file, until `close`.

    It is not ready before `set_health_check` is called, or after the process is told to stop. Raises Unavailable if
    the health port is taken, or if this instance already runs in the run folder.

    Attributes:
        name: One of `SERVICES`.
        settings: Its settings.
        instance: The name of this instance.
        stack: What is closed when the service ends.
    """

    def __init__(self, name: str, settings: Settings, instance: str) -> None:
        from sluicegate.streams.process.health import HealthServer

        self.name, self.settings, self.instance = name, settings, instance
        self.stack = ExitStack()
        self._check: Callable[[], Health] | None = None
        self._stop = threading.Event()
        self._stop_callback: Callable[[], None] | None = None
        ready_path = get_ready_path(settings.run_dir, name, instance)
        make_folder(ready_path.parent, 0o777)
        if not try_lock(self.stack.enter_context(ready_path.with_suffix(".lock").open("wb")), LOCK_SEC_MAX):
            self.stack.close()
            raise Unavailable(f"`{name}.{instance}` already runs in `{settings.run_dir}`; give another --instance")
        labels = {"application": name, "instance": instance, "tenant": settings.tenant}
        server = HealthServer(self._get_health, labels, settings.metrics_port, settings.metrics_host)
        self.stack.enter_context(server)
        self.stack.enter_context(closing(ReadyFile(ready_path, self._get_health, server.port)))

    def close(self) -> None:
        """Close everything on ``stack``."""
        self._check = None
        self.stack.close()

    def set_health_check(self, check: Callable[[], Health]) -> None:
        """Use ``check`` as the readiness check. Other threads call it, and it must not block."""
        self._check = check

    def announce(self, status: Callable[[], Any], has_kafka: Callable[[], bool] = lambda: True) -> None:
        """Derive the readiness check from ``status``, which returns a struct or a mapping with the field `ready`.

        The service is not ready while ``has_kafka`` returns False.
        """
        from sluicegate.streams.process.health import Health

        def check() -> Health:
            if not has_kafka():
                return Health(False, {"state": "Kafka does not answer, or no policy is active"})
            details: dict[str, Any] = msgspec.to_builtins(status())
            return Health(details.pop("ready"), details)

        self.set_health_check(check)

    def listen_for_stop(self, callback: Callable[[], None] | None = None) -> threading.Event:
        """Return an event that is set when the service should stop; ``callback`` is then called, in any thread.

        Until this is called, a signal ends a process with one service at once, for example while it waits for Kafka.
        """
        self._stop_callback = callback
        if threading.current_thread() is threading.main_thread():
            _on_stop_signal(self.stop)
        if self._stop.is_set():
            self.stop()
        return self._stop

    def stop(self) -> None:
        """Ask the service to stop."""
        self._stop.set()
        if self._stop_callback is not None:
            self._stop_callback()

    def run(self) -> None:
        """Run until asked to stop, and close. Raises what ended the service."""
        with closing(self):
            # Another role's enrolment file would fail later, with a less helpful message.
            read_password(self.settings, SERVICES[self.name].login)
            if self._check_log():
                resolve_name(f"sluicegate.{SERVICES[self.name].start}")(self)

    def _check_log(self) -> bool:
        """Check that the log has lost no records. Return False if the service was asked to stop meanwhile."""
        if os.environ.get(LOG_INTACT_VARIABLE):
            return True
        states = find_step_states(self.settings, self.name, self.instance) if self.name in STEPS else []
        login = SERVICES[self.name].login
        list_jobs = self._list_lost_jobs if login in ("gate", "projector") else None
        return check_before_start(self.settings, login, self.instance, self._stop, states, list_jobs)

    def _list_lost_jobs(self, loss: Loss) -> None:
        from sluicegate.processors.lost_jobs import write_job_lists

        write_job_lists(self.settings, SERVICES[self.name].login, self.instance, loss)

    def _get_health(self) -> Health:
        from sluicegate.streams.process.health import Health

        if WATCHDOG.stopping or self._stop.is_set():
            return Health(False, {"state": "stopping"})
        check = self._check
        return Health(False, {"state": "starting"}) if check is None else check()


def _on_stop_signal(callback: Callable[[], None]) -> None:
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: callback())


def run_processor(name: str, settings: Settings, instance: str, others: Sequence[str] = ()) -> int:
    """Run one of `SERVICES`, and ``others`` in the same process, until asked to stop. Return the exit code.

    The service ``name`` serves its health on `metrics_port`. The port of each other service is shifted by the
    difference between their port offsets. Raises BadInput for an unknown name.
    """
    names = list(dict.fromkeys((name, *others)))
    for each in names:
        if each not in SERVICES:
            raise BadInput(f"unknown service `{each}`; use one of {', '.join(SERVICES)}")

    def create(each: str) -> RunningService:
        port = settings.metrics_port
        if port:  # 0 lets every service pick a free port
            port += SERVICES[each].port_offset - SERVICES[name].port_offset
        return RunningService(each, settings.model_copy(update={"metrics_port": port}), instance)

    def work() -> None:
        delete_old_copies(settings.run_dir)
        if others:
            run_in_threads([create(each) for each in names])
        else:
            create(name).run()

    return run_to_exit_code("+".join(names), instance, work)


def run_in_threads(services: Sequence[RunningService]) -> None:
    """Run each service in a thread. When one ends, or at a signal, all are stopped. Raises the first error.

    Call it in the main thread. After `STOP_SEC_MAX` it no longer waits for a service that does not stop.
    """
    ends: queue.SimpleQueue[BaseException | None] = queue.SimpleQueue()  # `put` is safe in a signal handler

    def run(service: RunningService) -> None:
        try:
            service.run()
        except BaseException as error:  # noqa: BLE001  # the main thread raises it
            log.warning("`%s` has stopped, so the other services of this process stop too", service.name)
            ends.put(error)
        else:
            ends.put(None)

    _on_stop_signal(lambda: ends.put(None))
    threads = [threading.Thread(target=run, args=(each,), name=each.name, daemon=True) for each in services]
    for thread in threads:
        thread.start()
    while True:
        with suppress(queue.Empty):
            error = ends.get(timeout=1.0)  # a signal that another thread received is handled only between two waits
            break
    for service in services:
        service.stop()
    deadline = Deadline(STOP_SEC_MAX)
    for thread in threads:
        thread.join(deadline.remaining_sec)
    if error is not None:
        raise error


def _announce_faust(service: RunningService, running: Any) -> None:
    ping = make_ping(build_kafka_config(service.settings, service.name))
    kafka = service.stack.enter_context(closing(Probe(ping)))  # Faust has no check
    service.announce(running.status, lambda: kafka.is_healthy)


def start_step(service: RunningService) -> None:
    """Run the gate, outputs, the desk or workflows."""
    from sluicegate.processors.isolation.deaths import Deaths
    from sluicegate.processors.isolation.step import READER_BYTES_MAX, IsolatedStep
    from sluicegate.streams.engines.quix import EngineConfig, QuixEngine
    from sluicegate.streams.process.readers import Readers

    name, settings = service.name, service.settings
    control = start_control(service)
    processor: Processor[Any] = import_module(f"sluicegate.processors.{name}.step").PROCESSOR
    config = EngineConfig(
        application=APPLICATIONS[name],
        instance=service.instance,
        connection=build_kafka_config(settings, name),
        state_dir=make_plain_path(settings.run_dir) / "state" / name / service.instance,
        tenant=settings.tenant,
        interval_ms=settings.commit_interval_ms,
        standby=settings.standby_state,
        partitions=settings.partitions,
        compresses=not settings.embedded,
        session_timeout_ms=choose_session_timeout_ms(build_kafka_config(settings, name)),
    )
    step = IsolatedStep(
        processor.bind(control.codec, settings.tenant, settings.partitions),
        service.stack.enter_context(closing(Readers(READER_BYTES_MAX))),
        Deaths(settings.run_dir / "run" / f"{name}.{service.instance}.deaths"),
    )
    engine: QuixEngine[Control] = QuixEngine(config, step, control, control.writable_topics.forget)

    def status() -> EngineStatus:
        status = engine.status
        reaches_all = control.is_fresh() and control.key_probe.is_healthy
        return status if reaches_all else msgspec.structs.replace(status, ready=False)

    control.current()  # read the whole control log before taking any partitions
    WATCHDOG.watch(lambda: step.timer.measure_sec(otherwise=engine.iteration_sec))
    service.announce(status)
    service.listen_for_stop(engine.stop)
    engine.run()


def start_timers(service: RunningService) -> None:
    """Run the timer service."""
    from sluicegate.processors.timers import process as timers

    timers.main(service.settings, service.instance, service.listen_for_stop, partial(_announce_faust, service))


def start_notify(service: RunningService) -> None:
    """Send notifications."""
    from sluicegate.processors.notify import process as notify

    notify.main(service.settings, service.instance, service.listen_for_stop, partial(_announce_faust, service))


def find_proof_faults(proof: Proof, keys: Sequence[NoteKey]) -> list[str]:
    """Return the mismatches that `check_proof` finds. It is imported on first use, because it loads all the steps."""
    from sluicegate.processors.verify.proof import check_proof

    return check_proof(proof, keys).faults


def start_projector(service: RunningService) -> None:
    """Sign the log's tree, copy the log to ClickHouse, and serve both to auditors, for a share of the log."""
    from sluicegate.processors.clickhouse.on_demand import serve_on_demand
    from sluicegate.processors.clickhouse.share import Share
    from sluicegate.processors.job_indexer import indexing_jobs
    from sluicegate.processors.telemetry.reader import run_telemetry
    from sluicegate.processors.tree.peers import find_own_address
    from sluicegate.processors.tree.process import running_tree
    from sluicegate.streams.log.reading import check_log_format
    from sluicegate.streams.log.scheduled_archive import archiving_on_schedule

    audit_port = keep_port(service.settings.run_dir, "audit", service.settings.audit_port)
    settings = service.settings.model_copy(update={"audit_port": audit_port})
    check_log_format(settings, service.name)  # the steps get the format from their control state
    share = Share(settings)
    service.stack.enter_context(share.join(service.instance, find_own_address(settings) if share.is_shared else ""))
    service.stack.enter_context(archiving_on_schedule(settings, service.name, share if share.is_shared else None))
    service.stack.enter_context(indexing_jobs(settings, share.owns))
    service.stack.enter_context(run_telemetry(settings, share))
    tree = service.stack.enter_context(running_tree(settings, find_proof_faults, share))
    if settings.starts_clickhouse_on_demand:
        serve_on_demand(settings, service.listen_for_stop(), service.announce, tree, lambda: tree.has_kafka)
    else:
        from sluicegate.processors.clickhouse.process import serve_through_outages

        state = "ClickHouse does not answer; checkpoints are still signed"
        outage = {"ready": False, "running": True, "has_clickhouse": False, "state": state}
        serve_through_outages(
            settings,
            service.listen_for_stop(),
            lambda projector: service.announce(projector.status),
            lambda: service.announce(lambda: outage, lambda: tree.has_kafka),
            tree,
            share,
        )


def start_oversight(service: RunningService) -> None:
    """Measure service levels, raise alarms, and begin the epochs of sampling."""
    from sluicegate.processors.oversight import process as oversight

    settings = service.settings
    stop = service.listen_for_stop()
    masters = [*load_former_masters(settings, AUDIT_MASTER), load_audit_master(settings)]
    signer = load_oversight_signer(settings)
    control = start_control(service)

    def on_start(running: oversight.EpochScheduler) -> None:
        service.announce(lambda: {"ready": running.ready}, control.is_fresh)

    oversight.serve(settings, control.codec, control, signer, masters, stop, on_start)


def start_keys(service: RunningService) -> None:
    """Run the key service."""
    from sluicegate.processors.keys import process as key_process

    stop = service.listen_for_stop()
    control = start_control(service)
    announce = partial(service.announce, has_kafka=control.is_fresh)
    settings = service.settings
    if settings.keys_host:  # programs on this host read the port from the run folder before each request
        settings = settings.model_copy(update={"keys_port": keep_port(settings.run_dir, "keys", settings.keys_port)})

    key_process.serve(
        settings, control.codec, service.instance, control.key, stop, announce, control.current, control.refresh
    )


def run_to_exit_code(name: str, instance: str, work: Callable[[], None]) -> int:
    """Run ``work`` with logging, and return the exit code that tells a supervisor whether to restart."""
    from sluicegate.streams.process.logs import set_up_logs

    set_up_logs(name, instance)
    WATCHDOG.start()
    try:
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
    """The `ControlSource` of a service: it follows the control topics and provides the current `Control`.

    It loads only the secrets that the named service may hold. `current` waits until a policy is active.
    """

    def __init__(
        self, settings: Settings, name: str, instance: str, codec: Codec, history: CommandHistory | None = None
    ) -> None:
        self.codec, self._instance, self._tenant = codec, instance, settings.tenant
        self._settings = settings
        check_trust(settings)
        self._master = load_master(settings) if name in AGENT_MASTER_HOLDERS else None
        self._former_masters = load_former_masters(settings, MASTER) if name in AGENT_MASTER_HOLDERS else []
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
        self.writable_topics = WritableTopics(build_kafka_config(settings, name), settings.tenant)
        folding = CheckpointedFold(
            settings, name, codec, load_snapshot_terms, logins=name in LOGIN_READERS, history=history
        )
        config = ControlConfig(
            connection=build_kafka_config(settings, name),
            user=name,
            instance=instance,
            tenant=settings.tenant,
            # Oversight lets nothing run, and would otherwise ask Kafka at each of its ticks.
            age_ms_max=max(settings.control_age_ms_max, CONTROL_AGE_MS_MAX if name == "oversight" else 0),
            topics=folding.topics,
        )
        self.reader: ControlReader[ControlState] = ControlReader(
            config,
            with_revocation_check(folding.fold, settings.enrolment),
            ControlState(),
            complete=lambda state: state.check_understood() and state.active is not None,
            acknowledge=self._acknowledge if name == "gate" else None,
            is_refusal=lambda state: state.last_result is not None and not state.last_result.accepted,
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

    def refresh(self) -> Control:
        """As `current`, after reading the latest control records."""
        return self._compiled(self.reader.refresh())

    def key(self, key_id: str) -> Verifier | None:
        """Return the key of a person, agent or service. For an unknown one, first read the latest control records."""
        return self.current().get_verifier(key_id) or self.refresh().get_verifier(key_id)

    def _compiled(self, state: ControlState) -> Control:
        """Return the `Control` for a control state. A new one is built only when the state has changed."""
        if self._cached is None or self._cached[0] is not state:
            if self._keys is not None:
                self._keys.forget()  # the command may be an erasure
            self._learn_pool_keys()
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
                former_masters=self._former_masters,
                is_writable=self.writable_topics.can_write,
            )
            self._cached = state, control
        return self._cached[1]

    def _learn_pool_keys(self) -> None:
        """Trust the keys of pools that were added since the start. A publication creates them before its command."""
        try:
            self._monitor_and_service_keys |= load_new_pool_keys(self._settings, self._monitor_and_service_keys)
        except BadInput as error:
            log.warning("the keys of new pools cannot be read: %s", error)

    def _acknowledge(self, state: ControlState, record: Record) -> OutputRecord | None:
        """Build the record with which a gate reports that it has read a command or a policy snapshot."""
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
            accepted_checksum=state.accepted_checksum if record.topic == COMMANDS else 0,
        )
        ack_id = f"ack/{self._instance}/{record.topic}/{record.offset}"
        headers = (("ce_specversion", b"1.0"), ("ce_id", ack_id.encode()))
        kind = ("ce_type", b"sluicegate.Acknowledged.v1")
        key = f"gate/{self._instance}".encode()
        return OutputRecord(DECISIONS, key, self.codec.encode(event), (*headers, kind))


def start_control(service: RunningService) -> StepControl:
    """Start a `StepControl` that is kept up to date until the service ends."""
    codec = Codec(get_registry(service.settings.registry_url))
    control = StepControl(service.settings, SERVICES[service.name].login, service.instance, codec)
    service.stack.callback(control.stop)
    control.start()
    return control
