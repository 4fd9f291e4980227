"""Build the Kafka records with which a worker or the agent API reports about a grant and its attempt.

`Output` goes to `job.outputs`, an answer for the gate to `job.intents`, and all other events to `job.starts`.
Some typical sequences:

    the job succeeds              Started, Progressed (a heartbeat), ..., Output
    the handler raises an error   Started, Output (with the error), Ended
    the handler runs too long     Started, Breached, Ended
    the job never starts          Lapsed or GrantRefused

This module only builds the records. The caller writes them.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

import msgspec

from sluicegate.grants.lookups import Answer
from sluicegate.grants.outcomes import (
    ERROR_CHARS_MAX,
    Breach,
    Finished,
    StopResponse,
)
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import KeyErased, SealingError, Unavailable
from sluicegate.schemas.events import (
    BY_APPLICATION,
    BY_WORKER,
    Breached,
    Ended,
    EndKind,
    Event,
    Grant,
    GrantRefused,
    Lapsed,
    Lookup,
    LookupAnswer,
    Output,
    Progressed,
    Started,
    StopAnswered,
)
from sluicegate.schemas.ids import AGENT_POOL, derive_id
from sluicegate.schemas.key_ids import to_lookup_key_id, to_unreviewed_key_id
from sluicegate.schemas.payload import SALT_BYTES, hash_payload
from sluicegate.schemas.sealing import Keyring, NoKeyring, to_output_event_id
from sluicegate.streams.contract.engine import Headers, OutputRecord, Record
from sluicegate.streams.contract.topics import DEFAULT_TENANT, INTENTS, OUTPUTS, STARTS, to_kafka_name
from sluicegate.streams.kafka.client import build_event_headers, build_signed_headers
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.keys.request import KeyRefused


class WorkerEvents:
    """Builds the records that a worker writes, keyed by agent id. They are signed after `set_signer`.

    The hash of an output includes its salt, so that nobody can guess a short output from the log. A worker encrypts the
    output with a key that the agent cannot get.
    """

    def __init__(self, codec: Codec, worker_id: str, keys: Keyring | None = None, tenant: str = DEFAULT_TENANT) -> None:
        self._codec, self._worker_id, self._tenant = codec, worker_id, tenant
        self._signing: tuple[Signer, Callable[[], int]] | None = None
        self._keys: Keyring = NoKeyring() if keys is None else keys

    def set_signer(self, signer: Signer, clock_ms: Callable[[], int]) -> None:
        """Sign all records from now on. The steps ignore unsigned reports from workers."""
        self._signing = signer, clock_ms

    def _build_record(self, topic: str, key: str, event: Event, record_id: str, extra: Headers = ()) -> OutputRecord:
        source = f"worker/{self._worker_id}"
        value = self._codec.encode(event)
        key_bytes = key.encode()
        if self._signing is None:
            return OutputRecord(topic, key_bytes, value, build_event_headers(event, source, record_id, extra))
        signer, clock_ms = self._signing
        kafka_topic = to_kafka_name(self._tenant, topic)
        headers = build_signed_headers(
            signer, kafka_topic, event, record_id, clock_ms(), key_bytes, value, extra, source
        )
        return OutputRecord(topic, key_bytes, value, headers)

    def _build_attempt_record(
        self, topic: str, grant: Grant, kind: Callable[..., Event], record_id: str, headers: Headers, **fields: Any
    ) -> OutputRecord:
        """Build a record with an event of type ``kind`` about the attempt."""
        event = kind(
            job_id=grant.job_id,
            agent_id=grant.agent_id,
            grant_id=grant.grant_id,
            attempt=grant.attempt,
            worker_id=self._worker_id,
            **fields,
        )
        trace_headers = tuple(pair for pair in headers if pair[0] == "traceparent")
        return self._build_record(topic, grant.agent_id, event, record_id, trace_headers)

    def build_started(self, grant: Grant, headers: Headers) -> OutputRecord:
        """Build the record by which the worker takes a grant. `judge_grant` has verified the job's hash."""
        return self._build_attempt_record(
            STARTS,
            grant,
            Started,
            derive_id("started", grant.grant_id),
            headers,
            pool=grant.pool,
            job_hash=grant.job_hash,
            granted_seq=grant.granted_seq,
            plan_hash=grant.plan_hash,
        )

    def build_lapsed(self, grant: Grant, headers: Headers) -> OutputRecord:
        """Build the record for a grant that the worker saw after its start-by time."""
        fields = {"granted_seq": grant.granted_seq, "start_by_ms": grant.start_by_ms}
        return self._build_attempt_record(STARTS, grant, Lapsed, derive_id("lapsed", grant.grant_id), headers, **fields)

    def build_refused(self, grant: Grant, code: str, message: str, record: Record) -> OutputRecord:
        """Build the record that refuses the grant in ``record``."""
        # The same grant may be refused in two records, so the id includes the offset.
        record_id = derive_id("grant_refused", grant.grant_id, record.topic, record.partition, record.offset)
        fields = {"granted_seq": grant.granted_seq, "code": code, "message": message}
        return self._build_attempt_record(STARTS, grant, GrantRefused, record_id, record.headers, **fields)

    def build_unreadable(self, record: Record) -> OutputRecord:
        """Build the refusal of a record that is not a grant. The agent is unknown, so the worker id is the key.

        The refusal is written as an event, because a line in the worker's log file would not count as evidence.
        """
        source = f"worker/{self._worker_id}"
        position = f"{record.topic}/{record.partition}/{record.offset}"
        event = GrantRefused(
            job_id=record.key.decode("utf-8", errors="replace"),
            agent_id=source,
            grant_id="",
            attempt=0,
            worker_id=self._worker_id,
            granted_seq=0,
            code="grant_unreadable",
            message=f"the record at {position} is not a grant that this version can read; it was skipped",
        )
        record_id = derive_id("grant_refused", "", record.topic, record.partition, record.offset)
        return self._build_record(STARTS, source, event, record_id)

    def build_progressed(self, grant: Grant, number: int, note: str | None, headers: Headers) -> OutputRecord:
        """Build a heartbeat. The handler's note is encrypted, or left out if the job's key is unavailable."""
        record_id = derive_id("progressed", grant.grant_id, number)
        sealed = None
        if note is not None:
            with suppress(SealingError, Unavailable):
                sealed = self._keys.seal(note.encode(errors="replace"), os.urandom(SALT_BYTES), grant.payload.key_id)
        return self._build_attempt_record(STARTS, grant, Progressed, record_id, headers, note=sealed)

    def build_ended(self, grant: Grant, outcome: EndKind, detail: str | None, headers: Headers) -> OutputRecord:
        """Build the record that ends the attempt."""
        fields = {"outcome": outcome, "detail": detail}
        return self._build_attempt_record(STARTS, grant, Ended, derive_id("ended", grant.grant_id), headers, **fields)

    def build_breached(self, grant: Grant, number: int, breach: Breach, headers: Headers) -> OutputRecord:
        """Build the record for a constraint that the handler violated or tried to."""
        detail = breach.detail[:ERROR_CHARS_MAX]
        record_id = derive_id("breached", grant.grant_id, number)
        fields = {"constraint": breach.constraint, "detail": detail, "prevented": breach.prevented}
        return self._build_attempt_record(STARTS, grant, Breached, record_id, headers, **fields)

    def _get_output_key_id(self, grant: Grant) -> str:
        """Return the id of the key with which the output of an attempt is encrypted. Raises SealingError."""
        if grant.pool == AGENT_POOL:  # an agent has seen the output of a job that it ran
            return grant.payload.key_id
        return to_unreviewed_key_id(grant.payload.key_id)

    def list_key_ids(self, grant: Grant) -> list[str]:
        """Return the ids of the keys that an attempt needs. A grant with a malformed key id needs none."""
        try:
            of_lookup = [] if grant.looked_up is None else [grant.looked_up.key_id]
            return [grant.payload.key_id, self._get_output_key_id(grant), *of_lookup]
        except SealingError:
            return []

    def build_output(
        self, result: Finished, headers: Headers, broken: Iterable[str] = (), salt: bytes | None = None
    ) -> list[OutputRecord]:
        """Build the records that end an attempt. Raises Unavailable while the encryption key cannot be fetched.

        A successful attempt needs only its encrypted `Output`. If the attempt failed or was stopped, an `Ended` record
        follows. If the handler overran, or a worker can no longer encrypt the output, there is only `Ended`.

        ``broken`` names the constraints that the handler violated or tried to violate. The output repeats them because
        review may read the output before the `Breached` events. ``salt`` has 16 secret bytes, and is random by default.
        """
        if result.overran:
            return [self.build_ended(result.grant, result.outcome, result.detail, headers)]
        grant, salt = result.grant, salt or os.urandom(SALT_BYTES)
        try:
            sealed = self._keys.seal(
                result.content, salt, self._get_output_key_id(grant), to_output_event_id(grant.grant_id)
            )
        except KeyRefused as error:  # the refusal concerns this worker, not the output
            raise Unavailable(str(error)) from None
        except SealingError as error:
            if grant.pool != AGENT_POOL or not isinstance(error, KeyErased):
                detail = f"the output is lost because it cannot be encrypted: {error}"
                return [self.build_ended(grant, "failed", detail, headers)]
            # The agent ran this job itself, and a missing report would count against the agent. So send an empty
            # output. Review will see that the output's key is erased.
            sealed = msgspec.structs.replace(grant.payload, content=b"")
            result = msgspec.structs.replace(result, content=b"")
        output = self._build_attempt_record(
            OUTPUTS,
            grant,
            Output,
            derive_id("output", grant.grant_id),
            headers,
            succeeded=result.succeeded,
            interrupted=result.interrupted or result.stopped,
            output=sealed,
            output_hash=hash_payload(result.content, salt),
            output_size_bytes=len(result.content),
            breached=list(broken),
            api_review=result.api_review,
            agent_has_copy=result.agent_has_copy,
            parts=list(result.parts),
        )
        if result.succeeded:
            return [output]
        return [output, self.build_ended(grant, result.outcome, result.detail, headers)]

    def build_stop_answered(self, grant: Grant, response: StopResponse, headers: Headers) -> OutputRecord:
        """Build the record that says what happened to the attempt after a stop command."""
        record_id = derive_id("stop", grant.grant_id, response.command_id)
        fields = {"command_id": response.command_id, "answer": response.answer, "detail": response.detail}
        return self._build_attempt_record(STARTS, grant, StopAnswered, record_id, headers, **fields)

    def build_lookup_answer(self, lookup: Lookup, answer: Answer, headers: Headers = ()) -> OutputRecord:
        """Build the record that answers the gate's question. Raises as `Keyring.seal`."""
        texts = None
        if not lookup.scanner and (content := answer.encode_texts()):
            # An application knows its own answer, and the agent API has only the keys that its agent may have.
            key_id = lookup.payload.key_id if lookup.pool == AGENT_POOL else to_lookup_key_id(lookup.payload.key_id)
            texts = self._keys.seal(content, os.urandom(SALT_BYTES), key_id, lookup.lookup_id)
        source = BY_APPLICATION if lookup.pool == AGENT_POOL else BY_WORKER
        event = LookupAnswer(
            lookup_id=lookup.lookup_id,
            job_id=lookup.job_id,
            agent_id=lookup.agent_id,
            job_hash=lookup.job_hash,
            worker_id=self._worker_id,
            has_failed=answer.has_failed,
            facts=[msgspec.structs.replace(fact, source=source) for fact in answer.facts],
            texts=texts,
            findings=[*answer.findings],
        )
        trace_headers = tuple(pair for pair in headers if pair[0] == "traceparent")
        topic = STARTS if lookup.output_hash else INTENTS  # output review reads the one, and the gate the other
        return self._build_record(topic, lookup.agent_id, event, derive_id("answer", lookup.lookup_id), trace_headers)
