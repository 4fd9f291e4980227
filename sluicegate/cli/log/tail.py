"""`sluicegate tail`: what happens, as sentences, live."""

from __future__ import annotations

import datetime
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Annotated, Any, Literal

from typer import Option

from sluicegate.cli.configuration import settings
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import Output
from sluicegate.schemas.safe_text import escape_line
from sluicegate.streams.keys.logins import READER

if TYPE_CHECKING:
    from sluicegate.schemas.codec import Codec
    from sluicegate.schemas.events import Event
    from sluicegate.streams.contract.engine import Record

POLL_SEC = 0.2
QUIET = (
    *("Progressed", "Noted", "TimerRequest", "TimerFired", "AttemptOpened", "Granted"),
    *("AttemptStarted", "AttemptRenewed", "AttemptReopened", "Parked", "Answered", "NotWithdrawn"),
    *("ScoreChanged", "IncidentRecorded", "BreachRecorded"),
    *("Handling", "Duty", "Alarm", "Question", "RequestAnswered"),
    *("Compared", "Comparison", "ComparisonAnswered", "ActionEnded"),
    *("RequestTitle", "RequestTitled", "KeyIssued"),
)
"""Events that are hidden without --all: housekeeping, and what another event says as well."""
REQUESTS_MAX = 100_000
"""How many requests of the wanted queue are remembered, to recognise later events about them."""


class Filter:
    """Which events to show. Only a request itself names its queue, so later events are matched by its id."""

    def __init__(self, agent: str = "", queue: str = "", everything: bool = False) -> None:
        self._agent = agent
        self._queue = queue
        self._everything = everything
        self._requests: set[str] = set()

    def wants(self, event: Event) -> bool:
        """Whether to show an event. Call it for every event, in order."""
        if not self._everything and (type(event).__name__ in QUIET or getattr(event, "word", None) == "look"):
            return False
        if self._agent and getattr(event, "agent_id", None) != self._agent:
            return False
        if not self._queue:
            return True
        request = getattr(event, "request_id", None) or ""
        if getattr(event, "queue", None) == self._queue and len(self._requests) < REQUESTS_MAX:
            self._requests.add(request)
        return request in self._requests


def tail(
    agent: Annotated[str, Option(help="Only events about this agent.")] = "",
    queue: Annotated[str, Option(help="Only requests in this queue.")] = "",
    from_beginning: Annotated[bool, Option("--from-beginning", help="Start with the oldest record.")] = False,
    follow: Annotated[bool, Option("--follow/--no-follow", help="Wait for new events, or stop at the end.")] = True,
    everything: Annotated[bool, Option("--all", help="Also show housekeeping, such as timers.")] = False,
    as_json: JsonOption = False,
) -> None:
    """Follow what happens, until Ctrl-C.

    Each event is one sentence, or with --json one JSON document a line.
    """
    out = Output(as_json)
    found = settings()
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.contract.registry import registry_for
    from sluicegate.streams.contract.topics import COPIES
    from sluicegate.streams.kafka.client import Tail
    from sluicegate.streams.log.reading import by_time, log_topics

    codec = Codec(registry_for(found.registry_url))
    wanted = Filter(agent, queue, everything)
    start: Literal["beginning", "end"] = "beginning" if from_beginning or not follow else "end"
    topics = [name for name in log_topics(found) if name not in COPIES]  # a journal holds the same events
    with closing(Tail(found, READER, topics, start=start, once=not follow)) as reader, suppress(KeyboardInterrupt):
        if out.on_terminal and follow:
            out.note("following the log; press Ctrl-C to stop")
        while True:  # past events are sorted by time; live ones are shown as they arrive
            records = reader.poll(POLL_SEC) if follow else [record for batch in reader.read_to() for record in batch]
            for record in sorted(records, key=by_time):
                _show(out, codec, wanted, record)
            if not follow:
                return


def _show(out: Output, codec: Codec, wanted: Filter, record: Record) -> None:
    from sluicegate.processors.reports.sentences import sentence
    from sluicegate.schemas.errors import Undecodable
    from sluicegate.streams.log.tables import body_of

    try:
        event = codec.decode(record.value)
    except Undecodable as error:
        if out.as_json:
            out.result({**_place(record), "type": None, "error": str(error)})
        else:
            out.say(f"{_clock(record.timestamp_ms)}  {record.topic:20} unreadable record: {escape_line(str(error))}")
        return
    if wanted.wants(event):
        if out.as_json:
            out.result({**_place(record), "type": type(event).__name__, "event": body_of(event)})
        else:
            out.say(f"{_clock(record.timestamp_ms)}  {record.topic:20} {sentence(event)}")


def _place(record: Record) -> dict[str, Any]:
    place = {"topic": record.topic, "partition": record.partition, "offset": record.offset}
    return {**place, "timestamp_ms": record.timestamp_ms, "key": record.key.decode("utf-8", "backslashreplace")}


def _clock(at_ms: int) -> str:
    return datetime.datetime.fromtimestamp(at_ms / 1000, datetime.UTC).strftime("%H:%M:%S.%f")[:-3]
