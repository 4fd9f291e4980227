"""The key service over the network: which certificates a client trusts, and that anonymous peers cannot block it."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from sluicegate.cli.main import run
from sluicegate.processors.keys.service import KeyService
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.keys import tls
from sluicegate.streams.keys.client import KeyClient, create_key_client
from sluicegate.streams.keys.folder import get_keys_dir, write_private
from sluicegate.streams.keys.keyrings import RETRY_DELAY_SEC, ServiceKeyring
from sluicegate.streams.keys.request import PATH, KeyResponse, sign_request
from sluicegate.streams.process import network
from sluicegate.streams.settings import Settings
from tests.support.servers.key_service import SUPPORT, KeyServiceWorld, key_of, world

__all__ = ["world"]
HOST = "127.0.0.2"


def prepared(run_dir: Path) -> Settings:
    settings = Settings(run_dir=run_dir)
    tls.make_service_secrets(settings)
    return settings


@contextmanager
def serving(world: KeyServiceWorld, home: Settings, certificate: tls.Service = "keys") -> Iterator[int]:
    """The port of a key service that shows this certificate."""
    outside = network.Network(HOST, tls.create_server_context(home, certificate))
    with KeyService(world.answers, home.run_dir, 0, outside) as service:
        service.start()
        yield service.network_port


def accepted(home: Settings) -> bytes:
    return (get_keys_dir(home) / "keys.crt").read_bytes()


def elsewhere(folder: Path, port: int, certificates: bytes) -> KeyClient:
    """A client on a host that has only the certificates."""
    settings = Settings(run_dir=folder / "elsewhere", keys_url=f"https://{HOST}:{port}")
    write_private(get_keys_dir(settings) / "keys.crt", certificates)
    return create_key_client(settings, SUPPORT)


def asked(client: KeyClient) -> bytes:
    return client.request(KeyResponse, key_id=key_of("j"), create=True).key


def test_another_host_gets_its_key_with_the_public_certificate_alone(world: KeyServiceWorld, tmp_path: Path) -> None:
    """No host name is in the certificate, and no private key in the client's file."""
    home = prepared(tmp_path / "home")
    assert b"PRIVATE" not in accepted(home)
    with serving(world, home) as port:
        assert asked(elsewhere(tmp_path, port, accepted(home))) == world.store.leaf(key_of("j"))


@pytest.mark.parametrize(("folder", "certificate"), [("home", "audit"), ("other-tenant", "keys")])
def test_nobody_can_pose_as_the_key_service(
    world: KeyServiceWorld, tmp_path: Path, folder: str, certificate: tls.Service
) -> None:
    """Not the tenant's audit service, nor the key service of another tenant."""
    home = prepared(tmp_path / "home")
    with serving(world, prepared(tmp_path / folder), certificate) as port, pytest.raises(Unavailable, match="enrol"):
        asked(elsewhere(tmp_path, port, accepted(home)))


def test_another_host_is_never_asked_in_clear_or_unchecked(tmp_path: Path) -> None:
    """Both are errors before anything is sent."""
    with pytest.raises(BadInput, match="keys_url"):
        Settings(keys_url="http://keys:8443")
    with pytest.raises(BadInput, match="holds no certificate"):
        elsewhere(tmp_path, 1, b"")


def test_a_certificate_is_renewed_without_a_gap(
    world: KeyServiceWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Between the two steps clients accept the old and the new one; afterwards only the new one."""
    home = prepared(tmp_path / "home")
    with serving(world, home) as old:
        monkeypatch.setenv("SLUICEGATE_RUN_DIR", str(home.run_dir))
        assert run(["keys", "certificate", "keys", "--switch"]) == 2
        assert run(["keys", "certificate", "keys"]) == 0
        both = accepted(home)
        assert run(["keys", "certificate", "keys", "--switch"]) == 0
        with serving(world, home) as new:
            assert asked(elsewhere(tmp_path, old, both)) == asked(elsewhere(tmp_path, new, both))
        with pytest.raises(Unavailable, match="does not have the certificate"):
            asked(elsewhere(tmp_path, old, accepted(home)))


def test_a_failure_that_repeats_is_logged_once(
    world: KeyServiceWorld, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """A command printed the same line about 50 times while it waited for the key service."""
    home = prepared(tmp_path / "home")
    with serving(world, home) as port:
        client = elsewhere(tmp_path, port, accepted(home))
    keyring = ServiceKeyring(client, retry_sec=RETRY_DELAY_SEC * 2)
    with pytest.raises(Unavailable):
        keyring.leaf(key_of("j"))
    assert len([record for record in caplog.records if "cannot get key" in record.message]) == 1


def test_idle_anonymous_connections_block_nobody(
    world: KeyServiceWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They stall in the handshake, and the oldest are closed.

    An authenticated connection stays, and a new client connects.
    """
    monkeypatch.setattr(network, "ANONYMOUS_MAX", 4)
    monkeypatch.setattr("sluicegate.processors.keys.service.CONNECTION_SEC_MAX", 600)
    home = prepared(tmp_path / "home")
    with serving(world, home) as port, ExitStack() as stack:
        known = elsewhere(tmp_path, port, accepted(home))
        key, connections = asked(known), list(known._idle)
        strangers = [stack.enter_context(socket.create_connection((HOST, port), 15)) for _ in range(20)]
        for stranger in strangers[:16]:
            assert stranger.recv(1) == b""
        assert asked(elsewhere(tmp_path, port, accepted(home))) == asked(known) == key
        assert known._idle == connections


@pytest.mark.parametrize("is_local", [True, False], ids=["from loopback", "from TLS"])
def test_a_captured_request_is_refused_by_another_replica(
    world: KeyServiceWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_local: bool
) -> None:
    """The other replica has never seen the nonce, and would give the key to whoever sends the request."""
    captured: list[bytes] = []

    def capture(*args: Any) -> bytes:
        captured.append(sign_request(*args))
        return captured[-1]

    monkeypatch.setattr("sluicegate.streams.keys.client.sign_request", capture)
    home, other = prepared(tmp_path / "home"), KeyServiceWorld(tmp_path / "other")
    with other.service, serving(world, home) as port, serving(other, home) as other_port:
        local = KeyClient(lambda: world.service.endpoint, SUPPORT, "default")
        assert asked(local if is_local else elsewhere(tmp_path, port, accepted(home)))
        thief = tls.create_connection(f"https://{HOST}:{other_port}", tls.create_client_context(home, "keys"), 15)
        thief.request("POST", PATH, captured[0])
        answers = [json.load(thief.getresponse()), other.post(captured[0])[1]]
    assert [answer.get("code") for answer in answers] == ["misdirected", "misdirected"]


def test_long_headers_are_refused(world: KeyServiceWorld) -> None:
    """An anonymous client cannot make the service buffer megabytes."""
    assert world.post(b"", Filler="x" * network.HEADER_BYTES_MAX)[0] == 431
