"""Submit, start, report and withdraw jobs on behalf of one agent.

A job that the agent runs itself takes three steps:

    submit             writes the intent, and waits until the gate has accepted it
    take_permission    waits for the grant, checks it as a worker would, and tells the caller to run the job
    report             writes the job's output for review

A *permission* is that answer to one caller. It must go to only one caller, or the job could run twice, although two
API instances may answer for an agent. So each caller has a *claim*, a random id for its attempt to run the job, and the
log names the one claim that runs an attempt, by its hash. Only a call with that claim gets the permission. It can get
the permission from any instance, and again if the answer was lost.

The claim reaches the log in one of two ways:

- The intent has the claim. If the gate grants the job at once, its `Granted` names that claim, and no other can start.
- Otherwise an API instance writes `Started`. `outputs` accepts the first start of an attempt, and records it in its
  journal.

In both cases the agent API checks for a pause or a revocation last, right before it answers.
"""

from __future__ import annotations

import asyncio
import json
import re
import secrets
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from itertools import chain
from typing import Any, Final, NamedTuple, ParamSpec, TypeVar

import msgspec

from sluicegate.api.jobs.backend import Backend
from sluicegate.api.jobs.index import JobIndex, name_in_index
from sluicegate.api.jobs.job import TrackedJob, derive_runner_id
from sluicegate.api.jobs.large_jobs import LARGE_BYTES, AgentSlots, current_slot
from sluicegate.api.models import JOB_ID
from sluicegate.clients.desk.effects import build_effects
from sluicegate.clients.desk.permits import build_scopes, describe_conversation_offer
from sluicegate.clients.jobs.intents import build_answer, build_intent
from sluicegate.clients.jobs.outcomes import Outcome
from sluicegate.grants.authority import describe_revocation, find_signature_fault, get_grant_scope
from sluicegate.grants.decision import (
    OUTPUT,
    REVOKED,
    EnforcedLimits,
    Judgement,
    Refuse,
    Start,
    Wait,
    judge_grant,
)
from sluicegate.grants.large_outputs import join_output
from sluicegate.grants.lookups import Answer, open_question
from sluicegate.grants.outcomes import ERROR_CHARS_MAX, check_output
from sluicegate.grants.records import WorkerEvents
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.end_users import NO_USER, EndUser, get_user
from sluicegate.schemas.errors import (
    BadInput,
    BadPayload,
    DamagedState,
    KeyErased,
    SealingError,
    SluicegateError,
    Unavailable,
)
from sluicegate.schemas.events import (
    ApiReview,
    Confirmation,
    ConfirmationAnswer,
    ConversationEnded,
    Delivery,
    Event,
    Grant,
    Intent,
    NotWithdrawn,
    Refused,
    Reinstatement,
    Sealed,
    StoredPart,
    UserRequest,
    Withdrawal,
)
from sluicegate.schemas.ids import AGENT_POOL, AGENT_WITHDREW, derive_id
from sluicegate.schemas.key_ids import job_key
from sluicegate.schemas.payload import SALT_BYTES, hash_payload
from sluicegate.schemas.session import Session
from sluicegate.schemas.titles import KeyringTitleReader
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Headers, OutputRecord, Record
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.topics import INTENTS, PARTS, to_kafka_name
from sluicegate.streams.control.scopes import LOST_RECORDS_MESSAGE, format_job_scope
from sluicegate.streams.kafka.client import build_signed_headers, fetch_records
from sluicegate.streams.keys.folder import load_agent_signer
from sluicegate.streams.keys.identity import countersign
from sluicegate.streams.keys.keyrings import WORKER_KEY_TIMEOUT_SEC, create_keyring
from sluicegate.streams.keys.logins import API_LOGIN
from sluicegate.streams.process.deadline import Deadline
from sluicegate.streams.process.listening import resolve_web_url
from sluicegate.text.safe_text import escape_line

STEP_SEC_MAX: Final = 10.0
"""The timeout for the gate or `outputs` to answer a call's event, even if the call's own wait is shorter."""
PASS_ON_SEC_MAX: Final = 5.0
"""How long the timers, the desk and the gate may need to ask the user after a model's time has ended."""
INDEX_LAG_SEC_MAX: Final = 1.0
"""How long a call waits for the index to catch up with what another API instance may have read."""
RECHECK_SEC: Final = 1.0
"""How often a paused grant is checked again."""
INDEX_POLL_SEC: Final = 0.1
"""How often a call checks whether its index has caught up."""
PERMISSION_DELIVERY_MS_MAX: Final = 60_000
"""How long after the end of its grant a permission that was taken in time may still reach its caller."""
THREADS_MAX: Final = 4
"""How many of the agent API's threads one agent may use at a time."""

