"""How figures are computed. No test says how fast a machine is."""

from __future__ import annotations

import pytest

from sluicegate.schemas.errors import InvariantBroken
from tests.bench.bench_cluster import compute_rate
from tests.bench.figures import build_figure, compute_spread
from tests.bench.gate import KINDS, measure_output_sizes
from tests.bench.jobs import LoadUsage, describe_bottleneck
from tests.bench.latency import compute_percentile
from tests.bench.review import SIZES_BYTES, build_series


def test_the_ratio_is_taken_round_by_round() -> None:
    """Noise in one round affects both the measurement and its baseline."""
    figure = build_figure("f", "1/s", [10.0, 100.0, 40.0], "b", [20.0, 200.0, 50.0])
    assert figure.ratio == compute_spread([0.5, 0.5, 0.8])


def test_a_missing_or_doubled_output_is_no_figure() -> None:
    """An engine that loses records would look fast."""
    assert compute_rate([0] * 10 + [1000] * 90, 100) == pytest.approx(90_000)
    for actual in ([0] * 99, [0] * 101):
        with pytest.raises(InvariantBroken, match="100 were due"):
            compute_rate(actual, 100)


def test_percentiles_are_values_that_occurred() -> None:
    """Nearest rank: no interpolation between two latencies that nobody had."""
    values = [float(number) for number in range(1, 101)]
    assert compute_percentile(values, 50) == 51.0
    assert compute_percentile(values, 99) == 100.0


def test_the_baselines_write_what_the_gate_writes() -> None:
    """As many records of the same sizes: an allowed intent leaves a decision, its terms and a grant."""
    assert [topic for topic, _, _ in measure_output_sizes()] == ["job.decisions", "job.decisions", "job.grants.default"]
    assert KINDS == ("gate", "noop", "relay")


def test_the_bottleneck_is_the_saturated_process() -> None:
    """A process that uses a full core is the bottleneck, except the broker, which can use several."""
    busy = [LoadUsage({"gate.0": 9.0, "broker": 9.5}, 10.0, 100)]
    assert "gate.0, which uses one core" in describe_bottleneck(busy)[-1]
    idle = [LoadUsage({"gate.0": 0.1, "broker": 0.1}, 10.0, 100)]
    assert "waiting" in describe_bottleneck(idle)[-1]


def test_documents_have_their_size_and_half_of_them_are_clean() -> None:
    """A 1 KB document is within 2 % of that size. The other half is longer by the planted secrets."""
    every = {series.name: series.documents for series in build_series(10)}
    assert set(every) == {f"{size}, {kind}" for size in SIZES_BYTES for kind in ("clean", "with findings")}
    for size, size_bytes in SIZES_BYTES.items():
        assert all(abs(len(item) - size_bytes) < size_bytes / 50 for item in every[f"{size}, clean"])
        assert all(len(dirty) > len(clean) for dirty, clean in zip(*_both(every, size), strict=True))


def _both(every: dict[str, list[bytes]], size: str) -> tuple[list[bytes], list[bytes]]:
    return every[f"{size}, with findings"], every[f"{size}, clean"]
