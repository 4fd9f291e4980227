"""`sluicegate control`: pause, stop and revoke jobs; grant emergency access."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import closing
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from typer import Argument, Option

from sluicegate.admin import commands
from sluicegate.cli import output
from sluicegate.cli.configuration import settings, speaker
from sluicegate.cli.jobs.runs import run_id_of, steer_run
from sluicegate.cli.options import AsOperator, AsPerson, JsonOption, ReasonOption, WaitOption
from sluicegate.cli.output import Output
from sluicegate.cli.policy import acknowledgements as obeying
from sluicegate.clients.handler.stopping import STOP_WITHIN_SEC
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import CommandKind, StopAnswered
from sluicegate.schemas.safe_text import escape_line
from sluicegate.schemas.wording import when
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.control.scopes import glass_scope_fault, scope_fault
from sluicegate.streams.keys.logins import OPERATOR

if TYPE_CHECKING:
    from sluicegate.clients.operator import Operator
    from sluicegate.clients.stops import Answers, Running
    from sluicegate.streams.control.state import ControlState

app = typer.Typer(no_args_is_help=True, help="Pause, stop and revoke jobs, and grant emergency access.")

SCOPES: Final = "`everything`, `agent:ID`, `topic:GLOB`, `tag:TAG` or `job:AGENT/ID`"
ScopeArgument = Annotated[str, Argument(help=f"{SCOPES}.", show_default=False)]
ScopeOrRun = Annotated[str, Argument(help=f"{SCOPES}; or `run:ID`, a workflow run.", show_default=False)]
NOT_UNDONE: Final = "what a job did outside before it stopped is not undone"
NOT_SEEN: Final = "a job that an agent runs itself cannot be stopped, and may not be listed; stop the agent, too"
_UNITS: Final = {"s": 1, "m": 60, "h": 3600}


@app.command()
def show(as_json: JsonOption = False) -> None:
    """Show the active policy, emergency access, pauses, stops, revocations, and a proposed policy."""
    from sluicegate.admin.active_policy import bundle_of, compared, control_state
    from sluicegate.cli.policy.proposal import say_proposal

    out = Output(as_json)
    state, now_ms = control_state(settings()), wall_clock.now_ms()
    proposed = state.proposed
    told = {} if proposed is None else compared(state, bundle_of(proposed.snapshot), proposed.settings)
    out.result(shown_state(state, now_ms, told))
    _say_state(out, state, now_ms)
    if proposed is not None:
        say_proposal(out, state, proposed, told["difference"])
    out.next(f"sluicegate control resume {state.pauses[0]}" if state.pauses else "sluicegate control pause everything")


@app.command()
def pause(
    scope: ScopeOrRun,
    stop: Annotated[bool, Option("--stop-running", help="Also ask workers to stop the jobs that are running.")] = False,
    reason: ReasonOption = "",
    wait: WaitOption = STOP_WITHIN_SEC + 2,
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Hold every job in a scope until it is resumed: none is granted or started.

    Returns once every gate has confirmed. Running jobs continue unless --stop-running is given; then each worker
    answers `stopped`, `already finished`, or `unknown` when the handler did not end in time. What a job has done
    outside is not undone. Exit code 1: a gate did not confirm, or a job may still be running.
    """
    run = run_id_of(scope)
    if run is not None:
        steer_run(Output(as_json), settings(), run, "pause", operator, reason)
    elif stop:
        _stop(scope, reason, wait, operator, as_json)
    else:
        send("pause", scope, reason, operator, as_json, f"paused {escape_line(scope)}")


@app.command()
def resume(
    scope: ScopeOrRun, reason: ReasonOption = "", operator: AsOperator = OPERATOR, as_json: JsonOption = False
) -> None:
    """Let a paused scope continue. Jobs that were held are judged again."""
    from sluicegate.admin.active_policy import control_state

    run = run_id_of(scope)
    if run is not None:
        steer_run(Output(as_json), settings(), run, "resume", operator, reason)
        return
    _check(scope)
    paused = control_state(settings()).pauses
    if scope not in paused:
        known = ", ".join([f"`{escape_line(each)}`" for each in paused]) or "nothing"
        raise BadInput(f"scope `{scope}` is not paused; paused now: {known}")
    send("resume", scope, reason, operator, as_json, f"resumed {escape_line(scope)}", "tail")


