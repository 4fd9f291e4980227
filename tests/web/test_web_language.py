"""English and German, numbers and times."""

from __future__ import annotations

import re

import pytest
from missing_messages import marked

from sluicegate.web.site.language import UserLocale, choose_locale, clock, load_translations, number, use_locale
from sluicegate.web.site.rendering import get_environment

NAMES = re.compile(r"\{[^}]*\}")


def test_every_text_has_its_german() -> None:
    """With the same names to fill in."""
    german = load_translations("de")
    assert sorted(marked().keys() - german.keys()) == []
    assert [text for text, said in german.items() if set(NAMES.findall(text)) != set(NAMES.findall(said))] == []


def test_a_value_in_a_translated_text_stays_a_quotation() -> None:
    """No markup, no change of direction, no second round of filling in."""
    said = get_environment().from_string('{{ _("Hello, {name}", name=name) }}').render(name="<b>\u202e{name}")
    assert said == "Hello, &lt;b&gt;\\u202e{name}"


def test_numbers_and_times_are_the_readers() -> None:
    """A choice wins over the browser's wish."""
    with use_locale(choose_locale("", "fr-CH, de-DE;q=0.8, en;q=0.5", "Europe/Berlin")):
        assert (number(5000.5), clock(0)) == ("5.000,5", "1. Jan., 01:00")
    with use_locale(choose_locale("en", "de", "")):
        assert (number(5000.5), clock(0)) == ("5,000.5", "1 Jan, 00:00 UTC")


@pytest.mark.parametrize("zone", ["", "Europe", "../../etc/passwd", "/etc/passwd", "a\0", "zone.tab", "x/" * 500])
def test_unknown_wishes_are_ignored(zone: str) -> None:
    """They come from cookies, which anybody can write."""
    assert choose_locale(zone, zone, zone) == UserLocale()
