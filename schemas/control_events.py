"""The events that operate the system: commands, policy snapshots, timers, enrolments, keys and dead letters."""

from typing import Annotated

from sluicegate.schemas.records import WORDING, Cause, CommandId, CommandKind, Event, PolicySnapshot, Reason, Sealed

TimerKey = Annotated[str, "key of the owner's state that the timer belongs to"]
KeyMonth = Annotated[str, "the month of the keys, `yyyy-mm` in UTC"]
KeyProof = Annotated[str, "HMAC-SHA256 in hex over the other fields; without it the key service ignores the event"]
TimerId = Annotated[str, "id of the timer, unique for owner and key"]


class Acknowledged(Event, kw_only=True):
    """One gate process has read one record of a control topic: a command or a policy snapshot."""

    instance: Annotated[str, "name of the process"]
    control_offset: Annotated[int, "offset of the record in its topic"]
    command_id: Annotated[str, "id of the command, or digest of the snapshot; empty if unreadable"]
    accepted: Annotated[bool, "whether it took effect"]
    code: Annotated[str | None, "why not, a machine-readable code"] = None
    policy_snapshot: Annotated[str | None, "policy snapshot that is active after a command"] = None
    topic: Annotated[str, "topic of the record: `control.commands` or `policy.snapshots`"] = "control.commands"
    accepted_checksum: Annotated[int, "CRC-32 of the offsets of all accepted commands so far; 0 for a snapshot"] = 0


class TimerRequest(Event, kw_only=True):
    """Wake an application for a key at a given time. The same timer id again replaces the timer."""

    owner: Annotated[str, "the application to wake"]
    key: TimerKey
    timer_id: TimerId
    fire_at_ms: Annotated[int, "when, ms since the epoch"]
    after_control_offset: Annotated[int | None, "and only after a command beyond this offset that may end a pause"] = (
        None
    )


class TimerFired(Event, kw_only=True):
    """The time of a timer has come."""

    owner: Annotated[str, "the application that is woken"]
    key: TimerKey
    timer_id: TimerId
    fire_at_ms: Annotated[int, "the time it was set for, ms since the epoch"]


class Command(Event, kw_only=True):
    """A command to every process; signed by an operator, or by a person whose role the policy names."""

    command_id: CommandId
    kind: CommandKind
    scope: Annotated[str, "`everything`, `agent:<id>`, `topic:<glob>`, `tag:<tag>` or `job:<id>`"]
    policy_snapshot: PolicySnapshot | None = None
    policy_digest: Annotated[str | None, "for activate: SHA-256 in hex of the policy snapshot"] = None
    settings: Annotated[str, "for activate: the settings that decisions depend on, as canonical JSON"] = "{}"
    reason: Reason | None = None
    by: Annotated[str, "who gives the command; must be the signer"]
    previous: Annotated[str | None, "for activate: name of the policy snapshot that was active before"] = None
    difference: Annotated[list[str], "for activate: what changes in the policy, in words"] = []
    ref: Annotated[str | None, "for sign_off: id of the activate command that is agreed to"] = None
    jobs: Annotated[list[str], "for records_lost: jobs that may have run, as `job:AGENT/ID`; adds to a report"] = []
    until_ms: Annotated[int | None, "for break_glass: when emergency access ends, ms since the epoch"] = None
    level: Annotated[int | None, "for set_level: the autonomy level"] = None
    epoch: Annotated[int | None, "for epoch and reveal: number of the period of sampled audits"] = None
    commitment: Annotated[str | None, "for epoch: SHA-256 in hex of the period's secret key"] = None
    scale: Annotated[str | None, "for epoch: factor for all sampling rates, a decimal"] = None
    revealed: Annotated[str | None, "for reveal: the period's key, in hex"] = None
    domain: Annotated[str | None, "for set_level: the domain of topics it applies to; null for all"] = None
    logic_version: Annotated[int | None, "for upgrade: the version of the steps' logic from now on"] = None
    detector_version: Annotated[int | None, "for upgrade: the oldest version of detectors that may still run"] = None


# A control record and not a part of the policy, because revoking a token must not wait for a sign-off.
class TokenChanged(Event, kw_only=True):
    """An operator gave an agent a new token for the agent API, or revoked tokens. By default its earlier tokens end."""

    command_id: CommandId
    scope: Annotated[str, "`agent:<id>`"]
    token_sha256: Annotated[str | None, "SHA-256 in hex of the new token; null if tokens are only revoked"] = None
    by: Annotated[str, "who changed it; must be the signer"]
    expires_at_ms: Annotated[int | None, "when the token stops working, ms since the epoch; null: never"] = None
    user: Annotated[str | None, "the end user of the new token; with a user, only that user's tokens end"] = None
    keeps_others: Annotated[bool, "whether the agent's other tokens stay valid"] = False
    revokes: Annotated[str | None, "with `keeps_others`: the id of one token that ends, the beginning of its hash"] = (
        None
    )


