"""Pass a call on to the instance that answers for its agent, and stream the answer back.

The instance that receives a call checks its token and limits, and reads its body. It then forwards the request
unchanged, with a ticket (`peers.py`). The second instance checks token and limits again, and never forwards a call that
has a ticket. If it has no current index for the agent, it answers 421, and the first instance looks again.

A request is sent again only if it cannot have had an effect. After any other failure the caller gets `unavailable`,
and repeats the request as it would after a lost connection.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import AsyncExitStack, suppress
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

import msgspec
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import Message, Receive, Scope, Send

from sluicegate.api.instances import peers
from sluicegate.api.instances.peers import Link, Peer
from sluicegate.api.instances.placement import HERE
from sluicegate.api.jobs import agent_jobs
from sluicegate.api.jobs.backend import Backend, current_sender
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.keys.signed_requests import Answer, answer_signed
from sluicegate.streams.process.problems import build_problem

if TYPE_CHECKING:
    import httpx2

T = TypeVar("T")

WAITED_HEADER: Final = "sluicegate-waited-ms"
"""How long the call took before it was forwarded. That time counts against its `wait_sec`."""
LOOK_AGAIN_SEC_MIN: Final = 0.02
LOOK_AGAIN_SEC_MAX: Final = 0.25
IDLE_CONNECTIONS_MAX: Final = 64
IDLE_SEC_MAX: Final = 30.0
_CONNECTION_HEADERS: Final = frozenset(
    {b"connection", b"keep-alive", b"te", b"trailer", b"transfer-encoding", b"upgrade", b"expect", b"date"}
)
_REPLACED_HEADERS: Final = _CONNECTION_HEADERS | {b"content-length", WAITED_HEADER.encode()}


class IncomingCall(NamedTuple):
    """A request whose body has been read.

    Attributes:
        started_at: When it began at this instance, as a time of `time.monotonic`.
        outlives_connection: Whether it is completed even if the caller disconnects.
    """

    request: Request
    body: bytes
    started_at: float
    outlives_connection: bool = False


class Forwarder:
    """Sends each call to the instance that answers it. Use it in the event loop."""

    def __init__(self, backend: Backend) -> None:
        self._backend, self._placement = backend, backend.placement
        self._idle: list[tuple[Link, httpx2.AsyncHTTPTransport]] = []

    def list_routes(self) -> list[Route]:
        """Return the endpoints for other instances."""
        return [
            Route(peers.STATUS_PATH, self._answer_status, methods=["POST"]),
            Route(peers.LEAVING_PATH, self._answer_leaving, methods=["POST"]),
        ]

    async def _answer_status(self, request: Request) -> Response:
        placement = self._placement
        status, content = answer_signed(
            placement.credentials,
            await _read_signed_request(request),
            lambda _: Answer(HTTPStatus.OK, msgspec.json.encode(placement.describe())),
            recipient=peers.name_recipient(placement.member, placement.address),
        )
        return Response(content) if status == HTTPStatus.OK else _refuse_stranger()

    async def _answer_leaving(self, request: Request) -> Response:
        if (sender := self._placement.credentials.read_ticket(request.headers.get(peers.TICKET_HEADER, ""))) is None:
            return _refuse_stranger()
        self._backend.release_waiters_of(sender)
        return Response(status_code=HTTPStatus.NO_CONTENT)

    async def route(self, jobs: agent_jobs.AgentJobs, call: IncomingCall, stack: AsyncExitStack) -> Response | float:
        """Find the instance that answers a call.

        Args:
            jobs: The jobs of the calling agent.
            call: The call.
            stack: If this instance answers, it keeps the agent's index until this stack closes.

        Returns:
            The response of another instance, which must be sent. If this instance answers, the time at which the call
            began at the first instance.

        Raises:
            Unavailable: No instance has a current index, or the one that had the call has failed.
            ClientDisconnect: The caller is gone.
        """
        placement, partition = self._placement, jobs.partition
        request, started_at = call.request, call.started_at
        if (ticket := request.headers.get(peers.TICKET_HEADER)) is not None:
            sender = placement.credentials.read_ticket(ticket)
            if sender is None or not self._backend.copies.is_current(partition):
                return Response("this instance does not take the forwarded call", HTTPStatus.MISDIRECTED_REQUEST)
            stack.callback(current_sender.reset, current_sender.set(sender))
            started_at -= int(request.headers.get(WAITED_HEADER, 0)) / 1000
        elif placement.find(partition) != HERE:
            with jobs.recording_faults(), self._backend.counting_call():
                response = await self._forward(partition, call)
            if response is not None:
                return response
        stack.enter_context(placement.using(partition))
        return started_at

    async def _forward(self, partition: int, call: IncomingCall) -> Response | None:
        """Return another instance's response; None as soon as this instance can answer."""
        deadline, pause_sec = time.monotonic() + agent_jobs.STEP_SEC_MAX, LOOK_AGAIN_SEC_MIN
        while (peer := self._placement.find(partition)) != HERE:
            if isinstance(peer, Peer):
                if (response := await self._send(peer, call)) is not None:
                    return response
                peer.doubt()
            if time.monotonic() >= deadline or self._backend.stopping:
                raise Unavailable(f"no instance of the agent API has caught up on partition {partition} of the log")
            await asyncio.sleep(pause_sec)
            pause_sec = min(2 * pause_sec, LOOK_AGAIN_SEC_MAX)
        return None

    async def _send(self, peer: Peer, call: IncomingCall) -> Response | None:
        """Return a peer's response, as soon as it begins; None if the peer has certainly not acted on the request."""
        import httpx2  # takes time and memory, and a single instance never needs it

        request, body, started_at, outlives_connection = call
        link = peer.link
        assert link is not None, "a peer with a status has a link"
        headers = [(name, value) for name, value in request.headers.raw if name not in _REPLACED_HEADERS]
        waited_ms = int((time.monotonic() - started_at) * 1000)
        headers += [(peers.TICKET_HEADER.encode(), link.ticket.encode()), (WAITED_HEADER.encode(), b"%d" % waited_ms)]
        query = request.scope["query_string"]
        target = request.scope["raw_path"] + (b"?" + query if query else b"")
        extensions = {"target": target, "timeout": {"connect": peers.ANSWER_SEC_MAX}}
        outgoing = httpx2.Request(request.method, link.address, headers=headers, content=body, extensions=extensions)
        receive = None if outlives_connection else request.receive
        async with AsyncExitStack() as on_failure:
            transport = self._take_connection(link)
            on_failure.push_async_callback(transport.aclose)
            try:
                incoming = await _run_while_alive(transport.handle_async_request(outgoing), peer, receive)
            except (httpx2.ConnectError, httpx2.ConnectTimeout):
                return None
            except httpx2.TransportError as error:
                peer.doubt()
                raise Unavailable(f"the agent API at {link.address} failed during a call: {error!r}") from None
            if incoming.status_code == HTTPStatus.MISDIRECTED_REQUEST:
                return None
            on_failure.pop_all()
        return _RelayedResponse(incoming, peer, self._backend, partial(self._give_back, link, transport))

    def _take_connection(self, link: Link) -> httpx2.AsyncHTTPTransport:
        """Return a transport for one call. A shared one would search all its connections for every request."""
        import httpx2

        for position in reversed(range(len(self._idle))):
            if self._idle[position][0] == link:
                return self._idle.pop(position)[1]
        limits = httpx2.Limits(max_connections=1, keepalive_expiry=IDLE_SEC_MAX)
        # A link without TLS is on loopback. With `verify=True`, httpx2 would load the system's CAs for nothing.
        return httpx2.AsyncHTTPTransport(verify=link.tls or False, limits=limits, trust_env=False)

    async def _give_back(self, link: Link, transport: httpx2.AsyncHTTPTransport) -> None:
        self._idle.append((link, transport))
        if len(self._idle) > IDLE_CONNECTIONS_MAX:
            await self._idle.pop(0)[1].aclose()


