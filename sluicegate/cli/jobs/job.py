"""The commands `sluicegate job ...`, which act as an agent from the terminal.

    sluicegate job submit job.report.read '{"id": 7}' --id report-7 --as researcher
    sluicegate job status report-7 --as researcher
    sluicegate job cancel report-7 --as researcher

`status` and `cancel` also accept a workflow run, written as `run:ID`. `runs.py` handles those.
"""

from __future__ import annotations

import json
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final, NoReturn

import typer
from typer import Argument, Option

from sluicegate.cli import output
from sluicegate.cli.configuration import load_settings, resolve_actor
from sluicegate.cli.jobs.runs import RUN_PREFIX, control_run, parse_run_id, read_run_events, show_run
from sluicegate.cli.options import AsAgent, JsonOption, ReasonOption, WaitOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.streams.process.deadline import Deadline
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.clients.jobs.outcomes import Handle, Judged, NotCancelled, Outcome
    from sluicegate.clients.pending import Pending
    from sluicegate.schemas.titles import Title
    from sluicegate.streams.settings import Settings

app = typer.Typer(no_args_is_help=True, help="Submit, follow and cancel jobs as an agent.")

JobArgument = Annotated[
    str, Argument(help="The id of a job, a handle, or `run:ID` for a workflow run.", show_default=False)
]
QUESTION_WAIT_SEC: Final = 5.0
ANSWER_SEC: Final = 55.0


@app.command()
def submit(
    topic: Annotated[
        str, Argument(help="The job topic, which names the action, such as `job.deploy.staging`.", show_default=False)
    ],
    payload: Annotated[str, Argument(help="The job's data as JSON. Give `-` to read it from standard input.")] = "{}",
    *,
    file: Annotated[Path | None, Option(help="Read the payload from this file.")] = None,
    tag: Annotated[list[str] | None, Option(help="Add a risk tag to the job. Repeat the option for several.")] = None,
    job_id: Annotated[str, Option("--id", help="The job's id. Default: a generated id.")] = "",
    confidence: Annotated[
        float | None, Option(help="How sure the agent is that the job is right, from 0 to 1.")
    ] = None,
    context: Annotated[str, Option(help="Background that the agent gives to the reviewer, as JSON.")] = "",
    ask: Annotated[
        str, Option(help="Require approval even if the policy allows the job. The reviewer sees this text.")
    ] = "",
    wait: WaitOption = 55.0,
    who: AsAgent = "",
    as_json: JsonOption = False,
) -> None:
    """Submit a job as an agent, and wait for its result.

    The exit code is 0 if the job succeeded, 1 if it was denied, failed or expired, and 4 if it has not ended within
    --wait seconds.

    Example:
        sluicegate job submit job.deploy.web '{"service": "web", "version": "1.4.2"}' --as deployer
    """
    content = _read_payload(payload, file)
    parsed_context = _parse_json(context, "--context") if context else None
    out = Output(as_json)
    settings = load_settings()
    name = resolve_actor(settings, "agent", who)
    from sluicegate.clients.agent import Agent

    with Agent(settings, name) as client:
        pending = client.submit(
            topic,
            content,
            risk_tags=tag or (),
            job_id=job_id or None,
            confidence=confidence,
            context=parsed_context,
            ask=ask or None,
        )
        out.say(f"submitted {escape_line(pending.job_id)} as {escape_line(name)}")
        _follow(out, pending, wait)
    _report_state(out, name, pending)


def _read_payload(text: str, file: Path | None) -> bytes:
    if file is not None:
        try:
            return file.read_bytes()
        except OSError as error:
            raise BadInput(f"payload `{file}` cannot be read ({error.strerror}); give a file of JSON") from None
    return sys.stdin.buffer.read() if text == "-" else text.encode()


def _parse_json(text: str, option: str) -> Any:
    try:
        return json.loads(text)
    except ValueError as error:
        raise BadInput(f"{option} is not JSON ({error}); give one JSON value") from None


def _follow(out: Output, pending: Pending, wait_sec: float) -> None:
    """Wait at most ``wait_sec`` for the decision and the end together, and print each as it arrives."""
    deadline = Deadline(wait_sec)
    with out.show_status("waiting for the gate"):
        decision = pending.decision(wait_sec)
    if decision.done:
        _print_decision(out, decision)
        with out.show_status("waiting for the result"):
            pending.result(deadline.remaining_sec)


