"""Links that log somebody in to the reviewers' page."""

from __future__ import annotations

from typing import TYPE_CHECKING

from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.safe_text import escape_line
from sluicegate.streams.contract import wall_clock

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


def login_link(found: Settings, person: str) -> str:
    """A link that logs a person in once. Raises Unavailable when no page was started in this run folder."""
    from sluicegate.web.access.logins import new_link
    from sluicegate.web.server import address

    where = address(found.run_dir)
    if where is None:
        raise Unavailable(f"no page was started in `{escape_line(str(found.run_dir))}`; run `sluicegate up` first")
    where = found.web_url.rstrip("/") or where
    return f"{where}/login?code={new_link(found.run_dir, person, wall_clock.now_ms())}"
