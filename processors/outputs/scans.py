"""Let the user's scanners read an output before it is reviewed. Pure.

    outputs -> desk -> gate   Relay, Relayed   a `Lookup` for each scanner, with the encrypted output
    gate -> pool              Lookup           only the gate may write to a pool, and only it can give a voucher
    pool -> outputs           LookupAnswer     on `job.starts`

The question goes through the desk because the other topic from here to the gate is one that agents read. The output
waits in the state meanwhile. A scanner that has not answered in time counts as a finding that holds the output.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec.structs import replace

from sluicegate.policies.output.review import UNSCANNED
from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.processors.base.lookups import FIRST_WAIT_MS, may_answer_for
from sluicegate.processors.outputs.state import (
    Attempt,
    OutputsContext,
    entry_name,
    get_attempt_ids,
    get_own_action,
    list_earlier_ids,
    untrack_lease,
)
from sluicegate.schemas.end_users import copy_user
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.schemas.events import AttemptRenewed, Lookup, LookupAnswer, Output, Relay, TextFinding, TimerFired
from sluicegate.schemas.ids import derive_id
from sluicegate.schemas.lookup_answers import find_findings_fault
from sluicegate.streams.contract.topics import REQUESTS
from sluicegate.streams.keys.identity import KEY_ID

TIMER: Final = "scan"


class PendingScan(msgspec.Struct):
    """An output that waits for scanners."""

    output: Output
    awaited: dict[str, tuple[str, str]]
    """The scanner and the pool of each question that has no answer yet, by its id."""
    until_ms: int
    timeout_ms: int
    """How long the answers may take after the first timer; 0 once that has fired."""
    findings: list[TextFinding] = []


def _name_entry(job_id: str) -> str:
    return f"{TIMER}/{job_id}"


def request_scans(ctx: OutputsContext, event: Output, attempt: Attempt) -> bool:
    """Ask the scanners of an output. Return False if it has none, has their findings already, or cannot be scanned."""
    policy = ctx.control.policy
    actions = (get_own_action(ctx, attempt), *map(policy.get_action, attempt.step_topics))
    scanners = {scanner.name: scanner for action in actions for scanner in action.result_scanners}.values()
    is_observed = policy.is_review_observed(attempt.reviewed_as or attempt.topic, attempt.reader_id or event.agent_id)
    if not scanners or attempt.scanned is not None or event.api_review is not None or is_observed:
        return False
    awaited = {}
    for scanner in scanners:
        question = Lookup(
            lookup_id=derive_id("scan", event.grant_id, event.output_hash, scanner.name),
            job_id=event.job_id,
            agent_id=event.agent_id,
            submission_seq=attempt.submission_seq,
            tenant=ctx.control.tenant,
            topic=attempt.topic,
            pool=scanner.pool,
            payload=event.output,
            output_hash=event.output_hash,
            job_hash=attempt.job_hash,
            judged_tags=attempt.judged_tags,
            **copy_user(attempt),
            correlation_id=attempt.correlation_id,
            control_offset=ctx.control.offset,
            timeout_ms=int(scanner.timeout_sec * 1000),
            scanner=scanner.name,
            fields=[""],
        )
        awaited[question.lookup_id] = scanner.name, scanner.pool
        relay = Relay(job_id=event.job_id, agent_id=event.agent_id, origin="gate", to_key=ctx.key, scan=question)
        ctx.send(REQUESTS, DEFAULT_DESK, relay, question.lookup_id)
    timeout_ms = int(max(scanner.timeout_sec for scanner in scanners) * 1000)
    pending = PendingScan(event, awaited, ctx.at_ms + FIRST_WAIT_MS, timeout_ms)
    ctx.set_timer(_name_entry(event.job_id), pending.until_ms)
    ctx.put(_name_entry(event.job_id), pending)
    attempt.phase = "held"
    untrack_lease(ctx, event.job_id)
    ctx.put(entry_name(event.job_id), attempt)
    ctx.note(TIMER, "the output waits for its scanners", event.job_id, event.agent_id)
    if attempt.reader_id is not None:  # a run that a trigger has started has no job to report on
        return True
    ctx.journal(  # the agent API waits for a sign that its report has arrived
        AttemptRenewed,
        **get_attempt_ids(event, attempt),
        worker_id=event.worker_id,
        earlier_agent_ids=list_earlier_ids(attempt),
        awaits_scanners=True,
    )
    return True


def accept_answer(ctx: OutputsContext, event: LookupAnswer) -> tuple[Output, Attempt] | None:
    """Store a scanner's findings. Return the output and its attempt if they wait for no other scanner."""
    pending = ctx.get(_name_entry(event.job_id), PendingScan)
    if pending is None or event.lookup_id not in pending.awaited:
        ctx.note(TIMER, "nothing waits for this answer", None, ctx.key)
        return None
    scanner, pool = pending.awaited[event.lookup_id]
    key_id = dict(ctx.record.headers).get(KEY_ID, b"").decode()
    if not may_answer_for(key_id, pool):
        message = f"signed by `{key_id}`, but pool `{pool}` was asked"
        ctx.refuse(
            job_id=event.job_id, agent_id=ctx.key, subject="lookup", code="wrong_signer", message=message, incident=True
        )
        return None
    del pending.awaited[event.lookup_id]
    is_valid = not event.has_failed and find_findings_fault(event.findings) is None
    findings = event.findings if is_valid else [TextFinding(kind=UNSCANNED)]
    pending.findings = [*pending.findings, *(replace(finding, scanner=scanner) for finding in findings)]
    if not pending.awaited:
        return _end_wait(ctx, pending)
    ctx.note(TIMER, "more answers are needed", event.job_id, ctx.key)
    ctx.put(_name_entry(event.job_id), pending)
    return None


def on_timer(ctx: OutputsContext, job_id: str, event: TimerFired) -> tuple[Output, Attempt] | None:
    """Handle the timer of an output that waits for scanners. Return it with its attempt if their time is up."""
    pending = ctx.get(_name_entry(job_id), PendingScan)
    if pending is None or event.fire_at_ms != pending.until_ms:
        ctx.note("timer", "not armed", job_id, ctx.key)
        return None
    if not pending.timeout_ms:
        return _end_wait(ctx, pending)
    ctx.note("timer", "the time for the answers begins", job_id, ctx.key)
    pending.until_ms, pending.timeout_ms = ctx.at_ms + pending.timeout_ms, 0
    ctx.set_timer(_name_entry(job_id), pending.until_ms)
    ctx.put(_name_entry(job_id), pending)
    return None


def _end_wait(ctx: OutputsContext, pending: PendingScan) -> tuple[Output, Attempt]:
    job_id = pending.output.job_id
    ctx.delete(_name_entry(job_id))
    if (attempt := ctx.get(entry_name(job_id), Attempt)) is None:
        raise InvariantBroken(f"the state has lost the attempt of job `{job_id}`; run `sluicegate verify`")
    silent = (TextFinding(kind=UNSCANNED, scanner=scanner) for scanner, _ in pending.awaited.values())
    attempt.phase, attempt.scanned = "started", [*pending.findings, *silent]
    return pending.output, attempt
