"""An agent cannot write back a `[REDACTED]` that output review inserted. Other uses of that text are allowed."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any

import pytest

from sluicegate.schemas.events import Decision, LevelChanged
from tests.support.worlds.erasure_world import make_erasure_world
from tests.support.worlds.world import World, policy_files

RULES = {
    "actions.yaml": "actions: [{topics: [job.read], risk_tags: [read]}, {topics: ['job.*'], audience: agent}]",
    "safety-policy.yaml": "rules: [{match: {topics: ['*']}, decision: allow}]",
}
ENV = "PORT=80\nDB_PASSWORD=Tr4mway-Depot9\n"
KEY = "AKIA" + "Q3EGUNXKZ7T5WB2M"


def read(world: World, output: Any) -> None:
    world.submit(job_id := world.new_id("read"), "job.read")
    world.start(grant := world.grants(job_id)[-1])
    world.finish(grant, json.dumps(output).encode())


def write(world: World, payload: Any, topic: str = "job.write", agent: str = "deployer") -> str:
    world.submit(world.new_id("write"), topic, json.dumps(payload).encode(), agent)
    assert world.verify().faults == []
    return world.last("job.decisions", Decision).rules[0].id


@pytest.mark.parametrize(
    ("output", "payload"),
    [
        (ENV, {"content": "PORT=8080\nDB_PASSWORD=[REDACTED]\n"}),
        (ENV, {"command": "cat > app.yaml <<EOF\ndbPassword: '[REDACTED]'\nEOF"}),
        (ENV, {"edits": [{"new": {"db_password": "[REDACTED]"}}]}),
        (ENV, {"key": "DB_PASSWORD", "value": "[REDACTED]"}),
        (ENV, {"Parameters": [{"ParameterKey": "DB_PASSWORD", "ParameterValue": "[REDACTED]"}]}),
        (ENV, {"content": base64.b64encode(b"PORT=80\nDB_PASSWORD=[REDACTED]\n").decode()}),
        (ENV, {"body": "DB_PASSWORD=%5BREDACTED%5D"}),
        (ENV, {"command": r"sed -i 's/^DB_PASSWORD=.*/DB_PASSWORD=\[REDACTED\]/' .env"}),
        (ENV, {"variable": "DB_PASSWORD", "default": "[REDACTED]"}),
        (ENV, {"vars": [{"Name": "PORT", "Value": "1"}, {"Value": "[REDACTED]", "Name": "DB_PASSWORD"}]}),
        (f"{KEY}\n", {"content": "# deploy\n[REDACTED]\n"}),
        ({"user": "a", "password": "Tr4mway-Depot9"}, {"content": '{"user": "b", "password": "[REDACTED]"}'}),
        ({"stdout": f"{KEY}\n"}, {"content": "API_TOKEN=[REDACTED]"}),
        ({"stdout": f"{KEY}\n"}, {"content": "[REDACTED]\n"}),
        (f"names:\n- alpha\n- {KEY}\n", {"content": "names:\n- alpha\n- beta\n- [REDACTED]\n"}),
        (f"# deploy\n{KEY}\n", {"content": "# deploy, rotated yearly\n[REDACTED]\n"}),
        ("postgres://ann:Tr4mway-Depot9@db/shop", {"content": "postgresql+psycopg://[REDACTED]@db/shop"}),
        (f"STRIPE_SECRET={KEY}", {"content": "STRIPE_SECRET_LIVE=[REDACTED]"}),
        (f"{ENV}DB_PASSWORD=[REDACTED]", {"content": "DB_PASSWORD=[REDACTED]"}),
        (f"\x1b[01;31m\x1b[KTOKEN\x1b[m\x1b[K={KEY}", {"content": "TOKEN=[REDACTED]"}),
        (f'if token == "{KEY}":', {"content": 'if user and token == "[REDACTED]":'}),
        (f'if token == "{KEY}":', {"content": 'TOKEN = "[REDACTED]"'}),
        (f"TOKEN={KEY}", {"content": 'assert mask(token) == "[REDACTED]"\nTOKEN = "[REDACTED]"'}),
        (f"TOKEN={KEY}", {"content": 'if (mode == "live") token = "[REDACTED]"'}),
    ],
)
def test_a_mark_is_not_written_back(output: Any, payload: Any) -> None:
    """In the same file, in another format, as a field, from an output that was only the key, and after edits nearby."""
    world = World(policy_files(**RULES))
    assert write(world, payload) != "redaction-mark"
    read(world, output)
    assert write(world, payload) == "redaction-mark"
    assert world.events("agent.autonomy", LevelChanged) == []


def test_the_same_text_passes_where_it_is_not_our_mark() -> None:
    """It passes if the file already had it, in prose, in a read-only job, from another agent, or a week later."""
    world, written = World(policy_files(**RULES)), {"content": "DB_PASSWORD=[REDACTED]"}
    read(world, f'{ENV}MASK = "[REDACTED]"')
    others = [write(world, {"content": text}) for text in ('MASK = "[REDACTED]"', "The log shows [REDACTED] there.")]
    others += [write(world, written, "job.read"), write(world, written, agent="other")]
    assert ("redaction-mark" in others, write(world, written)) == (False, "redaction-mark")
    world.log.advance(7 * 86_400_000)
    assert write(world, written) != "redaction-mark"


def test_a_file_that_contains_the_same_text_can_be_edited_after_any_redaction() -> None:
    """This holds even if the file mentions passwords, and after a secret without a name was redacted."""
    world, guide = World(policy_files(**RULES)), "A password becomes [REDACTED] in the log.\n"
    for output in (ENV, KEY, guide):
        read(world, output)
    texts = f"# Guide\n{guide}", 'MASK = "[REDACTED]"'
    assert "redaction-mark" not in [write(world, {"content": text}) for text in texts]


@pytest.mark.parametrize("output", [KEY, {"smtp": {"user": "bob", "secret": "Xk29-fjq8Lm-77aZ"}}])
def test_a_mark_without_context_does_not_block_other_uses(output: Any) -> None:
    """The text still passes as the whole value of another field, and on its own line in other text."""
    world = World(policy_files(**RULES))
    read(world, output)
    payloads = {"find": "Jane Doe", "replace": "[REDACTED]"}, {"content": "Statement\n\n[REDACTED]\n\nSigned\n"}
    assert "redaction-mark" not in [write(world, payload) for payload in payloads]


@pytest.mark.parametrize("output", [KEY, f'import os\n\nSECRET_KEY = "{KEY}"\n'])
def test_a_mark_is_ours_by_its_own_name_and_not_by_words_nearby(output: str) -> None:
    """Prose about secrets, a logger's settings, and another constant below the same line."""
    world = World(policy_files(**RULES))
    read(world, output)
    texts = (
        "Secrets appear as [REDACTED] in logs.",
        'pino({redact: {paths: ["apiKey"], censor: "[REDACTED]"}})',
        'import os\n\nMASK = "[REDACTED]"\n',
    )
    assert [text for text in texts if write(world, {"content": text}) == "redaction-mark"] == []


