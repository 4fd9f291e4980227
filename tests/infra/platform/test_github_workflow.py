"""The GitHub workflow, read by actionlint. It has not run on GitHub."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from typing import Final

import yaml

from tests.support.project_sources import ROOT, pyproject

WORKFLOW: Final = ROOT / ".github" / "workflows" / "ci.yml"
ACTIONLINT: Final = ROOT / ".venv" / "tools" / "actionlint" / "bin" / "actionlint"


def lint(workflow: Path) -> str:
    done = subprocess.run([ACTIONLINT, workflow], capture_output=True, text=True, check=False, timeout=120)
    assert bool(done.returncode) == bool(done.stdout), done.stderr
    return done.stdout


def test_actionlint_accepts_the_workflow(tmp_path: Path) -> None:
    """A copy with a misspelt name shows that the check can fail."""
    assert lint(WORKFLOW) == ""
    (tmp_path / "ci.yml").write_text(WORKFLOW.read_text().replace("matrix.python", "matrix.pithon"))
    assert "pithon" in lint(tmp_path / "ci.yml")


def test_the_workflow_runs_what_ci_runs_on_each_python_that_we_name() -> None:
    """A target that is added to `make test-all`, or a version that is added to the classifiers, is added here too."""
    jobs = yaml.safe_load(WORKFLOW.read_text())["jobs"]
    linux, debian = (jobs[name]["strategy"]["matrix"] for name in ("linux", "debian"))
    targets = " ".join([*linux["targets"], *(row["targets"] for row in linux["include"]), *debian["targets"]])
    recipe = " ".join(re.findall(r"^\w+-lane:\n(.*)", (ROOT / "Makefile").read_text(), re.MULTILINE))
    assert set(targets.split()) == {"check", "docs", *re.findall(r"test[a-z-]*", recipe)}
    assert jobs["short"]["steps"][-1] == {"run": ".ci/run"}
    assert linux["python"] == re.findall(r":: (3\.\d+)", " ".join(pyproject()["project"]["classifiers"]))
    assert jobs["macos"]["runs-on"].startswith("macos")
