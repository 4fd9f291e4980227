"""The commands `sluicegate workflow ...`, which start a workflow run, or simulate one without Kafka.

For example:

    sluicegate workflow start refund.requested '{"order": 17}'
    sluicegate workflow simulate refund.yaml --script answers.yaml
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from typer import Argument, Option

from sluicegate.cli import output
from sluicegate.cli.configuration import load_settings, resolve_actor
from sluicegate.cli.jobs.runs import control_run, format_run_id
from sluicegate.cli.options import AsAgent, JsonOption, ReasonOption, WaitOption
from sluicegate.cli.output import Output
from sluicegate.cli.policy.loading import errors_as_json, load_workflow, read_text_file
from sluicegate.schemas.errors import BadInput
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.clients.runs import RunResult

app = typer.Typer(no_args_is_help=True, help="Start workflows, or simulate them without Kafka.")


@app.command()
def start(
    trigger: Annotated[
        str, Argument(metavar="[TRIGGER]", help="The workflow's trigger, such as `refund.requested`.")
    ] = "",
    payload: Annotated[str, Argument(help="The trigger's data as a JSON object.")] = "{}",
    *,
    run_id: Annotated[str, Option("--id", help="The run's id. Default: a generated id.")] = "",
    retry: Annotated[str, Option(metavar="RUN", help="Continue this failed run instead of starting a new run.")] = "",
    step: Annotated[str, Option(help="With --retry: the step to continue from.")] = "",
    reason: ReasonOption = "",
    wait: WaitOption = 55.0,
    who: AsAgent = "",
    as_json: JsonOption = False,
) -> None:
    r"""Start the workflow that has this trigger, and wait until the run ends.

    The exit code is 0 if the run completed, 1 if it was denied, failed or expired, and 4 if it has not ended within
    --wait seconds.

    With --retry and --step, the command continues a failed run and does not wait. The exit code is then 0 if the run
    continues, and 1 if the retry was refused.

    Example:
        sluicegate workflow start support.refund.wanted --as supporter \
          '{"order": {"total_usd": 45}, "customer": {"prior_refunds": 0}}'
    """
    out, settings = Output(as_json), load_settings()
    # Exactly one of a trigger and --retry is required, and --step is given if and only if --retry is.
    if bool(trigger) == bool(retry) or bool(retry) != bool(step):
        raise BadInput("give a trigger to start a workflow, or --retry RUN with --step STEP to continue a failed run")
    if retry:
        control_run(out, settings, retry, "retry", who, reason, step)
        return
    trigger_payload, name = parse_payload(payload), resolve_actor(settings, "agent", who)
    from sluicegate.clients.runs import Runs

    with Runs(settings, name) as runs:
        started_id = runs.begin(trigger, trigger_payload, run_id=run_id)
        out.say(f"started run {escape_line(started_id)} for {escape_line(trigger)} as {escape_line(name)}")
        with out.show_status("waiting for the run to finish"):
            result = runs.result(started_id, wait)
    fields = {"outcome": result.outcome, "refused": result.refused, "reason": result.reason, "value": result.value}
    out.print_json({"run_id": started_id, **fields})
    _report_result(out, result)


def _report_result(out: Output, result: RunResult) -> None:
    reason = f": {escape_line(result.reason)}" if result.reason else ""
    if result.refused is not None:
        out.say(f"refused [{escape_line(result.refused)}]{reason}")
        raise typer.Exit(output.NEGATIVE)
    if result.outcome is None:
        out.say("still running")
        out.suggest(f"sluicegate job status {format_run_id(result.run_id)}")
        raise typer.Exit(output.UNDECIDED)
    out.say(f"{result.outcome}{reason}")
    if result.value is not None:
        out.say(json.dumps(result.value, ensure_ascii=True, indent=2))
    if result.outcome != "completed":
        raise typer.Exit(output.NEGATIVE)


@app.command()
def simulate(
    file: Annotated[
        Path, Argument(help="The workflow's file. Subworkflows are read from the same folder.", show_default=False)
    ],
    script: Annotated[Path | None, Option(metavar="FILE", help="A YAML file with the answer of each step.")] = None,
    payload: Annotated[str, Option(help="The trigger's data as a JSON object.")] = "",
    draw: Annotated[bool, Option("--draw", help="Print a Mermaid flowchart instead of running the workflow.")] = False,
    as_json: JsonOption = False,
) -> None:
    """Run a workflow with scripted answers, or draw it. This needs no Kafka.

    The script maps the name of each step to an answer: `result: {...}`, `verdict: approve`, `verdict: deny`, `fails:
    true` or `silent: true`. Add `after_sec` to delay an answer, and `then` for the answer after an escalation. A list
    gives one answer for each attempt.

    Example:
        sluicegate workflow simulate my-policies/refund.yaml --draw
    """
    from sluicegate.policies.workflows.mermaid import render_mermaid
    from sluicegate.policies.workflows.simulation import ScriptFault, read_script
    from sluicegate.policies.workflows.simulation import simulate as run

    out = Output(as_json)
    with errors_as_json(out):
        if draw == (script is not None):
            raise BadInput("give --script FILE to run the workflow, or --draw to draw it")
        definition = load_workflow(file)
        if script is None:
            chart = render_mermaid(definition)
            out.print_json({"ok": True, "name": definition.name, "mermaid": chart})
            out.say(chart.rstrip("\n"))
            return
        answers = read_script(str(script), read_text_file(script))
        try:
            simulation = run(definition, answers, parse_payload(payload) if payload else None)
        except ScriptFault as error:
            raise BadInput(f"`{script}`: {error}") from None
    out.print_json({"outcome": simulation.outcome, "steps": simulation.steps})
    out.print_table(("at_sec", "step", "event"), [(step.at_sec, step.step, step.event) for step in simulation.steps])
    out.say(f"{escape_line(definition.name)}: {simulation.outcome}")


def parse_payload(text: str) -> dict[str, Any]:
    """Parse a trigger's payload from the command line. Raises BadInput unless it is a JSON object."""
    try:
        payload = json.loads(text)
    except ValueError as error:
        raise BadInput(f"the payload is not JSON ({error}); give one JSON object") from None
    if not isinstance(payload, dict):
        raise BadInput('the payload is not a JSON object; write for example `{"order": 17}`')
    return payload
