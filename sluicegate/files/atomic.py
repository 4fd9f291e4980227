"""Change files so that the change is complete and survives a power loss once the function has returned.

New content goes to a temporary file in the same folder, which gets the real name only once it is on disk. A name is a
part of its folder, so the folder is synced as well. Otherwise a new file could vanish, or a deleted file come back.
"""

from __future__ import annotations

import errno
import fcntl
import os
import secrets
from contextlib import suppress
from pathlib import Path


def write_atomically(path: Path, content: bytes, *, mode: int | None = 0o600, replace: bool = True) -> bool:
    """Write a file in a folder that exists.

    Args:
        path: The file to write.
        content: The whole content of the file.
        mode: The file's permissions. With None, the umask decides, as for any new file.
        replace: False to leave an existing file unchanged.

    Returns:
        Whether the file was written.

    Raises:
        OSError: The file cannot be written.
    """
    draft = path.with_name(f".{path.name}.{os.getpid()}.{secrets.token_hex(4)}")
    descriptor = os.open(draft, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o666 if mode is None else 0o600)
    try:
        with os.fdopen(descriptor, "wb") as file:
            if mode is not None:
                os.fchmod(descriptor, mode)
            file.write(content)
            file.flush()
            sync_descriptor(descriptor)
        if replace:
            draft.replace(path)
        else:
            os.link(draft, path)  # fails if the file exists, so two processes cannot both make it
    except FileExistsError:
        return False
    finally:
        draft.unlink(missing_ok=True)
    sync_path(path.parent)
    return True


def make_folder(folder: Path, mode: int = 0o700) -> None:
    """Create a folder with this mode unless it exists. Missing parents get the default mode. Raises OSError."""
    missing = [path for path in (folder, *folder.parents) if not path.exists()]
    folder.mkdir(mode=mode, parents=True, exist_ok=True)
    for path in missing:
        sync_path(path.parent)


def delete_file(path: Path, *, missing_ok: bool = False) -> None:
    """Delete a file that must not come back, such as a key or a used login link. Raises as `Path.unlink`."""
    try:
        path.unlink()
    except FileNotFoundError:
        if not missing_ok:
            raise
    else:
        sync_path(path.parent)


def sync_descriptor(descriptor: int) -> None:
    """Wait until an open file or folder is on disk. Raises OSError."""
    if hasattr(fcntl, "F_FULLFSYNC"):  # on macOS, `fsync` leaves the data in the drive's cache
        with suppress(OSError):
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno != errno.EINVAL:  # a pipe cannot be synced, nor can a folder on some network file systems
            raise


def sync_path(path: Path) -> None:
    """Wait until the content of a file, or the list of names in a folder, is on disk. Raises OSError."""
    try:
        descriptor = os.open(path, os.O_RDONLY)
    except PermissionError:  # a user may be allowed to add to a folder, but not to open it
        return
    try:
        sync_descriptor(descriptor)
    finally:
        os.close(descriptor)


def sync_tree(folder: Path) -> None:
    """Sync a folder that another program has filled, with everything in it. Raises OSError."""
    for path in (*folder.rglob("*"), folder, folder.parent):
        sync_path(path)
