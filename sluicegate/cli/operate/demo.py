"""The command `sluicegate demo`. The demo and the playground themselves are in `sluicegate/demo/`."""

from __future__ import annotations

import logging
import os
from pathlib import Path
from typing import Annotated, Final

import typer
from typer import Option

from sluicegate.cli.configuration import select_settings_file
from sluicegate.cli.output import NEGATIVE
from sluicegate.schemas.errors import BadInput

READY_SEC: Final = 120.0
EXPECT_SEC: Final = 20.0


def demo(
    play: Annotated[
        bool, Option("--play", help="Start the playground, in which you decide the requests in the web UI.")
    ] = False,
    everything: Annotated[
        bool, Option("--all", help="Show every scene and every attack, which takes some minutes.")
    ] = False,
    verbose: Annotated[bool, Option("--verbose", help="Also print the events, with their offsets and ids.")] = False,
    without: Annotated[
        str, Option(metavar="PROCESSOR", help="Leave out a processor, such as `desk`, to see the demo fail.")
    ] = "",
    copy: Annotated[Path | None, Option(metavar="FILE", help="Write a copy of the log to this file.")] = None,
    expect_sec: Annotated[float, Option(min=0, metavar="SEC", help="Seconds to wait for each event.")] = EXPECT_SEC,
    ready_sec: Annotated[
        float, Option(min=0, metavar="SEC", help="Seconds to wait for the processors to start.")
    ] = READY_SEC,
    lasts_sec: Annotated[
        float | None, Option("--for", min=0, metavar="SEC", help="With --play: stop after this many seconds.")
    ] = None,
    run_dir: Annotated[
        Path | None, Option(metavar="FOLDER", help="With --play: use this new, empty run folder, and keep its data.")
    ] = None,
) -> None:
    """Watch scripted agents and people use Sluicegate, or decide their requests yourself with --play.

    The demo shows the five patterns of human oversight, a workflow, an attack and an audit, in about a minute. The exit
    code is 1 if a scene did not happen as expected. The playground prints links to the web UI, and runs until Ctrl-C.

    Both start their own Kafka and ClickHouse in a temporary folder, and remove that folder at the end. They ignore your
    settings, so they never reach a gate of your own. The first start downloads Kafka.

    Example:
        sluicegate demo
        sluicegate demo --play
    """
    for_story = {"--all": everything, "--verbose": verbose, "--without": without, "--copy": copy}
    for_story["--expect-sec"] = expect_sec != EXPECT_SEC
    for_playground = {"--for": lasts_sec is not None, "--run-dir": run_dir}
    for option, is_given in (for_story if play else for_playground).items():
        if is_given:
            advice = "has no effect with --play; remove one of them" if play else "needs --play; add that option"
            raise BadInput(f"`{option}` {advice}")
    from sluicegate.infra.supervisor import PROCESSORS

    if without and without not in PROCESSORS:
        raise BadInput(f"`{without}` is not a processor; give --without one of {', '.join(PROCESSORS)}")
    logging.getLogger("sluicegate").addHandler(logging.NullHandler())  # the demo prints events, not log messages
    # The user's settings could name a real ClickHouse, key store or archive, which must not get the demo's jobs.
    with select_settings_file(os.devnull):
        if play:
            from sluicegate.demo.playground import run_playground

            run_playground(run_dir, ready_sec, lasts_sec)
            return
        from sluicegate.demo.story import StoryOptions, play_story

        if not play_story(StoryOptions(everything, verbose, without, copy, ready_sec, expect_sec)):
            raise typer.Exit(NEGATIVE)
