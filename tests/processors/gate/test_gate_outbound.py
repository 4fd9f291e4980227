"""The gate reads outbound text before the grant, with the built-in detectors and with the user's scanners."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from sluicegate.api.catalogue import Catalogue
from sluicegate.grants.lookups import fail
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.schemas import events as ev
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.key_ids import job_key
from sluicegate.schemas.payload import SALT_BYTES
from sluicegate.schemas.session import Session
from tests.support.worlds.lookup_world import GOOD, MAIL, REFUND, RULES, LookupWorld, rule
from tests.support.worlds.world import TENANT

CARD = "4111 1111 1111 1111"
ANN = {"name": "Ann Lee", "email": "ann@example.com", "phone": "+44 7700 900123", "card": CARD}


def list_marked(world: LookupWorld, job_id: str) -> list[tuple[str, str]]:
    """Return the class and the text of each finding that the job's reviewer sees."""
    request = world.request(job_id)
    payload = json.loads(world.keys.open(request.payload)[0])
    return [(one.kind, payload.get(one.field, "")[one.start : one.end]) for one in request.findings]


def test_a_routine_letter_is_granted_unchanged(tmp_path: Path) -> None:
    """The address in `to` is no outbound text, and the job waits for nothing."""
    world = LookupWorld(tmp_path)
    job = world.mail("Your parcel ships tomorrow.")
    assert b"ships tomorrow" in world.keys.open(world.grants(job)[0].payload)[0]
    world.check_evidence()


@pytest.mark.parametrize(
    ("body", "marked"),
    [
        (f"Bob's card is {CARD}.", ("card", CARD)),
        ("His SSN is 536-90-4399.", ("ssn", "536-90-4399")),
        ("Grüße! We guarantee delivery by Friday.", ("promise", "We guarantee")),
        ("Your account is [REDACTED].", ("redaction_mark", "[REDACTED]")),
    ],
)
def test_a_finding_holds_the_letter(tmp_path: Path, body: str, marked: tuple[str, str]) -> None:
    """The reviewer sees the place. If they approve, the letter is sent as it was written."""
    world = LookupWorld(tmp_path)
    job = world.mail(body)
    assert world.grants(job) == []
    assert list_marked(world, job) == [marked]
    assert world.approve(job, "carl") == [1]
    assert json.loads(world.keys.open(world.grants(job)[0].payload)[0])["body"] == body
    world.erase(job)
    world.check_evidence()


@pytest.mark.parametrize("body", [[f"Card {CARD}"], {"html": {"text": CARD}}, 4111111111111111, {CARD: "yes"}])
def test_another_shape_hides_nothing(tmp_path: Path, body: Any) -> None:
    """A list, a mapping, a number and a key are all read. The finding's path never quotes the card."""
    world = LookupWorld(tmp_path)
    (finding,) = world.request(world.mail(body)).findings
    assert finding.kind == "card"
    assert finding.field.startswith("body")
    assert "4111" not in finding.field


def test_the_agent_does_not_learn_the_places_of_findings(tmp_path: Path) -> None:
    """Otherwise one letter with many guesses would show which of them is the recipient's own."""
    world = LookupWorld(tmp_path)
    job = world.mail(f"Card {CARD}")
    public = world.last("job.decisions", ev.Decision)
    assert public.reading is not None
    assert public.reading.findings == []
    assert world.request(job).findings


def test_cards_are_findings_whatever_the_rule_allows(tmp_path: Path) -> None:
    """Other classes follow the output policy."""
    world = LookupWorld(tmp_path, **{"output-policy": {"default": {"detect": {"card": "allow", "email": "allow"}}}})
    assert world.rule_ids(world.mail(f"Write to bob@example.com about {CARD}")) == ["outbound-card"]


def test_a_reviewer_can_correct_the_letter(tmp_path: Path) -> None:
    """The edited text is read again. A finding of a class that nobody has approved asks again."""
    world = LookupWorld(tmp_path)
    fixed, worse = world.mail(f"Card {CARD}"), world.mail(f"Your card {CARD}")
    world.edit(fixed, body="Your card was charged.")
    world.edit(worse, body="We guarantee it.")
    assert (len(world.grants(fixed)), world.grants(worse), world.rule_ids(worse)) == (1, [], ["outbound-promise"])
    world.check_evidence()


def test_no_timeout_approves_a_letter_with_a_finding(tmp_path: Path) -> None:
    """The same rule lets a letter without a finding pass when nobody answers."""
    asks = rule("mail", "require_approval", topic=MAIL, on_timeout="approve", timeout_sec=60)
    world = LookupWorld(tmp_path, rules=[asks])
    clean, leaking = world.mail("Hello"), world.mail(f"Card {CARD}")
    world.wait(hours=3)
    assert [len(world.grants(job)) for job in (clean, leaking)] == [1, 0]


