"""The trace of a request or a job, as the key service returns it.

docs/guides/request-trace.md describes traces for users, and `processors/keys/traces.py` builds them.
"""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from sluicegate.schemas.records import UserSource
from sluicegate.schemas.titles import Title

CALLS_MAX: Final = 20
"""How many calls one trace has. `Trace.older` leads to the calls before them."""
TEXT_BYTES_MAX: Final = 64_000
"""The size of the largest argument, context or result that a trace shows."""
PAGE_BYTES_MAX: Final = 400_000
"""A trace has no further calls once its texts have reached this size."""
RESPONSE_BYTES_MAX: Final = 8_000_000
"""Enough for a page and one more call, even if JSON must escape each character."""
SECOND_REVIEW: Final = "second_review"
"""The state of a call whose verdict and outcome are hidden, because its second review must be independent."""

Omission = Literal["other_queue", "other_user", "other_run", "erased", "unavailable"]


class TraceCall(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One call in a trace. `Reviewer.trace` returns its texts as safe text, and all but `user_request` are JSON.

    Attributes:
        agent_id: The agent that made the call, or `workflow/NAME` for a step.
        job_id: The id of its job.
        submitted_at_ms: When the gate read it, in milliseconds since the epoch. Show people `earlier_ms` instead,
            because this time can give a probe away.
        earlier_ms: How long before the request, or the job, it was made.
        topic: The kind of action.
        state: The state of its job now, such as `succeeded`, or `second_review` while its outcome is hidden.
        review_id: In the state `second_review`, the id of the request that waits.
        on_behalf_of: The end user that it names.
        user_source: Who has named that user; `agent` is only a claim.
        names_other_user: Whether it names another user than the request does.
        omission: Why its content is left out: `other_queue`, `other_user`, `other_run`, `erased` or `unavailable`.
            None if it is shown.
        title: What it does, if its action has a title.
        user_request: What the user had asked for, as the agent reports it.
        arguments: Its payload as submitted; None if that is too large to show.
        edits: What reviewers have changed, in order, as values by path.
        context: What the agent added for reviewers; not verified.
        looked_up_facts: The numbers and booleans from its lookup; None for one that is unknown.
        lookup_source: Who answered the lookup: `worker` or `application`; empty without one.
        looked_up_texts: The lookup's texts and details, for readers who could read them without the trace.
        result: The output as review has released it; None if there is none, or it cannot be shown.
        is_redacted: Whether review has removed something from that output.

    Example:
        ```python
        for call in reviewer.trace(request.request_id).calls:
            print(call.topic, call.state, call.omission or call.arguments)
        ```
    """

    agent_id: str
    job_id: str
    submitted_at_ms: int
    earlier_ms: int
    topic: str
    state: str
    review_id: str | None = None
    on_behalf_of: str | None = None
    user_source: UserSource = "agent"
    names_other_user: bool = False
    omission: Omission | None = None
    title: Title | None = None
    user_request: str | None = None
    arguments: str | None = None
    edits: tuple[str, ...] = ()
    context: str | None = None
    looked_up_facts: dict[str, float | bool | None] = {}
    lookup_source: str = ""
    looked_up_texts: str | None = None
    result: str | None = None
    is_redacted: bool = False

    def count_chars(self) -> int:
        """Count the characters of its texts.

        Returns:
            The length of the user's request, the arguments, the edits, the context, the looked-up texts and the result.
        """
        texts = self.user_request, self.arguments, *self.edits, self.context, self.looked_up_texts, self.result
        return sum(map(len, filter(None, texts)))


class Trace(msgspec.Struct, frozen=True):
    """The calls that led to a request or a job.

    Attributes:
        calls: Up to 20 calls, oldest first.
        older: Pass this as `before` to get the calls before these; empty if there are none.

    Example:
        ```python
        trace = reviewer.trace(request.request_id)
        if trace.older:
            print(len(reviewer.trace(request.request_id, before=trace.older).calls), "more calls")
        ```
    """

    calls: tuple[TraceCall, ...] = ()
    older: str = ""
