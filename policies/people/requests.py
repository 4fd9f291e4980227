"""Work out the settings of an approval request: queue, risk tier, deadline, approvers and limits of permits. Pure.

If several rules hold one job, the strictest of their settings applies. Whatever the rules do not set follows from the
action. The action's risk gives the tier, and the tier says what happens if nobody answers in time:

    >>> from sluicegate.policies.rules.actions import Action
    >>> def assess(tags, amount_usd):
    ...     requested = RequestedAction("bot", "job.orders", frozenset(tags), {"amount_usd": amount_usd})
    ...     tier = compute_tier(Action(reversible=True), requested)
    ...     return tier, TIMEOUT_ACTION_BY_TIER[tier]
    >>> assess({"read"}, 0), assess({"write"}, 50), assess({"write"}, 5_000)
    (('low', 'approve'), ('medium', 'escalate'), ('high', 'deny'))

These defaults follow the section "No timeout handling" of the article.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Final

import msgspec
import rfc8785
from msgspec.structs import replace

from sluicegate.policies.documents.desk import APPROVALS_MAX, PERMIT_SEC_MAX
from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.people.thresholds import list_named_groups
from sluicegate.policies.rules.claims import (
    find_sure_confidence,
    remove_assurance,
    remove_doubt,
    select_assurance_tests,
)
from sluicegate.policies.rules.evaluate import FactValue, Subject, can_all_fail, find_missing_facts
from sluicegate.policies.rules.facts import CONFIDENCE, FactTest, compile_fact_tests
from sluicegate.policies.rules.matching import StaticMatch
from sluicegate.schemas.ids import derive_id
from sluicegate.schemas.queue_renames import rename_queues
from sluicegate.schemas.records import Ask, Permit, RiskTier, RuleRef, Threshold, TimeoutAction, UnlockedAction

if TYPE_CHECKING:
    from pydantic import BaseModel

    from sluicegate.policies.documents.desk import ContractDocument
    from sluicegate.policies.documents.models import Rule
    from sluicegate.policies.rules.actions import Action

DEFAULT_QUEUE: Final = "default"
"""The queue for requests without another one, and the key for uncategorised requests in the contract's `routing`."""
HIGH_TAGS: Final = frozenset({"prod", "delete", "secrets"})
"""Tags that make an action tier high: those that need approval at the article's semi-autonomous level."""
HIGH_USD: Final = 1_000.0
"""An action with at least this amount is tier high."""
LOW_USD: Final = 100.0
"""An action of tier low has an amount below this."""
LOW_TAGS: Final = frozenset({"read", "list", "public"})
"""An action of tier low has at least one of these tags, and no others."""
TIERS: Final[tuple[RiskTier, ...]] = ("low", "medium", "high")
TIMEOUT_ACTIONS: Final[tuple[TimeoutAction, ...]] = ("approve", "escalate", "deny")
"""What may happen after the deadline, from least to most strict."""
TIMEOUT_ACTION_BY_TIER: Final[Mapping[RiskTier, TimeoutAction]] = {
    "high": "deny",
    "medium": "escalate",
    "low": "approve",
}
AMOUNT: Final = "amount_usd"
"""The fact with the amount of money."""
FAILED_LOOKUP: Final = "lookup-failed"
"""The name of the gate's rule that asks a person if a lookup has failed."""
OUTBOUND: Final = "outbound-"
"""With the class of a finding in outbound text, the name of the gate's rule that asks a person about it."""
_RuleKey = tuple[str, str, str]


class Quorum(msgspec.Struct, frozen=True):
    """One way to satisfy a rule: how many approvals or denials, from which queues and roles."""

    approve: int = 1
    deny: int = 1
    groups: tuple[str, ...] = ()


