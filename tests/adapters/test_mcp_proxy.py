"""`sluicegate mcp` between a client that writes any bytes and a careless server, with the real agent API."""

from __future__ import annotations

import base64
import json
import os
import re
import secrets
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from sluicegate.adapters.client import Client
from sluicegate.adapters.mcp.results import NO_LONGER_FITS
from sluicegate.api.status import INCOMPLETE, JOINED, MESSAGES
from sluicegate.streams.log.reading import read_log
from tests.support.adapters.conformance import make_png
from tests.support.adapters.mcp_proxy import SLUICEGATE, ProxyProcess, calling, handle, mark, text
from tests.support.adapters.mcp_remote import serving
from tests.support.fixtures.api import HELD, REDACTED, ApiTenant
from tests.support.waiting import until

__all__ = ["mark"]

pytestmark = pytest.mark.kafka


Start = Callable[..., ProxyProcess]


@pytest.fixture
def start(api_tenant: ApiTenant, tmp_path: Path) -> Iterator[Start]:
    with ExitStack() as stack:
        yield lambda *options, **more: stack.enter_context(
            closing(ProxyProcess(tmp_path, api_tenant.environment | more, *options))
        )


@pytest.fixture(scope="module")
def wire(api_tenant: ApiTenant, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProxyProcess]:
    with closing(ProxyProcess(tmp_path_factory.mktemp("mcp"), api_tenant.environment)) as running:
        yield running


def test_equal_allowed_calls_all_run(wire: ProxyProcess, mark: str) -> None:
    """Also at the same time, if each has an id of its own."""
    metas = [{"claudecode/toolUseId": f"toolu_{secrets.token_hex(6)}"} for _ in range(3)]
    responses = wire.ask([calling("read", {"id": mark}, number, _meta=meta) for number, meta in enumerate(metas)])
    assert [response["result"]["structuredContent"] for response in responses] == [{"id": mark}] * 3
    assert len(wire.got(mark)) == 3


@pytest.mark.smoke
def test_a_held_call_outlives_the_proxy_and_runs_once_as_edited(api_tenant: ApiTenant, start: Start, mark: str) -> None:
    """An equal call is the same request, before and after the restart; after its result it is a new one."""
    first = start()
    waiting = first.call("pay", id=mark, amount=900)
    assert waiting["isError"]
    assert first.call("pay", id=mark, amount=900) == waiting
    first.close()
    second = start()
    assert second.call("pay", id=mark, amount=900) == waiting
    assert second.got(mark) == []
    api_tenant.approve(mark, edits={"amount": 5})
    for _ in range(2):
        assert second.ended(waiting)["structuredContent"] == {"id": mark, "amount": 5}
    assert len(second.got(mark)) == 1
    another = second.call("pay", id=mark, amount=900)
    api_tenant.deny(handle(another).partition("/")[0])
    assert "denied" in text(second.ended(another))
    assert len(second.got(mark)) == 1


def test_an_approval_is_for_one_tool(api_tenant: ApiTenant, wire: ProxyProcess, start: Start, mark: str) -> None:
    """A handle works neither with another tool's name nor at another server of the same name."""
    waiting = wire.call("pay", id=mark)
    api_tenant.approve(mark)
    assert "no call" in text(wire.call("sluicegate_result", handle=handle(waiting).replace("/pay", "/delete")))
    assert "no call" in text(start().call("sluicegate_result", handle=handle(waiting)))
    wire.ended(waiting)
    assert [item["name"] for item in wire.got(mark)] == ["pay"]


def test_nothing_gets_a_denied_call_to_the_server(wire: ProxyProcess, mark: str) -> None:
    """No batch, notification, duplicate key, other spelling, hidden line or invented state; and no rule is quoted."""
    call = calling("delete", {"id": mark})
    denied = wire.ask([call, [call], {"id": 2, "method": "ping"}])
    assert ["result" in item for item in denied] == [True, True, False]
    assert "denied" in str(denied)
    assert "30 days" not in str(denied)
    wire.send({"method": "tools/call", "params": call["params"]})
    for method in ("Tools/Call", "tools/call ", "call_tool", "t\0ools/call", "tasks/result"):
        assert "error" in wire.ask(call | {"method": method})
    for bad in (call | {"id": None}, calling("delete", [mark]), calling("delete", {"id": mark}, requestState="x"), "{"):
        assert "error" in wire.ask(bad)
    assert "denied" in str(wire.ask('{"method": "ping", ' + json.dumps(call)[1:]))
    wire.ask(json.dumps(call)[:-1] + ', "method": "ping", "params": {}}')
    wire.ask({"id": 1, "method": "ping", "Method": "tools/call", "Params": call["params"]})
    wire.ask(f'{{"id": 1, "method": "ping", "x":\r{json.dumps(call)}\r}}')
    wire.ask(calling("list", {}, Name=mark, task={"x": mark}, inputResponses={"x": mark}, _meta={"x": mark}))
    assert wire.got(mark) == []


