"""The image and the compose file, really run: by Docker, or by podman under tests/support/podman_stand_ins.sh."""

from __future__ import annotations

import json
import os
import re
import secrets
import shlex
import shutil
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import httpx2
import pytest

from tests.support.project_sources import ROOT
from tests.support.servers.helm_chart import COMPOSE, first_pod, render_chart, specs

pytestmark = pytest.mark.campaign

BLOCKS: Final = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/operations/containers.md").read_text(), re.DOTALL)
BUILD, START, FIRST_JOB, LOGIN, CHECK = BLOCKS[:5]


def shell(block: str) -> str:
    """What the commands print. A failure shows the last lines of every service."""
    script = block.replace("docker compose", COMPOSE[0])
    done = subprocess.run(["bash", "-ec", script], input="", capture_output=True, text=True, timeout=900, check=False)
    if done.returncode:
        subprocess.run([*COMPOSE, "logs", "--tail=8"], timeout=60, check=False)
        pytest.fail(f"{block}: {done.stdout}{done.stderr[-2000:]}")
    return done.stdout


def compose(*args: str) -> str:
    return shell(f"docker compose {shlex.join(args)}")


def admin(words: str) -> str:
    return compose("run", "--rm", "admin", *words.split())


def client(service: str, port: int) -> httpx2.Client:
    trusted = ssl.create_default_context(cadata=compose("exec", service, "cat", "tls.crt"))
    return httpx2.Client(base_url=f"https://localhost:{port}", verify=trusted, timeout=70, trust_env=False)


@pytest.fixture(scope="module")
def token(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Start the stack as the guide says, in a copy of its files, and yield the token of the agent `researcher`."""
    if "IMAGE" not in os.environ:
        subprocess.run(["sh", "-c", BUILD], cwd=ROOT, timeout=1800, check=True)
    clone = tmp_path_factory.mktemp("clone")
    for folder in ("infra/deploy/compose", "policies/bundles/demo"):
        shutil.copytree(ROOT / folder, clone / folder, ignore=shutil.ignore_patterns("policies"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("COMPOSE_PROJECT_NAME", f"sluicegate-test-{secrets.token_hex(3)}")
        patch.chdir(clone / "infra/deploy/compose")
        try:
            shell(f"cd ../../..\n{START}")
            yield re.findall(r"SLUICEGATE_TOKEN=(\S+)", admin("agents token researcher"))[0]
        finally:
            compose("down", "--volumes", "--timeout=0")


def output(token: str, job: str) -> Any:
    """Submit a job to the agent API and return its output. A repeated job id returns the earlier output."""
    asked = {"job_id": job, "topic": "job.report.read", "payload": {"name": job}, "wait_sec": 55}
    with client("api", 8444) as api:
        answer = api.post("/v1/jobs", json=asked, headers={"Authorization": f"Bearer {token}"}).json()
    return answer.get("output") or answer


@pytest.mark.usefixtures("token")
def test_a_job_is_decided_run_and_verified() -> None:
    """The blocks of docs/operations/containers.md, from empty volumes. A person logs in and sees the job."""
    answer = json.loads(shell(FIRST_JOB))
    assert answer.get("output") == {"echo": {"name": "sales"}}, answer
    assert re.search(r"\d\d rows in ClickHouse compared.*\nclean", shell(CHECK))
    with client("web", 8443) as page:
        origin, code = re.findall(r"(https://\S+)/login\?code=(\S+)", shell(LOGIN))[0]
        login = page.post("/login", data={"code": code}, headers={"Origin": origin}, follow_redirects=False)
        page.headers["X-Form-Token"] = login.headers["location"].partition("token=")[2]
        assert "succeeded" in page.get("/jobs/first?events=yes").text


@pytest.mark.usefixtures("token")
def test_a_process_has_no_root_and_cannot_change_its_image() -> None:
    """Checked in /proc."""
    status = compose("exec", "gate", "cat", "/proc/1/status", "/proc/1/mounts")
    for line in (r"Uid:\s+10001\s", r"CapBnd:\s+0+$", r"NoNewPrivs:\s+1", r"\S+ / \S+ ro,"):
        assert re.search(f"^{line}", status, re.MULTILINE), line


@pytest.mark.parametrize("replica", ["keys", "keys-2"])
def test_jobs_run_without_one_key_service(token: str, replica: str) -> None:
    """The worker needs a new key for each job."""
    compose("kill", replica)
    assert output(token, f"without-{replica}") == {"echo": {"name": f"without-{replica}"}}
    compose("up", "--wait", "--no-deps", replica)


def test_the_pods_of_the_chart_go_on_with_the_same_data(token: str, tmp_path: Path) -> None:
    """After SIGTERM, new containers get the chart's commands, variables and names, and secrets of mode 0440."""
    assert output(token, "before") == {"echo": {"name": "before"}}
    services = {}
    for role, spec in specs(render_chart(roles={"web": {"tlsSecret": "page"}}), "StatefulSet").items():
        (folder := tmp_path / role).mkdir()
        for name in ("enrolment.yaml", *(("tls.crt", "tls.key") if role in ("web", "api") else ())):
            (folder / name).write_text(compose("exec", role, "cat", name))
            (folder / name).chmod(0o440)
        command, environment = first_pod(spec)
        mounts = spec["template"]["spec"]["containers"][0]["volumeMounts"]
        services[role] = {
            "command": command[1:],
            "environment": environment,
            "group_add": [str(os.getgid())],
            "volumes": [f"{folder}:{mount['mountPath']}:ro" for mount in mounts if mount.get("readOnly")],
            "networks": {"default": {"aliases": [spec["serviceName"]]}},
        }
    (tmp_path / "chart.json").write_text(json.dumps({"services": services}))
    compose("stop")
    ended = compose("ps", "--all", "--format={{.Service}} {{.ExitCode}}", "worker", *services)
    assert sorted(ended.splitlines()) == sorted([f"{role} 0" for role in ("worker", *services)])
    compose("down")
    compose("--file=compose.yaml", f"--file={tmp_path}/chart.json", "up", "--wait")
    assert [output(token, job)["echo"]["name"] for job in ("before", "after")] == ["before", "after"]
    assert json.loads(admin("verify --clickhouse --json"))["clean"]
