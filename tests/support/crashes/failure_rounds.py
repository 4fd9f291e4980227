"""The campaign of failures on three brokers: ``python failure_rounds.py [--rounds N] [KIND ...]``.

A failure lasts until jobs flow again in spite of it; only then is it repaired. The exit code is 1 if a job was lost or
done twice, a submit raised, `verify` found a fault, or an orderly stop of a broker ended a process. Times are printed
and not judged, because they depend on the machine.
"""

from __future__ import annotations

import argparse
import itertools
import os
import signal
import statistics
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Final, NamedTuple

from sluicegate.clients.operator import Operator
from sluicegate.streams.contract.topics import COMMANDS
from tests.support.crashes.crash_process import effects_dir, victim_file
from tests.support.crashes.failure_keys import KEY_FAILURES
from tests.support.crashes.failure_world import SECOND, START_SEC_MAX, FailureWorld, run
from tests.support.waiting import until

APART: Final = "unshare --net --mount --pid --fork --kill-child --mount-proc"
JUMP_SEC: Final = 20
READERS: Final = 4
ISOLATED_SEC: Final = 5


def rolling_restart(world: FailureWorld) -> None:
    for node in world.cluster.nodes:
        node.restart()
        world.cluster.await_in_sync()


def stop(world: FailureWorld) -> None:
    world.leader().stop()
    world.load.await_flow()


def kill_leader(world: FailureWorld) -> None:
    world.leader().kill()
    world.load.await_flow()


def kill_coordinator(world: FailureWorld) -> None:
    """Kill the coordinator of a gate's transactions while a commit is unanswered."""
    node, file = world.coordinator("__transaction_state", "gate.second"), victim_file(world.folder / "gate")
    file.write_text(str(node.pid))
    until(lambda: not file.exists())
    node.kill()
    world.load.await_flow()


def kill_group_coordinator(world: FailureWorld) -> None:
    world.coordinator("__consumer_offsets", "gate").kill()
    world.load.await_flow()


def hang(world: FailureWorld) -> None:
    pid = world.leader().pid
    os.kill(pid, signal.SIGSTOP)
    world.load.await_flow()
    os.kill(pid, signal.SIGCONT)


def cut_broker(world: FailureWorld) -> None:
    _cut(world, world.leader().number)


def isolate_leader(world: FailureWorld) -> None:
    """The leader of `control.commands` loses the other brokers, but not its clients. It must not hide a pause."""
    old, cluster = world.leader_of(COMMANDS), world.cluster
    assert old is not None
    others = [node for node in cluster.nodes if node is not old]
    routes = [f"ip -n host{old.number} route %s blackhole {node.host.address}" for node in others]
    with ExitStack() as stack:
        readers = [stack.enter_context(world.reading_commands()) for _ in range(READERS)]
        with ExitStack() as cut, ThreadPoolExecutor(READERS) as threads:
            run(*[route % "add" for route in routes])
            cut.callback(run, *[route % "delete" for route in routes])
            until(lambda: world.leader_of(COMMANDS) in others, wait_sec=START_SEC_MAX)
            settings = world.settings.model_copy(update={"bootstrap": ",".join(node.bootstrap for node in others)})
            with closing(Operator(settings)) as operator:
                pause = operator.command("pause", "agent:nobody", "a broker is cut off").encode()
            # A reader may also wait until the broker is back, as jobs do.
            states = [threads.submit(reader.refresh) for reader in readers]
            wait(states, ISOLATED_SEC)
            cut.close()
            missed = sum(pause not in state.result() for state in states)
    assert not missed, f"{missed} of {READERS} readers confirmed a state without the pause"
    world.load.await_flow()


def cut_gate(world: FailureWorld) -> None:
    _cut(world, SECOND)


def cut_and_kill(world: FailureWorld) -> None:
    """The second host's processes die while it is cut off. What they had sent arrives after their successors began."""
    _cut(world, SECOND, killed=("gate.second", "outputs.second"))


def _cut(world: FailureWorld, number: int, killed: Sequence[str] = ()) -> None:
    """Packets vanish, and no connection is closed."""
    run(f"ip link set host{number} nomaster")
    for name in killed:
        world.kept[name].process.kill()
    world.load.await_flow()
    run(f"ip link set host{number} master switch")


def full_disk(world: FailureWorld) -> None:
    node = world.leader()
    filler = node.folder / "data" / "filler"
    with filler.open("wb", buffering=0) as file, suppress(OSError):
        while True:
            file.write(bytes(1 << 20))
    until(lambda: not node.running, lambda: "Kafka did not stop on a full disk")
    world.load.await_flow()
    filler.unlink()


