"""Describe data frames and arrays for output review.

The printed form of a large table leaves out most rows, but the caller can read them all. A secret in row 500 would pass
review unseen. So review gets the printed form together with every distinct text in the table:

    {"text": "<the printed form>", "cells": {"email": ["ann@example.com", ...]}, "labels": ["email", "amount"]}

Tables are recognised by numpy's array protocol, which pandas, polars and Arrow support too. None of these libraries is
imported.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import date, time, timedelta
from numbers import Number
from typing import Any, Final

_NUMERIC_KINDS: Final = "biufcmM"
"""numpy's codes for the types of numbers and times."""


def is_table(value: Any) -> bool:
    """Whether a value is a data frame, a column or an array."""
    return hasattr(type(value), "__array__") and not isinstance(value, str | bytes | float | complex)


def describe_table(table: Any) -> Any:
    """Return the printed form, with the distinct texts of each column and of the labels if there are any.

    Numbers are left out, so that a large table of measurements stays within the size limit of an output.
    """
    names = getattr(table, "column_names", getattr(table, "columns", None))
    if names is None:
        columns = [("", table)]
    else:
        columns = [(str(name), table[name]) for name in names]
    cells: dict[str, list[str]] = {}
    for name, column in columns:
        texts = _list_texts(column)
        if texts:
            cells.setdefault(name, []).extend(texts)
    labels = [text for axis in (getattr(table, "index", None), names) for text in _list_texts(axis)]
    return {"text": str(table), "cells": cells, "labels": labels} if cells or labels else str(table)


def get_printed_form(description: Any) -> Any:
    """Return the printed form from a result of `describe_table`, before or after review."""
    return description.get("text", "") if isinstance(description, dict) else description


def _list_texts(column: Any) -> list[str]:
    """Return the distinct cells of a column as text, without numbers and times."""
    cells = column if isinstance(column, list) else []
    # The column may not be an array, or it may be a tensor that gives its numbers only on a CPU.
    with suppress(AttributeError, TypeError, RuntimeError):
        array = column.__array__()
        if array.dtype.kind not in _NUMERIC_KINDS:
            cells = array.ravel().tolist()
    return list(dict.fromkeys(str(cell) for cell in cells if not isinstance(cell, Number | date | time | timedelta)))
