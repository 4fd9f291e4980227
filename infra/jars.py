"""Download Kafka's jars into the user's cache folder once, and verify them against `kafka.lock` at every start.

`kafka.lock` has one line for each jar, so a jar that was changed on a mirror or on disk is never run:

    <SHA-256> <size in bytes> <group>:<artifact>:<version>

To make a new lock file, run ``python -m sluicegate.infra.jars``. It resolves the dependencies and prints the lines.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

from filelock import FileLock

from sluicegate.files.atomic import sync_path
from sluicegate.outbound.libraries import create_maven_context
from sluicegate.schemas.errors import SluicegateError, Unavailable

KAFKA_VERSION: Final = "4.3.1"
ROOT_DEPENDENCIES: Final = f"org.apache.kafka:kafka_2.13:{KAFKA_VERSION}+org.slf4j:slf4j-simple:1.7.36"
"""The dependencies from which the lock is made. Without an slf4j binding Kafka does not log refused requests."""
LOCK_PATH: Final = Path(__file__).with_name("kafka.lock")
CACHE_VARIABLE: Final = "SLUICEGATE_CACHE"
_TRIES: Final = 3
_RETRY_SEC: Final = 1.0
_THREADS: Final = 4
_HTTP_SEC_MAX: Final = 30


class JarRefused(SluicegateError):
    """A jar that does not match the lock; it is not used."""


class LockedJar(NamedTuple):
    """One line of the lock."""

    sha256: str
    size_bytes: int
    group: str
    artifact: str
    version: str

    @property
    def file(self) -> str:
        """The jar's file name in the cache folder."""
        return f"{self.artifact}-{self.version}.jar"

    @property
    def coordinates(self) -> str:
        """The jar's name in a Maven repository."""
        return f"{self.group}:{self.artifact}:{self.version}"


def get_cache_folder() -> Path:
    """The user's cache folder of Sluicegate: `SLUICEGATE_CACHE`, else below `XDG_CACHE_HOME` or `~/.cache`."""
    if configured := os.environ.get(CACHE_VARIABLE):
        return Path(configured)
    base = os.environ.get("XDG_CACHE_HOME")
    return (Path(base) if base else Path.home() / ".cache") / "sluicegate"


