"""Render the audit report as one HTML page to print and sign. The page has no scripts or links.

The template is `sluicegate/admin/templates/audit_report.html`. The web UI shows the same report within its own page,
because it allows no inline styles.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import resources
from typing import TYPE_CHECKING, Any, Final

from sluicegate.admin import report_wording
from sluicegate.text.formatting import (
    format_count,
    format_lower_bound,
    format_percent,
    format_time,
    format_upper_bound,
)
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from jinja2 import Template

    from sluicegate.processors.reports.audit import AuditReport

TEMPLATE: Final = "audit_report.html"
STYLESHEET: Final = "audit_report.css"
ENTRIES_MAX: Final = 500
"""How many entries of one list are on the page; --json has all."""
TEXT_CHARS_MAX: Final = 2_000
"""The maximum length of one text on the page."""
SCALE_LEFT: Final = 170
SCALE: Final = 320
"""The x coordinate at which the axis of a plot begins, and the length of that axis."""


def read_stylesheet() -> str:
    """Return the report's CSS."""
    return _read_template(STYLESHEET)


def render_report(audit_report: AuditReport, *, source: str, tenant: str, only_body: bool = False) -> str:
    """Render the HTML. ``source`` says where the log was read from. Untrusted text is escaped and made visible.

    With ``only_body``, the result is the content of `<body>`, for a page that loads `read_stylesheet` itself.
    """
    template = _load_template(
        TEMPLATE,
        when=format_time,
        percent=_with_no_break_percent(format_percent),
        at_least=_with_no_break_percent(format_lower_bound),
        at_most=_with_no_break_percent(format_upper_bound),
        counted=format_count,
        duration=report_wording.format_span,
        thousands=lambda number: "never" if number is None else f"{number:,}",
        to_x=lambda value, top: round(SCALE_LEFT + SCALE * value / top, 1) if top else SCALE_LEFT,
    )
    return template.render(
        report=audit_report,
        evidence=audit_report.evidence,
        only_body=only_body,
        source=source,
        tenant=tenant,
        describe_rate=_with_no_break_percent(report_wording.describe_rate),
        describe_correction=_with_no_break_percent(report_wording.describe_correction),
        describe_open_samples=report_wording.describe_open_samples,
        review_texts=report_wording.REVIEW_TEXTS,
        tables=(("agent", audit_report.agents), ("topic", audit_report.topics), ("stratum", audit_report.strata)),
        entries_max=ENTRIES_MAX,
    )


def _load_template(name: str, **filters: Callable[..., Any]) -> Template:
    """Load a template of this package. It escapes HTML and makes invisible characters visible."""
    from jinja2 import Environment, FunctionLoader, StrictUndefined

    environment = Environment(
        loader=FunctionLoader(_read_template),
        autoescape=True,
        undefined=StrictUndefined,
        finalize=_escape_value,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    environment.filters.update(filters)
    return environment.get_template(name)


def _read_template(name: str) -> str:
    return (resources.files("sluicegate.admin") / "templates" / name).read_text(encoding="utf-8")


def _with_no_break_percent(formatter: Callable[..., str]) -> Callable[..., str]:
    """Wrap a formatter so that its text has a no-break space before `%`."""
    return lambda *args: formatter(*args).replace(" %", "\N{NO-BREAK SPACE}%")


def _escape_value(value: Any) -> Any:
    """Escape invisible characters in a string; markup comes only from the template's own macros."""
    return escape_line(value, TEXT_CHARS_MAX) if type(value) is str else value
