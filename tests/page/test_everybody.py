"""Parts, languages, time zones, keyboard and screen reader."""

from __future__ import annotations

from pathlib import Path

from browsing import Enter, faults_of


def test_the_shared_pages_meet_wcag(shown: Enter, tmp_path: Path) -> None:
    """Light, dark and on a phone; in German, whose words are longer."""
    page = shown("rosa", locale="de-DE")
    assert faults_of([(page, path) for path in ("/parts",)], tmp_path) == []
