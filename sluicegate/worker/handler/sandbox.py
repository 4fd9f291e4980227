"""Restrict a handler's process with features of the Linux kernel: namespaces, capabilities, limits and seccomp.

This module calls the C library through ctypes, because Python has `os.unshare` only from 3.12 on and cannot mount. Each
function changes the process that calls it, which must have only one thread. A function raises OSError if the kernel
refuses. `namespace_sandbox.py` calls them in this order:

    monitor process      enter_namespaces, bring_up_loopback
    process 1            mask_proc_and_sys, drop_capabilities, the three `forbid_` functions
    handler's process    enter_attempt_namespaces, hide_paths, clear_capabilities, set_rlimits

docs/guides/workers.md lists what a handler can still do, with namespaces and without.

The flags and the layout of the filter are from the man pages unshare(2), mount(2), mount_setattr(2), prctl(2),
capabilities(7) and seccomp(2). The read-only files in /proc are those of the OCI runtimes.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import platform
import resource
import socket
import stat
import struct
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

ON_LINUX: Final = platform.system() == "Linux"
"""On other systems, only `die_with_parent`, `raise_oom_score`, `set_dumpable` and `set_rlimits` may be called."""
PARENT_CHECK_SEC: Final = 0.1
RLIMIT_NPROC_MARGIN: Final = 8
"""How far the kernel's limit on processes is above the attempt's own limit.

An attempt is killed only once it has exceeded its own limit, and the kernel also counts the sandbox's own processes.
"""

NEW_MOUNTS: Final = 0x0002_0000
NEW_IPC: Final = 0x0800_0000
NEW_USER: Final = 0x1000_0000
NEW_PIDS: Final = 0x2000_0000
NEW_NETWORK: Final = 0x4000_0000

# Flags of mount(2) and mount_setattr(2), and the number of the latter system call.
_READ_ONLY, _NO_SUID, _NO_DEVICES, _NO_EXEC, _REMOUNT, _BIND = 1, 2, 4, 8, 32, 4096
_RECURSIVE, _PRIVATE = 0x4000, 1 << 18
_NO_SUID_DEV_EXEC: Final = _NO_SUID | _NO_DEVICES | _NO_EXEC
_MOUNT_SETATTR: Final = 442
_AT_FDCWD, _AT_RECURSIVE = -100, 0x8000

# Options of prctl(2).
_PDEATHSIG, _SET_DUMPABLE, _CAPBSET_DROP, _SECUREBITS, _SECCOMP, _SUBREAPER, _NO_NEW_PRIVS = 1, 4, 24, 28, 22, 36, 38
_NO_ROOT_LOCKED: Final = 0b10_1111
"""The secure bits that give user 0 of the namespace no special rights when it executes a program.

