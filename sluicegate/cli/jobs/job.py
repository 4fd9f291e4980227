"""`sluicegate job`: submit a job as an agent, follow it, answer questions about it, cancel it."""

from __future__ import annotations

import json
import sys
import time
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final, NoReturn

import typer
from typer import Argument, Option

from sluicegate.cli import output
from sluicegate.cli.configuration import settings, speaker
from sluicegate.cli.jobs.runs import events_of, run_id_of, show_run, steer_run
from sluicegate.cli.options import AsAgent, JsonOption, ReasonOption, WaitOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.clients.jobs.outcomes import Handle, Judged, NotCancelled, Outcome
    from sluicegate.clients.pending import Pending
    from sluicegate.schemas.titles import Title
    from sluicegate.streams.settings import Settings

app = typer.Typer(no_args_is_help=True, help="Submit, follow and cancel jobs as an agent.")

JobArgument = Annotated[str, Argument(help="The id of a job or a workflow run, or a handle.", show_default=False)]
READ_SEC_MAX: Final = 30.0
BEHIND_SEC_MAX: Final = 5.0
BEHIND_SEC_MIN: Final = 1.0
"""How long to look for the end of a known job: if its records exist, they arrive within a moment."""
ANSWER_SEC: Final = 55.0


@app.command()
def submit(
    topic: Annotated[str, Argument(help="What to do, such as `job.deploy.staging`.", show_default=False)],
    payload: Annotated[str, Argument(help="The job's data as JSON; `-` reads stdin.")] = "{}",
    *,
    file: Annotated[Path | None, Option(help="Read the payload from this file.")] = None,
    tag: Annotated[list[str] | None, Option(help="Add a risk tag; repeatable.")] = None,
    job_id: Annotated[str, Option("--id", help="The job's id. Default: a new one.")] = "",
    confidence: Annotated[float | None, Option(help="How sure the agent is, 0 to 1.")] = None,
    context: Annotated[str, Option(help="What the agent tells the reviewer, as JSON.")] = "",
    ask: Annotated[str, Option(help="Ask for a person's approval in any case, and tell them this.")] = "",
    wait: WaitOption = 55.0,
    who: AsAgent = "",
    as_json: JsonOption = False,
) -> None:
    """Submit a job and wait for its result.

    Exit code 0: the job succeeded. 1: it was denied, failed or expired. 4: it has not ended within --wait.
    """
    content = _payload(payload, file)
    case = _json(context, "--context") if context else None
    out = Output(as_json)
    found = settings()
    name = speaker(found, "agent", who)
    from sluicegate.clients.agent import Agent

    with Agent(found, name) as client:
        pending = client.submit(
            topic,
            content,
            risk_tags=tag or (),
            job_id=job_id or None,
            confidence=confidence,
            context=case,
            ask=ask or None,
        )
        out.say(f"submitted {escape_line(pending.job_id)} as {escape_line(name)}")
        _follow(out, pending, wait)
    _answer(out, name, pending)


def _payload(text: str, file: Path | None) -> bytes:
    if file is not None:
        try:
            return file.read_bytes()
        except OSError as error:
            raise BadInput(f"payload `{file}` cannot be read ({error.strerror}); give a file of JSON") from None
    return sys.stdin.buffer.read() if text == "-" else text.encode()


def _json(text: str, option: str) -> Any:
    try:
        return json.loads(text)
    except ValueError as error:
        raise BadInput(f"{option} is not JSON ({error}); give one JSON value") from None


def _follow(out: Output, pending: Pending, wait_sec: float) -> None:
    """Wait at most ``wait_sec`` for the decision and the end together, and print each as it arrives."""
    deadline = time.monotonic() + wait_sec
    with out.working("waiting for the gate"):
        judged = pending.decision(wait_sec)
    if judged.done:
        _say_judged(out, judged)  # type: ignore[arg-type]  # only a handle is not done
        with out.working("waiting for the result"):
            pending.result(max(0.0, deadline - time.monotonic()))


