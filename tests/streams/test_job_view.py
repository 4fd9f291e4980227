"""The view of a job agrees with the state of the steps."""

from __future__ import annotations

import random
from contextlib import suppress
from functools import reduce
from typing import get_args

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sluicegate.api.models import State
from sluicegate.processors.gate.state import JobEntry, get_job_state
from sluicegate.processors.outputs.state import Attempt
from sluicegate.schemas.codec import get_decoder
from sluicegate.schemas.events import Closed, Decision, Event, Grant
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract.topics import APPLICATIONS
from sluicegate.streams.views.jobs import JobState, JobView, apply
from tests.support.policies.autonomy import LEAK, OUTPUTS
from tests.support.worlds.world import World, policy_files

WINDOW_SEC = 2 * 86_400
FILES = policy_files(
    **{
        "actions.yaml": """actions:
- {topics: ['job.deploy.*'], risk_tags: [prod, write]}
- {topics: ['job.own.*'], run_by: agent}
- {topics: ['job.crm.read'], risk_tags: [read], retry: safe}""",
        "output-policy.yaml": OUTPUTS,
    }
)
DENYING = {**FILES, "no.yaml": "rules: [{id: none, match: {topics: ['*']}, decision: deny}]"}
TOPICS = ("job.decisions", "job.results", f"job.grants.{AGENT_POOL}")
ACTIONS = (
    *("approve", "start", "finish", "lease") * 3,
    *("submit", "deny", "withdraw", "leak", "fail", "lapse", "hours", "window", "pause", "resume", "forbid", "revoke"),
)


def act(world: World, topic: str, action: str) -> None:
    """Let somebody do something about job `j`, whether or not that fits its state."""
    grants = world.grants("j") + world.grants("j", AGENT_POOL)
    if action == "submit":
        world.submit("j", topic)
    elif action in ("approve", "deny"):
        with suppress(IndexError):  # nobody was asked
            choices = {"approve": "release", "deny": "destroy"} if world.request("j").kind == "output" else {}
            world.decide("j", action, choice=choices.get(action))
    elif action == "withdraw":
        world.withdraw("j")
    elif action in ("pause", "resume", "revoke"):
        world.command(action, "everything", reason="test")
    elif action == "forbid":
        world.activate(DENYING, idempotency_window_sec=WINDOW_SEC)
    elif action in ("lease", "hours", "window"):
        world.advance_ms({"lease": 31, "hours": 7_200, "window": 2 * WINDOW_SEC}[action] * 1000)
        if action == "window":
            world.submit("j", topic)
    elif grants and action == "start":
        world.start(grants[-1])
    elif grants and action == "lapse":
        world.lapse(grants[-1])
    elif grants:
        world.finish(grants[-1], LEAK if action == "leak" else b"{}", succeeded=action != "fail")


def entry_of(world: World, step: str) -> bytes | None:
    return next((state.get("job/j") for state in world.log.group(APPLICATIONS[step]).state.values()), None)


def check(world: World, rng: random.Random) -> None:
    job = get_decoder(JobEntry).decode(entry_of(world, "gate") or b"")
    expected: str = get_job_state(job)
    gate_events = world.events("job.decisions", Event)
    assert reduce(apply, gate_events, JobView()).state == expected
    if job.phase == "granted":
        attempt = get_decoder(Attempt).decode(entry_of(world, "outputs") or b"")
        not_started = "ready" if job.attempt.by_agent else "queued"
        expected = {"open": not_started, "started": "running", "held": "output_held"}[attempt.phase]
    events = [event for topic in TOPICS for event in world.events(topic, Event)]
    view = reduce(apply, events, JobView())
    assert (view.state, view.submission_seq) == (expected, job.submission_seq)
    assert reduce(apply, rng.sample(events * 2, 2 * len(events)), JobView()) == view
    first = next(event for event in gate_events if getattr(event, "submission_seq", 0) == job.submission_seq)
    assert getattr(first, "seq", 0) == job.submission_seq


@settings(max_examples=60)
@given(
    st.sampled_from(["job.deploy.prod", "job.crm.read", "job.own.read"]),
    st.booleans(),
    st.lists(st.sampled_from(ACTIONS), min_size=6, max_size=14),
)
def test_the_view_agrees_with_the_steps_after_every_action(topic: str, is_paused: bool, actions: list[str]) -> None:
    """From the gate's journal alone and from all topics; also if events come twice and in any order."""
    world, rng = World(FILES, idempotency_window_sec=WINDOW_SEC), random.Random(0)
    for action in (*["pause"] * is_paused, "submit", *["resume"] * is_paused, *actions):
        act(world, topic, action)
        if entry_of(world, "gate"):
            check(world, rng)


@pytest.mark.parametrize(
    ("topic", "actions", "state"),
    [
        ("job.own.read", "start hours", "unknown"),
        ("job.own.read", "start hours leak", "output_held"),
        ("job.own.read", "start hours leak deny", "succeeded"),
        ("job.crm.read", "start lease start", "running"),
        ("job.deploy.prod", "approve start lease approve lapse start fail", "failed"),
    ],
)
def test_rare_paths_agree_with_the_steps_too(topic: str, actions: str, state: str) -> None:
    """A late report, and further attempts."""
    world = World(FILES)
    for action in ("submit", *actions.split()):
        act(world, topic, action)
        check(world, random.Random(0))
    assert reduce(apply, [event for name in TOPICS for event in world.events(name, Event)], JobView()).state == state


def test_a_job_that_may_have_run_is_never_shown_as_denied() -> None:
    """Its worker is lost, and a new policy denies the next attempt. A reader may stop between the two events."""
    world = World(FILES)
    for action in ("submit", "start", "forbid", "lease"):
        act(world, "job.crm.read", action)
    *earlier, denial, closed = world.events("job.decisions", Event)
    assert (type(denial), type(closed)) == (Decision, Closed)
    view = reduce(apply, [*earlier, denial], JobView())
    assert (view.state, apply(view, closed).state) == ("queued", "unknown")


def test_the_same_job_gets_no_second_grant_within_the_window() -> None:
    """30 days by default. Its entry is small for all that time."""
    world = World(FILES)
    for action in ("submit", "approve", "start", "finish"):
        act(world, "job.deploy.prod", action)
    assert len(entry_of(world, "gate") or b"") <= 220
    world.advance(30 * 86_400 - 1)
    world.submit("j", "job.deploy.prod")
    assert (len(world.events("job.decisions", Decision)), len(world.events("job.grants.default", Grant))) == (1, 1)


def test_the_agent_api_publishes_these_states() -> None:
    """It adds `permitted`, which only the caller that has taken the permission gets.

    An interrupted job is `failed` there, with the separate field `interrupted` that clients already read.
    """
    assert set(get_args(State)) == {*get_args(get_args(JobState)[0]), "permitted"} - {"interrupted"}
