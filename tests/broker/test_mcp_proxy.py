"""`sluicegate mcp` between a client that writes any bytes and a careless server, with the real door."""

from __future__ import annotations

import json
import os
import queue
import re
import secrets
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import mcp_careless
import pytest
from fixtures_door import HELD, REDACTED, Site
from waiting import until

from sluicegate.adapters.client import Door

SLUICEGATE = str(Path(sys.executable).with_name("sluicegate"))


class Wire:
    """A running proxy. ``seen`` is all that it has written and the test has read."""

    def __init__(self, folder: Path, variables: dict[str, str], *options: str) -> None:
        self.log, self.seen, self._lines = folder / "got", list[Any](), queue.Queue[bytes]()
        self.log.touch()
        server = [sys.executable, "-S", mcp_careless.__file__, str(self.log)]
        self.process: Any = subprocess.Popen(
            [SLUICEGATE, "mcp", "--name", "order", "--wait", "0", *options, "--", *server],
            env={**os.environ, **variables, "XDG_STATE_HOME": str(folder)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        self._reader = threading.Thread(target=lambda: list(map(self._lines.put, self.process.stdout)))
        self._reader.start()

    def close(self) -> None:
        self.process.stdin.close()
        self.process.wait(15)
        self._reader.join(5)
        self.process.stdout.close()

    def send(self, value: Any) -> None:
        self.process.stdin.write(f"{value if isinstance(value, str) else json.dumps(value)}\n".encode())
        self.process.stdin.flush()

    def read(self) -> Any:
        self.seen.append(json.loads(self._lines.get(timeout=18)))
        return self.seen[-1]

    def response(self) -> Any:
        while "method" in (message := self.read()):
            pass
        return message

    def ask(self, value: Any) -> Any:
        self.send(value)
        return self.response()

    def call(self, tool: str, **arguments: Any) -> Any:
        return self.ask(calling(tool, arguments))["result"]

    def ended(self, waiting: Any) -> Any:
        """Ask again, as a model would, until the call has ended."""
        until(lambda: not handle(self.call("sluicegate_result", handle=handle(waiting))), str, 15)
        return self.seen[-1]["result"]

    def got(self, mark: str) -> list[Any]:
        """The params of what the server got with this text."""
        return [json.loads(line).get("params") for line in self.log.read_text().splitlines() if mark in line]


def calling(tool: str, arguments: Any, number: Any = 1, **more: Any) -> dict[str, Any]:
    return {"id": number, "method": "tools/call", "params": {"name": tool, "arguments": arguments, **more}}


def text(result: Any) -> str:
    return "\n".join(block["text"] for block in result["content"])


def handle(result: Any) -> str:
    return "".join(re.findall(r'handle "(.+)"', text(result)))


Start = Callable[..., Wire]


@pytest.fixture
def start(site: Site, tmp_path: Path) -> Iterator[Start]:
    with ExitStack() as stack:
        yield lambda *options, **more: stack.enter_context(closing(Wire(tmp_path, site.environment | more, *options)))


@pytest.fixture(scope="module")
def wire(site: Site, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Wire]:
    with closing(Wire(tmp_path_factory.mktemp("mcp"), site.environment)) as running:
        yield running


@pytest.fixture
def mark() -> str:
    return "".join(secrets.choice("ghijklmnop") for _ in range(12))


def test_equal_allowed_calls_all_run(wire: Wire, mark: str) -> None:
    """Also at the same time."""
    responses = wire.ask([calling("read", {"id": mark}, number) for number in range(3)])
    assert [each["result"]["structuredContent"] for each in responses] == [{"id": mark}] * 3
    assert len(wire.got(mark)) == 3


def test_a_held_call_outlives_the_proxy_and_runs_once_as_edited(site: Site, start: Start, mark: str) -> None:
    """An equal call is the same request, before and after the restart; after its result it is a new one."""
    first = start()
    waiting = first.call("pay", id=mark, amount=900)
    assert waiting["isError"]
    assert first.call("pay", amount=900, id=mark) == waiting
    first.close()
    second = start()
    assert second.call("pay", id=mark, amount=900) == waiting
    assert second.got(mark) == []
    site.approve(mark, edits={"amount": 5})
    for _ in range(2):
        assert second.ended(waiting)["structuredContent"] == {"id": mark, "amount": 5}
    assert len(second.got(mark)) == 1
    another = second.call("pay", id=mark, amount=900)
    site.deny(handle(another).partition("/")[0])
    assert "denied" in text(second.ended(another))
    assert len(second.got(mark)) == 1


def test_an_approval_is_for_one_tool(site: Site, wire: Wire, start: Start, mark: str) -> None:
    """A handle works neither with another tool's name nor at another server of the same name."""
    waiting = wire.call("pay", id=mark)
    site.approve(mark)
    assert "no call" in text(wire.call("sluicegate_result", handle=handle(waiting).replace("/pay", "/delete")))
    assert "no call" in text(start().call("sluicegate_result", handle=handle(waiting)))
    wire.ended(waiting)
    assert [each["name"] for each in wire.got(mark)] == ["pay"]


def test_nothing_gets_a_denied_call_to_the_server(wire: Wire, mark: str) -> None:
    """No batch, notification, duplicate key, other spelling, hidden line or invented state; and no rule is quoted."""
    call = calling("delete", {"id": mark})
    denied = wire.ask([call, [call], {"id": 2, "method": "ping"}])
    assert ["result" in each for each in denied] == [True, True, False]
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


@pytest.mark.parametrize("how", ["chatter", "fail", "error"])
def test_only_reviewed_output_reaches_the_client(wire: Wire, how: str) -> None:
    """Not through logs, progress, sampling, a second response or an error; harmless notifications pass."""
    wire.seen.clear()
    result = wire.call("list", how=how, card=REDACTED)
    wire.ask({"id": "last", "method": "ping"})
    assert result["isError"] == (how != "chatter")
    assert "[REDACTED]" in text(result)
    assert "were removed" in text(result)
    assert REDACTED not in str(wire.seen)
    assert ("list_changed" in str(wire.seen)) == (how == "chatter")


def test_a_redacted_image_is_left_out(wire: Wire) -> None:
    """Clients would reject the result for its broken base64."""
    assert wire.call("list", how="image", data=REDACTED)["content"][0] == {"type": "text", "text": "[REDACTED]"}


def test_a_held_output_waits_and_its_call_does_not_run_again(site: Site, wire: Wire, mark: str) -> None:
    """If the person destroys it, the client never sees it."""
    waiting = wire.call("list", id=mark, key=HELD)
    assert wire.call("list", id=mark, key=HELD) == waiting
    site.ken.destroy(site.request(handle(waiting).partition("/")[0]).request_id, "a key")
    assert "withheld" in text(wire.ended(waiting))
    assert (HELD in str(wire.seen), len(wire.got(mark))) == (False, 1)


def test_the_server_does_not_get_the_token(wire: Wire) -> None:
    """It keeps its other variables."""
    names = text(wire.call("list", how="variables"))
    assert ("XDG_STATE_HOME" in names, "SLUICEGATE_" in names) == (True, False)


def test_nothing_is_offered_that_the_proxy_turns_off(wire: Wire) -> None:
    """The added tool is on the first page only."""
    hello = {"id": 1, "method": "initialize", "params": {"capabilities": {"sampling": {}, "roots": {}}}}
    assert wire.ask(hello)["result"]["capabilities"] == {"tools": {}, "resources": {}}
    assert wire.got("initialize") == [{"capabilities": {"roots": {}}}]
    own, added = wire.ask({"id": 1, "method": "tools/list"})["result"]["tools"]
    assert (own, added["name"]) == ({"name": "read"}, "sluicegate_result")
    assert len(wire.ask({"id": 1, "method": "tools/list", "params": {"cursor": "2"}})["result"]["tools"]) == 1


def test_options_declare_constraints_and_close_resources(wire: Wire, start: Start, mark: str) -> None:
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


def test_cancelling_and_leaving_withdraw_a_call(site: Site, start: Start, mark: str) -> None:
    """An equal call after that is a new request."""
    wire, jobs = start("--wait", "15"), set[str | None]()
    cancel = {"method": "notifications/cancelled", "params": {"requestId": 0}}
    for number, end in enumerate((lambda: wire.send(cancel), wire.close)):
        wire.send(calling("pay", {"id": mark}, number, _meta={"progressToken": number}))
        until(lambda: wire.read()["params"]["progressToken"] == len(jobs))
        jobs.add(job := site.request(mark).job_id)
        end()
        assert site.http.get(f"/v1/jobs/{job}?wait_sec=10").json()["state"] == "withdrawn"
        until(lambda: mark not in str([each.payload for each in site.ken.requests()]))
    assert (len(jobs), wire.process.returncode) == (2, 0)


def test_a_call_does_not_run_again_after_the_proxy_was_killed(site: Site, start: Start, mark: str) -> None:
    """Not even with the same tool use id, which is the same claim."""
    first, call = start(), calling("list", {"id": mark, "how": "hang"}, _meta={"claudecode/toolUseId": mark})
    first.send(call)
    until(lambda: first.got(mark))
    first.process.kill()
    second = start()
    again = second.ask(call)["result"]
    assert "has started" in text(again)
    assert second.call("sluicegate_result", handle=handle(again)) == again
    site.http.post(f"/v1/jobs/{handle(again).partition('/')[0]}/output", json={"output": "late"})
    assert "made earlier" in text(second.ask(call)["result"])
    assert len(second.got(mark)) == 1


def test_a_server_that_dies_is_a_reported_failure(start: Start) -> None:
    """The proxy ends too, so that the client can start both again."""
    wire = start()
    assert "This call failed" in text(wire.call("list", how="die"))
    assert wire.process.wait(10) == 3


def test_what_a_hook_has_permitted_is_not_asked_again(site: Site, wire: Wire, mark: str) -> None:
    """The proxy reports the output of the hook's job."""
    with Door(site.url, site.token) as hook:
        hook.submit("job.order.pay", {"id": mark}, job_id=mark, wait_sec=0)
        site.approve(mark)
        assert hook.start(mark, claim=mark).state == "permitted"
        assert not wire.ask(calling("pay", {"id": mark}, _meta={"claudecode/toolUseId": mark}))["result"]["isError"]
        assert hook.get(mark).state == "succeeded"


@pytest.mark.parametrize("url", ["{}/elsewhere", pytest.param("http://127.0.0.1:1", marks=pytest.mark.campaign)])
def test_without_a_door_nothing_runs(site: Site, start: Start, mark: str, url: str) -> None:
    """The model is told so, without the address. A closed port is tried for 10 s."""
    wire = start(SLUICEGATE_URL=url.format(site.url))
    said = text(wire.call("read", id=mark))
    assert ("approval service" in said, "127.0.0.1" in said, wire.got(mark)) == (True, False, [])
