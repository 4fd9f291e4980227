"""What is built and installed: the wheel, the source archive, the lock, the extras."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
import tarfile
import zipfile
from collections.abc import Iterable
from importlib.metadata import distribution, packages_distributions
from itertools import chain
from pathlib import Path
from typing import Final

import pytest
from packaging.requirements import Requirement

from sluicegate.schemas.events import EVENT_TYPES
from tests.support.project_sources import NAMESPACE, ROOT, module_of, package_folders, pyproject, reached

pytestmark = pytest.mark.slow


NOT_SHIPPED: Final = ("infra/deploy/", "sluicegate/adapters/typescript/", "__pycache__/")
LOCK: Final = (ROOT / "requirements.lock").read_text()
COPIED: Final = ("pyproject.toml", "README.md", "LICENSE")


def normal(name: str) -> str:
    """A distribution's name as registries compare it."""
    return re.sub(r"[-_.]+", "-", name).lower()


def names_of(requirements: Iterable[str]) -> set[str]:
    """The normal names in a list of requirement lines."""
    return {normal(re.split(r"[\s<>=!~;\[]", line, maxsplit=1)[0]) for line in requirements}


def shipped_files() -> set[str]:
    """Every file in the folders that are packages, as a wheel names it, declared in pyproject.toml or not."""
    names = set()
    for folder in package_folders():
        for path in (ROOT / folder).rglob("*"):
            name = path.relative_to(ROOT).as_posix()
            if path.is_file() and not path.is_symlink() and not any(part in f"{name}/" for part in NOT_SHIPPED):
                names.add(name if folder == NAMESPACE else f"{NAMESPACE}/{name}")
    return names


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of what is built from, so that a build leaves nothing in the checkout."""
    copy = tmp_path_factory.mktemp("source")
    for folder in package_folders():
        shutil.copytree(ROOT / folder, copy / folder, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    for name in COPIED:
        shutil.copy(ROOT / name, copy / name)
    return copy


def build(source: Path, kind: str) -> Path:
    """Build a ``wheel`` or an ``sdist`` without asking a registry; return the archive."""
    out = source / "out" / kind
    done = subprocess.run(
        [sys.executable, "-m", "build", f"--{kind}", "--no-isolation", "--outdir", str(out), str(source)],
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    (archive,) = out.iterdir()
    return archive


@pytest.fixture(scope="module")
def wheel(source: Path) -> Path:
    """The project's wheel."""
    return build(source, "wheel")


def test_the_wheel_holds_exactly_the_folders(wheel: Path) -> None:
    """The wheel has every file of the package folders, except those in `NOT_SHIPPED`, and nothing else."""
    held = {name for name in zipfile.ZipFile(wheel).namelist() if ".dist-info/" not in name}
    assert held == shipped_files(), "name the missing files under [tool.setuptools.package-data]"


def test_the_source_archive_has_each_file_once_and_no_link(source: Path) -> None:
    """It has real folders where the checkout has links, so a wheel can be built from it on any system."""
    with tarfile.open(build(source, "sdist")) as archive:
        assert [member.name for member in archive if not (member.isfile() or member.isdir())] == []
        held = {member.name.partition("/")[2] for member in archive if member.isfile()}
    assert {name for name in held if name.partition("/")[0] in package_folders()} == shipped_files()
    assert {"pyproject.toml", "LICENSE"} <= held


