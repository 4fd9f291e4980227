"""Policies on the page, with the checks, key files and Kafka logins of `policy publish` and `policy sign-off`.

The page gets no right of its own: the login `web` cannot write a snapshot, and no key is made here. So this works only
in the run folder of `up`, and only for people for whom the command with `--as` works there.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Final, Literal, Protocol

from sluicegate.admin.active_policy import bundle_of, compared, snapshot_of
from sluicegate.admin.commands import ADVICE
from sluicegate.admin.folder_sync import pending_proposal
from sluicegate.admin.policy_folder import policies_folder
from sluicegate.admin.prepare import topicless_pools, warn_of_new_gaps, with_public_keys
from sluicegate.admin.reporter import LOG_REPORTER
from sluicegate.admin.sign_off import check_signers
from sluicegate.clients.operator import CommandFields, Obeyed, Operator, acknowledgements
from sluicegate.infra.plan.check import administered
from sluicegate.policies.snapshot.load import Bundle, read_folder
from sluicegate.processors.turn.control import snapshot_terms
from sluicegate.schemas.errors import BadInput, SluicegateError, StaleControl, Unavailable
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.control.state import ControlState, Proposal, Snapshot
from sluicegate.streams.control.terms import PROPOSAL_MS_MAX, could_agree, name_of, required_sign_off
from sluicegate.streams.keys.folder import operator_signer, person_signer, trusted_operators
from sluicegate.web.services.impacts import Impacts
from sluicegate.web.site.language import _
from sluicegate.web.site.publishing import Change, Impact, Outcome, Proposed

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

OBEYED_SEC_MAX: Final = 10.0
TURN_SEC_MAX: Final = 30.0
"""How long a publication waits for another one on this page."""
_bundle: Final = lru_cache(maxsize=4)(bundle_of)


class Control(Protocol):
    """The control state: a `ControlReader`, or a log in memory in tests."""

    @property
    def latest(self) -> ControlState: ...
    def renewed(self) -> ControlState: ...


class LogPublishing:
    """`sluicegate.web.site.publishing.Publishing` on the log. Safe to share between threads."""

    def __init__(self, settings: Settings, control: Control, impacts: Impacts) -> None:
        self._settings, self._control, self._impacts = settings, control, impacts
        self._turn = threading.Lock()
        self.drafts = settings.run_dir / "web" / "drafts"

    def written(self) -> Mapping[str, str]:
        try:
            return read_folder(policies_folder(self._settings))
        except SluicegateError:
            return {}

    def keyless(self, kind: Literal["operator", "person"], person: str) -> str:
        if self._settings.enrolment is not None:
            return _("this page is enrolled, so it cannot sign policies: whoever stole it would be every signer")
        try:
            signer = (operator_signer if kind == "operator" else person_signer)(self._settings, person)
        except BadInput:
            return _("your key for this is not on the host of this page")
        if kind == "operator" and signer.key_id not in trusted_operators(self._settings):
            return _("your key is not among those of the trusted operators")
        return ""

    def check(self, person: str, bundle: Bundle) -> Change:
        return self._checked(self._control.latest, person, bundle)

    def _checked(self, state: ControlState, person: str, bundle: Bundle) -> Change:
        new, barred = snapshot_of(with_public_keys(self._settings, bundle)), ""
        try:
            check_signers(self._settings, state, new, person)
        except BadInput as error:
            barred = str(error)
        waiting = _waiting(state)
        if new.digest in (_active(state).digest, waiting and waiting.snapshot.digest):
            barred = _("this policy is already active or proposed")  # a new command would discard its sign-offs
        return _change(state, new, state.settings, barred)

    def publish(self, person: str, bundle: Bundle, shown: str, reason: str) -> Outcome:
        if not self._turn.acquire(timeout=TURN_SEC_MAX):
            raise Unavailable(_("somebody else is publishing a policy; try again"))
        try:
            state = self._control.renewed()
            change = self._checked(state, person, bundle)
            _require(change, shown, self.keyless("operator", person))
            new, warnings = snapshot_of(change.after), self._lacks(state, change.after)

            def write(speaking: Operator) -> str:
                if state.snapshot(new.digest, new.name) is None:
                    speaking.publish_snapshot(new, None, False)
                # The active settings stay: those of the page's process are nothing that anybody chose for the gates.
                previous = _active(state).name
                return speaking.activate(new, reason, state.settings, previous=previous, difference=change.difference)

            obeyed = self._send(write, operator=person)
            return self._outcome(obeyed, new, lambda waiting: waiting.command_id == obeyed.command_id, warnings)
        finally:
            self._turn.release()

    def proposed(self) -> Proposed | None:
        state = self._control.latest
        waiting = _waiting(state)
        return None if waiting is None else self._proposed(state, waiting)

    def _proposed(self, state: ControlState, waiting: Proposal) -> Proposed:
        terms, known = snapshot_terms(_active(state)), trusted_operators(self._settings).get(waiting.by)
        assert terms is not None, "nothing can be proposed while the active policy is unusable"
        able = could_agree(terms, waiting.by, None if known is None else known.public)
        keys = {each.verifier.public for each in able if any(need.asks(each) for need in waiting.needs)}
        signers = [key_id for key_id, each in terms.persons.items() if each.verifier.public in keys]
        return Proposed(
            name=waiting.snapshot.name,
            digest=waiting.snapshot.digest,
            by=name_of(waiting.by),
            reason=waiting.reason or "",
            at_ms=waiting.appended_at_ms,
            until_ms=waiting.appended_at_ms + PROPOSAL_MS_MAX,
            signed=[name_of(each) for each in waiting.signed],
            signers=[name_of(each) for each in signers if each not in waiting.signed],
        )

    def proposal(self, person: str) -> tuple[Proposed, Change] | None:
        state = self._control.latest
        if _waiting(state) is None:
            with suppress(StaleControl):
                state = self._control.renewed()  # it may have been proposed just now
        waiting = _waiting(state)
        return None if waiting is None else self._proposal(state, waiting, person)

    def _proposal(self, state: ControlState, waiting: Proposal, person: str) -> tuple[Proposed, Change]:
        proposed, barred = self._proposed(state, waiting), ""
        if person == proposed.by:
            barred = _("you proposed this policy, so others must sign it off")
        elif person in proposed.signed:
            barred = _("you have signed this off")
        elif person not in proposed.signers:
            barred = _("to sign this off you need a key and a required role in the active `reviewers.yaml`")
        return proposed, _change(state, waiting.snapshot, waiting.settings, barred)

    def sign_off(self, person: str, shown: str, reason: str) -> Outcome:
        state = self._control.renewed()
        waiting = _waiting(state)
        if waiting is None:
            raise BadInput(_("nothing was signed: the proposal no longer waits"))
        _require(self._proposal(state, waiting, person)[1], shown, self.keyless("person", person))
        new = waiting.snapshot
        target: CommandFields = {"policy_snapshot": new.name, "policy_digest": new.digest, "ref": waiting.command_id}
        obeyed = self._send(lambda own: own.command("sign_off", "everything", reason or None, **target), person=person)
        return self._outcome(obeyed, new, lambda still: f"person/{person}" in still.signed, [])

    def impact(self, bundle: Bundle, *, again: bool = False) -> Impact | None:
        return self._impacts.of(bundle, again=again) if self._settings.enrolment is None else None

    def _outcome(self, obeyed: Obeyed, new: Snapshot, took: Callable[[Proposal], bool], warnings: list[str]) -> Outcome:
        """The log says what became of a command, also while no gate runs."""
        state = self._control.renewed()
        active, codes = _active(state).digest == new.digest, set(obeyed.refused.values())
        if state.last is not None and state.last.command_id == obeyed.command_id and not state.last.accepted:
            codes.add(state.last.code or "")
        if codes:
            raise BadInput(_("the command was refused: {why}", why="; ".join(ADVICE.get(c, c) for c in sorted(codes))))
        if not active and not (state.proposed is not None and took(state.proposed)):
            raise BadInput(_("the command was sent, but this policy is neither active nor proposed; look again"))
        if obeyed.missing or not obeyed.members:
            warnings = [_("not every gate has confirmed it; check that the gates are running"), *warnings]
        return Outcome(name=new.name, active=active, warnings=warnings)

    def _send(self, write: Callable[[Operator], str], *, operator: str = "", person: str = "") -> Obeyed:
        with Operator(self._settings, operator, person=person) as speaking, acknowledgements(self._settings) as gates:
            return gates.wait(write(speaking), OBEYED_SEC_MAX)

    def _lacks(self, state: ControlState, bundle: Bundle) -> list[str]:
        """What Kafka lacks for a policy. As on the command line, it only warns."""
        if not administered(self._settings):
            return warn_of_new_gaps(LOG_REPORTER, self._settings, state, bundle)
        return [
            _("pool `{pool}` has no topic, so no job can run there; start `sluicegate up` with these files", pool=pool)
            for pool in topicless_pools(self._settings, bundle)
        ]


def _active(state: ControlState) -> Snapshot:
    assert state.active is not None, "nobody can log in before a policy is active"
    return state.active


def _waiting(state: ControlState) -> Proposal | None:
    return pending_proposal(state, now_ms())


@lru_cache(maxsize=4)
def _difference(active: Snapshot, before: StepSettings, new: Snapshot, after: StepSettings) -> list[str]:
    return list(compared(ControlState(active=active, settings=before), _bundle(new), after)["difference"])


def _change(state: ControlState, new: Snapshot, settings: StepSettings, barred: str) -> Change:
    active, terms, waiting = _active(state), snapshot_terms(new), _waiting(state)
    needs = () if terms is None else required_sign_off(snapshot_terms(active), terms)
    return Change(
        before=_bundle(active),
        after=_bundle(new),
        difference=_difference(active, state.settings, new, settings),
        needs=[(need.people, need.roles) for need in needs],
        shown=f"{active.digest}:{new.digest}:{waiting.command_id if waiting else ''}",
        barred=barred,
    )


def _require(change: Change, shown: str, keyless: str) -> None:
    """Raises BadInput unless they may sign this change, and it is the one that they saw."""
    if keyless:
        raise BadInput(keyless)
    if not shown.startswith(change.before.snapshot_digest):
        raise BadInput(_("nothing was signed: another policy became active meanwhile; read the changes again"))
    if shown != change.shown:
        raise BadInput(_("nothing was signed: the draft or the proposal changed meanwhile; read the changes again"))
    if change.barred:
        raise BadInput(change.barred)
