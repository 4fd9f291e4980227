"""The delivery state built from notices: what is finished, what is retried, and what a crash interrupted."""

from __future__ import annotations

from typing import Any

from sluicegate.processors.notify.delivery_state import BEGIN, CHANNEL, GIVEN_UP, DeliveryState, derive_notice_id
from sluicegate.schemas.events import Cause, Notice


def at(offset: int, partition: int = 0) -> Cause:
    return Cause(topic="approval.events", partition=partition, offset=offset)


def notice(
    offset: int, word: Any, attempt: int = 1, subject: str = "opened", about: str = "", **overrides: Any
) -> Notice:
    cause = at(offset)
    values = {"notice_id": derive_notice_id("ops", cause, about), "channel": "ops", "subject": subject, "cause": cause}
    return Notice(**{**values, "status": word, "attempt": attempt, "request_id": "r1", **overrides})


def fold_notices(*notices: Notice) -> DeliveryState:
    delivery_state = DeliveryState(3)
    for notice in notices:
        delivery_state.fold(notice)
    return delivery_state


def attempts(delivery_state: DeliveryState, offset: int, about: str = "") -> int | None:
    return delivery_state.count_attempts("ops", at(offset), derive_notice_id("ops", at(offset), about))


def test_a_finished_notice_is_not_sent_again() -> None:
    """Nothing up to a notice that was sent, unknown or refused too often is retried. Later offsets are new."""
    for last in (notice(5, "sent"), notice(5, "unknown"), notice(5, "refused", 3)):
        delivery_state = fold_notices(notice(5, "intended", last.attempt), last)
        assert (attempts(delivery_state, 4), attempts(delivery_state, 5), attempts(delivery_state, 6)) == (
            None,
            None,
            0,
        )


def test_the_attempt_count_survives_a_crash() -> None:
    """A crash between two attempts does not reset the count."""
    assert attempts(fold_notices(notice(5, "intended"), notice(5, "refused")), 5) == 1


def test_an_intention_without_an_outcome_is_interrupted() -> None:
    """It is listed as interrupted until its outcome is written."""
    delivery_state = fold_notices(notice(5, "intended"))
    assert [notice.notice_id for notice in delivery_state.list_interrupted()] == [derive_notice_id("ops", at(5))]
    delivery_state.fold(notice(5, "unknown"))
    assert delivery_state.list_interrupted() == []
    assert attempts(delivery_state, 5) is None


def test_a_webhook_stays_open_until_it_is_sent_or_given_up() -> None:
    """Giving up a later message, which a full queue has dropped, does not skip the message that is being tried."""
    delivery_state = DeliveryState(3, frozenset({"ops"}))
    for item in (notice(5, "unknown", 7), notice(6, "refused", 0, GIVEN_UP)):
        delivery_state.fold(item)
        assert (attempts(delivery_state, 5), delivery_state.get_next_offset("ops", 0)) == (7, 5)
    delivery_state.fold(notice(5, "unknown", 7, GIVEN_UP))
    assert (attempts(delivery_state, 5), delivery_state.get_next_offset("ops", 0)) == (None, 6)


def test_a_new_channel_is_not_told_of_the_past() -> None:
    """Each channel has its own start offset per partition."""
    delivery_state = fold_notices(notice(9, "sent", 0, BEGIN))
    assert (attempts(delivery_state, 8), attempts(delivery_state, 9)) == (None, 0)
    assert [delivery_state.get_next_offset(*place) for place in (("ops", 0), ("ops", 1), ("leads", 0))] == [
        9,
        None,
        None,
    ]


def test_the_next_offset_summarizes_all_earlier_notices() -> None:
    """A reader that starts from that offset sends nothing twice and retries what was in progress."""
    assert fold_notices(notice(5, "sent")).get_next_offset("ops", 0) == 6
    assert fold_notices(notice(5, "refused", 3)).get_next_offset("ops", 0) == 6
    assert fold_notices(notice(5, "refused", 1)).get_next_offset("ops", 0) == 5
    delivery_state = fold_notices(notice(3, "sent", 0, BEGIN), notice(6, "sent", 0, BEGIN))
    assert (attempts(delivery_state, 5), attempts(delivery_state, 6)) == (None, 0)


def test_a_message_is_changed_once_when_its_request_ends() -> None:
    """Each message's id is kept until it is updated, so a crash between two updates does not lose the second."""
    delivery_state = fold_notices(notice(1, "sent", ref="C/1"), notice(2, "sent", subject="escalated", ref="C/2"))
    assert delivery_state.get_message_refs("ops", "r1") == ("C/1", "C/2")
    delivery_state.fold(notice(3, "intended", subject="resolved", about="C/1", ref="C/1"))
    assert delivery_state.get_message_refs("ops", "r1") == ("C/1", "C/2")
    delivery_state.fold(notice(3, "refused", subject="resolved", about="C/1", ref="C/1"))
    assert delivery_state.get_message_refs("ops", "r1") == ("C/1", "C/2")
    delivery_state.fold(notice(3, "sent", 2, subject="resolved", about="C/1", ref="C/1"))
    assert delivery_state.get_message_refs("ops", "r1") == ("C/2",)
    assert (attempts(delivery_state, 3, "C/1"), attempts(delivery_state, 3, "C/2")) == (None, 0)
    delivery_state.fold(notice(3, "unknown", subject="resolved", about="C/2", ref="C/2"))
    assert delivery_state.get_message_refs("ops", "r1") == ()


def test_a_channel_alarm_does_not_advance_the_offset() -> None:
    """An alarm carries the offset of the failed notice, which may be later than the next one to send."""
    delivery_state = fold_notices(notice(5, "sent"), notice(9, "refused", 3, CHANNEL))
    assert attempts(delivery_state, 6) == 0
    assert delivery_state.list_interrupted() == []
