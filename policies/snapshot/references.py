"""Check references between documents: levels, queues, roles and classes.

References are checked only when both documents could be read.
"""

from __future__ import annotations

import zoneinfo
from collections.abc import Iterable, Mapping
from functools import cache
from typing import TypeVar

from pydantic import BaseModel

from sluicegate.policies.documents import models as docs
from sluicegate.policies.documents.desk import ContractDocument, ReviewersDocument, ThresholdEntry
from sluicegate.policies.parsing.hours import Hours
from sluicegate.policies.people.silence import check_silence
from sluicegate.policies.people.terms import LADDER_MAX, DeskTerms
from sluicegate.policies.rules.facts import BUILT_IN_FACTS, fact_name_problem
from sluicegate.policies.snapshot.login import check_login, with_full_groups
from sluicegate.policies.workflows.references import check_workflows
from sluicegate.schemas.files.faults import nearest, suggest
from sluicegate.schemas.files.source import Source

M = TypeVar("M", bound=BaseModel)
Path = tuple[str | int, ...]


def check_references(sources: Iterable[Source], models: Mapping[str, BaseModel | None]) -> None:
    """Record in each source the references that no document defines."""
    by_file = {source.file: source for source in sources}
    people = _found(by_file, models, ReviewersDocument)
    bundle = _found(by_file, models, docs.BundleDocument)
    agents = _found(by_file, models, docs.AgentsDocument)
    autonomy = _found(by_file, models, docs.AutonomyDocument)
    broken = {docs.stem_of(file) for file, model in models.items() if model is None}
    if agents is not None and autonomy is not None:
        _check_levels(agents[0], agents[1], autonomy[1])
    if bundle is not None and "reviewers" not in broken:
        _check_roles(bundle[0], bundle[1], people[1] if people else ReviewersDocument(people=[]))
    if bundle is not None and agents is not None:
        _check_classes(bundle[0], bundle[1], agents[1])
    if bundle is not None:
        _check_between(bundle[0], bundle[1], _found(by_file, models, docs.ActionsDocument))
    check_silence(by_file, models)
    check_workflows(by_file, models)
    if people is not None:
        check_login(*people, agents)
        staffed = with_full_groups(people[1])
        for file, model in models.items():
            _check_routes(by_file[file], model, staffed)
            if by_file[file].has_text:
                _check_approvers(by_file[file], model, staffed, agents[1].agents if agents is not None else [])


def _found(
    sources: Mapping[str, Source], models: Mapping[str, BaseModel | None], kind: type[M]
) -> tuple[Source, M] | None:
    return next(((sources[file], model) for file, model in models.items() if isinstance(model, kind)), None)


def _check_levels(source: Source, agents: docs.AgentsDocument, autonomy: docs.AutonomyDocument) -> None:
    defined = sorted(autonomy.autonomy_levels, key=lambda name: int(name.removeprefix("level_")))
    levels = ", ".join(f"`{name}`" for name in defined)
    for index, agent in enumerate(agents.agents):
        level = 0 if agent.initial_level is None else agent.initial_level.level
        if f"level_{level}" not in autonomy.autonomy_levels:
            path = ("agents", index, "initial_level", "level") if agent.initial_level else ("agents", index, "id")
            source.fault(path, f"the autonomy document defines no `level_{level}`", f"use one of {levels}")
        for domain, own in (agent.initial_level.domains if agent.initial_level is not None else {}).items():
            place = ("agents", index, "initial_level", "domains", domain)
            if f"level_{own}" not in autonomy.autonomy_levels:
                source.fault(place, f"the autonomy document defines no `level_{own}`", f"use one of {levels}")
            if domain not in autonomy.domains:
                said = f"the autonomy document has no domain `{domain}`"
                source.fault(place, said, suggest(domain, sorted(autonomy.domains)))


def _check_roles(source: Source, bundle: docs.BundleDocument, reviewers: ReviewersDocument) -> None:
    roles = sorted({role for person in reviewers.people for role in person.roles})
    if bundle.break_glass is not None and bundle.break_glass.role not in roles:
        message = f"nobody in reviewers.yaml has the role `{bundle.break_glass.role}`"
        source.fault(("break_glass", "role"), message, suggest(bundle.break_glass.role, roles))
    if bundle.sign_off is None:
        return
    for index, role in enumerate(bundle.sign_off.roles):
        if role not in roles:
            message = f"nobody in reviewers.yaml has the role `{role}`"
            source.fault(("sign_off", "roles", index), message, suggest(role, roles))
    wanted = set(bundle.sign_off.roles)
    able = [person for person in reviewers.people if not wanted or wanted & set(person.roles)]
    if len(able) < bundle.sign_off.people:
        message = f"{bundle.sign_off.people} people must sign off, but only {len(able)} can"
        source.fault(("sign_off",), message, "ask for fewer, or add people in reviewers.yaml", at_key=True)


