"""Check that the levels, queues, roles and classes that one policy file names are defined in another.

For example, a rule with `route: finance` needs a queue `finance` in `reviewers.yaml`. If the rule also has
`approvals: 3`, that queue needs three people who can decide. Otherwise the mistake would show only when a job waits for
approvals that nobody can give.

A reference is checked only if both documents could be read.
"""

from __future__ import annotations

import zoneinfo
from collections.abc import Iterable, Mapping
from functools import cache
from typing import TypeVar

from pydantic import BaseModel

from sluicegate.files.faults import find_nearest, suggest
from sluicegate.files.source import Source
from sluicegate.policies.documents import models as docs
from sluicegate.policies.documents.desk import ContractDocument, ReviewersDocument, ThresholdEntry
from sluicegate.policies.documents.workflow import WorkflowDocument
from sluicegate.policies.parsing.hours import Hours
from sluicegate.policies.people.requests import DEFAULT_QUEUE
from sluicegate.policies.people.requirement_checks import check_requirements
from sluicegate.policies.people.staffing_checks import check_staffing
from sluicegate.policies.people.terms import ESCALATION_CHAIN_MAX, DeskTerms
from sluicegate.policies.people.timeout_checks import check_timeout_approvals
from sluicegate.policies.probes.checks import check_models
from sluicegate.policies.rules.facts import BUILT_IN_FACTS, find_fact_name_problem
from sluicegate.policies.rules.money import USD
from sluicegate.policies.snapshot.login import assume_full_groups, check_login
from sluicegate.policies.snapshot.lookup_faults import check_lookups
from sluicegate.policies.workflows.references import check_workflows

M = TypeVar("M", bound=BaseModel)
Path = tuple[str | int, ...]


def check_references(sources: Iterable[Source], models: Mapping[str, BaseModel | None]) -> None:
    """Record in each source the references that no document defines."""
    by_file = {source.file: source for source in sources}
    people = _find_document(by_file, models, ReviewersDocument)
    bundle = _find_document(by_file, models, docs.BundleDocument)
    agents = _find_document(by_file, models, docs.AgentsDocument)
    autonomy = _find_document(by_file, models, docs.AutonomyDocument)
    broken = {docs.get_file_stem(file) for file, model in models.items() if model is None}
    if agents is not None and autonomy is not None:
        check_levels(agents[0], agents[1].agents, autonomy[1])
    if bundle is not None and "reviewers" not in broken:
        _check_roles(bundle[0], bundle[1], people[1] if people else ReviewersDocument(people=[]))
    if bundle is not None:
        _check_between(bundle[0], bundle[1], _find_document(by_file, models, docs.ActionsDocument))
    if (actions := _find_document(by_file, models, docs.ActionsDocument)) is not None:
        _check_currencies(*actions)
        check_lookups(*actions)
    check_timeout_approvals(by_file, models)
    check_workflows(by_file, models)
    if people is not None:
        check_login(*people, agents)
        check_models(*people)
        staffed = assume_full_groups(people[1])
        terms = DeskTerms(None, assume_keys(staffed))
        for file, model in models.items():
            _check_routes(by_file[file], model, staffed)
            if by_file[file].has_text:
                _check_approvers(by_file[file], model, staffed, agents[1].agents if agents is not None else [])
                check_staffing(by_file[file], model, staffed, terms)
        check_requirements(by_file, models, terms)


def _find_document(
    sources: Mapping[str, Source], models: Mapping[str, BaseModel | None], kind: type[M]
) -> tuple[Source, M] | None:
    return next(((sources[file], model) for file, model in models.items() if isinstance(model, kind)), None)