current_token_user: Final[ContextVar[str]] = ContextVar("current_token_user", default="")
"""The end user of the current request's token; empty if it has none. `AgentJobs.get_job` hides other users' jobs."""

P = ParamSpec("P")
T = TypeVar("T")


class Declined(SluicegateError):
    """A request that cannot be carried out. ``code`` is the error code; the message says what to do."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


class Call(NamedTuple):
    """What a caller is about to run, for comparison with the job whose permission it asks for.

    An agent chooses its job ids and claims, so neither proves what a job is for.

    Attributes:
        topic: The topic that the caller will run. With None, the caller runs whatever the job is.
        has_payload: Is given the grant's payload, and says whether the caller will run the same one. With None, the
            caller runs the grant's payload.
        has_folders: Is given the session that the gate judged, and says whether the caller runs in the same folders.
            If that session has further folders, it is also given the grant's payload, and otherwise None.
    """

    topic: str | None
    has_payload: Callable[[Any], bool] | None = None
    has_folders: Callable[[Session, Any], bool] | None = None


def _require_grant(job: TrackedJob) -> tuple[Grant, Record]:
    assert job.grant is not None
    assert job.grant_record is not None
    return job.grant, job.grant_record


class AgentJobs:
    """Acts for one agent, with that agent's key, in the agent API's event loop. Raises BadInput without the key file.

    Deadlines are times of `time.monotonic`. Every method may raise Unavailable; it can then be called again.
    """

    def __init__(self, backend: Backend, agent_id: str) -> None:
        self._backend, self.agent_id, self.tenant = backend, agent_id, backend.settings.tenant
        self._signer = load_agent_signer(backend.settings, agent_id, first_salts=True)  # callers repeat to poll
        self._keys = create_keyring(
            backend.settings, self._signer, may_create=True, timeout_sec=WORKER_KEY_TIMEOUT_SEC, via=backend.pool_signer
        )
        self._threads = asyncio.Semaphore(THREADS_MAX)
        self._large_jobs = AgentSlots()
        self._fault_at_ms = 0
        self.run_folders = backend.settings.list_run_dir_spellings()
        self.partition = choose_partition(agent_id.encode(), backend.settings.partitions)

    @property
    def index(self) -> JobIndex:
        """The index that has this agent's jobs. Raises Unavailable if it has moved to another instance."""
        return self._backend.get_index(self.partition)

    def get_job(self, job_id: str) -> TrackedJob:
        """Return a job as far as it has been indexed. Its ``job_hash`` is empty if there is no such job.

        Every job is read here, so this is where a job that the request's token does not reach becomes an unknown one.
        """
        job = TrackedJob(self.agent_id, job_id, self.index.get_entries(self.agent_id, job_id), self._keys)
        if job.user is not None and job.user.token_user == current_token_user.get():
            return job
        unknown = TrackedJob(self.agent_id, job_id, (), self._keys)
        unknown.is_foreign = job.user is not None
        return unknown

    def _iter_reachable(self, job_ids: Iterable[str]) -> Iterator[TrackedJob]:
        return (job for job in map(self.get_job, job_ids) if job.user is not None)

    async def read_in_turn(self, job_id: str) -> TrackedJob:
        """Return a job like `get_job`. For a large job, first wait for a slot and the turn (`large_jobs.py`)."""
        if self.index.get_record_bytes_max(self.agent_id, job_id) > LARGE_BYTES:
            await current_slot.get().take(self._large_jobs)
        return self.get_job(job_id)

    @property
    def web_url(self) -> str:
        """The address of the web UI; empty if this host does not know it."""
        return resolve_web_url(self._backend.settings)

    @property
    def is_stopping(self) -> bool:
        """Whether the process shuts down, so that no call should wait any longer."""
        return self._backend.stopping

    def hash_privately(self, text: str) -> str:
        """Return a keyed hash as 32 hex digits. It is the same in every API instance, and does not reveal the text."""
        # Job ids have no spaces, so this can never be the salt of a job.
        return self._signer.salt(f"hash of {text}").hex()

    def find_by_claim(self, claim: str, prefix: str = "") -> TrackedJob | None:
        """Find the last job that was started with this claim and whose id begins with ``prefix``."""
        job_ids = self.index.list_started_by(self.agent_id, derive_runner_id(claim), prefix)
        return next(self._iter_reachable(job_ids), None)

    def find_last_started(self, prefix: str) -> TrackedJob | None:
        """Find the most recently started job whose id begins with ``prefix``."""
        job_id = self.index.find_last_started(self.agent_id, prefix)
        return None if job_id is None else next(self._iter_reachable([job_id]), None)

    def list_open(self, prefix: str) -> list[TrackedJob]:
        """List the jobs that the gate has not ended and whose ids begin with ``prefix``."""
        return [*self._iter_reachable(self.index.list_open(self.agent_id, prefix))]

    def list_open_in(self, conversation_id: str) -> list[TrackedJob]:
        """List the jobs of a conversation that the gate has not ended."""
        name = name_in_index(current_token_user.get(), conversation_id)
        return [*self._iter_reachable(self.index.list_open_in(self.agent_id, name))]

    async def wait_until(self, job_id: str, condition: Callable[[TrackedJob], object], deadline: float) -> TrackedJob:
        """Wait until ``condition`` is true for the job, or until the deadline. Return the job as it is then.

        For a large job it also waits for one of the agent's slots; see `large_jobs`.
        """
        was_waiting = False
        with self._backend.subscribe(self.agent_id, job_id) as changed:
            while True:
                try:
                    await self.wait_for_index()  # the process may have been frozen while this call waited
                except Unavailable:
                    # A shutdown cannot wait for the index. This state permits nothing, and was true during the call.
                    if was_waiting and self.is_stopping and (job := await self.read_in_turn(job_id)).state == "waiting":
                        return job
                    raise
                try:
                    job = await self.read_in_turn(job_id)
                except DamagedState:
                    await self.wait_for_index()
                    job = await self.read_in_turn(job_id)
                if condition(job) or time.monotonic() >= deadline or self._backend.stopping:
                    return job
                was_waiting = job.state == "waiting"
                del job  # each call has its own copy, and thousands of calls may wait
                current_slot.get().give_back()
                with suppress(TimeoutError):
                    async with asyncio.timeout(deadline - time.monotonic()):
                        await changed.wait()
                changed.clear()

    async def wait_for_model(self, job_id: str, until_ms: int, deadline: float) -> TrackedJob:
        """Wait while a job has its `model_until_ms`, but not beyond the deadline.

        A caller that does not wait for reviewers still expects its user's question in the first response.
        """
        remaining_sec = (until_ms - wall_clock.now_ms()) / 1000 + PASS_ON_SEC_MAX
        deadline = min(deadline, time.monotonic() + remaining_sec)
        return await self.wait_until(job_id, lambda job: job.model_until_ms is None, deadline)

    async def wait_for_checks(self, job_id: str, deadline: float) -> TrackedJob:
        """Wait while a job `is_being_checked`. Even a caller that does not wait for people wants that outcome."""
        return await self.wait_until(job_id, lambda job: not job.is_being_checked, deadline)

    async def open_lookup(self, job: TrackedJob) -> Start | Wait | Refuse:
        """Check the question for a job's application as a worker would. A `Start` has the payload to look up."""
        assert job.lookup is not None
        (record, lookup), control = job.lookup, await self._backend.get_control()
        gates = self._backend.gates
        if fault := find_signature_fault(record, self.tenant, gates, control.members, control.renewals_ms):
            return Refuse(*fault)
        if (revoked := describe_revocation(lookup, control)) is not None:
            return Refuse(REVOKED, revoked)
        if (scope := control.find_pause(*get_grant_scope(lookup))) is not None:
            return Wait(scope)
        try:
            return Start(await self.run_in_thread(open_question, lookup, self._keys), {})
        except (BadPayload, KeyErased) as error:
            return Refuse("lookup_unreadable", str(error))

    async def answer_lookup(self, job: TrackedJob, answer: Answer) -> TrackedJob:
        """Answer the question for a job's application, and wait until the gate has read the answer."""
        assert job.lookup is not None
        record, lookup = job.lookup
        events = self._create_worker_events(AGENT_POOL)
        output = await self.run_in_thread(events.build_lookup_answer, lookup, answer, record.headers)
        await self.run_in_thread(self._backend.publisher.publish_all, [output])
        return await self._wait_for_step(
            job.job_id, lambda job: job.lookup is None or job.lookup.event.lookup_id != lookup.lookup_id, "the gate"
        )

    @contextmanager
    def recording_faults(self) -> Iterator[None]:
        """Note the time if a service fails, or is so slow that the caller disconnects.

        A report may have been lost at that time. The agent's next intents tell the gate so, in `api_fault_at_ms`.
        """
        try:
            yield
        except (Unavailable, asyncio.CancelledError):
            self._fault_at_ms = wall_clock.now_ms()
            raise

    async def _wait_for_step(
        self, job_id: str, condition: Callable[[TrackedJob], object], component: str
    ) -> TrackedJob:
        """Wait until the processor ``component`` has made ``condition`` true. Raises Unavailable on a timeout."""
        with self.recording_faults():
            job = await self.wait_until(job_id, condition, time.monotonic() + STEP_SEC_MAX)
            if not condition(job):
                raise Unavailable(f"{component} has not answered about job `{job_id}` within {STEP_SEC_MAX:g} s")
        return job

    async def wait_for_index(self) -> None:
        """Wait until the agent's index is current again, if it has fallen behind or was found damaged."""
        deadline = Deadline(STEP_SEC_MAX)
        while not self._backend.copies.is_current(self.partition):
            with self.recording_faults():
                if deadline.has_passed or self._backend.stopping:
                    raise Unavailable(f"the agent API's index has not read the log within {STEP_SEC_MAX:g} s")
                await asyncio.sleep(INDEX_POLL_SEC)

    async def require_job(
        self, job_id: str, *, withdraws_unknown: bool = False, user: EndUser | None = None
    ) -> TrackedJob:
        """Return a job of this agent. Raises Declined, identically whether or not another agent has this id.

        A job is unknown here while its intent still waits for the gate. With ``withdraws_unknown``, such a job is
        withdrawn, and only the gate can say that there is none. With ``user``, every other user's job is unknown too.
        `NO_USER` stands for all users that no front end has signed.
        """
        job = await self.wait_until(job_id, lambda job: job.job_hash, time.monotonic() + INDEX_LAG_SEC_MAX)
        if not job.job_hash and withdraws_unknown and re.fullmatch(JOB_ID, job_id):
            await self._await_reply(self._build_withdrawal(job_id))
            job = await self.read_in_turn(job_id)
        is_signed = job.user is not None and job.user.source == "front_end"
        if job.job_hash and (user in (None, job.user) or (user == NO_USER and not is_signed)):
            return job
        if self.may_have_run_unrecorded(job_id):
            raise Declined("unknown_job", LOST_RECORDS_MESSAGE)
        raise Declined(
            "unknown_job",
            "the gate has judged no job of this id within the idempotency window; if submitting it gave status 503, "
            "it may still run, so submit it again with the same id, or cancel it",
        )

    def may_have_run_unrecorded(self, job_id: str) -> bool:
        """Return whether a job is listed among those that may have run in records that the log has lost."""
        loss = self._backend.latest_loss
        return loss is not None and loss.lists(format_job_scope(self.agent_id, job_id), wall_clock.now_ms())

    def _build_withdrawal(self, job_id: str) -> Withdrawal:
        return Withdrawal(job_id=job_id, agent_id=self.agent_id, token_user=current_token_user.get())

    async def get_payload_bytes_max(self) -> int:
        """Return the largest allowed size of a payload's JSON, in bytes."""
        return (await self._backend.get_control()).settings.payload_bytes_max - SALT_BYTES

    async def submit(
        self, job_id: str, topic: str, payload: Any, version: str, traceparent: str, claim: str, **options: Any
    ) -> TrackedJob:
        """Submit a job and return it once the gate has accepted it. A job the gate already has is not rewritten.

        The caller must then call `take_permission` with the same ``claim``. Options as in `Agent.submit`.
        With the option ``is_reserved``, the caller may repeat a job with this id, but not create one. The options
        ``terms_hash``, ``conversation_id``, ``can_look_up`` and ``is_request_untrusted`` are as in `Intent`, and
        ``user`` is its `EndUser`. Raises BadInput, BadPayload, RecordTooLarge, or Declined with the gate's code.
        """
        is_reserved = options.pop("is_reserved", False)
        terms_hash, conversation_id = options.pop("terms_hash", None), options.pop("conversation_id", None)
        can_look_up, is_untrusted = options.pop("can_look_up", False), options.pop("is_request_untrusted", False)
        user: EndUser = options.pop("user")
        options |= {
            "on_behalf_of": user.id,
            "payload_bytes_max": (await self._backend.get_control()).settings.payload_bytes_max,
            "keys": self._keys,
        }
        agent_args = self._signer, self.tenant, self.agent_id, version
        intent = await self.run_in_thread(
            build_intent, *agent_args, topic, payload, job_id=job_id, now_ms=wall_clock.now_ms(), **options
        )
        intent.user_source, intent.can_look_up, intent.is_request_untrusted = user.source, can_look_up, is_untrusted

        def is_accepted(job: TrackedJob) -> bool:
            return job.job_hash == intent.job_hash and job.user == user

        if is_accepted(job := self.get_job(job_id)):
            return job
        if is_reserved:
            raise BadInput(f"`job_id`: ids like `{job_id}` are reserved for the hooks and `/mcp`; choose another one")
        intent.api_fault_at_ms = max(self._fault_at_ms, self._backend.fault_at_ms, self._backend.copies.gap_at_ms)
        intent.runner_id = derive_runner_id(claim)
        intent.terms_hash = terms_hash
        intent.conversation_id = None if conversation_id == intent.correlation_id else conversation_id
        trace_headers = (("traceparent", traceparent.encode()),) if traceparent else ()
        record_id = derive_id("intent", self.agent_id, job_id, intent.job_hash)
        return await self._send_to_gate(job_id, intent, record_id, is_accepted, trace_headers)

    async def _send_to_gate(
        self, job_id: str, event: Event, record_id: str, condition: Callable[[TrackedJob], object], extra: Headers = ()
    ) -> TrackedJob:
        """Write an event of the agent and wait for its effect. Raises Declined if the gate refuses it."""
        backend, position = self._backend, await self._publish(event, record_id, extra)
        job = await self._wait_for_step(job_id, lambda job: condition(job) or position in backend.replies, "the gate")
        if condition(job):
            return job
        if isinstance(reply := backend.replies.get(position), Refused):
            raise Declined(reply.code, reply.message)
        if isinstance(reply, NotWithdrawn):  # the job had its grant before the withdrawal arrived
            return await self._wait_for_step(job_id, condition, "the gate")
        raise Declined("id_reused", f"job id `{job_id}` was used before the agent API was; use a new id")

    async def _publish(self, event: Event, record_id: str, extra: Headers = ()) -> tuple[int, int]:
        """Sign and write an event of the agent. Return its partition and offset."""
        key, value = self.agent_id.encode(), self._backend.codec.encode(event)
        kafka_topic = to_kafka_name(self.tenant, INTENTS)
        headers = build_signed_headers(
            self._signer, kafka_topic, event, record_id, wall_clock.now_ms(), key, value, extra, "api"
        )
        if isinstance(event, Intent) and get_user(event).is_authenticated:
            headers = countersign(self._backend.pool_signer, headers, kafka_topic, key, value)
        return (await self.run_in_thread(self._backend.publisher.publish, INTENTS, key, value, headers))[:2]

    async def notify_gate(self, event: Delivery | UserRequest | ConversationEnded, record_id: str) -> int:
        """Write an event that needs no answer, without waiting for the gate. Return the record's offset."""
        return (await self._publish(event, record_id))[1]

    async def encrypt(self, content: bytes, name: str) -> Sealed:
        """Encrypt content with the key that a new job with the id ``name`` would get. Raises SealingError."""
        key_id = job_key(self.tenant, self.agent_id, wall_clock.now_ms(), name).text
        return await self.run_in_thread(self._keys.seal, content, secrets.token_bytes(SALT_BYTES), key_id)

    async def decrypt(self, sealed: Sealed) -> bytes:
        """Return the content of one of the agent's envelopes. Raises SealingError."""
        return (await self.run_in_thread(self._keys.open, sealed))[0]

    async def decrypt_edits(self, job: TrackedJob) -> dict[str, Any] | None:
        """Return the values that reviewers have changed, by path. None if there is no edit; empty if it is unknown."""
        if job.decision is None or job.decision.submitted_hash is None:
            return None
        edits: dict[str, Any] = {}
        with suppress(SealingError):
            for sealed in job.decision.edits:
                edits |= json.loads(await self.decrypt(sealed))
        return edits

    async def take_permission(
        self, job_id: str, claim: str, call: Call, deadline: float, check_caller: Callable[[], Awaitable[None]]
    ) -> tuple[TrackedJob, Start | None]:
        """Wait until the job has ended or this claim is permitted to run it. Return the job and any permission.

        Every permission is issued here. Raises Declined, and leaves the grant unused, if the job is not for ``call``.
        ``check_caller`` raises if the caller may no longer have it.
        """
        runner = derive_runner_id(claim)

        def is_available(job: TrackedJob) -> bool:
            is_taken = job.state == "running" and job.runner == runner and job.grant is not None
            return (job.state == "ready" or is_taken) and not job.closed and not job.awaits_scanners

        # A decision and its grant are in two topics: an allowed job is `queued` for a moment.
        await self.wait_until(
            job_id, lambda job: not job.by_agent or job.state != "queued", time.monotonic() + RECHECK_SEC
        )
        await self._require_call(self.get_job(job_id), call)
        while True:
            job = await self.wait_until(
                job_id, lambda job: job.has_ended or job.asks_user or job.lookup or is_available(job), deadline
            )
            if not is_available(job):
                break
            await check_caller()
            await self._require_call(job, call)  # again, because the job may have had no grant before the wait
            judgement = await self._judge(job)
            grant, record = _require_grant(job)
            if job.state == "running" and isinstance(judgement, Start):
                return job, judgement
            events = self._create_worker_events(runner)
            if isinstance(judgement, Start):
                # Another claim may start first. The next round of the loop sees which claim `outputs` has accepted.
                await self._send_to_outputs(job, events.build_started(grant, record.headers))
            elif isinstance(judgement, Refuse) and job.state == "ready":
                await self._send_to_outputs(job, events.build_refused(grant, judgement.code, judgement.message, record))
            elif time.monotonic() >= deadline or self._backend.stopping:
                # Report a pause even if the log has the job's start: this caller may never have got the permission.
                if job.state == "ready" or isinstance(judgement, Wait):
                    job.state = "paused"
                break
            else:
                del job, grant, record  # a pause may be long, so keep neither a large payload nor its slot
                current_slot.get().give_back()
                await asyncio.sleep(min(RECHECK_SEC, deadline - time.monotonic()))
        return job, None

    async def is_for(self, job: TrackedJob, call: Call) -> bool:
        """Whether a job has the topic, folders and payload of a call, as far as its decision and grant show them."""
        if call.topic is not None and job.topic not in (None, call.topic):
            return False
        if not await self._has_folders(job, call):
            return False
        # The payload that a person has edited replaces the caller's.
        if call.has_payload is None or job.grant is None or job.grant.submitted_hash is not None:
            return True
        return call.has_payload(await self.decrypt_payload(job))

    async def _has_folders(self, job: TrackedJob, call: Call) -> bool:
        """Return whether the caller runs in the folders for which the gate judged the job."""
        if call.has_folders is None or job.grant is None:
            return True
        if job.grant.session is None:
            return call.has_folders(Session(), None)
        payload = None
        try:
            session = from_json(await self.decrypt(job.grant.session), Session)
            if session.more_folders:
                payload = await self.decrypt_payload(job)
        except KeyErased:
            return True  # its payload is erased too, so it cannot run, and the caller should learn its state
        except (SealingError, msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            session = Session()  # the gate has judged it in the same way
        return call.has_folders(session, payload)

    async def _require_call(self, job: TrackedJob, call: Call) -> None:
        if not await self.is_for(job, call):
            has_folders = await self._has_folders(job, call)
            other = f"another call, of `{job.topic}`" if has_folders else "another workspace or folder"
            raise Declined("id_reused", f"job `{job.job_id}` is for {other}; submit this call with a new id")

    async def _judge(self, job: TrackedJob) -> Judgement:
        """Judge the job's grant as a worker would."""
        grant, record = _require_grant(job)
        state = await self._backend.get_control()
        if fault := find_signature_fault(record, self.tenant, self._backend.gates, state.members, state.renewals_ms):
            return Refuse(*fault)
        pool_args: dict[str, Any] = {"tenant": self.tenant, "pool": AGENT_POOL, "keys": self._keys}
        at_ms = wall_clock.now_ms() - (PERMISSION_DELIVERY_MS_MAX if job.state == "running" else 0)
        judgement = await self.run_in_thread(judge_grant, grant, at_ms, (), None, **pool_args)
        control = await self._backend.get_control()  # last, because asking for the key may take time
        if (revoked := describe_revocation(grant, control)) is not None:
            return Refuse(REVOKED, revoked)
        paused = control.find_pause(*get_grant_scope(grant))
        return judgement if paused is None else Wait(paused)

    async def decrypt_payload(self, job: TrackedJob) -> Any:
        """Decrypt the payload that was permitted. The job must have a ``grant``."""
        if job.is_large:  # a job that was found by its claim has not passed `read_in_turn`
            await current_slot.get().take(self._large_jobs)
        return json.loads(await self.decrypt(_require_grant(job)[0].payload))

    async def decrypt_context(self, job: TrackedJob) -> Any:
        """Decrypt the submitted context; None if there is none. The job must have a ``grant``."""
        sealed = _require_grant(job)[0].context
        return None if sealed is None else json.loads(await self.decrypt(sealed))

    async def permitted(self, job_id: str) -> TrackedJob:
        """Return the job if its permission was issued. Raises Declined otherwise."""

        def is_permitted(job: TrackedJob) -> bool:
            return job.grant is not None and job.runner is not None

        await self.require_job(job_id)
        job = await self.wait_until(job_id, is_permitted, time.monotonic() + INDEX_LAG_SEC_MAX)
        if not is_permitted(job):
            raise Declined("not_permitted", "you have no permission to run this job; report only what was `permitted`")
        return job

    async def report(
        self,
        job_id: str,
        content: bytes,
        *,
        succeeded: bool,
        interrupted: bool = False,
        size_bytes: int = 0,
        review: ApiReview | None = None,
        agent_has_copy: bool = False,
    ) -> TrackedJob:
        """Report the JSON that a job returned; only the first report counts. Raises Declined without a permission.

        If the content is a summary, ``size_bytes`` is the size of the whole output, and ``review`` that of its text.
        With ``agent_has_copy`` the result does not repeat an output that passes review.
        """
        job = await self.permitted(job_id)
        if not job.accepts_report(wall_clock.now_ms()):
            return job
        if job.confirmation == "prompted" and not interrupted:  # the host runs such a job only after the user's yes
            with suppress(Declined):
                await self._send_confirmation(job, "confirmed")
        grant, record = _require_grant(job)
        events = self._create_worker_events(job.runner or "")
        # As in a worker, the text of an error does not count against the limit on the output's size.
        is_error = not succeeded and max(len(content), size_bytes) <= ERROR_CHARS_MAX
        terms = EnforcedLimits(output_bytes_max=None if is_error else json.loads(grant.constraints).get(OUTPUT))
        result = await self.run_in_thread(check_output, grant, content, terms, size_bytes)
        if result.succeeded:
            result = msgspec.structs.replace(
                result, succeeded=succeeded, interrupted=interrupted, api_review=review, agent_has_copy=agent_has_copy
            )
        breaches = [events.build_breached(grant, 1, breach, record.headers) for breach in result.breaches]
        broken = [breach.constraint for breach in result.breaches]
        salt = self._derive_output_salt(grant.grant_id)
        outputs = await self.run_in_thread(events.build_output, result, record.headers, broken, salt)
        return await self._send_to_outputs(job, *breaches, *outputs)

    def is_reviewed_report(self, job: TrackedJob, content: bytes) -> bool:
        """Return whether the job has a result, and this content is the report that it was made from."""
        result = job.result
        if result is None:
            return False
        return result.output_hash == hash_payload(content, self._derive_output_salt(result.grant_id))

    def _derive_output_salt(self, grant_id: str) -> bytes:
        """Derive the same salt in every API instance, so that each instance recognises a repeated report."""
        # Job ids have no spaces, so this can never be the salt of a job.
        return self._signer.salt(f"output of {grant_id}")

    async def withdraw(self, job_id: str) -> TrackedJob:
        """End a job that has not started. One that has ended stays as it is. Raises Declined if it is too late."""
        job = await self.require_job(job_id, withdraws_unknown=True)
        open_states = ("checking", "paused", "waiting")
        event = self._build_withdrawal(job_id)
        record_id = derive_id("withdrawal", self.agent_id, job_id)
        while job.state in open_states or (job.by_agent and job.state in ("queued", "ready")):
            if job.state in open_states:  # also after a grant has expired
                job = await self._send_to_gate(job_id, event, record_id, lambda job: job.state not in open_states)
            elif job.state == "ready":
                grant, record = _require_grant(job)
                events = self._create_worker_events(AGENT_POOL)
                refusal = events.build_refused(grant, REVOKED, AGENT_WITHDREW, record)
                job = await self._send_to_outputs(job, refusal)
            else:
                job = await self._wait_for_step(job_id, lambda job: job.state != "queued", "the gate")
        if not job.has_ended:
            if not job.by_agent:  # if this attempt lapses or is lost, no other must follow
                await self._await_reply(event)
            raise Declined("too_late", "this attempt has its grant and may run, but no other follows; wait for its end")
        return job

    async def reinstate(self, job_id: str) -> None:
        """Take back any cancellation of a job that waits for a worker. The job may have ended meanwhile."""
        await self._await_reply(Reinstatement(job_id=job_id, agent_id=self.agent_id))

    async def _await_reply(self, event: Withdrawal | Reinstatement) -> None:
        """Write an event about a job that is unknown or has its grant, and wait until the gate has handled it."""
        # A job can be cancelled and reinstated several times, so each record has an id of its own.
        position = await self._publish(event, f"{type(event).__name__.lower()}-{secrets.token_hex(16)}")
        await self._wait_for_step(
            event.job_id,
            lambda job: job.has_ended or job.state == "waiting" or position in self._backend.replies,
            "the gate",
        )
        if isinstance(reply := self._backend.replies.get(position), Refused):
            raise Declined(reply.code, reply.message)

    async def answer(self, job_id: str, answer: Any) -> TrackedJob:
        """Answer a reviewer's open question. Raises Declined if there is none, or RecordTooLarge."""
        question = (await self.require_job(job_id)).fold.question
        if question is None:
            raise Declined("no_question", "no reviewer waits for an answer about this job; see `reviewer_question`")
        agent_args = self._signer, self.tenant, self.agent_id
        event = await self.run_in_thread(
            build_answer, *agent_args, question, answer, keys=self._keys, now_ms=wall_clock.now_ms()
        )
        record_id = derive_id("answer", self.agent_id, question.question_id)
        return await self._send_to_gate(job_id, event, record_id, lambda job: job.fold.question != question)

    async def confirm(self, job_id: str, answer: ConfirmationAnswer) -> TrackedJob:
        """Report the user's answer to a job's question. Safe to repeat. Raises Declined if no question is open."""
        job = await self.require_job(job_id)
        return job if job.confirmation == answer else await self._send_confirmation(job, answer)

    async def _send_confirmation(self, job: TrackedJob, answer: ConfirmationAnswer) -> TrackedJob:
        event = Confirmation(job_id=job.job_id, agent_id=self.agent_id, job_hash=job.job_hash, answer=answer)
        record_id = derive_id("confirmation", self.agent_id, job.job_id, answer)

        def has_effect(current: TrackedJob) -> bool:
            has_request = current.decision is not None and current.decision.asks != "user"
            return current.confirmation == answer and (current.state != "waiting" or has_request)

        return await self._send_to_gate(job.job_id, event, record_id, has_effect)

    async def describe_question(self, job: TrackedJob) -> str | None:
        """Return what a job's user is asked, as safe text; None if policy does not ask them."""
        if job.decision is None or job.decision.asks != "user":
            return None
        sealed = None if job.decision.reading is None else job.decision.reading.effects
        document = None if sealed is None else json.loads(await self.decrypt(sealed))
        effects = build_effects(document, None).effects
        lines = [f"{escape_line(job.decision.reason, 1_000).rstrip('.')}.", *(f"- {one.text}" for one in effects)]
        if (permit := job.decision.conversation_permit) is not None:
            offered, titles = job.decision.offered_scopes, KeyringTitleReader(self._keys)
            scopes = await self.run_in_thread(lambda: build_scopes(offered, "conversation", titles))
            lines.append(describe_conversation_offer(job.decision.topic, job.decision.correlation_id, scopes, permit))
        return "\n".join(lines)

    async def get_outcome(self, job: TrackedJob) -> Outcome | None:
        """Return how a job ended, with its decrypted result; None if it has not ended."""
        if not job.has_ended:
            return None
        needs_key = job.result is not None and job.result.output is not None
        return await self.run_in_thread(lambda: job.fold.outcome) if needs_key else job.fold.outcome

    async def join_parts(self, job: TrackedJob, outcome: Outcome | None) -> Outcome | None:
        """Return an outcome with the parts of a worker's output that are too large for the log, if Kafka has them."""
        result = job.result
        if outcome is None or outcome.value is None or result is None or result.output is None or not result.parts:
            return outcome
        await current_slot.get().take(self._large_jobs)
        is_redacted = result.output_safety_decision == "REDACT"
        with suppress(SealingError):  # the summaries stay, so the caller is told that the output is incomplete
            value = await self.run_in_thread(
                join_output, result.output, result.parts, self._keys, self._read_parts, is_redacted=is_redacted
            )
            return msgspec.structs.replace(outcome, value=value)
        return outcome

    def _read_parts(self, parts: Sequence[StoredPart]) -> dict[str, list[bytes]]:
        positions: dict[str, list[tuple[str, int, int]]] = {}
        for part in parts:
            positions.setdefault(part.part_id, []).append((PARTS, part.partition, part.offset))
        records = fetch_records(self._backend.settings, API_LOGIN, [*chain.from_iterable(positions.values())])
        return {
            part_id: [records[position].value for position in own]
            for part_id, own in positions.items()
            if records.keys() >= set(own)
        }

    def _create_worker_events(self, runner: str) -> WorkerEvents:
        events = WorkerEvents(self._backend.codec, runner, self._keys, self.tenant)
        events.set_signer(self._backend.pool_signer, wall_clock.now_ms)
        return events

    async def _send_to_outputs(self, job: TrackedJob, *outputs: OutputRecord) -> TrackedJob:
        """Publish these worker events, and wait until the job's state has changed."""
        await self.run_in_thread(self._backend.publisher.publish_all, outputs)

        def has_changed(current: TrackedJob) -> bool:
            if job.runner is not None:  # a report; its deadline may pass while it is in flight
                return current.succeeded is not None or current.awaits_scanners
            return (current.state, current.grant) != (job.state, job.grant)

        return await self._wait_for_step(job.job_id, has_changed, "outputs")

    async def run_in_thread(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a blocking or slow function in one of this agent's threads, so that other agents are not delayed."""
        await self._threads.acquire()
        future = asyncio.get_running_loop().run_in_executor(self._backend.threads, partial(function, *args, **kwargs))
        future.add_done_callback(lambda _: self._threads.release())  # the thread outlives a cancelled caller
        with self.recording_faults():
            return await asyncio.shield(future)
