"""The topic table: for each Kafka topic, its key, writers, readers, events and retention.

Topics, access rules and ClickHouse tables are created from this table. Kafka lets only the listed writers write to a
topic, so the topic of a record shows which roles can have written it:

    >>> sorted(get_topic_spec("job.decisions").writers)
    ['gate']
    >>> is_allowed_on_topic("Decision", "job.intents")
    False

The code refers to a topic by its *logical name*. The *Kafka name* also has the tenant as a prefix, except in the tenant
`default`:

    >>> to_kafka_name("acme", "job.intents"), to_kafka_name("default", "job.intents")
    ('acme.job.intents', 'job.intents')
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal

Role = Literal[
    "agent",
    "worker",
    "gate",
    "outputs",
    "desk",
    "workflows",
    "timers",
    "keys",
    "oversight",
    "notify",
    "projector",
    "api",
    "web",
    "reviewer",
    "operator",
    "monitor",
    "auditor",
]
"""A Kafka login. Each agent and each worker pool has its own login; every other role has exactly one."""

# The topics that other modules name, without the prefix of a tenant.
INTENTS: Final = "job.intents"
DECISIONS: Final = "job.decisions"
FACTS: Final = "job.facts"
STARTS: Final = "job.starts"
OUTPUTS: Final = "job.outputs"
RESULTS: Final = "job.results"
INCIDENTS: Final = "agent.incidents"
AUTONOMY: Final = "agent.autonomy"
AUDITS: Final = "agent.audits"
PERMITS: Final = "agent.permits"
REQUESTS: Final = "approval.requests"
VERDICTS: Final = "approval.verdicts"
APPROVAL_EVENTS: Final = "approval.events"
RESOLUTIONS: Final = "approval.resolutions"
NOTICES: Final = "approval.notices"
LOGINS: Final = "approval.logins"
TRIGGERS: Final = "workflow.triggers"
WORKFLOW_REPLIES: Final = "workflow.replies"
RUNS: Final = "workflow.runs"
TIMER_REQUESTS: Final = "timer.requests"
TIMER_FIRED_PREFIX: Final = "timer.fired."
"""This prefix plus a processor's name is the topic on which that processor's timers fire."""
GATE_TIMERS: Final = TIMER_FIRED_PREFIX + "gate"
OUTPUTS_TIMERS: Final = TIMER_FIRED_PREFIX + "outputs"
DESK_TIMERS: Final = TIMER_FIRED_PREFIX + "desk"
WORKFLOWS_TIMERS: Final = TIMER_FIRED_PREFIX + "workflows"
COMMANDS: Final = "control.commands"
SNAPSHOTS: Final = "policy.snapshots"
KEY_EVENTS: Final = "key.events"
KEY_ISSUES: Final = "key.issues"
DEAD_LETTERS: Final = "dead.letters"
TREE: Final = "log.tree"
JOB_INDEX: Final = "job.index"
PARTS: Final = "job.parts"
GRANTS_PREFIX: Final = "job.grants."
"""This prefix plus a pool's name is the topic of that pool's grants. The gate signs grants, and workers check that."""
TAKEN_PREFIX: Final = "job.taken."
"""This prefix plus a pool's name is the changelog in which the pool's workers record which grants they have taken."""

DEFAULT_TENANT: Final = "default"
DEFAULT_POOL: Final = "default"
FOREVER: Final = -1
DAY_MS: Final = 24 * 60 * 60 * 1000
MESSAGE_BYTES_MAX: Final = 1_000_000
"""Maximum size of a record (key, value and headers), in bytes."""
DEAD_LETTER_BYTES_MAX: Final = 2 * MESSAGE_BYTES_MAX
"""Maximum size of a dead letter, in bytes. It is larger because it contains a whole record of another topic."""


INTERNAL_WRITERS: Final[frozenset[Role]] = frozenset(
    {"gate", "outputs", "desk", "workflows", "timers", "oversight", "notify"}
)
"""Writers that are processors of Sluicegate.

