"""The key service: gives encryption keys in answer to signed requests.

Agents get the keys of their own jobs, and can create the key of the current month. Worker pools get the keys of jobs.
Reviewers get the keys for the texts of an approval request, and the key of a held output only after the desk has
recorded that they viewed it. The steps and the auditor get seeds, and only `outputs` and the auditor those of held
outputs. Reviewers, the page and notify get the keys of all titles, which open nothing else. Operators erase, and get no
key. A request is valid once and for 60 s.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import cache
from http import HTTPStatus
from pathlib import Path
from typing import Final

import msgspec
from prometheus_client import Counter, Histogram

from sluicegate.processors.keys.ledger import Ledger
from sluicegate.schemas.errors import BadInput, KeyErased, NoSuchKey, SealingError, SluicegateError
from sluicegate.schemas.events import KeyIssued
from sluicegate.schemas.ids import AGENT_POOL, WORKFLOW
from sluicegate.schemas.key_ids import KeyId, month_of, parse_key_id, request_digits
from sluicegate.schemas.titles import title_key
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.keys.identity import AHEAD_MAX_MS, MEMBER_MARK, STALE_AFTER_MS, Keys, principal_of
from sluicegate.streams.keys.request import (
    BODY_BYTES_MAX,
    ENDPOINT_FILE,
    PATH,
    WINDOW_MS,
    Erased,
    Key,
    KeyQuestion,
    KeyRefused,
    Seed,
    StoreCopy,
    StoreStatus,
    TitleKeys,
    parse_asked,
    question_message,
)
from sluicegate.streams.process.metrics import METRICS
from sluicegate.streams.process.network import Network, Service, ServiceHandler

CONNECTION_SEC_MAX: Final = 10
QUESTIONS_MAX: Final = 100_000
"""Questions that one asker may have within the time in which a nonce is remembered (two minutes)."""
VERBS: Final[dict[str, tuple[str, ...]]] = {
    **dict.fromkeys(("agent", "pool"), ("key",)),
    "person": ("key", "titles"),
    **dict.fromkeys(("web", "notify"), ("titles",)),
    **dict.fromkeys(("gate", "outputs", "workflows"), ("seed",)),
    "auditor": ("seed", "titles", "backup"),
    "operator": ("erase",),
}
"""What each kind of principal may ask for, besides `status`."""

Viewed = Callable[[str, str], bool]
"""Whether the desk has committed that this person (second) viewed this request (first)."""
Carried = Callable[[str], Collection[str]]
"""The key ids of the envelopes that a request carries; none for a request that nobody opened."""

_ANSWERED: Final = (HTTPStatus.OK, HTTPStatus.GONE, HTTPStatus.NOT_FOUND)
_STATUS: Final = {
    "malformed": HTTPStatus.BAD_REQUEST,
    "not_yours": HTTPStatus.FORBIDDEN,
    "not_current": HTTPStatus.FORBIDDEN,
    "not_viewed": HTTPStatus.FORBIDDEN,
    "too_many": HTTPStatus.TOO_MANY_REQUESTS,
}


class KeyAnswers:
    """What the service answers, without HTTP. Safe to share between threads."""

    def __init__(
        self,
        ledger: Ledger,
        tenant: str,
        verifiers: Keys,
        viewed: Viewed,
        carried: Carried,
        clock: Callable[[], int] = now_ms,
    ) -> None:
        """``verifiers`` finds the key of who asks, such as ``agent/ID``."""
        self._ledger, self._tenant, self._verifiers = ledger, tenant, verifiers
        self._viewed, self._carried, self._clock = viewed, carried, clock
        self._began_ms = clock()
        self._nonces = Nonces()

    def answer(self, body: bytes, proved: Callable[[str], None]) -> msgspec.Struct:
        """What a signed question asks for. ``proved`` is told who asks, once that is sure.

        Raises KeyRefused, saying why; KeyErased; NoSuchKey; BadInput; Unavailable if the store cannot say.
        """
        asked, question = parse_asked(body)
        kind, name = principal_of(asked.by)
        verifier = self._verifiers(asked.by) if kind in VERBS and name else None
        if verifier is None:
            raise KeyRefused("unknown_key", f"`{asked.by[:80]}` is not in the active policy; add it and publish")
        if not verifier.verify(question_message(asked.by, asked.question), asked.signature):
            raise KeyRefused("bad_signature", f"this request is not signed by `{asked.by}`")
        self._check_fresh(asked.by, question)
        proved(asked.by)
        if question.verb == "status":
            self._ledger.compare()
            status = self._ledger.status()
            return status if kind == "operator" else StoreStatus(0, 0, [])  # it names agents
        if question.verb not in VERBS[kind]:
            raise KeyRefused("not_yours", f"`{asked.by}` may not ask for `{question.verb}`")
        if question.verb == "backup":
            return StoreCopy(self._ledger.backup())
        if question.verb == "titles":
            return self._title_keys(question.key_ids)
        if question.verb != "erase":
            return self._key(kind, name, question)
        if MEMBER_MARK in asked.by:  # neither `revoke` nor a backup undoes what a thief has erased
            raise KeyRefused("not_yours", "an enrolled operator may not erase; do it on the host that enrolled you")
        if question.erasure is None:
            raise KeyRefused("malformed", "the request does not say what to erase")
        return Erased(self._ledger.erase(question.erasure, asked.by))

    def _key(self, kind: str, name: str, question: KeyQuestion) -> Key | Seed:
        try:
            key_id = parse_key_id(question.key_id)
        except SealingError as error:
            raise KeyRefused("malformed", str(error)) from None
        if key_id.tenant != self._tenant:
            raise KeyRefused("not_yours", f"`{question.key_id}` belongs to another tenant than `{self._tenant}`")
        if question.verb == "seed":
            self._check_service(kind, key_id, question)
            return self._ledger.seed(key_id, question.create)
        if kind == "agent":
            self._check_agent(name, key_id, question)
        elif kind == "pool":
            _check_pool(name, key_id, question)
        else:
            self._check_person(name, key_id, question)
        key = Key(self._ledger.seed(key_id, question.create).key(key_id))
        if kind == "person":
            self._ledger.record_issued(
                KeyIssued(
                    agent_id=key_id.agent_id,
                    request_id=question.request_id or "",
                    person=name,
                    records_looks=question.records_looks,
                )
            )
        return key

    def _title_keys(self, key_ids: list[str]) -> TitleKeys:
        found = TitleKeys({}, self._ledger.generation())
        for text in key_ids:
            with suppress(SealingError):  # one key that is gone must not hide the other titles
                key_id = parse_key_id(text)
                if key_id.tenant == self._tenant and not key_id.request and not self._ledger.lacks(key_id):
                    found.keys[text] = title_key(self._ledger.seed(key_id).key(key_id))
        return found

    def _check_fresh(self, by: str, question: KeyQuestion) -> None:
        now = self._clock()
        if question.tenant != self._tenant:
            raise KeyRefused(
                "not_yours", f"this service is for tenant `{self._tenant}`, not for `{question.tenant[:80]}`"
            )
        if abs(now - question.issued_at_ms) > WINDOW_MS:
            raise KeyRefused(
                "stale",
                f"the request's time differs by more than {WINDOW_MS // 1000} s; check the clock, and try again",
            )
        if question.issued_at_ms < self._began_ms:
            # This process does not know earlier requests, so one of them could be a repetition.
            raise KeyRefused("stale", "the request is older than this service process; try again")
        self._nonces.use(by, question.nonce, now)

    def _check_agent(self, name: str, key_id: KeyId, question: KeyQuestion) -> None:
        if key_id.agent_id != name or key_id.request:
            raise KeyRefused("not_yours", f"`{question.key_id}` is not the key of a job of agent `{name}`")
        now = self._clock()
        if question.create and not month_of(now - STALE_AFTER_MS) <= key_id.month <= month_of(now + AHEAD_MAX_MS):
            raise KeyRefused("not_current", f"a new key must be for the current month, not for {key_id.month}")

    def _check_service(self, kind: str, key_id: KeyId, question: KeyQuestion) -> None:
        if key_id.request and kind not in ("outputs", "auditor"):
            raise KeyRefused("not_yours", f"`{kind}` gets no keys of held outputs")
        if question.create and (kind != "workflows" or not key_id.agent_id.startswith(WORKFLOW)):
            raise KeyRefused("not_yours", f"`{kind}` may not make keys of `{key_id.agent_id}`")
        if question.create and key_id.month > month_of(self._clock() + AHEAD_MAX_MS):
            raise KeyRefused("not_current", f"the month {key_id.month} has not begun here; check the clocks")

    def _check_person(self, name: str, key_id: KeyId, question: KeyQuestion) -> None:
        request_id = question.request_id
        if not request_id or question.create or question.key_id not in self._carried(request_id):
            raise KeyRefused("not_yours", f"`{question.key_id}` is not a key of the approval request that you named")
        if key_id.request and (key_id.request != request_digits(request_id) or not self._viewed(request_id, name)):
            text = f"`{name}` has not viewed the output of request `{request_id[:80]}`; view it first"
            raise KeyRefused("not_viewed", text)


def _check_pool(name: str, key_id: KeyId, question: KeyQuestion) -> None:
    if name == AGENT_POOL:  # a door reads the results of all agents, also of those without a token
        raise KeyRefused("not_yours", f"pool `{name}` gets no keys; a door asks in the name of the agent")
    if key_id.request or question.create:
        raise KeyRefused(
            "not_yours", f"`{question.key_id}` is not the key of a job, and pool `{name}` gets no other keys"
        )


class Nonces:
    """Which questions were answered, for as long as their times could be taken for now."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._seen: dict[str, tuple[set[str], deque[tuple[int, str]]]] = {}

    def use(self, by: str, nonce: str, now: int) -> None:
        """Take a nonce of one asker. Raises KeyRefused: `repeated`, or `too_many` where it cannot be remembered."""
        with self._lock:
            known, order = self._seen.setdefault(by, (set(), deque()))
            while order and order[0][0] < now - 2 * WINDOW_MS:
                known.discard(order.popleft()[1])
            if nonce in known:
                raise KeyRefused("repeated", "this request was already sent; use a new nonce")
            if len(order) >= QUESTIONS_MAX:
                most = f"more than {QUESTIONS_MAX} requests of `{by}` in {2 * WINDOW_MS // 1000} s"
                raise KeyRefused("too_many", f"{most}; wait, and cache the keys")
            known.add(nonce)
            order.append((now, nonce))


