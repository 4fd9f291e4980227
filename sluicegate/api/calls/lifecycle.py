"""Decide which job a tool call is, and what a cancellation does to that job.

Many callers have no id for a call. A client that times out simply sends the call again, and so does a model that wants
a second `git status`. The first must not run the tool twice, and the second must. The two differ in whether the caller
has got the first result:

    the first job is open                              the identical call joins it
    its result has not reached the caller              the identical call gets that result
    its result was delivered, or the job never ran     the identical call is a new job

Identical calls of one conversation form a *series* if they also have the same *terms*: the end user, and all else that
affects the decision, such as risk tags. A job's id is the name of its series and a number:

    mcp-call-9be29953992032c5-e3e8e1a25b00a39d-000002
    prefix   call             conversation     number

So every instance of the agent API finds the last job of a series in its index. If two instances choose the next id at
the same time, they choose the same one, and the gate makes one job of both. Whether a result was delivered is in the
log too (`Delivery`). If that record is lost, the result counts as not delivered, and nothing runs twice.

A reviewer's denial is enforced by the gate, in `processors/gate/identical_calls.py`. The texts for the model are in
`api/status.py`.
"""

from __future__ import annotations

import asyncio
import json
import logging
import re
import secrets
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from typing import Any, Final, Literal, NamedTuple
from weakref import WeakValueDictionary

from cachetools import LRUCache

from sluicegate.api.jobs.agent_jobs import AgentJobs, Declined
from sluicegate.api.jobs.job import TrackedJob, derive_runner_id
from sluicegate.api.status import has_run
from sluicegate.grants.outcomes import NOT_RUN
from sluicegate.schemas.call_identity import describe_call
from sluicegate.schemas.errors import SluicegateError
from sluicegate.schemas.events import Delivery
from sluicegate.schemas.ids import WITHDRAWAL_LAG_SEC_MAX
from sluicegate.schemas.session import Session
from sluicegate.schemas.strict_json import to_json_bytes
from sluicegate.streams.contract import wall_clock

JOIN_MS_MAX: Final = 300_000
"""How long after its end an identical call gets a result that was not delivered.

There is no limit if a person had to decide, because nobody could expect the caller to wait for that.
"""
OPEN_JOBS_MAX: Final = 16
"""Among how many of the last jobs of a series a call looks for an open one."""
REMEMBERED_MAX: Final = 500
"""How many of one agent's latest deliveries, submitters and joined calls are kept in memory."""
_START_SEC_MAX: Final = 1.0
"""How long it may take until the index shows a start that a worker has just decided on."""
_SERIES_JOB_ID: Final = re.compile(r"(?P<series>.*(?P<call>[0-9a-f]{16})-[0-9a-f]{16}-)(?P<number>[0-9]{6,})")
_LOGGER: Final = logging.getLogger("sluicegate.api")

Submit = Callable[[str], Awaitable[TrackedJob]]
"""Submits the call as the job with the given id."""


class Series(NamedTuple):
    """The identical calls of one conversation.

    Attributes:
        name: How the ids of their jobs begin.
        terms_hash: The hash of their terms, because a caller can submit other terms under an id of the series. With
            None, the terms are compared later, when the call is submitted.
        own_ids: Set if each call has an id of the caller's own, which changes when a model repeats the call. Such calls
            are separate jobs, except that a call takes over a job whose caller was told to repeat it. With `resumed`,
            the call itself is made again until its job has ended, so it must also learn that the job has expired.
        is_one_call: Whether all calls have the same id of the caller's own. Even a delivered result is then given
        again.
        fits: Checks that a job is really for this call. An agent with access to Kafka can write a job with any id.
    """

    name: str
    terms_hash: str | None
    own_ids: Literal["new", "resumed"] | None = None
    is_one_call: bool = False
    fits: Callable[[TrackedJob], Awaitable[bool]] | None = None


def is_in_series(job_id: str, call_hash: str | None = None) -> bool:
    """Return whether this module has chosen a job's id, and if ``call_hash`` is given, whether it did for that call."""
    match = _SERIES_JOB_ID.fullmatch(job_id)
    return match is not None and (call_hash is None or call_hash.startswith(match["call"]))


