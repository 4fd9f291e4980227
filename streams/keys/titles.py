"""Decrypt the titles of jobs, which are the short descriptions that lists and notifications show.

Titles have their own keys, which cannot decrypt payloads. A list shows many titles, so the keys are fetched from the
key service in batches.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache
from itertools import zip_longest
from typing import TYPE_CHECKING, Final

from sluicegate.schemas.errors import SluicegateError, Unavailable
from sluicegate.schemas.key_ids import KEY_ID_CHARS_MAX
from sluicegate.schemas.payload import NONE
from sluicegate.schemas.records import Sealed
from sluicegate.schemas.sealing import NoKeyring
from sluicegate.schemas.titles import KeyringTitleReader, Title, TitleReader, open_title
from sluicegate.streams.keys.client import KeyClient, create_key_client
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.keys.request import TitleKeys, split_into_batches

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

TITLE_SEC_MAX: Final = 2.0
"""How long the key service may take. Short, because everything works without titles."""


def create_title_reader(settings: Settings, signer: Callable[[], Signer]) -> TitleReader:
    """Create a title reader for a person, the web UI, notify or the auditor. ``signer`` is called on first use."""
    if settings.sealing == NONE:
        return KeyringTitleReader(NoKeyring())
    return ServiceTitles(lambda: create_key_client(settings, signer(), TITLE_SEC_MAX))


class ServiceTitles:
    """A `TitleReader` that asks the key service."""

    def __init__(self, client: Callable[[], KeyClient]) -> None:
        self._client = cache(client)

    def open(self, sealed: Sequence[Sealed], grounds: Sequence[str] = ()) -> list[Title | None]:
        """As `TitleReader.open`."""
        keys: dict[str, bytes] = {}
        pairs = zip_longest([envelope.key_id for envelope in sealed], grounds, fillvalue="")
        for batch in split_into_batches({pair for pair in pairs if 0 < len(pair[0]) <= KEY_ID_CHARS_MAX}):
            keys |= self._fetch_keys(batch).keys
        return [open_title(envelope, keys.get(envelope.key_id)) for envelope in sealed]

    def generation(self) -> str:
        """As `TitleReader.generation`."""
        return self._fetch_keys([]).generation

    def _fetch_keys(self, pairs: list[tuple[str, str]]) -> TitleKeys:
        key_ids, grounds = [key_id for key_id, _ in pairs], [ground for _, ground in pairs]
        try:
            return self._client().request(TitleKeys, verb="titles", key_ids=key_ids, grounds=grounds)
        except SluicegateError as error:  # a refusal may be temporary, too: the service may be of an older version
            raise Unavailable(f"titles cannot be shown: {error}") from None
