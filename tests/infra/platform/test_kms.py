"""The key store under a KMS: a real Vault, and moto's server for AWS, each through its real client library."""

from __future__ import annotations

import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import boto3
import hvac
import pytest
from moto.server import ThreadedMotoServer

from sluicegate.processors.keys.process import _wait_until_unlocked, prepare_database
from sluicegate.schemas.errors import KeyErased, NoSuchKey, Unavailable
from sluicegate.schemas.key_ids import job_key
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.keys.postgres import PostgresDatabase
from sluicegate.streams.keys.request import Erasure
from sluicegate.streams.keys.store import KeyEvent, KeyStore
from tests.support.servers.postgres import Postgres
from tests.support.waiting import until
from tests.support.worlds.key_log import make_key_manager

JOB, OTHER = (job_key("default", "support", 0, job) for job in "jk")
NOWHERE = "http://127.0.0.1:1"


@pytest.fixture(scope="module")
def vault() -> Iterator[Any]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    words = f"server -dev -dev-no-store-token -dev-root-token-id=root -dev-listen-address={address}"
    with subprocess.Popen([Path(sys.prefix) / "tools/vault/bin/vault", *words.split()]) as server:
        try:
            with pytest.MonkeyPatch.context() as patched:
                for name, value in {"VAULT_ADDR": f"http://{address}", "VAULT_TOKEN": "root", "no_proxy": "*"}.items():
                    patched.setenv(name, value)
                client = hvac.Client()

                def started() -> bool:
                    with suppress(OSError, hvac.exceptions.VaultError):
                        return "secret/" in client.sys.list_mounted_secrets_engines()["data"]
                    return False

                until(started)
                client.sys.enable_secrets_engine("transit")
                for name in ("store", "rotated"):
                    client.secrets.transit.create_key(name)
                yield client
        finally:
            server.kill()


@pytest.fixture(scope="module")
def names(vault: Any) -> Iterator[dict[str, str]]:
    """A value of `keys_kms` for each KMS."""
    server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
    server.start()
    with pytest.MonkeyPatch.context() as patched:
        patched.setenv("AWS_ENDPOINT_URL_KMS", f"http://127.0.0.1:{server.get_host_and_port()[1]}")
        patched.delenv("AWS_PROFILE", raising=False)
        for name, value in {"DEFAULT_REGION": "eu-west-1", "ACCESS_KEY_ID": "t", "SECRET_ACCESS_KEY": "t"}.items():
            patched.setenv(f"AWS_{name}", value)
        kms = boto3.Session().client("kms")
        kms.create_alias(AliasName="alias/sluicegate", TargetKeyId=kms.create_key()["KeyMetadata"]["KeyId"])
        yield {"aws": "aws:alias/sluicegate", "vault": "vault:transit/store"}
    server.stop()


@pytest.fixture
def store(tmp_path: Path) -> Iterator[KeyStore]:
    with closing(KeyStore(tmp_path / "keystore.db", make=True)) as key_store:
        key_store.seed(JOB, create=True)
        yield key_store


def restored(folder: Path, copy: bytes) -> KeyStore:
    write_private(folder / "copy" / "keystore.db", copy)
    return KeyStore(folder / "copy" / "keystore.db")


