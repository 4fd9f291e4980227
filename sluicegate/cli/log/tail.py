"""The command `sluicegate tail`, which prints the events of the log as sentences while they happen.

It shows what is going on in a whole tenant, so it hides the internal events in `HIDDEN_EVENTS` unless `--all` is given:

    sluicegate tail --agent deployer    # follow one agent
    sluicegate tail --no-follow --all   # print the whole log, and exit
"""

from __future__ import annotations

import datetime
import heapq
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Annotated, Any

from typer import Option

from sluicegate.cli.configuration import load_settings
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import Output
from sluicegate.streams.keys.logins import AUDITOR_LOGIN
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.schemas.codec import Codec
    from sluicegate.schemas.events import Event
    from sluicegate.streams.contract.engine import Record
    from sluicegate.streams.kafka.client import Tail

POLL_SEC = 0.2
HIDDEN_EVENTS = (
    *("Progressed", "Noted", "TimerRequest", "TimerFired", "AttemptOpened", "Granted"),
    *("AttemptStarted", "AttemptRenewed", "AttemptReopened", "Parked", "Answered", "NotWithdrawn"),
    *("ScoreChanged", "IncidentRecorded", "BreachRecorded"),
    *("Handling", "Duty", "Alarm", "Question", "RequestAnswered"),
    *("LookupAwaited", "Lookup"),
    *("Compared", "Comparison", "ComparisonAnswered", "ActionEnded", "Relay", "Relayed"),
    *("RequestTitle", "RequestTitled", "KeyIssued", "TraceViewed"),
    *("ProbeDrawn", "ProbePlanted", "ScoresRecorded", "ModelVerdict"),
)
"""Events that are hidden without --all: internal events, and those that repeat another event."""
REQUESTS_MAX = 100_000
"""How many of the latest requests of the wanted queue are remembered, to recognise later events about them."""


class EventFilter:
    """Selects the events to show. With a queue, it remembers that queue's requests to match later events by id."""

    def __init__(self, agent: str = "", queue: str = "", everything: bool = False) -> None:
        self._agent = agent
        self._queue = queue
        self._everything = everything
        self._requests: OrderedDict[str, None] = OrderedDict()

    def accepts(self, event: Event) -> bool:
        """Whether to show an event. Call it for every event, in order."""
        if not self._everything:
            is_view = getattr(event, "action", None) == "look"  # a reviewer only viewed a request
            # People must decide without the answer of a model in shadow mode.
            is_undecisive_answer = getattr(event, "sign_off_ids", None) == []
            # Only the private facts of a decision are shown. Those of other events are repeated there.
            is_interim = type(event).__name__ == "PrivateFacts" and not getattr(event, "facts", None)
            if is_view or is_undecisive_answer or is_interim or type(event).__name__ in HIDDEN_EVENTS:
                return False
        if self._agent and getattr(event, "agent_id", None) != self._agent:
            return False
        if not self._queue:
            return True
        request = getattr(event, "request_id", None)
        names_queue = getattr(event, "queue", None) == self._queue
        if names_queue and request:
            self._requests[request] = None
            if len(self._requests) > REQUESTS_MAX:
                self._requests.popitem(last=False)
        return names_queue or request in self._requests


def tail(
    agent: Annotated[str, Option(help="Show only the events about this agent.")] = "",
    queue: Annotated[str, Option(help="Show only the approval requests in this queue.")] = "",
    from_beginning: Annotated[bool, Option("--from-beginning", help="Start with the oldest record.")] = False,
    follow: Annotated[
        bool, Option("--follow/--no-follow", help="Wait for new events, or print the log and exit.")
    ] = True,
    everything: Annotated[bool, Option("--all", help="Also show internal events, such as timers.")] = False,
    as_json: JsonOption = False,
) -> None:
    """Print events as they happen, until you press Ctrl-C.

    Each event is printed as one sentence. With --json, each event is one line of JSON.

    Example:
        sluicegate tail --agent deployer --from-beginning
    """
    out = Output(as_json)
    settings = load_settings()
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.contract.registry import get_registry
    from sluicegate.streams.contract.topics import COPY_TOPICS
    from sluicegate.streams.kafka.client import Tail
    from sluicegate.streams.log.reading import get_time_order, list_log_topics

    codec = Codec(get_registry(settings.registry_url))
    event_filter = EventFilter(agent, queue, everything)
    shows_past = from_beginning or not follow
    topics = [name for name in list_log_topics(settings) if name not in COPY_TOPICS]  # a journal holds the same events
    reader = Tail(settings, AUDITOR_LOGIN, topics, start="beginning" if shows_past else "end", once=not follow)
    with closing(reader), suppress(KeyboardInterrupt):
        if out.on_terminal and follow:
            out.note("following the log; press Ctrl-C to stop")
        for record in () if follow else _read_in_time_order(out, reader):
            _print_record(out, codec, event_filter, record)
        while follow:  # live events are shown as they arrive
            for record in sorted(reader.poll(POLL_SEC), key=get_time_order):
                _print_record(out, codec, event_filter, record)


def _read_in_time_order(out: Output, reader: Tail) -> Iterator[Record]:
    """Yield the records up to the end of the log. A temporary file holds them, because memory may not."""
    from sluicegate.streams.log.reading import get_time_order
    from sluicegate.streams.log.scratch import StoredRecords

    with out.track("reading the log") as progress:
        records = StoredRecords(progress.count(record for batch in reader.read_to() for record in batch))
    partitions = [records.iter_records(topic, partition=number) for topic, number in records.list_ends()]
    yield from heapq.merge(*partitions, key=get_time_order)


def _print_record(out: Output, codec: Codec, event_filter: EventFilter, record: Record) -> None:
    from sluicegate.processors.clickhouse.tables import to_stored_body
    from sluicegate.processors.reports.sentences import describe_event
    from sluicegate.schemas.errors import Undecodable

    try:
        event = codec.decode(record.value)
    except Undecodable as error:
        if out.as_json:
            out.print_json({**_get_metadata(record), "type": None, "error": str(error)})
        else:
            out.say(
                f"{_format_clock(record.timestamp_ms)}  {record.topic:20} unreadable record: {escape_line(str(error))}"
            )
        return
    if event_filter.accepts(event):
        if out.as_json:
            out.print_json({**_get_metadata(record), "type": type(event).__name__, "event": to_stored_body(event)})
        else:
            out.say(f"{_format_clock(record.timestamp_ms)}  {record.topic:20} {describe_event(event)}")


def _get_metadata(record: Record) -> dict[str, Any]:
    position = {"topic": record.topic, "partition": record.partition, "offset": record.offset}
    return {**position, "timestamp_ms": record.timestamp_ms, "key": record.key.decode("utf-8", "backslashreplace")}


def _format_clock(at_ms: int) -> str:
    return datetime.datetime.fromtimestamp(at_ms / 1000, datetime.UTC).strftime("%H:%M:%S.%f")[:-3]