NOROOT and NO_SETUID_FIXUP are on, KEEP_CAPS is off, and all three are locked.
"""
_CAPABILITY_VERSION: Final = 0x2008_0522
_SIGKILL: Final = 9

_SYSTEM_CALLS: Final = {  # machine: (audit architecture, socket, socketpair, the first of three keyring calls)
    "x86_64": (0xC000_003E, 41, 53, 248),
    "aarch64": (0xC000_00B7, 198, 199, 217),
}
_IO_URING_SETUP: Final = 425
_RLIMIT_COUNT: Final = 16
"""The number of resource limits in Linux (getrlimit(2))."""
_X32: Final = 0x4000_0000
"""The bit that marks a system call of the x32 ABI. The filters refuse these calls, which have different numbers."""
# A seccomp filter is a classic BPF program. Each instruction is a tuple of the operation, how many instructions to skip
# if a comparison is true, how many to skip if it is false, and the operand. `_LOAD` reads from `struct seccomp_data`,
# which has the call's number at offset 0, the architecture at 4, and the first two arguments at 16 and 24.
_LOAD, _EQUAL, _AT_LEAST, _RETURN = 0x20, 0x15, 0x35, 0x06
# Results of a filter: run the call, or fail it as if the kernel did not know it.
_ALLOW, _UNKNOWN = 0x7FFF_0000, 0x0005_0000 | errno.ENOSYS

_PROC_READ_ONLY: Final = ("/proc/sys", "/proc/sysrq-trigger", "/proc/irq", "/proc/bus", "/proc/fs")


class Isolation(msgspec.Struct, frozen=True):
    """Whether this machine can isolate handlers with Linux namespaces, and if not, why.

    Attributes:
        namespaces: Whether handlers are isolated. Never on macOS.
        why: Why they are not.

    Example:
        ```python
        if not worker.isolation.namespaces:
            raise SystemExit(f"handlers are not isolated: {worker.isolation.why}")
        ```
    """

    namespaces: bool
    why: str | None = None


_libc: ctypes.CDLL | None = None


def _call_libc(name: str, *arguments: Any) -> int:
    global _libc  # noqa: PLW0603  # loaded on first use, because not every system has these functions
    if _libc is None:
        _libc = ctypes.CDLL(None, use_errno=True)
    result: int = getattr(_libc, name)(*arguments)
    if result < 0:
        error_number = ctypes.get_errno()
        raise OSError(error_number, f"{name}: {os.strerror(error_number)}")
    return result


def _prctl(option: int, *values: Any) -> None:
    padded = [*values, *([0] * (4 - len(values)))]
    _call_libc("prctl", option, *[ctypes.c_ulong(value) if isinstance(value, int) else value for value in padded])


def die_with_parent() -> None:
    """Be killed when the parent (the thread that forked this process) ends."""
    if ON_LINUX:
        _prctl(_PDEATHSIG, _SIGKILL)
    else:
        threading.Thread(target=_kill_group_after, args=(os.getppid(),), name="die-with-parent", daemon=True).start()


def _kill_group_after(parent: int) -> None:
    """Wait until the process ``parent`` is no longer the parent, and then kill this process and its group."""
    while os.getppid() == parent != 1:
        time.sleep(PARENT_CHECK_SEC)
    with suppress(OSError):  # it has no group of its own yet
        os.killpg(os.getpid(), _SIGKILL)
    os._exit(1)


def adopt_orphans() -> None:
    """Become the parent of every orphaned descendant."""
    _prctl(_SUBREAPER, 1)


def raise_oom_score() -> None:
    """Let the kernel kill this process first if the machine runs out of memory."""
    with suppress(OSError):  # /proc may be hidden
        score_fd = os.open("/proc/self/oom_score_adj", os.O_WRONLY)
        os.write(score_fd, b"1000")
        os.close(score_fd)


def set_dumpable(allowed: bool) -> None:
    """Set whether processes of the same user may trace this one or read its memory. Inherited by fork."""
    if ON_LINUX:  # macOS requires debugger rights anyway
        _prctl(_SET_DUMPABLE, int(allowed))


def enter_namespaces(*, network: bool) -> None:
    """Enter new user, mount and IPC namespaces, and optionally a network; children get a new process namespace."""
    user, group = os.geteuid(), os.getegid()
    _call_libc("unshare", NEW_USER | NEW_MOUNTS | NEW_IPC | NEW_PIDS | (NEW_NETWORK if network else 0))
    Path("/proc/self/setgroups").write_text("deny")
    Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
    Path("/proc/self/gid_map").write_text(f"{group} {group} 1")


def bring_up_loopback() -> None:
    """Bring up `lo`, the only interface of a new network namespace."""
    set_flags, up_and_running = 0x8914, 0x41
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as ioctl_socket:
        fcntl.ioctl(ioctl_socket, set_flags, struct.pack("16sh22x", b"lo", up_and_running))


def _mount(source: str | None, target: str, kind: str | None, flags: int, options: str | None = None) -> None:
    encoded = [None if text is None else text.encode() for text in (source, target, kind, options)]
    try:
        _call_libc("mount", encoded[0], encoded[1], encoded[2], ctypes.c_ulong(flags), encoded[3])
    except OSError as error:
        raise OSError(error.errno, f"{error.strerror} ({target})") from None


class HiddenPath(msgspec.Struct, frozen=True):
    """A path to hide from handlers, with the identity of its folder, so that a moved or replaced folder is noticed.

    ``folder`` is the path itself if that is a folder, and otherwise its parent. ``device`` and ``inode`` identify the
    folder. They are 0 if the folder did not exist.
    """

    path: str
    folder: str
    device: int = 0
    inode: int = 0


def record_hidden_path(path: Path) -> HiddenPath:
    """Record a path and the inode of its folder, before a handler could replace them."""
    resolved = path.resolve()
    folder = resolved if resolved.is_dir() else resolved.parent
    try:
        folder_stat = folder.stat()
    except FileNotFoundError:
        return HiddenPath(str(resolved), str(folder))
    return HiddenPath(str(resolved), str(folder), folder_stat.st_dev, folder_stat.st_ino)


def _open_folder(hidden: HiddenPath) -> int | None:
    """Open the folder of a hidden path; None if it never existed. Raises OSError if it was replaced."""
    try:
        folder = os.open(hidden.folder, os.O_PATH | os.O_DIRECTORY)
    except FileNotFoundError:
        if hidden.inode == 0:
            return None
        raise OSError(errno.ESTALE, f"the hidden folder `{hidden.folder}` was moved; restart the worker") from None
    folder_stat = os.fstat(folder)
    if hidden.inode != 0 and (folder_stat.st_dev, folder_stat.st_ino) != (hidden.device, hidden.inode):
        raise OSError(errno.ESTALE, f"the hidden folder `{hidden.folder}` was replaced; restart the worker")
    return folder


def _mask_path(path: str) -> None:
    """Mount an empty, read-only folder or file over a path."""
    try:
        mode = os.stat(path).st_mode  # noqa: PTH116  # follows links, as mount does
    except FileNotFoundError:
        return
    if stat.S_ISDIR(mode):
        _mount("tmpfs", path, "tmpfs", _READ_ONLY | _NO_SUID_DEV_EXEC, "size=4k,mode=0555")
    else:
        _mount("/dev/null", path, None, _BIND)


def mask_proc_and_sys() -> None:
    """Hide other processes, and make the kernel's settings read-only. For process 1 of the namespace."""
    _mount(None, "/", None, _RECURSIVE | _PRIVATE)
    try:
        _mount("proc", "/proc", "proc", _NO_SUID_DEV_EXEC)
    except PermissionError:  # in a container that masks parts of /proc: hide all of it
        _mask_path("/proc")
    else:
        # While /proc/sys is still writable, forbid further user namespaces, which would expose more of the kernel.
        Path("/proc/sys/user/max_user_namespaces").write_text("0")
        for path in _PROC_READ_ONLY:
            if os.path.exists(path):  # noqa: PTH110
                _mount(path, path, None, _BIND)
                _mount(None, path, None, _BIND | _REMOUNT | _READ_ONLY | _NO_SUID_DEV_EXEC)
    read_only = struct.pack("QQQQ", 1, 0, 0, 0)
    try:
        _call_libc("syscall", _MOUNT_SETATTR, _AT_FDCWD, b"/sys", _AT_RECURSIVE, read_only, len(read_only))
    except OSError:
        _mask_path("/sys")


