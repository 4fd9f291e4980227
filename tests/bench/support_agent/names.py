"""The names that are found with Presidio plugged in, against Presidio alone, and how many replies it holds.

The texts are those of `tests/bench/personal_data.py`. Records go through the test kit as the result of a job, and all
other texts as a letter. A labelled name is found if a finding overlaps it.
"""

from __future__ import annotations

import gzip
import json
import statistics
import time
from collections import Counter
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path
from typing import Any

from sluicegate.scanners import PresidioScanner
from sluicegate.scanners.presidio import NAME
from sluicegate.schemas.text_fields import collect_texts, list_fields
from tests.bench.figures import BenchResults, TextBlock
from tests.bench.personal_data import FOLDER
from tests.support.servers.scanner_models import presidio_on_path
from tests.support.worlds.letter_world import READ, list_marked, open_gate, send_letter

Text = dict[str, Any]
Spans = list[tuple[int, int]]


def read_texts(traces: Path | None, name: str) -> list[Text]:
    """Return the lines of one file; none if ``traces`` does not have the file."""
    if traces is None or not (path := traces / FOLDER / f"{name}.jsonl.gz").exists():
        return []
    with gzip.open(path, "rt", encoding="utf-8") as lines:
        return [json.loads(line) for line in lines]


def measure(results: BenchResults, traces: Path | None) -> None:
    """Report on each file. Finding fewer names than Presidio alone fails the benchmark."""
    if not (replies := read_texts(traces, "replies")):
        results.texts.append(TextBlock("Presidio", [f"not measured: TRACES names no folder with `{FOLDER}`"]))
        return
    with presidio_on_path():
        scanner = PresidioScanner()
        analyzer = import_module("presidio_analyzer").AnalyzerEngine()
        lines = []
        for file in ("replies", "customers", "chats", "records"):
            texts = [text for text in read_texts(traces, file) if _list_names(text)]
            count = _count_in_result if file == "records" else _count_in_letter
            counts = [count(text, scanner, analyzer) for text in texts]
            plugged, alone = (sum(column) for column in zip(*counts, strict=True))
            total = sum(len(_list_names(text)) for text in texts)
            lines.append(f"{file}: of {total} names, {plugged} are found plugged in, and {alone} by Presidio alone")
            if plugged < alone:
                results.wrong.append(f"the gate finds fewer names in `{file}` than Presidio alone")
        lines += [_describe_held(replies, scanner, has_lookup=has_lookup) for has_lookup in (True, False)]
    results.texts.append(TextBlock("Presidio", lines))


def _list_names(text: Text) -> Spans:
    return [(start, end) for start, end, kind in text["spans"] if kind == NAME]


def _count_found(text: Text, found: Sequence[tuple[Any, Any]]) -> int:
    return sum(any(first < end and start < last for first, last in found) for start, end in _list_names(text))


def _find_alone(analyzer: Any, text: str) -> Spans:
    return [(name.start, name.end) for name in analyzer.analyze(text, "en", entities=["PERSON"])]


def _count_in_letter(text: Text, scanner: PresidioScanner, analyzer: Any) -> tuple[int, int]:
    job = send_letter(open_gate(scanner), text["text"])
    plugged = [(finding.start, finding.end) for finding in job.findings if finding.kind == NAME]
    return _count_found(text, plugged), _count_found(text, _find_alone(analyzer, text["text"]))


def _count_in_result(text: Text, scanner: PresidioScanner, analyzer: Any) -> tuple[int, int]:
    """A name counts if the agent does not get it. Presidio alone reads the JSON as one text."""
    record = json.loads(text["text"])
    result = open_gate(scanner).submit(READ, record).result
    assert result is not None, "a record is held instead of being redacted"
    names = Counter(text["text"][start:end] for start, end in _list_names(text))
    left = Counter(collect_texts(list_fields(result, [""])).values())
    return (names - left).total(), _count_found(text, _find_alone(analyzer, text["text"]))


def _describe_held(replies: Sequence[Text], scanner: PresidioScanner, *, has_lookup: bool) -> str:
    """The lookup returns a reply's labelled values as the recipient's own, as in `replies.py`."""
    held, marked, times_ms = 0, Counter[str](), []
    for reply in replies:
        own = [reply["text"][start:end] for start, end, kind in reply["spans"] if kind != "other" and has_lookup]
        gate = open_gate(scanner, own)
        began = time.process_time()
        names = list_marked(send_letter(gate, reply["text"]), reply["text"], NAME)
        times_ms.append((time.process_time() - began) * 1_000)
        held += bool(names)
        marked.update(set(names))
    return (
        f"{'with' if has_lookup else 'without'} the lookup, {held} of {len(replies)} replies "
        f"({held / len(replies):.1%}) are held for a name, most often for {dict(marked.most_common(8))}; "
        f"a letter takes {statistics.median(times_ms):.0f} ms of CPU time (at most {max(times_ms):.0f})"
    )
