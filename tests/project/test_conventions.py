"""Sizes, names and habits that a reviewer should not have to look for."""

from __future__ import annotations

import ast
import io
import re
import tokenize
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from project_sources import ROOT, imports, package_folders, parsed, python_files

FUNCTION_LINES_MAX: Final = 70
FORBIDDEN_NAMES: Final = frozenset("util utils common helper helpers manager managers misc".split())
UNFINISHED: Final = re.compile(r"\b(TODO|FIXME|XXX|HACK)\b")
SLEEPS: Final = frozenset({"time.sleep", "sleep", "asyncio.sleep"})
SKIPS: Final = frozenset("skip skipif xfail importorskip".split())
GROUP_SYNTAX: Final = re.compile(r"\\.|\[\^?\]?(?:\\.|[^\]\\])*\]|\((?:\?>)?|\)(?:(?:[*+?]|\{[0-9,]+\})\+)?", re.DOTALL)
"""In a regular expression: an escape, a set, the start of a group, or its end with a possessive quantifier."""

SOURCES: Final = {path.relative_to(ROOT).as_posix(): path for path in python_files()}
TEST_MODULES: Final = {name: path for name, path in SOURCES.items() if path.name.startswith("test_")}


def functions(source: str) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef]:
    for node in ast.walk(parsed(source)):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield node


def long_functions(source: str) -> list[str]:
    """Each function over the limit, with its length in lines."""
    sized = ((node.name, (node.end_lineno or node.lineno) - node.lineno + 1) for node in functions(source))
    return [f"{name}: {lines} lines" for name, lines in sized if lines > FUNCTION_LINES_MAX]


def plain_imports(source: str) -> list[str]:
    """Each import of one of our folders by its plain name, and each relative one."""
    folders = set(package_folders()) - {"sluicegate"}
    return sorted(
        {
            f"line {asked.line}: {asked.module}"
            for asked in imports(source)
            if asked.relative or asked.module.split(".")[0] in folders
        }
    )


def left_for_later(source: str) -> list[str]:
    """Each comment that puts work off; a string may hold the words."""
    if not UNFINISHED.search(source):
        return []  # no need to read it token by token
    tokens = tokenize.generate_tokens(io.StringIO(source).readline)
    return [token.string for token in tokens if token.type == tokenize.COMMENT and UNFINISHED.search(token.string)]


def unnamed_rules(source: str) -> list[str]:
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
    """Each group of a regular expression that has a possessive quantifier and is not atomic."""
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


def offenders(check: Callable[[str], Sequence[str]], files: Mapping[str, Path] = SOURCES) -> list[str]:
    """Everything that ``check`` finds in the sources of ``files``, each with its file."""
    assert files
    return [f"{name}: {found}" for name, path in files.items() for found in check(path.read_text())]


def test_functions_are_short() -> None:
    """A function fits on a screen or two."""
    assert offenders(long_functions) == []


def test_nothing_is_left_for_later() -> None:
    """No comment puts work off."""
    assert offenders(left_for_later) == []


def test_modules_are_imported_through_the_namespace() -> None:
    """A plain name works in a checkout and fails for everyone who installed the wheel."""
    assert offenders(plain_imports) == []


def test_no_module_has_a_vague_name() -> None:
    """A name says what a module is about."""
    assert [name for name, path in SOURCES.items() if set(path.stem.split("_")) & FORBIDDEN_NAMES] == []


def test_there_are_nine_folders() -> None:
    """Whoever opens the repository sees all of it."""
    expected = "docs examples infra policies processors schemas sluicegate streams tests"
    assert {name.partition("/")[0] for name in SOURCES} == set(expected.split())


def test_every_module_says_what_it_is() -> None:
    """The first thing in a module is its docstring; the tests of a part are named after it."""
    modules = {name: path for name, path in SOURCES.items() if name not in TEST_MODULES}
    assert offenders(lambda source: [] if ast.get_docstring(parsed(source)) else ["no docstring"], modules) == []


def test_every_test_names_its_rule_and_runs() -> None:
    """The docstring of a test is the rule it holds; no test sleeps, none is skipped."""
    assert offenders(lambda source: [*unnamed_rules(source), *find_sleeps_and_skips(source)], TEST_MODULES) == []


def test_a_group_with_a_possessive_quantifier_is_atomic() -> None:
    """Write `(?>ab)*+`, never `(?:ab)*+`.

    If a repetition fails halfway, Python 3.11.2 (Debian 12) goes on from there, not from the end of the last whole one.
    An atomic group goes back by itself. `(?>(?:ab)*)` is right, too, but needs 150 bytes for each repetition.
    """
    shipped = {name: path for name, path in SOURCES.items() if not name.startswith("tests/")}
    assert offenders(find_possessive_groups, shipped) == []


def test_the_checks_can_fail() -> None:
    """Each check above finds an example of its violation."""
    assert long_functions("def f():\n" + "    x = 1\n" * FUNCTION_LINES_MAX) == [f"f: {FUNCTION_LINES_MAX + 1} lines"]
    assert len(plain_imports("import policies.load\nfrom streams import topics\nfrom . import x\n")) >= 3
    assert plain_imports("import sluicegate.policies.snapshot.load\n") == []
    assert find_sleeps_and_skips("import time\ntime.sleep(1)\n") == ["line 2: sleeps"]
    assert find_sleeps_and_skips("@pytest.mark.skip\ndef test_x(): ...\n") == ["line 1: skips"]
    assert unnamed_rules("def test_x(): ...\n") == ["test_x: no docstring"]
    assert left_for_later("x = 1  # TODO later\ny = 'TODO'\n") == ["# TODO later"]
    assert find_possessive_groups(r"b'(?:(?>a)b){1,8}+', '(a[(?>])++'") == ["line 1: ){1,8}+", "line 1: )++"]
    assert find_possessive_groups(r"r'(?>(?:a)b)*+\)*+[)*+](?:a)+'") == []