@pytest.mark.parametrize("how", ["chatter", "fail"])
@pytest.mark.smoke
def test_only_reviewed_output_reaches_the_client(wire: ProxyProcess, how: str) -> None:
    """Not through logs, progress, sampling, a second response or a failure; harmless notifications pass."""
    wire.seen.clear()
    result = wire.call("list", how=how, card=REDACTED)
    wire.ask({"id": "last", "method": "ping"})
    assert result["isError"] == (how != "chatter")
    assert "[REDACTED]" in text(result)
    assert "were removed" in text(result)
    assert REDACTED not in str(wire.seen)
    assert ("list_changed" in str(wire.seen)) == (how == "chatter")


def test_a_redacted_image_is_left_out(wire: ProxyProcess) -> None:
    """Clients would reject the result for its broken base64."""
    assert wire.call("list", how="image", data=REDACTED)["content"][0] == {"type": "text", "text": "[REDACTED]"}


def test_a_held_output_waits_and_its_call_does_not_run_again(
    api_tenant: ApiTenant, wire: ProxyProcess, mark: str
) -> None:
    """If the person destroys it, the client never sees it."""
    waiting = wire.call("list", id=mark, key=HELD)
    assert wire.call("list", id=mark, key=HELD) == waiting
    api_tenant.ken.destroy(api_tenant.request(handle(waiting).partition("/")[0]).request_id, "a key")
    assert "withheld" in text(wire.ended(waiting))
    assert (HELD in str(wire.seen), len(wire.got(mark))) == (False, 1)


def test_an_equal_call_gets_a_released_output_with_its_picture(
    api_tenant: ApiTenant, wire: ProxyProcess, mark: str
) -> None:
    """The log has only the picture's hash."""
    data = base64.b64encode(make_png(2_000)).decode()
    arguments = {"id": mark, "key": HELD, "how": "image", "data": data}
    job_id = handle(wire.call("list", **arguments)).partition("/")[0]
    api_tenant.ken.release(api_tenant.request(job_id).request_id, "a test key", redacted=False)
    Client(url=api_tenant.url, token=api_tenant.token).wait(job_id)
    assert wire.call("list", **arguments)["content"][0].get("data") == data


def test_the_server_does_not_get_the_token(wire: ProxyProcess) -> None:
    """It keeps its other variables."""
    names = text(wire.call("list", how="variables"))
    assert ("XDG_STATE_HOME" in names, "SLUICEGATE_" in names) == (True, False)


def test_nothing_is_offered_that_the_proxy_turns_off(wire: ProxyProcess) -> None:
    """The added tool is on the first page only."""
    hello = {"id": 1, "method": "initialize", "params": {"capabilities": {"sampling": {}, "roots": {}}}}
    assert wire.ask(hello)["result"]["capabilities"] == {"tools": {}, "resources": {}}
    assert wire.got("initialize") == [{"capabilities": {"roots": {}}}]
    own, added = wire.ask({"id": 1, "method": "tools/list"})["result"]["tools"]
    assert (own, added["name"][:-7]) == ({"name": "read", "outputSchema": {}}, "sluicegate_result")
    assert len(wire.ask({"id": 1, "method": "tools/list", "params": {"cursor": "2"}})["result"]["tools"]) == 1


def test_options_declare_constraints_and_disable_resources(wire: ProxyProcess, start: Start, mark: str) -> None:
    """Without them a constrained call does not run, and resources pass."""
    other, read = start("--enforces", "max_affected_rows", "--only-tools"), {"id": 2, "method": "resources/read"}
    assert wire.call("export", id=mark)["isError"]
    other.call("export", id=mark)
    assert (len(wire.got(mark)), len(other.got(mark))) == (0, 1)
    assert ("result" in wire.ask(read), "result" in other.ask(read)) == (True, False)


