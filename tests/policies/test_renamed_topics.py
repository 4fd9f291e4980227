"""The coding agents' topics were called `job.claude.*` before version 0.5.0."""

from __future__ import annotations

import pytest

from sluicegate.policies.calls.coding_tools import derive_topic
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.snapshot.load import parse_bundle


def deny(pattern: str) -> dict[str, str]:
    return {"rules.yaml": f"rules: [{{ id: stop, match: {{ topics: ['{pattern}'] }}, decision: deny }}]"}


@pytest.mark.parametrize("pattern", ["job.claude.bash", "job.claude.*", "job.claude*", "*.claude.bash"])
def test_a_rule_for_an_old_topic_is_refused(pattern: str) -> None:
    """It would match nothing, so a denial would silently end. The error names the new pattern."""
    with pytest.raises(PolicyFaults) as refused:
        parse_bundle(deny(pattern))
    assert f"write `{pattern.replace('claude', 'coding')}`" in str(refused.value)


@pytest.mark.parametrize("server", ["claude", "Coding", "claudette"])
def test_an_mcp_server_of_a_similar_name_has_its_own_topics(server: str) -> None:
    """A rule can name them, and the rules for the coding agents' own tools do not match them."""
    topic = derive_topic(f"mcp__{server}__bash")
    assert not topic.startswith("job.coding.")
    assert parse_bundle(deny(topic)).layers
