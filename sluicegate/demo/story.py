"""`sluicegate demo`: the five patterns of human oversight, a workflow, an attack and an audit, in about a minute.

The demo starts everything that it needs, including Kafka and ClickHouse, and removes it all at the end. What it prints
is read back from the log.
"""

from __future__ import annotations

import io
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, redirect_stdout
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from sluicegate import Settings, Worker
from sluicegate.demo import (
    attacks,
    gate_scenes,
    office_scenes,
    output_scenes,
    probe_scenes,
    reports,
    trust_scenes,
    workflow_scenes,
)
from sluicegate.demo.runner import DemoRunner, DidNotHappen
from sluicegate.demo.screen import Screen
from sluicegate.demo.tenant import start_sluicegate
from sluicegate.infra.supervisor import PROCESSORS
from sluicegate.schemas.errors import SluicegateError

DEMO_SETTINGS: Final = {"attempt_lease_sec": 10, "unmatched_wait_sec": 3, "request_timeout_sec": 600}
"""Short timeouts, to keep the demo fast."""


class StoryOptions(NamedTuple):
    """The options of `sluicegate demo`, whose help explains them. ``everything`` is --all."""

    everything: bool
    verbose: bool
    without: str
    copy: Path | None
    ready_sec: float
    expect_sec: float


class Chapter(NamedTuple):
    """Scenes under one title. A scene is a function that acts, and then prints what the log says about it."""

    title: str
    purpose: str
    scenes: list[Callable[[DemoRunner], None]]


def list_chapters(*, everything: bool, copy: Path | None) -> list[Chapter]:
    """The demo's story, in order. ``everything`` adds the scenes of --all; `verify` writes the log to ``copy``."""

    def extra(*scenes: Callable[[DemoRunner], None]) -> list[Callable[[DemoRunner], None]]:
        return list(scenes) if everything else []

    chapters = [
        Chapter(
            "1 Pre-execution approval",
            "A risky action does not run until a person approves it.",
            [gate_scenes.deploy, gate_scenes.delete, *extra(gate_scenes.unanswered, gate_scenes.withdrawn)],
        ),
        Chapter(
            "2 Exception-based escalation",
            "Routine work runs at once, and only the unusual case goes to a person.",
            [office_scenes.small_refund, *extra(office_scenes.retry_storm), office_scenes.large_refund],
        ),
        Chapter(
            "3 Graduated autonomy",
            "A new agent is supervised, and earns the right to act alone with a good record.",
            [trust_scenes.supervised, trust_scenes.promotion, trust_scenes.unsupervised],
        ),
        Chapter(
            "4 Sampled audit",
            "When there is too much work to approve, a person checks a random sample afterwards.",
            [trust_scenes.sampled_audit, *extra(reports.show_error_estimate)],
        ),
        Chapter(
            "5 Output review",
            "Secrets and personal data in a job's output are removed or held before the agent sees them.",
            [output_scenes.redacted, output_scenes.quarantined],
        ),
        Chapter(
            "The refund workflow",
            "A workflow combines the patterns: it assesses a refund, asks a person if needed, and pays.",
            [*extra(workflow_scenes.small_refund), workflow_scenes.large_refund],
        ),
        *(list_further_chapters() if everything else []),
        Chapter(
            "A blocked attack",
            "Text hidden in an invoice tells the agent to pay a stranger, and the agent obeys.",
            [office_scenes.injected_payment, attacks.write_a_grant],
        ),
        Chapter(
            "More attacks", "Each attack is really tried, and its scene says who refused it.", extra(*attacks.MORE)
        ),
        Chapter(
            "The impact of a policy change",
            "Before you publish a change, you can see what it would have decided about past jobs.",
            extra(reports.show_policy_impact),
        ),
        Chapter(
            "An auditor's query in ClickHouse",
            "Every event is copied to ClickHouse, where an auditor can ask who allowed what.",
            [reports.show_held_jobs, *extra(reports.show_incidents, reports.show_ungranted, reports.show_timeline)],
        ),
        Chapter(
            "A probe",
            "Some requests have a planted problem and can never run. They show who is paying attention.",
            [probe_scenes.missed_probe],
        ),
        Chapter(
            "sluicegate verify",
            "Every decision is computed again from the log, to show that the record is true.",
            [partial(reports.verify, copy=copy, forged=everything)],
        ),
    ]
    return [chapter for chapter in chapters if chapter.scenes]


