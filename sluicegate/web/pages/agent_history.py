"""What has stopped an agent or changed what it may do: commands, changes of level, incidents and limits."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import cache
from typing import Final, NamedTuple

from sluicegate.web.index.standing import topics_of
from sluicegate.web.site.commands import Given
from sluicegate.web.site.language import N_, _, ngettext
from sluicegate.web.site.visits import Visit

EVERYTHING: Final = "everything"
TOPICS_MAX: Final = 50
HELD_MAX: Final = 1_000
_COMMANDS: Final = {
    "pause": (N_("Paused"), "wait"),
    "resume": (N_("Resumed"), "good"),
    "stop": (N_("Stopped"), "bad"),
    "revoke": (N_("Allowed jobs revoked"), "bad"),
    "set_level": (N_("Level {level} ordered"), "accent"),
    "break_glass": (N_("Emergency access opened"), "accent"),
}
_CHANGES: Final = {
    "requested": (N_("Sign-off requested for level {level}"), ""),
    "promoted": (N_("Promoted from level {before} to {level}"), "good"),
    "demoted": (N_("Demoted from level {before} to {level}"), "bad"),
    "set": (N_("Moved from level {before} to {level}"), "accent"),
    "anew": (N_("A new version starts at level {level}"), ""),
}
_TROUBLES: Final = {"incident": N_("Incident"), "breach": N_("A job broke its limits")}


class Entry(NamedTuple):
    """One thing that happened. ``scope`` is that of a command about more or less than this agent."""

    at_ms: int
    heading: str
    tone: str
    reason: str
    by: str = ""
    scope: str = ""
    domain: str = ""
    job_id: str = ""


def concerning(visit: Visit, agent_id: str) -> Callable[[str], bool]:
    """Tells whether a scope covers the agent, one of its jobs, or the kind of work that it has lately done."""
    index, covers = visit.world.index, visit.world.switches.covers
    work = [(row["topic"], tuple(row["tags"].split())) for row in topics_of(index, agent_id)[:TOPICS_MAX]]
    sql = "SELECT code FROM agent_troubles WHERE agent = ? AND kind = 'held' ORDER BY hour DESC LIMIT ?"
    known = {EVERYTHING, f"agent:{agent_id}", *(row[0] for row in index.rows(sql, (agent_id, HELD_MAX)))}

    @cache
    def concerns(scope: str) -> bool:
        if scope in known or scope.startswith(f"job:{agent_id}/"):
            return True
        return scope.startswith(("topic:", "tag:")) and any(covers(scope, agent_id, *each, "") for each in work)

    return concerns


def commanded(visit: Visit, agent_id: str, given: Given) -> Entry:
    """A command in words."""
    heading, tone = _COMMANDS[given.kind]
    scope = "" if given.scope == f"agent:{agent_id}" else given.scope
    by = _name(visit, given.by)
    return Entry(given.at_ms, _(heading, level=given.level), tone, given.reason, by, scope, given.domain or "")


def history(
    visit: Visit, agent_id: str, commands: Sequence[Given], hidden: Collection[str], count: int
) -> tuple[list[Entry], bool]:
    """The last ``count`` of each kind, newest first, and whether there are more. So many of one kind hide no other.

    Nothing is told of the jobs with the ``hidden`` ids.
    """
    kinds = [
        [commanded(visit, agent_id, each) for each in commands[: count + 1]],
        _changes(visit, agent_id, count + 1),
        *(_troubles(visit, agent_id, kind, count + 1) for kind in (*_TROUBLES, "limit")),
    ]
    entries = [each for kind in kinds for each in kind[:count] if not (each.job_id and each.job_id in hidden)]
    return sorted(entries, key=lambda each: -each.at_ms), any(len(kind) > count for kind in kinds)


def _changes(visit: Visit, agent_id: str, count: int) -> list[Entry]:
    found = []
    sql = "SELECT * FROM agent_levels WHERE agent = ? ORDER BY number DESC LIMIT ?"
    for row in visit.world.index.rows(sql, (agent_id, count)):
        text, tone = _CHANGES[row["change"]]
        heading, by = _(text, level=row["level"], before=row["level_before"]), _name(visit, row["person"])
        found.append(Entry(row["at_ms"], heading, tone, row["reason"], by, domain=row["domain"], job_id=row["job_id"]))
    return found


def _troubles(visit: Visit, agent_id: str, kind: str, count: int) -> list[Entry]:
    sql = "SELECT * FROM agent_troubles WHERE agent = ? AND kind = ? ORDER BY hour DESC, at_ms DESC LIMIT ?"
    rows = visit.world.index.rows(sql, (agent_id, kind, count))
    if kind in _TROUBLES:
        return [Entry(row["at_ms"], _(_TROUBLES[kind]), "bad", row["text"], job_id=row["job_id"]) for row in rows]
    said = [ngettext("Refused {count} time at a limit", "Refused {count} times at a limit", row["n"]) for row in rows]
    return [Entry(row["at_ms"], heading, "wait", row["text"]) for row, heading in zip(rows, said, strict=True)]


def _name(visit: Visit, key_id: str) -> str:
    """Who is behind a key id. Operators choose their names freely, so the key id stays beside a person's name."""
    kind, _slash, name = key_id.partition("/")
    if kind == "person":
        return visit.policy.name_of(name)
    known = kind == "operator" and visit.policy.desk.person(name) is not None
    return f"{visit.policy.name_of(name)} ({key_id})" if known else key_id