class RuleSettings(msgspec.Struct, frozen=True):
    """What one rule sets for the request that it creates."""

    route: str | None = None
    timeout_sec: int | None = None
    on_timeout: TimeoutAction | None = None
    tier: RiskTier | None = None
    any_of: tuple[Quorum, ...] = ()
    extension_sec: int = 0
    permit: Permit | None = None
    forbids_permit: bool = False
    permits_any_arguments: bool = False
    user_confirms: bool | str = False
    first_reviewer: str | None = None
    allows_same_person: bool = False
    counts_working_hours: bool = False
    defers_to_rules: bool = False
    """Whether the people of the job's other rules take the place of the default queue, as for an `ask`."""

    @property
    def names_people(self) -> bool:
        """Whether the rule names a queue or a group."""
        return bool(self.route) or any(quorum.groups for quorum in self.any_of)

    def resolve_on_timeout(self, implied: TimeoutAction) -> TimeoutAction:
        """Return what happens after the deadline. ``implied`` is the default that follows from the action's tier.

        A rule that names approvers or their number is not approved by a timeout unless it says so.
        """
        return self.on_timeout or ("escalate" if self.any_of and implied == "approve" else implied)


class Requirement(msgspec.Struct, frozen=True, array_like=True):
    """What one rule asks of one job. An approval counts again, after an edit or a new policy, only for an equal one.

    ``rule`` identifies the rule and its content, apart from the people whom it names. ``queue`` is where it sends the
    job, and one of ``any_of`` must be met. A quorum without groups is met by the people of that queue.
    """

    rule: str
    queue: str
    any_of: tuple[Quorum, ...]

    def rename(self, renamed: Mapping[str, str]) -> Requirement:
        """Return the same requirement after these queues were renamed."""
        any_of = (replace(one, groups=tuple(rename_queues(one.groups, renamed))) for one in self.any_of)
        return Requirement(self.rule, renamed.get(self.queue, self.queue), tuple(any_of))


class RequestSettings(msgspec.Struct, frozen=True):
    """The settings of one request. ``timeout_sec`` is None when no rule sets it."""

    queue: str
    tier: RiskTier
    on_timeout: TimeoutAction
    timeout_sec: int | None
    thresholds: list[Threshold]
    extension_sec: int
    counts_working_hours: bool = False
    needs_default_time: bool = False
    """Whether a rule without a deadline lets silence approve. No other rule can shorten the time to object to that."""
    separate_groups: list[str] = []
    """The queues and roles that the rules name, and whose approvers may count for no other group."""

    def resolve_timeout_sec(self, default_sec: int) -> int:
        """Return how long people have, given the setting `request_timeout_sec`."""
        return max(self.timeout_sec or default_sec, default_sec if self.needs_default_time else 0)


class RequestedAction(msgspec.Struct, frozen=True):
    """The action that an approval request is about."""

    agent_id: str
    topic: str
    tags: frozenset[str]
    facts: Mapping[str, FactValue]
    claimed_tags: frozenset[str] = frozenset()

    @classmethod
    def from_subject(cls, subject: Subject) -> RequestedAction:
        """Return the action of a judged job."""
        return cls(subject.agent_id, subject.topic, frozenset(subject.risk_tags), subject.facts, subject.claimed_tags)


class _Route(msgspec.Struct, frozen=True):
    match: StaticMatch
    tests: tuple[FactTest, ...]
    agents: tuple[Glob, ...]
    queue: str
    condition_hash: str

    def matches(self, requested: RequestedAction) -> bool | None:
        """Return whether the route applies; None if that depends on a missing fact."""
        if not self.covers(requested):
            return False
        missing = find_missing_facts(self.tests, requested.facts)
        return None if missing else missing is not None

    def covers(self, requested: RequestedAction) -> bool:
        """Return whether the route is about an action's topic, tags and agent. Its facts are not compared."""
        is_own_agent = not self.agents or any(glob.matches(requested.agent_id) for glob in self.agents)
        return is_own_agent and self.match.matches(requested.topic, requested.tags)


