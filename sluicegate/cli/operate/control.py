"""The commands `sluicegate control ...`, with which an operator intervenes while the system runs.

    sluicegate control pause agent:support                   # hold its jobs
    sluicegate control pause agent:support --stop-running    # also stop its running jobs
    sluicegate control resume agent:support
    sluicegate control revoke 'topic:job.deploy.*'           # withdraw the grants and approvals so far

Most commands apply to a *scope*, which selects jobs; `SCOPES` lists the forms. They write to `control.commands`, and
wait until every gate has answered.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import closing
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from msgspec.structs import replace
from typer import Argument, Option

from sluicegate.admin import commands
from sluicegate.cli import output
from sluicegate.cli.configuration import load_settings, resolve_actor
from sluicegate.cli.jobs.runs import control_run, parse_run_id
from sluicegate.cli.log.dead_letters import list_paused_by_gate
from sluicegate.cli.operate.losses import list_and_warn, warn_of_loss
from sluicegate.cli.options import AsOperator, AsPerson, JsonOption, ReasonOption, WaitOption
from sluicegate.cli.output import Output
from sluicegate.cli.policy import acknowledgements
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.schemas.events import CommandKind, StopAnswered
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.control.scopes import find_break_glass_scope_fault, find_scope_fault
from sluicegate.streams.keys.logins import AUDITOR_LOGIN, OPERATOR
from sluicegate.text.formatting import format_time
from sluicegate.text.safe_text import escape_line
from sluicegate.worker.handler.stopping import STOP_WITHIN_SEC

if TYPE_CHECKING:
    from sluicegate.clients.operator import Operator
    from sluicegate.clients.stops import RunningAttempt, StopReport
    from sluicegate.streams.control.state import ControlState
    from sluicegate.streams.settings import Settings

app = typer.Typer(
    no_args_is_help=True, help="Pause, stop and revoke jobs, grant emergency access, and finish an upgrade."
)

SCOPES: Final = "`everything`, `agent:ID`, `topic:GLOB`, `tag:TAG` or `job:AGENT/ID`"
ScopeArgument = Annotated[str, Argument(help=f"The jobs to act on: {SCOPES}.", show_default=False)]
ScopeOrRun = Annotated[
    str, Argument(help=f"The jobs to act on: {SCOPES}. Use `run:ID` for a workflow run.", show_default=False)
]
NOT_UNDONE_NOTE: Final = "changes that a job made before it stopped are not undone"
AGENT_RUN_NOTE: Final = "a job that an agent runs itself cannot be stopped, and may not be listed; stop the agent, too"
_UNITS: Final = {"s": 1, "m": 60, "h": 3600, "d": 86_400}


@app.command()
def show(as_json: JsonOption = False) -> None:
    """Show the active policy, emergency access, pauses, stops, revocations, and a proposed policy.

    The command fails if a running gate has not accepted the same commands as this host.
    """
    from sluicegate.admin.active_policy import compare_with_active, load_control_state, to_bundle
    from sluicegate.admin.gate_agreement import check_gates_agree
    from sluicegate.cli.policy.proposal import print_proposal

    out = Output(as_json)
    state, now_ms = load_control_state(load_settings()), wall_clock.now_ms()
    by_gate = list_paused_by_gate(out, state)
    state = replace(state, pauses=(*dict.fromkeys([*state.pauses, *by_gate]),))
    proposed = state.proposed
    check_gates_agree(out, load_settings(), state)
    comparison = {} if proposed is None else compare_with_active(state, to_bundle(proposed.snapshot), proposed.settings)
    out.print_json(state_to_dict(state, now_ms, comparison))
    _print_state(out, state, now_ms)
    warn_of_loss(out, load_settings(), state.loss)
    for scope, position in by_gate.items():
        out.say(f"the gate itself has paused {escape_line(scope)}; `sluicegate dead-letters {position}` says why")
    if proposed is not None:
        print_proposal(out, state, proposed, comparison["difference"])
    out.suggest(
        f"sluicegate control resume {state.pauses[0]}" if state.pauses else "sluicegate control pause everything"
    )


@app.command()
def pause(
    scope: ScopeOrRun,
    stop: Annotated[bool, Option("--stop-running", help="Also ask workers to stop the jobs that are running.")] = False,
    lost_records: Annotated[
        bool,
        Option(
            "--lost-records",
            help="Report that Kafka was restored to an earlier state. No job that is open now will start.",
        ),
    ] = False,
    reason: ReasonOption = "",
    wait: WaitOption = STOP_WITHIN_SEC + 2,
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Pause a scope, so that none of its jobs is granted or started until you resume it.

    The command returns when every gate has confirmed the pause. Running jobs continue, unless you add --stop-running.
    Each worker then answers `stopped`, `already finished`, or `unknown` if its handler did not exit in time. Stopping a
    job does not undo what the job has already done.

    The exit code is 1 if a gate did not confirm the pause, or if a job may still be running after --stop-running. If
    the active policy does not have the scope's agent, the command still pauses the scope, and then prints a warning.

    Example:
        sluicegate control pause agent:deployer --reason "strange deploys"
        sluicegate control pause everything --stop-running --reason "incident"
    """
    if lost_records:
        if scope != "everything" or stop:
            raise BadInput("--lost-records needs the scope `everything`, and cannot be combined with --stop-running")
        send_scope_command("records_lost", scope, reason, operator, as_json, "paused and revoked everything")
        list_and_warn(Output(as_json), load_settings())
        return
    run = parse_run_id(scope)
    if run is not None:
        control_run(Output(as_json), load_settings(), run, "pause", operator, reason)
        return
    try:
        if stop:
            _stop(scope, reason, wait, operator, as_json)
        else:
            send_scope_command("pause", scope, reason, operator, as_json, f"paused {escape_line(scope)}")
    except typer.Exit:  # the pause is in the log, although a gate or a worker has not confirmed it
        _warn_of_unknown_agent(Output(as_json), scope)
        raise
    _warn_of_unknown_agent(Output(as_json), scope)


