"""Decide which parts of an output may be returned to the agent. Pure.

A tool may return more than its reader should see, such as a card number or an internal note. Review removes the
fields that the rule names, scans the rest, and applies the rule's action to each finding.

    >>> from sluicegate.policies.documents.output import OutputPolicyDocument
    >>> policy = OutputPolicy(OutputPolicyDocument.model_validate({"default": {"remove": ["cost"]}}))
    >>> output = b'{"reply": "We charged 4111 1111 1111 1111.", "cost": 12}'
    >>> result = review(output, topic="job.support.reply", audience="customer", tenant=None, policy=policy)
    >>> result.decision, result.document
    ('REDACT', b'{"reply":"We charged [REDACTED]."}')

The strictest action wins: a single finding whose action is `quarantine` holds the whole output for a person. A
redacted document is scanned again until it has no findings. If that does not succeed, or if anything else goes wrong,
the output is quarantined. A failed review never releases anything.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from sluicegate.policies.documents.output import FOREIGN_TENANT, AudienceKind
from sluicegate.policies.output.binary import detect_media_type
from sluicegate.policies.output.customers import FOREIGN_CUSTOMER, Customer, find_foreign_records
from sluicegate.policies.output.known_values import is_known_value
from sluicegate.policies.output.marks import list_contexts
from sluicegate.policies.output.policy import CompiledRule, OutputPolicy
from sluicegate.policies.output.redaction import HELD, REDACTED, REMOVED, REPLACED, EditableDocument, Span
from sluicegate.policies.output.scan import Finding, scan
from sluicegate.policies.output.unnamed_passwords import build_word_cache
from sluicegate.policies.parsing.json_paths import ROOT, JsonPath, format_json_path, iter_strings, normalize_key
from sluicegate.policies.parsing.work import spend_on_json
from sluicegate.schemas.errors import BadPayload
from sluicegate.schemas.paths import read_path
from sluicegate.schemas.payload import parse_strict
from sluicegate.schemas.records import RedactionDetail, SafetyDecision, TextFinding
from sluicegate.schemas.text_fields import FIELD_NAME, Field, locate_texts

FIELDS_MAX: Final = 1_000
"""How many fields may be redacted; an output with more is quarantined."""
PASSES_MAX: Final = 6
"""How often a document is scanned, because removing one part may reveal another."""
REASON_CHARS_MAX: Final = 1_000
DEFAULT_TENANT: Final = "default"
TENANT_KEY: Final = "tenant-key"
"""The detector that reads `tenants.keys`."""
UNREAD: Final = "unread"
"""The rule that holds an output or a payload that could not be read."""
UNREAD_CLASS: Final = "unread content"
"""No policy can define this class, because its name has a space."""
UNSCANNED: Final = "unscanned"
"""The class of the finding that stands for a scanner which has not answered."""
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
    ``mark_contexts`` identify the redaction marks that review inserted; see `marks`. In observe mode the decision is
    ALLOW, and ``observed`` is the review that would have applied.
    """

    decision: SafetyDecision
    rule: str
    details: tuple[RedactionDetail, ...] = ()
    document: bytes | None = None
    redacted: bytes | None = None
    redacted_details: tuple[RedactionDetail, ...] = ()
    classes: tuple[str, ...] = ()
    reason: str = ""
    mark_contexts: tuple[int, ...] = ()
    observed: Review | None = None


_UNREAD_REASON: Final = "Output review could not read this output, so nothing in it is redacted"
UNREAD_REVIEW: Final = Review(
    decision="QUARANTINE",
    rule=UNREAD,
    details=(RedactionDetail(field=ROOT, reason=_UNREAD_REASON, action=HELD),),
    classes=(UNREAD_CLASS,),
    reason=_UNREAD_REASON,
)
"""Takes the place of a review that could not be made. Its class stays, even if a breach replaces its rule."""


