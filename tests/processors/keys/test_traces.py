"""Which earlier calls a reviewer gets with a request, on the events of the real steps. All content is encrypted."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import msgspec
import pytest

from sluicegate.processors.keys import call_index
from sluicegate.processors.keys.call_index import RETENTION_MS, CallStore
from sluicegate.processors.keys.ledger import KeyManager
from sluicegate.processors.keys.service import KeyResponder
from sluicegate.schemas import events as ev
from sluicegate.schemas.end_users import NO_USER, EndUser
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.key_ids import job_key
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys.identity import HmacKey
from sluicegate.streams.keys.request import KeyRefused, KeyRequest, generate_nonce, sign_request
from sluicegate.streams.keys.traces import Trace, TraceCall
from tests.support.worlds.case_world import ALLOW_REST, HR, IBAN, READ, CaseWorld
from tests.support.worlds.finance_world import contract
from tests.support.worlds.key_log import MemoryKeyLog
from tests.support.worlds.lookup_world import GOOD, MAIL, REFUND, RULES, rule
from tests.support.worlds.user_world import ANN, BOB
from tests.support.worlds.world import TENANT, agent_key
from tests.support.worlds.world_traces import WorldTraces


class Case(CaseWorld):
    """Reads traces by the id of a job, by default as the clerk Carl."""

    def read_trace(self, job_id: str, person: str = "carl", **question: Any) -> Trace:
        return self.traces.read(person, request_id=self.request(job_id).request_id, **question)

    def list_omissions(self, job_id: str, person: str = "carl") -> dict[str, str | None]:
        return {call.job_id: call.omission for call in self.read_trace(job_id, person).calls}

    def name_job(self, job_id: str) -> tuple[str, str, int]:
        return self.decision(job_id).agent_id, job_id, self.decision(job_id).submission_seq


@pytest.fixture
def world(tmp_path: Path) -> Case:
    return Case(tmp_path)


def has_content(call: TraceCall) -> bool:
    return bool(call.count_chars() or call.title or call.looked_up_facts)


@pytest.mark.parametrize("order", [1, -1])
def test_a_reviewer_reads_the_earlier_calls_as_the_agent_got_them(world: Case, tmp_path: Path, order: int) -> None:
    """The reviewer could not read these jobs otherwise. The index may read the Kafka topics in any order."""
    world.traces = WorldTraces(world, tmp_path, CallStore.topics[::order])
    order_id = world.make_call(READ, {"order": "o-7"}, {"item": "lamp\u202e", "iban": IBAN}, words="Refund my lamp")
    paid = world.refund(GOOD | {"details": {"note": "private"}}, correlation_id="chat")
    world.make_call(READ, {"order": "o-8"}, {"token": "ghp_" + "a1B2c3D4e5F6g7H8i9J0k1L2m3N4o5P6q7R8"})
    world.make_call(READ, {"order": "elsewhere"}, {}, correlation_id="chat-2")
    asked = world.hold()
    world.advance(1)
    world.make_call(READ, {"order": "later"}, {})
    read, refund, held = world.read_trace(asked).calls
    assert (read.job_id, read.state, read.user_request) == (order_id, "succeeded", "Refund my lamp")
    assert (read.arguments, read.result) == ('{"order": "o-7"}', '{"item": "lamp\\u202e", "iban": "[REDACTED]"}')
    assert read.is_redacted
    assert (refund.job_id, refund.state, refund.lookup_source) == (paid, "queued", "worker")
    assert refund.looked_up_facts.items() >= {"age_days": 3, "amount_usd": 45, "is_refunded": False}.items()
    assert refund.looked_up_texts is None
    assert (held.state, held.result) == ("output_held", None)


def test_an_earlier_call_shows_its_edit_and_its_current_state(world: Case) -> None:
    """It was still waiting when the request was opened."""
    first, second = world.hold(), world.hold()
    assert world.read_trace(second).calls[0].state == "waiting"
    world.edit(first, order="o-9")
    world.answer(first, GOOD | {"amount_usd": 500})
    (call,) = world.read_trace(second).calls
    assert (call.state, call.edits) == ("queued", ('{"order": "o-9"}',))
    assert "basic" in (call.looked_up_texts or ""), "Carl could read the lookup's texts in that request too"


@pytest.mark.parametrize("state", ["allowed", "waiting", "approved", "denied"])
@pytest.mark.parametrize("way", ["contract", "rule", "role"])
def test_a_job_that_is_routed_to_other_people_stays_hidden(tmp_path: Path, way: str, state: str) -> None:
    """A rule routes only the jobs that it holds. A later policy without the route opens no request to others."""
    people: dict[str, Any] = {
        "rule": {"route": "managers"},
        "role": {"thresholds": [{"approve": 1, "from": ["managers"]}]},
    }
    holds = rule("hr", "require_approval", topic=HR, **people.get(way, {}))
    routes = contract(*[({"topics": [HR]}, "managers")] * (way == "contract"))
    world = Case(tmp_path, first_rules=[] if state == "allowed" else [holds], contract=routes)
    secret = world.make_call(
        HR, {"person": "eve"}, {"salary": 90_000} if state == "allowed" else None, words="Her salary?"
    )
    if state in ("approved", "denied"):
        world.decide(secret, "approve" if state == "approved" else "deny", "mona")
    asked = world.hold()
    is_hidden = state != "allowed" or way == "contract"
    (call,) = world.read_trace(asked).calls
    assert (call.omission, has_content(call)) == (("other_queue", False) if is_hidden else (None, True))
    assert world.list_omissions(asked, "cleo") == {secret: None}, "she serves both queues"
    world.change(rules=world.documents["rules"][state != "allowed" :], contract=contract())
    assert world.list_omissions(asked) == {secret: None if state == "allowed" else "other_queue"}


def test_a_route_by_a_looked_up_amount_hides_only_the_large_jobs(tmp_path: Path) -> None:
    """Both refunds are allowed, and the amounts are not in the gate's public journal."""
    world = Case(tmp_path, contract=contract(({"topics": [REFUND], "amount_usd_below": 20}, "managers")))
    small, large = (world.refund(GOOD | {"amount_usd": amount}, correlation_id="chat") for amount in (10, 45))
    assert world.list_omissions(world.hold()) == {small: "other_queue", large: None}


