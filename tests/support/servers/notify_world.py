"""The recipients of notifications, on loopback: a strict Slack, a receiver of webhooks, a mail server."""

from __future__ import annotations

import base64
import hmac
import json
import re
import socketserver
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final

import yaml

from tests.support.servers.slack_socket import SocketServer

TOKEN: Final = "xoxb-of-the-test"
APP_TOKEN = "xapp-of-a-test"
SIGNING_SECRET: Final = "signing-secret-of-the-test"
CHANNEL: Final = "C0TEST"
WEBHOOK_KEY: Final = b"k" * 32
WEBHOOK_SECRET: Final = f"whsec_{base64.b64encode(WEBHOOK_KEY).decode()}"
CLOSE: Final = 0
HANG: Final = 1
"""In place of a webhook's status: the receiver closes the connection, or does not answer until the test ends."""
TEXT_MAX: Final = {"header": 150, "section": 3_000, "fields": 2_000, "button": 75, "context": 3_000, "label": 2_000}
HIDDEN: Final = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u200b-\u200f\u202a-\u202e\u2060-\u2069\ufeff]")
_MARKS: Final = re.compile(r"<!date\^\d+\^[^|<>]+\|[^<>]+>")
"""The only thing in angle brackets that notify has reason to write."""

Behaviour = str
"""`ok`, `hang` (not accepted, no answer until the test ends), `late` (accepted, no answer either), `close`
(accepted, then disconnected), or a Slack error code."""


