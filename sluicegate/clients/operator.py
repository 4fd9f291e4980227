"""The client for operators: publish policy snapshots, send commands, and wait until every gate has confirmed them.

A command is only a record in Kafka until the gates have read it. To know that a pause is in force, listen for their
acknowledgements:

    with Operator(settings) as operator, listen_for_acks(settings) as acks:
        command_id = operator.command("pause", "agent:deployer", "it deploys the wrong version")
        result = acks.wait(command_id)
    print(result.acknowledged, result.missing)
"""

from __future__ import annotations

import re
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final, TypedDict, Unpack

import msgspec

from sluicegate.clients.signing import SigningClient
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Undecodable
from sluicegate.schemas.events import (
    Acknowledged,
    Command,
    CommandKind,
    MemberEnrolled,
    MemberRevoked,
    SnapshotPublished,
    TokenChanged,
)
from sluicegate.schemas.versions import MEMBER_ID_SUFFIX
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.topics import APPLICATIONS, COMMANDS, DECISIONS, SNAPSHOTS, to_kafka_name
from sluicegate.streams.control.checkpoint import CheckpointedFold
from sluicegate.streams.control.fold import AWAITING_SIGN_OFF
from sluicegate.streams.control.scopes import EVERYTHING
from sluicegate.streams.control.state import ControlState, Snapshot
from sluicegate.streams.control.terms import SnapshotTerms
from sluicegate.streams.kafka.client import RecordMetadata, Tail
from sluicegate.streams.keys.folder import load_operator_signer, load_person_signer
from sluicegate.streams.keys.identity import strip_member
from sluicegate.streams.keys.logins import AUDITOR_LOGIN, OPERATOR
from sluicegate.streams.log.reading import fetch_kafka_ids
from sluicegate.streams.process.deadline import Deadline

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

ACKNOWLEDGED_SEC_MAX: Final = 20.0
MEMBERS_REFRESH_SEC: Final = 1.0
_VERSION_SUFFIX: Final = re.compile(r"\.v\d+\.\d+$")
MEMBERS_SEC_MAX: Final = 10.0
POLL_SEC: Final = 0.1


class CommandResult(msgspec.Struct, frozen=True):
    """Which gate processes have confirmed a command. ``refused`` maps a process to its error code.

    ``awaiting`` means that the command still needs the approval of other people.
    """

    command_id: str
    members: list[str]
    acknowledged: list[str]
    refused: dict[str, str]
    waited_sec: float
    awaiting: bool = False

    @property
    def missing(self) -> list[str]:
        """Gate processes that have not answered."""
        answered = {*self.acknowledged, *self.refused}
        return [member for member in self.members if member not in answered]


def read_control_state(
    settings: Settings,
    user: str = AUDITOR_LOGIN,
    get_terms: Callable[[Snapshot], SnapshotTerms | None] | None = None,
    *,
    logins: bool = False,
) -> ControlState:
    """Read the current control state from the log; with ``get_terms`` it includes the active snapshot.

    Raises Unavailable if the log cannot be read to its end.
    """
    codec = Codec(get_registry(settings.registry_url))
    return CheckpointedFold(settings, user, codec, get_terms, logins=logins).read_current()


class CommandFields(TypedDict, total=False):
    """What `Operator.command` takes for some kinds of commands.

    Attributes:
        policy_snapshot: For `activate` and `sign_off`: the name of the snapshot.
        policy_digest: For `activate` and `sign_off`: the snapshot's SHA-256, in hex.
        settings: For `activate`: the settings that decisions depend on, as canonical JSON.
        previous: For `activate`: the snapshot that was active before.
        difference: For `activate`: what changes, in words.
        ref: For `sign_off`: the id of the command that is agreed to.
        until_ms: For `break_glass`: when emergency access ends, in milliseconds since the epoch.
        level: For `set_level`: the autonomy level.
        domain: For `set_level`: the domain of topics; None for all.
        epoch: For `epoch` and `reveal`: the number of the period of sampled audits.
        commitment: For `epoch`: the SHA-256 of the period's key, in hex.
        scale: For `epoch`: a factor for all sampling rates, as a decimal.
        revealed: For `reveal`: the period's key, in hex.
        logic_version: For `upgrade`: the version of the steps' logic from now on.
        detector_version: For `upgrade`: the oldest version of detectors that may still run.
    """

    policy_snapshot: str | None
    policy_digest: str | None
    settings: str
    previous: str | None
    difference: list[str]
    ref: str | None
    until_ms: int | None
    level: int | None
    domain: str | None
    epoch: int | None
    commitment: str | None
    scale: str | None
    revealed: str | None
    logic_version: int | None
    detector_version: int | None


