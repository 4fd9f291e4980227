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
    Folder,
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
from sluicegate.policies.documents.probes import ProbesDocument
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
from sluicegate.schemas.ids import AGENT_POOL, WORKFLOW_POOL
from sluicegate.schemas.lookup_events import BY_APPLICATION
from sluicegate.schemas.paths import ALL_ENTRIES, compile_path
from sluicegate.schemas.records import FactKind

THRESHOLDS_MAX: Final = 5
"""How many thresholds a rule may have."""
DOMAINS_MAX: Final = 16
"""How many domains may have their own levels."""
HOURS_MAX: Final = 50
"""How many time-of-day facts (`between`) a bundle may define."""
CONTACTS_MAX: Final = 200
LOOKUP_FACTS_MAX: Final = 100
SCANNERS_MAX: Final = 8
RESERVED_ANSWER_KEYS: Final = ("details", "recipient")
"""The keys in the answer of a lookup that are no facts."""
REQUEST_KEYS: Final = (
    "route",
    "timeout_sec",
    "on_timeout",
    "tier",
    "approvals",
    "thresholds",
    "allow_same_person",
    "working_hours",
    "extend_sec",
    "permit",
    "editable",
    "user_confirms",
    "first_reviewer",
)
"""The keys of a rule that are about the request it creates."""
WORKFLOW_CLASS: Final = "workflow"
"""The class of agents that never reports a confidence."""


class Rule(StrictModel):
    """One rule: which jobs it matches, and what the gate decides about them."""

    id: RuleId | None = None
    """The rule's name within its layer, shown in decisions. Without an id, the rule is named by its position."""
    match: Match
    """The conditions that a job must meet for the rule to apply."""
    decision: DecisionName
    """What the gate decides about a matching job."""
    reason: Text | None = None
    """The explanation that the agent and the reviewer see."""
    message: Text | None = None
    """A fixed text that the model is told if this rule holds or denies a job, so that it can tell its user why."""
    constraints: dict[str, Any] = {}
    """Limits for the job, such as `max_runtime_sec: 60`.

    With `require_approval`, these are the most that a reviewer can grant.
    """
    route: Name | None = None
    """The queue that receives the approval request. By default, the reviewer contract chooses the queue."""
    timeout_sec: Seconds | None = None
    """Seconds that reviewers have to decide. The default is the setting `request_timeout_sec`."""
    on_timeout: Literal["deny", "escalate", "approve"] | None = None
    """What happens at the deadline: `deny` lets the request expire, `escalate` passes it to the next queue, and
    `approve` runs the job. The default depends on the tier. A high-risk request is never approved by a timeout.
    """
    tier: Literal["high", "medium", "low"] | None = None
    """The risk tier of the approval request.

    By default, the tier follows from the job's tags, amount and reversibility.
    """
    approvals: Annotated[int, Field(ge=1, le=APPROVALS_MAX)] | None = None
    """How many different people must approve. By default, one approval is enough."""
    thresholds: Annotated[list[ThresholdEntry], Field(min_length=1, max_length=THRESHOLDS_MAX)] | None = None
    """Alternative groups of people who can approve, in place of `approvals`. Meeting one threshold is enough."""
    allow_same_person: bool | None = None
    """Lets this rule's approvers also count for rules that name other queues or groups. By default they do not."""
    working_hours: bool | None = None
    """Counts the time until the deadline only while somebody who may decide is at work."""
    extend_sec: Seconds | None = None
    """The total number of seconds by which reviewers may extend the deadline."""
    permit: PermitEntry | Literal[False] | None = None
    """The limits of a permit that a reviewer may give when approving. `false` forbids permits under this rule."""
    editable: Paths | None = None
    """The payload paths whose values a reviewer may change before approving."""
    user_confirms: bool | Literal["also_high_risk"] | None = None
    """Lets the agent's own user confirm the job in place of a reviewer.

    `true` excludes high-risk jobs, and `also_high_risk` includes them. This applies only to actions with `run_by:
    agent`.
    """
    first_reviewer: PersonId | None = None
    """A model from `reviewers.yaml` that may approve in place of a person, once it has earned this rule."""


