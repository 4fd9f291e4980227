"""Split a long list of agents into parts, and check each part by itself. Pure.

A policy with many agents is published in parts, as `schemas/snapshot_parts.py` describes. Where a part ends depends on
the ids of its agents, and not on their positions. Adding, changing or removing an agent therefore leaves the other
parts as they are:

    >>> agents = [{"id": f"bot-{number}"} for number in range(1_000)]
    >>> before, after = split_agents(agents), split_agents([{"id": "newcomer"}, *agents])
    >>> len(set(after) - set(before))
    1

A process checks each part once, and all policies in its memory share the result.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any, Final
from weakref import WeakValueDictionary

import msgspec

from sluicegate.files.faults import Fault
from sluicegate.files.models import validate_part
from sluicegate.files.source import Source
from sluicegate.policies.documents import models as docs
from sluicegate.policies.documents.desk import ReviewersDocument
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.snapshot.login import check_owners
from sluicegate.policies.snapshot.references import check_levels
from sluicegate.policies.snapshot.semantics import check_agents
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.snapshot_parts import compute_digest

FEW_AGENTS_MAX: Final = 100
"""A policy with at most this many agents is published as one record, and all its agents get a Kafka login."""
_PART_AGENTS_MIN: Final = 16
_PART_AGENTS_MAX: Final = 256
_PART_BYTES: Final = 200_000
"""A part ends with the entry that makes it larger than this."""
_BOUNDARY_ODDS: Final = 48
"""One id in this many ends its part. With `_PART_AGENTS_MIN`, a part has about 64 agents."""
_FILE: Final = "agents.yaml"


def find_many_agents(documents: Mapping[str, Any]) -> str | None:
    """Return the name of the agents' file if it lists more than `FEW_AGENTS_MAX` agents; else None."""
    for file, document in documents.items():
        if docs.get_file_stem(file) == "agents" and isinstance(document, dict):
            entries = document.get("agents")
            return file if isinstance(entries, list) and len(entries) > FEW_AGENTS_MAX else None
    return None


def split_agents(entries: Iterable[Any]) -> list[str]:
    """Return the `documents` of the parts that hold these entries of `agents.yaml`, in order."""
    groups: list[list[bytes]] = [[]]
    size_bytes = 0
    for entry in entries:
        encoded, group = _encode(entry), groups[-1]
        group.append(encoded)
        size_bytes += len(encoded)
        is_boundary = len(group) >= _PART_AGENTS_MIN and zlib.crc32(entry["id"].encode()) % _BOUNDARY_ODDS == 0
        if is_boundary or len(group) == _PART_AGENTS_MAX or size_bytes > _PART_BYTES:
            groups.append([])
            size_bytes = 0
    return [f'{{"agents":[{b",".join(group).decode()}]}}' for group in groups if group]


def read_entries(part: str) -> list[Any]:
    """Return the entries in a part's `documents`, unchecked. Raises PolicyFaults if it is not a part with agents."""
    try:
        return msgspec.json.decode(part, type=dict[str, list[Any]])["agents"]
    except (msgspec.MsgspecError, KeyError):
        raise build_part_fault("a part of the policy is not a list of agents") from None


def build_part_fault(message: str) -> PolicyFaults:
    """Build the error about parts that `sluicegate policy publish` would not have written."""
    return PolicyFaults([Fault(_FILE, 0, 0, "", message, "publish the policy again")])


def _encode(value: Any) -> bytes:
    # This equals RFC 8785 for valid entries, which have only ASCII keys and small whole numbers, and is much faster.
    return msgspec.json.encode(value, order="sorted")


class AgentsPart:
    """One part with agents, whose entries are valid by themselves. Use `load_agents_part`. Raises PolicyFaults.

    Attributes:
        agents: The entries by id, in order.
        subjects: The `subjects` of all entries.
        workflows: The ids of the entries that describe a workflow.
    """

    def __init__(self, documents: str) -> None:
        entries, source = read_entries(documents), Source(_FILE)
        if _encode({"agents": entries}).decode() != documents:
            raise build_part_fault("a part of the policy is not canonical JSON")
        models = [validate_part(source, docs.AgentEntry, (), entry) for entry in entries]
        check_agents(source, entries)
        if source.faults:
            raise PolicyFaults(source.faults)
        self._documents, self.digest = documents, compute_digest(documents)
        self.agents = {agent.id: agent for agent in models if agent is not None}
        self.subjects = [subject for agent in self.agents.values() for subject in agent.subjects]
        self.workflows = [agent_id for agent_id in self.agents if agent_id.startswith(WORKFLOW)]
        self._fitting_rules = ""

    @cached_property
    def entries(self) -> list[Any]:
        """The entries as written. Do not mutate them."""
        return read_entries(self._documents)

    def check_references(
        self, rules_digest: str, autonomy: docs.AutonomyDocument | None, reviewers: ReviewersDocument
    ) -> None:
        """Raise PolicyFaults if an entry names a level or an owner that the rest of the policy does not allow."""
        if rules_digest == self._fitting_rules:
            return
        source, agents = Source(_FILE), list(self.agents.values())
        if autonomy is not None:
            check_levels(source, agents, autonomy)
        check_owners(source, agents, reviewers)
        if source.faults:
            raise PolicyFaults(source.faults)
        self._fitting_rules = rules_digest


_LOADED: Final[WeakValueDictionary[str, AgentsPart]] = WeakValueDictionary()
"""The parts that a policy in memory still uses, by their `documents`."""


def load_agents_part(documents: str) -> AgentsPart:
    """Return the checked part with these `documents`. Raises PolicyFaults."""
    part = _LOADED.get(documents)
    if part is None:
        part = _LOADED[documents] = AgentsPart(documents)
    return part


def merge_agents(parts: Sequence[AgentsPart]) -> dict[str, docs.AgentEntry]:
    """Return the agents of all parts by id, in order."""
    agents: dict[str, docs.AgentEntry] = {}
    for part in parts:
        agents.update(part.agents)
    return agents


def check_across_parts(parts: Sequence[AgentsPart], *, has_token_issuer: bool) -> None:
    """Raise PolicyFaults for the mistakes that no single part shows."""
    subjects = [subject for part in parts for subject in part.subjects]
    ids = [agent_id.casefold() for part in parts for agent_id in part.agents]
    if len(set(ids)) < len(ids):
        raise build_part_fault("an agent is listed twice, or two ids differ only in capitals")
    if len(set(subjects)) < len(subjects):
        raise build_part_fault("a subject is listed twice")
    if subjects and not has_token_issuer:
        raise build_part_fault("an agent has `subjects`, but no login provider is configured")
