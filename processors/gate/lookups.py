"""Ask a user's lookup and scanners about a job, and wait for their answers. Pure.

A step cannot call a database, so the job waits in its entry while other jobs go on:

    gate -> pool   Lookup         one for the action's lookup, and one for each scanner
    pool -> gate   LookupAnswer   signed by the pool, and bound to the job's hash

When all answers are there, or the time is up, the job is read again with what has arrived (`stages.py`). The answers
count for that one judgement. Only the findings of a scanner are kept, until the payload or the policy changes.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from copy import deepcopy
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from sluicegate.policies.output.customers import tag_customer
from sluicegate.policies.output.review import UNSCANNED
from sluicegate.policies.rules.evaluate import Judgement, Subject
from sluicegate.policies.rules.facts import LOOKUP_FAILED
from sluicegate.policies.rules.lookups import CUSTOMER, LookedUp
from sluicegate.processors.base.lookups import FIRST_WAIT_MS, UNWRITABLE_POOL, may_answer_for
from sluicegate.processors.gate import trust
from sluicegate.processors.gate.conversation_jobs import list_earlier_jobs
from sluicegate.processors.gate.cross_agent import assume_no_other_jobs
from sluicegate.processors.gate.grant import estimate_record_bytes
from sluicegate.processors.gate.judge import Ruling, judge
from sluicegate.processors.gate.read import ERASED, Content, Unreadable
from sluicegate.processors.gate.state import (
    GateContext,
    JobEntry,
    Lookups,
    decode_intent,
    get_submission_ids,
    mark_in_flight,
    save_job,
    timer_name,
    to_canonical_json,
)
from sluicegate.schemas.end_users import copy_user
from sluicegate.schemas.errors import KeyErased, SealingError
from sluicegate.schemas.events import (
    Fact,
    Intent,
    Lookup,
    LookupAnswer,
    LookupAwaited,
    Reading,
    TextFinding,
    WantedFact,
)
from sluicegate.schemas.ids import AGENT_POOL, derive_id
from sluicegate.schemas.lookup_answers import check_answer, get_lookup_key, list_recipient_values, open_texts
from sluicegate.streams.contract.topics import GRANTS_PREFIX

FUNCTION_CONSTRAINTS: Final = ("network_allowlist", "max_runtime_sec")
"""The constraints of a job that also limit its lookup."""


def has_fresh_answers(ctx: GateContext, job: JobEntry) -> bool:
    """Return whether a job has just got its answers, under the active policy, and has not been judged on them yet."""
    return job.lookups is not None and job.lookups.is_fresh and job.lookups.policy_digest == _get_digest(ctx)


def expire_answers(ctx: GateContext, intent: Intent, job: JobEntry) -> None:
    """Begin a new judgement. The lookup must answer again, but a scanner only if the payload or the policy is new."""
    if (lookups := job.lookups) is None:
        return
    if lookups.job_hash != intent.job_hash or lookups.policy_digest != _get_digest(ctx):
        lookups.scanned = {}
    action = ctx.control.policy.get_action(intent.topic)
    lookups.is_fresh = action.lookup is None and all(scanner.name in lookups.scanned for scanner in action.scanners)


def _get_digest(ctx: GateContext) -> str:
    return ctx.control.policy.snapshot_digest


def request_answers(ctx: GateContext, intent: Intent, job: JobEntry, reading: Reading) -> bool:
    """Ask the lookup and the scanners of a job. Return False if the job needs no answers, and so does not wait."""
    action = ctx.control.policy.get_action(intent.topic)
    if not action.needs_answers or has_fresh_answers(ctx, job):
        return False
    supplied = assume_no_other_jobs(ctx, intent, reading)
    level = trust.get_level(ctx, intent.topic)
    judgement = judge(ctx.build_scratch(), intent, deepcopy(job), reading, level, supplied).judgement
    lookups = job.lookups = job.lookups or Lookups()
    lookups.answer = None
    if judgement.decision == "DENY":  # no answer could change that, so the user's code never sees the payload
        return False
    questions = [*_iter_questions(ctx, intent, job, lookups, judgement)]
    lookups.policy_digest, lookups.job_hash = _get_digest(ctx), intent.job_hash
    # A question that nobody can answer must not keep the job waiting for as long as a scanner may take.
    awaited = [question for question in questions if question.timeout_ms] or questions
    lookups.awaited = {question.lookup_id: (question.scanner, question.pool) for question in awaited}
    lookups.timeout_ms = max(question.timeout_ms for question in questions)
    unwritable = {question.pool for question in questions if not _can_write(ctx, question)}
    _journal_wait(ctx, intent, job, reading).unwritable_pools = sorted(unwritable)
    for question in questions:
        if question.pool not in unwritable:
            ctx.send(GRANTS_PREFIX + question.pool, _choose_key(question), question, question.lookup_id)
    job.phase, job.pending = "held", None
    mark_in_flight(ctx, job)
    _set_timer(ctx, intent.job_id, job, FIRST_WAIT_MS)
    save_job(ctx, intent.job_id, job)
    return True


def derive_lookup_id(agent_id: str, job_id: str, seq: int, scanner: str = "") -> str:
    """Return the id of a question, given the number of the `LookupAwaited` with which it was asked."""
    return derive_id("lookup", agent_id, job_id, seq, scanner)


def _choose_key(question: Lookup) -> str:
    """The agent API needs the records of an agent in one partition, whereas workers share an agent's questions."""
    return question.agent_id if question.pool == AGENT_POOL else question.job_id