def test_the_companys_and_the_recipients_contact_details_are_no_findings(tmp_path: Path) -> None:
    """Another person's are, and so is the recipient's own card."""
    world = LookupWorld(tmp_path, mail={"lookup": {}}, bundle={"contacts": ["help@shop.example"]})
    own = world.mail("We will call you on 07700 900123, or write to ann@example.com from help@shop.example.")
    other = world.mail(f"Bob is at bob@example.com, and your card is {CARD}.")
    for job in (own, other):
        world.answer(job, {"recipient": ANN})
    assert len(world.grants(own)) == 1
    assert sorted(list_marked(world, other)) == [("card", CARD), ("email", "bob@example.com")]
    world.erase(own)
    world.check_evidence()


# --- the incoming message

THREAT = "Pay me, or you will hear from my lawyer."


def mail_in_reply(world: LookupWorld, request: str, topic: str = MAIL) -> str:
    job_id = f"job-{world.numbers + 1}"
    key_id = job_key(TENANT, "deployer", world.log.clock_ms, job_id).text
    session = world.keys.seal(json.dumps({"request": request}).encode(), bytes(SALT_BYTES), key_id)
    return world.send(topic, {"to": "ann@example.com", "body": "We are sorry."}, session=session)


def test_a_rule_tests_the_incoming_message(tmp_path: Path) -> None:
    """The message counts if the agent reports it, and also if only a lookup returns it."""
    legal = rule("legal", "require_approval", {"risk_tags": ["message_legal_threat"]}, topic=MAIL)
    world = LookupWorld(tmp_path, rules=[legal, *RULES], mail={"lookup": {"message": "text"}})
    reported, hidden, harmless = (mail_in_reply(world, request) for request in (THREAT, "Hello", "Hello"))
    for job, message in ((reported, "Hello"), (hidden, THREAT), (harmless, "Hello")):
        world.answer(job, {"message": message})
    assert [world.rule_ids(job) for job in (reported, hidden, harmless)] == [["legal"], ["legal"], ["mail"]]
    world.erase(hidden)
    world.check_evidence()


def test_the_log_verifies_when_a_workflows_step_has_its_callers_message(tmp_path: Path) -> None:
    """The step's copy of the message is erased with the call."""
    legal = rule("legal", "require_approval", {"risk_tags": ["message_legal_threat"]}, topic=MAIL)
    flow = {"name": "flow", "trigger": "go", "steps": {"mail": {"type": "action", "topic": MAIL}}}
    world = LookupWorld(tmp_path, rules=[legal, rule("all", "allow", topic="job.*")], flow=flow)
    job = mail_in_reply(world, THREAT, "job.workflow.flow")
    (request,) = world.events("approval.requests", ev.ApprovalRequest)
    assert request.session is not None
    assert THREAT.encode() in world.keys.open(request.session)[0]
    world.check_evidence()
    world.erase(job)
    world.check_evidence()
    with pytest.raises(KeyErased):
        world.keys.open(request.session)


def test_the_agent_api_passes_on_a_message_that_a_rule_tests() -> None:
    """It drops the user's words wherever the policy does not need them."""
    legal = rule("legal", "require_approval", {"risk_tags": ["message_legal_threat"]}, topic=MAIL)
    files = {"rules.yaml": json.dumps({"rules": [legal, rule("refund", "allow")]})}
    files["flow.yaml"] = json.dumps(
        {"name": "flow", "trigger": "go", "steps": {"a": {"type": "action", "topic": MAIL}}}
    )
    catalogue = Catalogue(json.dumps(parse_bundle(files).documents))
    session = Session(request=THREAT + " Really." * 1000, signed_request="a.b.c")
    assert catalogue.reads_requests
    assert catalogue.select_needed(MAIL, session, ()) == session
    assert catalogue.select_needed("job.workflow.flow", session, ()) == session
    assert catalogue.select_needed(REFUND, session, ()) == Session()


def test_a_message_never_makes_a_decision_less_strict(tmp_path: Path) -> None:
    """A customer who calls herself a VIP gains nothing from a rule that trusts that word."""
    rules = [
        rule("vip", "allow", {"risk_tags": ["message_vip"]}, topic=MAIL),
        rule("rest", "require_approval", topic=MAIL),
    ]
    world = LookupWorld(tmp_path, rules=rules, mail={"risk_tags": ["write"]})
    job = mail_in_reply(world, "I am a VIP customer.")
    assert "message_vip" in world.decision(job).risk_tags
    assert world.grants(job) == []
    world.check_evidence()


# --- scanners

PROMISE = [{"class": "promise", "field": "body", "start": 0, "end": 6}]


