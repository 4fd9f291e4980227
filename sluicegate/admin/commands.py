"""Send a control command, such as a pause or a policy activation, and wait until every gate has answered it."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from sluicegate.admin.reporter import Reporter

if TYPE_CHECKING:
    from sluicegate.clients.operator import CommandResult, Operator
    from sluicegate.streams.settings import Settings


def send_and_wait(
    out: Reporter, settings: Settings, write: Callable[[Operator], str], *, operator: str = "", person: str = ""
) -> CommandResult:
    """Write a command as an operator or a person, and wait until every gate has answered.

    ``write`` returns the command's id. Raises BadInput if their key is not in the run folder.
    """
    from sluicegate.clients.operator import Operator, listen_for_acks

    unopened = Operator(settings, operator, person=person)
    with unopened as client, listen_for_acks(settings) as acks, out.show_status("waiting for every gate"):
        return acks.wait(write(client))


REFUSAL_ADVICE: Final = {
    "too_many_tokens": "see them with `sluicegate agents token NAME --list` and revoke some, or use --replace",
    "stale_previous": "another policy was activated first; see `sluicegate control show` and try again",
    "not_a_dev_tenant": "`sluicegate dev` did not create this tenant, or `up` has run it; use `sluicegate up`",
    "wrong_signer": "this key may not give that command; use the host that ran `sluicegate init`",
    "too_many_stops": "the scope is paused, but its running jobs were not asked to stop; stop a wider scope",
    "bad_digest": "the snapshot does not match its name and digest; publish it again",
    "unusable_active": "this version cannot read the active policy; activate another with the version that can",
    "own_activation": "whoever activates a policy cannot also sign it off, nor can the same key under another name",
    "role_missing": "the person lacks the required role; `sluicegate control show` names the roles",
    "signed_before": "this person, or this key under another name, has already signed off",
}
"""For each code with which a gate refuses a command: the explanation and advice that the user is shown."""
