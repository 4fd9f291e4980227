"""The table of routes, and the application made from it."""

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
from starlette.responses import Response
from starlette.routing import Route

from sluicegate.schemas.errors import SluicegateError
from sluicegate.web import entrance
from sluicegate.web.access.guard import App, Guard, name_of
from sluicegate.web.jobs import job_page, list_page
from sluicegate.web.live import Changes
from sluicegate.web.pages import agent_pages, board_page, control_pages, parts_page, people_pages
from sluicegate.web.pages.interface import INTERFACE
from sluicegate.web.phone import settings
from sluicegate.web.policy import change_pages, editing, playground, rules_page
from sluicegate.web.review import answering, queue_page, request_page, sending, several
from sluicegate.web.site.language import _
from sluicegate.web.site.rendering import static_file
from sluicegate.web.site.visits import Refusal, Visit, Way, body_of, endpoint
from sluicegate.web.site.world import Clicks, World

STATIC_TYPES: Final = {
    ".css": "text/css",
    ".js": "text/javascript",
    ".png": "image/png",
    ".svg": "image/svg+xml",
    ".txt": "text/plain",
}
_COMPRESSED: Final = Middleware(GZipMiddleware, compresslevel=5)
"""Only for static files: the size of a compressed page could give its form token away (BREACH)."""
PAGES: Final = (
    Way(method="GET", path="/login", answer=entrance.door, right=None),
    Way(method="POST", path="/login", answer=entrance.enter, right=None),
    Way(method="GET", path=entrance.TO_PROVIDER, answer=entrance.to_provider, right=None),
    Way(method="GET", path=entrance.CALLBACK, answer=entrance.from_provider, right=None),
    Way(method="POST", path="/logout", answer=entrance.leave, right=None),
    Way(method="GET", path="/manifest.json", answer=settings.manifest, right=None),
    Way(method="GET", path="/worker.js", answer=settings.worker, right=None),
    Way(method="GET", path="/settings", answer=settings.show),
    Way(method="POST", path="/settings", answer=settings.save),
    Way(method="POST", path="/settings/zone", answer=settings.zone, right=None),
    Way(method="POST", path="/settings/push", answer=settings.subscribe, right="decide"),
    Way(method="GET", path="/parts", answer=parts_page.show),
    Way(method="GET", path="/", answer=queue_page.show),
    Way(method="GET", path="/next", answer=queue_page.onward, right="decide"),
    Way(method="GET", path="/outbox", answer=sending.show),
    Way(method="POST", path="/outbox/{decision_id}/{word}", answer=sending.change, right="decide"),
    Way(method="GET", path="/several", answer=several.show, right="decide"),
    Way(method="POST", path="/several", answer=several.answer, right="decide"),
    Way(method="GET", path="/requests/{request_id}", answer=request_page.show),
    Way(method="GET", path="/requests/{request_id}/images/{digest}", answer=request_page.image),
    Way(method="POST", path="/requests/{request_id}/look", answer=answering.looked, right="decide"),
    Way(method="POST", path="/requests/{request_id}/view", answer=answering.viewed, right="decide"),
    Way(method="POST", path="/requests/{request_id}/{word}", answer=answering.answer, right="decide"),
    Way(method="GET", path="/me", answer=people_pages.mine, right="decide"),
    Way(method="POST", path="/me/{word}", answer=people_pages.duty, right="decide"),
    Way(method="GET", path="/jobs", answer=list_page.show),
    Way(method="GET", path="/jobs/{job_id:path}", answer=job_page.show),
    Way(method="GET", path="/board", answer=board_page.show, right="oversee"),
    Way(method="GET", path="/board/jobs", answer=board_page.behind, right="oversee"),
    Way(method="GET", path="/agents", answer=agent_pages.show_all),
    Way(method="GET", path="/agents/{agent_id:path}", answer=agent_pages.show),
    Way(method="POST", path="/agents/{agent_id:path}", answer=agent_pages.command, right="operate"),
    Way(method="GET", path="/policy", answer=rules_page.show),
    Way(method="GET", path="/policy/draft", answer=change_pages.draft, right="operate"),
    Way(method="POST", path="/policy/draft", answer=change_pages.draft, right="operate"),
    Way(method="GET", path="/policy/file", answer=editing.editor, right="operate"),
    Way(method="POST", path="/policy/file", answer=editing.save, right="operate"),
    Way(method="POST", path="/policy/files", answer=editing.arrange, right="operate"),
    Way(method="GET", path="/policy/files.zip", answer=editing.download, right="operate"),
    Way(method="POST", path="/policy/upload", answer=editing.upload, right="operate"),
    Way(method="POST", path="/policy/publish", answer=change_pages.publish, right="operate"),
    Way(method="GET", path="/policy/proposal", answer=change_pages.proposal),
    Way(method="POST", path="/policy/proposal", answer=change_pages.proposal),
    Way(method="GET", path="/policy/proposal.zip", answer=change_pages.download),
    Way(method="POST", path="/policy/sign-off", answer=change_pages.sign_off, right="decide"),
    Way(method="GET", path="/control", answer=control_pages.show, right="operate"),
    Way(method="POST", path="/control", answer=control_pages.command, right="operate"),
    Way(method="GET", path="/playground", answer=playground.show),
    Way(method="POST", path="/playground", answer=playground.show),
)


async def _static(request: Request) -> Response:
    name = request.path_params["name"]
    content = static_file(name)
    if content is None:
        return Response("no such file\n", HTTPStatus.NOT_FOUND, media_type="text/plain")
    kind = STATIC_TYPES.get(f".{name.rpartition('.')[2]}", "application/octet-stream")
    kept = {"cache-control": "public, max-age=31536000, immutable"} if request.url.query else {}
    return Response(content, media_type=kind, headers=kept)


def _clicks(clicks: Clicks) -> Callable[[Request], Awaitable[Response]]:
    """Slack sends clicks without a login; its signature over the body proves that they are real."""

    async def answer(request: Request) -> Response:
        try:
            body = await body_of(request)
        except Refusal as error:
            return Response(f"{error}\n", error.status, media_type="text/plain")
        reply = await run_in_threadpool(clicks.handle, request.headers, body)
        return Response(reply.text, reply.status, media_type="text/plain")

    return answer


def _nowhere(visit: Visit) -> Response:
    raise Refusal(HTTPStatus.NOT_FOUND, _("there is no page at this address"))


def make_app(world: World, changes: Changes) -> App:
    """The application. It answers requests for a local host name, or for the one in `web_url`."""

    async def events(request: Request) -> Response:
        def check() -> None:
            Visit(world, request, b"").check("read")

        try:
            await run_in_threadpool(check)
        except SluicegateError as error:
            return Response(f"{error}\n", HTTPStatus.FORBIDDEN, media_type="text/plain")
        return changes.response()

    routes = [Route(way.path, endpoint(world, way), methods=[way.method]) for way in (*PAGES, *INTERFACE)]
    routes += [Route("/events", events), Route("/static/{name}", _static, middleware=[_COMPRESSED])]
    if world.clicks is not None:
        routes.append(Route("/slack/actions", _clicks(world.clicks), methods=["POST"]))
    anywhere = Way(method="GET", path="/{path:path}", answer=_nowhere, right=None)
    application = Starlette(routes=[*routes, Route(anywhere.path, endpoint(world, anywhere))])
    return Guard(application, filter(None, [name_of(urlsplit(world.web_url).netloc)]))
