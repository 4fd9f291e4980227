"""What a client knows of a desk, from events as the desk writes them."""

from __future__ import annotations

import json
from typing import Any, cast

import msgspec
import pytest

from sluicegate.clients.desk.fold import DeskFold
from sluicegate.clients.desk.request import Claim, Request, add_decrypted_texts
from sluicegate.clients.reviewer import Reviewer
from sluicegate.policies.people import terms as desk_terms
from sluicegate.schemas.events import (
    Alarmed,
    DutyChanged,
    Handled,
    Handling,
    Noted,
    Question,
    RequestAnswered,
    RequestEscalated,
    SecondReviewDrawn,
    Verdict,
    VerdictAccepted,
)
from sluicegate.schemas.ids import derive_id
from sluicegate.schemas.payload import wrap_unencrypted
from sluicegate.schemas.sealing import NoKeyring
from sluicegate.streams.settings import Settings
from sluicegate.streams.views import requests as requests_view
from sluicegate.streams.views import reviewers as reviewer_record
from tests.support.worlds.clients_events import approval_request, journal, make_cause, refused, request_opened, resolved
from tests.support.worlds.world import CODEC, PEOPLE, World, policy_files

HOUR_MS = 3_600_000


def at(at_ms: int, offset: int = 0) -> dict[str, Any]:
    return {**journal(make_cause("approval.verdicts", offset)), "at_ms": at_ms}


def handled(word: Any, by: str, at_ms: int = 1_000, **overrides: Any) -> Handled:
    values: dict[str, Any] = {
        "request_id": "r1",
        "job_id": "j1",
        "handling_id": f"h{at_ms}",
        "queue": "ops",
        **overrides,
    }
    return Handled(**at(at_ms, values.pop("offset", at_ms)), action=word, by=f"person/{by}", **values)


def verdict_accepted_by(
    person: str, verdict: Any = "approve", at_ms: int = 2_000, request_id: str = "r1", **overrides: Any
) -> Any:
    values = {"request_id": request_id, "job_id": "j1", "verdict_id": f"v{at_ms}", **overrides}
    return VerdictAccepted(**at(at_ms, at_ms), approver_id=person, verdict=verdict, **values)


def second(before_grant: bool, **overrides: Any) -> SecondReviewDrawn:
    values: dict[str, Any] = {"request_id": "r1", "job_id": "j1", "agent_id": "a", "epoch": 1, **overrides}
    return SecondReviewDrawn(**at(2_000, 2_000), probability="1", drawn=True, before_grant=before_grant, **values)


def desk(*events: Any) -> DeskFold:
    """A desk with one open request, and what happened then."""
    fold = DeskFold()
    for event in (approval_request(), request_opened(expires_at_ms=HOUR_MS), *events):
        fold.apply(event)
    return fold


def get_request(fold: DeskFold, now_ms: int = 0, reader: str | None = None, request_id: str = "r1") -> Request:
    request = fold.find(request_id, now_ms=now_ms, reader=reader)
    assert request is not None
    return request


def test_a_dropped_approval_is_no_longer_listed() -> None:
    """Its reviewer was told "you have decided", so a request that needed them waited until it expired."""
    fold = desk(verdict_accepted_by("rosa"), verdict_accepted_by("ken", at_ms=3_000, dropped_approvers=["rosa"]))
    assert [vote.person for vote in get_request(fold).votes] == ["ken"]


def test_claim_expires_by_the_readers_clock() -> None:
    """No event marks the end of a lease. A later reader sees the request as unclaimed."""
    fold = desk(handled("claim", "rosa", until_ms=5_000))
    assert get_request(fold, 4_999).claims == (Claim("rosa", 5_000),)
    assert get_request(fold, 5_000).claims == ()