class RulesDocument(StrictModel):
    """A layer of rules. The first matching rule of a layer decides, and the strictest layer wins."""

    version: Version | None = None
    """A label for this version of the file. If all files share it, it names the published snapshot."""
    mode: Mode = "enforce"
    """With `observe`, the gate records what this layer would decide but does not apply it."""
    observed_topics: Patterns | None = None
    """Job topics that are allowed while this layer is in observe mode, whatever the bundle's `default` says.

    The enforced rules of other layers still apply.
    """
    rules: Annotated[list[Rule], Field(min_length=1)]
    """The rules, in the order in which they are tried."""


class Level(StrictModel):
    """What an agent may do at one autonomy level."""

    name: Text
    """A name for the level that people can read, such as `supervised`."""
    rules: Annotated[list[Rule], Field(min_length=1)]
    """The rules for agents at this level. The first matching rule decides."""


class AutonomyDocument(StrictModel):
    """Graduated autonomy. The rules of an agent's current level form one more layer."""

    version: Version | None = None
    """A label for this version of the file. If all files share it, it names the published snapshot."""
    mode: Mode = "enforce"
    """With `observe`, the gate records what the levels' rules would decide but does not apply them."""
    autonomy_levels: Annotated[dict[Annotated[str, Field(pattern=LEVEL)], Level], Field(min_length=1)]
    """The levels by name, such as `level_0`. All jobs of an agent whose level is not defined need approval."""
    promotion_criteria: PromotionCriteria | None = None
    """What an agent must achieve to rise by one level."""
    demotion_triggers: list[Trigger] = []
    """The events and error rates that lower an agent's level at once."""
    domains: Annotated[dict[Name, Patterns], Field(max_length=DOMAINS_MAX)] = {}
    """Named groups of job topics in which an agent has a separate level.

    A topic that matches two domains belongs to the domain whose name sorts first.
    """


class Weights(StrictModel):
    """Factors that make some jobs more or less likely to be sampled."""

    risk_tags: dict[Tag, Annotated[float, Field(gt=0)]] = {}
    """The factor for each risk tag. `rate` is multiplied by the largest factor among a job's tags."""


class Sampling(StrictModel):
    """How finished jobs are drawn at random for review."""

    rate: Rate
    """The probability that a job is sampled, before weights are applied."""
    strategy: Literal["uniform", "stratified"]
    """`uniform` samples every job at `rate`. `stratified` also applies `weights`."""
    weights: Weights | None = None
    """The factors for a stratified sample."""
    normalise: bool = False
    """Scales all probabilities so that the overall share would have been `rate` for the jobs of the last audit epoch.
    """


class Mandatory(StrictModel):
    """Jobs that are always audited."""

    match: Match
    """The conditions, written as in a rule. A job is also audited if it might match but a fact is missing."""


class Audit(StrictModel):
    """Which finished jobs people review, and who reviews them."""

    sampling: Sampling
    """The random sample."""
    mandatory: list[Mandatory] = []
    """Jobs that are audited in addition to the random sample."""
    routing: dict[Name, Name] = {}
    """Maps an action's `category` to the queue that reviews its samples. The entry `default` covers the rest."""
    due_sec: Seconds = 86_400
    """Seconds after which a sample without a review is overdue and moves to the `escalation` queue.

    The same period then starts again.
    """
    escalation: Name | None = None
    """The queue for overdue samples. Without this key, they go to the default queue."""


class AuditDocument(StrictModel):
    """Sampled audit: which finished jobs people review."""

    version: Version | None = None
    """A label for this version of the file. If all files share it, it names the published snapshot."""
    audit: Audit
    """The settings of the sampled audit."""


class Redaction(StrictModel):
    """One part that was removed from an output."""

    field: Text
    """The path of the part within the output."""
    reason: Text
    """Why the part was removed."""
    action: Text
    """What output review did with the part."""


