"""Warn about a workflow's approvals that an agent can skip or too few people can give, and about its lookups. Pure.

For example, a workflow asks a person before `job.transfer.send`, but a rule allows that job topic for every agent. An
agent can then submit the transfer itself. These checks need the compiled policy, so `policy check` runs them last.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from typing import Final

from sluicegate.files.faults import Fault
from sluicegate.files.reading import read_source
from sluicegate.files.source import as_mapping
from sluicegate.policies.documents.definition import Definition, Step
from sluicegate.policies.people.requests import RequestedAction, make_ask_rule
from sluicegate.policies.people.terms import DeskTerms
from sluicegate.policies.people.thresholds import Thresholds, count_unfilled, list_named_groups
from sluicegate.policies.rules.evaluate import RANKS, Subject, find_missing_facts
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import Bundle
from sluicegate.policies.snapshot.login import assume_full_groups
from sluicegate.policies.snapshot.references import assume_keys
from sluicegate.policies.snapshot.subject import merge_tags
from sluicegate.policies.snapshot.workflow_approvers import (
    LAYER,
    build_ask,
    describe_unlocked,
    list_computed_facts,
    read_step_facts,
    resolve_step_terms,
)
from sluicegate.policies.workflows.graph import find_unlocked_actions, iter_possible_runs
from sluicegate.policies.workflows.library import load_definition
from sluicegate.policies.workflows.when import parse
from sluicegate.schemas.ids import AGENT_POOL, WORKFLOW
from sluicegate.schemas.records import Ask

_Warning = tuple[Step, str, str]
"""A step, what is wrong with it, and how to fix that."""
_PLAIN_PATH: Final = re.compile(r"[\w.\[\]-]+")
_SAMPLE_VALUES: Final = ("1980-02-03", "X1234567", "483", "4 Mill Lane", "2025550143", "kq83hZ0pLw7vRt52")
"""Values that only the name of their field marks as personal or secret."""


def find_workflow_warnings(bundle: Bundle, texts: Mapping[str, str]) -> list[Fault]:
    """Return the warnings about a valid bundle's workflows. ``texts`` are its files by name."""
    if not bundle.workflows:
        return []
    policy, desk = compile_bundle(bundle), DeskTerms(None, assume_keys(assume_full_groups(bundle.reviewers)))
    documents = {file: as_mapping(document) for file, document in bundle.documents.items()}
    files = {document["name"]: file for file, document in documents.items() if "trigger" in document}
    faults: list[Fault] = []
    for name in policy.workflows.names:
        definition = load_definition(policy.workflows.to_json(name), name)
        warnings = *_iter_skippable(policy, definition), *_iter_unstaffed(policy, desk, definition)
        for step, message, fix in (
            *warnings,
            *_iter_unanswered(policy, definition),
            *_iter_renamed(policy, definition),
        ):
            source = read_source(files[step.workflow], texts[files[step.workflow]])
            source.add_fault(("steps", step.name.rpartition(".")[2]), message, fix, at_key=True, severity="warning")
            faults += [fault for fault in source.faults if fault not in faults]
    return faults


def _iter_unanswered(policy: CompiledPolicy, definition: Definition) -> Iterator[_Warning]:
    for step in definition.steps.values():
        lookup = policy.get_action(step.topic).lookup if step.type == "action" else None
        if lookup is not None and lookup.pool == AGENT_POOL:
            message = f"the lookup of `{step.topic}` always fails here, because a workflow has no application"
            yield step, message, "remove `lookup_by: application` from the action, so that a worker answers"


def _iter_renamed(policy: CompiledPolicy, definition: Definition) -> Iterator[_Warning]:
    """Yield the fields that review would find under their own name, but not under the name that `output` gives them."""

    def passes(topic: str, name: str, value: str) -> bool:
        return policy.review_output(json.dumps({name: value}).encode(), topic, "").decision == "ALLOW"

    for step in definition.steps.values():
        for name, expression in (step.output or {}).items():
            paths = parse(expression.text).paths if _PLAIN_PATH.fullmatch(expression.text.strip()) else ()
            old = str(paths[0][-1]) if paths else name
            if any(passes(step.topic, name, value) and not passes(step.topic, old, value) for value in _SAMPLE_VALUES):
                message = f"output review finds `{old}` by its name, and would release it under the name `{name}`"
                yield step, message, "keep the field's name in `output`, or leave the field out"


def _iter_skippable(policy: CompiledPolicy, definition: Definition) -> Iterator[_Warning]:
    steps = definition.steps
    approvals = (step for step in steps.values() if step.type == "approval")
    guards = {name: approval for approval in approvals for name in find_unlocked_actions(steps, approval.name)}
    agents = [agent_id for agent_id in policy.agents if not agent_id.startswith(WORKFLOW)] or [""]
    for name, approval in guards.items():
        step = steps[name]
        if step.allows_direct or policy.get_action(step.topic).only_reads:
            continue
        for agent_id in agents:
            if (shortcut := _find_shortcut(policy, approval, step, agent_id)) is not None:
                who, (way, fix) = f"`{agent_id}`" if agent_id else "an agent", shortcut
                message = f"{who} can {way} directly, and so skip the workflow's approval"
                yield step, message, f"{fix}, or give the step `allow_direct: true`"
                break


