"""Compute autonomy levels from an agent's finished work. Pure: the same events give the same levels.

An event is a success (`succeeded`), an error (`failed`, `found_wrong`, `found_harmful`), a label (`found_correct`), a
violation (`policy_violation`, `safety_incident`) or a decision by a person (`signed_off`, `sign_off_refused`,
`level_set`). The error rate is errors over finished jobs in the review period. Counting starts again at every change of
level and after a refused sign-off. A promotion needs the criteria of the article ("Pattern 3: Graduated autonomy"). If
the document has `evidence`, it also needs a likelihood-ratio e-process over the labelled actions at the level (Wald,
Sequential analysis, 1947; Ramdas et al., Game-theoretic statistics and safe anytime-valid inference, 2023), which may
be checked after every action.
"""

from __future__ import annotations

from bisect import bisect_left
from decimal import Context, Decimal
from fractions import Fraction
from functools import cached_property, lru_cache
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.trust.statistics import NATS, Cusum, interval, upper_bound

if TYPE_CHECKING:
    from sluicegate.policies.documents.criteria import Drift
    from sluicegate.policies.documents.models import AutonomyDocument

Word = Literal[
    "succeeded",
    "failed",
    "found_correct",
    "found_wrong",
    "found_harmful",
    "policy_violation",
    "safety_incident",
    "signed_off",
    "sign_off_refused",
    "level_set",
]
ChangeWord = Literal["requested", "promoted", "demoted", "set"]

ERRORS: Final = ("failed", "found_wrong", "found_harmful")
LOWERING: Final = ("policy_violation", "safety_incident")
FINISHED_MIN: Final = 20
"""How many jobs must be finished before an error rate can demote."""
SLICES_MAX: Final = 168
"""How many slices a review period has: one per hour for the week in the article."""
DAY_MICROS: Final = 86_400_000_000
_SURE: Final = Fraction(95, 100)
_EXACT: Final = Context(prec=50)
"""Logarithms use decimal arithmetic, so that every machine gives the same digits."""


class Happened(msgspec.Struct, frozen=True):
    """One event of an agent. ``at`` is in µs since the epoch; ``level`` is the level that a person sets."""

    at: int
    word: Word
    level: int = 0


class Job(msgspec.Struct, omit_defaults=True):
    """What must be remembered of one job while it can still get findings."""

    standing: Literal["open", "succeeded", "erred"] = "open"
    slice_at: int = 0
    """The start of the slice that counts it as a success."""
    begun: int = 0
    """The counting period (`Score.begun`) in which it was a success."""
    labelled: int = -1
    """The level (`Score.moves`) at which it was found correct; -1 if it was not."""


class Counts(msgspec.Struct, frozen=True):
    """The counts at a change: in the review period, and the labels and errors at the level."""

    level: int = 0
    successes: int = 0
    errors: int = 0
    right: int = 0
    wrong: int = 0


class Change(msgspec.Struct, frozen=True):
    """How an event changes a level. ``level`` is the new level; for `requested` it is the level asked for."""

    change: ChangeWord
    level: int
    reason: str
    before: Counts = Counts()


class Score(msgspec.Struct, omit_defaults=True):
    """The score of an agent. ``slices`` are (start, successes, errors), the oldest first."""

    level: int = 0
    asked: int | None = None
    """The level that a person was asked to sign off."""
    slices: list[tuple[int, int, int]] = []
    successes: int = 0
    errors: int = 0
    """The sums over the slices."""
    right: int = 0
    """Actions at this level that were labelled correct."""
    wrong: int = 0
    """All errors at this level."""
    drift: int = 0
    """The sum of a sequential test for drift, in millionths of a nat."""
    begun: int = 0
    """How often counting has started again."""
    moves: int = 0
    """How often the level has changed."""


class EProcess:
    """Evidence that an agent's error rate is below ``ruled_out``, against ``expected``. ``threshold`` is enough.

    The value is the product over labelled actions of the likelihood ratio of ``expected`` to ``ruled_out``. If the true
    rate is at least ``ruled_out``, the chance that the value ever reaches 1/a is at most a (Ville, 1939).
    """

    def __init__(self, ruled_out: Decimal, expected: Decimal, confidence: Decimal) -> None:
        one = Decimal(1)
        self._right = _EXACT.ln(_EXACT.divide(one - expected, one - ruled_out))
        self._wrong = _EXACT.ln(_EXACT.divide(expected, ruled_out))
        self._enough = _EXACT.ln(_EXACT.divide(one, one - confidence))

    def log_value(self, right: int, wrong: int) -> Decimal:
        """The natural logarithm of the e-value."""
        return _EXACT.add(_EXACT.multiply(self._right, right), _EXACT.multiply(self._wrong, wrong))

    def value(self, right: int, wrong: int) -> Decimal:
        """The e-value, to six digits."""
        return Context(prec=6).exp(self.log_value(right, wrong))

    def enough(self, right: int, wrong: int) -> bool:
        """Whether there is enough evidence."""
        return right >= self.wanted(wrong)

    @lru_cache(maxsize=1_024)  # noqa: B019  # as many as there are documents that name evidence
    def wanted(self, wrong: int) -> int:
        """How many actions must be labelled correct with this many errors."""
        missing = _EXACT.subtract(self._enough, _EXACT.multiply(self._wrong, wrong))
        return int(_EXACT.divide(missing, self._right).to_integral_value("ROUND_CEILING"))


