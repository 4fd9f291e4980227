"""Mutation test: each comparison, `any`, `all`, `and` and `or` of the evaluator is flipped once.

Every mutant must be killed or be listed in `mutants_equivalent.yaml`, with the reason why no test can detect it.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

import pytest
import yaml

from tests.support.mutation import BASELINE, BROKEN, KILLED, SURVIVED, TIMED_OUT, Mutant, mutants_of, task_of
from tests.support.project_sources import ROOT

pytestmark = pytest.mark.slow


SUPPORT: Final = ROOT / "tests" / "support"
POLICIES: Final = ROOT / "policies"
PACKAGE: Final = "sluicegate.policies"
FILES: Final = (
    *("rules/evaluate.py", "parsing/patterns.py", "rules/constraints.py", "rules/facts.py", "snapshot/compile.py"),
    *("snapshot/subject.py", "rules/declared.py", "rules/windows.py", "rules/actions.py", "rules/matching.py"),
)
NO_PART_OF_JUDGING: Final = {
    *("CompiledPolicy.__init__", "CompiledPolicy.levels", "CompiledPolicy._iter_used_facts", "_make_built_in_rule"),
    "CompiledPolicy.list_matching_rules",
    # These only choose the scopes of permits, and cannot change a decision.
    *("CompiledPolicy.may_ask", "_may_ask", "CompiledPolicy.has_rule_with_permit", "CompiledPolicy._rule_permits"),
    *(
        "find_key_problem",
        "_find_range_problem",
        "find_fact_name_problem",
        "find_empty_range",
        "_list_match_keys",
        "_find_fact_prefix",
        "is_known_fact",
    ),
    *(
        "can_overlap",
        "find_pattern_problem",
        "_rename_coding_topics",
        "path_problem",
        "suggest_window_fix",
        "schema_problem",
        "build_subject_from_file",
    ),
}
"""Functions that only validate or describe documents, or serve audits. Other tests cover them."""
JUDGES: Final = (
    *("test_policies_claims.py", "test_policies_compiled.py"),
    *("test_policies_evaluate.py", "test_policies_constraints.py", "test_policies_numbers.py", "test_policy_units.py"),
    *("test_text_conditions.py", "test_policies_actions.py", "gate/test_gate_calls.py"),
    *("test_reference_evaluator.py", "test_policies_corpus.py", "test_policies_faults.py"),
    *("test_policy_properties.py", "test_policies_properties.py"),
)
"""The tests that are run against each mutant, quickest first."""
PRELOAD: Final = (
    *("pytest", "_pytest.assertion", "_pytest.assertion.rewrite", "pydantic", "yaml", "rfc8785", "msgspec"),
    *("re2", "sluicegate.schemas.records", "sluicegate.schemas.events"),
)
PROCESSES: Final = 2
TIMEOUT_SEC: Final = 300.0
"""Processor time after which a mutant counts as an endless loop."""
EQUIVALENT: Final[list[dict[str, str]]] = yaml.safe_load((SUPPORT / "mutants_equivalent.yaml").read_text())[
    "equivalent"
]


def _all_mutants() -> list[Mutant]:
    mutants = [mutant for file in FILES for mutant in mutants_of(file, (POLICIES / file).read_text())]
    return [mutant for mutant in mutants if mutant.function not in NO_PART_OF_JUDGING]


def _key(entry: dict[str, str]) -> tuple[str, str, str, str]:
    return entry["file"], entry["function"], entry["text"], entry["change"]


LISTED: Final = {_key(entry) for entry in EQUIVALENT}


def _outcomes(mutants: Sequence[Mutant]) -> list[str]:
    """Return each mutant's outcome. Two processes run them in parallel."""

    def run(part: Sequence[Mutant]) -> list[str]:
        paths = [str(next((ROOT / "tests").glob(f"p*/{name}"))) for name in JUDGES]
        process = subprocess.run(
            [sys.executable, SUPPORT / "mutation.py"],
            input=task_of(PACKAGE, PRELOAD, paths, TIMEOUT_SEC, part),
            cwd=ROOT,
            capture_output=True,
            text=True,
            check=False,
        )
        assert process.returncode == 0, process.stderr
        return [json.loads(line)[1] for line in process.stdout.splitlines()]

    with ThreadPoolExecutor(PROCESSES) as pool:
        parts = list(pool.map(run, [mutants[number::PROCESSES] for number in range(PROCESSES)]))
    return [parts[index % PROCESSES][index // PROCESSES] for index in range(len(mutants))]


def assert_dead(mutants: Sequence[Mutant]) -> Counter[str]:
    """Assert that none of the mutants survives, and return the counts of the outcomes."""
    nothing = Mutant(BASELINE, "", "", "", "")
    outcome, *outcomes = _outcomes([nothing, *mutants])
    assert outcome == SURVIVED, "the tests fail without any mutation"
    by_outcome: dict[str, list[Any]] = {word: [] for word in (KILLED, SURVIVED, TIMED_OUT, BROKEN)}
    for mutant, word in zip(mutants, outcomes, strict=True):
        by_outcome[word].append(mutant.key)
    assert by_outcome[BROKEN] == []
    assert by_outcome[SURVIVED] == [], "\n".join(map(str, by_outcome[SURVIVED]))
    return Counter(outcomes)


def test_every_listed_mutant_exists_and_says_why_nothing_can_tell() -> None:
    """An entry whose code has changed must be removed or rewritten."""
    existing = {mutant.key for mutant in _all_mutants()}
    assert sorted(LISTED - existing) == []
    assert len(LISTED) == len(EQUIVALENT)
    assert [entry for entry in EQUIVALENT if len(entry["reason"]) < 20] == []


@pytest.mark.campaign
def test_every_mutant_dies_or_is_listed(capsys: pytest.CaptureFixture[str]) -> None:
    """The long form: all that are not listed are killed, and all that are listed do survive."""
    mutants = _all_mutants()
    figures = assert_dead([mutant for mutant in mutants if mutant.key not in LISTED])
    listed = [mutant for mutant in mutants if mutant.key in LISTED]
    caught = [mutant.key for mutant, word in zip(listed, _outcomes(listed), strict=True) if word != SURVIVED]
    assert caught == [], "listed as equivalent, yet a test tells them apart"
    with capsys.disabled():
        sys.stdout.write(f"\n{len(mutants)} mutants: {dict(figures)}, {len(listed)} equivalent\n")