def _warn_of_unknown_agent(out: Output, scope: str) -> None:
    """Warn if the active policy lacks the scope's agent. Call this after the pause, which nothing may delay."""
    kind, _, value = scope.partition(":")
    if kind not in ("agent", "job"):
        return
    from sluicegate.admin.active_policy import load_control_state, to_bundle
    from sluicegate.files.faults import find_nearest

    try:
        active = load_control_state(load_settings()).active
        if active is None:
            return
        bundle = to_bundle(active)
    except SluicegateError as error:  # the pause is in force, so the command must not fail
        out.note(f"warning: could not check that the policy has this agent: {escape_line(str(error), 300)}")
        return
    agents = {agent.id for agent in bundle.agents.agents} | {WORKFLOW + name for name in bundle.workflows}
    agent = value
    if kind == "job":
        # The id of a workflow's agent contains a slash, as in `job:workflow/refund/ID`.
        prefix = WORKFLOW if value.startswith(WORKFLOW) else ""
        agent = prefix + value.removeprefix(prefix).partition("/")[0]
    if agent in agents:
        return
    nearest = find_nearest(agent, agents)
    hint = "" if nearest is None else f"; did you mean `{nearest}`?"
    out.note(f"warning: the active policy has no agent `{escape_line(agent)}`{hint}")
    out.note(f"the pause stays in force until you run `sluicegate control resume {escape_line(scope)}`")


@app.command()
def resume(
    scope: ScopeOrRun, reason: ReasonOption = "", operator: AsOperator = OPERATOR, as_json: JsonOption = False
) -> None:
    """Resume a paused scope. The gate judges the jobs that were waiting again.

    Example:
        sluicegate control resume agent:deployer
    """
    from sluicegate.admin.active_policy import load_control_state
    from sluicegate.streams.log.reading import check_not_renumbered

    run = parse_run_id(scope)
    if run is not None:
        control_run(Output(as_json), load_settings(), run, "resume", operator, reason)
        return
    _check_scope(scope)
    check_not_renumbered(load_settings(), AUDITOR_LOGIN)
    state = load_control_state(load_settings())
    paused = state.pauses if scope in state.pauses else (*state.pauses, *list_paused_by_gate(Output(as_json), state))
    if scope not in paused:
        paused_text = ", ".join([f"`{escape_line(paused_scope)}`" for paused_scope in paused]) or "nothing"
        raise BadInput(f"scope `{scope}` is not paused; paused now: {paused_text}")
    send_scope_command("resume", scope, reason, operator, as_json, f"resumed {escape_line(scope)}", "tail")


