"""Warn about names that no other document declares. Most are typos, which make a rule or a setting never apply.

For example, if `actions.yaml` declares the topic `job.support.refund` and a rule matches `job.suport.refund`, the
author gets this warning:

    no action in actions.yaml has a topic like `job.suport.refund`; did you mean `job.support.refund`?

These are only warnings, because agents may submit any topic and add tags of their own. `references` and `semantics`
check the names that must exist. In some places a new name is legitimate, such as in a rule that denies an undeclared
topic. There, a name is reported only if it is close to a known name.

A person's role or skill is reported if nothing asks for it. For example, `roles: [admin]` gives a person no right.

Documents from the log are not checked.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import cache
from typing import Any, Final

from pydantic import BaseModel

from sluicegate.files.faults import find_nearest, suggest
from sluicegate.files.source import Source
from sluicegate.policies.calls.effects import TAGS
from sluicegate.policies.documents import models as docs
from sluicegate.policies.documents.desk import ContractDocument, ReviewersDocument
from sluicegate.policies.documents.output import MESSAGE_TAG, PHRASE_CLASSES, OutputPolicyDocument
from sluicegate.policies.documents.probes import ProbesDocument
from sluicegate.policies.documents.workflow import WorkflowDocument
from sluicegate.policies.parsing.patterns import can_overlap
from sluicegate.policies.people.requests import DEFAULT_QUEUE, HIGH_TAGS, LOW_TAGS
from sluicegate.policies.people.terms import AUDITOR, LEAD
from sluicegate.policies.rules.facts import BUILT_IN_FACTS
from sluicegate.policies.workflows.library import to_job_topic
from sluicegate.schemas.constraints import CONFINED, LEAVING_TAG
from sluicegate.schemas.ids import AGENT_POOL, WORKFLOW, WORKFLOW_POOL

Path = tuple[str | int, ...]
NameLocations = Mapping[type[BaseModel], Mapping[str, str]]
"""Says where names occur. For each kind of document, it maps a path to the kind of name at that path.

