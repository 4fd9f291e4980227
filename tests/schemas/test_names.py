"""A topic and a tag have one spelling: every other one is refused, and the message says what to write."""

from __future__ import annotations

import pytest

from sluicegate.clients.jobs.intents import build_intent
from sluicegate.files.names import AGENT_TAG, TOPIC, check_spelling
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import Decision, Refused
from sluicegate.streams.keys.identity import HmacKey
from tests.support.worlds.gate_world import files
from tests.support.worlds.world import World

ANOTHER_LETTER = "job.db.dr\u043ep"
"""With a Cyrillic letter that looks like an `o`."""
AGENT = 'owner: rosa, version: "1", key: { kind: hmac }'


@pytest.mark.parametrize("topic", ["job.db.drop", "job.made-up-1.read_all", "a", "7.x"])
def test_a_plain_name_is_a_topic(topic: str) -> None:
    """Lower case words with dots between."""
    assert check_spelling(topic, TOPIC) is None


@pytest.mark.parametrize(
    ("topic", "advice"),
    [
        ("job.db.DROP", "write `job.db.drop`"),
        ("job.db.drop.", "write `job.db.drop`"),
        ("job.db.drop ", "write `job.db.drop`"),
        ("job.db.dr\u200bop", "write `job.db.drop`"),
        ("\uff4aob.db.drop", "write `job.db.drop`"),
        ("job.db.drop\n", "write `job.db.drop`"),
        (ANOTHER_LETTER, "use words of lower case letters"),
        ("job..drop", "use words of lower case letters"),
        ("", "use words of lower case letters"),
    ],
)
def test_another_spelling_is_refused_with_the_right_one(topic: str, advice: str) -> None:
    """A lookalike spelling must not bypass a rule about the real topic."""
    actual = check_spelling(topic, TOPIC)
    assert actual is not None
    assert actual[0].isascii()
    assert actual[1].startswith(advice)


def test_a_tag_has_one_spelling_too() -> None:
    """A rule about `prod` cannot be bypassed with `Prod`."""
    assert check_spelling("prod", AGENT_TAG) is None
    assert check_spelling("Prod", AGENT_TAG) == ("`Prod` is not spelled right", "write `prod`")


@pytest.mark.parametrize(("topic", "tags"), [("job.crm.Read", ()), (ANOTHER_LETTER, ()), ("job.crm.read", ("Prod",))])
def test_no_agent_sends_it_and_no_gate_judges_it(topic: str, tags: tuple[str, ...]) -> None:
    """The client refuses it at once; what another client sends is refused in the log, and is never decided."""
    signer = HmacKey("agent/a", b"k" * 32)
    with pytest.raises(BadInput, match="is not spelled right"):
        build_intent(signer, "default", "a", "1", topic, {}, payload_bytes_max=1_000, job_id="j", risk_tags=tags)
    world = World(files(all='rules: [{ match: { topics: ["*"] }, decision: allow }]\n'))
    world.submit("j1", topic, risk_tags=list(tags))
    refused = world.last("job.decisions", Refused)
    assert (refused.code, "is not spelled right" in refused.message) == ("malformed", True)
    assert world.events("job.decisions", Decision) == []
    assert world.verify().faults == []


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("agents", f"agents: [{{ id: bot, {AGENT} }}, {{ id: Bot, {AGENT} }}]"),
        ("reviewers", "people: [{ id: ken, name: Ken }, { id: KEN, name: Ken }]"),
        ("reviewers", "{ people: [{ id: ken, name: Ken }], queues: { a: { members: [ken] }, A: { members: [ken] } } }"),
    ],
    ids=["agents", "people", "queues"],
)
def test_no_two_names_differ_only_in_capitals(file: str, text: str) -> None:
    """People would take them for the same, and decide for the wrong one."""
    with pytest.raises(PolicyFaults, match="differ only in capitals"):
        parse_bundle(files(**{file: text}))
