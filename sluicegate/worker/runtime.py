"""`Worker` and its main loop, which takes grants from Kafka and runs each granted job at most once.

    worker = Worker(settings, "default")

    @worker.handles("job.deploy.*")
    def deploy(call):
        return {"deployed": call.payload["version"]}

    worker.run()

One thread (`run`) owns the Kafka consumer and the transactions. Each round of its loop (`_tick`) reads grants, collects
results, starts jobs, passes on stop commands, and writes reports. The worker takes a grant by committing `Started` and
the pool's new position in one transaction. Only then does the handler run, so an attempt starts at most once despite
crashes, rebalances or lost consumer offsets. The `Output` needs no transaction, because only the first one counts. If a
worker disappears during a job, the outputs processor decides what happens next.

Each handler call runs in its own process, under the constraints of the grant. The process shares no memory with your
program or with other calls, so open connections inside the handler, and return the result. A handler does not inherit
the worker's environment variables, except for paths and locale; add variables with ``environment``. Where Linux
namespaces are available, it cannot see the run folder either. What it prints is discarded, or appended to
``handler_log``.
"""

from __future__ import annotations

import logging
import math
import threading
import time
from collections import ChainMap, OrderedDict, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import ExitStack, suppress
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

from confluent_kafka import KafkaException

from sluicegate.grants.authority import describe_revocation, get_grant_scope
from sluicegate.grants.control import get_latest_control, require_trusted_gates, start_control_reader
from sluicegate.grants.decision import REVOKED, Judgement, Lapse, Refuse, Start, Wait, WorkerControl
from sluicegate.grants.outcomes import LARGE_OUTPUT_BYTES_MAX, OUTPUT_BYTES_MAX, StopResponse
from sluicegate.grants.records import WorkerEvents
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, IndeterminateCommit, SluicegateError, StaleControl, Unavailable
from sluicegate.schemas.events import Grant
from sluicegate.schemas.ids import AGENT_WITHDREW
from sluicegate.streams.contract.engine import ABORTING_SEC_MAX, ControlSource, OutputRecord
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.kafka.transact import NothingWritten, ProducerFenced, Transactor
from sluicegate.streams.keys.folder import load_pool_signer
from sluicegate.streams.keys.identity import Verifier
from sluicegate.streams.keys.keyrings import WORKER_KEY_TIMEOUT_SEC, create_keyring, prefetch_keys
from sluicegate.streams.keys.logins import build_kafka_config
from sluicegate.streams.keys.vouchers import get_voucher
from sluicegate.streams.losses.check import check_before_start
from sluicegate.streams.losses.offset_file import OffsetFile
from sluicegate.streams.process.deadline import Deadline
from sluicegate.worker.attempts import Attempt, build_heartbeats
from sluicegate.worker.consumer import GrantConsumer, LeftGroup, MemberFenced
from sluicegate.worker.handler.call import CallMessage, Handler
from sluicegate.worker.handler.capabilities import build_manifest
from sluicegate.worker.handler.sandbox import Isolation
from sluicegate.worker.handlers import Credentials, Handlers, name_conversation
from sluicegate.worker.health import FreezeDetector, WorkerHealth
from sluicegate.worker.lookups import LookupRunner
from sluicegate.worker.outbox import Outbox, ResultQueue
from sluicegate.worker.part_writer import PartWriter
from sluicegate.worker.partition_state import WaitingGrant
from sluicegate.worker.turns import AgentTurns
from sluicegate.worker.waiting_grants import judge_waiting_grant

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