class Background(msgspec.Struct, frozen=True):
    """What a review knows besides the output and its rule.

    ``contacts`` are the company's own contact details, which are no findings. ``scanned`` has what scanners have found.
    A record whose ``customer_keys`` name anybody but ``customer`` holds the output.
    """

    contacts: Sequence[str] = ()
    scanned: Sequence[TextFinding] = ()
    customer_keys: Sequence[str] = ()
    customer: Customer = Customer()


NO_BACKGROUND: Final = Background()


class _Unreviewable(Exception):
    """The output cannot be scanned, so nothing of it is returned. The text is the reason."""


class _FieldAction(msgspec.Struct):
    """What to do with one field, and why."""

    removed: bool = False
    # These dictionaries are sets that keep their order.
    reasons: dict[str, None] = {}
    hold_reasons: dict[str, None] = {}


def review(
    content: bytes,
    *,
    topic: str,
    audience: AudienceKind,
    tenant: str | None,
    policy: OutputPolicy,
    is_quotation: bool = False,
    background: Background = NO_BACKGROUND,
) -> Review:
    """Review an output, given as the JSON that a worker returned.

    ``tenant`` is the tenant of the job. Identifiers of other tenants are findings. With None or `default` there is only
    one tenant, and it has no name: keys that name a tenant are ignored, and every identifier of a tenant is foreign.
    The audience `agent` keeps the tokens for its next call (see `call_tokens`), unless ``is_quotation`` says that the
    content will be shown to people or stored.
    Never raises because of ``content``: a failed review gives a quarantine.
    """
    keeps_call_tokens = audience == "agent" and not is_quotation
    return _review_by_rule(content, policy.find_rule(topic, audience), tenant, policy, keeps_call_tokens, background)


def only_observe(enforced: Review, content: bytes) -> Review:
    """Return the review in observe mode, which releases the content unchanged and records the ``enforced`` review."""
    return Review(decision="ALLOW", rule=enforced.rule, document=content, classes=enforced.classes, observed=enforced)


def review_step_output(
    content: bytes, *, topic: str, tenant: str | None, policy: OutputPolicy, background: Background = NO_BACKGROUND
) -> Review:
    """Review an output that only the later steps of a workflow read. It is allowed or held, but never redacted.

    The arguments are those of `review`. Like a model, a step keeps the tokens that its next call needs.
    """
    return _review_by_rule(
        content, policy.find_step_rule(topic), tenant, policy, keeps_call_tokens=True, background=background
    )


def _review_by_rule(
    content: bytes,
    rule: CompiledRule,
    tenant: str | None,
    policy: OutputPolicy,
    keeps_call_tokens: bool,
    background: Background,
) -> Review:
    if background.scanned or background.customer_keys:
        actions = {**{finding.kind: rule.default_action for finding in background.scanned}, **rule.actions}
        rule = msgspec.structs.replace(
            rule, actions={**actions, FOREIGN_CUSTOMER: "quarantine", UNSCANNED: "quarantine"}
        )
    if tenant == DEFAULT_TENANT:
        tenant = None
    try:
        return _OutputReviewer(content, rule, tenant, policy, keeps_call_tokens, background).review()
    except _Unreviewable as unreviewable:
        return _build_quarantine(rule, str(unreviewable))
    except MemoryError:
        raise  # this depends on the machine, so `verify` could not repeat a review that names it
    except Exception as error:  # noqa: BLE001  # a bug must not release anything; its text may quote the output
        return _build_quarantine(rule, f"Review failed: {type(error).__name__}")


def _build_quarantine(rule: CompiledRule, reason: str) -> Review:
    details = (RedactionDetail(field=ROOT, reason=reason, action=HELD),)
    return Review(decision="QUARANTINE", rule=rule.id, details=details, reason=reason)


