"""One view of the hooks of all five coding agents on this machine, for `sluicegate setup` and `sluicegate status`."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Protocol

from sluicegate.coding_agents.claude_code.all_projects import ClaudeCodeHooks
from sluicegate.coding_agents.claude_code.transcripts import find_history
from sluicegate.coding_agents.common import install
from sluicegate.coding_agents.common.agent import CodingAgent
from sluicegate.coding_agents.common.hook_script import Connection
from sluicegate.coding_agents.registry import load_agents


class Hooks(Protocol):
    """The hooks that gate one agent in all projects. The methods raise OSError, or BadInput for a damaged file."""

    name: str
    title: str

    def list_files(self) -> list[Path]:
        """Return the user's files that `install` changes. Raises BadInput if it could not change one of them."""

    def read_connection(self) -> Connection | None:
        """Return how the installed hooks reach their gate; None if there are no hooks."""

    def is_complete(self) -> bool:
        """Return whether the agent's settings still have all the hooks."""

    def find_problem(self) -> str | None:
        """Return what keeps the hooks from running, with the remedy, or None."""

    def install(self, url: str, token: str) -> None:
        """Install or repair the hooks. They keep the options that the user has given them."""

    def remove(self) -> None:
        """Remove the hooks, and restore the user's files."""


class _CommandHooks:
    def __init__(self, agent: CodingAgent) -> None:
        self._agent, self.name, self.title = agent, agent.name, agent.title

    def list_files(self) -> list[Path]:
        return install.list_changed_files(self._agent)

    def read_connection(self) -> Connection | None:
        return install.read_connection(self._agent)

    def is_complete(self) -> bool:
        return install.are_hooks_installed(self._agent)

    def find_problem(self) -> str | None:
        return self._agent.find_problem()

    def install(self, url: str, token: str) -> None:
        connection = self.read_connection() or Connection(url, token)
        install.install_hooks(self._agent, connection._replace(url=url, token=token))

    def remove(self) -> None:
        install.remove_hooks(self._agent)


def list_all_hooks() -> list[Hooks]:
    """Return the hooks of each supported agent, whether it is installed or not."""
    return [ClaudeCodeHooks(), *map(_CommandHooks, load_agents().values())]


def find_agents() -> list[Hooks]:
    """Return the hooks of the agents that this user has. One in an editor may have a history but no program."""
    histories = {name: agent.find_history() for name, agent in load_agents().items()}
    return [
        hooks
        for hooks in list_all_hooks()
        if shutil.which(hooks.name) or histories.get(hooks.name, find_history()).exists() or hooks.read_connection()
    ]
