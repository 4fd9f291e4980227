"""`output-policy.yaml` compiled: which rule applies to an output, by topic and audience. Pure.

The first rule that matches topic and audience applies. If none matches, `default` applies. Without a default, the
output is quarantined.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, get_args

import msgspec
import re2

from sluicegate.policies.documents.output import (
    AUDIENCES,
    BYTES_MAX,
    FOREIGN_TENANT,
    NOT_FOR_CUSTOMERS,
    NOT_FOR_READER,
    PHRASE_CLASSES,
    PHRASE_PREFIX,
    REASONS,
    STRICTEST,
    TENANT_PREFIX,
    ActionWord,
    AudienceWord,
    OutputBody,
    OutputLimits,
    OutputPolicyDocument,
    TypeWord,
    removal_steps,
)
from sluicegate.policies.output.detectors import Detectors, DetectorSpec, builtin_specs
from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.parsing.places import plain_key
from sluicegate.schemas.payload import DEPTH_MAX

PHRASES_CHARS_MAX: Final = 900
"""How long the pattern for several phrases may be before another one begins."""


class Limits(msgspec.Struct, frozen=True):
    """Limits for an output: its size in bytes, its depth, and the type of its root."""

    bytes_max: int = BYTES_MAX
    depth_max: int = DEPTH_MAX
    types: tuple[str, ...] = get_args(TypeWord)

    def within(self, given: OutputLimits) -> Limits:
        """These limits, with the values that ``given`` replaces."""
        return Limits(
            given.bytes_max or self.bytes_max,
            given.depth_max or self.depth_max,
            self.types if given.types is None else tuple(given.types),
        )


class CompiledRule(msgspec.Struct, frozen=True):
    """A compiled rule.

    ``names`` are removed at any depth, ``paths`` from the root. Keys are in the form of ``plain_key``, each with its
    reason.
    """

    id: str
    limits: Limits
    names: Mapping[str, str]
    paths: tuple[tuple[tuple[str, ...], str], ...]
    actions: Mapping[str, ActionWord]
    quarantine: str | None
    quarantine_types: tuple[Glob, ...] = ()

    def action(self, klass: str) -> ActionWord:
        """What to do with findings of a class. Unknown classes are redacted."""
        return self.actions.get(klass, "redact")


class OutputPolicy:
    """One compiled document. Caches do not change results."""

    def __init__(self, document: OutputPolicyDocument) -> None:
        """``document`` must have passed `check_output_policy`."""
        self._base = Limits().within(document.limits)
        self._reasons = document.reasons
        self._phrase_classes = frozenset({*PHRASE_CLASSES, *document.phrases})
        self._rules: list[tuple[tuple[Glob, ...], frozenset[str], OutputBody, str]] = [
            (
                tuple(map(Glob, rule.match.topics or ("*",))),
                frozenset(rule.match.audience or AUDIENCES),
                rule,
                rule.id or f"rules/{index}",
            )
            for index, rule in enumerate(document.rules)
        ]
        self._default = document.default
        self._compiled: dict[tuple[str, str], CompiledRule] = {}
        self.tenant_keys: frozenset[str] = frozenset(map(plain_key, document.tenants.keys or ()))
        added = added_detectors(document)
        patterns = document.tenants.patterns
        self.owners: Mapping[str, str] = added.owners
        """Detector id to the tenant whose identifiers it finds."""
        self.detectors: Detectors = Detectors.build(extra=added.specs, foreign=patterns)
        tags = [spec for spec in (*builtin_specs(), *added.specs) if spec.klass in self._phrase_classes]
        self.phrase_detectors: Detectors = Detectors(tags)

    def rule(self, topic: str, audience: AudienceWord) -> CompiledRule:
        """The rule for an output on ``topic`` for ``audience``."""
        for globs, audiences, body, name in self._rules:
            if audience in audiences and any(glob.matches(topic) for glob in globs):
                return self._compile(name, body, audience)
        return self._compile("default", _NOBODY_SAYS if self._default is None else self._default, audience)

    def reason(self, klass: str) -> str:
        """Why findings of a class are removed."""
        return self._reasons.get(klass) or REASONS.get(klass) or f"`{klass}` detected"

    @property
    def phrase_classes(self) -> frozenset[str]:
        """The phrase classes. They may also be risk tags of an intent."""
        return self._phrase_classes

    def _compile(self, name: str, body: OutputBody, audience: AudienceWord) -> CompiledRule:
        known = self._compiled.get((name, audience))
        if known is not None:
            return known
        other = NOT_FOR_CUSTOMERS if audience == STRICTEST else NOT_FOR_READER
        names: dict[str, str] = {}
        paths: list[tuple[tuple[str, ...], str]] = []
        for each in body.remove or ():
            reason = self._reasons.get(each, other)
            steps = removal_steps(each)
            if steps is None:
                names.setdefault(plain_key(each), reason)
            else:
                paths.append((steps, reason))
        actions: dict[str, ActionWord] = dict.fromkeys(self._phrase_classes, "allow")
        compiled = CompiledRule(
            id=name,
            limits=self._base.within(body.limits),
            names=names,
            paths=tuple(paths),
            actions=actions | body.detect,
            quarantine=body.quarantine,
            quarantine_types=tuple(map(Glob, body.quarantine_types or ())),
        )
        self._compiled[name, audience] = compiled
        return compiled


_NOBODY_SAYS: Final = OutputBody(quarantine="No rule allows this output")


def audience_of(said: str | None) -> AudienceWord:
    """The audience in `actions.yaml`; the strictest one if it is missing or unknown."""
    return next((each for each in AUDIENCES if each == said), STRICTEST)


class Added(msgspec.Struct, frozen=True):
    """The detectors that a document adds, and the tenants of some of them."""

    specs: tuple[DetectorSpec, ...]
    owners: Mapping[str, str]
    """Detector id to the tenant whose identifiers it finds."""


def added_detectors(document: OutputPolicyDocument) -> Added:
    """The detectors that a document adds: its own, those for phrases, and one for each pattern of an identifier."""
    specs = [msgspec.convert(entry.model_dump(by_alias=True), DetectorSpec) for entry in document.detectors]
    for klass, phrases in document.phrases.items():
        specs += _phrase_detectors(klass, phrases)
    owners: dict[str, str] = {}
    for tenant, patterns in document.tenants.identifiers.items():
        for pattern in patterns:
            name = f"{TENANT_PREFIX}{len(owners)}"
            owners[name] = tenant
            specs.append(DetectorSpec(id=name, klass=FOREIGN_TENANT, pattern=pattern))
    return Added(tuple(specs), owners)


def _phrase_detectors(klass: str, phrases: Sequence[str]) -> Iterator[DetectorSpec]:
    """Detectors for phrases: whole words, in any case, with any spaces between them. Phrases share a pattern."""
    parts = [_words(phrase) for phrase in phrases]
    start = length = 0
    for index, part in enumerate([*parts, ""]):
        if index == len(parts) or (index > start and length + len(part) + 1 > PHRASES_CHARS_MAX):
            pattern = rf"(?i)(?:{'|'.join(parts[start:index])})"
            yield DetectorSpec(id=f"{PHRASE_PREFIX}{klass[:40]}-{start}", klass=klass, pattern=pattern)
            start, length = index, 0
        length += len(part) + 1


def _words(phrase: str) -> str:
    """A phrase as a pattern. RE2 knows word boundaries only in ASCII, so they are used only there."""
    words = phrase.split()
    first, last = (r"\b" if letter.isascii() and letter.isalnum() else "" for letter in (words[0][0], words[-1][-1]))
    return first + r"\s+".join(re2.escape(word) for word in words) + last