def list_further_chapters() -> list[Chapter]:
    """The chapters that --all shows after the refund workflow."""
    return [
        Chapter(
            "Demotion",
            "An incident takes an agent's autonomy away at once, even while one of its jobs is running.",
            [trust_scenes.demotion],
        ),
        Chapter(
            "Limits",
            "A job that the gate allows can still have limits, which its worker enforces.",
            [gate_scenes.read, gate_scenes.external_call, output_scenes.overrun, output_scenes.leak],
        ),
        Chapter(
            "Letters and transfers",
            "Most real work needs two patterns together, such as escalation and output review.",
            [office_scenes.letters, office_scenes.transfers],
        ),
        Chapter("A pause", "An operator can hold one kind of job, and let it continue later.", [office_scenes.pause]),
    ]


def play_story(options: StoryOptions) -> bool:
    """Play the demo, and return whether every scene happened as expected."""
    screen, began = Screen(verbose=options.verbose), time.monotonic()
    screen.title(
        "Sluicegate demo", "The agents and people are scripted. What they did is read back from a real Kafka log."
    )
    print("Starting Kafka and the gate ...", flush=True)
    try:
        with ExitStack() as stack:
            demo = _start(stack, screen, options)
            failed = _play(demo, list_chapters(everything=options.everything, copy=options.copy))
    except SluicegateError as error:
        print(f"error: {error}", file=sys.stderr)
        failed = ["the start or the shutdown"]
    if failed:
        print(f"\nthe demo FAILED in: {'; '.join(failed)}")
        return False
    screen.title("What to try next", f"Every scene happened as expected, in {time.monotonic() - began:.0f} seconds.")
    screen.gap()
    print("  sluicegate demo --play   be the person: decide requests in the web UI (in a clone: make play)")
    print("  sluicegate dev           gate your own agent, as docs/getting-started/tutorial.md shows")
    if not options.everything:
        print("  sluicegate demo --all    see more scenes and attacks (--verbose shows the events)")
    return True


def build_workers(settings: Settings) -> tuple[Worker, Worker]:
    """One worker for each pool, with the handlers of all scenes."""
    default_worker, deploy_worker = Worker(settings, "default"), Worker(settings, "deploy")
    gate_scenes.register_handlers(default_worker, deploy_worker)
    for scenes in (output_scenes, office_scenes, workflow_scenes, trust_scenes):
        scenes.register_handlers(default_worker)
    return default_worker, deploy_worker


def _start(stack: ExitStack, screen: Screen, options: StoryOptions) -> DemoRunner:
    """Start Kafka, the processors, ClickHouse and the workers. ``stack`` stops them."""
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="sluicegate-demo-")))
    names = tuple(name for name in PROCESSORS if name != options.without)
    with redirect_stdout(io.StringIO()) as progress:
        prepared = stack.enter_context(start_sluicegate(folder, names, options.ready_sec, **DEMO_SETTINGS))
    screen.detail(progress.getvalue())
    settings, broker = prepared.settings, prepared.broker
    assert broker is not None
    reports.start_clickhouse(settings)
    for worker in build_workers(settings):
        worker.start()
        stack.callback(worker.stop)
    return stack.enter_context(DemoRunner(settings, screen, broker.log_path, options.expect_sec))


def _play(demo: DemoRunner, chapters: list[Chapter]) -> list[str]:
    """Play every scene, even after one has failed. Returns the titles of the chapters in which a scene failed."""
    failed = []
    for chapter in chapters:
        demo.screen.title(chapter.title, chapter.purpose)
        for scene in chapter.scenes:
            demo.screen.gap()
            try:
                scene(demo)
            except (DidNotHappen, SluicegateError) as error:
                demo.screen.say("FAILED", f"DID NOT HAPPEN: {error}")
                if chapter.title not in failed:
                    failed.append(chapter.title)
    return failed
