"""Adds one agent to `agents.yaml` as a person would: at the end of the list, with everything else unchanged."""

from __future__ import annotations

import fcntl
import json
import os
import textwrap
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

import yaml

from sluicegate.admin.policy_folder import write_texts
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from sluicegate.schemas.errors import BadInput, Unavailable

HEADER = "# The agents that the gate accepts.\nagents: []\n"

LOCK_SEC_MAX: Final = 300


@contextmanager
def lock_folder(folder: Path) -> Iterator[None]:
    """Wait until no other command edits and publishes this folder. Raises Unavailable after `LOCK_SEC_MAX`."""
    descriptor, deadline = os.open(folder, os.O_RDONLY), time.monotonic() + LOCK_SEC_MAX
    try:
        while True:
            with suppress(BlockingIOError):
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            if time.monotonic() > deadline:
                raise Unavailable(f"another command has been editing `{folder}` for {LOCK_SEC_MAX} s; try again")
            time.sleep(0.05)
        yield
    finally:
        os.close(descriptor)


def with_agent(folder: Path, file: str, entry: dict[str, Any]) -> tuple[bool, bool]:
    """Add the agent unless it is there; returns (whether it was added, whether it has a shared key).

    All policies are checked before anything is written. Raises PolicyFaults, and BadInput when the owner is missing or
    the file cannot be edited.
    """
    texts = read_folder(folder)
    for known in parse_bundle(texts).agents.agents:
        if known.id == entry["id"]:
            if entry["key"].get("public_key") not in (None, known.key.public_key):
                raise BadInput(f"agent `{known.id}` has another key in `{folder / file}`; edit the file itself")
            return False, known.key.kind == "hmac"
    if not entry["owner"]:
        raise BadInput(f"agent `{entry['id']}` needs an owner; name a person with --owner")
    before = texts.get(file)
    after = appended(HEADER if before is None else before, "agents", _block(entry), folder / file)
    parse_bundle({**texts, file: after})
    write_texts(folder, {file: after})
    return True, entry["key"]["kind"] == "hmac"


def _block(entry: dict[str, Any]) -> str:
    """The entry as a block of a list."""
    lines = [f"{name}: {_value(value)}" for name, value in entry.items()]
    return "".join([f"{'- ' if number == 0 else '  '}{line}\n" for number, line in enumerate(lines)])


def _value(value: Any) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join([f"{name}: {_value(inner)}" for name, inner in value.items()]) + " }"
    return json.dumps(value)  # a JSON string is a YAML string, whatever it looks like


def appended(text: str, name: str, block: str, path: Path) -> str:
    """The text with a block of entries at the end of its list ``name``, above later comments. Raises BadInput."""
    root = yaml.compose(text, Loader=yaml.SafeLoader)
    found = None
    if isinstance(root, yaml.MappingNode):
        found = next((value for key, value in root.value if key.value == name), None)
    if not isinstance(found, yaml.SequenceNode) or (found.flow_style and found.value):
        raise BadInput(f"the list `{name}` of `{path}` is not written as lines with dashes; add to it by hand")
    if not found.value:  # `agents: []`
        before, after = text[: found.start_mark.index], text[found.end_mark.index :]
        return f"{before.rstrip()}\n{textwrap.indent(block, '  ')}{after.lstrip(chr(10))}"
    lines = text.splitlines(keepends=True)
    last = _last_line(found.value[-1])
    if not lines[last].endswith("\n"):
        lines[last] += "\n"
    spaced = len(found.value) > 1 and not lines[found.value[-1].start_mark.line - 1].strip()
    lines.insert(last + 1, ("\n" if spaced else "") + textwrap.indent(block, " " * found.start_mark.column))
    return "".join(lines)


def _last_line(node: yaml.Node) -> int:
    """The line on which the last word of a node stands; a block's own end mark lies behind the comments after it."""
    if isinstance(node, yaml.MappingNode) and node.value and not node.flow_style:
        return _last_line(node.value[-1][1])
    if isinstance(node, yaml.SequenceNode) and node.value and not node.flow_style:
        return _last_line(node.value[-1])
    end = node.end_mark
    return int(end.line if end.column or not isinstance(node, yaml.ScalarNode) else end.line - 1)
