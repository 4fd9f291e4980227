"""Takes away what Linux has and macOS lacks, in every Python process that starts with `environment_without_linux`.

It is a check of our fallbacks, not a Mac: the kernel, Java and the C libraries are still Linux's. So is psutil, which
has code of its own for macOS, and may read `/proc` here.
"""

from __future__ import annotations

import errno
import os
import platform
import resource
import select
import selectors
import signal
import socket
import sys
import time
from pathlib import Path
from typing import Any, Final

MISSING: Final = {
    os: "O_PATH O_TMPFILE eventfd fdatasync getxattr memfd_create pidfd_open pipe2 posix_fadvise posix_fallocate "
    "sched_getaffinity sched_setaffinity setns splice unshare waitid",
    resource: "prlimit",
    select: "epoll",
    selectors: "EpollSelector",
    signal: "SIGPWR SIGRTMIN pidfd_send_signal sigtimedwait sigwaitinfo",
    socket: "SO_PEERCRED SOCK_CLOEXEC SOCK_NONBLOCK TCP_CORK TCP_KEEPIDLE TCP_QUICKACK TCP_USER_TIMEOUT",
    time: "CLOCK_BOOTTIME",
}
MISSING_IN_LIBC: Final = frozenset({"capset", "prctl", "setns", "unshare"})
FILES_MAX: Final = 10_240
"""macOS reports no hard limit on open files, but may refuse a soft one above this."""


def environment_without_linux(folder: Path) -> dict[str, str]:
    """The variables to add to a process's environment; a worker hands them on to its handlers."""
    folder.mkdir(exist_ok=True)
    (folder / "sitecustomize.py").write_text(Path(__file__).read_text() + "\ntake_away()\n")
    return {"PYTHONPATH": str(folder)}


def take_away() -> None:
    """Change this process."""
    import psutil  # noqa: F401  # it looks at the system when it is imported

    for module, names in MISSING.items():
        for name in names.split():
            vars(module).pop(name, None)
    vars(selectors)["DefaultSelector"] = selectors.PollSelector
    system, stat, socketpair, setrlimit = platform.system, os.stat, socket.socketpair, resource.setrlimit

    def name_system() -> str:
        return "Darwin" if sys._getframe(1).f_globals["__name__"].startswith("sluicegate") else system()

    def stat_outside_proc(path: Any, **options: Any) -> os.stat_result:
        _refuse_proc(path)
        return stat(path, **options)

    def make_pair(family: int = socket.AF_UNIX, kind: int = socket.SOCK_STREAM, protocol: int = 0) -> Any:
        if kind == socket.SOCK_SEQPACKET:
            raise OSError(errno.EPROTONOSUPPORT, "Protocol not supported")
        return socketpair(family, kind, protocol)

    def set_limit(kind: int, limits: tuple[int, int]) -> None:
        if kind == resource.RLIMIT_NOFILE and limits[0] > FILES_MAX:
            raise ValueError("current limit exceeds maximum limit")
        setrlimit(kind, limits)

    for supported in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
        supported.add(stat_outside_proc)
    vars(platform)["system"], vars(os)["stat"] = name_system, stat_outside_proc
    vars(socket)["socketpair"], vars(resource)["setrlimit"] = make_pair, set_limit
    sys.addaudithook(_audit)


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event in ("open", "os.listdir", "os.scandir"):
        _refuse_proc(arguments[0])
    elif event == "ctypes.dlsym" and arguments[1] in MISSING_IN_LIBC:
        raise AttributeError(f"dlsym: symbol not found: {arguments[1]}")
    elif event in ("socket.bind", "socket.connect") and arguments[1][:1] in ("\0", b"\0"):
        raise FileNotFoundError(errno.ENOENT, "there are no abstract sockets")


def _refuse_proc(path: Any) -> None:
    if isinstance(path, str | bytes | os.PathLike) and f"{os.fsdecode(path)}/".startswith(("/proc/", "/sys/")):
        frame: Any = sys._getframe()
        while frame is not None and not frame.f_globals.get("__name__", "").startswith("psutil"):
            frame = frame.f_back
        if frame is None:
            raise FileNotFoundError(errno.ENOENT, "No such file or directory", path)