@app.command()
def revoke(
    scope: ScopeArgument, reason: ReasonOption = "", operator: AsOperator = OPERATOR, as_json: JsonOption = False
) -> None:
    """Revoke all grants and approvals that a scope has received so far, and end its emergency access.

    Jobs that were granted but have not started will never start. Running jobs continue, and new jobs are judged as
    usual. To hold new jobs too, use `control pause`.
    """
    message = f"revoked every grant issued so far for {escape_line(scope)}; running jobs continue"
    send_scope_command("revoke", scope, reason, operator, as_json, message)


@app.command()
def upgrade(reason: ReasonOption = "", operator: AsOperator = OPERATOR, as_json: JsonOption = False) -> None:
    """Finish an upgrade by switching on the decision logic of the installed version. This cannot be undone.

    Run this command once every process runs the new version. From then on, the findings of earlier detector versions no
    longer count. The command refuses while an instance of gate, outputs, desk, workflows or projector runs another
    version. It cannot detect an old worker, agent API or web UI. Such a process stops after the upgrade, and its jobs
    wait.
    """
    from sluicegate.admin.active_policy import load_control_state
    from sluicegate.clients.operator import list_other_builds
    from sluicegate.schemas.versions import DETECTOR_VERSION, LOGIC_VERSION

    settings, out = load_settings(), Output(as_json)
    state = load_control_state(settings)
    state.check_understood()
    fields: dict[str, Any] = {"logic_version": LOGIC_VERSION, "detector_version": DETECTOR_VERSION}
    text = f"the log is at logic {LOGIC_VERSION} and detectors {DETECTOR_VERSION}"
    if not state.can_upgrade:
        out.print_json({"kind": "upgrade", **fields, "command_id": None})
        out.say(f"{text} already")
        return
    others = list(list_other_builds(settings))
    if _is_projector_older(settings):
        others.append("projector")
    if others:
        raise BadInput(
            f"these processes run another version: {escape_line(', '.join(others))}; replace them, "
            "and try again in 20 s"
        )
    send_scope_command("upgrade", "everything", reason, operator, as_json, text, "verify", **fields)


def _is_projector_older(settings: Settings) -> bool:
    """Return whether the projector runs an older logic version.

    Such a projector would copy the new events as unreadable, and leave them out of proofs.
    """
    from sluicegate.clients.auditor import Auditor
    from sluicegate.schemas.versions import LOGIC_VERSION

    try:
        return Auditor(settings).logic_version() < LOGIC_VERSION
    except SluicegateError:  # it does not run, or this host may not ask it
        return False


def _stop(scope: str, reason: str, wait_sec: float, operator: str, as_json: bool) -> None:
    """Pause a scope, ask the workers to stop its running jobs, and print their answers. Exits 1 if any may remain."""
    from sluicegate.admin.active_policy import load_control_state
    from sluicegate.clients.operator import Operator, listen_for_acks
    from sluicegate.clients.stops import StopListener

    _check_scope(scope)
    out = Output(as_json)
    settings = load_settings()
    state = load_control_state(settings)
    with (
        closing(StopListener(settings, state.settings.attempt_lease_sec)) as workers,
        Operator(settings, operator) as client,
        listen_for_acks(settings) as acks,
    ):
        command_id = client.command("stop", scope, reason or None)
        with out.show_status("waiting for every gate"):
            result = acks.wait(command_id)
        if acknowledgements.print_refusals(out, result):
            out.say(f"paused {escape_line(scope)}")
        with out.show_status("waiting for the workers"):
            answers = workers.wait(command_id, scope, wait_sec, lambda answer: _print_stop_answer(out, answer))
    fields = {"answers": answers.answers, "silent": answers.silent, "unclear": answers.unclear}
    # Once a token for the agent API has been issued, agents may be running jobs themselves.
    note = f"{NOT_UNDONE_NOTE}; {AGENT_RUN_NOTE}" if state.first_token_at_ms else NOT_UNDONE_NOTE
    out.print_json({"kind": "stop", "scope": scope, **acknowledgements.result_to_dict(result), **fields, "note": note})
    _print_unanswered(out, answers)
    if state.first_token_at_ms:
        out.say(AGENT_RUN_NOTE)
    acknowledgements.report_acknowledgements(out, result)
    out.suggest(f"sluicegate control resume {scope}")
    if not answers.all_ended:
        raise typer.Exit(output.NEGATIVE)


