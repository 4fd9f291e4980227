"""The audit report as one HTML page to print and sign, without scripts or links."""

from __future__ import annotations

from collections.abc import Callable
from importlib import resources
from typing import TYPE_CHECKING, Any, Final

from sluicegate.cli.audit import report as words
from sluicegate.schemas.safe_text import escape_line
from sluicegate.schemas.wording import at_least, at_most, counted, percent, when

if TYPE_CHECKING:
    from jinja2 import Template

    from sluicegate.processors.reports.allocation import Allocation
    from sluicegate.processors.reports.audit import AuditReport

TEMPLATE: Final = "audit_report.html"
ENTRIES_MAX: Final = 500
"""How many entries of one list are on the page; --json has all."""
TEXT_CHARS_MAX: Final = 2_000
"""How much of one text is on the page."""
SCALE_LEFT: Final = 170
SCALE: Final = 320
"""Where the scale of a plot begins, and its length."""


def page_of(found: AuditReport, *, source: str, tenant: str) -> str:
    """The page. ``source`` says where the log was read from. Foreign text is escaped and made visible."""
    template = template_of(
        TEMPLATE,
        when=when,
        percent=_together(percent),
        at_least=_together(at_least),
        at_most=_together(at_most),
        counted=counted,
        lasted=words.lasted,
        thousands=lambda number: "never" if number is None else f"{number:,}",
        weight=lambda number: "-" if number is None else f"{number:.4f}",
        across=lambda value, top: round(SCALE_LEFT + SCALE * value / top, 1) if top else SCALE_LEFT,
    )
    return template.render(
        report=found,
        evidence=found.evidence,
        source=source,
        tenant=tenant,
        meaning=_together(words.meaning),
        caution=words.caution,
        reviewed=words.REVIEWED,
        advice=advice(found.allocation, found.agent_id),
        tables=(("agent", found.agents), ("topic", found.topics), ("stratum", found.strata)),
        entries_max=ENTRIES_MAX,
    )


def template_of(name: str, **filters: Callable[..., Any]) -> Template:
    """A template of this package, which escapes every text and makes it visible."""
    from jinja2 import Environment, StrictUndefined

    environment = Environment(
        autoescape=True, undefined=StrictUndefined, finalize=_shown, trim_blocks=True, lstrip_blocks=True
    )
    environment.filters.update(filters)
    return environment.from_string((resources.files("sluicegate.cli") / "templates" / name).read_text(encoding="utf-8"))


def _together(words_of: Callable[..., str]) -> Callable[..., str]:
    """The same text, but without a line break before `%`."""
    return lambda *given: words_of(*given).replace(" %", "\N{NO-BREAK SPACE}%")


def _shown(value: Any) -> Any:
    """Make text visible; markup comes only from the template's own macros."""
    return escape_line(value, TEXT_CHARS_MAX) if type(value) is str else value


def advice(found: Allocation, agent_id: str | None) -> list[str]:
    """What to know before writing the suggested sampling weights; ``agent_id`` if the report covers only that agent."""
    if found.sampling_rate is None:
        return (
            []
            if found.stratified
            else ["the active policy does not sample by stratum, so there are no weights to write"]
        )
    lines = [f"write audit.sampling.rate: {found.sampling_rate:g} with these weights; other tags keep their rates"]
    if found.normalised:
        lines.append("the policy scales the rates to the mix of jobs, so only the ratios of the weights count")
    lines.append("a job with several weighted tags counts for the heaviest tag, so new weights may move it")
    if agent_id is not None:
        lines.append("weights apply to all agents: make this report without --agent before you write any")
    return lines
