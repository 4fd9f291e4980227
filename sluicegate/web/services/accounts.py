"""Connect the OIDC logins of an enrolled web UI (`access/accounts.py`) to the provider and to Kafka.

A login is written to the log as `LoginChecked`. The web UI then waits until the desk has accepted that event.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Final

from sluicegate.admin.oidc_provider import create_provider_http
from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import LoginChecked
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import VERDICTS
from sluicegate.streams.control.reader import ControlReader
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.keys.folder import (
    OIDC_SECRET,
    has_secret,
    load_names_key,
    load_service_signer,
    read_secret,
)
from sluicegate.streams.keys.logins import WEB
from sluicegate.streams.process.deadline import Deadline
from sluicegate.web.access.accounts import OidcSessions
from sluicegate.web.access.provider import OidcClient
from sluicegate.web.login import OIDC_CALLBACK_PATH
from sluicegate.web.site.app_state import AppState

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

ANSWER_SEC_MAX: Final = 10.0
POLL_SEC: Final = 0.05


@contextmanager
def open_oidc_sessions(
    settings: Settings, control: ControlReader[ControlState], app_state: AppState
) -> Iterator[OidcSessions]:
    """Open the OIDC sessions for a ``with`` block. Raises BadInput for a file that cannot be used."""
    signer, codec = load_service_signer(settings, WEB), Codec(get_registry(settings.registry_url))

    def write(event: LoginChecked) -> None:
        publisher.publish_signed(signer, codec, VERDICTS, DEFAULT_DESK.encode(), event, event.login_id)
        deadline = Deadline(ANSWER_SEC_MAX)
        while not _is_accepted(event, control.refresh()):
            if deadline.has_passed:
                raise Unavailable("the desk has not accepted this login; try again, or see why in `sluicegate tail`")
            time.sleep(POLL_SEC)

    with create_provider_http(settings) as http, closing(Publisher(settings, WEB)) as publisher:
        provider = OidcClient(
            http, app_state.web_url + OIDC_CALLBACK_PATH, _read_optional_secret(settings, OIDC_SECRET)
        )
        yield OidcSessions(provider, lambda: app_state.policy().desk, write, load_names_key(settings))


def _is_accepted(event: LoginChecked, state: ControlState) -> bool:
    """Whether the desk has accepted a login, or a later one with the same groups."""
    login = state.logins.get(event.subject)
    return login is not None and login.groups == event.groups and login.checked_at_ms >= event.checked_at_ms


def _read_optional_secret(settings: Settings, name: str) -> str:
    content = read_secret(settings, name, "see docs/operations/login.md") if has_secret(settings, name) else b""
    return content.decode("ascii", "ignore").strip()