The key service is not listed, because that would change the Kafka settings of its topics in existing tenants.
"""


@dataclass(frozen=True, slots=True)
class TopicSpec:
    """One row of the topic table.

    Attributes:
        name: The logical name.
        key: What the record key is, as a description for people.
        writers: The roles that may write to the topic.
        readers: The roles that may read the topic.
        retention_ms: How long Kafka keeps a record, or `FOREVER`.
        types: The event classes that belong on the topic.
        single_partition: Whether the topic has one partition. Otherwise the setting `partitions` applies.
        one_per: `pool` or `owner` if the row stands for one topic per pool or timer owner, as `job.grants.default`.
    """

    name: str
    key: str
    writers: frozenset[Role]
    readers: frozenset[Role]
    retention_ms: int
    types: tuple[str, ...]
    single_partition: bool = False
    one_per: Literal["", "pool", "owner"] = ""

    @property
    def is_internal(self) -> bool:
        """Whether only processors of Sluicegate write to the topic, and no program of a user."""
        return self.main_writers <= INTERNAL_WRITERS

    @property
    def main_writers(self) -> frozenset[Role]:
        """The writers, without the key service on `approval.requests`, where it only reports erased requests."""
        return self.writers - {"keys"} if self.name == REQUESTS else self.writers

    def config(self) -> dict[str, str]:
        """The Kafka settings of the topic; `up` refuses to run if they differ."""
        return {
            "cleanup.policy": "delete",
            "retention.ms": str(self.retention_ms),
            "retention.bytes": "-1",
            "message.timestamp.type": "LogAppendTime",
            "max.message.bytes": str(DEAD_LETTER_BYTES_MAX if self.name == DEAD_LETTERS else MESSAGE_BYTES_MAX),
            # The broker unpacks compressed batches and checks their size. Otherwise an agent could send a batch that
            # no client can unpack, and every reader of the topic would stop forever.
            "compression.type": "producer" if self.is_internal else "uncompressed",
        }


def _define_topic(
    name: str,
    key: str,
    writers: str,
    readers: str,
    types: str,
    *,
    retention_ms: int = FOREVER,
    single_partition: bool = False,
    one_per: Literal["", "pool", "owner"] = "",
) -> TopicSpec:
    """Build a row from names that are separated by spaces. The projector and auditors may read every topic."""
    common_readers = "projector auditor"
    return TopicSpec(
        name,
        key,
        frozenset(writers.split()),  # type: ignore[arg-type]  # the names are Role literals; a test checks them
        frozenset(f"{readers} {common_readers}".split()),  # type: ignore[arg-type]  # as above
        retention_ms,
        tuple(types.split()),
        single_partition,
        one_per,
    )


TOPICS: Final[tuple[TopicSpec, ...]] = (
    _define_topic(
        INTENTS,
        "agent",
        "agent api workflows worker",  # a worker writes only `LookupAnswer`
        "gate keys",
        "Intent Withdrawal Reinstatement Answer Confirmation Delivery UserRequest ConversationEnded LookupAnswer",
    ),
    _define_topic(
        DECISIONS,
        "agent",
        "gate",
        "agent api outputs workflows reviewer web keys",
        "Decision Granted Repeated Refused Held Closed Questioned Compared Noted Acknowledged "
        "AttemptLost Reopened Answered NotWithdrawn ScoreChanged IncidentRecorded BreachRecorded ConfirmationRecorded "
        "DeliveryRecorded UserRequestRecorded LookupAwaited",
    ),
    _define_topic(FACTS, "agent", "gate", "web keys", "PrivateFacts"),
    _define_topic(
        "job.grants",
        "job (agent for the pool `agent-itself`, and conversation for MCP tools)",
        "gate",
        "worker api",
        "Grant GrantWithdrawn Lookup",
        retention_ms=7 * DAY_MS,
        one_per="pool",
    ),
    _define_topic(
        STARTS,
        "agent",
        "worker api workflows",
        "outputs",
        # `RunOutput` is not on `job.outputs`, because `verify` recomputes it and so needs it forever.
        "Started Lapsed GrantRefused Progressed Ended StopAnswered Breached LookupAnswer RunOutput",
    ),
    _define_topic(OUTPUTS, "agent", "worker api", "outputs", "Output", retention_ms=30 * DAY_MS),
    _define_topic(
        RESULTS,
        "agent",
        "outputs",
        "gate agent api keys",
        "Result Quarantined AttemptOpened AttemptStarted AttemptRenewed AttemptReopened AttemptEnded Parked "
        "RunOutputReviewed Refused Noted",
    ),
    _define_topic(INCIDENTS, "agent", "monitor operator", "gate", "Incident"),
    _define_topic(AUTONOMY, "agent", "gate", "reviewer web", "LevelChanged"),
    _define_topic(AUDITS, "agent", "gate", "reviewer web oversight", "AuditDrawn Finding ProbeDrawn"),
    _define_topic(PERMITS, "agent", "gate", "reviewer web keys", "PermitOffered PermitGiven PermitUsed PermitEnded"),
    _define_topic(
        REQUESTS,
        "desk",
        "gate outputs workflows keys",  # the key service writes only `RequestErased`
        "desk reviewer web keys",
        "ApprovalRequest RequestWithdrawn RequestErased RequestAnswered RequestTitle Comparison ActionEnded "
        "ProbePlanted Relay",
    ),
    _define_topic(
        VERDICTS,
        "desk",
        "reviewer web oversight",
        "desk",
        "Verdict Viewed Handling Duty Alarm LoginChecked PermitCommand ModelVerdict Correction",
    ),
    _define_topic(
        APPROVAL_EVENTS,
        "desk",
        "desk",
        "reviewer web notify oversight keys",
        "RequestOpened RequestEscalated VerdictAccepted ViewAccepted Resolved Handled DutyChanged SecondReviewDrawn "
        "RequestTitled Alarmed LoginAccepted AliasMatched PermitCommandAccepted Refused Noted "
        "ProbeRevealed ScoresRecorded ModelAnswered RequestPassedOn SignOffRequested CorrectionAccepted",
    ),
    _define_topic(
        RESOLUTIONS,
        "reply_key",
        "desk",
        "gate outputs workflows",
        "Resolution Question ComparisonAnswered PermitCommandForwarded PermitsRecalled CorrectionForwarded Relayed",
    ),
    _define_topic(LOGINS, "desk", "desk", "reviewer web oversight keys", "LoginAccepted", single_partition=True),
    _define_topic(NOTICES, "channel", "notify", "notify reviewer web operator", "Notice"),
    _define_topic(
        TIMER_REQUESTS,
        "the owner's key",
        "gate outputs desk workflows",
        "timers",
        "TimerRequest",
        retention_ms=90 * DAY_MS,
    ),
    _define_topic(
        "timer.fired", "the owner's key", "timers", "gate outputs desk workflows", "TimerFired", one_per="owner"
    ),
    _define_topic(TRIGGERS, "run", "agent operator", "workflows", "Trigger RunCommand"),
    _define_topic(
        WORKFLOW_REPLIES,
        "run",
        "gate outputs",
        "workflows",
        "Decision Granted AttemptEnded Closed Refused Quarantined Result RunGranted GrantWithdrawn RunOutputReviewed",
    ),
    _define_topic(
        RUNS,
        "run",
        "workflows",
        "agent reviewer web",
        "RunStarted StepChanged RunChanged RunEnded Refused Noted",
    ),
    _define_topic(
        COMMANDS,
        "scope",
        "operator oversight web gate projector",  # the last two only report that the log has lost records
        "gate outputs desk workflows worker timers keys oversight reviewer web agent api",
        "Command TokenChanged MemberEnrolled MemberRevoked KeysRenewed",
        single_partition=True,
    ),
    _define_topic(
        SNAPSHOTS,
        "digest",
        "operator oversight",
        "gate outputs desk workflows worker keys oversight reviewer web agent api",
        "SnapshotPublished",
        single_partition=True,
    ),
    _define_topic(KEY_EVENTS, "agent", "keys", "keys", "KeysMade KeysErased", single_partition=True),
    # Separate from `key.events`, which the key service reads back: this one grows with every access.
    _define_topic(KEY_ISSUES, "agent", "keys", "", "KeyIssued TraceViewed", single_partition=True),
    _define_topic(
        DEAD_LETTERS, "the cause's", "gate outputs desk workflows", "operator", "DeadLetter", retention_ms=90 * DAY_MS
    ),
    _define_topic(TREE, "tenant", "projector", "", "TreeExtended CheckpointSigned KeysListed", single_partition=True),
)

DERIVED_TOPICS: Final[tuple[TopicSpec, ...]] = (
    _define_topic(JOB_INDEX, "block", "projector", "agent", ""),
    _define_topic(PARTS, "part", "worker", "api", "", retention_ms=7 * DAY_MS),
)
"""Topics that are not a part of the log. The log can rebuild `job.index`, and has a hash of each record's content in
`job.parts`.