def test_renewed_claim_is_one_history_entry() -> None:
    """The web UI renews a claim every few minutes. The history shows only the first claim."""
    fold = desk(handled("claim", "rosa", 1_000, until_ms=5_000), handled("claim", "rosa", 4_000, until_ms=9_000))
    assert get_request(fold, 6_000).held_by("rosa")
    assert [moment.what for moment in get_request(fold).history] == ["opened", "claim"]


def test_hand_over_moves_the_claim_with_its_note() -> None:
    """Whoever gets a request reads what is known so far, and a lead may hand over what somebody else holds."""
    fold = desk(
        handled("claim", "rosa", until_ms=5_000),
        handled("hand_over", "rosa", 1_100, to="ken", note="the limit is odd", until_ms=6_000),
    )
    assert get_request(fold).claims == (Claim("ken", 6_000),)
    assert get_request(fold).history[-1].note == "the limit is odd"
    fold.apply(handled("hand_over", "lea", 1_200, to="mia", until_ms=7_000))
    assert get_request(fold).claims == (Claim("mia", 7_000),)


def test_snooze_gives_the_claim_back() -> None:
    """A reviewer who snoozes a request loses the claim, and is not offered it until the snooze ends."""
    fold = desk(handled("claim", "rosa", until_ms=5_000), handled("snooze", "rosa", 1_100, until_ms=9_000))
    assert (get_request(fold).claims, get_request(fold).snoozed) == ((), (Claim("rosa", 9_000),))


def test_deadlines_follow_extension_and_escalation() -> None:
    """The deadline comes from the desk's latest event, and the queues are listed in escalation order."""
    fold = desk(handled("extend", "rosa", until_ms=2 * HOUR_MS))
    assert get_request(fold).expires_at_ms == 2 * HOUR_MS
    up = RequestEscalated(
        **at(3_000),
        request_id="r1",
        kind="intent",
        job_id="j1",
        agent_id="a",
        queue_before="ops",
        queue="leads",
        number=1,
        expires_at_ms=3 * HOUR_MS,
        escalates_at_ms=5_000,
    )
    fold.apply(up)
    request = get_request(fold)
    assert (request.queue, request.queues, request.escalations) == ("leads", ("ops", "leads"), 1)
    assert (request.expires_at_ms, request.escalates_at_ms) == (3 * HOUR_MS, 5_000)
    assert [request.request_id for request in fold.open(queue="leads")] == ["r1"]


def test_question_and_answer_are_shown_together() -> None:
    """What the agent said stays sealed until a reader opens it."""
    answer = RequestAnswered(
        request_id="r1",
        desk="desk",
        origin="gate",
        question_id=derive_id("question", "r1", 1),
        job_id="j1",
        agent_id="a",
        answer=wrap_unencrypted(b'{"why":"a typo"}', b"s" * 16),
    )
    fold = desk()
    fold.apply(answer, 4_000)  # is on another topic than the question, and may be read first
    fold.apply(handled("ask", "rosa", note="why so much?"))
    texts, request = fold.texts("r1"), get_request(fold)
    assert texts is not None
    assert [(inquiry.text, inquiry.answered, inquiry.answer) for inquiry in request.inquiries] == [
        ("why so much?", True, None)
    ]
    assert "a typo" in (add_decrypted_texts(request, texts, NoKeyring()).inquiries[0].answer or "")
    assert (request.history[-1].what, request.history[-1].at_ms) == ("answered", 4_000)


def test_second_review_before_the_grant_is_blind() -> None:
    """The second reviewer sees nothing of the first verdict. The first reviewer does."""
    first = (
        handled("claim", "rosa", until_ms=9_000),
        verdict_accepted_by("rosa", reason="looks right", still_needed=["x/y"]),
    )
    fold = desk(*first, second(before_grant=True))
    blind, known = get_request(fold, reader="ken"), get_request(fold, reader="rosa")
    assert (blind.blind, blind.votes, blind.still_needed) == (True, (), ())
    assert [moment.what for moment in blind.history] == ["opened"]
    assert [vote.person for vote in known.votes] == ["rosa"]
    fold.apply(resolved())
    assert [vote.person for vote in get_request(fold, reader="ken").votes] == ["rosa"]


