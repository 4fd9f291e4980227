"""Choose the long tests that a short run of CI includes. This pytest plugin is behind `make test-smoke`.

A long test is one that `make test` does not run. With `--smoke`, pytest runs the long tests that have the marker
`smoke`, and as many of the changed test files as fit into a budget. The budget counts recorded durations and not the
clock, so the same commit always runs the same tests, and a retry cannot hide a failure.
"""

from __future__ import annotations

import json
import math
import subprocess
from collections import Counter, defaultdict
from collections.abc import Generator, Iterable, Mapping
from pathlib import Path
from typing import Any, Final

import pytest

FULL_RUN_TRAILER: Final = "Tests: all"
CHANGED_FILES_SEC_MAX: Final = 200
UNMEASURED_FILE_SEC: Final = 30
GIT_SEC_MAX: Final = 120
DURATIONS_FILE: Final = "tests/durations.json"
"""The seconds that the long tests of each file take, without its smoke tests."""
PLATFORM_FOLDER: Final = "tests/infra/platform/"
"""These tests need programs that the short run does not install."""
LONG_FOLDERS: Final = ("tests/adapters/", "tests/web/browser/", PLATFORM_FOLDER)
_KIND: Final = "kind of test"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--smoke", action="store_true", help="run the smoke tests and the long test files that changed")
    parser.addoption("--record-durations", action="store_true", help=f"update {DURATIONS_FILE}")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--smoke"):
        config.pluginmanager.register(ShortRun())
    if config.getoption("--record-durations"):
        config.pluginmanager.register(DurationRecorder())


def list_changes(root: Path) -> list[list[str]]:
    """Return the paths under `tests` that each commit since the last full run has changed, newest commit first.

    Uncommitted changes come before all commits. If no commit has the trailer, as in a shallow clone, all available
    commits count. Outside a Git checkout, there are no changes.
    """
    if not (root / ".git").exists():
        return []

    def git(*args: str) -> str:
        return subprocess.check_output(["git", *args], cwd=root, text=True, timeout=GIT_SEC_MAX)

    uncommitted = git("diff", "--name-only", "HEAD", "--", "tests")
    uncommitted += git("ls-files", "--others", "--exclude-standard", "tests")
    full_runs = git("rev-list", f"--grep=^{FULL_RUN_TRAILER}$", "HEAD").split()
    log = git("log", "--format=%x00", "--name-only", "--no-renames", "HEAD", "--not", *full_runs, "--", "tests")
    return [paths.split() for paths in (uncommitted, *log.split("\0"))]


def choose_files(changes: Iterable[Iterable[str]], durations_sec: Mapping[str, int]) -> set[str]:
    """Fill the budget with the newest changes first, and within one change with the fastest files first."""
    chosen: set[str] = set()
    remaining_sec = CHANGED_FILES_SEC_MAX
    for paths in changes:
        for duration_sec, path in sorted((durations_sec[path], path) for path in paths if path in durations_sec):
            if path not in chosen and duration_sec <= remaining_sec and not path.startswith(PLATFORM_FOLDER):
                chosen.add(path)
                remaining_sec -= duration_sec
    return chosen


def _classify(item: pytest.Item) -> str:
    markers = {marker.name for marker in item.iter_markers()}
    if markers.isdisjoint({"slow", "system"}) and not item.nodeid.startswith(LONG_FOLDERS):
        return "quick"
    return "smoke" if "smoke" in markers else "long"


def _get_file(test: pytest.Item | pytest.TestReport) -> str:
    return test.nodeid.partition("::")[0]


def _load_durations(root: Path) -> dict[str, int]:
    return dict(json.loads((root / DURATIONS_FILE).read_text()))


class ShortRun:
    """Selects the tests of `--smoke`, and prints at the end which files it has left out."""

    def __init__(self) -> None:
        self._summary: list[str] = []

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
        yield  # conftest.py first adds its markers, and removes the campaign
        test_counts = Counter(_get_file(item) for item in items if _classify(item) == "long")
        recorded = _load_durations(config.rootpath)
        changes = list_changes(config.rootpath)
        chosen = choose_files(changes, {path: recorded.get(path, UNMEASURED_FILE_SEC) for path in test_counts})

        def is_selected(item: pytest.Item) -> bool:
            kind = _classify(item)
            return kind == "smoke" or (kind == "long" and _get_file(item) in chosen)

        config.hook.pytest_deselected(items=[item for item in items if not is_selected(item)])
        items[:] = filter(is_selected, items)

        changed = {path for paths in changes for path in paths if path in test_counts}
        groups = {
            "left out, unchanged": test_counts.keys() - changed,
            "left out, although changed": changed - chosen,
            "included, because changed": chosen,
        }
        for label, paths in groups.items():
            self._summary += [f"{label}: {path} ({test_counts[path]})" for path in sorted(paths)]
        if hasattr(config, "workeroutput"):
            config.workeroutput["short_run"] = self._summary

    def pytest_testnodedown(self, node: Any) -> None:
        """Take the summary from a worker of pytest-xdist, because the main process collects no tests."""
        self._summary = getattr(node, "workeroutput", {}).get("short_run", self._summary)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        terminalreporter.section("long tests other than smoke tests")
        for line in self._summary:
            terminalreporter.line(line)
        terminalreporter.line(f"To run all of them, use `make test-all` or the commit trailer `{FULL_RUN_TRAILER}`.")


class DurationRecorder:
    """Updates the recorded duration of each file whose long tests have run, and forgets deleted files."""

    def __init__(self) -> None:
        self._durations_sec: defaultdict[str, float] = defaultdict(float)

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        for item in session.items:
            item.user_properties.append((_KIND, _classify(item)))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        # The last teardown of one process waits until the other process no longer needs the shared broker.
        if (_KIND, "long") in report.user_properties and report.when != "teardown":
            self._durations_sec[_get_file(report)] += report.duration

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if hasattr(session.config, "workeroutput"):
            return
        root = session.config.rootpath
        durations_sec = {**_load_durations(root), **self._durations_sec}
        kept = {path: math.ceil(seconds) for path, seconds in durations_sec.items() if (root / path).exists()}
        (root / DURATIONS_FILE).write_text(json.dumps(kept, indent=2, sort_keys=True) + "\n")
