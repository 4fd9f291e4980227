"""Describe the changes between two bundles for the person who signs them off.

A diff of the files does not show whether a change weakens the policy. Here, each line that may allow more than before
begins with `wider: `, and those lines come first:

    >>> from sluicegate.policies.snapshot.load import parse_bundle
    >>> before = parse_bundle({"bundle.yaml": "{ version: v1, default: deny }"})
    >>> after = parse_bundle({"bundle.yaml": "{ version: v2, default: allow }"})
    >>> for line in diff_bundles(before, after):
    ...     print(line)
    wider: the default is now to allow; before, it was to deny
    bundle: `version` from `v1` to `v2`

All documents are covered. Rules, levels, actions, agents, people and settings are described in words, and everything
else key by key. Changes to the whole bundle come before changes to single rules or people.
"""

from __future__ import annotations

from collections.abc import Collection, Generator, Iterator, Mapping, Sequence
from typing import Any, Final

from pydantic import BaseModel

from sluicegate.policies.changes.actions import diff_actions
from sluicegate.policies.changes.keys import Change, DiffContext, Widenings, build_widenings, diff_values
from sluicegate.policies.changes.lists import diff_lists
from sluicegate.policies.changes.rules import RuleDefaults, RuleList, can_list_widen, diff_rules
from sluicegate.policies.changes.settings import diff_settings, make_mode_change
from sluicegate.policies.documents import models as docs
from sluicegate.policies.documents.calls import ListsDocument, ProgramsDocument
from sluicegate.policies.documents.desk import ContractDocument
from sluicegate.policies.documents.probes import Probes, ProbesDocument
from sluicegate.policies.documents.workflow import WorkflowDocument
from sluicegate.policies.people.terms import AUDITOR
from sluicegate.policies.rules.formatting import canonicalize, clip, format_mapping, quote_value
from sluicegate.policies.snapshot.load import Bundle

LINES_MAX: Final = 200
"""How many changes are listed; the last line gives the number of the others."""
LINE_CHARS_MAX: Final = 400
"""The longest line, in characters."""
WIDER_PREFIX: Final = "wider: "

# The sections of a diff, in the order in which they are shown.
SETTINGS, LAYERS, RULES, LEVELS, ACTIONS, AGENTS, PEOPLE, AUDIT, CONTRACT, WORKFLOWS, REST = range(11)

Json = Mapping[str, Any]

# For each kind of document or entry, these tables say which change of a key allows more. See `keys.Widening`.
_LEVELS: Final = build_widenings(
    none=["version", "mode"],
    lower=["*.min_successful_actions", "*.requires_human_sign_off"],
    any=["*.review_period_days"],  # a shorter period forgets errors sooner, and a longer one collects more successes
    higher=["*.max_error_rate"],
    lost=["demotion_triggers"],
)
_AGENT: Final = build_widenings(
    none=["version", "initial_level.reason", "initial_level.signer"],
    gained=["subjects"],
    allowed=["pools"],
    enabled=["key_seeds"],
)
_PERSON: Final = build_widenings(none=["name", "hours*"], gained=["roles", "skills", "away", "login_sha256"])
_QUEUE: Final = build_widenings(gained=["members"], lost=["skills"], any=["escalates_to"])
_READERS: Final = build_widenings(gained=["read_all_roles"])
_WEB_ENTRY: Final = build_widenings(gained=["people"])
_GROUP: Final = build_widenings(gained=["roles", "queues", "skills"])
_AUDIT: Final = build_widenings(
    none=["version"],
    lower=["audit.sampling.rate"],
    shorter=["audit.sampling.weights.*"],  # a tag without a weight has the weight 1
    lost=["audit.mandatory*"],
)
_CONTRACT: Final = build_widenings(
    none=["version", "*.target_median_wait_sec", "*.target_p95_wait_sec", "*.escalate_after_sec", "*.auto_rebalance"],
    higher=["*.max_open_requests_per_reviewer", "*.cooldown_after_approvals"],
    lower=["*.sampled_second_review_rate", "*.reject_if_incomplete"],
    shorter=["*.cooldown_sec"],
    lost=["*.required_fields"],
    any=["routes", "routing*"],
)
_PROBES: Final = build_widenings(lower=["rate", "catch_rate_min"], lost=["cases"], gained=["results_shown_to"])
_MODEL: Final = build_widenings(none=["timeout_sec"], lower=["catch_rate_min", "probe_rate", "audit_rate"])
_WORKFLOW: Final = build_widenings(none=["version", "steps.*.reason"])
_PROGRAMS: Final = build_widenings(
    none=["version", "programs.*.examples*"],
    lost=[
        "risky_words",
        "files.secret",
        "files.gate_settings",
        "files.protected",
        "files.data",
        "files.run_folder",
        "variables.secret",
        "variables.reserved",
    ],
    gained=["files.*", "variables.*"],
)
_LAYER: Final = build_widenings(gained=["observed_topics"], none=["*"])
_ACTIONS: Final = build_widenings(none=["version"])
_HARMLESS: Final = build_widenings(none=["*"])


