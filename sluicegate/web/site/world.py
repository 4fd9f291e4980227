"""What the page reads and writes through: the desk, people's clients, the active policy, the index."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Literal, Protocol

import msgspec

from sluicegate.clients.desk.request import Request
from sluicegate.schemas.events import Alarmed
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.views.reviewers import ReviewerRecord
from sluicegate.web.site.commands import Commands

if TYPE_CHECKING:
    from sluicegate.clients.auditor import Auditor
    from sluicegate.clients.reviewer import Reviewer
    from sluicegate.web.access.accounts import Accounts
    from sluicegate.web.access.devices import Devices
    from sluicegate.web.access.logins import Logins
    from sluicegate.web.access.sessions import Sessions
    from sluicegate.web.index.store import Index
    from sluicegate.web.index.titles import Titles
    from sluicegate.web.site.outbox import Outbox
    from sluicegate.web.site.people import ActivePolicy
    from sluicegate.web.site.publishing import Publishing
    from sluicegate.web.slack_actions import Reply


class Desk(Protocol):
    """How the page reads a desk: `sluicegate.clients.desk.view.DeskView`, or constructed events in tests."""

    def refresh(self) -> None: ...
    def await_change(self, since: int, timeout_sec: float) -> int: ...
    def requests(self, queue: str | None = None, *, reader: str | None = None) -> list[Request]: ...
    def closed(
        self,
        wanted: Callable[[Request], bool] = ...,
        *,
        topic: str | None = None,
        reader: str | None = None,
        voter: str | None = None,
        count_max: int = ...,
    ) -> list[Request]: ...
    def find(self, request_id: str, keys: Any = None, *, reader: str | None = None) -> Request | None: ...
    def second_reviews(self, reader: str) -> list[Request]: ...
    def alarms(self) -> list[Alarmed]: ...
    def record(self, person: str) -> ReviewerRecord: ...
    def records(self) -> list[ReviewerRecord]: ...


class Clicks(Protocol):
    """Handles clicks on Slack messages: `sluicegate.web.slack_actions.SlackActions`."""

    def handle(self, headers: Mapping[str, str], body: bytes) -> Reply: ...


SwitchWord = Literal["pause", "resume", "stop", "revoke"]


class Switched(msgspec.Struct, kw_only=True):
    """The control state now."""

    paused: list[str]
    policy_snapshot: str | None
    emergency_access: list[tuple[str, int]] = []
    """Scopes with emergency access, and when it ends."""


class Obeyed(msgspec.Struct, kw_only=True):
    """The outcome of a command. ``missing`` gate processes have not answered yet."""

    command_id: str
    acknowledged: int
    missing: int = 0
    refused: str = ""


class Switches(Protocol):
    """Reads the control state and signs commands for a person."""

    def now(self) -> Switched: ...
    def throw(self, person: str, word: SwitchWord, scope: str, reason: str) -> Obeyed: ...
    def covers(self, scope: str, agent_id: str, topic: str, tags: tuple[str, ...], job_id: str) -> bool: ...
    def fault(self, scope: str) -> str | None: ...


class World(msgspec.Struct, kw_only=True):
    """Everything a page uses. Safe to share between threads, as its parts are."""

    desk: Desk
    hand: Callable[[str], Reviewer]
    """Returns the client that signs as a person. Raises BadInput if they have no key here."""
    policy: Callable[[], ActivePolicy]
    publishing: Publishing
    switches: Switches
    commands: Commands = msgspec.field(default_factory=Commands)
    auditor: Auditor
    index: Index
    titles: Titles
    sessions: Sessions
    logins: Logins
    devices: Devices
    outbox: Outbox
    away: Callable[[], tuple[str, ...]] = tuple
    """Which of `gate`, `desk` and `kafka` are known to be away. It does not wait."""
    accounts: Accounts | None = None
    """Logins at the OIDC provider; only an enrolled page has them."""
    tenant: str = ""
    web_url: str = ""
    """The address at which browsers reach the page."""
    clicks: Clicks | None = None
    """Handles clicks on Slack messages, where Slack is set up."""
    clock: Callable[[], int] = now_ms
