"""The web UI on a fold that is filled with constructed events, and a fake reviewer that notes what people do."""

from __future__ import annotations

import base64
import json
import queue
import threading
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import closing, contextmanager
from itertools import count, islice
from pathlib import Path
from typing import Any, cast

import httpx2
import msgspec
from starlette.testclient import TestClient

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.clients.auditor import Table
from sluicegate.clients.desk.entry import CachedTitle
from sluicegate.clients.desk.fold import ContentRule, DeskFold
from sluicegate.clients.desk.request import Request, VerdictAnswer, add_decrypted_texts
from sluicegate.policies.snapshot.load import parse_bundle, parse_documents, read_folder
from sluicegate.schemas.errors import NoSuchJob
from sluicegate.schemas.events import (
    Alarmed,
    ApprovalRequest,
    Cause,
    Event,
    Fact,
    Handled,
    RequestOpened,
    Resolved,
    RuleRef,
    Score,
    SecondReviewDrawn,
    VerdictAccepted,
)
from sluicegate.schemas.ids import token_sha256
from sluicegate.schemas.payload import wrap_unencrypted
from sluicegate.schemas.sealing import NoKeyring
from sluicegate.schemas.titles import KeyringTitleReader
from sluicegate.streams.control.scopes import find_scope_fault, is_covered
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys.request import NOT_A_READER, KeyRefused
from sluicegate.streams.keys.traces import Trace
from sluicegate.streams.process.listening import WEB_ENDPOINT_FILE, listen, serve_in_thread
from sluicegate.streams.views.reviewers import ReviewerRecord
from sluicegate.web.access.devices import Devices
from sluicegate.web.access.logins import Logins
from sluicegate.web.access.sessions import KEY_BYTES, Sessions
from sluicegate.web.app import make_app
from sluicegate.web.index.projections import PROJECTIONS
from sluicegate.web.index.store import Index
from sluicegate.web.index.titles import TitleIndex
from sluicegate.web.live import ChangeFeed
from sluicegate.web.review.delivery import OutboxSender
from sluicegate.web.site.app_state import AppState, CommandResult, ControlStatus
from sluicegate.web.site.outbox import Outbox
from sluicegate.web.site.permissions import ActivePolicy
from tests.support.web.policy_world import keyless_publishing
from tests.support.worlds.world_traces import WorldTraces

ROLES = {"ken": ["approver"], "rosa": ["approver", "operator"], "mei": ["approver", "lead"], "ada": ["auditor"]}
NUMBERS = count(1)


def policy(**tokens: str) -> ActivePolicy:
    """The demo's policy with people of every role, each with the token `token-<id>`."""
    documents = json.loads(msgspec.json.encode(dict(parse_bundle(read_folder(get_built_in_folder())).documents)))
    people = documents["reviewers.yaml"]["people"]
    people.append({"id": "ada", "name": "Ada Quist"})
    for person in people:
        person["roles"] = ROLES[person["id"]]
        person["login_sha256"] = token_sha256(tokens.get(person["id"], f"token-{person['id']}"))
        if person["id"] != "ada":
            person["public_key"] = base64.b64encode(token_sha256(person["id"])[:32].encode()).decode()
    return ActivePolicy(json.dumps(dict(parse_documents(documents).documents)))


def journal(at_ms: int) -> dict[str, Any]:
    """What every event of the desk's journal begins with."""
    seq = next(NUMBERS)
    cause = Cause(topic="approval.verdicts", partition=0, offset=seq)
    return {"cause": cause, "at_ms": at_ms, "seq": seq, "control_offset": 0, "logic_version": 1}


