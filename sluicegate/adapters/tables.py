"""Describe data frames and arrays for review. Their printed form leaves out most rows, but a caller can read them all.

They are recognised by numpy's array protocol, which pandas, polars and Arrow have, too. None of them is imported.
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
    cells: dict[str, list[str]] = {}
    for name, column in [("", table)] if names is None else [(str(name), table[name]) for name in names]:
        if texts := _list_texts(column):
            cells.setdefault(name, []).extend(texts)
    labels = [text for axis in (getattr(table, "index", None), names) for text in _list_texts(axis)]
    return {"text": str(table), "cells": cells, "labels": labels} if cells or labels else str(table)


def get_printed_form(description: Any) -> Any:
    """Return the printed form from a result of `describe_table`, before or after review."""
    return description.get("text", "") if isinstance(description, dict) else description


def _list_texts(column: Any) -> list[str]:
    cells = column if isinstance(column, list) else []
    with suppress(
        AttributeError, TypeError, RuntimeError
    ):  # no array, or a tensor that only gives its numbers on a CPU
        if (array := column.__array__()).dtype.kind not in _NUMERIC_KINDS:
            cells = array.ravel().tolist()
    return list(dict.fromkeys(str(cell) for cell in cells if not isinstance(cell, Number | date | time | timedelta)))
