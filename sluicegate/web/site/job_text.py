"""The labels of job states, and the URL of a job."""

from __future__ import annotations

from typing import Final
from urllib.parse import quote, urlencode

from sluicegate.web.index.search import JobRow
from sluicegate.web.site.language import N_, _, ngettext
from sluicegate.web.site.ui_text import format_usd

OUTCOMES: Final = {
    "paused": N_("On hold"),
    "waiting": N_("Waits for a person"),
    "queued": N_("Under way"),
    "succeeded": N_("Succeeded"),
    "failed": N_("Failed"),
    "denied": N_("Denied"),
    "expired": N_("Expired"),
    "withdrawn": N_("Withdrawn"),
    "lapsed": N_("Never started"),
    "unknown": N_("Effect unknown"),
    "refused": N_("Not accepted"),
}
TONES: Final = {
    "queued": "accent",
    **dict.fromkeys(("paused", "waiting", "REQUIRE_APPROVAL"), "wait"),
    **dict.fromkeys(("succeeded", "ALLOW", "ALLOW_WITH_CONSTRAINTS"), "good"),
    **dict.fromkeys(("failed", "denied", "unknown", "refused", "DENY"), "bad"),
}
DECISIONS: Final = {
    "ALLOW": N_("Allowed by policy"),
    "ALLOW_WITH_CONSTRAINTS": N_("Allowed by policy, within limits"),
    "REQUIRE_APPROVAL": N_("Policy asks for approval"),
    "DENY": N_("Denied by policy"),
}
BASIS_LABELS: Final = {
    "policy": N_("Allowed by policy"),
    "observe": N_("Let through in observe mode"),
    "permit": N_("Covered by a permit"),
    "confirmed": N_("Confirmed by the agent's own user"),
    "prompted": N_("Left to the prompt of the agent's own user"),
    "emergency": N_("Let through by emergency access"),
    "timeout": N_("Let through because nobody answered in time"),
    "person": N_("Approved by a person"),
}


def format_key_facts(job: JobRow) -> list[str]:
    """Format the amount and the number of affected people, where the action declares them."""
    texts = [_("Amount unreadable")] if job.amount_unreadable else []
    if job.amount_usd is not None:
        texts.append(format_usd(job.amount_usd))
    if job.affected_users is not None:
        texts.append(ngettext("{count} person", "{count} people", round(job.affected_users)))
    return texts


def build_job_url(job: JobRow, **params: str) -> str:
    """Return the job's URL. The time distinguishes it from the agent's other jobs with the same id."""
    query = urlencode({"agent": job.agent, "at": job.at_ms, **params})
    if job.job_id in (".", "..") or not job.job_id.isprintable():  # these do not survive in a path
        return f"/jobs?job={quote(job.job_id, safe='')}&{query}"
    return f"/jobs/{quote(job.job_id, safe='')}?{query}"
