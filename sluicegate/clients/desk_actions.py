"""What reviewers do besides deciding: claim, hand over, snooze, escalate, ask the agent, take breaks and delegate.

These methods are part of `Reviewer`. Each one sends a signed event to the desk, and all but `record_access` wait for
the desk's answer. The desk enforces the rules, and its refusal is an answer, not an exception:

    answer = reviewer.claim(request_id)
    if answer.status != "accepted":
        print(answer.message)

A *claim* here is a reviewer's temporary lock on a request.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from sluicegate.clients.desk.request import VerdictAnswer
from sluicegate.clients.desk.view import DeskView
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import (
    Duty,
    DutyAction,
    Event,
    Handling,
    HandlingAction,
    Permit,
    PermitAction,
    PermitCommand,
)
from sluicegate.schemas.ids import derive_id
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.kafka.client import RecordMetadata
from sluicegate.streams.keys.identity import Signer

WAIT_SEC: Final = 55.0
LOOKS_MAX: Final = 100_000
"""How many of its recorded accesses (`record_access`) a client remembers."""


class DeskActions:
    """The base of `Reviewer`. Every method returns the desk's answer: check its ``status``."""

    def __init__(self, view: DeskView, person_id: str, signer: Signer) -> None:
        self.desk_view, self.person_id = view, person_id
        self._signer = signer
        self._recorded_looks: set[tuple[str, bool]] = set()

    def claim(self, request_id: str, timeout_sec: float = WAIT_SEC) -> VerdictAnswer:
        """Claim a request for some minutes. Call this again to renew the claim.

        Args:
            request_id: The id of the request.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The desk's answer; its `until_ms` is the end of the claim.

        Raises:
            Unavailable: Kafka does not answer.
        """
        return self._send_handling(request_id, "claim", timeout_sec)

    def release_claim(self, request_id: str, person: str | None = None, timeout_sec: float = WAIT_SEC) -> VerdictAnswer:
        """End your claim.

        Args:
            request_id: The id of the request.
            person: For a lead: the person whose claim to end.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            Unavailable: Kafka does not answer.
        """
        return self._send_handling(request_id, "release", timeout_sec, to=person)

    def hand_over(self, request_id: str, to: str, note: str, timeout_sec: float = WAIT_SEC) -> VerdictAnswer:
        """Hand a claimed request over to another person.

        Args:
            request_id: The id of the request.
            to: The id of that person.
            note: What they should know.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            Unavailable: Kafka does not answer.
        """
        return self._send_handling(request_id, "hand_over", timeout_sec, to=to, note=note)

    def snooze(self, request_id: str, until_ms: int, timeout_sec: float = WAIT_SEC) -> VerdictAnswer:
        """End your claim, and do not be offered the request for some time.

        Args:
            request_id: The id of the request.
            until_ms: Until when, in milliseconds since the epoch; before the request's deadline.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            Unavailable: Kafka does not answer.
        """
        return self._send_handling(request_id, "snooze", timeout_sec, until_ms=until_ms)

    def record_access(
        self, request_id: str, shown_ms: int | None = None, *, whole: bool = False, once: bool = False
    ) -> None:
        """Record in the log that you have received a request's texts. It waits for Kafka, but not for the desk.

        Args:
            request_id: The id of the request.
            shown_ms: For how many milliseconds it was open, when you close it.
            whole: Whether you are given all its texts.
            once: Write nothing if this client has already recorded the same or a fuller access.

        Raises:
            Unavailable: Kafka does not answer. Do not show the texts then.
        """
        if once and not self._recorded_looks.isdisjoint({(request_id, whole), (request_id, True)}):
            return
        self._send_handling(request_id, "look", 0, shown_ms=shown_ms, whole=whole)
        if len(self._recorded_looks) >= LOOKS_MAX:
            self._recorded_looks.clear()
        self._recorded_looks.add((request_id, whole))

    def extend(self, request_id: str, until_ms: int, timeout_sec: float = WAIT_SEC) -> VerdictAnswer:
        """Extend the deadline of a request.

        Args:
            request_id: The id of the request.
            until_ms: The new deadline, in milliseconds since the epoch; at most `Request.latest_ms`.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            Unavailable: Kafka does not answer.
        """
        return self._send_handling(request_id, "extend", timeout_sec, until_ms=until_ms)

    def escalate(self, request_id: str, note: str, timeout_sec: float = WAIT_SEC) -> VerdictAnswer:
        """Escalate a request to the next queue now.

        Args:
            request_id: The id of the request.
            note: What the people there should know.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            BadInput: The note is empty.
            Unavailable: Kafka does not answer.
        """
        _require_text(note, "an escalation needs a note for the people who get the request")
        return self._send_handling(request_id, "escalate", timeout_sec, note=note)

    def ask(self, request_id: str, question: str, timeout_sec: float = WAIT_SEC) -> VerdictAnswer:
        """Ask the agent. Its answer appears in `Request.inquiries`.

        Args:
            request_id: The id of the request.
            question: What you want to know.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            BadInput: The question is empty.
            Unavailable: Kafka does not answer.
        """
        _require_text(question, "the question is empty")
        return self._send_handling(request_id, "ask", timeout_sec, note=question)

    def start_break(
        self, until_ms: int, reason: str | None = None, person: str | None = None, timeout_sec: float = WAIT_SEC
    ) -> VerdictAnswer:
        """Take a break, in which you get no new requests.

        Args:
            until_ms: Its end, in milliseconds since the epoch.
            reason: Why; the log keeps it.
            person: For a lead: the person who takes the break.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            Unavailable: Kafka does not answer.
        """
        return self._send_duty("rest", person, timeout_sec, until_ms=until_ms, reason=reason)

    def end_break(self, person: str | None = None, timeout_sec: float = WAIT_SEC) -> VerdictAnswer:
        """End the break. A mandatory break after many approvals ends by itself.

        Args:
            person: For a lead: the person whose break ends.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            Unavailable: Kafka does not answer.
        """
        return self._send_duty("back", person, timeout_sec)

    def delegate(
        self, to: str, until_ms: int, queues: Sequence[str] = (), timeout_sec: float = WAIT_SEC
    ) -> VerdictAnswer:
        """Let somebody decide in your place.

        Args:
            to: The id of that person.
            until_ms: Until when, in milliseconds since the epoch.
            queues: In which queues; by default in all.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            Unavailable: Kafka does not answer.
        """
        return self._send_duty("delegate", None, timeout_sec, to=to, until_ms=until_ms, queues=queues)

    def undelegate(self, to: str, timeout_sec: float = WAIT_SEC) -> VerdictAnswer:
        """End a delegation.

        Args:
            to: The id of the person who decides in your place.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            Unavailable: Kafka does not answer.
        """
        return self._send_duty("undelegate", None, timeout_sec, to=to)

    def revoke_permit(
        self, agent_id: str, permit_id: str, reason: str | None = None, timeout_sec: float = WAIT_SEC
    ) -> VerdictAnswer:
        """Revoke a permit, so that its calls need approval again. This takes effect shortly after the desk answers.

        Args:
            agent_id: The agent that has the permit.
            permit_id: The permit's id, which is the id of the approved request or of the offer.
            reason: Why; the log keeps it.
            timeout_sec: How many seconds to wait for the desk's answer.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            Unavailable: Kafka does not answer.
        """
        return self._send_permit_command("revoke", agent_id, permit_id, timeout_sec, reason=reason)

    def give_permit(
        self,
        agent_id: str,
        permit_id: str,
        permit: Permit,
        timeout_sec: float = WAIT_SEC,
        *,
        queue: str,
        excluded: Sequence[str],
    ) -> VerdictAnswer:
        """Give a permit for a call that a user has confirmed, by accepting an offer from `agent.permits`.

        To give a permit for an approval request, use `approve` instead.

        Args:
            agent_id: The agent of the offer.
            permit_id: The id of the offer.
            permit: What is permitted, within the offer's limits.
            timeout_sec: How many seconds to wait for the desk's answer.
            queue: As in the offer.
            excluded: As in the offer.

        Returns:
            The desk's answer; check its `status`.

        Raises:
            Unavailable: Kafka does not answer.
        """
        terms = {"permit": permit, "queue": queue, "excluded": [*excluded]}
        return self._send_permit_command("give", agent_id, permit_id, timeout_sec, **terms)

    def _send_handling(
        self,
        request_id: str,
        action: HandlingAction,
        timeout_sec: float,
        *,
        to: str | None = None,
        note: str | None = None,
        until_ms: int | None = None,
        shown_ms: int | None = None,
        whole: bool = False,
    ) -> VerdictAnswer:
        at_ms = now_ms()
        handling = Handling(
            handling_id=derive_id("handling", request_id, self.person_id, at_ms, action),
            request_id=request_id,
            desk=self.desk_view.desk,
            action=action,
            to=to,
            note=note,
            until_ms=until_ms,
            shown_ms=shown_ms,
            whole=whole,
        )
        return self._send(handling, handling.handling_id, request_id, at_ms, timeout_sec)

    def _send_duty(
        self,
        action: DutyAction,
        person: str | None,
        timeout_sec: float,
        *,
        to: str | None = None,
        until_ms: int | None = None,
        queues: Sequence[str] = (),
        reason: str | None = None,
    ) -> VerdictAnswer:
        at_ms = now_ms()
        person_id = person or self.person_id
        duty = Duty(
            duty_id=derive_id("duty", person_id, self.person_id, at_ms, action),
            desk=self.desk_view.desk,
            action=action,
            person=person_id,
            to=to,
            queues=list(queues),
            until_ms=until_ms,
            reason=reason,
        )
        return self._send(duty, duty.duty_id, "", at_ms, timeout_sec)

    def _send_permit_command(
        self, action: PermitAction, agent_id: str, permit_id: str, timeout_sec: float, **fields: Any
    ) -> VerdictAnswer:
        at_ms = now_ms()
        command = PermitCommand(
            command_id=derive_id("permit-command", permit_id, self.person_id, at_ms, action),
            desk=self.desk_view.desk,
            action=action,
            agent_id=agent_id,
            permit_id=permit_id,
            **fields,
        )
        return self._send(command, command.command_id, permit_id, at_ms, timeout_sec)

    def _send(self, event: Event, event_id: str, request_id: str, at_ms: int, timeout_sec: float) -> VerdictAnswer:
        published = self.desk_view.send(self._signer, event, event_id, at_ms)
        return self._await_answer(published, event_id, request_id, timeout_sec)

    def _await_answer(
        self, published: RecordMetadata, event_id: str, request_id: str, timeout_sec: float
    ) -> VerdictAnswer:
        answer = self.desk_view.await_answer(published, timeout_sec)
        if answer is not None:
            return msgspec.structs.replace(answer, request_id=request_id, verdict_id=event_id)
        message = f"no answer within {timeout_sec:g} s; your action is stored and will be processed when the desk runs"
        return VerdictAnswer(request_id=request_id, verdict_id=event_id, status="unanswered", message=message)


def _require_text(text: str, message: str) -> None:
    if not text.strip():
        raise BadInput(message)
