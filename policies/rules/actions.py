"""Compile `actions.yaml`, which gives each topic its risk tags, facts, worker pool and other settings. Pure.

Several entries can match one topic. `Actions.for_topic` merges them into one `Action`, which has the tags and facts of
all these entries. Most other settings come from the first entry that has them:

    >>> refund = {"topics": ["job.support.refund"], "risk_tags": ["money"], "pool": "payments"}
    >>> support = {"topics": ["job.support.*"], "risk_tags": ["write"], "pool": "support"}
    >>> actions = Actions(ActionsDocument.model_validate({"actions": [refund, support]}))
    >>> action = actions.for_topic("job.support.refund")
    >>> action.risk_tags, action.pool
    (('money', 'write'), 'payments')
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final, TypeVar

import msgspec
import rfc8785

from sluicegate.policies.documents.calls import ADAPTER, EffectEntry, TargetEntry
from sluicegate.policies.documents.models import ActionEntry, ActionsDocument, ScannerEntry
from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.parsing.titles import TitleTemplate
from sluicegate.policies.rules.declared import DeclaredFact, TextFact, compile_fact
from sluicegate.policies.rules.lookups import CUSTOMER, LOOKUP_TIMEOUT_SEC, LookupTerms, Scanner
from sluicegate.policies.rules.payload_schema import PayloadSchema
from sluicegate.policies.rules.windows import COUNT
from sluicegate.schemas.ids import AGENT_POOL, WORKFLOW_POOL
from sluicegate.schemas.lookup_events import BY_APPLICATION
from sluicegate.schemas.paths import MISSING, compile_path, read_all, read_path

DEFAULT_POOL: Final = "default"
REFERENCES_MAX: Final = 100
_REFERENCE: Final = re.compile(r"[A-Za-z0-9#][A-Za-z0-9_./:#-]{0,99}")
ACTION_CACHE_SIZE: Final = 4_096
"""How many topics are cached."""

OBSERVABLE_FIELDS: Final = ("payload_schema", "audience", "tool_definition")
"""The settings whose checks can be only recorded, not enforced, while their topic is listed in `observed_topics`."""

_NO_VALUE: Final = "\x00"

PathSteps = tuple[str | int, ...]
K = TypeVar("K")
T = TypeVar("T")


class Action(msgspec.Struct, frozen=True):
    """The settings of one topic: the tags of all matching entries, and other fields from the first that sets them.

    ``window_groups`` maps a fact, and `count`, to the entry whose topics share one window. Topics that match no entry
    share one group. A window per topic would limit nothing, because the agent chooses the topic.
    """

    risk_tags: tuple[str, ...] = ()
    pool: str = DEFAULT_POOL
    retry_safe: bool = False
    category: str | None = None
    facts: Mapping[str, DeclaredFact] = {}
    text_facts: Mapping[str, TextFact] = {}
    lookup: LookupTerms | None = None
    outbound: tuple[str, ...] = ()
    scanners: tuple[Scanner, ...] = ()
    """The scanners of the outbound text."""
    result_scanners: tuple[Scanner, ...] = ()
    customer_keys: tuple[str, ...] = ()
    effects: tuple[tuple[PathSteps, EffectEntry], ...] = ()
    targets: tuple[tuple[PathSteps, TargetEntry], ...] = ()
    known_targets: tuple[str, ...] = ()
    request_from: tuple[str, ...] = ()
    workspace: str | None = None
    more_folders: tuple[str, ...] = ()
    ask_once: bool | None = None
    window_groups: Mapping[str, str] = {}
    reversible: bool | None = None
    audience: str | None = None
    """Who reads the output. For a tool that the agent runs itself, the default is the agent's model, which needs
    unredacted addresses and account numbers to answer a mail or pay a bill."""
    phrases: bool = False
    """Whether phrases found in a payload add risk tags."""
    payload_schema: PayloadSchema | None = None
    retry_identity: tuple[PathSteps, ...] = ()
    retry_group: str = ""
    """The entry that defines when two intents are retries of the same action; empty when there is none."""
    target: PathSteps | None = None
    title: TitleTemplate | None = None
    references: Mapping[str, PathSteps] = {}
    failures_count: bool = True
    only_reads: bool = False
    tool_definition: str | None = None
    is_observed: bool = False
    """Whether a layer in observe mode lists the topic in `observed_topics`."""
    observed_fields: frozenset[str] = frozenset()
    """The `OBSERVABLE_FIELDS` that are only recorded. A field whose entry also covers unobserved topics is enforced."""

    @property
    def fact_names(self) -> tuple[str, ...]:
        """The names of the numbers and booleans that it declares, whether from the payload or from its lookup."""
        return (*self.facts, *(() if self.lookup is None else self.lookup.number_names))

    @property
    def needs_answers(self) -> bool:
        """Whether its jobs wait for a lookup or a scanner before they are judged."""
        return self.lookup is not None or bool(self.scanners)

    @property
    def names_customer(self) -> bool:
        """Whether its lookup returns the customer whose records its output may have."""
        return bool(self.customer_keys) and self.lookup is not None and CUSTOMER in self.lookup.kinds

    def is_looked_up(self, fact: str) -> bool:
        """Return whether a fact comes from its lookup, or follows from a fact that does."""
        return self.lookup is not None and self.lookup.is_origin_of(fact)

    @property
    def trusts_front_end(self) -> bool:
        """Whether `request_from` names a front end, which signs the user's request."""
        return any(source != ADAPTER for source in self.request_from)

    @property
    def reads_arguments(self) -> bool:
        """Whether the action declares `effects` or `targets`, from which the gate derives risk tags."""
        return bool(self.effects or self.targets)

    def find_schema_violation(self, payload: Any) -> str | None:
        """Return where the payload violates the topic's schema, or None."""
        return None if self.payload_schema is None else self.payload_schema.find_violation(payload)

    def read_references(self, payload: Any) -> list[str]:
        """Return the ids by which auditors can find the job, as `name:value`, sorted, at most `REFERENCES_MAX`.

        Only a whole number or a text that looks like an id counts, because the log keeps references readable forever.
        """
        references = {
            f"{name}:{value}"
            for name, steps in self.references.items()
            for value in read_all(payload, steps)
            if type(value) in (str, int) and _REFERENCE.fullmatch(str(value))
        }
        return sorted(references)[:REFERENCES_MAX]

    def hash_retry_identity(self, topic: str, payload: Any) -> str:
        """Return a hash shared by retries of one action, from the `retry_identity` paths or the whole payload."""
        raw_values = [read_path(payload, steps) for steps in self.retry_identity] if self.retry_identity else [payload]
        values = [_NO_VALUE if value is MISSING else value for value in raw_values]
        hash_input = [self.retry_group or topic, values]
        try:
            encoded = rfc8785.dumps(hash_input)  # 7 and 7.0 are the same number
        except rfc8785.CanonicalizationError:
            encoded = json.dumps(hash_input, sort_keys=True).encode()
        return hashlib.sha256(encoded).hexdigest()[:16]


