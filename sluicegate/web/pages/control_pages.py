"""The control page, on which an operator pauses, resumes, stops or revokes jobs.

The form takes two steps, so that the operator sees how far a command reaches before sending it. For example, `pause`
with the scope `topic:job.deploy.*` first shows the waiting requests and the running jobs of those topics. Only the
confirmed form sends the command. The JSON API sends it at once.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

import msgspec
from starlette.responses import Response

from sluicegate.clients.auditor import Auditor
from sluicegate.clients.desk.request import Request
from sluicegate.schemas.codec import from_builtins
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.streams.process.threads import start_thread
from sluicegate.web.site import ui_text
from sluicegate.web.site.app_state import CommandResult, ControlAction
from sluicegate.web.site.language import N_, _
from sluicegate.web.site.request_context import Notice, RequestContext

EFFECTS: Final[Mapping[ControlAction, str]] = {
    "pause": N_("Nothing in this scope starts until you resume it. Running jobs continue."),
    "resume": N_("Jobs that were held are checked again within a minute."),
    "stop": N_("Nothing in this scope starts, and running jobs are told to stop. Their changes are not undone."),
    "revoke": N_("Jobs that are allowed but have not started will never start. Running jobs continue."),
}
_DONE_LABELS: Final[Mapping[ControlAction, str]] = {
    "pause": N_("Paused"),
    "resume": N_("Resumed"),
    "stop": N_("Stopped"),
    "revoke": N_("Revoked"),
}
_RECENT: Final = "WHERE log_timestamp > now() - INTERVAL 1 DAY - INTERVAL 1 HOUR"
"""Keeps older events out of the joins' memory. The extra hour allows for differences between the brokers' clocks."""
_ACTIVE_GRANTS_SQL: Final = (
    "SELECT g.job_id AS job_id, g.agent_id AS agent_id, any(g.topic) AS topic, any(g.judged_tags) AS tags, "  # noqa: S608
    "max(s.job_id != '') AS started FROM granted AS g "
    f"LEFT ANY JOIN (SELECT grant_id, job_id FROM attempt_started {_RECENT}) AS s ON s.grant_id = g.grant_id "
    f"LEFT ANY JOIN (SELECT grant_id FROM ended {_RECENT} UNION ALL SELECT grant_id FROM outputs {_RECENT}) AS e "
    "ON e.grant_id = g.grant_id "
    "WHERE g.log_timestamp > now() - INTERVAL 1 DAY AND e.grant_id = '' "
    "GROUP BY agent_id, job_id LIMIT 5000"
)
"""Finds the jobs that were granted in the last day and have no end or output yet. They are running, or may start."""


class CommandBody(msgspec.Struct, forbid_unknown_fields=True):
    """One command. ``scope`` is `everything`, `agent:ID`, `topic:GLOB`, `tag:TAG` or `job:AGENT/ID`."""

    word: ControlAction
    scope: str
    reason: str


class AffectedWork(msgspec.Struct, frozen=True, kw_only=True):
    """What a command would affect."""

    waiting: list[Request]
    running: list[str]
    permitted: list[str]
    is_known: bool
    """Whether the running jobs could be read from ClickHouse."""


def find_affected_work(ctx: RequestContext, scope: str) -> AffectedWork:
    """Find what a scope covers now: open requests, running jobs, and jobs that may start."""
    is_in_scope = ctx.app_state.control.is_in_scope
    waiting = [
        request
        for request in ctx.app_state.desk.requests(reader=ctx.me.id)
        if is_in_scope(scope, request.agent_id, request.topic, request.risk_tags, request.job_id)
    ]
    try:
        rows: list[dict[str, Any]] = ctx.app_state.auditor.query(_ACTIVE_GRANTS_SQL, raw=True).dicts()
    except SluicegateError:
        return AffectedWork(waiting=waiting, running=[], permitted=[], is_known=False)
    matching = [
        row for row in rows if is_in_scope(scope, row["agent_id"], row["topic"], tuple(row["tags"]), row["job_id"])
    ]
    return AffectedWork(
        waiting=waiting,
        running=[row["job_id"] for row in matching if row["started"]],
        permitted=[row["job_id"] for row in matching if not row["started"]],
        is_known=True,
    )


def _validate_command(ctx: RequestContext, body: CommandBody) -> CommandBody:
    fault = ctx.app_state.control.validate_scope(body.scope)
    if fault is not None:
        raise BadInput(fault)
    if not body.reason.strip():
        raise BadInput(_("enter a reason; it is recorded with the command"))
    return body


def get_state_json(ctx: RequestContext) -> Response:
    """Return the control state as JSON."""
    return ctx.json(ctx.app_state.control.get_state())


def send_command_json(ctx: RequestContext) -> Response:
    """Send the command in the JSON body."""
    body = _validate_command(ctx, ctx.parse_json(CommandBody))
    return ctx.json(ctx.app_state.control.send_command(ctx.me.id, body.word, body.scope, body.reason))


def _wake_clickhouse(auditor: Auditor) -> None:
    with suppress(SluicegateError):  # the preview says so if it is still unavailable
        auditor.health()


def show_control(ctx: RequestContext, **context: Any) -> Response:
    """Show what is paused, and the command form."""
    # The preview needs ClickHouse, which may have to start first. Start it now, while the operator fills in the form,
    # to save time in an emergency.
    start_thread("wake", _wake_clickhouse, ctx.app_state.auditor)
    form_values = {name: ctx.form_field(name) or ctx.query_param(name) for name in ("word", "scope", "reason")}
    return ctx.render(
        "control.html",
        control_status=ctx.app_state.control.get_state(),
        effects=EFFECTS,
        form_values=form_values,
        **{"affected": None, **context},
    )


def handle_command_form(ctx: RequestContext) -> Response:
    """Preview what the command would affect, and send it once the user confirms."""
    fields = {name: ctx.form_field(name) for name in ("word", "scope", "reason")}
    try:
        body = _validate_command(ctx, from_builtins(fields, CommandBody))
    except (BadInput, msgspec.ValidationError) as error:
        text = str(error) if isinstance(error, BadInput) else _("choose a command")
        return show_control(ctx, status=400, notice=Notice(ui_text.to_sentence(text), "bad"))
    if ctx.form_field("sure") != "yes":
        return show_control(ctx, affected=find_affected_work(ctx, body.scope))
    return ctx.redirect("/control", send_command(ctx, body))


def send_command(ctx: RequestContext, body: CommandBody) -> Notice:
    """Send a command in the user's name; return a notice with the result. Raises BadInput or Unavailable."""
    _validate_command(ctx, body)
    result = ctx.app_state.control.send_command(ctx.me.id, body.word, body.scope, body.reason)
    return describe_failure(result) or Notice(
        _("{done}: {scope}. Every gate process confirmed it.", done=_(_DONE_LABELS[body.word]), scope=body.scope)
    )


def describe_failure(result: CommandResult) -> Notice | None:
    """Return a notice if a gate has refused a command or has not confirmed it; else None."""
    if result.refused:
        return Notice(_("Refused: {why}.", why=result.refused), "bad")
    if result.missing:
        text = _(
            "Sent, but {count} gate processes have not confirmed it. Check that they are running.", count=result.missing
        )
        return Notice(text, "bad")
    return None
