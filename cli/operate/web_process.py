"""The reviewers' page as a process: connects `sluicegate.web` to Kafka, keys and policies."""

from __future__ import annotations

import secrets
import threading
from contextlib import ExitStack
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from sluicegate.clients.auditor import Auditor
from sluicegate.clients.desk.view import DeskView
from sluicegate.clients.operator import Operator, acknowledgements
from sluicegate.clients.reviewer import Reviewer
from sluicegate.clients.slack_actions import slack_actions
from sluicegate.processors.run import CONTROL_AGE_MS_MAX, StepControl, announced, exit_code_of, stopped_by_signals
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract.registry import registry_for
from sluicegate.streams.control.reader import ControlReader
from sluicegate.streams.control.scopes import covers, scope_fault
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys.folder import KEY_BYTES, read_private, write_private
from sluicegate.streams.keys.logins import WEB
from sluicegate.streams.process.health import Health
from sluicegate.web.access.logins import Logins
from sluicegate.web.access.sessions import Sessions
from sluicegate.web.pages.people import ActivePolicy
from sluicegate.web.pages.world import Obeyed, Switched, SwitchWord, World
from sluicegate.web.server import serve

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

NAME: Final = "web"
HANDS_MAX: Final = 1_000
OBEYED_SEC_MAX: Final = 10.0
"""How long a page waits for the gates to confirm a command."""


def run_web(settings: Settings, instance: str) -> int:
    """Serve the page until told to stop; the exit code."""
    return exit_code_of(NAME, settings, instance, lambda: _run(settings, instance))


def _run(settings: Settings, instance: str) -> None:
    stop = stopped_by_signals()
    codec = Codec(registry_for(settings.registry_url))
    control = StepControl(settings, WEB, f"{NAME}-{instance}", codec).reader
    control.start()
    try:
        control.current()  # nobody can log in before the policy is known
        with DeskView(settings, user=WEB) as view:
            view.refresh()
            _serve(settings, view, control, stop)
    finally:
        control.stop()


def _serve(settings: Settings, view: DeskView, control: ControlReader[ControlState], stop: threading.Event) -> None:
    def payload_fault(topic: str, payload: Any) -> str | None:
        return _policy(control.latest).compiled.action(topic).fault(payload)

    hand = lru_cache(maxsize=HANDS_MAX)(
        lambda person: Reviewer(settings, person, view=view, payload_fault=payload_fault)
    )
    clicks = slack_actions(settings, lambda slack_id: _policy(control.latest).person_in_slack(slack_id), hand)
    world = World(
        desk=view,
        hand=hand,
        policy=lambda: _policy(control.latest),
        switches=ControlSwitches(settings, control),
        auditor=Auditor(settings),
        sessions=Sessions(session_key(settings)),
        logins=Logins(settings.run_dir),
        tenant=settings.tenant,
        web_url=settings.web_url,
        clicks=clicks,
    )
    with ExitStack() as stack:
        if clicks is not None:
            stack.callback(clicks.close)

        def on_start() -> None:
            stack.callback(announced(lambda: Health(view.failure is None and control.age_ms <= CONTROL_AGE_MS_MAX)))

        serve(world, settings.run_dir, stop, on_start, port=settings.web_port)


def session_key(settings: Settings) -> bytes:
    """The key that signs sessions, created at the first start. Deleting the file logs everybody out."""
    path = settings.run_dir / NAME / "sessions.key"
    write_private(path, secrets.token_bytes(KEY_BYTES), replace=False)
    return read_private(path, "start the page once")


def _policy(state: ControlState) -> ActivePolicy:
    if state.active is None:
        raise Unavailable("no policy is active yet; run `sluicegate up` or `sluicegate policy publish`")
    return _read(state.active.documents)


@lru_cache(maxsize=4)
def _read(documents: str) -> ActivePolicy:
    return ActivePolicy(documents)


class ControlSwitches:
    """`Switches` that send control commands, signed with the operator key of the person who acts."""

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
        with Operator(self._settings, person) as speaking, acknowledgements(self._settings) as watching:
            obeyed = watching.wait(speaking.command(word, scope, reason), OBEYED_SEC_MAX)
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
