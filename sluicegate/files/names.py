"""Patterns and checks for the names and ids that policy files and intents may use.

Rules match a job by its topic and tags. Each of these has only one valid spelling, so that an agent cannot bypass a
rule with a variant:

    >>> check_topic_and_tags("job.Support.refund", [])
    'the topic `job.Support.refund` is not spelled right; write `job.support.refund`'

The names of tools are chosen by others, so they are converted instead of refused:

    >>> tool_topic("GitHub", "create issue")
    'job.github.create_issue'
"""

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
"""The topic of a job. It has one spelling only, so that no variant bypasses a rule."""
AGENT_TAG: Final = r"^[a-z0-9][a-z0-9_.:/-]{0,99}$"
"""A tag that an agent adds to a job. Like a topic, it has one spelling only."""
FACT: Final = r"^[a-z][a-z0-9_]{0,63}$"
RULE_ID: Final = r"^[A-Za-z0-9_][A-Za-z0-9_.:/-]{0,99}$"
VERSION: Final = r"^[A-Za-z0-9][A-Za-z0-9_.-]{0,31}$"
ID: Final = r"^[!-~]{1,200}$"
"""An id that a submitter chooses. It has no blanks, so it cannot hold a sentence that could mislead a reader."""
ID_FIELDS: Final = ("job_id", "run_id", "correlation_id", "on_behalf_of", "parents", "plan_hash", "agent_version")
"""The fields of intents and triggers that hold such an id."""
LEVEL: Final = r"^level_(0|[1-9][0-9]?)$"
DETECTOR: Final = r"^[a-z0-9_.-]{1,64}$"
CLASS: Final = r"^[a-z0-9_]{1,64}$"
KEYWORD: Final = r"^[\x00-\x7F]{1,64}$"
MEDIA_TYPE: Final = r"^(?:\*|[a-z]+/[a-z0-9.+*-]{1,100})$"
PATTERN_DESCRIPTIONS: Final = {
    MEDIA_TYPE: "a media type in lower case, such as `application/pdf`, `image/*` or `*`",
    NAME: "letters, digits, `_`, `.` and `-` between letters or digits, at most 100",
    STEP: "letters, digits, `_` and `-` between letters or digits, at most 50; a dot leads into a subworkflow",
    PERSON: "letters, digits and any of `_.@+-` between letters or digits, at most 100",
    AGENT: "letters, digits, `_`, `.` and `-` between letters or digits, at most 100",
    POOL: "lower case letters, digits and `-` between them, at most 50: it is part of a topic's name",
    TAG: "letters, digits and any of `_.:/-`, at most 100",
    TOPIC: "words of lower case letters a to z, digits, `_` and `-`, with a dot between words",
    AGENT_TAG: "lower case letters a to z, digits and any of `_.:/-`, at most 100",
    FACT: "lower case letters, digits and `_`, a letter first, at most 64",
    RULE_ID: "letters, digits and any of `_.:/-`, at most 100",
    VERSION: "letters, digits, `_`, `.` and `-`, at most 32",
    DETECTOR: "lower case letters, digits, `_`, `.` and `-`, at most 64",
    CLASS: "lower case letters, digits and `_`, at most 64",
    KEYWORD: "1 to 64 ASCII characters",
    LEVEL: "`level_0`, `level_1` and so on",
}
"""A description of each kind of name, for error messages."""
RESERVED_SERVERS: Final = ("coding", "claude")
"""No MCP server gets these names in a topic: that of the coding agents' own tools, and its form before 0.5.0."""
RESULT_TOOL: Final = "sluicegate_result"
"""The tool that the MCP proxy adds, with which a model checks on a waiting call. Each proxy adds its own suffix."""


def to_topic_segment(name: str) -> str:
    """Convert any name to one topic segment: lower case, `_` for other characters, `x` before a leading `_` or `-`.

    If the name has non-ASCII characters, a hash of the whole name replaces the first run of them, so that different
    names do not collapse into the same underscores. Such a segment is shortened to at most 66 characters.
    """
    head, *rest = re.split(r"[^\x00-\x7f]+", name)
    if rest:
        code = 0xCBF29CE484222325  # FNV-1a, which sluicegate/adapters/typescript/ai.js can compute without a library
        for char in name:
            code = (code ^ ord(char)) * 0x100000001B3 % 2**64
        name = f"{head[:24]}_{code:016x}{'_'.join(rest)[-24:]}"
    segment = re.sub(r"[^A-Za-z0-9_-]", "_", name).lower()
    return segment if segment[:1].isalnum() else f"x{segment}"


def to_pool_name(server: str) -> str:
    """Return the pool of the worker that runs an MCP server. ``server`` must be a result of `to_topic_segment`."""
    return server.replace("_", "-")[:50].strip("-")


def is_result_tool(name: str) -> bool:
    """Return whether a name is `RESULT_TOOL`, with or without the suffix of a proxy."""
    return re.fullmatch(f"{RESULT_TOOL}(_[0-9a-f]{{6}})?", to_topic_segment(name)) is not None


def tool_topic(server: str, tool: str) -> str:
    """Return the topic of a tool, `job.SERVER.TOOL`. The server of the coding agents' own tools is `coding`."""
    return f"job.{to_topic_segment(server)}.{RESULT_TOOL if is_result_tool(tool) else to_topic_segment(tool)}"


def check_spelling(text: str, pattern: str) -> tuple[str, str] | None:
    """Return (message, fix) if a topic (`TOPIC`) or an agent's tag (`AGENT_TAG`) is misspelt, else None."""
    if re.fullmatch(pattern, text):
        return None
    escaped = text[:100].encode("ascii", "backslashreplace").decode()
    normalized = unicodedata.normalize("NFKC", text[:100]).casefold()
    corrected = "".join([char for char in normalized if char.isprintable() and not char.isspace()]).strip(".")
    advice = f"write `{corrected}`" if re.fullmatch(pattern, corrected) else f"use {PATTERN_DESCRIPTIONS[pattern]}"
    return f"`{escaped}` is not spelled right", advice


def check_topic_and_tags(topic: str, tags: Iterable[str]) -> str | None:
    """Return a message for the first misspelt topic or tag of an intent, or None."""
    for label, text, pattern in (("topic", topic, TOPIC), *[("tag", tag, AGENT_TAG) for tag in tags]):
        fault = check_spelling(text, pattern)
        if fault is not None:
            return f"the {label} {fault[0]}; {fault[1]}"
    return None


def check_ids(event: object) -> str | None:
    """Return a message for the first id of an intent or trigger that does not match `ID`, or None. Empty ids pass."""
    for name in ID_FIELDS:
        value = getattr(event, name, None) or ()
        ids = [value] if isinstance(value, str) else value
        if not all(re.fullmatch(ID, text) for text in ids):
            return f"`{name}` must be an id: 1 to 200 printable ASCII characters without blanks"
    return None
