"""The page `/policy`, which shows the active rules in plain language, with statistics for each.

The filters help to find rules that may no longer be needed: `only=idle` lists those that decided nothing in the last 30
days, and `only=never` those that can never decide. The sentences come from `wording.py`, and the statistics from
`index/rules.py`.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Iterable
from itertools import groupby
from typing import Any, Final

from starlette.responses import Response

from sluicegate.policies.authoring.listing import ListedRule, list_rules
from sluicegate.policies.rules.actions import put_in_cache
from sluicegate.policies.snapshot.load import Bundle
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.web.index.rules import compute_window_start_ms, query_last_fired, query_rule_stats
from sluicegate.web.policy import wording
from sluicegate.web.site.jobs import find_hidden_jobs, find_possible_probes
from sluicegate.web.site.language import _
from sluicegate.web.site.request_context import RequestContext

RULES_MAX: Final = 50
"""How many rules one page shows."""
POLICIES_MAX: Final = 4
_RULES_CACHE: Final[dict[str, list[ListedRule]]] = {}
_CACHE_LOCK: Final = threading.Lock()


def get_cached_rules(bundle: Bundle) -> list[ListedRule]:
    """Return the result of `list_rules` from a cache; do not modify it."""
    digest = bundle.snapshot_digest
    with _CACHE_LOCK:
        return _RULES_CACHE.get(digest) or put_in_cache(_RULES_CACHE, digest, list_rules(bundle), POLICIES_MAX)


def build_rule_context(ctx: RequestContext, rules: Iterable[ListedRule]) -> dict[str, Any]:
    """Build the context that `policy_parts.html` needs for these rules. Without the index it has no statistics."""
    index, names = ctx.app_state.index, {rule.name for rule in rules}
    try:
        stats = query_rule_stats(index, names, ctx.now_ms, find_hidden_jobs(ctx), find_possible_probes(ctx))
        last_fired_ms = query_last_fired(index, names)
    except Unavailable:
        stats, last_fired_ms = {}, {}
    since_ms = compute_window_start_ms(ctx.now_ms)
    return {
        "used": stats,
        "last": last_fired_ms,
        "since_ms": since_ms,
        "progress": index.progress,
        "wording": wording,
        "shows_latest": not ctx.is_probed,  # a request that is newer than its rule's last decision would be a probe
    }


def show_rules(ctx: RequestContext) -> Response:
    """Show the rules, paginated. `words` and `only` filter them; `rule` jumps to one rule."""
    rules = get_cached_rules(ctx.policy.bundle)
    since_ms = compute_window_start_ms(ctx.now_ms)
    try:
        last_fired_ms = query_last_fired(ctx.app_state.index, (rule.name for rule in rules))
    except Unavailable:
        last_fired_ms = {}
    predicates: dict[str, Callable[[ListedRule], bool]] = {
        "": lambda _rule: True,
        "hold": lambda rule: rule.source["decision"] == "require_approval",
        "allow": lambda rule: rule.source["decision"].startswith("allow"),
        "deny": lambda rule: rule.source["decision"] == "deny",
        "idle": lambda rule: rule.dead_cause is None and last_fired_ms.get(rule.name, since_ms) < since_ms,
        "never": lambda rule: rule.dead_cause is not None,
    }
    only = ctx.query_param("only")
    search_text = ctx.query_param("words")
    page = ctx.query_param("page") or "1"
    if only not in predicates or not (page.isdecimal() and len(page) < 9):
        raise BadInput(_("there is no such list of rules; open `/policy` and choose one"))
    matching = [
        rule
        for rule in rules
        if predicates[only](rule) and (not search_text or search_text.casefold() in _build_search_text(rule))
    ]
    target_rule = ctx.query_param("rule")
    page_count = max(1, -(-len(matching) // RULES_MAX))
    position = next((position for position, rule in enumerate(matching) if rule.name == target_rule), None)
    if position is None:
        page_number = min(max(1, int(page)), page_count)
    else:
        page_number = position // RULES_MAX + 1
    page_rules = matching[(page_number - 1) * RULES_MAX : page_number * RULES_MAX]
    return ctx.render(
        "policy.html",
        layers=[list(group) for _key, group in groupby(page_rules, lambda rule: (rule.layer, rule.level))],
        anchored={rule.name: rule for rule in reversed(page_rules)},
        counts={name: sum(map(predicate, rules)) for name, predicate in predicates.items()},
        params={"only": only, "words": search_text},
        missing=target_rule if position is None else "",
        page=page_number,
        pages=page_count,
        proposed=ctx.app_state.publishing.get_proposal(),
        **build_rule_context(ctx, page_rules),
    )


def _build_search_text(rule: ListedRule) -> str:
    return f"{rule.name} {json.dumps(rule.source, ensure_ascii=False)}".casefold()
