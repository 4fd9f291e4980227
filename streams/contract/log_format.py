"""Identify the format of a log, so that no version of Sluicegate works on a log that it would misread.

A stamp has the form `FORMAT VERSION`, such as `0.5 0.5.0`. A log has it in two places that no agent can write: in a
file beside the data of the embedded Kafka, and in a header of the tenant's first policy snapshot. A log without a stamp
is from 0.2.0 or earlier. Since 0.5.0, whatever belongs to a log has a stamp too: the folder of its keys, enrolments,
backups, archives and copies.
"""

from __future__ import annotations

import re
from functools import cache
from importlib.metadata import version
from pathlib import Path
from typing import Final

from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.engine import Record

LOG_FORMAT: Final = "0.5"
"""The format that this version reads and writes. Later versions only add to it; see `schemas/versions.py`."""
FORMAT_HEADER: Final = "sluicegate-format"
FORMAT_FILE: Final = "log-format"
PREVIOUS_READER: Final = "Sluicegate 0.4.0 (commit e615a5c1)"
"""The last version that reads what 0.3.0 and 0.4.0 wrote."""
_PREVIOUS_FORMAT: Final = b"0.3"
_MASTER_KEY: Final = "keys/agents.master"
_START_AGAIN: Final = "to start again with the same policy files"
_STAMP: Final = re.compile(rb"([\w.]{1,40}) ([\w.+]{1,40})\s*")


@cache
def get_format_stamp() -> bytes:
    """The stamp that this version writes."""
    return f"{LOG_FORMAT} {version('sluicegate')}".encode()


def check_folder_format(kafka_folder: Path) -> None:
    """Raises BadInput if the embedded Kafka of a run folder holds a log of another format."""
    if (kafka_folder / "endpoint").exists():
        remedy = "move the folder away or set another `run_dir`; if `sluicegate setup` created it, run that again"
        _check_stamp(read_stamp(kafka_folder), f"run folder `{kafka_folder.parent}`", f"{_START_AGAIN}, {remedy}")


def check_keys_format(run_dir: Path) -> None:
    """Raises BadInput if the keys in a run folder belong to a log of another format."""
    if (run_dir / _MASTER_KEY).exists():
        remedy = f"{_START_AGAIN}, set another `tenant` and `run_dir`"
        check_file_format(read_stamp(run_dir / "keys"), f"run folder `{run_dir}`", remedy)


def has_previous_format(run_dir: Path) -> bool:
    """Return whether version 0.3.0 or 0.4.0 has created a run folder. Raises OSError."""
    if (stamp := read_stamp(run_dir / "kafka")) is not None:
        return stamp.partition(b" ")[0] == _PREVIOUS_FORMAT
    return (run_dir / _MASTER_KEY).exists() and read_stamp(run_dir / "keys") is None


def check_tenant_format(tenant: str, first_snapshot: Record) -> None:
    """Raises BadInput if the first record of `policy.snapshots` begins a log of another format."""
    stamp = dict(first_snapshot.headers).get(FORMAT_HEADER)
    _check_stamp(stamp, f"the log of tenant `{tenant}`", f"{_START_AGAIN}, set another `tenant` and `run_dir`")


def check_file_format(stamp: bytes | None, subject: str, remedy: str = "") -> None:
    """Raises BadInput if a file or folder that belongs to a log has no stamp, or that of another format."""
    if not stamp:
        raise build_format_error(subject, remedy)
    _check_stamp(stamp, subject, remedy)


def read_stamp(folder: Path) -> bytes | None:
    """Return the stamp in a folder, if it has one. Raises OSError."""
    file = folder / FORMAT_FILE
    return file.read_bytes() if file.exists() else None


def build_format_error(subject: str, remedy: str = "", reader: str = PREVIOUS_READER) -> BadInput:
    """Return the error which says that only the version ``reader`` can read ``subject``."""
    message = f"{subject} has a format that this version cannot read, and is left as it is; read it with {reader}"
    return BadInput(f"{message}; {remedy}" if remedy else message)


def _check_stamp(stamp: bytes | None, subject: str, remedy: str) -> None:
    if stamp is None:
        reader = "Sluicegate 0.2.0 (commit 8118a3c)"
    elif (parts := _STAMP.fullmatch(stamp)) is None:
        reader = "the version that wrote it (its stamp is damaged)"
    elif parts[1].decode() == LOG_FORMAT:
        return
    elif parts[1] == _PREVIOUS_FORMAT:
        reader = PREVIOUS_READER
    else:
        reader = f"the build of Sluicegate {parts[2].decode()} that wrote it (format {parts[1].decode()})"
    raise build_format_error(subject, remedy, reader)
