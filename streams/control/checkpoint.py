"""Save the control state in a local checkpoint, so that a restart reads only the records that are new.

The checkpoint is a cache. Without it, the same state is folded from the beginning of the topics. A checkpoint is used
only if all of these hold:

- Its HMAC is right. The HMAC key comes from this host's Kafka password and enrolment key, so the right to write the run
  folder is not enough to forge a pause or a policy.
- It was made from the same inputs: version, tenant, trusted keys and topics. The HMAC covers these, too.
- Kafka still has the last record that the checkpoint applied from each topic. This rules out another log, and a log
  that was restored from an older backup.
- The policies that did not compile then still do not compile. The cause may have been a problem of this host, such as a
  missing package.

Restoring an old checkpoint does no harm, because all later records are read again.
"""

from __future__ import annotations

import hashlib
import hmac
import logging
import zlib
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import InvariantBroken, SluicegateError
from sluicegate.schemas.events import SnapshotPublished
from sluicegate.schemas.payload import join_framed
from sluicegate.schemas.snapshot_parts import compute_digest
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.log_format import get_format_stamp
from sluicegate.streams.contract.topics import COMMANDS, LOGINS, SNAPSHOTS
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.control.listener import CommandHistory, with_listener
from sluicegate.streams.control.members import is_revoked
from sluicegate.streams.control.state import ControlState, Snapshot, SnapshotEntry
from sluicegate.streams.control.terms import SnapshotTerms
from sluicegate.streams.kafka.client import Tail, fetch_records
from sluicegate.streams.keys.enrolment import MEMBER_KEY
from sluicegate.streams.keys.folder import load_trusted_operators, load_trusted_services, read_private, write_private
from sluicegate.streams.keys.logins import read_password

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

FOLDER: Final = "control"
_MAC_BYTES: Final = 32
Fingerprints = dict[str, tuple[int, bytes]]
"""The offset and the hash of one record of each topic."""


class _Checkpoint(msgspec.Struct, frozen=True):
    """The file after its HMAC. ``last_records`` has offset and hash of the last folded record of each topic.

    ``unusable`` has digest and name of each snapshot that did not compile.
    """

    state: ControlState
    last_records: Fingerprints
    unusable: set[tuple[str, str]]
    history: bytes
    last_records_crc: int


