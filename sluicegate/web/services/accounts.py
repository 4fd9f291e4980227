"""Connects an enrolled page's OIDC logins to the network and to the desk."""

from __future__ import annotations

import logging
import ssl
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Final

import httpx2

from sluicegate.processors.turn.turn import DEFAULT_DESK
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.events import LoginChecked
from sluicegate.streams.contract.registry import registry_for
from sluicegate.streams.control.reader import ControlReader
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.keys.folder import OIDC_CA, OIDC_SECRET, has_secret, load_names_key, secret, service_signer
from sluicegate.streams.keys.logins import WEB
from sluicegate.web.access.accounts import Accounts
from sluicegate.web.access.provider import Provider
from sluicegate.web.entrance import CALLBACK
from sluicegate.web.site.world import World

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

ANSWER_SEC_MAX: Final = 10.0
POLL_SEC: Final = 0.05


@contextmanager
def accounts_of(settings: Settings, control: ControlReader[ControlState], world: World) -> Iterator[Accounts]:
    """The page's logins at a provider, for a ``with`` block. Raises BadInput for a file that cannot be used."""
    logging.getLogger("httpx2").setLevel(logging.WARNING)  # it would log every question to the provider
    signer, codec = service_signer(settings, WEB), Codec(registry_for(settings.registry_url))
    try:
        trusted = ssl.create_default_context(cadata=_optional(settings, OIDC_CA) or None)
    except ssl.SSLError:
        raise BadInput(f"`{OIDC_CA}` holds no certificate in PEM; correct it and enrol the page again") from None

    def write(event: LoginChecked) -> None:
        publisher.publish_signed(signer, codec, "approval.verdicts", DEFAULT_DESK.encode(), event, event.login_id)
        deadline = time.monotonic() + ANSWER_SEC_MAX
        while not _is_accepted(event, control.renewed()):
            if time.monotonic() > deadline:
                raise Unavailable("the desk has not accepted this login; try again, or see why in `sluicegate tail`")
            time.sleep(POLL_SEC)

    with httpx2.Client(verify=trusted) as http, closing(Publisher(settings, WEB)) as publisher:
        provider = Provider(http, world.web_url + CALLBACK, _optional(settings, OIDC_SECRET))
        yield Accounts(provider, lambda: world.policy().desk, write, load_names_key(settings))


def _is_accepted(event: LoginChecked, state: ControlState) -> bool:
    """Whether the desk has accepted a login, or a later one with the same groups."""
    login = state.logins.get(event.subject)
    return login is not None and login.groups == event.groups and login.checked_at_ms >= event.checked_at_ms


def _optional(settings: Settings, name: str) -> str:
    content = secret(settings, name, "see docs/login.md") if has_secret(settings, name) else b""
    return content.decode("ascii", "ignore").strip()
