"""`AppState`, which holds the services that handlers use: the desk, reviewers' clients, the policy and the index.

Handlers reach it as `ctx.app_state`. `web/process.py` builds it with connections to Kafka. The protocols in this module
let tests build it without Kafka.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, Protocol

import msgspec

from sluicegate.clients.desk.fold import ContentRule
from sluicegate.clients.desk.request import Request
from sluicegate.processors.keys.access import ContentAccess
from sluicegate.schemas.events import Alarmed, Score
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.views.reviewers import Delegation, ReviewerRecord
from sluicegate.web.site.commands import CommandHistory

if TYPE_CHECKING:
    from sluicegate.clients.auditor import Auditor
    from sluicegate.clients.reviewer import Reviewer
    from sluicegate.processors.reports.audit import AuditReport
    from sluicegate.streams.control.state import ControlState
    from sluicegate.web.access.accounts import OidcSessions
    from sluicegate.web.access.devices import Devices
    from sluicegate.web.access.logins import Logins
    from sluicegate.web.access.sessions import Sessions
    from sluicegate.web.index.store import Index
    from sluicegate.web.index.titles import TitleIndex
    from sluicegate.web.site.outbox import Outbox
    from sluicegate.web.site.permissions import ActivePolicy
    from sluicegate.web.site.publishing import AuditPeriod, PolicyPublisher, ReportStatus


class DeskReader(Protocol):
    """Read access to the desk: `sluicegate.clients.desk.view.DeskView`, or constructed events in tests."""

    def refresh(self) -> None: ...
    def await_change(self, since: int, timeout_sec: float) -> int: ...
    def requests(self, queue: str | None = None, *, reader: str | None = None) -> list[Request]: ...
    def closed(
        self,
        predicate: Callable[[Request], bool] = ...,
        *,
        topic: str | None = None,
        reader: str | None = None,
        voter: str | None = None,
        count_max: int = ...,
    ) -> list[Request]: ...
    def find(self, request_id: str, keys: Any = None, *, reader: str | None = None) -> Request | None: ...
    def restrict_content(self, rule: ContentRule) -> None: ...
    def select_readable(self, reader: str, request_ids: Collection[str] | None = None) -> set[str]: ...
    def second_reviews(self, reader: str) -> list[Request]: ...
    def possible_probes(self, reader: str) -> set[tuple[str, str]]: ...
    def probe_sources(self) -> dict[str, str]: ...
    def real_requests(self) -> list[Request]: ...
    def scores(self) -> list[Score]: ...
    def alarms(self) -> list[Alarmed]: ...
    def record(self, person: str) -> ReviewerRecord: ...
    def records(self) -> list[ReviewerRecord]: ...


class SlackReply(NamedTuple):
    """An HTTP status, and a JSON body if there is one."""

    status: int
    body: Mapping[str, Any] | None = None


class SlackClickHandler(Protocol):
    """Handles clicks on Slack messages: `sluicegate.web.slack.transports.SignedRequests`."""

    def handle(self, headers: Mapping[str, str], body: bytes) -> SlackReply: ...


ControlAction = Literal["pause", "resume", "stop", "revoke"]


class ControlStatus(msgspec.Struct, kw_only=True):
    """The current control state."""

    paused: list[str]
    policy_snapshot: str | None
    emergency_access: list[tuple[str, int]] = []
    """Scopes with emergency access, and when it ends."""


class CommandResult(msgspec.Struct, kw_only=True):
    """The outcome of a command. ``missing`` gate processes have not answered yet."""

    command_id: str
    acknowledged: int
    missing: int = 0
    refused: str = ""


class ControlClient(Protocol):
    """Reads the control state and signs commands for a person. A ``signer`` is `operator/ID` or `person/ID`."""

    def get_state(self) -> ControlStatus: ...
    def get_latest(self) -> ControlState: ...
    def send_command(self, person: str, action: ControlAction, scope: str, reason: str) -> CommandResult: ...
    def set_level(self, signer: str, agent_id: str, level: int, domain: str, reason: str) -> CommandResult: ...
    def report_incident(self, signer: str, agent_id: str, kind: str, note: str, job_id: str) -> None: ...
    def is_in_scope(self, scope: str, agent_id: str, topic: str, tags: tuple[str, ...], job_id: str) -> bool: ...
    def validate_scope(self, scope: str) -> str | None: ...


class AuditReports(Protocol):
    """Makes audit reports in the background: a `sluicegate.web.services.reports.ReportRunner`."""

    def get_or_start(self, subject: AuditPeriod, *, refresh: bool = False) -> ReportStatus[AuditReport]: ...


class AppState(msgspec.Struct, kw_only=True):
    """The services that request handlers use. Thread-safe, as its parts are."""

    desk: DeskReader
    reviewer_for: Callable[[str], Reviewer]
    """Returns the client that signs as a person. Raises BadInput if they have no key here."""
    policy: Callable[[], ActivePolicy]
    publishing: PolicyPublisher
    control: ControlClient
    commands: CommandHistory = msgspec.field(default_factory=CommandHistory)
    auditor: Auditor
    audit_reports: AuditReports | None = None
    """None in an enrolled web UI, which cannot read the whole log."""
    index: Index
    titles: TitleIndex
    sessions: Sessions
    logins: Logins
    devices: Devices
    outbox: Outbox
    get_down_services: Callable[[], tuple[str, ...]] = tuple
    """Which of `gate`, `desk` and `kafka` are known to be down. It does not block."""
    accounts: OidcSessions | None = None
    """Logins at the OIDC provider; only an enrolled web UI has them."""
    tenant: str = ""
    web_url: str = ""
    """The address at which browsers reach the web UI."""
    slack_clicks: SlackClickHandler | None = None
    """Handles clicks on Slack messages, where Slack is set up."""
    project_folder: Path | None = None
    """The policy folder that `sluicegate dev` watches; None in any other tenant."""
    clock: Callable[[], int] = now_ms

    def __post_init__(self) -> None:
        self.desk.restrict_content(lambda person, acts_for: self.build_access(person, acts_for).may_read_request)

    def build_access(self, person: str, acts_for: Sequence[Delegation] = ()) -> ContentAccess:
        """Return what a person may read now. Only access to requests depends on the delegations in ``acts_for``."""
        policy = self.policy()
        return ContentAccess(policy.compiled, policy.desk, person, acts_for, self.clock())
