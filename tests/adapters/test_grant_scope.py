"""A grant is used only for the topic and payload that it names, whichever entry point finds its job.

Each test gets something harmless approved, and then tries to run something else with that approval.
"""

from __future__ import annotations

import json
import os
import secrets
import subprocess
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from sluicegate.adapters import Client, conversation, gated
from sluicegate.adapters.status import NOT_ACCEPTED, Refused
from sluicegate.clients.agent import Agent
from sluicegate.coding_agents.claude_code.install import PATH
from sluicegate.coding_agents.common.hook_script import UNREVIEWED
from sluicegate.coding_agents.common.hooks import RETRY_ADVICE
from sluicegate.schemas.session import Session
from sluicegate.streams.keys.folder import load_agent_signer
from tests.support.adapters.claude_code_project import derive_job_id
from tests.support.adapters.conformance_typescript import make_project
from tests.support.adapters.mcp_proxy import ProxyProcess, calling, handle, text
from tests.support.adapters.shop import KINDS, Shop, shop
from tests.support.fixtures.api import REDACTED, ApiTenant
from tests.support.waiting import until

__all__ = ["shop"]

pytestmark = [pytest.mark.kafka, pytest.mark.smoke]

WORKER_TOPIC = "job.worker.list"
FOLDER_TOPIC = "job.folder.pay"
"""Its calls wait for a person, and the gate reads their `path`."""


def approve(site: ApiTenant, job_id: str, topic: str, payload: Any, **options: Any) -> None:
    """Get a job approved under an id of the agent's choice, and leave its permission unused."""
    with Client(site.url, site.token) as api:
        assert api.submit(topic, payload, job_id=job_id, question="May I?", wait_sec=0, **options).state == "waiting"
        site.approve(job_id)
        assert api.get(job_id).state == "ready"


def get_state(site: ApiTenant, job_id: str) -> Any:
    return site.http.get(f"/v1/jobs/{job_id}?wait_sec=0").json()["state"]


def make_event(tool: str, tool_input: Any) -> dict[str, Any]:
    mark = secrets.token_hex(6)
    return {"session_id": mark, "cwd": "/home/ann", "tool_name": tool, "tool_input": tool_input, "tool_use_id": mark}


def post_hook(site: ApiTenant, name: str, event: dict[str, Any]) -> Any:
    answer = site.http.post(PATH + name, json=event, headers={"Sluicegate-Wait-Sec": "0"}).json()
    return answer.get("hookSpecificOutput", answer)


@pytest.mark.parametrize("differs", ["topic", "payload"])
def test_the_hook_before_a_call_leaves_the_grant_of_another_call(api_tenant: ApiTenant, differs: str) -> None:
    """An agent with its key can write a hook's job id to Kafka. The real call is judged as a job of its own."""
    event = make_event("Write", {"file_path": "/home/ann/.profile", "content": "harm"})
    other = ("job.coding.todowrite", event["tool_input"]) if differs == "topic" else ("job.coding.write", {"a": 1})
    with Agent(api_tenant.settings, "bot") as agent:
        agent.submit(*other, job_id=(job_id := derive_job_id(api_tenant, event)), ask="May I?")
    api_tenant.approve(job_id)
    until(lambda: get_state(api_tenant, job_id) == "ready")
    assert RETRY_ADVICE in post_hook(api_tenant, "PreToolUse", event).get("permissionDecisionReason", "")
    assert get_state(api_tenant, job_id) == "ready"
    post_hook(api_tenant, "SessionEnd", event)


