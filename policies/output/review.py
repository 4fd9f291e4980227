"""Decide what of an output may be returned: rules for paths first, then findings of the detectors. Pure.

The strictest action wins: one finding to quarantine holds the whole output. A redacted document is scanned again until
it has no findings. If that does not succeed, the output is quarantined: a failed review never releases anything.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec

from sluicegate.policies.documents.output import FOREIGN_TENANT, AudienceWord
from sluicegate.policies.output.binary import media_type_of
from sluicegate.policies.output.marks import list_contexts
from sluicegate.policies.output.policy import CompiledRule, OutputPolicy
from sluicegate.policies.output.redaction import HELD, REDACTED, REMOVED, REPLACED, Span, Working
from sluicegate.policies.output.scan import Finding, scan
from sluicegate.policies.parsing.places import ROOT, Place, place_text, plain_key, strings_in
from sluicegate.schemas.errors import BadPayload
from sluicegate.schemas.payload import parse_strict
from sluicegate.schemas.records import RedactionDetail, SafetyWord

FIELDS_MAX: Final = 1_000
"""How many fields may be redacted; an output with more is quarantined."""
PASSES_MAX: Final = 6
"""How often a document is scanned, because removing one part may reveal another."""
REASON_CHARS_MAX: Final = 1_000
DEFAULT_TENANT: Final = "default"
TENANT_KEY: Final = "tenant-key"
"""The detector that reads `tenants.keys`."""
NOT_JSON: Final = "Not JSON"
NOT_CLEAN: Final = "The redacted output still has findings"
_TYPES: Final[Mapping[type, str]] = {
    dict: "object",
    list: "array",
    str: "string",
    bool: "boolean",
    int: "number",
    float: "number",
    type(None): "null",
}


class Review(msgspec.Struct, frozen=True):
    """The result of the review of one output.

    ``document`` is the JSON that may be returned: the original bytes for ALLOW, None for QUARANTINE. ``redacted`` is
    the document that a person may release after a quarantine, with ``redacted_details``; None when no clean document
    could be made. ``classes`` lists all findings, including allowed ones. ``reason`` has no content of the output.
    ``mark_contexts`` say which marks in the document are ours; see `marks`. In observe mode the decision is
    ALLOW, and ``observed`` is the review that would have applied.
    """

    decision: SafetyWord
    rule: str
    details: tuple[RedactionDetail, ...] = ()
    document: bytes | None = None
    redacted: bytes | None = None
    redacted_details: tuple[RedactionDetail, ...] = ()
    classes: tuple[str, ...] = ()
    reason: str = ""
    mark_contexts: tuple[int, ...] = ()
    observed: Review | None = None


class _Held(Exception):
    """The output cannot be scanned, so nothing of it is returned. The text is the reason."""


class _Field(msgspec.Struct):
    """What to do with one field, and why."""

    removed: bool = False
    reasons: dict[str, None] = {}
    held: dict[str, None] = {}


def review(content: bytes, *, topic: str, audience: AudienceWord, tenant: str | None, policy: OutputPolicy) -> Review:
    """Review an output, given as the JSON that a worker returned.

    ``tenant`` is the tenant of the job. Identifiers of other tenants are findings. With None or `default` there is only
    one tenant, and it has no name: keys that name a tenant are ignored, and every identifier of a tenant is foreign.
    Never raises because of ``content``: a failed review gives a quarantine.
    """
    rule = policy.rule(topic, audience)
    try:
        return _Reviewing(content, rule, None if tenant == DEFAULT_TENANT else tenant, policy).review()
    except _Held as held:
        return _quarantined(rule, str(held))
    except Exception as error:  # noqa: BLE001  # a fault of ours must not let anything through; its text may quote the output
        return _quarantined(rule, f"Review failed: {type(error).__name__}")


def _quarantined(rule: CompiledRule, reason: str) -> Review:
    details = (RedactionDetail(field=ROOT, reason=reason, action=HELD),)
    return Review(decision="QUARANTINE", rule=rule.id, details=details, reason=reason)


def tags_of_phrases(document: Any, policy: OutputPolicy) -> frozenset[str]:
    """The phrase classes in a parsed document, which are judged as risk tags of an intent.

    If the document cannot be scanned completely, all phrase classes are returned.
    """
    found = scan(document, policy.phrase_detectors)
    if found.exceeded is not None:
        return policy.phrase_classes
    return frozenset(each.klass for each in found.findings) & policy.phrase_classes


class _Reviewing:
    """The review of one output."""

    def __init__(self, content: bytes, rule: CompiledRule, tenant: str | None, policy: OutputPolicy) -> None:
        self.content = content
        self.rule = rule
        self.tenant = tenant
        self.policy = policy
        self.fields: dict[Place, _Field] = {}
        self.classes: set[str] = set()
        self.telling_keys: set[Place] = set()
        """The keys with findings, whatever a rule does with them. Details are stored unencrypted for ever, so they omit
        these.
        """

    def review(self) -> Review:
        """The result. Raises _Held."""
        original = self._parsed(self.content)
        working: Working | None = None
        walked = self._walked(original)
        for place, reason in walked.removals:
            working = working or Working(self.content)
            working.remove(place)
            field = self._field(place)
            field.removed = True
            field.reasons[reason] = None
        for place, text in strings_in(original) if self.rule.quarantine_types else ():
            media_type = media_type_of(text)
            if held := next(
                (each for each in self.rule.quarantine_types if media_type and each.matches(media_type)), None
            ):
                working = working or Working(self.content)
                self._field(place).held[f"A part of type {held.pattern}"] = None
                working.replace(place, None)
        foreign = [
            finding
            for finding in walked.foreign
            if finding.path not in self.fields and not self._is_inside_removed(finding.path)
        ]
        for _ in range(PASSES_MAX):
            acting = self._acting(original if working is None else working.document, foreign)
            if not acting:
                break
            working = working or Working(self.content)
            for place, findings in acting.items():
                self._take_out(working, place, findings)
            foreign = []
        else:
            raise _Held(NOT_CLEAN)
        if working is None:
            contexts = list_contexts(original, original) if REDACTED.encode() in self.content else ()
            return msgspec.structs.replace(self._outcome((), self.content), mark_contexts=contexts)
        written = working.written()
        # A removed list entry was scanned as an empty one. Scan the document once more as it will be returned.
        again = self._parsed(written)
        walked = self._walked(again)
        if walked.removals or self._acting(again, walked.foreign):
            raise _Held(NOT_CLEAN)
        outcome = self._outcome(self._in_order(original), written)
        return msgspec.structs.replace(outcome, mark_contexts=list_contexts(original, again))

    def _parsed(self, content: bytes) -> Any:
        limits = self.rule.limits
        if len(content) > limits.bytes_max:
            raise _Held(f"Larger than {limits.bytes_max} bytes")
        try:
            document = parse_strict(content)
        except BadPayload as problem:
            deep = str(problem).startswith("nested deeper")
            raise _Held(f"Nested deeper than {limits.depth_max}" if deep else NOT_JSON) from None
        kind = _TYPES[type(document)]
        if kind not in limits.types and content is self.content:
            raise _Held(f"JSON of type {kind} where {' or '.join(limits.types)} is expected")
        return document

    def _walked(self, document: Any) -> _Walk:
        """What the keys alone decide. Raises _Held when the document is nested too deeply."""
        walk = _Walk(self.rule, self.policy.tenant_keys if self.tenant else frozenset(), self.tenant or "")
        walk.look(document, (), self.rule.limits.depth_max)
        for keys, reason in self.rule.paths:
            walk.removals += [(place, reason) for place in _led_to(document, (), keys)]
        return walk

    # --- finding

    def _acting(self, document: Any, foreign: list[Finding]) -> dict[Place, list[Finding]]:
        """The findings that must not stay, by place. Raises _Held when the document cannot be scanned."""
        allowed = frozenset(klass for klass, action in self.rule.actions.items() if action == "allow")
        found = scan(document, self.policy.detectors, tenant=self.tenant, allowed=allowed - {FOREIGN_TENANT})
        if found.exceeded is not None:
            raise _Held(f"Cannot be scanned: {found.exceeded}")
        acting: dict[Place, list[Finding]] = {}
        for finding in (*found.findings, *foreign):
            if self.tenant is not None and self.policy.owners.get(finding.detector) == self.tenant:
                continue
            self.classes.add(finding.klass)
            if finding.in_key:
                self.telling_keys.add(finding.path)
            if self.rule.action(finding.klass) != "allow":
                acting.setdefault(finding.path, []).append(finding)
        return acting

    # --- taking out

    def _field(self, place: Place) -> _Field:
        field = self.fields.get(place)
        if field is None:
            if len(self.fields) >= FIELDS_MAX:
                raise _Held(f"More than {FIELDS_MAX} fields to redact")
            field = self.fields[place] = _Field()
        return field

    def _take_out(self, working: Working, place: Place, findings: list[Finding]) -> None:
        """Remove the findings in one field, and keep the reason."""
        field = self._field(place)
        spans: list[Span] = []
        whole = False
        for finding in findings:
            action = self.rule.action(finding.klass)
            reason = self.policy.reason(finding.klass)
            (field.held if action == "quarantine" else field.reasons)[reason] = None
            field.removed |= finding.in_key or action == "remove"
            if finding.in_key:
                continue
            if finding.start is None or finding.end is None:
                whole = True
            else:
                spans.append((finding.start, finding.end))
        if field.removed:
            working.remove(place)
        else:
            working.replace(place, None if whole else spans)

    # --- saying so

    def _in_order(self, original: Any) -> tuple[tuple[Place, _Field], ...]:
        """The fields in the order of the original document."""
        indexes: dict[int, dict[str, int]] = {}

        def rank(entry: tuple[Place, _Field]) -> tuple[int, ...]:
            here: Any = original
            ranks: list[int] = []
            for step in entry[0]:
                if isinstance(step, str):
                    known = indexes.setdefault(id(here), {})
                    if not known:
                        known.update({key: number for number, key in enumerate(here)})
                    ranks.append(known[step])
                else:
                    ranks.append(step)
                here = here[step]
            return tuple(ranks)

        return tuple(sorted(self.fields.items(), key=rank))

    def _outcome(self, fields: tuple[tuple[Place, _Field], ...], written: bytes) -> Review:
        held = [
            RedactionDetail(field=self._text(place), reason="; ".join(field.held), action=HELD)
            for place, field in fields
            if field.held
        ]
        if self.rule.quarantine is not None:
            held.insert(0, RedactionDetail(field=ROOT, reason=self.rule.quarantine, action=HELD))
        details = tuple(
            RedactionDetail(
                field=self._text(place),
                reason="; ".join({**field.reasons, **field.held}),
                action=REMOVED if field.removed else REPLACED,
            )
            for place, field in fields
            if not self._is_inside_removed(place)
        )
        decision: SafetyWord = "QUARANTINE" if held else "REDACT" if details else "ALLOW"
        said = tuple(held) or details
        reasons = "; ".join(dict.fromkeys(each for detail in said for each in detail.reason.split("; ")))
        return Review(
            decision=decision,
            rule=self.rule.id,
            details=said,
            document=None if held else written,
            redacted=written,
            redacted_details=details,
            classes=tuple(sorted(self.classes)),
            reason=reasons[:REASON_CHARS_MAX],
        )

    def _is_inside_removed(self, place: Place) -> bool:
        return any(
            (above := self.fields.get(place[:length])) is not None and above.removed for length in range(len(place))
        )

    def _text(self, place: Place) -> str:
        """The text of a place, without keys that must not be shown."""
        steps = list(place)
        for length in range(1, len(place) + 1):
            if place[:length] in self.telling_keys:
                steps[length - 1] = REDACTED
        return place_text(steps)


class _Walk:
    """One walk over a document: finds names to remove, and values of tenant keys that name another tenant."""

    __slots__ = ("_depth_max", "_known", "_names", "_tenant", "_tenant_keys", "foreign", "removals")

    def __init__(self, rule: CompiledRule, tenant_keys: frozenset[str], tenant: str) -> None:
        self._depth_max = rule.limits.depth_max
        self._names = rule.names
        self._tenant_keys = tenant_keys
        self._tenant = tenant
        self._known: dict[str, str | bool] = {}
        """For each key: the reason to remove it, and whether it names a tenant."""
        self.removals: list[tuple[Place, str]] = []
        self.foreign: list[Finding] = []

    def look(self, value: Any, place: Place, levels: int) -> None:
        """Check a value and everything in it. Raises _Held when it is nested too deeply."""
        if levels < 2 and value and value.__class__ in (dict, list):
            raise _Held(f"Nested deeper than {self._depth_max}")
        if value.__class__ is list:
            for index, item in enumerate(value):
                if item.__class__ is dict or item.__class__ is list:
                    self.look(item, (*place, index), levels - 1)
        elif value.__class__ is dict:
            known = self._known
            for key, item in value.items():
                mark = known.get(key)
                if mark is None:
                    plain = plain_key(key)
                    mark = known[key] = self._names.get(plain) or plain in self._tenant_keys
                if mark.__class__ is str:
                    self.removals.append(((*place, key), str(mark)))
                    continue
                if item.__class__ is dict or item.__class__ is list:
                    self.look(item, (*place, key), levels - 1)
                if mark:
                    self._named(item, (*place, key))

    def _named(self, value: Any, place: Place) -> None:
        """Check the value of a key that names a tenant: a name, or a list of names."""
        if isinstance(value, list):
            for index, item in enumerate(value):
                self._named(item, (*place, index))
        elif value.__class__ in (str, int) and str(value) not in (self._tenant, REDACTED):
            self.foreign.append(Finding(place, False, TENANT_KEY, FOREIGN_TENANT, None, None))


def _led_to(value: Any, place: Place, keys: tuple[str, ...]) -> Iterator[Place]:
    """The places to which a path of keys leads, through lists."""
    if not keys:
        yield place
    elif isinstance(value, dict):
        for key, item in value.items():
            if plain_key(key) == keys[0]:
                yield from _led_to(item, (*place, key), keys[1:])
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from _led_to(item, (*place, index), keys)
