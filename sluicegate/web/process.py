"""The reviewers' page as a process: connects `sluicegate.web` to Kafka, keys and policies."""

from __future__ import annotations

import gc
import logging
import secrets
import socket
import threading
from contextlib import ExitStack, suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from sluicegate.clients.auditor import Auditor
from sluicegate.clients.desk.view import DeskView
from sluicegate.clients.operator import Operator, acknowledgements
from sluicegate.clients.reviewer import Reviewer
from sluicegate.policies.documents.login import PageEntry
from sluicegate.processors.run import CONTROL_AGE_MS_MAX, StepControl, announced, stopped_by_signals
from sluicegate.processors.turn.control import Control
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, StaleControl, Unavailable
from sluicegate.streams.contract.registry import registry_for
from sluicegate.streams.control.pages import pausing_members
from sluicegate.streams.control.reader import ControlReader
from sluicegate.streams.control.scopes import covers, scope_fault
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys.folder import KEY_BYTES, load_names_key, read_private, service_signer, write_private
from sluicegate.streams.keys.logins import WEB
from sluicegate.streams.keys.titles import title_reader
from sluicegate.streams.process.health import Health
from sluicegate.streams.process.listening import check_certificate, is_loopback, listen
from sluicegate.web.access.devices import Devices
from sluicegate.web.access.logins import Logins
from sluicegate.web.access.sessions import Sessions
from sluicegate.web.server import ENDPOINT, address, serve
from sluicegate.web.services.impacts import Impacts, report_apart
from sluicegate.web.services.index_feed import Fed, fed_index
from sluicegate.web.services.presence import Presence
from sluicegate.web.services.publishing import LogPublishing
from sluicegate.web.site.commands import Commands
from sluicegate.web.site.outbox import Outbox
from sluicegate.web.site.people import ActivePolicy
from sluicegate.web.site.world import Obeyed, Switched, SwitchWord, World
from sluicegate.web.slack_actions import slack_actions

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)
NAME: Final = "web"
HANDS_MAX: Final = 1_000
OBEYED_SEC_MAX: Final = 10.0
"""How long a page waits for the gates to confirm a command."""


def start_web(name: str, settings: Settings, instance: str, stack: ExitStack) -> None:
    """Serve the web UI until told to stop."""
    _run(settings, instance)


def _run(settings: Settings, instance: str) -> None:
    stop = stopped_by_signals()
    codec = Codec(registry_for(settings.registry_url))
    commands = Commands()
    control = StepControl(settings, WEB, f"{NAME}-{instance}", codec, commands).reader
    control.start()
    try:
        control.current()  # nobody can log in before the policy is known
        titles = title_reader(settings, lambda: service_signer(settings, WEB))
        with page_socket(settings) as listening, DeskView(settings, user=WEB, titles=titles) as view:
            view.refresh()
            view.requests()  # builds what lists show of each request, so that the first visitor does not wait for it
            gc.freeze()  # or each full collection stalls a page while it walks through all of them
            with fed_index(settings, titles) as fed:
                _serve(settings, listening, view, fed, control, commands, stop)
    finally:
        control.stop()


def page_socket(settings: Settings) -> socket.socket:
    """The socket of a page. Raises BadInput for unusable TLS files, or for no TLS outside loopback; Unavailable."""
    host, cert, key = settings.web_host, settings.web_tls_cert, settings.web_tls_key
    if cert and key:
        check_certificate(cert, key)
    elif cert or key or not (is_loopback(host) or settings.web_url.startswith("https:")):
        raise BadInput(
            f"the page on `{host}` would get logins unencrypted; set `web_tls_cert` and `web_tls_key`, "
            "or only `web_url` to the https address of your proxy"
        )
    settings.run_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    return listen(settings.run_dir / ENDPOINT, "web_port", settings.web_port, host, "https" if cert else "http")


