"""Map the schema id at the start of each record to one of our Avro schemas.

By default, `FileRegistry` computes the ids from the schemas in this package. If the setting `registry_url` names a
Confluent-compatible server, `ServerRegistry` uses the ids that the server assigns.

Both are only tables of our own schemas. An agent can put any id into its records, so an unknown id is never looked up
at the server, and no schema from the server is ever parsed. The meaning of a record therefore does not depend on what
else the server holds or answers.
"""

from __future__ import annotations

import json
import ssl
import threading
from collections.abc import Mapping
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from sluicegate.outbound.libraries import create_registry_client
from sluicegate.schemas.avro import NAMESPACE
from sluicegate.schemas.catalogue import SchemaVersion, list_all_versions, load_schema
from sluicegate.schemas.codec import Registry, read_schema_id
from sluicegate.schemas.errors import InvariantBroken, Unavailable, Undecodable
from sluicegate.text.urls import mask_passwords, mask_url, split_login

if TYPE_CHECKING:
    from confluent_kafka.schema_registry import SchemaRegistryClient

TIMEOUT_SEC: Final = 10
_READ_ONLY_STATUSES: Final = (401, 403, 405, 422)
"""The HTTP statuses for a read-only login, or from a server in read-only mode."""
_ID_MAX: Final = 2**32 - 1


def has_own_id(value: bytes) -> bool:
    """Return whether a record's value begins with an id of `FileRegistry`, so it was written without a server."""
    try:
        get_registry("").get_version(read_schema_id(value))
    except Undecodable:
        return False
    return True


def _to_text(schema: dict[str, Any]) -> str:
    """Return a schema as JSON text for a registry server.

    Apicurio before 2.4 mistakes a default that begins with a brace for an object, unless the brace is escaped.
    """
    return json.dumps(schema).replace('"default": "{', '"default": "\\u007b')


class FileRegistry:
    """The schemas of this package, with ids that are computed from their content.

    ``aliases`` maps a server's ids to the computed ids. With aliases, a copy of a log can be read without the server.
    """

    def __init__(self, aliases: Mapping[int, int] | None = None) -> None:
        versions = list_all_versions()
        self._versions = {version.id: version for version in versions}
        if len(self._versions) != len(versions):
            raise InvariantBroken("two schemas have the same id; rename one event or use a schema registry")
        self._aliases = {alias: own for alias, own in (aliases or {}).items() if alias not in self._versions}
        self._written_ids = {own: alias for alias, own in self._aliases.items()}

    def get_id(self, version: SchemaVersion) -> int:
        """The id of a schema, or its alias."""
        return self._written_ids.get(version.id, version.id)

    def get_version(self, schema_id: int) -> SchemaVersion:
        """The schema with this id. Raises Undecodable for an unknown id."""
        try:
            return self._versions[self._aliases.get(schema_id, schema_id)]
        except KeyError:
            raise Undecodable(f"this version does not know schema id `{schema_id}`") from None


def list_aliases(registry: Registry) -> dict[int, int]:
    """Return the ``aliases`` with which a `FileRegistry` stands in for this registry. Raises Unavailable."""
    ids = {registry.get_id(version): version.id for version in list_all_versions()}
    return {alias: own for alias, own in ids.items() if alias != own}


class ServerRegistry:
    """A Confluent-compatible schema registry; subjects are ``<namespace>.<name>`` (RecordNameStrategy).

    It also knows the ids of `FileRegistry`, which a log has from before the server was set up.

    The first use registers all schemas, and after that the server is not asked again. Until that has worked, every
    use raises Unavailable, so no record is mistaken for malformed. A login in the URL is sent by Basic authentication.
    """

    def __init__(self, url: str) -> None:
        self._url = url
        self._versions: dict[int, SchemaVersion] = {}
        self._lock = threading.Lock()

    def get_id(self, version: SchemaVersion) -> int:
        """The server's id for a schema."""
        return {known: schema_id for schema_id, known in self._load_versions().items()}[version]

    def get_version(self, schema_id: int) -> SchemaVersion:
        """Our schema with this id. Raises Undecodable for any other id."""
        return self._load_versions().get(schema_id) or get_registry("").get_version(schema_id)

    def _load_versions(self) -> dict[int, SchemaVersion]:
        with self._lock:
            self._versions = self._versions or self._register_all()
            return self._versions

    def _register_all(self) -> dict[int, SchemaVersion]:
        own = {version.id: version for version in list_all_versions()}
        try:
            with create_registry_client(self._build_config()) as client:
                versions = {self._register(client, version): version for version in own.values()}
        except Unavailable:
            raise
        except Exception as error:  # noqa: BLE001  # the client does not validate responses, so it may raise anything
            raise self._make_error(f"does not answer ({mask_passwords(str(error), self._url)})") from None
        if len(versions) != len(own) or any(own.get(key, version) != version for key, version in versions.items()):
            raise self._make_error("gave two schemas the same id")
        return versions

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

    def _register(self, client: SchemaRegistryClient, version: SchemaVersion) -> int:
        from confluent_kafka.schema_registry import Schema, SchemaRegistryError

        subject, schema = f"{NAMESPACE}.{version.name}", Schema(_to_text(load_schema(version)))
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
    return ServerRegistry(url) if url else FileRegistry()
