"""Templates. All text is escaped, and characters that could hide or reorder others are shown as escapes."""

from __future__ import annotations

import datetime
import hashlib
from functools import cache
from importlib import resources
from typing import Any, Final

from jinja2 import Environment, FunctionLoader, StrictUndefined
from markupsafe import Markup, escape

from sluicegate.schemas.safe_text import escape_text
from sluicegate.web.site import job_words, words
from sluicegate.web.site.language import N_, _, clock, number, reader

FOLDER: Final = resources.files("sluicegate.web")


@cache
def static_file(name: str) -> bytes | None:
    """The content of a static file; None if there is no such file."""
    found = next((file for file in (FOLDER / "static").iterdir() if file.name == name), None)
    return None if found is None else found.read_bytes()


@cache
def static(name: str) -> str:
    """The address of a static file. It changes with the content, so that browsers can cache it."""
    content = static_file(name)
    assert content is not None, f"no static file `{name}`"
    return f"/static/{name}?{hashlib.sha256(content).hexdigest()[:10]}"


def _template(name: str) -> str:
    return (FOLDER / "templates" / name).read_text(encoding="utf-8")


def _shown(value: Any) -> Any:
    """The value of a ``{{ }}``: text with invisible characters escaped, unless it is our own markup."""
    return escape_text(value) if isinstance(value, str) and not isinstance(value, Markup) else value


def _translated(text: str, /, **values: Any) -> Markup:
    """`_` of templates: values are escaped like any other, and may be our own markup."""
    said = escape(escape_text(_(text)))
    return said.format(**{name: _shown(value) for name, value in values.items()}) if values else said


def _counted(one: str, many: str, count: int, /, **values: Any) -> Markup:
    return _translated(one if count == 1 else many, count=number(count), **values)


def moment(at_ms: int) -> str:
    """A time for machines."""
    return datetime.datetime.fromtimestamp(at_ms / 1000, datetime.UTC).isoformat(timespec="seconds")


@cache
def environment() -> Environment:
    """The templates, compiled once."""
    found = Environment(
        loader=FunctionLoader(_template),
        autoescape=True,
        undefined=StrictUndefined,
        finalize=_shown,
        trim_blocks=True,
        lstrip_blocks=True,
        auto_reload=False,
    )
    found.globals.update(static=static, words=words, _=_translated, ngettext=_counted, N_=N_, reader=reader)
    found.globals.update(job_words=job_words)
    found.filters.update(clock=clock, number=number, moment=moment, lasting=words.lasting)
    return found


def render(template: str, **more: Any) -> str:
    """A page, or a part of one, in HTML."""
    return environment().get_template(template).render(**more)
