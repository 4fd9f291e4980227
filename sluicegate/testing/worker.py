"""The test kit's worker, which runs granted jobs one after another in the test's own process.

It shares the real worker's code for judging a grant, checking constraints, keeping budgets and building reports. It has
no sandbox, and it does not check a grant's signature or revocation. A grant without a matching handler waits instead of
being refused, so a test may register the handler after it has submitted the job.
"""

from __future__ import annotations

import asyncio
import inspect
import time
from collections.abc import Callable, Collection, Mapping
from typing import Any, Final, Generic, TypeVar

import msgspec

from sluicegate.grants.authority import get_grant_scope
from sluicegate.grants.decision import RUNTIME, Lapse, Refuse, Start, Wait, judge_grant
from sluicegate.grants.lookups import open_question
from sluicegate.grants.outcomes import Breach
from sluicegate.grants.records import WorkerEvents
from sluicegate.schemas.events import Grant, Lookup
from sluicegate.schemas.sealing import NoKeyring
from sluicegate.streams.contract.engine import OutputRecord, Record
from sluicegate.testing import network
from sluicegate.testing.tenant import CODEC, TENANT, WORKERS, Tenant
from sluicegate.worker.attempts import build_finished
from sluicegate.worker.handler.budget import Ledger
from sluicegate.worker.handler.call import Call, Handler, run_call
from sluicegate.worker.handler.capabilities import NETWORK
from sluicegate.worker.handler.frames import Raised, Returned, SpendResponse
from sluicegate.worker.handler.monitor_process import Ended
from sluicegate.worker.handler.process import ExitInfo, spend_from
from sluicegate.worker.handler.stopping import Stopping
from sluicegate.worker.handlers import Credentials, FunctionKind, Handlers
from sluicegate.worker.lookups import Question, plan_call, read_exit

NAME: Final = "test"
G = TypeVar("G", Grant, Lookup)


class _Attempt(Generic[G]):
    """A running handler: its budgets, its time limit, and the breaches that were prevented."""

    def __init__(self, grant: G, record: Record, start: Start, began_ms: int) -> None:
        self.grant: G = grant
        self.record, self.limits = record, start.limits
        self.breaches: list[Breach] = []
        self.stopping = Stopping()
        self.raised: BaseException | None = None
        self.heartbeats = 0
        """How many heartbeats it has sent."""
        self._ledger = Ledger(start.limits.budget)
        self._began_ms, self._began = began_ms, time.monotonic()

    def check_overrun(self, now_ms: int) -> bool:
        """Return whether `max_runtime_sec` has passed, on the wall clock or the gate's; if so, ask it to stop."""
        limit = self.limits.runtime_sec_max
        elapsed_sec = max(time.monotonic() - self._began, (now_ms - self._began_ms) / 1000)
        if limit is None or elapsed_sec <= limit:
            return False
        self.stopping.ask(f"`{RUNTIME}` of {limit:g} s has passed")
        return True

    def on_host_refused(self, detail: str) -> None:
        """Record that the handler tried to reach a host that is not listed."""
        self.breaches.append(Breach(NETWORK, detail, prevented=True))

    def spend(self, budget: str, amount: str) -> SpendResponse:
        """Spend from a budget; `Call.budget` calls this."""
        answer = spend_from(self._ledger, budget, amount)
        if answer.exceeded and budget not in {breach.constraint for breach in self.breaches}:
            self.breaches.append(Breach(budget, str(answer.refused), prevented=True))
        return answer