@pytest.fixture(scope="module")
def site(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An install without extras."""
    return install_wheel(wheel, tmp_path_factory.mktemp("site"))


def install_wheel(wheel: Path, site: Path) -> Path:
    """Make what `pip install` without extras leaves. Dependencies are copied from here."""
    install = [
        sys.executable,
        "-m",
        "pip",
        "install",
        "--quiet",
        "--no-deps",
        "--no-index",
        "--no-compile",
        "--target",
        str(site),
    ]
    subprocess.run([*install, str(wheel)], check=True, timeout=120)
    wanted = list(pyproject()["project"]["dependencies"])
    while wanted:
        requirement = Requirement(wanted.pop())
        if requirement.marker is None or requirement.marker.evaluate({"extra": ""}):
            found = distribution(requirement.name)
            wanted += found.requires or ()
            for file in found.files or ():
                if ".." not in file.parts:
                    (site / file).parent.mkdir(parents=True, exist_ok=True)
                    shutil.copy(str(file.locate()), site / file)
    return site


def run_without_extras(site: Path, *args: str) -> tuple[int, str]:
    """Exit code and output of a Python that has only the install without extras."""
    command, variables = [sys.executable, "-S", *args], {"PYTHONPATH": str(site)}
    done = subprocess.run(command, env=variables, cwd=site, capture_output=True, text=True, check=False, timeout=60)
    return done.returncode, done.stdout + done.stderr


def test_an_install_without_extras_has_the_adapters_and_no_kafka_client(site: Path) -> None:
    """The adapter of a framework needs that framework, and nothing else of ours."""
    assert list(site.glob("*kafka*")) == []
    frameworks = tuple(f"sluicegate.adapters.{name}" for name in ("langchain", "openai_agents", "pydantic_ai"))
    modules = {module_of(path) for path in (ROOT / "sluicegate/adapters").rglob("[a-z]*.py")}
    modules = {module for module in modules if not module.startswith(frameworks)}
    assert run_without_extras(site, "-c", f"import {', '.join(modules)}; from sluicegate import gated") == (0, "")


@pytest.mark.parametrize(
    ("words", "code", "expected"),
    [
        ("--help", 0, "hooks"),
        ("--version", 0, "sluicegate 0."),
        ("mcp --name cat -- cat", 2, "SLUICEGATE_URL"),
        ("hooks --help", 0, "usage: sluicegate hooks"),
        ("--help", 0, "in your clone of Sluicegate, run `pip install '.[all]'`"),
        ("up", 2, "in your clone of Sluicegate, run `pip install '.[all]'`"),
    ],
)
def test_a_command_without_extras_works_or_names_its_extra(site: Path, words: str, code: int, expected: str) -> None:
    """It never ends with a traceback."""
    ended, printed = run_without_extras(site, "bin/sluicegate", *words.split())
    assert (ended, expected in printed) == (code, True), printed


def test_a_kafka_client_without_extras_names_its_extra(site: Path) -> None:
    """The error names the extra to install, not the first missing library."""
    assert "pip install '.[kafka]'" in run_without_extras(site, "-c", "from sluicegate import Agent")[1]


@pytest.mark.smoke
def test_the_installed_wheel_works_outside_the_checkout(site: Path, tmp_path: Path) -> None:
    """Modules and data files come from the installed wheel."""
    program = "import pathlib, sluicegate.schemas.export as e; e.export(pathlib.Path('avro')); print(e.__file__)\n"
    done = subprocess.run(
        [sys.executable, "-c", program],
        env={"PYTHONPATH": str(site)},
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
    )
    assert Path(done.stdout.strip()).is_relative_to(site)
    assert {path.stem for path in (tmp_path / "avro").glob("*.avsc")} == set(EVENT_TYPES)
    shipped = site / "sluicegate" / "policies" / "bundles" / "demo"
    checked = subprocess.run(
        [sys.executable, "-m", "sluicegate.cli.main", "policy", "check", str(shipped), "--json"],
        env={"PYTHONPATH": str(site)},
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
    )
    assert json.loads(checked.stdout)["ok"] is True


def test_the_wheel_has_the_demo_and_the_playground(site: Path, tmp_path: Path) -> None:
    """Their code and their policy load from the installed wheel, without the checkout's `examples`."""
    program = (
        "from sluicegate.demo import playground, story, tenant\n"
        "from sluicegate.policies.snapshot.load import parse_bundle, read_folder\n"
        "assert parse_bundle(read_folder(tenant.get_built_in_folder())).workflows\n"
        "print(playground.__file__, story.__file__, tenant.get_built_in_folder(), sep='\\n')"
    )
    command, variables = [sys.executable, "-c", program], {"PYTHONPATH": str(site)}
    printed = subprocess.check_output(command, env=variables, cwd=tmp_path, text=True, timeout=60)
    assert [Path(line).is_relative_to(site) for line in printed.splitlines()] == [True, True, True]


def test_the_extra_kafka_is_enough_for_clients() -> None:
    """With it a program can submit, work and review: it names each library that clients reach."""
    base = names_of(
        [*pyproject()["project"]["dependencies"], *pyproject()["project"]["optional-dependencies"]["kafka"]]
    )
    owners = packages_distributions()
    for path in sorted([*ROOT.glob("sluicegate/clients/**/*.py"), *ROOT.glob("sluicegate/worker/**/*.py")]):
        for module in reached(path):
            top = module.split(".")[0]
            if top == NAMESPACE or top in sys.stdlib_module_names or top not in owners:
                continue
            assert {normal(owner) for owner in owners[top]} & base, f"{path.name} reaches `{top}`"


def test_the_extra_kafka_names_no_engine() -> None:
    """Quix Streams and Faust come by the extra `engine`, ClickHouse by its own."""
    project = pyproject()["project"]
    base = names_of([*project["dependencies"], *project["optional-dependencies"]["kafka"]])
    assert base.isdisjoint({"quixstreams", "faust-streaming", "aiokafka", "clickhouse-connect", "chdb"})


def test_the_lock_names_no_address() -> None:
    """The installing machine chooses the package index."""
    assert "://" not in LOCK
    assert [line for line in LOCK.splitlines() if line.startswith("-")] == []


def test_every_locked_package_has_hashes() -> None:
    """What is installed is what was locked, byte for byte."""
    entries = re.split(r"\n(?=[a-z0-9])", LOCK)
    assert len(entries) > 50
    assert [entry.split(" ")[0] for entry in entries if "--hash=sha256:" not in entry or "==" not in entry] == []


def test_the_lock_covers_every_requirement() -> None:
    """A dependency added to pyproject.toml is locked too (`make lock`)."""
    project = pyproject()["project"]
    extras = dict(project["optional-dependencies"])
    match = re.search(r"^LOCKED := (.*)$", (ROOT / "Makefile").read_text(encoding="utf-8"), re.MULTILINE)
    assert match is not None
    assert extras.keys() - set(match[1].split()) == {"all"}
    tools = [line for line in chain(*pyproject()["dependency-groups"].values()) if isinstance(line, str)]
    asked = names_of([*project["dependencies"], *chain(*extras.values()), *tools])
    locked = names_of(line for line in LOCK.splitlines() if re.match(r"[a-z0-9]", line))
    assert asked - locked - {NAMESPACE} == set()


def test_the_editable_install_is_a_path_that_editors_can_follow() -> None:
    """An editor runs no import hook, so it finds `sluicegate` only if the environment names the checkout as a path."""
    (path_file,) = (file for file in distribution(NAMESPACE).files or () if file.suffix == ".pth")
    assert path_file.read_text().split() == [str(ROOT)]