def _check_classes(source: Source, bundle: docs.BundleDocument, agents: docs.AgentsDocument) -> None:
    known = {agent.agent_class for agent in agents.agents} | {docs.WITHOUT_CONFIDENCE}
    for name in bundle.classes:
        if name not in known:
            message = f"no agent has the class `{name}`"
            source.fault(("classes", name), message, suggest(name, known), at_key=True, severity="warning")


def _check_between(
    source: Source, bundle: docs.BundleDocument, actions: tuple[Source, docs.ActionsDocument] | None
) -> None:
    declared = {fact for entry in (actions[1].actions if actions else ()) for fact in entry.facts}
    for name, hours in bundle.between.items():
        _check_zone(source, ("between", name), hours, f"nobody can tell whether `{name}` is true")
        taken = f"`{name}` is a built-in fact" if name in BUILT_IN_FACTS else fact_name_problem(name)
        taken = f"actions.yaml declares `{name}`, too" if name in declared else taken
        if taken is not None:
            source.fault(("between", name), taken, "choose another name", at_key=True)


def _check_routes(source: Source, model: BaseModel | None, reviewers: ReviewersDocument) -> None:
    """Every queue in use exists, and somebody can work on it."""
    if isinstance(model, docs.RulesDocument):
        _check_rules(source, ("rules",), model.rules, reviewers)
    elif isinstance(model, docs.AutonomyDocument):
        for name, level in model.autonomy_levels.items():
            _check_rules(source, ("autonomy_levels", name, "rules"), level.rules, reviewers)
    elif isinstance(model, ContractDocument):
        for index, entry in enumerate(model.routes):
            _check_queue(source, ("routes", index, "queue"), entry.queue, reviewers)
        for category, queue in model.routing.items():
            _check_queue(source, ("routing", category), queue, reviewers)
    elif isinstance(model, docs.AuditDocument):
        for category, queue in model.audit.routing.items():
            _check_queue(source, ("audit", "routing", category), queue, reviewers)
        if model.audit.escalation is not None:
            _check_queue(source, ("audit", "escalation"), model.audit.escalation, reviewers)
    elif isinstance(model, ReviewersDocument):
        _check_ladder(source, model)
        _check_people(source, model)


def _check_rules(source: Source, path: Path, rules: Iterable[docs.Rule], reviewers: ReviewersDocument) -> None:
    roles = {role for person in reviewers.people for role in person.roles}
    for index, rule in enumerate(rules):
        if rule.route is not None and rule.route not in reviewers.queues:
            message = f"there is no queue `{rule.route}` in reviewers.yaml"
            source.fault((*path, index, "route"), message, suggest(rule.route, reviewers.queues))
        for number, threshold in enumerate(rule.thresholds or ()):
            for place, group in enumerate(threshold.groups or ()):
                where = (*path, index, "thresholds", number, "from", place)
                if group not in reviewers.queues and group not in roles:
                    message = f"reviewers.yaml has no queue or role `{group}`"
                    source.fault(where, message, suggest(group, {*reviewers.queues, *roles}))
            _check_enough(source, (*path, index, "thresholds", number), threshold, reviewers)


def _check_approvers(
    source: Source, model: BaseModel | None, reviewers: ReviewersDocument, agents: Iterable[docs.AgentEntry]
) -> None:
    """Enough people can decide what a rule sends to a queue, and not only the owner of the agent that asks."""
    rules = enumerate(model.rules if isinstance(model, docs.RulesDocument) else ())
    terms = DeskTerms(None, with_keys(reviewers))
    for index, rule in rules:
        if rule.route is None or rule.route not in reviewers.queues:
            continue
        able = {person.id for person in reviewers.people if terms.serves(person.id, rule.route)}
        if rule.approvals is not None and rule.approvals > len(able):
            message = f"{rule.approvals} people must approve, but only {len(able)} can decide in `{rule.route}`"
            source.fault(("rules", index, "approvals"), message, "ask for fewer, or add members in reviewers.yaml")
        alone = [agent.id for agent in agents if able == {agent.owner}]
        if alone:
            (owner,) = able
            message = (
                f"only `{owner}` can decide in `{rule.route}`, and owns {', '.join(f'`{each}`' for each in alone)}"
            )
            fix = "nobody approves a job of their own agent: add a member to the queue"
            source.fault(("rules", index, "route"), message, fix, severity="warning")