class Actions:
    """The actions of one bundle, by topic.

    ``observed_topics`` are the patterns of all layers in observe mode. ``workflow_topics`` start a workflow.
    """

    def __init__(
        self, document: ActionsDocument, observed_topics: Sequence[str] = (), workflow_topics: Collection[str] = ()
    ) -> None:
        self._workflow_topics = workflow_topics
        self._observed_globs = tuple(map(Glob, observed_topics))
        self._entries = [(tuple(map(Glob, entry.topics)), entry) for entry in document.actions]
        self._exchange_rates = document.exchange_rates
        self._cache: dict[str, Action] = {}
        self.pools = tuple(sorted({DEFAULT_POOL, *(pool for entry in document.actions for pool in entry.pools)}))
        self.looked_up_facts = frozenset(name for entry in document.actions for name in entry.lookup or ())
        self.has_scanners = any(entry.scanners for entry in document.actions)

    def for_topic(self, topic: str) -> Action:
        """Return the action of a topic, or the defaults when no entry matches."""
        cached = self._cache.get(topic)
        if cached is not None:
            return cached
        action = self._build_action(topic)
        if topic in self._workflow_topics:
            # An entry for `job.*` must not hand a workflow to a worker or to the agent, or let it run twice. A run that
            # fails is not the agent's error: its steps count by themselves.
            action = msgspec.structs.replace(
                action, retry_safe=False, failures_count=False, workspace=None, tool_definition=None
            )
        return put_in_cache(self._cache, topic, action, ACTION_CACHE_SIZE)

    def _are_observed(self, *topics: str) -> bool:
        return all(any(glob.matches(topic) for glob in self._observed_globs) for topic in topics)

    def _find_observed_fields(self, topic: str, entries: Sequence[ActionEntry]) -> frozenset[str]:
        """Return the fields for which this topic is observed, as are all topics of the entry that sets the field."""
        entries_by_field = {
            name: [entry for entry in entries if getattr(entry, name) is not None] for name in OBSERVABLE_FIELDS
        }
        return frozenset(
            name
            for name, field_entries in entries_by_field.items()
            if self._are_observed(topic, *(field_entries[0].topics if field_entries else ()))
        )

    def _build_action(self, topic: str) -> Action:
        matching = [entry for globs, entry in self._entries if any(glob.matches(topic) for glob in globs)]
        facts: dict[str, DeclaredFact | TextFact] = {}
        groups: dict[str, str] = {}
        for entry in reversed(matching):  # in reverse, so that earlier entries overwrite later ones
            if entry.is_only_title:  # a title-only entry must not remove its topics from a shared count
                continue
            group = hash_topic_group(entry.topics)
            facts.update({name: compile_fact(fact, self._exchange_rates) for name, fact in entry.facts.items()})
            groups.update({COUNT: group, **dict.fromkeys([*entry.facts, *(entry.lookup or ())], group)})
        schema = _get_first_value(matching, "payload_schema")
        target = _get_first_value(matching, "target")
        workspace = _get_first_value(matching, "workspace")
        pool = _get_first_value(matching, "effective_pool") or DEFAULT_POOL
        if topic in self._workflow_topics:
            pool = WORKFLOW_POOL
        tags = {tag for entry in matching for tag in entry.risk_tags}
        failures_count = _get_first_value(matching, "failures_count")
        is_observed = self._are_observed(topic)
        only_reads = "read" in tags and tags.isdisjoint(("write", "delete", "destructive"))
        outbound = tuple(sorted({path for entry in matching for path in entry.outbound}))
        return Action(
            lookup=_compile_lookup(matching, pool),
            outbound=outbound,
            scanners=_compile_scanners([entry.scanners for entry in matching if outbound], pool),
            result_scanners=_compile_scanners([entry.result_scanners for entry in matching], pool),
            customer_keys=tuple(sorted({key for entry in matching for key in entry.customer_keys})),
            risk_tags=tuple(sorted(tags)),
            failures_count=not (only_reads or is_observed) if failures_count is None else failures_count,
            only_reads=only_reads,
            tool_definition=_get_first_value(matching, "tool_definition"),
            is_observed=is_observed,
            observed_fields=self._find_observed_fields(topic, matching),
            pool=pool,
            retry_safe=_get_first_value(matching, "retry") == "safe",
            category=_get_first_value(matching, "category"),
            facts={name: fact for name, fact in facts.items() if isinstance(fact, DeclaredFact)},
            text_facts={name: fact for name, fact in facts.items() if isinstance(fact, TextFact)},
            effects=_collect_by_path([entry.effects for entry in matching]),
            targets=_collect_by_path([entry.targets for entry in matching]),
            known_targets=tuple(sorted({name for entry in matching for name in entry.known_targets})),
            request_from=tuple(_get_first_value(matching, "request_from") or ()),
            # For a job that a worker runs, the agent could report any workspace.
            workspace=None if workspace == ADAPTER and pool != AGENT_POOL else workspace,
            more_folders=tuple(folder for entry in matching for folder in entry.more_folders),
            ask_once=_get_first_value(matching, "ask_once"),
            window_groups=groups,
            reversible=_get_first_value(matching, "reversible"),
            audience=_get_first_value(matching, "audience") or ("agent" if pool == AGENT_POOL else None),
            phrases=any(entry.phrases for entry in matching),
            payload_schema=None if schema is None else PayloadSchema(schema),
            retry_identity=tuple(map(compile_path, _get_first_value(matching, "retry_identity") or ())),
            retry_group=next((hash_topic_group(entry.topics) for entry in matching if entry.retry_identity), ""),
            target=None if target is None else compile_path(target),
            references={
                name: compile_path(path) for entry in reversed(matching) for name, path in entry.references.items()
            },
            title=next((TitleTemplate(entry.title, entry.stakes or ()) for entry in matching if entry.title), None),
        )


