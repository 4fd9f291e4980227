"""The client of the audit service. It needs neither Kafka nor ClickHouse, only a token."""

from __future__ import annotations

import http.client
import json
import urllib.parse
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.schemas.codec import converted
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.streams.contract.topics import belongs
from sluicegate.streams.keys.tls import audit_token, client_context, connection_to

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

ANSWER_SEC_MAX: Final = 45.0
"""How long an answer may take: queries run one after the other, 10 s each at most."""
_START: Final = "start `sluicegate up`, or `sluicegate run projector`"


class Table(msgspec.Struct, frozen=True):
    """The rows of an answer of `Auditor`.

    Attributes:
        columns: The names of the columns.
        types: Their types in ClickHouse.
        rows: The values, in the order of the columns.
        truncated: Whether there were more rows than the service returns.
        projected_to: The time up to which every event is included.
        behind: How many events ClickHouse does not have yet.

    Example:
        ```python
        for event in auditor.timeline("job-1").dicts():
            print(event["type"])
        ```
    """

    columns: list[str]
    types: list[str]
    rows: list[list[Any]]
    truncated: bool = False
    projected_to: str | None = None
    behind: int | None = None

    def dicts(self) -> list[dict[str, Any]]:
        """Name the values of each row.

        Returns:
            One dictionary for each row, by column.
        """
        return [dict(zip(self.columns, row, strict=True)) for row in self.rows]


def checked_events(timeline: Table) -> list[dict[str, Any]]:
    """The rows of a timeline. An event that does not belong on its topic gets the type `misplaced` and says nothing.

    Projectors before 0.2.0 stored such events as any other, also a "verdict" that an agent sent to `job.intents`.
    """
    emptied = {"type": "misplaced", "outcome": "", "by": "", "reason": "", "body": "{}"}
    return [row if belongs(row["type"], row["topic"]) else row | emptied for row in timeline.dicts()]


class Auditor:
    """Reads the audit database, through the audit service.

    Args:
        settings: Where the service is: `audit_url`, or else the run folder.

    Raises:
        BadInput: `audit_url` is set, but this machine has no token or certificate for it.

    Example:
        ```python
        print(Auditor(Settings()).query("SELECT count() FROM granted").rows)
        ```
    """

    def __init__(self, settings: Settings) -> None:
        self._run_dir = Path(settings.run_dir)
        self._remote = (settings.audit_url, audit_token(settings)) if settings.audit_url else None
        self._tls = client_context(settings, "audit") if settings.audit_url else None

    def timeline(self, job_id: str) -> Table:
        """Read every event about one job.

        Args:
            job_id: The id of the job.

        Returns:
            The events, oldest first.

        Raises:
            Unavailable: The audit service does not answer.
        """
        return self._table("/timeline?" + urllib.parse.urlencode({"job": job_id}))

    def query(self, sql: str) -> Table:
        """Run one read-only SELECT, for at most 10 seconds.

        Args:
            sql: The query, in ClickHouse's SQL.

        Returns:
            At most 10,000 rows.

        Raises:
            BadInput: The query is invalid or not allowed.
            Unavailable: The audit service does not answer.
        """
        return self._table("/query", sql.encode())

    def coverage(self, wait_sec: float = 0) -> Table:
        """Compare ClickHouse with Kafka.

        Args:
            wait_sec: How many seconds to wait until ClickHouse has all that is in Kafka now; 0 only looks.

        Returns:
            For each partition, how much of it ClickHouse has.

        Raises:
            Unavailable: The audit service does not answer, or ClickHouse is still behind after the wait.
        """
        return self._table("/coverage?" + urllib.parse.urlencode({"wait_sec": wait_sec}), wait_sec=wait_sec)

    def health(self) -> dict[str, Any]:
        """Ask how the projector is.

        Returns:
            Its status, as its health endpoint gives it.

        Raises:
            Unavailable: The audit service does not answer.
        """
        found = self._ask("/health", None, 0)
        if not isinstance(found, dict):
            raise Unavailable(f"the audit service sent no status; {_START}")
        return found

    def _table(self, path: str, body: bytes | None = None, wait_sec: float = 0) -> Table:
        return converted(self._ask(path, body, wait_sec), Table)

    def _found(self, name: str) -> str:
        try:
            return (self._run_dir / name).read_text("utf-8").strip()
        except OSError:
            missing = f"no `{name}` in `{self._run_dir}`"
            raise Unavailable(f"the audit service does not run here ({missing}); {_START}") from None

    def _ask(self, path: str, body: bytes | None, wait_sec: float) -> Any:
        endpoint, token = self._remote or (self._found("audit-endpoint"), self._found("audit-token"))
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "text/plain"}
        try:
            with closing(connection_to(endpoint, self._tls, ANSWER_SEC_MAX + wait_sec)) as connection:
                connection.request("GET" if body is None else "POST", path, body, headers)
                answer = connection.getresponse()
                if answer.status != http.HTTPStatus.OK:
                    raise _error(answer)
                return json.loads(answer.read())
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise Unavailable(f"the audit service does not answer at `{endpoint}` ({error}); {_START}") from None


def _error(answer: http.client.HTTPResponse) -> SluicegateError:
    try:
        text = str(json.loads(answer.read())["error"])
    except (OSError, ValueError, KeyError, TypeError):
        text = f"the audit service failed with HTTP status {answer.status}; see its log"
    return BadInput(text) if answer.status == 400 else Unavailable(text)
