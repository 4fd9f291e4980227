"""No password in a URL reaches an error, a log or a printed setting, however the URL is written."""

from __future__ import annotations

import logging
import traceback
from collections.abc import Callable
from typing import Any

import pytest

from sluicegate.adapters.api_requests import load_api_settings
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.schemas.catalogue import list_versions
from sluicegate.schemas.errors import SluicegateError
from sluicegate.streams.contract.registry import ServerRegistry
from sluicegate.streams.settings import Settings

PASSWORDS = [f"Hunter{sign}Tiger" for sign in ("", "@", "/", "#", "?", ":", " ", "%40", "[", "ü", "\n")]
URLS = [
    *[f"http://ann:{password}@127.0.0.1:1" for password in PASSWORDS],
    "https://ann:Hunter@127.0.0.1:1",
    "http://Hunter@127.0.0.1:1",
    "ann:Hunter@127.0.0.1:1",
    "htp://ann:Hunter@127.0.0.1:port",
    "http://0.0.0.0:1/?user=ann&password=Hunter",
]


def setting(name: str) -> Callable[[str], object]:
    return lambda url: Settings(**{name: url})


USES: dict[str, Callable[[str], Any]] = {
    "registry": lambda url: ServerRegistry(url).get_id(list_versions("Intent")[-1]),
    "clickhouse": lambda url: AuditStore(url, "default"),
    "api": lambda url: load_api_settings(url, "token", None),
    "a list": lambda url: Settings(registry_url=[url]),
    **{name: setting(name) for name in Settings.model_fields if name.endswith(("_url", "_dsn", "bootstrap"))},
}


@pytest.mark.parametrize("use", USES)
def test_no_password_is_shown(use: str, caplog: pytest.LogCaptureFixture) -> None:
    """This includes a part of a password that a parser mistook for a host or a port."""
    caplog.set_level(logging.INFO)
    for url in URLS:
        try:
            shown = repr(USES[use](url))
        except SluicegateError:
            shown = traceback.format_exc()
        shown = (shown + caplog.text).lower()
        assert "hunter" not in shown, url
        assert "tiger" not in shown, url