class Worker:
    """A single worker that serves all pools. ``credentials`` has the same form as for `sluicegate.Worker`."""

    def __init__(self, tenant: Tenant, credentials: Credentials | None) -> None:
        self._tenant = tenant
        self._handlers = Handlers(credentials=credentials)
        self._events = WorkerEvents(CODEC, NAME)
        self._events.set_signer(WORKERS, lambda: tenant.log.clock_ms)
        self._taken: set[str] = set()
        self._running: list[_Attempt[Grant]] = []
        self.raised: dict[str, BaseException] = {}
        """What the handler of each failed job raised, by job id."""

    def add(
        self,
        topics: str,
        handler: Handler,
        limits: Mapping[str, str] | None,
        spends: Collection[str],
        enforces: Collection[str],
    ) -> None:
        """Register a handler, as `sluicegate.clients.Worker.handles` does."""
        self._handlers.add(topics, handler, limits=limits, spends=spends, enforces=enforces)

    def work(self) -> bool:
        """Process the first lookup, or else the first grant, that can be taken now; return whether there was one."""
        lookups = self._tenant.read_by_type(Lookup)
        if any(self._answer(lookup, record) for record, lookup in lookups if lookup.lookup_id not in self._taken):
            return True
        grants = self._tenant.read_by_type(Grant)
        return any(self._process_grant(grant, record) for record, grant in grants if grant.grant_id not in self._taken)

    def add_function(self, kind: FunctionKind, glob: str, function: Handler) -> None:
        """Register a lookup or a scanner, as `sluicegate.Worker` does."""
        self._handlers.build_decorator(kind, glob)(function)

    def _answer(self, lookup: Lookup, record: Record) -> bool:
        """Answer a question; return False if it must wait, is too old, or has no function."""
        index, log = self._handlers.find_function(lookup), self._tenant.log
        time_left_ms = Question(record, lookup).deadline_ms - log.clock_ms
        if index is None or time_left_ms <= 0 or self._tenant.state().find_pause(*get_grant_scope(lookup)):
            return False
        self._taken.add(lookup.lookup_id)
        message, start = plan_call(lookup, open_question(lookup, NoKeyring()), self._handlers, time_left_ms / 1000)
        attempt = _Attempt(lookup, record, start, log.clock_ms)
        call = Call(**msgspec.structs.asdict(message), progress=lambda _note: None, stopping=attempt.stopping)
        exit_info = self._call(index, attempt, call)
        self._write(self._events.build_lookup_answer(lookup, read_exit(lookup, exit_info), record.headers))
        return True

    def _process_grant(self, grant: Grant, record: Record) -> bool:
        """Judge a grant and act on the result; return False if it must wait or has no handler."""
        handler_index = self._handlers.find(grant.topic)
        if handler_index is None:
            return False
        control = self._tenant.state()
        now_ms = self._tenant.log.clock_ms
        paused = control.find_pause(*get_grant_scope(grant))
        judgement = judge_grant(grant, now_ms, (), paused, tenant=TENANT, pool=grant.pool)
        if isinstance(judgement, Start):
            judgement = self._handlers.apply_constraints(handler_index, judgement, grant.amount_usd)
        if isinstance(judgement, Wait):
            return False
        self._taken.add(grant.grant_id)
        if isinstance(judgement, Lapse):
            self._write(self._events.build_lapsed(grant, record.headers))
        elif isinstance(judgement, Refuse):
            self._write(self._events.build_refused(grant, judgement.code, judgement.message, record))
        else:
            self._write(self._events.build_started(grant, record.headers))
            self._tenant.run()
            self._run(handler_index, _Attempt(grant, record, judgement, now_ms), judgement)
        return True

    def _run(self, handler_index: int, attempt: _Attempt[Grant], start: Start) -> None:
        grant, headers = attempt.grant, attempt.record.headers
        call = Call(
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
            progress=lambda note: self._send_progress(attempt, str(note)),
            stopping=attempt.stopping,
            credentials=self._handlers.get_credentials(start),
            spender=attempt,
        )
        self._running.append(attempt)
        try:
            exit_info = self._call(handler_index, attempt, call)
        finally:
            self._running.remove(attempt)
        completion = build_finished(grant, exit_info, start.limits, asked=False)
        breaches = [*attempt.breaches, *completion.breaches]
        for index, breach in enumerate(breaches):
            self._write(self._events.build_breached(grant, index + 1, breach, headers))
        violated = dict.fromkeys(breach.constraint for breach in breaches)
        self._write(*self._events.build_output(completion, headers, violated))

    def _call(self, index: int, attempt: _Attempt[Any], call: Call) -> ExitInfo:
        """Run a function under an attempt's limits."""
        with network.restrict_hosts(attempt.limits.network, attempt.on_host_refused):
            result = run_call(self._capture_errors(self._handlers.get_function(index), attempt), call)
        if attempt.raised is not None:
            self.raised[call.job_id] = attempt.raised
            if not isinstance(attempt.raised, Exception | SystemExit):
                raise attempt.raised  # Ctrl-C, or pytest.fail in a handler, must reach the test, not fail the job
        assert isinstance(result, Returned | Raised)
        overran = attempt.check_overrun(self._tenant.log.clock_ms)
        return ExitInfo(result=result, ended=Ended(reason="itself"), overran=overran)

    def _capture_errors(self, handler: Handler, attempt: _Attempt[Any]) -> Handler:
        """Wrap a handler so that what it raises is kept with its traceback."""

        def run(call: Call) -> Any:
            try:
                value = handler(call)
                return asyncio.run(value) if inspect.iscoroutine(value) else value
            except BaseException as error:
                attempt.raised = error
                raise

        return run

    def advance(self, ms: int, work: Callable[[], None]) -> None:
        """Advance the clock. Running handlers send heartbeats, and are asked to stop when their time is up.

        If no handler is running, ``work`` is called after each timer, as a real worker would not wait for the end.
        """
        if not self._running:
            self._tenant.advance_ms(ms, work)
            return
        # A running handler has called this. Time moves in thirds of a lease, so that its job does not count as lost.
        step_ms = self._tenant.state().lease_sec * 1000 // 3
        while ms > 0:
            self._tenant.advance_ms(min(ms, step_ms))
            ms -= step_ms
            for attempt in self._running:
                attempt.check_overrun(self._tenant.log.clock_ms)
                self._send_progress(attempt, None)

    def _send_progress(self, attempt: _Attempt[Grant], note: str | None) -> None:
        attempt.heartbeats += 1
        self._write(self._events.build_progressed(attempt.grant, attempt.heartbeats, note, attempt.record.headers))
        self._tenant.run()

    def _write(self, *outputs: OutputRecord) -> None:
        for output in outputs:
            self._tenant.log.produce(output.topic, output.key, output.value, output.headers)
