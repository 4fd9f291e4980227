"""Properties of the bundle diff: it omits nothing, swapping the bundles mirrors it, and every widening is marked."""

from __future__ import annotations

import copy
import random
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from sluicegate.policies.changes.difference import LINES_MAX, WIDER_PREFIX, diff_bundles
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.rules.constraints import ConstraintType, find_loosened_constraints
from sluicegate.policies.rules.evaluate import RANKS, Judgement
from sluicegate.policies.snapshot.load import Bundle, parse_bundle, parse_documents, read_folder
from tests.support.effort import scale_tries
from tests.support.generators.random_bundles import (
    Case,
    case_of,
    random_case,
    random_intent,
    random_rule,
    subject_of_intent,
)
from tests.support.project_sources import CORPUS, ROOT

BUNDLES = ROOT / "policies" / "bundles"
ARTICLE = CORPUS / "article"
FOLDERS = [*sorted(path for path in BUNDLES.iterdir() if path.is_dir()), ARTICLE]


def _iter_paths(value: Any, path: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    yield path
    if isinstance(value, dict | list):
        for step in value if isinstance(value, dict) else range(len(value)):
            yield from _iter_paths(value[step], (*path, step))


def _mutated(value: Any, rng: random.Random) -> Any:
    if isinstance(value, bool):
        return not value
    if isinstance(value, int | float):
        return value + rng.choice([1, -1, 0.5])
    if isinstance(value, list):
        return rng.choice([value[:-1], value[1:], value[::-1], [*value, *value[:1]], [*value, "added"]])
    words = ["allow", "deny", "require_approval", "observe", "ask", "safe", "v9", "x.y", f"{value}x"]
    return rng.choice(words) if isinstance(value, str) else None


def _edit(documents: dict[str, Any], rng: random.Random) -> tuple[dict[str, Any], tuple[Any, ...]]:
    edited = copy.deepcopy(documents)
    path = rng.choice([spot for spot in _iter_paths(edited) if spot])
    here: Any = edited
    for step in path[:-1]:
        here = here[step]
    if rng.random() < 0.4:
        del here[path[-1]]
    else:
        here[path[-1]] = _mutated(here[path[-1]], rng)
    return edited, path


def _names(documents: dict[str, Any], path: tuple[Any, ...]) -> set[str]:
    """The names of which a diff line must contain one: the path's rule, agent, person or action, else a key or file."""
    here: Any = documents
    named: set[str] = set()
    for at, step in enumerate(path):
        here = here[step]
        if isinstance(here, dict) and "match" in here and "decision" in here:
            owner = Path(path[0]).stem if path[at - 1] == "rules" and at == 2 else path[at - 2]
            named = {here.get("id", f"{owner}/{step}")}
        elif isinstance(here, dict) and isinstance(here.get("id"), str):
            named = {here["id"]}
        elif isinstance(step, int) and isinstance(here, dict) and isinstance(here.get("topics"), list):
            named = {here["topics"][0]}
    beneath = {step for spot in _iter_paths(here) for step in spot if isinstance(step, str)}
    entries = (
        {item["id"] for item in here if isinstance(item, dict) and "id" in item} if isinstance(here, list) else set()
    )
    return named or {
        path[0],
        Path(path[0]).stem,
        *(step for step in path[1:] if isinstance(step, str)),
        *beneath,
        *entries,
    }


@pytest.mark.slow
@pytest.mark.parametrize("count", [15, pytest.param(400, marks=pytest.mark.campaign)])
@pytest.mark.parametrize("folder", FOLDERS, ids=lambda path: path.name)
def test_every_random_edit_of_a_shipped_bundle_is_named(folder: Path, count: int) -> None:
    """Edits anywhere in the documents: each that the product accepts gives a line that names the place."""
    rng = random.Random(folder.name)
    before = parse_bundle(read_folder(folder))
    accepted = 0
    for _ in range(count):
        edited, path = _edit(dict(before.documents), rng)
        try:
            after = parse_documents(edited)
        except PolicyFaults:
            continue
        lines = diff_bundles(before, after)
        if after.snapshot_digest == before.snapshot_digest:
            assert lines == ()
            continue
        named = _names(dict(before.documents), path)
        assert any(name in line for line in lines for name in named), (path, lines)
        assert lines == diff_bundles(before, after)
        accepted += 1
    assert accepted > count / 10


def _added_and_removed(lines: tuple[str, ...]) -> tuple[list[str], list[str]]:
    """The names of what the lines report as new and as removed."""
    came: list[str] = []
    went: list[str] = []
    for line in lines:
        plain = line.removeprefix(WIDER_PREFIX)
        if match := re.match(r"(.*: )new rule (`[^`]*`):", plain):
            came.append(match[1] + match[2])
        elif match := re.match(r"((?:layer|level) `[^`]*`: )rule (`[^`]*`) was removed:", plain):
            went.append(match[1] + match[2])
        elif ": rule `" in plain:
            continue  # a field of a rule that stayed; without an id, it is named by its new index
        elif " is new" in plain:
            came.append(plain.split(" is new")[0])
        elif " was removed" in plain:
            went.append(plain.split(" was removed")[0])
    return sorted(came), sorted(went)


def _as_written(bundle: Bundle) -> Bundle:
    return parse_documents(dict(bundle.documents))


@pytest.mark.slow
def test_swapping_the_bundles_swaps_additions_and_removals() -> None:
    """Random pairs and the shipped bundles: what is added one way is removed the other way."""
    rng = random.Random(5)
    shipped = [parse_bundle(read_folder(folder)) for folder in FOLDERS]
    pairs = [(bundle, other) for bundle in shipped for other in shipped]
    pairs += [(random_case(rng).bundle, random_case(rng).bundle) for _ in range(scale_tries(60))]
    for before, after in pairs:
        forth, back = diff_bundles(before, _as_written(after)), diff_bundles(after, before)
        assert len(forth) == len(back)
        if len(forth) <= LINES_MAX:
            assert _added_and_removed(forth) == _added_and_removed(back)[::-1], (forth, back)


def _wider(after: Judgement, before: Judgement, types: Mapping[str, ConstraintType]) -> bool:
    """Whether `after` permits more: a milder decision, or the same decision with looser constraints."""
    ours, theirs = RANKS[after.decision], RANKS[before.decision]
    if ours != theirs:
        return ours < theirs
    if after.decision != "ALLOW_WITH_CONSTRAINTS":
        return False  # the lines about the rule itself cover its reviewers and its ceiling
    names = set(before.constraints)
    kept = {name: after.constraints[name] for name in names & set(after.constraints)}
    return set(kept) != names or find_loosened_constraints(kept, before.constraints, types) != []


def _random_change(case: Case, rng: random.Random) -> Case:
    """One to three edits of rules, levels, modes or settings."""
    documents = copy.deepcopy(case.documents)
    for _ in range(rng.randint(1, 3)):
        name = rng.choice([document for document in documents if document not in ("actions.yaml", "bundle.yaml")])
        body = documents[name]
        if rng.random() < 0.15:
            body["mode"] = rng.choice(["enforce", "observe"])
            continue
        if rng.random() < 0.15:
            documents.setdefault("bundle.yaml", {})["default"] = rng.choice(["require_approval", "deny", "allow"])
            continue
        rules = body["rules"] if "rules" in body else rng.choice(list(body["autonomy_levels"].values()))["rules"]
        at = rng.randrange(len(rules))
        match rng.randrange(5):
            case 0 if len(rules) > 1:
                del rules[at]
            case 1:
                rules.insert(at, random_rule(rng))
            case 2:
                rules.insert(0, rules.pop(at))
            case 3:
                rules[at] = {**rules[at], "match": random_rule(rng)["match"]}
            case _:
                rules[at] = {
                    **random_rule(rng),
                    **{key: rules[at][key] for key in ("id", "match") if key in rules[at]},
                }
    return case_of(documents)


def test_every_widening_is_marked() -> None:
    """Random changes, 60 intents each: where one is judged more mildly than before, some line is marked."""
    _check_warnings(seed=6, count=40)


@pytest.mark.campaign
def test_every_widening_is_marked_in_a_long_run() -> None:
    """The same for 10,000 random changes."""
    _check_warnings(seed=7, count=10_000)


def _check_warnings(seed: int, count: int) -> None:
    rng = random.Random(seed)
    widened = unmarked = marked = 0
    for _ in range(count):
        before = random_case(rng)
        after = _random_change(before, rng)
        lines = diff_bundles(before.bundle, after.bundle)
        warned = any(line.startswith(WIDER_PREFIX) for line in lines)
        marked += warned
        unmarked += bool(lines) and not warned
        for _ in range(60):
            subject = subject_of_intent(random_intent(rng))
            was, becomes = before.policy.judge(subject), after.policy.judge(subject)
            if _wider(becomes, was, after.bundle.constraint_types):
                widened += 1
                assert warned, (before.documents, after.documents, subject, was, becomes, lines)
    assert widened > count
    assert unmarked > count / 10
    assert marked > count / 10
