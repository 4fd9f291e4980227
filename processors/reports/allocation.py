"""Suggest sampling rates that estimate the error rate best, without giving reviewers more jobs to audit.

A *stratum* is a group of jobs with one sampling rate, such as the jobs with one risk tag. Suppose that reviewers found
24 of 48 payments wrong, and none of 48 searches. Of the next 100 samples, most should then be payments:

    >>> deviations = {"payment": compute_deviation(24, 48), "search": compute_deviation(0, 48)}
    >>> rates = compute_neyman_rates({"payment": 1000, "search": 1000}, deviations, samples=Decimal(100))
    >>> {stratum: float(round(rate, 3)) for stratum, rate in rates.items()}
    {'payment': 0.078, 'search': 0.022}

This is Neyman allocation (On the two different aspects of the representative method, 1934): a stratum's sampling rate
is proportional to the standard deviation of its findings. The error share is estimated as (wrong + 1) / (judged + 2)
(Laplace), which is never 0, so a stratum without errors keeps some samples. A rate cannot exceed 1. The samples that
a stratum cannot use go to the other strata in the same proportion.

*Mandatory* jobs are audited whatever the rate is, so they are left out. `audit.py` puts the result in the audit report.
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
    """One stratum, without its mandatory jobs.

    ``rate`` is the current sampling rate, and ``expected`` is the number of samples that this rate gives in a period
    like this one. ``suggested`` and ``suggested_expected`` are the same two numbers for the suggested rate.
    """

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
    """Return the current sampling rate of each stratum.

    The active policy gives the rate. A stratum that the policy does not name gets the rate of its last job.
    """
    rates: dict[str, Decimal] = {}
    for job in finished:
        if job.event.mandatory:
            continue
        # In epoch 0 there is no sampling key, so every job is sampled. That rate of 1 must not replace a real rate.
        had_sampling_key = job.event.epoch != 0
        if had_sampling_key or job.event.stratum not in rates:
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
    strata = sorted({job.event.stratum for job in optional})
    jobs = dict.fromkeys(strata, 0)
    judged = dict.fromkeys(strata, 0)
    wrong = dict.fromkeys(strata, 0)
    for job in optional:
        jobs[job.event.stratum] += 1
        judged[job.event.stratum] += job.judged
        wrong[job.event.stratum] += job.wrong
    deviations = {name: compute_deviation(wrong[name], judged[name]) for name in jobs}
    samples = sum((rates[name] * count for name, count in jobs.items()), Decimal(0))
    exact_rates = dict.fromkeys(strata, Decimal(0))
    if samples:
        exact_rates = compute_neyman_rates(jobs, deviations, samples)
    suggested = {name: _round(rate) for name, rate in exact_rates.items()}
    stratified = terms is not None and terms.stratified
    rate, weights = None, None
    if terms is not None and stratified and samples:
        rate, weights = _to_policy_values(terms, rates, suggested)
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
    weights = {}
    for tag in sorted(terms.weights):
        tag_rate = suggested.get(tag, rates[tag])  # a tag without jobs in the period keeps its current rate
        weights[tag] = float(_round(_EXACT.divide(tag_rate, base)))
    return float(terms.rate if terms.normalised else base), weights


def _round(number: Decimal) -> Decimal:
    return number.quantize(Decimal(1).scaleb(-DIGITS))
