"""What a lead's own key may do outside the web UI: set an agent's level, and report an incident."""

from __future__ import annotations

import base64

import pytest
import yaml

from sluicegate.schemas.events import Incident, LevelChanged, Refused
from tests.support.policies.autonomy import changes, files, set_level
from tests.support.policies.control import send_command
from tests.support.worlds.world import PEOPLE, World


def build_world(**roles: list[str]) -> World:
    """Return a world with autonomy levels and these roles. Rosa owns every agent."""
    people = [
        {"id": name, "name": name, "public_key": base64.b64encode(key.public()).decode(), "roles": roles.get(name, [])}
        for name, key in PEOPLE.items()
    ]
    return World(files(**{"reviewers.yaml": yaml.safe_dump({"people": people})}))


def report(world: World, person: str) -> None:
    incident = Incident(incident_id=f"by-{person}", agent_id="deployer", kind="safety", note="wrong address")
    world.signed(PEOPLE[person], "agent.incidents", "deployer", incident)
    world.run()


def test_a_lead_sets_a_level_and_reports_an_incident_in_their_own_name() -> None:
    """The gate obeys both, the log names the lead, and `verify` agrees."""
    world = build_world(mia=["lead"])
    send_command(world, "mia", "set_level", "agent:deployer", level=2, reason="a good year")
    world.submit("j1", "job.x")
    report(world, "mia")
    assert (len(world.grants("j1")), changes(world)) == (1, [("set", 0, 2), ("demoted", 2, 0)])
    assert {event.by for event in world.events("agent.autonomy", LevelChanged)} == {"person/mia"}
    assert world.verify().faults == []


@pytest.mark.parametrize(
    ("person", "agent", "level", "reason", "code"),
    [
        ("ken", "deployer", 0, "why", "role_missing"),
        ("mia", "deployer", 1, "why", "role_missing"),  # an auditor decides nothing
        ("rosa", "deployer", 1, "why", "own_agent"),
        ("rosa", "later", 1, "why", "unknown_agent"),  # she could become its owner
        ("rosa", "deployer", 0, " ", "no_reason"),
        ("rosa", "deployer", 0, "why", None),
    ],
)
def test_who_may_set_which_level(person: str, agent: str, level: int, reason: str, code: str | None) -> None:
    """Only a lead may, with a reason, and their own agent only gets level 0."""
    world = build_world(rosa=["lead"], mia=["lead", "auditor"])
    send_command(world, person, "set_level", f"agent:{agent}", level=level, reason=reason)
    state = world.state()
    assert state.last_result is not None
    assert (state.last_result.code, bool(state.levels)) == (code, code is None)


def test_a_reviewer_who_is_no_lead_cannot_report_an_incident() -> None:
    """The gate refuses the incident, and the agent keeps its level."""
    world = build_world(mia=["lead"])
    set_level(world, 2)
    report(world, "ken")
    assert world.last("job.decisions", Refused).code == "wrong_signer"
    assert "demoted" not in [change for change, *_ in changes(world)]
