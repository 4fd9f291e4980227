"""The texts of the page: what a request is, what each answer does, and what happens if nobody answers. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final
from urllib.parse import quote, urlencode

import msgspec

from sluicegate.clients.desk.request import Request, VerdictAnswer
from sluicegate.streams.views.requests import Moment
from sluicegate.web.site.language import N_, _, ngettext, number


class Answer(msgspec.Struct, frozen=True):
    """One button of a request, and what it does. ``word`` is the action's name in the address; texts are English."""

    word: str
    label: str
    effect: str
    choice: str = ""
    needs_reason: bool = False
    main: bool = False


_KINDS: Final = {
    "intent": N_("Action that needs approval"),
    "lost_attempt": N_("The worker stopped responding during this job"),
    "break_glass": N_("This ran without approval, during emergency access"),
    "output": N_("Result held by the output policy"),
    "level": N_("Higher autonomy level"),
    "audit": N_("Finished job, sampled for review"),
    "second_review": N_("Independent second review"),
    "step": N_("Workflow step"),
}
KINDS: Final = {
    "intent": N_("actions"),
    "output": N_("held results"),
    "audit": N_("finished jobs"),
    "level": N_("autonomy levels"),
    "second_review": N_("second reviews"),
    "lost_attempt": N_("lost jobs"),
    "break_glass": N_("emergency access"),
    "step": N_("workflow steps"),
}
"""The kinds of requests, as the filter names them."""


GRADES: Final = {"low": N_("low"), "medium": N_("medium"), "high": N_("high"), "critical": N_("critical")}
"""Risk tiers, and the severities of errors."""
FIGURES_MAX: Final = 2


def kind(request: Request) -> str:
    """The kind in a few words."""
    return _(_KINDS.get(request.kind, request.kind))


def address(request_ids: Sequence[str]) -> str:
    """The page that shows these requests; the queue if there are none."""
    if len(request_ids) == 1:
        return f"/requests/{quote(request_ids[0], safe='')}"
    return f"/several?{urlencode({'id': request_ids}, doseq=True)}" if request_ids else "/"


def dollars(amount: float) -> str:
    """An amount of US dollars, with cents if it has any: `1,200 USD`, `1,200.50 USD`."""
    written = number(amount, decimals_min=2 if amount % 1 else 0)
    return _("{amount} USD", amount=written)


def figures(request: Request) -> list[str]:
    """What is at stake, by the facts from the payload: the amount and the number of people before any other."""
    facts = {
        name: value for name, (value, source) in request.facts.items() if source == "payload" and value is not None
    }
    found = []
    if "amount_usd" in facts:
        found.append(dollars(facts.pop("amount_usd")))
    if "affected_users" in facts:
        people = round(facts.pop("affected_users"))
        found.append(ngettext("{count} person", "{count} people", people))
    found += [f"{name.replace('_', ' ')} {number(value, 6)}" for name, value in facts.items()]
    return found[:FIGURES_MAX]


_INTENT: Final = (
    Answer(
        "approve", N_("Approve"), N_("It runs once, within these limits. A worker starts it within seconds."), main=True
    ),
    Answer("deny", N_("Deny"), N_("It does not run. The agent sees your reason."), needs_reason=True),
)
_LOST: Final = (
    Answer(
        "approve",
        N_("Run it again"),
        N_("It starts again from the beginning. Changes made by the first attempt are not undone."),
        main=True,
    ),
    Answer("deny", N_("Do not run it again"), N_("The agent is told that the outcome is unknown."), needs_reason=True),
)
_STEP: Final = (
    Answer("approve", N_("Continue"), N_("The workflow continues with the next step."), main=True),
    Answer(
        "deny",
        N_("Stop the workflow"),
        N_("The run ends. Finished steps are undone where possible."),
        needs_reason=True,
    ),
)
_EMERGENCY: Final = (
    Answer("approve", N_("It was justified"), N_("The review is closed under your name."), main=True),
    Answer(
        "deny",
        N_("It was not justified"),
        N_("This is recorded for the agent and shown in reports."),
        needs_reason=True,
    ),
)
_LEVEL: Final = (
    Answer("approve", N_("Approve the level"), N_("It applies from the agent's next action."), main=True),
    Answer(
        "deny", N_("Not yet"), N_("The agent keeps its level and starts to earn the next one again."), needs_reason=True
    ),
)
_OUTPUT: Final = {
    "release_redacted": Answer(
        "release-redacted",
        N_("Release redacted"),
        N_("The agent gets the result as shown here, without the masked parts."),
        "release_redacted",
        main=True,
    ),
    "release": Answer(
        "release", N_("Release in full"), N_("The agent gets everything, including the masked parts."), "release"
    ),
    "destroy": Answer(
        "destroy",
        N_("Destroy"),
        N_("The agent never gets the result. It sees your reason."),
        "destroy",
        needs_reason=True,
    ),
}
_AUDIT: Final = (
    Answer(
        "correct", N_("Correct"), N_("Counts in favour of the agent, and in the error estimate."), "correct", main=True
    ),
    Answer(
        "wrong", N_("Wrong"), N_("Counts against the agent. Say what kind of error it is."), "wrong", needs_reason=True
    ),
    Answer(
        "harmful",
        N_("Harmful"),
        N_("Opens an incident. The agent loses its level at once."),
        "harmful",
        needs_reason=True,
    ),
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
                Answer("approve", N_("Continue with {path}"), N_("The workflow takes this path."), path)
                for path in request.choices
            ]
            return (*paths, _STEP[1])
        case "step":
            return _STEP
        case _ if request.run_by_agent:
            told = N_("The agent may run it once, and is told these limits.")
            return (Answer("approve", N_("Approve"), told, main=True), *_INTENT[1:])
        case _:
            return _INTENT


