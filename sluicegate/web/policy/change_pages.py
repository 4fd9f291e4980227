"""Preview, publish and sign off a change of the policy.

    /policy/draft       shows an operator what their draft changes, and what it would have decided about past jobs
    /policy/publish     publishes the draft; if it needs a sign-off, it becomes a *proposal*
    /policy/proposal    shows the same preview for the proposal
    /policy/sign-off    signs the proposal off

Nobody may sign a change that they have not seen. Each form therefore carries the fingerprint of its preview in the
field `shown`, and is refused if the draft, the proposal or the active policy has changed since.
"""

from __future__ import annotations

import json
from contextlib import suppress
from http import HTTPStatus
from typing import Any, Final

from starlette.responses import Response

from sluicegate.files.faults import Fault
from sluicegate.policies.authoring.export import export_document
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.rules.formatting import clip
from sluicegate.policies.snapshot.load import Bundle
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.web.index.search import JobRow, load_jobs
from sluicegate.web.policy import wording
from sluicegate.web.policy.drafts import edit_draft, hash_active_file
from sluicegate.web.policy.editing import (
    build_zip_response,
    collect_draft_files,
    load_user_draft,
    make_folder_name,
    parse_files,
)
from sluicegate.web.policy.rules_page import RULES_MAX, build_rule_context, get_cached_rules
from sluicegate.web.site import ui_text
from sluicegate.web.site.jobs import attach_readable_titles, find_hidden_jobs
from sluicegate.web.site.language import _
from sluicegate.web.site.publishing import (
    ImpactReport,
    LoosenedJob,
    PendingProposal,
    PolicyChange,
    PublishResult,
    ReportStatus,
)
from sluicegate.web.site.request_context import HttpError, Notice, RequestContext

_JOB_ROWS_SQL: Final = """SELECT (SELECT max(jobs.id) FROM jobs WHERE agent = json_extract(value, '$[0]')
  AND job_id = json_extract(value, '$[1]') AND at_ms <= json_extract(value, '$[2]')) FROM json_each(?) ORDER BY key"""
JOBS_MAX: Final = 10
REASON_CHARS_MAX: Final = 1_000
NOTICE_CHARS_MAX: Final = 700
"""The limit is low because a notice is stored in a cookie."""


def draft(ctx: RequestContext, **context: Any) -> Response:
    """Show an operator's files, their faults, and what publishing them would do."""
    publisher = ctx.app_state.publishing
    user_draft = load_user_draft(ctx)
    active = ctx.policy.bundle
    key_error = publisher.explain_missing_key("operator", ctx.me.id)
    change = None
    bundle, faults = parse_files(collect_draft_files(ctx, user_draft)) if user_draft.edits else (None, ())
    if bundle is not None:
        change, faults = _preview_change(ctx, bundle, faults)
    if change is not None and change.difference:
        # An operator without a key here cannot publish the draft, and could not run `sluicegate policy impact` either.
        impact = None if key_error else _get_impact(ctx, change)
        context = _build_comparison_context(ctx, change, impact) | context
    return ctx.render(
        "policy_draft.html",
        draft=user_draft,
        files=sorted({*active.documents, *user_draft.edits}),
        conflicting_files=[
            name for name, edit in user_draft.edits.items() if edit.base != hash_active_file(active, name)
        ],
        faults=faults,
        change=change,
        key_error=key_error,
        folder=make_folder_name(bundle),
        proposed=publisher.get_proposal(),
        reason=ctx.form_field("reason"),
        **{"wording": wording, **context},
    )


def _preview_change(
    ctx: RequestContext, bundle: Bundle, warnings: tuple[Fault, ...]
) -> tuple[PolicyChange | None, tuple[Fault, ...]]:
    try:
        return ctx.app_state.publishing.preview_change(ctx.me.id, bundle), warnings
    except PolicyFaults as error:  # after adding this host's keys, two people share a key
        return None, error.faults


def show_proposal(ctx: RequestContext, **context: Any) -> Response:
    """Show the policy that waits for a sign-off, wherever it was published."""
    proposed, change = ctx.app_state.publishing.preview_proposal(ctx.me.id) or (None, None)
    if proposed is not None and change is not None:
        context = _build_comparison_context(ctx, change, _get_impact(ctx, change)) | context
        context |= {"folder": make_folder_name(change.after), "may_download": _can_download(ctx, proposed)}
    key_error = ctx.app_state.publishing.explain_missing_key("person", ctx.me.id)
    reason = ctx.form_field("reason")
    return ctx.render(
        "policy_proposal.html", proposed=proposed, change=change, key_error=key_error, reason=reason, **context
    )


def _get_impact(ctx: RequestContext, change: PolicyChange) -> ReportStatus[ImpactReport] | None:
    """Return the status of the report, starting it if needed; None if it is not for this user.

    The report quotes no payload, but for a rule about a payload's value it tells which jobs have that value.
    """
    if not ctx.reads_all:
        return None
    return ctx.app_state.publishing.get_impact(change.after, refresh=ctx.form_field("impact") == "again")


