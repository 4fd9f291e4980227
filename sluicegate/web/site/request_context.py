"""Authenticate each HTTP request, check the user's right, and call the route's handler.

A handler is a plain function that runs in a thread. It gets a `RequestContext`, which has the user, the form and
helpers to build the response:

    def show_greeting(ctx: RequestContext) -> Response:
        return ctx.render("greeting.html", name=ctx.me.name)

`make_endpoint` wraps every handler, and turns its errors into an error page or JSON. `BadInput` becomes status 400,
`HttpError` has its own status, and any other `SluicegateError` becomes 503.

A browser is logged in only if it sends both the session's cookie and the session's token (`access/sessions.py`). A
program that calls the JSON API sends a personal token instead.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import cache, cached_property
from http import HTTPStatus
from typing import Any, Final, Literal
from urllib.parse import parse_qs, unquote, urlencode

import msgspec
from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import HTMLResponse, JSONResponse, RedirectResponse, Response

from sluicegate.clients.desk.request import Request as DeskRequest
from sluicegate.clients.desk.scores import PersonScore, find_person_score, may_see_all_results
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.web.access import url_token
from sluicegate.web.access.accounts import OIDC_BINDING
from sluicegate.web.access.middleware import BODY_BYTES_MAX, LOOPBACK, parse_host_name
from sluicegate.web.access.sessions import Session
from sluicegate.web.site import ui_text
from sluicegate.web.site.app_state import AppState
from sluicegate.web.site.language import UserLocale, _, choose_locale, use_locale
from sluicegate.web.site.permissions import MISSING_RIGHT_MESSAGES, Person, Right
from sluicegate.web.site.project import load_project_status
from sluicegate.web.site.rendering import render
from sluicegate.web.site.uploads import parse_multipart

log = logging.getLogger(__name__)
SESSION_COOKIE: Final = "sluicegate"
NOTICE_COOKIE: Final = "sluicegate_notice"
LOGIN_COOKIE: Final = "sluicegate_login"
"""Holds a login attempt while the browser is at the OIDC provider."""
LANGUAGE_COOKIE: Final = "sluicegate_language"
THEME_COOKIE: Final = "sluicegate_theme"
THEMES: Final = ("light", "dark")
ZONE_COOKIE: Final = "sluicegate_zone"
NOTICE_SEC_MAX: Final = 60
BODY_SEC_MAX: Final = 30.0
FORM_TOKEN_FIELD: Final = "token"
TOKEN_HEADER: Final = "x-form-token"
FIELDS_MAX: Final = 2_000


class HttpError(SluicegateError):
    """An error that is answered with the given HTTP status."""

    def __init__(self, status: HTTPStatus, message: str) -> None:
        super().__init__(message)
        self.status = status


class Notice(msgspec.Struct, frozen=True):
    """A flash message: the result of the last action, shown at the top of the next page."""

    text: str
    tone: Literal["good", "bad"] = "good"


class Route(msgspec.Struct, frozen=True, kw_only=True):
    """One route. ``required_right`` is None if no login is needed; the two types are those of the JSON bodies."""

    method: Literal["GET", "POST"]
    path: str
    handler: Callable[[RequestContext], Response]
    required_right: Right | None = "read"
    description: str = ""
    request_type: Any = None
    response_type: Any = None


class RequestContext:
    """One HTTP request with its logged-in user, and helpers to build the response."""

    def __init__(self, app_state: AppState, request: Request, body: bytes) -> None:
        self.app_state = app_state
        self.request = request
        self.body = body
        self.now_ms = app_state.clock()
        self.policy = app_state.policy()
        # Browsers send a host's cookies to every port. The port in a cookie's name keeps two web UIs on one host apart.
        port = request.url.port
        self.cookie_names = {
            name: f"{name}_{port}" if port else name for name in (SESSION_COOKIE, NOTICE_COOKIE, LOGIN_COOKIE)
        }
        self.is_api = request.url.path.startswith("/api/")
        self._auth_error: Unavailable | None = None
        """The error that kept the session from being checked, if any."""
        self._cookie_session = app_state.sessions.read(
            request.cookies.get(self.cookie_names[SESSION_COOKIE], ""), self.now_ms
        )
        """The session that the cookie names. It proves nothing without the token: other ports get the cookie, too."""
        self._header_token = request.headers.get(TOKEN_HEADER, "")
        self._url_token: str = request.scope[url_token.SCOPE_KEY]
        self._referer_token = url_token.split_token(request.headers.get("referer", "").partition("?")[2])[1]
        self.session, self.person = self._authenticate()
        self.is_partial = "hx-request" in request.headers and "hx-boosted" not in request.headers
        """Whether this is an htmx request that refreshes parts of an open document."""
        self.notice = None if self.is_partial or self.session is None else self._read_notice()

    def _authenticate(self) -> tuple[Session | None, Person | None]:
        """Return the request's session and its user. A request with a personal token has a user but no session."""
        scheme, _, token = self.request.headers.get("authorization", "").partition(" ")
        if self.is_api and scheme.lower() == "bearer":
            self._cookie_session = None  # a program with its own token needs no form token, whatever its cookies
            person_id = self.app_state.logins.find_by_token(token.strip(), self.policy.tokens)
            person = None if person_id is None else self.policy.find_link_user(person_id)
            return None, person
        session = self._cookie_session
        tokens = (self._header_token, self._url_token, self._referer_token)
        if session is None or not (any(map(self._is_session_token, tokens)) or self._has_form_token()):
            return None, None
        if session.bound == OIDC_BINDING:
            return session, self._authenticate_oidc(session)
        if session.bound != self.policy.tokens.get(session.person, ""):  # their personal token has changed
            return None, None
        return session, self.policy.find_link_user(session.person)

    def _is_session_token(self, token: str) -> bool:
        session = self._cookie_session
        return session is not None and self.app_state.sessions.is_valid_form_token(session, token)

    def _has_form_token(self) -> bool:
        with suppress(HttpError):  # a form that cannot be read has no token
            return self.request.method == "POST" and self._is_session_token(self.form_field(FORM_TOKEN_FIELD))
        return False

    @property
    def _is_page_load(self) -> bool:
        return "text/html" in self.request.headers.get("accept", "") and not self._header_token

    @property
    def can_resume(self) -> bool:
        """Whether a browser is loading a page with the session's cookie, and has not yet tried its stored token.

        This happens after following a bookmark, for example. The browser then gets `resume.html` instead of the login
        form.
        """
        is_first_try = self.request.method == "GET" and self._is_page_load and not self._url_token
        return is_first_try and self.session is None and self._cookie_session is not None

    @property
    def local_url(self) -> str:
        """The path and query of the request, without the token."""
        path = self.request.scope["raw_path"].decode("latin-1").partition("?")[0]
        query = self.request.scope["query_string"].decode("latin-1")
        return to_local_path(f"{path}?{query}" if query else path)

    def keep_token_in_address(self) -> Response | None:
        """Redirect to the same page with the token in its address, if only the Referer has the token; else None.

        Without JavaScript the address is the only place for the token. Links do not contain it, so each page
        passes it to the next page in the Referer header.
        """
        if self._is_page_load and not self._url_token and self._is_session_token(self._referer_token):
            url = url_token.add_token(self.local_url, self._referer_token)
            return RedirectResponse(url, HTTPStatus.TEMPORARY_REDIRECT)
        return None

    def _authenticate_oidc(self, session: Session) -> Person | None:
        if self.app_state.accounts is None or self.policy.oidc is None:
            return None
        try:
            person_id = self.app_state.accounts.find_person(session, self.policy.oidc, self.now_ms)
        except Unavailable as error:
            self._auth_error = error
            return None
        self.policy = self.app_state.policy()  # their groups may have changed just now
        return None if person_id is None else self.policy.find_person(person_id)

    def _read_notice(self) -> Notice | None:
        content = self.app_state.sessions.unseal(
            "notice", self.request.cookies.get(self.cookie_names[NOTICE_COOKIE], "")
        )
        return None if content is None else from_json(content, Notice)

    @property
    def me(self) -> Person:
        """The logged-in user; the route has already checked that there is one."""
        assert self.person is not None, "a page that needs a login was reached without one"
        return self.person

    @property
    def is_probed(self) -> bool:
        """Whether the user can get probes. After they are turned off, some may still be in the queue."""
        if self.person is None or not self.person.may("decide"):
            return False
        return self.policy.desk.probes.rate > 0 or bool(self.app_state.desk.possible_probes(self.person.id))

    @property
    def reads_all(self) -> bool:
        """Whether the user may read the content of all jobs."""
        return self.app_state.build_access(self.me.id).reads_all

    @property
    def sees_all_results(self) -> bool:
        """Whether the user may see how each colleague did on probes."""
        return may_see_all_results(self.policy.desk, self.me.id)

    def find_own_score(self) -> PersonScore | None:
        """Return how the user did on probes; None unless `is_probed`. While probes are off, a flag has no effect."""
        if not self.is_probed:
            return None
        score = find_person_score(self.app_state.desk.scores(), self.me.id)
        return score if self.policy.desk.probes.rate else msgspec.structs.replace(score, is_flagged=False)

    def _find_own_probe(self, request_id: str) -> DeskRequest | None:
        """Return a probe that the user has decided. It is decrypted each time, so that an erasure takes effect."""
        with suppress(SluicegateError):
            return self.app_state.desk.find(request_id, self.app_state.reviewer_for(self.me.id).keys, reader=self.me.id)
        return None

    @cached_property
    def form(self) -> Mapping[str, list[str]]:
        """The fields of the form by name. Raises HttpError if it cannot be read."""
        if self.request.headers.get("content-type", "").partition(";")[0] != "application/x-www-form-urlencoded":
            return self._multipart[0]
        try:
            text = self.body.decode().replace("%0D%0A", "%0A")  # browsers send each line break as CR LF
            return parse_qs(text, keep_blank_values=True, strict_parsing=bool(self.body), max_num_fields=FIELDS_MAX)
        except ValueError:
            raise HttpError(HTTPStatus.BAD_REQUEST, _("the form cannot be read; open the page again")) from None

    @property
    def uploads(self) -> Mapping[str, bytes]:
        """The uploaded files by their client-chosen names. Raises HttpError if the form cannot be read."""
        return self._multipart[1]

    @cached_property
    def _multipart(self) -> tuple[dict[str, list[str]], dict[str, bytes]]:
        if self._cookie_session is None:
            return {}, {}  # no form that works without a login has files
        try:
            return parse_multipart(self.request.headers.get("content-type", ""), self.body, FIELDS_MAX)
        except ValueError:
            raise HttpError(HTTPStatus.BAD_REQUEST, _("the form cannot be read; open the page again")) from None

    def form_field(self, name: str) -> str:
        """Return a form field, stripped; empty if it is missing."""
        return self.form.get(name, [""])[-1].strip()

    def query_param(self, name: str) -> str:
        """Return a query parameter, stripped; empty if it is missing."""
        return self.request.query_params.get(name, "").strip()

    def path_param(self, name: str) -> str:
        """Return a path parameter."""
        return str(self.request.path_params[name])

    def parse_json(self, body_type: type[Any]) -> Any:
        """Decode the JSON body. Raises HttpError if it does not match the type."""
        try:
            return from_json(self.body or b"{}", body_type)
        except msgspec.DecodeError as error:
            raise HttpError(HTTPStatus.UNPROCESSABLE_ENTITY, f"the JSON body is invalid: {error}") from None

    def require_right(self, right: Right | None) -> None:
        """Raise HttpError without this right or a valid form token; Unavailable if the OIDC provider is down."""
        if right is None:
            return
        if self.request.method == "POST" and self._cookie_session is not None:
            self._require_form_token()
        if self.person is None:
            raise self._auth_error or HttpError(HTTPStatus.UNAUTHORIZED, "log in first")
        if not self.person.may(right):
            raise HttpError(HTTPStatus.FORBIDDEN, _(MISSING_RIGHT_MESSAGES[right]))

    def _require_form_token(self) -> None:
        if not self._is_session_token(self._header_token or self.form_field(FORM_TOKEN_FIELD)):
            raise HttpError(
                HTTPStatus.FORBIDDEN, _("this form belongs to a different login session; reload the page and try again")
            )

    def render(self, template: str, *, status: int = 200, **context: Any) -> HTMLResponse:
        """Render a template with the context that all templates share."""
        token = "" if self.session is None else self.app_state.sessions.make_form_token(self.session)
        theme = self.request.cookies.get(THEME_COOKIE)
        html = render(
            template,
            me=self.person,
            form_token=token,
            make_draft_secret=self._make_draft_secret,
            notice=context.pop("notice", self.notice),
            now_ms=self.now_ms,
            current_path=self.request.url.path,
            policy=self.policy,
            project=load_project_status(self),
            tenant=self.app_state.tenant,
            theme=theme if theme in THEMES else "",
            down_services=self.app_state.get_down_services() if self.person else (),
            own_score=cache(self.find_own_score),  # an error page must not need the desk
            find_own_probe=self._find_own_probe,
            outbox=[
                (entry, self.app_state.desk.find(entry.request_ids[0], reader=entry.person))
                for entry in (self.app_state.outbox.list_entries(self.person.id) if self.person else ())
            ],
            **context,
        )
        response = HTMLResponse(html, status)
        if self.request.method == "POST":  # a form's URL cannot be reloaded or linked back to
            response.headers["hx-push-url"] = "false"
        if self.notice is not None:
            response.delete_cookie(self.cookie_names[NOTICE_COOKIE], path="/")
        return response

    def _make_draft_secret(self, payload: str = "") -> str:
        """Return the key, in hex, with which the browser encrypts this user's drafts about a payload.

        The key derives from the payload, so the web UI cannot make it again after the job was erased.
        """
        return self.app_state.sessions.compute_mac("draft", f"{self.me.id}\0{payload}".encode())

    def json(self, value: Any, status: int = 200) -> Response:
        """Build a JSON response."""
        return Response(msgspec.json.encode(value), status, media_type="application/json")

    def redirect(self, path: str, notice: Notice | None = None) -> Response:
        """Redirect to a path of the web UI; the notice is shown there."""
        if self.session is not None and not self._header_token:  # a script sends its header again by itself
            path = url_token.add_token(to_local_path(path), self.app_state.sessions.make_form_token(self.session))
        response = RedirectResponse(path, HTTPStatus.SEE_OTHER)
        if notice is not None:
            cookie = self.app_state.sessions.seal("notice", msgspec.json.encode(notice))
            self.set_cookie(response, NOTICE_COOKIE, cookie, NOTICE_SEC_MAX)
        return response

    def set_cookie(self, response: Response, name: str, value: str, max_age_sec: int) -> Response:
        """Set an HttpOnly cookie on the response, and return the response."""
        host = parse_host_name(self.request.headers.get("host", ""))
        secure = self.request.url.scheme == "https" or (
            self.app_state.web_url.startswith("https:") and host not in LOOPBACK
        )
        response.set_cookie(
            self.cookie_names.get(name, name), value, max_age_sec, httponly=True, samesite="lax", secure=secure
        )
        return response


