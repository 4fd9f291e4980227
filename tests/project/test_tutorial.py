"""docs/getting-started/tutorial.md, block by block as a reader follows it."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest

from tests.support.project_sources import ROOT

pytestmark = [pytest.mark.kafka, pytest.mark.system]

BLOCKS: Final = re.findall(
    r"```(\w+)\n(.*?)```", (ROOT / "docs/getting-started/tutorial.md").read_text("utf-8"), re.DOTALL
)


def test_the_tutorial_works_as_printed(tmp_path: Path) -> None:
    """The small refund is paid, the large one only after its approval, and the log verifies."""
    for text in (text for language, text in BLOCKS if language in ("yaml", "python")):
        file = tmp_path / text.split()[1]
        file.parent.mkdir(exist_ok=True)
        file.write_text(text)
    commands = [text.strip() for language, text in BLOCKS if language == "sh"]
    check, up, worker, small, large, listing, approve, status, verify = commands
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = os.environ | {"PATH": path, "SLUICEGATE_CONTROL_AGE_MS_MAX": "2000"}

    def start(command: str) -> subprocess.Popen[str]:
        process = subprocess.Popen(
            shlex.split(command),
            cwd=tmp_path,
            env=environment,
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        stack.enter_context(process)
        stack.callback(process.terminate)
        return process

    def run(command: str, exit_code: int = 0) -> str:
        process = start(command)
        output = process.communicate()[0]
        assert process.returncode == exit_code, f"{command}: {output}"
        return output

    with ExitStack() as stack:
        run(check)
        assert any(line.startswith("ready") for line in start(up).stdout or ())
        start(worker)
        assert "paid_usd" in run(small)
        assert "paid_usd" not in run(large, exit_code=4)
        assert "A person looks at large refunds" in run(f"{status} --wait 5", exit_code=4)
        (request,) = json.loads(run(f"{listing} --json"))
        run(approve.replace("REQUEST", request["request_id"]))
        assert "paid_usd" in run(status)
        run(verify)
