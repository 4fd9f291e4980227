"""Each access to a request's texts is logged as a `look`. Only a look at all of them makes a verdict `shown_whole`.

The web UI, the commands, `Reviewer` and the desk are the real ones; the log is in memory.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path
from typing import Any, cast

import msgspec
import pytest

from sluicegate.cli.approvals import approvals
from sluicegate.cli.main import run
from sluicegate.clients.reviewer import Reviewer
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import Event, Handled, Verdict, VerdictAccepted
from sluicegate.schemas.payload import wrap_unencrypted
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.settings import Settings
from sluicegate.web.review.payloads import split_into_fields
from sluicegate.web.review.request_page import TEXT_CHARS_MAX
from tests.support.web.reviewing import png
from tests.support.web.web_world import FoldedDesk, WebUi
from tests.support.worlds.desk_world import CONTRACT, SIGNERS, Desk, contract_with


class DeskChannels(FoldedDesk):
    """A view of the real desk, and every channel to it. The web UI's `ken` is the desk's `ann`."""

    desk = "desk"

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.world, self.page = Desk(contract_with(CONTRACT, sampled_second_review_rate=0)), WebUi(folder)
        self.world.log.advance(max(0, time.time_ns() // 1_000_000 - self.world.log.clock_ms))
        self.is_away, self._events_read = False, 0
        self.page.app_state.desk, self.page.app_state.reviewer_for = self, cache(lambda _: self.reviewer())
        self.browser = self.page.browser("ken")

    def reviewer(self, person: str = "ann") -> Reviewer:
        return Reviewer(Settings(sealing="none"), person, signer=SIGNERS[person], view=cast(Any, self))

    def open(self, request_id: str, **payload: Any) -> None:
        sealed = wrap_unencrypted(json.dumps({"text": f"payload-of-{request_id}", **payload}).encode(), bytes(16))
        self.apply(msgspec.structs.replace(self.world.open_request(request_id), payload=sealed))
        self.refresh()

    def refresh(self) -> None:
        events = self.world.events("approval.events", Event)
        self.apply(*events[self._events_read :])
        self._events_read = len(events)

    def send(self, signer: Any, event: Event, *_: Any) -> Record:
        if self.is_away:
            raise Unavailable("Kafka does not answer")
        record = self.world.signed(signer, "approval.verdicts", "desk", event)
        self.world.run()
        self.refresh()
        return record

    def await_answer(self, place: Record, timeout_sec: float) -> Any:
        return self._fold.answer(place.partition, place.offset)

    def api(self, path: str, body: Any = None) -> Any:
        method = "GET" if body is None else "POST"
        return self.page.browser().request(
            method, f"/api{path}", json=body, headers={"authorization": "Bearer token-ken"}
        )

    def form(self, path: str, **fields: str) -> Any:
        token = re.findall(r'name="token" value="(\w+)"', self.browser.get("/").text)[0]
        return self.browser.post(path, data={"token": token, **fields})

    def looks(self, request_id: str = "r1") -> list[bool]:
        """Return the `whole` flag of each look at a request."""
        events = self.world.events("approval.events", Handled)
        return [event.whole for event in events if (event.action, event.request_id) == ("look", request_id)]

    def shown_whole(self) -> bool | None:
        """Return `shown_whole` of the last verdict, and check that the journal agrees."""
        accepted = self.world.last("approval.events", VerdictAccepted)
        assert self.world.last("approval.verdicts", Verdict).shown_whole == accepted.shown_whole
        return accepted.shown_whole


@pytest.fixture
def desk_channels(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[DeskChannels]:
    desk_channels = DeskChannels(tmp_path)
    monkeypatch.setattr(approvals, "open_reviewer", lambda _: desk_channels.reviewer())
    desk_channels.open("r1")
    yield desk_channels
    desk_channels.page.close()


Channel = Callable[[DeskChannels], object]
FETCHES: dict[str, Channel] = {
    "page": lambda desk_channels: desk_channels.browser.get("/requests/r1").text,
    "page of several": lambda desk_channels: desk_channels.browser.get("/several?id=r1").text,
    "form with an error": lambda desk_channels: desk_channels.form("/requests/r1/deny").text,
    "API": lambda desk_channels: desk_channels.api("/requests/r1").text,
    "Reviewer.show": lambda desk_channels: desk_channels.reviewer().show("r1"),
    "Reviewer.requests": lambda desk_channels: desk_channels.reviewer().requests(),
    "approvals show": lambda _: run(["approvals", "show", "r1"]),
    "approvals list --json": lambda _: run(["approvals", "list", "--json"]),
}
SUMMARIES: dict[str, Channel] = {
    "queue": lambda desk_channels: desk_channels.browser.get("/").text,
    "part of the page": lambda desk_channels: (
        desk_channels.browser.get("/requests/r1", headers={"hx-request": "true"}).text
    ),
    "HEAD": lambda desk_channels: desk_channels.browser.head("/requests/r1").text,
    "auditor without a key": lambda desk_channels: desk_channels.page.browser("ada").get("/requests/r1").text,
    "API list": lambda desk_channels: desk_channels.api("/requests").text,
    "API claim": lambda desk_channels: desk_channels.api("/requests/r1/claim", {}).text,
    "without texts": lambda desk_channels: desk_channels.reviewer().show("r1", texts=False),
    "approvals list": lambda _: run(["approvals", "list"]),
    "filtered out": lambda _: run(["approvals", "list", "--json", "--mine"]),
}
APPROVALS: dict[str, Channel] = {
    "form": lambda desk_channels: desk_channels.form("/requests/r1/approve"),
    "API": lambda desk_channels: desk_channels.api("/requests/r1/approve", {}),
    "API, several": lambda desk_channels: desk_channels.api(
        "/several", {"word": "approve", "ids": ["r1"], "reason": "fine"}
    ),
    "Reviewer": lambda desk_channels: desk_channels.reviewer().approve("r1"),
    "Reviewer, claiming it": lambda desk_channels: desk_channels.reviewer().approve("r1", shown_whole=True),
    "Reviewer, several": lambda desk_channels: desk_channels.reviewer().approve_many(["r1"], "fine"),
    "command": lambda _: run(["approvals", "approve", "r1"]),
}


@pytest.mark.parametrize("channel", [*FETCHES, *SUMMARIES])
def test_a_look_is_recorded_exactly_if_the_payload_is_given(
    desk_channels: DeskChannels, channel: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """The `shown_whole` of a later approval in another channel agrees with it."""
    output = str((FETCHES | SUMMARIES)[channel](desk_channels)) + capsys.readouterr().out
    desk_channels.reviewer().approve("r1")
    expected = (True, [True], True) if channel in FETCHES else (False, [], None)
    assert ("payload-of-r1" in output, desk_channels.looks(), desk_channels.shown_whole()) == expected


@pytest.mark.parametrize("reader", ["ann", "bob"])
@pytest.mark.parametrize("channel", APPROVALS)
def test_an_approval_is_shown_whole_only_after_ones_own_look(
    desk_channels: DeskChannels, channel: str, reader: str
) -> None:
    """An approval does not count as a look."""
    desk_channels.reviewer(reader).show("r1")
    APPROVALS[channel](desk_channels)
    desk_channels.page.sender.close()  # sends what could still be undone
    assert (desk_channels.looks(), desk_channels.shown_whole()) == ([True], True if reader == "ann" else None)


@pytest.mark.parametrize("channel", ["page", "page of several", "API", "Reviewer.show", "approvals show"])
def test_a_look_at_a_closed_request_is_recorded(desk_channels: DeskChannels, channel: str) -> None:
    """Also when the desk has forgotten the request."""
    desk_channels.reviewer("bob").deny("r1", "no")
    desk_channels.world.log.advance(31 * 86_400_000)
    FETCHES[channel](desk_channels)
    assert desk_channels.looks() == [True]


@pytest.mark.parametrize("channel", ["page", "page of several", "API"])
def test_what_cannot_be_recorded_is_not_shown(desk_channels: DeskChannels, channel: str) -> None:
    """The look is written before the payload is returned."""
    desk_channels.is_away = True
    assert "payload-of-r1" not in str(FETCHES[channel](desk_channels))


def test_showing_part_of_a_request_records_a_partial_look(desk_channels: DeskChannels) -> None:
    """An image, a page that is too long, and the earlier request that a page compares with."""
    desk_channels.reviewer("bob").approve("r1")
    desk_channels.open("r2")
    desk_channels.open("long", more="x" * TEXT_CHARS_MAX)
    desk_channels.open("image", more=png())
    image = split_into_fields(json.dumps({"more": png()}))[0].image
    assert image is not None
    for path in ("r2", "long", f"image/images/{image.digest}"):
        assert desk_channels.browser.get(f"/requests/{path}").status_code == 200
    assert [desk_channels.looks(name) for name in ("r1", "long", "image")] == [[False]] * 3
    desk_channels.reviewer().approve("long")
    assert desk_channels.shown_whole() is None


def test_a_program_that_showed_a_summary_says_so(desk_channels: DeskChannels) -> None:
    """With `summary_only`, the verdict is not `shown_whole`."""
    desk_channels.reviewer().show("r1")
    desk_channels.reviewer().approve("r1", summary_only=True)
    assert desk_channels.shown_whole() is None


def test_the_desk_ignores_shown_whole_without_a_whole_look() -> None:
    """A contract that requires `shown_whole` refuses such an approval, and never a denial."""
    desk = Desk(contract_with(CONTRACT, required_fields=["shown_whole"]))
    desk.open_request("r1")
    desk.open_request("r2")
    desk.send_handling("look", "r1", "ann")
    desk.send_handling("look", "r2", "ann", whole=True)
    assert desk.send_verdict("r1", "approve", "ann", shown_whole=True) == "incomplete"
    assert desk.send_verdict("r2", "approve", "ann", shown_whole=True) is None
    assert desk.send_verdict("r1", "deny", "bob") is None
