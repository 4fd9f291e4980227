"""A server keeps the port that it has given out, or refuses to start."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.process.listening import listen
from sluicegate.streams.process.network import Service, ServiceHandler
from sluicegate.streams.process.ports import PORTS, keep_port, open_service_listeners, read_last_port


def test_the_agent_api_and_the_web_ui_do_not_leave_a_taken_port(tmp_path: Path) -> None:
    """Hooks would send their token to whoever has it. The port is none that an outgoing connection could get."""
    file = tmp_path / "endpoint"
    listen(file, "api_port", 0).close()
    port = read_last_port(file)
    assert port in PORTS
    with socket.create_server(("127.0.0.1", port)), pytest.raises(Unavailable, match=f"{port}.*`api_port`"):
        listen(file, "api_port", 0)
    with listen(file, "api_port", 0) as listener:
        assert listener.getsockname()[1] == port


def test_a_service_whose_address_is_given_out_keeps_it(tmp_path: Path) -> None:
    """Such as the audit endpoint. `up` can tell in advance that its port is taken."""

    def start() -> int:
        with Service(ServiceHandler, "audit", tmp_path / "endpoint", keep_port(tmp_path, "audit", 0), None) as service:
            return service.port

    port = start()
    with socket.create_server(("127.0.0.1", port)):
        with pytest.raises(Unavailable, match=f"{port}.*`audit_port`"):
            start()
        with pytest.raises(Unavailable, match=f"{port}.*`audit_port`"):
            open_service_listeners(tmp_path, "audit", "", 0)
    assert start() == port


def test_a_service_for_other_hosts_also_keeps_its_local_port(tmp_path: Path) -> None:
    """`up` prints the local address of the audit endpoint, and that address changed at every start."""

    def open_once() -> int:
        listeners = open_service_listeners(tmp_path, "audit", "127.0.0.1", 0)
        port: int = listeners["audit"].getsockname()[1]
        for listener in listeners.values():
            listener.close()
        return port

    port = open_once()
    assert open_once() == port
    with socket.create_server(("127.0.0.1", port)), pytest.raises(Unavailable, match=r"delete `.*audit-local-port`"):
        open_once()
