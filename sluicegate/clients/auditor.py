"""The client of the audit service, through which auditors query the copy of the log in ClickHouse and fetch proofs.

    auditor = Auditor(Settings())
    for event in auditor.timeline("job-1").dicts():
        print(event["type"])

The projector runs the audit service. This client speaks HTTP to it, so it needs only the service's token, and no login
for Kafka or ClickHouse.
"""

from __future__ import annotations

import http.client
import json
import urllib.parse
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.schemas.codec import from_builtins
from sluicegate.schemas.errors import BadInput, NoSuchJob, SluicegateError, Unavailable
from sluicegate.streams.contract.topics import is_allowed_on_topic
from sluicegate.streams.keys.tls import create_client_context, create_connection, read_audit_token

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

RESPONSE_TIMEOUT_SEC: Final = 165.0
"""How long a response may take by default.

The service may first have to start ClickHouse, for which it allows 120 s. It then runs queries one after another, and
each may take up to 10 s.
"""
_START_HINT: Final = "start `sluicegate up`, or `sluicegate run projector`; if it runs, read the projector's log"


class Table(msgspec.Struct, frozen=True):
    """The rows of a query result.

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


def blank_misplaced_events(timeline: Table) -> list[dict[str, Any]]:
    """Return a timeline's rows. An event on a topic where it does not belong is blanked and typed `misplaced`.

    The projector does the same. This is a second guard against showing a "verdict" that an agent sent to `job.intents`.
    """
    blank_fields = {"type": "misplaced", "outcome": "", "by": "", "reason": "", "body": "{}"}
    return [row if is_allowed_on_topic(row["type"], row["topic"]) else row | blank_fields for row in timeline.dicts()]


class Auditor:
    """Reads the audit database, through the audit service.

    Args:
        settings: Where the service is: `audit_url`, or else the run folder.
        timeout_sec: How long to wait for each response, in seconds.

    Raises:
        BadInput: `audit_url` is set, but this machine has no token or certificate for it. Or this machine is
            enrolled as an auditor, which cannot use the service.

    Example:
        ```python
        print(Auditor(Settings()).query("SELECT count() FROM jobs").rows)
        ```
    """

    def __init__(self, settings: Settings, *, timeout_sec: float = RESPONSE_TIMEOUT_SEC) -> None:
        if settings.is_auditor:
            raise BadInput(
                "an enrolled auditor cannot ask the audit service; run `sluicegate verify`, or ask the operator"
            )
        self._timeout_sec = timeout_sec
        self._run_dir = Path(settings.run_dir)
        self._remote = (settings.audit_url, read_audit_token(settings)) if settings.audit_url else None
        self._tls = create_client_context(settings, "audit") if settings.audit_url else None

    def timeline(self, job_id: str) -> Table:
        """Return every event about one job, oldest first.

        Args:
            job_id: The id of the job.

        Returns:
            The events, oldest first.

        Raises:
            Unavailable: The audit service does not answer.
        """
        return self._fetch_table("/timeline?" + urllib.parse.urlencode({"job": job_id}))

    def query(self, sql: str, *, raw: bool = False) -> Table:
        """Run one read-only SELECT, limited to 10 s and 10,000 rows.

        Args:
            sql: The query, in ClickHouse's SQL.
            raw: Whether plain names mean the tables of events instead of the views for auditors.

        Returns:
            At most 10,000 rows.

        Raises:
            BadInput: The query is invalid or not allowed.
            Unavailable: The audit service does not answer.
        """
        return self._fetch_table("/query?raw=1" if raw else "/query", sql.encode())

    def coverage(self, wait_sec: float = 0) -> Table:
        """Return how much of each partition ClickHouse has.

        Args:
            wait_sec: How many seconds to wait until ClickHouse has all that is in Kafka now; 0 does not wait.

        Returns:
            For each partition, how much of it ClickHouse has.

        Raises:
            Unavailable: The audit service does not answer, or ClickHouse is still behind after the wait.
        """
        return self._fetch_table("/coverage?" + urllib.parse.urlencode({"wait_sec": wait_sec}), wait_sec=wait_sec)

    def proof(self, job_id: str, agent_id: str = "", *, with_content: bool = False) -> bytes:
        """Return the file that proves one job to somebody who has only the log's public key.

        Args:
            job_id: The id of the job.
            agent_id: Its agent; needed only if several have used the id.
            with_content: Whether the file may show a payload and an output that the log does not encrypt.

        Returns:
            The content of the file, for `sluicegate verify --proof`.

        Raises:
            BadInput: There is no such job, or there are several, or the job's content is not encrypted and
                `with_content` is false.
            Unavailable: The audit service does not answer, or the job's records do not fit together, as when Kafka
                still holds some back.
        """
        query = {"job": job_id, "agent": agent_id, "content": "yes" if with_content else ""}
        return self._send("/proof?" + urllib.parse.urlencode(query, errors="replace"), None, 0)

    def checkpoint(self) -> str:
        """Return a signed checkpoint of everything that the log has now.

        Returns:
            A signed note, for `sluicegate verify --against`.

        Raises:
            Unavailable: The audit service does not answer.
        """
        return str(self._request("/checkpoint", None, 0)["checkpoint"])

    def logic_version(self) -> int:
        """Return the newest logic version that the projector supports, which decides what events it can read.

        Returns:
            The version, as `sluicegate control upgrade` names it.

        Raises:
            Unavailable: The audit service does not answer.
        """
        return int(self._request("/version", None, 0)["logic_version"])

    def health(self) -> dict[str, Any]:
        """Return the status of the projector.

        Returns:
            Its status, as its health endpoint gives it.

        Raises:
            Unavailable: The audit service does not answer.
        """
        status = self._request("/health", None, 0)
        if not isinstance(status, dict):
            raise Unavailable(f"the audit service sent no status; {_START_HINT}")
        return status

    def _fetch_table(self, path: str, body: bytes | None = None, wait_sec: float = 0) -> Table:
        return from_builtins(self._request(path, body, wait_sec), Table)

    def _read_run_file(self, name: str) -> str:
        try:
            return (self._run_dir / name).read_text("utf-8").strip()
        except OSError:
            missing = f"no `{name}` in `{self._run_dir}`"
            raise Unavailable(f"the audit service does not run here ({missing}); {_START_HINT}") from None

    def _request(self, path: str, body: bytes | None, wait_sec: float) -> Any:
        try:
            return json.loads(self._send(path, body, wait_sec))
        except ValueError:
            raise Unavailable(f"the audit service sent no JSON; {_START_HINT}") from None

    def _send(self, path: str, body: bytes | None, wait_sec: float) -> bytes:
        endpoint, token = self._remote or (self._read_run_file("audit-endpoint"), self._read_run_file("audit-token"))
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "text/plain"}
        try:
            with closing(create_connection(endpoint, self._tls, self._timeout_sec + wait_sec)) as connection:
                connection.request("GET" if body is None else "POST", path, body, headers)
                response = connection.getresponse()
                if response.status != http.HTTPStatus.OK:
                    raise _to_error(response)
                return response.read()
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise Unavailable(f"the audit service does not answer at `{endpoint}` ({error}); {_START_HINT}") from None


def _to_error(response: http.client.HTTPResponse) -> SluicegateError:
    try:
        text = str(json.loads(response.read())["error"])
    except (OSError, ValueError, KeyError, TypeError):
        text = f"the audit service failed with HTTP status {response.status}; see its log"
    return {400: BadInput, 404: NoSuchJob}.get(response.status, Unavailable)(text)
