"""Titles: from the template through the gate and the key service to the requests that people see."""

from __future__ import annotations

import asyncio
import json
import sys
import unicodedata
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.clients.desk.fold import DeskFold
from sluicegate.clients.desk.titles import DeskTitles
from sluicegate.clients.jobs.outcomes import Handle, JobFold
from sluicegate.demo import playground
from sluicegate.policies.authoring.explain import explain
from sluicegate.policies.changes.actions import diff_actions
from sluicegate.policies.documents.models import ActionsDocument
from sluicegate.policies.parsing.titles import TitleTemplate
from sluicegate.policies.rules.actions import Actions
from sluicegate.policies.rules.intents import IntentDocument
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from sluicegate.processors.keys.service import KeyResponder, KeyService
from sluicegate.processors.notify.notifications import NotificationBuilder
from sluicegate.processors.notify.titles import TitleResolver
from sluicegate.schemas.errors import SealingError, Unavailable
from sluicegate.schemas.events import (
    READING_EVENTS,
    ApprovalRequest,
    Cause,
    Decision,
    Event,
    RequestOpened,
    RequestTitled,
    SecondReviewDrawn,
)
from sluicegate.schemas.key_ids import job_key
from sluicegate.schemas.sealing import open_with
from sluicegate.schemas.titles import UNCONFIRMED_SEC_MAX, Title, TitlePart, seal_title
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys.client import KeyClient
from sluicegate.streams.keys.identity import HmacKey
from sluicegate.streams.keys.request import Erasure, KeyRefused, KeyResponse, TitleKeys
from sluicegate.streams.keys.titles import ServiceTitles
from sluicegate.text.safe_text import BLANK
from tests.support.policies.audits import run
from tests.support.worlds.audit_world import audit_world, use_break_glass
from tests.support.worlds.erasure_world import (
    ErasureWorld,
    finish,
    make_erasure_world,
    make_quarantined_job,
    pay,
    verify_with_changed_event,
)
from tests.support.worlds.key_access import KeyAccess
from tests.support.worlds.key_log import make_key_manager
from tests.support.worlds.world import CODEC, TENANT, policy_files

ASKED, EDITED = "Pay “100” to “c-1”", "Pay “40” to “c-1”"


def line_of(title: Title | None) -> str | None:
    return None if title is None else title.line


@pytest.mark.parametrize(
    ("payload", "line"),
    [
        ({"a": "web", "b": [1, 2], "env": "prod"}, "Send “web” to “2” (“prod”)"),
        ({"a": "prod", "env": "prod"}, "Send “prod” to ?"),
        ({"a": {"x": 1}, "b": []}, "Send […] to “0”"),
        ({"a": True}, "Send “true” to ?"),
        ({"a": "{b.#} %s\r\nnow"}, "Send “{b.#} %s now” to ?"),
        ({"a": "x” to “y\" '' z"}, "Send “x' to 'y' ' z” to ?"),
        ({"a": "sta\u200bging"}, "Send “sta\ufffdging” to ?"),
        ({"a": "x" * 9_000 + "@evil.example"}, f"Send “{'x' * 39}…xxxxxxx@evil.example” to ?"),
        ({"a": None}, None),
        ("text", None),
    ],
)
def test_a_value_is_a_short_quotation(payload: Any, line: str | None) -> None:
    """Whatever a payload holds, it cannot end its quotation or start a line. Without values there is no title."""
    assert line_of(TitleTemplate("Send {a} to {b.#}", ["env"]).render(payload)) == line


def test_no_hidden_character_gets_into_a_title() -> None:
    """Our own list covers all that this Python knows as control or format characters."""
    template = TitleTemplate("-{a}")
    for sign in map(chr, range(sys.maxunicode + 1)):
        if unicodedata.category(sign) in ("Cc", "Cf", "Zl", "Zp") or BLANK.match(sign):
            assert line_of(template.render({"a": sign})) in ("-“\ufffd”", "-“ ”"), hex(ord(sign))


def test_a_title_changes_no_decision() -> None:
    """An entry that only gives a title leaves its topic in the shared count, and is no change that allows more."""
    shared, titled = {"topics": ["job.*"]}, {"topics": ["job.a"], "title": "Do {it}"}
    actions = Actions(ActionsDocument.model_validate({"actions": [titled, shared]}))
    assert actions.for_topic("job.a").window_groups == actions.for_topic("job.b").window_groups

    def wider(old: list[Any], new: list[Any]) -> list[bool]:
        return [change.wider for change in diff_actions(0, {"actions": old}, {"actions": new}, [])]

    assert wider([shared], [titled, shared]) == wider([titled], [{**titled, "title": "Do"}]) == [False]
    assert any(wider([titled], [{**titled, "risk_tags": ["x"]}]))


