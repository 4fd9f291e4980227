"""Python and TypeScript make the same topic of a tool's name."""

from __future__ import annotations

import json
import re
import subprocess

from sluicegate.files.names import to_topic_segment
from tests.support.adapters.tool_names import NOT_ASCII
from tests.support.project_sources import ROOT


def test_typescript_makes_the_same_topics() -> None:
    """One policy serves both languages."""
    names = [*NOT_ASCII, "Get.File", "_a", "", "a\0é-ß b"]
    (function,) = re.findall(
        r"^function toTopicSegment.*?^}",
        (ROOT / "sluicegate/adapters/typescript/ai.js").read_text(),
        re.MULTILINE | re.DOTALL,
    )
    script = f"{function}; console.log(JSON.stringify({json.dumps(names)}.map(toTopicSegment)))"
    assert json.loads(subprocess.check_output(["node", "-e", script])) == list(map(to_topic_segment, names))