def diff_bundles(before: Bundle, after: Bundle) -> tuple[str, ...]:
    """Return one line per change, at most ``LINES_MAX`` plus a summary. Empty only if the documents are equal."""
    if before.published == after.published:
        return ()
    changes = sorted(_iter_changes(before, after), key=lambda change: (not change.wider, change.section))
    lines = [clip(WIDER_PREFIX * change.wider + change.text, LINE_CHARS_MAX) for change in changes]
    omitted = changes[LINES_MAX:]
    if omitted:
        wider_count = sum(change.wider for change in omitted)
        summary = f"and {len(omitted)} more changes"
        if wider_count:
            summary = f"{WIDER_PREFIX}{summary}, {wider_count} wider"
        lines[LINES_MAX:] = [summary]
    return tuple(lines)


def _iter_changes(before: Bundle, after: Bundle) -> Iterator[Change]:
    old_documents, new_documents = _index_documents(before), _index_documents(after)
    for key in sorted({*old_documents, *new_documents}):
        old_file, old = old_documents.get(key, ("", {}))
        new_file, new = new_documents.get(key, ("", {}))
        kind = key[0]
        if old_file != new_file:
            if not old_file or not new_file:
                text = "was removed" if not new_file else "is new"
                yield Change(REST, f"the document {quote_value(old_file or new_file)} {text}")
            else:
                yield Change(REST, f"the document {quote_value(old_file)} was renamed to {quote_value(new_file)}")
        if kind == "rules":
            yield from _diff_layer(key[1], (old, before), (new, after))
        elif kind == "autonomy":
            yield from _diff_autonomy((old, before), (new, after))
        else:
            yield from _diff_document(kind, key[1], (old, before), (new, after))


def _index_documents(bundle: Bundle) -> dict[tuple[str, str], tuple[str, Json]]:
    """Map (kind, name) to (file, document). A kind that exists once keeps its key if its file is renamed."""
    documents: dict[tuple[str, str], tuple[str, Json]] = {}
    for file, document in bundle.documents.items():
        body = document if isinstance(document, dict) else {}
        kind = docs.detect_kind(file, set(body))
        documents[_make_document_key(kind, file)] = (file, body)
    return documents


def _make_document_key(kind: type[BaseModel] | None, file: str) -> tuple[str, str]:
    stem = docs.get_file_stem(file)
    if kind is docs.RulesDocument:
        return "rules", stem
    for model, name in ((docs.AutonomyDocument, "autonomy"), (docs.AuditDocument, "audit"), (ProbesDocument, "probes")):
        if kind is model:
            return name, ""
    if kind is ContractDocument:
        return "contract", ""
    if stem in docs.KINDS_BY_NAME:
        return stem, ""
    names: dict[object, str] = {WorkflowDocument: "workflow", ListsDocument: "lists", ProgramsDocument: "programs"}
    return names.get(kind, "other"), file


_Side = tuple[Json, Bundle]
"""One side of a comparison: a document, which is empty if it does not exist on that side, and its bundle."""