class AutonomyTerms:
    """The rules of an autonomy document for changing levels."""

    def __init__(self, document: AutonomyDocument) -> None:
        self.levels = frozenset(int(name.removeprefix("level_")) for name in document.autonomy_levels)
        self._domains = [(name, tuple(map(Glob, document.domains[name]))) for name in sorted(document.domains)]
        criteria = document.promotion_criteria
        self.criteria = criteria
        said = None if criteria is None else criteria.topics
        self._counted = None if said is None else tuple(map(Glob, said))
        self.period = None if criteria is None else round(_exact(criteria.review_period_days) * DAY_MICROS)
        self._rate_max = Fraction(0) if criteria is None else _exact(criteria.max_error_rate)
        triggers = document.demotion_triggers
        self._falls: dict[str, int] = {
            each.trigger: each.to_level or 0 for each in triggers if each.trigger is not None
        }
        rates = [(_exact(each.error_rate_above), each) for each in triggers if each.error_rate_above is not None]
        self.rate_above = min([(rate, each.levels_down or 1) for rate, each in rates], default=None)
        """The error rate above which a level falls, and by how many levels."""
        drifts = [(_cusum(each.drift), each.levels_down or 1) for each in triggers if each.drift is not None]
        self.drift = drifts[0] if drifts else None
        """The test for drift, and by how many levels it lowers."""

    @cached_property
    def evidence(self) -> EProcess | None:
        """The e-process in the document."""
        said = None if self.criteria is None else self.criteria.evidence
        if said is None:
            return None
        parts = (said.error_rate_ruled_out, said.error_rate_expected, said.confidence)
        return EProcess(*[Decimal(repr(part)) for part in parts])

    @property
    def domains(self) -> tuple[str, ...]:
        """Every domain with its own levels; the empty name is for topics without a domain."""
        return ("", *[name for name, _ in self._domains])

    def domain(self, topic: str) -> str:
        """The domain of a topic."""
        return next((name for name, globs in self._domains if any(glob.matches(topic) for glob in globs)), "")

    def counts(self, topic: str) -> bool:
        """Whether jobs of a topic count towards a level."""
        return self._counted is None or any(glob.matches(topic) for glob in self._counted)

    def lacking(self, score: Score) -> str | None:
        """What is missing for the next level; None when it can be requested."""
        criteria = self.criteria
        if criteria is None or score.level + 1 not in self.levels:
            return "there is no next level"
        successes, errors = score.successes, score.errors
        if successes < criteria.min_successful_actions:
            return f"{successes} successes of {criteria.min_successful_actions}"
        if _above(errors, successes + errors, self._rate_max):
            return f"{errors} errors in {successes + errors} finished jobs, more than {criteria.max_error_rate}"
        said, evidence = criteria.evidence, self.evidence
        if said is None or evidence is None or score.level + 1 not in said.levels:
            return None
        if evidence.enough(score.right, score.wrong):
            return None
        wanted = evidence.wanted(score.wrong)
        return f"{score.right} of {wanted} jobs labelled correct, with {score.wrong} labelled wrong"

    @property
    def grain(self) -> int:
        """How much time one slice of a score covers, in µs: a review period has at most `SLICES_MAX`."""
        return 1 if self.period is None else max(1, self.period // SLICES_MAX)

    @property
    def asks_people(self) -> bool:
        """Whether a person must sign off a promotion."""
        return self.criteria is None or self.criteria.requires_human_sign_off

    def case(self, counted: Counts) -> dict[str, int | str]:
        """The facts for the person who signs off a promotion: counts, exact 95 % bounds and evidence."""
        finished, labelled = counted.successes + counted.errors, counted.right + counted.wrong
        low, high = interval(counted.errors, finished, _SURE)
        found: dict[str, int | str] = {
            "successes": counted.successes,
            "errors": counted.errors,
            "error_rate_95_percent": f"{low} to {high}",
            "labelled_correct": counted.right,
            "labelled_wrong": counted.wrong,
            "labelled_error_rate_at_most": str(upper_bound(counted.wrong, labelled, _SURE)),
        }
        evidence = self.evidence
        if evidence is not None:
            found["e_value"] = str(evidence.value(counted.right, counted.wrong))
            found["labelled_correct_wanted"] = evidence.wanted(counted.wrong)
        return found

    def weigh(self, score: Score, event: Happened, job: Job | None = None, grain: int = 1) -> list[Change]:
        """Add an event to a score and to its job, in place. Returns the changes of the level, in order.

        ``grain`` is how much time one slice covers, in µs: 1 is exact. Larger slices keep the score small, and count
        until all of their time has left the review period.
        """
        self.forget(score, event.at, grain)
        job = Job() if job is None else job
        changes: list[Change] = []
        word = event.word
        if word == "succeeded":
            if job.standing == "open":
                job.standing, job.begun = "succeeded", score.begun
                job.slice_at = _count(score, event.at, grain, succeeded=1)
                self._drifts(score, wrong=False)
        elif word == "found_correct":
            _found_correct(score, job)
        elif word in ERRORS:
            if _erred(score, job, event.at, grain):
                self._drifts(score, wrong=True)
        elif word in LOWERING:
            lowest = self._falls.get(word, score.level)
            if score.level > lowest:
                changes.append(_moved(score, "demoted", lowest, word.replace("_", " ")))
        elif word == "level_set":
            if event.level != score.level:
                changes.append(_moved(score, "set", event.level, "set by a person"))
        elif word == "signed_off":
            asked, score.asked = score.asked, None
            if asked is not None and self.lacking(score) is None:
                changes.append(_moved(score, "promoted", asked, "signed off"))
        elif word == "sign_off_refused":
            score.asked = None
            _begin(score)
        return changes + self._follows(score)

    def _follows(self, score: Score) -> list[Change]:
        """The changes that follow from the counts."""
        finished = score.successes + score.errors
        if score.level and self.rate_above is not None and finished >= FINISHED_MIN:
            most, down = self.rate_above
            if _above(score.errors, finished, most):
                reason = f"{score.errors} errors of {finished} finished, above {float(most)}"
                return [_moved(score, "demoted", max(0, score.level - down), reason)]
        if score.level and self.drift is not None and score.drift >= self.drift[0].threshold:
            reason = f"drift: {score.errors} errors of {finished} finished, {score.drift / NATS:.2f} nats"
            return [_moved(score, "demoted", max(0, score.level - self.drift[1]), reason)]
        if score.asked is None and self.lacking(score) is None:
            reason = f"{score.successes} successes, {score.errors} errors of {finished} finished"
            if not self.asks_people:
                return [_moved(score, "promoted", score.level + 1, reason)]
            score.asked = score.level + 1
            return [Change("requested", score.asked, reason, counts(score))]
        return []

    def _drifts(self, score: Score, *, wrong: bool) -> None:
        if self.drift is not None:
            score.drift = self.drift[0].next(score.drift, wrong=wrong)

    def forget(self, score: Score, at: int, grain: int) -> None:
        """Drop slices that are older than the review period. Without criteria there is no period."""
        if self.period is None:
            return
        begin, old = at - self.period, 0
        for first, successes, errors in score.slices:
            if first + grain - 1 >= begin:
                break
            old += 1
            score.successes -= successes
            score.errors -= errors
        del score.slices[:old]


def _exact(number: float) -> Fraction:
    """A number exactly as the document has it."""
    return Fraction(repr(number))


def _cusum(said: Drift) -> Cusum:
    return Cusum(_exact(said.usual_error_rate), _exact(said.feared_error_rate), _exact(said.threshold))


def _above(errors: int, finished: int, rate: Fraction) -> bool:
    """Whether the error rate is strictly above this one."""
    return errors * rate.denominator > rate.numerator * finished


def _count(score: Score, at: int, grain: int, *, succeeded: int = 0, erred: int = 0) -> int:
    """Count one job. Returns the start of its slice, which is never before the last slice."""
    begin = at // grain * grain
    last = score.slices[-1] if score.slices else None
    if last is not None and last[0] >= begin:
        begin = last[0]
        score.slices[-1] = (begin, last[1] + succeeded, last[2] + erred)
    else:
        score.slices.append((begin, succeeded, erred))
    score.successes += succeeded
    score.errors += erred
    return begin


def _found_correct(score: Score, job: Job) -> None:
    if job.standing != "erred" and job.labelled != score.moves:
        job.labelled = score.moves
        score.right += 1


def _erred(score: Score, job: Job, at: int, grain: int) -> bool:
    """Count an error. A job has at most one, and is then neither a success nor correct."""
    if job.standing == "erred":
        return False
    if job.standing == "succeeded" and job.begun == score.begun:
        place = bisect_left(score.slices, (job.slice_at,))
        if place < len(score.slices) and score.slices[place][0] == job.slice_at:
            begin, successes, errors = score.slices[place]
            score.slices[place] = (begin, successes - 1, errors)
            score.successes -= 1
    if job.labelled == score.moves:
        score.right -= 1
    job.standing, job.labelled = "erred", -1
    _count(score, at, grain, erred=1)
    score.wrong += 1
    return True


def _begin(score: Score) -> None:
    score.slices.clear()
    score.successes = score.errors = score.drift = 0
    score.begun += 1


def _moved(score: Score, change: ChangeWord, level: int, reason: str) -> Change:
    return Change(change, level, reason, move(score, level))


def move(score: Score, level: int) -> Counts:
    """Set the level, and start all counts again. Returns the old counts."""
    before = counts(score)
    _begin(score)
    score.level, score.asked, score.right, score.wrong = level, None, 0, 0
    score.moves += 1
    return before


def counts(score: Score) -> Counts:
    """The current counts."""
    return Counts(score.level, score.successes, score.errors, score.right, score.wrong)
