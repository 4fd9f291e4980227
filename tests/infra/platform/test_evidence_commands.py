"""The commands in a job's evidence, run by a shell. It is here because `make test` must not need openssl."""

from __future__ import annotations

import html
import re
import subprocess
from pathlib import Path

from test_audit_evidence import copy, evidence, read_explanation

__all__ = ["copy", "evidence"]

CHECK = re.compile(r'<pre class="do"><code>(.*?)</code>\n<samp>(.*?)</samp></pre>', re.DOTALL)


def run_in_shell(folder: Path, command: str) -> str:
    return subprocess.run(
        ["bash", "-c", command], cwd=folder, capture_output=True, text=True, check=False
    ).stdout.strip()


def test_each_command_of_the_explanation_prints_what_the_page_shows(evidence: Path) -> None:
    """The commands run unchanged. They check hashes, the policy's digest and the reviewer's signature."""
    checks = [
        (html.unescape(command), html.unescape(reply)) for command, reply in CHECK.findall(read_explanation(evidence))
    ]
    assert {command.split()[0] for command, _ in checks} == {"sha256sum", "openssl", "tail"}
    for command, output in checks:
        assert run_in_shell(evidence, command) == output, command
    changed = next((evidence / "records").glob("*-approval.resolutions-*"))
    changed.write_bytes(changed.read_bytes() + b"x")
    assert len([1 for command, output in checks if run_in_shell(evidence, command) != output]) == 2
