"""Read example intents and facts from files, for offline commands such as `policy explain` and for test cases.

For example:

    >>> read_intent("refund.yaml", "{ job_id: j-1, agent_id: support-bot, topic: job.support.refund }").topic
    'job.support.refund'
    >>> read_facts("facts.yaml", "{ retry_count: 3, amount_usd: null }")
    {'retry_count': 3, 'amount_usd': None}
"""

from __future__ import annotations

import re
from typing import Annotated, Any, Final

from pydantic import AfterValidator, Field

from sluicegate.files.models import InvalidValue, StrictModel, validate_source
from sluicegate.files.names import AGENT_TAG, FACT, PATTERN_DESCRIPTIONS, TOPIC, check_spelling
from sluicegate.files.reading import read_source
from sluicegate.files.source import Source
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.parsing.fields import Confidence
from sluicegate.policies.rules.evaluate import FactValue

NAME_CHARS_MAX: Final = 200
"""The longest job id, agent id or topic, in characters; the gate has the same limit."""
TAGS_MAX: Final = 64
TAG_CHARS_MAX: Final = 100
"""How many tags an intent may add, and how long each may be, in characters."""

_FACT: Final = re.compile(FACT)


def _check_name(text: str) -> str:
    if not 0 < len(text) <= NAME_CHARS_MAX:
        message = "the text is empty" if not text else f"the text has {len(text)} characters"
        raise InvalidValue(message, f"write 1 to {NAME_CHARS_MAX} characters")
    return text


def _check_spelling(text: str, pattern: str) -> str:
    problem = check_spelling(text, pattern)
    if problem is not None:
        raise InvalidValue(*problem)
    return text


def _check_tags(tags: list[str]) -> list[str]:
    if len(tags) > TAGS_MAX or not all(0 < len(tag) <= TAG_CHARS_MAX for tag in tags):
        fix = f"write at most {TAGS_MAX} tags of 1 to {TAG_CHARS_MAX} characters each"
        raise InvalidValue("these tags are not valid", fix)
    return [_check_spelling(tag, AGENT_TAG) for tag in tags]


BoundedName = Annotated[str, AfterValidator(_check_name)]
TopicName = Annotated[str, AfterValidator(lambda text: _check_spelling(_check_name(text), TOPIC))]
IntentTags = Annotated[list[str], AfterValidator(_check_tags)]


class SessionDocument(StrictModel):
    """What an agent's adapter would report about the conversation."""

    request: str = ""
    """The user's request. It counts as if it came from a source in the action's `request_from`."""
    workspace: str | None = None
    """The workspace that the adapter reports."""
    cwd: str | None = None
    """The folder in which the call runs."""
    more_folders: list[str] = Field(default=[])
    """The further folders of the workspace that the adapter reports."""


class IntentDocument(StrictModel):
    """An intent before it is submitted. ``payload`` is the job's JSON; ``confidence`` is 0 to 1."""

    job_id: BoundedName
    """The job's id."""
    agent_id: BoundedName
    """The agent that submits the job."""
    topic: TopicName
    """The job topic."""
    risk_tags: IntentTags = Field(default=[])
    """The risk tags that the agent adds."""
    payload: dict[str, Any] = Field(default={})
    """The job's data."""
    confidence: Confidence | None = None
    """The confidence that the agent states."""
    session: SessionDocument = SessionDocument()
    """What the agent's adapter reports about the conversation."""
    lookup: dict[str, Any] | None = None
    """What the action's lookup returns: its facts, and optionally `recipient`. Without it, the lookup has failed."""


def read_intent(file: str, text: str) -> IntentDocument:
    """Return the intent in a file's text: JSON if ``file`` ends in `.json`, else YAML. Raises PolicyFaults."""
    source = read_source(file, text)
    intent = validate_source(source, IntentDocument)
    if intent is None or source.faults:
        raise PolicyFaults(source.faults)
    return intent


def read_facts(file: str, text: str) -> dict[str, FactValue]:
    """Parse a file's text to facts: numbers, booleans, or None for a missing fact. Raises PolicyFaults."""
    source = read_source(file, text)
    facts = extract_facts(source)
    if source.faults:
        raise PolicyFaults(source.faults)
    return facts


def extract_facts(source: Source, path: tuple[str | int, ...] = ()) -> dict[str, FactValue]:
    """Return the facts in the mapping at ``path``. Invalid facts are recorded as faults."""
    node = source.root
    for step in path:
        child = node.get_child(step) if node is not None else None
        node = child[1] if child is not None else None
    facts: dict[str, FactValue] = {}
    for key, value in node.value if node is not None and node.kind == "map" else ():
        name = str(key.value)
        if not _FACT.fullmatch(name):
            message = f"`{name}` is not a valid fact name"
            source.add_fault((*path, name), message, f"use {PATTERN_DESCRIPTIONS[FACT]}", at_key=True)
        elif not (value.value is None or isinstance(value.value, bool | int | float)):
            message = f"the fact `{name}` must be a number, `true` or `false`"
            source.add_fault((*path, name), message, "write a number, `true`, `false`, or `null` if it is absent")
        else:
            facts[name] = value.value
    return facts
