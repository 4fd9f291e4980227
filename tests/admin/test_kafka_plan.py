"""A Kafka that others administer: without the login `admin`, commands check it and say what differs."""

from __future__ import annotations

import shutil
from collections.abc import Iterable
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from sluicegate.admin import enrolment
from sluicegate.admin.active_policy import load_control_state
from sluicegate.admin.kafka_gaps import require_plan
from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.admin.pools import provide_pools
from sluicegate.admin.prepare import plan_for_bundle, prepare, read_bundle
from sluicegate.admin.reporter import LOG_REPORTER
from sluicegate.cli.output import Output
from sluicegate.clients.operator import Operator
from sluicegate.infra import admin
from sluicegate.infra.acls import Right
from sluicegate.infra.plan.check import find_gaps
from sluicegate.infra.plan.desired import plan_tenant
from sluicegate.infra.quotas import fetch_quotas
from sluicegate.schemas.events import MemberEnrolled, MemberRevoked
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys.logins import SUPER_USERS, build_kafka_config, load_logins, save_logins
from sluicegate.streams.settings import Settings
from tests.support.cli_runner import Cli
from tests.support.fixtures.kafka import RunningBroker, TenantFactory
from tests.support.waiting import until

pytestmark = pytest.mark.kafka

FIRST = get_built_in_folder().parent / "first-agent"


@pytest.fixture(scope="module")
def admin_settings(module_tenant: TenantFactory) -> Settings:
    """The tenant as Kafka's admin sees it."""
    return module_tenant(["bot"], [AGENT_POOL], partitions=1)


