"""A person alone with a laptop is asked where they work: in Claude Code, by their MCP client, or by their framework."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import agents
import pytest
from langchain.agents import create_agent
from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.memory import InMemorySaver
from mcp import Client, StdioServerParameters, types
from pydantic_ai import Agent, DeferredToolRequests, ModelResponse, TextPart, Tool, ToolCallPart
from pydantic_ai.models.function import FunctionModel

from sluicegate.adapters import langchain, openai_agents, pydantic_ai
from sluicegate.admin.policy_folder import write_texts
from sluicegate.clients.operator import Operator
from sluicegate.clients.reviewer import Reviewer
from sluicegate.coding_agents.command import main
from sluicegate.coding_agents.common.hooks import RETRY_ADVICE
from tests.support.adapters.claude_code import Step, claude, interactive
from tests.support.adapters.conformance_langchain import PlannedModel
from tests.support.adapters.scripted_openai import Caller
from tests.support.cli_runner import Cli
from tests.support.fixtures.api import ApiTenant
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.up import running_up
from tests.support.project_sources import ROOT
from tests.support.waiting import until
from tests.support.worlds.permit_world import draft_coding_files

pytestmark = pytest.mark.kafka

ParkedRun = tuple[Any, Any, Callable[[Any], Any]]
"""The gate, the parked run, and a function that continues it."""
OWN_FILES = {
    "bundle.yaml": "permits: { audit_rate: 0 }",  # otherwise a random audit sometimes appears among the requests
    "agents.yaml": "agents: [{ id: bot, owner: no-owner-yet, version: '1', key: { kind: hmac } }]",
    "reviewers.yaml": "people: [{ id: ken, name: Ken, roles: [approver, lead] }]",
    "shop.yaml": """rules: [{ id: pay, match: { topics: [job.shop.pay] }, decision: require_approval,
                              reason: It pays, user_confirms: also_high_risk }]""",
}
SERVER = """
from mcp.server.mcpserver import MCPServer
server = MCPServer("shop", log_level="ERROR")
@server.tool()
def pay(to: str) -> str:
    return f"paid {to}"
server.run()
"""


def use_draft(policies: Path) -> None:
    shutil.rmtree(policies)
    files = draft_coding_files()
    write_texts(
        policies,
        files | OWN_FILES | {"actions.yaml": files["actions.yaml"] + "  - { topics: [job.shop.pay], run_by: agent }\n"},
    )


@pytest.fixture(scope="module")
def site(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiTenant]:
    with (
        running_up(broker, kafka_dir, tmp_path_factory.mktemp("alone"), "alone", use_draft) as tenant,
        Operator(tenant.settings()) as operator,
        Reviewer(tenant.settings(), "ken") as ken,
    ):
        yield ApiTenant(tenant, operator, ken)


@pytest.fixture
def cli(site: ApiTenant, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Cli:
    """The command line, in a clone that has the hooks. `git push` creates a branch in `remote.git`."""
    monkeypatch.chdir(tmp_path)
    for name, value in (site.environment | site.tenant.environment).items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("CLAUDE_CONFIG_DIR", str(tmp_path / "home/.claude"))
    assert main(["install", "--wait=0"]) == 0
    commit = "git -c user.name=k -c user.email=k@example.com commit -q --allow-empty -m first"
    script = f"git init -q --bare remote.git && git init -q -b main && {commit} && git remote add origin remote.git"
    subprocess.run(["sh", "-c", script], check=True)
    return Cli(capsys)


def push(branch: str) -> Step:
    return "Bash", {"command": f"git push origin main:{branch}"}


def list_branches() -> list[str]:
    return sorted(path.name for path in Path("remote.git/refs/heads").iterdir())


def test_in_claude_code_one_is_asked_remembers_is_not_asked_revokes_and_is_asked_again(
    site: ApiTenant, cli: Cli, tmp_path: Path
) -> None:
    """Claude Code's own rules allow all commands here, so each prompt is ours."""
    (tmp_path / ".claude").mkdir()
    (tmp_path / ".claude/settings.json").write_text('{"permissions": {"allow": ["Bash"]}}')
    with interactive(tmp_path, site.environment, push("first")) as after:
        after("publishes", "")
        assert list_branches() == []
        after("", "\r")
        after("Finis", "")
    (offer,) = until(lambda: [one for one in cli("permits", "list", "--json").json() if one["state"] == "offered"])
    given = cli("permits", "give", offer["permit_id"], "--remember", "1", "--permit", "20,7d")
    assert "no longer asked about pushing branches other than default and release branches to “origin”" in given.err
    with interactive(tmp_path, site.environment, push("second")) as after:
        after("Finis", "")
    assert "used 1 of 20 times" in cli("permits", "list").out
    assert cli("permits", "revoke", offer["permit_id"]).code == 0
    with interactive(tmp_path, site.environment, push("third")) as after:
        after("publishes", "\x1b")
    assert list_branches() == ["first", "second"]
    remaining = cli("permits", "list", "--json").json()
    assert [one["is_from_user"] for one in remaining] == [True], "only the first prompt was confirmed"
    assert site.ken.requests() == []
    assert cli("verify").code == 0


