"""Print which gates have accepted a control command, which have refused it, and which have not answered."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

import typer

from sluicegate.admin.commands import REFUSAL_ADVICE
from sluicegate.cli import output
from sluicegate.cli.output import Output
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.clients.operator import CommandResult


def report_result(
    out: Output, result: CommandResult, fields: Mapping[str, Any], success_text: str, changes: Sequence[str] = ()
) -> None:
    """Print the answers, and ``success_text`` if every gate accepted. Exits 1 when one refused or did not answer."""
    out.print_json({**fields, **result_to_dict(result)})
    if print_refusals(out, result):
        out.say(success_text)
        for line in changes:
            out.say(f"    {escape_line(line, 400)}")
    report_acknowledgements(out, result)


def result_to_dict(result: CommandResult) -> dict[str, Any]:
    """Return the gates' answers as fields for --json."""
    return {
        "command_id": result.command_id,
        "acknowledged": result.acknowledged,
        "refused": result.refused,
        "missing": result.missing,
        "waited_sec": result.waited_sec,
        "awaiting_sign_off": result.awaiting,
    }


def print_refusals(out: Output, result: CommandResult) -> bool:
    """Print the gates that refused or did not answer. Return whether all accepted."""
    for name, code in result.refused.items():
        advice = f"; {REFUSAL_ADVICE[code]}" if code in REFUSAL_ADVICE else ""
        out.note(f"error: gate `{escape_line(name)}` refused the command as `{escape_line(code)}`{advice}")
    for name in result.missing:
        out.note(f"error: gate `{escape_line(name)}` did not answer within {result.waited_sec:g} s; see its log")
    return not result.refused and not result.missing


def report_acknowledgements(out: Output, result: CommandResult) -> None:
    """Print how many gates accepted, after `print_refusals`. Exits 1 when one refused or did not answer."""
    if not result.members:
        out.note("no gate is running; the command applies as soon as one starts")
    if result.acknowledged:
        count = len(result.acknowledged)
        out.say(f"acknowledged by {'the gate' if count == 1 else f'{count} gates'} after {result.waited_sec:g} s")
    if result.awaiting:
        out.say("not active yet: people must sign off within 24 h; `sluicegate control show` says who")
    if result.refused or result.missing:
        raise typer.Exit(output.NEGATIVE)
