"""Schema registries: the schemas of this package (default), or a Confluent-compatible server.

Either is only a table of the ids of our own schemas. Agents choose the ids in their records, so no id is ever looked up
and no schema of a server is ever parsed: what a record means does not depend on what else a server holds or answers.
"""

from __future__ import annotations

import hashlib
import json
import ssl
import threading
from functools import cache
from typing import TYPE_CHECKING, Any, Final

import fastavro.schema

from sluicegate.schemas.avro import NAMESPACE, parsed_schema, schema_json
from sluicegate.schemas.codec import Registry
from sluicegate.schemas.errors import InvariantBroken, Unavailable, Undecodable
from sluicegate.schemas.events import EVENT_TYPES
from sluicegate.schemas.urls import mask_passwords, mask_url, split_login

if TYPE_CHECKING:
    from confluent_kafka.schema_registry import SchemaRegistryClient

TIMEOUT_SEC: Final = 10
_READ_ONLY_STATUSES: Final = (401, 403, 405, 422)
"""The HTTP statuses for a read-only login, or from a server in read-only mode."""
_ID_MAX: Final = 2**32 - 1


def compute_schema_id(schema: dict[str, Any]) -> int:
    """A deterministic id: 31 bits of the SHA-256 of the schema's parsing canonical form (Avro specification).

    So a released schema cannot change, not even by a field with a default: old records would have an unknown id.
    """
    canonical = fastavro.schema.to_parsing_canonical_form(schema)
    return int.from_bytes(hashlib.sha256(canonical.encode()).digest()[:4], "big") >> 1


def has_own_id(value: bytes) -> bool:
    """Whether a record's value begins with an id of `FileRegistry`, and so was written without a server."""
    try:
        get_registry("").get_schema(int.from_bytes(value[1:5], "big"))
    except Undecodable:
        return False
    return True


def _to_text(schema: dict[str, Any]) -> str:
    """Apicurio before 2.4 takes a default that begins with a brace for an object, unless the brace is escaped."""
    return json.dumps(schema).replace('"default": "{', '"default": "\\u007b')


class FileRegistry:
    """The schemas of this package; their ids are computed from their content."""

    def __init__(self) -> None:
        self._ids = {name: compute_schema_id(schema_json(name)) for name in EVENT_TYPES}
        self._schemas = {schema_id: schema_json(name) for name, schema_id in self._ids.items()}
        if len(self._schemas) != len(self._ids):
            raise InvariantBroken("two schemas have the same id; rename one event or use a schema registry")

    def get_id(self, name: str) -> int:
        """The id of an event's schema; raises KeyError for an unknown name."""
        return self._ids[name]

    def get_schema(self, schema_id: int) -> dict[str, Any]:
        """The schema with this id. Raises Undecodable for an unknown id."""
        try:
            return self._schemas[schema_id]
        except KeyError:
            raise Undecodable(f"this version does not know schema id `{schema_id}`") from None


class ServerRegistry:
    """A Confluent-compatible schema registry; subjects are ``<namespace>.<name>`` (RecordNameStrategy).

    It also knows the ids of `FileRegistry`, which a log has from before the server was set up.

    The first use registers all schemas, and after that the server is not asked again. Until that has worked, every
    use raises Unavailable, so no record is mistaken for malformed. A login in the URL is sent by Basic authentication.
    """

    def __init__(self, url: str) -> None:
        self._url = url
        self._names: dict[int, str] = {}
        self._lock = threading.Lock()

    def get_id(self, name: str) -> int:
        """The server's id for an event's schema; raises KeyError for an unknown name."""
        return {event: schema_id for schema_id, event in self._load_names().items()}[name]

    def get_schema(self, schema_id: int) -> dict[str, Any]:
        """Our schema with this id. Raises Undecodable for any other id."""
        name = self._load_names().get(schema_id)
        return get_registry("").get_schema(schema_id) if name is None else schema_json(name)

    def _load_names(self) -> dict[int, str]:
        with self._lock:
            self._names = self._names or self._register_all()
            return self._names

    def _register_all(self) -> dict[int, str]:
        from confluent_kafka.schema_registry import (
            SchemaRegistryClient,
        )  # slow to import, and most setups have no server

        try:
            with SchemaRegistryClient(self._build_config()) as client:
                names = {self._register(client, name): name for name in EVENT_TYPES}
        except Unavailable:
            raise
        except Exception as error:  # noqa: BLE001  # the client does not validate responses, so it may raise anything
            raise self._make_error(f"does not answer ({mask_passwords(str(error), self._url)})") from None
        own_names = {get_registry("").get_id(name): name for name in EVENT_TYPES}
        if len(names) != len(EVENT_TYPES) or any(own_names.get(key, name) != name for key, name in names.items()):
            raise self._make_error("gave two schemas the same id")
        return names

    def _build_config(self) -> dict[str, Any]:
        address, login = split_login(self._url)
        trusted = ssl.get_default_verify_paths()
        return {
            "url": address,
            "timeout": TIMEOUT_SEC,
            "max.retries": 0,  # callers retry, and others wait for the lock meanwhile
            "ssl.ca.location": trusted.cafile or trusted.capath,  # by default it ignores the system trust store
            **({} if login is None else {"basic.auth.user.info": ":".join(login)}),
        }

    def _register(self, client: SchemaRegistryClient, name: str) -> int:
        from confluent_kafka.schema_registry import Schema, SchemaRegistryError

        subject, schema = f"{NAMESPACE}.{name}", Schema(_to_text(schema_json(name)))
        schema_id: object
        try:
            schema_id = client.register_schema(subject, schema)
        except SchemaRegistryError as error:
            refusal = self._make_error(f"answered {error.http_status_code} to the schema of subject `{subject}`")
            if error.http_status_code not in _READ_ONLY_STATUSES:
                raise refusal from None
            try:
                schema_id = client.lookup_schema(subject, schema).schema_id  # somebody else may have registered it
            except SchemaRegistryError:
                raise refusal from None
        if not isinstance(schema_id, int) or not 0 <= schema_id <= _ID_MAX:
            raise self._make_error(f"gave no id for subject `{subject}`")
        return schema_id

    def _make_error(self, fault: str) -> Unavailable:
        return Unavailable(
            f"the registry at `{mask_url(self._url)}` {fault}; check the server and the setting `registry_url`"
        )


@cache
def get_registry(url: str) -> Registry:
    """The registry for the setting `registry_url`; the schemas of this package if it is empty."""
    parsed_schema("Intent")
    return ServerRegistry(url) if url else FileRegistry()