def _can_write(ctx: GateContext, question: Lookup) -> bool:
    size_bytes = estimate_record_bytes(ctx, _choose_key(question), question)
    return ctx.control.can_write(GRANTS_PREFIX + question.pool, size_bytes)


def forward_scan(ctx: GateContext, question: Lookup) -> None:
    """Pass the question of output review on to a scanner's pool."""
    if _can_write(ctx, question):
        ctx.note("scan", f"to pool `{question.pool}`", question.job_id, ctx.key)
        ctx.send(GRANTS_PREFIX + question.pool, _choose_key(question), question, question.lookup_id)
    else:
        ctx.note(UNWRITABLE_POOL, question.pool, question.job_id, ctx.key)


def _iter_questions(
    ctx: GateContext, intent: Intent, job: JobEntry, lookups: Lookups, judgement: Judgement
) -> Iterator[Lookup]:
    action = ctx.control.policy.get_action(intent.topic)

    def build(scanner: str, pool: str, timeout_sec: float, **fields: Any) -> Lookup:
        return Lookup(
            lookup_id=derive_lookup_id(intent.agent_id, intent.job_id, ctx.state.seq + 1, scanner),
            **get_submission_ids(intent, job),
            **copy_user(intent),
            tenant=intent.tenant,
            topic=intent.topic,
            pool=pool,
            payload=intent.payload,
            risk_tags=intent.risk_tags,
            judged_tags=job.judged.tags,
            job_hash=intent.job_hash,
            correlation_id=intent.correlation_id,
            earlier_agent_ids=job.chain.list_agent_ids(ctx.key),
            control_offset=ctx.control.offset,
            timeout_ms=int(timeout_sec * 1000),
            scanner=scanner,
            **fields,
        )

    if (terms := action.lookup) is not None:
        timeout_sec = terms.timeout_sec
        if terms.pool == AGENT_POOL and not intent.can_look_up:
            timeout_sec = 0  # no application is behind this job, so its lookup fails with the first timer
        elif terms.pool == AGENT_POOL and job.submission_seq <= ctx.state.seq:
            # While the job waited, the application may have suspended its run. It answers when it comes back.
            timeout_sec = max(timeout_sec, ctx.control.settings.request_timeout_sec)
        limits = {name: value for name, value in judgement.constraints.items() if name in FUNCTION_CONSTRAINTS}
        wanted = [WantedFact(name=name, kind=kind) for name, kind in terms.kinds.items()]
        yield build("", terms.pool, timeout_sec, facts=wanted, constraints=to_canonical_json(limits))
    for scanner in action.scanners:
        if scanner.name not in lookups.scanned:
            earlier = [one for one in list_earlier_jobs(ctx, job) if one.job_id != intent.job_id]
            yield build(
                scanner.name, scanner.pool, scanner.timeout_sec, fields=[*action.outbound], earlier_jobs=earlier
            )