class FoldedDesk:
    """A desk view that is folded from the events that a test supplies."""

    def __init__(self, index: Index | None = None) -> None:
        self._index = index
        self.titles = KeyringTitleReader(NoKeyring())
        self._fold, self._version = DeskFold(self._decrypt_title), 0
        self._changed = threading.Condition()
        self._is_closed = False

    def _decrypt_title(self, cached: CachedTitle) -> None:
        (cached.title,) = self.titles.open([cached.sealed])

    def close(self) -> None:
        """Wake whoever waits for a change, as the real view does."""
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()

    def apply(self, *events: Event) -> None:
        """Apply events to the fold and the index."""
        if self._index is not None:
            self._index.apply(events)
        with self._changed:
            for event in events:
                self._fold.apply(event)
                self._version += 1
            self._changed.notify_all()

    def ask(
        self, request_id: str, payload: Any = None, *, age_sec: int = 60, left_sec: int = 600, **overrides: Any
    ) -> str:
        """Open a request."""
        now_ms = time.time_ns() // 1_000_000
        content = json.dumps(payload if payload is not None else {"service": "web", "version": "1.4.2"}).encode()
        values: dict[str, Any] = {
            "kind": "intent",
            "origin": "gate",
            "reply_key": "deployer",
            "tenant": "default",
            "desk": "desk",
            "queue": "ops-approvers",
            "job_id": f"job-{request_id}",
            "agent_id": "deployer",
            "agent_owner": "rosa",
            "agent_version": "1.4",
            "topic": "job.deploy.web",
            "risk_tags": ["prod", "write"],
            "payload": wrap_unencrypted(content, b"s" * 16),
            "job_hash": "h" * 64,
            "rules": [RuleRef(layer="change-control", id="hold-production-changes", content_hash="c", decision="DENY")],
            "reason": "A change to production waits for a second pair of eyes",
            "constraints": '{"max_runtime_sec":900}',
            "policy_snapshot": POLICY.bundle.snapshot_name,
            "policy_digest": POLICY.bundle.snapshot_digest,
            "attempt": 1,
            "created_at_ms": now_ms - age_sec * 1000,
            "expires_at_ms": now_ms + left_sec * 1000,
            "facts": [Fact(name="anomaly_score", value=0.2, source="computed")],
            "tier": "high",
            **overrides,
        }
        asked = ApprovalRequest(request_id=request_id, **values)
        opened = RequestOpened(
            **journal(asked.created_at_ms),
            **{
                name: getattr(asked, name)
                for name in "request_id kind queue job_id agent_id topic title reason expires_at_ms tier".split()
            },
        )
        self.apply(asked, opened)
        return request_id

    def claim(self, request_id: str, person: str) -> None:
        """Record that a person has claimed a request."""
        now_ms = time.time_ns() // 1_000_000
        self.apply(
            Handled(
                **journal(now_ms),
                request_id=request_id,
                job_id="",
                handling_id=f"h{next(NUMBERS)}",
                action="claim",
                by=f"person/{person}",
                until_ms=now_ms + 300_000,
                queue="ops-approvers",
            )
        )

    def decide(self, request_id: str, person: str, word: Any = "approve", reason: str | None = None) -> None:
        """Somebody has decided a request."""
        request = self.find(request_id)
        assert request is not None
        now_ms = time.time_ns() // 1_000_000
        ids: dict[str, Any] = {"request_id": request_id, "job_id": request.job_id}
        verdict_accepted = VerdictAccepted(
            **journal(now_ms), **ids, verdict_id=f"v{next(NUMBERS)}", approver_id=person, verdict=word, reason=reason
        )
        outcome: Any = "approved" if word == "approve" else "denied"
        waited_ms = now_ms - request.created_at_ms
        resolved = Resolved(
            **journal(now_ms), **ids, agent_id=request.agent_id, outcome=outcome, by=person, waited_ms=waited_ms
        )
        self.apply(verdict_accepted, resolved)

    def open_second_review(self, request_id: str, second_id: str, person: str, reason: str) -> None:
        """Record an approval, and open a second review of it."""
        self.decide(request_id, person, reason=reason)
        request = self.find(request_id)
        assert request is not None
        now_ms = time.time_ns() // 1_000_000
        ids: dict[str, Any] = {"job_id": request.job_id, "agent_id": request.agent_id, "queue": request.queue}
        ids["expires_at_ms"] = now_ms + 600_000
        drawn = SecondReviewDrawn(
            **journal(now_ms),
            **ids,
            request_id=request_id,
            probability="1",
            drawn=True,
            epoch=1,
            before_grant=False,
            second_request_id=second_id,
        )
        more: dict[str, Any] = {"kind": "second_review", "topic": request.topic, "reason": request.reason}
        self.apply(drawn, RequestOpened(**journal(now_ms), **ids, **more, request_id=second_id))

    def alarm(self, code: str, message: str) -> None:
        """Record an alarm."""
        self.apply(Alarmed(**journal(time.time_ns() // 1_000_000), code=code, message=message))

    def refresh(self) -> None: ...

    def await_change(self, since: int, timeout_sec: float) -> int:
        with self._changed:
            self._changed.wait_for(lambda: self._version > since or self._is_closed, timeout_sec)
            return self._version

    def requests(self, queue: str | None = None, *, reader: str | None = None) -> list[Request]:
        return self._fold.open(queue=queue, now_ms=time.time_ns() // 1_000_000, reader=reader)

    def closed(
        self,
        wanted: Callable[[Request], bool] = lambda _: True,
        *,
        topic: str | None = None,
        reader: str | None = None,
        voter: str | None = None,
        count_max: int = 50,
    ) -> list[Request]:
        return list(
            islice(filter(wanted, self._fold.closed(topic=topic, voter=voter, now_ms=0, reader=reader)), count_max)
        )

    def find(self, request_id: str, keys: Any = None, *, reader: str | None = None) -> Request | None:
        request = self._fold.find(request_id, now_ms=time.time_ns() // 1_000_000, reader=reader)
        texts = self._fold.texts(request_id)
        return (
            request
            if request is None or texts is None or keys is None
            else add_decrypted_texts(request, texts, keys(request_id))
        )

    def restrict_content(self, rule: ContentRule) -> None:
        self._fold.content_rule = rule

    def select_readable(self, reader: str, request_ids: Collection[str] | None = None) -> set[str]:
        return self._fold.select_readable(reader, request_ids, time.time_ns() // 1_000_000)

    def second_reviews(self, reader: str) -> list[Request]:
        with self._changed:
            return self._fold.second_reviews(now_ms=time.time_ns() // 1_000_000, reader=reader)

    def possible_probes(self, reader: str) -> set[tuple[str, str]]:
        return self._fold.possible_probes(reader)

    def probe_sources(self) -> dict[str, str]:
        return self._fold.probe_sources()

    def real_requests(self) -> list[Request]:
        return self._fold.real_requests(time.time_ns() // 1_000_000)

    def scores(self) -> list[Score]:
        return self._fold.scores()

    def alarms(self) -> list[Alarmed]:
        return self._fold.alarms()

    def record(self, person: str) -> ReviewerRecord:
        return self._fold.record(person)

    def records(self) -> list[ReviewerRecord]:
        return self._fold.records()


class FakeReviewer:
    """A fake reviewer client: it records each call and returns the answer that the test has set."""

    def __init__(self, person: str, web_ui: WebUi) -> None:
        self._person, self._page = person, web_ui

    def keys(self, request_id: str) -> NoKeyring:
        return NoKeyring()

    def record_access(
        self, request_id: str, shown_ms: int | None = None, *, whole: bool = False, once: bool = False
    ) -> None:
        if not once:
            self._page.looks.put((self._person, request_id, shown_ms))

    def trace(self, request_id: str, *, before: str = "") -> Trace:
        traces = self._page.traces
        return Trace() if traces is None else traces.read(self._person, request_id=request_id, before=before)

    def job_trace(self, *job: Any, before: str = "") -> Trace:
        if self._page.traces is None:
            raise KeyRefused(NOT_A_READER, "this test has no traces")
        return self._page.traces.read(self._person, job=job, before=before)

    def view(self, request_id: str, timeout_sec: float) -> str:
        self._page.done.append((self._person, "view", request_id))
        return '{"token":"unmasked"}'

    def deny_many(self, ids: list[str], reason: str, timeout_sec: float) -> list[VerdictAnswer]:
        self._page.done.append((self._person, "deny_many", ids, reason))
        return [self._page.answer for _ in ids]

    def approve_many(self, ids: list[str], reason: str, timeout_sec: float, **overrides: Any) -> list[VerdictAnswer]:
        self._page.done.append((self._person, "approve_many", ids, reason, overrides))
        return [self._page.answer for _ in ids]

    def __getattr__(self, word: str) -> Any:
        def do(*values: Any, **overrides: Any) -> VerdictAnswer:
            self._page.done.append((self._person, word, *values, *([overrides] if overrides else [])))
            return self._page.answer

        return do


class FakeAuditor:
    """The audit store, with nothing in it but what a test puts there."""

    def __init__(self) -> None:
        self.rows: list[list[Any]] = []
        self.columns: list[str] = ["held", "decided"]

    def health(self) -> dict[str, Any]:
        return {}

    def query(self, sql: str, *, raw: bool = False) -> Table:
        return Table(self.columns, [], self.rows)

    def proof(self, job_id: str, agent_id: str) -> bytes:
        if job_id == "unknown":
            raise NoSuchJob("no such job")
        return msgspec.json.encode({"job_id": job_id, "agent_id": agent_id})

    def timeline(self, job_id: str) -> Table:
        return Table(
            ["timestamp", "topic", "partition", "offset", "type", "request_id", "outcome", "by", "reason", "body"],
            [],
            self.rows,
        )


class FakeControlClient:
    """A control client that records its commands in ``sent_commands``."""

    def __init__(self) -> None:
        self.sent_commands: list[tuple[str, ...]] = []

    def get_state(self) -> ControlStatus:
        return ControlStatus(paused=["topic:job.crm.*"], policy_snapshot=POLICY.bundle.snapshot_name)

    def get_latest(self) -> ControlState:
        return ControlState()

    def send_command(self, person: str, action: str, scope: str, reason: str) -> CommandResult:
        self.sent_commands.append((person, action, scope, reason))
        return CommandResult(command_id="c1", acknowledged=1)

    def set_level(self, signer: str, agent_id: str, level: int, domain: str, reason: str) -> CommandResult:
        self.sent_commands.append((signer, "set_level", agent_id, str(level), domain, reason))
        return CommandResult(command_id="c1", acknowledged=1)

    def report_incident(self, signer: str, agent_id: str, kind: str, note: str, job_id: str) -> None:
        self.sent_commands.append((signer, "incident", agent_id, kind, note, job_id))

    def is_in_scope(self, scope: str, agent_id: str, topic: str, tags: tuple[str, ...], job_id: str) -> bool:
        return is_covered(scope, agent_id, topic, tags, job_id)

    def validate_scope(self, scope: str) -> str | None:
        return find_scope_fault(scope)


def keep_session(client: httpx2.Client, first_page: httpx2.Response) -> None:
    """Send the session's token from now on, as a browser without JavaScript does: in the address it comes from."""
    client.headers["referer"] = str(first_page.url)


class WebUi:
    """The web application with all its dependencies, which a test can control."""

    def __init__(self, run_dir: Path) -> None:
        self.index_ms = time.time_ns() // 1_000_000
        """The index's clock. It stands still, so the index is up to date until a test moves it."""
        self.index = Index(run_dir / "index", PROJECTIONS, lambda: self.index_ms)
        self.index.mark_alive(self.index_ms)
        self.desk, self.auditor, self.control_client = FoldedDesk(self.index), FakeAuditor(), FakeControlClient()
        self.done: list[tuple[Any, ...]] = []
        self.looks: queue.SimpleQueue[tuple[Any, ...]] = queue.SimpleQueue()
        self.answer = VerdictAnswer(request_id="", verdict_id="v", status="accepted")
        self.policy = POLICY
        self.traces: WorldTraces | None = None
        self.run_dir = run_dir
        sessions = Sessions(b"k" * KEY_BYTES, run_dir / "logouts")
        self.app_state = AppState(
            desk=self.desk,
            reviewer_for=lambda person: cast(Any, FakeReviewer(person, self)),
            policy=lambda: self.policy,
            publishing=keyless_publishing(run_dir, lambda: self.policy),
            control=self.control_client,
            auditor=cast(Any, self.auditor),
            index=self.index,
            titles=TitleIndex(self.index, KeyringTitleReader(NoKeyring()), lambda: self.index_ms),
            sessions=sessions,
            logins=Logins(run_dir),
            devices=Devices(run_dir / "devices", sessions),
            outbox=Outbox(run_dir / "outbox"),
        )
        self.changes = ChangeFeed(self.app_state)
        self.sender = OutboxSender(self.app_state)
        self.app = make_app(self.app_state, self.changes)

    def browser(self, person: str = "") -> TestClient:
        """Return a new test client, logged in as `person` if one is given."""
        client = TestClient(self.app, base_url="http://127.0.0.1:8000", follow_redirects=True)
        if person:
            answer = client.post("/login", data={"secret": f"token-{person}"})
            assert answer.url.path == "/", answer.text
            keep_session(client, answer)
        return client

    def close(self) -> None:
        """End the thread that waits for changes."""
        self.desk.close()  # first, or every test would wait a second for that thread
        self.changes.close()
        self.index.close()
        self.sender.close()


@contextmanager
def serve_offline(folder: Path) -> Iterator[WebUi]:
    """Serve a web UI without Kafka during the block."""
    web_ui = WebUi(folder)
    with (
        listen(folder / WEB_ENDPOINT_FILE, "web_port", 0, "127.0.0.1", "http") as port,
        serve_in_thread(web_ui.app, port),
        closing(web_ui),
    ):
        web_ui.app_state.web_url = f"http://127.0.0.1:{port.getsockname()[1]}"
        yield web_ui


POLICY = policy()
