"""The pages for logging in and out.

A person logs in with a one-time link, with a personal token, or through an OpenID Connect (OIDC) provider:

    GET  /login?code=...    shows whom the link is for
    POST /login             checks the link's code or the personal token, and starts a session
    GET  /login/oidc        redirects to the provider
    GET  /login/callback    checks the provider's answer, and starts a session

The checks themselves are in `access/`. `access/sessions.py` explains what a session consists of.
"""

from __future__ import annotations

import secrets
from http import HTTPStatus
from typing import Final
from urllib.parse import urlencode

import msgspec
from starlette.responses import RedirectResponse, Response

from sluicegate.policies.documents.login import OidcEntry
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import BadInput
from sluicegate.web.access.accounts import OIDC_BINDING, OidcSessions
from sluicegate.web.access.logins import Credentials
from sluicegate.web.access.sessions import SESSION_SEC_MAX, Session
from sluicegate.web.access.url_token import add_token
from sluicegate.web.site import ui_text
from sluicegate.web.site.language import N_, _
from sluicegate.web.site.request_context import LOGIN_COOKIE, SESSION_COOKIE, HttpError, RequestContext, to_local_path

LINK_EXPIRED: Final = N_("This link was already used or has expired. Ask for a new one.")
METHOD_NOT_ALLOWED: Final = N_(
    "This web UI may not log you in that way. Ask your operator to check `pages` in reviewers.yaml."
)
UNKNOWN_PERSON: Final = N_(
    "This link is for “{person}”, who is not in the active policy. Ask for a link with your id from reviewers.yaml."
)
OIDC_START_PATH: Final = "/login/oidc"
OIDC_CALLBACK_PATH: Final = "/login/callback"
ATTEMPT_SEC_MAX: Final = 600
"""How long somebody may take to log in at the provider."""


class _LoginAttempt(msgspec.Struct, frozen=True):
    """An OIDC login in progress. The browser keeps it in an encrypted cookie while it visits the provider."""

    state: str
    issuer: str
    next_url: str
    until_ms: int


def show_login(ctx: RequestContext) -> Response:
    """Show the login form. A one-time link shows whom it is for; only pressing the button consumes it."""
    code = ctx.query_param("code")
    invited = ctx.app_state.logins.peek_link(code, ctx.now_ms) if code else None
    # A browser that cannot resume its session comes back here with `next`, and then gets the form.
    if not code and (ctx.person is not None or (ctx.can_resume and not ctx.query_param("next"))):
        return ctx.redirect("/")
    if invited is not None and ctx.policy.find_link_user(invited) is None:
        return _render_login(ctx, ctx.query_param("next"), fault=_explain_refused_person(ctx, invited))
    fault = LINK_EXPIRED if code and invited is None else ""
    return _render_login(ctx, ctx.query_param("next"), code=code, invited=invited, fault=fault)


def _explain_refused_person(ctx: RequestContext, person_id: str) -> str:
    """Say why a valid link or token does not log its person in."""
    if ctx.policy.find_person(person_id) is None:
        return _(UNKNOWN_PERSON, person=person_id)
    return METHOD_NOT_ALLOWED


def _render_login(
    ctx: RequestContext,
    next_url: str,
    *,
    code: str = "",
    invited: str | None = None,
    fault: str = "",
    status: int = 200,
) -> Response:
    name = None if invited is None else ctx.policy.get_display_name(invited)
    next_url = to_local_path(next_url)
    # Use the host name of the OIDC redirect URI, so that the cookie is set for that name.
    oidc_url = f"{ctx.app_state.web_url}{OIDC_START_PATH}?{urlencode({'next': next_url})}" if ctx.policy.oidc else ""
    return ctx.render(
        "login.html", status=status, next=next_url, code=code, invited=name, fault=_(fault), provider=oidc_url
    )


def log_in(ctx: RequestContext) -> Response:
    """Log a person in with a personal token or a one-time link, or show the form again with the error."""
    next_url = ctx.form_field("next")
    address = "" if ctx.request.client is None else ctx.request.client.host
    wait_sec = ctx.app_state.logins.get_lockout_sec(address, ctx.now_ms)
    if wait_sec:
        fault = _("Too many failed attempts. Try again in {seconds} seconds.", seconds=wait_sec)
        response = _render_login(ctx, next_url, fault=fault, status=HTTPStatus.TOO_MANY_REQUESTS)
        response.headers["retry-after"] = str(wait_sec)
        return response
    credentials = Credentials(token=ctx.form_field("secret"), code=ctx.form_field("code"))
    person_id = ctx.app_state.logins.authenticate(credentials, ctx.policy.tokens, address, ctx.now_ms)
    person = None if person_id is None else ctx.policy.find_link_user(person_id)
    if person is None:
        if person_id:
            fault = _explain_refused_person(ctx, person_id)
        elif credentials.code:
            fault = LINK_EXPIRED
        else:
            fault = N_("This token is not valid.")
        return _render_login(ctx, next_url, fault=fault, status=HTTPStatus.FORBIDDEN)
    session, cookie = ctx.app_state.sessions.begin(person.id, ctx.policy.tokens.get(person.id, ""), ctx.now_ms)
    return _hand_over_session(ctx, session, cookie, to_local_path(next_url))