def clock_jump(world: FailureWorld) -> None:
    """A broker's clock, which gives records their time, jumps ahead and back."""
    for ahead_sec in (JUMP_SEC, 0):
        world.set_clock(ahead_sec)
        world.load.await_flow()
        world.load.await_flow()


def rebalance_api(world: FailureWorld) -> None:
    """A second agent API takes partitions over while calls wait. It is killed while it has waiting calls itself."""
    with ExitStack() as second:
        with world.load.waiting_calls():
            second.enter_context(world.second_api())
            world.load.await_flow()
        with world.load.waiting_calls():
            world.load.await_flow()
            second.close()
            world.load.await_flow()


ORDERLY: Final = (rolling_restart, stop)
SUDDEN: Final = (
    *(kill_leader, kill_coordinator, kill_group_coordinator, hang),
    *(cut_broker, isolate_leader, cut_gate, cut_and_kill, full_disk),
)
KINDS: Final[dict[str, Callable[[FailureWorld], None]]] = {
    kind.__name__: kind for kind in (*ORDERLY, *SUDDEN, clock_jump, rebalance_api, *KEY_FAILURES)
}


class Round(NamedTuple):
    """One failure and its repair, and the processes that ended meanwhile."""

    kind: str
    began: float
    ended: float
    restarts: Counter[str]


def say(line: str) -> None:
    print(line, flush=True)  # noqa: T201  # this is its result


def row(world: FailureWorld, rounds: Sequence[Round]) -> str:
    """Rounds of one kind as a row of the table: the median and the worst of each wait, in seconds."""
    columns = zip(*[world.load.silence(item.began, item.ended) for item in rounds], strict=True)
    times = " | ".join(f"{statistics.median(column):.1f} ({max(column):.1f})" for column in columns)
    ended = ", ".join(name for item in rounds for name in item.restarts.elements()) or "none"
    return f"| {rounds[0].kind} | {len(rounds)} | {times} | {ended} |"


def campaign(folder: Path, kinds: Sequence[str], count: int, jobs_per_sec: int, *, few: bool) -> list[str]:
    """Run `count` rounds, cycling through the kinds. Return the faults."""
    rounds: list[Round] = []
    with ExitStack() as stack:
        world = FailureWorld(folder, stack, jobs_per_sec, few=few)
        world.load.await_flow()
        for kind in itertools.islice(itertools.cycle(kinds), count):
            began, clock, before = world.load.ended_until, time.strftime("%T"), world.restarts()
            KINDS[kind](world)
            world.heal()
            rounds.append(Round(kind, began, world.load.ended_until, world.restarts() - before))
            say(f"{clock} {row(world, rounds[-1:])} load {os.getloadavg()[0]:.0f}")
        world.load.close()
        say("\n| failure | rounds | decision | result | plain producer | processes that ended |\n" + "|---" * 6 + "|")
        for kind in dict.fromkeys(item.kind for item in rounds):
            say(row(world, [item for item in rounds if item.kind == kind]))
        world.supervisor.wait_ready()
        faults = world.load.faults(effects_dir(world.settings))
        faults += [f"{e.kind} ended {', '.join(e.restarts)}" for e in rounds if e.restarts and KINDS[e.kind] in ORDERLY]
        say(f"\nlongest wait of a round in s: median (worst); {len(world.load.jobs)} jobs, {len(faults)} faults")
    return faults


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kinds", nargs="*", metavar="KIND", help=", ".join(KINDS))
    parser.add_argument("--rounds", type=int, default=30)
    parser.add_argument("--rate", type=int, default=2, help="jobs a second; with 5, the brokers fill two cores")
    parser.add_argument("--few", action="store_true", help="only gates, outputs and keys, to spare the cores")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    asked = parser.parse_args()
    if unknown := set(asked.kinds) - set(KINDS):
        parser.error(f"no failure is called `{unknown.pop()}`; there are {', '.join(KINDS)}")
    if asked.few and rebalance_api.__name__ in asked.kinds:
        parser.error("`rebalance_api` needs the agent API; leave out --few")
    if asked.inside is not None:
        kinds = asked.kinds or [name for name, kind in KINDS.items() if not (asked.few and kind is rebalance_api)]
        faults = campaign(asked.inside, kinds, asked.rounds, asked.rate, few=asked.few)
        sys.exit("\n".join(faults[:20]) or 0)
    if os.geteuid():
        parser.error("this needs root, to make namespaces with networks and disks of their own")
    folder = tempfile.mkdtemp(prefix="sluicegate-failures-")
    say(f"logs are in {folder}")
    # The shell is PID 1 in the namespace and reaps orphaned processes.
    inside = ["sh", "-c", '"$@"; exit', "sh", sys.executable, *sys.argv, "--inside", folder]
    os.execvp("unshare", [*APART.split(), *inside])  # noqa: S606


if __name__ == "__main__":
    main()
