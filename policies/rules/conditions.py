"""Parse, check and evaluate a rule's conditions on texts, paths, URLs and mail addresses. Pure.

A condition is true, false, or None if it cannot be decided:

    >>> condition = parse_condition("file", {"under": ["/srv/reports"]})
    >>> def holds(path):
    ...     return CompiledCondition(condition, lists={}).evaluate(TextValue("path", (path,)))
    >>> holds("/srv/reports/q1.pdf"), holds("/etc/passwd"), holds("/srv/Reports/q1.pdf")
    (True, False, None)

The last path fits only if case is ignored. Some systems would treat it as the listed folder and others would not, so
the condition counts as a missing fact. The same applies to invisible characters and to another user's home folder.

Each condition becomes a fact of its own, whose name is the text of the condition:

    >>> condition.name
    'file: under ["/srv/reports"]'

The evaluator, the recorded decision and `verify` therefore treat a condition like any other fact, and the value from
the payload stays encrypted.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from sluicegate.files.faults import suggest
from sluicegate.policies.parsing import normal_forms as forms
from sluicegate.policies.parsing.fields import TextKind
from sluicegate.policies.parsing.work import spend, uncounted
from sluicegate.policies.rules.schema_keywords import compile_regex

AGENT_FACTS: Final = ("agent", "agent_class", "agent_owner")
"""Text facts from `agents.yaml`. Every topic has them."""
QUANTIFIERS: Final = ("every", "any")
ABSENT_KEY: Final = "absent"
OPERATORS: Final[Mapping[str, tuple[str, bool]]] = {
    "one_of": ("one_of", False),
    "none_of": ("one_of", True),
    "pattern": ("pattern", False),
    "not_pattern": ("pattern", True),
    "under": ("under", False),
    "not_under": ("under", True),
    "in_domain": ("in_domain", False),
    "not_in_domain": ("in_domain", True),
}
"""Each operator as written, with the comparison that it makes and whether it negates it."""
_KINDS_BY_COMPARISON: Final = {"under": ("path", "url"), "in_domain": ("url", "email")}
CONDITIONS_MAX: Final = 500
"""How many different conditions a policy may have.

A decision records each condition that holds, and the decision must fit into one Kafka record.
"""
NAME_CHARS_MAX: Final = 160
"""A longer name of a condition is shortened and ends with a hash."""

Lists = Mapping[str, Sequence[str]]
Problem = tuple[tuple[str | int, ...], str, str]
"""The path of a mistake within a condition, the message, and the fix."""


class TextValue(NamedTuple):
    """The entries of a text fact in normal form. An unreadable entry is None, and an absent argument has no entries."""

    kind: TextKind
    entries: tuple[str | None, ...]
    is_optional: bool = False
    home: str = forms.HOME


class Comparison(NamedTuple):
    """One operator of a condition. ``values`` is a list's name, or the values themselves."""

    operator: str
    values: str | tuple[str, ...]


class Condition(NamedTuple):
    """What a match requires of one text fact. Without a quantifier, the fact must have exactly one entry."""

    fact: str
    quantifier: str | None
    comparisons: tuple[Comparison, ...]
    absent: bool | None = None

    @property
    def name(self) -> str:
        """The name under which a decision records it, such as `to: every in_domain staff`."""
        parts = [f"{operator} {_format_values(values)}" for operator, values in self.comparisons]
        text = " and ".join(parts)
        if self.absent is not None:
            text = "absent" if self.absent else "not absent"
        name = f"{self.fact}: {self.quantifier} {text}" if self.quantifier else f"{self.fact}: {text}"
        if len(name) <= NAME_CHARS_MAX:
            return name
        return f"{name[: NAME_CHARS_MAX - 18]}… {hashlib.sha256(name.encode()).hexdigest()[:16]}"

    def implies(self, other: Condition) -> bool:
        """Return whether ``other`` holds wherever this condition does. False if that is not certain."""
        if (self.fact, self.quantifier, self.absent) != (other.fact, other.quantifier, other.absent):
            return False
        return all(any(_implies(mine, theirs) for mine in self.comparisons) for theirs in other.comparisons)


