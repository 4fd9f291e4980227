"""What a step knows besides its input and state: folded commands, the compiled active policy, and keys."""

from __future__ import annotations

import copy
import json
from collections.abc import Callable, Iterable
from decimal import Decimal
from functools import cached_property, lru_cache
from typing import TypeVar, TypeVarTuple

from sluicegate.policies.people.accounts import Account
from sluicegate.policies.people.terms import DeskTerms
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import parse_documents
from sluicegate.policies.trust.sampling import drawn
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.schemas.events import LoginAccepted
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.control.epochs import Epoch, commitment_of
from sluicegate.streams.control.logins import Names, open_names
from sluicegate.streams.control.state import LOGINS, ControlState, Snapshot
from sluicegate.streams.control.terms import Person, SnapshotTerms
from sluicegate.streams.keys.identity import (
    MEMBER_MARK,
    Ed25519Verifier,
    HmacKey,
    Signer,
    Verifier,
    agent_secret,
    keyed_hash,
    principal_of,
    public_key,
)
from sluicegate.streams.keys.members import Member, has_consent, signing_member

T = TypeVar("T")
Ts = TypeVarTuple("Ts")
GRANTS = "job.grants."
"""Topics of grants. The gate signs them, because workers check its signature."""
RESOLUTIONS = "approval.resolutions"
"""The desk signs them, because they let jobs run."""
INTENTS = "job.intents"
COMPILED_MAX = 16
"""How many compiled snapshots are kept, so that a rollback needs no compiling."""


@lru_cache(maxsize=COMPILED_MAX)
def _compiled(digest: str, documents: str) -> CompiledPolicy:
    bundle = parse_documents(json.loads(documents))
    if bundle.snapshot_digest != digest:
        raise InvariantBroken(f"the content of snapshot `{digest}` does not match its digest; publish it again")
    return compile_bundle(bundle)


def snapshot_terms(snapshot: Snapshot) -> SnapshotTerms | None:
    """What a snapshot says about control; None if it does not compile or does not match its digest.

    The activation of such a snapshot is refused. Every process folds what a publisher wrote, so this never raises.
    """
    return _terms(snapshot.digest, snapshot.documents)


@lru_cache(maxsize=COMPILED_MAX)
def _terms(digest: str, documents: str) -> SnapshotTerms | None:
    try:
        policy = _compiled(digest, documents)
        persons = {
            f"person/{person.id}": Person(public_key(person.public_key), frozenset(person.roles))
            for person in policy.reviewers.values()
            if person.public_key
        }
        sign_off, glass = policy.sign_off, policy.break_glass
        return SnapshotTerms(
            snapshot_name=policy.snapshot_name,
            sign_off_people=0 if sign_off is None else sign_off.people,
            sign_off_roles=() if sign_off is None else tuple(sign_off.roles),
            break_glass_role=None if glass is None else glass.role,
            break_glass_sec_max=0 if glass is None else int(glass.max_sec),
            persons=persons,
        )
    except Exception:  # noqa: BLE001  # whatever is wrong, the snapshot cannot be used
        return None


