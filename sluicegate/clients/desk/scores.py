"""Turn the desk's scores into the results of probes that one reader may see. Pure.

The web UI and the CLI both use `build_scoreboard`, so they withhold the same results. For example, if only Ken and Mei
decide in a queue, Mei is not shown that queue's catch rate: she knows her own results, and could work out Ken's.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.policies.probes.evidence import RESULTS_MAX, bound_miss_rate, build_trust_test
from sluicegate.schemas.events import Score

if TYPE_CHECKING:
    from sluicegate.policies.people.terms import DeskTerms
    from sluicegate.policies.snapshot.compile import CompiledPolicy

QUEUE_PROBES_MIN: Final = 5
"""With fewer results than this, a queue's catch rate says too much about single verdicts."""


class PersonScore(msgspec.Struct, frozen=True):
    """How many of their latest probes a person has caught, and whether they are shown to miss too many."""

    person: str
    probes: int = 0
    caught: int = 0
    is_flagged: bool = False


class QueueScore(msgspec.Struct, frozen=True):
    """The latest probes of a queue. ``caught`` is null if it would reveal a colleague's results.

    ``skipped`` counts the probes that could not be made or opened since the last result.
    """

    queue: str
    probes: int
    caught: int | None
    skipped: int


class ModelScore(msgspec.Struct, frozen=True, kw_only=True):
    """A model's results under one rule. ``rule`` is empty for a model that has not been asked yet.

    In shadow mode, ``catches_needed`` and ``agreements_needed`` say how many more good results earn the rule; they are
    null if that is not known. ``failures`` counts errors and timeouts in a row. ``miss_rate_at_most`` holds with 95 %
    confidence for requests like the probes, and not against an attacker who adapts to the model.
    ``varied_needed`` says how many more catches must be of other kinds of probe than the model's best kind.
    """

    model_id: str
    rule: str
    status: str
    probes: int
    caught: int
    catches_needed: int | None
    varied_needed: int
    compared: int
    agreed: int
    agreements_needed: int | None
    failures: int
    saved: int
    miss_rate_at_most: float
    sign_off_id: str | None


class Scoreboard(msgspec.Struct, frozen=True):
    """The results that one reader may see. ``people`` and ``queues`` are empty while probes are off."""

    people: list[PersonScore]
    queues: list[QueueScore]
    models: list[ModelScore]


def may_see_all_results(terms: DeskTerms, reader: str) -> bool:
    """Return whether a reader may see everybody's personal results."""
    return bool(reader) and terms.may_see_results(reader, "")


def find_person_score(scores: Sequence[Score], person: str) -> PersonScore:
    """Return one person's results. The caller must check that probes are on, and who reads the results."""
    for score in scores:
        if (score.kind, score.name) == ("person", person):
            return PersonScore(person, score.probes, score.caught, score.status == "flagged")
    return PersonScore(person)


def build_scoreboard(scores: Sequence[Score], policy: CompiledPolicy, terms: DeskTerms, reader: str) -> Scoreboard:
    """Return what ``reader`` may see. An empty reader gets no personal results. ``terms`` include the OIDC users."""
    current = [score for score in scores if score.kind == "model" and policy.is_score_current(score)]
    not_asked = terms.models.keys() - {score.name for score in current}
    current += [Score(kind="model", name=name, status="shadow") for name in not_asked]
    current.sort(key=lambda score: (score.name, score.rule))
    models = [_build_model_score(score, terms.models[score.name].catch_rate_min) for score in current]
    if not terms.probes.rate:
        return Scoreboard([], [], models)
    deciders = (person.id for person in terms.people if not terms.is_read_only(person.id))
    people = [find_person_score(scores, person) for person in deciders if terms.may_see_results(reader, person)]
    queues = [_build_queue_score(score, terms, reader) for score in scores if score.kind == "queue"]
    return Scoreboard(people, sorted(queues, key=lambda score: score.queue), models)


def _build_queue_score(score: Score, terms: DeskTerms, reader: str) -> QueueScore:
    private = [person for person in score.reviewer_ids if not terms.may_see_results(reader, person)]
    is_mixed = score.probes >= QUEUE_PROBES_MIN and len(private) > 1
    is_shown = is_mixed or not private
    return QueueScore(score.name, score.probes, score.caught if is_shown else None, score.skipped)


def _build_model_score(score: Score, catch_rate_min: float) -> ModelScore:
    test = build_trust_test(catch_rate_min)

    def count_needed(good: int, total: int) -> int | None:
        if score.status != "shadow" or total >= RESULTS_MAX:  # the test also counts results that the score has dropped
            return None
        missing = test.threshold - good * test.success_increment - (total - good) * test.error_increment
        return max(0, math.ceil(missing / test.success_increment))

    return ModelScore(
        model_id=score.name,
        rule=score.rule.rpartition("@")[0],
        status=score.status,
        probes=score.probes,
        caught=score.caught,
        catches_needed=count_needed(score.caught, score.probes),
        varied_needed=score.varied_needed if score.status == "shadow" else 0,
        compared=score.compared,
        agreed=score.agreed,
        agreements_needed=count_needed(score.agreed, score.compared),
        failures=score.skipped,
        saved=score.saved,
        miss_rate_at_most=float(bound_miss_rate(score.caught, score.probes)),
        sign_off_id=score.sign_off_id,
    )
