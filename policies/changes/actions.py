"""Compare two versions of `actions.yaml`, and mark the changes that may allow more.

Removing a risk tag is wider, because the rules for that tag no longer match:

    wider: action `job.db.drop`: `risk_tags` loses `delete`

Adding a tag or a fact can be wider too. Another rule may then match first, and that rule may be less strict. The
comparison therefore also looks at which tags and facts the rules use.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from sluicegate.policies.changes.keys import Change, DiffContext, build_widenings, diff_values, pair_entries
from sluicegate.policies.parsing.fields import DECISIONS
from sluicegate.policies.rules.evaluate import RANKS
from sluicegate.policies.rules.facts import MATCH_FIELDS, split_key
from sluicegate.policies.rules.formatting import canonicalize, describe_list_change, format_mapping, quote_value
from sluicegate.policies.rules.windows import parse_window
from sluicegate.schemas.lookup_events import BY_APPLICATION

TOPICS_NAMED_MAX: Final = 3
"""How many topics are shown as the name of an entry."""

Json = Mapping[str, Any]

_DISPLAY_KEYS: Final = ("title", "stakes")
"""These keys change no decision."""
_WIDENINGS: Final = build_widenings(
    higher=["reversible"],
    gained=["more_folders"],
    lost=["customer_keys"],
    shorter=["lookup_timeout_sec"],  # after a timeout, a person may approve what the answer would have denied
    none=(*_DISPLAY_KEYS, "references"),
)
_SCANNER_KEYS: Final = ("scanners", "result_scanners")
_CHECKING_KEYS: Final = ("outbound", "customer_keys")
"""A new entry with these keys only adds checks. With a scanner, it could replace a later entry's of the same name."""
_ADDITIVE_KEYS: Final = ("topics", "risk_tags", "facts")
"""Every matching entry adds to these keys. For all others the first entry with a value applies."""


class _RuleUsage:
    """The tags and facts that rules use, to tell whether adding one to an action may allow more."""

    def __init__(self, rules: Iterable[Json]) -> None:
        self._tags: set[str] = set()
        self._facts: set[str] = set()
        self._only_tag_sets: list[frozenset[str]] = []
        for rule in rules:
            match = rule["match"]
            if "risk_tags_only" in match:
                self._only_tag_sets.append(frozenset(match["risk_tags_only"]))
            if RANKS[DECISIONS[rule["decision"]]] == RANKS["DENY"]:
                continue
            self._tags.update(match.get("risk_tags") or (), match.get("risk_tags_all") or ())
            for key in match:
                if key not in MATCH_FIELDS:
                    fact = split_key(key)[0]
                    window = parse_window(fact)
                    self._facts.add(window.fact if window is not None else fact)

    def can_tag_widen(self, tag: str) -> bool:
        """Return whether one more tag may allow more."""
        return tag in self._tags or any(tag not in only for only in self._only_tag_sets)

    def can_fact_widen(self, fact: str) -> bool:
        """Return whether one more declared fact may allow more."""
        return fact in self._facts


def diff_actions(section: int, old: Json, new: Json, rules: Iterable[Json]) -> Iterator[Change]:
    """Yield the changes of the entries; ``rules`` are all rules after the change."""
    old_entries, new_entries = (list(document.get("actions") or ()) for document in (old, new))
    if canonicalize(old_entries) == canonicalize(new_entries):
        return
    usage = _RuleUsage(rules)
    pairs = pair_entries(old_entries, new_entries, (_by_topics, _by_rest))
    paired_old, paired_new = {pair[0] for pair in pairs}, {pair[1] for pair in pairs}
    for index, entry in enumerate(new_entries):
        if index not in paired_new:
            wider = (
                any(key not in (*_ADDITIVE_KEYS, *_DISPLAY_KEYS, *_CHECKING_KEYS) for key in entry)
                or any(map(usage.can_tag_widen, entry.get("risk_tags", ())))
                or any(map(usage.can_fact_widen, entry.get("facts", {})))
            )
            yield Change(section, f"{_format_label(entry)} is new: {_format_settings(entry)}", wider)
    for index, entry in enumerate(old_entries):
        if index not in paired_old:
            wider = not set(entry) <= {"topics", *_DISPLAY_KEYS}
            yield Change(section, f"{_format_label(entry)} was removed: {_format_settings(entry)}", wider)
    for old_index, new_index in pairs:
        yield from _diff_entry(section, old_entries[old_index], new_entries[new_index], usage)
    order = [pair[0] for pair in pairs]
    if order != sorted(order):
        yield Change(section, "actions: the entries are in a different order, and the first match applies", wider=True)