def _print_decision(out: Output, decision: Judged) -> None:
    rules = f" ({', '.join([escape_line(rule) for rule in decision.rules])})" if decision.rules else ""
    repeated = ", as answered before" if decision.again else ""
    code = f" [{escape_line(decision.code)}]" if decision.code else ""
    out.say(f"{decision.decision}{code}{repeated}: {escape_line(decision.reason)}{rules}")
    if decision.constraints:
        out.say(f"within {escape_line(output.to_json(decision.constraints))}")
    if decision.permit_id:
        out.say(f"runs without asking a person, under permit {escape_line(decision.permit_id)}")
    if decision.break_glass:
        out.say(
            f"runs without approval during emergency access {escape_line(decision.break_glass)}; it will be reviewed"
        )


def _print_outcome(out: Output, outcome: Outcome) -> None:
    by = f" by {escape_line(outcome.by)}" if outcome.by else ""
    reason = f": {escape_line(outcome.reason)}" if outcome.reason else ""
    out.say(f"{outcome.outcome}{by}{reason}")
    if outcome.value is not None:
        out.say(json.dumps(outcome.value, ensure_ascii=True, indent=2))


def _report_state(out: Output, agent: str, pending: Pending, title: Title | None = None) -> None:
    """Print the job's state, and exit: with 0 if the job succeeded, 1 if it ended otherwise, 4 if it has not ended."""
    state, handle, question = pending.state, pending.handle, pending.question()
    # These are read after the state, so that they are at least as new as the state.
    decision_or_handle = pending.decision(0.0)
    outcome_or_handle = pending.result(0.0)
    decision: Judged | None = decision_or_handle if decision_or_handle.done else None
    outcome: Outcome | None = outcome_or_handle if outcome_or_handle.done else None
    fields = {"job_id": pending.job_id, "state": state, "decision": decision, "outcome": outcome, "question": question}
    out.print_json({**fields, "handle": handle.text, **({} if title is None else {"title": title})})
    if outcome is not None:
        _print_outcome(out, outcome)
        out.suggest(f"sluicegate audit job {pending.job_id}")
        raise typer.Exit(output.DONE if outcome.succeeded else output.NEGATIVE)
    out.say(f"not ended yet: {state}")
    if question is not None:
        out.say(f"a reviewer asks: {escape_line(question.text, 4_000)}")
        out.suggest(f"sluicegate job status {pending.job_id} --as {agent} --answer '...'")
    elif decision is not None and decision.request_id:
        out.suggest(f"sluicegate approvals show {decision.request_id}")
    else:
        out.suggest(f"sluicegate job status {pending.job_id} --as {agent}")
    raise typer.Exit(output.UNDECIDED)


@app.command()
def status(
    job: JobArgument,
    answer: Annotated[str, Option(metavar="TEXT", help="Send this answer to the reviewer's question.")] = "",
    wait: WaitOption = 0.0,
    who: AsAgent = "",
    as_json: JsonOption = False,
) -> None:
    """Show the state of a job or a workflow run, or answer a reviewer's question about a job.

    The exit code is 0 if the job succeeded, 1 if it ended in another way, and 4 if it has not ended yet. With --answer,
    the exit code is 0 if the answer was accepted, 1 if there is no question, and 4 if the gate has not responded yet.

    Example:
        sluicegate job status JOB --wait 30 --as deployer
    """
    out = Output(as_json)
    settings = load_settings()
    run_events = read_run_events(settings, job, who)
    if run_events:
        show_run(out, parse_run_id(job) or job, run_events)
        return
    from sluicegate.clients.agent import Agent

    handle = _resolve_handle(settings, job, who)
    if answer:
        _answer_question(out, settings, handle, answer, wait or ANSWER_SEC)
        return
    with Agent(settings, handle.agent_id) as client:
        with out.show_status("looking up the job"):
            pending = client.resume(handle)
        with out.show_status("waiting for the result"):
            pending.result(wait)
        if pending.state in ("submitted", "checking", "waiting", "paused"):
            _warn_if_records_lost(out, settings, handle)
        if pending.state == "submitted":
            _report_unknown_job(out, pending.handle)
        decision = pending.decision(0.0)
        title = pending.title()
        if title is not None:
            out.say(f"title: {escape_line(title.line, 2_000)}")
        if decision.done:
            _print_decision(out, decision)
        if (outcome := pending.result(0.0)).done and outcome.basis not in ((), ("policy",)):
            out.say(f"granted on the basis of: {', '.join(outcome.basis)}")
        _report_state(out, handle.agent_id, pending, title)


def _resolve_handle(settings: Settings, text: str, agent: str) -> Handle:
    """Parse the text as a handle. If it is not one, treat it as the id of one of the agent's jobs."""
    from sluicegate.clients.jobs.outcomes import Handle

    try:
        return Handle.parse(text)
    except BadInput:
        return Handle.of_job(resolve_actor(settings, "agent", agent), text)


