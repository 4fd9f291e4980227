"""The texts of the page: what a request is, what each answer does, and what happens if nobody answers. Pure."""

from __future__ import annotations

import re
from typing import Final

import msgspec

from sluicegate.clients.desk.request import Moment, Request


class Answer(msgspec.Struct, frozen=True):
    """One button of a request, and what it does. ``word`` is the action's name in the address."""

    word: str
    label: str
    effect: str
    choice: str = ""
    needs_reason: bool = False
    main: bool = False


_KINDS: Final = {
    "intent": ("wants to run", "Action that needs approval"),
    "lost_attempt": ("may not have finished", "The worker stopped responding during this job"),
    "break_glass": ("used emergency access for", "This ran without approval, during emergency access"),
    "output": ("is waiting for the result of", "Result held by the output policy"),
    "level": ("asks for a higher autonomy level", "Autonomy level"),
    "audit": ("ran", "Finished job, sampled for review"),
    "second_review": ("wants to run", "Independent second review"),
    "step": ("needs a decision in", "Workflow step"),
}
KINDS: Final = {
    "intent": "actions",
    "output": "held results",
    "audit": "finished jobs",
    "level": "autonomy levels",
    "second_review": "second reviews",
    "lost_attempt": "lost jobs",
    "break_glass": "emergency access",
    "step": "workflow steps",
}
"""The kinds of requests, as the filter names them."""


def headline(request: Request) -> tuple[str, str]:
    """What stands behind the agent's name: a verb, and the topic where the verb needs one."""
    verb = _KINDS.get(request.kind, ("asks about", ""))[0]
    return verb, "" if request.kind == "level" else request.topic


def kind(request: Request) -> str:
    """The kind in a few words."""
    return _KINDS.get(request.kind, ("", request.kind))[1]


_UNITS: Final = {"usd": "US dollars"}
FIGURES_MAX: Final = 2


def figures(request: Request) -> list[str]:
    """The facts from the payload that rules use, so that similar requests can be told apart in a list."""
    found = []
    for name, (value, source) in request.facts.items():
        if source == "payload" and value is not None:
            unit = name.rpartition("_")[2]
            found.append(f"{value:g} {_UNITS[unit]}" if unit in _UNITS else f"{name.replace('_', ' ')} {value:g}")
    return found[:FIGURES_MAX]


_INTENT: Final = (
    Answer("approve", "Approve", "It runs once, within these limits. A worker starts it within seconds.", main=True),
    Answer("deny", "Deny", "It does not run. The agent sees your reason.", needs_reason=True),
)
_LOST: Final = (
    Answer(
        "approve",
        "Run it again",
        "It starts again from the beginning. Changes made by the first attempt are not undone.",
        main=True,
    ),
    Answer("deny", "Do not run it again", "The agent is told that the outcome is unknown."),
)
_STEP: Final = (
    Answer("approve", "Continue", "The workflow continues with the next step.", main=True),
    Answer("deny", "Stop the workflow", "The run ends. Finished steps are undone where possible.", needs_reason=True),
)
_EMERGENCY: Final = (
    Answer("approve", "It was justified", "The review is closed under your name.", main=True),
    Answer("deny", "It was not justified", "This is recorded for the agent and shown in reports.", needs_reason=True),
)
_LEVEL: Final = (
    Answer("approve", "Approve the level", "It applies from the agent's next action.", main=True),
    Answer("deny", "Not yet", "The agent keeps its level and starts to earn the next one again.", needs_reason=True),
)
_OUTPUT: Final = {
    "release_redacted": Answer(
        "release-redacted",
        "Release redacted",
        "The agent gets the result as shown here, without the masked parts.",
        "release_redacted",
        main=True,
    ),
    "release": Answer(
        "release", "Release in full", "The agent gets everything, including the masked parts.", "release"
    ),
    "destroy": Answer(
        "destroy", "Destroy", "The agent never gets the result. It sees your reason.", "destroy", needs_reason=True
    ),
}
_AUDIT: Final = (
    Answer("correct", "Correct", "Counts in favour of the agent, and in the error estimate.", "correct", main=True),
    Answer("wrong", "Wrong", "Counts against the agent. Say what kind of error it is.", "wrong", needs_reason=True),
    Answer("harmful", "Harmful", "Opens an incident. The agent loses its level at once.", "harmful", needs_reason=True),
)


