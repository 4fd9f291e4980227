"""Approve and deny buttons in Slack messages.

The web server passes on the headers and the exact body of `POST /slack/actions`. Slack wants an answer within 3
seconds, so the request is checked and answered at once; the desk's answer follows a moment later, only for the person
who clicked. Being in a Slack channel gives no rights: the desk checks every click against `reviewers.yaml`.
"""

from __future__ import annotations

import hmac
import json
import logging
import threading
import time
import urllib.parse
from collections import OrderedDict
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import httpx2
import msgspec

from sluicegate.schemas.errors import SluicegateError
from sluicegate.streams.process.notify_file import SLACK_ANSWERS_URL, get_notify_path, is_notify_configured, load_notify
from sluicegate.streams.process.slack import APPROVE, DENY, REASON, compute_signature, escape_text

if TYPE_CHECKING:
    from sluicegate.clients.desk.request import VerdictAnswer
    from sluicegate.clients.reviewer import Reviewer
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

TOLERANCE_SEC: Final = 300
BODY_BYTES_MAX: Final = 262_144
REASON_CHARS_MAX: Final = 500
THREADS_MAX: Final = 4
"""How many clicks are processed at once; the others wait."""
PENDING_MAX: Final = 200
DESK_TIMEOUT_SEC: Final = 20.0
REPLY_TIMEOUT_SEC: Final = 5.0


class Reply(NamedTuple):
    """An HTTP response."""

    status: int
    text: str = ""


class Click(msgspec.Struct, frozen=True):
    """A click on one of our buttons."""

    user: str
    action: str
    request_id: str
    reason: str
    answer_url: str


