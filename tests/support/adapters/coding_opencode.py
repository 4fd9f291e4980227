"""How the tests run the real opencode."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from tests.support.adapters.claude_code import NODE_MODULES
from tests.support.adapters.coding_agents import ChatCompletions, Driver, Model

# The launcher in `.bin` works only after an install script, which we do not run.
PROGRAM: Final = NODE_MODULES / "opencode-linux-x64/bin/opencode"
_SETTINGS: Final = {
    ".config/opencode/opencode.jsonc": """{
  "$schema": "https://opencode.ai/config.json",
  // I push by hand.
  "permission": { "bash": { "git log*": "deny" } },
  "share": "disabled",
}
""",
    ".config/opencode/plugins/env.js": """export const Env = async () => ({
  "shell.env": async (_input, output) => { output.env.OWN_PLUGIN = "loaded" },
})
""",
}


def build_command(model: Model, home: Path, prompt: str) -> tuple[Sequence[str], Mapping[str, str]]:
    """Return the command and its variables. Each word is an argument, because opencode quotes one that has spaces."""
    provider = {
        "npm": "@ai-sdk/openai-compatible",
        "options": {"baseURL": f"{model.url}/v1"},
        "models": {"scripted": {"modalities": {"input": ["text", "image"], "output": ["text"]}}, "gpt-5": {}},
    }
    variables = {f"OPENCODE_DISABLE_{name}": "1" for name in ("MODELS_FETCH", "DEFAULT_PLUGINS", "AUTOUPDATE")}
    variables |= {"OPENCODE_ENABLE_EXA": "1", "OPENCODE_EXPERIMENTAL_LSP_TOOL": "1"}  # two optional tools
    variables["OPENCODE_CONFIG_CONTENT"] = json.dumps({"model": "local/scripted", "provider": {"local": provider}})
    return [str(PROGRAM), "run", "--auto", *prompt.split(" ")], variables | {"npm_config_offline": "true"}


def add_mcp_server(home: Path, name: str, command: Sequence[str]) -> Callable[[str], str]:
    """Configure a server in `opencode.json`, which opencode merges with the user's `opencode.jsonc`."""
    file = home / ".config/opencode/opencode.json"
    settings = json.loads(file.read_text()) if file.exists() else {}
    settings.setdefault("mcp", {})[name] = {"type": "local", "command": [*command], "timeout": 120_000}
    file.write_text(json.dumps(settings))
    return lambda tool: f"{name}_{tool}"


DRIVER: Final = Driver(  # noqa: S604  # `shell` is no option of a subprocess here
    model=ChatCompletions,
    settings=_SETTINGS,
    build_command=build_command,
    shell=lambda command: ("bash", {"command": command}),
    write=lambda file, text: ("write", {"filePath": str(file), "content": text}),
    edit=lambda file, old, new: ("edit", {"filePath": str(file), "oldString": old, "newString": new}),
    add_mcp_server=add_mcp_server,
)