@pytest.mark.usefixtures("cli")
def test_headless_claude_code_asks_the_queue(site: ApiTenant, tmp_path: Path) -> None:
    """Nobody sees a prompt there."""

    def approve() -> None:
        job_id = site.request("main:queued").job_id
        site.approve("main:queued")
        site.http.get(f"/v1/jobs/{job_id}")  # until the agent API knows

    steps = [push("queued"), approve, push("queued")]
    model, _ = claude(tmp_path, site.environment, *steps, flags="go --allowedTools=Bash")
    assert (RETRY_ADVICE in model.results[0], list_branches()) == (True, ["queued"])


@pytest.mark.parametrize("mode", ["bypassPermissions", "dontAsk", ""])
def test_with_prompts_turned_off_it_goes_to_the_queue(site: ApiTenant, mode: str) -> None:
    """So it does in a mode that is not known."""
    call = {"tool_name": "Bash", "tool_input": {"command": f"git push origin off-{mode}-"}, "tool_use_id": f"t{mode}"}
    event = {"session_id": "off", "cwd": "/srv/shop", "permission_mode": mode, **call}
    headers = {"Sluicegate-Wait-Sec": "0", "Sluicegate-Defer": "0 cli"}
    answer = site.http.post("/v1/hooks/claude-code/PreToolUse", json=event, headers=headers).json()
    assert answer["hookSpecificOutput"]["permissionDecision"] == "deny"
    site.deny(f"off-{mode}-")


@pytest.mark.parametrize("mode", ["legacy", "auto"])
def test_an_mcp_client_asks_by_elicitation(site: ApiTenant, tmp_path: Path, mode: Any) -> None:
    """Only a ticked box runs the call. A dismissed form goes to the queue."""
    answers = {
        "yes": types.ElicitResult(action="accept", content={"run": True}),
        "unticked": types.ElicitResult(action="accept", content={"run": False}),
        "no": types.ElicitResult(action="decline"),
        "dismissed": types.ElicitResult(action="cancel"),
    }
    messages: list[str] = []

    async def user(context: Any, params: Any) -> types.ElicitResult:
        messages.append(params.message)
        return next(answer for name, answer in answers.items() if f'"{name}-{mode}"' in params.message)

    async def use() -> list[bool]:
        words = ["mcp", "--name", "shop", "--wait", "1", "--", sys.executable, "-c", SERVER]
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        variables = site.environment | {"PATH": path, "XDG_STATE_HOME": str(tmp_path)}
        proxy = StdioServerParameters(command="sluicegate", args=words, env=variables)
        async with asyncio.timeout(180), Client(proxy, mode=mode, elicitation_callback=user) as client:
            results = [str(await client.call_tool("pay", {"to": f"{name}-{mode}"})) for name in answers]
            await asyncio.to_thread(site.deny, f"dismissed-{mode}")
        return ["paid" in result for result in results]

    assert asyncio.run(use()) == [True, False, False, False]
    assert [message.startswith("Sluicegate: It pays.") for message in messages] == [True] * 4


def park_pydantic_ai(options: dict[str, Any], pay: Callable[[str], None], to: str) -> ParkedRun:
    def call_once(messages: Any, _: Any) -> ModelResponse:
        return ModelResponse([ToolCallPart("pay", {"to": to}) if len(messages) == 1 else TextPart("done")])

    gate, outputs = pydantic_ai.Sluicegate("shop", **options), [str, DeferredToolRequests]
    agent: Any = Agent(FunctionModel(call_once), tools=[Tool(pay)], capabilities=[gate], output_type=outputs)
    parked = agent.run_sync("go")
    history = parked.all_messages()
    return gate, parked.output, lambda results: agent.run_sync(message_history=history, deferred_tool_results=results)


def park_langchain(options: dict[str, Any], pay: Callable[[str], None], to: str) -> ParkedRun:
    gate, config = langchain.Sluicegate("shop", **options), RunnableConfig(configurable={"thread_id": to})
    model = PlannedModel(calls=[("pay", {"to": to})])
    agent: Any = create_agent(model, [pay], middleware=[gate], checkpointer=InMemorySaver())
    return gate, agent.invoke({"messages": "go"}, config)["__interrupt__"], partial(agent.invoke, config=config)