def check_levels(source: Source, agents: Iterable[docs.AgentEntry], autonomy: docs.AutonomyDocument) -> None:
    """Record each initial level or domain of an agent that the autonomy document does not define."""
    defined = sorted(autonomy.autonomy_levels, key=lambda name: int(name.removeprefix("level_")))
    levels = ", ".join(f"`{name}`" for name in defined)
    for index, agent in enumerate(agents):
        level = 0 if agent.initial_level is None else agent.initial_level.level
        if f"level_{level}" not in autonomy.autonomy_levels:
            path = ("agents", index, "initial_level", "level") if agent.initial_level else ("agents", index, "id")
            source.add_fault(path, f"the autonomy document defines no `level_{level}`", f"use one of {levels}")
        for domain, domain_level in (agent.initial_level.domains if agent.initial_level is not None else {}).items():
            domain_path = ("agents", index, "initial_level", "domains", domain)
            if f"level_{domain_level}" not in autonomy.autonomy_levels:
                source.add_fault(
                    domain_path, f"the autonomy document defines no `level_{domain_level}`", f"use one of {levels}"
                )
            if domain not in autonomy.domains:
                message = f"the autonomy document has no domain `{domain}`"
                source.add_fault(domain_path, message, suggest(domain, sorted(autonomy.domains)))


def _check_roles(source: Source, bundle: docs.BundleDocument, reviewers: ReviewersDocument) -> None:
    roles = sorted({role for person in reviewers.people for role in person.roles})
    if bundle.break_glass is not None and bundle.break_glass.role not in roles:
        message = f"nobody in reviewers.yaml has the role `{bundle.break_glass.role}`"
        source.add_fault(("break_glass", "role"), message, suggest(bundle.break_glass.role, roles))
    if bundle.sign_off is None:
        return
    for index, role in enumerate(bundle.sign_off.roles):
        if role not in roles:
            message = f"nobody in reviewers.yaml has the role `{role}`"
            source.add_fault(("sign_off", "roles", index), message, suggest(role, roles))
    required_roles = set(bundle.sign_off.roles)
    eligible = [person for person in reviewers.people if not required_roles or required_roles & set(person.roles)]
    if len(eligible) < bundle.sign_off.people:
        message = f"{bundle.sign_off.people} people must sign off, but only {len(eligible)} can"
        source.add_fault(("sign_off",), message, "ask for fewer, or add people in reviewers.yaml", at_key=True)


def _check_currencies(source: Source, document: docs.ActionsDocument) -> None:
    if document.exchange_rates.get(USD, 1) != 1:
        source.add_fault(("exchange_rates", USD), "all rates are in US dollars, so that of `USD` is 1", "remove it")
    for index, entry in enumerate(document.actions):
        for name, fact in entry.facts.items():
            if fact.currency not in (None, USD, *document.exchange_rates):
                path, fix = (
                    ("actions", index, "facts", name, "currency"),
                    "add its value in dollars to `exchange_rates`",
                )
                source.add_fault(path, f"`{fact.currency}` has no exchange rate", fix)


def _check_between(
    source: Source, bundle: docs.BundleDocument, actions: tuple[Source, docs.ActionsDocument] | None
) -> None:
    """Check the time zone of each fact under `between`, and that its name has no other meaning."""
    declared = {fact for entry in (actions[1].actions if actions else ()) for fact in entry.declarations}
    for name, hours in bundle.between.items():
        _check_zone(source, ("between", name), hours, f"nobody can tell whether `{name}` is true")
        conflict = f"`{name}` is a built-in fact" if name in BUILT_IN_FACTS else find_fact_name_problem(name)
        if name in declared:
            conflict = f"actions.yaml declares `{name}`, too"
        if conflict is not None:
            source.add_fault(("between", name), conflict, "choose another name", at_key=True)