def _warn_if_records_lost(out: Output, settings: Settings, handle: Handle) -> None:
    from sluicegate.clients.operator import read_control_state
    from sluicegate.streams.contract.wall_clock import now_ms
    from sluicegate.streams.control.scopes import LOST_RECORDS_MESSAGE, format_job_scope

    # An agent's own host may lack what is needed to check commands. The job's state is still worth showing.
    with suppress(SluicegateError):
        loss = read_control_state(settings, f"agent.{handle.agent_id}").loss
        if loss is not None and loss.lists(format_job_scope(handle.agent_id, handle.job_id), now_ms()):
            out.say(f"warning: {LOST_RECORDS_MESSAGE}")


def _report_unknown_job(out: Output, handle: Handle) -> NoReturn:
    """Print that the job is unknown, and exit 4. Agents cannot read intents, so the job may exist but be unjudged."""
    out.print_json(
        {"job_id": handle.job_id, "state": "unknown", "decision": None, "outcome": None, "handle": handle.text}
    )
    job, agent = escape_line(handle.job_id), escape_line(handle.agent_id)
    out.say(f"no such job, or not judged yet: {job} of agent {agent}")
    out.say(f"for a workflow run: sluicegate job status run:{job.removeprefix(RUN_PREFIX)}")
    out.suggest("check the job's id, the agent, and that `sluicegate up` is running")
    out.suggest(f"for a job that the gate refused or Kafka has deleted: sluicegate audit job {job}")
    raise typer.Exit(output.UNDECIDED)


def _answer_question(out: Output, settings: Settings, handle: Handle, text: str, wait_sec: float) -> None:
    """Answer what a reviewer asks. Exits 1 when there is no question, 4 when the gate has not accepted the answer."""
    from sluicegate.clients.agent import Agent

    with Agent(settings, handle.agent_id) as client, out.show_status("waiting for the gate"):
        pending = client.resume(handle)
        question = pending.question(min(wait_sec, QUESTION_WAIT_SEC))
        if question is not None:
            client.answer(question, text)
        accepted = question is not None and pending.answered(question, wait_sec)
    out.print_json({"job_id": handle.job_id, "question": question, "taken": accepted})
    if question is None:
        out.say(f"there is no open question about job {escape_line(handle.job_id)}")
        raise typer.Exit(output.NEGATIVE)
    if not accepted:
        out.say(f"the gate has not answered within {wait_sec:g} s; the answer is recorded and will be read")
        raise typer.Exit(output.UNDECIDED)
    out.say(f"answered: {escape_line(question.text, 4_000)}")


@app.command()
def cancel(
    job: JobArgument,
    reason: ReasonOption = "",
    wait: WaitOption = 55.0,
    who: AsAgent = "",
    as_json: JsonOption = False,
) -> None:
    """Cancel a job that has not started, or a workflow run.

    A workflow run can be cancelled by an operator or by the agent that started it. Its open steps are withdrawn, and
    its finished steps are undone if they have a `compensate` step. The exit code is 1 if it is too late to cancel, and
    4 if the gate has not responded yet.
    """
    out = Output(as_json)
    settings = load_settings()
    if read_run_events(settings, job, who):
        control_run(out, settings, parse_run_id(job) or job, "cancel", who, reason)
        return
    from sluicegate.clients.agent import Agent
    from sluicegate.clients.jobs.outcomes import Handle, NotCancelled
    from sluicegate.schemas.ids import UNKNOWN_JOB

    handle = _resolve_handle(settings, job, who)
    with Agent(settings, handle.agent_id) as client, out.show_status("waiting for the gate"):
        answer: Outcome | NotCancelled | Handle = client.resume(handle).cancel(reason or None, wait)
    out.print_json({"job_id": handle.job_id, "answer": answer if answer.done else None})
    if isinstance(answer, NotCancelled):
        out.say(f"not cancelled [{escape_line(answer.code)}]: {escape_line(answer.reason)}")
        if answer.reason == UNKNOWN_JOB:
            out.say(f"for a workflow run: sluicegate job cancel run:{escape_line(job.removeprefix(RUN_PREFIX))}")
        raise typer.Exit(output.NEGATIVE)
    if isinstance(answer, Handle):
        out.say(f"the gate has not answered within {wait:g} s; the request to cancel is recorded and will be read")
        raise typer.Exit(output.UNDECIDED)
    _print_outcome(out, answer)
    if answer.outcome != "withdrawn":
        raise typer.Exit(output.NEGATIVE)
