"""Workflow runs, as `job status`, `job cancel`, `control pause` and `control resume` handle them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import typer

from sluicegate.cli import output
from sluicegate.cli.output import Output
from sluicegate.processors.reports.sentences import sentence
from sluicegate.schemas.events import Refused, RunChanged, RunEnded, RunStarted, RunWord
from sluicegate.streams.keys.logins import OPERATOR, READER

if TYPE_CHECKING:
    from sluicegate.clients.runs import RunEvent
    from sluicegate.streams.settings import Settings

READ_SEC: Final = 5.0


def run_id_of(text: str) -> str | None:
    """The run that `run:ID` or a generated id such as `run-4f1c` names, or None."""
    return text.removeprefix("run:") if text.startswith(("run:", "run-")) else None


def events_of(found: Settings, text: str, agent: str) -> list[RunEvent]:
    """Everything recorded about a run; empty when ``text`` names none. Reads as the agent, or else as the auditor."""
    from sluicegate.clients.runs import follow

    run_id = run_id_of(text)
    if run_id is None:
        return []
    return list(follow(found, run_id, READ_SEC, user=f"agent.{agent}" if agent else READER, to_end=True))


def show_run(out: Output, run_id: str, events: list[RunEvent]) -> None:
    """Print a run. Exits 1 when it ended otherwise than completed, 4 while it goes on."""
    out.result({"run_id": run_id, "events": events})
    for event in events:
        out.say(sentence(event))
    last = next((each for each in reversed(events) if isinstance(each, RunStarted | RunChanged | RunEnded)), None)
    if not isinstance(last, RunEnded):  # not started, running, or retried after it had ended
        raise typer.Exit(output.UNDECIDED)
    if last.outcome != "completed":
        raise typer.Exit(output.NEGATIVE)


def steer_run(out: Output, found: Settings, run_id: str, word: RunWord, who: str, reason: str, step: str = "") -> None:
    """Cancel, pause, resume or retry a run and print the answer. Exits 1 when it is refused.

    ``who`` is an operator, or the agent that started the run, whichever has a key here.
    """
    from sluicegate.clients.runs import steer
    from sluicegate.streams.keys.folder import keys_dir

    folder = keys_dir(found)
    is_agent = (folder / f"agent.{who}.key").exists() and not (folder / f"operator.{who}.key").exists()
    if found.enrolment is not None:
        is_agent, who = found.enrolment.role == "agent", who or found.enrolment.subject
    speaker = {"agent": who} if is_agent else {"operator": who or OPERATOR}
    said = steer(found, run_id, word, **speaker, step=step, reason=reason)
    out.result({"run_id": run_id, "word": word, "answer": said})
    out.say(sentence(said))
    if isinstance(said, Refused):
        raise typer.Exit(output.NEGATIVE)
    out.next(f"sluicegate job status {run_id}")