@pytest.fixture(scope="module")
def keys_dir(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The tests share one tenant, so they must share its keys."""
    return tmp_path_factory.mktemp("keys")


@pytest.fixture
def tenant_settings(
    admin_settings: Settings, keys_dir: Path, broker: RunningBroker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Settings:
    """The same tenant without the admin's password, also for commands."""
    given = {
        "TENANT": admin_settings.tenant,
        "BOOTSTRAP": broker.bootstrap,
        "PARTITIONS": 1,
        "RUN_DIR": tmp_path / "run",
    }
    for name, value in {**given, "POLICIES": shutil.copytree(FIRST, tmp_path / "policies")}.items():
        monkeypatch.setenv(f"SLUICEGATE_{name}", str(value))
    settings = Settings()
    known = load_logins(admin_settings.logins_path)
    save_logins(settings.logins_path, {login: known[login] for login in known if login not in SUPER_USERS})
    (settings.run_dir / "keys").symlink_to(keys_dir)
    return settings


def test_every_login_has_the_quotas_of_the_plan(admin_settings: Settings) -> None:
    """Services, workers and auditors too: each of them could otherwise take a broker from other tenants."""
    own = f"{admin_settings.tenant}."
    actual = {login: limits for login, limits in fetch_quotas(admin_settings).items() if login.startswith(own)}
    assert actual == plan_tenant(admin_settings, ["bot"]).logins
    assert actual.keys() == {login for login in load_logins(admin_settings.logins_path) if login.startswith(own)}


def test_a_tenant_does_not_see_the_topics_of_another(admin_settings: Settings, tenant: TenantFactory) -> None:
    """Not even their names, and not with the login that sees most."""
    other = tenant(services=["monitor"])
    assert f"{other.tenant}.agent.incidents" in admin.connect_admin(other).list_topics(timeout=30).topics
    seen = AdminClient(build_kafka_config(admin_settings, "auditor")).list_topics(timeout=30).topics
    assert seen.keys() == plan_tenant(admin_settings, []).topics.keys()


def _set_rights(admin_settings: Settings, rights: Iterable[Right]) -> None:
    admin._ensure_rights(set(rights), admin.connect_admin(admin_settings))


def test_each_wrong_right_is_named(admin_settings: Settings, tenant_settings: Settings) -> None:
    """A service's missing right stops the start, and so does an extra right. An agent's missing right does not."""
    t = admin_settings.tenant
    gate, bot = f"{t}.gate", f"{t}.agent.bot"
    plan = plan_tenant(admin_settings, ["bot"]).filter_logins([gate, bot])
    changed = {
        Right(gate, "TOPIC", "LITERAL", f"{t}.job.intents", "READ"),
        Right(gate, "GROUP", "PREFIXED", f"{gate}.", "READ"),
        Right(gate, "TRANSACTIONAL_ID", "PREFIXED", f"{gate}.", "WRITE"),
        Right(bot, "TOPIC", "LITERAL", f"{t}.job.intents", "WRITE"),
        Right(bot, "TOPIC", "LITERAL", f"{t}.job.decisions", "WRITE"),
    }
    _set_rights(admin_settings, set(plan.rights) ^ changed)
    try:
        assert dict(find_gaps(tenant_settings, plan)) == {
            f"login `{gate}` lacks DESCRIBE_CONFIGS, READ on topic `{t}.job.intents`": True,
            f"login `{gate}` lacks READ on group `{gate}.*`": True,
            f"login `{gate}` lacks WRITE on transactional id `{gate}.*`": True,
            f"login `{bot}` lacks WRITE on topic `{t}.job.intents`": False,
            f"login `{bot}` must not have WRITE on topic `{t}.job.decisions`": True,
        }
    finally:
        _set_rights(admin_settings, plan.rights)


def test_too_few_replicas_and_missing_topics_are_named(tenant_settings: Settings) -> None:
    """The auditor's login is enough to see it, also for the changelogs, which it cannot read."""
    actual, t = (
        dict(find_gaps(tenant_settings.model_copy(update={"replication": 3, "pools": ("mail",)}))),
        tenant_settings.tenant,
    )
    assert actual[f"`{t}.job.decisions` replicas: expected at least 3, found 1"]
    assert actual[f"`{t}.timers-changelog` min.insync.replicas: expected at least 2, found 1"]
    # Without the topic of a pool, only the jobs of that pool do not run, so the tenant still starts.
    assert actual[f"`{t}.job.grants.mail` topic: expected to exist, found none that `{t}.auditor` may see"] is False


def test_a_policy_with_a_new_pool_is_published_with_advice(
    tenant_settings: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    """The warning names the topic and what the administrator must do, and the tenant can start without the topic."""
    folder = tenant_settings.policies
    with (folder / "actions.yaml").open("a") as actions:
        actions.write("  - { topics: [job.wiki.*], pool: wiki }\n")
    state, bundle = ControlState(), read_bundle(tenant_settings, folder)
    fields = provide_pools(Output(False), tenant_settings, state, bundle)
    assert fields["pools_without_topic"] == ["wiki"]
    warnings = " ".join(capsys.readouterr().err.split())
    assert f"`{tenant_settings.tenant}.job.grants.wiki` exists; have Kafka's administrator apply" in warnings
    require_plan(LOG_REPORTER, *plan_for_bundle(tenant_settings, bundle))


def test_a_pool_with_a_small_limit_does_not_stop_the_start(admin_settings: Settings, tenant_settings: Settings) -> None:
    """Only the large jobs of that pool cannot run."""
    client, name = admin.connect_admin(admin_settings), f"{admin_settings.tenant}.job.grants.small"
    with_pool = tenant_settings.model_copy(update={"pools": ("small",)})
    topic = plan_tenant(with_pool, []).topics[name]
    admin._create_topics(client, {name: topic._replace(config={**topic.config, "max.message.bytes": "9000"})})
    admin.add_rights(client, {Right(f"{admin_settings.tenant}.auditor", "TOPIC", "LITERAL", name, "DESCRIBE_CONFIGS")})
    admin.add_rights(client, {Right(f"{admin_settings.tenant}.auditor", "TOPIC", "LITERAL", name, "READ")})
    try:
        assert dict(find_gaps(with_pool))[f"`{name}` max.message.bytes: expected 1000000, found 9000"] is False
    finally:
        admin._await_all(client.delete_topics([name]), "delete the topic")
        until(lambda: name not in client.list_topics(timeout=30).topics)


def test_another_retention_of_outputs_names_its_setting(admin_settings: Settings, tenant_settings: Settings) -> None:
    """After `content_retention_days` is removed, the difference says which value to restore."""
    client = admin.connect_admin(admin_settings)
    admin.ensure_content_retention(admin_settings.model_copy(update={"content_retention_days": 90}), client)
    try:
        (text,) = [gap.text for gap in find_gaps(tenant_settings) if "job.outputs" in gap.text]
        assert text.endswith("found 7776000000; if `content_retention_days` was 90 before, set it to 90 again")
    finally:
        admin.ensure_content_retention(admin_settings.model_copy(update={"content_retention_days": 0}), client)


def test_a_start_before_the_plan_says_what_to_do(tenant_settings: Settings) -> None:
    """Nothing is started that could only fail."""
    with pytest.raises(admin.TopicDrift, match=r"login `unplanned.auditor` does not exist.*\n`sluicegate kafka plan`"):
        prepare(tenant_settings.model_copy(update={"tenant": "unplanned"}), FIRST)


def _set_retention(admin_settings: Settings, retention_ms: int) -> None:
    entry = ConfigEntry("retention.ms", str(retention_ms), incremental_operation=AlterConfigOpType.SET)
    topic = ConfigResource(
        ConfigResource.Type.TOPIC, f"{admin_settings.tenant}.job.results", incremental_configs=[entry]
    )
    client = admin.connect_admin(admin_settings)
    client.incremental_alter_configs([topic])[topic].result(30)
    until(lambda: bool(admin.find_drift(admin_settings, client)) == (retention_ms > 0))


def test_daily_commands_need_no_admin(
    admin_settings: Settings, tenant_settings: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    """They do their work, and name the new agent's login and the retention that somebody shortened."""
    cli, t = Cli(capsys), tenant_settings.tenant
    prepare(tenant_settings, tenant_settings.policies)
    added = cli("agents", "add", "late", "--owner", "ken")
    assert (added.code, "--only agent.late" in added.out) == (0, True), added
    with (tenant_settings.policies / "agents.yaml").open(
        "a"
    ) as agents:  # `late` is active already, so its login is not new
        agents.write('  - { id: later, owner: ken, version: "1", key: { kind: hmac } }\n')
    assert cli("kafka", "plan", "--only", "agent.late", "--only", "agent.later").code == 0
    _set_retention(admin_settings, 86_400_000)
    try:
        shorter = f"`{t}.job.results` retention.ms: expected -1, found 86400000"
        published = cli("policy", "publish", "--json").json()
        assert published["kafka"] == [shorter, f"login `{t}.agent.later` does not exist, or has another password"]
        verified = cli("verify", "--json")
        assert (verified.json()["clean"], verified.json()["kafka"]) == (True, [shorter])
        assert f"warning: {shorter}" in verified.err
    finally:
        _set_retention(admin_settings, -1)


def test_the_plan_takes_enrolled_hosts_from_the_log(
    tenant_settings: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    """A restored logins file lacks a host that was enrolled later, and has one that was revoked later."""
    settings = prepare(tenant_settings, tenant_settings.policies).settings
    state = load_control_state(settings)
    late, revoked = (enrolment.build_enrolment(settings, state, "gate", name, "") for name in ("late", "revoked"))
    enrolment.add_login(settings, revoked)
    with Operator(settings) as operator:
        for host in (late, revoked):
            operator.change_member(MemberEnrolled, **host.event)
        operator.change_member(MemberRevoked, revoked.event["member_id"])
    try:
        login, script = f"{settings.tenant}.{late.login}", Cli(capsys)("kafka", "plan")
        assert f"--allow-principal User:{login} --operation Write" in script.out
        assert revoked.login not in script.out
        # A new password would lock the host out.
        assert (f"login {login} " in script.out, login in load_logins(settings.logins_path)) == (False, False)
        assert login in script.err
    finally:
        with Operator(settings) as operator:
            operator.change_member(MemberRevoked, late.event["member_id"])
