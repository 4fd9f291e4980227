"""The service `model`: answer the requests that name a model whose key is on this host.

    RequestOpened(model_id)  ->  decrypt  ->  Judge.answer  ->  ModelVerdict, signed as `model/NAME`

The service has no state of its own. After a restart it answers what is still open, and the desk accepts only the first
answer to a request, so several instances can run. It never looks at whether a request is a probe.
"""

from __future__ import annotations

import base64
import json
import logging
import math
from collections import Counter
from collections.abc import Iterable
from contextlib import closing
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from sluicegate.clients.desk.request import DEFAULT_DESK
from sluicegate.model_reviewer.judge import NO_ANSWER, Judge
from sluicegate.processors.run import RunningService, StepControl, start_control
from sluicegate.schemas.codec import from_builtins
from sluicegate.schemas.effects import Effect
from sluicegate.schemas.errors import BadInput, NewerVersion, SluicegateError, StaleControl, Unavailable
from sluicegate.schemas.events import ApprovalRequest, ModelVerdict, Sealed
from sluicegate.schemas.ids import derive_id
from sluicegate.schemas.payload import NONE
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.schemas.session import Session
from sluicegate.streams.contract.services import MODEL, SERVICES
from sluicegate.streams.contract.topics import VERDICTS
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.keys.client import create_key_client
from sluicegate.streams.keys.folder import has_secret, load_model_signer
from sluicegate.streams.keys.identity import MEMBER_SEPARATOR, Signer
from sluicegate.streams.keys.keyrings import ServiceKeyring
from sluicegate.streams.process.threads import start_thread
from sluicegate.streams.views.follower import Follower
from sluicegate.streams.views.request_sink import RequestsSink
from sluicegate.streams.views.requests import RequestState, RequestsView

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.compile import CompiledPolicy
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

LOGIN: Final = SERVICES[MODEL].login
QUESTIONS_MAX: Final = 8
"""How many questions one model has at a time. Requests in shadow mode get only half, as no job waits for those."""
KEY_RETRY_SEC: Final = 5.0
POLL_SEC: Final = 1.0


class ServedModel(NamedTuple):
    """A model for which this host can answer."""

    judge: Judge
    signer: Signer


def load_models(settings: Settings, policy: CompiledPolicy) -> tuple[dict[str, ServedModel], list[str]]:
    """Return the models whose keys are here by id, and a message for each of them that cannot be used.

    A model that cannot be used gets no answer from this host, because an `error` would beat another host's answer.
    """
    models, problems = {}, []
    enrolled = settings.enrolment.subject if settings.enrolment else None
    for name, entry in policy.desk.models.items():
        if name != enrolled and not has_secret(settings, f"{MODEL}.{name}.key"):
            continue
        try:
            signer = load_model_signer(settings, name)
            if MEMBER_SEPARATOR in signer.key_id or base64.b64encode(signer.public()).decode() == entry.public_key:
                models[name] = ServedModel(Judge(entry, policy), signer)
            else:
                problems.append(f"the model `{name}` does not run here: its `public_key` in the policy is another one")
        except BadInput as error:
            problems.append(f"the model `{name}` does not run here: {error}")
    return models, problems