def _say_judged(out: Output, judged: Judged) -> None:
    rules = f" ({', '.join([escape_line(rule) for rule in judged.rules])})" if judged.rules else ""
    again = ", as answered before" if judged.again else ""
    code = f" [{escape_line(judged.code)}]" if judged.code else ""
    out.say(f"{judged.decision}{code}{again}: {escape_line(judged.reason)}{rules}")
    if judged.constraints:
        out.say(f"within {escape_line(output.json_text(judged.constraints))}")
    if judged.permit_id:
        out.say(f"already permitted by the approval of request {escape_line(judged.permit_id)}")
    if judged.break_glass:
        out.say(f"runs without approval during emergency access {escape_line(judged.break_glass)}; it will be reviewed")


def _say_ended(out: Output, ended: Outcome) -> None:
    by = f" by {escape_line(ended.by)}" if ended.by else ""
    why = f": {escape_line(ended.reason)}" if ended.reason else ""
    out.say(f"{ended.outcome}{by}{why}")
    if ended.value is not None:
        out.say(json.dumps(ended.value, ensure_ascii=True, indent=2))


def _answer(out: Output, agent: str, pending: Pending, title: Title | None = None) -> None:
    state, handle, question = pending.state, pending.handle, pending.question()
    decided, over = pending.decision(0.0), pending.result(0.0)  # after the state, so that they are at least as new
    judged: Judged | None = decided if decided.done else None  # type: ignore[assignment]  # only a handle is not done
    ended: Outcome | None = over if over.done else None  # type: ignore[assignment]  # as above
    shown = {"job_id": pending.job_id, "state": state, "decision": judged, "outcome": ended, "question": question}
    out.result({**shown, "handle": handle.text, **({} if title is None else {"title": title})})
    if ended is not None:
        _say_ended(out, ended)
        out.next(f"sluicegate audit job {pending.job_id}")
        raise typer.Exit(output.DONE if ended.succeeded else output.NEGATIVE)
    out.say(f"not ended yet: {state}")
    if question is not None:
        out.say(f"a reviewer asks: {escape_line(question.text, 4_000)}")
        out.next(f"sluicegate job status {pending.job_id} --as {agent} --answer '...'")
    elif judged is not None and judged.request_id:
        out.next(f"sluicegate approvals show {judged.request_id}")
    else:
        out.next(f"sluicegate job status {pending.job_id} --as {agent}")
    raise typer.Exit(output.UNDECIDED)


@app.command()
def status(
    job: JobArgument,
    answer: Annotated[str, Option(metavar="TEXT", help="Answer a reviewer's question.")] = "",
    wait: WaitOption = 0.0,
    who: AsAgent = "",
    as_json: JsonOption = False,
) -> None:
    """Show the state of a job or a workflow run, or answer a reviewer's question about a job.

    Exit code 0: it succeeded, or the answer was accepted. 1: it ended otherwise, or there is no question. 4: it has not
    ended, or the gate has not answered yet.
    """
    out = Output(as_json)
    found = settings()
    run = events_of(found, job, who)
    if run:
        show_run(out, run_id_of(job) or job, run)
        return
    from sluicegate.clients.agent import Agent

    handle = _handle(found, job, who)
    if answer:
        _answer_question(out, found, handle, answer, wait or ANSWER_SEC)
        return
    with out.working("looking up the job"):
        known = _await_known(found, handle, wait)
    if not known:
        _say_unknown(out, handle)
    with Agent(found, handle.agent_id) as client:
        pending = client.resume(handle)
        judged = pending.decision(max(wait, BEHIND_SEC_MAX))
        pending.result(max(wait, BEHIND_SEC_MIN))
        title = pending.title()
        if title is not None:
            out.say(f"title: {escape_line(title.line, 2_000)}")
        if judged.done:
            _say_judged(out, judged)  # type: ignore[arg-type]  # only a handle is not done
        _answer(out, handle.agent_id, pending, title)


