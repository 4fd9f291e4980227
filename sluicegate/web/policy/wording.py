"""Describe rules as whole sentences in the user's language, for people who do not read YAML.

For example, `match: {topics: ["job.support.refund"], amount_usd_above: 50}` becomes:

    The topic is `job.support.refund`.
    The amount in USD is above 50.

Templates show the names in backticks as code:

    >>> format_code_spans("The topic is `job.support.refund`.")
    Markup('The topic is <code>job.support.refund</code>.')
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, Literal

from babel.lists import format_list
from markupsafe import Markup

from sluicegate.policies.authoring.listing import DeadRuleCause, ListedRule
from sluicegate.policies.rules.conditions import Condition
from sluicegate.policies.rules.facts import FactTest
from sluicegate.policies.rules.formatting import ITEMS_SHOWN_MAX, quote_value
from sluicegate.policies.rules.windows import COUNT, parse_window
from sluicegate.text.safe_text import escape_text
from sluicegate.web.site import ui_text
from sluicegate.web.site.language import N_, _, format_number, get_locale, ngettext

RULE_DECISION_LABELS: Final = {
    "allow": (N_("Allows"), "good"),
    "allow_with_constraints": (N_("Allows within limits"), "good"),
    "require_approval": (N_("Asks a person"), "wait"),
    "deny": (N_("Denies"), "bad"),
}
JOB_DECISION_LABELS: Final = {
    "ALLOW": N_("Allowed"),
    "ALLOW_WITH_CONSTRAINTS": N_("Allowed, with limits"),
    "REQUIRE_APPROVAL": N_("Needs approval"),
    "DENY": N_("Denied"),
    "REFUSED": N_("Agent not listed"),
}
_UNREACHABLE_TEXTS: Final = {
    "fact": N_(
        "`actions.yaml` does not declare `{name}` for any of this rule's topics. Declare it, or change the rule."
    ),
    "tag": N_("`actions.yaml` gives each of this rule's topics a tag that the rule excludes, such as `{name}`."),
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
    ("done_before", True): N_("Another job has done the same action, or is doing it now."),
    ("done_before", False): N_("No other job has done the same action, or is doing it now."),
}
_WINDOW_TEXTS: Final = {
    "agent": N_("{fact} (the agent's total in {time})"),
    "owner": N_("{fact} (the total of the owner's agents in {time})"),
    "tenant": N_("{fact} (the total of all agents in {time})"),
}
_COMPARISONS: Final = {
    "one_of": N_("is {values}"),
    "none_of": N_("is not {values}"),
    "pattern": N_("fits the pattern {values}"),
    "not_pattern": N_("does not fit the pattern {values}"),
    "under": N_("lies under {values}"),
    "not_under": N_("does not lie under {values}"),
    "in_domain": N_("is in the domain {values}"),
    "not_in_domain": N_("is not in the domain {values}"),
}
_QUANTIFIERS: Final = {
    None: N_("`{name}` {comparisons}."),
    "every": N_("Every entry of `{name}` {comparisons}."),
    "any": N_("An entry of `{name}` {comparisons}."),
}
_TIMEOUTS: Final = {
    "deny": N_("If nobody decides in time, the request expires."),
    "escalate": N_("If nobody decides in time, the request goes to the next queue."),
    "approve": N_("If nobody decides in time, the request can be approved automatically."),
}


def format_code_spans(text: str) -> Markup:
    """Escape a text, and wrap what is in backticks in a code element."""
    pieces = enumerate(escape_text(text).split("`"))
    return Markup().join(Markup("<code>{}</code>").format(piece) if index % 2 else piece for index, piece in pieces)


def format_names(values: Sequence[str], style: Literal["standard", "or"] = "or") -> str:
    """Format names as a list of limited length."""
    listed = [quote_value(value) for value in values[:ITEMS_SHOWN_MAX]]
    rest_count = len(values) - ITEMS_SHOWN_MAX
    overflow = [ngettext("{count} other", "{count} others", rest_count)] if rest_count > 0 else []
    return format_list([*listed, *overflow], style, get_locale().language)


def explain_dead_rule(cause: DeadRuleCause) -> str:
    """Explain why a rule can never decide a job."""
    return _(_UNREACHABLE_TEXTS[cause.kind], name=cause.name)


def explain_failure(message: str) -> str:
    """Translate the error of a failed report. The report ran outside any request, so its error is still in English."""
    return ui_text.to_sentence(_(message))


def describe_conditions(rule: ListedRule) -> Iterator[str]:
    """Yield a sentence for each condition that must hold for a rule to match."""
    match = rule.source["match"]
    if not match:
        yield _("No rule matches the job.")
    if topics := match.get("topics"):
        yield _("The job has any topic.") if "*" in topics else _("The topic is {names}.", names=format_names(topics))
    if tags := match.get("risk_tags"):
        yield _("The job is tagged {names}.", names=format_names(tags))
    if tags := match.get("risk_tags_all"):
        yield _("The job is tagged {names}.", names=format_names(tags, "standard"))
    if (tags := match.get("risk_tags_only")) is not None:
        yield (
            _("The job has no tags other than {names}.", names=format_names(tags))
            if tags
            else _("The job has no tags.")
        )
    yield from map(_describe_fact_test, rule.tests)


def _describe_condition(condition: Condition) -> str:
    if condition.absent is not None:
        return _(N_("`{name}` is left out.") if condition.absent else N_("`{name}` is given."), name=condition.fact)
    comparisons = [
        _(
            _COMPARISONS[operator],
            values=_("one of the list `{name}`", name=values) if isinstance(values, str) else format_names(values),
        )
        for operator, values in condition.comparisons
    ]
    joined = format_list(comparisons, "standard", get_locale().language)
    return _(_QUANTIFIERS[condition.quantifier], name=condition.fact, comparisons=joined)


def _describe_fact_test(test: FactTest) -> str:
    if test.condition is not None:
        return _describe_condition(test.condition)
    if test.operator == "is":
        fallback = N_("`{name}` is true.") if test.threshold else N_("`{name}` is false.")
        return _(_FLAGS.get((test.fact, bool(test.threshold)), fallback), name=test.fact)
    window = parse_window(test.fact)
    name = test.fact if window is None else window.fact
    fact = _(_FACTS[name]) if name in _FACTS else quote_value(name)
    if window is not None:
        fact = _(_WINDOW_TEXTS[window.over], fact=fact, time=_format_exact_duration(window.length_ms // 1000))
    template = N_("{fact} is above {value}.") if test.operator == "above" else N_("{fact} is below {value}.")
    is_plain_number = abs(test.threshold) < 1e15 and round(test.threshold, 6) == test.threshold
    return _(template, fact=fact, value=format_number(test.threshold, 6) if is_plain_number else test.threshold)


def _format_exact_duration(seconds: int) -> str:
    """Format a duration without rounding, since it is a limit."""
    size, unit = next(candidate for candidate in ((3600, "h"), (60, "min"), (1, "s")) if seconds % candidate[0] == 0)
    return f"{format_number(seconds // size)} {unit}"


def describe_settings(rule: ListedRule, default_constraints: Mapping[str, Any]) -> Iterator[str]:
    """Yield sentences on a rule's limits and approval settings. Rare settings keep their YAML names."""
    remaining = {key: value for key, value in rule.source.items() if value is not None}
    limits = remaining.pop("constraints", {})
    if not limits and remaining["decision"] == "allow_with_constraints":
        limits = default_constraints
    if limits:
        yield _("Limits: {limits}.", limits=_format_settings(limits))
    if remaining["decision"] != "require_approval":
        return
    if "approvals" in remaining:
        yield ngettext("{count} person must approve.", "{count} people must approve.", remaining.pop("approvals"))
    if "route" in remaining:
        yield _("The request goes to the queue `{name}`.", name=remaining.pop("route"))
    if "timeout_sec" in remaining:
        yield _("Reviewers have {time} to decide.", time=_format_exact_duration(int(remaining.pop("timeout_sec"))))
    if "on_timeout" in remaining:
        yield _(_TIMEOUTS[remaining.pop("on_timeout")])
    further = {key: value for key, value in remaining.items() if key not in ("id", "match", "decision", "reason")}
    if further:
        yield _("Further settings: {settings}.", settings=_format_settings(further))


def _format_settings(values: Mapping[str, Any]) -> str:
    return format_names([f"{key}: {json.dumps(values[key], ensure_ascii=False)}" for key in sorted(values)], "standard")
