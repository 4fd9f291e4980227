"""The active rules in words, and what each has done."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Iterable
from itertools import groupby
from typing import Any, Final

from starlette.responses import Response

from sluicegate.policies.authoring.listing import ListedRule, rules_of
from sluicegate.policies.rules.actions import remember
from sluicegate.policies.snapshot.load import Bundle
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.web.index.rules import first_ms, last_fired, uses
from sluicegate.web.policy import wording
from sluicegate.web.site.jobs import hidden_jobs
from sluicegate.web.site.language import _
from sluicegate.web.site.visits import Visit

RULES_MAX: Final = 50
"""How many rules one page shows."""
POLICIES_MAX: Final = 4
_KNOWN: Final[dict[str, list[ListedRule]]] = {}
_LISTING: Final = threading.Lock()


def listed(bundle: Bundle) -> list[ListedRule]:
    """`rules_of` a policy, cached; do not change them."""
    digest = bundle.snapshot_digest
    with _LISTING:
        return _KNOWN.get(digest) or remember(_KNOWN, digest, rules_of(bundle), POLICIES_MAX)


def figures(visit: Visit, rules: Iterable[ListedRule]) -> dict[str, Any]:
    """What the macros of `policy_parts.html` need for these rules. Without the index the rules have no figures."""
    index, names = visit.world.index, {rule.name for rule in rules}
    try:
        used, last = uses(index, names, visit.now_ms, hidden_jobs(visit)), last_fired(index, names)
    except Unavailable:
        used, last = {}, {}
    since_ms = first_ms(visit.now_ms)
    return {"used": used, "last": last, "since_ms": since_ms, "progress": index.progress, "wording": wording}


def show(visit: Visit) -> Response:
    """One page of rules. `words` and `only` choose among them; `rule` opens the page that has this one."""
    rules, since_ms = listed(visit.policy.bundle), first_ms(visit.now_ms)
    try:
        last = last_fired(visit.world.index, (rule.name for rule in rules))
    except Unavailable:
        last = {}
    kinds: dict[str, Callable[[ListedRule], bool]] = {
        "": lambda _rule: True,
        "hold": lambda rule: rule.written["decision"] == "require_approval",
        "allow": lambda rule: rule.written["decision"].startswith("allow"),
        "deny": lambda rule: rule.written["decision"] == "deny",
        "idle": lambda rule: rule.never is None and last.get(rule.name, since_ms) < since_ms,
        "never": lambda rule: rule.never is not None,
    }
    only, words, page = visit.asked("only"), visit.asked("words"), visit.asked("page") or "1"
    if only not in kinds or not (page.isdecimal() and len(page) < 9):
        raise BadInput(_("there is no such list of rules; open `/policy` and choose one"))
    found = [rule for rule in rules if kinds[only](rule) and (not words or words.casefold() in _searched(rule))]
    wanted, pages = visit.asked("rule"), max(1, -(-len(found) // RULES_MAX))
    at = next((at for at, rule in enumerate(found) if rule.name == wanted), None)
    number = min(max(1, int(page)), pages) if at is None else at // RULES_MAX + 1
    shown = found[(number - 1) * RULES_MAX : number * RULES_MAX]
    return visit.page(
        "policy.html",
        layers=[list(some) for _key, some in groupby(shown, lambda rule: (rule.layer, rule.level))],
        anchored={rule.name: rule for rule in reversed(shown)},
        counts={name: sum(map(fits, rules)) for name, fits in kinds.items()},
        asked={"only": only, "words": words},
        missing=wanted if at is None else "",
        page=number,
        pages=pages,
        proposed=visit.world.publishing.proposed(),
        **figures(visit, shown),
    )


def _searched(rule: ListedRule) -> str:
    return f"{rule.name} {json.dumps(rule.written, ensure_ascii=False)}".casefold()
