"""The client for reviewers: list open requests, read them, and approve or deny them.

    with Reviewer(settings, "ken") as reviewer:
        request = reviewer.show(request_id)       # decrypts the texts, and records that Ken received them
        answer = reviewer.approve(request_id)     # signs a verdict, and waits for the desk's answer

A verdict names the hash of the job and the policy snapshot of its request, so it cannot count for different content. It
also says whether the reviewer was shown the whole request. The desk, not this client, decides whether the verdict
counts. Claims, breaks and the other actions are in `desk_actions.py`.
"""

from __future__ import annotations

import asyncio
import functools
import json
import os
import threading
from collections.abc import Callable, Coroutine, Iterable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Concatenate, Final, ParamSpec, Self, TypeVar

import rfc8785
from msgspec.structs import replace

from sluicegate.clients.desk.permits import complete_permit
from sluicegate.clients.desk.request import DEFAULT_DESK, Request, VerdictAnswer, decrypt_text, withhold
from sluicegate.clients.desk.trace import to_safe_trace
from sluicegate.clients.desk.view import DeskView
from sluicegate.clients.desk_actions import WAIT_SEC, DeskActions
from sluicegate.clients.signing import AsyncClient
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.schemas.events import Correction, FindingKind, Permit, Severity, Verdict, VerdictKind, Viewed
from sluicegate.schemas.ids import derive_id
from sluicegate.schemas.paths import write_edits
from sluicegate.schemas.payload import NONE, SALT_BYTES, edit_payload, hash_payload
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.schemas.strict_json import to_json_bytes
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys.client import KeyClient, create_key_client
from sluicegate.streams.keys.folder import load_person_signer
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.keys.keyrings import ServiceKeyring
from sluicegate.streams.keys.request import ReadableGrounds, split_into_batches
from sluicegate.streams.keys.titles import create_title_reader
from sluicegate.streams.keys.traces import RESPONSE_BYTES_MAX, Trace
from sluicegate.text.safe_text import escape_text

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

KEYRINGS_MAX: Final = 1_000
"""How many keyrings, one per request, a client caches."""
BATCH_MAX: Final = 100
"""The most requests that can be decided in one call."""


