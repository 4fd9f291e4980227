"""Names of the changelog topics in which the engines keep their state, so that `up` can create and protect them first.

Quix Streams builds the name from the group, the sorted inputs and the store. So an additional input starts with empty
state. A test compares these names with those of Quix.
"""

from __future__ import annotations

from typing import Final

from sluicegate.streams.contract.topics import APPLICATIONS, MESSAGE_BYTES_MAX, Application, to_kafka_name

STORE: Final = "default"
"""Quix's name for the store of a frame."""
TIMERS_CHANGELOG: Final = "timers-changelog"
"""The Faust table of the timer service; logical name."""


def build_changelog_name(tenant: str, application: Application) -> str:
    """The Kafka name of the changelog of an exactly-once application."""
    inputs = "--".join(sorted(to_kafka_name(tenant, name) for name in application.inputs))
    return f"{build_changelog_prefix(tenant, application.name)}{inputs}--{STORE}"


def build_changelog_prefix(tenant: str, name: str) -> str:
    """The common prefix of all changelogs of one application, including the final delimiter."""
    return f"changelog__{to_kafka_name(tenant, name)}--"


def build_changelog_config() -> dict[str, str]:
    """Topic settings of changelogs, the only compacted topics: the log can rebuild what they hold."""
    return {
        "cleanup.policy": "compact",
        "max.message.bytes": str(MESSAGE_BYTES_MAX),
        "message.timestamp.type": "CreateTime",
    }


def list_changelogs(tenant: str) -> tuple[str, ...]:
    """The Kafka names of every changelog of a tenant."""
    quix = tuple(build_changelog_name(tenant, app) for app in APPLICATIONS.values() if app.exactly_once)
    return (*quix, to_kafka_name(tenant, TIMERS_CHANGELOG))
