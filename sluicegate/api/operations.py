"""What the agent API does for each request. The docstrings are the texts of the OpenAPI document."""

from __future__ import annotations

import asyncio
import json
import re
import secrets
import time
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec
from pydantic import BaseModel

from sluicegate.adapters.tools import hash_conversation_id
from sluicegate.api.background import add_to_context, add_to_parents, describe_tool
from sluicegate.api.calls.conversations import Conversations
from sluicegate.api.calls.lifecycle import Calls, Series, is_in_series
from sluicegate.api.catalogue import Catalogue
from sluicegate.api.end_users import choose_user, find_signed_user, get_token_user, keep_user
from sluicegate.api.jobs.agent_jobs import INDEX_LAG_SEC_MAX, RECHECK_SEC, STEP_SEC_MAX, AgentJobs, Call, Declined
from sluicegate.api.jobs.job import TrackedJob, derive_runner_id
from sluicegate.api.models import (
    WAIT_SEC_MAX,
    Background,
    CallLookup,
    CallTerms,
    Cancellation,
    ConversationEnd,
    Facts,
    FoundJob,
    JobStatus,
    LookupRequest,
    Model,
    Reply,
    Report,
    SessionFields,
    Start,
    Submission,
    Tools,
    UserAnswer,
    Wait,
    Withdrawn,
)
from sluicegate.api.reading import AgentReading
from sluicegate.api.status import (
    CANCELLED,
    JOINED,
    MESSAGES,
    REPEATED,
    build_job_status,
    describe_edits,
    get_error_type,
)
from sluicegate.clients.jobs.intents import add_notes, new_job_id
from sluicegate.grants.decision import Refuse
from sluicegate.grants.decision import Start as Permission
from sluicegate.grants.large_outputs import to_api_review
from sluicegate.grants.lookups import Answer, fail, split_answer
from sluicegate.grants.outcomes import OUTPUT_BYTES_MAX
from sluicegate.policies.output.binary import summarize
from sluicegate.policies.output.loggable import (
    LoggableValue,
    has_summary,
    make_loggable,
    restore,
)
from sluicegate.policies.parsing.work import Budget, OverBudget
from sluicegate.policies.snapshot.tasks import shorten_output, shorten_payload
from sluicegate.schemas.end_users import EndUser, get_user
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import ConversationEnded
from sluicegate.schemas.ids import TOKEN_ID_CHARS, derive_id, token_sha256
from sluicegate.schemas.session import Session
from sluicegate.schemas.signed_requests import peek_claim
from sluicegate.schemas.strict_json import to_json_bytes
from sluicegate.schemas.tool_definitions import definition_hash, definition_text, describe_changes
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.control.scopes import LOST_RECORDS_MESSAGE

FORWARDED_FIELDS: Final = ("confidence", "risk_tags", "correlation_id", "user_can_confirm", "can_look_up")
MODEL_EXTRA_SEC: Final = 10.0
"""How much longer than its `wait_sec` a call waits for a model. Our clients give up on a response after 15 s more."""
CHECK_SEC_MAX: Final = 10.0
"""How long a call waits for a lookup or a scanner, even if its `wait_sec` is less."""
PAYLOAD_TYPES_KEY: Final = "payload_types"
CALL_PREFIX: Final = CallLookup.model_fields["prefix"].default
PARTS_MISSING: Final = "the call has not run: the log has only the hash of a large argument; make the call again"
_FOLDER_FIELDS: Final = frozenset({"workspace", "cwd", "more_folders"})
RESERVED_JOB_ID: Final = re.compile(r"(claude|hook|mcp-call)-[0-9a-f]{16}-")
"""How the ids begin that the hooks and `/mcp` create. They find a call's job by its id, so no caller may choose one."""


