"""Build the history on an agent's page, which shows why the agent was stopped or its autonomy level changed.

The history merges operators' commands, changes of level, incidents and refusals at a limit, newest first:

    Resumed
    Paused
    Demoted from level 2 to 1
    Incident

A command with a wider scope, such as `everything` or `topic:job.deploy.*`, is included if it covers the agent's work.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import cache
from sqlite3 import Row
from typing import Final, NamedTuple

from sluicegate.web.index.agent_scores import list_latest_topics
from sluicegate.web.site.commands import AcceptedCommand
from sluicegate.web.site.language import N_, _, ngettext
from sluicegate.web.site.request_context import RequestContext

EVERYTHING: Final = "everything"
TOPICS_MAX: Final = 50
HELD_MAX: Final = 1_000
_COMMANDS: Final = {
    "pause": (N_("Paused"), "wait"),
    "resume": (N_("Resumed"), "good"),
    "stop": (N_("Stopped"), "bad"),
    "revoke": (N_("Allowed jobs revoked"), "bad"),
    "set_level": (N_("An operator set level {level}"), "accent"),
    "break_glass": (N_("Emergency access opened"), "accent"),
}
_CHANGES: Final = {
    "requested": (N_("Sign-off requested for level {level}"), ""),
    "promoted": (N_("Promoted from level {before} to {level}"), "good"),
    "demoted": (N_("Demoted from level {before} to {level}"), "bad"),
    "set": (N_("Moved from level {before} to {level}"), "accent"),
    "version_reset": (N_("A new version starts at level {level}"), ""),
}
_INCIDENT_HEADINGS: Final = {"incident": N_("Incident"), "breach": N_("A job broke its limits")}
_SET_WITHOUT_REASON: Final = "set by a person"
"""What the gate records if an operator's command has no reason."""
_SIGN_OFF_REASON_SQL: Final = """SELECT reason FROM verdicts WHERE 'person/' || person = ? AND request_id = (
    SELECT request_id FROM agent_levels WHERE agent = ? AND domain = ? AND number < ? AND change = 'requested'
    ORDER BY number DESC LIMIT 1)"""


class HistoryEntry(NamedTuple):
    """One event in an agent's history. ``scope`` is set for a command whose scope is not exactly this agent.

    ``reason`` is shown in quotation marks. ``note`` is the gate's own wording, and is shown without them.
    """

    at_ms: int
    heading: str
    tone: str
    reason: str
    by: str = ""
    scope: str = ""
    domain: str = ""
    job_id: str = ""
    note: str = ""


def make_scope_matcher(ctx: RequestContext, agent_id: str) -> Callable[[str], bool]:
    """Return a predicate: does a scope cover the agent, one of its jobs, or its recent topics and tags?"""
    index, is_in_scope = ctx.app_state.index, ctx.app_state.control.is_in_scope
    recent_work = [
        (row["topic"], tuple(row["tags"].split())) for row in list_latest_topics(index, agent_id)[:TOPICS_MAX]
    ]
    sql = "SELECT code FROM agent_troubles WHERE agent = ? AND kind = 'held' ORDER BY hour DESC LIMIT ?"
    known_scopes = {EVERYTHING, f"agent:{agent_id}", *(row[0] for row in index.rows(sql, (agent_id, HELD_MAX)))}

    @cache
    def matches(scope: str) -> bool:
        if scope in known_scopes or scope.startswith(f"job:{agent_id}/"):
            return True
        return scope.startswith(("topic:", "tag:")) and any(
            is_in_scope(scope, agent_id, *topic_and_tags, "") for topic_and_tags in recent_work
        )

    return matches


def describe_command(ctx: RequestContext, agent_id: str, command: AcceptedCommand) -> HistoryEntry:
    """Describe a command as a history entry."""
    heading, tone = _COMMANDS[command.kind]
    if command.kind == "set_level" and command.by.startswith("person/"):
        heading = N_("A lead set level {level}")
    scope = "" if command.scope == f"agent:{agent_id}" else command.scope
    by = _format_signer(ctx, command.by)
    return HistoryEntry(
        command.at_ms, _(heading, level=command.level), tone, command.reason, by, scope, command.domain or ""
    )


