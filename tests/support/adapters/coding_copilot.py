"""How to run GitHub Copilot CLI against a scripted model."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from tests.support.adapters.claude_code import NODE_MODULES
from tests.support.adapters.coding_agents import ChatCompletions, Driver, Model

_OWN_HOOKS: Final = {"version": 1, "hooks": {"preToolUse": [{"type": "command", "bash": "cat >/dev/null"}]}}


def _build_command(model: Model, _home: Path, prompt: str) -> tuple[Sequence[str], Mapping[str, str]]:
    variables = {
        "COPILOT_PROVIDER_BASE_URL": f"{model.url}/v1",
        "COPILOT_MODEL": "scripted",
        "COPILOT_PROVIDER_MAX_PROMPT_TOKENS": "100000000",  # otherwise a large argument makes it compact the session
        "COPILOT_OFFLINE": "true",
        "XDG_CACHE_HOME": str(NODE_MODULES / ".cache"),  # the program would unpack 235 MB into each home folder
    }
    return ["copilot", "--allow-all", "--no-auto-update", "-p", prompt], variables


def _add_mcp_server(home: Path, name: str, command: Sequence[str]) -> Callable[[str], str]:
    server = {"type": "local", "command": command[0], "args": [*command[1:]], "tools": ["*"]}
    (home / ".copilot/mcp-config.json").write_text(json.dumps({"mcpServers": {name: server}}))
    return lambda tool: f"{name}-{tool}"


DRIVER: Final = Driver(  # noqa: S604  # `shell` is no option of a subprocess here
    model=ChatCompletions,
    settings={
        ".copilot/settings.json": '{\n  // I have seen it often enough.\n  "banner": "never"\n}\n',
        ".copilot/hooks/audit.json": json.dumps(_OWN_HOOKS),
    },
    build_command=_build_command,
    shell=lambda command: ("bash", {"command": command, "description": "Run a command"}),
    write=lambda file, text: ("create", {"path": str(file), "file_text": text}),
    edit=lambda file, old, new: ("edit", {"path": str(file), "old_str": old, "new_str": new}),
    add_mcp_server=_add_mcp_server,
)