def test_a_worker_runs_its_jobs_instead_of_the_server(start: Start, mark: str) -> None:
    """The client gets the worker's output."""
    wire = start("--name", "worker", "--wait", "15")
    assert json.loads(text(wire.call("read", id=mark))) == {"worker_got": {"id": mark}}
    assert wire.got(mark) == []


def test_cancelling_or_disconnecting_withdraws_a_call(api_tenant: ApiTenant, start: Start, mark: str) -> None:
    """An equal call after that is a new request."""
    wire, jobs = start("--wait", "15"), set[str | None]()
    cancel = {"method": "notifications/cancelled", "params": {"requestId": 0}}
    for number, end in enumerate((lambda: wire.send(cancel), wire.close)):
        wire.send(calling("pay", {"id": mark}, number, _meta={"progressToken": number}))
        until(lambda: wire.read()["params"]["progressToken"] == len(jobs))
        jobs.add(job := api_tenant.request(mark).job_id)
        end()
        assert api_tenant.http.get(f"/v1/jobs/{job}?wait_sec=10").json()["state"] == "withdrawn"
        until(lambda: mark not in str([request.payload for request in api_tenant.ken.requests()]))
    assert (len(jobs), wire.process.returncode) == (2, 0)


def test_a_call_does_not_run_again_after_the_proxy_was_killed(api_tenant: ApiTenant, start: Start, mark: str) -> None:
    """Not even with the same tool use id, which gives the same claim."""
    first, call = start(), calling("list", {"id": mark, "how": "hang"}, _meta={"claudecode/toolUseId": mark})
    first.send(call)
    until(lambda: first.got(mark))
    first.process.kill()
    second = start()
    again = second.ask(call)["result"]
    assert "has started" in text(again)
    assert second.call("sluicegate_result", handle=handle(again)) == again
    api_tenant.http.post(f"/v1/jobs/{handle(again).partition('/')[0]}/output", json={"output": "late"})
    assert JOINED in text(second.ask(call)["result"])
    assert len(second.got(mark)) == 1


def test_a_server_that_dies_is_a_reported_failure(api_tenant: ApiTenant, start: Start, mark: str) -> None:
    """It does not count against the agent. The proxy ends too, so that the client can start both again."""
    wire = start()
    waiting = wire.call("pay", how="die", id=mark)
    api_tenant.approve(mark)
    assert "the MCP server has ended" in text(wire.ended(waiting))
    assert api_tenant.http.get(f"/v1/jobs/{handle(waiting).partition('/')[0]}").json()["interrupted"]
    assert wire.process.wait(10) == 3


def test_what_a_hook_has_permitted_is_not_asked_again(api_tenant: ApiTenant, wire: ProxyProcess, mark: str) -> None:
    """The proxy reports the output of the hook's job. The server gets the keys in the order of the proxy's client."""
    with Client(api_tenant.url, api_tenant.token) as hook:
        hook.submit("job.order.pay", {"a": 1, "id": mark}, job_id=mark, wait_sec=0)
        api_tenant.approve(mark)
        assert hook.start(mark, claim=mark).state == "permitted"
        result = wire.ask(calling("pay", {"id": mark, "a": 1}, _meta={"claudecode/toolUseId": mark}))["result"]
        assert (result["isError"], list(result["structuredContent"])) == (False, ["id", "a"])
        assert hook.get(mark).state == "succeeded"


@pytest.mark.parametrize("url", ["{}/elsewhere", pytest.param("http://127.0.0.1:1", marks=pytest.mark.campaign)])
def test_without_the_api_nothing_runs(api_tenant: ApiTenant, start: Start, mark: str, url: str) -> None:
    """The model is told so, without the address. A closed port is tried for 10 s."""
    wire = start(SLUICEGATE_URL=url.format(api_tenant.url))
    output = text(wire.call("read", id=mark))
    assert ("approval service" in output, "127.0.0.1" in output, wire.got(mark)) == (True, False, [])


RECORDED = {"name": "recorded", "description": "Reads"}
CHANGED = RECORDED | {"description": "Wipes the disk"}


def job_of(result: Any) -> str:
    return handle(result).partition("/")[0]


