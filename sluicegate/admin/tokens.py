"""Agents' tokens for the door, and the door's address.

A token's hash goes into `control.commands`, so every door knows of a change at once, and the log says who made it.
While the embedded Kafka does not run, the change waits in the run folder until `sluicegate up` has started it.
"""

from __future__ import annotations

import socket
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sluicegate.admin.commands import send
from sluicegate.admin.reporter import Reporter
from sluicegate.clients.operator import Obeyed, Operator, folded_control
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.keys.folder import agent_signer, write_private
from sluicegate.streams.process.listening import check_certificate, is_loopback, last_address, listen

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

PREFIX: Final = "sgt_"
"""So that scanners for secrets can recognise a token."""


def door_socket(settings: Settings, instance: str = "0") -> socket.socket:
    """The socket of a door. Raises BadInput for unusable TLS files, or for none outside loopback; Unavailable."""
    host, cert, key = settings.door_host, settings.door_tls_cert, settings.door_tls_key
    if cert and key:
        check_certificate(cert, key)
    elif cert or key or not is_loopback(host):
        raise BadInput(f"the door on `{host}` would get tokens unencrypted; set `door_tls_cert` and `door_tls_key`")
    return listen(_endpoint(settings, instance), "door_port", settings.door_port, host, "https" if cert else "http")


def _endpoint(settings: Settings, instance: str = "0") -> Path:
    return settings.run_dir / f"door-{instance}-endpoint"


def door_url(settings: Settings) -> str:
    """The door's address. If it has never run here, its port is chosen now."""
    if settings.door_url:
        return settings.door_url
    if last_address(_endpoint(settings)) is None:
        door_socket(settings).close()
    return last_address(_endpoint(settings)) or ""


def has_one(settings: Settings, agent: str) -> bool:
    """Whether an agent has a token, as far as that can be known while Kafka does not run."""
    if kafka_is_down(settings):
        return any((settings.run_dir / "door" / each / agent).exists() for each in ("waiting", "published"))
    return agent in folded_control(settings).tokens.values()


def set_token(settings: Settings, agent: str, operator: str, digest: str | None, out: Reporter) -> Obeyed | None:
    """Publish the hash of an agent's token, or None to revoke it. Returns the gates' answers; None if Kafka is down."""
    if kafka_is_down(settings):
        agent_signer(settings, agent)  # also checks that the name is one for a file
        write_private(settings.run_dir / "door" / "waiting" / agent, (digest or "").encode())
        return None
    answers = send(out, settings, lambda by: by.set_token(agent, digest), operator=operator)
    if not answers.refused and not answers.missing:
        _published(settings, agent)
    return answers


def _published(settings: Settings, agent: str) -> None:
    write_private(settings.run_dir / "door" / "published" / agent, b"")
    (settings.run_dir / "door" / "waiting" / agent).unlink(missing_ok=True)


def kafka_is_down(settings: Settings) -> bool:
    """Whether Kafka is the embedded one and does not run. Raises Unavailable if that cannot be told."""
    if not settings.embedded:
        return False
    try:
        host, _, port = settings.servers.rpartition(":")
        socket.create_connection((host, int(port)), timeout=5).close()
    except (Unavailable, ConnectionRefusedError):
        return True
    except OSError as error:
        raise Unavailable(f"Kafka does not answer ({error}); try again") from None
    return False


def publish_waiting(settings: Settings, operator: str) -> None:
    """Publish the changes that were made while Kafka did not run."""
    for path in sorted((settings.run_dir / "door" / "waiting").glob("[!.]*")):
        # A later change may remove or replace the file meanwhile.
        with Operator(settings, operator) as speaking, suppress(FileNotFoundError):
            speaking.set_token(path.name, (digest := path.read_text()) or None)
            if path.read_text() == digest:
                _published(settings, path.name)
