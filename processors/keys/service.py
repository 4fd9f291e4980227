"""Decide who gets which encryption key, and serve the keys over HTTP.

Payloads and outputs in the log are encrypted, so access to Kafka alone does not reveal them. A caller signs a request,
and what it may get depends on who it is:

    an agent                   the keys of its own jobs; it can create those of the current month
    the agent API              the same in an agent's name, and their seeds, as does an agent with `key_seeds`
    a worker pool              the keys of the jobs for which it has a voucher, their lookups and unreviewed outputs
    a reviewer                 the keys of a request that they may read; that of a held output after a recorded view
    a model                    the key of an open approval request that it is asked to answer
    gate, workflows            seeds, from which the keys of jobs derive; the gate also those of lookups
    outputs, the auditor       seeds, including those of held outputs; the auditor also gets backups
    an operator                no keys, but an operator can erase them

The keys of titles decrypt nothing else. The auditor, the web UI and notify get all of them, and a reviewer gets those
of the requests and permits that they may read (`grounds.py`). A person also gets the earlier calls of a request that
they may read, as texts and not as keys (`traces.py`).

To prevent replays, a request is valid for 60 s, each replica answers it only once, and its nonce can tie it to one
connection.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import cache
from hmac import compare_digest
from http import HTTPStatus
from itertools import zip_longest
from pathlib import Path
from typing import Final

import msgspec
from prometheus_client import Counter, Histogram

from sluicegate.processors.keys.grounds import Readable
from sluicegate.processors.keys.ledger import KeyManager
from sluicegate.processors.keys.traces import TraceBuilder
from sluicegate.schemas.errors import BadInput, KeyErased, NoSuchKey, SealingError, SluicegateError
from sluicegate.schemas.events import KeyIssued, TraceViewed
from sluicegate.schemas.ids import AGENT_POOL, BY_MODEL, WORKFLOW
from sluicegate.schemas.key_ids import (
    LOOKED_UP,
    UNREVIEWED,
    KeyId,
    parse_key_id,
    request_digits,
    to_job_key_id,
    to_month,
)
from sluicegate.schemas.sealing import LeafKeyring
from sluicegate.schemas.titles import title_key
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.control.scopes import format_job_scope
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.keys.identity import (
    AHEAD_MAX_MS,
    MEMBER_SEPARATOR,
    STALE_AFTER_MS,
    VerifierLookup,
    parse_principal,
)
from sluicegate.streams.keys.request import (
    BODY_BYTES_MAX,
    CHANNEL_MARK,
    ENDPOINT_FILE,
    INSTANCE_ENDPOINT_FILE,
    NOT_A_READER,
    PATH,
    WINDOW_MS,
    ErasureResult,
    KeyBatch,
    KeyRefused,
    KeyRequest,
    KeyResponse,
    ReadableGrounds,
    Seed,
    SignedRequest,
    StoreCopy,
    StoreStatus,
    TitleKeys,
    build_request_message,
    derive_key,
    name_channel,
    parse_request,
)
from sluicegate.streams.keys.seeds import SeedSource, cache_seeds
from sluicegate.streams.keys.store import KeysMissing
from sluicegate.streams.keys.traces import Trace
from sluicegate.streams.keys.vouchers import make_voucher
from sluicegate.streams.process.metrics import get_metrics
from sluicegate.streams.process.network import Network, Service, ServiceHandler

CONNECTION_SEC_MAX: Final = 10
REQUESTS_PER_CALLER_MAX: Final = 100_000
"""How many requests one caller may send within the time for which a nonce is remembered (two minutes)."""
VERBS: Final[dict[str, tuple[str, ...]]] = {
    "agent": ("key",),
    "pool": ("key", "keys"),
    "person": ("key", "titles", "readable", "trace"),
    "model": ("key",),
    **dict.fromkeys(("web", "notify"), ("titles",)),
    **dict.fromkeys(("gate", "outputs", "workflows"), ("seed",)),
    "auditor": ("seed", "titles", "backup"),
    "operator": ("erase",),
}
"""What each kind of principal may ask for, besides `status`."""

HasViewed = Callable[[str, str], bool]
"""Takes a request id and a person's id, and returns whether the desk has recorded that person's view."""
KeyIdLookup = Callable[[str], Collection[str]]
"""Takes a request id, and returns the key ids of the request's envelopes. An unknown request has none."""

