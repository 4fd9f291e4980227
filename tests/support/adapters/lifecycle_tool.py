"""The one tool of the lifecycle tests. As a program, it is an MCP server that offers this tool under several names."""

from __future__ import annotations

import json
import sys
import time
from pathlib import Path
from typing import Any, Final

NAMES: Final = ("read", "pay", "export", "visit", "remote")
"""The policy allows `read`, asks about `pay`, limits `export`, and allows `visit` only to a place that the user named.
A worker runs `remote` at every entry point."""
SECRET: Final = "AKIA" + "Q3EGUNXKZ7T5WB2M"
WAIT_SEC_MAX: Final = 60


def pay(ledger: str, amount: int, how: str) -> str:
    """Note a run in the file ``ledger``. With ``how`` it can `fail`, `leak` a key, or `wait` for the file LEDGER.go."""
    with Path(ledger).open("a") as file:
        file.write(f"{amount}\n")
    deadline = time.monotonic() + WAIT_SEC_MAX
    while how == "wait" and not Path(f"{ledger}.go").exists() and time.monotonic() < deadline:
        time.sleep(0.02)
    if how == "fail":
        raise LookupError("no such order")
    return f"key {SECRET}" if how == "leak" else "paid"


def _answer(request: Any) -> Any:
    if request["method"] == "initialize":
        server = {"name": "shop", "version": "1"}
        return {"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}, "serverInfo": server}
    if request["method"] == "tools/list":
        return {"tools": [{"name": name, "inputSchema": {"type": "object"}} for name in NAMES]}
    if "result_file" in request["params"]["arguments"]:
        return json.loads(Path(request["params"]["arguments"]["result_file"]).read_text())
    if request["params"]["arguments"].get("how") == "crash":
        sys.exit(1)
    try:
        return {"content": [{"type": "text", "text": pay(**request["params"]["arguments"])}]}
    except LookupError as error:
        return {"content": [{"type": "text", "text": str(error)}], "isError": True}


def _serve() -> None:
    for request in map(json.loads, sys.stdin):
        if "id" in request:
            is_known = request["method"] in ("initialize", "tools/list", "tools/call")
            answer = {"result": _answer(request)} if is_known else {"error": {"code": -32601, "message": "no"}}
            sys.stdout.write(json.dumps({"jsonrpc": "2.0", "id": request["id"], **answer}) + "\n")
            sys.stdout.flush()


if __name__ == "__main__":
    _serve()
