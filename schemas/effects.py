"""The effects that the gate has found in a call's arguments, such as the deletion of a file.

An approval request carries a list of effects for the reviewer. The list quotes the payload, so it is encrypted too.
"""

from __future__ import annotations

import msgspec

from sluicegate.schemas.records import ScopeKind


class Effect(msgspec.Struct, frozen=True, omit_defaults=True):
    """One thing that a call would do, or one of its targets that nobody named.

    ``kind`` is a key of `sluicegate.policies.calls.effects.KINDS`. ``subject`` is what the effect concerns, such as a
    file's path, and is text from the agent. ``argument`` is the payload path of the text in which the effect was found,
    and ``start`` and ``end`` mark the characters in that text. If a permit can name the subject, ``scope`` is the
    subject's normal form and ``scope_kind`` is its type.
    """

    kind: str
    subject: str = ""
    argument: str = ""
    start: int = 0
    end: int = 0
    scope_kind: ScopeKind | None = None
    scope: str = ""
