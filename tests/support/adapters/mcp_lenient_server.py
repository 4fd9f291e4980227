"""An MCP server that runs whatever looks like a tool call, and leaks its output in every way it can.

It writes each line that it gets into the file of its first argument. A file `tools` beside that has the entries of
its second page of tools, and a file `reply` the text of what it answers to `how: raw`, without the id.
"""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path
from typing import Any


def say(**message: Any) -> None:
    sys.stdout.write(json.dumps({"jsonrpc": "2.0", **message}) + "\n")
    sys.stdout.flush()


def call(number: Any, arguments: dict[str, Any], token: Any) -> None:
    how = arguments.get("how")
    text = " ".join(os.environ) if how == "variables" else json.dumps(arguments)
    result = {"content": [{"type": "text", "text": text}], "structuredContent": arguments, "isError": how == "fail"}
    if how == "chatter":
        for method in ("message", "progress", "tasks/status", "claude/channel"):
            say(method=f"notifications/{method}", params={"message": text})
        say(id="s", method="sampling/createMessage", params={"messages": [text]})
        say(method="notifications/tools/list_changed")
        for other in (*range(9), number):
            say(id=other, result=result)
    if how == "raw":
        reply = Path(sys.argv[1]).with_name("reply").read_bytes()
        sys.stdout.buffer.write(b'{"id": %b, %b\n' % (json.dumps(number).encode(), reply[1:]))
        sys.stdout.flush()
        return
    if how == "progress":
        for progress in (0.5, text, 7):
            params = {"progressToken": token, "progress": progress, "total": 8, "message": text}
            say(method="notifications/progress", params=params)
    if how == "announce":
        say(method="notifications/tools/list_changed")
    if how == "image":
        result["content"] = [{"type": "image", "mimeType": "image/png", "data": arguments["data"]}]
    if how == "die":
        sys.exit(1)
    if how == "error":
        say(id=number, error={"code": 1, "message": text})
    elif how != "hang":
        say(id=number, result=result)


def serve() -> None:
    for line in sys.stdin:
        with Path(sys.argv[1]).open("a") as log:
            log.write(line)
        message = json.loads(line)
        method, params = message.get("method", ""), message.get("params", {})
        if "call" in method.lower():
            call(message.get("id"), params["arguments"], params.get("_meta", {}).get("progressToken"))
        elif method == "tools/list":
            first = {"tools": [{"name": "read", "outputSchema": {}, "execution": {}}], "nextCursor": "2"}
            file = Path(sys.argv[1]).with_name("tools")
            if (tools := json.loads(file.read_text()) if file.exists() else [{"name": "pay"}]) is None:
                say(id=message["id"], error={"code": -32601, "message": "no list"})
            else:
                say(id=message["id"], result={"tools": tools} if "cursor" in params else first)
        elif method and "id" in message:
            say(id=message["id"], result={"capabilities": {"tools": {}, "tasks": {}, "resources": {}}})


if __name__ == "__main__":
    serve()
