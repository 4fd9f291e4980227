"""The first contact with Kafka: checks that it answers and accepts the login.

librdkafka retries a refused password for ever and reports it only to a callback that blocking calls do not run. So
every process starts with this check.
"""

from __future__ import annotations

import logging
import math
import re
import time
from collections.abc import Callable, Mapping
from typing import Final

from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AdminClient

from sluicegate.schemas.errors import LoginRefused, Unavailable
from sluicegate.streams.contract.engine import CLUSTER_SESSION_TIMEOUT_MS, SESSION_TIMEOUT_MS

LOGGER: Final = logging.getLogger("sluicegate.kafka")
LOGGER.addHandler(logging.NullHandler())  # log lines of librdkafka, shown only if this logger is enabled

BROKER_WAIT_SEC_MAX: Final = 30.0
ANSWERED_SEC: Final = 5.0
"""How long an answer to a login counts for further clients of this process. Each login costs 20 ms of computing."""
_TRY_SEC: Final = 0.5
_answered_at: Final[dict[tuple[str, ...], float]] = {}
"""The address, name and password of each login that Kafka accepted, and when."""
_clusters: Final[set[str]] = set()
"""The addresses at which several brokers were seen."""
_LOGIN_ERRORS: Final = frozenset((KafkaError._AUTHENTICATION, KafkaError.SASL_AUTHENTICATION_FAILED))
_LOST: Final = re.compile(r"failed: Local: (?!Authentication)")
"""How librdkafka reports a connection that was lost, or timed out, during the login."""
_NEVER_UP: Final = re.compile(r"ms in state (INIT|DOWN|TRY_CONNECT|CONNECT|SSL_HANDSHAKE|APIVERSION_QUERY)\b")
"""How it reports a connection that failed before it could carry a request of ours."""


def refuses_login(error: KafkaError) -> bool:
    """Whether Kafka refused a login. A connection lost during the login has the same code, but is tried again."""
    return error.code() in _LOGIN_ERRORS and _LOST.search(error.str()) is None


def await_broker(connection: Mapping[str, str], wait_sec: float = BROKER_WAIT_SEC_MAX) -> None:
    """Wait until Kafka answers this login.

    An answer of the last `ANSWERED_SEC` is enough. Raises LoginRefused if it refuses the login, Unavailable if it does
    not answer within ``wait_sec``.
    """
    login = tuple(connection.get(name, "") for name in ("bootstrap.servers", "sasl.username", "sasl.password"))
    if time.monotonic() - _answered_at.get(login, -math.inf) < ANSWERED_SEC:
        return
    seen: list[KafkaError] = []
    client = AdminClient({**connection, "error_cb": seen.append}, logger=LOGGER)
    deadline = time.monotonic() + wait_sec
    while True:
        try:
            if len(client.list_topics(timeout=_TRY_SEC).brokers) > 1:
                _clusters.add(login[0])
            _answered_at[login] = time.monotonic()
            return
        except KafkaException as exc:
            last = exc.args[0].str()
        client.poll(0)
        for error in seen:
            if refuses_login(error):
                raise LoginRefused(login_message(connection))
        if time.monotonic() > deadline:
            raise Unavailable(
                f"Kafka does not answer at `{connection.get('bootstrap.servers')}` ({last}); is it running?"
            )


def pinging(connection: Mapping[str, str]) -> Callable[[], None]:
    """A function that asks Kafka something on a connection that stays open. It raises Unavailable without an answer."""
    client = AdminClient(dict(connection), logger=LOGGER)

    def ping() -> None:
        client.poll(0)  # its log lines pile up otherwise
        try:
            client.list_topics(timeout=ANSWERED_SEC)
        except KafkaException:
            raise Unavailable(f"Kafka does not answer at `{connection['bootstrap.servers']}`; is it running?") from None

    return ping


def session_timeout_ms(connection: Mapping[str, str]) -> int:
    """How long a member of a group may be silent on this Kafka. Raises as `await_broker`."""
    await_broker(connection)
    return CLUSTER_SESSION_TIMEOUT_MS if connection["bootstrap.servers"] in _clusters else SESSION_TIMEOUT_MS


def login_message(connection: Mapping[str, str]) -> str:
    """The message for a refused login, without the password."""
    login = connection.get("sasl.username", "")
    enrolled = "it was revoked, or is not created yet; ask an operator"
    return f"Kafka refused the login `{login}`; {enrolled if '@' in login else 'check its password in the run folder'}"


class LossLog:
    """Passes on the log lines of one librdkafka client, and notices when it lost a connection.

    After a loss librdkafka may repeat a request although the first one is still on its way. It says so only in its log,
    before it repeats anything. The client needs ``debug=broker``: the usual log leaves out repeated losses, and
    connections that librdkafka gives up by itself. The lines arrive when the client is polled.
    """

    def __init__(self) -> None:
        self.lost = False

    def log(self, level: int, form: str, facility: str, client: str, text: str) -> None:
        """Called by librdkafka, which marks the end of a connection with `FAIL` and a timeout with `REQTMOUT`."""
        if facility == "REQTMOUT" or (facility == "FAIL" and _NEVER_UP.search(text) is None):
            self.lost = True
        LOGGER.log(level, form, facility, client, text)