def _journal_wait(ctx: GateContext, intent: Intent, job: JobEntry, reading: Reading | None) -> LookupAwaited:
    return ctx.journal(
        LookupAwaited,
        **get_submission_ids(intent, job),
        **copy_user(intent),
        reading=reading,
        terms_hash=intent.terms_hash,
        job_hash=job.job_hash,
        correlation_id=intent.correlation_id,
        lookup_ids=[] if job.lookups is None else [*job.lookups.awaited],
    )


def _set_timer(ctx: GateContext, job_id: str, job: JobEntry, wait_ms: int) -> None:
    job.hold_until_ms = ctx.at_ms + wait_ms
    ctx.set_timer(timer_name(job_id), job.hold_until_ms)


def accept_answer(ctx: GateContext, event: LookupAnswer, job: JobEntry | None) -> bool:
    """Check an answer and store it. Return whether the job now has all its answers, so that the caller must go on."""
    checked = ctx.verify_input()
    signer = checked.principal
    if signer is None or checked.code is not None or signer.kind != "pool":
        _refuse(ctx, event, checked.code or "wrong_signer", checked.message or "only a pool can answer a lookup")
        return False
    if job is None or job.lookups is None or event.lookup_id not in job.lookups.awaited or ctx.key != event.agent_id:
        ctx.note("lookup", "nothing waits for this answer", event.job_id, ctx.key)
        return False
    lookups, intent = job.lookups, decode_intent(ctx, job)
    scanner, pool = lookups.awaited[event.lookup_id]
    if not may_answer_for(signer.key_id, pool):
        _refuse(ctx, event, "wrong_signer", f"signed by `{signer.key_id}`, but pool `{pool}` was asked")
        return False
    if event.job_hash != intent.job_hash:
        _refuse(ctx, event, "hash_mismatch", "the answer is about another payload than the job's")
        return False
    del lookups.awaited[event.lookup_id]
    if check_answer(event, intent.payload.key_id, is_by_application=pool == AGENT_POOL):
        if not scanner:
            lookups.answer = event
        elif not event.has_failed:
            lookups.scanned[scanner] = [replace(finding, scanner=scanner) for finding in event.findings]
    if lookups.awaited:
        _journal_wait(ctx, intent, job, None)  # the job's proof has only the causes of the job's own events
        save_job(ctx, event.job_id, job)
        return False
    _end_wait(job, lookups)
    return True


def _refuse(ctx: GateContext, event: LookupAnswer, code: str, message: str) -> None:
    job_id = event.job_id if len(event.job_id) <= 200 else ""
    ctx.refuse(job_id=job_id, agent_id=ctx.key, subject="lookup", code=code, message=message, incident=code != "stale")


def on_timer(ctx: GateContext, job_id: str, job: JobEntry, lookups: Lookups) -> bool:
    """Handle the timer of a job that waits for answers. Return whether its time is up, so the caller must go on."""
    if lookups.timeout_ms:
        ctx.note("timer", "the time for the answers begins", job_id, ctx.key)
        _set_timer(ctx, job_id, job, lookups.timeout_ms)
        lookups.timeout_ms = 0
        save_job(ctx, job_id, job)
        return False
    _end_wait(job, lookups)
    return True


def _end_wait(job: JobEntry, lookups: Lookups) -> None:
    lookups.awaited, lookups.is_fresh, job.hold_until_ms = {}, True, 0


