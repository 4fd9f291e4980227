"""Answer the gate's questions to a worker's lookups and scanners.

A question arrives among the pool's grants, but shares nothing else with them. It only reads, so it needs no transaction
and may be answered twice. It has its own slots, so it never waits for a handler. And its own thread fetches its keys
and writes its answer, so no job waits for it.

If a question is lost, for example in a crash, the gate's timer passes the job to a person.
"""

from __future__ import annotations

import json
import logging
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Final, NamedTuple

import msgspec

from sluicegate.grants.authority import describe_revocation, find_signature_fault, get_grant_scope
from sluicegate.grants.decision import RUNTIME, EnforcedLimits, Start, WorkerControl
from sluicegate.grants.lookups import Answer, fail, open_question, split_answer
from sluicegate.grants.records import WorkerEvents
from sluicegate.schemas.errors import BadPayload, SluicegateError
from sluicegate.schemas.events import Lookup
from sluicegate.schemas.key_ids import to_lookup_key_id
from sluicegate.schemas.sealing import Keyring
from sluicegate.schemas.text_fields import collect_keys, collect_texts, list_fields
from sluicegate.streams.contract.engine import OutputRecord, Record
from sluicegate.streams.keys.identity import Verifier
from sluicegate.streams.keys.keyrings import prefetch_keys
from sluicegate.streams.keys.vouchers import get_voucher
from sluicegate.streams.process.threads import start_thread
from sluicegate.worker.handler.call import CallMessage
from sluicegate.worker.handler.capabilities import NETWORK
from sluicegate.worker.handler.frames import Raised, Returned
from sluicegate.worker.handler.process import ExitInfo
from sluicegate.worker.handlers import Handlers

WAITING_BYTES_MAX: Final = 32 * 2**20
"""How much memory the questions that wait for a slot may take. The oldest of the busiest agent are dropped first."""
READ_ONLY: Final = "read_only"
_LOGGER: Final = logging.getLogger("sluicegate.worker")


class Question(NamedTuple):
    """A `Lookup` with its record."""

    record: Record
    lookup: Lookup

    @property
    def deadline_ms(self) -> int:
        """When an answer stops being useful, in ms since the epoch."""
        return self.record.timestamp_ms + self.lookup.timeout_ms

    @property
    def share(self) -> tuple[str, ...]:
        """What the questions that compete for a share of the slots have in common. A claimed user has no share."""
        lookup = self.lookup
        user = "" if lookup.user_source == "agent" else lookup.on_behalf_of or ""
        return lookup.agent_id, user, lookup.scanner, "" if lookup.scanner else lookup.topic


def plan_call(lookup: Lookup, payload: object, handlers: Handlers, time_left_sec: float) -> tuple[CallMessage, Start]:
    """Return what a lookup or a scanner is called with, and its limits."""
    constraints = json.loads(lookup.constraints)
    network = constraints.get(NETWORK)
    limits = EnforcedLimits(
        runtime_sec_max=min(time_left_sec, constraints.get(RUNTIME, time_left_sec)),
        network=None if network is None else tuple(network),
        credential_set=READ_ONLY if READ_ONLY in handlers.credential_set_names else "",
    )
    start, fields = Start(payload, constraints, limits), list_fields(payload, lookup.fields)
    message = CallMessage(
        job_id=lookup.job_id,
        topic=lookup.topic,
        payload=payload,
        constraints=constraints,
        attempt=0,
        agent_id=lookup.agent_id,
        on_behalf_of=lookup.on_behalf_of,
        user_source=lookup.user_source,
        credentials=handlers.get_credentials(start),
        texts=collect_texts(fields) | collect_keys(fields),
        earlier_jobs=msgspec.to_builtins(lookup.earlier_jobs),
    )
    return message, start


def read_exit(lookup: Lookup, exit_info: ExitInfo) -> Answer:
    """Return the answer of a function whose process has ended."""
    result = exit_info.result
    if exit_info.overran:
        return fail("the function did not answer in time")
    if isinstance(result, Raised):
        return fail(f"{result.kind}: {result.message}")
    if not isinstance(result, Returned) or exit_info.frame_error is not None:
        return fail("the function's process ended without an answer")
    return split_answer(lookup, json.loads(bytes(result.content)))


def describe_missing_function(lookup: Lookup) -> str:
    """Return the error for a question that no registered function can answer."""
    decorator = f'scanner("{lookup.scanner}")' if lookup.scanner else f'lookup("{lookup.topic}")'
    return f"a worker of pool `{lookup.pool}` lacks the function; register it with `@worker.{decorator}`"


