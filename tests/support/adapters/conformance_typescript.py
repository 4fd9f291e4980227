"""The conformance driver of the TypeScript package, with the real Vercel AI SDK."""

from __future__ import annotations

import base64
import json
import re
import shutil
import subprocess
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.adapters.claude_code import NODE_MODULES
from tests.support.adapters.conformance import Call, CallResult, Gate
from tests.support.project_sources import ROOT


def make_project(folder: Path) -> None:
    """A user's project: the package as npm installs it, and the programs of `tests/node`, compiled."""
    (folder / "package.json").write_text('{"type": "module"}')
    install = [
        "npm",
        "install",
        "--offline",
        "--no-audit",
        "--install-links",
        str(ROOT / "sluicegate/adapters/typescript"),
    ]
    subprocess.run(install, cwd=folder, check=True, timeout=120)
    for name in ("ai", "zod"):
        (folder / "node_modules" / name).symlink_to(NODE_MODULES / name)
    programs = ("agent.js", "background.js", "conformance.js", "delegation.js", "lifecycle.js", "lookups.js")
    for name in ("yours.ts", *programs):
        shutil.copy(ROOT / "tests" / "node" / name, folder)
    options = {"strict": True, "module": "nodenext", "target": "es2022", "skipLibCheck": True}
    (folder / "tsconfig.json").write_text(json.dumps({"compilerOptions": options}))
    subprocess.run([NODE_MODULES / ".bin/tsc"], cwd=folder, check=True, timeout=120)


@cache
def make_shared_project() -> TemporaryDirectory[str]:
    """Install and compile only once in each test process. The folder is deleted when the process exits."""
    folder = TemporaryDirectory()
    make_project(Path(folder.name))
    return folder


def run(calls: list[Call], gate: Gate | None, folder: Path) -> list[CallResult]:
    shutil.copytree(make_shared_project().name, folder, symlinks=True, dirs_exist_ok=True)
    script = {"calls": [call._asdict() for call in calls], "gate": gate and gate._asdict()}
    text = json.dumps(script, default=lambda content: base64.b64encode(content).decode())
    text = re.sub(r'(?<=": )NaN\b', '"not a number"', text)
    printed = subprocess.check_output(["node", "conformance.js"], input=text, cwd=folder, text=True, timeout=900)
    return [CallResult(*load) for load in json.loads(printed)]