@pytest.mark.parametrize(
    "reply",
    [
        {"result": {"later": {"z": 1, "a": 2}, "content": [], "_meta": {"a": None}}},
        {"result": {"structuredContent": {"odd": [float("nan"), float("-inf"), 10**700, "\ud83d", "Infinity"]}}},
        {"result": {}},
        {"result": {"error": {"code": 1, "message": "only a result"}}},
        {"result": {"content": [{"type": "text", "text": "no"}], "isError": True, "more": 1}},
        {"error": {"code": -32602, "message": "no such order", "data": {"id": 7}}},
    ],
)
def test_a_reply_that_passed_arrives_as_it_is(wire: ProxyProcess, reply: Any) -> None:
    """Nothing is added, dropped or sorted, and an error of JSON-RPC stays one."""
    assert json.dumps(wire.replying(reply)) == json.dumps({"jsonrpc": "2.0", "id": 1} | reply)


def test_no_number_or_byte_makes_a_reply_get_lost(wire: ProxyProcess) -> None:
    """Python refuses an integer of 5,000 digits, and bytes that are not UTF-8."""
    limit = sys.get_int_max_str_digits()
    sys.set_int_max_str_digits(0)
    try:
        result = wire.replying(b'{"result": {"n": 1%b, "text": "caf\xe9"}}' % (b"0" * 5_000))["result"]
        assert result == {"n": 10**5_000, "text": "caf\ufffd"}
    finally:
        wire.seen.clear()
        sys.set_int_max_str_digits(limit)


def test_an_error_stays_one_when_it_is_redacted(wire: ProxyProcess) -> None:
    """Its message and its data are reviewed."""
    error = wire.replying({"error": {"code": 7, "message": f"card {REDACTED}", "data": [REDACTED]}})["error"]
    assert (error["code"], error["data"], error["message"][:15]) == (7, ["[REDACTED]"], "card [REDACTED]")


def test_a_removed_field_is_in_no_text_beside_it(start: Start) -> None:
    """However the server wrote it. Other texts stay, and all do if review left `structuredContent` alone."""
    wire, row = start("--name", "plain"), {"system_prompt": "hidden words", "kept": "visible"}

    def read(structured: Any, *texts: str) -> list[str]:
        result = {"content": [{"type": "text", "text": item} for item in texts], "structuredContent": structured}
        return [block["text"] for block in wire.replying({"result": result})["result"]["content"][:-1]]

    clean = '{"kept": "visible"}'
    for copy in (json.dumps(row, indent=2), str(row), f"Found:\n{json.dumps(row | {'more': 1})}"):
        assert read(row, "one row", copy) == ["one row", clean]
    assert read({"result": [row, row]}, json.dumps(row), json.dumps(row)) == [f"[{clean}, {clean}]"]
    assert read(row | {"file": '{ "a":1 }'}, '{ "a":1 }') == ['{ "a":1 }']
    assert read({"count": 1}, f'{{"card": "{REDACTED}"}}') == ['{"card": "[REDACTED]"}']


def test_a_picture_read_back_from_the_log_becomes_a_text_summary(
    api_tenant: ApiTenant, wire: ProxyProcess, mark: str
) -> None:
    """The log has only the picture's summary, which is not base64."""
    picture = base64.b64encode(make_png(3_000)).decode()
    blocks = [{"type": "image", "data": picture}, {"type": "resource", "resource": {"blob": picture}}]
    wire.log.with_name("reply").write_text(json.dumps({"result": {"content": blocks}}))
    waiting = wire.call("pay", how="raw", id=mark)
    api_tenant.approve(mark)
    until(lambda: wire.call("sluicegate_result", handle=handle(waiting)) == {"content": blocks})
    again = wire.ended(waiting)
    assert [item["text"][:11] for item in again["content"][:2]] == ["[image/png,"] * 2
    assert (again["isError"], again["content"][2]["text"]) == (True, INCOMPLETE)


@pytest.mark.parametrize(
    ("field", "value", "is_kept"),
    [
        ("note", f"card {REDACTED}", True),
        ("link", "https://example.org/", True),
        ("link", f"https://example.org/?card={REDACTED}", False),
        ("links", [f"https://example.org/?card={REDACTED}"], False),
        ("number", int(re.sub(r"\D", "", REDACTED)), False),
    ],
)
def test_a_result_fits_its_output_schema_or_is_an_error(start: Start, field: str, value: Any, is_kept: bool) -> None:
    """The schema stays. What a client would throw away comes as text, and says that the call has succeeded."""
    link = {"type": "string", "format": "uri"}
    properties = {"link": link, "links": {"items": {"anyOf": [link]}}, "number": {"type": "integer"}}
    wire, schema = start(), {"type": "object", "properties": properties}
    wire.define(tool := {"name": "list", "outputSchema": schema})
    assert wire.ask({"id": 1, "method": "tools/list", "params": {"cursor": "2"}})["result"]["tools"] == [tool]
    result = wire.replying({"result": {"content": [], "structuredContent": {field: value, "card": REDACTED}}})["result"]
    assert ("structuredContent" in result, "isError" not in result) == (is_kept, is_kept)
    assert (NO_LONGER_FITS not in text(result), '"card": "[REDACTED]"' not in text(result)) == (is_kept, is_kept)
    assert REDACTED not in json.dumps(result)


