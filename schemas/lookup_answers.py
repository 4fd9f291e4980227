"""Check and decrypt the answer of a lookup or a scanner. Pure.

The encrypted part of an answer is a JSON object, in which every key is optional:

    {"facts": {"tier": "vip"}, "recipient": {"name": "Ann Lee"}, "details": {"total": 20}, "error": "..."}
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator
from typing import Any, Final

from sluicegate.schemas.errors import BadPayload, KeyErased, SealingError
from sluicegate.schemas.key_ids import to_lookup_key_id
from sluicegate.schemas.lookup_events import FINDINGS_MAX, LOOKED_UP_BYTES_MAX, LookupAnswer
from sluicegate.schemas.payload import parse_strict
from sluicegate.schemas.records import FactKind, Sealed, TextFinding
from sluicegate.schemas.sealing import AES_256_GCM, OVERHEAD_BYTES, Keyring

ANSWER_FACTS_MAX: Final = 800
"""How many facts an answer may have. Several entries of `actions.yaml` can add up to 100 each."""
RECIPIENT_VALUES_MAX: Final = 100
FIELD_CHARS_MAX: Final = 500
CLASSES_MAX: Final = 20
"""How many different classes one scanner may report. Each becomes a rule of the decision."""
NUMBER_MAX: Final = 1e15
"""The largest looked-up number, in either direction. A float has every whole number up to it exactly."""
_NEVER_NEGATIVE: Final = ("amount_usd", "affected_users")
_NAME: Final = re.compile(r"[a-z0-9_]{1,64}")


class MalformedTexts(SealingError):
    """The encrypted part of an answer is damaged, or is not the JSON that it must be."""


def validate_value(name: str, kind: FactKind, value: Any) -> Any:
    """Return a looked-up value; None if it is not of its kind, or is a number that is out of range."""
    if kind != "number":
        return value if value.__class__ is (str if kind == "text" else bool) else None
    if value.__class__ not in (int, float) or (value.__class__ is float and not math.isfinite(value)):
        return None
    return value if (0 if name in _NEVER_NEGATIVE else -NUMBER_MAX) <= value <= NUMBER_MAX else None


def check_answer(answer: LookupAnswer, job_key_id: str, *, is_by_application: bool = False) -> bool:
    """Return whether an answer is within the limits, and its texts have the right key.

    Only an application may use the job's own key, which its agent can get too.
    """
    if (texts := answer.texts) is not None:
        key_ids = (to_lookup_key_id(job_key_id), *([job_key_id] if is_by_application else []))
        if texts.key_id not in key_ids or len(texts.content) > LOOKED_UP_BYTES_MAX + OVERHEAD_BYTES:
            return False
    are_facts_valid = len(answer.facts) <= ANSWER_FACTS_MAX and all(_NAME.fullmatch(one.name) for one in answer.facts)
    return are_facts_valid and find_findings_fault(answer.findings) is None


def find_findings_fault(findings: list[TextFinding]) -> str | None:
    """Return what is wrong with the findings of a scanner, or None."""
    if len(findings) > FINDINGS_MAX or len({finding.kind for finding in findings}) > CLASSES_MAX:
        return f"it has more than {FINDINGS_MAX} findings or more than {CLASSES_MAX} classes"
    for finding in findings:
        if not _NAME.fullmatch(finding.kind):
            return "a `class` must have 1 to 64 lower-case letters, digits or underscores"
        if len(finding.field) > FIELD_CHARS_MAX or len(finding.scanner) > FIELD_CHARS_MAX:
            return f"a `field` has more than {FIELD_CHARS_MAX} characters"
        has_span = finding.start is not None or finding.end is not None
        if has_span and (finding.start is None or finding.end is None or not 0 <= finding.start < finding.end < 2**31):
            return "`start` and `end` must both be given, with `start` from 0 and below `end`"
    return None


def open_texts(keys: Keyring, sealed: Sealed | None) -> dict[str, Any]:
    """Return the decrypted part of an answer; empty without one.

    Raises as `Keyring.leaf`, and MalformedTexts if it cannot be decrypted or does not have the form above.
    """
    if sealed is None:
        return {}
    if sealed.algorithm == AES_256_GCM:
        keys.leaf(sealed.key_id)  # a key that is missing says nothing about the answer
    try:
        texts = parse_strict(keys.open(sealed)[0])
    except KeyErased:
        raise
    except (BadPayload, SealingError) as error:
        raise MalformedTexts(f"the texts of the lookup cannot be read: {error}") from None
    if not isinstance(texts, dict) or not isinstance(texts.get("facts", {}), dict):
        raise MalformedTexts("the texts of the lookup are not a JSON object whose `facts` is an object")
    return texts


def get_lookup_key(keys: Keyring, job_key_id: str) -> bytes:
    """Return the key of a job's looked-up texts; empty if the job is not encrypted. Raises as `Keyring.leaf`."""
    return keys.leaf(to_lookup_key_id(job_key_id)) if job_key_id else b""


def list_recipient_values(recipient: Any) -> tuple[str, ...]:
    """Return the values in a lookup's `recipient`, at any depth.

    >>> list_recipient_values({"name": "Ann Lee", "address": {"street": "1 Elm Road", "zip": 90210}, "phone": None})
    ('Ann Lee', '1 Elm Road', '90210')
    """
    return tuple([*_iter_values(recipient)][:RECIPIENT_VALUES_MAX])


def _iter_values(value: Any) -> Iterator[str]:
    if isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from _iter_values(inner)
    elif value.__class__ in (str, int):
        yield str(value)
