"""The decorator and the adapters of Python frameworks, each with its real framework, against a real agent API."""

from __future__ import annotations

import asyncio
import os
import re
import secrets
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

import cloudpickle
import pytest
from pydantic import BaseModel, Field, SecretStr

from sluicegate.adapters import constraints, conversation, gated
from sluicegate.adapters.status import NO_ANSWER
from sluicegate.api.status import MESSAGES, WITHHELD, describe_edits
from sluicegate.schemas.errors import BadInput, BadPayload
from tests.support.adapters.shop import FUNCTION, KINDS, LANGCHAIN, OPENAI, PYDANTIC, Shop, shop
from tests.support.fixtures.api import HELD, REDACTED, ApiTenant
from tests.support.project_sources import ROOT

__all__ = ["shop"]

pytestmark = pytest.mark.kafka

PAID_5 = "paid\n" + describe_edits({"amount": 5})

PAGES: Final = ("python-function", "langchain", "openai-agents", "pydantic-ai")
each_adapter = pytest.mark.parametrize("kind", KINDS)
each_framework = pytest.mark.parametrize("kind", KINDS[1:])


@each_adapter
@pytest.mark.smoke
def test_allowed_calls_run_and_the_model_reads_the_reviewed_output(shop: Shop, kind: str) -> None:
    """A second equal call is another job."""
    read = shop.run(kind, "job.refund.read", lambda: f"card {REDACTED}", turns=2).go()
    assert (shop.paid, read[:5], REDACTED in read) == ([900, 900], "card ", False)


@each_adapter
@pytest.mark.smoke
def test_a_parked_call_runs_once_as_the_person_edited_it(api_tenant: ApiTenant, shop: Shop, kind: str) -> None:
    """Resuming does not approve the call. Resuming the same state twice gives the same result."""
    run = shop.run(kind)
    assert (run.go(), run.go(wait_sec=0), shop.paid) == (None, None, [])
    saved = cloudpickle.dumps(run.saved)
    api_tenant.approve(shop.order, edits={"amount": 5})
    assert run.go() == PAID_5
    run.saved = cloudpickle.loads(saved)
    assert (run.go(), shop.paid) == (PAID_5, [5])


@each_adapter
def test_a_denied_call_does_not_run(shop: Shop, kind: str) -> None:
    """The model does not learn the rule's reason."""
    assert (shop.run(kind, "job.order.delete").go(), shop.paid) == (MESSAGES["denied"], [])


@each_adapter
def test_the_users_request_reaches_the_gate(shop: Shop, kind: str) -> None:
    """Also from a framework's own threads and tasks, and only inside the block."""
    with conversation("chat-1", request=f"Refund {shop.order}, please"):
        assert shop.run(kind, "job.plain.named").go() == "paid"
    assert (shop.run(kind, "job.plain.named").go(), shop.paid) == (MESSAGES["denied"], [900])


@each_adapter
def test_a_closed_run_withdraws_its_job(shop: Shop, kind: str) -> None:
    """Nobody has to decide about it."""
    run = shop.run(kind)
    run.go()
    run.close()
    assert (run.go(), shop.paid) == (MESSAGES["withdrawn"], [])


@each_adapter
def test_a_job_of_a_worker_does_not_run_in_the_agent(shop: Shop, kind: str) -> None:
    """The run waits for the worker without being parked."""
    assert ("worker_got" in shop.run(kind, "job.worker.read").go(), shop.paid) == (True, [])


def test_an_exception_is_a_failure_and_is_reviewed(shop: Shop) -> None:
    """Its text may contain sensitive data. In a framework the exception propagates; see each framework's tests."""
    read = shop.run(FUNCTION, "job.refund.read", lambda: int(f"card {REDACTED}")).go()
    assert (read.startswith(MESSAGES["failed"]), REDACTED in read) == (True, False)


@each_adapter
def test_a_constraint_must_be_declared(shop: Shop, kind: str) -> None:
    """A tool that declares it can read its value."""
    name = "max_affected_rows"
    assert name in shop.run(kind, "job.refund.export").go()
    assert shop.paid == []
    assert shop.run(kind, "job.refund.export", lambda: constraints()[name], enforces={"pay": [name]}).go() == "10"


