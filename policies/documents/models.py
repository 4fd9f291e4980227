"""Strict models of the documents that people write: unknown keys, wrong types and wrong ranges are errors.

The name of a document or its top-level keys decide its kind (``kind_of``). `sluicegate.policies.snapshot.meaning`
checks what involves several fields.
"""

from __future__ import annotations

import json
from pathlib import PurePosixPath
from typing import Annotated, Any, Final, Literal, Self

from pydantic import BaseModel, Field, model_validator

from sluicegate.policies.documents.criteria import PromotionCriteria, Trigger
from sluicegate.policies.documents.desk import (
    APPROVALS_MAX,
    ContractDocument,
    PermitEntry,
    ReviewersDocument,
    ThresholdEntry,
)
from sluicegate.policies.documents.output import OutputPolicyDocument
from sluicegate.policies.documents.workflow import WorkflowDocument
from sluicegate.policies.parsing.fields import (
    AgentId,
    Count,
    DecisionName,
    FactName,
    ManyPath,
    Match,
    Mode,
    Name,
    Path,
    Paths,
    Patterns,
    PersonId,
    PoolName,
    Positive,
    PublicKey,
    Rate,
    RuleId,
    Seconds,
    Stakes,
    Tag,
    Text,
    TitleText,
    Version,
)
from sluicegate.policies.parsing.hours import Hours
from sluicegate.schemas.files.faults import suggest
from sluicegate.schemas.files.models import Refused, Strict, validated
from sluicegate.schemas.files.names import LEVEL
from sluicegate.schemas.files.source import Source
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.paths import EVERY, compile_path

THRESHOLDS_MAX: Final = 5
"""How many thresholds a rule may have."""
DOMAINS_MAX: Final = 16
"""How many domains may have their own levels."""
HOURS_MAX: Final = 50
"""How many facts may be true between some hours."""
REQUEST_KEYS: Final = (
    "route",
    "timeout_sec",
    "on_timeout",
    "tier",
    "approvals",
    "thresholds",
    "extend_sec",
    "permit",
    "editable",
)
"""The keys of a rule that are about the request it creates."""
WITHOUT_CONFIDENCE: Final = "workflow"
"""The class of agents that never reports a confidence."""


class Rule(Strict):
    """One rule of a rules document or of an autonomy level."""

    id: RuleId | None = None
    match: Match
    decision: DecisionName
    reason: Text | None = None
    constraints: dict[str, Any] = {}
    route: Name | None = None
    timeout_sec: Seconds | None = None
    on_timeout: Literal["deny", "escalate", "approve"] | None = None
    tier: Literal["high", "medium", "low"] | None = None
    approvals: Annotated[int, Field(ge=1, le=APPROVALS_MAX)] | None = None
    thresholds: Annotated[list[ThresholdEntry], Field(min_length=1, max_length=THRESHOLDS_MAX)] | None = None
    extend_sec: Seconds | None = None
    permit: PermitEntry | None = None
    editable: Paths | None = None


class RulesDocument(Strict):
    """A layer. Its first matching rule decides."""

    version: Version | None = None
    mode: Mode = "enforce"
    observed_topics: Patterns | None = None
    """While this layer observes, these topics run as without a gate, unless something else that is enforced applies."""
    rules: Annotated[list[Rule], Field(min_length=1)]


class Level(Strict):
    """What an agent may do at one level of trust."""

    name: Text
    rules: Annotated[list[Rule], Field(min_length=1)]


class AutonomyDocument(Strict):
    """Graduated autonomy: the rules of the agent's level are another layer."""

    version: Version | None = None
    mode: Mode = "enforce"
    autonomy_levels: Annotated[dict[Annotated[str, Field(pattern=LEVEL)], Level], Field(min_length=1)]
    promotion_criteria: PromotionCriteria | None = None
    demotion_triggers: list[Trigger] = []
    domains: Annotated[dict[Name, Patterns], Field(max_length=DOMAINS_MAX)] = {}
    """Topics in which an agent has a separate level. If a topic is in two domains, the first one by name applies."""


class Weights(Strict):
    """How much more often an action with a tag is sampled."""

    risk_tags: dict[Tag, Annotated[float, Field(gt=0)]] = {}


class Sampling(Strict):
    """Which share of finished actions people review."""

    rate: Rate
    strategy: Literal["uniform", "stratified"]
    weights: Weights | None = None
    normalise: bool = False
    """Whether all rates are scaled so that `rate` is the overall share for the jobs of the last period."""