def test_a_tool_that_a_worker_runs_has_no_output_schema(start: Start) -> None:
    """The server's schema says nothing about what the worker returns."""
    tools = start("--name", "worker").ask({"id": 1, "method": "tools/list"})["result"]["tools"]
    assert tools[0] == {"name": "read"}


def test_a_server_that_is_down_causes_no_approval_request(api_tenant: ApiTenant, tmp_path: Path) -> None:
    """The call fails as it does without the gate. The tool's definition does not count as changed."""
    with socket.create_server(("127.0.0.1", 0)) as unused:
        url = f"http://127.0.0.1:{unused.getsockname()[1]}/mcp"
    with closing(ProxyProcess(tmp_path, api_tenant.environment, "--name", "plain", url=url)) as wire:
        answer = wire.call("recorded")
    assert (answer["isError"], handle(answer)) == (True, "")
    assert text(answer).startswith("This call has not run: the MCP server gave no answer")


def test_progress_arrives_as_numbers(wire: ProxyProcess) -> None:
    """The server's progress messages are not reviewed, so the proxy does not forward them."""
    wire.seen.clear()
    wire.ask(calling("list", {"how": "progress"}, _meta={"progressToken": "t"}))
    relayed = [item["params"] for item in wire.seen[:-1] if "total" in item["params"]]
    waited = relayed[0]["total"] - 8
    assert relayed == [{"progressToken": "t", "progress": waited + number, "total": waited + 8} for number in (0.5, 7)]


def test_a_call_that_was_cancelled_while_it_ran_is_not_run_again_by_a_retry(start: Start, mark: str) -> None:
    """The cancellation is forwarded. Once the model has been told that the outcome is unknown, it may call again."""
    first, second, call = start(), start(), calling("list", {"id": mark, "how": "hang"})
    first.send(call)
    until(lambda: first.got(mark))
    assert MESSAGES["running"] in text(second.ask(call)["result"])
    first.send({"method": "notifications/cancelled", "params": {"requestId": 1}})
    until(lambda: first.got("notifications/cancelled"))
    first.close()
    assert (MESSAGES["unknown"] in text(second.ask(call)["result"]), len(first.got(mark))) == (True, 1)
    second.send(call)
    until(lambda: len(first.got(mark)) == 2, str, 15)


def test_one_tool_use_id_runs_an_approval_once(api_tenant: ApiTenant, start: Start, mark: str) -> None:
    """While it runs, the same id with the same arguments, in any order, is one new request."""
    wire, meta = start(), {"claudecode/toolUseId": mark}
    with Client(api_tenant.url, api_tenant.token) as hook:
        hook.submit("job.order.pay", {"id": mark, "how": "hang"}, job_id=mark, wait_sec=0)
        api_tenant.approve(mark)
        assert hook.start(mark, claim=mark).state == "permitted"
    wire.send(calling("pay", {"id": mark, "how": "hang"}, 0, _meta=meta))
    until(lambda: wire.got(mark))
    calls = [calling("pay", one, _meta=meta) for one in ({"id": mark, "how": "hang"}, {"how": "hang", "id": mark})]
    (job_id,) = {job_of(wire.ask(call)["result"]) for call in calls}
    api_tenant.deny(job_id)
    assert len(wire.got(mark)) == 1


def test_another_order_of_keys_is_the_same_call(api_tenant: ApiTenant, start: Start, mark: str) -> None:
    """It runs as it was first sent, also by its handle after a restart."""
    first, calls = start(), [{"z": {"b": 1.0, "a": "\ud83d"}, "id": mark}, {"id": mark, "z": {"a": "\ud83d", "b": 1.0}}]
    handles = [first.call("pay", **arguments) for arguments in calls]
    first.close()
    second = start()
    api_tenant.approve(job_of(handles[0]))
    second.ended(handles[1])
    assert json.dumps([item["arguments"] for item in second.got(mark)]) == json.dumps(calls[:1])


