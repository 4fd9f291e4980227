"""Choose finished jobs for an audit by people, each with a known probability. Pure.

The probability of a job is the audit's rate times the largest weight among the job's tags. A job that matches a
`mandatory` entry has the probability 1. A *stratum* is the group of jobs that get their weight from the same tag.

    >>> from sluicegate.policies.documents.models import AuditDocument
    >>> sampling = {"rate": 0.05, "strategy": "stratified", "weights": {"risk_tags": {"money": 4}}}
    >>> terms = AuditTerms(AuditDocument.model_validate({"audit": {"sampling": sampling}}))
    >>> inclusion = terms.inclusion("job.refund", frozenset({"money", "write"}), facts={})
    >>> inclusion.stratum, format_probability(inclusion.probability)
    ('money', '0.2')

An agent must not know which of its jobs will be audited. A job is therefore drawn if the HMAC-SHA256 of its agent and
id, read as a fraction, is below its probability. Nobody can predict a draw without the secret key of the epoch, and
everybody can check the draw once that key is published. The draws are independent (Poisson sampling; Hájek, Sampling
from a finite population, 1981).

The strategy `uniform` uses the same rate for all jobs. It does not take every Nth job, because that could be predicted
(see "Pattern 4: Sampled audit at scale" in the article).
"""

from __future__ import annotations

import hashlib
import hmac
import math
from collections.abc import Mapping
from decimal import Decimal
from fractions import Fraction
from functools import lru_cache
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.policies.people.requests import DEFAULT_QUEUE
from sluicegate.policies.rules.evaluate import FactValue, find_missing_facts
from sluicegate.policies.rules.facts import FactTest, compile_fact_tests
from sluicegate.policies.rules.matching import StaticMatch
from sluicegate.schemas.payload import join_framed

if TYPE_CHECKING:
    from sluicegate.policies.documents.models import AuditDocument

OTHER_STRATUM: Final = "other"
"""The stratum of jobs without a weighted tag."""
UNIFORM_STRATUM: Final = "all"
"""The only stratum of a uniform sample."""
PERMIT_STRATUM: Final = "under_permit"
"""The stratum of jobs that ran under a permit, if `permits.audit_rate` is higher than their usual probability."""
FIRST_USE_STRATUM: Final = "first_use_of_permit"
SCALE_DIGITS: Final = 6
"""The decimal places of the factor that `AuditTerms.compute_scale` returns."""
_ONE: Final = Decimal(1)
_HASH_SPACE: Final = 2**64


class Inclusion(msgspec.Struct, frozen=True):
    """The probability that a job is reviewed. ``stratum`` is the tag that gave the weight."""

    stratum: str
    probability: Decimal
    mandatory: bool


class AuditTerms:
    """The rules of an audit document."""

    def __init__(self, document: AuditDocument) -> None:
        sampling = document.audit.sampling
        self.rate = Decimal(repr(sampling.rate))
        self.stratified = sampling.strategy == "stratified"
        weights = sampling.weights.risk_tags if sampling.weights is not None else {}
        self.weights: Mapping[str, Decimal] = {tag: Decimal(repr(weight)) for tag, weight in weights.items()}
        self._mandatory = [
            (StaticMatch.from_document(entry.match), compile_fact_tests(entry.match.get_fact_tests()))
            for entry in document.audit.mandatory
        ]
        self.used_facts = frozenset(test.fact for _, tests in self._mandatory for test in tests)
        """The facts that can make a review mandatory."""
        self._routing = document.audit.routing
        self.normalised = sampling.normalise
        self.due_sec = int(document.audit.due_sec)
        self.escalation = document.audit.escalation or self.choose_queue(None)
        """The queue for overdue samples."""

    def inclusion(
        self, topic: str, tags: frozenset[str], facts: Mapping[str, FactValue], scale: Decimal = _ONE
    ) -> Inclusion:
        """Return the probability that a job with these tags and facts is reviewed; ``scale`` is for normalised rates.

        A mandatory match with a missing declared fact counts as a match.
        """
        stratum, weight = self._find_stratum(tags) if self.stratified else (UNIFORM_STRATUM, _ONE)
        mandatory = any(match.matches(topic, tags) and _can_match(tests, facts) for match, tests in self._mandatory)
        return Inclusion(stratum, _ONE if mandatory else self.compute_probability(weight, scale), mandatory)

    def compute_probability(self, weight: Decimal, scale: Decimal = _ONE) -> Decimal:
        """Return the probability for a job of this weight."""
        return min(_ONE, self.rate * weight * (scale if self.normalised else _ONE))

    def compute_scale(self, mix: Mapping[str, int]) -> Decimal:
        """Return the factor that makes the overall rate equal `rate`, given the job count of each stratum.

        The share of reviewed jobs is piecewise linear in the factor, with a break where a stratum reaches probability
        1. So the factor is solved exactly, then rounded up to `SCALE_DIGITS`. It is 1 when the mix is not known.
        """
        counts: dict[Fraction, int] = {}
        for stratum, count in mix.items():
            weight = Fraction(self.rate * self.weights.get(stratum, _ONE))
            counts[weight] = counts.get(weight, 0) + count
        target_count = Fraction(self.rate) * sum(counts.values())
        saturated_count = 0
        for weight in sorted(counts, reverse=True):
            slope = sum(other_weight * count for other_weight, count in counts.items() if other_weight <= weight)
            if slope and (target_count - saturated_count) / slope * weight <= 1:
                return _round_up((target_count - saturated_count) / slope)
            saturated_count += counts[weight]  # these jobs reach probability 1, so all of them are reviewed
        return _ONE

    def _find_stratum(self, tags: frozenset[str]) -> tuple[str, Decimal]:
        """Return the tag with the highest weight, and that weight. On a tie the first wins; snapshots sort by name."""
        heaviest: tuple[str, Decimal] | None = None
        for tag, weight in self.weights.items():
            if tag in tags and (heaviest is None or weight > heaviest[1]):
                heaviest = tag, weight
        return heaviest or (OTHER_STRATUM, _ONE)

    def choose_queue(self, category: str | None) -> str:
        """Return the queue for jobs of a category."""
        by_category = None if category is None else self._routing.get(category)
        return by_category or self._routing.get(DEFAULT_QUEUE, DEFAULT_QUEUE)


def _can_match(tests: tuple[FactTest, ...], facts: Mapping[str, FactValue]) -> bool:
    return find_missing_facts(tests, facts) is not None


def is_drawn(key: bytes, agent_id: str, job_id: str, probability: Decimal) -> bool:
    """Return whether a job is sampled: the first 8 bytes of its HMAC, over 2^64, are below its probability."""
    number = int.from_bytes(hmac.digest(key, join_framed(_encode(agent_id), _encode(job_id)), hashlib.sha256)[:8])
    return number < _compute_draw_limit(probability)


@lru_cache(maxsize=1_024)
def _compute_draw_limit(probability: Decimal) -> int:
    """Return the probability times 2^64, rounded up. Hashes below it are drawn."""
    return math.ceil(Fraction(probability) * _HASH_SPACE)


def format_probability(probability: Decimal) -> str:
    """Format a probability for events, so that equal numbers always give the same text."""
    return format(probability.normalize(), "f")


def _round_up(number: Fraction) -> Decimal:
    return Decimal(math.ceil(number * 10**SCALE_DIGITS)).scaleb(-SCALE_DIGITS)


def _encode(text: str) -> bytes:
    return text.encode("utf-8", "surrogatepass")
