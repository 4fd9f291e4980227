"""What `sluicegate kafka plan` prints, given to Kafka's own tools and to OpenTofu."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.infra import admin
from sluicegate.infra.jars import ensure_kafka_jars
from sluicegate.infra.java import find_java
from sluicegate.infra.plan.check import make_passwords
from sluicegate.infra.plan.desired import Plan, plan_tenant
from sluicegate.infra.plan.render import render_removal_script, render_script
from sluicegate.infra.quotas import fetch_quotas
from sluicegate.streams.kafka.connection import await_broker
from sluicegate.streams.keys.logins import ADMIN, build_kafka_config, load_logins
from sluicegate.streams.settings import Settings
from tests.bench.checkout import Checkout
from tests.support.cli_runner import Cli
from tests.support.fixtures.kafka import RunningBroker
from tests.support.project_sources import ROOT
from tests.support.waiting import until

TOOLS = {
    "kafka-topics.sh": "org.apache.kafka.tools.TopicCommand",
    "kafka-acls.sh": "org.apache.kafka.tools.AclCommand",
    "kafka-configs.sh": "kafka.admin.ConfigCommand",
}
"""The class that each script of Kafka's distribution starts."""
TOFU = Path(sys.prefix) / "tools" / "opentofu" / "bin" / "tofu"
Apply = Callable[[str, Path], None]


