"""The page on which an auditor makes, opens and downloads the report of `sluicegate audit report`.

    /audit?from=2026-11-01&to=2026-11-30           the form, and how far the report of these days has come
    /audit/report?from=2026-11-01&to=2026-11-30    the report; with `as=file`, the file that `--html` writes

The report lists the open samples, which would give probes away. So only people who decide nothing may open it.
"""

from __future__ import annotations

import datetime
import shlex
from http import HTTPStatus
from typing import Final, NamedTuple
from urllib.parse import urlencode

from markupsafe import Markup
from starlette.responses import HTMLResponse, Response

from sluicegate.admin.report_html import read_stylesheet, render_report
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.web.site import ui_text
from sluicegate.web.site.language import _
from sluicegate.web.site.publishing import AuditPeriod
from sluicegate.web.site.request_context import Notice, RequestContext

DEFAULT_DAYS: Final = 30
_EPOCH: Final = datetime.date(1970, 1, 1)


class _Form(NamedTuple):
    """The fields of the form, as they were typed. The two days are in UTC, and both are included."""

    first_day: str
    last_day: str
    agent: str

    @property
    def query(self) -> str:
        return urlencode({"from": self.first_day, "to": self.last_day, "agent": self.agent})

    def parse(self) -> AuditPeriod:
        """Return the period. Raises BadInput."""
        period = AuditPeriod(_parse_day_ms(self.first_day), _parse_day_ms(self.last_day) + DAY_MS, self.agent or None)
        if period.from_ms >= period.to_ms:
            raise BadInput(_("the last day is before the first day; swap them"))
        return period


def _parse_day_ms(text: str) -> int:
    try:
        day = datetime.date.fromisoformat(text)
    except ValueError:
        day = datetime.date.max
    if not _EPOCH <= day < datetime.date.max:
        raise BadInput(_("`{text}` is not a date; write it like 2026-12-24", text=text))
    return (day - _EPOCH).days * DAY_MS


def _format_day(at_ms: int) -> str:
    return (_EPOCH + datetime.timedelta(milliseconds=at_ms)).isoformat()


def _read_form(ctx: RequestContext) -> _Form:
    first_day = ctx.query_param("from") or _format_day(ctx.now_ms - (DEFAULT_DAYS - 1) * DAY_MS)
    return _Form(first_day, ctx.query_param("to") or _format_day(ctx.now_ms), ctx.query_param("agent"))


def _format_command(period: AuditPeriod) -> str:
    agent = [] if period.agent_id is None else ["--agent", period.agent_id]
    days = f"{_format_day(period.from_ms)}..{_format_day(period.to_ms)}"
    return shlex.join(["sluicegate", "audit", "report", "--since", days, *agent, "--html", "report.html"])


def show_audit(ctx: RequestContext) -> Response:
    """Show the form. If the address names a period, start its report; with `again`, even if there is one already."""
    form, reports = _read_form(ctx), ctx.app_state.audit_reports
    try:
        period = form.parse()
    except BadInput as error:
        notice = Notice(ui_text.to_sentence(str(error)), "bad")
        return ctx.render("audit.html", status=HTTPStatus.BAD_REQUEST, notice=notice, form=form, made=None, command="")
    made = None
    if reports is not None and ctx.query_param("from"):
        made = reports.get_or_start(period, refresh=bool(ctx.query_param("again")))
        if ctx.query_param("again"):  # a reload must not start the report once more
            return ctx.redirect(f"/audit?{form.query}")
    needs_command = reports is None or (made is not None and made.state == "failed")
    return ctx.render("audit.html", form=form, made=made, command=_format_command(period) if needs_command else "")


def show_report(ctx: RequestContext) -> Response:
    """Show or download a finished report. Until there is one, lead to the form. Raises BadInput."""
    form, reports, tenant = _read_form(ctx), ctx.app_state.audit_reports, ctx.app_state.tenant
    period = form.parse()
    report = None if reports is None else reports.get_or_start(period).report
    if report is None:
        return ctx.redirect(f"/audit?{form.query}")
    if ctx.query_param("as") == "file":
        headers = {"content-disposition": f'attachment; filename="audit-{_format_day(period.from_ms)}.html"'}
        return HTMLResponse(render_report(report, source="the log", tenant=tenant), headers=headers)
    body = render_report(report, source="the log", tenant=tenant, only_body=True)
    return ctx.render("audit_report.html", form=form, body=Markup(body))  # noqa: S704  # its template has escaped it


def serve_stylesheet(_ctx: RequestContext) -> Response:
    """Serve the report's CSS, which is the same for everybody."""
    return Response(read_stylesheet(), media_type="text/css")
