"""Small inputs that are expensive to read exceed the budget, and ordinary ones do not."""

from __future__ import annotations

import base64
import json
import random
import subprocess
from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from pathlib import Path

import pytest

from sluicegate.policies.calls import invocations, scripts, shell, shell_syntax, sql
from sluicegate.policies.calls.command_scopes import has_harmful_argument
from sluicegate.policies.calls.files import make_place
from sluicegate.policies.parsing.work import Budget, OverBudget
from tests.support.effort import scale_tries
from tests.support.generators.costly_inputs import FILES, generate_inputs, measure_step_sec
from tests.support.project_sources import ROOT
from tests.support.worlds.world import World

NOISE = random.Random(1)
EXPENSIVE = {
    "base85": "\n".join(base64.b85encode(NOISE.randbytes(52)).decode() for _ in range(450)),
    "wrapped keys in several encodings": ("sk-a\n" * 40 + "%252541 \u200b\n") * 60,
    "matches that are long and rejected": "-----BEGIN PRIVATE KEY-----[" * 1_000,
}


def review(text: str) -> str:
    return World(FILES).policy.review_output(json.dumps({"text": text}).encode(), "job.output", "default").decision


@pytest.mark.parametrize("name", EXPENSIVE)
def test_an_expensive_output_exceeds_the_budget(name: str) -> None:
    """None has more than 30 kB. Review must not turn the interruption into a quarantine."""
    with pytest.raises(OverBudget), Budget():
        review(EXPENSIVE[name])


def test_ordinary_text_of_that_size_fits() -> None:
    """Otherwise every file that an agent reads would wait for a reader."""
    with Budget():
        assert review((ROOT / "LICENSE").read_text() * 3) == "ALLOW"


def test_wildcards_against_deep_folders_exceed_the_budget() -> None:
    """An agent chooses both, and the work is their product. One such command kept the gate busy for over 4 s."""
    place = make_place("/srv/shop", None, hook_files=[f"/folder{number}" * 60 for number in range(16)])
    with pytest.raises(OverBudget), Budget():
        any(place.holds_hooks(f"/**/{'*/' * 50}x{number}") for number in range(20))


def test_a_long_argument_is_searched_for_an_address_in_linear_time() -> None:
    """The search took cubic time, so this test would not have ended within an hour."""
    assert not has_harmful_argument([f"{'a' * 20_000}@{'a' * 20_000}"], ())


@pytest.mark.parametrize(
    ("search", "start", "piece"),
    [
        (sql._DIALECT_SPECIFIC.search, "", "["),
        (sql._ONLY_READS.fullmatch, "show", " "),
        (sql._MYSQL_CLIENT_COMMAND.search, "", "\n"),
        (invocations._READS_OWN_INPUT.search, "", " read"),
        (shell._expand_braces, shell._OPEN, shell._COMMA),
        (shell._expand_braces, "", shell._OPEN + shell._COMMA),
        (scripts._has_open_bracket, "", "["),
    ],
    ids=range(7),
)
def test_a_repeated_character_takes_linear_time(search: Callable[[str], object], start: str, piece: str) -> None:
    """Each search took quadratic or cubic time without counting it, so this test would have run into its timeout."""
    with suppress(OverBudget), Budget():
        search(f"{start}{piece * 500_000}!")


def test_a_binary_diff_passes_but_hides_no_secret(tmp_path: Path) -> None:
    """Its lines were taken for passwords, and after six rounds of redaction the whole output was held."""
    (tmp_path / "logo.png").write_bytes(random.Random(1).randbytes(30_000))
    command = ["git", "diff", "--no-index", "--binary", "/dev/null", "logo.png"]
    diff = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout
    assert review(diff) == "ALLOW"
    for secret in ("DB_PASSWORD=x7Kq2LmZ9vTw4Rb8", "z=AKIA" + "Q3EGUNXKZ7T5WB2M".ljust(60, "~")):
        assert review("\n".join([*diff.splitlines()[:20], secret])) != "ALLOW"


def test_a_command_that_the_parser_could_not_finish_is_unreadable(monkeypatch: pytest.MonkeyPatch) -> None:
    """The part that it has seen is valid, but the rest could do anything."""
    monkeypatch.setattr(shell_syntax, "PASSES_MAX", 0)
    with pytest.raises(shell_syntax.Unreadable):
        shell_syntax._parse_tree(b"ls; rm -r src")


def test_no_fuzzed_input_makes_a_step_fail() -> None:
    """`make bench BENCH=cost` measures the time of the same inputs."""
    for costly in islice(generate_inputs(0), scale_tries(90)):
        measure_step_sec(costly)