def enter_attempt_namespaces() -> None:
    """Enter new mount and IPC namespaces, so that nothing is shared with other attempts in the same sandbox."""
    _call_libc("unshare", NEW_MOUNTS | NEW_IPC)


def hide_paths(hidden: Iterable[HiddenPath]) -> None:
    """Mount empty files or folders over these paths. Raises OSError if the folder of one was replaced."""
    # The working directory would keep referring to the unmasked folder, so it is entered again by name at the end.
    working_dir = os.getcwd()  # noqa: PTH109
    # Open all before masking any, because a hidden folder may contain the next.
    for folder, entry in [(_open_folder(entry), entry) for entry in hidden]:
        if folder is not None:
            os.fchdir(folder)  # mount on exactly the folder that was checked
            os.close(folder)
            _mask_path("." if entry.folder == entry.path else os.path.basename(entry.path))  # noqa: PTH119
    os.chdir("/")
    try:
        os.chdir(working_dir)
    except OSError:
        return


def get_rlimits() -> list[tuple[int, int]]:
    """Return this process's resource limits. Any process of the same user may lower them; children inherit them."""
    return [resource.getrlimit(resource_id) for resource_id in range(_RLIMIT_COUNT)]


def drop_capabilities() -> None:
    """Empty the capability bounding set, so that no executed program gets any, even as root. For process 1."""
    for capability in range(64):
        try:
            _prctl(_CAPBSET_DROP, capability)
        except OSError as error:
            if error.errno != errno.EINVAL:  # beyond the last capability of this kernel
                raise
            break
    _prctl(_SECUREBITS, _NO_ROOT_LOCKED)


def clear_capabilities() -> None:
    """Permanently clear the capabilities that this process holds in these namespaces."""
    _call_libc("capset", struct.pack("Ii", _CAPABILITY_VERSION, 0), bytes(24))


def forbid_new_privileges() -> None:
    """Set `no_new_privs`, so that executed programs gain no privileges: no sudo, no file capabilities."""
    _prctl(_NO_NEW_PRIVS, 1)


