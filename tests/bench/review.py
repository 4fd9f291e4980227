"""What review adds to an output: bytes and outputs a second on one core, latency, and what it finds.

Each document is reviewed for a customer under the shipped policy and, beside it, only parsed as review parses it. Rates
are of this thread's CPU time, latencies of the wall clock. What is found is measured on documents that we
generate, so recall and precision are upper bounds.
"""

from __future__ import annotations

import json
import random
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from sluicegate.policies.output.detectors import Detectors
from sluicegate.policies.output.policy import OutputPolicy
from sluicegate.policies.output.review import review
from sluicegate.policies.output.scan import scan
from sluicegate.policies.snapshot.load import load_shipped_output_policy
from sluicegate.schemas.payload import parse_strict
from tests.bench.clean_documents import make_clean_documents, make_sized_documents
from tests.bench.dirty_documents import VALUES, is_readable, make_dirty_document, mask_findings, plant
from tests.bench.figures import BenchResults, TextBlock, build_figure
from tests.bench.latency import compute_percentile

SIZES_BYTES: Final = {"1 KB": 1_000, "64 KB": 64_000}
SHARES: Final = {"1 KB": 1, "64 KB": 10}
"""For each size, the divisor of the document count."""
BYTES_PER_VALUE: Final = 4_000
"""A document with findings holds one planted value per this many bytes, and at least one."""
REDACTED_CLASSES: Final = ("card", "iban", "ssn", "email", "phone", "ip")
"""What is redacted; a credential would hold the output."""
TOPIC: Final = "job.support.reply"
WARM_UP_DOCUMENTS: Final = 20
"""Documents of each kind that are reviewed before anything is measured: this pays the process's one-time costs."""
SEED: Final = 9


class Times:
    """The CPU and wall-clock seconds of each document in one round."""

    def __init__(self) -> None:
        self.cpu_sec: list[float] = []
        self.wall_sec: list[float] = []

    def add(self, work: Callable[[bytes], object], document: bytes) -> None:
        """Run ``work`` on the document and record its CPU and wall-clock time."""
        began, used = time.perf_counter(), time.thread_time()
        work(document)
        self.cpu_sec.append(time.thread_time() - used)
        self.wall_sec.append(time.perf_counter() - began)

    @property
    def p99_ms(self) -> float:
        """The nearest-rank percentile of wall time."""
        return compute_percentile(self.wall_sec, 99) * 1_000


class Series:
    """One list of documents, and what was measured of it, round by round."""

    def __init__(self, name: str, documents: list[bytes]) -> None:
        self.name = name
        self.documents = documents
        self.reviewed: list[Times] = []
        self.parsed: list[Times] = []

    def run(self, work: Callable[[bytes], object]) -> None:
        """One round of review and of parsing, document by document in turn."""
        reviewed, parsed = Times(), Times()
        for document in self.documents:
            reviewed.add(work, document)
            parsed.add(parse_strict, document)
        self.reviewed.append(reviewed)
        self.parsed.append(parsed)

    def compute_rates(self, rounds: list[Times]) -> list[float]:
        """Documents a second of CPU time."""
        return [len(self.documents) / sum(times.cpu_sec) for times in rounds]

    def add_figures(self, bench_results: BenchResults) -> None:
        """Add the figures of this series to the results."""
        name, size = f"review, {self.name}", count_megabytes(self.documents) / len(self.documents)
        reviewed, parsed = self.compute_rates(self.reviewed), self.compute_rates(self.parsed)
        speeds, parse_speeds = [rate * size for rate in reviewed], [rate * size for rate in parsed]
        bench_results.figures.append(build_figure(name, "MB/s", speeds, "`parse_strict` alone", parse_speeds))
        bench_results.figures.append(build_figure(name, "outputs/s", reviewed, "`parse_strict` alone", parsed))
        added, base = [times.p99_ms for times in self.reviewed], [times.p99_ms for times in self.parsed]
        bench_results.figures.append(build_figure(f"{name}, p99", "ms", added, "p99 of `parse_strict` alone", base))


