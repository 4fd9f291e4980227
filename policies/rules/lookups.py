"""Validate looked-up facts, judge a job whose lookup has not answered, and notice facts that became worse. Pure.

A value of the wrong type counts as missing, and makes the lookup count as failed:

    >>> terms = LookupTerms({"order_age_days": "number", "exceeds_order": "boolean"})
    >>> terms.read_facts(LookedUp({"order_age_days": 45, "exceeds_order": "no"}))
    {'order_age_days': 45, 'exceeds_order': None, 'lookup_failed': True}

A missing fact from the payload is the agent's own doing, so a rule that might deny the job does deny it. A missing
looked-up fact is not, so `soften_denials` lets a person decide instead.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from sluicegate.policies.rules.evaluate import RANKS, FactValue, ResidualRule, Residue, find_missing_facts
from sluicegate.policies.rules.facts import LOOKUP_FAILED, SUMMABLE_FACTS, FactTest
from sluicegate.policies.rules.windows import parse_window
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.lookup_answers import validate_value
from sluicegate.schemas.lookup_events import BY_APPLICATION, BY_WORKER
from sluicegate.schemas.records import FactKind, TextFinding

CUSTOMER: Final = "customer"
"""The text fact that names the customer whose records a job's result may contain."""
MESSAGE: Final = "message"
"""The text fact with the incoming message that a job answers."""
LOOKUP_TIMEOUT_SEC: Final = 10.0
WORSE_BY: Final = 0.1
"""By how much of its value a number may move further past a limit before an approval stops covering it.

An age grows while a request waits. If any growth counted, a job with a fractional age could never be approved.
"""
_APPROVE, _DENY = RANKS["REQUIRE_APPROVAL"], RANKS["DENY"]


class LookedUp(NamedTuple):
    """What the lookup and the scanners of a job have returned, decrypted but not validated."""

    values: Mapping[str, Any] = {}
    has_failed: bool = False
    recipient: tuple[str, ...] = ()
    findings: tuple[TextFinding, ...] = ()
    customer_tag: str = ""
    """The keyed hash of the text fact `customer`, if output review needs it."""


class Scanner(msgspec.Struct, frozen=True):
    """A user's function that adds findings, with the pool that runs it."""

    name: str
    pool: str
    timeout_sec: float


class LookupTerms(msgspec.Struct, frozen=True):
    """The facts that the lookup of a job topic returns, by name, and who answers."""

    kinds: Mapping[str, FactKind]
    pool: str = "default"
    timeout_sec: float = LOOKUP_TIMEOUT_SEC

    @property
    def source(self) -> str:
        """The source with which its facts are recorded."""
        return BY_APPLICATION if self.pool == AGENT_POOL else BY_WORKER

    @property
    def number_names(self) -> tuple[str, ...]:
        """The names of the facts that rules compare as numbers or booleans, including `lookup_failed`."""
        return (*(name for name, kind in self.kinds.items() if kind != "text"), LOOKUP_FAILED)

    def read_facts(self, looked_up: LookedUp | None) -> dict[str, FactValue]:
        """Return the facts of `number_names`. Before the lookup has been asked (None), all of them are unknown."""
        if looked_up is None:
            return dict.fromkeys(self.number_names)
        values = {name: validate_value(name, kind, looked_up.values.get(name)) for name, kind in self.kinds.items()}
        numbers = {name: values[name] for name in self.number_names[:-1]}
        return numbers | {LOOKUP_FAILED: looked_up.has_failed or None in values.values()}

    def is_origin_of(self, fact: str) -> bool:
        """Return whether a fact is looked up, is a condition on a looked-up text, or sums a looked-up number."""
        window = parse_window(fact)
        name = fact.partition(":")[0] if window is None else window.fact
        return name in self.kinds or name == LOOKUP_FAILED

    def select_own(self, facts: Mapping[str, FactValue]) -> dict[str, FactValue]:
        """Return the looked-up facts and the conditions on them, without sums, which change with other jobs too."""
        return {name: value for name, value in facts.items() if name.partition(":")[0] in self.kinds}

    def list_unanswered(self, facts: Mapping[str, FactValue]) -> frozenset[str]:
        """Return the facts that are missing because the lookup has failed, or has not been asked yet."""
        if facts.get(LOOKUP_FAILED) is False:
            return frozenset()
        return frozenset(name for name, value in facts.items() if value is None and self.is_origin_of(name))


def soften_denials(residue: Residue, facts: Mapping[str, FactValue], unanswered: Collection[str]) -> Residue:
    """Return the rules with an approval in place of each denial that the ``unanswered`` facts could avoid.

    A denial is uncertain if the rule tests such a fact, or if an earlier rule of its layer does and would not deny.
    """
    layers = []
    may_escape_default = False
    for layer in residue.layers:
        rules, may_escape = [], False
        for rule in layer:
            is_open = any(name in unanswered for name in find_missing_facts(rule.tests, facts) or ())
            rules.append(_soften(rule) if is_open or may_escape else rule)
            may_escape |= is_open and rule.rank < _DENY
        layers.append(tuple(rules))
        may_escape_default |= may_escape
    default = _soften(residue.default) if may_escape_default else residue.default
    return replace(residue, layers=tuple(layers), default=default)


def _soften(rule: ResidualRule) -> ResidualRule:
    if rule.rank < _DENY:
        return rule
    # Its own terms keep it from being merged with another rule, so the reviewer sees that it might deny the job.
    return replace(rule, rank=_APPROVE, ref=replace(rule.ref, decision="REQUIRE_APPROVAL"), terms=rule.ref.key)


def has_become_worse(
    rules: Iterable[ResidualRule], approved: Mapping[str, FactValue], facts: Mapping[str, FactValue]
) -> bool:
    """Return whether a job's looked-up facts are worse than the ``approved`` ones, which were looked up earlier.

    ``rules`` are those that match the job's topic and tags. They say which direction is the bad one for each fact.
    """
    if any(approved.get(name) is not None for name, value in facts.items() if value is None):
        return True  # the reviewer has seen a value that may now be anything
    for name in SUMMABLE_FACTS:
        before, now = approved.get(name), facts.get(name)
        if name in approved and now is not None and (before is None or now > before):
            return True
    for rule in rules:
        stops = rule.rank >= _APPROVE
        if stops and find_missing_facts(rule.tests, facts) is None:
            continue
        for test in rule.tests:
            if test.fact in approved and _is_worse(test, approved[test.fact], facts.get(test.fact), stops=stops):
                return True
    return False


def _is_worse(test: FactTest, before: FactValue, now: FactValue, *, stops: bool) -> bool:
    """Compare two values of a fact. Passing the test is bad if its rule ``stops`` a job, and otherwise failing is."""

    def is_bad(value: FactValue) -> bool:
        return value is not None and (find_missing_facts([test], {test.fact: value}) == ()) == stops

    if now is None or not is_bad(now):
        return False
    if before is None or not is_bad(before):
        return True
    if test.operator == "is":
        return False
    is_more_worse = (test.operator == "above") == stops
    return (now - before if is_more_worse else before - now) > WORSE_BY * abs(before)
