"""Print one approval request for `sluicegate approvals show`.

Much of a request is written by the agent. That text is escaped, so that it cannot control the terminal, and the agent's
own statements are labelled "not verified".
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

from sluicegate.cli import output
from sluicegate.cli.output import Output, format_time_left
from sluicegate.policies.people.thresholds import group_alternatives
from sluicegate.schemas.ids import NOT_ENFORCED
from sluicegate.text.fact_sources import describe_fact
from sluicegate.text.formatting import format_time
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.clients.desk.request import NamedValue, Request, RunSummary
    from sluicegate.schemas.events import Permit, Threshold
    from sluicegate.streams.keys.traces import Trace
    from sluicegate.streams.views.requests import HistoryEntry

_PAYLOAD_LABELS: Final = {"output": "output, masked", "level": "the agent's record"}
"""The label of the payload, for kinds of request whose payload is not a job to run."""
BOUND_CAVEAT: Final = (
    "The bound on misses holds with 95 % confidence for requests like the probes, "
    "and not against an attacker who adapts to the model."
)
_TIMEOUT_TEXTS: Final = {
    "deny": "it expires",
    "escalate": "it expires",  # if there is no next queue
    "approve": "it is approved, and the rule is recorded",
}
_HISTORY_TEXTS: Final = {
    "opened": "opened",
    "approve": "approved",
    "deny": "denied",
    "view": "viewed the unmasked output",
    "second_review": "a second reviewer is needed",
    "alarm": "alarm",
    "answered": "answered",
    "resolved": "resolved",
    "corrected": "changed the finding",
    "proposed_correction": "asked for a second person to change the finding",
    "claim": "claimed",
    "release": "released the claim",
    "hand_over": "handed over",
    "snooze": "snoozed",
    "extend": "extended",
    "escalate": "escalated",
    "ask": "asked the agent",
    "forward": "forwarded",
    "move": "moved",
    "recommend": "recommended",
}


def print_request(out: Output, request: Request, next_queue: str | None = None) -> None:
    """Print what is requested, why, what happened so far, and what would run.

    ``next_queue`` is the queue to which the request escalates at its deadline, if it does.
    """
    from sluicegate.clients.desk.request import WITHHELD_NOTICE, describe_findings, describe_lookup, is_model_sign_off

    for name, value in _list_fields(request, next_queue):
        out.say(f"{name:13}{escape_line(value, 600)}")
    for heading, text in (*describe_lookup(request), *describe_findings(request)):
        print_block(out, heading, text)
    if request.is_withheld:
        out.say(WITHHELD_NOTICE)
        return
    _print_effects(out, request)
    if is_model_sign_off(request):
        print_block(out, "the model's results", request.payload)
        out.say("Once it is signed off, the model approves jobs under this rule without asking a person.")
        out.say(BOUND_CAVEAT)
    elif request.kind != "step" or request.chain is None:
        print_block(out, _PAYLOAD_LABELS.get(request.kind, "payload"), request.payload)
    for detail in request.details:
        out.say(f"    {escape_line(detail.field)}: {escape_line(detail.reason)}, {escape_line(detail.action)}")
    if request.output is not None:
        print_block(out, "result, as delivered", request.output)
    if request.chain is not None:
        _print_chain(out, request.chain)
    elif request.context is not None:
        print_block(out, "what the agent says (not verified)", request.context)
    if request.user_request is not None:
        print_block(out, "what the user asked for (as the agent's adapter reports it)", request.user_request)
    if request.conversation_permit is not None and request.outcome is None:
        from sluicegate.clients.desk.permits import describe_conversation_offer

        sentence = describe_conversation_offer(
            request.topic, request.conversation, request.conversation_scopes, request.conversation_permit
        )
        print_block(out, "if you approve with --this-conversation", sentence)
    if request.permit is not None and request.outcome is None:
        _print_permit_scopes(out, request, request.permit)
    for inquiry in request.inquiries:
        print_block(out, f"{escape_line(inquiry.by)} asked the agent", inquiry.text)
        print_block(out, "the agent's answer (not verified)", inquiry.answer or "none yet")
    if len(request.history) > 1:
        print_block(out, "history", "\n".join([_format_history_entry(entry) for entry in request.history]))


def print_trace(out: Output, trace: Trace | None) -> None:
    """Print the calls that led to a request, if there are any."""
    from sluicegate.clients.desk.trace import describe_trace

    if trace is not None and trace.calls:
        heading = "the latest earlier calls (the web UI has older ones)" if trace.older else "earlier calls"
        print_block(out, f"{heading}, oldest first", describe_trace(trace))


def _print_effects(out: Output, request: Request) -> None:
    if request.effects:
        print_block(out, "what the gate found in the call", "\n".join(effect.text for effect in request.effects))
    for marked in request.marked:
        print_block(
            out,
            f"{escape_line(marked.argument)}, with those parts between >> and <<",
            "".join(f">>{text}<<" if is_marked else text for text, is_marked in marked.pieces),
        )


def format_job_id(request: Request) -> str:
    """Return a request's job id, unless that could give a probe away."""
    from sluicegate.clients.desk.request import get_shown_job_id

    return get_shown_job_id(request) or ("hidden" if request.job_id else "")


def print_block(out: Output, name: str, text: str) -> None:
    """Print a text of several lines under its name, in full length: people must see all that they approve."""
    out.say(f"{name}:")
    for line in text.splitlines():
        out.say(f"    {escape_line(line, len(line))}")


