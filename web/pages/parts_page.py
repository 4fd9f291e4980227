"""The page that shows every part of which pages are made, for whoever changes them."""

from __future__ import annotations

from typing import Final

from starlette.responses import Response

from sluicegate.schemas.text.titles import Piece, Title
from sluicegate.web.site.visits import Visit

TITLE: Final = Title((Piece("Deploy "), Piece("checkout", True), Piece(" "), Piece("2.4", True)), ("production",))


def show(visit: Visit) -> Response:
    """Each part with example data."""
    return visit.page("parts_page.html", example=TITLE)
