"""A rule in the reader's language, as whole sentences. Names stand in backticks, which `marked` turns into code."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, Literal

from babel.lists import format_list
from markupsafe import Markup

from sluicegate.policies.authoring.listing import ListedRule, Never
from sluicegate.policies.changes.wording import ITEMS_SHOWN_MAX, quoted
from sluicegate.policies.rules.facts import FactTest
from sluicegate.policies.rules.windows import COUNT, window_of
from sluicegate.schemas.safe_text import escape_text
from sluicegate.web.site import words
from sluicegate.web.site.language import N_, _, ngettext, number, reader

DOES: Final = {
    "allow": (N_("Allows"), "good"),
    "allow_with_constraints": (N_("Allows within limits"), "good"),
    "require_approval": (N_("Asks a person"), "wait"),
    "deny": (N_("Denies"), "bad"),
}
DECIDED: Final = {
    "ALLOW": N_("Allowed"),
    "ALLOW_WITH_CONSTRAINTS": N_("Allowed, with limits"),
    "REQUIRE_APPROVAL": N_("Needs approval"),
    "DENY": N_("Denied"),
    "REFUSED": N_("Agent not listed"),
}
_NEVER: Final = {
    "fact": N_("`actions.yaml` declares `{name}` for none of its topics. Declare it, or change the rule."),
    "tag": N_("`actions.yaml` gives each of its topics a tag that it excludes, such as `{name}`."),
    "rule": N_("`{name}` is stricter and matches every job that this rule matches."),
}
_FACTS: Final = {
    "amount_usd": N_("The amount in USD"),
    "affected_users": N_("The number of people affected"),
    "confidence": N_("The agent's own confidence"),
    "anomaly_score": N_("The anomaly score"),
    "retry_count": N_("The number of earlier tries"),
    COUNT: N_("The number of jobs"),
}
_FLAGS: Final = {
    ("first_time_action", True): N_("The agent does this for the first time."),
    ("first_time_action", False): N_("The agent has done this before."),
    ("done_before", True): N_("Another job does or did the same."),
    ("done_before", False): N_("No other job does or did the same."),
}
_SUMS: Final = {
    "agent": N_("{fact} (the agent's total in {time})"),
    "owner": N_("{fact} (the total of the owner's agents in {time})"),
    "tenant": N_("{fact} (the total of all agents in {time})"),
}
_TIMEOUTS: Final = {
    "deny": N_("Without an answer it expires."),
    "escalate": N_("Without an answer it goes to the next queue."),
    "approve": N_("Without an answer it can be approved by time-out."),
}


def marked(text: str) -> Markup:
    """The text, escaped, with what stands in backticks as code."""
    pieces = enumerate(escape_text(text).split("`"))
    return Markup().join(Markup("<code>{}</code>").format(piece) if at % 2 else piece for at, piece in pieces)


def names(values: Sequence[str], style: Literal["standard", "or"] = "or") -> str:
    """Names in a list of limited length."""
    shown, rest = [quoted(value) for value in values[:ITEMS_SHOWN_MAX]], len(values) - ITEMS_SHOWN_MAX
    more = [ngettext("{count} other", "{count} others", rest)] if rest > 0 else []
    return format_list([*shown, *more], style, reader().language)


def never(found: Never) -> str:
    """Why a rule cannot decide."""
    return _(_NEVER[found.why], name=found.name)


def failure(message: str) -> str:
    """Why a report failed. It was made for no reader, so it is translated here."""
    return words.sentence(_(message))


def conditions(rule: ListedRule) -> Iterator[str]:
    """All that must be true for a rule to match."""
    match = rule.written["match"]
    if not match:
        yield _("No rule matches the job.")
    if topics := match.get("topics"):
        yield _("The job has any topic.") if "*" in topics else _("The topic is {names}.", names=names(topics))
    if tags := match.get("risk_tags"):
        yield _("The job is tagged {names}.", names=names(tags))
    if tags := match.get("risk_tags_all"):
        yield _("The job is tagged {names}.", names=names(tags, "standard"))
    if (tags := match.get("risk_tags_only")) is not None:
        yield _("The job has no tag but {names}.", names=names(tags)) if tags else _("The job has no tags.")
    yield from map(_compared, rule.tests)


def _compared(test: FactTest) -> str:
    if test.operator == "is":
        plain = N_("`{name}` is true.") if test.threshold else N_("`{name}` is false.")
        return _(_FLAGS.get((test.fact, bool(test.threshold)), plain), name=test.fact)
    window = window_of(test.fact)
    name = test.fact if window is None else window.fact
    fact = _(_FACTS[name]) if name in _FACTS else quoted(name)
    if window is not None:
        fact = _(_SUMS[window.over], fact=fact, time=_exactly(window.length_ms // 1000))
    said = N_("{fact} is above {value}.") if test.operator == "above" else N_("{fact} is below {value}.")
    usual = abs(test.threshold) < 1e15 and round(test.threshold, 6) == test.threshold
    return _(said, fact=fact, value=number(test.threshold, 6) if usual else test.threshold)


def _exactly(seconds: int) -> str:
    """A duration that is not rounded, since it is a limit."""
    size, unit = next(each for each in ((3600, "h"), (60, "min"), (1, "s")) if seconds % each[0] == 0)
    return f"{number(seconds // size)} {unit}"


def terms(rule: ListedRule, default_constraints: Mapping[str, Any]) -> Iterator[str]:
    """What else a rule sets: limits, and how people are asked. Rare settings keep the names of the file."""
    rest = {key: value for key, value in rule.written.items() if value is not None}
    limits = rest.pop("constraints", {})
    if limits := limits or (default_constraints if rest["decision"] == "allow_with_constraints" else {}):
        yield _("Limits: {limits}.", limits=_pairs(limits))
    if rest["decision"] != "require_approval":
        return
    if "approvals" in rest:
        yield ngettext("{count} person must approve.", "{count} people must approve.", rest.pop("approvals"))
    if "route" in rest:
        yield _("It waits in the queue `{name}`.", name=rest.pop("route"))
    if "timeout_sec" in rest:
        yield _("People have {time}.", time=_exactly(int(rest.pop("timeout_sec"))))
    if "on_timeout" in rest:
        yield _(_TIMEOUTS[rest.pop("on_timeout")])
    if rest := {key: value for key, value in rest.items() if key not in ("id", "match", "decision", "reason")}:
        yield _("Further settings: {settings}.", settings=_pairs(rest))


def _pairs(values: Mapping[str, Any]) -> str:
    return names([f"{key}: {json.dumps(values[key], ensure_ascii=False)}" for key in sorted(values)], "standard")
