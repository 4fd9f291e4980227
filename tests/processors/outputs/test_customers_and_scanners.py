"""Output review holds the records of other customers, and adds what the user's scanners find in a result."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from sluicegate.grants.lookups import fail, open_question
from sluicegate.schemas import events as ev
from sluicegate.streams.log.archiving import remove_output
from sluicegate.testing import Gate
from tests.support.worlds.lookup_world import LookupWorld
from tests.support.worlds.world import CODEC

OWN = {"id": "o-1", "account": "acme"}
FOREIGN = {"id": "o-9", "account": "globex"}
ACCOUNTS: dict[str, Any] = {"customer_keys": ["account", "buyer.id"], "lookup": {"customer": "text"}}


def finish(world: LookupWorld, job_id: str, output: Any) -> None:
    world.start(grant := world.grants(job_id)[0])
    world.finish(grant, json.dumps(output).encode())


def search(world: LookupWorld, output: Any, customer: str | None = "acme", **fields: Any) -> str:
    job_id = world.mail("Hello", **fields)
    if customer is not None:
        world.answer(job_id, {"customer": customer})
    finish(world, job_id, output)
    return job_id


def read_result(world: LookupWorld, job_id: str) -> Any:
    """Return what the agent gets; `held` while a person must decide, and `waiting` before that."""
    results = [one for one in world.events("job.results", ev.Result) if one.job_id == job_id]
    if not results:
        return "held" if world.requests(job_id) else "waiting"
    return None if results[0].output is None else json.loads(world.keys.open(results[0].output)[0])


@pytest.mark.parametrize(
    "output",
    [
        {"orders": [OWN, FOREIGN]},
        FOREIGN,
        {"Account": 7},
        {"account": ["acme", "globex"]},
        {"account": {"name": "acme"}},
        {"buyer": {"id": "globex"}},
        {"content": [{"type": "text", "text": json.dumps([OWN, FOREIGN])}]},
        {"buyer": [{"id": "globex"}]},
        {"buyer": '{"id": "globex"}'},
        {"buyer.id": "globex"},
        json.dumps(FOREIGN | {"total": float("nan")}),
        f"{json.dumps(OWN)}\n{json.dumps(FOREIGN)}",
        f"\ufeffFound: {json.dumps([FOREIGN, OWN], indent=2)[:-20]}",
        json.dumps(json.dumps(FOREIGN)),
        '{"account": "globex", "account": "acme"}',
        '{"a":' * 70,
    ],
)
def test_a_result_with_another_customers_record_is_held(tmp_path: Path, output: Any) -> None:
    """The record can be at any depth, and also in JSON within a string."""
    world = LookupWorld(tmp_path, mail=ACCOUNTS)
    job = search(world, output)
    assert read_result(world, job) == "held"
    assert "foreign_customer" in world.last("job.results", ev.Quarantined).classes
    world.check_evidence()


def test_the_customers_own_records_pass(tmp_path: Path) -> None:
    """The agent cannot read the customer in the grant, and the log verifies after an erasure."""
    world = LookupWorld(tmp_path, mail=ACCOUNTS)
    output = {"orders": [OWN, {"id": "o-2", "account": None, "buyer": {"id": "acme"}}]}
    job = search(world, output)
    assert read_result(world, job) == output
    assert "acme" not in repr(world.read("job.decisions"))
    world.erase(job)
    world.check_evidence()


def test_a_redacted_release_leaves_out_the_whole_foreign_record(tmp_path: Path) -> None:
    """Removing only the account's name would still give the model the order."""
    world = LookupWorld(tmp_path, mail=ACCOUNTS)
    job = search(world, [OWN, FOREIGN | {"mail": "bob@example.com"}])
    world.decide(job, "approve", choice="release_redacted")
    assert read_result(world, job) == [OWN, "[REDACTED]"]


def test_a_claimed_user_is_nobodys_customer(tmp_path: Path) -> None:
    """An agent gains nothing by naming the account's owner, or by naming nobody."""
    world = LookupWorld(tmp_path, mail={"customer_keys": ["account"]})
    jobs = [search(world, OWN, None, on_behalf_of="acme"), search(world, OWN, None), search(world, {"n": 1}, None)]
    assert [read_result(world, job) for job in jobs] == ["held", "held", {"n": 1}]


def test_the_companys_contact_details_stay_in_a_result(tmp_path: Path) -> None:
    """Another address is still redacted."""
    world = LookupWorld(tmp_path, bundle={"contacts": ["help@shop.example"]})
    job = search(world, "Ask help@shop.example, not bob@example.com", None)
    assert read_result(world, job) == "Ask help@shop.example, not [REDACTED]"


# --- scanners

