"""Describe the topic table as an AsyncAPI 3 document, for API catalogues and code generators. Pure.

Each topic becomes a channel with a `send` and a `receive` operation. Each event class becomes a message with its Avro
schema.
"""

from __future__ import annotations

from typing import Any

from sluicegate.schemas.avro import schema_json
from sluicegate.streams.contract.topics import TIMER_OWNERS, TOPICS, TopicSpec, to_kafka_name


def build_asyncapi(tenant: str, partitions: int, version: str) -> dict[str, Any]:
    """Build the document as JSON values. It names no server and omits the changelogs, which are internal."""
    events = sorted({name for spec in TOPICS for name in spec.types})
    return {
        "asyncapi": "3.0.0",
        "info": {
            "title": "Sluicegate",
            "version": version,
            "description": "Read with `isolation.level=read_committed`, and write with the murmur2 partitioner. "
            "The tags of an operation are the roles that may use it. What agents, workers, reviewers and operators "
            "write counts only with a signature in its headers, which docs/reference/protocol.md specifies.",
            "license": {"name": "Apache-2.0"},
        },
        "defaultContentType": "application/avro",
        "channels": {spec.name: _build_channel(spec, tenant, partitions) for spec in TOPICS},
        "operations": {
            f"{action}.{spec.name}": {
                "action": action,
                "channel": {"$ref": f"#/channels/{spec.name}"},
                "tags": [{"name": role} for role in sorted(roles)],
            }
            for spec in TOPICS
            for action, roles in (("send", spec.writers), ("receive", spec.readers))
        },
        "components": {"messages": {name: _build_message(name) for name in events}},
    }


def _build_channel(spec: TopicSpec, tenant: str, partitions: int) -> dict[str, Any]:
    config = spec.config()
    numbers = {name: int(config[name]) for name in ("retention.ms", "retention.bytes", "max.message.bytes")}
    binding = {
        "partitions": 1 if spec.single_partition else partitions,
        "topicConfiguration": {**config, **numbers, "cleanup.policy": [config["cleanup.policy"]]},
        "bindingVersion": "0.5.0",
    }
    parameters = {"pool": {"description": "A pool of workers."}, "owner": {"enum": list(TIMER_OWNERS)}}
    channel: dict[str, Any] = {
        "address": to_kafka_name(tenant, f"{spec.name}.{{{spec.one_per}}}" if spec.one_per else spec.name),
        "description": f"Key of a record: {spec.key}.",
        "messages": {name: {"$ref": f"#/components/messages/{name}"} for name in spec.types},
        "bindings": {"kafka": binding},
    }
    if spec.one_per:
        channel["parameters"] = {spec.one_per: parameters[spec.one_per]}
    return channel


def _build_message(name: str) -> dict[str, Any]:
    binding = {"schemaIdLocation": "payload", "schemaIdPayloadEncoding": "confluent", "bindingVersion": "0.5.0"}
    return {
        "name": name,
        "headers": {"type": "object", "properties": _build_headers(name)},
        "payload": {"schemaFormat": "application/vnd.apache.avro+json;version=1.9.0", "schema": schema_json(name)},
        "bindings": {"kafka": {"key": {"type": "string"}, **binding}},
    }


def _build_headers(name: str) -> dict[str, Any]:
    texts = {
        "ce_specversion": "`1.0`: the headers are those of CloudEvents, in binary mode",
        "ce_source": "who wrote it",
        "ce_type": f"`sluicegate.{name}.v1`",
        "traceparent": "optional; W3C Trace Context",
        "ce_id": "id of the record; part of what is signed",
        "sg_key_id": "if signed: by whom, as `kind/name` or `kind/name#member`",
        "sg_issued_at_ms": "if signed: when, in ms since the epoch, as decimal digits",
        "sg_signature": "if signed: the raw bytes of HMAC-SHA256 or Ed25519",
    }
    headers = {header: {"type": "string", "description": text} for header, text in texts.items()}
    return headers | {"sg_signature": headers["sg_signature"] | {"format": "binary"}}
