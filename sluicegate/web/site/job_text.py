"""The labels, colours and URL with which the web UI shows a job, so that every page shows a job in the same way.

    >>> _(OUTCOMES["lapsed"])
    'Never started'
    >>> TONES["denied"]
    'bad'

`N_` only marks a label for translation. Call `_` where the label is shown, to get the reader's language. A new label
needs its German in `sluicegate/web/messages/`. Templates reach this module as `job_text`. The texts about an approval
request are in `ui_text.py`.
"""

from __future__ import annotations

from typing import Final
from urllib.parse import quote, urlencode

from sluicegate.schemas.end_users import NamesUser, get_user
from sluicegate.web.index.search import JobRow
from sluicegate.web.site.language import N_, _, ngettext
from sluicegate.web.site.ui_text import format_usd

OUTCOMES: Final = {
    "paused": N_("On hold"),
    "waiting": N_("Waiting for a person"),
    "queued": N_("In progress"),
    "succeeded": N_("Succeeded"),
    "failed": N_("Failed"),
    "interrupted": N_("Interrupted"),
    "denied": N_("Denied"),
    "expired": N_("Expired"),
    "withdrawn": N_("Withdrawn"),
    "lapsed": N_("Never started"),
    "unknown": N_("Effect unknown"),
    "refused": N_("Not accepted"),
}
"""The label for each value of `JobRow.outcome`."""
TONES: Final = {
    "queued": "accent",
    **dict.fromkeys(("paused", "waiting", "REQUIRE_APPROVAL"), "wait"),
    **dict.fromkeys(("succeeded", "ALLOW", "ALLOW_WITH_CONSTRAINTS"), "good"),
    **dict.fromkeys(("failed", "denied", "unknown", "refused", "DENY"), "bad"),
}
"""The name of the colour for an outcome (lower case) or a decision (upper case). Other outcomes are neutral."""
DECISIONS: Final = {
    "ALLOW": N_("Allowed by policy"),
    "ALLOW_WITH_CONSTRAINTS": N_("Allowed by policy, within limits"),
    "REQUIRE_APPROVAL": N_("Policy asks for approval"),
    "DENY": N_("Denied by policy"),
}
"""The label for each value of `JobRow.decision`."""
BASIS_LABELS: Final = {
    "policy": N_("Allowed by policy"),
    "observe": N_("Let through in observe mode"),
    "permit": N_("Covered by a permit"),
    "user_permit": N_("Covered by an earlier confirmation of the agent's own user"),
    "confirmed": N_("Confirmed by the agent's own user"),
    "prompted": N_("The agent's own user was prompted to confirm"),
    "developer": N_("Confirmed by the agent's own developer"),
    "emergency": N_("Let through by emergency access"),
    "timeout": N_("Let through because nobody answered in time"),
    "model": N_("Approved by a model"),
    "person": N_("Approved by a person"),
}
"""The labels for `JobRow.basis`, which says why the job was allowed to run."""


def format_key_facts(job: JobRow) -> list[str]:
    """Format the amount and the number of affected people, where the action declares them."""
    texts = []
    if job.amount_unreadable:
        texts.append(_("Amount unreadable"))
    if job.amount_usd is not None:
        texts.append(format_usd(job.amount_usd))
    if job.affected_users is not None:
        texts.append(ngettext("{count} person", "{count} people", round(job.affected_users)))
    return texts


def get_user_filter(event: NamesUser) -> str:
    """Return the filter `user` for the conversation of a job or a request; empty unless its user is authenticated."""
    user = get_user(event)
    return (user.id or "") if user.is_authenticated else ""


def build_conversation_url(conversation: str, agent: str, event: NamesUser) -> str:
    """Return the URL of all calls in the conversation of a job or a request."""
    params = {"conversation": conversation, "agent": agent, "user": get_user_filter(event), "sort": "oldest"}
    return "/jobs?" + urlencode({name: text for name, text in params.items() if text})


def build_run_url(run_id: str, at_ms: int) -> str:
    """Return the URL of the workflow run that had this id at a time."""
    return f"/runs/{quote(run_id, safe='')}?at={at_ms}"


def build_job_url(job: JobRow, **params: str) -> str:
    """Return the job's URL. The time distinguishes it from the agent's other jobs with the same id."""
    query = urlencode({"agent": job.agent, "at": job.at_ms, **params})
    # A browser resolves `.` and `..` in a path. Such ids, and ids with unprintable characters, go into the query.
    if job.job_id in (".", "..") or not job.job_id.isprintable():
        return f"/jobs?job={quote(job.job_id, safe='')}&{query}"
    return f"/jobs/{quote(job.job_id, safe='')}?{query}"
