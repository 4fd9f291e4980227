"""The model of `output-policy.yaml`, which says what parts of a job's output may be returned, by topic and audience.

`sluicegate.policies.output.faults` has further checks of this file, and `sluicegate.policies.output.policy` compiles
it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Final, Literal, get_args

from pydantic import Field

from sluicegate.files.models import StrictModel
from sluicegate.files.names import CLASS, DETECTOR, FACT, KEYWORD, MEDIA_TYPE
from sluicegate.policies.parsing.fields import Name, Patterns, RuleId, Text, Version
from sluicegate.policies.parsing.json_paths import is_bare_key, normalize_key, parse_json_path
from sluicegate.schemas.payload import DEPTH_MAX

AudienceKind = Literal["customer", "internal", "agent"]
OutputActionKind = Literal["allow", "redact", "remove", "quarantine"]
JsonTypeName = Literal["object", "array", "string", "number", "boolean", "null"]
AUDIENCES: Final[tuple[AudienceKind, ...]] = get_args(AudienceKind)
STRICTEST_AUDIENCE: Final[AudienceKind] = "customer"
"""The audience when none is known."""
FOREIGN_TENANT: Final = "foreign_tenant"
DATA_CLASSES: Final = ("credential", "card", "iban", "ssn", "email", "phone", "ip", FOREIGN_TENANT)
"""The classes that are redacted unless a rule says otherwise."""
PHRASE_CLASSES: Final = ("promise", "legal_threat", "vip")
"""The classes that are allowed unless a rule says otherwise, because they are not secret."""
REASONS: Final[Mapping[str, str]] = {
    "credential": "Credential detected",
    "card": "Payment data detected",
    "iban": "Payment data detected",
    "ssn": "PII detected",
    "email": "PII detected",
    "phone": "PII detected",
    "ip": "PII detected",
    FOREIGN_TENANT: "Identifier of another tenant",
    "promise": "Promise to a customer",
    "legal_threat": "Legal threat",
    "vip": "Important customer",
}
"""The reasons shown for removed findings; `reasons` can change them."""
NOT_FOR_CUSTOMERS: Final = "Internal-only data in customer-facing output"
NOT_FOR_READER: Final = "Not for this audience"

RULES_MAX: Final = 500
NAMES_MAX: Final = 500
"""How many names or paths one list may hold."""
KEYWORDS_MAX: Final = 64
PHRASES_MAX: Final = 500
"""How many phrases one class may have."""
PHRASE_CHARS_MAX: Final = 200
BYTES_MAX: Final = 64 * 1024 * 1024
"""The largest output that a document may allow, because no scan takes more. It is also the default."""
TENANT_PREFIX: Final = "tenant-identifier-"
PHRASE_PREFIX: Final = "phrases-"
"""The ids of the detectors for `tenants.identifiers` and for `phrases` begin with these."""

ClassName = Annotated[str, Field(pattern=FACT)]
MediaType = Annotated[str, Field(pattern=MEDIA_TYPE)]
FieldName = Annotated[str, Field(min_length=1, max_length=200)]
FieldNames = Annotated[list[FieldName], Field(min_length=1, max_length=NAMES_MAX)]
Phrases = Annotated[
    list[Annotated[str, Field(min_length=1, max_length=PHRASE_CHARS_MAX)]],
    Field(min_length=1, max_length=PHRASES_MAX),
]


class OutputMatch(StrictModel):
    """When a rule applies: all given fields must match."""

    topics: Patterns | None = None
    audience: Annotated[list[AudienceKind], Field(min_length=1)] | None = None


class OutputLimits(StrictModel):
    """Limits for an output. An output beyond them is quarantined."""

    bytes_max: Annotated[int, Field(ge=1, le=BYTES_MAX)] | None = None
    depth_max: Annotated[int, Field(ge=1, le=DEPTH_MAX)] | None = None
    types: Annotated[list[JsonTypeName], Field(min_length=1)] | None = None


class OutputBody(StrictModel):
    """What a rule, or the default, does with an output."""

    remove: FieldNames | None = None
    detect: dict[ClassName, OutputActionKind] = {}
    limits: OutputLimits = OutputLimits()
    quarantine: Text | None = None
    quarantine_types: Annotated[list[MediaType], Field(min_length=1, max_length=NAMES_MAX)] | None = None


class OutputRule(OutputBody):
    """One rule."""

    id: RuleId | None = None
    match: OutputMatch


class Tenants(StrictModel):
    """How to recognise other tenants.

    ``keys`` have the name of a tenant as their value. ``patterns`` match the name of a tenant in their group, anywhere
    in a text. ``identifiers`` are patterns for the identifiers of each tenant.
    """

    keys: FieldNames | None = None
    patterns: Annotated[list[Text], Field(max_length=NAMES_MAX)] = []
    identifiers: dict[Name, Annotated[list[Text], Field(min_length=1, max_length=NAMES_MAX)]] = {}


class DetectorEntry(StrictModel):
    """A detector: its pattern searches an output where one of its keywords occurs."""

    id: Annotated[str, Field(pattern=DETECTOR)]
    klass: Annotated[str, Field(pattern=CLASS, alias="class")]
    pattern: str
    keywords: Annotated[list[Annotated[str, Field(pattern=KEYWORD)]], Field(max_length=KEYWORDS_MAX)] = []
    validator: str | None = None
    confidence: Literal["low", "medium", "high"] = "medium"
    exclude_group_equal: str | None = None


class OutputPolicyDocument(StrictModel):
    """What may be returned, by topic and audience."""

    version: Version | None = None
    rules: Annotated[list[OutputRule], Field(max_length=RULES_MAX)] = []
    default: OutputBody | None = None
    limits: OutputLimits = OutputLimits()
    detectors: list[DetectorEntry] = []
    phrases: dict[ClassName, Phrases] = {}
    tenants: Tenants = Tenants()
    reasons: dict[FieldName, Text] = {}


def parse_removal_path(text: str) -> tuple[str, ...] | None:
    """Return the keys of a path in `remove`, in the form of ``normalize_key``; None for a name or an invalid path.

    A path cannot name a list entry, because removing one entry would move the others.
    """
    steps = None if is_bare_key(text) else parse_json_path(text)
    if steps is None:
        return None
    keys = [normalize_key(step) for step in steps if isinstance(step, str)]
    return tuple(keys) if len(keys) == len(steps) else None