@dataclass
class RequestContext:
    """One request of an agent. ``check_not_revoked`` raises Declined if its token was revoked while it waited.

    ``logged_bytes`` is how much of the request has gone to the log, if that may be less than all of it.
    ``agent_has_copy`` says that the caller will never ask for an output that passed review.
    ``check_sec`` is how long after its start the request waits for a lookup or a scanner in any case.
    ``user`` is the end user of the token, until an operation has read another one from its request.
    """

    jobs: AgentJobs
    calls: Calls
    conversations: Conversations
    reading: AgentReading
    catalogue: Catalogue
    check_not_revoked: Callable[[], Awaitable[None]]
    job_id: str
    traceparent: str
    started_at: float
    headers: Mapping[str, str]
    logged_bytes: int | None = None
    agent_has_copy: bool = False
    check_sec: float = CHECK_SEC_MAX
    user: EndUser = field(default_factory=get_token_user)

    async def build_status(
        self, job: TrackedJob, permission: Permission | None = None, *, claim: str = "", has_parts: bool = False
    ) -> JobStatus:
        """Build the response that describes a job to the caller with ``claim``. The rest is as `build_job_status`."""
        outcome = await self.jobs.join_parts(job, await self.jobs.get_outcome(job))
        status = build_job_status(job, outcome, permission, has_parts=has_parts)
        status.as_parent = None if permission is None else f"job:{self.jobs.agent_id}/{job.job_id}"
        if job.state in ("waiting", "paused") and self.jobs.may_have_run_unrecorded(job.job_id):
            status.message = f"{LOST_RECORDS_MESSAGE.capitalize()}."
        status.user_question = await self.jobs.describe_question(job) if job.asks_user else None
        if permission is not None or job.state == "output_held" or (status.done and status.has_run is not False):
            edits = await self.jobs.decrypt_edits(job)
            has_joined = status.done and self.calls.has_joined(job.job_id, claim)
            notices = [JOINED] if has_joined and job.runner != derive_runner_id(claim) else []
            notices += [REPEATED] if job.has_lost_attempt and job.result is not None else []
            status.notice = " ".join(notices if edits is None else [*notices, describe_edits(edits)]) or None
        return status

    @property
    def token_id(self) -> str:
        """What tells the request's token from the agent's others. All OIDC tokens of one user count as one."""
        token = self.headers.get("authorization", "").partition(" ")[2].strip()
        return token_sha256(f"oidc {self.user.token_user}" if token.count(".") == 2 else token)[:TOKEN_ID_CHARS]

    def hash_call(self, topic: str, arguments: Any, session: Session) -> str:
        """Return the hash that identical calls have in common."""
        return self.calls.hash_call(topic, arguments, self.catalogue.select_needed(topic, session, ()))

    def hash_terms(self, topic: str, terms: CallTerms) -> str:
        """Return the hash of what identical calls must also have in common to join, including their end user."""
        recorded = self.catalogue.policy.get_action(topic).tool_definition
        current = None if terms.tool_definition is None else definition_text(terms.tool_definition)
        changed_tool = None if recorded in (None, current) else current
        stated = sorted({*terms.risk_tags}), terms.confidence, terms.question, terms.user_can_confirm
        return self.jobs.hash_privately(json.dumps([self.user, changed_tool, *stated, *sorted({*terms.parents})]))

    def name_series(self, prefix: str, topic: str, call_hash: str, conversation_id: str, *more: Any) -> str:
        """Name a series as `Calls.name_series` does. Observe mode changes nothing, so its calls never join another."""
        if self.catalogue.is_observed(self.jobs.agent_id, topic):
            more = (secrets.token_hex(16),)
        return self.calls.name_series(prefix, call_hash, conversation_id, *more)

    async def remember_request(self, conversation_id: str, text: str) -> None:
        """Remember what the user has written in a conversation, if any action of the policy reads that."""
        if self.catalogue.reads_requests:
            with suppress(Unavailable):  # another instance will not know it, which can only make a call wait
                await self.conversations.set_request(self.user, conversation_id, text)

    async def add_request(self, topic: str, session: Session, conversation_id: str | None) -> Session:
        """Return a session with the user's request, if the topic needs one and the conversation has one."""
        if session.request or not conversation_id or not self.catalogue.keeps_request(topic):
            return session
        return msgspec.structs.replace(
            session, request=await self.conversations.get_request(self.user, conversation_id)
        )

    async def prepare_payload(self, topic: str, payload: Any) -> LoggableValue:
        """Convert a payload to its form in the log. A worker reads it from there, so a worker's is not shortened."""
        if self.catalogue.get_run_by(topic) == "worker":
            return LoggableValue(await self.jobs.run_in_thread(to_json_bytes, payload), {})
        bytes_max = await self.jobs.get_payload_bytes_max()
        is_observed = self.catalogue.is_observed(self.jobs.agent_id, topic)
        loggable = await self.reading.make_loggable(self.catalogue, shorten_payload, payload, bytes_max, is_observed)
        if loggable.parts:
            self.logged_bytes = len(loggable.content)
        return loggable

    async def submit(self, job_id: str, topic: str, payload: LoggableValue, context: Any, **options: Any) -> TrackedJob:
        """Submit as `AgentJobs.submit` does. Also raises Declined for a topic or payload that policy rejects.

        The job gets the user's request of its conversation, unless its session has one. If the policy does not need
        that request, or there is none, reviewers still get the option ``message``, which no rule trusts.
        """
        message = options.pop("message", "")
        agent_id, session = self.jobs.agent_id, options.get("session") or Session()
        if not (await self.jobs.read_in_turn(job_id)).job_hash:  # only new jobs: the policy may have changed since
            with suppress(OverBudget), Budget():  # this only helps the caller; the gate checks the schema itself
                self.catalogue.check(agent_id, topic, json.loads(payload.content))
            conversation_id = options.get("conversation_id") or options.get("correlation_id")
            if session.request and conversation_id:
                await self.remember_request(conversation_id, session.request)
            session = await self.add_request(topic, session, conversation_id)
        version = self.catalogue.policy.agents[agent_id].version
        options["session"] = needed = self.catalogue.select_needed(topic, session, self.jobs.run_folders)
        if message and not needed.request and not peek_claim(needed.signed_request, "request"):
            options |= {"session": msgspec.structs.replace(needed, request=message), "is_request_untrusted": True}
        if context is not None:
            context = json.loads((await self.jobs.run_in_thread(make_loggable, context)).content)
        options["context"], options["user"] = context, self.user
        return await self.jobs.submit(job_id, topic, payload.content, version, self.traceparent, **options)


