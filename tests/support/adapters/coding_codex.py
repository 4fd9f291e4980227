"""Run the real Codex against a scripted model that speaks OpenAI's Responses API."""

from __future__ import annotations

import json
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from tests.support.adapters.claude_code import Use
from tests.support.adapters.coding_agents import Driver, Model

CONFIG: Final = ".codex/config.toml"
SETTINGS: Final = """\
# My settings
model = "gpt-5.5"  # newer models call their tools from JavaScript

[[hooks.PreToolUse]]
matcher = "Bash"

[[hooks.PreToolUse.hooks]]
type = "command"
command = "true"

[analytics]
enabled = false

[features]
plugins = false
"""
_FREE_TEXT_TOOLS: Final = ("apply_patch", "exec")


class Responses(Model):
    """OpenAI's Responses API.

    A script names a tool in a namespace as `NAMESPACE.TOOL`, and gives the text for a free-text tool as `input`.
    """

    def answer(self, path: str, request: Any) -> Iterator[str]:
        """Yield the next calls of the script, or a last message."""
        for holder in (request, *request["input"]):
            self.offered_tools |= set(_list_names(holder.get("tools") or ()))
        outputs = [item["output"] for item in request["input"] if item.get("type", "").endswith("call_output")]
        self.results = [output if isinstance(output, str) else json.dumps(output) for output in outputs]
        last = {"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": "Finis"}]}
        response = {"id": secrets.token_hex(8), "usage": {"input_tokens": 1, "output_tokens": 1, "total_tokens": 2}}
        items = [_build_item(*use) for use in self.take_uses()] or [last]
        for event in (
            {"type": "response.created", "response": response},
            *({"type": "response.output_item.done", "item": item} for item in items),
            {"type": "response.completed", "response": response},
        ):
            yield f"event: {event['type']}\ndata: {json.dumps(event)}"


def _list_names(tools: Sequence[Any], prefix: str = "") -> Iterator[str]:
    for tool in tools:
        if tool["type"] == "namespace":
            yield from _list_names(tool["tools"], "" if tool["name"] == "functions" else f"{tool['name']}.")
        else:
            yield prefix + tool.get("name", tool["type"])


def _build_item(name: str, arguments: dict[str, Any]) -> dict[str, Any]:
    namespace, _, tool = name.rpartition(".")
    item = {"call_id": f"call_{secrets.token_hex(8)}", "name": tool} | ({"namespace": namespace} if namespace else {})
    if name == "tool_search":
        return {"type": "tool_search_call", "call_id": item["call_id"], "execution": "client", "arguments": arguments}
    if name in _FREE_TEXT_TOOLS:
        return item | {"type": "custom_tool_call", "input": arguments["input"]}
    return item | {"type": "function_call", "arguments": json.dumps(arguments)}


def _build_command(model: Model, home: Path, prompt: str) -> tuple[Sequence[str], Mapping[str, str]]:
    provider = f'model_providers.local={{name="local", base_url="{model.url}/v1", wire_api="responses"}}'
    options = "--skip-git-repo-check", "-s", "danger-full-access", "-c", provider, "-c", "model_provider=local"
    return ["codex", "exec", *options, prompt], {}


def _patch(*lines: str) -> Use:
    return "apply_patch", {"input": "\n".join(("*** Begin Patch", *lines, "*** End Patch"))}


def _add_mcp_server(home: Path, name: str, command: Sequence[str]) -> Callable[[str], str]:
    with (home / CONFIG).open("a") as file:
        file.write(f"\n[mcp_servers.{name}]\ncommand = {json.dumps(command[0])}\nargs = {json.dumps(command[1:])}\n")
        file.write("required = true\n")  # otherwise the first turn does not wait for the server
        file.write('default_tools_approval_mode = "approve"\n')  # otherwise `codex exec` cancels each call
    return lambda tool: f"mcp__{name}.{tool}"


DRIVER: Final = Driver(  # noqa: S604  # `shell` is no option of a subprocess here
    model=Responses,
    settings={CONFIG: SETTINGS},
    build_command=_build_command,
    shell=lambda command: ("exec_command", {"cmd": command}),
    write=lambda file, text: _patch(f"*** Add File: {file}", f"+{text}"),
    edit=lambda file, old, new: _patch(f"*** Update File: {file}", "@@", f"-{old}", f"+{new}"),
    add_mcp_server=_add_mcp_server,
)
