"""Show and control workflow runs for `job status`, `job cancel`, `control pause`, `control resume` and retries.

These commands also take a job or a scope, so a run is recognised by its prefix:

    >>> parse_run_id("run:refund-17"), parse_run_id("run-4f1c"), parse_run_id("refund-17")
    ('refund-17', 'run-4f1c', None)
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import typer

from sluicegate.cli import output
from sluicegate.cli.output import Output
from sluicegate.processors.reports.sentences import describe_event
from sluicegate.schemas.events import Refused, RunAction, RunChanged, RunEnded, RunStarted
from sluicegate.streams.keys.logins import AUDITOR_LOGIN, OPERATOR

if TYPE_CHECKING:
    from sluicegate.clients.runs import RunEvent
    from sluicegate.streams.settings import Settings

RUN_PREFIX: Final = "run:"


def parse_run_id(text: str) -> str | None:
    """The run that `run:ID` or a generated id such as `run-4f1c` names, or None."""
    return text.removeprefix(RUN_PREFIX) if text.startswith((RUN_PREFIX, "run-")) else None


def format_run_id(run_id: str) -> str:
    """Return the text that names this run on the command line. A custom id gets `run:`, or it would name a job."""
    return run_id if parse_run_id(run_id) == run_id else RUN_PREFIX + run_id


def read_run_events(settings: Settings, text: str, agent: str) -> list[RunEvent]:
    """Everything recorded about a run; empty when ``text`` names none. Reads as the agent, or else as the auditor."""
    from sluicegate.clients.agent_login import ensure_agent_login
    from sluicegate.clients.runs import follow_run

    if agent:  # also for a job, which the caller then looks up as this agent
        ensure_agent_login(settings, agent)
    run_id = parse_run_id(text)
    if run_id is None:
        return []
    return follow_run(settings, run_id, None, user=f"agent.{agent}" if agent else AUDITOR_LOGIN)


def show_run(out: Output, run_id: str, events: list[RunEvent]) -> None:
    """Print a run. Exits 1 if it ended without completing, 4 while it is still running."""
    out.print_json({"run_id": run_id, "events": events})
    for event in events:
        out.say(describe_event(event))
    last = next((event for event in reversed(events) if isinstance(event, RunStarted | RunChanged | RunEnded)), None)
    if not isinstance(last, RunEnded):  # not started, running, or retried after it had ended
        raise typer.Exit(output.UNDECIDED)
    if last.outcome != "completed":
        raise typer.Exit(output.NEGATIVE)


def control_run(
    out: Output, settings: Settings, run_id: str, action: RunAction, actor: str, reason: str, step: str = ""
) -> None:
    """Cancel, pause, resume or retry a run and print the answer. Exits 1 when it is refused.

    ``actor`` is an operator, or the agent that started the run, whichever has a key here.
    """
    from sluicegate.clients.runs import send_run_command
    from sluicegate.streams.keys.folder import get_keys_dir

    folder = get_keys_dir(settings)
    is_agent = (folder / f"agent.{actor}.key").exists() and not (folder / f"operator.{actor}.key").exists()
    if settings.enrolment is not None:
        is_agent = settings.enrolment.role == "agent"
        actor = actor or settings.enrolment.subject
    identity = {"agent": actor} if is_agent else {"operator": actor or OPERATOR}
    answer = send_run_command(settings, run_id, action, **identity, step=step, reason=reason)
    out.print_json({"run_id": run_id, "word": action, "answer": answer})
    out.say(describe_event(answer))
    if isinstance(answer, Refused):
        raise typer.Exit(output.NEGATIVE)
    out.suggest(f"sluicegate job status {format_run_id(run_id)}")