class OutputResultDocument(StrictModel):
    """A recorded result of an output review. It is accepted in a policy folder and has no effect."""

    job_id: Name
    """The id of the job whose output was reviewed."""
    output_safety_decision: Literal["ALLOW", "REDACT", "QUARANTINE"]
    """The result of the review."""
    original_fields_redacted: Count = 0
    """The number of fields that were redacted."""
    redaction_details: list[Redaction] = []
    """One entry for each redacted field."""
    policy_snapshot: Text | None = None
    """The name of the policy snapshot that the review used."""


class ConstraintTypeEntry(StrictModel):
    """A constraint that you define in addition to the built-in constraints."""

    type: Literal["number", "integer", "boolean", "list"]
    """The type of the constraint's value."""
    merge: Literal["min", "max", "or", "and", "intersection", "union"]
    """How the values of several rules combine into the strictest value: `min` or `max` for numbers, `or` or `and` for
    booleans, and `intersection` or `union` for lists.
    """


class SignOff(StrictModel):
    """Who must agree before a policy becomes active, besides the person who publishes it."""

    people: Positive = 1
    """How many different people must sign off."""
    roles: list[Name] = []
    """Each signer must have one of these roles. If the list is empty, any reviewer can sign off."""


class BreakGlass(StrictModel):
    """Emergency access, which lets jobs run without approval. People review these jobs afterwards."""

    role: Name
    """The role in `reviewers.yaml` that a person needs to grant emergency access."""
    max_sec: Annotated[Seconds, Field(le=24 * 3600)]
    """The longest time for which emergency access can be granted, in seconds."""


class ClassEntry(StrictModel):
    """Settings for a class of agents."""

    mode: Mode = "enforce"
    """With `observe`, the jobs of these agents are allowed, and the gate records what it would have decided."""
    confidence: bool | None = None
    """Whether these agents state a confidence. The default is `true`, except for the class `workflow`."""


class BundleDocument(StrictModel):
    """Settings for the whole policy folder."""

    version: Version | None = None
    """The first part of the published snapshot's name.

    The default is the version that the other files share, or else `v1`.
    """
    default: DecisionName = "require_approval"
    """The decision for a job that no rule matches."""
    mode: Mode = "enforce"
    """With `observe`, every job is allowed and no output is changed. The log records what would have happened."""
    classes: dict[Name, ClassEntry] = {}
    """Settings for each class of agents. An agent's class is set in `agents.yaml`."""
    default_constraints: dict[str, Any] = {}
    """The constraints for an `allow_with_constraints` rule that has no constraints of its own."""
    constraint_types: dict[FactName, ConstraintTypeEntry] = {}
    """Your own constraints, by name."""
    sign_off: SignOff | None = None
    """Requires people to agree before another policy becomes active.

    The requirements of both the active and the new policy must be met.
    """
    break_glass: BreakGlass | None = None
    """Allows emergency access with `sluicegate control break-glass`."""
    permits: PermitDefaults = PermitDefaults()
    """The limits of permits, for rules that have no `permit` key."""
    chat_tier_max: Literal["none", "low", "medium", "high"] = "low"
    """The highest risk tier that reviewers may decide in Slack.

    Slack receives the payload of each request that a reviewer opens there.
    """
    between: Annotated[dict[FactName, Hours], Field(max_length=HOURS_MAX)] = {}
    """Named time windows. Each name becomes a fact that is true while its window is open."""
    front_ends: dict[Name, PublicKey] = {}
    """Maps the name of each program that signs users' requests to its Ed25519 public key, in base64.

    An action trusts such a program by naming it in `request_from`.
    """
    contacts: Annotated[list[Text], Field(max_length=CONTACTS_MAX)] = []
    """The company's own mail addresses, phone numbers and postal addresses, which review does not count as findings."""


Currency = Annotated[str, Field(pattern=r"^[A-Z]{3}$")]


