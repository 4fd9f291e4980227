"""The web UI's real publishing, with key files, on a tenant in memory: the real fold judges what it signs."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import lru_cache
from pathlib import Path
from typing import Any

import msgspec

from sluicegate.admin.active_policy import to_snapshot
from sluicegate.clients.operator import CommandResult, Operator
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import Bundle
from sluicegate.policies.suggestions.evaluate import SuggestionReport
from sluicegate.processors.reports.opinions import suggest_from_log
from sluicegate.processors.reports.replay import compute_log_impact
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.settings import Settings
from sluicegate.testing.tenant import CODEC
from sluicegate.web.services.publishing import KafkaPolicyPublisher
from sluicegate.web.services.reports import ReportRunner
from sluicegate.web.site.permissions import ActivePolicy
from sluicegate.web.site.publishing import ImpactReport
from tests.support.worlds.world import OPERATORS, World

_policy = lru_cache(maxsize=8)(ActivePolicy)
_snapshot = lru_cache(maxsize=8)(lambda policy: to_snapshot(policy.bundle))


class FreshControl:
    """A control state that is always up to date."""

    def __init__(self, state: Callable[[], ControlState]) -> None:
        self._state = state

    @property
    def latest(self) -> ControlState:
        return self._state()

    def refresh(self) -> ControlState:
        return self._state()


def keyless_publishing(run_dir: Path, policy: Callable[[], ActivePolicy]) -> KafkaPolicyPublisher:
    """For a page without a log, in a run folder without keys."""

    def no_report(bundle: Bundle) -> Any:
        raise Unavailable("there is no log")

    control = FreshControl(lambda: ControlState(active=_snapshot(policy())))
    return KafkaPolicyPublisher(Settings(run_dir=run_dir), control, ReportRunner(no_report), ReportRunner(no_report))


class PublishingTenant(World):
    """Takes over a `web_world.Page`. Rosa has an operator's key in its run folder; she, Ken and Mei have their own."""

    def __init__(self, page: Any) -> None:
        self.settings = Settings(run_dir=page.run_dir)
        keys.create_operator_key(self.settings, "rosa")
        self.trusted = {**OPERATORS, **keys.load_trusted_operators(self.settings)}
        documents = json.loads(json.dumps(page.policy.bundle.documents))
        for person in documents["reviewers.yaml"]["people"]:
            if "public_key" in person:
                person["public_key"] = keys.create_person_key(self.settings, person["id"])
        self.files = {name: json.dumps(document) for name, document in documents.items()}
        super().__init__(self.files)
        self.log.advance(max(0, now_ms() - self.log.clock_ms))
        self.before_sending: Callable[[], None] = lambda: None
        page.app_state.policy, page.app_state.publishing = self.active, InMemoryPublisher(self, self.settings)

    def active(self) -> ActivePolicy:
        snapshot = self.state().active
        assert snapshot is not None
        return _policy(snapshot.documents)

    def decide(self, job_id: str, word: Any, person: str = "ken", **changes: Any) -> None:
        verdict = self.verdict(job_id, word, person, **changes)
        self.signed(keys.load_person_signer(self.settings, person), "approval.verdicts", verdict.desk, verdict)
        self.run()

    def report(self, bundle: Bundle) -> ImpactReport:
        impact_report = compute_log_impact(self.records(), CODEC, compile_bundle(bundle))
        return msgspec.json.decode(msgspec.json.encode(impact_report), type=ImpactReport)

    def suggest(self, bundle: Bundle) -> SuggestionReport:
        report = suggest_from_log(self.records(), CODEC, bundle)
        return msgspec.json.decode(msgspec.json.encode(report), type=SuggestionReport)


class InMemoryPublisher(KafkaPolicyPublisher):
    """Publishes to the in-memory tenant. No gate process acknowledges its commands."""

    def __init__(self, tenant: PublishingTenant, settings: Settings) -> None:
        super().__init__(
            settings, FreshControl(tenant.state), ReportRunner(tenant.report), ReportRunner(tenant.suggest)
        )
        self._tenant = tenant

    def _send(self, write: Callable[[Operator], str], *, operator: str = "", person: str = "") -> CommandResult:
        signer = (keys.load_person_signer if person else keys.load_operator_signer)(self._settings, person or operator)
        self._tenant.before_sending()
        return CommandResult(write(_InMemoryOperator(self._tenant, signer)), [], [], {}, 0)

    def _warn_of_gaps(self, state: ControlState, bundle: Bundle) -> list[str]:
        return []


class _InMemoryOperator(Operator):
    def __init__(self, tenant: PublishingTenant, signer: Signer) -> None:
        self._tenant, self._key, self._settings, self._principal = tenant, signer, tenant.settings, signer.key_id

    def _write(self, topic: str, key: str, event: Any, *extra: Any, **named: Any) -> Any:
        return self._tenant.signed(self._key, topic, key, event)
