"""The messages from a handler's process to its worker: frames, invalid data, budgets."""

from __future__ import annotations

import fcntl
import json
import os
import struct
from collections.abc import Iterator
from contextlib import closing

import pytest

from sluicegate.grants.decision import EnforcedLimits
from sluicegate.worker.handler.call import Channel
from sluicegate.worker.handler.frames import (
    FRAME_BYTES_MAX,
    BadFrame,
    FrameSplitter,
    Note,
    Returned,
    Spend,
    SpendResponse,
    decode_message,
    encode_frame,
)
from tests.support.handlers.handler_world import HandlerWorld
from tests.support.races import Race

pytestmark = pytest.mark.slow


LIMIT = EnforcedLimits(budget={"max_affected_rows": 200})


def frame(content: bytes) -> bytes:
    return struct.pack(">I", len(content)) + content


@pytest.mark.parametrize(
    "garbage",
    [
        frame(b"not JSON"),
        frame(b"{}"),
        frame(b""),
        frame(b'{"type":"ended","why":"itself"}'),
        frame(b'{"type":"note","text":1}'),
        frame(b'{"type":"note","text":"x","more":1}'),
        frame(b'{"type":"note","text":"\xff"}'),
        frame(b'{"type":"spend","budget":"b","amount":5}'),
        frame(b'{"type":"spend","budget":"b","amount":"' + b"9" * 2_000 + b'"}'),
        frame(b'{"type":"returned","content":' + b"[" * 20_000 + b"]" * 20_000 + b"}"),
        struct.pack(">I", FRAME_BYTES_MAX + 1) + b"x",
        b"\xff\xff\xff\xff",
        b"GET / HTTP/1.1\r\n\r\n",
    ],
)
def test_an_invalid_message_fails_the_attempt(sandboxed: HandlerWorld, garbage: bytes) -> None:
    """At once, and the process is killed."""
    handler_run = sandboxed.run("says", garbage.hex(), limits=EnforcedLimits(runtime_sec_max=20))
    assert (handler_run.outcome, handler_run.error in ("BadFrame", "BadOutput")) == ("failed", True)
    assert handler_run.cut_short


def test_an_incomplete_frame_ends_at_the_runtime_limit(sandboxed: HandlerWorld) -> None:
    """Half a frame blocks only its own attempt, until the runtime limit."""
    assert (
        sandboxed.run("says", frame(b"12345")[:6].hex(), limits=EnforcedLimits(runtime_sec_max=0.2)).outcome
        == "overran"
    )


def test_the_first_answer_counts(sandboxed: HandlerWorld) -> None:
    """And the process is killed on it, whatever it does afterwards."""
    handler_run = sandboxed.run("answers_twice")
    assert (handler_run.outcome, handler_run.value) == ("finished", 1)


def test_a_child_cannot_answer_after_its_handler(sandboxed: HandlerWorld) -> None:
    """What comes after the answer is not read."""
    assert sandboxed.run("child_answers_after").outcome == "finished"


@pytest.mark.parametrize("content", ['{"a":1,"a":2}', "NaN", "1e999", '"\\ud800"', "[" * 500 + "]" * 500])
def test_an_answer_is_strict_json(sandboxed: HandlerWorld, content: str) -> None:
    """JSON that two parsers could read differently is refused as an output."""
    handler_run = sandboxed.run("answers_in_its_own_words", content)
    assert (handler_run.outcome, handler_run.error in ("BadOutput", "BadFrame")) == ("failed", True)


def test_a_handler_that_floods_notes_ends_at_its_runtime_limit(sandboxed: HandlerWorld) -> None:
    """Endless notes delay neither the stop request nor the kill."""
    handler_run = sandboxed.run("chatters", limits=EnforcedLimits(runtime_sec_max=0.2))
    assert (handler_run.outcome, handler_run.cut_short) == ("overran", True)


def test_a_handler_that_never_reads_its_budget_answers_is_ended(sandboxed: HandlerWorld) -> None:
    """The worker keeps a bounded number of answers."""
    handler_run = sandboxed.run("asks_and_does_not_listen", limits=LIMIT)
    assert (handler_run.outcome, handler_run.error) == ("failed", "BadFrame")


def test_frames_come_in_any_pieces() -> None:
    """The decoded messages are the same whether the bytes arrive one by one or all at once."""
    sent = [Note("a"), Spend("b", "1.5")]
    data = b"".join(map(encode_frame, sent))
    for size in (1, 2, 3, len(data)):
        frames = FrameSplitter()
        parts = [data[at : at + size] for at in range(0, len(data), size)]
        assert [decode_message(item) for part in parts for item in frames.feed(part)] == sent


def test_a_content_is_kept_byte_for_byte() -> None:
    """It is what is hashed and reviewed."""
    word = decode_message(b'{"type":"returned","content":{"b": 1.0,"a":1}}')
    assert isinstance(word, Returned)
    assert bytes(word.content) == b'{"b": 1.0,"a":1}'


def test_an_oversize_frame_is_refused_before_it_comes() -> None:
    """By its length alone, so nobody has to hold it."""
    with pytest.raises(BadFrame, match="more than"):
        FrameSplitter().feed(struct.pack(">I", FRAME_BYTES_MAX + 1))


