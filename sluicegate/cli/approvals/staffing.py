"""The option `sluicegate reviewers list --check`: report whether the reviewers can meet the targets for waiting times.

    sluicegate reviewers list --check                                              # measured from the log
    sluicegate reviewers list --check --arrivals-per-hour 30 --handling-sec 120    # with assumed numbers

This module reads the inputs and prints the report. The calculation is in `processors/reports/staffing.py`.
"""

from __future__ import annotations

import math
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
import typer
from typer import Option

from sluicegate.cli import output
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.log.since import find_newest_ms, parse_since_ms, read_topics
from sluicegate.cli.output import Columns, Output
from sluicegate.cli.policy.loading import errors_as_json, load_policy
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.keys.logins import AUDITOR_LOGIN
from sluicegate.text.formatting import format_count, format_duration, format_percent
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.processors.reports.staffing import ClaimLimitCheck, QueueStaff, StaffReport
    from sluicegate.processors.reports.workload import Workload

DEFAULT_SINCE: Final = "7d"
BROKER_TIMEOUT_SEC: Final = 2.0
"""How long Kafka has to answer before the check works without measurements."""
PerHourOption = Annotated[
    float | None,
    Option(
        "--arrivals-per-hour",
        metavar="N",
        min=0,
        max=100_000,
        help="With --check: assume that each queue receives this many requests per hour.",
    ),
]
HandlingOption = Annotated[
    float | None,
    Option(
        "--handling-sec",
        metavar="SEC",
        min=1,
        max=86_400,
        help="With --check: assume that a reviewer needs this many seconds for a request.",
    ),
]


def check_staff(
    out: Output,
    policies: list[Path] | None,
    per_hour: float | None,
    handling_sec: float | None,
    since: str,
    log: Path | None,
) -> None:
    """Print whether the reviewers can meet their targets. Exits 1 when they cannot."""
    from sluicegate.processors.reports.staffing import Assumptions, build_staff_report

    with errors_as_json(out):
        for name, value in (("--arrivals-per-hour", per_hour), ("--handling-sec", handling_sec)):
            if value is not None and math.isnan(value):
                raise BadInput(f"{name} `nan` is not a number")
        parse_since_ms(since, 0)  # refuse a bad time before reading the log
        bundle, _ = load_policy(out, policies)
        workload = _measure_workload(out, log, since)
    staff = build_staff_report(
        _build_desk_terms(bundle),
        Assumptions(per_hour, handling_sec, _list_routed_queues(bundle)),
        workload,
        wall_clock.now_ms(),
    )
    out.print_json(
        {
            "ok": staff.meets_targets,
            "policy_snapshot": bundle.snapshot_name,
            "staff": staff,
            "work": _summarize_workload(workload),
        }
    )
    print_staffing(out, staff)
    if workload is not None:
        print_workload(out, workload)
    if not staff.meets_targets:
        raise typer.Exit(output.NEGATIVE)


def _build_desk_terms(bundle: Bundle) -> DeskTerms:
    """Return the desk's settings as if every reviewer already had a key."""
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.policies.snapshot.references import assume_keys

    return DeskTerms(bundle.contract, assume_keys(bundle.reviewers))


def _list_routed_queues(bundle: Bundle) -> frozenset[str]:
    """The queues to which the reviewer contract sends work directly."""
    contract = bundle.contract
    if contract is None:
        return frozenset()
    return frozenset((*contract.routing.values(), *(route.queue for route in contract.routes)))


def _measure_workload(out: Output, log: Path | None, since: str) -> Workload | None:
    """Measure the workload in the log; None if Kafka does not answer. Raises BadInput if ``log`` is no log copy."""
    from sluicegate.processors.reports.workload import REQUIRED_TOPICS, measure_workload

    try:
        if log is None:
            _check_broker()
        codec, records = read_topics(out, log, REQUIRED_TOPICS, since)
    except SluicegateError as error:
        if log is not None:
            raise
        out.note(f"no measurements: {error}")
        return None
    with out.track("measuring", records.count_all()) as progress:
        return measure_workload(progress.count(records), codec, parse_since_ms(since, find_newest_ms(records)) or 0)


def _check_broker() -> None:
    """Find out quickly whether there is a log to read. Raises BadInput, LoginRefused or Unavailable."""
    from sluicegate.streams.kafka.connection import await_broker
    from sluicegate.streams.keys.logins import build_kafka_config

    await_broker(build_kafka_config(load_settings(), AUDITOR_LOGIN), BROKER_TIMEOUT_SEC)


def _summarize_workload(workload: Workload | None) -> object:
    """Return the measurements for --json, without the individual arrivals."""
    if workload is None:
        return None
    summary = msgspec.to_builtins(workload)
    return summary | {"queues": {name: flow | {"came": None} for name, flow in summary["queues"].items()}}


