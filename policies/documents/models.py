"""Models for the main policy files: rules, autonomy levels, audits, actions, agents and `bundle.yaml`.

The models are strict, so an unknown key, a wrong type and a number out of range are errors. Further checks are in
`sluicegate.policies.snapshot.semantics`.

Some files are recognised by their name, and all others by their top-level keys:

    >>> detect_kind("agents.yaml", {"agents"}).__name__
    'AgentsDocument'
    >>> detect_kind("refunds.yaml", {"version", "rules"}).__name__
    'RulesDocument'
"""

from __future__ import annotations

import json
from collections import Counter
from pathlib import PurePosixPath
from typing import Annotated, Any, Final, Literal, Self

from pydantic import BaseModel, Field, model_validator

from sluicegate.files.faults import suggest
from sluicegate.files.models import InvalidValue, StrictModel, validate_source
from sluicegate.files.names import LEVEL
from sluicegate.files.source import Source
from sluicegate.policies.documents.calls import (
    ADAPTER,
    EffectEntry,
    ListsDocument,
    ProgramsDocument,
    TargetEntry,
    Workspace,
)
from sluicegate.policies.documents.criteria import PromotionCriteria, Trigger
from sluicegate.policies.documents.desk import (
    APPROVALS_MAX,
    ContractDocument,
    PermitDefaults,
    PermitEntry,
    ReviewersDocument,
    ThresholdEntry,
)
from sluicegate.policies.documents.login import ProviderString, TokenIssuerEntry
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
    TextKind,
    TitleText,
    Version,
)
from sluicegate.policies.parsing.hours import Hours
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.paths import ALL_ENTRIES, compile_path

THRESHOLDS_MAX: Final = 5
"""How many thresholds a rule may have."""
DOMAINS_MAX: Final = 16
"""How many domains may have their own levels."""
HOURS_MAX: Final = 50
"""How many time-of-day facts (`between`) a bundle may define."""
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
    "user_confirms",
)
"""The keys of a rule that are about the request it creates."""
WORKFLOW_CLASS: Final = "workflow"
"""The class of agents that never reports a confidence."""


class Rule(StrictModel):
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
    permit: PermitEntry | Literal[False] | None = None
    """The most that an approval may permit for later jobs; `false` for nothing."""
    editable: Paths | None = None
    user_confirms: bool | Literal["also_high_risk"] | None = None
    """Whether the agent's own user may confirm a job in place of a reviewer. `true` leaves out high-risk jobs."""


class RulesDocument(StrictModel):
    """A layer. Its first matching rule decides."""

    version: Version | None = None
    mode: Mode = "enforce"
    observed_topics: Patterns | None = None
    """While this layer is in observe mode, these topics are allowed unless another enforced rule or check applies."""
    rules: Annotated[list[Rule], Field(min_length=1)]


class Level(StrictModel):
    """What an agent may do at one level of trust."""

    name: Text
    rules: Annotated[list[Rule], Field(min_length=1)]


class AutonomyDocument(StrictModel):
    """Graduated autonomy: the rules of the agent's level are another layer."""

    version: Version | None = None
    mode: Mode = "enforce"
    autonomy_levels: Annotated[dict[Annotated[str, Field(pattern=LEVEL)], Level], Field(min_length=1)]
    promotion_criteria: PromotionCriteria | None = None
    demotion_triggers: list[Trigger] = []
    domains: Annotated[dict[Name, Patterns], Field(max_length=DOMAINS_MAX)] = {}
    """Topics in which an agent has a separate level. If a topic is in two domains, the first one by name applies."""


class Weights(StrictModel):
    """How much more often an action with a tag is sampled."""

    risk_tags: dict[Tag, Annotated[float, Field(gt=0)]] = {}


class Sampling(StrictModel):
    """Which share of finished actions people review."""

    rate: Rate
    strategy: Literal["uniform", "stratified"]
    weights: Weights | None = None
    normalise: bool = False
    """Whether all rates are scaled so that `rate` is the overall share for the jobs of the last period."""


class Mandatory(StrictModel):
    """Actions that are always audited."""

    match: Match


class Audit(StrictModel):
    """The audit section."""

    sampling: Sampling
    mandatory: list[Mandatory] = []
    routing: dict[Name, Name] = {}
    due_sec: Seconds = 86_400
    """After how many seconds a sample without a review moves to another queue, and again after the same time."""
    escalation: Name | None = None
    """The queue for overdue samples; the default queue if unset."""


class AuditDocument(StrictModel):
    """Sampled audit: which finished jobs people review."""

    version: Version | None = None
    audit: Audit


class Redaction(StrictModel):
    """One part that was removed from an output."""

    field: Text
    reason: Text
    action: Text


class OutputResultDocument(StrictModel):
    """A recorded result of an output review. It is accepted in a policy folder and has no effect."""

    job_id: Name
    output_safety_decision: Literal["ALLOW", "REDACT", "QUARANTINE"]
    original_fields_redacted: Count = 0
    redaction_details: list[Redaction] = []
    policy_snapshot: Text | None = None


