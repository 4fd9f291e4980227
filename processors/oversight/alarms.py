"""Alarms about a desk: missed targets, queues without reviewers, and disagreements between reviewers."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.processors.oversight.service_levels import ALL, DISAGREEMENT, HOUR_MS, QUEUED_FOR, alarm_subject
from sluicegate.schemas.events import Alarm
from sluicegate.schemas.ids import derived_id

if TYPE_CHECKING:
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.processors.oversight.service_levels import ServiceLevels
    from sluicegate.processors.oversight.staff import Staff

MEDIAN_COUNT_MIN: Final = 5
"""The median needs at least this many decisions."""
P95_COUNT_MIN: Final = 20
"""The 95th percentile needs at least this many decisions; with fewer it is the longest wait."""
NEAR_MS: Final = 15 * 60 * 1000
"""How long before their deadline requests without a reviewer raise an alarm."""
AGAIN_MS: Final = HOUR_MS
"""An alarm that lasts is repeated after this time."""
WELL_MS: Final = 10 * 60 * 1000
"""After this time without the problem, its return is a new alarm."""


class Wrong(msgspec.Struct, frozen=True):
    """A problem that people should know about. ``queue`` is `ALL` if it concerns all queues."""

    code: str
    queue: str
    message: str
    measured_sec: int | None = None
    target_sec: int | None = None

    @property
    def subject(self) -> tuple[str, str]:
        """The key by which repeated alarms are recognised."""
        return alarm_subject(self.code, self.queue, self.message)


def late_queues(levels: ServiceLevels, terms: DeskTerms, now_ms: int) -> list[Wrong]:
    """The queues that miss a target, or all queues together if no single one does.

    Both the last decisions and the last hour must miss it: one of them alone may be chance, or already over.
    """
    found: list[Wrong] = []
    for code, what, field, count_min, target_ms in (
        ("median_wait", "the median waiting time", "median_ms", MEDIAN_COUNT_MIN, terms.target_median_wait_ms),
        ("p95_wait", "the 95th percentile of the waiting time", "p95_ms", P95_COUNT_MIN, terms.target_p95_wait_ms),
    ):
        late: list[Wrong] = []
        for queue, waits in sorted(levels.waits.items()):
            last, hour = waits.last(), waits.last_hour(now_ms)
            if target_ms is None or last is None or hour is None or last.count < count_min:
                continue
            measured, recent = getattr(last, field), getattr(hour, field)
            if min(measured, recent) > target_ms:
                where = f"in queue `{queue}`" if queue != ALL else "in all queues"
                message = (
                    f"{what} {where} is {recent // 1000} s in the last hour and {measured // 1000} s over the last "
                    f"{last.count} decisions; the target is {target_ms // 1000} s"
                )
                late.append(Wrong(code, queue, message, recent // 1000, target_ms // 1000))
        found += [each for each in late if each.queue != ALL] or late
    return found


def unserved_queues(levels: ServiceLevels, staff: Staff, now_ms: int) -> Iterator[Wrong]:
    """Queues without a reviewer whose requests are near their deadline."""
    near = Counter(
        each.queue
        for each in levels.open.values()
        if each.opening.kind in QUEUED_FOR and now_ms < each.expires_at_ms <= now_ms + NEAR_MS
    )
    for queue, count in sorted(near.items()):
        if not staff.serving(queue):
            requests = "1 request expires" if count == 1 else f"{count} requests expire"
            message = f"queue `{queue}` has no available reviewer, and {requests} within {NEAR_MS // 60_000} minutes"
            yield Wrong("queue_unserved", queue, message)


def disagreements(levels: ServiceLevels) -> Iterator[Wrong]:
    """Second reviews that denied an approved job."""
    for each in levels.disagreements.values():
        message = (
            f"a second reviewer denied job `{each.job_id}` of `{each.agent_id}`, which was already approved; if it has "
            f"not started, it is revoked (request `{each.request_id}`)"
        )
        yield Wrong(DISAGREEMENT, each.queue, message)


class Alarms:
    """Raises an alarm when a problem starts, and once an hour while it lasts.

    Alarms are recorded in the desk's journal. Only this process knows how long a problem was gone, so after a restart a
    returning problem may be reported up to an hour late.
    """

    def __init__(self) -> None:
        self._well_since: dict[tuple[str, str], int] = {}
        self._said: dict[tuple[str, str], int] = {}

    def due(self, wrong: list[Wrong], levels: ServiceLevels, desk: str, now_ms: int) -> list[Alarm]:
        """The alarms to write now. Call `said` after writing one."""
        present = {each.subject for each in wrong}
        self._said = {subject: at_ms for subject, at_ms in self._said.items() if at_ms + AGAIN_MS > now_ms}
        known = {*levels.alarmed, *self._said}
        well = {subject: self._well_since.get(subject, now_ms) for subject in known - present}
        found = [self._alarm(each, levels, desk, now_ms) for each in wrong if self._is_due(each, levels, now_ms)]
        self._well_since = well
        return found

    def _is_due(self, wrong: Wrong, levels: ServiceLevels, now_ms: int) -> bool:
        told_ms = self._told_ms(wrong, levels)
        if told_ms is None:
            return True
        if wrong.code == DISAGREEMENT:
            return False
        well_since_ms = self._well_since.get(wrong.subject, now_ms)
        return now_ms - told_ms >= AGAIN_MS or now_ms - well_since_ms >= WELL_MS

    def _told_ms(self, wrong: Wrong, levels: ServiceLevels) -> int | None:
        told = [levels.alarmed.get(wrong.subject), self._said.get(wrong.subject)]
        return max((at_ms for at_ms in told if at_ms is not None), default=None)

    def _alarm(self, wrong: Wrong, levels: ServiceLevels, desk: str, now_ms: int) -> Alarm:
        return Alarm(
            alarm_id=derived_id("alarm", *wrong.subject, self._told_ms(wrong, levels) or 0),
            desk=desk,
            code=wrong.code,
            message=wrong.message,
            queue=wrong.queue or None,
            measured_sec=wrong.measured_sec,
            target_sec=wrong.target_sec,
        )

    def said(self, alarm: Alarm, now_ms: int) -> None:
        """Remember that an alarm was written."""
        self._said[alarm_subject(alarm.code, alarm.queue, alarm.message)] = now_ms