def has_removed_field(document: Any, rule: CompiledRule) -> bool:
    """Return whether a parsed document has a field that a rule lists under `remove`, or is too deep to tell."""
    walker = _KeyWalker(rule, frozenset(), "")
    try:
        walker.visit(document, (), rule.limits.depth_max)
    except _Unreviewable:
        return True
    return bool(walker.removals) or any(
        path for keys, _ in rule.paths for path in _resolve_key_path(document, (), keys)
    )


def find_phrase_tags(document: Any, policy: OutputPolicy) -> frozenset[str]:
    """Return the phrase classes found in a parsed document; they count as risk tags of an intent.

    If the document cannot be scanned completely, all phrase classes are returned.
    """
    result = scan(document, policy.phrase_detectors)
    if result.exceeded is not None:
        return policy.phrase_classes
    return frozenset(finding.klass for finding in result.findings) & policy.phrase_classes


class _OutputReviewer:
    """The review of one output."""

    def __init__(
        self,
        content: bytes,
        rule: CompiledRule,
        tenant: str | None,
        policy: OutputPolicy,
        keeps_call_tokens: bool,
        background: Background,
    ) -> None:
        self.background = background
        self.content = content
        self.rule = rule
        self.tenant = tenant
        self.policy = policy
        self.keeps_call_tokens = keeps_call_tokens
        self.fields: dict[JsonPath, _FieldAction] = {}
        self.words = build_word_cache()
        self.classes: set[str] = set()
        self.sensitive_keys: set[JsonPath] = set()
        """The keys that contain a finding, even an allowed one. Details omit these keys, because details are stored
        unencrypted and forever.
        """

    def review(self) -> Review:
        """Run the review. Raises `_Unreviewable`."""
        original = self._parse(self.content)
        editable: EditableDocument | None = None  # created at the first edit, because most outputs need none
        walker = self._walk_keys(original)
        for path, reason in walker.removals:
            editable = editable or EditableDocument(self.content)
            editable.remove(path)
            field = self._get_field_action(path)
            field.removed = True
            field.reasons[reason] = None
        for path, type_pattern in self._find_quarantined_parts(original):
            editable = editable or EditableDocument(self.content)
            self._get_field_action(path).hold_reasons[f"A part of type {type_pattern}"] = None
            editable.replace(path, None)
        # These findings are about the original document, so they count only in the first pass.
        first_findings = [
            finding
            for finding in (*walker.foreign_tenant_findings, *self._find_from_background(original))
            if finding.path not in self.fields and not self._is_inside_removed(finding.path)
        ]
        for _ in range(PASSES_MAX):
            document = original if editable is None else editable.document
            violations = self._find_violations(document, first_findings)
            if not violations:
                break
            editable = editable or EditableDocument(self.content)
            # Inner fields come first, because a foreign record is replaced with all that is in it.
            for path in sorted(violations, key=len, reverse=True):
                self._redact_field(editable, path, violations[path])
            first_findings = []
        else:
            raise _Unreviewable(NOT_CLEAN)
        if editable is None:
            contexts = list_contexts(original, original) if REDACTED.encode() in self.content else ()
            return msgspec.structs.replace(self._build_review((), self.content), mark_contexts=contexts)
        redacted_json = editable.to_json()
        # A removed list entry was scanned as an empty one. Scan the document once more as it will be returned.
        reparsed = self._parse(redacted_json)
        walker = self._walk_keys(reparsed)
        if walker.removals or self._find_violations(reparsed, walker.foreign_tenant_findings):
            raise _Unreviewable(NOT_CLEAN)
        outcome = self._build_review(self._list_fields(original), redacted_json)
        return msgspec.structs.replace(outcome, mark_contexts=list_contexts(original, reparsed))

    def _find_from_background(self, document: Any) -> Iterator[Finding]:
        """Yield the records of other customers, and the findings of scanners."""
        background = self.background
        if background.customer_keys:
            for path in find_foreign_records(document, background.customer_keys, background.customer):
                yield Finding(path, False, FOREIGN_CUSTOMER, FOREIGN_CUSTOMER, None, None)
        texts = locate_texts([Field((), document)]) if background.scanned else {}
        for found in background.scanned:
            if (text := texts.get(found.field)) is not None:
                is_inside = found.end is not None and found.end <= len(text.value)
                span = (found.start, found.end) if is_inside else (None, None)
                yield Finding(text.steps, False, found.scanner, found.kind, *span)
                continue
            self.classes.add(found.kind)
            if self.rule.get_action(found.kind) != "allow":  # it names no text, so nothing can be redacted
                reason = f"{self.policy.get_reason(found.kind)} ({found.scanner})"
                self.rule = msgspec.structs.replace(self.rule, quarantine=self.rule.quarantine or reason)

    def _is_contact(self, document: Any, finding: Finding) -> bool:
        """Return whether a finding is merely one of the company's own contact details."""
        text = read_path(document, finding.path) if self.background.contacts and not finding.in_key else None
        return isinstance(text, str) and is_known_value(
            finding.klass, text[finding.start : finding.end], self.background.contacts
        )

    def _find_quarantined_parts(self, document: Any) -> Iterator[tuple[JsonPath, str]]:
        """Yield the path of each binary part whose media type the rule quarantines, and the pattern that matched."""
        if not self.rule.quarantine_types:
            return
        for path, text in iter_strings(document):
            media_type = detect_media_type(text)
            if not media_type:
                continue
            for glob in self.rule.quarantine_types:
                if glob.matches(media_type):
                    yield path, glob.pattern
                    break

    def _parse(self, content: bytes) -> Any:
        """Parse the output or its redacted form. Raises `_Unreviewable` if it is not JSON or exceeds a limit."""
        limits = self.rule.limits
        if len(content) > limits.bytes_max:
            raise _Unreviewable(f"Larger than {limits.bytes_max} bytes")
        spend_on_json(content)
        try:
            document = parse_strict(content)
        except BadPayload as problem:
            is_too_deep = str(problem).startswith("nested deeper")
            raise _Unreviewable(f"Nested deeper than {limits.depth_max}" if is_too_deep else NOT_JSON) from None
        kind = _TYPES[type(document)]
        is_original = content is self.content  # redaction may change the type, for example from a number to a string
        if is_original and kind not in limits.types:
            raise _Unreviewable(f"JSON of type {kind} where {' or '.join(limits.types)} is expected")
        return document

    def _walk_keys(self, document: Any) -> _KeyWalker:
        """Find removals and foreign tenants from the keys alone. Raises `_Unreviewable` if nested too deeply."""
        tenant_keys = self.policy.tenant_keys if self.tenant else frozenset()
        walker = _KeyWalker(self.rule, tenant_keys, self.tenant or "")
        walker.visit(document, (), self.rule.limits.depth_max)
        for keys, reason in self.rule.paths:
            walker.removals += [(path, reason) for path in _resolve_key_path(document, (), keys)]
        return walker

    # --- scanning

    def _find_violations(self, document: Any, further: list[Finding]) -> dict[JsonPath, list[Finding]]:
        """Return the findings that are not allowed, by path. Raises `_Unreviewable` if the scan hits a limit."""
        allowed = frozenset(klass for klass, action in self.rule.actions.items() if action == "allow")
        result = scan(
            document,
            self.policy.detectors,
            tenant=self.tenant,
            allowed=allowed - {FOREIGN_TENANT},
            keeps_call_tokens=self.keeps_call_tokens,
            words=self.words,
        )
        if result.exceeded is not None:
            raise _Unreviewable(f"Cannot be scanned: {result.exceeded}")
        violations: dict[JsonPath, list[Finding]] = {}
        for finding in (*result.findings, *further):
            if self.tenant is not None and self.policy.owners.get(finding.detector) == self.tenant:
                continue  # an identifier of the job's own tenant
            if self._is_contact(document, finding):
                continue
            self.classes.add(finding.klass)
            if finding.in_key:
                self.sensitive_keys.add(finding.path)
            if self.rule.get_action(finding.klass) != "allow":
                violations.setdefault(finding.path, []).append(finding)
        return violations

    # --- redacting

    def _get_field_action(self, path: JsonPath) -> _FieldAction:
        field = self.fields.get(path)
        if field is None:
            if len(self.fields) >= FIELDS_MAX:
                raise _Unreviewable(f"More than {FIELDS_MAX} fields to redact")
            field = self.fields[path] = _FieldAction()
        return field

    def _redact_field(self, editable: EditableDocument, path: JsonPath, findings: list[Finding]) -> None:
        """Redact or remove the findings in one field, and record the reasons."""
        field = self._get_field_action(path)
        spans: list[Span] = []
        replaces_whole_value = False
        for finding in findings:
            action = self.rule.get_action(finding.klass)
            reason = self.policy.get_reason(finding.klass)
            if action == "quarantine":
                field.hold_reasons[reason] = None
            else:
                field.reasons[reason] = None
            field.removed |= finding.in_key or action == "remove"
            if finding.in_key:
                continue
            if finding.start is None or finding.end is None:
                replaces_whole_value = True
            else:
                spans.append((finding.start, finding.end))
        if field.removed:
            editable.remove(path)
        else:
            editable.replace(path, None if replaces_whole_value else spans)

    # --- reporting

    def _list_fields(self, original: Any) -> list[tuple[JsonPath, str, _FieldAction]]:
        """Return the fields in the order of the original document, each with its path as it is reported."""
        key_positions_by_object: dict[int, dict[str, int]] = {}

        def rank(path: JsonPath) -> tuple[int, ...]:
            """Return the position of each step of the path among its siblings."""
            node: Any = original
            ranks: list[int] = []
            for step in path:
                if isinstance(step, str):
                    key_positions = key_positions_by_object.setdefault(id(node), {})
                    if not key_positions:
                        key_positions.update({key: number for number, key in enumerate(node)})
                    ranks.append(key_positions[step])
                else:
                    ranks.append(step)
                node = node[step]
            return tuple(ranks)

        by_ranks = sorted((rank(path), path) for path in self.fields)
        return [(path, self._format_path(path, ranks), self.fields[path]) for ranks, path in by_ranks]

    def _build_review(self, fields: Sequence[tuple[JsonPath, str, _FieldAction]], content: bytes) -> Review:
        """Build the result from the edited fields, as `_list_fields` returns them, and the JSON after those edits."""
        held = [
            RedactionDetail(field=shown, reason="; ".join(field.hold_reasons), action=HELD)
            for _, shown, field in fields
            if field.hold_reasons
        ]
        if self.rule.quarantine is not None:
            held.insert(0, RedactionDetail(field=ROOT, reason=self.rule.quarantine, action=HELD))
        details = tuple(
            RedactionDetail(
                field=shown,
                reason="; ".join({**field.reasons, **field.hold_reasons}),
                action=REMOVED if field.removed else REPLACED,
            )
            for path, shown, field in fields
            if not self._is_inside_removed(path)
        )
        decision: SafetyDecision
        if held:
            decision = "QUARANTINE"
        elif details:
            decision = "REDACT"
        else:
            decision = "ALLOW"
        reported = tuple(held) or details
        distinct_reasons = dict.fromkeys(reason for detail in reported for reason in detail.reason.split("; "))
        return Review(
            decision=decision,
            rule=self.rule.id,
            details=reported,
            document=None if held else content,
            redacted=content,
            redacted_details=details,
            classes=tuple(sorted(self.classes)),
            reason="; ".join(distinct_reasons)[:REASON_CHARS_MAX],
        )

    def _is_inside_removed(self, path: JsonPath) -> bool:
        """Check whether a field that contains this path has been removed."""
        for length in range(len(path)):
            ancestor = self.fields.get(path[:length])
            if ancestor is not None and ancestor.removed:
                return True
        return False

    def _format_path(self, path: JsonPath, ranks: Sequence[int]) -> str:
        """Format a path for the details of a review. ``ranks`` has the position of each step among its siblings.

        The path is logged unencrypted and forever. A key that contains a finding is therefore shown as `[REDACTED]`,
        and a key that may be data is shown by its position, such as `#3` for the third key.
        """
        steps = list(path)
        for index, step in enumerate(path):
            if path[: index + 1] in self.sensitive_keys:
                steps[index] = REDACTED
            elif isinstance(step, str) and not FIELD_NAME.fullmatch(step) and not self._is_named_by_rule(step):
                steps[index] = f"#{ranks[index] + 1}"
        return format_json_path(steps)

    def _is_named_by_rule(self, key: str) -> bool:
        normal = normalize_key(key)
        return normal in self.rule.names or any(normal in keys for keys, _ in self.rule.paths)


