"""Tell a `DryGate` what people did in the log, as far as that changes who is asked later. Pure.

A policy decides what may be offered, but people decide which permits exist. So a replay takes these from the log:

- the permits that people gave, and the end of a permit by a revocation, an incident or an objection;
- denials, and the audits that found a job wrong;
- the prompts that a user has not answered yet.

The gate's own code then decides whether a permit covers a job. Where the tried policy offers to cover a conversation
and the real policy did not, the replay assumes that people would have taken the offer.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from sluicegate.policies.people.requests import merge_permits
from sluicegate.policies.rules.windows import to_millionths
from sluicegate.processors.base.context import get_approvers
from sluicegate.processors.gate import identical_calls, permit_store, permits
from sluicegate.processors.gate.ask import remember_denial
from sluicegate.processors.gate.facts import RETRY_WINDOW_MS
from sluicegate.processors.gate.state import JobEntry, PermitOffer
from sluicegate.processors.reports.dry_run import DryGate
from sluicegate.schemas import events as ev


class ReplayedJob(msgspec.Struct):
    """A job of the log that has not ended, with its entry under the tried policy."""

    intent: ev.Intent
    entry: JobEntry
    decision: ev.Decision | None = None
    """The first decision in the log."""
    has_other_policy: bool = False
    """Whether that decision was made under another policy than the tried one."""
    would_ask: ev.Asked = "nobody"
    lookup_id: str = ""
    """The question to its lookup, until the answer has come."""
    answer: ev.LookupAnswer | None = None


class _UsedScopes(msgspec.Struct):
    """The scopes under which a job ran, kept in case an audit finds the job wrong."""

    digests: list[str]
    forget_at_ms: int


class FactStarts:
    """Notices when the real gate began to keep one agent's history for a fact, which it does only if a rule uses it.

    Until then, a replay counts all jobs, to show what the rule would have done. After that it counts as the gate did.
    """

    def __init__(self) -> None:
        self._digest = ""
        self._recorded: set[str] = set()
        """The facts that the decisions under the policy `_digest` have."""
        self._replayed: set[str] = set()
        self._only_replayed: set[str] = set()

    def follow(self, gate: DryGate, decision: ev.Decision) -> None:
        """Call this before a job is judged again."""
        if decision.policy_digest != self._digest:
            self._only_replayed |= self._replayed - self._recorded
            self._digest, self._recorded, self._replayed = decision.policy_digest, set(), set()
        self._recorded.update(fact.name for fact in decision.facts)
        for name in self._only_replayed & self._recorded:
            gate.forget_history(name)
        self._only_replayed -= self._recorded

    def add_replayed(self, facts: Iterable[ev.Fact]) -> None:
        """Call this with the facts that the replay has computed for that job."""
        self._replayed.update(fact.name for fact in facts)


class _PairedKey(msgspec.Struct):
    """The log's retry key for one of the replay's, or the other way round."""

    key: str
    forget_at_ms: int


def adopt_retry_key(gate: DryGate, reading: ev.Reading, recorded: ev.Reading) -> None:
    """Give a new reading the log's retry key for its action, so that it is counted together with erased tries.

    The tried policy may tell actions apart differently, so each key of the log is paired with only one action.
    """
    if not (own := reading.retry_key):
        return
    if (paired := gate.get(f"paired/{own}", _PairedKey)) is not None:
        reading.retry_key = paired.key
    elif recorded.retry_key and gate.get(f"paired/{recorded.retry_key}", _PairedKey) is None:
        reading.retry_key = recorded.retry_key
    for key, other in ((own, reading.retry_key), (reading.retry_key, own)):
        is_new = gate.get(f"paired/{key}", _PairedKey) is None
        gate.put_expiring(f"paired/{key}", _PairedKey(other, gate.at_ms + RETRY_WINDOW_MS), queue="paired", new=is_new)


def adopt_recorded_digests(reading: ev.Reading, recorded: ev.Reading) -> None:
    """Give the scopes of a new reading the keyed hashes that the log has for them, so that its permits match.

    A report lacks the key of these hashes. Encryption is deterministic, so equal subjects have equal envelopes.
    """

    def identify(scope: ev.Scope) -> bytes:
        return msgspec.msgpack.encode(replace(scope, digests=[]))

    known: defaultdict[bytes, list[ev.Scope]] = defaultdict(list)
    for scope in recorded.scopes:
        known[identify(scope)].append(scope)
    for scope in reading.scopes:
        if same := known[identify(scope)]:
            scope.digests = same.pop(0).digests


def add_permit(gate: DryGate, given: ev.PermitGiven, job: ReplayedJob | None) -> None:
    """Add a permit that people gave for ``job``, within what the tried policy would have offered them."""
    given = replace(given, agent_version=gate.control.get_agent_version(gate.key))
    if job is not None and job.has_other_policy:
        given = _fit_to_offer(given, job.entry.approval.offer)
    permit_store.add_permit(gate, given)


def _fit_to_offer(given: ev.PermitGiven, offer: PermitOffer) -> ev.PermitGiven:
    if given.covers_conversation:
        permit = offer.for_conversation
    else:
        digests = {scope.digest for scope in given.chosen_scopes}
        numbers = [number for number, scope in enumerate(offer.scopes, 1) if scope.digest in digests]
        maximum = offer.maximum and replace(offer.maximum, conversation_only=False)
        permit = merge_permits([replace(given.permit, scopes=numbers), maximum])
    if permit is None or not permit.scopes:
        return given
    return replace(given, offered_scopes=offer.scopes, permit=permit, until_ms=given.at_ms + permit.lasts_sec * 1000)


def count_uses(gate: DryGate, events: Iterable[ev.PermitEvent]) -> None:
    """Count the recorded uses of permits by a decision that the replay does not make again."""
    for used in events:
        if isinstance(used, ev.PermitUsed) and (permit := permit_store.load_permit(gate, used.permit_id)):
            share = max(0, to_millionths(used.spent_usd) - permit.spent)
            permit_store.record_use(gate, permit, used.job_id, used.topic, share)


def follow_decision(gate: DryGate, job: ReplayedJob, decision: ev.Decision) -> None:
    """Prepare for the answers to a job's first decision. A question that nobody really got counts as approved."""
    approval = job.entry.approval
    if job.would_ask != "nobody" and decision.asks == "nobody":
        permits.cover_conversation(gate, job.intent, job.entry, is_from_user=job.would_ask == "user")
    if approval.permitted_scopes:
        name, until_ms = f"used/{decision.job_id}", gate.at_ms + permits.DENIAL_RETENTION_MS
        is_new = gate.get(name, _UsedScopes) is None
        gate.put_expiring(name, _UsedScopes(approval.permitted_scopes, until_ms), queue="used", new=is_new)


