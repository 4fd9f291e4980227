"""Whole numbers from the query string, such as that of a page of a list."""

from __future__ import annotations

import re
from typing import Final

from sluicegate.schemas.errors import BadInput
from sluicegate.web.site.language import _
from sluicegate.web.site.visits import Visit

PAGE_ROWS: Final = 50


def whole_number(visit: Visit, name: str, otherwise: int) -> int:
    """One parameter. Raises BadInput unless it is missing or has 1 to 13 digits, which is enough for a time in ms."""
    text = visit.asked(name)
    if not re.fullmatch(r"[0-9]{0,13}", text):
        raise BadInput(_("`{name}` in the address must be a whole number; correct it or leave it out", name=name))
    return int(text or otherwise)


def page_number(visit: Visit) -> int:
    """The page that is asked for, from 1. Raises BadInput."""
    return max(1, whole_number(visit, "page", 1))
