"""A process of the crash test: a worker, or a gate whose engine is built a little differently.

``python crash_process.py KIND --instance N``; settings come from the environment, as for
`sluicegate run`. KIND is

- ``worker``: notes each run of a handler in a file, as a side effect that no transaction rolls back, returns
  what its payload says, and writes every seventh output twice, like a producer that retries;
- ``reviewer``: decides held outputs by their `review_choice` field, and samples and promotions by a hash of their ids,
  as the person named by its instance;
- ``patient``: the gate on the real engine, which sleeps inside each commit so that a kill hits it there;
- ``deadly``: the real gate, which suspends the process named in `victim_file` just before it asks for a commit;
- ``at_least_once``: the gate with outputs committed by themselves, before offsets and state;
- ``offsets_apart``: the gate with offsets committed by the consumer, before the transaction of the outputs.

The gates sleep where a crash would expose a faulty engine, and a marker file exists while they sleep.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import os
import signal
import sys
import threading
import time
import zlib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from confluent_kafka import Producer

from sluicegate.clients.desk.request import DEFAULT_DESK, Request
from sluicegate.clients.reviewer import Reviewer
from sluicegate.grants.outcomes import Finished
from sluicegate.grants.records import WorkerEvents
from sluicegate.processors.run import run_processor
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import SluicegateError
from sluicegate.schemas.events import Verdict
from sluicegate.schemas.ids import derive_id
from sluicegate.streams.contract.engine import OutputRecord
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import VERDICTS, to_kafka_name
from sluicegate.streams.kafka.client import Publisher, build_signed_headers
from sluicegate.streams.keys.folder import load_person_signer
from sluicegate.streams.process.logs import set_up_logs
from sluicegate.streams.settings import Settings
from sluicegate.worker.handler.call import BudgetExceeded, Call
from sluicegate.worker.runtime import Worker
from tests.support.crashes.crash_load import PEOPLE, build_verdict_fields

POOL: Final = "default"
CRASH_WINDOW_SEC: Final = 0.3
WORK_SEC: Final = 0.1
POLL_INTERVAL_SEC: Final = 0.2
ANSWER_SEC_MAX: Final = 5.0
"""How long a reviewer waits for the desk; then it polls again and retries what is still open."""
AT_ONCE_MAX: Final = 40
"""How many samples and promotions a reviewer decides before it looks for held outputs again, which expire."""
BUDGET: Final = "max_affected_rows"
TWICE_EVERY: Final = 7
SSN: Final = "536-90-4399"


def effects_dir(settings: Settings) -> Path:
    """Where handlers note what they did: beside the run folder, which they do not see."""
    return settings.run_dir.with_name(f"{settings.run_dir.name}-effects")


def secret_of(number: int) -> str:
    """A key that only the output of this job holds."""
    return f"ghp_a1B2c3D4e5F6g7H8i9J0k1L2m3{number:010d}"


def mark_of(number: int) -> str:
    """Return a harmless marker that only this job's output contains."""
    return f"mark-{number}-"


def get_sleep_marker_path(settings: Settings, instance: str) -> Path:
    """Return the marker file that exists while the gate sleeps in its crash window."""
    return settings.run_dir / f"resting.{instance}"


def victim_file(run_dir: Path) -> Path:
    """Holds a process id until the deadly gate has suspended that process."""
    return run_dir / "victim"


def suspend(file: Path) -> None:
    with suppress(FileNotFoundError, ValueError):
        os.kill(int(file.read_text()), signal.SIGSTOP)
        file.unlink()


class CrashWindow:
    """A sleep between two writes that must be atomic. A marker file exists meanwhile."""

    def __init__(self, file: Path) -> None:
        self._file = file

    def __call__(self) -> None:
        self._file.touch()
        time.sleep(CRASH_WINDOW_SEC)
        self._file.unlink(missing_ok=True)


