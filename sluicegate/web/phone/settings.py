"""The settings of one browser: language, theme, time zone and push notifications.

This module also serves the manifest and the service worker, with which a browser installs the web UI as an app.
"""

from __future__ import annotations

import json
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

from starlette.responses import JSONResponse, PlainTextResponse, Response

from sluicegate.web.access.devices import PUSH_SERVICES, Device
from sluicegate.web.site.language import LANGUAGES, _, choose_locale
from sluicegate.web.site.rendering import read_static_file, render, static
from sluicegate.web.site.request_context import LANGUAGE_COOKIE, THEME_COOKIE, THEMES, ZONE_COOKIE, RequestContext

YEAR_SEC: Final = 365 * 86_400


def show_settings(ctx: RequestContext) -> Response:
    """Show the settings: language, theme and notifications."""
    language = ctx.request.cookies.get(LANGUAGE_COOKIE, "")
    return ctx.render("settings.html", languages=LANGUAGES, language=language, key=ctx.app_state.devices.public_key)


def save_settings(ctx: RequestContext) -> Response:
    """Store language and theme in cookies; without a choice, the device's defaults apply."""
    response = ctx.redirect("/settings")
    for cookie, value, allowed in (
        (LANGUAGE_COOKIE, ctx.form_field("language"), LANGUAGES),
        (THEME_COOKIE, ctx.form_field("theme"), THEMES),
    ):
        ctx.set_cookie(response, cookie, value if value in allowed else "", YEAR_SEC)
    return response


def save_time_zone(ctx: RequestContext) -> Response:
    """Keep the browser's time zone in a cookie; an unknown one is UTC."""
    zone_name = str(choose_locale("", "", ctx.form_field("zone")).zone)
    return ctx.set_cookie(Response(status_code=HTTPStatus.NO_CONTENT), ZONE_COOKIE, quote(zone_name, safe=""), YEAR_SEC)


def subscribe(ctx: RequestContext) -> Response:
    """Subscribe the browser at ``endpoint`` to notifications; without one, unsubscribe this session's device."""
    endpoint = ctx.form_field("endpoint")
    assert ctx.session is not None, "only the JSON API has logins without a session"
    if not endpoint:
        ctx.app_state.devices.remove_for_session(ctx.session)
    elif PUSH_SERVICES.fullmatch(endpoint):
        ctx.app_state.devices.add(Device(endpoint, ctx.session))
    else:
        text = _("This browser's push service is not supported. Use Chrome, Edge, Firefox or Safari.")
        return PlainTextResponse(text, HTTPStatus.BAD_REQUEST)
    return Response(status_code=HTTPStatus.NO_CONTENT)


def serve_manifest(ctx: RequestContext) -> Response:
    """Serve the web app manifest."""
    icons = [{"src": static("gate.png"), "sizes": "512x512", "purpose": purpose} for purpose in ("any", "maskable")]
    body = {"name": "Sluicegate", "start_url": "/", "display": "standalone", "theme_color": "#0c6272", "icons": icons}
    return JSONResponse(body, media_type="application/manifest+json")


def serve_service_worker(ctx: RequestContext) -> Response:
    """Serve the service worker with its texts. It must be at the root to cover all pages."""
    config = {
        "text": _("A request needs your decision."),
        "icon": static("gate.png"),
        "offline": render("offline.html"),
    }
    script = f"const CONFIG = {json.dumps(config)};\n".encode() + (read_static_file("worker.js") or b"")
    return Response(script, media_type="text/javascript")
