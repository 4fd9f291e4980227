"""The anomaly score: a valid p-value, a fixed sketch size, and the same result on every machine."""

from __future__ import annotations

import copy
import hashlib
import json
import math
import random
from collections.abc import Callable, Iterator
from typing import Any, Final

import pytest

from sluicegate.policies.rules import anomaly
from sluicegate.policies.rules.anomaly import (
    BURN_IN_EVENTS,
    COLD_START_EVENTS,
    SKETCH_BYTES,
    AnomalyScore,
    Sketch,
    build_baseline_document,
    build_pooled_sketch,
    compute_anomaly_score,
    compute_bins,
    p_value_to_score,
    read_baseline,
)
from sluicegate.policies.rules.features import FEATURES, Bins, Observation, hash_shape, hash_target
from tests.support.effort import sample_cases
from tests.support.generators.anomaly_workloads import WORKLOADS, events_of, run_workload

NEW_TARGET: Final = FEATURES.index("new_target")
ABSENT, SEEN, NEW = 0, 1, 2


def observation(**given: Any) -> Observation:
    """An ordinary refund, with the given fields overridden."""
    usual: dict[str, Any] = {
        "at_ms": 36_000_000,
        "recent_count": 3,
        "amount_usd": 40.0,
        "affected_users": 1.0,
        "payload_bytes": 400,
        "shape": 7,
        "target": None,
    }
    return Observation(**usual | given)


def routine(rng: random.Random) -> Observation:
    """Independent draws from one distribution: exchangeable, as the p-value asks."""
    return observation(
        at_ms=rng.choice((9, 10, 10, 11, 14, 15, 16)) * 3_600_000,
        recent_count=1 + min(int(rng.expovariate(0.4)), 12),
        amount_usd=rng.lognormvariate(3.7, 0.9),
        affected_users=float(1 + int(rng.expovariate(0.5))),
        payload_bytes=int(rng.lognormvariate(6, 0.5)),
        shape=rng.choice((1, 2, 2, 3)),
    )


def learned(count: int, seed: int = 1) -> Sketch:
    rng, sketch = random.Random(seed), Sketch()
    for _ in range(count):
        sketch.add_event(compute_bins(sketch, routine(rng)))
    return sketch


STRANGE: Final = compute_bins(None, observation(at_ms=0, amount_usd=90_000.0, affected_users=5_000.0, shape=20))
USUAL: Final = compute_bins(None, observation(shape=2))


def test_a_bin_is_the_same_on_every_machine() -> None:
    """`verify` recomputes a Decision's features, so the expected bins are hard-coded here."""
    seen = observation(at_ms=1_732_451_400_000, recent_count=5, amount_usd=45.0, payload_bytes=420, target=0xABCDE12345)
    assert compute_bins(None, seen) == (7, 12, 17, 3, 10, 7, NEW, 0x12345)
    assert len(compute_bins(None, seen)) == len(FEATURES) + 1


def test_the_same_events_give_the_same_bytes() -> None:
    """A sketch's bytes do not depend on the hash seed, the byte order or the C library."""
    sketch, digest = Sketch(), hashlib.sha256()
    for number in range(9_000):
        amount = (number * 7_919 % 1_000) / 8 + 0.5
        seen = observation(
            at_ms=number * 977_000,
            recent_count=number % 9,
            amount_usd=amount,
            payload_bytes=300 + number % 200,
            target=number * 2_654_435_761 % 2**32,
        )
        bins = compute_bins(sketch, seen)
        digest.update(f"{bins} {compute_anomaly_score(sketch, None, bins).value:.4f};".encode())
        sketch.add_event(bins)
    assert digest.hexdigest()[:16] == "d14e71e91938d80b"
    assert hashlib.sha256(sketch.to_bytes()).hexdigest()[:16] == "5d7a0af097c1ad65"


def test_the_logarithms_are_exact() -> None:
    """log2 in 1/16 bits never falls, and is the rounded one of the leading 11 bits."""
    values = [anomaly._log2(number) for number in range(1, 140_000)]
    assert values == sorted(values)
    assert all(values[number - 1] == round(16 * math.log2(number)) for number in range(1, 2_048))


