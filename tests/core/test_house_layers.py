"""Which folder may import which, and what must stay out of the pure and of the light parts."""

from __future__ import annotations

import ast
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import pytest
from house import ROOT, eager_imports, imports, module_of, parsed, python_files, reached, room_of, rooms

EVERYTHING: Final = frozenset(
    "schemas policies streams processors clients adapters cli web infra".split(),
)
MAY_IMPORT: Final[dict[str, frozenset[str]]] = {
    "schemas": frozenset(),
    "policies": frozenset({"schemas"}),
    "streams": frozenset({"schemas"}),
    "processors": frozenset({"schemas", "policies", "streams"}),
    "clients": frozenset({"schemas", "streams"}),
    "adapters": frozenset({"schemas"}),
    "testing": frozenset({"schemas", "policies", "streams", "processors", "clients"}),
    "infra": frozenset({"schemas", "streams"}),
    "web": frozenset({"schemas", "policies", "clients"}),
    "cli": EVERYTHING,
    "examples": EVERYTHING | {"testing"},
}
WITHIN: Final[dict[str, str]] = {
    "schemas/files": "",
    "schemas/text": "",
    "schemas/tracing": "",
    "policies/parsing": "",
    "policies/documents": "parsing",
    "policies/rules": "documents parsing",
    "policies/output": "documents parsing rules",
    "policies/people": "documents parsing rules",
    "policies/trust": "documents parsing people rules",
    "policies/workflows": "documents parsing",
    "policies/snapshot": "documents output parsing people rules trust workflows",
    "policies/changes": "documents parsing people rules snapshot",
    "policies/authoring": "documents parsing people rules snapshot",
    "streams/contract": "",
    "streams/process": "",
    "streams/keys": "contract",
    "streams/kafka": "contract keys",
    "streams/log": "contract kafka keys",
    "streams/control": "contract kafka keys",
    "streams/engines": "contract kafka",
    "processors/turn": "",
    "processors/clickhouse": "",
    "processors/notify": "",
    "processors/telemetry": "",
    "processors/desk": "turn",
    "processors/outputs": "turn",
    "processors/gate": "outputs turn",
    "processors/workflows": "gate turn",
    "processors/clock": "gate turn",
    "processors/reports": "clock gate turn",
    "processors/verify": "clickhouse desk gate outputs turn workflows",
    "clients/jobs": "",
    "clients/proxy": "",
    "clients/desk": "",
    "clients/handler": "jobs proxy",
    "clients/grants": "handler jobs",
    "clients/door": "grants handler jobs",
    "adapters/mcp": "",
    "cli/printing": "",
    "cli/log": "printing",
    "cli/policy": "log printing",
    "cli/jobs": "policy printing",
    "cli/audit": "log policy printing",
    "cli/page": "audit log policy printing",
    "cli/operate": "jobs log page policy printing",
    "cli/approvals": "audit log operate policy printing",
    "infra/plan": "",
    "web/access": "",
    "web/door": "",
    "web/index": "",
    "web/site": "access index",
    "web/review": "access site",
    "web/phone": "access site",
    "web/jobs": "access index site",
    "web/policy": "access index site",
    "web/pages": "access index jobs policy review site",
    "examples/demo": "",
}
"""Which packages of its own folder a package may import. A module that stands directly in a folder may import all of
them; of those modules, packages may import those of `SHARED` only."""
SHARED: Final = (
    *(f"sluicegate.schemas.{name}" for name in ("codec", "errors", "payload", "records", "sealing")),
    "sluicegate.streams.settings",
    "sluicegate.infra.acls",
    "sluicegate.infra.admin",
    *(f"sluicegate.adapters.{name}" for name in ("client", "transport", "life", "tools")),
)
ENGINES: Final = frozenset({"quixstreams", "rocksdict", "faust", "mode", "aiokafka"})
STORES: Final = frozenset({"clickhouse_connect", "chdb"})
SERVICES: Final = frozenset({"confluent_kafka"}) | ENGINES | STORES

