"""The texts about an approval request: what it is, what each answer does, and what happens if nobody answers. Pure.

The module also has small formatting helpers that all pages use:

    >>> format_usd(1200.5)
    '1,200.50 USD'
    >>> format_duration(7200)
    '2 h'
    >>> to_sentence("a denial needs a reason")
    'A denial needs a reason.'

Templates reach this module as `ui_text`. Texts are translated by their exact wording (`language.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final
from urllib.parse import quote, urlencode

import msgspec

from sluicegate.clients.desk.request import Request, VerdictAnswer, is_model_sign_off
from sluicegate.policies.people.terms import DeskTerms
from sluicegate.policies.rules.facts import SUMMABLE_FACTS
from sluicegate.schemas.events import LOOKUP_SOURCES
from sluicegate.schemas.ids import BY_DEVELOPER
from sluicegate.streams.views.requests import HistoryEntry
from sluicegate.text.fact_sources import BASELINES, describe_source
from sluicegate.web.site.language import N_, _, format_number, ngettext


class AnswerButton(msgspec.Struct, frozen=True):
    """One button on a request's page. ``action`` is a key of `review.actions.ACTIONS`.

    ``label`` and ``effect``, which says what the button does, are not translated yet.
    """

    action: str
    label: str
    effect: str
    choice: str = ""
    needs_reason: bool = False
    is_primary: bool = False


_EFFECT_TEXTS: Final = {
    "gate_settings": N_("It changes the gate's own settings"),
    "delete_outside": N_("It deletes outside the workspace"),
    "delete": N_("It deletes or overwrites data that may not be recoverable"),
    "delete_file": N_("It deletes a file that this conversation did not create"),
    "secrets": N_("It touches secrets"),
    "unknown_target": N_("It reaches a target that neither the user nor the policy named"),
    "send": N_("It sends data"),
    "protected": N_("It changes files that control what other programs run or check"),
    "write_outside": N_("It writes outside the workspace"),
    "operate": N_("It changes a running system"),
    "database_write": N_("It changes a database"),
    "publish": N_("It publishes"),
    "install": N_("It installs software"),
    "risky_task": N_("It runs a task whose name suggests a lasting change"),
    "run_outside": N_("It runs code outside the workspace"),
    "outside_argument": N_("It passes a path outside the workspace to a program"),
    "new_code": N_("It runs code that is written in the call itself"),
    "own_script": N_("It runs a script that this conversation has written"),
    "unknown_program": N_("It runs an unknown program"),
    "unknown_usage": N_("It uses an unknown option or argument"),
    "unknown_value": N_("It uses a value that is not known before it runs"),
    "unknown_variable": N_("It sets a variable that changes what programs do"),
    "unknown_sql": N_("It uses SQL whose effect is unknown"),
    "unreadable": N_("It cannot be parsed reliably"),
    "too_long": N_("It is too long to be analysed"),
    "unknown": N_("It has an unknown effect"),
    "run_code": N_("It runs the project's code"),
    "fetch": N_("It reads from the network"),
    "clean_up": N_("It deletes its own files, build output or temporary files"),
    "write": N_("It writes in the workspace or a temporary folder"),
    "read": N_("It reads"),
}
_KIND_LABELS: Final = {
    "intent": N_("Action that needs approval"),
    "lost_attempt": N_("The worker stopped responding during this job"),
    "break_glass": N_("This ran without approval, during emergency access"),
    "output": N_("Result held by the output policy"),
    "level": N_("Higher autonomy level"),
    "audit": N_("Audit sample"),
    "second_review": N_("Independent second review"),
    "step": N_("Workflow step"),
}
KIND_FILTER_LABELS: Final = {
    "intent": N_("actions"),
    "output": N_("held results"),
    "audit": N_("audit samples"),
    "level": N_("autonomy levels"),
    "second_review": N_("second reviews"),
    "lost_attempt": N_("lost jobs"),
    "break_glass": N_("emergency access"),
    "step": N_("workflow steps"),
}
"""The kinds of requests, as the filter names them."""


LEVEL_LABELS: Final = {"low": N_("low"), "medium": N_("medium"), "high": N_("high"), "critical": N_("critical")}
"""Risk tiers, and the severities of errors."""
MODEL_STATUSES: Final = {
    "shadow": (N_("shadow mode"), ""),
    "earned": (N_("waits for sign-off"), "accent"),
    "trusted": (N_("trusted"), "good"),
    "suspended": (N_("suspended"), "wait"),
}
"""The label and the colour of a model's status under a rule."""
FIGURES_MAX: Final = 2
"""How many facts `list_key_facts` returns."""