def add_answers(ctx: GateContext, content: Content, lookups: Lookups) -> Content | Unreadable:
    """Return a job's content with what its lookup and its scanners have returned; `ERASED` if that key is erased."""
    sealed = None if lookups.answer is None else lookups.answer.texts
    texts: Mapping[str, Any] | None
    try:
        texts = open_texts(ctx.control.keys, sealed)
    except KeyErased:
        return ERASED
    except SealingError:
        texts = None
    looked_up = combine_answers(ctx, content.intent, lookups, texts)
    action, customer = ctx.control.policy.get_action(content.intent.topic), looked_up.values.get(CUSTOMER)
    if action.names_customer and isinstance(customer, str):
        try:
            key = get_lookup_key(ctx.control.keys, content.intent.payload.key_id)
        except KeyErased:
            return ERASED
        looked_up = looked_up._replace(customer_tag=tag_customer(key, customer))
    return content._replace(looked_up=looked_up)


def combine_answers(ctx: GateContext, intent: Intent, lookups: Lookups, texts: Mapping[str, Any] | None) -> LookedUp:
    """Return what a job's answers say. ``texts`` is the decrypted part of its lookup's answer; None if malformed."""
    findings: list[TextFinding] = []
    for scanner in ctx.control.policy.get_action(intent.topic).scanners:
        findings += lookups.scanned.get(scanner.name, [TextFinding(kind=UNSCANNED, scanner=scanner.name)])
    return read_answer(lookups.answer, texts)._replace(findings=tuple(findings))


def read_answer(answer: LookupAnswer | None, texts: Mapping[str, Any] | None) -> LookedUp:
    """Return the values in a lookup's answer and its decrypted ``texts``. No answer is the same as a failed one."""
    if answer is None or answer.has_failed:
        return LookedUp(has_failed=True)
    numbers: dict[str, Any] = {fact.name: fact.typed_value for fact in answer.facts}
    if texts is None:
        return LookedUp(numbers, has_failed=True)
    text_facts = {name: text for name, text in texts.get("facts", {}).items() if isinstance(text, str)}
    return LookedUp(text_facts | numbers, recipient=list_recipient_values(texts.get("recipient")))


def use_answers(ctx: GateContext, intent: Intent, job: JobEntry, ruling: Ruling) -> None:
    """Record the looked-up facts of a judgement, and drop earlier approvals if these facts are worse than theirs."""
    terms = ctx.control.policy.get_action(intent.topic).lookup
    if (lookups := job.lookups) is None:
        return
    lookups.is_fresh = lookups.has_worsened = False
    if terms is None:  # a new policy has removed the lookup
        lookups.answer, lookups.facts = None, []
        return
    subject, approval = ruling.computed.subject, job.approval
    read = {fact.name: fact for fact in ruling.reading.facts}
    lookups.facts = [read.get(name) or Fact(name=name, source=terms.source) for name in terms.kinds]
    if approval.met and ruling.judgement.decision == "REQUIRE_APPROVAL":
        lookups.has_worsened = ctx.control.policy.has_worse_facts(subject, lookups.approved)
    if lookups.has_worsened:
        approval.invalidate()
        approval.model_id = None
        approval.permit_ids = []  # a permit that still covers the job is charged for the new amount


def remember_approved_facts(ctx: GateContext, job: JobEntry, subject: Subject) -> None:
    """Remember the looked-up facts that people are about to see, or that a permit covers."""
    if job.lookups is not None and (terms := ctx.control.policy.get_action(subject.topic).lookup) is not None:
        job.lookups.approved = terms.select_own(subject.facts)


def hide_answers(ctx: GateContext, subject: Subject) -> Subject:
    """Return a subject as its agent could know it: without what was looked up."""
    action = ctx.control.policy.get_action(subject.topic)
    if LOOKUP_FAILED not in subject.facts:
        return subject
    facts = {name: None if action.is_looked_up(name) else value for name, value in subject.facts.items()}
    of_message = ctx.control.policy.list_message_tags(subject.topic) & subject.claimed_tags
    tags = tuple(tag for tag in subject.risk_tags if tag not in of_message)
    return msgspec.structs.replace(subject, facts=facts, risk_tags=tags, claimed_tags=subject.claimed_tags - of_message)