_KEEP_ALIVE_STATUSES: Final = (HTTPStatus.OK, HTTPStatus.GONE, HTTPStatus.NOT_FOUND)
_STATUS_BY_CODE: Final = {
    "malformed": HTTPStatus.BAD_REQUEST,
    "not_yours": HTTPStatus.FORBIDDEN,
    NOT_A_READER: HTTPStatus.FORBIDDEN,
    "not_current": HTTPStatus.FORBIDDEN,
    "not_viewed": HTTPStatus.FORBIDDEN,
    "too_many": HTTPStatus.TOO_MANY_REQUESTS,
}


class KeyResponder:
    """The logic of the key service, independent of HTTP. Safe to share between threads."""

    def __init__(
        self,
        manager: KeyManager,
        tenant: str,
        verifiers: VerifierLookup,
        has_viewed: HasViewed,
        get_key_ids: KeyIdLookup,
        clock: Callable[[], int] = now_ms,
        may_hold_seeds: Callable[[str], bool] = lambda _: False,
        asks_model: Callable[[str, str], bool] = lambda _request, _model: False,
        *,
        check_grounds: Callable[[str, Collection[str]], Readable] = lambda _by, _grounds: Readable(),
        voucher_key: bytes | None = None,
        traces: TraceBuilder | None = None,
    ) -> None:
        """``verifiers`` finds the public key of a caller, such as ``agent/ID``.

        ``may_hold_seeds`` takes an agent's id, and returns whether the policy lets that agent have seeds.
        ``asks_model`` takes the ids of a request and a model, and returns whether the request is open for that model.
        ``check_grounds`` is `GroundChecker.check`, and ``voucher_key`` is the key with which the gate makes vouchers.
        Without them, people and pools get no keys. Without ``traces``, nobody gets a trace.
        """
        self._check_grounds, self._voucher_key, self._traces = check_grounds, voucher_key, traces
        self._may_hold_seeds, self._asks_model = may_hold_seeds, asks_model
        self._manager, self._tenant, self._verifiers = manager, tenant, verifiers
        self._has_viewed, self._get_key_ids, self._clock = has_viewed, get_key_ids, clock
        self._began_ms = clock()
        self._nonces = NonceCache()

    def answer(self, body: bytes, channel: str, on_authenticated: Callable[[str], None]) -> msgspec.Struct:
        """Answer a signed request. ``on_authenticated`` is called with the caller's id once it is authenticated.

        ``channel`` is the `name_channel` of the connection on which the request has arrived.

        Raises KeyRefused, saying why; KeyErased; NoSuchKey; BadInput; Unavailable if the store cannot answer.
        """
        signed, request = parse_request(body)
        kind, name = self._authenticate(signed.by, signed.question, signed.signature)
        self._check_fresh(signed.by, request, channel)
        on_authenticated(signed.by)
        if request.verb == "status":
            if kind == "operator":  # the full status names agents
                return self._manager.status()
            self._manager.sync_if_changed()
            return StoreStatus(0, 0, [])
        if request.verb not in VERBS[kind]:
            raise KeyRefused("not_yours", f"`{signed.by}` may not ask for `{request.verb}`")
        if request.verb == "backup":
            return StoreCopy(self._manager.backup())
        if request.verb == "titles":
            readable = self._check_grounds(signed.by, request.grounds) if kind == "person" else Readable(reads_all=True)
            return self._collect_title_keys(request, readable)
        if request.verb == "readable":
            readable = self._check_grounds(signed.by, request.grounds)
            return ReadableGrounds(request.grounds if readable.reads_all else [*readable.key_ids])
        if request.verb == "trace":
            return self._issue_trace(signed.by, request)
        if request.verb == "keys":
            return self._collect_job_keys(name, request)
        if request.verb != "erase":
            with_seed = kind == "agent" and (self._is_from_agent_api(signed) or self._may_hold_seeds(name))
            return self._issue_key(signed.by, request, with_seed=with_seed)
        if MEMBER_SEPARATOR in signed.by:  # neither `revoke` nor a backup can undo an erasure with a stolen key
            raise KeyRefused("not_yours", "an enrolled operator may not erase; do it on the host that enrolled you")
        if request.erasure is None:
            raise KeyRefused("malformed", "the request does not say what to erase")
        return ErasureResult(self._manager.erase(request.erasure, signed.by))

    def _authenticate(self, by: str, question: bytes, signature: bytes) -> tuple[str, str]:
        """Return the kind and name of the principal who has signed a request. Raises KeyRefused."""
        kind, name = parse_principal(by)
        verifier = self._verifiers(by) if kind in VERBS and name else None
        if verifier is None:
            raise KeyRefused("unknown_key", f"`{by[:80]}` is not in the active policy; add it and publish")
        if not verifier.verify(build_request_message(by, question), signature):
            raise KeyRefused(
                "bad_signature",
                f"this request is not signed by `{by}`; if its key was renewed, restart with the new one",
            )
        return kind, name

    def _is_from_agent_api(self, signed: SignedRequest) -> bool:
        if not signed.via:
            return False
        return self._authenticate(signed.via, signed.question, signed.via_signature) == ("pool", AGENT_POOL)

    def _issue_key(self, by: str, request: KeyRequest, *, with_seed: bool) -> KeyResponse | Seed:
        """Return the requested key or seed, or raise KeyRefused. A key for a reviewer is recorded in the log."""
        kind, name = parse_principal(by)
        try:
            key_id = parse_key_id(request.key_id)
        except SealingError as error:
            raise KeyRefused("malformed", str(error)) from None
        if key_id.tenant != self._tenant:
            raise KeyRefused("not_yours", f"`{request.key_id}` belongs to another tenant than `{self._tenant}`")
        if request.verb == "seed":
            self._check_service(kind, key_id, request)
            return self._manager.get_seed(key_id, request.create)
        if kind == "agent":
            self._check_agent(name, key_id, request)
        elif kind == "pool":
            self._check_pool(name, key_id, next(iter(request.grounds), ""), request)
        elif kind == "model":
            self._check_model(name, key_id, request)
        else:
            self._check_named_request(name, key_id, request)
            self._check_reader(by, request)
        get_seed = self._share_seeds()
        key = KeyResponse(derive_key(key_id, get_seed, request.create))
        if with_seed and key_id.trigger is None:
            # `_check_agent` allows only job keys. Held outputs have another tree, about which this seed says nothing.
            key.seed = get_seed(key_id, False)
        if kind in ("person", "model"):
            self._manager.record_issued(
                KeyIssued(
                    agent_id=key_id.agent_id,
                    request_id=request.request_id or "",
                    person=name if kind == "person" else BY_MODEL + name,
                    records_looks=request.records_looks and kind == "person",
                )
            )
        return key

    def _issue_trace(self, by: str, request: KeyRequest) -> Trace:
        """Return the requested trace, after the log has recorded whose content the person gets."""
        if self._traces is None:
            raise KeyRefused("not_yours", "this key service has no traces")
        trace = self._traces.build(by, request, _RequestKeyring(self._share_seeds()))
        if shown := [call for call in trace.calls if call.omission is None]:
            self._manager.record_issued(
                TraceViewed(
                    agent_id=shown[-1].agent_id,
                    request_id=request.request_id or "" if request.job is None else "",
                    person=parse_principal(by)[1],
                    jobs=[format_job_scope(call.agent_id, call.job_id) for call in shown],
                    nonce=request.nonce,
                )
            )
        return trace

    def _share_seeds(self) -> SeedSource:
        """Return a source of seeds for one request, which reads each seed from the store only once."""
        return cache_seeds(self._manager.get_seed, {})

    def _collect_job_keys(self, pool: str, request: KeyRequest) -> KeyBatch:
        batch, get_seed = KeyBatch({}), self._share_seeds()
        for text, voucher in zip(request.key_ids, request.grounds, strict=False):
            with suppress(SealingError, KeysMissing):  # one key that is gone or refused must not delay the other jobs
                key_id = parse_key_id(text)
                self._check_pool(pool, key_id, voucher, request)
                if key_id.tenant == self._tenant:
                    batch.keys[text] = derive_key(key_id, get_seed)
        return batch

    def _collect_title_keys(self, request: KeyRequest, readable: Readable) -> TitleKeys:
        title_keys, get_seed = TitleKeys({}, self._manager.generation() + readable.stamp), self._share_seeds()
        for text, ground in zip_longest(request.key_ids, request.grounds, fillvalue=""):
            with suppress(SealingError, KeysMissing):  # one key that is gone must not hide the other titles
                key_id = parse_key_id(text)
                if key_id.tenant == self._tenant and not key_id.request and readable.opens(ground, text):
                    title_keys.keys[text] = title_key(derive_key(key_id, get_seed))
        return title_keys

    def _check_fresh(self, by: str, request: KeyRequest, channel: str) -> None:
        """Refuse a request that is meant for another tenant or could be a replay."""
        now = self._clock()
        if request.tenant != self._tenant:
            raise KeyRefused(
                "not_yours", f"this service is for tenant `{self._tenant}`, not for `{request.tenant[:80]}`"
            )
        if abs(now - request.issued_at_ms) > WINDOW_MS:
            raise KeyRefused(
                "stale",
                f"the request's time differs by more than {WINDOW_MS // 1000} s; check the clock, and try again",
            )
        if request.issued_at_ms < self._began_ms:
            # This process does not know earlier requests, so this one could be a replay.
            raise KeyRefused("stale", "the request is older than this service process; try again")
        if request.nonce.startswith(CHANNEL_MARK) and not request.nonce.startswith(channel):
            raise KeyRefused(
                "misdirected",
                "the request was signed for another connection; a proxy must pass TLS through, and on loopback it "
                "must keep the port",
            )
        self._nonces.use(by, request.nonce, now)

    def _check_agent(self, name: str, key_id: KeyId, request: KeyRequest) -> None:
        if key_id.agent_id != name or key_id.request:
            raise KeyRefused("not_yours", f"`{request.key_id}` is not the key of a job of agent `{name}`")
        now = self._clock()
        if request.create and not to_month(now - STALE_AFTER_MS) <= key_id.month <= to_month(now + AHEAD_MAX_MS):
            raise KeyRefused("not_current", f"a new key must be for the current month, not for {key_id.month}")

    def _check_service(self, kind: str, key_id: KeyId, request: KeyRequest) -> None:
        # The texts of lookups are in the same tree as held outputs. The gate cannot read a topic with those outputs.
        may_read = kind in ("outputs", "auditor") or (kind, key_id.request) == ("gate", LOOKED_UP)
        if key_id.request and not may_read:
            raise KeyRefused("not_yours", f"`{kind}` gets no keys of held outputs")
        if request.create and (kind != "workflows" or not key_id.agent_id.startswith(WORKFLOW)):
            raise KeyRefused("not_yours", f"`{kind}` may not make keys of `{key_id.agent_id}`")
        if request.create and key_id.month > to_month(self._clock() + AHEAD_MAX_MS):
            raise KeyRefused("not_current", f"the month {key_id.month} has not begun here; check the clocks")

    def _check_model(self, name: str, key_id: KeyId, request: KeyRequest) -> None:
        if key_id.request or not self._asks_model(request.request_id or "", name):
            raise KeyRefused("not_yours", f"`{request.key_id}` is not the key of an open request for model `{name}`")
        self._check_named_request(name, key_id, request)

    def _check_named_request(self, name: str, key_id: KeyId, request: KeyRequest) -> None:
        request_id = request.request_id
        if not request_id or request.create or request.key_id not in self._get_key_ids(request_id):
            raise KeyRefused("not_yours", f"`{request.key_id}` is not a key of the approval request that you named")
        is_output = key_id.request not in ("", LOOKED_UP)
        if is_output and (key_id.request != request_digits(request_id) or not self._has_viewed(request_id, name)):
            text = f"`{name}` has not viewed the output of request `{request_id[:80]}`; view it first"
            raise KeyRefused("not_viewed", text)

    def _check_reader(self, by: str, request: KeyRequest) -> None:
        request_id = request.request_id or ""
        if not self._check_grounds(by, [request_id]).opens(request_id, request.key_id):
            raise KeyRefused(NOT_A_READER, f"you may not decide request `{request_id[:80]}`, so you cannot read it")

    def _check_pool(self, name: str, key_id: KeyId, voucher: str, request: KeyRequest) -> None:
        if name == AGENT_POOL:  # an agent API reads the results of all agents, also of those without a token
            raise KeyRefused("not_yours", f"pool `{name}` gets no keys; an agent API asks in the name of the agent")
        if key_id.request not in ("", UNREVIEWED, LOOKED_UP) or request.create:
            raise KeyRefused(
                "not_yours", f"`{request.key_id}` is not the key of a job, and pool `{name}` gets no other keys"
            )
        master, job_key_id = self._voucher_key, to_job_key_id(key_id.text)
        if master is None or not compare_digest(voucher.encode(), make_voucher(master, name, job_key_id).encode()):
            raise KeyRefused("not_yours", f"pool `{name}` has no grant for `{job_key_id}`; send the grant's voucher")


