"""The reader's language and time zone. Texts are English in the code; `messages` has them in gettext's format."""

from __future__ import annotations

import datetime
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache
from importlib import resources
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo

from babel.dates import format_datetime
from babel.messages.pofile import read_po
from babel.numbers import format_decimal

LANGUAGES: Final = {"en": "English", "de": "Deutsch"}
WRITTEN_OUT_MAX: Final = 1e18
ZONE_CHARS_MAX: Final = 64


class Reader(NamedTuple):
    """How somebody wants to read texts and times."""

    language: str = "en"
    zone: datetime.tzinfo = datetime.UTC


_READER: Final[ContextVar[Reader]] = ContextVar("reader")


def reader() -> Reader:
    """The reader of the page that this thread is making; English and UTC outside of one."""
    return _READER.get(Reader())


@contextmanager
def reading(who: Reader) -> Iterator[None]:
    """Texts that are made in this block are for this reader."""
    before = _READER.set(who)
    try:
        yield
    finally:
        _READER.reset(before)


def reader_of(chosen: str, accepted: str, zone: str) -> Reader:
    """By the chosen language, else by `Accept-Language` in its order, and an IANA zone. Unknown values are ignored."""
    wishes = [chosen, *(each.strip().lower().partition(";")[0].partition("-")[0] for each in accepted.split(","))]
    language = next((each for each in wishes if each in LANGUAGES), "en")
    try:
        return Reader(language, ZoneInfo(zone[:ZONE_CHARS_MAX]))
    except (KeyError, ValueError, OSError, TypeError):
        return Reader(language)


@cache
def messages(language: str) -> dict[str, str]:
    """All translations into a language, by their English text. Singular and plural are two entries."""
    found: dict[str, str] = {}
    for file in sorted((resources.files("sluicegate.web") / "messages").iterdir(), key=lambda each: each.name):
        if file.name.startswith(f"{language}."):
            for each in read_po(file.read_text("utf-8").splitlines(), abort_invalid=True):
                pairs = zip(each.id, each.string or (), strict=True) if each.pluralizable else [(each.id, each.string)]
                found.update({str(text): str(said) for text, said in pairs if text and said})
    return found


def _(text: str, /, **values: object) -> str:
    """A text in the reader's language, with each ``{name}`` filled in. It stays English if it has no translation."""
    said = messages(reader().language).get(text, text)
    return said.format(**values) if values else said


def ngettext(one: str, many: str, count: int, /, **values: object) -> str:
    """As `_`, in the singular or the plural, with ``{count}``. Both of our languages have the singular for 1 only."""
    return _(one if count == 1 else many, count=number(count), **values)


def N_(text: str) -> str:  # noqa: N802  # gettext's tools know it by this name
    """Mark a constant for translation; `_` translates it where it is shown."""
    return text


def number(value: float, decimals_max: int = 2, decimals_min: int = 0) -> str:
    """A number as the reader writes it: `5,000.5` or `5.000,5`."""
    if not abs(value) < WRITTEN_OUT_MAX:  # an agent may have chosen it, and babel fails on very many digits
        return f"{value:g}"
    decimals = ("0" * decimals_min).ljust(decimals_max, "#")
    return format_decimal(value, f"#,##0.{decimals}".rstrip("."), locale=reader().language)


def clock(at_ms: int, seconds: bool = False) -> str:
    """A day and a time in the reader's zone. It says `UTC` while their zone is unknown."""
    language, zone = reader()
    pattern = _("d MMM, HH:mm") + (":ss" if seconds else "") + (" 'UTC'" if zone is datetime.UTC else "")
    return format_datetime(datetime.datetime.fromtimestamp(at_ms / 1000, zone), pattern, locale=language)