def test_second_review_afterwards_is_a_request_of_its_own() -> None:
    """The desk asks for no new request: the first one is shown again under another id, without its verdicts."""
    fold = desk(verdict_accepted_by("rosa"), second(before_grant=False, second_request_id="r2"), resolved())
    fold.apply(request_opened("r2", "leads", expires_at_ms=HOUR_MS))
    assert [request.request_id for request in fold.open()] == ["r2"]
    again, texts = get_request(fold, request_id="r2", reader="ken"), fold.texts("r2")
    assert texts is not None
    assert (again.kind, again.of_request_id, again.votes, again.queue) == ("second_review", "r1", (), "leads")
    assert (again.excluded, get_request(fold, request_id="r2", reader="rosa").excluded) == ((), ("rosa",))
    assert texts.key_request_id == "r1"
    assert (get_request(fold, reader="ken").by, get_request(fold, reader="rosa").by) == (None, "rosa")


def test_person_whose_deputy_decided_is_not_offered_the_second_review() -> None:
    """As at the desk, a person and their deputy never count as two reviewers."""
    drawn = second(before_grant=False, second_request_id="r2")
    fold = desk(verdict_accepted_by("rosa", acting_for="mia"), drawn, resolved(), request_opened("r2"))
    assert get_request(fold, request_id="r2", reader="mia").excluded == ("mia", "rosa")


def test_second_review_is_shown_whatever_is_read_first() -> None:
    """The request itself may be read after everything that became of it."""
    fold = DeskFold()
    events = (
        request_opened(),
        verdict_accepted_by("rosa"),
        second(before_grant=False, second_request_id="r2"),
        resolved(),
    )
    for event in (*events, request_opened("r2"), approval_request()):
        fold.apply(event)
    assert [(request.request_id, request.of_request_id) for request in fold.open()] == [("r2", "r1")]


def test_every_input_has_its_answer() -> None:
    """The desk's answer to an input is found by that input's partition and offset."""
    rest = DutyChanged(**at(1, 5), duty_id="d", action="rest", person="rosa", by="person/rosa", until_ms=9)
    alarm = Alarmed(**at(1, 6), code="p95_wait", message="too slow")
    noted = Noted(**at(1, 7), kind="release", detail="not held")
    fold = desk(handled("claim", "rosa", offset=4, until_ms=8), rest, alarm, noted)
    fold.apply(refused(cause=make_cause("approval.verdicts", 8), code="at_limit"))
    answers = [fold.answer(0, offset) for offset in range(3, 9)]
    assert answers[0] is None
    assert [answer and (answer.status, answer.code, answer.until_ms) for answer in answers[1:]] == [
        ("accepted", None, 8),
        ("accepted", None, 9),
        ("accepted", None, None),
        ("accepted", "release", None),
        ("refused", "at_limit", None),
    ]


def test_verdict_answers_for_what_came_with_it() -> None:
    """An approval may bring a claim and a rest with it; the answer is about the verdict."""
    fold = desk(handled("claim", "rosa", 2_000, until_ms=8), verdict_accepted_by("rosa", still_needed=["safety/prod"]))
    answer = fold.answer(0, 2_000)
    assert answer is not None
    assert (answer.verdict_id, answer.still_needed) == ("v2000", ("safety/prod",))


def test_memory_is_bounded(monkeypatch: Any) -> None:
    """Ended requests are forgotten by number and by size, also those whose request is read later."""
    fold = DeskFold(closed_cached_max=2)
    for number in range(5):
        fold.apply(request_opened(f"r{number}"))
        fold.apply(resolved(f"r{number}"))
    for number in range(5):
        fold.apply(approval_request(f"r{number}"))
    assert [request.request_id for request in fold.closed()] == ["r4", "r3"]
    assert fold.find("r0") is None
    monkeypatch.setattr(requests_view, "CLOSED_BYTES_MAX", 40)
    fold.apply(request_opened("r9"))
    fold.apply(approval_request("r9"))
    fold.apply(resolved("r9"))
    assert [request.request_id for request in fold.closed()] == ["r9"]