def _format_label(entry: Json) -> str:
    topics = entry["topics"]
    omitted = len(topics) - TOPICS_NAMED_MAX
    label = f"action {', '.join(map(quote_value, topics[:TOPICS_NAMED_MAX]))}"
    return f"{label} and {omitted} more" if omitted > 0 else label


def _is_only_title(entry: Json) -> bool:
    return entry.get("title") is not None and set(entry) <= {"topics", *_DISPLAY_KEYS}


def _format_settings(entry: Json) -> str:
    return format_mapping({key: value for key, value in entry.items() if key != "topics"}) or "nothing"


def _by_topics(_: int, entry: Json) -> Any:
    return canonicalize(sorted(entry["topics"]))


def _by_rest(_: int, entry: Json) -> Any:
    rest = {key: value for key, value in entry.items() if key != "topics"}
    return canonicalize(rest) if rest else None


def _diff_entry(section: int, old: Json, new: Json, usage: _RuleUsage) -> Iterator[Change]:
    subject = _format_label(new)
    if canonicalize(old["topics"]) != canonicalize(new["topics"]):
        wider = {*old["topics"]} != {*new["topics"]}
        yield Change(
            section,
            f"{_format_label(old)}: the list of topics {describe_list_change(old['topics'], new['topics'])}",
            wider,
        )
    if _is_only_title(old) != _is_only_title(new):
        extent, grouping = ("only", "together with") if _is_only_title(new) else ("more than", "separately from")
        effect = f"limits on the number of jobs may count its jobs {grouping} those of other topics"
        yield Change(section, f"{subject}: the entry now sets {extent} a title, so {effect}", wider=True)
    old_tags, new_tags = old.get("risk_tags", []), new.get("risk_tags", [])
    if canonicalize(old_tags) != canonicalize(new_tags):
        has_lost_tags = not {*old_tags} <= {*new_tags}
        wider = has_lost_tags or any(map(usage.can_tag_widen, {*new_tags} - {*old_tags}))
        yield Change(section, f"{subject}: `risk_tags` {describe_list_change(old_tags, new_tags)}", wider)
    for text, wider in (*_diff_facts(old, new, usage), *_diff_lookup(old, new), *_diff_reviews(old, new)):
        yield Change(section, f"{subject}: {text}", wider)
    # Keys that get their own wording below are removed from `rest`. What remains is compared key by key.
    worded = (*_ADDITIVE_KEYS, "lookup", "lookup_by", "outbound", *_SCANNER_KEYS)
    rest = [{key: value for key, value in entry.items() if key not in worded} for entry in (old, new)]
    for key in (*_ADDITIVE_KEYS[1:], "outbound", *_SCANNER_KEYS):
        if (key in old) != (key in new) and not old.get(key) and not new.get(key):
            yield Change(section, f"{subject}: an empty {quote_value(key)} was added or removed")
    if "payload_schema" in new and "payload_schema" not in old:
        yield Change(section, f"{subject}: payloads are now checked against a schema")
        del rest[1]["payload_schema"]
    old_value, new_value = (entry.pop("retry", None) for entry in rest)
    if old_value != new_value:
        retry_texts = {"safe": "it is retried automatically", "ask": "a person is asked", None: "there is no setting"}
        text = f"`retry`: if the worker is lost, {retry_texts[new_value]}; before, {retry_texts[old_value]}"
        yield Change(section, f"{subject}: {text}", wider=new_value == "safe")
    old_value, new_value = (entry.pop("failures_count", None) for entry in rest)
    if old_value != new_value:
        effects = {True: "count against the agent", False: "do not count", None: "count as by default"}
        text = f"`failures_count`: failures {effects[new_value]}; until now they {effects[old_value]}"
        yield Change(section, f"{subject}: {text}", wider=new_value is not True)
    yield from diff_values(DiffContext(subject, section, _WIDENINGS), *rest)


