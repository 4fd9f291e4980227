"""Finds the open approval requests whose job was erased, so that the desk can take them out of the queue.

Nobody can read such a request, so nobody can decide it. The desk cannot see that by itself, because it has no keys.
The key service knows both the open requests and the erased keys, and sends the desk a `RequestErased` for each match.

It compares the current state instead of reacting to an `erase` command. So it also finds a request that was opened just
after the erasure, one that was erased while the desk or this service was down, and one whose keys were erased because
`content_retention_days` had passed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from sluicegate.schemas.errors import KeyErased, SealingError
from sluicegate.schemas.events import ApprovalRequest, RequestErased

RECHECK_MS: Final = 600_000
"""How often all open requests are checked again although nothing new was erased, in case the desk missed a message."""


class ErasedRequestFinder:
    """Remembers which open requests were checked, so that a long queue is not checked again every second.

    Args:
        get_key: Returns the key with an id. It raises KeyErased for an erased key, and another SealingError for a key
            that never existed.
        tell_desk: Writes an event to `approval.requests`. It raises a SluicegateError if that fails.
    """

    def __init__(self, get_key: Callable[[str], object], tell_desk: Callable[[RequestErased], object]) -> None:
        self._get_key, self._tell_desk = get_key, tell_desk
        self._checked_ids: set[str] = set()
        self._round: tuple[str, int] | None = None

    def check(self, open_requests: Iterable[ApprovalRequest], generation: str, now_ms: int) -> None:
        """Tell the desk about each request whose payload is erased, unless it was told recently.

        Args:
            open_requests: All requests that are open now.
            generation: A text that changes whenever keys are erased.
            now_ms: The current time, in ms since the epoch.

        Raises:
            SluicegateError: From ``get_key`` or ``tell_desk``. The next call continues where this one stopped.
        """
        by_id = {request.request_id: request for request in open_requests}
        current_round = (generation, now_ms // RECHECK_MS)
        self._checked_ids = self._checked_ids & by_id.keys() if current_round == self._round else set()
        self._round = current_round
        for request_id, request in by_id.items():
            if request_id not in self._checked_ids and self._is_erased(key_id := request.payload.key_id):
                self._tell_desk(RequestErased(request_id=request_id, desk=request.desk, key_id=key_id))
            self._checked_ids.add(request_id)

    def _is_erased(self, key_id: str) -> bool:
        try:
            self._get_key(key_id)
        except KeyErased:
            return True
        except SealingError:  # for example, a payload that is not encrypted names no key
            return False
        return False
