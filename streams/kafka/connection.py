"""Check that Kafka answers and accepts a login, and choose timeouts that suit one broker or a cluster.

librdkafka retries a refused password forever, and reports it only to a callback that blocking calls do not run. A wrong
password would therefore look like a hang. So every process starts with `await_broker`, which raises LoginRefused.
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
from sluicegate.streams.process.deadline import Deadline

LOGGER: Final = logging.getLogger("sluicegate.kafka")
LOGGER.addHandler(logging.NullHandler())  # log lines of librdkafka, shown only if this logger is enabled
# librdkafka reports a failed login if we close a client while one of its connections is still logging in.
LOGGER.addFilter(lambda record: "Timed out in queue (after 0ms in state DOWN)" not in record.getMessage())

BROKER_WAIT_SEC_MAX: Final = 30.0
LOGIN_CACHE_SEC: Final = 5.0
"""How long a successful login check is reused by other clients of this process. Each login costs 20 ms of CPU."""
FETCH_WAIT_MS: Final = 500
QUIET_AFTER_SEC: Final = 2.0
QUIET_FETCH_WAIT_MS: Final = 3_000
_ATTEMPT_SEC: Final = 0.5
_accepted_at: Final[dict[tuple[str, ...], float]] = {}
"""The address, name and password of each login that Kafka accepted, and when."""
_clusters: Final[set[str]] = set()
"""The addresses at which several brokers were seen."""
_LOGIN_ERRORS: Final = frozenset((KafkaError._AUTHENTICATION, KafkaError.SASL_AUTHENTICATION_FAILED))
_CONNECTION_LOST: Final = re.compile(r"failed: Local: (?!Authentication)|SASL Handshake not supported by broker")
"""How librdkafka reports a connection that was lost, or timed out, during the login.

If the first request of a connection times out, librdkafka may take the broker for one that is too old for SASL.
"""
_NEVER_CONNECTED: Final = re.compile(r"ms in state (INIT|DOWN|TRY_CONNECT|CONNECT|SSL_HANDSHAKE|APIVERSION_QUERY)\b")
"""Matches librdkafka's report of a connection that failed before it could carry any of our requests."""


def is_login_refused(error: KafkaError) -> bool:
    """Whether Kafka refused a login. A connection lost during the login has the same code, but is retried."""
    return error.code() in _LOGIN_ERRORS and _CONNECTION_LOST.search(error.str()) is None


def await_broker(connection: Mapping[str, str], wait_sec: float = BROKER_WAIT_SEC_MAX) -> None:
    """Wait until Kafka answers this login.

    A success within `LOGIN_CACHE_SEC` is enough. Raises LoginRefused if it refuses the login, Unavailable if it does
    not answer within ``wait_sec``.
    """
    login = tuple(connection.get(name, "") for name in ("bootstrap.servers", "sasl.username", "sasl.password"))
    if time.monotonic() - _accepted_at.get(login, -math.inf) < LOGIN_CACHE_SEC:
        return
    errors: list[KafkaError] = []
    client = AdminClient({**connection, "error_cb": errors.append}, logger=LOGGER)
    deadline, attempt_sec = Deadline(wait_sec), _ATTEMPT_SEC
    while True:
        try:
            if len(client.list_topics(timeout=attempt_sec).brokers) > 1:
                _clusters.add(login[0])
            _accepted_at[login] = time.monotonic()
            return
        except KafkaException as exc:
            last_error = exc.args[0].str()
            if exc.args[0].code() == KafkaError._TIMED_OUT:
                attempt_sec = min(2 * attempt_sec, max(_ATTEMPT_SEC, wait_sec / 4))  # a slow broker gets more time
        client.poll(0)
        for error in errors:
            if is_login_refused(error):
                raise LoginRefused(describe_refused_login(connection))
        if deadline.has_passed:
            raise Unavailable(
                f"Kafka does not answer at `{connection.get('bootstrap.servers')}` ({last_error}); is it running?"
            )


def make_ping(connection: Mapping[str, str]) -> Callable[[], None]:
    """Return a function that pings Kafka over a persistent connection, and raises Unavailable without a response."""
    client = AdminClient(dict(connection), logger=LOGGER)

    def ping() -> None:
        client.poll(0)  # its log lines pile up otherwise
        try:
            client.describe_cluster(request_timeout=LOGIN_CACHE_SEC).result(2 * LOGIN_CACHE_SEC)
        except (KafkaException, TimeoutError):
            raise Unavailable(f"Kafka does not answer at `{connection['bootstrap.servers']}`; is it running?") from None

    return ping


def choose_session_timeout_ms(connection: Mapping[str, str]) -> int:
    """Return the consumer session timeout, which is longer with several brokers. Raises as `await_broker`."""
    await_broker(connection)
    return CLUSTER_SESSION_TIMEOUT_MS if connection["bootstrap.servers"] in _clusters else SESSION_TIMEOUT_MS


def choose_quiet_fetch_wait_ms(connection: Mapping[str, str]) -> int:
    """Return how long a fetch may wait on topics that have been quiet for `QUIET_AFTER_SEC`.

    A record ends the wait at once, so this delays nothing, and most requests to an idle broker are empty fetches. But a
    partition that moves to another broker waits for the fetch that is open there, so clusters keep the default.
    Raises as `await_broker`.
    """
    await_broker(connection)
    return FETCH_WAIT_MS if connection["bootstrap.servers"] in _clusters else QUIET_FETCH_WAIT_MS


def describe_refused_login(connection: Mapping[str, str]) -> str:
    """The message for a refused login, without the password."""
    login = connection.get("sasl.username", "")
    if "@" in login:  # the login of an enrolled host
        hint = "it was revoked, or is not created yet; ask an operator"
    else:
        hint = "check its password in the run folder"
    return f"Kafka refused the login `{login}`; {hint}"


class ConnectionLossLogger:
    """Passes on the log lines of one librdkafka client, and notices when it lost a connection.

    After a loss librdkafka may retry a request while the first one is still in flight. It says so only in its log,
    before it retries anything. The client needs ``debug=broker``: the usual log leaves out repeated losses, and
    connections that librdkafka gives up by itself. The lines arrive when the client is polled.
    """

    def __init__(self) -> None:
        self.lost = False

    def log(self, level: int, form: str, facility: str, client: str, text: str) -> None:
        """Called by librdkafka, which marks the end of a connection with `FAIL` and a timeout with `REQTMOUT`."""
        if facility == "REQTMOUT" or (facility == "FAIL" and _NEVER_CONNECTED.search(text) is None):
            self.lost = True
        LOGGER.log(level, form, facility, client, text)
