from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from sluicegate.infra.jars import ensure_kafka_jars
from tests.support.servers import four_hosts


@pytest.mark.campaign
def test_four_hosts_by_the_guide(tmp_path: Path) -> None:
    """With one file for each role, jobs pass API, gate, web UI and worker; revoking works; `verify` is clean."""
    ensure_kafka_jars()  # the namespaces have no network access
    apart = ["unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc"] + ["-r"] * (os.geteuid() != 0)
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    environment["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin"
    words = [*apart, sys.executable, "-u", four_hosts.__file__, str(tmp_path)]
    done = subprocess.run(words, env=environment, timeout=900, check=False)
    assert done.returncode == 0, "\n".join(f"{log}:\n{log.read_text()[-1500:]}" for log in tmp_path.glob("*/*.log"))
