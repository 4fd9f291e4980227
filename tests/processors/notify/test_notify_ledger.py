"""The fold of notices: what is over, what is tried again, and what a crash left open."""

from __future__ import annotations

from typing import Any

from sluicegate.processors.notify.delivery_state import BEGIN, CHANNEL, DeliveryState, derive_notice_id
from sluicegate.schemas.events import Cause, Notice


def at(offset: int, partition: int = 0) -> Cause:
    return Cause(topic="approval.events", partition=partition, offset=offset)


def notice(offset: int, word: Any, attempt: int = 1, subject: str = "opened", about: str = "", **more: Any) -> Notice:
    cause = at(offset)
    values = {"notice_id": derive_notice_id("ops", cause, about), "channel": "ops", "subject": subject, "cause": cause}
    return Notice(**{**values, "word": word, "attempt": attempt, "request_id": "r1", **more})


def ledger(*notices: Notice) -> DeliveryState:
    found = DeliveryState(3)
    for each in notices:
        found.fold(each)
    return found


def attempts(found: DeliveryState, offset: int, about: str = "") -> int | None:
    return found.count_attempts("ops", at(offset), derive_notice_id("ops", at(offset), about))


def test_what_is_over_is_not_told_again() -> None:
    """Sent, unknown, refused too often, and all that lies before: none is tried; what lies behind is new."""
    for last in (notice(5, "sent"), notice(5, "unknown"), notice(5, "refused", 3)):
        found = ledger(notice(5, "intended", last.attempt), last)
        assert (attempts(found, 4), attempts(found, 5), attempts(found, 6)) == (None, None, 0)


def test_what_was_refused_is_tried_from_where_it_was() -> None:
    """A crash between two attempts does not begin the count anew."""
    assert attempts(ledger(notice(5, "intended"), notice(5, "refused")), 5) == 1


def test_an_intention_without_an_outcome_is_interrupted() -> None:
    """It is named once, and is over when its outcome is written."""
    found = ledger(notice(5, "intended"))
    assert [each.notice_id for each in found.list_interrupted()] == [derive_notice_id("ops", at(5))]
    found.fold(notice(5, "unknown"))
    assert found.list_interrupted() == []
    assert attempts(found, 5) is None


def test_a_new_channel_is_not_told_of_the_past() -> None:
    """It begins at a place of each partition; another channel has its own."""
    found = ledger(notice(9, "sent", 0, BEGIN))
    assert (attempts(found, 8), attempts(found, 9)) == (None, 0)
    assert [found.get_next_offset(*place) for place in (("ops", 0), ("ops", 1), ("leads", 0))] == [9, None, None]


def test_the_place_written_down_again_stands_for_all_before_it() -> None:
    """Whoever reads only that notice tells nothing twice, and tries again what was under way."""
    assert ledger(notice(5, "sent")).get_next_offset("ops", 0) == 6
    assert ledger(notice(5, "refused", 3)).get_next_offset("ops", 0) == 6
    assert ledger(notice(5, "refused", 1)).get_next_offset("ops", 0) == 5
    found = ledger(notice(3, "sent", 0, BEGIN), notice(6, "sent", 0, BEGIN))
    assert (attempts(found, 5), attempts(found, 6)) == (None, 0)


def test_a_message_is_changed_once_when_its_request_ends() -> None:
    """Each message of a request is kept until its change is over, so a crash between two changes leaves the second."""
    found = ledger(notice(1, "sent", ref="C/1"), notice(2, "sent", subject="escalated", ref="C/2"))
    assert found.get_message_refs("ops", "r1") == ("C/1", "C/2")
    found.fold(notice(3, "intended", subject="resolved", about="C/1", ref="C/1"))
    assert found.get_message_refs("ops", "r1") == ("C/1", "C/2")
    found.fold(notice(3, "refused", subject="resolved", about="C/1", ref="C/1"))
    assert found.get_message_refs("ops", "r1") == ("C/1", "C/2")
    found.fold(notice(3, "sent", 2, subject="resolved", about="C/1", ref="C/1"))
    assert found.get_message_refs("ops", "r1") == ("C/2",)
    assert (attempts(found, 3, "C/1"), attempts(found, 3, "C/2")) == (None, 0)
    found.fold(notice(3, "unknown", subject="resolved", about="C/2", ref="C/2"))
    assert found.get_message_refs("ops", "r1") == ()


def test_a_word_about_the_channel_moves_nothing() -> None:
    """An alarm stands under the place of what failed, which may lie behind what is told next."""
    found = ledger(notice(5, "sent"), notice(9, "refused", 3, CHANNEL))
    assert attempts(found, 6) == 0
    assert found.list_interrupted() == []