async def submit_job(ctx: RequestContext, params: Submission) -> JobStatus:
    """Submit a job and wait for it.

    If a worker runs it, you get its reviewed output. If you run it yourself, you get the state `permitted`: run it with
    the `payload` of the answer, then report the output. After a 202, send the same request again, with the `job_id`.
    """
    ctx.job_id, payload = params.job_id or new_job_id(), await ctx.prepare_payload(params.topic, params.payload)
    options, notes = {name: getattr(params, name) for name in FORWARDED_FIELDS}, {}
    options["claim"] = claim = params.claim or secrets.token_hex(16)
    options["session"] = session = _to_session(params.session)
    # A run that is resumed repeats its submission, and its signed request may have expired meanwhile.
    is_resumed = session.signed_request and (await ctx.jobs.read_in_turn(ctx.job_id)).job_hash
    ctx.user = choose_user(ctx.catalogue.policy, ctx.jobs.agent_id, params, None if is_resumed else wall_clock.now_ms())
    if params.background is not None and params.on_behalf_of is None and not is_in_series(ctx.job_id):
        ctx.user = keep_user(ctx.user, (await ctx.jobs.read_in_turn(ctx.job_id)).user)
    background = params.background or Background()
    options["message"] = session.request or background.message
    options["parents"] = add_to_parents(params.parents, background)
    options["terms_hash"] = terms_hash = ctx.hash_terms(params.topic, params)
    call_hash = ctx.hash_call(params.topic, json.loads(payload.content), session)
    recorded_definition = ctx.catalogue.policy.get_action(params.topic).tool_definition
    if params.tool_definition is not None:
        current = definition_text(params.tool_definition)
        options["tool_hash"] = definition_hash(current)
        if recorded_definition not in (None, current):
            notes["tool_changed"] = describe_changes(recorded_definition or "", current)
    # A hook does not know the definition, so its permission does not count for a changed tool that is enforced.
    may_join = not notes or ctx.catalogue.is_observed(ctx.jobs.agent_id, params.topic)
    if may_join and (running_job := await _find_duplicate(ctx, params, payload)) is not None:
        ctx.job_id = running_job.job_id
        return await _take_permission(ctx, params, claim, payload)
    notes |= {} if params.payload_types is None else {PAYLOAD_TYPES_KEY: params.payload_types}
    context = add_notes(notes | describe_tool(background), add_to_context(params.context, background))

    async def submit(job_id: str) -> TrackedJob:
        ctx.job_id, is_reserved = job_id, RESERVED_JOB_ID.match(job_id) is not None
        return await ctx.submit(
            job_id, params.topic, payload, context, ask=params.question, is_reserved=is_reserved, **options
        )

    async def require_same_terms() -> None:
        if is_in_series(ctx.job_id, call_hash) and (await ctx.jobs.read_in_turn(ctx.job_id)).has_other_terms(
            terms_hash
        ):
            advice = "give `/v1/calls` the user, parents, risk tags, confidence and question of your submission"
            raise Declined("id_reused", f"job `{ctx.job_id}` was submitted with other fields; {advice}")

    await require_same_terms()
    target: Series | str = ctx.job_id
    if params.job_id is None and params.correlation_id is not None:
        target = Series(_name_series(ctx, CALL_PREFIX, params, call_hash, params.correlation_id, None), terms_hash)
    elif params.claim is None or not is_in_series(ctx.job_id, call_hash):
        await submit(ctx.job_id)
        await require_same_terms()  # again, because another caller may have submitted this id at the same time
        return await _take_permission(ctx, params, claim, payload)
    async with ctx.calls.join_or_submit(target, claim, submit) as ctx.job_id:
        await require_same_terms()
        return await _take_permission(ctx, params, claim, payload)