def to_local_path(url: str) -> str:
    """Return the URL if it is a path on this site, else `/`. This prevents open redirects."""
    is_local = url.startswith("/") and not url.startswith("//") and "\\" not in url and url.isprintable()
    return url if is_local else "/"


async def read_body(request: Request) -> bytes:
    """Read the request body. Raises HttpError as soon as it is too large or takes too long."""
    chunks: list[bytes] = []
    size = 0
    try:
        async with asyncio.timeout(BODY_SEC_MAX):
            async for chunk in request.stream():
                size += len(chunk)
                if size > BODY_BYTES_MAX:
                    message = f"the request is larger than {BODY_BYTES_MAX} bytes"
                    raise HttpError(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, message)
                chunks.append(chunk)
    except TimeoutError:
        raise HttpError(HTTPStatus.REQUEST_TIMEOUT, "the request took too long; send it again") from None
    return b"".join(chunks)


def make_endpoint(app_state: AppState, route: Route) -> Callable[[Request], Awaitable[Response]]:
    """Wrap a route's handler as a Starlette endpoint; the handler runs in a thread."""

    def handle(request: Request, body: bytes) -> Response:
        with use_locale(_read_locale(request)):
            ctx = RequestContext(app_state, request, body)
            try:
                if (redirect := ctx.keep_token_in_address()) is not None:
                    return redirect
                ctx.require_right(route.required_right)
                return route.handler(ctx)
            except SluicegateError as error:
                return _build_error_response(ctx, error)

    async def serve(request: Request) -> Response:
        try:
            return await run_in_threadpool(handle, request, await read_body(request))
        except SluicegateError as error:  # before the login is known: the policy or the body cannot be read
            status = error.status if isinstance(error, HttpError) else HTTPStatus.SERVICE_UNAVAILABLE
            return JSONResponse({"error": str(error)}, status)

    return serve


