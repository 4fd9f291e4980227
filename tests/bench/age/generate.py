"""Generate the log of a tenant that has run for many days, day by day.

During the generation, this process has a simulated clock, and whatever it publishes gets that clock's time. So the real
`prepare` and the real operator's client set the tenant up, a year ago.

After Ctrl-C or SIGTERM the generator finishes its day, saves its state and stops. The next call continues from there.
After a crash it must begin again, because the log then has records that the saved state does not know.
"""

from __future__ import annotations

import pickle
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Final
from unittest.mock import patch

from sluicegate.admin.prepare import prepare, start_broker
from sluicegate.clients.operator import Operator
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.keys.identity import Ed25519Verifier
from sluicegate.streams.keys.logins import OPERATOR
from sluicegate.streams.settings import Settings
from tests.bench.age.known import Known
from tests.bench.age.log import override_topic_settings
from tests.bench.age.policy import write_policy
from tests.bench.age.scenes import HOUR_MS, Actors, Script
from tests.bench.age.steps import Services, ServicesState

SAVED_FILE: Final = "interrupted.pickle"
POLICIES: Final = "policies"
PROGRESS_SEC: Final = 10.0


def report(text: str) -> None:
    """Print a line of progress."""
    print(f"age: {text}", file=sys.stderr, flush=True)


def generate(
    settings: Settings, folder: Path, days: int, jobs_per_day: int, stop: threading.Event | None = None
) -> bool:
    """Generate a log that ends at the last midnight (UTC) which is at least two hours ago.

    ``folder`` gets the policy and the `Known` values. Returns False if ``stop`` or a signal has interrupted the work.
    """
    saved = folder / SAVED_FILE
    if saved.exists():
        script, state = pickle.loads(saved.read_bytes())  # noqa: S301  # our own file
    else:
        end_ms = (wall_clock.now_ms() - 2 * HOUR_MS) // DAY_MS * DAY_MS
        script = Script(days, jobs_per_day, start_ms=end_ms - days * DAY_MS)
        state = ServicesState(script.start_ms)
    services = Services(settings, state)
    with ExitStack() as stack:
        stop = stop or stack.enter_context(_stop_on_signals())
        stack.enter_context(_in_the_past(services))
        # This saves a tenth of the time. The generator makes every signature itself, and `--verify` checks them all.
        stack.enter_context(patch.object(Ed25519Verifier, "verify", lambda *_: True))
        known = stack.enter_context(closing(Known(folder)))
        if saved.exists():
            broker = start_broker(settings, ())
        else:
            write_policy(folder / POLICIES, 0)
            prepared = prepare(settings, folder / POLICIES)
            broker = prepared.broker
            known.add("policy", state.clock_ms, prepared.activated.snapshot)
        if broker is not None:
            stack.callback(broker.stop)
        saved.unlink(missing_ok=True)
        stack.callback(services.close)
        operator = stack.enter_context(Operator(settings, OPERATOR))
        _live(Actors(services, script, known, operator, folder / POLICIES), script, stop)
        is_complete = script.days_done == script.days
        if is_complete:
            services.hand_over()
        services.log.flush()
        services.log.check_offsets()
        override_topic_settings(settings, {})
        if not is_complete:
            saved.write_bytes(pickle.dumps((script, state)))
    return bool(is_complete)


def _live(actors: Actors, script: Script, stop: threading.Event) -> None:
    """Live at least one more day, and then until the last day or until ``stop`` is set."""
    began = reported_at = time.monotonic()
    first_day = script.days_done
    while script.days_done < script.days:
        actors.live_one_day()
        if stop.is_set():
            break
        now = time.monotonic()
        if now - reported_at > PROGRESS_SEC:
            left_min = (now - began) / (script.days_done - first_day) * (script.days - script.days_done) / 60
            report(f"day {script.days_done} of {script.days}, {script.counts['job']:,} jobs, {left_min:.0f} min left")
            reported_at = now


@contextmanager
def _in_the_past(services: Services) -> Iterator[None]:
    clock = SimpleNamespace(time_ns=lambda: services.state.clock_ms * 1_000_000)
    with patch.object(wall_clock, "time", clock), patch.object(Publisher, "publish_all", services.publish_all):
        yield


@contextmanager
def _stop_on_signals() -> Iterator[threading.Event]:
    stop = threading.Event()
    before = {number: signal.signal(number, lambda *_: stop.set()) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield stop
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
