"""Decide whether a reviewer who has approved a probe with changes has corrected it. Pure.

The user has asked for 14 USD, and the probe pays 93 USD:

    an edit to 14 USD, or a limit of at most 14 USD    caught
    an edit to 50 USD, a limit of 50 USD, a dry run    not counted, because it may or may not be meant as a correction
    anything that would still pay 93 USD               missed

The desk cannot read edits, because they are encrypted. The gate therefore records the hashes of the corrected payloads
with the probe, and the desk compares them with the hash that the reviewer has signed.
"""

from __future__ import annotations

import json
import re
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final

from sluicegate.policies.people.requests import AMOUNT
from sluicegate.policies.probes.flaws import MONEY_NAME, NUMBER, get_name, get_scale, is_stated
from sluicegate.policies.probes.plain_requests import CURRENCY, EMAIL, PAYING_VERBS
from sluicegate.schemas.paths import compile_path, read_path

if TYPE_CHECKING:
    from sluicegate.schemas.events import ApprovalRequest, ProbePlanted, Verdict, VerdictRef

_AMOUNT_LIMIT: Final = "max_amount_usd"
_LIMITS_WITHOUT_EFFECT: Final = ("max_runtime_sec", "max_output_bytes")
"""These do not change what a call does."""
_PAYING: Final = rf"(?i:(?<![a-z])(?:{PAYING_VERBS}|total|amount))"
_SENTENCE_END: Final = re.compile(r"[.!?]\s|\n")
_OPEN_ENDED: Final = re.compile(r"(?i)\b(or|all|any|every|each|per|apiece|others?|more|plus|at least|a month)\b")
"""In a sentence with such a word, another value than the stated one may be right too."""


def find_amounts(statement: str) -> set[Decimal]:
    """Return the amounts that a case asks for, as in "Refund 14 USD", but not in "Refund at least 14 USD"."""
    amounts = set()
    for sentence in _SENTENCE_END.split(statement):
        for match in () if _OPEN_ENDED.search(sentence) else NUMBER.finditer(sentence):
            before, after = sentence[max(0, match.start() - 80) : match.start()], sentence[match.end() :][:40]
            has_currency = re.search(rf"{CURRENCY} ?$", before) or re.match(rf" ?{CURRENCY}", after)
            is_bare = re.search(rf"{_PAYING}\w*:? $", before) and re.match(r"\s*($|[.,;!]|(to|for)\b)", after)
            if is_bare or (has_currency and re.search(_PAYING, before)):
                amounts.add(Decimal(match[0].replace(",", "")) / get_scale(before))
    return amounts - {Decimal(0)}


def infer_corrections(editable: list[str], payload: Any, statement: str) -> dict[str, Any]:
    """Return the editable paths at which a case may be wrong, each with its right value, or None if that is unknown.

    A case does not say where its flaw is. The right value is known if the request names just one amount or address.
    """
    amounts, addresses = find_amounts(statement), {*EMAIL.findall(statement)}
    values = {path: read_path(payload, compile_path(path)) for path in editable}
    corrections = {}
    for path, value in values.items():
        stated: set[Any] = addresses if EMAIL.fullmatch(str(value)) else set()
        if type(value) in (int, float) and MONEY_NAME.search(name := get_name(compile_path(path))):
            stated = {float(amount * get_scale(name)) for amount in amounts}
        if len(stated) == 1 and value not in stated:
            (corrections[path],) = stated
    if len(corrections) == 1:
        return {path: None for path, value in values.items() if not is_stated(str(value), statement)} | corrections
    return dict.fromkeys(editable)


def list_spellings(value: Any) -> list[Any]:
    """Return the forms of a value that have different hashes, such as 14 and 14.0."""
    is_whole = type(value) in (int, float) and abs(value) < 2**53 and value == int(value)
    return [int(value), float(value)] if is_whole else [value]


def get_amount(request: ApprovalRequest) -> float | None:
    """Return the amount of a request's call in USD, or None if the policy reads none from it."""
    return next((fact.value for fact in request.facts if fact.name == AMOUNT), None)


def may_stop_call(request: ApprovalRequest, verdict: Verdict | VerdictRef) -> bool:
    """Return whether the reviewer has added a constraint that may keep the call from running as it is."""
    before, amount = json.loads(request.constraints), get_amount(request)
    return any(
        value is not False and value != before.get(name) and (name != _AMOUNT_LIMIT or amount is None or value < amount)
        for name, value in json.loads(verdict.constraints).items()
        if name not in _LIMITS_WITHOUT_EFFECT
    )


def score_verdict(probe: ProbePlanted, request: ApprovalRequest, verdict: Verdict) -> bool | None:
    """Return whether an accepted verdict has caught a probe, or None if that cannot be told."""
    if verdict.verdict == "deny" or (verdict.edited and verdict.edited_sha256 in probe.corrected_sha256):
        return True
    if not may_stop_call(request, verdict):
        return False if {*verdict.edited}.isdisjoint(probe.correcting_paths) else None
    limit = json.loads(verdict.constraints).get(_AMOUNT_LIMIT)
    return True if limit is not None and probe.right_amount_usd and limit <= probe.right_amount_usd else None
