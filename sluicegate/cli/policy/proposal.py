"""Print a proposed policy for the people who must sign it off."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from sluicegate.admin.sign_off import describe_sign_offs
from sluicegate.cli.output import Output
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.streams.control.state import ControlState, Proposal

LINE_CHARS_MAX: Final = 400


def print_difference(out: Output, lines: Sequence[str]) -> None:
    """Print the changes, one per line."""
    for line in lines:
        out.say(f"    {escape_line(line, LINE_CHARS_MAX)}")


def print_proposal(out: Output, state: ControlState, proposed: Proposal, difference: Sequence[str]) -> None:
    """Print who proposed a policy and why, what it changes, and who has signed it off.

    The caller must compute ``difference`` from the snapshots. The difference in the proposal's command is only the
    proposer's unverified statement.
    """
    reason = f": {escape_line(proposed.reason)}" if proposed.reason else ", without a reason"
    before = "nothing" if state.active is None else state.active.name
    out.say(f"proposed: {proposed.snapshot.name} instead of {before}, by {escape_line(proposed.by)}{reason}")
    out.say(f"    digest {proposed.snapshot.digest}")
    print_difference(out, difference or ["nothing changes"])
    signed = ", ".join(map(escape_line, proposed.signed)) or "nobody"
    out.say(f"    must sign off: {describe_sign_offs(proposed.needs)}; signed off so far: {signed}")
    out.say(f"    to sign off: sluicegate policy sign-off {proposed.snapshot.name} --as NAME")
