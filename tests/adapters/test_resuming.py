"""What an adapter sends when it continues a job, and how long it waits. The lifecycles need no agent API."""

from __future__ import annotations

import time

import pytest

from sluicegate.adapters import conversation
from sluicegate.adapters.lifecycle import JobRequest, WaitBudget, obtain_permission
from sluicegate.adapters.status import Status


def test_a_job_is_resumed_in_the_name_of_the_signed_user() -> None:
    """The agent API then refuses the job of another user, as `tests/api` shows."""
    with conversation("chat-bob", signed_request="signed.for.bob"):
        request = next(obtain_permission("anns-job", "claim", None, WaitBudget(0, 30)))
    assert isinstance(request, JobRequest)
    assert (request.path, request.params["session"]) == (
        "/v1/jobs/anns-job/start",
        {"signed_request": "signed.for.bob"},
    )


def test_a_slow_lookup_does_not_use_up_the_time_for_the_worker(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a run would be parked although nobody is asked."""
    budget, later = WaitBudget(0, 30), time.monotonic() + 40
    monkeypatch.setattr(time, "monotonic", lambda: later)
    assert budget.should_ask_again(Status("j", "checking", done=False, message=""))
    assert budget.should_ask_again(Status("j", "queued", done=False, message=""))
    assert not budget.should_ask_again(Status("j", "waiting", done=False, message=""))
