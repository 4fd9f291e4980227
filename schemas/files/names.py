"""What the names in files may be made of."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable
from typing import Final

NAME: Final = r"^[A-Za-z0-9](?:[A-Za-z0-9_.-]{0,98}[A-Za-z0-9])?$"
STEP: Final = r"^[A-Za-z0-9](?:[A-Za-z0-9_-]{0,48}[A-Za-z0-9])?$"
PERSON: Final = r"^[A-Za-z0-9](?:[A-Za-z0-9_.@+-]{0,98}[A-Za-z0-9])?$"
AGENT: Final = r"^(?:workflow/)?[A-Za-z0-9](?:[A-Za-z0-9_.-]{0,98}[A-Za-z0-9])?$"
POOL: Final = r"^[a-z0-9](?:[a-z0-9-]{0,48}[a-z0-9])?$"
TAG: Final = r"^[A-Za-z0-9][A-Za-z0-9_.:/-]{0,99}$"
TOPIC: Final = r"^[a-z0-9][a-z0-9_-]*(?:\.[a-z0-9][a-z0-9_-]*)*$"
"""The topic of a job. One spelling only, so that no other one gets past a rule."""
OWN_TAG: Final = r"^[a-z0-9][a-z0-9_.:/-]{0,99}$"
"""A tag that an agent adds to a job; in one spelling, for the same reason."""
FACT: Final = r"^[a-z][a-z0-9_]{0,63}$"
RULE_ID: Final = r"^[A-Za-z0-9_][A-Za-z0-9_.:/-]{0,99}$"
VERSION: Final = r"^[A-Za-z0-9][A-Za-z0-9_.-]{0,31}$"
ID: Final = r"^[!-~]{1,200}$"
"""An id that a submitter chooses. It has no blanks, so it cannot hold a sentence that looks like somebody's word."""
CHOSEN: Final = ("job_id", "run_id", "correlation_id", "on_behalf_of", "parents", "plan_hash", "agent_version")
"""The fields of intents and triggers that hold such an id."""
LEVEL: Final = r"^level_(0|[1-9][0-9]?)$"
DETECTOR: Final = r"^[a-z0-9_.-]{1,64}$"
CLASS: Final = r"^[a-z0-9_]{1,64}$"
KEYWORD: Final = r"^[\x00-\x7F]{1,64}$"
MEDIA_TYPE: Final = r"^(?:\*|[a-z]+/[a-z0-9.+*-]{1,100})$"
PATTERN_WORDS: Final = {
    MEDIA_TYPE: "a media type in lower case, such as `application/pdf`, `image/*` or `*`",
    NAME: "letters, digits, `_`, `.` and `-` between letters or digits, at most 100",
    STEP: "letters, digits, `_` and `-` between letters or digits, at most 50; a dot leads into a subworkflow",
    PERSON: "letters, digits and any of `_.@+-` between letters or digits, at most 100",
    AGENT: "letters, digits, `_`, `.` and `-` between letters or digits, at most 100",
    POOL: "lower case letters, digits and `-` between them, at most 50: it is part of a topic's name",
    TAG: "letters, digits and any of `_.:/-`, at most 100",
    TOPIC: "words of lower case letters a to z, digits, `_` and `-`, with a dot between words",
    OWN_TAG: "lower case letters a to z, digits and any of `_.:/-`, at most 100",
    FACT: "lower case letters, digits and `_`, a letter first, at most 64",
    RULE_ID: "letters, digits and any of `_.:/-`, at most 100",
    VERSION: "letters, digits, `_`, `.` and `-`, at most 32",
    DETECTOR: "lower case letters, digits, `_`, `.` and `-`, at most 64",
    CLASS: "lower case letters, digits and `_`, at most 64",
    KEYWORD: "1 to 64 ASCII characters",
    LEVEL: "`level_0`, `level_1` and so on",
}
"""A description of each kind of name, for error messages."""
RESULT_TOOL: Final = "sluicegate_result"
"""The tool that the MCP proxy adds, to check on a call that waits. Each proxy lists it with a suffix of its own."""


def topic_word(name: str) -> str:
    """Any name as one word of a topic: lower case, `_` for other characters, `x` before a first `_` or `-`.

    A hash of the whole name stands for its first letters outside ASCII, and the word then has at most 66 characters.
    """
    head, *rest = re.split(r"[^\x00-\x7f]+", name)
    if rest:
        code = 0xCBF29CE484222325  # FNV-1a, which sluicegate/adapters/typescript/ai.js can compute without a library
        for letter in name:
            code = (code ^ ord(letter)) * 0x100000001B3 % 2**64
        name = f"{head[:24]}_{code:016x}{'_'.join(rest)[-24:]}"
    word = re.sub(r"[^A-Za-z0-9_-]", "_", name).lower()
    return word if word[:1].isalnum() else f"x{word}"


def is_result_tool(name: str) -> bool:
    """Whether a name is `RESULT_TOOL`, with or without the suffix of a proxy."""
    return re.fullmatch(f"{RESULT_TOOL}(_[0-9a-f]{{6}})?", topic_word(name)) is not None


def tool_topic(server: str, tool: str) -> str:
    """The topic of a tool, `job.SERVER.TOOL`. The server of Claude Code's own tools is `claude`."""
    return f"job.{topic_word(server)}.{RESULT_TOOL if is_result_tool(tool) else topic_word(tool)}"


def misspelt(text: str, pattern: str) -> tuple[str, str] | None:
    """(what is wrong, what to write) for a topic (`TOPIC`) or an agent's tag (`OWN_TAG`) that is not spelled right."""
    if re.fullmatch(pattern, text):
        return None
    shown = text[:100].encode("ascii", "backslashreplace").decode()
    plain = unicodedata.normalize("NFKC", text[:100]).casefold()
    nearest = "".join([letter for letter in plain if letter.isprintable() and not letter.isspace()]).strip(".")
    advice = f"write `{nearest}`" if re.fullmatch(pattern, nearest) else f"use {PATTERN_WORDS[pattern]}"
    return f"`{shown}` is not spelled right", advice


def misspelt_names(topic: str, tags: Iterable[str]) -> str | None:
    """The first fault in how an intent spells its topic and tags, as one text."""
    for word, text, pattern in (("topic", topic, TOPIC), *[("tag", tag, OWN_TAG) for tag in tags]):
        found = misspelt(text, pattern)
        if found is not None:
            return f"the {word} {found[0]}; {found[1]}"
    return None


def misspelt_ids(event: object) -> str | None:
    """The first id of an intent or a trigger that is not one (`ID`), as one text. An empty one counts as left out."""
    for name in CHOSEN:
        given = getattr(event, name, None) or ()
        if not all(re.fullmatch(ID, text) for text in ([given] if isinstance(given, str) else given)):
            return f"`{name}` must be an id: 1 to 200 printable ASCII characters without blanks"
    return None