SPANS_MAX: Final = 3
"""How many of a queue's unserved hours are printed; --json has all."""
_KEEPS_UP_TEXTS: Final = {True: "yes", False: "NO", None: "unknown"}
QUEUE_COLUMNS: Final[Columns] = {
    "queue": "queue",
    "can keep up": lambda queue: _KEEPS_UP_TEXTS[queue.meets_targets],
    "reviewers at work": "at_work",
    "requests per hour": lambda queue: _format_rate(queue.per_hour, queue.per_hour_from),
    "time each": lambda queue: f"{format_duration(queue.handling_sec)} ({queue.handling_from})",
    "median wait": lambda queue: _format_wait(queue.median_wait_sec, queue),
    "95 % wait": lambda queue: _format_wait(queue.p95_wait_sec, queue),
    "capacity per hour": lambda queue: (
        "0 (busy with other queues)" if queue.busy_elsewhere and not queue.per_hour_max else f"{queue.per_hour_max:g}"
    ),
    "reviewers needed": "people_needed",
}
RULE_COLUMNS: Final[Columns] = {
    "rule": "rule",
    "jobs held": "held",
    "share": lambda rule: format_percent(rule.share, 1),
    "approved by people": lambda rule: f"{rule.approved} of {rule.decided}",
    "advice": lambda rule: (
        "always approved: allow it within limits, and audit a sample" if rule.always_approved else ""
    ),
}


def print_staffing(out: Output, staff: StaffReport) -> None:
    """Print the targets, the limit of requests per reviewer, a row for each queue, and the gaps in coverage."""
    target_secs = {"half of the requests": staff.targets.median_sec, "95 %": staff.targets.p95_sec}
    targets = ", ".join(
        [f"{name} within {format_duration(sec)}" for name, sec in target_secs.items() if sec is not None]
    )
    out.say(f"targets: {targets or 'none in the policies'}")
    if staff.limit is not None:
        _print_limit(out, staff.limit)
    out.print_list(
        "queues",
        len(staff.queues),
        sorted(staff.queues, key=lambda queue: queue.meets_targets is not False),
        QUEUE_COLUMNS,
    )
    for queue in staff.queues:
        _print_coverage_gaps(out, queue)
    for person, zone in staff.unknown_zones.items():
        out.say(
            f"`{escape_line(person)}` has the unknown time zone `{escape_line(zone)}`; write it as `Europe/Stockholm`"
        )
    if not staff.people:
        out.say("there are no reviewers; add a reviewers.yaml with `people` and `queues` to the policies")
    elif not staff.hours_known:
        out.say("reviewers.yaml has no working hours, so everybody counts as always at work")


def _print_limit(out: Output, limit: ClaimLimitCheck) -> None:
    time_budget = f"a reviewer with {limit.claim_limit} requests has {format_duration(limit.sec_each)} for each"
    handling_time = f"a decision takes {format_duration(limit.handling_sec)} ({limit.handling_from})"
    if limit.meets_targets:
        out.say(f"{time_budget}; {handling_time}")
    elif limit.feasible_claim_limit:
        remedy = f"set `max_open_requests_per_reviewer` to {limit.feasible_claim_limit} at most"
        out.say(f"too many requests for one reviewer: {time_budget}, but {handling_time}; {remedy}")
    else:
        out.say(f"the target cannot be met: {handling_time}, longer than the target itself")


def _print_coverage_gaps(out: Output, queue: QueueStaff) -> None:
    name = escape_line(queue.queue)
    if not queue.members:
        out.say(f"nobody can decide in queue `{name}`; add members with its skills")
    elif queue.unserved_hours:
        times = ", ".join(queue.unserved[:SPANS_MAX])
        omitted = f" and {len(queue.unserved) - SPANS_MAX} more times" if len(queue.unserved) > SPANS_MAX else ""
        arrivals = f"; {format_count(queue.unserved_arrivals, 'request')} came then" if queue.unserved_arrivals else ""
        arrivals += ", too many for the target" if queue.is_unserved_too_often else ""
        hours = f"{queue.unserved_hours:g} of 168 hours a week"
        out.say(f"nobody works on queue `{name}` in {hours}: {times}{omitted} (UTC){arrivals}")
    if queue.lacks_escalation:
        out.say(f"queue `{name}` does not escalate, so its requests expire; name another queue in `escalates_to`")


def print_workload(out: Output, workload: Workload) -> None:
    """Print how many jobs were held, by which rules, and which rules' requests people always approve."""
    if not workload.jobs:
        out.say("no job was judged in this period")
        return
    share = (
        f"{format_percent(workload.held_share, 1)} of {format_count(workload.jobs, 'job')} ({workload.held_rating} 5 "
        "to 10 %)"
    )
    out.print_list(f"held {share}; rules", len(workload.rules), workload.rules, RULE_COLUMNS)


def _format_rate(per_hour: float | None, source: str | None) -> str:
    return "unknown" if per_hour is None else f"{per_hour:g} ({source or 'given'})"


def _format_wait(sec: float | None, queue: QueueStaff) -> str | None:
    if sec is None:
        return "unbounded" if queue.per_hour else None
    return format_duration(sec) if sec else "not at all"
