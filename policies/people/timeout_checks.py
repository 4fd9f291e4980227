"""Warn about `require_approval` rules whose jobs run if nobody answers in time. Pure.

A rule can ask for that with `on_timeout: approve`, but it can also happen by default. A reversible action with only
harmless tags and a small amount has the tier `low`, and a timeout approves its requests (see `requests`). The author of
such a rule may expect that a person always decides, so `policy check` warns:

    if nobody answers in time, `job.orders.list` runs: it is reversible, so its tier is `low`
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from pydantic import BaseModel

from sluicegate.files.source import Source
from sluicegate.policies.documents import models as docs
from sluicegate.policies.parsing.fields import Match
from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.people.requests import AMOUNT, LOW_TAGS, LOW_USD

Path = tuple[str | int, ...]
_FIX = "write `on_timeout: deny` or `escalate` if a person must always decide"


def check_timeout_approvals(sources: Mapping[str, Source], models: Mapping[str, BaseModel | None]) -> None:
    """Record a warning at each rule that approves after a timeout, explicitly or by default."""
    actions = [entry for model in models.values() if isinstance(model, docs.ActionsDocument) for entry in model.actions]
    low_tier_actions = [
        entry for entry in actions if entry.reversible and entry.risk_tags and {*entry.risk_tags} <= LOW_TAGS
    ]
    for file, model in models.items():
        if isinstance(model, docs.RulesDocument):
            _check_rules(sources[file], ("rules",), model.rules, low_tier_actions)
        elif isinstance(model, docs.AutonomyDocument):
            for name, level in model.autonomy_levels.items():
                _check_rules(sources[file], ("autonomy_levels", name, "rules"), level.rules, low_tier_actions)


def _check_rules(
    source: Source, path: Path, rules: Iterable[docs.Rule], low_tier_actions: Iterable[docs.ActionEntry]
) -> None:
    for index, rule in enumerate(rules):
        if rule.decision != "require_approval":
            continue
        if rule.on_timeout == "approve" and rule.tier != "high":
            message = "if nobody answers in time, the action runs without a decision by a person"
            source.add_fault((*path, index, "on_timeout"), message, _FIX, at_key=True, severity="warning")
        elif rule.on_timeout is None and rule.tier in (None, "low") and not (rule.approvals or rule.thresholds):
            matching_topics = (_find_matching_topic(rule.match, entry) for entry in low_tier_actions)
            topic = next((matched for matched in matching_topics if matched is not None), None)
            if topic is not None:
                message = f"if nobody answers in time, `{topic}` runs: it is reversible, so its tier is `low`"
                source.add_fault((*path, index, "decision"), message, _FIX, at_key=True, severity="warning")


def _find_matching_topic(match: Match, entry: docs.ActionEntry) -> str | None:
    """Return a topic of a low-tier action that this match may apply to, or None."""
    tags = {*(match.risk_tags or LOW_TAGS)} & LOW_TAGS
    above = match.get_fact_tests().get(f"{AMOUNT}_above", 0)
    if not isinstance(above, int | float):  # another check reports this mistake
        return None
    if not tags or not {*(match.risk_tags_all or ())} <= LOW_TAGS or above >= LOW_USD:
        return None
    patterns = match.topics or ["*"]
    matching = (
        topic
        for topic in entry.topics
        if any(Glob(pattern).matches(topic) or Glob(topic).matches(pattern) for pattern in patterns)
    )
    return next(matching, None)
