"""Write the parts of an output that is too large for the log; see `grants/large_outputs.py`."""

from __future__ import annotations

import logging
import os
import threading
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TypeVar

import msgspec

from sluicegate.grants.outcomes import OUTPUT_BYTES_MAX, Finished, build_failure
from sluicegate.schemas.errors import InvariantBroken, SluicegateError, Unavailable, Unread
from sluicegate.schemas.events import StoredPart
from sluicegate.schemas.payload import SALT_BYTES
from sluicegate.schemas.sealing import Keyring
from sluicegate.streams.contract.topics import PARTS
from sluicegate.streams.control.checkpoint import CheckpointedFold
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.process.deadline import Deadline
from sluicegate.streams.process.readers import Readers

if TYPE_CHECKING:
    from sluicegate.grants.decision import WorkerControl
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.settings import Settings

RETRY_SEC_MAX: Final = 120.0
"""How long Kafka or the key service may be unavailable before the parts of an output are given up."""
RETRY_DELAY_SEC: Final = 1.0
_LOGGER: Final = logging.getLogger("sluicegate.worker")
T = TypeVar("T")


def _retry(work: Callable[[], T]) -> T:
    """Repeat ``work`` while it raises Unavailable, for at most `RETRY_SEC_MAX`."""
    deadline = Deadline(RETRY_SEC_MAX)
    while True:
        try:
            return work()
        except Unavailable:
            if deadline.has_passed:
                raise
        time.sleep(RETRY_DELAY_SEC)


class PartWriter:
    """Used by the threads of the jobs. Reader processes split and review the outputs, and agents take turns there."""

    def __init__(self, settings: Settings, user: str, keys: Keyring, codec: Codec) -> None:
        self._settings, self._user, self._keys, self._codec = settings, user, keys, codec
        self._lock = threading.Lock()
        self._publisher: Publisher | None = None
        self._policy: tuple[str, str] | None = None
        """The name and the documents of the policy that was used last."""
        self._readers = Readers()

    def store(self, control: WorkerControl, result: Finished) -> Finished:
        """Return a result whose content fits into the log. If a part cannot be written, the result lists it as lost.

        ``control`` is the control state with which the job was started.
        """
        if len(result.content) <= OUTPUT_BYTES_MAX:
            return result
        # Most workers never need a policy, and importing its code takes a second.
        from sluicegate.grants.large_outputs import split_output, split_unread
        from sluicegate.policies.snapshot.tasks import PolicyTask

        grant, salt = result.grant, os.urandom(SALT_BYTES)
        with self._lock:
            try:
                documents = _retry(lambda: self._load_policy(control, grant.policy_snapshot))
            except SluicegateError as error:
                return build_failure(grant, "OutputTooLarge", f"the worker cannot review it: {error}")
        task = PolicyTask(split_output, (result.content, salt, grant.topic, self._settings.tenant), documents)
        try:
            split = self._readers.submit(grant.agent_id, task).result().value  # the readers limit this wait
        except Unread:
            split = split_unread(result.content, salt)
        with self._lock:
            try:
                parts = _retry(lambda: self._write(result, split.parts))
            except SluicegateError as error:
                _LOGGER.warning("job %s: the large parts of its output are lost: %s", grant.job_id, error)
                parts = (StoredPart(part_id="", partition=0, offset=0),)
        return msgspec.structs.replace(result, content=split.content, api_review=split.review, parts=parts, salt=salt)

    def _load_policy(self, control: WorkerControl, name: str) -> str:
        """Return the documents of the policy that a grant names. A worker does not know which policy is active."""
        if self._policy is None or self._policy[0] != name:
            state = control if isinstance(control, ControlState) else ControlState()
            # A name has only a few digits of the digest. Taking the oldest means that no later policy can replace it.
            entry = next((entry for entry in state.snapshots.values() if entry.name == name), None)
            if entry is None:
                raise InvariantBroken(f"policy `{name}` was never published")
            snapshot = CheckpointedFold(self._settings, self._user, self._codec).load_snapshot(state, entry)
            self._policy = name, snapshot.rules_documents
        return self._policy[1]

    def _write(self, result: Finished, parts: dict[bytes, bytes]) -> tuple[StoredPart, ...]:
        from sluicegate.grants.large_outputs import PartKeys

        keys = PartKeys(self._keys, result.grant.payload.key_id)
        publisher = self._publisher = self._publisher or Publisher(self._settings, self._user)
        stored = []
        for label, content in parts.items():
            part_id = keys.name(label)
            for value in keys.encrypt(label, content):
                record = publisher.publish(PARTS, part_id.encode(), value, ())
                stored.append(StoredPart(part_id=part_id, partition=record.partition, offset=record.offset))
        return tuple(stored)
