"""Load the trace of a request or a job for a page, and lay out its calls.

A reviewer has little time, so most calls are folded. Those that share an identifier with the proposed action are not:

    >>> shared = compile_identifiers('{"order_id": "o-7", "note": "a lamp"}')
    >>> split_at(shared, 'order "o-7", not o-77')
    [('order "', False), ('o-7', True), ('", not o-77', False)]

Templates reach this module as `traces`.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import quote, urlencode

from sluicegate.clients.desk.trace import TEXTS as OMISSIONS
from sluicegate.clients.desk.trace import parse_dialogue
from sluicegate.policies.parsing.json_paths import iter_strings
from sluicegate.schemas.errors import SluicegateError
from sluicegate.schemas.tool_definitions import NEW_TOOL_KEY
from sluicegate.streams.keys.request import NOT_A_READER, KeyRefused
from sluicegate.streams.keys.traces import SECOND_REVIEW, Trace, TraceCall
from sluicegate.web.site import job_text
from sluicegate.web.site.language import N_, _

if TYPE_CHECKING:
    from sluicegate.clients.desk.request import Request
    from sluicegate.clients.reviewer import Reviewer
    from sluicegate.web.index.search import JobRow
    from sluicegate.web.site.request_context import RequestContext

UNFOLDED_CALLS_MAX: Final = 3
IDENTIFIERS_MAX: Final = 50
_IDENTIFIER: Final = re.compile(r"(?=.*[0-9@])\S{3,100}|[A-Z]{6,12}")
"""A value such as an order's id, an email address or a booking code."""
_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d")
_STATES: Final = job_text.OUTCOMES | {
    **dict.fromkeys(("checking", "ready", "running"), job_text.OUTCOMES["queued"]),
    "output_held": N_("Output quarantined"),
    SECOND_REVIEW: N_("It waits for a second review, and may have run already."),
}


class ShownCall(NamedTuple):
    """A call on a page. ``new_words`` has the chat since the call before, as pairs of who wrote and what."""

    call: TraceCall
    new_words: Sequence[tuple[str, str]]
    is_unfolded: bool


class ShownTrace(NamedTuple):
    """A trace on a page.

    Attributes:
        calls: The earlier calls, oldest first.
        own: On the first page of a job's trace, that job itself.
        older: The value of the URL's parameter `before` that leads to older calls; empty if there are none.
        shared: Matches the identifiers of the proposed action; None if it has none.
        problem: Why there is no trace, if it could not be loaded.
    """

    calls: tuple[ShownCall, ...] = ()
    own: TraceCall | None = None
    older: str = ""
    shared: re.Pattern[str] | None = None
    problem: str = ""


def load_request_trace(ctx: RequestContext, request: Request, *, shows_words: bool) -> ShownTrace | None:
    """Return the trace of a request; None if it has none, or if the user may not read it.

    ``shows_words`` says that the top of the page has the request's own chat, which the first calls do not repeat.
    """
    if not request.has_trace:
        return None
    trace = _fetch(ctx, lambda reviewer, before: reviewer.trace(request.request_id, before=before))
    shown_words = list_words(request) if shows_words else ()
    return _lay_out(trace, request.payload, shown_words) if isinstance(trace, Trace) else trace


def load_job_trace(ctx: RequestContext, job: JobRow) -> ShownTrace | None:
    """Return the trace of a job; None if the gate has not accepted the job, or if the user may not read it."""
    if not (seq := job.submission_seq):
        return None
    trace = _fetch(ctx, lambda reviewer, before: reviewer.job_trace(job.agent, job.job_id, seq, before=before))
    if not isinstance(trace, Trace):
        return trace
    if ctx.query_param("before"):
        return _lay_out(trace, "")
    *earlier, own = trace.calls
    return _lay_out(Trace(tuple(earlier), trace.older), own.arguments or "", list_words(own))._replace(own=own)


def _fetch(ctx: RequestContext, ask: Callable[[Reviewer, str], Trace]) -> Trace | ShownTrace | None:
    person = ctx.policy.desk.get_person(ctx.me.id)
    if person is None or not person.public_key or ctx.request.method == "HEAD":
        return None
    try:
        return ask(ctx.app_state.reviewer_for(ctx.me.id), ctx.query_param("before"))
    except SluicegateError as error:  # people must still be able to decide
        is_refused = isinstance(error, KeyRefused) and error.code == NOT_A_READER
        return None if is_refused else ShownTrace(problem=str(error))


