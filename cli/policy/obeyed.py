"""Sends a command to every gate and prints how they answered."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

import typer

from sluicegate.cli.printing import output
from sluicegate.cli.printing.output import Output
from sluicegate.cli.printing.visible import visible

if TYPE_CHECKING:
    from sluicegate.clients.operator import Obeyed, Operator
    from sluicegate.streams.settings import Settings


def send(
    out: Output, found: Settings, write: Callable[[Operator], str], *, operator: str = "", person: str = ""
) -> Obeyed:
    """Write a command as an operator or a person, and wait until every gate has answered.

    ``write`` returns the command's id. Raises BadInput without a key of theirs here.
    """
    from sluicegate.clients.operator import Operator, acknowledgements

    speaks = Operator(found, operator, person=person)
    with speaks as speaking, acknowledgements(found) as watching, out.working("waiting for every gate"):
        return watching.wait(write(speaking))


def finish(out: Output, obeyed: Obeyed, shown: Mapping[str, Any], said: str, changes: Sequence[str] = ()) -> None:
    """Print the answers, and ``said`` if every gate accepted. Exits 1 when one refused or did not answer."""
    out.result({**shown, **obeyed_json(obeyed)})
    if say_refusals(out, obeyed):
        out.say(said)
        for line in changes:
            out.say(f"    {visible(line, 400)}")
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


ADVICE: Final = {
    "stale_previous": "another policy was activated first; see `sluicegate control show` and try again",
    "wrong_signer": "this key may not give that command; use the host that ran `sluicegate init`",
    "too_many_stops": "the scope is paused, but its running jobs were not asked to stop; stop a wider scope",
    "bad_digest": "the snapshot does not match its name and digest; publish it again",
    "unusable_active": "this version cannot read the active policy; activate another with the version that can",
    "own_activation": "whoever activates a policy cannot also sign it off, nor can the same key under another name",
    "role_missing": "the person lacks the required role; `sluicegate control show` names the roles",
    "signed_before": "this person, or this key under another name, has already signed off",
}
"""What a person can do about a refusal, by its code."""


def say_refusals(out: Output, obeyed: Obeyed) -> bool:
    """Print the gates that refused or did not answer; whether all accepted."""
    for name, code in obeyed.refused.items():
        advice = f"; {ADVICE[code]}" if code in ADVICE else ""
        out.note(f"error: gate `{visible(name)}` refused the command as `{visible(code)}`{advice}")
    for name in obeyed.missing:
        out.note(f"error: gate `{visible(name)}` did not answer within {obeyed.waited_sec:g} s; see its log")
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