class RequestPolicy:
    """The settings for requests in a snapshot. Rules are added while the snapshot is compiled."""

    def __init__(self, contract: ContractDocument | None, listed_queues: Collection[str]) -> None:
        self._listed_queues = listed_queues
        self._contents: dict[str, str] = {}
        self._rules: dict[_RuleKey, RuleSettings] = {}
        self._routing: Mapping[str, str] = {} if contract is None else contract.routing
        self._routes = tuple(
            _Route(
                StaticMatch.from_document(entry.match),
                compile_fact_tests(entry.match.get_fact_tests()),
                tuple(map(Glob, entry.agents or ())),
                entry.queue,
                _hash_content(entry, "queue"),
            )
            for entry in (() if contract is None else contract.routes)
        )
        self._sure_confidence = find_sure_confidence(test for route in self._routes for test in route.tests)
        self._assurance_tests = select_assurance_tests(test for route in self._routes for test in route.tests)
        self.used_facts = frozenset(test.fact for route in self._routes for test in route.tests)
        """The facts that decide the queue of a request."""
        self.references = {f"category {category}": queue for category, queue in self._routing.items()}
        """The queue that each category, route and rule names."""
        self.references |= {route.condition_hash: route.queue for route in self._routes}

    def add_rule(self, ref: RuleRef, rule: Rule) -> None:
        """Add the request settings of a rule."""
        settings = _settings_from_rule(rule)
        if rule.route or rule.thresholds:
            self._contents[ref.key] = f"{ref.layer}/{_hash_content(rule, 'id', 'reason', 'route', 'thresholds')}"
        if rule.route:  # a rule without an id is named by its position, which another rule may take
            self.references[f"rule {ref.layer}/{rule.id}" if rule.id else self._contents[ref.key]] = rule.route
        if settings != RuleSettings():
            self._rules[ref.layer, ref.id, ref.content_hash] = settings

    def _iter_possible_queues(self, requested: RequestedAction, category: str | None) -> Iterator[str | None]:
        """Yield each queue that the contract can choose for some value of the missing facts; None for its default."""
        open_matches = []
        for route in self._routes:
            if (matches := route.matches(requested)) is not False:
                yield route.queue
                if matches:
                    return
                open_matches.append(route.tests)
        if can_all_fail(open_matches, requested.facts):
            yield self._routing.get(category or "")

    def _list_contract_queues(self, action: Action, requested: RequestedAction) -> list[str | None]:
        all_tags = requested.tags, requested.tags - requested.claimed_tags
        all_facts = requested.facts, remove_doubt(requested.facts, self._sure_confidence)
        queues: list[str | None] = []
        for variant in (replace(requested, tags=tags, facts=facts) for tags in all_tags for facts in all_facts):
            queues += self._iter_possible_queues(variant, action.category)
            if (facts := remove_assurance(variant.facts, self._assurance_tests)) is not None:
                queues += filter(None, self._iter_possible_queues(replace(variant, facts=facts), action.category))
        return [*dict.fromkeys(queues)]

    def list_named_queues(self, action: Action, requested: RequestedAction) -> set[str]:
        """Return the queues with members that the contract chooses for a job, and not merely as its default."""
        chosen = {queue or self.default_queue for queue in self._list_contract_queues(action, requested)}
        if not self.exceeds_route(requested):
            chosen.discard(self.default_queue)
        return chosen.intersection(self._listed_queues)

    def list_routed_groups(self, rules: Iterable[RuleRef], action: Action, requested: RequestedAction) -> set[str]:
        """Return the queues and roles that the contract or these rules name for a job, even if it is allowed."""
        groups = self.list_named_queues(action, requested)
        for settings in map(self.get_rule_settings, rules):
            groups.update(filter(None, [settings.route]), *(quorum.groups for quorum in settings.any_of))
        return groups

    def exceeds_route(self, requested: RequestedAction) -> bool:
        """Return whether a job may be too large for one of the contract's `routes`, or fails its test of a boolean.

        A contract can list who gets the small jobs, and leave the large ones to its default queue.
        """
        tests = (test for route in self._routes if route.covers(requested) for test in route.tests)
        limits = (test for test in tests if test.operator != "above" and test.fact != CONFIDENCE)
        return any(
            test.fact in requested.facts and find_missing_facts([test], requested.facts) != () for test in limits
        )

    def may_be_routed(self, requested: RequestedAction) -> bool:
        """Return whether one of the contract's `routes` can apply to an action."""
        return any(route.matches(requested) is not False for route in self._routes)

    @property
    def default_queue(self) -> str:
        """The queue of the jobs for which the policy chooses no other."""
        return self._routing.get(DEFAULT_QUEUE, DEFAULT_QUEUE)

    def list_requirements(self, rule: RuleRef, action: Action, requested: RequestedAction) -> list[Requirement]:
        """Return what a rule asks of a job: one requirement for each queue to which the job may have to go."""
        settings = self.get_rule_settings(rule)
        queues = [settings.route] if settings.route else self._list_contract_queues(action, requested)
        content = self._contents.get(rule.key, rule.key)
        return [Requirement(content, queue or self.default_queue, settings.any_of) for queue in queues]

    def list_unmet(
        self, rules: Sequence[RuleRef], action: Action, requested: RequestedAction, met: Container[Requirement]
    ) -> list[RuleRef]:
        """Return the rules that must still ask about a job for which these requirements were ``met`` earlier.

        Only one request can tell that different people have approved. If that is needed, all rules ask again.
        """
        unmet = [
            rule for rule in rules if not all(one in met for one in self.list_requirements(rule, action, requested))
        ]
        if 0 < len(unmet) < len(rules):
            thresholds = self.resolve_settings(rules, action, requested).thresholds
            if len({frozenset(one.groups) for one in thresholds if one.groups and not one.allows_same_person}) > 1:
                return [*rules]
        return unmet

    def choose_queue_and_tier(self, action: Action, requested: RequestedAction) -> tuple[str, RiskTier]:
        """Return the queue and the tier of a request that no rule has created."""
        by_route = next((route.queue for route in self._routes if route.matches(requested)), None)
        queue = by_route or self._routing.get(action.category or "") or self.default_queue
        return queue, compute_tier(action, requested)

    def select_routing_facts(self, facts: Mapping[str, FactValue]) -> dict[str, FactValue]:
        """Return the subset of facts that determines the queue and tier of requests about the same action."""
        return {name: facts[name] for name in sorted({AMOUNT, *self.used_facts}) if name in facts}

    def resolve_settings(
        self,
        rules: Iterable[RuleRef],
        action: Action,
        requested: RequestedAction,
        *,
        timeout_may_approve: bool = True,
        layer_settings: Mapping[str, RuleSettings] | None = None,
    ) -> RequestSettings:
        """Return the settings of a request that these rules create.

        If a rule does not set the tier or what happens after the deadline, the default for the action applies, so that
        the rule of another layer cannot weaken it. ``timeout_may_approve`` is False when a person must decide in any
        case. ``layer_settings`` are settings of rules that are in no document, by layer.
        """
        by_layer = layer_settings or {}
        rule_settings = [(rule, by_layer.get(rule.layer) or self.get_rule_settings(rule)) for rule in rules]
        by_contract = self._list_contract_queues(action, requested)
        queue, thresholds, separate_groups = self._resolve_people(rule_settings, by_contract)
        action_tier = compute_tier(action, requested)
        tier = max(
            (settings.tier or action_tier for _, settings in rule_settings), key=TIERS.index, default=action_tier
        )
        # `tier: low` in a rule is not enough for approval by timeout. The action itself must be low-risk, or the rule
        # must say `on_timeout: approve`.
        implied = TIMEOUT_ACTION_BY_TIER[max(tier, action_tier, key=TIERS.index)]
        timeout_actions = [settings.resolve_on_timeout(implied) for _, settings in rule_settings]
        on_timeout: TimeoutAction = max(timeout_actions, key=TIMEOUT_ACTIONS.index, default="deny")
        if on_timeout == "approve" and (tier == "high" or not timeout_may_approve):
            on_timeout = "deny" if tier == "high" else "escalate"
        timeouts = [settings.timeout_sec for _, settings in rule_settings if settings.timeout_sec is not None]
        return RequestSettings(
            queue=queue,
            tier=tier,
            on_timeout=on_timeout,
            # If silence approves, the longest time to object is the strictest.
            timeout_sec=max(timeouts, default=None) if on_timeout == "approve" else min(timeouts, default=None),
            needs_default_time=on_timeout == "approve" and len(timeouts) < len(rule_settings),
            thresholds=thresholds,
            separate_groups=separate_groups,
            extension_sec=min((settings.extension_sec for _, settings in rule_settings), default=0),
            counts_working_hours=any(settings.counts_working_hours for _, settings in rule_settings),
        )

    def _resolve_people(
        self, rules: Sequence[tuple[RuleRef, RuleSettings]], by_contract: Sequence[str | None]
    ) -> tuple[str, list[Threshold], list[str]]:
        """Return a request's first queue, thresholds and separate groups. No rule's people depend on another layer."""
        routes = [settings.route for _, settings in rules if settings.route]
        first = next(filter(None, [*routes, *by_contract]), self.default_queue)
        has_named_people = any(settings.names_people for _, settings in rules)
        thresholds: list[Threshold] = []
        implicit: list[Threshold] = []
        for rule, settings in rules:
            for quorum in settings.any_of or (Quorum(),):
                base = Threshold(layer=rule.layer, rule=rule.id, approve=quorum.approve, deny=quorum.deny)
                base.groups, base.allows_same_person = [*quorum.groups], settings.allows_same_person
                own = [base] if quorum.groups else []
                for named in [] if own else [settings.route] if settings.route else by_contract:
                    queue = named or (None if settings.defers_to_rules and has_named_people else self.default_queue)
                    # Everybody serves a queue that is not listed, so any approval satisfies it.
                    if queue is not None and (settings.route or queue in self._listed_queues):
                        is_shared = settings.allows_same_person or named is None
                        own.append(replace(base, groups=[queue], is_route=True, allows_same_person=is_shared))
                thresholds += own or ([base] if settings.any_of else [])
                implicit += [] if settings.any_of else own
        separate_groups = sorted({group for one in thresholds if not one.allows_same_person for group in one.groups})
        if all(not one.groups or (one.is_route and one.groups == [first]) for one in thresholds):
            # Only one queue is asked, so "one person of the request's queue" needs no threshold.
            thresholds = [one for one in thresholds if one not in implicit]
        return first, thresholds, separate_groups

    def add_unlocked(
        self, own: RequestSettings, unlocks: Sequence[UnlockedAction], *, is_about_job: bool
    ) -> RequestSettings:
        """Return the settings of a workflow's approval together with the people of the later actions that it unlocks.

        An action that merely goes to the default queue adds nobody if another action has a higher tier. Otherwise a
        note after a payment would need an approver of its own. The job that carries the request keeps its people.
        """
        if not unlocks:
            return own
        highest = max((one.tier for one in unlocks), key=TIERS.index)
        tier = max(highest, own.tier, key=TIERS.index)
        deciding_tier = tier if is_about_job else highest
        parts = [one for one in unlocks if one.tier == deciding_tier or self.names_people(one)]
        first = UnlockedAction(step="", queue=own.queue, tier=own.tier, thresholds=own.thresholds)
        if is_about_job or self.names_people(first):
            parts.insert(0, first)
        return self._join_people(replace(own, tier=tier), parts, "workflow")

    def add_denying_queues(self, own: RequestSettings, queues: Iterable[str]) -> RequestSettings:
        """Return the settings of a request that also needs a person of each of these queues, if it is still listed."""
        asked = {own.queue, *list_named_groups(own.thresholds)}
        further = [queue for queue in queues if queue in self._listed_queues and queue not in asked]
        parts = [UnlockedAction(step=queue, queue=queue, tier=own.tier) for queue in (own.queue, *further)]
        parts[0].thresholds = own.thresholds
        return self._join_people(own, parts, "denial") if further else own

    def _join_people(self, own: RequestSettings, parts: Sequence[UnlockedAction], layer: str) -> RequestSettings:
        if all(one.queue == parts[0].queue and not one.thresholds for one in parts):
            return replace(own, queue=parts[0].queue, thresholds=[])
        thresholds: list[Threshold] = []
        for part in parts:
            added = [*part.thresholds]
            if part.queue in self._listed_queues and not any(one.groups for one in added):
                # The request has several queues now, so "one person of its queue" must name that queue.
                added.append(
                    Threshold(layer=layer, rule=part.step, groups=[part.queue], is_route=True, allows_same_person=True)
                )
            thresholds += [one for one in added if one not in thresholds]
        return replace(own, queue=parts[0].queue, thresholds=thresholds)

    def names_people(self, action: UnlockedAction) -> bool:
        """Return whether the policy has chosen an action's people, and has not merely left it to the default queue."""
        return action.exceeds_route or {action.queue, *list_named_groups(action.thresholds)} != {self.default_queue}

    def get_rule_settings(self, rule: RuleRef) -> RuleSettings:
        """Return a rule's settings. A rule that is in no document, such as a built-in rule, has the defaults."""
        if is_review_rule(rule):
            return RuleSettings(defers_to_rules=True, forbids_permit=True)
        return self._rules.get((rule.layer, rule.id, rule.content_hash), RuleSettings())


