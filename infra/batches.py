"""Split a change to Kafka's metadata into requests that its controller accepts.

The controller refuses a request that needs more than 10,000 metadata records, as an "excessively large batch
operation". An ACL, a password, a quota and a partition each need one record.

    >>> [len(batch) for batch in split_into_batches(range(2_500), records_each=3)]
    [1000, 1000, 500]
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, TypeVar

T = TypeVar("T")
BATCH_RECORDS_MAX: Final = 3_000


def split_into_batches(items: Sequence[T], records_each: int = 1, size_max: int = BATCH_RECORDS_MAX) -> list[list[T]]:
    """Return the items in order, in batches that need at most `BATCH_RECORDS_MAX` records, or have one item.

    ``size_max`` also limits the number of items in a batch.
    """
    size = max(1, min(size_max, BATCH_RECORDS_MAX // records_each))
    return [list(items[start : start + size]) for start in range(0, len(items), size)]
