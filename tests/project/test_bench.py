"""How figures are computed. No test says how fast a machine is."""

from __future__ import annotations

import pytest

from bench.figures import figure, spread
from bench.gate import KINDS, outs_of_an_intent
from bench.jobs import Flow, limits
from bench.latency import percentile_of
from bench.review import SIZES_BYTES, made
from bench.stage import per_second
from sluicegate.schemas.errors import InvariantBroken


def test_the_ratio_is_taken_round_by_round() -> None:
    """What disturbs a round disturbs both sides of it."""
    found = figure("f", "1/s", [10.0, 100.0, 40.0], "b", [20.0, 200.0, 50.0])
    assert found.ratio == spread([0.5, 0.5, 0.8])


def test_a_missing_or_doubled_output_is_no_figure() -> None:
    """An engine that loses would be fast."""
    assert per_second([0] * 10 + [1000] * 90, 100) == pytest.approx(90_000)
    for found in ([0] * 99, [0] * 101):
        with pytest.raises(InvariantBroken, match="100 were due"):
            per_second(found, 100)


def test_percentiles_are_values_that_occurred() -> None:
    """Nearest rank: no interpolation between two latencies that nobody had."""
    values = [float(number) for number in range(1, 101)]
    assert percentile_of(values, 50) == 51.0
    assert percentile_of(values, 99) == 100.0


def test_the_baselines_write_what_the_gate_writes() -> None:
    """As many records of the same sizes: an allowed intent leaves a decision, its terms and a grant."""
    assert [topic for topic, _, _ in outs_of_an_intent()] == ["job.decisions", "job.decisions", "job.grants.default"]
    assert KINDS == ("gate", "noop", "relay")


def test_the_limit_is_what_is_full() -> None:
    """One process at a core, or all at the machine, or neither: a broker has more than one core."""
    busy = [Flow({"gate.0": 9.0, "broker": 9.5}, 10.0, 100)]
    assert "gate.0, which uses one core" in limits(busy)[-1]
    idle = [Flow({"gate.0": 0.1, "broker": 0.1}, 10.0, 100)]
    assert "waiting" in limits(idle)[-1]


def test_documents_have_their_size_and_half_of_them_nothing_to_hide() -> None:
    """What is measured at 1 KB is 1 KB; the other half differs by what was planted."""
    every = {series.name: series.documents for series in made(10)}
    assert set(every) == {f"{size}, {kind}" for size in SIZES_BYTES for kind in ("clean", "with findings")}
    for size, size_bytes in SIZES_BYTES.items():
        assert all(abs(len(each) - size_bytes) < size_bytes / 50 for each in every[f"{size}, clean"])
        assert all(len(dirty) > len(clean) for dirty, clean in zip(*_both(every, size), strict=True))


def _both(every: dict[str, list[bytes]], size: str) -> tuple[list[bytes], list[bytes]]:
    return every[f"{size}, with findings"], every[f"{size}, clean"]