class CheckpointedFold:
    """The control fold of one Kafka login on this host, with its checkpoint in the run folder.

    Args:
        settings: The settings of this host.
        user: The Kafka login, without the tenant.
        codec: Decodes the records.
        get_terms: As in `ControlFold`.
        logins: Whether the state also says who has logged in at the OIDC provider.
        history: Receives each accepted command, and is saved with the state.

    Raises:
        BadInput: The password or the trusted keys cannot be read.
    """

    def __init__(
        self,
        settings: Settings,
        user: str,
        codec: Codec,
        get_terms: Callable[[Snapshot], SnapshotTerms | None] | None = None,
        *,
        logins: bool = False,
        history: CommandHistory | None = None,
    ) -> None:
        _ = settings.servers  # report a missing Kafka first: missing keys are only a consequence
        self._settings, self._user, self._codec, self._history = settings, user, codec, history
        self.topics = (SNAPSHOTS, COMMANDS, LOGINS) if logins else (SNAPSHOTS, COMMANDS)
        """The topics in dependency order: a record may refer to records of earlier topics."""
        operators = load_trusted_operators(settings)
        services = load_trusted_services(settings) if logins else {}
        desks = {key_id: key for key_id, key in services.items() if key_id.startswith("desk/")}
        self._get_terms = get_terms
        self._unusable: set[tuple[str, str]] = set()
        read_terms = None if get_terms is None else self._read_terms
        fold = ControlFold(codec, settings.tenant, operators, read_terms, desks, self._read_documents)
        self._load = fold.load
        self._last_read: dict[str, str] = {}
        self.fold = fold if history is None else with_listener(fold, codec, history.accept)
        parts = {"policy": get_terms is not None, "logins": logins, "history": history is not None}
        name = "+".join([user, *(part for part, is_kept in parts.items() if is_kept)])
        self.path = settings.run_dir / FOLDER / f"{settings.tenant}.{name}.checkpoint"
        trusted = {key_id: key.public for key_id, key in {**operators, **desks}.items()}
        # Builds between two releases have the same version, but may differ in the fields of the state.
        # The schema includes the docstrings of the state's classes, so editing one invalidates existing checkpoints.
        inputs = (get_format_stamp(), msgspec.json.schema(_Checkpoint), self.path.name, settings.registry_url, trusted)
        own_key = b"" if settings.enrolment is None else settings.enrolment.files.get(MEMBER_KEY, b"")
        self._key = hmac.digest(
            join_framed(read_password(settings, user).encode(), own_key),
            join_framed(b"sluicegate.control_checkpoint.v1", msgspec.json.encode(inputs, order="sorted")),
            "sha256",
        )

    def load(self) -> tuple[ControlState, dict[str, Record]]:
        """Return the saved state and the last record that it applied from each topic.

        If no checkpoint can be used, return the empty state and no records.
        """
        try:
            content = read_private(self.path, "the control log is read from its beginning")
            mac, body = content[:_MAC_BYTES], content[_MAC_BYTES:]
            if not hmac.compare_digest(mac, hmac.digest(self._key, body, "sha256")):
                raise InvariantBroken("it was not written by this version with these keys")
            saved = msgspec.msgpack.decode(body, type=_Checkpoint)
            positions = [(topic, 0, offset) for topic, (offset, _) in saved.last_records.items()]
            last = {record.topic: record for record in fetch_records(self._settings, self._user, positions).values()}
            if _fingerprints(last) != saved.last_records:
                raise InvariantBroken("it belongs to another log")
            if is_revoked(saved.state, self._settings.enrolment):
                raise InvariantBroken("this host was revoked")  # a process ends when it reads that record
            entries = [saved.state.find_snapshot(digest, name) for digest, name in saved.unusable]
            if any(entry is None or self._is_usable(saved.state, entry) for entry in entries):
                raise InvariantBroken("it refused a policy that can be used now")
            if self._history is not None:
                self._history.restore(saved.history)
        except (SluicegateError, msgspec.DecodeError) as error:
            if self.path.is_file():
                log.info("ignoring the checkpoint `%s`: %s", self.path, error)
            return ControlState(), {}
        return saved.state, last

    def save(self, state: ControlState, last: Mapping[str, Record]) -> ControlState:
        """Write the checkpoint, if the run folder can be written.

        Args:
            state: The state to save.
            last: The last record of each topic that was folded into it.

        Returns:
            The state to continue with: the same, without the documents of earlier snapshots.
        """
        state = state.without_earlier_documents()
        if state.unknown_at is not None:  # a restart must try that command again; the registry may have it by then
            return state
        history = b"" if self._history is None else self._history.dump()
        seen = _fingerprints(last)
        body = msgspec.msgpack.encode(_Checkpoint(state, seen, self._unusable, history, _compute_crc(seen)))
        try:
            write_private(self.path, hmac.digest(self._key, body, "sha256") + body)
        except OSError as error:
            log.info("cannot write `%s` (%s), so the next start reads more", self.path, error.strerror)
        return state

    def read_current(self, *, saves: bool = True) -> ControlState:
        """Return the current state, for a command that needs it only once. ``saves`` updates the checkpoint.

        Raises Unavailable if the log cannot be read to its end.
        """
        state, last = self.load()
        start_offsets = {(topic, 0): last[topic].offset + 1 if topic in last else 0 for topic in self.topics}
        with closing(Tail(self._settings, self._user, (), start=start_offsets, once=True)) as tail:
            # Fetched in this order, the end offsets cover every record that another one refers to.
            end_offsets = {(topic, 0): tail.fetch_offset_range(topic, 0)[1] for topic in reversed(self.topics)}
            records = list(tail.read_before(end_offsets))
        for record in sorted(records, key=lambda record: self.topics.index(record.topic)):
            state, last[record.topic] = self.fold(state, record), record
        return self.save(state, last) if records and saves else state

    def load_snapshot(self, state: ControlState, entry: SnapshotEntry) -> Snapshot:
        """A published snapshot with its documents and parts, which are read from Kafka if ``state`` has released them.

        Raises:
            Unavailable: Kafka does not answer.
            InvariantBroken: The snapshot is no longer in the log, or a part of it never was.
        """
        snapshot = self._load(state, entry)
        if snapshot is None:
            raise InvariantBroken(f"a part of policy `{entry.name}` is not in `{SNAPSHOTS}`; publish the policy again")
        return snapshot

    def _is_usable(self, state: ControlState, entry: SnapshotEntry) -> bool:
        return self._read_terms(self.load_snapshot(state, entry)) is not None

    def _read_documents(self, entries: Sequence[SnapshotEntry]) -> dict[str, str]:
        """Read the documents of snapshots or parts from Kafka, and return them by digest."""
        # A worker has no active policy, and would otherwise read the same rules again for every new agent.
        found = {entry.digest: self._last_read[entry.digest] for entry in entries if entry.digest in self._last_read}
        unread = [(SNAPSHOTS, 0, entry.offset) for entry in entries if entry.digest not in found]
        for record in fetch_records(self._settings, self._user, unread).values():
            event = self._codec.decode_or_none(record.value)
            if isinstance(event, SnapshotPublished):
                found[compute_digest(event.documents)] = event.documents
        for entry in entries:
            if entry.digest not in found:
                place = f"offset {entry.offset} of `{SNAPSHOTS}`"
                raise InvariantBroken(f"policy `{entry.name}` is no longer at {place}; run `sluicegate verify`")
        self._last_read = found
        return found

    def _read_terms(self, snapshot: Snapshot) -> SnapshotTerms | None:
        """Call ``get_terms``, and remember an unusable snapshot so that `load` can try it again."""
        terms = None if self._get_terms is None else self._get_terms(snapshot)
        if terms is None:
            self._unusable.add((snapshot.digest, snapshot.name))
        return terms


def compute_fingerprint(record: Record) -> tuple[int, bytes]:
    """Return the offset and the hash of a record. The hash covers its append time and its signature."""
    return record.offset, hashlib.sha256(msgspec.msgpack.encode(record)).digest()


def _fingerprints(records: Mapping[str, Record]) -> Fingerprints:
    return {topic: compute_fingerprint(record) for topic, record in records.items()}


class _LastRecords(msgspec.Struct):
    """The part of a `_Checkpoint` that other logins read. They cannot check its HMAC, so it has a checksum."""

    last_records: Fingerprints
    last_records_crc: int


def _compute_crc(fingerprints: Fingerprints) -> int:
    return zlib.crc32(msgspec.msgpack.encode(fingerprints))


def read_fingerprints(path: Path) -> Fingerprints:
    """Return the last records of any login's checkpoint; none if the file is damaged. They are not authenticated."""
    try:
        saved = msgspec.msgpack.decode(path.read_bytes()[_MAC_BYTES:], type=_LastRecords)
    except (OSError, ValueError, msgspec.DecodeError):
        return {}
    return saved.last_records if saved.last_records_crc == _compute_crc(saved.last_records) else {}