def is_review_rule(rule: RuleRef) -> bool:
    """Return whether a rule asks because a lookup has failed, or because outbound text has a finding.

    Only people can meet such a rule. If the job's other rules name people, those are enough.
    """
    return rule.layer == "gate" and rule.id.startswith((FAILED_LOOKUP, OUTBOUND))


def make_ask_rule(layer: str, name: str, reason: str, content: str) -> RuleRef:
    """Return the rule with which a submitter or a workflow asks for approval.

    This rule is in no document, so its hash is derived from ``content``. Do not pass one of Sluicegate's own messages
    as ``content``, because rewording the message would change the hash.
    """
    content_hash = derive_id("ask", content).removeprefix("ask-")
    return RuleRef(layer=layer, id=name, content_hash=content_hash, decision="REQUIRE_APPROVAL", reason=reason)


def settings_from_ask(ask: Ask, *, by_policy: bool) -> RuleSettings:
    """Return the request settings that a submitter specified when it asked for approval.

    ``by_policy`` is true for a workflow. Only a workflow may name a queue, set a deadline, or escalate a request that
    would otherwise be denied at its deadline.
    """
    on_timeout: TimeoutAction | None = "escalate" if ask.on_timeout == "approve" else ask.on_timeout
    if not by_policy and on_timeout == "escalate":
        on_timeout = None  # the default for the action; whether a timeout may approve is decided elsewhere
    if not by_policy and ask.timeout_sec is not None:
        on_timeout = "deny"  # otherwise an agent could skip a queue with a deadline of one second
    route = ask.route if by_policy else None
    return RuleSettings(
        route=route,
        timeout_sec=ask.timeout_sec if by_policy else None,
        on_timeout=on_timeout,
        # A run can outlive the queue of its step. With a threshold, such a request is not open to everybody.
        any_of=(Quorum(approve=min(ask.approvals, APPROVALS_MAX)),) if ask.approvals > 1 or route else (),
        defers_to_rules=True,
    )


