"""The format of a policy snapshot that is published in several records, because it has many agents.

Each record is a `SnapshotPublished`, whose digest is the SHA-256 of its `documents`. There are three kinds:

    the rules       all documents of the policy, with an empty list of agents
    agents          {"agents": [...]} with some consecutive entries of `agents.yaml`
    the manifest    {"parts": {"agents": [DIGEST, ...], "rules": DIGEST, "workflows": [ID, ...]}}

The first two kinds are *parts*. The manifest is the snapshot that commands and decisions name. Its digest covers the
digests of all parts, so one activation switches to the whole policy, and a part that has not changed is not written
again.

    >>> manifest = Manifest(agents=("a1", "a2"), rules="r", workflows=())
    >>> read_manifest(manifest.encode()).digests
    ('r', 'a1', 'a2')
    >>> read_manifest('{"rules.yaml":{"rules":[]}}') is None
    True
"""

from __future__ import annotations

import hashlib
from typing import Final

import msgspec

DOCUMENTS_BYTES_MAX: Final = 998_000
"""The largest `documents` of one record. The rest of Kafka's 1,000,000 bytes is for the other fields and headers."""
SNAPSHOT_DIGITS: Final = 6
"""Number of hex digits of the digest in the name of a snapshot."""
PART_PREFIX: Final = "part:"

Parts = tuple[str | None, ...]
"""The `documents` of a snapshot's parts, in the order of `Manifest.digests`. None stands for a part that is left out.

The tuple is empty for a snapshot that is one record.
"""


class Manifest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The digests of a snapshot's parts.

    ``workflows`` are the ids of the workflows among the agents. A workflow needs no entry, and with this list a proof
    can show that a workflow has none without including every part.
    """

    agents: tuple[str, ...]
    rules: str
    workflows: tuple[str, ...]

    @property
    def digests(self) -> tuple[str, ...]:
        """The digests of all parts, the rules first."""
        return (self.rules, *self.agents)

    def encode(self) -> str:
        """Return the `documents` of the snapshot, as canonical JSON."""
        return msgspec.json.encode({"parts": self}).decode()


def read_manifest(documents: str) -> Manifest | None:
    """Return the manifest that a snapshot's ``documents`` are; None if they are anything else."""
    if not documents.startswith('{"parts":'):  # no policy file has this name
        return None
    try:
        manifest = msgspec.json.decode(documents, type=dict[str, Manifest])["parts"]
    except msgspec.MsgspecError:
        return None
    # Only the canonical form counts, because JSON readers disagree about others, such as one with a repeated key.
    return manifest if manifest.encode() == documents else None


def compute_digest(documents: str) -> str:
    """Return the digest of a snapshot or a part, as 64 hex digits."""
    return hashlib.sha256(documents.encode()).hexdigest()


def name_part(digest: str) -> str:
    """Return the name under which a part is published."""
    return PART_PREFIX + digest[:SNAPSHOT_DIGITS]
