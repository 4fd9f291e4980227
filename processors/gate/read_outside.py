"""Read a job's content within a budget, or else in another process, and assume the worst if that fails too. Pure."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from functools import partial
from typing import Final

from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.snapshot.subject import extract_declared_facts
from sluicegate.policies.snapshot.tasks import PolicyTask
from sluicegate.processors.gate.facts import TOO_MANY_MARKS, ReadingHistory, get_history, to_recorded_facts
from sluicegate.processors.gate.read import (
    ERASED,
    Content,
    Unreadable,
    get_key_id,
    hash_call,
    read_content,
)
from sluicegate.processors.gate.state import GateContext
from sluicegate.schemas.errors import KeyErased, Unread
from sluicegate.schemas.events import EditedPayload, Fact, Intent, Reading
from sluicegate.schemas.sealing import LeafKeyring, NoKeyring
from sluicegate.streams.keys.identity import compute_keyed_hash

UNCHECKED_SCHEMA: Final = "the payload could not be read"


class _CopiedHistory(ReadingHistory, frozen=True):
    mark_contexts: set[int]
    file_marks: list[int]

    def get_mark_contexts(self) -> Collection[int]:
        return self.mark_contexts

    def list_file_marks(self, intent: Intent) -> list[int]:
        return self.file_marks


@dataclass(repr=False)
class _JobKey(LeafKeyring):
    """A keyring with the only key that a reading uses."""

    key: bytes

    def leaf(self, key_id: str) -> bytes:
        return self.key


def read_within_budget(ctx: GateContext, content: Content) -> Reading | Unreadable:
    """As `read_content`, for the agent of ``ctx``. If the content cannot be read, the result has `is_unread`."""
    control = ctx.control
    inline = partial(control.read_sealed, read_content, get_history(ctx), control.keys, content)
    try:
        reading = control.read_within_budget(inline, partial(_describe_reading, ctx, content))
    except KeyErased:
        return ERASED
    except Unread:
        reading = _assume_worst(control.policy, content, control.read_sealed(read_numbers, control.policy, content))
    if isinstance(reading, Reading):  # also if it is unread, so that padding a call does not get around its denial
        reading.call_hash = control.read_sealed(hash_call, ctx, content)
    return reading


def _describe_reading(ctx: GateContext, content: Content) -> PolicyTask[Reading | Unreadable]:
    control, history, key_id = ctx.control, get_history(ctx), get_key_id(content.intent)
    keys = control.hash_key, control.keys.leaf(key_id) if key_id else None
    marks = {*history.get_mark_contexts()}, history.list_file_marks(content.intent)
    return control.build_task(_read_copy, content, *keys, *marks)


def _read_copy(
    policy: CompiledPolicy,
    content: Content,
    hash_key: bytes,
    job_key: bytes | None,
    mark_contexts: set[int],
    file_marks: list[int],
) -> Reading | Unreadable:
    history = _CopiedHistory(policy, partial(compute_keyed_hash, hash_key), mark_contexts, file_marks)
    return read_content(history, NoKeyring() if job_key is None else _JobKey(job_key), content)


def read_numbers(policy: CompiledPolicy, content: Content) -> list[Fact]:
    """Return a job's declared facts. They are cheap to read, and an unread job must still count in its agent's sums."""
    action = policy.get_action(content.intent.topic)
    return to_recorded_facts(extract_declared_facts(action, content.payload, content.looked_up), action)


def _assume_worst(policy: CompiledPolicy, content: Content, numbers: list[Fact]) -> Reading:
    """Return the reading of unread content. An agent must gain nothing by making its content hard to read."""
    intent = content.intent
    action = policy.get_action(intent.topic)
    conditions = {condition.name: None for condition in policy.get_conditions(intent.topic)}
    return Reading(
        facts=[*numbers, *to_recorded_facts(conditions, action)],
        tags=sorted(policy.list_derivable_tags(intent.topic)),
        schema_violation=None if action.payload_schema is None else UNCHECKED_SCHEMA,
        file_marks=[TOO_MANY_MARKS] if intent.correlation_id and action.effects else [],
        is_unread=True,
        edited=EditedPayload(payload=intent.payload, job_hash=intent.job_hash) if content.is_edited else None,
    )
