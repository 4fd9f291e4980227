"""Review an output whose text is too large for a Kafka record.

Normally the `outputs` processor reviews an output. It cannot see one that does not fit into the log, so the agent API
runs the same review code itself. The log then gets the result of the review and a summary of the output.

Such a review can take many seconds and a gigabyte of memory. It therefore runs in a child process, one review at a
time, so that other calls do not wait. This module is also that child's program (`main`). Starting the child takes
longer than most reviews, so it stays alive for `KEPT_SEC` after each review.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import sys
from contextlib import suppress
from functools import lru_cache
from typing import Final

import msgspec

from sluicegate.policies.output.review import Review
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import parse_documents
from sluicegate.schemas.errors import Unavailable

REVIEW_SEC_MAX: Final = 300.0
KEPT_SEC: Final = 60.0
LENGTH_BYTES: Final = 8
RESULT_TTL_SEC: Final = 15.0
"""How long a finished review is kept, for a caller that retries after a timeout."""
REVIEWS_MAX: Final = 8
"""How many reviews of one agent may wait."""


class ReviewProcess:
    """Starts the child process when it is needed, and sends it one request at a time. Use it in one event loop."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._process: asyncio.subprocess.Process | None = None
        self._end_timer: asyncio.TimerHandle | None = None

    async def review(self, request: bytes) -> Review:
        """Wait for earlier reviews, and then review an encoded request. Raises Unavailable or TimeoutError."""
        async with self._lock:
            if self._end_timer is not None:
                self._end_timer.cancel()
            try:
                async with asyncio.timeout(REVIEW_SEC_MAX):
                    answer = await self._exchange(request)
            except BaseException:
                self._end()
                raise
            self._end_timer = asyncio.get_running_loop().call_later(KEPT_SEC, self._end)
        return msgspec.msgpack.decode(answer, type=Review)

    async def _exchange(self, request: bytes) -> bytes:
        if self._process is None or self._process.returncode is not None:
            pipe = asyncio.subprocess.PIPE
            # -P keeps the working folder off the import path, because an agent may be able to write there.
            command = (sys.executable, "-P", "-m", __name__)
            self._process = await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe)
        stdin, stdout = self._process.stdin, self._process.stdout
        assert stdin is not None
        assert stdout is not None
        try:
            stdin.write(_frame(request))
            await stdin.drain()
            length = int.from_bytes(await stdout.readexactly(LENGTH_BYTES))
            return await stdout.readexactly(length)
        except (ConnectionError, asyncio.IncompleteReadError):
            raise Unavailable(f"the review of a large output ended with code {await self._process.wait()}") from None

    def _end(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            with suppress(ProcessLookupError):
                process.kill()


def _frame(message: bytes) -> bytes:
    return len(message).to_bytes(LENGTH_BYTES) + message


class LargeReviews:
    """One agent's large reviews. Only one at a time waits for the shared ``process``, so agents take turns."""

    def __init__(self, process: ReviewProcess) -> None:
        self._agent_lock, self._process = asyncio.Lock(), process
        self._reviews: dict[bytes, asyncio.Task[Review]] = {}

    async def review(self, documents: str, topic: str, tenant: str, content: bytes) -> Review:
        """Review JSON by the policy of ``documents``. Raises Unavailable if too many wait, or the process fails."""
        request = msgspec.msgpack.encode((documents, topic, tenant, content))
        loop = asyncio.get_running_loop()
        key = hashlib.sha256(request).digest()
        reviews = self._reviews
        if key not in reviews:
            if sum(not task.done() for task in reviews.values()) >= REVIEWS_MAX:
                raise Unavailable(f"{REVIEWS_MAX} large outputs of one agent wait for their review")
            reviews[key] = loop.create_task(self._review_in_turn(request))
            reviews[key].add_done_callback(lambda _: loop.call_later(RESULT_TTL_SEC, reviews.pop, key))
        # The review continues if this call is cancelled, so that a retry can pick up its result.
        return await asyncio.shield(reviews[key])

    async def _review_in_turn(self, request: bytes) -> Review:
        async with self._agent_lock:
            return await self._process.review(request)


@lru_cache(maxsize=1)
def _compile_policy(documents: str) -> CompiledPolicy:
    return compile_bundle(parse_documents(json.loads(documents)))


def main() -> None:
    """Read requests from standard input until it ends, and write their reviews. Each message begins with its length."""
    while length := sys.stdin.buffer.read(LENGTH_BYTES):
        documents, topic, tenant, content = msgspec.msgpack.decode(sys.stdin.buffer.read(int.from_bytes(length)))
        review = _compile_policy(documents).review_output(content, topic, tenant)
        sys.stdout.buffer.write(_frame(msgspec.msgpack.encode(review)))
        sys.stdout.buffer.flush()


if __name__ == "__main__":
    main()
