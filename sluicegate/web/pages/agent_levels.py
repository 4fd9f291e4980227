"""The forms on an agent's page with which a lead or an operator sets its level, or reports an incident.

    POST /levels/AGENT       as `sluicegate agents level AGENT LEVEL --reason ...`
    POST /incidents/AGENT    as `sluicegate agents incident AGENT --kind ... --note ...`

Both are signed with the person's own key. The checks here only explain a mistake early: the control state and the gate
check the signer themselves (`streams/control/terms.py`).
"""

from __future__ import annotations

from collections.abc import Callable
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

from starlette.responses import Response

from sluicegate.policies.documents.models import AgentEntry
from sluicegate.policies.rules.intents import NAME_CHARS_MAX
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.web.pages.agent_pages import show_agent
from sluicegate.web.pages.control_pages import describe_failure
from sluicegate.web.site import ui_text
from sluicegate.web.site.commands import REASON_CHARS_MAX
from sluicegate.web.site.language import _
from sluicegate.web.site.request_context import HttpError, Notice, RequestContext

FIELDS: Final = ("level", "domain", "why", "kind", "note", "job")


def _choose_signer(ctx: RequestContext) -> str:
    """Return the key id under which the user signs. Raises HttpError if they may not, or cannot here."""
    if not (ctx.me.may("lead") or ctx.me.may("operate")):
        raise HttpError(HTTPStatus.FORBIDDEN, _("you need the role `lead` or `operator` in `reviewers.yaml`"))
    if ctx.policy.web_entry is not None:
        raise HttpError(HTTPStatus.FORBIDDEN, _("this web UI does not have your own key; use the command line"))
    return f"{'operator' if ctx.me.may('operate') else 'person'}/{ctx.me.id}"


def _read_text(ctx: RequestContext, name: str) -> str:
    text = ctx.form_field(name)
    if not 0 < len(text) <= REASON_CHARS_MAX:
        raise BadInput(_("fill in the form; each text needs 1 to {most} characters", most=REASON_CHARS_MAX))
    return text


def _set_level(ctx: RequestContext, signer: str, agent: AgentEntry) -> Notice:
    terms, domain = ctx.policy.compiled.autonomy, ctx.form_field("domain")
    level = next((one for one in (terms.levels if terms else ()) if str(one) == ctx.form_field("level")), None)
    if terms is None or level is None or domain not in terms.domains:
        raise BadInput(_("the active policy has no such level or domain; choose again"))
    if level and agent.owner == ctx.me.id and not ctx.me.may("operate"):
        raise BadInput(_("you own this agent, so you can only set its level to 0; ask another lead or an operator"))
    result = ctx.app_state.control.set_level(signer, agent.id, level, domain, _read_text(ctx, "why"))
    return describe_failure(result) or Notice(_("Level {level} applies from the agent's next job.", level=level))


def _report_incident(ctx: RequestContext, signer: str, agent: AgentEntry) -> Notice:
    job_id = ctx.form_field("job")
    if len(job_id) > NAME_CHARS_MAX:
        raise BadInput(_("the id of a job has at most {most} characters", most=NAME_CHARS_MAX))
    ctx.app_state.control.report_incident(signer, agent.id, _read_text(ctx, "kind"), _read_text(ctx, "note"), job_id)
    return Notice(_("The incident is in the log. Reload this page in a moment to see what the gate has done."))


def _handle_form(ctx: RequestContext, send: Callable[[RequestContext, str, AgentEntry], Notice]) -> Response:
    """Send a form. If that fails, the agent's page comes back with what was typed."""
    signer, agent_id = _choose_signer(ctx), ctx.path_param("agent_id")
    typed = {name: ctx.form_field(name) for name in FIELDS if name in ctx.form}
    try:
        agent = ctx.policy.compiled.get_agent(agent_id)
        if agent is None:
            raise BadInput(_("the active policy does not list this agent"))
        notice = send(ctx, signer, agent)
    except SluicegateError as error:
        status = HTTPStatus.SERVICE_UNAVAILABLE if isinstance(error, Unavailable) else HTTPStatus.BAD_REQUEST
        return show_agent(ctx, status=status, notice=Notice(ui_text.to_sentence(str(error)), "bad"), typed=typed)
    if notice.tone == "bad":
        return show_agent(ctx, status=HTTPStatus.CONFLICT, notice=notice, typed=typed)
    return ctx.redirect(f"/agents/{quote(agent_id)}", notice)


def handle_level_form(ctx: RequestContext) -> Response:
    """Set the agent's level, and wait until every gate has answered."""
    return _handle_form(ctx, _set_level)


def handle_incident_form(ctx: RequestContext) -> Response:
    """Report an incident of the agent."""
    return _handle_form(ctx, _report_incident)
