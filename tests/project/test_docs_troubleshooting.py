"""The troubleshooting page quotes messages that the code still has."""

from __future__ import annotations

import re
from typing import Final

from tests.support.project_sources import ROOT

PAGE: Final = ROOT / "docs" / "operations" / "troubleshooting.md"
PACKAGES: Final = ("infra", "policies", "processors", "schemas", "sluicegate", "streams")
ENTRY: Final = re.compile(r"^### ([^\n]+)\n\n```text\n(.*?)```", re.DOTALL | re.MULTILINE)
VALUE: Final = re.compile(r"`[^`]*`|\([^)]*\)|\[[^\]]*\]|\S*[\d/]\S*|\w+\.yaml|\bdeployer\b|\.\.\.")
"""What a message fills in: text in backticks or brackets, numbers, addresses, files, and the examples' agent."""
JOINT: Final = re.compile(r"[;:] |\n|(?<=publishing it) |(?<=to enforce,) ")
"""Where the code may put a message together from several strings."""


def read_source() -> str:
    """Return the product's code, with strings that continue on the next line joined."""
    files = [file for package in PACKAGES for file in (ROOT / package).rglob("*.py")]
    return re.sub(r'"\n\s*f?"', "", "\n".join(file.read_text(encoding="utf-8") for file in files))


def list_fixed_parts(message: str) -> list[str]:
    """Return the parts of a quoted message that do not depend on the example."""
    parts = [part.strip(" ,;:") for part in JOINT.split(VALUE.sub("\n", message))]
    return [part for part in parts if part]


def test_every_quoted_message_is_in_the_code() -> None:
    """Each entry begins with a message, and a reader who searches the page for the real message finds the entry."""
    page, source = PAGE.read_text(encoding="utf-8"), read_source()
    entries = ENTRY.findall(page)
    assert len(entries) == page.count("\n### ") >= 30
    parts = [part for heading, message in entries for part in list_fixed_parts(f"{heading}\n{message}")]
    assert [part for part in parts if part not in source] == []


def test_no_message_advises_installing_sluicegate_by_its_name() -> None:
    """Sluicegate is not published, so `pip` would install whatever a stranger has published under that name."""
    assert re.findall(r"install \W?sluicegate\[.*", read_source()) == []
