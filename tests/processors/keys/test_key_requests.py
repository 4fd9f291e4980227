"""Fewer requests for keys, through batches and seeds, and what a client does when a replica fails."""

from __future__ import annotations

import socket
from pathlib import Path
from typing import Any

import pytest
import yaml

from sluicegate.processors.keys.service import KeyService
from sluicegate.schemas.errors import KeyErased, Unavailable
from sluicegate.schemas.key_ids import parse_key_id, quarantine_key
from sluicegate.streams.keys import keyrings
from sluicegate.streams.keys.client import KeyClient, create_key_client
from sluicegate.streams.keys.identity import HmacKey, Signer
from sluicegate.streams.keys.keyrings import ServiceKeyring
from sluicegate.streams.keys.request import KeyBatch, KeyRefused, KeyResponse
from sluicegate.streams.settings import Settings
from sluicegate.testing.tenant import ControlSource
from tests.support.servers.key_service import (
    OPS,
    POOL,
    SERVICES,
    SUPPORT,
    TENANT,
    KeyServiceWorld,
    key_of,
    voucher_for,
    world,
)
from tests.support.worlds.world import World, policy_files

__all__ = ["world"]
WHY = ("asked to", "operator/omar")


class CountingClient(KeyClient):
    """Counts its requests."""

    def __init__(self, world: KeyServiceWorld, signer: Signer, via: Signer | None = None) -> None:
        super().__init__(lambda: world.service.endpoint, signer, TENANT, via=via)
        self.count = 0

    def request(self, *args: Any, **fields: Any) -> Any:
        self.count += 1
        return super().request(*args, **fields)


def held_key_of(job_id: str) -> str:
    return quarantine_key(parse_key_id(key_of(job_id)), "r").text


def test_a_worker_gets_many_keys_with_one_request(world: KeyServiceWorld) -> None:
    """An erased key does not delay the others, and still raises its own error."""
    key_ids = [key_of(f"j{number}", agent) for number in range(20) for agent in ("support", "ops")]
    expected = [world.store.leaf(key_id, create=True) for key_id in key_ids]
    world.store.erase_job(TENANT, "support", "gone", *WHY)
    keys = ServiceKeyring(client := CountingClient(world, POOL), find_voucher=voucher_for)
    keys.prefetch([key_of("gone"), *key_ids])
    assert ([keys.leaf(key_id) for key_id in key_ids], client.count) == (expected, 1)
    with pytest.raises(KeyErased):
        keys.leaf(key_of("gone"))


def test_a_batch_gives_nothing_that_a_single_request_would_not(world: KeyServiceWorld) -> None:
    """It has no held output and no key of another tenant. The agent API's own key and agents get no batch."""
    key_ids = [key_of("j"), held_key_of("j"), key_of("j", tenant="other"), "nonsense"]
    for key_id in key_ids[:3]:
        world.store.leaf(key_id, create=True)

    def ask(signer: Signer) -> list[str]:
        grounds = [*map(voucher_for, key_ids[:3]), ""]
        return list(CountingClient(world, signer).request(KeyBatch, verb="keys", key_ids=key_ids, grounds=grounds).keys)

    assert (ask(POOL), ask(SERVICES["api"])) == ([key_of("j")], [])
    with pytest.raises(KeyRefused, match="may not ask for `keys`"):
        ask(OPS)


@pytest.mark.parametrize(
    ("is_opted_in", "via", "requests"),
    [(False, None, 10), (False, POOL, 10), (True, None, 1), (False, SERVICES["api"], 1)],
)
def test_only_the_agent_api_and_an_agent_that_opted_in_get_a_seed(
    world: KeyServiceWorld, is_opted_in: bool, via: Signer | None, requests: int
) -> None:
    """The derived keys are the same as those of the store."""
    world.seed_holders = {"support"} if is_opted_in else {"ops"}
    keys = ServiceKeyring(client := CountingClient(world, SUPPORT, via), may_create=True)
    key_ids = [key_of(f"j{number}") for number in range(10)]
    assert [keys.leaf_to_seal(key_id) for key_id in key_ids] == [world.store.leaf(key_id) for key_id in key_ids]
    assert client.count == requests


def test_an_agent_cannot_pose_as_the_agent_api(world: KeyServiceWorld) -> None:
    """The second signature is checked like the first."""
    forged = HmacKey(SERVICES["api"].key_id, b"x" * 32)
    with pytest.raises(KeyRefused, match="is not signed by `pool/agent-itself"):
        CountingClient(world, SUPPORT, forged).request(KeyResponse, key_id=key_of("j"), create=True)


