"""Receive interactions from Slack, and pass them to `SlackInteractions`.

There are two transports. With an `app_token`, `SocketListener` connects to Slack in Socket Mode, which needs no public
address. With a `signing_secret`, Slack calls `POST /slack/actions`, and `SignedRequests` checks each call's signature.
"""

from __future__ import annotations

import json
import logging
import threading
import time
import urllib.parse
from collections import OrderedDict
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any, Final

from slack_sdk import WebClient
from slack_sdk.errors import SlackApiError, SlackClientError
from slack_sdk.signature import SignatureVerifier
from slack_sdk.socket_mode.client import BaseSocketModeClient
from slack_sdk.socket_mode.request import SocketModeRequest
from slack_sdk.socket_mode.response import SocketModeResponse

from sluicegate.outbound.libraries import create_slack_client, create_slack_socket
from sluicegate.processors.notify.settings_file import SlackEntry
from sluicegate.web.site.app_state import SlackReply
from sluicegate.web.slack.interactions import SlackInteractions

if TYPE_CHECKING:
    from sluicegate.clients.reviewer import Reviewer
    from sluicegate.web.site.permissions import ActivePolicy

log = logging.getLogger(__name__)

SLACK_SEC_MAX: Final = 5
RETRY_SEC_MAX: Final = 60.0
SIGNATURE_RETENTION_SEC: Final = 600
"""How long a signature is remembered to detect a replay. This is twice the age at which the SDK refuses a request."""
_SDK_LOG: Final = logging.getLogger("sluicegate.slack_sdk")
_SDK_LOG.setLevel(logging.WARNING)  # below that, the SDK logs whole payloads


class SocketListener:
    """Keeps a Socket Mode connection to Slack.

    A thread retries until the first connection succeeds. After that, the SDK reconnects by itself.
    """

    def __init__(self, app_token: str, client: WebClient, interactions: SlackInteractions) -> None:
        self._interactions, self._stopped = interactions, threading.Event()
        self._socket = create_slack_socket(app_token, client, logger=_SDK_LOG, concurrency=1)
        self._socket.socket_mode_request_listeners.append(self._on_request)
        self._thread = threading.Thread(target=self._connect, name="slack-connect", daemon=True)
        self._thread.start()

    def _connect(self) -> None:
        pause_sec = 0.0
        while not self._stopped.wait(pause_sec):
            try:
                self._socket.connect()
            except (SlackClientError, OSError) as error:
                reason = error.response.get("error") if isinstance(error, SlackApiError) else type(error).__name__
                log.warning("no connection to Slack (%s); check `app_token` in `notify.yaml`", reason)
                pause_sec = min(max(1.0, 2 * pause_sec), RETRY_SEC_MAX)
            else:
                return

    def _on_request(self, socket: BaseSocketModeClient, request: SocketModeRequest) -> None:
        def acknowledge(response: dict[str, Any] | None) -> None:
            socket.send_socket_mode_response(SocketModeResponse(request.envelope_id, response))

        self._interactions.handle(request.payload if request.type == "interactive" else {}, acknowledge)

    def close(self) -> None:
        """Disconnect."""
        self._stopped.set()
        self._thread.join(SLACK_SEC_MAX)
        self._socket.close()


class SignedRequests:
    """Handles HTTP requests that Slack has signed, and refuses forged or replayed ones. Thread-safe."""

    def __init__(self, signing_secret: str, interactions: SlackInteractions) -> None:
        self._verifier, self._interactions = SignatureVerifier(signing_secret), interactions
        self._seen: OrderedDict[str, float] = OrderedDict()
        self._lock = threading.Lock()

    def handle(self, headers: Mapping[str, str], body: bytes) -> SlackReply:
        """Answer one request at once. ``headers`` have names in lower case."""
        signature = headers.get("x-slack-signature", "")
        try:
            if not self._verifier.is_valid(body, headers.get("x-slack-request-timestamp", ""), signature):
                return SlackReply(401, {"error": "it is old or not signed; check `signing_secret` in `notify.yaml`"})
            payload = json.loads(urllib.parse.parse_qs(body.decode())["payload"][0])
        except (ValueError, KeyError, TypeError, OverflowError):
            return SlackReply(400, {"error": "this is no interaction from Slack"})
        with self._lock:
            now = time.monotonic()
            while self._seen and next(iter(self._seen.values())) < now - SIGNATURE_RETENTION_SEC:
                self._seen.popitem(last=False)
            if signature in self._seen:
                return SlackReply(409, {"error": "this request was already received"})
            self._seen[signature] = now
        responses: list[dict[str, Any] | None] = []
        self._interactions.handle(payload, responses.append)
        return SlackReply(200, responses[0])


def start_slack(
    stack: ExitStack,
    slack: SlackEntry,
    policy: Callable[[], ActivePolicy],
    reviewer_for: Callable[[str], Reviewer],
) -> SignedRequests | None:
    """Answer interactions until the stack closes. Return the handler of requests, if there is a signing secret.

    Raises BadInput if a secret cannot be read.
    """
    token, url = slack.token.read("the token of Slack"), f"{slack.url.rstrip('/')}/"
    client = create_slack_client(token, url, timeout=SLACK_SEC_MAX, logger=_SDK_LOG)
    interactions = SlackInteractions(client, policy, reviewer_for)
    stack.callback(interactions.close)
    if slack.app_token is not None:
        stack.callback(SocketListener(slack.app_token.read("the app token of Slack"), client, interactions).close)
    secret = slack.signing_secret
    return None if secret is None else SignedRequests(secret.read("the signing secret of Slack"), interactions)