def read_lock(path: Path = LOCK_PATH) -> tuple[LockedJar, ...]:
    """The jars in the lock, in the order of the class path. Raises JarRefused for an invalid lock."""
    jars = []
    for number, line in enumerate(path.read_text(encoding="ascii").splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        try:
            sha256, size, coordinates = line.split()
            group, artifact, version = coordinates.split(":")
            jars.append(LockedJar(sha256, int(size), group, artifact, version))
        except ValueError:
            raise JarRefused(
                f"`{path}` line {number} is not `sha256 size group:artifact:version`; install the package again"
            ) from None
    return tuple(jars)


def ensure_kafka_jars(lock: Path = LOCK_PATH, cache: Path | None = None) -> list[Path]:
    """Return the paths of all jars, after downloading missing ones and verifying their checksums.

    Several processes may call this at once: one downloads, the others wait. Raises JarRefused if a jar does not match
    the lock, Unavailable if it cannot be downloaded.
    """
    jars = read_lock(lock)
    folder = (cache or get_cache_folder()) / f"kafka-{KAFKA_VERSION}"
    missing = _find_missing(jars, folder)
    if missing:
        folder.mkdir(parents=True, exist_ok=True)
        with FileLock(folder / ".lock"):
            missing = _find_missing(jars, folder)  # another process may have downloaded them meanwhile
            if missing:
                _fetch(missing, folder)
    return [folder / jar.file for jar in jars]


def _find_missing(jars: Iterable[LockedJar], folder: Path) -> list[LockedJar]:
    """List the missing jars. Raises JarRefused for one that does not match the lock."""
    missing = []
    for jar in jars:
        path = folder / jar.file
        if not path.exists():
            missing.append(jar)
        elif (digest := _hash_file(path)) != jar.sha256:
            raise JarRefused(
                f"`{path}` has SHA-256 {digest}, but {jar.sha256} was expected; delete the file to download it again"
            )
    return missing


def _hash_file(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _fetch(jars: list[LockedJar], folder: Path) -> None:
    """Download to a temporary folder, check, and only then move the jars to the cache folder."""
    temp_dir = folder / f".fetch-{os.getpid()}"
    total = sum(jar.size_bytes for jar in jars)
    title = f"Kafka {KAFKA_VERSION}, once: {len(jars)} jars, {total / 1e6:.0f} MB"
    try:
        with _show_progress(title, total) as advance, ThreadPoolExecutor(_THREADS) as pool:
            for jar, path in zip(jars, pool.map(lambda jar: _fetch_jar(jar, temp_dir), jars), strict=True):
                if (digest := _hash_file(path)) != jar.sha256:
                    raise JarRefused(
                        f"`{jar.coordinates}` was downloaded with SHA-256 {digest}, but "
                        f"{jar.sha256} was expected; the file is not used; check your mirror or proxy"
                    )
                sync_path(path)  # a jar that a power loss has emptied would be refused at every start
                path.replace(folder / jar.file)
                advance(jar.size_bytes)
    finally:
        shutil.rmtree(temp_dir, ignore_errors=True)


def _fetch_jar(jar: LockedJar, temp_dir: Path) -> Path:
    """Get one jar from the user's local Maven repository, or else download it."""
    from jgo.config import GlobalSettings

    settings = GlobalSettings.load()
    repo_path = Path(*jar.group.split("."), jar.artifact, jar.version, jar.file)
    local_copy = Path(settings.repo_cache) / repo_path
    if local_copy.exists() and _hash_file(local_copy) == jar.sha256:
        temp_dir.mkdir(parents=True, exist_ok=True)
        return Path(shutil.copyfile(local_copy, temp_dir / jar.file))
    context = create_maven_context(settings.repositories, repo_cache=temp_dir, timeout=_HTTP_SEC_MAX)
    artifact = context.project(jar.group, jar.artifact).at_version(jar.version).artifact()
    for attempt in range(_TRIES):
        try:
            return Path(artifact.resolve())
        except (OSError, RuntimeError) as error:  # requests' errors are OSErrors; jgo raises RuntimeError for a 404
            (temp_dir / repo_path).unlink(missing_ok=True)  # jgo would accept an incomplete file
            last_error = error
            time.sleep(_RETRY_SEC * attempt)
    raise Unavailable(
        f"Kafka's jar `{jar.coordinates}` cannot be downloaded ({type(last_error).__name__}); the embedded "
        "Kafka needs the"
        f" network once: go online and try again, copy `{temp_dir.parent}` from a machine that has it, or set "
        "`bootstrap`"
        " to your own Kafka"
    ) from last_error


@contextmanager
def _show_progress(title: str, total: int) -> Iterator[Callable[[int], None]]:
    """Show progress on standard error: a changing line on a terminal, else one plain line."""
    from rich.console import Console
    from rich.progress import BarColumn, DownloadColumn, Progress, TextColumn, TimeRemainingColumn

    console = Console(stderr=True)
    if not console.is_terminal:
        console.print(f"fetching {title}", highlight=False)
        yield lambda _size: None
        return
    columns = (TextColumn("{task.description}"), BarColumn(), DownloadColumn(), TimeRemainingColumn())
    with Progress(*columns, console=console) as progress:
        task = progress.add_task(f"fetching {title}", total=total)
        yield lambda size: progress.advance(task, size)


def resolve_lock() -> str:
    """Make a new lock from `ROOT_DEPENDENCIES`, as text."""
    import jgo

    lines = ["# Kafka's jars: SHA-256, bytes, coordinates. Made by `python -m sluicegate.infra.jars`."]
    artifacts: list[Any] = sorted(jgo.resolve(ROOT_DEPENDENCIES), key=str)
    for artifact in artifacts:
        path = Path(artifact.resolve())
        name = f"{artifact.groupId}:{artifact.artifactId}:{artifact.version}"
        lines.append(f"{_hash_file(path)} {path.stat().st_size} {name}")
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    sys.stdout.write(resolve_lock())
