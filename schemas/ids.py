"""Derive ids from their causes, and define the fixed names that several packages share.

Steps use no random ids. The same cause always gives the same id, so a replay writes the same bytes:

    >>> derive_id("grant", "refund-17", 1) == derive_id("grant", "refund-17", 1)
    True
"""

from __future__ import annotations

import hashlib
import re
from typing import Final

from sluicegate.schemas.payload import join_framed
from sluicegate.schemas.records import Fact

ID_HEX_DIGITS = 32
WORKFLOW: Final = "workflow/"
"""Prefix of the agent ids of workflows: `workflow/customer-refund`."""
ENGINE_AGENT: Final = WORKFLOW + "_engine"
"""The agent id of the keys that belong to the workflow engine itself. No workflow's name begins with an underscore."""
WORKFLOW_POOL: Final = "workflow-engine"
"""The pool of the jobs that start a workflow. It has no workers and no Kafka topic: the workflow engine runs them."""
CALLED_RUN: Final = "run-call"
"""The kind of id that a run has if a job has started it. A trigger cannot use such an id."""
BY_USER: Final = "user"
"""Who ended a job that its user did not confirm."""
BY_RETENTION: Final = "service/keys"
"""Who erased keys because `content_retention_days` had passed."""
BY_FAILSAFE: Final = "step/failsafe"
"""Has ended a job or a request, because a step could not process an input about it."""
BY_KAFKA: Final = "kafka"
"""Who ended a job whose grant could not be written, because the topic of its pool is missing or forbidden."""
UNKNOWN_JOB: Final = "unknown job"
"""The reason of `NotWithdrawn` if the gate knows no such job."""
AGENT_WITHDREW: Final = "the agent withdrew the job"
"""Why a worker or the agent API refuses the grant of a job that was cancelled."""
GRANT_WITHDRAWN_DETAIL: Final = f"worker says: {AGENT_WITHDREW}"
"""`AttemptEnded.detail` after a worker has refused such a grant."""
WITHDRAWAL_LAG_SEC_MAX: Final = 2.0
"""A worker takes no grant whose `GrantWithdrawn` was written longer ago than this."""
CLOSED_BY_REVIEW: Final = "outputs"
"""`Closed.by` of a job that has a `Result`. The cause of that `Closed` is the result."""
AGENT_POOL: Final = "agent-itself"
"""The pool of jobs that their agent runs itself (`run_by: agent`). It has no workers: the API takes its grants."""
RUNNER_ID: Final = rf"{AGENT_POOL}\.[0-9a-f]{{24}}"
"""The pattern of the id of one call of an agent that runs a job itself."""
RUN_BY_AGENT: Final = Fact(name="run_by_agent", value=1.0, source="actions.yaml")
"""The fact that marks each approval request about such a job."""
NOT_ENFORCED: Final = (
    "The agent runs this job itself. Sluicegate gives the permission and reviews what the agent reports. "
    "It cannot enforce limits, and an agent could act without asking."
)
"""The notice that is displayed with every job that its agent runs itself."""
BY_POLICY: Final = "policy:"
"""Prefix of the approver's name if a rule approved because nobody answered in time: `policy:layer/rule`."""
BY_MODEL: Final = "model:"
"""Prefix of the approver's name if a model approved: `model:screener`. No person's id has a colon."""
BY_DEVELOPER: Final = "developer:"
"""Prefix of the approver's name if a developer confirmed their own agent's job in `sluicegate dev`: `developer:ann`."""
NOT_A_PERSON: Final = (BY_POLICY, BY_MODEL, BY_DEVELOPER)
"""The prefixes of all approvers whose yes is not the approval of an independent person."""
BY_PROBE: Final = "probe:ended"
"""`Resolved.by` of every probe, whoever has decided it."""


def derive_id(kind: str, *parts: str | int) -> str:
    """Return an id of ``kind`` made from its parts: ``grant-`` or ``request-`` and 32 hex digits of a SHA-256."""
    digest = hashlib.sha256(join_framed(kind.encode(), *[str(part).encode() for part in parts])).hexdigest()
    return f"{kind}-{digest[:ID_HEX_DIGITS]}"


def to_result_id(run_id: str) -> str:
    """Return the id under which the output of a run without a job is reviewed. A step's job id ends in a number."""
    return f"{run_id}/result"


def to_conversation_key(agent_id: str, correlation_id: str | None) -> str:
    """Return the Kafka key that sends all grants of a conversation to one worker. No job id has a space."""
    return f"{agent_id} {correlation_id}"


TOKEN_ID_CHARS: Final = 12
"""A token's id is this many of the first digits of its hash."""


def token_sha256(token: str) -> str:
    """Return the SHA-256 in hex of a person's or agent's token, which is what gets stored."""
    return hashlib.sha256(token.encode()).hexdigest()


def is_token_conversation(conversation: str | None) -> bool:
    """Return whether the agent API has named this conversation, for all calls with one token that name none.

    >>> is_token_conversation("token-3f9a1c07be52-000004"), is_token_conversation("chat-7")
    (True, False)
    """
    return re.fullmatch(r"token-[0-9a-f]+-[0-9]{6,}", conversation or "") is not None


def is_in_conversation(correlation_id: str | None, conversation: str | None) -> bool:
    """Return whether a job's correlation id belongs to a conversation or to one of its subagents.

    >>> is_in_conversation("chat-7/subagent-2", "chat-7"), is_in_conversation("chat-70", "chat-7")
    (True, False)
    """
    if correlation_id is None or conversation is None:
        return False
    return f"{correlation_id}/".startswith(f"{conversation}/")
