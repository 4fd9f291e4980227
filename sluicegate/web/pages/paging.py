"""Parses integers from the query string, such as a page number."""

from __future__ import annotations

import re
from typing import Final

from sluicegate.schemas.errors import BadInput
from sluicegate.web.site.language import _
from sluicegate.web.site.request_context import RequestContext

PAGE_ROWS: Final = 50


def parse_int_param(ctx: RequestContext, name: str, default: int) -> int:
    """Parse a query parameter. Raises BadInput unless it is missing or has 1 to 13 digits (enough for ms)."""
    text = ctx.query_param(name)
    if not re.fullmatch(r"[0-9]{0,13}", text):
        raise BadInput(_("`{name}` in the address must be a whole number; correct it or leave it out", name=name))
    return int(text or default)


def parse_page_number(ctx: RequestContext) -> int:
    """Return the requested page number, from 1. Raises BadInput."""
    return max(1, parse_int_param(ctx, "page", 1))
