"""One approval request as text."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

from sluicegate.cli import output
from sluicegate.cli.output import Output
from sluicegate.schemas.ids import NOT_ENFORCED
from sluicegate.schemas.safe_text import escape_line
from sluicegate.schemas.wording import left, when

if TYPE_CHECKING:
    from sluicegate.clients.desk.request import Chain, Request, Told
    from sluicegate.schemas.events import Threshold
    from sluicegate.streams.views.requests import Moment

_BLOCKS: Final = {"output": "output, masked", "level": "the agent's record"}
"""The name of a request's payload, where it is not what would run."""
_SILENCE: Final = {
    "deny": "it expires",
    "escalate": "it escalates to the next queue",
    "approve": "it is approved, and the rule is recorded",
}
_HAPPENED: Final = {
    "opened": "opened",
    "approve": "approved",
    "deny": "denied",
    "view": "viewed the unmasked output",
    "second_review": "a second reviewer is needed",
    "alarm": "alarm",
    "answered": "answered",
    "resolved": "resolved",
    "claim": "claimed",
    "release": "gave the claim back",
    "hand_over": "handed over",
    "snooze": "snoozed",
    "extend": "extended",
    "escalate": "escalated",
    "ask": "asked the agent",
    "move": "moved",
    "recommend": "recommended",
}


def say_request(out: Output, found: Request) -> None:
    """Print what is requested, why, what happened so far, and what would run."""
    for name, value in _lines(found):
        out.say(f"{name:13}{escape_line(value, 600)}")
    if found.kind != "step" or found.chain is None:
        say_block(out, _BLOCKS.get(found.kind, "payload"), found.payload)
    for detail in found.details:
        out.say(f"    {escape_line(detail.field)}: {escape_line(detail.reason)}, {escape_line(detail.action)}")
    if found.output is not None:
        say_block(out, "result, as delivered", found.output)
    if found.chain is not None:
        _say_chain(out, found.chain)
    elif found.context is not None:
        say_block(out, "what the agent says (not verified)", found.context)
    for inquiry in found.inquiries:
        say_block(out, f"{escape_line(inquiry.by)} asked the agent", inquiry.text)
        say_block(out, "the agent's answer (not verified)", inquiry.answer or "none yet")
    if len(found.history) > 1:
        say_block(out, "history", "\n".join([_moment(each) for each in found.history]))


def say_block(out: Output, name: str, text: str) -> None:
    """Print a text of several lines under its name, in full length: people must see all that they approve."""
    out.say(f"{name}:")
    for line in text.splitlines():
        out.say(f"    {escape_line(line, len(line))}")


def _say_chain(out: Output, chain: Chain) -> None:
    """Print how a workflow run came to this request: who started it, what each step returned, what is next."""
    lines = [f"{chain.began_by} started it with (not verified):", *_told(chain.began_with)]
    for before in chain.steps_before:
        lines += [f"{before.step} returned, after output review:", *_told(before.result)]
    lines.append(f"next: {chain.step}")
    say_block(out, f"workflow {escape_line(chain.workflow)}, run {escape_line(chain.run)}", "\n".join(lines))


def _told(values: Iterable[Told]) -> Iterator[str]:
    for each in values:
        text = f"{each.name}: {each.value}" if each.name else each.value
        yield from (f"    {line}" for line in text.splitlines())


def _lines(found: Request) -> Iterator[tuple[str, str]]:
    chosen = f" ({found.choice})" if found.choice else ""
    ended = f"{found.outcome}{chosen}{f' by {found.by}' if found.by else ''}"
    if found.title is not None:
        yield "title", found.title.line
    yield "request", f"{found.request_id} ({found.kind}), queue {found.queue}"
    yield "state", "open" if found.outcome is None else ended
    if found.kind == "audit":
        yield "outcome", f"{found.ended}, approved by {', '.join(found.approved_by) or 'nobody'}"
    yield "agent", f"{found.agent_id} {found.agent_version}".rstrip() + f", owned by {found.agent_owner or 'nobody'}"
    yield "job", f"{found.job_id}, attempt {found.attempt}" if found.job_id else "none"
    yield "wants", f"{found.topic} [{', '.join(found.risk_tags)}]"
    yield "reason", f"{'; '.join((found.reason, *found.more_reasons))} ({', '.join(found.rules)})"
    yield "facts", _facts(found)
    yield "limits", output.json_text(found.constraints) if found.constraints else "none"
    if found.run_by_agent:
        yield "note", NOT_ENFORCED
    yield "editable", ", ".join(found.editable) or "nothing"
    if found.permit is not None:
        yield "permit", _permit(found)
    yield "policy", found.policy_snapshot
    yield "created", when(found.created_at_ms)
    if found.kind == "audit":
        yield "due", f"{when(found.expires_at_ms)}, overdue {found.escalations} times"
    else:
        yield "expires", when(found.expires_at_ms)
        yield "tier", f"{found.tier}; if nobody decides in time, {_SILENCE[found.on_timeout]}"
    for rule in sorted({f"{way.layer}/{way.rule}" for way in found.thresholds}):
        ways = [_threshold(way) for way in found.thresholds if f"{way.layer}/{way.rule}" == rule]
        yield "needs", f"{', or '.join(ways)} ({rule})"
    if found.claims:
        yield "claimed by", ", ".join([f"{claim.person} for {left(claim.until_ms)}" for claim in found.claims])
    if found.votes:
        yield "verdicts", ", ".join([f"{vote.person} {vote.verdict}" for vote in found.votes])
    if found.on_behalf_of:
        yield "on behalf of", found.on_behalf_of


def _threshold(way: Threshold) -> str:
    people = f"{way.approve} to approve, {way.deny} to deny"
    return f"{people} of {way.groups.replace(',', ' or ')}" if way.groups else people


def _permit(found: Request) -> str:
    permit = found.permit
    if permit is None:
        return "none"
    budget = "" if permit.budget_usd is None else f", {permit.budget_usd:g} USD in all"
    return f"the same again at most {permit.uses_max} times within {permit.lasts_sec} s{budget}"


def _facts(found: Request) -> str:
    """The facts behind the decision, each with its source."""
    level = [] if found.level is None else [f"level {found.level}"]
    named = [
        f"{name} {'unknown' if value is None else f'{value:g}'} ({source})"
        for name, (value, source) in found.facts.items()
    ]
    return ", ".join([*level, *named]) or "none"


def _moment(moment: Moment) -> str:
    to = f" to {moment.to}" if moment.to else f" to queue {moment.queue}" if moment.what == "escalate" else ""
    note = f": {moment.note}" if moment.note else ""
    by = f"{moment.by} " if moment.by else ""
    return f"{when(moment.at_ms)} {by}{_HAPPENED.get(moment.what, moment.what)}{to}{note}"
