from __future__ import annotations

from sluicegate.clients.desk.fold import DeskFold
from sluicegate.clients.desk.request import add_decrypted_texts
from sluicegate.schemas.sealing import NoKeyring
from sluicegate.text.safe_text import escape_text
from tests.support.worlds.clients_events import (
    approval_request,
    make_cause,
    refused,
    request_opened,
    resolved,
    verdict_accepted,
)


def test_request_is_listed_once_the_desk_has_it() -> None:
    """A verdict on a request that the desk has not taken would be refused: it is listed when it is open."""
    fold = DeskFold()
    fold.apply(approval_request())
    assert fold.open() == []
    fold.apply(request_opened())
    assert [request.request_id for request in fold.open()] == ["r1"]


def test_order_of_the_two_topics_does_not_matter() -> None:
    """`RequestOpened` may be read before the request that it refers to."""
    fold = DeskFold()
    fold.apply(request_opened())
    fold.apply(approval_request())
    assert len(fold.open()) == 1


def test_resolved_request_leaves_the_list_and_can_be_shown() -> None:
    """What has ended is no work any more, but says how it ended and by whom."""
    fold = DeskFold()
    for event in (approval_request(), request_opened(), resolved()):
        fold.apply(event)
    request = fold.find("r1")
    assert fold.open() == []
    assert request is not None
    assert (request.outcome, request.by) == ("approved", "rosa")


def test_queue_limits_the_list() -> None:
    """A reviewer sees the queue that was asked for."""
    fold = DeskFold()
    for event in (approval_request("r1", "ops"), approval_request("r2", "legal")):
        fold.apply(event)
        fold.apply(request_opened(event.request_id, event.queue))
    assert [request.request_id for request in fold.open(queue="legal")] == ["r2"]


def test_losing_verdict_learns_who_won_and_when() -> None:
    """The second verdict is refused, with the winner and the time."""
    fold = DeskFold()
    cause = make_cause("approval.verdicts", 5)
    fold.apply(refused(cause=cause, subject="verdict", code="decided", winner="rosa", winner_at_ms=77, ref="v2"))
    answer = fold.answer(0, 5)
    assert answer is not None
    assert (answer.status, answer.winner, answer.winner_at_ms) == ("refused", "rosa", 77)


def test_answer_to_another_verdict_is_not_mine() -> None:
    """An answer is matched by the verdict's partition and offset, not by ids that anyone could copy."""
    fold = DeskFold()
    fold.apply(verdict_accepted(make_cause("approval.verdicts", 6)))
    assert fold.answer(0, 5) is None


def test_hidden_characters_are_shown() -> None:
    """Terminal escapes, bidirectional and zero-width characters in a payload change nothing of what is read."""
    fold = DeskFold()
    fold.apply(approval_request(payload='{"to":"\u202eevil\u200b","x":"\\u001b[2J"}'.encode()))
    request, texts = fold.find("r1"), fold.texts("r1")
    assert request is not None
    assert texts is not None
    request = add_decrypted_texts(request, texts, NoKeyring())
    assert request.whole
    assert not set(request.payload) & {"\u202e", "\u200b", "\u001b"}
    assert escape_text("a\u202eb") == "a\\u202eb"
