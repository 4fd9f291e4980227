"""A world in which a reviewer asks the agent a question, and the agent answers."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from sluicegate.schemas.events import (
    Answer,
    Question,
)
from sluicegate.schemas.payload import SALT_BYTES, wrap_unencrypted
from tests.support.worlds.world import World, agent_key


@pytest.fixture
def world() -> World:
    world = World()
    world.submit("j1", "job.deploy.web")
    return world


def ask(world: World, job_id: str = "j1", question_id: str = "q1", origin: str = "gate", **changes: Any) -> Question:
    """What the desk writes when a reviewer asks."""
    question = Question(
        question_id=question_id,
        request_id=world.request(job_id).request_id,
        origin=origin,
        job_id=job_id,
        agent_id="deployer",
        text="why on a Friday?",
    )
    question = msgspec.structs.replace(question, **changes)
    world.write_unsigned("approval.resolutions", "deployer", question)
    world.run()
    return question


def answer(world: World, question: Question, signer: Any = None, **changes: Any) -> None:
    answer = Answer(
        job_id=question.job_id,
        agent_id="deployer",
        request_id=question.request_id,
        question_id=question.question_id,
        answer=wrap_unencrypted(b'"it is a holiday"', bytes(SALT_BYTES)),
    )
    answer = msgspec.structs.replace(answer, **changes)
    world.signed(signer or agent_key("deployer"), "job.intents", "deployer", answer)
    world.run()
