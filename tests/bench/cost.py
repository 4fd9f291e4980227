"""Search for the record that keeps a shared step busy for longest."""

from __future__ import annotations

import secrets
from itertools import islice

from tests.bench.figures import BenchResults, TextBlock, build_figure
from tests.support.generators.costly_inputs import KINDS, CostlyInput, generate_inputs, measure_step_sec

PROSE = CostlyInput("output", "", ("The order has left our warehouse, and will arrive on Monday.\n",), 100_000)


def measure(results: BenchResults, *, rounds: int, count: int) -> None:
    """Try ``count`` inputs in each round, and report the worst of each round."""
    for kind in set(KINDS):  # loads the parsers and the detectors
        measure_step_sec(CostlyInput(kind, "", ("1\n",), 10))
    seeds = [secrets.randbits(32) for _ in range(rounds)]  # fixed seeds would only find what is already fixed
    worst = [max((measure_step_sec(one), one) for one in islice(generate_inputs(seed), count)) for seed in seeds]
    results.figures.append(
        build_figure(
            f"CPU time of a shared step for the worst of {count} fuzzed records",
            "s",
            [cpu_sec for cpu_sec, _ in worst],
            "an output with 100 kB of prose",
            [measure_step_sec(PROSE) for _ in range(rounds)],
        )
    )
    results.texts.append(TextBlock("the most expensive records", [f"{sec:.2f} s  {one!a}" for sec, one in worst]))
