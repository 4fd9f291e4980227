"""Levels per domain of topics: a promotion applies to one domain, a demotion to all."""

from __future__ import annotations

import pytest
import yaml

from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.processors.reports.replay import LevelOverride, compute_log_impact
from sluicegate.schemas.events import LevelChanged
from tests.support.fixtures.clickhouse import project, rows
from tests.support.many_agents import build_agents, with_agents
from tests.support.policies.autonomy import (
    AUTONOMY,
    decided,
    files,
    level_request,
    report_incident,
    run,
    set_level,
    sign_off,
)
from tests.support.worlds.world import CODEC, World

DOMAINS = AUTONOMY + 'domains: { crm: ["job.crm.*"], pay: ["job.pay.*"] }\n'


@pytest.fixture
def domains() -> World:
    return World(files(**{"levels.yaml": DOMAINS}))


def in_domains(world: World) -> list[tuple[str, str | None, int]]:
    return [(event.change, event.domain, event.level) for event in world.events("agent.autonomy", LevelChanged)]


def test_a_level_is_earned_in_a_domain_of_topics(domains: World) -> None:
    """A promotion in one domain does not apply to other domains or to topics outside all domains."""
    for number in range(3):
        run(domains, f"crm-{number}", "job.crm.read")
    assert level_request(domains).domain == "crm"
    sign_off(domains, "approve")
    assert in_domains(domains) == [("requested", "crm", 1), ("promoted", "crm", 1)]
    for topic, expected in (
        ("job.crm.read", ("ALLOW", 1)),
        ("job.pay.read", ("REQUIRE_APPROVAL", 0)),
        ("job.x.read", ("REQUIRE_APPROVAL", 0)),
    ):
        domains.submit(topic, topic)
        assert decided(domains) == expected
    assert domains.verify().clean


def test_an_incident_costs_the_level_everywhere(domains: World) -> None:
    """All domains are demoted in one transaction, and the events are numbered without gaps."""
    set_level(domains, 2)
    run(domains, "a", "job.crm.read")
    run(domains, "b", "job.pay.read")
    report_incident(domains)
    level_changed_events = domains.events("agent.autonomy", LevelChanged)
    assert [(level_changed.change, level_changed.domain) for level_changed in level_changed_events[-3:]] == [
        ("demoted", None),
        ("demoted", "crm"),
        ("demoted", "pay"),
    ]
    assert [level_changed.number for level_changed in level_changed_events] == list(
        range(1, len(level_changed_events) + 1)
    )
    domains.submit("next", "job.pay.read")
    assert decided(domains) == ("REQUIRE_APPROVAL", 0)
    assert domains.verify().clean


def test_a_person_sets_a_level_in_one_domain_or_in_all(domains: World) -> None:
    """The later command wins, whether it names a domain or the whole agent."""
    set_level(domains, 2, domain="crm")
    domains.submit("a", "job.crm.write")
    assert decided(domains) == ("ALLOW", 2)
    domains.submit("b", "job.x.write")
    assert decided(domains) == ("REQUIRE_APPROVAL", 0)
    set_level(domains, 1)
    domains.submit("c", "job.crm.write")
    assert decided(domains) == ("REQUIRE_APPROVAL", 1)
    assert domains.verify().clean


def giving(level: int, **by_domain: int) -> dict[str, str]:
    """A policy that gives the agent its first level."""
    first = {"level": level, "domains": by_domain, "reason": "known from before", "signer": "ken"}
    agents = [{"id": "deployer", "owner": "rosa", "version": "1", "key": {"kind": "hmac"}, "initial_level": first}]
    return files(**{"levels.yaml": DOMAINS, "agents.yaml": yaml.safe_dump({"agents": agents})})


def test_a_document_gives_a_level_by_domain() -> None:
    """`initial_level` applies everywhere, except in the domains for which it names another level."""
    world = World(giving(1, crm=2))
    world.submit("a", "job.crm.write")
    assert decided(world) == ("ALLOW", 2)
    world.submit("b", "job.pay.read")
    assert decided(world) == ("ALLOW", 1)


@pytest.mark.parametrize("more_agents", [0, 120], ids=["one record", "in parts"])
def test_the_auditor_reads_the_levels_that_the_gate_judged_by(audit_store: AuditStore, more_agents: int) -> None:
    """The initial level comes from the policy that is active when the agent is first judged in a domain."""
    others = build_agents(more_agents)
    world = World(with_agents(giving(1, crm=2), others))
    world.submit("a", "job.x.read")
    for policy in (giving(2, crm=1), giving(1, crm=2)):
        world.activate(with_agents(policy, others))
        for topic in ("job.x.read", "job.crm.read"):
            world.submit(world.new_id("job"), topic)
            assert decided(world) == ("ALLOW", 1)
    report_incident(world)
    project(audit_store, world.records())
    assert rows(audit_store, "SELECT domain, level, change, by, held_until IS NULL FROM autonomy_history") == [
        ["", 1, "given", "person/ken", 0],
        ["", 0, "demoted", "operator/olga", 1],
        ["crm", 1, "given", "person/ken", 0],
        ["crm", 0, "demoted", "operator/olga", 1],
        ["pay", 0, "demoted", "operator/olga", 1],
    ]


def test_a_level_override_in_the_impact_report_applies_to_its_domain_only(domains: World) -> None:
    """Decisions in other domains do not change."""
    domains.submit("a", "job.crm.write")
    domains.submit("b", "job.pay.write")
    policy = compile_bundle(parse_bundle(files(**{"levels.yaml": DOMAINS})))
    impact_report = compute_log_impact(domains.records(), CODEC, policy, override=LevelOverride("deployer", 2, "pay"))
    assert [widened_decision.job_id for widened_decision in impact_report.widened] == ["b"]
