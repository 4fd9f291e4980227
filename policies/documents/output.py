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
RELATED_CLASSES: Final[Mapping[str, str]] = {
    "cvv": "card",
    "bank_account": "iban",
    "passport": "ssn",
    "national_id": "ssn",
    "birth_date": "phone",
    "address": "phone",
}
"""A rule that does not name one of these classes treats it like the related class."""
DATA_CLASSES: Final = ("credential", "card", "iban", "ssn", "email", "phone", "ip", *RELATED_CLASSES, FOREIGN_TENANT)
"""The classes that are redacted unless a rule says otherwise."""
PHRASE_CLASSES: Final = ("promise", "legal_threat", "vip")
"""The classes that are allowed unless a rule says otherwise, because they are not secret."""
MESSAGE_TAG: Final = "message_"
"""With a class of phrases, the risk tag of a job whose incoming message has such a phrase."""
REASONS: Final[Mapping[str, str]] = {
    "credential": "Credential detected",
    "card": "Payment data detected",
    "iban": "Payment data detected",
    "ssn": "PII detected",
    "email": "PII detected",
    "phone": "PII detected",
    "ip": "PII detected",
    "cvv": "Payment data detected",
    "bank_account": "Payment data detected",
    "passport": "PII detected",
    "national_id": "PII detected",
    "birth_date": "PII detected",
    "address": "PII detected",
    FOREIGN_TENANT: "Identifier of another tenant",
    "foreign_customer": "Record of another customer",
    "unscanned": "A scanner has not answered",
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
    """Patterns of the job topics that the rule applies to; by default all topics."""
    audience: Annotated[list[AudienceKind], Field(min_length=1)] | None = None
    """The audiences that the rule applies to; by default all. An action's audience is set in `actions.yaml`."""


class OutputLimits(StrictModel):
    """Limits for an output. An output that exceeds a limit is held for a person."""

    bytes_max: Annotated[int, Field(ge=1, le=BYTES_MAX)] | None = None
    """The largest size in bytes; by default 64 MiB."""
    depth_max: Annotated[int, Field(ge=1, le=DEPTH_MAX)] | None = None
    """The deepest nesting. The innermost value counts as one level."""
    types: Annotated[list[JsonTypeName], Field(min_length=1)] | None = None
    """The JSON types that the output may have at its top level. Write `"null"` in quotes."""


class OutputBody(StrictModel):
    """What a rule, or the default, does with an output."""

    remove: FieldNames | None = None
    """The fields to remove. Give a key to remove it wherever it occurs, or a path from the root such as `$.cost`."""
    detect: dict[ClassName, OutputActionKind] = {}
    """What to do with each class of findings: `allow` it, `redact` the text, `remove` the field, or `quarantine` the
    whole output. By default, data such as `credential` or `email` is redacted, and phrases are allowed. Unless
    they are listed, `cvv` is treated like `card`, `bank_account` like `iban`, `passport` and `national_id` like `ssn`,
    and `birth_date` and `address` like `phone`.
    """
    limits: OutputLimits = OutputLimits()
    """Limits for these outputs."""
    quarantine: Text | None = None
    """Holds every such output for a person, and gives this text as the reason."""
    quarantine_types: Annotated[list[MediaType], Field(min_length=1, max_length=NAMES_MAX)] | None = None
    """Holds an output that has a binary part of one of these media types, such as `application/pdf` or `image/*`."""


class OutputRule(OutputBody):
    """How the outputs of some job topics and audiences are reviewed."""

    id: RuleId | None = None
    """The rule's name, shown in results. Without an id, the rule is named by its position."""
    match: OutputMatch
    """The outputs that the rule applies to."""


class Tenants(StrictModel):
    """How to recognise the data of other tenants, which is reported as the class `foreign_tenant`."""

    keys: FieldNames | None = None
    """The keys in an output whose value is the name of a tenant."""
    patterns: Annotated[list[Text], Field(max_length=NAMES_MAX)] = []
    """Regular expressions with a group that captures the name of a tenant anywhere in a text."""
    identifiers: dict[Name, Annotated[list[Text], Field(min_length=1, max_length=NAMES_MAX)]] = {}
    """Maps the name of each tenant to regular expressions for its identifiers."""


class DetectorEntry(StrictModel):
    """A detector of your own, which searches outputs with a regular expression."""

    id: Annotated[str, Field(pattern=DETECTOR)]
    """The detector's name."""
    klass: Annotated[str, Field(pattern=CLASS, alias="class")]
    """The class of its findings, which `detect` refers to."""
    pattern: str
    """The regular expression, in RE2 syntax. If it has groups, the first group is the finding."""
    keywords: Annotated[list[Annotated[str, Field(pattern=KEYWORD)]], Field(max_length=KEYWORDS_MAX)] = []
    """Words of which at least one occurs in every match.

    They speed up the search. Without keywords, the pattern always runs.
    """
    validator: str | None = None
    """The name of a built-in check that a match must also pass, such as `card` or `iban`."""
    confidence: Literal["low", "medium", "high"] = "medium"
    """How reliable the detector is. For your own detectors, the value does not change the review."""
    exclude_group_equal: str | None = None
    """A match is not a finding if its first group equals this text, ignoring case."""


class OutputPolicyDocument(StrictModel):
    """What output review removes from a job's output, or holds, before the agent receives it."""

    version: Version | None = None
    """A label for this version of the file. If all files share it, it names the published snapshot."""
    rules: Annotated[list[OutputRule], Field(max_length=RULES_MAX)] = []
    """The rules. The first rule that matches the job's topic and audience applies."""
    default: OutputBody | None = None
    """What to do if no rule matches. Without this key, such an output is held for a person."""
    limits: OutputLimits = OutputLimits()
    """Limits for all outputs. A rule can set its own limits."""
    detectors: list[DetectorEntry] = []
    """Your own detectors, in addition to the built-in detectors."""
    phrases: dict[ClassName, Phrases] = {}
    """Maps a class to phrases that are found in addition to the built-in phrases.

    They match as whole words, ignoring case.
    """
    tenants: Tenants = Tenants()
    """How to recognise the data of other tenants."""
    reasons: dict[FieldName, Text] = {}
    """Maps a class or an entry of `remove` to the reason that the result shows for the removal."""


def parse_removal_path(text: str) -> tuple[str, ...] | None:
    """Return the keys of a path in `remove`, in the form of ``normalize_key``; None for a name or an invalid path.

    A path cannot name a list entry, because removing one entry would move the others.
    """
    steps = None if is_bare_key(text) else parse_json_path(text)
    if steps is None:
        return None
    keys = [normalize_key(step) for step in steps if isinstance(step, str)]
    return tuple(keys) if len(keys) == len(steps) else None