class _RequestKeyring(LeafKeyring):
    """The keys that the service itself uses while it answers one request."""

    def __init__(self, get_seed: SeedSource) -> None:
        self._get_seed = get_seed

    def leaf(self, key_id: str) -> bytes:
        return derive_key(parse_key_id(key_id), self._get_seed)


class NonceCache:
    """The nonces of answered requests, kept for as long as their timestamps could still be accepted."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._seen: dict[str, set[str]] = {}
        self._order: deque[tuple[int, str, str]] = deque()
        """The time, the caller and the nonce of each request, oldest first."""

    def use(self, caller: str, nonce: str, now: int) -> None:
        """Record a caller's nonce. Raises KeyRefused: `repeated`, or `too_many` if there is no room for it."""
        with self._lock:
            while self._order and self._order[0][0] < now - 2 * WINDOW_MS:
                _, old_caller, old_nonce = self._order.popleft()
                self._seen[old_caller].remove(old_nonce)
                if not self._seen[old_caller]:
                    del self._seen[old_caller]
            nonces = self._seen.setdefault(caller, set())
            if nonce in nonces:
                raise KeyRefused("repeated", "this request was already sent; use a new nonce")
            if len(nonces) >= REQUESTS_PER_CALLER_MAX:
                problem = f"more than {REQUESTS_PER_CALLER_MAX} requests of `{caller}` in {2 * WINDOW_MS // 1000} s"
                raise KeyRefused("too_many", f"{problem}; wait, and cache the keys")
            nonces.add(nonce)
            self._order.append((now, caller, nonce))


