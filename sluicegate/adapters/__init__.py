"""The HTTP client of the agent API, and adapters that put an agent's tool calls behind the gate. No Kafka is needed.

Every adapter does the same with a call: submit it as a job, wait for the decision, run the tool, report its output, and
give the model only the reviewed output. Start reading at `client`, and then `lifecycle`, which has these steps.

- `function` gates a plain Python function, and `mcp/` gates the tools of an MCP server.
- `langchain`, `openai_agents` and `pydantic_ai` adapt these frameworks. They share `tools` and `threads`.
- `lookups` has the functions with which an application supplies facts.
- `values`, `tables` and `descriptions` convert Python objects to JSON for review, and back.
- `status` has what a call returns, and `api_requests` sends the HTTP requests.
- `conversations` adds what your program says about a call, and `background` adds what the framework knows about it.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from sluicegate.adapters.client import AsyncClient, Client, Failed, Status, constraints, facts
    from sluicegate.adapters.conversations import conversation
    from sluicegate.adapters.function import gated
    from sluicegate.adapters.lookups import LookupCall

__all__ = ["AsyncClient", "Client", "Failed", "LookupCall", "Status", "constraints", "conversation", "facts", "gated"]
_MODULES: Final = {"conversation": "conversations", "gated": "function", "LookupCall": "lookups"}


def __getattr__(name: str) -> Any:
    """Import on first use, so that a command which only drafts a policy loads no HTTP client."""
    if name not in __all__:
        raise AttributeError(name)
    return getattr(import_module(f"sluicegate.adapters.{_MODULES.get(name, 'client')}"), name)
