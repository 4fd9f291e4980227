"""`make release` on the last commit."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from tests.support.project_sources import ROOT, pyproject

pytestmark = pytest.mark.campaign


def test_a_release_is_whole_and_its_sbom_is_true(tmp_path: Path) -> None:
    """Every file has its checksum. The SBOM has the locked versions, no tool for development, and no local path."""
    subprocess.run(["make", "release", f"DIST={tmp_path}"], cwd=ROOT, check=True, timeout=600)
    name = f"sluicegate-{pyproject()['project']['version']}"
    checked = subprocess.check_output(["sha256sum", "--check", "SHA256SUMS"], cwd=tmp_path, text=True)
    endings = ("-py3-none-any.whl", ".tar.gz", ".cdx.json", ".asyncapi.json")
    assert set(checked.splitlines()) == {f"{name}{ending}: OK" for ending in endings}
    text, lock = (tmp_path / f"{name}.cdx.json").read_text(), (ROOT / "requirements.lock").read_text()
    actual = dict(
        component["purl"].removeprefix("pkg:pypi/").split("@") for component in json.loads(text)["components"]
    )
    assert actual.keys() & {"quixstreams", "chdb", "httpx2", "mypy"} == {"quixstreams", "chdb", "httpx2"}
    assert [item for item, version in actual.items() if f"{item.replace('.', '-')}=={version} " not in lock] == []
    assert str(ROOT) not in text