def test_a_request_for_two_queues_does_not_open_the_jobs_of_one_to_the_other(tmp_path: Path) -> None:
    """Carl decides for the clerks, and must not read what only the managers may."""
    both = {"rules": [rule("managers-too", "require_approval", {"amount_usd_above": 100}, route="managers")]}
    world = Case(tmp_path, contract=contract(({"topics": [HR]}, "managers")), second=both)
    secret, asked = world.make_call(HR, {}, {}), world.hold()
    assert [world.list_omissions(asked, person)[secret] for person in ("carl", "mona")] == ["other_queue", None]


@pytest.mark.parametrize(
    ("user", "expected"),
    [
        (ANN, {"ann": None, "claimed": "other_user", "nobody": "other_user"}),
        (EndUser("ann"), {"ann": "other_user", "bob": "other_user", "claimed": None, "nobody": "other_user"}),
        (NO_USER, {"ann": "other_user", "bob": "other_user", "claimed": "other_user", "nobody": None}),
    ],
)
def test_only_the_calls_of_the_same_user_have_content(world: Case, user: EndUser, expected: dict[str, Any]) -> None:
    """All of them use the same conversation id. An agent cannot read Ann's calls by claiming to act for her."""
    users = {"ann": ANN, "bob": BOB, "claimed": EndUser("ann"), "nobody": NO_USER}
    names = {world.acting_for(owner).make_call(READ, {"of": name}, {}): name for name, owner in users.items()}
    calls = world.read_trace(world.acting_for(user).hold()).calls
    assert {names[call.job_id]: call.omission for call in calls} == expected
    assert [has_content(call) for call in calls] == [call.omission is None for call in calls]


