"""Check what a policy says about calls: its tables of programs, its lists and front ends, and their use. Pure.

A mistake in these settings could silently let calls through, so it is reported when the policy is loaded. For example,
the author of this entry expects a tag that the entry does not give:

    >>> from sluicegate.policies.snapshot.load import parse_bundle
    >>> table = '''
    ... programs:
    ...   - commands: [shopctl purge]
    ...     effect: read
    ...     examples: {shopctl purge: [delete]}
    ... '''
    >>> parse_bundle({"programs.yaml": table})
    Traceback (most recent call last):
    sluicegate.policies.parsing.faults.PolicyFaults: ...this command gets the tags [read]...
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from pydantic import BaseModel

from sluicegate.files.faults import suggest
from sluicegate.files.source import Source
from sluicegate.policies.calls.effects import collect_tags
from sluicegate.policies.calls.files import make_place
from sluicegate.policies.calls.knowledge import Knowledge
from sluicegate.policies.calls.programs import find_notation_problem
from sluicegate.policies.calls.shell import read_shell
from sluicegate.policies.documents.calls import ADAPTER, ListsDocument, ProgramsDocument
from sluicegate.policies.documents.models import ActionsDocument, AutonomyDocument, BundleDocument, Rule, RulesDocument
from sluicegate.policies.parsing.patterns import can_overlap
from sluicegate.policies.rules.schema_keywords import compile_regex

EXAMPLE_WORKSPACE: Final = "/home/dev/shop"


def check_calls(sources: Iterable[Source], models: Mapping[str, BaseModel | None]) -> None:
    """Add the errors and warnings that are found to each source.

    ``models`` maps the name of each file to its parsed document, or to None if it is invalid. Nothing is checked while
    any document is invalid, because a name that seems to be missing may be defined there.
    """
    if None in models.values():
        return
    documents = [(source, models[source.file]) for source in sources]
    lists = _collect_list_names(documents)
    front_ends = {name for _, model in documents if isinstance(model, BundleDocument) for name in model.front_ends}
    tables = [(source, model) for source, model in documents if isinstance(model, ProgramsDocument)]
    rules = [rule for _, model in documents for rule in _list_rules(model)]
    for source, model in documents:
        if isinstance(model, ActionsDocument):
            _check_actions(source, model, lists, front_ends)
            _warn_of_unused_targets(source, model, rules)
        elif isinstance(model, RulesDocument):
            _warn_of_any_in_allow(source, model)
        elif isinstance(model, BundleDocument) and ADAPTER in model.front_ends:
            source.add_fault(("front_ends", ADAPTER), f"`{ADAPTER}` is reserved", "choose another name", at_key=True)
    are_valid = [_check_notation(source, table) for source, table in tables]
    if all(are_valid):
        knowledge = Knowledge([table for _, table in tables])
        for source, table in tables:
            # A published policy has no source text. Its examples are not run again, because it must still load after
            # the shipped tables have changed.
            if source.has_text:
                check_examples(source, table, knowledge)


def _collect_list_names(documents: Iterable[tuple[Source, BaseModel | None]]) -> set[str]:
    """Return the names of all lists, and record an error for each name that two files define."""
    file_by_name: dict[str, str] = {}
    for source, model in documents:
        if not isinstance(model, ListsDocument):
            continue
        for name in model.lists:
            first_file = file_by_name.setdefault(name, source.file)
            if first_file != source.file:
                source.add_fault(("lists", name), f"`{first_file}` has a list `{name}` too", "rename one", at_key=True)
    return {*file_by_name}


def _check_actions(source: Source, document: ActionsDocument, lists: Iterable[str], front_ends: set[str]) -> None:
    """Record an error for each list or front end that an action names and no document defines."""
    for index, entry in enumerate(document.actions):
        for key, noun, known in (
            ("known_targets", "list", {*lists}),
            ("request_from", "front end", {ADAPTER, *front_ends}),
        ):
            for number, name in enumerate(getattr(entry, key) or ()):
                if name not in known:
                    fix = suggest(name, known) if known else "define it in a document with `lists:`"
                    source.add_fault(("actions", index, key, number), f"there is no {noun} `{name}`", fix)


def _list_rules(model: BaseModel | None) -> list[Rule]:
    if isinstance(model, AutonomyDocument):
        return [rule for level in model.autonomy_levels.values() for rule in level.rules]
    return [*model.rules] if isinstance(model, RulesDocument) else []


def _warn_of_unused_targets(source: Source, document: ActionsDocument, rules: Sequence[Rule]) -> None:
    """Warn if an action declares `targets`, but a rule allows its calls and no rule asks whether a target is known."""
    matches = [rule.match for rule in rules]
    named_tags = {tag for match in matches for tag in (*(match.risk_tags or ()), *(match.risk_tags_all or ()))}
    if "unknown_target" in named_tags or any(match.risk_tags_only is not None for match in matches):
        return
    allowed = [topic for rule in rules if rule.decision.startswith("allow") for topic in rule.match.topics or ["*"]]
    for index, entry in enumerate(document.actions):
        if entry.targets and any(can_overlap(topic, other) for topic in entry.topics for other in allowed):
            message = "no rule looks at the tag `unknown_target`, so an unknown target changes nothing"
            fix = "hold `risk_tags: [unknown_target]`, or allow with `risk_tags_only`"
            source.add_fault(("actions", index, "targets"), message, fix, at_key=True, severity="warning")


def _warn_of_any_in_allow(source: Source, document: RulesDocument) -> None:
    """Warn of `any` in a rule that allows: one good recipient would let a mail to ten strangers through."""
    for index, rule in enumerate(document.rules):
        if not rule.decision.startswith("allow"):
            continue
        for fact, test in rule.match.get_fact_tests().items():
            if isinstance(test, dict) and "any" in test:
                message = f"one entry of `{fact}` is enough for this rule to allow, whatever the others are"
                source.add_fault(("rules", index, "match", fact), message, "write `every`", severity="warning")


def _check_notation(source: Source, table: ProgramsDocument) -> bool:
    """Record the errors in a table's options, roles and regular expressions. Return whether it has none."""
    is_valid = True
    for index, entry in enumerate(table.programs):
        if (problem := find_notation_problem(entry)) is not None:
            source.add_fault(("programs", index, problem.key), str(problem), problem.fix)
            is_valid = False
    for key, patterns in table.variables:
        for index, pattern in enumerate(patterns):
            if compile_regex(pattern) is None:
                source.add_fault(("variables", key, index), "this is not a regular expression of RE2", "correct it")
                is_valid = False
    return is_valid


def check_examples(source: Source, table: ProgramsDocument, knowledge: Knowledge) -> None:
    """Record an error for each example command whose tags differ from those that the table expects."""
    for index, entry in enumerate(table.programs):
        for command, expected in entry.examples.items():
            tags = collect_tags(read_shell(command, knowledge, make_place(EXAMPLE_WORKSPACE)))
            if tags != {*expected}:
                message = f"this command gets the tags [{', '.join(sorted(tags))}]"
                source.add_fault(("programs", index, "examples", command), message, "correct the entry or the example")