def test_an_agents_seed_opens_no_held_output_and_no_job_that_is_already_erased(world: KeyServiceWorld) -> None:
    """Even an agent that derives keys by itself gets the wrong key for a held output."""
    world.seed_holders = {"support"}
    seed = CountingClient(world, SUPPORT).request(KeyResponse, key_id=key_of("j"), create=True).seed
    assert seed.derive_leaf(parse_key_id(key_of("j"))) == world.store.leaf(key_of("j"))
    assert seed.derive_leaf(parse_key_id(held_key_of("j"))) != world.store.leaf(held_key_of("j"))
    world.store.erase_job(TENANT, "support", "j", *WHY)
    keys = world.keyring(SUPPORT)
    keys.leaf(key_of("k"))
    with pytest.raises(KeyRefused):
        keys.leaf(held_key_of("k"))
    with pytest.raises(KeyErased):
        keys.leaf(key_of("j"))


def test_a_derived_key_expires_with_its_seed(world: KeyServiceWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    """So an erased key is gone from a client's memory after 60 s, as it is without seeds."""
    world.seed_holders, clock = {"support"}, [0.0]
    monkeypatch.setattr(keyrings, "time", type("Clock", (), {"monotonic": lambda: clock[0]}))
    keys = world.keyring(SUPPORT, may_create=True)
    keys.leaf_to_seal(key_of("first"))
    world.store.erase_job(TENANT, "support", "j", *WHY)
    clock[0] = keyrings.CACHE_TTL_SEC - 1
    keys.leaf(key_of("j"))
    clock[0] = keyrings.CACHE_TTL_SEC
    with pytest.raises(KeyErased):
        keys.leaf(key_of("j"))


def test_the_policy_says_which_agent_may_hold_seeds() -> None:
    """The default is no."""
    files = policy_files()
    document = yaml.safe_load(files["agents.yaml"])
    document["agents"][0]["key_seeds"] = True
    control = ControlSource(World(files | {"agents.yaml": yaml.safe_dump(document)}), "gate").current()
    assert [control.may_hold_seeds(agent) for agent in ("deployer", "reader", "nobody")] == [True, False, False]


def test_a_client_leaves_a_dead_and_a_frozen_replica(world: KeyServiceWorld) -> None:
    """It then stays with the replica that answered, so only one request waits for the timeout."""
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        first = f"http://127.0.0.1:{frozen.getsockname()[1]}"
        others = ["http://127.0.0.1:1", world.service.endpoint]
        asked: list[str] = []

        def get_first() -> str:
            asked.append(first)
            return first

        client = KeyClient(get_first, SUPPORT, TENANT, timeout_sec=2, others=lambda: others)
        for job in "jk":
            assert client.request(KeyResponse, key_id=key_of(job), create=True).key == world.store.leaf(key_of(job))
        assert asked == [first]
    world.service.stop()
    with pytest.raises(Unavailable, match="does not answer"):
        client.request(KeyResponse, key_id=key_of("j"))


def test_the_error_of_a_replica_is_preferred_to_the_silence_of_another(
    world: KeyServiceWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The replica that encrypts the store does not listen yet, and only the others can say what is going on."""

    def fail(*_: object) -> None:
        raise Unavailable("the real cause")

    monkeypatch.setattr(world.manager, "get_seed", fail)
    client = KeyClient(lambda: "http://127.0.0.1:1", SUPPORT, TENANT, others=lambda: [world.service.endpoint])
    with pytest.raises(Unavailable, match="the real cause"):
        client.request(KeyResponse, key_id=key_of("j"))


def test_an_empty_address_is_an_error() -> None:
    """A power cut can leave the file `keys-endpoint` empty."""
    with pytest.raises(Unavailable, match="start the service again"):
        KeyClient(lambda: "", SUPPORT, TENANT).status()


def test_a_client_finds_another_instance_in_its_run_folder(world: KeyServiceWorld, tmp_path: Path) -> None:
    """The instance that started last takes the file `keys-endpoint` with it when it stops."""
    client = create_key_client(Settings(run_dir=tmp_path / "run"), SUPPORT)
    with KeyService(world.answers, tmp_path / "run", instance="1") as last:
        last.start()
        key = client.request(KeyResponse, key_id=key_of("j"), create=True).key
    assert client.request(KeyResponse, key_id=key_of("j")).key == key
