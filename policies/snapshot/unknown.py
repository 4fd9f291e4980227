"""Warn about names in rules that nobody else knows: topics and tags without an action, agents without an entry.

Such a rule never applies, and most of them are typing errors. They are warnings, because agents may submit any topic
and add tags of their own. A rule that denies may be about what must never be there: it is only warned of if it looks
like a typing error. Documents from the log are not checked.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from typing import Any, Final

from pydantic import BaseModel

from sluicegate.policies.documents import models as docs
from sluicegate.policies.documents.desk import ContractDocument
from sluicegate.policies.parsing.patterns import may_meet
from sluicegate.policies.people.requests import HIGH_TAGS, LOW_TAGS
from sluicegate.schemas.files.faults import nearest, suggest
from sluicegate.schemas.files.source import Source, mapping_of, mappings_in, texts_in

Path = tuple[str | int, ...]
_TAG_KEYS: Final = ("risk_tags", "risk_tags_all")
USUAL_TAGS: Final = HIGH_TAGS | LOW_TAGS | {"write", "money", "outbound"}
"""Tags that agents add by themselves in the shipped policies and in the article."""


def check_unknown(sources: Iterable[Source], models: Mapping[str, BaseModel | None]) -> None:
    """Record the warnings in each source. Without any action, or with a broken document, nothing is known."""
    actions = [entry for model in models.values() if isinstance(model, docs.ActionsDocument) for entry in model.actions]
    actions = [entry for entry in actions if not entry.is_only_title]
    if not actions or None in models.values():
        return
    patterns = tuple(sorted({pattern for entry in actions for pattern in entry.topics}))
    tags = {*USUAL_TAGS, *[tag for entry in actions for tag in entry.risk_tags]}

    @cache
    def is_topic(pattern: str) -> bool:
        return any(may_meet(pattern, other) for other in patterns)

    for source in sources:
        if not source.has_text or source.root is None:
            continue
        for path, entry in _entries(source.root.plain(), models[source.file]):
            match, denies = mapping_of(entry.get("match")), entry.get("decision") == "deny"
            for index, pattern in texts_in(match.get("topics")):
                if not is_topic(pattern) and not (denies and nearest(pattern, patterns) is None):
                    message = f"no action in actions.yaml has a topic like `{pattern}`"
                    source.fault((*path, "topics", index), message, _advice(pattern, patterns), severity="warning")
            for key in _TAG_KEYS:
                for index, tag in texts_in(match.get(key)):
                    if tag not in tags and not (denies and nearest(tag, tags) is None):
                        message = f"no action in actions.yaml has the tag `{tag}`, so only an agent can add it"
                        source.fault((*path, key, index), message, _advice(tag, tags), severity="warning")


def _advice(name: str, known: Iterable[str]) -> str:
    return suggest(name, known) if nearest(name, known) is not None else "add an action, or remove it"


def _entries(document: Any, model: BaseModel | None) -> Iterator[tuple[Path, dict[str, Any]]]:
    """Each entry of a document that has a `match`, with the path of that."""
    body = mapping_of(document)
    lists: list[tuple[Path, Any]] = []
    if isinstance(model, docs.RulesDocument):
        lists = [(("rules",), body.get("rules"))]
    elif isinstance(model, docs.AutonomyDocument):
        levels = mapping_of(body.get("autonomy_levels"))
        lists = [(("autonomy_levels", name, "rules"), mapping_of(level).get("rules")) for name, level in levels.items()]
    elif isinstance(model, docs.AuditDocument):
        lists = [(("audit", "mandatory"), mapping_of(body.get("audit")).get("mandatory"))]
    elif isinstance(model, ContractDocument):
        lists = [(("routes",), body.get("routes"))]
    for path, entries in lists:
        for index, entry in mappings_in(entries):
            yield (*path, index, "match"), entry
