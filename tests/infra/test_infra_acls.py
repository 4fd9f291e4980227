from __future__ import annotations

import pytest

from sluicegate.infra.acls import Right, list_logins, list_rights
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.changelog import build_changelog_name, list_changelogs
from sluicegate.streams.contract.topics import (
    APPLICATIONS,
    DERIVED_TOPICS,
    TIMER_OWNERS,
    TOPICS,
    list_topic_names,
    to_kafka_name,
)
from sluicegate.streams.keys.logins import SERVICES

AGENTS, POOLS = ("deployer", "cleaner"), ("default", "deploy")


def _topics(login: str, operation: str, tenant: str = "default") -> set[str]:
    return {
        right.name
        for right in list_rights(tenant, AGENTS, POOLS)
        if (right.login, right.resource, right.operation) == (login, "TOPIC", operation)
    }


def test_rights_use_only_four_operations() -> None:
    """Nobody may create, alter or delete anything, whatever the table says."""
    assert {right.operation for right in list_rights("default", AGENTS, POOLS)} == {
        "READ",
        "WRITE",
        "DESCRIBE",
        "DESCRIBE_CONFIGS",
    }


@pytest.mark.parametrize("login", list_logins(AGENTS, POOLS))
def test_each_login_has_exactly_the_rights_of_the_topic_table(login: str) -> None:
    """A login writes and reads the topics that the table lists for it, plus its own changelogs."""
    role = login.split(".", maxsplit=1)[0]
    written, read = set(), set()
    for name in list_topic_names(POOLS):
        spec = next(spec for spec in TOPICS if name == spec.name or (spec.one_per and name.startswith(f"{spec.name}.")))
        member = name.removeprefix(f"{spec.name}.")
        if role in spec.writers and spec.types:
            written.add(name)
        foreign = (role == "worker" and spec.one_per == "pool" and login != f"worker.{member}") or (
            role in TIMER_OWNERS and spec.one_per == "owner" and role != member
        )
        foreign |= role == "api" and spec.one_per == "pool"  # it never reads the grants of workers
        if role in spec.readers and not foreign:
            read.add(name)
    own = {"gate", "outputs", "desk", "workflows"} & {login}
    changelog = {f"changelog__{login}--"} if own else {"timers-changelog"} if login == "timers" else set()
    if role == "worker":
        changelog = {login.replace("worker.", "job.taken.", 1)}
    for spec in DERIVED_TOPICS:
        written |= {spec.name} if role in spec.writers else set()
        read |= {spec.name} if role in spec.readers else set()
    assert _topics(login, "WRITE") == written | changelog
    assert _topics(login, "READ") == read | changelog


@pytest.mark.parametrize("agent", AGENTS)
def test_an_agent_writes_intents_and_reads_answers(agent: str) -> None:
    """An agent writes only intents and workflow triggers. It cannot read grants, raw outputs or verdicts."""
    assert _topics(f"agent.{agent}", "WRITE") == {"job.intents", "workflow.triggers"}
    assert not {"job.grants.default", "job.outputs", "approval.verdicts"} & _topics(f"agent.{agent}", "READ")


def test_a_worker_reads_the_grants_of_its_pool_only() -> None:
    """A worker cannot read another pool's grants, and cannot write any grants."""
    grants = {name for name in _topics("worker.deploy", "READ") if name.startswith("job.grants.")}
    assert grants == {"job.grants.deploy"}
    answers = "job.intents"  # for lookups; the gate refuses an intent that a pool has signed
    assert _topics("worker.deploy", "WRITE") == {"job.starts", "job.outputs", "job.parts", "job.taken.deploy", answers}


def test_no_agent_reads_looked_up_facts() -> None:
    """They are in the answers, in the grants, and in the private part of the gate's decisions."""
    for login in ("agent.deployer", "worker.agent-itself"):
        assert not {"job.intents", "job.facts", "job.grants.default"} & _topics(login, "READ")