def stops_work(request: Request, word: str) -> bool:
    """Whether this answer stops an agent or a granted job. That must not wait for an undo."""
    return word == "harmful" or (word == "deny" and request.kind == "second_review")


def timeout(request: Request) -> str:
    """What happens if nobody answers."""
    if request.kind == "audit":
        return _("If nobody reviews it in time, it moves to another queue. It does not expire.")
    if request.kind == "break_glass":
        return _("If nobody reviews it in time, the reports say so.")
    match request.on_timeout:
        case "escalate":
            return _("If nobody decides in time, it goes to the next queue.")
        case "approve":
            return _(
                "If nobody decides in time, it is approved automatically. The reports show that nobody reviewed it."
            )
        case _ if request.kind == "output":
            return _("If nobody decides in time, the result is never delivered.")
        case _:
            return _("If nobody decides in time, the request expires and the action does not run.")


_OUTCOMES: Final = {
    "approved": N_("Approved"),
    "denied": N_("Denied"),
    "expired": N_("Expired"),
    "withdrawn": N_("Withdrawn"),
    "correct": N_("Correct"),
    "wrong": N_("Wrong"),
    "harmful": N_("Harmful"),
    "release_redacted": N_("Released, redacted"),
    "release": N_("Released in full"),
    "destroy": N_("Destroyed"),
}


def outcome(word: str | None) -> str:
    """How a request ended, or what one person said: an outcome, a verdict or a choice."""
    return _(_OUTCOMES[word]) if word in _OUTCOMES else (word or "").replace("_", " ").capitalize()


DECISIONS: Final = {
    "approve": (N_("Your approval"), N_("Approved")),
    "deny": (N_("Your denial"), N_("Denied")),
    "release-redacted": (N_("Your release, redacted"), N_("Released, redacted")),
    "release": (N_("Your release in full"), N_("Released in full")),
    "destroy": (N_("Your order to destroy"), N_("Destroyed")),
    "correct": (N_("Your finding “correct”"), N_("Marked as correct")),
    "wrong": (N_("Your finding “wrong”"), N_("Marked as wrong")),
    "harmful": (N_("Your finding “harmful”"), N_("Marked as harmful")),
}
"""The actions that can close a request: their name before the desk has accepted them, and after."""
RESTING: Final = N_("You are on a break. Requests you have claimed stay with you, and you can still deny.")
_REFUSALS: Final = {
    "already_resolved": N_("The request was already closed."),
    "expired": N_("The deadline had passed."),
    "claimed": N_("Somebody else has claimed the request."),
    "resting": RESTING,
}


def refusal(said: VerdictAnswer, first: str) -> str:
    """Why an answer did not count. ``first`` is the name of who was first, if the reader may know it."""
    if said.code != "already_resolved" or not first:
        return _(_REFUSALS[said.code]) if said.code in _REFUSALS else sentence(said.message)
    return _("{name} decided first.", name=first)


_MOMENTS: Final = {
    "opened": N_("Opened in {queue}"),
    "claim": N_("{name} claimed it"),
    "release": N_("{name} returned it to the queue"),
    "hand_over": N_("{name} handed it over to {to}"),
    "snooze": N_("{name} snoozed it"),
    "extend": N_("{name} extended the deadline"),
    "escalate": N_("Escalated to {queue}"),
    "ask": N_("{name} asked the agent"),
    "answered": N_("{name} answered"),
    "move": N_("Moved to {queue}, which has more capacity"),
    "recommend": N_("{name} recommends"),
    "approve": N_("{name} approved"),
    "deny": N_("{name} denied"),
    "view": N_("{name} viewed the masked parts"),
    "second_review": N_("Sampled for a second review"),
    "alarm": N_("Alarm"),
    "resolved": N_("Closed"),
}


def moment(found: Moment, name: str, to: str) -> str:
    """One entry of a request's history; ``name`` and ``to`` are the names of who did it and whom it concerns."""
    text = _MOMENTS.get(found.what, found.what.replace("_", " ").capitalize())
    return _(text, name=name, to=to, queue=found.queue or _("another queue"))


def sentence(text: str | None) -> str:
    """An error message as a sentence."""
    said = text or _("this was refused")
    return f"{said[:1].upper()}{said[1:]}."


def lasting(seconds: float) -> str:
    """A duration: `40 s`, `12 min`, `3 h`, `2 days`."""
    whole = max(0, int(seconds))
    if whole < 100:
        return f"{whole} s"
    if whole < 100 * 60:
        return f"{whole // 60} min"
    return f"{whole // 3600} h" if whole < 72 * 3600 else _("{count} days", count=whole // 86400)