TEXT = {"notes": ["Bob called"]}
BOB = [{"class": "name", "field": "notes[0]", "start": 0, "end": 3}]


@pytest.fixture
def world(tmp_path: Path) -> LookupWorld:
    return LookupWorld(tmp_path, mail={"result_scanners": ["names"]})


@pytest.mark.parametrize(
    ("answer", "result"),
    [
        ([], TEXT),
        (BOB, {"notes": ["[REDACTED] called"]}),
        ([{"class": "name", "field": "notes[0]", "start": 0, "end": 99}], {"notes": ["[REDACTED]"]}),
        ([{"class": "promise", "field": "notes[0]"}], "held"),
        ([{"class": "name"}], "held"),
        (fail("no model"), "held"),
        ("silence", "held"),
    ],
)
def test_a_result_waits_for_its_scanner(world: LookupWorld, answer: Any, result: Any) -> None:
    """The output policy treats a finding like its own. Without a usable answer, a person decides."""
    job = search(world, TEXT, None)
    assert read_result(world, job) == "waiting"
    assert open_question(world.questions(job, "names")[0], world.keys) == TEXT
    if answer != "silence":
        world.answer(job, answer, "names")
    world.advance_ms(32_000)
    assert read_result(world, job) == result
    world.check_evidence()


def test_a_scanner_cannot_remove_a_finding(world: LookupWorld) -> None:
    """Its empty answer does not release a card number."""
    job = search(world, "4111 1111 1111 1111", None)
    world.answer(job, [], "names")
    assert read_result(world, job) == "[REDACTED]"


def test_a_slow_scanner_does_not_make_the_job_count_as_lost(tmp_path: Path) -> None:
    """The job has run, so it must never get a second attempt."""
    world = LookupWorld(tmp_path, mail={"result_scanners": [{"name": "names", "timeout_sec": 600}], "retry": "safe"})
    job = search(world, TEXT, None)
    world.advance_ms(590_000)
    world.answer(job, [], "names")
    assert (read_result(world, job), len(world.grants(job))) == (TEXT, 1)


@pytest.mark.parametrize("is_erased", [False, True])
def test_the_log_verifies_without_the_raw_output(world: LookupWorld, is_erased: bool) -> None:
    """The archive removes raw outputs, and the question to the scanner is still recomputed."""
    job = search(world, TEXT, None)
    world.answer(job, BOB, "names")
    if is_erased:
        world.erase(job)
    records = [remove_output(record, CODEC) if record.topic == "job.outputs" else record for record in world.records()]
    assert world.verify(records).faults == []


def test_a_missing_topic_of_the_scanners_pool_holds_the_output(tmp_path: Path) -> None:
    """The gate must not write where Kafka would refuse."""
    world = LookupWorld(tmp_path, mail={"result_scanners": [{"name": "names", "pool": "models"}]})
    world.missing_topics = frozenset({"job.grants.models"})
    job = search(world, TEXT, None)
    world.advance_ms(32_000)
    assert (world.questions(job, "names"), read_result(world, job)) == ([], "held")
    world.check_evidence()


def test_lookups_and_scanners_apply_to_the_steps_of_a_workflow() -> None:
    """In the test kit, a step's letter is judged on looked-up facts and read, and a scanner holds a step's output."""
    flow = """
      name: reply
      trigger: mail.received
      steps:
        draft: { type: action, topic: job.draft }
        send: { type: action, topic: job.send, depends_on: [draft] }
    """
    actions = """
      actions:
        - { topics: [job.draft], result_scanners: [rivals] }
        - { topics: [job.send], outbound: [text], lookup: { is_vip: boolean } }
    """
    rules = "rules: [{match: {is_vip: true}, decision: require_approval}, {match: {topics: ['*']}, decision: allow}]"
    files = {"flow.yaml": flow, "actions.yaml": actions, "rules.yaml": rules}
    files["output-policy.yaml"] = """
      rules: [{ match: { topics: [job.draft] }, detect: { rival: quarantine } }]
      default: { detect: { promise: quarantine } }
    """
    gate = Gate(files, agents=["bot"], reviewers=["ken"])
    sent: list[str] = []
    gate.handles("job.draft")(lambda call: call.payload)
    gate.handles("job.send")(lambda call: sent.append(call.payload["text"]))
    gate.lookup("job.send")(lambda call: {"is_vip": call.payload["text"] == "Dear Vera"})
    gate.scanner("rivals")(lambda call: [{"class": "rival", "field": "text"}] if "Globex" in str(call.texts) else [])
    texts = ["Hello", "Dear Vera", "We guarantee it", "Try Globex"]
    runs = [gate.start("mail.received", {"text": text}) for text in texts]
    assert sent == ["Hello"]
    assert [run.request and run.request.kind for run in runs] == [None, "intent", "intent", "output"]
