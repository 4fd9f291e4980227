"""How to run the real Gemini CLI against a scripted model."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from tests.support.adapters.coding_agents import Driver, Model

SETTINGS: Final = """{
  // I sign in with a key.
  "security": { "auth": { "selectedType": "gemini-api-key" } },
  "general": { "enableAutoUpdate": false, "enableAutoUpdateNotification": false },
  "privacy": { "usageStatisticsEnabled": false },
  "model": { "disableLoopDetection": true },
  "hooks": {
    "BeforeTool": [
      { "matcher": "write_file", "hooks": [{ "type": "command", "command": "true" }] } /* my own */
    ]
  }
}
"""


class GenerateContent(Model):
    """Google's Gemini API. A subagent takes its calls from the same script."""

    def answer(self, path: str, request: Any) -> Iterator[str]:
        """Yield one event, which has the next calls or the last words."""
        uses = []
        if tools := [one["name"] for tool in request.get("tools", ()) for one in tool.get("functionDeclarations", ())]:
            self.offered_tools |= {*tools}
            parts = [part for message in request["contents"] for part in message["parts"]]
            responses = [part["functionResponse"]["response"] for part in parts if "functionResponse" in part]
            self.results = ["\n".join(map(str, response.values())) for response in responses]
            uses = self.take_uses()
        calls: list[Any] = [{"functionCall": {"name": name, "args": arguments}} for name, arguments in uses]
        content: dict[str, Any] = {"role": "model", "parts": calls or [{"text": "Finis"}]}
        yield f"data: {json.dumps({'candidates': [{'content': content, 'finishReason': 'STOP'}]})}"


def build_command(model: Model, home: Path, prompt: str) -> tuple[Sequence[str], Mapping[str, str]]:
    """Return the command line and the variables. `answer` would disarm a hook whose command Gemini CLI can expand."""
    variables = {
        "GEMINI_API_KEY": "made-up",
        "GOOGLE_GEMINI_BASE_URL": model.url,
        "GEMINI_CLI_TRUST_WORKSPACE": "true",
        "GEMINI_CLI_NO_RELAUNCH": "true",
        "answer": "{}",
    }
    return ["gemini", "-m", "gemini-2.5-flash", "--yolo", "-p", prompt], variables


def add_mcp_server(home: Path, name: str, command: Sequence[str]) -> Callable[[str], str]:
    """Add a server to the settings, and return the function that gives the model's name for one of its tools."""
    file, servers = home / ".gemini/settings.json", {name: {"command": command[0], "args": [*command[1:]]}}
    file.write_text(file.read_text().replace("{", f'{{\n  "mcpServers": {json.dumps(servers)},', 1))
    return lambda tool: f"mcp_{name}_{tool}"


DRIVER: Final = Driver(  # noqa: S604  # `shell` is no option of a subprocess here
    model=GenerateContent,
    settings={".gemini/settings.json": SETTINGS},
    build_command=build_command,
    shell=lambda command: ("run_shell_command", {"command": command}),
    write=lambda file, text: ("write_file", {"file_path": str(file), "content": text}),
    edit=lambda file, old, new: (
        "replace",
        {"file_path": str(file), "instruction": "Change the line.", "old_string": old, "new_string": new},
    ),
    add_mcp_server=add_mcp_server,
)