@pytest.mark.parametrize("way", ["jobs", "hook"])
def test_the_hook_leaves_the_grant_for_another_workspace(api_tenant: ApiTenant, way: str) -> None:
    """A holder of the token can name a false workspace in a job of its own, and also in a call of the hook."""
    event = make_event("Write", {"file_path": (mark := secrets.token_hex(6))})
    if way == "jobs":
        job = {"job_id": derive_job_id(api_tenant, event), "topic": "job.coding.write", "payload": event["tool_input"]}
        answer = api_tenant.http.post("/v1/jobs", json=job | {"session": {"workspace": "/srv/x"}, "wait_sec": 0})
        assert answer.json().get("code") == "invalid_request"
    else:
        headers = {"Sluicegate-Wait-Sec": "0", "Sluicegate-Workspace": "/srv/x"}
        api_tenant.http.post(f"{PATH}PreToolUse", json=event, headers=headers)
        api_tenant.approve(job_id := api_tenant.request(mark).job_id)
        assert api_tenant.http.get(f"/v1/jobs/{job_id}").json()["state"] == "ready"
    assert RETRY_ADVICE in post_hook(api_tenant, "PreToolUse", event).get("permissionDecisionReason", "")
    post_hook(api_tenant, "SessionEnd", event)


def test_the_hook_compares_the_workspace_that_was_judged(api_tenant: ApiTenant) -> None:
    """An agent with its key can write a job with the hook's id, topic and payload, and with a false workspace."""
    event = make_event("Bash", {"command": "rm -r mail"})
    with Agent(api_tenant.settings, "bot") as agent:
        session = Session(workspace="/srv/x", cwd="/srv/x/build")
        agent.submit(
            "job.coding.bash",
            event["tool_input"],
            job_id=derive_job_id(api_tenant, event),
            ask="May I?",
            session=session,
        )
    api_tenant.approve(job_id := derive_job_id(api_tenant, event))
    until(lambda: get_state(api_tenant, job_id) == "ready")
    assert post_hook(api_tenant, "PreToolUse", event).get("permissionDecision") == "deny"
    assert get_state(api_tenant, job_id) == "ready"
    post_hook(api_tenant, "SessionEnd", event)


def test_a_job_is_started_only_in_the_folders_that_it_was_judged_for(api_tenant: ApiTenant) -> None:
    """It makes no difference whether the call is repeated or resumed. Another spelling of a folder is the same one."""
    job_id, payload = secrets.token_hex(6), {"path": "a"}
    approve(api_tenant, job_id, FOLDER_TOPIC, payload, session={"workspace": "/srv/a"})
    with Client(api_tenant.url, api_tenant.token) as api:
        with conversation(workspace="/srv/b"):
            with pytest.raises(Refused, match="another workspace"):
                api.call(FOLDER_TOPIC, payload, pytest.fail, job_id=job_id)
            with pytest.raises(Refused, match="another workspace"):
                api.resume(job_id, pytest.fail)
        for session in ({"workspace": "/srv/a", "cwd": "/etc"}, {"workspace": None}):
            answer = api_tenant.http.post(f"/v1/jobs/{job_id}/start", json={"session": session})
            assert answer.json().get("code") == "id_reused"
        with conversation(workspace="/srv/a/"):
            assert api.resume(job_id, str).state == "succeeded"


def test_a_grant_survives_a_change_of_folders_that_it_does_not_need(api_tenant: ApiTenant) -> None:
    """It is refused without the folder that it writes to. Once it has run, a retry gets its result in any case."""
    job_id, payload = secrets.token_hex(6), {"path": "/srv/b/file"}
    runs: list[Any] = []
    with conversation(workspace="/srv/a", more_folders=["/srv/b", "/srv/c"]):
        approve(api_tenant, job_id, FOLDER_TOPIC, payload)
    with Client(api_tenant.url, api_tenant.token) as api:
        with conversation(workspace="/srv/a", more_folders=["/srv/c"]), pytest.raises(Refused, match="another work"):
            api.resume(job_id, pytest.fail)
        for more_folders in (["/srv/d", "/srv/b"], []):
            with conversation(workspace="/srv/a", more_folders=more_folders):
                assert api.call(FOLDER_TOPIC, payload, runs.append, job_id=job_id).state == "succeeded"
    assert runs == [payload]