def compute_tier(action: Action, requested: RequestedAction) -> RiskTier:
    """Return the risk tier of an action, by its tags, its amount and whether it is reversible.

    Tier low needs `reversible: true` in `actions.yaml`. A declared amount that is missing could be of any size.
    """
    amount = requested.facts.get(AMOUNT, 0.0)
    if action.reversible is False or requested.tags & HIGH_TAGS or amount is None or amount >= HIGH_USD:
        return "high"
    is_small = amount < LOW_USD
    harmless = bool(requested.tags - requested.claimed_tags) and requested.tags <= LOW_TAGS
    return "low" if action.reversible and is_small and harmless else "medium"


def merge_permits(permits: Iterable[Permit | None]) -> Permit | None:
    """Return the strictest combination of these permits; None if one of them is missing, or there are none."""
    all_permits = list(permits)
    present = [permit for permit in all_permits if permit is not None]
    if not present or len(present) < len(all_permits):
        return None
    budgets = [permit.budget_usd for permit in present if permit.budget_usd is not None]
    return Permit(
        uses_max=min(permit.uses_max for permit in present),
        lasts_sec=min(permit.lasts_sec for permit in present),
        budget_usd=min(budgets, default=None),
        scopes=sorted(set.intersection(*({*permit.scopes} for permit in present))),
        conversation_only=any(permit.conversation_only for permit in present),
    )