def _choose_worker_pool(job_pool: str) -> str:
    return DEFAULT_POOL if job_pool in (AGENT_POOL, WORKFLOW_POOL) else job_pool


def _compile_lookup(entries: Sequence[ActionEntry], job_pool: str) -> LookupTerms | None:
    if _get_first_value(entries, "lookup") is None:
        return None
    kinds = {name: kind for entry in reversed(entries) for name, kind in (entry.lookup or {}).items()}
    pool = _get_first_value(entries, "lookup_by") or _choose_worker_pool(job_pool)
    timeout_sec = _get_first_value(entries, "lookup_timeout_sec") or LOOKUP_TIMEOUT_SEC
    return LookupTerms(dict(sorted(kinds.items())), AGENT_POOL if pool == BY_APPLICATION else pool, timeout_sec)


def _compile_scanners(lists: Sequence[Sequence[ScannerEntry]], job_pool: str) -> tuple[Scanner, ...]:
    by_name = {scanner.name: scanner for scanners in reversed(lists) for scanner in scanners}
    return tuple(
        Scanner(name, scanner.pool or _choose_worker_pool(job_pool), scanner.timeout_sec)
        for name, scanner in sorted(by_name.items())
    )


def hash_topic_group(topics: Sequence[str]) -> str:
    """Return the id of the group whose topics share time windows: 12 hex digits of the topics' SHA-256."""
    return hashlib.sha256(rfc8785.dumps(sorted(topics))).hexdigest()[:12]


def _collect_by_path(mappings: Sequence[Mapping[str, T]]) -> tuple[tuple[PathSteps, T], ...]:
    """Merge mappings whose keys are payload paths. The first mapping that has a path wins.

    The result is sorted by path, because the order of keys in a file must not change a decision.
    """
    merged = {path: value for mapping in reversed(mappings) for path, value in mapping.items()}
    return tuple((compile_path(path), merged[path]) for path in sorted(merged))


def _get_first_value(entries: Sequence[ActionEntry], field: str) -> Any:
    """Return the field from the first entry that has it."""
    return next((value for entry in entries if (value := getattr(entry, field)) is not None), None)


def put_in_cache(cache: dict[K, T], key: K, value: T, max_size: int) -> T:
    """Cache and return a value, evicting the oldest entry if the cache already has ``max_size`` entries."""
    if len(cache) >= max_size:
        del cache[next(iter(cache))]
    cache[key] = value
    return value
