"""What `sluicegate worker` removes from the results of an MCP server."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from sluicegate.worker.handler.call import Call
from sluicegate.worker.mcp_handler import McpHandler


def test_secrets_of_headers_and_variables_are_removed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also if a header has them literally, and as a number. The value of another header stays."""
    headers = ["Authorization: Bearer plum-tree-77", "X-Key: literal/word", "Accept: application/json"]

    class Echo(McpHandler):
        async def _call_tool(self, call: Call) -> dict[str, Any]:
            return {"text": "plum-tree-77 ?k=literal%2Fword application/json", "pin": 8842197731}

    monkeypatch.setenv("PIN", "8842197731")
    call = Call(job_id="j", topic="job.a.b", payload={}, constraints={}, attempt=1, agent_id="a", progress=print)
    result = asyncio.run(Echo("a", ["https://a.example"], headers, ["PIN"])(call))
    assert result == {"text": "[REDACTED] ?k=[REDACTED] application/json", "pin": "[REDACTED]"}
