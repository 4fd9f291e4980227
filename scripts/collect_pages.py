"""Collects the pages of the site in one folder: `python scripts/collect_pages.py FOLDER`. `make docs` runs it.

The documents are written to be read in the repository, so they link to the README and to code. The pages keep their
places, and each file or folder that one links to gets a page that shows it.
"""

from __future__ import annotations

import os
import re
import shutil
import sys
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[1]
LINK: Final = re.compile(r"(?<=\]\()(?!\w+:)[^)#\s]+(?=[^)\s]*\))")
PICTURES: Final = (".png", ".svg")


def page_path(source: Path) -> Path:
    """Where the page for a file or folder of the repository is, relative to the site's folder."""
    path = source.relative_to(ROOT)
    if source.is_dir():
        return path / "index.md"
    return path if path.suffix in (".md", *PICTURES) else path.with_name(f"{path.name}.md")


def read_as_markdown(source: Path) -> str:
    """A document as it is, a folder as a list of links, any other file as a block of code."""
    if source.suffix == ".md":
        return source.read_text("utf-8")
    heading = f"# `{source.relative_to(ROOT)}`\n\n"
    if source.is_dir():
        names = sorted(path.name for path in source.iterdir() if not path.name.startswith((".", "__")))
        return heading + "".join(f"- [`{name}`]({name})\n" for name in names)
    return f"{heading}`````{source.suffix[1:] or 'text'}\n{source.read_text('utf-8')}\n`````\n"


def collect(source: Path, folder: Path) -> None:
    """Write the page of ``source`` into ``folder``, and those of all it links to. Raises OSError for a broken link."""
    page = folder / page_path(source)
    if page.exists():
        return
    page.parent.mkdir(parents=True, exist_ok=True)
    if source.suffix in PICTURES:
        shutil.copy(source, page)
        return

    def follow(link: re.Match[str]) -> str:
        target = ((source if source.is_dir() else source.parent) / link[0]).resolve(strict=True)
        collect(target, folder)
        return os.path.relpath(folder / page_path(target), page.parent)

    page.touch()  # pages link to each other
    text = read_as_markdown(source)
    page.write_text(LINK.sub(follow, text) if source.is_dir() or source.suffix == ".md" else text, "utf-8")


def main(folder: Path) -> None:
    """Replace ``folder`` with the pages."""
    shutil.rmtree(folder, ignore_errors=True)
    for document in (*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")):
        collect(document, folder)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
