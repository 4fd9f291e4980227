"""Judge the calls of one conversation under the policy that `policy draft --coding-agents` writes."""

from __future__ import annotations

import tempfile
from functools import cache
from pathlib import Path
from typing import Any

from sluicegate.admin.draft_folder import write_draft
from sluicegate.admin.recorded_runs import RecordedCall, RecordedRun
from sluicegate.admin.trace_impact import TraceJudge
from sluicegate.coding_agents.claude_code.draft import list_claude_code_tools
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle, read_folder

WORKSPACE = "/home/dev/code/shop"
Call = str | tuple[str, dict[str, Any]]


@cache
def draft(*, is_strict: bool = False) -> CompiledPolicy:
    with tempfile.TemporaryDirectory() as folder:
        tools = list_claude_code_tools(is_strict=is_strict)
        write_draft(Path(folder), "coding", tools, "coder", asks_once=not is_strict)
        return compile_bundle(parse_bundle(read_folder(folder)))


def list_asks(*calls: Call, is_strict: bool = False) -> list[bool]:
    """Return for each call of one conversation whether it asks. A text is a shell command."""
    pairs = [("Bash", {"command": call}) if isinstance(call, str) else call for call in calls]
    run = RecordedRun(
        "a", WORKSPACE, calls=[RecordedCall(index, tool, arguments, 0) for index, (tool, arguments) in enumerate(pairs)]
    )
    report = TraceJudge(draft(is_strict=is_strict), "coder", "coding").judge_runs([run])
    assert report.asked == sum(call.asks for call in report.calls)
    return [call.asks for call in report.calls]
