"""How to spread the same number of samples so that they estimate the error rate best. Pure.

This is Neyman allocation (On the two different aspects of the representative method, 1934): a stratum's sampling rate
is proportional to the standard deviation of its findings. The error share is estimated as (wrong + 1) / (judged + 2)
(Laplace), which is never 0, so a stratum without errors keeps some samples. Rates are at most 1; the rest goes to the
other strata in the same proportion.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from decimal import Context, Decimal
from typing import Final

import msgspec

from sluicegate.policies.trust.sampling import OTHER_STRATUM, UNIFORM_STRATUM, AuditTerms
from sluicegate.processors.reports.samples import FinishedJob

_EXACT: Final = Context(prec=40)
DIGITS: Final = 6
"""Decimal places of rates and weights."""
_ONE: Final = Decimal(1)


class StratumShare(msgspec.Struct, frozen=True, kw_only=True):
    """One stratum, without its mandatory jobs. ``expected`` is the number of samples in a period like this one."""

    stratum: str
    jobs: int
    judged: int
    wrong: int
    deviation: float
    rate: float
    expected: float
    suggested: float
    suggested_expected: float
    weight: float | None = None
    """The value for ``audit.sampling.weights.risk_tags``; None if this stratum has no weight."""


class Allocation(msgspec.Struct, frozen=True, kw_only=True):
    """The current sampling rates, and those that would estimate the error rate best with the same number of samples.

    ``sampling_rate`` and ``weights`` are the values to write into `audit.sampling`. Tags without jobs in the period
    keep their rates. Both are None if the active policy does not sample by strata.
    """

    expected: float
    mandatory: int
    shares: list[StratumShare]
    stratified: bool
    normalised: bool
    """Whether the policy normalises rates: then only the ratios of the weights matter, and the rate stays."""
    sampling_rate: float | None = None
    weights: dict[str, float] | None = None


def compute_current_rates(
    terms: AuditTerms | None, scale: Decimal, finished: Sequence[FinishedJob]
) -> dict[str, Decimal]:
    """Return the current sampling rate of each stratum, by the active policy, or else that of its last job."""
    rates: dict[str, Decimal] = {}
    for job in finished:
        if not job.event.mandatory and (job.event.epoch or job.event.stratum not in rates):
            rates[job.event.stratum] = job.probability
    if terms is None:
        return dict(sorted(rates.items()))
    if not terms.stratified:
        rates[UNIFORM_STRATUM] = terms.compute_probability(_ONE, scale)
    else:
        rates.update({tag: terms.compute_probability(weight, scale) for tag, weight in terms.weights.items()})
        rates[OTHER_STRATUM] = terms.compute_probability(_ONE, scale)
    return dict(sorted(rates.items()))


def compute_neyman_rates(
    jobs: Mapping[str, int], deviations: Mapping[str, Decimal], samples: Decimal
) -> dict[str, Decimal]:
    """Return the rate of each stratum, not rounded, that gives this number of samples in total."""
    rates: dict[str, Decimal] = {}
    samples_left, uncapped = samples, dict(jobs)
    while uncapped:
        weight = sum((deviations[name] * count for name, count in uncapped.items()), Decimal(0))
        factor = _EXACT.divide(samples_left, weight)
        capped = [name for name in uncapped if factor * deviations[name] >= 1]
        if not capped:
            return {**rates, **{name: factor * deviations[name] for name in uncapped}}
        for name in capped:
            rates[name] = _ONE
            samples_left -= uncapped.pop(name)
    return rates


def compute_deviation(wrong: int, judged: int) -> Decimal:
    """Return the standard deviation of the findings (wrong or not) in a stratum."""
    share = _EXACT.divide(Decimal(wrong + 1), Decimal(judged + 2))
    return _EXACT.sqrt(_EXACT.multiply(share, 1 - share))


def compute_allocation(
    finished: Sequence[FinishedJob], terms: AuditTerms | None, rates: Mapping[str, Decimal]
) -> Allocation:
    """Return the allocation over the strata, without mandatory jobs."""
    optional = [job for job in finished if not job.event.mandatory]
    jobs, judged, wrong = (dict.fromkeys(sorted({job.event.stratum for job in optional}), 0) for _ in range(3))
    for job in optional:
        jobs[job.event.stratum] += 1
        judged[job.event.stratum] += job.judged
        wrong[job.event.stratum] += job.wrong
    deviations = {name: compute_deviation(wrong[name], judged[name]) for name in jobs}
    samples = sum((rates[name] * count for name, count in jobs.items()), Decimal(0))
    exact_rates = compute_neyman_rates(jobs, deviations, samples) if samples else {name: Decimal(0) for name in jobs}
    suggested = {name: _round(rate) for name, rate in exact_rates.items()}
    stratified = terms is not None and terms.stratified
    rate, weights = (
        _to_policy_values(terms, rates, suggested) if terms is not None and stratified and samples else (None, None)
    )
    return Allocation(
        expected=float(_round(samples)),
        mandatory=len(finished) - len(optional),
        shares=[
            StratumShare(
                stratum=name,
                jobs=jobs[name],
                judged=judged[name],
                wrong=wrong[name],
                deviation=float(_round(deviations[name])),
                rate=float(rates[name]),
                expected=float(_round(rates[name] * jobs[name])),
                suggested=float(suggested[name]),
                suggested_expected=float(_round(exact_rates[name] * jobs[name])),
                weight=None if weights is None else weights.get(name),
            )
            for name in jobs
        ],
        stratified=stratified,
        normalised=terms is not None and terms.normalised,
        sampling_rate=rate,
        weights=weights,
    )


def _to_policy_values(
    terms: AuditTerms, rates: Mapping[str, Decimal], suggested: Mapping[str, Decimal]
) -> tuple[float, dict[str, float]] | tuple[None, None]:
    """Return the rate and weights for the policy that give the suggested rates.

    Jobs without a weighted tag always have weight 1, so their suggested rate becomes the base rate.
    """
    base = suggested.get(OTHER_STRATUM) or terms.rate
    if not base:
        return None, None
    weights = {tag: float(_round(_EXACT.divide(suggested.get(tag, rates[tag]), base))) for tag in sorted(terms.weights)}
    return float(terms.rate if terms.normalised else base), weights


def _round(number: Decimal) -> Decimal:
    return number.quantize(Decimal(1).scaleb(-DIGITS))