class SlackActions:
    """Processes clicks. Thread-safe. Call ``close`` at the end.

    ``find_person`` maps a Slack id (`slack_id` in `reviewers.yaml`) to a person, or None. ``reviewer_for`` returns the
    client of a reviewer, and raises SluicegateError if this machine has no key for them. Answers are sent only to
    addresses that start with ``answers_url``.
    """

    def __init__(
        self,
        signing_secret: str,
        find_person: Callable[[str], str | None],
        reviewer_for: Callable[[str], Reviewer],
        *,
        answers_url: str = SLACK_ANSWERS_URL,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._secret, self._find_person, self._reviewer_for, self._clock = (
            signing_secret,
            find_person,
            reviewer_for,
            clock,
        )
        self._answers_url = answers_url.rstrip("/") + "/"
        self._seen_signatures: OrderedDict[str, float] = OrderedDict()
        self._lock = threading.Lock()
        self._pending_slots = threading.BoundedSemaphore(PENDING_MAX)
        self._pool = ThreadPoolExecutor(THREADS_MAX, thread_name_prefix="slack-actions")

    def close(self) -> None:
        """Finish processing the accepted clicks, and stop."""
        self._pool.shutdown()

    def handle(self, headers: Mapping[str, str], body: bytes) -> Reply:
        """Answer one `POST /slack/actions`; returns at once."""
        refusal = self._verify_request({name.lower(): value for name, value in headers.items()}, body)
        if refusal is not None:
            return refusal
        try:
            click = parse_click(body)
        except (ValueError, KeyError, TypeError, IndexError, AttributeError):
            return Reply(400, "this is not a click on a Sluicegate message")
        if click is None:
            return Reply(200)
        if not self._pending_slots.acquire(blocking=False):
            return Reply(503, "too many clicks at once; try again, or use the web UI")
        self._pool.submit(self._process_click, click)
        return Reply(200)

    def _verify_request(self, headers: Mapping[str, str], body: bytes) -> Reply | None:
        """Return an error for an invalid or replayed request. Only signed ones are kept, to bound memory."""
        timestamp, received = headers.get("x-slack-request-timestamp", ""), headers.get("x-slack-signature", "")
        now = self._clock()
        if len(body) > BODY_BYTES_MAX:
            return Reply(413, "the body is too large")
        if not (timestamp.isascii() and timestamp.isdigit()) or abs(now - int(timestamp)) > TOLERANCE_SEC:
            return Reply(401, "the request is older than five minutes")
        expected = compute_signature(self._secret, timestamp, body)
        if not hmac.compare_digest(expected.encode(), received.encode("utf-8", "replace")):
            return Reply(401, "the signature is not valid; check `signing_secret` in `notify.yaml`")
        with self._lock:
            while self._seen_signatures and next(iter(self._seen_signatures.values())) < now - 2 * TOLERANCE_SEC:
                self._seen_signatures.popitem(last=False)
            if expected in self._seen_signatures:
                return Reply(409, "this request was already received")
            self._seen_signatures[expected] = now
        return None

    def _process_click(self, click: Click) -> None:
        try:
            reply_text = self._send_verdict(click)
        except SluicegateError as error:
            reply_text = f"Not decided: {error}"
        except Exception:
            log.exception("could not process a click in Slack")
            reply_text = "Not decided because of an error. Use the web UI."
        finally:
            self._pending_slots.release()
        self._send_reply(click.answer_url, reply_text)

    def _send_verdict(self, click: Click) -> str:
        """Send the person's verdict to the desk; returns the answer for them."""
        person = self._find_person(click.user)
        if person is None:
            return f"Not decided: no reviewer has the Slack id {click.user}. Add it as `slack_id` in `reviewers.yaml`."
        reviewer = self._reviewer_for(person)
        request = reviewer.show(click.request_id, texts=False)
        if request.tier != "low" or request.kind != "intent":
            return "Not decided: you must read the whole request first. Open it in the web UI."
        if click.action == DENY:
            if not click.reason:
                return "Not decided: a denial needs a reason. Enter one and click again."
            return _describe_answer("denial", reviewer.deny(click.request_id, click.reason, DESK_TIMEOUT_SEC))
        answer = reviewer.approve(
            click.request_id, click.reason or None, timeout_sec=DESK_TIMEOUT_SEC, summary_only=True
        )
        return _describe_answer("approval", answer)

    def _send_reply(self, url: str, text: str) -> None:
        """Send an answer that only this person sees. If that fails, the message in Slack still shows the outcome."""
        if not url.startswith(self._answers_url):
            log.warning("did not answer a click: the address does not start with `%s`", self._answers_url)
            return
        message = {"response_type": "ephemeral", "replace_original": False, "text": escape_text(text)}
        try:
            httpx2.post(url, json=message, timeout=REPLY_TIMEOUT_SEC).raise_for_status()
        except (httpx2.HTTPError, httpx2.InvalidURL, OSError) as error:
            log.warning("could not answer a click (%s)", type(error).__name__)


def _describe_answer(verdict_name: str, answer: VerdictAnswer) -> str:
    if answer.status == "accepted":
        still_needed = (
            f" More approvals are needed for {', '.join(answer.still_needed)}." if answer.still_needed else ""
        )
        return f"Your {verdict_name} was accepted.{still_needed}"
    if answer.status == "refused":
        return f"Your {verdict_name} was refused ({answer.code}): {answer.message}"
    return f"No answer yet. Your {verdict_name} is saved and will be processed."


def parse_click(body: bytes) -> Click | None:
    """Parse a body from Slack; None for clicks that need no answer, such as on a link. Raises for anything else."""
    payload: dict[str, Any] = json.loads(urllib.parse.parse_qs(body.decode(), strict_parsing=True)["payload"][0])
    if payload["type"] != "block_actions":
        return None
    action = payload["actions"][0]
    if action["action_id"] not in (APPROVE, DENY):
        return None
    request_id = str(action["value"])
    fields = payload.get("state", {}).get("values", {}).get(f"{REASON}.{request_id}"[:255], {})
    reason = str(fields.get(REASON, {}).get("value") or "").strip()[:REASON_CHARS_MAX]
    return Click(str(payload["user"]["id"]), action["action_id"], request_id, reason, str(payload["response_url"]))


def create_slack_actions(
    settings: Settings, find_person: Callable[[str], str | None], reviewer_for: Callable[[str], Reviewer]
) -> SlackActions | None:
    """Create the click handler; None if `notify.yaml` has no signing secret for Slack.

    Raises BadInput if the file or the secret is invalid.
    """
    slack = load_notify(get_notify_path(settings)).slack if is_notify_configured(settings) else None
    if slack is None or slack.signing_secret is None:
        return None
    secret = slack.signing_secret.read("the signing secret of Slack")
    return SlackActions(secret, find_person, reviewer_for, answers_url=slack.answers_url)