class MemberFields(TypedDict, total=False):
    """What `Operator.change_member` takes: `reason` to revoke, the others to enrol.

    Attributes:
        role: `agent`, `worker`, `reviewer`, `operator`, or the name of a process.
        name: What operators call the member.
        subject: The agent, pool, person or operator that it acts for.
        public_key: Its Ed25519 public key, in base64.
        consent: For a reviewer: the signature of the person's own key over this key; else empty.
        reason: Why it is revoked.
    """

    role: str
    name: str
    subject: str
    public_key: str
    consent: bytes
    reason: str | None


class Operator(SigningClient):
    """Signs and sends commands. Use it in a `with` block.

    Its methods return when Kafka has stored a command. The gate obeys or refuses it afterwards.

    Args:
        settings: Where Kafka and the keys are.
        name: The operator who signs.
        person: A person who signs instead, for sign-offs and emergency access.
        user: The Kafka login.

    Raises:
        BadInput: This machine has no key for them.
        LoginRefused: Kafka refuses the login.
        Unavailable: Kafka does not answer.

    Example:
        ```python
        with Operator(Settings()) as operator:
            operator.command("pause", "topic:job.migrate.*", "the database is being restored")
        ```
    """

    def __init__(self, settings: Settings, name: str = OPERATOR, *, person: str = "", user: str = OPERATOR) -> None:
        signer = load_person_signer(settings, person) if person else load_operator_signer(settings, name)
        super().__init__(settings, user, signer)
        self._principal = strip_member(signer.key_id)

    def publish_snapshot(
        self, snapshot: Snapshot, git_commit: str | None, git_dirty: bool, *, state: ControlState | None = None
    ) -> RecordMetadata:
        """Publish a policy snapshot. It has no effect before `activate`.

        Args:
            snapshot: The policy files, with their name and hash.
            git_commit: The commit that they come from, if any.
            git_dirty: Whether they differ from that commit.
            state: The control state. With it, only those parts of a policy are written that the log does not have.

        Returns:
            Where Kafka has stored it.

        Raises:
            BadInput: This is an enrolled host.
            NotPermitted: Kafka does not let this login write.
            Unavailable: Kafka does not answer.
        """
        # Snapshots and enrolments are in two topics, so processes could disagree about which came first.
        self._settings.refuse_if_enrolled("publish policies")
        begins_log = state is not None and not state.snapshots
        kafka_id = fetch_kafka_ids(self._settings, self._user)[0] if begins_log else None
        for record in snapshot.list_records(state):
            event = SnapshotPublished(
                name=record.name,
                digest=record.digest,
                documents=record.documents,
                publisher=self._principal,
                git_commit=git_commit,
                git_dirty=git_dirty,
                kafka_id=kafka_id,
            )
            written = self._write(SNAPSHOTS, event.digest, event, f"snapshot-{uuid.uuid4().hex}")
        return written

    def activate(
        self,
        snapshot: Snapshot,
        reason: str | None = None,
        settings: StepSettings | None = None,
        *,
        previous: str | None = None,
        difference: Sequence[str] = (),
    ) -> str:
        """Activate a published snapshot.

        Args:
            snapshot: What was given to `publish_snapshot`.
            reason: Why; the log keeps it.
            settings: The settings that decisions depend on; by default taken from this client's `Settings`.
            previous: The name of the snapshot that was active before.
            difference: What changes in the policy, in words.

        Returns:
            The id of the command.

        Raises:
            NotPermitted: Kafka does not let this login write.
            Unavailable: Kafka does not answer.
        """
        encoded = msgspec.json.encode(settings or self._settings.step_settings(), order="sorted").decode()
        return self.command(
            "activate",
            EVERYTHING,
            reason,
            policy_snapshot=snapshot.name,
            policy_digest=snapshot.digest,
            settings=encoded,
            previous=previous,
            difference=list(difference),
        )

    def command(self, kind: CommandKind, scope: str, reason: str | None, **fields: Unpack[CommandFields]) -> str:
        """Send a command.

        Args:
            kind: What to do, such as `pause`, `resume` or `stop`.
            scope: To what: `everything`, `agent:ID`, `topic:PATTERN`, `tag:TAG` or `job:AGENT/ID`.
            reason: Why; the log keeps it.
            **fields: The other fields that this kind needs; see `CommandFields`.

        Returns:
            The id of the command.

        Raises:
            NotPermitted: Kafka does not let this login write.
            Unavailable: Kafka does not answer.
        """
        command_id = f"command-{uuid.uuid4().hex}"
        event = Command(command_id=command_id, kind=kind, scope=scope, reason=reason, by=self._principal, **fields)
        self._write(COMMANDS, scope, event, command_id)
        return command_id

    def set_token(
        self,
        agent_id: str,
        token_sha256: str | None,
        expires_at_ms: int | None = None,
        *,
        keeps_others: bool = False,
        revokes: str | None = None,
        user: str | None = None,
    ) -> str:
        """Give an agent a token for the agent API, or revoke tokens.

        Args:
            agent_id: The agent.
            token_sha256: The SHA-256 of the new token, in hex; None only revokes.
            expires_at_ms: When it stops working, in milliseconds since the epoch; None for never.
            keeps_others: Whether the agent's other tokens stay valid.
            revokes: With ``keeps_others``: the id of one token that ends, which is the first 12 digits of its hash.
            user: The end user for whom the new token is issued. With a user, other users' tokens always stay valid.

        Returns:
            The id of the command.

        Raises:
            NotPermitted: Kafka does not let this login write.
            Unavailable: Kafka does not answer.
        """
        command_id, scope = f"command-{uuid.uuid4().hex}", f"agent:{agent_id}"
        event = TokenChanged(
            command_id=command_id,
            scope=scope,
            token_sha256=token_sha256,
            by=self._principal,
            expires_at_ms=expires_at_ms,
            keeps_others=keeps_others,
            revokes=revokes,
            user=user,
        )
        self._write(COMMANDS, scope, event, command_id)
        return command_id

    def change_member(
        self, kind: type[MemberEnrolled | MemberRevoked], member_id: str, **fields: Unpack[MemberFields]
    ) -> str:
        """Enrol or revoke a member: a host with one role.

        Args:
            kind: `MemberEnrolled` or `MemberRevoked`.
            member_id: The id of the member.
            **fields: The other fields of that event; see `MemberFields`.

        Returns:
            The id of the command.

        Raises:
            NotPermitted: Kafka does not let this login write.
            Unavailable: Kafka does not answer.
        """
        command_id = f"command-{uuid.uuid4().hex}"
        values: dict[str, Any] = {"command_id": command_id, "member_id": member_id, "by": self._principal, **fields}
        event = kind(**values)
        self._write(COMMANDS, f"member:{member_id}", event, command_id)
        return command_id