def _diff_document(kind: str, name: str, old_side: _Side, new_side: _Side) -> Iterator[Change]:
    """Yield the changes of a document that is neither a layer of rules nor the autonomy document."""
    old, old_bundle = old_side
    new, new_bundle = new_side
    if kind == "bundle":
        yield from diff_settings(SETTINGS, old, new, new_bundle.constraint_types)
    elif kind == "actions":
        yield from diff_actions(ACTIONS, old, new, _iter_all_rules(new_bundle))
        yield from diff_values(DiffContext("actions", REST, _ACTIONS), *_omit_keys("actions", old, new))
    elif kind == "lists":
        yield from diff_lists(ACTIONS, old.get("lists", {}), new.get("lists", {}), old_bundle, new_bundle)
        yield from diff_values(DiffContext(quote_value(name), REST, _HARMLESS), *_omit_keys("lists", old, new))
    elif kind == "probes":
        settings = (Probes(rate=0) if one.probes is None else one.probes.probes for one in (old_bundle, new_bundle))
        changes = [*diff_values(DiffContext(kind, AUDIT, _PROBES), *(one.model_dump() for one in settings))]
        yield from changes or diff_values(DiffContext(kind, REST, _HARMLESS), old, new)
    elif kind == "programs":
        yield from diff_values(DiffContext(quote_value(name), ACTIONS, _PROGRAMS), *map(_index_programs, (old, new)))
    elif kind == "agents":
        old_agents, new_agents = _index_by_id(old.get("agents")), _index_by_id(new.get("agents"))
        # There may be thousands of agents. `==` takes `1` for `true`, but no key of an agent accepts both.
        unchanged = [name for name, entry in old_agents.items() if new_agents.get(name) == entry]
        is_reordered = len(unchanged) == len(old_agents) == len(new_agents) and unchanged != list(new_agents)
        yield from _diff_entries("agent", AGENTS, _AGENT, *_omit_keys(set(unchanged), old_agents, new_agents))
        yield from diff_values(DiffContext("agents' oidc", AGENTS), old.get("oidc") or {}, new.get("oidc") or {})
        yield from diff_values(DiffContext("agents", REST, _HARMLESS), *_omit_keys(("agents", "oidc"), old, new))
        if is_reordered:
            yield Change(REST, "the agents are in a different order")
    elif kind == "reviewers":
        yield from _diff_people(_index_by_id(old.get("people")), _index_by_id(new.get("people")))
        # Everybody may decide the requests of a queue that is not defined, and `default` needs no definition.
        old_queues, new_queues = old.get("queues") or {}, new.get("queues") or {}
        yield from _diff_entries("queue", PEOPLE, _QUEUE, old_queues, new_queues, removal_widens=True)
        for label, key in (("page", "pages"), ("ticket system", "ticket_systems")):
            yield from _diff_entries(label, PEOPLE, _WEB_ENTRY, old.get(key) or {}, new.get(key) or {})
        yield from _diff_oidc(old.get("oidc") or {}, new.get("oidc") or {})
        # These include the defaults, because a new key may be stricter or looser than its default.
        models = ({one.id: one.model_dump() for one in side.reviewers.models} for side in (old_bundle, new_bundle))
        changes = [*_diff_entries("model", PEOPLE, _MODEL, *models)]
        yield from changes or diff_values(DiffContext("models", REST, _HARMLESS), old.get("models"), new.get("models"))
        readers = ({"read_all_roles": side.get("read_all_roles") or []} for side in (old, new))
        yield from diff_values(DiffContext("reviewers", PEOPLE, _READERS), *readers)
        rest = _omit_keys(("people", "models", "queues", "pages", "ticket_systems", "oidc", "read_all_roles"), old, new)
        yield from diff_values(DiffContext("reviewers", REST, _HARMLESS), *rest)
        yield from _diff_order("people", old.get("people"), new.get("people"))
    else:
        sections = {
            "audit": (AUDIT, _AUDIT),
            "contract": (CONTRACT, _CONTRACT),
            "workflow": (WORKFLOWS, _WORKFLOW),
        }
        section, table = sections.get(kind, (REST, build_widenings(none=["version"])))
        if kind == "workflow":
            subject = f"workflow {quote_value(name)}"
        elif kind == "other":
            subject = quote_value(name)
        else:
            subject = kind
        yield from diff_values(DiffContext(subject, section, table), old, new)