def _print_chain(out: Output, chain: RunSummary) -> None:
    """Print how a workflow run came to this request: who started it, what each step returned, what is next."""
    lines = [f"{chain.began_by} started it with (not verified):", *_format_values(chain.began_with)]
    for before in chain.steps_before:
        lines += [f"{before.step} returned, after output review:", *_format_values(before.result)]
    lines.append(f"next: {chain.step}")
    print_block(out, f"workflow {escape_line(chain.workflow)}, run {escape_line(chain.run)}", "\n".join(lines))


def _format_values(values: Iterable[NamedValue]) -> Iterator[str]:
    for entry in values:
        text = f"{entry.name}: {entry.value}" if entry.name else entry.value
        yield from (f"    {line}" for line in text.splitlines())


def _list_fields(request: Request, next_queue: str | None) -> Iterator[tuple[str, str]]:
    from sluicegate.clients.desk.request import describe_identical_call

    chosen = f" ({request.choice})" if request.choice else ""
    by = f" by {request.by}" if request.by else ""
    ended = "closed; this was a probe, and nothing has run" if request.was_probe else f"{request.outcome}{chosen}{by}"
    if request.title is not None:
        yield "title", request.title.line
    yield "request", f"{request.request_id} ({request.kind}), queue {request.queue}"
    yield "state", "open" if request.outcome is None else ended
    if request.probe is not None:
        words = {True: "caught", False: "missed", None: "not counted, after a change"}
        yield "result", f"{words[request.probe.caught]} by {request.probe.reviewer_id}"
        yield "problem", request.probe.why
    if request.kind == "audit":
        yield "outcome", f"{request.ended}, approved by {', '.join(request.approved_by) or 'nobody'}"
    version = f", version {request.agent_version}" if request.agent_version else ""
    yield "agent", f"{request.agent_id}{version}, owned by {request.agent_owner or 'nobody'}"
    yield "job", f"{format_job_id(request)}, attempt {request.attempt}" if request.job_id else "none"
    yield "wants", f"{request.topic} [{', '.join(request.risk_tags)}]"
    yield "reason", f"{'; '.join((request.reason, *request.more_reasons))} ({', '.join(request.rules)})"
    for call in request.identical_calls:
        yield "warning", describe_identical_call(call)
    yield "facts", _format_facts(request)
    yield "limits", output.to_json(request.constraints) if request.constraints else "none"
    if request.run_by_agent:
        yield "note", NOT_ENFORCED
    yield "editable", ", ".join(request.editable) or "nothing"
    if request.conversation:
        yield "conversation", request.conversation
    yield "policy", request.policy_snapshot
    yield "created", format_time(request.created_at_ms)
    if request.kind == "audit":
        yield "due", f"{format_time(request.expires_at_ms)}, overdue {request.escalations} times"
    else:
        yield "expires", format_time(request.expires_at_ms)
        effect = f"it escalates to queue {next_queue}" if next_queue else _TIMEOUT_TEXTS[request.on_timeout]
        yield "tier", f"{request.tier}; if nobody decides in time, {effect}"
    for alternatives in group_alternatives(request.thresholds):
        rule = f"{alternatives[0].layer}/{alternatives[0].rule}"
        yield "needs", f"{', or '.join(map(_format_threshold, alternatives))} ({rule})"
    if request.claims:
        yield (
            "claimed by",
            ", ".join([f"{claim.person} for {format_time_left(claim.until_ms)}" for claim in request.claims]),
        )
    if request.votes:
        yield "verdicts", ", ".join([f"{vote.person} {vote.verdict}" for vote in request.votes])
    if request.on_behalf_of:
        yield "on behalf of", request.on_behalf_of


def _format_threshold(threshold: Threshold) -> str:
    people = f"{threshold.approve} to approve, {threshold.deny} to deny"
    return f"{people} of {' or '.join(threshold.groups)}" if threshold.groups else people


def _print_permit_scopes(out: Output, request: Request, maximum: Permit) -> None:
    from sluicegate.clients.desk.permits import describe_scope, format_span

    budget = "" if maximum.budget_usd is None else f", {maximum.budget_usd:.10g} USD in all"
    limits = f"at most {maximum.uses_max} times within {format_span(maximum.lasts_sec)}{budget}"
    lines = [f"{scope.number}: {describe_scope(scope, request.topic)}" for scope in request.offered_scopes]
    print_block(
        out, f"approve with --remember NUMBER to allow one of these without asking again ({limits})", "\n".join(lines)
    )


def _format_facts(request: Request) -> str:
    """The facts behind the decision, each with its origin. Looked-up facts have a block of their own."""
    level = [] if request.level is None else [f"level {request.level}"]
    facts = [
        describe_fact(name, value, source)
        for name, (value, source) in request.facts.items()
        if source != request.lookup_source
    ]
    return ", ".join([*level, *facts]) or "none"


def _format_history_entry(entry: HistoryEntry) -> str:
    to = ""
    if entry.to:
        to = f" to {entry.to}"
    elif entry.what in ("escalate", "forward"):
        to = f" to queue {entry.queue}"
    note = f": {entry.note}" if entry.note else ""
    by = f"{entry.by} " if entry.by else ""
    return f"{format_time(entry.at_ms)} {by}{_HISTORY_TEXTS.get(entry.what, entry.what)}{to}{note}"
