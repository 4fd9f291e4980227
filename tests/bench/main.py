"""`make bench`: names to measurements, one embedded broker for all of them, a table or JSON.

BENCH="gate jobs" measures only these; BENCH="--quick" runs each once on a few hundred records, which checks the
measurements and gives no figures.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from bench import age, desk, door, figures, gate, jobs, latency, projection, review, trust, verify
from bench.figures import Findings
from bench.honest import alterations
from bench.page import times as page
from bench.stage import Stage


class Size(msgspec.Struct, frozen=True):
    """How much is measured.

    ``gates`` are (processes, commit interval in ms, additional rules); ``seconds`` is the length of one flow of the
    latencies; ``jobs`` are those of a round; ``against`` is the commit or folder that they are compared with.
    """

    rounds: int
    gates: tuple[tuple[int, int, int], ...]
    intents: int
    rates: tuple[int, ...]
    seconds: float
    events: int
    jobs: int
    idle_sec: float
    against: str
    age: age.Load


WHOLE: Final = Size(
    rounds=3,
    gates=((1, 50, 0), (1, 50, 1_000)),
    intents=20_000,
    rates=(100, 1_000),
    seconds=2.0,
    events=100_000,
    jobs=800,
    idle_sec=15.0,
    against="3d25004",
    age=age.Load(),
)
QUICK: Final = Size(
    rounds=1,
    gates=((1, 5, 50),),
    intents=200,
    rates=(100,),
    seconds=0.5,
    events=200,
    jobs=12,
    idle_sec=2.0,
    against=".",
    age=age.Load(days=2, requests=30, reviewers=2, processes=("keys",)),
)

Measure = Callable[[Stage, Findings, Size], None]
MEASUREMENTS: Final[dict[str, Measure]] = {
    "jobs": lambda _, found, size: jobs.measure(
        found, size.against, rounds=size.rounds, count=size.jobs, idle_sec=size.idle_sec
    ),
    "install": lambda _, found, size: jobs.measure_install(found, size.against),
    "gate": lambda stage, found, size: gate.measure(
        stage, found, rounds=size.rounds, count_max=size.intents, settings=size.gates
    ),
    "scale": lambda stage, found, size: gate.measure_scale(
        stage, found, rounds=min(size.rounds, 2), count=size.intents // 2
    ),
    "bytes": lambda _, found, size: jobs.measure_bytes(found, jobs=size.jobs // 2, requests=size.intents // 4),
    "latency": lambda stage, found, size: latency.measure(
        stage, found, rounds=size.rounds, rates=size.rates, seconds=size.seconds
    ),
    "projection": lambda stage, found, size: projection.measure(stage, found, rounds=size.rounds, count=size.events),
    "desk": lambda stage, found, size: desk.measure(
        stage, found, rounds=size.rounds, load=desk.WHOLE if size.rounds > 1 else desk.QUICK
    ),
    "recovery": lambda stage, found, size: gate.measure_recovery(
        stage, found, rounds=size.rounds, count=10 * size.events
    ),
    "verify": lambda stage, found, size: verify.measure(stage, found, count=size.intents // 2),
    "review": lambda _, found, size: review.measure(found, rounds=size.rounds, count=size.intents // 20),
    "honest": lambda _, found, size: alterations.measure(found, whole=size.rounds > 1),
    "door": lambda _, found, size: door.measure(found, rounds=size.rounds, count=size.jobs // 4),
    "page": lambda stage, found, size: page.measure(
        stage, found, load=page.LARGE if size.rounds > 1 else page.SMALL, count=size.jobs // 8
    ),
    "age": lambda stage, found, size: age.measure(stage, found, rounds=size.rounds, load=size.age),
    "trust": lambda _, found, size: trust.measure(found, trust.WHOLE if size.rounds > 1 else trust.TINY),
}


def measure(names: Sequence[str], size: Size, *, printing: bool) -> Findings:
    """The findings of these measurements, in this order; with ``printing`` each is printed as soon as it is done."""
    findings = figures.begin()
    with tempfile.TemporaryDirectory(prefix="sluicegate-bench-") as folder:
        stage = Stage(Path(folder))
        try:
            for name in names:
                began = time.monotonic()
                print(f"{name}: measuring", file=sys.stderr, flush=True)
                own = figures.begin()
                MEASUREMENTS[name](stage, own, size)
                findings.figures += own.figures
                findings.texts += own.texts
                if printing:
                    print(figures.table(own), end="\n\n", flush=True)
                print(f"{name}: done in {time.monotonic() - began:.0f} s", file=sys.stderr, flush=True)
        finally:
            stage.close()
    return findings


def main() -> None:
    """Measure what the command line names, all by default."""
    parser = argparse.ArgumentParser(prog="bench", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"one of {', '.join(MEASUREMENTS)}; all by default")
    parser.add_argument("--quick", action="store_true", help="a few hundred records, once: no figures")
    parser.add_argument("--json", action="store_true", help="print JSON")
    parser.add_argument("--against", metavar="COMMIT", help=f"or an installed folder; default {WHOLE.against}")
    parser.add_argument("--days", type=int, help=f"how old the log of `age` is; default {WHOLE.age.days}")
    asked = parser.parse_args()
    if unknown := [name for name in asked.names if name not in MEASUREMENTS]:
        parser.error(f"no measurement is called `{unknown[0]}`; there are {', '.join(MEASUREMENTS)}")
    size = QUICK if asked.quick else WHOLE
    size = msgspec.structs.replace(size, against=asked.against or size.against)
    size = msgspec.structs.replace(size, age=size.age._replace(days=asked.days or size.age.days))
    found = measure(asked.names or tuple(MEASUREMENTS), size, printing=not asked.json)
    if asked.json:
        print(msgspec.json.encode(found).decode())


if __name__ == "__main__":
    main()
