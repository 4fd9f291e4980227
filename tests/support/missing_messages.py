"""Prints the texts of the web UI that have no German yet, as entries for a file in `sluicegate/web/messages`."""

from __future__ import annotations

import json
import sys

from babel.messages.extract import extract_from_dir

from sluicegate.clients.desk import permits, trace
from sluicegate.policies.suggestions import wording
from sluicegate.text import fact_sources
from sluicegate.web.site.language import load_translations
from tests.support.project_sources import ROOT

SOURCES = [("**.py", "python"), ("templates/*.html", "jinja2.ext:babel_extract")]


def collect_translatable_texts() -> dict[str, str]:
    """Every text that the web UI marks for translation, with a file that contains it."""
    modules = (fact_sources, permits, trace, wording)
    return {text: module.__name__ for module in modules for text in module.TEXTS.values()} | {
        text: file
        for folder in ("sluicegate/web",)
        for file, _, texts, _, _ in extract_from_dir(ROOT / folder, SOURCES, {"templates/*.html": {"silent": "false"}})
        for text in ([texts] if isinstance(texts, str) else texts)
    }


if __name__ == "__main__":
    for text, file in collect_translatable_texts().items():
        if text not in load_translations("de"):
            sys.stdout.write(f'#: {file}\nmsgid {json.dumps(text, ensure_ascii=False)}\nmsgstr ""\n\n')
