"""Add an agent to `agents.yaml` for `sluicegate agents add`.

The entry is appended to the list as text, so the comments and layout of the file stay as they are.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from sluicegate.admin.folder_cache import parse_folder, remember_folder
from sluicegate.admin.policy_folder import write_texts
from sluicegate.files.locks import try_lock
from sluicegate.files.source import DOCUMENT_CHARS_MAX, as_mapping
from sluicegate.policies.authoring.edits import append_to_yaml_list, format_item
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.snapshot.load import Bundle, parse_bundle, parse_documents, read_folder
from sluicegate.schemas.errors import BadInput, Unavailable

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

HEADER = "# The agents that the gate accepts.\nagents: []\n"

LOCK_SEC_MAX: Final = 300
_FIRST_ITEM: Final = re.compile(r"^(?P<indent> *)-\s", re.MULTILINE)
_TOP_LEVEL_KEY: Final = re.compile(r"^[a-z]", re.MULTILINE)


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


def add_agent_entry(settings: Settings, folder: Path, file: str, entry: dict[str, Any]) -> tuple[bool, bool]:
    """Add the agent unless it exists. Return whether it was added, and whether it has a shared (HMAC) key.

    All policies are checked before anything is written. Raises PolicyFaults, and BadInput when the owner is missing or
    the file cannot be edited.
    """
    texts = read_folder(folder)
    bundle = parse_folder(settings, texts)
    for agent in bundle.agents.agents:
        if agent.id == entry["id"]:
            if entry["key"].get("public_key") not in (None, agent.key.public_key):
                raise BadInput(f"agent `{agent.id}` has another key in `{folder / file}`; edit the file itself")
            return False, agent.key.kind == "hmac"
    if not entry["owner"]:
        raise BadInput(f"agent `{entry['id']}` needs an owner; name a person with --owner")
    is_long_list = bundle.parts and Path(file).stem == "agents"
    appended = _append_to_long_list(texts, bundle, folder / file, entry) if is_long_list else None
    if appended is None:
        after = append_to_yaml_list(texts.get(file, HEADER), "agents", format_item(entry), folder / file)
        appended = after, parse_bundle({**texts, file: after})
    after, new_bundle = appended
    write_texts(folder, {file: after})
    remember_folder(settings, {**texts, file: after}, new_bundle)
    return True, entry["key"]["kind"] == "hmac"


def _append_to_long_list(
    texts: Mapping[str, str], bundle: Bundle, path: Path, entry: dict[str, Any]
) -> tuple[str, Bundle] | None:
    """Return the file's new text and the new bundle, without parsing the YAML of the agents that are already there.

    The entry is appended to a copy of the file that has only the last two agents, and the others are put back
    afterwards. Returns None if the layout is unusual or anything is wrong: parsing the whole file then says where.
    """
    text, document = texts[path.name], as_mapping(bundle.documents[path.name])
    agents = document["agents"]
    starts = _find_item_starts(text)
    new_id = f"{entry['id']}."
    # The rights of `a` would include those of `a.b`, which only the check of the whole file reports.
    has_related_id = any(f"{one['id']}.".startswith(new_id) or new_id.startswith(f"{one['id']}.") for one in agents)
    if len(starts) != len(agents) or has_related_id:
        return None
    head, others, tail = text[: starts[0]], text[starts[0] : starts[-2]], text[starts[-2] :]
    try:
        short_text = append_to_yaml_list(head + tail, "agents", format_item(entry), path)
        short_bundle = parse_bundle({**texts, path.name: short_text})
        new_bundle = parse_documents({**bundle.documents, path.name: {**document, "agents": [*agents, entry]}})
    except (BadInput, PolicyFaults):
        return None
    after = head + others + short_text[len(head) :]
    is_as_intended = short_bundle.documents[path.name] == {**document, "agents": [*agents[-2:], entry]}
    return (after, new_bundle) if is_as_intended and len(after) <= DOCUMENT_CHARS_MAX else None


def _find_item_starts(text: str) -> list[int]:
    """Return where each line begins that looks like the first line of an entry of the list `agents`."""
    first = _FIRST_ITEM.search(text)
    if first is None:
        return []
    next_key = _TOP_LEVEL_KEY.search(text, first.end())
    item = re.compile(rf"^{first['indent']}-\s", re.MULTILINE)
    return [match.start() for match in item.finditer(text, first.start(), next_key.start() if next_key else len(text))]