def build_history(
    ctx: RequestContext, agent_id: str, commands: Sequence[AcceptedCommand], hidden: Collection[str], count: int
) -> tuple[list[HistoryEntry], bool]:
    """Return the last ``count`` entries of each kind, newest first, and whether there are more.

    The limit is per kind, so that one kind cannot crowd out another. Jobs with the ``hidden`` ids are left out.
    """
    groups = [
        [describe_command(ctx, agent_id, command) for command in commands[: count + 1]],
        _list_level_changes(ctx, agent_id, count + 1),
        *(_list_troubles(ctx, agent_id, kind, count + 1) for kind in (*_INCIDENT_HEADINGS, "limit")),
    ]
    entries = [entry for group in groups for entry in group[:count] if not (entry.job_id and entry.job_id in hidden)]
    return sorted(entries, key=lambda entry: -entry.at_ms), any(len(group) > count for group in groups)


def _list_level_changes(ctx: RequestContext, agent_id: str, count: int) -> list[HistoryEntry]:
    entries = []
    sql = "SELECT * FROM agent_levels WHERE agent = ? ORDER BY number DESC LIMIT ?"
    for row in ctx.app_state.index.rows(sql, (agent_id, count)):
        text, tone = _CHANGES[row["change"]]
        heading = _(text, level=row["level"], before=row["level_before"])
        by = _format_signer(ctx, row["person"])
        reason = _find_persons_reason(ctx, row)
        note = "" if reason else row["reason"]
        entries.append(
            HistoryEntry(row["at_ms"], heading, tone, reason, by, domain=row["domain"], job_id=row["job_id"], note=note)
        )
    return entries


def _find_persons_reason(ctx: RequestContext, change: Row) -> str:
    """Return what a person wrote about a row of `agent_levels`; empty if there is only the gate's reason."""
    if change["change"] == "set" and change["reason"] != _SET_WITHOUT_REASON:
        return str(change["reason"])
    if change["change"] != "promoted" or not change["person"]:
        return ""
    # The gate records only "signed off". The person's words are in their verdict on the request before it.
    keys = (change["person"], change["agent"], change["domain"], change["number"])
    verdicts = ctx.app_state.index.rows(_SIGN_OFF_REASON_SQL, keys)
    return (verdicts[-1]["reason"] or "") if verdicts else ""


def _list_troubles(ctx: RequestContext, agent_id: str, kind: str, count: int) -> list[HistoryEntry]:
    """Return the latest entries of one kind from `agent_troubles`: `incident`, `breach` or `limit`."""
    sql = "SELECT * FROM agent_troubles WHERE agent = ? AND kind = ? ORDER BY hour DESC, at_ms DESC LIMIT ?"
    rows = ctx.app_state.index.rows(sql, (agent_id, kind, count))
    if kind in _INCIDENT_HEADINGS:
        return [
            HistoryEntry(row["at_ms"], _(_INCIDENT_HEADINGS[kind]), "bad", row["text"], job_id=row["job_id"])
            for row in rows
        ]
    headings = [
        ngettext(
            "Refused {count} time because a limit was reached",
            "Refused {count} times because a limit was reached",
            row["n"],
        )
        for row in rows
    ]
    return [
        HistoryEntry(row["at_ms"], heading, "wait", "", note=row["text"])
        for row, heading in zip(rows, headings, strict=True)
    ]


def _format_signer(ctx: RequestContext, key_id: str) -> str:
    """Return a display name for a key id. Operators choose key names freely, so the key id is shown, too."""
    kind, _slash, name = key_id.partition("/")
    if kind == "person":
        return ctx.policy.get_display_name(name)
    is_known_person = kind == "operator" and ctx.policy.desk.get_person(name) is not None
    return f"{ctx.policy.get_display_name(name)} ({key_id})" if is_known_person else key_id