def choose_maximum(chosen: Permit, maximum: Permit | None, for_conversation: Permit | None) -> Permit | None:
    """Return the limits that a chosen permit must keep: those offered for the conversation, or else ``maximum``.

    The scopes that are offered for the conversation count only together, and only within that conversation.
    """
    is_taken = for_conversation is not None and chosen.conversation_only and chosen.scopes == for_conversation.scopes
    return for_conversation if is_taken else maximum


def check_permit(chosen: Permit, maximum: Permit) -> str | None:
    """Return why a permit goes beyond what was offered, and what to do; None if it does not."""
    if not chosen.scopes or chosen.scopes != sorted({*chosen.scopes}.intersection(maximum.scopes)):
        return f"choose what no longer asks by its number, from 1 to {len(maximum.scopes)}"
    if chosen.conversation_only and not maximum.conversation_only:
        return "this job names no conversation; give the permit for a time"
    if min(chosen.uses_max, chosen.lasts_sec) <= 0:
        return "a permit needs at least one use and one second"
    exceeded = [
        f"`{name}` at most {limit:.10g}"
        for name, value, limit in (
            ("uses_max", chosen.uses_max, maximum.uses_max),
            ("lasts_sec", chosen.lasts_sec, maximum.lasts_sec),
            ("budget_usd", chosen.budget_usd, maximum.budget_usd),
        )
        if limit is not None and (value is None or not 0 < value <= limit)
    ]
    if chosen.budget_usd is not None and not 0 < chosen.budget_usd < math.inf:
        exceeded.append("`budget_usd` above 0")
    return f"the rules allow {', '.join(exceeded)}; ask for that or less" if exceeded else None