def _diff_facts(old: Json, new: Json, usage: _RuleUsage) -> Iterator[tuple[str, bool]]:
    """Yield a text for each changed fact of an entry, and whether the change may allow more."""
    old_facts, new_facts = old.get("facts", {}), new.get("facts", {})
    old_origins, new_origins = (
        {name: f"read from {quote_value(path)}" for name, path in entry.get("facts", {}).items()}
        | {name: f"looked up as {quote_value(kind)}" for name, kind in (entry.get("lookup") or {}).items()}
        for entry in (old, new)
    )
    for name in sorted({*old_origins, *new_origins}):
        fact, before, after = f"the fact {quote_value(name)}", old_origins.get(name), new_origins.get(name)
        if before is None:
            yield f"{fact} is new, {after}", usage.can_fact_widen(name)
        elif after is None:
            yield f"{fact} was removed; it was {before}", True
        elif name in old_facts and name in new_facts:
            if old_facts[name] != new_facts[name]:
                yield f"{fact} is {after}, no longer {quote_value(old_facts[name])}", True
        elif name in new_facts:
            yield f"{fact} is no longer looked up, but is the agent's word, {after}", True
        elif before != after:
            # Even a truer value can be a lower one, so a job that waited until now may run.
            yield f"{fact} is now {after}; it was {before}", name not in old_facts or usage.can_fact_widen(name)


def _diff_lookup(old: Json, new: Json) -> Iterator[tuple[str, bool]]:
    """Yield the changes of whether an entry has a lookup, and of who answers it."""
    had_lookup, has_lookup = (entry.get("lookup") is not None for entry in (old, new))
    if has_lookup and not had_lookup:
        yield "it now has a lookup, which runs before any approval and can name the recipient's own data", True
    elif had_lookup and not has_lookup:
        yield "it no longer has a lookup", True
    before, after = (_name_answerer(entry.get("lookup_by")) for entry in (old, new))
    if before != after:
        # Workers are trusted more than an application, but nothing says that of one pool and another.
        is_stricter = old.get("lookup_by") == BY_APPLICATION and new.get("lookup_by") is not None
        yield f"`lookup_by`: the lookup is answered by {after}; before, by {before}", not is_stricter


def _name_answerer(lookup_by: str | None) -> str:
    if lookup_by == BY_APPLICATION:
        return "the application in which the agent runs"
    return "the default" if lookup_by is None else f"the pool {quote_value(lookup_by)}"


def _diff_reviews(old: Json, new: Json) -> Iterator[tuple[str, bool]]:
    """Yield the changes of the outbound fields and of the scanners. A scanner's timeout can only hold a text."""
    before, after = old.get("outbound", []), new.get("outbound", [])
    if before != after:
        is_reduced = not {*before} <= {*after}
        effect = ", so less text is reviewed before it is sent" if is_reduced else ""
        yield f"`outbound` {describe_list_change(before, after)}{effect}", is_reduced
    for key in _SCANNER_KEYS:
        before, after = old.get(key, []), new.get(key, [])
        if canonicalize(before) != canonicalize(after):
            yield f"`{key}` {describe_list_change(before, after)}", not _list_scanners(before) <= _list_scanners(after)


def _list_scanners(entries: Iterable[str | Json]) -> set[tuple[str, str | None]]:
    """Return the name and the pool of each scanner."""
    return {(one, None) if isinstance(one, str) else (one["name"], one.get("pool")) for one in entries}
