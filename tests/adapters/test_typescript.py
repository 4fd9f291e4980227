"""The TypeScript package as npm installs it, with the real Vercel AI SDK, against a whole running tenant."""

from __future__ import annotations

import base64
import json
import os
import re
import secrets
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from sluicegate.adapters.status import NO_ANSWER, NOT_ACCEPTED
from sluicegate.api.status import MESSAGES, describe_edits
from sluicegate.schemas.events import Decision
from tests.support.adapters.conformance import make_png
from tests.support.adapters.conformance_typescript import make_project
from tests.support.fixtures.api import HELD, REDACTED, ApiTenant
from tests.support.project_sources import ROOT

pytestmark = pytest.mark.kafka


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A user's project, with the guide's code examples compiled in strict mode."""
    folder = tmp_path_factory.mktemp("typescript")
    for number, block in enumerate(
        re.findall(r"```ts\n(.*?)```", (ROOT / "docs/integrations/typescript.md").read_text(), re.DOTALL)
    ):
        (folder / f"block{number}.ts").write_text(block)
    make_project(folder)
    return folder


class Chat:
    """One conversation, in a new process for each run. ``ran`` is what its tools were called with."""

    def __init__(self, api_tenant: ApiTenant, folder: Path) -> None:
        self.site, self.folder, self.id = api_tenant, folder, secrets.token_hex(6)
        self.pay = ("pay", {"id": self.id, "amount": 9})
        self.ran: list[Any] = []

    @contextmanager
    def node(self, *words: str) -> Iterator[subprocess.Popen[str]]:
        own: dict[str, Any] = {"cwd": self.folder, "env": os.environ | self.site.environment}
        with subprocess.Popen(["node", *words], stdout=subprocess.PIPE, text=True, **own) as process:
            try:
                yield process
            finally:
                process.kill()

    def run(self, *calls: tuple[str, Any], **options: Any) -> Any:
        """What the model has read; None if the process exited with an error."""
        with self.node("agent.js", json.dumps({"calls": calls, "runId": self.id, **options})) as process:
            self.ran += map(json.loads, process.communicate(timeout=30)[0].splitlines())
            return None if process.returncode else self.ran.pop()

    def state(self, job_id: str) -> Any:
        return self.site.http.get(f"/v1/jobs/{job_id}?wait_sec=10").json()["state"]


@pytest.fixture
def chat(api_tenant: ApiTenant, folder: Path) -> Chat:
    return Chat(api_tenant, folder)


@pytest.mark.parametrize(("block", "mark"), [("block0.js", "ts-17"), ("block1.js", "ts-18")])
def test_the_code_examples_in_the_guide_run(chat: Chat, block: str, mark: str) -> None:
    """They wait for the person, and run what the person edited."""
    with chat.node(block) as process:
        chat.site.approve(mark, edits={"amount": 5})
        assert "paid 5" in process.communicate(timeout=30)[0]


def test_equal_calls_run_each_and_a_repeated_run_runs_nothing(chat: Chat) -> None:
    """Although the provider gives all calls one id."""
    call = ("read", {"n": 1})
    assert chat.run(call, call) == chat.run(call, call) == chat.ran == [{"n": 1}] * 2


@pytest.mark.smoke
def test_a_call_is_resumed_by_its_handle_in_another_process(chat: Chat) -> None:
    """Once, and only by its own conversation."""
    job_id = chat.run(chat.pay, waitSec=0)[0].split()[-1]
    check = ("sluicegate_check", {"job_id": job_id})
    chat.site.approve(job_id)
    assert "has no call" in chat.run(check, waitSec=10, runId="other")[0]
    assert chat.run(check, check, waitSec=10) == [chat.pay[1]] * 2
    assert chat.ran == [chat.pay[1]]


def test_the_users_request_reaches_the_gate(chat: Chat) -> None:
    """Only from inside its own conversation, also while another one runs."""
    program = """
    import { Client, conversation } from "sluicegate";
    const refund = async () => (await new Client().call("job.plain.named", { order: await "o-7" }, () => 1)).state;
    const runs = ["Refund o-7", "Refund o-8"].map((request, n) => conversation({ id: `chat-${n}`, request }, refund));
    console.log(...(await Promise.all([...runs, refund()])));
    """
    with chat.node("--input-type=module", "--eval", program) as process:
        assert process.communicate(timeout=30)[0].split() == ["succeeded", "denied", "denied"]


def test_another_client_of_the_same_process_delivers_a_released_picture(chat: Chat) -> None:
    """A server makes its tools again for each request."""
    program = f"""
    import {{ Client, ok }} from "sluicegate";
    const output = {{ logo: "{base64.b64encode(make_png(3_000)).decode()}", key: {json.dumps(HELD)} }};
    const {{ job_id }} = await new Client().call("job.refund.read", {{}}, () => output, {{ waitSec: 0 }});
    console.log(job_id);
    const status = await new Client().resume(job_id, () => null);
    console.log(ok(status) && status.output === output);
    """
    with chat.node("--input-type=module", "-e", program) as process:
        assert process.stdout is not None
        request = chat.site.request(process.stdout.readline().strip())
        chat.site.ken.release(request.request_id, "a test key", redacted=False)
        assert process.communicate(timeout=40)[0] == "true\n"


def test_a_tool_formats_its_own_output_on_every_path(chat: Chat) -> None:
    """`toModelOutput` gets a result by handle, and a redacted object with its methods; never our note of a failure."""
    job_id = chat.run(("pay", {"effect": "row", "text": "a", "id": chat.id}), waitSec=0)[0].split()[-1]
    chat.site.approve(job_id)
    assert chat.run(("sluicegate_check", {"job_id": job_id}), waitSec=10, renders=True) == ["row: row a"]
    row, circle = chat.run(*[("read", {"effect": item, "text": REDACTED}) for item in ("row", "circle")], renders=True)
    assert (row, "cannot be reviewed" in circle) == ("row: row [REDACTED]", True)


def test_what_is_denied_does_not_run(chat: Chat) -> None:
    """The model reads a person's reason, and never that of a rule."""
    chat.run(chat.pay, waitSec=0)
    chat.site.deny(chat.id)
    by_person, by_rule = chat.run(chat.pay, ("delete", {}))
    assert ("not today" in by_person, by_rule, chat.ran) == (True, MESSAGES["denied"], [])


