"""Publish and revoke agents' tokens for the agent API, and find the agent API's address.

Only a token's hash is written to `control.commands`. Every agent API therefore learns of a change at once, and the log
records who made it.

While the embedded Kafka is down, the change is saved as a line of `api/waiting/<agent>` in the run folder.
`sluicegate up` publishes it with `publish_pending_tokens` once Kafka runs.
"""

from __future__ import annotations

import socket
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from sluicegate.admin.commands import send_and_wait
from sluicegate.admin.reporter import Reporter
from sluicegate.clients.operator import CommandResult, Operator, read_control_state
from sluicegate.files.atomic import delete_file
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.keys.folder import load_agent_signer, write_private
from sluicegate.streams.process.listening import check_certificate, is_loopback, listen
from sluicegate.streams.process.ports import read_last_address

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

TOKEN_PREFIX: Final = "sgt_"
"""Every token starts with this prefix, so that secret scanners can recognise it."""


def open_api_socket(settings: Settings, instance: str = "0") -> socket.socket:
    """Open the listening socket of an agent API.

    Raises Unavailable if the port cannot be used. Raises BadInput if the TLS settings are unusable, or if they are
    missing for an address other than loopback.
    """
    host, cert, key = settings.api_host, settings.api_tls_cert, settings.api_tls_key
    if cert and key:
        check_certificate(cert, key)
    elif cert or key or not is_loopback(host):
        raise BadInput(f"the agent API on `{host}` would get tokens unencrypted; set `api_tls_cert` and `api_tls_key`")
    return listen(
        get_api_endpoint_file(settings, instance), "api_port", settings.api_port, host, "https" if cert else "http"
    )


def get_api_endpoint_file(settings: Settings, instance: str = "0") -> Path:
    """Return the file with the last address of an agent API."""
    return settings.run_dir / f"api-{instance}-endpoint"


def resolve_api_url(settings: Settings) -> str:
    """The agent API's address. If it has never run here, its port is chosen now."""
    if settings.api_url:
        return settings.api_url
    if read_last_address(get_api_endpoint_file(settings)) is None:
        open_api_socket(settings).close()
    return read_last_address(get_api_endpoint_file(settings)) or ""


def has_token(settings: Settings, agent: str) -> bool:
    """Whether an agent has a token. This is a best guess while Kafka is down."""
    if is_kafka_down(settings):
        return any((settings.run_dir / "api" / folder / agent).exists() for folder in ("waiting", "published"))
    return agent in read_control_state(settings).tokens.values()


class TokenChange(NamedTuple):
    """What happens to an agent's tokens. The fields are the arguments of `Operator.set_token`."""

    digest: str | None
    expires_at_ms: int | None = None
    keeps_others: bool = False
    revokes: str | None = None
    user: str | None = None

    def send(self, client: Operator, agent: str) -> str:
        """Send the command, and return its id."""
        return client.set_token(
            agent, self.digest, self.expires_at_ms, keeps_others=self.keeps_others, revokes=self.revokes, user=self.user
        )

    def to_line(self) -> str:
        """Return the change as a line of a file in `api/waiting`."""
        fields = self.digest, self.expires_at_ms, "keep" * self.keeps_others, self.revokes, self.user
        return " ".join(str(field or "") for field in fields) + "\n"

    @staticmethod
    def parse(line: str) -> TokenChange:
        """Read a line of `to_line`. Empty fields at its end may be missing."""
        digest, expires_at_ms, keeps_others, revokes, user, *_ = f"{line}    ".split(" ")
        return TokenChange(
            digest or None, int(expires_at_ms or 0) or None, bool(keeps_others), revokes or None, user or None
        )


def change_tokens(
    settings: Settings, agent: str, operator: str, change: TokenChange, out: Reporter
) -> CommandResult | None:
    """Publish a change of an agent's tokens. Returns the gates' answers; None if Kafka is down."""
    if is_kafka_down(settings):
        load_agent_signer(settings, agent)  # also checks that the name is safe as a file name
        path = settings.run_dir / "api" / "waiting" / agent
        earlier = _read_waiting(path) if (change.keeps_others or change.user) and path.exists() else []
        write_private(path, "".join(one.to_line() for one in (*earlier, change)).encode())
        return None
    # Otherwise a revocation that still waits would later end the new token too.
    publish_pending_tokens(settings, operator, agent)
    result = send_and_wait(out, settings, lambda client: change.send(client, agent), operator=operator)
    if not result.refused and not result.missing:
        _mark_published(settings, agent)
    return result


def _read_waiting(path: Path) -> list[TokenChange]:
    return [TokenChange.parse(line) for line in path.read_text().splitlines() or [""]]


def _mark_published(settings: Settings, agent: str) -> None:
    write_private(settings.run_dir / "api" / "published" / agent, b"")
    delete_file(settings.run_dir / "api" / "waiting" / agent, missing_ok=True)


def is_kafka_down(settings: Settings) -> bool:
    """Whether Kafka is the embedded one and does not run. Raises Unavailable if that is unknown."""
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


def publish_pending_tokens(settings: Settings, operator: str, agent: str | None = None) -> None:
    """Publish the changes that were made while Kafka did not run: those of one agent, or all."""
    for path in sorted((settings.run_dir / "api" / "waiting").glob("[!.]*")):
        if agent not in (None, path.name):
            continue
        # A later change may remove or replace the file meanwhile.
        with Operator(settings, operator) as client, suppress(FileNotFoundError):
            changes = _read_waiting(path)
            for change in changes:
                change.send(client, path.name)
            if _read_waiting(path) == changes:
                _mark_published(settings, path.name)