def test_every_job_of_play_has_a_whole_title() -> None:
    """The shipped titles fit the shipped payloads, and `policy explain` shows them."""
    bundle = parse_bundle(read_folder(get_built_in_folder()))
    policy = compile_bundle(bundle)
    for job in (*playground.WAITING_JOBS, *playground.ROUTINE_JOBS):
        intent = IntentDocument(job_id="j", agent_id=job.agent, topic=job.topic, payload=job.payload)
        assert "?" not in (explain(bundle, policy, intent, {}).title or "?"), job.topic


class TitleWorld:
    """The steps, a real key service, and what the web UI keeps of the desk."""

    def __init__(self, folder: Path) -> None:
        self.world: ErasureWorld = make_erasure_world(folder, title="Pay {amount} to {to}")
        self.ledger = make_key_manager(self.world.store, [])
        answers = KeyResponder(
            self.ledger,
            TENANT,
            lambda by: HmacKey(by, bytes(32)),
            lambda *_: False,
            lambda _: (),
            check_grounds=KeyAccess(self.world).check,
        )
        self.service = KeyService(answers, folder)
        self.away, self.now_sec = False, 0.0
        self.reader = ServiceTitles(self.client)
        self.titles = DeskTitles(self.reader, lambda: None, lambda: self.now_sec)
        self.fold = DeskFold(self.titles.add)

    def client(self, by: str = "web/web") -> KeyClient:
        signer = HmacKey(by, bytes(32))
        return KeyClient(lambda: "http://127.0.0.1:1" if self.away else self.service.endpoint, signer, TENANT)

    def read(self) -> None:
        for record in self.world.records():
            if record.topic in ("approval.requests", "approval.events"):
                self.fold.apply(CODEC.decode(record.value))

    def shown(self, job_id: str = "j1", request_id: str = "", reader: str | None = None) -> str | None:
        self.titles.update()
        request = self.fold.find(request_id or self.world.request(job_id).request_id, reader=reader)
        assert request is not None
        return line_of(request.title)

    def of_jobs(self) -> list[str | None]:
        events = self.world.events("job.decisions", Event)
        sealed = [event.title for event in events if isinstance(event, READING_EVENTS) and event.title]
        return list(map(line_of, self.reader.open(sealed)))

    def headings(self) -> list[str]:
        builder, cause = NotificationBuilder(), Cause(topic="approval.events", partition=0, offset=0)
        titles = TitleResolver(builder, self.reader)
        events = [CODEC.decode(record.value) for record in self.world.records() if record.topic == cause.topic]
        return [
            asyncio.run(titles.add_title(news)).heading for event in events if (news := builder.build(event, cause))
        ]

    def edit(self) -> None:
        key_id = self.world.request("j1").payload.key_id
        edits = self.world.keys.seal(json.dumps({"amount": 40}).encode(), bytes(16), key_id)
        self.world.decide("j1", "approve", edits=edits, edited=["amount"])


@pytest.fixture
def title_world(tmp_path: Path) -> Iterator[TitleWorld]:
    title_world = TitleWorld(tmp_path)
    title_world.service.start()
    yield title_world
    title_world.service.stop()
    title_world.world.store.close()


def test_every_job_has_a_title_that_the_log_does_not_show(title_world: TitleWorld) -> None:
    """Also one that is denied or paused, so that no request is about it."""
    pay(title_world.world, "denied", amount=999, to="Mrs Secret")
    title_world.world.command("pause", "agent:deployer")
    pay(title_world.world, "paused")
    assert title_world.of_jobs() == ["Pay “999” to “Mrs Secret”", ASKED]
    assert not any(b"Mrs Secret" in record.value for record in title_world.world.records())


def test_without_a_template_nothing_is_written(tmp_path: Path) -> None:
    """No event has a title then."""
    world = make_erasure_world(tmp_path)
    make_quarantined_job(world)
    assert not any(getattr(CODEC.decode(record.value), "title", None) for record in world.records())


