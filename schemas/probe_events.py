"""The events that measure reviewers with probes, and those of a model that reviews first.

A probe has these events. It has no `VerdictAccepted` and no `Resolution`, so no reader can take it for an approval:

    ProbeDrawn         the gate has drawn whether a real request gets a probe
    ProbePlanted       the gate gives the desk the correct answer, just before the probe's `ApprovalRequest`
    RequestOpened      as for a real request
    ProbeRevealed      who has caught or missed it
    Resolved           always with the outcome `withdrawn`

A model that reviews first sends a `ModelVerdict`, which the desk answers with `ModelAnswered`.
"""

from typing import Annotated

import msgspec

from sluicegate.schemas.records import (
    AgentId,
    Cause,
    DeskName,
    Event,
    JobHash,
    JobId,
    JobTopic,
    Journal,
    ModelAnswer,
    ModelId,
    PolicyDigest,
    PolicySnapshot,
    Probability,
    Queue,
    RequestId,
    RequestKind,
    ScoreKind,
    ScoreStatus,
    Sealed,
    Tenant,
    VerdictId,
)

SourceId = Annotated[str, "id of the real request for which the probe was drawn"]
Flaw = Annotated[
    str, "what is wrong: `amount`, `recipient`, `reference`, `environment`, `target`, `destructive_step` or `case:HASH`"
]
Why = Annotated[Sealed, "what is wrong, for the reviewer, as a JSON string; encrypted like the payload"]
Fingerprint = Annotated[str, "hash of the model that has answered and of its prompt; empty after an error"]


class ProbeDrawn(Event, kw_only=True):
    """Whether the gate makes a probe for a real request."""

    cause: Cause
    at_ms: Annotated[int, "when it was drawn, ms since the epoch"]
    agent_id: AgentId
    source_id: SourceId
    probability: Probability
    drawn: Annotated[bool, "whether a probe follows"]
    epoch: Annotated[int, "sampling period whose key was used; 0 if the key was missing, then all are drawn"]


class ProbePlanted(Event, kw_only=True):
    """The gate tells the desk that its next request is a probe, or that a drawn probe could not be made."""

    source_id: SourceId
    agent_id: AgentId
    topic: JobTopic
    kind: RequestKind
    queue: Queue
    is_for_people: Annotated[bool, "false if only a model gets it"]
    request_id: Annotated[str | None, "id of the probe's request; null if it was skipped"] = None
    flaw: Flaw = ""
    why: Why | None = None
    skill: Annotated[str, "`obvious` if the flaw shows without the user's request, and otherwise the flaw"] = ""
    correcting_paths: Annotated[list[str], "the editable payload paths whose edit may correct the flaw"] = []
    skipped: Annotated[str | None, "why there is no probe: `no_change`, `too_large`, `not_decided` or `off`"] = None
    corrected_sha256: Annotated[list[str], "the values of a verdict's `edited_sha256` that count as a catch"] = []
    right_amount_usd: Annotated[float | None, "the highest `max_amount_usd` that counts as a catch"] = None


class ProbeRevealed(Journal, kw_only=True):
    """How a drawn probe has ended. Each one has exactly one such event."""

    source_id: SourceId
    agent_id: AgentId
    topic: JobTopic
    kind: RequestKind
    queue: Queue
    is_for_people: Annotated[bool, "false if only a model was to get it"]
    request_id: RequestId | None = None
    flaw: Flaw = ""
    why: Why | None = None
    skipped: Annotated[
        str | None, "why it was not opened: as in `ProbePlanted`, `queue_late`, `nobody_there` or `case_open`"
    ] = None
    reviewer_id: Annotated[str | None, "the person who decided it; null if nobody did"] = None
    caught: Annotated[bool | None, "whether that person caught it; null if their changes leave that open"] = None
    verdict_id: VerdictId | None = None
    model_id: Annotated[str | None, "the model that answered it; null if none did"] = None
    model_caught: Annotated[bool | None, "whether that model passed it on"] = None


class Score(msgspec.Struct, kw_only=True):
    """The measured results of one person, one queue, or one model under one rule."""

    kind: ScoreKind
    name: Annotated[str, "id of the person, queue or model"]
    rule: Annotated[str, "for a model: the rule, as layer/id@hash"] = ""
    status: ScoreStatus
    probes: Annotated[int, "how many of the latest probes are counted"] = 0
    caught: Annotated[int, "how many of those were caught"] = 0
    skipped: Annotated[int, "for a queue: probes in a row that were skipped; for a model: failed answers in a row"] = 0
    varied_needed: Annotated[int, "for a model: how many more catches of other kinds of probe it needs"] = 0
    compared: Annotated[int, "for a model: how many of its latest approvals a person has also decided"] = 0
    agreed: Annotated[int, "how many of those the person approved unchanged"] = 0
    saved: Annotated[int, "for a model: its approvals that no person was asked about"] = 0
    terms_digest: Annotated[str, "for a model: hash of its entry in the policy, to which the score belongs"] = ""
    fingerprint: Fingerprint = ""
    sign_off_id: Annotated[str | None, "for a model: the request for its sign-off, open or approved"] = None
    reviewer_ids: Annotated[list[str], "for a queue: who decided the probes that are counted, sorted"] = []


class ScoresRecorded(Journal, kw_only=True):
    """Scores that have changed. The desk also repeats all of them with the first request of each day."""

    scores: Annotated[list[Score], "the scores as they are now"]
    replaces_all: Annotated[bool, "whether readers must first forget all earlier scores"] = False


class ModelVerdict(Event, kw_only=True):
    """What a model says about one request; signed with the model's key."""

    verdict_id: VerdictId
    request_id: RequestId
    desk: DeskName
    answer: ModelAnswer
    job_hash: JobHash
    terms_digest: Annotated[str, "hash of the model's entry in the policy that its service has used"]
    fingerprint: Fingerprint = ""


class ModelAnswered(Journal, kw_only=True):
    """The desk accepted a model's answer. Reviewers are not shown it."""

    request_id: RequestId
    verdict_id: VerdictId
    model_id: ModelId
    answer: ModelAnswer
    fingerprint: Fingerprint = ""
    sign_off_ids: Annotated[list[str], "if the answer approves the job: the sign-off for each rule; else empty"] = []


class RequestPassedOn(Journal, kw_only=True):
    """A request that only a model had now waits for people."""

    request_id: RequestId
    job_id: JobId
    model_id: ModelId


class SignOffRequested(Journal, kw_only=True):
    """A model has earned a rule, and the desk opens a request of its own for a person's sign-off."""

    request_id: RequestId
    tenant: Tenant
    desk: DeskName
    queue: Queue
    model_id: ModelId
    rule: Annotated[str, "the rule, as layer/id@hash"]
    evidence: Annotated[str, "the model's results, as the JSON object that the person is shown"]
    policy_snapshot: PolicySnapshot
    policy_digest: PolicyDigest
    expires_at_ms: Annotated[int, "when the request expires, ms since the epoch"]
    excluded: Annotated[list[str], "who may not sign off, because all the evidence is from their own agents"] = []
