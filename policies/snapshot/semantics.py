"""Check each policy file for mistakes that its pydantic model cannot detect.

Every field of this rule has a valid type, but the rule has two mistakes. No amount is both above 500 and below 100, and
an `allow` rule cannot have constraints:

    - match: { amount_usd_above: 500, amount_usd_below: 100 }
      decision: allow
      constraints: { max_runtime_sec: 60 }

Other checks find duplicate ids, unknown facts and constraints, and rules that an earlier rule covers.

The checks read the plain document instead of its model, and they skip values of the wrong type. They can therefore run
on a file that failed validation, and the author sees all mistakes at once.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from pydantic import BaseModel

from sluicegate.files.faults import find_nearest, suggest
from sluicegate.files.names import LEVEL
from sluicegate.files.source import Source, as_mapping, iter_mappings, iter_strings
from sluicegate.policies.calls.coding_tools import UNREVIEWED_TOPICS
from sluicegate.policies.documents import models as docs
from sluicegate.policies.documents.desk import ContractDocument, ReviewersDocument
from sluicegate.policies.documents.output import OutputPolicyDocument
from sluicegate.policies.documents.workflow import WorkflowDocument
from sluicegate.policies.output.faults import check_output_policy
from sluicegate.policies.people.terms import EVIDENCE_NAMES
from sluicegate.policies.rules.anomaly import FORMAT_VERSION, read_baseline
from sluicegate.policies.rules.conditions import AGENT_FACTS, CONDITIONS_MAX, Lists, find_condition_problems
from sluicegate.policies.rules.constraints import (
    BUILT_IN_CONSTRAINTS,
    MERGES_BY_KIND,
    ConstraintType,
    find_constraint_problem,
)
from sluicegate.policies.rules.facts import (
    BUILT_IN_FACTS,
    DONE_BEFORE,
    MATCH_FIELDS,
    find_empty_range,
    find_fact_name_problem,
    find_key_problem,
    is_known_fact,
    split_key,
)
from sluicegate.policies.rules.schema_keywords import find_schema_problems
from sluicegate.policies.rules.shadow import find_contradiction, find_shadowed_rules, report_covered, report_empty
from sluicegate.policies.rules.windows import parse_window
from sluicegate.policies.workflows.checks import check_workflow
from sluicegate.schemas.paths import ALL_ENTRIES

Path = tuple[str | int, ...]

RESERVED_LAYERS: Final = frozenset({"default", "autonomy", "mode", "ask", "gate"})
"""Layer names that a rules document must not have."""
POOLS_MAX: Final = 200
"""How many pools a policy may name. Publishing it creates a Kafka topic and a login for each."""


class Vocabulary(NamedTuple):
    """The constraint types, facts and lists that a bundle defines for its other files.

    A field is None if the file that defines it is invalid or was not read. The checks that need it are then skipped.
    """

    types: Mapping[str, ConstraintType] | None
    facts: frozenset[str] | None
    hours: frozenset[str]
    """The facts that are true between some hours."""
    declarations: Sequence[tuple[str, docs.FactEntry]]
    """Each fact of each action."""
    lists: Lists | None
    conditions: set[str]
    """The conditions on text that the checks have seen so far. They are counted against `CONDITIONS_MAX`."""
    has_scanners: bool = False


def check_semantics(source: Source, kind: type[BaseModel] | None, vocabulary: Vocabulary) -> None:
    """Record the mistakes of one document in its ``source``. Wrong types and unknown keys are left to the model."""
    document = source.root.to_plain() if source.root is not None else None
    if not isinstance(document, dict):
        return
    if kind is docs.RulesDocument:
        _check_layer(source, document, vocabulary)
    elif kind is docs.AutonomyDocument:
        _check_level_gaps(source, as_mapping(document.get("autonomy_levels")))
        for name, level in as_mapping(document.get("autonomy_levels")).items():
            _check_rules(source, ("autonomy_levels", name, "rules"), name, as_mapping(level).get("rules"), vocabulary)
    elif kind is docs.AuditDocument:
        for index, entry in iter_mappings(as_mapping(document.get("audit")).get("mandatory")):
            _check_match(source, ("audit", "mandatory", index, "match"), entry.get("match"), vocabulary)
    elif kind is ContractDocument:
        _check_contract(source, document, vocabulary)
    elif kind is WorkflowDocument:
        for name, step in as_mapping(document.get("steps")).items():
            _check_constraints(source, ("steps", name, "constraints"), as_mapping(step).get("constraints"), vocabulary)
        check_workflow(source, document)
    elif kind is docs.BundleDocument:
        _check_types(source, as_mapping(document.get("constraint_types")))
        _check_constraints(source, ("default_constraints",), document.get("default_constraints"), vocabulary)
    elif kind is docs.ActionsDocument:
        _check_actions(source, document.get("actions"))
    elif kind is docs.AgentsDocument:
        check_agents(source, document.get("agents"))
    elif kind is ReviewersDocument:
        _check_reviewers(source, document)
    elif kind is docs.BaselineDocument:
        _check_baseline(source, document)
    elif kind is OutputPolicyDocument:
        check_output_policy(source, document, has_scanners=vocabulary.has_scanners)


def collect_constraint_types(document: docs.BundleDocument) -> dict[str, ConstraintType]:
    """Return the built-in constraint types and those of the bundle, for a valid document."""
    custom_types = document.constraint_types.items()
    return {**BUILT_IN_CONSTRAINTS, **{name: ConstraintType(entry.type, entry.merge) for name, entry in custom_types}}


def _check_types(source: Source, declared: Mapping[str, Any]) -> None:
    for name, entry in declared.items():
        path: Path = ("constraint_types", name)
        body = as_mapping(entry)
        kind, merge = body.get("type"), body.get("merge")
        valid_merges = next((merges for value_kind, merges in MERGES_BY_KIND.items() if value_kind == kind), None)
        if name in BUILT_IN_CONSTRAINTS:
            source.add_fault(path, f"`{name}` is built in", "remove it or choose another name", at_key=True)
        elif valid_merges is not None and isinstance(merge, str) and merge not in valid_merges:
            fix = "use " + " or ".join(f"`{strategy}`" for strategy in valid_merges)
            source.add_fault((*path, "merge"), f"a {kind} constraint cannot merge by `{merge}`", fix)


def _check_level_gaps(source: Source, levels: Mapping[str, Any]) -> None:
    """Warn if levels do not count from 0 without gaps. At an undefined level every action waits for approval."""
    if not all(re.fullmatch(LEVEL, name) for name in levels):
        return
    numbers = {int(name.removeprefix("level_")) for name in levels}
    for number in range(max(numbers, default=-1)):
        if number not in numbers:
            message = (
                f"`level_{number}` is not defined, so every action of an agent at this level would wait for approval"
            )
            source.add_fault(("autonomy_levels",), message, "define it", at_key=True, severity="warning")
            return


def _check_layer(source: Source, document: Mapping[str, Any], vocabulary: Vocabulary) -> None:
    layer = docs.get_file_stem(source.file)
    if layer in RESERVED_LAYERS:
        source.add_fault((), f"`{layer}` is a reserved layer name", "rename the file")
    _check_rules(source, ("rules",), layer, document.get("rules"), vocabulary)


def _check_rules(source: Source, path: Path, layer: str, rules: Any, vocabulary: Vocabulary) -> None:
    seen: set[str] = set()
    for index, rule in iter_mappings(rules):
        rule_path: Path = (*path, index)
        rule_id = rule.get("id") or f"{layer}/{index}"
        if isinstance(rule_id, str) and rule_id in seen:
            source.add_fault((*rule_path, "id"), f"the rule id `{rule_id}` is used twice", "give each rule its own id")
        seen.add(str(rule_id))
        _check_match(source, (*rule_path, "match"), rule.get("match"), vocabulary)
        constraints = rule.get("constraints")
        _check_constraints(source, (*rule_path, "constraints"), constraints, vocabulary)
        if constraints and rule.get("decision") == "allow":
            message = "an `allow` rule cannot have constraints"
            source.add_fault(
                (*rule_path, "decision"), message, "write `allow_with_constraints` or remove the constraints"
            )
        elif constraints and rule.get("decision") == "deny":
            message = "the constraints of a `deny` rule never apply"
            source.add_ineffective_key((*rule_path, "constraints"), message, "remove them")
        _check_request(source, rule_path, rule)
        _check_unreviewed_tools(source, rule_path, rule)
        _check_self_reported(source, (*rule_path, "match"), rule)
        _check_done_before(source, (*rule_path, "match", DONE_BEFORE), rule)
    for index, first in find_shadowed_rules(rules if isinstance(rules, list) else ()):
        report_covered(source, path, layer, rules, index, first)


def _check_request(source: Source, rule_path: Path, rule: Mapping[str, Any]) -> None:
    """Check the keys with which a rule configures its approval request."""
    set_keys = [key for key in docs.REQUEST_KEYS if rule.get(key) is not None]
    if set_keys and rule.get("decision") in ("allow", "allow_with_constraints", "deny"):
        message = f"`{set_keys[0]}` has no effect: only a `require_approval` rule creates a request"
        source.add_ineffective_key((*rule_path, set_keys[0]), message, "remove it")
    if rule.get("approvals") is not None and rule.get("thresholds") is not None:
        message = "`approvals` and `thresholds` cannot be used together"
        source.add_fault((*rule_path, "approvals"), message, "remove one of them", at_key=True)
    names_approvers = rule.get("route") or rule.get("thresholds") or rule.get("approvals") not in (None, 1)
    if rule.get("user_confirms") and names_approvers:
        message = "where the user confirms, the reviewers that this rule names are not asked"
        fix = "remove `user_confirms` if they must always decide"
        source.add_fault((*rule_path, "user_confirms"), message, fix, at_key=True, severity="warning")
    if rule.get("tier") == "high" and rule.get("on_timeout") == "approve":
        message = "a request of tier `high` cannot be approved by a timeout"
        source.add_fault((*rule_path, "on_timeout"), message, "write `deny` or `escalate`, or use a lower tier")


def _check_unreviewed_tools(source: Source, rule_path: Path, rule: Mapping[str, Any]) -> None:
    """Warn about a rule that allows a tool of Claude Code whose output cannot be reviewed, as drafts of 0.3.0 did."""
    topics = as_mapping(rule.get("match")).get("topics")
    if isinstance(topics, list) and rule.get("decision") in ("allow", "allow_with_constraints"):
        for topic in sorted(UNREVIEWED_TOPICS.intersection(map(str, topics))):
            message = f"the output of `{topic}` reaches the model without a full review"
            fix = "write `require_approval` for this tool, unless you accept that"
            source.add_fault((*rule_path, "decision"), message, fix, severity="warning")


def _check_done_before(source: Source, path: Path, rule: Mapping[str, Any]) -> None:
    """Reject a rule that allows only repeated jobs, or that stops only the first of several identical jobs."""
    allows = rule.get("decision") in ("allow", "allow_with_constraints")
    if as_mapping(rule.get("match")).get(DONE_BEFORE) is allows:
        message = (
            f"`{DONE_BEFORE}` is true while the first job still waits, so sending a job twice would get it through"
        )
        source.add_fault(path, message, "remove it, and let an approval remember the job with `permit`", at_key=True)


def _check_contract(source: Source, document: Mapping[str, Any], vocabulary: Vocabulary) -> None:
    for index, entry in iter_mappings(document.get("routes")):
        _check_match(source, ("routes", index, "match"), entry.get("match"), vocabulary)
    evidence = as_mapping(document.get("evidence_contract"))
    for index, name in iter_strings(evidence.get("required_fields")):
        if name not in EVIDENCE_NAMES:
            path = ("evidence_contract", "required_fields", index)
            source.add_fault(path, f"a verdict has no field `{name}`", suggest(name, EVIDENCE_NAMES))


def _check_self_reported(source: Source, path: Path, rule: Mapping[str, Any]) -> None:
    """Warn about rules that allow more because of what an agent reports itself: its confidence, and added tags."""
    if rule.get("decision") not in ("allow", "allow_with_constraints"):
        return
    match = as_mapping(rule.get("match"))
    for key in ("confidence_above", "confidence_below"):
        if key in match:
            message = "agents report their own confidence, so an agent can use this rule to avoid a stricter one"
            fix = "ask for approval instead: put `confidence_below` in a `require_approval` rule before this one"
            source.add_fault((*path, key), message, fix, at_key=True, severity="warning")
    for key in ("risk_tags", "risk_tags_all"):
        if rule.get("decision") == "allow" and key in match:
            message = f"agents can add tags themselves, so an agent can make this `{key}` match"
            fix = "use `topics` and `risk_tags_only`"
            source.add_fault((*path, key), message, fix, at_key=True, severity="warning")


_LIST_INDEX: Final = re.compile(r"\[[0-9]+\]")


def _check_actions(source: Source, actions: Any) -> None:
    pools: set[str] = set()
    for index, entry in iter_mappings(actions):
        entry_path: Path = ("actions", index)
        if isinstance(pool := entry.get("pool"), str) and pool not in pools:
            pools.add(pool)
            if len(pools) == POOLS_MAX + 1 and source.has_text:
                source.add_fault((*entry_path, "pool"), f"more than {POOLS_MAX} pools", "let actions share a pool")
        for name, fact in as_mapping(entry.get("facts")).items():
            problem = find_fact_name_problem(name)
            if as_mapping(fact).get("kind") is not None and name in (*AGENT_FACTS, *BUILT_IN_FACTS):
                problem = f"`{name}` is built in, so it cannot be a text from the payload"
            if problem is not None:
                source.add_fault((*entry_path, "facts", name), problem, "choose another name", at_key=True)
            path = fact if isinstance(fact, str) else as_mapping(fact).get("path")
            if isinstance(path, str) and _LIST_INDEX.search(path):
                message = f"`{path}` reads one entry of a list, so no rule sees what an agent puts into the others"
                all_entries_path = _LIST_INDEX.sub(ALL_ENTRIES, path)
                if "kind" in as_mapping(fact):
                    fix = f"write `{all_entries_path}`"
                else:
                    fix = f'write `{{ path: "{all_entries_path}", of_many: sum }}`, or `max`'
                source.add_fault((*entry_path, "facts", name), message, fix, severity="warning")
        schema = entry.get("payload_schema")
        for schema_path, message, fix in find_schema_problems(schema) if isinstance(schema, dict) else ():
            source.add_fault((*entry_path, "payload_schema", *schema_path), message, fix, at_key=True)


def _check_match(source: Source, path: Path, match: Any, vocabulary: Vocabulary) -> None:
    if not isinstance(match, dict):
        return
    report_empty(source, path, match, MATCH_FIELDS)
    problem = find_contradiction(match)
    if problem is not None:
        source.add_fault(path, problem, "change or remove one of the two", at_key=True)
    tests = {key: value for key, value in match.items() if key not in MATCH_FIELDS}
    if vocabulary.facts is not None:
        for key, value in tests.items():
            check = _check_condition if isinstance(value, dict) else _check_fact
            check(source, (*path, key), key, value, vocabulary)
    empty = find_empty_range(tests)
    if empty is not None:
        message = f"no value of `{empty}` is above `{tests[empty + '_above']}` and below `{tests[empty + '_below']}`"
        source.add_fault((*path, f"{empty}_above"), message, "change the thresholds")


def _check_condition(source: Source, path: Path, key: str, value: Any, vocabulary: Vocabulary) -> None:
    entries = [entry for name, entry in vocabulary.declarations if name == key and entry.kind is not None]
    kinds = sorted({entry.kind for entry in entries if entry.kind is not None})
    if not entries and key not in AGENT_FACTS:
        texts = {*AGENT_FACTS, *(name for name, entry in vocabulary.declarations if entry.kind is not None)}
        similar = find_nearest(key, texts)
        fix = f"declare it in actions.yaml, like `{key}: {{ path: {key}, kind: text }}`"
        source.add_fault(
            path, f"`{key}` is not a text fact", fix if similar is None else f"did you mean `{similar}`?", at_key=True
        )
        return
    has_many = any(entry.has_many for entry in entries)
    for place, message, fix in find_condition_problems(key, value, kinds or ["text"], has_many, vocabulary.lists):
        source.add_fault((*path, *place), message, fix, at_key=True)
    vocabulary.conditions.add(f"{key} {value}")
    if len(vocabulary.conditions) == CONDITIONS_MAX + 1:
        message = f"the policy has more than {CONDITIONS_MAX} different conditions on text"
        source.add_fault(path, message, "put the values of similar rules into one list", at_key=True)


def _check_fact(source: Source, path: Path, key: str, value: Any, vocabulary: Vocabulary) -> None:
    """Check a key of a match whose value is not a condition on text, such as `amount_usd_above: 100`."""
    declared = vocabulary.facts or frozenset()
    fact = split_key(key)[0]
    problem = find_key_problem(key, value, declared)
    window = parse_window(fact)
    base = fact if window is None else window.fact
    kinds = {entry.kind for name, entry in vocabulary.declarations if name == base}
    is_declared_as_text = bool(kinds) and None not in kinds
    is_agent_fact = not kinds and key in AGENT_FACTS and not isinstance(value, bool)
    if is_declared_as_text or is_agent_fact:
        problem = f"`{base}` is a text fact", f"write a condition, like `{base}: {{ one_of: [a, b] }}`", True
    if fact in vocabulary.hours and not (key == fact and isinstance(value, bool)):
        problem = f"`{fact}` is true or false", f"write `{fact}: true`", True
    if problem is not None:
        message, fix, at_key = problem
        source.add_fault(path, message, fix, at_key=at_key)
    elif not is_known_fact(fact, declared):
        message = f"nothing declares the fact `{fact}`, so the rule never matches"
        similar = find_nearest(fact, declared)
        fix = "declare it in actions.yaml" if similar is None else f"did you mean `{similar}`?"
        source.add_fault(path, message, fix, at_key=True, severity="warning")


def _check_constraints(source: Source, path: Path, constraints: Any, vocabulary: Vocabulary) -> None:
    if vocabulary.types is None:
        return
    for name, value in as_mapping(constraints).items():
        problem = find_constraint_problem(name, value, vocabulary.types)
        if problem is not None:
            source.add_fault((*path, name), *problem, at_key=name not in vocabulary.types)


def check_agents(source: Source, agents: Any) -> None:
    """Record the mistakes in the ids and keys of a list of agents."""
    _check_unique(source, _iter_ids("agents", agents))
    ids = {name for _, name in _iter_ids("agents", agents) if not name.startswith("workflow/")}
    for index, agent in iter_mappings(agents):
        parts = str(agent.get("id")).split(".")
        prefixes = (".".join(parts[:count]) for count in range(1, len(parts)))
        if source.has_text and (other := next((prefix for prefix in prefixes if prefix in ids), None)):
            message = f"the Kafka rights of the agent `{other}` would include those of this one, so `up` refuses it"
            source.add_fault(("agents", index, "id"), message, "write `-` in place of the dot")
        key = as_mapping(agent.get("key"))
        key_path: Path = ("agents", index, "key")
        if key.get("kind") == "ed25519" and key.get("public_key") is None:
            source.add_fault(key_path, "an `ed25519` key needs a `public_key`", "add it in base64, or use `hmac`")
        if key.get("kind") == "hmac" and key.get("public_key") is not None:
            source.add_fault((*key_path, "public_key"), "an `hmac` key has no public key", "remove it or use `ed25519`")
        if key.get("kind") != "hmac" and str(agent.get("id")).startswith("workflow/"):
            source.add_fault(key_path, "workflows sign with a shared key", "write `kind: hmac`")


def _check_reviewers(source: Source, document: Mapping[str, Any]) -> None:
    people = document.get("people")
    _check_unique(source, _iter_ids("people", people))
    _check_unique(source, ((("queues", name), name) for name in as_mapping(document.get("queues"))))
    person_ids = {str(person.get("id")) for _, person in iter_mappings(people)}
    person_by_key: dict[bytes, str] = {}
    for index, person in iter_mappings(people):
        public_key = person.get("public_key")
        if not isinstance(public_key, str):
            continue
        path: Path = ("people", index, "public_key")
        key = _decode_key(public_key)
        if key is None:
            continue  # reported elsewhere
        canonical = base64.b64encode(key).decode()
        if canonical != public_key:
            # Unused bits in the last character would give the same key a second spelling.
            source.add_fault(path, "this is not the standard base64 form of the key", f"write `{canonical}`")
        if key in person_by_key:
            # With one key for two names, one person would count as two.
            source.add_fault(path, f"`{person_by_key[key]}` has the same public key", "give each person their own key")
        person_by_key[key] = str(person.get("id"))
    for name, queue in as_mapping(document.get("queues")).items():
        for index, member in iter_strings(as_mapping(queue).get("members")):
            if member not in person_ids:
                path = ("queues", name, "members", index)
                source.add_fault(path, f"there is no person `{member}`", suggest(member, person_ids))


def _decode_key(text: str) -> bytes | None:
    try:
        return base64.b64decode(text, validate=True)
    except ValueError:
        return None


def _check_baseline(source: Source, document: Mapping[str, Any]) -> None:
    """Check that every sketch can be read."""
    fix = "compute the baseline again with `sluicegate policy impact --baseline`"
    version = document.get("baseline_format")
    if version != FORMAT_VERSION and isinstance(version, int):
        source.add_fault(("baseline_format",), f"this version reads format {FORMAT_VERSION}, not `{version}`", fix)
        return
    for topic, entry in as_mapping(document.get("topics")).items():
        if not (isinstance(entry, dict) and entry.keys() == {"n", "sketch"}):
            continue
        try:
            read_baseline({"baseline_format": FORMAT_VERSION, "topics": {topic: entry}})
        except ValueError as error:
            source.add_fault(("topics", topic), str(error).partition("; compute")[0], fix, at_key=True)


def _iter_ids(list_name: str, entries: Any) -> Iterator[tuple[Path, str]]:
    for index, entry in iter_mappings(entries):
        yield (list_name, index, "id"), str(entry.get("id"))


def _check_unique(source: Source, names: Iterable[tuple[Path, str]]) -> None:
    """Check that no two names are the same, or differ only in case, because people would confuse them."""
    seen: dict[str, str] = {}
    for path, name in names:
        first = seen.get(name.casefold())
        if first == name:
            source.add_fault(path, f"the id `{name}` is used twice", "remove one of them")
        elif first is not None:
            message = f"`{name}` and `{first}` differ only in capitals"
            source.add_fault(path, message, "use one of them, or another name", at_key=path[-1] == name)
        seen[name.casefold()] = name
