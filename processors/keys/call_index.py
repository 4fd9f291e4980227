"""Keep the calls of the last 30 days by conversation, so that the key service can build traces (`traces.py`).

A *call* is one submission of a job. The table `calls` has what the journals say about each call. The table `texts` has
the intents, the answers of lookups and the results, encrypted as they are in the log.

Any agent can write to `job.intents` under any name. A record of that topic is therefore stored by its position, and
belongs to a call only if the gate's journal names that position as the cause of one of the call's events. The topics
may be read in any order.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from sluicegate.processors.gate.lookups import derive_lookup_id
from sluicegate.schemas.end_users import NO_USER, EndUser, get_user
from sluicegate.schemas.errors import DamagedState, Unavailable
from sluicegate.schemas.events import (
    Decision,
    EarlierAgent,
    Event,
    Fact,
    Intent,
    LookupAnswer,
    LookupAwaited,
    PrivateFacts,
    ReadingEvent,
    RequestOpened,
    Result,
    RuleRef,
    Sealed,
    SubmissionEvent,
)
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import APPROVAL_EVENTS, DECISIONS, FACTS, INTENTS, RESULTS
from sluicegate.streams.kafka.client import Offsets
from sluicegate.streams.keys.traces import TEXT_BYTES_MAX
from sluicegate.streams.views import jobs
from sluicegate.streams.views.follower import CHECK_SEC, Follower, Source
from sluicegate.streams.views.requests import CLOSED_RETENTION_MS
from sluicegate.streams.views.store import USED_BYTES_SQL, SqliteStore, encode_row

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

RETENTION_MS: Final = CLOSED_RETENTION_MS
"""A call is kept no longer than its requests, which say who may read it."""
STORE_BYTES_MAX: Final = 2_000_000_000
"""Above this size the oldest texts are dropped. Their calls stay, so a flood cannot hide that a call was made."""
CLEAN_EVERY_MS: Final = 10_000
DELETED_ROWS_MAX: Final = 5_000
"""How many rows of a table are deleted at once. The follower's lock is held meanwhile."""
CALL_ENTRIES_MAX: Final = 32
"""How many of its latest requests, edits and causes are kept for one call."""
CATCH_UP_SEC_MAX: Final = 3.0
LAG_MS_MAX: Final = int(2 * CHECK_SEC * 1000)
_TABLES: Final = """
CREATE TABLE calls(
    agent TEXT, job TEXT, seq INTEGER, at_ms INTEGER, conversation TEXT, known_user TEXT, run TEXT, state BLOB,
    UNIQUE (agent, job, seq)
);
CREATE INDEX calls_by_time ON calls(at_ms);
CREATE INDEX calls_by_conversation ON calls(conversation, at_ms, seq, agent, known_user) WHERE conversation IS NOT NULL;
CREATE INDEX calls_by_run ON calls(run, at_ms, seq, agent) WHERE run IS NOT NULL;
CREATE TABLE texts(name TEXT UNIQUE, at_ms INTEGER, content BLOB);
CREATE INDEX texts_by_time ON texts(at_ms);
"""


class Position(NamedTuple):
    """The place of a call in a trace. The last two fields order the calls of one millisecond."""

    at_ms: int
    seq: int
    agent_id: str


class Judgement(msgspec.Struct, omit_defaults=True):
    """What a trace needs of a call's latest decision. ``rules`` are those that ask, even if only in observe mode."""

    topic: str
    tags: list[str]
    rules: list[RuleRef]
    facts: list[Fact]
    user: EndUser = NO_USER
    conversation: str | None = None
    run_id: str | None = None
    earlier_agents: list[EarlierAgent] = []
    title: Sealed | None = None
    edits: list[Sealed] = []