def _to_session(fields: SessionFields | None) -> Session:
    return Session() if fields is None else msgspec.convert(fields.model_dump(), Session)


def _name_series(
    ctx: RequestContext,
    prefix: str,
    params: Submission | CallLookup,
    call_hash: str,
    conversation_id: str,
    call_id: str | None,
) -> str:
    topic, session = params.topic, _to_session(params.session)
    workspace = ctx.catalogue.select_needed(topic, session, ()).workspace  # a grant holds only for its folders
    return ctx.name_series(prefix, topic, call_hash, conversation_id, ctx.hash_terms(topic, params), workspace, call_id)


async def find_job(ctx: RequestContext, params: CallLookup) -> FoundJob:
    """Find the job id for a tool call that has no id of its own. This changes nothing; submit the call next.

    You get the id of an identical call of the same conversation while that is open, or if its result has not reached
    its caller, or if a reviewer has denied it. Otherwise you get a new id. So a retry never runs the tool twice, and a
    second `git status` does run.

    `POST /v1/jobs` without a `job_id` does the same in one step. Asking first has two advantages: you can cancel the
    call at any time, and a request whose answer was lost is always safe to repeat.
    """
    session = _to_session(params.session)
    ctx.user = choose_user(ctx.catalogue.policy, ctx.jobs.agent_id, params, wall_clock.now_ms())
    payload = await ctx.prepare_payload(params.topic, params.payload)
    ctx.logged_bytes = 0
    call_hash = ctx.hash_call(params.topic, json.loads(payload.content), session)
    conversation_id = params.correlation_id or ctx.conversations.find_for_token(ctx.token_id)
    name = _name_series(ctx, params.prefix, params, call_hash, conversation_id, params.call_id)
    # If a caller states its terms only in the submission, its retry must still find that job, or the tool runs twice.
    series = Series(name, terms_hash=None, is_one_call=params.call_id is not None)
    job_id = await ctx.calls.choose_job_id(series)
    exists = bool((await ctx.jobs.read_in_turn(job_id)).job_hash)
    return FoundJob(job_id=job_id, correlation_id=conversation_id, exists=exists)


