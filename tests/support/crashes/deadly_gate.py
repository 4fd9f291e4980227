"""The command line, with a gate that dies on the job `crash`, and hangs in C code on the job `hang`."""

from __future__ import annotations

import os
import re
import signal
from typing import Any, cast

from sluicegate.cli import main as cli
from sluicegate.processors.gate import step
from sluicegate.processors.gate.state import GateContext
from sluicegate.schemas.events import Intent
from sluicegate.streams.contract.topics import INTENTS


def on_intent(ctx: GateContext, intent: Intent) -> None:
    if intent.job_id == "crash":
        os.kill(os.getpid(), signal.SIGKILL)
    if intent.job_id == "hang":
        re.fullmatch("(a+)+b", "a" * 100)  # this holds the GIL, so no thread of the process can end it
    step.on_intent(ctx, intent)


def main() -> None:
    cast("Any", step.HANDLERS)[INTENTS, Intent] = on_intent
    cli.main()
