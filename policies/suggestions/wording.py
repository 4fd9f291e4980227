"""Describe suggestions to people, and apply them to the texts of policy files. Pure.

`describe_suggestion` returns a title and a few sentences, for example:

    Add “ann@example.com” to the known targets
    This change would have saved 12 of the past approval requests, or about 6 min of review.
    The suggestion is based on 2 jobs that people agreed to. ...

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
    "program": "Add “{subject}” to the table of programs, as a program that runs the project's code",
    "wrapper": "Add “{subject}” to the table of programs, as a wrapper that runs the command after it",
    "command": "Stop asking for approval of “{subject}”",
    "threshold": "Raise the threshold {subject}",
    "lower_threshold": "Lower the threshold {subject}",
    "remove_target": "Remove “{subject}” from the known targets",
    "ask": "Require approval for {subject}",
    "deny": "Deny {subject}",
    "saved": (
        "This change would have saved {questions} of the past approval requests, or about {minutes} min of review."
    ),
    "added": (
        "This change would have increased the number of approval requests by {questions}, or about {minutes} min of "
        "review."
    ),
    "met": "The policy would have been stricter with {count} of the jobs that people denied or found wrong.",
    "approved": (
        "The suggestion is based on {found} jobs that people agreed to. It was tested on later requests of the same "
        "kind, of which reviewers approved {checked} out of {checked}."
    ),
    "confirmed": (
        "The suggestion is based on {found} jobs that people agreed to. It was tested on later calls of the same "
        "kind, of which the agent's users confirmed {checked} out of {checked}. No reviewer saw those later calls."
    ),
    "assumed": (
        "The suggestion is based on {found} recorded calls, and also covers {checked} of the later calls. Those calls "
        "are assumed to be approved, because their runs continued."
    ),
    "bound": "With 95 % confidence, people would deny at most {share} % of such calls.",
    "url": (
        "The new entry also covers every URL below this address. An agent can send data out in a URL, so make sure "
        "that strangers cannot read the requests that arrive there."
    ),
    "publish": (
        "After this change, rules about publishing no longer match the plain form of this command. A permit would "
        "expire, but this change stays in the policy until you remove it."
    ),
    "reason": (
        "The new threshold applies to every job topic that the rule matches. If the rule's reason mentions the old "
        "number, update the reason too."
    ),
    "unwrap": (
        "The gate will judge only the wrapped command. Make sure that this program runs the command unchanged, on the "
        "same machine and without more privileges."
    ),
    "check": (
        "The gate does not know what this program does. Make sure that it can do no more harm than running the "
        "project's tests."
    ),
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
    elif suggestion.kind == "wrapper":
        keys.append("unwrap")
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
