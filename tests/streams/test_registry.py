"""Schema ids: from the package's files, or from a server that speaks Confluent's protocol."""

from __future__ import annotations

import base64
import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest

from sluicegate.schemas.avro import schema_json
from sluicegate.schemas.catalogue import list_versions
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Unavailable, Undecodable
from sluicegate.schemas.events import Intent
from sluicegate.streams.contract.registry import FileRegistry, ServerRegistry, get_registry
from tests.support.worlds.world import World

pytestmark = pytest.mark.slow


class Server:
    """A registry in memory: registers a schema once, gives it back by id."""

    def __init__(self) -> None:
        self.schemas: list[str] = []
        self.subjects: list[str] = []
        self.logins: list[str | None] = []
        """The `Authorization` of every request."""
        self.broken: bytes | None = None
        """What it sends in place of an answer."""
        self.read_only = False
        outer = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                outer.logins.append(self.headers["Authorization"])
                if outer.broken is not None:
                    self.wfile.write(outer.broken)
                    return
                if outer.read_only and self.path.endswith("/versions"):
                    self.answer(403, {})
                    return
                outer.subjects.append(self.path.split("/")[2])
                if body["schema"] not in outer.schemas:
                    outer.schemas.append(body["schema"])
                self.answer(200, {"id": outer.schemas.index(body["schema"]) + 100})

            def do_GET(self) -> None:
                outer.logins.append(self.headers["Authorization"])
                number = int(self.path.rsplit("/", 1)[1]) - 100
                known = 0 <= number < len(outer.schemas)
                self.answer(
                    200 if known else 404, {"schema": outer.schemas[number]} if known else {"error_code": 40403}
                )

            def answer(self, status: int, body: dict[str, Any]) -> None:
                self.send_response(status)
                self.end_headers()
                self.wfile.write(json.dumps(body).encode())

            def log_message(self, format: str, *args: Any) -> None:  # noqa: A002  # the base class names it so
                """Suppress the access log."""

        self.http = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.http.server_port}"
        self.thread = threading.Thread(target=self.http.serve_forever, args=(0.02,), daemon=True)
        self.thread.start()

    def close(self) -> None:
        self.http.shutdown()
        self.http.server_close()


@pytest.fixture
def server() -> Iterator[Server]:
    running = Server()
    yield running
    running.close()


@pytest.fixture(scope="module")
def intent() -> Intent:
    return World().intent("j1", "job.crm.read")


def test_a_server_gives_the_ids(server: Server, intent: Intent) -> None:
    """Schemas are registered at the first use; what was written reads back, also by another process."""
    wire = Codec(ServerRegistry(server.url)).encode(intent)
    assert wire[:5] == b"\0" + (100 + server.subjects.index("sluicegate.Intent")).to_bytes(4, "big")
    assert Codec(ServerRegistry(server.url + "/")).decode(wire) == intent


def intent_of(field_type: Any) -> dict[str, Any]:
    """Our schema, with one more field in front."""
    ours = schema_json("Intent")
    return ours | {"fields": [{"name": "more", "type": field_type}, *ours["fields"]]}


FOREIGN: list[Any] = [
    "string",
    None,
    7,
    ["null", "string"],
    {"type": "object", "properties": {}},
    {"type": "enum", "name": "sluicegate.Intent", "symbols": ["A"]},
    {"type": "record", "name": "Intent", "fields": 3},
    intent_of("other.Referenced"),
    intent_of("sluicegate.Intent"),
    intent_of({"type": "array", "items": "null"}),
    intent_of({"type": "fixed", "name": "Huge", "size": 2**40}),
    intent_of({"type": "bytes", "logicalType": "decimal", "precision": -1}),
]
HUGE_COUNT = b"\xfe" + b"\xff" * 7 + b"\x7f"


def test_no_record_makes_a_process_ask_the_server(server: Server, intent: Intent) -> None:
    """So the server's schemas for unknown ids do not matter, and a flood of ids causes no request."""
    server.schemas += [*map(json.dumps, FOREIGN), 'syntax = "proto3"; message Intent {}', "", "[" * 100_000]
    foreign_ids = [*range(100 + len(server.schemas)), *range(2**32 - 1_000, 2**32)]
    codec = Codec(ServerRegistry(server.url))
    wire, requests_count = codec.encode(intent), len(server.logins)
    for schema_id in foreign_ids:
        with pytest.raises(Undecodable, match="does not know schema id"):
            codec.decode(b"\0" + schema_id.to_bytes(4, "big") + HUGE_COUNT)
    assert codec.decode(wire) == intent
    assert len(server.logins) == requests_count


def test_a_huge_count_under_our_own_schema_ends_with_the_record(intent: Intent) -> None:
    """Every item of our lists takes at least a byte."""
    codec = Codec(FileRegistry())
    wire = codec.encode(intent)
    assert not any(codec.decode_or_none(wire[:end] + HUGE_COUNT + bytes(500)) for end in range(5, len(wire)))


@pytest.mark.parametrize(
    "answer",
    [
        b"",
        b"no HTTP\r\n\r\n",
        b"HTTP/1.0 200 OK\r\nContent-Length: 99\r\n\r\n{",
        *[b"HTTP/1.0 %d No\r\n\r\n{}" % status for status in (302, 401, 404, 409, 429, 500, 503)],
        *[b"HTTP/1.0 200 OK\r\n\r\n" + body for body in (b"<html>", b"\xff", b"[]", b'{"id": -1}', b'{"id": 1}')],
    ],
)
def test_an_outage_makes_no_record_malformed(server: Server, intent: Intent, answer: bytes) -> None:
    """A process that starts meanwhile waits for the server. One that runs does not need it."""
    running, starting = Codec(ServerRegistry(server.url)), Codec(ServerRegistry(server.url))
    wire, server.broken = running.encode(intent), answer
    assert running.decode(wire) == intent
    with pytest.raises(Unavailable, match="the registry at"):
        starting.decode_or_none(wire)
    server.broken = None
    assert starting.decode(wire) == intent


@pytest.mark.parametrize("password", ["p%40ss%2Fword", "p@ss/word"])
def test_a_login_in_the_url_is_used(server: Server, password: str) -> None:
    """A read-only login works too."""
    schema_id, server.read_only = ServerRegistry(server.url).get_id(list_versions("Intent")[-1]), True
    assert (
        ServerRegistry(server.url.replace("//", f"//ann:{password}@")).get_id(list_versions("Intent")[-1]) == schema_id
    )
    assert server.logins[-1] == "Basic " + base64.b64encode(b"ann:p@ss/word").decode()


def test_an_unknown_id_is_undecodable(server: Server) -> None:
    """Neither registry guesses."""
    for registry in (FileRegistry(), ServerRegistry(server.url)):
        with pytest.raises(Undecodable):
            Codec(registry).decode(b"\0\0\0\0\x01rest")


def test_the_error_names_an_unavailable_server(server: Server) -> None:
    """The error says which server failed and what to do."""
    server.close()
    server.http = ThreadingHTTPServer(("127.0.0.1", 0), BaseHTTPRequestHandler)
    server.thread = threading.Thread(target=server.http.serve_forever, args=(0.02,), daemon=True)
    server.thread.start()
    with pytest.raises(Unavailable, match="does not answer"):
        ServerRegistry(server.url).get_id(list_versions("Intent")[-1])


def test_the_url_setting_selects_the_registry() -> None:
    """An empty URL selects the file registry."""
    assert isinstance(get_registry(""), FileRegistry)
    assert isinstance(get_registry("http://127.0.0.1:1"), ServerRegistry)