async def _find_duplicate(ctx: RequestContext, params: Submission, payload: LoggableValue) -> TrackedJob | None:
    """Find the job that already runs this call: a hook and a proxy that see one action send the same claim."""
    job = None if params.claim is None else ctx.jobs.find_by_claim(params.claim)
    if job is None or job.state != "running" or job.grant is None or job.user != ctx.user:
        return None
    has_folders = partial(ctx.catalogue.has_same_folders, params.topic, _to_session(params.session))
    if not await ctx.jobs.is_for(job, Call(params.topic, has_folders=has_folders)):
        return None
    # Ignore the order of keys: Claude Code may change it between the hook and the proxy.
    payloads = await ctx.jobs.decrypt_payload(job), json.loads(payload.content)
    return job if len({json.dumps(candidate, sort_keys=True) for candidate in payloads}) == 1 else None


async def start_job(ctx: RequestContext, params: Start) -> JobStatus:
    """Wait for a job, and take its permission if you run it yourself.

    The same as submitting it again, by its id alone. A permission that nobody takes is withdrawn after a while, by
    default an hour. One that is taken and never reported ends as `unknown`. A late report is still reviewed;
    repeated missing reports lower the agent's autonomy level.
    """
    ctx.logged_bytes = 0
    if (user := find_signed_user(ctx.catalogue.policy, ctx.jobs.agent_id, params)) is not None:
        await ctx.jobs.require_job(ctx.job_id, user=user)
    return await _take_permission(ctx, params, params.claim or secrets.token_hex(16), None)


async def _take_permission(ctx: RequestContext, params: Start, claim: str, payload: LoggableValue | None) -> JobStatus:
    job = await ctx.jobs.require_job(ctx.job_id)
    deadline = ctx.started_at + params.wait_sec

    def has_folders(judged: Session, granted: Any) -> bool:
        job = ctx.jobs.get_job(ctx.job_id)
        if job.runner is not None or job.has_ended:  # a retry gets the result, even if a folder is gone by now
            judged = msgspec.structs.replace(judged, more_folders=())
        return ctx.catalogue.has_same_folders(job.topic or "", _to_session(params.session), judged, granted)

    names_folders = params.session is not None and _FOLDER_FIELDS & params.session.model_fields_set
    call = Call(params.topic, has_folders=has_folders if names_folders else None)
    with ctx.calls.waiting(ctx.job_id, claim):
        if job.is_being_checked:
            job = await ctx.jobs.wait_for_checks(ctx.job_id, max(deadline, ctx.started_at + ctx.check_sec))
        if (model_until_ms := job.model_until_ms) is not None:
            latest = min(deadline + MODEL_EXTRA_SEC, ctx.started_at + WAIT_SEC_MAX)
            await ctx.jobs.wait_for_model(ctx.job_id, model_until_ms, latest)
        job, permission = await ctx.jobs.take_permission(ctx.job_id, claim, call, deadline, ctx.check_not_revoked)
    if job.lookup is not None:
        return await _describe_lookup(ctx, job, deadline)
    status = await ctx.build_status(job, permission, claim=claim)
    if permission is None or job.grant is None:
        ctx.calls.note_delivered(job)
        return status
    if payload is None and "payload" in params.model_fields_set:
        payload = await ctx.prepare_payload(job.grant.topic, params.payload)
    status.payload = choose_tool_payload(status.payload, params.payload, payload)
    if has_summary(status.payload) and not has_summary(params.payload):
        failure = to_json_bytes({"error": {"type": "BadPayload", "message": PARTS_MISSING}})
        return await ctx.build_status(await ctx.jobs.report(job.job_id, failure, succeeded=False, interrupted=True))
    if "payload" not in params.model_fields_set:
        context = await ctx.jobs.decrypt_context(job)
        context = context.get("context") if isinstance(context, dict) and "asks" in context else context
        status.payload_types = restore(context.get(PAYLOAD_TYPES_KEY), None) if isinstance(context, dict) else None
    return status


