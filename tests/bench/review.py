"""What review adds to an output: bytes and outputs a second on one core, latency, and what it finds.

Each document is reviewed for a customer under the shipped policy and, beside it, only parsed as review parses it. Rates
are of this thread's processor time, latencies of the wall clock. What is found is measured on documents that we
generate, so recall and precision are upper bounds.
"""

from __future__ import annotations

import json
import random
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from bench.clean_documents import clean_documents, documents_of
from bench.dirty_documents import VALUES, dirty_document, plant, replaced, survives
from bench.figures import Findings, Text, figure
from bench.latency import percentile_of
from sluicegate.policies.output.detectors import Detectors
from sluicegate.policies.output.policy import OutputPolicy
from sluicegate.policies.output.review import review
from sluicegate.policies.output.scan import scan
from sluicegate.policies.snapshot.load import shipped_output_policy
from sluicegate.schemas.payload import parse_strict

SIZES_BYTES: Final = {"1 KB": 1_000, "64 KB": 64_000}
SHARES: Final = {"1 KB": 1, "64 KB": 10}
"""One document of the size for so many of the smallest."""
BYTES_PER_VALUE: Final = 4_000
"""A document with findings holds one value for so many bytes, and at least one."""
LOOKED_FOR: Final = ("card", "iban", "ssn", "email", "phone", "ip")
"""What is redacted; a credential would hold the output."""
TOPIC: Final = "job.support.reply"
AIM_MB_PER_SEC: Final = 10.0
WARMING: Final = 20
"""Documents of each kind that are reviewed before anything is measured: what comes once in a process comes then."""
SEED: Final = 9


class Times:
    """Of one round over a list of documents: seconds of processor and of wall time of each."""

    def __init__(self) -> None:
        self.used: list[float] = []
        self.taken: list[float] = []

    def add(self, work: Callable[[bytes], object], document: bytes) -> None:
        """Do it, and note how long it took."""
        began, used = time.perf_counter(), time.thread_time()
        work(document)
        self.used.append(time.thread_time() - used)
        self.taken.append(time.perf_counter() - began)

    @property
    def p99_ms(self) -> float:
        """The nearest-rank percentile of wall time."""
        return percentile_of(self.taken, 99) * 1_000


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

    def rates(self, rounds: list[Times]) -> list[float]:
        """Documents a second of processor time."""
        return [len(self.documents) / sum(each.used) for each in rounds]

    def tell(self, findings: Findings) -> None:
        """Give the figures of the series."""
        name, size = f"review, {self.name}", megabytes(self.documents) / len(self.documents)
        reviewed, parsed = self.rates(self.reviewed), self.rates(self.parsed)
        speeds, aim = [rate * size for rate in reviewed], [AIM_MB_PER_SEC] * len(reviewed)
        findings.figures.append(figure(name, "MB/s", speeds, "the aim, in MB/s of one core", aim, 1.0))
        findings.figures.append(figure(name, "outputs/s", reviewed, "`parse_strict` alone", parsed))
        added, base = [each.p99_ms for each in self.reviewed], [each.p99_ms for each in self.parsed]
        findings.figures.append(figure(f"{name}, p99", "ms", added, "p99 of `parse_strict` alone", base))


def measure(findings: Findings, *, rounds: int, count: int) -> None:
    """``count`` documents of 1 KB, fewer of 64 KB, clean ones and ones with findings, in each of the rounds."""
    policy = OutputPolicy(shipped_output_policy())
    every = made(count)

    def reviewed(document: bytes) -> object:
        return review(document, topic=TOPIC, audience="customer", tenant="acme", policy=policy)

    for series in every:
        for document in series.documents[:WARMING]:
            reviewed(document)
    for _ in range(rounds):
        for series in every:
            series.run(reviewed)
    for series in every:
        series.tell(findings)
    per_class, clean = max(count // 2, 10), count * 2
    title = f"what is found of {per_class} values of each class, and in {clean} clean documents"
    findings.texts.append(Text(title, [str(row) for row in class_figures(per_class, clean)]))


def made(count: int) -> list[Series]:
    """The documents; the same for the same count."""
    found = []
    for size, size_bytes in SIZES_BYTES.items():
        number = max(count // SHARES[size], 1)
        documents = documents_of(size_bytes, number, SEED)
        clean = list(map(encoded, documents))
        dirty = [encoded(_planted(document, size_bytes, at)) for at, document in enumerate(documents)]
        found += [
            Series(f"{size}, clean", clean),
            Series(f"{size}, with findings", dirty),
        ]
    return found


def encoded(document: Any) -> bytes:
    """A document as a worker writes it."""
    return json.dumps(document, ensure_ascii=False, separators=(",", ":")).encode()


def megabytes(documents: list[bytes]) -> float:
    """What they weigh together."""
    return sum(map(len, documents)) / 1e6


def _planted(document: Any, size_bytes: int, at: int) -> Any:
    """The document, changed: values of all classes in turn, about half of them under a decoding."""
    rng = random.Random(SEED + at)  # the same values every time
    for number in range(max(size_bytes // BYTES_PER_VALUE, 1)):
        plant(document, LOOKED_FOR[(at + number) % len(LOOKED_FOR)], rng, deepest=1)
    return document


@dataclass
class ClassFigures:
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
        """The share of the planted that was found."""
        return self.found / self.planted

    @property
    def precision(self) -> float:
        """The share of the documents in which it was found that held one."""
        found = self.found + self.false_clean + self.false_beside
        return self.found / found if found else 0.0

    def __str__(self) -> str:
        return (
            f"{self.klass:<10} recall {self.recall:.1%}, precision {self.precision:.1%}; "
            f"still readable {self.readable}, false in clean documents {self.false_clean}, "
            f"beside other classes {self.false_beside}"
        )


def class_figures(per_class: int, clean: int) -> list[ClassFigures]:
    """The figures of every class over so many values each, under up to two decodings, and so many clean documents."""
    detectors = Detectors.build()
    rng = random.Random(SEED)  # the same documents every time
    rows = {klass: ClassFigures(klass) for klass in VALUES}
    for document in clean_documents(clean, SEED):
        for klass in {finding.klass for finding in scan(document, detectors).findings} & rows.keys():
            rows[klass].false_clean += 1
    for klass, row in rows.items():
        for _ in range(per_class):
            document, planted = dirty_document(klass, rng)
            seen = scan(document, detectors).findings
            classes = {finding.klass for finding in seen}
            row.planted += 1
            row.found += klass in classes
            row.readable += survives(replaced(document, seen), planted.secret_part)
            for other in classes & rows.keys() - {klass}:
                rows[other].false_beside += 1
    return list(rows.values())
