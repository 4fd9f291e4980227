"""Editing, uploading and downloading the files of a draft."""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from http import HTTPStatus
from typing import Final
from urllib.parse import quote_plus, urlencode

from markupsafe import escape
from starlette.responses import Response

from sluicegate.policies.authoring.export import archive, text_of
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.snapshot.load import Bundle, parse_bundle
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.schemas.files.faults import Fault
from sluicegate.web.access.guard import BODY_BYTES_MAX
from sluicegate.web.policy import wording
from sluicegate.web.policy.drafts import Draft, base_of, changing, draft_of
from sluicegate.web.site import words
from sluicegate.web.site.language import _
from sluicegate.web.site.visits import Notice, Refusal, Visit

DRAFT: Final = "/policy/draft"
NEW: Final = """rules:
  - id: hold-exports
    match:
      topics: ["job.export.*"]
    decision: require_approval
    reason: "An export waits for a person"
"""


def mine(visit: Visit) -> Draft:
    """The draft of whoever is logged in."""
    return draft_of(visit.world.publishing.drafts, visit.me.id)


def texts_of(visit: Visit, draft: Draft) -> dict[str, str]:
    """All files of a draft by name."""
    active, written = visit.policy.bundle, visit.world.publishing.written()
    earlier = {name: edit.text or "" for name, edit in draft.earlier.items()}
    kept = {name: text_of(active, name, earlier, written) for name in active.documents if name not in draft.edits}
    return {**kept, **{name: edit.text for name, edit in draft.edits.items() if edit.text is not None}}


def parsed(texts: Mapping[str, str]) -> tuple[Bundle | None, tuple[Fault, ...]]:
    """The bundle and its warnings, or None and all faults."""
    return _parsed(tuple(sorted(texts.items())))


@lru_cache(maxsize=4)
def _parsed(texts: tuple[tuple[str, str], ...]) -> tuple[Bundle | None, tuple[Fault, ...]]:
    try:
        bundle = parse_bundle(dict(texts))
    except PolicyFaults as refused:
        return None, tuple(sorted(refused.faults, key=lambda fault: fault.severity != "error"))
    return bundle, bundle.warnings


def editor(visit: Visit) -> Response:
    """One file of the draft with the draft's faults; without a name, a new file."""
    name, draft = visit.asked("name"), mine(visit)
    texts = texts_of(visit, draft)
    if name and name not in texts:
        raise Refusal(HTTPStatus.NOT_FOUND, _("your draft has no such file; choose one at `/policy/draft`"))
    text = texts.get(name, NEW)
    if len(quote_plus(text.replace("\n", "\r\n"))) > BODY_BYTES_MAX * 3 // 4:  # it could not be sent back
        return visit.go(DRAFT, Notice(_("This file is too large to edit here. Download it, and upload it."), "bad"))
    form = {"name": name, "base": base_of(visit.policy.bundle, name), "revision": draft.revision(name) if name else ""}
    return visit.page("policy_file.html", form=form, text=escape(text), faults=parsed(texts)[1], wording=wording)


def save(visit: Visit) -> Response:
    """Save a file, also one with errors. If that is refused, the form comes back with its text."""
    form = {name: visit.field(name) for name in ("name", "base", "revision")}
    name, text = form["name"], visit.form.get("text", [""])[-1]
    try:
        with changing(visit.world.publishing.drafts, visit.me.id) as draft:
            if not form["revision"] and (name in draft.edits or name in visit.policy.bundle.documents):
                raise BadInput(_("there is a file of this name already; choose another name"))
            if form["revision"] not in ("", draft.revision(name)):
                form["revision"] = draft.revision(name)
                raise BadInput(_("you changed this file in another tab; save again to replace it with the text below"))
            draft.put(name, text, form["base"][:64])
    except SluicegateError as error:
        notice = Notice(words.sentence(str(error)), "bad")
        return visit.page("policy_file.html", status=409, notice=notice, form=form, text=escape(text), faults=())
    if parsed(texts_of(visit, draft))[0] is None:
        notice = Notice(_("Saved in your draft, but it has errors."), "bad")
        return visit.go(f"/policy/file?{urlencode({'name': name})}", notice)
    return visit.go(DRAFT)


def upload(visit: Visit) -> Response:
    """Add files to the draft, or replace those of the same names: all of them, or none."""
    files = visit.uploads
    if not files:
        return visit.go(DRAFT, Notice(words.sentence(_("choose at least one file")), "bad"))
    try:
        with changing(visit.world.publishing.drafts, visit.me.id) as draft:
            for name, content in files.items():
                draft.put(name, _decoded(name, content), base_of(visit.policy.bundle, name))
    except BadInput as error:
        return visit.go(DRAFT, Notice(words.sentence(str(error)), "bad"))
    return visit.go(DRAFT)


def _decoded(name: str, content: bytes) -> str:
    try:
        return content.decode("utf-8-sig")
    except UnicodeDecodeError:
        raise BadInput(_("`{name}` is not UTF-8; save it as UTF-8", name=name[:200])) from None


def arrange(visit: Visit) -> Response:
    """Remove a file, undo its change, discard the draft, or bring the last one back."""
    with changing(visit.world.publishing.drafts, visit.me.id) as draft:
        if (name := visit.field("remove")) in visit.policy.bundle.documents and name not in draft.edits:
            draft.put(name, None, base_of(visit.policy.bundle, name))
        elif (name := visit.field("undo")) in draft.edits:
            draft.earlier = {name: draft.edits.pop(name)}
        elif visit.field("all") == "discard":
            draft.close()
        elif visit.field("all") == "restore":
            for name, edit in draft.earlier.items():
                if name not in draft.edits:
                    draft.put(name, edit.text, edit.base)
    return visit.go(DRAFT)


def download(visit: Visit) -> Response:
    """The files of the active policy, or with `of=draft` those of the draft, also if they have errors."""
    draft = mine(visit)
    if visit.asked("of") != "draft":
        return zipped(visit.policy.bundle, texts_of(visit, Draft(earlier=draft.earlier)))
    texts = texts_of(visit, draft)
    return zipped(parsed(texts)[0], texts)


def folder_of(bundle: Bundle | None) -> str:
    """The name of a download and its folder. It differs by content, so that no file of an older one is mixed in."""
    return f"policy-{'draft' if bundle is None else bundle.snapshot_digest[:6]}"


def zipped(bundle: Bundle | None, texts: Mapping[str, str]) -> Response:
    """Files to download."""
    headers = {"content-disposition": f'attachment; filename="{folder_of(bundle)}.zip"'}
    return Response(archive(folder_of(bundle), texts), media_type="application/zip", headers=headers)