class Calls:
    """The calls of one agent, in the agent API's event loop. Every coroutine may raise Unavailable.

    A *claim* identifies one caller, as in `AgentJobs`.
    """

    def __init__(self, jobs: AgentJobs) -> None:
        self._jobs = jobs
        self._locks = WeakValueDictionary[str, asyncio.Lock]()
        self._waiters: dict[str, Counter[str]] = {}
        """The claims that wait for each job now."""
        self._submitters = LRUCache[str, str](REMEMBERED_MAX)
        self._joined = LRUCache[tuple[str, str], bool](REMEMBERED_MAX)
        self._deliveries = LRUCache[tuple[str, int], bool](REMEMBERED_MAX)
        """What this instance has reported, by job id and submission. The log may not have it yet."""
        self._background: set[asyncio.Task[Any]] = set()

    # --- which job a call is

    def hash_call(self, topic: str, arguments: Any, session: Session) -> str:
        """Return what identical calls have in common, as 32 hex digits. The order of keys does not matter.

        ``session`` must have only the folders that the gate reads for the topic.
        """
        return self._jobs.hash_privately(describe_call(topic, arguments, session.cwd or session.workspace))

    def name_series(self, prefix: str, call_hash: str, conversation_id: str, *more: Any) -> str:
        """Return the name of a series. Calls that differ in any of ``more``, which is JSON, are in different series."""
        return f"{prefix}{call_hash[:16]}-{self._jobs.hash_privately(json.dumps([conversation_id, *more]))[:16]}-"

    async def choose_job_id(self, series: Series) -> str:
        """Return the id of the job that a call joins, or else the id for a new job. It changes nothing."""
        last_ids = self._jobs.index.list_last(self._jobs.agent_id, series.name, OPEN_JOBS_MAX)
        for job_id, is_open in reversed(last_ids):
            is_candidate = is_open or job_id == last_ids[0][0]
            if is_candidate and await self._can_join(await self._jobs.read_in_turn(job_id), series):
                return job_id
        last = _SERIES_JOB_ID.fullmatch(last_ids[0][0]) if last_ids else None
        return f"{series.name}{_follow(last['number'] if last else '000000')}"

    async def _can_join(self, job: TrackedJob, series: Series) -> bool:
        if job.is_foreign or job.has_other_terms(series.terms_hash):
            return False
        if series.fits is not None and job.runner is None and not await series.fits(job):
            return False
        if job.is_denied_by_person:  # the model then reads the reviewer's words, which it may have missed
            return True
        if series.own_ids:
            if job.has_ended:
                return job.state == "expired" and series.own_ids == "resumed"
            return job.runner is None and not self.is_waited_for(job.job_id)
        if not job.has_ended:
            return True
        is_recent = job.has_waited_for_person or wall_clock.now_ms() - job.ended_at_ms < JOIN_MS_MAX
        if not is_recent or (self._is_delivered(job) and not series.is_one_call):
            return False
        return has_run(job, await self._jobs.get_outcome(job)) is not False

    @asynccontextmanager
    async def join_or_submit(self, target: Series | str, claim: str, submit: Submit) -> AsyncIterator[str]:
        """Yield the id of a call's job, after submitting it if it is new. The caller counts as waiting meanwhile.

        ``target`` is the call's series, or an id that `choose_job_id` has returned for it earlier.

        Raises:
            Declined: With `id_reused` if the job with that id was cancelled since, so the caller must choose again.
        """
        with ExitStack() as stack:
            async with self._lock(target.name if isinstance(target, Series) else target):
                job_id = await self.choose_job_id(target) if isinstance(target, Series) else target
                if await self._reinstate(job_id, claim) and isinstance(target, Series):
                    job_id = await self.choose_job_id(target)  # a worker may have refused the job just before
                await self._join_or_submit(job_id, claim, submit)
                stack.enter_context(self.waiting(job_id, claim))
            yield job_id

    async def _reinstate(self, job_id: str, claim: str) -> bool:
        """Keep a job alive that a caller joins while it waits for a worker. Return whether it is such a job.

        If its first caller has cancelled it, it has not ended yet: only a worker can say that it has not started.
        """
        job = await self._jobs.read_in_turn(job_id)
        is_new_caller = self._is_new_caller(job_id, claim)
        is_needed = bool(job.job_hash) and _awaits_worker(job) and is_new_caller and not self.is_waited_for(job_id)
        if is_needed:
            await self._jobs.reinstate(job_id)
        return is_needed

    def is_waited_for(self, job_id: str) -> bool:
        """Return whether any caller waits for a job at this instance now."""
        return job_id in self._waiters

    async def _join_or_submit(self, job_id: str, claim: str, submit: Submit) -> None:
        job = await self._jobs.read_in_turn(job_id)
        if not job.job_hash:
            self._submitters[job_id] = claim
            await submit(job_id)
        elif self._is_new_caller(job_id, claim):
            if job.is_withdrawn_by_agent:
                raise Declined("id_reused", f"job `{job_id}` was cancelled; ask `/v1/calls` for a new id")
            self._joined[job_id, claim] = True

    def _is_new_caller(self, job_id: str, claim: str) -> bool:
        return self._submitters.get(job_id) != claim and not self.has_joined(job_id, claim)

    def has_joined(self, job_id: str, claim: str) -> bool:
        """Return whether a caller has joined a job that another caller submitted, as far as this instance knows."""
        return (job_id, claim) in self._joined

    def _lock(self, job_id: str) -> asyncio.Lock:
        """Return the lock under which the calls of a series choose, submit and cancel its jobs, one at a time."""
        match = _SERIES_JOB_ID.fullmatch(job_id)
        return self._locks.setdefault(job_id if match is None else match["series"], asyncio.Lock())

    @contextmanager
    def waiting(self, job_id: str, claim: str) -> Iterator[None]:
        """Count a caller as waiting for a job, so that no other caller's cancellation withdraws the job."""
        self._waiters.setdefault(job_id, Counter())[claim] += 1
        try:
            yield
        finally:
            self._stop_waiting(job_id, claim, 1)

    def _stop_waiting(self, job_id: str, claim: str, count: int | None = None) -> None:
        claims = self._waiters.get(job_id, Counter())
        claims[claim] -= claims[claim] if count is None else count
        if claims[claim] <= 0:
            del claims[claim]
        if not claims:
            self._waiters.pop(job_id, None)

    # --- delivery

    def _is_delivered(self, job: TrackedJob) -> bool:
        reported = self._deliveries.get((job.job_id, job.submission_seq), job.is_delivered)
        if reported is not None:
            return reported
        # A caller that runs a job itself gets the result in the answer to its report. That needs no further record.
        result = job.result
        return job.by_agent and result is not None and not result.interrupted and result.request_id is None

    def note_delivered(self, job: TrackedJob) -> None:
        """Note that a caller is being told how a job has ended, so that the next identical call is a new job."""
        if job.state in ("succeeded", "failed", "interrupted", "unknown") and not self._is_delivered(job):
            self._report_delivery(job, is_delivered=True)

    def _report_delivery(self, job: TrackedJob, *, is_delivered: bool) -> None:
        if not is_in_series(job.job_id):
            return
        self._deliveries[job.job_id, job.submission_seq] = is_delivered
        event = Delivery(job_id=job.job_id, agent_id=self._jobs.agent_id, is_delivered=is_delivered)
        self.run_in_background(self._publish_delivery(event))

    async def _publish_delivery(self, event: Delivery) -> None:
        async with self._lock(f"delivery of {event.job_id}"):  # the last record of a job must be the last report
            await self._jobs.notify_gate(event, f"delivery-{secrets.token_hex(16)}")

    def run_in_background(self, work: Coroutine[Any, Any, Any]) -> None:
        """Run work that must go on after its request has ended. If it fails, that is logged."""

        async def run() -> None:
            try:
                await work
            except SluicegateError as error:
                _LOGGER.warning("the end of a call of `%s` was not recorded: %s", self._jobs.agent_id, error)

        self._background.add(task := asyncio.create_task(run()))
        task.add_done_callback(self._background.discard)

    # --- cancellation

    async def cancel(self, job_id: str, claim: str, *, has_started: bool = False) -> TrackedJob:
        """Note that a caller has given up, because its user has stopped it or because it has timed out.

        A job that has not started is withdrawn, unless another caller waits for it. A job that has started goes on, and
        an identical call gets its result. So a retry after a timeout runs the tool once in both cases.

        ``has_started`` says that this caller has run the job itself. Raises Declined if there is no such job.
        """
        jobs = self._jobs
        async with self._lock(job_id):
            self._stop_waiting(job_id, claim)  # its request may not have noticed yet that nobody listens
            job = await jobs.require_job(job_id, withdraws_unknown=not self.is_waited_for(job_id))
            is_wanted = self.is_waited_for(job_id)
            if _can_withdraw(job) and not is_wanted:
                with suppress(Declined):  # it has started
                    return await jobs.withdraw(job_id)
                job = jobs.get_job(job_id)
            if job.state == "running" and job.runner == derive_runner_id(claim) and not has_started:
                # The permission was on its way. Without a report, the job would end as `unknown`.
                error = {"type": NOT_RUN, "message": "the call was cancelled and has not run"}
                return await jobs.report(job_id, to_json_bytes({"error": error}), succeeded=False, interrupted=True)
            if not is_wanted and (self._is_delivered(job) or (has_started and job.result is None)):
                self._report_delivery(job, is_delivered=False)
            return job

    async def wait_for_worker(self, job_id: str) -> TrackedJob:
        """Wait until a worker has refused or started a job that was just cancelled, and return the job.

        If it is still queued at the end, no worker starts it any more, unless an identical call joins it.
        """
        deadline = time.monotonic() + WITHDRAWAL_LAG_SEC_MAX + _START_SEC_MAX
        return await self._jobs.wait_until(job_id, lambda job: not _awaits_worker(job), deadline)

    async def withdraw_all(self, jobs: Iterable[TrackedJob]) -> list[str]:
        """Withdraw those of a conversation's jobs that have not started, and return their ids."""

        async def withdraw(job_id: str) -> str | None:
            try:
                await self._jobs.withdraw(job_id)
            except Declined as declined:
                if declined.code != "too_late":
                    return None
            job = await self.wait_for_worker(job_id)
            return job_id if job.state == "withdrawn" or _awaits_worker(job) else None

        withdrawn = await asyncio.gather(*(withdraw(job.job_id) for job in jobs if _can_withdraw(job)))
        return [job_id for job_id in withdrawn if job_id is not None]


def _awaits_worker(job: TrackedJob) -> bool:
    return job.state == "queued" and not job.by_agent


def _can_withdraw(job: TrackedJob) -> bool:
    """Return whether a withdrawal has any effect. A worker's running job goes on, but is not repeated if it is lost."""
    return not job.has_ended and (job.runner is None or not job.by_agent)


def _follow(number: str) -> str:
    """Return the next number of a series. Ids are compared as texts, so `999999` is followed by `999999000000`."""
    return f"{number}000000" if number.endswith("999999") else f"{int(number) + 1:0{len(number)}}"