@each_framework
def test_without_the_api_only_an_ungated_tool_runs(shop: Shop, kind: str, caplog: pytest.LogCaptureFixture) -> None:
    """The address goes to the log, not to the model."""
    away: dict[str, Any] = {"url": "http://127.0.0.1:1", "retry_sec": 0}
    assert (shop.run(kind, **away).go(), shop.paid) == (NO_ANSWER, [])
    assert away["url"] in caplog.text
    assert shop.run(kind, ungated=["pay"], **away).go() == "paid"


@each_adapter
def test_a_call_that_is_killed_in_the_middle_does_not_run_again(api_tenant: ApiTenant, shop: Shop, kind: str) -> None:
    """Another process resumes the parked run and is killed in the tool. Then this process resumes the run."""

    def pay(order: str, amount: int) -> None:
        """Pay."""
        os.kill(os.getpid(), signal.SIGKILL)

    run = shop.run(kind)
    run.go()
    job_id = api_tenant.request(shop.order).job_id
    api_tenant.approve(shop.order)
    other = type(run)(run.topic, pay, run.arguments)
    other.saved = run.saved
    command = [sys.executable, "-c", "import pickle, sys; pickle.load(sys.stdin.buffer).go()"]
    killed = subprocess.run(command, input=cloudpickle.dumps(other), check=False, timeout=60)
    assert (killed.returncode, run.go(), shop.paid) == (-signal.SIGKILL, MESSAGES["running"], [])
    api_tenant.http.post(f"/v1/jobs/{job_id}/output", json={"output": None})  # else it would lower the level of `bot`


@pytest.mark.parametrize(("kind", "page"), list(zip(KINDS, PAGES, strict=True)))
def test_the_code_example_in_the_guide_runs_unchanged(api_tenant: ApiTenant, shop: Shop, kind: str, page: str) -> None:
    """Its call waits for a person, and runs after the approval."""
    text = (ROOT / f"docs/integrations/{page}.md").read_text("utf-8")
    (block,) = re.findall(r"```python\n# (?:refund|agent)\.py\n(.*?)```", text, re.DOTALL)
    run, printed = shop.run(kind), list[str]()
    given = {} if kind == FUNCTION else {"model": run.model(), "pay": run.tool}
    with ThreadPoolExecutor() as pool:
        approval = pool.submit(api_tenant.approve, "job.refund.pay:" if kind == FUNCTION else shop.order)
        # A thread, because `run_sync` leaves its event loop behind.
        pool.submit(exec, block, {**given, "print": printed.append}).result(30)
        approval.result()
    assert (printed[0][:4], 5 <= block.count("\n") <= 10) == ("paid", True)


@pytest.mark.parametrize("kind", [LANGCHAIN, PYDANTIC])
def test_a_held_output_parks_the_run(api_tenant: ApiTenant, shop: Shop, kind: str) -> None:
    """The output is not in the run's saved state, and the tool does not run again."""
    run = shop.run(kind, "job.refund.read", lambda: HELD)
    assert run.go() is None
    assert HELD.encode() not in cloudpickle.dumps(run.saved)
    api_tenant.ken.destroy(api_tenant.request(re.findall(r"call-\w+", str(run.saved[1]))[0]).request_id, "a key")
    assert (run.go(), shop.paid) == (WITHHELD, [900])


def test_langchain_with_asyncio_follows_a_command_as_review_left_it(api_tenant: ApiTenant, shop: Shop) -> None:
    """A command can show any text to the model."""
    from langchain_core.messages import ToolMessage
    from langgraph.types import Command

    async def pay(order: str, amount: int) -> Any:
        """Pay."""
        text = "paid" if amount == 5 else f"card {REDACTED}"
        return Command(update={"messages": [ToolMessage(text, tool_call_id="call_0")]})

    held, allowed = shop.run(LANGCHAIN), shop.run(LANGCHAIN, "job.refund.read")
    held.tool = allowed.tool = pay
    assert held.go() is None
    api_tenant.approve(shop.order, edits={"amount": 5})
    assert (held.go(), REDACTED in allowed.go()) == (PAID_5, False)


