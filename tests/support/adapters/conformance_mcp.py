"""The conformance driver of the MCP proxy: a raw client, which stands for the model. As a program, it is the server."""

from __future__ import annotations

import base64
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from tests.support.adapters.conformance import Call, CallResult, Gate, describe_content


def run(calls: list[Call], gate: Gate | None, folder: Path) -> list[CallResult]:
    command, variables = [sys.executable, __file__, str(folder)], {"XDG_STATE_HOME": str(folder)}
    if gate is not None:
        command = [str(Path(sys.executable).with_name("sluicegate")), "mcp", "--name", gate.group, "--", *command]
        variables |= {"SLUICEGATE_URL": gate.url, "SLUICEGATE_TOKEN": gate.token}
    with subprocess.Popen(command, env=os.environ | variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        _ask(server, "initialize", protocolVersion="2025-11-25", capabilities={})
        return [_run_one(server, call, folder) for call in calls]


def _ask(server: Any, method: str, **params: Any) -> Any:
    server.stdin.write(json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).encode() + b"\n")
    server.stdin.flush()
    return json.loads(server.stdout.readline())


def _run_one(server: Any, call: Call, folder: Path) -> CallResult:
    path = folder / "got"
    path.unlink(missing_ok=True)
    (folder / "result").write_text(json.dumps(_result_of(call)))
    response = _ask(server, "tools/call", name=call.tool, arguments={"value": call.argument})
    for block in response.get("result", {}).get("content", []):
        for holder, key in ((block, "data"), (block.get("resource", {}), "blob")):
            if key in holder:
                holder[key] = describe_content(base64.b64decode(holder[key], validate=True))
    return CallResult(path.read_text() if path.exists() else None, ascii(response))


def _result_of(call: Call) -> dict[str, Any]:
    """Build the tool result as the official MCP servers do."""
    if not isinstance(call.output, str):
        structured = call.output if isinstance(call.output, dict) else {"result": call.output}
        return {"content": [{"type": "text", "text": json.dumps(call.output)}], "structuredContent": structured}
    content: list[Any] = [{"type": "text", "text": call.output}]
    if call.attachment is not None:
        kind, data = call.attachment[0], base64.b64encode(call.attachment[1]).decode()
        file = {"type": "resource", "resource": {"uri": "file:///a", "mimeType": kind, "blob": data}}
        content.append({"type": "image", "mimeType": kind, "data": data} if kind.startswith("image/") else file)
    return {"content": content} | ({"isError": True} if call.fails else {})


def _serve(folder: Path) -> None:
    for request in map(json.loads, sys.stdin):
        result = {"tools": [{"name": "echo"}]}
        if request["method"] == "tools/call":
            (folder / "got").write_text(ascii(request["params"]))
            result = json.loads((folder / "result").read_text())
        sys.stdout.write(json.dumps({"jsonrpc": "2.0", "id": request["id"], "result": result}) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    _serve(Path(sys.argv[1]))
