"""Events of trust: how an agent's autonomy level changes, which jobs are audited, and what the auditors find."""

from typing import Annotated, Final

from sluicegate.schemas.records import (
    AgentId,
    AgentVersion,
    Cause,
    ControlOffset,
    DecisionKind,
    DeskName,
    ErrorClass,
    Event,
    FindingKind,
    JobId,
    JobOutcome,
    JobTopic,
    Journal,
    LevelChangeType,
    PolicySnapshot,
    Probability,
    Queue,
    Reason,
    RequestId,
    Severity,
)

Stratum = Annotated[str, "the risk tag that set the sampling rate; `other` if none, `all` if the rate is uniform"]
Revision = Annotated[int, "0 for the first finding about a sample, and one more for each correction"]
FINDINGS: Final[tuple[FindingKind, ...]] = ("correct", "wrong", "harmful")
"""What an auditor may choose, from the best to the worst."""


class TrustEvent(Event, kw_only=True):
    """The base class of events about autonomy and audits."""

    cause: Cause
    at_ms: Annotated[int, "time used: the later of the key's last time and the input's append time, ms since the epoch"]
    number: Annotated[int, "number among the agent's changes of level, or among its audits, from 1, without gaps"]
    control_offset: ControlOffset
    logic_version: Annotated[int, "version of the logic that decided"]


class LevelChanged(TrustEvent, kw_only=True):
    """An agent's autonomy level changed, or a person is asked to change it."""

    agent_id: AgentId
    agent_version: AgentVersion
    change: LevelChangeType
    level_before: Annotated[int, "the level before"]
    level: Annotated[int, "the level now; for `requested`, the level asked for"]
    reason: Reason
    successes_count: Annotated[int, "successes in the review period before the change"]
    errors_count: Annotated[int, "errors in the review period before the change"]
    labelled_correct_count: Annotated[int, "freed jobs that people found correct at the level before"]
    labelled_wrong_count: Annotated[int, "errors and objections among the freed jobs at the level before"]
    job_id: JobId | None = None
    request_id: RequestId | None = None
    by: Annotated[str | None, "key id of the person who decided, if one did"] = None
    domain: Annotated[str | None, "the domain of topics that the level applies to; null for topics of none"] = None
    policy_snapshot: PolicySnapshot


class AuditDrawn(TrustEvent, kw_only=True):
    """Whether a finished job is audited, and how likely that was."""

    agent_id: AgentId
    agent_version: AgentVersion
    job_id: JobId
    topic: JobTopic
    outcome: JobOutcome
    stratum: Stratum
    probability: Probability
    mandatory: Annotated[bool, "whether a rule requires the audit"]
    drawn: Annotated[bool, "whether the job is audited"]
    epoch: Annotated[int, "sampling period whose key was used; 0 if there was none, then all are drawn"]
    confidence: Annotated[float | None, "the agent's own confidence"] = None
    decision: DecisionKind | None = None
    approved_by: Annotated[list[str], "who approved the job or released its output"] = []
    queue: Queue | None = None
    request_id: RequestId | None = None
    policy_snapshot: PolicySnapshot
    is_unreliable: Annotated[bool, "whether only people who miss too many probes approved the job"] = False


class Finding(TrustEvent, kw_only=True):
    """What an auditor says about a sampled job. Of several findings for one request, the last revision counts."""

    agent_id: AgentId
    job_id: JobId
    topic: JobTopic
    request_id: RequestId
    finding: FindingKind
    error_class: ErrorClass | None = None
    severity: Severity | None = None
    note: Annotated[str | None, "the auditor's words"] = None
    by: Annotated[str, "key id of the auditor"]
    stratum: Stratum
    probability: Probability
    revision_number: Revision = 0
    replaces: Annotated[FindingKind | None, "for a correction: the finding before"] = None


class Correction(Event, kw_only=True):
    """A reviewer asks to replace the finding about a sample; signed."""

    correction_id: Annotated[str, "id of the correction"]
    request_id: RequestId
    desk: DeskName
    revision_number: Annotated[int, "the revision that the new finding gets, so that a repeated record changes nothing"]
    finding: FindingKind
    error_class: ErrorClass | None = None
    severity: Severity | None = None
    reason: Annotated[str, "why the earlier finding is mistaken"]


class CorrectionAccepted(Journal, kw_only=True):
    """The desk accepted a correction. One that favours the agent applies only when a second person has sent it too."""

    correction_id: Annotated[str, "id of the correction"]
    request_id: RequestId
    job_id: JobId
    agent_id: AgentId
    by: Annotated[str, "the reviewer, from the verified signature"]
    revision_number: Revision
    finding: FindingKind
    reason: Annotated[str, "the reviewer's words"]
    needs_second_person: Annotated[bool, "whether the earlier finding still stands"]


class CorrectionForwarded(Event, kw_only=True):
    """A correction that applies, for the gate; signed by the desk."""

    request_id: RequestId
    job_id: JobId
    agent_id: AgentId
    by: Annotated[str, "the reviewer who sent it last"]
    revision_number: Revision
    finding: FindingKind
    error_class: ErrorClass | None = None
    severity: Severity | None = None
    reason: Annotated[str, "that reviewer's words"]