def _find_shortcut(policy: CompiledPolicy, approval: Step, step: Step, agent_id: str) -> tuple[str, str] | None:
    """Return how an agent can get a step's action without its approval, and how to prevent that."""
    own_id, subjects = WORKFLOW + step.workflow, _list_subjects(policy, step, agent_id)
    if any(_may_allow(policy, subject) for subject in subjects):
        return f"submit `{step.topic}`", f"add `agent: {{ one_of: [{own_id}] }}` to the rule that allows it"
    if not any(_may_allow(policy, subject) for subject in _list_subjects(policy, step, own_id)):
        return None  # the rules hold this job whoever submits it
    is_outside = not approval.name.startswith(step.name[: step.name.rfind(".") + 1])
    if is_outside and policy.workflows.can_start(agent_id, step.workflow):
        return f"start the workflow `{step.workflow}`", f"give that workflow `agents: [{WORKFLOW}{approval.workflow}]`"
    if approval.route and any(_asks_only_others(policy, subject, approval.route) for subject in subjects):
        return (
            f"ask other people for `{step.topic}`",
            f"deny that job topic to agents, or route it to `{approval.route}`",
        )
    return None


def _list_subjects(policy: CompiledPolicy, step: Step, agent_id: str) -> list[Subject]:
    """Return an agent's own job on a step's topic at each level, with unknown facts."""
    action, agent = policy.get_action(step.topic), policy.get_agent(agent_id)
    if agent is not None and agent.pools is not None and action.pool not in (*agent.pools, AGENT_POOL):
        return []
    facts = list_computed_facts(policy, step.topic, agent_id) | read_step_facts(policy, step.topic, agent_id, None)
    return [
        Subject(step.topic, merge_tags(action, tags), agent_id, facts=facts, level=level)
        for tags in {(), step.risk_tags}
        for level in policy.levels or [0]
    ]


def _asks_only_others(policy: CompiledPolicy, subject: Subject, queue: str) -> bool:
    judgement, requested = policy.judge(subject), RequestedAction.from_subject(subject)
    terms = policy.requests.resolve_settings(judgement.rules, policy.get_action(subject.topic), requested)
    return judgement.decision == "REQUIRE_APPROVAL" and queue not in (terms.queue, *list_named_groups(terms.thresholds))


def _may_allow(policy: CompiledPolicy, subject: Subject) -> bool:
    residue = policy.compute_residue(subject)
    is_allowed = residue.default.rank < RANKS["REQUIRE_APPROVAL"]
    for layer in residue.layers:
        for rule in layer:
            missing = find_missing_facts(rule.tests, subject.facts)
            if missing is not None and rule.rank < RANKS["REQUIRE_APPROVAL"]:
                is_allowed = True
                break
            if missing == ():
                return False
    return is_allowed


def _iter_unstaffed(policy: CompiledPolicy, desk: DeskTerms, definition: Definition) -> Iterator[_Warning]:
    steps = definition.steps
    approvals = [step for step in steps.values() if step.type == "approval" and desk.people]
    seats = {step.name: _list_seats(policy, desk, definition, step) for step in approvals}
    separate = []
    for step in approvals:
        if count_unfilled(seats[step.name]):
            yield step, "too few people can give this approval", "add people in reviewers.yaml, or ask for fewer"
        elif not step.allows_same_person:
            separate.append(step.name)
            yield from _iter_shared_with_action(policy, desk, definition, step, seats[step.name])
    # A parallel step that does not wait for all its steps can succeed without some of their approvals.
    optional = {name for step in steps.values() if step.wait_for < len(step.steps) for name in step.steps}
    for started in iter_possible_runs(steps) if len(separate) > 1 else ():
        together = [name for name in separate if name in started and name not in optional]
        if count_unfilled([seat for name in together for seat in seats[name]]):
            message = f"the approvals `{'`, `'.join(together)}` need different people, but there are too few"
            yield steps[together[-1]], message, "add people in reviewers.yaml, or write `allow_same_person: true`"
            return


def _iter_shared_with_action(
    policy: CompiledPolicy, desk: DeskTerms, definition: Definition, step: Step, seats: list[set[str]]
) -> Iterator[_Warning]:
    """Warn if a step's `route` takes the only people whom one of its actions asks for in another queue."""
    for name in find_unlocked_actions(definition.steps, step.name) if step.route else ():
        action = describe_unlocked(policy, Ask(reason=""), definition.steps[name], None)
        named = {group for one in action.thresholds if not one.allows_same_person for group in one.groups}
        if policy.requests.names_people(action) and not action.thresholds:
            named = {action.queue}
        for queue in sorted(named.intersection(desk.queues) - {step.route}):
            members = {person.id for person in desk.people if desk.is_in_group(person.id, queue)}
            if members and count_unfilled([*seats, members]):
                message = f"this step and the queue `{queue}` of `{name}` need different people, but there are too few"
                yield step, message, "add people in reviewers.yaml, or write `allow_same_person: true`"
                return


def _list_seats(policy: CompiledPolicy, desk: DeskTerms, definition: Definition, step: Step) -> list[set[str]]:
    """Return who can give each approval that a step needs from the smallest group that it may ask."""
    ask, agent_id = build_ask(definition, step), WORKFLOW + step.workflow
    unlocked = find_unlocked_actions(definition.steps, step.name)
    ask.unlocks = [describe_unlocked(policy, ask, definition.steps[name], None) for name in unlocked]
    rule = make_ask_rule(LAYER, step.name, "", "")
    terms = resolve_step_terms(policy, agent_id, f"workflow.{definition.name}.{step.name}", rule, ask)
    thresholds = Thresholds(desk, [rule], terms.thresholds, [terms.queue])
    owner = policy.agents[agent_id].owner if agent_id in policy.agents else None
    people = (person.id for person in desk.people if person.id != owner and not desk.is_read_only(person.id))
    groups = thresholds.split_by_requirement([*filter(thresholds.is_eligible, people)])
    return [min(groups, key=len)] * step.approvals
