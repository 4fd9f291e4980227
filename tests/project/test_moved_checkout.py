"""`make install` notices that the checkout has moved."""

from __future__ import annotations

import shutil
import subprocess
import sysconfig
from pathlib import Path

from tests.support.project_sources import ROOT


def test_a_moved_checkout_is_installed_again(tmp_path: Path) -> None:
    """The programs in its virtual environment still name the old folder, although no requirement has changed."""
    old = tmp_path / "my downloads"
    (packages := old / ".venv/lib/python3/site-packages").mkdir(parents=True)
    for name in ("Makefile", "pyproject.toml", "requirements.lock"):
        shutil.copy(ROOT / name, old)
    (editable,) = Path(sysconfig.get_path("purelib")).glob("*sluicegate*.pth")
    (packages / editable.name).write_text(f"{old}\n")
    (old / ".venv/.installed").touch()

    def would_install(folder: Path) -> bool:
        return "venv --clear" in subprocess.check_output(["make", "--dry-run", "install"], cwd=folder, text=True)

    assert not would_install(old)
    assert would_install(old.rename(tmp_path / "tools"))