PURE_STEPS: Final = tuple(f"processors/{name}/" for name in "turn gate outputs desk workflows".split())
"""The packages of processors/ that are pure."""
LOADER: Final = "policies/snapshot/load.py"
"""The one module of policies/ that reads files."""
CALENDAR: Final = "policies/parsing/hours.py"
"""The one pure module that knows the calendar. It is told what time it is."""
CLOCKS_CHANCE_AND_IO: Final = frozenset(
    "time datetime random secrets uuid os sys socket threading asyncio subprocess shutil tempfile logging http urllib "
    "requests httpx structlog".split()
)


def is_pure(path: Path) -> bool:
    """Whether a file of the project holds judgement or a step."""
    name = path.relative_to(ROOT).as_posix()
    return name.startswith(PURE_STEPS) or (name.startswith("policies/") and name != LOADER)


def wrong_arrows(root: Path) -> list[str]:
    """Each import below ``root`` that leads from a folder to one that it may not know."""
    found = []
    for path in python_files(root):
        room = path.relative_to(root).parts[0]
        if room not in MAY_IMPORT:
            continue
        for asked in imports(path.read_text()):
            target = room_of(asked.module)
            if target and target != room and target not in MAY_IMPORT[room]:
                found.append(f"{path.relative_to(root)}:{asked.line}: {room} may not import {target}")
    return sorted(set(found))


def packages(root: Path = ROOT) -> set[str]:
    """Every package one level below a top-level folder, as ``policies/rules``."""
    found = {path.parent.relative_to(root) for path in python_files(root)}
    return {path.as_posix() for path in found if len(path.parts) == 2 and path.parts[0] in MAY_IMPORT}


def wrong_inner_arrows(root: Path) -> list[str]:
    """Each import that leads from a package to another one of the same folder that it may not know."""
    found = []
    for path in python_files(root):
        package = path.parent.relative_to(root).as_posix()
        if package not in WITHIN:
            continue
        folder, _, own = package.partition("/")
        for asked in imports(path.read_text()):
            if room_of(asked.module) != folder or asked.module.startswith(SHARED):
                continue
            target = next(iter(asked.module.split(".")[2:]), "")
            if target and target != own and target not in WITHIN[package].split():
                found.append(f"{path.relative_to(root)}:{asked.line}: {own} may not import {target}")
    return sorted(set(found))


def heavy(modules: Iterable[str], packages: frozenset[str]) -> set[str]:
    """Those of ``packages`` that are among the roots of ``modules``."""
    return {module.split(".")[0] for module in modules} & packages


def test_every_folder_that_is_a_package_has_its_arrows() -> None:
    """A new folder gets its line in the table, else nothing would hold it."""
    assert set(rooms()) <= set(MAY_IMPORT)


def test_imports_follow_the_arrows() -> None:
    """Judgement and transport never meet but in processors; nobody imports upward."""
    assert wrong_arrows(ROOT) == []


def test_every_package_has_its_inner_arrows() -> None:
    """A new package gets its line in the table, else nothing would hold it."""
    assert packages() == set(WITHIN)


def test_imports_between_packages_follow_the_arrows() -> None:
    """Packages of one folder stand in an order, so that each can be read without those above it."""
    assert wrong_inner_arrows(ROOT) == []


def test_the_inner_arrows_have_no_circle() -> None:
    """The table names a package only below those that it may import."""
    seen: set[str] = set()
    for package, known in WITHIN.items():
        folder = package.split("/")[0]
        assert {f"{folder}/{name}" for name in known.split()} <= seen, package
        seen.add(package)