class Mandatory(Strict):
    """Actions that people always review."""

    match: Match


class Audit(Strict):
    """The audit section."""

    sampling: Sampling
    mandatory: list[Mandatory] = []
    routing: dict[Name, Name] = {}
    due_sec: Seconds = 86_400
    """After how many seconds a sample without a review moves to another queue, and again after the same time."""
    escalation: Name | None = None
    """That queue; by default the default queue."""


class AuditDocument(Strict):
    """Sampled audit: which finished jobs people review."""

    version: Version | None = None
    audit: Audit


class Redaction(Strict):
    """One part that was removed from an output."""

    field: Text
    reason: Text
    action: Text


class OutputResultDocument(Strict):
    """A recorded result of an output review. It is accepted in a policy folder and has no effect."""

    job_id: Name
    output_safety_decision: Literal["ALLOW", "REDACT", "QUARANTINE"]
    original_fields_redacted: Count = 0
    redaction_details: list[Redaction] = []
    policy_snapshot: Text | None = None


class ConstraintTypeEntry(Strict):
    """An additional constraint type."""

    type: Literal["number", "integer", "boolean", "list"]
    merge: Literal["min", "max", "or", "and", "intersection", "union"]


class SignOff(Strict):
    """Who must agree before a bundle becomes active, besides the person who activates it."""

    people: Positive = 1
    roles: list[Name] = []


class BreakGlass(Strict):
    """Who may let waiting actions run at once in an emergency, and for how long at most.

    People review them afterwards.
    """

    role: Name
    max_sec: Annotated[Seconds, Field(le=24 * 3600)]


class ClassEntry(Strict):
    """Settings for a class of agents."""

    mode: Mode = "enforce"
    confidence: bool | None = None


class BundleDocument(Strict):
    """Settings for the whole bundle."""

    version: Version | None = None
    default: DecisionName = "require_approval"
    mode: Mode = "enforce"
    classes: dict[Name, ClassEntry] = {}
    default_constraints: dict[str, Any] = {}
    constraint_types: dict[FactName, ConstraintTypeEntry] = {}
    sign_off: SignOff | None = None
    break_glass: BreakGlass | None = None
    between: Annotated[dict[FactName, Hours], Field(max_length=HOURS_MAX)] = {}
    """Facts that are true during these hours."""


class FactEntry(Strict):
    """Where a fact stands in the payload, and which values it may have. A text is a path alone."""

    path: ManyPath
    of_many: Literal["sum", "max", "min"] | None = None
    """How one value is made from many, where the path has `[*]`."""
    min: float | None = 0
    """The lowest value that counts, by default 0; null for any. One below it is as good as missing."""
    max: float | None = None
    only_if: dict[Path, str | int | bool] = {}
    """What must stand elsewhere in the payload, such as the currency of an amount."""

    @model_validator(mode="before")
    @classmethod
    def _of_a_path(cls, value: Any) -> Any:
        return value if isinstance(value, dict) else {"path": value}

    @model_validator(mode="after")
    def _is_one_value(self) -> Self:
        if (EVERY in compile_path(self.path)) != (self.of_many is not None):
            raise Refused("a path with `[*]` and `of_many` belong together", "write both, or neither")
        return self


class ActionEntry(Strict):
    """What the platform team says about a topic. Agents can add to it, but not remove anything."""

    topics: Patterns
    risk_tags: list[Tag] = []
    description: Text | None = None
    """What the action does, for the models that may ask for it."""
    title: TitleText | None = None
    stakes: Stakes | None = None
    """How people see a job named, and the paths of values that they should see first."""
    run_by: Literal["worker", "agent"] | None = None
    pool: PoolName | None = None
    retry: Literal["safe", "ask"] | None = None
    failures_count: bool | None = None
    """Whether a failure is an error of the agent. By default it is, unless the action only reads."""
    category: Name | None = None
    facts: dict[FactName, FactEntry] = {}
    reversible: bool | None = None
    audience: Literal["customer", "internal", "agent"] | None = None
    phrases: bool | None = None
    payload_schema: dict[str, Any] | None = None
    tool_definition: str | None = None
    """The MCP tool as it was allowed, as a text of JSON. A call under another definition waits for a person."""
    retry_identity: Paths | None = None
    target: Path | None = None

    @model_validator(mode="after")
    def _has_one_runner(self) -> Self:
        if self.pool == AGENT_POOL or (self.pool and self.run_by == "agent"):
            raise Refused("what an agent runs itself has no pool of workers", "write `run_by: agent` without `pool`")
        return self

    @model_validator(mode="after")
    def _has_readable_definition(self) -> Self:
        try:
            is_readable = self.tool_definition is None or isinstance(json.loads(self.tool_definition), dict)
        except (ValueError, RecursionError):
            is_readable = False
        if not is_readable:
            raise Refused("`tool_definition` is not a JSON object", "let `sluicegate policy draft` write this entry")
        return self

    @model_validator(mode="after")
    def _has_title_for_stakes(self) -> Self:
        if self.stakes and self.title is None:
            raise Refused("`stakes` are shown with a title, and this entry has none", "add `title`")
        return self

    @property
    def is_only_title(self) -> bool:
        """Whether the entry only names jobs. Such an entry changes no decision."""
        return self.title is not None and self.model_fields_set <= {"topics", "title", "stakes"}

    @property
    def runs_in(self) -> str | None:
        """The pool, if this entry says who runs the job."""
        return self.pool or {"agent": AGENT_POOL, "worker": "default", None: None}[self.run_by]


