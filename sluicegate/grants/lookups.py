"""Open the gate's question to a lookup or a scanner, and build the answer. Workers and the agent API share this.

    open_question    decrypts the payload, and checks it against the job's hash
    split_answer     turns what the user's function has returned into the parts of a `LookupAnswer`
    open_facts       gives a handler the facts on which its job was granted

The gate validates every answer again. The checks here only give the function's author a useful error message, which the
reviewer of the job sees.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any, Final

import msgspec

from sluicegate.schemas.errors import BadPayload
from sluicegate.schemas.events import LOOKED_UP_BYTES_MAX, Fact, Grant, Lookup, TextFinding, WantedFact
from sluicegate.schemas.lookup_answers import (
    NUMBER_MAX,
    MalformedTexts,
    find_findings_fault,
    open_texts,
    validate_value,
)
from sluicegate.schemas.payload import hash_payload, job_hash, parse_strict
from sluicegate.schemas.sealing import Keyring

ERROR_CHARS_MAX: Final = 1_000
PADDING_BYTES: Final = 256
"""Texts are padded to a multiple of this size, so that the length of an envelope does not tell `vip` from `basic`."""
_LEFT_OUT: Final = f"left out, because the answer has more than {LOOKED_UP_BYTES_MAX} bytes"
_TEXTS_TOO_LONG: Final = f"the text facts have more than {LOOKED_UP_BYTES_MAX} bytes; return less"
_EXPECTED: Final = {"number": "a number", "boolean": "True or False", "text": "a string"}


class Answer(msgspec.Struct, frozen=True):
    """The parts of a `LookupAnswer`, with ``texts`` not encrypted yet."""

    facts: Sequence[Fact] = ()
    texts: dict[str, Any] = {}
    findings: Sequence[TextFinding] = ()
    has_failed: bool = False

    def encode_texts(self) -> bytes:
        """Return the JSON to encrypt; empty if there are no texts."""
        if not self.texts:
            return b""
        content = json.dumps(self.texts, ensure_ascii=False, separators=(",", ":")).encode(errors="replace")
        return content + b" " * (-len(content) % PADDING_BYTES)


class _Finding(msgspec.Struct, forbid_unknown_fields=True):
    """A finding as a scanner returns it."""

    kind: str = msgspec.field(name="class")
    field: str = ""
    start: int | None = None
    end: int | None = None


def open_question(lookup: Lookup, keys: Keyring) -> Any:
    """Return the payload or output of a question. Raises BadPayload if it is not the job's, and as `Keyring.open`."""
    content, salt = keys.open(lookup.payload)
    if lookup.output_hash:
        matches = hash_payload(content, salt) == lookup.output_hash
    else:
        matches = job_hash(content, lookup.topic, lookup.agent_id, lookup.risk_tags, salt) == lookup.job_hash
    if not matches:
        raise BadPayload("the content does not match its hash")
    return parse_strict(content)


def fail(message: str) -> Answer:
    """Return the answer of a function that could not give one."""
    return Answer(texts={"error": message[:ERROR_CHARS_MAX]}, has_failed=True)


def split_answer(lookup: Lookup, value: Any) -> Answer:
    """Return the answer for the JSON that a lookup or a scanner has returned."""
    return _split_findings(value) if lookup.scanner else _split_facts(lookup.facts, value)


def _split_facts(wanted: Sequence[WantedFact], value: Any) -> Answer:
    if not isinstance(value, dict):
        return fail(f"the lookup returned {_name_type(value)}; return a dictionary with the declared facts")
    facts, text_facts, problems = [], {}, []
    for fact in wanted:
        valid = validate_value(fact.name, fact.kind, value.get(fact.name))
        if valid is None:
            problems.append(_describe_problem(fact, value))
        elif fact.kind == "text":
            text_facts[fact.name] = valid
        else:
            facts.append(Fact(name=fact.name, value=float(valid), source="", is_boolean=fact.kind == "boolean"))
    texts = {
        "facts": text_facts,
        "recipient": value.get("recipient"),
        "details": value.get("details"),
        "error": ". ".join(problems)[:ERROR_CHARS_MAX],
    }
    # An answer that is too large loses its least important parts, and never its numbers: a rule may deny on those.
    for loss in ({}, {"details": _LEFT_OUT}, {"recipient": None}, {"facts": None, "error": _TEXTS_TOO_LONG}):
        texts |= loss
        answer = Answer(facts, {name: part for name, part in texts.items() if part not in (None, "", {})})
        if len(answer.encode_texts()) <= LOOKED_UP_BYTES_MAX:
            break
    return answer


def _describe_problem(fact: WantedFact, returned: dict[str, Any]) -> str:
    if fact.kind == "number" and returned.get(fact.name).__class__ in (int, float):
        return f"`{fact.name}` is out of range; an amount cannot be negative, and no number can exceed {NUMBER_MAX:g}"
    found = _name_type(returned[fact.name]) if fact.name in returned else "missing"
    return f"`{fact.name}` is {found}; return {_EXPECTED[fact.kind]}"


def _split_findings(value: Any) -> Answer:
    try:
        returned = msgspec.convert(value, list[_Finding])
    except msgspec.ValidationError as error:
        return fail(f"the scanner must return a list of findings, each with a `class`: {error}")
    findings = [TextFinding(kind=one.kind, field=one.field, start=one.start, end=one.end) for one in returned]
    fault = find_findings_fault(findings)
    return Answer(findings=findings) if fault is None else fail(f"the scanner's answer is invalid: {fault}")


def _name_type(value: Any) -> str:
    return "None, or a value that is not JSON" if value is None else f"a value of type `{type(value).__name__}`"


def open_facts(grant: Grant, keys: Keyring) -> dict[str, Any]:
    """Return the looked-up facts of a grant by name, with None for a missing one. Raises as `open_texts`."""
    if not grant.facts:
        return {}
    has_texts = any(fact.value is None for fact in grant.facts)
    try:
        texts = open_texts(keys, grant.looked_up if has_texts else None).get("facts", {})
    except MalformedTexts:  # the gate has found the same, so a person has approved the job without them
        texts = {}
    facts: dict[str, Any] = {}
    for fact in grant.facts:
        value = fact.typed_value
        if isinstance(value, float) and value.is_integer():  # the log stores every number as a float
            value = int(value)
        facts[fact.name] = texts.get(fact.name) if value is None else value
    return facts
