"""The control state: the active policy, and what is paused, stopped and revoked. Pure.

Processes ask the state whether a command applies to a job:

    >>> state = ControlState(pauses=("tag:money",))
    >>> state.find_pause("helper", "job.support.refund", ["money"], "j1")
    'tag:money'

`fold.py` computes the state from the control topics. A decision therefore only needs to record the control offset, and
a replay can compute the same state again.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

import msgspec

from sluicegate.schemas.errors import BadInput, NewerVersion
from sluicegate.schemas.events import LoginAccepted
from sluicegate.schemas.snapshot_parts import PART_PREFIX, Parts, name_part, read_manifest
from sluicegate.schemas.versions import DETECTOR_VERSION, FIRST_VERSION, LOGIC_VERSION
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.topics import COMMANDS
from sluicegate.streams.control.epochs import Epoch
from sluicegate.streams.control.recent_ids import RecentIds
from sluicegate.streams.control.scopes import BreakGlass, Loss, Revocation, Stop, is_covered
from sluicegate.streams.control.terms import SignOff
from sluicegate.streams.keys.members import Member

IGNORE_UNKNOWN: Final = "ignore-unknown-commands"
"""A `resume` with this reason lets processes continue despite earlier commands that they cannot read."""
_KEPT_ENTRIES: Final = 4


class Snapshot(msgspec.Struct, frozen=True):
    """One published policy: its documents as canonical JSON, and its append time.

    If the policy has ``parts``, ``documents`` only lists their digests; see `schemas/snapshot_parts.py`.
    """

    name: str
    digest: str
    documents: str
    appended_at_ms: int
    parts: Parts = ()

    @property
    def rules_documents(self) -> str:
        """The documents as canonical JSON, for a reader that needs no agents: the list of agents may be empty."""
        return (self.parts[0] if self.parts else None) or self.documents

    def index_parts(self) -> dict[str, str]:
        """Return the parts that are not left out, by digest."""
        manifest = read_manifest(self.documents) if self.parts else None
        pairs = () if manifest is None else zip(manifest.digests, self.parts, strict=True)
        return {digest: part for digest, part in pairs if part is not None}

    def list_records(self, state: ControlState | None) -> list[Snapshot]:
        """Return what to publish, in order: the parts that ``state`` does not know, and then the snapshot itself."""
        parts = [Snapshot(name_part(digest), digest, part, 0) for digest, part in self.index_parts().items()]
        return [*(part for part in parts if state is None or state.find_part(part.digest) is None), self]


class SnapshotEntry(msgspec.Struct, frozen=True):
    """Where a published policy is in `policy.snapshots`. ``documents`` is None once dropped from memory."""

    name: str
    digest: str
    offset: int
    appended_at_ms: int
    documents: str | None

    def with_documents(self, documents: str) -> Snapshot:
        """The snapshot, given its documents."""
        return Snapshot(self.name, self.digest, documents, self.appended_at_ms)


class Proposal(msgspec.Struct, frozen=True):
    """An activation that waits for its sign-offs, ``needs``; ``signed`` are the key ids of people who agreed."""

    command_id: str
    snapshot: Snapshot
    settings: StepSettings
    by: str
    reason: str | None
    appended_at_ms: int
    needs: tuple[SignOff, ...]
    signed: tuple[str, ...] = ()


class FoldResult(msgspec.Struct, frozen=True):
    """Whether a command or a snapshot was accepted. For a snapshot ``command_id`` is its digest."""

    command_id: str
    accepted: bool
    code: str | None


class LevelOverride(msgspec.Struct, frozen=True):
    """The autonomy level that an operator set with the command at ``offset``."""

    offset: int
    level: int
    by: str
    reason: str | None


TOKENS_MAX: Final = 100
"""How many valid tokens one agent may have."""


class TokenTerms(msgspec.Struct, frozen=True, array_like=True):
    """Who has issued a token for the agent API and when, and when it stops working. Times are ms since the epoch."""

    by: str
    issued_at_ms: int
    expires_at_ms: int | None
    user: str | None = None
    """The end user for whom the token was issued."""

    def has_expired(self, now_ms: int) -> bool:
        """Return whether the token no longer works at this time."""
        return self.expires_at_ms is not None and self.expires_at_ms <= now_ms


def build_level_key(agent_id: str, domain: str) -> str:
    """The key in `levels` for an agent, or for an agent in one domain."""
    return f"{agent_id}\n{domain}" if domain else agent_id


class ControlState(msgspec.Struct, frozen=True):
    """The state after the command at ``offset`` (-1 before any). ``at_ms`` is the log time reached.

    ``activated`` are the digests of active policies in their order, the current one last. ``snapshots`` are by digest,
    with several entries if the same documents were published under different versions.
    """

    offset: int = -1
    at_ms: int = 0
    active: Snapshot | None = None
    settings: StepSettings = StepSettings()
    pauses: tuple[str, ...] = ()
    resumed_agents: dict[str, int] = {}
    """For the agents that were resumed last, the offset of that command. It also ends a pause by the gate itself."""
    stops: tuple[Stop, ...] = ()
    revocations: tuple[Revocation, ...] = ()
    loss: Loss | None = None
    """The latest report that the log has lost records."""
    break_glass_accesses: tuple[BreakGlass, ...] = ()
    levels: dict[str, LevelOverride] = {}
    """The last level that operators set for each agent, or each agent in a domain, by `build_level_key`."""
    epochs: tuple[Epoch, ...] = ()
    """Epochs of sampled audits whose keys are still secret, in order; the last one is current."""
    tokens: dict[str, str] = {}
    """SHA-256 in hex of each valid token for the agent API, and its agent."""
    token_terms: dict[str, TokenTerms] = {}
    """The terms of each of these tokens, by its hash."""
    first_token_at_ms: int = 0
    """When the first token was given; 0 before. The agent API reads nothing until then."""
    members: dict[str, Member] = {}
    """Every host that was ever enrolled, by member id."""
    logins: dict[str, LoginAccepted] = {}
    """Logins at the OIDC provider, by subject; empty in a process that does not read `approval.logins`."""
    pausing_web_hosts: tuple[str, ...] = ()
    """Names or member ids of the enrolled web UIs that may pause and resume."""
    proposed: Proposal | None = None
    activated: tuple[str, ...] = ()
    shortest_lease_sec: int | None = None
    snapshots: dict[str, SnapshotEntry] = {}
    recent_command_ids: RecentIds = ()
    accepted_checksum: int = 0
    """The CRC-32 of the offsets of all accepted commands. It shows whether two hosts have accepted the same ones."""
    last_result: FoldResult | None = None
    last_snapshot: FoldResult | None = None
    unknown_at: int | None = None
    """The offset of an operator's command that this version cannot read."""
    logic_version: int = FIRST_VERSION
    """How steps behave, and which schemas count."""
    detector_version_min: int = FIRST_VERSION
    """Findings of older detectors no longer count."""
    renewals_ms: tuple[int, ...] = ()
    """When the tenant's keys were renewed, in ms since the epoch."""
    has_newer_keys: bool = False
    """Whether the log has a renewal that this host's files lack."""

    @property
    def can_upgrade(self) -> bool:
        """Whether this build has newer logic or detectors than the log demands."""
        return self.logic_version < LOGIC_VERSION or self.detector_version_min < DETECTOR_VERSION

    def check_understood(self) -> bool:
        """Return True, or raise NewerVersion: an unreadable command may forbid what this process is about to do.

        Only an operator's command stops a process. If an unknown input did, one forged record would block a partition.
        Raises BadInput if this host's keys are out of date.
        """
        if self.has_newer_keys:
            raise BadInput(
                "the log says that the tenant's keys were renewed; restart this process. If that does not help, "
                "enrol this host again, or restore a newer backup. If none of your operators renewed the keys, the "
                "keys were stolen: run `sluicegate keys renew --overrule`"
            )
        if self.logic_version > LOGIC_VERSION or self.detector_version_min > DETECTOR_VERSION:
            raise NewerVersion(
                f"the log needs logic {self.logic_version} and detectors {self.detector_version_min}, and this "
                f"version has {LOGIC_VERSION} and {DETECTOR_VERSION}; upgrade this process"
            )
        if self.unknown_at is not None:
            raise NewerVersion(
                f"this version does not know the command at offset {self.unknown_at} of `{COMMANDS}`; upgrade this "
                "process, or, if nothing depends on it, pause everything and resume it with `--reason "
                f"{IGNORE_UNKNOWN}`"
            )
        return True

    @property
    def epoch(self) -> Epoch | None:
        """The current epoch of sampled audits."""
        return self.epochs[-1] if self.epochs else None

    @property
    def lease_sec(self) -> int:
        """The shortest lease of all activations, in seconds.

        Workers do not know which activation is in effect. A heartbeat that is too early does no harm; one that is
        too late loses the attempt.
        """
        return self.settings.attempt_lease_sec if self.shortest_lease_sec is None else self.shortest_lease_sec

    def find_member_id(self, role: str, name: str) -> str | None:
        """The id of the valid member of this role and name, or None."""
        matching_ids = (key for key, member in self.members.items() if (member.role, member.name) == (role, name))
        return next((key for key in matching_ids if self.members[key].revoked_at_ms is None), None)

    def find_level_override(self, agent_id: str, domain: str) -> LevelOverride | None:
        """The last level that operators set for an agent, in this domain or in all."""
        overrides = [self.levels.get(agent_id)]
        if domain:
            overrides.append(self.levels.get(build_level_key(agent_id, domain)))
        return max(
            (override for override in overrides if override is not None),
            key=lambda override: override.offset,
            default=None,
        )

    def find_pause(
        self, agent_id: str, topic: str, tags: Collection[str], job_id: str, earlier_agents: Collection[str] = ()
    ) -> str | None:
        """The first paused scope that covers a job, or None."""
        return next(
            (scope for scope in self.pauses if is_covered(scope, agent_id, topic, tags, job_id, earlier_agents)), None
        )

    def is_resumed_after(self, agent_id: str, control_offset: int) -> bool:
        """Whether an operator has resumed an agent after this offset."""
        return self.resumed_agents.get(agent_id, -1) > control_offset

    def find_stops_after(
        self,
        control_offset: int,
        agent_id: str,
        topic: str,
        tags: Collection[str],
        job_id: str,
        earlier_agents: Collection[str] = (),
    ) -> tuple[Stop, ...]:
        """The stops that apply to an attempt that started at this ``control_offset``."""
        later_stops = [stop for stop in self.stops if stop.offset > control_offset]
        return tuple(
            stop for stop in later_stops if is_covered(stop.scope, agent_id, topic, tags, job_id, earlier_agents)
        )

    def find_revocation(
        self,
        control_offset: int,
        agent_id: str,
        topic: str,
        tags: Collection[str],
        job_id: str,
        earlier_agents: Collection[str] = (),
    ) -> Revocation | None:
        """The first revocation that makes a grant from this ``control_offset`` invalid, or None."""
        for revocation in self.revocations:
            if revocation.offset > control_offset and is_covered(
                revocation.scope, agent_id, topic, tags, job_id, earlier_agents
            ):
                return revocation
        return None

    def find_snapshot(self, digest: str, name: str) -> SnapshotEntry | None:
        """The published snapshot of this digest and name, or None."""
        snapshot = self.snapshots.get(digest)
        return snapshot if snapshot is not None and snapshot.name == name else self.snapshots.get(f"{digest} {name}")

    def find_part(self, digest: str) -> SnapshotEntry | None:
        """The published part of a policy that has this digest, or None."""
        return self.find_snapshot(digest, name_part(digest))

    def without_earlier_documents(self) -> ControlState:
        """Return the state without the documents of older entries in `snapshots`, to save memory.

        The newest entry and the parts just before it keep their documents, because they may be activated next.
        """
        entries = list(self.snapshots.items())
        recent = [(key, entry) for key, entry in entries[-_KEPT_ENTRIES:-1] if not entry.name.startswith(PART_PREFIX)]
        earlier = [*entries[:-_KEPT_ENTRIES], *recent]
        released = {key: msgspec.structs.replace(entry, documents=None) for key, entry in earlier if entry.documents}
        return msgspec.structs.replace(self, snapshots={**self.snapshots, **released}) if released else self

    def find_break_glass(
        self,
        at_ms: int,
        agent_id: str,
        topic: str,
        tags: Collection[str],
        job_id: str,
        action_tags: Collection[str] = (),
    ) -> BreakGlass | None:
        """The emergency access that lets a job run without approval, or None.

        ``tags`` are all risk tags of the job. A pause or a later revocation of any of them ends emergency access for
        the job. ``action_tags`` are only those that the active policy's `actions.yaml` gives the action. Emergency
        access for a tag uses only these, because an agent must not be able to choose what runs without approval.
        """
        job = (agent_id, topic, tags, job_id)
        if not self.break_glass_accesses or self.find_pause(*job) is not None:
            return None
        for access in self.break_glass_accesses:
            covered = at_ms < access.until_ms and is_covered(access.scope, agent_id, topic, action_tags, job_id)
            if covered and self.find_revocation(access.offset, *job) is None:
                return access
        return None
