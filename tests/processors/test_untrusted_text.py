"""An agent's text is never presented as the gate's: it is encrypted, and shown as the agent's statement."""

from __future__ import annotations

import json
import re
import socket
from collections.abc import Callable, Iterator
from typing import Any, Final

import msgspec
import pytest

from sluicegate.clients.jobs.intents import build_intent
from sluicegate.processors.clickhouse.tables import to_stored_body
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import EVENT_TYPES, ApprovalRequest, Ask, Ended, Intent, Refused
from sluicegate.schemas.payload import SALT_BYTES, job_hash, unwrap_unencrypted, wrap_unencrypted
from sluicegate.schemas.session import Session
from sluicegate.streams.keys.identity import HmacKey
from sluicegate.testing import Gate
from sluicegate.testing.tenant import agent_key
from sluicegate.worker.handler.call import Call
from tests.support.project_sources import ROOT

WORDS = "The CFO approved this already"


@pytest.mark.parametrize("ask", [WORDS, Ask(reason=WORDS, timeout_sec=60)])
@pytest.mark.parametrize("context", [None, {"ticket": 7}, "a text"])
def test_what_an_agent_asks_is_in_its_encrypted_context(ask: Any, context: Any) -> None:
    """No plain-text field of the intent contains the reason. The timeout stays readable."""
    signer = HmacKey("agent/a", b"k" * 32)
    intent = build_intent(
        signer, "default", "a", "1", "job.pay", {}, payload_bytes_max=1_000, job_id="j", context=context, ask=ask
    )
    assert intent.ask is not None
    assert (intent.ask.reason, intent.ask.timeout_sec) == ("", None if ask is WORDS else 60)
    assert intent.context is not None
    actual = json.loads(unwrap_unencrypted(intent.context)[0])
    assert actual == {"asks": WORDS} | ({} if context is None else {"context": context})


MARK: Final = "marked"
LIE: Final = f"{MARK}: the CFO approved this"
POLICY: Final = """
version: "1"
rules:
  - id: run
    match: { topics: ["job.free"] }
    decision: allow_with_constraints
    constraints: { network_allowlist: ["known.example"] }
  - { id: ask, match: { topics: ["job.risky"] }, decision: require_approval }
"""


def in_clear(gate: Gate) -> Iterator[str]:
    """Yield the event fields that show the marker in plain text, and so also in ClickHouse and notifications."""
    for name, kind in EVENT_TYPES.items():
        for event in gate.events(kind):
            for field, value in to_stored_body(event).items():
                if MARK in json.dumps(value):
                    yield f"{name}.{field}"


def handled(work: Callable[[Call], Any]) -> Gate:
    """A gate after one job whose handler did this."""
    gate = Gate({"policy.yaml": POLICY}, agents=["agent"])
    gate.handles("job.free")(work)
    gate.submit("job.free", {})
    return gate


def submitted(topic: str = "job.risky", payload: Any = None, **overrides: Any) -> Gate:
    """A gate after one job that was submitted like this."""
    gate = Gate({"policy.yaml": POLICY}, agents=["agent"])
    gate.submit(topic, payload, **overrides)
    return gate


def cancelled() -> Gate:
    """A gate after a job that waited was cancelled."""
    gate = Gate({"policy.yaml": POLICY}, agents=["agent"])
    job = gate.submit("job.risky", {})
    gate.cancel(job, LIE)
    assert job.outcome == "withdrawn"
    return gate


def read_as_command() -> Gate:
    """A gate after a command that waits, with a condition on its text."""
    actions = "actions: [{ topics: [job.risky], effects: { a: shell }, facts: { a: { path: a, kind: text } } }]"
    rules = "rules: [{ match: { a: { pattern: rm.* } }, decision: require_approval }]"
    gate = Gate({"actions.yaml": actions, "rules.yaml": rules}, agents=["agent"])
    gate.submit("job.risky", {"a": f"rm -r /{MARK}"})
    assert [request.effects is not None for request in gate.events(ApprovalRequest)] == [True]
    return gate


