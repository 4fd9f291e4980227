"""Which indexes an instance keeps, and whom it accepts as a peer."""

from __future__ import annotations

import base64
import socket
from pathlib import Path

import msgspec
import pytest

from sluicegate.api.instances.peers import Credentials, Status, find_own_address
from sluicegate.api.instances.placement import GroupView, Plan, plan_copies
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys.folder import create_pool_key, load_pool_signer
from sluicegate.streams.keys.identity import Ed25519Signer
from sluicegate.streams.keys.members import Member
from sluicegate.streams.settings import Settings

GROUP = GroupView(("a", "b", "c"), {0: "a", 1: "b", 2: "c"})


def status(*current: int, loading: tuple[int, ...] = ()) -> Status:
    return Status(run_id="r", current=frozenset(current), loading=frozenset(loading))


@pytest.mark.parametrize(
    ("statuses", "expected"),
    [
        pytest.param({"b": status(0, 1), "c": status(1, 2)}, Plan({0, 2}, set(), {1}), id="settled"),
        pytest.param({"b": status(loading=(1,)), "c": status(1)}, Plan({0, 2}, set(), set()), id="owner loads"),
        pytest.param({"b": status(1), "c": status(loading=(1,))}, Plan({0, 2}, set(), set()), id="standby loads"),
        pytest.param({"c": status(1, 2)}, Plan({0, 2}, set(), set()), id="only the standby answers"),
        pytest.param({"c": status(2)}, Plan({0, 2}, {1}, set()), id="nobody answers"),
    ],
)
def test_a_copy_is_spare_only_when_its_successors_are_current(statuses: dict[str, Status], expected: Plan) -> None:
    """Otherwise a rebalance could leave a partition without a current index."""
    assert plan_copies("a", {0}, GROUP, statuses, partitions=3, standby=True) == expected


@pytest.mark.parametrize("count", [2, 4, 8])
@pytest.mark.parametrize("standby", [False, True])
def test_an_instances_share_does_not_grow_with_the_group(count: int, *, standby: bool) -> None:
    """A standby copy doubles the share, whatever the number of instances."""
    members = tuple("abcdefgh"[:count])
    group = GroupView(members, dict(enumerate(members * 3)))
    for number, member in enumerate(members):
        owned = set(range(number, 3 * count, count))
        assert (
            len(plan_copies(member, owned, group, {}, partitions=3 * count, standby=standby).needed) == 3 + 3 * standby
        )


def test_only_an_agent_api_that_is_not_revoked_can_make_a_ticket(tmp_path: Path) -> None:
    """A worker's key, an unknown key and a ticket for another instance do not count."""
    settings, state = Settings(run_dir=tmp_path), ControlState()
    for pool in (AGENT_POOL, "default"):
        create_pool_key(settings, pool)
    enrolled = Ed25519Signer(f"pool/{AGENT_POOL}#m", bytes(32))
    public_key = base64.b64encode(enrolled.public()).decode()
    member = Member(role="api", name="edge", subject="", public_key=public_key, consent=b"", enrolled_at_ms=0)
    receiver = Credentials(settings, load_pool_signer(settings, AGENT_POOL), lambda: state)

    def is_accepted(signer: Ed25519Signer, receiver_run_id: str = receiver.run_id) -> bool:
        sender = Credentials(settings, signer, lambda: state)
        return receiver.read_ticket(sender.make_ticket(receiver_run_id)) == sender.run_id

    assert is_accepted(load_pool_signer(settings, AGENT_POOL))
    assert not is_accepted(load_pool_signer(settings, AGENT_POOL), "another instance")
    assert not is_accepted(load_pool_signer(settings, "default"))
    assert not is_accepted(Ed25519Signer(f"pool/{AGENT_POOL}", bytes(32)))
    assert not is_accepted(enrolled)
    state = ControlState(members={"m": member})
    assert is_accepted(enrolled)
    state = ControlState(members={"m": msgspec.structs.replace(member, revoked_at_ms=1)})
    assert not is_accepted(enrolled)


def test_a_server_on_all_interfaces_names_the_one_that_leads_to_kafka(tmp_path: Path) -> None:
    """Other pods cannot resolve the name of its host."""
    settings = Settings(run_dir=tmp_path, bootstrap="localhost:9092", api_tls_cert=tmp_path)
    with socket.socket() as unbound:  # its address is 0.0.0.0
        assert find_own_address(settings, unbound) == "https://127.0.0.1:0"
