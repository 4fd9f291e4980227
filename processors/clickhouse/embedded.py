"""Run the embedded ClickHouse: the library chdb in a child process, which the projector uses over HTTP like a server.

    with run_embedded(folder, "sluicegate") as dsn:    # http://projector:PASSWORD@127.0.0.1:PORT?proxy_path=SECRET
        store = AuditStore(dsn, "sluicegate")

This build of ClickHouse starts only if it has a user `default` without a password, and its SQL function `file` lets
every user read our files. To keep other users of the machine out, ClickHouse listens only on loopback, and answers only
at a random URL path that nobody but the projector knows.
"""

from __future__ import annotations

import hashlib
import logging
import os
import re
import secrets
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final

import psutil

from sluicegate.files.locks import try_lock
from sluicegate.processors.clickhouse import embedded_listener as clickhouse_listener
from sluicegate.processors.clickhouse.server_plan import list_projector_grants
from sluicegate.processors.clickhouse.store import RAW_SUFFIX, READER_MEMORY_BYTES_MAX, READERS, AuditStore
from sluicegate.schemas.errors import DamagedState, Unavailable
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.process.disk import is_disk_full
from sluicegate.streams.process.idle import IdleTimeout
from sluicegate.streams.process.loopback import LOOPBACK
from sluicegate.streams.process.threads import start_thread

log = logging.getLogger(__name__)

START_SEC_MAX: Final = 60.0
"""How long a starting ClickHouse may make no progress before the start counts as failed."""
LOCK_SEC_MAX: Final = 5.0
MEMORY_BYTES_MAX: Final = (READERS + 1) * READER_MEMORY_BYTES_MAX
"""ClickHouse is killed if it uses more. Its own limits miss some memory, such as time zones, which it never frees."""
_WATCH_SEC: Final = 1.0
_POLL_SEC: Final = 0.02
_UNREADABLE_FILE: Final = re.compile(r"DB::Exception.*\b(metadata|store)/")
_NO_RESOURCE: Final = re.compile(
    "NOT_ENOUGH_SPACE|No space left|quota exceeded|MEMORY|CANNOT_SCHEDULE_TASK|Permission denied|Read-only"
    "|Too many open"
)
"""Matches a lack of space, memory or rights. If a start fails for such a reason, the data is not damaged."""
_PASSED_VARIABLES: Final = ("HOME", "LD_LIBRARY_PATH", "PATH", "PYTHONHOME", "PYTHONPATH")
_BACKOFF: Final = "task_sleep_seconds_when_no_work_multiplier"
# Each table looks for background work, and waits longer each time it finds none; an insert wakes it. With the default
# factor of 1.1 our tables take 2 % of a core for minutes.
_CONFIG: Final = f"""<clickhouse>
<listen_host>{LOOPBACK}</listen_host>
<http_port>0</http_port>
<background_processing_pool_{_BACKOFF}>4</background_processing_pool_{_BACKOFF}>
<background_streaming_processing_pool_{_BACKOFF}>4</background_streaming_processing_pool_{_BACKOFF}>
<users_config>config.xml</users_config>
{{sections}}
</clickhouse>"""
DEFAULT_USER: Final = """<default>
<password/><profile>default</profile><grants><query>GRANT SYSTEM LISTEN ON *.*</query></grants>
</default>"""
_ACCESS: Final = f"""<http_handlers>
<rule><url>regex:/{{path}}/?</url><handler><type>dynamic_query_handler</type></handler></rule>
</http_handlers>
<profiles><default/></profiles>
<users>{DEFAULT_USER}<projector>
<password_sha256_hex>{{digest}}</password_sha256_hex><profile>default</profile><grants>{{grants}}</grants>
</projector></users>"""


@contextmanager
def run_embedded(folder: Path, database: str, stuck: threading.Event | None = None) -> Iterator[str]:
    """Run ClickHouse on a data folder, and yield the DSN of a user with a projector's rights. Raises Unavailable.

    ``stuck`` is as in `run_listener`.
    """
    path, password = secrets.token_hex(24), secrets.token_hex(24)
    checks = [f"CHECK ON `{name}`.*" for name in (database, database + RAW_SUFFIX)]
    grants = "".join(f"<query>GRANT {grant}</query>" for grant in (*list_projector_grants(database), *checks))
    access = _ACCESS.format(path=path, digest=hashlib.sha256(password.encode()).hexdigest(), grants=grants)
    with run_listener(folder, access, stuck) as port:
        yield f"http://projector:{password}@{LOOPBACK}:{port}?proxy_path={path}"


