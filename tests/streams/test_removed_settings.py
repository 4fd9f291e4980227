"""A setting under a name that no longer exists is an error, because ignoring it could turn off TLS."""

from __future__ import annotations

from pathlib import Path

import pytest

from sluicegate.schemas.errors import BadInput
from sluicegate.streams.settings import Settings


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("suffix", ["HOST", "PORT", "URL", "TLS_CERT", "TLS_KEY"])
def test_a_removed_variable_names_its_replacement(monkeypatch: pytest.MonkeyPatch, suffix: str) -> None:
    """Other unknown variables are ignored, so these need a check of their own."""
    monkeypatch.setenv(f"SLUICEGATE_DOOR_{suffix}", "1")
    with pytest.raises(BadInput, match=f"`SLUICEGATE_DOOR_{suffix}`.*`SLUICEGATE_API_{suffix}`"):
        Settings()


def test_a_removed_variable_may_stay_beside_its_replacement(monkeypatch: pytest.MonkeyPatch) -> None:
    """The new variable always had priority, so nothing is lost."""
    monkeypatch.setenv("SLUICEGATE_DOOR_PORT", "2")
    monkeypatch.setenv("SLUICEGATE_API_PORT", "4")
    assert Settings().api_port == 4


def test_a_removed_setting_in_the_file_or_as_an_argument_is_unknown() -> None:
    """It is refused like any misspelled setting."""
    with pytest.raises(BadInput, match="unknown setting `door_port`"):
        Settings(door_port=1)
    Path("sluicegate.yaml").write_text("door_port: 1")
    with pytest.raises(BadInput, match="unknown setting `door_port`"):
        Settings()
