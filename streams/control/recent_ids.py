"""Remember the ids of recent commands, so that a command that is written twice is applied only once. Pure.

For example:

    >>> ids = add((), "pause-1", now_ms=0)
    >>> contains(ids, "pause-1", now_ms=60_000), contains(ids, "pause-1", now_ms=KEPT_MS + 1)
    (True, False)
"""

from __future__ import annotations

from typing import Final

from sluicegate.streams.keys.identity import STALE_AFTER_MS

KEPT_MS: Final = 2 * STALE_AFTER_MS
"""How long an id is remembered; older duplicates are refused because of their age."""
CHUNK_IDS_MAX: Final = 256

RecentIds = tuple[dict[str, int], ...]
"""A queue of chunks, oldest first, that map an id to the time of its use.

Earlier control states stay in use, so no chunk is ever changed. States share all chunks but the last.
"""


def contains(ids: RecentIds, name: str, now_ms: int) -> bool:
    """Whether an id was used within `KEPT_MS`."""
    return any(name in chunk and chunk[name] + KEPT_MS >= now_ms for chunk in ids)


def add(ids: RecentIds, name: str, now_ms: int) -> RecentIds:
    """The queue with one more id. ``now_ms`` never goes back, so the last id of a chunk is its newest."""
    if ids and len(ids[-1]) < CHUNK_IDS_MAX and name not in ids[-1]:
        return (*ids[:-1], {**ids[-1], name: now_ms})
    return (*ids, {name: now_ms})


def expire(ids: RecentIds, now_ms: int) -> RecentIds:
    """The queue without the chunks whose ids are all older than `KEPT_MS`."""
    while ids and next(reversed(ids[0].values())) + KEPT_MS < now_ms:
        ids = ids[1:]
    return ids