def make_patient(rest: Callable[[], None]) -> None:
    """Keep the real engine, with offsets and outputs in one transaction, but call `rest` before the commit."""
    from sluicegate.streams.engines import quix_application

    class Patient(quix_application._Producer):
        def _write(self, producer: Producer) -> None:
            super()._write(producer)
            rest()

    quix_application._Producer = Patient  # type: ignore[misc]  # the test's engine replaces the real one


def make_offsets_apart(rest: CrashWindow) -> None:
    """The consumer commits what was read; what was written follows in a transaction of its own."""
    from sluicegate.streams.engines import quix_application

    class Apart(quix_application._Producer):
        def _write(self, producer: Producer) -> None:
            self._write_records(producer)
            self._app._consumer.commit(offsets=self._positions, asynchronous=False)
            rest()

    quix_application._Producer = Apart  # type: ignore[misc]  # as above


def make_at_least_once(rest: CrashWindow) -> None:
    """Outputs are committed by themselves; state and offsets come later."""
    from sluicegate.streams.engines import quix_application

    class Plain(quix_application._Producer):
        def commit_transaction(self, timeout: float | None = None) -> None:
            changes, self._changes = self._changes, []
            self.transactor.transact(self._write_records)
            rest()
            self.outputs, self._changes = [], changes
            super().commit_transaction(timeout)

    quix_application._Producer = Plain  # type: ignore[misc]  # as above


VARIANTS: Final[dict[str, Callable[[CrashWindow], None]]] = {
    "patient": make_patient,
    "at_least_once": make_at_least_once,
    "offsets_apart": make_offsets_apart,
}


def run_worker(settings: Settings, instance: str) -> int:
    """Run a worker until SIGTERM. Return 1 after an error."""
    set_up_logs("worker", instance)
    folder = effects_dir(settings)
    folder.mkdir(exist_ok=True)
    file = folder / f"{instance}.{os.getpid()}"

    def handle(call: Call) -> Any:
        effects = os.open(file, os.O_CREAT | os.O_WRONLY | os.O_APPEND, 0o600)
        os.write(effects, f"{call.job_id} {call.attempt}\n".encode())
        time.sleep(WORK_SEC)
        return build_handler_output(call)

    worker = Worker(settings, POOL, instance=instance)
    worker.handles("*", spends=(BUDGET,))(handle)
    WorkerEvents.build_output = written_again(WorkerEvents.build_output)  # type: ignore[method-assign]  # patched for the test
    signal.signal(signal.SIGTERM, lambda *_: worker.stop())
    try:
        worker.run()
    except SluicegateError as error:
        sys.stderr.write(f"{type(error).__name__}: {error}\n")
        return 1
    return 0


def build_handler_output(call: Call) -> dict[str, Any]:
    """What the handler returns, as the payload says."""
    number, kind = call.payload["number"], call.payload["returns"]
    output = {
        "number": number,
        "attempt": call.attempt,
        "mark": mark_of(number),
        "review_choice": call.payload["review_choice"],
    }
    if kind == "redact":
        return {**output, "ssn": SSN, "internal_notes": mark_of(number)}
    if kind == "hold":
        return {**output, "token": secret_of(number), "ssn": SSN}
    if kind == "breach":
        with suppress(BudgetExceeded):
            call.budget(BUDGET).spend(call.constraints[BUDGET] + 1)
    return output


def written_again(output: Any) -> Any:
    """The worker's outputs, some of which are written a second time, byte for byte."""

    def outputs(self: WorkerEvents, done: Finished, *more_args: Any) -> list[OutputRecord]:
        out, *more = output(self, done, *more_args)
        last = done.grant.job_id.rpartition("-")[2]
        again = (int(last) if last.isdigit() else zlib.crc32(last.encode())) % TWICE_EVERY == 0
        return [out, out, *more] if again else [out, *more]

    return outputs