class KeyService(Service):
    """The HTTP server around `KeyResponder`."""

    def __init__(
        self, responder: KeyResponder, run_dir: Path, port: int = 0, network: Network | None = None, instance: str = "0"
    ) -> None:
        """``port`` 0 picks a free one. Raises Unavailable when the port is taken."""
        super().__init__(_make_handler(responder), "keys", run_dir / ENDPOINT_FILE, port, network)
        self._instance_file = run_dir / INSTANCE_ENDPOINT_FILE.format(instance)
        for file in (self._instance_file, run_dir / ENDPOINT_FILE):
            write_private(file, self.endpoint.encode() + b"\n", replace=True)

    def stop(self) -> None:
        """Stop serving, and remove this instance's address from the run folder."""
        self._instance_file.unlink(missing_ok=True)
        super().stop()


@cache
def _create_metrics() -> tuple[Counter, Histogram]:
    request_count = Counter(
        "sluicegate_key_requests_total", "Answers of the key service.", ["status"], registry=get_metrics("keys")
    )
    request_count.labels(HTTPStatus.SERVICE_UNAVAILABLE.value)  # from 0, so that an alert sees the first one
    duration = Histogram(
        "sluicegate_key_request_duration_seconds", "Time for one answer.", registry=get_metrics("keys")
    )
    return request_count, duration