class AckListener:
    """Waits for the gates' answers to a command. Create it before you send the command."""

    def __init__(self, settings: Settings, user: str = "") -> None:
        """``user`` is a Kafka login to use instead of the operator's and the auditor's logins."""
        self._settings, self._user = settings, user or OPERATOR
        self._codec = Codec(get_registry(settings.registry_url))
        self._tail = Tail(settings, user or AUDITOR_LOGIN, (DECISIONS,), start="end")

    def close(self) -> None:
        """Close the connection."""
        self._tail.close()

    def wait(self, command_id: str, timeout_sec: float = ACKNOWLEDGED_SEC_MAX) -> CommandResult:
        """Wait until every gate process has answered, at most ``timeout_sec``. Returns at once if none runs."""
        started_at = time.monotonic()
        acks: dict[str, Acknowledged] = {}
        members = list_group_members(self._settings, self._user)
        refreshed_at = started_at
        while True:
            now = time.monotonic()
            if now - refreshed_at > MEMBERS_REFRESH_SEC:
                members = list_group_members(self._settings, self._user)
                refreshed_at = now
            have_all_answered = set(members) <= acks.keys()
            if have_all_answered or now - started_at > timeout_sec:
                refused = {name: ack.code or "" for name, ack in acks.items() if not ack.accepted}
                accepted = sorted([name for name, ack in acks.items() if ack.accepted])
                awaiting = any(ack.accepted and ack.code == AWAITING_SIGN_OFF for ack in acks.values())
                return CommandResult(command_id, members, accepted, refused, round(now - started_at, 3), awaiting)
            for event in self._poll_acks():
                if event.command_id == command_id:
                    acks[event.instance.rpartition("/")[2]] = event

    def _poll_acks(self) -> Iterator[Acknowledged]:
        for record in self._tail.poll(POLL_SEC):
            if record.key.startswith(b"gate/"):
                try:
                    event = self._codec.decode(record.value)
                except Undecodable:
                    continue
                if isinstance(event, Acknowledged):
                    yield event


