"""Compile `output-policy.yaml`, and choose the rule for an output by its topic and audience. Pure.

The first rule that matches both the topic and the audience applies. If no rule matches, `default` applies. If there
is no default either, the output is quarantined, so a topic that the policy's author forgot cannot leak anything.

    >>> rule = {"id": "support", "match": {"topics": ["job.support.*"]}, "detect": {"email": "allow"}}
    >>> policy = OutputPolicy(OutputPolicyDocument.model_validate({"rules": [rule]}))
    >>> support = policy.find_rule("job.support.reply", "customer")
    >>> support.get_action("email"), support.get_action("card")
    ('allow', 'redact')
    >>> policy.find_rule("job.billing.export", "customer").quarantine
    'No rule allows this output'
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, get_args

import msgspec
import re2

from sluicegate.policies.documents.output import (
    AUDIENCES,
    BYTES_MAX,
    DATA_CLASSES,
    FOREIGN_TENANT,
    NOT_FOR_CUSTOMERS,
    NOT_FOR_READER,
    PHRASE_CLASSES,
    PHRASE_PREFIX,
    REASONS,
    RELATED_CLASSES,
    STRICTEST_AUDIENCE,
    TENANT_PREFIX,
    AudienceKind,
    JsonTypeName,
    OutputActionKind,
    OutputBody,
    OutputLimits,
    OutputPolicyDocument,
    parse_removal_path,
)
from sluicegate.policies.output.detectors import Detectors, DetectorSpec
from sluicegate.policies.output.prose import PLAIN_SIGNS
from sluicegate.policies.parsing.json_paths import normalize_key
from sluicegate.policies.parsing.patterns import Glob
from sluicegate.schemas.payload import DEPTH_MAX

PHRASES_CHARS_MAX: Final = 900
"""The longest pattern that combines several phrases; further phrases go into a new pattern."""
HELD_BETWEEN_STEPS: Final = ("credential", FOREIGN_TENANT)
"""The classes of findings that one step of a workflow does not pass to the next without a person's decision."""


class Limits(msgspec.Struct, frozen=True):
    """Limits for an output: its size in bytes, its depth, and the type of its root."""

    bytes_max: int = BYTES_MAX
    depth_max: int = DEPTH_MAX
    types: tuple[str, ...] = get_args(JsonTypeName)

    def override_with(self, overrides: OutputLimits) -> Limits:
        """Return these limits with the values that are set in ``overrides`` replaced."""
        return Limits(
            overrides.bytes_max or self.bytes_max,
            overrides.depth_max or self.depth_max,
            self.types if overrides.types is None else tuple(overrides.types),
        )


class CompiledRule(msgspec.Struct, frozen=True):
    """A rule of the output policy, compiled for one audience.

    ``names`` maps each key that is removed at any depth to the reason for its removal. ``paths`` pairs each path of
    keys that is removed from the root with its reason. All keys are in the form that `normalize_key` returns.
    ``actions`` maps a class of findings to its action. ``quarantine`` is the reason to hold every output, or None.
    ``quarantine_types``
    are the media types of the binary parts that cause a quarantine.
    """

    id: str
    limits: Limits
    names: Mapping[str, str]
    paths: tuple[tuple[tuple[str, ...], str], ...]
    actions: Mapping[str, OutputActionKind]
    quarantine: str | None
    quarantine_types: tuple[Glob, ...] = ()
    default_action: OutputActionKind = "redact"

    def get_action(self, klass: str) -> OutputActionKind:
        """Return the action for findings of a class, or ``default_action`` if the rule does not name the class."""
        return self.actions.get(klass, self.default_action)