def is_condition_name(fact: str) -> bool:
    """Return whether a fact's name is the name of a condition. The names of other facts never contain a colon."""
    return ":" in fact


def _format_values(values: str | tuple[str, ...]) -> str:
    return values if isinstance(values, str) else json.dumps(values, ensure_ascii=False)


def _implies(narrow: Comparison, wide: Comparison) -> bool:
    """Return whether every value that passes ``narrow`` also passes ``wide``. False if that is not certain."""
    if narrow.operator != wide.operator or isinstance(narrow.values, str) or isinstance(wide.values, str):
        return narrow == wide
    comparison, is_negated = OPERATORS[narrow.operator]
    fewer, more = (wide.values, narrow.values) if is_negated else (narrow.values, wide.values)
    is_within = {"under": forms.is_under, "in_domain": forms.is_in_domain}.get(comparison, str.__eq__)
    return all(
        any(value == other or (_is_plain(value) and is_within(value, other)) for other in more) for value in fewer
    )


def _is_plain(value: str) -> bool:
    return ".." not in value and "%" not in value


def parse_condition(fact: str, written: Any) -> Condition | None:
    """Return the condition that a match has under a fact's name; None if it has the wrong shape."""
    if not isinstance(written, Mapping) or next(_find_shape_problems(written), None) is not None:
        return None
    if ABSENT_KEY in written:
        return Condition(fact, None, (), written[ABSENT_KEY])
    quantifier = next((key for key in QUANTIFIERS if key in written), None)
    body = written if quantifier is None else written[quantifier]
    return Condition(fact, quantifier, tuple(_parse_comparison(*pair) for pair in sorted(body.items())))


def _parse_comparison(operator: str, values: Any) -> Comparison:
    if OPERATORS[operator][0] == "pattern":
        return Comparison(operator, (values,))
    return Comparison(operator, values if isinstance(values, str) else tuple(values))


# --- evaluating


def normalize_entries(kind: TextKind, value: Any, cwd: str | None, home: str) -> list[str | None]:
    """Return the normal forms of one value of a payload, with None for an unreadable value.

    The result has exactly one entry, except for the kind `email`: one text can contain any number of addresses.
    """
    if not isinstance(value, str):
        return [None]
    if kind == "email":
        addresses = forms.parse_addresses(value)
        return [None] if addresses is None else [*addresses]
    if kind == "url":
        url = forms.parse_url(value)
        return [None if url is None else url.text]
    return [forms.normalize_path(value, cwd, home) if kind == "path" else forms.normalize_text(value)]


def _normalize_listed(comparison: str, kind: TextKind, value: str, home: str) -> str | None:
    if comparison == "in_domain":
        return forms.normalize_host(value)
    entries = normalize_entries(kind, value, None, home)
    return entries[0] if len(entries) == 1 else None


def _fold_url(url: str) -> str:
    """Return a form that is equal for URLs that some servers treat as the same URL."""
    location, _, query = forms.fold_text(url.partition("://")[2]).partition("#")[0].partition("?")
    path = re.sub(r"(?:;[^/]*|/|%2f)+", "/", location).rstrip("/")
    return f"{path}?{query}" if query else path


def _may_expand_under(path: str, folder: str) -> bool:
    """Return whether a tool that expands wildcards could reach a folder, or something in it."""
    start = re.split(r"[*?\[{]", path, maxsplit=1)[0]
    return start != path and folder.startswith(start)


_FOLDS: Final[Mapping[TextKind, Callable[[str], str]]] = {
    "text": forms.fold_text,
    "path": forms.fold_path,
    "url": _fold_url,
    "email": forms.fold_address,
}
_Test = Callable[[str], bool | None]
"""Tests one entry of a fact. It returns None if the entry fits only loosely, for example if case is ignored."""


def _compile_pattern_test(pattern: str) -> _Test:
    # A text with a line break must neither be allowed by the pattern `ls .*` nor escape a denial by that pattern.
    # Such a text matches only the lenient form, in which `.` includes line breaks, so the outcome is None.
    exact, lenient = compile_regex(pattern), compile_regex(f"(?is:{pattern})")

    def test(entry: str) -> bool | None:
        if exact.fullmatch(entry.encode()):
            return True
        spellings = (entry, forms.fold_text(entry))
        return None if lenient is None or any(lenient.fullmatch(text.encode()) for text in spellings) else False

    return test


