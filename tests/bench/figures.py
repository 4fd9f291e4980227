"""Benchmark results: medians with their spread, each against a baseline of the same run."""

from __future__ import annotations

import datetime
import os
import platform
import statistics
from collections.abc import Sequence
from importlib.metadata import version

import msgspec


class Spread(msgspec.Struct, frozen=True):
    """The median of several rounds, and the least and the greatest of them."""

    median: float
    low: float
    high: float

    def __str__(self) -> str:
        return f"{_format_number(self.median)} ({_format_number(self.low)}..{_format_number(self.high)})"


class Figure(msgspec.Struct, frozen=True):
    """One measured figure. ``ratio`` is this over ``against``, round by round; ``aim`` is what it should reach."""

    name: str
    unit: str
    rounds: int
    value: Spread
    against: str
    baseline: Spread | None = None
    ratio: Spread | None = None
    aim: float | None = None


class TextBlock(msgspec.Struct, frozen=True):
    """Lines of text that are printed unchanged."""

    name: str
    lines: list[str]


class BenchResults(msgspec.Struct):
    """All results of one benchmark run."""

    measured_at: str
    machine: dict[str, str]
    versions: dict[str, str]
    figures: list[Figure] = []
    texts: list[TextBlock] = []
    wrong: list[str] = []
    """The checks of correctness that failed. The benchmark then fails, after it has printed its results."""


def compute_spread(values: Sequence[float]) -> Spread:
    """Return the median, minimum and maximum of at least one value."""
    return Spread(statistics.median(values), min(values), max(values))


def build_figure(
    name: str,
    unit: str,
    values: Sequence[float],
    against: str,
    baseline: Sequence[float] = (),
    aim: float | None = None,
) -> Figure:
    """A figure from the rounds' values, and the baseline's of the same rounds in the same order."""
    ratio = compute_spread([value / base for value, base in zip(values, baseline, strict=True)]) if baseline else None
    return Figure(
        name=name,
        unit=unit,
        rounds=len(values),
        value=compute_spread(values),
        against=against,
        baseline=compute_spread(baseline) if baseline else None,
        ratio=ratio,
        aim=aim,
    )


def create_results() -> BenchResults:
    """Create empty results with time, machine and versions. The load average is taken before the benchmark starts."""
    return BenchResults(
        measured_at=datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds"),
        machine={
            "cores": str(len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()),
            "system": f"{platform.system()} {platform.machine()}",
            "python": platform.python_version(),
            "load_before": f"{os.getloadavg()[0]:.1f}",
        },
        versions={name: version(name) for name in ("quixstreams", "confluent-kafka", "fastavro", "msgspec")},
    )


def format_results(bench_results: BenchResults) -> str:
    """Format the results as text."""
    machine = ", ".join(f"{name} {value}" for name, value in bench_results.machine.items())
    lines = [f"measured {bench_results.measured_at} on {machine}; median (lowest..highest)", ""]
    for entry in bench_results.figures:
        lines.append(f"{entry.name}: {entry.value} {entry.unit}, {entry.rounds} rounds")
        if entry.ratio is None or entry.baseline is None:
            lines.append(f"    {entry.against}")
        else:
            aim = "" if entry.aim is None else f", aim {entry.aim:g}"
            lines.append(f"    {entry.ratio} times {entry.against} at {entry.baseline}{aim}")
    for text in bench_results.texts:
        lines += ["", f"{text.name}:", *[f"    {line}" for line in text.lines]]
    return "\n".join(lines)


def _format_number(value: float) -> str:
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"
