"""Create the one-time link that `sluicegate reviewers login` prints. `access/logins.py` stores and checks its code."""

from __future__ import annotations

from typing import TYPE_CHECKING

from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract import wall_clock
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


def create_login_link(settings: Settings, person: str) -> str:
    """Create a one-time login link. Raises Unavailable when no web UI was started in this run folder."""
    from sluicegate.streams.process.listening import read_web_address
    from sluicegate.web.access.logins import create_link_code

    base_url = read_web_address(settings.run_dir)
    if base_url is None:
        raise Unavailable(f"no web UI was started in `{escape_line(str(settings.run_dir))}`; run `sluicegate up` first")
    base_url = settings.web_url.rstrip("/") or base_url
    return f"{base_url}/login?code={create_link_code(settings.run_dir, person, wall_clock.now_ms())}"
