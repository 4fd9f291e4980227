"""Logging in and out."""

from __future__ import annotations

import secrets
from http import HTTPStatus
from typing import Final
from urllib.parse import urlencode

import msgspec
from starlette.responses import Response

from sluicegate.policies.documents.login import OidcEntry
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import BadInput
from sluicegate.web.access.accounts import AT_PROVIDER, Accounts
from sluicegate.web.access.logins import Shown
from sluicegate.web.access.sessions import SESSION_SEC_MAX
from sluicegate.web.site import words
from sluicegate.web.site.language import N_, _
from sluicegate.web.site.visits import ATTEMPT, SESSION, Refusal, Visit, own_path

OLD_LINK: Final = N_("This link was already used or has expired. Ask for a new one.")
NOT_HERE: Final = N_("This page may not log you in that way. Ask your operator to check `pages` in reviewers.yaml.")
TO_PROVIDER: Final = "/login/oidc"
CALLBACK: Final = "/login/callback"
ATTEMPT_SEC_MAX: Final = 600
"""How long somebody may take to log in at the provider."""


class _Attempt(msgspec.Struct, frozen=True):
    state: str
    issuer: str
    onward: str
    until_ms: int


def door(visit: Visit) -> Response:
    """The login page. A one-time link shows who it is for; only its button uses it up."""
    code = visit.asked("code")
    invited = visit.world.logins.invited(code, visit.now_ms) if code else None
    if visit.person is not None and not code:
        return visit.go("/")
    fault = OLD_LINK if code and invited is None else ""
    return _door(visit, visit.asked("next"), code=code, invited=invited, fault=fault)


def _door(
    visit: Visit, onward: str, *, code: str = "", invited: str | None = None, fault: str = "", status: int = 200
) -> Response:
    name = None if invited is None else visit.policy.name_of(invited)
    onward = own_path(onward)
    # With the host name to which the provider sends people back, so that the cookie is set for that name.
    start = f"{visit.world.web_url}{TO_PROVIDER}?{urlencode({'next': onward})}" if visit.policy.oidc else ""
    return visit.page("login.html", status=status, next=onward, code=code, invited=name, fault=_(fault), provider=start)


def enter(visit: Visit) -> Response:
    """Log somebody in, or say why that failed."""
    onward = visit.field("next")
    wait_sec = visit.world.logins.wait_sec(visit.now_ms)
    if wait_sec:
        fault = _("Too many failed attempts. Try again in {seconds} seconds.", seconds=wait_sec)
        response = _door(visit, onward, fault=fault, status=HTTPStatus.TOO_MANY_REQUESTS)
        response.headers["retry-after"] = str(wait_sec)
        return response
    shown = Shown(token=visit.field("secret"), code=visit.field("code"))
    found = visit.world.logins.person(shown, visit.policy.tokens, visit.now_ms)
    person = None if found is None else visit.policy.by_link(found)
    if person is None:
        fault = NOT_HERE if found else OLD_LINK if shown.code else N_("This token is not valid.")
        return _door(visit, onward, fault=fault, status=HTTPStatus.FORBIDDEN)
    cookie = visit.world.sessions.begin(person.id, visit.policy.tokens.get(person.id, ""), visit.now_ms)[1]
    return visit.with_cookie(visit.go(own_path(onward)), SESSION, cookie, SESSION_SEC_MAX)


def to_provider(visit: Visit) -> Response:
    """Send a browser to the OIDC provider. Only a cookie remembers this, so strangers fill no memory here."""
    accounts, oidc = _provider(visit)
    until_ms = visit.now_ms + ATTEMPT_SEC_MAX * 1000
    attempt = _Attempt(secrets.token_urlsafe(32), oidc.issuer, own_path(visit.asked("next")), until_ms)
    response = visit.go(accounts.provider.login_url(oidc, attempt.state, *_nonce_and_verifier(visit, attempt)))
    cookie = visit.world.sessions.sealed(ATTEMPT, msgspec.json.encode(attempt))
    return visit.with_cookie(response, ATTEMPT, cookie, ATTEMPT_SEC_MAX)


def from_provider(visit: Visit) -> Response:
    """Log in somebody whom the provider sends back, or say why that failed."""
    try:
        response = _returned(visit, *_provider(visit))
    except BadInput as error:
        response = _door(visit, "", fault=words.sentence(_(str(error))), status=HTTPStatus.FORBIDDEN)
    response.delete_cookie(visit.cookies[ATTEMPT])
    return response


def _returned(visit: Visit, accounts: Accounts, oidc: OidcEntry) -> Response:
    content = visit.world.sessions.opened(ATTEMPT, visit.request.cookies.get(visit.cookies[ATTEMPT], ""))
    attempt = None if content is None else from_json(content, _Attempt)
    if attempt is None or attempt.until_ms <= visit.now_ms or attempt.state != visit.asked("state"):
        raise BadInput(N_("this login did not begin in this browser, or took too long; try again"))
    if attempt.issuer != oidc.issuer or visit.asked("iss") not in ("", oidc.issuer):
        raise BadInput(N_("this login comes from another provider; try again"))
    if not visit.asked("code"):
        raise BadInput(_("the provider did not log you in (`{code}`); try again", code=visit.asked("error")[:60]))
    told = accounts.provider.redeem(oidc, visit.asked("code"), *_nonce_and_verifier(visit, attempt))
    person = accounts.report(oidc, told, visit.now_ms)
    if person is None:
        raise BadInput(
            _("you are in no group that may review; ask to be added to one (your id is {id})", id=told.subject)
        )
    session, cookie = visit.world.sessions.begin(person, AT_PROVIDER, visit.now_ms)
    accounts.begin(session, oidc, told, visit.now_ms)
    return visit.with_cookie(visit.go(attempt.onward), SESSION, cookie, SESSION_SEC_MAX)


def _provider(visit: Visit) -> tuple[Accounts, OidcEntry]:
    if visit.world.accounts is None or visit.policy.oidc is None:
        raise Refusal(
            HTTPStatus.NOT_FOUND, "only an enrolled page with `oidc: true` in `reviewers.yaml` has this login"
        )
    return visit.world.accounts, visit.policy.oidc


def _nonce_and_verifier(visit: Visit, attempt: _Attempt) -> tuple[str, str]:
    mark = visit.world.sessions.mark
    return mark("nonce", attempt.state.encode()), mark("verifier", attempt.state.encode())


def leave(visit: Visit) -> Response:
    """Log out."""
    if visit.session is not None:
        visit.world.sessions.end(visit.session, visit.now_ms)
        visit.world.devices.end(visit.session)
        if visit.world.accounts is not None:
            visit.world.accounts.end(visit.session)
    response = visit.go("/login")
    response.delete_cookie(visit.cookies[SESSION], path="/")
    return response
