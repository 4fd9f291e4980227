"""A running Sluicegate for the examples: yours, or one that is started for them and removed afterwards."""

from __future__ import annotations

import json
import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from sluicegate import Settings
from sluicegate.demo.tenant import start_sluicegate
from sluicegate.streams.contract.services import get_ready_path


@contextmanager
def use_sluicegate() -> Iterator[Settings]:
    """The settings of the `sluicegate up` that runs in this folder, or of a temporary one that ends with the block."""
    settings = Settings()
    if _is_up(settings):
        yield settings
        return
    with (
        tempfile.TemporaryDirectory(prefix="sluicegate-example-") as folder,
        start_sluicegate(Path(folder)) as prepared,
    ):
        yield prepared.settings


def _is_up(settings: Settings) -> bool:
    with suppress(OSError, ValueError):
        os.kill(json.loads(get_ready_path(settings.run_dir, "gate", "0").read_text())["pid"], 0)
        return True
    return False