def measure(bench_results: BenchResults, *, rounds: int, count: int) -> None:
    """``count`` documents of 1 KB, fewer of 64 KB, clean ones and ones with findings, in each of the rounds."""
    policy = OutputPolicy(load_shipped_output_policy())
    all_series = build_series(count)

    def review_document(document: bytes) -> object:
        return review(document, topic=TOPIC, audience="customer", tenant="acme", policy=policy)

    for series in all_series:
        for document in series.documents[:WARM_UP_DOCUMENTS]:
            review_document(document)
    for _ in range(rounds):
        for series in all_series:
            series.run(review_document)
    for series in all_series:
        series.add_figures(bench_results)
    per_class, clean = max(count // 2, 10), count * 2
    title = f"what is found of {per_class} values of each class, and in {clean} clean documents"
    bench_results.texts.append(TextBlock(title, [str(row) for row in measure_detection(per_class, clean)]))


def build_series(count: int) -> list[Series]:
    """The documents; the same for the same count."""
    series = []
    for size, size_bytes in SIZES_BYTES.items():
        number = max(count // SHARES[size], 1)
        documents = make_sized_documents(size_bytes, number, SEED)
        clean = list(map(to_json_bytes, documents))
        dirty = [to_json_bytes(_plant_values(document, size_bytes, index)) for index, document in enumerate(documents)]
        series += [
            Series(f"{size}, clean", clean),
            Series(f"{size}, with findings", dirty),
        ]
    return series


def to_json_bytes(document: Any) -> bytes:
    """A document as a worker writes it."""
    return json.dumps(document, ensure_ascii=False, separators=(",", ":")).encode()


def count_megabytes(documents: list[bytes]) -> float:
    """Return the total size of the documents in MB."""
    return sum(map(len, documents)) / 1e6


def _plant_values(document: Any, size_bytes: int, index: int) -> Any:
    """Plant values of all classes in turn in the document, about half of them encoded, and return it."""
    rng = random.Random(SEED + index)  # the same values every time
    for number in range(max(size_bytes // BYTES_PER_VALUE, 1)):
        plant(document, REDACTED_CLASSES[(index + number) % len(REDACTED_CLASSES)], rng, depth_max=1)
    return document


@dataclass
class DetectionStats:
    """Of one class: values planted, found, and still readable once findings are replaced; findings nobody planted."""

    klass: str
    planted: int = 0
    found: int = 0
    readable: int = 0
    false_clean: int = 0
    """Clean documents in which it was found."""
    false_beside: int = 0
    """Documents in which it was found and a value of another class was planted."""

    @property
    def recall(self) -> float:
        """The share of the planted values that were found."""
        return self.found / self.planted

    @property
    def precision(self) -> float:
        """The share of the flagged documents that really held a value of this class."""
        flagged = self.found + self.false_clean + self.false_beside
        return self.found / flagged if flagged else 0.0

    def __str__(self) -> str:
        return (
            f"{self.klass:<10} recall {self.recall:.1%}, precision {self.precision:.1%}; "
            f"still readable {self.readable}, false in clean documents {self.false_clean}, "
            f"beside other classes {self.false_beside}"
        )


def measure_detection(per_class: int, clean: int) -> list[DetectionStats]:
    """Measure each class on ``per_class`` values, encoded up to twice, and on ``clean`` clean documents."""
    detectors = Detectors.build()
    rng = random.Random(SEED)  # the same documents every time
    rows = {klass: DetectionStats(klass) for klass in VALUES}
    for document in make_clean_documents(clean, SEED):
        for klass in {finding.klass for finding in scan(document, detectors).findings} & rows.keys():
            rows[klass].false_clean += 1
    for klass, row in rows.items():
        for _ in range(per_class):
            document, planted = make_dirty_document(klass, rng)
            findings = scan(document, detectors).findings
            classes = {finding.klass for finding in findings}
            row.planted += 1
            row.found += klass in classes
            row.readable += is_readable(mask_findings(document, findings), planted.secret_part)
            for other in classes & rows.keys() - {klass}:
                rows[other].false_beside += 1
    return list(rows.values())
