"""Private parts of Quix Streams, Faust and aiokafka: each that is used is listed, and is still there."""

from __future__ import annotations

import ast
import inspect
import os
import pkgutil
import re
import time
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import Final

import pytest
from rocksdict import Rdict

from sluicegate.streams.engines import faust_app, quix_application, state_files
from sluicegate.streams.engines.quix_application import compute_linger_sec
from sluicegate.streams.engines.standby import drop_outdated_state

MODULES: Final = (quix_application, faust_app)
ENTRY: Final = re.compile(r"^- `([\w.]+)\.(\w+)`: (.*(?:\n  .*)*)", re.MULTILINE)
LISTED: Final = [
    pytest.param(owner, name, " ".join(use.split()), id=f"{owner.rpartition('.')[2]}.{name}")
    for module in (*MODULES, state_files)
    for owner, name, use in ENTRY.findall(module.__doc__ or "")
]


@cache
def source_of(owner: str) -> str:
    return inspect.getsource(pkgutil.resolve_name(owner))


def has(owner: str, name: str) -> bool:
    return re.search(rf"(self\.|def |^    ){name}\b", source_of(owner), re.MULTILINE) is not None


@pytest.mark.parametrize(("owner", "name", "use"), LISTED)
def test_the_library_still_has_what_we_use(owner: str, name: str, use: str) -> None:
    """A new version of a library that lacks it fails here, and says what it is for."""
    assert has(owner, name), f"`{owner}` has no `{name}` any more. What it does for us: {use}"


@pytest.mark.parametrize("module", MODULES, ids=lambda module: str(module.__name__).rpartition(".")[2])
def test_the_list_is_complete(module: ModuleType) -> None:
    """Each private name that a module shares with the classes it builds on is in its list, and nothing else is."""
    listed = ENTRY.findall(inspect.getdoc(module) or "")
    used = set()
    for node in ast.walk(ast.parse(inspect.getsource(module))):
        name = getattr(node, "attr", None) or getattr(node, "name", None) or getattr(node, "value", None)
        if isinstance(name, str) and re.fullmatch(r"_[a-z]\w*", name):
            used.add(name)
    shared = {name for name in used if any(has(owner, name) for owner, _, _ in listed)}
    assert len(listed) > 5
    assert shared == {name for _, name, _ in listed}


def test_only_a_busy_engine_lingers() -> None:
    """A single job is not delayed, and no job waits longer than the commit interval."""
    assert compute_linger_sec(0, 0.05) == compute_linger_sec(1, 0.05) == 0
    assert 0 < compute_linger_sec(2, 0.05) < compute_linger_sec(1_000, 0.05) == 0.05


def test_state_that_may_have_missed_a_deletion_is_dropped(tmp_path: Path) -> None:
    """State that was not written for a day is deleted. State from a recent restart is kept."""
    for name in ("old", "new"):
        Rdict(str(tmp_path / name)).close()
    for file in (*(tmp_path / "old").iterdir(), tmp_path / "new" / "CURRENT"):
        os.utime(file, (0, time.time() - 86_400))
    drop_outdated_state(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["new"]
