"""Run all checks on an old tenant and on one that is a day old, and compare what the two cost."""

from __future__ import annotations

import re
import signal
import statistics
import tempfile
from collections.abc import Mapping
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final, NamedTuple

from tests.bench.age.cache import provide_tenant
from tests.bench.age.changing import CHANGING
from tests.bench.age.checking import Check, Subject
from tests.bench.age.commands import Phase, name_command_checks
from tests.bench.age.generate import report
from tests.bench.age.pages import list_page_checks
from tests.bench.age.queries import list_query_checks
from tests.bench.age.reading import (
    LOOKUP,
    READING,
    check_histories,
    check_old_job,
    check_recent_job,
    check_runs,
    check_unknown_job,
)
from tests.bench.age.running import Cost
from tests.bench.figures import BenchResults, TextBlock, build_figure
from tests.support.project_sources import ROOT

TARGET: Final = 2.0
RESTART: Final = "restart"
WHOLE_VERIFY: Final = "verify (whole_log)"
"""The check that runs only with --verify, because it takes longer than all others together."""
_LOOKUPS: Final = (check_old_job, check_recent_job, check_unknown_job, check_runs, check_histories)


class Load(NamedTuple):
    """The size of the old tenant, and what to run on it. Without a ``cache`` the tenants are deleted afterwards."""

    days: int = 365
    jobs_per_day: int = 2_000
    cache: Path | None = ROOT / ".cache" / "age"
    verifies: bool = False
    only: str = ""


class Outcome(NamedTuple):
    """What was found on one tenant. ``problems`` has an entry for each check, which is empty if the check passed."""

    name: str
    jobs: int
    problems: dict[str, str]
    costs: dict[str, list[Cost]]
    making_cpu_sec: dict[str, float]


def list_checks() -> dict[Phase, dict[str, Check]]:
    """Return all checks by phase and name. Raises InvariantBroken if a command, query or page has none."""
    checks: dict[Phase, dict[str, Check]] = {"reading": {}, "changing": {}, "stopped": {}}
    checks["reading"] |= list_query_checks() | list_page_checks()
    for name, check in name_command_checks([*READING, *CHANGING]).items():
        checks[check.phase][name] = check
    return checks


def _run_checks(subject: Subject, checks: Mapping[str, Check], only: str, rounds: int) -> dict[str, str]:
    problems = {}
    for name, check in checks.items():
        if not re.search(only, name):
            continue
        try:
            for _ in range(rounds if getattr(check, "check", None) in _LOOKUPS else 1):
                check(subject)
            problems[name] = ""
        except Exception as error:  # noqa: BLE001  # whatever a check raises is a wrong answer, and the others still run
            problems[name] = f"{type(error).__name__}: {error}"
        report(f"{name}: {problems[name] or 'correct'}")
    return problems


def _measure_restart(subject: Subject) -> None:
    """Note the costs from the start until the services are idle. ClickHouse does not run until somebody needs it."""
    with subject.tenant.up() as ready_sec:
        subject.tenant.await_idle()
        services = subject.tenant.measure_services()
    for name, (cpu_sec, memory_mb) in services.items():
        subject.costs[f"{RESTART} of {name}"].append(Cost(ready_sec, cpu_sec, memory_mb))
    subject.costs[RESTART].append(Cost(ready_sec, *map(sum, zip(*services.values(), strict=True))))


def _examine(cache: Path, days: int, load: Load, rounds: int) -> Outcome:
    checks = list_checks()
    if not load.verifies:
        del checks["changing"][WHOLE_VERIFY]
    tenant, making_cpu_sec = provide_tenant(cache, days, load.jobs_per_day)
    subject = Subject(tenant)
    with closing(subject.known):
        if re.search(load.only, RESTART):
            with tenant.up():  # after a change of the code, this start upgrades the derived state
                tenant.await_caught_up()
            for _ in range(rounds):
                _measure_restart(subject)
        with tenant.up():
            tenant.await_caught_up()
            problems = _run_checks(subject, checks["reading"] | checks["changing"], load.only, rounds)
        problems |= _run_checks(subject, checks["stopped"], load.only, rounds)
        name = "one day" if days == 1 else f"{days} days"
        return Outcome(name, subject.known.count(), problems, subject.costs, making_cpu_sec)


def measure(results: BenchResults, *, rounds: int, load: Load) -> None:
    """Report each wrong answer, the ratios that have a target, and the costs of everything else."""
    with ExitStack() as stack:
        # SIGTERM must stop the tenant's processes, as Ctrl-C does.
        stack.callback(signal.signal, signal.SIGTERM, signal.signal(signal.SIGTERM, signal.default_int_handler))
        cache = load.cache or Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="sluicegate-age-")))
        outcomes = [_examine(cache, days, load, rounds) for days in dict.fromkeys((1, load.days))]
    for outcome in outcomes:
        wrong = {name: problem for name, problem in outcome.problems.items() if problem}
        counts = f"{len(outcome.problems) - len(wrong)} checks were correct and {len(wrong)} wrong"
        title = f"after {outcome.name} ({outcome.jobs:,} jobs), {counts}"
        results.texts.append(TextBlock(title, [f"{name}: {problem}" for name, problem in wrong.items()]))
        results.wrong += [f"{name} after {outcome.name}" for name in wrong]
    young, old = outcomes[0], outcomes[-1]
    _add_ratios(results, young, old)
    lines = [
        f"{label}: {_describe(costs)}; after one day {_describe(young.costs.get(label, []))}"
        for label, costs in old.costs.items()
    ]
    results.texts.append(TextBlock(f"the costs after {old.name} (medians)", lines))
    lines = [
        f"{phase}: {cpu_sec:,.0f} s, or {cpu_sec / old.jobs * 1000:.2f} ms per job"
        for phase, cpu_sec in old.making_cpu_sec.items()
    ]
    results.texts.append(TextBlock(f"the CPU time that made the tenant of {old.name}", lines))


def _add_ratios(results: BenchResults, young: Outcome, old: Outcome) -> None:
    for label, costs in old.costs.items():
        baseline = young.costs.get(label, [])
        if (label == RESTART or label.startswith(LOOKUP)) and len(costs) == len(baseline):
            for column, unit in enumerate(("s", "s of CPU time", "MB of memory")):
                values, young_values = ([cost[column] for cost in side] for side in (costs, baseline))
                results.figures.append(
                    build_figure(f"{label} after {old.name}", unit, values, "after one", young_values, TARGET)
                )


def _describe(costs: list[Cost]) -> str:
    if not costs:
        return "not measured"
    wall_sec, cpu_sec, memory_mb = map(statistics.median, zip(*costs, strict=True))
    return f"{wall_sec:.2f} s, {cpu_sec:.1f} s of CPU time, {memory_mb:.0f} MB" if cpu_sec else f"{wall_sec:.3f} s"
