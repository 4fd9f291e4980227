"""The handlers with which an operator edits, uploads and downloads the files of their draft.

Nothing here changes the active policy, so a file can be saved even if it has errors. `drafts.py` stores the draft, and
`change_pages.py` publishes it.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from http import HTTPStatus
from typing import Final
from urllib.parse import quote_plus, urlencode

from markupsafe import escape
from starlette.responses import Response

from sluicegate.files.faults import Fault
from sluicegate.policies.authoring.export import build_zip, export_document
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.snapshot.load import Bundle, parse_bundle
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.web.access.middleware import BODY_BYTES_MAX
from sluicegate.web.policy import wording
from sluicegate.web.policy.drafts import Draft, edit_draft, hash_active_file, load_draft
from sluicegate.web.site import ui_text
from sluicegate.web.site.language import _
from sluicegate.web.site.request_context import HttpError, Notice, RequestContext

DRAFT_PATH: Final = "/policy/draft"
NEW_FILE_TEXT: Final = """rules:
  - id: hold-exports
    match:
      topics: ["job.export.*"]
    decision: require_approval
    reason: "An export waits for a person"
"""


def load_user_draft(ctx: RequestContext) -> Draft:
    """Load the draft of the logged-in user."""
    return load_draft(ctx.app_state.publishing.drafts, ctx.me.id)


def collect_draft_files(ctx: RequestContext, draft: Draft) -> dict[str, str]:
    """Return all files of a draft by name: the active ones with the edits applied."""
    active = ctx.policy.bundle
    # The log has no comments. `export_document` keeps them if one of these sources has a file with the same content.
    folder_files = ctx.app_state.publishing.read_policy_folder()
    earlier = {name: edit.text or "" for name, edit in draft.earlier.items()}
    unchanged = {
        name: export_document(active, name, earlier, folder_files)
        for name in active.documents
        if name not in draft.edits
    }
    return {**unchanged, **{name: edit.text for name, edit in draft.edits.items() if edit.text is not None}}


def parse_files(texts: Mapping[str, str]) -> tuple[Bundle | None, tuple[Fault, ...]]:
    """Return the bundle and its warnings, or None and all faults."""
    return _parse_files_cached(tuple(sorted(texts.items())))


@lru_cache(maxsize=4)
def _parse_files_cached(texts: tuple[tuple[str, str], ...]) -> tuple[Bundle | None, tuple[Fault, ...]]:
    try:
        bundle = parse_bundle(dict(texts))
    except PolicyFaults as error:
        return None, tuple(sorted(error.faults, key=lambda fault: fault.severity != "error"))
    return bundle, bundle.warnings


def show_editor(ctx: RequestContext) -> Response:
    """Show the editor for one file, with the draft's faults; without a name, for a new file."""
    name, draft = ctx.query_param("name"), load_user_draft(ctx)
    texts = collect_draft_files(ctx, draft)
    if name and name not in texts:
        raise HttpError(HTTPStatus.NOT_FOUND, _("your draft has no such file; choose one at `/policy/draft`"))
    text = texts.get(name, NEW_FILE_TEXT)
    if len(quote_plus(text.replace("\n", "\r\n"))) > BODY_BYTES_MAX * 3 // 4:  # the form would be too large to submit
        return ctx.redirect(
            DRAFT_PATH,
            Notice(_("This file is too large to edit here. Download it, edit it, and upload it again."), "bad"),
        )
    form = {
        "name": name,
        "base": hash_active_file(ctx.policy.bundle, name),
        "revision": draft.get_revision(name) if name else "",
    }
    return ctx.render("policy_file.html", form=form, text=escape(text), faults=parse_files(texts)[1], wording=wording)