@pytest.mark.smoke
def test_the_model_reads_only_what_review_lets_out(chat: Chat) -> None:
    """Of an output, an exception, a stream, and a getter."""
    calls = [("read", {"effect": effect, "text": REDACTED}) for effect in ("echo", "fail", "stream", "hidden")]
    *redacted, held = chat.run(*calls, ("read", {"text": HELD}), waitSec=0)
    assert ["REDACTED" in str(item) and REDACTED not in str(item) for item in redacted] == [True] * 4
    assert held.startswith(MESSAGES["output_held"])


def test_a_redacted_error_says_no_more_than_it_did(chat: Chat) -> None:
    """The errors of HTTP clients carry their request, with its token. The model reads only their message."""
    calls = ("read", {"effect": "http", "text": REDACTED}), ("read", {"effect": "fetch"})
    assert chat.run(*calls) == ["status 404", "HTTP 404"]


def test_a_redacted_error_keeps_its_class_and_its_response(chat: Chat) -> None:
    """An application that handles the errors of its HTTP client goes on working."""
    program = f"""
    import {{ Agent }} from "node:http";
    import {{ Client }} from "sluicegate";
    class HttpError extends Error {{}}
    const response = {{ status: 404, headers: {{ key: {json.dumps(REDACTED)} }}, request: new Agent() }};
    response.request.response = response;
    const fail = () => Promise.reject(Object.assign(new HttpError("404"), {{ response }}));
    const {{ error }} = await new Client().call("job.refund.read", {{}}, fail);
    console.log(error instanceof HttpError, error.response?.status, error.response?.headers.key);
    """
    with chat.node("--input-type=module", "-e", program) as process:
        assert process.communicate(timeout=60)[0] == "true 404 [REDACTED]\n"


def test_a_tool_without_a_function_must_be_declared(chat: Chat) -> None:
    """The application answers it, or a worker does. Only its author knows which."""
    assert chat.run(bare=True) is None
    assert chat.run(("ask", {}), bare=True, workers=["ask"], topics={"ask": "job.worker.read"}) == [{"worker_got": {}}]


def test_the_removed_option_door_is_an_error(chat: Chat) -> None:
    """If it were ignored, the tools would run as the agent whose token is in the environment."""
    assert (chat.run(chat.pay, door="a client", waitSec=0), chat.ran) == (None, [])


def test_any_output_is_reported(chat: Chat) -> None:
    """A large output and a lone surrogate arrive. For a cycle, the model gets the JSON path."""
    large, circle, half = chat.run(*[("read", {"effect": effect}) for effect in ("large", "circle", "half")])
    assert (large == "x" * 3_000_000, half) == (True, "\ud800")
    assert circle.startswith("This call has run, but its output cannot be reviewed: `$.input.input")


@pytest.mark.parametrize("options", [{}, {"direct": True}, {"streams": True}, {"streams": True, "ungated": ["list"]}])
def test_the_tools_of_a_sub_agent_are_gated(chat: Chat, options: dict[str, Any]) -> None:
    """Also behind an ungated tool. A tool that both agents have runs once a call, and elsewhere as before."""
    with chat.node("delegation.js", json.dumps({"runId": chat.id, **options})) as process:
        seen = json.loads(process.communicate(timeout=60)[0])
    assert (seen["delegated"], seen["outside"]) == (["read", "read"], ["read", "delete"])
    assert MESSAGES["denied"] in seen["read"]