def test_an_absent_fact_has_a_bin_of_its_own() -> None:
    """None, 0, what is no number and what is too large are told apart."""
    values: list[float | None] = [None, math.nan, 0.0, 1.0, math.inf]
    bins = [compute_bins(None, observation(amount_usd=value))[FEATURES.index("amount")] for value in values]
    assert len(set(bins)) == len(values)
    assert compute_bins(None, observation(amount_usd=-1.0)) == compute_bins(None, observation(amount_usd=math.nan))


def test_neighbours_share_what_was_learned_and_others_do_not() -> None:
    """A number or hour next to a known one is less strange. None, a negative number and a distant one are not."""
    sketch = Sketch()
    for _ in range(400):
        sketch.add_event(compute_bins(sketch, observation(amount_usd=0.0, at_ms=0)))

    def strangeness(**given: Any) -> int:
        return sketch.compute_strangeness(compute_bins(sketch, observation(**{"amount_usd": 0.0, "at_ms": 0} | given)))

    far = strangeness(amount_usd=500.0)
    assert strangeness() < strangeness(amount_usd=0.26) < far
    assert strangeness(amount_usd=-5.0) == strangeness(amount_usd=None) == far
    assert strangeness(at_ms=23 * 3_600_000) == strangeness(at_ms=3_600_000) < strangeness(at_ms=7_200_000)


def test_a_larger_number_has_no_lower_bin() -> None:
    """Two bins to an octave, in order."""
    amounts = [*(0.01 * 1.1**step for step in range(250)), 1e300, math.inf]
    bins = [compute_bins(None, observation(amount_usd=amount))[FEATURES.index("amount")] for amount in amounts]
    assert bins == sorted(bins)
    assert len(set(bins)) > 40


@pytest.mark.parametrize("count", [20_000, pytest.param(100_000, marks=pytest.mark.campaign)])
def test_no_input_breaks_or_grows_a_sketch(count: int) -> None:
    """Arbitrary observations raise no error, keep the size fixed, and give bytes that survive a round trip."""
    rng, sketch = random.Random(5), Sketch()
    numbers: list[Callable[[], Any]] = [
        lambda: None,
        lambda: math.nan,
        lambda: rng.choice((math.inf, -math.inf, -0.0, 0.0, 5e-324, 1.8e308, 10**400, -(10**400))),
        lambda: -rng.expovariate(0.01),
        lambda: rng.lognormvariate(0, 30),
        lambda: rng.getrandbits(rng.randrange(1, 200)),
    ]
    for number in range(count):
        seen = Observation(
            at_ms=rng.choice((-1, 1)) * rng.getrandbits(60),
            recent_count=rng.choice((-3, 0, 1, 40, 2**70)),
            amount_usd=rng.choice(numbers)(),
            affected_users=rng.choice(numbers)(),
            payload_bytes=rng.choice((-1, 0, 17, 2**31, 2**70)),
            shape=rng.getrandbits(32),
            target=rng.choice((None, rng.getrandbits(64), number % 7)),
        )
        bins = compute_bins(sketch, seen)
        anomaly_score = compute_anomaly_score(sketch, None, bins)
        assert 0 <= anomaly_score.value <= 1
        sketch.add_event(bins)
        if number % 10_000 == 0:
            sketch.check()
            assert Sketch(sketch.to_bytes()).to_bytes() == sketch.to_bytes()
    assert len(sketch.to_bytes()) == SKETCH_BYTES <= 1_024
    assert sketch.n == count


@pytest.mark.parametrize("bad", [(), USUAL[:-1], (*USUAL, 1), (99, *USUAL[1:]), (-1, *USUAL[1:]), (*USUAL[:-1], -5)])
def test_bins_of_another_format_are_refused(bad: Bins) -> None:
    """The sketch stays unchanged."""
    sketch = learned(400)
    before = sketch.to_bytes()
    for use in (sketch.add_event, lambda bins: compute_anomaly_score(sketch, None, bins)):
        with pytest.raises(ValueError, match="take them from `compute_bins`"):
            use(bad)
    assert sketch.to_bytes() == before


def test_cold_start_gives_no_score() -> None:
    """An agent's own sketch is not used until it has 300 events. Without a baseline the score is 0."""
    own = learned(COLD_START_EVENTS - 1)
    assert compute_anomaly_score(None, None, STRANGE) == AnomalyScore(0.0, "cold_start", None)
    assert compute_anomaly_score(own, None, STRANGE) == AnomalyScore(0.0, "cold_start", None)
    assert compute_anomaly_score(own, learned(COLD_START_EVENTS - 1), STRANGE).source == "cold_start"
    own.add_event(USUAL)
    assert compute_anomaly_score(own, None, STRANGE).source == "own"