@pytest.mark.parametrize(
    ("owner", "user", "conversation", "names_parent", "is_shown"),
    [
        (ANN, ANN, "chat", True, True),
        (ANN, ANN, "chat", False, False),
        (ANN, ANN, "chat-2", True, False),
        (ANN, BOB, "chat", True, False),
        (ANN, EndUser("ann"), "chat", True, False),
        (EndUser("ann"), EndUser("ann"), "chat", True, False),
        (NO_USER, NO_USER, "chat", True, False),
    ],
)
def test_a_parent_of_another_agent_is_shown_only_for_the_same_authenticated_user(
    world: Case, owner: EndUser, user: EndUser, conversation: str, names_parent: bool, is_shown: bool
) -> None:
    """The same holds in the other direction, for the parent's agent."""
    parent = world.acting_for(owner).make_call(READ, {"plan": "secret"}, {}, agent="other", correlation_id=conversation)
    child = world.acting_for(user).hold(parents=[f"job:other/{parent}"] * names_parent)
    assert world.list_omissions(child) == ({parent: None} if is_shown else {})
    later = world.acting_for(owner).hold(agent="other", correlation_id=conversation)
    assert (child in world.list_omissions(later)) is is_shown


def test_a_step_shows_its_run_and_its_starters_conversation(tmp_path: Path) -> None:
    """Later, the starter's own request shows what the run has returned, and not the data between its steps."""
    steps = {
        "find": {"type": "action", "topic": READ},
        "mail": {"type": "action", "topic": MAIL, "depends_on": ["find"]},
    }
    flow = {"name": "flow", "trigger": "go", "steps": steps}
    world = Case(tmp_path, rules=[*RULES[:-1], rule("mail", "require_approval", topic=MAIL), ALLOW_REST], flow=flow)
    before = world.make_call(READ, {}, {})
    world.make_call("job.workflow.flow", {}, None, agent="other")  # another agent, with the same conversation id
    call = world.make_call("job.workflow.flow", {"subject": "Hi", "body": "Hello"}, None)
    run_id = world.last("workflow.runs", ev.RunStarted).run_id
    find, mail = f"{run_id}/find/1", f"{run_id}/mail/1"
    world.work(find, {"iban": IBAN})
    assert world.list_omissions(mail) == {before: None, call: None, find: None}
    world.decide(mail, "approve", "cleo")
    world.work(mail, {"to": IBAN})
    calls = {one.job_id: one for one in world.read_trace(world.hold()).calls}
    assert (calls[call].result, calls[find].omission) == ('{"to": "[REDACTED]"}', "other_run")
    assert calls[mail].result == f'{{"to": "{IBAN}"}}', "Carl could decide this step, so he has its key anyway"


def test_only_a_reader_of_the_request_or_of_everything_gets_a_trace(world: Case) -> None:
    """A job's trace ends with the job itself. An allowed job has no request, so only an auditor reads it."""
    read, asked = world.make_call(READ, {"order": "o-7"}, {"item": "lamp"}), world.hold()
    request_id = world.request(asked).request_id
    refused: list[tuple[str, dict[str, Any]]] = [
        ("mona", {"request_id": request_id}),
        ("carl", {"request_id": "x"}),
        ("mona", {"job": world.name_job(asked)}),
    ]
    for person, question in (*refused, ("carl", {"job": world.name_job(read)}), ("carl", {"job": ("a", "b", 1)})):
        with pytest.raises(KeyRefused, match="you may not decide"):
            world.traces.read(person, **question)
    assert [call.job_id for call in world.traces.read("carl", job=world.name_job(asked)).calls] == [read, asked]
    assert [call.result for call in world.traces.read("tess", job=world.name_job(read)).calls] == ['{"item": "lamp"}']
    with pytest.raises(BadInput, match="older than 30 days"):
        world.traces.read("tess", job=("a", "b", 1))


def test_an_erasure_reaches_the_trace(world: Case) -> None:
    """The index still has the job's ciphertext."""
    erased, kept = (world.make_call(READ, {"order": "o-7"}, {"item": "lamp"}, words="My lamp") for _ in range(2))
    asked = world.hold()
    assert world.list_omissions(asked) == {erased: None, kept: None}
    world.erase(erased)
    assert [(call.omission, has_content(call)) for call in world.read_trace(asked).calls] == [
        ("erased", False),
        (None, True),
    ]


