"""What a draft or a proposal changes and would have done; publishing it, and signing it off."""

from __future__ import annotations

import json
from contextlib import suppress
from http import HTTPStatus
from typing import Any, Final

from starlette.responses import Response

from sluicegate.policies.authoring.export import text_of
from sluicegate.policies.changes.wording import clip
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.snapshot.load import Bundle
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.schemas.files.faults import Fault
from sluicegate.web.index.search import Job, jobs_of
from sluicegate.web.policy import wording
from sluicegate.web.policy.drafts import base_of, changing
from sluicegate.web.policy.editing import folder_of, mine, parsed, texts_of, zipped
from sluicegate.web.policy.rules_page import RULES_MAX, figures, listed
from sluicegate.web.site import words
from sluicegate.web.site.jobs import hidden_jobs
from sluicegate.web.site.language import _
from sluicegate.web.site.publishing import Change, Impact, Outcome, Proposed, Report, Widened
from sluicegate.web.site.visits import Notice, Refusal, Visit

_JOBS: Final = """SELECT (SELECT max(jobs.id) FROM jobs WHERE agent = json_extract(value, '$[0]')
  AND job_id = json_extract(value, '$[1]') AND at_ms <= json_extract(value, '$[2]')) FROM json_each(?) ORDER BY key"""
JOBS_MAX: Final = 10
REASON_CHARS_MAX: Final = 1_000
NOTICE_CHARS_MAX: Final = 700
"""A notice travels in a cookie."""


def draft(visit: Visit, **more: Any) -> Response:
    """An operator's files, their faults, and what publishing them would do."""
    publishing, own, active = visit.world.publishing, mine(visit), visit.policy.bundle
    keyless, change = publishing.keyless("operator", visit.me.id), None
    bundle, faults = parsed(texts_of(visit, own)) if own.edits else (None, ())
    if bundle is not None:
        change, faults = _checked(visit, bundle, faults)
    if change is not None and change.difference:
        # Rules can ask about payloads, so their report is only for somebody who could run the command here.
        more = _beside(visit, change, None if keyless else _impact(visit, change)) | more
    return visit.page(
        "policy_draft.html",
        draft=own,
        files=sorted({*active.documents, *own.edits}),
        overtaken=[name for name, edit in own.edits.items() if edit.base != base_of(active, name)],
        faults=faults,
        change=change,
        keyless=keyless,
        folder=folder_of(bundle),
        proposed=publishing.proposed(),
        reason=visit.field("reason"),
        **{"wording": wording, **more},
    )


def _checked(visit: Visit, bundle: Bundle, warnings: tuple[Fault, ...]) -> tuple[Change | None, tuple[Fault, ...]]:
    try:
        return visit.world.publishing.check(visit.me.id, bundle), warnings
    except PolicyFaults as refused:  # with the keys of this host, two people have the same one
        return None, refused.faults


def proposal(visit: Visit, **more: Any) -> Response:
    """The policy that waits for a sign-off, wherever it was published."""
    proposed, change = visit.world.publishing.proposal(visit.me.id) or (None, None)
    if proposed is not None and change is not None:
        more = _beside(visit, change, _impact(visit, change)) | more
        more |= {"folder": folder_of(change.after), "may_download": _may_download(visit, proposed)}
    keyless, reason = visit.world.publishing.keyless("person", visit.me.id), visit.field("reason")
    return visit.page("policy_proposal.html", proposed=proposed, change=change, keyless=keyless, reason=reason, **more)


def _impact(visit: Visit, change: Change) -> Impact | None:
    return visit.world.publishing.impact(change.after, again=visit.field("impact") == "again")


def _beside(visit: Visit, change: Change, impact: Impact | None) -> dict[str, Any]:
    """The rules that differ, each before and after, and what this person may see of the report."""
    old, new = ({(rule.name, rule.level): rule for rule in listed(each)} for each in (change.before, change.after))
    pairs = [(old.get(key), new.get(key)) for key in {**new, **old} if old.get(key) != new.get(key)]
    found: dict[str, Any] = {}
    if visit.field("shown") not in ("", change.shown):  # a button of the report must not swap what is signed unnoticed
        found["notice"] = Notice(_("This is not the change that you saw before. Read it again."), "bad")
    return found | {
        "pairs": pairs[:RULES_MAX],
        "pairs_left": len(pairs[RULES_MAX:]),
        "impact": impact,
        "widened": _widened(visit, impact.report) if impact and impact.report else [],
        **figures(visit, [before for before, _after in pairs[:RULES_MAX] if before is not None]),
    }


