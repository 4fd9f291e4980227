"""Audit reports for the web UI without Kafka, from a small tenant in memory."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from sluicegate.processors.reports.audit import AuditReport, build_audit_report
from sluicegate.schemas.codec import from_json
from sluicegate.web.services.reports import ReportRunner
from sluicegate.web.site.publishing import AuditPeriod
from tests.support.web.web_world import WebUi
from tests.support.worlds.audit_world import build_audited_world
from tests.support.worlds.world import CODEC, OPERATORS, TENANT


def add_audit_reports(web_ui: WebUi) -> Callable[[AuditPeriod], AuditReport]:
    """Let the web UI make reports, which pass through JSON as those of its child process do. Return their source."""
    records = build_audited_world(15).records()

    def build(period: AuditPeriod) -> AuditReport:
        return build_audit_report(records, CODEC, TENANT, OPERATORS, (period.from_ms, period.to_ms), period.agent_id)

    web_ui.app_state.audit_reports = ReportRunner(
        lambda period: from_json(msgspec.json.encode(build(period)), AuditReport), lambda period: period
    )
    return build