class MemberEnrolled(Event, kw_only=True):
    """The tenant's first operator enrolled a host for one role, with a key of its own."""

    command_id: CommandId
    member_id: Annotated[str, "the name and some digits; never used again"]
    role: Annotated[str, "`agent`, `worker`, `reviewer`, `operator`, or the name of a process"]
    name: Annotated[str, "what operators call it; unique among the valid members of the role"]
    subject: Annotated[str, "the agent, pool, person or operator that it acts for; else empty"] = ""
    public_key: Annotated[str, "its Ed25519 public key, in base64"]
    consent: Annotated[bytes, "for a reviewer: signature of the person's own key over this key; else empty"]
    by: Annotated[str, "who enrolled it; must be the signer"]


class MemberRevoked(Event, kw_only=True):
    """An operator ended an enrolment. What the member signs from now on does not count."""

    command_id: CommandId
    member_id: Annotated[str, "id of the member"]
    reason: Reason | None = None
    by: Annotated[str, "who revoked it; must be the signer"]


class KeysRenewed(Event, kw_only=True):
    """The tenant has new keys. The former ones count only for earlier records, and every enrolment ends."""

    command_id: CommandId
    number: Annotated[int, "how often the keys were renewed, with this time"]
    operator_key: Annotated[str, "the first operator's new public key, in base64"]
    reason: Reason | None = None
    by: Annotated[str, "the first operator, who signs this with the former key"]


class KeysMade(Event, kw_only=True):
    """The key service made the keys of an agent for a month. It gives out none of them before this is in the log."""

    agent_id: Annotated[str, "the agent whose jobs the keys encrypt"]
    month: KeyMonth
    made_at_ms: Annotated[
        int, "when, ms since the epoch; distinguishes these keys from others for the same agent and month"
    ]
    proof: KeyProof = ""


class KeysErased(Event, kw_only=True):
    """The key service erased keys. It erases them again in a key store that comes from a backup."""

    agent_id: Annotated[str, "the agent whose jobs the keys encrypted"]
    month: KeyMonth
    key_class: Annotated[str | None, "`quarantine` for the keys of held outputs only; null for all"] = None
    job_digits: Annotated[str | None, "the job, as in a key id; null for all jobs of the month"] = None
    reason: Reason
    by: Annotated[str, "who asked for it"]
    erased_at_ms: Annotated[int, "when, ms since the epoch"]
    proof: KeyProof = ""


class KeyIssued(Event, kw_only=True):
    """The key service gives a reviewer a key of a request. It gives none before this is in the log."""

    agent_id: Annotated[str, "the agent whose job the key encrypts"]
    request_id: Annotated[str, "the approval request"]
    person: Annotated[str, "the reviewer"]
    records_looks: Annotated[bool, "whether their client says that it writes a `look` for whatever it shows"]
    proof: KeyProof = ""


class TraceViewed(Event, kw_only=True):
    """The key service gives a person the content of the calls in a trace. It gives none before this is in the log."""

    agent_id: Annotated[str, "the agent of the latest of these calls"]
    request_id: Annotated[str, "the approval request whose trace it is; empty for the trace of a job"]
    person: Annotated[str, "the reader"]
    jobs: Annotated[list[str], "the jobs whose content the person gets, each as `job:AGENT/ID`"]
    nonce: Annotated[str, "the nonce of the person's signed question, which tells one view from the next"]
    proof: KeyProof = ""


class SnapshotPublished(Event, kw_only=True):
    """One policy snapshot: all documents of a policy folder, never changed afterwards."""

    name: Annotated[str, "the policy's version, a colon and the first six hex digits of the digest"]
    digest: Annotated[str, "SHA-256 in hex of the RFC 8785 JSON of the documents"]
    documents: Annotated[str, "file names and their parsed documents, as canonical JSON"] = "{}"
    publisher: Annotated[str, "who published it; must be the signer"]
    git_commit: Annotated[str | None, "git commit of the folder"] = None
    git_dirty: Annotated[bool, "whether the folder had changes that were not committed"]
    kafka_id: Annotated[str | None, "in the first record: the id that Kafka has given this topic, or its cluster"] = (
        None
    )


class DeadLetter(Event, kw_only=True):
    """An input that could not be processed, kept in full."""

    application: Annotated[str, "the application that could not process it"]
    cause: Cause
    reason: Annotated[str, "why, a machine-readable code"]
    message: Annotated[str, WORDING, "why and what to do, for people"]
    key: Annotated[bytes, "key of the input"]
    value: Annotated[Sealed, "value of the input, encrypted"]
    headers: Annotated[dict[str, bytes], "headers of the input"]
    appended_at_ms: Annotated[int, "append time of the input, ms since the epoch"]
    paused_at_offset: Annotated[int | None, "if the gate has paused the key's agent: the control offset then"] = None
