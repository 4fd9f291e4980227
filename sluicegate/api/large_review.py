"""Review an output whose text is too large for a record of the log. The agent API does it, with the code of `outputs`.

It can take many seconds and a gigabyte. So it runs in a process of its own, one at a time, and no other call waits.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import sys
from typing import Final

import msgspec

from sluicegate.policies.output.review import Review
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import parse_documents
from sluicegate.schemas.errors import Unavailable

REVIEW_SEC_MAX: Final = 300.0
RESULT_TTL_SEC: Final = 15.0
"""How long a finished review is kept, for a caller that retries after a timeout."""
REVIEWS_MAX: Final = 8
"""How many reviews of one agent may wait."""


class LargeReviews:
    """One agent's large reviews. Only one at a time waits for the shared ``process_lock``, so agents take turns."""

    def __init__(self, process_lock: asyncio.Lock) -> None:
        self._agent_lock, self._process_lock = asyncio.Lock(), process_lock
        self._reviews: dict[bytes, asyncio.Task[Review]] = {}

    async def review(self, documents: str, topic: str, tenant: str, content: bytes) -> Review:
        """Review JSON by the policy of ``documents``. Raises Unavailable if too many wait, or the process fails."""
        request, loop = msgspec.msgpack.encode((documents, topic, tenant, content)), asyncio.get_running_loop()
        key, reviews = hashlib.sha256(request).digest(), self._reviews
        if key not in reviews:
            if sum(not task.done() for task in reviews.values()) >= REVIEWS_MAX:
                raise Unavailable(f"{REVIEWS_MAX} large outputs of one agent wait for their review")
            reviews[key] = loop.create_task(self._review_with_locks(request))
            reviews[key].add_done_callback(lambda _: loop.call_later(RESULT_TTL_SEC, reviews.pop, key))
        return await asyncio.shield(reviews[key])

    async def _review_with_locks(self, request: bytes) -> Review:
        async with self._agent_lock, self._process_lock:
            return await _review_in_subprocess(request)


async def _review_in_subprocess(request: bytes) -> Review:
    pipe = asyncio.subprocess.PIPE
    # -P: the agent API's working folder may be one that an agent writes to.
    process = await asyncio.create_subprocess_exec(sys.executable, "-P", "-m", __name__, stdin=pipe, stdout=pipe)
    try:
        async with asyncio.timeout(REVIEW_SEC_MAX):
            stdout, _ = await process.communicate(request)
    finally:
        if process.returncode is None:
            process.kill()
    if process.returncode:
        raise Unavailable(f"the review of a large output ended with code {process.returncode}")
    return msgspec.msgpack.decode(stdout, type=Review)


def main() -> None:
    """Read one request from standard input, and write its review."""
    documents, topic, tenant, content = msgspec.msgpack.decode(sys.stdin.buffer.read())
    review = compile_bundle(parse_documents(json.loads(documents))).review_output(content, topic, tenant)
    sys.stdout.buffer.write(msgspec.msgpack.encode(review))


if __name__ == "__main__":
    main()