class ActionsDocument(Strict):
    """All actions. This is a list because the first match applies, and mappings have no order."""

    version: Version | None = None
    actions: list[ActionEntry]


class AgentKey(Strict):
    """How an agent signs: with a shared key derived for it, or with its own Ed25519 key."""

    kind: Literal["hmac", "ed25519"]
    public_key: PublicKey | None = None


class InitialLevel(Strict):
    """The first level of an agent, in some domains another one, with the reason and who signed for it."""

    level: Annotated[int, Field(ge=0, le=99)]
    domains: dict[Name, Annotated[int, Field(ge=0, le=99)]] = {}
    reason: Text
    signer: PersonId


class AgentEntry(Strict):
    """One agent."""

    id: AgentId
    owner: PersonId
    version: Name
    key: AgentKey
    agent_class: Name = Field(alias="class", default="default")
    initial_level: InitialLevel | None = None
    pools: list[PoolName] | None = None


class AgentsDocument(Strict):
    """All agents."""

    version: Version | None = None
    agents: list[AgentEntry]


class BaselineEntry(Strict):
    """A summary of ``n`` events of all agents on one topic."""

    n: Count
    sketch: Text


class BaselineDocument(Strict):
    """The common baseline of the anomaly score. `policy baseline` makes it from the log."""

    version: Version | None = None
    baseline_format: Positive
    topics: dict[Text, BaselineEntry]


KINDS_BY_NAME: Final[dict[str, type[BaseModel]]] = {
    "bundle": BundleDocument,
    "actions": ActionsDocument,
    "agents": AgentsDocument,
    "reviewers": ReviewersDocument,
    "output-policy": OutputPolicyDocument,
    "baseline": BaselineDocument,
}
KINDS_BY_KEYS: Final[tuple[tuple[tuple[str, ...], type[BaseModel]], ...]] = (
    (("rules",), RulesDocument),
    (("autonomy_levels",), AutonomyDocument),
    (("audit",), AuditDocument),
    (("approval_queue_policy",), ContractDocument),
    (("trigger", "steps"), WorkflowDocument),
    (("output_safety_decision",), OutputResultDocument),
)


def stem_of(file: str) -> str:
    """The name of a file without folder and last suffix. It is the name of the layer."""
    return PurePosixPath(file).stem


def kind_of(file: str, keys: set[str]) -> type[BaseModel] | None:
    """The model of a document by its name, else by its top-level keys; None when it is unknown."""
    named = KINDS_BY_NAME.get(stem_of(file))
    if named is not None:
        return named
    return next((model for wanted, model in KINDS_BY_KEYS if keys.issuperset(wanted)), None)


def kind_of_source(source: Source) -> type[BaseModel] | None:
    """The kind of a document, even if it has faults."""
    keys = {key.value for key, _ in source.root.value} if source.root is not None else set()
    return kind_of(source.file, keys)


def model_of(source: Source) -> BaseModel | None:
    """The document as its model; None when it has faults, which are recorded in ``source``."""
    if source.root is None:
        return None
    keys = {key.value for key, _ in source.root.value}
    model = kind_of_source(source)
    if model is None:
        known = [key for wanted, _ in KINDS_BY_KEYS for key in wanted]
        first = next(iter(keys - {"version"}), "")
        fix = suggest(first, known) if first else "begin with `rules:`"
        source.fault((first,), "the kind of this document is unknown", fix, at_key=True)
        return None
    return validated(source, model)