def _compile_test(comparison: str, kind: TextKind, written: Sequence[str], home: str) -> _Test:
    if comparison == "pattern":
        return _compile_pattern_test(written[0])
    listed = {normal for value in written if (normal := _normalize_listed(comparison, kind, value, home)) is not None}
    if comparison == "in_domain":
        return lambda entry: not listed.isdisjoint(list_domains(get_host(kind, entry)))
    fold = _FOLDS[kind]
    folded = {fold(value) for value in listed}

    def test_one_of(entry: str) -> bool | None:
        if entry in listed:
            return True
        return None if fold(entry) in folded else False

    def test_under(entry: str) -> bool | None:
        entry = entry.partition("#")[0].partition("?")[0] if kind == "url" else entry
        if any(forms.is_under(entry, folder) for folder in listed):
            # A tool that expands braces could leave the folder, as with `/srv/reports/{..,a}/keys`.
            return None if kind == "path" and ".." in entry.partition("{")[2] else True
        loose = fold(entry)
        may_fit = (
            forms.is_under(loose, folder) or (kind == "path" and _may_expand_under(loose, folder)) for folder in folded
        )
        return None if any(may_fit) else False

    return test_one_of if comparison == "one_of" else test_under


def get_host(kind: TextKind, entry: str) -> str:
    """Return the host of a URL or an address in normal form."""
    url = forms.parse_url(entry) if kind == "url" else None
    return entry.partition("@")[2] if url is None else url.host


def list_domains(host: str) -> list[str]:
    """Return a host and each domain above it."""
    labels = host.split(".")
    return [".".join(labels[index:]) for index in range(len(labels))]


def _all(outcomes: Sequence[bool | None]) -> bool | None:
    """Combine outcomes with a three-valued `and`, in which None means unknown."""
    if False in outcomes:
        return False
    return None if None in outcomes else True


def _negate(outcome: bool | None) -> bool | None:
    return None if outcome is None else not outcome


def _run_tests(tests: Sequence[tuple[_Test, bool]], entry: str) -> bool | None:
    """Return whether an entry passes all tests. Each test comes with whether its outcome is negated."""
    return _all([_negate(test(entry)) if is_negated else test(entry) for test, is_negated in tests])


class CompiledCondition:
    """A condition with its lists. Evaluating is pure; the cache does not change results."""

    TESTS_CACHED_MAX: Final = 16

    def __init__(self, condition: Condition, lists: Lists) -> None:
        self.condition, self.name, self._lists = condition, condition.name, lists
        self._tests: dict[tuple[TextKind, str], list[tuple[_Test, bool]]] = {}

    def evaluate(self, value: TextValue) -> bool | None:
        """Return whether the condition holds; None if an entry is unreadable or ambiguous, or the fact is missing."""
        condition, entries = self.condition, value.entries
        if condition.absent is not None:
            return None if None in entries else condition.absent == (not entries)
        if not entries:
            return condition.quantifier == "every" if value.is_optional else None
        tests = self._get_tests(value.kind, value.home)
        spend(10 * len(entries) * len(tests))
        outcomes = [None if entry is None else _run_tests(tests, entry) for entry in entries]
        if condition.quantifier == "any":
            return _negate(_all([*map(_negate, outcomes)]))
        return _all(outcomes) if condition.quantifier or len(outcomes) == 1 else None

    def _get_tests(self, kind: TextKind, home: str) -> list[tuple[_Test, bool]]:
        tests = self._tests.get((kind, home))
        if tests is not None:
            return tests
        if len(self._tests) >= self.TESTS_CACHED_MAX:
            self._tests.clear()
        tests = []
        for operator, values in self.condition.comparisons:
            comparison, is_negated = OPERATORS[operator]
            with uncounted():
                tests.append((_compile_test(comparison, kind, _resolve(values, self._lists), home), is_negated))
        self._tests[kind, home] = tests
        return tests


def _resolve(values: str | tuple[str, ...], lists: Lists) -> Sequence[str]:
    return lists[values] if isinstance(values, str) else values


# --- checking