def _print_stop_answer(out: Output, job: StopAnswered | RunningAttempt, label: str = "") -> None:
    detail = f" ({escape_line(job.detail)})" if isinstance(job, StopAnswered) and job.detail else ""
    label = job.answer.replace("_", " ") if isinstance(job, StopAnswered) else label
    out.say(
        f"{label}: job {escape_line(job.job_id)} of {escape_line(job.agent_id)}, "
        f"worker {escape_line(job.worker_id)}{detail}"
    )


def _print_unanswered(out: Output, answers: StopReport) -> None:
    for attempt in answers.silent:
        _print_stop_answer(out, attempt, "no answer")
    for attempt in answers.unclear:
        _print_stop_answer(out, attempt, "running, perhaps outside the scope")
    if answers.unclear:
        out.say("workers do not report topics and tags; stop such a job by `agent:` or `job:` to be sure")
    if answers.answers or answers.silent:
        out.say(NOT_UNDONE_NOTE)
    elif not answers.unclear:
        out.say("no worker was running a job")


@app.command("break-glass")
def break_glass(
    scope: ScopeArgument,
    reason: Annotated[
        str, Option(help="Why emergency access is needed. Every report shows this text.", show_default=False)
    ],
    last: Annotated[
        str, Option("--for", metavar="TIME", help="How long the access lasts, such as `90s`, `30m` or `1h`.")
    ] = "30m",
    person: AsPerson = "",
    as_json: JsonOption = False,
) -> None:
    """Grant emergency access, so that the jobs in a scope run without approval for a limited time.

    You need the role that `break_glass` names in the active policy. Jobs that the policy denies are still denied, and
    people must review every job that used the access afterwards. `sluicegate control revoke` ends the access early.

    A scope `tag:TAG` covers only jobs that get the tag from `actions.yaml`. You cannot use the scope `job:AGENT/ID`.

    Example:
        sluicegate control break-glass agent:deployer --for 30m --reason "outage" --as ken
    """
    from sluicegate.admin.active_policy import load_control_state

    _check_scope(scope)
    fault = find_break_glass_scope_fault(scope)
    if fault is not None:
        raise BadInput(fault)
    if not reason.strip():
        raise BadInput("--reason is empty; say why emergency access is needed")
    settings = load_settings()
    name = resolve_actor(settings, "person", person)
    lasts_sec = parse_duration_sec(last)
    _check_break_glass(load_control_state(settings), name, lasts_sec)
    until_ms = wall_clock.now_ms() + lasts_sec * 1000
    message = (
        f"emergency access to {escape_line(scope)} until {format_time(until_ms)}; every job that uses it will be "
        "reviewed"
    )
    send_scope_command(
        "break_glass", scope, reason, "", as_json, message, f"control revoke {scope}", person=name, until_ms=until_ms
    )


def _check_break_glass(state: ControlState, name: str, lasts_sec: int) -> None:
    """Raise BadInput if the active policy does not allow this emergency access, since every gate would refuse it."""
    from sluicegate.processors.base.control import load_snapshot_terms

    terms = None if state.active is None else load_snapshot_terms(state.active)
    if terms is None or terms.break_glass_role is None:
        raise BadInput("the active policy allows no emergency access; name `break_glass` with a role in bundle.yaml")
    person = terms.persons.get(f"person/{name}")
    if person is None or terms.break_glass_role not in person.roles:
        raise BadInput(f"`{name}` lacks the role `{terms.break_glass_role}`, which emergency access needs")
    if lasts_sec > terms.break_glass_sec_max:
        raise BadInput(f"`{lasts_sec}` seconds are too long; the active policy allows {terms.break_glass_sec_max}")


