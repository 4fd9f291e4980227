"""Compares a Kafka that others administer with a plan, using only the tenant's own logins."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from sluicegate.infra.admin import drift
from sluicegate.infra.plan.probe import Gap, login_gaps
from sluicegate.infra.plan.wanted import Plan, wanted_topics
from sluicegate.schemas.errors import BadInput, LoginRefused, Unavailable
from sluicegate.streams.contract.topics import logical
from sluicegate.streams.kafka.connection import LOGGER, await_broker
from sluicegate.streams.keys.logins import (
    ADMIN,
    READER,
    SERVICES,
    kafka_config,
    load_logins,
    login_of,
    new_password,
    save_logins,
)

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

REMEDY: Final = "`sluicegate kafka plan` prints what Kafka needs, and `sluicegate kafka check` all that differs"
_LOGINS_AT_ONCE: Final = 8


def administered(settings: Settings) -> bool:
    """Whether Sluicegate sets up Kafka itself: the embedded one, or one whose `admin` is in the logins file."""
    return settings.embedded or ADMIN in load_logins(settings.logins_path)


def make_passwords(settings: Settings, plan: Plan) -> int:
    """Add a password to the logins file for each SCRAM login of the plan that has none; how many. Raises BadInput."""
    known = load_logins(settings.logins_path)
    fresh = {login: new_password() for login in plan.logins if plan.scram and login not in known}
    try:
        if fresh:
            save_logins(settings.logins_path, known | fresh)
    except OSError as error:
        raise BadInput(
            f"logins file `{settings.logins_path}` cannot be written ({error.strerror}); "
            f"add passwords for {', '.join(fresh)} yourself"
        ) from None
    return len(fresh)


def gaps(settings: Settings, plan: Plan | None = None) -> list[Gap]:
    """How the tenant's topics, and the logins of ``plan``, differ from what they should be. Raises Unavailable.

    Quotas are not compared: Kafka shows them only to whoever may read the settings of the whole cluster.
    """
    try:
        connection = kafka_config(settings, READER)
        await_broker(connection)
    except (BadInput, LoginRefused):
        reader = login_of(settings, READER)
        return [Gap(f"login `{reader}` does not exist, or its password is not in `{settings.logins_path}`", fatal=True)]
    try:
        differences = drift(settings, AdminClient(connection, logger=LOGGER))
    except (KafkaException, TimeoutError) as error:
        raise Unavailable(f"Kafka did not describe the topics: {error}; try again") from None
    unseen = {each.topic for each in differences if each.setting == "topic"}
    hint = f" that `{connection['sasl.username']}` may see"
    found = [Gap(f"{each}{hint * (each.topic in unseen)}", fatal=True) for each in differences]
    if plan is not None and settings.enrolment is None:  # an enrolled host has no other passwords
        topics = [name for name in wanted_topics(settings) if name not in unseen]
        with ThreadPoolExecutor(_LOGINS_AT_ONCE) as pool:
            for more in pool.map(lambda login: _of_login(settings, plan, login, topics), plan.logins):
                found += more
    return found


def _of_login(settings: Settings, plan: Plan, login: str, topics: list[str]) -> list[Gap]:
    user = logical(settings.tenant, login)
    needed = user in SERVICES  # an agent that uses the door never logs in
    try:
        connection = kafka_config(settings, user)
    except BadInput:
        return [Gap(f"login `{login}` has no password in `{settings.logins_path}`", needed)]
    return login_gaps(connection, plan.only([login]).rights, topics, needed=needed)