def _find_shape_problems(written: Mapping[str, Any], path: tuple[str, ...] = ()) -> Iterator[Problem]:
    keys = [*OPERATORS] if path else [*OPERATORS, *QUANTIFIERS, ABSENT_KEY]
    if not written:
        yield path, "the condition is empty", "write one such as `{ one_of: [a, b] }`"
    for key, value in written.items():
        place = (*path, key)
        if key not in keys:
            yield place, f"unknown key `{key}`", suggest(key, keys)
        elif key not in OPERATORS and len(written) > 1:
            yield place, f"`{key}` must stand alone", "put the other keys inside `every` or `any`, or into another rule"
        elif key in QUANTIFIERS and isinstance(value, Mapping):
            yield from _find_shape_problems(value, place)
        elif (expected := _describe_expected(key, value)) is not None:
            yield place, f"`{key}` takes {expected}", f"write {expected}"


def _describe_expected(key: str, value: Any) -> str | None:
    """Describe the value that a key expects; return None if ``value`` is valid."""
    if key in QUANTIFIERS:
        return "a mapping such as `{ one_of: [a, b] }`"
    if key == ABSENT_KEY:
        return None if isinstance(value, bool) else "`true` or `false`"
    if OPERATORS[key][0] == "pattern":
        is_valid = isinstance(value, str) and all(map(compile_regex, (value, f"(?s:{value})")))
        expected = r"one regular expression in the syntax of RE2, such as `.*\.env` for the pattern `*.env`"
        return None if is_valid else expected
    is_list = isinstance(value, list) and len(value) > 0 and all(isinstance(entry, str) for entry in value)
    return None if is_list or isinstance(value, str) else "a list of texts, or the name of a list"


def find_condition_problems(
    fact: str, written: Mapping[str, Any], kinds: Sequence[TextKind], has_many: bool, lists: Lists | None
) -> Iterator[Problem]:
    """Yield the mistakes in a condition.

    ``kinds`` are all the kinds with which actions declare the fact. ``has_many`` says whether the fact can have several
    entries. ``lists`` is None if the policy's named lists could not be read.
    """
    if (condition := parse_condition(fact, written)) is None:
        yield from _find_shape_problems(written)
        return
    if has_many and condition.comparisons and condition.quantifier is None:
        fix = f"write `{fact}: {{ every: ... }}` in a rule that allows, and `any` in one that holds or denies"
        yield (), f"`{fact}` can have several entries", fix
    for operator, values in condition.comparisons:
        place = (condition.quantifier, operator) if condition.quantifier else (operator,)
        comparison = OPERATORS[operator][0]
        if wrong := [kind for kind in kinds if kind not in _KINDS_BY_COMPARISON.get(comparison, kinds)]:
            fix = f"use another operator, or declare it as {' or '.join(_KINDS_BY_COMPARISON[comparison])}"
            yield place, f"`{operator}` does not apply to `{fact}`, which is of kind `{wrong[0]}`", fix
        elif isinstance(values, str) and lists is not None and values not in lists:
            fix = f"write `[{values}]` for this one value, or define the list under `lists:`"
            yield place, f"there is no list `{values}`", f"{suggest(values, lists)}; or {fix}" if lists else fix
        elif comparison != "pattern" and (lists is not None or not isinstance(values, str)):
            for kind in kinds:
                source = f" in the list `{values}`" if isinstance(values, str) else ""
                yield from _find_value_problems(place, comparison, kind, _resolve(values, lists or {}), source)


def _find_value_problems(
    place: tuple[str, ...], comparison: str, kind: TextKind, values: Sequence[str], source: str
) -> Iterator[Problem]:
    examples = {"path": "/srv/shop` or `~/notes", "url": "https://example.com/api", "email": "ann@example.com"}
    noun, example = ("domain", "example.com") if comparison == "in_domain" else (kind, examples.get(kind, "text"))
    for value in values:
        if _normalize_listed(comparison, kind, value, forms.HOME) is None:
            yield place, f"`{value[:80]}`{source} is not a valid {noun}", f"write it like `{example}`"
        elif kind != "text" and "*" in value:
            yield place, f"`{value[:80]}`{source} has `*`, which is not a wildcard here", "use `under` or `pattern`"