def _index_programs(document: Json) -> Json:
    """Return a table of programs with an id for each entry, so that entries are compared one by one."""
    entries = [{**entry, "id": ", ".join(entry["commands"])} for entry in document.get("programs", ())]
    return {**document, "programs": entries} if document else document


def _diff_people(old: Mapping[str, Json], new: Mapping[str, Json]) -> Iterator[Change]:
    yield from _diff_entries("person", PEOPLE, _PERSON, old, new)
    for name in sorted(old.keys() & new.keys()):
        if AUDITOR in old[name].get("roles", ()) and AUDITOR not in new[name].get("roles", ()):
            yield Change(PEOPLE, f"person {quote_value(name)} is no longer an auditor, and may decide", wider=True)


def _diff_oidc(old: Json, new: Json) -> Iterator[Change]:
    before, after = old.get("groups") or {}, new.get("groups") or {}
    yield from diff_values(DiffContext("oidc", PEOPLE), *_omit_keys("groups", old, new))
    yield from _diff_entries("group", PEOPLE, _GROUP, before, after)
    for name in sorted(before):
        if AUDITOR in before[name].get("roles", ()) and AUDITOR not in after.get(name, {}).get("roles", ()):
            yield Change(PEOPLE, f"group {quote_value(name)} no longer keeps its members from deciding", wider=True)


def _omit_keys(keys: str | Collection[str], *documents: Json) -> Iterator[Json]:
    left_out = (keys,) if isinstance(keys, str) else keys
    for document in documents:
        yield {key: value for key, value in document.items() if key not in left_out}


def _index_by_id(entries: Any) -> dict[str, Json]:
    return {entry["id"]: entry for entry in entries or ()}


def _diff_order(name: str, old: Any, new: Any) -> Iterator[Change]:
    """Yield a change if entries with ids were only reordered, which no other line would report."""
    old, new = old or [], new or []
    if canonicalize(old) != canonicalize(new) and canonicalize(_index_by_id(old)) == canonicalize(_index_by_id(new)):
        yield Change(REST, f"the {name} are in a different order")


def _diff_entries(
    noun: str,
    section: int,
    table: Widenings,
    old: Mapping[str, Json],
    new: Mapping[str, Json],
    *,
    removal_widens: bool = False,
) -> Iterator[Change]:
    """Yield the changes of agents, people and queues. An added one always allows more."""
    for name in sorted({*old, *new}):
        if name not in old:
            rest = format_mapping({key: value for key, value in new[name].items() if key != "id"})
            yield Change(section, f"{noun} {quote_value(name)} is new" + f": {rest}" * bool(rest), wider=True)
        elif name not in new:
            yield Change(section, f"{noun} {quote_value(name)} was removed", removal_widens)
        else:
            yield from diff_values(DiffContext(f"{noun} {quote_value(name)}", section, table), old[name], new[name])


_UNDEFINED_LEVEL_RULE: Final = {"decision": "require_approval", "match": {"topics": ["*"]}}
"""What an undefined level decides for every action."""


def _get_rule_defaults(bundle: Bundle) -> RuleDefaults:
    settings = bundle.settings
    return RuleDefaults(settings.default, settings.default_constraints, bundle.constraint_types)


def _iter_all_rules(bundle: Bundle) -> Iterator[Json]:
    """Yield the rules of all layers and levels."""
    for (kind, _), (_, document) in _index_documents(bundle).items():
        if kind == "rules":
            yield from document["rules"]
        elif kind == "autonomy":
            for level in document["autonomy_levels"].values():
                yield from level["rules"]


def _diff_layer(name: str, old: _Side, new: _Side) -> Iterator[Change]:
    label = f"layer {quote_value(name)}"
    lists = [RuleList(name, document.get("rules") or (), _get_rule_defaults(bundle)) for document, bundle in (old, new)]
    is_enforced = yield from _diff_whole_layer(label, old[0], new[0], [lists[0]], [lists[1]])
    yield from diff_rules(label, RULES, *lists, is_enforced=is_enforced)
    yield from _diff_other_layer_keys(label, ("rules",), _LAYER, old[0], new[0])


