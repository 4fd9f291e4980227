"""Check `output-policy.yaml` for the mistakes that its Pydantic model cannot detect.

A misspelt class, an invalid pattern or an unreachable rule would silently weaken output review. For example,
`detect: {crad: quarantine}` would never hold a card number. These checks report such mistakes before publication.

    >>> from sluicegate.files.reading import read_source
    >>> source = read_source("output-policy.yaml", b"default: {detect: {crad: quarantine}}")
    >>> check_output_policy(source, source.root.to_plain())
    >>> [fault.message for fault in source.faults]
    ['there is no class `crad`']

The checks read the plain document. They skip values of the wrong type, because the model reports those.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from pydantic import ValidationError

from sluicegate.files.faults import find_nearest, suggest
from sluicegate.files.source import Source, as_mapping, iter_mappings, iter_strings
from sluicegate.policies.documents.output import (
    AUDIENCES,
    DATA_CLASSES,
    FOREIGN_TENANT,
    PHRASE_CLASSES,
    PHRASE_PREFIX,
    RELATED_CLASSES,
    TENANT_PREFIX,
    OutputPolicyDocument,
    parse_removal_path,
)
from sluicegate.policies.output.detectors import Detectors, find_pattern_problem, load_builtin_specs
from sluicegate.policies.output.policy import collect_custom_detectors
from sluicegate.policies.output.validators import VALIDATORS
from sluicegate.policies.parsing.json_paths import is_bare_key, normalize_key
from sluicegate.policies.rules.shadow import find_shadowed_rules, report_covered, report_empty
from sluicegate.schemas.errors import BadInput

Path = tuple[str | int, ...]

_RESERVED: Final = (TENANT_PREFIX, PHRASE_PREFIX)


def check_output_policy(source: Source, document: Mapping[str, Any], *, has_scanners: bool = False) -> None:
    """Record in ``source`` all faults except wrong types and keys.

    Scanners choose their own classes. With ``has_scanners``, an unknown class is therefore accepted, and only one that
    looks like a misspelt class gets a warning.
    """
    classes = {*DATA_CLASSES, *PHRASE_CLASSES, *as_mapping(document.get("phrases"))}
    for _, detector in iter_mappings(document.get("detectors")):
        if "class" in detector:
            classes.add(str(detector["class"]))
    bodies: list[tuple[Path, Mapping[str, Any]]] = [
        (("rules", index), rule) for index, rule in iter_mappings(document.get("rules"))
    ]
    if isinstance(document.get("default"), dict):
        bodies.append((("default",), document["default"]))
    for path, body in bodies:
        _check_removals(source, (*path, "remove"), body.get("remove"))
        for name in as_mapping(body.get("detect")):
            if name not in classes and has_scanners:
                _warn_if_misspelt(source, (*path, "detect", name), classes)
            elif name not in classes:
                message = f"there is no class `{name}`"
                source.add_fault((*path, "detect", name), message, suggest(name, classes), at_key=True)
    _check_rules(source, document)
    _check_detectors(source, document.get("detectors"))
    _check_phrases(source, as_mapping(document.get("phrases")))
    _check_tenants(source, document, bodies)
    removed = {name for _, body in bodies for _, name in iter_strings(body.get("remove"))}
    for name in as_mapping(document.get("reasons")):
        if name not in removed | classes and not has_scanners:
            message = f"`{name}` is not a class, and no rule removes it"
            source.add_fault(("reasons", name), message, suggest(name, removed | classes), at_key=True)
    if all(fault.severity == "warning" for fault in source.faults):
        _check_detector_limits(source, document)


def _warn_if_misspelt(source: Source, path: Path, classes: set[str]) -> None:
    if (similar := find_nearest(str(path[-1]), classes, cutoff=0.75)) is not None:
        message = f"only a scanner can find the class `{path[-1]}`"
        source.add_fault(path, message, f"did you mean `{similar}`?", at_key=True, severity="warning")


def _check_detector_limits(source: Source, document: Mapping[str, Any]) -> None:
    """Check whether all added detectors together are too many or too large."""
    try:
        added = collect_custom_detectors(OutputPolicyDocument.model_validate(document))
    except ValidationError:
        return  # the model reports this fault
    try:
        if added.specs:
            Detectors.build(extra=added.specs)
    except BadInput as problem:
        message, _, fix = str(problem).partition("; ")
        source.add_fault((), message, fix)


def _check_removals(source: Source, path: Path, removals: Any) -> None:
    """Report the entries of a `remove` list that are neither a name nor a path, and warn about duplicates."""
    first_spelling: dict[object, str] = {}
    for index, text in iter_strings(removals):
        is_name = is_bare_key(text)
        steps = None if is_name else parse_removal_path(text)
        is_valid = bool(normalize_key(text)) if is_name else steps is not None
        if not is_valid:
            fix = "write a name like `internal_notes`, or a path of keys like `$.cost` or `order.lines.cost`"
            source.add_fault((*path, index), f"`{text}` is not a name or a path", fix)
            continue
        normalized = normalize_key(text) if steps is None else steps
        if normalized in first_spelling:
            message = f"`{text}` is already removed as `{first_spelling[normalized]}`"
            source.add_fault((*path, index), message, "remove one of them", severity="warning")
        first_spelling.setdefault(normalized, text)


def _check_rules(source: Source, document: Mapping[str, Any]) -> None:
    """Report duplicate ids, empty matches and unreachable rules.

    Warn about audiences that no rule covers completely.
    """
    rules = document.get("rules")
    seen: set[str] = set()
    uncovered = set(AUDIENCES)
    for index, rule in iter_mappings(rules):
        path: Path = ("rules", index)
        rule_id = rule.get("id") or f"rules/{index}"
        if isinstance(rule_id, str) and (rule_id in seen or rule_id == "default"):
            problem = "is used twice" if rule_id in seen else "is reserved"
            source.add_fault((*path, "id"), f"the rule id `{rule_id}` {problem}", "give each rule its own id")
        seen.add(str(rule_id))
        match = rule.get("match")
        if isinstance(match, dict):
            report_empty(source, (*path, "match"), match, ("topics", "audience"))
        topics = as_mapping(match).get("topics") or ["*"]
        if isinstance(topics, list | str) and "*" in topics:
            uncovered -= set(_get_audiences(rule))
    _check_reachable(source, rules if isinstance(rules, list) else [])
    if uncovered and document.get("default") is None:
        audiences = ", ".join(f"`{audience}`" for audience in sorted(uncovered))
        message = f"outputs that match no rule are quarantined, for {audiences}"
        source.add_fault(("rules",), message, "add `default` to change this", at_key=True, severity="warning")


def _get_audiences(rule: Any) -> tuple[str, ...]:
    """Return the audiences of a rule; empty if its `match` has a wrong type."""
    match = as_mapping(rule).get("match")
    if not isinstance(match, dict) or not match:
        return ()
    audiences = match.get("audience", list(AUDIENCES))
    return tuple(audience for _, audience in iter_strings(audiences) if audience in AUDIENCES)


def _check_reachable(source: Source, rules: list[Any]) -> None:
    """Report each rule that earlier rules shadow for all of its audiences."""
    covers: dict[int, list[int]] = {}
    for audience in AUDIENCES:
        # None stands in for a rule of another audience, so that every rule keeps its index.
        audience_rules: list[dict[str, Any] | None] = []
        for rule in rules:
            if audience in _get_audiences(rule):
                audience_rules.append({"match": {"topics": rule["match"].get("topics", ["*"])}})
            else:
                audience_rules.append(None)
        for index, cover in find_shadowed_rules(audience_rules):
            covers.setdefault(index, []).append(cover)
    for index, covering in covers.items():
        if len(covering) < len(set(_get_audiences(rules[index]))):
            continue
        matches = "and others match" if len(set(covering)) > 1 else "matches"
        report_covered(source, ("rules",), "rules", rules, index, min(covering), matches)


def _check_detectors(source: Source, detectors: Any) -> None:
    """Report custom detectors with a reserved or duplicate id, an unknown validator or an invalid pattern."""
    used_ids = {spec.id for spec in load_builtin_specs()}
    for index, detector in iter_mappings(detectors):
        path: Path = ("detectors", index)
        detector_id = str(detector.get("id"))
        if detector_id.startswith(_RESERVED):
            source.add_fault((*path, "id"), f"`{detector_id}` begins with a reserved prefix", "choose another id")
        elif detector_id in used_ids:
            source.add_fault((*path, "id"), f"the id `{detector_id}` is taken", "choose another id")
        used_ids.add(detector_id)
        validator, pattern = detector.get("validator"), detector.get("pattern")
        if isinstance(validator, str) and validator not in VALIDATORS:
            source.add_fault(
                (*path, "validator"), f"there is no validator `{validator}`", suggest(validator, VALIDATORS)
            )
        if isinstance(pattern, str):
            needs_group = detector.get("exclude_group_equal") is not None
            problem = find_pattern_problem(pattern, groups_min=int(needs_group))
            if problem is not None:
                message, _, fix = problem.partition("; ")
                source.add_fault((*path, "pattern"), message, fix)


def _check_phrases(source: Source, phrases: Mapping[str, Any]) -> None:
    """Report phrase classes that have the name of a data class, and phrases that are too short or listed twice."""
    for name, texts in phrases.items():
        if name in DATA_CLASSES and name not in RELATED_CLASSES:  # older policies may use those names for phrases
            message = f"`{name}` is a data class, not a phrase class"
            source.add_fault(("phrases", name), message, "choose another name, or write a detector", at_key=True)
        seen: set[str] = set()
        for index, text in iter_strings(texts):
            normalized = " ".join(text.casefold().split())
            if len(normalized) < 2 or not any(char.isalnum() for char in normalized):
                source.add_fault(("phrases", name, index), f"`{text}` is not a phrase", "write at least two letters")
            elif normalized in seen:
                message = f"the phrase `{text}` is listed twice"
                source.add_fault(("phrases", name, index), message, "remove one of them", severity="warning")
            seen.add(normalized)


def _check_tenants(source: Source, document: Mapping[str, Any], bodies: list[tuple[Path, Mapping[str, Any]]]) -> None:
    """Report invalid patterns and keys for tenants. Warn if a rule handles foreign tenants that nothing can detect."""
    tenants = as_mapping(document.get("tenants"))
    patterns: list[tuple[Path, str, int]] = [
        (("patterns", path), text, 1) for path, text in iter_strings(tenants.get("patterns"))
    ]
    for name, identifier_patterns in as_mapping(tenants.get("identifiers")).items():
        patterns += [(("identifiers", name, path), text, 0) for path, text in iter_strings(identifier_patterns)]
    for subpath, pattern, groups_min in patterns:
        problem = find_pattern_problem(pattern, groups_min)
        if problem is not None:
            message, _, fix = problem.partition("; ")
            source.add_fault(("tenants", *subpath), message, fix)
    for index, key in iter_strings(tenants.get("keys")):
        if not is_bare_key(key) or not normalize_key(key):
            source.add_fault(
                ("tenants", "keys", index), f"`{key}` is not a valid key name", "write one like `tenant_id`"
            )
    if any(tenants.values()):
        return
    for path, body in bodies:
        if as_mapping(body.get("detect")).get(FOREIGN_TENANT) is not None:
            message = "the policy does not say how to recognise other tenants, so none is found"
            source.add_fault(
                (*path, "detect", FOREIGN_TENANT), message, "add `tenants`", at_key=True, severity="warning"
            )
            return