def test_a_tool_node_parks_two_equal_calls_as_two_jobs(api_tenant: ApiTenant, shop: Shop) -> None:
    """LangGraph runs the whole node again at each resume."""
    from langchain_core.messages import AIMessage
    from langgraph.checkpoint.memory import InMemorySaver
    from langgraph.graph import MessagesState, StateGraph
    from langgraph.prebuilt import ToolNode

    from sluicegate.adapters.langchain import Sluicegate

    run, gate, config = shop.run(LANGCHAIN), Sluicegate("refund"), {"configurable": {"thread_id": "1"}}
    node = ToolNode([run.tool], wrap_tool_call=gate.wrap_tool_call)
    graph: Any = StateGraph(MessagesState).add_node(node).set_entry_point("tools").compile(InMemorySaver())
    calls = [{"name": "pay", "args": run.arguments, "id": item} for item in "ab"]
    result = graph.invoke({"messages": AIMessage("", tool_calls=calls)}, config)
    for decide in (api_tenant.approve, api_tenant.deny):
        decide(gate.job_ids(result["__interrupt__"])[0])
        result = graph.invoke(gate.resume(result["__interrupt__"]), config)
    assert ([message.status for message in result["messages"][1:]], shop.paid) == (["success", "error"], [900])


def test_openai_keeps_a_tools_own_approval_which_is_not_the_gates(shop: Shop) -> None:
    """The run cannot be parked a second time, so the job is withdrawn after its wait."""
    from agents import Runner, function_tool

    run = shop.run(OPENAI, wait_sec=0.05)
    run.tool = function_tool(run.tool, needs_approval=True)
    assert run.go() is None
    gate, agent, state = run.parts()
    with pytest.raises(BadInput, match="yourself"):
        gate.resume(state)
    state.approve(*state.get_interruptions())
    assert (asyncio.run(Runner.run(agent, state)).final_output, shop.paid) == (MESSAGES["withdrawn"], [])


def test_openai_refuses_a_hosted_tool_that_is_not_in_ungated(shop: Shop) -> None:
    """The check follows handoffs, also if they form a cycle."""
    from agents import Agent, WebSearchTool

    from sluicegate.adapters.openai_agents import Sluicegate

    first = Agent[Any]("first")
    first.handoffs = [Agent("second", tools=[WebSearchTool()], handoffs=[first])]
    with pytest.raises(BadInput, match="`web_search`"):
        Sluicegate("refund").gated(first)
    assert Sluicegate("refund", ungated=["web_search"]).gated(first) is not first


class Refund(BaseModel):
    """Arguments that differ each time they are read."""

    order: str
    amount: int
    key: str = Field(default_factory=lambda: secrets.token_hex(4))


def test_pydantic_gives_an_edited_payload_its_types(api_tenant: ApiTenant, shop: Shop) -> None:
    """The payload has the form of the tool's schema."""

    def pay(refund: Refund) -> int:
        return refund.amount

    run = shop.run(PYDANTIC)
    run.tool = pay
    run.go()
    api_tenant.approve(shop.order, edits={"amount": 5})
    assert run.go() == "5"


def test_pydantic_runs_no_edit_that_would_spoil_another_argument(api_tenant: ApiTenant, shop: Shop) -> None:
    """The payload has only the masking asterisks of a secret."""

    def pay(order: str, amount: int, pin: SecretStr) -> str:
        return pin.get_secret_value()

    run = shop.run(PYDANTIC)
    run.tool, run.arguments["pin"] = pay, "1234"
    run.go()
    api_tenant.approve(shop.order, edits={"amount": 5})
    assert "cannot be edited" in run.go()


def test_pydantic_does_not_take_a_resume_for_the_tools_own_approval(api_tenant: ApiTenant, shop: Shop) -> None:
    """Nobody was asked for the tool's own approval."""
    from pydantic_ai import Tool

    run = shop.run(PYDANTIC)
    run.tool = Tool.from_schema(lambda ctx, **_: ctx.tool_call_approved, "pay", "", {"type": "object"}, takes_ctx=True)
    run.go()
    api_tenant.approve(shop.order)
    assert run.go() == "False"


def test_an_unreviewable_default_is_left_out_of_the_payload(shop: Shop) -> None:
    """The caller did not choose the default. An unreviewable value that the caller passes is refused."""

    @gated("job.refund.read")
    def report(text: str, out: Any = sys.stdout, *more: str, level: int = 1) -> bool:
        return out is sys.stdout and not more

    assert report("hello").output is True
    with pytest.raises(BadPayload, match=r"`\$\.out`"):
        report("hello", sys.stderr)
