"""The client for workers: it runs jobs that were allowed, each at most once.

    worker = Worker(settings, "default")

    @worker.handles("job.deploy.*")
    def deploy(call):
        return {"deployed": call.payload["version"]}

    worker.run()

One thread (`run`) owns the Kafka consumer and the transactions. It takes a grant by committing `Started` and the offset
in one transaction. Only then the handler runs, so an attempt starts at most once, whatever crashes or rebalances. The
result is written as `Output` and `Ended` in one transaction. If a worker disappears during a job, the outputs processor
decides what happens next.

Each handler call runs in its own process, which enforces the constraints of the grant. The process shares no memory
with your program or with other calls: open connections inside the handler, and return the result. It cannot see the run
folder or the worker's environment, except for paths and locale; add variables with ``environment``. What it prints is
discarded, or appended to ``handler_log``.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import ChainMap, OrderedDict
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

from sluicegate.clients.grants.attempts import Attempt, WorkerEvents
from sluicegate.clients.grants.control import believed_gates, latest, own_control
from sluicegate.clients.grants.grants import Grants
from sluicegate.clients.grants.handlers import Credentials, Handlers
from sluicegate.clients.grants.intake import Waiting
from sluicegate.clients.grants.judged import judged, scope_of
from sluicegate.clients.grants.outbox import Outbox, Results
from sluicegate.clients.grants.vitals import Vitals
from sluicegate.clients.handler.call import Given, Handler
from sluicegate.clients.handler.capabilities import manifest
from sluicegate.clients.handler.judging import Judgement, Lapse, Refuse, Start, Wait, WorkerControl
from sluicegate.clients.handler.sandbox import Isolation
from sluicegate.clients.handler.stopping import Answer
from sluicegate.clients.jobs.keys import POOL_ANSWER_SEC_MAX, keyring_of
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, IndeterminateCommit, SluicegateError, StaleControl, Unavailable
from sluicegate.streams.contract.engine import ABORTING_SEC_MAX, ControlSource, Out
from sluicegate.streams.contract.registry import registry_for
from sluicegate.streams.contract.topics import physical
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.control.reader import ControlReader
from sluicegate.streams.kafka.transact import NothingWritten, Replaced, Transactor
from sluicegate.streams.keys.folder import pool_signer
from sluicegate.streams.keys.identity import Verifier
from sluicegate.streams.keys.logins import kafka_config

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

SEEN_MAX: Final = 100_000
"""How many grant ids a worker remembers."""
POLL_SEC: Final = 0.05
BUSY_POLL_SEC: Final = 0.005  # while handlers run, because new grants wait for it
AGAIN_SEC: Final = 1.0
"""How long a worker waits before it connects again. Connecting itself waits up to 30 s for Kafka."""
PASSING: Final = (NothingWritten, StaleControl, Unavailable)
"""Errors that end when Kafka is back. After an IndeterminateCommit running jobs go on; see `_run_once`."""
STOP_SEC_MAX: Final = 30.0
"""How long a stopping worker waits for its running jobs."""

_LOGGER: Final = logging.getLogger("sluicegate.worker")
_NOT_ISOLATED: Final = (
    "worker %s does not isolate its handlers (%s): they can read its keys and get around `network_allowlist`; "
    "run only handlers that you trust, or use Linux with user namespaces"
)
H = TypeVar("H", bound=Handler)


class Worker:
    """One worker of a pool. Register handlers with `handles`, then call `run`, or `start` and `stop`.

    Each call of a handler runs in a process of its own: open connections inside the handler, and return the result.

    Args:
        settings: Where Kafka and the keys are.
        pool: The pool whose jobs it takes.
        handlers: Handlers by topic pattern, as an alternative to `handles`.
        control: For tests: replaces the reader of operators' commands.
        instance: Its name, which must be unique in the pool and stay the same over restarts.
        jobs_max: How many jobs run at once; by default the setting `handlers_max`.
        credentials: Maps constraints such as `read_only` to the credentials for jobs with that constraint.
        environment: Variables for handlers, which otherwise see only paths and locale.
        handler_log: The file to which what handlers print is appended; by default it is discarded.
        clock_ms: For tests: returns the time in milliseconds since the epoch.

    Raises:
        BadInput: `jobs_max` is below 1, or no grant could select a set of `credentials`.

    Example:
        ```python
        worker = Worker(Settings(), "deploy")

        @worker.handles("job.deploy.*")
        def deploy(call):
            return {"deployed": call.payload["version"]}

        worker.run()
        ```
    """

    def __init__(
        self,
        settings: Settings,
        pool: str = "default",
        handlers: Mapping[str, Handler] | None = None,
        *,
        control: ControlSource[WorkerControl] | None = None,
        instance: str = "",
        jobs_max: int | None = None,
        credentials: Credentials | None = None,
        environment: Mapping[str, str] | None = None,
        handler_log: Path | None = None,
        clock_ms: Callable[[], int] = now_ms,
    ) -> None:
        instance = instance or settings.instance("1")
        self.pool, self.worker_id = pool, f"{pool}.{instance}"
        self.jobs_max = settings.handlers_max if jobs_max is None else jobs_max
        if self.jobs_max < 1:
            raise BadInput(f"`jobs_max` must be 1 or more, not `{jobs_max}`")
        self._settings, self._given_control = settings, control
        self._user, self._instance, self._clock_ms = f"worker.{pool}", instance, clock_ms
        self._handlers = Handlers(
            environment=environment,
            credentials=credentials,
            hidden=settings.secret_paths,
            log_path=handler_log,
        )
        for glob, handler in (handlers or {}).items():
            self.handles(glob)(handler)
        self._codec = Codec(registry_for(settings.registry_url))
        self._gates: Mapping[str, Verifier] = {}
        self._keys = keyring_of(settings, lambda: pool_signer(settings, pool), answer_sec_max=POOL_ANSWER_SEC_MAX)
        self._events = WorkerEvents(self._codec, self.worker_id, self._keys, settings.tenant)
        self._running: dict[str, Attempt] = {}
        self._finished = Results()
        self._outbox = Outbox()
        self._seen: OrderedDict[str, None] = OrderedDict()
        self._lease_sec = settings.attempt_lease_sec  # until control says another
        self._stopping, self._ready = threading.Event(), threading.Event()
        self._vitals = Vitals(settings, self.worker_id, self.jobs_max, self._stopping)
        self._thread: threading.Thread | None = None
        self._aborted_since: float | None = None
        self.failure: BaseException | None = None

    def handles(
        self,
        glob: str,
        *,
        limits: Mapping[str, str] | None = None,
        spends: Collection[str] = (),
        enforces: Collection[str] = (),
    ) -> Callable[[H], H]:
        """Register a handler. The first one whose pattern matches a job's topic runs it.

        The worker enforces run time, output size and network access for every handler. For other constraints, say how
        they are enforced. Jobs with any other constraint are refused.

        Args:
            glob: The pattern of topics; `*` matches any characters.
            limits: Maps a constraint to the payload path that the worker checks against it.
            spends: The constraints that the handler takes from `Call.budget`.
            enforces: The constraints that the handler checks itself.

        Returns:
            A decorator for a function, plain or `async`, that takes a `Call` and returns JSON.
        """

        def register(handler: H) -> H:
            self._handlers.add(glob, handler, limits=limits, spends=spends, enforces=enforces)
            return handler

        return register

    @property
    def isolation(self) -> Isolation:
        """Whether this machine can isolate handlers with Linux namespaces, and if not, why."""
        return self._handlers.isolation

    def manifest(self) -> dict[str, Any]:
        """Describe the constraints that this worker can enforce.

        Returns:
            JSON for `sluicegate policy check --workers`.
        """
        return manifest(self.pool, self._handlers.capabilities, self._handlers.credential_sets)

    def run(self) -> None:
        """Run jobs until `stop`. In the main thread SIGTERM means `stop`, and it serves health on `metrics_port`.

        Once it was ready, it survives that Kafka is away or does not confirm a commit: it connects again and goes on.

        Raises:
            BadInput: There is no handler, or one cannot be pickled.
            LoginRefused: Kafka refuses the login.
            NotPermitted: The login may not read this pool's grants.
            Unavailable: Kafka does not answer from the start.
            StaleControl: The operators' commands cannot be read from the start.
            IndeterminateCommit: Kafka does not confirm a commit before the worker is ready.
        """
        if not self._handlers:
            raise BadInput(
                f"the worker of pool `{self.pool}` has no handler; register one with `@worker.handles(TOPIC)`"
            )
        with self._vitals.as_process():
            while True:
                try:
                    self._run_once()
                    return
                except PASSING as error:
                    if not self._survives(error):
                        raise
                    _LOGGER.warning("worker %s connects again: %s", self.worker_id, error)
                    if self._stopping.wait(AGAIN_SEC):
                        return

    def _run_once(self) -> None:
        """Run until stopped, or until Kafka is away for too long. What still runs then counts as lost.

        After a commit without an answer a new producer takes over, and running jobs go on. Their results may be written
        twice; the second time has no effect.
        """
        self._handlers.begin()
        try:
            while True:
                try:
                    self._work()
                    return
                except IndeterminateCommit as error:
                    if not self._survives(error):
                        raise
                    _LOGGER.warning("worker %s takes a new connection: %s", self.worker_id, error)
        finally:
            self._handlers.end()
            self._running.clear()
            self._outbox.clear()
            self._finished, self._aborted_since = Results(), None

    def _survives(self, error: SluicegateError) -> bool:
        return self._ready.is_set() and not self._stopping.is_set() and not isinstance(error, Replaced)

    def _work(self) -> None:
        settings = self._settings
        self._vitals.turned()
        self._gates = believed_gates(settings)
        control = self._given_control or own_control(settings, self._user, self._instance, self._codec)
        self._events.signed_by(pool_signer(settings, self.pool), self._clock_ms)
        # The producer first: it ends transactions of a previous run before any offset is read.
        transactor = Transactor(kafka_config(settings, self._user), self._member, tenant=settings.tenant)
        grants = Grants(self._settings, self._user, self._member, self.pool, self._codec)
        try:
            isolation = self._handlers.ready()
            if isolation.namespaces:
                _LOGGER.info("worker %s isolates handlers with Linux namespaces", self.worker_id)
            else:
                _LOGGER.warning(_NOT_ISOLATED, self.worker_id, isolation.why)
            while not self._stopping.is_set():
                transactor.poll()
                self._tick(transactor, grants, control)
            self._drain(transactor, control)
        except IndeterminateCommit:
            raise
        except SluicegateError:
            self._drain_quietly(transactor, control)
            raise
        finally:
            grants.close()
            transactor.close()
            if isinstance(control, ControlReader) and control is not self._given_control:
                control.stop()

    @property
    def _member(self) -> str:
        return physical(self._settings.tenant, f"{self._user}.{self._instance}")

    def start(self, timeout_sec: float = 30.0) -> None:
        """Run in a thread, and return when the worker is ready.

        Args:
            timeout_sec: How many seconds to wait for that.

        Raises:
            Unavailable: It is not ready in time.
            SluicegateError: What `run` raises.
        """
        self._stopping.clear()
        self._thread = threading.Thread(target=self._run_quietly, name=f"worker {self.worker_id}", daemon=True)
        self._thread.start()
        deadline = time.monotonic() + timeout_sec
        while not self._ready.wait(POLL_SEC):
            if self.failure is not None:
                raise self.failure
            if time.monotonic() > deadline:
                late = f"worker `{self.worker_id}` was not ready within {timeout_sec:g} s"
                raise Unavailable(f"{late}; check that no other worker of the pool has the same `instance`")

    def _run_quietly(self) -> None:
        try:
            self.run()
        except BaseException as error:  # noqa: BLE001  # `start` and `stop` raise it in the caller's thread
            self.failure = error
            _LOGGER.warning("worker %s ended: %s", self.worker_id, error)

    def stop(self) -> None:
        """Take no new jobs, and wait up to 30 seconds for running ones.

        Raises:
            SluicegateError: The error that ended the worker after `start`, if there was one.
        """
        self._stopping.set()
        if self._thread is not None:
            self._thread.join()
            self._thread = None
            if self.failure is not None:
                raise self.failure

    def _tick(self, transactor: Transactor, grants: Grants, source: ControlSource[WorkerControl]) -> None:
        """One turn of the loop. Stop commands and results are handled even if no grant can be taken."""
        if self._running:  # with a backlog, the results of a whole round of handlers share one transaction
            busy_sec = self._settings.commit_interval_ms / 1000 if grants.waiting else BUSY_POLL_SEC
            self._finished.wait(len(self._running), busy_sec)
        grants.poll(0.0 if self._running else POLL_SEC)
        self._vitals.turned(source, len(self._running), assigned=grants.assigned)
        if grants.assigned:
            self._ready.set()
        self._lease_sec = latest(source).lease_sec
        aborted: NothingWritten | None = None
        self._gather()
        try:
            self._take(transactor, grants, source)
        except NothingWritten as error:
            aborted = error
        self._ask_to_stop(latest(source))
        try:
            self._report(transactor)
        except NothingWritten as error:
            aborted = error
        if aborted is None:
            self._aborted_since = None
        else:
            self._note_abort(aborted)

    def _note_abort(self, error: NothingWritten) -> None:
        """Usually a rebalance: nothing was written, and the worker tries again.

        If transactions keep aborting, for example because of a missing ACL, the worker ends.
        """
        _LOGGER.info("worker %s: %s", self.worker_id, error)
        now = time.monotonic()
        self._aborted_since = self._aborted_since or now
        if now - self._aborted_since > ABORTING_SEC_MAX:
            raise error

    def _take(self, transactor: Transactor, grants: Grants, source: ControlSource[WorkerControl]) -> None:
        if not grants.waiting:
            return
        free = self.jobs_max - len(self._running)
        # Only a worker that may start a job needs a fresh control state.
        control = source.current() if free > 0 else latest(source)
        now_ms = self._clock_ms()
        taken: list[Waiting] = []
        starts: list[tuple[int, Waiting, Start]] = []
        outs: list[Out] = []
        seen = ChainMap[str, None]({}, self._seen)
        for found in grants.waiting:
            judgement = self._judge(found, now_ms, seen, control, room=len(starts) < free)
            if isinstance(judgement, Wait):
                continue
            taken.append(found)
            if found.grant is None or judgement is None:
                outs.append(self._events.unreadable(found.record))
                continue
            if isinstance(judgement, Start):
                seen[found.grant.grant_id] = None
                starts.append((len(outs), found, judgement))
                outs.append(self._events.started(found.grant, found.record.headers))
            elif isinstance(judgement, Lapse):
                outs.append(self._events.lapsed(found.grant, found.record.headers))
            elif isinstance(judgement, Refuse):
                _LOGGER.warning("refused grant %s: %s", found.grant.grant_id, judgement.message)
                outs.append(self._events.refused(found.grant, judgement.code, judgement.message, found.record))
        if not taken:
            return
        began = time.monotonic()
        published = self._outbox.commit(transactor, outs, grants.offsets(taken), grants.metadata())
        grants.take(taken)
        if starts:
            control = source.current()  # again, because Kafka may have been away while this was committed
        for index, found, start in starts:
            waited_ms = round((time.monotonic() - began) * 1000)
            self._launch(found, start, published[index].timestamp_ms + waited_ms, control)

    def _judge(
        self, found: Waiting, now_ms: int, seen: Collection[str], control: WorkerControl, *, room: bool = True
    ) -> Judgement | None:
        own = self._settings.tenant, self.pool, self._gates, self._keys, self._handlers
        return judged(found, now_ms, seen, control, *own, room=room)

    def _launch(self, found: Waiting, start: Start, started_ms: int, control: WorkerControl) -> None:
        """Start the handler, unless its time is over or an operator has stopped the job while `Started` was stored."""
        grant = found.grant
        number = None if grant is None else self._handlers.find(grant.topic)
        if grant is None or number is None:
            return
        self._seen[grant.grant_id] = None
        while len(self._seen) > SEEN_MAX:
            self._seen.popitem(last=False)
        job = scope_of(grant)
        detail = None
        if started_ms > grant.start_by_ms:
            detail = f"started {started_ms - grant.start_by_ms} ms after the start-by time, so nothing ran"
        elif control.paused(*job) or control.revoked(grant.control_offset, *job):
            detail = "an operator paused or revoked the job just before it ran, so nothing ran"
        if detail is not None:
            self._outbox.append(self._events.ended(grant, "lapsed", detail, found.record.headers))
            return
        attempt = Attempt(grant, found.record.headers, time.monotonic() + self._lease_sec / 3, control.offset)
        given = Given(
            job_id=grant.job_id,
            topic=grant.topic,
            payload=start.payload,
            constraints=start.constraints,
            attempt=grant.attempt,
            agent_id=grant.agent_id,
            on_behalf_of=grant.on_behalf_of,
            credentials=self._handlers.credentials_of(start),
        )
        for name in start.terms.by_handler:
            _LOGGER.info("job %s: constraint `%s` is enforced only by the handler itself", grant.job_id, name)
        self._running[grant.grant_id] = attempt
        attempt.run(self._handlers.process(number, given, start, attempt.progress), start.terms, self._finished.put)

    def _ask_to_stop(self, control: WorkerControl) -> None:
        """Ask running jobs in a stopped scope to stop, even while all slots are full or Kafka is down."""
        now = time.monotonic()
        for attempt in self._running.values():
            for stop in control.stops_after(attempt.control_offset, *scope_of(attempt.grant)):
                attempt.stops.ask(stop, now)

    def _gather(self) -> None:
        """Take the results of handlers that have ended, and free their places."""
        for done in self._finished.take():
            attempt = self._running[done.grant.grant_id]
            self._tell_breaches(attempt)
            try:
                outs = self._events.output(done, attempt.headers, attempt.broken)
            except Unavailable:  # no encryption key yet: keep sending heartbeats and try again
                self._finished.put_back(done)
                continue
            del self._running[done.grant.grant_id]
            self._answer(attempt, attempt.stops.ended(stopped=done.stopped))
            self._outbox.extend(outs)

    def _report(self, transactor: Transactor) -> None:
        """Write results and heartbeats. Nothing is lost if the transaction aborts."""
        now = time.monotonic()
        for attempt in self._running.values():
            self._tell_breaches(attempt)
            self._answer(attempt, attempt.stops.overdue(now))
        beats = self._events.beats(self._running.values(), now, self._lease_sec)
        if self._outbox or beats:
            self._outbox.commit(transactor, beats)

    def _answer(self, attempt: Attempt, answers: list[Answer]) -> None:
        self._outbox.extend([self._events.stop_answered(attempt.grant, each, attempt.headers) for each in answers])

    def _tell_breaches(self, attempt: Attempt) -> None:
        for number, breach in attempt.breaches():
            self._outbox.append(self._events.breached(attempt.grant, number, breach, attempt.headers))

    def _drain(self, transactor: Transactor, source: ControlSource[WorkerControl]) -> None:
        deadline = time.monotonic() + STOP_SEC_MAX
        while self._running or self._outbox:
            with suppress(SluicegateError):  # if the control reader has failed, still report the results
                self._ask_to_stop(latest(source))
            self._gather()
            try:
                self._report(transactor)
            except NothingWritten as error:
                _LOGGER.info("worker %s: %s", self.worker_id, error)
            if time.monotonic() > deadline:
                _LOGGER.warning(
                    "worker %s stops; %d jobs still run and count as lost", self.worker_id, len(self._running)
                )
                return
            threading.Event().wait(POLL_SEC if self._running else 0.0)

    def _drain_quietly(self, transactor: Transactor, source: ControlSource[WorkerControl]) -> None:
        try:
            self._drain(transactor, source)
        except SluicegateError as error:
            _LOGGER.warning("worker %s could not write the results of its jobs: %s", self.worker_id, error)