async def _describe_lookup(ctx: RequestContext, job: TrackedJob, deadline: float) -> JobStatus:
    """Return the status of a job that needs facts from the caller. `/mcp` and the hooks never get the question."""
    assert job.lookup is not None
    (record, lookup), opened = job.lookup, await ctx.jobs.open_lookup(job)
    if isinstance(opened, Refuse):  # the gate would otherwise notice a revocation only when its timer fires
        return await ctx.build_status(await ctx.jobs.answer_lookup(job, Answer(has_failed=True)))
    status = await ctx.build_status(job)
    if not isinstance(opened, Permission):
        await asyncio.sleep(min(RECHECK_SEC, deadline - time.monotonic()))  # no record says when the pause ends
        status.state, status.message = "paused", MESSAGES["paused"]
        return status
    # After an approval, the gate also waits for the application to come back. That time is not the function's.
    remaining_sec = max(0, record.timestamp_ms + lookup.timeout_ms - wall_clock.now_ms()) / 1000
    terms = ctx.catalogue.policy.get_action(lookup.topic).lookup
    status.lookup = LookupRequest(
        lookup_id=lookup.lookup_id,
        topic=lookup.topic,
        payload=restore(opened.payload, None),
        facts={fact.name: fact.kind for fact in lookup.facts},
        on_behalf_of=lookup.on_behalf_of,
        is_user_authenticated=get_user(lookup).is_authenticated,
        timeout_sec=remaining_sec if terms is None else min(remaining_sec, terms.timeout_sec),
    )
    return status


async def supply_facts(ctx: RequestContext, params: Facts) -> JobStatus:
    """Answer the `lookup` of a job with facts from your own records, or with an error. Then go on with `start`.

    The model must not be able to call this. Only the first answer counts, and a late one is ignored, so it is safe to
    repeat. After an error, or if a fact is missing or has the wrong type, a person decides about the job.
    """
    user = find_signed_user(ctx.catalogue.policy, ctx.jobs.agent_id, params)
    await ctx.jobs.require_job(ctx.job_id, user=user)
    # Another instance may have shown the question, which this one has not read yet.
    job = await ctx.jobs.wait_for_checks(ctx.job_id, time.monotonic() + INDEX_LAG_SEC_MAX)
    if job.lookup is not None and job.lookup.event.lookup_id == params.lookup_id:
        if params.error is None:
            answer = await ctx.jobs.run_in_thread(split_answer, job.lookup.event, params.facts)
        else:
            answer = fail(params.error)
        job = await ctx.jobs.answer_lookup(job, answer)
    return await ctx.build_status(job)


def choose_tool_payload(logged: Any, sent: Any, loggable: LoggableValue | None) -> Any:
    """Return the payload for the tool: exactly the one that was ``sent``, unless a person has edited it."""
    if loggable is not None and to_json_bytes(logged) == loggable.content:
        return sent
    return restore(logged, loggable)