def _serve(
    settings: Settings,
    listening: socket.socket,
    view: DeskView,
    fed: Fed,
    control: ControlReader[ControlState],
    commands: Commands,
    stop: threading.Event,
) -> None:
    policy = _Policy(settings, control)

    def payload_fault(topic: str, payload: Any) -> str | None:
        return policy().compiled.action(topic).fault(payload)

    hand = lru_cache(maxsize=HANDS_MAX)(
        lambda person: Reviewer(settings, person, view=view, payload_fault=payload_fault)
    )
    clicks = slack_actions(settings, lambda slack_id: policy().person_in_slack(slack_id), hand)
    sessions = Sessions(session_key(settings))
    world = World(
        desk=view,
        hand=hand,
        policy=policy,
        publishing=LogPublishing(settings, control, Impacts(lambda bundle: report_apart(settings, bundle))),
        switches=ControlSwitches(settings, control),
        commands=commands,
        auditor=Auditor(settings),
        sessions=sessions,
        devices=Devices(settings.run_dir / NAME / "devices", sessions),
        index=fed.store,
        titles=fed.titles,
        logins=Logins(settings.run_dir),
        outbox=Outbox(settings.run_dir / NAME / "outbox"),
        away=Presence(settings),
        tenant=settings.tenant,
        web_url=settings.web_url.rstrip("/") or address(settings.run_dir) or "",
        clicks=clicks,
    )
    with ExitStack() as stack:
        if clicks is not None:
            stack.callback(clicks.close)
        if settings.enrolment is not None:
            from sluicegate.web.services.accounts import accounts_of

            world.accounts = stack.enter_context(accounts_of(settings, control, world))

        def on_start() -> None:
            stack.callback(announced(lambda: Health(view.failure is None and control.age_ms <= CONTROL_AGE_MS_MAX)))

        serve(world, listening, stop, on_start, cert=settings.web_tls_cert, key=settings.web_tls_key)


def session_key(settings: Settings) -> bytes:
    """The key that signs sessions, created at the first start. Deleting the file logs everybody out."""
    path = settings.run_dir / NAME / "sessions.key"
    write_private(path, secrets.token_bytes(KEY_BYTES), replace=False)
    return read_private(path, "start the page once")


class _Policy:
    """Gives the active policy with the people who have logged in. Raises Unavailable if none is active."""

    def __init__(self, settings: Settings, control: ControlReader[ControlState]) -> None:
        self._settings, self._control = settings, control
        self._names_key = load_names_key(settings)
        self._known: tuple[ControlState, ActivePolicy] | None = None

    def __call__(self) -> ActivePolicy:
        state, known, own = self._control.latest, self._known, self._settings.enrolment
        if known is not None and known[0] is state:
            return known[1]
        if state.active is None:
            raise Unavailable("no policy is active yet; run `sluicegate up` or `sluicegate policy publish`")
        control, page = Control(state, self._settings.tenant, None, {}, names_key=self._names_key), None
        if own is not None:
            valid = state.member_id(own.role, own.name) == own.member_id
            page = control.policy.page(own.member_id, own.name) if valid else PageEntry()
            if valid and not (page.people or page.oidc):
                log.warning("nobody can log in: list `%s` under `pages` in reviewers.yaml", own.member_id)
        found = _read(state.active.documents).at(control.desk, page)
        self._known = state, found
        return found


@lru_cache(maxsize=4)
def _read(documents: str) -> ActivePolicy:
    return ActivePolicy(documents)


class ControlSwitches:
    """`Switches` that send control commands. An enrolled page signs for the person, others use their operator key."""

    def __init__(self, settings: Settings, control: ControlReader[ControlState]) -> None:
        self._settings, self._control = settings, control

    def now(self) -> Switched:
        state = self._control.latest
        return Switched(
            paused=list(state.pauses),
            policy_snapshot=None if state.active is None else state.active.name,
            emergency_access=[(glass.scope, glass.until_ms) for glass in state.glasses],
        )

    def throw(self, person: str, word: SwitchWord, scope: str, reason: str) -> Obeyed:
        own = self._settings.enrolment
        if own is not None and own.member_id not in pausing_members(self._control.latest):
            raise BadInput(f"this page lacks `may_pause` in `reviewers.yaml`; use `sluicegate control {word}`")
        speaking = Operator(self._settings, person, person=person if own else "", user=WEB)
        with speaking, acknowledgements(self._settings, WEB) as watching:
            obeyed = watching.wait(speaking.command(word, scope, reason), OBEYED_SEC_MAX)
        with suppress(StaleControl):  # the command is given in any case
            self._control.renewed()  # so that the next page shows it
        return Obeyed(
            command_id=obeyed.command_id,
            acknowledged=len(obeyed.acknowledged),
            missing=len(obeyed.missing),
            refused=", ".join(sorted(set(obeyed.refused.values()))),
        )

    def covers(self, scope: str, agent_id: str, topic: str, tags: tuple[str, ...], job_id: str) -> bool:
        return covers(scope, agent_id, topic, tags, job_id)

    def fault(self, scope: str) -> str | None:
        return scope_fault(scope)