def _hand_over_session(ctx: RequestContext, session: Session, cookie: str, next_url: str) -> Response:
    """Give the browser both halves of a new login: the cookie, and the token in the address of the first page."""
    url = add_token(next_url, ctx.app_state.sessions.make_form_token(session))
    return ctx.set_cookie(RedirectResponse(url, HTTPStatus.SEE_OTHER), SESSION_COOKIE, cookie, SESSION_SEC_MAX)


def start_oidc_login(ctx: RequestContext) -> Response:
    """Redirect to the OIDC provider. Only a cookie holds the attempt, so anonymous users consume no memory."""
    accounts, oidc = _require_oidc(ctx)
    until_ms = ctx.now_ms + ATTEMPT_SEC_MAX * 1000
    attempt = _LoginAttempt(secrets.token_urlsafe(32), oidc.issuer, to_local_path(ctx.query_param("next")), until_ms)
    provider_url = accounts.provider.build_login_url(oidc, attempt.state, *_derive_nonce_and_verifier(ctx, attempt))
    response = RedirectResponse(provider_url, HTTPStatus.SEE_OTHER)
    cookie = ctx.app_state.sessions.seal(LOGIN_COOKIE, msgspec.json.encode(attempt))
    return ctx.set_cookie(response, LOGIN_COOKIE, cookie, ATTEMPT_SEC_MAX)


def handle_oidc_callback(ctx: RequestContext) -> Response:
    """Log in the person whom the OIDC provider has sent back, or show the form with the error."""
    try:
        response = _complete_oidc_login(ctx, *_require_oidc(ctx))
    except BadInput as error:
        response = _render_login(ctx, "", fault=ui_text.to_sentence(_(str(error))), status=HTTPStatus.FORBIDDEN)
    response.delete_cookie(ctx.cookie_names[LOGIN_COOKIE])
    return response


def _complete_oidc_login(ctx: RequestContext, accounts: OidcSessions, oidc: OidcEntry) -> Response:
    content = ctx.app_state.sessions.unseal(LOGIN_COOKIE, ctx.request.cookies.get(ctx.cookie_names[LOGIN_COOKIE], ""))
    attempt = None if content is None else from_json(content, _LoginAttempt)
    if attempt is None or attempt.until_ms <= ctx.now_ms or attempt.state != ctx.query_param("state"):
        raise BadInput(N_("this login was not started in this browser, or it took too long; try again"))
    if attempt.issuer != oidc.issuer or ctx.query_param("iss") not in ("", oidc.issuer):
        raise BadInput(N_("this login came from a different identity provider; try again"))
    if not ctx.query_param("code"):
        raise BadInput(
            _("the identity provider did not log you in (`{code}`); try again", code=ctx.query_param("error")[:60])
        )
    identity = accounts.provider.redeem(oidc, ctx.query_param("code"), *_derive_nonce_and_verifier(ctx, attempt))
    person = accounts.record_login(oidc, identity, ctx.now_ms)
    if person is None:
        raise BadInput(
            _("you are not in a group that may review; ask to be added to one (your id is {id})", id=identity.subject)
        )
    session, cookie = ctx.app_state.sessions.begin(person, OIDC_BINDING, ctx.now_ms)
    accounts.begin(session, oidc, identity, ctx.now_ms)
    return _hand_over_session(ctx, session, cookie, attempt.next_url)


def _require_oidc(ctx: RequestContext) -> tuple[OidcSessions, OidcEntry]:
    if ctx.app_state.accounts is None or ctx.policy.oidc is None:
        raise HttpError(
            HTTPStatus.NOT_FOUND, "only an enrolled web UI with `oidc: true` in `reviewers.yaml` has this login"
        )
    return ctx.app_state.accounts, ctx.policy.oidc


def _derive_nonce_and_verifier(ctx: RequestContext, attempt: _LoginAttempt) -> tuple[str, str]:
    """Derive the OIDC nonce and the PKCE verifier from the attempt's state, so that neither has to be stored."""
    compute_mac = ctx.app_state.sessions.compute_mac
    return compute_mac("nonce", attempt.state.encode()), compute_mac("verifier", attempt.state.encode())


def log_out(ctx: RequestContext) -> Response:
    """End the session, and its push notifications."""
    if ctx.session is not None:
        ctx.app_state.sessions.end(ctx.session, ctx.now_ms)
        ctx.app_state.devices.remove_for_session(ctx.session)
        if ctx.app_state.accounts is not None:
            ctx.app_state.accounts.end(ctx.session)
    response = RedirectResponse("/login", HTTPStatus.SEE_OTHER)
    response.delete_cookie(ctx.cookie_names[SESSION_COOKIE], path="/")
    return response