class KeyService(Service):
    """The HTTP server around `KeyAnswers`."""

    def __init__(self, answers: KeyAnswers, run_dir: Path, port: int = 0, network: Network | None = None) -> None:
        """``port`` 0 picks a free one. Raises Unavailable when the port is taken."""
        super().__init__(_handler(answers), "keys", run_dir / ENDPOINT_FILE, port, network)
        write_private(run_dir / ENDPOINT_FILE, self.endpoint.encode() + b"\n", replace=True)


@cache
def _meters() -> tuple[Counter, Histogram]:
    answered = Counter("sluicegate_key_requests_total", "Answers of the key service.", ["status"], registry=METRICS)
    answered.labels(HTTPStatus.SERVICE_UNAVAILABLE.value)  # from 0, so that an alert sees the first one
    return answered, Histogram("sluicegate_key_request_duration_seconds", "Time for one answer.", registry=METRICS)


def _handler(answers: KeyAnswers) -> type[ServiceHandler]:
    answered, took = _meters()

    class KeyHandler(ServiceHandler):
        protocol_version = "HTTP/1.1"  # who asks for a key asks for more: the connection stays open
        timeout = CONNECTION_SEC_MAX

        def do_POST(self) -> None:  # noqa: N802  # the base class names it so
            with took.time():
                status, found = _reply(self.path, lambda: answers.answer(self._body(), self.proved))
            answered.labels(int(status)).inc()
            headers = {"Content-Type": "application/json", "Cache-Control": "no-store"}
            if status not in _ANSWERED or self.path != PATH:  # the question may not have been read
                headers["Connection"] = "close"
            self.answer(status, msgspec.json.encode(found), headers)

        def _body(self) -> bytes:
            text = self.headers.get("Content-Length", "")
            length = int(text) if text.isascii() and text.isdigit() and len(text) < 10 else -1
            if not 0 <= length <= BODY_BYTES_MAX:
                raise KeyRefused("malformed", f"`Content-Length` must be a number up to {BODY_BYTES_MAX}")
            return self.rfile.read(length)

    return KeyHandler


def _reply(path: str, answer: Callable[[], msgspec.Struct]) -> tuple[HTTPStatus, object]:
    if path != PATH:
        return HTTPStatus.NOT_FOUND, {"code": "nothing_here", "error": f"unknown address; use `POST {PATH}`"}
    try:
        return HTTPStatus.OK, answer()
    except KeyRefused as error:
        return _STATUS.get(error.code, HTTPStatus.UNAUTHORIZED), {"code": error.code, "error": str(error)}
    except KeyErased as error:
        return HTTPStatus.GONE, {"code": "erased", "error": str(error)}
    except NoSuchKey as error:
        return HTTPStatus.NOT_FOUND, {"code": "unknown_unit", "error": str(error)}
    except (BadInput, SealingError) as error:
        return HTTPStatus.BAD_REQUEST, {"code": "bad_input", "error": str(error)}
    except SluicegateError as error:
        return HTTPStatus.SERVICE_UNAVAILABLE, {"code": "unavailable", "error": str(error)}
