"""Send one notification to Slack, to a signed webhook or by mail, and report the outcome. `process.py` retries.

The outcome decides whether a retry could produce a duplicate. `refused` means that the message was certainly not
delivered, because there was no connection or the receiver rejected it. `unknown` means that the whole message may have
been sent, but there was no clear answer:

    >>> [classify_response(HttpResult(status)).status for status in (204, 400, 503, 502)]
    ['sent', 'refused', 'refused', 'unknown']

An outcome's detail is written to the log. It may quote the receiver's answer, but we never add an address or a secret,
because the address of a webhook is often a secret too.
"""

from __future__ import annotations

import asyncio
import base64
import hmac
import json
import smtplib
import ssl
import time
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import parsedate_to_datetime
from typing import Any, Final, Protocol

import aiohttp
import msgspec

from sluicegate.outbound.libraries import create_aiohttp_session
from sluicegate.processors.notify.notifications import Notification
from sluicegate.processors.notify.settings_file import (
    MailEntry,
    NotifyDocument,
    SlackEntry,
    WebhookEntry,
    parse_webhook_key,
)
from sluicegate.processors.notify.slack import build_message
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.records import NoticeStatus
from sluicegate.text.safe_text import strip_to_line

CONNECT_SEC_MAX: Final = 4.0
SEND_SEC_MAX: Final = 8.0
"""How long an answer may take; less than the 10 s that a process has to stop."""
ANSWER_BYTES_MAX: Final = 65_536
DETAIL_CHARS_MAX: Final = 300
RETRY_SEC_MAX: Final = 3_600.0
"""The longest `Retry-After` that is honoured."""
AMBIGUOUS_SLACK_ERRORS: Final = frozenset(("fatal_error", "internal_error"))
"""Errors after which Slack may still have done part of the work."""
_CLEAR_REFUSALS: Final = frozenset((429, 503))
"""Status codes that say that the receiver did not process the request. Other codes from 500 on leave that open."""
_TRY_LATER: Final = frozenset((408, 425, 429))
"""Status codes below 500 that mean "try again later", and not that the message itself is wrong."""


class SendResult(msgspec.Struct, frozen=True):
    """The outcome of one attempt to send.

    ``ref`` is the receiver's id of the message, with which the message can be updated later. ``retry_sec`` is how long
    the receiver asked us to wait. ``is_outage`` says that a webhook's receiver is unavailable for now, as opposed to
    rejecting the message.
    """

    status: NoticeStatus
    detail: str | None = None
    ref: str | None = None
    retry_sec: float = 0.0
    is_outage: bool = False


class Channel(Protocol):
    """A way to notify people."""

    changes_messages: bool
    """Whether the channel can update a message that it has sent, to show how the request ended."""
    is_repeatable: bool
    """Whether the receiver can recognise a repeat, so that a message that may have arrived can be sent again."""

    async def send(self, notification: Notification, notice_id: str, ref: str | None) -> SendResult:
        """Send a message, or update the message ``ref``. Errors of the other side are returned, not raised."""
        ...


class HttpResult(msgspec.Struct, frozen=True):
    """An HTTP response. If there was none, ``status`` is 0 and ``may_have_arrived`` says if the request got out."""

    status: int
    body: bytes = b""
    retry_sec: float = 0.0
    may_have_arrived: bool = True
    failure: str = ""


async def post(url: str, body: bytes, headers: Mapping[str, str]) -> HttpResult:
    """Post once, on a new connection, without redirects or retries."""
    timeouts = aiohttp.ClientTimeout(total=None, connect=CONNECT_SEC_MAX, sock_read=SEND_SEC_MAX)
    connector = aiohttp.TCPConnector(force_close=True)
    try:
        async with (
            asyncio.timeout(SEND_SEC_MAX),
            create_aiohttp_session(url, connector=connector, timeout=timeouts) as session,
            session.post(url, data=body, headers=headers, allow_redirects=False) as response,
        ):
            content = bytearray()
            with suppress(aiohttp.ClientError, OSError):  # the status is known, which is usually enough
                async for chunk in response.content.iter_chunked(ANSWER_BYTES_MAX):
                    content += chunk
                    if len(content) >= ANSWER_BYTES_MAX:
                        break
            return HttpResult(
                response.status, bytes(content), _parse_retry_after(response.headers.get("Retry-After", ""))
            )
    except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError, aiohttp.ClientHttpProxyError) as error:
        return HttpResult(0, may_have_arrived=False, failure=f"no connection ({type(error).__name__})")
    except aiohttp.InvalidURL:
        return HttpResult(0, may_have_arrived=False, failure="the address is not valid")
    except TimeoutError:
        return HttpResult(0, failure=f"no answer within {SEND_SEC_MAX:g} s")
    except (aiohttp.ClientError, OSError) as error:
        return HttpResult(0, failure=f"the answer was cut off ({type(error).__name__})")