def test_a_mark_that_is_compared_is_not_written_back() -> None:
    """A test of a masking function names the secret and the mark, and stores neither."""
    world = World(policy_files(**RULES))
    read(world, f"PORT=80\nTOKEN={KEY}\n")
    texts = (
        'assert mask(token) == "[REDACTED]"',
        'if token != "[REDACTED]" {',
        "if ('[REDACTED]' === token) {",
        'assert "[REDACTED]" in token',
        'assert mask(line) == "TOKEN=[REDACTED]"',
        'expect(mask(token)).toBe("[REDACTED]");',
        'self.assertEqual(mask(token), "[REDACTED]")',
        'assertEquals("[REDACTED]", token);',
        'assert_eq!(token, "[REDACTED]");',
        '[ "$TOKEN" = "[REDACTED]" ]',
    )
    assert [text for text in texts if write(world, {"content": text}) == "redaction-mark"] == []


def test_such_a_denial_verifies_after_an_erasure(tmp_path: Path) -> None:
    """Neither the output nor the payload can be read then."""
    world = make_erasure_world(tmp_path)
    world.activate(policy_files(**RULES), sealing="aes-256-gcm")
    read(world, ENV)
    assert write(world, {"content": "DB_PASSWORD=[REDACTED]"}) == "redaction-mark"
    world.erase(agent="deployer")
    assert world.verify().faults == []
