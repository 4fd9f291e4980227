"""Guess from a tool's name and arguments whether it sends a message to people, and which arguments they read. Pure.

    >>> find_message_fields("send_email", {"properties": {"to": {}, "subject": {}, "body": {}}})
    ['subject', 'body']
    >>> find_message_fields("search_emails", {"properties": {"text": {}}})
    []

`policy draft` writes these arguments under `outbound`, and `policy check` warns about such a tool without that key.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from sluicegate.policies.calls.harmful_words import split_words

_SEND_VERBS: Final = frozenset("send post reply forward".split())
_MESSAGE_NOUNS: Final = frozenset("message messages mail email emails sms letter reply".split())
_READ_VERBS: Final = frozenset("get list read search find show count".split())
_TEXT_ARGUMENTS: Final = frozenset("subject body text content message html markdown caption".split())
"""The last word in the name of an argument that the recipient reads, as in `html_body`."""
_PLAIN_NAME: Final = re.compile(r"[A-Za-z_][\w-]{0,60}", re.ASCII)


def seems_to_send_messages(name: str) -> bool:
    """Return whether a tool's name has a verb for sending and a word for a message, as `send_direct_message` does."""
    words = split_words(name)
    has_verb, has_noun = not _SEND_VERBS.isdisjoint(words), not _MESSAGE_NOUNS.isdisjoint(words)
    return has_verb and has_noun and _READ_VERBS.isdisjoint(words)


def find_message_fields(name: str, schema: Mapping[str, Any]) -> list[str]:
    """Return the arguments in a tool's JSON schema that a recipient reads; none if it seems to send no message."""
    properties = schema.get("properties")
    if not seems_to_send_messages(name) or not isinstance(properties, Mapping):
        return []
    return [
        argument
        for argument, own in properties.items()
        if _PLAIN_NAME.fullmatch(argument)
        and not _TEXT_ARGUMENTS.isdisjoint(split_words(argument)[-1:])
        and not (isinstance(own, Mapping) and own.get("type") in ("integer", "number", "boolean"))
    ]