def test_the_pooled_baseline_is_used_only_during_cold_start() -> None:
    """After the cold start, the agent's own sketch replaces the topic's baseline."""
    pooled = build_pooled_sketch(compute_bins(None, routine(random.Random(seed))) for seed in range(2_000))
    anomaly_score = compute_anomaly_score(learned(10), pooled, STRANGE)
    assert anomaly_score.source == "pooled"
    assert anomaly_score.value > 0.9
    assert compute_anomaly_score(learned(10), pooled, USUAL).value < 0.3
    assert compute_anomaly_score(learned(COLD_START_EVENTS), pooled, STRANGE).source == "own"


def test_the_pooled_baseline_ignores_targets() -> None:
    """Every target is new to a new agent, so that alone must not look strange."""
    rng = random.Random(3)
    pooled = build_pooled_sketch((*compute_bins(None, routine(rng))[:NEW_TARGET], SEEN, 5) for _ in range(1_000))
    new, known = ((*USUAL[:NEW_TARGET], kind, 5) for kind in (NEW, SEEN))
    assert (
        compute_anomaly_score(None, pooled, new)
        == compute_anomaly_score(None, pooled, known)
        == compute_anomaly_score(None, pooled, USUAL)
    )
    assert compute_anomaly_score(None, pooled, new).value < 0.3


def test_a_score_above_the_threshold_needs_251_events_after_the_burn_in() -> None:
    """The least p-value after n counted events is 1 / (n + 1), and 0.8 is p of 10**-2.4: so cold start ends at 300."""
    sketch, rng = Sketch(), random.Random(2)
    values = []
    for _ in range(BURN_IN_EVENTS + 252):
        values.append(p_value_to_score(sketch.compute_p_value(STRANGE)))
        sketch.add_event(compute_bins(sketch, routine(rng)))
    assert max(values[: BURN_IN_EVENTS + 251]) <= 0.8 < values[BURN_IN_EVENTS + 251]
    assert BURN_IN_EVENTS + 251 < COLD_START_EVENTS


def test_a_smaller_p_never_has_a_smaller_score() -> None:
    """Monotone, within 0 and 1; 0.8 lies at 0.4 % and 1 at 0.1 %."""
    ps = [rank / 3_000 for rank in range(1, 3_001)]
    values = [p_value_to_score(p) for p in ps]
    assert values == sorted(values, reverse=True)
    assert (values[0], values[-1]) == (1.0, 0.0)
    assert str(values[-1]) == "0.0"
    assert p_value_to_score(10**-2.4) == 0.8


def test_what_is_stranger_never_has_a_larger_p() -> None:
    """More strangeness, fewer learned events as strange."""
    sketch, rng = learned(1_500), random.Random(9)
    probes = [compute_bins(sketch, routine(rng)) for _ in range(500)] + [STRANGE]
    ranked = sorted((sketch.compute_strangeness(bins), -sketch.compute_p_value(bins)) for bins in probes)
    assert [p for _, p in ranked] == sorted(p for _, p in ranked)


def test_an_event_is_scored_before_it_is_learned() -> None:
    """Prequential scoring: strangeness is computed without the event, so the first event of a kind is strange."""
    sketch = learned(1_000)
    first = sketch.compute_strangeness(STRANGE)
    before = sketch.compute_p_value(STRANGE)
    sketch.add_event(STRANGE)
    assert sketch.compute_strangeness(STRANGE) < first
    assert before == 1 / (1_001 - BURN_IN_EVENTS)
    # If it were scored after being learned, it would count as less strange and p would stay at its minimum.
    assert sketch._strangeness_counts[anomaly._to_strangeness_bin(first)] == 16


def test_ties_count_against_strangeness() -> None:
    """Where every event was the same, the same once more has p of 1."""
    sketch = Sketch()
    for _ in range(1_000):
        sketch.add_event(USUAL)
    assert sketch.compute_p_value(USUAL) == 1.0


