"""Translate the calls of every coding agent into one set of tools, so that one set of rules judges them. Pure.

The shared tools have the names and arguments of Claude Code's, because policies for those exist already:

    >>> tools = {"view": Tool("Read", {"path": "file_path"})}
    >>> to_shared_call("copilot", tools, "view", {"path": "a.py"})
    ('Read', {'file_path': 'a.py'})

Any other tool gets a name of its own, so it cannot match the rule of a shared tool by accident, and a draft holds it:

    >>> to_shared_call("copilot", tools, "read", {"path": "a.py"})
    ('copilot_read', {'path': 'a.py'})
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from sluicegate.policies.calls.coding_tools import MCP
from sluicegate.policies.calls.patches import parse_patch

UNREVIEWED_TAG: Final = "unreviewed_output"
"""The risk tag of a call whose output can reach the model without passing a hook, such as a subagent's background task.
Drafted rules allow `Bash` and `Monitor` only with the tags that they list, so such a call waits."""
LEAVES_SANDBOX: Final = "dangerouslyDisableSandbox"
"""The argument with which a call of `Bash` asks to run outside its agent's sandbox."""

SharedCall = tuple[str, Any]
"""The name of a shared tool, and its arguments."""


class Tool(NamedTuple):
    """What one of an agent's own tools does.

    Attributes:
        shared: The shared tool that does the same, such as `Bash`. It is empty if there is none.
        arguments: The shared tool's name for each argument that has another name there.
        kept: The arguments that keep their names, separated by spaces. If this is set, a call counts as the shared tool
            only if all its arguments are known: they are here, in ``arguments`` or in ``ignored``.
        ignored: The arguments that the shared call leaves out.
        required: An argument without which a call does not count as the shared tool.
        is_understood: A further condition, which gets the agent's own arguments.
        spell_path: Returns the spelling of the shared call's `file_path` or `path` that the gate should judge.
        convert: In place of ``shared``, for a tool that needs more than new names. It returns None for a call that it
            does not understand. A reviewer cannot edit such a call.
        reason: For a tool that has no shared equivalent: why a draft holds it, as a sentence that begins with "It".
    """

    shared: str = ""
    arguments: Mapping[str, str] = {}
    kept: str | None = None
    ignored: frozenset[str] = frozenset()
    required: str | None = None
    is_understood: Callable[[dict[str, Any]], bool] = lambda _given: True
    spell_path: Callable[[str], str] = str
    convert: Callable[[dict[str, Any]], SharedCall | None] | None = None
    reason: str = ""

    def translate(self, given: dict[str, Any]) -> SharedCall | None:
        """Return the shared call for the agent's own arguments, or None if the call does not count as one."""
        if self.convert is not None:
            return self.convert(given)
        if not self.shared or not self._has_expected_names(given) or not self.is_understood(given):
            return None
        renamed = {self.arguments.get(key, key): value for key, value in given.items() if key not in self.ignored}
        for key in ("file_path", "path"):
            if isinstance(path := renamed.get(key), str):
                renamed[key] = self.spell_path(path)
        return self.shared, renamed

    def _has_expected_names(self, given: dict[str, Any]) -> bool:
        if self.required is not None and self.required not in given:
            return False
        others = given.keys() - self.arguments.keys() - self.ignored
        if self.kept is not None:
            return others <= {*self.kept.split()}
        # With `{"path": ".env", "file_path": "a.py"}`, the gate could judge another file than the tool opens.
        return others.isdisjoint(self.arguments.values())


def escape_tilde(path: str) -> str:
    """Spell the path of a tool for which `~` is an ordinary name. The gate would take it for the home folder."""
    return f"./{path}" if path.startswith("~") else path


def asks_to_leave_sandbox(tool_name: str, arguments: Any) -> bool:
    """Return whether a call of a shared tool asks to run outside the sandbox. Any value but a clear no counts."""
    is_shell = tool_name in ("Bash", "PowerShell", "Monitor") and isinstance(arguments, dict)
    return is_shell and arguments.get(LEAVES_SANDBOX) not in (None, False)


def to_shared_call(agent_name: str, tools: Mapping[str, Tool], name: str, arguments: Any) -> SharedCall:
    """Return the call that the gate judges, for a call of an agent's own tool."""
    if name.startswith(MCP):
        return name, arguments
    shared = tools.get(name, Tool()).translate(arguments) if isinstance(arguments, dict) else None
    return shared or (f"{agent_name}_{name}", arguments)


def to_own_arguments(agent_name: str, tools: Mapping[str, Tool], name: str, shared: SharedCall) -> Any:
    """Return the arguments for an agent's own tool after a reviewer's edit, or None if they cannot be expressed."""
    names = {theirs: own for own, theirs in tools.get(name, Tool()).arguments.items()}
    edited = shared[1]
    candidates = [edited]
    if isinstance(edited, dict):
        candidates.insert(0, {names.get(key, key): value for key, value in edited.items()})
    return next((one for one in candidates if to_shared_call(agent_name, tools, name, one) == shared), None)


def convert_patch(patch: Any) -> SharedCall | None:
    r"""Return the shared call for a patch in the format of `apply_patch`, or None if it is not a text.

    A patch that only adds files is a `Write`, and one that also changes files is an `Edit`. Any other patch becomes the
    shell command `apply_patch`, in which the gate reads a deletion as `rm` and a move as `mv`.

    >>> convert_patch("*** Begin Patch\n*** Update File: a.py\n@@\n-a\n+b\n*** End Patch")[1]["file_path"]
    'a.py'
    """
    if not isinstance(patch, str):
        return None
    changes = parse_patch(patch)
    kinds = {change.kind for change in changes or ()}
    if not changes or not kinds <= {"add", "update"}:
        return "Bash", {"command": f"apply_patch {shlex.quote(patch)}"}
    paths = [*dict.fromkeys(change.path for change in changes)]
    file_path = paths[0] if len(paths) == 1 else paths
    if kinds == {"add"}:
        return "Write", {"file_path": file_path, "content": patch}
    return "Edit", {"file_path": file_path, "patch": patch}
