"""English and German, numbers and times."""

from __future__ import annotations

import re

import pytest

from sluicegate.web.site.language import (
    UserLocale,
    choose_locale,
    format_local_time,
    format_number,
    load_translations,
    use_locale,
)
from sluicegate.web.site.rendering import get_environment
from tests.support.missing_messages import collect_translatable_texts

NAMES = re.compile(r"\{[^}]*\}")


def test_every_text_has_its_german() -> None:
    """Each translation has the same placeholders."""
    german = load_translations("de")
    assert sorted(collect_translatable_texts().keys() - german.keys()) == []
    assert [text for text, expected in german.items() if set(NAMES.findall(text)) != set(NAMES.findall(expected))] == []


def test_a_value_in_a_translated_text_is_escaped() -> None:
    """Markup and direction marks are escaped, and placeholders in the value are not expanded."""
    actual = get_environment().from_string('{{ _("Hello, {name}", name=name) }}').render(name="<b>\u202e{name}")
    assert actual == "Hello, &lt;b&gt;\\u202e{name}"


def test_numbers_and_times_follow_the_users_locale() -> None:
    """The user's setting overrides `Accept-Language`."""
    with use_locale(choose_locale("", "fr-CH, de-DE;q=0.8, en;q=0.5", "Europe/Berlin")):
        assert (format_number(5000.5), format_local_time(0)) == ("5.000,5", "1. Jan., 01:00")
    with use_locale(choose_locale("en", "de", "")):
        assert (format_number(5000.5), format_local_time(0)) == ("5,000.5", "1 Jan, 00:00 UTC")


@pytest.mark.parametrize("zone", ["", "Europe", "../../etc/passwd", "/etc/passwd", "a\0", "zone.tab", "x/" * 500])
def test_unknown_locale_values_are_ignored(zone: str) -> None:
    """They come from cookies, which anybody can write."""
    assert choose_locale(zone, zone, zone) == UserLocale()