def answers(request: Request) -> tuple[Answer, ...]:
    """The answers that a request takes."""
    match request.kind:
        case "output":
            return tuple(
                answer for choice, answer in _OUTPUT.items() if not request.choices or choice in request.choices
            )
        case "audit":
            return _AUDIT
        case "level":
            return _LEVEL
        case "lost_attempt":
            return _LOST
        case "break_glass":
            return _EMERGENCY
        case "step" if request.choices:
            paths = [
                Answer("approve", f"Continue with {path}", "The workflow takes this path.", path)
                for path in request.choices
            ]
            return (*paths, _STEP[1])
        case "step":
            return _STEP
        case _ if request.run_by_agent:
            told = "The agent may run it once, and is told these limits."
            return (Answer("approve", "Approve", told, main=True), *_INTENT[1:])
        case _:
            return _INTENT


def timeout(request: Request) -> str:
    """What happens if nobody answers."""
    if request.kind == "audit":
        return "If nobody reviews it in time, it moves to another queue. It does not expire."
    if request.kind == "break_glass":
        return "If nobody reviews it in time, the reports say so."
    match request.on_timeout:
        case "escalate":
            return "If nobody decides in time, it goes to the next queue."
        case "approve":
            return "If nobody decides in time, it is approved automatically. The reports show that nobody reviewed it."
        case _ if request.kind == "output":
            return "If nobody decides in time, the result is never delivered."
        case _:
            return "If nobody decides in time, the request expires and the action does not run."


_OUTCOMES: Final = {
    "release_redacted": "Released, redacted",
    "release": "Released in full",
    "destroy": "Destroyed",
}


def outcome(word: str | None) -> str:
    """How a request ended, or what one person said: an outcome, a verdict or a choice."""
    return _OUTCOMES.get(word or "", (word or "").replace("_", " ").capitalize())


_MOMENTS: Final = {
    "opened": "Opened in {queue}",
    "claim": "{name} claimed it",
    "release": "{name} returned it to the queue",
    "hand_over": "{name} handed it over to {to}",
    "snooze": "{name} snoozed it",
    "extend": "{name} extended the deadline",
    "escalate": "Escalated to {queue}",
    "ask": "{name} asked the agent",
    "answered": "{name} answered",
    "move": "Moved to {queue}, which has more capacity",
    "recommend": "{name} recommends",
    "approve": "{name} approved",
    "deny": "{name} denied",
    "view": "{name} viewed the masked parts",
    "second_review": "Sampled for a second review",
    "alarm": "Alarm",
    "resolved": "Closed",
}


def moment(found: Moment, name: str, to: str) -> str:
    """One entry of a request's history; ``name`` and ``to`` are the names of who did it and whom it concerns."""
    text = _MOMENTS.get(found.what, found.what.replace("_", " ").capitalize())
    return text.format(name=name, to=to, queue=found.queue or "another queue")


def event_name(type_name: str) -> str:
    """An event's class name as words: `VerdictAccepted` is `Verdict accepted`."""
    return re.sub(r"(?<=[a-z])(?=[A-Z])", " ", type_name).capitalize()


def sentence(text: str | None) -> str:
    """An error message as a sentence."""
    said = text or "this was refused"
    return f"{said[:1].upper()}{said[1:]}."


def lasting(seconds: float) -> str:
    """A duration: `40 s`, `12 min`, `3 h`, `2 days`."""
    whole = max(0, int(seconds))
    if whole < 100:
        return f"{whole} s"
    if whole < 100 * 60:
        return f"{whole // 60} min"
    return f"{whole // 3600} h" if whole < 72 * 3600 else f"{whole // 86400} days"


def plural(count: int, one: str, many: str = "") -> str:
    """`1 request`, `2 requests`."""
    return f"{count} {one if count == 1 else many or one + 's'}"
