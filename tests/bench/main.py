"""`make bench`: run the named measurements on one embedded broker, and print a table or JSON.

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

from tests.bench import (
    agents,
    api,
    cost,
    desk,
    figures,
    gate,
    hooks,
    jobs,
    latency,
    oversight,
    passwords,
    peer,
    personal_data,
    projection,
    review,
    scale,
    tree,
    trust,
    verify,
)
from tests.bench.age import desk as age_desk
from tests.bench.age import measure as age
from tests.bench.bench_cluster import BenchCluster
from tests.bench.figures import BenchResults
from tests.bench.honest import alterations
from tests.bench.judgement import shares
from tests.bench.page import times as page
from tests.bench.support_agent import lookup_time, replies, scanners, trace_time, twelve_cases, writes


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
    age_desk: age_desk.Load
    traces: Path | None = None
    model: str | None = None


FULL: Final = Size(
    rounds=3,
    gates=((1, 50, 0), (1, 50, 1_000)),
    intents=20_000,
    rates=(100, 1_000),
    seconds=2.0,
    events=100_000,
    jobs=800,
    idle_sec=15.0,
    against="a55a78e7",  # version 0.3.0
    age=age.Load(),
    age_desk=age_desk.Load(),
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
    age=age.Load(days=40, jobs_per_day=2, cache=None, verifies=True),
    age_desk=age_desk.Load(days=2, requests=30, reviewers=2, processes=("keys",)),
)

Measure = Callable[[BenchCluster, BenchResults, Size], None]
MEASUREMENTS: Final[dict[str, Measure]] = {
    "jobs": lambda _, results, size: jobs.measure(
        results, size.against, rounds=size.rounds, count=size.jobs, idle_sec=size.idle_sec
    ),
    "start": lambda _, results, size: jobs.measure_start(results, size.against, rounds=size.rounds),
    "hooks": lambda _, results, size: hooks.measure(
        results, size.against, size.traces, rounds=size.rounds, count=size.jobs // 8
    ),
    "command-hooks": lambda _, results, size: hooks.measure_command_hooks(
        results, rounds=size.rounds, count=size.jobs // 32 + 1
    ),
    "temporal": lambda _, results, size: peer.measure(
        results, rounds=size.rounds, count=size.jobs, idle_sec=size.idle_sec / 2
    ),
    "install": lambda _, results, size: jobs.measure_install(results, size.against),
    "gate": lambda cluster, results, size: gate.measure(
        cluster, results, rounds=size.rounds, count_max=size.intents, settings=size.gates
    ),
    "scale": lambda cluster, results, size: scale.measure(cluster, results, jobs_per_round=max(size.jobs // 2, 100)),
    "gates": lambda cluster, results, size: gate.measure_scale(
        cluster, results, rounds=min(size.rounds, 2), count=size.intents // 2
    ),
    "bytes": lambda _, results, size: jobs.measure_bytes(results, jobs=size.jobs // 2, requests=size.intents // 4),
    "latency": lambda cluster, results, size: latency.measure(
        cluster, results, rounds=size.rounds, rates=size.rates, seconds=size.seconds
    ),
    "projection": lambda cluster, results, size: projection.measure(
        cluster, results, rounds=size.rounds, count=size.events
    ),
    "desk": lambda cluster, results, size: desk.measure(
        cluster, results, rounds=size.rounds, load=desk.FULL if size.rounds > 1 else desk.QUICK
    ),
    "recovery": lambda cluster, results, size: gate.measure_recovery(
        cluster, results, rounds=size.rounds, count=10 * size.events
    ),
    "verify": lambda cluster, results, size: verify.measure(cluster, results, count=size.intents // 2),
    "tree": lambda cluster, results, size: tree.measure(
        cluster, results, rounds=size.rounds, jobs=size.jobs, records=10 * size.events, idle_sec=size.idle_sec
    ),
    "review": lambda _, results, size: review.measure(results, rounds=size.rounds, count=size.intents // 20),
    "cost": lambda _, results, size: cost.measure(results, rounds=size.rounds, count=size.jobs // 2),
    "honest": lambda _, results, size: alterations.measure(results, full=size.rounds > 1),
    "personal-data": lambda _, results, size: personal_data.measure(results, size.traces),
    "passwords": lambda _, results, size: passwords.measure(results, count=100 if size.rounds > 1 else 1),
    "judgement": lambda _, results, size: shares.measure(results, size.traces, rounds=size.rounds),
    "shop": lambda _, results, __: twelve_cases.measure(results),
    "writes": lambda _, results, size: writes.measure(results, size.traces),
    "replies": lambda _, results, size: replies.measure(results, size.traces),
    "scanners": lambda _, results, size: scanners.measure(results, size.traces),
    "lookups": lambda _, results, size: lookup_time.measure(results, rounds=size.rounds, count=size.jobs // 8),
    "trace": lambda _, results, size: trace_time.measure(
        results, rounds=size.rounds, count=size.jobs // 40 + 1, long_calls=1_000 if size.rounds > 1 else 30
    ),
    "api": lambda _, results, size: api.measure(results, rounds=size.rounds, count=size.jobs // 4),
    "page": lambda cluster, results, size: page.measure(
        cluster, results, load=page.LARGE if size.rounds > 1 else page.SMALL, count=size.jobs // 8
    ),
    "age": lambda _, results, size: age.measure(results, rounds=size.rounds, load=size.age),
    "age-desk": lambda cluster, results, size: age_desk.measure(
        cluster, results, rounds=size.rounds, load=size.age_desk
    ),
    "agents": lambda _, results, size: agents.measure(
        results, rounds=size.rounds, count=10_000 if size.rounds > 1 else 200
    ),
    "trust": lambda _, results, size: trust.measure(results, trust.FULL if size.rounds > 1 else trust.TINY),
    "oversight": lambda _, results, size: (
        oversight.measure_model(results, size.model, count=size.jobs // 4)
        if size.model
        else oversight.measure(results, oversight.FULL if size.rounds > 1 else oversight.TINY)
    ),
}


OPTIONAL: Final = ("temporal", "age", "scanners")
"""Measurements that install other software or take hours, and so run only when they are named."""
DEFAULT: Final = tuple(name for name in MEASUREMENTS if name not in OPTIONAL)


def measure(names: Sequence[str], size: Size, *, printing: bool) -> BenchResults:
    """Run these measurements in order and return the results. With ``printing``, print each when it is done."""
    bench_results = figures.create_results()
    with tempfile.TemporaryDirectory(prefix="sluicegate-bench-") as folder:
        cluster = BenchCluster(Path(folder))
        try:
            for name in names:
                began = time.monotonic()
                print(f"{name}: measuring", file=sys.stderr, flush=True)
                partial = figures.create_results()
                MEASUREMENTS[name](cluster, partial, size)
                bench_results.figures += partial.figures
                bench_results.texts += partial.texts
                bench_results.wrong += partial.wrong
                if printing:
                    print(figures.format_results(partial), end="\n\n", flush=True)
                print(f"{name}: done in {time.monotonic() - began:.0f} s", file=sys.stderr, flush=True)
        finally:
            cluster.close()
    return bench_results


def _add_age_options(parser: argparse.ArgumentParser) -> None:
    group, default = parser.add_argument_group("options of `age`"), FULL.age
    group.add_argument("--days", type=int, help=f"how old the log is, also for `age-desk`; default {default.days}")
    group.add_argument("--jobs-per-day", type=int, metavar="COUNT", help=f"default {default.jobs_per_day}")
    group.add_argument("--cache", type=Path, metavar="FOLDER", help="where the tenants are kept; default .cache/age")
    group.add_argument("--verify", dest="verifies", action="store_true", help="also verify the whole old log")
    group.add_argument("--only", metavar="REGEX", help="run only the checks with such a name, as in `^job|restart`")


def main() -> None:
    """Measure what the command line names, all by default."""
    parser = argparse.ArgumentParser(prog="bench", description=__doc__)
    parser.add_argument(
        "names",
        nargs="*",
        metavar="NAME",
        help=f"one of {', '.join(MEASUREMENTS)}; `temporal`, `age` and `scanners` run only if named",
    )
    parser.add_argument("--quick", action="store_true", help="a few hundred records, once: no figures")
    parser.add_argument("--json", action="store_true", help="print JSON")
    parser.add_argument("--against", metavar="COMMIT", help=f"or an installed folder; default {FULL.against}")
    parser.add_argument("--rounds", type=int, help=f"how often each figure is measured; default {FULL.rounds}")
    _add_age_options(parser)
    parser.add_argument(
        "--traces",
        type=Path,
        metavar="FOLDER",
        help="recorded work, for `judgement`, `hooks`, `personal-data`, `writes`, `replies` and `scanners`",
    )
    parser.add_argument("--model", metavar="PROVIDER:NAME", help="for `oversight`: measure this real model instead")
    options = parser.parse_args()
    if unknown := [name for name in options.names if name not in MEASUREMENTS]:
        parser.error(f"no measurement is called `{unknown[0]}`; there are {', '.join(MEASUREMENTS)}")
    size = QUICK if options.quick else FULL
    size = msgspec.structs.replace(size, against=options.against or size.against, traces=options.traces)
    age_options = {name: value for name in age.Load._fields if (value := getattr(options, name))}
    size = msgspec.structs.replace(
        size,
        model=options.model,
        rounds=options.rounds or size.rounds,
        age=size.age._replace(**age_options),
        age_desk=size.age_desk._replace(days=options.days or size.age_desk.days),
    )
    results = measure(options.names or DEFAULT, size, printing=not options.json)
    if options.json:
        print(msgspec.json.encode(results).decode())
    if results.wrong:
        sys.exit(f"wrong answers: {', '.join(results.wrong)}")


if __name__ == "__main__":
    main()
