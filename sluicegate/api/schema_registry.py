"""A read-only Confluent Schema Registry API, so that stock serializers and Kafka UIs can use our topics.

    GET /registry/subjects                                        lists all subjects
    GET /registry/subjects/sluicegate.Decision/versions/latest    returns the Avro schema of `Decision`

Each event has the subject `sluicegate.<Event>`. Each Kafka topic has the subject `TOPIC-value`, whose versions are the
schemas of all events on that topic. The latest version is the topic's main event.

The registry needs no token, because the schemas are public.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from functools import cache
from typing import Any, Final

from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from sluicegate.schemas.avro import NAMESPACE
from sluicegate.schemas.catalogue import SchemaVersion, compute_schema_id, list_versions, load_schema
from sluicegate.schemas.codec import Registry
from sluicegate.schemas.errors import Undecodable
from sluicegate.schemas.events import EVENT_TYPES
from sluicegate.streams.contract.topics import get_topic_spec, list_topic_names, to_kafka_name

PATH: Final = "/registry"
BODY_BYTES_MAX: Final = 100_000
_MEDIA_TYPE: Final = "application/vnd.schemaregistry.v1+json"
_CONSTANTS: Final = {
    "": {},
    "schemas/types": ["AVRO"],
    "config": {"compatibilityLevel": "NONE"},
    "mode": {"mode": "READONLY"},
}


class RegistryError(Exception):
    """An error with Confluent's code, whose first three digits are the HTTP status."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code


class SchemaCatalogue:
    """Answers the requests of the API. ``list_pools`` names the pools, each of which has a topic of grants."""

    def __init__(self, registry: Registry, tenant: str, list_pools: Callable[[], Iterable[str]]) -> None:
        self._registry, self._tenant, self._list_pools = registry, tenant, list_pools

    def answer(self, method: str, path: str, body: bytes) -> Any:
        """Return the JSON value for a request; ``path`` has no slash at either end. Raises RegistryError."""
        match method, path.split("/"):
            case "GET", _ if path in _CONSTANTS:
                return _CONSTANTS[path]
            case "GET", [("config" | "mode") as name, _]:
                return _CONSTANTS[name]
            case "GET", ["schemas", "ids", number, *rest]:
                return self._describe_id(number, "/".join(rest))
            case "GET", ["subjects"]:
                return sorted(self._list_subjects())
            case "GET", ["subjects", subject, "versions"]:
                return list(range(1, len(self._list_schemas(subject)) + 1))
            case "GET", ["subjects", subject, "versions", version]:
                return self._describe_version(subject, version)
            case "GET", ["subjects", subject, "versions", version, "schema"]:
                return json.loads(self._describe_version(subject, version)["schema"])
            case "POST", ["subjects", subject] | ["subjects", subject, "versions"]:
                return self._find_version(subject, body)
            case "GET", _:
                raise RegistryError(404, "this registry has no such resource")
            case _:
                raise RegistryError(40301, "this registry is read-only: it has the schemas of Sluicegate")

    def _list_subjects(self) -> dict[str, list[SchemaVersion]]:
        by_topic = {
            f"{to_kafka_name(self._tenant, topic)}-value": get_topic_spec(topic).types[::-1]
            for topic in list_topic_names(tuple(self._list_pools()))
            if get_topic_spec(topic).types
        }
        subjects = by_topic | {f"{NAMESPACE}.{name}": (name,) for name in EVENT_TYPES}
        return {
            subject: [version for name in names for version in list_versions(name)]
            for subject, names in subjects.items()
        }

    def _list_schemas(self, subject: str) -> list[SchemaVersion]:
        if (schemas := self._list_subjects().get(subject)) is None:
            raise RegistryError(40401, f"there is no subject `{subject[:200]}`; `GET /subjects` lists them")
        return schemas

    def _describe_id(self, number: str, part: str) -> Any:
        try:
            found = self._registry.get_version(int(number))
        except (ValueError, Undecodable):
            raise RegistryError(40403, f"no schema of Sluicegate has the id `{number[:20]}`") from None
        versions = [
            {"subject": subject, "version": schemas.index(found) + 1}
            for subject, schemas in self._list_subjects().items()
            if found in schemas
        ]
        schema, subjects = load_schema(found), [version["subject"] for version in versions]
        parts = {"": {"schema": json.dumps(schema)}, "schema": schema, "versions": versions, "subjects": subjects}
        if part not in parts:
            raise RegistryError(404, "this registry has no such resource")
        return parts[part]

    def _describe_version(self, subject: str, version: str) -> dict[str, Any]:
        schemas = self._list_schemas(subject)
        numbers = {str(number): number for number in range(1, len(schemas) + 1)}
        number = len(schemas) if version in ("latest", "-1") else numbers.get(version)
        if number is None:
            raise RegistryError(40402, f"`{subject}` has the versions 1 to {len(schemas)}")
        schema, schema_id = load_schema(schemas[number - 1]), self._registry.get_id(schemas[number - 1])
        return {"subject": subject, "version": number, "id": schema_id, "schema": json.dumps(schema)}

    def _find_version(self, subject: str, body: bytes) -> dict[str, Any]:
        """Return the version of a subject that has the posted schema. Comments and defaults may differ.

        This also answers an attempt to register a schema, which therefore succeeds only for a schema that exists.
        """
        schemas = self._list_schemas(subject)
        try:
            wanted = compute_schema_id(json.loads(json.loads(body)["schema"]))
        except Exception:  # noqa: BLE001  # fastavro raises many kinds of errors for an invalid schema
            raise RegistryError(42201, "the body has no valid Avro `schema`") from None
        for number, version in enumerate(schemas, 1):
            if version.id == wanted:
                return self._describe_version(subject, str(number))
        raise RegistryError(40403, f"this is none of the schemas of `{subject}`, and no other can be registered")


def build_registry_routes(create_catalogue: Callable[[], SchemaCatalogue]) -> list[Route]:
    """Build the routes below `PATH`."""
    get_catalogue = cache(create_catalogue)

    async def respond(request: Request) -> Response:
        try:
            body = b""
            async for chunk in request.stream():
                body += chunk
                if len(body) > BODY_BYTES_MAX:
                    raise RegistryError(41301, f"no schema of Sluicegate has more than {BODY_BYTES_MAX} bytes")  # noqa: TRY301
            answer = get_catalogue().answer(request.method, request.path_params.get("path", "").strip("/"), body)
        except RegistryError as error:
            return JSONResponse({"error_code": error.code, "message": str(error)}, int(str(error.code)[:3]))
        return JSONResponse(answer, media_type=_MEDIA_TYPE)

    return [Route(path, respond, methods=["GET", "POST", "PUT", "DELETE"]) for path in (PATH, f"{PATH}/{{path:path}}")]