def test_only_the_gate_writes_decisions_and_grants() -> None:
    """This is Sluicegate's central guarantee."""
    for topic in ("job.decisions", "job.grants.default", "job.grants.deploy"):
        writers = {
            right.login
            for right in list_rights("default", AGENTS, POOLS)
            if right.operation == "WRITE" and right.resource == "TOPIC" and right.name == topic
        }
        assert writers == {"gate"}


def test_notify_writes_only_its_notices() -> None:
    """Notify has the credentials of chat and mail servers. It reads the desk's journal and records what it sent."""
    assert _topics("notify", "WRITE") == {"approval.notices"}
    assert _topics("notify", "READ") == {"approval.events", "approval.notices"}


def test_a_login_has_only_its_own_groups_and_transactional_ids() -> None:
    """They are named like the login, or start with the login and a dot."""
    for right in list_rights("acme", AGENTS, POOLS):
        if right.operation == "DESCRIBE" or right.resource == "TOPIC":
            continue
        assert right.name == (right.login if right.pattern == "LITERAL" else f"{right.login}.")
    transactional = {
        right.login for right in list_rights("default", AGENTS, POOLS) if right.resource == "TRANSACTIONAL_ID"
    }
    assert transactional == {"gate", "outputs", "desk", "workflows", "worker.default", "worker.deploy"}


def test_every_prefix_ends_in_a_delimiter() -> None:
    """A prefix without its delimiter would cover names that merely begin alike."""
    prefixes = {right.name for right in list_rights("acme", AGENTS, POOLS) if right.pattern == "PREFIXED"}
    assert prefixes
    assert all(name.endswith((".", "--")) for name in prefixes)


def test_no_right_of_one_tenant_reaches_into_another() -> None:
    """Every name in a tenant's rights has the tenant's prefix. In a changelog's name it follows `changelog__`."""
    for right in list_rights("acme", AGENTS, POOLS):
        assert right.login.startswith("acme.")
        assert right.name.removeprefix("changelog__").startswith("acme.")


@pytest.mark.parametrize("name", [name for name, app in APPLICATIONS.items() if app.exactly_once])
def test_an_application_may_ask_for_the_settings_of_what_it_reads(name: str) -> None:
    """Quix checks inputs and changelog before it starts. The gate also reads the size limit of each pool's topic."""
    prefix = f"changelog__{name}--"
    grants = [f"job.grants.{pool}" for pool in POOLS if name == "gate"]
    assert _topics(name, "DESCRIBE_CONFIGS") == {*APPLICATIONS[name].inputs, prefix, *grants}
    assert build_changelog_name("default", APPLICATIONS[name]).startswith(prefix)


def test_an_agent_name_that_is_a_dotted_prefix_of_another_is_refused() -> None:
    """Agent `a` has the groups `agent.a.*`, so there can be no agent `a.b` beside it; `ab` can."""
    with pytest.raises(BadInput, match=r"`agent\.a\.b` and `agent\.a`"):
        list_logins(("a", "a.b"), ())
    assert "agent.a.b" in list_logins(("a.b", "ab", "a.c"), ())


def test_every_service_has_rights_and_nobody_else() -> None:
    """The logins of the rights are the services, the pools and the agents; no super user needs one."""
    logins = {right.login for right in list_rights("default", AGENTS, POOLS)}
    assert logins == {*SERVICES, *(f"agent.{agent}" for agent in AGENTS), *(f"worker.{pool}" for pool in POOLS)}


def test_topic_names_fit_into_kafka_for_the_longest_tenant() -> None:
    """A changelog's name holds the tenant once per input; 249 characters are Kafka's limit."""
    assert max(map(len, list_changelogs("t" * 20, POOLS))) <= 249
    assert to_kafka_name("t" * 20, "job.intents") == "t" * 20 + ".job.intents"


def test_rights_are_listed_once_and_sorted() -> None:
    """The list does not depend on the order of the names, and has no duplicates."""
    rights = list_rights("default", AGENTS, POOLS)
    assert rights == sorted(set(rights)) == list_rights("default", AGENTS[::-1], POOLS[::-1])
    assert isinstance(rights[0], Right)