@app.command()
def revoke(
    scope: ScopeArgument, reason: ReasonOption = "", operator: AsOperator = OPERATOR, as_json: JsonOption = False
) -> None:
    """Withdraw every grant and approval in a scope so far, and end emergency access there.

    Jobs that have not started never will. Running jobs continue, and new jobs are judged as usual; `pause` holds those.
    """
    said = f"revoked every grant of {escape_line(scope)} so far; running jobs continue"
    send("revoke", scope, reason, operator, as_json, said)


def _stop(scope: str, reason: str, wait_sec: float, operator: str, as_json: bool) -> None:
    from sluicegate.admin.active_policy import control_state
    from sluicegate.clients.operator import Operator, acknowledgements
    from sluicegate.clients.stops import StopWatch

    _check(scope)
    out = Output(as_json)
    found = settings()
    state = control_state(found)
    with (
        closing(StopWatch(found, state.settings.attempt_lease_sec)) as workers,
        Operator(found, operator) as speaking,
        acknowledgements(found) as watching,
    ):
        command_id = speaking.command("stop", scope, reason or None)
        with out.working("waiting for every gate"):
            obeyed = watching.wait(command_id)
        if obeying.say_refusals(out, obeyed):
            out.say(f"paused {escape_line(scope)}")
        with out.working("waiting for the workers"):
            answers = workers.wait(command_id, scope, wait_sec, lambda each: _say_answer(out, each))
    shown = {"answers": answers.answers, "silent": answers.silent, "unclear": answers.unclear}
    note = f"{NOT_UNDONE}; {NOT_SEEN}" if state.first_token_at_ms else NOT_UNDONE
    out.result({"kind": "stop", "scope": scope, **obeying.obeyed_json(obeyed), **shown, "note": note})
    _say_rest(out, answers)
    if state.first_token_at_ms:
        out.say(NOT_SEEN)
    obeying.report_obeyed(out, obeyed)
    out.next(f"sluicegate control resume {scope}")
    if not answers.all_ended:
        raise typer.Exit(output.NEGATIVE)


def _say_answer(out: Output, each: StopAnswered | Running, word: str = "") -> None:
    why = f" ({escape_line(each.detail)})" if isinstance(each, StopAnswered) and each.detail else ""
    word = each.answer.replace("_", " ") if isinstance(each, StopAnswered) else word
    out.say(
        f"{word}: job {escape_line(each.job_id)} of {escape_line(each.agent_id)}, "
        f"worker {escape_line(each.worker_id)}{why}"
    )


def _say_rest(out: Output, answers: Answers) -> None:
    for each in answers.silent:
        _say_answer(out, each, "no answer")
    for each in answers.unclear:
        _say_answer(out, each, "running, perhaps outside the scope")
    if answers.unclear:
        out.say("workers do not report topics and tags; stop such a job by `agent:` or `job:` to be sure")
    if answers.answers or answers.silent:
        out.say(NOT_UNDONE)
    elif not answers.unclear:
        out.say("no worker was running a job")


@app.command("break-glass")
def break_glass(
    scope: ScopeArgument,
    reason: Annotated[str, Option(help="Why. Every report shows it.", show_default=False)],
    last: Annotated[str, Option("--for", metavar="TIME", help="How long, such as `90s`, `30m` or `1h`.")] = "30m",
    person: AsPerson = "",
    as_json: JsonOption = False,
) -> None:
    """Grant emergency access: for a while, jobs in a scope run without waiting for approval.

    Denied jobs stay denied, and every job that ran this way is reviewed afterwards. You need the role that the active
    policy names. A tag counts only where `actions.yaml` sets it, and `job:AGENT/ID` cannot be used. `sluicegate control
    revoke` ends it early.
    """
    from sluicegate.admin.active_policy import control_state

    _check(scope)
    fault = glass_scope_fault(scope)
    if fault is not None:
        raise BadInput(fault)
    if not reason.strip():
        raise BadInput("--reason is empty; say why emergency access is needed")
    found = settings()
    name = speaker(found, "person", person)
    lasts_sec = duration_sec(last)
    _check_glass(control_state(found), name, lasts_sec)
    until_ms = wall_clock.now_ms() + lasts_sec * 1000
    said = f"emergency access to {escape_line(scope)} until {when(until_ms)}; every job that uses it will be reviewed"
    send("break_glass", scope, reason, "", as_json, said, f"control revoke {scope}", person=name, until_ms=until_ms)


