"""`make demo`: agents, reviewers and workers on an embedded Kafka, in about a minute.

Starts everything it needs, plays seven scenes, recomputes every decision from the log, and ends by itself. With --all
it plays every scene and every attack, and asks ClickHouse about them (some minutes). The exit code is 0 when everything
happened, 1 when anything did not.
"""

from __future__ import annotations

import argparse
import logging
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from local import READY_SEC, start_sluicegate

from demo import (
    attacks,
    gate_scenes,
    office_scenes,
    output_scenes,
    reports,
    trust_scenes,
    workflow_scenes,
)
from demo.runner import EXPECT_SEC, DemoRunner
from sluicegate import Settings, Worker
from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.infra.supervisor import PROCESSORS
from sluicegate.schemas.errors import SluicegateError

DEMO_SETTINGS: Final = {"attempt_lease_sec": 10, "unmatched_wait_sec": 3, "request_timeout_sec": 600}
"""Short timeouts, to keep the demo fast."""
SHORT_DEMO_PROCESSORS: Final = ("gate", "outputs", "desk", "keys")
"""The processors that the seven scenes need; the full demo needs all."""
Scene = Callable[[DemoRunner], str | None]
"""One scenario of the demo. It returns the id of a job whose timeline is worth reading, or None."""
SHORT_SCENES: Final[tuple[Scene, ...]] = (
    gate_scenes.deploy,
    gate_scenes.delete,
    gate_scenes.external_call,
    output_scenes.redacted,
    office_scenes.injected_payment,
)
"""The first five of the seven scenes; an attack and `verify` follow."""
ALL_SCENES: Final[tuple[Scene, ...]] = (
    gate_scenes.read,
    gate_scenes.external_call,
    gate_scenes.deploy,
    gate_scenes.delete,
    gate_scenes.unanswered,
    gate_scenes.withdrawn,
    office_scenes.small_refund,
    office_scenes.retry_storm,
    office_scenes.large_refund,
    office_scenes.pause,
    office_scenes.letters,
    office_scenes.transfers,
    office_scenes.injected_payment,
    workflow_scenes.small_refund,
    workflow_scenes.large_refund,
    output_scenes.redacted,
    output_scenes.quarantined,
    output_scenes.overrun,
    output_scenes.leak,
    trust_scenes.promotion,
    trust_scenes.sampled_audit,
    trust_scenes.demotion,
)


def main(arguments: list[str] | None = None) -> int:
    """Play the demo and return the exit code."""
    parser = argparse.ArgumentParser(prog="make demo", description=__doc__)
    parser.add_argument("--all", action="store_true", help="play every scene and every attack")
    parser.add_argument("--without", choices=PROCESSORS, help="leave out a processor, and see the demo fail")
    parser.add_argument("--copy", type=Path, help="write a copy of the log to this file")
    parser.add_argument("--ready-sec", type=float, default=READY_SEC, help="how long to wait for the processors")
    parser.add_argument("--expect-sec", type=float, default=EXPECT_SEC, help="how long to wait for each event")
    options = parser.parse_args(arguments)
    logging.getLogger("sluicegate").addHandler(logging.NullHandler())  # the demo prints events, not log messages
    began = time.monotonic()
    try:
        missed = _play(options)
    except SluicegateError as error:
        print(f"error: {error}", file=sys.stderr)
        missed = ["the demo could not go on"]
    print(f"\n{time.monotonic() - began:.0f} s in all")
    if missed:
        print("the demo FAILED; what did not happen: " + "; ".join(missed))
        return 1
    print("everything in the story happened" + ("" if options.all else "; `make demo DEMO_FLAGS=--all` plays the rest"))
    return 0


def build_workers(settings: Settings) -> tuple[Worker, Worker]:
    """One worker for each pool, with the handlers of all scenes."""
    default_worker, deploy_worker = Worker(settings, "default"), Worker(settings, "deploy")
    gate_scenes.register_handlers(default_worker, deploy_worker)
    for scenes in (output_scenes, office_scenes, workflow_scenes, trust_scenes):
        scenes.register_handlers(default_worker)
    return default_worker, deploy_worker


def _play(options: argparse.Namespace) -> list[str]:
    names = tuple(name for name in (PROCESSORS if options.all else SHORT_DEMO_PROCESSORS) if name != options.without)
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="sluicegate-demo-"))
        prepared = stack.enter_context(start_sluicegate(Path(folder), names, options.ready_sec, **DEMO_SETTINGS))
        settings, broker = prepared.settings, prepared.broker
        assert broker is not None
        print("ready; each line below was read back from the log: time, topic/partition/offset, what happened")
        with DemoRunner(settings, options.expect_sec) as demo, ExitStack() as worker_stack:
            for worker in build_workers(settings):
                worker.start()
                worker_stack.callback(worker.stop)
            jobs = [scene(demo) for scene in (ALL_SCENES if options.all else SHORT_SCENES)]
            attack = attacks.play_all_attacks if options.all else attacks.play_basic_attacks
            attack(demo, broker.log_path)
        if options.all:
            reports.show_policy_impact(demo, get_built_in_folder())
            reports.show_error_estimate(demo)
            reports.show_queries(demo, [job_id for job_id in jobs if job_id])
        reports.verify(demo, options.copy, forged=options.all)
        return demo.failures


if __name__ == "__main__":
    sys.exit(main())