class Control:
    """Everything a step may know besides input and state. Read-only; a new one is made for each command.

    It has no clock: the engine makes sure that it is fresh.
    """

    def __init__(
        self,
        state: ControlState,
        tenant: str,
        master: bytes | None,
        trusted: dict[str, Ed25519Verifier],
        signer: Signer | None = None,
        keys: Keyring | None = None,
        epoch_keys: Callable[[int], bytes | None] | None = None,
        *,
        names_key: bytes | None = None,
    ) -> None:
        self.state = state
        self.tenant = tenant
        self.signer = signer
        """Signs grants, resolutions or logins; only gate and desk have one."""
        self.keys: Keyring = NoKeyring() if keys is None else keys
        """Opens and seals envelopes. Raises KeyErased for an erased key."""
        self.names_key = names_key
        """Opens the names in logins. Without it, people are known by their ids only."""
        self._desk_by_logins: dict[bytes, DeskTerms] = {}
        self._epoch_keys = epoch_keys
        self._epochs: dict[int, bytes | None] = {}
        self._master = master
        self._trusted = trusted
        self._keys: dict[str, Verifier] = {}
        self._policy = None if state.active is None else _compiled(state.active.digest, state.active.documents)

    @property
    def offset(self) -> int:
        """The control offset, which every decision names."""
        return self.state.offset

    @property
    def settings(self) -> StepSettings:
        return self.state.settings

    @property
    def ready(self) -> bool:
        """Whether a policy is active. Nothing is judged before that."""
        return self._policy is not None

    @property
    def policy(self) -> CompiledPolicy:
        """The compiled active policy. Raises InvariantBroken if there is none."""
        if self._policy is None:
            raise InvariantBroken("no policy is active; publish one with `sluicegate policy publish`")
        return self._policy

    @cached_property
    def desk(self) -> DeskTerms:
        """Who may decide: the people of the policy, and those who have logged in at its provider."""
        return self._desk_terms(self.state.logins.values())

    def with_logins(self, digest: bytes, read_logins: Callable[[], Iterable[LoginAccepted]]) -> Control:
        """This control with the logins of the desk's own state. They are read only if their ``digest`` is new."""
        if digest not in self._desk_by_logins:
            self._desk_by_logins.clear()
            self._desk_by_logins[digest] = self._desk_terms(read_logins())
        control = copy.copy(self)
        control.desk = self._desk_by_logins[digest]
        return control

    def _desk_terms(self, logins: Iterable[LoginAccepted]) -> DeskTerms:
        """What a page has reported stops counting when it is revoked, or taken out of the policy."""
        accounts = []
        for login in sorted(logins, key=lambda login: login.subject):
            page = self.state.members.get(login.member_id)
            if page and page.counts(None) and self.policy.reports_logins(login.member_id, page.name, login.issuer):
                names = open_names(self.names_key, login.names) or Names()
                account = Account(
                    subject=login.subject,
                    groups=login.groups,
                    page_key=page.public_key,
                    name=names.name,
                    aliases=names.aliases,
                    at_ms=login.valid_from_ms,
                )
                accounts.append(account)
        return self.policy.desk.after(accounts) if accounts else self.policy.desk

    def owner(self, agent_id: str) -> str | None:
        """The person who owns an agent; None if the policy does not list the agent."""
        agent = self.policy.agent(agent_id)
        return None if agent is None else agent.owner

    def version(self, agent_id: str) -> str:
        """The version of an agent; empty if the policy does not list the agent."""
        agent = self.policy.agent(agent_id)
        return "" if agent is None else agent.version

    def read(self, function: Callable[[*Ts], T], *args: *Ts) -> T:
        """Call a function that reads sealed content. Steps call such functions only through here.

        So `verify` can answer from the journal where the key is erased, and no step needs to know of it.
        """
        return function(*args)

    def epoch_key(self, epoch: Epoch) -> bytes | None:
        """The key of an epoch of sampled audits; None if the key that was committed to is not known here."""
        if epoch.number not in self._epochs:
            key = None if self._epoch_keys is None else self._epoch_keys(epoch.number)
            self._epochs[epoch.number] = key if key is not None and commitment_of(key) == epoch.commitment else None
        return self._epochs[epoch.number]

    def draw(self, kind: str, name: str, probability: Decimal) -> tuple[int, Decimal, bool]:
        """The epoch of a draw, the probability it had in the end, and whether it is taken.

        Without a usable key everything is taken, under epoch 0: a sample that can be foreseen is no sample.
        """
        epoch = self.state.epoch
        key = None if epoch is None else self.epoch_key(epoch)
        if epoch is None or key is None:
            return 0, Decimal(1), True
        return epoch.number, probability, drawn(key, kind, name, probability)

    def agent_key(self, agent_id: str) -> HmacKey:
        """The key that an agent signs with; the workflow engine signs as its workflows. Raises InvariantBroken."""
        if self._master is None:
            raise InvariantBroken("the agents' master key is missing; start this process where the gate's keys are")
        return HmacKey(f"agent/{agent_id}", agent_secret(self._master, agent_id))

    def keyed_hash(self, text: str) -> str:
        """A hash that only the gate can compute, so nobody can guess from the log what was hashed."""
        if self._master is None:
            raise InvariantBroken("the agents' master key is missing; start this process where the gate's keys are")
        return keyed_hash(self._master, text)

    def signer_of(self, topic: str, key: str) -> Signer | None:
        """The signer of a record that a step writes: of a grant, resolution, login or workflow's intent."""
        if topic == INTENTS:
            return self.agent_key(key)
        return self.signer if topic in (RESOLUTIONS, LOGINS) or topic.startswith(GRANTS) else None

    def key(self, key_id: str, at_ms: int | None = None) -> Verifier | None:
        """The verifier of a key id, or None if nobody may sign under it.

        ``at_ms`` is the append time of the signed record: what a member wrote before its revocation still counts.
        """
        if MEMBER_MARK in key_id:
            member = signing_member(self.state.members, key_id, at_ms)
            return public_key(member.public_key) if member and self._allows(member, key_id) else None
        known = self._keys.get(key_id)
        if known is None:
            known = self._find(key_id)
            # The writer of a record chooses its key id, so unknown ids are not cached, nor are workflows: every
            # workflow name has a key.
            if known is not None and not key_id.startswith(f"agent/{WORKFLOW}"):
                self._keys[key_id] = known
        return known

    def _allows(self, member: Member, key_id: str) -> bool:
        """Whether the policy lets a member sign for a principal that its role allows."""
        kind, name = principal_of(key_id)
        if kind == "person" and member.role == "web":
            member_id = key_id.partition(MEMBER_MARK)[2]
            return self.ready and self.desk.page_signs_for(self.policy.page(member_id, member.name), name)
        if kind == "person":
            own = self.key(f"person/{name}")
            return isinstance(own, Ed25519Verifier) and has_consent(member, self.tenant, own)
        if kind == "agent":
            known = self.ready and self.policy.agent(name) is not None
            return known and (member.role != "door" or name in self.state.tokens.values())
        return True

    def _find(self, key_id: str) -> Verifier | None:
        kind, _, name = key_id.partition("/")
        if kind not in ("agent", "person"):
            return self._trusted.get(key_id)
        if not self.ready:
            return None
        if kind == "person":
            reviewer = self.policy.reviewer(name)
            return None if reviewer is None or not reviewer.public_key else public_key(reviewer.public_key)
        agent = self.policy.agent(name) if kind == "agent" else None
        if agent is None:
            return None
        if agent.key.kind == "ed25519":
            return public_key(agent.key.public_key) if agent.key.public_key else None
        return None if self._master is None else HmacKey(key_id, agent_secret(self._master, name))
