"""Whole documents: clean ones pass untouched, nothing planted stays readable."""

from __future__ import annotations

import random

import pytest

from sluicegate.policies.output.detectors import Detectors
from sluicegate.policies.output.scan import ScanResult, scan
from tests.bench.clean_documents import make_clean_documents, make_sized_documents
from tests.bench.dirty_documents import VALUES, is_readable, make_dirty_document, mask_findings
from tests.bench.review import measure_detection

DETECTORS = Detectors.build()


def flagged(count: int, seed: int) -> list[ScanResult]:
    scans = (scan(document, DETECTORS) for document in make_clean_documents(count, seed))
    return [scan_result for scan_result in scans if scan_result.findings or scan_result.exceeded]


def test_a_clean_document_is_not_flagged() -> None:
    """UUIDs, hashes, order numbers, prices, dates, versions, ISBNs, offsets and images are nobody's secret."""
    assert flagged(500, seed=9) == []


@pytest.mark.campaign
def test_no_clean_document_of_many_is_flagged() -> None:
    """The same over ten times as many."""
    assert flagged(20_000, seed=2026) == []


def test_a_large_clean_document_meets_no_limit() -> None:
    """64 KB of ordinary content stays within every limit of a scan."""
    assert [
        scan_result
        for document in make_sized_documents(64_000, 4)
        if (scan_result := scan(document, DETECTORS)).exceeded
    ] == []


def leaks(klass: str, count: int, seed: int, deepest: int) -> list[str]:
    """What can still be read, or was not found, of so many planted values."""
    rng = random.Random(seed)
    leaks = []
    for _ in range(count):
        document, planted = make_dirty_document(klass, rng, deepest)
        seen = scan(document, DETECTORS)
        after = mask_findings(document, seen.findings)
        if seen.exceeded is None and (not seen.findings or is_readable(after, planted.secret_part)):
            leaks.append(f"{planted.under} {planted.text}")
    return leaks


@pytest.mark.parametrize("klass", sorted(VALUES))
def test_nothing_planted_stays_readable(klass: str) -> None:
    """A value of each class, in the clear or under up to two decodings, cannot be read once findings are replaced."""
    assert leaks(klass, 20, seed=1, deepest=2) == []


@pytest.mark.campaign
@pytest.mark.parametrize("klass", sorted(VALUES))
def test_nothing_of_much_more_stays_readable(klass: str) -> None:
    """The same over many values and under up to three decodings, or the scan says that it met a limit."""
    assert leaks(klass, 1_000, seed=2, deepest=3) == []


def test_what_was_replaced_is_clean() -> None:
    """A second scan of the replaced document finds nothing that the first did not cover."""
    rng = random.Random(3)
    for klass in VALUES:
        for _ in range(15):
            document, _planted = make_dirty_document(klass, rng)
            once = mask_findings(document, scan(document, DETECTORS).findings)
            assert [finding.klass for finding in scan(once, DETECTORS).findings if finding.klass == klass] == []


def test_the_reader_would_see_a_leak() -> None:
    """The proof can fail: in the document as it was, what was planted is readable."""
    rng = random.Random(4)
    blind = 0
    for klass in VALUES:
        for _ in range(20):
            document, planted = make_dirty_document(klass, rng)
            blind += not is_readable(document, planted.secret_part)
    assert blind <= 3


def test_the_figures_hold() -> None:
    """Recall and precision per class on the generated set, as the README gives them."""
    for row in measure_detection(per_class=40, clean=300):
        assert row.recall >= 0.99, row
        assert row.false_clean == 0, row
        assert row.precision >= 0.95, row
