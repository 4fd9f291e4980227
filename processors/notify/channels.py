"""The channels: Slack, signed webhooks, mail. Each sends once and reports the outcome.

`refused` means that the message was certainly not delivered: there was no connection, or the other side refused it. If
the whole message may have been sent and there is no clear answer, the outcome is `unknown`. The detail quotes answers,
but never addresses or secrets; the address of a webhook is often a secret, too.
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
from typing import Any, Final, Protocol

import aiohttp
import msgspec

from sluicegate.processors.notify.news import News
from sluicegate.processors.notify.slack import message
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.records import NoticeWord
from sluicegate.schemas.safe_text import strip_to_line
from sluicegate.streams.process.notify_file import MailEntry, NotifyDocument, SlackEntry, WebhookEntry, webhook_key

CONNECT_SEC_MAX: Final = 4.0
SEND_SEC_MAX: Final = 8.0
"""How long an answer may take; less than the 10 s that a process has to stop."""
ANSWER_BYTES_MAX: Final = 65_536
DETAIL_CHARS_MAX: Final = 300
RETRY_SEC_MAX: Final = 600.0
PERHAPS_DONE: Final = frozenset(("fatal_error", "internal_error"))
"""Errors after which Slack may still have done part of the work."""
_CLEAR_REFUSALS: Final = frozenset((429, 503))
"""Status codes from 500 on that are a clear refusal, like all from 400 to 499."""


class Answer(msgspec.Struct, frozen=True):
    """The outcome of one send. ``ref`` is the id of the message there, ``retry_sec`` the pause that it asked for."""

    word: NoticeWord
    detail: str | None = None
    ref: str | None = None
    retry_sec: float = 0.0


class Channel(Protocol):
    """A way to notify people."""

    changes_messages: bool

    async def send(self, news: News, notice_id: str, ref: str | None) -> Answer:
        """Send a message, or update the message ``ref``. Errors of the other side are returned, not raised."""
        ...


class Posted(msgspec.Struct, frozen=True):
    """An HTTP answer. Without one, ``status`` is 0, and ``left`` says whether the request may have arrived."""

    status: int
    body: bytes = b""
    retry_sec: float = 0.0
    left: bool = True
    failure: str = ""


async def post(url: str, body: bytes, headers: Mapping[str, str]) -> Posted:
    """Post once, on a new connection, without redirects or retries."""
    times = aiohttp.ClientTimeout(total=None, connect=CONNECT_SEC_MAX, sock_read=SEND_SEC_MAX)
    connector = aiohttp.TCPConnector(force_close=True)
    try:
        async with (
            asyncio.timeout(SEND_SEC_MAX),
            aiohttp.ClientSession(connector=connector, timeout=times, trust_env=True) as session,
            session.post(url, data=body, headers=headers, allow_redirects=False) as answer,
        ):
            said = bytearray()
            with suppress(aiohttp.ClientError, OSError):  # the status is known, which is usually enough
                async for part in answer.content.iter_chunked(ANSWER_BYTES_MAX):
                    said += part
                    if len(said) >= ANSWER_BYTES_MAX:
                        break
            return Posted(answer.status, bytes(said), _seconds(answer.headers.get("Retry-After", "")))
    except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError, aiohttp.ClientHttpProxyError) as error:
        return Posted(0, left=False, failure=f"no connection ({type(error).__name__})")
    except aiohttp.InvalidURL:
        return Posted(0, left=False, failure="the address is not valid")
    except TimeoutError:
        return Posted(0, failure=f"no answer within {SEND_SEC_MAX:g} s")
    except (aiohttp.ClientError, OSError) as error:
        return Posted(0, failure=f"the answer was cut off ({type(error).__name__})")


def _seconds(text: str) -> float:
    return min(float(text), RETRY_SEC_MAX) if text.isascii() and text.isdigit() else 0.0


def judged(posted: Posted) -> Answer:
    """The outcome by the HTTP status."""
    if posted.status == 0:
        return Answer("unknown" if posted.left else "refused", posted.failure)
    if 200 <= posted.status < 300:
        return Answer("sent", f"HTTP {posted.status}")
    # Redirects are not followed, so nothing was delivered. A server error may come after the work was done.
    refused = posted.status < 500 or posted.status in _CLEAR_REFUSALS
    return Answer("refused" if refused else "unknown", f"HTTP {posted.status}", retry_sec=posted.retry_sec)


class SlackChannel:
    """A Slack channel, with a bot token."""

    changes_messages = True

    def __init__(self, entry: SlackEntry, channel: str) -> None:
        self._url, self._channel = entry.url.rstrip("/"), channel
        self._token = entry.token.read("the token of Slack")
        self._in_place = entry.signing_secret is not None

    async def send(self, news: News, notice_id: str, ref: str | None) -> Answer:
        body: dict[str, Any] = {"channel": self._channel, **message(news, in_place=self._in_place)}
        method = "chat.postMessage"
        if ref is not None:
            method = "chat.update"
            body["channel"], _, body["ts"] = ref.partition("/")
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json; charset=utf-8"}
        posted = await post(f"{self._url}/{method}", json.dumps(body).encode(), headers)
        answer = judged(posted)
        if answer.word != "sent":
            return answer
        return _slack_answer(posted.body, ref)


def _slack_answer(body: bytes, ref: str | None) -> Answer:
    """Slack always answers `200`; the body says whether it worked."""
    try:
        said = json.loads(body)
        if said["ok"] is True:
            return Answer("sent", ref=ref or f"{said['channel']}/{said['ts']}")
        error = strip_to_line(str(said["error"]), DETAIL_CHARS_MAX)
    except (ValueError, KeyError, TypeError):
        return Answer("unknown", "the answer is not from Slack")
    return Answer("unknown" if error in PERHAPS_DONE else "refused", error)


class WebhookChannel:
    """A webhook that gets JSON, signed by the Standard Webhooks specification."""

    changes_messages = False

    def __init__(self, entry: WebhookEntry, name: str) -> None:
        what = f"the secret of the webhook `{name}`"
        self._url, self._key = entry.url, webhook_key(entry.secret.read(what), what)

    async def send(self, news: News, notice_id: str, ref: str | None) -> Answer:
        now = time.time()
        word = "alarm" if news.subject == "alarm" else f"request.{news.subject}"
        said = {"type": word, "timestamp": datetime.fromtimestamp(now, UTC).isoformat(), "data": _data(news)}
        body, timestamp = json.dumps(said, ensure_ascii=False).encode(), str(int(now))
        signed = hmac.digest(self._key, f"{notice_id}.{timestamp}.".encode() + body, "sha256")
        headers = {
            "Content-Type": "application/json",
            "webhook-id": notice_id,
            "webhook-timestamp": timestamp,
            "webhook-signature": f"v1,{base64.b64encode(signed).decode()}",
        }
        return judged(await post(self._url, body, headers))


def _data(news: News) -> dict[str, Any]:
    found: dict[str, Any] = msgspec.to_builtins(news)
    return {name: value for name, value in found.items() if value is not None and name != "subject"}


class MailChannel:
    """Mail to some addresses through one server."""

    changes_messages = False

    def __init__(self, entry: MailEntry, to: list[str]) -> None:
        self._entry, self._to = entry, to
        self._password = None if entry.password is None else entry.password.read("the password of the mail server")

    async def send(self, news: News, notice_id: str, ref: str | None) -> Answer:
        mail = self.mail(news, notice_id)
        sending = asyncio.to_thread(self._send, mail)
        try:
            return await asyncio.wait_for(sending, SEND_SEC_MAX)
        except TimeoutError:
            return Answer("unknown", f"no answer within {SEND_SEC_MAX:g} s")

    def mail(self, news: News, notice_id: str) -> EmailMessage:
        """The mail. All mails about one request form a thread."""
        found, domain = EmailMessage(), self._entry.sender.partition("@")[2]
        # `=?` begins an encoded word (RFC 2047), with which a value could write any character.
        found["Subject"] = strip_to_line(news.heading, 200).replace("=?", "= ?")
        found["From"], found["To"] = self._entry.sender, ", ".join(self._to)
        found["Message-ID"] = f"<{notice_id}@{domain}>"
        if news.request_id:
            found["References"] = f"<{strip_to_line(news.request_id, 200).replace(' ', '')}@{domain}>"
        found["Auto-Submitted"] = "auto-generated"
        lines = [f"{name}: {value}" for name, value in news.lines()]
        found.set_content("\n".join([news.title, "", *lines, *(["", news.url] if news.url else [])]) + "\n")
        return found

    def _send(self, mail: EmailMessage) -> Answer:
        """Step by step: until the server has the whole text nothing is delivered; after that only its answer counts."""
        try:
            server = self._connected()
        except (OSError, smtplib.SMTPException) as error:
            return Answer("refused", _said(error))
        try:
            refused = self._addressed(server)
            if refused is None:
                return Answer("refused", "the server refused all addresses")
            return self._told(server, mail, refused)
        except (OSError, smtplib.SMTPException) as error:
            return Answer("refused", _said(error))
        finally:
            server.close()

    def _addressed(self, server: smtplib.SMTP) -> int | None:
        """How many addresses the server refuses; None if it refuses all of them or the sender."""
        if server.mail(self._entry.sender)[0] != 250:
            return None
        refused = [address for address in self._to if server.rcpt(address)[0] not in (250, 251)]
        return None if len(refused) == len(self._to) else len(refused)

    def _told(self, server: smtplib.SMTP, mail: EmailMessage, refused: int) -> Answer:
        try:
            code, said = server.data(mail.as_bytes(policy=SMTP))
        except smtplib.SMTPDataError as error:
            return Answer("refused", _said(error))
        except (OSError, smtplib.SMTPException) as error:
            return Answer("unknown", _said(error))
        with suppress(OSError, smtplib.SMTPException):
            server.quit()
        detail = strip_to_line(f"{code} {said.decode(errors='replace')}", DETAIL_CHARS_MAX)
        if refused:
            detail = f"{refused} of {len(self._to)} addresses refused; {detail}"
        return Answer("sent" if code == 250 else "refused", detail)

    def _connected(self) -> smtplib.SMTP:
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


def _said(error: Exception) -> str:
    """The answer of the mail server, without our commands, which may contain the password."""
    if isinstance(error, smtplib.SMTPResponseException):
        text = error.smtp_error.decode(errors="replace") if isinstance(error.smtp_error, bytes) else error.smtp_error
        return strip_to_line(f"{error.smtp_code} {text}", DETAIL_CHARS_MAX)
    return f"no connection, or it was interrupted ({type(error).__name__})"


def channels_of(document: NotifyDocument) -> dict[str, Channel]:
    """All channels, with their secrets. Raises BadInput if something is missing."""
    found: dict[str, Channel] = {}
    for name, entry in document.channels.items():
        if entry.slack is not None and document.slack is not None:
            found[name] = SlackChannel(document.slack, entry.slack)
        elif entry.webhook is not None:
            found[name] = WebhookChannel(entry.webhook, name)
        elif entry.mail is not None and document.mail is not None:
            found[name] = MailChannel(document.mail, entry.mail)
        else:
            raise BadInput(f"channel `{name}` has no target; add `slack`, `webhook` or `mail`")
    return found
