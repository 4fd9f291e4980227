"""Everything that a step may read besides its input and its state: the policy, operators' commands, and keys.

A step reaches these through `ctx.control`:

    ctx.control.policy.get_action(intent.topic)          the active policy, compiled
    ctx.control.state.find_pause(...)                    the result of all control commands so far
    ctx.control.read_sealed(open_content, ctx, intent)   call a function that decrypts content

`verify` replays steps with a subclass of `Control`. Where an auditor cannot repeat something, for example because a key
was erased, the subclass takes the answer from the journal. This is why `read_sealed`, `is_within`, `can_write` and
`draw` are methods here, although some of them do very little.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable, Sequence
from datetime import tzinfo
from decimal import Decimal
from functools import cached_property, lru_cache, partial
from typing import Any, TypeVar, TypeVarTuple

from sluicegate.policies.documents.login import EVERYBODY
from sluicegate.policies.parsing.hours import Hours, find_time_zone
from sluicegate.policies.people.accounts import Account
from sluicegate.policies.people.terms import AUDITOR, LEAD, DeskTerms
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_published
from sluicegate.policies.snapshot.tasks import PolicyTask
from sluicegate.policies.trust.sampling import is_drawn
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.schemas.events import LoginAccepted
from sluicegate.schemas.ids import CALLED_RUN, ENGINE_AGENT, WORKFLOW
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.schemas.snapshot_parts import Parts
from sluicegate.schemas.versions import DETECTOR_VERSION
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.topics import GRANTS_PREFIX, INTENTS, LOGINS, RESOLUTIONS, STARTS, WORKFLOW_REPLIES
from sluicegate.streams.control.epochs import Epoch, compute_commitment
from sluicegate.streams.control.logins import Names, open_names
from sluicegate.streams.control.state import ControlState, Snapshot
from sluicegate.streams.control.terms import Person, SnapshotTerms
from sluicegate.streams.keys.identity import (
    MEMBER_SEPARATOR,
    Ed25519Verifier,
    HmacKey,
    Principal,
    Signer,
    Verifier,
    compute_keyed_hash,
    derive_agent_secret,
    parse_principal,
    parse_public_key,
)
from sluicegate.streams.keys.members import TICKETS, Member, find_signing_member, has_consent
from sluicegate.streams.keys.renewals import count_renewals, find_key

T = TypeVar("T")
Ts = TypeVarTuple("Ts")
COMPILE_CACHE_SIZE = 16
"""How many compiled snapshots are kept, so that a rollback needs no compiling."""


@lru_cache(maxsize=COMPILE_CACHE_SIZE)
def compile_snapshot(digest: str, documents: str, parts: Parts = ()) -> CompiledPolicy:
    """Compile a published policy. Raises PolicyFaults, and InvariantBroken if it does not match its digest."""
    policy = compile_published(documents, parts)
    if policy.snapshot_digest != digest:
        raise InvariantBroken(f"the content of snapshot `{digest}` does not match its digest; publish it again")
    return policy


def load_policy(snapshot: Snapshot) -> CompiledPolicy:
    """Return the compiled policy of a snapshot. Raises as `compile_snapshot`."""
    return compile_snapshot(snapshot.digest, snapshot.documents, snapshot.parts)


def load_snapshot_terms(snapshot: Snapshot) -> SnapshotTerms | None:
    """Return a snapshot's control settings, or None if it does not compile or does not match its digest.

    The activation of such a snapshot is refused. This never raises, because every process reads every snapshot.
    """
    return _load_terms(snapshot.digest, snapshot.documents, snapshot.parts)


@lru_cache(maxsize=COMPILE_CACHE_SIZE)
def _load_terms(digest: str, documents: str, parts: Parts) -> SnapshotTerms | None:
    try:
        policy = compile_snapshot(digest, documents, parts)
        persons = {
            f"person/{person.id}": Person(parse_public_key(person.public_key), frozenset(person.roles))
            for person in policy.reviewers.values()
            if person.public_key
        }
        sign_off, break_glass = policy.sign_off, policy.break_glass
        return SnapshotTerms(
            snapshot_name=policy.snapshot_name,
            sign_off_people=0 if sign_off is None else sign_off.people,
            sign_off_roles=() if sign_off is None else tuple(sign_off.roles),
            break_glass_role=None if break_glass is None else break_glass.role,
            break_glass_sec_max=0 if break_glass is None else int(break_glass.max_sec),
            persons=persons,
            leads=frozenset(key_id for key_id, person in persons.items() if person.roles & {LEAD, AUDITOR} == {LEAD}),
            find_owner=partial(_find_owner, policy),
        )
    except Exception:  # noqa: BLE001  # whatever is wrong, the snapshot cannot be used
        return None


def _find_owner(policy: CompiledPolicy, agent_id: str) -> str | None:
    agent = policy.get_agent(agent_id)
    return None if agent is None else agent.owner


class Control:
    """A step's read-only view of the control state, the active policy and the keys.

    A new `Control` is built whenever the control state changes. It has no clock; the engine makes sure that it is
    fresh.

    Args:
        state: The result of all control commands so far.
        tenant: The tenant's name.
        master: The master key from which agents' keys derive, or None if this service does not hold it.
        trusted: The public keys of operators, monitors and services, by key id.
        signer: This service's signing key.
        keys: The keyring for envelopes.
        epoch_keys: Returns the secret key of a sampling epoch by its number.
        names_key: The key for the names in logins.
        former_masters: The agents' master keys from before each renewal, oldest first.
        is_writable: Answers `can_write`. Without it, every topic counts as writable.
    """

    detector_version = DETECTOR_VERSION
    """What a step records as the version of its findings."""
    reader: Callable[[Callable[[], Any], Callable[[], PolicyTask[Any]]], Any] | None = None
    """Carries out `read_within_budget` in a service. Without it, all content is read at once and in this process."""
    find_withdrawal: Callable[[str], bool] | None = None
    """Carries out `has_waiting_withdrawal` in a service."""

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
        former_masters: Sequence[bytes] = (),
        is_writable: Callable[[str, int], bool] | None = None,
    ) -> None:
        self.state = state
        self.tenant = tenant
        self.signer = signer
        """Signs grants, resolutions, logins or the reports of runs; output review has none."""
        self.keys: Keyring = NoKeyring() if keys is None else keys
        """Encrypts and decrypts envelopes. Raises KeyErased for an erased key."""
        self.names_key = names_key
        """Decrypts the names in logins. Without it, people are known by their ids only."""
        self._desk_by_logins: dict[bytes, DeskTerms] = {}
        self._epoch_keys = epoch_keys
        self._epoch_key_cache: dict[int, bytes | None] = {}
        self._masters = () if master is None else (*former_masters, master)
        self._trusted = trusted
        self._is_writable = is_writable
        self._verifiers: dict[tuple[str, int], Verifier] = {}
        self._policy = None if state.active is None else load_policy(state.active)

    @property
    def offset(self) -> int:
        """The control offset, which every decision names."""
        return self.state.offset

    @property
    def settings(self) -> StepSettings:
        return self.state.settings

    @property
    def is_ready(self) -> bool:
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
        """Return a copy that knows the logins in the desk's state. ``read_logins`` is called only for a new digest."""
        if digest not in self._desk_by_logins:
            self._desk_by_logins.clear()
            self._desk_by_logins[digest] = self._desk_terms(read_logins())
        control = copy.copy(self)
        control.desk = self._desk_by_logins[digest]
        return control

    def _desk_terms(self, logins: Iterable[LoginAccepted]) -> DeskTerms:
        """Build the desk's terms with these logins.

        Logins from a web UI that is revoked or not in the policy are ignored.
        """
        accounts = []
        for login in sorted(logins, key=lambda login: login.subject):
            web_host = self.state.members.get(login.member_id)
            if not web_host or not web_host.is_valid_at(None):
                continue
            if not self.policy.can_report_logins(login.member_id, web_host.name, login.issuer):
                continue
            names = open_names(self.names_key, login.names) or Names()
            account = Account(
                subject=login.subject,
                groups=login.groups,
                web_public_key=web_host.public_key,
                name=names.name,
                aliases=names.aliases,
                at_ms=login.valid_from_ms,
            )
            accounts.append(account)
        return self.policy.desk.with_logins(accounts) if accounts else self.policy.desk

    def get_agent_owner(self, agent_id: str) -> str | None:
        """Return the person who owns an agent; None if the policy does not list the agent."""
        return _find_owner(self.policy, agent_id)

    def may_report_incidents(self, signer: Principal | None) -> bool:
        """Return whether a verified signer is an operator, a monitor, or a lead of the active policy."""
        if signer is None or signer.kind != "person":
            return signer is not None and signer.kind in ("operator", "monitor")
        terms = None if self.state.active is None else load_snapshot_terms(self.state.active)
        return terms is not None and signer.key_id in terms.leads

    def get_agent_version(self, agent_id: str) -> str:
        """Return the version of an agent; empty if the policy does not list the agent."""
        agent = self.policy.get_agent(agent_id)
        return "" if agent is None else agent.version

    def may_hold_seeds(self, agent_id: str) -> bool:
        """Return whether the key service may give an agent the seeds of its job keys."""
        agent = self.policy.get_agent(agent_id) if self.is_ready else None
        return agent is not None and agent.key_seeds

    def read_sealed(self, function: Callable[[*Ts], T], *args: *Ts) -> T:
        """Call a function that reads sealed content. Steps must make all such calls through this method.

        This lets `verify` substitute results from the journal when a key is erased, without the step knowing.
        """
        return function(*args)

    def read_within_budget(self, inline: Callable[[], T], describe: Callable[[], PolicyTask[T]]) -> T:
        """Return the result of ``inline``, which reads untrusted content and may be expensive.

        ``describe`` returns an equivalent task, in case another process must do the reading (`processors/isolation`).
        Raises Unread if that fails. The step must then record the failure, so that `verify` can repeat it.
        """
        result: T = inline() if self.reader is None else self.reader(inline, describe)
        return result

    def has_waiting_withdrawal(self, job_id: str) -> bool:
        """Return whether a withdrawal of this job has arrived, but waits behind content that another process reads.

        Its signature is not checked yet, so the step may only delay the job. It must record that it has done so.
        """
        return self.find_withdrawal is not None and self.find_withdrawal(job_id)

    def build_task(self, function: Callable[..., T], *args: Any) -> PolicyTask[T]:
        """Return the task of calling a function with the active policy and these further arguments."""
        assert self.state.active is not None
        return PolicyTask(function, args, self.state.active.documents, self.state.active.parts)

    def is_within(self, name: str, hours: Hours, at_ms: int) -> bool | None:
        """Return the fact ``name`` of the policy's `between`: whether a time lies within these hours.

        The answer depends on the machine's time zone data, so `verify` may take it from the journal instead.
        """
        return hours.contains(at_ms)

    def find_zone(self, name: str) -> tzinfo | None:
        """Return a time zone; None if this machine does not know it. `verify` allows for other time zone data."""
        return find_time_zone(name)

    def can_write(self, topic: str, size_bytes: int) -> bool:
        """Return whether Kafka accepts a record of this size on a pool's topic, given without the tenant's prefix.

        If the answer is False, the step must journal a `Closed` event by `BY_KAFKA`. `verify` cannot ask Kafka about
        the past, so it infers the answer from that event.
        """
        return self._is_writable is None or self._is_writable(topic, size_bytes)

    def epoch_key(self, epoch: Epoch) -> bytes | None:
        """Return the key of an audit sampling epoch, or None if no key that matches its commitment is available."""
        if epoch.number not in self._epoch_key_cache:
            key = None if self._epoch_keys is None else self._epoch_keys(epoch.number)
            matches_commitment = key is not None and compute_commitment(key) == epoch.commitment
            self._epoch_key_cache[epoch.number] = key if matches_commitment else None
        return self._epoch_key_cache[epoch.number]

    def draw(self, kind: str, name: str, probability: Decimal) -> tuple[int, Decimal, bool]:
        """Make a sampling draw and return (epoch number, effective probability, whether it is selected).

        A sample must not be predictable. So if there is no usable epoch key, everything is selected, and the epoch
        number is 0.
        """
        epoch = self.state.epoch
        key = None if epoch is None else self.epoch_key(epoch)
        if epoch is None or key is None:
            return 0, Decimal(1), True
        return epoch.number, probability, is_drawn(key, kind, name, probability)

    def agent_key(self, agent_id: str) -> HmacKey:
        """Return an agent's signing key; the workflow engine signs as its workflows. Raises InvariantBroken."""
        master = self._get_master(len(self.state.renewals_ms))
        return HmacKey(f"agent/{agent_id}", derive_agent_secret(master, agent_id))

    def keyed_hash(self, text: str) -> str:
        """Return a hash that needs the master key, so that readers of the log cannot guess what was hashed.

        It always uses the first master key, even after a renewal. Otherwise the stored hashes would stop matching, and
        the gate would forget which actions were done or denied before.
        """
        return compute_keyed_hash(self.hash_key, text)

    @property
    def hash_key(self) -> bytes:
        """The key of `keyed_hash`. Raises InvariantBroken."""
        return self._get_master(0)

    def _get_master(self, renewals: int) -> bytes:
        if renewals >= len(self._masters):
            raise InvariantBroken("the agents' master key is missing; start this process where the gate's keys are")
        return self._masters[renewals]

    def get_signer(self, topic: str, key: str) -> Signer | None:
        """Return the signer for an output record, or None if records of its kind are not signed."""
        if topic == INTENTS:
            return self.agent_key(key)
        if topic == WORKFLOW_REPLIES and key.startswith(CALLED_RUN) and self._masters:  # the gate's grant of a run
            return self.agent_key(ENGINE_AGENT)
        # The desk signs resolutions, because they let jobs run.
        return self.signer if topic in (RESOLUTIONS, LOGINS, STARTS) or topic.startswith(GRANTS_PREFIX) else None

    def get_verifier(self, key_id: str, at_ms: int | None = None) -> Verifier | None:
        """Return the verifier of a key id, or None if nobody may sign under it.

        ``at_ms`` is the append time of the signed record: what a member wrote before its revocation still counts.
        """
        if MEMBER_SEPARATOR in key_id:
            member = find_signing_member(self.state.members, key_id, at_ms)
            return parse_public_key(member.public_key) if member and self._can_sign_for(member, key_id) else None
        renewals = count_renewals(self.state.renewals_ms, key_id, at_ms)
        verifier = self._verifiers.get((key_id, renewals))
        if verifier is None:
            verifier = self._find_verifier(key_id, renewals)
            # The writer of a record chooses its key id and could fill the cache with invented ids. So unknown ids are
            # not cached. Neither are workflows, because any workflow name has a key.
            if verifier is not None and not key_id.startswith(f"agent/{WORKFLOW}"):
                self._verifiers[key_id, renewals] = verifier
        return verifier

    def _can_sign_for(self, member: Member, key_id: str) -> bool:
        """Return whether the policy lets a member (an enrolled host) sign for the principal in ``key_id``."""
        kind, name = parse_principal(key_id)
        if kind == "person" and member.role == "web":
            member_id = key_id.partition(MEMBER_SEPARATOR)[2]
            return self.is_ready and self.desk.can_web_sign_for(self.policy.get_web_entry(member_id, member.name), name)
        if kind == "person" and member.role == TICKETS:
            if not self.is_ready or self.desk.get_person(name) is None:
                return False
            people = self.policy.get_ticket_entry(key_id.partition(MEMBER_SEPARATOR)[2], member.name).people
            return people == EVERYBODY or name in people
        if kind in ("person", "model"):
            own_key = self.get_verifier(f"{kind}/{name}")
            return isinstance(own_key, Ed25519Verifier) and has_consent(member, self.tenant, own_key)
        if kind == "agent":
            is_listed = self.is_ready and self.policy.get_agent(name) is not None
            return is_listed and (member.role != "api" or name in self._api_agents)
        return True

    @cached_property
    def _api_agents(self) -> frozenset[str]:
        """The agents that can call the agent API: those with a token, or with a subject at the provider."""
        return frozenset((*self.state.tokens.values(), *self.policy.agents_by_subject.values()))

    def _find_verifier(self, key_id: str, renewals: int) -> Verifier | None:
        """Look up a principal's own key: in the policy for agents and people, otherwise among the trusted keys."""
        kind, _, name = key_id.partition("/")
        if kind not in ("agent", "person", "model"):
            return find_key(self._trusted, key_id, renewals)
        if not self.is_ready:
            return None
        if kind != "agent":
            reviewer = self.policy.get_reviewer(name) if kind == "person" else self.policy.desk.models.get(name)
            return None if reviewer is None or not reviewer.public_key else parse_public_key(reviewer.public_key)
        agent = self.policy.get_agent(name)
        if agent is None:
            return None
        if agent.key.kind == "ed25519":
            return parse_public_key(agent.key.public_key) if agent.key.public_key else None
        # The desk and `outputs` do not have the master key. So they cannot verify an agent's derived key.
        return HmacKey(key_id, derive_agent_secret(self._get_master(renewals), name)) if self._masters else None
