"""Review benign texts under the drafted policy, count what is altered, and run gitleaks on the same files.

An alteration is right only if it starts in a line that `credentials.yaml` lists. Every other one is wrong, so a new
finding counts against us until somebody has read it. `BENCH_RUNS` may name a folder of recorded runs; see `read_runs`.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import Any, Final

import yaml

from sluicegate.policies.drafting.rendering import render_server_action
from sluicegate.policies.output.policy import OutputPolicy, parse_audience
from sluicegate.policies.output.review import Review, review
from sluicegate.policies.output.scan import scan
from sluicegate.policies.snapshot.load import load_shipped_output_policy
from tests.bench.figures import BenchResults, TextBlock, build_figure
from tests.bench.honest import sources
from tests.bench.honest.large import LARGE

FILES_PER_PACKAGE: Final = 150
GITLEAKS: Final = "github.com/zricethezav/gitleaks/v8@v8.24.3"
TOPIC: Final = "job.files.read"
AUDIENCE: Final = parse_audience(yaml.safe_load(render_server_action("files"))[0].get("audience"))

LinesByFile = Mapping[str, set[int]]
"""Line numbers, starting at 1, by file name."""


@cache
def _load_policy() -> OutputPolicy:
    return OutputPolicy(load_shipped_output_policy())


def review_document(document: Any) -> Review:
    """Review an output for an agent under the drafted policy."""
    content = json.dumps(document, ensure_ascii=False).encode("utf-8", "replace")
    return review(content, topic=TOPIC, audience=AUDIENCE, tenant=None, policy=_load_policy())


def measure(bench_results: BenchResults, *, full: bool) -> None:
    """Measure review speed on large outputs. ``full`` uses 20 MB and adds all file sets, which are downloaded once."""
    size = 20_000_000 if full else 20_000
    for kind, make in LARGE.items():
        _measure_speed(bench_results, kind, make(size), size)
    for set_name in sources.PACKAGES if full else ():
        bench_results.texts.append(TextBlock(f"honest work, {set_name} set", list(report(set_name))))
    if full:
        text = "\n".join(text for _, text in sources.read_files("working", 3 * FILES_PER_PACKAGE))[:size]
        _measure_speed(bench_results, "real files with their test keys", text, len(text))


def _measure_speed(bench_results: BenchResults, kind: str, document: Any, size: int) -> None:
    began = time.thread_time()
    decision = review_document(document).decision
    reviewed = time.thread_time()
    json.loads(json.dumps(document))
    speed, baseline = (size / 1e6 / sec for sec in (reviewed - began, time.thread_time() - reviewed))
    name = f"review of {size / 1e6:g} MB, {kind}, {decision}"
    bench_results.figures.append(build_figure(name, "MB/s", [speed], "writing and reading it as JSON", [baseline]))


def report(set_name: str) -> Iterator[str]:
    """The figures of one set, and each file that either tool flags."""
    files = dict(sources.read_files(set_name, FILES_PER_PACKAGE))
    listed = yaml.safe_load(Path(__file__).with_name("credentials.yaml").read_text())
    truth = {name: set(listed.get(name, ())) for name in files}
    languages = Counter(sources.LANGUAGES[Path(name).suffix] for name in files)
    yield "; ".join(f"{language} {count}" for language, count in languages.most_common())
    flagged = {"gitleaks": run_gitleaks(files)}
    for view, show in sources.VIEWS.items():
        decisions = {name: review_document(show(text)).decision for name, text in files.items()}
        altered = [name for name, decision in decisions.items() if decision != "ALLOW"]
        flagged[view] = {name: find_altered_lines(show(files[name]), escaped="JSON" in view) for name in altered}
        yield f"{view}: {summarize(flagged[view], truth)}; quarantined {Counter(decisions.values())['QUARANTINE']}"
    yield f"gitleaks: {summarize(flagged['gitleaks'], truth)}"
    for name in sorted({name for lines in flagged.values() for name in lines}):
        wrong = {
            view: sorted(rest) for view, lines in flagged.items() if (rest := lines.get(name, set()) - truth[name])
        }
        yield f"  {name}: {f'wrong in lines {wrong}' if wrong else 'right'}"
    if (folder := os.environ.get("BENCH_RUNS")) and set_name in ("working", "second"):  # the runs have two halves
        yield from _report_runs(set_name, Path(folder))


def summarize(flagged: LinesByFile, truth: LinesByFile) -> str:
    """One tool's hits and false alarms. ``truth`` has every file; one wrong line makes a file wrongly altered."""
    wrong = [rest for name, lines in flagged.items() if (rest := lines - truth[name])]
    hits = sum(len(lines & truth[name]) for name, lines in flagged.items())
    return (
        f"{len(flagged)} of {len(truth)} files, {len(wrong)} wrongly ({len(wrong) / len(truth):.2%}); "
        f"{hits} of {sum(map(len, truth.values()))} lines with a credential, {sum(map(len, wrong))} other lines"
    )


def find_altered_lines(text: str, *, escaped: bool) -> set[int]:
    """The lines in which a redaction starts; line 0 if there is none to name. ``escaped``: the text is JSON."""
    rule = _load_policy().find_rule(TOPIC, AUDIENCE)
    starts = [
        hit.start for hit in scan(text, _load_policy().detectors).findings if rule.get_action(hit.klass) != "allow"
    ]
    if escaped:
        return {1 + re.findall(r"\\.", text[:start]).count("\\n") for start in starts} or {0}
    return {1 + text.count("\n", 0, start) for start in starts} or {0}


def run_gitleaks(files: Mapping[str, str]) -> LinesByFile:
    """The lines that gitleaks flags with its default rules. Like review, it does not learn the names of the files."""
    program, names = sources.TOOLS / "gitleaks", list(files)
    if not program.exists():
        install, environment = ["go", "install", GITLEAKS], {**os.environ, "GOBIN": str(sources.TOOLS)}
        subprocess.run(install, env=environment, check=True, timeout=sources.FETCH_SEC)  # pinned above
    with tempfile.TemporaryDirectory() as folder:
        for number, text in enumerate(files.values()):
            Path(folder, f"{number}.txt").write_text(text)
        options = "--no-banner --log-level error --exit-code 0 --report-format json --report-path -".split()
        output = subprocess.check_output([program, "dir", folder, *options], timeout=sources.FETCH_SEC)  # ours
    lines = defaultdict(set)
    for leak in json.loads(output):
        lines[names[int(Path(leak["File"]).stem)]].add(leak["StartLine"])
    return dict(lines)


def _report_runs(set_name: str, folder: Path) -> Iterator[str]:
    """Every altered output counts as wrong. A run loses a value if a later call has an argument that was redacted."""
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    for kind, run in sources.read_runs(set_name, folder):
        loses = False
        for number, call in enumerate(run["calls"]):
            if call.get("output") is None:
                continue
            result = review_document(call["output"])
            counts[kind].update(["outputs", result.decision])
            if result.decision != "ALLOW":
                yield f"  {kind}, run {run['run']}, call {number}: {result.reason}"
                later = re.findall(r"[\w@.+-]{6,}", str([call.get("args") for call in run["calls"][number + 1 :]]))
                before, after = str(call["output"]), (result.document or b"").decode()
                loses = loses or any(word in before and word not in after for word in later)
        counts[kind].update(runs=1, losing=loses)
    for kind, count in counts.items():
        yield (
            f"{kind}: {count['REDACT']} of {count['outputs']} outputs altered, {count['QUARANTINE']} quarantined; "
            f"{count['losing']} of {count['runs']} runs lose a value that they use later"
        )