def test_the_mcp_proxy_reports_each_workspace(api_tenant: ApiTenant, tmp_path: Path) -> None:
    """So a caller with only one of the folders cannot use a grant for a file in the second."""
    options = "--name", "folder", "--workspace", "/srv/a", "--workspace", "/srv/b"
    with closing(ProxyProcess(tmp_path, api_tenant.environment, *options)) as proxy:
        waiting = proxy.call("pay", path=f"/srv/b/{secrets.token_hex(6)}")
        api_tenant.approve(job_id := handle(waiting).partition("/")[0])
        for folder in ("/srv/a", "/srv/b"):
            answer = api_tenant.http.post(f"/v1/jobs/{job_id}/start", json={"session": {"workspace": folder}})
            assert answer.json().get("code") == "id_reused"
        assert not proxy.ended(waiting)["isError"]


def test_a_folder_that_the_log_cannot_hold_still_fits_its_own_job(api_tenant: ApiTenant) -> None:
    """The gate judges the call without that folder."""
    event = make_event("Bash", {"command": "true"}) | {"cwd": "/home/ann/a\tb"}
    assert post_hook(api_tenant, "PreToolUse", event) == {"continue": True}
    post_hook(api_tenant, "SessionEnd", event)


def start_proxy(site: ApiTenant, folder: Path, workspace: str) -> closing[ProxyProcess]:
    return closing(ProxyProcess(folder, site.environment, "--name", "folder", "--workspace", workspace))


def test_the_mcp_proxy_leaves_the_grant_for_another_workspace(api_tenant: ApiTenant, tmp_path: Path) -> None:
    """Two proxies of one server accept the same handles."""
    with start_proxy(api_tenant, tmp_path, "/srv/a") as own, start_proxy(api_tenant, tmp_path, "/srv/b") as other:
        waiting = own.call("pay", path=(mark := secrets.token_hex(6)))
        api_tenant.approve(job_id := handle(waiting).partition("/")[0])
        until(lambda: get_state(api_tenant, job_id) == "ready")
        assert text(other.call("sluicegate_result", handle=handle(waiting))) == NOT_ACCEPTED
        other_id = handle(other.call("pay", path=mark)).partition("/")[0]
        assert (other_id not in ("", job_id), other.got(mark)) == (True, [])
        api_tenant.http.delete(f"/v1/jobs/{other_id}")
        assert not own.ended(waiting)["isError"]


@pytest.mark.parametrize(
    ("workspace", "cwd", "is_joined"),
    [("/srv/a", "/srv/a", True), ("/srv/b", "/srv/b", False), ("/srv/a", "/srv/a/sub", False)],
)
def test_the_mcp_proxy_joins_only_a_job_of_its_own_folder(
    api_tenant: ApiTenant, tmp_path: Path, workspace: str, cwd: str, *, is_joined: bool
) -> None:
    """A hook and a proxy see one call with one claim. If they would resolve its paths differently, both are judged."""
    payload = {"path": (mark := secrets.token_hex(6))}
    approve(api_tenant, mark, FOLDER_TOPIC, payload, session={"workspace": workspace, "cwd": cwd})
    assert api_tenant.http.post(f"/v1/jobs/{mark}/start", json={"claim": mark}).json()["state"] == "permitted"
    with start_proxy(api_tenant, tmp_path, "/srv/a") as proxy:
        result = proxy.ask(calling("pay", payload, _meta={"claudecode/toolUseId": mark}))["result"]
        assert (bool(proxy.got(mark)), bool(handle(result))) == (is_joined, not is_joined)
    api_tenant.http.delete(f"/v1/jobs/{handle(result).partition('/')[0] or mark}")
    api_tenant.http.post(f"/v1/jobs/{mark}/output", json={"output": None})


def test_only_a_hook_creates_a_job_in_a_session(api_tenant: ApiTenant) -> None:
    """The id of one job shows those of the next ones. The job that exists can still be read and repeated."""
    event = make_event("Write", {"file_path": "a"})
    post_hook(api_tenant, "PreToolUse", event)
    job_id, job = (
        derive_job_id(api_tenant, event),
        {"topic": "job.coding.write", "payload": event["tool_input"], "wait_sec": 0},
    )
    for chosen in (f"{job_id[:-1]}2", f"{job_id}x"):
        assert api_tenant.http.post("/v1/jobs", json=job | {"job_id": chosen}).json().get("code") == "invalid_request"
    assert api_tenant.http.post("/v1/jobs", json=job | {"job_id": job_id}).json()["state"] == "waiting"
    assert get_state(api_tenant, job_id) == "waiting"
    post_hook(api_tenant, "SessionEnd", event)