def _lay_out(trace: Trace, payload: str, shown_words: Sequence[tuple[str, str]] = ()) -> ShownTrace:
    shared, words, calls = compile_identifiers(payload), shown_words, []
    unfolded = _choose_unfolded(trace.calls, shared)
    for index, call in enumerate(trace.calls):
        own_words = list_words(call)
        calls.append(ShownCall(call, own_words if own_words != words else (), index in unfolded))
        words = own_words or words
    return ShownTrace(tuple(calls), None, trace.older, shared)


def list_words(event: Request | TraceCall) -> Sequence[tuple[str, str]]:
    """Return the chat that came with a call: the dialogue before the user's latest message, and that message."""
    return [*parse_context(event.context).dialogue, *([("user", event.user_request)] if event.user_request else ())]


def _choose_unfolded(calls: Sequence[TraceCall], shared: re.Pattern[str] | None) -> set[int]:
    """Return the positions of the calls that explain the most identifiers of the proposed action.

    An identifier counts more if few calls have it, and twice if a call asked for it: that call has read the record
    which the action changes. A call that adds no further identifier stays folded.
    """
    if shared is None:
        return set()

    def find(text: str | None) -> set[str]:
        return {value for value in shared.findall(text or "") if not _DATE.match(value)}

    asked = [find(call.arguments) if call.state != "failed" else set() for call in calls]
    found = [
        names | find(call.result) if call.state != "failed" else names for names, call in zip(asked, calls, strict=True)
    ]
    counts = Counter(value for values in found for value in values)
    unexplained, chosen = set(counts), set[int]()
    while unexplained and len(chosen) < UNFOLDED_CALLS_MAX:
        scores = [
            sum((1 + (value in own)) / counts[value] for value in values & unexplained)
            for own, values in zip(asked, found, strict=True)
        ]
        best = max(reversed(range(len(calls))), key=scores.__getitem__)  # of equal calls, the latest
        chosen.add(best)
        unexplained -= found[best]
    return chosen


def compile_identifiers(payload: str) -> re.Pattern[str] | None:
    """Return a pattern for the values of a JSON payload that look like identifiers; None if there are none."""
    try:
        found = dict.fromkeys(text for _, text in iter_strings(json.loads(payload)) if _IDENTIFIER.fullmatch(text))
    except (ValueError, RecursionError):
        return None
    choices = "|".join(map(re.escape, [*found][:IDENTIFIERS_MAX]))
    return re.compile(rf"(?<![\w-])({choices})(?![\w-])") if choices else None


def split_at(shared: re.Pattern[str] | None, text: str) -> list[tuple[str, bool]]:
    """Cut a text into pieces, each with whether it is one of the shared identifiers."""
    pieces = [text] if shared is None else shared.split(text)
    return [(piece, index % 2 == 1) for index, piece in enumerate(pieces) if piece]


def describe_state(call: TraceCall) -> str:
    """Return the state of a call in the reader's language."""
    return _(_STATES.get(call.state, call.state))


def describe_omission(call: TraceCall) -> str:
    """Say in the reader's language why a call has no content; empty if it has."""
    return "" if call.omission is None else _(OMISSIONS[call.omission])


def build_call_url(call: TraceCall) -> str:
    """Return the URL of a call's job, or that of its second review while the job is hidden."""
    if call.review_id is not None:
        return f"/requests/{quote(call.review_id, safe='')}"
    return "/jobs?" + urlencode({"job": call.job_id, "agent": call.agent_id, "at": call.submitted_at_ms})


class StatedCase(NamedTuple):
    """What an adapter says in a job's context: the model's ``reason``, and the ``agents`` that led to the call."""

    reason: str = ""
    agents: tuple[str, ...] = ()
    has_more: bool = False
    """Whether the context has anything else."""
    dialogue: tuple[tuple[str, str], ...] = ()
    """The messages before the user's latest one, as pairs of `user` or `agent`, and the text."""


def parse_context(context: str | None) -> StatedCase:
    """Take the reason and the chain of delegation out of a context, which is JSON as safe text."""
    try:
        value = None if context is None else json.loads(context)
    except (ValueError, RecursionError):
        value = None
    if not isinstance(value, dict):
        return StatedCase(has_more=context is not None)
    reason = value.pop("reason") if isinstance(value.get("reason"), str) else ""
    value.pop(NEW_TOOL_KEY, None)  # the proposal for a new tool shows what matters of it
    names = value.get("agents")
    is_chain = isinstance(names, list) and all(isinstance(name, str) for name in names)
    if dialogue := parse_dialogue(value.get("dialogue")):
        del value["dialogue"]
    return StatedCase(reason, tuple(value.pop("agents")) if is_chain else (), bool(value), dialogue)
