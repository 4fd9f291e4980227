"""Everything runs in folders with awkward names, and keeps its data there."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from sluicegate.infra.jars import ensure_kafka_jars

pytestmark = pytest.mark.campaign

NAME = "Büro 日本😀, a:b\\u 'c\" %41#?x=$HOME{0}[*]!"


def test_up_runs_and_restarts_under_any_name(tmp_path: Path) -> None:
    """Run folder (a link), cache and a temporary folder too long for a socket, in the locale `C`."""
    home, jars = tmp_path / NAME / ("long" * 30), ensure_kafka_jars()[0].parent
    shutil.copytree(jars, home / "cache" / jars.name)
    (home / "data").mkdir(mode=0o700)
    (home / ".sluicegate").symlink_to("data")
    folders = {"TMPDIR": home, "SLUICEGATE_RUN_DIR": home / ".sluicegate"}
    environment = {**os.environ, "LC_ALL": "C", **{name: str(path) for name, path in folders.items()}}
    command = [sys.executable, "-m", "sluicegate.cli.main"]

    def call(line: str) -> subprocess.CompletedProcess[bytes]:
        words = [*command, *line.split()]
        return subprocess.run(words, cwd=home, env=environment, stdout=subprocess.PIPE, timeout=120, check=False)

    shutil.copytree(home / "cache", tmp_path / "Büro: a,b #?%")  # Java can read this one where it is
    for cache in (home / "cache", tmp_path / "Büro: a,b #?%"):
        environment["SLUICEGATE_CACHE"] = str(cache)
        with subprocess.Popen([*command, "up", "--json"], cwd=home, env=environment, stdout=subprocess.PIPE) as up:
            try:
                assert up.stdout is not None
                assert json.loads(up.stdout.readline())["ready"]
                assert b"ALLOW" in call("job submit job.report.read --as researcher --wait 5").stdout
                assert call("verify").returncode == 0
            finally:
                up.terminate()
    assert {path.name for path in tmp_path.iterdir()} == {NAME, cache.name}
    assert (home / "data/kafka/data/meta.properties").exists()
    assert (home / "data/clickhouse/metadata").exists()
