"""What publishing does for a new agent without Kafka's `admin` login. tests/cli/test_new_pools.py has the rest."""

from __future__ import annotations

from pathlib import Path

from sluicegate.admin.active_policy import to_snapshot
from sluicegate.admin.agent_logins import provide_agents
from sluicegate.admin.reporter import LOG_REPORTER
from sluicegate.policies.snapshot.load import Bundle, parse_documents
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.settings import Settings


def build_policy(*names: str) -> Bundle:
    entries = [{"id": name, "owner": "olga", "version": "1", "key": {"kind": "hmac"}} for name in names]
    return parse_documents({"agents.yaml": {"agents": entries}})


def test_a_host_without_the_master_key_names_the_next_step(tmp_path: Path) -> None:
    """It does so only for an agent that the active policy lacks."""
    settings, state = Settings(run_dir=tmp_path), ControlState(active=to_snapshot(build_policy("old")))
    assert provide_agents(LOG_REPORTER, settings, state, build_policy("old")) == []
    (warning,) = provide_agents(LOG_REPORTER, settings, state, build_policy("old", "new"))
    assert "run `sluicegate agents add new` on the host where you ran `init` or `up`" in warning


def test_the_key_file_is_created_even_if_others_administer_kafka(tmp_path: Path) -> None:
    """The agent API needs only that file."""
    settings = Settings(run_dir=tmp_path, bootstrap="127.0.0.1:1")
    keys.make_master(settings)
    assert provide_agents(LOG_REPORTER, settings, ControlState(), build_policy("new")) == []
    assert keys.load_agent_signer(settings, "new").key_id == "agent/new"