async def get_job(ctx: RequestContext, params: Wait) -> JobStatus:
    """Wait for a job, without changing it.

    It answers as soon as the job has ended, is `ready` for you to start, has a `user_question` or a `lookup`, or a
    reviewer asks a new question.
    """
    job = await _wait_for_update(ctx, params)
    if job.lookup is not None:
        return await _describe_lookup(ctx, job, ctx.started_at + params.wait_sec)
    status = await ctx.build_status(job)
    if status.review != "incomplete":  # whoever has the missing parts still has to get the whole result
        ctx.calls.note_delivered(job)
    return status


async def _wait_for_update(ctx: RequestContext, params: Wait) -> TrackedJob:
    earlier_question = (await ctx.jobs.require_job(ctx.job_id)).fold.question

    def has_update(job: TrackedJob) -> bool:
        needs_caller = job.state == "ready" or job.asks_user or job.lookup is not None
        return job.has_ended or needs_caller or job.fold.question not in (None, earlier_question)

    job = await ctx.jobs.wait_until(ctx.job_id, has_update, ctx.started_at + params.wait_sec)
    return await ctx.jobs.wait_for_checks(ctx.job_id, ctx.started_at + ctx.check_sec) if job.is_being_checked else job


async def report_output(ctx: RequestContext, params: Report) -> JobStatus:
    """Report the output of a job that you ran yourself, and wait for its review.

    Give the model the `output` of the answer, never your own. Only the first report counts, so it is safe to repeat.
    Repeat it after a person has released a held output: only this answer has binary parts, and text above 900 kB.
    """
    jobs = ctx.jobs
    grant = (await jobs.permitted(ctx.job_id)).grant
    assert grant is not None
    loggable = await ctx.reading.make_loggable(ctx.catalogue, shorten_output, params.output)
    content, review = loggable.content, None
    size_bytes = len(content) + sum(len(part) - len(summary) for summary, part in loggable.parts.items())
    if len(content) > OUTPUT_BYTES_MAX:
        review = await ctx.reading.review(ctx.catalogue, content, grant.topic, jobs.tenant)
        content = to_json_bytes(summarize(content, "application/json"))
    ctx.logged_bytes = len(content)
    outcome = {"succeeded": params.succeeded and not params.interrupted, "interrupted": params.interrupted}
    await jobs.report(
        ctx.job_id,
        content,
        **outcome,
        size_bytes=size_bytes,
        review=None if review is None else to_api_review(review),
        agent_has_copy=ctx.agent_has_copy,
    )
    job = await _wait_for_update(ctx, params)
    status = await ctx.build_status(job)
    # A cancelled caller reads no answer. The hooks need no record, because their calls never join a job that has run.
    if not ctx.agent_has_copy and not (params.interrupted and get_error_type(params.output) == CANCELLED):
        ctx.calls.note_delivered(job)
    if not jobs.is_reviewed_report(job, content):
        return status
    if status.review == "incomplete":
        status = await ctx.build_status(job, has_parts=True)
    if status.review == "passed":
        status.output = params.output
    elif status.review == "redacted":
        reviewed = status.output if review is None or review.redacted is None else json.loads(review.redacted)
        status.output = await jobs.run_in_thread(restore, reviewed, loggable)
        # The gate must know the redaction marks before the agent's next call can write them back.
        await jobs.wait_until(ctx.job_id, lambda job: job.closed, time.monotonic() + STEP_SEC_MAX)
    return status


async def withdraw_job(ctx: RequestContext, params: Model) -> JobStatus:
    """Withdraw a job that has not started.

    Do this when nobody needs the job any more, so that no person spends time on it. An ended job stays as it is.
    """
    return await ctx.build_status(await ctx.jobs.withdraw(ctx.job_id))


