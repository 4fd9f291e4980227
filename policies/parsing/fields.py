"""The field types of policy documents: names, patterns, paths, public keys, and numbers with their ranges.

The models in `policies.documents` use these types, so a value is validated in the same way in every file. For example,
a field of type `Patterns` accepts `["job.support.*"]`, but neither `[]` nor `["job.?"]`.
"""

from __future__ import annotations

import base64
import binascii
from functools import partial
from typing import Annotated, Any, Final, Literal

from pydantic import AfterValidator, ConfigDict, Field

from sluicegate.files.models import InvalidValue, StrictModel
from sluicegate.files.names import AGENT, FACT, NAME, PERSON, POOL, RULE_ID, TAG, VERSION
from sluicegate.policies.parsing.patterns import find_pattern_problem
from sluicegate.policies.parsing.titles import STAKES_MAX, find_template_problem
from sluicegate.schemas.paths import check_path
from sluicegate.schemas.records import DecisionKind

DecisionName = Literal["allow", "allow_with_constraints", "require_approval", "deny"]
DECISIONS: Final[dict[str, DecisionKind]] = {
    "allow": "ALLOW",
    "allow_with_constraints": "ALLOW_WITH_CONSTRAINTS",
    "require_approval": "REQUIRE_APPROVAL",
    "deny": "DENY",
}
"""The decisions as written in documents, from least to most strict, mapped to their spelling in events."""

PUBLIC_KEY_BYTES: Final = 32


def _check_pattern(pattern: str) -> str:
    problem = find_pattern_problem(pattern)
    if problem is not None:
        raise InvalidValue(*problem)
    return pattern


def _check_path(path: str, *, many: bool = False) -> str:
    problem = check_path(path, many=many)
    if problem is not None:
        raise InvalidValue(*problem)
    return path


def _check_title(template: str) -> str:
    problem = find_template_problem(template)
    if problem is not None:
        raise InvalidValue(*problem)
    return template


def _check_public_key(text: str) -> str:
    try:
        length = len(base64.b64decode(text, validate=True))
    except (binascii.Error, ValueError):
        length = -1
    if length != PUBLIC_KEY_BYTES:
        fix = f"write the {PUBLIC_KEY_BYTES}-byte public key in base64"
        raise InvalidValue("this is not an Ed25519 public key", fix)
    return text


Name = Annotated[str, Field(pattern=NAME)]
AgentId = Annotated[str, Field(pattern=AGENT)]
PersonId = Annotated[str, Field(pattern=PERSON)]
PoolName = Annotated[str, Field(pattern=POOL)]
Tag = Annotated[str, Field(pattern=TAG)]
FactName = Annotated[str, Field(pattern=FACT)]
RuleId = Annotated[str, Field(pattern=RULE_ID)]
Version = Annotated[str, Field(pattern=VERSION)]
Text = Annotated[str, Field(min_length=1, max_length=2_000)]
Pattern = Annotated[str, AfterValidator(_check_pattern)]
Path = Annotated[str, AfterValidator(_check_path)]
ManyPath = Annotated[str, AfterValidator(partial(_check_path, many=True))]
PublicKey = Annotated[str, AfterValidator(_check_public_key)]
Rate = Annotated[float, Field(ge=0, le=1)]
OpenRate = Annotated[float, Field(gt=0, lt=1)]
Seconds = Annotated[float, Field(gt=0, le=366 * 24 * 3600)]
Count = Annotated[int, Field(ge=0)]
Positive = Annotated[int, Field(ge=1)]
Patterns = Annotated[list[Pattern], Field(min_length=1)]
Paths = Annotated[list[Path], Field(min_length=1)]
TitleText = Annotated[str, AfterValidator(_check_title)]
Stakes = Annotated[list[Path], Field(min_length=1, max_length=STAKES_MAX)]
Tags = Annotated[list[Tag], Field(min_length=1)]
TextKind = Literal["text", "path", "url", "email"]
Mode = Literal["enforce", "observe"]
Confidence = Annotated[float, Field(ge=0, le=1)]


class Match(StrictModel):
    """The conditions that a job must all meet. Any other key tests a fact, as in `amount_usd_above: 100`."""

    model_config = ConfigDict(extra="allow", strict=True, frozen=True, protected_namespaces=())

    topics: Patterns | None = None
    """The job topic must match one of these patterns. `*` matches any characters, including dots."""
    risk_tags: Tags | None = None
    """The job must have at least one of these tags."""
    risk_tags_all: Tags | None = None
    """The job must have all of these tags."""
    risk_tags_only: list[Tag] | None = None
    """The job must have no tags other than these."""

    def get_fact_tests(self) -> dict[str, Any]:
        """Return the keys that compare facts: `<fact>_above`, `<fact>_below`, or a fact that is true or false."""
        return dict(self.model_extra or {})