class Reviewer(DeskActions):
    """The client of one reviewer. Thread-safe. Call `close` at the end, or use it in a `with` block.

    A refusal by the desk is an answer, not an exception: check `status` of the `VerdictAnswer`.

    Args:
        settings: Where Kafka and the keys are.
        person_id: The reviewer's id in the policy.
        desk: The name of the desk; a tenant has one.
        user: The Kafka login.
        signer: Signs for the person; by default their key on this machine.
        view: A view of the desk to share between reviewers; by default the client opens its own.
        payload_fault: Validates a topic's payload against the active policy, which clients do not read themselves.
            With it, an edit that breaks the topic's schema is refused before it is sent; without it, the gate denies
            the job.

    Raises:
        BadInput: This machine has no key for the person.
        NotPermitted: The login may not read requests.
        LoginRefused: Kafka refuses the login.
        Unavailable: Kafka does not answer.

    Example:
        ```python
        with Reviewer(Settings(), "ken") as reviewer:
            for request in reviewer.requests():
                print(reviewer.approve(request.request_id, "tests are green").status)
        ```
    """

    def __init__(
        self,
        settings: Settings,
        person_id: str,
        *,
        desk: str = DEFAULT_DESK,
        user: str = "reviewer",
        signer: Signer | None = None,
        view: DeskView | None = None,
        payload_fault: Callable[[str, Any], str | None] | None = None,
    ) -> None:
        signer = signer or load_person_signer(settings, person_id)
        desk_view = view or DeskView(
            settings, desk=desk, user=user, titles=create_title_reader(settings, lambda: signer), history=False
        )
        super().__init__(desk_view, person_id, signer)
        self.desk = self.desk_view.desk
        """The name of the desk."""
        self._owns_view = view is None
        self._payload_fault = payload_fault
        self._settings = settings
        self._keyrings: dict[str, Keyring] = {}
        self._key_client: KeyClient | None = None
        """All keyrings share it. With a client for each, every request that was read would keep a socket open."""
        self._lock = threading.Lock()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections, unless the view is shared."""
        if self._key_client is not None:
            self._key_client.close()
        if self._owns_view:
            self.desk_view.close()

    def requests(self, queue: str | None = None, *, texts: bool = True) -> list[Request]:
        """List the open requests, oldest first.

        Args:
            queue: List only the requests in this queue.
            texts: Whether to decrypt their texts; the log records that you got them. If false, only titles are
                decrypted, which is faster.

        Returns:
            The requests, oldest first. Those that you may not read are left out, unless `texts` is false.

        Raises:
            Unavailable: Kafka does not answer.
        """
        self.desk_view.refresh()
        views = self.desk_view.requests(queue, reader=self.person_id)
        return [request for request in self.with_texts(views) if not request.is_withheld] if texts else views

    def with_texts(self, views: Iterable[Request]) -> list[Request]:
        """Return these requests with their decrypted texts. Your access to them is logged.

        Args:
            views: Requests that were listed without texts.

        Returns:
            The same requests with their texts. Those that you may not read have `is_withheld` instead.

        Raises:
            Unavailable: Kafka does not answer.
        """
        listed = list(views)
        withheld_ids = self._find_withheld_ids([view.request_id for view in listed])
        requests = [
            withhold(view)
            if view.request_id in withheld_ids
            else self.desk_view.find(view.request_id, self.keys, reader=self.person_id)
            for view in listed
        ]
        return [self._record_look(request) for request in requests if request is not None]

    def _find_withheld_ids(self, request_ids: list[str]) -> set[str]:
        """Ask about many requests at once, because the key service reads the log to its end before each refusal."""
        withheld_ids: set[str] = set()
        if len(request_ids) > 1 and self._settings.sealing != NONE:
            with suppress(SluicegateError):  # each request then says why it cannot be shown
                for batch in split_into_batches(request_ids):
                    readable = self._get_key_client().request(ReadableGrounds, verb="readable", grounds=batch)
                    withheld_ids |= set(batch).difference(readable.grounds)
        return withheld_ids

    def _get_key_client(self) -> KeyClient:
        with self._lock:
            self._key_client = self._key_client or create_key_client(self._settings, self._signer)
            return self._key_client

    def show(self, request_id: str, *, texts: bool = True) -> Request:
        """Return one request, open or closed.

        Args:
            request_id: The id of the request.
            texts: Whether to decrypt its texts; the log records that you got them.

        Returns:
            The request. If you may not read it, it has `is_withheld` in place of its texts.

        Raises:
            BadInput: There is no request with this id.
            Unavailable: Kafka does not answer.
        """
        self.desk_view.refresh()
        request = self._get_request(request_id, texts=texts)
        return self._record_look(request) if texts else request

    def trace(self, request_id: str, *, before: str = "") -> Trace:
        """Return the calls that led to a request, with their arguments and reviewed results. Your access is logged.

        Args:
            request_id: The id of the request.
            before: The field `older` of an earlier answer, to get the calls before that answer.

        Returns:
            The latest 20 calls, oldest first. A call that you may not read has an `omission` in place of its content.

        Raises:
            SealingError: There is no such request, or you may not read it.
            BadInput: `before` is not from a trace.
            Unavailable: The key service does not answer, or is still reading the log.
        """
        return self._fetch_trace(request_id=request_id, before=before)

    def job_trace(self, agent_id: str, job_id: str, submission_seq: int, *, before: str = "") -> Trace:
        """Return a job itself and the calls before it. You must be an auditor, or may read a request about the job.

        Args:
            agent_id: The job's agent.
            job_id: The job's id.
            submission_seq: The field of this name in the job's events.
            before: As for `trace`.

        Returns:
            The latest 20 calls, oldest first. Without `before`, the job is the last one.

        Raises:
            SealingError: You may not read the job.
            BadInput: The job is older than 30 days, or has not been judged.
            Unavailable: The key service does not answer, or is still reading the log.
        """
        return self._fetch_trace(job=(agent_id, job_id, submission_seq), before=before)

    def _fetch_trace(self, **question: Any) -> Trace:
        return to_safe_trace(self._get_key_client().request(Trace, RESPONSE_BYTES_MAX, verb="trace", **question))

    def _record_look(self, request: Request) -> Request:
        if not request.is_withheld:
            self.record_access(request.request_id, whole=request.whole, once=True)
        return request

    def _get_request(self, request_id: str, *, texts: bool = True) -> Request:
        keys = self.keys if texts else None
        request = self.desk_view.find(request_id, keys, reader=self.person_id)
        request = request or self.desk_view.get_view_for(request_id).find(request_id, keys, reader=self.person_id)
        if request is None:
            raise BadInput(f"no request `{request_id}` at desk `{self.desk}`; see `sluicegate approvals list`")
        return request

    def approve(
        self,
        request_id: str,
        reason: str | None = None,
        constraints: Mapping[str, Any] | None = None,
        timeout_sec: float = WAIT_SEC,
        edits: Mapping[str, Any] | None = None,
        *,
        permit: Permit | None = None,
        choice: str | None = None,
        shown_whole: bool | None = None,
        summary_only: bool = False,
        in_chat: bool = False,
        ticket: str | None = None,
    ) -> VerdictAnswer:
        """Approve a request.

        The verdict says `shown_whole` if you were given all texts before: by `show`, `requests`, the web UI or the
        shell. The desk refuses the approval if a text cannot be decrypted.

        Args:
            request_id: The id of the request.
            reason: Why; the log keeps it.
            constraints: Limits that are tighter than those of the request.
            timeout_sec: How many seconds to wait for the desk's answer.
            edits: Maps payload paths from `Request.editable` to new values. The edited payload is approved.
            permit: Lets later calls run without approval. It lists numbers of `Request.offered_scopes`, and must stay
                within the limits of `Request.permit`. Without numbers it covers the same call with the same arguments.
                Pass `Request.conversation_permit` to cover the rest of the job's conversation.
            choice: The path that a workflow takes, if its step offers some.
            shown_whole: False if the person did not see everything; the desk then refuses the approval.
            summary_only: Set it if your program fetched the texts but showed a summary.
            in_chat: Set it if the person decided in a chat. The policy's `chat_tier_max` then applies.
            ticket: For a ticket system: the id of the ticket in which the person decided.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            BadInput: There is no request with this id, or an edit or the permit is invalid.
            Unavailable: Kafka does not answer.
        """
        return self._decide(
            request_id,
            "approve",
            reason,
            timeout_sec,
            constraints=constraints,
            edits=edits,
            permit=permit,
            choice=choice,
            shown_whole=shown_whole,
            summary_only=summary_only,
            in_chat=in_chat,
            ticket=ticket,
        )

    def release(
        self, request_id: str, reason: str | None = None, *, redacted: bool, timeout_sec: float = WAIT_SEC
    ) -> VerdictAnswer:
        """Release a held output to the agent.

        Args:
            request_id: The id of the request.
            reason: Why; the log keeps it.
            redacted: True to release it masked, as the request shows it; False to release all of it.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            BadInput: There is no request with this id.
            Unavailable: Kafka does not answer.
        """
        choice = "release_redacted" if redacted else "release"
        return self._decide(request_id, "approve", reason, timeout_sec, choice=choice)

    def destroy(self, request_id: str, reason: str, timeout_sec: float = WAIT_SEC) -> VerdictAnswer:
        """Destroy a held output: the agent never gets it.

        Args:
            request_id: The id of the request.
            reason: Why; the agent sees it.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            BadInput: The reason is empty, or there is no request with this id.
            Unavailable: Kafka does not answer.
        """
        if not reason.strip():
            raise BadInput("to destroy an output, give a reason; the agent sees it")
        return self._decide(request_id, "deny", reason, timeout_sec, choice="destroy")

    def submit_finding(
        self,
        request_id: str,
        finding: FindingKind,
        note: str | None = None,
        *,
        error_class: str | None = None,
        severity: Severity | None = None,
        timeout_sec: float = WAIT_SEC,
    ) -> VerdictAnswer:
        """Review a finished job that was sampled.

        Args:
            request_id: The id of the request.
            finding: `correct`, `wrong` or `harmful`. The last two need a note, a class and a severity.
            note: What you found.
            error_class: The kind of error.
            severity: How bad it is.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            BadInput: There is no request with this id.
            Unavailable: Kafka does not answer.
        """
        verdict_kind: VerdictKind = "approve" if finding == "correct" else "deny"
        return self._decide(
            request_id, verdict_kind, note, timeout_sec, choice=finding, error_class=error_class, severity=severity
        )

    def correct_finding(
        self,
        request_id: str,
        finding: FindingKind,
        reason: str,
        *,
        error_class: str | None = None,
        severity: Severity | None = None,
        timeout_sec: float = WAIT_SEC,
    ) -> VerdictAnswer:
        """Replace a mistaken finding from the last 30 days.

        Args:
            request_id: The id of the audit's request.
            finding: `correct`, `wrong` or `harmful`. The last two need a class and a severity.
            reason: Why the earlier finding is mistaken.
            error_class: The kind of error.
            severity: How bad it is.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The desk's answer; check its `status`. If `still_needed` is not empty, the correction favours the agent, and
            applies only when a second person has sent it too.

        Raises:
            BadInput: There is no request with this id.
            Unavailable: Kafka does not answer.
        """
        at_ms = now_ms()
        correction = Correction(
            correction_id=derive_id("correction", request_id, self.person_id, at_ms, finding),
            request_id=request_id,
            desk=self.desk,
            revision_number=self.show(request_id, texts=False).revision_number + 1,
            finding=finding,
            error_class=error_class,
            severity=severity,
            reason=reason,
        )
        return self._send(correction, correction.correction_id, request_id, at_ms, timeout_sec)

    def view(self, request_id: str, timeout_sec: float = WAIT_SEC) -> str:
        """Return the unmasked text of a held output. Your access is logged.

        Args:
            request_id: The id of the request.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The output as safe text.

        Raises:
            BadInput: Nothing is masked, or the desk refuses.
            Unavailable: The desk or the key service does not answer.
            KeyErased: The job's key was erased.
        """
        at_ms = now_ms()
        self.show(request_id, texts=False)
        viewed = Viewed(
            view_id=derive_id("view", request_id, self.person_id, at_ms),
            request_id=request_id,
            desk=self.desk,
            approver_id=self.person_id,
        )
        raw = self.desk_view.get_view_for(request_id).get_raw_output(request_id)
        if raw is None:
            raise BadInput(f"nothing in request `{request_id}` is masked; `show` returns all of it")
        answer = self._send(viewed, viewed.view_id, request_id, at_ms, timeout_sec)
        if answer.status == "unanswered":
            raise Unavailable(answer.message or "the desk did not answer")
        if answer.status == "refused":
            raise BadInput(f"the desk refused ({answer.code}): {answer.message}")
        return decrypt_text(raw, self.keys(request_id))

    def deny(
        self,
        request_id: str,
        reason: str,
        timeout_sec: float = WAIT_SEC,
        *,
        in_chat: bool = False,
        ticket: str | None = None,
    ) -> VerdictAnswer:
        """Deny a request.

        Args:
            request_id: The id of the request.
            reason: Why; the agent sees it.
            timeout_sec: How many seconds to wait for the desk's answer.
            in_chat: As for `approve`.
            ticket: As for `approve`.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            BadInput: The reason is empty, or there is no request with this id.
            Unavailable: Kafka does not answer.
        """
        _require_denial_reason(reason)
        return self._decide(request_id, "deny", reason, timeout_sec, in_chat=in_chat, ticket=ticket)

    def deny_many(self, request_ids: Iterable[str], reason: str, timeout_sec: float = WAIT_SEC) -> list[VerdictAnswer]:
        """Deny several requests for the same reason.

        Args:
            request_ids: The ids of 1 to 100 requests.
            reason: Why; the agents see it.
            timeout_sec: How many seconds to wait for all answers.

        Returns:
            The desk's answer for each, in the same order.

        Raises:
            BadInput: The reason is empty, an id is unknown, or there are too many. Nothing was sent.
            Unavailable: Kafka does not answer.
        """
        _require_denial_reason(reason)
        return self._decide_many("deny", self._load_batch(request_ids), reason, timeout_sec)

    def approve_many(
        self, request_ids: Iterable[str], reason: str, timeout_sec: float = WAIT_SEC, *, summary_only: bool = False
    ) -> list[VerdictAnswer]:
        """Approve several requests of one kind. `shown_whole` is set for each verdict separately; see `approve`.

        Args:
            request_ids: The ids of 1 to 100 requests.
            reason: Why; the log keeps it.
            timeout_sec: How many seconds to wait for all answers.
            summary_only: Set it if your program fetched the texts but showed a summary.

        Returns:
            The desk's answer for each, in the same order.

        Raises:
            BadInput: Their topics or rules differ, or one is high-risk or unknown. Nothing was sent.
            Unavailable: Kafka does not answer.
        """
        requests = self._load_batch(request_ids)
        if len({(request.kind, request.topic, request.rules) for request in requests}) > 1:
            raise BadInput("these requests have different topics or rules; approve them one by one")
        high_risk_id = next((request.request_id for request in requests if request.tier == "high"), None)
        if high_risk_id is not None:
            raise BadInput(f"request `{high_risk_id}` is high-risk; approve it on its own")
        return self._decide_many("approve", requests, reason, timeout_sec, summary_only)

    def _load_batch(self, request_ids: Iterable[str]) -> list[Request]:
        unique_ids = list(dict.fromkeys(request_ids))
        if not 0 < len(unique_ids) <= BATCH_MAX:
            raise BadInput(f"choose 1 to {BATCH_MAX} requests, not {len(unique_ids)}")
        self.desk_view.refresh()
        return [self._get_request(request_id) for request_id in unique_ids]

    def _decide_many(
        self,
        verdict_kind: VerdictKind,
        requests: list[Request],
        reason: str,
        timeout_sec: float,
        summary_only: bool = True,
    ) -> list[VerdictAnswer]:
        at_ms = now_ms()
        batch_id = derive_id("batch", self.person_id, at_ms, *[request.request_id for request in requests])
        verdicts = [self._build_verdict(request, verdict_kind, reason, at_ms) for request in requests]
        for verdict in verdicts:
            verdict.batch_id = batch_id
            if verdict.shown_whole and summary_only:
                verdict.shown_whole = None
        positions = [self.desk_view.send(self._signer, verdict, verdict.verdict_id, at_ms) for verdict in verdicts]
        until_ms = now_ms() + int(timeout_sec * 1000)
        answers = []
        for position, verdict in zip(positions, verdicts, strict=True):
            remaining_sec = max(0.0, (until_ms - now_ms()) / 1000)
            answers.append(self._await_answer(position, verdict.verdict_id, verdict.request_id, remaining_sec))
        return [self._explain_probe(answer) for answer in answers]

    def _explain_probe(self, answer: VerdictAnswer) -> VerdictAnswer:
        """Add what was wrong to the result of a probe. The verdict has counted, so a failure here raises no error."""
        if answer.probe is None:
            return answer
        try:
            self.record_access(answer.request_id, once=True)  # the explanation quotes the payload
            why = (self._get_request(answer.request_id).probe or answer.probe).why
        except SluicegateError as error:
            why = f"(cannot be shown: {escape_text(str(error))})"
        return replace(answer, probe=replace(answer.probe, why=why))

    def _decide(
        self,
        request_id: str,
        verdict_kind: VerdictKind,
        reason: str | None,
        timeout_sec: float,
        *,
        constraints: Mapping[str, Any] | None = None,
        choice: str | None = None,
        edits: Mapping[str, Any] | None = None,
        permit: Permit | None = None,
        shown_whole: bool | None = None,
        summary_only: bool = False,
        in_chat: bool = False,
        ticket: str | None = None,
        error_class: str | None = None,
        severity: Severity | None = None,
    ) -> VerdictAnswer:
        at_ms = now_ms()  # the time of the call, before anything else takes time
        self.desk_view.refresh()
        request = self._get_request(request_id, texts=verdict_kind == "approve")
        if edits and request.whole:
            check_edits(request.topic, json.loads(request.payload), edits, self._payload_fault)
        verdict = self._build_verdict(request, verdict_kind, reason, at_ms)
        verdict.constraints = rfc8785.dumps(dict(constraints or {})).decode()
        verdict.choice, verdict.in_chat, verdict.ticket = choice, in_chat, ticket
        if permit is not None:
            wide = request.conversation_permit
            maximum = wide if wide and permit.conversation_only and permit.scopes == wide.scopes else request.permit
            verdict.permit = complete_permit(permit, maximum, request.offered_scopes)
        verdict.error_class, verdict.severity = error_class, severity
        if edits and not request.is_withheld:  # otherwise the desk refuses the verdict, and says why
            self._add_edits(verdict, edits)
        if shown_whole is False:
            verdict.shown_whole = False
        elif verdict.shown_whole and summary_only:
            verdict.shown_whole = None
        return self._explain_probe(self._send(verdict, verdict.verdict_id, request_id, at_ms, timeout_sec))

    def _build_verdict(self, request: Request, verdict_kind: VerdictKind, reason: str | None, at_ms: int) -> Verdict:
        """Build a verdict that names the policy snapshot and the payload that the reviewer saw."""
        return Verdict(
            verdict_id=derive_id("verdict", request.request_id, self.person_id, at_ms, verdict_kind),
            request_id=request.request_id,
            desk=self.desk,
            verdict=verdict_kind,
            approver_id=self.person_id,
            policy_snapshot=request.policy_snapshot,
            job_hash=request.job_hash,
            decision_ts_ms=at_ms,
            reason=reason,
            shown_whole=self._was_shown_whole(request) if verdict_kind == "approve" else None,
        )

    def _was_shown_whole(self, request: Request) -> bool | None:
        """Return the `shown_whole` of an approval, which has three values.

        It is False if a text cannot be decrypted, True if the reviewer is on record as having received all texts, and
        None otherwise.
        """
        if not request.whole:
            return False
        in_journal = any(look.whole and look.person == self.person_id for look in request.looks)
        return True if in_journal or (request.request_id, True) in self._recorded_looks else None

    def keys(self, request_id: str) -> Keyring:
        """Return the keyring for a request's texts. Call `record_access` before you show what you decrypt with it."""
        if self._settings.sealing == NONE:
            return NoKeyring()
        client = self._get_key_client()
        with self._lock:
            if request_id not in self._keyrings:
                while len(self._keyrings) >= KEYRINGS_MAX:
                    del self._keyrings[next(iter(self._keyrings))]
                self._keyrings[request_id] = ServiceKeyring(client, request_id=request_id, records_looks=True)
            return self._keyrings[request_id]

    def _add_edits(self, verdict: Verdict, edits: Mapping[str, Any]) -> None:
        """Add the encrypted edits to a verdict, together with the hash of the edited payload.

        The hash lets somebody without the keys check which payload the reviewer approved.
        """
        keys, values = self.keys(verdict.request_id), to_json_bytes(dict(edits))
        payload = self.desk_view.get_view_for(verdict.request_id).get_payload(verdict.request_id)
        verdict.edits = keys.seal(values, os.urandom(SALT_BYTES), "" if payload is None else payload.key_id)
        verdict.edited = sorted(edits)
        if payload is not None:
            edited = edit_payload(*keys.open(payload), json.loads(values), verdict.request_id)
            verdict.edited_sha256 = None if isinstance(edited, str) else hash_payload(*edited)