def find_damage(folder: Path, dsn: str, database: str, *, reads_all: bool = True) -> str:
    """Describe the damage in the data of a running ClickHouse. Return "" if there is none, or if it does not answer.

    With ``reads_all``, every table is compared with its checksums. Otherwise, this finds only the parts and tables that
    ClickHouse skipped when it started. Queries would not fail on those, but silently miss their rows.
    """
    if any(folder.glob("store/*/*/detached/broken*")):
        return "a part of a table is broken"
    definitions = "".join(path.read_text(errors="replace") for path in folder.glob("store/*/*/*.sql"))
    # The folder of a table is named after the UUID in its definition.
    if any(data.name not in definitions and any(data.glob("*/checksums.txt")) for data in folder.glob("store/*/*")):
        return "the definition of a table is missing"
    if reads_all and not is_disk_full(folder):
        with suppress(Unavailable), closing(AuditStore(dsn, database)) as store, store.explain_failures():
            tables = store.list_data_tables()
            return next((f"the table {name} is damaged" for name in tables if store.has_broken_parts(name)), "")
    return ""


@contextmanager
def run_listener(folder: Path, sections: str, stuck: threading.Event | None = None) -> Iterator[int]:
    """Run ClickHouse with these sections in its configuration, and yield its port on loopback.

    ClickHouse exits when this process does, even after a crash. Raises Unavailable if ClickHouse does not start or the
    folder is in use.

    Set ``stuck`` to kill ClickHouse, which is the only way to end some queries. This function sets the event itself
    when ClickHouse uses more than `MEMORY_BYTES_MAX`, and when the block ends.
    """
    stuck = stuck or threading.Event()
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    with (folder / "lock").open("wb") as lock:
        if not try_lock(lock, LOCK_SEC_MAX):
            raise Unavailable(f"another ClickHouse uses `{folder}`; only one projector can run in a run folder")
        write_private(folder / "config.xml", _CONFIG.format(sections=sections).encode(), replace=True)
        log_path = folder / "clickhouse.log"
        # The child exits when its standard input closes. That input is a socket, because a query could open a pipe as
        # /dev/stdin, and would then wait forever.
        own_end, child_end = socket.socketpair()
        with os.fdopen(os.open(log_path, os.O_CREAT | os.O_TRUNC | os.O_WRONLY, 0o600), "wb") as log_file, child_end:
            process = subprocess.Popen(
                [sys.executable, "-P", clickhouse_listener.__file__],
                stdin=child_end.fileno(),
                stdout=log_file,
                stderr=log_file,
                cwd=folder,
                env={name: value for name, value in os.environ.items() if name in _PASSED_VARIABLES} | {"TZ": "UTC"},
                pass_fds=(lock.fileno(),),
                process_group=0,  # Ctrl-C must not reach it before the projector has written its last rows
            )
        with own_end, process:
            try:
                start_thread("clickhouse", _kill_when_stuck, process, stuck)
                yield _wait_for_port(process, log_path)
            finally:
                stuck.set()
                process.kill()


def _kill_when_stuck(process: subprocess.Popen[bytes], stuck: threading.Event) -> None:
    """Kill ClickHouse once ``stuck`` is set or it uses too much memory.

    No row is lost: ClickHouse completes an insert before it answers, and the projector resumes after a crash.
    """
    with suppress(psutil.Error):  # ClickHouse has already exited
        while not stuck.wait(_WATCH_SEC):
            if psutil.Process(process.pid).memory_info().rss > MEMORY_BYTES_MAX:
                log.error("ClickHouse is stopped, because it takes more than %d bytes of memory", MEMORY_BYTES_MAX)
                stuck.set()
        process.kill()


def _wait_for_port(process: subprocess.Popen[bytes], log_path: Path) -> int:
    """Wait until ClickHouse listens, and return the port that the operating system has given it.

    If we chose a free port in advance, another program could take that port first.
    """
    timeout = IdleTimeout(START_SEC_MAX)
    while process.poll() is None and not timeout.has_expired([process.pid]):
        with suppress(psutil.Error):
            for connection in psutil.Process(process.pid).net_connections("tcp4"):
                if connection.status == psutil.CONN_LISTEN:
                    return int(connection.laddr.port)
        time.sleep(_POLL_SEC)
    output = " ".join(log_path.read_text(errors="replace").split())
    is_damaged = (
        _UNREADABLE_FILE.search(output) and not _NO_RESOURCE.search(output) and not is_disk_full(log_path.parent)
    )
    reason = output[-400:] or "no output"
    error_type = DamagedState if is_damaged else Unavailable
    raise error_type(f"the embedded ClickHouse did not start ({reason}); see `{log_path}`")
