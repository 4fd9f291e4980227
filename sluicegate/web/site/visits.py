"""One HTTP request to the page: who sent it, what it says, and whether they may. Every handler gets a `Visit`."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from functools import cached_property
from http import HTTPStatus
from typing import Any, Final, Literal
from urllib.parse import parse_qs, unquote, urlencode

import msgspec
from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import HTMLResponse, JSONResponse, RedirectResponse, Response

from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.web.access.accounts import AT_PROVIDER
from sluicegate.web.access.guard import BODY_BYTES_MAX, LOOPBACK, name_of
from sluicegate.web.access.sessions import Session
from sluicegate.web.site import words
from sluicegate.web.site.language import Reader, _, reader_of, reading
from sluicegate.web.site.people import SAID, Person, Right
from sluicegate.web.site.rendering import render
from sluicegate.web.site.uploads import parts_of
from sluicegate.web.site.world import World

log = logging.getLogger(__name__)
SESSION: Final = "sluicegate"
NOTICE: Final = "sluicegate_notice"
ATTEMPT: Final = "sluicegate_login"
"""The cookie of a browser that is away at the OIDC provider."""
LANGUAGE: Final = "sluicegate_language"
THEME: Final = "sluicegate_theme"
THEMES: Final = ("light", "dark")
ZONE: Final = "sluicegate_zone"
BODY_SEC_MAX: Final = 30.0
FORM_TOKEN: Final = "token"
TOKEN_HEADER: Final = "x-form-token"
FIELDS_MAX: Final = 2_000


class Refusal(SluicegateError):
    """An HTTP request that is refused, with its status."""

    def __init__(self, status: HTTPStatus, message: str) -> None:
        super().__init__(message)
        self.status = status


class Notice(msgspec.Struct, frozen=True):
    """A message at the top of the next page: how the last action went."""

    text: str
    tone: Literal["good", "bad"] = "good"


class Way(msgspec.Struct, frozen=True, kw_only=True):
    """One route. ``right`` is None if no login is needed; ``takes`` and ``gives`` are the types of the JSON bodies."""

    method: Literal["GET", "POST"]
    path: str
    answer: Callable[[Visit], Response]
    right: Right | None = "read"
    about: str = ""
    takes: Any = None
    gives: Any = None


class Visit:
    """One HTTP request, and who sent it."""

    def __init__(self, world: World, request: Request, body: bytes) -> None:
        self.world, self.request, self.body = world, request, body
        self.now_ms = world.clock()
        self.policy = world.policy()
        port = request.url.port  # browsers send cookies to every port of a host: the name keeps two pages apart
        self.cookies = {name: f"{name}_{port}" if port else name for name in (SESSION, NOTICE, ATTEMPT)}
        self.is_api = request.url.path.startswith("/api/")
        self._doubt: Unavailable | None = None
        """Why nobody can tell whether the login is still valid."""
        self.session, self.person = self._who()
        self.is_part = "hx-request" in request.headers and "hx-boosted" not in request.headers
        """Whether a script asks, to renew parts of a page that is open."""
        self.notice = None if self.is_part else self._notice()

    def _who(self) -> tuple[Session | None, Person | None]:
        scheme, _, token = self.request.headers.get("authorization", "").partition(" ")
        if self.is_api and scheme.lower() == "bearer":
            found = self.world.logins.by_token(token.strip(), self.policy.tokens)
            return None, None if found is None else self.policy.by_link(found)
        session = self.world.sessions.read(self.request.cookies.get(self.cookies[SESSION], ""), self.now_ms)
        if session is not None and session.bound == AT_PROVIDER:
            return session, self._at_provider(session)
        if session is None or session.bound != self.policy.tokens.get(session.person, ""):
            return None, None
        return session, self.policy.by_link(session.person)

    def _at_provider(self, session: Session) -> Person | None:
        if self.world.accounts is None or self.policy.oidc is None:
            return None
        try:
            found = self.world.accounts.person(session, self.policy.oidc, self.now_ms)
        except Unavailable as error:
            self._doubt = error
            return None
        self.policy = self.world.policy()  # their groups may have changed just now
        return None if found is None else self.policy.person(found)

    def _notice(self) -> Notice | None:
        content = self.world.sessions.opened("notice", self.request.cookies.get(self.cookies[NOTICE], ""))
        return None if content is None else from_json(content, Notice)

    @property
    def me(self) -> Person:
        """Who is logged in; the route has checked that somebody is."""
        assert self.person is not None, "a page that needs a login was reached without one"
        return self.person

    @cached_property
    def form(self) -> Mapping[str, list[str]]:
        """The fields of the form by name. Raises Refusal if it cannot be read."""
        if self.request.headers.get("content-type", "").partition(";")[0] != "application/x-www-form-urlencoded":
            return self._parts[0]
        try:
            text = self.body.decode().replace("%0D%0A", "%0A")  # browsers send each line break as CR LF
            return parse_qs(text, keep_blank_values=True, strict_parsing=bool(self.body), max_num_fields=FIELDS_MAX)
        except ValueError:
            raise Refusal(HTTPStatus.BAD_REQUEST, _("the form cannot be read; open the page again")) from None

    @property
    def uploads(self) -> Mapping[str, bytes]:
        """The files of the form by their names, which the sender chose. Raises Refusal if it cannot be read."""
        return self._parts[1]

    @cached_property
    def _parts(self) -> tuple[dict[str, list[str]], dict[str, bytes]]:
        if self.person is None:
            return {}, {}  # no form that strangers may send has files
        try:
            return parts_of(self.request.headers.get("content-type", ""), self.body, FIELDS_MAX)
        except ValueError:
            raise Refusal(HTTPStatus.BAD_REQUEST, _("the form cannot be read; open the page again")) from None

    def field(self, name: str) -> str:
        """One field of the form; empty if it is missing."""
        return self.form.get(name, [""])[-1].strip()

    def asked(self, name: str) -> str:
        """One parameter of the query string; empty if it is missing."""
        return self.request.query_params.get(name, "").strip()

    def place(self, name: str) -> str:
        """One parameter of the path."""
        return str(self.request.path_params[name])

    def taken(self, kind: type[Any]) -> Any:
        """The JSON body. Raises Refusal if it does not have this type."""
        try:
            return from_json(self.body or b"{}", kind)
        except msgspec.DecodeError as error:
            raise Refusal(HTTPStatus.UNPROCESSABLE_ENTITY, f"the JSON body is invalid: {error}") from None

    def check(self, right: Right | None) -> None:
        """Raise Refusal if they do not have this right, and Unavailable if their provider does not answer."""
        if right is None:
            return
        if self.person is None:
            raise self._doubt or Refusal(HTTPStatus.UNAUTHORIZED, "log in first")
        if not self.person.may(right):
            raise Refusal(HTTPStatus.FORBIDDEN, _(SAID[right]))
        if self.request.method == "POST" and self.session is not None:
            token = self.request.headers.get(TOKEN_HEADER) or self.field(FORM_TOKEN)
            if not self.world.sessions.fits(self.session, token):
                raise Refusal(HTTPStatus.FORBIDDEN, _("this form is from another login; reload the page and try again"))

    def page(self, template: str, *, status: int = 200, **more: Any) -> HTMLResponse:
        """A page in HTML."""
        token = "" if self.session is None else self.world.sessions.form_token(self.session)
        text = render(
            template,
            me=self.person,
            form_token=token,
            notice=more.pop("notice", self.notice),
            now_ms=self.now_ms,
            here=self.request.url.path,
            policy=self.policy,
            tenant=self.world.tenant,
            theme=theme if (theme := self.request.cookies.get(THEME)) in THEMES else "",
            away=self.world.away() if self.person else (),
            outbox=[
                (each, self.world.desk.find(each.request_ids[0], reader=each.person))
                for each in (self.world.outbox.all(self.person.id) if self.person else ())
            ],
            **more,
        )
        response = HTMLResponse(text, status)
        if self.request.method == "POST":  # the address of a form is no page to reload or to go back to
            response.headers["hx-push-url"] = "false"
        if self.notice is not None:
            response.delete_cookie(self.cookies[NOTICE], path="/")
        return response

    def json(self, found: Any, status: int = 200) -> Response:
        """An answer in JSON."""
        return Response(msgspec.json.encode(found), status, media_type="application/json")

    def go(self, path: str, notice: Notice | None = None) -> Response:
        """Redirect to another page of ours, which shows the notice."""
        response = RedirectResponse(path, HTTPStatus.SEE_OTHER)
        if notice is not None:
            sealed = self.world.sessions.sealed("notice", msgspec.json.encode(notice))
            response.set_cookie(self.cookies[NOTICE], sealed, max_age=60, path="/", httponly=True, samesite="lax")
        return response

    def with_cookie(self, response: Response, name: str, value: str, lasts_sec: int) -> Response:
        """The response with a cookie that no script can read."""
        host = name_of(self.request.headers.get("host", ""))
        secure = self.request.url.scheme == "https" or (
            self.world.web_url.startswith("https:") and host not in LOOPBACK
        )
        response.set_cookie(
            self.cookies.get(name, name), value, lasts_sec, httponly=True, samesite="lax", secure=secure
        )
        return response


def own_path(text: str) -> str:
    """The address if it is on this site, else that of the queue."""
    inside = text.startswith("/") and not text.startswith("//") and "\\" not in text and text.isprintable()
    return text if inside else "/"


async def body_of(request: Request) -> bytes:
    """The body. Raises Refusal as soon as it is larger than a form may be, or takes too long."""
    parts: list[bytes] = []
    size = 0
    try:
        async with asyncio.timeout(BODY_SEC_MAX):
            async for part in request.stream():
                size += len(part)
                if size > BODY_BYTES_MAX:
                    message = f"the request is larger than {BODY_BYTES_MAX} bytes"
                    raise Refusal(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, message)
                parts.append(part)
    except TimeoutError:
        raise Refusal(HTTPStatus.REQUEST_TIMEOUT, "the request took too long; send it again") from None
    return b"".join(parts)


def endpoint(world: World, way: Way) -> Callable[[Request], Awaitable[Response]]:
    """The function that the server calls for a route; blocking work runs in a thread."""

    def answer(request: Request, body: bytes) -> Response:
        with reading(_reader(request)):
            visit = Visit(world, request, body)
            try:
                visit.check(way.right)
                return way.answer(visit)
            except SluicegateError as error:
                return _failed(visit, error)

    async def serve(request: Request) -> Response:
        try:
            return await run_in_threadpool(answer, request, await body_of(request))
        except SluicegateError as error:  # before the login is known: the policy or the body cannot be read
            status = error.status if isinstance(error, Refusal) else HTTPStatus.SERVICE_UNAVAILABLE
            return JSONResponse({"error": str(error)}, status)

    return serve


def _reader(request: Request) -> Reader:
    if request.url.path.startswith("/api/"):
        return Reader()
    chosen, zone = (unquote(request.cookies.get(name, "")) for name in (LANGUAGE, ZONE))
    return reader_of(chosen, request.headers.get("accept-language", ""), zone)


def _unsent(visit: Visit, status: HTTPStatus, error: SluicegateError) -> Response:
    """A form has failed: give back what they typed, and the way to where they were."""
    try:
        typed, names = visit.field("reason") or visit.field("note") or visit.field("text"), visit.form.get("id", [])
    except Refusal:
        typed, names = "", []
    back = words.address([visit.place("request_id")] if "request_id" in visit.request.path_params else names)
    if (path := visit.request.url.path).startswith("/policy/"):
        back = "/policy/proposal" if path.endswith(("/sign-off", "/proposal")) else "/policy/draft"
    return visit.page("unsent.html", status=status, message=str(error), code=int(status), typed=typed, back=back)


def _failed(visit: Visit, error: SluicegateError) -> Response:
    status = HTTPStatus.SERVICE_UNAVAILABLE
    if isinstance(error, Refusal):
        status = error.status
    elif isinstance(error, BadInput):
        status = HTTPStatus.BAD_REQUEST
    if visit.is_api:
        return visit.json({"error": str(error)}, status)
    if visit.request.method == "POST" and visit.request.url.path.startswith(
        ("/requests/", "/several", "/outbox/", "/policy/")
    ):
        return _unsent(visit, status, error)
    if status is HTTPStatus.UNAUTHORIZED:
        back = visit.request.url.path + (f"?{visit.request.url.query}" if visit.request.url.query else "")
        return visit.go(f"/login?{urlencode({'next': own_path(back)})}" if visit.request.method == "GET" else "/login")
    if status is HTTPStatus.SERVICE_UNAVAILABLE:
        log.warning("could not answer `%s`: %s", visit.request.url.path, error)
    return visit.page("fault.html", status=status, message=str(error), code=int(status))
