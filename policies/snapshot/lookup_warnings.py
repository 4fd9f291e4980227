"""Warn where a policy seems to check more than it does, with lookups or with outbound text. Pure.

For example, this title shows the reviewer the age that the agent claims, under the name of the looked-up fact:

    lookup: { order_age_days: number }
    title: "Refund an order that is {order_age_days} days old"

`lookup_faults.py` has the errors. These warnings are guesses, so only `policy check` prints them.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from sluicegate.files.faults import Fault, suggest
from sluicegate.files.reading import read_source
from sluicegate.files.source import as_mapping
from sluicegate.policies.calls.coding_tools import SERVER
from sluicegate.policies.calls.messages import find_message_fields, seems_to_send_messages
from sluicegate.policies.documents.models import ActionEntry, Rule, get_file_stem
from sluicegate.policies.parsing.fields import Match
from sluicegate.policies.parsing.patterns import can_overlap
from sluicegate.policies.rules.facts import SUMMABLE_FACTS, split_key
from sluicegate.policies.snapshot.load import Bundle
from sluicegate.policies.snapshot.single_file import find_written_file
from sluicegate.schemas.paths import compile_path

_TITLE_FIELD: Final = re.compile(r"\{([^{}]+)\}")
_Path = tuple[str | int, ...]
_Warning = tuple[_Path, str, str]
"""The path of a key in its file, what is wrong with it, and how to fix that."""


def find_lookup_warnings(bundle: Bundle, texts: Mapping[str, str]) -> list[Fault]:
    """Return the warnings about a valid bundle's lookups and outbound text. ``texts`` are its files by name."""
    actions = bundle.actions.actions
    files = {get_file_stem(file): file for file in bundle.documents}
    by_file: dict[str, list[_Warning]] = {}
    if actions:
        by_file[files["actions"]] = [
            *_iter_missing_outbound(actions),
            *_iter_unknown_outbound(actions),
            *_iter_claims_in_titles(actions),
        ]
    for file, path, match, rule in _iter_matches(bundle, files):
        related = _select_related(match.topics or ["*"], actions)
        warnings = by_file.setdefault(file, [])
        warnings += _iter_misread_facts((*path, "match"), match, related)
        warnings += () if rule is None else _iter_editable_facts(path, rule, related)
    faults: list[Fault] = []
    for file, warnings in by_file.items():
        if warnings:
            written_in = find_written_file(texts, file)
            source = read_source(written_in, texts[written_in])
            for path, message, fix in warnings:
                source.add_fault(path, message, fix, at_key=True, severity="warning")
            faults += source.faults
    return faults


def _iter_matches(bundle: Bundle, files: Mapping[str, str]) -> Iterator[tuple[str, _Path, Match, Rule | None]]:
    """Yield each match with its file, the path of its entry, and its rule if it belongs to one."""
    for layer in bundle.layers.values():
        yield from ((layer.file, ("rules", at), rule.match, rule) for at, rule in enumerate(layer.document.rules))
    if bundle.autonomy is not None:
        for name, level in bundle.autonomy.document.autonomy_levels.items():
            for at, rule in enumerate(level.rules):
                yield bundle.autonomy.file, ("autonomy_levels", name, "rules", at), rule.match, rule
    if bundle.audit is not None:
        for at, entry in enumerate(bundle.audit.document.audit.mandatory):
            yield bundle.audit.file, ("audit", "mandatory", at), entry.match, None
    if bundle.contract is not None and bundle.contract.routes:
        file = next(file for file, document in bundle.documents.items() if "routes" in as_mapping(document))
        yield from ((file, ("routes", at), route.match, None) for at, route in enumerate(bundle.contract.routes))


def _select_related(topics: Sequence[str], actions: Sequence[ActionEntry]) -> list[ActionEntry]:
    return [entry for entry in actions if any(can_overlap(one, other) for one in topics for other in entry.topics)]