def test_rest_ends_by_the_readers_clock() -> None:
    """The event says until when a reviewer rests, and whether the desk imposed the rest."""
    fold = desk(DutyChanged(**at(1_000), duty_id="", action="rest", person="rosa", by=None, until_ms=5_000))
    assert (fold.record("rosa", 4_000).rests_until_ms, fold.record("rosa", 4_000).sent_by_desk) == (5_000, True)
    assert fold.record("rosa", 5_000).rests_until_ms is None


def test_delegation_is_known_on_both_sides() -> None:
    """The absent person and the deputy each see the other. Delegation ends at its time or by `undelegate`."""
    acts = DutyChanged(**at(1), duty_id="d", action="delegate", person="rosa", by="person/rosa", to="ken", until_ms=9)
    fold = desk(acts)
    assert [acting.person for acting in fold.record("rosa", 8).deputies] == ["ken"]
    assert [acting.absent for acting in fold.record("ken", 8).acts_for] == ["rosa"]
    assert fold.record("ken", 9).acts_for == ()
    fold.apply(msgspec.structs.replace(acts, action="undelegate"))
    assert fold.record("ken", 8).acts_for == ()


def test_record_times_a_verdict_from_when_it_came_into_view() -> None:
    """Screen time counts where it is known, else the time since the claim; a claim that came with it says nothing."""
    fold = desk(
        handled("look", "rosa", 10_000),
        handled("look", "rosa", 12_000, shown_ms=2_000),
        verdict_accepted_by("rosa", at_ms=60_000),
        handled("claim", "ken", 10_000, until_ms=90_000),
        verdict_accepted_by("ken", at_ms=30_000),
        handled("claim", "mia", 40_000, until_ms=90_000),
        verdict_accepted_by("mia", at_ms=40_000),
    )
    actual = {record.person: (record.timed, record.median_ms, record.hurried) for record in fold.records(60_000)}
    assert actual == {"rosa": (1, 2_000, 1), "ken": (1, 20_000, 0), "mia": (0, None, 0)}


def test_approval_streak_ends_after_a_gap() -> None:
    """Denials neither count nor end a streak. A gap of half an hour ends it, as at the desk."""
    assert reviewer_record.STREAK_GAP_MS == desk_terms.REST_GAP_MS
    times = (10_000, 20_000, 30_000, 40_000 + reviewer_record.STREAK_GAP_MS)
    fold = desk(
        *[verdict_accepted_by("rosa", at_ms=at_ms) for at_ms in times[:3]],
        verdict_accepted_by("rosa", "deny", 35_000),
        verdict_accepted_by("rosa", at_ms=times[3]),
    )
    actual = fold.record("rosa", times[3])
    assert (actual.decisions, actual.approvals, actual.longest_run, actual.approvals_in_a_row) == (5, 4, 3, 1)


def test_disagreement_of_a_second_person_is_counted() -> None:
    """Second reviews before and after the grant both count. A denial is a disagreement with the first approval."""
    before = desk(
        verdict_accepted_by("rosa"),
        second(before_grant=True),
        verdict_accepted_by("ken", "deny"),
        resolved(outcome="denied"),
    )
    after = desk(
        verdict_accepted_by("rosa"),
        second(before_grant=False, second_request_id="r2"),
        resolved(),
        request_opened("r2"),
    )
    after.apply(verdict_accepted_by("ken", request_id="r2", at_ms=3_000))
    assert [(fold.record("rosa").second_reviews, fold.record("rosa").disagreements) for fold in (before, after)] == [
        (1, 1),
        (1, 0),
    ]


CONTRACT = {
    "approval_queue_policy": {"escalate_after_sec": 60},
    "fatigue_controls": {"sampled_second_review_rate": 1.0, "cooldown_after_approvals": 1},
}


