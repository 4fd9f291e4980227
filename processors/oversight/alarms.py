"""Find the problems of a desk that people should hear about, and decide when to raise an alarm for each.

    median_wait, p95_wait   requests wait longer than the target in `reviewers.yaml`
    queue_unserved          requests are about to expire in a queue that has no available reviewer
    disagreement            a second reviewer has denied a job that was approved

The `find_` functions report a problem for as long as it lasts. `AlarmTracker` turns these reports into one alarm when
the problem starts and one per hour after that. A disagreement is raised only once.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.processors.oversight.service_levels import (
    ALL,
    BLOCKING_KINDS,
    DISAGREEMENT,
    HOUR_MS,
    make_alarm_subject,
)
from sluicegate.schemas.events import Alarm
from sluicegate.schemas.ids import derive_id

if TYPE_CHECKING:
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.processors.oversight.service_levels import ServiceLevels
    from sluicegate.processors.oversight.staff import Staff

MEDIAN_COUNT_MIN: Final = 5
"""The median needs at least this many decisions."""
P95_COUNT_MIN: Final = 20
"""The 95th percentile needs at least this many decisions; with fewer it is the longest wait."""
DEADLINE_WARNING_MS: Final = 15 * 60 * 1000
"""How long before their deadline requests without a reviewer raise an alarm."""
REPEAT_MS: Final = HOUR_MS
"""An alarm that lasts is repeated after this time."""
CLEARED_MS: Final = 10 * 60 * 1000
"""If a problem was gone for this long and then returns, a new alarm is raised at once."""


class Problem(msgspec.Struct, frozen=True):
    """A problem that people should know about. ``queue`` is `ALL` if it concerns all queues."""

    code: str
    queue: str
    message: str
    measured_sec: int | None = None
    target_sec: int | None = None

    @property
    def subject(self) -> tuple[str, str]:
        """The key by which repeated alarms are recognised."""
        return make_alarm_subject(self.code, self.queue, self.message)


def find_late_queues(levels: ServiceLevels, terms: DeskTerms, now_ms: int) -> list[Problem]:
    """Return a problem for each queue that misses a target. If no queue does, check all queues taken together.

    A target counts as missed only if both the latest decisions and the decisions of the last hour miss it. Either
    measure alone could be chance, or could describe a problem that is already over.
    """
    problems: list[Problem] = []
    for code, metric_name, field, count_min, target_ms in (
        ("median_wait", "the median waiting time", "median_ms", MEDIAN_COUNT_MIN, terms.target_median_wait_ms),
        ("p95_wait", "the 95th percentile of the waiting time", "p95_ms", P95_COUNT_MIN, terms.target_p95_wait_ms),
    ):
        late: list[Problem] = []
        for queue, waits in sorted(levels.waits.items()):
            last, hour = waits.summarize_latest(), waits.summarize_last_hour(now_ms)
            if target_ms is None or last is None or hour is None or last.count < count_min:
                continue
            latest_ms, last_hour_ms = getattr(last, field), getattr(hour, field)
            if min(latest_ms, last_hour_ms) > target_ms:
                where = f"in queue `{queue}`" if queue != ALL else "in all queues"
                message = (
                    f"{metric_name} {where} is {last_hour_ms // 1000} s in the last hour and {latest_ms // 1000} s "
                    f"over the last {last.count} decisions; the target is {target_ms // 1000} s"
                )
                late.append(Problem(code, queue, message, last_hour_ms // 1000, target_ms // 1000))
        problems += [problem for problem in late if problem.queue != ALL] or late
    return problems


def find_unserved_queues(levels: ServiceLevels, staff: Staff, now_ms: int) -> Iterator[Problem]:
    """Yield a problem for each queue without a reviewer whose requests are near their deadline."""
    expiring = Counter(
        request.queue
        for request in levels.open.values()
        if request.opened_event.kind in BLOCKING_KINDS
        and now_ms < request.expires_at_ms <= now_ms + DEADLINE_WARNING_MS
    )
    for queue, count in sorted(expiring.items()):
        if not staff.get_available(queue):
            requests = "1 request expires" if count == 1 else f"{count} requests expire"
            message = (
                f"queue `{queue}` has no available reviewer, and {requests} within {DEADLINE_WARNING_MS // 60_000} "
                "minutes"
            )
            yield Problem("queue_unserved", queue, message)


def find_disagreements(levels: ServiceLevels) -> Iterator[Problem]:
    """Yield a problem for each second review that denied an approved job."""
    for disagreement in levels.disagreements.values():
        message = (
            f"a second reviewer denied job `{disagreement.job_id}` of `{disagreement.agent_id}`, which was "
            "already approved; if it has "
            f"not started, it is revoked (request `{disagreement.request_id}`)"
        )
        yield Problem(DISAGREEMENT, disagreement.queue, message)


class AlarmTracker:
    """Raises an alarm when a problem starts, and once an hour while it lasts.

    Alarms are recorded in the desk's journal. Only this process knows how long a problem was gone, so after a restart a
    returning problem may be reported up to an hour late.
    """

    def __init__(self) -> None:
        self._cleared_since: dict[tuple[str, str], int] = {}
        self._sent_at: dict[tuple[str, str], int] = {}

    def collect_due(self, problems: list[Problem], levels: ServiceLevels, desk: str, now_ms: int) -> list[Alarm]:
        """Return the alarms to write now. Call `mark_sent` after writing one."""
        present = {problem.subject for problem in problems}
        self._sent_at = {subject: at_ms for subject, at_ms in self._sent_at.items() if at_ms + REPEAT_MS > now_ms}
        raised = {*levels.alarmed, *self._sent_at}
        cleared = {subject: self._cleared_since.get(subject, now_ms) for subject in raised - present}
        alarms = [
            self._build_alarm(problem, levels, desk, now_ms)
            for problem in problems
            if self._is_due(problem, levels, now_ms)
        ]
        self._cleared_since = cleared
        return alarms

    def _is_due(self, problem: Problem, levels: ServiceLevels, now_ms: int) -> bool:
        raised_ms = self._get_last_raised_ms(problem, levels)
        if raised_ms is None:
            return True
        if problem.code == DISAGREEMENT:
            return False
        cleared_since_ms = self._cleared_since.get(problem.subject, now_ms)
        return now_ms - raised_ms >= REPEAT_MS or now_ms - cleared_since_ms >= CLEARED_MS

    def _get_last_raised_ms(self, problem: Problem, levels: ServiceLevels) -> int | None:
        times_ms = [levels.alarmed.get(problem.subject), self._sent_at.get(problem.subject)]
        return max((at_ms for at_ms in times_ms if at_ms is not None), default=None)

    def _build_alarm(self, problem: Problem, levels: ServiceLevels, desk: str, now_ms: int) -> Alarm:
        return Alarm(
            alarm_id=derive_id("alarm", *problem.subject, self._get_last_raised_ms(problem, levels) or 0),
            desk=desk,
            code=problem.code,
            message=problem.message,
            queue=problem.queue or None,
            measured_sec=problem.measured_sec,
            target_sec=problem.target_sec,
        )

    def mark_sent(self, alarm: Alarm, now_ms: int) -> None:
        """Remember that an alarm was written."""
        self._sent_at[make_alarm_subject(alarm.code, alarm.queue, alarm.message)] = now_ms
