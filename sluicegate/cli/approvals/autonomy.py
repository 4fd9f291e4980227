"""`sluicegate agents level`: the autonomy level of an agent: its history, a preview of another level, a change."""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer
from typer import Argument, Option

from sluicegate.cli.audit.audit import caught_up
from sluicegate.cli.configuration import settings
from sluicegate.cli.log.since import newest_of, read_back, since_ms
from sluicegate.cli.operate.control import send
from sluicegate.cli.options import (
    AsOperator,
    JsonOption,
    LogOption,
    ReasonOption,
    SinceOption,
    WaitOption,
)
from sluicegate.cli.output import NEGATIVE, Output
from sluicegate.cli.policy.impact_words import counts_text, say_widened
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line
from sluicegate.schemas.wording import when
from sluicegate.streams.keys.logins import OPERATOR

if TYPE_CHECKING:
    from sluicegate.processors.reports.impact import Report

PERIOD_DAYS: Final = 7
"""How far to look back when the policy names no review period."""
COLUMNS: Final = (
    *("at_ms", "agent_id", "number", "domain", "change", "level_before", "level", "successes_count", "errors_count"),
    *("labelled_correct_count", "labelled_wrong_count", "by", "reason"),
)


def level(
    agent: Annotated[str, Argument(metavar="[AGENT]", help="The agent's id. Default: all agents.")] = "",
    to: Annotated[int | None, Argument(metavar="[LEVEL]", min=0, max=99, help="The new level.")] = None,
    preview: Annotated[
        bool, Option("--preview", help="Only show what the new level would have allowed since --since.")
    ] = False,
    domain: Annotated[str, Option(help="Only in this domain of topics.")] = "",
    since: SinceOption = "",
    log: LogOption = None,
    *,
    reason: ReasonOption = "",
    wait: WaitOption = 0.0,
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Show how an agent's autonomy level changed, or set it.

    Without LEVEL: every change, oldest first; exit code 1 when there is none. With LEVEL and --reason: the level
    applies from the agent's next intent on, and its record starts again.
    """
    if to is None:
        if preview:
            raise BadInput("--preview needs a level; write for example `sluicegate agents level AGENT 2 --preview`")
        _say_history(Output(as_json), agent, wait)
    elif preview:
        out = Output(as_json)
        report = preview_level(out, agent, to, since, log, domain)
        out.result(report)
        out.say(escape_line(agent))
        say_preview(out, report, to)
        out.next(f"sluicegate agents level {agent} {to} --reason '...'")
    else:
        if not reason.strip():
            raise BadInput("--reason is empty; say why the agent gets this level")
        where = f" in {escape_line(domain)}" if domain else ""
        said = f"{escape_line(agent)} is at level {to}{where} from its next intent on"
        follows = f"agents level {agent}"
        send("set_level", f"agent:{agent}", reason, operator, as_json, said, follows, level=to, domain=domain or None)


def _say_history(out: Output, agent: str, wait_sec: float) -> None:
    from sluicegate.clients.auditor import Auditor
    from sluicegate.schemas.files.names import NAME, PATTERN_WORDS

    auditor = Auditor(settings())
    caught_up(out, auditor, wait_sec)
    if agent and not re.fullmatch(NAME, agent):  # so it cannot contain a quote, which would end the text in the SQL
        raise BadInput(f"`{agent}` is not an agent's id; use {PATTERN_WORDS[NAME]}")
    where = f"WHERE agent_id = '{agent}' " if agent else ""
    names = ", ".join(COLUMNS)
    found = auditor.query(f"SELECT {names} FROM level_changed {where}ORDER BY at_ms, agent_id, number")  # noqa: S608
    out.result({"columns": found.columns, "rows": found.dicts(), "truncated": found.truncated})
    rows = [[when(int(row[0])), *row[1:]] for row in found.rows]
    out.table([name.removesuffix("_count").removesuffix("_ms") for name in found.columns], rows, "no level has changed")
    if not found.rows:
        raise typer.Exit(NEGATIVE)


def preview_level(
    out: Output, agent_id: str, level: int, since: str = "", log: Path | None = None, domain: str = ""
) -> Report:
    """What this level would have allowed since a time, by default within the policy's review period.

    It is judged by the active policy. Raises BadInput when that has no such level or domain.
    """
    from sluicegate.admin.active_policy import control_state
    from sluicegate.admin.verify_log import open_keyring
    from sluicegate.policies.trust.autonomy import DAY_MICROS
    from sluicegate.processors.reports.replay import NEEDED, Ahead, impact_of_log
    from sluicegate.processors.turn.control import Control

    since_ms(since, 0)
    found = settings()
    control = Control(control_state(found), found.tenant, None, {})
    terms = control.policy.autonomy if control.ready else None
    if terms is None:
        raise BadInput("the active policy has no `autonomy_levels`; publish one with them")
    if level not in terms.levels:
        raise BadInput(f"the active policy has no level {level}; it has {', '.join(map(str, sorted(terms.levels)))}")
    if domain not in terms.domains:
        raise BadInput(f"the active policy has no domain `{domain}`; give one of its `domains`, or none")
    keys = open_keyring(settings(), out)
    codec, records = read_back(out, log, NEEDED)
    newest_ms = newest_of(records)
    period_ms = (terms.period or PERIOD_DAYS * DAY_MICROS) // 1_000
    from_ms = since_ms(since, newest_ms)
    with out.working(f"judging again at level {level}"):
        from_ms = max(0, newest_ms - period_ms) if from_ms is None else from_ms
        return impact_of_log(records, codec, control.policy, from_ms, keys, Ahead(agent_id, level, domain))


def say_preview(out: Output, report: Report, level: int) -> None:
    """The preview in a few lines."""
    for why, count in report.skipped.items():
        out.say(f"  skipped {count}: {escape_line(why)}")
    if not report.intents:
        out.say(f"  level {level}: the agent submitted nothing in this period")
        return
    out.say(f"  level {level}, {report.intents} recent intents judged again by {report.policy_snapshot}:")
    out.say(f"    would no longer wait for approval: {counts_text(report.newly_spared)}")
    out.say(f"    would now wait for approval: {counts_text(report.newly_asked)}")
    say_widened(out, report.widened_count, report.widened)
