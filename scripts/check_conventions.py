"""Check the conventions that ruff and mypy do not know: `python scripts/check_conventions.py`. `make check` runs it.

Each problem is printed with its file and with what to do about it. The exit code is 1 if there is any.
"""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from tests.support.project_sources import ROOT, imports, parsed, python_files

FUNCTION_LINES_MAX: Final = 70
FORBIDDEN_NAMES: Final = frozenset("util utils common helper helpers manager managers misc".split())
SLEEPS: Final = frozenset({"time.sleep", "sleep", "asyncio.sleep"})
SKIPS: Final = frozenset("skip skipif xfail importorskip".split())
GROUP_SYNTAX: Final = re.compile(r"\\.|\[\^?\]?(?:\\.|[^\]\\])*\]|\((?:\?>)?|\)(?:(?:[*+?]|\{[0-9,]+\})\+)?", re.DOTALL)
"""In a regular expression: an escape, a set, the start of a group, or its end with a possessive quantifier."""

HTTP_CLIENT: Final = re.compile(
    r"""(httpx2?|requests|aiohttp|urllib3)\.(\w+\.)*
        (\w*Client|\w*[Ss]ession|ProxyManager|get|post|put|patch|delete|head|options|request|stream)
    | urllib\.request\.(urlopen|urlretrieve|build_opener)
    | (boto3|hvac|openai|anthropic|websockets?|mcp\.client|opentelemetry\.exporter|pydantic_ai\.(models|providers))\..+
    | (botocore|clickhouse_connect)\..*(get|create)_\w*(client|session)
    | (slack_sdk|confluent_kafka\.schema_registry|jwt)\..*Client
    | pydantic_ai\.Agent | jgo\..*MavenContext""",
    re.VERBOSE,
)
"""The functions and classes that send requests to the proxy in the environment. Add those of each new library."""
MAY_CREATE_CLIENTS: Final = ("sluicegate/outbound", "sluicegate/demo/output_scenes.py")
"""The demo's scene imitates a user's handler, whose request must reach the worker's proxy."""
TEST_MODULE: Final = re.compile(r"tests\.(?:\w+\.)*test_\w+")


def functions(source: str) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef]:
    """Yield each function and method of a module."""
    for node in ast.walk(parsed(source)):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield node


def find_long_functions(source: str) -> list[str]:
    """Each function over the limit, with its length in lines."""
    sized = ((node.name, (node.end_lineno or node.lineno) - node.lineno + 1) for node in functions(source))
    return [f"{name}: {lines} lines" for name, lines in sized if lines > FUNCTION_LINES_MAX]


def find_undocumented_tests(source: str) -> list[str]:
    """Each test without a docstring."""
    tests = [node for node in functions(source) if node.name.startswith("test_")]
    return [f"{test.name}: no docstring" for test in tests if not ast.get_docstring(test)]


def find_sleeps_and_skips(source: str) -> list[str]:
    """Each sleep and each skip of a test module."""
    found = []
    for node in ast.walk(parsed(source)):
        if isinstance(node, ast.Call) and ast.unparse(node.func) in SLEEPS:
            if ast.unparse(node) != "asyncio.sleep(0)":
                found.append(f"line {node.lineno}: sleeps")
        elif isinstance(node, ast.Attribute) and node.attr in SKIPS and ast.unparse(node).startswith("pytest."):
            found.append(f"line {node.lineno}: skips")
    return found


def find_possessive_groups(source: str) -> list[str]:
    """Each group of a regular expression that has a possessive quantifier and is not atomic.

    If a repetition fails halfway, Python 3.11.2 (Debian 12) goes on from there, not from the end of the last whole one.
    An atomic group goes back by itself. `(?>(?:ab)*)` is right, too, but needs 150 bytes for each repetition.
    """
    problems = []
    for node in ast.walk(parsed(source)):
        if isinstance(node, ast.Constant) and isinstance(node.value, str | bytes):
            text = node.value if isinstance(node.value, str) else node.value.decode("latin-1")
            open_groups = []
            for token in GROUP_SYNTAX.findall(text.replace("()", "")):  # as in a list of characters
                if token.startswith("("):
                    open_groups.append(token)
                elif token.startswith(")"):
                    is_atomic = bool(open_groups) and open_groups.pop() == "(?>"
                    if token != ")" and not is_atomic:
                        problems.append(f"line {node.lineno}: {token}")
    return problems


def find_imports_of_tests(source: str) -> list[str]:
    """Each line that imports a test file."""
    lines = {asked.line for asked in imports(source) if TEST_MODULE.fullmatch(asked.module)}
    return [f"line {line}: imports a test file" for line in sorted(lines)]


def find_http_clients(source: str) -> list[str]:
    """Each call that creates an HTTP client which could use a proxy, under whatever name it was imported."""
    origins: dict[str, str] = {}
    calls = []
    for node in ast.walk(parsed(source)):
        if isinstance(node, ast.Import):
            for alias in node.names:
                package = alias.name.partition(".")[0]
                origins[alias.asname or package] = alias.name if alias.asname else package
        elif isinstance(node, ast.ImportFrom):
            origins |= {alias.asname or alias.name: f"{node.module}.{alias.name}" for alias in node.names}
        elif isinstance(node, ast.Call):
            calls.append(node)
    found = []
    for call in calls:
        first, dot, rest = ast.unparse(call.func).partition(".")
        if first in origins and HTTP_CLIENT.fullmatch(origins[first] + dot + rest):
            found.append(f"line {call.lineno}: creates an HTTP client")
    return found


def check_file(path: Path, source: str) -> Iterator[str]:
    """Yield each problem of one file, with advice. ``path`` is relative to the root of the repository."""
    checks: list[tuple[Callable[[str], list[str]], str]] = [
        (find_long_functions, f"split it, so that it has at most {FUNCTION_LINES_MAX} lines"),
        (find_imports_of_tests, "move the shared code to tests/support"),
    ]
    is_test_file = path.name.startswith("test_")
    if is_test_file:
        checks.append((find_undocumented_tests, "state the rule that the test checks"))
        checks.append((find_sleeps_and_skips, "a test waits for an event (tests/support/waiting.py), and always runs"))
    if path.parts[0] not in ("scripts", "tests"):  # only what users run
        checks.append((find_possessive_groups, "write `(?>ab)*+` instead of `(?:ab)*+`"))
    if path.parts[0] not in ("scripts", "tests", "examples") and not any(map(path.is_relative_to, MAY_CREATE_CLIENTS)):
        checks.append((find_http_clients, "do that in sluicegate/outbound, which keeps local requests from a proxy"))
    for check, advice in checks:
        for problem in check(source):
            yield f"{problem}; {advice}"
    if FORBIDDEN_NAMES.intersection(path.stem.split("_")):
        yield "the file's name is vague; name it after its subject"
    if not is_test_file and not ast.get_docstring(parsed(source)):
        yield "the module has no docstring; say what it is for"


def main() -> int:
    """Check every Python file of the repository, and return the exit code."""
    paths = [path.relative_to(ROOT) for path in python_files()]
    problems = [f"{path}: {problem}" for path in paths for problem in check_file(path, (ROOT / path).read_text())]
    sys.stdout.writelines(f"{problem}\n" for problem in problems)
    sys.stdout.write(f"checked the conventions in {len(paths)} files, and found {len(problems)} problems\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