@pytest.mark.parametrize("seed", sample_cases([1, 2, 3]))
def test_the_false_alarm_rate_of_exchangeable_events_is_near_nominal(seed: int) -> None:
    """Of 20,000 ordinary events not more than the nominal share scores above a threshold, and not far fewer."""
    sketch, rng = learned(2_500, seed=seed), random.Random(seed + 100)
    values = []
    for _ in range(20_000):
        bins = compute_bins(sketch, routine(rng))
        values.append(compute_anomaly_score(sketch, None, bins).value)
        sketch.add_event(bins)
    for threshold in (0.33, 0.5, 0.8):
        nominal = 10 ** (-3 * threshold)
        slack = 4 * math.sqrt(nominal / len(values))
        assert 0.4 * nominal <= sum(value > threshold for value in values) / len(values) <= nominal + slack


def test_halving_keeps_p_valid() -> None:
    """What is forgotten is forgotten in proportion: right after a halving p is what it was, and never less."""
    sketch, rng = learned(1_999 + BURN_IN_EVENTS), random.Random(8)
    probes = [compute_bins(sketch, routine(rng)) for _ in range(200)]
    unhalved = copy.copy(sketch)
    unhalved._strangeness_counts = sketch._strangeness_counts[:]
    unhalved._strangeness_counts[anomaly._to_strangeness_bin(sketch.compute_strangeness(USUAL))] += 16
    unhalved._strangeness_units += 16
    sketch.add_event(USUAL)
    assert sketch._strangeness_units < 17_000
    for bins in probes:
        at = anomaly._to_strangeness_bin(sketch.compute_strangeness(bins))
        before = sum(unhalved._strangeness_counts[at:]) / unhalved._strangeness_units
        after = sum(sketch._strangeness_counts[at:]) / sketch._strangeness_units
        assert before <= after + 1e-9 <= before + 0.003


def test_a_sketch_always_resolves_a_thousandth() -> None:
    """After a thousand events, halving the counts never makes a p-value of 0.1 % unreachable."""
    sketch, rng = Sketch(), random.Random(4)
    for _ in range(9_000):
        sketch.add_event(compute_bins(sketch, routine(rng)))
        if sketch.n >= 1_000 + BURN_IN_EVENTS:
            assert sketch._strangeness_units >= 999 * 16
    assert compute_anomaly_score(sketch, None, STRANGE).value == 1.0


def test_drift_is_followed() -> None:
    """What was strange a while ago and happens every day now is not strange; what has ended becomes so again."""
    sketch, rng = learned(3_000), random.Random(6)
    late = observation(at_ms=23 * 3_600_000, shape=2)
    assert compute_anomaly_score(sketch, None, compute_bins(sketch, late)).value > 0.5
    for _ in range(12_000):
        seen = routine(rng)
        moved = observation(at_ms=23 * 3_600_000, amount_usd=seen.amount_usd, shape=2)
        sketch.add_event(compute_bins(sketch, moved))
    assert compute_anomaly_score(sketch, None, compute_bins(sketch, late)).value < 0.2
    assert (
        compute_anomaly_score(sketch, None, compute_bins(sketch, observation(at_ms=10 * 3_600_000, shape=2))).value
        > 0.8
    )


def test_a_target_is_new_once() -> None:
    """The first time new, then known; a payload without one has a bin of its own."""
    sketch = Sketch()
    seen = observation(target=hash_target("order-1"))
    assert compute_bins(sketch, seen)[NEW_TARGET] == NEW
    sketch.add_event(compute_bins(sketch, seen))
    assert compute_bins(sketch, seen)[NEW_TARGET] == SEEN
    assert compute_bins(None, seen)[NEW_TARGET] == NEW
    sketch.add_event(compute_bins(sketch, observation()))
    assert compute_bins(sketch, observation())[NEW_TARGET] == ABSENT
    assert compute_bins(sketch, observation(target=0))[NEW_TARGET] == NEW


def test_targets_age() -> None:
    """A target that is used stays known, one that is not becomes new; few new ones are ever taken for known."""
    sketch = Sketch()
    used, once = (observation(target=hash_target(name)) for name in ("used", "once"))
    sketch.add_event(compute_bins(sketch, once))
    mistaken = 0
    for number in range(2_000):
        fresh = compute_bins(sketch, observation(target=hash_target(f"t{number}")))
        mistaken += fresh[NEW_TARGET] == SEEN
        sketch.add_event(fresh)
        if number % 20 == 0:
            sketch.add_event(compute_bins(sketch, used))
            assert compute_bins(sketch, used)[NEW_TARGET] == SEEN
    assert compute_bins(sketch, once)[NEW_TARGET] == NEW
    assert mistaken / 2_000 < 0.07