def _handle(found: Settings, text: str, agent: str) -> Handle:
    """The handle itself, or one made of a job's id and the agent."""
    from sluicegate.clients.jobs.outcomes import Handle

    try:
        return Handle.parse(text)
    except BadInput:
        return Handle.of_job(speaker(found, "agent", agent), text)


def _say_unknown(out: Output, handle: Handle) -> NoReturn:
    """An agent cannot read intents, so it cannot tell a job that is not judged yet from one that never existed."""
    out.result({"job_id": handle.job_id, "state": "unknown", "decision": None, "outcome": None, "handle": handle.text})
    job, agent = escape_line(handle.job_id), escape_line(handle.agent_id)
    out.say(f"no such job, or not judged yet: {job} of agent {agent}")
    out.next("check the job's id, the agent, and that `sluicegate up` is running")
    raise typer.Exit(output.UNDECIDED)


def _await_known(settings: Settings, handle: Handle, wait_sec: float) -> bool:
    """Whether the log holds any record about the job, now or within ``wait_sec``."""
    from sluicegate.clients.jobs.outcomes import JobFold
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.contract.registry import registry_for
    from sluicegate.streams.kafka.client import POLL_SEC, Tail

    codec, fold = Codec(registry_for(settings.registry_url)), JobFold(handle)
    user, key = f"agent.{handle.agent_id}", handle.agent_id.encode()
    began = time.monotonic()
    with closing(Tail(settings, user, ("job.decisions",), start="beginning", key=key)) as tail:
        while time.monotonic() - began < max(wait_sec, READ_SEC_MAX):
            for record in tail.poll(POLL_SEC):
                event = codec.decode_or_none(record.value) if record.key == key else None
                if event is not None and fold.see(event):
                    return True
            if tail.at_end() and time.monotonic() - began >= wait_sec:
                return False
    return False


def _answer_question(out: Output, found: Settings, handle: Handle, text: str, wait_sec: float) -> None:
    """Answer what a reviewer asks. Exits 1 when there is no question, 4 when the gate has not accepted the answer."""
    from sluicegate.clients.agent import Agent

    with Agent(found, handle.agent_id) as client, out.working("waiting for the gate"):
        pending = client.resume(handle)
        question = pending.question(min(wait_sec, BEHIND_SEC_MAX))
        if question is not None:
            client.answer(question, text)
        taken = question is not None and pending.answered(question, wait_sec)
    out.result({"job_id": handle.job_id, "question": question, "taken": taken})
    if question is None:
        out.say(f"there is no open question about job {escape_line(handle.job_id)}")
        raise typer.Exit(output.NEGATIVE)
    if not taken:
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

    A run is cancelled by an operator or by the agent that started it: open steps are withdrawn, and finished steps are
    undone where the workflow says how. Exit code 1: it is too late. 4: the gate has not answered yet.
    """
    out = Output(as_json)
    found = settings()
    if events_of(found, job, who):
        steer_run(out, found, run_id_of(job) or job, "cancel", who, reason)
        return
    from sluicegate.clients.agent import Agent
    from sluicegate.clients.jobs.outcomes import Handle, NotCancelled

    handle = _handle(found, job, who)
    with Agent(found, handle.agent_id) as client, out.working("waiting for the gate"):
        answer: Outcome | NotCancelled | Handle = client.resume(handle).cancel(reason or None, wait)
    out.result({"job_id": handle.job_id, "answer": answer if answer.done else None})
    if isinstance(answer, NotCancelled):
        out.say(f"not cancelled [{escape_line(answer.code)}]: {escape_line(answer.reason)}")
        raise typer.Exit(output.NEGATIVE)
    if isinstance(answer, Handle):
        out.say(f"the gate has not answered within {wait:g} s; the request to cancel is recorded and will be read")
        raise typer.Exit(output.UNDECIDED)
    _say_ended(out, answer)
    if answer.outcome != "withdrawn":
        raise typer.Exit(output.NEGATIVE)
