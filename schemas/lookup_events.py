"""The events with which the gate asks a user's function about a job: a lookup of facts, or a scanner.

    LookupAwaited    the gate's journal says that the job waits
    Lookup           the question goes to a pool, on the Kafka topic of its grants
    LookupAnswer     the pool's signed answer goes to `job.intents`, which agents can write but not read
    PrivateFacts     the part of the gate's next journal event that agents must not read

docs/guides/lookups.md describes lookups for users.
"""

from typing import Annotated, Final

import msgspec

from sluicegate.schemas.records import (
    AgentId,
    Cause,
    ControlOffset,
    CorrelationId,
    EarlierAgentIds,
    Event,
    Fact,
    FactKind,
    JobHash,
    JobId,
    JobTopic,
    JudgedTags,
    LookedUpTexts,
    OnBehalfOf,
    Pool,
    ReadingEvent,
    Sealed,
    Share,
    SubmissionSeq,
    Tenant,
    TextFinding,
    UserSource,
    WorkerId,
)

BY_WORKER: Final = "worker"
BY_APPLICATION: Final = "application"
LOOKUP_SOURCES: Final = (BY_WORKER, BY_APPLICATION)
"""The values of `Fact.source` for a looked-up fact."""
LOOKED_UP_BYTES_MAX: Final = 16_384
"""How large the JSON with the texts and details of one answer may be."""
FINDINGS_MAX: Final = 200
"""How many findings are recorded for one text. A scanner's answer may have no more."""

LookupId = Annotated[str, "id of one question to a lookup or a scanner"]


class WantedFact(msgspec.Struct, kw_only=True, frozen=True):
    """A fact that a lookup must return."""

    name: Annotated[str, "name of the fact"]
    kind: FactKind


class EarlierJob(msgspec.Struct, kw_only=True):
    """A job that was granted earlier in the same conversation. It has nothing that an erasure would remove."""

    job_id: JobId
    topic: JobTopic
    state: Annotated[str, "`granted` until the gate has read its end, and then its outcome, such as `succeeded`"]
    amount_usd: Annotated[float | None, "its amount; null if it has none, or if that is unknown"] = None


class LookupAwaited(ReadingEvent, kw_only=True):
    """The job waits for the answers of a lookup or of scanners."""

    job_hash: Annotated[str, "hash of the job as it was submitted, even if a reviewer has edited it"] = ""
    correlation_id: CorrelationId | None = None
    lookup_ids: Annotated[list[str], "the questions that have no answer yet"] = []
    unwritable_pools: Annotated[list[str], "pools that are not asked, because Kafka would refuse the question"] = []


class Lookup(Event, kw_only=True):
    """The gate asks a pool for the facts about a job, or for a scanner's findings. It allows nothing to run."""

    lookup_id: LookupId
    job_id: JobId
    agent_id: AgentId
    submission_seq: SubmissionSeq = 0
    tenant: Tenant
    topic: JobTopic
    pool: Pool
    payload: Annotated[Sealed, "the job's payload, or its unreviewed output if there is an `output_hash`; encrypted"]
    output_hash: Annotated[str, "for a scanner of results: SHA-256 in hex of the salt and the output; else empty"] = ""
    risk_tags: Annotated[list[str], "risk tags as submitted; part of the job's hash"] = []
    judged_tags: JudgedTags = []
    job_hash: JobHash
    on_behalf_of: OnBehalfOf | None = None
    user_source: UserSource = "agent"
    correlation_id: CorrelationId | None = None
    earlier_agent_ids: EarlierAgentIds = []
    control_offset: ControlOffset
    timeout_ms: Annotated[int, "how long after this record's append time an answer is useful, in ms; 0 for never"]
    constraints: Annotated[str, "`network_allowlist` and `max_runtime_sec` for the function, as canonical JSON"] = "{}"
    facts: Annotated[list[WantedFact], "the facts that the lookup must return"] = []
    scanner: Annotated[str, "name of the scanner that is asked; empty for the lookup of the job's topic"] = ""
    fields: Annotated[list[str], "for a scanner: the payload paths that it reads"] = []
    earlier_jobs: Annotated[list[EarlierJob], "for a scanner: the latest jobs of the conversation, oldest first"] = []


class LookupAnswer(Event, kw_only=True):
    """What a lookup or a scanner has returned; signed by its pool."""

    lookup_id: LookupId
    job_id: JobId
    agent_id: AgentId
    job_hash: Annotated[str, "hash of the job, as the worker computed it"]
    worker_id: WorkerId
    has_failed: Annotated[bool, "whether the function is missing, has raised an error or has run too long"] = False
    facts: Annotated[list[Fact], "the numbers and booleans; they are never encrypted or erased"] = []
    texts: LookedUpTexts | None = None
    findings: Annotated[list[TextFinding], "what a scanner has found"] = []


class PrivateFacts(Event, kw_only=True):
    """The complete lists of a journal event whose own lists leave out what agents must not read."""

    cause: Cause
    at_ms: Annotated[int, "time of the journal event, ms since the epoch"]
    job_id: JobId
    agent_id: AgentId
    submission_seq: SubmissionSeq = 0
    event_seq: Annotated[int, "seq of the journal event"]
    facts: Annotated[list[Fact], "all facts of a decision; empty for other events"] = []
    read_facts: Annotated[list[Fact], "all facts of the event's reading"] = []
    findings: Annotated[list[TextFinding], "the findings in the job's outbound text"] = []
    shares: Annotated[list[Share], "what the job adds to the sums of all agents, if the desk is asked"] = []
