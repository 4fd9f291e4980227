"""The web UI's table of routes, and the ASGI application that is built from it.

Each route names its handler and the right that the user needs. For example, only operators can open this page:

    Route(method="GET", path="/control", handler=control_pages.show_control, required_right="operate")

A route without `required_right` needs the right `read`. Only `required_right=None` makes a route work without a login.
The routes of the JSON API are in `pages/json_api.py`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Final
from urllib.parse import urlsplit

from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.middleware import Middleware
from starlette.middleware.gzip import GZipMiddleware
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route as StarletteRoute

from sluicegate.schemas.errors import SluicegateError
from sluicegate.web import login
from sluicegate.web.access.middleware import App, SecurityMiddleware, parse_host_name
from sluicegate.web.jobs import export, job_page, list_page, run_page
from sluicegate.web.live import ChangeFeed
from sluicegate.web.pages import (
    agent_levels,
    agent_pages,
    audit_page,
    board_page,
    control_pages,
    parts_page,
    people_pages,
    permit_pages,
)
from sluicegate.web.pages.json_api import API_ROUTES
from sluicegate.web.phone import settings
from sluicegate.web.policy import change_pages, editing, playground, project_page, rules_page, suggestions
from sluicegate.web.review import action_forms, batch, delivery, queue_page, request_page
from sluicegate.web.site.app_state import AppState, SlackClickHandler
from sluicegate.web.site.language import _
from sluicegate.web.site.rendering import read_static_file
from sluicegate.web.site.request_context import HttpError, RequestContext, Route, make_endpoint, read_body

STATIC_TYPES: Final = {
    ".css": "text/css",
    ".js": "text/javascript",
    ".png": "image/png",
    ".svg": "image/svg+xml",
    ".txt": "text/plain",
}
_GZIP: Final = Middleware(GZipMiddleware, compresslevel=5)
"""Only for static files: the size of a compressed page could leak its form token (BREACH)."""
HTML_ROUTES: Final = (
    Route(method="GET", path="/login", handler=login.show_login, required_right=None),
    Route(method="POST", path="/login", handler=login.log_in, required_right=None),
    Route(method="GET", path=login.OIDC_START_PATH, handler=login.start_oidc_login, required_right=None),
    Route(method="GET", path=login.OIDC_CALLBACK_PATH, handler=login.handle_oidc_callback, required_right=None),
    Route(method="POST", path="/logout", handler=login.log_out, required_right=None),
    Route(method="GET", path="/manifest.json", handler=settings.serve_manifest, required_right=None),
    Route(method="GET", path="/worker.js", handler=settings.serve_service_worker, required_right=None),
    Route(method="GET", path="/settings", handler=settings.show_settings),
    Route(method="POST", path="/settings", handler=settings.save_settings),
    Route(method="POST", path="/settings/zone", handler=settings.save_time_zone, required_right=None),
    Route(method="POST", path="/settings/push", handler=settings.subscribe, required_right="decide"),
    Route(method="GET", path="/parts", handler=parts_page.show_components),
    Route(method="GET", path="/", handler=queue_page.show_queue),
    Route(method="GET", path="/next", handler=queue_page.open_next_request, required_right="decide"),
    Route(method="GET", path="/outbox", handler=delivery.show_outbox),
    Route(
        method="POST",
        path="/outbox/{decision_id}/{word}",
        handler=delivery.handle_outbox_action,
        required_right="decide",
    ),
    Route(method="GET", path="/several", handler=batch.show_batch, required_right="decide"),
    Route(method="POST", path="/several", handler=batch.handle_batch_form, required_right="decide"),
    Route(method="GET", path="/requests/{request_id}", handler=request_page.show_request),
    Route(method="GET", path="/requests/{request_id}/images/{digest}", handler=request_page.serve_image),
    Route(
        method="POST",
        path="/requests/{request_id}/look",
        handler=action_forms.record_view_time,
        required_right="decide",
    ),
    Route(
        method="POST", path="/requests/{request_id}/view", handler=action_forms.show_unmasked, required_right="decide"
    ),
    Route(
        method="POST", path="/requests/{request_id}/changes", handler=action_forms.show_changes, required_right="decide"
    ),
    Route(
        method="POST", path="/requests/{request_id}/{word}", handler=action_forms.handle_action, required_right="decide"
    ),
    Route(method="GET", path="/me", handler=people_pages.show_my_work, required_right="decide"),
    Route(method="POST", path="/me/{word}", handler=people_pages.handle_duty_form, required_right="decide"),
    Route(method="GET", path="/permits", handler=permit_pages.show_permits),
    Route(method="GET", path="/permits/{permit_id}", handler=permit_pages.show_permit),
    Route(
        method="POST", path="/permits/{permit_id}/give", handler=permit_pages.handle_give_form, required_right="decide"
    ),
    Route(
        method="POST",
        path="/permits/{permit_id}/revoke",
        handler=permit_pages.handle_revoke_form,
        required_right="decide",
    ),
    Route(method="GET", path="/jobs", handler=list_page.show_jobs),
    Route(method="GET", path="/jobs.csv", handler=export.export_jobs, required_right="oversee"),
    Route(method="GET", path="/jobs/{job_id:path}", handler=job_page.show_job),
    Route(method="GET", path="/runs/{run_id:path}", handler=run_page.show_run),
    Route(method="GET", path="/board", handler=board_page.show_board, required_right="oversee"),
    Route(method="GET", path="/board/jobs", handler=board_page.show_point_requests, required_right="oversee"),
    Route(method="GET", path="/audit", handler=audit_page.show_audit, required_right="audit"),
    Route(method="GET", path="/audit/report", handler=audit_page.show_report, required_right="audit"),
    Route(method="GET", path="/audit/report.css", handler=audit_page.serve_stylesheet, required_right=None),
    Route(method="GET", path="/agents", handler=agent_pages.show_agents),
    Route(method="GET", path="/agents/{agent_id:path}", handler=agent_pages.show_agent),
    Route(
        method="POST", path="/agents/{agent_id:path}", handler=agent_pages.handle_command_form, required_right="operate"
    ),
    Route(
        method="POST", path="/levels/{agent_id:path}", handler=agent_levels.handle_level_form, required_right="decide"
    ),
    Route(
        method="POST",
        path="/incidents/{agent_id:path}",
        handler=agent_levels.handle_incident_form,
        required_right="decide",
    ),
    Route(method="GET", path="/policy", handler=rules_page.show_rules),
    Route(method="GET", path="/policy/draft", handler=change_pages.draft, required_right="operate"),
    Route(method="POST", path="/policy/draft", handler=change_pages.draft, required_right="operate"),
    Route(method="GET", path="/policy/suggestions", handler=suggestions.show_suggestions, required_right="operate"),
    Route(method="POST", path="/policy/suggestions", handler=suggestions.show_suggestions, required_right="operate"),
    Route(method="POST", path="/policy/suggestions/add", handler=suggestions.add_to_draft, required_right="operate"),
    Route(method="GET", path="/policy/file", handler=editing.show_editor, required_right="operate"),
    Route(method="POST", path="/policy/file", handler=editing.save_file, required_right="operate"),
    Route(method="POST", path="/policy/files", handler=editing.manage_files, required_right="operate"),
    Route(method="GET", path="/policy/files.zip", handler=editing.download_files, required_right="operate"),
    Route(method="POST", path="/policy/upload", handler=editing.upload_files, required_right="operate"),
    Route(method="POST", path="/policy/publish", handler=change_pages.publish, required_right="operate"),
    Route(method="GET", path="/policy/proposal", handler=change_pages.show_proposal),
    Route(method="POST", path="/policy/proposal", handler=change_pages.show_proposal),
    Route(method="GET", path="/policy/proposal.zip", handler=change_pages.download_proposal),
    Route(method="POST", path="/policy/sign-off", handler=change_pages.sign_off, required_right="decide"),
    Route(method="GET", path="/project", handler=project_page.show_project, required_right="operate"),
    Route(method="POST", path="/project/apply", handler=project_page.apply_files, required_right="operate"),
    Route(method="POST", path="/project/tools", handler=project_page.add_tool, required_right="operate"),
    Route(method="GET", path="/control", handler=control_pages.show_control, required_right="operate"),
    Route(method="POST", path="/control", handler=control_pages.handle_command_form, required_right="operate"),
    Route(method="GET", path="/playground", handler=playground.show_playground),
    Route(method="POST", path="/playground", handler=playground.show_playground),
)


async def _serve_static(request: Request) -> Response:
    name = request.path_params["name"]
    content = read_static_file(name)
    if content is None:
        return Response("no such file\n", HTTPStatus.NOT_FOUND, media_type="text/plain")
    media_type = STATIC_TYPES.get(f".{name.rpartition('.')[2]}", "application/octet-stream")
    # Templates put a hash of the content into the query (`rendering.static`), so such a URL can be cached for good.
    headers = {"cache-control": "public, max-age=31536000, immutable"} if request.url.query else {}
    return Response(content, media_type=media_type, headers=headers)


def _make_slack_endpoint(handler: SlackClickHandler) -> Callable[[Request], Awaitable[Response]]:
    """Build the endpoint for Slack clicks. It needs no login: Slack's signature authenticates the body."""

    async def handle_click(request: Request) -> Response:
        try:
            body = await read_body(request)
        except HttpError as error:
            return Response(f"{error}\n", error.status, media_type="text/plain")
        reply = await run_in_threadpool(handler.handle, request.headers, body)
        return Response(status_code=reply.status) if reply.body is None else JSONResponse(reply.body, reply.status)

    return handle_click