def save_file(ctx: RequestContext) -> Response:
    """Save a file in the draft, even if it has errors. If saving is refused, show the form again with its text.

    The form's `revision` is empty for a new file. Otherwise it shows whether another tab has saved the file meanwhile.
    """
    form = {name: ctx.form_field(name) for name in ("name", "base", "revision")}
    name = form["name"]
    text = ctx.form.get("text", [""])[-1]  # not `form_field`, which would strip the text
    try:
        with edit_draft(ctx.app_state.publishing.drafts, ctx.me.id) as draft:
            if not form["revision"] and (name in draft.edits or name in ctx.policy.bundle.documents):
                raise BadInput(_("there is a file of this name already; choose another name"))
            if form["revision"] not in ("", draft.get_revision(name)):
                form["revision"] = draft.get_revision(name)
                raise BadInput(_("you changed this file in another tab; save again to replace it with the text below"))
            draft.put(name, text, form["base"][:64])
    except SluicegateError as error:
        notice = Notice(ui_text.to_sentence(str(error)), "bad")
        return ctx.render("policy_file.html", status=409, notice=notice, form=form, text=escape(text), faults=())
    if parse_files(collect_draft_files(ctx, draft))[0] is None:
        notice = Notice(_("Saved in your draft, but it has errors."), "bad")
        return ctx.redirect(f"/policy/file?{urlencode({'name': name})}", notice)
    return ctx.redirect(DRAFT_PATH)


def upload_files(ctx: RequestContext) -> Response:
    """Add files to the draft, or replace those of the same names: all of them, or none."""
    files = ctx.uploads
    if not files:
        return ctx.redirect(DRAFT_PATH, Notice(ui_text.to_sentence(_("choose at least one file")), "bad"))
    try:
        with edit_draft(ctx.app_state.publishing.drafts, ctx.me.id) as draft:
            for name, content in files.items():
                draft.put(name, _decode_upload(name, content), hash_active_file(ctx.policy.bundle, name))
    except BadInput as error:
        return ctx.redirect(DRAFT_PATH, Notice(ui_text.to_sentence(str(error)), "bad"))
    return ctx.redirect(DRAFT_PATH)


def _decode_upload(name: str, content: bytes) -> str:
    try:
        return content.decode("utf-8-sig")
    except UnicodeDecodeError:
        raise BadInput(_("`{name}` is not UTF-8; save it as UTF-8", name=name[:200])) from None


def manage_files(ctx: RequestContext) -> Response:
    """Remove a file, undo the edit of a file, discard the whole draft, or restore the edits that were last dropped."""
    with edit_draft(ctx.app_state.publishing.drafts, ctx.me.id) as draft:
        to_remove = ctx.form_field("remove")
        to_undo = ctx.form_field("undo")
        if to_remove in ctx.policy.bundle.documents and to_remove not in draft.edits:
            draft.put(to_remove, None, hash_active_file(ctx.policy.bundle, to_remove))
        elif to_undo in draft.edits:
            draft.earlier = {to_undo: draft.edits.pop(to_undo)}
        elif ctx.form_field("all") == "discard":
            draft.reset()
        elif ctx.form_field("all") == "restore":
            for name, edit in draft.earlier.items():
                if name not in draft.edits:
                    draft.put(name, edit.text, edit.base)
    return ctx.redirect(DRAFT_PATH)


def download_files(ctx: RequestContext) -> Response:
    """Download the active policy's files, or with `of=draft` the draft's, even if they have errors."""
    draft = load_user_draft(ctx)
    if ctx.query_param("of") != "draft":
        return build_zip_response(ctx.policy.bundle, collect_draft_files(ctx, Draft(earlier=draft.earlier)))
    texts = collect_draft_files(ctx, draft)
    return build_zip_response(parse_files(texts)[0], texts)


def make_folder_name(bundle: Bundle | None) -> str:
    """Return the name of a download and its folder. It depends on the content, so that downloads never mix."""
    return f"policy-{'draft' if bundle is None else bundle.snapshot_digest[:6]}"


def build_zip_response(bundle: Bundle | None, texts: Mapping[str, str]) -> Response:
    """Return the files as a zip download."""
    headers = {"content-disposition": f'attachment; filename="{make_folder_name(bundle)}.zip"'}
    return Response(build_zip(make_folder_name(bundle), texts), media_type="application/zip", headers=headers)
