"""Start the web UI's process, and connect its pages to Kafka, the keys and the active policy.

`start_web` is the entry point. It waits until the policy and the open requests are known, builds the `AppState` that
all handlers use, and passes it to `server.serve`.

A web UI runs in one of two ways. In the run folder of `sluicegate up`, it signs with each person's own key. An
*enrolled* web UI has its own key, and signs only for the people that its entry under `pages` in `reviewers.yaml` allows
(`docs/operations/login.md`).
"""

from __future__ import annotations

import gc
import logging
import socket
import threading
from contextlib import ExitStack, suppress
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any, Final, Unpack

from sluicegate.admin.policy_folder import resolve_policy_folder
from sluicegate.clients.auditor import Auditor
from sluicegate.clients.desk.request import Request
from sluicegate.clients.desk.view import DeskView
from sluicegate.clients.monitor import Monitor
from sluicegate.clients.operator import CommandFields, Operator, listen_for_acks
from sluicegate.clients.reviewer import Reviewer
from sluicegate.policies.documents.login import WebHostEntry
from sluicegate.policies.suggestions.evaluate import SuggestionReport
from sluicegate.processors.base.control import Control
from sluicegate.processors.notify.settings_file import get_notify_path, is_notify_configured, load_notify
from sluicegate.processors.reports.audit import AuditReport
from sluicegate.processors.run import CONTROL_AGE_MS_MAX, RunningService, StepControl
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, StaleControl, Unavailable
from sluicegate.schemas.events import Verdict, VerdictKind
from sluicegate.schemas.records import CommandKind
from sluicegate.schemas.snapshot_parts import Parts
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.control.reader import ControlReader
from sluicegate.streams.control.scopes import find_scope_fault, is_covered
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.control.web_commands import find_pausing_members
from sluicegate.streams.keys.folder import (
    load_names_key,
    load_operator_signer,
    load_person_signer,
    load_service_signer,
    read_private,
    write_private,
)
from sluicegate.streams.keys.logins import WEB
from sluicegate.streams.keys.randomness import generate_key
from sluicegate.streams.keys.titles import create_title_reader
from sluicegate.streams.process.health import Health
from sluicegate.streams.process.listening import open_web_socket, resolve_web_url
from sluicegate.web.access.devices import Devices
from sluicegate.web.access.logins import Logins
from sluicegate.web.access.sessions import Sessions
from sluicegate.web.server import serve
from sluicegate.web.services.index_feed import LiveIndex, open_live_index
from sluicegate.web.services.presence import PresenceMonitor
from sluicegate.web.services.publishing import KafkaPolicyPublisher
from sluicegate.web.services.reports import ReportRunner, run_report_process
from sluicegate.web.site.app_state import AppState, CommandResult, ControlAction, ControlStatus
from sluicegate.web.site.commands import CommandHistory
from sluicegate.web.site.outbox import Outbox
from sluicegate.web.site.permissions import ActivePolicy
from sluicegate.web.site.publishing import ImpactReport

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)
NAME: Final = "web"
REVIEWER_CLIENTS_MAX: Final = 1_000
AUDIT_WAIT_SEC: Final = 45.0
"""A page does not wait for a slow start of ClickHouse, because an operator may need that page to pause the agents."""
ACK_TIMEOUT_SEC: Final = 10.0
"""How long a web UI waits for the gates to confirm a command."""


def start_web(service: RunningService) -> None:
    """Serve the web UI until asked to stop."""
    settings, instance, stop = service.settings, service.instance, service.listen_for_stop()
    codec = Codec(get_registry(settings.registry_url))
    commands = CommandHistory()
    control = StepControl(settings, WEB, f"{NAME}-{instance}", codec, commands).reader
    control.start()
    try:
        control.current()  # nobody can log in before the policy is known
        titles_reader = create_title_reader(settings, lambda: load_service_signer(settings, WEB))
        with open_web_socket(settings) as listener, DeskView(settings, user=WEB, titles=titles_reader) as view:
            view.refresh()
            view.requests()  # warm the cache of request views, so that the first visitor does not wait
            gc.freeze()  # otherwise each full garbage collection stalls the web UI to scan them
            with open_live_index(settings, titles_reader) as live_index:
                _serve(service, listener, view, live_index, control, commands, stop)
    finally:
        control.stop()


