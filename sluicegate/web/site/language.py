"""Translate texts, and format numbers and times, for the user of the current request.

    >>> with use_locale(UserLocale("de")):
    ...     format_number(5000.5)
    '5.000,5'

Texts are written in English in the code, as `_("A sentence about {name}", name=...)`. The translations are gettext
`.po` files in `sluicegate/web/messages/`. They are looked up by the exact English text, so if you change a text, change
its entry there too.
"""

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
PLAIN_NOTATION_MAX: Final = 1e18
ZONE_CHARS_MAX: Final = 64


class UserLocale(NamedTuple):
    """A user's language and time zone."""

    language: str = "en"
    zone: datetime.tzinfo = datetime.UTC


_CURRENT_LOCALE: Final[ContextVar[UserLocale]] = ContextVar("reader")


def get_locale() -> UserLocale:
    """Return the locale of the current request; English and UTC outside a request."""
    return _CURRENT_LOCALE.get(UserLocale())


@contextmanager
def use_locale(locale: UserLocale) -> Iterator[None]:
    """Use this locale for all texts made inside the block."""
    token = _CURRENT_LOCALE.set(locale)
    try:
        yield
    finally:
        _CURRENT_LOCALE.reset(token)


def choose_locale(preferred: str, accept_language: str, zone: str) -> UserLocale:
    """Choose the ``preferred`` language, or else the first supported one in the `Accept-Language` header.

    ``zone`` is an IANA name such as `Europe/Berlin`. The defaults are English and UTC.
    """
    candidates = [
        preferred,
        *(entry.strip().lower().partition(";")[0].partition("-")[0] for entry in accept_language.split(",")),
    ]
    language = next((candidate for candidate in candidates if candidate in LANGUAGES), "en")
    try:
        return UserLocale(language, ZoneInfo(zone[:ZONE_CHARS_MAX]))
    except (KeyError, ValueError, OSError, TypeError):
        return UserLocale(language)


@cache
def load_translations(language: str) -> dict[str, str]:
    """Load all translations of a language, keyed by English text. Singular and plural are two entries."""
    translations: dict[str, str] = {}
    for file in sorted((resources.files("sluicegate.web") / "messages").iterdir(), key=lambda path: path.name):
        if file.name.startswith(f"{language}."):
            for message in read_po(file.read_text("utf-8").splitlines(), abort_invalid=True):
                pairs: list[tuple[object, object]]
                if message.pluralizable:
                    pairs = list(zip(message.id, message.string or (), strict=True))
                else:
                    pairs = [(message.id, message.string)]
                translations.update(
                    {str(text): str(translation) for text, translation in pairs if text and translation}
                )
    return translations


def _(text: str, /, **values: object) -> str:
    """Translate a text and fill in each ``{name}``. It stays English if it has no translation."""
    translated = load_translations(get_locale().language).get(text, text)
    return translated.format(**values) if values else translated


def ngettext(singular: str, plural: str, count: int, /, **values: object) -> str:
    """Translate the singular or plural form, with ``{count}``. Both languages use the singular for 1 only."""
    return _(singular if count == 1 else plural, count=format_number(count), **values)


def N_(text: str) -> str:  # noqa: N802  # gettext's tools know it by this name
    """Mark a constant for translation; `_` translates it where it is shown."""
    return text


def format_number(value: float, decimals_max: int = 2, decimals_min: int = 0) -> str:
    """Format a number for the user's language: `5,000.5` or `5.000,5`."""
    if not abs(value) < PLAIN_NOTATION_MAX:  # an agent may have chosen it, and babel fails on very many digits
        return f"{value:g}"
    decimals = ("0" * decimals_min).ljust(decimals_max, "#")
    return format_decimal(value, f"#,##0.{decimals}".rstrip("."), locale=get_locale().language)


def format_local_time(at_ms: int, seconds: bool = False) -> str:
    """Format a date and time in the user's zone. It is marked `UTC` while their zone is unknown."""
    language, zone = get_locale()
    pattern = _("d MMM, HH:mm") + (":ss" if seconds else "") + (" 'UTC'" if zone is datetime.UTC else "")
    return format_datetime(datetime.datetime.fromtimestamp(at_ms / 1000, zone), pattern, locale=language)
