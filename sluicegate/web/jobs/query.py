"""Parse the query string of the list of jobs into a `JobQuery`. Pure.

    >>> query = parse_query({"approved": "nobody", "amount_above": "5,000"})
    >>> query.approved, query.amount_above
    ('nobody', 5000.0)

An unknown parameter or choice is an error, because a list that ignored a mistyped filter would look like an answer.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Mapping
from typing import Any, Final

from sluicegate.schemas.errors import BadInput
from sluicegate.web.index.search import Cursor, JobQuery
from sluicegate.web.site.job_text import DECISIONS, OUTCOMES
from sluicegate.web.site.language import N_, _, get_locale

CHARS_MAX: Final = 300
WORDS_MAX: Final = 6
CHOICES: Final[Mapping[str, Mapping[str, str]]] = {
    "outcome": OUTCOMES,
    "decision": DECISIONS,
    "approved": {"nobody": N_("Nobody"), "person": N_("A person")},
    "quarantined": {"yes": N_("Output quarantined")},
    "sort": {
        "newest": N_("Newest first"),
        "oldest": N_("Oldest first"),
        "amount": N_("Largest amount"),
        "waited": N_("Longest wait"),
    },
}
TEXT_PARAMS: Final = ("words", "agent", "topic", "conversation", "user", "rule", "reviewer")
PARAM_NAMES: Final = (*TEXT_PARAMS, *CHOICES, "amount_above", "day", "from", "to", "after")
_AMOUNT: Final = re.compile(r"(-?(?:\d{1,15}|[1-9]\d{0,2}(?:[., ]\d{3}){1,4}))(?:[.,](\d{1,2}))?", re.ASCII)
"""Matches an amount, such as `5,000.50` or `5.000,50`.

Three digits after a separator are thousands, and fewer are cents. So a link means the same in every language.
"""
_CURSOR: Final = re.compile(r"(-?\d+(?:\.\d+)?(?:e[+-]\d+)?)_(\d{1,15})_(\d{1,15})_(\d{1,15})", re.ASCII)


def parse_query(params: Mapping[str, str]) -> JobQuery:
    """Parse non-empty query parameters. A day is taken in the user's time zone. Raises BadInput."""
    for name, text in params.items():
        allowed = CHOICES.get(name, (text,))
        if name not in PARAM_NAMES:  # a filter that is ignored would give a wrong answer
            raise _build_unknown_error(name, ", ".join(PARAM_NAMES))
        if text not in allowed:
            raise _build_unknown_error(f"{name}={text}", ", ".join(allowed))
        if len(text) > CHARS_MAX or len(text.split()) > WORDS_MAX or "\0" in text:
            message = _("use at most {words} words and {most} plain characters", words=WORDS_MAX, most=CHARS_MAX)
            raise BadInput(f"`{name}`: {message}")
    lower_bounds = [_parse_time_ms(params["from"])] if "from" in params else []
    upper_bounds = [_parse_time_ms(params["to"])] if "to" in params else []
    if "day" in params:
        lower_bounds.append(_parse_midnight_ms(params["day"], 0))
        upper_bounds.append(_parse_midnight_ms(params["day"], 1))
    unchanged: dict[str, Any] = {name: params[name] for name in (*TEXT_PARAMS, *CHOICES) if name in params}
    return JobQuery(
        **{**unchanged, "quarantined": "quarantined" in params},
        amount_above=_parse_amount(params["amount_above"]) if "amount_above" in params else None,
        from_ms=max(lower_bounds, default=None),
        to_ms=min(upper_bounds, default=None),
        after=_parse_cursor(params["after"]) if "after" in params else None,
    )


def format_cursor(cursor: Cursor | None) -> str | None:
    """Format a cursor as the value of the `after` parameter."""
    return None if cursor is None else "_".join(map(str, cursor))


def _build_unknown_error(text: str, allowed: str) -> BadInput:
    return BadInput(_("`{text}` is unknown; use one of these: {known}", text=text[:CHARS_MAX], known=allowed))


def _parse_cursor(text: str) -> Cursor:
    if (match := _CURSOR.fullmatch(text)) is None:
        raise BadInput(_("`{text}` is not a valid position in the list; search again", text=text))
    return float(match[1]), int(match[2]), int(match[3]), int(match[4])


def _parse_amount(text: str) -> float:
    if (match := _AMOUNT.fullmatch(text)) is None:
        raise BadInput(_("`{text}` is not an amount; write a number such as 5000", text=text))
    return float(f"{re.sub('[., ]', '', match[1])}.{match[2] or 0}")


def _parse_time_ms(text: str) -> int:
    if not re.fullmatch(r"[0-9]{1,14}", text):
        raise BadInput(_("`{text}` is not a time; give milliseconds since 1970, or choose a day", text=text))
    return int(text)


def _parse_midnight_ms(day: str, days_later: int) -> int:
    try:
        date = datetime.date.fromisoformat(day) + datetime.timedelta(days_later)
        return max(0, int(datetime.datetime.combine(date, datetime.time(), get_locale().zone).timestamp()) * 1000)
    except (ValueError, OverflowError):
        raise BadInput(_("`{text}` is not a date; write it like 2026-12-24", text=day)) from None