def check_edits(
    topic: str, payload: Any, edits: Mapping[str, Any], payload_fault: Callable[[str, Any], str | None] | None = None
) -> None:
    """Apply edits to a payload, and raise BadInput if the job would fail with them. The gate checks the same later."""
    fault = write_edits(payload, edits)
    if fault is not None:
        raise BadInput(fault)
    fault = None if payload_fault is None else payload_fault(topic, payload)
    if fault is not None:
        raise BadInput(f"the edited payload breaks the schema of `{topic}`: {fault}; write another value")


def _require_denial_reason(reason: str) -> None:
    if not reason.strip():
        raise BadInput("a denial needs a reason; the agent sees it")


P = ParamSpec("P")
T = TypeVar("T")


def _to_async(
    method: Callable[Concatenate[Reviewer, P], T],
) -> Callable[Concatenate[AsyncReviewer, P], Coroutine[Any, Any, T]]:
    """Wrap a method of `Reviewer` as a coroutine function that runs it in a thread."""

    @functools.wraps(method)
    async def wrapper(self: AsyncReviewer, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await asyncio.to_thread(method, self.connected(), *args, **kwargs)

    return wrapper


class AsyncReviewer(AsyncClient[Reviewer]):
    """`Reviewer` for asyncio, with the same arguments. It connects in an `async with` block.

    Example:
        ```python
        async with AsyncReviewer(Settings(), "ken") as reviewer:
            for request in await reviewer.requests():
                await reviewer.deny(request.request_id, "not during the freeze")
        ```
    """

    def __init__(
        self,
        settings: Settings,
        person_id: str,
        *,
        desk: str = DEFAULT_DESK,
        user: str = "reviewer",
        signer: Signer | None = None,
        view: DeskView | None = None,
        payload_fault: Callable[[str, Any], str | None] | None = None,
    ) -> None:
        super().__init__(
            lambda: Reviewer(
                settings, person_id, desk=desk, user=user, signer=signer, view=view, payload_fault=payload_fault
            )
        )

    requests = _to_async(Reviewer.requests)
    """As `Reviewer.requests`."""
    with_texts = _to_async(Reviewer.with_texts)
    """As `Reviewer.with_texts`."""
    show = _to_async(Reviewer.show)
    """As `Reviewer.show`."""
    trace = _to_async(Reviewer.trace)
    """As `Reviewer.trace`."""
    job_trace = _to_async(Reviewer.job_trace)
    """As `Reviewer.job_trace`."""
    approve = _to_async(Reviewer.approve)
    """As `Reviewer.approve`."""
    deny = _to_async(Reviewer.deny)
    """As `Reviewer.deny`."""
    release = _to_async(Reviewer.release)
    """As `Reviewer.release`."""
    destroy = _to_async(Reviewer.destroy)
    """As `Reviewer.destroy`."""
    submit_finding = _to_async(Reviewer.submit_finding)
    """As `Reviewer.submit_finding`."""
    correct_finding = _to_async(Reviewer.correct_finding)
    """As `Reviewer.correct_finding`."""
    view = _to_async(Reviewer.view)
    """As `Reviewer.view`."""
    claim = _to_async(Reviewer.claim)
    """As `Reviewer.claim`."""
    release_claim = _to_async(Reviewer.release_claim)
    """As `Reviewer.release_claim`."""
    ask = _to_async(Reviewer.ask)
    """As `Reviewer.ask`."""
    approve_many = _to_async(Reviewer.approve_many)
    """As `Reviewer.approve_many`."""
    deny_many = _to_async(Reviewer.deny_many)
    """As `Reviewer.deny_many`."""
    hand_over = _to_async(Reviewer.hand_over)
    """As `Reviewer.hand_over`."""
    snooze = _to_async(Reviewer.snooze)
    """As `Reviewer.snooze`."""
    extend = _to_async(Reviewer.extend)
    """As `Reviewer.extend`."""
    escalate = _to_async(Reviewer.escalate)
    """As `Reviewer.escalate`."""
    start_break = _to_async(Reviewer.start_break)
    """As `Reviewer.start_break`."""
    end_break = _to_async(Reviewer.end_break)
    """As `Reviewer.end_break`."""
    delegate = _to_async(Reviewer.delegate)
    """As `Reviewer.delegate`."""
    undelegate = _to_async(Reviewer.undelegate)
    """As `Reviewer.undelegate`."""
    revoke_permit = _to_async(Reviewer.revoke_permit)
    """As `Reviewer.revoke_permit`."""
    give_permit = _to_async(Reviewer.give_permit)
    """As `Reviewer.give_permit`."""