def _widened(visit: Visit, report: Report) -> list[tuple[Widened, Job | None]]:
    """The newest jobs that would pass more easily, first those that a person denied; with their titles if known."""
    try:
        hidden = hidden_jobs(visit)
        seen = [job for job in report.widened[::-1] if (job.agent_id, job.job_id) not in hidden]
        first = sorted(seen, key=lambda job: job.asked != "denied")[:JOBS_MAX]
        rows = visit.world.index.rows(_JOBS, (json.dumps([(job.agent_id, job.job_id, job.at_ms) for job in first]),))
        jobs = jobs_of(visit.world.index, [row[0] for row in rows if row[0] is not None])
        visit.world.titles.name(jobs)
    except Unavailable:
        return []  # they are still counted
    known = {job.id: job for job in jobs}
    return [(job, known.get(row[0])) for job, row in zip(first, rows, strict=True)]


def publish(visit: Visit) -> Response:
    """Publish the draft, if it and the active policy are still the ones that the form showed."""
    own = mine(visit)
    bundle = parsed(texts_of(visit, own))[0]
    try:
        if bundle is None:
            raise BadInput(_("nothing was published: the draft has errors"))
        if not _reason(visit):
            raise BadInput(_("enter a reason; it is recorded with the policy"))
        outcome = visit.world.publishing.publish(visit.me.id, bundle, visit.field("shown"), _reason(visit))
    except SluicegateError as error:
        return draft(visit, **_refused(error))
    # It is published, whatever becomes of the draft.
    with suppress(Unavailable), changing(visit.world.publishing.drafts, visit.me.id) as now:
        if now.edits == own.edits:
            now.close()
    return _done(visit, outcome, _("{name} is proposed. It becomes active once it is signed off.", name=outcome.name))


def sign_off(visit: Visit) -> Response:
    """Sign off the proposal, if it is still the one that the form showed."""
    try:
        outcome = visit.world.publishing.sign_off(visit.me.id, visit.field("shown"), _reason(visit))
    except SluicegateError as error:
        return proposal(visit, **_refused(error))
    return _done(visit, outcome, _("You signed off {name}. It waits for others.", name=outcome.name))


def _reason(visit: Visit) -> str:
    if len(visit.field("reason")) > REASON_CHARS_MAX:
        raise BadInput(_("shorten the reason to {count} characters", count=REASON_CHARS_MAX))
    return visit.field("reason")


def _refused(error: SluicegateError) -> dict[str, Any]:
    status = HTTPStatus.CONFLICT if isinstance(error, BadInput) else HTTPStatus.SERVICE_UNAVAILABLE
    return {"status": status, "notice": Notice(words.sentence(str(error)), "bad")}


def _done(visit: Visit, outcome: Outcome, waits: str) -> Response:
    said = [_("{name} is active.", name=outcome.name) if outcome.active else waits]
    said += map(words.sentence, outcome.warnings)
    if outcome.active:
        said.append(_("Its files belong in the folder of policies, or the next start can bring the old ones back."))
    notice = Notice(clip(" ".join(said), NOTICE_CHARS_MAX), "bad" if outcome.warnings else "good")
    return visit.go("/policy" if outcome.active else "/policy/proposal", notice)


def _may_download(visit: Visit, proposed: Proposed) -> bool:
    return visit.me.may("operate") or visit.me.id in (*proposed.signers, *proposed.signed)


def download(visit: Visit) -> Response:
    """The files of the proposal with the `digest` of the query, without comments: nobody signs those."""
    found = visit.world.publishing.proposal(visit.me.id)
    if found is None or found[0].digest != visit.asked("digest"):
        raise Refusal(HTTPStatus.NOT_FOUND, _("this proposal no longer waits; open `/policy` again"))
    if not _may_download(visit, found[0]):
        raise Refusal(HTTPStatus.FORBIDDEN, _("these files are for operators and for those who sign them off"))
    bundle = found[1].after
    return zipped(bundle, {name: text_of(bundle, name) for name in bundle.documents})