SEEN_GRANTS_MAX: Final = 100_000
"""How many grant ids a worker remembers."""
CHECKS_PER_ROUND_MAX: Final = 64
"""How many grants one round of the loop ends, and how many it tries in vain to start. Each needs a key."""
REVOCATION_CHECK_SEC: Final = 0.5
"""How often the whole backlog is searched for revoked grants. A grant is always checked before it starts."""
POLL_SEC: Final = 0.05
IDLE_POLL_SEC: Final = 0.25  # a grant ends the wait at once
BUSY_POLL_SEC: Final = 0.005  # the poll interval while handlers run; short, because it delays new grants
RECONNECT_DELAY_SEC: Final = 1.0
"""How long a worker waits before it connects again. Connecting itself waits up to 30 s for Kafka."""
TRANSIENT_ERRORS: Final = (NothingWritten, StaleControl, Unavailable, KafkaException)
"""Errors that go away once Kafka is available again. `_run_once` handles IndeterminateCommit separately."""
PUBLISH_SEC_MAX: Final = 2.0
"""How long a worker waits for Kafka to confirm an output, before it writes it again in a transaction."""
STOP_SEC_MAX: Final = 30.0
"""How long a stopping worker waits for its running jobs."""

FENCED_AGAIN_SEC: Final = 60.0
"""A worker that loses its name twice within this time ends. A single time may be the result of an outage."""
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
        handler_log: The log file for what handlers print; by default that is discarded.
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
        """How many jobs run at once."""
        if self.jobs_max < 1:
            raise BadInput(f"`jobs_max` must be 1 or more, not `{jobs_max}`")
        self._settings, self._injected_control = settings, control
        self._user, self._instance, self._clock_ms = f"worker.{pool}", instance, clock_ms
        self._handlers = Handlers(
            environment=environment,
            credentials=credentials,
            hidden=settings.secret_paths,
            log_path=handler_log,
        )
        for glob, handler in (handlers or {}).items():
            self.handles(glob)(handler)
        self._codec = Codec(get_registry(settings.registry_url))
        self._gates: Mapping[str, Verifier] = {}
        self._keys = create_keyring(
            settings,
            lambda: load_pool_signer(settings, pool),
            timeout_sec=WORKER_KEY_TIMEOUT_SEC,
            find_voucher=self._find_voucher,
        )
        self._events = WorkerEvents(self._codec, self.worker_id, self._keys, settings.tenant)
        self._parts = PartWriter(settings, self._user, self._keys, self._codec)
        self._lookups = LookupRunner(
            settings.tenant, pool, self._handlers, self._keys, self._events, self.jobs_max, clock_ms
        )
        self._running: dict[str, Attempt] = {}
        self._judged_vouchers: dict[str, str] = {}
        """The vouchers of the grants that are being judged, by key id."""
        self._turns = AgentTurns()
        self._revocations_due_at = 0.0
        self._finished = ResultQueue()
        self._outbox = Outbox()
        self._start_offsets: OffsetFile | None = None
        """Remembers the offsets of the last starts and positions, so that their loss is noticed."""
        self._seen_grant_ids: OrderedDict[str, None] = OrderedDict()
        self._lease_sec = settings.attempt_lease_sec  # until the control state sets another
        self._stopping, self._ready = threading.Event(), threading.Event()
        self._health = WorkerHealth(settings, self.worker_id, self.jobs_max, self._stopping)
        self._freezes = FreezeDetector(clock_ms)
        self._fenced_at = -math.inf
        self._thread: threading.Thread | None = None
        self._aborted_since: float | None = None
        self.failure: BaseException | None = None
        """The error that ended the worker after `start`; None if there was none."""

    def handles(
        self,
        glob: str,
        *,
        limits: Mapping[str, str] | None = None,
        spends: Collection[str] = (),
        enforces: Collection[str] = (),
        keep_state_sec: float | None = None,
        large_outputs: bool = False,
    ) -> Callable[[H], H]:
        """Register a handler. The first one whose pattern matches a job's topic runs it.

        The worker enforces run time, output size and network access for every handler. For other constraints, say how
        they are enforced. Jobs with any other constraint are refused.

        Args:
            glob: The pattern of topics; `*` matches any characters.
            limits: Maps a constraint to the payload path that the worker checks against it.
            spends: The constraints that the handler takes from `Call.budget`.
            enforces: The constraints that the handler checks itself.
            keep_state_sec: Runs all jobs of a conversation in one process, one after another, and ends that process
                after this many idle seconds. Jobs with a `network_allowlist` are then refused.
            large_outputs: Lets the handler return up to 64 MiB of JSON instead of 900 kB, except in a workflow. Only
                callers of the agent API get all of it; the log and the Kafka client have summaries of the large parts.

        Returns:
            A decorator for a function, plain or `async`, that takes a `Call` and returns JSON.
        """

        def register(handler: H) -> H:
            self._handlers.add(
                glob,
                handler,
                limits=limits,
                spends=spends,
                enforces=enforces,
                keep_state_sec=keep_state_sec,
                large_outputs=large_outputs,
            )
            return handler

        return register

    def lookup(self, glob: str) -> Callable[[H], H]:
        """Register the function that looks up the facts of a job before the gate judges it.

        The function runs like a handler, but before anybody has approved the job, and perhaps more than once. It must
        only read. If it raises an error, is late or leaves out a fact, a person is asked.

        Args:
            glob: The pattern of topics; `*` matches any characters. The first lookup that matches answers.

        Returns:
            A decorator for a function, plain or `async`, that takes a `Call`. It returns a dictionary with the facts
            that the action declares under `lookup`, and optionally `details` and `recipient`.

        Example:
            ```python
            @worker.lookup("job.shop.refund")
            def refund_facts(call):
                return {"exceeds_order": call.payload["amount"] > 20}
            ```
        """
        return self._handlers.build_decorator("lookup", glob)

    def scanner(self, name: str) -> Callable[[H], H]:
        """Register a function that adds findings to the review of a text. If it fails or is late, the text is held.

        Args:
            name: The name by which actions list it under `scanners` or `result_scanners`.

        Returns:
            A decorator for a function, plain or `async`, that takes a `Call` and scans `Call.texts`. It returns a list
            of dictionaries, each with a `class`, and optionally the `field`, `start` and `end` of the finding.

        Example:
            ```python
            @worker.scanner("rivals")
            def find_rivals(call):
                return [{"class": "rival", "field": field} for field, text in call.texts.items() if "Globex" in text]
            ```
        """
        return self._handlers.build_decorator("scanner", name)

    @property
    def isolation(self) -> Isolation:
        """Whether this machine can isolate handlers with Linux namespaces, and if not, why."""
        return self._handlers.isolation_support

    def manifest(self) -> dict[str, Any]:
        """Return the constraints that this worker can enforce.

        Returns:
            A JSON object with the pool, the names of its credentials, and the topics and constraints of each handler.
        """
        return build_manifest(self.pool, self._handlers.capabilities, self._handlers.credential_set_names)

    def run(self) -> None:
        """Run jobs until `stop`. In the main thread SIGTERM means `stop`, and it serves health on `metrics_port`.

        Once it has been ready, it reconnects and continues if Kafka is unreachable or does not confirm a commit, and
        after its process was frozen.

        Raises:
            BadInput: There is no handler, or one cannot be pickled.
            LoginRefused: Kafka refuses the login.
            NotPermitted: The login may not read this pool's grants.
            Unavailable: Kafka does not answer at startup.
            StaleControl: The operators' commands cannot be read at startup.
            IndeterminateCommit: Kafka does not confirm a commit before the worker is ready.
        """
        if not self._handlers:
            raise BadInput(
                f"the worker of pool `{self.pool}` has no handler; register one with `@worker.handles(TOPIC)`"
            )
        with self._health.as_process():
            while True:
                try:
                    self._run_once()
                    return
                except (SluicegateError, KafkaException) as error:
                    if not self._can_reconnect(error):
                        raise
                    _LOGGER.warning("worker %s connects again: %s", self.worker_id, error)
                    if self._stopping.wait(RECONNECT_DELAY_SEC):
                        return

    def _run_once(self) -> None:
        """Run until stopped, or until Kafka is unreachable for too long. Jobs that still run then count as lost.

        After an unconfirmed commit or a freeze, new clients take over, and running jobs continue. Their results may be
        written twice; the duplicate is ignored.
        """
        self._handlers.start()
        try:
            while True:
                try:
                    self._connect_and_run()
                    return
                except (IndeterminateCommit, LeftGroup) as error:
                    if not self._can_reconnect(error):
                        raise
                    _LOGGER.warning("worker %s reconnects: %s", self.worker_id, error)
        finally:
            self._handlers.stop()
            self._running.clear()
            self._outbox.clear()
            self._finished, self._aborted_since = ResultQueue(), None

    def _can_reconnect(self, error: Exception) -> bool:
        if not self._ready.is_set() or self._stopping.is_set():
            return False
        # After a freeze, a timeout can look like a refused login, or like another worker with this one's name.
        # If the error is real, it comes again.
        if self._freezes.was_just_frozen():
            return True
        if isinstance(error, MemberFenced):
            fenced_before, self._fenced_at = self._fenced_at, time.monotonic()
            return self._fenced_at - fenced_before > FENCED_AGAIN_SEC
        return isinstance(error, (*TRANSIENT_ERRORS, IndeterminateCommit)) and not isinstance(error, ProducerFenced)

    def _connect_and_run(self) -> None:
        settings = self._settings
        self._health.record_tick()
        self._gates = require_trusted_gates(settings)
        # With running jobs, this is only a new producer after a short outage, and their heartbeats cannot wait.
        checks_log = self._injected_control is None and not self._running
        if checks_log and not check_before_start(settings, self._user, self._instance, self._stopping):
            return
        self._start_offsets = OffsetFile(settings.run_dir / "state" / self._user / self._instance, settings.tenant)
        with ExitStack() as clients:  # a client that was left over from a failed attempt could fence its successor
            control = self._injected_control
            if control is None:
                control = reader = start_control_reader(settings, self._user, self._instance, self._codec)
                clients.callback(reader.stop)
            self._events.set_signer(load_pool_signer(settings, self.pool), self._clock_ms)
            # The producer comes first. It ends open transactions of a previous run before the positions are read.
            transactor = Transactor(
                build_kafka_config(settings, self._user), self._group_member_id, tenant=settings.tenant
            )
            clients.callback(transactor.close)
            self._outbox.publisher = Publisher(settings, self._user, PUBLISH_SEC_MAX)
            grants = GrantConsumer(settings, self._user, self._group_member_id, self.pool, self._codec)
            clients.callback(grants.close)
            self._run_loop(transactor, grants, control)

    def _run_loop(self, transactor: Transactor, grants: GrantConsumer, control: ControlSource[WorkerControl]) -> None:
        try:
            isolation = self._handlers.wait_until_ready()
            if isolation.namespaces:
                _LOGGER.info("worker %s isolates handlers with Linux namespaces", self.worker_id)
            else:
                _LOGGER.warning(_NOT_ISOLATED, self.worker_id, isolation.why)
            while not self._stopping.is_set():
                transactor.poll()
                self._tick(transactor, grants, control)
            self._drain(transactor, control)
        except (IndeterminateCommit, LeftGroup):
            raise
        except (SluicegateError, KafkaException):
            self._try_drain(transactor, control)
            raise
        finally:
            self._outbox.publisher = None

    @property
    def _group_member_id(self) -> str:
        return to_kafka_name(self._settings.tenant, f"{self._user}.{self._instance}")

    def start(self, timeout_sec: float = 30.0) -> None:
        """Run in a thread, and return when the worker is ready.

        Args:
            timeout_sec: How many seconds to wait until the worker is ready.

        Raises:
            Unavailable: It is not ready in time.
            SluicegateError: Any error that `run` raises.
        """
        self._stopping.clear()
        self._ready.clear()
        self.failure = None
        self._thread = threading.Thread(target=self._run_in_thread, name=f"worker {self.worker_id}", daemon=True)
        self._thread.start()
        deadline = Deadline(timeout_sec)
        while not self._ready.wait(POLL_SEC):
            if self.failure is not None:
                raise self.failure
            if deadline.has_passed:
                message = f"worker `{self.worker_id}` was not ready within {timeout_sec:g} s"
                raise Unavailable(f"{message}; check that no other worker of the pool has the same `instance`")

    def _run_in_thread(self) -> None:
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

    def _tick(self, transactor: Transactor, grants: GrantConsumer, source: ControlSource[WorkerControl]) -> None:
        """Run the loop once. Stop commands and results are handled even if no grant can be taken."""
        if self._running:  # with a backlog, the results of a whole round of handlers share one transaction
            busy_sec = self._settings.commit_interval_ms / 1000 if grants.waiting else BUSY_POLL_SEC
            self._finished.wait(len(self._running), busy_sec)
            poll_sec = 0.0
        elif grants.waiting or self._outbox or self._lookups.waiting:
            poll_sec = BUSY_POLL_SEC if self._lookups.waiting and self._lookups.is_busy else POLL_SEC
        else:
            poll_sec = IDLE_POLL_SEC
        grants.poll(poll_sec)
        self._freezes.record_tick()
        self._health.record_tick(source, len(self._running), assigned=grants.assigned)
        if grants.assigned:
            self._ready.set()
        self._lease_sec = get_latest_control(source).lease_sec
        self._start_lookups(grants, source)
        aborted: NothingWritten | None = None
        self._collect_results()
        self._handlers.end_idle_processes(time.monotonic())
        try:
            self._take_grants(transactor, grants, source)
        except NothingWritten as error:
            aborted = error
        self._ask_to_stop(get_latest_control(source))
        try:
            self._write_reports(transactor)
        except NothingWritten as error:
            aborted = error
        if aborted is None:
            self._aborted_since = None
        else:
            self._handle_abort(aborted)

    def _start_lookups(self, grants: GrantConsumer, source: ControlSource[WorkerControl]) -> None:
        if questions := grants.take_questions():
            self._lookups.add(questions, self._gates, get_latest_control(source))
        if self._lookups.waiting and self._outbox.publisher is not None:
            self._lookups.start_due(source.current(), self._outbox.publisher.publish_all)

    def _handle_abort(self, error: NothingWritten) -> None:
        """Log an aborted transaction, usually due to a rebalance. Nothing was written; the worker retries.

        If transactions keep aborting, for example because of a missing ACL, the worker ends.
        """
        _LOGGER.info("worker %s: %s", self.worker_id, error)
        now = time.monotonic()
        self._aborted_since = self._aborted_since or now
        if now - self._aborted_since > ABORTING_SEC_MAX:
            raise error

    def _take_grants(self, transactor: Transactor, grants: GrantConsumer, source: ControlSource[WorkerControl]) -> None:
        """Judge the waiting grants, commit the resulting events with the positions, and only then start handlers."""
        taken = grants.list_passed()
        if not grants.waiting and not taken:
            return
        starts: list[tuple[int, WaitingGrant, Start]] = []  # each with the index of its `Started` record in `outputs`
        outputs: list[OutputRecord] = []
        for waiting, judgement in self._judge_backlog(grants, source):
            if isinstance(judgement, Wait):
                continue
            taken.append(waiting)
            if waiting.withdraws is not None:  # its grant is refused in this transaction, or was taken earlier
                continue
            if waiting.grant is None or judgement is None:
                outputs.append(self._events.build_unreadable(waiting.record))
                continue
            if isinstance(judgement, Start):
                starts.append((len(outputs), waiting, judgement))
                outputs.append(self._events.build_started(waiting.grant, waiting.record.headers))
            elif isinstance(judgement, Lapse):
                outputs.append(self._events.build_lapsed(waiting.grant, waiting.record.headers))
            elif isinstance(judgement, Refuse):
                _LOGGER.warning("refused grant %s: %s", waiting.grant.grant_id, judgement.message)
                outputs.append(
                    self._events.build_refused(waiting.grant, judgement.code, judgement.message, waiting.record)
                )
        if not taken:
            return
        started_at = time.monotonic()
        positions, offsets = grants.build_commit(taken)
        records = [*outputs, *positions]
        published = self._outbox.commit(transactor, records, offsets, grants.get_group_metadata())
        grants.mark_taken(taken)
        if not starts:
            return
        if self._start_offsets is not None:
            written = zip(records, published, strict=True)
            self._start_offsets.update({(record.topic, at.partition): at.offset + 1 for record, at in written})
        control = source.current()  # again, because the commit may have waited through a Kafka outage
        self._handlers.end_stopped_processes(control)  # before a new job can continue in one of them
        for index, waiting, start in starts:
            # The start time is the timestamp of the `Started` record, plus the time since the commit began.
            waited_ms = round((time.monotonic() - started_at) * 1000)
            self._launch(waiting, start, published[index].timestamp_ms + waited_ms, control)

    def _judge_backlog(
        self, grants: GrantConsumer, source: ControlSource[WorkerControl]
    ) -> Iterator[tuple[WaitingGrant, Judgement | None]]:
        """Yield the records that need no slot, and then the grants whose turn it is, each with its judgement."""
        control, now_ms, withdrawn = get_latest_control(source), self._clock_ms(), grants.list_withdrawn()
        checks_revocations = time.monotonic() >= self._revocations_due_at
        queues: dict[str, list[WaitingGrant]] = defaultdict(list)
        ended: list[WaitingGrant] = []
        for waiting in grants.waiting:
            grant = waiting.grant
            if grant is None:
                yield waiting, None
            elif grant.grant_id in withdrawn and not waiting.may_be_repeated:
                yield waiting, Refuse(REVOKED, AGENT_WITHDREW)
            elif now_ms > grant.start_by_ms or (checks_revocations and describe_revocation(grant, control)):
                ended.append(waiting)
            else:
                queues[grant.agent_id].append(waiting)
        if checks_revocations and len(ended) <= CHECKS_PER_ROUND_MAX:
            self._revocations_due_at = time.monotonic() + REVOCATION_CHECK_SEC
        for waiting in ended[:CHECKS_PER_ROUND_MAX]:
            yield waiting, self._judge(grants.restore(waiting), now_ms, self._seen_grant_ids, control, has_slot=False)
        if len(self._running) < self.jobs_max:
            startable = {agent_id: self._filter_startable(queue, grants, control) for agent_id, queue in queues.items()}
            running = [attempt.grant.agent_id for attempt in self._running.values()]
            yield from self._fill_slots(map(grants.restore, self._turns.order(startable, running)), source)

    def _filter_startable(
        self, queue: list[WaitingGrant], grants: GrantConsumer, control: WorkerControl
    ) -> Iterator[WaitingGrant]:
        """Yield those of an agent's waiting grants that wait for nothing but a slot."""
        busy = {self._handlers.get_conversation(attempt.grant) for attempt in self._running.values()}
        for waiting in queue:
            if waiting.grant is None or control.find_pause(*get_grant_scope(waiting.grant)):
                continue
            conversation = self._handlers.get_conversation(waiting.grant)
            if (conversation is None or conversation not in busy) and not grants.may_be_withdrawn(waiting):
                yield waiting
            busy.add(conversation)

    def _fill_slots(
        self, candidates: Iterator[WaitingGrant], source: ControlSource[WorkerControl]
    ) -> Iterator[tuple[WaitingGrant, Judgement | None]]:
        """Judge grants in the given order, until there is one for each free slot."""
        free_slots = self.jobs_max - len(self._running)
        first = list(islice(candidates, free_slots))
        # Only the keys of jobs that can start now: with a key fetched earlier, an erased job could still start.
        self._judged_vouchers = self._collect_vouchers(first)
        next_grants = [waiting.grant for waiting in first if waiting.grant]
        prefetch_keys(self._keys, [key_id for grant in next_grants for key_id in self._events.list_key_ids(grant)])
        # Only a worker that may start a job needs a fresh control state.
        control, now_ms = source.current(), self._clock_ms()
        # New ids go into their own map, so they are forgotten if the commit fails and the grants are judged again.
        starting: dict[str, None] = {}
        for waiting in chain(first, islice(candidates, CHECKS_PER_ROUND_MAX)):
            judgement = self._judge(waiting, now_ms, ChainMap(starting, self._seen_grant_ids), control)
            yield waiting, judgement
            if isinstance(judgement, Start) and waiting.grant is not None:
                starting[waiting.grant.grant_id] = None
                self._turns.record_start(waiting.grant.agent_id)
            if len(starting) == free_slots:
                return

    def _judge(
        self,
        waiting: WaitingGrant,
        now_ms: int,
        seen: Collection[str],
        control: WorkerControl,
        *,
        has_slot: bool = True,
    ) -> Judgement | None:
        self._judged_vouchers = self._collect_vouchers([waiting])
        worker_args = self._settings.tenant, self.pool, self._gates, self._keys, self._handlers
        return judge_waiting_grant(waiting, now_ms, seen, control, *worker_args, has_slot=has_slot)

    def _collect_vouchers(self, grants: list[WaitingGrant]) -> dict[str, str]:
        return {
            key_id: get_voucher(waiting.record.headers)
            for waiting in grants
            if waiting.grant is not None
            for key_id in self._events.list_key_ids(waiting.grant)
        }

    def _find_voucher(self, key_id: str) -> str:
        """Return the voucher for a key of a job that is being judged or is running. The jobs' threads call this too."""
        if voucher := self._judged_vouchers.get(key_id):
            return voucher
        for attempt in self._running.copy().values():
            if key_id in self._events.list_key_ids(attempt.grant):
                return get_voucher(attempt.headers)
        return self._lookups.find_voucher(key_id)

    def _launch(self, waiting: WaitingGrant, start: Start, started_ms: int, control: WorkerControl) -> None:
        """Start the handler, unless its start-by time passed or an operator stopped the job during the commit."""
        grant = waiting.grant
        handler_index = None if grant is None else self._handlers.find(grant.topic)
        if grant is None or handler_index is None:
            return
        is_taken_over = grant.earlier_grant_id is not None and grant.earlier_grant_id not in self._seen_grant_ids
        if grant.earlier_grant_id is not None:  # the conversation's next grants may name the same one
            self._seen_grant_ids[grant.earlier_grant_id] = None
        self._seen_grant_ids[grant.grant_id] = None
        if is_taken_over:
            self._handlers.forget_state(grant)
        while len(self._seen_grant_ids) > SEEN_GRANTS_MAX:
            self._seen_grant_ids.popitem(last=False)
        scope = get_grant_scope(grant)
        detail = None
        if started_ms > grant.start_by_ms:
            detail = f"started {started_ms - grant.start_by_ms} ms after the start-by time, so nothing ran"
        elif control.find_pause(*scope) or control.find_revocation(grant.control_offset, *scope):
            detail = "an operator paused or revoked the job just before it ran, so nothing ran"
        if detail is not None:
            self._outbox.append(self._events.build_ended(grant, "lapsed", detail, waiting.record.headers))
            return
        attempt = Attempt(grant, waiting.record.headers, time.monotonic() + self._lease_sec / 3, control.offset)
        call_message = CallMessage(
            job_id=grant.job_id,
            topic=grant.topic,
            payload=start.payload,
            constraints=start.constraints,
            attempt=grant.attempt,
            agent_id=grant.agent_id,
            on_behalf_of=grant.on_behalf_of,
            user_source=grant.user_source,
            tool_hash=grant.tool_hash,
            facts=start.facts,
            credentials=self._handlers.get_credentials(start),
            output_bytes_max=self._choose_output_bytes_max(handler_index, grant),
        )
        for name in start.limits.by_handler:
            _LOGGER.info("job %s: constraint `%s` is enforced only by the handler itself", grant.job_id, name)
        self._running[grant.grant_id] = attempt
        attempt.run(
            self._handlers.create_process(
                handler_index,
                call_message,
                start,
                attempt.progress,
                name_conversation(grant),
                grant.judged_tags,
                control.offset,
                grant.earlier_agent_ids,
            ),
            start.limits,
            self._finished.put,
            partial(self._parts.store, control) if call_message.output_bytes_max > OUTPUT_BYTES_MAX else None,
        )

    def _choose_output_bytes_max(self, handler_index: int, grant: Grant) -> int:
        # A workflow's next step would take a summary for the output itself.
        may_be_large = grant.run_id is None
        return (
            LARGE_OUTPUT_BYTES_MAX
            if may_be_large and self._handlers.has_large_outputs(handler_index)
            else OUTPUT_BYTES_MAX
        )

    def _ask_to_stop(self, control: WorkerControl) -> None:
        """Stop the jobs and kept processes of stopped scopes, even while all slots are full or Kafka is down."""
        self._handlers.end_stopped_processes(control)
        now = time.monotonic()
        for attempt in self._running.values():
            for stop in control.find_stops_after(attempt.control_offset, *get_grant_scope(attempt.grant)):
                attempt.stops.add_command(stop, now)

    def _collect_results(self) -> None:
        """Collect the results of handlers that have ended, and free their slots."""
        for result in self._finished.take():
            attempt = self._running[result.grant.grant_id]
            self._queue_breaches(attempt)
            try:
                outputs = self._events.build_output(result, attempt.headers, attempt.violated, result.salt)
            except Unavailable:  # no encryption key yet: keep sending heartbeats and try again
                self._finished.put_back(result)
                continue
            del self._running[result.grant.grant_id]
            self._queue_stop_responses(attempt, attempt.stops.on_handler_ended(stopped=result.stopped))
            self._outbox.extend(outputs)

    def _write_reports(self, transactor: Transactor) -> None:
        """Write results and heartbeats. Nothing is lost if the transaction aborts."""
        now = time.monotonic()
        for attempt in self._running.values():
            self._queue_breaches(attempt)
            self._queue_stop_responses(attempt, attempt.stops.enforce_deadlines(now))
        heartbeats = build_heartbeats(self._events, self._running.values(), now, self._lease_sec)
        if self._outbox or heartbeats:
            self._outbox.write(transactor, heartbeats)

    def _queue_stop_responses(self, attempt: Attempt, responses: list[StopResponse]) -> None:
        self._outbox.extend(
            [self._events.build_stop_answered(attempt.grant, response, attempt.headers) for response in responses]
        )

    def _queue_breaches(self, attempt: Attempt) -> None:
        for number, breach in attempt.take_breaches():
            self._outbox.append(self._events.build_breached(attempt.grant, number, breach, attempt.headers))

    def _drain(self, transactor: Transactor, source: ControlSource[WorkerControl]) -> None:
        """Wait up to `STOP_SEC_MAX` for the running jobs and write their results, without taking new grants."""
        deadline = Deadline(STOP_SEC_MAX)
        while self._running or self._outbox or self._lookups.is_busy:
            with suppress(SluicegateError):  # if the control reader has failed, still report the results
                self._ask_to_stop(get_latest_control(source))
            self._collect_results()
            try:
                self._write_reports(transactor)
            except NothingWritten as error:
                _LOGGER.info("worker %s: %s", self.worker_id, error)
            if deadline.has_passed:
                _LOGGER.warning(
                    "worker %s stops; %d jobs still run and count as lost", self.worker_id, len(self._running)
                )
                return
            threading.Event().wait(POLL_SEC if self._running or self._lookups.is_busy else 0.0)

    def _try_drain(self, transactor: Transactor, source: ControlSource[WorkerControl]) -> None:
        try:
            self._drain(transactor, source)
        except SluicegateError as error:
            _LOGGER.warning("worker %s could not write the results of its jobs: %s", self.worker_id, error)