def set_rlimits(processes_max: int | None) -> None:
    """Disable core dumps, and limit this user's processes (per user namespace from Linux 5.14 on)."""
    resource.setrlimit(resource.RLIMIT_CORE, (1, 1))  # with 0, a core_pattern pipe would still get them
    if processes_max is not None:
        _, hard = resource.getrlimit(resource.RLIMIT_NPROC)
        wanted = processes_max + RLIMIT_NPROC_MARGIN
        nproc = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
        resource.setrlimit(resource.RLIMIT_NPROC, (nproc, nproc))


def _build_keyring_filter(machine: str) -> bytes:
    """Build a BPF program that forbids `add_key`, `request_key` and `keyctl`, which have consecutive numbers."""
    architecture, *_, first = _SYSTEM_CALLS[machine]
    instructions = [
        (_LOAD, 0, 0, 4),  # the architecture
        (_EQUAL, 0, 5, architecture),  # refuse calls of other architectures
        (_LOAD, 0, 0, 0),  # the call's number
        (_AT_LEAST, 3, 0, _X32),  # refuse x32 calls
        (_AT_LEAST, 0, 1, first),  # allow numbers below the three calls
        (_AT_LEAST, 0, 1, first + 3),  # allow numbers above them, and refuse the three
        (_RETURN, 0, 0, _ALLOW),
        (_RETURN, 0, 0, _UNKNOWN),
    ]
    return b"".join(struct.pack("HBBI", *instruction) for instruction in instructions)


def _build_socket_filter(machine: str) -> bytes:
    """Build a BPF program that allows only sockets that a network namespace confines, and connected pairs."""
    architecture, socket_call, pair_call, _ = _SYSTEM_CALLS[machine]
    load, equal, at_least, bit_and, ret = _LOAD, _EQUAL, _AT_LEAST, 0x54, _RETURN
    number, arch, first, second = 0, 4, 16, 24
    allow, refuse, unknown = _ALLOW, 0x0005_0000 | errno.EAFNOSUPPORT, _UNKNOWN
    instructions = [
        (load, 0, 0, arch),
        (equal, 0, 16, architecture),  # other architectures number their calls differently
        (load, 0, 0, number),
        (at_least, 14, 0, _X32),
        (equal, 13, 0, _IO_URING_SETUP),  # io_uring can create sockets without calling `socket`
        (equal, 2, 0, socket_call),
        (equal, 5, 0, pair_call),
        (ret, 0, 0, allow),
        (load, 0, 0, first),  # `socket`: check the address family
        (equal, 7, 0, int(socket.AF_INET)),
        (equal, 6, 0, int(socket.AF_INET6)),
        (equal, 5, 4, 16),  # netlink, used to list network interfaces
        (load, 0, 0, second),  # `socketpair`: check the type, without its flags
        (bit_and, 0, 0, 0xF),
        (equal, 2, 0, int(socket.SOCK_STREAM)),
        (equal, 1, 0, int(socket.SOCK_SEQPACKET)),  # a datagram socket of a pair can send to any path
        (ret, 0, 0, refuse),
        (ret, 0, 0, allow),
        (ret, 0, 0, unknown),
    ]
    # Jumps are relative; the three results are at 16 (refuse), 17 (allow) and 18 (unknown).
    return b"".join(struct.pack("HBBI", *instruction) for instruction in instructions)


def _install_seccomp_filter(build_program: Callable[[str], bytes]) -> None:
    machine = platform.machine()
    if machine not in _SYSTEM_CALLS:
        raise OSError(errno.ENOSYS, f"system calls cannot be filtered on `{machine}`")
    buffer = ctypes.create_string_buffer(build_program(machine))
    count = (len(buffer) - 1) // 8
    header = ctypes.create_string_buffer(struct.pack("HxxxxxxP", count, ctypes.addressof(buffer)))
    _prctl(_SECCOMP, 2, ctypes.c_void_p(ctypes.addressof(header)))


def forbid_kernel_keys() -> None:
    """Forbid access to the kernel's keyrings. A handler inherits the worker's keyrings, and no namespace hides them.

    A request for a key can also make the kernel start a program outside the sandbox (`dns_resolver`). Raises OSError on
    an unknown machine type.
    """
    _install_seccomp_filter(_build_keyring_filter)


def forbid_unconfined_sockets() -> None:
    """Forbid sockets that a network namespace does not contain: Unix sockets by path, vsock and rare ones.

    Connected pairs of Unix sockets still work. Raises OSError on an unknown machine type.
    """
    _install_seccomp_filter(_build_socket_filter)
