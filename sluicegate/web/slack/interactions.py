"""Handle what people do in Slack: a click opens a request in a dialog, and submitting the dialog sends their verdict.

Slack requires an answer within 3 seconds, so each interaction is acknowledged at once, and the dialog is updated later:

    click on the button    "Opening the request…", and then the request with its form
    submit the form        "Sending…", and then for example "Your approval was accepted."

Being in a channel gives no rights: the person must be a reviewer, and the desk checks their verdict like any other.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any, Final

from slack_sdk import WebClient
from slack_sdk.errors import SlackClientError

from sluicegate.clients.desk.request import describe_probe_result
from sluicegate.clients.desk.trace import summarise_call
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.streams.process.slack import REVIEW
from sluicegate.web.site.permit_form import describe_conversation_permit
from sluicegate.web.slack import dialogs
from sluicegate.web.slack.dialogs import Block

if TYPE_CHECKING:
    from sluicegate.clients.desk.request import Request, VerdictAnswer
    from sluicegate.clients.reviewer import Reviewer
    from sluicegate.web.site.permissions import ActivePolicy

log = logging.getLogger(__name__)

THREADS_MAX: Final = 4
PENDING_MAX: Final = 200
DESK_TIMEOUT_SEC: Final = 20.0
EARLIER_CALLS_MAX: Final = 10


class SlackInteractions:
    """Processes interactions that are known to come from Slack. Thread-safe. Call ``close`` at the end.

    ``reviewer_for`` raises SluicegateError if this machine has no key for a person.
    """

    def __init__(
        self,
        client: WebClient,
        policy: Callable[[], ActivePolicy],
        reviewer_for: Callable[[str], Reviewer],
    ) -> None:
        self._client, self._policy, self._reviewer_for = client, policy, reviewer_for
        self._pending_slots = threading.BoundedSemaphore(PENDING_MAX)
        self._pool = ThreadPoolExecutor(THREADS_MAX, thread_name_prefix="slack")

    def close(self) -> None:
        """Finish what was acknowledged, and stop."""
        self._pool.shutdown()

    def handle(self, payload: Mapping[str, Any], acknowledge: Callable[[Block | None], None]) -> None:
        """Acknowledge an interaction, and process it in the background. An unknown interaction is only acknowledged."""
        try:
            response, work = self._parse(payload)
        except (KeyError, TypeError, IndexError, AttributeError):
            response, work = None, None
        if work is not None and not self._pending_slots.acquire(blocking=False):
            work = None
            if response:
                response = _to_update("Too much is going on. Nothing was sent; use the web UI.")
        acknowledge(response)
        if work is not None:
            self._pool.submit(self._run, work)

    def _parse(self, payload: Mapping[str, Any]) -> tuple[Block | None, Callable[[], None] | None]:
        """Return the immediate response to an interaction, and the work to do afterwards. Either can be None."""
        user = str(payload["user"]["id"])
        if payload["type"] == "block_actions" and (action := payload["actions"][0])["action_id"] == REVIEW:
            trigger_id, request_id = str(payload["trigger_id"]), str(action["value"])
            return None, lambda: self._open_dialog(trigger_id, user, request_id)
        if payload["type"] != "view_submission" or (view := payload["view"])["callback_id"] != dialogs.CALLBACK:
            return None, None
        fields = view["state"]["values"]
        view_id = str(view["id"])
        request_id = str(view["private_metadata"])
        selected = fields[dialogs.VERDICT][dialogs.VERDICT]["selected_option"]["value"]
        approves = {"approve": True, dialogs.APPROVE_CONVERSATION: True, "deny": False}[selected]
        reason = str(fields[dialogs.REASON][dialogs.REASON].get("value") or "").strip()[: dialogs.REASON_CHARS_MAX]
        if not (approves or reason):
            return {"response_action": "errors", "errors": {dialogs.REASON: "A denial needs a reason."}}, None

        def decide() -> None:
            self._update(view_id, lambda: self._send_verdict(user, request_id, reason, selected))

        return _to_update("Sending…"), decide

    def _run(self, work: Callable[[], None]) -> None:
        try:
            work()
        except (SlackClientError, OSError) as error:  # log only the type: the message can quote the dialog
            log.warning("Slack did not take a dialog (%s)", type(error).__name__)
        finally:
            self._pending_slots.release()

    def _update(self, view_id: str, build: Callable[[], Block]) -> None:
        try:
            view = build()
        except SluicegateError as error:
            view = dialogs.build_notice(f"Not decided: {error}.")
        except Exception:
            log.exception("could not process an interaction in Slack")
            view = dialogs.build_notice("Not decided because of an error. Use the web UI.")
        self._client.views_update(view_id=view_id, view=view)

    def _open_dialog(self, trigger_id: str, user: str, request_id: str) -> None:
        """Open an empty dialog at once, because Slack's trigger id expires quickly, and then fill it."""
        opened = self._client.views_open(trigger_id=trigger_id, view=dialogs.build_notice("Opening the request…"))
        self._update(opened["view"]["id"], lambda: self._build_form(user, request_id))

    def _find_reviewer(self, user: str) -> Reviewer:
        policy = self._policy()
        person = policy.find_person(policy.find_by_slack_id(user) or "")
        if person is None or not person.may("decide"):
            raise BadInput(f"no reviewer has the Slack id {user}; add it as `slack_id` in `reviewers.yaml`")
        return self._reviewer_for(person.id)

    def _build_form(self, user: str, request_id: str) -> Block:
        """Return the dialog of a request. Slack gets its payload only if the policy lets this person decide there."""
        reviewer, policy = self._find_reviewer(user), self._policy()
        request = reviewer.show(request_id, texts=False)
        if request.was_probe:
            return dialogs.build_notice("This request was a probe, and it has ended.")
        if request.outcome is not None:
            return dialogs.build_notice(f"This request has ended: {request.outcome}.")
        if not policy.compiled.may_decide_in_chat(request.kind, request.tier):
            raise BadInput(f"the policy does not let chat decide this request of tier {request.tier}; use the web UI")
        if not any(policy.desk.can_serve(reviewer.person_id, queue) for queue in (request.queue, *request.queues)):
            raise BadInput(f"you are not an eligible reviewer for the queue `{request.queue}`")
        request = reviewer.desk_view.find(request_id, reviewer.keys, reader=reviewer.person_id) or request
        if request.is_withheld:
            raise BadInput("you may not decide this request; another person must")
        content = dialogs.list_content(request, list_earlier_calls(reviewer, request))
        if content is not None:
            reviewer.record_access(request_id, whole=True)
        return dialogs.build_form(request_id, content, describe_conversation_permit(request))

    def _send_verdict(self, user: str, request_id: str, reason: str, selected: str) -> Block:
        reviewer = self._find_reviewer(user)
        if selected == "deny":
            answer = reviewer.deny(request_id, reason, DESK_TIMEOUT_SEC, in_chat=True)
            return _build_answer("denial", answer)
        permit, verdict_name = None, "approval"
        if selected == dialogs.APPROVE_CONVERSATION:
            permit = reviewer.show(request_id, texts=False).conversation_permit
            verdict_name = "approval for this conversation"
            if permit is None:
                raise BadInput("this request cannot be approved for its conversation; open it again")
        answer = reviewer.approve(request_id, reason or None, timeout_sec=DESK_TIMEOUT_SEC, permit=permit, in_chat=True)
        return _build_answer(verdict_name, answer)