def parse_duration_sec(text: str) -> int:
    """Return the seconds of a duration such as `90s`, `30m`, `1h` or `7d`. Raises BadInput.

    >>> parse_duration_sec("30m")
    1800
    """
    match = re.fullmatch(r"([1-9][0-9]{0,6})([smhd])", text)
    if match is None:
        raise BadInput(f"`{text}` is not a duration; give a number with s, m, h or d, such as `30m`")
    return int(match[1]) * _UNITS[match[2]]


def state_to_dict(state: ControlState, now_ms: int, comparison: Mapping[str, Any]) -> dict[str, Any]:
    """Return the control state for --json. ``comparison`` compares the active snapshot with the proposed one."""
    proposed = state.proposed
    proposal: dict[str, Any] | None = None
    if proposed is not None:
        proposal = {
            "snapshot": proposed.snapshot.name,
            "digest": proposed.snapshot.digest,
            "command_id": proposed.command_id,
            "by": proposed.by,
            "reason": proposed.reason,
            "needs": proposed.needs,
            "signed": proposed.signed,
            "settings": proposed.settings,
            **comparison,
        }
    return {
        "break_glass": [access for access in state.break_glass_accesses if access.until_ms > now_ms],
        "paused": state.pauses,
        "stops": state.stops,
        "revocations": state.revocations,
        "proposed": proposal,
        "lost_records": state.loss,
        "policy_snapshot": None if state.active is None else state.active.name,
        "control_offset": state.offset,
        "logic_version": state.logic_version,
        "detector_version_min": state.detector_version_min,
        "key_renewals_ms": state.renewals_ms,
        "settings": state.settings,
    }


def _print_state(out: Output, state: ControlState, now_ms: int) -> None:
    for access in state.break_glass_accesses:
        if access.until_ms > now_ms:
            details = f"{escape_line(access.scope)} until {format_time(access.until_ms)} by {escape_line(access.by)}"
            out.say(f"EMERGENCY ACCESS: {details}: {escape_line(access.reason)}")
    active = None if state.active is None else state.active.name
    out.say(f"policy {active or 'none'}, control offset {state.offset}")
    upgrade_hint = (
        "; `sluicegate control upgrade` switches to the logic and detectors of this version"
        if state.can_upgrade
        else ""
    )
    out.say(f"logic {state.logic_version}, detectors {state.detector_version_min}{upgrade_hint}")
    for scope in state.pauses:
        out.say(f"paused: {escape_line(scope)}")
    for label, entries in (("stopped", state.stops), ("revoked", state.revocations)):
        for entry in entries:
            reason = f": {escape_line(entry.reason)}" if entry.reason else ""
            resumed = ", resumed since" if label == "stopped" and entry.scope not in state.pauses else ""
            out.say(
                f"{label}: {escape_line(entry.scope)} at {format_time(entry.appended_at_ms)} "
                f"by {escape_line(entry.by)}{resumed}{reason}"
            )


def _check_scope(scope: str) -> None:
    fault = find_scope_fault(scope)
    if fault is not None:
        raise BadInput(fault)


def send_scope_command(
    kind: CommandKind,
    scope: str,
    reason: str,
    operator: str,
    as_json: bool,
    success_text: str,
    next_command: str = "control show",
    *,
    person: str = "",
    **fields: Any,
) -> None:
    """Send a command and wait until every gate has answered it. Raises BadInput for an unknown scope."""
    _check_scope(scope)
    out = Output(as_json)

    def write(client: Operator) -> str:
        return client.command(kind, scope, reason or None, **fields)

    result = commands.send_and_wait(out, load_settings(), write, operator=operator, person=person)
    by = {"by": person} if person else {}
    acknowledgements.report_result(out, result, {"kind": kind, "scope": scope, **by, **fields}, success_text)
    out.suggest(f"sluicegate {next_command}")
