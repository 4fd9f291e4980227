"""Three brokers with TLS are stopped and restarted under load. `make failures` runs the same."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.support.crashes import failure_rounds

pytestmark = pytest.mark.campaign


def test_no_failure_of_a_broker_loses_or_doubles_a_job(capfd: pytest.CaptureFixture[str]) -> None:
    """Thirty failures under load: every submit succeeds, every job runs once, and an orderly stop ends no process."""
    with capfd.disabled():
        subprocess.run([sys.executable, failure_rounds.__file__], check=True, timeout=3_600)