class ConstraintTypeEntry(StrictModel):
    """An additional constraint type."""

    type: Literal["number", "integer", "boolean", "list"]
    merge: Literal["min", "max", "or", "and", "intersection", "union"]


class SignOff(StrictModel):
    """Who must agree before a bundle becomes active, besides the person who activates it."""

    people: Positive = 1
    roles: list[Name] = []


class BreakGlass(StrictModel):
    """Who may let waiting actions run at once in an emergency, and for how long at most.

    People review them afterwards.
    """

    role: Name
    max_sec: Annotated[Seconds, Field(le=24 * 3600)]


class ClassEntry(StrictModel):
    """Settings for a class of agents."""

    mode: Mode = "enforce"
    confidence: bool | None = None


class BundleDocument(StrictModel):
    """Settings for the whole bundle."""

    version: Version | None = None
    default: DecisionName = "require_approval"
    mode: Mode = "enforce"
    classes: dict[Name, ClassEntry] = {}
    default_constraints: dict[str, Any] = {}
    constraint_types: dict[FactName, ConstraintTypeEntry] = {}
    sign_off: SignOff | None = None
    break_glass: BreakGlass | None = None
    permits: PermitDefaults = PermitDefaults()
    chat_tier_max: Literal["none", "low", "medium", "high"] = "low"
    """The highest tier that may be decided in Slack. Slack gets the payload of each request that is opened there."""
    between: Annotated[dict[FactName, Hours], Field(max_length=HOURS_MAX)] = {}
    """Facts that are true during these hours."""
    front_ends: dict[Name, PublicKey] = {}
    """Programs that sign what a user has asked for, with their Ed25519 keys. An action names them in `request_from`."""


class FactEntry(StrictModel):
    """The path of a fact in the payload, and its valid range. A plain string is shorthand for the path."""

    path: ManyPath
    kind: TextKind | None = None
    """What the value is, if it is no number and not true or false."""
    optional: bool = False
    """With a `kind`: whether a call may leave it out. It then has no entries; otherwise it is missing."""
    of_many: Literal["sum", "max", "min"] | None = None
    """How the values are aggregated if the path has `[*]`."""
    min: float | None = 0
    """The lowest valid value, by default 0; null for no limit. A lower value is treated as missing."""
    max: float | None = None
    only_if: dict[Path, str | int | bool] = {}
    """Values that other paths of the payload must have, such as the currency of an amount."""

    @model_validator(mode="before")
    @classmethod
    def _expand_shorthand(cls, value: Any) -> Any:
        return value if isinstance(value, dict) else {"path": value}

    @model_validator(mode="after")
    def _check_aggregate(self) -> Self:
        numeric_keys = sorted(self.model_fields_set & {"of_many", "min", "max"})
        if self.kind is not None and numeric_keys:
            raise InvalidValue(f"`{numeric_keys[0]}` is for numbers, and this fact has a `kind`", "remove one of them")
        if self.kind is None and self.optional:
            raise InvalidValue("only a fact with a `kind` can be `optional`", "add `kind`, or remove `optional`")
        if self.kind is None and (ALL_ENTRIES in compile_path(self.path)) != (self.of_many is not None):
            raise InvalidValue("a path with `[*]` and `of_many` belong together", "write both, or neither")
        return self

    @property
    def has_many(self) -> bool:
        """Whether it is a list of texts. One text can hold several addresses."""
        return self.kind == "email" or (self.kind is not None and ALL_ENTRIES in compile_path(self.path))


class ActionEntry(StrictModel):
    """The platform team's settings for some topics. Agents can add to them, but not remove anything."""

    topics: Patterns
    risk_tags: list[Tag] = []
    description: Text | None = None
    """What the action does, for the models that may ask for it."""
    title: TitleText | None = None
    stakes: Stakes | None = None
    """The template for a job's title, and the paths of the values that reviewers should see first."""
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
    """The approved definition of the MCP tool, as a JSON string. A call with another definition needs approval."""
    retry_identity: Paths | None = None
    target: Path | None = None
    references: dict[FactName, ManyPath] = {}
    """Ids in the payload by which auditors find a job, such as an order's. They stay readable after an erasure."""
    effects: dict[ManyPath, EffectEntry] = {}
    """Arguments that the gate reads, to add risk tags for what they would do."""
    targets: dict[ManyPath, TargetEntry] = {}
    """Arguments that say whom or what the call reaches. One that is not known adds the tag `unknown_target`."""
    known_targets: list[Name] = []
    """The names of lists whose entries are known targets."""
    request_from: list[Name] | None = None
    """Whose word counts for what the user has asked: names of `front_ends`, or `adapter`. By default nobody's."""
    workspace: Workspace | None = None
    """The folder that counts as inside, or `adapter` for the one that the adapter was set up with."""

    @model_validator(mode="after")
    def _check_workspace(self) -> Self:
        if self.workspace == ADAPTER and self.run_by != "agent":
            message = "an agent could name any workspace for a job that a worker runs"
            raise InvalidValue(message, "write the worker's folder, or add `run_by: agent` to this entry")
        return self

    @model_validator(mode="after")
    def _check_runner(self) -> Self:
        if self.pool == AGENT_POOL or (self.pool and self.run_by == "agent"):
            raise InvalidValue(
                "what an agent runs itself has no pool of workers", "write `run_by: agent` without `pool`"
            )
        return self

    @model_validator(mode="after")
    def _check_tool_definition(self) -> Self:
        try:
            is_readable = self.tool_definition is None or isinstance(json.loads(self.tool_definition), dict)
        except (ValueError, RecursionError):
            is_readable = False
        if not is_readable:
            raise InvalidValue(
                "`tool_definition` is not a JSON object", "let `sluicegate policy draft` write this entry"
            )
        return self

    @model_validator(mode="after")
    def _check_stakes(self) -> Self:
        if self.stakes and self.title is None:
            raise InvalidValue("`stakes` are shown with a title, and this entry has none", "add `title`")
        return self

    @property
    def is_only_title(self) -> bool:
        """Whether the entry only sets a title and stakes. Such an entry changes no decision."""
        return self.title is not None and self.model_fields_set <= {"topics", "title", "stakes"}

    @property
    def effective_pool(self) -> str | None:
        """The pool, if this entry says who runs the job."""
        return self.pool or {"agent": AGENT_POOL, "worker": "default", None: None}[self.run_by]


