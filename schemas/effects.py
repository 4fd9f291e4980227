"""What the gate has read in a call's arguments. An approval request has these, encrypted like the payload."""

from __future__ import annotations

import msgspec

from sluicegate.schemas.records import ScopeKind


class Effect(msgspec.Struct, frozen=True, omit_defaults=True):
    """One thing that a call would do, or one of its targets that nobody named.

    ``kind`` is a key of `sluicegate.policies.calls.effects.KINDS`. ``subject`` is what it concerns, such as a path; the
    agent wrote it. ``argument`` is the path in the payload, and ``start`` and ``end`` mark characters of its text.
    ``scope`` is its subject in a normal form, if a permit can name it, and ``scope_kind`` what that is.
    """

    kind: str
    subject: str = ""
    argument: str = ""
    start: int = 0
    end: int = 0
    scope_kind: ScopeKind | None = None
    scope: str = ""
