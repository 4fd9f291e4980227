"""How much labelled personal data output review finds in customers' texts, and how often it raises a false alarm.

The texts are the files `customer-text/*.jsonl.gz` below the folder of `--traces`. Each line is
`{"text": ..., "spans": [[start, end, class]]}`, counted in characters. With `"json": true`, the text is a JSON
document. A finding on a span of the class `other` is no false alarm, and leaving such a span is no miss.

A hash of each text puts it in one of two halves. Work on the detectors with the first half only.
"""

from __future__ import annotations

import gzip
import hashlib
import json
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

from sluicegate.policies.documents.output import PHRASE_CLASSES
from sluicegate.policies.output.detectors import Detectors
from sluicegate.policies.output.scan import scan
from tests.bench.figures import BenchResults, TextBlock

FOLDER: Final = "customer-text"
HALVES: Final = ("development half", "half set aside")


def measure(results: BenchResults, traces: Path | None) -> None:
    """Report on each file and each half. Without ``traces`` there is nothing to measure."""
    paths = sorted((traces / FOLDER).glob("*.jsonl.gz")) if traces else []
    if not paths:
        results.texts.append(TextBlock("personal data", [f"not measured: TRACES names no folder with `{FOLDER}`"]))
        return
    for half, name in enumerate(HALVES):
        lines = [f"{path.name.partition('.')[0]}: {summarize(read_half(path, half))}" for path in paths]
        results.texts.append(TextBlock(f"personal data, {name}", lines))


def read_half(path: Path, half: int) -> Iterator[dict[str, Any]]:
    """The records of one half of a file."""
    with gzip.open(path, "rt", encoding="utf-8") as lines:
        for record in map(json.loads, lines):
            if hashlib.sha256(record["text"].encode()).digest()[0] % 2 == half:
                yield record


def summarize(records: Iterable[dict[str, Any]]) -> str:
    """Recall by class, and false alarms. A span is found if a finding of any class of data overlaps it."""
    detectors = Detectors.build()
    labelled, found, alarms = Counter[str](), Counter[str](), Counter[str]()
    texts = alarmed_texts = 0
    for record in records:
        findings = list(locate_findings(record, detectors))
        for start, end, klass in record["spans"]:
            labelled[klass] += 1
            found[klass] += any(first < end and start < last for first, last, _ in findings)
        wrong = [
            klass
            for first, last, klass in findings
            if not any(first < end and start < last for start, end, _ in record["spans"])
        ]
        alarms.update(wrong)
        texts += 1
        alarmed_texts += bool(wrong)
    recall = ", ".join(f"{klass} {found[klass]}/{labelled[klass]}" for klass in sorted(labelled.keys() - {"other"}))
    rate = 1000 * alarms.total() / max(texts, 1)
    return f"{recall}; {rate:.1f} false alarms per 1,000 texts, in {alarmed_texts} of {texts} texts {dict(alarms)}"


def locate_findings(record: dict[str, Any], detectors: Detectors) -> Iterator[tuple[int, int, str]]:
    """The span in the record's text, and the class, of each finding that is no phrase."""
    text = record["text"]
    document = json.loads(text) if record.get("json") else text
    starts = dict(_locate_values(document, (), text, [0])) if record.get("json") else {(): (0, len(text))}
    for finding in scan(document, detectors).findings:
        if finding.klass not in PHRASE_CLASSES:
            first, last = starts.get(finding.path, (0, 0))
            yield first + (finding.start or 0), first + finding.end if finding.end else last, finding.klass


def _locate_values(value: Any, path: tuple[Any, ...], text: str, cursor: list[int]) -> Iterator[tuple[Any, Any]]:
    """The path and the span in ``text`` of each plain value. ``cursor`` holds the position that has been reached."""
    if isinstance(value, dict | list):
        for step, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _locate_values(item, (*path, step), text, cursor)
        return
    written = json.dumps(value, ensure_ascii=text.isascii())
    start = text.index(written, cursor[0])
    cursor[0] = start + len(written)
    quotes = isinstance(value, str)
    yield path, (start + quotes, cursor[0] - quotes)