class _RelayedResponse(Response):
    """A peer's response. It is passed on piece by piece, so a stream stays a stream, and a large body is not kept."""

    def __init__(
        self, incoming: httpx2.Response, peer: Peer, backend: Backend, give_back: Callable[[], Awaitable[None]]
    ) -> None:
        super().__init__(status_code=incoming.status_code)
        self.raw_headers = [pair for pair in incoming.headers.raw if pair[0].lower() not in _CONNECTION_HEADERS]
        self._incoming, self._peer, self._backend, self._give_back = incoming, peer, backend, give_back

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        import httpx2

        async def relay(chunks: AsyncIterator[bytes]) -> None:
            await send({"type": "http.response.start", "status": self.status_code, "headers": self.raw_headers})
            async for chunk in chunks:
                await send({"type": "http.response.body", "body": chunk, "more_body": True})

        try:
            # The server closes the connection of a response that has no end, so the caller sees that it broke off.
            with suppress(httpx2.TransportError, Unavailable, ClientDisconnect), self._backend.counting_call():
                await _run_while_alive(relay(self._incoming.aiter_raw()), self._peer, receive)
                await send({"type": "http.response.body"})
        finally:
            await self._incoming.aclose()
            await self._give_back()


async def _run_while_alive(work: Coroutine[Any, Any, T], peer: Peer, receive: Receive | None) -> T:
    """Cancel the work if the peer is lost or the caller disconnects. Raises Unavailable or ClientDisconnect then.

    The peer sees its connection close, and treats that as it treats the disconnect of a caller of its own. Without
    ``receive``, the caller's disconnect is ignored.
    """
    work_task = asyncio.ensure_future(work)
    disconnect_task = asyncio.ensure_future(asyncio.Future[Message]() if receive is None else receive())
    try:
        while True:
            tasks = (work_task, disconnect_task)
            await asyncio.wait(tasks, timeout=peers.STATUS_SEC, return_when=asyncio.FIRST_COMPLETED)
            if work_task.done():
                return work_task.result()
            if disconnect_task.done():
                raise ClientDisconnect
            if peer.is_lost:
                raise Unavailable(f"the agent API at {peer.address} has stopped answering during a call")
    finally:
        disconnect_task.cancel()
        if work_task.cancel():
            await asyncio.wait((work_task,))


async def _read_signed_request(request: Request) -> bytes:
    """Return the body, which anybody may have sent. It counts as empty if it is too large or too slow."""
    body = b""
    try:
        async with asyncio.timeout(peers.ANSWER_SEC_MAX):
            async for chunk in request.stream():
                body += chunk
                if len(body) > peers.REQUEST_BYTES_MAX:
                    return b""
    except (TimeoutError, ClientDisconnect):
        return b""
    return body


def _refuse_stranger() -> Response:
    return build_problem("wrong_token", "only instances of the agent API may call this path")