def _to_update(text: str) -> Block:
    return {"response_action": "update", "view": dialogs.build_notice(text)}


def _build_answer(verdict_name: str, answer: VerdictAnswer) -> Block:
    """Return the dialog that follows a verdict. Only the reviewer sees it, so it can show the result of a probe."""
    if answer.probe is not None:
        return dialogs.build_notice(*describe_probe_result(answer.probe))
    return dialogs.build_notice(_describe_answer(verdict_name, answer))


def _describe_answer(verdict_name: str, answer: VerdictAnswer) -> str:
    if answer.status == "accepted":
        needed = f" More approvals are needed for {', '.join(answer.still_needed)}." if answer.still_needed else ""
        return f"Your {verdict_name} was accepted.{needed}"
    if answer.status == "refused":
        return f"Your {verdict_name} was refused ({answer.code}): {answer.message}"
    return f"No answer yet. Your {verdict_name} is saved and will be processed."


def list_earlier_calls(reviewer: Reviewer, request: Request) -> list[str]:
    """Return one line for each of a request's latest earlier calls. Their arguments and results stay out of Slack."""
    try:
        calls = reviewer.trace(request.request_id).calls if request.has_trace else ()
    except SluicegateError as error:
        return [f"They cannot be shown: {error}."]
    return [summarise_call(call) for call in calls[-EARLIER_CALLS_MAX:]]
