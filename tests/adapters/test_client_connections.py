"""How `Client` and `AsyncClient` use their connections, seen from a server on loopback. It needs no Kafka."""

from __future__ import annotations

import asyncio
import json
import logging
import queue
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest

from sluicegate.adapters.client import AsyncClient, Client, Refused

WAIT_SEC = 60


class RecordingServer(ThreadingHTTPServer):
    """Answers `/v1/tools` with the port of the caller's connection, and redirects other paths there.

    It never answers a request for the job `slow`.
    """

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.paths: list[str] = []
        self.closed_ports = queue.Queue[int]()
        self.has_slow_request = threading.Event()


class _Handler(BaseHTTPRequestHandler):
    server: RecordingServer
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        self.server.paths.append(path)
        if path == "/v1/jobs/slow":
            self.server.has_slow_request.set()
            return
        body = json.dumps({"tools": [], "port": self.client_address[1]}).encode()
        self.send_response(200 if path == "/v1/tools" else 307)
        self.send_header("Location", "/v1/tools")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def finish(self) -> None:
        super().finish()
        self.server.closed_ports.put(self.client_address[1])

    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[RecordingServer]:
    monkeypatch.setattr("sluicegate.outbound.endpoint.IDLE_SEC_MAX", 600)  # a slow machine must not expire connections
    with RecordingServer() as running:
        threading.Thread(target=running.serve_forever, args=(0.02,)).start()
        yield running
        running.shutdown()


def test_a_connection_is_reused_and_a_cancelled_request_closes_it(server: RecordingServer) -> None:
    """Two responses come over one connection. The server sees that nobody waits for the third."""

    async def use(client: AsyncClient) -> None:
        port = (await client.tools())["port"]
        assert (await client.tools())["port"] == port
        waiting = asyncio.create_task(client.get("slow"))
        assert await asyncio.to_thread(server.has_slow_request.wait, WAIT_SEC)
        waiting.cancel()
        assert await asyncio.to_thread(server.closed_ports.get, timeout=WAIT_SEC) == port

    asyncio.run(use(AsyncClient(server.url, "token")))


def test_the_connections_of_an_event_loop_close_when_it_ends(server: RecordingServer) -> None:
    """Otherwise a program that calls `asyncio.run` for each request would leave a socket open each time."""
    client = AsyncClient(server.url, "token", retry_sec=0)
    for _ in range(2):
        port = asyncio.run(client.tools())["port"]
        assert server.closed_ports.get(timeout=WAIT_SEC) == port


def test_a_closed_client_opens_a_new_connection(server: RecordingServer) -> None:
    """The server sees the first connection close."""

    async def use(client: AsyncClient) -> None:
        async with client:
            port = (await client.tools())["port"]
        assert await asyncio.to_thread(server.closed_ports.get, timeout=WAIT_SEC) == port
        assert (await client.tools())["tools"] == []

    asyncio.run(use(AsyncClient(server.url, "token", retry_sec=0)))


def test_event_loops_in_several_threads_share_a_client_but_no_connection(server: RecordingServer) -> None:
    """The second loop sends its request while the first loop is still running and has an unused connection."""
    client = AsyncClient(server.url, "token", retry_sec=0)
    with asyncio.Runner() as first_loop, ThreadPoolExecutor() as threads:
        first_port = first_loop.run(client.tools())["port"]
        second_port = threads.submit(asyncio.run, client.tools()).result(WAIT_SEC)["port"]
        assert second_port != first_port
        assert first_loop.run(client.tools())["port"] == first_port


FORKING_PROGRAM = """
import os, sys
from sluicegate.adapters import Client
from sluicegate.outbound import endpoint

endpoint.IDLE_SEC_MAX = 600
client = Client(sys.argv[1], "token", retry_sec=0)
print(client.tools()["port"], flush=True)
if os.fork() == 0:
    print(client.tools()["port"], flush=True)
    client.close()
    os._exit(0)
os.wait()
print(client.tools()["port"])
"""


def test_a_forked_child_leaves_the_connection_of_its_parent_alone(server: RecordingServer) -> None:
    """On a shared connection one process could read the response that is meant for the other."""
    printed = subprocess.check_output([sys.executable, "-c", FORKING_PROGRAM, server.url], timeout=WAIT_SEC)
    parent_before, child, parent_after = printed.split()
    assert parent_before == parent_after != child


def test_plain_http_loads_no_certificates_and_logs_nothing(
    server: RecordingServer, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Loading the system's certificates would slow down every short-lived process."""
    loaded: list[Any] = []
    monkeypatch.setattr(ssl.SSLContext, "load_verify_locations", lambda *arguments: loaded.append(arguments))
    caplog.set_level(logging.INFO)
    with Client(server.url, "token") as client:
        client.tools()
    asyncio.run(AsyncClient(server.url, "token").tools())
    assert (loaded, caplog.text) == ([], "")


@pytest.mark.parametrize(("job_id", "paths"), [("j", ["/v1/jobs/j"]), ("..", ["/v1/jobs/%2E%2E"]), ("long", [])])
def test_a_request_reaches_no_other_path(server: RecordingServer, job_id: str, paths: list[str]) -> None:
    """A redirect is not followed, and a job id that a model has made up is refused like any unknown id."""
    with Client(server.url, "token") as client, pytest.raises(Refused):
        client.get("x" * 100_000 if job_id == "long" else job_id)
    assert server.paths == paths