def _check_routes(source: Source, model: BaseModel | None, reviewers: ReviewersDocument) -> None:
    """Check that every queue in use exists and has somebody who can work on it."""
    if isinstance(model, docs.RulesDocument):
        _check_rules(source, ("rules",), model.rules, reviewers)
    elif isinstance(model, docs.AutonomyDocument):
        for name, level in model.autonomy_levels.items():
            _check_rules(source, ("autonomy_levels", name, "rules"), level.rules, reviewers)
    elif isinstance(model, WorkflowDocument):
        for name, step in model.steps.items():
            if step.route is not None and step.route not in reviewers.queues:
                message = f"there is no queue `{step.route}` in reviewers.yaml"
                source.add_fault(("steps", name, "route"), message, suggest(step.route, reviewers.queues))
    elif isinstance(model, ContractDocument):
        for index, entry in enumerate(model.routes):
            _check_queue(source, ("routes", index, "queue"), entry.queue, reviewers)
        for category, queue in model.routing.items():
            _check_queue(source, ("routing", category), queue, reviewers)
    elif isinstance(model, docs.AuditDocument):
        for category, queue in model.audit.routing.items():
            _check_queue(source, ("audit", "routing", category), queue, reviewers)
        if len(reviewers.queues) > 1 and DEFAULT_QUEUE not in {*model.audit.routing, *reviewers.queues}:
            message = "every reviewer can read the audit samples that `routing` sends to no queue"
            source.add_fault(("audit",), message, "add `routing: { default: QUEUE }`", at_key=True, severity="warning")
        if model.audit.escalation is not None:
            _check_queue(source, ("audit", "escalation"), model.audit.escalation, reviewers)
    elif isinstance(model, ReviewersDocument):
        _check_escalation_chains(source, model)
        _check_people(source, model)


def _check_rules(source: Source, path: Path, rules: Iterable[docs.Rule], reviewers: ReviewersDocument) -> None:
    roles = {role for person in reviewers.people for role in person.roles}
    for index, rule in enumerate(rules):
        if rule.route is not None and rule.route not in reviewers.queues:
            message = f"there is no queue `{rule.route}` in reviewers.yaml"
            source.add_fault((*path, index, "route"), message, suggest(rule.route, reviewers.queues))
        for number, threshold in enumerate(rule.thresholds or ()):
            for group_index, group in enumerate(threshold.groups or ()):
                group_path = (*path, index, "thresholds", number, "from", group_index)
                if group not in reviewers.queues and group not in roles:
                    message = f"reviewers.yaml has no queue or role `{group}`"
                    source.add_fault(group_path, message, suggest(group, {*reviewers.queues, *roles}))
            _check_threshold(source, (*path, index, "thresholds", number), threshold, reviewers)


def _check_approvers(
    source: Source, model: BaseModel | None, reviewers: ReviewersDocument, agents: Iterable[docs.AgentEntry]
) -> None:
    """Check that a rule's queue has enough approvers, and warn if the only one owns an agent."""
    rules = enumerate(model.rules if isinstance(model, docs.RulesDocument) else ())
    terms = DeskTerms(None, assume_keys(reviewers))
    for index, rule in rules:
        if rule.route is None or rule.route not in reviewers.queues:
            continue
        eligible = {person.id for person in reviewers.people if terms.can_serve(person.id, rule.route)}
        if rule.approvals is not None and rule.approvals > len(eligible):
            message = f"{rule.approvals} people must approve, but only {len(eligible)} can decide in `{rule.route}`"
            source.add_fault(("rules", index, "approvals"), message, "ask for fewer, or add members in reviewers.yaml")
        owned_agents = [agent.id for agent in agents if agent.owner in eligible] if len(eligible) == 1 else []
        if owned_agents:
            (owner,) = eligible
            message = (
                f"only `{owner}` can decide in `{rule.route}`, and owns "
                f"{', '.join(f'`{agent_id}`' for agent_id in owned_agents)}"
            )
            fix = "nobody approves a job of their own agent: add a member to the queue"
            source.add_fault(("rules", index, "route"), message, fix, severity="warning")


def _check_threshold(source: Source, path: Path, threshold: ThresholdEntry, reviewers: ReviewersDocument) -> None:
    """Check that enough people are eligible to meet a threshold."""
    if threshold.groups is None:
        return
    terms = DeskTerms(None, assume_keys(reviewers))
    eligible = [
        person for person in reviewers.people if any(terms.is_in_group(person.id, group) for group in threshold.groups)
    ]
    if len(eligible) < threshold.approve:
        message = f"{threshold.approve} people must approve, but only {len(eligible)} of these can"
        source.add_fault((*path, "approve"), message, "ask for fewer, or add people in reviewers.yaml")