class FactEntry(StrictModel):
    """A value that rules can test, read from the payload. A plain string is shorthand for `path`."""

    path: ManyPath
    """Where the value is in the payload, such as `order.total_usd`.

    `[*]` selects every entry of a list, and a final `#` counts the entries.
    """
    kind: TextKind | None = None
    """The kind of text, if the value is neither a number nor a boolean."""
    optional: bool = False
    """For a fact with a `kind`: whether a call may omit the value.

    An omitted optional fact has no entries. Any other omitted fact counts as missing.
    """
    of_many: Literal["sum", "max", "min"] | None = None
    """How to combine the numbers that a path with `[*]` selects."""
    min: float | None = 0
    """The lowest valid number, or `null` for no limit. A lower number counts as missing."""
    max: float | None = None
    """The highest valid number. A higher number counts as missing."""
    only_if: dict[Path, str | int | bool] = {}
    """Values that other payload paths must have, such as `kind: refund`. Otherwise the fact counts as missing."""
    currency: Currency | None = None
    """The currency of an amount, such as `EUR`.

    The amount may then be a decimal string, and is converted to dollars.
    """
    currency_path: Path | None = None
    """Where the payload names the amount's currency, in place of `currency`."""
    minor_units: bool = False
    """Whether the amount is in the minor unit of its currency, such as cents."""

    @model_validator(mode="before")
    @classmethod
    def _expand_shorthand(cls, value: Any) -> Any:
        return value if isinstance(value, dict) else {"path": value}

    @model_validator(mode="after")
    def _check_aggregate(self) -> Self:
        numeric_keys = sorted(
            self.model_fields_set & {"of_many", "min", "max", "currency", "currency_path", "minor_units"}
        )
        if self.currency and self.currency_path:
            raise InvalidValue("the fact has both `currency` and `currency_path`", "remove one of them")
        if self.kind is not None and numeric_keys:
            raise InvalidValue(f"`{numeric_keys[0]}` is for numbers, and this fact has a `kind`", "remove one of them")
        if self.kind is None and self.optional:
            raise InvalidValue("only a fact with a `kind` can be `optional`", "add `kind`, or remove `optional`")
        if self.kind is None and (ALL_ENTRIES in compile_path(self.path)) != (self.of_many is not None):
            raise InvalidValue(
                "a path with `[*]` needs `of_many`, and `of_many` needs a path with `[*]`", "write both, or neither"
            )
        return self

    @property
    def has_many(self) -> bool:
        """Whether it is a list of texts. One text can hold several addresses."""
        return self.kind == "email" or (self.kind is not None and ALL_ENTRIES in compile_path(self.path))


LookupSeconds = Annotated[float, Field(ge=1, le=600)]


class ScannerEntry(StrictModel):
    """A function of yours that adds findings to a review. A plain string is shorthand for `name`."""

    name: Name
    """The name under which workers register the function, with `@worker.scanner(NAME)`."""
    pool: PoolName | None = None
    """The pool that runs the scanner; by default the job's pool, or `default` if the agent runs the job itself."""
    timeout_sec: LookupSeconds = 30
    """Seconds that the scanner has. Without an answer in that time, the text is held for a person."""

    @model_validator(mode="before")
    @classmethod
    def _expand_shorthand(cls, value: Any) -> Any:
        return value if isinstance(value, dict) else {"name": value}

    @model_validator(mode="after")
    def _check_pool(self) -> Self:
        if self.pool in (AGENT_POOL, WORKFLOW_POOL):
            raise InvalidValue("a scanner needs a worker", "name a pool of workers, or remove `pool`")
        return self