@pytest.mark.parametrize("kind", ["aws", "vault"])
def test_a_store_under_a_kms_is_useless_without_it(
    names: dict[str, str], kind: str, store: KeyStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An existing store keeps its keys and still erases. No seed is on the disk, and only a start needs the KMS."""
    key, seeds = store.leaf(OTHER.text), [store.seed(JOB).seed or b""]
    assert seeds[0] in store.copy()
    store.wrap(names[kind])
    assert seeds[0] not in store.copy()
    with monkeypatch.context() as away:
        for name in ("VAULT_ADDR", "AWS_ENDPOINT_URL_KMS"):
            away.setenv(name, NOWHERE)
        store.erase_job("default", "support", "j", "asked to", "operator/omar")
        seeds += [store.seed(key_id, create=True).seed or b"" for key_id in (OTHER, job_key("default", "new", 0, "j"))]
        assert not any(seed in file.read_bytes() for seed in seeds for file in tmp_path.glob("keystore*"))
        copy = restored(tmp_path, store.copy())
        with pytest.raises(Unavailable, match=f"KMS key `{names[kind]}` cannot be used"):
            copy.leaf(OTHER.text)
        stop = threading.Event()
        stop.set()
        assert not _wait_until_unlocked(copy, "", stop)
    assert _wait_until_unlocked(copy, "", stop)
    assert copy.leaf(OTHER.text) == key
    with pytest.raises(KeyErased):
        copy.leaf(JOB.text)


def test_a_start_moves_the_store_to_the_newest_key(vault: Any, store: KeyStore, tmp_path: Path) -> None:
    """Once the old key version is retired, older backups cannot be decrypted."""
    store.wrap("vault:transit/rotated")
    key, old = store.leaf(JOB.text), store.copy()
    store.wrap("vault:transit/rotated")
    assert store.copy() == old, "a start with an unchanged KMS key must not rewrite the store"
    vault.secrets.transit.rotate_key("rotated")
    store.wrap("vault:transit/rotated")
    vault.secrets.transit.update_key_configuration("rotated", min_decryption_version=2)
    assert restored(tmp_path, store.copy()).leaf(JOB.text) == key
    with pytest.raises(Unavailable, match="too old"):
        restored(tmp_path, old).leaf(JOB.text)


def test_replicas_follow_a_new_data_key(names: dict[str, str], store: KeyStore, tmp_path: Path) -> None:
    """An encrypted file moves to PostgreSQL. One replica then encrypts the store again while another is running."""
    store.wrap(names["vault"])
    key = store.leaf(JOB.text)
    with Postgres(tmp_path / "postgres") as server:
        databases = [PostgresDatabase(server.dsn, "default") for _ in range(2)]
        prepare_database(databases[0], tmp_path / "keystore.db", lambda: True)
        running, started = map(KeyStore, databases)
        running.erase_job("default", "support", "k", "asked to", "operator/omar")
        started.wrap(names["aws"])
        encrypted_once = started.copy()
        started.wrap(names["aws"])
        assert started.copy() == encrypted_once
        assert running.leaf(JOB.text) == restored(tmp_path, encrypted_once).leaf(JOB.text) == key
        assert (running.seed(JOB).seed or b"") not in encrypted_once


def test_a_replica_issues_keys_while_another_encrypts_the_store(
    names: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A write fails at once, says why, and keeps the connection. The replica stays ready with an unlogged unit."""
    with Postgres(tmp_path / "postgres") as server:
        databases = [PostgresDatabase(server.dsn, "default") for _ in range(2)]
        databases[0].create_store()
        running, started = map(KeyStore, databases)
        replica = make_key_manager(running, list[KeyEvent]())
        seed, newcomer = replica.get_seed(JOB, create=True), job_key("default", "newcomer", 0, "j")
        running.make_units("default", [("unlogged", JOB.month)])
        erasure = Erasure("support", "k", [], "asked to")

        def use_replica_before_the_commit() -> None:
            connection = databases[0].get_connection()
            with pytest.raises(NoSuchKey):
                replica.get_seed(newcomer)
            for write in (lambda: replica.get_seed(newcomer, create=True), lambda: replica.erase(erasure, "omar")):
                with pytest.raises(Unavailable, match="another key service is encrypting the key store"):
                    write()
                assert replica.get_seed(JOB) == seed
            assert replica.sync_if_changed().has_unlogged
            assert databases[0].get_connection() is connection

        transaction = databases[1].transaction

        @contextmanager
        def pause_before_the_commit(connection: Any, *, encrypts: bool = False) -> Iterator[None]:
            with transaction(connection, encrypts=encrypts):
                yield
                use_replica_before_the_commit()

        monkeypatch.setattr(databases[1], "transaction", pause_before_the_commit)
        started.wrap(names["vault"])
        assert (replica.get_seed(JOB), replica.sync_if_changed().has_unlogged) == (seed, False)
        assert replica.get_seed(newcomer, create=True).seed
        assert replica.erase(erasure, "omar")


def test_a_store_moves_to_another_kms(
    names: dict[str, str], store: KeyStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Afterwards the first KMS is not needed."""
    key = store.leaf(JOB.text)
    for kind in ("vault", "aws"):
        store.wrap(names[kind])
        assert names[kind].encode() in store.copy()
    monkeypatch.setenv("VAULT_ADDR", NOWHERE)
    assert restored(tmp_path, store.copy()).leaf(JOB.text) == key


def test_a_login_that_cannot_decrypt_locks_nothing(
    vault: Any, store: KeyStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The store stays as it was."""
    key = store.leaf(JOB.text)
    vault.sys.create_or_update_policy("half", 'path "transit/encrypt/store" { capabilities = ["update"] }')
    monkeypatch.setenv("VAULT_TOKEN", vault.auth.token.create(policies=["half"])["auth"]["client_token"])
    with pytest.raises(Unavailable, match="transit/decrypt/store"):
        store.wrap("vault:transit/store")
    assert restored(tmp_path, store.copy()).leaf(JOB.text) == key
