"""Pause, stop and revoke. The page shows what a command affects before it is sent."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec
from starlette.responses import Response

from sluicegate.clients.desk.request import Request
from sluicegate.schemas.codec import converted
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.web.site import words
from sluicegate.web.site.language import N_, _
from sluicegate.web.site.visits import Notice, Visit
from sluicegate.web.site.world import SwitchWord

EFFECTS: Final[Mapping[SwitchWord, str]] = {
    "pause": N_("Nothing in this scope starts until you resume it. Running jobs continue."),
    "resume": N_("Jobs that were held are checked again within a minute."),
    "stop": N_("Nothing in this scope starts, and running jobs are told to stop. Their changes are not undone."),
    "revoke": N_("Allowed jobs that have not started never will. Running jobs continue."),
}
_DONE: Final[Mapping[SwitchWord, str]] = {
    "pause": N_("Paused"),
    "resume": N_("Resumed"),
    "stop": N_("Stopped"),
    "revoke": N_("Revoked"),
}
_PERMITTED: Final = (
    "SELECT g.job_id AS job_id, any(d.agent_id) AS agent_id, any(d.topic) AS topic, any(d.risk_tags) AS tags, "
    "max(s.job_id != '') AS started FROM granted AS g "
    "LEFT ANY JOIN decisions AS d ON d.job_id = g.job_id LEFT ANY JOIN started AS s ON s.grant_id = g.grant_id "
    "LEFT ANY JOIN (SELECT grant_id FROM ended UNION ALL SELECT grant_id FROM outputs) AS e ON e.grant_id = g.grant_id "
    "WHERE g.log_timestamp > now() - INTERVAL 1 DAY AND e.grant_id = '' GROUP BY job_id LIMIT 5000"
)
"""Jobs with a grant and neither an end nor an output: they run, or may start."""


class Switching(msgspec.Struct, forbid_unknown_fields=True):
    """One command. ``scope`` is `everything`, `agent:ID`, `topic:GLOB`, `tag:TAG` or `job:AGENT/ID`."""

    word: SwitchWord
    scope: str
    reason: str


class Hit(msgspec.Struct, frozen=True, kw_only=True):
    """What a command would affect."""

    waiting: list[Request]
    running: list[str]
    permitted: list[str]
    known: bool
    """Whether ClickHouse could say what runs."""


def hit(visit: Visit, scope: str) -> Hit:
    """What is in a scope now: open requests, running jobs, jobs that may start."""
    covers = visit.world.switches.covers
    waiting = [
        request
        for request in visit.world.desk.requests()
        if covers(scope, request.agent_id, request.topic, request.risk_tags, request.job_id)
    ]
    try:
        rows: list[dict[str, Any]] = visit.world.auditor.query(_PERMITTED).dicts()
    except SluicegateError:
        return Hit(waiting=waiting, running=[], permitted=[], known=False)
    inside = [row for row in rows if covers(scope, row["agent_id"], row["topic"], tuple(row["tags"]), row["job_id"])]
    return Hit(
        waiting=waiting,
        running=[row["job_id"] for row in inside if row["started"]],
        permitted=[row["job_id"] for row in inside if not row["started"]],
        known=True,
    )


def _checked(visit: Visit, said: Switching) -> Switching:
    fault = visit.world.switches.fault(said.scope)
    if fault is not None:
        raise BadInput(fault)
    if not said.reason.strip():
        raise BadInput(_("enter a reason; it is recorded with the command"))
    return said


def state(visit: Visit) -> Response:
    """The control state, in JSON."""
    return visit.json(visit.world.switches.now())


def commanded(visit: Visit) -> Response:
    """A command that came as JSON."""
    said = _checked(visit, visit.taken(Switching))
    return visit.json(visit.world.switches.throw(visit.me.id, said.word, said.scope, said.reason))


def show(visit: Visit, **more: Any) -> Response:
    """The page: what is paused, and the form."""
    asked = {name: visit.field(name) or visit.asked(name) for name in ("word", "scope", "reason")}
    return visit.page(
        "control.html",
        switched=visit.world.switches.now(),
        effects=EFFECTS,
        asked=asked,
        **{"found": None, **more},
    )


def command(visit: Visit) -> Response:
    """First show what it would affect; send it when the person confirms."""
    plain = {name: visit.field(name) for name in ("word", "scope", "reason")}
    try:
        said = _checked(visit, converted(plain, Switching))
    except (BadInput, msgspec.ValidationError) as error:
        text = str(error) if isinstance(error, BadInput) else _("choose a command")
        return show(visit, status=400, notice=Notice(words.sentence(text), "bad"))
    if visit.field("sure") != "yes":
        return show(visit, found=hit(visit, said.scope))
    return visit.go("/control", send(visit, said))


def send(visit: Visit, said: Switching) -> Notice:
    """Give a command in this person's name, and say how it went. Raises BadInput or Unavailable."""
    _checked(visit, said)
    obeyed = visit.world.switches.throw(visit.me.id, said.word, said.scope, said.reason)
    if obeyed.refused:
        return Notice(_("Refused: {why}.", why=obeyed.refused), "bad")
    if obeyed.missing:
        text = _(
            "Sent, but {count} gate processes have not confirmed it. Check that they are running.", count=obeyed.missing
        )
        return Notice(text, "bad")
    return Notice(_("{done}: {scope}. Every gate process confirmed it.", done=_(_DONE[said.word]), scope=said.scope))
