"""A framework's background reaches the reviewer, but changes neither a decision nor which job a call is."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from sluicegate.clients.jobs.intents import CONTEXT_BYTES_MAX
from sluicegate.model_reviewer.service import read_call
from sluicegate.schemas.end_users import EndUser, get_user
from sluicegate.schemas.events import ApprovalRequest, Closed, Intent, TokenChanged
from sluicegate.schemas.ids import token_sha256
from sluicegate.streams.contract.topics import REQUESTS
from tests.support.worlds import api_world
from tests.support.worlds.api_world import ApiWorld, serve_in_memory
from tests.support.worlds.user_world import BUNDLE, sign_user
from tests.support.worlds.world import OPERATOR, policy_files

ACTIONS = "actions: [{topics: [job.own.mail], run_by: agent, request_from: [adapter], targets: {to: email}}]"
RULES = """rules:
- {id: stranger, match: {topics: [job.own.mail], risk_tags: [unknown_target]}, decision: require_approval}
- {id: known, match: {topics: [job.own.mail]}, decision: allow}"""
WORDS = "Write to eve@example.com"


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ApiWorld]:
    with serve_in_memory(tmp_path, monkeypatch) as world:
        world.activate(policy_files(**{"actions.yaml": ACTIONS, "rules.yaml": RULES, "bundle.yaml": BUNDLE}))
        yield world


def mail(world: ApiWorld, job_id: str = "j", **fields: Any) -> Any:
    call = {"topic": "job.own.mail", "payload": {"to": "eve@example.com"}, "correlation_id": "room"}
    return world.call("jobs", job_id=job_id, wait_sec=0, **call, **fields)


def test_a_shown_message_is_never_trusted(world: ApiWorld) -> None:
    """It makes no target known, now or in a later call, and a model reviewer does not get it."""
    assert mail(world, background={"message": WORDS})["state"] == "waiting"
    request = world.last(REQUESTS, ApprovalRequest)
    assert request.session is not None
    assert json.loads(world.keys.open(request.session)[0]) == {"request": WORDS}
    assert (request.is_session_trusted, read_call(request, world.keys)[1]) == (False, "")
    assert mail(world, "later")["state"] == "waiting"
    assert mail(world, "stated", session={"request": WORDS}, background={"message": "Hi"})["state"] == "permitted"
    assert mail(world, "remembered", background={"message": "Hi"})["state"] == "permitted"
    assert world.verify().faults == []


def test_the_frameworks_user_is_the_last_choice(world: ApiWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    """A claimed, a signed and a token's user all win without an error."""
    mail(world, "a", background={"user": "mia"})
    mail(world, "b", background={"user": "mia"}, on_behalf_of="ken")
    mail(world, "c", background={"user": "mia"}, session={"signed_request": sign_user("dan")})
    scope = "agent:deployer"
    token = TokenChanged(command_id="a", scope=scope, token_sha256=token_sha256("ann"), by=OPERATOR.key_id, user="ann")
    world.signed(OPERATOR, "control.commands", scope, token)
    monkeypatch.setattr(api_world, "TOKEN", {"Authorization": "Bearer ann"})
    mail(world, "d", background={"user": "mia"})
    users = [EndUser("mia"), EndUser("ken"), EndUser("dan", "front_end"), EndUser("ann", "token")]
    assert [get_user(intent) for intent in world.events("job.intents", Intent)] == users


def test_a_repeated_call_keeps_its_job_unless_it_names_another_user(world: ApiWorld) -> None:
    """A submission without a user never reaches the job of a signed one."""
    mail(world, background={"user": "mia", "message": "Hi", "reason": "Because"})
    assert mail(world, background={"message": "Again", "parent": "job:deployer/other"})["state"] == "waiting"
    assert len(world.events("job.intents", Intent)) == 1
    assert mail(world, background={"user": "bob"})["code"] == "id_reused"
    mail(world, "signed", session={"signed_request": sign_user("dan")})
    assert mail(world, "signed", background={})["code"] == "id_reused"


@pytest.mark.parametrize(
    ("fields", "context"),
    [
        ({"context": {"reason": "Ours", "ticket": 7}}, {"reason": "Ours", "ticket": 7}),
        ({"context": "A text"}, {"reason": "Why", "context": "A text"}),
        ({"context": "x " * (CONTEXT_BYTES_MAX // 2 - 1)}, "x " * (CONTEXT_BYTES_MAX // 2 - 1)),
        (
            {"question": "Sure?", "payload_types": 1},
            {"asks": "Sure?", "reason": "Why", "context": {"payload_types": 1}},
        ),
    ],
    ids=["own reason", "no object", "no room", "with notes"],
)
def test_the_reason_is_added_to_the_applications_context(world: ApiWorld, fields: Any, context: Any) -> None:
    """It is at the top of the context, and what the application has said is kept."""
    mail(world, background={"reason": "Why"}, **fields)
    sealed = world.last("job.intents", Intent).context
    assert sealed is not None
    assert json.loads(world.keys.open(sealed)[0]) == context


def test_a_paused_call_ends_as_interrupted(world: ApiWorld) -> None:
    """The log and its verification say so. Clients of the agent API still read `failed` with `interrupted`."""
    mail(world, session={"request": WORDS})
    status = world.call("jobs/j/output", output=None, interrupted=True, wait_sec=0)
    assert (status["state"], status["interrupted"], status["has_run"]) == ("failed", True, True)
    assert world.last("job.decisions", Closed).outcome == "interrupted"
    assert world.verify().faults == []
