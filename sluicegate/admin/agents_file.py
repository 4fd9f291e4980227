"""Add an agent to `agents.yaml` for `sluicegate agents add`.

The entry is appended to the list as text, so the comments and layout of the file stay as they are.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from sluicegate.admin.policy_folder import write_texts
from sluicegate.files.locks import try_lock
from sluicegate.policies.authoring.edits import append_to_yaml_list, format_item
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from sluicegate.schemas.errors import BadInput, Unavailable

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
    """Add the agent unless it exists. Return whether it was added, and whether it has a shared (HMAC) key.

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
    after = append_to_yaml_list(HEADER if before is None else before, "agents", format_item(entry), folder / file)
    parse_bundle({**texts, file: after})
    write_texts(folder, {file: after})
    return True, entry["key"]["kind"] == "hmac"
