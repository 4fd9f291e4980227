"""The conformance driver of Claude Code's hooks: the real program calls an MCP server, which is also this file."""

from __future__ import annotations

import base64
import hashlib
import json
import os
import pickle
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

from tests.support.adapters.claude_code import claude
from tests.support.adapters.conformance import Call, CallResult, Gate, describe_content

SCHEMA = {"type": "object", "properties": {"value": {}}}


def run(calls: list[Call], gate: Gate | None, folder: Path) -> list[CallResult]:
    group, variables = "plain" if gate is None else gate.group, {"MAX_MCP_OUTPUT_TOKENS": "100000000"}
    (folder / "calls").write_bytes(pickle.dumps(calls))
    server = {"command": sys.executable, "args": [__file__]}
    (folder / "mcp.json").write_text(json.dumps({"mcpServers": {group: server}}))
    if gate is not None:
        variables |= {"SLUICEGATE_URL": gate.url, "SLUICEGATE_TOKEN": gate.token}
        install = [str(Path(sys.executable).with_name("sluicegate")), "hooks", "install"]
        config = {"CLAUDE_CONFIG_DIR": str(folder / "home/.claude")}
        subprocess.run(install, cwd=folder, env=os.environ | variables | config, check=True, timeout=60)
    uses = [(f"mcp__{group}__{call.tool}", {"value": call.argument}) for call in calls]
    flags = f"go --allowedTools=mcp__{group} --mcp-config=mcp.json"
    model, _ = claude(folder, variables, *uses, flags=flags)
    lines = (folder / "got").read_text().splitlines()
    read = [_describe(result, folder, group) for result in model.result_blocks]
    return [
        CallResult(*pair) for pair in zip(lines, read + ["the turn has ended"] * (len(lines) - len(read)), strict=True)
    ]


def _describe(result: Any, folder: Path, group: str) -> str:
    """Describe a tool result. Claude Code saves large or non-image content to a file and gives the model its path."""

    def describe_file(path: re.Match[str]) -> str:
        return f"a file with the hash {hashlib.sha256(Path(path[0]).read_bytes()).hexdigest()}"

    for block in result["content"] if isinstance(result["content"], list) else ():
        if "source" in block:
            block["source"]["data"] = describe_content(base64.b64decode(block["source"]["data"]))
    text = json.dumps([result["content"], result.get("is_error", False)])
    return re.sub(rf"{re.escape(str(folder))}/[\w./-]*\w", describe_file, text).replace(group, "GROUP")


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


def _serve() -> None:
    calls = pickle.loads(Path("calls").read_bytes())  # noqa: S301  # the test wrote it
    tools = [{"name": name, "inputSchema": SCHEMA} for name in {call.tool for call in calls}]
    greeting = {"capabilities": {"tools": {}}, "serverInfo": {"name": "echo", "version": "1"}}
    answers = {"initialize": greeting | {"protocolVersion": "2025-11-25"}, "tools/list": {"tools": tools}}
    for request in map(json.loads, sys.stdin):
        if request.get("method") == "tools/call":
            with Path("got").open("a") as text_iowrapper:
                text_iowrapper.write(ascii(request["params"]["arguments"]) + "\n")
            answers["tools/call"] = _result(calls.pop(0))
        if "id" in request:
            known = request["method"] in answers
            answer = {"result": answers[request["method"]]} if known else {"error": {"code": -32601, "message": "no"}}
            sys.stdout.write(json.dumps({"jsonrpc": "2.0", "id": request["id"], **answer}) + "\n")
            sys.stdout.flush()


if __name__ == "__main__":
    _serve()