def test_a_held_output_has_the_title_of_its_job(title_world: TitleWorld) -> None:
    """Output review never sees the payload, so it asks the gate."""
    make_quarantined_job(title_world.world)
    title_world.read()
    assert (title_world.world.request("j1").kind, title_world.shown()) == ("output", ASKED)
    assert title_world.world.verify().faults == []


def test_after_an_edit_the_title_says_what_was_approved(title_world: TitleWorld) -> None:
    """But not to a second reviewer, who must not learn what the first one did."""
    pay(title_world.world)
    title_world.edit()
    title_world.read()
    assert (title_world.of_jobs(), title_world.shown()) == ([ASKED, EDITED], EDITED)
    last = title_world.world.last("approval.events", RequestTitled)
    fields: dict[str, Any] = {name: getattr(last, name, None) for name in SecondReviewDrawn.__struct_fields__}
    title_world.fold.apply(SecondReviewDrawn(**fields | {"drawn": True, "second_request_id": "second"}))
    assert title_world.shown(reader="mei") == title_world.shown(request_id="second", reader="mei") == ASKED


def test_verify_recomputes_titles_and_survives_their_erasure(title_world: TitleWorld) -> None:
    """A title that was swapped is a fault. An erased one is taken as recorded."""
    world = title_world.world
    pay(world)
    title_world.edit()
    finish(world, {})
    first = world.events("job.decisions", Decision)[0].title
    swapped = verify_with_changed_event(
        world,
        Decision,
        lambda event: msgspec.structs.replace(event, reading=msgspec.structs.replace(event.reading, title=first)),
    )
    assert [fault.kind for fault in swapped.faults] == ["differs"]
    world.erase("j1")
    assert world.verify().faults == []


def test_an_erased_title_disappears_from_a_running_web_ui(title_world: TitleWorld) -> None:
    """The other titles stay."""
    pay(title_world.world)
    pay(title_world.world, "j2")
    title_world.read()
    assert title_world.shown() == ASKED
    title_world.ledger.erase(Erasure("", "j1", [], "asked to"), "operator/olga")
    assert (title_world.shown(), title_world.shown("j2")) == (None, ASKED)


def test_titles_come_and_go_with_the_key_service(title_world: TitleWorld) -> None:
    """A web UI that is cut off would miss an erasure, so it keeps its titles for a minute only."""
    pay(title_world.world)
    title_world.read()
    seen = []
    for away, now_sec in ((True, 0), (False, 0), (True, 1), (True, UNCONFIRMED_SEC_MAX + 1), (False, 99)):
        title_world.away, title_world.now_sec = away, now_sec
        seen.append(title_world.shown())
    assert seen == [None, ASKED, ASKED, None, ASKED]


def test_who_reads_titles_reads_no_payload(title_world: TitleWorld) -> None:
    """The web UI, notify and reviewers get the key of a title, and not that of its job. Others get neither here."""
    pay(title_world.world)
    payload = title_world.world.request("j1").payload
    named: dict[str, Any] = {"key_ids": [payload.key_id], "grounds": [title_world.world.request("j1").request_id]}
    for by in ("web/web", "notify/notify", "person/ken"):
        key = title_world.client(by).request(TitleKeys, verb="titles", **named).keys[payload.key_id]
        with pytest.raises(SealingError):
            open_with(key, payload)
        with pytest.raises(KeyRefused):
            title_world.client(by).request(KeyResponse, key_id=payload.key_id)
    with pytest.raises(Unavailable, match="may not ask"):
        ServiceTitles(lambda: title_world.client("agent/other")).generation()
    with pytest.raises(Unavailable, match="may not ask"):
        ServiceTitles(lambda: title_world.client("operator/olga")).generation()


def test_a_reviewer_gets_only_the_titles_of_their_requests(title_world: TitleWorld) -> None:
    """Rosa owns the agent. A request that Ken may read does not open the title of another job."""
    world = title_world.world
    pay(world)
    pay(world, "denied", amount=999)
    sealed = [event.title for event in world.events("job.decisions", Decision) if event.title]

    def read(by: str, ground: str) -> list[str | None]:
        return list(map(line_of, ServiceTitles(lambda: title_world.client(by)).open(sealed, [ground, ground])))

    assert read("person/ken", world.request("j1").request_id) == [ASKED, None]
    assert read("person/rosa", world.request("j1").request_id) == read("person/ken", "") == [None, None]


