"""The documents' code blocks run as printed against `sluicegate up`, and so do the examples that need it."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from sluicegate.cli.main import run
from sluicegate.clients.auditor import Auditor
from tests.support.example_programs import run_example
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.up import Tenant, running_up
from tests.support.page_examples import run_page
from tests.support.project_sources import ROOT

pytestmark = [pytest.mark.kafka, pytest.mark.system]

README = (ROOT / "README.md").read_text(encoding="utf-8")
FIRST_RULE = (ROOT / "docs/getting-started/first-rule.md").read_text(encoding="utf-8")
POLICIES = ROOT / "docs/guides/policies.md"
WAIT_SEC = 60


@pytest.fixture(scope="module")
def up(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Tenant]:
    """`sluicegate up` with a copy of the shipped policies."""
    with running_up(broker, kafka_dir, tmp_path_factory.mktemp("up"), "up") as tenant:
        yield tenant


def blocks(language: str, page: str = README) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", page, re.DOTALL)


def program(word: str) -> str:
    found = [block for block in blocks("python") if word in block]
    assert len(found) == 1, f"the README has {len(found)} programs with `{word}`"
    return found[0]


def start(up: Tenant, code: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-u", "-c", code],
        cwd=up.policies.parent,
        env={**os.environ, **up.environment},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


@pytest.mark.smoke
def test_agent_worker_and_reviewer_of_the_readme_work_together(up: Tenant) -> None:
    """The examples as printed: the deploy is held, approved with a tighter limit, run, and found by the auditor."""
    worker, agent = start(up, program("Worker(")), start(up, program("Agent("))
    try:
        assert agent.stdout is not None
        decision = agent.stdout.readline()
        assert "REQUIRE_APPROVAL" in decision
        output, deadline = "", time.monotonic() + WAIT_SEC
        while "accepted" not in output and time.monotonic() < deadline:
            output = start(up, program("Reviewer(")).communicate(timeout=WAIT_SEC)[0]
        assert "accepted" in output
        result = agent.communicate(timeout=WAIT_SEC)[0]
    finally:
        for process in (worker, agent):
            process.kill()
        worked = worker.communicate()[0]
    assert "'deployed': '1.4.2'" in result, worked
    assert "'limit_sec': 300" in result
    assert [output, decision + result] == [blocks("text")[1], blocks("text")[0]]

    (auditing,) = (block for block in blocks("sh") if "audit query" in block)
    query, verify = (shlex.split(line)[1:] for line in auditing.splitlines())
    Auditor(up.settings()).coverage(WAIT_SEC)
    assert blocks("text")[2].split()[:-1] == up.run(*query).split()
    up.run(*verify)


def test_the_reviewer_service_of_the_guide_approves_the_refund(up: Tenant) -> None:
    """The first command and the first program of docs/guides/reviewer-service.md, as printed."""
    page = (ROOT / "docs/guides/reviewer-service.md").read_text("utf-8")
    shell, code, shown = (re.findall(rf"```{kind}\n(.*?)```", page, re.DOTALL)[0] for kind in ("sh", "python", "text"))
    environment = {**os.environ, **up.environment, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    assert subprocess.run(["sh", "-c", shell], env=environment, timeout=WAIT_SEC, check=False).returncode == 4
    output, deadline = "", time.monotonic() + WAIT_SEC
    while not output and time.monotonic() < deadline:
        output = start(up, code).communicate(timeout=WAIT_SEC)[0]
    assert shown in output


def test_the_agents_and_the_worker_of_the_guides_work_together(up: Tenant) -> None:
    """The programs of docs/guides/agents.md print what the page shows, with the worker of docs/guides/workers.md."""
    agents, workers = ((ROOT / f"docs/guides/{name}.md").read_text("utf-8") for name in ("agents", "workers"))
    examples = re.findall(r"```python\n(# \w+\.py\n.*?)```\n\n```text\n(.*?)```", agents, re.DOTALL)
    worker = start(up, re.findall(r"```python\n(# refund_worker\.py\n.*?)```", workers, re.DOTALL)[0])
    try:
        printed = [start(up, code).communicate(timeout=2 * WAIT_SEC)[0] for code, _ in examples]
    finally:
        worker.terminate()  # it leaves its pool at once, so the next test's worker does not wait for it
        worked = worker.communicate(timeout=WAIT_SEC)[0]
    assert (len(examples), printed) == (2, [shown for _, shown in examples]), worked


def test_the_first_call_at_the_api_waits_for_a_person(up: Tenant) -> None:
    """The first block of docs/reference/agent-api.md, as printed."""
    shell, *_ = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/reference/agent-api.md").read_text("utf-8"), re.DOTALL)
    environment = {**os.environ, **up.environment, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    output = subprocess.check_output(["sh", "-c", shell], env=environment, text=True, timeout=WAIT_SEC)
    assert '"state":"waiting"' in output


def test_the_programs_for_auditors_read_the_audit_store(up: Tenant) -> None:
    """The examples of docs/guides/auditing.md work as printed, with ClickHouse's client and with curl."""
    page = (ROOT / "docs/guides/auditing.md").read_text("utf-8")
    (code,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    (shell,) = re.findall(r"```sh\n(export CLICKHOUSE_URL.*?)```", page, re.DOTALL)
    Auditor(up.settings()).coverage(WAIT_SEC)
    output = start(up, code).communicate(timeout=WAIT_SEC)[0]
    assert re.search(r"] complete up to 20\d\d-", output, re.MULTILINE), output
    asked = subprocess.run(
        ["sh", "-c", shell.replace(".sluicegate/", "")],
        cwd=up.settings().run_dir,
        capture_output=True,
        text=True,
        timeout=WAIT_SEC,
        check=True,
    )
    assert asked.stdout.startswith('"job_id","agent_id","topic"'), asked


def test_the_commands_of_the_policies_guide_work_in_their_order(
    up: Tenant, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The impact of the guide's folder, its activation and the way back, as printed, beside a running `up`."""
    assert list(run_page(POLICIES, tmp_path))
    lines = re.findall(r"^sluicegate policy (?:impact|publish) .*$", POLICIES.read_text("utf-8"), re.MULTILINE)
    assert len(lines) == 3
    monkeypatch.chdir(tmp_path)
    for name, value in up.environment.items():
        monkeypatch.setenv(name, value)
    for line in lines:
        assert run(shlex.split(line, comments=True)[1:]) == 0, f"{line}: {capsys.readouterr().err}"


def test_the_first_rule_holds(up: Tenant, tmp_path: Path) -> None:
    """The commands as printed: the rule is published, and the refund waits for a person."""
    (tmp_path / "policies").symlink_to(ROOT / "policies")
    environment = {**os.environ, **up.environment, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}

    def typed(line: str) -> tuple[int, str]:
        done = subprocess.run(
            ["sh", "-c", line],
            cwd=tmp_path,
            env=environment,
            capture_output=True,
            text=True,
            timeout=WAIT_SEC,
            check=False,
        )
        return done.returncode, done.stdout + done.stderr

    (copying,) = (block for block in blocks("sh", FIRST_RULE) if block.startswith("cp "))
    (rule,) = blocks("yaml", FIRST_RULE)
    (commands,) = (block for block in blocks("sh", FIRST_RULE) if "policy publish" in block)
    assert typed(copying) == (0, "")
    (tmp_path / "my-policies" / "refunds.yaml").write_text(rule)
    *publishing, trying = commands.splitlines()
    for line in publishing:
        code, output = typed(line)
        assert code == 0, f"{line}: {output}"
    code, output = typed(trying)
    assert (code, "look-at-medium-refunds" in output) == (4, True), output


@pytest.mark.parametrize(
    ("name", "promised"),
    [
        ("gate_a_function.py", ["40 USD: succeeded {'refunded_usd': 40}", "400 USD: waiting"]),
        ("approve_from_code.py", ["in queue support-leads", "accepted", "the job is queued", "the job is denied"]),
        ("audit_query.py", ["ALLOW: ", "REQUIRE_APPROVAL: ", "without a grant: none", "everything about job-"]),
    ],
)
def test_an_example_beside_up_keeps_its_promise(up: Tenant, name: str, promised: list[str], tmp_path: Path) -> None:
    """It finds the running system through the settings and does not start its own."""
    printed = run_example(name, tmp_path, {**os.environ, **up.environment})
    assert [words for words in promised if words not in printed] == [], printed
    assert "starting an embedded Kafka" not in printed