def test_an_agent_cannot_plant_text_in_another_agents_call(world: Case) -> None:
    """Its intent has the other job's ids, comes first and last, and is refused by the gate."""
    forged = world.intent("j", READ, b'{"order": "forged"}', correlation_id="chat")
    world.signed(agent_key("other"), "job.intents", "deployer", forged)
    world.submit("j", READ, b'{"order": "real"}', correlation_id="chat")
    world.signed(agent_key("other"), "job.intents", "deployer", forged)
    assert [call.arguments for call in world.read_trace(world.hold()).calls] == ['{"order": "real"}']


def test_a_copied_envelope_of_another_job_is_not_opened(world: Case) -> None:
    """The key service has all keys, so it must not decrypt whatever a record names."""
    job, asked = world.make_call(READ, {}, None), world.hold()
    foreign = world.keys.seal(b'"secret"', bytes(16), job_key(TENANT, "other", world.log.clock_ms, "x").text)
    store = world.traces.follow()
    record = next(one for one in world.log.records("job.intents") if job.encode() in one.value)
    intent = next(one for one in world.events("job.intents", ev.Intent) if one.job_id == job)
    for field in ("context", "payload"):
        store.apply([(msgspec.structs.replace(intent, **{field: foreign}), record)], {})
        assert "secret" not in str(world.read_trace(asked))


@pytest.mark.parametrize(("size", "page_sizes"), [(1, [20, 20, 5]), (60_000, [7] * 6 + [3])])
def test_a_long_conversation_comes_in_pages(world: Case, size: int, page_sizes: list[int]) -> None:
    """No call is left out or repeated, although they all have the same time."""
    jobs = [world.make_call(READ, {"text": "x" * size}, None) for _ in range(45)]
    asked = world.hold()
    pages = [world.read_trace(asked)]
    while pages[-1].older:
        pages.append(world.read_trace(asked, before=pages[-1].older))
    assert [len(page.calls) for page in pages] == page_sizes
    assert [call.job_id for page in reversed(pages) for call in page.calls] == jobs
    with pytest.raises(BadInput, match="`before`"):
        world.read_trace(asked, before="yesterday")


def test_the_index_is_limited_in_size_and_age(world: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without its texts a call is still listed, so a flood cannot make it look as if nothing had happened."""
    read, asked = world.make_call(READ, {}, {}), world.hold()
    store = world.traces.follow()
    monkeypatch.setattr(call_index, "STORE_BYTES_MAX", 0)
    store.maintain(world.log.clock_ms + 1, 0)
    assert world.list_omissions(asked) == {read: "unavailable"}
    store.maintain(world.log.clock_ms + RETENTION_MS + 1, 0)
    assert store.find(*world.name_job(read)) is None


def test_each_view_is_recorded_and_a_model_gets_none(world: Case) -> None:
    """The record names only the jobs whose content the person has got."""
    read, _hidden = world.make_call(READ, {}, {}), world.acting_for(BOB).make_call(READ, {}, {})
    request_id, events = world.request(world.acting_for(NO_USER).hold()).request_id, MemoryKeyLog([])
    manager = KeyManager(world.store, events, TENANT, b"m" * 32)
    manager.sync_if_changed()
    responder = KeyResponder(
        manager, TENANT, lambda by: HmacKey(by, bytes(32)), lambda *_: False, lambda _: (), traces=world.traces.builder
    )

    def ask(by: str) -> Any:
        fields: dict[str, Any] = {"request_id": request_id, "issued_at_ms": now_ms(), "nonce": generate_nonce()}
        body = sign_request(HmacKey(by, bytes(32)), KeyRequest(tenant=TENANT, verb="trace", **fields))
        return responder.answer(body, "", lambda _: None)

    assert [json.loads(ask("person/carl").calls[0].arguments) for _ in range(2)] == [{}, {}]
    views = [(one.person, one.request_id, one.jobs) for one in events.issued if isinstance(one, ev.TraceViewed)]
    assert views == [("carl", request_id, [f"job:deployer/{read}"])] * 2
    for by in ("model/screener", "agent/deployer", "web/web"):
        with pytest.raises(KeyRefused, match="may not ask for `trace`"):
            ask(by)