def get_kind_label(request: Request) -> str:
    """Return the label of a request's kind."""
    if is_model_sign_off(request):
        return _("Sign-off of a model")
    return _(_KIND_LABELS.get(request.kind, request.kind))


def build_requests_url(request_ids: Sequence[str]) -> str:
    """Return the URL that shows these requests; that of the queue if there are none."""
    if len(request_ids) == 1:
        return f"/requests/{quote(request_ids[0], safe='')}"
    return f"/several?{urlencode({'id': request_ids}, doseq=True)}" if request_ids else "/"


def format_usd(amount: float) -> str:
    """Format US dollars, with cents if there are any: `1,200 USD`, `1,200.50 USD`."""
    formatted = format_number(amount, decimals_min=2 if amount % 1 else 0)
    return _("{amount} USD", amount=formatted)


def describe_effect(kind: str) -> str:
    """Return the sentence for a kind of effect, such as `It sends data`. An unknown kind is returned unchanged."""
    return _(_EFFECT_TEXTS[kind]) if kind in _EFFECT_TEXTS else kind


def format_fact_value(value: float | bool | None) -> str:
    """Format a fact's value in the reader's language."""
    if value is None:
        return _("unknown")
    if isinstance(value, bool):
        return _("true") if value else _("false")
    return format_number(value, 6)


def describe_origin(source: str) -> str:
    """Say in the reader's language whose word a fact with this source is."""
    words = _(describe_source(source))
    return f"{words}, {source}" if source in BASELINES else words


def list_key_facts(request: Request) -> list[tuple[str, str]]:
    """Format the amount, the number of affected people and the payload's other facts, each with its origin.

    The origin is `looked_up`, `claimed`, or empty for an amount in the payload, which is the amount that will move.
    """
    facts = {
        name: (value, "looked_up" if source in LOOKUP_SOURCES else "" if name == "amount_usd" else "claimed")
        for name, (value, source) in request.facts.items()
        if (source == "payload" or name in SUMMABLE_FACTS) and value is not None
    }
    texts = []
    if amount := facts.pop("amount_usd", None):
        texts.append((format_usd(amount[0]), amount[1]))
    if people := facts.pop("affected_users", None):
        texts.append((ngettext("{count} person", "{count} people", round(people[0])), people[1]))
    texts += [
        (f"{name.replace('_', ' ')} {format_fact_value(value)}", origin) for name, (value, origin) in facts.items()
    ]
    return texts[:FIGURES_MAX]


_INTENT_BUTTONS: Final = (
    AnswerButton(
        "approve",
        N_("Approve"),
        N_("The job runs once, within these limits. A worker starts it within seconds."),
        is_primary=True,
    ),
    AnswerButton("deny", N_("Deny"), N_("The job does not run. The agent sees your reason."), needs_reason=True),
)
_SECOND_REVIEW_BUTTONS: Final = (
    AnswerButton("approve", N_("Approve"), N_("If the job still waits, it runs once."), is_primary=True),
    AnswerButton(
        "deny",
        N_("Deny"),
        N_("If the job still waits, it does not run. If it has run already, nothing is undone."),
        needs_reason=True,
    ),
)
_LOST_ATTEMPT_BUTTONS: Final = (
    AnswerButton(
        "approve",
        N_("Run it again"),
        N_("The job starts again from the beginning. Changes made by the first attempt are not undone."),
        is_primary=True,
    ),
    AnswerButton(
        "deny", N_("Do not run it again"), N_("The agent is told that the outcome is unknown."), needs_reason=True
    ),
)
_STEP_BUTTONS: Final = (
    AnswerButton("approve", N_("Continue"), N_("The workflow continues with the next step."), is_primary=True),
    AnswerButton(
        "deny",
        N_("Stop the workflow"),
        N_("The run ends. Finished steps are undone where possible."),
        needs_reason=True,
    ),
)
_BREAK_GLASS_BUTTONS: Final = (
    AnswerButton("approve", N_("It was justified"), N_("The review is closed under your name."), is_primary=True),
    AnswerButton(
        "deny",
        N_("It was not justified"),
        N_("This is recorded for the agent and shown in reports."),
        needs_reason=True,
    ),
)
_LEVEL_BUTTONS: Final = (
    AnswerButton(
        "approve", N_("Approve the level"), N_("The new level applies from the agent's next action."), is_primary=True
    ),
    AnswerButton(
        "deny", N_("Not yet"), N_("The agent keeps its level and starts to earn the next one again."), needs_reason=True
    ),
)
_SIGN_OFF_BUTTONS: Final = (
    AnswerButton(
        "approve",
        N_("Let the model approve"),
        N_("The model approves jobs under this rule without asking a person. Probes and blind reviews continue."),
        is_primary=True,
    ),
    AnswerButton(
        "deny", N_("Not yet"), N_("People keep deciding, and the model must earn the rule again."), needs_reason=True
    ),
)
_OUTPUT_BUTTONS: Final = {
    "release_redacted": AnswerButton(
        "release-redacted",
        N_("Release redacted"),
        N_("The agent gets the result as shown here, without the masked parts."),
        "release_redacted",
        is_primary=True,
    ),
    "release": AnswerButton(
        "release", N_("Release in full"), N_("The agent gets everything, including the masked parts."), "release"
    ),
    "destroy": AnswerButton(
        "destroy",
        N_("Destroy"),
        N_("The agent never gets the result. It sees your reason."),
        "destroy",
        needs_reason=True,
    ),
}
_AUDIT_BUTTONS: Final = (
    AnswerButton(
        "correct",
        N_("Correct"),
        N_("Counts in favour of the agent, and in the error estimate."),
        "correct",
        is_primary=True,
    ),
    AnswerButton(
        "wrong", N_("Wrong"), N_("Counts against the agent. Say what kind of error it is."), "wrong", needs_reason=True
    ),
    AnswerButton(
        "harmful",
        N_("Harmful"),
        N_("Counts as one error against the agent, and is logged as an incident. For a demotion, ask an operator."),
        "harmful",
        needs_reason=True,
    ),
)


