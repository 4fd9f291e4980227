"""A real PostgreSQL server on loopback, from `make tools`, that a test can kill, back up and restore."""

from __future__ import annotations

import os
import secrets
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path
from typing import Final, Self

from tests.support.waiting import WAIT_SEC, until

PROGRAMS: Final = Path(sys.prefix) / "tools/postgres/bin"
NOT_ROOT: Final = ("unshare", "--user", "--map-user=65534", "--map-group=65534") if os.geteuid() == 0 else ()
"""PostgreSQL refuses to run as root. In a user namespace it has another id, but can still read root's folders."""


class Postgres:
    """A server with its data in ``folder``. It runs from entering to leaving the `with` block."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.data, self.password = folder, folder / "data", secrets.token_hex(16)
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port: int = free.getsockname()[1]
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def dsn(self) -> str:
        return f"postgresql://keys:{self.password}@127.0.0.1:{self.port}/postgres"

    def __enter__(self) -> Self:
        self.folder.mkdir(parents=True, exist_ok=True)
        (self.folder / "password").write_text(self.password)
        options = ["--no-sync", "--auth=scram-sha-256", "--username=keys", "--encoding=UTF8", "--locale=C"]
        command = [*NOT_ROOT, PROGRAMS / "initdb", *options, f"--pwfile={self.folder}/password", self.data]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=WAIT_SEC)
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.crash()

    def start(self, *settings: str) -> None:
        """Start the server, with these further lines of its configuration, and wait until it answers."""
        # Without fsync the server still loses nothing when it crashes, because the machine keeps running.
        fixed = (f"port={self.port}", "listen_addresses=127.0.0.1", "unix_socket_directories=", "fsync=off")
        command = [*NOT_ROOT, PROGRAMS / "postgres", "-D", self.data, *[f"-c{each}" for each in (*fixed, *settings)]]
        log = self.folder / "log"
        with log.open("ab") as file:
            self._process = subprocess.Popen(command, stdout=file, stderr=file)
        probe = [str(PROGRAMS / "pg_isready"), "--quiet", "--host=127.0.0.1", f"--port={self.port}"]
        until(lambda: subprocess.run(probe, check=False, timeout=WAIT_SEC).returncode == 0, log.read_text)

    def crash(self) -> None:
        """End all processes of the server at once, without a checkpoint. The next start recovers."""
        if self._process is not None:
            self._process.send_signal(signal.SIGQUIT)
            self._process.wait(WAIT_SEC)
            self._process = None

    def back_up(self) -> Path:
        """Return a copy of the server's files, like a snapshot of its disk."""
        self.crash()
        backup = Path(shutil.copytree(self.data, self.folder / f"backup-{secrets.token_hex(4)}"))
        self.start()
        return backup

    def restore(self, backup: Path) -> None:
        """Replace the server's files with a backup, which is used up."""
        self.crash()
        shutil.rmtree(self.data)
        backup.rename(self.data)
        self.start()
