"""The chart and the compose file, read by helm, kubeconform and docker-compose, and by our own command line."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
import yaml

from sluicegate.cli.main import build_command_tree
from sluicegate.infra.jars import KAFKA_VERSION
from sluicegate.streams.contract.services import SERVICES
from sluicegate.streams.keys.enrolment import MOUNTED_SECRET_MODE
from sluicegate.streams.settings import CONFIG_VARIABLE, PREFIX, Settings
from tests.support.project_sources import ROOT, package_folders
from tests.support.servers.helm_chart import COMPOSE, TOOLS, first_pod, render_chart, specs

Objects = list[dict[str, Any]]


@pytest.fixture(scope="module")
def full() -> Objects:
    """A release that uses every branch of the roles' template."""
    return render_chart(
        imagePullSecrets=[{"name": "registry"}],
        defaults={"storageClassName": "fast", "settings": {"agent_bytes_per_sec_max": 20_000_000}},
        roles={
            "notify": {"replicas": 1, "env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "a", "key": "a"}}}]},
            "model": {"replicas": 1},
            "web": {"tlsSecret": "page", "serviceType": "LoadBalancer", "tolerations": [{"operator": "Exists"}]},
            "projector": {"archiveClaim": "shared"},
            "keys": {"databaseSecret": "postgres"},
            "worker-deploy": {"image": "mine", "command": ["python", "worker.py"], "secret": "other"},
        },
    )


def kubeconform(objects: Objects, folder: Path) -> dict[str, Any]:
    """Run kubeconform and return its report.

    The schemas come from Kubernetes's OpenAPI file and allow no unknown field.
    """
    definitions = json.loads((TOOLS / "kubernetes.json").read_text())["definitions"]
    for definition in definitions.values():
        if "properties" in definition:
            definition["additionalProperties"] = False
        if definition.get("format") == "int-or-string":
            definition["type"] = ["integer", "string"]
    for name in ("apps.v1.StatefulSet", "core.v1.Service", "policy.v1.PodDisruptionBudget"):
        schema = {**definitions[f"io.k8s.api.{name}"], "definitions": definitions}
        (folder / f"{name.partition('.')[2].lower()}.json").write_text(json.dumps(schema))
    location = str(folder / "{{.ResourceAPIVersion}}.{{.ResourceKind}}.json")
    command = [str(TOOLS / "kubeconform"), "-strict", "-summary", "-n=1", "-output=json", "-schema-location", location]
    done = subprocess.run(command, input=yaml.dump_all(objects).encode(), capture_output=True, timeout=120, check=False)
    return dict(json.loads(done.stdout))


def test_the_chart_makes_valid_objects(full: Objects, tmp_path: Path) -> None:
    """With the default values and with all options. One with a misspelt field shows that the check can fail."""
    good = [*render_chart(), *full]
    misspelt = json.loads(json.dumps(full[-1]).replace("readOnlyRootFilesystem", "readOnlyRoot"))
    actual = kubeconform([*good, misspelt], tmp_path)
    assert actual["summary"] == {"valid": len(good), "invalid": 1, "errors": 0, "skipped": 0}, actual
    assert "readOnlyRoot" in actual["resources"][0]["msg"]


def settings_of(environment: dict[str, str]) -> Settings:
    """The settings that a process reads from these variables.

    A misspelt variable, which it would ignore, fails here.
    """
    given = {name: value for name, value in environment.items() if name != CONFIG_VARIABLE}
    assert {name.removeprefix(PREFIX).lower() for name in given} <= set(Settings.model_fields)
    with patch.dict(os.environ, given, clear=True):
        return Settings()


@pytest.mark.parametrize("role", SERVICES)
def test_a_pod_runs_its_role_on_the_configured_ports(role: str, full: Objects) -> None:
    """The command and variables are valid. Probes, Services and URLs use the ports of the settings."""
    actual, services = specs(full, "StatefulSet")[role], specs(full, "Service")
    (_, verb, *words), environment = first_pod(actual)
    asked = build_command_tree().commands[verb].make_context(verb, words).params
    assert (verb, *asked["names"], asked["instance"]) == ("run", role, f"sluicegate-{role}-0")
    settings = settings_of(environment).model_dump()
    assert settings["agent_bytes_per_sec_max"] == 20_000_000
    for name, server in (("keys_url", "keys"), ("audit_url", "projector")):
        assert settings[name] == f"https://sluicegate-{server}:{services[server]['ports'][0]['port']}"
    (container,) = actual["template"]["spec"]["containers"]
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    for probe, path in (("startupProbe", "/live"), ("livenessProbe", "/live"), ("readinessProbe", "/ready")):
        get = container[probe]["httpGet"]
        assert (get["path"], ports[get["port"]]) == (path, settings["metrics_port"])
    if role in ("keys", "projector", "web", "api"):
        assert services[role]["selector"] == actual["template"]["metadata"]["labels"]
        assert ports[services[role]["ports"][0]["targetPort"]] == settings[f"{role.replace('projector', 'audit')}_port"]


def test_a_pod_has_no_privileges_and_only_its_own_secrets(full: Objects) -> None:
    """Kubernetes also adds nothing that would break the pod: no Service variables, no group rights on the key store."""
    secrets = []
    for spec in specs(full, "StatefulSet").values():
        pod = spec["template"]["spec"]
        assert (pod["enableServiceLinks"], pod["automountServiceAccountToken"]) == (False, False)
        assert {"runAsNonRoot": True, "fsGroupChangePolicy": "OnRootMismatch"}.items() <= pod["securityContext"].items()
        locked = {"allowPrivilegeEscalation": False, "readOnlyRootFilesystem": True, "capabilities": {"drop": ["ALL"]}}
        assert pod["containers"][0]["securityContext"] == locked
        secrets += [volume["secret"] for volume in pod["volumes"] if "secret" in volume]
    assert {secret["defaultMode"] for secret in secrets} == {MOUNTED_SECRET_MODE}
    assert len({secret["secretName"] for secret in secrets}) == len(secrets)


def test_state_outlives_pods_and_replicas_are_evicted_one_at_a_time() -> None:
    """That is the default. A role with no replicas is left out, and no URL points to it."""
    objects = render_chart(roles={"projector": {"replicas": 0}}, podMonitor={"enabled": True})
    sets = specs(objects, "StatefulSet")
    kept = {role for role, found in sets.items() if "volumeClaimTemplates" in found}
    assert kept == {"gate", "outputs", "desk", "workflows", "keys", "web", "api"}
    assert set(specs(objects, "PodDisruptionBudget")) == {"gate", "outputs", "api"}
    assert set(SERVICES) - set(sets) == {"notify", "model", "projector"}
    assert settings_of(first_pod(sets["web"])[1]).audit_url == ""
    watched = specs(objects, "PodMonitor")["sluicegate"]["selector"]["matchLabels"]
    assert all(watched.items() < item["template"]["metadata"]["labels"].items() for item in sets.values())


def test_several_projectors_share_one_archive() -> None:
    """Each keeps its own volume, for the index of its partitions."""
    objects = render_chart(roles={"projector": {"replicas": 3, "archiveClaim": "archive"}})
    projectors = specs(objects, "StatefulSet")["projector"]
    assert (projectors["replicas"], "volumeClaimTemplates" in projectors) == (3, True)
    assert "projector" in specs(objects, "PodDisruptionBudget")


@pytest.mark.parametrize(
    ("values", "named"),
    [
        ({"image": ""}, "/image"),
        ({"roles": {"gates": {}}}, "gates"),
        ({"roles": {"projector": {"replicas": 2}}}, "archiveClaim"),
        ({"defaults": {"replicas": 2}}, "defaults/replicas"),
        ({"roles": {"keys": {"storage": ""}}}, "keys/storage"),
        ({"roles": {"keys": {"replicas": 2}}}, "keys/replicas"),
        ({"roles": {"keys": {"settings": {"keys_dsn": "postgresql://a:b@c/d"}}}}, "keys_dsn"),
        ({"roles": {"projector": {"storage": ""}}}, "projector/storage"),
        ({"roles": {"worker": {}}}, "command"),
        ({"defaults": {"settings": {"clickhouse_dsn": "http://a:b@c"}}}, "clickhouse_dsn"),
        ({"defaults": {"terminationGracePeriodSeconds": 5}}, "terminationGracePeriodSeconds"),
    ],
)
def test_values_that_would_do_harm_are_refused(values: dict[str, Any], named: str) -> None:
    """Two projectors need one archive, keys or an archive need a volume, a password in a value is public."""
    with pytest.raises(ValueError, match=named):
        render_chart(**values)


def test_the_compose_file_gives_each_process_its_own_volume() -> None:
    """Its variables are valid settings, its ports bind to 127.0.0.1, and it uses the Kafka version of the tests."""
    printed = subprocess.check_output([*COMPOSE, "config", "--format=json"], env={"HOME": "/nowhere"}, timeout=120)
    services = json.loads(printed)["services"]
    assert services["kafka"]["image"] == f"apache/kafka:{KAFKA_VERSION}"
    assert {port["host_ip"] for service in services.values() for port in service.get("ports", ())} == {"127.0.0.1"}
    for role in set(SERVICES) - {"notify", "model"}:
        actual, own = services[role], [role, "archive"] if role == "projector" else [role]
        assert (actual["command"], [volume["source"] for volume in actual["volumes"]]) == (["run", role], own)
        settings = settings_of(actual["environment"])
        assert all(port["target"] == getattr(settings, f"{role}_port") for port in actual.get("ports", ()))


def test_two_key_services_share_postgresql(full: Objects) -> None:
    """In the chart only they get the DSN, from a Secret. In compose every client knows both."""
    sets = specs(full, "StatefulSet")
    assert (sets["keys"]["replicas"], "keys" in specs(full, "PodDisruptionBudget")) == (2, True)
    dsn = {"name": "SLUICEGATE_KEYS_DSN", "valueFrom": {"secretKeyRef": {"name": "postgres", "key": "uri"}}}
    assert [role for role, spec in sets.items() if dsn in spec["template"]["spec"]["containers"][0]["env"]] == ["keys"]
    services = yaml.safe_load((ROOT / "infra/deploy/compose/compose.yaml").read_text())["services"]
    assert services["keys-2"] == services["keys"] | {"volumes": ["keys-2:/data"]}
    for name in ("gate", "worker", "api", "admin"):
        assert services[name]["environment"]["SLUICEGATE_KEYS_URL"] == "https://keys:7443,https://keys-2:7443"


def test_the_archive_outlives_the_projector_and_verify_can_read_it(full: Objects) -> None:
    """On the pod's volume, on a claim of the user's, or in compose on a volume that `admin` has, too."""
    own, claimed = specs(render_chart(), "StatefulSet")["projector"], specs(full, "StatefulSet")["projector"]
    assert "volumeClaimTemplates" in own
    assert settings_of(first_pod(own)[1]).archive_path.is_relative_to("/data")
    pod = claimed["template"]["spec"]
    assert {"name": "archive", "persistentVolumeClaim": {"claimName": "shared"}} in pod["volumes"]
    folder = str(settings_of(first_pod(claimed)[1]).archive_dir)
    assert {"name": "archive", "mountPath": folder} in pod["containers"][0]["volumeMounts"]
    services = yaml.safe_load((ROOT / "infra/deploy/compose/compose.yaml").read_text())["services"]
    for name in ("projector", "admin"):
        assert f"archive:{services[name]['environment']['SLUICEGATE_ARCHIVE_DIR']}" in services[name]["volumes"]


def test_every_package_reaches_the_build_of_the_image() -> None:
    """Everything else stays out, because a checkout may hold keys."""
    assert {"*", *[f"!{room}" for room in package_folders()]} <= set((ROOT / ".dockerignore").read_text().split())


def test_each_volume_of_compose_is_mounted_under_the_name_of_its_role() -> None:
    """The first start enrols one role for each folder in `/hosts`. A folder with a former name made it fail."""
    volumes = yaml.safe_load((ROOT / "infra/deploy/compose/compose.yaml").read_text())["x-all-volumes"]
    mounts = [volume.split(":/hosts/") for volume in volumes if isinstance(volume, str) and ":/hosts/" in volume]
    assert mounts
    assert [volume for volume, folder in mounts if volume != folder] == []