class LookupRunner:
    """Runs the lookups and scanners of one worker. The worker's loop calls `add` and `start_due`.

    Args:
        tenant: The tenant's name.
        pool: The worker's pool.
        handlers: The registered functions.
        keys: The worker's keyring, which must ask `find_voucher` for its vouchers.
        events: Builds and signs the answers.
        slots: How many functions run at once. Each agent and each authenticated user may run one call of each
            function beyond that, up to twice this number and four more, so that their slow lookups do not make those
            of the others late.
        clock_ms: Returns the time in ms since the epoch.
    """

    def __init__(
        self,
        tenant: str,
        pool: str,
        handlers: Handlers,
        keys: Keyring,
        events: WorkerEvents,
        slots: int,
        clock_ms: Callable[[], int],
    ) -> None:
        self._tenant, self._pool, self._handlers, self._keys, self._events = tenant, pool, handlers, keys, events
        self._slots, self._clock_ms = slots, clock_ms
        self.waiting: list[Question] = []
        self._running: dict[int, Question] = {}
        self._lock = threading.Lock()

    @property
    def is_busy(self) -> bool:
        """Whether a function is running."""
        return bool(self._running)

    def add(self, questions: Iterable[Question], gates: Mapping[str, Verifier], control: WorkerControl) -> None:
        """Queue the questions that a trusted gate has signed for this pool, and that can still be answered."""
        for question in questions:
            record, lookup = question
            if question.deadline_ms <= self._clock_ms():
                continue
            fault = find_signature_fault(record, self._tenant, gates, control.members, control.renewals_ms)
            if fault is None and (lookup.tenant, lookup.pool) == (self._tenant, self._pool):
                self.waiting.append(Question(msgspec.structs.replace(record, value=b""), lookup))
            else:
                _LOGGER.warning("ignored lookup %s, which no trusted gate has signed for this pool", lookup.lookup_id)
        self._limit_memory()

    def _limit_memory(self) -> None:
        sizes = Counter[str]()
        for question in self.waiting:
            sizes[question.lookup.agent_id] += _measure(question)
        while sizes.total() > WAITING_BYTES_MAX:
            agent_id = sizes.most_common(1)[0][0]
            index = next(index for index, one in enumerate(self.waiting) if one.lookup.agent_id == agent_id)
            sizes[agent_id] -= _measure(self.waiting.pop(index))

    def start_due(self, control: WorkerControl, publish: Callable[[list[OutputRecord]], object]) -> None:
        """Start the waiting questions for which there is a slot. ``publish`` writes records from any thread."""
        now_ms, waiting = self._clock_ms(), []
        with self._lock:
            shares = Counter(question.share for question in self._running.values())
            for question in self.waiting:
                if question.deadline_ms <= now_ms or describe_revocation(question.lookup, control):
                    continue
                slots = self._slots if shares[question.share] else 2 * self._slots + 4
                if len(self._running) >= slots or control.find_pause(*get_grant_scope(question.lookup)):
                    waiting.append(question)
                    continue
                shares[question.share] += 1
                self._running[id(question)] = question
                start_thread(f"lookup {question.lookup.job_id}", partial(self._run, question, publish))
        self.waiting = waiting

    def find_voucher(self, key_id: str) -> str:
        """Return the voucher for a key of a question that is being answered; empty if there is none."""
        with self._lock:
            questions = [*self._running.values()]
        own = (one for one in questions if key_id in _list_key_ids(one.lookup))
        return next((get_voucher(question.record.headers) for question in own), "")

    def _run(self, question: Question, publish: Callable[[list[OutputRecord]], object]) -> None:
        lookup = question.lookup
        try:
            prefetch_keys(self._keys, _list_key_ids(lookup))
            answer = self._answer(question)
            if error := answer.texts.get("error"):
                name = f"scanner `{lookup.scanner}`" if lookup.scanner else "lookup"
                summary = error.partition(":")[0]  # the message of an exception may quote a customer's record
                _LOGGER.warning("job %s: its %s has failed, so a person is asked: %s", lookup.job_id, name, summary)
            publish([self._events.build_lookup_answer(lookup, answer, question.record.headers)])
        except SluicegateError as failure:
            _LOGGER.warning("job %s: cannot answer its lookup, so a person is asked: %s", lookup.job_id, failure)
        finally:
            with self._lock:
                del self._running[id(question)]

    def _answer(self, question: Question) -> Answer:
        lookup = question.lookup
        index = self._handlers.find_function(lookup)
        if index is None:
            return fail(describe_missing_function(lookup))
        try:
            payload = open_question(lookup, self._keys)
        except BadPayload as error:
            return fail(str(error))
        time_left_sec = max(question.deadline_ms - self._clock_ms(), 1) / 1000
        message, start = plan_call(lookup, payload, self._handlers, time_left_sec)
        process = self._handlers.create_process(index, message, start, lambda _note: None)
        try:
            process.start()
            return read_exit(lookup, process.wait())
        except Exception as error:  # noqa: BLE001  # as for a handler, the slot must become free
            process.kill()
            return fail(f"the worker lost control of the function's process: {error}")


def _measure(question: Question) -> int:
    return 2_000 + len(question.lookup.payload.content)


def _list_key_ids(lookup: Lookup) -> list[str]:
    key_id = lookup.payload.key_id
    return [key_id] if lookup.scanner else [key_id, to_lookup_key_id(key_id)]