def _build_comparison_context(
    ctx: RequestContext, change: PolicyChange, impact: ReportStatus[ImpactReport] | None
) -> dict[str, Any]:
    """Build the context for the changed rules, before and after, and what this user may see of the report."""
    old, new = (
        {(rule.name, rule.level): rule for rule in get_cached_rules(bundle)} for bundle in (change.before, change.after)
    )
    pairs = [(old.get(key), new.get(key)) for key in {**new, **old} if old.get(key) != new.get(key)]
    context: dict[str, Any] = {}
    # The report's buttons reload the page, so warn if the change to be signed is no longer the same.
    if ctx.form_field("shown") not in ("", change.fingerprint):
        context["notice"] = Notice(_("This is not the change that you saw before. Read it again."), "bad")
    return context | {
        "pairs": pairs[:RULES_MAX],
        "pairs_left": len(pairs[RULES_MAX:]),
        "impact": impact,
        "reads_all": ctx.reads_all,
        "widened": _list_loosened_jobs(ctx, impact.report) if impact and impact.report else [],
        **build_rule_context(ctx, [before for before, _after in pairs[:RULES_MAX] if before is not None]),
    }


def _list_loosened_jobs(ctx: RequestContext, report: ImpactReport) -> list[tuple[LoosenedJob, JobRow | None]]:
    """Return up to `JOBS_MAX` jobs that the new policy would judge less strictly, each with its index row if known.

    Jobs that a person denied come first, and within each group the newest.
    """
    try:
        hidden = find_hidden_jobs(ctx)
        visible = [job for job in report.widened[::-1] if (job.agent_id, job.job_id) not in hidden]
        selected = sorted(visible, key=lambda job: job.asked != "denied")[:JOBS_MAX]
        rows = ctx.app_state.index.rows(
            _JOB_ROWS_SQL, (json.dumps([(job.agent_id, job.job_id, job.at_ms) for job in selected]),)
        )
        jobs = load_jobs(ctx.app_state.index, [row[0] for row in rows if row[0] is not None])
        attach_readable_titles(ctx.app_state, ctx.me.id, jobs)
    except Unavailable:
        return []  # the report still shows how many there are
    jobs_by_id = {job.id: job for job in jobs}
    return [(job, jobs_by_id.get(row[0])) for job, row in zip(selected, rows, strict=True)]


def publish(ctx: RequestContext) -> Response:
    """Publish the draft, if it and the active policy are still the ones that the form showed.

    It does not wait for the impact report, because a stricter policy can be urgent.
    """
    user_draft = load_user_draft(ctx)
    bundle = parse_files(collect_draft_files(ctx, user_draft))[0]
    try:
        if bundle is None:
            raise BadInput(_("nothing was published: the draft has errors"))
        if not _read_reason(ctx):
            raise BadInput(_("enter a reason; it is recorded with the policy"))
        result = ctx.app_state.publishing.publish(ctx.me.id, bundle, ctx.form_field("shown"), _read_reason(ctx))
    except SluicegateError as error:
        return draft(ctx, **_build_error_context(error))
    # The policy is already published, even if the draft cannot be saved.
    with suppress(Unavailable), edit_draft(ctx.app_state.publishing.drafts, ctx.me.id) as current_draft:
        if current_draft.edits == user_draft.edits:
            current_draft.reset()
    return _redirect_with_result(
        ctx, result, _("{name} is proposed. It becomes active once it is signed off.", name=result.name)
    )


def sign_off(ctx: RequestContext) -> Response:
    """Sign off the proposal, if it is still the one that the form showed."""
    try:
        result = ctx.app_state.publishing.sign_off(ctx.me.id, ctx.form_field("shown"), _read_reason(ctx))
    except SluicegateError as error:
        return show_proposal(ctx, **_build_error_context(error))
    return _redirect_with_result(
        ctx, result, _("You signed off {name}. It still needs sign-offs from other people.", name=result.name)
    )


def _read_reason(ctx: RequestContext) -> str:
    if len(ctx.form_field("reason")) > REASON_CHARS_MAX:
        raise BadInput(_("shorten the reason to {count} characters", count=REASON_CHARS_MAX))
    return ctx.form_field("reason")


def _build_error_context(error: SluicegateError) -> dict[str, Any]:
    status = HTTPStatus.CONFLICT if isinstance(error, BadInput) else HTTPStatus.SERVICE_UNAVAILABLE
    return {"status": status, "notice": Notice(ui_text.to_sentence(str(error)), "bad")}


def _redirect_with_result(ctx: RequestContext, result: PublishResult, pending_text: str) -> Response:
    sentences = [_("{name} is active.", name=result.name) if result.active else pending_text]
    sentences += map(ui_text.to_sentence, result.warnings)
    if result.active:
        sentences.append(
            _("Copy its files into your policy folder, so that later edits there do not conflict with this change.")
        )
    notice = Notice(clip(" ".join(sentences), NOTICE_CHARS_MAX), "bad" if result.warnings else "good")
    return ctx.redirect("/policy" if result.active else "/policy/proposal", notice)


def _can_download(ctx: RequestContext, proposed: PendingProposal) -> bool:
    return ctx.me.may("operate") or ctx.me.id in (*proposed.signers, *proposed.signed)


def download_proposal(ctx: RequestContext) -> Response:
    """Download the proposal whose `digest` is in the query. Comments are left out, since nobody signs them."""
    preview = ctx.app_state.publishing.preview_proposal(ctx.me.id)
    if preview is None or preview[0].digest != ctx.query_param("digest"):
        raise HttpError(HTTPStatus.NOT_FOUND, _("this proposal is no longer pending; open `/policy` again"))
    if not _can_download(ctx, preview[0]):
        raise HttpError(
            HTTPStatus.FORBIDDEN, _("only operators and the people who can sign off this policy may read these files")
        )
    bundle = preview[1].after
    return build_zip_response(bundle, {name: export_document(bundle, name) for name in bundle.documents})
