"""`sluicegate reviewers list --check`: whether reviewers can meet their targets, and what would help."""

from __future__ import annotations

import math
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
import typer
from typer import Option

from sluicegate.cli import output
from sluicegate.cli.configuration import settings
from sluicegate.cli.log.since import newest_of, read_back, since_ms
from sluicegate.cli.output import Columns, Output
from sluicegate.cli.policy.loading import ready_bundle, whole_answer
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.schemas.safe_text import escape_line
from sluicegate.schemas.wording import counted, duration, percent
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.keys.logins import READER

if TYPE_CHECKING:
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.processors.reports.staffing import Limit, QueueStaff, StaffReport
    from sluicegate.processors.reports.workload import Workload

SINCE: Final = "7d"
BROKER_SEC: Final = 2.0
"""How long Kafka has to answer before the check works without measurements."""
PerHourOption = Annotated[
    float | None,
    Option(
        "--arrivals-per-hour",
        metavar="N",
        min=0,
        max=100_000,
        help="With --check: assume so many requests an hour in each queue.",
    ),
]
HandlingOption = Annotated[
    float | None,
    Option(
        "--handling-sec",
        metavar="SEC",
        min=1,
        max=86_400,
        help="With --check: assume that a decision takes so many seconds.",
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
    from sluicegate.processors.reports.staffing import Given, staff_report

    with whole_answer(out):
        for name, value in (("--arrivals-per-hour", per_hour), ("--handling-sec", handling_sec)):
            if value is not None and math.isnan(value):
                raise BadInput(f"{name} `nan` is not a number")
        since_ms(since, 0)  # refuse a bad time before reading the log
        bundle, _ = ready_bundle(out, policies)
        work = _workload(out, log, since)
    staff = staff_report(_terms(bundle), Given(per_hour, handling_sec, _routed(bundle)), work, wall_clock.now_ms())
    out.result({"ok": staff.holds, "policy_snapshot": bundle.snapshot_name, "staff": staff, "work": _told(work)})
    say_staff(out, staff)
    if work is not None:
        say_workload(out, work)
    if not staff.holds:
        raise typer.Exit(output.NEGATIVE)


def _terms(bundle: Bundle) -> DeskTerms:
    """The reviewers, as if everybody had a key already."""
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.policies.snapshot.references import with_keys

    return DeskTerms(bundle.contract, with_keys(bundle.reviewers))


def _routed(bundle: Bundle) -> frozenset[str]:
    """The queues to which the contract sends work directly."""
    contract = bundle.contract
    if contract is None:
        return frozenset()
    return frozenset((*contract.routing.values(), *(route.queue for route in contract.routes)))


def _workload(out: Output, log: Path | None, since: str) -> Workload | None:
    """What the log measures; None when Kafka does not answer. Raises BadInput for a file that is no copy."""
    from sluicegate.processors.reports.workload import NEEDED, workload_of

    try:
        if log is None:
            _ask_broker()
        codec, records = read_back(out, log, NEEDED)
    except SluicegateError as error:
        if log is not None:
            raise
        out.note(f"no measurements: {error}")
        return None
    with out.working("measuring"):
        return workload_of(records, codec, since_ms(since, newest_of(records)) or 0)


def _ask_broker() -> None:
    """Find out quickly whether there is a log to read. Raises BadInput, LoginRefused or Unavailable."""
    from sluicegate.streams.kafka.connection import await_broker
    from sluicegate.streams.keys.logins import kafka_config

    await_broker(kafka_config(settings(), READER), BROKER_SEC)


def _told(work: Workload | None) -> object:
    """The measurements without each single arrival."""
    if work is None:
        return None
    queues = {name: msgspec.structs.asdict(flow) | {"came": None} for name, flow in work.queues.items()}
    return msgspec.structs.asdict(work) | {"queues": queues}


SPANS_MAX: Final = 3
"""How many of a queue's unserved hours are printed; --json has all."""
_HOLDS: Final = {True: "yes", False: "NO", None: "unknown"}
QUEUES: Final[Columns] = {
    "queue": "queue",
    "can keep up": lambda each: _HOLDS[each.holds],
    "reviewers at work": "at_work",
    "requests an hour": lambda each: _known(each.per_hour, each.per_hour_from),
    "time each": lambda each: f"{duration(each.handling_sec)} ({each.handling_from})",
    "half wait": lambda each: _wait(each.median_wait_sec, each),
    "95 % wait": lambda each: _wait(each.p95_wait_sec, each),
    "can take an hour": lambda each: f"{each.per_hour_max:g}",
    "reviewers needed": "people_needed",
}
RULES: Final[Columns] = {
    "rule": "rule",
    "jobs held": "held",
    "share": lambda each: percent(each.share, 1),
    "approved by people": lambda each: f"{each.approved} of {each.decided}",
    "advice": lambda each: (
        "always approved: allow it within limits, and audit a sample" if each.always_approved else ""
    ),
}


def say_staff(out: Output, staff: StaffReport) -> None:
    """The targets, the limit for one person, each queue, and what is missing."""
    asked = {"half of the requests": staff.targets.median_sec, "95 %": staff.targets.p95_sec}
    targets = ", ".join([f"{name} within {duration(sec)}" for name, sec in asked.items() if sec is not None])
    out.say(f"targets: {targets or 'none in the policies'}")
    if staff.limit is not None:
        _say_limit(out, staff.limit)
    out.listed("queues", len(staff.queues), sorted(staff.queues, key=lambda each: each.holds is not False), QUEUES)
    for queue in staff.queues:
        _say_missing(out, queue)
    for person, zone in staff.unknown_zones.items():
        out.say(
            f"`{escape_line(person)}` has the unknown time zone `{escape_line(zone)}`; write it as `Europe/Stockholm`"
        )
    if not staff.people:
        out.say("there are no reviewers; add a reviewers.yaml with `people` and `queues` to the policies")
    elif not staff.hours_known:
        out.say("reviewers.yaml has no working hours, so everybody counts as always at work")


def _say_limit(out: Output, limit: Limit) -> None:
    each = f"a reviewer with {limit.held_max} requests has {duration(limit.sec_each)} for each"
    takes = f"a decision takes {duration(limit.handling_sec)} ({limit.handling_from})"
    if limit.holds:
        out.say(f"{each}; {takes}")
    elif limit.held_that_holds:
        remedy = f"set `max_open_requests_per_reviewer` to {limit.held_that_holds} at most"
        out.say(f"too many requests for one reviewer: {each}, but {takes}; {remedy}")
    else:
        out.say(f"the target cannot be met: {takes}, longer than the target itself")


def _say_missing(out: Output, queue: QueueStaff) -> None:
    name = escape_line(queue.queue)
    if not queue.members:
        out.say(f"nobody can decide in queue `{name}`; add members with its skills")
    elif queue.unserved_hours:
        times = ", ".join(queue.unserved[:SPANS_MAX])
        more = f" and {len(queue.unserved) - SPANS_MAX} more times" if len(queue.unserved) > SPANS_MAX else ""
        came = f"; {counted(queue.came_unserved, 'request')} came then" if queue.came_unserved else ""
        came += ", too many for the target" if queue.empty_too_often else ""
        hours = f"{queue.unserved_hours:g} of 168 hours a week"
        out.say(f"nobody works on queue `{name}` in {hours}: {times}{more} (UTC){came}")
    if queue.no_way_up:
        out.say(f"queue `{name}` does not escalate, so its requests expire; name another queue in `escalates_to`")


def say_workload(out: Output, work: Workload) -> None:
    """How many jobs were held, by which rules, and what people always approve."""
    if not work.jobs:
        out.say("no job was judged in this time")
        return
    share = f"{percent(work.held_share, 1)} of {counted(work.jobs, 'job')} ({work.held_place} 5 to 10 %)"
    out.listed(f"held {share}; rules", len(work.rules), work.rules, RULES)


def _known(per_hour: float | None, source: str | None) -> str:
    return "unknown" if per_hour is None else f"{per_hour:g} ({source or 'given'})"


def _wait(sec: float | None, queue: QueueStaff) -> str | None:
    if sec is None:
        return "ever longer" if queue.per_hour else None
    return duration(sec) if sec else "not at all"