@pytest.fixture
def apply(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Apply:
    """A function that runs a script with a logins file, as Kafka's admin would."""
    folder = tmp_path_factory.mktemp("admin")
    jars = os.pathsep.join(
        map(str, ensure_kafka_jars() + ensure_kafka_jars(Path(__file__).with_name("kafka-tools.lock")))
    )
    quick = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
    for name, main in TOOLS.items():
        java, rest = shlex.quote(str(find_java().path)), shlex.join([*quick, "-cp", jars, main])
        # The first tool leaves its loaded classes for the others, which then start faster.
        shared = "$(test -e classes && echo -XX:SharedArchiveFile || echo -XX:ArchiveClassesAtExit)=classes"
        (folder / name).write_text(f'#!/bin/sh\nexec {java} {shared} {rest} "$@"\n')
        (folder / name).chmod(0o700)
    password = load_logins(kafka_dir / "logins.json")[ADMIN]
    (folder / "admin.properties").write_text(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config="
        f'org.apache.kafka.common.security.scram.ScramLoginModule required username="{ADMIN}" password="{password}";\n'
    )
    given = {"PATH": f"{folder}:{os.defpath}", "BOOTSTRAP": broker.bootstrap, "COMMAND_CONFIG": "admin.properties"}

    def run(script: str, logins: Path) -> None:
        (folder / "plan.sh").write_text(script)
        output = _output(folder, "sh", "plan.sh", **given, LOGINS_FILE=str(logins.resolve()))
        assert not [login for login in load_logins(logins).values() if login in output]

    return run


def _output(folder: Path, *args: str | Path, **variables: str) -> str:
    done = subprocess.run(args, cwd=folder, env=variables, capture_output=True, text=True, timeout=1_200, check=False)
    assert done.returncode == 0, done.stdout[-2_000:] + done.stderr
    return done.stdout + done.stderr


def test_kafkas_tools_make_what_up_would_make(
    apply: Apply, broker: RunningBroker, kafka_dir: Path, tmp_path: Path
) -> None:
    """One topic and an enrolled gate's login, which has every kind of right. The script of `revoke` removes them."""
    ours = Settings(tenant="scripted", bootstrap=broker.bootstrap, run_dir=tmp_path, replication=1)
    theirs = ours.model_copy(update={"run_dir": kafka_dir})
    whole, topic, login = plan_tenant(ours, [], ["gate@g1"]), "scripted.job.intents", "scripted.gate@g1"
    plan = Plan({topic: whole.topics[topic]}, *whole.filter_logins([login])[1:])
    make_passwords(ours, plan)
    apply(render_script(plan), ours.logins_path)
    client = admin.connect_admin(theirs)
    until(lambda: set(map(admin._to_right, admin._fetch_bindings(client, [login]))) == set(plan.rights))
    assert {topic_difference.topic for topic_difference in admin.find_drift(theirs, client)} == whole.topics.keys() - {
        topic
    }
    assert fetch_quotas(theirs)[login] == plan.logins[login]
    await_broker(build_kafka_config(ours, "gate@g1"))
    apply(render_removal_script(plan), ours.logins_path)
    until(lambda: not admin._fetch_bindings(client, [login]))


@pytest.mark.campaign
def test_from_the_plan_to_a_first_decision(
    apply: Apply,
    broker: RunningBroker,
    kafka_dir: Path,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The steps of docs/operations/kafka.md. Sluicegate never has the admin's password."""
    monkeypatch.chdir(tmp_path)
    shutil.copytree(get_built_in_folder().parent / "first-agent", "policies")
    Path("sluicegate.yaml").write_text(f"tenant: acme\nbootstrap: {broker.bootstrap}\nreplication: 1\n")
    cli, began = Cli(capsys), time.monotonic()
    script = cli("kafka", "plan", "--jobs-per-sec", "100").out
    assert cli("kafka", "check").code == 1
    apply(script, Settings().logins_path)
    applied = time.monotonic()
    checked = cli("kafka", "check")
    assert checked.code == 0, checked
    with Checkout(str(ROOT)).running(tmp_path, "sluicegate", "up", "--json"):
        assert cli.submit_job("my-agent", "job.refund.card")["state"] == "waiting"
        decided = time.monotonic()
        assert cli("agents", "add", "late", "--owner", "ken").code == 0
        apply(cli("kafka", "plan", "--only", "agent.late").out, Settings().logins_path)
        published = cli("policy", "publish", "--json")
        assert (published.code, published.json()["kafka"]) == (0, [])
        assert cli.submit_job("late", "job.refund.card")["state"] == "waiting"
        login = cli("enrol", "agent", "late", "--json").json()["login"]
        apply(cli("kafka", "plan", "--only", login).out, Settings().logins_path)
        with monkeypatch.context() as elsewhere:
            elsewhere.setenv("SLUICEGATE_CONFIG", "late.yaml")
            assert cli.submit_job("late", "job.refund.card")["state"] == "waiting"
            connection = build_kafka_config(Settings(), "agent.late")
        apply(cli("revoke", "agent", "late").out, Settings().logins_path)
        theirs = admin.connect_admin(Settings(run_dir=kafka_dir))
        assert not admin._fetch_bindings(theirs, [connection["sasl.username"]])
        assert connection["sasl.username"] not in theirs.describe_user_scram_credentials().result()
        verified = cli("verify", "--json").json()
        assert (verified["faults"], verified["kafka"]) == ([], [])
    assert ADMIN not in load_logins(Settings().logins_path)
    commands = len(re.findall(r"^(kafka|login) ", script, re.MULTILINE))
    sys.stdout.write(f"{checked.out}{commands} commands: {applied - began:.0f} s; then {decided - applied:.0f} s\n")


def _without_provider(module: str) -> str:
    """Replace each resource with OpenTofu's built-in `terraform_data`, whose input is the same arguments."""
    module = re.sub(r"terraform \{.*?\n\}", "", module, count=1, flags=re.DOTALL)
    resource = r'resource "(\w+)" "sluicegate" \{\n((?:  (?:for_each|depends_on) .*\n)+)((?:  \w+ += .*\n)+)'
    module = re.sub(resource, r'resource "terraform_data" "\1" {\n\2  input = {\n\3  }\n', module)
    module = module.replace("ignore_changes  = [partitions]", "ignore_changes  = [input.partitions]")
    return re.sub(r"\[(kafka_\w+)\.sluicegate\]", r"[terraform_data.\1]", module)


def test_opentofu_computes_the_plan(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The text is well formed, and its expressions give the values of the plan. The provider itself does not run."""
    monkeypatch.chdir(tmp_path)
    Path("sluicegate.yaml").write_text("tenant: acme\nbootstrap: nowhere:1\nreplication: 3\n")
    module, plan = Cli(capsys)("kafka", "plan", "--terraform").out, Cli(capsys)("kafka", "plan", "--json").json()
    Path("main.tf").write_text(module)
    _output(tmp_path, TOFU, "fmt", "-check")
    Path("main.tf").write_text(_without_provider(module))
    _output(tmp_path, TOFU, "plan", "-out=planned", f"-var=logins_file={Settings().logins_path}")
    resources = json.loads(_output(tmp_path, TOFU, "show", "-json", "planned"))["planned_values"]["root_module"]
    topics, limits, rights, logins = (
        [resource["values"]["input"] for resource in resources["resources"] if resource["name"] == f"kafka_{kind}"]
        for kind in ("topic", "quota", "acl", "user_scram_credential")
    )
    assert {topic["name"]: [topic["partitions"], topic["replication_factor"], topic["config"]] for topic in topics} == {
        name: list(topic.values()) for name, topic in plan["topics"].items()
    }
    assert {limit["entity_name"]: limit["config"] for limit in limits} == plan["logins"]
    assert {login["username"]: login["password"] for login in logins} == load_logins(Settings().logins_path)
    assert len(rights) == len(plan["rights"])
    assert {right["acl_operation"] for right in rights} == {"Read", "Write", "Describe", "DescribeConfigs"}
    assert {
        "acl_principal": "User:acme.gate",
        "acl_operation": "Write",
        "resource_type": "TransactionalID",
        "resource_pattern_type_filter": "Prefixed",
        "resource_name": "acme.gate.",
        "acl_host": "*",
        "acl_permission_type": "Allow",
    } in rights