In a path, `*` stands for every entry of a list or mapping, and `~` for every key of a mapping.
"""

USUAL_TAGS: Final = HIGH_TAGS | LOW_TAGS | {"write", "money", "outbound"}
"""Tags that agents add by themselves in the shipped policies and in the article."""
_BUILT_IN: Final[Mapping[str, Collection[str]]] = {
    "tag": USUAL_TAGS | {CONFINED, LEAVING_TAG},  # the hooks of coding agents add these two
    "category": (DEFAULT_QUEUE, "financial_actions", "security_actions"),  # the article's files route these
    "pool": ("default", AGENT_POOL, WORKFLOW_POOL),
    "role": (AUDITOR, LEAD, "operator", "approver"),  # the shipped policies call an ordinary reviewer `approver`
    "class": ("default", docs.WORKFLOW_CLASS),
    "fact": BUILT_IN_FACTS,
}
_MESSAGES: Final = {
    "topic": "no action in actions.yaml has a topic like `{}`",
    "tag": "no action in actions.yaml has the tag `{}`, so only an agent can add it",
    "category": "no action in actions.yaml has the category `{}`",
    "pool": "no action in actions.yaml has the pool `{}`",
    "agent": "no agent in agents.yaml has an id like `{}`",
    "class": "no agent has the class `{}`",
    "owner": "no agent in agents.yaml has the owner `{}`",
    "person": "there is no person `{}` in reviewers.yaml",
    "skill": "nobody in reviewers.yaml has the skill `{}`",
    "level": "the autonomy document defines no `{}`",
    "workflow": "there is no workflow for `{}`",
}
"""The warning for each kind of name. Unknown names of other kinds are reported in `references` and `semantics`."""
_UNUSED_FIXES: Final = {
    "role": "use `lead`, `operator` or `auditor`, name it where a role is asked for, as in `thresholds`, or remove it",
    "skill": "add it to the `skills` of a queue, or remove it",
}
"""The kinds of name that do nothing unless another setting refers to them, each with what to do."""


def _list_match_locations(entry: str) -> dict[str, str]:
    tags = {f"{entry}.match.{key}.*": "tag" for key in ("risk_tags", "risk_tags_all", "risk_tags_only")}
    names = {
        f"{entry}.match.{fact}.{operator}.*": kind
        for fact, kind in (("agent", "agent"), ("agent_class", "class"), ("agent_owner", "owner"))
        for operator in ("one_of", "none_of")
    }
    return {f"{entry}.match.topics.*": "topic", **tags, **names, f"{entry}.thresholds.*.from.*": "role"}


_DECLARATIONS: Final[NameLocations] = {
    docs.ActionsDocument: {
        "actions.*.risk_tags.*": "tag",
        "actions.*.category": "category",
        "actions.*.pool": "pool",
        "actions.*.facts.~": "fact",
        "actions.*.lookup.~": "fact",
    },
    docs.AgentsDocument: {"agents.*.id": "agent", "agents.*.class": "class", "agents.*.owner": "owner"},
    docs.AutonomyDocument: {"autonomy_levels.~": "level"},
    ReviewersDocument: {
        "people.*.id": "person",
        "people.*.roles.*": "role",
        "people.*.skills.*": "skill",
        "oidc.groups.*.roles.*": "role",
        "oidc.groups.*.skills.*": "skill",
    },
    WorkflowDocument: {"steps.*.risk_tags.*": "tag"},
}
_REFERENCES: Final[NameLocations] = {
    docs.RulesDocument: _list_match_locations("rules.*"),
    docs.AutonomyDocument: {
        **_list_match_locations("autonomy_levels.*.rules.*"),
        "domains.*.*": "topic",
        "promotion_criteria.topics.*": "topic",
        "promotion_criteria.evidence.levels.*": "level",
        "demotion_triggers.*.to_level": "level",
    },
    docs.AuditDocument: {
        **_list_match_locations("audit.mandatory.*"),
        "audit.sampling.weights.risk_tags.~": "tag",
        "audit.routing.~": "category",
    },
    ContractDocument: {**_list_match_locations("routes.*"), "routes.*.agents.*": "agent", "routing.~": "category"},
    docs.ActionsDocument: {"actions.*.topics.*": "topic"},  # a title-only entry declares no topic
    docs.AgentsDocument: {
        "agents.*.id": "workflow",
        "agents.*.owner": "person",
        "agents.*.initial_level.signer": "person",
        "agents.*.pools.*": "pool",
    },
    docs.BundleDocument: {"classes.~": "class", "sign_off.roles.*": "role", "break_glass.role": "role"},
    ReviewersDocument: {"queues.*.skills.*": "skill", "read_all_roles.*": "role"},
    OutputPolicyDocument: {"rules.*.match.topics.*": "topic"},
    ProbesDocument: {
        "probes.cases.*.agent": "agent",
        "probes.cases.*.topic": "topic",
        "probes.results_shown_to.*": "role",
    },
    WorkflowDocument: {"agents.*": "agent", "steps.*.topic": "topic"},
}


def check_unknown_names(sources: Iterable[Source], models: Mapping[str, BaseModel | None]) -> None:
    """Record warnings about unknown names in each source. Does nothing if any document is invalid."""
    if None in models.values():
        return
    documents = [(source, source.root.to_plain()) for source in sources if source.has_text and source.root is not None]

    def collect(locations: NameLocations) -> list[tuple[Source, str, str, Path, bool]]:
        """Return each name as (source, kind of name, name, path, whether it is in a rule that denies)."""
        return [
            (source, kind, f"level_{name}" if isinstance(name, int) else name, path, denies)
            for source, document in documents
            for model, kinds in locations.items()
            if isinstance(models[source.file], model)
            for pattern, kind in kinds.items()
            for path, name, denies in _walk(document, pattern.split("."))
        ]

    declarations, references = collect(_DECLARATIONS), collect(_REFERENCES)
    declared = _collect_declared_names(_group_by_kind(declarations), models)

    @cache
    def find_problem(kind: str, name: str, may_be_new: bool) -> tuple[str, str] | None:
        return _find_reference_problem(kind, name, declared[kind], may_be_new) if kind in declared else None

    for source, kind, name, path, denies in references:
        # Owners and signers need not review, and titles may be for topics without an action.
        may_be_new = denies or kind == "person" or path[0] == "actions"
        if problem := find_problem(kind, name, may_be_new):
            source.add_fault(path, *problem, at_key=path[-1] == name, severity="warning")

    # A typo can also be in a declaration. Only references to declared or built-in names serve as corrections, so that
    # a mistyped reference does not make the correct declaration look mistyped.
    names = _group_by_kind(declarations)
    referenced = _group_by_kind(references)
    used = {kind: kind_names & names.get(kind, set()) for kind, kind_names in referenced.items()}
    for source, kind, name, path, _ in declarations:
        is_label = kind not in ("agent", "owner", "person", "level")
        used_names = used.get(kind, set())
        if not is_label or name in used_names:
            continue
        if correction := _find_typo_correction(name, used_names):
            message, fix = f"nothing asks for the {kind} `{name}`", f"did you mean `{correction}`?"
            source.add_fault(path, message, fix, at_key=path[-1] == name, severity="warning")
        elif kind in _UNUSED_FIXES and name not in referenced.get(kind, ()):
            message = f"nothing asks for the {kind} `{name}`, so it has no effect"
            source.add_fault(path, message, _UNUSED_FIXES[kind], severity="warning")


def _group_by_kind(entries: Iterable[tuple[Source, str, str, Path, bool]]) -> dict[str, set[str]]:
    names = {kind: set(built_in) for kind, built_in in _BUILT_IN.items()}
    for _, kind, name, _, _ in entries:
        names.setdefault(kind, set()).add(name)
    return names


def _collect_declared_names(names: dict[str, set[str]], models: Mapping[str, BaseModel | None]) -> dict[str, set[str]]:
    """Return the declared names by kind. A kind whose declaring document is missing is left out and not checked."""
    actions = [entry for model in models.values() if isinstance(model, docs.ActionsDocument) for entry in model.actions]
    topics = {topic for entry in actions if not entry.is_only_title for topic in entry.topics}
    workflows = {f"{WORKFLOW}{model.name}" for model in models.values() if isinstance(model, WorkflowDocument)}
    workflow_topics = {to_job_topic(agent_id.removeprefix(WORKFLOW)) for agent_id in workflows}
    names = {"skill": set(), **names, "topic": topics | workflow_topics, "workflow": workflows}
    if any(entry.effects or entry.targets for entry in actions):
        names["tag"] |= TAGS
    own_phrases = (model.phrases for model in models.values() if isinstance(model, OutputPolicyDocument))
    phrase_classes = {*PHRASE_CLASSES, *next(own_phrases, ())}
    names["tag"] |= {MESSAGE_TAG + name for name in phrase_classes}
    if any(entry.phrases for entry in actions):
        names["tag"] |= phrase_classes
    if "agent" in names:
        names["agent"] |= workflows
    else:
        del names["class"]
    undeclared = () if topics else ("topic", "tag", "category", "pool")
    return {kind: kind_names for kind, kind_names in names.items() if kind in _MESSAGES and kind not in undeclared}


def _find_reference_problem(kind: str, name: str, declared: set[str], may_be_new: bool) -> tuple[str, str] | None:
    """Return (message, fix) for a name or pattern that matches none of ``declared``; None if it is acceptable."""
    if name in declared or (kind == "workflow" and not name.startswith(WORKFLOW)):
        return None
    message = _MESSAGES[kind].format(name)
    if kind == "tag" and name in PHRASE_CLASSES:
        return message, "write `phrases: true` in the actions whose payloads the gate should search"
    if any(can_overlap(name, other) for other in declared):
        # `policy draft` writes an action for `job.NAME.*`, which also matches every mistyped name of a tool.
        # So a name that matches a pattern is still compared with the exact names.
        if "*" in name:
            return None
        correction = _find_typo_correction(name, [other for other in declared if "*" not in other])
        return None if correction is None else (message, f"did you mean `{correction}`?")
    if find_nearest(name, declared) is not None:
        return message, suggest(name, declared)
    if may_be_new:
        return None
    return message, "add an action, or remove it" if kind in ("topic", "tag") else suggest(name, declared)


def _find_typo_correction(name: str, declared: Iterable[str]) -> str | None:
    """Return a declared name one edit away (Damerau, 1964), ignoring case. A differing digit is not a typo."""
    for other in sorted(declared) if len(name) > 2 else ():
        pair = [name.lower(), other.lower()]
        # Each round removes the common start and reverses both texts, so only the parts that differ remain.
        for _ in ("the common start", "the common end"):
            common_length = [*map(str.__eq__, *pair), False].index(False)
            pair = [text[common_length:][::-1] for text in pair]
        one_edit = max(map(len, pair)) <= 1 or (len(pair[0]) == 2 and pair[0] == pair[1][::-1])
        if one_edit and not "".join(pair).isdigit():
            return other
    return None


def _walk(value: Any, steps: list[str], path: Path = (), denies: bool = False) -> Iterator[tuple[Path, Any, bool]]:
    """Yield the values at a path of `NameLocations`, each with its own path and whether it is in a rule that denies."""
    if not steps and value is not None:
        yield path, value, denies
    elif isinstance(value, dict | list):
        children: dict[Any, Any] = value if isinstance(value, dict) else dict(enumerate(value))
        denies = denies or children.get("decision") == "deny"
        for key in children if steps[0] in ("*", "~") else steps[:1]:
            yield from _walk(key if steps[0] == "~" else children.get(key), steps[1:], (*path, key), denies)
