"""Convert what a user's lookup or scanner returns to JSON values, in a worker as in an application. Pure.

>>> to_plain_json({"total": Decimal("19.5"), "ordered": date(2027, 1, 3)})
{'total': 19.5, 'ordered': '2027-01-03'}
"""

from __future__ import annotations

import json
from datetime import date
from decimal import Decimal
from typing import Any


def to_plain_json(value: Any) -> Any:
    """Return a value with floats for `Decimal` and texts for dates. Raises TypeError for other types outside JSON."""
    return json.loads(json.dumps(value, default=_convert))


def _convert(value: Any) -> Any:
    if isinstance(value, Decimal):
        return float(value)
    if isinstance(value, date):
        return value.isoformat()
    raise TypeError(f"a `{type(value).__name__}` is not JSON; return dictionaries, lists, strings, numbers or booleans")
