"""What Claude Code's hooks add to one call after the other, with default settings. The calls are only posted.

The policy is `coding`, enforced. A commit without that bundle gets its own draft in observe mode, which holds nothing,
and is sent the calls that passed here.
"""

from __future__ import annotations

import http.client
import json
import random
import re
import secrets
import statistics
import subprocess
import sysconfig
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, Final, NamedTuple

from sluicegate.admin.recorded_runs import RecordedCall
from sluicegate.coding_agents.codex.install import build_handler
from sluicegate.coding_agents.common.hook_script import Connection, render_headers, render_script
from sluicegate.coding_agents.trace_files import TraceReader
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.keys.logins import ADMIN
from sluicegate.streams.settings import Settings
from tests.bench.checkout import ROOT, Checkout
from tests.bench.figures import BenchResults, TextBlock, build_figure
from tests.bench.jobs import build_reader_settings, read_machine_cpu_sec, wait_for_topic_sizes

TOOLS: Final = ("Bash", "Read", "Edit", "Write", "Grep", "Glob", "TodoWrite")
WORKSPACE: Final = "/home/dev/project"
TOOL_SEC: Final = 0.02
MODEL_SEC: Final = 0.05
PAUSE_SEC: Final = 2.0
"""How long a tool runs, and how long the model takes until the next call: in a series, and with pauses."""
SIZES_BYTES: Final = (50_000, 500_000, 5_000_000)
OFFSETS_TOPIC: Final = "__consumer_offsets"


class Series(NamedTuple):
    """The calls of a series that passed, and what one of them took: the median time, and means of the rest."""

    passed: list[RecordedCall]
    added_ms: float
    processor_ms: float
    transactions: float
    written_bytes: float


class Hooks:
    """Posts calls as Claude Code does, to the `up` in ``folder``. ``access`` is what `policy draft` printed."""

    def __init__(self, folder: Path, access: str, kafka: Settings) -> None:
        address, token = (re.findall(rf"{name}(\S+)", access)[0] for name in ("URL=http://", "TOKEN="))
        self._folder, self._address, self._kafka = folder, address, kafka
        self._headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}

    def run_series(self, calls: Sequence[RecordedCall], pause_sec: float = MODEL_SEC) -> Series:
        """Post calls one after the other. Those that are held, denied or changed count for nothing but the bytes."""
        sizes, passed, added_ms, used_sec = wait_for_topic_sizes(self._folder), [], [], 0.0
        with closing(Tail(self._kafka, ADMIN, (OFFSETS_TOPIC,), start="end")) as tail:
            start = tail.positions()
        for call in calls:
            before = read_machine_cpu_sec()
            sec = self._post_call(call)
            time.sleep(pause_sec)
            if sec is not None:
                used_sec += read_machine_cpu_sec() - before
                passed.append(call)
                added_ms.append(sec * 1_000)
        written = (wait_for_topic_sizes(self._folder) - sizes).total()
        if not passed:
            raise InvariantBroken("no call passed unchanged, so nothing is measured")
        # Every transaction of a step leaves one marker among the offsets, and a marker is no record.
        with closing(Tail(self._kafka, ADMIN, (), start=start, once=True)) as tail:
            ends = tail.ends()
            markers = sum(ends.values()) - sum(start.values()) - len(list(tail.read_before(ends)))
        median_ms = statistics.median(added_ms)
        return Series(passed, median_ms, used_sec * 1_000 / len(passed), markers / len(calls), written / len(calls))

    def _post_call(self, call: RecordedCall) -> float | None:
        """Return the seconds that the three hooks of a call take; None unless it passes unchanged."""
        session = {"session_id": "bench", "cwd": call.cwd or WORKSPACE}
        use = {"tool_name": call.tool, "tool_use_id": f"toolu_{secrets.token_hex(8)}", "tool_input": call.arguments}
        before_sec, answer = self._post("PreToolUse", session | use, session["cwd"], wait_sec=1)
        if answer.get("hookSpecificOutput"):
            return None
        time.sleep(TOOL_SEC)
        use["tool_response"] = call.output
        after_sec, answer = self._post("PostToolUse", session | use, session["cwd"], wait_sec=20)
        batch_sec, _ = self._post("PostToolBatch", {**session, "tool_calls": [use]}, session["cwd"], wait_sec=20)
        return None if answer.get("hookSpecificOutput") else before_sec + after_sec + batch_sec

    def _post(self, hook: str, event: dict[str, Any], workspace: str, wait_sec: int) -> tuple[float, dict[str, Any]]:
        headers = self._headers | {"Sluicegate-Wait-Sec": str(wait_sec), "Sluicegate-Workspace": workspace}
        body, began = json.dumps(event).encode(), time.perf_counter()
        with closing(http.client.HTTPConnection(self._address, timeout=60)) as connection:
            connection.request("POST", f"/v1/hooks/claude-code/{hook}", body, headers)
            response = connection.getresponse()
            answer = response.read()
        if response.status != http.client.OK:
            raise InvariantBroken(f"`{hook}` failed, so nothing is measured: {answer!r}")
        return time.perf_counter() - began, json.loads(answer)


