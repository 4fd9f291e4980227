"""Describe the changes between two bundles for the person who signs them off.

All documents are covered: rules, levels, actions, agents, people and settings in words, everything else by key. Lines
that may allow more than before begin with `wider: ` and come first. Changes to the whole bundle come before changes to
single rules or people.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator, Mapping, Sequence
from typing import Any, Final

from pydantic import BaseModel

from sluicegate.policies.changes.actions import action_changes
from sluicegate.policies.changes.keys import Change, Place, Widenings, compare, widenings
from sluicegate.policies.changes.rules import Rules, Terms, rule_changes, whole_widens
from sluicegate.policies.changes.settings import mode_change, setting_changes
from sluicegate.policies.changes.wording import canonical, clip, named, quoted
from sluicegate.policies.documents import models as docs
from sluicegate.policies.documents.desk import ContractDocument
from sluicegate.policies.documents.workflow import WorkflowDocument
from sluicegate.policies.people.terms import AUDITOR
from sluicegate.policies.snapshot.load import Bundle

LINES_MAX: Final = 200
"""How many changes are listed; the last line gives the number of the others."""
LINE_CHARS_MAX: Final = 400
"""The longest line, in characters."""
WIDER: Final = "wider: "

SETTINGS, LAYERS, RULES, LEVELS, ACTIONS, AGENTS, PEOPLE, AUDIT, CONTRACT, WORKFLOWS, REST = range(11)

Json = Mapping[str, Any]

_LEVELS: Final = widenings(
    none=["version", "mode"],
    lower=["*.min_successful_actions", "*.review_period_days", "*.requires_human_sign_off"],
    higher=["*.max_error_rate"],
    lost=["demotion_triggers"],
)
_AGENT: Final = widenings(none=["version", "initial_level.reason", "initial_level.signer"], gained=["pools"])
_PERSON: Final = widenings(none=["name", "hours*"], gained=["roles", "skills", "away", "login_sha256"])
_QUEUE: Final = widenings(gained=["members"], lost=["skills"], any=["escalates_to"])
_PAGE: Final = widenings(gained=["people"])
_GROUP: Final = widenings(gained=["roles", "queues", "skills"])
_AUDIT: Final = widenings(
    none=["version"],
    lower=["audit.sampling.rate", "audit.sampling.weights.*"],
    lost=["audit.mandatory*"],
)
_CONTRACT: Final = widenings(
    none=["version", "*.target_median_wait_sec", "*.target_p95_wait_sec", "*.escalate_after_sec", "*.auto_rebalance"],
    higher=["*.max_open_requests_per_reviewer", "*.cooldown_after_approvals"],
    lower=["*.sampled_second_review_rate", "*.reject_if_incomplete"],
    shorter=["*.cooldown_sec"],
    lost=["*.required_fields"],
    any=["routes", "routing*"],
)
_WORKFLOW: Final = widenings(none=["version", "steps.*.reason"])
_HARMLESS: Final = widenings(none=["*"])


def difference(before: Bundle, after: Bundle) -> tuple[str, ...]:
    """The lines, at most ``LINES_MAX`` and one more. Empty only when both bundles have the same documents."""
    if canonical(dict(before.documents)) == canonical(dict(after.documents)):
        return ()
    changes = sorted(_changes(before, after), key=lambda change: (not change.wider, change.section))
    lines = [clip(WIDER * change.wider + change.text, LINE_CHARS_MAX) for change in changes]
    rest = changes[LINES_MAX:]
    if rest:
        wider = sum(change.wider for change in rest)
        lines[LINES_MAX:] = [WIDER * bool(wider) + f"and {len(rest)} more changes" + f", {wider} wider" * bool(wider)]
    return tuple(lines)


def _changes(before: Bundle, after: Bundle) -> Iterator[Change]:
    olds, news = _by_key(before), _by_key(after)
    for key in sorted({*olds, *news}):
        old_file, old = olds.get(key, ("", {}))
        new_file, new = news.get(key, ("", {}))
        kind = key[0]
        if old_file != new_file:
            if not old_file or not new_file:
                words = "was removed" if not new_file else "is new"
                yield Change(REST, f"the document {quoted(old_file or new_file)} {words}")
            else:
                yield Change(REST, f"the document {quoted(old_file)} was renamed to {quoted(new_file)}")
        if kind == "rules":
            yield from _layer(key[1], (old, before), (new, after))
        elif kind == "autonomy":
            yield from _autonomy((old, before), (new, after))
        else:
            yield from _document(kind, key[1], (old, before), (new, after))


def _by_key(bundle: Bundle) -> dict[tuple[str, str], tuple[str, Json]]:
    """(kind, name) to (file, document). A kind that exists once is found even if its file was renamed."""
    found: dict[tuple[str, str], tuple[str, Json]] = {}
    for file, document in bundle.documents.items():
        body = document if isinstance(document, dict) else {}
        kind = docs.kind_of(file, set(body))
        found[_key(kind, file)] = (file, body)
    return found


def _key(kind: type[BaseModel] | None, file: str) -> tuple[str, str]:
    stem = docs.stem_of(file)
    if kind is docs.RulesDocument:
        return "rules", stem
    for one, name in ((docs.AutonomyDocument, "autonomy"), (docs.AuditDocument, "audit")):
        if kind is one:
            return name, ""
    if kind is ContractDocument:
        return "contract", ""
    if stem in docs.KINDS_BY_NAME:
        return stem, ""
    return ("workflow" if kind is WorkflowDocument else "other"), file


_Side = tuple[Json, Bundle]


def _document(kind: str, name: str, old: _Side, new: _Side) -> Iterator[Change]:
    if kind == "bundle":
        yield from setting_changes(SETTINGS, old[0], new[0], new[1].constraint_types)
    elif kind == "actions":
        yield from action_changes(ACTIONS, old[0], new[0], _all_rules(new[1]))
        yield from compare(Place("actions", REST, _HARMLESS), *_without("actions", old[0], new[0]))
    elif kind == "agents":
        yield from _entries("agent", AGENTS, _AGENT, _ids(old[0].get("agents")), _ids(new[0].get("agents")))
        yield from compare(Place("agents", REST, _HARMLESS), *_without("agents", old[0], new[0]))
        yield from _order("agents", old[0].get("agents"), new[0].get("agents"))
    elif kind == "reviewers":
        yield from _entries("person", PEOPLE, _PERSON, _ids(old[0].get("people")), _ids(new[0].get("people")))
        yield from _entries("queue", PEOPLE, _QUEUE, old[0].get("queues") or {}, new[0].get("queues") or {})
        yield from _entries("page", PEOPLE, _PAGE, old[0].get("pages") or {}, new[0].get("pages") or {})
        yield from _provider(old[0].get("oidc") or {}, new[0].get("oidc") or {})
        rest = _without(("people", "queues", "pages", "oidc"), old[0], new[0])
        yield from compare(Place("reviewers", REST, _HARMLESS), *rest)
        yield from _order("people", old[0].get("people"), new[0].get("people"))
    else:
        sections = {"audit": (AUDIT, _AUDIT), "contract": (CONTRACT, _CONTRACT), "workflow": (WORKFLOWS, _WORKFLOW)}
        section, table = sections.get(kind, (REST, widenings(none=["version"])))
        subject = f"workflow {quoted(name)}" if kind == "workflow" else quoted(name) if kind == "other" else kind
        yield from compare(Place(subject, section, table), old[0], new[0])


def _provider(old: Json, new: Json) -> Iterator[Change]:
    before, after = old.get("groups") or {}, new.get("groups") or {}
    yield from compare(Place("oidc", PEOPLE), *_without("groups", old, new))
    yield from _entries("group", PEOPLE, _GROUP, before, after)
    for name in sorted(before):
        if AUDITOR in before[name].get("roles", ()) and AUDITOR not in after.get(name, {}).get("roles", ()):
            yield Change(PEOPLE, f"group {quoted(name)} no longer keeps its members from deciding", wider=True)


def _without(keys: str | Sequence[str], *documents: Json) -> Iterator[Json]:
    left_out = (keys,) if isinstance(keys, str) else keys
    for document in documents:
        yield {key: value for key, value in document.items() if key not in left_out}


def _ids(entries: Any) -> dict[str, Json]:
    return {entry["id"]: entry for entry in entries or ()}


def _order(name: str, old: Any, new: Any) -> Iterator[Change]:
    """A line for a changed order of entries with ids, if no other line says that the list changed."""
    old, new = old or [], new or []
    if canonical(old) != canonical(new) and canonical(_ids(old)) == canonical(_ids(new)):
        yield Change(REST, f"the {name} are in a different order")


def _entries(
    noun: str, section: int, table: Widenings, old: Mapping[str, Json], new: Mapping[str, Json]
) -> Iterator[Change]:
    """The changes of agents, people and queues: an added one allows more, a removed one does not."""
    for name in sorted({*old, *new}):
        if name not in old:
            rest = named({key: value for key, value in new[name].items() if key != "id"})
            yield Change(section, f"{noun} {quoted(name)} is new" + f": {rest}" * bool(rest), wider=True)
        elif name not in new:
            yield Change(section, f"{noun} {quoted(name)} was removed")
        else:
            yield from compare(Place(f"{noun} {quoted(name)}", section, table), old[name], new[name])


_UNDEFINED: Final = {"decision": "require_approval", "match": {"topics": ["*"]}}
"""What an undefined level decides for every action."""


def _terms(bundle: Bundle) -> Terms:
    settings = bundle.settings
    return Terms(settings.default, settings.default_constraints, bundle.constraint_types)


def _all_rules(bundle: Bundle) -> Iterator[Json]:
    """The rules of all layers and levels."""
    for (kind, _), (_, document) in _by_key(bundle).items():
        if kind == "rules":
            yield from document["rules"]
        elif kind == "autonomy":
            for level in document["autonomy_levels"].values():
                yield from level["rules"]


def _layer(name: str, old: _Side, new: _Side) -> Iterator[Change]:
    place = f"layer {quoted(name)}"
    lists = [Rules(name, document.get("rules") or (), _terms(bundle)) for document, bundle in (old, new)]
    acts = yield from _whole_layer(place, old[0], new[0], [lists[0]], [lists[1]])
    yield from rule_changes(place, RULES, *lists, acts=acts)
    yield from _rest_of_layer(place, ("rules",), _HARMLESS, old[0], new[0])


def _whole_layer(
    place: str, old: Json, new: Json, olds: Sequence[Rules], news: Sequence[Rules], unwritten: Sequence[Rules] = ()
) -> Generator[Change, None, bool]:
    """The change of a layer as a whole, and whether it decides anything before or after.

    ``unwritten`` is what the layer decides in addition to its rules.
    """
    modes = [document.get("mode", "enforce") for document in (old, new) if document]
    acts = "enforce" in modes
    comes, goes = (
        any(whole_widens(rules, comes=way) for rules in (*some, *unwritten))
        for way, some in ((True, news), (False, olds))
    )
    if not old:
        count = sum(len(rules.rules) for rules in news)
        words = f"{count} rule{'s' * (count != 1)}, {'enforced' if acts else 'only observed'}"
        observed_topics = None if acts else new.get("observed_topics")
        words += f"; {quoted(observed_topics)} run unless an enforced rule applies" if observed_topics else ""
        yield Change(LAYERS, f"{place} is new: {words}", (acts and comes) or bool(observed_topics))
    elif not new:
        count = sum(len(rules.rules) for rules in olds)
        yield Change(LAYERS, f"{place} was removed, with {count} rule{'s' * (count != 1)}", acts and goes)
    elif modes[0] != modes[1]:
        if modes[1] == "enforce":  # its topics had the default, or ran freely
            wider = comes and not old.get("observed_topics")
        else:
            wider = goes or bool(new.get("observed_topics"))
        yield mode_change(place, modes[1], LAYERS, wider=wider)
    return acts


def _rest_of_layer(place: str, said: Sequence[str], table: Widenings, old: Json, new: Json) -> Iterator[Change]:
    if not old or not new:
        return
    if old.get("mode", "enforce") != new.get("mode", "enforce"):
        said = (*said, "mode")
    yield from compare(Place(place, REST, table), *_without(said, old, new))


def _autonomy(old: _Side, new: _Side) -> Iterator[Change]:
    levels = [document.get("autonomy_levels") or {} for document, _ in (old, new)]
    lists = [
        {name: Rules(name, level["rules"], _terms(bundle)) for name, level in each.items()}
        for each, (_, bundle) in zip(levels, (old, new), strict=True)
    ]
    undefined = [Rules("autonomy", (_UNDEFINED,), _terms(bundle)) for _, bundle in (old, new)]
    acts = yield from _whole_layer(
        "layer `autonomy`", old[0], new[0], [*lists[0].values()], [*lists[1].values()], undefined
    )
    for name in sorted({*levels[0], *levels[1]}):
        place = f"level {quoted(name)}"
        if old[0] and new[0] and (name not in levels[0] or name not in levels[1]):
            # At an undefined level everything waits for approval, whatever the other levels say.
            yield Change(LEVELS, f"{place} {'is new' if name in levels[1] else 'was removed'}", wider=acts)
        rules = [each.get(name, Rules(name, (), _terms(new[1]))) for each in lists]
        yield from rule_changes(place, LEVELS, *rules, acts=acts)
        yield from _rest_of_layer(place, ("rules",), _HARMLESS, *(each.get(name) or {} for each in levels))
    for change in _rest_of_layer("autonomy", ("autonomy_levels",), _LEVELS, old[0], new[0]):
        yield Change(LEVELS, change.text, change.wider)