def run_reviewer(settings: Settings, person: str) -> int:
    """Decide requests until SIGTERM. Return 1 after an error."""
    ended = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: ended.set())
    try:
        verdicts = Verdicts(settings, person)
        with Reviewer(settings, person) as reviewer:
            while not ended.wait(POLL_INTERVAL_SEC):
                requests = reviewer.requests()
                held = [request for request in requests if request.kind == "output"]
                # The two reviewers start from opposite ends, so they share the work and sometimes collide.
                for request in held[:: 1 if person == PEOPLE[0] else -1]:
                    decide(reviewer, request.request_id, json.loads(request.payload)["review_choice"])
                due = [request for request in requests if request.kind != "output" and verdicts.is_due(request)]
                for request in due[:AT_ONCE_MAX]:
                    verdicts.write(request)
    except SluicegateError as error:
        sys.stderr.write(f"{type(error).__name__}: {error}\n")
        return 1
    return 0


class Verdicts:
    """Writes one person's signed verdicts on samples and promotions, too many to wait for the desk each time."""

    def __init__(self, settings: Settings, person: str) -> None:
        self._person, self._topic = person, to_kafka_name(settings.tenant, VERDICTS)
        self._signer, self._codec = load_person_signer(settings, person), Codec(get_registry(settings.registry_url))
        self._publisher = Publisher(settings, "reviewer")
        self._written: dict[str, float] = {}

    def is_due(self, request: Request) -> bool:
        """Return whether to decide it now. Each person takes half of the requests, and anyone takes an old one.

        A verdict that has had no effect for `ANSWER_SEC_MAX` is written again.
        """
        share = PEOPLE[int(hashlib.sha256(request.request_id.encode()).hexdigest(), 16) % len(PEOPLE)]
        old = time.time_ns() // 1_000_000 - request.created_at_ms > ANSWER_SEC_MAX * 1_000
        reply = self._written.get(request.request_id)
        return (share == self._person or old) and (reply is None or time.monotonic() - reply > ANSWER_SEC_MAX)

    def write(self, request: Request) -> None:
        """Publish the predetermined verdict for the request."""
        now_ms = time.time_ns() // 1_000_000
        verdict = Verdict(
            verdict_id=derive_id("verdict", request.request_id, self._person, now_ms),
            request_id=request.request_id,
            desk=DEFAULT_DESK,
            approver_id=self._person,
            policy_snapshot=request.policy_snapshot,
            job_hash=request.job_hash,
            decision_ts_ms=now_ms,
            **build_verdict_fields(request.kind, request.request_id, request.job_id),
        )
        key, value = DEFAULT_DESK.encode(), self._codec.encode(verdict)
        headers = build_signed_headers(self._signer, self._topic, verdict, verdict.verdict_id, now_ms, key, value)
        self._publisher.publish(VERDICTS, key, value, headers)
        self._written[request.request_id] = time.monotonic()


def decide(reviewer: Reviewer, request_id: str, review_choice: str) -> None:
    """Decide a held output as `review_choice` says. Do nothing if it is meant to expire."""
    if review_choice == "destroy":
        reviewer.destroy(request_id, "it must not leave", ANSWER_SEC_MAX)
    elif review_choice != "expire":
        reviewer.release(request_id, redacted=review_choice == "release_redacted", timeout_sec=ANSWER_SEC_MAX)


def main() -> None:
    """Run the process that was asked for; it ends with its exit code."""
    parser = argparse.ArgumentParser()
    parser.add_argument("kind", choices=("worker", "reviewer", "deadly", *VARIANTS))
    parser.add_argument("--instance", required=True)
    options = parser.parse_args()
    settings = Settings()
    if options.kind == "worker":
        sys.exit(run_worker(settings, options.instance))
    if options.kind == "reviewer":
        sys.exit(run_reviewer(settings, options.instance))
    if options.kind == "deadly":
        make_patient(lambda: suspend(victim_file(settings.run_dir)))
    else:
        VARIANTS[options.kind](CrashWindow(get_sleep_marker_path(settings, options.instance)))
    sys.exit(run_processor("gate", settings, options.instance))


if __name__ == "__main__":
    main()
