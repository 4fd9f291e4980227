"""Keep the copies of a lost history as evidence, where no process uses or deletes them.

For example, `state/tree/acme/0.sqlite` moves to `lost-records/20270102T120000Z/state/tree/acme/0.sqlite`. Its owner
then builds a new copy. Content is encrypted as in the log, so an erasure covers the evidence too.
"""

from __future__ import annotations

import itertools
import logging
import shutil
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sluicegate.files.atomic import make_folder, sync_path
from sluicegate.files.locks import try_lock
from sluicegate.streams.log.archiving import cut_to_log
from sluicegate.streams.log.segments import SegmentArchive

if TYPE_CHECKING:
    from sluicegate.streams.control.scopes import Loss
    from sluicegate.streams.losses.copies import Copy
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

FOLDER: Final = "lost-records"
ARCHIVE: Final = "archive"


def get_evidence_folder(settings: Settings, loss: Loss) -> Path:
    """Return the folder for the evidence of a loss, which is named after the time of its report."""
    return settings.run_dir / FOLDER / time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(loss.appended_at_ms // 1000))


def keep_evidence(settings: Settings, loss: Loss, copies: Iterable[Copy]) -> None:
    """Move these copies into the evidence folder. Raises OSError, or Unavailable while the archive is in use."""
    folder = get_evidence_folder(settings, loss)
    for copy in copies:
        if copy.path is None:
            continue
        make_folder(folder)
        if copy.path == settings.archive_path:  # it also has records that are nowhere else, so only its end is moved
            with SegmentArchive.open_for_append(copy.path) as archive:
                cut_to_log(settings, archive, "projector", folder / ARCHIVE)
        elif not _is_in_use(copy.path):
            _move(copy.path, folder / copy.path.relative_to(settings.run_dir))
            log.warning("%s is from before the log lost records; it is kept in `%s` and rebuilt", copy.name, folder)


def _is_in_use(path: Path) -> bool:
    """Return whether another instance has opened a SQLite store. That instance has checked the store itself."""
    with suppress(FileNotFoundError), path.with_suffix(".lock").open("rb") as lock:
        return not try_lock(lock)
    return False


def _move(path: Path, target: Path) -> None:
    make_folder(target.parent)
    names = itertools.chain([target], (Path(f"{target}.{number}") for number in itertools.count(2)))
    unused = next(name for name in names if not name.exists())
    for suffix in ("-shm", "-wal", ""):
        with suppress(FileNotFoundError):  # only SQLite has the first two, and instances share a control checkpoint
            shutil.move(f"{path}{suffix}", f"{unused}{suffix}")
    sync_path(target.parent)
    sync_path(path.parent)
