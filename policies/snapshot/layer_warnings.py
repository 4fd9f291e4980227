"""Warn about a layer that lifts the limit of another layer. Pure.

The default applies only if no layer decides. Suppose that the default is `deny`, and that there are two layers:

    limits.yaml    payments below 1,000 USD    allow
    runtime.yaml   every job                   allow_with_constraints

The second layer decides every payment, so the default no longer stops a payment of 60,000 USD.
"""

from __future__ import annotations

from collections.abc import Mapping

from sluicegate.files.faults import Fault
from sluicegate.files.reading import read_source
from sluicegate.policies.documents.models import Rule
from sluicegate.policies.rules.evaluate import ResidualRule, Residue, Subject, can_all_fail
from sluicegate.policies.snapshot.compile import AUTONOMY, OBSERVE, CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import Bundle
from sluicegate.policies.snapshot.subject import merge_tags


def find_layer_warnings(bundle: Bundle, texts: Mapping[str, str]) -> list[Fault]:
    """Return the warnings about a valid bundle's layers. ``texts`` are its files by name."""
    policy = compile_bundle(bundle)
    enforced = {name: layer for name, layer in bundle.layers.items() if layer.document.mode != OBSERVE}
    faults: list[Fault] = []
    for name, layer in enforced.items():
        for index, rule in enumerate(layer.document.rules):
            if rule.decision not in ("allow", "allow_with_constraints") or not rule.match.get_fact_tests():
                continue
            residues = _list_residues(policy, rule)
            found = (_find_replacement(residue, name, {AUTONOMY, *enforced}) for residue in residues)
            # A rule that only adds constraints to some jobs sets no limit, unless the default denies the others.
            is_limit = rule.decision == "allow" or bundle.settings.default == "deny"
            if is_limit and (other := next(filter(None, found), None)) is not None:
                default, source = bundle.settings.default, read_source(layer.file, texts[layer.file])
                message = (
                    f"jobs beyond this rule's limit do not get the default `{default}`, because the rule "
                    f"`{other.ref.id}` of the layer `{other.ref.layer}` decides them"
                )
                fix = f"after this rule, add one for the same job topics with `decision: {default}`"
                source.add_fault(("rules", index, "match"), message, fix, at_key=True, severity="warning")
                faults += source.faults
    return faults


def _list_residues(policy: CompiledPolicy, rule: Rule) -> list[Residue]:
    """Return the rules for one job topic of each of a rule's patterns, at each level."""
    tags = (*(rule.match.risk_tags or ()), *(rule.match.risk_tags_all or ()))
    topics = [pattern.replace("*", "any") for pattern in rule.match.topics or ["*"]]
    return [
        policy.compute_residue(Subject(topic, merge_tags(policy.get_action(topic), tags), "", level=level))
        for topic in topics
        for level in policy.levels or [0]
    ]


def _find_replacement(residue: Residue, layer: str, enforced: set[str]) -> ResidualRule | None:
    """Return a rule that is laxer than the default, and that decides the jobs which a layer leaves undecided."""
    layers = {rules[0].ref.layer: rules for rules in residue.layers if rules[0].ref.layer in enforced}
    own = [rule.tests for rule in layers.pop(layer, ())]
    if not own or not all(own) or not can_all_fail(own, {test.fact: None for tests in own for test in tests}):
        return None
    unconditional = (rules[-1] for rules in layers.values() if not rules[-1].tests)
    strictest = max(unconditional, key=lambda rule: rule.rank, default=None)
    return strictest if strictest is not None and strictest.rank < residue.default.rank else None
