"""Compute the names of the changelog topics, in which the engines and the worker pools keep their state.

`sluicegate up` needs the names to create and protect these topics before an engine starts. Quix Streams builds a name
from the consumer group, the sorted inputs and the store:

    >>> build_changelog_name("default", APPLICATIONS["desk"])
    'changelog__desk--approval.requests--approval.verdicts--timer.fired.desk--default'

An application that gets an additional input therefore starts with empty state. A test compares these names with the
names that Quix builds.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract.topics import APPLICATIONS, MESSAGE_BYTES_MAX, TAKEN_PREFIX, Application, to_kafka_name

STORE: Final = "default"
"""Quix's name for the store of a frame."""
TIMERS_CHANGELOG: Final = "timers-changelog"
"""The logical name of the changelog behind the timer service's Faust table."""


def build_changelog_name(tenant: str, application: Application) -> str:
    """The Kafka name of the changelog of an exactly-once application."""
    inputs = "--".join(sorted(to_kafka_name(tenant, name) for name in application.inputs))
    return f"{build_changelog_prefix(tenant, application.name)}{inputs}--{STORE}"


def build_changelog_prefix(tenant: str, name: str) -> str:
    """The common prefix of all changelogs of one application, including the final delimiter."""
    return f"changelog__{to_kafka_name(tenant, name)}--"


def build_changelog_config() -> dict[str, str]:
    """Return the Kafka settings of a changelog. Only changelogs are compacted, because the log can rebuild them."""
    return {
        "cleanup.policy": "compact",
        "max.message.bytes": str(MESSAGE_BYTES_MAX),
        "message.timestamp.type": "CreateTime",
    }


def list_pool_changelogs(tenant: str, pools: Iterable[str]) -> list[str]:
    """The Kafka names of the topics in which these pools keep their positions. The agents' own pool has no workers."""
    return [to_kafka_name(tenant, TAKEN_PREFIX + pool) for pool in pools if pool != AGENT_POOL]


def list_changelogs(tenant: str, pools: Iterable[str]) -> tuple[str, ...]:
    """The Kafka names of every changelog of a tenant with these pools."""
    quix = tuple(build_changelog_name(tenant, app) for app in APPLICATIONS.values() if app.exactly_once)
    return (*quix, to_kafka_name(tenant, TIMERS_CHANGELOG), *list_pool_changelogs(tenant, pools))