class Call(msgspec.Struct, omit_defaults=True):
    """One submission of a job.

    Attributes:
        agent_id: The job's agent.
        job_id: The job's id.
        seq: The `submission_seq` of its events.
        at_ms: The time of its earliest event, in ms since the epoch.
        changed_at_ms: When its state last changed.
        view: Its state.
        judgement: Its latest decision; None if it has none yet.
        private_facts: The facts of that decision which agents must not read.
        request_ids: The requests about it, of any kind.
        intent_name: The name of its intent in the table `texts`.
        later_causes: The names of the other records of `job.intents` that the gate has accepted for it.
        lookup_id: The id of the latest question to its lookup.
    """

    agent_id: str
    job_id: str
    seq: int
    at_ms: int
    changed_at_ms: int = 0
    view: jobs.JobView = jobs.JobView()
    judgement: Judgement | None = None
    private_facts: list[Fact] = []
    request_ids: list[str] = []
    intent_name: str = ""
    later_causes: list[str] = []
    lookup_id: str = ""

    @property
    def position(self) -> Position:
        """Its place in a trace."""
        return Position(self.at_ms, self.seq, self.agent_id)

    def apply(self, event: SubmissionEvent | PrivateFacts | RequestOpened) -> None:
        """Process one event about this call."""
        self.at_ms, view = min(self.at_ms, event.at_ms), jobs.apply(self.view, event)
        if view.state != self.view.state:
            self.changed_at_ms = max(self.changed_at_ms, event.at_ms)
        self.view = view
        if isinstance(event, ReadingEvent) and event.cause.topic == INTENTS:
            name = _name_record(event.cause.partition, event.cause.offset)
            if event.seq == self.seq:
                self.intent_name = name
            else:
                self.later_causes = [*self.later_causes, name][-CALL_ENTRIES_MAX:]
        match event:
            case Decision():
                self.judgement = _to_judgement(event)
                self._add_request(event.request_id if event.asks in ("model", "reviewers") else None)
            case RequestOpened():
                self._add_request(event.request_id)
            case LookupAwaited() if event.reading is not None:
                self.lookup_id = derive_lookup_id(self.agent_id, self.job_id, event.seq)
            case PrivateFacts():
                self.private_facts = [*event.facts, *event.read_facts]
            case _:
                pass

    def _add_request(self, request_id: str | None) -> None:
        if request_id is not None and request_id not in self.request_ids:
            self.request_ids = [*self.request_ids, request_id][-CALL_ENTRIES_MAX:]


class Texts(msgspec.Struct, omit_defaults=True):
    """The envelopes of one record. ``main`` is a payload, a lookup's texts or an output; None if it is too large."""

    main: Sealed | None
    context: Sealed | None = None
    session: Sealed | None = None
    key_id: str = ""
    """For an intent, the id of its payload's key."""
    lookup_id: str = ""
    is_redacted: bool = False


def _name_record(partition: int, offset: int) -> str:
    return f"{partition}/{offset}"


def _name_result(agent_id: str, seq: int) -> str:
    return f"result/{seq}/{agent_id}"


def _keep(sealed: Sealed | None) -> Sealed | None:
    return sealed if sealed is not None and len(sealed.content) <= TEXT_BYTES_MAX else None


def _to_judgement(event: Decision) -> Judgement:
    rules = [*event.rules, *(event.observed.rules if event.observed else ())]
    return Judgement(
        topic=event.topic,
        tags=event.risk_tags,
        rules=[msgspec.structs.replace(rule, reason=None) for rule in rules if rule.decision == "REQUIRE_APPROVAL"],
        facts=[*event.facts, *(event.reading.facts if event.reading else ())],
        user=get_user(event),
        conversation=event.correlation_id,
        run_id=event.run_id if event.agent_id.startswith(WORKFLOW) else None,  # an agent could name any run
        earlier_agents=event.earlier_agents,
        title=event.title,
        edits=[*filter(_keep, event.edits[-CALL_ENTRIES_MAX:])],
    )


