"""The asyncio connection pool, against a server on loopback."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, closing
from urllib.parse import urlsplit

from sluicegate.adapters.async_pool import AsyncPool
from sluicegate.adapters.transport import make_request

BODY = b"x" * 3_000_000


def test_a_connection_is_used_again_and_a_cancelled_request_closes_it() -> None:
    """Two whole responses come over one connection. The server sees that nobody waits for the third."""

    async def main() -> None:
        is_asked, is_closed = asyncio.Event(), asyncio.Event()

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            for _ in range(2):
                await reader.readuntil(b"\r\n\r\n")
                writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(BODY), BODY))
            await reader.readuntil(b"\r\n\r\n")
            is_asked.set()
            await reader.read()
            writer.close()
            is_closed.set()

        async with asyncio.timeout(30), await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            address = urlsplit(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}")
            with closing(AsyncPool()) as pool:
                request = make_request("GET", address, {}, None, 600, 600)
                for _ in range(2):
                    async with aclosing(await pool.send(request)) as response:
                        assert await response.aread() == BODY
                waiting = asyncio.ensure_future(pool.send(request))
                await is_asked.wait()
                waiting.cancel()
                await is_closed.wait()

    asyncio.run(main())