def test_a_shape_depends_on_keys_and_types() -> None:
    """Values, key order and list length do not change the shape. A key, a type or a nesting level does."""
    usual = {"order": "a", "amount": 1, "items": [{"id": 1}]}
    same = {"items": [{"id": 9}, {"id": 7}], "amount": 2.5, "order": "b"}
    assert hash_shape(usual) == hash_shape(same) == 0x1754ABDB
    others: list[Any] = [
        usual | {"note": "x"},
        usual | {"amount": "1"},
        usual | {"amount": True},
        usual | {"items": [1]},
        None,
        [],
    ]
    assert len({hash_shape(item) for item in [usual, *others]}) == len(others) + 1


def test_a_shape_is_bounded() -> None:
    """Depth and breadth beyond the limits are ignored, so hashing stays cheap."""
    deep: Any = 1
    for _ in range(50_000):
        deep = [deep]
    broad = {f"k{number:06}": number for number in range(1_000)}
    assert hash_shape(deep) == hash_shape([[[[[[[[1]]]]]]]])
    assert hash_shape(broad) == hash_shape(broad | {"z": {"y": 1}})


def test_a_target_is_its_value() -> None:
    """Equal numbers are one target however they are written, and differ from strings. Surrogates raise no error."""
    assert hash_target(1) == hash_target(1.0) != hash_target("1")
    assert hash_target({"a": 1, "b": 2}) == hash_target({"b": 2, "a": 1})
    assert hash_target(None) is None
    values: list[Any] = ["\ud800", True, "true", [], "[]", 1.5, 10**30]
    assert len({hash_target(value) for value in values}) == len(values)


def test_a_baseline_comes_back_from_its_document() -> None:
    """Plain JSON, the same for the same sketches, and it reads back to the last byte."""
    sketches = {"job.b": learned(700), "job.a": learned(400)}
    text = json.dumps(build_baseline_document(sketches))
    back = read_baseline(json.loads(text))
    assert {topic: sketch.to_bytes() for topic, sketch in back.items()} == {
        topic: sketch.to_bytes() for topic, sketch in sketches.items()
    }
    assert text == json.dumps(build_baseline_document(dict(reversed(sketches.items()))))
    assert read_baseline(build_baseline_document({})) == {}


def damaged() -> Iterator[tuple[str, Any]]:
    """Damaged baseline documents, each with a part of the expected error message."""
    good = build_baseline_document({"job.a": learned(400)})
    entry = good["topics"]["job.a"]
    yield "not a baseline of format", None
    yield "not a baseline of format", good | {"baseline_format": 2}
    yield "`baseline_format` and `topics`", good | {"more": 1}
    yield "`baseline_format` and `topics`", good | {"topics": []}
    for message, part in (
        ("`n` and `sketch`", {"n": 400}),
        ("`n` and `sketch`", entry | {"sketch": 3}),
        ("`n` is `401`", entry | {"n": 401}),
        ("baseline of `job.a`", entry | {"sketch": "!" + entry["sketch"][1:]}),
        ("a sketch has", entry | {"sketch": entry["sketch"][:-8]}),
        ("is of format", entry | {"sketch": "AAAA" + entry["sketch"][4:]}),
        ("do not add up", entry | {"sketch": entry["sketch"][:60] + "////" + entry["sketch"][64:]}),
    ):
        yield message, good | {"topics": {"job.a": part}}


@pytest.mark.parametrize(("message", "document"), list(damaged()))
def test_a_damaged_baseline_is_refused(message: str, document: Any) -> None:
    """A baseline is external input. A damaged one is reported with its topic and never used."""
    with pytest.raises(ValueError, match=message):
        read_baseline(document)


def test_injected_anomalies_are_detected() -> None:
    """Over 70 days of growing refunds, ordinary ones rarely alarm. Every foreign shape and jump in users does."""
    workload = WORKLOADS[0]
    played = run_workload(events_of(workload, 1, injected=True), 1)
    assert 1 <= 1_000 * played.alarms["own"] / played.ordinary["own"] <= 6
    assert played.alarms["cold_start"] == 0
    for kind in ("foreign shape", "users jump"):
        assert played.found[kind] == played.episodes[kind]