def park_openai_agents(options: dict[str, Any], pay: Callable[[str], None], to: str) -> ParkedRun:
    gate, model = openai_agents.Sluicegate("shop", **options), Caller("pay", json.dumps({"to": to}))
    agent = gate.gated(agents.Agent("payer", model=model, tools=[agents.function_tool(pay)]))
    parked = asyncio.run(agents.Runner.run(agent, "go")).to_state()
    return gate, parked, lambda state: asyncio.run(agents.Runner.run(agent, state))


@pytest.mark.parametrize("answer", [True, False, None])
@pytest.mark.parametrize("park", [park_pydantic_ai, park_langchain, park_openai_agents])
def test_a_framework_asks_in_its_own_approval_step(
    site: ApiTenant, park: Callable[..., ParkedRun], answer: bool | None
) -> None:
    """Without an answer it goes to the queue."""
    paid, payee = list[str](), f"{park.__name__}-{answer}"

    def pay(to: str) -> None:
        """Pay somebody."""
        paid.append(to)

    gate, parked, go_on = park({"url": site.url, "token": site.token, "user_confirms": True}, pay, payee)
    ((job_id, question),) = until(lambda: gate.questions(parked)).items()
    assert question == "It pays."
    if answer is None:
        gate.resume(parked, wait_sec=0)
        site.approve(payee)
    go_on(gate.resume(parked, confirmed={} if answer is None else {job_id: answer}))
    assert paid == ([] if answer is False else [payee])


def test_the_question_says_what_a_yes_also_covers(site: ApiTenant) -> None:
    """Every client shows this `user_question`."""

    def submit(command: str) -> dict[str, Any]:
        call = {"topic": "job.coding.bash", "payload": {"command": command}, "session": {"workspace": "/home/dev/shop"}}
        options = {"correlation_id": "asked-once", "user_can_confirm": True, "wait_sec": 0}
        return dict(site.http.post("/v1/jobs", json=call | options).json())

    first = submit("shopctl status")
    assert "A yes also covers “shopctl” with any subcommand" in first["user_question"]
    site.http.post(f"/v1/jobs/{first['job_id']}/confirm", json={"answer": "confirmed"}).raise_for_status()
    assert submit("shopctl logs").get("user_question") is None
    last = submit("shopctl delete web")
    assert "also covers" not in last["user_question"]
    site.http.post("/v1/conversations/end", json={"correlation_id": "asked-once"}).raise_for_status()
    last = submit("shopctl logs web")
    assert "also covers" in last["user_question"]  # the end of the conversation has ended its permit
    site.http.post(f"/v1/jobs/{last['job_id']}/confirm", json={"answer": "declined"}).raise_for_status()


def test_a_typescript_program_asks_its_user(site: ApiTenant) -> None:
    """Only `true` is a yes: any other answer than `false` sends the job to the queue."""
    program = f"""
        import {{ Client }} from "{(ROOT / "sluicegate/adapters/typescript/index.js").as_uri()}";
        const [client, fields] = [new Client(), {{ user_can_confirm: true }}];
        for (const answer of [true, false, "yes"]) {{
          const asked = await client.call("job.shop.pay", {{ to: `node-${{answer}}` }}, () => "paid", {{ fields }});
          await client.confirm(asked.job_id, answer);
          const status = await client.resume(asked.job_id, () => "paid", {{ waitSec: answer === "yes" ? 0 : 30 }});
          console.log(asked.user_question, status.state);
        }}"""
    command = ["node", "--input-type=module", "--eval", program]
    output = subprocess.run(command, env=os.environ | site.environment, stdout=subprocess.PIPE, text=True, check=True)
    assert output.stdout.splitlines() == ["It pays. succeeded", "It pays. denied", "It pays. waiting"]
    site.deny("node-yes")


def test_a_reviewer_remembers_an_approval_on_the_command_line(site: ApiTenant, cli: Cli) -> None:
    """A choice without a limit is refused, and approves nothing."""

    def submit(command: str) -> Any:
        job = {"topic": "job.coding.bash", "payload": {"command": command}, "session": {"workspace": "/srv/shop"}}
        return site.http.post("/v1/jobs", json=job | {"wait_sec": 0}).json()["job_id"]

    request_id = site.request(submit("pip install left-pad")).request_id
    assert "pip install left-pad" in cli("approvals", "show", request_id).out
    refused = cli("approvals", "approve", request_id, "--remember", "1")
    assert (refused.code, "say how long the permit lasts" in refused.err) == (2, True)
    assert cli("approvals", "approve", request_id, "--remember", "1", "--permit", "2,1h").code == 0
    until(lambda: request_id in cli("permits", "list").out)
    submit("pip install left-pad")
    assert "used 1 of 2 times" in cli("permits", "list").out
    site.deny(submit("pip install right-pad"))
    assert cli("permits", "revoke", request_id).code == 0