class _KeyWalker:
    """One walk over a document: finds names to remove, and values of tenant keys that name another tenant."""

    __slots__ = ("_depth_max", "_key_cache", "_names", "_tenant", "_tenant_keys", "foreign_tenant_findings", "removals")

    def __init__(self, rule: CompiledRule, tenant_keys: frozenset[str], tenant: str) -> None:
        self._depth_max = rule.limits.depth_max
        self._names = rule.names
        self._tenant_keys = tenant_keys
        self._tenant = tenant
        self._key_cache: dict[str, str | bool] = {}
        """For each key, the reason to remove it. If the key stays, a boolean that says whether it names a tenant."""
        self.removals: list[tuple[JsonPath, str]] = []
        self.foreign_tenant_findings: list[Finding] = []

    def visit(self, value: Any, path: JsonPath, levels_left: int) -> None:
        """Check a value and everything in it. Raises `_Unreviewable` when it is nested too deeply."""
        # This runs for every container, so it compares `__class__`, which is faster than `isinstance`.
        if levels_left < 2 and value and value.__class__ in (dict, list):
            raise _Unreviewable(f"Nested deeper than {self._depth_max}")
        if value.__class__ is list:
            for index, item in enumerate(value):
                if item.__class__ is dict or item.__class__ is list:
                    self.visit(item, (*path, index), levels_left - 1)
        elif value.__class__ is dict:
            key_cache = self._key_cache
            for key, item in value.items():
                treatment = key_cache.get(key)
                if treatment is None:
                    normalized = normalize_key(key)
                    removal_reason = self._names.get(normalized)
                    treatment = key_cache[key] = removal_reason or normalized in self._tenant_keys
                if treatment.__class__ is str:
                    self.removals.append(((*path, key), str(treatment)))
                    continue
                if item.__class__ is dict or item.__class__ is list:
                    self.visit(item, (*path, key), levels_left - 1)
                if treatment is True:  # the key names a tenant
                    self._check_tenant_value(item, (*path, key))

    def _check_tenant_value(self, value: Any, path: JsonPath) -> None:
        """Check the value of a key that names a tenant: a name, or a list of names."""
        if isinstance(value, list):
            for index, item in enumerate(value):
                self._check_tenant_value(item, (*path, index))
        elif value.__class__ in (str, int) and str(value) not in (self._tenant, REDACTED):
            self.foreign_tenant_findings.append(Finding(path, False, TENANT_KEY, FOREIGN_TENANT, None, None))


def _resolve_key_path(value: Any, path: JsonPath, keys: tuple[str, ...]) -> Iterator[JsonPath]:
    """Yield the full paths that a path of keys matches, descending through lists."""
    if not keys:
        yield path
    elif isinstance(value, dict):
        for key, item in value.items():
            if normalize_key(key) == keys[0]:
                yield from _resolve_key_path(item, (*path, key), keys[1:])
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from _resolve_key_path(item, (*path, index), keys)