def test_a_budget_is_spent_and_then_refused(any_isolation: HandlerWorld) -> None:
    """The remainder counts down. A spend above it takes nothing, and the breach is reported once."""
    handler_run = any_isolation.run("spends", [150, 51, 49.5, 0.5, 0, 0.1], limits=LIMIT)
    assert handler_run.value == [50, "BudgetExceeded", 0.5, 0, 0, "BudgetExceeded"]
    assert [(breach.constraint, breach.prevented) for breach in handler_run.breaches] == [("max_affected_rows", True)]


@pytest.mark.parametrize("amount", [-1, -0.1, True, None, [], {}, 10**900, "nan", "inf", "-inf"])
def test_what_is_no_amount_is_not_spent(sandboxed: HandlerWorld, amount: object) -> None:
    """A negative amount would increase the budget."""
    assert sandboxed.run("spends", [amount, 0], limits=LIMIT).value == ["BadInput", 200]


def test_a_budget_without_a_limit_is_unlimited(sandboxed: HandlerWorld) -> None:
    """If the grant sets no limit, the remaining budget is infinite."""
    handler_run = sandboxed.run("spends_and_looks", limits=EnforcedLimits(budget={"max_affected_rows": None}))
    assert handler_run.value == "inf"


def test_a_budget_that_nobody_registered_is_an_error(sandboxed: HandlerWorld) -> None:
    """Such a budget would limit nothing, so the handler gets an error."""
    handler_run = sandboxed.run("spends_unlisted", limits=LIMIT)
    assert (handler_run.outcome, handler_run.error) == ("failed", "BadInput")


def test_a_handler_that_exceeds_its_budget_fails(sandboxed: HandlerWorld) -> None:
    """Unless it catches that, and does less."""
    assert sandboxed.run("spends_all", limits=LIMIT).error == "BudgetExceeded"


@pytest.mark.parametrize("name", ["raced_by_forks", "raced_by_threads"])
def test_a_raced_budget_is_spent_once(any_isolation: HandlerWorld, name: str) -> None:
    """Four concurrent spenders together get the budget exactly once."""
    assert any_isolation.run(name, limits=LIMIT).value == 200


ACCEPTED, REFUSED = SpendResponse(remaining="50"), SpendResponse(refused="only 50 are left", exceeded=True)


@pytest.fixture
def channel() -> Iterator[Channel]:
    """A handler's channel whose pipe holds the worker's responses to two spends: `ACCEPTED`, then `REFUSED`."""
    request_read, request_write = os.pipe()
    response_read, response_write = os.pipe()
    os.write(response_write, encode_frame(ACCEPTED) + encode_frame(REFUSED))
    with closing(Channel(request_write, response_read)) as channel:
        yield channel
    for descriptor in (request_read, request_write, response_read, response_write):
        os.close(descriptor)


def test_a_thread_cannot_take_the_response_to_another_spend(channel: Channel, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the thread whose spend was refused would go ahead. Counting the accepted spends does not show that."""
    race = Race()
    monkeypatch.setattr(channel, "_thread_lock", race.watch(channel._thread_lock))
    monkeypatch.setattr(channel, "receive", race.pause_before(channel.receive))
    first, second = race.run(lambda: channel.spend("rows", "150"), lambda: channel.spend("rows", "200"))
    assert (first.result(), second.result()) == (ACCEPTED, REFUSED)


def test_a_fork_cannot_take_the_response_to_another_spend(channel: Channel, monkeypatch: pytest.MonkeyPatch) -> None:
    """A forked process that spends between its parent's request and the response finds the channel locked."""
    receive, lockf = channel.receive, fcntl.lockf
    found_locked, exit_codes = 7, list[int]()

    def fork_and_receive() -> bytes:
        monkeypatch.setattr(channel, "receive", receive)
        child = os.fork()
        if child == 0:
            try:
                # The parent waits for the child, so the child must report a taken lock instead of waiting for it.
                monkeypatch.setattr(fcntl, "lockf", lambda fd, operation: lockf(fd, operation | fcntl.LOCK_NB))
                channel.reset_after_fork()
                channel.spend("rows", "200")
            except (BlockingIOError, PermissionError):  # POSIX allows either error for a taken lock
                os._exit(found_locked)
            finally:
                os._exit(0)
        exit_codes.append(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
        return receive()

    monkeypatch.setattr(channel, "receive", fork_and_receive)
    assert (channel.spend("rows", "150"), exit_codes) == (ACCEPTED, [found_locked])


def test_a_copy_of_the_handler_has_the_same_ledger(sandboxed: HandlerWorld) -> None:
    """A forked process gets no fresh budget, and a forged message cannot restore spent budget."""
    assert sandboxed.run("resets_the_ledger", limits=LIMIT).value == [0, True, 50]


def test_a_number_is_what_it_was(sandboxed: HandlerWorld) -> None:
    """Numbers of the payload come to the handler as the worker has read them."""
    payload = json.loads("[0.1, 1e22, -0.0, 9007199254740993, 1e-300, 123456789012345678901234567890]")
    assert sandboxed.run("noop", payload).value == {"got": payload}
