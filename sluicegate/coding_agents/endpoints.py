"""The entry point of the service `api`: the agent API, extended with the endpoints that the hooks call."""

from __future__ import annotations

from typing import Final

from sluicegate.api.operations import JOB_OPERATIONS
from sluicegate.api.process import serve_api
from sluicegate.coding_agents.claude_code.confinement import SANDBOX_OPERATION
from sluicegate.coding_agents.claude_code.hooks import HOOK_OPERATIONS
from sluicegate.coding_agents.common.hooks import EVENT_OPERATIONS
from sluicegate.processors.run import RunningService

OPERATIONS: Final = (*JOB_OPERATIONS, *HOOK_OPERATIONS, SANDBOX_OPERATION, *EVENT_OPERATIONS)


def start_api(service: RunningService) -> None:
    """Serve the operations on jobs and the hooks of all coding agents, until asked to stop."""
    serve_api(service, OPERATIONS)