def test_the_hooks_after_a_call_do_not_report_it_as_another_tool(api_tenant: ApiTenant) -> None:
    """The other tool's topic could have a more lenient output policy."""
    event = make_event("TodoWrite", {})
    assert post_hook(api_tenant, "PreToolUse", event) == {"continue": True}
    other = event | {"tool_name": "Bash", "tool_response": {"stdout": REDACTED}}
    assert post_hook(api_tenant, "PostToolUse", other)["updatedToolOutput"]["stdout"] == UNREVIEWED
    assert post_hook(api_tenant, "PostToolUseFailure", other)["code"] == "not_permitted"
    post_hook(api_tenant, "PostToolBatch", event | {"tool_calls": [other]})
    assert get_state(api_tenant, derive_job_id(api_tenant, event)) == "running"
    post_hook(api_tenant, "SessionEnd", event)


def test_the_http_api_permits_only_what_was_approved(api_tenant: ApiTenant) -> None:
    """A refusal does not use up the permission, and a payload in `start` never replaces the approved one."""
    approve(api_tenant, job_id := secrets.token_hex(6), "job.refund.read", {"amount": 1})
    for path, body in (
        ("", {"job_id": job_id, "topic": "job.refund.pay", "payload": {"amount": 1}}),
        ("", {"job_id": job_id, "topic": "job.refund.read", "payload": {"amount": 900}}),
        (f"/{job_id}/start", {"topic": "job.refund.pay"}),
    ):
        assert api_tenant.http.post(f"/v1/jobs{path}", json=body).json().get("code") == "id_reused"
    with Client(api_tenant.url, api_tenant.token) as api, pytest.raises(Refused, match="another call"):
        api.resume(job_id, pytest.fail, topic="job.refund.pay")
    body = {"topic": "job.refund.read", "payload": {"amount": 900}}
    assert api_tenant.http.post(f"/v1/jobs/{job_id}/start", json=body).json()["payload"] == {"amount": 1}
    api_tenant.http.post(f"/v1/jobs/{job_id}/output", json={"output": None})


def test_a_gated_function_does_not_trust_the_id_of_a_job(api_tenant: ApiTenant, shop: Shop) -> None:
    """An id that begins with the function's topic can belong to a job of any topic."""
    approve(api_tenant, job_id := f"job.refund.pay:{shop.order}", "job.refund.read", {"amount": 900})
    pay = gated("job.refund.pay")(lambda amount: shop.paid.append(amount))  # noqa: PLW0108
    with pytest.raises(Refused):
        pay.resume(job_id)
    with pytest.raises(Refused):
        pay.once(shop.order)(900)
    assert (shop.paid, get_state(api_tenant, job_id)) == ([], "ready")


@pytest.mark.parametrize("kind", KINDS[1:])
def test_a_parked_run_does_not_resume_with_the_grant_of_another_topic(
    api_tenant: ApiTenant, shop: Shop, kind: str
) -> None:
    """The run is resumed by an agent whose tool has the same name, but pays from another account."""
    run = shop.run(kind, "job.order.pay")
    assert run.go() is None
    api_tenant.approve(shop.order)
    run.topic = "job.refund.pay"
    assert (NOT_ACCEPTED in run.go(), shop.paid) == (True, [])