def _serve(
    service: RunningService,
    listener: socket.socket,
    view: DeskView,
    live_index: LiveIndex,
    control: ControlReader[ControlState],
    commands: CommandHistory,
    stop: threading.Event,
) -> None:
    """Build the `AppState`, add Slack and OIDC logins if they are configured, and serve until ``stop`` is set."""
    settings = service.settings
    policy = _PolicyCache(settings, control)

    def validate_payload(topic: str, payload: Any) -> str | None:
        return policy().compiled.get_action(topic).find_schema_violation(payload)

    reviewer_for = lru_cache(maxsize=REVIEWER_CLIENTS_MAX)(
        lambda person: WebReviewer(settings, person, view=view, payload_fault=validate_payload)
    )
    sessions = Sessions(load_session_key(settings), settings.run_dir / NAME / "logouts")
    app_state = AppState(
        desk=view,
        reviewer_for=reviewer_for,
        policy=policy,
        publishing=KafkaPolicyPublisher(
            settings,
            control,
            ReportRunner(partial(run_report_process, settings, ImpactReport)),
            ReportRunner(partial(run_report_process, settings, SuggestionReport)),
        ),
        control=KafkaControlClient(settings, control),
        commands=commands,
        auditor=Auditor(settings, timeout_sec=AUDIT_WAIT_SEC),
        sessions=sessions,
        devices=Devices(settings.run_dir / NAME / "devices", sessions),
        index=live_index.store,
        titles=live_index.titles,
        logins=Logins(settings.run_dir),
        outbox=Outbox(settings.run_dir / NAME / "outbox"),
        get_down_services=PresenceMonitor(settings),
        tenant=settings.tenant,
        web_url=resolve_web_url(settings),
        project_folder=resolve_policy_folder(settings) if settings.read_developer() else None,
    )
    if settings.enrolment is None:
        app_state.audit_reports = ReportRunner(
            partial(run_report_process, settings, AuditReport), lambda period: period
        )
    with ExitStack() as stack:
        slack = load_notify(get_notify_path(settings)).slack if is_notify_configured(settings) else None
        if slack is not None and slack.is_interactive:
            from sluicegate.web.slack.transports import start_slack  # the SDK is slow to import

            app_state.slack_clicks = start_slack(stack, slack, policy, reviewer_for)
        if settings.enrolment is not None:
            from sluicegate.web.services.accounts import open_oidc_sessions

            app_state.accounts = stack.enter_context(open_oidc_sessions(settings, control, app_state))

        def on_start() -> None:
            service.set_health_check(lambda: Health(view.failure is None and control.age_ms <= CONTROL_AGE_MS_MAX))

        serve(app_state, listener, stop, on_start, cert=settings.web_tls_cert, key=settings.web_tls_key)


class WebReviewer(Reviewer):
    """The client of a person who has logged in. Only here does a developer confirm their own agent's work."""

    def _build_verdict(self, request: Request, verdict_kind: VerdictKind, reason: str | None, at_ms: int) -> Verdict:
        verdict = super()._build_verdict(request, verdict_kind, reason, at_ms)
        verdict.is_own_work = verdict_kind == "approve" and request.confirmer == self.person_id
        return verdict


def load_session_key(settings: Settings) -> bytes:
    """Load the key that protects sessions, creating it at the first start. Deleting the key logs everybody out."""
    path = settings.run_dir / NAME / "sessions.key"
    write_private(path, generate_key(), replace=False)
    return read_private(path, "start the web UI once")


