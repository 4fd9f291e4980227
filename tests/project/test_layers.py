"""The contracts in `.importlinter` can fail. This also checks what they miss: I/O calls and imports at startup."""

from __future__ import annotations

import ast
import configparser
import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import pytest

from tests.support.project_sources import ROOT, eager_imports, module_of, parsed, reached

pytestmark = pytest.mark.slow


ENGINES: Final = frozenset({"quixstreams", "rocksdict", "faust", "mode", "aiokafka"})
STORES: Final = frozenset({"clickhouse_connect", "chdb"})
SERVICES: Final = frozenset({"confluent_kafka"}) | ENGINES | STORES

LOADERS: Final = (
    "policies/snapshot/load.py",
    "policies/output/detectors.py",
    "policies/output/label_table.py",
    "policies/calls/knowledge.py",
    "policies/probes/flaw_words.py",
)
"""They read policy files, and the tables that we ship, before anything is judged."""
IMPURE_CALLS: Final = frozenset(
    "open print input now utcnow today read_text read_bytes write_text write_bytes iterdir rglob is_file is_dir "
    "exists stat mkdir unlink cwd home".split()
)


def heavy(modules: Iterable[str], packages: frozenset[str]) -> set[str]:
    """Those of ``packages`` that are among the roots of ``modules``."""
    return {module.split(".")[0] for module in modules} & packages


def find_impure_calls(source: str) -> list[str]:
    """Each call that reads the clock or a file, or prints, and needs no forbidden import for it."""
    called = [node.func for node in ast.walk(parsed(source)) if isinstance(node, ast.Call)]
    methods = [node for node in called if isinstance(node, ast.Attribute) and node.attr in IMPURE_CALLS - {"open"}]
    functions = [node for node in called if isinstance(node, ast.Name) and node.id in ("open", "print", "input")]
    return [f"line {node.lineno}: {ast.unparse(node)}" for node in (*functions, *methods)]


def test_policies_and_steps_call_nothing_impure() -> None:
    """The same inputs give the same outputs in production, in a backtest and in verify."""
    contracts = configparser.ConfigParser()
    contracts.read(ROOT / ".importlinter")
    packages = contracts["importlinter:contract:pure"]["source_modules"].split()
    paths = [path for package in packages for path in ROOT.joinpath(*package.split(".")[1:]).rglob("*.py")]
    calls = {str(path.relative_to(ROOT)): find_impure_calls(path.read_text()) for path in paths}
    assert {name for name, found in calls.items() if found} == set(LOADERS)
    assert len(find_impure_calls("open('x'); datetime.now(); Path('x').read_text(); sealed.open(keys)")) == 3


def test_the_contracts_find_what_they_are_for(tmp_path: Path) -> None:
    """An HTTP client in a step, our Kafka client behind another module, and an import from a higher layer."""
    ignored = shutil.ignore_patterns("__pycache__", "released", "static")
    shutil.copytree(ROOT / "sluicegate", tmp_path / "sluicegate", ignore=ignored)
    wrong = {
        "processors/gate/wrong.py": "def late() -> None:\n    import httpx2",
        "processors/desk/wrong.py": "from sluicegate.streams.log import reading",
        "clients/wrong.py": "from sluicegate.cli import main",
    }
    for name, source in wrong.items():
        (tmp_path / "sluicegate" / name).write_text(source)
    command = [str(Path(sys.executable).with_name("lint-imports")), "--no-cache", str(ROOT / ".importlinter")]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    for importer, imported in ("processors.gate", "httpx2"), ("processors.desk", "confluent_kafka"):
        assert f"sluicegate.{importer} is not allowed to import {imported}" in done.stdout
    assert (done.returncode, "sluicegate.clients is not allowed to import sluicegate.cli" in done.stdout) == (1, True)


def test_nothing_outside_the_command_line_imports_it() -> None:
    """Examples show what users may import."""
    assert [path.name for path in (ROOT / "examples").rglob("*.py") if "from sluicegate.cli." in path.read_text()] == []


def test_an_import_inside_a_function_is_a_late_one() -> None:
    """Imports in functions or for type checkers are lazy. Imports in a branch or a class body are eager."""
    source = (
        "if TYPE_CHECKING:\n    import a\n"
        "class C:\n    import b\n    def f(self):\n        import c\n"
        "try:\n    import d\nexcept ImportError:\n    import e\n"
    )
    assert {asked.module for asked in eager_imports(source)} == {"b", "d", "e"}


def test_loading_the_command_line_loads_no_service() -> None:
    """Commands start quickly, because Kafka and ClickHouse clients are imported only by those that need them."""
    assert heavy(reached(ROOT / "sluicegate/cli" / "main.py", eager=True), SERVICES) == set()


CLIENT_FILES: Final = [*ROOT.glob("sluicegate/clients/**/[a-z]*.py"), *ROOT.glob("sluicegate/worker/**/[a-z]*.py")]
CLIENTS: Final = ", ".join(map(module_of, sorted(CLIENT_FILES)))


def loaded_by(program: str, folder: Path) -> set[str]:
    """The roots of all modules that are loaded when a Python process which ran ``program`` ends."""
    script = (
        "import atexit, sys\n"
        "atexit.register(lambda: print(*sorted({name.split('.')[0] for name in sys.modules}), sep='|'))\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", script + program], capture_output=True, text=True, cwd=folder, check=False, timeout=60
    )
    assert done.returncode == 0, done.stderr
    return set(done.stdout.splitlines()[-1].split("|"))


@pytest.mark.parametrize("modules", [CLIENTS, "sluicegate.testing"])
def test_clients_and_the_test_kit_load_no_engine_and_no_store(modules: str, tmp_path: Path) -> None:
    """Seen from outside: a process that imported all of `clients`, or the kit, holds neither engine nor ClickHouse."""
    loaded = loaded_by(f"import {modules}", tmp_path)
    assert "confluent_kafka" in loaded
    assert loaded & (ENGINES | STORES) == set()


OFFLINE_PROGRAMS: Final = (
    "import sluicegate.schemas.events",
    "import sluicegate.policies.snapshot.load, sluicegate.policies.rules.evaluate",
)


@pytest.mark.parametrize("program", OFFLINE_PROGRAMS)
def test_an_offline_program_loads_neither_kafka_nor_clickhouse(program: str, tmp_path: Path) -> None:
    """Seen from outside, in a process of its own: neither client library is among the loaded modules."""
    assert loaded_by(program, tmp_path) & SERVICES == set()