def _make_handler(responder: KeyResponder) -> type[ServiceHandler]:
    request_count, duration = _create_metrics()

    class KeyHandler(ServiceHandler):
        protocol_version = "HTTP/1.1"  # keep-alive, because clients ask for many keys
        timeout = CONNECTION_SEC_MAX

        def do_POST(self) -> None:  # noqa: N802  # the base class names it so
            with duration.time():
                status, payload = _reply(self.path, self._respond)
            request_count.labels(int(status)).inc()
            headers = {"Content-Type": "application/json", "Cache-Control": "no-store"}
            if status not in _KEEP_ALIVE_STATUSES or self.path != PATH:  # the body may not have been read
                headers["Connection"] = "close"
            self.answer(status, msgspec.json.encode(payload), headers)

        def _respond(self) -> msgspec.Struct:
            channel = name_channel(self.connection, self.server.port)
            return responder.answer(self._body(), channel, self.mark_authenticated)

        def _body(self) -> bytes:
            text = self.headers.get("Content-Length", "")
            length = int(text) if text.isascii() and text.isdigit() and len(text) < 10 else -1
            if not 0 <= length <= BODY_BYTES_MAX:
                raise KeyRefused("malformed", f"`Content-Length` must be a number up to {BODY_BYTES_MAX}")
            return self.rfile.read(length)

    return KeyHandler


def _reply(path: str, answer: Callable[[], msgspec.Struct]) -> tuple[HTTPStatus, object]:
    """Call ``answer``, and turn its result or its error into an HTTP status and a body."""
    if path != PATH:
        return HTTPStatus.NOT_FOUND, {"code": "nothing_here", "error": f"unknown address; use `POST {PATH}`"}
    try:
        return HTTPStatus.OK, answer()
    except KeyRefused as error:
        return _STATUS_BY_CODE.get(error.code, HTTPStatus.UNAUTHORIZED), {"code": error.code, "error": str(error)}
    except KeyErased as error:
        return HTTPStatus.GONE, {"code": "erased", "error": str(error)}
    except NoSuchKey as error:
        return HTTPStatus.NOT_FOUND, {"code": "unknown_unit", "error": str(error)}
    except (BadInput, SealingError) as error:
        return HTTPStatus.BAD_REQUEST, {"code": "bad_input", "error": str(error)}
    except SluicegateError as error:
        return HTTPStatus.SERVICE_UNAVAILABLE, {"code": "unavailable", "error": str(error)}