def _check_queue(source: Source, path: Path, queue: str, reviewers: ReviewersDocument) -> None:
    """Check that a queue in use exists and has qualified members. If no queue is defined, anybody may decide."""
    if not reviewers.queues:
        return
    entry = reviewers.queues.get(queue)
    if entry is None:
        message = f"there is no queue `{queue}` in reviewers.yaml"
        source.add_fault(path, message, suggest(queue, reviewers.queues))
        return
    terms = DeskTerms(None, assume_keys(reviewers))
    if not any(terms.can_serve(person.id, queue) for person in reviewers.people):
        message = f"nobody can work on the queue `{queue}`: no member has its skills"
        source.add_fault(path, message, "add members in reviewers.yaml, or use another queue")


def assume_keys(reviewers: ReviewersDocument) -> ReviewersDocument:
    """Return a copy in which everybody has a placeholder key, because keys may be added at publication."""
    people = [person.model_copy(update={"public_key": person.public_key or "-"}) for person in reviewers.people]
    return reviewers.model_copy(update={"people": people})


def _check_escalation_chains(source: Source, reviewers: ReviewersDocument) -> None:
    """Check that queues escalate to existing queues, without cycles and within the maximum chain length."""
    for name, queue in reviewers.queues.items():
        path: Path = ("queues", name, "escalates_to")
        if queue.escalates_to is None:
            continue
        if queue.escalates_to not in reviewers.queues:
            message = f"there is no queue `{queue.escalates_to}`"
            source.add_fault(path, message, suggest(queue.escalates_to, reviewers.queues))
            continue
        visited = {name}
        current = queue.escalates_to
        while current not in visited:
            current_queue = reviewers.queues.get(current)
            if current_queue is None or current_queue.escalates_to is None:
                break
            visited.add(current)
            current = current_queue.escalates_to
        if current in visited:
            source.add_fault(
                path,
                f"`{name}` escalates in a circle, back to `{current}`",
                "remove `escalates_to` from one of these queues",
            )
        elif len(visited) >= ESCALATION_CHAIN_MAX:
            source.add_fault(path, f"`{name}` escalates through more than {ESCALATION_CHAIN_MAX} queues", "shorten it")


@cache
def _load_time_zones() -> frozenset[str]:
    """Return the names of all time zones. Cached, because listing them takes longer than validating a policy."""
    return frozenset(zoneinfo.available_timezones())


def _check_zone(source: Source, path: Path, hours: Hours | None, consequence: str) -> None:
    if hours is None or not source.has_text:
        return
    zones = _load_time_zones()
    if zones and hours.zone not in zones:  # there are none on a machine without time zone data
        similar = find_nearest(hours.zone, zones, cutoff=0.8)
        fix = "write a name like `Europe/Berlin`" if similar is None else f"did you mean `{similar}`?"
        source.add_fault((*path, "zone"), f"there is no time zone `{hours.zone}`, so {consequence}", fix)


def _check_people(source: Source, reviewers: ReviewersDocument) -> None:
    """Check time zones, that each deputy is another listed person, and that no Slack account is shared."""
    person_ids = {person.id for person in reviewers.people}
    person_by_slack_id: dict[str, str] = {}
    for index, person in enumerate(reviewers.people):
        _check_zone(source, ("people", index, "hours"), person.hours, f"`{person.id}` would always count as at work")
        if person.slack_id is not None and person_by_slack_id.setdefault(person.slack_id, person.id) != person.id:
            message = f"`{person_by_slack_id[person.slack_id]}` has the same `slack_id`"
            source.add_fault(("people", index, "slack_id"), message, "give each person their own Slack account")
        for number, away in enumerate(person.away):
            path = ("people", index, "away", number, "deputy")
            if away.deputy is not None and (away.deputy not in person_ids or away.deputy == person.id):
                message = f"`{away.deputy}` cannot be the deputy of `{person.id}`"
                source.add_fault(path, message, suggest(away.deputy, person_ids - {person.id}))