class CommandHooks(Hooks):
    """Sends the calls as Codex does: it starts a shell for each hook, which runs the installed script."""

    def _post_call(self, call: RecordedCall) -> float | None:
        script = self._folder / "codex.sh"
        connection = Connection(f"http://{self._address}", self._headers["Authorization"].removeprefix("Bearer "))
        script.write_text(render_script("codex", "Codex", connection))
        script.with_suffix(".headers").write_text(render_headers(connection))
        transcript, call_id = self._folder / "rollout.jsonl", f"call_{secrets.token_hex(8)}"
        encode = json.JSONEncoder(separators=(",", ":")).encode
        with transcript.open("a") as file:
            print(encode({"item": {"type": "CommandExecution", "id": call_id, "exit_code": 0}}), file=file)
        event = {"session_id": "bench", "transcript_path": str(transcript), "cwd": WORKSPACE, "tool_name": call.tool}
        event |= {"tool_input": call.arguments, "tool_response": call.output, "tool_use_id": call_id}
        added_sec = 0.0
        for name in ("PreToolUse", "PostToolUse"):
            command = ["/bin/sh", "-c", build_handler(script, name)["command"].replace("$PWD", WORKSPACE)]
            body, began = encode(event | {"hook_event_name": name}).encode(), time.perf_counter()
            answer = subprocess.run(command, input=body, capture_output=True, check=True, timeout=60).stdout
            added_sec += time.perf_counter() - began
            if json.loads(answer):
                return None
            time.sleep(TOOL_SEC)
        return added_sec


def measure_command_hooks(bench_results: BenchResults, *, rounds: int, count: int) -> None:
    """Compare the time that a command hook adds to a shell command with that of Claude Code's hooks of type `http`."""
    checkout, output = Checkout(str(ROOT)), "README.md\nsrc\n" * 40
    with tempfile.TemporaryDirectory(prefix="sluicegate-bench-") as name:
        folder, series = Path(name), []
        access = checkout.run_command(folder, "policy", "draft", "--coding-agents")
        with checkout.running(folder, "sluicegate", "up", "--json") as up:
            checkout.run_command(folder, "policy", "enforce")
            both = [kind(folder, access, build_reader_settings(folder, up)) for kind in (CommandHooks, Hooks)]
            for number in range(rounds + 1):
                commands = [f"ls src/{number}-{index}" for index in range(count)]
                calls = [RecordedCall(0, "Bash", {"command": command}, 0, output) for command in commands]
                series.append([hooks.run_series(calls).added_ms for hooks in both])
    values, baseline = zip(*series[1:], strict=True)  # the first round warms Java and Python
    label = "time that a command hook adds to a call, p50"
    bench_results.figures.append(build_figure(label, "ms", values, "hooks of type `http`", baseline, 3))


def load_calls(traces: Path | None, count: int) -> list[RecordedCall]:
    """Draw recorded calls, always the same; without ``traces``, make reads of small files."""
    if traces is None:
        return build_reads(count, 1_000)
    calls = []
    for run in TraceReader(traces):
        for call in run.calls:
            call.cwd = run.workspace or call.cwd
            calls += [call] if call.tool in TOOLS and call.output is not None and not call.has_failed else []
    return random.Random(1).sample(calls, count)


