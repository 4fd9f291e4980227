"""Identify the format of a log, so that no version of Sluicegate works on a log that it would misread.

A stamp has the form `FORMAT VERSION`, such as `0.3 0.3.0`. It is stored in two places that no agent can write: in a
file beside the data of the embedded Kafka, and in a header of the tenant's first policy snapshot. A log without a stamp
is from 0.2.0 or earlier.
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
_STAMP: Final = re.compile(rb"([\w.]{1,40}) ([\w.+]{1,40})\s*")


@cache
def get_format_stamp() -> bytes:
    """The stamp that this version writes."""
    return f"{LOG_FORMAT} {version('sluicegate')}".encode()


def check_folder_format(kafka_folder: Path) -> None:
    """Raises BadInput if the embedded Kafka of a run folder holds a log of another format."""
    if (kafka_folder / "endpoint").exists():
        file = kafka_folder / FORMAT_FILE
        stamp = file.read_bytes() if file.exists() else None
        _check_stamp(stamp, f"run folder `{kafka_folder.parent}`", "move the folder away, or set another `run_dir`")


def check_tenant_format(tenant: str, first_snapshot: Record) -> None:
    """Raises BadInput if the first record of `policy.snapshots` begins a log of another format."""
    stamp = dict(first_snapshot.headers).get(FORMAT_HEADER)
    _check_stamp(stamp, f"the log of tenant `{tenant}`", "set another `tenant` and `run_dir`")


def _check_stamp(stamp: bytes | None, subject: str, remedy: str) -> None:
    if stamp is None:
        reader = "Sluicegate 0.2.0 (commit 8118a3c)"
    elif (parts := _STAMP.fullmatch(stamp)) is None:
        reader = "the version that wrote it (its stamp is damaged)"
    elif parts[1].decode() == LOG_FORMAT:
        return
    else:
        reader = f"the build of Sluicegate {parts[2].decode()} that wrote it (format {parts[1].decode()})"
    raise BadInput(
        f"{subject} has a format that this version cannot read, and is left as it is; read it with {reader}; "
        f"to start again with the same policy files, {remedy}"
    )
