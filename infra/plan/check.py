"""Compare an externally administered Kafka with the plan, using only the tenant's own logins.

Each difference is a `Gap`. A gap is *fatal* if the tenant cannot run safely with it. For example:

    the topic `job.decisions` is missing          fatal
    an agent's login may write `job.decisions`    fatal
    the grants topic of one pool is missing       not fatal, because only that pool cannot work
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from sluicegate.infra.admin import RETENTION, TopicDifference, find_drift
from sluicegate.infra.plan.desired import Plan, plan_topics
from sluicegate.infra.plan.probe import Gap, find_login_gaps, is_worker_topic
from sluicegate.schemas.errors import BadInput, LoginRefused, Unavailable
from sluicegate.streams.contract.topics import DAY_MS, OUTPUTS, to_kafka_name, to_logical_name
from sluicegate.streams.kafka.connection import LOGGER, await_broker
from sluicegate.streams.keys.logins import (
    ADMIN,
    AUDITOR_LOGIN,
    SERVICES,
    build_kafka_config,
    ensure_passwords,
    load_logins,
    resolve_login,
)

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

REMEDY: Final = "`sluicegate kafka plan` prints what Kafka needs, and `sluicegate kafka check` lists every difference"
_LOGINS_AT_ONCE: Final = 8


def is_self_managed(settings: Settings) -> bool:
    """Whether Sluicegate sets up Kafka itself: the embedded one, or one whose `admin` is in the logins file."""
    return settings.embedded or ADMIN in load_logins(settings.logins_path)


def make_passwords(settings: Settings, plan: Plan) -> int:
    """Add missing passwords for the plan's SCRAM logins to the logins file, and return how many.

    Raises BadInput if the file cannot be changed, and Unavailable if other processes keep it locked.
    """
    logins = [login for login in plan.logins if plan.scram and login not in plan.without_password]
    try:
        return len(ensure_passwords(settings, logins))
    except OSError as error:
        missing = sorted(set(logins) - load_logins(settings.logins_path).keys())
        raise BadInput(
            f"logins file `{settings.logins_path}` cannot be written ({error.strerror}); "
            f"add passwords for {', '.join(missing)} yourself"
        ) from None


def find_gaps(settings: Settings, plan: Plan | None = None) -> list[Gap]:
    """List how the tenant's topics, and the logins of ``plan``, differ from what is expected. Raises Unavailable.

    Quotas are not compared: Kafka shows them only to whoever may read the settings of the whole cluster.
    """
    try:
        connection = build_kafka_config(settings, AUDITOR_LOGIN)
        await_broker(connection)
    except (BadInput, LoginRefused):
        reader = resolve_login(settings, AUDITOR_LOGIN)
        return [Gap(f"login `{reader}` does not exist, or its password is not in `{settings.logins_path}`", fatal=True)]
    try:
        differences = find_drift(settings, AdminClient(connection, logger=LOGGER))
    except (KafkaException, TimeoutError) as error:
        raise Unavailable(f"Kafka did not describe the topics: {error}; try again") from None
    missing_topics = {difference.topic for difference in differences if difference.setting == "topic"}
    hint = f" that `{connection['sasl.username']}` may see"
    all_gaps: list[Gap] = []
    for difference in differences:
        if difference.topic in missing_topics:
            all_gaps.append(Gap(f"{difference}{hint}", fatal=not is_worker_topic(difference.topic)))
        else:
            all_gaps.append(Gap(_describe_difference(settings, difference), fatal=not _only_limits_a_pool(difference)))
    if plan is not None and settings.enrolment is None:  # an enrolled host has no other passwords
        topics = [name for name in plan_topics(settings) if name not in missing_topics]
        with ThreadPoolExecutor(_LOGINS_AT_ONCE) as pool:
            for new_gaps in pool.map(lambda login: _check_login(settings, plan, login, topics), plan.logins):
                all_gaps += new_gaps
    return all_gaps


def _describe_difference(settings: Settings, difference: TopicDifference) -> str:
    """Describe a difference. For the retention of raw outputs, also name the setting that determines it."""
    if (difference.topic, difference.setting) != (to_kafka_name(settings.tenant, OUTPUTS), RETENTION):
        return str(difference)
    if difference.found.isdecimal() and int(difference.found) % DAY_MS == 0:
        days = int(difference.found) // DAY_MS
        return f"{difference}; if `content_retention_days` was {days} before, set it to {days} again"
    return f"{difference}; the setting `content_retention_days` determines the expected value"


def _only_limits_a_pool(difference: TopicDifference) -> bool:
    """Return whether a pool's topic merely has a smaller size limit. The gate ends the jobs that do not fit."""
    is_size = difference.setting == "max.message.bytes" and difference.found.isdecimal()
    return is_size and is_worker_topic(difference.topic) and int(difference.found) < int(difference.expected)


def _check_login(settings: Settings, plan: Plan, login: str, topics: list[str]) -> list[Gap]:
    user = to_logical_name(settings.tenant, login)
    is_required = user in SERVICES  # an agent that uses the agent API never logs in
    try:
        connection = build_kafka_config(settings, user)
    except BadInput:
        return [Gap(f"login `{login}` has no password in `{settings.logins_path}`", is_required)]
    return find_login_gaps(connection, plan.filter_logins([login]).rights, topics, needed=is_required)