def build_reads(count: int, size_bytes: int) -> list[RecordedCall]:
    """Build calls of `Read` that return so many bytes of source code, in which review finds nothing."""
    source = (Path(sysconfig.get_path("stdlib")) / "argparse.py").read_text().partition("import ")[2]
    text = (source * (size_bytes // len(source) + 1))[:size_bytes]
    paths = [f"{WORKSPACE}/m{secrets.token_hex(4)}.py" for _ in range(count)]
    outputs = [{"type": "text", "file": {"filePath": path, "content": text}} for path in paths]
    return [
        RecordedCall(0, "Read", {"file_path": path}, 0, output) for path, output in zip(paths, outputs, strict=True)
    ]


def _run_round(checkout: Checkout, calls: list[RecordedCall], *, with_sizes: bool) -> dict[str, Series]:
    with tempfile.TemporaryDirectory(prefix="sluicegate-bench-") as name:
        folder, is_enforced = Path(name), (checkout.folder / "policies/bundles/coding").is_dir()
        access = checkout.run_command(folder, "policy", "draft", "--claude-code")
        with checkout.running(folder, "sluicegate", "up", "--json") as up:
            if is_enforced:
                checkout.run_command(folder, "policy", "enforce")
            hooks = Hooks(folder, access, build_reader_settings(folder, up))
            hooks.run_series(build_reads(len(calls) // 4 + 1, 1_000))  # warms Java and Python
            series = {"series": hooks.run_series(calls)}
            few = series["series"].passed[: len(calls) // 20 + 1]
            series["pauses"] = hooks.run_series(build_reads(len(few), 1_000), PAUSE_SEC)
            for size in SIZES_BYTES if with_sizes else ():
                series[f"{size // 1_000:,} kB"] = hooks.run_series(build_reads(3, size))
    return series


def measure(bench_results: BenchResults, against: str, traces: Path | None, *, rounds: int, count: int) -> None:
    """Rounds of ``count`` calls here and in ``against``, a commit or an installed folder."""
    calls, ours, theirs = load_calls(traces, count), [], []
    for _ in range(rounds):
        ours.append(_run_round(Checkout(str(ROOT)), calls, with_sizes=True))
        calls = ours[-1]["series"].passed
        theirs.append(_run_round(Checkout(against), calls, with_sizes=False))
    for kind, field, name, unit, aim in (
        ("series", "added_ms", "time added to a call in a series, p50", "ms", 0.55),
        ("series", "processor_ms", "its processor time, whole machine", "ms", 0.5),
        ("series", "transactions", "its transactions (aim 3)", "transactions", None),
        ("series", "written_bytes", "its bytes on Kafka's disk", "bytes", None),
        ("pauses", "added_ms", f"time added to a call after a pause of {PAUSE_SEC:g} s, p50", "ms", None),
        ("pauses", "transactions", "its transactions", "transactions", None),
    ):
        values, baseline = ([getattr(result[kind], field) for result in side] for side in (ours, theirs))
        bench_results.figures.append(build_figure(f"hooks: {name}", unit, values, f"`{against}`", baseline, aim))
    smaller = "series"
    for kind in list(ours[0])[2:]:
        values, baseline = ([result[each].added_ms for result in ours] for each in (kind, smaller))
        against_name = "a call of the series" if smaller == "series" else f"a tenth of it, {smaller}"
        name, aim = f"hooks: time added to an output of {kind}, p50", None if smaller == "series" else 10
        bench_results.figures.append(build_figure(name, "ms", values, against_name, baseline, aim))
        smaller = kind
    sizes = ", ".join(f"{kind} {result.written_bytes / 1_000:,.0f} kB" for kind, result in list(ours[0].items())[2:])
    source = "small reads; set TRACES for recorded ones" if traces is None else "recorded"
    lines = [f"{len(calls)} of {count} calls passed unchanged ({source})", f"written for an output of {sizes}"]
    bench_results.texts.append(TextBlock("hooks", lines))
