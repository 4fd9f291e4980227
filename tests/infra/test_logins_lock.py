"""Processes that add passwords at the same time lose none of them."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from sluicegate.infra import embedded
from sluicegate.infra.plan.check import make_passwords
from sluicegate.infra.plan.desired import plan_tenant
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.keys import logins
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.settings import Settings


def plan_kafka(settings: Settings) -> None:
    make_passwords(settings, plan_tenant(settings, []))


def start_kafka(settings: Settings) -> None:
    def fail(*_: object, **__: object) -> None:
        raise InterruptedError  # the passwords are saved before the broker starts

    with pytest.MonkeyPatch.context() as patched, suppress(InterruptedError):
        patched.setattr(embedded, "EmbeddedBroker", fail)
        embedded.ensure_embedded(settings)


@pytest.mark.parametrize("writer", [plan_kafka, start_kafka])
def test_nobody_else_writes_between_reading_and_saving_the_logins(
    writer: Callable[[Settings], None], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other process's password would be overwritten. The run folder does not exist yet."""
    settings = Settings(run_dir=tmp_path / "run")

    def let_other_go_first(path: Path, content: bytes) -> None:
        monkeypatch.setattr(logins, "write_private", write_private)
        with pytest.raises(Unavailable, match="other processes"):
            logins.add_passwords(settings, {"agent.other": "secret"})
        write_private(path, content)

    monkeypatch.setattr(logins, "LOCK_SEC_MAX", 0)
    monkeypatch.setattr(logins, "write_private", let_other_go_first)
    writer(settings)
    assert logins.load_logins(settings.logins_path)