def _iter_missing_outbound(actions: Sequence[ActionEntry]) -> Iterator[_Warning]:
    """An entry with `outbound: []` has said that its tool sends nothing. A coding agent writes to its own subagents."""
    declaring = [entry for entry in actions if "outbound" in entry.model_fields_set]
    seen: set[str] = set()
    for index, entry in enumerate(actions):
        for topic in entry.topics:
            name = topic.removeprefix("job.")
            if "*" in topic or topic in seen or name.startswith(f"{SERVER}.") or not seems_to_send_messages(name):
                continue
            seen.add(topic)
            schemas = (one.payload_schema for one in _select_related([topic], actions) if one.payload_schema)
            schema = next(schemas, None)
            fields = ["subject", "body"] if schema is None else find_message_fields(name, schema)
            if fields and not _select_related([topic], declaring):
                message = f"`{topic}` seems to send a message, but nothing reviews its text before it is sent"
                fix = f"list the texts, as in `outbound: [{', '.join(fields)}]`, or write `outbound: []`"
                yield ("actions", index, "topics"), message, fix


def _iter_unknown_outbound(actions: Sequence[ActionEntry]) -> Iterator[_Warning]:
    """A field that the payload lacks is not reviewed, so a misspelt one would let every text pass."""
    for index, entry in enumerate(actions):
        related = _select_related(entry.topics, actions) if entry.outbound else []
        fields = {name for one in related for name in as_mapping(as_mapping(one.payload_schema).get("properties"))}
        for path in entry.outbound if fields else ():
            if (name := str(next(iter(compile_path(path)), ""))) and name not in fields:
                message = f"the `payload_schema` has no field `{name}`, so `outbound` reviews nothing there"
                yield ("actions", index, "outbound"), message, suggest(name, fields)


def _find_namesake(path: str, related: Sequence[ActionEntry]) -> str | None:
    """Return the looked-up fact that has the same name as the field at a payload path."""
    name = str(compile_path(path)[-1])
    return name if any(name in (entry.lookup or ()) for entry in related) else None


def _iter_claims_in_titles(actions: Sequence[ActionEntry]) -> Iterator[_Warning]:
    for index, entry in enumerate(actions):
        related = _select_related(entry.topics, actions) if entry.title else []
        for key, paths in (("title", _TITLE_FIELD.findall(entry.title or "")), ("stakes", entry.stakes or ())):
            for name in filter(None, (_find_namesake(path, related) for path in paths)):
                message = f"`{key}` shows the `{name}` that the agent states, and not the looked-up fact of that name"
                yield ("actions", index, key), message, "leave it out; reviewers see the looked-up facts anyway"


def _iter_editable_facts(path: _Path, rule: Rule, related: Sequence[ActionEntry]) -> Iterator[_Warning]:
    for name in filter(None, (_find_namesake(editable, related) for editable in rule.editable or ())):
        message = f"an edit changes the payload's `{name}`, but the rules read the looked-up fact of that name"
        yield (*path, "editable"), message, "remove the path, or give the fact another name than the payload's field"


def _iter_misread_facts(path: _Path, match: Match, related: Sequence[ActionEntry]) -> Iterator[_Warning]:
    for key, value in match.get_fact_tests().items():
        name = split_key(key)[0]
        kinds = {entry.lookup[name] for entry in related if entry.lookup and name in entry.lookup}
        if "boolean" in kinds and not isinstance(value, bool):
            message = f"the lookup returns `{name}` as a boolean, so this test never has a result"
            yield (*path, key), message, f"write `{name}: true` or `{name}: false`"
        elif "number" in kinds and key == name:
            message = f"the lookup returns `{name}` as a number, so this test never has a result"
            yield (*path, key), message, f"write `{name}_above` or `{name}_below`"
        # It is usual that one action states its amount, while another action must look it up.
        stated = next((entry for entry in related if name in entry.facts), None)
        if kinds and stated is not None and name not in SUMMABLE_FACTS:
            message = (
                f"`{name}` is looked up for some of these topics, but the agent states it for `{stated.topics[0]}`"
            )
            yield (*path, key), message, "look it up there too, or give the two facts different names"