class FakeHttpServer:
    """One HTTP server on loopback; ``answer`` gets path, headers and body, and returns status, headers and JSON."""

    def __init__(self, answer: Callable[[str, dict[str, str], bytes], tuple[int, dict[str, str], Any] | None]) -> None:
        self.released = threading.Event()

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length", "0")))
                headers = {name.lower(): value for name, value in self.headers.items()}
                found = answer(self.path, headers, body)
                if found is None:
                    self.close_connection = True
                    return
                status, more, reply = found
                content = json.dumps(reply).encode()
                self.send_response(status)
                for name, value in {**more, "Content-Length": str(len(content))}.items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(content)

            def log_message(self, format: str, *args: Any) -> None:  # noqa: A002  # the base class names it so
                """Suppress the access log."""

        class Server(ThreadingHTTPServer):
            daemon_threads = True

            def handle_error(self, request: Any, client_address: Any) -> None:
                """Ignore connection errors, because some tests kill the client."""

        self._server = Server(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_address[1]}"
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Release the hanging requests and shut down."""
        self.released.set()
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()


class FakeSlack:
    """Takes messages as Slack does: token, method, shapes and limits are checked, and what is wrong is refused."""

    def __init__(self) -> None:
        self.posted: list[dict[str, Any]] = []
        self.updated: list[dict[str, Any]] = []
        self.faults: list[str] = []
        self.behaviours: list[Behaviour] = []
        self.asked = 0
        self._lock = threading.Lock()
        self._changed = threading.Condition(self._lock)
        self.views: list[dict[str, Any]] = []
        """What dialogs were updated to."""
        self.server, self.socket = FakeHttpServer(self._answer), SocketServer()

    def _answer_interactive(self, path: str, headers: dict[str, str], body: bytes) -> dict[str, Any]:
        is_connection = path == "/apps.connections.open"
        if headers.get("authorization") != f"Bearer {APP_TOKEN if is_connection else TOKEN}":
            return {"ok": False, "error": "invalid_auth"}
        if is_connection:
            return {"ok": True, "url": self.socket.url}
        view = json.loads(body)["view"]
        with self._changed:
            self.faults += [fault for block in view["blocks"] for fault in _block_faults(block)]
            self.faults += ["the title or the dialog is too long"] * (
                len(view["title"]["text"]) > 24 or len(view["blocks"]) > 100
            )
            self.views += [view] * (path == "/views.update")
            self._changed.notify_all()
        return {"ok": True, "view": {"id": "V1"}}

    def _answer(self, path: str, headers: dict[str, str], body: bytes) -> tuple[int, dict[str, str], Any] | None:
        if path.startswith(("/apps.", "/views.")):
            return 200, {"Content-Type": "application/json"}, self._answer_interactive(path, headers, body)
        with self._lock:
            self.asked += 1
            behaviour = self.behaviours.pop(0) if self.behaviours else "ok"
            self._changed.notify_all()
        if behaviour == "hang":
            self.server.released.wait()
            return None
        if behaviour == "ratelimited":
            return 429, {"Retry-After": "0"}, {"ok": False, "error": behaviour}
        if behaviour not in ("ok", "late", "close"):
            return 200, {}, {"ok": False, "error": behaviour}
        if headers.get("authorization") != f"Bearer {TOKEN}":
            return 200, {}, {"ok": False, "error": "invalid_auth"}
        message = json.loads(body)
        faults = list(block_faults(message))
        with self._lock:
            self.faults += faults
            if faults:
                return 200, {}, {"ok": False, "error": "invalid_blocks"}
            reply = self._take(path, message)
            self._changed.notify_all()
        if behaviour == "late":
            self.server.released.wait()
        return (200, {}, reply) if behaviour == "ok" else None

    def _take(self, path: str, message: dict[str, Any]) -> dict[str, Any]:
        if path == "/chat.postMessage":
            ts = f"1700000000.{len(self.posted):06d}"
            self.posted.append({**message, "ts": ts})
            return {"ok": True, "channel": message["channel"], "ts": ts}
        if path == "/chat.update" and message["ts"] in [found["ts"] for found in self.posted]:
            self.updated.append(message)
            return {"ok": True, "channel": message["channel"], "ts": message["ts"]}
        return {"ok": False, "error": "message_not_found" if path == "/chat.update" else "unknown_method"}

    def wait(self, enough: Callable[[FakeSlack], bool], wait_sec: float = 30.0) -> None:
        """Until ``enough`` holds; fails after ``wait_sec``."""
        with self._changed:
            assert self._changed.wait_for(lambda: enough(self), wait_sec), (self.posted, self.updated, self.faults)


def block_faults(message: dict[str, Any]) -> Iterator[str]:
    """Yield what Slack would refuse in a message, and unwanted markup or hidden characters that it would accept."""
    blocks = message.get("blocks", [])
    if not message.get("channel") or not message.get("text"):
        yield "channel and text are needed"
    if not 1 <= len(blocks) <= 50:
        yield f"{len(blocks)} blocks"
    yield from _marked(message.get("text", ""))
    for block in blocks:
        yield from _block_faults(block)


def _block_faults(block: dict[str, Any]) -> Iterator[str]:
    match block["type"]:
        case "header":
            yield from _text(block["text"], "header", plain_only=True)
        case "section":
            if not ("text" in block) ^ ("fields" in block) or len(block.get("fields", ())) > 10:
                yield "a section has a text or up to ten fields"
            yield from _text(block["text"], "section") if "text" in block else ()
            for field in block.get("fields", ()):
                yield from _text(field, "fields")
        case "context":
            for element in block["elements"]:
                yield from _text(element, "context")
        case "input":
            yield from _text(block["label"], "label", plain_only=True)
            if block["element"]["type"] not in ("plain_text_input", "radio_buttons") or len(block["block_id"]) > 255:
                yield "an input of this kind is unknown"
        case "rich_text":
            text = block["elements"][0]["elements"][0]["text"]
            yield from _text({"type": "plain_text", "text": text.replace("\n", " ")}, "section")
        case "actions":
            if not 1 <= len(block["elements"]) <= 25:
                yield "too many buttons"
            for button in block["elements"]:
                yield from _text(button["text"], "button", plain_only=True)
                if len(button.get("value", "")) > 2_000 or len(button.get("url", "")) > 3_000:
                    yield "a button's value is too long"
                if len({element["action_id"] for element in block["elements"]}) != len(block["elements"]):
                    yield "two buttons have one id"
        case other:
            yield f"no block of type {other}"


def _text(text: dict[str, Any], place: str, *, plain_only: bool = False) -> Iterator[str]:
    if text["type"] not in ("plain_text", "mrkdwn") or (plain_only and text["type"] != "plain_text"):
        yield f"{place}: a text of type {text['type']}"
    if not 1 <= len(text["text"]) <= TEXT_MAX[place]:
        yield f"{place}: {len(text['text'])} characters"
    if HIDDEN.search(text["text"]):
        yield f"{place}: hidden characters"
    if text["type"] == "mrkdwn":
        yield from _marked(text["text"])


def _marked(text: str) -> Iterator[str]:
    if "<" in _MARKS.sub("", text) or HIDDEN.search(text):
        yield f"text that Slack would read as more than text: {text!r}"


class FakeReceiver:
    """Takes webhooks whose signature is right, as a receiver of Standard Webhooks does.

    ``statuses`` are its next answers, which have ``headers``. ``attempts`` has the id and body of every call.
    """

    def __init__(self) -> None:
        self.taken: list[tuple[str, dict[str, Any]]] = []
        self.attempts: list[tuple[str, bytes]] = []
        self.statuses: list[int] = []
        self.headers: dict[str, str] = {}
        self._changed = threading.Condition()
        self.server = FakeHttpServer(self._answer)

    def _answer(self, path: str, headers: dict[str, str], body: bytes) -> tuple[int, dict[str, str], Any] | None:
        signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
        expected = f"v1,{base64.b64encode(hmac.digest(WEBHOOK_KEY, signed, 'sha256')).decode()}"
        if headers["webhook-signature"] != expected:
            return 401, {}, {}
        with self._changed:
            status = self.statuses.pop(0) if self.statuses else 200
            self.attempts.append((headers["webhook-id"], body))
            if 200 <= status < 300:
                self.taken.append((headers["webhook-id"], json.loads(body)))
            self._changed.notify_all()
        if status == HANG:
            self.server.released.wait()
        return None if status in (CLOSE, HANG) else (status, self.headers, {})

    def wait(self, count: int, wait_sec: float = 30.0) -> None:
        """Wait until `count` webhooks have arrived. Fail after ``wait_sec``."""
        with self._changed:
            assert self._changed.wait_for(lambda: len(self.taken) >= count, wait_sec), self.taken


class FakeMailServer:
    """A minimal SMTP server.

    ``refuses`` maps commands to error replies. ``closes_after_data`` disconnects without a reply.
    """

    def __init__(self) -> None:
        self.mails: list[str] = []
        self.refuses: dict[str, str] = {}
        self.closes_after_data = False
        fake = self

        class Handler(socketserver.StreamRequestHandler):
            def say(self, text: str) -> None:
                self.wfile.write(f"{text}\r\n".encode())

            def handle(self) -> None:
                self.say("220 test")
                for line in self.rfile:
                    word = line.decode().strip()
                    verb = word[:4].upper()
                    refusal = next(
                        (output for begin, output in fake.refuses.items() if word.upper().startswith(begin)), ""
                    )
                    if refusal:
                        self.say(refusal)
                    elif verb == "DATA":
                        self.say("354 go on")
                        mail = b"".join(iter(self.rfile.readline, b".\r\n"))
                        fake.mails.append(mail.decode())
                        if fake.closes_after_data:
                            return
                        self.say("250 taken")
                    elif verb == "QUIT":
                        self.say("221 bye")
                        return
                    else:
                        self.say("250 ok")

        class Server(socketserver.ThreadingTCPServer):
            daemon_threads = True

        self._server = Server(("127.0.0.1", 0), Handler)
        self.port = int(self._server.server_address[1])
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Shut down."""
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()