def _hash_content(entry: BaseModel, *ignored_keys: str) -> str:
    content = entry.model_dump(mode="json", exclude={*ignored_keys}, exclude_unset=True)
    return derive_id("content", rfc8785.dumps(content).decode())


def _settings_from_rule(rule: Rule) -> RuleSettings:
    any_of: tuple[Quorum, ...] = ()
    if rule.thresholds is not None:
        any_of = tuple(
            Quorum(threshold.approve, threshold.deny, tuple(threshold.groups or ())) for threshold in rule.thresholds
        )
    elif rule.approvals is not None:
        any_of = (Quorum(approve=rule.approvals),)
    permit = rule.permit
    permit_limits = None
    if permit:
        lasts_sec = min(int(permit.lasts_sec), PERMIT_SEC_MAX)
        permit_limits = Permit(uses_max=permit.uses_max, lasts_sec=lasts_sec, budget_usd=permit.budget_usd)
    return RuleSettings(
        route=rule.route,
        timeout_sec=None if rule.timeout_sec is None else max(1, int(rule.timeout_sec)),
        on_timeout=rule.on_timeout,
        tier=rule.tier,
        any_of=any_of,
        extension_sec=int(rule.extend_sec or 0),
        permit=permit_limits,
        forbids_permit=permit is False,
        permits_any_arguments=bool(permit and permit.any_arguments),
        user_confirms=rule.user_confirms or False,
        first_reviewer=rule.first_reviewer,
        allows_same_person=bool(rule.allow_same_person),
        counts_working_hours=bool(rule.working_hours),
    )
