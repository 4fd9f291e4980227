"""The effects that the gate has found in a call's arguments, such as the deletion of a file.

An approval request carries a list of effects for the reviewer. The list quotes the payload, so it is encrypted too.
"""

from __future__ import annotations

from typing import Literal

import msgspec

ScopeKind = Literal["target", "program", "command", "folder", "path"]
"""What a permit can name in an effect. A `program` has a subcommand and any arguments, a `command` exactly these."""
ScopeNames = tuple[tuple[str, str], ...]
"""The kind and subject of each thing that a conversation's approvals must cover, such as `("host", "a.example")`."""
FileUse = Literal["", "create", "edit", "move", "delete", "run", "program", "tag", "push", "publish"]


class Effect(msgspec.Struct, frozen=True, omit_defaults=True):
    """One thing that a call would do, or one of its targets that nobody named.

    ``kind`` is a key of `sluicegate.policies.calls.effects.KINDS`. ``subject`` is what the effect concerns, such as a
    file's path, and is text from the agent. ``argument`` is the payload path of the text in which the effect was found,
    and ``start`` and ``end`` mark the characters in that text. If a permit can name the subject, ``scope`` is the
    subject's normal form and ``scope_kind`` is its type.

    The remaining fields are for the gate, and reviewers do not get them. A permit for one conversation covers the
    effect if it names all ``conversation_scopes``. ``file`` is the normal form of a path that the conversation's
    history is about, and ``file_use`` says what the call does with it. For `program` and `tag`, it is only a name, and
    for `push` the words of `git push`. ``language`` is that of a script.
    """

    kind: str
    subject: str = ""
    argument: str = ""
    start: int = 0
    end: int = 0
    scope_kind: ScopeKind | None = None
    scope: str = ""
    conversation_scopes: ScopeNames = ()
    file_use: FileUse = ""
    file: str = ""
    language: str = ""