def _to_texts(event: Event, record: Record) -> tuple[str, Texts] | None:
    """Return the name and the envelopes that are stored for a record, if it has any."""
    match event:
        case Intent():
            texts = Texts(_keep(event.payload), _keep(event.context), _keep(event.session), event.payload.key_id)
        case LookupAnswer() if event.texts is not None:
            texts = Texts(_keep(event.texts), lookup_id=event.lookup_id)
        case Result() if event.is_released:
            texts = Texts(_keep(event.output), is_redacted=bool(event.redaction_details))
            return _name_result(event.agent_id, event.submission_seq), texts
        case _:
            return None
    return _name_record(record.partition, record.offset), texts


class CallStore:
    """The `Sink` of the index, and its queries. One thread writes, and any thread reads. Raises Unavailable."""

    topics: Final = (DECISIONS, INTENTS, FACTS, RESULTS, APPROVAL_EVENTS)
    key: Final = None

    def __init__(self, folder: Path, name: str) -> None:
        self._folder, self._name = folder, name
        self._opened: SqliteStore | None = None
        self._cleaned_at_ms = 0

    @property
    def _store(self) -> SqliteStore:
        if self._opened is None:
            raise Unavailable("the key service has not read the earlier calls yet; try again in a moment")
        return self._opened

    def resume(self, source: Source) -> Offsets:
        """As `Sink.resume`. The file is opened only here, so that a bad disk cannot keep the service from starting."""
        layout = [cls.__struct_fields__ for cls in (Call, Judgement, Texts, jobs.JobView)]
        self._opened = self._opened or SqliteStore(self._folder, _TABLES, layout, name=self._name)
        offsets = self._store.resume(source.name, source.spans)
        recent = source.offsets_at(wall_clock.now_ms() - RETENTION_MS)
        return {place: max(offset, recent[place]) for place, offset in offsets.items()}

    def apply(self, events: Sequence[tuple[Event, Record]], offsets: Offsets) -> None:
        """As `Sink.apply`."""
        changed: dict[tuple[str, str, int], Call] = {}
        with self._store.transaction(offsets) as db:
            for event, record in events:
                if (named := _to_texts(event, record)) is not None:
                    row = named[0], record.timestamp_ms, encode_row(named[1])
                    db.execute("REPLACE INTO texts VALUES (?, ?, ?)", row)
                if isinstance(event, SubmissionEvent | PrivateFacts | RequestOpened) and event.submission_seq:
                    key = event.agent_id, event.job_id, event.submission_seq
                    changed[key] = changed.get(key) or self._load(db, key) or Call(*key, event.at_ms)
                    changed[key].apply(event)
            db.executemany("REPLACE INTO calls VALUES (?, ?, ?, ?, ?, ?, ?, ?)", map(_to_row, changed.values()))

    def maintain(self, now_ms: int, caught_up_at_ms: int) -> None:
        """As `Sink.maintain`."""
        self._store.raise_if_damaged()
        if now_ms < self._cleaned_at_ms + CLEAN_EVERY_MS:
            return
        self._cleaned_at_ms = now_ms
        delete = "DELETE FROM {0} WHERE rowid IN (SELECT rowid FROM {0} WHERE at_ms < ? ORDER BY at_ms LIMIT ?)"
        # Not `transaction`, which refuses to write to a full disk.
        with self._store.connection() as db, db:
            for table in ("calls", "texts"):
                if db.execute(delete.format(table), (now_ms - RETENTION_MS, DELETED_ROWS_MAX)).rowcount:
                    self._cleaned_at_ms = 0  # there may be more
            is_full = db.execute(USED_BYTES_SQL).fetchone()[0] > STORE_BYTES_MAX
            if is_full and db.execute(delete.format("texts"), (now_ms, DELETED_ROWS_MAX // 10)).rowcount:
                self._cleaned_at_ms = 0

    def close(self) -> None:
        """As `Sink.close`."""
        if self._opened is not None:
            self._opened.close()

    def _load(self, db: sqlite3.Connection, key: tuple[str, str, int]) -> Call | None:
        row = db.execute("SELECT state FROM calls WHERE agent = ? AND job = ? AND seq = ?", key).fetchone()
        return None if row is None else self._store.decode(row[0], Call)

    @contextmanager
    def reading(self) -> Iterator[None]:
        """Let the queries in the block share one connection."""
        with self._store.reading():
            yield

    def find(self, agent_id: str, job_id: str, seq: int) -> Call | None:
        """Return one call; None if it is unknown or too old."""
        with self._store.reading() as db:
            return self._load(db, (agent_id, job_id, seq))

    def list_before(
        self, end: Position, conversation: str | None, user: EndUser, run_id: str | None, count: int
    ) -> list[Call]:
        """Return the latest judged calls before ``end`` that have this conversation id or this run, newest first.

        The calls of all agents are included, but not those of another authenticated user.
        """
        latest = (
            "SELECT state FROM calls WHERE {} AND (at_ms, seq, agent) < (:at_ms, :seq, :agent_id) "
            "ORDER BY at_ms DESC, seq DESC, agent DESC LIMIT :count"
        )
        values = {**end._asdict(), "conversation": conversation, "user": _get_known_user(user), "run": run_id}
        found = {}
        for condition in ("conversation = :conversation AND (:user = '' OR known_user IN ('', :user))", "run = :run"):
            for (state,) in self._store.rows(latest.format(condition), values | {"count": count}):
                call = self._store.decode(state, Call)
                found[call.position] = call
        return [found[position] for position in sorted(found, reverse=True)[:count]]

    def get_intent(self, call: Call) -> Texts | None:
        """Return the envelopes of a call's intent; None if they were dropped."""
        return self._get_texts(call.intent_name)

    def get_result(self, call: Call) -> Texts | None:
        """Return a call's released output; None if it has none, or if it was dropped."""
        return self._get_texts(_name_result(call.agent_id, call.seq))

    def get_lookup_answer(self, call: Call) -> Texts | None:
        """Return the texts in the latest answer of a call's lookup, if it has any."""
        answers = filter(None, map(self._get_texts, call.later_causes if call.lookup_id else ()))
        return next((answer for answer in answers if answer.lookup_id == call.lookup_id), None)

    def _get_texts(self, name: str) -> Texts | None:
        rows = self._store.rows("SELECT content FROM texts WHERE name = ?", (name,))
        return self._store.decode(rows[0][0], Texts) if rows else None


def _get_known_user(user: EndUser) -> str:
    return (user.id or "") if user.is_authenticated else ""


def _to_row(call: Call) -> tuple[object, ...]:
    judged = call.judgement
    links = (None, "", None) if judged is None else (judged.conversation, _get_known_user(judged.user), judged.run_id)
    return call.agent_id, call.job_id, call.seq, call.at_ms, *links, encode_row(call)


class CallIndex:
    """A `CallStore` that follows the log. Thread-safe. If it fails, only traces are unavailable, and keys are not."""

    def __init__(self, settings: Settings, user: str, instance: str) -> None:
        self._calls = CallStore(settings.run_dir / "state" / user / instance, f"{settings.tenant}.calls")
        self._follower = Follower(settings, user, self._calls, batched=True).start(connect_first=False)

    def read(self, until_ms: int | None) -> CallStore:
        """Return the store once it has all events up to a time in ms, or up to now for None. Raises Unavailable."""
        follower = self._follower

        def is_recent() -> bool:
            is_complete = until_ms is not None and follower.caught_up_at_ms > until_ms
            return is_complete and (follower.lag_ms or 0) <= LAG_MS_MAX

        if not follower.wait_until_current(CATCH_UP_SEC_MAX, or_until=is_recent):
            raise Unavailable("the key service is still reading the earlier calls; try again in a moment")
        if follower.is_rebuilding:
            raise DamagedState("the key service is rebuilding its copy of the earlier calls; try again in a moment")
        return self._calls

    def close(self) -> None:
        """Close the connection and the file."""
        self._follower.close()