class ActionsDocument(StrictModel):
    """All actions. This is a list because the first match applies, and mappings have no order."""

    version: Version | None = None
    actions: list[ActionEntry]


class AgentKey(StrictModel):
    """How an agent signs: with a shared key derived for it, or with its own Ed25519 key."""

    kind: Literal["hmac", "ed25519"]
    public_key: PublicKey | None = None


class InitialLevel(StrictModel):
    """An agent's starting level, with overrides per domain, the reason, and who signed for it."""

    level: Annotated[int, Field(ge=0, le=99)]
    domains: dict[Name, Annotated[int, Field(ge=0, le=99)]] = {}
    reason: Text
    signer: PersonId


class AgentEntry(StrictModel):
    """One agent."""

    id: AgentId
    owner: PersonId
    version: Name
    key: AgentKey
    agent_class: Name = Field(alias="class", default="default")
    initial_level: InitialLevel | None = None
    pools: list[PoolName] | None = None
    """The worker pools that may run its jobs; by default all. It does not limit the jobs that the agent runs itself."""
    subjects: list[ProviderString] = []
    """Whose access tokens count as this agent's."""


class AgentsDocument(StrictModel):
    """All agents."""

    version: Version | None = None
    agents: list[AgentEntry]
    oidc: TokenIssuerEntry | None = None

    @model_validator(mode="after")
    def _check_subjects(self) -> Self:
        subjects = [subject for agent in self.agents for subject in agent.subjects]
        if subjects and self.oidc is None:
            raise InvalidValue("an agent has `subjects`, but there is no provider", "describe it under `oidc`")
        if twice := [subject for subject, count in Counter(subjects).items() if count > 1]:
            raise InvalidValue(f"the subject `{twice[0]}` is listed twice", "give it to one agent")
        return self


class BaselineEntry(StrictModel):
    """A summary of ``n`` events of all agents on one topic."""

    n: Count
    sketch: Text


class BaselineDocument(StrictModel):
    """The common baseline of the anomaly score. `policy impact --baseline` makes it from the log."""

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
    *(((key,), ProgramsDocument) for key in ("programs", "files", "variables", "risky_words")),
    (("lists",), ListsDocument),
)


def get_file_stem(file: str) -> str:
    """Return the name of a file without folder and last suffix. It is the name of the layer."""
    return PurePosixPath(file).stem


def detect_kind(file: str, keys: set[str]) -> type[BaseModel] | None:
    """Return the model of a document by its name, else by its top-level keys; None when it is unknown."""
    by_name = KINDS_BY_NAME.get(get_file_stem(file))
    if by_name is not None:
        return by_name
    return next((model for required_keys, model in KINDS_BY_KEYS if keys.issuperset(required_keys)), None)


def detect_source_kind(source: Source) -> type[BaseModel] | None:
    """Return the kind of a document, even if it has faults."""
    keys = {key.value for key, _ in source.root.value} if source.root is not None else set()
    return detect_kind(source.file, keys)


def parse_model(source: Source) -> BaseModel | None:
    """Validate a document against the model of its kind. On faults, record them in ``source`` and return None."""
    if source.root is None:
        return None
    keys = {key.value for key, _ in source.root.value}
    model = detect_source_kind(source)
    if model is None:
        known_keys = [key for required_keys, _ in KINDS_BY_KEYS for key in required_keys]
        first_key = next(iter(keys - {"version"}), "")
        fix = suggest(first_key, known_keys) if first_key else "begin with `rules:`"
        source.add_fault((first_key,), "the kind of this document is unknown", fix, at_key=True)
        return None
    return validate_source(source, model)
