"""The Helm chart, rendered by helm."""

from __future__ import annotations

import json
import subprocess
from typing import Any, Final

import yaml

from tests.support.project_sources import ROOT

TOOLS: Final = ROOT / ".venv/tools"
COMPOSE: Final = (str(TOOLS / "helm/bin/docker-compose"), "--file", str(ROOT / "infra/deploy/compose/compose.yaml"))


def render_chart(**values: Any) -> list[dict[str, Any]]:
    """The objects of the release `sluicegate`. Raises ValueError with helm's error for invalid values."""
    command = [str(TOOLS / "helm/bin/helm"), "template", "sluicegate", str(ROOT / "infra/deploy/helm"), "--values", "-"]
    given = json.dumps({"image": "sluicegate", **values})
    done = subprocess.run(command, input=given, capture_output=True, text=True, timeout=120, check=False)
    if done.returncode:
        raise ValueError(done.stderr)
    return list(yaml.safe_load_all(done.stdout))


def specs(objects: list[dict[str, Any]], kind: str) -> dict[str, Any]:
    """The `spec` of each object of a kind, by role."""
    return {
        item["metadata"]["name"].removeprefix("sluicegate-"): item["spec"] for item in objects if item["kind"] == kind
    }


def first_pod(stateful_set: dict[str, Any]) -> tuple[list[str], dict[str, str]]:
    """The command and the environment that Kubernetes gives to pod 0, without values from Secrets."""
    (container,) = stateful_set["template"]["spec"]["containers"]
    environment = {item["name"]: item["value"] for item in container["env"] if "value" in item}
    assert {"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}} in container["env"]
    name = f"{stateful_set['serviceName']}-0"
    return [word.replace("$(POD_NAME)", name) for word in container["command"]], environment
