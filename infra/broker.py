"""Run the embedded Apache Kafka for `sluicegate up`, the demo and the tests.

The broker is a single node that requires logins and access rules from its first start:

    with EmbeddedBroker(run_dir, {"admin": admin_password, "broker": broker_password}) as broker:
        print(broker.bootstrap)    # 127.0.0.1:<port>

Most callers use `ensure_embedded` in `embedded.py`, which also creates the passwords and sets up the tenant.

The data, log, ports and `server.properties` (mode 0600, because it contains passwords) are in ``<run_dir>/kafka`` (mode
0700). After a crash, `start` brings the broker back at the same address and with its data. Every program of the same
user can read the passwords, so on one machine the logins separate programs, not people.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import uuid
from base64 import urlsafe_b64encode
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, Self

from sluicegate.files.atomic import make_folder, sync_tree
from sluicegate.files.locks import try_lock
from sluicegate.infra import guard
from sluicegate.infra.class_archive import ClassArchive
from sluicegate.infra.jars import ensure_kafka_jars, get_cache_folder
from sluicegate.infra.java import Java, build_java_env, find_java
from sluicegate.infra.properties import render_controller_properties, render_format_arguments, render_server_properties
from sluicegate.schemas.errors import BadInput, LoginRefused, Unavailable
from sluicegate.streams.contract.log_format import (
    FORMAT_FILE,
    check_folder_format,
    get_format_stamp,
)
from sluicegate.streams.contract.native_paths import is_plain_path
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.keys.logins import ADMIN, BROKER, CONTROLLER, generate_password
from sluicegate.streams.process.idle import IdleTimeout, run_with_idle_timeout
from sluicegate.streams.process.ports import find_free_port, is_port_free, read_last_port

HOST: Final = "127.0.0.1"
START_SEC_MAX: Final = 90.0
"""A start fails after this many seconds without progress."""
STOP_SEC_MAX: Final = guard.GRACE_SEC + 10
LOCK_SEC_MAX: Final = 25.0
"""How long a start waits for an older broker in the same folder that is still stopping."""
LOG_BYTES_MAX: Final = 10_000_000
_POLL_SEC: Final = 0.05
_FENCING_SEC_MAX: Final = 10.0
"""How long the controller may take to fence a broker that sends no heartbeats."""
_FENCING_LOG_OPTIONS: Final = tuple(
    f"-Dorg.slf4j.simpleLogger.log.org.apache.kafka.controller.{name}"
    for name in ("ReplicationControlManager=info", "QuorumController=debug")
)
_FENCED_PATTERN: Final = re.compile(rb"Fencing broker .*Processed maybeFenceStaleBroker", re.DOTALL)
"""Log lines that show the broker's fencing is committed. Until then, a restart would find it still registered."""
_BREAKS_JAR_URL: Final = re.compile("!/|[\\ud800-\\udfff\\U00010000-\\U0010ffff]")
"""Java resolves links and turns each jar's path into a URL. It cannot read that URL if the path matches this."""
_JAVA_OPTIONS: Final = (
    "-Xmx512m",
    "-Xms72m",
    "-Xmn24m",  # by default, Java derives -Xms and -Xmn from the machine's memory, and uses all that it reserves
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:CompileThresholdScaling=0.2",  # otherwise the first few hundred jobs run in the interpreter
    "-XX:-UsePerfData",
    "-XX:+IgnoreUnrecognizedVMOptions",  # the next option exists only since Java 17.0.9, and only on Linux
    "-XX:TrimNativeHeapInterval=5000",  # otherwise Java keeps the memory that its compiler once needed
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:GuaranteedSafepointInterval=0",  # otherwise Java pauses all threads once a second, even when idle
    "-Djava.awt.headless=true",
    "-Djava.net.preferIPv4Stack=true",
    "-Dfile.encoding=UTF-8",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
    "-Dorg.slf4j.simpleLogger.log.kafka.authorizer.logger=info",  # one line for each refusal
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=yyyy-MM-dd'T'HH:mm:ss.SSSZ",
)


