"""Limits what each login may write, read and ask of a broker, with Kafka's quotas.

The gate reads a partition in order, so an agent that writes too fast delays all agents on that partition, even if its
jobs are refused. Only Kafka can slow it down: it accepts the data, then does not answer on that connection until the
average of the last seconds (`quota.window.num`) is low enough. librdkafka cannot set quotas, so this uses aiokafka
(KIP-546, version 0 of both requests).
"""

from __future__ import annotations

import asyncio
import ssl
import time
from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, Any, Final, TypeVar

from sluicegate.infra.plan.wanted import quotas_of
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.keys.logins import ADMIN, kafka_config, login_of

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

USER: Final = "user"
ANSWER_SEC_MAX: Final = 30.0
HOLD_SEC_MAX: Final = 15.0
_LOOK_SEC: Final = 0.02
_ANY_SPECIFIED: Final = 2
T = TypeVar("T")


def ensure_quotas(settings: Settings, users: Iterable[str]) -> None:
    """Give these logins (named without the tenant) the quotas of the settings, and wait until they take effect.

    Raises Unavailable if Kafka does not answer or refuses it, BadInput if aiokafka is not installed.
    """
    wanted = {login_of(settings, user): quotas_of(settings, user) for user in users}
    if wanted:
        _run(settings, lambda client: _ensure(client, wanted))


def quotas(settings: Settings) -> dict[str, dict[str, float]]:
    """The quotas of each login of the cluster that has its own, by Kafka's names. Raises Unavailable."""
    return _run(settings, _describe)


def _run(settings: Settings, action: Callable[[Any], Awaitable[T]]) -> T:
    try:
        from aiokafka.client import AIOKafkaClient  # type: ignore[import-untyped]  # published without types
        from aiokafka.errors import KafkaError  # type: ignore[import-untyped]  # as above
    except ImportError:
        raise BadInput("setting quotas needs aiokafka; install `sluicegate[engine]`") from None
    connection = kafka_config(settings, ADMIN)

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
            request_timeout_ms=int(ANSWER_SEC_MAX * 1000),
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


async def _missing(client: Any, wanted: dict[str, dict[str, int]]) -> list[str]:
    there = await _describe(client)
    return [login for login, limits in wanted.items() if not limits.items() <= there.get(login, {}).items()]


async def _ensure(client: Any, wanted: dict[str, dict[str, int]]) -> None:
    missing = await _missing(client, wanted)
    if not missing:
        return
    from sluicegate.infra.quota_requests import AlterClientQuotas

    entries = [
        ([(USER, login)], [(name, float(limit), False) for name, limit in wanted[login].items()]) for login in missing
    ]
    answer = await client.send(client.get_random_node(), AlterClientQuotas(entries))
    for code, message, _ in answer.entries:
        _check(code, message)
    deadline = time.monotonic() + HOLD_SEC_MAX
    while await _missing(client, wanted):
        if time.monotonic() > deadline:
            raise Unavailable(f"Kafka accepted the quotas, but they have no effect after {HOLD_SEC_MAX:g} s; try again")
        await asyncio.sleep(_LOOK_SEC)


async def _describe(client: Any) -> dict[str, dict[str, float]]:
    from sluicegate.infra.quota_requests import DescribeClientQuotas

    answer = await client.send(client.get_random_node(), DescribeClientQuotas([(USER, _ANY_SPECIFIED, None)], True))
    _check(answer.error_code, answer.error_message)
    return {entity[0][1]: dict(values) for entity, values in answer.entries or [] if len(entity) == 1 and entity[0][1]}


def _check(code: int, message: str | None) -> None:
    if code:
        raise Unavailable(
            f"Kafka did not accept the quotas: {message or f'error {code}'};"
            f" check that the login `{ADMIN}` has ALTER_CONFIGS and DESCRIBE_CONFIGS on the cluster"
        )