def _parse_retry_after(text: str) -> float:
    """Return the seconds that a `Retry-After` header asks for, as a number or as a date; 0 if it is unreadable."""
    try:
        is_number = text.isascii() and text.isdigit()
        seconds = float(text) if is_number else parsedate_to_datetime(text).timestamp() - time.time()
    except (ValueError, OverflowError):
        return 0.0
    return max(0.0, min(seconds, RETRY_SEC_MAX))


def classify_response(response: HttpResult) -> SendResult:
    """Derive the outcome of a send from the HTTP status."""
    if response.status == 0:
        return SendResult("unknown" if response.may_have_arrived else "refused", response.failure)
    if 200 <= response.status < 300:
        return SendResult("sent", f"HTTP {response.status}")
    # Redirects are not followed, so nothing was delivered. A server error may come after the work was done.
    refused = response.status < 500 or response.status in _CLEAR_REFUSALS
    return SendResult("refused" if refused else "unknown", f"HTTP {response.status}", retry_sec=response.retry_sec)


class SlackChannel:
    """A Slack channel, with a bot token."""

    changes_messages = True
    is_repeatable = False

    def __init__(self, entry: SlackEntry, channel: str) -> None:
        self._url, self._channel = entry.url.rstrip("/"), channel
        self._token = entry.token.read("the token of Slack")
        self._interactive = entry.is_interactive

    async def send(self, notification: Notification, notice_id: str, ref: str | None) -> SendResult:
        body: dict[str, Any] = {"channel": self._channel, **build_message(notification, in_place=self._interactive)}
        method = "chat.postMessage"
        if ref is not None:
            method = "chat.update"
            body["channel"], _, body["ts"] = ref.partition("/")
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json; charset=utf-8"}
        response = await post(f"{self._url}/{method}", json.dumps(body).encode(), headers)
        result = classify_response(response)
        if result.status != "sent":
            return result
        return _parse_slack_response(response.body, ref)


def _parse_slack_response(body: bytes, ref: str | None) -> SendResult:
    """Derive the outcome from the body, because Slack answers `200` for errors, too."""
    try:
        response = json.loads(body)
        if response["ok"] is True:
            return SendResult("sent", ref=ref or f"{response['channel']}/{response['ts']}")
        error = strip_to_line(str(response["error"]), DETAIL_CHARS_MAX)
    except (ValueError, KeyError, TypeError):
        return SendResult("unknown", "the answer is not from Slack")
    return SendResult("unknown" if error in AMBIGUOUS_SLACK_ERRORS else "refused", error)


class WebhookChannel:
    """A webhook that gets JSON, signed by the Standard Webhooks specification.

    Every attempt has the same `webhook-id` and the event's own time in the body. Only the header
    `webhook-timestamp` and the signature are new, because receivers reject old ones as replays.
    """

    changes_messages = False
    is_repeatable = True

    def __init__(self, entry: WebhookEntry, name: str) -> None:
        description = f"the secret of the webhook `{name}`"
        self._url = entry.url
        self._key = parse_webhook_key(entry.secret.read(description), description)

    async def send(self, notification: Notification, notice_id: str, ref: str | None) -> SendResult:
        event_type = "alarm" if notification.subject == "alarm" else f"request.{notification.subject}"
        payload = {
            "type": event_type,
            "timestamp": datetime.fromtimestamp(notification.at_ms / 1000, UTC).isoformat(),
            "data": _to_webhook_data(notification),
        }
        body = json.dumps(payload, ensure_ascii=False).encode()
        timestamp = str(int(time.time()))
        signature = hmac.digest(self._key, f"{notice_id}.{timestamp}.".encode() + body, "sha256")
        headers = {
            "Content-Type": "application/json",
            "webhook-id": notice_id,
            "webhook-timestamp": timestamp,
            "webhook-signature": f"v1,{base64.b64encode(signature).decode()}",
        }
        response = await post(self._url, body, headers)
        is_outage = response.status == 0 or response.status >= 500 or response.status in _TRY_LATER
        return msgspec.structs.replace(classify_response(response), is_outage=is_outage)


def _to_webhook_data(notification: Notification) -> dict[str, Any]:
    fields: dict[str, Any] = msgspec.to_builtins(notification)
    internal = ("subject", "at_ms", "is_probe")
    return {name: value for name, value in fields.items() if value is not None and name not in internal}