@contextmanager
def listen_for_acks(settings: Settings, user: str = "") -> Iterator[AckListener]:
    """Open an `AckListener` for the duration of a ``with`` block."""
    listener = AckListener(settings, user)
    try:
        yield listener
    finally:
        listener.close()


def list_group_members(settings: Settings, user: str = OPERATOR, *, application: str = "gate") -> list[str]:
    """List the running processes of the gate or another ``application``. Raises Unavailable if Kafka is down."""
    return sorted({_VERSION_SUFFIX.sub("", member) for member in _describe_group(settings, user, application)})


def list_other_builds(settings: Settings) -> list[str]:
    """List the running steps whose logic or detectors are not those of this build. Raises Unavailable."""
    return [
        f"{name}.{_VERSION_SUFFIX.sub('', member)}"
        for name, application in APPLICATIONS.items()
        if application.exactly_once
        for member in sorted(_describe_group(settings, OPERATOR, name))
        if not member.endswith(MEMBER_ID_SUFFIX)
    ]


def _describe_group(settings: Settings, user: str, application: str) -> list[str]:
    """Return the name of each running instance of an application. The name of a step's instance ends with its version.

    Kafka creates the group coordinator on first use, and moves it to another broker when its broker stops. Meanwhile
    Kafka returns an error, so the request is retried.
    """
    from confluent_kafka import KafkaError, KafkaException
    from confluent_kafka.admin import AdminClient

    from sluicegate.streams.kafka.client import translate_error
    from sluicegate.streams.kafka.connection import LOGGER
    from sluicegate.streams.kafka.group import describe_group
    from sluicegate.streams.keys.logins import build_kafka_config

    group = to_kafka_name(settings.tenant, application)
    client = AdminClient(build_kafka_config(settings, user), logger=LOGGER)
    retriable_codes = {
        KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
        KafkaError.COORDINATOR_NOT_AVAILABLE,
        KafkaError.NOT_COORDINATOR,
    }
    deadline = Deadline(MEMBERS_SEC_MAX)
    while True:
        try:
            members = describe_group(client, group, MEMBERS_SEC_MAX)
            break
        except KafkaException as error:
            if error.args[0].code() not in retriable_codes or deadline.has_passed:
                raise translate_error(error.args[0], user, f"describe the group `{group}`") from None
        time.sleep(POLL_SEC)
    return [(member.group_instance_id or member.client_id).removeprefix(f"{group}.") for member in members]
