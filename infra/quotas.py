"""Set Kafka quotas, which limit how much each login may write, read and request.

The gate reads a partition in order, so an agent that writes too fast delays all agents on that partition, even if its
jobs are refused. Only Kafka can slow that agent down. Kafka accepts the data, and then does not answer on that
connection until the average of the last seconds (`quota.window.num`) is low enough.

`plan_quotas` in `plan/desired.py` chooses the limits. librdkafka cannot set quotas, so this module uses aiokafka.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, Any, Final, TypeVar

from sluicegate.extras import format_install_advice
from sluicegate.infra.batches import split_into_batches
from sluicegate.infra.plan.desired import plan_quotas
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.keys.logins import ADMIN, build_kafka_config, resolve_login
from sluicegate.streams.process.deadline import Deadline

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

USER: Final = "user"
REQUEST_TIMEOUT_SEC: Final = 30.0
PROPAGATION_SEC_MAX: Final = 15.0
_POLL_SEC: Final = 0.02
_ANY_SPECIFIED: Final = 2
T = TypeVar("T")


def ensure_quotas(settings: Settings, users: Iterable[str]) -> None:
    """Give these logins (named without the tenant) the quotas of the settings, and wait until they take effect.

    Raises Unavailable if Kafka does not answer or refuses it, BadInput if aiokafka is not installed.
    """
    desired = {resolve_login(settings, user): plan_quotas(settings, user) for user in users}
    if desired:
        _run_with_client(settings, lambda client: _apply_quotas(client, desired))


def fetch_quotas(settings: Settings) -> dict[str, dict[str, float]]:
    """Fetch the quotas of every login in the cluster that has its own, by Kafka name. Raises Unavailable."""
    return _run_with_client(settings, _describe_quotas)


def _run_with_client(settings: Settings, action: Callable[[Any], Awaitable[T]]) -> T:
    try:
        from aiokafka.client import AIOKafkaClient  # type: ignore[import-untyped]  # published without types
        from aiokafka.errors import KafkaError  # type: ignore[import-untyped]  # as above
    except ImportError:
        raise BadInput(f"setting quotas needs aiokafka; {format_install_advice('engine')}") from None
    connection = build_kafka_config(settings, ADMIN)

    async def run() -> T:
        secure = settings.security_protocol == "SASL_SSL"
        client = AIOKafkaClient(
            bootstrap_servers=connection["bootstrap.servers"].split(","),
            client_id="sluicegate-quotas",
            security_protocol=settings.security_protocol,
            ssl_context=ssl.create_default_context(cafile=settings.ssl_ca_location or None) if secure else None,
            sasl_mechanism=settings.sasl_mechanism,
            sasl_plain_username=connection["sasl.username"],
            sasl_plain_password=connection["sasl.password"],
            request_timeout_ms=int(REQUEST_TIMEOUT_SEC * 1000),
        )
        try:
            await client.bootstrap()
            return await action(client)
        finally:
            await client.close()

    try:
        return asyncio.run(run())
    except (KafkaError, OSError, TimeoutError) as error:
        raise Unavailable(f"Kafka did not accept the quotas: {error}; check that it is running") from None


async def _find_outdated(client: Any, desired: dict[str, dict[str, int]]) -> list[str]:
    """Return the logins whose quotas in Kafka are missing or differ from the desired ones."""
    existing = await _describe_quotas(client)
    return [login for login, limits in desired.items() if not limits.items() <= existing.get(login, {}).items()]


async def _apply_quotas(client: Any, desired: dict[str, dict[str, int]]) -> None:
    missing = await _find_outdated(client, desired)
    if not missing:
        return
    from sluicegate.infra.quota_requests import AlterClientQuotas

    entries = [
        ([(USER, login)], [(name, float(limit), False) for name, limit in desired[login].items()]) for login in missing
    ]
    for batch in split_into_batches(entries, records_each=max(map(len, desired.values()))):
        response = await client.send(client.get_random_node(), AlterClientQuotas(batch))
        for code, message, _ in response.entries:
            _check_response(code, message)
    deadline = Deadline(PROPAGATION_SEC_MAX)
    while await _find_outdated(client, desired):
        if deadline.has_passed:
            raise Unavailable(
                f"Kafka accepted the quotas, but they have no effect after {PROPAGATION_SEC_MAX:g} s; try again"
            )
        await asyncio.sleep(_POLL_SEC)


async def _describe_quotas(client: Any) -> dict[str, dict[str, float]]:
    from sluicegate.infra.quota_requests import DescribeClientQuotas

    response = await client.send(client.get_random_node(), DescribeClientQuotas([(USER, _ANY_SPECIFIED, None)], True))
    _check_response(response.error_code, response.error_message)
    return {
        entity[0][1]: dict(values) for entity, values in response.entries or [] if len(entity) == 1 and entity[0][1]
    }


def _check_response(code: int, message: str | None) -> None:
    if code:
        raise Unavailable(
            f"Kafka did not accept the quotas: {message or f'error {code}'};"
            f" check that the login `{ADMIN}` has ALTER_CONFIGS and DESCRIBE_CONFIGS on the cluster"
        )