class OutputPolicy:
    """A compiled output policy. Its caches do not change results."""

    def __init__(self, document: OutputPolicyDocument) -> None:
        """``document`` must have passed `check_output_policy`."""
        self._base_limits = Limits().override_with(document.limits)
        self._reasons = document.reasons
        self._phrase_classes = frozenset({*PHRASE_CLASSES, *document.phrases})
        self._rules: list[tuple[tuple[Glob, ...], frozenset[str], OutputBody, str]] = []
        for index, rule in enumerate(document.rules):
            topics = tuple(map(Glob, rule.match.topics or ("*",)))
            audiences = frozenset(rule.match.audience or AUDIENCES)
            self._rules.append((topics, audiences, rule, rule.id or f"rules/{index}"))
        self._default = document.default
        self._compiled: dict[tuple[str, str], CompiledRule] = {}
        self.tenant_keys: frozenset[str] = frozenset(map(normalize_key, document.tenants.keys or ()))
        custom = collect_custom_detectors(document)
        patterns = document.tenants.patterns
        self.owners: Mapping[str, str] = custom.owners
        """Detector id to the tenant whose identifiers it finds."""
        self.detectors: Detectors = Detectors.build(extra=custom.specs, tenant_patterns=patterns)
        self.phrase_detectors: Detectors = self.detectors.phrases

    def find_rule(self, topic: str, audience: AudienceKind) -> CompiledRule:
        """Return the rule for an output on ``topic`` for ``audience``."""
        for globs, audiences, body, name in self._rules:
            if audience in audiences and any(glob.matches(topic) for glob in globs):
                return self._compile(name, body, audience)
        default = _NO_RULE_MATCHES if self._default is None else self._default
        return self._compile("default", default, audience)

    def find_step_rule(self, topic: str) -> CompiledRule:
        """Return the rule for an output that only the later steps of a workflow read.

        A step acts on the values that it gets, so this rule changes nothing: it passes the output or holds it. It holds
        what the rule for the audience `internal` holds, and the `HELD_BETWEEN_STEPS` unless that rule allows them.
        """
        rule = self.find_rule(topic, "internal")
        held = {klass for klass, action in rule.actions.items() if action == "quarantine"}
        held |= {klass for klass in HELD_BETWEEN_STEPS if rule.get_action(klass) != "allow"}
        actions: dict[str, OutputActionKind] = {
            klass: "quarantine" if klass in held else "allow" for klass in (*DATA_CLASSES, *rule.actions)
        }
        # A policy that has rules only for customers has not forgotten this topic, so a missing rule holds nothing.
        reason = None if rule.quarantine == _NO_RULE_MATCHES.quarantine else rule.quarantine
        return msgspec.structs.replace(
            rule, names={}, paths=(), actions=actions, quarantine=reason, default_action="allow"
        )

    def get_reason(self, klass: str) -> str:
        """Return the reason that is reported when findings of a class are removed."""
        return self._reasons.get(klass) or REASONS.get(klass) or f"`{klass}` detected"

    @property
    def phrase_classes(self) -> frozenset[str]:
        """The phrase classes. They may also be risk tags of an intent."""
        return self._phrase_classes

    def _compile(self, name: str, body: OutputBody, audience: AudienceKind) -> CompiledRule:
        cached = self._compiled.get((name, audience))
        if cached is not None:
            return cached
        default_reason = NOT_FOR_CUSTOMERS if audience == STRICTEST_AUDIENCE else NOT_FOR_READER
        names: dict[str, str] = {}
        paths: list[tuple[tuple[str, ...], str]] = []
        for removal in body.remove or ():
            reason = self._reasons.get(removal, default_reason)
            steps = parse_removal_path(removal)
            if steps is None:
                names.setdefault(normalize_key(removal), reason)
            else:
                paths.append((steps, reason))
        actions: dict[str, OutputActionKind] = {
            klass: body.detect[related] for klass, related in RELATED_CLASSES.items() if related in body.detect
        }
        actions.update(dict.fromkeys(self._phrase_classes, "allow"))
        compiled = CompiledRule(
            id=name,
            limits=self._base_limits.override_with(body.limits),
            names=names,
            paths=tuple(paths),
            actions=actions | body.detect,
            quarantine=body.quarantine,
            quarantine_types=tuple(map(Glob, body.quarantine_types or ())),
        )
        self._compiled[name, audience] = compiled
        return compiled


_NO_RULE_MATCHES: Final = OutputBody(quarantine="No rule allows this output")


def parse_audience(name: str | None) -> AudienceKind:
    """Return the audience named in `actions.yaml`; the strictest one if it is missing or unknown."""
    return next((audience for audience in AUDIENCES if audience == name), STRICTEST_AUDIENCE)


class CustomDetectors(msgspec.Struct, frozen=True):
    """The detectors that a document adds, and the tenants of some of them."""

    specs: tuple[DetectorSpec, ...]
    owners: Mapping[str, str]
    """Detector id to the tenant whose identifiers it finds."""


def collect_custom_detectors(document: OutputPolicyDocument) -> CustomDetectors:
    """Collect a document's custom detectors, those for its phrases, and one for each tenant identifier pattern."""
    specs = [msgspec.convert(entry.model_dump(by_alias=True), DetectorSpec) for entry in document.detectors]
    for klass, phrases in document.phrases.items():
        specs += _build_phrase_detectors(klass, phrases)
    owners: dict[str, str] = {}
    for tenant, patterns in document.tenants.identifiers.items():
        for pattern in patterns:
            name = f"{TENANT_PREFIX}{len(owners)}"
            owners[name] = tenant
            specs.append(DetectorSpec(id=name, klass=FOREIGN_TENANT, pattern=pattern))
    return CustomDetectors(tuple(specs), owners)


def _build_phrase_detectors(klass: str, phrases: Sequence[str]) -> Iterator[DetectorSpec]:
    """Build detectors for phrases: whole words, in any case, with any spacing. Several phrases share a pattern."""
    parts = [_to_phrase_pattern(phrase) for phrase in phrases]
    start = length = 0
    for index, part in enumerate([*parts, ""]):
        is_past_end = index == len(parts)  # the extra empty part makes the loop yield the last pattern
        is_pattern_full = index > start and length + len(part) + 1 > PHRASES_CHARS_MAX
        if is_past_end or is_pattern_full:
            pattern = rf"(?i)(?:{'|'.join(parts[start:index])})"
            yield DetectorSpec(id=f"{PHRASE_PREFIX}{klass[:40]}-{start}", klass=klass, pattern=pattern)
            start, length = index, 0
        length += len(part) + 1


def _to_phrase_pattern(phrase: str) -> str:
    r"""Convert a phrase to a pattern: `act now` becomes `\bact\s+now\b`."""
    words = "".join(PLAIN_SIGNS.get(char, char) for char in phrase).split()
    first_char, last_char = words[0][0], words[-1][-1]
    pattern = r"\s+".join(re2.escape(word) for word in words)
    # RE2 knows word boundaries only next to ASCII letters and digits.
    if first_char.isascii() and first_char.isalnum():
        pattern = r"\b" + pattern
    if last_char.isascii() and last_char.isalnum():
        pattern += r"\b"
    return pattern