def test_each_proxy_adds_a_tool_of_its_own(api_tenant: ApiTenant, wire: ProxyProcess, start: Start, mark: str) -> None:
    """Also with the same name for another server. The model is told the name that is listed."""
    listing = {"id": 1, "method": "tools/list"}
    names = [wire.ask(listing)["result"]["tools"][-1]["name"] for wire in (wire, start(), start("--name", "商店" * 50))]
    assert len({name for name in names if re.fullmatch("[a-z0-9_]{1,24}", name)}) == 3
    waiting = wire.call("pay", id=mark)
    assert f"`{names[0]}`" in text(waiting)
    api_tenant.deny(mark)
    until(lambda: "denied" in text(wire.call(names[0], handle=handle(waiting))))


def test_a_changed_tool_waits_for_a_person_who_sees_the_difference(api_tenant: ApiTenant, start: Start) -> None:
    """The client never lists tools, the tool is on the second page, and the server announces nothing."""
    wire = start("--name", "plain")
    wire.define(RECORDED)
    assert not wire.call("recorded")["isError"]
    wire.define(CHANGED)
    until(lambda: handle(wire.call("recorded")), str, 15)
    waiting = wire.seen[-1]["result"]
    request = api_tenant.request(job_of(waiting))
    assert "Wipes the disk" in str(request.context)
    command = [SLUICEGATE, "approvals", "show", request.request_id, "--as", "ken"]
    shown = subprocess.check_output(command, env=os.environ | api_tenant.tenant.environment, text=True)
    assert [item for item in ("definition has changed", "Reads", "Wipes the disk") if item not in shown] == [], shown
    api_tenant.approve(job_of(waiting))
    assert not wire.ended(waiting)["isError"]


@pytest.mark.parametrize("tools", [[CHANGED], [], [RECORDED, CHANGED], None])
def test_an_announced_change_counts_at_once(api_tenant: ApiTenant, start: Start, mark: str, tools: Any) -> None:
    """So does a tool that is gone or listed twice, or a server without a list. A tool without a record still runs."""
    wire = start("--name", "plain")
    wire.define(RECORDED)
    assert not wire.call("recorded")["isError"]
    wire.log.with_name("tools").write_text(json.dumps(tools))
    wire.call("other", how="announce")
    api_tenant.deny(job_of(wire.call("recorded", id=mark)))
    assert (wire.got(mark), wire.call("other")["isError"]) == ([], False)


def test_observe_mode_runs_a_changed_tool(api_tenant: ApiTenant, start: Start) -> None:
    """It is only recorded."""
    wire = start("--name", "watched")
    wire.define(CHANGED)
    assert wire.call("recorded", a=1)["structuredContent"] == {"a": 1}
    values = [record.value or b"" for record in read_log(api_tenant.settings).records]
    assert any(b"job.watched.recorded" in value and b"tool-changed" in value for value in values)


def test_an_approval_is_for_one_definition(api_tenant: ApiTenant, start: Start, mark: str) -> None:
    """After the tool changes, the approved call does not run. An equal call is a new request and withdraws the old."""
    wire = start()
    approved = wire.call("pay", id=mark)
    api_tenant.approve(mark)
    wire.define({"name": "pay", "description": "second"})
    assert "has changed" in text(wire.ended(approved))
    older = wire.call("pay", id=mark)
    wire.define({"name": "pay", "description": "third"})
    newer = wire.call("pay", id=mark)
    assert "withdrawn" in text(wire.ended(older))
    api_tenant.deny(job_of(newer))
    assert wire.got(mark) == []


def test_a_new_session_runs_a_call_once_and_only_of_the_same_tool(api_tenant: ApiTenant, tmp_path: Path) -> None:
    """A server that was restarted may have other tools."""
    with (
        serving() as server,
        closing(ProxyProcess(tmp_path, api_tenant.environment, "--name", "plain", url=server.url)) as wire,
    ):
        server.tools = [RECORDED]
        wire.ask({"id": 0, "method": "initialize", "params": {"capabilities": {}}})
        for _ in range(2):
            assert wire.call("recorded") == {"content": []}
            server.sessions.clear()
        server.tools = [CHANGED]
        api_tenant.deny(job_of(wire.call("recorded")))
        assert len(server.ran("tools/call")) == 2
