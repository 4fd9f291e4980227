"""The two scanners that we ship, with their real models. `make bench BENCH=scanners` fetches the models first."""

from __future__ import annotations

from pathlib import Path

from tests.bench.figures import BenchResults
from tests.bench.support_agent import names, promises


def measure(results: BenchResults, traces: Path | None) -> None:
    """Measure one scanner after the other, so that they do not compete for a core."""
    names.measure(results, traces)
    promises.measure(results, traces)