def _diff_whole_layer(
    label: str,
    old: Json,
    new: Json,
    old_lists: Sequence[RuleList],
    new_lists: Sequence[RuleList],
    implicit: Sequence[RuleList] = (),
) -> Generator[Change, None, bool]:
    """Yield a change if a layer was added, removed or switched mode. Return whether it is or was enforced.

    ``implicit`` are rules that apply without being in the document.
    """
    modes = [document.get("mode", "enforce") for document in (old, new) if document]
    is_enforced = "enforce" in modes
    adding_widens = any(can_list_widen(rules, is_added=True) for rules in (*new_lists, *implicit))
    removing_widens = any(can_list_widen(rules, is_added=False) for rules in (*old_lists, *implicit))
    if not old:
        count = sum(len(rules.rules) for rules in new_lists)
        text = f"{count} rule{'s' * (count != 1)}, {'enforced' if is_enforced else 'only observed'}"
        observed_topics = None if is_enforced else new.get("observed_topics")
        text += f"; {quote_value(observed_topics)} run unless an enforced rule applies" if observed_topics else ""
        yield Change(LAYERS, f"{label} is new: {text}", (is_enforced and adding_widens) or bool(observed_topics))
    elif not new:
        count = sum(len(rules.rules) for rules in old_lists)
        yield Change(
            LAYERS, f"{label} was removed, with {count} rule{'s' * (count != 1)}", is_enforced and removing_widens
        )
    elif modes[0] != modes[1]:
        if modes[1] == "enforce":  # before, its topics got the default decision or were unrestricted
            wider = adding_widens and not old.get("observed_topics")
        else:
            wider = removing_widens or bool(new.get("observed_topics"))
        yield make_mode_change(label, modes[1], LAYERS, wider=wider)
    return is_enforced


def _diff_other_layer_keys(
    label: str, reported_keys: Sequence[str], table: Widenings, old: Json, new: Json
) -> Iterator[Change]:
    if not old or not new:
        return
    if old.get("mode", "enforce") != new.get("mode", "enforce"):
        reported_keys = (*reported_keys, "mode")
    yield from diff_values(DiffContext(label, REST, table), *_omit_keys(reported_keys, old, new))


def _diff_autonomy(old: _Side, new: _Side) -> Iterator[Change]:
    levels = [document.get("autonomy_levels") or {} for document, _ in (old, new)]
    lists = [
        {name: RuleList(name, level["rules"], _get_rule_defaults(bundle)) for name, level in side_levels.items()}
        for side_levels, (_, bundle) in zip(levels, (old, new), strict=True)
    ]
    undefined = [RuleList("autonomy", (_UNDEFINED_LEVEL_RULE,), _get_rule_defaults(bundle)) for _, bundle in (old, new)]
    is_enforced = yield from _diff_whole_layer(
        "layer `autonomy`", old[0], new[0], [*lists[0].values()], [*lists[1].values()], undefined
    )
    for name in sorted({*levels[0], *levels[1]}):
        label = f"level {quote_value(name)}"
        if old[0] and new[0] and (name not in levels[0] or name not in levels[1]):
            # At an undefined level everything waits for approval, whatever the other levels say.
            yield Change(LEVELS, f"{label} {'is new' if name in levels[1] else 'was removed'}", wider=is_enforced)
        rules = [side_lists.get(name, RuleList(name, (), _get_rule_defaults(new[1]))) for side_lists in lists]
        yield from diff_rules(label, LEVELS, *rules, is_enforced=is_enforced)
        yield from _diff_other_layer_keys(
            label, ("rules",), _HARMLESS, *(side_levels.get(name) or {} for side_levels in levels)
        )
    for change in _diff_other_layer_keys("autonomy", ("autonomy_levels",), _LEVELS, old[0], new[0]):
        yield Change(LEVELS, change.text, change.wider)