async def cancel_call(ctx: RequestContext, params: Cancellation) -> JobStatus:
    """Say that you no longer wait for a job, because your user has stopped the call or because it has timed out.

    A job that has not started is withdrawn, unless an identical call still waits for it. A job that has started goes
    on, and the next identical call without an id of its own gets its result.
    """
    job = await ctx.calls.cancel(ctx.job_id, params.claim, has_started=params.has_started)
    if not job.by_agent and not ctx.calls.is_waited_for(job.job_id):
        job = await ctx.calls.wait_for_worker(job.job_id)
    return await ctx.build_status(job)


async def end_conversation(ctx: RequestContext, params: ConversationEnd) -> Withdrawn:
    """End a conversation: withdraw all its jobs that have not started, and end the permits that were given for it.

    Do not call this for a run that you have parked and will resume.
    """
    # The framework adapters put a hash of the framework's own id into the log.
    names = params.correlation_id, hash_conversation_id(params.correlation_id)
    token_user, user_id = ctx.user.token_user, ctx.user.id or params.on_behalf_of
    for name in names:
        event = ConversationEnded(
            agent_id=ctx.jobs.agent_id, conversation=name, token_user=token_user, on_behalf_of=user_id
        )
        await ctx.jobs.notify_gate(event, derive_id("conversation-ended", name, secrets.token_hex()))
    open_jobs = (job for name in names for job in ctx.jobs.list_open_in(name))
    own_jobs = [job for job in open_jobs if job.user is not None and job.user.is_selected_by(token_user, user_id)]
    return Withdrawn(withdrawn=await ctx.calls.withdraw_all(own_jobs))


async def answer_reviewer(ctx: RequestContext, params: Reply) -> JobStatus:
    """Answer the `reviewer_question` of a job."""
    return await ctx.build_status(await ctx.jobs.answer(ctx.job_id, params.answer))


async def confirm_job(ctx: RequestContext, params: UserAnswer) -> JobStatus:
    """Report your user's answer to the `user_question` of a job. Then go on with `start`.

    The model must not be able to call this. It is recorded as a confirmation, never as an approval.
    """
    return await ctx.build_status(await ctx.jobs.confirm(ctx.job_id, params.answer))


async def list_tools(ctx: RequestContext, params: Model) -> Tools:
    """List what this agent may ask for, as tool definitions with JSON Schema."""
    return ctx.catalogue.list_tools(ctx.jobs.agent_id)


class Operation(NamedTuple):
    """An HTTP method on a path. ``request_model`` is the model of the POST body, or else of the query."""

    method: str
    path: str
    run: Callable[[RequestContext, Any], Coroutine[Any, Any, BaseModel]]
    request_model: type[BaseModel]
    response_model: type[BaseModel] = JobStatus
    submits_output: bool = False
    stops_job: bool = False
    """Whether the operation is completed even if its caller disconnects, as a report always is."""


JOB_OPERATIONS: Final = (
    Operation("POST", "/v1/jobs", submit_job, Submission),
    Operation("GET", "/v1/jobs/{job_id}", get_job, Wait),
    Operation("DELETE", "/v1/jobs/{job_id}", withdraw_job, Model, stops_job=True),
    # Only a POST takes a permission, because clients and proxies repeat a GET freely.
    Operation("POST", "/v1/jobs/{job_id}/start", start_job, Start),
    Operation("POST", "/v1/jobs/{job_id}/output", report_output, Report, submits_output=True),
    Operation("POST", "/v1/jobs/{job_id}/facts", supply_facts, Facts),
    Operation("POST", "/v1/jobs/{job_id}/answer", answer_reviewer, Reply),
    Operation("POST", "/v1/jobs/{job_id}/confirm", confirm_job, UserAnswer),
    Operation("POST", "/v1/jobs/{job_id}/cancel", cancel_call, Cancellation, stops_job=True),
    Operation("POST", "/v1/calls", find_job, CallLookup, FoundJob),
    Operation("POST", "/v1/conversations/end", end_conversation, ConversationEnd, Withdrawn, stops_job=True),
    Operation("GET", "/v1/tools", list_tools, Model, Tools),
)