class NotifyWorld:
    """All fake recipients, and a `notify.yaml` that points to them. The secrets are in files beside it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.retry: dict[str, float] = {"attempts_max": 4, "first_sec": 0.05, "rest_sec_max": 0.2}
        self.slack, self.receiver, self.mail = FakeSlack(), FakeReceiver(), FakeMailServer()

    def secret(self, name: str, content: str) -> dict[str, str]:
        """A secret in a file, as the document names it."""
        path = self.folder / name
        path.write_text(content)
        return {"file": str(path)}

    def document(self, **channels: Any) -> dict[str, Any]:
        """A document with these channels."""
        token, signing = self.secret("token", TOKEN), self.secret("signing", SIGNING_SECRET)
        urls = {"url": self.slack.server.url, "app_token": self.secret("app", APP_TOKEN)}
        server = {"host": "127.0.0.1", "port": self.mail.port, "security": "none", "sender": "gate@example.com"}
        return {
            "slack": {"token": token, "signing_secret": signing, **urls},
            "mail": server,
            "channels": channels,
            "retry": self.retry,
        }

    def write(self, **channels: Any) -> Path:
        """Write that document to `notify.yaml`."""
        path = self.folder / "notify.yaml"
        path.write_text(yaml.safe_dump(self.document(**channels)))
        return path

    def close(self) -> None:
        """End all."""
        self.slack.server.close()
        self.slack.socket.close()
        self.receiver.server.close()
        self.mail.close()


@contextmanager
def world(folder: Path) -> Iterator[NotifyWorld]:
    """Run all fake recipients until the block ends."""
    world = NotifyWorld(folder)
    try:
        yield world
    finally:
        world.close()
