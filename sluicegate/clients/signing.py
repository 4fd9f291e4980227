"""The base classes of the clients. `SigningClient` signs and publishes events, and `AsyncClient` adapts to asyncio."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Generic, Protocol, Self, TypeVar

from sluicegate.clients.agent_login import ensure_agent_login
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import Event
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.kafka.client import Publisher, RecordMetadata
from sluicegate.streams.keys.identity import Signer

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


class SigningClient:
    """A Kafka connection that signs what it writes. Call ``close`` at the end, or use it in a ``with`` block."""

    def __init__(self, settings: Settings, user: str, signer: Signer) -> None:
        if user.startswith("agent."):
            ensure_agent_login(settings, user.removeprefix("agent."), has_key=True)
        self._settings, self._user = settings, user
        self._signer = signer
        self._codec = Codec(get_registry(settings.registry_url))
        self._publisher = Publisher(settings, user)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections."""
        self._publisher.close()

    def _write(
        self, topic: str, key: str, event: Event, record_id: str, issued_at_ms: int | None = None
    ) -> RecordMetadata:
        return self._publisher.publish_signed(
            self._signer, self._codec, topic, key.encode(), event, record_id, issued_at_ms
        )


class Closable(Protocol):
    """A client that can be closed."""

    def close(self) -> None: ...


C = TypeVar("C", bound=Closable)


class AsyncClient(Generic[C]):
    """The asyncio form of a client: it connects in an ``async with`` block, and does its work in threads."""

    def __init__(self, factory: Callable[[], C]) -> None:
        self._factory = factory
        self._client: C | None = None

    async def __aenter__(self) -> Self:
        self._client = await asyncio.to_thread(self._factory)
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._client is not None:
            await asyncio.to_thread(self._client.close)
            self._client = None

    def connected(self) -> C:
        """Return the wrapped synchronous client. Raises BadInput outside of an `async with` block."""
        if self._client is None:
            raise BadInput("the client is not connected; use it in an `async with` block")
        return self._client
