"""The encryption keys of a client: from the key service, or none if encryption is off."""

from __future__ import annotations

import logging
import threading
import time
from collections import OrderedDict
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.payload import NONE
from sluicegate.schemas.sealing import Keyring, LeafKeyring, NoKeyring
from sluicegate.streams.keys.client import ANSWER_SEC_MAX, KeyClient, key_client
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.keys.request import (
    Key,
)

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

POOL_ANSWER_SEC_MAX: Final = 2.0
"""How long a worker waits for a key. Short, because it sends no heartbeats meanwhile."""
PATIENCE_SEC: Final = 30.0
"""How long an agent waits for a key service that is restarting."""
AGAIN_SEC: Final = 0.5
"""The pause after a key service did not answer."""
LEAVES_MAX: Final = 1_000
"""The most keys that a keyring keeps in memory."""
KEPT_SEC_MAX: Final = 60.0
"""How long it keeps a key. For this long, erased data can still be read by those who had its key."""
_LOGGER: Final = logging.getLogger("sluicegate.keys")


def keyring_of(
    settings: Settings,
    signer: Signer | Callable[[], Signer],
    *,
    creates: bool = False,
    request_id: str | None = None,
    records_looks: bool = False,
    patience_sec: float = 0.0,
    answer_sec_max: float = ANSWER_SEC_MAX,
) -> Keyring:
    """The keyring of one principal: keys from the key service, or no encryption, as the settings say.

    ``signer`` may be a function; it is only called if encryption is on. For the other arguments see `ServiceKeyring`.
    """
    if settings.sealing == NONE:
        return NoKeyring()
    client = key_client(settings, signer() if callable(signer) else signer, answer_sec_max)
    return ServiceKeyring(
        client, creates=creates, request_id=request_id, records_looks=records_looks, patience_sec=patience_sec
    )


class ServiceKeyring(LeafKeyring):
    """Keys from the key service, for one principal. Thread-safe.

    Raises KeyRefused if the principal may not have a key, KeyErased, and Unavailable if the service does not answer.
    """

    def __init__(
        self,
        client: KeyClient,
        *,
        creates: bool = False,
        request_id: str | None = None,
        records_looks: bool = False,
        patience_sec: float = 0.0,
    ) -> None:
        """A keyring that asks through ``client``.

        ``creates`` lets an agent create the key of a new month. ``request_id`` names the approval request that a person
        reads. A service that does not answer is asked again for ``patience_sec``. If that is 0, further keys fail at
        once for a moment, so that a caller with many keys does not wait for each.
        ``records_looks`` is as in `KeyIssued`.
        """
        self._client, self._patience_sec = client, patience_sec
        self._creates, self._request_id, self._records_looks = creates, request_id, records_looks
        self._silent: tuple[float, str] = (0.0, "")
        self._lock = threading.Lock()
        self._leaves: OrderedDict[str, tuple[float, bytes]] = OrderedDict()

    def leaf(self, key_id: str) -> bytes:
        """As `Keyring.leaf`."""
        return self._found(key_id, create=False)

    def leaf_to_seal(self, key_id: str) -> bytes:
        """As `leaf`; may create the key."""
        return self._found(key_id, create=self._creates)

    def _found(self, key_id: str, *, create: bool) -> bytes:
        now = time.monotonic()
        with self._lock:
            while self._leaves and next(iter(self._leaves.values()))[0] <= now:
                self._leaves.popitem(last=False)
            kept = self._leaves.get(key_id)
        if kept is not None and kept[0] > now:
            return kept[1]
        found = self._patiently(key_id, create=create)
        with self._lock:
            self._leaves.pop(key_id, None)  # keeps the oldest first
            self._leaves[key_id] = now + KEPT_SEC_MAX, found
            if len(self._leaves) > LEAVES_MAX:
                self._leaves.popitem(last=False)
        return found

    def _patiently(self, key_id: str, *, create: bool) -> bytes:
        until, said = self._silent
        if not self._patience_sec and time.monotonic() < until:
            raise Unavailable(said)
        deadline = time.monotonic() + self._patience_sec
        while True:
            try:
                return self._client.ask(
                    Key, key_id=key_id, create=create, request_id=self._request_id, records_looks=self._records_looks
                ).key
            except Unavailable as error:
                now = time.monotonic()
                self._silent = now + AGAIN_SEC, str(error)
                _LOGGER.warning("cannot get key %s: %s", key_id, error)
                if now >= deadline:
                    raise
            time.sleep(min(AGAIN_SEC, max(0.0, deadline - time.monotonic())))