def _check_enough(source: Source, path: Path, threshold: ThresholdEntry, reviewers: ReviewersDocument) -> None:
    """There are enough people for a threshold."""
    if threshold.groups is None:
        return
    terms = DeskTerms(None, with_keys(reviewers))
    able = [person for person in reviewers.people if any(terms.belongs(person.id, each) for each in threshold.groups)]
    if len(able) < threshold.approve:
        message = f"{threshold.approve} people must approve, but only {len(able)} of these can"
        source.fault((*path, "approve"), message, "ask for fewer, or add people in reviewers.yaml")


def _check_queue(source: Source, path: Path, queue: str, reviewers: ReviewersDocument) -> None:
    """A queue in use must have members. Without any described queue, everybody may decide in all of them."""
    if not reviewers.queues:
        return
    entry = reviewers.queues.get(queue)
    if entry is None:
        message = f"there is no queue `{queue}` in reviewers.yaml"
        source.fault(path, message, suggest(queue, reviewers.queues))
        return
    terms = DeskTerms(None, with_keys(reviewers))
    if not any(terms.serves(person.id, queue) for person in reviewers.people):
        message = f"nobody can work on the queue `{queue}`: no member has its skills"
        source.fault(path, message, "add members in reviewers.yaml, or use another queue")


def with_keys(reviewers: ReviewersDocument) -> ReviewersDocument:
    """The document as if everybody had a key, because keys may be added when it is published."""
    people = [person.model_copy(update={"public_key": person.public_key or "-"}) for person in reviewers.people]
    return reviewers.model_copy(update={"people": people})


def _check_ladder(source: Source, reviewers: ReviewersDocument) -> None:
    """Queues escalate to existing queues, not in a circle, and not through too many."""
    for name, queue in reviewers.queues.items():
        path: Path = ("queues", name, "escalates_to")
        if queue.escalates_to is None:
            continue
        if queue.escalates_to not in reviewers.queues:
            message = f"there is no queue `{queue.escalates_to}`"
            source.fault(path, message, suggest(queue.escalates_to, reviewers.queues))
            continue
        passed, at = {name}, queue.escalates_to
        while at not in passed and (above := reviewers.queues.get(at)) is not None and above.escalates_to is not None:
            passed.add(at)
            at = above.escalates_to
        if at in passed:
            source.fault(
                path,
                f"`{name}` escalates in a circle, back to `{at}`",
                "remove `escalates_to` from one of these queues",
            )
        elif len(passed) >= LADDER_MAX:
            source.fault(path, f"`{name}` escalates through more than {LADDER_MAX} queues", "shorten it")


@cache
def _zones() -> frozenset[str]:
    """The names of all time zones; looking for them takes longer than checking the files of a policy."""
    return frozenset(zoneinfo.available_timezones())


def _check_zone(source: Source, path: Path, hours: Hours | None, otherwise: str) -> None:
    if hours is None or not source.has_text:
        return
    zones = _zones()
    if zones and hours.zone not in zones:  # there are none on a machine without time zone data
        close = nearest(hours.zone, zones, cutoff=0.8)
        fix = "write a name like `Europe/Berlin`" if close is None else f"did you mean `{close}`?"
        source.fault((*path, "zone"), f"there is no time zone `{hours.zone}`, so {otherwise}", fix)


def _check_people(source: Source, reviewers: ReviewersDocument) -> None:
    """A deputy is another known person, and a Slack account belongs to one person."""
    known = {person.id for person in reviewers.people}
    in_slack: dict[str, str] = {}
    for index, person in enumerate(reviewers.people):
        _check_zone(source, ("people", index, "hours"), person.hours, f"`{person.id}` would always count as at work")
        if person.slack_id is not None and in_slack.setdefault(person.slack_id, person.id) != person.id:
            message = f"`{in_slack[person.slack_id]}` has the same `slack_id`"
            source.fault(("people", index, "slack_id"), message, "give each person their own Slack account")
        for number, away in enumerate(person.away):
            where = ("people", index, "away", number, "deputy")
            if away.deputy is not None and (away.deputy not in known or away.deputy == person.id):
                message = f"`{away.deputy}` cannot be the deputy of `{person.id}`"
                source.fault(where, message, suggest(away.deputy, known - {person.id}))
