"""The MCP server that coding agents call in the conformance suite. It shares a folder with the driver."""

from __future__ import annotations

import base64
import json
import pickle
import sys
from pathlib import Path
from typing import Any, Final

from tests.support.adapters.conformance import Call

SCHEMA: Final = {"type": "object", "properties": {"value": {}}}


def prepare_server(calls: list[Call], folder: Path) -> list[str]:
    """Store the script, and return the command line of a server that answers its calls in order."""
    (folder / "calls").write_bytes(pickle.dumps(calls))
    expect_call(folder, 0)
    return [sys.executable, __file__, str(folder)]


def expect_call(folder: Path, number: int) -> None:
    """Tell the server which call comes next. It cannot count a call that has not reached it."""
    (folder / "next").write_text(str(number))


def read_arguments(folder: Path, number: int) -> str | None:
    """Return what the tool got in a call, or None if it did not run."""
    file = folder / f"got-{number}"
    return file.read_text() if file.exists() else None


def _result(call: Call) -> dict[str, Any]:
    # The program parses with JavaScript, so a server that sends NaN gets no answer through, with or without a gate.
    text = call.output if isinstance(call.output, str) else json.dumps(call.output).replace(": NaN", ": null")
    result: dict[str, Any] = {"content": [{"type": "text", "text": text}], "isError": call.fails}
    if isinstance(call.output, dict):
        result["structuredContent"] = json.loads(text)
    if call.attachment is not None:
        kind, data = call.attachment[0], base64.b64encode(call.attachment[1]).decode()
        resource = {"type": "resource", "resource": {"uri": "file:///a", "mimeType": kind, "blob": data}}
        result["content"].append({"type": "image", "mimeType": kind, "data": data} if "image" in kind else resource)
    return result


def _serve(folder: Path) -> None:
    calls = pickle.loads((folder / "calls").read_bytes())  # noqa: S301  # the test wrote it
    tools = [{"name": name, "inputSchema": SCHEMA} for name in {call.tool for call in calls}]
    greeting = {"capabilities": {"tools": {}}, "serverInfo": {"name": "echo", "version": "1"}}
    answers = {"initialize": greeting | {"protocolVersion": "2025-11-25"}, "tools/list": {"tools": tools}}
    for request in map(json.loads, sys.stdin):
        if request.get("method") == "tools/call":
            number = int((folder / "next").read_text())
            (folder / f"got-{number}").write_text(ascii(request["params"]["arguments"]))
            expect_call(folder, number + 1)
            answers["tools/call"] = _result(calls[number])
        if "id" in request:
            known = request["method"] in answers
            answer = {"result": answers[request["method"]]} if known else {"error": {"code": -32601, "message": "no"}}
            sys.stdout.write(json.dumps({"jsonrpc": "2.0", "id": request["id"], **answer}) + "\n")
            sys.stdout.flush()


if __name__ == "__main__":
    _serve(Path(sys.argv[1]))
