"""A reviewer's connections to the real key service."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import psutil

from sluicegate import Reviewer, Settings
from tests.support.servers.key_service import KEN, SUPPORT, TENANT, KeyServiceWorld, key_of, world

__all__ = ["world"]


def test_all_requests_share_one_connection(world: KeyServiceWorld, tmp_path: Path) -> None:
    """Each request used to keep a socket open, so a reviewer service or the web UI ran out of file descriptors."""
    port = int(world.service.endpoint.rpartition(":")[2])

    def count_connections() -> int:
        return sum(port in found.raddr for found in psutil.Process().net_connections())

    key_id = key_of("j")
    key = world.keyring(SUPPORT, may_create=True).leaf_to_seal(key_id)
    before = count_connections()
    desk_view: Any = SimpleNamespace(desk="desk")  # only Kafka would need more
    with Reviewer(Settings(run_dir=tmp_path / "run", tenant=TENANT), "ken", signer=KEN, view=desk_view) as ken:
        for request_id in map(str, range(20)):
            world.viewed.add((request_id, "ken"))
            world.carried[request_id] = {key_id}
            assert ken.keys(request_id).leaf(key_id) == key
        assert count_connections() == before + 1
    assert count_connections() == before