def test_a_sub_agent_whose_tools_cannot_be_gated_fails_its_call(chat: Chat) -> None:
    """The SDK offers no way to stop it, so it must at least not pass unnoticed."""
    with chat.node("delegation.js", json.dumps({"runId": chat.id, "frozen": True})) as process:
        assert "without the gate: it is frozen" in json.loads(process.communicate(timeout=60)[0])["read"]


def test_typed_values_arrive_in_this_process_and_in_another(chat: Chat) -> None:
    """The schema makes a Date, a bigint and bytes. A person's edit gets the type that the value had."""
    shown = "2026-03-01T00:00:00.000Z {}n <Buffer 00 ff>"
    arguments = {"effect": "typed", "id": chat.id, "due": "2026-03-01", "amount": "9", "data": "00ff"}
    assert chat.run(("read", arguments)) == [shown.format(9)]
    job_id = chat.run(("pay", arguments), waitSec=0)[0].split()[-1]
    chat.site.approve(job_id, edits={"amount": "5"})
    edited = f"{shown.format(5)}\n{describe_edits({'amount': '5'})}"
    assert chat.run(("sluicegate_check", {"job_id": job_id}), waitSec=10) == [edited]


def test_a_call_that_was_killed_does_not_run_again(chat: Chat) -> None:
    """The repeated run has another claim."""
    call = ("read", {"effect": "die"})
    assert chat.run(call) is None
    assert chat.run(call, waitSec=0)[0].startswith(MESSAGES["running"])
    assert chat.ran == [call[1]]


def test_a_worker_runs_it_instead_of_the_tool(chat: Chat) -> None:
    """Only a tool that is named as ungated runs here."""
    assert chat.run(("read", {}), chat.pay, group="worker", ungated=["pay"]) == [{"worker_got": {}}, chat.pay[1]]
    assert chat.ran == [chat.pay[1]]


def test_a_constraint_must_be_declared(chat: Chat) -> None:
    """Otherwise the tool does not run."""
    options = {"topics": {"read": "job.hooked.limited"}, "enforces": {"export": ["max_affected_rows"]}}
    assert "does not enforce max_affected_rows" in chat.run(("read", {}), ("export", {"n": 1}), **options)[0]
    assert chat.ran == [{"n": 1}]


def test_without_the_api_nothing_runs(chat: Chat) -> None:
    """The model reads the same texts as with Python. A token never leaves the host in clear."""
    assert chat.run(("read", {}), api={"url": "http://127.0.0.1:2", "retrySec": 0.1}) == [NO_ANSWER]
    assert chat.run(("read", {}), api={"token": "wrong"}) == [NOT_ACCEPTED]
    assert chat.run(api={"url": "http://api.example"}) is None
    assert chat.ran == []


def test_a_run_that_is_cancelled_or_closed_withdraws_its_jobs(chat: Chat) -> None:
    """One that it waits for, and one whose handle the model has."""
    with chat.node("agent.js", json.dumps({"calls": [chat.pay], "runId": "cancelled"})) as process:
        job_id = chat.site.request(chat.id).job_id
        process.terminate()
        assert chat.state(job_id) == "withdrawn"
    assert chat.state(chat.run(chat.pay, waitSec=0, closes=True)[0].split()[-1]) == "withdrawn"


def test_a_local_gate_is_reached_without_the_programs_proxy(folder: Path, api_tenant: ApiTenant) -> None:
    """Node.js applies a proxy through the global dispatcher of `fetch` and the global agent, so neither may be used."""
    program = """
        import http from "node:http";
        import { Client } from "sluicegate";
        const refuse = () => process.exit(7);
        globalThis[Symbol.for("undici.globalDispatcher.1")] = { dispatch: refuse };
        http.globalAgent.addRequest = refuse;
        await new Client().tools();
    """
    command = ["node", "--input-type=module", "--eval", program]
    subprocess.run(command, cwd=folder, env=os.environ | api_tenant.environment, check=True, timeout=60)


def test_the_reviewer_gets_the_whole_case_of_a_sub_agent(chat: Chat) -> None:
    """The message is the customer's, and not the task that the supervisor has written."""
    given = {"runId": chat.id, "message": "My sofa broke", "input": {"id": chat.id, "sure": 0.8, "reason": "Damaged"}}
    with chat.node("background.js", json.dumps(given)) as process:
        request = chat.site.request(chat.id)
        chat.site.approve(chat.id)
        assert "paid" in process.communicate(timeout=30)[0]
    assert (request.user_request, request.on_behalf_of, request.facts["confidence"][0]) == ("My sofa broke", "mia", 0.8)
    assert json.loads(request.context or "") == {"reason": "Damaged", "agents": ["supervisor", "refunds"]}
    (parent,) = chat.site.list_decisions(request.job_id, Decision)[0].parents
    assert chat.state(parent.removeprefix("job:bot/")) == "succeeded"
