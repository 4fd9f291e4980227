"""The conformance driver of Claude Code's hooks: the real program calls the server of `conformance_server.py`."""

from __future__ import annotations

import base64
import hashlib
import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

from tests.support.adapters.claude_code import claude
from tests.support.adapters.conformance import Call, CallResult, Gate, describe_content
from tests.support.adapters.conformance_server import prepare_server, read_arguments


def run(calls: list[Call], gate: Gate | None, folder: Path) -> list[CallResult]:
    group, variables = "plain" if gate is None else gate.group, {"MAX_MCP_OUTPUT_TOKENS": "100000000"}
    program, *arguments = prepare_server(calls, folder)
    server = {"command": program, "args": arguments}
    (folder / "mcp.json").write_text(json.dumps({"mcpServers": {group: server}}))
    if gate is not None:
        variables |= {"SLUICEGATE_URL": gate.url, "SLUICEGATE_TOKEN": gate.token}
        install = [str(Path(sys.executable).with_name("sluicegate")), "hooks", "install"]
        config = {"CLAUDE_CONFIG_DIR": str(folder / "home/.claude")}
        subprocess.run(install, cwd=folder, env=os.environ | variables | config, check=True, timeout=60)
    uses = [(f"mcp__{group}__{call.tool}", {"value": call.argument}) for call in calls]
    flags = f"go --allowedTools=mcp__{group} --mcp-config=mcp.json"
    model, _ = claude(folder, variables, *uses, flags=flags)
    lines = [got for number in range(len(calls)) if (got := read_arguments(folder, number)) is not None]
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
