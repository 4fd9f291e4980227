"""Find the records of other customers in a result. Pure.

A record is a JSON object with one of the action's `customer_keys`. It is foreign unless that key names the job's own
customer:

    >>> orders = {"orders": [{"id": "o-1", "account": "acme"}, {"id": "o-9", "account": "globex"}]}
    >>> [*find_foreign_records(orders, ["account"], Customer(user="acme"))]
    [('orders', 1)]

If nobody has authenticated a user and no lookup has named a customer, every such record is foreign. Otherwise an agent
could read anything by naming nobody.
"""

from __future__ import annotations

import hmac
import json
import re
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from sluicegate.policies.parsing.json_paths import JsonPath, normalize_key
from sluicegate.policies.parsing.work import spend, spend_on_json
from sluicegate.schemas.payload import is_deep

FOREIGN_CUSTOMER: Final = "foreign_customer"
FAILURES_MAX: Final = 200
"""How many places in one string may look like JSON without being JSON. Each can cost a pass over the string."""
_JSON_START: Final = re.compile(r'\{\s*"|"(?=[\[{](?:[\s\[{]|\\[nrt]){0,99}\\")')
"""The start of an object, or of a string that has one."""
_Keys = tuple[str, ...]


def tag_customer(key: bytes, customer: str) -> str:
    """Return the form in which the gate tells output review a looked-up customer: a hash with the job's lookup key."""
    message = b"sluicegate.customer.v1 " + customer.encode(errors="surrogatepass")
    return hmac.digest(key, message, "sha256").hex()[:32]


class Customer(NamedTuple):
    """The names of a job's customer: its authenticated ``user``, and the ``tag`` of a looked-up one with its key."""

    user: str | None = None
    tag: str = ""
    key: bytes = b""

    def is_named_by(self, value: Any) -> bool:
        """Return whether a JSON value is this customer's id, or a list of only that."""
        if isinstance(value, list):
            return all(map(self.is_named_by, value))
        if value.__class__ not in (str, int):
            return False
        spend(20)
        return str(value) == self.user or (bool(self.tag) and tag_customer(self.key, str(value)) == self.tag)


def find_foreign_records(document: Any, keys: Sequence[str], customer: Customer) -> Iterator[JsonPath]:
    """Yield the path of each foreign record, or of the string whose JSON has one. Raises OverBudget.

    A key such as `customer.id` names a field of an inner object. A key that is null names nobody.
    """
    return _walk(document, (), [tuple(map(normalize_key, key.split("."))) for key in keys], customer)


def _walk(value: Any, path: JsonPath, keys: Sequence[_Keys], customer: Customer) -> Iterator[JsonPath]:
    if isinstance(value, str):
        if any(any(True for _ in _walk(inner, (), keys, customer)) for inner in _iter_embedded(value, keys)):
            yield path
    elif isinstance(value, dict) and not all(customer.is_named_by(one) for key in keys for one in _read(value, key)):
        yield path
    elif isinstance(value, dict | list):
        for step, inner in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _walk(inner, (*path, step), keys, customer)


def _read(value: Any, key: _Keys) -> Iterator[Any]:
    if not key:
        if value is not None:
            yield value
    elif isinstance(value, dict):
        for name, inner in value.items():
            parts = tuple(map(normalize_key, name.split(".")))  # a flattened record has the key `customer.id`
            if normalize_key(name) == key[0]:
                yield from _read(inner, key[1:])
            elif parts == key[: len(parts)]:
                yield from _read(inner, key[len(parts) :])
    elif isinstance(value, list | str):
        for inner in value if isinstance(value, list) else _iter_embedded(value, [key]):
            yield from _read(inner, key)


def _iter_embedded(text: str, keys: Sequence[_Keys]) -> Iterator[Any]:
    """Yield the JSON values in a string, because MCP tools and many others return their JSON as text.

    A model also reads JSON that is cut off, has `NaN`, or stands between other words. So this reads all that it can.
    """
    if (start := _JSON_START.search(text)) is None:
        return
    content, failures = text.encode(errors="replace"), 0
    spend_on_json(content)
    is_readable = not is_deep(content)
    while start is not None and is_readable:
        try:
            value, position = _DECODER.raw_decode(text, start.start())
        except ValueError:
            spend(len(text) // 8)
            failures, position = failures + 1, start.start() + 1
            is_readable = failures <= FAILURES_MAX
        else:
            yield value
        start = _JSON_START.search(text, position)
    if not is_readable:
        yield {".".join(keys[0]): {}}  # it counts as a record of somebody else


def _keep_repeated_keys(pairs: list[tuple[str, Any]]) -> Any:
    unique = dict(pairs)
    return unique if len(unique) == len(pairs) else [{name: value} for name, value in pairs]


_DECODER: Final = json.JSONDecoder(strict=False, object_pairs_hook=_keep_repeated_keys)
