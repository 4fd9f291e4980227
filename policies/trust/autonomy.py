"""Raise and lower an agent's autonomy level according to its results. Pure: the same events give the same levels.

`AutonomyTerms.apply_event` adds one event to an agent's `TrustScore`. Suppose that the autonomy document asks for 50
successes and a sign-off, and has the demotion trigger `safety_incident`:

    succeeded, 49 times     no change
    succeeded               level 1 is requested
    signed_off              promoted to level 1
    safety_incident         demoted to level 0

An event is one of these:

- a success: `succeeded`
- an error: `failed`, `found_wrong` or `found_harmful`
- an *objection*, which is a person's denial or correction of a job before it ran: `objected`
- a *label*, which is a person's statement that a job was right: `found_correct`
- a violation: `policy_violation` or `safety_incident`
- a person's decision about the level: `signed_off`, `sign_off_refused` or `level_set`

The error rate is the number of errors divided by the number of finished jobs in the review period. Counting starts
again at every change of level, and after a refused sign-off.

A promotion *frees* the jobs that wait for a person now, and that the next level would allow. The limit on the error
rate must also hold among those jobs alone. An objection counts only for a freed job, and only against the promotion.

The criteria for a promotion are those of "Pattern 3: Graduated autonomy" in the article. If the document has
`evidence`, the freed jobs that people labelled must also pass a statistical test, `EProcess`. That test stays valid
although it is checked after every job (Wald, Sequential analysis, 1947; Ramdas et al., Game-theoretic statistics and
safe anytime-valid inference, 2023).
"""

from __future__ import annotations

from bisect import bisect_left
from decimal import Context, Decimal
from fractions import Fraction
from functools import cached_property, lru_cache
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

import msgspec

from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.trust.statistics import MICRONATS_PER_NAT, Cusum, compute_interval, compute_upper_bound

if TYPE_CHECKING:
    from sluicegate.policies.documents.criteria import Drift
    from sluicegate.policies.documents.models import AutonomyDocument

TrustEventKind = Literal[
    "succeeded",
    "failed",
    "objected",
    "found_correct",
    "found_wrong",
    "found_harmful",
    "policy_violation",
    "safety_incident",
    "signed_off",
    "sign_off_refused",
    "level_set",
]
LevelChangeKind = Literal["requested", "promoted", "demoted", "set"]

ERROR_EVENTS: Final = ("failed", "found_wrong", "found_harmful")
VIOLATION_EVENTS: Final = ("policy_violation", "safety_incident")
FINISHED_MIN: Final = 20
"""How many jobs must be finished before an error rate can demote."""
SLICES_MAX: Final = 168
"""How many slices a review period has: one per hour for a period of a week."""
DAY_MICROS: Final = 86_400_000_000
_CONFIDENCE: Final = Fraction(95, 100)
_EXACT: Final = Context(prec=50)
"""Logarithms use decimal arithmetic, so that every machine gives the same digits."""


class TrustEvent(msgspec.Struct, frozen=True):
    """One event of an agent. ``at`` is in µs since the epoch; ``level`` is the level that a person sets."""

    at: int
    kind: TrustEventKind
    level: int = 0


class ScoredJob(msgspec.Struct, omit_defaults=True):
    """The scoring state of one job, kept for as long as the job can still get findings."""

    status: Literal["open", "succeeded", "objected", "erred"] = "open"
    slice_at: int = 0
    """The start of the slice that counts it."""
    period: int = 0
    """The counting period (`TrustScore.period_number`) in which it was counted."""
    labelled_at_change: int = -1
    """The value of `TrustScore.level_changes` when it was counted for the `evidence` test; -1 if it was not."""
    freed_by_level: int = 0
    """The lowest higher level at which it would not have waited for a person; 0 if there is none."""
    has_counted_topic: bool = True
    """False if the criteria leave its topic out. It then counts only among the freed jobs."""


class Slice(NamedTuple):
    """The jobs of one part of the review period. `TrustScore` has the sums, and explains the counts."""

    start_us: int
    successes: int = 0
    errors: int = 0
    freed_successes: int = 0
    freed_errors: int = 0
    objections: int = 0


