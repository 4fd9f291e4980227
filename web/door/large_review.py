"""Review an output whose text is too large for a record of the log. The door does it, with the code of `outputs`.

It can take many seconds and a gigabyte. So it runs in a process of its own, one at a time, and no other call waits.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import sys
from functools import cache
from typing import Final

import msgspec

from sluicegate.policies.output.review import Review
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import parse_documents
from sluicegate.schemas.errors import Unavailable

REVIEW_SEC_MAX: Final = 300.0
KEPT_SEC: Final = 15.0
"""How long a finished review is kept, for a caller whose request ran out of time and is repeated."""
REVIEWS_MAX: Final = 8
_REVIEWS: Final[dict[bytes, asyncio.Task[Review]]] = {}
_turn: Final = cache(lambda _loop: asyncio.Lock())


async def review_large(documents: str, topic: str, tenant: str, content: bytes) -> Review:
    """Review JSON by the policy with these ``documents``. Raises Unavailable if too many wait, or the process fails."""
    request, loop = msgspec.msgpack.encode((documents, topic, tenant, content)), asyncio.get_running_loop()
    key = hashlib.sha256(request).digest()
    if key not in _REVIEWS:
        if sum(not task.done() for task in _REVIEWS.values()) >= REVIEWS_MAX:
            raise Unavailable(f"{REVIEWS_MAX} large outputs wait for their review")
        _REVIEWS[key] = loop.create_task(_in_own_process(request))
        _REVIEWS[key].add_done_callback(lambda _: loop.call_later(KEPT_SEC, _REVIEWS.pop, key))
    return await asyncio.shield(_REVIEWS[key])


async def _in_own_process(request: bytes) -> Review:
    pipe = asyncio.subprocess.PIPE
    async with _turn(asyncio.get_running_loop()):
        # -P: the door's working folder may be one that an agent writes to.
        process = await asyncio.create_subprocess_exec(sys.executable, "-P", "-m", __name__, stdin=pipe, stdout=pipe)
        try:
            async with asyncio.timeout(REVIEW_SEC_MAX):
                answer, _ = await process.communicate(request)
        finally:
            if process.returncode is None:
                process.kill()
    if process.returncode:
        raise Unavailable(f"the review of a large output ended with code {process.returncode}")
    return msgspec.msgpack.decode(answer, type=Review)


def main() -> None:
    """Read one request from standard input, and write its review."""
    documents, topic, tenant, content = msgspec.msgpack.decode(sys.stdin.buffer.read())
    review = compile_bundle(parse_documents(json.loads(documents))).review_output(content, topic, tenant)
    sys.stdout.buffer.write(msgspec.msgpack.encode(review))


if __name__ == "__main__":
    main()