def follow_confirmation(gate: DryGate, job: ReplayedJob, answer: ev.ConfirmationAnswer) -> None:
    """Apply what the agent's user has answered."""
    job.entry.approval.confirmation = answer
    if answer == "prompted":
        permits.suspend_during_prompt(gate, job.intent)
    elif answer == "declined":
        remember_denial(gate, job.intent, job.entry)
    elif answer == "confirmed":
        _take_new_offer(gate, job)


def follow_resolution(gate: DryGate, job: ReplayedJob | None, event: ev.Resolution) -> None:
    """Apply how a request about a job has ended. ``job`` is None if the job is over or unknown."""
    if event.kind == "audit":
        follow_finding(gate, event.job_id, event.choice)
    elif job is None or event.kind != "intent":
        return
    elif event.outcome == "denied":
        remember_denial(gate, job.intent, job.entry, event)
    elif event.outcome == "approved" and get_approvers(event) and event.edits is None:
        identical_calls.lift_denial(gate, job.intent, job.entry)
        _take_new_offer(gate, job)


def follow_finding(gate: DryGate, job_id: str, finding: str | None) -> None:
    """Apply the finding of an audit, or its correction."""
    if finding in ("wrong", "harmful") and (used := gate.get(f"used/{job_id}", _UsedScopes)) is not None:
        permits.distrust_scopes(gate, used.digests, "found_wrong", job_id, None)


def _take_new_offer(gate: DryGate, job: ReplayedJob) -> None:
    """Cover the conversation of an approved job, if only the tried policy offers that."""
    reading = None if job.decision is None else job.decision.reading
    was_offered = reading is not None and any(scope.lasts == "conversation" for scope in reading.scopes)
    if job.has_other_policy and not was_offered:
        permits.cover_conversation(gate, job.intent, job.entry, is_from_user=job.would_ask == "user")