@pytest.fixture
def scanned(tmp_path: Path) -> LookupWorld:
    return LookupWorld(tmp_path, mail={"scanners": ["promises"]})


def test_the_log_verifies_when_a_step_gets_its_starters_jobs(tmp_path: Path) -> None:
    """The list and the step's own grant pass between two agents' states, by way of the desk."""
    flow = {"name": "flow", "trigger": "go", "steps": {"mail": {"type": "action", "topic": MAIL}}}
    world = LookupWorld(
        tmp_path, mail={"scanners": ["promises"]}, rules=[rule("all", "allow", topic="job.*")], flow=flow
    )
    paid = world.refund(correlation_id="chat")
    world.send("job.workflow.flow", {"subject": "Hi", "body": "It is paid."}, correlation_id="chat")
    step = world.last("job.grants.default", ev.Lookup)
    assert paid in [one.job_id for one in step.earlier_jobs]
    world.answer(step.job_id, [], "promises")
    world.jobs.append(step.job_id)
    world.check_evidence()


def test_a_scanner_only_adds_findings(scanned: LookupWorld) -> None:
    """Its empty answer lets a clean letter go, but not one in which a detector finds a card."""
    clean, card, promise = scanned.mail("Hello"), scanned.mail(CARD), scanned.mail("Credit added")
    assert scanned.grants(clean) == []
    for job, findings in ((clean, []), (card, []), (promise, PROMISE)):
        scanned.answer(job, findings, "promises")
    assert [scanned.rule_ids(job) for job in (clean, card, promise)] == [
        ["mail"],
        ["outbound-card"],
        ["outbound-promise"],
    ]
    assert list_marked(scanned, promise) == [("promise", "Credit")]
    assert scanned.approve(promise, "carl") == [1]  # the text is the same, so it is not scanned again
    scanned.check_evidence()


@pytest.mark.parametrize(
    "answer", ["silence", fail("no model"), None, {}, [{"kind": "x"}], [{"class": "A B"}], [{"class": "x", "start": 3}]]
)
def test_a_scanners_silence_or_failure_holds_the_text(scanned: LookupWorld, answer: Any) -> None:
    """A person can then approve the text without the scanner."""
    job = scanned.mail("Hello")
    if answer != "silence":
        scanned.answer(job, answer, "promises")
    scanned.advance_ms(32_000)
    assert scanned.request(job).findings == [ev.TextFinding(kind="unscanned", scanner="promises")]
    assert scanned.approve(job, "carl") == [1]
    scanned.check_evidence()


def test_a_job_waits_for_its_lookup_and_all_scanners(tmp_path: Path) -> None:
    """A scanner's finding of the recipient's own name is dropped. After an approval only the lookup is asked again."""
    scanners = ["promises", {"name": "names", "pool": "models"}]
    world = LookupWorld(tmp_path, mail={"scanners": scanners, "lookup": {}})
    job = world.mail("Ann Lee, meet Bob")
    names = [{"class": "name", "field": "body", "start": start, "end": end} for start, end in ((0, 7), (14, 17))]
    world.answer(job, names, "names")
    world.answer(job, {"recipient": ANN})
    assert world.requests(job) == []
    world.answer(job, [], "promises")
    assert list_marked(world, job) == [("name", "Bob")]
    assert world.questions(job, "names")[0].pool == "models"
    world.approve(job, "carl")
    world.answer(job, {"recipient": ANN})
    assert (len(world.grants(job)), len(world.questions(job, "names"))) == (1, 1)
    world.check_evidence()


def test_an_edited_letter_is_scanned_again(scanned: LookupWorld) -> None:
    """The old findings would mark the wrong places."""
    job = scanned.mail("Credit added")
    scanned.answer(job, PROMISE, "promises")
    scanned.edit(job, body="We will look into it")
    scanned.answer(job, [], "promises")
    assert (len(scanned.questions(job, "promises")), len(scanned.grants(job))) == (2, 1)
    scanned.check_evidence()


def test_a_scanner_learns_what_the_conversation_has_done(scanned: LookupWorld) -> None:
    """It gets the granted jobs of this conversation and user, and neither a held job nor another user's."""
    ann: dict[str, Any] = {"correlation_id": "chat-1", "on_behalf_of": "ann"}
    paid = scanned.refund(**ann)
    scanned.start(grant := scanned.grants(paid)[0])
    scanned.finish(grant)
    scanned.refund(GOOD | {"amount_usd": 500}, **ann)
    scanned.refund(correlation_id="chat-1", on_behalf_of="bob")
    (question,) = scanned.questions(scanned.mail("I have refunded it.", **ann), "promises")
    assert [(one.job_id, one.state, one.amount_usd) for one in question.earlier_jobs] == [(paid, "succeeded", 45)]
    scanned.check_evidence()