@pytest.mark.parametrize(
    ("queues", "asks_queue", "line"),
    [(["hr"], True, ASKED), (["it"], True, None), ([], True, None), (["hr"], False, None)],
)
def test_a_channel_gets_only_the_titles_of_the_queues_that_it_names(
    title_world: TitleWorld, queues: list[str], asks_queue: bool, line: str | None
) -> None:
    """It gets none if the people of that queue may not decide the request."""
    pay(title_world.world)
    opened, builder = title_world.world.last("approval.events", RequestOpened), NotificationBuilder()
    opened = msgspec.structs.replace(opened, queue="hr", has_known_queue=True, asks_queue=asks_queue)
    notification = builder.build(opened, opened.cause)
    assert notification is not None
    assert asyncio.run(TitleResolver(builder, title_world.reader).add_title(notification, queues)).job_title == line


def test_a_reviewers_titles_follow_the_policy(title_world: TitleWorld) -> None:
    """A client that keeps running drops a title when its person leaves the queue, and gets it back when they return."""
    title_world.titles = DeskTitles(ServiceTitles(lambda: title_world.client("person/ken")), lambda: None)
    title_world.fold = DeskFold(title_world.titles.add)
    pay(title_world.world)
    title_world.read()
    seen = [title_world.shown()]
    for member in ("mia", "ken"):
        files = policy_files()
        files["reviewers.yaml"] += f"queues: {{ default: {{ members: [{member}] }} }}\n"
        title_world.world.activate(files)
        seen.append(title_world.shown())
    assert seen == [ASKED, None, ASKED]


def test_many_titles_are_opened_at_once(title_world: TitleWorld) -> None:
    """They need more than one key request. Invalid envelopes do not affect the others."""
    titles = [Title((TitlePart(str(number)),)) for number in range(600)]
    key_ids = [job_key(TENANT, "deployer", now_ms(), title.text).text for title in titles]
    title_world.ledger.get_seed(job_key(TENANT, "deployer", now_ms(), ""), create=True)
    sealed = [seal_title(title, title_world.world.keys, key_id) for title, key_id in zip(titles, key_ids, strict=True)]
    names = ("", "x", "x" * 20_000, key_ids[1], key_ids[0].replace("deployer", "nobody"))
    wrong = [msgspec.structs.replace(sealed[0], key_id=name) for name in names]
    assert title_world.reader.open([*wrong, *sealed]) == [*[None] * len(wrong), *titles]


def test_a_message_has_the_title_while_it_is_true(title_world: TitleWorld) -> None:
    """After an edit, and without the key service, it names the topic."""
    pay(title_world.world)
    title_world.edit()
    assert title_world.headings() == [f"Approval needed: {ASKED}", "Approved: job.pay.out"]
    title_world.away = True
    assert title_world.headings()[0] == "Approval needed: job.pay.out"


def test_audits_emergencies_and_lost_attempts_have_titles() -> None:
    """Each kind of request that the gate opens about a job."""
    world = audit_world(**{"actions.yaml": 'actions: [{ topics: ["*"], title: Work, facts: { amount_usd: amount } }]'})
    run(world, "audited", "job.pay.bill", payload=b'{"amount":6000}')
    world.submit("lost", "job.x")
    world.start(world.grants("lost")[0])
    world.advance(31)
    world.advance(600)
    use_break_glass(world)
    titled = {event.request_id for event in world.events("approval.events", RequestOpened) if event.title}
    kinds = {event.kind for event in world.events("approval.requests", ApprovalRequest) if event.request_id in titled}
    assert kinds >= {"audit", "lost_attempt", "break_glass"}


def test_an_edit_under_a_policy_without_titles_removes_the_title(title_world: TitleWorld) -> None:
    """The old one would name an amount that nobody approved."""
    pay(title_world.world)
    title_world.world.activate(policy_files())
    title_world.edit()
    assert title_world.world.last("job.decisions", Decision).title is None


def test_an_id_that_is_used_again_does_not_keep_its_title(title_world: TitleWorld) -> None:
    """Not in `job status`."""
    world, fold = title_world.world, JobFold(Handle.of_job("deployer", "j1"))
    pay(world, amount=999)
    world.advance(31 * 86_400)
    world.submit("j1", "job.crm.read")
    for record in world.records():
        if record.topic == "job.decisions":
            fold.apply(CODEC.decode(record.value))
    assert fold.title is None
