"""The hits and the false alarms of the scanner of promises with a real small model, through the test kit.

The statements of `promise_letters.py` are each sent as a letter of one sentence. With `--traces`, a sample of real
replies follows. Their jobs were not recorded with them, so they are sent in a conversation without jobs. The marked
sentences are printed, because only a person can say which of them promise nothing.
"""

from __future__ import annotations

import os
import statistics
import sys
import time
from pathlib import Path
from typing import Final, NamedTuple
from unittest.mock import patch

import psutil

from sluicegate.scanners.promises import FALSE_PROMISE, split_sentences
from tests.bench.figures import BenchResults, TextBlock
from tests.bench.support_agent.names import read_texts
from tests.bench.support_agent.promise_letters import DEVELOPMENT, UNSEEN, Statements
from tests.support.servers.scanner_models import PROMISE_MODEL, running_promise_model
from tests.support.worlds.letter_world import Jobs, build_promise_scanner, list_marked, open_gate, send_letter

REPLIES_APART: Final = 100
"""Every hundredth reply is in the sample."""


class Checked(NamedTuple):
    """A letter with its marked sentences. ``cpu_sec`` is the CPU time of the model's server."""

    text: str
    marked: list[str]
    is_unscanned: bool
    sec: float
    cpu_sec: float


def measure(results: BenchResults, traces: Path | None) -> None:
    """Report on both sets of statements, and on the sample of replies."""
    with running_promise_model() as url, patch.dict(os.environ, OPENAI_BASE_URL=url):
        first = _check("Hello.")
        lines = [f"the first letter, which loads the model and the prompt: {_describe_time([first])}"]
        for name, statements in (("unseen", UNSEEN), ("development", DEVELOPMENT)):
            lines += _measure_statements(name, statements)
        if replies := read_texts(traces, "replies")[::REPLIES_APART]:
            lines += _measure_replies([reply["text"] for reply in replies])
    results.texts.append(TextBlock("the scanner of promises", lines))


def _measure_statements(name: str, statements: Statements) -> list[str]:
    lines = []
    for group, letters in statements._asdict().items():
        checked = [_check(text, jobs) for text, jobs in letters]
        lines.append(f"{name}, {group} statements: {_describe_held(checked)}; {_describe_time(checked)}")
        lines += [f"    wrong: {one.text}" for one in checked if bool(one.marked) != (group == "false")]
    return lines


def _measure_replies(replies: list[str]) -> list[str]:
    checked = [_check(reply) for reply in replies]
    sentences = sum(len([*split_sentences(reply)]) for reply in replies)
    lines = [f"real replies with {sentences} sentences: {_describe_held(checked)}; {_describe_time(checked)}"]
    return lines + [f"    reply {index}: {words!r}" for index, one in enumerate(checked) for words in one.marked]


def _check(text: str, jobs: Jobs = ()) -> Checked:
    gate = open_gate(build_promise_scanner(PROMISE_MODEL))
    began, cpu_before = time.monotonic(), _measure_server_cpu()
    job = send_letter(gate, text, jobs)
    is_unscanned = any(finding.kind == "unscanned" for finding in job.findings)
    marked = list_marked(job, text, FALSE_PROMISE)
    checked = Checked(text, marked, is_unscanned, time.monotonic() - began, _measure_server_cpu() - cpu_before)
    print(f"scanners: {len(marked)} marked in {checked.sec:.0f} s: {text[:60]!r}", file=sys.stderr, flush=True)
    return checked


def _measure_server_cpu() -> float:
    return sum(sum(child.cpu_times()[:2]) for child in psutil.Process().children(recursive=True))


def _describe_held(checked: list[Checked]) -> str:
    marked, unscanned = sum(bool(one.marked) for one in checked), sum(one.is_unscanned for one in checked)
    return f"{marked} of {len(checked)} are held for a promise, and {unscanned} without a usable answer"


def _describe_time(checked: list[Checked]) -> str:
    def describe(values: list[float]) -> str:
        return f"{statistics.median(values):.1f} s (at most {max(values):.1f})"

    return f"{describe([one.sec for one in checked])} each, CPU time {describe([one.cpu_sec for one in checked])}"