@pytest.mark.parametrize(
    ("package", "statement"),
    [
        ("policies/parsing", "from sluicegate.policies.rules import facts"),
        ("processors/turn", "def late() -> None:\n    from sluicegate.processors.gate.step import GATE"),
        ("streams/contract", "import sluicegate.streams.kafka"),
    ],
)
def test_a_wrong_inner_arrow_is_found(tmp_path: Path, package: str, statement: str) -> None:
    """The check itself can fail."""
    (tmp_path / package).mkdir(parents=True)
    (tmp_path / package / "wrong.py").write_text(statement + "\n")
    assert len(wrong_inner_arrows(tmp_path)) == 1


@pytest.mark.parametrize(
    ("room", "statement"),
    [
        ("policies", "from sluicegate.streams import topics"),
        ("policies", "from sluicegate import streams"),
        ("streams", "import sluicegate.policies.snapshot.load"),
        ("schemas", "def late() -> None:\n    import sluicegate.streams.contract.topics"),
        ("clients", "from sluicegate.policies.rules.evaluate import evaluate"),
    ],
)
def test_a_wrong_arrow_is_found(tmp_path: Path, room: str, statement: str) -> None:
    """The check itself can fail: for both forms of import, and inside a function."""
    (tmp_path / room).mkdir()
    (tmp_path / room / "wrong.py").write_text(statement + "\n")
    assert len(wrong_arrows(tmp_path)) == 1


def test_clients_reach_no_engine_and_no_store() -> None:
    """A program that submits or works needs neither Quix Streams nor Faust nor ClickHouse, not even late."""
    for path in sorted((ROOT / "clients").rglob("*.py")):
        modules = reached(path) | {asked.module for asked in imports(path.read_text())}
        assert heavy(modules, ENGINES | STORES) == set(), path.name


def test_policies_and_steps_have_no_clock_no_chance_and_no_io() -> None:
    """The same inputs give the same outputs in production, in a backtest and in verify."""
    pure = [path for path in python_files() if is_pure(path)]
    assert {path.parent.relative_to(ROOT).as_posix() for path in pure} >= {
        *(name.rstrip("/") for name in PURE_STEPS),
        *(name for name in WITHIN if name.startswith("policies/")),
    }
    wrong = [
        f"{path.relative_to(ROOT)}:{asked.line}: {asked.module}"
        for path in pure
        for asked in imports(path.read_text())
        if asked.module.split(".")[0] in CLOCKS_CHANCE_AND_IO | SERVICES
    ]
    assert wrong == [each for each in wrong if each.startswith(CALENDAR) and each.endswith(": datetime")]
    asked_for = {
        node.attr for node in ast.walk(parsed((ROOT / CALENDAR).read_text())) if isinstance(node, ast.Attribute)
    }
    assert asked_for.isdisjoint({"now", "utcnow", "today"})


def test_an_import_inside_a_function_is_a_late_one() -> None:
    """What stands in a function or is for type checkers loads nothing; what stands in a branch or a class does."""
    source = (
        "if TYPE_CHECKING:\n    import a\n"
        "class C:\n    import b\n    def f(self):\n        import c\n"
        "try:\n    import d\nexcept ImportError:\n    import e\n"
    )
    assert {asked.module for asked in eager_imports(source)} == {"b", "d", "e"}


def test_loading_the_command_line_loads_no_service() -> None:
    """A verb starts quickly: what speaks to Kafka or ClickHouse is imported by the verb that needs it."""
    assert heavy(reached(ROOT / "cli" / "main.py", eager=True), SERVICES) == set()


CLIENTS: Final = ", ".join(module_of(path) for path in sorted((ROOT / "clients").rglob("[a-z]*.py")))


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
    # The command line's offline verbs come here, as
    # "import sys; sys.argv = ['sluicegate', 'policy', 'check', ...]; from sluicegate.cli.main import main; main()".
)


@pytest.mark.parametrize("program", OFFLINE_PROGRAMS)
def test_an_offline_program_loads_neither_kafka_nor_clickhouse(program: str, tmp_path: Path) -> None:
    """Seen from outside, in a process of its own: neither client library is among the loaded modules."""
    assert loaded_by(program, tmp_path) & SERVICES == set()