class MailChannel:
    """Mail to some addresses through one server."""

    changes_messages = False
    is_repeatable = False

    def __init__(self, entry: MailEntry, to: list[str]) -> None:
        self._entry, self._to = entry, to
        self._password = None if entry.password is None else entry.password.read("the password of the mail server")

    async def send(self, notification: Notification, notice_id: str, ref: str | None) -> SendResult:
        mail = self.build_mail(notification, notice_id)
        sending = asyncio.to_thread(self._send, mail)
        try:
            return await asyncio.wait_for(sending, SEND_SEC_MAX)
        except TimeoutError:
            return SendResult("unknown", f"no answer within {SEND_SEC_MAX:g} s")

    def build_mail(self, notification: Notification, notice_id: str) -> EmailMessage:
        """Build the mail. All mails about one request form a thread."""
        mail = EmailMessage()
        domain = self._entry.sender.partition("@")[2]
        # `=?` begins an encoded word (RFC 2047), with which untrusted text could put any character into the subject.
        mail["Subject"] = strip_to_line(notification.heading, 200).replace("=?", "= ?")
        mail["From"], mail["To"] = self._entry.sender, ", ".join(self._to)
        mail["Message-ID"] = f"<{notice_id}@{domain}>"
        if notification.request_id:
            mail["References"] = f"<{strip_to_line(notification.request_id, 200).replace(' ', '')}@{domain}>"
        mail["Auto-Submitted"] = "auto-generated"
        lines = [notification.title, ""]
        lines += [f"{name}: {value}" for name, value in notification.list_details()]
        if notification.url:
            lines += ["", notification.url]
        mail.set_content("\n".join(lines) + "\n")
        return mail

    def _send(self, mail: EmailMessage) -> SendResult:
        """Send the mail one SMTP command at a time, to tell a refusal from an unknown outcome.

        A failure before the mail's text is sent is a refusal. After that, only the server's reply tells the outcome.
        """
        try:
            server = self._connect()
        except (OSError, smtplib.SMTPException) as error:
            return SendResult("refused", _describe_smtp_error(error))
        try:
            refused = self._send_envelope(server)
            if refused is None:
                return SendResult("refused", "the server refused all addresses")
            return self._send_data(server, mail, refused)
        except (OSError, smtplib.SMTPException) as error:
            return SendResult("refused", _describe_smtp_error(error))
        finally:
            server.close()

    def _send_envelope(self, server: smtplib.SMTP) -> int | None:
        """Send the sender and the recipients, and return how many recipients the server refused.

        Return None if the server refused the sender or all recipients.
        """
        if server.mail(self._entry.sender)[0] != 250:
            return None
        refused = [address for address in self._to if server.rcpt(address)[0] not in (250, 251)]
        return None if len(refused) == len(self._to) else len(refused)

    def _send_data(self, server: smtplib.SMTP, mail: EmailMessage, refused: int) -> SendResult:
        try:
            code, reply = server.data(mail.as_bytes(policy=SMTP))
        except smtplib.SMTPDataError as error:
            return SendResult("refused", _describe_smtp_error(error))
        except (OSError, smtplib.SMTPException) as error:
            return SendResult("unknown", _describe_smtp_error(error))
        with suppress(OSError, smtplib.SMTPException):
            server.quit()
        detail = strip_to_line(f"{code} {reply.decode(errors='replace')}", DETAIL_CHARS_MAX)
        if refused:
            detail = f"{refused} of {len(self._to)} addresses refused; {detail}"
        return SendResult("sent" if code == 250 else "refused", detail)

    def _connect(self) -> smtplib.SMTP:
        entry, context = self._entry, ssl.create_default_context()
        if entry.security == "tls":
            server: smtplib.SMTP = smtplib.SMTP_SSL(entry.host, entry.port, timeout=CONNECT_SEC_MAX, context=context)
        else:
            server = smtplib.SMTP(entry.host, entry.port, timeout=CONNECT_SEC_MAX)
        try:
            if entry.security == "starttls":
                server.starttls(context=context)
            if entry.user is not None and self._password is not None:
                server.login(entry.user, self._password)
            server.ehlo_or_helo_if_needed()
        except BaseException:
            server.close()
            raise
        return server


def _describe_smtp_error(error: Exception) -> str:
    """Return the answer of the mail server, without our commands, which may contain the password."""
    if isinstance(error, smtplib.SMTPResponseException):
        text = error.smtp_error.decode(errors="replace") if isinstance(error.smtp_error, bytes) else error.smtp_error
        return strip_to_line(f"{error.smtp_code} {text}", DETAIL_CHARS_MAX)
    return f"no connection, or it was interrupted ({type(error).__name__})"


def build_channels(document: NotifyDocument) -> dict[str, Channel]:
    """Build all channels and read their secrets. Raises BadInput if something is missing."""
    channels: dict[str, Channel] = {}
    for name, entry in document.channels.items():
        if entry.slack is not None and document.slack is not None:
            channels[name] = SlackChannel(document.slack, entry.slack)
        elif entry.webhook is not None:
            channels[name] = WebhookChannel(entry.webhook, name)
        elif entry.mail is not None and document.mail is not None:
            channels[name] = MailChannel(document.mail, entry.mail)
        else:
            raise BadInput(f"channel `{name}` has no target; add `slack`, `webhook` or `mail`")
    return channels
