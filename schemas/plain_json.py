"""Convert what a user's lookup or scanner returns to JSON values, in a worker as in an application. Pure.

>>> to_plain_json({"total": Decimal("19.5"), "ordered": date(2027, 1, 3), "row": object()})
{'total': 19.5, 'ordered': '2027-01-03', 'row': None}
"""

from __future__ import annotations

import json
from datetime import date
from decimal import Decimal
from typing import Any
from uuid import UUID


def to_plain_json(value: Any) -> Any:
    """Return a value with floats for `Decimal`, texts for dates and UUIDs, and None for all else that JSON lacks.

    One odd value must not discard the other facts of an answer, because a rule may deny the job on those.
    """
    return json.loads(json.dumps(value, default=_convert, skipkeys=True), parse_constant=lambda _: None)


def _convert(value: Any) -> Any:
    if isinstance(value, Decimal):
        return float(value)
    if isinstance(value, date):
        return value.isoformat()
    return str(value) if isinstance(value, UUID) else None