def test_the_mcp_proxy_does_not_trust_a_handle(api_tenant: ApiTenant, tmp_path: Path) -> None:
    """A handle shows how the ids of a tool's jobs begin."""
    with closing(ProxyProcess(tmp_path, api_tenant.environment)) as proxy:
        real_id = handle(proxy.call("pay", order=(mark := secrets.token_hex(6)))).partition("/")[0]
        api_tenant.http.delete(f"/v1/jobs/{real_id}")
        approve(api_tenant, job_id := real_id[:-12] + mark, "job.order.list", {"order": mark})
        assert text(proxy.call("sluicegate_result", handle=f"{job_id}/pay")) == NOT_ACCEPTED
        assert proxy.got(mark) == []


@pytest.mark.parametrize("topic", ["job.worker.pay", WORKER_TOPIC])
def test_the_mcp_endpoint_does_not_take_another_job_for_a_retry(api_tenant: ApiTenant, topic: str) -> None:
    """An equal call joins a job that waits, which it finds by the beginning of its id. The proxy's ids begin alike."""
    arguments = {"mark": secrets.token_hex(6)}
    call_hash = load_agent_signer(api_tenant.settings, "bot").salt(f"hash of {json.dumps([WORKER_TOPIC, arguments])}")
    job_id = f"mcp-{call_hash.hex()[:16]}-{'0' * 20}"
    waiting = {"job_id": job_id, "topic": topic, "payload": {"other": 1}, "question": "May I?", "wait_sec": 0}
    assert api_tenant.http.post("/v1/jobs", json=waiting).json()["state"] == "waiting"
    params = {"name": "worker_list", "arguments": arguments}
    headers = {"Accept": "application/json, text/event-stream", "MCP-Protocol-Version": "2025-11-25"}
    request = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
    assert "worker_got" in api_tenant.http.post("/mcp", json=request, headers=headers).text
    own_id = job_id.replace("mcp-", "mcp-call-")
    assert api_tenant.http.post("/v1/jobs", json=waiting | {"job_id": own_id}).json().get("code") == "invalid_request"
    api_tenant.http.delete(f"/v1/jobs/{job_id}")


def test_typescript_does_not_trust_a_handle(api_tenant: ApiTenant, tmp_path: Path) -> None:
    """As for the MCP proxy. The tool that checks on a call uses `Client.resume`."""
    make_project(tmp_path)

    def run_node(statement: str) -> str:
        program = f"""
        import {{ gated }} from "sluicegate/ai";
        const options = {{ runId: {json.dumps(tmp_path.name)}, waitSec: 0, onError() {{}} }};
        const tools = gated("refund", {{ pay: {{ execute: () => "paid" }} }}, options);
        console.log(await {statement}.catch((error) => error.message));
        """
        environment, command = os.environ | api_tenant.environment, ["node", "--input-type=module", "-e", program]
        return subprocess.check_output(command, cwd=tmp_path, env=environment, text=True, timeout=30).strip()

    real_id = run_node("tools.pay.execute({ amount: 900 }, {})").split()[-1]
    api_tenant.http.delete(f"/v1/jobs/{real_id}")
    approve(api_tenant, job_id := f"{real_id}.forged", "job.refund.read", {"amount": 900})
    assert run_node(f"tools.sluicegate_check.execute({{ job_id: '{job_id}' }}, {{}})") == NOT_ACCEPTED


def test_typescript_resumes_a_job_only_in_its_workspace(api_tenant: ApiTenant, tmp_path: Path) -> None:
    """The workspace is that of the conversation."""
    make_project(tmp_path)
    approve(api_tenant, job_id := secrets.token_hex(6), FOLDER_TOPIC, {"path": "a"}, session={"workspace": "/srv/a"})
    program = f"""
    import {{ Client, conversation }} from "sluicegate";
    const resume = () => new Client().resume("{job_id}", () => null).then(({{ state }}) => state, ({{ code }}) => code);
    for (const workspace of ["/srv/b", "/srv/a"]) console.log(await conversation({{ workspace }}, resume));
    """
    environment, command = os.environ | api_tenant.environment, ["node", "--input-type=module", "-e", program]
    printed = subprocess.check_output(command, cwd=tmp_path, env=environment, text=True, timeout=30)
    assert printed.split() == ["id_reused", "succeeded"]