def choose_requests(waiting: Iterable[RequestState], running: Counter[str]) -> list[ApprovalRequest]:
    """Return the requests to ask about now, the earliest deadline first. ``running`` counts each model's questions."""

    def get_deadline(state: RequestState) -> float:
        return (state.opened_event.model_until_ms or 0) if state.is_with_model else math.inf

    chosen, counts = [], running.copy()
    for state in sorted(waiting, key=get_deadline):
        name = state.opened_event.model_id or ""
        if state.request is not None and counts[name] < (QUESTIONS_MAX if state.is_with_model else QUESTIONS_MAX // 2):
            counts[name] += 1
            chosen.append(state.request)
    return chosen


def read_call(request: ApprovalRequest, keys: Keyring) -> tuple[Any, str, list[Effect]]:
    """Decrypt the payload, the user's request if it is trusted, and the effects. Raises if one is unreadable."""

    def decrypt(sealed: Sealed | None, default: Any) -> Any:
        return default if sealed is None else json.loads(keys.open(sealed)[0])

    session = from_builtins(decrypt(request.session if request.is_session_trusted else None, {}), Session)
    effects = [from_builtins(effect, Effect) for effect in decrypt(request.effects, [])]
    return decrypt(request.payload, None), session.request, effects


class ModelService:
    """Follows the desk, and asks each question in a thread. The follower's lock guards all shared state."""

    def __init__(self, service: RunningService, control: StepControl) -> None:
        """Raises BadInput if no model can run on this host."""
        self._settings, self._control = service.settings, control
        self._policy_digest = ""
        self._models: dict[str, ServedModel] = {}
        self._follow_policy()
        if not self._models:
            raise BadInput(
                "no model can run on this host; it needs an entry under `models` in reviewers.yaml, a key from "
                "`sluicegate init` or `sluicegate enrol model NAME`, and its provider's package and API key"
            )
        self._stop = service.listen_for_stop()
        self._publisher = service.stack.enter_context(closing(Publisher(self._settings, LOGIN)))
        self._view = RequestsView(closed_cached_max=QUESTIONS_MAX)
        sink = RequestsSink(self._settings, LOGIN, self._view, DEFAULT_DESK, history=False)
        self._follower = service.stack.enter_context(Follower(self._settings, LOGIN, sink).start())
        self._asked: set[str] = set()
        """The open requests that this process has asked about. A model gets no second try."""
        self._running: Counter[str] = Counter()
        self._answers = {"approve": 0, "pass": 0, "error": 0, "unseen": 0}
        self._failure: SluicegateError | None = None

    def status(self) -> dict[str, Any]:
        """Return the health report. A provider's outage leaves the service ready, since a restart would not help."""
        is_ready = self._follower.lag_ms is not None
        return {"ready": is_ready, **{f"answers_{answer}": count for answer, count in self._answers.items()}}

    def run(self) -> None:
        """Run until asked to stop. Raises LoginRefused or NotPermitted, which a retry cannot fix."""
        while not self._stop.is_set():
            failure = self._failure or self._follower.failure
            if failure is not None and not isinstance(failure, Unavailable):
                raise failure
            with self._follower.changed:
                self._follower.changed.wait_for(self._choose, POLL_SEC)
            try:
                self._follow_policy()
            except NewerVersion:
                raise
            except StaleControl as error:
                log.warning("no model is asked until the policy can be read: %s", error)
                self._stop.wait(POLL_SEC)
                continue
            with self._follower.changed:
                self._asked &= self._view.open_requests.keys()
                for request in self._choose():
                    model = self._models[request.model_id or ""]
                    self._asked.add(request.request_id)
                    self._running[model.judge.entry.id] += 1
                    start_thread("question", self._review, model, request)

    def _follow_policy(self) -> None:
        policy = self._control.current().policy
        if policy.snapshot_digest != self._policy_digest:
            self._policy_digest = policy.snapshot_digest
            self._models, problems = load_models(self._settings, policy)
            for problem in problems:
                log.error("%s", problem)

    def _choose(self) -> list[ApprovalRequest]:
        if self._follower.lag_ms is None or self._follower.is_rebuilding:
            return []  # a request may only seem to be open
        waiting = (
            state
            for name, state in self._view.open_requests.items()
            if state.awaits_model and name not in self._asked and state.opened_event.model_id in self._models
        )
        return choose_requests(waiting, self._running)

    def _review(self, model: ServedModel, request: ApprovalRequest) -> None:
        answer, fingerprint = NO_ANSWER
        try:
            answer, fingerprint = model.judge.answer(request.topic, *self._read(model, request), request.facts)
        except Exception as error:  # noqa: BLE001  # one bad request must not stop the others
            reason = error if isinstance(error, SluicegateError) else type(error).__name__
            log.warning("request `%s` cannot be read: %s", request.request_id, reason)
        verdict = ModelVerdict(
            verdict_id=derive_id("model-verdict", request.request_id, model.signer.key_id, answer, fingerprint),
            request_id=request.request_id,
            desk=request.desk,
            answer=answer,
            job_hash=request.job_hash,
            terms_digest=model.judge.entry.digest,
            fingerprint=fingerprint,
        )
        try:
            self._send(model.signer, verdict)
        except SluicegateError as error:
            self._failure = error
        finally:
            with self._follower.changed:
                self._running[model.judge.entry.id] -= 1
                self._answers[answer] += 1
                self._follower.changed.notify_all()

    def _read(self, model: ServedModel, request: ApprovalRequest) -> tuple[Any, str, list[Effect]]:
        if self._settings.sealing == NONE:
            return read_call(request, NoKeyring())
        with closing(create_key_client(self._settings, model.signer)) as client:
            return read_call(request, ServiceKeyring(client, request_id=request.request_id, retry_sec=KEY_RETRY_SEC))

    def _send(self, signer: Signer, verdict: ModelVerdict) -> None:
        """Send a verdict. While Kafka is unavailable, repeat that until the request ends or the service stops."""
        key = verdict.desk.encode()
        while not self._stop.is_set() and self._is_awaited(verdict.request_id):
            try:
                self._publisher.publish_signed(signer, self._control.codec, VERDICTS, key, verdict, verdict.verdict_id)
            except Unavailable as error:
                log.warning("the answer to request `%s` is not sent yet: %s", verdict.request_id, error)
                self._stop.wait(POLL_SEC)
            else:
                return

    def _is_awaited(self, request_id: str) -> bool:
        with self._follower.changed:
            state = self._view.open_requests.get(request_id)
            return self._follower.is_rebuilding or (state is not None and state.awaits_model)


def start_model(service: RunningService) -> None:
    """Answer for the models whose keys are on this host."""
    control = start_control(service)
    running = ModelService(service, control)
    service.announce(running.status, control.is_fresh)
    running.run()
