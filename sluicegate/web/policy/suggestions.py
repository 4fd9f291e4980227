"""The page of policy changes that past verdicts suggest, such as allowing a call that reviewers always approve.

Each suggestion is shown as a diff. An operator can add it to their draft, and then previews and publishes the draft as
usual. `sluicegate.policies.suggestions` computes the suggestions.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import NamedTuple

from starlette.responses import Response

from sluicegate.policies.authoring.edits import edit_texts
from sluicegate.policies.suggestions.evaluate import Suggestion, SuggestionReport
from sluicegate.policies.suggestions.wording import apply_suggestions, describe_suggestion, format_diff
from sluicegate.processors.reports.impact import ASSUMED_HANDLING_SEC
from sluicegate.schemas.errors import BadInput
from sluicegate.web.policy import wording
from sluicegate.web.policy.drafts import Draft, edit_draft, hash_active_file
from sluicegate.web.policy.editing import DRAFT_PATH, collect_draft_files
from sluicegate.web.site.language import _
from sluicegate.web.site.publishing import ReportStatus
from sluicegate.web.site.request_context import HttpError, Notice, RequestContext


class _ShownSuggestion(NamedTuple):
    id: str
    title: str
    sentences: list[str]
    is_stricter: bool
    diff: str
    error: str


def _get_status(ctx: RequestContext, *, refresh: bool = False) -> ReportStatus[SuggestionReport] | None:
    """Return the status of the report, starting it if needed; None if it is not for this user.

    The report quotes the payloads of all queues, so the user must read all content, and have an operator key here.
    """
    publisher = ctx.app_state.publishing
    if not ctx.reads_all or publisher.explain_missing_key("operator", ctx.me.id):
        return None
    return publisher.get_suggestions(ctx.policy.bundle, refresh=refresh)


def _describe(suggestion: Suggestion, texts: dict[str, str]) -> _ShownSuggestion:
    try:
        diff, error = format_diff(texts, apply_suggestions(texts, [suggestion])), ""
    except BadInput as fault:
        diff, error = "", str(fault)
    title, sentences = describe_suggestion(suggestion, ASSUMED_HANDLING_SEC, _)
    return _ShownSuggestion(suggestion.id, title, sentences, bool(suggestion.objections_met), diff, error)


def show_suggestions(ctx: RequestContext) -> Response:
    """Show each suggestion as a diff of the active files. A POST makes the report again."""
    status = _get_status(ctx, refresh=ctx.form_field("report") == "again")
    texts = collect_draft_files(ctx, Draft())
    suggestions = status.report.suggestions if status and status.report else ()
    shown = [_describe(suggestion, texts) for suggestion in suggestions]
    return ctx.render(
        "policy_suggestions.html", result=status, suggestions=shown, wording=wording, reads_all=ctx.reads_all
    )


def add_to_draft(ctx: RequestContext) -> Response:
    """Apply the edits of one suggestion to the operator's draft. No test cases are added, because a draft has none."""
    status = _get_status(ctx)
    wanted_id = ctx.form_field("id")
    suggestions = status.report.suggestions if status and status.report else ()
    suggestion = next((candidate for candidate in suggestions if candidate.id == wanted_id), None)
    if suggestion is None:
        raise HttpError(HTTPStatus.CONFLICT, _("this suggestion is out of date; open `/policy/suggestions` again"))
    with edit_draft(ctx.app_state.publishing.drafts, ctx.me.id) as draft:
        texts = collect_draft_files(ctx, draft)
        if any(edit.kind == "replace" and edit.file in draft.edits for edit in suggestion.edits):
            # The rule is named by its position, which the draft may have changed.
            raise BadInput(_("your draft has changed this file already; make this change by hand"))
        for name, text in edit_texts(texts, suggestion.edits).items():
            if text != texts.get(name):
                draft.put(name, text, hash_active_file(ctx.policy.bundle, name))
    return ctx.redirect(DRAFT_PATH, Notice(_("Added to your draft. Nothing is published yet.")))
