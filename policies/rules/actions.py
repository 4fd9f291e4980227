"""`actions.yaml` compiled: what the platform team says about each topic. Pure."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from typing import Any, Final, TypeVar

import msgspec
import rfc8785

from sluicegate.policies.documents.models import ActionEntry, ActionsDocument
from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.parsing.titles import TitleTemplate
from sluicegate.policies.rules.declared import Declared, declared
from sluicegate.policies.rules.payload_schema import PayloadSchema
from sluicegate.policies.rules.windows import COUNT
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.paths import MISSING, compile_path, read_path

DEFAULT_POOL: Final = "default"
ACTIONS_MAX: Final = 4_096
"""How many topics are cached."""

OBSERVABLE: Final = ("payload_schema", "audience", "tool_definition")

_NO_VALUE: Final = "\x00"

Steps = tuple[str | int, ...]
K = TypeVar("K")
T = TypeVar("T")


class Action(msgspec.Struct, frozen=True):
    """One topic: the tags of all matching entries, and each other field from the first entry that gives it.

    ``groups`` maps a fact, and `count`, to the entry whose topics share one window. Topics that match no entry share
    one group.
    """

    risk_tags: tuple[str, ...] = ()
    pool: str = DEFAULT_POOL
    retry_safe: bool = False
    category: str | None = None
    facts: Mapping[str, Declared] = {}
    groups: Mapping[str, str] = {}
    reversible: bool | None = None
    audience: str | None = None
    """Who reads the output. That of a tool which the agent runs itself goes back to its model."""
    phrases: bool = False
    """Whether phrases found in a payload add risk tags."""
    payload_schema: PayloadSchema | None = None
    retry_identity: tuple[Steps, ...] = ()
    retry_group: str = ""
    """The entry that defines when two intents are retries of the same action; empty when there is none."""
    target: Steps | None = None
    title: TitleTemplate | None = None
    failures_count: bool = True
    only_reads: bool = False
    tool_definition: str | None = None
    is_observed: bool = False
    """Whether a layer in observe mode lists the topic in `observed_topics`."""
    observed_fields: frozenset[str] = frozenset()
    """Which of `OBSERVABLE` are only recorded then. What an entry says of other topics too stays enforced."""

    def fault(self, payload: Any) -> str | None:
        """Where the payload breaks the topic's schema, or None."""
        return None if self.payload_schema is None else self.payload_schema.fault(payload)

    def identity(self, topic: str, payload: Any) -> str:
        """A hash that is equal for tries of the same action: by the topic's paths, or else by the whole payload."""
        found = [read_path(payload, steps) for steps in self.retry_identity] if self.retry_identity else [payload]
        values = [_NO_VALUE if value is MISSING else value for value in found]
        whole = [self.retry_group or topic, values]
        try:
            text = rfc8785.dumps(whole)  # 7 and 7.0 are the same number
        except rfc8785.CanonicalizationError:
            text = json.dumps(whole, sort_keys=True).encode()
        return hashlib.sha256(text).hexdigest()[:16]


class Actions:
    """The actions of one bundle, by topic. ``observed_topics`` are the patterns of all layers in observe mode."""

    def __init__(self, document: ActionsDocument, observed_topics: Sequence[str] = ()) -> None:
        self._observed = tuple(map(Glob, observed_topics))
        self._entries = [(tuple(map(Glob, entry.topics)), entry) for entry in document.actions]
        self._known: dict[str, Action] = {}
        self.pools: tuple[str, ...] = tuple(
            sorted({DEFAULT_POOL, *(entry.runs_in for entry in document.actions if entry.runs_in)})
        )

    def of(self, topic: str) -> Action:
        """The action of a topic, or the defaults when no entry matches."""
        found = self._known.get(topic)
        return found if found is not None else remember(self._known, topic, self._find(topic), ACTIONS_MAX)

    def _are_observed(self, *topics: str) -> bool:
        return all(any(glob.matches(topic) for glob in self._observed) for topic in topics)

    def _observed_fields(self, topic: str, entries: Sequence[ActionEntry]) -> frozenset[str]:
        givers = {name: [entry for entry in entries if getattr(entry, name) is not None] for name in OBSERVABLE}
        return frozenset(
            name for name, found in givers.items() if self._are_observed(topic, *(found[0].topics if found else ()))
        )

    def _find(self, topic: str) -> Action:
        fitting = [entry for globs, entry in self._entries if any(glob.matches(topic) for glob in globs)]
        facts: dict[str, Declared] = {}
        groups: dict[str, str] = {}
        for entry in reversed(fitting):
            if entry.is_only_title:  # it must not take its topics out of a shared count
                continue
            group = group_of(entry.topics)
            facts.update({name: declared(fact) for name, fact in entry.facts.items()})
            groups.update({COUNT: group, **dict.fromkeys(entry.facts, group)})
        schema = _first(fitting, "payload_schema")
        target = _first(fitting, "target")
        pool = _first(fitting, "runs_in") or DEFAULT_POOL
        tags = {tag for entry in fitting for tag in entry.risk_tags}
        failures_count, is_observed = _first(fitting, "failures_count"), self._are_observed(topic)
        only_reads = "read" in tags and tags.isdisjoint(("write", "delete", "destructive"))
        return Action(
            risk_tags=tuple(sorted(tags)),
            failures_count=not (only_reads or is_observed) if failures_count is None else failures_count,
            only_reads=only_reads,
            tool_definition=_first(fitting, "tool_definition"),
            is_observed=is_observed,
            observed_fields=self._observed_fields(topic, fitting),
            pool=pool,
            retry_safe=_first(fitting, "retry") == "safe",
            category=_first(fitting, "category"),
            facts=facts,
            groups=groups,
            reversible=_first(fitting, "reversible"),
            audience=_first(fitting, "audience") or ("agent" if pool == AGENT_POOL else None),
            phrases=any(entry.phrases for entry in fitting),
            payload_schema=None if schema is None else PayloadSchema(schema),
            retry_identity=tuple(map(compile_path, _first(fitting, "retry_identity") or ())),
            retry_group=next((group_of(entry.topics) for entry in fitting if entry.retry_identity), ""),
            target=None if target is None else compile_path(target),
            title=next((TitleTemplate(entry.title, entry.stakes or ()) for entry in fitting if entry.title), None),
        )


def group_of(topics: Sequence[str]) -> str:
    """The name of the group in which an entry's topics share their windows: 12 hex digits of their SHA-256."""
    return hashlib.sha256(rfc8785.dumps(sorted(topics))).hexdigest()[:12]


def _first(entries: Sequence[ActionEntry], field: str) -> Any:
    """The field from the first entry that has it."""
    return next((value for entry in entries if (value := getattr(entry, field)) is not None), None)


def remember(memory: dict[K, T], key: K, value: T, most: int) -> T:
    """Cache a value, and drop the oldest one when there are more than ``most``."""
    if len(memory) >= most:
        del memory[next(iter(memory))]
    memory[key] = value
    return value
