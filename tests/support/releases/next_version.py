"""A next release, made from this one: it adds a field, changes a step, adds a detector and rewords its sentences."""

from __future__ import annotations

import ast
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

from sluicegate.schemas.versions import LOGIC_VERSION
from tests.bench.checkout import Checkout
from tests.support.project_sources import NAMESPACE, ROOT

NEXT_LOGIC: Final = LOGIC_VERSION + 1
NEXT_SECRET: Final = "nextkey_0a1b2c3d4e5f"
"""Only the next release finds this."""
LATER_MS: Final = 1_234
"""How much longer its grants last."""
GROWN: Final = ("Decision", "Granted", "Result")
"""The events that get a field."""
USES_FIELD: Final = f"cls.__name__ in {GROWN} and self.logic_version >= {NEXT_LOGIC}"
CHANGES: Final = (
    ("schemas/versions.py", f"LOGIC_VERSION: Final = {LOGIC_VERSION}", f"LOGIC_VERSION: Final = {NEXT_LOGIC}"),
    ("schemas/versions.py", "DETECTOR_VERSION: Final = ", "DETECTOR_VERSION: Final = 1 + "),
    (
        "processors/base/context.py",
        "        event = cls(*args, **fields)\n",
        f"        event = cls(*args, **fields, **({{'more': 'text'}} if {USES_FIELD} else {{}}))\n",
    ),
    (
        "processors/gate/grant.py",
        "start_by_ms: int = ctx.at_ms + ",
        f"start_by_ms: int = ({LATER_MS} if ctx.logic_version >= {NEXT_LOGIC} else 0) + ctx.at_ms + ",
    ),
    (
        "policies/detectors/credentials.yaml",
        "\ndetectors:\n",
        "\ndetectors:\n  - {id: next_key, class: credential, confidence: high, pattern: '(nextkey_[0-9a-f]{12})'}\n",
    ),
)
REWORDED: Final = (
    *("processors/base", "processors/gate", "processors/outputs", "processors/desk", "processors/workflows"),
    *("policies/rules", "policies/people", "policies/trust", "policies/workflows", "policies/snapshot"),
)


def build_next_version(folder: Path) -> Checkout:
    """Make the next release in an empty folder. It uses the libraries of this installation."""
    package = folder / "source" / NAMESPACE
    shutil.copytree(ROOT / NAMESPACE, package, ignore=shutil.ignore_patterns("node_modules", "__pycache__"))
    # This version must be released first, or the next one would not know its schemas.
    release = [sys.executable, "-m", "sluicegate.schemas.export", "--release"]
    subprocess.run(release, env=os.environ | {"PYTHONPATH": str(package.parent)}, cwd=folder, check=True, timeout=120)
    for name, old, new in CHANGES:
        text = (package / name).read_text()
        assert text.count(old) == 1, f"{name} has changed; adapt this change of it"
        (package / name).write_text(text.replace(old, new))
    events = ast.parse((package / "schemas/job_events.py").read_text())
    for node in events.body:
        if isinstance(node, ast.ClassDef) and node.name in GROWN:
            node.body += ast.parse("more: Annotated[str | None, 'a new field'] = None").body
    (package / "schemas/job_events.py").write_text(ast.unparse(events))
    for path in (path for name in REWORDED for path in (package / name).glob("*.py")):
        path.write_text(_reword(path.read_text()))
    (programs := folder / ".venv" / "bin").mkdir(parents=True)
    for name, arguments in (("python", ""), ("sluicegate", "-P -m sluicegate.cli.main")):
        (programs / name).write_text(
            f'#!/bin/sh\nPYTHONPATH="{package.parent}" exec "{sys.executable}" {arguments} "$@"\n'
        )
        (programs / name).chmod(0o755)
    return Checkout(str(folder))


def _reword(source: str) -> str:
    """Write common words in capitals, in every text of a module."""
    tree = ast.parse(source)
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant) and isinstance(node.value, str):
            node.value = re.sub(
                r"(?<![^ ])(the|a|is|was|no|not|of|by|for|this) ", lambda word: word[0].upper(), node.value
            )
    return ast.unparse(tree)
