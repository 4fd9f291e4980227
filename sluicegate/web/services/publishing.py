"""Publish policies and sign them off from the web UI, as `sluicegate policy publish` and `policy sign-off` do.

This module uses the same checks, key files and Kafka logins as those commands. The web UI has no right of its own: the
Kafka login `web` cannot write a snapshot, and no person's key is created here. Publishing therefore works only in the
run folder of `sluicegate up`, and only for people who could run the command there with `--as`.

Before it signs, the publisher builds the preview again and compares its fingerprint with the one that the person saw.
The public methods are documented in `site/publishing.py`.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Final, Literal, Protocol

from sluicegate.admin.active_policy import check_size, compare_with_active, to_bundle, to_snapshot
from sluicegate.admin.commands import REFUSAL_ADVICE
from sluicegate.admin.folder_sync import FolderSync, get_pending_proposal
from sluicegate.admin.policy_folder import resolve_policy_folder
from sluicegate.admin.pools import provide_pools_and_agents
from sluicegate.admin.prepare import add_keys_to_bundle, read_bundle
from sluicegate.admin.reporter import LOG_REPORTER
from sluicegate.admin.sign_off import check_signers
from sluicegate.clients.operator import CommandFields, CommandResult, Operator, listen_for_acks
from sluicegate.policies.snapshot.load import Bundle, read_folder
from sluicegate.policies.suggestions.evaluate import SuggestionReport
from sluicegate.processors.base.control import load_snapshot_terms
from sluicegate.schemas.errors import BadInput, SluicegateError, StaleControl, Unavailable
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.control.state import ControlState, Proposal, Snapshot
from sluicegate.streams.control.terms import (
    PROPOSAL_MS_MAX,
    get_signer_name,
    list_possible_signers,
    list_required_sign_offs,
)
from sluicegate.streams.keys.folder import load_operator_signer, load_person_signer, load_trusted_operators
from sluicegate.web.services.reports import ReportRunner
from sluicegate.web.site.language import _
from sluicegate.web.site.publishing import ImpactReport, PendingProposal, PolicyChange, PublishResult, ReportStatus

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

ACK_TIMEOUT_SEC: Final = 10.0
LOCK_TIMEOUT_SEC: Final = 30.0
"""How long a publication waits for another one in this web UI."""
_load_bundle: Final = lru_cache(maxsize=4)(to_bundle)


class ControlSource(Protocol):
    """The control state: a `ControlReader`, or a log in memory in tests."""

    @property
    def latest(self) -> ControlState: ...
    def refresh(self) -> ControlState: ...


class KafkaPolicyPublisher:
    """Implements `sluicegate.web.site.publishing.PolicyPublisher` on Kafka. Thread-safe."""

    def __init__(
        self,
        settings: Settings,
        control: ControlSource,
        impacts: ReportRunner[Bundle, ImpactReport],
        suggestions: ReportRunner[Bundle, SuggestionReport],
    ) -> None:
        self._suggestions = suggestions
        self._settings, self._control, self._impacts = settings, control, impacts
        self._publish_lock = threading.Lock()
        self.drafts = settings.run_dir / "web" / "drafts"

    def read_policy_folder(self) -> Mapping[str, str]:
        try:
            return read_folder(resolve_policy_folder(self._settings))
        except SluicegateError:
            return {}

    def explain_missing_key(self, kind: Literal["operator", "person"], person: str) -> str:
        if self._settings.enrolment is not None:
            return _(
                "this web UI is enrolled and uses one key for everybody, so it cannot sign policies: a thief of "
                "that key could sign as anybody"
            )
        try:
            signer = (load_operator_signer if kind == "operator" else load_person_signer)(self._settings, person)
        except BadInput:
            return _("your signing key is not on the host of this web UI")
        if kind == "operator" and signer.key_id not in load_trusted_operators(self._settings):
            return _("your key is not a trusted operator key")
        return ""

    def preview_change(self, person: str, bundle: Bundle) -> PolicyChange:
        return self._preview_change(self._control.latest, person, bundle)

    def _preview_change(self, state: ControlState, person: str, bundle: Bundle) -> PolicyChange:
        bundle = add_keys_to_bundle(self._settings, bundle)
        snapshot = to_snapshot(bundle)
        blocked_reason = ""
        try:
            check_size(state, bundle)
            check_signers(self._settings, state, snapshot, person)
        except BadInput as error:
            blocked_reason = str(error)
        pending = _find_pending(state)
        if snapshot.digest in (_get_active(state).digest, pending and pending.snapshot.digest):
            blocked_reason = _("this policy is already active or proposed")  # a new command would discard its sign-offs
        return _build_change(state, snapshot, state.settings, blocked_reason)

    def publish(self, person: str, bundle: Bundle, fingerprint: str, reason: str) -> PublishResult:
        if not self._publish_lock.acquire(timeout=LOCK_TIMEOUT_SEC):
            raise Unavailable(_("somebody else is publishing a policy; try again"))
        try:
            state = self._control.refresh()
            change = self._preview_change(state, person, bundle)
            _check_signable(change, fingerprint, self.explain_missing_key("operator", person))
            snapshot = to_snapshot(change.after)
            warnings = self._provide_pools_and_agents(state, change.after)

            def write(operator: Operator) -> str:
                if state.find_snapshot(snapshot.digest, snapshot.name) is None:
                    operator.publish_snapshot(snapshot, None, False, state=state)
                # Keep the active settings: those of the web UI's process were not chosen for the gates.
                previous = _get_active(state).name
                return operator.activate(
                    snapshot, reason, state.settings, previous=previous, difference=change.difference
                )

            result = self._send(write, operator=person)
            self._record_if_folder(state, change.after)
            return self._build_result(
                result, snapshot, lambda pending: pending.command_id == result.command_id, warnings
            )
        finally:
            self._publish_lock.release()

    def _record_if_folder(self, state: ControlState, published: Bundle) -> None:
        """If the policy folder is what was published, record that, so that its next edit is no conflict."""
        with suppress(SluicegateError):
            folder = resolve_policy_folder(self._settings)
            if read_bundle(self._settings, folder).snapshot_digest == published.snapshot_digest:
                FolderSync(self._settings, state, folder, published).record_published()

    def get_proposal(self) -> PendingProposal | None:
        state = self._control.latest
        pending = _find_pending(state)
        return None if pending is None else self._describe_proposal(state, pending)

    def _describe_proposal(self, state: ControlState, pending: Proposal) -> PendingProposal:
        terms = load_snapshot_terms(_get_active(state))
        proposer = load_trusted_operators(self._settings).get(pending.by)
        assert terms is not None, "nothing can be proposed while the active policy is unusable"
        eligible = list_possible_signers(terms, pending.by, None if proposer is None else proposer.public)
        keys = {
            person.verifier.public for person in eligible if any(need.is_eligible(person) for need in pending.needs)
        }
        signers = [key_id for key_id, person in terms.persons.items() if person.verifier.public in keys]
        return PendingProposal(
            name=pending.snapshot.name,
            digest=pending.snapshot.digest,
            by=get_signer_name(pending.by),
            reason=pending.reason or "",
            at_ms=pending.appended_at_ms,
            until_ms=pending.appended_at_ms + PROPOSAL_MS_MAX,
            signed=[get_signer_name(signer) for signer in pending.signed],
            signers=[get_signer_name(signer) for signer in signers if signer not in pending.signed],
        )

    def preview_proposal(self, person: str) -> tuple[PendingProposal, PolicyChange] | None:
        state = self._control.latest
        if _find_pending(state) is None:
            with suppress(StaleControl):
                state = self._control.refresh()  # it may have been proposed just now
        pending = _find_pending(state)
        return None if pending is None else self._preview_proposal(state, pending, person)

    def _preview_proposal(
        self, state: ControlState, pending: Proposal, person: str
    ) -> tuple[PendingProposal, PolicyChange]:
        proposed, blocked_reason = self._describe_proposal(state, pending), ""
        if person == proposed.by:
            blocked_reason = _("you proposed this policy, so others must sign it off")
        elif person in proposed.signed:
            blocked_reason = _("you have signed this off")
        elif person not in proposed.signers:
            blocked_reason = _("to sign this off you need a key and a required role in the active `reviewers.yaml`")
        return proposed, _build_change(state, pending.snapshot, pending.settings, blocked_reason)

    def sign_off(self, person: str, fingerprint: str, reason: str) -> PublishResult:
        state = self._control.refresh()
        pending = _find_pending(state)
        if pending is None:
            raise BadInput(_("nothing was signed: the proposal is no longer pending"))
        _check_signable(
            self._preview_proposal(state, pending, person)[1], fingerprint, self.explain_missing_key("person", person)
        )
        snapshot = pending.snapshot
        warnings = self._provide_pools_and_agents(state, _load_bundle(pending.snapshot))
        target: CommandFields = {
            "policy_snapshot": snapshot.name,
            "policy_digest": snapshot.digest,
            "ref": pending.command_id,
        }
        result = self._send(
            lambda operator: operator.command("sign_off", "everything", reason or None, **target), person=person
        )
        return self._build_result(result, snapshot, lambda updated: f"person/{person}" in updated.signed, warnings)

    def get_impact(self, bundle: Bundle, *, refresh: bool = False) -> ReportStatus[ImpactReport] | None:
        return self._impacts.get_or_start(bundle, refresh=refresh) if self._settings.enrolment is None else None

    def get_suggestions(self, bundle: Bundle, *, refresh: bool = False) -> ReportStatus[SuggestionReport] | None:
        return self._suggestions.get_or_start(bundle, refresh=refresh) if self._settings.enrolment is None else None

    def _build_result(
        self, result: CommandResult, snapshot: Snapshot, was_applied: Callable[[Proposal], bool], warnings: list[str]
    ) -> PublishResult:
        """Read a command's result from the log, which works even while no gate runs. Raises BadInput if it failed.

        ``was_applied`` says whether the pending proposal shows the effect of the command.
        """
        state = self._control.refresh()
        is_active = _get_active(state).digest == snapshot.digest
        codes = set(result.refused.values())
        last_result = state.last_result
        if last_result is not None and last_result.command_id == result.command_id and not last_result.accepted:
            codes.add(last_result.code or "")
        if codes:
            advice = "; ".join(REFUSAL_ADVICE.get(code, code) for code in sorted(codes))
            raise BadInput(_("the command was refused: {why}", why=advice))
        if not is_active and not (state.proposed is not None and was_applied(state.proposed)):
            raise BadInput(_("the command was sent, but this policy is neither active nor proposed; reload the page"))
        if result.missing or not result.members:
            warnings = [_("not every gate has confirmed it; check that the gates are running"), *warnings]
        return PublishResult(name=snapshot.name, active=is_active, warnings=warnings)

    def _send(self, write: Callable[[Operator], str], *, operator: str = "", person: str = "") -> CommandResult:
        with Operator(self._settings, operator, person=person) as client, listen_for_acks(self._settings) as acks:
            return acks.wait(write(client), ACK_TIMEOUT_SEC)

    def _provide_pools_and_agents(self, state: ControlState, bundle: Bundle) -> list[str]:
        """Set up the worker pools and agents of a policy, and return any warnings. They do not stop the publication."""
        return provide_pools_and_agents(LOG_REPORTER, self._settings, state, bundle)["kafka"]


def _get_active(state: ControlState) -> Snapshot:
    assert state.active is not None, "nobody can log in before a policy is active"
    return state.active


def _find_pending(state: ControlState) -> Proposal | None:
    return get_pending_proposal(state, now_ms())


@lru_cache(maxsize=4)
def _describe_difference(active: Snapshot, before: StepSettings, new: Snapshot, after: StepSettings) -> list[str]:
    return list(
        compare_with_active(ControlState(active=active, settings=before), _load_bundle(new), after)["difference"]
    )


def _build_change(state: ControlState, snapshot: Snapshot, settings: StepSettings, blocked_reason: str) -> PolicyChange:
    active = _get_active(state)
    terms = load_snapshot_terms(snapshot)
    pending = _find_pending(state)
    needs = () if terms is None else list_required_sign_offs(load_snapshot_terms(active), terms)
    return PolicyChange(
        before=_load_bundle(active),
        after=_load_bundle(snapshot),
        difference=_describe_difference(active, state.settings, snapshot, settings),
        required_sign_offs=[(need.people, need.roles) for need in needs],
        fingerprint=f"{active.digest}:{snapshot.digest}:{pending.command_id if pending else ''}",
        blocked_reason=blocked_reason,
    )


def _check_signable(change: PolicyChange, fingerprint: str, key_error: str) -> None:
    """Raise BadInput unless the person may sign this change, and it is the one that they saw."""
    if key_error:
        raise BadInput(key_error)
    if not fingerprint.startswith(change.before.snapshot_digest):
        raise BadInput(_("nothing was signed: another policy became active meanwhile; read the changes again"))
    if fingerprint != change.fingerprint:
        raise BadInput(_("nothing was signed: the draft or the proposal changed meanwhile; read the changes again"))
    if change.blocked_reason:
        raise BadInput(change.blocked_reason)