class ActionEntry(StrictModel):
    """What the policy knows about the jobs of some job topics."""

    topics: Patterns
    """Patterns of the job topics that this entry describes. `*` matches any characters."""
    risk_tags: list[Tag] = []
    """Tags that the gate adds to these jobs. An agent can add further tags, but cannot remove these."""
    description: Text | None = None
    """What the action does. The agent API shows this text to models as the tool's description."""
    title: TitleText | None = None
    """A template for the title that people see, such as `Deploy {service}`. Braces contain payload paths."""
    stakes: Stakes | None = None
    """The payload paths of up to three values that reviewers should see first. This needs `title`."""
    run_by: Literal["worker", "agent"] | None = None
    """Who runs the job; by default a worker.

    With `agent`, the agent runs the job itself, so nothing forces it to obey the gate.
    """
    pool: PoolName | None = None
    """The worker pool that runs the job. Without this key, the pool `default` runs it."""
    retry: Literal["safe", "ask"] | None = None
    """What happens if a worker is lost during the job: `safe` runs the job again, and `ask` lets a person decide."""
    failures_count: bool | None = None
    """Whether a failed job counts as an error towards the agent's autonomy level.

    By default it counts, unless the action only reads or the job's topic is in `observed_topics`.
    """
    category: Name | None = None
    """A name by which approval requests and audit samples are routed to queues."""
    facts: dict[FactName, FactEntry] = {}
    """The values that rules can test, by name, such as `amount_usd`."""
    lookup: Annotated[dict[FactName, FactKind], Field(max_length=LOOKUP_FACTS_MAX)] | None = None
    """The facts that your function looks up before the job is judged, each as `number`, `boolean` or `text`."""
    lookup_by: PoolName | None = None
    """The pool that answers the lookup, or `application` to trust the program in which the agent runs.

    The default is the job's pool, or `default` if the agent runs the job itself.
    """
    lookup_timeout_sec: LookupSeconds | None = None
    """Seconds that the lookup has; by default 10. Without an answer in that time, a person is asked."""
    outbound: list[ManyPath] = []
    """The payload paths whose text leaves the company. The output policy reviews them before the job is granted."""
    scanners: Annotated[list[ScannerEntry], Field(max_length=SCANNERS_MAX)] = []
    """Functions of yours that also read the `outbound` text."""
    result_scanners: Annotated[list[ScannerEntry], Field(max_length=SCANNERS_MAX)] = []
    """Functions of yours that read the job's output before output review releases it."""
    customer_keys: list[Name] = []
    """The keys in the job's output that say whose record an object is, such as `account` or `customer.id`.

    An output with a record of anybody but the job's authenticated user or looked-up `customer` is held for a person.
    """
    reversible: bool | None = None
    """Whether the action can be undone. `false` makes its approval requests high-risk by default."""
    audience: Literal["customer", "internal", "agent"] | None = None
    """Who reads the job's output, which decides what output review removes.

    The default is `agent` with `run_by: agent`, and `customer` otherwise.
    """
    phrases: bool | None = None
    """With `true`, each class of phrases found in the payload, such as `legal_threat`, becomes a risk tag."""
    payload_schema: dict[str, Any] | None = None
    """A JSON Schema (2020-12) for the payload. A job whose payload does not match is refused."""
    tool_definition: str | None = None
    """The approved definition of an MCP tool as a JSON string, written by `sluicegate policy draft`.

    If the server's definition changes, each call needs approval.
    """
    retry_identity: Paths | None = None
    """The payload paths whose values make two jobs the same, for the facts `retry_count` and `done_before`."""
    target: Path | None = None
    """The payload path of the thing that the job acts on. The anomaly score notices new values."""
    references: dict[FactName, ManyPath] = {}
    """Maps a name to the payload path of an id by which auditors can find the job, such as `order: order.id`.

    These ids stay readable after an erasure.
    """
    effects: dict[ManyPath, EffectEntry] = {}
    """The arguments that contain commands, SQL, paths or URLs, by payload path.

    The gate reads them and adds risk tags for what they would do.
    """
    targets: dict[ManyPath, TargetEntry] = {}
    """The arguments that say whom or what the call reaches, by payload path.

    A target that is not known adds the tag `unknown_target`.
    """
    known_targets: list[Name] = []
    """The names of the lists whose entries count as known targets."""
    request_from: list[Name] | None = None
    """Who is trusted to report the user's request: names from `front_ends`, or `adapter`.

    A target that a trusted request names counts as known, and a model that reviews first sees only a trusted request.
    By default, nobody is trusted.
    """
    workspace: Workspace | None = None
    """The folder in which the agent works.

    Paths elsewhere count as outside. With `run_by: agent`, the value `adapter` uses the folders that the agent's
    adapter reports.
    """
    more_folders: list[Folder] = []
    """Further folders that count as inside the workspace, such as a second repository."""
    ask_once: bool | None = None
    """Whether an approval can cover similar calls for the rest of its conversation.

    The default is `permits.ask_once` in `bundle.yaml`. If that is `false`, this key cannot turn it on.
    """

    @model_validator(mode="after")
    def _check_workspace(self) -> Self:
        if self.workspace == ADAPTER and self.run_by != "agent":
            message = "an agent could name any workspace for a job that a worker runs"
            raise InvalidValue(message, "write the worker's folder, or add `run_by: agent` to this entry")
        return self

    @model_validator(mode="after")
    def _check_runner(self) -> Self:
        if self.pool == WORKFLOW_POOL:
            raise InvalidValue("this is the pool of the jobs that start a workflow", "choose another name")
        if self.pool == AGENT_POOL or (self.pool and self.run_by == "agent"):
            raise InvalidValue(
                "a job that the agent runs itself cannot have a pool of workers", "write `run_by: agent` without `pool`"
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
    def _check_lookup(self) -> Self:
        if self.lookup_by in (AGENT_POOL, WORKFLOW_POOL):
            raise InvalidValue(f"`{self.lookup_by}` is not a pool of workers", f"name one, or write `{BY_APPLICATION}`")
        return self

    @property
    def declarations(self) -> dict[str, FactEntry]:
        """All facts that the entry declares. A looked-up fact has its name in place of a path."""
        looked_up = {} if self.lookup is None else {**self.lookup, "lookup_failed": "boolean"}
        kinds = {name: "text" if kind == "text" else None for name, kind in looked_up.items()}
        return {
            name: FactEntry.model_validate({"path": name, "kind": kind}) for name, kind in kinds.items()
        } | self.facts

    @property
    def pools(self) -> set[str]:
        """The pools that the entry names for its jobs, its lookup and its scanners."""
        scanner_pools = (scanner.pool for scanner in (*self.scanners, *self.result_scanners))
        lookup_pool = AGENT_POOL if self.lookup_by == BY_APPLICATION else self.lookup_by
        return {pool for pool in (self.effective_pool, lookup_pool, *scanner_pools) if pool}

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
    """What the policy knows about job topics, such as their risk tags, facts and worker pools."""

    version: Version | None = None
    """A label for this version of the file. If all files share it, it names the published snapshot."""
    actions: list[ActionEntry]
    """The entries, in order.

    Every matching entry adds its `risk_tags`, `facts`, `effects`, `targets`, `known_targets` and `references`. Each
    other key comes from the first matching entry that sets it, but `phrases` is on if any matching entry turns it on.
    """
    exchange_rates: dict[Currency, Annotated[float, Field(gt=0, le=1e9)]] = {}
    """The value of one unit of each currency in US dollars, such as `EUR: 1.10`."""


class AgentKey(StrictModel):
    """The key with which an agent signs its intents."""

    kind: Literal["hmac", "ed25519"]
    """`hmac` is a shared key that Sluicegate derives for the agent. `ed25519` is the agent's own key pair."""
    public_key: PublicKey | None = None
    """With `kind: ed25519`, the agent's public key in base64."""


class InitialLevel(StrictModel):
    """The autonomy level at which an agent starts."""

    level: Annotated[int, Field(ge=0, le=99)]
    """The starting level."""
    domains: dict[Name, Annotated[int, Field(ge=0, le=99)]] = {}
    """Different starting levels for individual domains."""
    reason: Text
    """Why the agent starts at this level."""
    signer: PersonId
    """The person who takes responsibility for this starting level."""


class AgentEntry(StrictModel):
    """One agent."""

    id: AgentId
    """The agent's id."""
    owner: PersonId
    """The person who is responsible for the agent. The owner may not approve the agent's jobs."""
    version: Name
    """The agent's version. With a new version, the agent's autonomy level starts again and its permits end."""
    key: AgentKey
    """How the agent signs its intents."""
    agent_class: Name = Field(alias="class", default="default")
    """The agent's class. Rules can match it as `agent_class`, and `classes` in `bundle.yaml` can configure it."""
    initial_level: InitialLevel | None = None
    """The autonomy level at which the agent starts. Without this key, the agent starts at level 0."""
    pools: list[PoolName] | None = None
    """The worker pools that may run the agent's jobs; by default all pools.

    Jobs that the agent runs itself are not affected.
    """
    subjects: list[ProviderString] = []
    """The subjects at the `oidc` provider whose access tokens identify this agent."""
    key_seeds: bool = False
    """Whether the agent gets seeds, from which it derives the encryption keys of its jobs without asking for each.

    An agent that keeps a seed can read its own jobs even after they are erased. A seed does not open an output
    that review has not released.
    """


class AgentsDocument(StrictModel):
    """The agents that may submit jobs."""

    version: Version | None = None
    """A label for this version of the file. If all files share it, it names the published snapshot."""
    agents: list[AgentEntry]
    """One entry for each agent."""
    oidc: TokenIssuerEntry | None = None
    """The OpenID Connect provider whose access tokens the agent API accepts."""

    @model_validator(mode="after")
    def _check_subjects(self) -> Self:
        subjects = [subject for agent in self.agents for subject in agent.subjects]
        if subjects and self.oidc is None:
            raise InvalidValue(
                "an agent has `subjects`, but no login provider is configured", "describe it under `oidc`"
            )
        if twice := [subject for subject, count in Counter(subjects).items() if count > 1]:
            raise InvalidValue(f"the subject `{twice[0]}` is listed twice", "give it to one agent")
        return self


class BaselineEntry(StrictModel):
    """A summary of the jobs of all agents on one job topic."""

    n: Count
    """The number of jobs in the summary."""
    sketch: Text
    """The encoded summary. Do not edit it."""


class BaselineDocument(StrictModel):
    """The baseline for anomaly scores of new agents. `sluicegate policy impact --baseline` writes it."""

    version: Version | None = None
    """A label for this version of the file. If all files share it, it names the published snapshot."""
    baseline_format: Positive
    """The version of the format in which the summaries are encoded."""
    topics: dict[Text, BaselineEntry]
    """The summary for each job topic."""


KINDS_BY_NAME: Final[dict[str, type[BaseModel]]] = {
    "bundle": BundleDocument,
    "actions": ActionsDocument,
    "agents": AgentsDocument,
    "reviewers": ReviewersDocument,
    "output-policy": OutputPolicyDocument,
    "baseline": BaselineDocument,
}
KINDS_BY_KEYS: Final[tuple[tuple[str, type[BaseModel]], ...]] = (
    ("rules", RulesDocument),
    ("autonomy_levels", AutonomyDocument),
    ("audit", AuditDocument),
    ("approval_queue_policy", ContractDocument),
    ("trigger", WorkflowDocument),
    ("steps", WorkflowDocument),
    ("output_safety_decision", OutputResultDocument),
    *((key, ProgramsDocument) for key in ("programs", "files", "variables", "risky_words")),
    ("lists", ListsDocument),
    ("probes", ProbesDocument),
)


def get_file_stem(file: str) -> str:
    """Return the name of a file without folder and last suffix. It is the name of the layer."""
    return PurePosixPath(file).stem


def detect_kind(file: str, keys: set[str]) -> type[BaseModel] | None:
    """Return the model of a document by its name, else by its top-level keys; None when it is unknown."""
    by_name = KINDS_BY_NAME.get(get_file_stem(file))
    if by_name is not None:
        return by_name
    return next((model for key, model in KINDS_BY_KEYS if key in keys), None)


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
        known_keys = [key for key, _ in KINDS_BY_KEYS]
        first_key = next((key.value for key, _ in source.root.value if key.value != "version"), "")
        stem = next((name for name, kind in KINDS_BY_NAME.items() if keys <= kind.model_fields.keys()), None)
        if not first_key:
            fix = "begin with `rules:`"
        elif stem is None:
            fix = suggest(first_key, known_keys)
        else:
            name = stem + PurePosixPath(source.file).suffix
            fix = f"`{first_key}` is read only from a file named `{name}`, so rename this file or merge the two"
        source.add_fault((first_key,), "the kind of this document is unknown", fix, at_key=True)
        return None
    return validate_source(source, model)