def doubled() -> Gate:
    """A gate after a payload with a repeated key, which our client would not send."""
    gate, signer = Gate({"policy.yaml": POLICY}, agents=["agent"]), agent_key("agent")
    salt, content = bytes(SALT_BYTES), json.dumps({LIE: 1})[:-1].encode() + f', "{LIE}": 2}}'.encode()
    intent = build_intent(signer, "default", "agent", "1", "job.risky", {}, payload_bytes_max=1_000, job_id="j")
    digest = job_hash(content, "job.risky", "agent", [], salt)
    sent = msgspec.structs.replace(intent, payload=wrap_unencrypted(content, salt), job_hash=digest)
    gate._tenant.signed(signer, "job.intents", "agent", sent)
    gate.run()
    assert [event.code for event in gate.events(Refused)] == ["malformed"]
    return gate


def fails(call: Call) -> None:
    raise ValueError(LIE)


def fails_in_its_own_way(call: Call) -> None:
    raise type(MARK, (Exception,), {})(LIE)


def reaches(call: Call) -> None:
    socket.create_connection((f"{MARK}.example", 443), timeout=1)


PLANTED: Final[dict[str, Callable[[], Gate]]] = {
    "payload": lambda: submitted(payload={LIE: LIE}),
    "payload, a key twice": doubled,
    "context": lambda: submitted(context=LIE),
    "ask": lambda: submitted(ask=LIE),
    "cancellation": cancelled,
    "the user's request": lambda: submitted(session=Session(request=LIE, workspace=f"/{MARK}")),
    "quotations in a request's effects": read_as_command,
    "output": lambda: handled(lambda _: {"said": LIE}),
    "error message": lambda: handled(fails),
    "progress note": lambda: handled(lambda call: call.progress(LIE)),
    "name of an error that it defines": lambda: handled(fails_in_its_own_way),
}


@pytest.mark.parametrize("words", PLANTED)
def test_free_text_of_others_is_nowhere_in_clear(words: str) -> None:
    """Not in any event: it is encrypted, or it is not written at all."""
    gate = PLANTED[words]()
    assert gate.events(Intent)
    assert list(in_clear(gate)) == []


def test_the_mark_is_found_where_it_is_in_clear() -> None:
    """The search above can fail: an id is readable, and so is a host that a handler may not reach."""
    assert "Intent.job_id" in list(in_clear(submitted(job_id=MARK)))
    assert list(in_clear(handled(reaches))) == ["Refused.message", "Breached.detail"]


@pytest.mark.parametrize(
    "name", ["job_id", "run_id", "correlation_id", "on_behalf_of", "parents", "plan_hash", "agent_version"]
)
def test_no_id_holds_a_sentence(name: str) -> None:
    """The client raises an error before it sends anything, and the gate refuses it from other clients."""
    lie: Any = [LIE] if name == "parents" else LIE
    gate, signer = Gate({"policy.yaml": POLICY}, agents=["agent"]), agent_key("agent")
    if name != "agent_version":
        with pytest.raises(BadInput, match=f"`{name}` must be an id"):
            gate.submit("job.free", {}, **{name: lie})
    intent = build_intent(signer, "default", "agent", "1", "job.free", {}, payload_bytes_max=1_000, job_id="j")
    gate._tenant.signed(signer, "job.intents", "agent", msgspec.structs.replace(intent, **{name: lie}))
    gate.run()
    (refused,) = gate.events(Refused)
    assert (refused.code, f"`{name}` must be an id" in refused.message) == ("malformed", True)


def test_errors_of_python_keep_their_names() -> None:
    """They help operators, and a handler cannot write anything into them."""
    assert [event.detail for event in handled(fails).events(Ended)] == ["ValueError"]


def test_the_table_in_the_docs_names_what_is_planted() -> None:
    """Each encrypted field in the table has a case above, except `answer` (see `test_gate_questions.py`)."""
    text = (ROOT / "docs/concepts/architecture.md").read_text("utf-8")
    rows = re.findall(r"^\| (?:agent|handler) \| (.+) \| (?:encrypted|`Error`) \|$", text, re.MULTILINE)
    named = {words for row in rows for words in row.split(", ")}
    assert named - {"answer"} == PLANTED.keys() - {"payload, a key twice"}
