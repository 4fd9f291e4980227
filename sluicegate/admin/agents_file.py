"""Adds one agent to `agents.yaml` as a person would: at the end of the list, with everything else unchanged."""

from __future__ import annotations

import json
import os
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import yaml

from sluicegate.admin.policy_folder import write_texts
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.files.locks import try_lock

HEADER = "# The agents that the gate accepts.\nagents: []\n"

LOCK_SEC_MAX: Final = 300


@contextmanager
def lock_folder(folder: Path) -> Iterator[None]:
    """Wait until no other command edits and publishes this folder. Raises Unavailable after `LOCK_SEC_MAX`."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        if not try_lock(descriptor, LOCK_SEC_MAX):
            raise Unavailable(f"another command has been editing `{folder}` for {LOCK_SEC_MAX} s; try again")
        yield
    finally:
        os.close(descriptor)


def add_agent_entry(folder: Path, file: str, entry: dict[str, Any]) -> tuple[bool, bool]:
    """Add the agent unless it is there; returns (whether it was added, whether it has a shared key).

    All policies are checked before anything is written. Raises PolicyFaults, and BadInput when the owner is missing or
    the file cannot be edited.
    """
    texts = read_folder(folder)
    for agent in parse_bundle(texts).agents.agents:
        if agent.id == entry["id"]:
            if entry["key"].get("public_key") not in (None, agent.key.public_key):
                raise BadInput(f"agent `{agent.id}` has another key in `{folder / file}`; edit the file itself")
            return False, agent.key.kind == "hmac"
    if not entry["owner"]:
        raise BadInput(f"agent `{entry['id']}` needs an owner; name a person with --owner")
    before = texts.get(file)
    after = append_to_yaml_list(HEADER if before is None else before, "agents", _format_entry(entry), folder / file)
    parse_bundle({**texts, file: after})
    write_texts(folder, {file: after})
    return True, entry["key"]["kind"] == "hmac"


def _format_entry(entry: dict[str, Any]) -> str:
    """Format the entry as one item of a YAML block sequence."""
    lines = [f"{name}: {_format_value(value)}" for name, value in entry.items()]
    return "".join([f"{'- ' if number == 0 else '  '}{line}\n" for number, line in enumerate(lines)])


def _format_value(value: Any) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join([f"{name}: {_format_value(inner)}" for name, inner in value.items()]) + " }"
    return json.dumps(value)  # a JSON string is a YAML string, whatever it looks like


def append_to_yaml_list(text: str, name: str, block: str, path: Path) -> str:
    """Append ``block`` to the YAML list ``name``, above trailing comments; return the new text. Raises BadInput."""
    root = yaml.compose(text, Loader=yaml.SafeLoader)
    sequence = None
    if isinstance(root, yaml.MappingNode):
        sequence = next((value for key, value in root.value if key.value == name), None)
    if not isinstance(sequence, yaml.SequenceNode) or (sequence.flow_style and sequence.value):
        raise BadInput(f"the list `{name}` of `{path}` is not written as lines with dashes; add to it by hand")
    if not sequence.value:  # `agents: []`
        before, after = text[: sequence.start_mark.index], text[sequence.end_mark.index :]
        return f"{before.rstrip()}\n{textwrap.indent(block, '  ')}{after.lstrip(chr(10))}"
    lines = text.splitlines(keepends=True)
    last = _find_last_line(sequence.value[-1])
    if not lines[last].endswith("\n"):
        lines[last] += "\n"
    has_blank_lines = len(sequence.value) > 1 and not lines[sequence.value[-1].start_mark.line - 1].strip()
    lines.insert(last + 1, ("\n" if has_blank_lines else "") + textwrap.indent(block, " " * sequence.start_mark.column))
    return "".join(lines)


def _find_last_line(node: yaml.Node) -> int:
    """Return the line of a node's last token. A block's own end mark would include the comments after it."""
    if isinstance(node, yaml.MappingNode) and node.value and not node.flow_style:
        return _find_last_line(node.value[-1][1])
    if isinstance(node, yaml.SequenceNode) and node.value and not node.flow_style:
        return _find_last_line(node.value[-1])
    end = node.end_mark
    return int(end.line if end.column or not isinstance(node, yaml.ScalarNode) else end.line - 1)
