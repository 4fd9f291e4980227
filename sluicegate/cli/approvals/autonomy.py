"""The command `sluicegate agents level`, which shows, previews or sets an agent's autonomy level.

For example:

    sluicegate agents level support                     # the history of its level, from ClickHouse
    sluicegate agents level support 2 --preview         # judge its recent intents again as if it had level 2
    sluicegate agents level support 2 --reason '...'    # set the level
"""

from __future__ import annotations

import math
import re
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer
from typer import Argument, Option

from sluicegate.cli.audit.audit import wait_for_clickhouse
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.log.since import find_newest_ms, parse_since_ms
from sluicegate.cli.operate.control import send_scope_command
from sluicegate.cli.options import (
    AsOperator,
    JsonOption,
    LogOption,
    ReasonOption,
    SinceOption,
    WaitOption,
)
from sluicegate.cli.output import NEGATIVE, Output
from sluicegate.cli.policy.impact import read_for_replay
from sluicegate.cli.policy.impact_text import format_counts, print_widened
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.keys.logins import OPERATOR
from sluicegate.text.formatting import format_time
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.processors.reports.impact import ImpactReport

PERIOD_DAYS: Final = 7
"""How far to look back when the policy names no review period."""
SPAN_DAYS_MAX: Final = 99_999
"""The longest span that --since accepts."""
HISTORY_COLUMNS: Final = {
    "at_ms": "time",
    "agent_id": "agent",
    "number": "number",
    "domain": "domain",
    "change": "change",
    "level_before": "from level",
    "level": "to level",
    "successes_count": "successes",
    "errors_count": "errors",
    "labelled_correct_count": "found correct",
    "labelled_wrong_count": "found wrong",
    "by": "by",
    "reason": "reason",
}
"""The columns of the history in ClickHouse, each with its title."""


def level(
    agent: Annotated[str, Argument(metavar="[AGENT]", help="The agent's id. Default: all agents.")] = "",
    to: Annotated[int | None, Argument(metavar="[LEVEL]", min=0, max=99, help="The level to set.")] = None,
    preview: Annotated[
        bool, Option("--preview", help="Show what LEVEL would have allowed in the past, and change nothing.")
    ] = False,
    domain: Annotated[str, Option(help="Set or preview the level only for this domain (a group of job topics).")] = "",
    since: SinceOption = "",
    log: LogOption = None,
    *,
    reason: ReasonOption = "",
    wait: WaitOption = 0.0,
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Show the history of an agent's autonomy level, or set the level.

    Without LEVEL, the command lists every change of level, oldest first, and exits with code 1 if there is none. With
    LEVEL and --reason, it sets the level. The new level applies from the agent's next job, and the agent's track record
    starts again from zero.

    Example:
        sluicegate agents level deployer 2 --preview --since 7d
        sluicegate agents level deployer 2 --reason "a month without errors"
    """
    if to is None:
        if preview:
            raise BadInput("--preview needs a level; write for example `sluicegate agents level AGENT 2 --preview`")
        _print_history(Output(as_json), agent, wait)
    elif preview:
        out = Output(as_json)
        report = preview_level(out, agent, to, since, log, domain)
        out.print_json(report)
        out.say(escape_line(agent))
        print_preview(out, report, to)
        out.suggest(f"sluicegate agents level {agent} {to} --reason '...'")
    else:
        if not reason.strip():
            raise BadInput("--reason is empty; say why the agent gets this level")
        where = f" in {escape_line(domain)}" if domain else ""
        message = f"{escape_line(agent)} is at level {to}{where}, starting with its next intent"
        next_command = f"agents level {agent}"
        send_scope_command(
            "set_level",
            f"agent:{agent}",
            reason,
            operator,
            as_json,
            message,
            next_command,
            level=to,
            domain=domain or None,
        )


def _print_history(out: Output, agent: str, wait_sec: float) -> None:
    from sluicegate.clients.auditor import Auditor
    from sluicegate.files.names import NAME, PATTERN_DESCRIPTIONS

    auditor = Auditor(load_settings())
    wait_for_clickhouse(out, auditor, wait_sec)
    if agent and not re.fullmatch(NAME, agent):  # so it cannot contain a quote, which would end the SQL string literal
        raise BadInput(f"`{agent}` is not an agent's id; use {PATTERN_DESCRIPTIONS[NAME]}")
    where = f"WHERE agent_id = '{agent}' " if agent else ""
    names = ", ".join(HISTORY_COLUMNS)
    sql = f"SELECT {names} FROM level_changed {where}ORDER BY at_ms, agent_id, number"  # noqa: S608
    table = auditor.query(sql, raw=True)
    out.print_json({"columns": table.columns, "rows": table.dicts(), "truncated": table.truncated})
    rows = [[format_time(int(row[0])), *row[1:]] for row in table.rows]
    out.print_table(list(HISTORY_COLUMNS.values()), rows, "no level has changed")
    if table.truncated:
        out.note(f"warning: only the oldest {len(table.rows):,} changes are shown; name one agent")
    if not table.rows:
        raise typer.Exit(NEGATIVE)


def preview_level(
    out: Output, agent_id: str, level: int, since: str = "", log: Path | None = None, domain: str = ""
) -> ImpactReport:
    """Judge the agent's past intents again as if it had this level, under the active policy.

    Without ``since``, the policy's review period is used. Raises BadInput if the policy has no such level or domain.
    """
    from sluicegate.admin.active_policy import load_control_state
    from sluicegate.admin.verify_log import open_keyring
    from sluicegate.policies.trust.autonomy import DAY_MICROS
    from sluicegate.processors.base.control import Control
    from sluicegate.processors.reports.replay import LevelOverride, compute_log_impact

    parse_since_ms(since, 0)  # refuse a bad time before reading the log
    settings = load_settings()
    control = Control(load_control_state(settings), settings.tenant, None, {})
    terms = control.policy.autonomy if control.is_ready else None
    if terms is None:
        raise BadInput("the active policy has no `autonomy_levels`; publish one with them")
    if level not in terms.levels:
        raise BadInput(f"the active policy has no level {level}; it has {', '.join(map(str, sorted(terms.levels)))}")
    if domain not in terms.domains:
        raise BadInput(f"the active policy has no domain `{domain}`; give one of its `domains`, or none")
    keys = open_keyring(load_settings(), out)
    period_ms = (terms.period or PERIOD_DAYS * DAY_MICROS) // 1_000
    whole_days = min(math.ceil(period_ms * 1_000 / DAY_MICROS), SPAN_DAYS_MAX)
    codec, records = read_for_replay(out, log, control.policy, since or f"{whole_days}d")
    newest_ms = find_newest_ms(records)
    from_ms = parse_since_ms(since, newest_ms)
    with out.track("judging the log again") as progress:
        from_ms = max(0, newest_ms - period_ms) if from_ms is None else from_ms
        override = LevelOverride(agent_id, level, domain)
        return compute_log_impact(records, codec, control.policy, from_ms, keys, override, progress)


def print_preview(out: Output, report: ImpactReport, level: int) -> None:
    """Print which intents would wait for approval at this level, which would not, and what would be allowed more."""
    for reason, count in report.skipped.items():
        out.say(f"  skipped {count}: {escape_line(reason)}")
    if not report.intents:
        out.say(f"  level {level}: the agent submitted nothing in this period")
        return
    out.say(f"  level {level}, {report.intents} recent intents judged again by {report.policy_snapshot}:")
    out.say(f"    would no longer wait for approval: {format_counts(report.newly_spared)}")
    out.say(f"    would now wait for approval: {format_counts(report.newly_asked)}")
    print_widened(out, report.widened_count, report.widened)