class TrustCounts(msgspec.Struct, frozen=True):
    """A copy of a score's counts. ``correct`` and ``wrong`` cover the whole level, the others the review period."""

    level: int = 0
    successes: int = 0
    errors: int = 0
    correct: int = 0
    wrong: int = 0
    freed_successes: int = 0
    freed_errors: int = 0
    objections: int = 0


class LevelTransition(msgspec.Struct, frozen=True):
    """How an event changes a level. ``level`` is the new level; for `requested` it is the level asked for."""

    change: LevelChangeKind
    level: int
    reason: str
    before: TrustCounts = TrustCounts()


class TrustScore(msgspec.Struct, omit_defaults=True):
    """The score of an agent. The oldest of the ``slices`` comes first."""

    level: int = 0
    requested_level: int | None = None
    """The level that a person was asked to sign off."""
    slices: list[Slice] = []
    successes: int = 0
    errors: int = 0
    """The sums over the slices."""
    freed_successes: int = 0
    freed_errors: int = 0
    """The same among the jobs that the next level frees. These errors include the objections."""
    objections: int = 0
    """The freed jobs that people denied or corrected. They are not among ``errors``, which can demote."""
    labelled_correct: int = 0
    """Freed jobs at this level that were labelled correct."""
    level_errors: int = 0
    """All errors among the freed jobs at this level."""
    drift: int = 0
    """The sum of a sequential test for drift, in millionths of a nat."""
    period_number: int = 0
    """How many times the counts were reset."""
    level_changes: int = 0
    """How often the level has changed."""


class EProcess:
    """A sequential test that an agent's error rate is ``expected`` rather than ``ruled_out`` or more.

    The *e-value* is the product, over all labelled jobs, of the likelihood ratio of ``expected`` to ``ruled_out``. The
    evidence is sufficient once the e-value reaches 1 / (1 - ``confidence``). If the true rate is at least
    ``ruled_out``, the probability that this ever happens is at most 1 - ``confidence`` (Ville, 1939).
    """

    def __init__(self, ruled_out: Decimal, expected: Decimal, confidence: Decimal) -> None:
        one = Decimal(1)
        self._log_ratio_right = _EXACT.ln(_EXACT.divide(one - expected, one - ruled_out))
        self._log_ratio_wrong = _EXACT.ln(_EXACT.divide(expected, ruled_out))
        self._log_threshold = _EXACT.ln(_EXACT.divide(one, one - confidence))

    def compute_log_value(self, right: int, wrong: int) -> Decimal:
        """Return the natural logarithm of the e-value."""
        return _EXACT.add(_EXACT.multiply(self._log_ratio_right, right), _EXACT.multiply(self._log_ratio_wrong, wrong))

    def compute_value(self, right: int, wrong: int) -> Decimal:
        """Return the e-value, to six digits."""
        return Context(prec=6).exp(self.compute_log_value(right, wrong))

    def is_sufficient(self, right: int, wrong: int) -> bool:
        """Return whether there is enough evidence."""
        return right >= self.count_required_labels(wrong)

    @lru_cache(maxsize=1_024)  # noqa: B019  # there is only one instance per document with `evidence`
    def count_required_labels(self, wrong: int) -> int:
        """Return how many actions must be labelled correct with this many errors."""
        missing = _EXACT.subtract(self._log_threshold, _EXACT.multiply(self._log_ratio_wrong, wrong))
        return int(_EXACT.divide(missing, self._log_ratio_right).to_integral_value("ROUND_CEILING"))