They hold no events. So they are not in the Merkle tree, in ClickHouse or in the archive, and `verify` ignores them.
"""
COPY_TOPICS: Final = frozenset({WORKFLOW_REPLIES, LOGINS})
"""Topics that repeat events of other journals. In ClickHouse, such a copy is only in the table `events`."""
_JOURNALED_TYPES: Final = frozenset(kind for spec in TOPICS if spec.name not in COPY_TOPICS for kind in spec.types)
TOPICS_BY_NAME: Final[dict[str, TopicSpec]] = {spec.name: spec for spec in TOPICS}


@dataclass(frozen=True, slots=True)
class Application:
    """One consumer group and the topics it reads: a pure step (``exactly_once``) or a Faust application.

    Do not change the inputs of an existing application: the engine names the state store after them, so another input
    means an empty state. ``journal`` is the topic with at least one event for each input.
    """

    name: Role
    inputs: tuple[str, ...]
    journal: str
    exactly_once: bool = True


APPLICATIONS: Final[dict[str, Application]] = {
    app.name: app
    for app in (
        Application(
            "gate",
            (INTENTS, RESOLUTIONS, RESULTS, INCIDENTS, GATE_TIMERS),
            DECISIONS,
        ),
        Application(
            "outputs",
            (DECISIONS, STARTS, OUTPUTS, RESOLUTIONS, OUTPUTS_TIMERS),
            RESULTS,
        ),
        Application("desk", (REQUESTS, VERDICTS, DESK_TIMERS), APPROVAL_EVENTS),
        Application(
            "workflows",
            (TRIGGERS, WORKFLOW_REPLIES, RESOLUTIONS, WORKFLOWS_TIMERS),
            RUNS,
        ),
        Application("timers", (TIMER_REQUESTS,), "", exactly_once=False),
        Application("notify", (APPROVAL_EVENTS,), NOTICES, exactly_once=False),
    )
}
TIMER_OWNERS: Final = ("gate", "outputs", "desk", "workflows")


def to_kafka_name(tenant: str, name: str) -> str:
    """Convert a logical topic name (``job.grants.default``) to its Kafka name in a tenant."""
    return name if tenant == DEFAULT_TENANT else f"{tenant}.{name}"


def to_logical_name(tenant: str, topic: str) -> str:
    """Convert a Kafka topic name to its logical name. Raises ValueError for a topic of another tenant."""
    if tenant == DEFAULT_TENANT:
        return topic
    prefix = f"{tenant}."
    if not topic.startswith(prefix):
        raise ValueError(f"topic `{topic}` does not belong to tenant `{tenant}`")
    return topic[len(prefix) :]


def get_topic_spec(name: str) -> TopicSpec:
    """Look up a logical name in the topic table, also one like ``job.grants.default``. Raises KeyError."""
    if name in TOPICS_BY_NAME:
        return TOPICS_BY_NAME[name]
    family = name.rsplit(".", 1)[0]
    spec = TOPICS_BY_NAME[family]
    if not spec.one_per:
        raise KeyError(name)
    return spec


def is_allowed_on_topic(kind: str, topic: str) -> bool:
    """Check that an event class belongs on a logical topic. Only the topic proves who wrote an event."""
    try:
        return kind in get_topic_spec(topic).types
    except KeyError:
        return False


def is_copy(kind: str, topic: str) -> bool:
    """Return whether an event of this class on this logical topic repeats an event of another topic."""
    return topic in COPY_TOPICS and kind in _JOURNALED_TYPES


def list_topic_names(pools: tuple[str, ...] = (DEFAULT_POOL,)) -> list[str]:
    """Return all logical topic names. A row with ``one_per`` gives one name for each pool or each timer owner."""
    topic_names: list[str] = []
    for spec in TOPICS:
        suffixes = {"pool": pools, "owner": TIMER_OWNERS, "": ()}[spec.one_per]
        topic_names.extend(f"{spec.name}.{suffix}" for suffix in suffixes)
        if not spec.one_per:
            topic_names.append(spec.name)
    return topic_names