class EmbeddedBroker:
    """One broker process in one run folder. Not safe to share between threads.

    ``users`` needs the passwords of `admin` and `broker`, which exist from the first start. All other logins are
    created later by the admin. Raises BadInput if one of the two is missing.
    """

    def __init__(self, run_dir: Path, users: Mapping[str, str], *, partitions: int = 3) -> None:
        if missing := [user for user in (ADMIN, BROKER) if user not in users]:
            raise BadInput(
                f"no password of `{'`, `'.join(missing)}` was given; use `ensure_embedded`, which creates them"
            )
        self.folder = Path(run_dir).resolve() / "kafka"
        self._users = dict(users)
        self._partitions = partitions
        self._guard: subprocess.Popen[bytes] | None = None
        self._pid = 0
        self._port = 0
        self._archive: ClassArchive | None = None
        self._jar_copies: tempfile.TemporaryDirectory[str] | None = None

    @property
    def bootstrap(self) -> str:
        """Where clients connect. Raises Unavailable before the first start."""
        if not self._port:
            raise Unavailable("the embedded Kafka is not started yet; call `start`")
        return f"{HOST}:{self._port}"

    @property
    def pid(self) -> int:
        """The process id of the broker's Java; 0 while it does not run."""
        return self._pid if self.running else 0

    @property
    def running(self) -> bool:
        """Whether the process is running."""
        return self._guard is not None and self._guard.poll() is None

    @property
    def log_path(self) -> Path:
        """The log of the broker: warnings, errors, and a line for each refused request."""
        return self.folder / "kafka.log"

    def start(self) -> None:
        """Start the broker and wait until it answers. Does nothing if it is running.

        Raises Unavailable with the end of its log if it does not start, BadInput if another broker runs in the folder.
        """
        if self.running:
            return
        check_folder_format(self.folder)
        jars = [jar.absolute() for jar in ensure_kafka_jars()]
        java = find_java()
        for folder in (self.folder.parent, self.folder):
            make_folder(folder)
        lock_fd = self._lock()
        try:
            if not (self.folder / "endpoint").exists():
                write_private(self.folder / FORMAT_FILE, get_format_stamp())
            ports = self._choose_ports()
            self._write_properties(*ports)
            if is_plain_path(get_cache_folder()):
                self._archive = ClassArchive(java, jars, get_cache_folder().absolute())
            else:
                jars = self._link_jars(jars)  # skips the class archives, which save only a second
            if self.log_path.exists() and self.log_path.stat().st_size > LOG_BYTES_MAX:
                self.log_path.replace(self.log_path.with_suffix(".log.1"))
            self._format_storage(java, jars)
            if self._was_killed():
                self._fence_killed_broker(java, jars, lock_fd)
            self._spawn(
                java,
                jars,
                lock_fd,
                "server.properties",
                *(self._archive.build_broker_options() if self._archive else ()),
            )
        finally:
            os.close(lock_fd)  # from here on the guard and the broker hold the lock
        self._port = ports[0]
        try:
            self._await_ready()
        except BaseException:
            self.kill()
            raise
        write_private(self.folder / "endpoint", self.bootstrap.encode())

    def stop(self) -> None:
        """Stop the broker cleanly. Does nothing if it is not running."""
        if self._guard is None:
            return
        self._stop_process()
        if self._archive is not None:
            self._archive.commit()
        if self._jar_copies is not None:
            self._jar_copies.cleanup()

    def _stop_process(self) -> None:
        assert self._guard is not None
        assert self._guard.stdin is not None
        self._guard.stdin.close()
        try:
            self._guard.wait(STOP_SEC_MAX)
        except subprocess.TimeoutExpired:
            self.kill()
        self._guard = None

    def kill(self) -> None:
        """Kill the broker, as in a crash."""
        if self._guard is None:
            return
        if self._guard.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self._pid, signal.SIGKILL)
            self._guard.wait(STOP_SEC_MAX)
        assert self._guard.stdin is not None
        self._guard.stdin.close()
        self._guard = None

    def restart(self) -> None:
        """Stop and start at the same address."""
        self.stop()
        self.start()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _lock(self) -> int:
        """Lock the folder; returns a file descriptor. Waits for an older broker that is still stopping."""
        fd = os.open(self.folder / "lock", os.O_CREAT | os.O_RDWR, 0o600)
        if not try_lock(fd, LOCK_SEC_MAX if self._is_holder_unreachable() else 1.0):
            os.close(fd)
            raise BadInput(f"another Kafka is running in `{self.folder.parent}`; stop it, or choose another `run_dir`")
        return fd

    def _is_holder_unreachable(self) -> bool:
        """Whether the broker that holds the lock is stopping or still starting, and so accepts no connections."""
        return not _is_listening(self._read_last_ports()[0])

    def _read_last_ports(self) -> tuple[int, int]:
        """Read the client and controller ports of the last start; 0 if they are unknown."""
        try:
            ports = json.loads((self.folder / "ports.json").read_bytes())
            return int(ports["client"]), int(ports["controller"])
        except FileNotFoundError:
            return 0, 0
        except (OSError, ValueError, KeyError, TypeError):
            return read_last_port(self.folder / "endpoint"), 0

    def _choose_ports(self) -> tuple[int, int]:
        """Return the client port and the controller port, reusing those of the last start where possible.

        Raises Unavailable if the previous client port is taken, because clients have been given that address.
        """
        client_port, controller_port = ports = self._read_last_ports()
        if client_port and not is_port_free(client_port):
            raise Unavailable(
                f"the embedded Kafka cannot listen on `{HOST}:{client_port}`, the address that it used before; stop "
                f"the program that has the port (`lsof -i :{client_port}` names it), or delete "
                f"`{self.folder / 'ports.json'}` to get another port, and then restart agents and workers"
            )
        can_reuse_ports = client_port and controller_port and is_port_free(controller_port)
        if not can_reuse_ports:
            client_port = client_port or find_free_port()
            ports = client_port, find_free_port(client_port)
            write_private(self.folder / "ports.json", json.dumps({"client": ports[0], "controller": ports[1]}).encode())
        return ports

    def _write_properties(self, client_port: int, controller_port: int) -> None:
        text = render_server_properties(
            host=HOST,
            client_port=client_port,
            controller_port=controller_port,
            data_dir="data",  # Java runs in the folder; Kafka would split its name at commas
            passwords={**self._users, CONTROLLER: generate_password()},
            partitions=self._partitions,
        )
        write_private(self.folder / "server.properties", text.encode())

    def _format_storage(self, java: Java, jars: list[Path]) -> None:
        """Format Kafka's storage and create the first logins, once. An interrupted attempt is redone from scratch."""
        marker_file = self.folder / "formatted"
        if marker_file.exists():
            return
        shutil.rmtree(self.folder / "data", ignore_errors=True)
        arguments = self.folder / "format.arguments"
        cluster_id = self._generate_cluster_id()
        text = render_format_arguments(
            cluster_id=cluster_id, properties_path="server.properties", passwords=self._users
        )
        write_private(arguments, text.encode())
        archive_options = self._archive.build_reading_options() if self._archive else ()
        try:
            command = [
                *self._build_java_command(java, jars),
                *archive_options,
                "kafka.tools.StorageTool",
                f"@{arguments.name}",
            ]
            exit_code, errors = run_with_idle_timeout(command, START_SEC_MAX, cwd=self.folder, env=build_java_env())
        finally:
            arguments.unlink()
        if exit_code != 0:
            # Only the tool's standard error is quoted, because its standard output contains stored keys.
            raise Unavailable(f"the storage of Kafka cannot be created in `{self.folder}`: {errors.strip()[-500:]}")
        sync_tree(self.folder / "data")
        write_private(marker_file, cluster_id.encode())

    def _generate_cluster_id(self) -> str:
        # A leading `-` would read as an option.
        return urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=").replace("-", "A")

    def _build_java_command(self, java: Java, jars: list[Path]) -> list[str]:
        archive_options = self._archive.build_base_options() if self._archive else ()
        return [str(java.path), *archive_options, *_JAVA_OPTIONS, "-cp", ":".join(map(str, jars))]

    def _link_jars(self, jars: list[Path]) -> list[Path]:
        """Link the jars into the broker's folder; return relative paths, as Java splits class paths at colons."""
        source = jars[0].parent.resolve()
        if _BREAKS_JAR_URL.search(str(source)):
            self._jar_copies = tempfile.TemporaryDirectory(prefix="sluicegate-jars-", dir="/tmp")
            source = Path(self._jar_copies.name)
            for jar in jars:
                shutil.copy(jar, source)
        (self.folder / "jars").unlink(missing_ok=True)
        (self.folder / "jars").symlink_to(source)
        return [Path("jars", jar.name) for jar in jars]

    def _was_killed(self) -> bool:
        """Return whether the broker has run before and did not shut down cleanly."""
        data = self.folder / "data"
        return (data / "__cluster_metadata-0").exists() and not (data / ".kafka_cleanshutdown").exists()

    def _fence_killed_broker(self, java: Java, jars: list[Path], lock_fd: int) -> None:
        """Run only a controller until it has fenced the killed broker. Call this before starting the broker again.

        This avoids a bug in Kafka 4.3.1: a restarted broker completes open transactions. If it is fenced
        meanwhile, it treats their partitions as deleted and writes no marker there. Then committed records, and all
        later ones, stay invisible.
        """
        text = (self.folder / "server.properties").read_text("utf-8")
        write_private(self.folder / "controller.properties", render_controller_properties(text).encode())
        log_offset = self.log_path.stat().st_size if self.log_path.exists() else 0
        archive_options = self._archive.build_reading_options() if self._archive else ()
        self._spawn(java, jars, lock_fd, "controller.properties", *archive_options, *_FENCING_LOG_OPTIONS)
        try:
            if not self._wait_for_log(re.compile(b"Performing controller activation"), log_offset, START_SEC_MAX):
                raise Unavailable(
                    f"the Kafka controller did not start within {START_SEC_MAX:g} s: {self._read_log_tail()}"
                )
            # Nothing is logged for a broker that never registered because its last start was incomplete.
            self._wait_for_log(_FENCED_PATTERN, log_offset, _FENCING_SEC_MAX)
        finally:
            self._stop_process()

    def _wait_for_log(self, pattern: re.Pattern[bytes], log_offset: int, sec_max: float) -> bool:
        """Return whether the pattern is logged in time, after an offset. Raises Unavailable if Kafka exits."""
        timeout = IdleTimeout(sec_max)
        while not timeout.has_expired([self._pid]):
            with self.log_path.open("rb") as log:
                log.seek(log_offset)
                if pattern.search(log.read()):
                    return True
            self._check_starting()
            time.sleep(_POLL_SEC)
        return False

    def _spawn(self, java: Java, jars: list[Path], lock_fd: int, properties: str, *extra_options: str) -> None:
        """Start Kafka with this properties file as a child of `guard.py`, which stops Kafka if this process exits."""
        program, *options = self._build_java_command(java, jars)
        command = [program, *options, *extra_options, "kafka.Kafka", properties]
        with os.fdopen(os.open(self.log_path, os.O_CREAT | os.O_APPEND | os.O_WRONLY, 0o600), "ab") as log:
            self._guard = subprocess.Popen(
                [sys.executable, "-I", "-S", guard.__file__, str(lock_fd), *command],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                pass_fds=(lock_fd,),
                cwd=self.folder,
                env=build_java_env(),
                start_new_session=True,  # Ctrl-C must not reach it: the broker stops last
            )
        assert self._guard.stdout is not None
        pid_line = self._guard.stdout.readline()
        self._guard.stdout.close()
        if not pid_line.strip().isdigit():
            raise Unavailable(f"Java did not start for the embedded Kafka; see `{self.log_path}`")
        self._pid = int(pid_line)

    def _await_ready(self) -> None:
        timeout = IdleTimeout(START_SEC_MAX)
        while not _is_listening(self._port):
            self._check_starting(timeout)
            time.sleep(_POLL_SEC)
        from confluent_kafka import KafkaError, KafkaException
        from confluent_kafka.admin import AdminClient

        errors: list[Any] = []
        client = AdminClient(
            {
                "bootstrap.servers": self.bootstrap,
                "security.protocol": "SASL_PLAINTEXT",
                "sasl.mechanism": "SCRAM-SHA-256",
                "sasl.username": ADMIN,
                "sasl.password": self._users[ADMIN],
                "reconnect.backoff.max.ms": "200",
                "error_cb": errors.append,
                "log_level": 0,
            }
        )
        while True:
            self._check_starting(timeout)
            with contextlib.suppress(KafkaException):
                if client.list_topics(timeout=1).brokers:
                    return
            client.poll(0)
            if any(error.code() == KafkaError._AUTHENTICATION for error in errors):
                raise LoginRefused(
                    f"Kafka in `{self.folder}` refuses the password of `{ADMIN}`; restore the logins file"
                )

    def _check_starting(self, timeout: IdleTimeout | None = None) -> None:
        """Raise Unavailable if the starting broker has exited, or has made no progress within ``timeout``."""
        if not self.running:
            raise Unavailable(f"the embedded Kafka stopped while it was starting: {self._read_log_tail()}")
        if timeout is not None and timeout.has_expired([self._pid]):
            raise Unavailable(f"the embedded Kafka made no progress for {START_SEC_MAX:g} s: {self._read_log_tail()}")

    def _read_log_tail(self) -> str:
        try:
            lines = self.log_path.read_text(errors="replace").splitlines()[-4:]
        except OSError:
            lines = []
        return f"{' | '.join(lines)[-600:] or 'no output'}; see `{self.log_path}`"


def _is_listening(port: int) -> bool:
    try:
        with socket.create_connection((HOST, port), timeout=1):
            return True
    except OSError:
        return False
