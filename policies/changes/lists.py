"""Compare the named lists of two policies, and mark the changes that may allow more.

That depends on how the policy uses a list. Adding a domain to `partners` is wider if a rule allows mail with
`in_domain: partners`. The same change is harmless if the list's only use is a rule that denies such mail.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from sluicegate.policies.changes.keys import Change
from sluicegate.policies.parsing.fields import Match
from sluicegate.policies.rules.conditions import OPERATORS
from sluicegate.policies.rules.facts import compile_fact_tests
from sluicegate.policies.rules.formatting import describe_list_change, diff_items, format_values, quote_value
from sluicegate.policies.snapshot.load import Bundle


def diff_lists(
    section: int, old: Mapping[str, Any], new: Mapping[str, Any], before: Bundle, after: Bundle
) -> Iterator[Change]:
    """Yield the changes between the `lists` of two documents. A list that moves to another document is not new."""
    for name in sorted({*old, *new}):
        entries = [bundle.lists.get(name, []) for bundle in (before, after)]
        gained, lost = diff_items(*entries)
        uses = {*_iter_uses(name, after)}
        wider = bool((gained and uses - {"gain tightens"}) or (lost and uses - {"loss tightens"}))
        if name not in old or name not in new:
            text = f"is new here: {format_values(new[name]) or 'empty'}" if name in new else "was removed here"
            yield Change(section, f"list {quote_value(name)} {text}", wider and name in before.lists)
        elif old[name] != new[name]:
            yield Change(section, f"list {quote_value(name)} {describe_list_change(old[name], new[name])}", wider)


def _iter_uses(name: str, bundle: Bundle) -> Iterator[str]:
    """Yield, for each use of a list, which change certainly allows no more.

    The answer is `gain tightens` for added entries, `loss tightens` for removed entries, or `neither`.
    """
    if any(name in entry.known_targets for entry in bundle.actions.actions):
        yield "loss tightens"
    for match, decision in bundle.iter_matches():
        for is_negated in _list_negations(name, match):
            # Only a `deny` rule can safely match more jobs, and only a plain `allow` rule can safely match fewer.
            tightens_by_matching_more = {"deny": True, "allow": False}.get(decision or "")
            if tightens_by_matching_more is None:
                yield "neither"
            else:
                yield "gain tightens" if tightens_by_matching_more != is_negated else "loss tightens"


def _list_negations(name: str, match: Match) -> list[bool]:
    """Return for each comparison with a list whether it is negated."""
    tests = compile_fact_tests(match.get_fact_tests())
    comparisons = (comparison for test in tests if test.condition for comparison in test.condition.comparisons)
    return [OPERATORS[operator][1] for operator, values in comparisons if values == name]
