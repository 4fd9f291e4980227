"""What the model reads if a worker is lost, or a handler's error is too long."""

from __future__ import annotations

import pytest

from sluicegate.api.jobs.job import Entry, TrackedJob
from sluicegate.api.status import LOST, build_job_status
from sluicegate.grants.outcomes import CUT_MARK, ERROR_CHARS_MAX, shorten_error
from tests.support.worlds.world import CODEC, World


def test_a_job_whose_worker_was_lost_is_not_described_as_one_that_has_not_run() -> None:
    """It waits for a person, like a new job, but it may have taken effect."""
    world = World()
    world.submit("j1", "job.deploy.web")
    world.decide("j1", "approve")
    world.start(world.grants("j1")[0])
    world.advance_ms(300_000)
    records = [record for record in world.records() if record.topic in ("job.decisions", "job.results")]
    job = TrackedJob("deployer", "j1", [Entry(record, CODEC.decode(record.value)) for record in records], world.keys)
    status = build_job_status(job, None)
    assert (status.state, status.message) == ("waiting", LOST)


@pytest.mark.parametrize("secret", ["ghp_" + "a8Kd93LmQz" * 4, "4111 1111 1111 1111"])
def test_a_long_error_is_never_cut_inside_a_secret(secret: str) -> None:
    """Review would not recognise the part that is left."""
    for length in range(ERROR_CHARS_MAX - 100, ERROR_CHARS_MAX):
        short = shorten_error(f"{'x' * length} {secret} and {'more ' * 100}")
        assert (len(short) <= ERROR_CHARS_MAX, short.endswith(CUT_MARK.strip())) == (True, True)
        assert secret in short or secret[:4] not in short
