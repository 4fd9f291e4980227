"""Give a probe ids of its own, which have the same form as those of the real request. Pure.

>>> job_id = imitate_id("call-3fa9c1d2e07b-1", Choices("a seed"))
>>> bool(re.fullmatch("call-[0-9a-f]{12}-1", job_id)), job_id == "call-3fa9c1d2e07b-1"
(True, False)
"""

from __future__ import annotations

import hashlib
import re
import string
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeVar

T = TypeVar("T")
_RANDOM_PART: Final = re.compile(
    r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|(?=[A-Za-z]*[0-9])[0-9A-Za-z]{16,}|[0-9a-f]{8,}"
)
_SERIES_END: Final = re.compile(r"[0-9a-f]{16}-[0-9a-f]{16}-[0-9]{6,}$")
"""How an id from the agent API ends: two hashes of the call, and its number among identical calls."""
_REFERENCE: Final = re.compile(r"(?<![\w.@/-])([A-Za-z]{1,8}[-_]|#)([0-9]{1,12})(?![\w@/-]|\.\w)")
_ID_CHARS_MAX: Final = 200


class Choices:
    """Pseudo-random choices that follow from a seed, so that a replay makes the same ones on every Python version."""

    def __init__(self, seed: str) -> None:
        self._state = seed.encode("utf-8", "surrogatepass")

    def pick(self, options: Sequence[T]) -> T:
        """Return one of the options."""
        self._state = hashlib.sha256(self._state).digest()
        return options[int.from_bytes(self._state[:8]) % len(options)]

    def shuffle(self, options: Sequence[T]) -> list[T]:
        """Return the options in a random order."""
        return sorted(options, key=lambda _: self.pick(range(2**32)))

    def imitate(self, text: str) -> str:
        """Return a random text of the same length and alphabet. Punctuation stays in its place."""
        groups = [string.digits, string.ascii_lowercase, string.ascii_uppercase]
        if re.fullmatch(r"[0-9a-f-]+", text):
            groups = [string.digits, "abcdef"]
        alphabet = "".join(group for group in groups if not set(group).isdisjoint(text))
        return "".join(self.pick(alphabet) if char in alphabet else char for char in text)


def imitate_id(real: str, choices: Choices, conversation: str = "") -> str:
    """Return an id like this one that no real job will have. A short counter therefore becomes a long number.

    Every random part changes, because a search for it would find the real job. Only a part that names the
    ``conversation`` stays, as it does in the ids of that conversation's other jobs.
    """
    if series := _SERIES_END.search(real):
        hashes = ("".join(choices.pick("0123456789abcdef") for _ in range(16)) for _ in range(2))
        return f"{real[: series.start()]}{'-'.join(hashes)}-000001"
    parts = _RANDOM_PART.findall(real)
    if not parts:
        return f"{real.rstrip(string.digits)[: _ID_CHARS_MAX - 9]}{choices.pick(range(10**8, 10**9))}"
    changed = [part for part in parts if part not in conversation] or parts
    return _RANDOM_PART.sub(lambda match: _imitate_part(match[0], choices) if match[0] in changed else match[0], real)


def _imitate_part(old: str, choices: Choices) -> str:
    new = [*choices.imitate(old)]
    # A UUID has its version and variant at these places, and a timestamp begins with the date.
    kept = range(len(old) - 7) if old.isdigit() else {32: (12, 16), 36: (14, 19)}.get(len(old), ())
    for index in kept:
        new[index] = old[index]
    return "".join(new)


def map_values(document: Any, change: Callable[[Any], Any]) -> Any:
    """Return a copy of a JSON document in which each value that is neither a list nor an object is changed."""
    if isinstance(document, dict):
        return {key: map_values(inner, change) for key, inner in document.items()}
    return [map_values(inner, change) for inner in document] if isinstance(document, list) else change(document)


def order_like(document: Any, model: Any) -> Any:
    """Return a copy whose keys are in the same order as in a real call. A published policy has sorted keys.

    >>> order_like({"amount": 1, "note": "", "order": "o-1"}, {"order": "o-2", "amount": 2})
    {'order': 'o-1', 'amount': 1, 'note': ''}
    """
    if not isinstance(document, dict) or not isinstance(model, dict):
        return document
    return {key: order_like(document[key], model.get(key)) for key in model | document if key in document}


def renumber(document: Any, seed: str) -> Any:
    """Return a copy in which references such as `o-1042` have nearby numbers. With one seed, equal ones stay equal.

    A reviewer would otherwise recognise the order that they have just decided.
    """
    offset = Choices(seed).pick(range(3, 60))

    def shift(match: re.Match[str]) -> str:
        is_standard = match[1].lower() in ("utf-", "sha-", "iso-", "rfc-", "gpt-")
        return match[0] if is_standard else f"{match[1]}{int(match[2]) + offset:0{len(match[2])}}"

    return map_values(document, lambda value: _REFERENCE.sub(shift, value) if isinstance(value, str) else value)
