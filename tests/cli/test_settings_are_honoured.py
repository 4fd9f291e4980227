"""A setting or an option either has the effect that it names, or is refused."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import pytest

from sluicegate.schemas.errors import BadInput
from sluicegate.streams.settings import Settings, find_run_dir
from tests.support.cli_runner import Cli

PATHS: Final = [name for name, field in Settings.model_fields.items() if field.annotation in (Path, Path | None)]


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))


@pytest.mark.parametrize("name", [*PATHS, "ssl_ca_location"])
def test_a_path_means_what_it_says(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No setting leads to a folder named `s3:` or `~`, and an empty variable does not mean the working folder."""
    variable = f"SLUICEGATE_{name.upper()}"
    monkeypatch.setenv(variable, "s3://bucket/log")
    with pytest.raises(BadInput, match=f"`{name}`.*a URL is not supported"):
        Settings()
    monkeypatch.setenv(variable, "~/log")
    assert (Path(getattr(Settings(), name)), find_run_dir()) == (tmp_path / "log", Settings().run_dir)
    monkeypatch.setenv(variable, "")
    assert getattr(Settings(), name) == Settings.model_fields[name].default


@pytest.mark.parametrize(
    "command", ["archive --to", "backup", "verify --copy", "enrol gate a --out", "init --policies"]
)
def test_an_option_refuses_a_url_as_a_path(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    """The user would otherwise believe that the data is on another machine."""
    result = Cli(capsys)(*command.split(), "s3://bucket/log")
    assert (result.code, "a URL is not supported" in result.err, list(Path().iterdir())) == (2, True, [])


@pytest.mark.parametrize(
    "text",
    [
        "security_protocol: SASL_SSL",
        "security_protocol: sasl_ssl\nbootstrap: nowhere:1",
        "sasl_mechanism: PLAIN",
        "replication: 3",
        "api_tls_key: key.pem",
        "web_tls_cert: cert.pem",
        "replication: 0\nbootstrap: nowhere:1",
        "ssl_ca_location: ca.pem\nbootstrap: nowhere:1",
        "clickhouse_cluster: audit",
        "content_retention_days: 30\nsealing: none",
    ],
)
def test_nothing_starts_with_a_setting_that_has_no_effect(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    """The error names the setting, and no run folder is created."""
    Path("sluicegate.yaml").write_text(text)
    for command in ("init", "up", "run gate"):
        result = Cli(capsys)(*command.split())
        assert (result.code, f"setting `{text.partition(':')[0]}`" in result.err) == (2, True)
    assert not Path(".sluicegate").exists()


def test_a_misspelt_variable_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients have other variables with our prefix, and Kubernetes adds some for each service."""
    for name in ("TOKEN", "URL", "AS", "CA_FILE", "CONFIG", "KEYS_SERVICE_HOST", "API_SERVICE_PORT"):
        monkeypatch.setenv(f"SLUICEGATE_{name}", "")
    monkeypatch.setenv("SLUICEGATE_KEYS_2_PORT", "tcp://10.0.0.1:8443")
    Settings().check_combinations()
    monkeypatch.setenv("SLUICEGATE_ARCHIV_DIR", "/backups")
    with pytest.raises(BadInput, match="did you mean `SLUICEGATE_ARCHIVE_DIR`"):
        Settings().check_combinations()