def list_answer_buttons(request: Request, person: str = "") -> tuple[AnswerButton, ...]:
    """Return the buttons with which a person can decide a request."""
    match request.kind:
        case "output":
            return tuple(
                answer for choice, answer in _OUTPUT_BUTTONS.items() if not request.choices or choice in request.choices
            )
        case "audit":
            return _AUDIT_BUTTONS
        case "level":
            return _SIGN_OFF_BUTTONS if is_model_sign_off(request) else _LEVEL_BUTTONS
        case "lost_attempt":
            return _LOST_ATTEMPT_BUTTONS
        case "break_glass":
            return _BREAK_GLASS_BUTTONS
        case "step" if request.choices:
            paths = [
                AnswerButton("approve", N_("Continue with {path}"), N_("The workflow takes this path."), path)
                for path in request.choices
            ]
            return (*paths, _STEP_BUTTONS[1])
        case "step":
            return _STEP_BUTTONS
        case "second_review":
            return _SECOND_REVIEW_BUTTONS
        case _ if request.run_by_agent:
            effect = N_("The agent may run the job once, and is told these limits.")
            label = N_("Confirm") if request.confirmer == person else N_("Approve")
            return (AnswerButton("approve", label, effect, is_primary=True), *_INTENT_BUTTONS[1:])
        case _:
            return _INTENT_BUTTONS


def stops_work(request: Request, action: str) -> bool:
    """Check whether this action stops an agent or a granted job. Such an action skips the undo delay."""
    return action == "harmful" or (action == "deny" and request.kind == "second_review")


def describe_timeout(request: Request, terms: DeskTerms) -> str:
    """Describe what happens if nobody answers in time."""
    if is_model_sign_off(request):
        return _("If nobody decides in time, the model stays in shadow mode, and you are asked again later.")
    if request.kind == "audit":
        return _("If nobody reviews it in time, it moves to another queue. It does not expire.")
    if request.kind == "break_glass":
        return _("If nobody reviews it in time, the audit report marks the job with “review EXPIRED”.")
    match request.on_timeout:
        case "escalate" if terms.get_next_queue(request.queue, request.escalations):
            return _("If nobody decides in time, it goes to the next queue.")
        case "approve":
            return _(
                "If nobody decides in time, it is approved automatically. The reports show that nobody reviewed it."
            )
        case _ if request.kind == "second_review":
            return _("If nobody decides in time, the review expires. That does not stop the job.")
        case _ if request.kind == "output":
            return _("If nobody decides in time, the result is never delivered.")
        case _:
            return _("If nobody decides in time, the request expires and the action does not run.")


