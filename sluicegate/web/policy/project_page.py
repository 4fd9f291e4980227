"""The page of a project in `sluicegate dev`, and its two buttons.

    /project          shows the errors of the policy files, the change that waits for a click, and new tools
    /project/apply    publishes the policy files
    /project/tools    adds the proposal for a new tool to the files, and publishes them

As on the other pages about policy, each form carries the fingerprint of what it has shown. A file that changes between
the page and the click is therefore never published unseen.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Final

from starlette.responses import Response

from sluicegate.admin.agents_file import lock_folder
from sluicegate.admin.policy_folder import write_texts
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.web.policy import wording
from sluicegate.web.site import ui_text
from sluicegate.web.site.language import _
from sluicegate.web.site.project import ProjectStatus, is_for_new_tool, list_tool_choices, load_project_status
from sluicegate.web.site.publishing import PublishResult
from sluicegate.web.site.request_context import HttpError, Notice, RequestContext

PROJECT_PATH: Final = "/project"
REQUESTS_MAX: Final = 500
"""How many closed requests are searched for new tools."""


def _require_project(ctx: RequestContext) -> ProjectStatus:
    project = load_project_status(ctx)
    if project is None:
        raise HttpError(HTTPStatus.NOT_FOUND, _("this page exists only in `sluicegate dev`; see `/policy`"))
    return project


def show_project(ctx: RequestContext) -> Response:
    """Show the state of the policy files, and the latest request of each tool that they lack."""
    _require_project(ctx)
    desk = ctx.app_state.desk
    requests = [*desk.closed(reader=ctx.me.id, count_max=REQUESTS_MAX), *desk.requests(reader=ctx.me.id)]
    oldest_first = sorted(requests, key=lambda request: request.created_at_ms)
    latest = {request.topic: request for request in oldest_first if not request.is_withheld}
    new_tools = [request for _topic, request in sorted(latest.items()) if is_for_new_tool(ctx, request)]
    return ctx.render("project.html", new_tools=new_tools, wording=wording)


def apply_files(ctx: RequestContext) -> Response:
    """Publish the policy files, if they are still the ones that the page showed."""
    try:
        bundle = _require_project(ctx).bundle
        if bundle is None:
            raise BadInput(_("nothing was published: the files have errors"))
        result = ctx.app_state.publishing.publish(ctx.me.id, bundle, ctx.form_field("shown"), "`sluicegate dev`")
    except HttpError:
        raise
    except SluicegateError as error:
        return ctx.redirect(PROJECT_PATH, Notice(ui_text.to_sentence(str(error)), "bad"))
    return ctx.redirect(PROJECT_PATH, _describe_result(result, _("{name} is active.", name=result.name)))


def add_tool(ctx: RequestContext) -> Response:
    """Write the proposal that a request's page showed to the policy files, and publish them."""
    folder, request_id = _require_project(ctx).folder, ctx.form_field("request")
    request = ctx.app_state.desk.find(request_id, ctx.app_state.reviewer_for(ctx.me.id).keys, reader=ctx.me.id)
    if request is None:
        raise HttpError(
            HTTPStatus.NOT_FOUND, _("there is no request `{id}`, or it is old; search for its job", id=request_id)
        )
    try:
        with lock_folder(folder):  # the watcher of `dev` must not see the files before they are published
            project = _require_project(ctx)
            choices = list_tool_choices(ctx, project, request)
            choice = next((one for one in choices if one.fingerprint == ctx.form_field("shown")), None)
            if choice is None:
                raise BadInput(_("nothing was added, because the policy or its files have changed meanwhile"))
            write_texts(folder, {name: text for name, text in choice.texts.items() if text != project.texts.get(name)})
            reason = f"add the tool {request.topic}"
            result = ctx.app_state.publishing.publish(ctx.me.id, choice.bundle, choice.fingerprint, reason)
    except SluicegateError as error:
        return ctx.redirect(f"/requests/{request_id}", Notice(ui_text.to_sentence(str(error)), "bad"))
    text = _("{topic} was added to your policy.", topic=request.topic)
    if request.outcome is None:
        text += " " + _("This call still waits for your decision.")
    return ctx.redirect(PROJECT_PATH if request.outcome else f"/requests/{request_id}", _describe_result(result, text))


def _describe_result(result: PublishResult, active_text: str) -> Notice:
    text = active_text
    if not result.active:
        text = _("{name} is proposed. It becomes active once it is signed off.", name=result.name)
    return Notice(" ".join([text, *map(ui_text.to_sentence, result.warnings)]), "bad" if result.warnings else "good")