class _PolicyCache:
    """Returns the active policy, including OIDC users, when called. Raises Unavailable if none is active."""

    def __init__(self, settings: Settings, control: ControlReader[ControlState]) -> None:
        self._settings, self._control = settings, control
        self._names_key = load_names_key(settings)
        self._cached: tuple[ControlState, ActivePolicy] | None = None

    def __call__(self) -> ActivePolicy:
        state = self._control.latest
        cached = self._cached
        if cached is not None and cached[0] is state:
            return cached[1]
        if state.active is None:
            raise Unavailable("no policy is active yet; run `sluicegate up` or `sluicegate policy publish`")
        control = Control(state, self._settings.tenant, None, {}, names_key=self._names_key)
        enrolment = self._settings.enrolment
        if enrolment is None:
            web_entry = None
        elif state.find_member_id(enrolment.role, enrolment.name) == enrolment.member_id:
            web_entry = control.policy.get_web_entry(enrolment.member_id, enrolment.name)
            if not (web_entry.people or web_entry.oidc):
                log.warning("nobody can log in: list `%s` under `pages` in reviewers.yaml", enrolment.member_id)
        else:
            web_entry = WebHostEntry()  # the log does not list this enrolment, so nobody can log in here
        policy = _parse_policy(state.active.documents, state.active.parts).with_logins(control.desk, web_entry)
        self._cached = state, policy
        return policy


@lru_cache(maxsize=4)
def _parse_policy(documents: str, parts: Parts) -> ActivePolicy:
    return ActivePolicy(documents, parts)


class KafkaControlClient:
    """Sends control commands. An enrolled web UI signs for the person; others use the person's operator key."""

    def __init__(self, settings: Settings, control: ControlReader[ControlState]) -> None:
        self._settings, self._control = settings, control

    def get_state(self) -> ControlStatus:
        state = self._control.latest
        return ControlStatus(
            paused=list(state.pauses),
            policy_snapshot=None if state.active is None else state.active.name,
            emergency_access=[(access.scope, access.until_ms) for access in state.break_glass_accesses],
        )

    def get_latest(self) -> ControlState:
        return self._control.latest

    def send_command(self, person: str, action: ControlAction, scope: str, reason: str) -> CommandResult:
        enrolment = self._settings.enrolment
        if enrolment is not None and enrolment.member_id not in find_pausing_members(self._control.latest):
            raise BadInput(f"this page lacks `may_pause` in `reviewers.yaml`; use `sluicegate control {action}`")
        operator = Operator(self._settings, person, person=person if enrolment else "", user=WEB)
        return self._send(operator, action, scope, reason)

    def set_level(self, signer: str, agent_id: str, level: int, domain: str, reason: str) -> CommandResult:
        kind, _slash, name = signer.partition("/")
        operator = Operator(self._settings, name, person=name if kind == "person" else "", user=WEB)
        return self._send(operator, "set_level", f"agent:{agent_id}", reason, level=level, domain=domain or None)

    def report_incident(self, signer: str, agent_id: str, kind: str, note: str, job_id: str) -> None:
        key_kind, _slash, name = signer.partition("/")
        key = (load_person_signer if key_kind == "person" else load_operator_signer)(self._settings, name)
        # The login `web` cannot write incidents. This uses the run folder's login, as `agents incident` does.
        with Monitor(self._settings, signer=key) as monitor:
            monitor.report(agent_id, kind, note, job_id or None)

    def _send(
        self, operator: Operator, kind: CommandKind, scope: str, reason: str, **fields: Unpack[CommandFields]
    ) -> CommandResult:
        with operator, listen_for_acks(self._settings, WEB) as acks:
            result = acks.wait(operator.command(kind, scope, reason, **fields), ACK_TIMEOUT_SEC)
        with suppress(StaleControl):  # the command has been sent in any case
            self._control.refresh()  # so that the next page shows it
        return CommandResult(
            command_id=result.command_id,
            acknowledged=len(result.acknowledged),
            missing=len(result.missing),
            refused=", ".join(sorted(set(result.refused.values()))),
        )

    def is_in_scope(self, scope: str, agent_id: str, topic: str, tags: tuple[str, ...], job_id: str) -> bool:
        return is_covered(scope, agent_id, topic, tags, job_id)

    def validate_scope(self, scope: str) -> str | None:
        return find_scope_fault(scope)
