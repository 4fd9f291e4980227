from __future__ import annotations

import ast
import itertools
import subprocess
import sys
from pathlib import Path

import pytest

from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.sealing import AES_256_GCM
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.keys.logins import build_kafka_config, load_logins, save_logins
from sluicegate.streams.settings import Settings
from tests.support.project_sources import ROOT


@pytest.fixture(autouse=True)
def _nowhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("SLUICEGATE_CONFIG", raising=False)


def test_arguments_go_before_environment_before_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The first source that names a setting wins: argument, environment, file."""
    (tmp_path / "sluicegate.yaml").write_text("partitions: 4\nattempts_max: 5\ntenant: acme\n")
    monkeypatch.setenv("SLUICEGATE_ATTEMPTS_MAX", "6")
    monkeypatch.setenv("SLUICEGATE_TENANT", "globex")
    settings = Settings(tenant="initech")
    assert (settings.partitions, settings.attempts_max, settings.tenant) == (4, 6, "initech")


def test_a_named_file_is_read_and_a_missing_one_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`SLUICEGATE_CONFIG` names the file; a file that was named must be there."""
    monkeypatch.setenv("SLUICEGATE_CONFIG", str(tmp_path / "other.yaml"))
    with pytest.raises(BadInput, match=r"other\.yaml"):
        Settings()
    (tmp_path / "other.yaml").write_text("partitions: 7\n")
    assert Settings().partitions == 7


def test_an_unknown_key_is_an_error_with_the_nearest_name(tmp_path: Path) -> None:
    """A misspelt setting is never ignored."""
    (tmp_path / "sluicegate.yaml").write_text("request_timout_sec: 5\n")
    with pytest.raises(BadInput, match=r"`request_timout_sec`; did you mean `request_timeout_sec`\?"):
        Settings()


@pytest.mark.parametrize("text", ["- a\n- b\n", "tenant: [", "7: 8\n", "partitions: 3\npartitions: 4\n"])
def test_a_malformed_settings_file_is_an_error(tmp_path: Path, text: str) -> None:
    """A file that holds anything but names and values is refused, naming the file."""
    (tmp_path / "sluicegate.yaml").write_text(text)
    with pytest.raises(BadInput, match=r"^sluicegate\.yaml:[12]:"):
        Settings()


def test_a_file_of_comments_sets_nothing(tmp_path: Path) -> None:
    """Whoever comments out the last setting gets the defaults, and no error."""
    (tmp_path / "sluicegate.yaml").write_text("# partitions: 4\n")
    assert Settings().partitions == 3


@pytest.mark.parametrize("tenant", ["gate", "job", "admin", "a.b", "Acme", "", "x" * 21])
def test_a_tenant_whose_names_could_be_those_of_another_is_refused(tenant: str) -> None:
    """No tenant's prefix may be, or hold, the beginning of another tenant's topics, groups or logins."""
    with pytest.raises(BadInput, match="`tenant`"):
        Settings(tenant=tenant)


def test_pools_from_the_environment_are_comma_separated_and_include_default(monkeypatch: pytest.MonkeyPatch) -> None:
    """`a,b` names two pools; the pool `default` always exists."""
    monkeypatch.setenv("SLUICEGATE_POOLS", "deploy,mail")
    assert Settings().pools == ("deploy", "mail", "default")


def test_step_settings_have_the_same_defaults_as_settings() -> None:
    """The `StepSettings` in the activating command are copied from the settings, field by field.

    Only `sealing` has another default: a command without that field predates encryption, so it means none.
    """
    assert Settings(sealing="none").step_settings() == StepSettings()
    assert Settings().step_settings().sealing == AES_256_GCM


def test_every_setting_is_described_and_read() -> None:
    """A text below each setting says what it does; a setting that no code reads must go."""
    source = ast.parse((ROOT / "streams" / "settings.py").read_text("utf-8"))
    body = next(node.body for node in source.body if isinstance(node, ast.ClassDef) and node.name == "Settings")
    described = {
        field.target.id: text.value.value
        for field, text in itertools.pairwise(body)
        if isinstance(field, ast.AnnAssign) and isinstance(field.target, ast.Name)
        if isinstance(text, ast.Expr) and isinstance(text.value, ast.Constant)
    }
    assert described.keys() == Settings.model_fields.keys()
    assert [name for name, text in described.items() if not str(text).rstrip().endswith(".")] == []
    read = {
        node.attr
        for folder in ("sluicegate", "infra", "processors", "streams")
        for path in (ROOT / folder).rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text("utf-8")))
        if isinstance(node, ast.Attribute)
    }
    assert Settings.model_fields.keys() - read == set()


def test_settings_load_neither_kafka_nor_an_engine() -> None:
    """An offline command that needs settings and logins starts without Kafka's client, Quix, Faust and ClickHouse."""
    code = (
        "import sys, sluicegate.streams.settings, sluicegate.streams.keys.logins;"
        "import sluicegate.streams.contract.changelog;"
        "print({'confluent_kafka', 'quixstreams', 'faust', 'clickhouse_connect', 'jgo'} & sys.modules.keys())"
    )
    answer = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert answer.stdout.strip() == "set()"


def test_an_embedded_broker_that_never_started_is_reported(tmp_path: Path) -> None:
    """Without `bootstrap` and without a broker in the run folder there is nothing to connect to."""
    with pytest.raises(Unavailable, match="sluicegate up"):
        build_kafka_config(Settings(run_dir=tmp_path), "gate")


def test_logins_are_kept_from_other_users(tmp_path: Path) -> None:
    """The logins file is 0600 in a 0700 folder; one that others can read is not used."""
    path = tmp_path / "run" / "logins.json"
    save_logins(path, {"gate": "secret"})
    assert path.stat().st_mode & 0o777 == 0o600
    assert path.parent.stat().st_mode & 0o777 == 0o700
    assert load_logins(path) == {"gate": "secret"}
    path.chmod(0o640)
    with pytest.raises(BadInput, match="chmod 600"):
        load_logins(path)


def test_a_connection_uses_the_tenants_login(tmp_path: Path) -> None:
    """A tenant's logins have its prefix, the cluster's do not. The error for a missing password reveals no other."""
    settings = Settings(tenant="acme", run_dir=tmp_path, bootstrap="kafka:9092")
    save_logins(settings.logins_path, {"acme.gate": "one", "admin": "two"})
    gate = build_kafka_config(settings, "gate", client_id="x", linger_ms=5)
    assert (gate["sasl.username"], gate["sasl.password"]) == ("acme.gate", "one")
    assert (gate["client.id"], gate["linger.ms"]) == ("x", "5")
    assert build_kafka_config(settings, "admin")["sasl.username"] == "admin"
    with pytest.raises(BadInput, match=r"agents add deployer") as refused:
        build_kafka_config(settings, "agent.deployer")
    assert "one" not in str(refused.value).split("`")
