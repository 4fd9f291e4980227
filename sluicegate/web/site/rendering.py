"""Render the Jinja templates, and find the static files.

Pages show text that agents wrote, so every value is HTML-escaped. Characters that could hide or reorder other text,
such as a right-to-left override, are shown as visible escapes. Otherwise a reviewer could read one command and approve
another.
"""

from __future__ import annotations

import datetime
import hashlib
from functools import cache
from importlib import resources
from typing import Any, Final

from jinja2 import Environment, FunctionLoader, StrictUndefined
from markupsafe import Markup, escape

from sluicegate.clients.desk.request import get_shown_job_id, is_model_sign_off
from sluicegate.text.safe_text import escape_text
from sluicegate.web.site import job_text, reason_text, traces, track_record, ui_text
from sluicegate.web.site.language import N_, _, format_local_time, format_number, get_locale

PACKAGE_DIR: Final = resources.files("sluicegate.web")


@cache
def read_static_file(name: str) -> bytes | None:
    """Return the content of a static file; None if there is no such file."""
    path = next((file for file in (PACKAGE_DIR / "static").iterdir() if file.name == name), None)
    return None if path is None else path.read_bytes()


@cache
def static(name: str) -> str:
    """Return the URL of a static file. It changes with the content, so that browsers can cache it."""
    content = read_static_file(name)
    assert content is not None, f"no static file `{name}`"
    return f"/static/{name}?{hashlib.sha256(content).hexdigest()[:10]}"


def _load_template(name: str) -> str:
    return (PACKAGE_DIR / "templates" / name).read_text(encoding="utf-8")


def _escape_invisible(value: Any) -> Any:
    """Escape invisible characters in the value of a ``{{ }}``, unless it is trusted markup."""
    return escape_text(value) if isinstance(value, str) and not isinstance(value, Markup) else value


def _gettext(text: str, /, **values: Any) -> Markup:
    """Translate for templates (their `_`): values are escaped, unless they are trusted markup."""
    translated = escape(escape_text(_(text)))
    if not values:
        return translated
    return translated.format(**{name: _escape_invisible(value) for name, value in values.items()})


def _ngettext(singular: str, plural: str, count: int, /, **values: Any) -> Markup:
    return _gettext(singular if count == 1 else plural, count=format_number(count), **values)


def format_iso_time(at_ms: int) -> str:
    """Format a time as ISO 8601 in UTC."""
    return datetime.datetime.fromtimestamp(at_ms / 1000, datetime.UTC).isoformat(timespec="seconds")


@cache
def get_environment() -> Environment:
    """Return the Jinja environment, which is created once."""
    env = Environment(
        loader=FunctionLoader(_load_template),
        autoescape=True,
        undefined=StrictUndefined,
        finalize=_escape_invisible,
        trim_blocks=True,
        lstrip_blocks=True,
        auto_reload=False,
    )
    env.globals.update(static=static, ui_text=ui_text, _=_gettext, ngettext=_ngettext, N_=N_, get_locale=get_locale)
    env.globals.update(job_text=job_text, reason_text=reason_text, traces=traces, track_record=track_record)
    env.globals.update(get_shown_job_id=get_shown_job_id, is_model_sign_off=is_model_sign_off)
    env.filters.update(
        local_time=format_local_time, number=format_number, iso_time=format_iso_time, duration=ui_text.format_duration
    )
    return env


def render(template: str, **context: Any) -> str:
    """Render a template to HTML."""
    return get_environment().get_template(template).render(**context)