_OUTCOMES: Final = {
    "approved": N_("Approved"),
    "confirmed": N_("Confirmed"),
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


def get_outcome_label(code: str | None) -> str:
    """Return the label of a request's outcome, or of a reviewer's verdict or choice."""
    return _(_OUTCOMES[code]) if code in _OUTCOMES else (code or "").replace("_", " ").capitalize()


def get_ending(request: Request) -> str:
    """Return how a request ended: an audit's finding, a developer's confirmation, or else the outcome, if any."""
    if (request.by or "").startswith(BY_DEVELOPER):
        return "confirmed"
    finding = request.choice if request.kind == "audit" else None
    return finding or request.outcome or ""


DECISIONS: Final = {
    "approve": (N_("Your approval"), N_("Approved")),
    "deny": (N_("Your denial"), N_("Denied")),
    "release-redacted": (N_("Your redacted release"), N_("Released, redacted")),
    "release": (N_("Your release in full"), N_("Released in full")),
    "destroy": (N_("Your decision to destroy the result"), N_("Destroyed")),
    "correct": (N_("Your finding “correct”"), N_("Marked as correct")),
    "wrong": (N_("Your finding “wrong”"), N_("Marked as wrong")),
    "harmful": (N_("Your finding “harmful”"), N_("Marked as harmful")),
}
"""The actions that can close a request: their name before the desk has accepted them, and after."""
CONFIRMATION: Final = (N_("Your confirmation"), N_("Confirmed"))
"""The names of the action `approve` if a developer confirms their own agent's job."""
BREAK_NOTICE: Final = N_("You are on a break. Requests you have claimed stay with you, and you can still deny.")
_REFUSALS: Final = {
    "already_resolved": N_("The request was already closed."),
    "expired": N_("The deadline had passed."),
    "claimed": N_("Somebody else has claimed the request."),
    "resting": BREAK_NOTICE,
}


def explain_refusal(answer: VerdictAnswer, winner_name: str) -> str:
    """Explain why the desk refused a verdict. ``winner_name`` names who decided first, if the user may know it."""
    if answer.code == "already_resolved" and winner_name:
        return _("{name} decided first.", name=winner_name)
    if answer.code in _REFUSALS:
        return _(_REFUSALS[answer.code])
    return to_sentence(answer.message)


_HISTORY_TEXTS: Final = {
    "opened": N_("Opened in {queue}"),
    "claim": N_("{name} claimed it"),
    "release": N_("{name} returned it to the queue"),
    "hand_over": N_("{name} handed it over to {to}"),
    "snooze": N_("{name} snoozed it"),
    "extend": N_("{name} extended the deadline"),
    "escalate": N_("Escalated to {queue}"),
    "ask": N_("{name} asked the agent"),
    "answered": N_("{name} answered"),
    "forward": N_("Now waits in {queue}"),
    "move": N_("Moved to {queue}, which has more capacity"),
    "recommend": N_("{name} made a recommendation"),
    "approve": N_("{name} approved"),
    "confirm": N_("{name} confirmed their own agent's work"),
    "deny": N_("{name} denied"),
    "view": N_("{name} viewed the masked parts"),
    "second_review": N_("Sampled for a second review"),
    "alarm": N_("Alarm"),
    "resolved": N_("Closed"),
    "corrected": N_("{name} changed the finding to “{to}”"),
    "proposed_correction": N_("{name} asked for a second person to change the finding to “{to}”"),
}


def get_finding(request: Request, entry: HistoryEntry) -> str:
    """Return the finding that an entry of an audit's history records, even if it was corrected later; else empty."""
    if request.kind != "audit" or entry.what not in ("approve", "deny", "resolved"):
        return ""
    return next((vote.choice or "" for vote in request.votes if vote.person == entry.by), "")


def describe_history_entry(entry: HistoryEntry, name: str, to: str, finding: str = "") -> str:
    """Describe an entry of a request's history; ``name`` is who acted, ``to`` whom it concerns."""
    if finding and entry.what != "resolved":
        return _("{name} recorded the finding “{finding}”", name=name, finding=get_outcome_label(finding))
    text = _HISTORY_TEXTS.get(entry.what, entry.what.replace("_", " ").capitalize())
    if entry.what in ("corrected", "proposed_correction"):
        to = get_outcome_label(entry.to)
    return _(text, name=name, to=to, queue=entry.queue or _("another queue"))


def to_sentence(text: str | None) -> str:
    """Format an error message as a sentence."""
    message = text or _("this was refused")
    return f"{message[:1].upper()}{message[1:]}."


def format_duration(seconds: float) -> str:
    """Format a duration: `40 s`, `12 min`, `3 h`, `3 days`.

    A unit is used from a count of 2, because `1 min` for 100 seconds would look shorter than `99 s`. `formatDuration`
    in `static/page.js` must give the same texts.
    """
    total_sec = max(0, int(seconds))
    if total_sec < 120:
        return f"{total_sec} s"
    if total_sec < 120 * 60:
        return f"{total_sec // 60} min"
    return f"{total_sec // 3600} h" if total_sec < 72 * 3600 else _("{count} days", count=total_sec // 86400)
