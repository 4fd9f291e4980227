"""Prints how the gates have answered a command."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

import typer

from sluicegate.admin.commands import ADVICE
from sluicegate.cli import output
from sluicegate.cli.output import Output
from sluicegate.schemas.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.clients.operator import Obeyed


def finish(out: Output, obeyed: Obeyed, shown: Mapping[str, Any], said: str, changes: Sequence[str] = ()) -> None:
    """Print the answers, and ``said`` if every gate accepted. Exits 1 when one refused or did not answer."""
    out.result({**shown, **obeyed_json(obeyed)})
    if say_refusals(out, obeyed):
        out.say(said)
        for line in changes:
            out.say(f"    {escape_line(line, 400)}")
    report_obeyed(out, obeyed)


def obeyed_json(obeyed: Obeyed) -> dict[str, Any]:
    """The answer of the gates for machines."""
    return {
        "command_id": obeyed.command_id,
        "acknowledged": obeyed.acknowledged,
        "refused": obeyed.refused,
        "missing": obeyed.missing,
        "waited_sec": obeyed.waited_sec,
        "awaiting_sign_off": obeyed.awaiting,
    }


def say_refusals(out: Output, obeyed: Obeyed) -> bool:
    """Print the gates that refused or did not answer; whether all accepted."""
    for name, code in obeyed.refused.items():
        advice = f"; {ADVICE[code]}" if code in ADVICE else ""
        out.note(f"error: gate `{escape_line(name)}` refused the command as `{escape_line(code)}`{advice}")
    for name in obeyed.missing:
        out.note(f"error: gate `{escape_line(name)}` did not answer within {obeyed.waited_sec:g} s; see its log")
    return not obeyed.refused and not obeyed.missing


def report_obeyed(out: Output, obeyed: Obeyed) -> None:
    """Print how many gates accepted, after `say_refusals`. Exits 1 when one refused or did not answer."""
    if not obeyed.members:
        out.note("no gate is running; the command applies as soon as one starts")
    if obeyed.acknowledged:
        count = len(obeyed.acknowledged)
        out.say(f"acknowledged by {'the gate' if count == 1 else f'{count} gates'} after {obeyed.waited_sec:g} s")
    if obeyed.awaiting:
        out.say("not active yet: people must sign off within 24 h; `sluicegate control show` says who")
    if obeyed.refused or obeyed.missing:
        raise typer.Exit(output.NEGATIVE)