def send_to_desk(world: World, event: Any, person: str = "ken") -> None:
    """Sign an event as a person, send it to the real desk, and run the steps."""
    world.signed(PEOPLE[person], "approval.verdicts", "desk", event)
    world.run()


def do(word: Any, **overrides: Any) -> Handling:
    return Handling(handling_id=word, request_id="r1", desk="desk", action=word, **overrides)


def verdict(world: World, person: str, word: Any, request_id: str) -> Verdict:
    shown = approval_request()
    return Verdict(
        verdict_id=f"{person}-{request_id}",
        request_id=request_id,
        desk="desk",
        verdict=word,
        approver_id=person,
        policy_snapshot=shown.policy_snapshot,
        job_hash=shown.job_hash,
        decision_ts_ms=world.log.clock_ms,
    )


def fold_of(world: World) -> DeskFold:
    fold = DeskFold()
    for topic in ("approval.events", "approval.requests"):
        for record in world.log.records(topic):
            fold.apply(CODEC.decode(record.value), record.timestamp_ms)
    return fold


@pytest.mark.parametrize("tier", ["high", "low"])
def test_fold_knows_what_the_desk_knows(tier: Any) -> None:
    """Claims, deadlines, questions, votes and second reviews of either kind, as the desk itself writes them."""
    world = World(policy_files(**{"contract.json": json.dumps(CONTRACT)}))
    now_ms = world.log.clock_ms
    asked = msgspec.structs.replace(
        approval_request(), tier=tier, created_at_ms=now_ms, expires_at_ms=now_ms + HOUR_MS, extension_sec=60
    )
    world.write_unsigned("approval.requests", "desk", asked)
    for handling in (do("claim"), do("ask", note="why now?"), do("extend", until_ms=now_ms + HOUR_MS + 9)):
        send_to_desk(world, handling)
    request = get_request(fold_of(world), now_ms)
    assert ([claim.person for claim in request.claims], request.expires_at_ms) == (["ken"], now_ms + HOUR_MS + 9)
    assert request.escalates_at_ms is not None
    assert request.inquiries[0].question_id == world.last("approval.resolutions", Question).question_id
    send_to_desk(world, verdict(world, "ken", "approve", "r1"))
    fold = fold_of(world)
    second_look = fold.open(now_ms=now_ms, reader="mia")[0]
    assert (second_look.of_request_id, second_look.votes) == (None if tier == "high" else "r1", ())
    assert fold.record("ken", now_ms).sent_by_desk
    send_to_desk(world, verdict(world, "mia", "deny", second_look.request_id), "mia")
    fold = fold_of(world)
    assert fold.open() == []
    assert get_request(fold, request_id=second_look.request_id, reader="ken").outcome == "denied"
    assert (fold.record("ken").second_reviews, fold.record("ken").disagreements) == (1, 1)


def test_batch_approval_does_not_set_shown_whole() -> None:
    """A list shows one line per request. An undecryptable request gets `shown_whole=False`, which the desk refuses."""
    verdicts: list[Verdict] = []

    class View:
        """A desk that takes everything, and two requests, one of them sealed."""

        desk = "desk"

        def refresh(self) -> None: ...

        def find(self, request_id: str, *_: Any, **__: Any) -> Request:
            return msgspec.structs.replace(
                get_request(desk()), request_id=request_id, tier="low", whole=request_id == "r1"
            )

        def send(self, signer: Any, event: Verdict, *_: Any) -> None:
            verdicts.append(event)

        def await_answer(self, *_: Any) -> None: ...

    reviewer = Reviewer(Settings(), "rosa", signer=PEOPLE["rosa"], view=cast(Any, View()))
    reviewer.approve_many(["r1", "r2"], "fine", 0)
    assert [(verdict.request_id, verdict.shown_whole) for verdict in verdicts] == [("r1", None), ("r2", False)]