def _read_locale(request: Request) -> UserLocale:
    if request.url.path.startswith("/api/"):
        return UserLocale()
    language, zone = (unquote(request.cookies.get(name, "")) for name in (LANGUAGE_COOKIE, ZONE_COOKIE))
    return choose_locale(language, request.headers.get("accept-language", ""), zone)


def _render_unsent_form(ctx: RequestContext, status: HTTPStatus, error: SluicegateError) -> Response:
    """Render the error for a failed form, with the typed text and a link back."""
    try:
        typed_text = ctx.form_field("reason") or ctx.form_field("note") or ctx.form_field("text")
        request_ids = ctx.form.get("id", [])
    except HttpError:
        typed_text, request_ids = "", []
    back_url = ui_text.build_requests_url(
        [ctx.path_param("request_id")] if "request_id" in ctx.request.path_params else request_ids
    )
    if (path := ctx.request.url.path).startswith("/policy/"):
        back_url = "/policy/proposal" if path.endswith(("/sign-off", "/proposal")) else "/policy/draft"
    return ctx.render(
        "unsent.html", status=status, message=str(error), code=int(status), typed=typed_text, back=back_url
    )


def _build_error_response(ctx: RequestContext, error: SluicegateError) -> Response:
    status = HTTPStatus.SERVICE_UNAVAILABLE
    if isinstance(error, HttpError):
        status = error.status
    elif isinstance(error, BadInput):
        status = HTTPStatus.BAD_REQUEST
    login_url = f"/login?{urlencode({'next': '/' if ctx.is_api else ctx.local_url})}"
    if status is HTTPStatus.UNAUTHORIZED and ctx.can_resume:
        return ctx.render("resume.html", status=status, login_url=login_url)
    if ctx.is_api:
        return ctx.json({"error": str(error)}, status)
    paths_with_typed_text = ("/requests/", "/several", "/outbox/", "/policy/")
    if ctx.request.method == "POST" and ctx.request.url.path.startswith(paths_with_typed_text):
        return _render_unsent_form(ctx, status, error)
    if status is HTTPStatus.UNAUTHORIZED:
        return RedirectResponse(login_url if ctx.request.method == "GET" else "/login", HTTPStatus.SEE_OTHER)
    if status is HTTPStatus.SERVICE_UNAVAILABLE:
        log.warning("could not answer `%s`: %s", ctx.request.url.path, error)
    return ctx.render("error.html", status=status, message=str(error), code=int(status))