def _raise_not_found(ctx: RequestContext) -> Response:
    raise HttpError(HTTPStatus.NOT_FOUND, _("there is no page at this address"))


def make_app(app_state: AppState, changes: ChangeFeed) -> App:
    """Build the ASGI application. It answers requests for a local host name, or for the one in `web_url`."""

    async def stream_events(request: Request) -> Response:
        def check_login() -> None:
            RequestContext(app_state, request, b"").require_right("read")

        try:
            await run_in_threadpool(check_login)
        except SluicegateError as error:
            return Response(f"{error}\n", HTTPStatus.FORBIDDEN, media_type="text/plain")
        return changes.open_stream()

    routes = [
        StarletteRoute(route.path, make_endpoint(app_state, route), methods=[route.method])
        for route in (*HTML_ROUTES, *API_ROUTES)
    ]
    routes += [
        StarletteRoute("/events", stream_events),
        StarletteRoute("/static/{name}", _serve_static, middleware=[_GZIP]),
    ]
    if app_state.slack_clicks is not None:
        routes.append(StarletteRoute("/slack/actions", _make_slack_endpoint(app_state.slack_clicks), methods=["POST"]))
    catch_all = Route(method="GET", path="/{path:path}", handler=_raise_not_found, required_right=None)
    application = Starlette(routes=[*routes, StarletteRoute(catch_all.path, make_endpoint(app_state, catch_all))])
    public_host = parse_host_name(urlsplit(app_state.web_url).netloc)
    return SecurityMiddleware(application, [public_host] if public_host else [])
