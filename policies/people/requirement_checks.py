"""Warn about requirements that the people in `reviewers.yaml` cannot meet. Pure.

For example, one layer asks `peers` and another asks `managers`. These must be two people, so a job that both rules hold
can never be approved if Mei is the only member of both queues. These are warnings, because only the rules' topics are
compared: their other conditions may never hold together.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations, islice
from typing import Final, NamedTuple

from pydantic import BaseModel

from sluicegate.files.source import Source
from sluicegate.policies.documents import models as docs
from sluicegate.policies.documents.desk import ContractDocument, ThresholdEntry
from sluicegate.policies.parsing.patterns import can_overlap
from sluicegate.policies.people.requests import DEFAULT_QUEUE
from sluicegate.policies.people.terms import DeskTerms
from sluicegate.policies.people.thresholds import Thresholds
from sluicegate.schemas.records import Threshold

COMBINATIONS_MAX: Final = 20_000
"""How many pairs of requirements are tried, and how many triples."""
Path = tuple[str | int, ...]
Topics = Sequence[str] | None


class _Demand(NamedTuple):
    """A rule together with one queue that it can ask. A job's topic must fit each entry of ``topics``."""

    file: str
    path: Path
    topics: tuple[Topics, ...]
    thresholds: list[Threshold]
    is_by_contract: bool

    def describe(self) -> str:
        return " or ".join(f"{one.approve} of `{'`, `'.join(one.groups)}`" for one in self.thresholds)


def check_requirements(sources: Mapping[str, Source], models: Mapping[str, BaseModel | None], terms: DeskTerms) -> None:
    """Record a warning at each rule that too few people can approve, alone or together with other layers."""
    people = [person.id for person in terms.people if not terms.is_read_only(person.id)]
    demands = [demand for demand in _iter_demands(models, terms) if sources[demand.file].has_text]
    reported = {(one.file, one.path) for one in demands if any(f.severity == "error" for f in sources[one.file].faults)}
    for size in (1, 2, 3):
        for together in islice(combinations(demands, size), COMBINATIONS_MAX):
            if any((one.file, one.path) in reported for one in together) or not _can_meet_in_one_job(together):
                continue
            thresholds = [threshold for one in together for threshold in one.thresholds]
            if not Thresholds(terms, (), thresholds).list_unmet(people):
                continue
            *others, last = together
            message, fix = f"this rule can need {last.describe()}", "add people in reviewers.yaml"
            message += "".join(f", and `{other.file}` needs {other.describe()}" for other in others)
            fix += ", or write `allow_same_person: true`" if others else ", or ask for fewer"
            message += ", but there are too few different people"
            sources[last.file].add_fault((*last.path, "decision"), message, fix, at_key=True, severity="warning")
            reported.add((last.file, last.path))


def _can_meet_in_one_job(together: Sequence[_Demand]) -> bool:
    if len({one.file for one in together}) < len(together) or sum(one.is_by_contract for one in together) > 1:
        return False
    lists = [topics for one in together for topics in one.topics if topics]
    return all(any(can_overlap(a, b) for a in first for b in second) for first, second in combinations(lists, 2))


def _iter_demands(models: Mapping[str, BaseModel | None], terms: DeskTerms) -> Iterator[_Demand]:
    by_contract = [*_iter_contract_queues(models)]
    for file, path, rule in iter_rules(models):
        entries = rule.thresholds or [ThresholdEntry(approve=rule.approvals or 1)]
        names_people = bool(rule.route) or all(entry.groups for entry in entries)
        for queue, topics, is_default in [(rule.route or "", None, False)] if names_people else by_contract:
            if rule.decision != "require_approval" or not (names_people or queue in terms.queues):
                continue
            thresholds = [
                Threshold(
                    layer=file,
                    rule="",
                    approve=entry.approve,
                    groups=entry.groups or [queue],
                    allows_same_person=bool(rule.allow_same_person) or is_default,
                )
                for entry in entries
            ]
            yield _Demand(file, path, (rule.match.topics, topics), thresholds, not names_people)


def iter_rules(models: Mapping[str, BaseModel | None]) -> Iterator[tuple[str, Path, docs.Rule]]:
    """Yield each rule of these documents with its file and its path."""
    for file, model in models.items():
        if isinstance(model, docs.RulesDocument):
            yield from ((file, ("rules", index), rule) for index, rule in enumerate(model.rules))
        elif isinstance(model, docs.AutonomyDocument):
            for name, level in model.autonomy_levels.items():
                for index, rule in enumerate(level.rules):
                    yield file, ("autonomy_levels", name, "rules", index), rule


def _iter_contract_queues(models: Mapping[str, BaseModel | None]) -> Iterator[tuple[str, Topics, bool]]:
    """Yield each queue that the contract can choose, the topics for which it can, and whether it is the default."""
    contract = next((model for model in models.values() if isinstance(model, ContractDocument)), None)
    routing = {} if contract is None else contract.routing
    yield from ((route.queue, route.match.topics, False) for route in (contract.routes if contract else ()))
    actions = [entry for model in models.values() if isinstance(model, docs.ActionsDocument) for entry in model.actions]
    for category, queue in routing.items():
        if topics := [topic for entry in actions if entry.category == category for topic in entry.topics]:
            yield queue, topics, False
    yield routing.get(DEFAULT_QUEUE, DEFAULT_QUEUE), None, True