def _check_glass(state: ControlState, name: str, lasts_sec: int) -> None:
    """Raise BadInput for what every gate would refuse."""
    from sluicegate.processors.turn.control import snapshot_terms

    terms = None if state.active is None else snapshot_terms(state.active)
    if terms is None or terms.break_glass_role is None:
        raise BadInput("the active policy allows no emergency access; name `break_glass` with a role in bundle.yaml")
    person = terms.persons.get(f"person/{name}")
    if person is None or terms.break_glass_role not in person.roles:
        raise BadInput(f"`{name}` lacks the role `{terms.break_glass_role}`, which emergency access needs")
    if lasts_sec > terms.break_glass_sec_max:
        raise BadInput(f"`{lasts_sec}` seconds are too long; the active policy allows {terms.break_glass_sec_max}")


def duration_sec(text: str) -> int:
    """Seconds of `90s`, `30m` or `1h`. Raises BadInput."""
    found = re.fullmatch(r"([1-9][0-9]{0,6})([smh])", text)
    if found is None:
        raise BadInput(f"`{text}` is not a duration; give a number with s, m or h, such as `30m`")
    return int(found[1]) * _UNITS[found[2]]


def shown_state(state: ControlState, now_ms: int, told: Mapping[str, Any]) -> dict[str, Any]:
    """The control state for JSON. ``told`` is what `compared` finds between the active and a proposed snapshot."""
    proposed = state.proposed
    return {
        "break_glass": [each for each in state.glasses if each.until_ms > now_ms],
        "paused": state.pauses,
        "stops": state.stops,
        "revocations": state.revocations,
        "proposed": None
        if proposed is None
        else {
            "snapshot": proposed.snapshot.name,
            "digest": proposed.snapshot.digest,
            "command_id": proposed.command_id,
            "by": proposed.by,
            "reason": proposed.reason,
            "needs": proposed.needs,
            "signed": proposed.signed,
            "settings": proposed.settings,
            **told,
        },
        "policy_snapshot": None if state.active is None else state.active.name,
        "control_offset": state.offset,
        "settings": state.settings,
    }


def _say_state(out: Output, state: ControlState, now_ms: int) -> None:
    for glass in state.glasses:
        if glass.until_ms > now_ms:
            whose = f"{escape_line(glass.scope)} until {when(glass.until_ms)} by {escape_line(glass.by)}"
            out.say(f"EMERGENCY ACCESS: {whose}: {escape_line(glass.reason)}")
    active = None if state.active is None else state.active.name
    out.say(f"policy {active or 'none'}, control offset {state.offset}")
    for scope in state.pauses:
        out.say(f"paused: {escape_line(scope)}")
    for word, entries in (("stopped", state.stops), ("revoked", state.revocations)):
        for each in entries:
            because = f": {escape_line(each.reason)}" if each.reason else ""
            over = ", resumed since" if word == "stopped" and each.scope not in state.pauses else ""
            out.say(
                f"{word}: {escape_line(each.scope)} at {when(each.appended_at_ms)} "
                f"by {escape_line(each.by)}{over}{because}"
            )


def _check(scope: str) -> None:
    fault = scope_fault(scope)
    if fault is not None:
        raise BadInput(fault)


def send(
    kind: CommandKind,
    scope: str,
    reason: str,
    operator: str,
    as_json: bool,
    said: str,
    follows: str = "control show",
    *,
    person: str = "",
    **more: Any,
) -> None:
    """Send a command and wait until every gate has answered it. Raises BadInput for an unknown scope."""
    _check(scope)
    out = Output(as_json)

    def write(speaking: Operator) -> str:
        return speaking.command(kind, scope, reason or None, **more)

    obeyed = commands.send(out, settings(), write, operator=operator, person=person)
    by = {"by": person} if person else {}
    obeying.finish(out, obeyed, {"kind": kind, "scope": scope, **by, **more}, said)
    out.next(f"sluicegate {follows}")
