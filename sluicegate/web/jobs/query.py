"""The query string of the list of jobs. Pure."""

from __future__ import annotations

import datetime
import re
from collections.abc import Mapping
from typing import Any, Final

from sluicegate.schemas.errors import BadInput
from sluicegate.web.index.search import Place, Wanted
from sluicegate.web.site.job_words import DECISIONS, OUTCOMES
from sluicegate.web.site.language import N_, _, reader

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
_OLD_STATES: Final = {"held": "paused", "granted": "queued"}
"""Links of earlier versions name these states."""
TEXTS: Final = ("words", "agent", "topic", "rule", "reviewer")
NAMES: Final = (*TEXTS, *CHOICES, "amount_above", "day", "from", "to", "after")
_AMOUNT: Final = re.compile(r"(-?(?:\d{1,15}|[1-9]\d{0,2}(?:[., ]\d{3}){1,4}))(?:[.,](\d{1,2}))?", re.ASCII)
"""Three digits after a mark are thousands, fewer are cents. So a link means the same in every language."""
_PLACE: Final = re.compile(r"(-?\d+(?:\.\d+)?(?:e[+-]\d+)?)_(\d{1,15})_(\d{1,15})_(\d{1,15})", re.ASCII)


def wanted_of(asked: Mapping[str, str]) -> Wanted:
    """What these parameters ask for; none is empty. A day is one of the reader's zone. Raises BadInput."""
    if asked.get("outcome") in _OLD_STATES:
        asked = {**asked, "outcome": _OLD_STATES[asked["outcome"]]}
    for name, text in asked.items():
        known = CHOICES.get(name, (text,))
        if name not in NAMES:  # a filter that is ignored would give a wrong answer
            raise _unknown(name, ", ".join(NAMES))
        if text not in known:
            raise _unknown(f"{name}={text}", ", ".join(known))
        if len(text) > CHARS_MAX or len(text.split()) > WORDS_MAX or "\0" in text:
            said = _("use at most {words} words and {most} plain characters", words=WORDS_MAX, most=CHARS_MAX)
            raise BadInput(f"`{name}`: {said}")
    begins, ends = ([_time(asked[name])] if name in asked else [] for name in ("from", "to"))
    if "day" in asked:
        begins.append(_midnight(asked["day"], 0))
        ends.append(_midnight(asked["day"], 1))
    same: dict[str, Any] = {name: asked[name] for name in (*TEXTS, *CHOICES) if name in asked}
    return Wanted(
        **{**same, "quarantined": "quarantined" in asked},
        amount_above=_amount(asked["amount_above"]) if "amount_above" in asked else None,
        from_ms=max(begins, default=None),
        to_ms=min(ends, default=None),
        after=_place(asked["after"]) if "after" in asked else None,
    )


def place_text(place: Place | None) -> str | None:
    """The value of `after` that leads to a place."""
    return None if place is None else "_".join(map(str, place))


def _unknown(text: str, known: str) -> BadInput:
    return BadInput(_("`{text}` is unknown; use one of these: {known}", text=text[:CHARS_MAX], known=known))


def _place(text: str) -> Place:
    if (found := _PLACE.fullmatch(text)) is None:
        raise BadInput(_("`{text}` is no place in the list; search again", text=text))
    return float(found[1]), int(found[2]), int(found[3]), int(found[4])


def _amount(text: str) -> float:
    if (found := _AMOUNT.fullmatch(text)) is None:
        raise BadInput(_("`{text}` is no amount; write a number such as 5000", text=text))
    return float(f"{re.sub('[., ]', '', found[1])}.{found[2] or 0}")


def _time(text: str) -> int:
    if not re.fullmatch(r"[0-9]{1,14}", text):
        raise BadInput(_("`{text}` is no time; give milliseconds since 1970, or choose a day", text=text))
    return int(text)


def _midnight(day: str, days_later: int) -> int:
    try:
        date = datetime.date.fromisoformat(day) + datetime.timedelta(days_later)
        return max(0, int(datetime.datetime.combine(date, datetime.time(), reader().zone).timestamp()) * 1000)
    except (ValueError, OverflowError):
        raise BadInput(_("`{text}` is no day; write it like 2026-12-24", text=day)) from None
