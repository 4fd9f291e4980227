"""Describe suggestions to people, and apply them to the texts of policy files. Pure.

`describe_suggestion` returns a title and a few sentences, for example:

    Add “ann@example.com” to the known targets
    Questions saved: 12, or about 6 min.
    Found on 2 questions. Reviewers approved all 10 later ones.

Each entry of `TEXTS` is a template that is translated before its values are filled in.
"""

from __future__ import annotations

import difflib
import math
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from sluicegate.policies.authoring.edits import Edit, edit_texts
from sluicegate.policies.suggestions.evaluate import Suggestion
from sluicegate.text.safe_text import escape_line

CASES_FILE: Final = "cases/suggested.yaml"
TEXTS: Final = {
    "target": "Add “{subject}” to the known targets",
    "program": "Add “{subject}” to the table of programs, as one that runs the project's code",
    "command": "No longer ask about “{subject}”",
    "threshold": "Raise {subject}",
    "lower_threshold": "Lower {subject}",
    "remove_target": "Remove “{subject}” from the known targets",
    "ask": "Ask about {subject}",
    "deny": "Deny {subject}",
    "saved": "Questions saved: {questions}, or about {minutes} min.",
    "added": "Questions added: {questions}, or about {minutes} min.",
    "met": "Jobs that people denied or found wrong, and that it stops earlier: {count}.",
    "approved": "Found on {found} questions. Reviewers approved all {checked} later ones.",
    "confirmed": "Found on {found} questions. Users confirmed all {checked} later ones; no reviewer saw those.",
    "assumed": "Found on {found} calls. It also covers {checked} later ones, which are taken as approved.",
    "bound": "People would deny at most {share} % of such calls (95 % confidence).",
    "url": "It covers all that lies below. Data can leave in a URL, so strangers must not be able to read requests "
    "there.",
    "publish": "Rules about publishing then no longer see this command. Unlike a permit, that has no end.",
    "reason": "That holds for every topic of the rule. Check whether its reason names the old number.",
    "check": "The gate does not know what this program does. Check that it is no more harmful than a test.",
}


def describe_suggestion(
    suggestion: Suggestion, handling_sec: float, translate: Callable[[str], str] = str
) -> tuple[str, list[str]]:
    """Return a title and some sentences. ``handling_sec`` is how long a person needs for one question."""
    count = abs(suggestion.questions_saved)
    subject = suggestion.subject
    keys = ["met"] if suggestion.objections_met else []
    keys += ["saved" if suggestion.questions_saved >= 0 else "added"]
    if suggestion.checked_by:
        keys += [suggestion.checked_by, "bound"]
    # Some kinds of change come with a warning.
    looks_like_url = "." in subject and not {"@", " "} & {*subject}
    if suggestion.kind == "target" and looks_like_url:
        keys.append("url")
    elif suggestion.kind == "program":
        keys.append("check")
    elif suggestion.kind == "command":
        keys.append("publish")
    elif suggestion.kind.endswith("threshold"):
        keys.append("reason")
    values = {
        "questions": count,
        "minutes": round(count * handling_sec / 60),
        "count": suggestion.objections_met,
        "found": suggestion.found_on,
        "checked": suggestion.checked_on,
        "share": f"{math.ceil((suggestion.denied_share_max or 0) * 1000) / 10:g}",
    }
    title = translate(TEXTS[suggestion.kind]).format(subject=escape_line(subject, 400).replace("”", '"'))
    return title, [translate(TEXTS[key]).format(**values) for key in keys]


def apply_suggestions(texts: Mapping[str, str], suggestions: Iterable[Suggestion]) -> dict[str, str]:
    """Return the files with these changes and their cases. Raises BadInput if a file cannot be edited."""
    edits = []
    for suggestion in suggestions:
        cases = ({**case, "name": f"{case['name']} ({suggestion.id})"} for case in suggestion.cases)
        edits += [*suggestion.edits, *(Edit(CASES_FILE, "append", ("cases",), case) for case in cases)]
    return edit_texts(texts, edits)


def format_diff(before: Mapping[str, str], after: Mapping[str, str]) -> str:
    """Return a unified diff, which `patch -p1` applies in the folder of policies."""
    lines = (
        line if line.endswith("\n") else f"{line}\n\\ No newline at end of file\n"
        for name, text in after.items()
        for line in difflib.unified_diff(
            before.get(name, "").splitlines(keepends=True),
            text.splitlines(keepends=True),
            f"a/{name}" if name in before else "/dev/null",
            f"b/{name}",
            n=2,
        )
    )
    return "".join(lines)
