"""The settings of one browser, and the two files that let it install the page as an app."""

from __future__ import annotations

import json
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

from starlette.responses import JSONResponse, PlainTextResponse, Response

from sluicegate.web.access.devices import PUSH_SERVICES, Device
from sluicegate.web.site.language import LANGUAGES, _, reader_of
from sluicegate.web.site.rendering import render, static, static_file
from sluicegate.web.site.visits import LANGUAGE, THEME, THEMES, ZONE, Visit

YEAR_SEC: Final = 365 * 86_400


def show(visit: Visit) -> Response:
    """Language, colours and notifications."""
    language = visit.request.cookies.get(LANGUAGE, "")
    return visit.page("settings.html", languages=LANGUAGES, language=language, key=visit.world.devices.public_key)


def save(visit: Visit) -> Response:
    """Keep language and colours in cookies; without a choice those of the device count."""
    response = visit.go("/settings")
    for cookie, value, known in ((LANGUAGE, visit.field("language"), LANGUAGES), (THEME, visit.field("theme"), THEMES)):
        visit.with_cookie(response, cookie, value if value in known else "", YEAR_SEC)
    return response


def zone(visit: Visit) -> Response:
    """Keep the browser's time zone in a cookie; an unknown one is UTC."""
    known = str(reader_of("", "", visit.field("zone")).zone)
    return visit.with_cookie(Response(status_code=HTTPStatus.NO_CONTENT), ZONE, quote(known, safe=""), YEAR_SEC)


def subscribe(visit: Visit) -> Response:
    """Send notifications to the browser at ``endpoint``; without one, no more to that of this login."""
    endpoint = visit.field("endpoint")
    assert visit.session is not None, "only the JSON API has logins without a session"
    if not endpoint:
        visit.world.devices.end(visit.session)
    elif PUSH_SERVICES.fullmatch(endpoint):
        visit.world.devices.add(Device(endpoint, visit.session))
    else:
        text = _("This browser's push service is not supported. Use Chrome, Edge, Firefox or Safari.")
        return PlainTextResponse(text, HTTPStatus.BAD_REQUEST)
    return Response(status_code=HTTPStatus.NO_CONTENT)


def manifest(visit: Visit) -> Response:
    """The web app manifest."""
    icons = [{"src": static("gate.png"), "sizes": "512x512", "purpose": each} for each in ("any", "maskable")]
    found = {"name": "Sluicegate", "start_url": "/", "display": "standalone", "theme_color": "#0c6272", "icons": icons}
    return JSONResponse(found, media_type="application/manifest+json")


def worker(visit: Visit) -> Response:
    """The service worker with its texts. It must be at the root to serve all pages."""
    given = {"text": _("A request needs your decision."), "icon": static("gate.png"), "offline": render("offline.html")}
    script = f"const GIVEN = {json.dumps(given)};\n".encode() + (static_file("worker.js") or b"")
    return Response(script, media_type="text/javascript")