class AutonomyTerms:
    """The rules of an autonomy document for changing levels."""

    def __init__(self, document: AutonomyDocument) -> None:
        self.levels = frozenset(int(name.removeprefix("level_")) for name in document.autonomy_levels)
        self._domains = [(name, tuple(map(Glob, document.domains[name]))) for name in sorted(document.domains)]
        criteria = document.promotion_criteria
        self.criteria = criteria
        topics = None if criteria is None else criteria.topics
        self._counted_globs = None if topics is None else tuple(map(Glob, topics))
        self.period = None if criteria is None else round(_to_fraction(criteria.review_period_days) * DAY_MICROS)
        self._rate_max = Fraction(0) if criteria is None else _to_fraction(criteria.max_error_rate)
        triggers = document.demotion_triggers
        self._level_after_violation: dict[str, int] = {
            trigger.trigger: trigger.to_level or 0 for trigger in triggers if trigger.trigger is not None
        }
        rates = [
            (_to_fraction(trigger.error_rate_above), trigger)
            for trigger in triggers
            if trigger.error_rate_above is not None
        ]
        self.rate_above = min([(rate, trigger.levels_down or 1) for rate, trigger in rates], default=None)
        """The error rate above which a level falls, and by how many levels."""
        drifts = [
            (_make_cusum(trigger.drift), trigger.levels_down or 1) for trigger in triggers if trigger.drift is not None
        ]
        self.drift = drifts[0] if drifts else None
        """The test for drift, and by how many levels it lowers."""

    @cached_property
    def evidence(self) -> EProcess | None:
        """The e-process in the document."""
        config = None if self.criteria is None else self.criteria.evidence
        if config is None:
            return None
        parts = (config.error_rate_ruled_out, config.error_rate_expected, config.confidence)
        return EProcess(*[Decimal(repr(part)) for part in parts])

    @property
    def domains(self) -> tuple[str, ...]:
        """Every domain with its own levels; the empty name is for topics without a domain."""
        return ("", *[name for name, _ in self._domains])

    def get_domain(self, topic: str) -> str:
        """Return the domain of a topic."""
        return next((name for name, globs in self._domains if any(glob.matches(topic) for glob in globs)), "")

    def is_counted(self, topic: str) -> bool:
        """Return whether jobs of a topic count towards a level.

        A policy can limit the topics, because a thousand successful reads say nothing about how well an agent writes.
        """
        return self._counted_globs is None or any(glob.matches(topic) for glob in self._counted_globs)

    def find_unmet_criterion(self, score: TrustScore) -> str | None:
        """Describe what is still missing for the next level; return None if it can be requested."""
        criteria = self.criteria
        if criteria is None or score.level + 1 not in self.levels:
            return "there is no next level"
        successes, errors = score.successes, score.errors + score.objections
        if successes < criteria.min_successful_actions:
            return f"{successes} successes of {criteria.min_successful_actions}"
        if _is_rate_above(errors, successes + errors, self._rate_max):
            return f"{errors} errors in {successes + errors} finished jobs, more than {criteria.max_error_rate}"
        freed = score.freed_successes + score.freed_errors
        if _is_rate_above(score.freed_errors, freed, self._rate_max):
            return f"{score.freed_errors} errors in {freed} freed jobs, more than {criteria.max_error_rate}"
        config, evidence = criteria.evidence, self.evidence
        if config is None or evidence is None or score.level + 1 not in config.levels:
            return None
        if evidence.is_sufficient(score.labelled_correct, score.level_errors):
            return None
        required = evidence.count_required_labels(score.level_errors)
        return f"{score.labelled_correct} of {required} jobs labelled correct, with {score.level_errors} labelled wrong"

    @property
    def slice_micros(self) -> int:
        """How much time one slice of a score covers, in µs: a review period has at most `SLICES_MAX`."""
        return 1 if self.period is None else max(1, self.period // SLICES_MAX)

    @property
    def requires_sign_off(self) -> bool:
        """Whether a person must sign off a promotion."""
        return self.criteria is None or self.criteria.requires_human_sign_off

    def summarize_evidence(self, counted: TrustCounts) -> dict[str, int | str]:
        """Return the facts for the person who signs off a promotion: counts, exact 95 % bounds and evidence."""
        errors = counted.errors + counted.objections
        finished, labelled = counted.successes + errors, counted.correct + counted.wrong
        low, high = compute_interval(errors, finished, _CONFIDENCE)
        summary: dict[str, int | str] = {
            "freed_jobs": counted.freed_successes + counted.freed_errors,
            "freed_errors": counted.freed_errors,
            "denied_or_corrected": counted.objections,
            "successes": counted.successes,
            "errors": errors,
            "error_rate_95_percent": f"{low} to {high}",
            "labelled_correct": counted.correct,
            "labelled_wrong": counted.wrong,
            "labelled_error_rate_at_most": str(compute_upper_bound(counted.wrong, labelled, _CONFIDENCE)),
        }
        evidence = self.evidence
        if evidence is not None:
            summary["e_value"] = str(evidence.compute_value(counted.correct, counted.wrong))
            summary["labelled_correct_wanted"] = evidence.count_required_labels(counted.wrong)
        return summary

    def apply_event(
        self, score: TrustScore, event: TrustEvent, job: ScoredJob | None = None, slice_micros: int = 1
    ) -> list[LevelTransition]:
        """Add an event to a score and to its job, in place. Returns the changes of the level, in order.

        ``slice_micros`` is how much time one slice covers, in µs: 1 is exact. Larger slices keep the score small, and
        count until all of their time has left the review period.
        """
        self.forget(score, event.at, slice_micros)
        job = ScoredJob() if job is None else job
        changes: list[LevelTransition] = []
        kind = event.kind
        if kind in ("succeeded", "objected", *ERROR_EVENTS):
            self._count_job(score, job, kind, event.at // slice_micros * slice_micros)
        elif kind == "found_correct":
            if job.status in ("open", "succeeded"):
                _label(score, job)
        elif kind in VIOLATION_EVENTS:
            lowest = self._level_after_violation.get(kind, score.level)
            if score.level > lowest:
                changes.append(_change_level(score, "demoted", lowest, kind.replace("_", " ")))
        elif kind == "level_set":
            if event.level != score.level:
                changes.append(_change_level(score, "set", event.level, "set by a person"))
        elif kind == "signed_off":
            requested_level, score.requested_level = score.requested_level, None
            if requested_level is not None and self.find_unmet_criterion(score) is None:
                changes.append(_change_level(score, "promoted", requested_level, "signed off"))
        elif kind == "sign_off_refused":
            score.requested_level = None
            _reset_counts(score)
        return changes + self._apply_criteria(score)

    def _apply_criteria(self, score: TrustScore) -> list[LevelTransition]:
        """Demote, promote or request a promotion if the counts call for it, and return the changes."""
        finished = score.successes + score.errors
        if score.level and self.rate_above is not None and finished >= FINISHED_MIN:
            max_rate, levels_down = self.rate_above
            if _is_rate_above(score.errors, finished, max_rate):
                reason = f"{score.errors} errors of {finished} finished, above {float(max_rate)}"
                return [_change_level(score, "demoted", max(0, score.level - levels_down), reason)]
        if score.level and self.drift is not None:
            drift_test, levels_down = self.drift
            if score.drift >= drift_test.threshold:
                nats = score.drift / MICRONATS_PER_NAT
                reason = f"drift: {score.errors} errors of {finished} finished, {nats:.2f} nats"
                return [_change_level(score, "demoted", max(0, score.level - levels_down), reason)]
        if score.requested_level is None and self.find_unmet_criterion(score) is None:
            reason = _describe_record(score)
            if not self.requires_sign_off:
                return [_change_level(score, "promoted", score.level + 1, reason)]
            score.requested_level = score.level + 1
            return [LevelTransition("requested", score.requested_level, reason, get_counts(score))]
        return []

    def _count_job(self, score: TrustScore, job: ScoredJob, kind: TrustEventKind, slice_at: int) -> None:
        """Count a job once. An error replaces whatever the job has counted as before."""
        is_error = kind in ERROR_EVENTS
        if job.status == "erred" or (job.status != "open" and not is_error):
            return
        if kind == "objected" and not _is_freed(score, job):
            return
        _add_job(score, job, -1)
        if not score.slices or score.slices[-1].start_us < slice_at:
            score.slices.append(Slice(slice_at))
        job.slice_at, job.period = score.slices[-1].start_us, score.period_number
        if kind == "succeeded":
            job.status = "succeeded"
        else:
            job.status = "erred" if is_error else "objected"
        _add_job(score, job, 1)
        if kind != "succeeded":
            _label(score, job)
        if self.drift is not None and job.has_counted_topic and kind != "objected":
            score.drift = self.drift[0].advance(score.drift, wrong=is_error)

    def undo_finding(self, score: TrustScore, job: ScoredJob, before: ScoredJob) -> None:
        """Let a job count as it did ``before`` a mistaken finding. This never changes the level."""
        _add_job(score, job, -1)
        _add_job(score, before, 1)
        has_added_error = job.status == "erred" and before.status != "erred" and job.has_counted_topic
        if self.drift is not None and has_added_error and job.period == score.period_number:
            score.drift = max(0, score.drift - self.drift[0].error_increment)

    def forget(self, score: TrustScore, at_us: int, slice_micros: int) -> None:
        """Drop slices that are older than the review period. Without criteria there is no period."""
        if self.period is None:
            return
        period_start = at_us - self.period
        expired_count = 0
        for part in score.slices:
            if part.start_us + slice_micros - 1 >= period_start:
                break
            expired_count += 1
            _add_to_sums(score, part, -1)
        del score.slices[:expired_count]


def _to_fraction(number: float) -> Fraction:
    """Return a number as its author wrote it, so that 0.1 is exactly 1/10 and not the nearest float."""
    return Fraction(repr(number))


def _make_cusum(drift: Drift) -> Cusum:
    return Cusum(
        _to_fraction(drift.usual_error_rate), _to_fraction(drift.feared_error_rate), _to_fraction(drift.threshold)
    )


def _is_rate_above(errors: int, finished: int, rate: Fraction) -> bool:
    """Return whether the error rate is strictly above this one."""
    return errors * rate.denominator > rate.numerator * finished


def _describe_record(score: TrustScore) -> str:
    """Return the reason for a promotion. The freed jobs come first, because they matter most."""
    freed, errors = score.freed_successes + score.freed_errors, score.errors + score.objections
    about_freed = f"{score.freed_errors} errors in {freed} jobs that it frees"
    if not freed:
        about_freed = "it frees none of the counted jobs"
    return f"{about_freed}; {score.successes} successes, {errors} errors of {score.successes + errors} finished"


def _is_freed(score: TrustScore, job: ScoredJob) -> bool:
    return job.freed_by_level == score.level + 1


def _add_job(score: TrustScore, job: ScoredJob, sign: int) -> None:
    """Add a job to the counts (``sign`` is 1) or take it out (-1), except for counts that were reset since."""
    if job.labelled_at_change == score.level_changes:
        _add_label(score, job, sign)
    if job.status == "open" or job.period != score.period_number:
        return
    index = bisect_left(score.slices, (job.slice_at,))
    if index == len(score.slices) or score.slices[index].start_us != job.slice_at:
        return  # the job has left the review period
    is_success, is_freed = job.status == "succeeded", _is_freed(score, job)
    share = Slice(
        start_us=0,
        successes=is_success and job.has_counted_topic,
        errors=job.status == "erred" and job.has_counted_topic,
        freed_successes=is_freed and is_success,
        freed_errors=is_freed and not is_success,
        objections=job.status == "objected",
    )
    score.slices[index] = Slice(*[old + sign * more for old, more in zip(score.slices[index], share, strict=True)])
    _add_to_sums(score, share, sign)


def _add_to_sums(score: TrustScore, part: Slice, sign: int) -> None:
    score.successes += sign * part.successes
    score.errors += sign * part.errors
    score.freed_successes += sign * part.freed_successes
    score.freed_errors += sign * part.freed_errors
    score.objections += sign * part.objections


def _label(score: TrustScore, job: ScoredJob) -> None:
    """Count a freed job for the `evidence` test, unless it was already counted at this level."""
    if _is_freed(score, job) and job.labelled_at_change != score.level_changes:
        job.labelled_at_change = score.level_changes
        _add_label(score, job, 1)


def _add_label(score: TrustScore, job: ScoredJob, sign: int) -> None:
    if job.status in ("objected", "erred"):
        score.level_errors += sign
    else:
        score.labelled_correct += sign


def _reset_counts(score: TrustScore) -> None:
    score.slices.clear()
    score.successes = score.errors = score.drift = 0
    score.freed_successes = score.freed_errors = score.objections = 0
    score.period_number += 1


def _change_level(score: TrustScore, change: LevelChangeKind, level: int, reason: str) -> LevelTransition:
    return LevelTransition(change, level, reason, set_score_level(score, level))


def set_score_level(score: TrustScore, level: int) -> TrustCounts:
    """Set the level and reset all counts. Returns the old counts."""
    before = get_counts(score)
    _reset_counts(score)
    score.level = level
    score.requested_level = None
    score.labelled_correct = score.level_errors = 0
    score.level_changes += 1
    return before


def get_counts(score: TrustScore) -> TrustCounts:
    """Return the current counts."""
    return TrustCounts(
        score.level,
        score.successes,
        score.errors,
        score.labelled_correct,
        score.level_errors,
        score.freed_successes,
        score.freed_errors,
        score.objections,
    )
